//! The snapshot archive: a gzip member with a tar of `meta.json`, `state.bin` and `SHA256SUMS`.
//!
//! This module verifies the integrity of the state, and doesn't interpret it.
//! [`unpack`] reads an archive and verifies its checksums; [`Writer`] writes one as a stream.
//! `docs/internals/snapshot-format.md` describes the format and its invariants.

mod gzip;
mod meta;
mod mistaken;
pub mod pipe;
mod reader;
mod sums;
mod tar;
mod writer;

pub use gzip::GzipError;
pub use meta::{Configuration, Meta, MetaError, RestoreError, Server, Suffrage};
pub use mistaken::Mistaken;
pub use reader::{ArchiveError, Contents, unpack, verify};
pub use sums::SumsError;
pub use writer::{Compression, Writer};

pub use self::tar::TarError;

/// File with the metadata.
const META: &str = "meta.json";
/// File with the state.
const STATE: &str = "state.bin";
/// File with the hashes of the other two.
const SUMS: &str = "SHA256SUMS";

/// Size of a read.
const READ_SIZE: usize = 64 << 10;

/// Maximum size of `meta.json`. A hundred servers take some 10 kB.
const META_SIZE_MAX: u64 = 1 << 20;
/// Maximum size of `SHA256SUMS`. Its two lines take 152 bytes.
const SUMS_SIZE_MAX: u64 = 64 << 10;

#[cfg(test)]
mod tests;
