//! Makes a snapshot that has only some keys and tokens of another. A partial restore that merges it changes nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};

use state::View;
use state::archive::{Header, Provenance, Record};
use uuid::Uuid;

use crate::items::{SnapshotError, read_with_header};
use crate::pipe::repack;

/// Why no snapshot was made.
#[derive(Debug, thiserror::Error)]
pub enum SelectError {
    /// The input is invalid.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// It lacks a key.
    #[error("the snapshot has no key {0:?}")]
    NoKey(String),
    /// It lacks a token.
    #[error("the snapshot has no token with the accessor {0}")]
    NoToken(Uuid),
    /// The output can't be written.
    #[error(transparent)]
    Write(#[from] io::Error),
}

/// Writes a snapshot with exactly these keys, and the tokens with these accessors.
///
/// It also has records that its merge only reads: the holders of the keys, and those by which servers know their own snapshots.
///
/// # Errors
/// If the input is invalid or lacks one of them, or the output fails.
pub fn select(
    input: impl Read,
    keys: &[String],
    accessors: &[Uuid],
    output: impl Write,
) -> Result<(), SelectError> {
    let mut keys = BTreeSet::from_iter(keys.iter().map(|it| it.as_bytes().to_vec()));
    let (mut accessors, mut records) = (BTreeSet::from_iter(accessors.to_vec()), Vec::new());
    let restores_tokens = !accessors.is_empty();
    let mut sessions = BTreeMap::<Uuid, Vec<u8>>::new();
    let mut holders = BTreeSet::new();
    let (contents, header) = read_with_header(input, |record| {
        let is_wanted = match &record {
            Record::Kv(entry) => {
                let is_named = keys.remove(entry.key);
                holders.extend(entry.session.filter(|_| is_named));
                is_named
            }
            Record::Session(session) => {
                record.encode(sessions.entry(session.id).or_default());
                false
            }
            Record::Acl(token) if restores_tokens => accessors.remove(&View::accessor_of(token)),
            _ => Provenance::is_told_by(&record),
        };
        if is_wanted {
            record.encode(&mut records);
        }
    })?;
    records.extend(holders.iter().filter_map(|id| sessions.get(id)).flatten());
    if let Some(key) = keys.first() {
        return Err(SelectError::NoKey(String::from_utf8_lossy(key).into_owned()));
    }
    if let Some(accessor) = accessors.first() {
        return Err(SelectError::NoToken(*accessor));
    }
    let (mut start, mut state) = (Vec::new(), tempfile::tempfile()?);
    Header { is_selection: true, ..header }.encode(&mut start);
    state.write_all(&[start, records].concat())?;
    repack(state, contents.meta, output)?;
    Ok(())
}
