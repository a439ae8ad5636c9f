//! Learns the rules of the tokens that the agent holds, and writes the record of each known token.

use std::sync::Arc;
use std::time::Duration;

use model::Text;
use rpc::TokenHash;
use tokio::time::{Instant, sleep, sleep_until};

use super::{AclResolver, Answer, Inner};
use crate::SharedToken;
use crate::local::LocalState;

/// The time between two questions about a token that has ended. A restore may bring it back.
const INTERVAL: Duration = Duration::from_secs(60);

/// The delay after the servers or the disk have failed.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The shortest time between two looks at the registrations, and the time that each of them adds to it.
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
                    inner.end(TokenHash::of(token));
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

    /// Asks about the tokens of the registrations and of DNS. Those from files have come with no request.
    async fn follow(&self, inner: &Inner, local: LocalState, dns_token: SharedToken) {
        // When the servers are next asked about the tokens that have ended.
        let mut doubt_due = Instant::now();
        loop {
            let mut held = self.enforcing().map(|_| local.tokens()).unwrap_or_default();
            held.extend(Some(dns_token.get()).filter(|token| !token.is_empty()));
            let held = Vec::from_iter(held.into_iter().map(|token| (TokenHash::of(&token), token)));
            inner.cache().held = held.iter().map(|(hash, _)| *hash).collect();
            let doubts_ends = Instant::now() >= doubt_due;
            let is_complete = inner.ask_about(&held, doubts_ends).await;
            if doubts_ends {
                doubt_due = Instant::now() + INTERVAL;
                // In an outage, a token may be needed however long ago it was used.
                if is_complete && !inner.cluster.copies().is_some_and(|it| it.are_servers_silent())
                {
                    inner.change(super::Cache::expire);
                }
            }
            let items = u32::try_from(local.registration_count()).unwrap_or(u32::MAX);
            sleep(PAUSE + PAUSE_PER_ITEM * items).await;
            tokio::select! {
                biased;
                () = local.registrations_changed() => {}
                () = sleep(RETRY_DELAY), if !is_complete => {}
                () = sleep_until(doubt_due) => {}
            }
        }
    }
}

impl Inner {
    /// Asks about those tokens that no server has confirmed yet, and returns whether the servers have answered.
    async fn ask_about(&self, tokens: &[(TokenHash, Text)], doubts_ends: bool) -> bool {
        for (hash, token) in tokens {
            let is_open = match self.cache().get(*hash) {
                Some(known) if !known.is_valid(Instant::now()) => doubts_ends,
                Some(known) => known.is_extended,
                None => true,
            };
            if is_open && let Answer::Missing(_) = self.ask(token, *hash).await {
                return false;
            }
        }
        true
    }

    /// Writes each record that changes, until the runtime ends.
    async fn save(&self) {
        let mut has_failed = false;
        loop {
            self.records_changed.notified().await;
            let (changes, now) = {
                let mut cache = self.cache();
                let hashes = std::mem::take(&mut cache.unsaved).into_iter();
                (
                    Vec::from_iter(hashes.map(|hash| (hash, cache.get(hash).cloned()))),
                    Instant::now(),
                )
            };
            let Some(folder) = self.folder.clone().filter(|_| !changes.is_empty()) else {
                continue;
            };
            let saving = move || {
                let records = changes
                    .iter()
                    .map(|(hash, known)| (*hash, known.as_ref().map(|it| it.record(now))));
                (folder.save(records), changes)
            };
            let Ok((saved, changes)) = tokio::task::spawn_blocking(saving).await else { return };
            let had_failed = std::mem::replace(&mut has_failed, saved.is_err());
            if let Err(error) = saved {
                if !had_failed {
                    tracing::warn!(
                        "cannot write {error}; until that is mended, a restart without servers may refuse applications"
                    );
                }
                self.change(|cache| {
                    cache.unsaved.extend(changes.into_iter().map(|(hash, _)| hash))
                });
                sleep(RETRY_DELAY).await;
            }
        }
    }
}
