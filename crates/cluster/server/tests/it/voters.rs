//! The setting `voters`: servers that stand by, and votes that move.

use std::time::Duration;

use consensus::{NodeId, Peer};
use model::upgrade::Finish;
use model::{Command, KvGet, operation};
use protocol::FeatureLevel;
use rpc::Consistency;
use server::{BootstrapMode, Config};
use tokio::time::{Instant, sleep};

use crate::servers::{TestServers, server_config};
use crate::setup::set;

/// The time in which a standby takes a vote. A move for a zone is due earlier, too.
const MOVE_MAX: Duration = Duration::from_secs(20);

fn config(id: NodeId, voters: usize) -> Config {
    Config { voters: Some(voters), ..server_config(id) }
}

async fn start(env: &mut TestServers, id: NodeId, config: Config) {
    Box::pin(env.run_with_config(config, id, BootstrapMode::Join)).await;
    env.join(id).await;
}

/// Founds a cluster on server 1, and starts the others up to `count`.
async fn founded(count: NodeId, config: impl Fn(NodeId) -> Config) -> TestServers {
    let mut env = TestServers::pool(1);
    Box::pin(env.run_with_config(config(1), 1, BootstrapMode::Bootstrap)).await;
    for id in 2..=count {
        start(&mut env, id, config(id)).await;
    }
    env
}

/// Returns the leader's voters and learners. Both are empty without a leader, and during a change.
fn members(env: &TestServers) -> (Vec<NodeId>, Vec<NodeId>) {
    let leader = env.servers.values().find(|server| server.status().is_leader);
    let Some(leader) = leader.filter(|server| !server.consensus().is_changing_voters()) else {
        return (Vec::new(), Vec::new());
    };
    let ids = |peers: &[Peer]| Vec::from_iter(peers.iter().map(|peer| peer.id));
    let status = leader.consensus().status();
    (ids(&status.voters), ids(&status.learners))
}

/// Waits for these numbers of voters and standbys.
async fn until_counts(env: &TestServers, wanted: (usize, usize)) {
    let has_counts = || {
        let (voters, standbys) = members(env);
        (voters.len(), standbys.len()) == wanted
    };
    env.wait_until("the numbers of voters and standbys match", has_counts).await;
}

/// Waits until `id` has one of three votes, and checks that there are never more.
async fn until_votes(env: &TestServers, id: NodeId) {
    let votes = || {
        let (voters, _) = members(env);
        assert!(voters.len() <= 3, "{voters:?}");
        voters.len() == 3 && voters.contains(&id)
    };
    env.wait_until("the server votes", votes).await;
}

/// Checks that neither time nor a new leader changes the members.
async fn assert_steady(env: &TestServers) {
    let before = members(env);
    sleep(MOVE_MAX).await;
    env.servers[&env.leader().await].consensus().transfer_to_any().await.unwrap();
    sleep(MOVE_MAX).await;
    assert_eq!(members(env), before);
}

#[tokio::test(start_paused = true)]
async fn a_further_server_stands_by_and_serves() {
    let began = Instant::now();
    let env = founded(4, |id| config(id, 3)).await;
    until_counts(&env, (3, 1)).await;
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
    let standby = members(&env).1[0];
    env.write(standby, set("k", "v")).await.unwrap();
    assert_steady(&env).await;

    let read = env.read(standby, KvGet { key: "k".into() }, Consistency::Stale).await;
    assert!(read.unwrap().response.is_some());
    assert_eq!(env.servers[&standby].readiness(), Ok(()));
    assert!(env.operate(standby, operation::AutopilotHealth, false).await.unwrap().is_healthy());
}

#[tokio::test(start_paused = true)]
async fn a_standby_takes_the_vote_of_a_lost_server() {
    for case in ["follower", "leader", "alive in gossip"] {
        let mut env = founded(4, |id| config(id, 3)).await;
        until_counts(&env, (3, 1)).await;
        let ((voters, standbys), leader) = (members(&env), env.leader().await);
        let lost = voters.into_iter().find(|id| (*id == leader) == (case == "leader")).unwrap();
        let began = Instant::now();
        if case == "alive in gossip" {
            env.isolate(lost);
        } else {
            env.kill(lost).await;
        }
        until_votes(&env, standbys[0]).await;
        assert!(began.elapsed() < MOVE_MAX, "{case}: {:?}", began.elapsed());

        if case == "alive in gossip" {
            env.heal();
        } else {
            until_counts(&env, (3, 0)).await;
            start(&mut env, lost, config(lost, 3)).await;
        }
        sleep(MOVE_MAX).await;
        assert_eq!(members(&env).1, [lost], "{case}");
        assert_eq!(env.servers[&lost].readiness(), Ok(()), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_wiped_server_adds_no_vote() {
    let mut env = founded(3, |id| config(id, 3)).await;
    until_counts(&env, (3, 0)).await;
    let voter = env.follower().await;
    env.kill(voter).await;
    env.wipe(voter);
    start(&mut env, voter, config(voter, 3)).await;
    until_votes(&env, env.id(voter)).await;

    start(&mut env, 4, config(4, 3)).await;
    until_counts(&env, (3, 1)).await;
    env.kill(4).await;
    env.wipe(4);
    start(&mut env, 4, config(4, 3)).await;
    let stands_by = || {
        let (voters, standbys) = members(&env);
        assert!(!voters.contains(&env.id(4)));
        standbys == [env.id(4)]
    };
    env.wait_until("its new id stands by", stands_by).await;
}

#[tokio::test(start_paused = true)]
async fn votes_move_to_other_zones_and_stay_there() {
    let in_zone = |id, zone: &str| Config { zone: zone.to_owned(), ..config(id, 3) };
    let mut env = founded(3, |id| in_zone(id, "a")).await;
    until_counts(&env, (3, 0)).await;
    for (id, zone) in [(4, "b"), (5, "c")] {
        start(&mut env, id, in_zone(id, zone)).await;
    }
    until_votes(&env, 4).await;
    until_votes(&env, 5).await;
    assert_eq!(members(&env).1.len(), 2);
    assert_steady(&env).await;
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_changes_the_number_with_its_last_server() {
    let mut env = founded(5, |id| config(id, 5)).await;
    until_counts(&env, (5, 0)).await;
    for (before, after) in [(5, 3), (3, 5)] {
        for id in 1..=5 {
            if id == 5 {
                assert_steady(&env).await;
                assert_eq!(members(&env).0.len(), before);
            }
            env.kill(id).await;
            start(&mut env, id, config(id, after)).await;
            env.leader().await;
        }
        until_counts(&env, (after, 5 - after)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn all_servers_vote_until_the_upgrade_is_finished() {
    let mut env = founded(4, |id| {
        let level = if id == 1 { FeatureLevel::PREVIOUS } else { FeatureLevel::NEWEST };
        Config { level, ..config(id, 3) }
    })
    .await;
    until_counts(&env, (4, 0)).await;
    env.kill(1).await;
    start(&mut env, 1, config(1, 3)).await;
    sleep(MOVE_MAX).await;
    assert_eq!(members(&env).0.len(), 4);
    env.write(1, Command::FinishUpgrade(Finish::default())).await.unwrap();
    until_counts(&env, (3, 1)).await;
}

#[tokio::test(start_paused = true)]
async fn the_only_voter_hands_its_vote_over_when_it_leaves() {
    let mut env = founded(2, |id| config(id, 1)).await;
    until_counts(&env, (1, 1)).await;
    env.servers[&1].leave().await;
    env.kill(1).await;
    env.write(2, set("k", "v")).await.unwrap();
    assert_eq!(members(&env).0, [2]);
}
