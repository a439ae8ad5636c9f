//! The exchange of a server's Raft directory with that of HashiCorp's program; `docs/internals/data-directory.md` has the files.
//!
//! An exchange is two renames. The incoming directory has a name of its own before the first, so that a start can finish it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use data_dir::layout::{HISTORY_DIR, LOG_DIR};
use platform::file::{Readers, replace};
use takeover::ticket::Ticket;

use super::guards;

/// HashiCorp's database. A directory of this name keeps their program from starting.
const DATABASE: &str = "raft.db";

/// In our directory, until its log has its first members.
const FIRST_START: &str = "takeover-new";

/// In our directory, once the server has seen its cluster serve.
const SERVED: &str = "takeover-served";

/// Our directory during the takeover, and theirs during a release.
const OURS_INCOMING: &str = "raft.taking";
const THEIRS_INCOMING: &str = "raft.releasing";

/// HashiCorp's servers since 1.16 refuse to start if the time in this file is a week ago.
const LAST_SEEN: &str = "server_metadata.json";

/// The Raft directories in a server's data directory.
#[derive(Debug, Clone)]
pub(crate) struct RaftDirectories(pub(crate) PathBuf);

/// Treats a missing file as done.
fn if_present(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to).map_err(|error| {
        let from = from.display();
        let to = to.display();
        io::Error::new(error.kind(), format!("cannot rename {from} to {to}: {error}"))
    })
}

impl RaftDirectories {
    /// Returns the directory that a server uses.
    pub(crate) fn current(&self) -> PathBuf {
        self.0.join(LOG_DIR)
    }

    /// Returns where HashiCorp's directory is kept after a takeover.
    pub(crate) fn kept(&self, id: &str) -> PathBuf {
        self.0.join(format!("raft.hashicorp-{id}"))
    }

    /// Returns where ours is kept after a release.
    pub(crate) fn released(&self, id: &str) -> PathBuf {
        self.0.join(format!("raft.released-{id}"))
    }

    /// Returns the directory that is prepared for the way back.
    pub(crate) fn staged(&self) -> PathBuf {
        self.0.join("raft.staged")
    }

    /// Returns the ticket with which the current directory was made.
    pub(crate) fn used_ticket(&self) -> io::Result<Option<Ticket>> {
        Ticket::load(&self.current()).map_err(io::Error::other)
    }

    /// Returns whether a process has HashiCorp's database open. Bolt locks it with `flock`.
    pub(crate) fn is_in_use(&self) -> bool {
        let database = File::open(self.current().join(DATABASE));
        database.is_ok_and(|file| matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock)))
    }

    /// Keeps HashiCorp's program from starting with an empty state beside ours.
    pub(crate) fn fence(&self) -> io::Result<()> {
        let fence = self.current().join(DATABASE);
        if !fence.try_exists()? {
            fs::create_dir(fence)?;
        }
        sync(&self.current())
    }

    /// Sets HashiCorp's directory aside, and puts an empty one of ours in its place.
    pub(crate) fn take(&self, ticket: &Ticket) -> io::Result<()> {
        let incoming = self.0.join(OURS_INCOMING);
        data_dir::create_private(&incoming.join(DATABASE)).map_err(io::Error::other)?;
        replace(&incoming.join(FIRST_START), b"", Readers::Owner)?;
        replace(&incoming.join(Ticket::FILE), ticket.to_json().as_bytes(), Readers::Owner)?;
        sync(&self.0)?;
        rename(&self.current(), &self.kept(&ticket.id))?;
        rename(&incoming, &self.current())?;
        sync(&self.0)
    }

    /// Sets the directory of a stopped server aside, and puts this one of HashiCorp's in its place.
    pub(crate) fn release(&self, successor: &Path) -> io::Result<()> {
        rename(successor, &self.0.join(THEIRS_INCOMING))?;
        sync(&self.0)?;
        self.finish_release()
    }

    fn finish_release(&self) -> io::Result<()> {
        let current = self.current();
        for file in [Ticket::FILE, guards::FILE, LAST_SEEN] {
            if_present(fs::remove_file(self.0.join(file)))?;
        }
        if current.try_exists()? {
            // The journal belongs to this log, and not to that of a later takeover.
            if_present(rename(&self.0.join(HISTORY_DIR), &current.join(HISTORY_DIR)))?;
            let now = || jiff::Timestamp::now().as_millisecond().to_string();
            let id = self.used_ticket()?.map_or_else(now, |ticket| ticket.id);
            rename(&current, &self.released(&id))?;
        }
        rename(&self.0.join(THEIRS_INCOMING), &current)?;
        sync(&self.0)
    }

    /// Finishes an exchange that a crash has interrupted.
    pub(crate) fn recover(&self) -> io::Result<()> {
        let ours = self.0.join(OURS_INCOMING);
        if self.0.join(THEIRS_INCOMING).try_exists()? {
            self.finish_release()
        } else if !ours.try_exists()? {
            Ok(())
        } else if self.current().try_exists()? {
            fs::remove_dir_all(ours)
        } else {
            rename(&ours, &self.current()).and_then(|()| sync(&self.0))
        }
    }

    /// Returns whether the log has never had members.
    pub(crate) fn is_first_start(&self) -> io::Result<bool> {
        self.current().join(FIRST_START).try_exists()
    }

    /// Records that the log has its members. If it is lost from now on, the server needs another id.
    pub(crate) fn record_start(&self) -> io::Result<()> {
        fs::remove_file(self.current().join(FIRST_START))?;
        sync(&self.current())
    }

    /// Returns whether the server has seen its cluster serve.
    pub(crate) fn has_served(&self) -> io::Result<bool> {
        self.current().join(SERVED).try_exists()
    }

    pub(crate) fn record_service(&self) -> io::Result<()> {
        replace(&self.current().join(SERVED), b"", Readers::Owner)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use takeover::ticket::Voter;

    use super::*;

    /// Returns the data directory of one of HashiCorp's servers, with a ticket for the server `s1` at 127.0.0.1:8300.
    pub(crate) fn with_ticket() -> (tempfile::TempDir, RaftDirectories, Ticket) {
        let root = tempfile::tempdir().unwrap();
        let voter = |n| Voter {
            id: format!("id-{n}"),
            name: format!("s{n}"),
            address: format!("127.0.0.{n}:8300"),
        };
        let ticket = Ticket {
            id: "t1".to_owned(),
            plan: "{}".to_owned(),
            voters: Vec::from([1, 2, 3].map(voter)),
            token_sha256: Ticket::hash_token(b"root"),
        };
        fs::create_dir(root.path().join("raft")).unwrap();
        fs::write(root.path().join("raft/raft.db"), "theirs").unwrap();
        fs::write(root.path().join(Ticket::FILE), ticket.to_json()).unwrap();
        let directories = RaftDirectories(root.path().to_owned());
        (root, directories, ticket)
    }

    fn names(directory: &Path) -> Vec<String> {
        let name =
            |entry: io::Result<fs::DirEntry>| entry.unwrap().file_name().into_string().unwrap();
        let mut names = Vec::from_iter(directory.read_dir().unwrap().map(name));
        names.sort();
        names
    }

    #[test]
    fn a_start_finishes_an_interrupted_takeover() {
        for is_set_aside in [false, true] {
            let (root, directories, ticket) = with_ticket();
            directories.take(&ticket).unwrap();
            fs::rename(directories.current(), root.path().join(OURS_INCOMING)).unwrap();
            if !is_set_aside {
                fs::rename(directories.kept("t1"), directories.current()).unwrap();
            }
            directories.recover().unwrap();
            assert!(!root.path().join(OURS_INCOMING).exists());
            assert_eq!(directories.current().join(DATABASE).is_dir(), is_set_aside);
            assert_eq!(directories.used_ticket().unwrap(), is_set_aside.then_some(ticket));
        }
    }

    #[test]
    fn a_release_ends_the_same_wherever_it_is_interrupted() {
        for renames in 1..=3 {
            let (root, directories, ticket) = with_ticket();
            directories.take(&ticket).unwrap();
            fs::create_dir(root.path().join(HISTORY_DIR)).unwrap();
            let steps = [
                ("raft.hashicorp-t1", THEIRS_INCOMING),
                ("history", "raft/history"),
                ("raft", "raft.released-t1"),
            ];
            for (from, to) in &steps[..renames] {
                fs::rename(root.path().join(from), root.path().join(to)).unwrap();
            }
            directories.recover().unwrap();
            assert_eq!(names(root.path()), ["raft", "raft.released-t1"], "{renames}");
            assert_eq!(fs::read(root.path().join("raft/raft.db")).unwrap(), b"theirs");
            assert!(directories.released("t1").join(HISTORY_DIR).is_dir());
        }
    }

    #[test]
    fn a_locked_database_is_in_use() {
        let (root, directories, _) = with_ticket();
        assert!(!directories.is_in_use());
        let database = File::open(root.path().join("raft/raft.db")).unwrap();
        database.lock().unwrap();
        assert!(directories.is_in_use());
    }
}
