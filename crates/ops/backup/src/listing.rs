//! The snapshots of a store with their notes.

use futures::{StreamExt, stream};
use model::history::TimelineEnd;
use uuid::Uuid;

use crate::stores::{Store, StoreError, StoredSnapshot};
use crate::{HistoryPlace, Note, ParseNoteError, Summary};

/// The number of notes to read concurrently.
const READS: usize = 8;

/// A stored snapshot and its note.
#[derive(Debug)]
pub struct Listed {
    /// The snapshot.
    pub stored: StoredSnapshot,
    /// Its note.
    pub note: NoteState,
}

/// The result of reading a note.
#[derive(Debug)]
pub enum NoteState {
    /// There is no note.
    Missing,
    /// The decoded note.
    Present(Box<Note>),
    /// The note can't be decoded.
    Invalid(ParseNoteError),
    /// The note can't be read.
    Unreadable(StoreError),
}

/// Who rotates a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rotator {
    /// The servers' own backup.
    Servers,
    /// A snapshot agent, which also continues the rotation of HashiCorp's.
    SnapshotAgent,
}

impl NoteState {
    /// Reads the note of a snapshot.
    pub async fn read(store: &Store, name: crate::Name) -> Self {
        match store.read_note(name).await {
            Ok(Some(text)) => match Note::decode(&text) {
                Ok(note) => Self::Present(Box::new(note)),
                Err(error) => Self::Invalid(error),
            },
            Ok(None) => Self::Missing,
            Err(error) => Self::Unreadable(error),
        }
    }

    /// Returns the note, if it was read and decoded.
    pub fn present(&self) -> Option<&Note> {
        match self {
            Self::Present(note) => Some(note),
            Self::Missing | Self::Invalid(_) | Self::Unreadable(_) => None,
        }
    }
}

impl Listed {
    /// Reads the notes of these snapshots, and keeps their order.
    pub async fn read_all(store: &Store, snapshots: Vec<StoredSnapshot>) -> Vec<Self> {
        let read = |stored: StoredSnapshot| async move {
            let note = if stored.has_note {
                NoteState::read(store, stored.name).await
            } else {
                NoteState::Missing
            };
            let mut listed = Self { stored, note };
            if listed.has_changed()
                && let NoteState::Present(note) = &mut listed.note
            {
                let (saved, found) = (note.size, stored.size);
                note.failure =
                    Some(format!("it was saved with {saved} bytes, but has {found} now"));
            }
            listed
        };
        stream::iter(snapshots).map(read).buffered(READS).collect().await
    }

    /// Returns whether the snapshot takes part in a rotation. Any other file may be the operator's, and is left alone.
    pub fn is_rotated_by(&self, rotator: Rotator) -> bool {
        let is_uploaded = match &self.note {
            // The note that a rotation or a release writes for a file that it has found has none of these.
            NoteState::Present(it) => {
                it.rules.is_some() || it.history.is_some() || it.elapsed.is_some()
            }
            // It ends the rotation.
            NoteState::Unreadable(_) => true,
            NoteState::Missing | NoteState::Invalid(_) => false,
        };
        let name = self.stored.name;
        is_uploaded || name.is_plausible() && (name.encrypted || rotator == Rotator::SnapshotAgent)
    }

    /// Returns the rules in the note of a snapshot that the servers have saved. Only a snapshot agent gives the cluster an identity.
    pub(crate) fn rules_of_servers(&self) -> Option<crate::Rules> {
        let note = self.note.present()?;
        let rules = note.rules?;
        let is_continuous = note.history.is_some() && rules.continuous_retain.is_some();
        (note.cluster.is_none() && is_continuous).then_some(rules)
    }

    /// Returns whether the file has another size than when it was saved.
    pub fn has_changed(&self) -> bool {
        self.note.present().is_some_and(|note| note.size != self.stored.size)
    }

    /// Returns its place in history, if its note has one.
    pub fn place(&self) -> Option<HistoryPlace> {
        self.note.present()?.history
    }

    /// Returns its timeline, if its note has one.
    pub fn timeline(&self) -> Option<Uuid> {
        Some(self.place()?.timeline)
    }

    /// Returns the ends that its timeline follows, if its note records them.
    pub(crate) fn follows(&self) -> Option<&[TimelineEnd]> {
        self.note.present()?.follows.as_deref()
    }

    /// Returns what the snapshot contains, if that is known.
    pub fn summary(&self) -> Option<&Summary> {
        self.note.present()?.summary.as_ref()
    }
}
