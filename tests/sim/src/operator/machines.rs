//! The operator's machines, and the steps that all disasters share.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use consensus::{NodeId, StartError as LogError};
use futures::FutureExt;
use rand::RngExt;
use rand::seq::SliceRandom;
use rpc::Consistency;
use server::{StartError, WallClock};
use tokio::time::{Instant, sleep};

use super::canaries::{Canaries, Numbers, in_log};
use super::states::States;
use super::writes::write_every_kind;
use crate::check::Violation;
use crate::cluster::{Cluster, Slot};
use crate::network::pool_address;
use crate::site::retry_join;
use crate::world::{ServerHandle, within};

/// How long the servers may take to repair themselves. Gossip looks for lost members every 30 s.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);

/// The offset of the first record in a segment.
const FIRST_RECORD: u64 = 64;

/// How far the file `last-contact` may lag: it is written every 30 s, and the write takes time.
const LAST_CONTACT_LAG_MS: u64 = 31_000;

/// Whether the manual allows this refusal after a flipped bit: it looks like a later release, or
/// it hides whether the server has peers.
fn needs_empty_disk(host: &Slot, error: &StartError) -> bool {
    match error {
        StartError::Log(LogError::NewerFormat { .. }) => true,
        StartError::Log(LogError::Damaged { file, offset, .. }) => {
            (file == "log-0000000000000001" && *offset == FIRST_RECORD)
                || (file.starts_with("checkpoint-") && host.is_degraded && was_just_alone(host))
        }
        _ => false,
    }
}

/// Whether the server was the only voter when it wrote `last-contact`, and the next write is not overdue.
fn was_just_alone(host: &Slot) -> bool {
    let file = host.storage.read("last-contact").unwrap_or_default();
    let [_magic, _checksum_and_length, _index, time, voters] = file.as_chunks().0 else {
        return false;
    };
    let age_ms = host.wall.now_ms().saturating_sub(u64::from_le_bytes(*time));
    u64::from_le_bytes(*voters) == 1 && age_ms <= LAST_CONTACT_LAG_MS
}

/// Causes disasters, and does what the manual asks of an operator.
pub(super) struct Operator<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) canaries: &'a Canaries,
    states: &'a States,
    /// The slots whose servers are to be the voters.
    pub(super) machines: Vec<usize>,
    /// Slots with a flipped bit, or with entries that the cluster has given up. Their servers may
    /// stop, but must start again.
    pub(super) may_stop: Vec<usize>,
}

impl<'a> Operator<'a> {
    pub(super) fn new(
        cluster: &'a mut Cluster,
        canaries: &'a Canaries,
        states: &'a States,
    ) -> Self {
        let machines = (0..cluster.slots.len()).collect();
        Self { cluster, canaries, states, machines, may_stop: Vec::new() }
    }

    pub(super) fn happens(&mut self, probability: f64) -> bool {
        self.cluster.rng.random_bool(probability)
    }

    pub(super) fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.cluster.rng.random_range(0..among.len())]
    }

    pub(super) async fn pause(&mut self, range_ms: Range<u64>) {
        sleep(Duration::from_millis(self.cluster.rng.random_range(range_ms))).await;
    }

    pub(super) fn note(&self, what: String) {
        self.cluster.world.record("operator", || what);
    }

    /// Returns the machines in random order.
    pub(super) fn shuffled(&mut self) -> Vec<usize> {
        let mut machines = self.machines.clone();
        machines.shuffle(&mut self.cluster.rng);
        machines
    }

    /// Returns the leader with the highest term.
    pub(super) fn leader(&self) -> Option<ServerHandle> {
        let running = self.machines.iter().filter_map(|slot| self.cluster.world.handle(*slot));
        let leaders = running.filter(|handle| handle.server.status().is_leader);
        leaders.max_by_key(|handle| handle.server.status().log.term)
    }

    /// Waits for a leader, and returns it with the other machines in random order.
    pub(super) async fn roles(&mut self) -> Result<(ServerHandle, Vec<usize>), Violation> {
        let elected = async || self.leader().ok_or_else(|| self.cluster.describe());
        let leader = within(45, "a majority elects a leader", elected).await?;
        let mut followers = self.shuffled();
        followers.retain(|slot| *slot != leader.slot);
        Ok((leader, followers))
    }

    /// Starts the servers for the first time, and gives all of them the first canary.
    pub(super) async fn found(&mut self) -> Result<(), Violation> {
        self.start_all(&self.machines.clone()).await?;
        within(60, "servers that expect each other form a cluster", async || {
            self.canaries.write_first(&self.leader().ok_or("no leader")?).await
        })
        .await?;
        self.settle().await
    }

    /// Starts a server with `retry_join`, unless it runs.
    pub(super) async fn start(&mut self, slot: usize) -> Result<(), Violation> {
        if self.cluster.slots[slot].handle.is_some() {
            return Ok(());
        }
        let failed =
            |error| Violation::new("a server can start", format!("server {slot}: {error}"));
        if let Err(error) = Box::pin(self.cluster.try_start(slot)).await {
            if !needs_empty_disk(&self.cluster.slots[slot], &error) {
                return Err(failed(error));
            }
            self.note(format!("server {slot} refuses to start: {error}"));
            self.cluster.wipe(slot);
            Box::pin(self.cluster.try_start(slot)).await.map_err(failed)?;
        }
        let host = &self.cluster.slots[slot];
        if let (Some(gossip), Some(handle)) = (host.gossip.clone(), host.handle.clone()) {
            let others = self.machines.iter().filter(|other| **other != slot);
            let addresses: Vec<_> = others.map(|other| pool_address(*other)).collect();
            let exit = handle.exit;
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    () = exit.wait() => {}
                    () = retry_join(&gossip, &addresses) => {}
                }
            });
        }
        Ok(())
    }

    /// Starts servers one shortly after the other.
    pub(super) async fn start_all(&mut self, slots: &[usize]) -> Result<(), Violation> {
        for slot in slots {
            self.start(*slot).await?;
            self.pause(1..500).await;
        }
        Ok(())
    }

    /// Kills a server and starts it again.
    pub(super) async fn restart(&mut self, slot: usize) -> Result<(), Violation> {
        self.cluster.crash(slot, true).await;
        self.pause(20..2_000).await;
        self.start(slot).await
    }

    /// Cuts the links between these servers and all others.
    pub(super) fn cut_off(&mut self, slots: &[usize]) {
        self.note(format!("{slots:?} are cut off"));
        self.cluster.counts.cuts += 1;
        for inside in slots {
            for outside in self.machines.iter().filter(|other| !slots.contains(other)) {
                self.cluster.network.cut(*inside, *outside);
                self.cluster.network.cut(*outside, *inside);
            }
        }
    }

    /// Returns the canaries in the state or the log of each of these running servers.
    pub(super) async fn held(&self, slots: &[usize]) -> Vec<Numbers> {
        let mut held = Vec::new();
        for host in slots.iter().map(|slot| &self.cluster.slots[*slot]) {
            let mut numbers = Numbers::new();
            if let Some(handle) = &host.handle {
                let listed = self.canaries.list(handle, Consistency::Stale).await;
                numbers = listed.unwrap_or_default().0;
            }
            numbers.extend(in_log(&host.storage));
            held.push(numbers);
        }
        held
    }

    /// Checks that every kind of write succeeds through one of these servers, which are a majority.
    pub(super) async fn write_through(&mut self, healthy: &[usize]) -> Result<(), Violation> {
        let (slot, world) = (self.pick(healthy), &self.cluster.world);
        within(45, "a healthy majority completes every kind of write", async || {
            let handle = world.handle(slot).ok_or("the server is down")?;
            let written = Box::pin(write_every_kind(world, &handle)).await;
            written.map_err(|why| format!("at server {slot}: {why}\n{}", self.cluster.describe()))
        })
        .await
    }

    /// Handles the servers that have stopped by themselves, where that is allowed.
    pub(super) async fn supervise(&mut self) -> Result<(), Violation> {
        for slot in self.machines.clone() {
            let Some(handle) = self.cluster.world.handle(slot) else { continue };
            let Some(reason) = handle.server.consensus().failed().now_or_never() else { continue };
            let what = format!("server {slot} stops: {reason}");
            if !self.may_stop.contains(&slot) {
                return Err(Violation::new("a server keeps running", what));
            }
            self.note(what);
            self.cluster.crash(slot, true).await;
            self.start(slot).await?;
        }
        Ok(())
    }

    /// Waits until exactly the machines vote and have the same state, and checks that state.
    pub(super) async fn settle(&mut self) -> Result<(), Violation> {
        let end = Instant::now() + SETTLE_TIMEOUT;
        while !(self.is_complete() && self.states.sample_all().await?) {
            self.cluster.world.verdict()?;
            if Instant::now() > end {
                let what = format!("{:?} are to vote\n{}", self.machines, self.cluster.describe());
                return Err(Violation::new("the servers converge without further help", what));
            }
            self.pause(200..600).await;
            self.supervise().await?;
        }
        self.canaries.apart.take();
        self.canaries.is_quiet.set(false);
        self.write_through(&self.machines.clone()).await?;
        let property = "acknowledged writes survive";
        let (found, asked) = within(45, property, async || {
            let (leader, asked) = (self.leader().ok_or("no leader")?, Instant::now());
            Ok((self.canaries.list(&leader, Consistency::Consistent).await?.0, asked))
        })
        .await?;
        if let Some(number) = self.canaries.missing(&found, asked.elapsed()) {
            return Err(Violation::new(property, format!("canary {number} is gone")));
        }
        self.canaries.require(&found);
        Ok(())
    }

    /// Whether exactly the machines vote, and each of them has applied the leader's log.
    fn is_complete(&self) -> bool {
        let Some(leader) = self.leader().map(|it| it.server.status().log) else { return false };
        let hosts = || self.machines.iter().map(|slot| &self.cluster.slots[*slot]);
        let voters: BTreeSet<NodeId> = leader.voters.iter().map(|peer| peer.id).collect();
        voters == hosts().map(|host| host.id).collect()
            && hosts().all(|host| {
                let status = host.handle.as_ref().map(|handle| handle.server.status().log);
                status.is_some_and(|it| it.applied_index == leader.last_log_index && !it.tail_lost)
            })
    }
}
