//! `consul snapshot save`: saves the state of a cluster to a file, which is created only once it is complete and verified.

mod replaced;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use backup::Location;
use backup::stores::{Content, Upload};
use bytes::Bytes;
use client::Client;
use futures::TryStreamExt;
use gocompat::reason;
use platform::file::{Existing, close, parent, rename};
use serde_json::json;
use snapshots::Release;
use snapshots::seal::{Recipient, encrypt};
use tempfile::NamedTempFile;

use super::download::{self, read_chunks, verified_content};
use super::encryption::{ENCRYPT_TO, Origin, default_recipients, given_recipients};
use super::{Summary, describe_with_file, summarize};
use crate::backups::convert;
use crate::backups::source::{self, file_argument};
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::output::progress::ProgressMeter;
use crate::{http, output};

flags! {
    /// Flags of `snapshot save`.
    struct SaveFlags {
        /// Append properties of the agent to the file name, in front of its extension: a comma-separated list of version, dc,
        /// node and status (leader, follower or client).
        append_filename: String as "parts",
    }
}

pub(crate) const SAVE: Syntax = Syntax {
    name: "snapshot save",
    arguments: &[Argument::word("FILE")],
    summary: "Save the state of a cluster to a snapshot",
    about: describe_with_file!(
        "Save the state of the cluster to a snapshot: catalog, keys, sessions, ACL tokens and prepared queries. It \
         replaces only a snapshot or an empty file, and only after the new snapshot is complete, verified and on disk. \
         Only the owner can read the file."
    ),
    example: "consul snapshot save backup.snap\n\
              consul snapshot save -append-filename=dc,version backup.snap\n\
              consul snapshot save -for=current back.snap\n\
              consul snapshot save -encrypt-to=age1… s3://backups/dc1.snap.age\n\
              consul snapshot save - | gpg --encrypt -r ops > backup.snap.gpg",
    flags: &[
        ENCRYPT_TO,
        convert::FOR,
        SaveFlags::TABLE,
        output::FORMAT,
        http::AGENT,
        http::DATACENTER,
        http::STALE,
    ],
};

pub(crate) fn save(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let request = SaveRequest::read(parsed, console).map_err(Failure::usage_error)?;
    let client = http::client(parsed, console)?;
    let saved = http::block_on(save_to(request, &client, parsed, console))?;
    summarize(parsed, console, parsed.arguments == ["-"], saved);
    Ok(OK)
}

/// The parsed command line.
struct SaveRequest {
    location: Location,
    recipients: Option<Vec<Recipient>>,
    name_parts: Vec<NamePart>,
    release: Option<Release>,
}

impl SaveRequest {
    fn read(parsed: &Parsed, console: &Console<'_>) -> Result<Self> {
        let location = source::location(file_argument(parsed)?, console)?;
        let recipients = given_recipients(parsed)?;
        let name_parts = match SaveFlags::read(parsed).append_filename.as_str() {
            "" => Vec::new(),
            parts => parts
                .split(',')
                .map(|part| NamePart::parse(part.trim()))
                .collect::<Result<Vec<_>, _>>()?,
        };
        if location == Location::Standard && !name_parts.is_empty() {
            bail!("-append-filename can't be used with standard output");
        }
        Ok(Self { location, recipients, name_parts, release: convert::release(parsed)? })
    }
}

/// A property of the agent to append to the file name, in the order of a current Consul.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum NamePart {
    Version,
    Datacenter,
    Node,
    Status,
}

impl NamePart {
    fn parse(text: &str) -> Result<Self> {
        Ok(match text {
            "version" => Self::Version,
            "dc" => Self::Datacenter,
            "node" => Self::Node,
            "status" => Self::Status,
            other => {
                bail!(
                    "Unknown part {other:?} in -append-filename: expected version, dc, node or status"
                );
            }
        })
    }

    fn of(self, agent: &AgentInfo) -> &str {
        match self {
            Self::Version => &agent.version,
            Self::Datacenter => &agent.datacenter,
            Self::Node => &agent.node,
            Self::Status => agent.status,
        }
    }
}

/// Properties of the agent that file names can contain.
struct AgentInfo {
    version: String,
    datacenter: String,
    node: String,
    status: &'static str,
}

impl AgentInfo {
    async fn fetch(client: &Client) -> Result<Self, client::Error> {
        let (node, datacenter) = client.agent_node_and_datacenter().await?;
        let stats: BTreeMap<_, _> = client.agent_stats().await?;
        let stat = |section: &str, name: &str| {
            let section = stats.get(section);
            section.and_then(|section| section.get(name).cloned())
        };
        let is = |name| stat("consul", name).is_some_and(|value| value == "true");
        Ok(Self {
            version: stat("build", "version").unwrap_or_default(),
            datacenter,
            node,
            status: match (is("server"), is("leader")) {
                (_, true) => "leader",
                (true, false) => "follower",
                (false, false) => "client",
            },
        })
    }
}

/// Inserts `parts` in front of the extension of a file name.
fn append_parts(name: &str, parts: &[&str]) -> String {
    let (stem, extension) = match name.rfind('.') {
        // A leading dot doesn't start an extension.
        None | Some(0) => (name, ""),
        Some(dot) => name.split_at(dot),
    };
    let parts = parts.iter().filter(|part| !part.is_empty());
    let plain = |c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_');
    let parts = parts.map(|part| part.replace(|c| !plain(c), "_"));
    let more: String = parts.map(|part| format!("-{part}")).collect();
    format!("{stem}{more}{extension}")
}

async fn save_to(
    request: SaveRequest,
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Summary> {
    const SAVE_ERROR: &str = "Error saving snapshot";

    let SaveRequest { mut location, recipients, mut name_parts, release } = request;
    let has_parts = !name_parts.is_empty();
    if has_parts {
        let mut agent = AgentInfo::fetch(client).await.context(SAVE_ERROR)?;
        let datacenter = http::datacenter(parsed);
        if !datacenter.is_empty() {
            agent.datacenter = datacenter;
        }
        name_parts.sort();
        let parts: Vec<&str> = name_parts.iter().map(|part| part.of(&agent)).collect();
        location = location.map_file_name(|name| append_parts(name, &parts));
    }
    // Send the request before creating any file, so that a rejected one leaves none behind.
    let options = http::query_options(parsed);
    let download = client.snapshot_save(&options).await.context(SAVE_ERROR)?;
    let origin = Origin::Cluster(client, &options);
    let index = download.meta.index;
    if options.consistency == client::Consistency::Stale
        && let Some(why) = staleness(&download.meta)
    {
        console.eprintln(format_args!("Warning: {why}"));
    }
    let progress = ProgressMeter::new("Saving", None, console);
    let place = if has_parts { format!(" in {location}") } else { String::new() };
    let mut lines = vec![format!("Saved and verified snapshot to index {index}{place}")];
    if let Some(release) = release {
        let snapshot = download::to_file(download, progress).await?;
        let datacenter = migration::convert::datacenter(client, &http::datacenter(parsed)).await?;
        let (converted, losses) = migration::convert::snapshot(snapshot, release, &datacenter)?;
        store(read_chunks(converted), recipients, origin, &location, console).await?;
        lines.extend(losses);
    } else {
        store(verified_content(download, progress), recipients, origin, &location, console).await?;
    }
    let json = json!({"Index": index, "File": location.to_string(), "Losses": lines[1..]});
    Ok((lines.join("\n"), json))
}

/// Returns how old the state of a server may be that has no leader or lags behind it.
fn staleness(meta: &client::Meta) -> Option<String> {
    /// More than a follower lags while all is well.
    const LAG_MAX: Duration = Duration::from_secs(10);
    /// A server that has never heard from a leader reports about 292 years.
    const UNKNOWN_FROM: Duration = Duration::from_hours(100 * 365 * 24);
    let server = match meta.known_leader {
        true if meta.last_contact <= LAG_MAX => return None,
        true => "the server lags behind its leader",
        false => "the server has no leader",
    };
    let seconds = jiff::SignedDuration::from_secs(
        meta.last_contact.as_secs().cast_signed().saturating_add(1),
    );
    Some(match meta.last_contact < UNKNOWN_FROM {
        true => format!("{server}, so the snapshot may lack the writes of the last {seconds:#}"),
        false => format!("{server}, and doesn't know how old its state is"),
    })
}

fn create_error(file: &Path, cause: &io::Error) -> anyhow::Error {
    let file = file.display();
    anyhow!("Error creating snapshot file: open {file}: {}", reason(cause))
}

/// Formats a write error. `file` is the target, or the directory of an unnamed temporary file.
fn write_error(file: &Path, cause: &io::Error) -> anyhow::Error {
    let file = file.display();
    anyhow!("Error writing snapshot file: write {file}: {}", reason(cause))
}

/// Writes a snapshot to its location, encrypted to the given recipients or else to the [default ones](default_recipients).
///
/// The file or object exists only if this returns without an error, even if a signal ends the program.
pub(super) async fn store(
    content: Content,
    recipients: Option<Vec<Recipient>>,
    origin: Origin<'_>,
    location: &Location,
    console: &mut Console<'_>,
) -> Result<()> {
    let mut sink = Sink::begin(location, console).await?;
    let recipients = match (recipients, &sink) {
        (Some(given), _) => given,
        (None, Sink::Scratch { .. }) => Vec::new(),
        // Nothing is uploaded before the first write, and a temporary file is removed when it is dropped.
        (None, Sink::File { .. } | Sink::Object(_)) => {
            http::interruptible(Box::pin(default_recipients(location, origin, console))).await?
        }
    };
    let content = if recipients.is_empty() { content } else { encrypt(content, &recipients) };
    if let Sink::Scratch { .. } = sink {
        // This only fills a temporary file before output goes to a stream, so signals may end the program directly.
        write_content(&mut sink, content).await?;
        return match sink.publish().await? {
            Some(snapshot) => snapshot
                .copy_to(console)
                .map_err(|error| anyhow!("Error writing snapshot file: {}", reason(&error))),
            None => Ok(()),
        };
    }
    if let Err(error) = http::interruptible(write_content(&mut sink, content)).await {
        // Delete the uploaded parts of an object, which would be invisible but billed. A second signal skips that.
        let abandoning = async {
            sink.abandon().await;
            Ok(())
        };
        let _ = http::interruptible(abandoning).await;
        return Err(error);
    }
    http::interruptible(sink.publish()).await.map(drop)
}

async fn write_content(sink: &mut Sink, mut content: Content) -> Result<()> {
    while let Some(piece) = content.try_next().await.map_err(|error| anyhow!("{error}"))? {
        sink.write(piece).await?;
    }
    Ok(())
}

/// The temporary destination of a snapshot until it is verified.
enum Sink {
    /// A temporary file, to be renamed to `path`.
    File { scratch: NamedTempFile, path: PathBuf },
    /// An unnamed temporary file, to be copied to a stream, which can't be undone.
    Scratch { scratch: File, to: Option<File> },
    /// An upload, to be completed.
    Object(Box<dyn Upload>),
}

/// A verified snapshot that has yet to be written to a device, a pipe or standard output.
struct VerifiedSnapshot {
    scratch: File,
    to: Option<File>,
}

impl Sink {
    async fn begin(location: &Location, console: &Console<'_>) -> Result<Self> {
        match location {
            Location::Standard => Self::scratch(None),
            Location::File(path) => Self::file(path),
            Location::Object(object) => {
                replaced::check_object(object, console).await?;
                let upload = object.begin_upload(&console.env_lookup()).await;
                upload.map(Self::Object).map_err(|error| anyhow!("Error writing snapshot: {error}"))
            }
        }
    }

    fn scratch(to: Option<File>) -> Result<Self> {
        let scratch =
            tempfile::tempfile().map_err(|error| create_error(&std::env::temp_dir(), &error))?;
        Ok(Self::Scratch { scratch, to })
    }

    fn file(file: &Path) -> Result<Self> {
        let failed = |reason: io::Error| create_error(file, &reason);
        // Follow links, so that the target is replaced and not the link.
        let path = fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
        if let Ok(metadata) = fs::metadata(&path) {
            let kind = metadata.file_type();
            if kind.is_dir() {
                return Err(failed(io::ErrorKind::IsADirectory.into()));
            }
            if kind.is_char_device() || kind.is_block_device() || kind.is_fifo() || kind.is_socket()
            {
                // Devices and pipes are written to instead of replaced.
                let device = fs::OpenOptions::new().write(true).open(&path);
                return Self::scratch(Some(device.map_err(failed)?));
            }
            replaced::check_file(&path)?;
        }
        let scratch = tempfile::Builder::new()
            .prefix(".consul-snapshot-")
            .tempfile_in(parent(&path))
            .map_err(failed)?;
        Ok(Self::File { scratch, path })
    }

    async fn write(&mut self, piece: Bytes) -> Result<()> {
        match self {
            Self::File { scratch, path } => {
                scratch.write_all(&piece).map_err(|error| write_error(path, &error))
            }
            Self::Scratch { scratch, .. } => scratch
                .write_all(&piece)
                .map_err(|error| write_error(&std::env::temp_dir(), &error)),
            Self::Object(upload) => upload
                .write(piece)
                .await
                .map_err(|error| anyhow!("Error writing snapshot: {error}")),
        }
    }

    /// Renames the temporary file or completes the upload. Returns a snapshot that has yet to be written to a stream.
    async fn publish(self) -> Result<Option<VerifiedSnapshot>> {
        match self {
            Self::File { scratch, path } => {
                publish(scratch, &path).map_err(|error| write_error(&path, &error))?;
                Ok(None)
            }
            Self::Scratch { mut scratch, to } => {
                scratch.rewind().map_err(|error| write_error(&std::env::temp_dir(), &error))?;
                Ok(Some(VerifiedSnapshot { scratch, to }))
            }
            Self::Object(upload) => {
                let published = upload.publish().await;
                published.map_err(|error| anyhow!("Error writing snapshot: {error}"))?;
                Ok(None)
            }
        }
    }

    async fn abandon(self) {
        match self {
            // Closing the temporary files deletes them.
            Self::File { .. } | Self::Scratch { .. } => {}
            Self::Object(upload) => upload.abort().await,
        }
    }
}

impl VerifiedSnapshot {
    fn copy_to(mut self, console: &mut Console<'_>) -> io::Result<()> {
        match &mut self.to {
            Some(device) => io::copy(&mut self.scratch, device).map(drop),
            None => {
                io::copy(&mut self.scratch, console.stdout)?;
                console.stdout.flush()
            }
        }
    }
}

/// Renames a complete file atomically: after a power failure, `path` is either the old file or the new one.
fn publish(scratch: NamedTempFile, path: &Path) -> io::Result<()> {
    let (file, name) = scratch.into_parts();
    close(file)?;
    rename(&name, path, Existing::Replace)
}
