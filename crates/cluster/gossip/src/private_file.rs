//! The files of a pool, which only their owner may read.

use std::io;
use std::path::Path;

use platform::file::{self, Readers};

/// Replaces a file atomically and durably. Missing parent directories are created.
pub(crate) fn write_atomically(path: &Path, content: &[u8]) -> io::Result<()> {
    file::create_parents(path)?;
    file::replace(path, content, Readers::Owner)
}
