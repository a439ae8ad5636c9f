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

use crate::heartbeat::{Fingerprint, HEARTBEAT_INTERVAL, Heartbeat};
use crate::stores::{Store, StoreError, StoredHeartbeat};

/// The age at which the next beat is overdue. It exceeds the interval by enough for an election or a repeated request.
const OVERDUE: Duration = Duration::from_secs(30);

/// The longest time for which a heartbeat is watched. It suffices without any clock, since it exceeds the interval.
const WATCH_MAX: Duration = Duration::from_secs(25);

/// The pause between two looks.
const POLL: Duration = Duration::from_secs(1);

/// How often a look begins if a listed beat is gone, because its writer has just stored the next one.
const LOOK_ATTEMPTS: u32 = 3;

/// What one store shows of a cluster's life.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Pulse {
    /// The store has no heartbeat, which proves nothing.
    #[default]
    Missing,
    /// It has only heartbeats of other clusters.
    Foreign,
    /// The heartbeat has changed. The node that has written it is known unless the beat is damaged or already old.
    Moves(Option<String>),
    /// It has not changed, but its next beat may still come.
    Due,
    /// It has stopped.
    Stopped {
        /// The least age of the last beat.
        age: Duration,
        /// The least time for which the cluster has not written one that was due.
        quiet: Duration,
    },
}

impl Pulse {
    /// Returns the least time since the cluster's last sign of life; `None` without a heartbeat.
    pub fn quiet(&self) -> Option<Duration> {
        match self {
            Self::Missing | Self::Foreign => None,
            Self::Moves(_) | Self::Due => Some(Duration::ZERO),
            Self::Stopped { quiet, .. } => Some(*quiet),
        }
    }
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

/// Returns the pulse for a beat that `last` has and `earlier` lacks, if there is one.
fn find_new_beat(earlier: &[Sighting], last: &[Sighting]) -> Option<Pulse> {
    let is_new = |sighting: &&Sighting| {
        let before = earlier.iter().find(|before| before.stored.series == sighting.stored.series);
        before.is_none_or(|before| sighting.differs_from(before))
    };
    let heartbeat = last.iter().find(is_new)?.content.as_deref().and_then(Heartbeat::decode);
    Some(Pulse::Moves(heartbeat.map(|beat| beat.node)))
}

/// Returns the pulse of heartbeats that have not changed while they were `watched`, and how long a beat may still take.
fn judge_unchanged(first: &[Sighting], last: &[Sighting], watched: Duration) -> (Pulse, Duration) {
    let watch_left = WATCH_MAX.saturating_sub(watched);
    let Some(age) = last.iter().map(|sighting| sighting.age).min() else {
        // A writer may bring back a heartbeat that has just vanished, as when a share returns.
        let had_recent = first.iter().any(|earlier| earlier.age < OVERDUE);
        if had_recent && !watch_left.is_zero() {
            return (Pulse::Due, watch_left);
        }
        return (Pulse::Missing, Duration::ZERO);
    };
    let wait = OVERDUE.saturating_sub(age).min(watch_left);
    if !wait.is_zero() {
        return (Pulse::Due, wait);
    }
    // The cluster may have lived until its next beat was due.
    let quiet = age.saturating_sub(HEARTBEAT_INTERVAL).max(watched);
    (Pulse::Stopped { age: age.max(watched), quiet }, Duration::ZERO)
}

/// Watches the heartbeats of one store. It holds no connection, and other work may run between its looks.
#[derive(Debug, Clone, Default)]
pub struct Monitor {
    /// The first look since the last change, and when it has ended.
    first: Option<(Vec<Sighting>, Instant)>,
    /// The pulse at that change, which stays until the next beat is overdue.
    change: Option<Pulse>,
}

impl Monitor {
    /// Takes the first look, at all clusters: a rebuild knows its own only when it has built the state.
    ///
    /// # Errors
    /// If the heartbeats can't be listed or read.
    pub async fn begin(store: &Store) -> Result<Self, StoreError> {
        let first = look(store).await?;
        Ok(Self { first: Some((first, Instant::now())), change: None })
    }

    /// Returns a cluster's pulse now.
    ///
    /// # Errors
    /// If the heartbeats can't be listed or read.
    pub async fn look(&mut self, store: &Store, cluster: Fingerprint) -> Result<Pulse, StoreError> {
        Ok(self.look_with_wait(store, cluster).await?.0)
    }

    /// Returns a pulse other than [`Pulse::Due`], at most 25 s after the first look. `on_wait` gets the longest time that is
    /// left, before each pause.
    ///
    /// # Errors
    /// If the heartbeats can't be listed or read.
    pub async fn verdict(
        mut self,
        store: &Store,
        cluster: Fingerprint,
        mut on_wait: impl FnMut(Duration),
    ) -> Result<Pulse, StoreError> {
        loop {
            let (pulse, left) = self.look_with_wait(store, cluster).await?;
            if pulse != Pulse::Due {
                return Ok(pulse);
            }
            on_wait(left);
            sleep(left.min(POLL)).await;
        }
    }

    async fn look_with_wait(
        &mut self,
        store: &Store,
        cluster: Fingerprint,
    ) -> Result<(Pulse, Duration), StoreError> {
        let watched = self.first.as_ref().map_or(Duration::ZERO, |(_, began)| began.elapsed());
        let mut last = look(store).await?;
        let has_any = !last.is_empty();
        let is_own = |sighting: &Sighting| sighting.stored.series.cluster == cluster;
        last.retain(is_own);
        let (first, _) = self.first.get_or_insert_with(|| (last.clone(), Instant::now()));
        first.retain(is_own);

        if let Some(moves) = find_new_beat(first, &last) {
            self.first = Some((last, Instant::now()));
            self.change = Some(moves.clone());
            return Ok((moves, Duration::ZERO));
        }
        let (pulse, wait) = judge_unchanged(first, &last, watched);
        let pulse = match pulse {
            Pulse::Due => self.change.clone().unwrap_or(Pulse::Due),
            Pulse::Missing if has_any => Pulse::Foreign,
            other => other,
        };
        Ok((pulse, wait))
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
