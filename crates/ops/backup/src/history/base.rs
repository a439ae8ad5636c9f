//! Loads a base, and checks that it is the snapshot that its note describes.

use std::io::{self, Read};

use state::View;
use wire::archive::Meta;

use super::download::download;
use super::{Base, ReadError};
use crate::stores::Store;
use crate::{Checksum, Name, NoteState};
use snapshots::SnapshotError;
use snapshots::seal::{DecryptionError, Identities, SnapshotReader};

/// Why a base can't be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum BaseError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("it has vanished from the store")]
    Vanished,
    #[error(transparent)]
    Decryption(#[from] DecryptionError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error("it is not the snapshot that its note describes")]
    Another,
}

/// Returns the state and the metadata of a base. `progress` gets the share of the work that is done, in percent.
pub(super) async fn load(
    store: &Store,
    base: &Base,
    identities: Option<&Identities>,
    mut progress: impl FnMut(u64),
) -> Result<(View, Meta), BaseError> {
    // Each byte counts twice: when it is downloaded, and when it is loaded.
    let mut done = 0;
    let mut advance = |bytes: usize| {
        done += bytes as u64;
        progress((done * 50 / base.size.max(1)).min(100));
    };
    let copy = download(base.name, store.get(base.name).await, &mut advance).await?;
    let mut input = Counted { copy: copy.ok_or(BaseError::Vanished)?, advance, failure: None };
    let loaded = SnapshotReader::new(&mut input, identities).map(snapshots::load);
    if let Some(error) = input.failure {
        return Err(ReadError::Local(error).into());
    }
    let (view, meta, digest) = loaded??;
    if meta.index != base.summary.index {
        return Err(BaseError::Another);
    }
    if digest.to_string() != base.summary.digest && !has_noted_hash(store, base.name).await? {
        return Err(BaseError::Another);
    }
    Ok((view, meta))
}

/// Returns whether a snapshot has the hash in its note. It is then the file that was uploaded, whatever the note's digest says.
async fn has_noted_hash(store: &Store, name: Name) -> Result<bool, ReadError> {
    let hashes = match NoteState::read(store, name).await {
        NoteState::Present(note) => note.hashes(),
        NoteState::Unreadable(error) => return Err(error.into()),
        NoteState::Missing | NoteState::Invalid(_) => return Ok(false),
    };
    let found = Checksum::of(&name.to_string(), store.get(name).await?).await?;
    Ok(hashes.contains(&found.sha256))
}

/// A reader that reports the size of each read.
struct Counted<R, F> {
    copy: R,
    advance: F,
    /// The error of the copy, which the layers above would report as damage.
    failure: Option<io::Error>,
}

impl<R: Read, F: FnMut(usize)> Read for Counted<R, F> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.copy.read(into).inspect(|read| (self.advance)(*read)).map_err(|error| {
            let kind = error.kind();
            self.failure = Some(error);
            kind.into()
        })
    }
}
