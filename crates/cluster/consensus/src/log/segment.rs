//! Log segments: files with a header and records, and their validation at a start.

use std::sync::Arc;

use bytes::Bytes;

use super::record::{self, Decoded, Entry, EntryId, RawHeader, Record};
use super::torn::is_torn;
use crate::disk::File;

/// Size of the header in bytes.
pub(crate) const SEGMENT_HEADER: usize = 64;

/// File type and format version.
pub(crate) const MAGIC: &[u8; 8] = b"conslog1";

/// Header of a segment.
///
/// It is synced before the file is renamed to its final name, so an invalid header means damage, never a torn write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    /// Sequence number of the segment; numbers are consecutive.
    pub sequence: u64,
    /// Index of its first entry. Entries of earlier segments from this index on are void, which is how a tail is truncated.
    pub first_index: u64,
    /// The entry before the first, if there is one.
    pub previous: Option<EntryId>,
    /// End of the records in the previous segment. Anything after that is ignored.
    pub previous_end: u64,
    /// Length of the file. A shorter file was truncated.
    pub capacity: u64,
}

impl Header {
    pub(crate) fn encode(&self) -> [u8; SEGMENT_HEADER] {
        let previous = self.previous.unwrap_or_default();
        let fields = [
            self.sequence,
            self.first_index,
            u64::from(self.previous.is_some()),
            previous.term,
            self.previous_end,
            self.capacity,
        ];
        let mut out = [0; SEGMENT_HEADER];
        out[..8].copy_from_slice(MAGIC);
        for (position, field) in fields.iter().enumerate() {
            let at = 8 + position * 8;
            out[at..at + 8].copy_from_slice(&field.to_le_bytes());
        }
        let checksum = crc32fast::hash(&out[..SEGMENT_HEADER - 4]);
        out[SEGMENT_HEADER - 4..].copy_from_slice(&checksum.to_le_bytes());
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let header = bytes.first_chunk::<SEGMENT_HEADER>().ok_or("the header is truncated")?;
        if &header[..8] != MAGIC {
            return Err("invalid log segment magic number");
        }
        let checksum = crc32fast::hash(&header[..SEGMENT_HEADER - 4]);
        if header[SEGMENT_HEADER - 4..] != checksum.to_le_bytes() {
            return Err("the checksum of the header does not match");
        }
        let field = |position: usize| {
            let at = 8 + position * 8;
            let mut raw = [0; 8];
            raw.copy_from_slice(&header[at..at + 8]);
            u64::from_le_bytes(raw)
        };
        let (sequence, first_index, has_previous, previous_term) =
            (field(0), field(1), field(2), field(3));
        let previous = match (has_previous, first_index.checked_sub(1)) {
            (0, _) => None,
            (1, Some(index)) => Some(EntryId { term: previous_term, index }),
            _ => return Err("the header is inconsistent"),
        };
        Ok(Self { sequence, first_index, previous, previous_end: field(4), capacity: field(5) })
    }
}

/// Returns the file name of a segment.
pub(crate) fn file_name(sequence: u64) -> String {
    format!("log-{sequence:016x}")
}

/// Parses the sequence number from the file name of a segment; `None` for other files.
pub(crate) fn sequence_of(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("log-")?;
    let is_ours =
        digits.len() == 16 && digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    if is_ours { u64::from_str_radix(digits, 16).ok() } else { None }
}

/// An open segment with the offsets of its entries.
#[derive(Debug)]
pub(crate) struct Segment {
    pub header: Header,
    pub file: Arc<dyn File>,
    /// Offsets of its entries from `first_index` on, without those that a later segment has made void.
    pub offsets: Vec<u32>,
    /// Offset of the next record.
    pub end: u64,
}

impl Segment {
    /// Returns the index after its last entry.
    pub(crate) fn next_index(&self) -> u64 {
        self.header.first_index + self.offsets.len() as u64
    }

    /// Returns the offset of an entry, if the segment has it.
    pub(crate) fn offset(&self, index: u64) -> Option<u32> {
        let position = usize::try_from(index.checked_sub(self.header.first_index)?).ok()?;
        self.offsets.get(position).copied()
    }

    /// Drops the entries from this index on.
    pub(crate) fn truncate_from(&mut self, index: u64) {
        let keep = index.saturating_sub(self.header.first_index);
        self.offsets.truncate(usize::try_from(keep).unwrap_or(usize::MAX));
    }
}

/// Result of scanning a segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Scan {
    /// Id and offset of each entry, in order.
    pub entries: Vec<(EntryId, u32)>,
    /// The last commit mark.
    pub committed: Option<EntryId>,
    /// End of the valid records.
    pub end: u64,
    /// Start of the group that the last valid record belongs to.
    pub group: u64,
    /// Why the scan stopped.
    pub outcome: Outcome,
}

/// Reason why a scan stopped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The end of the written records.
    #[default]
    Clean,
    /// A part of the last group was never written. So it was never synced, and none of its entries was acknowledged.
    Torn,
    /// A damaged or truncated tail, after which no later group follows. Acknowledged entries may be lost.
    Lost(&'static str),
    /// Damage before the end: a later group follows, so these records had been synced.
    Damaged(&'static str),
}

/// Scans the records of a segment. `limit` is their end according to the next segment; all records up to it must be valid.
///
/// Never panics on malformed input, and allocates in proportion to its size.
pub(crate) fn scan(bytes: &Bytes, header: &Header, limit: Option<u64>) -> Scan {
    let mut scan =
        Scan { end: SEGMENT_HEADER as u64, group: SEGMENT_HEADER as u64, ..Scan::default() };
    let mut next = header.first_index;
    let mut term = header.previous.map_or(0, |previous| previous.term);
    let length = bytes.len() as u64;
    scan.outcome = loop {
        if limit == Some(scan.end) {
            break Outcome::Clean;
        }
        if limit.is_some_and(|limit| limit < scan.end) {
            break Outcome::Damaged("records continue past the expected end");
        }
        let at = usize::try_from(scan.end).unwrap_or(usize::MAX).min(bytes.len());
        let problem = match record::decode(&bytes.slice(at..), header.sequence) {
            Decoded::Empty if limit.is_some() => "records are missing",
            Decoded::Empty if bytes[at..].iter().any(|byte| *byte != 0) => {
                "unexpected data after the last record"
            }
            Decoded::Empty if length < header.capacity => "the file is truncated",
            Decoded::Empty => break Outcome::Clean,
            Decoded::Invalid(problem) => problem,
            Decoded::Record { record, group, len } => {
                let fits = u64::from(group) <= scan.end && group as usize >= SEGMENT_HEADER;
                let problem = match &record {
                    _ if !fits => Some("the group is invalid"),
                    Record::Entry(Entry { id, .. }) if id.index != next => {
                        Some("the index is out of order")
                    }
                    Record::Entry(Entry { id, .. }) if id.term < term => {
                        Some("the term is out of order")
                    }
                    Record::Entry(_) | Record::Committed(_) => None,
                };
                match problem {
                    Some(problem) => break Outcome::Damaged(problem),
                    None => {
                        match record {
                            Record::Entry(entry) => {
                                let offset = u32::try_from(at).unwrap_or(u32::MAX);
                                scan.entries.push((entry.id, offset));
                                next = next.saturating_add(1);
                                term = entry.id.term;
                            }
                            Record::Committed(id) => scan.committed = Some(id),
                        }
                        scan.end += len as u64;
                        scan.group = u64::from(group);
                        continue;
                    }
                }
            }
        };
        break if limit.is_some() || later_group_follows(bytes, at, header.sequence) {
            Outcome::Damaged(problem)
        } else if length >= header.capacity && is_torn(bytes, at, scan.group, header.sequence) {
            Outcome::Torn
        } else {
            Outcome::Lost(problem)
        };
    };
    scan
}

/// Returns the entries of a segment that are intact, also those behind damage.
pub(crate) fn readable_entries(bytes: &Bytes, sequence: u64) -> Vec<Entry> {
    let mut entries = Vec::new();
    let mut effort = SEARCH_EFFORT_MAX * bytes.len() as u64;
    let mut at = SEGMENT_HEADER;
    while at < bytes.len() && effort > 0 {
        let decoded = apparent_length(bytes, at).map(|length| {
            effort = effort.saturating_sub(length as u64);
            record::decode(&bytes.slice(at..), sequence)
        });
        at += match decoded {
            Some(Decoded::Record { record, len, .. }) => {
                if let Record::Entry(entry) = record {
                    entries.push(entry);
                }
                len
            }
            Some(Decoded::Empty | Decoded::Invalid(_)) | None => 8,
        };
    }
    entries
}

/// Returns the length of the payload if a record may begin at `at`, by cheap checks: the type, the group, and the length.
fn apparent_length(bytes: &[u8], at: usize) -> Option<usize> {
    let header = RawHeader::read(bytes.get(at..)?).filter(RawHeader::has_known_kind)?;
    let (group, length) = (header.group() as usize, header.length());
    let room = bytes.len() - at - record::RECORD_HEADER;
    let is_plausible = (SEGMENT_HEADER..=at).contains(&group)
        && group.is_multiple_of(8)
        && length <= room
        && usize::from(header.zero_sectors()) <= length / record::SECTOR + 2;
    is_plausible.then_some(length)
}

/// Bytes that a search behind damage may checksum for each byte of the segment. Real damage needs less than one; crafted
/// input that looks like many records must not take quadratic time.
const SEARCH_EFFORT_MAX: u64 = 16;

/// Returns whether a valid record of a later group follows the invalid one at `bad`.
///
/// A group is written after the one before it has been synced. So such a record proves that the one at `bad` was valid once
/// and may have been acknowledged. A valid record of the same group proves nothing: any part of an unsynced group may have
/// reached the disk.
fn later_group_follows(bytes: &Bytes, bad: usize, sequence: u64) -> bool {
    let mut effort = SEARCH_EFFORT_MAX * bytes.len() as u64;
    let mut at = bad.next_multiple_of(8);
    while at < bytes.len() {
        if let Some(length) = apparent_length(bytes, at)
            && RawHeader::read(&bytes[at..]).is_some_and(|it| it.group() as usize > bad)
        {
            effort = effort.saturating_sub(length as u64);
            if effort == 0 {
                // No disk fault looks like this, so it counts as damage.
                return true;
            }
            if let Decoded::Record { .. } = record::decode(&bytes.slice(at..), sequence) {
                return true;
            }
        }
        at += 8;
    }
    false
}
