//! Copies an object from its store, and tells an object that is gone from one that can't be read now.

use std::io::{self, Seek, Write};

use futures::TryStreamExt;
use tempfile::SpooledTempFile;

use crate::stores::{Content, StoreError};

/// A larger download goes to an unnamed temporary file.
const IN_MEMORY_MAX: usize = 32 << 20;

/// Why something was not read. It says nothing about what the store has, so it is never a gap.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The store has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The store has failed to give a note or its owner record; with its message.
    #[error("{0}")]
    Document(String),
    /// This machine has failed to keep the copy.
    #[error("cannot use a temporary file in {}: {}{}", tempfile::env::temp_dir().display(), .0, remedy())]
    Local(io::Error),
}

/// A rebuild keeps its temporary files in the data directory.
fn remedy() -> &'static str {
    let is_of_variable = tempfile::env::temp_dir() == std::env::temp_dir();
    if is_of_variable { "; set TMPDIR to another directory" } else { "" }
}

/// Downloads a snapshot or a change object as it is stored; `None` if the store says that it doesn't have it.
///
/// `advance` gets the size of each piece.
pub(super) async fn download(
    key: impl std::fmt::Display,
    opened: Result<Content, StoreError>,
    mut advance: impl FnMut(usize),
) -> Result<Option<SpooledTempFile>, ReadError> {
    let copy = async move {
        let (mut content, mut copy) = (opened?, tempfile::spooled_tempfile(IN_MEMORY_MAX));
        while let Some(piece) =
            content.try_next().await.map_err(|error| StoreError::of_content(&key, error))?
        {
            copy.write_all(&piece).map_err(ReadError::Local)?;
            advance(piece.len());
        }
        copy.rewind().map_err(ReadError::Local)?;
        Ok(copy)
    };
    match copy.await {
        Err(ReadError::Store(StoreError::NotFound(_))) => Ok(None),
        copied => copied.map(Some),
    }
}

/// Returns whether an error of a copy's reader is this machine's. Those about the content have no code of the system.
pub(super) fn is_local(error: &io::Error) -> bool {
    error.raw_os_error().is_some()
}
