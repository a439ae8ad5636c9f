//! Lists the change objects from an index on, with a number of requests that doesn't grow with the objects before it.

use std::collections::{BTreeMap, BTreeSet};

use model::Index;
use uuid::Uuid;

use super::ChangeName;
use crate::stores::{Store, StoreError, StoredChanges};

/// The number of names that S3 and Google Cloud Storage return for a request
/// (<https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectsV2.html>).
pub const PAGE: usize = 1_000;

/// How many objects before an index are listed too. Names sort by their first index, so one of these usually reaches across it.
/// [`Changes::stop_before`] tells if none does.
const LOOK_BACK: usize = 16;

/// The change objects of a store, possibly without older ones.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// The objects, by name.
    pub objects: Vec<StoredChanges>,
    /// The timelines of which some were left out.
    pub partial: BTreeSet<Uuid>,
}

impl Changes {
    /// Lists all change objects.
    ///
    /// # Errors
    /// If the store can't be listed.
    pub async fn all(store: &Store) -> Result<Self, StoreError> {
        Ok(Self { objects: store.list_changes().await?, partial: BTreeSet::new() })
    }

    /// Lists the first `head` objects, at least one, and those of each timeline from its index in `needed` on.
    ///
    /// # Errors
    /// If the store can't be listed.
    pub async fn since(
        store: &Store,
        needed: &BTreeMap<Uuid, Index>,
        head: usize,
    ) -> Result<Self, StoreError> {
        let mut objects = BTreeMap::new();
        let mut partial = BTreeSet::new();
        // The timelines in which a page has ended.
        let mut met = BTreeSet::new();
        let mut limit = head.max(1);
        let mut page = store.list_changes_after(None, limit).await?;
        loop {
            objects.extend(page.iter().map(|object| (object.name, *object)));
            store.check_changes_count(objects.len())?;
            // A store returns fewer objects than the limit only if it has no more.
            if page.len() < limit {
                return Ok(Self { objects: objects.into_values().collect(), partial });
            }
            let last = page[page.len() - 1].name;
            let is_first = met.insert(last.timeline);
            limit = PAGE;
            page = match needed.get(&last.timeline) {
                Some(&index) if is_first && last.after < index => {
                    let (from, page) = seek(store, last.timeline, last.after, index).await?;
                    if from > last.after {
                        partial.insert(last.timeline);
                    }
                    page
                }
                // Nothing can be restored from a timeline without a base.
                None if !is_first => {
                    partial.insert(last.timeline);
                    let behind_timeline = position(last.timeline, Index::MAX);
                    store.list_changes_after(Some(behind_timeline), PAGE).await?
                }
                Some(_) => {
                    limit = store.page_size();
                    store.list_changes_after(Some(last), limit).await?
                }
                None => store.list_changes_after(Some(last), PAGE).await?,
            };
        }
    }

    /// Returns where the last object before an index begins, if none reaches the index and others were left out.
    pub(crate) fn stop_before(&self, timeline: Uuid, index: Index) -> Option<Index> {
        if !self.partial.contains(&timeline) {
            return None;
        }
        let names = self.objects.iter().map(|object| object.name);
        let before = names.filter(|name| name.timeline == timeline && name.after <= index);
        let furthest = before.max_by_key(|name| name.last)?;
        (furthest.last < index).then_some(furthest.after)
    }
}

/// Returns a name that sorts before those of the objects that begin at this index.
fn position(timeline: Uuid, after: Index) -> ChangeName {
    ChangeName::new(timeline, after, 0)
}

/// Returns the page of objects that begins shortly before `index`, but not below `low`, and the index at which it begins.
///
/// It steps back ever further while it finds too few objects, and bisects once it has found too many.
pub(super) async fn seek(
    store: &Store,
    timeline: Uuid,
    mut low: Index,
    index: Index,
) -> Result<(Index, Vec<StoredChanges>), StoreError> {
    let (mut high, mut step) = (index, 4 * LOOK_BACK as Index);
    loop {
        let is_near = high.saturating_sub(low) <= LOOK_BACK as Index;
        let from = if is_near { low } else { high.saturating_sub(step).max(low.midpoint(high)) };
        let page = store.list_changes_after(Some(position(timeline, from)), PAGE).await?;
        let before = page.partition_point(|object| {
            object.name.timeline == timeline && object.name.after <= index
        });
        if is_near || (LOOK_BACK..PAGE).contains(&before) {
            return Ok((from, page));
        } else if before < LOOK_BACK {
            (high, step) = (from, step.saturating_mul(16));
        } else {
            low = page[PAGE - LOOK_BACK].name.after.max(from);
        }
    }
}
