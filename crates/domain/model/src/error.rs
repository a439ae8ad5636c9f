//! The error type of all requests, whose variants tell how a caller can react.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The error of a command, a read request or an operation.
///
/// `Display` returns the text that clients of Consul 0.7.1 match on. The HTTP API maps the variants to status codes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Error {
    /// There is no leader. Nothing was changed, and the request can be retried.
    #[error("No cluster leader")]
    NoLeader,
    /// The agent knows no server.
    #[error("No known Consul servers")]
    NoServers,
    /// No server of the datacenter is known.
    #[error("No path to datacenter")]
    NoPath,
    /// The token doesn't allow the request.
    #[error("Permission denied")]
    PermissionDenied,
    /// The token doesn't allow the request, with the reason.
    #[error("Permission denied: {0}")]
    PermissionDeniedBecause(String),
    /// The token doesn't exist.
    #[error("ACL not found")]
    AclNotFound,
    /// The requested object doesn't exist; the text names it.
    #[error("{0}")]
    NotFound(String),
    /// The request is invalid, so that a retry can't succeed.
    #[error("{0}")]
    Invalid(String),
    /// A restore replaced the state during the write, which can be retried.
    #[error("snapshot restored while committing log")]
    Restored,
    /// The write may or may not have been applied, so a blind retry could apply it twice.
    #[error("leadership lost while committing log; the outcome of this write is unknown")]
    OutcomeUnknown,
    /// The request can't be served at the moment, as when a server is missing. Nothing was changed.
    #[error("{0}")]
    Unavailable(String),
    /// The request met a limit on pending requests, which the text names. Nothing was changed.
    #[error("{0}")]
    Busy(String),
    /// The write was refused because of the load, and can be repeated later. Nothing was changed.
    #[error("rate limit exceeded, retry in {retry_seconds}s: {cause}; nothing was changed")]
    Overloaded {
        /// How long to wait before the next attempt.
        retry_seconds: u16,
        /// The budget or limit that is exhausted.
        cause: String,
    },
    /// A server lacks what the request needs: it is HashiCorp's, or of the previous release. Nothing was changed.
    #[error("{0}")]
    Unsupported(Box<OlderServer>),
    /// The phase of a takeover refuses the request. Nothing was changed.
    #[error("this cluster {}; nothing was changed", .0.description())]
    NotServing(crate::takeover::Phase),
    /// The request is about ACLs, which are disabled.
    #[error("ACL support disabled")]
    AclsDisabled,
    /// The cluster has no node for an agent that asks for a certificate.
    #[error("{0}")]
    Unenrolled(crate::trust::Unenrolled),
    /// The request would do harm in the present state, and the text names what permits it. Nothing was changed.
    #[error("{0}")]
    Conflict(String),
    /// The servers have no room for the write, and waiting doesn't help. The text says what is full. Nothing was changed.
    #[error("{0}")]
    Full(String),
    /// The server has failed or is shutting down.
    #[error("{0}")]
    Internal(String),
    /// The error of another server. Each server that forwards it adds a prefix, as in Consul 0.7.1.
    #[error("rpc error: {0}")]
    Remote(Box<Self>),
}

impl Error {
    /// Returns the underlying error without the [`Error::Remote`] wrappers.
    pub fn kind(&self) -> &Self {
        let mut error = self;
        while let Self::Remote(inner) = error {
            error = inner;
        }
        error
    }

    /// Wraps the error as one that another server returned.
    #[must_use]
    pub fn into_remote(self) -> Self {
        Self::Remote(Box::new(self))
    }

    /// Removes the prefixes that Consul 0.7.1 omits when a snapshot of another datacenter fails.
    #[must_use]
    pub fn for_snapshot(self) -> Self {
        if matches!(self.kind(), Self::NoPath | Self::NoLeader) {
            self.kind().clone()
        } else {
            self
        }
    }

    /// Creates an [`Error::Invalid`] with this text.
    pub fn invalid(text: impl Into<String>) -> Self {
        Self::Invalid(text.into())
    }

    /// Returns when to retry, if this is [`Error::Overloaded`] on any member.
    pub fn retry_after(&self) -> Option<Duration> {
        let Self::Overloaded { retry_seconds, .. } = self.kind() else { return None };
        Some(Duration::from_secs((*retry_seconds).into()))
    }

    /// Returns whether this is [`Error::Unsupported`] on any member.
    pub fn is_unsupported(&self) -> bool {
        matches!(self.kind(), Self::Unsupported(_))
    }
}

/// A server that keeps its datacenter from serving a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OlderServer {
    /// Its node name.
    pub name: String,
    /// What the request needs.
    pub lacks: Lacks,
    /// Whether it has reported its release. If not, it only may be older.
    pub has_reported: bool,
}

/// What an [`OlderServer`] lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lacks {
    /// The release with this number.
    Release(String),
    /// The feature with this name, in the plural.
    Feature(String),
}

impl fmt::Display for OlderServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.lacks {
            Lacks::Release(release) => write!(f, "this needs all servers on release {release}")?,
            Lacks::Feature(feature) => write!(f, "{feature} need all servers on this release")?,
        }
        let state = if self.has_reported {
            "is older"
        } else {
            "has not reported its release; start it, or remove it if it won't return, and try again"
        };
        write!(f, "; {} {state}", self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Lane;

    #[test]
    fn only_overload_has_a_time_to_retry() {
        let refusal = Error::over_budget(Lane::Keys, 5, 3);
        assert_eq!(Error::Unavailable(refusal.to_string()).retry_after(), None);
        assert_eq!(refusal.into_remote().retry_after(), Some(Duration::from_secs(3)));
    }
}
