//! A second cluster appears beside the first: a rebuild, a copy, or a rival recovery. It ends a run, since the other checks
//! know only one history.

use std::time::Duration;

use futures::FutureExt as _;
use model::{KvGet, KvVerb, Text, TextMap};
use rpc::{Consistency, ReadOptions, SaveOptions, WriteOptions};
use server::WallClock as _;
use tokio::time::{sleep, timeout};

use super::machines::Operator;
use super::writes::MASTER_TOKEN;
use crate::agents::{Agent, Machine};
use crate::check::Violation;
use crate::clients::{download, kv};
use crate::network::pool_address;
use crate::site::retry_join;
use crate::world::{answer, within};

/// The slot of the client agent, which no server gets.
const AGENT_SLOT: usize = 200;

/// The key whose value tells the histories apart.
const KEY: &str = "history";

/// For how many seconds two clusters are watched in one pool.
const WATCHED_SECONDS: u32 = 40;

/// For how many seconds a save is repeated.
///
/// A lossy network may reset only the server's end of the transfer. The agent then waits for its whole limit of 60 s of
/// silence, so this leaves time for two such attempts and a third.
const SAVE_SECONDS: u64 = 130;

impl Operator<'_> {
    /// Makes a second cluster in one of three ways, and checks who gives way.
    pub(super) async fn meet_a_second_cluster(&mut self) -> Result<(), Violation> {
        let machine = Machine::in_pool(AGENT_SLOT, self.cluster);
        let agent =
            machine.start(Default::default(), TextMap::new(), &mut self.cluster.rng).await?;
        self.mark(self.machines[0], "first").await?;
        follows(&agent, "first").await?;
        let token = Text::from(MASTER_TOKEN);
        let archive = within(SAVE_SECONDS, "a healthy cluster saves a snapshot", async || {
            let options = SaveOptions { token: token.clone(), ..SaveOptions::default() };
            download(&agent.cluster, options).await.map_err(|error| error.to_string())
        })
        .await?;
        match self.pick(&[0, 0, 1, 2]) {
            0 => Box::pin(self.return_after_a_rebuild(&agent, &archive)).await,
            1 => Box::pin(self.meet_a_copy(&agent, &archive)).await,
            _ => Box::pin(self.recover_twice()).await,
        }
    }

    /// All servers are lost and the cluster is rebuilt. Then a majority of the old ones returns, perhaps while the new one is down.
    async fn return_after_a_rebuild(
        &mut self,
        agent: &Agent,
        archive: &[u8],
    ) -> Result<(), Violation> {
        let mut old = self.shuffled();
        self.note("all servers are lost".to_owned());
        for slot in &old {
            self.cluster.lose_power(*slot).await;
        }
        let lost_at = self.cluster.slots.iter().map(|slot| slot.wall.now_ms()).max();
        self.pause(1_000..40_000).await;
        let new = self.cluster.add_slot();
        // Only its clock makes a rebuild the newer generation; see "A wrong clock" in `docs/reference/rebuild.md`.
        while Some(self.cluster.slots[new].wall.now_ms()) <= lost_at {
            sleep(Duration::from_millis(100)).await;
        }
        self.start_rebuilt(new, archive, "rebuilt").await?;
        self.join(new, AGENT_SLOT);
        follows(agent, "rebuilt").await?;

        old.truncate(self.pick(&[old.len() / 2 + 1, old.len()]));
        let is_away = self.happens(0.5);
        if is_away {
            self.cluster.lose_power(new).await;
        }
        self.machines.clone_from(&old);
        self.start_all(&old).await?;
        old.iter().for_each(|slot| self.join(*slot, AGENT_SLOT));
        self.watch(agent, "rebuilt", &[]).await?;
        self.start(new).await?;
        self.join(new, AGENT_SLOT);
        self.stop_by_themselves(&old, "the servers from before a rebuild stop serving").await?;
        self.watch(agent, "rebuilt", &[new]).await?;
        follows(agent, "rebuilt").await
    }

    /// A copy begins while the cluster is up, and joins its pool. Only the operator's choice ends it.
    async fn meet_a_copy(&mut self, agent: &Agent, archive: &[u8]) -> Result<(), Violation> {
        self.note("a copy begins".to_owned());
        let original = self.machines.clone();
        let copy = self.cluster.add_slot();
        self.start_rebuilt(copy, archive, "copy").await?;
        self.machines.clone_from(&original);
        if self.happens(0.5) {
            // The meeting may fall into an election.
            let (leader, _) = self.roles().await?;
            self.restart(leader.slot).await?;
        }
        self.join(copy, original[0]);
        self.watch(agent, "first", &[&original[..], &[copy]].concat()).await?;
        within(45, "an operator can choose a generation", async || {
            let leader = self.leader().ok_or("no leader")?;
            let host = &self.cluster.slots[leader.slot];
            let seen = server::generations_in(host.gossip.as_ref().ok_or("no gossip")?, "dc1");
            let own = seen.into_iter().find(|(_, names)| names.contains(&host.name));
            let kept = leader.server.keep_generation(own.ok_or("no generation")?.0).await;
            kept.map_err(|error| error.to_string())
        })
        .await?;
        self.stop_by_themselves(&[copy], "the side that an operator has not chosen stops").await?;
        follows(agent, "first").await
    }

    /// Two servers are recovered without each other, one after the other. Neither may give way.
    async fn recover_twice(&mut self) -> Result<(), Violation> {
        let order = self.shuffled();
        let rivals = [order[0], order[1]];
        self.note(format!("{rivals:?} are recovered, each alone"));
        for slot in &order {
            self.cluster.lose_power(*slot).await;
        }
        for slot in rivals {
            self.pause(1_000..20_000).await;
            Box::pin(self.cluster.apply_peers_file(slot, &[slot])).await.map_err(|error| {
                Violation::new("peers.json is accepted", format!("server {slot}: {error}"))
            })?;
            self.machines = vec![slot];
            // Otherwise the agent would bring them together too early.
            self.cluster.network.cut(slot, AGENT_SLOT);
            self.start(slot).await?;
            self.mark(slot, "rival").await?;
            self.pause(3_000..10_000).await;
            self.cluster.crash(slot, true).await;
        }
        self.machines = rivals.to_vec();
        self.start_all(&rivals).await?;
        for _ in 0..WATCHED_SECONDS {
            sleep(Duration::from_secs(1)).await;
            self.keep_running(&rivals)?;
        }
        let has_merged = |slot: &usize| {
            let status = self.cluster.world.handle(*slot).map(|it| it.server.status().log);
            status.is_none_or(|it| it.voters.len() + it.learners.len() != 1)
        };
        if rivals.iter().any(has_merged) {
            return Err(Violation::new("rival recoveries don't merge", self.cluster.describe()));
        }
        Ok(())
    }

    /// Starts a server on a new machine as `-init -restore` does, in no pool, and marks its history.
    async fn start_rebuilt(
        &mut self,
        slot: usize,
        archive: &[u8],
        history: &str,
    ) -> Result<(), Violation> {
        Box::pin(self.cluster.rebuild(slot, archive))
            .await
            .map_err(|error| Violation::new("a cluster can be rebuilt", error.to_string()))?;
        self.machines = vec![slot];
        self.start(slot).await?;
        self.mark(slot, history).await
    }

    /// Makes a running server join the pool of another slot.
    fn join(&self, slot: usize, other: usize) {
        if let Some(gossip) = self.cluster.slots[slot].gossip.clone() {
            tokio::spawn(async move { retry_join(&gossip, &[pool_address(other)]).await });
        }
    }

    async fn mark(&self, slot: usize, history: &str) -> Result<(), Violation> {
        within(45, "a new cluster takes writes", async || {
            let handle = self.cluster.world.handle(slot).ok_or("the server is down")?;
            let call = handle.cluster.write(kv(KvVerb::Set, KEY, history), WriteOptions::default());
            answer(self.cluster.world.call(&handle, Duration::from_secs(5), call).await).map(drop)
        })
        .await
    }

    /// Checks for a while that the agent reads no other history than this one, and that these servers keep running.
    async fn watch(
        &self,
        agent: &Agent,
        history: &str,
        running: &[usize],
    ) -> Result<(), Violation> {
        for _ in 0..WATCHED_SECONDS {
            sleep(Duration::from_secs(1)).await;
            self.keep_running(running)?;
            if let Ok(found) = read(agent).await
                && found != history
            {
                let what = format!("it reads {found:?} after {history:?}");
                return Err(Violation::new("a client agent stays with its history", what));
            }
        }
        Ok(())
    }

    fn has_stopped(&self, slot: usize) -> bool {
        let handle = self.cluster.world.handle(slot);
        handle.is_none_or(|it| it.server.consensus().failed().now_or_never().is_some())
    }

    fn keep_running(&self, slots: &[usize]) -> Result<(), Violation> {
        let Some(slot) = slots.iter().find(|slot| self.has_stopped(**slot)) else { return Ok(()) };
        let what = format!("server {slot} has stopped\n{}", self.cluster.describe());
        Err(Violation::new("only a history that was replaced is fenced", what))
    }

    /// Waits until these servers have stopped, and ends their processes.
    async fn stop_by_themselves(
        &mut self,
        slots: &[usize],
        property: &'static str,
    ) -> Result<(), Violation> {
        within(60, property, async || {
            let have_stopped = slots.iter().all(|slot| self.has_stopped(*slot));
            have_stopped.then_some(()).ok_or_else(|| self.cluster.describe())
        })
        .await?;
        for slot in slots {
            self.cluster.crash(*slot, true).await;
        }
        Ok(())
    }
}

/// Waits until the agent reads this history.
async fn follows(agent: &Agent, history: &str) -> Result<(), Violation> {
    within(60, "a client agent finds the servers of the current history", async || {
        let found = read(agent).await?;
        if found == history { Ok(()) } else { Err(format!("it reads {found:?}, not {history:?}")) }
    })
    .await
}

async fn read(agent: &Agent) -> Result<String, String> {
    let options = ReadOptions { consistency: Consistency::Stale, ..ReadOptions::default() };
    let read =
        timeout(Duration::from_secs(1), agent.cluster.read(KvGet { key: KEY.into() }, options));
    let found = read.await.map_err(|it| it.to_string())?.map_err(|it| it.to_string())?.response;
    Ok(String::from_utf8_lossy(found.ok_or("the key is missing")?.value()).into_owned())
}
