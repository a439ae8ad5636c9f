//! The files, flags and environment variables of `consul snapshot agent`.
//!
//! Its settings are the object `snapshot_agent` of a file; other keys belong to other programs.
//! Each source becomes a [`Document`] of [`KEYS`], and [`Values`] looks a key up in several of them.

mod keys;
mod section;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use gocompat::GoDuration;
use serde_json::{Value, json};

pub use self::keys::{KEYS, Values};
pub use self::section::{SectionError, decode};
use crate::key::{Key, Shape};
use crate::{ConfigError, DecodeError, Document, Format, sources};

/// The object of a file that contains the settings.
pub(crate) const ROOT: &str = "snapshot_agent";

/// The key of the object with lists of destinations.
pub const DESTINATIONS: &str = "backup_destinations";

/// The maximum number of destinations.
const DESTINATIONS_MAX: usize = 16;

/// A kind of storage for snapshots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StorageKind {
    /// A directory.
    Local,
    /// Amazon S3, or a compatible store.
    Aws,
    /// Azure Blob Storage.
    Azure,
    /// Google Cloud Storage.
    Google,
}

impl StorageKind {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Local, Self::Aws, Self::Azure, Self::Google];

    /// Returns the group of its keys, which is also its key in `backup_destinations`.
    pub const fn group(self) -> &'static str {
        match self {
            Self::Local => "local_storage",
            Self::Aws => "aws_storage",
            Self::Azure => "azure_blob_storage",
            Self::Google => "google_storage",
        }
    }

    /// Whether the key with this path configures this kind of storage.
    pub fn has(self, path: &str) -> bool {
        path.split_once('.').is_some_and(|(group, _)| group == self.group())
    }
}

/// The settings of one or more files.
#[derive(Debug, Clone, PartialEq)]
pub struct Files {
    /// The keys outside of `backup_destinations`.
    pub values: Document,
    /// The elements of `backup_destinations`.
    pub destinations: Vec<Block>,
    /// Warnings about input that has no effect.
    pub warnings: Vec<String>,
}

impl Default for Files {
    fn default() -> Self {
        Self { values: Document::of(&KEYS), destinations: Vec::new(), warnings: Vec::new() }
    }
}

/// An element of `backup_destinations`.
#[derive(Debug, Clone, PartialEq)]
pub struct Block {
    /// Its kind of storage.
    pub kind: StorageKind,
    /// The keys of that kind, and retention rules.
    pub values: Document,
    /// Its position in the file, for error messages.
    pub path: String,
}

/// The value of a `-config-file` or `-config-dir` flag.
#[derive(Debug, Clone, Copy)]
pub enum Source<'a> {
    /// A file.
    File(&'a Path),
    /// A directory of files.
    Directory(&'a Path),
}

/// An error in the files or flags of the snapshot agent.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or directory can't be read.
    #[error(transparent)]
    Read(#[from] ConfigError),
    /// The name of a file indicates no format.
    #[error("the name of the configuration file '{}' must end in .json or .hcl", .0.display())]
    Extension(PathBuf),
    /// A file is invalid.
    #[error("Error decoding '{}': {}", .0.display(), .1)]
    Decode(PathBuf, SectionError),
    /// No file has settings for the snapshot agent. The warnings may say why.
    #[error("no configuration file contains an object {ROOT:?}{}", .0.iter().map(|it| format!("; {it}")).collect::<String>())]
    NoSection(Vec<String>),
    /// The files have too many destinations.
    #[error("{DESTINATIONS}: more than {DESTINATIONS_MAX} destinations")]
    TooManyDestinations,
    /// The value of a flag is invalid.
    #[error("-{flag}: {why}")]
    Flag {
        /// The name of the flag.
        flag: &'static str,
        /// What is wrong with the value.
        why: String,
    },
}

/// Reads and merges files. A later one overrides values, but extends lists and maps.
///
/// # Errors
/// If a file is invalid, or there are sources and none has settings for the snapshot agent.
pub fn read_files(sources: &[Source<'_>]) -> Result<Files, Error> {
    let mut all = Files::default();
    let mut has_section = false;
    for source in sources {
        for path in list(*source, &mut all.warnings)? {
            let format =
                Format::of_any_case(&path).ok_or_else(|| Error::Extension(path.clone()))?;
            let decoded = decode(&sources::read_file(&path)?, format);
            let Some(file) = decoded.map_err(|why| Error::Decode(path.clone(), why))? else {
                continue;
            };
            has_section = true;
            all.values.extend(file.values);
            all.destinations.extend(file.destinations);
        }
    }
    if !sources.is_empty() && !has_section {
        return Err(Error::NoSection(all.warnings));
    }
    if all.destinations.len() > DESTINATIONS_MAX {
        return Err(Error::TooManyDestinations);
    }
    Ok(all)
}

/// Returns the files of a source, in the order to merge them.
fn list(source: Source<'_>, warnings: &mut Vec<String>) -> Result<Vec<PathBuf>, ConfigError> {
    let dir = match source {
        Source::File(path) => return Ok(vec![path.to_owned()]),
        Source::Directory(dir) => dir,
    };
    fs::read_dir(dir).map_err(sources::unreadable(dir))?;
    let mut paths = sources::list(dir, None, warnings)?;
    // The HCL files of other programs may be unreadable or have another syntax, and must not stop the backups.
    paths.retain(|path| {
        Format::of(path) != Some(Format::Hcl)
            || sources::read_file(path)
                .inspect_err(|error| warnings.push(format!("skipped a file: {error}")))
                .is_ok_and(|bytes| wire::text::decode(&bytes).is_ok_and(|it| has_section(&it)))
    });
    Ok(paths)
}

/// Returns whether HCL text has the snapshot agent's block. In text with an error, a line must begin with its name.
fn has_section(text: &str) -> bool {
    match wire::hcl::read_configuration(text.as_bytes()) {
        Ok(items) => {
            items.iter().any(|it| it.names.first().is_some_and(|it| **it == *ROOT.as_bytes()))
        }
        Err(_) => {
            let mut lines = text.split(['\n', '\r']);
            lines.any(|line| line.trim_start_matches([' ', '\t', '{', '"']).starts_with(ROOT))
        }
    }
}

/// Converts the names and values of flags. Other flags are skipped, and so are empty values, except in lists.
///
/// # Errors
/// If a value is invalid.
pub fn from_flags<'name, 'text>(
    flags: impl IntoIterator<Item = (&'name str, &'text str)>,
) -> Result<Document, Error> {
    let mut document = Document::of(&KEYS);
    for (name, text) in flags {
        let mut flags = KEYS.iter().filter_map(|key| Some((key, key.flag?.0)));
        let Some((key, flag)) = flags.find(|(_, flag)| *flag == name) else { continue };
        let invalid = |why| Error::Flag { flag, why };
        if text.is_empty() {
            // An unset variable in a script must not turn encryption off.
            if key.shape == Shape::List {
                return Err(invalid("the value is empty".to_owned()));
            }
        } else if key.shape == Shape::Map {
            let pair = text.split_once('=');
            let (name, value) =
                pair.ok_or_else(|| invalid(format!("{text:?} is not in the form name=value")))?;
            document.add(key.path, json!({name: value}));
        } else {
            document.set_text(key.path, text).map_err(|error| match error {
                DecodeError::Duration { why, .. } => invalid(why),
                _ => invalid(format!("{text:?} is not a non-negative integer")),
            })?;
        }
    }
    Ok(document)
}

/// Converts the environment variables. Those of a store are left to it, where their precedence depends on other keys.
pub fn from_env(env: &BTreeMap<String, String>) -> Document {
    let mut document = Document::of(&KEYS);
    for key in KEYS.iter().filter(|key| !StorageKind::ALL.iter().any(|it| it.has(key.path))) {
        let mut values = key.env_vars.iter().filter_map(|name| env.get(*name));
        if let Some(text) = values.find(|text| !text.is_empty()) {
            document.insert(key.path, text.as_str().into());
        }
    }
    document
}

/// Whether two documents have different values for a key. Two spellings of a duration are the same value.
pub fn differs(key: &Key, old: &Document, new: &Document) -> bool {
    let duration = |value: Option<&Value>| GoDuration::parse(value?.as_str()?).ok();
    let (old, new) = (old.get(key.path), new.get(key.path));
    if key.shape == Shape::Duration { duration(old) != duration(new) } else { old != new }
}
