//! The index of a segment: its sorted names, each with the blocks that have it.
//!
//! It is searched in the file, page by page, so the names of closed segments take no memory.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use model::Text;
use serde_bytes::Bytes;

use crate::format::{self, Extent, Output, Tag};

/// The size from which a page is complete.
const PAGE_BYTES: usize = 4 << 10;

/// The memory of a table from which it is written as a list of its own.
const TABLE_BYTES_MAX: usize = 4 << 20;

/// The memory of an entry, apart from its name and further blocks.
const ENTRY_BYTES: usize = 192;

/// Names, each with the numbers of its blocks as little-endian `u32`.
type Page<'a> = Vec<(&'a Bytes, &'a Bytes)>;

/// Recognizes an image among those of one object: its modify index, and the length and checksum of its bytes.
pub(crate) type Fingerprint = (u64, usize, u32);

#[derive(Debug, Default)]
struct Entry {
    blocks: Vec<u8>,
    newest_image: Option<(Fingerprint, Extent)>,
}

/// The names of an open segment that are not written yet.
#[derive(Debug, Default)]
pub(crate) struct Table {
    entries: BTreeMap<Text, Entry>,
    bytes: usize,
}

impl Table {
    fn entry(&mut self, name: &Text) -> &mut Entry {
        self.entries.entry(name.clone()).or_insert_with(|| {
            self.bytes += name.len() + ENTRY_BYTES;
            Entry::default()
        })
    }

    /// Notes that a block has this name.
    pub(crate) fn add(&mut self, name: &Text, block: u32) {
        let (blocks, block) = (&mut self.entry(name).blocks, block.to_le_bytes());
        if blocks.last_chunk() != Some(&block) {
            blocks.extend(block);
        }
    }

    /// Returns the place for the newest image of this name, which the next change begins with.
    pub(crate) fn newest_image(&mut self, name: &Text) -> &mut Option<(Fingerprint, Extent)> {
        &mut self.entry(name).newest_image
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= TABLE_BYTES_MAX
    }

    /// Appends its names to a segment, and returns their pages. It is empty afterwards.
    pub(crate) fn write(&mut self, output: &mut Output) -> io::Result<Vec<Extent>> {
        let entries = std::mem::take(self).entries;
        let (mut pages, mut page, mut bytes) = (Vec::new(), Page::new(), 0);
        for (number, (name, entry)) in entries.iter().enumerate() {
            page.push((Bytes::new(name), Bytes::new(&entry.blocks)));
            bytes += name.len() + entry.blocks.len();
            if bytes >= PAGE_BYTES || number + 1 == entries.len() {
                pages.push(output.append(Tag::Names, &page)?);
                page.clear();
                bytes = 0;
            }
        }
        Ok(pages)
    }
}

/// A name, or a prefix of names, to search for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pattern {
    pub(crate) text: Text,
    pub(crate) is_prefix: bool,
}

impl Pattern {
    fn matches(&self, name: &[u8]) -> bool {
        if self.is_prefix { name.starts_with(&self.text) } else { *name == *self.text }
    }

    /// Adds the blocks that one list has for the matching names. `read` returns the bytes of a page.
    pub(crate) fn search(
        &self,
        pages: &[Extent],
        mut read: impl FnMut(Extent) -> io::Result<Vec<u8>>,
        found: &mut BTreeSet<usize>,
    ) -> io::Result<()> {
        // The search ends at the last page that begins at or before the text.
        let (mut low, mut high) = (0, pages.len());
        while high - low > 1 {
            let middle = low.midpoint(high);
            let bytes = read(pages[middle])?;
            let is_before = decode(&bytes)?.first().is_some_and(|(name, _)| name[..] <= *self.text);
            if is_before { low = middle } else { high = middle }
        }
        for page in &pages[low..] {
            let bytes = read(*page)?;
            for (name, blocks) in decode(&bytes)? {
                if self.matches(name) {
                    let blocks = blocks.as_chunks().0.iter();
                    found.extend(blocks.map(|block| u32::from_le_bytes(*block) as usize));
                } else if name[..] > *self.text {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

fn decode(frame: &[u8]) -> io::Result<Page<'_>> {
    format::decode(format::content(frame, Tag::Names)?)
}
