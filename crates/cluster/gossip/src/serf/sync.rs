//! State exchanges, and the other requests over connections.
//!
//! With HashiCorp's agents, and in a join, both sides send all members. Otherwise a member of ours sends summaries, and gets what is newer.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::intents::LeavePhase;
use super::members::{Entry, Liveness};
use super::message::{Accusation, Message, kind};
use super::state::{Node, State, Summary, SwimState};
use super::tags::Record;
use super::{Pool, Timer};
use crate::bans::BanStatus;
use crate::config::Encounter;
use crate::error::{DecodeError, SyncError};
use crate::id::Id;
use crate::limits::{LTIME_MAX, LTIME_STEP_MAX, MEMBERS_MAX, is_plausible};
use crate::member::Status;
use crate::output::Output;
use crate::published::PublishedMember;
use crate::queue::Subject;

/// Average interval of exchanges while the pool is forming.
const EARLY_SYNC_DELAY: Duration = Duration::from_secs(1);

/// How long early syncs continue after their cause. A single one may reach a member that has missed the same statement.
const SPREADING_TIME: Duration = Duration::from_secs(3);

/// The same in a pool with HashiCorp's agents, which make none of their own.
const SPREADING_TIME_MIXED: Duration = Duration::from_secs(10);

/// The pool is forming if more than this fraction of it joined since the last early exchange.
const JOINS_DIVISOR: usize = 32;

/// How long a member waits for the statement of a stranger before it joins that one.
const STRANGER_DELAY: Duration = Duration::from_secs(2);

/// The most members that one join broadcasts: enough for the servers of a takeover.
const INTRODUCED_MAX: usize = 16;

/// A join through one address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Join {
    pub(crate) to: SocketAddr,
    /// The id under which the driver waits for the result, if it does.
    pub(crate) caller: Option<u64>,
    pub(crate) replay_events: bool,
}

/// The purpose of an outgoing request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Ping,
    Sync,
    /// An exchange without members, which shows the other pool and doesn't enter it.
    Look(Join),
    /// Such an exchange that no join follows. It proves the route and the keys.
    Trial(Join),
    Join(Join),
}

/// What waits for the verdict of the gate.
#[derive(Debug)]
pub(crate) enum Vetted {
    Join(Join),
    Request { from: SocketAddr, bytes: Bytes, reply: oneshot::Sender<Bytes> },
}

impl Pool {
    /// Joins the pool of another member.
    pub(crate) fn join(&mut self, now: Instant, join: Join) {
        if self.has_left() {
            self.return_to_pool(now);
        }
        if self.config.gate.is_some() {
            self.request(join.to, State::default().encode(), false, Purpose::Look(join));
        } else {
            self.continue_vetted(now, Vetted::Join(join), Ok(()));
        }
    }

    /// Finds out whether a join would be possible. Neither side learns a member.
    pub(crate) fn try_join(&mut self, join: Join) {
        self.request(join.to, State::default().encode(), false, Purpose::Trial(join));
    }

    pub(crate) fn continue_vetted(
        &mut self,
        now: Instant,
        vetted: Vetted,
        verdict: Result<(), String>,
    ) {
        match (vetted, verdict) {
            (Vetted::Join(join), Ok(())) => {
                let request =
                    State { is_join: true, ..self.state(now, false, &State::default()) }.encode();
                self.request(join.to, request, false, Purpose::Join(join));
            }
            (Vetted::Join(join), Err(reason)) => {
                self.outputs.push(Output::Joined(join, Err(SyncError::Refused(reason))))
            }
            (Vetted::Request { from, bytes, reply }, verdict) => {
                self.handle_request(now, from, &bytes, reply, Some(verdict))
            }
        }
    }

    /// Handles another member's request. `verdict` is that of the gate, once it has been asked.
    pub(super) fn handle_request(
        &mut self,
        now: Instant,
        from: SocketAddr,
        bytes: &Bytes,
        reply: oneshot::Sender<Bytes>,
        verdict: Option<Result<(), String>>,
    ) {
        let refusal = |reason: &str| Message::Error(reason).encode("");
        let mut compresses = false;
        let response = match self.envelope.unwrap_stream(bytes).as_deref() {
            // Whether the refusal is encrypted tells the other side what is wrong.
            Err(error) => {
                self.reject_packet(now, from, *error);
                refusal(&error.to_string())
            }
            Ok([kind::STATE, rest @ ..]) => {
                let Ok(request) =
                    State::decode(rest).map_err(|error| self.reject_packet(now, from, error))
                else {
                    return;
                };
                if let Some(encounter) =
                    verdict.is_none().then(|| self.encounter(&request)).flatten()
                {
                    return self.outputs.push(Output::Vet(
                        encounter,
                        Vetted::Request { from, bytes: bytes.clone(), reply },
                    ));
                }
                match verdict
                    .unwrap_or(Ok(()))
                    .map_err(SyncError::Refused)
                    .and_then(|()| self.check(now, from, &request))
                {
                    Ok(()) => {
                        compresses = request.known.is_none();
                        self.outdate_earlier_run(&request);
                        let response = self.response(now, &request).encode();
                        self.merge(now, &request, LTIME_STEP_MAX, true);
                        self.fetch_missed(now, &request);
                        response
                    }
                    // The other side sees the label in this member's tags.
                    Err(SyncError::OtherPool(_)) => {
                        State { nodes: vec![node(&self.local, now)], ..State::default() }.encode()
                    }
                    Err(reason) => refusal(&reason.to_string()),
                }
            }
            Ok(content) => match Message::decode(content) {
                Ok(Some(Message::Ping { sequence, name, .. })) if self.is_addressee(name) => {
                    Message::Ack { sequence, coordinate: None }.encode("")
                }
                _ => return,
            },
        };
        let response = self.envelope.wrap_stream(response, compresses, &mut self.rng);
        self.outputs.push(Output::Respond(reply, response));
    }

    /// Handles the result of an outgoing request.
    pub(crate) fn handle_response(
        &mut self,
        now: Instant,
        to: SocketAddr,
        purpose: Purpose,
        result: io::Result<Bytes>,
    ) {
        match (self.read_response(now, to, purpose, result), purpose) {
            (Ok(()), Purpose::Ping | Purpose::Sync | Purpose::Look(_)) => {}
            (Err(reason), Purpose::Ping | Purpose::Sync) => {
                tracing::debug!(%to, %reason, "a gossip request failed")
            }
            (result, Purpose::Look(join) | Purpose::Trial(join) | Purpose::Join(join)) => {
                self.outputs.push(Output::Joined(join, result));
            }
        }
    }

    fn read_response(
        &mut self,
        now: Instant,
        to: SocketAddr,
        purpose: Purpose,
        result: io::Result<Bytes>,
    ) -> Result<(), SyncError> {
        let bytes = result?;
        let content = self.envelope.unwrap_stream(&bytes).map_err(|error| {
            match (error, bytes.first(), &self.envelope.keyring) {
                (DecodeError::Key, Some(&kind::ENCRYPTED), Some(_)) => SyncError::OtherKey,
                (DecodeError::Key, Some(&kind::ENCRYPTED), None) => SyncError::Encrypted,
                (DecodeError::Key, ..) => SyncError::NotEncrypted,
                _ => error.into(),
            }
        })?;
        let state = match (&*content, purpose) {
            ([kind::STATE, rest @ ..], _) if purpose != Purpose::Ping => State::decode(rest)?,
            _ => {
                return match Message::decode(&content)? {
                    Some(Message::Ack { sequence, .. }) if purpose == Purpose::Ping => {
                        self.handle_ack(now, sequence, None);
                        Ok(())
                    }
                    Some(Message::Error(reason)) => {
                        self.log_refused_join(now, to, reason);
                        Err(SyncError::Refused(reason.to_owned()))
                    }
                    _ => Err(SyncError::UnexpectedResponse),
                };
            }
        };
        let state = State { is_join: purpose != Purpose::Sync, ..state };
        // One of ours judges the join itself, so that both sides log a refusal.
        if !matches!(purpose, Purpose::Look(_) | Purpose::Trial(_)) || state.known.is_none() {
            self.check(now, to, &state)?;
        }
        match purpose {
            Purpose::Look(join) => match self.encounter(&state) {
                Some(encounter) => self.outputs.push(Output::Vet(encounter, Vetted::Join(join))),
                None => self.continue_vetted(now, Vetted::Join(join), Ok(())),
            },
            Purpose::Trial(_) => {}
            Purpose::Join(join) => {
                self.introduce(&state);
                // The clocks at an address that a caller has named are accepted however far they are ahead.
                let step = if join.caller.is_some() { LTIME_MAX } else { LTIME_STEP_MAX };
                self.merge(now, &state, step, join.replay_events);
                if self.leave_phase == LeavePhase::NotLeaving {
                    self.announce_join();
                }
                self.schedule_early_sync(now);
            }
            Purpose::Ping | Purpose::Sync => self.merge(now, &state, LTIME_STEP_MAX, true),
        }
        Ok(())
    }

    /// Broadcasts the members that the other side of a join didn't know. It would do that too, but may be about to stop.
    fn introduce(&mut self, other: &State<'_>) {
        let known = BTreeSet::from_iter(
            other.nodes.iter().filter(|it| it.state == SwimState::Alive).map(|it| it.alive.name),
        );
        let all = [(self.id, &self.local)].into_iter().chain(self.members.iter());
        let unknown =
            all.filter(|(_, it)| it.state() == SwimState::Alive && !known.contains(it.name()));
        for (id, entry) in unknown.take(INTRODUCED_MAX) {
            self.queue.push(Subject::Member(id), Message::Alive(entry.alive()).encode("").into());
        }
    }

    /// Returns what the gate has to judge: an exchange that would make this member known to further agents of HashiCorp.
    fn encounter(&self, state: &State<'_>) -> Option<Encounter> {
        let is_new = |it: &&Node<'_>| {
            it.state < SwimState::Dead
                && self
                    .entry(Id::of(it.alive.name))
                    .is_none_or(|known| known.is_down() || !known.is_hashicorp())
        };
        let is_asked =
            self.config.gate.is_some() && (state.is_join || !self.members.has_hashicorp());
        (is_asked
            && state
                .nodes
                .iter()
                .filter(is_new)
                .any(|it| Record::of(&it.alive).0.profile.is_hashicorp))
        .then(|| Encounter {
            members: state.nodes.iter().map(|it| describe(it, self.local.since).member()).collect(),
            event_time: state.clocks.map_or(0, |it| it.events),
        })
    }

    /// Checks that all members of the other side may be in this pool.
    fn check(
        &mut self,
        now: Instant,
        peer: SocketAddr,
        state: &State<'_>,
    ) -> Result<(), SyncError> {
        for Node { alive, .. } in state.nodes.iter().filter(|it| it.state < SwimState::Dead) {
            if self.entry(Id::of(alive.name)).is_none_or(|it| *it.record.meta != *alive.meta) {
                self.admit(alive).inspect_err(|it| {
                    self.stats.foreign_packets += u64::from(matches!(it, SyncError::OtherPool(_)))
                })?;
            }
        }
        if let Some(Node { alive, .. }) = state.nodes.first().filter(|_| state.known.is_some())
            && alive.name == self.config.name
            && alive.address != self.local.address
        {
            return Err(SyncError::NameTaken(
                alive.name.to_owned(),
                if alive.address == peer { peer } else { self.local.address },
            ));
        }
        let Some(filter) = self.join_filter.filter(|_| state.is_join) else { return Ok(()) };
        let ours = Vec::from_iter(
            [&self.local]
                .into_iter()
                .chain(self.members.iter().map(|it| it.1))
                .map(Entry::published),
        );
        let theirs = Vec::from_iter(state.nodes.iter().map(|it| describe(it, self.local.since)));
        let [ours, theirs] =
            [&ours, &theirs].map(|side| Vec::from_iter(side.iter().map(PublishedMember::view)));
        // The sender counts by itself too: after a leave it still lists the members of the pool that it has left.
        let sender = if theirs.len() > 1 && state.known.is_some() {
            filter(&ours, &theirs[..1])
        } else {
            Ok(())
        };
        sender
            .and_then(|()| filter(&ours, &theirs))
            .inspect_err(|reason| self.log_refused_join(now, peer, reason))
            .map_err(SyncError::Refused)
    }

    fn log_refused_join(&mut self, now: Instant, peer: SocketAddr, reason: &str) {
        if self.join_filter.is_some() && self.logs.refused_join.record(now).is_some() {
            tracing::error!("a join with {} was refused: {reason}", peer.ip());
        }
    }

    /// Returns this member's state, without what `other` has summarized. This member comes first.
    ///
    /// Members that are long gone are only for our agents: HashiCorp's have forgotten their incarnations, and would bury a successor.
    fn state(&self, now: Instant, is_for_ours: bool, other: &State<'_>) -> State<'_> {
        let known = other.known.as_deref().unwrap_or_default();
        let sender = other.nodes.first().map(|it| Id::of(it.alive.name));
        let is_newer = |(id, entry): &(Id, &Entry)| match known.binary_search_by_key(id, |it| it.id)
        {
            Ok(at) if Some(*id) != sender => {
                let Summary { incarnation, state, intent_time, .. } = known[at];
                (entry.incarnation, entry.state()) > (incarnation, state)
                    || entry.intent_time > intent_time
            }
            _ => true,
        };
        let mut state = self.own_state(now);
        for (_, entry) in self.members.iter().filter(is_newer) {
            if is_for_ours
                || !entry.is_gone()
                || now < entry.since + self.config.timing.gossip_to_dead
            {
                state.nodes.push(node(entry, now));
            }
            // A listed time counts as an intent to join, unless the member has left.
            state.intents.extend(
                (entry.status != Status::Leaving).then(|| (entry.name(), entry.intent_time)),
            );
            state.left.extend((entry.status == Status::Left).then(|| entry.name()));
        }
        let unseen = self.events.iter().filter(|(key, _)| other.seen.binary_search(key).is_err());
        state.events = unseen.map(|(_, event)| event.clone()).collect();
        state
    }

    /// Returns the state with which this member answers a request. An observer, which lists nobody, also learns its seniority.
    fn response(&self, now: Instant, request: &State<'_>) -> State<'_> {
        let mut state = self.state(now, request.known.is_some(), request);
        if request.nodes.is_empty() {
            let running = now.saturating_duration_since(self.local.since);
            state.nodes[0].age = Some((running + self.config.head_start).as_secs());
        }
        state
    }

    fn own_state(&self, now: Instant) -> State<'_> {
        let intent = (self.leave_phase == LeavePhase::NotLeaving)
            .then(|| (self.local.name(), self.local.intent_time));
        let nodes = vec![node(&self.local, now)];
        State {
            known: Some(Vec::new()),
            nodes,
            clocks: Some(self.clocks),
            intents: Vec::from_iter(intent),
            ..State::default()
        }
    }

    /// Merges the state of another member, whose clocks may be `step` ahead.
    fn merge(&mut self, now: Instant, state: &State<'_>, step: u64, replays_events: bool) {
        let clocks = state.clocks.unwrap_or_default();
        self.witness_clocks(clocks, step);
        if state.clocks.is_some() {
            self.queries.changes_from.get_or_insert(clocks.queries.min(self.clocks.queries));
        }
        if !replays_events {
            self.events_from = self.events_from.max(clocks.events.min(self.clocks.events));
        }
        let left = BTreeSet::from_iter(state.left.iter().copied());
        for node in &state.nodes {
            self.merge_member(now, node, left.contains(node.alive.name));
        }
        self.find_former_address(now, state);
        for &(name, time) in
            state.intents.iter().filter(|(name, time)| *time > 0 || left.contains(name))
        {
            if !left.contains(name) {
                self.handle_join_intent(now, time, name, false);
            } else if let Some(entry) =
                self.members.get_mut(Id::of(name)).filter(|it| it.status == Status::Left)
            {
                entry.intent_time = entry.intent_time.max(time.min(self.clocks.members));
            } else {
                // The other member may have missed the intent itself, and know only the join before it.
                self.handle_leave_intent(now, time.saturating_add(1), name, false);
            }
        }
        for event in &state.events {
            self.handle_event(event.clone());
        }
    }

    fn merge_member(
        &mut self,
        now: Instant,
        node @ Node { alive, state, .. }: &Node<'_>,
        has_left: bool,
    ) {
        let (id, name, incarnation) = (Id::of(alive.name), alive.name, alive.incarnation);
        if *state < SwimState::Dead {
            self.handle_alive(now, id, alive, true);
        }
        if id == self.id && *state >= SwimState::Dead {
            self.note_departure();
        }
        let Some(entry) = self.entry(id) else {
            return self.add_down_member(now, id, node, has_left);
        };
        match state {
            SwimState::Alive => {}
            SwimState::Suspect if entry.address != alive.address => {}
            _ if incarnation < entry.incarnation
                || !is_plausible(incarnation, entry.incarnation) => {}
            _ if id == self.id => {
                self.has_name_conflict &= *state == SwimState::Suspect;
                self.announce(incarnation);
            }
            SwimState::Left => self.handle_dead(now, Accusation { name, incarnation, from: name }),
            // A verdict that is still being checked is tied to its incarnation.
            SwimState::Dead if entry.is_gone() => {
                self.members.get_mut(id).into_iter().for_each(|it| it.incarnation = incarnation)
            }
            SwimState::Suspect | SwimState::Dead
                if entry.state() == SwimState::Suspect && entry.incarnation == incarnation => {}
            // Only the other side may have lost contact, so the member gets the chance to refute.
            SwimState::Suspect | SwimState::Dead => {
                self.accuse(now, id, incarnation, Self::handle_suspect)
            }
        }
    }

    /// Adds an unknown member that is already down. The leader must know it to keep or remove its entries in the catalog.
    fn add_down_member(
        &mut self,
        now: Instant,
        id: Id,
        Node { alive, state, age }: &Node<'_>,
        has_left: bool,
    ) {
        let is_wanted = *state >= SwimState::Dead
            && self.members.len() < MEMBERS_MAX
            && !self.pruned.contains(&id);
        let Some(record) = (is_wanted && is_plausible(alive.incarnation, 0))
            .then(|| self.admit(alive).ok())
            .flatten()
        else {
            return;
        };
        let age = Duration::from_secs(age.unwrap_or_default());
        let entry = Entry {
            record,
            address: alive.address,
            incarnation: alive.incarnation,
            raised: self.timers.run_time(now),
            liveness: if *state == SwimState::Left { Liveness::Left } else { Liveness::Dead },
            status: if has_left || *state == SwimState::Left {
                Status::Left
            } else {
                Status::Failed
            },
            since: now.checked_sub(age).unwrap_or(now),
            intent_time: 0,
        };
        if age < self.kept(&entry) && self.standing(&entry.record) != BanStatus::Banned {
            self.members.insert(id, entry);
            self.publish(id);
        }
    }

    pub(super) fn periodic_sync(&mut self, now: Instant) {
        self.sync_with_random_member(now);
        // Once more for each doubling above 32 members.
        let doublings = self.size().next_power_of_two().ilog2().saturating_sub(5);
        self.timers.schedule_wall(now + self.timing().sync_interval * (doublings + 1), Timer::Sync);
    }

    pub(super) fn sync_with_random_member(&mut self, now: Instant) {
        if let Some(peer) = self.members.random(1, None, &mut self.rng).pop() {
            self.sync_with(now, Id::of(peer.name()));
        }
    }

    pub(super) fn sync_with(&mut self, now: Instant, id: Id) {
        let is_staying = self.leave_phase <= LeavePhase::SpreadingIntent;
        let Some(peer) = self.members.get(id).filter(|_| is_staying) else { return };
        let request = if peer.is_hashicorp() {
            self.state(now, false, &State::default())
        } else {
            let known = Some(self.members.iter().map(|(id, entry)| entry.summary(id)).collect());
            State { known, seen: self.events.keys().copied().collect(), ..self.own_state(now) }
        };
        self.request(peer.address, request.encode(), peer.is_hashicorp(), Purpose::Sync);
    }

    /// Starts an exchange with the sender of summaries, if they show that this member has missed news of a live one.
    fn fetch_missed(&mut self, now: Instant, request: &State<'_>) {
        let is_missed = |it: &Summary| {
            it.state == SwimState::Alive
                && self.entry(it.id).is_none_or(|known| known.incarnation < it.incarnation)
        };
        if let Some(sender) = request.nodes.first().map(|it| Id::of(it.alive.name))
            && self.members.get(sender).is_some_and(|it| !it.is_down())
            && request.known.iter().flatten().any(is_missed)
            && self.fetches.allows(now)
        {
            self.sync_with(now, sender);
        }
    }

    /// Counts a member that has joined or returned.
    pub(super) fn count_join(&mut self, now: Instant) {
        self.recent_joins += 1;
        if self.recent_joins > self.size() / JOINS_DIVISOR {
            self.spread_by_syncs(now);
        }
    }

    /// Starts early syncs, because many statements are about, and gossip will miss some members.
    pub(super) fn spread_by_syncs(&mut self, now: Instant) {
        let time = if self.members.has_hashicorp() { SPREADING_TIME_MIXED } else { SPREADING_TIME };
        self.early_syncs_until = now + time;
        self.schedule_early_sync(now);
    }

    pub(super) fn schedule_early_sync(&mut self, now: Instant) {
        if !std::mem::replace(&mut self.early_sync_scheduled, true) {
            self.recent_joins = 0;
            let delay = EARLY_SYNC_DELAY.mul_f64(self.rng.random_range(0.5..1.5));
            self.timers.schedule_wall(now + delay, Timer::EarlySync);
        }
    }

    pub(super) fn early_sync(&mut self, now: Instant) {
        self.early_sync_scheduled = false;
        self.sync_with_random_member(now);
        if now < self.early_syncs_until {
            self.schedule_early_sync(now);
        }
    }

    /// Tries to reach a random failed member, with a probability that grows with their number.
    pub(super) fn reconnect(&mut self, now: Instant) {
        let down = self.members.down().iter().filter_map(|id| self.members.get(*id));
        let failed = Vec::from_iter(down.filter(|it| it.status == Status::Failed));
        let is_due = self.leave_phase == LeavePhase::NotLeaving
            && self.rng.random_range(0..self.size()) < failed.len();
        if let Some(peer) = failed.choose(&mut self.rng).filter(|_| is_due) {
            if peer.is_hashicorp() || self.config.gate.is_some() {
                self.join(now, Join { to: peer.address, caller: None, replay_events: true });
            } else {
                self.request(
                    peer.address,
                    self.state(now, true, &State::default()).encode(),
                    false,
                    Purpose::Sync,
                );
            }
        }
    }

    /// Joins a pool that probes this member and is unknown to it, as after a restart without the member file.
    ///
    /// A member that has just started may have been joined by others first, as in a rebuild. It then trusts only a key, and
    /// waits a moment, since most strangers are new members whose statement is on its way.
    pub(super) fn meet_stranger(&mut self, now: Instant, to: SocketAddr) {
        let is_alone = self.members.len() == 0;
        let is_new =
            self.envelope.keyring.is_some() && now < self.local.since + self.timing().sync_interval;
        if !(is_alone || is_new) || !self.unknown_syncs.allows(now) {
            return;
        }
        if is_alone {
            self.join_stranger(now, to);
        } else {
            self.timers.schedule_wall(now + STRANGER_DELAY, Timer::Stranger(to));
        }
    }

    pub(super) fn join_stranger(&mut self, now: Instant, to: SocketAddr) {
        if self.leave_phase == LeavePhase::NotLeaving && !self.members.is_at(to) {
            self.join(now, Join { to, caller: None, replay_events: false });
        }
    }

    /// Raises the incarnation above that of an earlier run, which the sender of these summaries still takes for this one.
    fn outdate_earlier_run(&mut self, request: &State<'_>) {
        let own = request.known.iter().flatten().find(|it| it.id == self.id);
        if let Some(&Summary { incarnation, .. }) = own
            && incarnation > self.local.incarnation
            && is_plausible(incarnation, self.local.incarnation)
            && !self.has_name_conflict
        {
            self.announce(incarnation);
        }
    }
}

fn node(entry: &Entry, now: Instant) -> Node<'_> {
    let age = entry.is_gone().then(|| now.saturating_duration_since(entry.since).as_secs());
    Node { alive: entry.alive(), state: entry.state(), age }
}

/// Returns a member of another's state in the form for callers.
pub(super) fn describe(node: &Node<'_>, since: Instant) -> PublishedMember {
    let status = match node.state {
        SwimState::Alive | SwimState::Suspect => Status::Alive,
        SwimState::Dead => Status::Failed,
        SwimState::Left => Status::Left,
    };
    let record = Record::of(&node.alive).0.profile;
    PublishedMember { record, address: node.alive.address, status, since }
}
