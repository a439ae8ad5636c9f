//! What the state machine tells its driver to do.

use std::fmt;

use crate::observations::{Entry, Phase, Run};
use crate::plan::{Plan, Server, Stage, names};
use crate::standing::Situation;

/// One action. Each can be repeated, and is harmless if it arrives late.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Step {
    /// Nothing but [`Step::complete`], which changes the plan.
    Record(Box<Plan>),
    /// Run the checks of a takeover, and replace the plan with a new one that has a new id.
    Check,
    /// Run the checks of the way back.
    CheckBack,
    /// Change the entry, if it still has this index. If it hasn't, the step is not complete.
    Commit {
        /// The new phase.
        phase: Phase,
        /// The new plan.
        plan: Box<Plan>,
        /// The index of the entry.
        cas: u64,
    },
    /// Ask the operator to kill these old servers.
    AskToKill(Vec<Server>),
    /// Write the ticket with the current plan on this host, and replace HashiCorp's program with ours. The step is complete once
    /// that has begun.
    Replace(Server),
    /// Let our server on this host try its certificates and keys on the old side.
    Try(Server),
    /// Read the tickets of these hosts, as far as that is possible, and give their plans to [`Plan::add_ticket`].
    ReadTickets(Vec<Server>),
    /// Replace the last snapshot, atomically, with a stale one of the old leader.
    Save {
        /// The commit index that the leader has applied.
        committed: u64,
    },
    /// Restore the last snapshot and autopilot's settings, if the entry still has this index. If it hasn't, the step is not complete.
    Restore {
        /// The index of the entry.
        cas: u64,
    },
    /// Join the LAN pool, unless the takeover is in place. The new servers are in use.
    Join,
    /// Compare the states. With new machines, also stop the old leader, join the WAN pool, and remove the old servers from both pools.
    Finish,
    /// Move the Raft directories of these old servers aside, and leave something on which their program fails to start.
    Fence(Vec<Server>),
    /// Undo [`Step::Fence`] on those of these servers that have a fence.
    Unfence(Vec<Server>),
    /// Save our state, and convert it for HashiCorp's servers.
    SaveOurs {
        /// The server to ask for a stale snapshot, or `None` for the leader.
        from: Option<Server>,
    },
    /// Let our server stage a directory with the converted state and [`Plan::back_term`].
    Stage(Server),
    /// Let our server give up its directory.
    Release {
        /// The server.
        server: Server,
        /// The term of the staged directory that takes its place, or `None` for the one that was kept aside.
        term: Option<u64>,
    },
    /// Replace our program on this host with HashiCorp's. The step is complete once that has begun.
    Reinstate(Server),
    /// Write the converted state as a Raft directory with [`Plan::back_term`], for the operator to copy.
    Write,
    /// Observe again after a moment.
    Wait(Wait),
    /// End the command.
    Stop(Situation),
}

impl Step {
    /// Notes that the step has succeeded. The driver stores the plan afterwards, if it has changed.
    pub fn complete(&self, plan: &mut Plan, run: &mut Run) {
        if matches!(self, Self::Record(new) if new.id != plan.id) {
            run.forget_takeover();
        }
        match self {
            Self::Record(new) | Self::Commit { plan: new, .. } => plan.clone_from(new),
            Self::Check | Self::CheckBack => run.is_checked = true,
            Self::AskToKill(_) => run.has_asked = true,
            Self::Replace(server) | Self::Reinstate(server) => {
                run.replaced.insert(server.id.clone());
            }
            Self::Try(server) => {
                run.tried.insert(server.id.clone());
            }
            Self::ReadTickets(_) => run.has_read_tickets = true,
            Self::Save { committed } => plan.snapshot_index = *committed,
            Self::Restore { .. } => {
                (plan.stage, run.restored) = (Stage::Restored, Some(plan.servers.saved));
            }
            Self::Join => plan.stage = Stage::Joined,
            Self::Finish => run.has_finished = true,
            Self::Fence(servers) => plan.fenced.extend(servers.iter().map(|it| it.id.clone())),
            Self::Unfence(_) => {
                plan.fenced.clear();
                run.has_unfenced = true;
            }
            Self::SaveOurs { .. } => run.saved_term = Some(plan.back_term),
            Self::Release { server, .. } => {
                plan.released.insert(server.id.clone());
            }
            Self::Write => {
                (plan.stage, run.written_term) = (Stage::HandedBack, Some(plan.back_term));
            }
            Self::Stage(_) | Self::Wait(_) | Self::Stop(_) => {}
        }
    }

    pub(crate) fn record(plan: Plan) -> Self {
        Self::Record(Box::new(plan))
    }

    pub(crate) fn commit(entry: &Entry, phase: Phase, plan: Plan) -> Self {
        Self::Commit { phase, plan: Box::new(plan), cas: entry.index }
    }
}

/// What a command waits for. Its text completes "Waiting for".
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Wait {
    /// The operator kills these old servers.
    Kill(Vec<Server>),
    /// Our program answers on this host.
    Ours(Server),
    /// HashiCorp's program answers on this host.
    Old(Server),
    /// Either program answers on this host.
    Host(Server),
    /// The same, while the old servers are in use without it. A driver that gives up ends with [`Situation::Absent`].
    Absent(Server),
    /// Our servers have a leader.
    Leader,
    /// The old servers have a leader.
    OldLeader,
    /// This server applies what is committed.
    Apply(Server),
    /// A client agent is served.
    Clients,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(servers) => write!(f, "{} to stop", names(servers)),
            Self::Ours(server) => write!(f, "our program to answer on {}", names([server])),
            Self::Old(server) => write!(f, "HashiCorp's program to answer on {}", names([server])),
            Self::Host(server) => write!(
                f,
                "the agent on {}. Start it; if ours refuses because it was released, install HashiCorp's",
                names([server])
            ),
            Self::Absent(server) => {
                write!(f, "the agent on {}. The old servers are in use without it", names([server]))
            }
            Self::Leader => f.write_str("the new servers to have a leader"),
            Self::OldLeader => f.write_str("the old servers to have a leader"),
            Self::Apply(server) => write!(f, "{} to apply its log", names([server])),
            Self::Clients => f.write_str("a client agent to be served"),
        }
    }
}
