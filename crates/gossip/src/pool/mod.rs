//! The state of a pool as one member sees it: a state machine that turns inputs into outputs.
//!
//! Nothing here waits, sends or reads a clock. The driver passes in the time and carries out the [`Output`]s.
//!
//! `updates.rs` handles updates about members, `probe.rs` drives the SWIM core, and `sync.rs` is the full state
//! sync. This file has the timers, the broadcasts, and the requests of callers.

mod join_filter;
mod probe;
mod queue;
mod rate_limit;
mod suspicion;
mod sync;
#[cfg(test)]
mod tests;
mod timers;
mod updates;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;

use crate::config::{Admit, Config, Timing};
use crate::coordinate::{Client, Coordinate};
use crate::event::{Event, UserEvent};
use crate::exchange::{Clocks, EventKey, KeyResponse, Request};
use crate::fields::DecodeError;
use crate::handle::{KeyOperation, PublishedMember, Stats};
use crate::identity::{Id, Identity};
use crate::item::{Alive, Down, Item, Leave, Record};
use crate::keyring::KeyChange;
use crate::member::{JoinFilter, Status};
use crate::metrics;
use crate::network::RequestFilter;
use crate::packet::{self, Envelope, Section};

use self::probe::{Core, CoreOutput, IndirectProbe, Probe};
use self::queue::{BroadcastQueue, Subject};
use self::rate_limit::{LogThrottle, RateLimit};
use self::suspicion::Suspicion;
use self::timers::{TimerKey, Timers};

pub(crate) use self::sync::{RequestAction, ResponseOutcome};

/// Interval at which members past their timeout are reaped.
const REAP_INTERVAL: Duration = Duration::from_secs(15);

/// Delay before this member claims its name again after a name conflict. It doubles with each claim, since each
/// claim is a new generation that is broadcast to the whole pool.
const CLAIM_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum number of times that the delay doubles.
const CLAIM_DOUBLINGS: u32 = 4;

/// Time without a name conflict after which the delay starts from the beginning.
const CLAIM_RESET: Duration = Duration::from_secs(600);

/// Interval of log lines about a persistent condition.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Interval of replies to unknown members. Source addresses may be forged, and such a reply is many times as
/// long as the request.
const UNKNOWN_REPLY_INTERVAL: Duration = Duration::from_millis(20);

/// Maximum burst of replies to unknown members.
const UNKNOWN_REPLY_BURST: u32 = 100;

/// Timeout of each phase of a graceful leave.
const LEAVE_TIMEOUT: Duration = crate::handle::BROADCAST_TIMEOUT;

/// Number of recent user events that are kept, to detect duplicates and to pass them on in syncs.
const EVENTS_REMEMBERED: usize = crate::exchange::EVENT_KEYS_MAX;

/// Maximum number of known members. A pool that seems larger is most likely forged, so no more are added.
const MEMBERS_MAX: usize = 65_536;

/// Upper bound of the Lamport clocks.
const LTIME_MAX: u64 = 1 << 62;

/// How far a received Lamport time may be ahead of the local clock, so that no packet can exhaust the clock.
/// The pool that this member asks to join is exempt.
const LTIME_STEP_MAX: u64 = 1 << 32;

/// How far a received generation or revision may be ahead of the known one, so that no packet can exhaust the
/// numbers of a name. A member that restarted every minute would need two years for as many.
const VERSION_STEP_MAX: u32 = 1 << 20;

/// Whether a received generation or revision is plausible, given the known one.
const fn is_plausible(received: u32, known: u32) -> bool {
    received <= known.saturating_add(VERSION_STEP_MAX)
}

/// An output of the pool. Outputs are carried out in order.
#[derive(Debug)]
pub(crate) enum Output {
    /// Send a datagram.
    Send { to: SocketAddr, bytes: Bytes },
    /// Send a request. Its result goes to [`Pool::handle_response`].
    Exchange { to: SocketAddr, request: Bytes, purpose: Purpose },
    /// Publish an event to the subscribers.
    Emit(Event),
    /// Add or update a published member.
    PublishMember(Id, PublishedMember),
    /// Remove a published member.
    RemoveMember(Id),
    /// Update a member's published coordinate.
    PublishCoordinate(Id, Coordinate),
    /// The graceful leave has spread or timed out.
    Left,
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

/// The state of another member.
#[derive(Debug)]
struct Entry {
    identity: Identity,
    incarnation: u16,
    record: Arc<Record>,
    /// The generation in which the record was made. It is behind the identity's until the member introduces
    /// itself again.
    record_generation: u32,
    /// Generation and revision of the newest record that a forced leave applies to.
    force_left: Option<(u32, u32)>,
    liveness: Liveness,
    /// The published status.
    status: Status,
    since: Instant,
    /// Its index in `active` or `down`.
    list_index: usize,
    coordinate: Option<Coordinate>,
}

/// SWIM state of a member.
#[derive(Debug)]
enum Liveness {
    Alive,
    Suspect(Suspicion),
    Down {
        since: Instant,
        /// Whether the member left gracefully or was forced to leave.
        left: bool,
    },
}

impl Liveness {
    const fn is_down(&self) -> bool {
        matches!(self, Self::Down { .. })
    }
}

impl Entry {
    /// Whether the member is down and can't refute that any more, so that another member may use its name.
    const fn has_released_name(&self) -> bool {
        self.liveness.is_down() && matches!(self.status, Status::Failed | Status::Left)
    }

    const fn is_suspect(&self) -> bool {
        matches!(self.liveness, Liveness::Suspect(_))
    }

    /// Whether the member announced its leave or was forced to leave.
    fn is_leaving(&self) -> bool {
        self.record.leaving || self.is_force_left()
    }

    fn is_force_left(&self) -> bool {
        self.force_left
            .is_some_and(|forced| forced >= (self.record_generation, self.record.revision))
    }

    fn alive(&self) -> Alive {
        Alive {
            identity: self.identity,
            incarnation: self.incarnation,
            record: Arc::clone(&self.record),
        }
    }

    fn published(&self) -> PublishedMember {
        PublishedMember {
            record: Arc::clone(&self.record),
            address: self.identity.address,
            status: self.status,
            since: self.since,
        }
    }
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
                    self.timers
                        .schedule_wall(now + self.timing.gossip_interval, TimerEvent::Gossip);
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

    /// Handles a received datagram.
    pub(crate) fn handle_datagram(&mut self, now: Instant, from: SocketAddr, bytes: &Bytes) {
        let content = match self.envelope.unwrap(bytes) {
            Ok(content) => content,
            Err(error) => return self.reject_packet(now, from, error),
        };
        let sections = match packet::sections(&content) {
            Ok(sections) => sections,
            Err(error) => return self.reject_packet(now, from, error),
        };
        // The sender's coordinate belongs to the ack in the same datagram, whichever comes first.
        let mut coordinate = None;
        for section in &sections {
            if let Section::Item { kind, content } = section {
                match self.handle_item(now, from, *kind, content) {
                    Ok(Some(list_index)) => coordinate = Some(list_index),
                    Ok(None) => {}
                    Err(error) => return self.reject_packet(now, from, error),
                }
            }
        }
        for section in sections {
            if let Section::Core(header) = section {
                self.core_message(now, from, header, coordinate.take());
            }
        }
    }

    fn reject_packet(&mut self, now: Instant, from: SocketAddr, error: DecodeError) {
        if error == DecodeError::Label {
            self.stats.foreign_packets += 1;
        } else {
            self.stats.unreadable_packets += 1;
        }
        tracing::debug!(%from, %error, "rejected a gossip packet");
        if error == DecodeError::Key
            && let Some(packets) = self.key_mismatch_log.record(now)
        {
            tracing::warn!(
                %from,
                packets,
                "rejected gossip packets: the sender and this member share no encryption key; if this \
                 datacenter has missed a key change, run `consul keyring -install=KEY` and then \
                 `consul keyring -use=KEY` here, with the current key"
            );
        }
    }

    /// Handles a section of a datagram. Returns the sender's coordinate if the section has it.
    fn handle_item(
        &mut self,
        now: Instant,
        from: SocketAddr,
        kind: u8,
        content: &[u8],
    ) -> Result<Option<Coordinate>, DecodeError> {
        // Most sections are long introductions of members that are known already.
        if self.is_outdated(kind, content) {
            return Ok(None);
        }
        let item = Item::decode(kind, content)?;
        if let Some(item) = &item {
            metrics::count_message(item);
            if matches!(item, Item::Leave(_) | Item::User(_)) {
                metrics::record_received(content.len());
            }
        }
        match item {
            Some(Item::Alive(alive)) => {
                let generation = alive.identity.generation;
                self.handle_alive(now, &alive, generation);
            }
            Some(Item::Suspect(suspect)) => self.handle_suspect(now, suspect),
            Some(Item::Down(down)) => self.handle_down(now, down),
            Some(Item::Leave(leave)) => self.handle_leave(now, leave),
            Some(Item::User(event)) => self.handle_user_event(event),
            Some(Item::Nack { number, target }) => self.handle_nack(number, target),
            Some(Item::WhoAreYou) => self.handle_who_are_you(now, from),
            Some(Item::Coordinate(coordinate)) => return Ok(Some(coordinate)),
            None => {}
        }
        Ok(None)
    }

    /// Returns the number of members that are not down, this one included.
    fn size(&self) -> usize {
        self.active.len() + 1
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

    // Requests of callers.

    /// Broadcasts a user event and returns its Lamport time.
    pub(crate) fn user_event(&mut self, name: String, payload: Bytes, coalesce: bool) -> u64 {
        let event = UserEvent { ltime: self.clocks.event, name, payload, coalesce };
        let ltime = event.ltime;
        self.events_from = self.events_from.min(ltime);
        self.handle_user_event(event);
        ltime
    }

    /// Replaces this member's tags, which must be valid.
    pub(crate) fn set_tags(&mut self, tags: BTreeMap<String, String>) {
        if self.local.record.tags == tags {
            return;
        }
        self.change_record(|record| record.tags = tags);
        if let Some(member) = self.shown(self.local.identity.id) {
            self.emit(Event::Updated(member.member()));
        }
    }

    /// Begins a graceful leave. [`Output::Left`] follows when it is done.
    pub(crate) fn leave(&mut self, now: Instant) {
        if self.local.leave_phase != LeavePhase::NotLeaving {
            return;
        }
        self.local.leave_phase = LeavePhase::SpreadingIntent;
        self.change_record(|record| record.leaving = true);
        self.timers.schedule_wall(now + LEAVE_TIMEOUT, TimerEvent::Leave);
    }

    /// Whether a graceful leave is in progress.
    pub(crate) fn is_leaving(&self) -> bool {
        matches!(self.local.leave_phase, LeavePhase::SpreadingIntent | LeavePhase::SpreadingLeft)
    }

    /// Whether all other members are down or unknown.
    pub(crate) fn is_alone(&self) -> bool {
        self.active.is_empty()
    }

    /// Whether a member is known, in whatever state.
    pub(crate) fn knows(&self, name: &str) -> bool {
        self.entries.contains_key(&Id::of(name))
    }

    pub(crate) fn has_left(&self) -> bool {
        self.local.leave_phase == LeavePhase::Finished
    }

    /// Forces another member to leave.
    pub(crate) fn force_leave(&mut self, now: Instant, name: &str) {
        let id = Id::of(name);
        let Some(entry) = self.entries.get(&id) else {
            return;
        };
        let time = self.clocks.member;
        let leave = Leave {
            id,
            generation: entry.record_generation,
            revision: entry.record.revision,
            time,
        };
        self.handle_leave(now, leave);
    }

    /// Runs a key operation on this member. Returns a [`KeyChange`] if the keyring file must be written first.
    pub(crate) fn handle_key_operation(
        &self,
        operation: &KeyOperation,
    ) -> Result<KeyResponse, KeyChange> {
        let refused =
            |reason: &str| KeyResponse { error: String::from(reason), ..KeyResponse::default() };
        match (&self.envelope.keyring, operation) {
            (None, KeyOperation::List) => Ok(refused("Keyring is empty (encryption not enabled)")),
            (None, _) => Ok(refused("No keyring to modify (encryption not enabled)")),
            (Some(keyring), KeyOperation::List) => {
                Ok(KeyResponse { keys: keyring.list(), ..KeyResponse::default() })
            }
            (Some(keyring), operation) => {
                Err(KeyChange { keyring: keyring.clone(), operation: operation.clone() })
            }
        }
    }

    /// Encodes the response to another member's key operation.
    pub(crate) fn key_response(&mut self, answer: KeyResponse) -> Bytes {
        let answer = crate::exchange::Response::Keys(answer).encode();
        self.envelope.wrap(&answer, &mut self.rng)
    }

    /// Requests a key operation from all other alive members, and returns their number.
    pub(crate) fn request_key_operation(&mut self, operation: &KeyOperation, caller: u64) -> usize {
        self.clocks.query += 1;
        let request = Request::Keys(operation.clone()).encode();
        for id in self.active.clone() {
            let Some(entry) = self.entries.get(&id) else {
                continue;
            };
            let purpose = Purpose::Keys { caller, name: entry.record.name.clone() };
            let to = entry.identity.address;
            self.request(to, &request, purpose);
        }
        self.active.len()
    }

    // Sending.

    fn request(&mut self, to: SocketAddr, request: &[u8], purpose: Purpose) {
        let request = self.envelope.wrap(request, &mut self.rng);
        self.outputs.push(Output::Exchange { to, request, purpose });
    }

    /// Sends sections, and piggybacks as many queued broadcasts as fit.
    ///
    /// The receiver must be a known member at its known address, because each datagram counts as a transmission
    /// of the broadcasts in it.
    fn send_with_updates(&mut self, to: SocketAddr, mut sections: Vec<u8>) {
        let limit = self.timing.retransmit_factor * suspicion::log10_ceil(self.size());
        let room = self.envelope.payload_max();
        self.queue.fill(&mut sections, room, limit);
        self.send_sections(to, &sections);
    }

    /// Sends sections without piggybacked broadcasts. It is for receivers that are unknown or probably down,
    /// for whom a transmission must not count.
    fn send_sections(&mut self, to: SocketAddr, sections: &[u8]) {
        if !sections.is_empty() {
            let bytes = self.envelope.wrap(sections, &mut self.rng);
            self.outputs.push(Output::Send { to, bytes });
        }
    }

    fn broadcast(&mut self, subject: Subject, item: &Item) {
        let section = item.encode();
        if matches!(subject, Subject::Leave(_) | Subject::User(..)) {
            metrics::record_sent(section.len());
        }
        self.queue.push(subject, section);
    }

    /// Sends queued broadcasts to random members.
    fn gossip(&mut self, now: Instant) {
        if now < self.notify_down_until {
            self.notify_down_member(now);
        }
        if self.queue.is_empty() {
            return;
        }
        // Suspected members are notified separately.
        for id in self.random_members(self.timing.gossip_fan_out, |entry| !entry.is_suspect()) {
            if let Some(entry) = self.entries.get(&id) {
                self.send_with_updates(entry.identity.address, Vec::new());
            }
        }
    }

    /// Notifies a random member that was declared down recently, so that it can rejoin if it is alive.
    fn notify_down_member(&mut self, now: Instant) {
        // All members together send about as many notifications as the fan-out.
        let others = u32::try_from(self.active.len()).unwrap_or(u32::MAX).max(1);
        let fan_out = u32::try_from(self.timing.gossip_fan_out).unwrap_or(u32::MAX);
        if !self.rng.random_ratio(fan_out.min(others), others) || self.down.is_empty() {
            return;
        }
        let chosen = self.rng.random_range(0..self.down.len());
        let Some(entry) = self.entries.get(&self.down[chosen]) else {
            return;
        };
        if let Liveness::Down { since, left: false } = entry.liveness
            && now < since + self.timing.gossip_to_dead
        {
            let (to, item) = (entry.identity.address, self.state_item(entry));
            self.send_sections(to, &item.encode());
        }
    }

    /// Encodes this member's view of another member as an update.
    fn state_item(&self, entry: &Entry) -> Item {
        if let Liveness::Down { left, .. } = entry.liveness {
            return Item::Down(Down {
                identity: entry.identity,
                incarnation: entry.incarnation,
                left,
            });
        }
        Item::Alive(entry.alive())
    }

    /// Selects up to `wanted` distinct active members at random.
    fn random_members(&mut self, wanted: usize, fits: impl Fn(&Entry) -> bool) -> Vec<Id> {
        // A small pool is shuffled as a whole, since random draws would miss some members repeatedly.
        if self.active.len() <= 4 * wanted {
            let mut all = self.active.clone();
            all.retain(|id| self.entries.get(id).is_some_and(&fits));
            all.shuffle(&mut self.rng);
            all.truncate(wanted);
            return all;
        }
        let mut chosen = Vec::with_capacity(wanted);
        // Draws that don't match `fits` are lost, so there are more draws than wanted members.
        for _ in 0..wanted * 4 {
            if chosen.len() == wanted {
                break;
            }
            let id = self.active[self.rng.random_range(0..self.active.len())];
            if !chosen.contains(&id) && self.entries.get(&id).is_some_and(&fits) {
                chosen.push(id);
            }
        }
        chosen
    }

    /// Sends this member's state to an address that may be forged, at a limited rate.
    fn introduce_self(&mut self, now: Instant, to: SocketAddr) {
        if self.unknown_replies.allows(now) {
            self.send_sections(to, &Item::Alive(self.local_alive()).encode());
        }
    }

    fn local_alive(&self) -> Alive {
        Alive {
            identity: self.local.identity,
            incarnation: self.local.incarnation,
            record: Arc::clone(&self.local.record),
        }
    }

    /// Broadcasts this member's current state.
    fn announce(&mut self) {
        // Later it would replace the broadcast of the left state.
        if self.local.leave_phase <= LeavePhase::SpreadingIntent {
            let item = Item::Alive(self.local_alive());
            self.broadcast(Subject::Member(self.local.identity.id), &item);
        }
        self.publish_local();
    }

    fn change_record(&mut self, change: impl FnOnce(&mut Record)) {
        let mut record = Record::clone(&self.local.record);
        record.revision = record.revision.saturating_add(1);
        self.clocks.member += 1;
        record.time = self.clocks.member;
        change(&mut record);
        self.local.record = Arc::new(record);
        self.announce();
    }

    // Publishing.

    fn emit(&mut self, event: Event) {
        self.outputs.push(Output::Emit(event));
    }

    fn shown(&self, id: Id) -> Option<PublishedMember> {
        if id == self.local.identity.id {
            return Some(PublishedMember {
                record: Arc::clone(&self.local.record),
                address: self.local.identity.address,
                status: match self.local.leave_phase {
                    LeavePhase::NotLeaving => Status::Alive,
                    LeavePhase::SpreadingIntent => Status::Leaving,
                    LeavePhase::SpreadingLeft | LeavePhase::Finished => Status::Left,
                },
                since: self.local.since,
            });
        }
        self.entries.get(&id).map(Entry::published)
    }

    fn publish_local(&mut self) {
        let id = self.local.identity.id;
        if let Some(shown) = self.shown(id) {
            self.outputs.push(Output::PublishMember(id, shown));
        }
    }

    fn publish_local_coordinate(&mut self) {
        if let Some(client) = &self.coordinates {
            let list_index =
                Output::PublishCoordinate(self.local.identity.id, client.coordinate().clone());
            self.outputs.push(list_index);
        }
    }

    // Periodic work.

    /// Removes members that have been down for longer than their timeout.
    fn reap(&mut self, now: Instant) {
        let mut reaped = Vec::new();
        for id in &self.down {
            let Some(entry) = self.entries.get(id) else {
                continue;
            };
            if let Liveness::Down { since, left } = entry.liveness {
                let kept = if left { self.tombstone_timeout } else { self.reconnect_timeout };
                if now.saturating_duration_since(since) > kept {
                    reaped.push(*id);
                }
            }
        }
        for id in reaped {
            self.remove_member(id);
        }
    }

    fn remove_member(&mut self, id: Id) {
        let Some(entry) = self.entries.remove(&id) else {
            return;
        };
        self.remove_from_list(entry.list_index, entry.liveness.is_down());
        self.adjust_count(entry.status, -1);
        if let Some(timer) = self.suspicion_timers.remove(&id) {
            self.timers.cancel(timer);
        }
        self.core_forget(entry.identity);
        if let Some(client) = &mut self.coordinates {
            client.forget(&entry.record.name);
        }
        self.outputs.push(Output::RemoveMember(id));
        self.emit(Event::Reaped(entry.published().member()));
    }

    /// Tries to reconnect to a random failed member, with a probability that grows with their number.
    fn reconnect(&mut self) {
        let failed: Vec<_> = self
            .down
            .iter()
            .filter_map(|id| self.entries.get(id))
            .filter(|entry| matches!(entry.liveness, Liveness::Down { left: false, .. }))
            .map(|entry| entry.identity.address)
            .collect();
        if failed.is_empty() || self.local.leave_phase != LeavePhase::NotLeaving {
            return;
        }
        if self.rng.random_range(0..self.size()) < failed.len() {
            let to = failed[self.rng.random_range(0..failed.len())];
            self.sync_with(to, Purpose::Sync);
        }
    }

    /// Claims this member's name again, since the other member may be down by now.
    fn reclaim_name(&mut self, now: Instant) {
        if !std::mem::take(&mut self.local.has_name_conflict) {
            return;
        }
        self.renew_identity(now, self.local.identity.generation);
        if let Some(id) = self.random_members(1, |_| true).pop()
            && let Some(entry) = self.entries.get(&id)
        {
            self.sync_with(entry.identity.address, Purpose::Sync);
        }
    }

    /// Begins the next phase of a graceful leave.
    fn advance_leave(&mut self, now: Instant) {
        match self.local.leave_phase {
            LeavePhase::SpreadingIntent => {
                self.local.leave_phase = LeavePhase::SpreadingLeft;
                self.local.since = now;
                self.core_leave(now);
                let item = Item::Down(Down {
                    identity: self.local.identity,
                    incarnation: self.local.incarnation,
                    left: true,
                });
                self.broadcast(Subject::Member(self.local.identity.id), &item);
                self.publish_local();
                self.timers.schedule_wall(now + LEAVE_TIMEOUT, TimerEvent::Leave);
            }
            LeavePhase::SpreadingLeft => {
                self.local.leave_phase = LeavePhase::Finished;
                self.outputs.push(Output::Left);
            }
            LeavePhase::NotLeaving | LeavePhase::Finished => {}
        }
    }

    fn leave_has_spread(&self) -> bool {
        self.active.is_empty() || !self.queue.contains(Subject::Member(self.local.identity.id))
    }

    // The lists for random selection.

    fn add_to_list(&mut self, id: Id, is_down: bool) -> usize {
        let list = if is_down { &mut self.down } else { &mut self.active };
        list.push(id);
        list.len() - 1
    }

    fn remove_from_list(&mut self, list_index: usize, is_down: bool) {
        let list = if is_down { &mut self.down } else { &mut self.active };
        list.swap_remove(list_index);
        if let Some(moved) = list.get(list_index)
            && let Some(entry) = self.entries.get_mut(moved)
        {
            entry.list_index = list_index;
        }
    }

    fn adjust_count(&mut self, status: Status, change: isize) {
        let counted = match status {
            Status::Failed => &mut self.stats.failed,
            Status::Left => &mut self.stats.left,
            Status::Alive | Status::Leaving => return,
        };
        *counted = counted.saturating_add_signed(change);
    }
}
