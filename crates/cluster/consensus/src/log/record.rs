//! Log records, the encoding of entries in a segment. `docs/internals/data-directory.md` has the layout and an example.

use bytes::Bytes;

/// Term and index of an entry. Two logs with the same id have the same entries up to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EntryId {
    // The order of the fields defines the order of ids: the term decides before the index.
    /// The term of the leader that wrote it.
    pub term: u64,
    /// Its index.
    pub index: u64,
}

/// A log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// Its term and index.
    pub id: EntryId,
    /// Its content.
    pub body: Body,
}

/// Content of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    /// A no-op.
    Blank,
    /// A command.
    Command(Bytes),
    /// A membership, encoded by `raft/codec.rs`.
    Membership(Bytes),
}

impl Body {
    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Self::Blank => &[],
            Self::Command(bytes) | Self::Membership(bytes) => bytes,
        }
    }

    /// Copies the content into an allocation of its own.
    pub(crate) fn unshared(self) -> Self {
        match self {
            Self::Blank => Self::Blank,
            Self::Command(bytes) => Self::Command(Bytes::copy_from_slice(&bytes)),
            Self::Membership(bytes) => Self::Membership(Bytes::copy_from_slice(&bytes)),
        }
    }

    fn kind(&self) -> u8 {
        match self {
            Self::Blank => KIND_BLANK,
            Self::Command(_) => KIND_COMMAND,
            Self::Membership(_) => KIND_MEMBERSHIP,
        }
    }
}

/// A record of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Record {
    /// An entry.
    Entry(Entry),
    /// A commit mark: all entries up to this one are committed.
    Committed(EntryId),
}

/// Size of the record header.
pub(crate) const RECORD_HEADER: usize = 32;

/// Maximum size of a payload. A larger length is damage, so that nothing is allocated for it.
pub(crate) const PAYLOAD_MAX: usize = 8 << 20;

/// The least that a disk writes at once.
pub(crate) const SECTOR: usize = 512;

const KIND_BLANK: u8 = 1;
const KIND_COMMAND: u8 = 2;
const KIND_MEMBERSHIP: u8 = 3;
const KIND_COMMITTED: u8 = 4;

/// Returns the size of a record with a payload of this size. Records are aligned to eight bytes.
pub(crate) fn record_len(payload: usize) -> usize {
    (RECORD_HEADER + payload).next_multiple_of(8)
}

/// Appends a record to `out`, the records that are written and synced together with it. `group` is the offset of the first.
pub(crate) fn encode(record: &Record, sequence: u64, group: u32, out: &mut Vec<u8>) {
    let (kind, id, payload) = match record {
        Record::Entry(entry) => (entry.body.kind(), entry.id, entry.body.bytes()),
        Record::Committed(id) => (KIND_COMMITTED, *id, &[][..]),
    };
    let length = u32::try_from(payload.len()).expect("payloads are bounded by PAYLOAD_MAX");
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&group.to_le_bytes());
    out.extend_from_slice(&[kind, 0, 0, 0]);
    out.extend_from_slice(&id.index.to_le_bytes());
    out.extend_from_slice(&id.term.to_le_bytes());
    out.extend_from_slice(payload);
    out.resize(start + record_len(payload.len()), 0);
    let encoded = &mut out[start..];
    let zeros = zero_sectors(encoded, group as usize + start);
    encoded[13..15].copy_from_slice(&zeros.to_le_bytes());
    let checksum = checksum(sequence, &encoded[4..RECORD_HEADER + payload.len()], &[]);
    encoded[..4].copy_from_slice(&checksum.to_le_bytes());
}

/// Counts the sectors in which a record at this offset has only zeros, after the one that holds this count.
pub(super) fn zero_sectors(record: &[u8], offset: usize) -> u16 {
    let first = (offset + 16).next_multiple_of(SECTOR) - offset;
    let sectors = record.get(first..).unwrap_or_default().chunks(SECTOR);
    u16::try_from(sectors.filter(|sector| is_zero(sector)).count()).unwrap_or(u16::MAX)
}

/// Returns whether these bytes of one sector are all zero.
pub(super) fn is_zero(bytes: &[u8]) -> bool {
    // The first byte decides for most sectors.
    bytes.first().is_none_or(|first| *first == 0) && [0; SECTOR].starts_with(bytes)
}

/// Computes the checksum of a record. It includes the segment's number, so that a block of another segment is detected.
fn checksum(sequence: u64, bytes: &[u8], more: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&sequence.to_le_bytes());
    hasher.update(bytes);
    hasher.update(more);
    hasher.finalize()
}

/// The header of a record, which may be damaged.
#[derive(Clone, Copy, Debug)]
pub(super) struct RawHeader([u8; RECORD_HEADER]);

impl RawHeader {
    /// Reads the header at the start of `bytes`.
    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        bytes.first_chunk().copied().map(Self)
    }

    /// Returns the length of the payload.
    pub(super) fn length(&self) -> usize {
        u32_at(&self.0, 4) as usize
    }

    pub(super) fn group(&self) -> u32 {
        u32_at(&self.0, 8)
    }

    pub(super) fn has_known_kind(&self) -> bool {
        matches!(self.0[12], KIND_BLANK..=KIND_COMMITTED) && self.0[15] == 0
    }

    /// Returns the [`zero_sectors`] of the record as it was written.
    pub(super) fn zero_sectors(&self) -> u16 {
        u16::from_le_bytes([self.0[13], self.0[14]])
    }

    pub(super) fn with_zero_sectors(mut self, count: u16) -> Self {
        self.0[13..15].copy_from_slice(&count.to_le_bytes());
        self
    }

    /// Returns the headers that differ from this one in at most one byte of the length, and have a valid length.
    pub(super) fn with_other_lengths(self) -> impl Iterator<Item = Self> {
        let with = move |at: usize, byte| {
            let mut other = self;
            other.0[at] = byte;
            other
        };
        let others = (4..7).flat_map(move |at| (0..=u8::MAX).map(move |byte| with(at, byte)));
        others.filter(|other| other.length() <= PAYLOAD_MAX)
    }

    /// Returns whether the checksum is that of this header and the payload at the start of `rest`.
    pub(super) fn matches(&self, rest: &[u8], sequence: u64) -> bool {
        let payload = rest.get(..self.length());
        payload.is_some_and(|it| checksum(sequence, &self.0[4..], it) == u32_at(&self.0, 0))
    }
}

/// Result of decoding the bytes at an offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decoded {
    /// A valid record.
    Record {
        /// The record.
        record: Record,
        /// Offset of its group.
        group: u32,
        /// Its size in bytes.
        len: usize,
    },
    /// Zeros: no record was written here.
    Empty,
    /// Neither of these, for this reason.
    Invalid(&'static str),
}

/// Decodes the record at the start of `bytes`. Never panics on malformed input.
pub(crate) fn decode(bytes: &Bytes, sequence: u64) -> Decoded {
    let Some((header, rest)) = bytes.split_first_chunk::<RECORD_HEADER>() else {
        let is_zero = bytes.iter().all(|byte| *byte == 0);
        return if is_zero { Decoded::Empty } else { Decoded::Invalid("the record is truncated") };
    };
    if header.iter().all(|byte| *byte == 0) {
        return Decoded::Empty;
    }
    let length = u32_at(header, 4) as usize;
    if length > PAYLOAD_MAX {
        return Decoded::Invalid("the length is invalid");
    }
    if rest.len() < length {
        return Decoded::Invalid("the record is truncated");
    }
    let end = RECORD_HEADER + length;
    if checksum(sequence, &bytes[4..end], &[]) != u32_at(header, 0) {
        return Decoded::Invalid("the checksum does not match");
    }
    let len = record_len(length).min(bytes.len());
    if bytes[end..len].iter().any(|byte| *byte != 0) {
        return Decoded::Invalid("the padding is not zero");
    }
    let id = EntryId { index: u64_at(header, 16), term: u64_at(header, 24) };
    let payload = || bytes.slice(RECORD_HEADER..end);
    let record = match (header[12], length) {
        (KIND_BLANK, 0) => Record::Entry(Entry { id, body: Body::Blank }),
        (KIND_COMMAND, _) => Record::Entry(Entry { id, body: Body::Command(payload()) }),
        (KIND_MEMBERSHIP, _) => Record::Entry(Entry { id, body: Body::Membership(payload()) }),
        (KIND_COMMITTED, 0) => Record::Committed(id),
        _ => return Decoded::Invalid("the kind is unknown"),
    };
    Decoded::Record { record, group: u32_at(header, 8), len }
}

fn u32_at(bytes: &[u8; RECORD_HEADER], at: usize) -> u32 {
    let mut raw = [0; 4];
    raw.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(raw)
}

fn u64_at(bytes: &[u8; RECORD_HEADER], at: usize) -> u64 {
    let mut raw = [0; 8];
    raw.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(raw)
}
