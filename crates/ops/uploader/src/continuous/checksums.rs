//! Records the checksums of change objects in their store, a few minutes' worth at a time, and reads them again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::Backup;
use crate::take::{LONG_STORE_TIMEOUT, STORE_TIMEOUT, within};
use backup::Checksum;
use backup::history::ChangeName;
use backup::stores::{ChecksumList, Store, StoreError};

/// The most checksums that wait for their list: those of five hours, at one upload in 2 s.
const WAITING_MAX: usize = 9_000;

/// The checksums of each object. One that was uploaded or repaired again has several.
pub(super) type Recorded = BTreeMap<ChangeName, Vec<Checksum>>;

/// Keeps the checksum of an upload for the next list.
pub(super) fn remember(backup: &Backup<'_>, position: usize, name: ChangeName, checksum: Checksum) {
    backup.progress.update(|state| {
        let waiting = &mut state.destinations[position].checksums;
        waiting.insert(name, checksum);
        if waiting.len() > WAITING_MAX {
            waiting.pop_last();
        }
    });
}

/// Writes the checksums that wait. After a failure they go on waiting.
pub(super) async fn flush(backup: &Backup<'_>, position: usize) {
    let store = &backup.settings.destinations[position].store;
    let waiting = backup.progress.get(|state| state.destinations[position].checksums.clone());
    if waiting.is_empty() {
        return;
    }
    let kept = outermost(waiting.keys().copied());
    let entries = Vec::from_iter(kept.into_iter().map(|name| (name, waiting[&name].clone())));
    let list = ChecksumList(backup.rng.instance_id());
    match within(STORE_TIMEOUT, store.write_checksums(list, &entries)).await {
        Ok(()) => backup.progress.update(|state| {
            state.destinations[position]
                .checksums
                .retain(|name, sum| waiting.get(name) != Some(sum));
        }),
        // The uploads fail too, and raise the alarm.
        Err(error) => tracing::debug!("cannot record checksums in {}: {error}", store.describe()),
    }
}

/// Returns the objects whose records no other one has too. A bucket that forbids deletes keeps those that were merged.
pub(super) fn outermost(names: impl Iterator<Item = ChangeName>) -> BTreeSet<ChangeName> {
    let mut names = Vec::from_iter(names);
    names.sort_by_key(|it| (it.timeline, it.after, Reverse(it.last)));
    // Objects with the same range and different names are of different histories.
    names.dedup_by(|it, outer| {
        it.timeline == outer.timeline
            && it.last <= outer.last
            && (it.after, it.last) != (outer.after, outer.last)
    });
    names.into_iter().collect()
}

/// Returns the checksums of some objects of a destination, with those that wait for their list.
pub(super) async fn of_objects(
    backup: &Backup<'_>,
    position: usize,
    wanted: &BTreeSet<ChangeName>,
) -> Result<Recorded, StoreError> {
    let store = &backup.settings.destinations[position].store;
    let waiting = backup.progress.get(|state| state.destinations[position].checksums.clone());
    let (lists, _) = within(LONG_STORE_TIMEOUT, store.list_checksums()).await?;
    let (mut recorded, _) = read(store, lists, wanted).await?;
    for (name, checksum) in waiting.into_iter().filter(|(name, _)| wanted.contains(name)) {
        recorded.entry(name).or_default().push(checksum);
    }
    Ok(recorded)
}

/// Reads the checksums of the wanted objects. Also returns the lists that have none of them.
pub(super) async fn read(
    store: &Store,
    lists: impl IntoIterator<Item = ChecksumList>,
    wanted: &BTreeSet<ChangeName>,
) -> Result<(Recorded, Vec<ChecksumList>), StoreError> {
    let (mut recorded, mut unused) = (Recorded::new(), Vec::new());
    for list in lists {
        let mut entries = match within(STORE_TIMEOUT, store.read_checksums(list)).await {
            Ok(entries) => entries,
            Err(error @ (StoreError::Unavailable { .. } | StoreError::Vanished { .. })) => {
                return Err(error);
            }
            // Its objects count as unverified.
            Err(error) => {
                tracing::debug!("{error}");
                continue;
            }
        };
        entries.retain(|(name, _)| wanted.contains(name));
        unused.extend(entries.is_empty().then_some(list));
        entries.into_iter().for_each(|(name, sum)| recorded.entry(name).or_default().push(sum));
    }
    Ok((recorded, unused))
}
