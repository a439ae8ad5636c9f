//! The index of a segment: its sorted names, each with the blocks that have it.
//!
//! It is searched in the file, page by page, so the names of closed segments take no memory.
//! The authors of records are listed like names. A row may have such a name too, which only makes a scan read its block.

use std::collections::{BTreeSet, HashMap};
use std::io;

use model::{Index, Text, Uuid};
use serde_bytes::Bytes;

use crate::format::{self, Extent, Output, Tag};

/// The size from which a page is complete.
const PAGE_BYTES: usize = 4 << 10;

/// The memory of a table from which it is written as a list of its own.
const TABLE_BYTES_MAX: usize = 4 << 20;

/// The memory of an entry, apart from its name and further blocks.
const ENTRY_BYTES: usize = 192;

/// A name and a block number that together say that an index has the authors. Those of 0.7.0 don't.
///
/// No block has that number, so a key with this name can't pass for the mark.
pub(crate) const AUTHORS_MARK: (&[u8], u32) = (b"\0by", u32::MAX);

/// Returns the name under which an index lists the records that a token has written.
pub(crate) fn of_author(accessor: Uuid) -> Text {
    Text::from([AUTHORS_MARK.0, &accessor.as_bytes()[..]].concat())
}

/// Names, each with the numbers of its blocks as little-endian `u32`.
type Page<'a> = Vec<(&'a Bytes, &'a Bytes)>;

/// Recognizes an image among those of one name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fingerprint {
    /// The modify index of a key. It identifies only the version that the next change in the same timeline replaces.
    Key(Index),
    /// The modify index of another row, and the length and checksum of its bytes.
    Row(Index, usize, u32),
}

/// What an open segment has of one name.
#[derive(Debug, Default)]
pub(crate) struct Entry {
    last_block: Option<u32>,
    /// The image that the next change begins with.
    pub(crate) newest_image: Option<(Fingerprint, Extent)>,
}

/// The names of an open segment that are not written yet.
#[derive(Debug, Default)]
pub(crate) struct Table {
    /// The number of each name's entry. The names are sorted before they are written, so their order has no effect.
    numbers: HashMap<Text, u32>,
    entries: Vec<Entry>,
    /// The number of an entry, and a block that has its name.
    uses: Vec<(u32, u32)>,
    bytes: usize,
}

impl Table {
    /// Notes that a block has this name, and returns its entry.
    pub(crate) fn add(&mut self, name: &Text, block: u32) -> &mut Entry {
        let number = *self.numbers.entry(name.clone()).or_insert_with(|| {
            self.bytes += name.len() + ENTRY_BYTES;
            self.entries.push(Entry::default());
            u32::try_from(self.entries.len() - 1).expect("a full table is written")
        });
        let entry = &mut self.entries[number as usize];
        if entry.last_block.replace(block) != Some(block) {
            self.uses.push((number, block));
        }
        entry
    }

    /// Forgets the newest images, because rows may have changed without a record.
    pub(crate) fn forget_images(&mut self) {
        self.entries.iter_mut().for_each(|entry| entry.newest_image = None);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= TABLE_BYTES_MAX
    }

    /// Appends its names to a segment, and returns their pages. It is empty afterwards.
    pub(crate) fn write(&mut self, output: &mut Output) -> io::Result<Vec<Extent>> {
        let mut blocks: Vec<Vec<u8>> = vec![Vec::new(); self.entries.len()];
        for (number, block) in std::mem::take(&mut self.uses) {
            blocks[number as usize].extend(block.to_le_bytes());
        }
        // Each record brings its names in order, and the stable sort merges such runs.
        let mut all: Page<'_> = vec![(Bytes::new(&[]), Bytes::new(&[])); blocks.len()];
        for (name, &number) in &self.numbers {
            all[number as usize] = (Bytes::new(name), Bytes::new(&blocks[number as usize]));
        }
        all.sort();
        let (mut pages, mut start, mut bytes) = (Vec::new(), 0, 0);
        for (position, (name, blocks)) in all.iter().enumerate() {
            bytes += name.len() + blocks.len();
            if bytes >= PAGE_BYTES || position + 1 == all.len() {
                pages.push(output.append(Tag::Names, &&all[start..=position])?);
                (start, bytes) = (position + 1, 0);
            }
        }
        // The memory stays for the next list, since a map that grows hashes all its names again.
        self.numbers.clear();
        self.entries.clear();
        self.bytes = 0;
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
