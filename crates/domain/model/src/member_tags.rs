//! The gossip tags that say what a member is. They are untrusted input.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// The name of the tag that is [`SERVER`] or [`CLIENT`].
pub const ROLE: &str = "role";

/// The name of the tag with the datacenter.
pub const DATACENTER: &str = "dc";

/// The name of the tag with a server's RPC port, which is at the member's IP address.
pub const PORT: &str = "port";

/// The name of the tag with a server's setting `voters`.
pub const VOTERS: &str = "_voters";

/// The name of the tag with a server's zone.
pub const ZONE: &str = "_zone";

/// The name of the tag of a fenced server that has not voted since. Its value is the former number of voters.
pub const FORMER_SIZE: &str = "_former";

/// The [`ROLE`] of a server.
pub const SERVER: &str = "consul";

/// The [`ROLE`] of a client agent.
pub const CLIENT: &str = "node";

/// The kind of agent that a member claims to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberRole {
    /// A server.
    Server,
    /// A client agent.
    Client,
}

/// What a member's tags claim. A field is `None` if its tag is absent or malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberTags<'a> {
    /// The kind of agent.
    pub role: Option<MemberRole>,
    /// The datacenter; it may be empty.
    pub datacenter: Option<&'a str>,
    /// The RPC port; it may be 0.
    pub port: Option<u16>,
}

/// What a server's tags say about its vote. A number is `None` if its tag is absent, malformed or zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VoteTags<'a> {
    /// Its setting `voters`.
    pub voters: Option<usize>,
    /// Its zone; empty for none.
    pub zone: &'a str,
    /// How many servers voted before its generation was given up.
    pub former_size: Option<usize>,
}

impl<'a> VoteTags<'a> {
    /// Parses the tags of a server.
    pub fn parse(tags: &'a BTreeMap<String, String>) -> Self {
        let number = |name: &str| tags.get(name)?.parse::<usize>().ok().filter(|count| *count > 0);
        Self {
            voters: number(VOTERS),
            zone: tags.get(ZONE).map_or("", String::as_str),
            former_size: number(FORMER_SIZE),
        }
    }
}

impl<'a> MemberTags<'a> {
    /// Parses the tags of a member.
    pub fn parse(tags: &'a BTreeMap<String, String>) -> Self {
        let tag = |name: &str| tags.get(name).map(String::as_str);
        let role = match tag(ROLE) {
            Some(SERVER) => Some(MemberRole::Server),
            Some(CLIENT) => Some(MemberRole::Client),
            _ => None,
        };
        Self { role, datacenter: tag(DATACENTER), port: tag(PORT).and_then(|it| it.parse().ok()) }
    }

    /// Returns whether the member is a server.
    pub fn is_server(self) -> bool {
        self.role == Some(MemberRole::Server)
    }

    /// Returns whether the member is a client agent.
    pub fn is_client(self) -> bool {
        self.role == Some(MemberRole::Client)
    }

    /// Returns whether the member is of this datacenter.
    pub fn is_in(self, datacenter: &str) -> bool {
        self.datacenter == Some(datacenter)
    }

    /// Returns whether the member is a server of this datacenter.
    pub fn is_server_of(self, datacenter: &str) -> bool {
        self.is_server() && self.is_in(datacenter)
    }

    /// Returns the address of the RPC port, for a member that gossips at `ip`.
    pub fn rpc_address(self, ip: IpAddr) -> Option<SocketAddr> {
        self.port.map(|port| SocketAddr::new(ip, port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_tags_count_as_absent() {
        let cases = [
            ("consul", "8300", Some(MemberRole::Server), Some(8300)),
            ("node", "0", Some(MemberRole::Client), Some(0)),
            ("Consul", "65536", None, None),
            ("", "8300x", None, None),
        ];
        for (role_tag, port_tag, role, port) in cases {
            let tags = [("role", role_tag), ("dc", "dc1"), ("port", port_tag)];
            let tags = tags.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            assert_eq!(
                MemberTags::parse(&tags),
                MemberTags { role, datacenter: Some("dc1"), port }
            );
        }
        let none = MemberTags { role: None, datacenter: None, port: None };
        assert_eq!(MemberTags::parse(&BTreeMap::new()), none);
    }
}
