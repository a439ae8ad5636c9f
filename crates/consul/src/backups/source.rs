//! Input of the snapshot commands: a file, standard input or an object in cloud storage, encrypted or not.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, anyhow, bail};
use backup::Location;
use gocompat::reason;
use snapshots::seal::{DecryptionError, Identities, SnapshotReader};
use snapshots::{ArchiveError, SnapshotError};
use wording::labeled;

use super::point::scratch_error;
use super::stores::Found;
use super::wrong_key;
use crate::console::Console;
use crate::flags::{Flag, Parsed, flags};
use crate::output::progress::ProgressMeter;

flags! {
    /// Flag for the keys that decrypt a snapshot.
    struct IdentityFlag {
        /// Identity file to decrypt the snapshot with: age secret keys from 'consul keygen -snapshot' or age-keygen; - for
        /// standard input.
        identity: Vec<String> as "file",
    }
}

pub(crate) const IDENTITY: &[Flag] = IdentityFlag::TABLE;

/// Parses a FILE argument.
pub(crate) fn location(word: &str, console: &Console<'_>) -> Result<Location> {
    Location::parse(word, &console.env_lookup()).map_err(|error| labeled!("{error}"))
}

/// The files of all `-identity` flags. A store has objects for several keys after a change of its recipients.
pub(crate) struct IdentityFiles {
    pub(crate) files: Vec<String>,
    /// Whether an argument names standard input.
    pub(crate) is_input_taken: bool,
}

impl IdentityFiles {
    pub(crate) fn read(parsed: &Parsed) -> Self {
        let is_input_taken = parsed.arguments.iter().any(|it| it == "-");
        Self { files: IdentityFlag::read(parsed).identity, is_input_taken }
    }

    /// Reads the keys.
    pub(crate) fn load(&self, console: &mut Console<'_>) -> Result<Option<Identities>> {
        let all = self.files.iter().filter(|file| !file.is_empty()).map(|file| {
            let shown = wire::secrets::shown_path(Path::new(file));
            let read = match &console.input_keys {
                _ if file != "-" => Identities::from_file(Path::new(file)),
                _ if self.is_input_taken => {
                    bail!(labeled!("standard input can't have both the snapshot and the -identity"))
                }
                Some(keys) => Ok(keys.clone()),
                None => Identities::read(&mut *console.stdin)
                    .inspect(|it| console.input_keys = Some(it.clone())),
            };
            read.map_err(|error| anyhow!("Error reading identity file {shown}: {error}"))
        });
        Ok(all.collect::<Result<Vec<_>>>()?.into_iter().reduce(Identities::and))
    }
}

/// A snapshot that is read once, as a stream.
pub(crate) struct Source<'a> {
    /// The decrypted content.
    pub(crate) reader: SnapshotReader<Box<dyn Read + Send + 'a>>,
    /// The size of the file, if it is known.
    pub(crate) size: Option<u64>,
}

impl<'a> Source<'a> {
    pub(crate) fn open(
        location: &Location,
        identities: Option<&Identities>,
        console: &'a mut Console<'_>,
    ) -> Result<Self> {
        let environment = console.env_lookup();
        let (reader, size) = open_raw(location, console)?;
        let reader = SnapshotReader::new(reader, identities).map_err(|error| {
            let is_wrong = matches!(error, DecryptionError::WrongIdentity);
            let keys = is_wrong.then(|| wrong_key::of_snapshot(location, identities, &environment));
            open_error(location, &format_args!("{error}{}", keys.unwrap_or_default()))
        })?;
        Ok(Self { reader, size })
    }

    /// Opens a snapshot that was found or built.
    pub(crate) fn of(
        found: Found,
        identities: Option<&Identities>,
        console: &'a mut Console<'_>,
    ) -> Result<Self> {
        let file = match found {
            Found::Stored(location) => return Self::open(&location, identities, console),
            Found::Built(file, _) => file,
        };
        let size = file.metadata().ok().map(|metadata| metadata.len());
        let reader = SnapshotReader::new(Box::new(file) as Raw<'a>, None)
            .map_err(|error| anyhow!("Error reading snapshot file: {error}"))?;
        Ok(Self { reader, size })
    }
}

type Raw<'a> = Box<dyn Read + Send + 'a>;

fn open_raw<'a>(
    location: &Location,
    console: &'a mut Console<'_>,
) -> Result<(Raw<'a>, Option<u64>)> {
    Ok(match location {
        Location::Standard => (Box::new(&mut *console.stdin), None),
        Location::File(path) => {
            let (file, metadata) = open_file(path)?;
            let size = metadata.is_file().then_some(metadata.len());
            (Box::new(file), size)
        }
        Location::Object(object) => {
            let reader = object.reader(&console.env_lookup());
            let reader = reader.map_err(|error| open_error(location, &error))?;
            (Box::new(reader), None)
        }
    })
}

fn open_error(location: &Location, reason: &dyn std::fmt::Display) -> anyhow::Error {
    anyhow!("Error opening snapshot file: {location}: {reason}")
}

fn open_file(path: &Path) -> Result<(File, fs::Metadata)> {
    backup::stores::as_owner(path.parent().unwrap_or(path), || File::open(path))
        .and_then(|opened| {
            let metadata = opened.metadata()?;
            // Reading a directory fails later and less clearly.
            if metadata.is_dir() {
                return Err(io::ErrorKind::IsADirectory.into());
            }
            Ok((opened, metadata))
        })
        .map_err(|error| {
            let path = path.display();
            anyhow!("Error opening snapshot file: open {path}: {}", reason(&error))
        })
}

/// Copies a snapshot into a temporary file. `unread` words the errors of the snapshot's side.
pub(super) fn copy(
    from: &mut dyn Read,
    to: &mut File,
    unread: impl Fn(io::Error) -> anyhow::Error,
) -> Result<()> {
    let mut from = BufReader::with_capacity(64 << 10, from);
    loop {
        let piece = match from.fill_buf() {
            Ok([]) => return Ok(()),
            Ok(piece) => piece,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(unread(error)),
        };
        to.write_all(piece).map_err(scratch_error)?;
        let size = piece.len();
        from.consume(size);
    }
}

/// A snapshot that can be read several times. An encrypted one stays encrypted here.
#[derive(Debug)]
pub(crate) struct SnapshotCopy {
    file: Arc<File>,
}

impl SnapshotCopy {
    /// Opens a local file, or downloads anything else into an unnamed temporary file.
    ///
    /// # Errors
    /// Also if its store records other keys than the `identities`, which don't open it.
    pub(crate) fn fetch(
        location: &Location,
        identities: Option<&Identities>,
        console: &mut Console<'_>,
    ) -> Result<Self> {
        let copy = Self::fetch_raw(location, console)?;
        let whole = FileReader { file: Arc::clone(&copy.file), offset: 0 };
        if let Err(error @ DecryptionError::WrongIdentity) = SnapshotReader::new(whole, identities)
        {
            let keys = wrong_key::of_snapshot(location, identities, &console.env_lookup());
            if !keys.is_empty() {
                return Err(open_error(location, &format_args!("{error}{keys}")));
            }
        }
        Ok(copy)
    }

    fn fetch_raw(location: &Location, console: &mut Console<'_>) -> Result<Self> {
        if let Location::File(path) = location {
            let (file, metadata) = open_file(path)?;
            if metadata.is_file() {
                return Ok(Self::from_file(file));
            }
        }
        let progress = ProgressMeter::new("Reading", None, console);
        let (mut reader, _) = open_raw(location, console)?;
        let failed = |cause: io::Error| {
            anyhow!("Error reading snapshot file: {location}: {}", reason(&cause))
        };
        let mut scratch = tempfile::tempfile().map_err(scratch_error)?;
        let mut counted = ProgressReader { inner: &mut reader, progress: &progress };
        copy(&mut counted, &mut scratch, failed)?;
        Ok(Self::from_file(scratch))
    }

    /// Wraps a file that is complete.
    pub(crate) fn from_file(file: File) -> Self {
        Self { file: Arc::new(file) }
    }

    /// Returns a new reader at the start of the snapshot.
    pub(crate) fn open(
        &self,
        identities: Option<&Identities>,
    ) -> Result<SnapshotReader<impl Read + Send + use<>>, SnapshotError> {
        let whole = FileReader { file: Arc::clone(&self.file), offset: 0 };
        SnapshotReader::new(whole, identities)
            .map_err(|error| SnapshotError::Archive(ArchiveError::Source(error.into())))
    }
}

/// A reader with its own position in a shared file.
struct FileReader {
    file: Arc<File>,
    offset: u64,
}

impl Read for FileReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(out, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}

/// A reader that updates the progress bar.
struct ProgressReader<'a, R> {
    inner: R,
    progress: &'a ProgressMeter,
}

impl<R: Read> Read for ProgressReader<'_, R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(out)?;
        self.progress.advance(read);
        Ok(read)
    }
}

pub(crate) fn file_argument(parsed: &Parsed) -> Result<&str> {
    only_argument(parsed, "FILE")
}

pub(crate) fn only_argument<'a>(parsed: &'a Parsed, what: &str) -> Result<&'a str> {
    match &parsed.arguments[..] {
        [text] if !text.is_empty() => Ok(text),
        [] | [_] => Err(anyhow!("Missing {what} argument")),
        more => Err(anyhow!("Too many arguments (expected 1, got {})", more.len())),
    }
}
