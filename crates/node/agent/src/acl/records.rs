//! What the agent remembers across restarts about the tokens of its registrations and of DNS.
//!
//! Each token has a file that is named after its SHA-256 hash. So its end is one rename, which needs no free space and is
//! done before the request that has revealed it is answered. A token without a readable file is not trusted.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use data_encoding::HEXLOWER;
use model::Text;
use platform::file::{self, Readers};
use serde::{Deserialize, Serialize};

use crate::local::Subject;

/// The name of the folder in the data directory.
const FOLDER: &str = "known-tokens";

/// The extension of the file of a token that has ended. Its content doesn't matter.
const ENDED: &str = "ended";

/// The largest file that is read.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The hash of a token, in hexadecimal digits.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name(String);

impl Name {
    pub(super) fn of(token: &Text) -> Self {
        let hash = ring::digest::digest(&ring::digest::SHA256, token);
        Self(HEXLOWER.encode(hash.as_ref()))
    }
}

/// What the servers have last said about a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Record {
    Valid {
        /// When it expires, in seconds since 1970.
        expires: Option<u64>,
        /// What it has registered here, and may write.
        subjects: BTreeSet<Subject>,
    },
    /// It is revoked or has expired.
    Ended,
}

impl Record {
    /// Returns the record of a token with this rest of its life.
    pub(super) fn valid(rest: Option<Duration>, subjects: BTreeSet<Subject>) -> Self {
        Self::Valid { expires: rest.map(|it| unix_time().saturating_add(it).as_secs()), subjects }
    }

    pub(super) fn has_ended(&self) -> bool {
        match self {
            Self::Valid { expires, .. } => expires.is_some_and(|at| at <= unix_time().as_secs()),
            Self::Ended => true,
        }
    }

    pub(super) fn covers(&self, subject: &Subject) -> bool {
        matches!(self, Self::Valid { subjects, .. } if subjects.contains(subject))
    }
}

fn unix_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RecordFile {
    expires: Option<u64>,
    node: bool,
    services: Vec<String>,
}

/// The folder of the records.
#[derive(Clone)]
pub(super) struct Folder(PathBuf);

impl Folder {
    pub(super) fn within(data_dir: &Path) -> Self {
        Self(data_dir.join(FOLDER))
    }

    /// Returns the paths of a token's record while it is valid, and after its end.
    fn paths(&self, name: &Name) -> [PathBuf; 2] {
        let valid = self.0.join(&name.0);
        let ended = valid.with_extension(ENDED);
        [valid, ended]
    }

    /// Reads all records. Damaged ones are dropped.
    pub(super) fn load(&self) -> BTreeMap<Name, Record> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| {
            Some(Name(entry.file_name().to_str()?.split('.').next()?.to_owned()))
        });
        let names = names.filter(|name| !name.0.is_empty());
        let with_record = |name: Name| {
            let [valid, ended] = self.paths(&name);
            if ended.try_exists().unwrap_or(true) {
                return Some((name, Record::Ended));
            }
            let record = read(&valid).inspect_err(|error| {
                if error.kind() != io::ErrorKind::NotFound {
                    tracing::warn!("ignoring {}: {error}", valid.display());
                    let _ = fs::remove_file(&valid);
                }
            });
            Some((name, record.ok()?))
        };
        names.filter_map(with_record).collect()
    }

    /// Ends a valid record without waiting for the disk. The [`Self::save`] that follows makes that durable, and reports errors.
    pub(super) fn end(&self, name: &Name) {
        let [valid, ended] = self.paths(name);
        let _ = fs::rename(&valid, ended).or_else(|_| fs::remove_file(&valid));
    }

    /// Writes these records durably, and removes those that are `None`. An error doesn't hold up the others.
    pub(super) fn save(&self, changes: &[(Name, Option<Record>)]) -> io::Result<()> {
        let results = changes.iter().map(|(name, record)| self.write(name, record.as_ref()));
        let written = Vec::from_iter(results).into_iter().collect::<io::Result<()>>();
        let saved = written.and(file::sync_directory(&self.0));
        saved.map_err(|error| io::Error::other(format!("{}: {error}", self.0.display())))
    }

    fn write(&self, name: &Name, record: Option<&Record>) -> io::Result<()> {
        let [valid, ended] = self.paths(name);
        file::create_parents(&valid)?;
        match record {
            Some(Record::Valid { expires, subjects }) => {
                let mut content = RecordFile { expires: *expires, ..RecordFile::default() };
                for subject in subjects {
                    match subject {
                        Subject::Node => content.node = true,
                        Subject::Service(name) => content.services.push(name.to_string()),
                    }
                }
                file::replace_in_batch(&valid, &serde_json::to_vec(&content)?, Readers::Owner)?;
                remove(&ended)
            }
            Some(Record::Ended) => {
                remove(&valid).and(file::replace_in_batch(&ended, b"", Readers::Owner))
            }
            None => remove(&valid).and(remove(&ended)),
        }
    }
}

fn read(path: &Path) -> io::Result<Record> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    let RecordFile { expires, node, services } = serde_json::from_slice(&bytes)?;
    let services = services.into_iter().map(|name| Subject::Service(name.into()));
    Ok(Record::Valid { expires, subjects: services.chain(node.then_some(Subject::Node)).collect() })
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
