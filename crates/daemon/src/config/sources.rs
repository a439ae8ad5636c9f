//! Reads configuration files and directories.

use std::fs;
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use super::location::Files;
use super::{ConfigError, DecodeError, Document, decode, merge};

/// The largest configuration file that is read; enough for a hundred thousand service definitions.
pub const FILE_SIZE_MAX: u64 = 32 << 20;

/// The maximum number of configuration files in one directory.
pub const DIRECTORY_FILES_MAX: usize = 10_000;

/// The contents of the configuration files.
#[derive(Debug, Default)]
pub(super) struct Loaded {
    /// All files, merged.
    pub(super) document: Document,
    pub(super) files: Files,
    /// Warnings about skipped files.
    pub(super) warnings: Vec<String>,
}

/// Reads and merges the sources in order.
pub(super) fn read(sources: &[PathBuf]) -> Result<Loaded, ConfigError> {
    let mut read = Loaded::default();
    for source in sources {
        read_source(source, &mut read)?;
    }
    Ok(read)
}

/// Merges a file, or the `.json` files of a directory, over what was read before.
fn read_source(source: &Path, read: &mut Loaded) -> Result<(), ConfigError> {
    let failed = |why: io::Error| ConfigError::Read { path: source.to_owned(), why: reason(&why) };
    if !fs::metadata(source).map_err(failed)?.is_dir() {
        let bytes = read_file(source)?;
        return merge_file(source, &bytes, read);
    }

    let mut names = Vec::new();
    let mut skipped = Vec::new();
    for entry in fs::read_dir(source).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name().into_vec();
        if name.ends_with(b".json") {
            names.push(name);
        } else if looks_like_configuration(&name) && skipped.len() < DIRECTORY_FILES_MAX {
            skipped.push(String::from_utf8_lossy(&name).into_owned());
        }
        if names.len() > DIRECTORY_FILES_MAX {
            let why =
                format!("more than {DIRECTORY_FILES_MAX} configuration files in one directory");
            return Err(ConfigError::Read { path: source.to_owned(), why });
        }
    }
    if !skipped.is_empty() {
        skipped.sort();
        read.warnings.push(format!(
            "skipped files in {} whose names do not end in .json: {}",
            source.display(),
            skipped.join(", ")
        ));
    }
    names.sort();
    for name in names {
        let path = source.join(std::ffi::OsStr::from_bytes(&name));
        // One level deep only.
        if path.is_dir() {
            continue;
        }
        let bytes = read_file(&path)?;
        // An empty file in a directory may be about to be written. An empty file that is named explicitly is an error.
        if !bytes.is_empty() {
            merge_file(&path, &bytes, read)?;
        }
    }
    Ok(())
}

/// Whether a skipped file was probably meant as configuration. Later releases also read HCL.
fn looks_like_configuration(name: &[u8]) -> bool {
    let name = name.to_ascii_lowercase();
    name.ends_with(b".hcl") || name.ends_with(b".json")
}

/// Reads a file of at most [`FILE_SIZE_MAX`] bytes.
pub fn read_file(path: &Path) -> Result<Vec<u8>, ConfigError> {
    let failed = |why| ConfigError::Read { path: path.to_owned(), why };
    let mut bytes = Vec::new();
    fs::File::open(path)
        .and_then(|file| file.take(FILE_SIZE_MAX + 1).read_to_end(&mut bytes))
        .map_err(|why| failed(reason(&why)))?;
    if bytes.len() as u64 > FILE_SIZE_MAX {
        return Err(failed(format!("larger than {} MiB", FILE_SIZE_MAX >> 20)));
    }
    Ok(bytes)
}

fn merge_file(path: &Path, bytes: &[u8], read: &mut Loaded) -> Result<(), ConfigError> {
    let decoded = decode(bytes).map_err(|why| ConfigError::Decode {
        path: path.to_owned(),
        why: match why {
            DecodeError::Syntax(why) if path.extension().is_some_and(|it| it == "hcl") => {
                DecodeError::Syntax(format!("configuration must be JSON, not HCL: {why}"))
            }
            why => why,
        },
    })?;
    merge::merge(&mut read.document, decoded);
    // This cannot fail, because the document was decoded above.
    if let Ok(text) = wire::text::decode(bytes) {
        read.files.add(path, text.into_owned());
    }
    Ok(())
}

/// Describes an I/O error, without Rust's "(os error N)" suffix for the common kinds.
pub fn reason(cause: &io::Error) -> String {
    match cause.kind() {
        io::ErrorKind::NotFound => "no such file or directory".to_owned(),
        io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
        io::ErrorKind::IsADirectory => "is a directory".to_owned(),
        io::ErrorKind::NotADirectory => "not a directory".to_owned(),
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::StorageFull => "no space left on device".to_owned(),
        io::ErrorKind::ReadOnlyFilesystem => "read-only file system".to_owned(),
        _ => cause.to_string(),
    }
}
