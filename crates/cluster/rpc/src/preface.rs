//! The protocols of a connection, its first bytes, and the limits of each protocol.

use std::time::Duration;

use model::Error;

use crate::frame::Kind;

/// The first byte of a TLS connection; inside, the connection begins again with its protocol byte.
pub(crate) const TLS: u8 = 3;

/// The first byte of a connection for [enrollment](crate::enrollment); TLS follows.
pub(crate) const ENROLLMENT: u8 = b'E';

/// The first byte of a connection on which servers without a cluster meet. The crate `formation` has that protocol.
pub const MEETING: u8 = b'M';

/// The first byte of the [proof of the gossip key](crate::proof), after which the connection begins again.
pub(crate) const PROOF: u8 = b'K';

/// What a connection carries. The numbers are Consul 0.7.1's, the formats are our own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    /// Raft messages.
    Raft,
    /// Requests, multiplexed.
    Requests,
    /// One snapshot.
    Snapshot,
}

impl Protocol {
    pub(crate) fn byte(self) -> u8 {
        match self {
            Self::Raft => 1,
            Self::Requests => 4,
            Self::Snapshot => 5,
        }
    }

    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        [Self::Raft, Self::Requests, Self::Snapshot]
            .into_iter()
            .find(|protocol| protocol.byte() == byte)
    }

    /// The bytes before the first frame: the protocol and its version.
    pub(crate) fn preface(self) -> [u8; 2] {
        [self.byte(), if self == Self::Snapshot { 2 } else { 1 }]
    }

    /// The largest request message, in bytes.
    ///
    /// A command must fit into a log entry, and Raft sends at least one whole entry. Larger requests are never sent.
    pub(crate) fn request_max(self) -> usize {
        match self {
            Self::Raft => 64 << 20,
            Self::Requests => 8 << 20,
            Self::Snapshot => 64 << 10,
        }
    }

    /// The largest response message, in bytes: enough for a list of a few million keys.
    pub(crate) fn response_max(self) -> usize {
        match self {
            // A page of history has at least one change, with two images that may each fill a log entry.
            Self::Raft => 64 << 20,
            Self::Requests => 1 << 30,
            Self::Snapshot => 64 << 10,
        }
    }

    /// The number of calls that may wait for their response on one connection.
    ///
    /// The client enforces it: a further call fails as not sent, and its caller may use another server.
    pub(crate) fn calls_max(self) -> usize {
        match self {
            Self::Raft => 256,
            Self::Requests => 16_384,
            Self::Snapshot => 1,
        }
    }

    /// The number of bytes that may wait to be written on one connection; a further call is not sent.
    pub(crate) fn queue_max(self) -> usize {
        match self {
            Self::Raft => 128 << 20,
            Self::Requests => 32 << 20,
            Self::Snapshot => 0,
        }
    }
}

/// A limit on pending requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limit {
    /// The number of a server's running requests.
    Requests,
    /// Their size.
    RequestBytes,
    /// This number of a connection's pending calls.
    Calls(usize),
    /// This size of its unsent calls.
    QueuedBytes(usize),
}

impl Limit {
    /// Returns the error of a call that meets it.
    pub(crate) fn error(self) -> Error {
        Error::Busy(match self {
            Self::Requests => "this server has too many concurrent requests".to_owned(),
            Self::RequestBytes => "the concurrent requests of this server are too large".to_owned(),
            Self::Calls(count) => format!("{count} calls to this server are already pending"),
            Self::QueuedBytes(size) => format!("{size} bytes are already queued for this server"),
        })
    }
}

/// The frame kinds of a request: a part, and the last part.
pub(crate) const REQUEST: (Kind, Kind) = (Kind::RequestPart, Kind::Request);

/// The frame kinds of a response: a part, and the last part.
pub(crate) const RESPONSE: (Kind, Kind) = (Kind::ResponsePart, Kind::Response);

/// How long a peer may accept no bytes before its connection is closed.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// How often a server sends a frame while a long upload arrives, because the caller's pings are queued behind the upload.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
