//! The schedule of one destination. Each has its own loop, so one that fails or hangs delays no other.
//!
//! After any failure there is one step: look at the store again, remove what has expired, and save to it alone.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use client::CheckStatus;
use futures::FutureExt as _;
use futures::future::OptionFuture;
use model::backup::Problem;
use tokio::time::{Instant, sleep, sleep_until};

use super::health::{self, SnapshotHealth};
use super::leader_lock::LeaderLock;
use super::observe::Found;
use super::save::{self, Fresh, SaveError, Saver};
use super::service::CheckKind;
use super::take::Ticket;
use super::takeover::{self, Observation, Takeover};
use super::term::{self, DestinationState, LeadershipEnd, Term};
use super::{DestinationOutcome, Outcome, Saved, keys, metrics, schedule};
use backup::Name;
use backup::stores::StoreError;

/// How long a destination may take to respond to a new leader before its check says so, and before that is an alarm.
const SLOW_TAKEOVER: Duration = Duration::from_secs(5);
const SILENT_TAKEOVER: Duration = Duration::from_secs(30);

/// A destination during one term.
pub(super) struct SnapshotLoop<'a, 't, 's> {
    saver: &'t mut Saver<'a>,
    term: &'t Term<'s>,
    /// Whether the next step begins with a look at the store.
    must_look: bool,
    /// When a failed step is repeated.
    retry_at: Option<Instant>,
    failing_since: Option<Instant>,
    /// The newest snapshot that the schedule has taken into account.
    seen: Option<Name>,
    /// The last snapshot, while it may not be in the store, or lacks its verification or its note.
    unsettled: Option<Box<Fresh>>,
    /// The last sync that had asked for a snapshot when the last one began.
    wish: u64,
}

impl<'a, 't, 's> SnapshotLoop<'a, 't, 's> {
    pub(super) fn new(saver: &'t mut Saver<'a>, term: &'t Term<'s>) -> Self {
        Self {
            saver,
            term,
            must_look: true,
            retry_at: None,
            failing_since: None,
            seen: None,
            unsettled: None,
            wish: 0,
        }
    }

    /// Saves snapshots until the term ends.
    pub(super) async fn run(mut self) -> LeadershipEnd {
        loop {
            match AssertUnwindSafe(Box::pin(self.step())).catch_unwind().await {
                Ok(Ok(())) => {}
                Ok(Err(end)) => {
                    return self.term.state.update(|it| it.end.get_or_insert(end).clone());
                }
                Err(_) => self.fail_at_store(Instant::now(), &super::panicked()),
            }
            self.update(|destination| destination.is_busy = false);
        }
    }

    /// Saves one snapshot, whatever the store has.
    pub(super) async fn run_once(mut self) -> Result<(), LeadershipEnd> {
        let (taker, place) = (self.saver.taker, self.saver.place);
        let ticket = taker.announce();
        drop(self.term.run(self.saver.find(self.term.reported)).await?);
        match self.term.run(keys::adopt(taker.client, taker.settings, place, true)).await? {
            Ok(()) => self.save(ticket, Instant::now()).await?,
            Err(error) => self.fail_at_store(Instant::now(), &error),
        }
        self.update(|destination| destination.is_busy = false);
        Ok(())
    }

    fn update<T>(&self, change: impl FnOnce(&mut DestinationState) -> T) -> T {
        self.term.state.update(|state| change(&mut state.destinations[self.saver.position]))
    }

    fn set_check(&self, kind: CheckKind, status: CheckStatus, text: &str) {
        self.term.set_check(self.saver.position, kind, Some((status, text.to_owned())));
    }

    async fn step(&mut self) -> Result<(), LeadershipEnd> {
        let (term, taker, place) = (self.term, self.saver.taker, self.saver.place);
        if !term.run(self.wait()).await? {
            return self.settle().await;
        }
        let (began, ticket) = (Instant::now(), taker.announce());
        let prepare = async {
            if self.must_look {
                return Box::pin(self.look()).await;
            }
            keys::adopt(taker.client, taker.settings, place, true).await.map(|()| true)
        };
        match term.run(prepare).await? {
            Ok(true) => return self.save(ticket, began).await,
            Ok(false) => drop(ticket),
            Err(error) => {
                self.fail_at_store(began, &error);
                return Ok(());
            }
        }
        (self.must_look, self.retry_at) = (false, None);
        self.settle().await
    }

    /// Waits until something is due, and returns whether that is more than a verification.
    async fn wait(&self) -> bool {
        let (state, position) = (&self.term.state, self.saver.position);
        if self.must_look {
            OptionFuture::from(self.retry_at.map(sleep_until)).await;
            return true;
        }
        let scheduled = async {
            while let Some(due) =
                state.get(|it| it.due(position)).filter(|due| Instant::now() < *due)
            {
                let moved = state.until(|it| (it.due(position) != Some(due)).then_some(()));
                let _ = tokio::time::timeout_at(due, moved).await;
            }
            state.update(|it| it.adopt_due(position));
        };
        let wanted = self.saver.taker.backup.map(|it| it.progress.wanted_base(position));
        let wish = self.saver.taker.backup.map(|it| it.progress.next_wish(self.wish));
        tokio::select! {
            biased;
            () = scheduled => true,
            Some(()) = OptionFuture::from(wish) => true,
            Some(()) = OptionFuture::from(self.retry_at.map(sleep_until)) => false,
            Some(()) = OptionFuture::from(wanted) => {
                tracing::info!("Saving a snapshot ahead of the schedule, as the base for changes");
                true
            }
        }
    }

    /// Looks at the store at the start of a term and after a failure, and returns whether it needs a snapshot.
    async fn look(&mut self) -> Result<bool, StoreError> {
        let (term, position, store) =
            (self.term, self.saver.position, self.saver.place.store.describe());
        let is_first = self.retry_at.is_none();
        let slow = async {
            sleep(SLOW_TAKEOVER).await;
            tracing::warn!("{store} has not responded within {SLOW_TAKEOVER:?}");
            let text = format!("this instance is now the leader, and waits for {store} to respond");
            term.set_check(position, CheckKind::Saving, Some((CheckStatus::Warning, text)));
            sleep(SILENT_TAKEOVER - SLOW_TAKEOVER).await;
            let alarm = Some(Problem::Silent { time: SILENT_TAKEOVER });
            term.reports.health.found(position, SnapshotHealth { id: None, alarm, contents: None });
            std::future::pending().await
        };
        tokio::select! {
            biased;
            needed = self.examine(is_first) => needed,
            never = slow, if is_first => never,
        }
    }

    async fn examine(&mut self, is_first: bool) -> Result<bool, StoreError> {
        let Saver { taker, place, .. } = *self.saver;
        let is_used = self.saver.has_saved().await;
        is_used.iter().for_each(|it| place.store.expect_backup(*it));
        let unconfirmed = self.unsettled.take().filter(|it| it.outcome.is_none());
        let found = match self
            .saver
            .find(unconfirmed.as_ref().map(|it| it.name.id).or(self.term.reported))
            .await
        {
            Err(error @ StoreError::Vanished { .. }) => return Err(error),
            found => found,
        };
        if let Ok(Found { newest, stored }) = &found {
            if let Some(error) = place.store.vanished().filter(|_| is_used == Some(true))
                && self.saver.is_foreign(stored).await
            {
                return Err(error);
            }
            let has = |name| *newest == Some(name) || stored.iter().any(|it| it.name == name);
            if let Some(fresh) = unconfirmed.filter(|it| has(it.name)) {
                tracing::warn!("Snapshot {} was saved in spite of the error", fresh.name.id);
                self.record_published(fresh);
                return Ok(false);
            }
        }
        keys::adopt(taker.client, taker.settings, place, true).await?;
        let anchor = match &found {
            Ok(found) if !is_first => self.saver.newest_own(&found.stored).await,
            Ok(_) | Err(_) => None,
        };
        let newest = found.as_ref().ok().and_then(|it| it.newest);
        if (is_first || newest > self.seen) && self.take_over(found, is_first).await {
            self.seen = newest;
            return Ok(false);
        }
        // The store may be full, and the rules may have changed.
        if let Some(anchor) = anchor
            && self.term.lock.confirm().await.is_ok()
        {
            let base = anchor.note.present().and_then(save::base);
            if let Some(error) = self.saver.rotate(anchor, base, &self.term.lock).await {
                tracing::debug!("cannot remove old snapshots: {error}");
            }
        }
        Ok(true)
    }

    /// Reports what the store has, and returns whether that is a snapshot of the last interval.
    async fn take_over(&mut self, found: Result<Found, StoreError>, is_first: bool) -> bool {
        let Saver { taker, place, position, .. } = *self.saver;
        let (observation, holds) = self.saver.observe(found).await;
        if matches!(observation, Observation::Snapshot { .. }) {
            place.store.expect_backup(taker.backup.is_some());
        }
        let (now, interval) = (taker.environment.clock.now(), taker.settings.interval);
        let Takeover { delay, saving, verified, snapshot_health } =
            takeover::plan(&place.store.describe().to_string(), &observation, now, interval);
        // An election may interrupt a server between a snapshot and its verification.
        let is_doubtful =
            matches!(self.term.lock, LeaderLock::NotRequired) && snapshot_health.alarm.is_some();
        let is_current = !delay.is_zero() && !is_doubtful;
        if is_first || is_current {
            self.saver.set_holds(&holds);
            self.report_held();
            self.term.reports.health.found(position, snapshot_health);
            self.term.set_check(position, CheckKind::Saving, Some(saving));
        }
        if is_current {
            self.term.set_check(position, CheckKind::Verified, verified);
            self.update(|destination| {
                (destination.covered, destination.failures, destination.missed) =
                    (Some((Instant::now(), Instant::now() + delay)), 0, 0)
            });
            self.failing_since = None;
        }
        is_current
    }

    async fn save(&mut self, mut ticket: Ticket<'a>, began: Instant) -> Result<(), LeadershipEnd> {
        self.update(|destination| destination.is_busy = true);
        self.unsettled = None;
        self.wish = self.saver.taker.backup.map_or(0, |it| it.progress.wish());
        loop {
            match Box::pin(self.saver.save(ticket, self.term)).await {
                Ok(fresh) => self.record_published(Box::new(fresh)),
                Err(SaveError::Ended(end)) => return Err(end),
                Err(SaveError::CutOff) => {
                    tracing::debug!(
                        "{} is slow, and gets a snapshot of its own",
                        self.saver.place.store.describe()
                    );
                    ticket = self.saver.taker.announce();
                    continue;
                }
                Err(SaveError::Servers(reason)) => self.fail(
                    Instant::now(),
                    &reason,
                    Problem::SnapshotFailed { why: reason.clone() },
                ),
                Err(SaveError::Store(error)) => self.fail_at_store(began, &error),
                Err(SaveError::MaybePublished(error, fresh)) => {
                    self.fail_at_store(began, &error);
                    self.unsettled = Some(fresh);
                    return Ok(());
                }
            }
            return self.settle().await;
        }
    }

    fn record_published(&mut self, fresh: Box<Fresh>) {
        let (&Fresh { name, began, ref taken, .. }, position) = (&*fresh, self.saver.position);
        let Saver { taker, place, .. } = *self.saver;
        (self.must_look, self.seen, self.saver.published) = (false, Some(name), Some(name.id));
        place.store.expect_backup(taker.backup.is_some());
        let outcome = self.outcome(Outcome::Unverified("not verified yet".to_owned()), None);
        self.term.state.update(|state| {
            // A snapshot ahead of the schedule leaves it as it is.
            if state.due(position).is_none_or(|due| due <= began) {
                state.destinations[position].covered =
                    Some((began, began + taker.settings.interval));
            }
            state.destinations[position].outcome = outcome;
            if state.saved.as_ref().is_none_or(|it| it.name < name) {
                tracing::info!("Saved snapshot {}", name.id);
                let received = taken.received.clone();
                state.saved =
                    Some(Saved { name, size: taken.size, received, destinations: Vec::new() });
            }
        });
        self.report_saved(&fresh);
        self.unsettled = Some(fresh);
    }

    fn outcome(&self, outcome: Outcome, conflict: Option<Problem>) -> Option<DestinationOutcome> {
        Some(DestinationOutcome {
            destination: self.saver.place.store.describe(),
            outcome,
            conflict,
        })
    }

    fn report_saved(&self, fresh: &Fresh) {
        let text = format!("saved snapshot {}, {} bytes", fresh.name.id, fresh.taken.size);
        self.set_check(CheckKind::Saving, CheckStatus::Passing, &text);
    }

    fn report_held(&self) {
        let held = self.saver.held.clone().map(|text| (CheckStatus::Warning, text));
        self.term.set_check(self.saver.position, CheckKind::Held, held);
    }

    /// Verifies and reports the last snapshot, and removes old ones. It is repeated until the snapshot is verified and noted.
    async fn settle(&mut self) -> Result<(), LeadershipEnd> {
        let Some(mut fresh) = self.unsettled.take() else { return Ok(()) };
        let (term, began, before) =
            (self.term, Instant::now(), (fresh.outcome.clone(), fresh.is_noted));
        // If the term ends here, the snapshot is kept, but old ones must not be removed any more.
        term.run(Box::pin(self.saver.verify(&mut fresh))).await?;
        if let Some(outcome) = fresh
            .outcome
            .as_ref()
            .filter(|it| (before.0.as_ref(), before.1) != (Some(it), fresh.is_noted))
        {
            self.report(&fresh, outcome, before.0.as_ref() != Some(outcome));
            term.run(Box::pin(self.saver.rotate_after(&fresh, &term.lock))).await?;
            self.report_held();
        }
        let is_settled = fresh.is_noted && fresh.outcome == Some(Outcome::Verified);
        if let Some(backup) = self.saver.taker.backup.filter(|_| is_settled && self.wish > 0) {
            term.run(backup.progress.fulfill(self.saver.position, self.wish)).await?;
        }
        let delay = schedule::retry_delay(fresh.taken.size, self.saver.taker.settings.interval);
        (self.retry_at, self.unsettled) = (!is_settled).then(|| (began + delay, fresh)).unzip();
        Ok(())
    }

    fn report(&mut self, fresh: &Fresh, outcome: &Outcome, is_new: bool) {
        let id = fresh.name.id;
        let conflict = fresh.conflict.as_ref().map(Problem::to_string);
        match outcome.reason().or(conflict.as_deref()) {
            None => self.set_check(
                CheckKind::Verified,
                CheckStatus::Passing,
                &format!("snapshot {id} was read back, loaded and verified"),
            ),
            Some(reason) => self.set_check(CheckKind::Verified, CheckStatus::Critical, reason),
        }
        let (id, alarm) = match outcome {
            // A continuous backup reports a conflict by itself, and notices its end sooner.
            Outcome::Verified => (
                Some(Some(id)),
                fresh.conflict.clone().filter(|_| self.saver.taker.backup.is_none()),
            ),
            Outcome::Unverified(why) => {
                (Some(Some(id)), Some(Problem::Unverified { why: why.clone() }))
            }
            Outcome::Invalid(why) | Outcome::Failed(why) => {
                (None, Some(Problem::SnapshotFailed { why: why.clone() }))
            }
        };
        let contents = health::contents(&fresh.taken.note);
        self.term.reports.health.found(self.saver.position, SnapshotHealth { id, alarm, contents });
        match outcome {
            Outcome::Invalid(why) | Outcome::Failed(why) if is_new => {
                _ = self.count_failure(fresh.began, why)
            }
            Outcome::Invalid(_) | Outcome::Failed(_) => {}
            Outcome::Verified | Outcome::Unverified(_) => {
                self.failing_since = None;
                self.report_saved(fresh);
                self.update(|it| (it.failures, it.missed, it.all_failures) = (0, 0, 0));
            }
        }
        let outcome = self.outcome(outcome.clone(), fresh.conflict.clone());
        self.update(|destination| (destination.outcome, destination.is_busy) = (outcome, false));
        self.term.state.update(|state| state.has_news = true);
    }

    fn fail_at_store(&mut self, began: Instant, error: &StoreError) {
        let (position, store) = (self.saver.position, self.saver.place.store.describe());
        let mut alarm = Problem::SnapshotFailed { why: error.to_string() };
        let mut reason = format!("{store}: {error}");
        if matches!(error, StoreError::Vanished { .. }) {
            let host = self.saver.taker.settings.server.as_ref();
            alarm = Problem::Vanished {
                why: error.to_string(),
                location: store.clone(),
                store: host.and_then(|host| host.stores.get(position)).cloned(),
            };
            reason = format!("{store}: {alarm}");
        }
        if self.saver.taker.settings.destinations.len() > 1 {
            self.set_check(CheckKind::Verified, CheckStatus::Critical, &reason);
        }
        self.fail(began, &reason, alarm);
    }

    /// Reports an attempt that has left no snapshot, and plans the next.
    fn fail(&mut self, began: Instant, reason: &str, alarm: Problem) {
        let delay = schedule::retry_delay(self.saver.sent, self.saver.taker.settings.interval);
        (self.must_look, self.retry_at) =
            (true, Some((began + delay).max(Instant::now() + schedule::PAUSE_MIN)));
        self.term.reports.health.found(
            self.saver.position,
            SnapshotHealth { id: None, alarm: Some(alarm), contents: None },
        );
        let outcome = self.outcome(Outcome::Failed(reason.to_owned()), None);
        self.update(|destination| destination.outcome = outcome);
        if self.count_failure(began, reason) {
            tracing::error!("Snapshot failed: {reason}");
        }
    }

    /// Returns whether the failure is worth a line of the log and a write to the status entry.
    fn count_failure(&mut self, began: Instant, reason: &str) -> bool {
        metrics::FAILED.increment(1);
        self.set_check(CheckKind::Saving, CheckStatus::Critical, reason);
        let time = began.duration_since(*self.failing_since.get_or_insert(began));
        let missed = term::intervals(time, self.saver.taker.settings.interval);
        self.term.state.update(|state| {
            let destination = &mut state.destinations[self.saver.position];
            (destination.failures, destination.all_failures) = (
                destination.failures.saturating_add(1),
                destination.all_failures.saturating_add(1),
            );
            destination.missed = missed.min(destination.failures);
            let is_news =
                destination.all_failures <= 3 || destination.all_failures.is_multiple_of(30);
            (state.has_news, state.failure) = (state.has_news || is_news, Some(reason.to_owned()));
            is_news
        })
    }
}
