//! Iteration over the objects in an archive.

use std::io::Read;

use state::archive::{
    self, Header, InvalidRecord, Item, ItemVisitor, Provenance, ProvenanceReader, RecordFilter,
    RecordPosition, RecordValidator, StateError,
};
use wire::archive::{ArchiveError, Contents, Meta};
use wire::msgpack::{Record, RecordReader};

use crate::pipe::{PipeReader, unpack};

/// Why a snapshot can't be read or restored.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The archive is damaged or isn't a snapshot.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The archive is intact, but a restore would reject its state.
    #[error("the archive is intact, but a restore would reject it: {0}")]
    State(String),
    /// The current state would reject a restore of the selected part.
    #[error("the restore would be rejected: {0}")]
    RestoreRejected(String),
}

impl SnapshotError {
    /// Says why a restore would reject the state.
    pub fn state(reason: impl std::fmt::Display) -> Self {
        Self::State(reason.to_string())
    }
}

/// Verifies an archive and calls `each` with every object in it. Records of unknown types, from later releases, are skipped.
pub(crate) fn for_each_item(
    input: impl Read,
    mut each: impl FnMut(Item<'_>) + Send,
) -> Result<Contents, SnapshotError> {
    let mut items = ItemVisitor::default();
    for_each_record(input, |record| items.visit_record(&record, &mut each))
}

/// Passes the name of each key of a snapshot to `each`.
///
/// # Errors
/// If the snapshot is invalid.
pub fn for_each_key(
    input: impl Read,
    mut each: impl FnMut(&[u8]) + Send,
) -> Result<(), SnapshotError> {
    for_each_record(input, |record| {
        if let archive::Record::Kv(entry) = record {
            each(entry.key);
        }
    })?;
    Ok(())
}

/// Verifies an archive. Returns its metadata, and whether it has a key, a session, or a service other than that of the servers.
///
/// # Errors
/// If the archive is invalid or can't be read.
pub fn has_data(input: impl Read) -> Result<(Meta, bool), SnapshotError> {
    let mut has_data = false;
    let Contents { meta, .. } = for_each_record(input, |record| {
        has_data |= match record {
            archive::Record::Kv(_) | archive::Record::Session(_) => true,
            archive::Record::Register(it) => it.service.is_some_and(|it| *it.name != *b"consul"),
            _ => false,
        };
    })?;
    Ok((meta, has_data))
}

/// Like [`for_each_item`], with every decoded record.
pub(crate) fn for_each_record(
    input: impl Read,
    each: impl FnMut(archive::Record<'_>) + Send,
) -> Result<Contents, SnapshotError> {
    read_with_header(input, each).map(|(contents, _)| contents)
}

/// Like [`for_each_record`], and returns the header too, with what the records add to it.
pub(crate) fn read_with_header(
    input: impl Read,
    mut each: impl FnMut(archive::Record<'_>) + Send,
) -> Result<(Contents, Header), SnapshotError> {
    let (contents, header) = unpack(input, |state| read_records(state, &mut each));
    Ok((contents?, header?))
}

fn read_records(
    state: &mut PipeReader,
    each: &mut impl FnMut(archive::Record<'_>),
) -> Result<Header, SnapshotError> {
    let mut reader = RecordReader::open(state).map_err(SnapshotError::state)?;
    let header = Header::decode(reader.header()).map_err(SnapshotError::state)?;
    let mut provenance = ProvenanceReader::new(&header);
    let mut rules = RecordValidator::default();
    let mut filter = RecordFilter::default();
    while let Some(record) = reader.next_record().map_err(SnapshotError::state)? {
        if !filter.keeps(&record).map_err(SnapshotError::state)? {
            continue;
        }
        let validated = rules.validate(record.kind, record.bytes);
        let validated = validated.map_err(|refusal| rejection(&record, refusal))?;
        provenance.note(&validated, record.bytes);
        each(validated);
    }
    let Provenance { is_redacted, datacenter, .. } = provenance.finish();
    Ok(Header { datacenter, is_redacted, ..header })
}

/// Describes why a restore would reject a record, with the record's position.
pub(crate) fn rejection(record: &Record<'_>, refusal: InvalidRecord) -> SnapshotError {
    let position =
        RecordPosition { number: record.number, kind: record.kind, offset: record.offset };
    SnapshotError::state(StateError::Invalid { error: refusal, position })
}
