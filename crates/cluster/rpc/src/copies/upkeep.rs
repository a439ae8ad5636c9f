//! The task of the copies: keeps them current, drops those that have ended, and writes the file.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use futures::future::BoxFuture;
use model::NodeLookup;
use tokio::time::Instant;

use super::contact::{Need, is_outage};
use super::folders::Failures;
use super::subject::Key;
use super::table::Unsaved;
use super::{AGE_MAX, Copies, file, millis, unix_millis};
use crate::subscriptions::Followed;
use crate::{Consistency, ReadOptions, TokenHash};

/// The time between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);

/// The time between two looks at the ages of all copies, and at the agent's own tokens.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// The least time from a write of the file to one for changed rows, and to one for their times alone.
const ROWS_PAUSE: Duration = Duration::from_secs(60);
const TIMES_PAUSE: Duration = Duration::from_secs(10 * 60);

/// The bytes of the file for which even an urgent write waits a further second.
const BYTES_PER_SECOND: usize = 256 << 10;

/// The age that a server exceeds only if it has never had a leader, and so has no answers.
const NEVER_LED: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

/// What one round leaves to the next.
struct Round {
    began: Instant,
    sweep_due: Instant,
    failures: Failures,
    followed: Vec<Key>,
    /// The time and the size of the last write.
    saved: Option<(Instant, usize)>,
    /// Whether the file was written in the present outage.
    has_saved_in_outage: bool,
}

impl Copies {
    /// Notices when the servers fall silent and return, and keeps the copies and their file up to date.
    ///
    /// After `stop` it writes the file once more.
    pub fn run(self, stop: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let probe = || self.probe();
            tokio::select! {
                biased;
                () = self.keep(stop) => {}
                () = self.0.contact.watch(&probe) => {}
                () = self.run_errands() => {}
            }
        })
    }

    /// Looks up this node at any server.
    fn probe(&self) -> BoxFuture<'static, Option<Need>> {
        let this = self.clone();
        Box::pin(async move {
            let request = NodeLookup { node: this.settings().node.clone() };
            let options = ReadOptions { consistency: Consistency::Stale, ..ReadOptions::default() };
            match this.0.cluster.backend.read(request.into(), options.clone()).await {
                Err(error) => (!is_outage(&error)).then_some(Need::Leader),
                Ok(found) if found.meta.known_leader => {
                    this.note_contact(&options.datacenter, &found.meta);
                    Some(Need::Leader)
                }
                Ok(found) => (found.meta.last_contact <= NEVER_LED).then_some(Need::Server),
            }
        })
    }

    async fn keep(&self, stop: BoxFuture<'static, ()>) {
        let (mut stop, now) = (pin!(stop), Instant::now());
        let mut round = Round {
            began: now,
            sweep_due: now,
            failures: Failures::new(),
            followed: Vec::new(),
            saved: None,
            has_saved_in_outage: false,
        };
        let mut is_stopping = false;
        loop {
            self.update(&mut round);
            self.save_if_due(&mut round, is_stopping).await;
            if is_stopping {
                return;
            }
            tokio::select! {
                biased;
                () = &mut stop => is_stopping = true,
                () = self.0.upkeep_due.notified() => {}
                () = scheduler::grid::sleep(INTERVAL) => {}
            }
        }
    }

    fn update(&self, round: &mut Round) {
        let (now, time) = (Instant::now(), unix_millis());
        let since_last = (now - std::mem::replace(&mut round.began, now)).min(2 * INTERVAL);
        if let Some(origin) = self.0.host.origin() {
            self.0.table.lock().bind_origin(origin, time, since_last);
        }
        if now >= round.sweep_due {
            round.sweep_due = now + SWEEP_INTERVAL;
            self.0.table.lock().expire(time, AGE_MAX);
            self.adopt_own_tokens(time);
        }
        self.follow_folders(&mut round.failures);
        let mut live = Vec::new();
        for followed in self.0.cluster.subscriptions.followed() {
            let key = self.record_followed_at(&followed, self.confirmed_at(&followed), false);
            live.extend(key.filter(|_| followed.lost_since.is_none()));
        }
        let purges = self.0.host.purges();
        let mut table = self.0.table.lock();
        table.set_followed(&round.followed, false);
        table.set_followed(&live, true);
        round.followed = live;
        if let Some(purges) = purges {
            table.purge(purges);
        }
        if !table.is_empty() || table.unsaved != Unsaved::Nothing {
            metrics::gauge!("copies.bytes").set(table.bytes() as f64);
        }
    }

    /// Returns until when a followed list is known to be true. A silent server sends no change, and so proves nothing.
    pub(super) fn confirmed_at(&self, followed: &Followed) -> u64 {
        let now = Instant::now();
        let backend = &self.0.cluster.backend;
        let is_own = backend.reads_own_state(&followed.options);
        let heard = if is_own { Some(now) } else { backend.last_heard() };
        let confirmed = heard.unwrap_or(followed.answered).min(followed.lost_since.unwrap_or(now));
        let confirmed = confirmed.max(followed.answered);
        unix_millis().saturating_sub(millis(now.saturating_duration_since(confirmed)))
    }

    /// Makes readers of the agent's own tokens, which outlast a restart: those that have copies, and all if it follows folders.
    ///
    /// While there is any copy, it has a reader with whose rights the agent hears of purges.
    fn adopt_own_tokens(&self, now: u64) {
        let folders = &self.settings().key_prefixes;
        if self.settings().is_off || (folders.is_empty() && self.0.table.lock().is_empty()) {
            return;
        }
        let tokens = self.0.host.own_tokens();
        let mut table = self.0.table.lock();
        let owners = BTreeSet::from_iter(table.iter().filter_map(|(key, _)| key.reader));
        for token in tokens {
            if !folders.is_empty()
                || table.readers.is_empty()
                || owners.contains(&TokenHash::of(&token))
            {
                table.reader(&token, now).folders.extend(folders.iter().cloned());
            }
        }
        self.0.errand_due.notify_one();
    }

    async fn save_if_due(&self, round: &mut Round, is_stopping: bool) {
        let is_in_outage = self.are_servers_silent() || self.old_answers().is_some();
        round.has_saved_in_outage &= is_in_outage;
        // So a crash during an outage loses nothing.
        let begins_outage = is_in_outage && !round.has_saved_in_outage;
        let (unsaved, now) = (self.0.table.lock().unsaved, Instant::now());
        let is_due = round.saved.is_none_or(|(at, bytes)| now >= at + pause(unsaved, bytes));
        if unsaved == Unsaved::Nothing || !(is_due || is_stopping || begins_outage) {
            return;
        }
        round.has_saved_in_outage = is_in_outage;
        let this = self.clone();
        // It fails only while the runtime shuts down.
        let bytes = tokio::task::spawn_blocking(move || file::save(&this)).await.unwrap_or(0);
        round.saved = Some((now, bytes));
    }
}

/// Returns the time from a write of so many bytes to the next.
fn pause(unsaved: Unsaved, bytes: usize) -> Duration {
    match unsaved {
        Unsaved::Nothing | Unsaved::Times => TIMES_PAUSE,
        Unsaved::Rows => ROWS_PAUSE,
        Unsaved::Urgent | Unsaved::Purge => {
            ROWS_PAUSE.min(Duration::from_secs(1 + (bytes / BYTES_PER_SECOND) as u64))
        }
    }
}
