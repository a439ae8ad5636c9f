//! Decides from a store's heartbeats whether a cluster is still running.
//!
//! A rebuild beside a running cluster would write to that cluster's store, and `latest` would no longer be its state. The
//! store is the only place that both are sure to reach.
//!
//! - A cluster lives if a heartbeat of it changes between two looks. That needs no clock.
//! - It has stopped if none changes while a beat is due. The store's own clock may show that at the first look, so a rebuild
//!   long after the loss waits for nothing. This machine's time of day is never used, since it may be wrong by hours.
//! - A store without a heartbeat proves nothing: releases before 0.8.0 write none, and a policy may forbid it.
//! - A heartbeat that can't be read is an error, and never a missing one.

#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use crate::heartbeat::{Fingerprint, Heartbeat};
use crate::stores::{Store, StoreError, StoredHeartbeat};

/// The age at which the next beat is overdue. It exceeds the interval by enough for an election or a repeated request.
const OVERDUE: Duration = Duration::from_secs(30);

/// The longest time for which a heartbeat is watched. It suffices without any clock, since it exceeds the interval.
const WATCH_MAX: Duration = Duration::from_secs(25);

/// The pause between two looks.
const POLL: Duration = Duration::from_secs(1);

/// How often a look begins if a listed beat is gone, because its writer has just stored the next one.
const LOOK_ATTEMPTS: u32 = 3;

/// What one store shows of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Liveness {
    /// Its heartbeat has changed. The node that has written it is known unless the beat is damaged or already old.
    Alive(Option<String>),
    /// Its heartbeats have stopped.
    Stopped,
    /// The store has no heartbeat of it, which proves nothing.
    Unknown,
}

/// The newest beat of a series, as one look has found it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Sighting {
    stored: StoredHeartbeat,
    /// Its least age by the store's clock; zero if that is unknown.
    age: Duration,
    /// `None` if its successor was overdue, so that it wasn't read.
    content: Option<Bytes>,
}

impl Sighting {
    /// Returns whether it is another beat than an earlier one of its series.
    fn differs_from(&self, earlier: &Self) -> bool {
        match (&self.content, &earlier.content) {
            // A tool that copies a store again changes only the time.
            (Some(content), Some(earlier_content)) => content != earlier_content,
            _ => self.stored != earlier.stored,
        }
    }
}

/// What two looks allow.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Judgement {
    Decided(Liveness),
    /// A beat may still come within this time.
    Wait(Duration),
}

/// Compares two looks at one cluster's heartbeats, between which `watched` has passed.
fn judge(first: &[Sighting], last: &[Sighting], watched: Duration) -> Judgement {
    let mut wait = Duration::ZERO;
    for sighting in last {
        let earlier = first.iter().find(|earlier| earlier.stored.series == sighting.stored.series);
        if earlier.is_none_or(|earlier| sighting.differs_from(earlier)) {
            let heartbeat = sighting.content.as_deref().and_then(Heartbeat::decode);
            return Judgement::Decided(Liveness::Alive(heartbeat.map(|beat| beat.node)));
        }
        let until_overdue = OVERDUE.saturating_sub(sighting.age);
        wait = wait.max(until_overdue.min(WATCH_MAX.saturating_sub(watched)));
    }
    // A writer may bring back a heartbeat that has just vanished, as when a share returns.
    let has_recent = first.iter().any(|earlier| earlier.age < OVERDUE);
    if last.is_empty() && has_recent {
        wait = WATCH_MAX.saturating_sub(watched);
    }
    if !wait.is_zero() {
        return Judgement::Wait(wait);
    }
    Judgement::Decided(if last.is_empty() { Liveness::Unknown } else { Liveness::Stopped })
}

/// Watches the heartbeats of one store. It holds no connection, and other work may run between its beginning and its verdict.
#[derive(Debug, Clone)]
pub struct Watch {
    first: Vec<Sighting>,
    /// When the first look has ended.
    began: Instant,
}

impl Watch {
    /// Takes the first look, at all clusters: a rebuild knows its own only when it has built the state.
    ///
    /// # Errors
    /// If the heartbeats can't be listed or read.
    pub async fn begin(store: &Store) -> Result<Self, StoreError> {
        let first = look(store).await?;
        Ok(Self { first, began: Instant::now() })
    }

    /// Returns whether a cluster lives, at most 25 s after the beginning. `on_wait` gets the longest time that is left, before
    /// each pause.
    ///
    /// # Errors
    /// If the heartbeats can't be listed or read.
    pub async fn verdict(
        self,
        store: &Store,
        cluster: Fingerprint,
        mut on_wait: impl FnMut(Duration),
    ) -> Result<Liveness, StoreError> {
        let is_own = |sighting: &Sighting| sighting.stored.series.cluster == cluster;
        let Self { mut first, began } = self;
        first.retain(is_own);
        loop {
            let watched = began.elapsed();
            let mut last = look(store).await?;
            last.retain(is_own);
            match judge(&first, &last, watched) {
                Judgement::Decided(liveness) => return Ok(liveness),
                Judgement::Wait(left) => {
                    on_wait(left);
                    sleep(left.min(POLL)).await;
                }
            }
        }
    }
}

async fn look(store: &Store) -> Result<Vec<Sighting>, StoreError> {
    for _ in 1..LOOK_ATTEMPTS {
        match look_once(store).await {
            Err(StoreError::NotFound(_)) => {}
            found => return found,
        }
    }
    look_once(store).await
}

async fn look_once(store: &Store) -> Result<Vec<Sighting>, StoreError> {
    // The clock is read first, so that a slow listing makes no beat look older than it is.
    let now = store.now().await;
    let mut sightings = Vec::new();
    for stored in store.list_heartbeats().await? {
        let age = now.and_then(|now| now.duration_since(stored.modified_at).ok());
        let age = age.unwrap_or_default();
        let content = if age < OVERDUE { Some(store.read_heartbeat(stored).await?) } else { None };
        sightings.push(Sighting { stored, age, content });
    }
    Ok(sightings)
}
