//! The directory in which a takeover keeps its progress and the last snapshot of the old servers.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::PathBuf;

use anyhow::{Context as _, Result, anyhow};
use platform::file::{Readers, replace};
use serde::{Deserialize, Serialize};

use super::freeze::{Server, Servers, names};
use crate::command::snapshot::printable;
use crate::flags::{Flag, Parsed, flags};

flags! {
    /// Flag for the directory of a takeover.
    struct DirFlag {
        /// Directory for the progress and the snapshots of the takeover. [default: consul-takeover]
        dir: Option<String> as "dir",
    }
}

pub(super) const DIR: &[Flag] = DirFlag::TABLE;

/// The advice before old servers are started. While they have no quorum, a new server with a copied `retry_join` enters their pool.
const UNJOIN: &str = "If a client lists a new server as alive, first kill the new ones, and wait until none is: 0.7.1 would make them voters.";

/// The last step that is complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Stage {
    /// The way back is written, so the next takeover begins afresh.
    HandedBack,
    Checked,
    Saved,
    /// From here the new servers may have taken writes.
    Restored,
    Joined,
    Done,
}

/// A takeover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) stage: Stage,
    /// Whether old followers were seen running while the new servers were in use.
    pub(super) was_split: bool,
    /// Whether the old leader could not confirm, at the last look, that its snapshot is still the last state.
    pub(super) is_in_doubt: bool,
    pub(super) datacenter: String,
    /// The datacenter that manages the ACLs, if it is another.
    pub(super) primary: Option<String>,
    /// The value of `-from`.
    pub(super) from: String,
    pub(super) servers: Servers,
    /// The new servers, once the takeover is complete.
    pub(super) successors: Vec<Server>,
    /// The gossip addresses to join, in the order of the attempts.
    pub(super) lan: Vec<String>,
    pub(super) wan: Vec<String>,
}

impl Plan {
    /// Whether a member is one of the old servers, or of the clients to join.
    pub(super) fn is_old(&self, member: &client::Member) -> bool {
        let is_contact = |contact: &std::net::SocketAddr| {
            member.addr.parse() == Ok(contact.ip()) && member.port == contact.port()
        };
        self.servers.all().any(|old| old.name == member.name)
            || self.lan.iter().flat_map(|it| it.parse()).any(|it| is_contact(&it))
    }

    /// Whether a new server lists members of the old pool.
    pub(super) async fn has_joined(&self, server: &client::Client) -> Result<bool> {
        let members = server.agent_members(false).await.context("Error asking the new server")?;
        Ok(members.iter().any(|it| self.is_old(it)))
    }

    /// Says where things stand, and how to go on or back.
    pub(super) fn standing(&self) -> String {
        let followers = names(&self.servers.followers);
        let standing = match self.stage {
            Stage::Done if self.was_split => format!(
                "The takeover has ended, but {followers} have run beside the new ones, and may have acknowledged writes that these \
                 lack. Kill any that still runs, and keep the raft directories of {} until you have checked that.",
                names(self.servers.all())
            ),
            Stage::Joined if self.was_split => format!(
                "The new servers are in use, but {followers} have run meanwhile, and may have acknowledged writes that the new ones lack. \
                 While they have a quorum, save their state with 'consul snapshot save', and compare it with 'consul snapshot diff -live'. Then \
                 kill all old servers, keep their raft directories, and repeat this command."
            ),
            Stage::Saved | Stage::Restored if self.is_in_doubt => format!(
                "{} doesn't confirm that nothing was written since the snapshot. Start all old servers and begin again, unless you have put \
                 the new ones to use by hand. {UNJOIN} Only if {followers} have not run since then, go on with -trust-snapshot.",
                printable(&self.servers.leader.name)
            ),
            Stage::HandedBack => "The way back from the last takeover is written, and valid unless our servers have run since. Once the old servers run from it, this command can begin again.".to_owned(),
            Stage::Checked => format!("Nothing has moved. Start any old server that is stopped: then this command can begin again. {UNJOIN}"),
            Stage::Saved => format!(
                "The old servers are frozen and saved. To go on, repeat this command. To go back, start {followers}, unless you have put \
                 the new servers to use by hand. {UNJOIN}"
            ),
            Stage::Restored => format!(
                "The new servers have the state, and may have joined the old pool. To go on, repeat this command. To go back while 'consul members' on \
                 a new server lists no old agent, start {followers}; otherwise use 'consul migrate back'."
            ),
            Stage::Joined => "The new servers are in use. Don't start the old ones. To finish, repeat this command; to go back, use 'consul migrate back'.".to_owned(),
            Stage::Done => format!(
                "The takeover is complete. Move the raft directories of {} away, and let every agent's retry_join reach the new servers before it restarts.",
                names(self.servers.all())
            ),
        };
        match self.primary.as_deref().filter(|_| self.stage == Stage::Done) {
            Some(primary) => format!(
                "{standing}\nNow restart the new servers, one at a time, with primary_datacenter = \"{}\". Until then, tokens that are revoked there stay valid here.",
                printable(primary)
            ),
            None => standing,
        }
    }
}

/// The directory.
pub(super) struct Journal(pub(super) PathBuf);

impl Journal {
    pub(super) fn of(parsed: &Parsed) -> Self {
        Self(DirFlag::read(parsed).dir.unwrap_or_else(|| "consul-takeover".to_owned()).into())
    }

    pub(super) fn failed(&self, error: impl std::fmt::Display) -> anyhow::Error {
        anyhow!("Error in {}: {error}", self.0.display())
    }

    /// Returns the error for a command about another cluster than that of `plan`.
    pub(super) fn is_for_another(&self, plan: &Plan, why: impl std::fmt::Display) -> anyhow::Error {
        let (datacenter, servers) = (printable(&plan.datacenter), names(plan.servers.all()));
        self.failed(format_args!(
            "this is the takeover of {datacenter} from {servers}, but {why}. Each datacenter needs a -dir of its own"
        ))
    }

    /// Checks that a server of ours is in the datacenter of `plan`.
    pub(super) fn check_datacenter(&self, plan: &Plan, datacenter: &str) -> Result<()> {
        if datacenter == plan.datacenter {
            return Ok(());
        }
        Err(self
            .is_for_another(plan, format_args!("the new servers are in {}", printable(datacenter))))
    }

    /// Checks that one of these servers has made the takeover. Another cluster may have the same datacenter name.
    pub(super) fn check_successors(&self, plan: &Plan, servers: &[Server]) -> Result<()> {
        let is_listed = |successor: &Server| servers.iter().any(|it| it.id == successor.id);
        if plan.successors.is_empty() || plan.successors.iter().any(is_listed) {
            return Ok(());
        }
        Err(self.is_for_another(plan, "none of these new servers has made it"))
    }

    /// Creates the directory, and keeps a second command out of it while the result lives.
    pub(super) fn lock(&self) -> Result<File> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.0)
            .map_err(|it| self.failed(it))?;
        let lock = self.open("lock")?;
        lock.try_lock()
            .map(|()| lock)
            .map_err(|_| self.failed("another command is using this directory"))
    }

    /// Opens or creates a file that only its owner can read.
    pub(super) fn open(&self, name: &str) -> Result<File> {
        let mut options = OpenOptions::new();
        options
            .read(true)
            .write(true)
            .create(true)
            .mode(0o600)
            .open(self.0.join(name))
            .map_err(|it| self.failed(it))
    }

    pub(super) fn load(&self) -> Result<Option<Plan>> {
        match fs::read(self.0.join("plan.json")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => serde_json::from_slice(&read.map_err(|it| self.failed(it))?)
                .map_err(|it| self.failed(it)),
        }
    }

    pub(super) fn advance(&self, plan: &mut Plan, stage: Stage) -> Result<()> {
        plan.stage = stage;
        self.save(plan)
    }

    /// Returns the Raft directory for HashiCorp's servers.
    pub(super) fn way_back(&self) -> PathBuf {
        self.0.join("raft")
    }

    /// Removes an outdated one, which could be copied by mistake.
    pub(super) fn discard_way_back(&self) -> Result<()> {
        match fs::remove_dir_all(self.way_back()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(self.failed(error)),
            _ => Ok(()),
        }
    }

    pub(super) fn save(&self, plan: &Plan) -> Result<()> {
        let json = serde_json::to_vec_pretty(plan).map_err(|it| self.failed(it))?;
        replace(&self.0.join("plan.json"), &json, Readers::Owner).map_err(|it| self.failed(it))
    }
}
