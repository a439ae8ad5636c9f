//! Defences against the verdicts that cross over when a partition ends: each side has declared the other dead.
//!
//! This member checks a verdict before it publishes it. HashiCorp's agents believe one at once, unless they know a higher
//! incarnation. So with them in the pool, each side raises its incarnations while the partition lasts.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use tokio::time::Instant;

use super::message::{Accusation, Message};
use super::state::SwimState;
use super::{Pool, Timer};
use crate::id::Id;
use crate::member::Status;
use crate::rate_limit::RateLimit;
use crate::suspicion::{Suspicion, log10_ceil};

/// A partition is assumed when one member in so many is suspected by two others. If they have really failed, the statements about them
/// are about a fifth of those that the assumption adds.
const PARTITION_SHARE: usize = 20;

/// The time with fewer suspicions before the next such assumption, so that a pool under strain is not strained further.
const CALM: Duration = Duration::from_secs(30);

/// The least time between two state exchanges with members that don't refute.
const INQUIRY_INTERVAL: Duration = Duration::from_secs(2);

/// The number of HashiCorp's agents that are prompted in one round of gossip.
const PROMPTS_MAX: usize = 64;

/// The statement that a member is dead, while it isn't published yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct PendingDeath {
    pub(super) member: Id,
    pub(super) incarnation: u32,
    /// The time on the run clock from which acks no longer defer it.
    pub(super) deferred_until: Instant,
}

/// The raising of incarnations during a partition.
#[derive(Debug)]
pub(super) struct Outdating {
    /// The members that several others suspect, and since when.
    confirmed: BTreeMap<Id, Instant>,
    /// When the suspicions last looked like a partition.
    last_alarm: Option<Instant>,
    /// HashiCorp's agents that are still to be prompted, with the incarnation that the other side knows.
    waiting: Vec<(Id, u32)>,
    inquiries: RateLimit,
}

impl Outdating {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            confirmed: BTreeMap::new(),
            last_alarm: None,
            waiting: Vec::new(),
            inquiries: RateLimit::new(INQUIRY_INTERVAL, 1, now),
        }
    }

    /// Records the current suspicion of a member, or its end.
    pub(super) fn note_suspicion(&mut self, id: Id, suspicion: Option<&Suspicion>) {
        match suspicion.filter(|it| it.is_confirmed()) {
            Some(suspicion) => self.confirmed.insert(id, suspicion.started()),
            None => self.confirmed.remove(&id),
        };
    }
}

impl Pool {
    /// Pings the subject of a verdict, which tells it of the verdict, and gives it time to refute that.
    pub(super) fn check_verdict(&mut self, now: Instant, verdict: PendingDeath) {
        if self.is_pending(verdict) {
            self.ping_dead(verdict, self.timers.run_time(now) + self.verdict_delay());
        }
    }

    /// Returns the time that the subject of a verdict has to refute it.
    pub(super) fn verdict_delay(&self) -> Duration {
        self.config.timing.gossip_interval * (1 + 2 * log10_ceil(self.size()))
    }

    /// Handles an ack of a verdict's subject. It runs, so its refutation is on its way.
    pub(super) fn defer_verdict(&mut self, now: Instant, verdict: PendingDeath) {
        let run_time = self.timers.run_time(now);
        if run_time < verdict.deferred_until {
            let due = run_time + self.timing().probe_interval;
            self.timers.schedule_run(due, Timer::PendingDeath(verdict));
            // All of our members check a verdict, and three inquiries suffice.
            let ours = u32::try_from(self.size() - self.members.hashicorp()).unwrap_or(u32::MAX);
            if self.rng.random_ratio(ours.min(3), ours) {
                self.await_refutation(now, verdict.member, verdict.incarnation);
            }
        } else {
            self.publish_verdict(now, verdict);
        }
    }

    pub(super) fn publish_verdict(&mut self, now: Instant, verdict: PendingDeath) {
        if self.is_pending(verdict) && !self.complete_move(now, verdict.member, None) {
            self.set_status(now, verdict.member, Status::Failed);
        }
    }

    fn is_pending(&self, verdict: PendingDeath) -> bool {
        self.members.get(verdict.member).is_some_and(|it| {
            it.is_down() && !it.is_gone() && it.incarnation == verdict.incarnation
        })
    }

    /// Outdates the verdicts that the other side is about to reach, if the suspicions look like a partition.
    ///
    /// After a partition every member has to refute them anyway, so this only does it earlier.
    pub(super) fn outdate_verdicts(&mut self, now: Instant) {
        let partition_min = self.size().div_ceil(PARTITION_SHARE).max(2);
        if !self.members.has_hashicorp()
            || self.outdating.confirmed.len() < partition_min
            || self.outdating.last_alarm.replace(now).is_some_and(|last| now < last + CALM)
        {
            return;
        }
        let Some(&began) = self.outdating.confirmed.values().min() else { return };
        self.spread_by_syncs(now);
        self.announce(0);
        // Another of our members may have prompted some already.
        let waiting = self.members.iter().filter(|(_, it)| it.is_hashicorp() && it.raised < began);
        self.outdating.waiting = waiting.map(|(id, it)| (id, it.incarnation)).collect();
        self.outdating.waiting.shuffle(&mut self.rng);
    }

    /// Makes some of HashiCorp's agents raise their incarnations, by a suspicion that only its subject gets.
    pub(super) fn prompt_refutations(&mut self) {
        for _ in 0..PROMPTS_MAX {
            let Some((id, incarnation)) = self.outdating.waiting.pop() else { return };
            if let Some(entry) = self.members.get(id)
                && (entry.state(), entry.incarnation) == (SwimState::Alive, incarnation)
            {
                let suspect =
                    Accusation { name: entry.name(), incarnation, from: &self.config.name };
                self.send_encoded(entry.address, &[self.encode(&Message::Suspect(suspect))]);
            }
        }
    }

    /// Notes that a member has acked a ping, which has told it of any accusation.
    pub(super) fn await_refutation(&mut self, now: Instant, id: Id, incarnation: u32) {
        if self.members.get(id).is_some_and(|it| it.is_hashicorp())
            && self.is_accused(id, incarnation)
        {
            let due = self.timers.run_time(now) + self.timing().probe_timeout;
            self.timers.schedule_run(due, Timer::Inquiry(id, incarnation));
        }
    }

    /// Exchanges the state with one of HashiCorp's agents that acks and doesn't refute. It ignores an accusation of an
    /// incarnation that it has raised already, and the news of that may have been lost.
    pub(super) fn inquire(&mut self, now: Instant, id: Id, incarnation: u32) {
        if self.is_accused(id, incarnation) && self.outdating.inquiries.allows(now) {
            self.sync_with(now, id);
        }
    }

    fn is_accused(&self, id: Id, incarnation: u32) -> bool {
        let entry = self.members.get(id);
        entry.is_some_and(|it| it.state() != SwimState::Alive && it.incarnation == incarnation)
    }

    /// Tells the sender of an outdated accusation what it has missed. One of HashiCorp's agents would act on it.
    pub(super) fn correct_accuser(
        &mut self,
        now: Instant,
        from: SocketAddr,
        accusation: Accusation<'_>,
    ) {
        if self.members.has_hashicorp()
            && self.members.is_at(from)
            && let Some(entry) = self.members.get(Id::of(accusation.name))
            && entry.state() == SwimState::Alive
            && entry.incarnation > accusation.incarnation
            && self.unknown_replies.allows(now)
        {
            self.send_encoded(from, &[self.encode(&Message::Alive(entry.alive()))]);
        }
    }
}
