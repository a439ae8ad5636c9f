//! Why a connection, or one of its streams, has ended.

use std::io;
use std::time::Duration;

use crate::framing::FramingError;
use crate::yamux::ProtocolError;

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Why a connection, or one of its streams, has ended. The text goes into the log and into the errors of its calls.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    #[error("closed by the peer")]
    ClosedByPeer,
    #[error("idle for too long")]
    Idle,
    #[error("the peer does not read")]
    NotReading,
    #[error("too many bytes of incomplete requests")]
    TooManyIncompleteBytes,
    #[error("no response within {0:?}")]
    NoResponse(Duration),
    /// This side has ended it, for a reason that only one place has.
    #[error("{0}")]
    Ended(&'static str),
    #[error("reading: {0}")]
    Read(io::Error),
    #[error("writing: {0}")]
    Write(io::Error),
    #[error("pacing: {0}")]
    Pacing(io::Error),
    #[error("invalid data: {0}")]
    InvalidData(Cause),
    #[error("invalid response: {0}")]
    InvalidResponse(Cause),
    #[error(transparent)]
    Framing(#[from] FramingError),
    #[error(transparent)]
    Yamux(#[from] ProtocolError),
    /// The peer, the dialer or the source of an archive has reported this text.
    #[error("{0}")]
    Reported(String),
}

impl ConnectionError {
    pub(crate) fn invalid_data(cause: impl Into<Cause>) -> Self {
        Self::InvalidData(cause.into())
    }

    pub(crate) fn invalid_response(cause: impl Into<Cause>) -> Self {
        Self::InvalidResponse(cause.into())
    }
}
