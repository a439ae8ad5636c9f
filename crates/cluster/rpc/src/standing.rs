//! How well a server works for a client agent, by what it has last answered.

use std::fmt;
use std::time::Duration;

use model::Error;

use crate::{CallError, Meta, ServerError};

/// The age from which a server's state is outdated. It is several heartbeats at the slowest timing.
const AGE_MAX: Duration = Duration::from_secs(3);

/// Outdated states count as equally old within this factor, so that an agent doesn't change between them without a gain.
const AGE_FACTOR: u64 = 8;

/// The classes of servers, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum ServerClass {
    /// Nothing speaks against it.
    #[default]
    Good,
    /// It hears from a leader, but lacks what that has committed seconds ago.
    Behind,
    /// It has known no leader for seconds.
    Leaderless,
    /// It is or follows a leader that most servers have replaced. So it is wrong about the age of its state.
    Outvoted,
    /// It is silent or unreachable, or can answer nothing.
    Failed,
}

impl fmt::Display for ServerClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Good => "works",
            Self::Behind => "is behind its leader",
            Self::Leaderless => "has no leader",
            Self::Outvoted => "has a leader that was replaced",
            Self::Failed => "does not answer",
        })
    }
}

/// The order in which servers are chosen; the least is the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Rank {
    pub(crate) standing: ServerClass,
    /// The logarithm of an outdated state's age.
    age_class: u32,
}

impl From<ServerClass> for Rank {
    fn from(standing: ServerClass) -> Self {
        Self { standing, age_class: 0 }
    }
}

impl Rank {
    /// Returns the rank of a server that has answered a stale read with this metadata.
    pub(crate) fn of_answer(meta: &Meta) -> Self {
        // Also without a leader: in an ordinary election no server does better.
        if meta.last_contact < AGE_MAX {
            return Self::default();
        }
        let standing =
            if meta.known_leader { ServerClass::Behind } else { ServerClass::Leaderless };
        Self { standing, age_class: meta.last_contact.as_secs().ilog(AGE_FACTOR) }
    }

    /// Returns the rank of a server after a call that it was free to forward; `None` if the error says nothing about that.
    pub(crate) fn of_error(error: &CallError) -> Option<Self> {
        match error {
            CallError::NotSent(Error::Unavailable(_))
            | CallError::OutcomeUnknown(_)
            | CallError::Server(ServerError::NotLeader) => Some(ServerClass::Failed.into()),
            CallError::Server(ServerError::Failed(Error::NoLeader)) => {
                Some(ServerClass::Leaderless.into())
            }
            // The first is a limit of this agent's connection.
            CallError::NotSent(_) | CallError::Server(ServerError::Failed(_)) => None,
        }
    }

    pub(crate) fn is_good(self) -> bool {
        self.standing == ServerClass::Good
    }
}
