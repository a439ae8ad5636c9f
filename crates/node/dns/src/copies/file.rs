//! The file of copies: a frame with the header, and one for each answer, all in tagged MessagePack.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::PathBuf;

use model::Text;
use platform::file::{self, Readers};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wire::frame::{FrameReader, FrameWriter};
use wire::{compact, sha256};

use super::answers::Answer;
use super::table::{BYTES_MAX, Key, Table, Unsaved};

/// The content of the first frame.
#[derive(Serialize, Deserialize)]
struct Header {
    /// The hash of the cluster's identity and of the token.
    #[serde(rename = "1")]
    binding: Text,
    #[serde(rename = "2")]
    origin: Option<String>,
    /// The number of frames that follow.
    #[serde(rename = "3")]
    answers: usize,
}

/// Where the copies outlast a restart.
#[derive(Debug, Clone)]
pub struct CopiesFile {
    /// The path of the file.
    pub path: PathBuf,
    /// What tells the agent's cluster from others without asking a server. The file of another cluster is dropped.
    pub cluster: Vec<u8>,
}

/// What is written.
pub(super) struct Content {
    token: Text,
    origin: Option<String>,
    answers: Vec<(Key, Answer)>,
}

impl Content {
    pub(super) fn of(table: &Table) -> Self {
        Self { token: table.token.clone(), origin: table.origin.clone(), answers: table.all() }
    }
}

impl CopiesFile {
    fn binding(&self, token: &Text) -> Text {
        let mut hasher = sha256::Hasher::default();
        hasher.update(&(self.cluster.len() as u64).to_le_bytes());
        hasher.update(&self.cluster);
        hasher.update(token);
        Text::from(&hasher.finish()[..])
    }

    /// Returns the copies for this token. A file that is damaged, or of another token or cluster, has none and is to be removed.
    pub(super) fn load(&self, token: &Text) -> Table {
        let loaded = match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Table::default()),
            Err(error) => Err(error),
            Ok(file) => decode(BufReader::new(file), Some(&self.binding(token))),
        };
        let mut table = loaded.unwrap_or_else(|error| {
            tracing::warn!(
                "dropping {}: {error}; DNS needs a server once for each name",
                self.path.display()
            );
            let mut table = Table::default();
            table.note(Unsaved::Purge);
            table
        });
        table.token = token.clone();
        table
    }

    /// Replaces the file, or removes it if there are no copies.
    pub(super) fn save(&self, content: &Content) -> io::Result<()> {
        if !content.answers.is_empty() {
            let bytes = encode(self.binding(&content.token), content)?;
            return file::replace(&self.path, &bytes, Readers::Owner);
        }
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| file::sync_directory(file::parent(&self.path))),
        }
    }
}

/// Encodes as many answers as fit into [`BYTES_MAX`]. That is all of them, unless their memory was estimated too low.
fn encode(binding: Text, content: &Content) -> io::Result<Vec<u8>> {
    /// The room for the header and for the heads of the frames.
    const RESERVED: usize = 4 << 20;
    let (mut payloads, mut size) = (Vec::new(), RESERVED);
    for answer in &content.answers {
        let payload = payload(answer)?;
        if size + payload.len() <= BYTES_MAX && payload.len() <= wire::frame::PAYLOAD_SIZE_MAX {
            size += payload.len();
            payloads.push(payload);
        }
    }
    let header = Header { binding, origin: content.origin.clone(), answers: payloads.len() };
    let mut frames = FrameWriter::new(Vec::new());
    for payload in [payload(&header)?].into_iter().chain(payloads) {
        frames.write_frame(&payload)?;
    }
    Ok(frames.into_inner())
}

fn payload(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    compact::write_tagged(&mut bytes, value).map_err(io::Error::other)?;
    Ok(bytes)
}

/// Decodes a file, which must have this binding if one is given.
pub(super) fn decode(input: impl Read, binding: Option<&Text>) -> io::Result<Table> {
    let mut frames = FrameReader::new(input.take(BYTES_MAX as u64));
    let header: Header = next(&mut frames)?;
    if binding.is_some_and(|it| *it != header.binding) {
        return Err(io::Error::other("its answers are for another token or cluster"));
    }
    let mut table = Table::default();
    for _ in 0..header.answers {
        let (key, answer): (Key, Answer) = next(&mut frames)?;
        table.insert(&key, answer);
    }
    (table.origin, table.unsaved) = (header.origin, Unsaved::Nothing);
    Ok(table)
}

fn next<T: DeserializeOwned>(frames: &mut FrameReader<impl Read>) -> io::Result<T> {
    let frame = frames.next_frame().map_err(io::Error::other)?;
    let frame = frame.ok_or_else(|| io::Error::other("it is cut short"))?;
    // A later release may add fields, and an agent may return from it.
    compact::from_slice_skipping(frame).map_err(io::Error::other)
}
