//! Writes archives as a stream.

use std::io::{self, Write};
use std::thread;

use super::sums;
use super::{META, Meta, STATE, SUMS, gzip, tar};
use crate::sha256::Hasher;

/// Compression settings.
#[derive(Debug, Clone, Copy)]
pub struct Compression {
    /// Level from 0 (none) to 9 (best). Default 1, since compression takes most of the time of a save.
    pub level: u32,
    /// Number of compression threads, at most 16. With 0 the writing thread compresses. Small archives start none.
    pub workers: usize,
    /// Called first on each of these threads, for example to lower its priority.
    pub before_work: fn(),
}

impl Default for Compression {
    fn default() -> Self {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        Self { level: 1, workers: cores.min(2), before_work: || {} }
    }
}

/// Writes an archive. The state is written through [`Write`].
///
/// The size of the state in the metadata must be exact.
/// An archive is complete only after [`Writer::finish`]. Otherwise its end is missing, which every reader detects.
#[derive(Debug)]
pub struct Writer<W: Write> {
    out: gzip::Encoder<W>,
    meta_hash: sums::Hash,
    state_hash: Hasher,
    mtime: u64,
    size: u64,
    /// Remaining bytes of the state.
    left: u64,
}

impl<W: Write> Writer<W> {
    /// Writes everything before the state. `mtime` is the modification time of the files, in Unix seconds.
    pub fn new(out: W, meta: &Meta, mtime: u64, compression: Compression) -> io::Result<Self> {
        let size = u64::try_from(meta.size).map_err(|_| {
            invalid(format!("the state of a snapshot can't be {} bytes long", meta.size))
        })?;
        let meta = meta.encode();
        let mut meta_hash = Hasher::default();
        meta_hash.update(&meta);
        let mut out = gzip::Encoder::new(out, size, compression)?;
        write_file(&mut out, META, &meta, mtime)?;
        out.write_all(&tar::header(STATE, size, mtime))?;
        Ok(Self {
            out,
            meta_hash: meta_hash.finish(),
            state_hash: Hasher::default(),
            mtime,
            size,
            left: size,
        })
    }

    /// Writes everything after the state, and returns the underlying writer.
    pub fn finish(mut self) -> io::Result<W> {
        if self.left > 0 {
            let Self { size, left, .. } = self;
            return Err(invalid(format!(
                "the state of the snapshot is {left} bytes short of the announced {size}"
            )));
        }
        self.out.write_all(tar::padding(self.size))?;
        let sums = sums::encode(&self.meta_hash, &self.state_hash.finish());
        write_file(&mut self.out, SUMS, sums.as_bytes(), self.mtime)?;
        self.out.write_all(&tar::END)?;
        self.out.finish()
    }
}

impl<W: Write> Write for Writer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() as u64 > self.left {
            let size = self.size;
            return Err(invalid(format!(
                "the state of the snapshot is longer than the announced {size} bytes"
            )));
        }
        let taken = self.out.write(bytes)?;
        self.state_hash.update(&bytes[..taken]);
        self.left -= taken as u64;
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

fn write_file(out: &mut impl Write, name: &str, bytes: &[u8], mtime: u64) -> io::Result<()> {
    let size = bytes.len() as u64;
    out.write_all(&tar::header(name, size, mtime))?;
    out.write_all(bytes)?;
    out.write_all(tar::padding(size))
}

fn invalid(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, text)
}
