//! The file in which the copies outlast a restart: the SHA-256 hash of the rest, and a [`Saved`] in tagged MessagePack.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::PathBuf;
use std::sync::Arc;

use model::{Buffer, LastPurges, ReadResponse};
use platform::file::{self, Readers};
use serde::{Deserialize, Serialize};
use wire::compact;

use super::members::Member;
use super::samples::Samples;
use super::subject::{Key, Subject};
use super::table::{Content, Entry, Stamp, Table, Unsaved};
use super::{Copies, Settings};
use crate::token_hash::sha256;

/// The largest file that is read. Rows are smaller there than in memory.
const BYTES_MAX: u64 = 128 << 20;

/// Where the copies outlast a restart.
#[derive(Debug, Clone)]
pub struct CopiesFile {
    /// The path of the file.
    pub path: PathBuf,
    /// What tells the agent's cluster from others without asking a server. The file of another cluster is dropped.
    pub cluster: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
struct Saved {
    /// The hash of [`CopiesFile::cluster`].
    #[serde(rename = "1")]
    cluster: [u8; 32],
    #[serde(rename = "2")]
    origin: Option<String>,
    #[serde(rename = "3")]
    purges: Option<LastPurges>,
    #[serde(rename = "4")]
    members: Vec<Member>,
    #[serde(rename = "5")]
    copies: Vec<(Key, Stamp, SavedRows)>,
}

#[derive(Serialize, Deserialize)]
enum SavedRows {
    Response(Arc<ReadResponse>),
    Samples(Samples),
}

/// Returns the copies that the settings still allow, and the members at the time of the last write.
///
/// A file that is damaged, or of another cluster, has none and is to be removed.
pub(super) fn load(settings: &Settings) -> (Table, Vec<Member>) {
    let mut table = Table::new(settings.memory.bytes(Buffer::Copies));
    let Some(file) = &settings.file else { return (table, Vec::new()) };
    let saved = match read(file) {
        Ok(saved) => saved,
        Err(error) => {
            if error.kind() != io::ErrorKind::NotFound {
                let path = file.path.display();
                tracing::warn!("dropping {path}: {error}; each read needs a server once");
                table.note(Unsaved::Urgent);
            }
            return (table, Vec::new());
        }
    };
    let count = saved.copies.len();
    let is_allowed = |key: &Key| match &key.subject {
        _ if settings.is_off => false,
        Subject::Folder(prefix) => settings.key_prefixes.contains(prefix),
        _ => true,
    };
    fill(&mut table, saved.copies.into_iter().filter(|(key, ..)| is_allowed(key)));
    let is_whole = table.iter().count() == count;
    table.unsaved = if is_whole { Unsaved::Nothing } else { Unsaved::Urgent };
    (table.origin, table.purges) = (saved.origin, saved.purges);
    (table, saved.members)
}

fn fill(table: &mut Table, copies: impl IntoIterator<Item = (Key, Stamp, SavedRows)>) {
    for (key, stamp, rows) in copies {
        let content = match rows {
            SavedRows::Response(response) => Content::Response(response),
            SavedRows::Samples(samples) => Content::Samples(samples),
        };
        let bytes = content.measure();
        table.insert(&key, content, bytes, stamp);
    }
}

fn read(file: &CopiesFile) -> io::Result<Saved> {
    let mut bytes = Vec::new();
    File::open(&file.path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
    let intact = bytes.split_first_chunk().filter(|(sum, body)| **sum == sha256(body));
    let (_, body) = intact.ok_or_else(|| io::Error::other("it is damaged"))?;
    // A later release may add fields, and an agent may return from it.
    let saved: Saved = compact::from_slice_skipping(body).map_err(io::Error::other)?;
    if saved.cluster != sha256(&file.cluster) {
        return Err(io::Error::other("its rows are those of another cluster"));
    }
    Ok(saved)
}

/// Replaces the file, or removes it if there are no copies. It blocks, and returns the number of bytes.
pub(super) fn save(copies: &Copies) -> usize {
    let mut table = copies.0.table.lock();
    let unsaved = std::mem::take(&mut table.unsaved);
    let Some(file) = &copies.settings().file else { return 0 };
    let entries = Vec::from_iter(table.iter().map(|(key, entry)| (key.clone(), entry.clone())));
    let (origin, purges) = (table.origin.clone(), table.purges);
    drop(table);

    let saved_rows = |(key, Entry { content, stamp, .. }): (Key, Entry)| {
        let rows = match content {
            Content::List(list) => SavedRows::Response(Arc::new(list.response())),
            Content::Response(response) => SavedRows::Response(response),
            Content::Samples(samples) => SavedRows::Samples(samples),
        };
        (key, stamp, rows)
    };
    let (cluster, members) = (sha256(&file.cluster), copies.members());
    let rows = entries.into_iter().map(saved_rows).collect();
    write(file, &Saved { cluster, origin, purges, members, copies: rows }).unwrap_or_else(|error| {
        copies.0.table.lock().note(Unsaved::Rows);
        let path = file.path.display();
        tracing::warn!(
            "cannot write {path}: {error}; after a restart, the agent would lack recent copies"
        );
        if unsaved == Unsaved::Purge {
            // A removal needs no free space.
            let _ = fs::remove_file(&file.path);
        }
        0
    })
}

fn write(file: &CopiesFile, saved: &Saved) -> io::Result<usize> {
    if saved.copies.is_empty() {
        return match fs::remove_file(&file.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            removed => {
                removed.and_then(|()| file::sync_directory(file::parent(&file.path))).map(|()| 0)
            }
        };
    }
    let mut body = Vec::new();
    compact::write_tagged(&mut body, saved).map_err(io::Error::other)?;
    let bytes = [&sha256(&body)[..], &body].concat();
    file::replace(&file.path, &bytes, Readers::Owner)?;
    Ok(bytes.len())
}

/// Decodes the body of a file, and puts its copies into a table; for fuzzing.
#[doc(hidden)]
pub fn fuzz(body: &[u8]) {
    if let Ok(saved) = compact::from_slice_skipping::<Saved>(body) {
        fill(&mut Table::new(1 << 20), saved.copies);
    }
}
