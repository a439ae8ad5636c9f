//! The full state sync between two members, and all other requests over connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt;
use tokio::time::Instant;

use super::{
    Entry, LTIME_MAX, LTIME_STEP_MAX, LeavePhase, Liveness, MEMBERS_MAX, Output, Pool, Purpose,
    TimerEvent, is_plausible,
};
use crate::error::SyncError;
use crate::keyring::KeyChange;
use crate::legacy::exchange::{
    Clocks, KeyResponse, KnownMember, Request, Response, StateDelta, StateVersion, Summary,
    SwimState, SyncRequest, SyncResponse,
};
use crate::legacy::fields::DecodeError;
use crate::legacy::identity::Id;
use crate::legacy::item::{Alive, Down, Leave, Suspect};
use crate::legacy::packet;
use crate::legacy::published::PublishedMember;
use crate::member::Status;

/// Average interval of syncs while the pool is forming.
const EARLY_SYNC_DELAY: Duration = Duration::from_secs(1);

/// The pool is forming if more than this many members, or more than this fraction of it, joined since the last
/// sync.
const JOINS_MIN: usize = 4;
const JOINS_DIVISOR: usize = 32;

/// What the driver does with another member's request.
#[derive(Debug)]
pub(crate) enum RequestAction {
    /// Send this response.
    Respond(Bytes),
    /// Close the connection without a response.
    Ignore,
    /// Change the keyring, then respond.
    ChangeKeys(KeyChange),
}

/// The result of an outgoing request.
#[derive(Debug)]
pub(crate) enum ResponseOutcome {
    /// No caller waits for it.
    Done,
    /// The result of a caller's join.
    Joined { caller: u64, result: Result<(), SyncError> },
    /// A member's response to a key operation; `None` if the request failed.
    Keys { caller: u64, name: String, response: Option<KeyResponse> },
}

impl Pool {
    /// Handles another member's request.
    pub(crate) fn handle_request(
        &mut self,
        now: Instant,
        from: SocketAddr,
        bytes: &Bytes,
    ) -> RequestAction {
        let content = match self.envelope.unwrap(bytes) {
            Ok(content) => content,
            Err(error) => {
                self.reject_packet(now, from, error);
                // A member of another pool, or with another key, gets a frame header that names this pool.
                return match error {
                    DecodeError::Label | DecodeError::Key => {
                        RequestAction::Respond(self.envelope.header_only())
                    }
                    _ => RequestAction::Ignore,
                };
            }
        };
        let request = match Request::decode(&content) {
            Ok(request) => request,
            Err(error) => {
                self.reject_packet(now, from, error);
                return RequestAction::Ignore;
            }
        };
        let response = match request {
            Request::Ping => Response::Pong(self.local.identity),
            Request::Keys(operation) => {
                self.clocks.query += 1;
                match crate::keys::run(self.envelope.keyring.as_ref(), &operation) {
                    Ok(response) => Response::Keys(response),
                    Err(change) => return RequestAction::ChangeKeys(change),
                }
            }
            // A member that joins a list of all addresses also reaches itself. There is nothing to sync.
            Request::Sync(request)
                if request.own.identity.id == self.local.identity.id
                    && request.own.identity.address == self.local.identity.address =>
            {
                Response::Accepted
            }
            Request::Sync(request) => match self.sync_response(now, &request) {
                Ok(response) => Response::Sync(Box::new(response)),
                Err(reason) => Response::Refused(reason.to_string()),
            },
            Request::AbortJoin(reason) => {
                self.log_refused_join(now, from, &reason);
                Response::Accepted
            }
            Request::Push(delta) => match self.merge(now, &delta, None) {
                Ok(()) => Response::Accepted,
                Err(reason) => Response::Refused(reason.to_string()),
            },
        };
        RequestAction::Respond(self.envelope.wrap(&response.encode(), &mut self.rng))
    }

    /// Handles the result of an outgoing request.
    pub(crate) fn handle_response(
        &mut self,
        now: Instant,
        to: SocketAddr,
        purpose: Purpose,
        result: io::Result<Bytes>,
    ) -> ResponseOutcome {
        let response = self.read_response(result);
        match purpose {
            Purpose::Ping { target, number } => {
                if let Ok(Response::Pong(identity)) = response
                    && identity == target
                {
                    self.tcp_probe_answered(now, target, number);
                }
                ResponseOutcome::Done
            }
            Purpose::Sync => {
                match self.handle_sync_response(now, response, true, LTIME_STEP_MAX) {
                    Ok(Some(push)) => self.request(to, &push.encode(), Purpose::Push),
                    Ok(None) => {}
                    Err(reason) => tracing::debug!(%to, %reason, "state sync failed"),
                }
                ResponseOutcome::Done
            }
            Purpose::Join { caller, replay_events } => {
                let response =
                    response.and_then(|response| self.check_join_response(now, to, response));
                // The caller named this address, so its clocks are accepted however far they are ahead.
                let push = match self.handle_sync_response(now, response, replay_events, LTIME_MAX)
                {
                    Ok(push) => push,
                    Err(error) => return ResponseOutcome::Joined { caller, result: Err(error) },
                };
                self.announce();
                self.schedule_early_sync(now);
                let Some(push) = push else {
                    return ResponseOutcome::Joined { caller, result: Ok(()) };
                };
                self.request(to, &push.encode(), Purpose::JoinPush { caller });
                ResponseOutcome::Done
            }
            // Gossip makes up for a push that failed.
            Purpose::JoinPush { caller } => ResponseOutcome::Joined { caller, result: Ok(()) },
            Purpose::Push => {
                if let Ok(Response::Refused(reason)) = response {
                    tracing::debug!(%to, reason, "a member refused the state that it had requested");
                }
                ResponseOutcome::Done
            }
            Purpose::Keys { caller, name } => ResponseOutcome::Keys {
                caller,
                name,
                response: match response {
                    Ok(Response::Keys(response)) => Some(response),
                    _ => None,
                },
            },
        }
    }

    fn read_response(&mut self, result: io::Result<Bytes>) -> Result<Response, SyncError> {
        let bytes = result?;
        let content = self.envelope.unwrap(&bytes).map_err(|error| {
            let theirs = packet::parse_header(&bytes);
            let is_keyed = self.envelope.keyring.is_some();
            match (error, theirs) {
                (DecodeError::Label, Some(front)) => SyncError::OtherPool(front.label.to_string()),
                (_, Some(front)) if front.is_header_only => match (is_keyed, front.is_sealed) {
                    (true, false) => SyncError::NotEncrypted,
                    (false, true) => SyncError::Encrypted,
                    _ => SyncError::OtherKey,
                },
                _ => error.into(),
            }
        })?;
        Ok(Response::decode(&content)?)
    }

    /// Joins the pool of the member at this address.
    pub(crate) fn join(&mut self, now: Instant, to: SocketAddr, caller: u64, replay_events: bool) {
        if self.local.leave_phase == LeavePhase::Finished {
            self.return_to_pool(now);
        }
        let purpose = Purpose::Join { caller, replay_events };
        self.sync_with(to, purpose);
    }

    /// Returns to the pool after a finished leave.
    pub(crate) fn return_to_pool(&mut self, now: Instant) {
        self.local.leave_phase = LeavePhase::NotLeaving;
        self.local.since = now;
        Arc::make_mut(&mut self.local.record).leaving = false;
        self.renew_identity(now, self.local.identity.generation);
    }

    pub(super) fn periodic_sync(&mut self, now: Instant) {
        self.sync_with_random_member();
        let mut interval = self.timing.sync_interval;
        if self.size() > 32 {
            // The binary logarithm of the size, rounded up, minus that of 32.
            let doublings = (self.size() - 1).ilog2() + 1 - 5;
            interval *= doublings + 1;
        }
        self.timers.schedule_wall(now + interval, TimerEvent::Sync);
    }

    fn sync_with_random_member(&mut self) {
        if self.local.leave_phase > LeavePhase::SpreadingIntent {
            return;
        }
        if let Some(id) = self.random_members(1, |_| true).pop()
            && let Some(entry) = self.entries.get(&id)
        {
            let to = entry.identity.address;
            self.sync_with(to, Purpose::Sync);
        }
    }

    /// Schedules an additional sync while the pool is forming.
    pub(super) fn schedule_early_sync(&mut self, now: Instant) {
        if !self.early_sync_scheduled {
            self.early_sync_scheduled = true;
            self.recent_joins = 0;
            let delay = EARLY_SYNC_DELAY.mul_f64(self.rng.random_range(0.5..1.5));
            self.timers.schedule_wall(now + delay, TimerEvent::EarlySync);
        }
    }

    pub(super) fn is_forming(&self) -> bool {
        self.recent_joins > JOINS_MIN.max(self.size() / JOINS_DIVISOR)
    }

    pub(super) fn early_sync(&mut self, now: Instant) {
        self.early_sync_scheduled = false;
        let is_forming = self.is_forming();
        self.sync_with_random_member();
        if is_forming {
            self.schedule_early_sync(now);
        }
    }

    pub(super) fn sync_with(&mut self, to: SocketAddr, purpose: Purpose) {
        let request = SyncRequest {
            is_join: matches!(purpose, Purpose::Join { .. }),
            own: self.local_alive(),
            clocks: self.clocks,
            members: self.summaries(),
            events: self.events.keys().copied().collect(),
        };
        let request = Request::Sync(Box::new(request)).encode();
        self.request(to, &request, purpose);
    }

    fn summaries(&self) -> Vec<Summary> {
        let own = Summary { id: self.local.identity.id, version: self.local_version() };
        let others =
            self.entries.iter().map(|(id, entry)| Summary { id: *id, version: version(entry) });
        others.chain([own]).collect()
    }

    fn local_version(&self) -> StateVersion {
        let identity = &self.local.identity;
        let local_state = match self.local.leave_phase {
            LeavePhase::NotLeaving | LeavePhase::SpreadingIntent => SwimState::Alive,
            LeavePhase::SpreadingLeft | LeavePhase::Finished => SwimState::Left,
        };
        let record = (identity.generation, self.local.record.revision, false);
        StateVersion::new(identity.generation, self.local.incarnation, local_state, record)
    }

    /// Handles the request of a state sync. Returns newer state, and the ids of the state that this member
    /// wants.
    fn sync_response(
        &mut self,
        now: Instant,
        request: &SyncRequest,
    ) -> Result<SyncResponse, SyncError> {
        if request.is_join {
            self.check_join(now, &request.own, &[])?;
        }
        let sender = request.own.identity.id;
        if sender == self.local.identity.id {
            self.handle_alive(now, &request.own, request.own.identity.generation);
            return Err(SyncError::NameTaken(
                self.local.record.name.clone(),
                self.local.identity.address,
            ));
        }
        self.check_admission(&request.own)?;
        // A sorted list with binary search is several times as fast as a map.
        let mut theirs: Vec<_> = request.members.iter().map(|s| (s.id, s.version)).collect();
        theirs.sort_unstable_by_key(|(id, _)| *id);
        let find = |id: &Id| {
            let found = theirs.binary_search_by_key(id, |(id, _)| *id);
            found.ok().map(|at| &theirs[at].1)
        };
        let mut delta = StateDelta::default();
        let mut wanted = Vec::new();
        for (id, entry) in &self.entries {
            let ours = version(entry);
            let is_better = match find(id) {
                Some(theirs) => {
                    if theirs.is_partly_later_than(&ours) {
                        wanted.push(*id);
                    }
                    ours.is_partly_later_than(theirs)
                }
                None => true,
            };
            // A sender that restarted without its state learns from this that it had an earlier generation.
            let is_other = *id == sender
                && (entry.record.name != request.own.record.name
                    || entry.record.tags != request.own.record.tags
                    || entry.identity.address != request.own.identity.address);
            if is_better || is_other {
                delta.members.push(known_member(entry, now));
            }
        }
        for (id, version) in &theirs {
            let is_own = *id == self.local.identity.id;
            if (is_own && version.is_partly_later_than(&self.local_version()))
                || (!is_own && !self.entries.contains_key(id))
            {
                wanted.push(*id);
            }
        }
        let wanted_events = request
            .events
            .iter()
            .filter(|key| key.ltime >= self.events_from && !self.events.contains_key(key))
            .copied()
            .collect();
        for (key, event) in &self.events {
            if request.events.binary_search(key).is_err() {
                delta.events.push(event.clone());
            }
        }
        self.witness_clocks(request.clocks, LTIME_STEP_MAX);
        // A sender with a join filter may still refuse this pool. Otherwise it pushes its state next.
        if !request.is_join || self.join_filter.is_none() {
            self.handle_alive(now, &request.own, request.own.identity.generation);
        }
        Ok(SyncResponse {
            own: self.local_alive(),
            clocks: self.clocks,
            wanted,
            wanted_events,
            delta,
        })
    }

    /// Handles the response to a state sync. Returns the push of the state that the other member wants, if any.
    fn handle_sync_response(
        &mut self,
        now: Instant,
        response: Result<Response, SyncError>,
        replay_events: bool,
        step: u64,
    ) -> Result<Option<Request>, SyncError> {
        let response = match response? {
            Response::Sync(response) => response,
            // The address was this member's own.
            Response::Accepted => return Ok(None),
            Response::Refused(reason) => return Err(SyncError::Refused(reason)),
            _ => return Err(SyncError::UnexpectedResponse),
        };
        if response.own.identity.id == self.local.identity.id {
            return Err(SyncError::SameName);
        }
        self.check_admission(&response.own)?;
        for member in &response.delta.members {
            self.check_admission(&member.alive)?;
        }
        self.witness_clocks(response.clocks, step);
        if !replay_events {
            self.events_from = self.events_from.max(response.clocks.event.min(self.clocks.event));
        }
        let sender = response.own.identity;
        self.handle_alive(now, &response.own, sender.generation);
        self.merge(now, &response.delta, Some(sender.id))?;

        let own = self.local.identity.id;
        let mut delta = StateDelta::default();
        for id in &response.wanted {
            if *id == own {
                delta.members.push(self.local_member());
            } else if let Some(entry) = self.entries.get(id) {
                delta.members.push(known_member(entry, now));
            }
        }
        for key in &response.wanted_events {
            delta.events.extend(self.events.get(key).cloned());
        }
        let is_wanted = !delta.members.is_empty() || !delta.events.is_empty();
        Ok(is_wanted.then_some(Request::Push(delta)))
    }

    fn local_member(&self) -> KnownMember {
        KnownMember {
            alive: self.local_alive(),
            record_generation: self.local.identity.generation,
            state: self.local_version().state,
            is_force_left: false,
            age: 0,
        }
    }

    /// Advances the clocks to another member's, if those are at most `step` ahead.
    fn witness_clocks(&mut self, clocks: Clocks, step: u64) {
        for (own, theirs) in [
            (&mut self.clocks.member, clocks.member),
            (&mut self.clocks.event, clocks.event),
            (&mut self.clocks.query, clocks.query),
        ] {
            if theirs < LTIME_MAX && theirs <= own.saturating_add(step) {
                *own = (*own).max(theirs);
            }
        }
    }

    /// Checks whether a member may be in this pool.
    fn check_admission(&self, alive: &Alive) -> Result<(), SyncError> {
        if alive.identity.id == self.local.identity.id {
            return Ok(());
        }
        let shown = PublishedMember {
            record: Arc::clone(&alive.record),
            address: alive.identity.address,
            status: Status::Alive,
            since: self.local.since,
        };
        (self.admit)(&shown.member()).map_err(SyncError::Refused)
    }

    /// Merges another member's state. If any member in it is refused, nothing is merged.
    pub(super) fn merge(
        &mut self,
        now: Instant,
        delta: &StateDelta,
        from: Option<Id>,
    ) -> Result<(), SyncError> {
        for member in &delta.members {
            self.check_admission(&member.alive)?;
        }
        for member in &delta.members {
            self.merge_member(now, member, from);
        }
        for event in &delta.events {
            self.handle_user_event(event.clone());
        }
        Ok(())
    }

    fn merge_member(&mut self, now: Instant, member: &KnownMember, from: Option<Id>) {
        let identity = member.alive.identity;
        let incarnation = member.alive.incarnation;
        let id = identity.id;
        let is_own = id == self.local.identity.id;
        if member.record_generation > identity.generation {
            return;
        }
        if !is_own && !self.entries.contains_key(&id) && member.state >= SwimState::Down {
            return self.add_down_member(now, member);
        }
        let down = Down { identity, incarnation, left: member.state == SwimState::Left };
        if is_own && member.state >= SwimState::Down {
            return if identity.address == self.local.identity.address {
                self.handle_down(now, down);
            } else {
                // The name is free, but was last used in a later generation than this member's.
                self.renew_identity(now, identity.generation);
            };
        }
        if member.state < SwimState::Down {
            self.handle_alive(now, &member.alive, member.record_generation);
        }
        match member.state {
            SwimState::Alive => {}
            SwimState::Suspect => {
                let from = from.unwrap_or(id);
                self.handle_suspect(now, Suspect { identity, incarnation, from });
            }
            SwimState::Left => self.handle_down(now, down),
            SwimState::Down => {
                let entry = self.entries.get(&id);
                let is_live = entry
                    .is_some_and(|entry| entry.identity == identity && !entry.liveness.is_down());
                if is_live {
                    // Only the sender may have lost contact, so the member gets the chance to refute a
                    // suspicion.
                    let suspect = Suspect {
                        identity,
                        incarnation: incarnation.max(entry.map_or(0, |entry| entry.incarnation)),
                        from: from.unwrap_or(id),
                    };
                    self.handle_suspect(now, suspect);
                } else {
                    self.handle_down(now, down);
                }
            }
        }
        if member.is_force_left {
            let leave = Leave {
                id,
                generation: member.record_generation,
                revision: member.alive.record.revision,
                time: 0,
            };
            self.handle_leave(now, leave);
        }
    }

    /// Adds an unknown member that is already down. The leader must know it to remove its entries from the
    /// catalog.
    fn add_down_member(&mut self, now: Instant, member: &KnownMember) {
        let left =
            member.state == SwimState::Left || member.is_force_left || member.alive.record.leaving;
        let kept = if left { self.tombstone_timeout } else { self.reconnect_timeout };
        let age = Duration::from_secs(u64::from(member.age));
        if age >= kept
            || (left && self.was_pruned(&member.alive.record.name))
            || self.entries.len() >= MEMBERS_MAX
            || !is_plausible(member.alive.identity.generation, 0)
            || !is_plausible(member.alive.record.revision, 0)
        {
            return;
        }
        let id = member.alive.identity.id;
        let list_index = self.add_to_list(id, true);
        let since = now.checked_sub(age).unwrap_or(now);
        let entry = Entry {
            identity: member.alive.identity,
            incarnation: member.alive.incarnation,
            record: Arc::clone(&member.alive.record),
            record_generation: member.record_generation,
            force_left: member
                .is_force_left
                .then_some((member.record_generation, member.alive.record.revision)),
            liveness: Liveness::Down { since, left },
            status: if left { Status::Left } else { Status::Failed },
            since,
            list_index,
            coordinate: None,
        };
        let shown = entry.published();
        let (identity, incarnation) = (entry.identity, entry.incarnation);
        self.entries.insert(id, entry);
        self.core_update(now, identity, incarnation, foca::State::Down);
        self.outputs.push(Output::PublishMember(id, shown));
    }
}

fn swim_state(entry: &Entry) -> SwimState {
    match entry.liveness {
        Liveness::Alive => SwimState::Alive,
        Liveness::Suspect(_) => SwimState::Suspect,
        Liveness::Down { left: false, .. } => SwimState::Down,
        Liveness::Down { left: true, .. } => SwimState::Left,
    }
}

fn version(entry: &Entry) -> StateVersion {
    let record = (entry.record_generation, entry.record.revision, entry.is_force_left());
    StateVersion::new(entry.identity.generation, entry.incarnation, swim_state(entry), record)
}

fn known_member(entry: &Entry, now: Instant) -> KnownMember {
    let age = match entry.liveness {
        Liveness::Down { since, .. } => now.saturating_duration_since(since).as_secs(),
        Liveness::Alive | Liveness::Suspect(_) => 0,
    };
    KnownMember {
        alive: entry.alive(),
        record_generation: entry.record_generation,
        state: swim_state(entry),
        is_force_left: entry.is_force_left(),
        age: u32::try_from(age).unwrap_or(u32::MAX),
    }
}
