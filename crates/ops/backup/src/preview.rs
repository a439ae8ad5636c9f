//! What a rotation would do, for those who only read a store.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use crate::history::{Changes, Timelines};
use crate::stores::{Store, StoreError};
use crate::{
    Conflict, Defaulted, Depth, Expired, Listed, NoteState, OwnObjects, Rules, StoreMetadata,
    Writer,
};
use crate::{Name, Ownership, Reason, Rotator, elapsed_after, retain};

/// Returns what these rules would remove after another snapshot at `now_ns`, in nanoseconds since 1970.
///
/// # Errors
/// If the store can't be listed, or has a conflict.
pub async fn preview(
    store: &Store,
    rules: Rules,
    defaulted: Defaulted,
    now_ns: u64,
) -> Result<Expired, StoreError> {
    let (mut metadata, changes) =
        (StoreMetadata::read(store, Depth::All).await?, Changes::all(store).await?);
    let rotated =
        rotate(&mut metadata, &changes, (rules, defaulted), Rotator::Servers, Some(now_ns));
    rotated.map_err(|it| StoreError::failed("nothing is removed until this is resolved", it))
}

/// Returns why each snapshot of a store stays under these rules. The others have expired.
pub fn reasons(
    metadata: &mut StoreMetadata,
    changes: &Changes,
    rules: Rules,
) -> BTreeMap<Name, Reason> {
    // Only a snapshot agent gives the cluster an identity.
    let note = metadata.snapshots.iter().rev().find_map(|it| it.note.present());
    let is_own = note.is_some_and(|it| it.cluster.is_none() && it.history.is_some());
    let rotator = if is_own { Rotator::Servers } else { Rotator::SnapshotAgent };
    match rotate(metadata, changes, (rules, Defaulted::default()), rotator, None) {
        Ok(expired) => expired.kept,
        Err(_) => metadata.snapshots.iter().map(|it| (it.stored.name, Reason::Conflict)).collect(),
    }
}

/// Decides as the store's owner would, now or after another snapshot at `next_ns`. It leaves the metadata as it was.
fn rotate(
    metadata: &mut StoreMetadata,
    changes: &Changes,
    (rules, defaulted): (Rules, Defaulted),
    rotator: Rotator,
    next_ns: Option<u64>,
) -> Result<Expired, Conflict> {
    let timelines = metadata.timelines(changes);
    timelines.conflict.clone().map_or(Ok(()), Err)?;
    let newest = timelines.latest_snapshot;
    let ownership = Ownership::new(metadata, &timelines, newest.map(Writer::Saved));
    let rules = rules.over(ownership.rules(), defaulted);
    let (scope, listed) =
        (ownership.removal_scope(&metadata.snapshots, rules), &mut metadata.snapshots);
    let foreign = Vec::from_iter(listed.extract_if(.., |it| {
        let name = it.stored.name;
        Some(name) > newest || scope.foreign.contains(&name) || !it.is_rotated_by(rotator)
    }));
    let count = listed.len();
    let next = listed.last().zip(next_ns);
    listed.extend(next.and_then(|(it, now_ns)| next_snapshot(it, &timelines, rules, now_ns)));
    let uploads = rules.continuous_retain.is_some();
    let own_objects = OwnObjects { listed, damaged: &[], objects: &changes.objects, uploads };
    let mut expired = retain(own_objects, rules, &scope);
    expired.kept.extend(foreign.iter().map(|it| (it.stored.name, Reason::Foreign)));
    listed.splice(count.., foreign);
    listed.sort_by_key(|it| it.stored.name);
    Ok(expired)
}

/// Returns a snapshot with the content of the newest, at the end of its timeline.
fn next_snapshot(
    newest: &Listed,
    timelines: &Timelines,
    rules: Rules,
    now_ns: u64,
) -> Option<Listed> {
    let (mut note, mut stored) = (newest.note.present()?.clone(), newest.stored);
    stored.name.id = now_ns.max(stored.name.id.checked_add(1)?);
    stored.modified_at = UNIX_EPOCH + Duration::from_nanos(now_ns);
    (note.elapsed, note.hold) = (Some(elapsed_after(newest, &stored, rules.interval)), None);
    if let Some((place, summary)) = note.history.as_mut().zip(note.summary.as_mut()) {
        summary.index = timelines.get(place.timeline)?.last_index();
        place.record.index = summary.index;
    }
    Some(Listed { stored, note: NoteState::Present(Box::new(note)) })
}
