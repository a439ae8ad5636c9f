//! Reads snapshots that may be encrypted.

use std::fmt;
use std::io::{self, BufRead, BufReader, Chain, Cursor, Read};

use age::armor::ArmoredReader;
use age::stream::StreamReader;
use age::{DecryptError, Decryptor, Identity};

use super::Identities;

/// The prefix of a binary age file.
pub(super) const MAGIC: &[u8] = b"age-encryption.org/";
/// The first line of an armored (ASCII) age file.
pub(super) const ARMOR: &[u8] = b"-----BEGIN AGE ENCRYPTED FILE-----";
/// The first line of the supported format version.
const FIRST_LINE: &[u8] = b"age-encryption.org/v1\n";

/// An input that ends within a magic prefix of at least this length is a truncated age file.
const MAGIC_PREFIX_MIN: usize = 4;
/// The maximum size of a header, enough for about five hundred recipients.
const HEADER_SIZE_MAX: usize = 64 << 10;
/// The maximum length of a line in an armored file; valid lines have at most 64 characters.
const LINE_SIZE_MAX: usize = 128;

/// Why an encrypted snapshot can't be read.
#[derive(Debug, thiserror::Error)]
pub enum DecryptionError {
    /// No identity was given.
    #[error("the snapshot is encrypted; specify the key with -identity FILE")]
    NoIdentity,
    /// It is encrypted to other recipients.
    #[error("no identity matches: the snapshot is encrypted to other recipients")]
    WrongIdentity,
    /// It is encrypted with a passphrase.
    #[error("the snapshot is encrypted with a passphrase; decrypt it first with age -d")]
    Passphrase,
    /// The version of the format isn't supported.
    #[error("the snapshot uses an unsupported version of the age format")]
    Version,
    /// The header is malformed or was modified.
    #[error("the header of the encrypted snapshot is damaged")]
    Header,
    /// The file is truncated.
    #[error("the encrypted snapshot is truncated")]
    Truncated,
    /// The contents were modified.
    #[error("the encrypted snapshot is damaged")]
    Corrupt,
    /// An I/O error.
    #[error("{0}")]
    Read(io::Error),
}

impl From<io::Error> for DecryptionError {
    fn from(reason: io::Error) -> Self {
        match reason.kind() {
            io::ErrorKind::UnexpectedEof => Self::Truncated,
            io::ErrorKind::InvalidData => Self::Corrupt,
            _ => Self::Read(reason),
        }
    }
}

impl From<DecryptionError> for io::Error {
    fn from(reason: DecryptionError) -> Self {
        match reason {
            DecryptionError::Read(reason) => reason,
            _ => Self::new(io::ErrorKind::InvalidData, reason),
        }
    }
}

/// Reads a snapshot and decrypts it if it is encrypted.
///
/// All decrypted data is authenticated. Truncation is detected only at the end, up to which archives are always read.
/// Memory use is constant: a chunk of 64 KiB and the buffers.
pub struct SnapshotReader<R: Read> {
    body: Body<R>,
    /// Set after an error, so that no data behind a corrupt chunk is returned.
    has_failed: bool,
}

enum Body<R: Read> {
    Plain(Peeked<R>),
    Encrypted(Box<Decrypted<R>>),
}

/// The input, preceded by the bytes that were read to detect the format.
type Peeked<R> = Chain<Cursor<Vec<u8>>, R>;

impl<R: Read> SnapshotReader<R> {
    /// Detects whether the input is encrypted; `identities` are used only in that case.
    ///
    /// # Errors
    /// If the input can't be read, or is encrypted and no identity matches.
    pub fn new(input: R, identities: Option<&Identities>) -> Result<Self, DecryptionError> {
        let (start, input) = peek(input).map_err(DecryptionError::Read)?;
        let is_text = start.starts_with(ARMOR);
        let body = if is_text || start.starts_with(MAGIC) {
            let whole = Cursor::new(start).chain(input);
            Body::Encrypted(open_encrypted(Dearmored::new(whole, is_text), identities)?)
        } else if is_truncated_magic(&start, MAGIC) || is_truncated_magic(&start, ARMOR) {
            return Err(DecryptionError::Truncated);
        } else {
            Body::Plain(Cursor::new(start).chain(input))
        };
        Ok(Self { body, has_failed: false })
    }

    /// Returns whether the snapshot is encrypted.
    pub fn is_encrypted(&self) -> bool {
        matches!(self.body, Body::Encrypted(_))
    }
}

impl<R: Read> Read for SnapshotReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let sealed = match &mut self.body {
            Body::Plain(plain) => return plain.read(into),
            Body::Encrypted(sealed) => sealed,
        };
        if self.has_failed {
            return Err(DecryptionError::Corrupt.into());
        }
        sealed.read(into).map_err(|error| {
            self.has_failed = true;
            DecryptionError::from(error).into()
        })
    }
}

impl<R: Read> fmt::Debug for SnapshotReader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opened")
            .field("is_sealed", &self.is_encrypted())
            .field("has_failed", &self.has_failed)
            .finish_non_exhaustive()
    }
}

/// Reads enough bytes to detect the format, if there are so many.
fn peek<R: Read>(mut input: R) -> io::Result<(Vec<u8>, R)> {
    let mut start = Vec::new();
    input.by_ref().take(ARMOR.len() as u64).read_to_end(&mut start)?;
    Ok((start, input))
}

fn is_truncated_magic(start: &[u8], magic: &[u8]) -> bool {
    start.len() >= MAGIC_PREFIX_MIN && magic.starts_with(start)
}

/// The decrypted contents. The library requires the header as well, so it is put in front again.
type Decrypted<R> = StreamReader<Chain<Cursor<Vec<u8>>, BufReader<Dearmored<R>>>>;

/// Reads the header and selects the matching identity.
fn open_encrypted<R: Read>(
    input: Dearmored<R>,
    identities: Option<&Identities>,
) -> Result<Box<Decrypted<R>>, DecryptionError> {
    let mut input = BufReader::with_capacity(64 << 10, input);
    let header = header(&mut input)?;
    let decryptor =
        Decryptor::new_buffered(Cursor::new(header).chain(input)).map_err(decryption_error)?;
    if decryptor.is_scrypt() {
        return Err(DecryptionError::Passphrase);
    }
    let identities = identities.ok_or(DecryptionError::NoIdentity)?;
    decryptor
        .decrypt(identities.0.iter().map(|it| it as &dyn Identity))
        .map(Box::new)
        .map_err(decryption_error)
}

fn decryption_error(reason: DecryptError) -> DecryptionError {
    match reason {
        DecryptError::NoMatchingKeys => DecryptionError::WrongIdentity,
        DecryptError::UnknownFormat => DecryptionError::Version,
        DecryptError::Io(reason) => reason.into(),
        _ => DecryptionError::Header,
    }
}

/// Reads the header up to its MAC, with a size limit that the library lacks.
fn header(input: &mut impl BufRead) -> Result<Vec<u8>, DecryptionError> {
    let mut header = Vec::new();
    loop {
        let start = header.len();
        let room = HEADER_SIZE_MAX - start;
        input.by_ref().take(room as u64).read_until(b'\n', &mut header)?;
        let line = &header[start..];
        if !line.ends_with(b"\n") {
            return Err(if header.len() < HEADER_SIZE_MAX {
                DecryptionError::Truncated
            } else {
                DecryptionError::Header
            });
        }
        if start == 0 && line != FIRST_LINE {
            return Err(DecryptionError::Version);
        }
        if line.starts_with(b"---") {
            return Ok(header);
        }
    }
}

/// An age file in binary form, decoded if it is armored.
enum Dearmored<R: Read> {
    Bytes(Peeked<R>),
    Text(Box<ArmoredReader<BufReader<LineLimit<Peeked<R>>>>>),
}

impl<R: Read> Dearmored<R> {
    fn new(input: Peeked<R>, is_text: bool) -> Self {
        if is_text {
            let lines = LineLimit { input, length: 0 };
            Self::Text(Box::new(ArmoredReader::new(lines)))
        } else {
            Self::Bytes(input)
        }
    }
}

impl<R: Read> Read for Dearmored<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Bytes(bytes) => bytes.read(into),
            Self::Text(text) => text.read(into),
        }
    }
}

/// Rejects long lines in armored files, since the library buffers whole lines.
struct LineLimit<R> {
    input: R,
    /// The length of the current line so far.
    length: usize,
}

impl<R: Read> Read for LineLimit<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(into)?;
        for line in into[..read].split_inclusive(|byte| *byte == b'\n') {
            self.length += line.len();
            if self.length > LINE_SIZE_MAX {
                return Err(io::ErrorKind::InvalidData.into());
            }
            if line.ends_with(b"\n") {
                self.length = 0;
            }
        }
        Ok(read)
    }
}
