//! Fault injection. Each run draws a subset of the fault kinds listed here.

use std::time::Duration;

use consensus::sim::{Crash, DiskFault};
use model::KvVerb;
use rand::RngExt;
use rpc::WriteOptions;
use tokio::time::{Instant, sleep, timeout};

use crate::check::Violation;
use crate::clients::kv;
use crate::cluster::{Cluster, ELECTION_MAX};

/// A kind of fault. The variant names are part of the trace hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A machine loses power: only synced writes are sure to survive.
    PowerLoss,
    /// A process is killed.
    Kill,
    /// The power fails in the middle of a disk operation.
    PowerLossInside,
    /// Bits flip on a disk while its server is down.
    Flip,
    /// A whole disk is lost.
    LostDisk,
    /// Syncs fail.
    SyncFails,
    /// A disk is full.
    DiskFull,
    /// Syncs take seconds.
    SlowSync,
    /// Syncs take seconds on every server: the leader keeps its lease, but its proposals commit
    /// late.
    SlowSyncs,
    /// One server is cut off, in both directions.
    Isolation,
    /// The network splits into two groups.
    Split,
    /// Some links are cut in one direction.
    OneWay,
    /// Some links are cut in both directions.
    Partial,
    /// Packets are dropped, delayed and duplicated.
    BadNetwork,
    /// The connections of a living leader are reset.
    Resets,
    /// Connections die without notice, for good: those of one server, some, or all.
    DeadConnections,
    /// The links from and to one server carry little.
    ThinLinks,
    /// A server is paused.
    Pause,
    /// A wall clock jumps.
    ClockJump,
    /// A voter is removed and added again.
    Membership,
    /// A checkpoint is forced.
    Checkpoint,
    /// Leadership is transferred.
    Transfer,
    /// The only server that two quorums share loses power: see [`Nemesis::crash_quorum_overlap`].
    QuorumOverlapCrash,
    /// Several servers crash in the middle of the same write: see [`Nemesis::tear_write`].
    TornWrite,
    /// The leader is cut off, and its followers restart within its lease: see [`Nemesis::restart_followers`].
    FollowersRestart,
}

/// The kinds that a run draws from. [`Fault::TornWrite`] comes with [`Fault::PowerLossInside`], and in the key/value scenario
/// [`Fault::FollowersRestart`] with [`Fault::Isolation`].
pub(crate) const FAULTS: &[Fault] = &[
    Fault::PowerLoss,
    Fault::Kill,
    Fault::PowerLossInside,
    Fault::Flip,
    Fault::LostDisk,
    Fault::SyncFails,
    Fault::DiskFull,
    Fault::SlowSync,
    Fault::SlowSyncs,
    Fault::Isolation,
    Fault::Split,
    Fault::OneWay,
    Fault::Partial,
    Fault::BadNetwork,
    Fault::Resets,
    Fault::DeadConnections,
    Fault::ThinLinks,
    Fault::Pause,
    Fault::ClockJump,
    Fault::Membership,
    Fault::Checkpoint,
    Fault::Transfer,
    Fault::QuorumOverlapCrash,
];

/// Maximum length of a pause, in milliseconds.
const PAUSE_MAX_MS: u64 = 2_500;

/// An action that ends a fault. The variant names are part of the trace hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Undo {
    /// Restarts the server, killing it first if it is still up.
    Start(usize),
    /// Resumes the paused server.
    Resume(usize),
    /// Resets the server's sync latency.
    QuickSync(usize),
    /// Heals all partitions and thin links.
    Heal,
    /// Resets message loss, duplication and delay.
    ResetQuality,
}

/// The fault injector, with the time at which each active fault ends.
#[derive(Default)]
pub(crate) struct Nemesis {
    pending: Vec<(Instant, Undo)>,
    /// The faults that have met a running server.
    pub(crate) injected: Vec<Fault>,
}

impl Nemesis {
    /// Injects faults of these kinds until `end`, then undoes them all.
    pub(crate) async fn run(&mut self, cluster: &mut Cluster, kinds: &[Fault], end: Instant) {
        self.inject_until(cluster, kinds, end).await;
        self.undo(cluster, Instant::now() + Duration::from_secs(3600)).await;
    }

    /// Injects faults of these kinds until `end`, and leaves the last ones in place.
    pub(crate) async fn inject_until(
        &mut self,
        cluster: &mut Cluster,
        kinds: &[Fault],
        end: Instant,
    ) {
        while Instant::now() < end && !cluster.world.has_violation() {
            let pause = cluster.rng.random_range(100..2_500);
            sleep(Duration::from_millis(pause)).await;
            self.undo(cluster, Instant::now()).await;
            cluster.note_recoveries();
            cluster.reconcile_members().await;
            if !kinds.is_empty() {
                let kind = kinds[cluster.rng.random_range(0..kinds.len())];
                self.inject(cluster, kind).await;
            }
        }
    }

    /// Ends the faults of these slots and of the links among them. All others stay.
    pub(crate) async fn end_among(mut self, cluster: &mut Cluster, slots: &[usize]) {
        self.pending.retain(|(_, undo)| matches!(undo, Undo::Start(slot) if slots.contains(slot)));
        self.undo(cluster, Instant::now() + Duration::from_secs(3600)).await;
        cluster.heal_among(|slot| slots.contains(&slot)).await;
    }

    /// Returns whether the syncs of this server have been slowed down, and that has not been undone.
    pub(crate) fn slows_disk(&self, slot: usize) -> bool {
        self.pending.iter().any(|(_, undo)| matches!(undo, Undo::QuickSync(it) if *it == slot))
    }

    /// Ends the faults that are due at `now`.
    async fn undo(&mut self, cluster: &mut Cluster, now: Instant) {
        while let Some(due) = self.pending.iter().position(|(until, _)| *until <= now) {
            let (_, undo) = self.pending.remove(due);
            cluster.world.record("undo", || format!("{undo:?}"));
            match undo {
                Undo::Start(slot) => {
                    cluster.crash(slot, true).await;
                    cluster.start(slot).await;
                }
                Undo::Resume(slot) => cluster.network.resume(slot),
                Undo::QuickSync(slot) => {
                    cluster.slots[slot].storage.set_sync_delay_max(Duration::from_millis(3))
                }
                Undo::Heal => cluster.network.heal(),
                Undo::ResetQuality => cluster.network.reset_quality(),
            }
        }
        // A server stops itself when its disk fails. Restart it, as a supervisor would.
        for slot in 0..cluster.slots.len() {
            let has_failed = cluster.slots[slot]
                .handle
                .as_ref()
                .is_some_and(|handle| handle.server.status().log.failure.is_some());
            if has_failed && !self.is_pending(slot) {
                self.schedule(cluster, 50, 3_000, Undo::Start(slot));
            }
        }
    }

    fn is_pending(&self, slot: usize) -> bool {
        self.pending.iter().any(
            |(_, undo)| matches!(undo, Undo::Start(other) | Undo::Resume(other) if *other == slot),
        )
    }

    fn schedule(&mut self, cluster: &mut Cluster, from_ms: u64, to_ms: u64, undo: Undo) {
        let delay = cluster.rng.random_range(from_ms..to_ms);
        self.pending.push((Instant::now() + Duration::from_millis(delay), undo));
    }

    async fn inject(&mut self, cluster: &mut Cluster, kind: Fault) {
        let servers = cluster.slots.len();
        let slot = cluster.rng.random_range(0..servers);
        let is_up = cluster.slots[slot].handle.is_some() && !self.is_pending(slot);
        cluster.world.record("fault", || format!("{kind:?} at server {slot}, up: {is_up}"));
        self.injected.extend(is_up.then_some(kind));
        match kind {
            Fault::PowerLoss if is_up => {
                cluster.crash(slot, false).await;
                self.schedule(cluster, 20, 9_000, Undo::Start(slot));
            }
            Fault::Kill if is_up => {
                cluster.crash(slot, true).await;
                self.schedule(cluster, 20, 5_000, Undo::Start(slot));
            }
            Fault::PowerLossInside if is_up => {
                let changes = cluster.rng.random_range(0..40);
                let crash = if cluster.rng.random_bool(0.7) {
                    Crash::PowerLost { may_tear: true }
                } else {
                    Crash::Killed
                };
                cluster.slots[slot].storage.crash_after(changes, crash);
                self.schedule(cluster, 500, 6_000, Undo::Start(slot));
            }
            Fault::Flip if is_up && cluster.may_lose_data(slot) => {
                cluster.crash(slot, true).await;
                cluster.flip(slot);
                self.schedule(cluster, 20, 5_000, Undo::Start(slot));
            }
            Fault::LostDisk if is_up && cluster.may_lose_data(slot) => {
                cluster.crash(slot, false).await;
                cluster.wipe(slot);
                self.schedule(cluster, 200, 9_000, Undo::Start(slot));
            }
            Fault::SyncFails | Fault::DiskFull if is_up => {
                let fault =
                    if kind == Fault::DiskFull { DiskFault::Full } else { DiskFault::SyncFails };
                cluster.slots[slot].storage.set_fault(fault);
                self.schedule(cluster, 200, 5_000, Undo::Start(slot));
            }
            Fault::SlowSync => {
                let delay = cluster.rng.random_range(20..4_000);
                cluster.slots[slot].storage.set_sync_delay_max(Duration::from_millis(delay));
                self.schedule(cluster, 1_000, 8_000, Undo::QuickSync(slot));
            }
            Fault::SlowSyncs => {
                let delay = Duration::from_millis(cluster.rng.random_range(1_000..5_000));
                for slot in 0..servers {
                    cluster.slots[slot].storage.set_sync_delay_max(delay);
                    self.schedule(cluster, 2_000, 6_000, Undo::QuickSync(slot));
                }
            }
            Fault::Isolation | Fault::Split | Fault::OneWay | Fault::Partial => {
                self.cut(cluster, kind, slot);
            }
            Fault::BadNetwork => {
                let loss = cluster.rng.random_range(0.0..0.25);
                let duplication = cluster.rng.random_range(0.0..0.1);
                let delay = cluster.rng.random_range(1..400);
                cluster.network.set_quality(loss, duplication, delay);
                self.schedule(cluster, 2_000, 15_000, Undo::ResetQuality);
            }
            Fault::Resets => {
                let leader = cluster.world.leader().map_or(slot, |leader| leader.slot);
                let length = Duration::from_millis(cluster.rng.random_range(10..1_200));
                cluster.network.reset_connections(leader, length);
            }
            Fault::DeadConnections => {
                let (of_server, of_others) =
                    [(1.0, 0.0), (0.3, 0.3), (1.0, 1.0)][cluster.rng.random_range(0..3)];
                let share =
                    |ends: [usize; 2]| if ends.contains(&slot) { of_server } else { of_others };
                cluster.network.forget_connections(|ends| cluster.rng.random_bool(share(ends)));
            }
            Fault::ThinLinks => {
                let rate = cluster.rng.random_range(25_000..400_000);
                for other in 0..servers {
                    cluster.network.throttle(slot, other, rate);
                    cluster.network.throttle(other, slot, rate);
                }
                self.schedule(cluster, 2_000, 15_000, Undo::Heal);
            }
            Fault::Pause if is_up => {
                let length = cluster.rng.random_range(200..PAUSE_MAX_MS);
                let length = Duration::from_millis(length);
                cluster.network.pause(slot, length);
                self.pending.push((Instant::now() + length, Undo::Resume(slot)));
            }
            Fault::ClockJump => {
                let span = if cluster.rng.random_bool(0.5) { 5_000 } else { 7_200_000 };
                let to = cluster.rng.random_range(-span..span);
                cluster.slots[slot].wall.jump(to);
            }
            Fault::Membership if is_up && cluster.may_lose_data(slot) => {
                cluster.remove(slot).await;
            }
            Fault::Checkpoint if is_up => {
                if let Some(handle) = cluster.slots[slot].handle.clone() {
                    // It may fail along with the disk; only the state after the next start matters.
                    let _ = timeout(Duration::from_secs(2), handle.server.consensus().checkpoint())
                        .await;
                }
            }
            Fault::Transfer => {
                let id = cluster.slots[slot].id;
                if let Some(leader) = cluster.world.leader() {
                    let _ = leader.server.consensus().transfer_leadership(id).await;
                }
            }
            Fault::QuorumOverlapCrash
                if servers > 1 && cluster.is_complete() && self.pending.is_empty() =>
            {
                self.crash_quorum_overlap(cluster).await;
            }
            Fault::TornWrite if is_up => self.tear_write(cluster, slot).await,
            Fault::FollowersRestart
                if servers > 1 && cluster.is_complete() && self.pending.is_empty() =>
            {
                self.restart_followers(cluster).await;
            }
            Fault::QuorumOverlapCrash
            | Fault::FollowersRestart
            | Fault::TornWrite
            | Fault::PowerLoss
            | Fault::Kill
            | Fault::PowerLossInside
            | Fault::Flip
            | Fault::LostDisk
            | Fault::SyncFails
            | Fault::DiskFull
            | Fault::Pause
            | Fault::Membership
            | Fault::Checkpoint => {}
        }
    }

    /// Crashes this server and most others while they append the same large entry, of which each has written a part.
    async fn tear_write(&mut self, cluster: &mut Cluster, slot: usize) {
        let Some(leader) = cluster.world.leader() else { return };
        let servers = cluster.slots.len();
        let mut chosen = Vec::from_iter((0..servers).filter(|it| !self.is_pending(*it)));
        chosen.retain(|it| *it == slot || cluster.rng.random_bool(0.8));
        let length = cluster.rng.random_range(1_500..6_000);
        for slot in &chosen {
            cluster.slots[*slot].storage.tear_next_write(Some(length));
        }
        // The comparison fails, so the entry changes no state if it is committed.
        let value = if cluster.rng.random_bool(0.3) { "\0" } else { "v" }.repeat(length);
        let write = kv(KvVerb::Cas(1), "torn", &value);
        let write = leader.cluster.write(write, WriteOptions::default());
        let wait = Duration::from_millis(cluster.rng.random_range(50..400));
        cluster.world.call(&leader, wait, write).await;
        for slot in &chosen {
            cluster.slots[*slot].storage.tear_next_write(None);
        }
        chosen.retain(|slot| cluster.slots[*slot].storage.has_torn_write());
        cluster.counts.shared_tears += u64::from(chosen.len() > servers / 2);
        let is_killed = cluster.rng.random_bool(0.5);
        for slot in chosen {
            cluster.crash(slot, is_killed).await;
            self.schedule(cluster, 20, 3_000, Undo::Start(slot));
        }
    }

    /// Cuts the leader off and restarts all others, which forget the lease that they have granted.
    ///
    /// A leader with a lease answers reads by itself. So they stay linearizable only if no successor is ready before it ends.
    async fn restart_followers(&mut self, cluster: &mut Cluster) {
        let Some(leader) = cluster.world.leader() else { return };
        let followers =
            Vec::from_iter((0..cluster.slots.len()).filter(|slot| *slot != leader.slot));
        cluster.counts.cuts += 1;
        partition(cluster, |slot| slot == leader.slot);
        for follower in &followers {
            cluster.crash(*follower, true).await;
            cluster.start(*follower).await;
        }
        let end = Instant::now() + ELECTION_MAX;
        while leader.server.consensus().has_lease() && Instant::now() < end {
            let mut running = followers.iter().filter_map(|slot| cluster.world.handle(*slot));
            if running.any(|follower| follower.server.consensus().has_lease()) {
                let violation = Violation::new("one leader has a lease", cluster.describe());
                cluster.world.report_violation(violation);
            }
            sleep(Duration::from_millis(2)).await;
        }
        self.schedule(cluster, 500, 4_000, Undo::Heal);
    }

    /// Tests quorum intersection by crashing the one server that two majorities share.
    ///
    /// That server loses power right after it has voted, appended or received a checkpoint. The
    /// rest of the first majority is cut off before it restarts, so safety depends on what it had
    /// synced.
    async fn crash_quorum_overlap(&mut self, cluster: &mut Cluster) {
        let Some(leader) = cluster.world.leader().map(|handle| handle.slot) else {
            return;
        };
        let servers = cluster.slots.len();
        let mut others: Vec<usize> = (0..servers).filter(|slot| *slot != leader).collect();
        for last in (1..others.len()).rev() {
            others.swap(last, cluster.rng.random_range(0..=last));
        }
        // Partition off a minority: one of three servers, or two of five.
        let minority: Vec<usize> = others.drain(..servers / 2).collect();
        let in_minority = |slot: usize| minority.contains(&slot);
        let elects = cluster.rng.random_bool(0.5);
        let successor = others[0];
        // The server to crash: one that votes for the successor, or a follower of the leader.
        let common = match others.get(1) {
            Some(other) if cluster.rng.random_bool(0.5) => *other,
            _ if elects => leader,
            _ => successor,
        };
        cluster.counts.cuts += 1;
        partition(cluster, in_minority);
        let pause = async |cluster: &mut Cluster, from_ms, to_ms| {
            let length = cluster.rng.random_range(from_ms..to_ms);
            sleep(Duration::from_millis(length)).await;
        };
        pause(cluster, 1, 2_000).await;
        let crashes_mid_write = cluster.rng.random_bool(0.5);
        if crashes_mid_write {
            let changes = cluster.rng.random_range(0..16);
            let crash = Crash::PowerLost { may_tear: true };
            cluster.slots[common].storage.crash_after(changes, crash);
        }
        if elects && let Some(handle) = cluster.world.handle(leader) {
            let successor = cluster.slots[successor].id;
            let _ = handle.server.consensus().transfer_leadership(successor).await;
        }
        pause(cluster, 1, 400).await;
        cluster.lose_power(common).await;
        if !elects && cluster.may_lose_data(common) && cluster.rng.random_bool(0.3) {
            if cluster.rng.random_bool(0.5) {
                cluster.flip(common);
            } else {
                cluster.wipe(common);
            }
        }
        cluster.network.heal();
        partition(cluster, |slot| in_minority(slot) || slot == common);
        cluster.world.record("ambush", || {
            format!("{minority:?} were away, {common} comes to them without its memory")
        });
        pause(cluster, 1, 200).await;
        cluster.start(common).await;
        self.schedule(cluster, 2_000, 6_000, Undo::Heal);
    }

    fn cut(&mut self, cluster: &mut Cluster, kind: Fault, slot: usize) {
        let servers = cluster.slots.len();
        let side: Vec<bool> = (0..servers).map(|_| cluster.rng.random()).collect();
        for from in 0..servers {
            for to in (0..servers).filter(|to| *to != from) {
                let cuts = match kind {
                    Fault::Isolation => from == slot || to == slot,
                    Fault::Split => side[from] != side[to],
                    Fault::OneWay => cluster.rng.random_bool(0.3),
                    Fault::Partial => from < to && cluster.rng.random_bool(0.4),
                    _ => false,
                };
                if cuts {
                    cluster.network.cut(from, to);
                    if kind == Fault::Partial {
                        cluster.network.cut(to, from);
                    }
                }
            }
        }
        cluster.counts.cuts += 1;
        self.schedule(cluster, 500, 14_000, Undo::Heal);
    }
}

/// Cuts all links between the servers that match the predicate and the others.
fn partition(cluster: &Cluster, in_group: impl Fn(usize) -> bool) {
    let servers = cluster.slots.len();
    for from in 0..servers {
        for to in (0..servers).filter(|to| in_group(*to) != in_group(from)) {
            cluster.network.cut(from, to);
        }
    }
}
