//! Reads what the stores show: a backup, its heartbeat, a claim, or the record of their removal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use backup::attempts::{Entry, Record};
use backup::history::{Conflict, Latest, Timelines, heads};
use backup::stores::{Store, StoreError};
use backup::{Branch, Fingerprint, Monitor, Pulse};
use futures::future::join_all;
use tokio::time::{Instant, timeout};

use crate::facts::{Backup, LatestPoint, StoreFacts, StoreState};
use crate::lease::{Claim, LEASE, STORE_TIMEOUT};

/// The most stores that are read, with the successors of removed ones.
const STORES_MAX: usize = 32;

/// What all stores have shown at one time.
#[derive(Debug, Clone, Default)]
pub struct Look {
    /// The stores. Those of the configuration come first.
    pub stores: Vec<StoreFacts>,
    /// Their latest point.
    pub latest: Option<(LatestPoint, Latest)>,
    /// Why they have none.
    pub conflict: Option<String>,
    /// The number of the last record in each store's log of attempts.
    last_numbers: BTreeMap<String, u64>,
}

impl Look {
    /// Returns the store in which attempts make their claims: the first one, or its successor.
    pub fn arbiter(&self) -> Option<&str> {
        let mut store = self.stores.first()?;
        for _ in 0..STORES_MAX {
            let StoreState::Removed(successors) = &store.state else { return Some(&store.url) };
            store = self.stores.iter().find(|store| Some(&store.url) == successors.first())?;
        }
        None
    }

    /// Returns the claim that follows the last record of a store, if that was read.
    pub fn next_claim(&self, store: &str) -> Option<Claim> {
        let last = self.last_numbers.get(store)?;
        Some(Claim { store: store.to_owned(), number: last.saturating_add(1), heartbeats: None })
    }

    /// Returns whether the store of a point is known to end elsewhere.
    pub(crate) fn has_moved_from(&self, point: &LatestPoint) -> bool {
        let store = self.stores.iter().find(|store| store.url == point.store);
        match store.map(|store| &store.state) {
            Some(StoreState::Backup(backup)) => backup.index != point.index,
            Some(StoreState::Removed(_)) | None => true,
            Some(StoreState::Unreadable(_) | StoreState::Empty) => false,
        }
    }

    /// Returns the time since any of them has shown a sign of life.
    pub(crate) fn quiet(&self) -> Option<Duration> {
        let quiet_time = |store: &StoreFacts| match &store.state {
            StoreState::Backup(backup) => backup.pulse.quiet(),
            StoreState::Unreadable(_) | StoreState::Empty | StoreState::Removed(_) => None,
        };
        self.stores.iter().filter_map(quiet_time).min()
    }
}

/// One store, with what earlier looks have seen.
#[derive(Debug)]
struct Watched {
    store: Arc<Store>,
    heartbeats: Monitor,
    /// The number of its last record, and when that was first seen.
    last_record: Option<(u64, Instant)>,
}

/// What one store has shown.
struct Sighting {
    facts: StoreFacts,
    timelines: Option<Timelines>,
    last_number: Option<u64>,
}

impl Watched {
    async fn look(
        &mut self,
        url: &str,
        cluster: Option<Fingerprint>,
    ) -> Result<Sighting, StoreError> {
        // This comes first. An attempt that ends later then makes the next claim fail, and the heartbeat shows an earlier one.
        let last = self.store.last_attempt().await?;
        let last_number = last.as_ref().map_or(0, |entry| entry.number);
        if self.last_record.is_none_or(|(number, _)| number != last_number) {
            self.last_record = Some((last_number, Instant::now()));
        }
        let has_expired = self.last_record.is_some_and(|(_, seen)| seen.elapsed() >= LEASE);

        let mut facts = StoreFacts::new(url.to_owned(), StoreState::Empty);
        match last.map(|Entry { record, .. }| record) {
            Some(Record::Removed { successors }) => {
                facts.state = StoreState::Removed(successors);
                return Ok(Sighting { facts, timelines: None, last_number: Some(last_number) });
            }
            Some(Record::Claim { attempt, node }) if !has_expired => {
                facts.claim = Some((attempt, node));
            }
            Some(Record::Claim { .. } | Record::Release { .. } | Record::Added) | None => {}
        }

        let pulse = match cluster {
            Some(cluster) => self.heartbeats.look(&self.store, cluster).await?,
            None => Pulse::Missing,
        };
        let timelines = Timelines::read_recent(&self.store).await?;
        let has_snapshots = !timelines.all.is_empty()
            || !timelines.other_snapshots.is_empty()
            || !timelines.unreadable.is_empty();
        if let Some(unread @ Conflict::Unreadable { has_failed: true, .. }) = &timelines.unread {
            facts.state = StoreState::Unreadable(unread.to_string());
            return Ok(Sighting { facts, timelines: None, last_number: None });
        }
        if has_snapshots || pulse != Pulse::Missing {
            facts.state = StoreState::Backup(describe(&timelines, pulse));
        }
        Ok(Sighting { facts, timelines: Some(timelines), last_number: Some(last_number) })
    }
}

fn describe(timelines: &Timelines, pulse: Pulse) -> Backup {
    let mut generations = Vec::new();
    for timeline in &timelines.all {
        if let Some(Branch::Generation(id)) = timeline.branch {
            generations.push(id);
        }
    }
    Backup { index: timelines.highest_index, pulse, rank: timelines.highest_rank, generations }
}

/// Watches the stores of one cluster.
#[derive(Debug, Default)]
pub struct StoreWatch {
    watched: BTreeMap<String, Watched>,
}

impl StoreWatch {
    /// Returns a store that a look has opened.
    pub(crate) fn store(&self, url: &str) -> Option<Arc<Store>> {
        self.watched.get(url).map(|watched| Arc::clone(&watched.store))
    }

    /// Reads the `configured` stores, those in which a backup is `expected`, and the successors of removed ones.
    ///
    /// Without a `cluster`, it reads no heartbeats.
    pub async fn look(
        &mut self,
        configured: &[String],
        expected: &[String],
        cluster: Option<Fingerprint>,
        open: &dyn Fn(&str) -> Result<Store, String>,
    ) -> Look {
        let mut expected = expected.to_vec();
        let mut sightings = Vec::<Sighting>::new();
        loop {
            let mut unread = Vec::new();
            for url in configured.iter().chain(&expected) {
                if !unread.contains(url) && sightings.iter().all(|seen| seen.facts.url != *url) {
                    unread.push(url.clone());
                }
            }
            if unread.is_empty() {
                break;
            }
            if sightings.len() + unread.len() > STORES_MAX {
                let cause = format!("the cluster names more than {STORES_MAX} stores");
                sightings.push(unreadable(&unread[0], cause));
                break;
            }
            for sighting in self.look_at(unread, cluster, open).await {
                if let StoreState::Removed(successors) = &sighting.facts.state {
                    expected.extend(successors.iter().cloned());
                }
                sightings.push(sighting);
            }
        }
        for sighting in &mut sightings {
            sighting.facts.expects_backup = expected.contains(&sighting.facts.url);
        }
        summarize(sightings)
    }

    async fn look_at(
        &mut self,
        urls: Vec<String>,
        cluster: Option<Fingerprint>,
        open: &dyn Fn(&str) -> Result<Store, String>,
    ) -> Vec<Sighting> {
        let mut looks = Vec::new();
        for url in urls {
            let watched = match self.watched.remove(&url) {
                Some(watched) => Ok(watched),
                None => open(&url).map(|store| Watched {
                    store: Arc::new(store),
                    heartbeats: Monitor::default(),
                    last_record: None,
                }),
            };
            looks.push(async move {
                let mut watched = match watched {
                    Ok(watched) => watched,
                    Err(cause) => return (unreadable(&url, cause), None),
                };
                let look = Box::pin(watched.look(&url, cluster));
                let sighting = match timeout(STORE_TIMEOUT, look).await {
                    Ok(Ok(sighting)) => sighting,
                    Ok(Err(error)) => unreadable(&url, error.to_string()),
                    Err(_) => unreadable(&url, format!("no response within {STORE_TIMEOUT:?}")),
                };
                (sighting, Some(watched))
            });
        }
        let mut sightings = Vec::new();
        for (sighting, watched) in join_all(looks).await {
            self.watched.extend(watched.map(|watched| (sighting.facts.url.clone(), watched)));
            sightings.push(sighting);
        }
        sightings
    }
}

fn unreadable(url: &str, cause: String) -> Sighting {
    let facts = StoreFacts::new(url.to_owned(), StoreState::Unreadable(cause));
    Sighting { facts, timelines: None, last_number: None }
}

/// Finds the latest point of the stores that were read.
fn summarize(sightings: Vec<Sighting>) -> Look {
    let mut look = Look::default();
    let (urls, contents): (Vec<&String>, Vec<&Timelines>) = sightings
        .iter()
        .filter_map(|sighting| Some((&sighting.facts.url, sighting.timelines.as_ref()?)))
        .unzip();
    match heads(&contents) {
        Ok(latest) => {
            let point = match &latest {
                Latest::Nothing => None,
                Latest::Snapshot { store, name } => {
                    Some((*store, contents[*store].highest_index, name.encrypted))
                }
                Latest::Timeline(head) => Some((head.store, head.last.index, head.is_encrypted)),
            };
            look.latest = point.map(|(store, index, is_encrypted)| {
                (LatestPoint { store: urls[store].clone(), index, is_encrypted }, latest)
            });
        }
        Err(conflict) => look.conflict = Some(conflict.to_string()),
    }
    for Sighting { facts, last_number, .. } in sightings {
        look.last_numbers.extend(last_number.map(|number| (facts.url.clone(), number)));
        look.stores.push(facts);
    }
    look
}
