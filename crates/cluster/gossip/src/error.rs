//! Errors of received messages, and of requests to other members.

use std::io;
use std::net::SocketAddr;

use tokio::time::Instant;

use crate::rate_limit::LogThrottle;

/// Error of decoding a received message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The message ends too early.
    #[error("unexpected end of message")]
    Short,
    /// Bytes follow the end of the message.
    #[error("trailing bytes")]
    Long,
    /// Not a gossip packet, or one of a later version.
    #[error("unknown format")]
    Format,
    /// The checksum doesn't match.
    #[error("checksum mismatch")]
    Checksum,
    /// The packet can't be decrypted with any of this member's keys, or only one side is encrypted.
    #[error("cannot be decrypted with this member's keys")]
    Key,
    /// A field has an invalid value.
    #[error("invalid field value")]
    Value,
}

impl DecodeError {
    /// Logs a rejected packet. A missing key is a warning, as often as `key_mismatch` allows.
    pub(crate) fn log(self, now: Instant, from: SocketAddr, key_mismatch: &mut LogThrottle) {
        tracing::debug!(%from, error = %self, "rejected a gossip packet");
        if self == Self::Key
            && let Some(packets) = key_mismatch.record(now)
        {
            tracing::warn!(
                %from,
                packets,
                "rejected gossip packets: the sender and this member share no encryption key; if this \
                 datacenter has missed a key change, run `consul keyring -install=KEY` and then \
                 `consul keyring -use=KEY` here, with the current key"
            );
        }
    }
}

impl From<wire::msgpack::DecodeError> for DecodeError {
    fn from(error: wire::msgpack::DecodeError) -> Self {
        if error.problem == wire::msgpack::DecodeErrorKind::Eof { Self::Short } else { Self::Value }
    }
}

/// Why a request to another member, or a state sync with it, has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SyncError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("it belongs to another pool, '{0}'")]
    OtherPool(String),
    #[error("its pool is not encrypted, but this one is")]
    NotEncrypted,
    #[error("its pool is encrypted, but this one is not")]
    Encrypted,
    #[error("its pool is encrypted with another key")]
    OtherKey,
    #[error("member name '{0}' is taken by {1}")]
    NameTaken(String, SocketAddr),
    /// One side has refused the other. Members exchange the reason as text.
    #[error("{0}")]
    Refused(String),
    #[error("unexpected response")]
    UnexpectedResponse,
}
