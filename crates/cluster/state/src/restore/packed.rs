//! Rows that are only ever read in sequence, in a compact form whose parts are shared with equal parts elsewhere.
//!
//! Small rows are encoded into blocks. The content decides where a block ends, so one changed row changes one block
//! (Muthitacharoen et al., "A Low-bandwidth Network File System", section 3.1).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::history::{Image, Kind};
use protocol::Format;
use rapidhash::v3::rapidhash_v3;
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::msgpack::Decoder;

use crate::size::rows::image_bytes;

/// The average number of rows in a block.
const BLOCK_ROWS: u64 = 32;

/// The size at which a block ends, whatever its content.
const BLOCK_BYTES_MAX: usize = 32 << 10;

/// The largest image that is encoded. The copy of a larger one would double its memory while the replaced state still has it.
const ENCODED_BYTES_MAX: usize = 512;

/// The memory of a block's allocations beside its content.
const BLOCK_OVERHEAD: u64 = 80;

/// The type of the rows in a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Images(Kind),
    Coordinates,
    /// The records of the keys that were copied from other datacenters.
    Copies,
    /// The kinds and names of purged objects.
    Purged,
}

#[derive(Debug, PartialEq)]
enum Content {
    /// Rows as a checkpoint has them.
    Encoded(Box<[u8]>),
    Large(Image),
}

#[derive(Debug, PartialEq)]
struct Block {
    section: Section,
    /// The hash of the encoded content.
    hash: u64,
    content: Content,
}

/// A sequence of rows. A clone takes constant time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Packed(Arc<Vec<Arc<Block>>>);

impl Packed {
    /// Returns the images of the kinds that `is_wanted` accepts.
    pub(crate) fn images(&self, is_wanted: impl Fn(Kind) -> bool) -> impl Iterator<Item = Image> {
        let blocks = self.0.iter();
        let wanted = blocks
            .filter(move |block| matches!(block.section, Section::Images(kind) if is_wanted(kind)));
        wanted.flat_map(|block| block.large().cloned().into_iter().chain(block.decoded()))
    }

    /// Returns the rows of a section that has no images.
    pub(crate) fn rows<T: DeserializeOwned>(&self, section: Section) -> impl Iterator<Item = T> {
        let blocks = self.0.iter().filter(move |block| block.section == section);
        blocks.flat_map(|block| block.decoded())
    }

    /// Passes each row to `write` as a checkpoint has it, until that fails.
    pub(crate) fn write<E>(
        &self,
        mut write: impl FnMut(Section, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut encoded = Vec::new();
        for block in self.0.iter() {
            if let Some(image) = block.large() {
                encoded.clear();
                encode(image, &mut encoded);
                write(block.section, &encoded)?;
            }
            for row in block.encoded() {
                write(block.section, row)?;
            }
        }
        Ok(())
    }

    /// Removes all rows of a section.
    pub(crate) fn clear(&mut self, section: Section) {
        Arc::make_mut(&mut self.0).retain(|block| block.section != section);
    }
}

/// Returns the memory that the sequences take together.
pub(crate) fn memory_bytes<'a>(all: impl Iterator<Item = &'a Packed>) -> u64 {
    let mut counted = BTreeSet::new();
    let mut bytes = 0;
    for block in all.flat_map(|packed| packed.0.iter()) {
        bytes += size_of::<Arc<Block>>() as u64;
        if counted.insert(Arc::as_ptr(block)) {
            bytes += BLOCK_OVERHEAD;
            bytes += match &block.content {
                Content::Encoded(rows) => rows.len() as u64,
                Content::Large(image) => image_bytes(image),
            };
        }
    }
    bytes
}

impl Block {
    fn large(&self) -> Option<&Image> {
        match &self.content {
            Content::Encoded(_) => None,
            Content::Large(image) => Some(image),
        }
    }

    fn encoded(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = match &self.content {
            Content::Encoded(rows) => &rows[..],
            Content::Large(_) => &[],
        };
        std::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let mut decoder = Decoder::new(rest);
            decoder.skip().expect("a block has whole rows");
            let length = decoder.position();
            rest.split_off(..length)
        })
    }

    fn decoded<T: DeserializeOwned>(&self) -> impl Iterator<Item = T> {
        let decode = |row| wire::compact::from_slice(row).expect("a section has rows of one type");
        self.encoded().map(decode)
    }
}

/// Encodes rows into blocks, and takes an existing block in place of an equal new one.
#[derive(Default)]
pub(crate) struct Packer {
    /// The existing blocks, by their hashes.
    known: BTreeMap<u64, Arc<Block>>,
    complete: Vec<Arc<Block>>,
    /// The section of the rows in `open`.
    section: Option<Section>,
    open: Vec<u8>,
}

impl Packer {
    /// Creates one that shares blocks with these sequences.
    pub(crate) fn sharing<'a>(existing: impl Iterator<Item = &'a Packed>) -> Self {
        let mut packer = Self::default();
        for block in existing.flat_map(|packed| packed.0.iter()) {
            packer.known.entry(block.hash).or_insert_with(|| Arc::clone(block));
        }
        packer
    }

    pub(crate) fn push_image(&mut self, image: Image) {
        let section = Section::Images(image.kind());
        let start = self.append(section, &image);
        let encoded = &self.open[start..];
        if encoded.len() <= ENCODED_BYTES_MAX {
            return self.end_row(start);
        }
        let hash = rapidhash_v3(encoded);
        self.open.truncate(start);
        self.add_block(Block { section, hash, content: Content::Large(image) });
    }

    pub(crate) fn push(&mut self, section: Section, row: &impl Serialize) {
        let start = self.append(section, row);
        self.end_row(start);
    }

    /// Moves the pushed rows to the end of a sequence.
    pub(crate) fn flush_into(&mut self, packed: &mut Packed) {
        self.close_block();
        let blocks = Arc::make_mut(&mut packed.0);
        blocks.reserve_exact(self.complete.len());
        blocks.append(&mut self.complete);
    }

    /// Encodes a row into the open block, and returns its offset.
    fn append(&mut self, section: Section, row: &impl Serialize) -> usize {
        if self.section != Some(section) {
            self.close_block();
            self.section = Some(section);
        }
        let start = self.open.len();
        encode(row, &mut self.open);
        start
    }

    fn end_row(&mut self, start: usize) {
        let is_boundary = rapidhash_v3(&self.open[start..]).is_multiple_of(BLOCK_ROWS);
        if is_boundary || self.open.len() >= BLOCK_BYTES_MAX {
            self.close_block();
        }
    }

    fn close_block(&mut self) {
        if let Some(section) = self.section
            && !self.open.is_empty()
        {
            let hash = rapidhash_v3(&self.open);
            let content = Content::Encoded(self.open[..].into());
            self.open.clear();
            self.add_block(Block { section, hash, content });
        }
    }

    fn add_block(&mut self, block: Block) {
        let shared = match self.known.get(&block.hash) {
            Some(known) if **known == block => Arc::clone(known),
            Some(_) | None => Arc::new(block),
        };
        self.known.insert(shared.hash, Arc::clone(&shared));
        self.complete.push(shared);
    }
}

fn encode(row: &impl Serialize, out: &mut Vec<u8>) {
    Format::Two.append(out, row).expect("checkpoints can encode every row");
}

#[cfg(test)]
mod tests {
    use model::Check;

    use super::*;

    fn check(number: usize, output_length: usize) -> Image {
        let check_id = number.to_string().into();
        let output = "x".repeat(output_length).into();
        Image::Check(Arc::new(Check { check_id, output, ..Check::default() }))
    }

    fn pack(images: &[Image], existing: &Packed) -> Packed {
        let mut packer = Packer::sharing([existing].into_iter());
        let mut packed = Packed::default();
        images.iter().for_each(|image| packer.push_image(image.clone()));
        packer.push(Section::Purged, &7);
        packer.flush_into(&mut packed);
        packed
    }

    #[test]
    fn a_sequence_returns_its_rows_and_shares_all_but_the_changed_ones() {
        for output_length in [10, ENCODED_BYTES_MAX] {
            let mut images = Vec::from_iter((0..2000).map(|number| check(number, output_length)));
            let first = pack(&images, &Packed::default());
            images.remove(3);
            let second = pack(&images, &first);
            assert_eq!(Vec::from_iter(second.images(|kind| kind == Kind::Check)), images);
            assert_eq!(Vec::from_iter(second.rows::<u8>(Section::Purged)), [7]);
            let alone = memory_bytes([&first].into_iter());
            let together = memory_bytes([&first, &second].into_iter());
            assert!(together < alone + alone / 10, "{together} bytes, and {alone} for one");
        }
    }
}
