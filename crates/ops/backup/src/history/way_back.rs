//! Finds the time for `as_of` that opens the latest point of a damaged bucket, and tries it.
//!
//! That is the time of the last upload which the latest point needs. It doesn't depend on when the damage began, or in which
//! order it went on, since a store as of a time has the original objects of its latest point.
//! Only an intruder who has also uploaded forged objects makes that time fail. Earlier ones are then tried.

use std::io::BufReader;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use model::Index;
use snapshots::seal::{DecryptionError, Identities, SnapshotReader};
use storage::Versioned;

use super::download::download;
use super::{
    At, BuildError, Conflict, Latest, ReadError, Source, Timelines, build, heads, may_lack_snapshot,
};
use crate::Name;
use crate::stores::{Past, Store, StoreError};

/// The finest times of versions that services have.
const TIME_STEP: SignedDuration = SignedDuration::from_millis(1);

/// An object of the latest point that was overwritten or deleted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Damage {
    /// When that happened.
    pub at: Timestamp,
    /// Its key.
    pub key: String,
}

/// A time that opens a point which the store has lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WayBack {
    /// The first damage to the latest point.
    pub damage: Damage,
    /// The value for `as_of`.
    pub as_of: Timestamp,
    /// The index of the state that was built with it.
    pub index: Index,
    /// Why the objects that were uploaded later give no state, if there are any.
    pub later_failure: Option<String>,
}

/// Why no time is advised.
#[derive(Debug, thiserror::Error)]
pub enum NoWayBack {
    /// The bucket has no versions, doesn't list them, or they have no later point than the store.
    #[error("the versions of the bucket have nothing that the store lacks")]
    Needless,
    /// The latest point is damaged, and no time has given a state.
    #[error("{reason}")]
    Failed {
        /// The first damage to the latest point.
        damage: Damage,
        /// The error of the attempt.
        reason: String,
    },
}

/// Why a store gives no latest state.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    /// Its objects make none. Another time may do.
    #[error("{0}")]
    Unusable(String),
    /// The store, this machine or a missing key has prevented the attempt. An earlier time would hide that.
    #[error("{0}")]
    Untried(String),
}

/// Looks for a better point in the versions of a bucket than `store` has, which is that bucket as the user has opened it.
///
/// It builds states only if an object of the latest point has several versions.
///
/// # Errors
/// If there is none, or it can't be built.
pub async fn find_way_back(
    store: &Store,
    bucket: Arc<Versioned>,
    identities: Option<&Identities>,
) -> Result<WayBack, NoWayBack> {
    let everything = Past::new(Arc::clone(&bucket), Timestamp::MAX);
    let survey = everything.survey().await.map_err(|_| NoWayBack::Needless)?;
    let touched = survey.needed.iter().filter_map(|(key, needed)| {
        // Uploaders rewrite notes, and the survey has then taken the newest version.
        let at = needed.touched_at.filter(|_| !needed.is_present)?;
        Some(Damage { at, key: key.clone() })
    });
    let (Some(damage), Some(completed_at)) = (touched.min(), survey.completed_at()) else {
        return Err(NoWayBack::Needless);
    };
    // A second version of the same size may be a repeated upload, and a user's own time may be early on purpose.
    let is_certain = survey.needed.values().any(|needed| needed.is_replaced);
    let mut own_index = None;
    if !is_certain || store.past().is_some() {
        match latest_index(store, identities).await {
            Ok(index) if store.past().is_none() => own_index = Some(index),
            Ok(_) | Err(Refusal::Untried(_)) => return Err(NoWayBack::Needless),
            Err(Refusal::Unusable(_)) => {}
        }
    }

    let search = Search { bucket, identities };
    let (found, later_failure) = match search.try_time(completed_at).await {
        Ok(index) => (Ok((completed_at, index)), None),
        Err(Refusal::Unusable(reason)) => match search.before(completed_at).await.transpose() {
            Some(found) => (found, Some(reason)),
            None => (Err(Refusal::Unusable(reason)), None),
        },
        Err(untried) => (Err(untried), None),
    };
    match found {
        Ok((_, index)) if Some(index) <= own_index => Err(NoWayBack::Needless),
        Ok((as_of, index)) => Ok(WayBack { damage, as_of, index, later_failure }),
        Err(refusal) => Err(NoWayBack::Failed { damage, reason: refusal.to_string() }),
    }
}

struct Search<'a> {
    bucket: Arc<Versioned>,
    identities: Option<&'a Identities>,
}

impl Search<'_> {
    /// Opens the store as a command with this `as_of` would, and returns the index of its latest state.
    async fn try_time(&self, time: Timestamp) -> Result<Index, Refusal> {
        latest_index(&Store::as_of(Arc::clone(&self.bucket), time), self.identities).await
    }

    /// Returns the last time before one that has failed which gives a state, with its index.
    ///
    /// It steps back ever further until a time works, and then bisects. So a flood of uploads costs few attempts.
    async fn before(&self, mut failed: Timestamp) -> Result<Option<(Timestamp, Index)>, Refusal> {
        // No time up to this one gives a later state than `best`.
        let mut settled = Timestamp::UNIX_EPOCH;
        let mut best = None;
        let mut step = TIME_STEP;
        while failed.duration_since(settled) > TIME_STEP {
            let time = failed - step.min(failed.duration_since(settled) / 2);
            let past = Past::new(Arc::clone(&self.bucket), time);
            let completed_at = past.survey().await?.completed_at();
            let Some(completed_at) = completed_at.filter(|completed_at| *completed_at > settled)
            else {
                settled = time;
                continue;
            };
            match self.try_time(completed_at).await {
                Ok(index) => {
                    best = Some((completed_at, index));
                    settled = time;
                }
                Err(Refusal::Unusable(_)) => {
                    failed = completed_at;
                    step = step.saturating_mul(16);
                }
                Err(untried) => return Err(untried),
            }
        }
        Ok(best)
    }
}

/// Builds the latest state of a store, and returns its index. If timelines compete, it builds each.
async fn latest_index(store: &Store, identities: Option<&Identities>) -> Result<Index, Refusal> {
    let timelines = Timelines::read_recent(store).await?;
    timelines.check_latest()?;
    let ends = match heads(&[&timelines]) {
        Ok(Latest::Timeline(head)) => vec![head],
        Err(Conflict::Heads(rivals)) => rivals,
        Ok(Latest::Snapshot { name, .. }) => return snapshot_index(store, name, identities).await,
        Ok(Latest::Nothing) => return Err(Refusal::Unusable("there is no snapshot".to_owned())),
        Err(unreadable) => return Err(Refusal::Unusable(unreadable.to_string())),
    };
    let mut highest = 0;
    for head in ends {
        let id = head.timeline.to_string();
        let source = Source { store, timelines: &timelines, timeline: Some(&id), identities };
        let built = Box::pin(build(source, At::Latest, drop)).await?;
        highest = highest.max(built.point.index);
    }
    Ok(highest)
}

/// Verifies the latest snapshot of a store without history, and returns its index.
async fn snapshot_index(
    store: &Store,
    name: Name,
    identities: Option<&Identities>,
) -> Result<Index, Refusal> {
    let unusable = |reason: &dyn std::fmt::Display| Refusal::Unusable(format!("{name}: {reason}"));
    if may_lack_snapshot(store, name).await? {
        return Err(unusable(&"the versions of a newer snapshot have expired"));
    }
    let Some(copy) = download(name, store.get(name).await, drop).await? else {
        return Err(unusable(&"it has vanished from the store"));
    };
    let reader = match SnapshotReader::new(BufReader::new(copy), identities) {
        Ok(reader) => reader,
        Err(reason @ (DecryptionError::NoIdentity | DecryptionError::WrongIdentity)) => {
            return Err(Refusal::Untried(reason.to_string()));
        }
        Err(reason) => return Err(unusable(&reason)),
    };
    match wire::archive::verify(reader) {
        Ok(contents) => Ok(contents.meta.index),
        Err(reason) => Err(unusable(&reason)),
    }
}

impl From<BuildError> for Refusal {
    fn from(error: BuildError) -> Self {
        if matches!(error, BuildError::Read(_) | BuildError::Identity(_)) {
            return Self::Untried(error.to_string());
        }
        Self::Unusable(error.to_string())
    }
}

impl From<ReadError> for Refusal {
    fn from(error: ReadError) -> Self {
        Self::Untried(error.to_string())
    }
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        Self::Untried(error.to_string())
    }
}
