//! The files in which the known tokens outlast a restart.
//!
//! Each token has a file that is named after its SHA-256 hash. So its end is one rename, which needs no free space and is
//! done before the request that has revealed it is answered. A token without a readable file is not trusted.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use model::{Grant, Index, Uuid};
use platform::file::{self, Readers};
use rpc::TokenHash;
use serde::{Deserialize, Serialize};
use wire::compact;

use super::earlier;

/// The name of the folder in the data directory.
const FOLDER: &str = "known-tokens";

/// The largest file that is read.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// What the servers have last said about a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Record {
    Valid(Box<ValidRecord>),
    /// It is revoked or has expired.
    Ended,
}

/// The content of a file, in tagged MessagePack. [`KnownToken`](super::known::KnownToken) explains the fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ValidRecord {
    #[serde(rename = "1")]
    pub(super) grant: Grant,
    #[serde(rename = "2")]
    pub(super) accessor: Option<Uuid>,
    #[serde(rename = "3")]
    pub(super) needs_list: bool,
    #[serde(rename = "4")]
    pub(super) version: u64,
    #[serde(rename = "5")]
    pub(super) since: Index,
    /// When the token expires, in seconds since 1970.
    #[serde(rename = "6")]
    pub(super) expires: Option<u64>,
    #[serde(rename = "7")]
    pub(super) used: u64,
}

/// The files that a token may have. The first that exists counts.
struct Paths {
    /// Its content doesn't matter.
    ended: PathBuf,
    /// That of 0.7.0, which is newer if the agent has returned to that release meanwhile.
    earlier: PathBuf,
    valid: PathBuf,
}

/// The folder of the records.
#[derive(Clone)]
pub(super) struct Folder(PathBuf);

impl Folder {
    pub(super) fn within(data_dir: &Path) -> Self {
        Self(data_dir.join(FOLDER))
    }

    fn paths(&self, hash: TokenHash) -> Paths {
        let earlier = self.0.join(HEXLOWER.encode(&hash.0));
        Paths {
            ended: earlier.with_extension("ended"),
            valid: earlier.with_extension("rules"),
            earlier,
        }
    }

    /// Reads all records of the agent of this node. Damaged ones are dropped.
    pub(super) fn load(&self, node: &[u8]) -> BTreeMap<TokenHash, Record> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let hashes = BTreeSet::from_iter(entries.filter_map(|entry| {
            let digits = HEXLOWER.decode(entry.path().file_stem()?.as_encoded_bytes()).ok()?;
            Some(TokenHash(digits.try_into().ok()?))
        }));
        hashes.into_iter().filter_map(|hash| Some((hash, self.read(hash, node)?))).collect()
    }

    fn read(&self, hash: TokenHash, node: &[u8]) -> Option<Record> {
        let Paths { ended, earlier, valid } = self.paths(hash);
        if ended.try_exists().unwrap_or(true) {
            return Some(Record::Ended);
        }
        let (path, record) = if earlier.exists() {
            (&earlier, read(&earlier).and_then(|bytes| Ok(earlier::decode(&bytes, node)?)))
        } else {
            let decode =
                |bytes: Vec<u8>| compact::from_slice_skipping(&bytes).map_err(io::Error::other);
            (&valid, read(&valid).and_then(decode))
        };
        match record {
            Ok(record) => return Some(Record::Valid(Box::new(record))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!("ignoring {}: {error}", path.display());
                let _ = remove(&valid).and(remove(&earlier));
            }
        }
        None
    }

    /// Ends a valid record without waiting for the disk. The [`Self::save`] that follows makes that durable, and reports errors.
    pub(super) fn end(&self, hash: TokenHash) {
        let Paths { ended, earlier, valid } = self.paths(hash);
        for path in [valid, earlier] {
            let _ = fs::rename(&path, &ended).or_else(|_| fs::remove_file(&path));
        }
    }

    /// Writes these records durably, and removes those that are `None`. An error doesn't hold up the others.
    pub(super) fn save(
        &self,
        changes: impl Iterator<Item = (TokenHash, Option<Record>)>,
    ) -> io::Result<()> {
        let results = Vec::from_iter(changes.map(|(hash, record)| self.write(hash, record)));
        let written = results.into_iter().collect::<io::Result<()>>();
        let saved = written.and(file::sync_directory(&self.0));
        saved.map_err(|error| io::Error::other(format!("{}: {error}", self.0.display())))
    }

    fn write(&self, hash: TokenHash, record: Option<Record>) -> io::Result<()> {
        let Paths { ended, earlier, valid } = self.paths(hash);
        file::create_parents(&valid)?;
        match record {
            Some(Record::Valid(record)) => {
                let mut bytes = Vec::new();
                compact::write_tagged(&mut bytes, &record).map_err(io::Error::other)?;
                let replaced = file::replace_in_batch(&valid, &bytes, Readers::Owner);
                if replaced.is_err() {
                    // The earlier record may allow what the token has lost.
                    return remove(&valid).and(remove(&earlier)).and(replaced);
                }
                remove(&earlier).and(remove(&ended))
            }
            Some(Record::Ended) => remove(&valid)
                .and(remove(&earlier))
                .and(file::replace_in_batch(&ended, b"", Readers::Owner)),
            None => remove(&valid).and(remove(&earlier)).and(remove(&ended)),
        }
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
