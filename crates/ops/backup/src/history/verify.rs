//! Opens every object of a store with the key, and tells which points are lost.
//!
//! An object is decrypted and inflated, and its own checksums are compared. Its records are not decoded: the uploader has done
//! that with the same bytes. What the listing lacks is found by the store's [own records](super::missing).

use std::collections::BTreeMap;
use std::io::{BufReader, Read};

use futures::{StreamExt as _, stream};
use model::Index;
use snapshots::seal::{DecryptionError, Identities, SnapshotReader};
use tempfile::SpooledTempFile;
use wire::archive::ArchiveError;

use super::download::{download, is_local};
use super::walk::batch_length;
use super::{
    ChangeName, ChangeReader, MissingFinder, ObjectError, PointRange, ReadError, StoredTimeline,
    Timelines,
};
use crate::stores::{Kept, Store, StoreError, StoredChanges};
use crate::{Listed, NoteState};

/// The number of objects that are downloaded at once.
const DOWNLOADS: usize = 32;

/// How often a store is listed, as long as its uploader merges or removes objects in the meantime.
const LISTINGS_MAX: usize = 4;

/// What is wrong with an object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    /// Nothing can be restored from it with these keys.
    #[error("{0}")]
    Unusable(String),
    /// The store doesn't give it, as with an object in an archive class. It may be sound.
    #[error("it was not verified: {0}")]
    Unread(String),
    /// Only its note is left.
    #[error("it is missing, and rotation has not removed it")]
    Missing,
}

/// The result of [`verify_all`].
#[derive(Debug, Default)]
pub struct StoreCheck {
    /// The number of snapshots.
    pub snapshots: usize,
    /// The number of change objects.
    pub changes: usize,
    /// The size of all of them, in bytes.
    pub bytes: u64,
    /// The objects that have not passed.
    pub flaws: Vec<(Kept, Flaw)>,
    /// The points of continuous backups that can't be restored.
    pub lost: Vec<PointRange>,
    /// The points that a purge has taken on purpose.
    pub purged: Vec<PointRange>,
    /// Why the latest point, or what the store should have, is unknown.
    pub unreadable: Option<String>,
    /// The warning for a store that looks like a copy without its changes.
    pub missing_changes: Option<String>,
}

impl StoreCheck {
    /// Returns whether all that the store has can be restored.
    pub fn is_sound(&self) -> bool {
        self.flaws.is_empty() && self.lost.is_empty() && self.unreadable.is_none()
    }
}

/// The results so far, by object.
type Checked = BTreeMap<Kept, Result<(), Flaw>>;

/// Opens every snapshot and change object. `progress` gets the share that is done, in percent.
///
/// # Errors
/// If the store or this machine fails, which says nothing about the objects.
pub async fn verify_all(
    store: &Store,
    identities: Option<&Identities>,
    mut progress: impl FnMut(u64),
) -> Result<StoreCheck, ReadError> {
    let mut checked = Checked::new();
    for _ in 0..LISTINGS_MAX {
        let listed = Listed::read_all(store, store.list().await?).await;
        let objects = store.list_changes().await?;
        let sizes = listed.iter().map(|it| it.stored.size).chain(objects.iter().map(|it| it.size));
        let (bytes, mut done, mut is_whole) = (sizes.sum::<u64>(), 0_u64, true);
        let mut enter = |checked: &mut Checked, (object, size): (Kept, u64), result: Option<_>| {
            done += size;
            progress(done.saturating_mul(100) / bytes.max(1));
            is_whole &= result.is_some();
            checked.extend(result.map(|result| (object, result)));
        };
        for snapshot in &listed {
            let (name, object) = (snapshot.stored.name, Kept::Snapshot(snapshot.stored.name));
            if !checked.contains_key(&object) {
                let copy = download(name, store.get(name).await, drop).await;
                let result = judge(copy, |copy| open_snapshot(snapshot, copy, identities))?;
                enter(&mut checked, (object, snapshot.stored.size), result);
            }
        }
        let mut rest = objects.clone();
        rest.retain(|it| !checked.contains_key(&Kept::Changes(it.name)));
        let mut rest = &rest[..];
        while !rest.is_empty() {
            let (batch, later) = rest.split_at(batch_length(rest.iter()));
            let fetch =
                |name| async move { download(name, store.get_changes(name).await, drop).await };
            let names = Vec::from_iter(batch.iter().map(|it| it.name));
            let copies: Vec<_> = stream::iter(names).map(fetch).buffered(DOWNLOADS).collect().await;
            for (&StoredChanges { name, size, .. }, copy) in batch.iter().zip(copies) {
                let result = judge(copy, |copy| open_changes(name, copy, identities))?;
                enter(&mut checked, (Kept::Changes(name), size), result);
            }
            rest = later;
        }
        if is_whole {
            let check = StoreCheck { bytes, ..conclude(&listed, &objects, &checked) };
            return Ok(Box::pin(add_what_is_not_listed(store, check)).await?);
        }
    }
    let why = "its objects keep vanishing while they are read; try again";
    Err(StoreError::failed(format_args!("cannot verify {}", store.describe()), why).into())
}

/// Completes a check by the store's records: its markers, and the objects that it should have.
async fn add_what_is_not_listed(
    store: &Store,
    mut check: StoreCheck,
) -> Result<StoreCheck, StoreError> {
    let timelines = Timelines::read(store).await?;
    check.purged = timelines.all.iter().flat_map(StoredTimeline::purged_points).collect();
    check.unreadable = timelines.unread.as_ref().map(ToString::to_string);
    check.missing_changes = crate::rebuild::missing_changes(&timelines);
    match MissingFinder::default().find(store).await {
        Ok(missing) => {
            // An object that is damaged stays a flaw, whatever has become of its points.
            if check.flaws.is_empty() {
                check.lost = PointRange::subtract(check.lost, &missing.excused);
            }
            check.lost = PointRange::merge([check.lost, missing.points].concat());
            let snapshots = missing.snapshots.into_iter();
            check.flaws.extend(snapshots.map(|name| (Kept::Snapshot(name), Flaw::Missing)));
        }
        Err(error @ StoreError::Failed { .. }) => {
            check.unreadable.get_or_insert_with(|| error.to_string());
        }
        Err(error) => return Err(error),
    }
    Ok(check)
}

/// Opens a download; `None` if the object is gone.
fn judge(
    copy: Result<Option<SpooledTempFile>, ReadError>,
    open: impl FnOnce(SpooledTempFile) -> Result<Result<(), Flaw>, ReadError>,
) -> Result<Option<Result<(), Flaw>>, ReadError> {
    match copy {
        Err(ReadError::Store(why @ StoreError::Failed { .. })) => {
            Ok(Some(Err(Flaw::Unread(why.to_string()))))
        }
        copy => copy?.map(open).transpose(),
    }
}

fn unusable(why: &dyn std::fmt::Display) -> Result<(), Flaw> {
    Err(Flaw::Unusable(why.to_string()))
}

fn open_snapshot(
    snapshot: &Listed,
    copy: impl Read,
    identities: Option<&Identities>,
) -> Result<Result<(), Flaw>, ReadError> {
    let opened = SnapshotReader::new(BufReader::with_capacity(64 << 10, copy), identities);
    let index = match opened.map(wire::archive::verify) {
        Ok(Ok(contents)) => contents.meta.index,
        Ok(Err(ArchiveError::Source(error))) | Err(DecryptionError::Read(error))
            if is_local(&error) =>
        {
            return Err(ReadError::Local(error));
        }
        Ok(Err(why)) => return Ok(unusable(&why)),
        Err(why) => return Ok(unusable(&why)),
    };
    Ok(match &snapshot.note {
        NoteState::Unreadable(why) => Err(Flaw::Unread(why.to_string())),
        NoteState::Invalid(why) => {
            unusable(&format_args!("no changes can be applied to it: {why}"))
        }
        _ if snapshot.summary().is_some_and(|it| it.index != index) => {
            unusable(&"it is not the snapshot that its note describes")
        }
        NoteState::Present(_) | NoteState::Missing => Ok(()),
    })
}

fn open_changes(
    name: ChangeName,
    copy: impl Read,
    identities: Option<&Identities>,
) -> Result<Result<(), Flaw>, ReadError> {
    let read = ChangeReader::new(name, copy, identities).and_then(|mut reader| {
        while reader.next_block()?.is_some() {}
        Ok(())
    });
    match read {
        Ok(()) => Ok(Ok(())),
        Err(ObjectError::Read(error)) if is_local(&error) => Err(ReadError::Local(error)),
        Err(why) => Ok(unusable(&why)),
    }
}

fn conclude(listed: &[Listed], objects: &[StoredChanges], checked: &Checked) -> StoreCheck {
    let snapshots = listed.iter().map(|it| Kept::Snapshot(it.stored.name));
    let all = snapshots.chain(objects.iter().map(|it| Kept::Changes(it.name)));
    let flaws = all.filter_map(|it| Some((it, checked.get(&it)?.clone().err()?))).collect();
    let is_usable = |object| !matches!(checked.get(&object), Some(Err(Flaw::Unusable(_))));
    let timelines = Timelines::new(listed, objects).all.into_iter();
    let lost = timelines.flat_map(|timeline| unreached(timeline, is_usable)).collect();
    let (snapshots, changes) = (listed.len(), objects.len());
    StoreCheck { snapshots, changes, flaws, lost, ..StoreCheck::default() }
}

/// Returns what a timeline's objects promise, and its usable ones don't reach.
fn unreached(mut timeline: StoredTimeline, is_usable: impl Fn(Kept) -> bool) -> Vec<PointRange> {
    // A base that its uploader couldn't read back was opened now.
    timeline.bases.append(&mut timeline.failed_bases);
    timeline.bases.sort_by_key(|base| (base.summary.index, base.name));
    let mut promised = timeline.reached();

    // Rotation removes the oldest changes and their bases, but none from the middle.
    let first_after = timeline.objects.first().map_or(Index::MAX, |object| object.name.after);
    let first_base = timeline.bases.iter().find(|base| base.summary.index >= first_after);
    if let Some(base) = first_base.or(timeline.bases.last())
        && let Some(last) = timeline.objects.iter().map(|object| object.name.last).max()
    {
        promised.push(PointRange { timeline: timeline.id, from: base.record.index, to: last });
    }

    timeline.bases.retain(|base| is_usable(Kept::Snapshot(base.name)));
    timeline.objects.retain(|object| is_usable(Kept::Changes(object.name)));
    PointRange::subtract(promised, &timeline.reached())
}
