//! The way back in place: a server stages a Raft directory for HashiCorp's program, and then leaves its place to it.

use std::fmt;
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::{Directories, HandoverError, Successor};
use futures::future::BoxFuture;
use model::takeover::Phase;
use rpc::ByteStream;
use server::Server;
use takeover::raft_directory;
use takeover::ticket::Voter;
use telemetry::logging::print_notice;
use tokio::sync::{Mutex, mpsc, oneshot};

use super::raft_directories::RaftDirectories;

/// The size of the largest snapshot that is staged, compressed.
const ARCHIVE_BYTES_MAX: u64 = 16 << 30;

/// The implementation of `/v1/agent/takeover` on a server.
pub struct Handover {
    directories: RaftDirectories,
    server: Arc<Server>,
    releases: mpsc::Sender<Release>,
    /// Held during a staging or a release.
    turn: Mutex<()>,
}

/// A request to the main loop to stop the server, and then to [`finish`](Release::finish) this.
pub struct Release {
    directories: RaftDirectories,
    server: Arc<Server>,
    successor: Successor,
    reply: oneshot::Sender<Result<(), HandoverError>>,
}

fn failed(error: io::Error) -> HandoverError {
    HandoverError::Failed(format!("cannot hand the Raft directory over: {error}"))
}

fn stopping() -> HandoverError {
    HandoverError::Failed("the agent is stopping".to_owned())
}

fn require_handed_back(phase: Phase) -> Result<(), HandoverError> {
    if phase == Phase::HandedBack {
        return Ok(());
    }
    Err(HandoverError::Refused(format!(
        "the state is not handed back: as far as this server knows, its cluster {}",
        phase.description()
    )))
}

fn list(directories: &RaftDirectories) -> io::Result<Directories> {
    let ticket = directories.used_ticket()?.map(|ticket| ticket.id);
    let has_kept = ticket.as_ref().map(|id| directories.kept(id).try_exists()).transpose()?;
    let staged = raft_directory::inspect(&directories.staged())?;
    Ok(Directories { ticket, has_kept: has_kept == Some(true), staged })
}

/// Returns the path of the successor, unless this server knows that it lacks acknowledged writes.
fn choose(
    directories: &RaftDirectories,
    phase: Phase,
    successor: Successor,
) -> Result<PathBuf, HandoverError> {
    let Directories { ticket, has_kept, staged } = list(directories).map_err(failed)?;
    let refusal = match successor {
        Successor::Staged(term) => {
            require_handed_back(phase)?;
            if staged.is_some_and(|(staged, _)| staged == term) {
                return Ok(directories.staged());
            }
            format!("this server has not staged a directory with the term {term}")
        }
        Successor::Kept
            if phase == Phase::Serving || directories.has_served().map_err(failed)? =>
        {
            "this cluster has served, so a directory from before the takeover lacks its writes"
                .to_owned()
        }
        Successor::Kept => match ticket.filter(|_| has_kept) {
            Some(id) => return Ok(directories.kept(&id)),
            None => "this server has no directory from before the takeover".to_owned(),
        },
    };
    Err(HandoverError::Refused(refusal))
}

/// Like [`choose`], with what a server knows now.
fn choose_for(
    server: &Server,
    directories: &RaftDirectories,
    successor: Successor,
) -> Result<PathBuf, HandoverError> {
    // After a crash, a server may not know how much of its log was committed.
    if server.takeover().modify_index == 0
        && server.phase() == Phase::Awaiting
        && server.status().log.last_log_term > 0
    {
        let why = "this server has entries of a leader that it has not applied; start a majority of the new servers";
        return Err(HandoverError::Refused(why.to_owned()));
    }
    choose(directories, server.phase(), successor)
}

/// Stores an upload in a file without a name.
fn receive(directory: &Path, mut archive: ByteStream) -> io::Result<File> {
    let mut file = tempfile::tempfile_in(directory)?;
    let mut size = 0;
    while let Some(chunk) = archive.blocking_next() {
        let chunk = chunk.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        size += chunk.len() as u64;
        if size > ARCHIVE_BYTES_MAX {
            let reason = format!("it has more than {ARCHIVE_BYTES_MAX} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        file.write_all(&chunk)?;
    }
    file.rewind()?;
    Ok(file)
}

impl fmt::Debug for Handover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handover").finish_non_exhaustive()
    }
}

impl Handover {
    /// Returns the handover of the server in the data directory `dir`.
    pub fn new(dir: &Path, server: Arc<Server>, releases: mpsc::Sender<Release>) -> Self {
        Self {
            directories: RaftDirectories(dir.to_owned()),
            server,
            releases,
            turn: Mutex::new(()),
        }
    }
}

impl api::Handover for Handover {
    fn directories(&self) -> Result<Directories, HandoverError> {
        list(&self.directories).map_err(failed)
    }

    fn stage(
        &self,
        term: u64,
        servers: Vec<(String, SocketAddr)>,
        archive: ByteStream,
    ) -> BoxFuture<'_, Result<(), HandoverError>> {
        let voter = |(id, address): (String, SocketAddr)| Voter {
            id,
            name: String::new(),
            address: address.to_string(),
        };
        let voters = Vec::from_iter(servers.into_iter().map(voter));
        let directories = self.directories.clone();
        let write = move || {
            let snapshot = receive(&directories.0, archive)?;
            directories.fence()?;
            raft_directory::write(&directories.staged(), snapshot, &voters, term)
        };
        Box::pin(async move {
            let _turn = self.turn.lock().await;
            require_handed_back(self.server.phase())?;
            match tokio::task::spawn_blocking(write).await.map_err(|_| stopping())? {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    Err(HandoverError::Invalid(format!("cannot stage this snapshot: {error}")))
                }
                written => written.map_err(failed),
            }
        })
    }

    fn release(&self, successor: Successor) -> BoxFuture<'_, Result<(), HandoverError>> {
        Box::pin(async move {
            let _turn = self.turn.lock().await;
            choose_for(&self.server, &self.directories, successor)?;
            let directories = self.directories.clone();
            let server = Arc::clone(&self.server);
            let (reply, response) = oneshot::channel();
            let release = Release { directories, server, successor, reply };
            self.releases.send(release).await.map_err(|_| stopping())?;
            response.await.map_err(|_| stopping())?
        })
    }
}

impl fmt::Debug for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Release").finish_non_exhaustive()
    }
}

impl Release {
    /// Exchanges the directories of the stopped server, responds, and returns whether it has succeeded.
    pub fn finish(self) -> bool {
        let Self { directories, server, successor, reply } = self;
        // The phase may have changed while the server stopped.
        let released = choose_for(&server, &directories, successor)
            .and_then(|chosen| directories.release(&chosen).map_err(failed));
        print_notice(&match &released {
            Ok(()) => format!(
                "==> Released {}; start HashiCorp's program",
                directories.current().display()
            ),
            Err(
                HandoverError::Invalid(why)
                | HandoverError::Refused(why)
                | HandoverError::Failed(why),
            ) => format!("==> Agent stopped without a release: {why}"),
        });
        let is_released = released.is_ok();
        // The client may have disconnected.
        let _ = reply.send(released);
        is_released
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft_directories::tests::with_ticket;

    #[test]
    fn no_directory_is_released_that_lacks_writes() {
        let (_root, directories, ticket) = with_ticket();
        directories.take(&ticket).unwrap();
        std::fs::create_dir_all(directories.staged().join("snapshots/7-90-1")).unwrap();
        let kept = Some(directories.kept("t1"));
        let staged = Some(directories.staged());
        for (phase, successor, expected) in [
            (Phase::Awaiting, Successor::Kept, kept.clone()),
            (Phase::HandedBack, Successor::Kept, kept),
            (Phase::Serving, Successor::Kept, None),
            (Phase::Awaiting, Successor::Staged(7), None),
            (Phase::Serving, Successor::Staged(7), None),
            (Phase::HandedBack, Successor::Staged(7), staged),
            (Phase::HandedBack, Successor::Staged(8), None),
        ] {
            let chosen = choose(&directories, phase, successor);
            assert_eq!(chosen.ok(), expected, "{phase} {successor:?}");
        }
        directories.record_service().unwrap();
        let outdated = choose(&directories, Phase::HandedBack, Successor::Kept);
        std::assert_matches!(outdated, Err(HandoverError::Refused(_)));
    }
}
