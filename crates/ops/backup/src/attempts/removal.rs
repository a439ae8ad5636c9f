//! The records of a store that leaves its cluster's backup, or returns to it.
//!
//! The files of machines may still name a removed store. Without its last record, empty servers would take its backup for
//! the latest state.

use model::history::TimelineEnd;

use super::{Entry, Record};
use crate::Branch;
use crate::history::{StoredTimeline, Timelines};
use crate::stores::{Store, StoreError};

/// Whose backup a store has, as one cluster sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// It has none. Its share may not be mounted.
    Nobody,
    /// This cluster has written its latest point, or continues it.
    ThisCluster,
    /// It has a latest point with writes that this cluster has never had.
    OtherCluster,
}

/// Finds the owner of a store, for the cluster that has this generation and the ends of these timelines.
///
/// # Errors
/// If the store can't be listed, or fails to give what decides its latest point.
pub async fn find_owner(
    store: &Store,
    generation: Branch,
    ends: &[TimelineEnd],
) -> Result<Owner, StoreError> {
    let timelines = Timelines::read_recent(store).await?;
    if let Some(unread) = &timelines.unread {
        return Err(StoreError::failed(format_args!("cannot read {}", store.describe()), unread));
    }
    let heads = Vec::from_iter(timelines.heads.iter().filter_map(|id| timelines.get(*id)));
    if heads.is_empty() {
        // The servers record history, so the notes of their snapshots name a timeline.
        let is_empty = timelines.other_snapshots.is_empty();
        return Ok(if is_empty { Owner::Nobody } else { Owner::OtherCluster });
    }
    let is_own = heads.iter().all(|head| is_of_cluster(head, generation, ends));
    Ok(if is_own { Owner::ThisCluster } else { Owner::OtherCluster })
}

/// Returns whether a cluster has written a timeline, or has all of its records.
fn is_of_cluster(timeline: &StoredTimeline, generation: Branch, ends: &[TimelineEnd]) -> bool {
    let stored = timeline.end();
    let covers = |end: &TimelineEnd| end.timeline == stored.timeline && end.index >= stored.index;
    timeline.branch == Some(generation) || ends.iter().any(covers)
}

/// Appends [`Record::Removed`], unless the last record says the same.
///
/// # Errors
/// If the store fails, or another writer has just appended a record.
pub async fn record_removal(store: &Store, successors: Vec<String>) -> Result<(), StoreError> {
    let record = Record::Removed { successors };
    match store.last_attempt().await? {
        Some(last) if last.record == record => Ok(()),
        Some(last) => append_after(store, last.number, &record).await,
        None => append_after(store, 0, &record).await,
    }
}

/// Appends [`Record::Added`] if the last record is [`Record::Removed`]. The store must have the cluster's present state.
///
/// # Errors
/// As [`record_removal`].
pub async fn record_return(store: &Store) -> Result<(), StoreError> {
    if let Some(Entry { number, record: Record::Removed { .. } }) = store.last_attempt().await? {
        append_after(store, number, &Record::Added).await?;
    }
    Ok(())
}

async fn append_after(store: &Store, last: u64, record: &Record) -> Result<(), StoreError> {
    if store.append_attempt(last.saturating_add(1), record).await? {
        return Ok(());
    }
    Err(StoreError::Unavailable {
        what: format!("cannot append to the log of attempts ({})", store.describe()),
        why: "another writer has just appended a record".to_owned(),
    })
}
