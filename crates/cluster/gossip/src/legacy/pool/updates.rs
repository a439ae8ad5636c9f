//! Handling of updates about members, and of user events.
//!
//! Of two updates about a member, the later generation wins; then the later incarnation; then the worse state.
//! The SWIM core uses the same rules and gets only updates that are new.

use std::sync::Arc;

use rand::RngExt;
use tokio::time::Instant;

use super::{
    CLAIM_DOUBLINGS, CLAIM_INTERVAL, CLAIM_RESET, EVENTS_REMEMBERED, Entry, LTIME_MAX,
    LTIME_STEP_MAX, LeavePhase, Liveness, MEMBERS_MAX, Output, Pool, TimerEvent, is_plausible,
};
use crate::event::{UserEvent, event_key};
use crate::legacy::identity::{Id, Identity};
use crate::legacy::item::{Alive, AliveVersion, Down, Item, Leave, Suspect};
use crate::legacy::published::PublishedMember;
use crate::member::Status;
use crate::queue::Subject;
use crate::suspicion::{Suspicion, log10_ceil};

/// Number of refused members that are remembered, so that each refusal is logged once.
const REFUSED_REMEMBERED: usize = 256;

impl Pool {
    /// Whether an update is outdated. This decodes only its versions.
    pub(super) fn is_outdated(&self, kind: u8, content: &[u8]) -> bool {
        let Some(front) = AliveVersion::peek(kind, content) else {
            return false;
        };
        let Some(entry) = self.entries.get(&front.identity.id) else {
            return false;
        };
        let heard = (front.identity.generation, front.revision);
        !front.identity.is_newer_than(&entry.identity)
            && (front.identity != entry.identity || front.incarnation <= entry.incarnation)
            && heard <= (entry.record_generation, entry.record.revision)
    }

    /// Handles an update that a member is alive.
    pub(super) fn handle_alive(&mut self, now: Instant, alive: &Alive, record_generation: u32) {
        let id = alive.identity.id;
        if id == self.local.identity.id {
            return self.handle_alive_self(now, alive);
        }
        self.witness_member_time(alive.record.time);
        let Some(entry) = self.entries.get_mut(&id) else {
            let is_near = is_plausible(alive.identity.generation, 0)
                && is_plausible(alive.record.revision, 0);
            if is_near && self.is_admitted(alive) {
                self.add_member(now, alive, record_generation);
            }
            return;
        };
        if !is_plausible(alive.identity.generation, entry.identity.generation)
            || !is_plausible(alive.record.revision, entry.record.revision)
        {
            return;
        }
        let is_record_newer = (record_generation, alive.record.revision)
            > (entry.record_generation, entry.record.revision);
        if alive.identity.address != entry.identity.address && !entry.has_released_name() {
            // The name is in use at another address. The newcomer gets it only after the current member is down
            // and can't refute that any more.
            if alive.identity.is_newer_than(&entry.identity) && !entry.liveness.is_down() {
                self.handle_name_conflict(now, alive, id);
            }
            return;
        }
        let is_newer_generation = alive.identity.is_newer_than(&entry.identity);
        let is_same_generation = alive.identity == entry.identity;
        if !is_newer_generation && !is_same_generation {
            return;
        }
        if (record_generation, alive.record.revision)
            == (entry.record_generation, entry.record.revision)
            && alive.record.tags != entry.record.tags
        {
            // Two runs of the member used the same version. Only the member can outdate the earlier one.
            let to = entry.identity.address;
            self.send_state(now, id, to);
        }
        if is_record_newer && !self.is_admitted(alive) {
            return;
        }
        let mut is_news = false;
        if is_record_newer {
            self.update_record(now, alive, record_generation);
            is_news = true;
        }
        is_news |= self.mark_alive(now, alive.identity, alive.incarnation);
        if is_news
            && let Some(entry) = self.entries.get(&id)
            && !entry.liveness.is_down()
        {
            let item = Item::Alive(entry.alive());
            self.broadcast(Subject::Member(id), &item);
        }
    }

    /// Adds a new member.
    fn add_member(&mut self, now: Instant, alive: &Alive, record_generation: u32) {
        let id = alive.identity.id;
        if self.entries.len() >= MEMBERS_MAX {
            return;
        }
        let list_index = self.add_to_list(id, false);
        let status = if alive.record.leaving { Status::Leaving } else { Status::Alive };
        let entry = Entry {
            identity: alive.identity,
            incarnation: alive.incarnation,
            record: Arc::clone(&alive.record),
            record_generation,
            force_left: None,
            liveness: Liveness::Alive,
            status,
            since: now,
            list_index,
            coordinate: None,
        };
        let shown = entry.published();
        self.entries.insert(id, entry);
        self.recent_joins += 1;
        self.core_update(now, alive.identity, alive.incarnation, foca::State::Alive);
        self.outputs.push(Output::PublishMember(id, shown));
        self.broadcast(Subject::Member(id), &Item::Alive(alive.clone()));
        if self.is_forming() {
            self.schedule_early_sync(now);
        }
    }

    /// Replaces the record of a known member.
    fn update_record(&mut self, now: Instant, alive: &Alive, record_generation: u32) {
        let id = alive.identity.id;
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        entry.record = Arc::clone(&alive.record);
        entry.record_generation = record_generation;
        self.outputs.push(Output::PublishMember(id, entry.published()));
        self.update_status(now, id);
    }

    /// Marks a member as alive in this generation and incarnation. Returns whether that is new.
    pub(super) fn mark_alive(
        &mut self,
        now: Instant,
        identity: Identity,
        incarnation: u16,
    ) -> bool {
        let id = identity.id;
        let Some(entry) = self.entries.get_mut(&id) else {
            return false;
        };
        let is_newer = identity.is_newer_than(&entry.identity);
        if !is_newer
            && (identity != entry.identity
                || entry.liveness.is_down()
                || incarnation <= entry.incarnation)
        {
            return false;
        }
        let has_moved = identity.address != entry.identity.address;
        let was_down = entry.liveness.is_down();
        let list_index = entry.list_index;
        entry.identity = identity;
        entry.incarnation = incarnation;
        entry.liveness = Liveness::Alive;
        if was_down {
            self.remove_from_list(list_index, true);
            let list_index = self.add_to_list(id, false);
            if let Some(entry) = self.entries.get_mut(&id) {
                entry.list_index = list_index;
                // A forced leave in an earlier generation doesn't apply to this one.
                entry.force_left = None;
            }
            self.recent_joins += 1;
        }
        self.core_update(now, identity, incarnation, foca::State::Alive);
        if has_moved && let Some(shown) = self.shown(id) {
            self.outputs.push(Output::PublishMember(id, shown));
        }
        self.update_status(now, id);
        true
    }

    /// Recomputes a member's status, and publishes it if it has changed.
    fn update_status(&mut self, now: Instant, id: Id) {
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        let before = entry.status;
        let after = match entry.liveness {
            // A record of an earlier generation doesn't tell whether the member leaves now.
            Liveness::Alive | Liveness::Suspect(_)
                if entry.is_leaving() && entry.record_generation == entry.identity.generation =>
            {
                Status::Leaving
            }
            Liveness::Alive | Liveness::Suspect(_) => Status::Alive,
            Liveness::Down { left, .. } if left || entry.is_leaving() => Status::Left,
            // The member has a moment to refute this before it counts as failed.
            Liveness::Down { .. } => before,
        };
        if after != before {
            self.set_status(now, id, after);
        }
    }

    fn set_status(&mut self, now: Instant, id: Id, status: Status) {
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        entry.status = status;
        entry.since = now;
        if let Liveness::Down { left, .. } = &mut entry.liveness {
            *left |= status == Status::Left;
        }
        self.outputs.push(Output::PublishMember(id, entry.published()));
    }

    /// Handles an update that a member is suspected.
    pub(super) fn handle_suspect(&mut self, now: Instant, suspect: Suspect) {
        let id = suspect.identity.id;
        if id == self.local.identity.id {
            return self.refute(now, suspect);
        }
        let size = self.size();
        let attention = self.timers.run_time(now);
        let mine = suspect.from == self.local.identity.id;
        // This member's own suspicions last longer while its health score is above 0.
        let stretch = if mine { self.health + 1 } else { 1 };
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        if entry.identity != suspect.identity || suspect.incarnation < entry.incarnation {
            return;
        }
        let was_alive = matches!(entry.liveness, Liveness::Alive);
        let is_news = match &mut entry.liveness {
            Liveness::Down { .. } => false,
            Liveness::Suspect(suspicion) if suspect.incarnation == entry.incarnation => {
                suspicion.confirm(suspect.from)
            }
            Liveness::Alive | Liveness::Suspect(_) => {
                let suspicion =
                    Suspicion::new(&self.timing, size, stretch, suspect.from, attention);
                entry.liveness = Liveness::Suspect(suspicion);
                entry.incarnation = suspect.incarnation;
                true
            }
        };
        if !is_news {
            return;
        }
        let to = entry.identity.address;
        if let Liveness::Suspect(suspicion) = &entry.liveness {
            let timer = self.timers.schedule_run(suspicion.deadline(), TimerEvent::Suspicion(id));
            if let Some(before) = self.suspicion_timers.insert(id, timer) {
                self.timers.cancel(before);
            }
        }
        let item = Item::Suspect(suspect);
        self.broadcast(Subject::Suspicion(id, suspect.from), &item);
        self.core_update(now, suspect.identity, suspect.incarnation, foca::State::Suspect);
        if mine {
            // Notify the suspected member first, so that it can refute the suspicion.
            self.send_sections(to, &item.encode());
        } else if was_alive {
            self.probe_suspect(now, suspect.identity);
        }
    }

    /// Handles the timeout of a suspicion.
    pub(super) fn suspicion_due(&mut self, now: Instant, id: Id) {
        let attention = self.timers.run_time(now);
        let Some(entry) = self.entries.get(&id) else {
            return;
        };
        // The suspicion may have been refuted or confirmed in the meantime.
        if let Liveness::Suspect(suspicion) = &entry.liveness
            && suspicion.deadline() <= attention
        {
            if suspicion.lacks_confirmations() {
                self.metrics.degraded_timeout.increment(1);
            }
            let down =
                Down { identity: entry.identity, incarnation: entry.incarnation, left: false };
            self.handle_down(now, down);
        }
    }

    /// Handles an update that a member is down or has left.
    pub(super) fn handle_down(&mut self, now: Instant, down: Down) {
        let id = down.identity.id;
        if id == self.local.identity.id {
            return self.handle_down_self(now, down);
        }
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        let is_newer = down.identity.is_newer_than(&entry.identity);
        if !is_newer && down.identity != entry.identity {
            return;
        }
        if !is_plausible(down.identity.generation, entry.identity.generation) {
            return;
        }
        if is_newer && down.identity.address != entry.identity.address && !entry.has_released_name()
        {
            // This is about a member that never got the name.
            return;
        }
        if let Liveness::Down { left, .. } = &mut entry.liveness {
            if !down.left || *left {
                entry.identity = down.identity;
                // The core can remove only the identity that it was given last.
                self.core_update(now, down.identity, down.incarnation, foca::State::Down);
                return;
            }
            *left = true;
        }
        entry.identity = down.identity;
        entry.incarnation = down.incarnation;
        let was_down = entry.liveness.is_down();
        let list_index = entry.list_index;
        let to = entry.identity.address;
        let will_refute = !down.left && !entry.is_leaving();
        if !was_down {
            entry.liveness = Liveness::Down { since: now, left: down.left };
            self.remove_from_list(list_index, false);
            let list_index = self.add_to_list(id, true);
            if let Some(entry) = self.entries.get_mut(&id) {
                entry.list_index = list_index;
            }
        }
        self.core_update(now, down.identity, down.incarnation, foca::State::Down);
        let item = Item::Down(down);
        self.broadcast(Subject::Member(id), &item);
        if will_refute {
            self.notify_down_until = now + self.timing.gossip_to_dead;
            let delay = self.timing.gossip_interval * (1 + 2 * log10_ceil(self.size()));
            let due = self.timers.run_time(now) + delay;
            self.timers.schedule_run(due, TimerEvent::RefutationTimeout(down.identity));
            // An alive member rejoins at once, so a few members notify it without delay.
            let others = u32::try_from(self.size()).unwrap_or(u32::MAX);
            if self.rng.random_ratio(others.min(3), others) {
                self.send_sections(to, &item.encode());
            }
        }
        self.update_status(now, id);
    }

    /// Marks a member as failed if it didn't refute that it is down.
    pub(super) fn refutation_timeout(&mut self, now: Instant, identity: Identity) {
        let Some(entry) = self.entries.get(&identity.id) else {
            return;
        };
        let is_alive = matches!(entry.status, Status::Alive | Status::Leaving);
        if entry.identity == identity && entry.liveness.is_down() && is_alive {
            self.set_status(now, identity.id, Status::Failed);
        }
    }

    /// Handles a forced leave.
    pub(super) fn handle_leave(&mut self, now: Instant, leave: Leave) {
        self.witness_member_time(leave.time);
        let until = (leave.generation, leave.revision);
        if leave.id == self.local.identity.id {
            let own = (self.local.identity.generation, self.local.record.revision);
            if self.local.leave_phase == LeavePhase::NotLeaving && until >= own {
                // A new record is enough: a forced leave applies only to the record that the others know.
                self.change_record(|_| {});
            }
            return;
        }
        let Some(entry) = self.entries.get_mut(&leave.id) else {
            return;
        };
        let known = (entry.record_generation, entry.record.revision);
        if until < known || entry.is_force_left() {
            return;
        }
        // The leave is limited to the known record and broadcast so. It can't apply to records that the member
        // has yet to make.
        entry.force_left = Some(known);
        let leave = Leave { generation: known.0, revision: known.1, ..leave };
        self.broadcast(Subject::Leave(leave.id), &Item::Leave(leave));
        self.update_status(now, leave.id);
        // The event that prunes the member may have overtaken its leave.
        if self.entries.get(&leave.id).is_some_and(|entry| self.was_pruned(&entry.record.name)) {
            self.prune(leave.id);
        }
    }

    /// Handles a user event, whether local, gossiped or from a sync.
    pub(super) fn handle_user_event(&mut self, event: UserEvent) {
        if event.ltime >= LTIME_MAX || event.ltime > self.clocks.event + LTIME_STEP_MAX {
            return;
        }
        self.clocks.event = self.clocks.event.max(event.ltime + 1);
        let key = event_key(&event);
        let is_too_old = event.ltime < self.events_from
            || event.ltime + (EVENTS_REMEMBERED as u64) < self.clocks.event;
        if is_too_old || self.events.contains_key(&key) {
            return;
        }
        self.events.insert(key, event.clone());
        while self.events.len() > EVENTS_REMEMBERED {
            if let Some((oldest, _)) = self.events.pop_first() {
                // Events that old can't be recognized as duplicates any more, so they are ignored.
                self.events_from = self.events_from.max(oldest.ltime + 1);
            }
        }
        let subject = Subject::User(key.ltime, key.hash);
        self.broadcast(subject, &Item::User(event.clone()));
        if event.name == crate::legacy::PRUNE {
            self.prune(Id::of(&String::from_utf8_lossy(&event.payload)));
        } else {
            self.outputs.push(Output::Event(event));
        }
    }

    /// Whether a recent event has pruned this name. A sync with a member that missed it must not bring it back.
    pub(super) fn was_pruned(&self, name: &str) -> bool {
        self.events
            .values()
            .any(|event| event.name == crate::legacy::PRUNE && event.payload == name.as_bytes())
    }

    fn prune(&mut self, id: Id) {
        if self.entries.get(&id).is_some_and(|entry| entry.status == Status::Left) {
            self.remove_member(id);
        }
    }

    pub(super) fn witness_member_time(&mut self, time: u64) {
        if time < LTIME_MAX && time <= self.clocks.member + LTIME_STEP_MAX {
            self.clocks.member = self.clocks.member.max(time + 1);
        }
    }

    // Updates about this member itself.

    /// Refutes a suspicion about this member with a new incarnation.
    fn refute(&mut self, now: Instant, suspect: Suspect) {
        if suspect.identity != self.local.identity
            || suspect.incarnation < self.local.incarnation
            || self.local.leave_phase > LeavePhase::SpreadingIntent
        {
            return;
        }
        tracing::debug!("refuting a suspicion about this member");
        self.degrade_health(1);
        self.core_update(now, suspect.identity, suspect.incarnation, foca::State::Suspect);
        if suspect.identity == self.local.identity {
            self.local.incarnation = suspect.incarnation.saturating_add(1);
        }
        self.announce();
        // Notify the member that suspects this one first.
        if let Some(entry) = self.entries.get(&suspect.from) {
            let to = entry.identity.address;
            self.send_with_updates(to, Item::Alive(self.local_alive()).encode().to_vec());
        }
    }

    /// Handles an update that this member is down.
    fn handle_down_self(&mut self, now: Instant, down: Down) {
        if self.local.leave_phase > LeavePhase::SpreadingIntent {
            return;
        }
        let own = self.local.identity;
        if down.identity == own
            || (down.identity.generation > own.generation
                && is_plausible(down.identity.generation, own.generation))
        {
            tracing::info!("other members declared this member down; rejoining");
            self.renew_identity(now, down.identity.generation);
        }
    }

    /// Introduces this member to one that reports an earlier generation of it as down.
    ///
    /// The sender has missed the broadcast of the new generation, and doesn't probe a member that is down.
    pub(super) fn correct_outdated_down(
        &mut self,
        now: Instant,
        from: std::net::SocketAddr,
        down: Down,
    ) {
        let own = self.local.identity;
        if down.identity.id == own.id
            && down.identity.generation < own.generation
            && self.local.leave_phase <= LeavePhase::SpreadingIntent
        {
            self.introduce_self(now, from);
        }
    }

    /// Handles an update that a member with this member's name is alive.
    fn handle_alive_self(&mut self, now: Instant, alive: &Alive) {
        if self.local.leave_phase > LeavePhase::SpreadingIntent {
            return;
        }
        let own = self.local.identity;
        if !is_plausible(alive.identity.generation, own.generation) {
            return;
        }
        if alive.identity.address != own.address {
            if alive.identity.is_newer_than(&own) || !self.local.has_name_conflict {
                self.handle_own_name_conflict(now, alive);
            }
            return;
        }
        let is_other = alive.identity == own
            && ((alive.incarnation, alive.record.revision)
                > (self.local.incarnation, self.local.record.revision)
                || (alive.record.revision == self.local.record.revision
                    && *alive.record != *self.local.record));
        if is_other || alive.identity.generation > own.generation {
            // The update is about an earlier run of this member, which the others still treat as the current
            // one.
            self.renew_identity(now, alive.identity.generation);
        }
    }

    /// Handles the conflict with another member that uses this member's name.
    fn handle_own_name_conflict(&mut self, now: Instant, alive: &Alive) {
        if !self.local.has_name_conflict {
            if self.name_conflict_log.record(now).is_some() {
                tracing::error!(
                    name = self.local.record.name,
                    theirs = %alive.identity.address,
                    "another member uses the same name as this member"
                );
            }
            self.local.has_name_conflict = true;
            let (claims, last) = self.local.claims;
            let is_over = now.saturating_duration_since(last) > CLAIM_RESET;
            let claims = if is_over { 0 } else { claims };
            self.local.claims = (claims + 1, now);
            let delay = CLAIM_INTERVAL * 2u32.pow(claims.min(CLAIM_DOUBLINGS));
            self.timers.schedule_wall(now + delay, TimerEvent::ReclaimName);
        }
        if alive.identity.generation > self.local.identity.generation {
            // The others would otherwise treat this member's lower generation as outdated.
            self.renew_identity(now, alive.identity.generation);
        }
    }

    /// Handles the conflict of two other members with the same name. The first one keeps it.
    fn handle_name_conflict(&mut self, now: Instant, newcomer: &Alive, id: Id) {
        let Some(entry) = self.entries.get(&id) else {
            return;
        };
        let holder = Item::Alive(entry.alive());
        let ours = entry.identity.address;
        self.outputs.push(Output::NameConflict(crate::NameConflict {
            name: newcomer.record.name.clone(),
            holder: ours,
            claimant: newcomer.identity.address,
            noticed: now,
        }));
        if self.first_refusal(id) {
            tracing::warn!(
                name = newcomer.record.name,
                %ours,
                theirs = %newcomer.identity.address,
                "two members use the same name"
            );
        }
        if self.unknown_replies.allows(now) {
            self.send_sections(newcomer.identity.address, &holder.encode());
        }
    }

    fn is_admitted(&mut self, alive: &Alive) -> bool {
        let shown = PublishedMember {
            record: Arc::clone(&alive.record),
            address: alive.identity.address,
            status: Status::Alive,
            since: self.local.since,
        };
        match (self.admit)(&shown.member()) {
            Ok(()) => true,
            Err(reason) => {
                if self.first_refusal(alive.identity.id) {
                    tracing::warn!(reason, "refused to add a member to the pool");
                }
                false
            }
        }
    }

    /// Records a refusal. Returns whether it is the first one of this member.
    fn first_refusal(&mut self, id: Id) -> bool {
        if self.logged_refusals.len() >= REFUSED_REMEMBERED {
            self.logged_refusals.pop_first();
        }
        self.logged_refusals.insert(id)
    }

    /// Introduces this member to one that doesn't know it, at a limited rate.
    ///
    /// A known member that asks may have restarted unnoticed and reused the version of its record. It also gets
    /// the record that is known here, and begins a new generation if that is from its earlier run.
    pub(super) fn handle_who_are_you(&mut self, now: Instant, from: std::net::SocketAddr) {
        if !self.unknown_replies.allows(now) {
            return;
        }
        self.send_sections(from, &Item::Alive(self.local_alive()).encode());
        let is_sender =
            |entry: &&Entry| entry.identity.address == from && !entry.liveness.is_down();
        if let Some(known) = self.entries.values().find(is_sender).map(Entry::alive) {
            self.send_sections(from, &Item::Alive(known).encode());
        }
    }

    /// Sends the known state of a member to an address that uses an outdated identity of it.
    pub(super) fn send_state(&mut self, now: Instant, id: Id, to: std::net::SocketAddr) {
        if let Some(entry) = self.entries.get(&id) {
            let item = self.state_item(entry);
            // A `Down` is shorter than the request, so it needs no rate limit.
            if matches!(item, Item::Down(_)) || self.unknown_replies.allows(now) {
                self.send_sections(to, &item.encode());
            }
        }
    }
}
