//! The client that a request counts for.

use std::fmt;
use std::net::IpAddr;

use model::Text;
use serde::{Deserialize, Serialize};

/// The longest name of an agent that is accepted from another member, in bytes.
const AGENT_NAME_MAX: usize = 512;

/// The client that sent a request to the first agent. Members assert it, so it must not decide about access.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Source {
    /// A client on the network, or a member that sent a request without a source.
    Address(IpAddr),
    /// A client on a loopback address of the agent `node.datacenter`.
    Loopback(Text, IpAddr),
    /// The clients of the Unix socket of the agent `node.datacenter`.
    UnixSocket(Text),
}

impl Source {
    /// Returns the source for a client of this agent. A client of a Unix socket has no address.
    pub fn of_client(agent: &Text, address: Option<IpAddr>) -> Self {
        match address.map(|address| address.to_canonical()) {
            Some(address) if address.is_loopback() => Self::Loopback(agent.clone(), address),
            Some(address) => Self::Address(address),
            None => Self::UnixSocket(agent.clone()),
        }
    }

    /// Returns whether it is short enough to be accepted from another member.
    pub fn has_valid_size(&self) -> bool {
        match self {
            Self::Address(_) => true,
            Self::Loopback(agent, _) | Self::UnixSocket(agent) => agent.len() <= AGENT_NAME_MAX,
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => write!(f, "{address}"),
            Self::Loopback(agent, address) => write!(f, "{address} on {agent}"),
            Self::UnixSocket(agent) => write!(f, "Unix socket on {agent}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_clients_are_qualified_by_their_agent() {
        for (address, expected) in [
            (Some("10.0.0.7"), "10.0.0.7"),
            (Some("::ffff:10.0.0.7"), "10.0.0.7"),
            (Some("127.0.0.2"), "127.0.0.2 on a.dc1"),
            (Some("::ffff:127.0.0.3"), "127.0.0.3 on a.dc1"),
            (Some("::1"), "::1 on a.dc1"),
            (None, "Unix socket on a.dc1"),
        ] {
            let address = address.map(|address| address.parse().unwrap());
            assert_eq!(Source::of_client(&"a.dc1".into(), address).to_string(), expected);
        }
    }
}
