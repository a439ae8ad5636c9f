//! Sessions, which hold the locks on keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gocompat::GoDuration;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Index, Text};

/// The maximum lock-delay; longer ones are reduced to it.
pub const LOCK_DELAY_MAX: GoDuration = GoDuration(60_000_000_000);

/// What happens to the keys that a session holds when it is destroyed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Behavior {
    /// The keys are released.
    #[default]
    Release,
    /// The keys are deleted.
    Delete,
}

impl Behavior {
    /// Returns the value in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Release => "release",
            Self::Delete => "delete",
        }
    }

    /// Parses the value in JSON; an empty one is the default.
    pub fn parse(text: &[u8]) -> Option<Self> {
        match text {
            b"" | b"release" => Some(Self::Release),
            b"delete" => Some(Self::Delete),
            _ => None,
        }
    }
}

/// A session, which is bound to a node and to checks on it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Session {
    /// The id; nil in a command, since the leader generates it.
    pub id: Uuid,
    /// A human-readable name.
    pub name: Text,
    /// The node that it belongs to.
    pub node: Text,
    /// The checks on that node whose failure destroys the session.
    pub checks: Vec<Text>,
    /// How long its keys can't be locked after the session was destroyed, in nanoseconds.
    pub lock_delay: i64,
    /// What happens to its keys when it is destroyed.
    pub behavior: Behavior,
    /// The time after which it expires unless renewed, as the user entered it; empty for no expiry.
    pub ttl: Text,
    /// The index at which it was created.
    pub create_index: Index,
    /// The index at which it was last modified.
    pub modify_index: Index,
    /// Those of its checks that belong to a service, if any. Only responses have them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_checks: Option<Arc<Vec<Text>>>,
    /// The lists in which its creator named the checks; `None` if they were one list, or can be derived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lists: Option<CheckLists>,
}

/// The lengths of the lists that [`Session::checks`] joins: `Checks`, then `NodeChecks`. The rest is `ServiceChecks`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckLists {
    /// The length of `Checks`.
    pub checks: usize,
    /// The length of `NodeChecks`.
    pub node_checks: usize,
}

/// A session and the time until it expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionStatus {
    /// The session.
    pub session: Arc<Session>,
    /// The time until it expires unless renewed. `None` if it has no TTL, or if the response is not from the leader, which
    /// alone runs the timers.
    pub expires_in: Option<Duration>,
}

impl Session {
    /// Returns `Checks`, `NodeChecks` and `ServiceChecks` as its creator gave them, if that is known.
    pub fn given_lists(&self) -> Option<[&[Text]; 3]> {
        let lists = self.lists?;
        let (checks, rest) = self.checks.split_at_checked(lists.checks)?;
        let (of_node, of_services) = rest.split_at_checked(lists.node_checks)?;
        Some([checks, of_node, of_services])
    }

    /// Forgets in which lists the checks were given, and keeps one of each.
    pub fn merge_lists(&mut self) {
        if self.lists.take().is_some() {
            let mut seen = BTreeSet::new();
            self.checks.retain(|id| seen.insert(id.clone()));
        }
    }

    /// Returns the minimum time until it expires after a renewal; `None` if it never expires.
    ///
    /// A restored session may have any text as its TTL. An invalid one counts as none.
    pub fn lifetime(&self) -> Option<Duration> {
        if self.ttl.is_empty() {
            return None;
        }
        let ttl = GoDuration::parse(&self.ttl.to_str_lossy()).ok()?.to_std();
        (ttl > Duration::ZERO).then_some(ttl)
    }
}

/// Reads one session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionInfo {
    /// The session's id.
    pub id: Uuid,
}

/// Lists all sessions, sorted by id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionList;

/// Lists the sessions of a node, sorted by id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionNode {
    /// The node's name, ignoring case.
    pub node: Text,
}
