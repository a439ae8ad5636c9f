//! What a driver tells the state machine: the answers of the servers, and what its own command has done.

use std::collections::{BTreeMap, BTreeSet};

use crate::plan::{Plan, Server};

/// What our servers do, according to their log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Phase {
    /// They wait for the old state, and acknowledge no write.
    Awaiting,
    /// They acknowledge writes.
    Serving,
    /// Their state is final, for the old servers.
    HandedBack,
}

/// The takeover entry of our log. A log without one is serving, with index 0 and no plan.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Entry {
    /// What our servers do.
    pub phase: Phase,
    /// The index for a check-and-set; 0 until the log has the entry.
    pub index: u64,
    /// Whether a snapshot was restored while they waited.
    pub is_restored: bool,
    /// The plan that was committed with it.
    pub plan: Option<Plan>,
}

/// What one of HashiCorp's servers says about its log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Log {
    /// Whether it leads.
    pub is_leader: bool,
    /// Its current term.
    pub term: u64,
    /// The term of its last entry.
    pub last_term: u64,
    /// The index up to which it knows the log to be committed. A restart resets it.
    pub committed: u64,
    /// Whether its state has all of that.
    pub has_applied: bool,
    /// The ids of the voters in its latest configuration.
    pub voters: BTreeSet<String>,
}

/// Statistics that lack a value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the server's Raft statistics have no valid {0}")]
pub struct LogError(pub &'static str);

impl Log {
    /// Reads `Stats.raft` of `/v1/agent/self`, which is the result of `Raft.Stats` in `api.go` of `hashicorp/raft`.
    ///
    /// # Errors
    /// If a value is missing or malformed.
    pub fn parse(raft: &BTreeMap<String, String>) -> Result<Self, LogError> {
        let text = |name| raft.get(name).ok_or(LogError(name));
        let number = |name| text(name)?.parse::<u64>().map_err(|_| LogError(name));
        // As in `[{Suffrage:Voter ID:a Address:10.0.0.1:8300} {Suffrage:Nonvoter ID:b Address:10.0.0.2:8300}]`.
        let voters = text("latest_configuration")?.split("{Suffrage:Voter ID:").skip(1);
        let voters = voters.map(|it| it.split_once(" Address:").map(|(id, _)| id.to_owned()));
        let committed = number("commit_index")?;
        Ok(Self {
            is_leader: text("state")? == "Leader",
            term: number("term")?,
            last_term: number("last_log_term")?,
            committed,
            // An entry counts as applied as soon as it is queued for the state machine.
            has_applied: number("applied_index")? >= committed && number("fsm_pending")? == 0,
            voters: voters.collect::<Option<_>>().ok_or(LogError("latest_configuration"))?,
        })
    }
}

/// What is at the address of an old server.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Seen {
    /// HashiCorp's program.
    Old(Log),
    /// One of our servers.
    Ours {
        /// Its own copy of the entry, which may be outdated. Until its log has one, that has the plan of its ticket.
        entry: Box<Entry>,
        /// The term of the directory that it has staged, or 0.
        staged_term: u64,
    },
    /// The RPC port accepts connections, and no more is known.
    Listening,
    /// The RPC port accepts no connection.
    Silent,
    /// Like [`Self::Silent`], and the host is known to have HashiCorp's Raft directory and no ticket.
    Released,
}

/// What the operator has asked for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Goal {
    /// Our servers serve.
    #[default]
    Takeover,
    /// HashiCorp's servers serve.
    Back,
    /// A way back is called off.
    Cancel,
}

/// The flags of one command, and what it has done. [`Step::complete`](crate::Step::complete) keeps the latter, which is not stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Run {
    /// What the operator has asked for.
    pub goal: Goal,
    /// Whether the command can run scripts on the old servers' hosts.
    pub can_fence: bool,
    /// Whether the operator states that the old servers can't start, or for [`Goal::Cancel`] that they have not run.
    pub is_fenced: bool,
    /// Whether the operator accepts a snapshot that the old leader can't confirm.
    pub trusts_snapshot: bool,
    /// When the command began, in milliseconds since 1970.
    pub began_ms: u64,
    pub(crate) is_checked: bool,
    pub(crate) has_asked: bool,
    pub(crate) has_finished: bool,
    pub(crate) has_unfenced: bool,
    pub(crate) has_read_tickets: bool,
    /// The commit index of the snapshot that it has restored.
    pub(crate) restored: Option<u64>,
    /// The ways back, by their terms, for which it has saved our state and written a directory.
    pub(crate) saved_term: Option<u64>,
    pub(crate) written_term: Option<u64>,
    /// The ids of the hosts whose replacement it has begun.
    pub(crate) replaced: BTreeSet<String>,
    /// The ids of our servers that have passed their trial.
    pub(crate) tried: BTreeSet<String>,
}

impl Run {
    /// Returns a command that has done nothing, and has no flags.
    pub fn new(goal: Goal, began_ms: u64) -> Self {
        Self { goal, began_ms, ..Self::default() }
    }

    /// Forgets what the command has done for a takeover that another has replaced.
    pub(crate) fn forget_takeover(&mut self) {
        self.is_checked &= self.goal == Goal::Takeover;
        (self.has_finished, self.has_unfenced, self.has_read_tickets) = (false, false, false);
        (self.restored, self.saved_term, self.written_term) = (None, None, None);
        self.replaced.clear();
        self.tried.clear();
    }

    /// Whether the next step can depend on [`Observations::entry`].
    ///
    /// If not, the driver must not wait for it: the old leader steps down soon after its followers have been killed.
    pub fn needs_entry(&self, plan: &Plan) -> bool {
        plan.is_in_place || !self.has_asked || plan.stage != crate::Stage::Checked
    }
}

/// One look at both sides.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Observations {
    /// The command that looks.
    pub run: Run,
    /// The entry as the leader of our servers confirms it, or `None` if no leader does.
    pub entry: Option<Entry>,
    /// The old servers by id. One that is missing counts as [`Seen::Listening`], from which nothing follows.
    ///
    /// With new machines only the leader is asked for its log, and an address that one of ours has taken is [`Seen::Silent`].
    pub servers: BTreeMap<String, Seen>,
    /// Whether client agents have been served since "serving", or there are none.
    pub clients_served: bool,
}

impl Observations {
    /// Whether this command has made the plan, and has not yet asked for a server to be killed.
    pub(crate) fn is_new(&self) -> bool {
        self.run.goal == Goal::Takeover && self.run.is_checked && !self.run.has_asked
    }

    pub(crate) fn of(&self, server: &Server) -> &Seen {
        self.servers.get(&server.id).unwrap_or(&Seen::Listening)
    }

    pub(crate) fn log(&self, server: &Server) -> Option<&Log> {
        if let Seen::Old(log) = self.of(server) { Some(log) } else { None }
    }

    /// Returns the copy of the entry that our server at this address has.
    pub(crate) fn copy(&self, server: &Server) -> Option<&Entry> {
        if let Seen::Ours { entry, .. } = self.of(server) { Some(entry) } else { None }
    }

    /// Whether HashiCorp's program may be running there.
    pub(crate) fn may_run(&self, server: &Server) -> bool {
        matches!(self.of(server), Seen::Old(_) | Seen::Listening)
    }

    /// Whether the host is known to have HashiCorp's directory.
    pub(crate) fn is_theirs(&self, server: &Server) -> bool {
        matches!(self.of(server), Seen::Old(_) | Seen::Released)
    }
}
