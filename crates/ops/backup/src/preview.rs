//! What other rules would remove from a continuous backup.

use std::time::{Duration, UNIX_EPOCH};

use crate::history::{Changes, Timelines};
use crate::stores::{Store, StoreError};
use crate::{Conflict, Defaulted, Depth, Expired, Listed, NoteState, Rules, Stock, Survey, Writer};
use crate::{Rotator, elapsed_after, retain};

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
) -> Result<Expired, PreviewError> {
    let (survey, changes) = (Survey::read(store, Depth::All).await?, Changes::all(store).await?);
    let timelines = survey.timelines(&changes);
    timelines.conflict.clone().map_or(Ok(()), |it| Err(PreviewError::Conflict(it)))?;
    let Some(newest) = timelines.latest_snapshot else { return Ok(Expired::default()) };
    let ownership = survey.ownership(&changes, Some(Writer::Saved(newest)));
    let rules = rules.over(ownership.rules(), defaulted);
    let (permit, mut listed) = (ownership.permit(&survey.snapshots, rules), survey.snapshots);
    listed.retain(|it| it.stored.name <= newest && !permit.foreign.contains(&it.stored.name));
    listed.retain(|it| it.is_rotated_by(Rotator::Servers));
    listed.extend(listed.last().and_then(|it| next_snapshot(it, &timelines, rules, now_ns)));
    let stock = Stock { listed: &listed, damaged: &[], objects: &changes.objects, uploads: true };
    Ok(retain(stock, rules, &permit))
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
