//! Verifying the state of a snapshot before a restore, and splitting it into chunks.

use std::collections::BTreeMap;
use std::io::Read;

use model::{Index, KvParts, RESTORE_CHUNK_MAX, RESTORE_RECORD_MAX, RestorePart};
use protocol::FeatureLevel;
use wire::msgpack::{Record, RecordReader};
use wire::sha256::Hasher;

use super::Header;
use super::error::{RecordPosition, StateError};
use super::import::RecordFilter;
use super::invalid_record::{InvalidRecord, RowError};
use super::kind::RecordKind;
use super::loader::Loader;
use super::part::convert_record;
use super::provenance::{Provenance, ProvenanceReader};
use super::validator::{INDEX_MAX, RecordValidator};
use crate::size::SnapshotSize;

/// The treatment of records whose type was introduced in newer releases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnknownRecords {
    /// Fails at the first one.
    Refuse,
    /// Skips and counts them.
    Skip,
}

/// The number and total size of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RecordStats {
    /// The number of records.
    pub count: u64,
    /// The total size in bytes, including type bytes.
    pub bytes: u64,
}

impl RecordStats {
    fn add(&mut self, bytes: usize) {
        self.count += 1;
        self.bytes += bytes as u64;
    }
}

/// The result of a successful verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verified {
    /// The highest index of any table, from the header.
    pub last_index: Index,
    /// The size of the header, in bytes.
    pub header_bytes: u64,
    /// The records that will be restored, by type.
    pub records: BTreeMap<RecordKind, RecordStats>,
    /// The skipped records, by type byte.
    pub skipped: BTreeMap<u8, RecordStats>,
    /// The number of chunks that [`Chunks`] will return.
    pub chunks: u32,
    /// About the memory that these records will take on a server, as [`View::size`](crate::View::size) counts it.
    pub memory_bytes: u64,
    /// The level of the last upgrade that its cluster had finished, from the header.
    pub finished: Option<FeatureLevel>,
    /// The ends of the timelines from which it has come, from the header.
    pub follows: Vec<model::history::TimelineEnd>,
    /// The objects of a later release that are left out or will behave differently.
    pub warnings: Vec<String>,
    /// The skipped records of the mesh's authority.
    pub mesh_authority: super::MeshAuthority,
    /// Where the whole snapshot comes from, even if only a part of it is restored.
    pub provenance: Provenance,
}

/// Validates all records like a [`Loader`](super::Loader).
///
/// It keeps one record at a time in memory, and the names of nodes, services and queries.
///
/// # Errors
/// [`StateError`] with the position of the first invalid record.
pub fn verify(state: impl Read, unknown: UnknownRecords) -> Result<Verified, StateError> {
    verify_each(state, unknown, None, |_, _| Ok(()))
}

/// Like [`verify_each`], and also returns the SHA-256 hash of all chunks, which the commit of a restore has.
///
/// # Errors
/// As [`verify`].
pub fn verify_for_restore(
    state: impl Read,
    unknown: UnknownRecords,
    part: Option<&RestorePart>,
    mut each: impl FnMut(u8, &[u8]),
) -> Result<(Verified, [u8; 32]), StateError> {
    let mut hash = Hasher::default();
    let verified = verify_each(state, unknown, part, |kind, object| {
        hash.update(&[kind]);
        hash.update(object);
        each(kind, object);
        Ok(())
    })?;
    Ok((verified, hash.finish()))
}

/// Like [`verify`], and calls `each` with the type byte and the object of every record that the chunks will contain.
///
/// Invalid records outside of the part are errors, too.
///
/// # Errors
/// As [`verify`], and the errors of `each`.
pub fn verify_each(
    state: impl Read,
    unknown: UnknownRecords,
    part: Option<&RestorePart>,
    mut each: impl FnMut(u8, &[u8]) -> Result<(), StateError>,
) -> Result<Verified, StateError> {
    let mut reader = RecordReader::open(state)?;
    let header = reader.header();
    let decoded = Header::decode(header)?;
    let mut provenance = ProvenanceReader::new(&decoded);
    let Header { last_index, finished, follows, .. } = decoded;
    let mut verified = Verified {
        last_index,
        header_bytes: header.len() as u64,
        records: BTreeMap::new(),
        skipped: BTreeMap::new(),
        chunks: 0,
        memory_bytes: 0,
        finished,
        follows: follows.unwrap_or_default(),
        warnings: Vec::new(),
        mesh_authority: super::MeshAuthority::default(),
        provenance: Provenance::default(),
    };
    if verified.last_index > INDEX_MAX {
        let index = verified.last_index;
        return Err(StateError::Header(format!("{}", RowError::Index(index))));
    }
    let (mut filter, mut rules) = (RecordFilter::default(), RecordValidator::default());
    let mut packing = ChunkSplitter::default();
    let mut size = SnapshotSize::default();
    let mut room = Vec::new();
    while let Some(record) = reader.next_record()? {
        let len = 1 + record.bytes.len();
        let Some(kind) = kind_if_kept(&record, unknown, &mut filter)? else {
            verified.skipped.entry(record.kind).or_default().add(len);
            verified.mesh_authority.note(&record);
            continue;
        };
        if len > RESTORE_RECORD_MAX {
            return Err(too_large(&record, len));
        }
        let validated = rules.validate(record.kind, record.bytes);
        let validated = validated.map_err(|refusal| refused(&record, refusal))?;
        provenance.note(&validated, record.bytes);
        let object = convert_record(part, kind, record.bytes, &mut room);
        let Some(object) = object.map_err(|refusal| refused(&record, refusal))? else {
            continue;
        };
        let len = 1 + object.len();
        if len > RESTORE_RECORD_MAX {
            return Err(too_large(&record, len));
        }
        each(record.kind, object)?;
        filter.review(&validated);
        size.add(&validated);
        verified.records.entry(kind).or_default().add(len);
        if packing.starts_chunk(len) {
            verified.chunks = verified.chunks.saturating_add(1);
        }
    }
    verified.memory_bytes = size.finish();
    verified.warnings = filter.into_warnings();
    verified.provenance =
        Provenance { mesh_root: verified.mesh_authority.active_root(), ..provenance.finish() };
    Ok(verified)
}

/// Loads a state, or a part of it, and validates all records like [`verify_each`].
///
/// # Errors
/// As [`verify`].
pub fn load(
    state: impl Read,
    unknown: UnknownRecords,
    part: Option<&RestorePart>,
) -> Result<Loader, StateError> {
    let mut reader = RecordReader::open(state)?;
    let mut loader = Loader::of(Header::decode(reader.header())?);
    let (mut filter, mut rules) = (RecordFilter::default(), RecordValidator::default());
    let mut room = Vec::new();
    while let Some(record) = reader.next_record()? {
        let Some(kind) = kind_if_kept(&record, unknown, &mut filter)? else {
            continue;
        };
        let Some(part) = part else {
            loader.add(record.kind, record.bytes)?;
            continue;
        };
        // Validate records outside of the part, too.
        rules
            .validate(record.kind, record.bytes)
            .and_then(|_| convert_record(Some(part), kind, record.bytes, &mut room))
            .map_err(|refusal| refused(&record, refusal))?
            .map_or(Ok(()), |object| loader.add(record.kind, object))?;
    }
    Ok(loader)
}

/// Returns the type of a record; `None` if the record is skipped.
fn kind_if_kept(
    record: &Record<'_>,
    unknown: UnknownRecords,
    filter: &mut RecordFilter,
) -> Result<Option<RecordKind>, StateError> {
    if unknown == UnknownRecords::Refuse && RecordKind::from_byte(record.kind).is_none() {
        return Err(refused(record, InvalidRecord::Unrecognized(record.kind)));
    }
    filter.restores(record)
}

pub(super) fn refused(record: &Record<'_>, refusal: InvalidRecord) -> StateError {
    let position =
        RecordPosition { number: record.number, kind: record.kind, offset: record.offset };
    StateError::Invalid { error: refusal, position }
}

fn too_large(record: &Record<'_>, len: usize) -> StateError {
    /// The bytes of a key that are shown.
    const SHOWN_MAX: usize = 512;
    let error = match super::kv::decode(record.bytes) {
        Ok(KvParts { key, .. }) if record.kind == RecordKind::Kvs.byte() => {
            let shown = String::from_utf8_lossy(&key[..key.len().min(SHOWN_MAX)]);
            InvalidRecord::KeyTooLarge(len, shown.into_owned())
        }
        Ok(_) | Err(_) => InvalidRecord::TooLarge(len),
    };
    refused(record, error)
}

/// Decides where a new chunk starts. A chunk contains as many whole records as fit, or a single larger one.
#[derive(Debug, Default)]
struct ChunkSplitter {
    chunk_len: usize,
}

impl ChunkSplitter {
    fn starts_chunk(&mut self, record_len: usize) -> bool {
        let begins = self.chunk_len == 0 || self.chunk_len + record_len > RESTORE_CHUNK_MAX;
        if begins {
            self.chunk_len = 0;
        }
        self.chunk_len += record_len;
        begins
    }
}

/// Splits the records of a state into chunks of at most [`RESTORE_CHUNK_MAX`] bytes, or of a single larger record.
///
/// The chunks contain exactly the bytes that [`verify`] has hashed. Call that first, since this skips unknown records and validates nothing.
#[derive(Debug)]
pub struct Chunks<R> {
    reader: RecordReader<R>,
    part: Option<RestorePart>,
    filter: RecordFilter,
    splitter: ChunkSplitter,
    /// The first record of the next chunk.
    next: Vec<u8>,
}

impl<R: Read> Chunks<R> {
    /// Creates the reader, and reads the header.
    ///
    /// # Errors
    /// [`StateError`] if the header is invalid.
    pub fn open(state: R) -> Result<Self, StateError> {
        Self::of_part(state, None)
    }

    /// Creates the reader for a partial restore, with the part that [`verify_for_restore`] got.
    ///
    /// # Errors
    /// As [`Chunks::open`].
    pub fn of_part(state: R, part: Option<RestorePart>) -> Result<Self, StateError> {
        Ok(Self {
            reader: RecordReader::open(state)?,
            part,
            filter: RecordFilter::default(),
            splitter: ChunkSplitter::default(),
            next: Vec::new(),
        })
    }

    /// Returns the next chunk; `None` at the end.
    ///
    /// # Errors
    /// [`StateError`] if the data can't be split into records.
    pub fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, StateError> {
        let mut chunk = std::mem::take(&mut self.next);
        chunk.reserve_exact(RESTORE_CHUNK_MAX.saturating_sub(chunk.len()));
        let mut room = Vec::new();
        while let Some(record) = self.reader.next_record()? {
            let Some(kind) = RecordKind::from_byte(record.kind) else {
                continue;
            };
            if !self.filter.keeps(&record)? {
                continue;
            }
            let object = convert_record(self.part.as_ref(), kind, record.bytes, &mut room);
            let Some(object) = object.map_err(|refusal| refused(&record, refusal))? else {
                continue;
            };
            let begins = self.splitter.starts_chunk(1 + object.len());
            let into = if begins && !chunk.is_empty() { &mut self.next } else { &mut chunk };
            into.push(record.kind);
            into.extend_from_slice(object);
            if !self.next.is_empty() {
                break;
            }
        }
        Ok((!chunk.is_empty()).then_some(chunk))
    }
}
