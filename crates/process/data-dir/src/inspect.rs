//! Checks a data directory, and the log of a stopped server by starting Raft on a copy in memory, without a network.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;

use consensus::{
    ApplyFuture, ApplyResponse, Committed, Config, Consensus, DirectoryInfo, Disk, MachineError,
    MemoryDisk, NoTransport, StartError, StateMachine, StateView,
};
use doctor::facts::{DataDir, Peer};
use tracing::level_filters::LevelFilter;

use crate::layout::LOG_DIR;
use crate::logged::capture;
use crate::start_files::StartFile;
use crate::{earlier, original_data};

const COPY_BYTES_MAX: u64 = 1 << 30;

/// Returns what a start would find; `None` for a sound directory of a client agent, which has no log.
pub fn examine(dir: &Path, is_server: bool, files: &[StartFile]) -> io::Result<Option<DataDir>> {
    // A missing or unreadable directory must not pass as an empty one.
    fs::read_dir(dir).map(drop)?;
    let log = is_server.then(|| examine_log(dir)).transpose()?;
    if log.as_ref().is_none_or(|log| log.refusal.is_none()) {
        for file in files {
            if let Some(reason) = file.refusal(dir)? {
                return Ok(Some(refused(reason)));
            }
        }
    }
    Ok(log)
}

fn refused(reason: String) -> DataDir {
    DataDir { refusal: Some(reason), ..DataDir::default() }
}

/// Returns whether an agent has locked the directory. The lock is released at once, so that an agent can start meanwhile.
pub fn is_in_use(dir: &Path) -> io::Result<bool> {
    Ok(matches!(File::open(dir)?.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

fn examine_log(dir: &Path) -> io::Result<DataDir> {
    if is_in_use(dir)? {
        return Ok(DataDir { is_in_use: true, ..DataDir::default() });
    }
    let raft = dir.join("raft");
    if !raft.try_exists()? {
        if dir.join("identity").is_file() {
            return Err(io::Error::other("this is raft/; the data directory is its parent"));
        }
        return Ok(DataDir::default());
    }
    let entries = fs::read_dir(&raft)?;
    let ignored = match original_data::check(dir) {
        Ok(warning) => warning,
        Err(error) => return Ok(refused(format!("{error:#}"))),
    };
    let disk = copy(entries, COPY_BYTES_MAX)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let (started, mut repairs) =
        capture(LevelFilter::ERROR, || runtime.block_on(trial_start(&disk)));
    repairs.extend(ignored);
    Ok(match started {
        Ok(info) => stopped(&raft, info, repairs),
        Err(error) => refused(describe(&error, &*disk, &raft)),
    })
}

/// Reads the members and the end of the log of a stopped server from a copy in memory.
///
/// # Errors
/// If the server runs, has never been a member, or has a log that cannot be read.
pub fn read_log(dir: &Path) -> anyhow::Result<DataDir> {
    anyhow::ensure!(!is_in_use(dir)?, "an agent is using the directory; stop it first");
    let raft = dir.join("raft");
    anyhow::ensure!(raft.try_exists()?, "it has no raft/, so it is no server's data directory");
    original_data::check(dir)?;
    let disk = copy(fs::read_dir(&raft)?, u64::MAX)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let inspect = || runtime.block_on(Consensus::inspect(&Config::default(), Arc::clone(&disk)));
    let (info, repairs) = capture(LevelFilter::ERROR, inspect);
    let info = info.map_err(|error| anyhow::anyhow!(describe(&error, &*disk, &raft)))?;
    Ok(stopped(&raft, info, repairs))
}

/// Returns the state that a recovery would give a stopped server, from a copy in memory.
///
/// # Errors
/// If its log cannot be read or applied.
pub fn read_state(dir: &Path) -> anyhow::Result<server::Survivor> {
    let disk = copy(fs::read_dir(dir.join("raft"))?, u64::MAX)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    Ok(capture(LevelFilter::ERROR, || runtime.block_on(Box::pin(server::replay(disk)))).0?)
}

/// Returns whether a data directory without an identity has a log with an entry, or one that can't be read.
pub fn has_log(dir: &Path) -> bool {
    let log = std::fs::read_dir(dir.join(LOG_DIR));
    log.is_ok_and(|mut files| files.next().is_some())
        && !earlier::has_partial_log(dir)
        && !has_unused_log(dir)
}

/// The most bytes of a log that has never had an entry.
const UNUSED_BYTES_MAX: u64 = 256 << 20;

/// Returns whether a server has made its log, and has never been a member. Without members it can't have voted to any effect.
fn has_unused_log(dir: &Path) -> bool {
    let inspect = || {
        let disk = copy(fs::read_dir(dir.join("raft")).ok()?, UNUSED_BYTES_MAX).ok()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().ok()?;
        let inspect = || runtime.block_on(Consensus::inspect(&Config::default(), disk));
        let (info, repairs) = capture(LevelFilter::ERROR, inspect);
        info.err().filter(|_| repairs.is_empty())
    };
    matches!(original_data::check(dir), Ok(None)) && matches!(inspect(), Some(StartError::Unused))
}

fn stopped(raft: &Path, info: DirectoryInfo, repairs: Vec<String>) -> DataDir {
    let members = info.members.into_iter();
    let members = members.map(|peer| Peer { id: peer.id, name: peer.name, address: peer.address });
    DataDir {
        is_in_use: false,
        refusal: None,
        repairs,
        id: info.id,
        members: members.collect(),
        last_entry: (info.last_log_term, info.last_log_index),
        fenced: info.fenced,
        lost_tail: info.lost_tail,
        gap: info.gap.as_ref().map(consensus::describe_gap),
        has_peers_file: raft.join("peers.json").exists(),
    }
}

/// Returns the text of an error about the copy, with the path of the real directory.
fn describe(error: &StartError, copy: &dyn Disk, raft: &Path) -> String {
    error.to_string().replacen(&copy.location(), &raft.to_string_lossy(), 1)
}

fn copy(entries: fs::ReadDir, bytes_max: u64) -> io::Result<Arc<dyn Disk>> {
    let mut files = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_file()
            && !consensus::is_unread(&entry.file_name().to_string_lossy())
        {
            files.push((entry.metadata()?.len(), entry));
        }
    }
    if files.iter().map(|(length, _)| length).sum::<u64>() > bytes_max {
        return Err(io::Error::other(format!("raft/ is larger than {} GiB", bytes_max >> 30)));
    }
    let disk = MemoryDisk::new();
    let mut buffer = vec![0; 1 << 20];
    for (length, entry) in files {
        let mut source = File::open(entry.path())?.take(length);
        let target = disk.create(&entry.file_name().to_string_lossy())?;
        while let count @ 1.. = source.read(&mut buffer)? {
            target.write_at(target.len()?, &buffer[..count])?;
        }
    }
    Ok(Arc::new(disk))
}

async fn trial_start(disk: &Arc<dyn Disk>) -> Result<DirectoryInfo, StartError> {
    let config = Config::default();
    // This comes first, because a sole voter extends its log when it starts.
    let info = match Consensus::inspect(&config, Arc::clone(disk)).await {
        Err(StartError::Members(_) | StartError::Unused) => DirectoryInfo::default(),
        result => result?,
    };
    let start =
        Consensus::start(config, Arc::clone(disk), Box::new(Discard), Arc::new(NoTransport));
    Box::pin(start).await?.shutdown().await;
    Ok(info)
}

/// A state machine without state. Raft verifies the checksums of what it passes in.
struct Discard;

impl StateMachine for Discard {
    fn apply(&mut self, batch: Vec<Committed>) -> ApplyFuture<'_> {
        let responses: Vec<_> = batch.iter().map(|_| Box::new(()) as ApplyResponse).collect();
        Box::pin(std::future::ready(Ok(responses)))
    }

    fn view(&mut self) -> Option<Box<dyn StateView>> {
        None
    }

    fn install(&mut self, source: &mut dyn io::Read) -> Result<(), MachineError> {
        io::copy(source, &mut io::sink())
            .map(drop)
            .map_err(|error| MachineError::new(error.to_string()))
    }
}
