//! Holds what a command must have seen completely before it acts, without the memory for it.
//!
//! Values may be secrets. So the file has no name, and is gone when the process ends, even by SIGKILL.
//! `tempfile::SpooledTempFile` would fail on a machine without a writable `TMPDIR`, and has only one position for all readers.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt as _;

use anyhow::{Result, anyhow};
use bytes::Bytes;

/// The size from which the bytes in memory are moved to the file.
const TAIL_BYTES_MAX: usize = 1 << 20;

/// The size of the buffer for reading all keys.
const READ_BYTES: usize = 64 << 10;

/// Bytes that are appended and then read: in a temporary file, or in memory if they are few or the file can't take them.
#[derive(Debug, Default)]
pub(super) struct Spool {
    file: Option<File>,
    file_len: u64,
    /// The bytes after those in the file.
    tail: Vec<u8>,
    has_file_failed: bool,
}

impl Spool {
    pub(super) fn append(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
        if self.tail.len() >= TAIL_BYTES_MAX && !self.has_file_failed {
            self.has_file_failed = self.write_tail().is_err();
        }
    }

    fn write_tail(&mut self) -> io::Result<()> {
        let file = match self.file.take() {
            Some(file) => file,
            None => tempfile::tempfile()?,
        };
        self.file.insert(file).write_all_at(&self.tail, self.file_len)?;
        self.file_len += self.tail.len() as u64;
        self.tail.clear();
        Ok(())
    }

    fn len(&self) -> u64 {
        self.file_len + self.tail.len() as u64
    }

    /// Returns an unbuffered reader of the bytes from this offset on.
    pub(super) fn read_from(&self, offset: u64) -> SpoolReader<'_> {
        SpoolReader { spool: self, offset }
    }
}

/// A position in a [`Spool`].
pub(super) struct SpoolReader<'a> {
    spool: &'a Spool,
    offset: u64,
}

impl Read for SpoolReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let Spool { file, file_len, tail, .. } = self.spool;
        let distance = usize::try_from(self.offset.abs_diff(*file_len)).unwrap_or(usize::MAX);
        let read = match file {
            Some(file) if self.offset < *file_len => {
                let len = out.len().min(distance);
                file.read_exact_at(&mut out[..len], self.offset)?;
                len
            }
            _ => tail.get(distance..).unwrap_or_default().read(out)?,
        };
        self.offset += read as u64;
        Ok(read)
    }
}

/// Returns the error of a spool that can't be read.
pub(super) fn unreadable(error: &io::Error) -> anyhow::Error {
    let folder = tempfile::env::temp_dir();
    anyhow!("Error reading a temporary file in {}: {}", folder.display(), gocompat::reason(error))
}

/// A key with its value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) value: Bytes,
    pub(super) flags: u64,
    /// The modify index; 0 for a key that doesn't come from the servers.
    pub(super) index: u64,
}

/// Where an entry begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position(u64);

/// A list of entries in a spool. Each is its flags, its index, the lengths of key and value, and those two.
#[derive(Debug, Default)]
pub(super) struct Entries {
    spool: Spool,
    len: usize,
}

impl Entries {
    pub(super) fn push(&mut self, Entry { key, value, flags, index }: &Entry) -> Position {
        let position = Position(self.spool.len());
        let head = [*flags, *index, key.len() as u64, value.len() as u64].map(u64::to_le_bytes);
        for bytes in [head.as_flattened(), key.as_bytes(), &value[..]] {
            self.spool.append(bytes);
        }
        self.len += 1;
        position
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, Position(offset): Position) -> Result<Entry> {
        read_entry(&mut self.spool.read_from(offset)).map_err(|error| unreadable(&error))
    }

    /// Returns all entries, in the order in which they were added.
    pub(super) fn iter(&self) -> impl Iterator<Item = Result<Entry>> {
        let mut input = BufReader::with_capacity(READ_BYTES, self.spool.read_from(0));
        (0..self.len).map(move |_| read_entry(&mut input).map_err(|error| unreadable(&error)))
    }
}

fn read_entry(input: &mut dyn Read) -> io::Result<Entry> {
    let mut head = [[0_u8; 8]; 4];
    input.read_exact(head.as_flattened_mut())?;
    let [flags, index, key_len, value_len] = head.map(u64::from_le_bytes);
    let mut read = |len: u64| -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(len).map_err(io::Error::other)?];
        input.read_exact(&mut bytes)?;
        Ok(bytes)
    };
    let key = String::from_utf8(read(key_len)?).map_err(io::Error::other)?;
    Ok(Entry { key, value: read(value_len)?.into(), flags, index })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds 3 MiB of entries, and checks that each is read again in both ways.
    fn fill(mut entries: Entries) -> Spool {
        let entry = |number: u8| Entry {
            key: "ü".repeat(number.into()),
            value: vec![number; usize::from(number % 3) * (100 << 10)].into(),
            flags: u64::MAX - u64::from(number),
            index: number.into(),
        };
        let expected = Vec::from_iter((0..32).map(entry));
        let positions = Vec::from_iter(expected.iter().map(|entry| entries.push(entry)));
        assert!(entries.iter().collect::<Result<Vec<_>>>().unwrap() == expected);
        for (position, entry) in positions.into_iter().zip(expected).rev() {
            assert!(entries.get(position).unwrap() == entry, "{position:?}");
        }
        entries.spool
    }

    #[test]
    fn many_entries_go_to_a_file_without_a_name() {
        use std::os::unix::fs::MetadataExt as _;

        let spool = fill(Entries::default());
        assert!(spool.tail.len() < TAIL_BYTES_MAX);
        assert_eq!(spool.file.unwrap().metadata().unwrap().nlink(), 0);
    }

    #[test]
    fn they_stay_in_memory_if_the_file_cannot_be_written() {
        let named = tempfile::NamedTempFile::new().unwrap();
        let read_only = Spool { file: Some(File::open(named.path()).unwrap()), ..Spool::default() };
        let spool = fill(Entries { spool: read_only, len: 0 });
        assert!(spool.has_file_failed && spool.file_len == 0);
    }
}
