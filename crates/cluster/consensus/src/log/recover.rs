//! Recovery of the log from its files at a start.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::BytesMut;

use super::segment::{self, Header, Outcome, SEGMENT_HEADER, Scan, Segment};
use super::{EntryId, Sizes};
use crate::disk::{Disk, File};

/// The log as read from its files.
#[derive(Debug, Default)]
pub(crate) struct RecoveredLog {
    /// The last entry that was dropped from the head.
    pub(crate) dropped: Option<EntryId>,
    /// The last entry.
    pub(crate) last: Option<EntryId>,
    /// The last entry that is known to be committed.
    pub(crate) committed: Option<EntryId>,
    /// The segments, at least one.
    pub(crate) segments: VecDeque<Segment>,
    /// Offset of the last group in the last segment.
    pub(crate) last_group: u64,
    /// What follows the last valid record.
    pub(crate) tail: Tail,
}

/// What follows the last valid record of the log. Unless it is clean, [`seal`] must be called before the log is written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Tail {
    /// Zeros.
    #[default]
    Clean,
    /// A write that a crash has torn. None of its entries was acknowledged.
    Torn { file: String, offset: u64 },
    /// Damage, which may have hit acknowledged entries.
    Lost(Damage),
}

/// Location of damage in a file, and what is wrong there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Damage {
    pub(crate) file: String,
    pub(crate) offset: u64,
    pub(crate) reason: String,
}

/// Error of [`recover`].
#[derive(Debug)]
pub(crate) enum RecoverError {
    Damaged(Damage),
    /// A segment between two others is missing.
    Missing(String),
    Io(io::Error),
}

impl From<io::Error> for RecoverError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

fn damaged<T>(file: String, offset: u64, reason: &str) -> Result<T, RecoverError> {
    Err(RecoverError::Damaged(Damage { file, offset, reason: String::from(reason) }))
}

/// A segment file with a valid header.
struct SegmentFile {
    name: String,
    header: Header,
    file: Arc<dyn File>,
}

/// Reads the log, or creates one if there is none.
pub(crate) fn recover(disk: &dyn Disk, sizes: Sizes) -> Result<RecoveredLog, RecoverError> {
    read(disk, sizes, false)
}

/// Like [`recover`], but any damaged record of the newest segment begins a lost tail.
pub(crate) fn recover_until_damage(
    disk: &dyn Disk,
    sizes: Sizes,
) -> Result<RecoveredLog, RecoverError> {
    read(disk, sizes, true)
}

fn read(disk: &dyn Disk, sizes: Sizes, ends_at_damage: bool) -> Result<RecoveredLog, RecoverError> {
    let mut candidates: Vec<SegmentFile> = Vec::new();
    for name in disk.list()? {
        let Some(sequence) = segment::sequence_of(&name) else {
            continue;
        };
        let file = disk.open(&name)?;
        let header = read_header(&*file, &name)?;
        if header.sequence != sequence {
            return damaged(name, 0, "the header belongs to another segment");
        }
        if let Some(before) = candidates.last()
            && sequence != before.header.sequence + 1
        {
            return Err(RecoverError::Missing(segment::file_name(before.header.sequence + 1)));
        }
        candidates.push(SegmentFile { name, header, file });
    }
    if candidates.is_empty() {
        return create_log(disk, sizes);
    }
    let limits: Vec<Option<u64>> = candidates
        .iter()
        .skip(1)
        .map(|next| Some(next.header.previous_end))
        .chain([None])
        .collect();
    let mut recovered = RecoveredLog::default();
    // The ids of all entries, needed only while reading.
    let mut ids: VecDeque<EntryId> = VecDeque::new();
    let mut room = BytesMut::new();
    for (candidate, limit) in candidates.into_iter().zip(limits) {
        add_segment(&mut recovered, &mut ids, candidate, limit, ends_at_damage, &mut room)?;
    }
    recovered.last = ids.back().copied().or(recovered.dropped);
    // A commit mark may be beyond the last entry if the tail was lost.
    recovered.committed = recovered.committed.min(recovered.last);
    Ok(recovered)
}

fn read_header(file: &dyn File, name: &str) -> Result<Header, RecoverError> {
    let mut header = [0; SEGMENT_HEADER];
    match file.read_at(0, &mut header) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            return damaged(String::from(name), file.len()?, "the header is truncated");
        }
        Err(error) => return Err(error.into()),
    }
    Header::decode(&header).or_else(|reason| damaged(String::from(name), 0, reason))
}

fn add_segment(
    recovered: &mut RecoveredLog,
    ids: &mut VecDeque<EntryId>,
    candidate: SegmentFile,
    limit: Option<u64>,
    ends_at_damage: bool,
    room: &mut BytesMut,
) -> Result<(), RecoverError> {
    let SegmentFile { name, header, file } = candidate;
    let next = ids.back().or(recovered.dropped.as_ref()).map_or(0, |last| last.index + 1);
    if recovered.segments.is_empty() || header.first_index > next {
        // Entries before the first segment were dropped. A later segment that leaves a gap was opened to drop all entries
        // before it.
        recovered.dropped = header.previous;
        recovered.segments.iter_mut().for_each(|segment| segment.truncate_from(0));
        ids.clear();
    } else {
        let first = ids.front().map_or(next, |first| first.index);
        let keep = header.first_index.saturating_sub(first);
        ids.truncate(usize::try_from(keep).unwrap_or(usize::MAX));
        recovered.segments.iter_mut().for_each(|segment| segment.truncate_from(header.first_index));
        if header.first_index < first {
            recovered.dropped = header.previous;
        }
        if ids.back().copied().or(recovered.dropped) != header.previous {
            return damaged(name, 0, "it does not continue the segment before it");
        }
    }
    let scan = scan_file(&*file, &header, limit, room)?;
    recovered.tail = match scan.outcome {
        Outcome::Clean => Tail::Clean,
        Outcome::Torn => Tail::Torn { file: name, offset: scan.end },
        Outcome::Damaged(reason) if !ends_at_damage || limit.is_some() => {
            return damaged(name, scan.end, reason);
        }
        Outcome::Lost(reason) | Outcome::Damaged(reason) => {
            Tail::Lost(Damage { file: name, offset: scan.end, reason: String::from(reason) })
        }
    };
    ids.extend(scan.entries.iter().map(|(id, _)| *id));
    recovered.committed = recovered.committed.max(scan.committed);
    recovered.last_group = scan.group;
    recovered.segments.push_back(Segment {
        header,
        file,
        offsets: scan.entries.iter().map(|(_, offset)| *offset).collect(),
        end: scan.end,
    });
    Ok(())
}

/// Reads a segment into `room`, which the next one uses again: fresh memory costs more than the read.
fn scan_file(
    file: &dyn File,
    header: &Header,
    limit: Option<u64>,
    room: &mut BytesMut,
) -> io::Result<Scan> {
    // The actual length of the file, not the one in its header.
    let length = usize::try_from(file.len()?).map_err(io::Error::other)?;
    room.resize(length, 0);
    file.read_at(0, room)?;
    let bytes = std::mem::take(room).freeze();
    let scan = segment::scan(&bytes, header, limit);
    *room = bytes.try_into_mut().unwrap_or_default();
    Ok(scan)
}

/// Returns the file and the offset of each torn write that has ended a segment; `None` if damage has ended one.
pub(crate) fn torn_writes(recovered: &RecoveredLog) -> io::Result<Option<Vec<(String, u64)>>> {
    let mut torn = Vec::new();
    for Segment { header, file, .. } in &recovered.segments {
        let scan = scan_file(&**file, header, None, &mut BytesMut::new())?;
        match scan.outcome {
            Outcome::Clean => {}
            Outcome::Torn => torn.push((segment::file_name(header.sequence), scan.end)),
            Outcome::Lost(_) | Outcome::Damaged(_) => return Ok(None),
        }
    }
    Ok(Some(torn))
}

/// Makes the log that was read durable, before the server relies on it.
///
/// Some of it may be in the page cache only: the previous process may have been killed between a write or a rename and its
/// sync, or a sync may have failed, after which the kernel treats the pages as clean. So the last group, the only one that
/// may be unsynced, is written and synced again.
pub(crate) fn resync(disk: &dyn Disk, recovered: &RecoveredLog) -> io::Result<()> {
    if let Some(last) = recovered.segments.back() {
        let length = last.end.saturating_sub(recovered.last_group);
        let mut group = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        last.file.read_at(recovered.last_group, &mut group)?;
        last.file.write_at(recovered.last_group, &group)?;
        last.file.sync_data()?;
    }
    disk.sync_dir()
}

/// Creates the first segment in an empty directory.
fn create_log(disk: &dyn Disk, sizes: Sizes) -> Result<RecoveredLog, RecoverError> {
    let header = Header {
        sequence: 1,
        first_index: 0,
        previous: None,
        previous_end: 0,
        capacity: sizes.first_segment,
    };
    let segment = make_segment(disk, header)?;
    Ok(RecoveredLog {
        last_group: segment.end,
        segments: VecDeque::from([segment]),
        ..RecoveredLog::default()
    })
}

/// Truncates a torn or lost tail: opens a new segment, after which that part of the old one is ignored.
pub(crate) fn seal(disk: &dyn Disk, sizes: Sizes, recovered: &mut RecoveredLog) -> io::Result<()> {
    let Some(last) = recovered.segments.back() else {
        return Ok(());
    };
    let header = Header {
        sequence: last.header.sequence + 1,
        first_index: recovered.last.map_or(0, |last| last.index + 1),
        previous: recovered.last,
        previous_end: last.end,
        capacity: sizes.first_segment,
    };
    recovered.segments.push_back(make_segment(disk, header)?);
    Ok(())
}

fn make_segment(disk: &dyn Disk, header: Header) -> io::Result<Segment> {
    const TEMPORARY: &str = "roll.tmp";
    let file = disk.create(TEMPORARY)?;
    file.write_zeros(header.capacity)?;
    file.write_at(0, &header.encode())?;
    file.sync_data()?;
    disk.rename(TEMPORARY, &segment::file_name(header.sequence))?;
    disk.sync_dir()?;
    Ok(Segment { header, file, offsets: Vec::new(), end: SEGMENT_HEADER as u64 })
}
