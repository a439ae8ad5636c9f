//! Keeps a [`Record`] of the token of each registration, and of DNS's token.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use model::{Access, Error, Text};
use tokio::time::{Instant, sleep, sleep_until};

use super::records::{Name, Record};
use super::{AclResolver, Answer, Authorization, Inner};
use crate::SharedToken;
use crate::local::{LocalState, Subject};

/// The time between two questions about a token that has ended. A restore may bring it back.
const INTERVAL: Duration = Duration::from_secs(60);

/// The delay after the servers or the disk have failed.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The shortest time between two updates of the records, and the time that each registration adds to it.
const PAUSE: Duration = Duration::from_millis(50);
const PAUSE_PER_ITEM: Duration = Duration::from_micros(50);

impl AclResolver {
    /// Makes the resolver hear of each token that the servers of `datacenter` refuse as unknown, and returns the task that
    /// keeps its records. Call it once.
    pub fn record(
        &self,
        local: LocalState,
        dns_token: SharedToken,
        datacenter: Text,
    ) -> impl Future<Output = ()> + Send + use<> {
        if let Some(inner) = &self.inner {
            // The cluster must not keep the resolver alive, which owns it.
            let listener = Arc::downgrade(inner);
            inner.cluster.on_unknown_token(move |token, asked| {
                let is_own = asked.is_empty() || *asked == datacenter;
                if let Some(inner) = listener.upgrade().filter(|_| is_own && !token.is_empty()) {
                    inner.end(token);
                }
            });
        }
        let this = self.clone();
        async move {
            if let Some(inner) = &this.inner {
                futures::future::join(this.follow(inner, local, dns_token), inner.save()).await;
            }
        }
    }

    /// Updates the records whenever the registrations or the servers' verdicts change.
    async fn follow(&self, inner: &Inner, local: LocalState, dns_token: SharedToken) {
        // When the servers were last asked about the tokens that have ended, and how long that holds.
        let (mut doubted, mut interval) = (Instant::now(), Duration::ZERO);
        loop {
            let mut held = self.enforcing().map(|_| local.registrants()).unwrap_or_default();
            let dns = dns_token.get();
            if !dns.is_empty() {
                held.entry(dns.clone()).or_default();
            }
            let doubts_ends = Instant::now() >= doubted + interval;
            let is_complete = inner.update_records(&held, doubts_ends).await;
            if doubts_ends {
                (doubted, interval) = (Instant::now(), INTERVAL);
            }
            let is_in_doubt = !self.is_known_valid(&dns);
            inner.is_dns_token_in_doubt.store(is_in_doubt, Relaxed);
            let items = u32::try_from(local.registration_count()).unwrap_or(u32::MAX);
            sleep(PAUSE + PAUSE_PER_ITEM * items).await;
            tokio::select! {
                biased;
                () = local.registrants_changed() => {}
                () = inner.verdict_changed.notified() => {}
                () = inner.dns_token_accepted.notified() => interval = RETRY_DELAY,
                () = sleep(RETRY_DELAY), if !is_complete => {}
                () = sleep_until(doubted + interval) => {}
            }
        }
    }
}

impl Inner {
    /// Replaces the records by those of these tokens, and returns whether the servers have answered all that was asked.
    async fn update_records(
        &self,
        held: &BTreeMap<Text, BTreeSet<Subject>>,
        doubts_ends: bool,
    ) -> bool {
        // What needs no server comes first, since a question may take seconds.
        let (mut names, mut open) = (BTreeSet::new(), Vec::new());
        for (token, subjects) in held {
            let (digest, name) = (self.digest(token), Name::of(token));
            let is_settled = self.record_cached(token, subjects);
            let cache = self.cache();
            let is_covered = |record: &Record| subjects.iter().all(|it| record.covers(it));
            let is_open = if cache.has_ended(&digest, &name) {
                doubts_ends
            } else {
                !is_settled && !cache.records.get(&name).is_some_and(is_covered)
            };
            open.extend(is_open.then_some((token, subjects)));
            names.insert(name);
        }
        let unused = Vec::from_iter(self.cache().records.keys().cloned());
        for name in unused.into_iter().filter(|name| !names.contains(name)) {
            self.set_record(name, None);
        }
        for (token, subjects) in open {
            let record = match self.ask(token, &self.digest(token)).await {
                Answer::Missing(_) => return false,
                Answer::Definite(Err(error)) if *error.kind() == Error::AclNotFound => {
                    Record::Ended
                }
                Answer::Definite(Ok(Authorization::Unenforced)) => {
                    Record::valid(None, BTreeSet::new())
                }
                Answer::Definite(Ok(Authorization::Enforced(_)) | Err(_)) => {
                    self.record_cached(token, subjects);
                    continue;
                }
            };
            self.set_record(Name::of(token), Some(record));
        }
        true
    }

    /// Records what the cache has about a token, and returns whether it has anything.
    fn record_cached(&self, token: &Text, subjects: &BTreeSet<Subject>) -> bool {
        let (digest, name, now) = (self.digest(token), Name::of(token), Instant::now());
        // One lock, so that no end of the token comes in between.
        let mut cache = self.cache();
        let Some(known) = cache.tokens.get(&digest) else { return false };
        let record = if known.is_valid(now) {
            let allowed = subjects.iter().filter(|subject| {
                let (resource, name) = subject.resource(&self.node);
                known.permissions.allows(resource, name, Access::Write)
            });
            Record::valid(known.valid_until.map(|until| until - now), allowed.cloned().collect())
        } else {
            Record::Ended
        };
        if cache.records.insert(name.clone(), record.clone()) != Some(record) {
            cache.unsaved.insert(name);
            self.records_changed.notify_one();
        }
        true
    }

    fn set_record(&self, name: Name, record: Option<Record>) {
        let mut cache = self.cache();
        let before = match record.clone() {
            Some(record) => cache.records.insert(name.clone(), record),
            None => cache.records.remove(&name),
        };
        if before != record {
            cache.unsaved.insert(name);
            self.records_changed.notify_one();
        }
    }

    /// Writes each record that changes, until the runtime ends.
    async fn save(&self) {
        let mut has_failed = false;
        loop {
            self.records_changed.notified().await;
            let changes = {
                let mut cache = self.cache();
                let names = std::mem::take(&mut cache.unsaved).into_iter();
                Vec::from_iter(names.map(|name| (name.clone(), cache.records.get(&name).cloned())))
            };
            let Some(folder) = self.folder.clone().filter(|_| !changes.is_empty()) else {
                continue;
            };
            let saving = move || (folder.save(&changes), changes);
            let Ok((saved, changes)) = tokio::task::spawn_blocking(saving).await else { return };
            let had_failed = std::mem::replace(&mut has_failed, saved.is_err());
            if let Err(error) = saved {
                if !had_failed {
                    tracing::warn!(
                        "cannot write {error}; until that is mended, a restart without servers may refuse heartbeats and DNS lookups"
                    );
                }
                self.cache().unsaved.extend(changes.into_iter().map(|(name, _)| name));
                self.records_changed.notify_one();
                sleep(RETRY_DELAY).await;
            }
        }
    }
}
