//! Reads a segment.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use consensus::Disk;
use consensus::disk::File;
use model::Uuid;
use model::history::{RowChange, Slot};

use crate::format::{
    self, Block, END_BYTES, Extent, MAGIC, StoredChange, StoredPart, StoredSlot, Summary, Tag,
    damaged,
};
use crate::names::{self, Pattern};
use crate::place::{Place, Span};

/// An immutable version of a segment: whole records, of which none is missing.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) summary: Summary,
    pub(crate) bytes: u64,
    /// The file, while it is written, and after it has lost its name. Otherwise it is opened for each read.
    pinned: OnceLock<Arc<dyn File>>,
    /// Set by a read that fails, and shared by the versions of an open segment.
    is_suspect: Arc<AtomicBool>,
}

impl Segment {
    pub(crate) fn closed(summary: Summary, bytes: u64) -> Self {
        Self { summary, bytes, pinned: OnceLock::new(), is_suspect: Arc::default() }
    }

    pub(crate) fn growing(
        summary: Summary,
        bytes: u64,
        file: Arc<dyn File>,
        is_suspect: Arc<AtomicBool>,
    ) -> Self {
        Self { summary, bytes, pinned: file.into(), is_suspect }
    }

    /// Reads the summary at the end of a file. Fails unless the segment was closed.
    pub(crate) fn load(file: &dyn File) -> io::Result<Self> {
        let bytes = file.len()?;
        let read = |offset, len| Extent { offset, len }.read(file, bytes);
        if read(0, MAGIC.len() as u64)? != MAGIC {
            return Err(damaged("the file has another type"));
        }
        let end = bytes.saturating_sub(END_BYTES);
        let offset = format::content(&read(end, END_BYTES)?, Tag::End)?.try_into();
        let offset = u64::from_le_bytes(offset.map_err(damaged)?);
        let frame = read(offset, end.saturating_sub(offset))?;
        Ok(Self::closed(format::decode(format::content(&frame, Tag::Summary)?)?, bytes))
    }

    pub(crate) fn span(&self) -> &Span {
        &self.summary.span
    }

    pub(crate) fn name(&self) -> String {
        format::segment_name(self.span().first().index)
    }

    /// Keeps the file readable for this version, before it is removed or replaced.
    pub(crate) fn pin(&self, disk: &dyn Disk) {
        // Without a free descriptor, a read that is under way reports a gap.
        if let Ok(file) = self.file(disk) {
            self.pinned.get_or_init(|| file);
        }
    }

    fn file(&self, disk: &dyn Disk) -> io::Result<Arc<dyn File>> {
        if let Some(file) = self.pinned.get() {
            return Ok(Arc::clone(file));
        }
        let opened = disk.open(&self.name());
        // If it was pinned meanwhile, the name may belong to another file.
        self.pinned.get().cloned().map_or(opened, Ok)
    }

    pub(crate) fn open(&self, disk: &dyn Disk) -> io::Result<SegmentFile<'_>> {
        Ok(SegmentFile { segment: self, file: self.file(disk)? })
    }

    /// Asks the writer to verify the file.
    pub(crate) fn suspect(&self) {
        self.is_suspect.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_suspect(&self) -> bool {
        self.is_suspect.load(Ordering::Relaxed)
    }

    /// Returns the numbers of the blocks that overlap a range.
    pub(crate) fn blocks_between(&self, after: Place, before: Place) -> std::ops::Range<usize> {
        let blocks = &self.summary.blocks;
        blocks.partition_point(|it| it.end <= after)..blocks.partition_point(|it| it.start < before)
    }
}

/// A segment whose file is open.
#[derive(Debug, Clone)]
pub(crate) struct SegmentFile<'a> {
    pub(crate) segment: &'a Segment,
    file: Arc<dyn File>,
}

impl<'a> SegmentFile<'a> {
    fn read(&self, extent: Extent) -> io::Result<Vec<u8>> {
        extent.read(&*self.file, self.segment.bytes)
    }

    /// Returns the blocks with a matching name; `None` if the segment has no index. `count` gets the sizes of the reads.
    pub(crate) fn search(
        &self,
        patterns: &[Pattern],
        count: impl Fn(u64),
    ) -> io::Result<Option<BTreeSet<usize>>> {
        let lists = &self.segment.summary.names;
        let mut found = BTreeSet::new();
        let read = |page: Extent| {
            count(page.len);
            self.read(page)
        };
        for pages in lists {
            for pattern in patterns {
                pattern.search(pages, read, &mut found)?;
            }
        }
        Ok((!lists.is_empty()).then_some(found))
    }

    /// Like [`Self::search`], for the records that a token has written; `None` if the index has no authors.
    pub(crate) fn search_author(
        &self,
        accessor: Uuid,
        count: impl Fn(u64),
    ) -> io::Result<Option<BTreeSet<usize>>> {
        let (mark, marked_block) = names::AUTHORS_MARK;
        let texts = [mark.into(), names::of_author(accessor)];
        let found = self.search(&texts.map(|text| Pattern { text, is_prefix: false }), count)?;
        Ok(found.filter(|blocks| blocks.contains(&(marked_block as usize))))
    }

    /// Reads and verifies a block. It decodes the first part, the last one, and those whose bytes `is_wanted` accepts.
    pub(crate) fn block(
        &self,
        block: &Block,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> io::Result<(Vec<StoredPart>, Images<'a>)> {
        let bytes = self.read(block.extent)?;
        let mut parts: Vec<StoredPart> = Vec::new();
        format::for_each_frame(&bytes[..], |tag, content, end| {
            let is_outer = parts.is_empty() || end == block.extent.len;
            if tag == Tag::Part as u8 && (is_outer || is_wanted(content)) {
                parts.push(format::decode(content)?);
            }
            Ok(true)
        })?;
        let ends = parts.first().zip(parts.last());
        let ends = ends.map(|(first, last)| (first.span().start.into(), last.span().end.into()));
        if ends != Some((block.start, block.end)) {
            return Err(damaged("a block has other records than the summary says"));
        }
        Ok((parts, Images { file: self.clone(), block: block.extent, bytes }))
    }
}

/// The images that the parts of one block refer to.
#[derive(Debug)]
pub(crate) struct Images<'a> {
    file: SegmentFile<'a>,
    block: Extent,
    bytes: Vec<u8>,
}

impl Images<'_> {
    /// Returns a change with its images. `count` gets the sizes of the reads outside of the block.
    pub(crate) fn load(&self, change: &StoredChange, count: impl Fn(u64)) -> io::Result<RowChange> {
        let (before, after) = (self.slot(change.before, &count)?, self.slot(change.after, &count)?);
        Ok(RowChange { kind: change.kind, name: change.name.clone(), before, after })
    }

    fn slot(&self, slot: StoredSlot, count: impl Fn(u64)) -> io::Result<Slot> {
        let extent = match slot {
            StoredSlot::Absent => return Ok(Slot::Absent),
            StoredSlot::Purged => return Ok(Slot::Purged),
            StoredSlot::Image(extent) => extent,
        };
        let decode = |frame: &[u8]| {
            let image = state::history::decode_image(format::content(frame, Tag::Image)?);
            image.map(Slot::Present).map_err(damaged)
        };
        let start = extent.offset.checked_sub(self.block.offset);
        if let Some(frame) = start.and_then(|at| self.bytes.get(usize::try_from(at).ok()?..)) {
            return decode(frame);
        }
        count(extent.len);
        decode(&self.file.read(extent)?)
    }
}

#[cfg(test)]
mod tests {
    use consensus::MemoryDisk;

    use super::*;

    #[test]
    fn an_index_without_authors_excludes_no_block() {
        let disk = MemoryDisk::new();
        let file = disk.create("recorded").unwrap();
        file.write_at(0, include_bytes!("../../../../fuzz/corpus/journal/closed")).unwrap();
        let segment = Segment::load(&*file).unwrap();
        assert!(!segment.summary.names.is_empty());
        let opened = SegmentFile { segment: &segment, file };
        assert_eq!(opened.search_author(Uuid::from_u128(1), drop).unwrap(), None);
    }
}
