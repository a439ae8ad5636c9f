//! The state of a pool as one member sees it, with the protocols of memberlist and Serf.
//!
//! Nothing here waits, sends or reads a clock. The driver passes in the time and carries out the [`Output`]s.
//! This file has the state and its timers; `docs/internals/gossip.md` has the rules.

mod bans;
mod envelope;
mod events;
mod fields;
mod framing;
mod intents;
mod members;
mod message;
mod moves;
mod observer;
mod probe;
mod queries;
mod receive;
mod relocation;
mod send;
mod state;
mod statements;
mod sync;
pub(crate) mod tags;
#[cfg(test)]
mod tests;
mod verdicts;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;

use self::envelope::Envelope;
pub(crate) use self::framing::Framing;
use self::intents::LeavePhase;
use self::members::{Entry, Liveness, Members};
use self::moves::Move;
pub use self::observer::{Listing, Observer};
use self::probe::Prober;
use self::queries::Queries;
pub(crate) use self::queries::QueryKey;
pub use self::receive::decode_any;
use self::relocation::Relocation;
pub(crate) use self::sync::{Join, Purpose, Vetted};
use self::tags::Record;
use self::verdicts::{Outdating, PendingDeath};
use crate::bans::Bans;
use crate::config::{Config, RECONNECT_TIMEOUT_TAG, Timing};
use crate::coordinate::{Client, Coordinate};
use crate::event::{EventKey, UserEvent};
use crate::handle::Stats;
use crate::id::Id;
use crate::limits::{
    LOG_INTERVAL, LTIME_MAX, LTIME_STEP_MAX, REAP_INTERVAL, UNKNOWN_REPLY_BURST,
    UNKNOWN_REPLY_INTERVAL,
};
use crate::member::{JoinFilter, Status};
use crate::member_file::Clocks;
use crate::metrics::Metrics;
use crate::output::Output;
use crate::published::Profile;
use crate::queue::BroadcastQueue;
use crate::rate_limit::{LogThrottle, RateLimit};
use crate::timers::Timers;

/// The event of a timer.
#[derive(Debug)]
enum Timer {
    /// The end of a probe, and the start of the next.
    Probe,
    /// The time for an ack of the ping with this number has passed.
    Ping(u32),
    Suspicion(Id),
    /// The next check of a verdict whose subject still acks.
    PendingDeath(PendingDeath),
    /// The end of the time in which a member that has acked should have refuted the accusation of this incarnation.
    Inquiry(Id, u32),
    Gossip,
    Sync,
    EarlySync,
    Reap,
    Reconnect,
    ReclaimName,
    Relocation,
    /// The time for the statement of an unknown member at this address to arrive has passed.
    Stranger(SocketAddr),
    /// The end of this phase of a leave.
    Leave(LeavePhase),
}

/// The state of a pool.
pub(crate) struct Pool {
    config: Config,
    join_filter: Option<JoinFilter>,
    envelope: Envelope,
    rng: ChaCha8Rng,
    id: Id,
    local: Entry,
    leave_phase: LeavePhase,
    /// Whether another member uses this one's name; the number of claims of the name, and the time of the last.
    has_name_conflict: bool,
    claims: (u32, Instant),
    /// Whether the timer of the next claim is set.
    is_reclaim_scheduled: bool,
    /// The statements about new addresses that wait for a ping. The limit of pings bounds them.
    moves: BTreeMap<Id, Move>,
    /// The statements about this member's own move, while HashiCorp's agents are told of it.
    relocation: Option<Relocation>,
    members: Members,
    /// The last members that were pruned. An exchange with a member that has missed it must not bring them back.
    pruned: VecDeque<Id>,
    bans: Arc<Bans>,
    /// Whether this member has ended all contact with the others.
    is_withdrawn: bool,
    /// Until when dead members must be notified.
    notify_dead_until: Instant,
    outdating: Outdating,
    queue: BroadcastQueue,
    timers: Timers<Timer>,
    prober: Prober,
    clocks: Clocks,
    events: BTreeMap<EventKey, UserEvent>,
    /// User events with an earlier Lamport time are ignored.
    events_from: u64,
    queries: Queries,
    coordinates: Option<Client>,
    /// Number of members that joined since the last early sync. Many of them mean that the pool is forming.
    recent_joins: usize,
    early_sync_scheduled: bool,
    early_syncs_until: Instant,
    unknown_replies: RateLimit,
    unknown_syncs: RateLimit,
    /// Limits the exchanges that summaries cause. Two members that each refuse one of the other's would never stop.
    fetches: RateLimit,
    logs: Logs,
    stats: Stats,
    metrics: &'static Metrics,
    outputs: Vec<Output>,
}

/// The limits of repeated log lines.
struct Logs {
    key_mismatch: LogThrottle,
    own_name: LogThrottle,
    refused_member: LogThrottle,
    refused_join: LogThrottle,
}

/// Advances a Lamport clock to `time`, unless that is more than `step` ahead. Returns whether it is plausible.
fn witness(clock: &mut u64, time: u64, step: u64) -> bool {
    let is_plausible = time < LTIME_MAX && time <= clock.saturating_add(step);
    if is_plausible {
        *clock = time.max(*clock);
    }
    is_plausible
}

/// Advances a Lamport clock past the time of a message. Returns whether that is plausible.
fn witness_message(clock: &mut u64, time: u64) -> bool {
    witness(clock, time.saturating_add(1), LTIME_STEP_MAX)
}

impl Pool {
    /// Creates a pool with this member only. The configuration must be valid, and have the port.
    pub(crate) fn new(config: Config, now: Instant) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(config.seed);
        let Config { protocol, delegate, timing, .. } = config;
        let profile = Profile {
            name: config.name.clone(),
            tags: config.tags.clone(),
            protocol,
            delegate,
            is_hashicorp: false,
        };
        let throttle = || LogThrottle::new(LOG_INTERVAL);
        let mut pool = Self {
            join_filter: None,
            envelope: Envelope::new(&config),
            id: Id::of(&config.name),
            local: Entry {
                record: Record::own(Arc::new(profile), &config.label),
                address: config.advertise,
                incarnation: 1,
                raised: now,
                liveness: Liveness::Alive,
                status: Status::Alive,
                since: now,
                intent_time: 0,
            },
            leave_phase: LeavePhase::NotLeaving,
            has_name_conflict: false,
            claims: (0, now),
            is_reclaim_scheduled: false,
            moves: BTreeMap::new(),
            relocation: None,
            members: Members::default(),
            pruned: VecDeque::new(),
            bans: Arc::default(),
            is_withdrawn: false,
            notify_dead_until: now,
            outdating: Outdating::new(now),
            queue: BroadcastQueue::default(),
            timers: Timers::new(now, timing.probe_timeout / 5),
            prober: Prober::new(rng.random()),
            clocks: Clocks { members: 1, events: 1, queries: 1 },
            events: BTreeMap::new(),
            events_from: 0,
            queries: Queries::default(),
            coordinates: config.coordinates.then(|| Client::new(rng.random())),
            recent_joins: 0,
            early_sync_scheduled: false,
            early_syncs_until: now,
            unknown_replies: RateLimit::new(UNKNOWN_REPLY_INTERVAL, UNKNOWN_REPLY_BURST, now),
            fetches: RateLimit::new(Duration::from_secs(5), 1, now),
            unknown_syncs: RateLimit::new(Duration::from_secs(5), 1, now),
            logs: Logs {
                key_mismatch: throttle(),
                own_name: throttle(),
                refused_member: throttle(),
                refused_join: throttle(),
            },
            stats: Stats::default(),
            metrics: Metrics::of(config.kind),
            outputs: Vec::new(),
            rng,
            config,
        };
        // Random start times spread the work of members that start together.
        for (interval, timer) in [
            (timing.gossip_interval, Timer::Gossip),
            (timing.sync_interval, Timer::Sync),
            (REAP_INTERVAL, Timer::Reap),
            (timing.reconnect_interval, Timer::Reconnect),
        ] {
            let begin = interval.mul_f64(pool.rng.random_range(0.0..1.0));
            pool.timers.schedule_wall(now + begin, timer);
        }
        pool.publish(pool.id);
        pool.publish_local_coordinate();
        pool
    }

    /// Restores the clocks and the coordinate from before a restart. Events and queries from before are ignored.
    pub(crate) fn restore(&mut self, clocks: Clocks, coordinate: Option<Coordinate>) {
        self.witness_clocks(clocks, LTIME_MAX);
        self.events_from = clocks.events.min(self.clocks.events);
        self.queries.from = clocks.queries.min(self.clocks.queries);
        if let (Some(client), Some(coordinate)) = (&mut self.coordinates, coordinate)
            && client.restore(coordinate).is_ok()
        {
            self.publish_local_coordinate();
        }
    }

    fn witness_clocks(&mut self, clocks: Clocks, step: u64) {
        witness(&mut self.clocks.members, clocks.members, step);
        witness(&mut self.clocks.events, clocks.events, step);
        witness(&mut self.clocks.queries, clocks.queries, step);
    }

    pub(crate) const fn clocks(&self) -> Clocks {
        self.clocks
    }

    pub(crate) fn set_join_filter(&mut self, filter: Option<JoinFilter>) {
        self.join_filter = filter;
    }

    /// Takes the outputs since the last call.
    pub(crate) fn outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }

    /// Returns the latest time for the next call of [`tick`](Self::tick).
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.timers.next_deadline()
    }

    /// Detects stalls of the process. The driver calls it first after each wakeup.
    pub(crate) fn on_wake(&mut self, now: Instant) {
        if let Some(held) = self.timers.detect_stall(now) {
            tracing::debug!(?held, "process was stalled; suspicions are extended by that time");
        }
    }

    /// Handles the timers that are due.
    pub(crate) fn tick(&mut self, now: Instant) {
        while let Some(due) = self.timers.pop_due(now) {
            match due {
                Timer::Probe => self.next_probe(now),
                Timer::Ping(sequence) => self.ping_timeout(now, sequence),
                Timer::Suspicion(id) => self.suspicion_timeout(now, id),
                Timer::PendingDeath(verdict) => self.check_verdict(now, verdict),
                Timer::Inquiry(id, incarnation) => self.inquire(now, id, incarnation),
                Timer::Gossip => {
                    self.gossip(now);
                    self.timers.schedule_wall(
                        scheduler::grid::after(now, self.config.timing.gossip_interval),
                        due,
                    );
                }
                Timer::Sync => self.periodic_sync(now),
                Timer::EarlySync => self.early_sync(now),
                Timer::Reap => {
                    self.reap(now);
                    self.timers.schedule_wall(now + REAP_INTERVAL, due);
                }
                Timer::Reconnect => {
                    self.reconnect(now);
                    self.timers.schedule_wall(now + self.config.timing.reconnect_interval, due);
                }
                Timer::ReclaimName => self.reclaim_name(now),
                Timer::Relocation => self.continue_relocation(now),
                Timer::Stranger(to) => self.join_stranger(now, to),
                Timer::Leave(phase) if phase == self.leave_phase => self.advance_leave(now),
                Timer::Leave(_) => {}
            }
        }
        while self.is_leaving() && self.leave_has_spread() {
            self.advance_leave(now);
        }
    }

    /// Returns the statistics for operators, except the numbers of members.
    pub(crate) fn stats(&self) -> Stats {
        Stats {
            encrypted: self.envelope.keyring.is_some(),
            event_queue: self.queue.events(),
            event_time: self.clocks.events,
            health_score: self.prober.health,
            intent_queue: self.queue.intents(),
            member_time: self.clocks.members,
            query_time: self.clocks.queries,
            ..self.stats.clone()
        }
    }

    /// Returns the timing for the present members.
    fn timing(&self) -> Timing {
        let timing = self.config.timing;
        if self.members.has_hashicorp() { timing.with_hashicorp(self.config.kind) } else { timing }
    }

    /// Returns the number of members that are not down, this one included.
    fn size(&self) -> usize {
        self.members.active().len() + 1
    }

    /// Whether all other members are down or unknown.
    fn is_alone(&self) -> bool {
        self.size() == 1
    }

    fn entry(&self, id: Id) -> Option<&Entry> {
        if id == self.id { Some(&self.local) } else { self.members.get(id) }
    }

    fn publish(&mut self, id: Id) {
        self.outputs.push(Output::Member(id, self.entry(id).map(Entry::published)));
    }

    fn publish_local_coordinate(&mut self) {
        if let Some(client) = &self.coordinates {
            self.outputs.push(Output::Coordinate(self.id, client.coordinate().clone()));
        }
    }

    /// Replaces this member's tags, which must be valid.
    pub(crate) fn set_tags(&mut self, tags: BTreeMap<String, String>) {
        let profile = Profile { tags, ..Profile::clone(&self.local.record.profile) };
        let record = Record::own(Arc::new(profile), &self.config.label);
        if record.meta != self.local.record.meta {
            self.local.record = record;
            self.announce(self.local.incarnation);
            self.publish(self.id);
        }
    }

    /// Removes members that have been down for longer than their timeout.
    fn reap(&mut self, now: Instant) {
        let is_due = |id: &Id| {
            self.members.get(*id).is_some_and(|it| {
                now.saturating_duration_since(it.since) > self.kept(it) && it.is_gone()
            })
        };
        for id in Vec::from_iter(self.members.down().iter().copied().filter(is_due)) {
            self.remove(id);
        }
    }

    /// Returns how long a member is listed after it has failed or left. A client agent may ask for less.
    fn kept(&self, entry: &Entry) -> Duration {
        if entry.status == Status::Left {
            return self.config.tombstone_timeout;
        }
        let own = entry
            .record
            .profile
            .tags
            .get(RECONNECT_TIMEOUT_TAG)
            .and_then(|it| gocompat::GoDuration::parse(it).ok());
        own.map_or(self.config.reconnect_timeout, gocompat::GoDuration::to_std)
    }

    fn remove(&mut self, id: Id) {
        if let Some((entry, client)) = self.take_member(id).zip(self.coordinates.as_mut()) {
            client.forget(entry.name());
        }
        self.publish(id);
    }
}
