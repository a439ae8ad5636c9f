//! SHA-256 of large data, such as the state in a snapshot.
//!
//! A restore hashes the state on every server. The crate `sha2` needs the processor's SHA instructions to be fast, and
//! many servers lack them; ring also has code for their vector instructions.

use std::fmt;
use std::io::{self, Read};

use ring::digest::{Context, SHA256};

/// An incremental SHA-256 hash.
#[derive(Clone)]
pub struct Hasher(Context);

impl Default for Hasher {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl fmt::Debug for Hasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hasher").finish_non_exhaustive()
    }
}

impl Hasher {
    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the hash of all bytes.
    pub fn finish(self) -> [u8; 32] {
        let mut hash = [0; 32];
        hash.copy_from_slice(self.0.finish().as_ref());
        hash
    }
}

/// A reader that hashes what passes.
#[derive(Debug)]
pub struct Reader<R>(R, Hasher);

impl<R: Read> Reader<R> {
    /// Starts at the current position.
    pub fn new(input: R) -> Self {
        Self(input, Hasher::default())
    }

    /// Reads the rest, and returns the hash of all.
    ///
    /// # Errors
    /// Those of the input.
    pub fn finish(mut self) -> io::Result<[u8; 32]> {
        io::copy(&mut self, &mut io::sink()).map(|_| self.1.finish())
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into).inspect(|read| self.1.update(&into[..*read]))
    }
}
