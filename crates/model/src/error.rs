//! The error type of all requests, whose variants tell how a caller can react.

/// The error of a command, a read request or an operation.
///
/// `Display` returns the text that clients of the original match on. The HTTP API maps the variants to status codes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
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
    /// The request can't be served at the moment: too many requests, or a server that is missing or too old. Nothing was
    /// changed.
    #[error("{0}")]
    Unavailable(String),
    /// The server has failed or is shutting down.
    #[error("{0}")]
    Internal(String),
    /// The error of another server. Each server that forwards it adds a prefix, as in the original.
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

    /// Removes the prefixes that the original omits when a snapshot of another datacenter fails.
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
}
