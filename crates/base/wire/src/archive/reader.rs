//! Reads and verifies archives.

use std::io::{self, BufReader, Read, Write};

use super::gzip::{self, GzipError};
use super::mistaken::{Head, Mistaken};
use super::sums::{self, SumsError};
use super::tar::{Files, TarError};
use super::{META, META_SIZE_MAX, Meta, MetaError, STATE, SUMS, SUMS_SIZE_MAX};
use crate::sha256::Hasher;

/// Size of a read.
const READ_SIZE: usize = 64 << 10;

/// Maximum number of zeros after the end of the tar. Common tools pad it to a multiple of 10 kB.
const PADDING_SIZE_MAX: u64 = 1 << 20;

/// Content of an archive, without the state itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contents {
    /// The metadata.
    pub meta: Meta,
    /// Actual size of the state, for [`Meta::check_restorable`].
    pub state_size: u64,
}

/// Error in an archive. The texts are those of the original, except for errors that it doesn't detect.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The gzip layer is invalid.
    #[error("failed to decompress snapshot: {0}")]
    Gzip(GzipError),
    /// The archive could not be read to its end.
    #[error("failed to decompress snapshot: {}", text(.0))]
    Source(io::Error),
    /// The tar layer is invalid, or ends too early.
    #[error("failed to read snapshot file: failed reading snapshot: {0}")]
    Tar(TarError),
    /// There is data other than zeros after the end of the tar.
    #[error("failed to read snapshot file: unexpected data after the end of the tar")]
    TrailingData,
    /// A file that doesn't belong in a snapshot.
    #[error("failed to read snapshot file: unexpected file {0:?} in snapshot")]
    UnexpectedFile(String),
    /// A file appears twice.
    #[error("failed to read snapshot file: file {0:?} appears twice")]
    DuplicateFile(&'static str),
    /// A file is longer than its maximum.
    #[error("failed to read snapshot file: file {0:?} is longer than {1} bytes")]
    TooLong(&'static str, u64),
    /// The metadata is invalid.
    #[error("failed to read snapshot file: failed to decode snapshot metadata: {0}")]
    Meta(MetaError),
    /// The state ends too early, or could not be written to its destination.
    #[error("failed to read snapshot file: failed to read or write snapshot data: {}", text(.0))]
    State(io::Error),
    /// The hashes don't match.
    #[error("failed to read snapshot file: failed checking integrity of snapshot: {0}")]
    Sums(#[from] SumsError),
    /// One of these errors, in a file that is recognized as something else.
    #[error("{0}: {1}")]
    Mistaken(Box<Self>, Mistaken),
}

/// Reads and verifies an archive: writes its state to `state`, and returns the metadata.
///
/// On an error the data in `state` must be discarded.
/// On success all hashes match, and there are no other files in the archive and no data after it.
/// The state may be far larger than the archive, so `state` has to limit its size.
pub fn unpack(input: impl Read, state: &mut impl Write) -> Result<Contents, ArchiveError> {
    let (mut of_file, mut of_content) = (Vec::new(), Vec::new());
    let mut input = Head { input, seen: &mut of_file };
    unpack_files(&mut input, &mut of_content, state).map_err(|error| {
        let mistaken = match &error {
            ArchiveError::Gzip(GzipError::Header | GzipError::TruncatedHeader) => {
                Mistaken::of_file(input.complete())
            }
            ArchiveError::Tar(TarError::Header | TarError::Truncated) => {
                Mistaken::of_content(&of_content)
            }
            ArchiveError::UnexpectedFile(name) => Mistaken::of_name(name),
            _ => None,
        };
        match mistaken {
            Some(what) => ArchiveError::Mistaken(Box::new(error), what),
            None => error,
        }
    })
}

/// Does the work of [`unpack`], and leaves the first bytes within the gzip layer in `seen`.
fn unpack_files(
    input: impl Read,
    seen: &mut Vec<u8>,
    state: &mut impl Write,
) -> Result<Contents, ArchiveError> {
    let input = BufReader::with_capacity(READ_SIZE, input);
    let mut files =
        Files::new(Head { input: gzip::Decoder::open(input).map_err(gzip_error)?, seen });
    let mut meta = None;
    let mut sums = None;
    let mut state_hash = None;
    while let Some(file) = files.next_file().map_err(ArchiveError::Tar)? {
        match file.name.as_slice() {
            name if name == META.as_bytes() => {
                let bytes = small_file(&mut files, META, META_SIZE_MAX)?;
                let decoded = Meta::decode(&bytes).map_err(ArchiveError::Meta)?;
                set_once(&mut meta, (decoded, hash(&bytes)), META)?;
            }
            name if name == STATE.as_bytes() => {
                // A second state isn't read, so that it can't be appended to the first.
                if state_hash.is_some() {
                    return Err(ArchiveError::DuplicateFile(STATE));
                }
                state_hash = Some(copy_state(&mut files, state)?);
            }
            name if name == SUMS.as_bytes() => {
                let bytes = small_file(&mut files, SUMS, SUMS_SIZE_MAX)?;
                set_once(&mut sums, bytes, SUMS)?;
            }
            name => {
                return Err(ArchiveError::UnexpectedFile(
                    String::from_utf8_lossy(name).into_owned(),
                ));
            }
        }
    }
    // For a missing file the hash of empty input is used, like in the original, whose error messages depend on it.
    let (meta, meta_hash) = match meta {
        Some((meta, hash)) => (Some(meta), hash),
        None => (None, hash(&[])),
    };
    let state = state_hash;
    let state_hash = state.map_or_else(|| hash(&[]), |(hash, _)| hash);
    sums::check(&sums.unwrap_or_default(), &meta_hash, &state_hash)?;
    let (Some(meta), Some((_, state_size))) = (meta, state) else {
        // A missing file is listed with the hash of empty input.
        let name = if state.is_none() { STATE } else { META };
        return Err(SumsError::Mismatch(name).into());
    };
    skip_padding(files.into_inner())?;
    Ok(Contents { meta, state_size })
}

/// Verifies an archive, and returns its metadata.
pub fn verify(input: impl Read) -> Result<Contents, ArchiveError> {
    unpack(input, &mut io::sink())
}

fn set_once<T>(place: &mut Option<T>, value: T, name: &'static str) -> Result<(), ArchiveError> {
    match place.replace(value) {
        None => Ok(()),
        Some(_) => Err(ArchiveError::DuplicateFile(name)),
    }
}

fn hash(bytes: &[u8]) -> sums::Hash {
    let mut hasher = Hasher::default();
    hasher.update(bytes);
    hasher.finish()
}

fn small_file(
    files: &mut Files<impl Read>,
    name: &'static str,
    size_max: u64,
) -> Result<Vec<u8>, ArchiveError> {
    let mut bytes = Vec::new();
    let mut limited = files.take(size_max + 1);
    limited.read_to_end(&mut bytes).map_err(|error| ArchiveError::Tar(error.into()))?;
    if bytes.len() as u64 > size_max {
        return Err(ArchiveError::TooLong(name, size_max));
    }
    Ok(bytes)
}

fn copy_state(
    files: &mut Files<impl Read>,
    state: &mut impl Write,
) -> Result<(sums::Hash, u64), ArchiveError> {
    let mut hasher = Hasher::default();
    let mut size = 0;
    let mut buffer = vec![0; READ_SIZE];
    loop {
        let read = match files.read(&mut buffer) {
            Ok(0) => return Ok((hasher.finish(), size)),
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(ArchiveError::State(error)),
        };
        hasher.update(&buffer[..read]);
        state.write_all(&buffer[..read]).map_err(ArchiveError::State)?;
        size += read as u64;
    }
}

/// Skips padding up to the end of the file, which also verifies the checksum of the gzip layer.
fn skip_padding(input: impl Read) -> Result<(), ArchiveError> {
    let mut input = input.take(PADDING_SIZE_MAX + 1);
    let mut buffer = vec![0; READ_SIZE];
    loop {
        match input.read(&mut buffer) {
            Ok(0) if input.limit() == 0 => return Err(ArchiveError::TrailingData),
            Ok(0) => return Ok(()),
            Ok(read) if buffer[..read].iter().any(|byte| *byte != 0) => {
                return Err(ArchiveError::TrailingData);
            }
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(gzip_error(error)),
        }
    }
}

fn gzip_error(error: io::Error) -> ArchiveError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<GzipError>()) {
        Some(gzip) => ArchiveError::Gzip(*gzip),
        None => ArchiveError::Source(error),
    }
}

/// Returns the text of an error, with the original's text for an unexpected end.
fn text(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => "unexpected EOF".to_owned(),
        _ => error.to_string(),
    }
}
