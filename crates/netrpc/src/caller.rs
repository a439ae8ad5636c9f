//! The origin of a call.

use std::net::IpAddr;

/// What the connection tells about the agent that makes a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caller {
    /// The address of the peer.
    pub address: IpAddr,
    /// Whether the connection began with the byte `07`: TLS without a client certificate, for `AutoEncrypt.Sign` only.
    pub is_insecure: bool,
}
