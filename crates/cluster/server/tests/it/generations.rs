//! Servers that meet a recovered or rebuilt cluster, or a copy of their own.

use std::sync::Arc;
use std::time::Duration;

use consensus::NodeId;
use futures::FutureExt as _;
use model::backup::{DestinationReport, Rehearsal, Report, Request, Role};
use model::{AutopilotConfig, AutopilotSet, Command, KvGet};
use protocol::GenerationId;
use rpc::Consistency;
use server::{BootstrapMode, GossipContext, KeepError, RecoveryError, WallClock};
use tokio::time::{Instant, sleep};

use crate::backups;
use crate::servers::{TestServers, address, log_config, server_config};
use crate::setup::set;

/// Long enough for several rounds of exchanges.
const SETTLE: Duration = Duration::from_secs(6);

pub(crate) struct PausedClock(pub(crate) Instant);

impl WallClock for PausedClock {
    fn now_ms(&self) -> u64 {
        1_800_000_000_000 + u64::try_from(self.0.elapsed().as_millis()).unwrap()
    }
}

async fn three_servers() -> TestServers {
    let mut env = TestServers::pool(1);
    env.clock = Arc::new(PausedClock(Instant::now()));
    env.start_expecting(3).await;
    env.write(1, set("history", "first")).await.unwrap();
    sleep(SETTLE).await;
    env
}

impl TestServers {
    async fn kill_all(&mut self, ids: &[NodeId]) {
        for id in ids {
            self.kill(*id).await;
        }
        sleep(Duration::from_secs(1)).await;
    }

    /// Starts these servers, and joins them only to each other.
    async fn run_apart(&mut self, ids: &[NodeId]) {
        for id in ids {
            self.run_as(*id, BootstrapMode::Expect(3)).await;
            self.pool[id].join(&[crate::servers::pool_address(ids[0])], false).await;
        }
    }

    async fn recover(&mut self, id: NodeId, listed: &[NodeId]) -> Result<(), RecoveryError> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("peers.json");
        let addresses = Vec::from_iter(listed.iter().map(|id| address(*id).to_string()));
        std::fs::write(&path, format!("{addresses:?}")).unwrap();
        let (config, start) = (&server_config(id), BootstrapMode::Join);
        self.start_gossip(config, id).await;
        let context = GossipContext {
            gossip: &self.pool[&id],
            config,
            start,
            transport: &self.transport(id),
        };
        let disk = Arc::new(self.disks[&id].attach());
        server::recover_with_gossip(&path, &log_config(id), disk, context).await?;
        self.run_in_pool(config.clone(), id, start).await;
        Ok(())
    }

    /// Starts a server as `-init -restore` does, without a join.
    async fn rebuild(&mut self, id: NodeId) {
        let net = self.net.take();
        self.run_as(id, BootstrapMode::Bootstrap).await;
        self.write(id, set("history", "rebuilt")).await.unwrap();
        self.servers[&id].mark_rebuilt().await.unwrap();
        self.kill(id).await;
        self.net = net;
        self.run(id).await;
    }

    fn fenced(&self) -> Vec<NodeId> {
        let has_stopped =
            |id: &NodeId| self.servers[id].consensus().failed().now_or_never().is_some();
        self.servers.keys().copied().filter(has_stopped).collect()
    }

    /// Returns a server's generation, and how many it sees.
    fn generation(&self, id: NodeId) -> (GenerationId, usize) {
        let seen = server::generations_in(&self.pool[&id], "dc1");
        let own = seen.iter().find(|(_, names)| names.contains(&format!("server-{id}")));
        (*own.unwrap().0, seen.len())
    }

    async fn history(&self, id: NodeId) -> Result<String, model::Error> {
        let read = self.read(id, KvGet { key: "history".into() }, Consistency::Stale).await?;
        Ok(String::from_utf8_lossy(read.response.unwrap().value()).into_owned())
    }

    /// Starts fenced servers again, and checks that all then have one generation with this history, and three vote.
    async fn assert_one_history(&mut self, fenced: &[NodeId], history: &str) {
        assert_eq!(self.fenced(), fenced);
        for id in fenced {
            assert!(self.history(*id).await.is_err(), "server {id} still serves");
        }
        self.kill_all(fenced).await;
        for id in fenced {
            let kept = self.raft_id_after_fence(*id, history);
            self.run_as(*id, BootstrapMode::Bootstrap).await;
            assert_eq!(self.servers[id].consensus().id(), kept);
            self.join(*id).await;
        }
        let is_complete = |server: &server::Server| {
            let status = server.consensus().status();
            (status.voters.len(), status.learners.len()) == (3, self.servers.len() - 3)
        };
        self.wait_until("three servers vote", || self.servers.values().all(is_complete)).await;
        sleep(SETTLE).await;
        for id in self.servers.keys() {
            assert_eq!(self.history(*id).await.unwrap(), history);
            assert_eq!(self.generation(*id).1, 1);
        }
    }

    /// Only a recovery leaves a fenced server its id.
    fn raft_id_after_fence(&mut self, id: NodeId, history: &str) -> NodeId {
        if history != "recovered" {
            self.renumber(id);
        }
        self.id(id)
    }
}

#[tokio::test(start_paused = true)]
async fn lost_servers_that_have_formed_a_cluster_yield_to_the_recovery() {
    let mut env = three_servers().await;
    let lost = env.id(3);
    env.kill_all(&[1, 2, 3]).await;
    env.recover(3, &[3]).await.unwrap();
    env.write(3, set("history", "recovered")).await.unwrap();
    env.isolate_from(3, &[1, 2]);
    env.run_apart(&[1, 2]).await;
    env.write(1, set("history", "second")).await.unwrap();
    for id in [1, 2] {
        // Only the leader does it. From then on no message of Raft passes between the sides.
        let _ = env.servers[&id].consensus().remove(lost).await;
    }
    sleep(SETTLE).await;
    assert_eq!((env.fenced(), env.servers[&1].status().log.voters.len()), (vec![], 2));
    env.heal();
    env.join(3).await;
    sleep(SETTLE).await;
    env.assert_one_history(&[1, 2], "recovered").await;
}

#[tokio::test(start_paused = true)]
async fn a_recovery_is_repeated_only_if_it_has_never_had_a_leader() {
    let mut env = three_servers().await;
    env.kill_all(&[1, 2, 3]).await;
    for (listed, is_elected) in [(&[2, 3][..], false), (&[3], true)] {
        let mut ids = Vec::new();
        for _ in 0..2 {
            env.recover(3, listed).await.unwrap();
            if is_elected {
                env.write(3, set("history", "recovered")).await.unwrap();
            }
            // Gossip takes the tag in a task of its own.
            sleep(Duration::from_millis(10)).await;
            ids.push(env.generation(3).0);
            env.kill_all(&[3]).await;
        }
        assert_eq!(ids[0] != ids[1], is_elected, "{listed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn old_servers_yield_to_a_rebuild_one_by_one() {
    let mut env = three_servers().await;
    env.kill_all(&[1, 2, 3]).await;
    env.rebuild(4).await;
    env.run(1).await;
    env.join(1).await;
    sleep(SETTLE).await;
    // The others may have been up, so it keeps its data, but it serves nothing.
    assert!(env.fenced().is_empty() && env.history(1).await.is_err());
    env.run(2).await;
    env.join(2).await;
    sleep(SETTLE).await;
    env.assert_one_history(&[1, 2], "rebuilt").await;
    env.run(3).await;
    env.join(3).await;
    sleep(SETTLE).await;
    env.assert_one_history(&[3], "rebuilt").await;

    // The cluster has its former size, so the last one has no vote, even after a restart.
    env.kill(3).await;
    env.run(3).await;
    env.join(3).await;
    sleep(3 * SETTLE).await;
    let learners = |env: &TestServers| env.servers[&4].consensus().status().learners;
    assert_eq!(Vec::from_iter(learners(&env).iter().map(|peer| peer.id)), [env.id(3)]);
    assert_eq!(env.servers[&3].readiness(), Ok(()));
    env.servers[&1].leave().await;
    env.kill(1).await;
    env.wait_until("it gets the vacant vote", || learners(&env).is_empty()).await;
    env.voters(3).await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_fences_nothing_until_an_operator_chooses() {
    let mut env = three_servers().await;
    // The copy begins during an election, while one server is down, and all restart before they meet it.
    let leader = env.leader().await;
    env.kill(leader).await;
    env.rebuild(4).await;
    // Until the last contact is synced. A power failure before that makes the outage seem to begin before the copy.
    sleep(Duration::from_secs(31)).await;
    env.kill_all(&Vec::from_iter((1..=3).filter(|id| *id != leader))).await;
    env.run_apart(&[1, 2, 3]).await;
    env.join(4).await;
    sleep(2 * SETTLE).await;
    assert_eq!(env.fenced(), [0; 0]);
    let ((kept, seen), (copy, _)) = (env.generation(1), env.generation(4));
    assert_eq!((seen, env.servers[&1].status().log.voters.len()), (2, 3));
    assert_eq!(env.history(leader).await.unwrap(), "first");

    let wrong = env.servers[&1].keep_generation(copy).await;
    std::assert_matches!(wrong, Err(KeepError::Other(id)) if id == kept);
    assert_eq!(env.servers[&1].keep_generation(kept).await.unwrap(), ["server-4"]);
    sleep(SETTLE).await;
    env.assert_one_history(&[4], "first").await;
}

#[tokio::test(start_paused = true)]
async fn the_autopilot_of_a_copy_leaves_the_failed_servers_of_the_original_alone() {
    let mut env = three_servers().await;
    env.rebuild(4).await;
    env.join(4).await;
    sleep(2 * SETTLE).await;
    let config = AutopilotConfig { cleanup_dead_servers: true, ..AutopilotConfig::default() };
    let rules = Command::AutopilotSet(Box::new(AutopilotSet { config, cas: None }));
    env.write(4, rules).await.unwrap();
    env.kill_all(&[3]).await;
    sleep(10 * SETTLE).await;
    assert_eq!(env.pool[&1].member("server-3").unwrap().status, gossip::Status::Failed);
    assert_eq!(env.servers[&1].status().log.voters.len(), 3);
}

/// Returns two generations in one pool: server 3 was recovered while it was cut off from the others.
async fn recovered_during_a_partition() -> TestServers {
    let mut env = three_servers().await;
    env.kill_all(&[3]).await;
    env.isolate_from(3, &[1, 2]);
    env.recover(3, &[3]).await.unwrap();
    sleep(SETTLE).await;
    env.heal();
    env.join(3).await;
    sleep(2 * SETTLE).await;
    assert_eq!((env.fenced(), env.generation(1).1), (vec![], 2));
    env
}

#[tokio::test(start_paused = true)]
async fn news_of_a_backup_stays_in_its_generation() {
    for order in [[1, 3], [3, 1]] {
        let env = recovered_during_a_partition().await;
        for id in order {
            let name = model::backup::StoreLocation::from("dir");
            let destinations = vec![DestinationReport { name: name.clone(), ..Default::default() }];
            let report = Report { role: Role::Saving, destinations, ..Report::default() };
            backups::ask(&env.cluster(id), Request::Report(report)).await.unwrap();
            let rehearsal = Rehearsal { store: name, point_index: id, ..Rehearsal::default() };
            backups::ask(&env.cluster(id), Request::Rehearsal(rehearsal)).await.unwrap();
            sleep(SETTLE).await;
        }
        for id in order {
            let shown = backups::status(&env.cluster(id)).await.rehearsal.unwrap();
            assert_eq!(shown.point_index, id);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_recovery_during_a_partition_does_not_fence_the_majority() {
    let mut env = recovered_during_a_partition().await;
    env.write(1, set("history", "first")).await.unwrap();
    env.servers[&2].keep_generation(env.generation(2).0).await.unwrap();
    sleep(SETTLE).await;
    env.assert_one_history(&[3], "first").await;
}

#[tokio::test(start_paused = true)]
async fn rival_recoveries_stay_apart() {
    let mut env = three_servers().await;
    env.kill_all(&[1, 2, 3]).await;
    env.recover(1, &[1]).await.unwrap();
    sleep(SETTLE).await;
    env.kill_all(&[1]).await;
    env.recover(3, &[3]).await.unwrap();
    env.run(1).await;
    env.join(1).await;
    sleep(2 * SETTLE).await;
    assert_eq!((env.fenced(), env.generation(1).1), (vec![], 2));
    for id in [1, 3] {
        let status = env.servers[&id].status().log;
        assert_eq!(status.voters.len() + status.learners.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn servers_of_one_list_share_a_generation_whatever_their_logs() {
    let mut env = three_servers().await;
    let first = env.generation(1).0;
    env.kill_all(&[3]).await;
    env.write(1, set("history", "longer")).await.unwrap();
    env.kill_all(&[1, 2]).await;
    for id in [1, 2, 3] {
        env.recover(id, &[1, 2, 3]).await.unwrap();
        env.join(id).await;
        sleep(SETTLE).await;
    }
    assert_eq!((env.fenced(), env.generation(3)), (vec![], (env.generation(1).0, 1)));
    assert_ne!(env.generation(1).0, first);
    assert_eq!(env.history(3).await.unwrap(), "longer");
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_peers_file_is_refused_while_the_cluster_has_a_leader() {
    for listed in [&[3][..], &[1, 2, 3]] {
        let mut env = three_servers().await;
        env.kill_all(&[3]).await;
        sleep(SETTLE).await;
        let error = env.recover(3, listed).await.unwrap_err();
        let is_set_aside = |kept: &std::path::Path| kept.ends_with("peers.json.outdated");
        std::assert_matches!(&error, RecoveryError::NotNeeded { kept, .. } if is_set_aside(kept),
            "{error}");
    }
}
