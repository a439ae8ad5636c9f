//! Reads the snapshots that have no note, such as those of HashiCorp's agent, before a rotation judges them.
//!
//! Their content may show that the cluster has lost its state since, and then they must be held.

use std::io::Read;

use backup::stores::{StoreError, StoredSnapshot};
use backup::{Listed, Name, Note, NoteState, StoreMetadata, Summary};
use snapshots::seal::{DecryptionError, SnapshotReader};
use snapshots::{SnapshotError, verify_with};
use tokio::time::Instant;

use super::identity;
use super::rotate::ROTATION_TIMEOUT;
use super::save::Saver;
use super::verify::read_stored;

/// What a file without a note turns out to be.
enum Content {
    Snapshot(Box<Note>),
    /// It is no valid archive, so nothing can be restored from it.
    Damaged,
    /// It is encrypted, or has records that this release can't restore.
    Unknown,
}

impl Saver<'_> {
    /// Reads these snapshots from the newest on, and gives them notes. Returns the damaged ones.
    ///
    /// It stops at one that can't be read, and marks that as unreadable. The rotation then keeps it, and all older ones.
    pub(super) async fn examine(&self, metadata: &mut StoreMetadata, names: &[Name]) -> Vec<Name> {
        let began = Instant::now();
        let mut damaged = Vec::new();
        for &name in names.iter().rev() {
            let Some(&Listed { stored, .. }) = metadata.get(name) else { continue };
            let content = if began.elapsed() > ROTATION_TIMEOUT {
                Err(StoreError::failed("cannot examine all snapshots", "timeout"))
            } else {
                self.read(stored).await
            };
            match content {
                Ok(Content::Snapshot(note)) => {
                    // Without the note, the next rotation reads the snapshot again.
                    if let Err(error) = self.write_note(name, &note).await {
                        tracing::debug!("cannot write the note of {name}: {error}");
                    }
                    metadata.insert(Listed { stored, note: NoteState::Present(note) });
                }
                Ok(Content::Damaged) => damaged.push(name),
                Ok(Content::Unknown) => {}
                Err(error) => {
                    metadata.insert(Listed { stored, note: NoteState::Unreadable(error) });
                    break;
                }
            }
        }
        damaged
    }

    /// Downloads and loads a snapshot.
    async fn read(&self, stored: StoredSnapshot) -> Result<Content, StoreError> {
        let key = identity::key(self.taker.settings);
        let blank = Note::unverified(&stored, self.taker.now());
        let load = move |input: Box<dyn Read + Send>| {
            let input = match SnapshotReader::new(input, None) {
                Ok(input) => input,
                Err(DecryptionError::Truncated) => return Content::Damaged,
                Err(_) => return Content::Unknown,
            };
            let mut cluster = None;
            match verify_with(input, identity::finder(&key, &mut cluster)) {
                Ok(verification) => {
                    let summary = Some(Summary::from_digest(&verification.loaded));
                    Content::Snapshot(Box::new(Note { summary, cluster, failure: None, ..blank }))
                }
                Err(SnapshotError::Archive(_)) => Content::Damaged,
                Err(SnapshotError::State(_) | SnapshotError::RestoreRejected(_)) => {
                    Content::Unknown
                }
            }
        };
        let checking = self.taker.environment.verify_mode;
        let (content, size) = read_stored(&self.place.store, stored.name, checking, load).await?;
        if size != stored.size {
            let why = format!("it has {} bytes, but {size} were received", stored.size);
            return Err(StoreError::failed(format_args!("cannot download {}", stored.name), why));
        }
        Ok(content)
    }
}
