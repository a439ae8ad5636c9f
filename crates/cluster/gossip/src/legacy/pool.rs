//! The state of a pool as one member sees it: a state machine that turns inputs into outputs.
//!
//! Nothing here waits, sends or reads a clock. The driver passes in the time and carries out the [`Output`]s.
//!
//! `updates.rs` handles updates about members, `probe.rs` drives the SWIM core, and `sync.rs` is the full state
//! sync. This file has the state and its timers.

mod entry;
mod join_filter;
mod keys;
mod leave;
mod local;
mod members;
mod ping;
mod probe;
mod receive;
mod send;
mod sync;
#[cfg(test)]
mod tests;
mod updates;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;

use self::entry::{Entry, Liveness};
use self::probe::{Core, CoreOutput, IndirectProbe, Probe};
use crate::config::{Admit, Config, Timing};
use crate::coordinate::{Client, Coordinate};
use crate::event::UserEvent;
use crate::handle::Stats;
use crate::legacy::exchange::{Clocks, EventKey};
use crate::legacy::identity::{Id, Identity};
use crate::legacy::item::Record;
use crate::legacy::packet::Envelope;
use crate::legacy::packet::RequestFilter;
use crate::legacy::published::PublishedMember;
use crate::limits::{
    CLAIM_DOUBLINGS, CLAIM_INTERVAL, CLAIM_RESET, EVENTS_REMEMBERED, LOG_INTERVAL, LTIME_MAX,
    LTIME_STEP_MAX, MEMBERS_MAX, REAP_INTERVAL, UNKNOWN_REPLY_BURST, UNKNOWN_REPLY_INTERVAL,
    is_plausible,
};
use crate::member::JoinFilter;
use crate::metrics::Metrics;
use crate::name_conflict::NameConflict;
use crate::queue::BroadcastQueue;
use crate::rate_limit::{LogThrottle, RateLimit};
use crate::timers::{TimerKey, Timers};

pub(crate) use self::sync::{RequestAction, ResponseOutcome};
use crate::error::SyncError;

/// An output of the pool. Outputs are carried out in order.
#[derive(Debug)]
pub(crate) enum Output {
    /// Send a datagram.
    Send { to: SocketAddr, bytes: Bytes },
    /// Send a request. Its result goes to [`Pool::handle_response`].
    Exchange { to: SocketAddr, request: Bytes, purpose: Purpose },
    /// Deliver a user event.
    Event(UserEvent),
    /// Add or update a published member.
    PublishMember(Id, PublishedMember),
    /// Remove a published member.
    RemoveMember(Id),
    /// Update a member's published coordinate.
    PublishCoordinate(Id, Coordinate),
    /// Record that two members claim one name.
    NameConflict(NameConflict),
}

/// The purpose of an outgoing request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A probe over TCP.
    Ping { target: Identity, number: u8 },
    /// A periodic state sync.
    Sync,
    /// A state sync to join, for a caller with this id.
    Join { caller: u64, replay_events: bool },
    /// The last step of a sync: state that the other member wanted, or the refusal of its pool.
    Push,
    /// That step of a join. The caller waits for it, since only then the other member lists this one.
    JoinPush { caller: u64 },
    /// A key operation, for a caller with this id.
    Keys { caller: u64, name: String },
}

/// The event of a timer.
#[derive(Debug)]
enum TimerEvent {
    /// A timer of the SWIM core.
    Core(foca::Timer<Identity>),
    /// The timeout of a suspicion.
    Suspicion(Id),
    /// The end of the time in which a member that was declared down can refute that.
    RefutationTimeout(Identity),
    /// The timeout of an indirect probe that this member makes for another.
    Nack(u64),
    /// The timeout of this member's own probe of a member that others suspect.
    SuspectProbe(Identity, u8),
    Gossip,
    Sync,
    EarlySync,
    Reap,
    Reconnect,
    ReclaimName,
    Leave,
}

/// The state of a pool; see the module documentation.
pub(crate) struct Pool {
    timing: Timing,
    reconnect_timeout: Duration,
    tombstone_timeout: Duration,
    admit: Admit,
    join_filter: Option<JoinFilter>,
    envelope: Envelope,
    rng: ChaCha8Rng,
    core: Core,
    core_output: CoreOutput,
    local: Local,
    /// The other members.
    entries: BTreeMap<Id, Entry>,
    /// Ids of members that are not down, for random selection.
    active: Vec<Id>,
    /// Ids of members that are down, for random selection.
    down: Vec<Id>,
    /// Until when some of them must still be notified that they were declared down.
    notify_down_until: Instant,
    queue: BroadcastQueue,
    timers: Timers<TimerEvent>,
    probe: Option<Probe>,
    indirect_probes: BTreeMap<u64, IndirectProbe>,
    indirect_probe_count: u64,
    /// This member's own probes of members that others suspect: identity and probe number.
    suspect_probes: BTreeMap<Id, (Identity, u8)>,
    last_suspect_probe: u8,
    /// Callers that wait for the ack of a member.
    pings: Vec<(Id, tokio::sync::oneshot::Sender<()>)>,
    /// Local health score. Probe timeouts are multiplied by this plus 1.
    health: u32,
    clocks: Clocks,
    events: BTreeMap<EventKey, UserEvent>,
    /// User events with an earlier Lamport time are ignored.
    events_from: u64,
    coordinates: Option<Client>,
    /// Number of members that joined since the last sync. Many of them mean that the pool is forming.
    recent_joins: usize,
    early_sync_scheduled: bool,
    /// Refused members that were logged, so that each is logged once.
    logged_refusals: BTreeSet<Id>,
    /// Timers of suspicions, one for each member that is or was suspected.
    suspicion_timers: BTreeMap<Id, TimerKey>,
    unknown_replies: RateLimit,
    key_mismatch_log: LogThrottle,
    name_conflict_log: LogThrottle,
    refused_join_log: LogThrottle,
    stats: Stats,
    metrics: &'static Metrics,
    outputs: Vec<Output>,
}

/// The state of this member itself.
#[derive(Debug)]
struct Local {
    identity: Identity,
    incarnation: u16,
    record: Arc<Record>,
    leave_phase: LeavePhase,
    since: Instant,
    /// Whether another member uses this member's name.
    has_name_conflict: bool,
    /// Number of claims of the name, and the time of the last one.
    claims: (u32, Instant),
}

/// Phase of a graceful leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LeavePhase {
    NotLeaving,
    /// The intent to leave is being broadcast.
    SpreadingIntent,
    /// The left state is being broadcast.
    SpreadingLeft,
    Finished,
}

impl std::fmt::Debug for Pool {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Pool").field("local", &self.local).finish_non_exhaustive()
    }
}

impl Pool {
    /// Creates a pool with this member only. The configuration must be valid.
    pub(crate) fn new(config: Config, address: SocketAddr, now: Instant) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(config.seed);
        let id = Id::of(&config.name);
        let identity = Identity { id, generation: 1, address };
        let record = Record {
            revision: 1,
            time: 1,
            leaving: false,
            name: config.name,
            tags: config.tags,
            protocol: config.protocol,
            delegate: config.delegate,
        };
        let timing = config.timing;
        let core_rng = ChaCha8Rng::from_rng(&mut rng);
        let coordinates = config.coordinates.then(|| Client::new(rng.random()));
        let mut pool = Self {
            timing,
            reconnect_timeout: config.reconnect_timeout,
            tombstone_timeout: config.tombstone_timeout,
            admit: config.admit,
            join_filter: None,
            metrics: Metrics::of(config.kind),
            envelope: Envelope::new(config.label, config.keyring),
            core: probe::core(identity, &timing, core_rng),
            rng,
            core_output: CoreOutput::default(),
            local: Local {
                identity,
                incarnation: 0,
                record: Arc::new(record),
                leave_phase: LeavePhase::NotLeaving,
                since: now,
                has_name_conflict: false,
                claims: (0, now),
            },
            entries: BTreeMap::new(),
            active: Vec::new(),
            down: Vec::new(),
            notify_down_until: now,
            queue: BroadcastQueue::default(),
            timers: Timers::new(now, timing.probe_timeout / 5),
            probe: None,
            indirect_probes: BTreeMap::new(),
            indirect_probe_count: 0,
            suspect_probes: BTreeMap::new(),
            last_suspect_probe: 0,
            pings: Vec::new(),
            health: 0,
            clocks: Clocks { member: 1, event: 1, query: 1 },
            events: BTreeMap::new(),
            events_from: 0,
            coordinates,
            recent_joins: 0,
            early_sync_scheduled: false,
            logged_refusals: BTreeSet::new(),
            suspicion_timers: BTreeMap::new(),
            unknown_replies: RateLimit::new(UNKNOWN_REPLY_INTERVAL, UNKNOWN_REPLY_BURST, now),
            key_mismatch_log: LogThrottle::new(LOG_INTERVAL),
            name_conflict_log: LogThrottle::new(CLAIM_RESET),
            refused_join_log: LogThrottle::new(LOG_INTERVAL),
            stats: Stats::default(),
            outputs: Vec::new(),
        };
        // Random start times spread the work of members that start together.
        for (interval, due) in [
            (timing.gossip_interval, TimerEvent::Gossip),
            (timing.sync_interval, TimerEvent::Sync),
            (REAP_INTERVAL, TimerEvent::Reap),
            (timing.reconnect_interval, TimerEvent::Reconnect),
        ] {
            let begin = interval.mul_f64(pool.rng.random_range(0.0..1.0));
            pool.timers.schedule_wall(now + begin, due);
        }
        pool.publish_local();
        pool.publish_local_coordinate();
        pool
    }

    /// Restores the clocks and the coordinate from before a restart.
    pub(crate) fn restore(&mut self, clocks: Clocks, coordinate: Option<Coordinate>) {
        for (own, before) in [
            (&mut self.clocks.member, clocks.member),
            (&mut self.clocks.event, clocks.event),
            (&mut self.clocks.query, clocks.query),
        ] {
            // Larger values come from a damaged file.
            if before < LTIME_MAX {
                *own = (*own).max(before);
            }
        }
        if clocks.event < LTIME_MAX {
            self.events_from = clocks.event;
        }
        if let (Some(client), Some(coordinate)) = (&mut self.coordinates, coordinate)
            && client.restore(coordinate).is_ok()
        {
            self.publish_local_coordinate();
        }
    }

    pub(crate) fn request_filter(&self) -> RequestFilter {
        self.envelope.request_filter()
    }

    pub(crate) const fn local_id(&self) -> Id {
        self.local.identity.id
    }

    pub(crate) const fn clocks(&self) -> Clocks {
        self.clocks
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
                TimerEvent::Core(timer) => self.core_timer(now, timer),
                TimerEvent::Suspicion(id) => {
                    self.suspicion_timers.remove(&id);
                    self.suspicion_due(now, id);
                }
                TimerEvent::RefutationTimeout(identity) => self.refutation_timeout(now, identity),
                TimerEvent::Nack(relay) => self.nack_due(relay),
                TimerEvent::SuspectProbe(suspect, number) => {
                    self.suspect_probe_timeout(now, suspect, number)
                }
                TimerEvent::Gossip => {
                    self.gossip(now);
                    let next = scheduler::grid::after(now, self.timing.gossip_interval);
                    self.timers.schedule_wall(next, TimerEvent::Gossip);
                }
                TimerEvent::Sync => self.periodic_sync(now),
                TimerEvent::EarlySync => self.early_sync(now),
                TimerEvent::Reap => {
                    self.reap(now);
                    self.timers.schedule_wall(now + REAP_INTERVAL, TimerEvent::Reap);
                }
                TimerEvent::Reconnect => {
                    self.reconnect();
                    self.timers
                        .schedule_wall(now + self.timing.reconnect_interval, TimerEvent::Reconnect);
                }
                TimerEvent::ReclaimName => self.reclaim_name(now),
                TimerEvent::Leave => self.advance_leave(now),
            }
        }
        if self.local.leave_phase != LeavePhase::NotLeaving && self.leave_has_spread() {
            self.advance_leave(now);
        }
    }

    /// Returns statistics for operators.
    pub(crate) fn stats(&self) -> Stats {
        Stats {
            encrypted: self.envelope.keyring.is_some(),
            event_queue: self.queue.events(),
            event_time: self.clocks.event,
            health_score: self.health,
            intent_queue: self.queue.intents(),
            member_time: self.clocks.member,
            members: self.entries.len() + 1,
            query_time: self.clocks.query,
            ..self.stats.clone()
        }
    }

    /// Broadcasts a user event and returns its Lamport time.
    pub(crate) fn user_event(&mut self, name: String, payload: Bytes, coalesce: bool) -> u64 {
        let event = UserEvent { ltime: self.clocks.event, name, payload, coalesce };
        let ltime = event.ltime;
        self.events_from = self.events_from.min(ltime);
        self.handle_user_event(event);
        ltime
    }
}
