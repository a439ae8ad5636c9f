//! Copies the objects that one store has lost from another.
//!
//! The order is that of an upload: a marker before the changes that it is about, and a snapshot before its note.

use std::collections::BTreeSet;

use super::object::transfer_timeout;
use super::{Backup, checksums};
use crate::take::{LONG_STORE_TIMEOUT, STORE_TIMEOUT, within};
use backup::history::{ChangeName, Missing, PointRange, StoredTimeline, Timelines};
use backup::stores::{Kept, Marker, Store, StoreError};
use backup::{Checksum, Integrity, Name, Note, NoteState};

/// Copies from the destination at `source` to that at `target`, and returns whether it has copied anything.
pub(super) async fn copy(
    backup: &Backup<'_>,
    source: usize,
    target: usize,
    missing: &Missing,
) -> bool {
    let store_at = |position: usize| &*backup.settings.destinations[position].store;
    let (from, to) = (store_at(source), store_at(target));
    let mut refill = Refill { backup, source, target, from, to, has_copied: false };
    if let Err(error) = refill.run(missing).await {
        let (from, to) = (from.describe(), to.describe());
        tracing::warn!("Cannot copy missing objects from {from} to {to}: {error}");
    }
    checksums::flush(backup, target).await;
    refill.has_copied
}

struct Refill<'a> {
    backup: &'a Backup<'a>,
    /// The positions of the two destinations.
    source: usize,
    target: usize,
    /// Their stores.
    from: &'a Store,
    to: &'a Store,
    has_copied: bool,
}

impl Refill<'_> {
    async fn run(&mut self, missing: &Missing) -> Result<(), StoreError> {
        let offered = within(LONG_STORE_TIMEOUT, Timelines::read(self.from)).await?;
        let stored = within(LONG_STORE_TIMEOUT, Timelines::read(self.to)).await?;
        let mut changes = BTreeSet::new();
        for object in missing.objects_to_copy(&stored, &offered) {
            match object {
                Kept::Snapshot(name) => self.copy_snapshot(name, &stored).await?,
                Kept::Changes(name) => drop(changes.insert(name)),
            }
        }
        if changes.is_empty() {
            return Ok(());
        }

        let purged = offered.all.iter().flat_map(StoredTimeline::purged_points).collect();
        for range in PointRange::intersect(purged, &missing.points) {
            within(STORE_TIMEOUT, self.to.write_marker(Marker::Purged(range))).await?;
        }
        let mut recorded = checksums::of_objects(self.backup, self.source, &changes).await?;
        for object in offered.all.iter().flat_map(|timeline| &timeline.objects) {
            if changes.contains(&object.name) {
                let uploads = recorded.remove(&object.name).unwrap_or_default();
                self.copy_changes(object.name, object.size, &uploads).await?;
            }
        }
        Ok(())
    }

    /// Copies a snapshot and its note, or whichever of them the target lacks.
    async fn copy_snapshot(&mut self, name: Name, stored: &Timelines) -> Result<(), StoreError> {
        let Some(offered) = read_note(self.from, name).await? else { return Ok(()) };
        let own = read_note(self.to, name).await?;
        if !stored.other_snapshots.contains(&name) {
            let hashes = own.iter().chain([&offered]).flat_map(Note::hashes);
            let uploads: Vec<Checksum> = hashes.map(Checksum::of_hash).collect();
            if self.copy_object(Kept::Snapshot(name), offered.size, &uploads).await?.is_none() {
                return Ok(());
            }
        }
        if own.is_none() {
            // Those two are about the other store.
            let note = Note { forks: None, purged: Vec::new(), ..offered };
            within(STORE_TIMEOUT, self.to.write_note(name, note.encode().into())).await?;
        }
        self.has_copied = true;
        Ok(())
    }

    async fn copy_changes(
        &mut self,
        name: ChangeName,
        size: u64,
        uploads: &[Checksum],
    ) -> Result<(), StoreError> {
        let Some(checksum) = self.copy_object(Kept::Changes(name), size, uploads).await? else {
            return Ok(());
        };
        self.has_copied = true;
        // A copy that nothing has verified must not get a checksum that vouches for it.
        if checksum.compare(uploads) == Integrity::Sound {
            checksums::remember(self.backup, self.target, name, checksum);
        }
        Ok(())
    }

    /// Returns `None` if the source's object is damaged, or was removed meanwhile.
    async fn copy_object(
        &self,
        object: Kept,
        size: u64,
        uploads: &[Checksum],
    ) -> Result<Option<Checksum>, StoreError> {
        let copy = async {
            match self.from.open_kept(object).await {
                Ok(content) => self.to.refill(object, content, uploads).await,
                Err(StoreError::NotFound(_)) => Ok(None),
                Err(error) => Err(error),
            }
        };
        within(transfer_timeout(size), copy).await
    }
}

/// Returns the note of a snapshot; `None` if it is missing or invalid.
pub(super) async fn read_note(store: &Store, name: Name) -> Result<Option<Note>, StoreError> {
    let read = async {
        match NoteState::read(store, name).await {
            NoteState::Present(note) => Ok(Some(*note)),
            NoteState::Unreadable(error) => Err(error),
            NoteState::Missing | NoteState::Invalid(_) => Ok(None),
        }
    };
    within(STORE_TIMEOUT, read).await
}
