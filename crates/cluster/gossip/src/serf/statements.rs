//! memberlist's statements that a member is alive, suspected or dead.
//!
//! The higher incarnation wins, and then the worse state. Only a member raises its own incarnation.

use std::net::SocketAddr;

use tokio::time::Instant;

use super::intents::LeavePhase;
use super::members::{Entry, Liveness};
use super::message::{Accusation, Alive, Message};
use super::tags::Record;
use super::verdicts::PendingDeath;
use super::{Pool, Timer};
use crate::config::PoolKind;
use crate::error::SyncError;
use crate::id::Id;
use crate::limits::{CLAIM_DOUBLINGS, CLAIM_INTERVAL, CLAIM_RESET, MEMBERS_MAX, is_plausible};
use crate::member::Status;
use crate::name_conflict::NameConflict;
use crate::output::Output;
use crate::published::PublishedMember;
use crate::queue::Subject;
use crate::suspicion::Suspicion;

impl Pool {
    /// Returns the record of a member that may be in this pool.
    pub(super) fn admit(&self, alive: &Alive<'_>) -> Result<Record, SyncError> {
        let (record, label) = Record::of(alive);
        if let Some(label) = label.filter(|it| *it != self.config.label) {
            return Err(SyncError::OtherPool(label));
        }
        let shown = PublishedMember {
            record: record.profile.clone(),
            address: alive.address,
            status: Status::Alive,
            since: self.local.since,
        };
        (self.config.admit)(&shown.member()).map(|()| record).map_err(SyncError::Refused)
    }

    /// Handles the statement that a member is alive. `may_enter` permits the first of HashiCorp's agents.
    pub(super) fn handle_alive(
        &mut self,
        now: Instant,
        id: Id,
        alive: &Alive<'_>,
        may_enter: bool,
    ) {
        if id == self.id {
            return self.handle_alive_self(now, alive);
        }
        let known = self.members.get(id);
        match known {
            _ if !is_plausible(alive.incarnation, known.map_or(0, |it| it.incarnation)) => return,
            None if self.members.len() >= MEMBERS_MAX => return,
            Some(it) if self.succeeds(alive, it) => {}
            Some(it) if it.address != alive.address && !it.is_gone() => {
                if self.has_identity_of(alive, it) {
                    return self.check_move(now, id, alive);
                }
                return self.handle_name_conflict(now, id, alive);
            }
            // It may have restarted in a pool whose other members have forgotten its incarnation.
            Some(it) if it.is_down() && alive.incarnation <= it.incarnation => {
                return self.notify_dead(now, id, alive.address);
            }
            Some(it) if self.is_of_other_run(alive, it) => return self.notify_outdated(now, id),
            Some(it) if alive.incarnation <= it.incarnation => return,
            _ => {}
        }
        self.accept_alive(now, id, alive, may_enter);
    }

    /// Replaces what is known of a member, unless this pool refuses it. Returns whether it did.
    pub(super) fn accept_alive(
        &mut self,
        now: Instant,
        id: Id,
        alive: &Alive<'_>,
        may_enter: bool,
    ) -> bool {
        let known = self.members.get(id);
        let unchanged =
            known.filter(|it| it.record.alive(alive.address, alive.incarnation) == *alive);
        let record = match unchanged.map_or_else(|| self.admit(alive), |it| Ok(it.record.clone())) {
            Ok(record) if self.is_refused(&record) => {
                if !self.is_withdrawn && self.logs.refused_member.record(now).is_some() {
                    tracing::warn!(
                        "ignoring member '{}', which is a revoked node",
                        record.profile.name
                    );
                }
                return false;
            }
            Ok(record) if may_enter || !record.profile.is_hashicorp => record,
            Ok(_) => return false,
            Err(reason) => {
                if self.logs.refused_member.record(now).is_some() {
                    tracing::warn!(%reason, "refused to add a member to the pool");
                }
                return false;
            }
        };
        let before = self.take_member(id);
        let kept = before.as_ref().filter(|it| !it.is_gone());
        let (status, since) = kept.map_or((Status::Alive, now), |it| (it.status, it.since));
        let intent_time = before.as_ref().map_or(0, |it| it.intent_time);
        let (address, incarnation) = (alive.address, alive.incarnation);
        self.members.insert(
            id,
            Entry {
                record,
                address,
                incarnation,
                raised: self.timers.run_time(now),
                liveness: Liveness::Alive,
                status,
                since,
                intent_time,
            },
        );
        self.broadcast(Subject::Member(id), &Message::Alive(*alive));
        self.publish(id);
        if before.is_none_or(|it| it.is_down()) {
            self.add_to_probes(now, id);
            self.count_join(now);
        }
        true
    }

    /// Takes a member out of the table, and ends its suspicion.
    pub(super) fn take_member(&mut self, id: Id) -> Option<Entry> {
        let entry = self.members.take(id)?;
        if let Liveness::Suspect(suspected) = &entry.liveness {
            self.timers.cancel(suspected.1);
            self.outdating.note_suspicion(id, None);
        }
        Some(entry)
    }

    pub(super) fn handle_suspect(&mut self, now: Instant, suspect: Accusation<'_>) {
        let (id, from) = (Id::of(suspect.name), Id::of(suspect.from));
        if id == self.id {
            return self.refute(now, suspect);
        }
        let (timing, size, run_time) = (self.timing(), self.size(), self.timers.run_time(now));
        // Locks wait for a verdict in the LAN pool. HashiCorp's agents act on one without a check.
        let is_urgent = self.config.kind == PoolKind::Lan && !self.members.has_hashicorp();
        let check = self.verdict_delay() * u32::from(is_urgent);
        // This member's own suspicions last longer while its health score is above 0.
        let stretch = if from == self.id { self.prober.health + 1 } else { 1 };
        let Some(entry) =
            self.members.get_mut(id).filter(|it| counts(suspect, it) && !it.is_down())
        else {
            return;
        };
        let was_alive = matches!(entry.liveness, Liveness::Alive);
        let suspicion = match &mut entry.liveness {
            Liveness::Suspect(it) if suspect.incarnation == entry.incarnation => {
                if !it.0.confirm(from) {
                    return;
                }
                it.0.clone()
            }
            _ => Suspicion::new(&timing, size, stretch, check, from, run_time),
        };
        let timer = self.timers.schedule_run(suspicion.deadline(), Timer::Suspicion(id));
        self.outdating.note_suspicion(id, Some(&suspicion));
        if let Liveness::Suspect(before) =
            std::mem::replace(&mut entry.liveness, Liveness::Suspect(Box::new((suspicion, timer))))
        {
            self.timers.cancel(before.1);
        }
        entry.incarnation = suspect.incarnation;
        let to = entry.address;
        self.broadcast(Subject::Suspicion(id, from), &Message::Suspect(suspect));
        if from == self.id {
            self.send(to, &[Message::Suspect(suspect)]);
        } else if was_alive {
            self.probe_suspect(now, id);
        }
        if !was_alive {
            self.outdate_verdicts(now);
        }
    }

    /// Makes this member's own statement about another, at the known incarnation or at least the given one.
    pub(super) fn accuse(
        &mut self,
        now: Instant,
        id: Id,
        incarnation: u32,
        handle: fn(&mut Self, Instant, Accusation<'_>),
    ) {
        if let Some(entry) = self.members.get(id) {
            let (accused, own) = (entry.record.profile.clone(), self.local.record.profile.clone());
            handle(
                self,
                now,
                Accusation {
                    name: &accused.name,
                    incarnation: incarnation.max(entry.incarnation),
                    from: &own.name,
                },
            );
        }
    }

    pub(super) fn suspicion_timeout(&mut self, now: Instant, id: Id) {
        if let Some(Liveness::Suspect(suspected)) = self.members.get(id).map(|it| &it.liveness) {
            self.metrics.degraded_timeout.increment(suspected.0.lacks_confirmations().into());
            self.accuse(now, id, 0, Self::handle_dead);
        }
    }

    pub(super) fn handle_dead(&mut self, now: Instant, dead: Accusation<'_>) {
        let (id, has_left) = (Id::of(dead.name), dead.name == dead.from);
        if id == self.id {
            self.note_departure();
            return self.refute(now, dead);
        }
        if has_left {
            self.complete_move_after_leave(now, id, dead.incarnation);
        }
        let is_news = |it: &Entry| {
            counts(dead, it)
                && (!it.is_down() || (has_left && matches!(it.liveness, Liveness::Dead)))
        };
        let Some(mut entry) =
            self.members.get(id).is_some_and(is_news).then(|| self.take_member(id)).flatten()
        else {
            return;
        };
        entry.incarnation = dead.incarnation;
        entry.liveness = if has_left { Liveness::Left } else { Liveness::Dead };
        let is_final = has_left || entry.status == Status::Leaving;
        self.members.insert(id, entry);
        self.broadcast(Subject::Member(id), &Message::Dead(dead));
        if is_final {
            return self.set_status(now, id, Status::Left);
        }
        let notice = self.config.timing.gossip_to_dead;
        self.notify_dead_until = now + notice;
        let deferred_until = self.timers.run_time(now) + notice;
        self.check_verdict(
            now,
            PendingDeath { member: id, incarnation: dead.incarnation, deferred_until },
        );
    }

    pub(super) fn set_status(&mut self, now: Instant, id: Id, status: Status) {
        let entry = if id == self.id { Some(&mut self.local) } else { self.members.get_mut(id) };
        if let Some(entry) = entry.filter(|it| it.status != status) {
            (entry.status, entry.since) = (status, now);
            self.publish(id);
        }
    }

    /// Tells an address that a member counts as dead here, so that the member can refute that.
    pub(super) fn notify_dead(&mut self, now: Instant, id: Id, to: SocketAddr) {
        if let Some(entry) = self.members.get(id).filter(|_| self.unknown_replies.allows(now)) {
            let dead = Accusation {
                name: entry.name(),
                incarnation: entry.incarnation,
                from: &self.config.name,
            };
            let message = self.encode(&Message::Dead(dead));
            self.send_encoded(to, &[message]);
        }
    }

    /// Returns whether a statement that doesn't outdate the known one is from another run of that member.
    ///
    /// One run has one set of tags for each incarnation, and one identity for all of them.
    fn is_of_other_run(&self, alive: &Alive<'_>, known: &Entry) -> bool {
        if alive.incarnation > known.incarnation || alive.meta == &*known.record.meta {
            return false;
        }
        alive.incarnation == known.incarnation
            || (self.identity_of(known).is_some() && !self.has_identity_of(alive, known))
    }

    /// Shows a member what may be the statement of its earlier run. Only it can outdate that.
    fn notify_outdated(&mut self, now: Instant, id: Id) {
        if let Some(entry) = self.members.get(id).filter(|_| self.unknown_replies.allows(now)) {
            self.send_encoded(entry.address, &[self.encode(&Message::Alive(entry.alive()))]);
        }
    }

    /// Broadcasts that this member is alive, with an incarnation above its own and the given one.
    pub(super) fn announce(&mut self, above: u32) {
        if self.leave_phase <= LeavePhase::SpreadingIntent {
            self.local.incarnation = self.local.incarnation.max(above).saturating_add(1);
            self.queue
                .push(Subject::Member(self.id), self.encode(&Message::Alive(self.local.alive())));
        }
    }

    /// Answers the statement that this member is suspected or dead.
    fn refute(&mut self, now: Instant, accusation: Accusation<'_>) {
        if self.leave_phase > LeavePhase::SpreadingIntent || self.has_name_conflict {
            return;
        }
        if counts(accusation, &self.local) {
            tracing::debug!("refuting that this member is suspected or dead");
            self.prober.degrade(1, &self.config.timing);
            self.announce(accusation.incarnation);
        }
        // The accuser may have missed an earlier refutation, and doesn't probe a dead member.
        if let Some(accuser) =
            self.members.get(Id::of(accusation.from)).filter(|_| self.unknown_replies.allows(now))
        {
            self.send_encoded(accuser.address, &[self.encode(&Message::Alive(self.local.alive()))]);
        }
    }

    fn handle_alive_self(&mut self, now: Instant, alive: &Alive<'_>) {
        if !is_plausible(alive.incarnation, self.local.incarnation) {
            return;
        }
        if alive.address != self.local.address {
            self.outputs.push(Output::Namesake(alive.address));
        }
        if alive.address != self.local.address && self.has_identity_of(alive, &self.local) {
            self.check_move(now, self.id, alive);
        } else if alive.address != self.local.address {
            self.handle_own_name_conflict(now, alive);
        } else if alive.incarnation >= self.local.incarnation && *alive != self.local.alive() {
            // The others still take an earlier run of this member for the current one.
            self.announce(alive.incarnation);
        }
    }

    pub(super) fn handle_own_name_conflict(&mut self, now: Instant, alive: &Alive<'_>) {
        self.local.incarnation = self.local.incarnation.max(alive.incarnation);
        if std::mem::replace(&mut self.has_name_conflict, true) {
            return;
        }
        if self.logs.own_name.record(now).is_some() {
            tracing::error!(name = alive.name, theirs = %alive.address, "another member uses the same name as this member");
        }
        self.schedule_reclaim(now);
    }

    /// Sets the timer of the next claim of this member's name, unless it is set.
    pub(super) fn schedule_reclaim(&mut self, now: Instant) {
        if std::mem::replace(&mut self.is_reclaim_scheduled, true) {
            return;
        }
        let (claims, last) = self.claims;
        let claims = if now.saturating_duration_since(last) > CLAIM_RESET { 0 } else { claims };
        self.claims = (claims + 1, now);
        self.timers.schedule_wall(
            now + CLAIM_INTERVAL * 2u32.pow(claims.min(CLAIM_DOUBLINGS)),
            Timer::ReclaimName,
        );
    }

    /// Claims this member's name again, since the other member may be down by now.
    pub(super) fn reclaim_name(&mut self, now: Instant) {
        (self.has_name_conflict, self.is_reclaim_scheduled) = (false, false);
        self.announce(0);
        self.sync_with_random_member(now);
    }

    /// Handles the conflict of two other members with the same name. The first one keeps it.
    pub(super) fn handle_name_conflict(&mut self, now: Instant, id: Id, claim: &Alive<'_>) {
        // Statements from before a move are still about.
        let Some(entry) =
            self.members.get(id).filter(|it| !it.is_down() && claim.incarnation > it.incarnation)
        else {
            return;
        };
        let (holder, claimant) = (entry.address, claim.address);
        self.outputs.push(Output::NameConflict(NameConflict {
            name: claim.name.to_owned(),
            holder,
            claimant,
            noticed: now,
        }));
        if self.logs.refused_member.record(now).is_some() {
            tracing::warn!(name = claim.name, ours = %holder, theirs = %claimant, "two members use the same name");
        }
        if self.unknown_replies.allows(now) {
            self.send_encoded(claimant, &[self.encode(&Message::Alive(entry.alive()))]);
        }
    }
}

/// Whether an accusation is about a member's current incarnation, or a plausible later one.
const fn counts(accusation: Accusation<'_>, entry: &Entry) -> bool {
    accusation.incarnation >= entry.incarnation
        && is_plausible(accusation.incarnation, entry.incarnation)
}
