//! Decides which snapshots expire, for a rotation and for its preview.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use super::continuous::{expired_changes, kept_bases};
use super::save::base;
use backup::Writer;
use backup::baseline;
use backup::history::{ChangeName, Changes, Timelines};
use backup::stores::{Store, StoreError, StoredChanges};
use backup::{Conflict, Defaulted, Depth, Listed, Name, NoteState, Rules, Survey, find_holds};
use backup::{elapsed_after, kept_by_the_stores_clock};

/// Returns the snapshots that neither a rule nor a hold keeps, and that history doesn't need.
///
/// `listed` ends with the newest one. Nothing can be restored from the `damaged` files. `uploads` says whether the caller
/// is the one that uploads the changes.
pub(super) fn expired_snapshots(
    listed: &[Listed],
    mut damaged: Vec<Name>,
    rules: Rules,
    objects: &[StoredChanges],
    uploads: bool,
) -> Vec<Name> {
    let (holds, retention) = (find_holds(listed), rules.retention);
    let names = listed.iter().map(|snapshot| snapshot.stored.name).chain(damaged.clone());
    let names: Vec<Name> = names.filter(|name| !holds.contains_key(name)).collect();
    let mut expired = retention.expired(&names);
    // A damaged file expires like the others, but takes no place from one that can be restored.
    damaged.extend(listed.iter().filter(|it| it.has_changed()).map(|it| it.stored.name));
    let intact: Vec<Name> = names.into_iter().filter(|name| !damaged.contains(name)).collect();
    let superfluous: BTreeSet<Name> = retention.expired(&intact).into_iter().collect();
    let mut kept = needed_bases(listed, rules, objects, uploads);
    kept.extend(kept_by_the_stores_clock(listed, retention));
    kept.extend(baseline(listed, &holds));
    expired.retain(|it| !kept.contains(it) && (superfluous.contains(it) || damaged.contains(it)));
    expired
}

/// Returns the snapshots that history needs, also if another process uploads the changes.
fn needed_bases(
    listed: &[Listed],
    rules: Rules,
    objects: &[StoredChanges],
    uploads: bool,
) -> BTreeSet<Name> {
    // The notes of earlier releases don't say for how long points are kept.
    let retain = rules.continuous_retain.unwrap_or(Duration::MAX);
    let mut kept = kept_bases(listed, Some((retain, objects)));
    if !uploads {
        let ends = BTreeMap::from_iter(objects.iter().map(|it| (it.name.timeline, it.name.last)));
        for snapshot in listed {
            if snapshot.place().is_some_and(|it| ends.get(&it.timeline) <= Some(&it.record.index)) {
                kept.remove(&snapshot.stored.name);
            }
        }
        kept.extend(kept_bases(listed, None));
    }
    kept
}

/// What a rotation would remove from a continuous backup.
#[derive(Debug, Default)]
pub struct Preview {
    /// The snapshots, oldest first.
    pub snapshots: Vec<Name>,
    /// The change objects.
    pub changes: Vec<ChangeName>,
}

/// Why there is no preview.
#[derive(Debug, thiserror::Error)]
pub enum PreviewError {
    /// The store can't be listed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Rotation is suspended.
    #[error("nothing is removed until this is resolved: {0}")]
    Conflict(Conflict),
}

/// Returns what these rules would remove after another snapshot at `now_ns`, in nanoseconds since 1970.
///
/// # Errors
/// If the store can't be listed, or has a conflict.
pub async fn preview(
    store: &dyn Store,
    rules: Rules,
    defaulted: Defaulted,
    now_ns: u64,
) -> Result<Preview, PreviewError> {
    let (survey, changes) = (Survey::read(store, Depth::All).await?, Changes::all(store).await?);
    let timelines = survey.timelines(&changes);
    timelines.conflict.clone().map_or(Ok(()), |it| Err(PreviewError::Conflict(it)))?;
    let Some(newest) = timelines.latest_snapshot else { return Ok(Preview::default()) };
    let ownership = survey.ownership(&changes, Some(Writer::Saved(newest)));
    let rules = rules.over(ownership.rules(), defaulted);
    let (permit, mut listed) = (ownership.permit(&survey.snapshots, rules), survey.snapshots);
    listed.retain(|it| it.stored.name <= newest && !permit.foreign.contains(&it.stored.name));
    listed.extend(listed.last().and_then(|it| next_snapshot(it, &timelines, rules, now_ns)));
    let mut snapshots = expired_snapshots(&listed, Vec::new(), rules, &changes.objects, true);
    snapshots.retain(|name| !permit.spared.contains(name));
    listed.retain(|it| snapshots.binary_search(&it.stored.name).is_err());
    let newest = listed.last().and_then(|it| base(it.note.present()?));
    let expired = newest.zip(rules.continuous_retain).map(|(newest, retain)| {
        expired_changes(&listed, &changes.objects, newest, rules.retention, retain)
    });
    let changes = expired.into_iter().flatten().filter(|it| permit.covers(it.timeline)).collect();
    Ok(Preview { snapshots, changes })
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
