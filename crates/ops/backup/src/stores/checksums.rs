//! The folder `checksums/`, and the repair of an object.
//!
//! The checksum of a snapshot is in its note. Those of changes are in lists, since a note for each would double the uploads.
//! Nothing in the folder is ever replaced, and no restore needs it.

use std::fmt::{self, Write as _};

use bytes::Bytes;
use futures::TryStreamExt as _;
use storage::{KeyKind, Query};

use super::Store;
use crate::history::ChangeName;
use crate::stores::{Content, StoreError};
use crate::{Checksum, Checksummer, Integrity, Name};

const FOLDER: &str = "checksums/";
const LIST: &str = "checksums/changes-";
const PROGRESS: &str = "checksums/reread-";

/// The maximum size of a document in the folder, in bytes.
const SIZE_MAX: usize = 16 << 20;

/// An object from which points are restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kept {
    /// A snapshot.
    Snapshot(Name),
    /// A change object.
    Changes(ChangeName),
}

impl fmt::Display for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Snapshot(name) => name.fmt(f),
            Self::Changes(name) => name.fmt(f),
        }
    }
}

/// The name of a list of checksums.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChecksumList(pub u64);

impl ChecksumList {
    fn key(self) -> String {
        format!("{LIST}{:020}.txt", self.0)
    }
}

fn progress_key(day: u64) -> String {
    format!("{PROGRESS}{day:020}.json")
}

/// Reads a line of a list.
fn parse_line(line: &str) -> Option<(ChangeName, Checksum)> {
    let mut words = line.split(' ');
    let (name, sha256) = (words.next()?.parse().ok()?, words.next().filter(|it| it.len() == 64)?);
    Some((
        name,
        Checksum { sha256: sha256.to_owned(), salt: words.next().unwrap_or_default().to_owned() },
    ))
}

impl Store {
    /// Returns the lists of checksums, and the days for which the progress of rereading is recorded, oldest first.
    ///
    /// # Errors
    /// If the store can't be listed.
    pub async fn list_checksums(&self) -> Result<(Vec<ChecksumList>, Vec<u64>), StoreError> {
        let select = |key: &str| !key.ends_with('/');
        let query = Query {
            subject: "the checksums",
            folder: FOLDER,
            after: String::new(),
            limit: usize::MAX,
            select,
        };
        let found = self.list_objects(query).await?;
        let numbers = |prefix: &'static str, suffix: &'static str| {
            found.iter().filter_map(move |it| {
                it.key.strip_prefix(prefix)?.strip_suffix(suffix)?.parse::<u64>().ok()
            })
        };
        Ok((
            numbers(LIST, ".txt").map(ChecksumList).collect(),
            numbers(PROGRESS, ".json").collect(),
        ))
    }

    /// Stores a list of checksums under a name that was never used.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn write_checksums(
        &self,
        list: ChecksumList,
        entries: &[(ChangeName, Checksum)],
    ) -> Result<(), StoreError> {
        let mut text = String::new();
        for (name, Checksum { sha256, salt }) in entries {
            let _ = writeln!(text, "{name} {sha256} {salt}");
        }
        self.prepare_write().await?;
        self.storage.put(list.key(), text.into()).await
    }

    /// Reads a list of checksums, without its invalid lines.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn read_checksums(
        &self,
        list: ChecksumList,
    ) -> Result<Vec<(ChangeName, Checksum)>, StoreError> {
        let text = self.read_whole(&list.key(), SIZE_MAX).await?;
        Ok(String::from_utf8_lossy(&text).lines().filter_map(parse_line).collect())
    }

    /// Removes a list of checksums.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn remove_checksums(&self, list: ChecksumList) -> Result<(), StoreError> {
        self.storage.delete(list.key()).await
    }

    /// Records how far the rereading has come on a day, which counts from 1970.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn write_progress(&self, day: u64, progress: Bytes) -> Result<(), StoreError> {
        self.prepare_write().await?;
        self.storage.put(progress_key(day), progress).await
    }

    /// Reads the progress of a day.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn read_progress(&self, day: u64) -> Result<Bytes, StoreError> {
        self.read_whole(&progress_key(day), SIZE_MAX).await
    }

    /// Removes the progress of a day.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn remove_progress(&self, day: u64) -> Result<(), StoreError> {
        self.storage.delete(progress_key(day)).await
    }

    /// Reads an object as it is stored.
    ///
    /// # Errors
    /// If the store fails, or doesn't have it.
    pub async fn open_kept(&self, object: Kept) -> Result<Content, StoreError> {
        self.storage.get(object.to_string()).await
    }

    /// Replaces a damaged object by a copy, but only if that has one of these hashes. Returns its checksum if it did.
    ///
    /// # Errors
    /// If the copy can't be read or stored.
    pub async fn repair(
        &self,
        object: Kept,
        copy: Content,
        hashes: &[String],
    ) -> Result<Option<Checksum>, StoreError> {
        let is_sound = |found: &Checksum| hashes.contains(&found.sha256);
        self.store_copy(object, KeyKind::Reused, copy, &is_sound).await
    }

    /// Stores the copy of an object that is missing, unless it contradicts the checksums that were recorded of it. Returns its
    /// checksum if it did.
    ///
    /// It replaces nothing, so a copy of which no checksum was recorded is better than none.
    ///
    /// # Errors
    /// If the copy can't be read or stored.
    pub async fn refill(
        &self,
        object: Kept,
        copy: Content,
        recorded: &[Checksum],
    ) -> Result<Option<Checksum>, StoreError> {
        let kind = match object {
            Kept::Snapshot(_) => KeyKind::New,
            Kept::Changes(_) => KeyKind::Repeatable,
        };
        let is_sound = |found: &Checksum| found.compare(recorded) != Integrity::Damaged;
        self.store_copy(object, kind, copy, &is_sound).await
    }

    /// Uploads a copy, and publishes it only if its checksum passes.
    async fn store_copy(
        &self,
        object: Kept,
        kind: KeyKind,
        mut copy: Content,
        is_sound: &(dyn Fn(&Checksum) -> bool + Sync),
    ) -> Result<Option<Checksum>, StoreError> {
        self.prepare_write().await?;
        let mut upload = self.storage.begin(object.to_string(), kind).await?;
        let fill = async {
            let mut sum = Checksummer::default();
            let unreadable = |error| StoreError::of_content(object, error);
            while let Some(piece) = copy.try_next().await.map_err(unreadable)? {
                sum.update(&piece);
                upload.write(piece).await?;
            }
            Ok(Some(sum.finish()).filter(is_sound))
        };
        let filled = fill.await;
        match &filled {
            Ok(Some(_)) => upload.publish().await?,
            Ok(None) | Err(_) => upload.abort().await,
        }
        filled
    }
}
