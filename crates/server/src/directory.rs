//! Discovers servers from gossip tags.
//!
//! Tags are untrusted input: a member with invalid tags is not treated as a server.
//!
//! | tag | meaning |
//! | --- | --- |
//! | `role` | `consul` for a server, `node` for a client agent |
//! | `dc` | the datacenter |
//! | `port` | the server's RPC port, at the member's IP address |
//! | `bootstrap` | `1` in bootstrap mode |
//! | `expect` | the value of `-bootstrap-expect` |
//! | `_raft` | the Raft id: 16 hexadecimal digits, generated with the data directory |
//! | `_level` | the newest supported [`FeatureLevel`]; the first level if absent |
//!
//! Tags that start with `_` are internal and hidden from users. `wan/` defines further ones.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use consensus::{NodeId, Peer};
use gossip::{Gossip, Member, Status};
use model::{Error, FeatureLevel};
use rpc::ServerAddress;

use crate::core::Core;
use crate::{BootstrapMode, Config};

const ROLE: &str = "role";
pub(crate) const DATACENTER: &str = "dc";
const PORT: &str = "port";
const BOOTSTRAP: &str = "bootstrap";
const EXPECT: &str = "expect";
pub(crate) const RAFT: &str = "_raft";

/// The `role` of a server.
const SERVER: &str = "consul";

/// The `role` of a client agent.
const CLIENT: &str = "node";

/// The largest plausible `expect` value.
const EXPECT_MAX: usize = 64;

/// A server as described by its gossip tags. `ServerInfo<&str>` borrows from the member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServerInfo<S = String> {
    pub(crate) name: S,
    pub(crate) address: SocketAddr,
    pub(crate) datacenter: S,
    /// The Raft id. A server that has just started may not advertise it yet.
    pub(crate) id: Option<NodeId>,
    /// The advertised bootstrap mode.
    pub(crate) bootstrap_mode: BootstrapMode,
    pub(crate) status: Status,
}

impl<'a, S: From<&'a str>> ServerInfo<S> {
    fn parse(member: &'a Member) -> Option<Self> {
        let tag = |name: &str| member.tags.get(name).map(String::as_str);
        if tag(ROLE) != Some(SERVER) {
            return None;
        }
        let datacenter = tag(DATACENTER).filter(|name| !name.is_empty())?;
        let port: u16 = tag(PORT)?.parse().ok().filter(|port| *port != 0)?;
        let start = if tag(BOOTSTRAP) == Some("1") {
            BootstrapMode::Bootstrap
        } else {
            match tag(EXPECT) {
                None => BootstrapMode::Join,
                Some(count) => {
                    let count = count.parse().ok();
                    BootstrapMode::Expect(count.filter(|count| (1..=EXPECT_MAX).contains(count))?)
                }
            }
        };
        Some(Self {
            name: S::from(member.name.as_str()),
            address: SocketAddr::new(member.address.ip(), port),
            datacenter: S::from(datacenter),
            id: match tag(RAFT) {
                None => None,
                Some(digits) => Some(parse_id(digits)?),
            },
            bootstrap_mode: start,
            status: member.status,
        })
    }
}

impl ServerInfo {
    /// Parses a member's tags. Returns `None` unless it is a valid server.
    pub(crate) fn from_member(member: &Member) -> Option<Self> {
        Self::parse(member)
    }

    /// Returns this server as a Raft peer, if its id is known.
    pub(crate) fn peer(&self) -> Option<Peer> {
        Some(Peer { id: self.id?, address: self.address.to_string(), name: self.name.clone() })
    }

    /// Returns this server's RPC address.
    pub(crate) fn address(&self) -> ServerAddress {
        ServerAddress {
            address: self.address,
            node: self.name.clone(),
            datacenter: self.datacenter.clone(),
        }
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.status == Status::Alive
    }
}

/// Parses exactly the format that [`tags`] writes; `from_str_radix` alone would accept a sign.
fn parse_id(digits: &str) -> Option<NodeId> {
    let is_hex = digits.len() == 16 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_hex.then(|| NodeId::from_str_radix(digits, 16).ok())?
}

/// The members of a pool that claim to be servers. The list stays the same allocation until one changes.
pub(crate) fn server_members(gossip: &Gossip) -> Arc<Vec<Member>> {
    gossip.members_tagged(ROLE, SERVER)
}

/// The servers of this datacenter, by name, whatever their state.
pub(crate) fn servers(gossip: &Gossip, datacenter: &str) -> Vec<ServerInfo> {
    let members = gossip.members_tagged(ROLE, SERVER);
    let servers = members.iter().filter_map(ServerInfo::from_member);
    servers.filter(|server| server.datacenter == datacenter).collect()
}

/// Fails unless every server of the datacenter supports `level`.
///
/// Raft members count even if gossip does not know them yet. Failed servers count because they may
/// return with the same version. Servers that have left count only while they are in the Raft
/// configuration.
///
/// Every registration calls this, so it reads only the servers and copies none of their tags.
pub(crate) fn require_level(core: &Core, level: FeatureLevel) -> Result<(), Error> {
    if level == FeatureLevel::One {
        return Ok(());
    }
    let members = core.gossip.as_ref().map(|gossip| gossip.members_tagged(ROLE, SERVER));
    let members = members.as_deref().into_iter().flatten();
    let known = members.filter_map(|member| {
        let tag = member.tags.get(FeatureLevel::TAG).map(String::as_str);
        let server = ServerInfo::<&str>::parse(member)?;
        (server.datacenter == core.config.datacenter).then(|| (server, FeatureLevel::from_tag(tag)))
    });
    let known: Vec<(ServerInfo<&str>, FeatureLevel)> = known.collect();
    let status = core.consensus.status();
    let others = status.voters.iter().chain(&status.learners);
    let others = others.filter(|peer| peer.id != core.consensus.id());
    let peers = others.map(|peer| {
        let known = known.iter().find(|(server, _)| server.id == Some(peer.id));
        (peer.name.as_str(), known.map(|(_, level)| *level))
    });
    let members = known.iter().filter(|(server, _)| server.status != Status::Left);
    let members = members.map(|(server, level)| (server.name, Some(*level)));
    level.require(members.chain(peers))
}

/// Returns the level of the server with this name, if gossip knows it.
pub(crate) fn level_of(core: &Core, name: &str) -> Option<FeatureLevel> {
    let servers = core.gossip.as_ref()?.members_tagged(ROLE, SERVER);
    let server = servers.iter().find(|server| server.name == name)?;
    Some(FeatureLevel::from_tag(server.tags.get(FeatureLevel::TAG).map(String::as_str)))
}

/// Returns the Consul version in a member's `build` tag; empty without one.
pub(crate) fn version(member: &Member) -> &str {
    member.tags.get("build").and_then(|build| build.split(':').next()).unwrap_or_default()
}

/// Whether this member is a server or client agent of the datacenter.
pub(crate) fn is_agent_of(member: &Member, datacenter: &str) -> bool {
    let tag = |name: &str| member.tags.get(name).map(String::as_str);
    matches!(tag(ROLE), Some(SERVER | CLIENT)) && tag(DATACENTER) == Some(datacenter)
}

/// Adds this server's tags to `tags`.
pub(crate) fn tags(
    mut tags: BTreeMap<String, String>,
    config: &Config,
    start: BootstrapMode,
    id: NodeId,
) -> BTreeMap<String, String> {
    let mut set = |name: &str, value: String| tags.insert(name.to_owned(), value);
    set(ROLE, SERVER.to_owned());
    set(DATACENTER, config.datacenter.clone());
    set(PORT, config.server_port.to_string());
    set(RAFT, format!("{id:016x}"));
    set(FeatureLevel::TAG, FeatureLevel::NEWEST.number().to_string());
    match start {
        BootstrapMode::Join => {}
        BootstrapMode::Bootstrap | BootstrapMode::BootstrapUnlessFound(_) => {
            drop(set(BOOTSTRAP, "1".to_owned()))
        }
        BootstrapMode::Expect(count) => drop(set(EXPECT, count.to_string())),
    }
    tags
}

#[cfg(test)]
pub(crate) mod tests {
    use gossip::Versions;
    use tokio::time::Instant;

    use super::*;

    /// A member with these tags.
    pub(crate) fn member(
        name: &str,
        address: &str,
        status: Status,
        tags: &[(&str, &str)],
    ) -> Member {
        let versions = Versions { min: 2, max: 4, current: 4 };
        let pairs = tags.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Member {
            name: name.to_owned(),
            address: address.parse().unwrap(),
            tags: pairs.collect(),
            status,
            since: Instant::now(),
            protocol: versions,
            delegate: versions,
        }
    }

    const GOOD: &[(&str, &str)] =
        &[("role", "consul"), ("dc", "dc1"), ("port", "8300"), ("_raft", "00000000000000ff")];

    /// Parses the valid tags with one replaced, or removed if `value` is `None`.
    fn with(name: &'static str, value: Option<&'static str>) -> Option<ServerInfo> {
        let mut tags: Vec<(&str, &str)> = GOOD.to_vec();
        tags.retain(|(present, _)| *present != name);
        tags.extend(value.map(|value| (name, value)));
        ServerInfo::from_member(&member("a", "10.0.0.1:8301", Status::Alive, &tags))
    }

    #[test]
    fn a_server_is_read_from_its_tags() {
        let known = with("x", Some("y")).unwrap();
        let expected = ServerInfo {
            name: "a".to_owned(),
            address: "10.0.0.1:8300".parse().unwrap(),
            datacenter: "dc1".to_owned(),
            id: Some(255),
            bootstrap_mode: BootstrapMode::Join,
            status: Status::Alive,
        };
        assert_eq!(known, expected);
        let start = |name, value| with(name, Some(value)).map(|known| known.bootstrap_mode);
        assert_eq!(start("bootstrap", "1"), Some(BootstrapMode::Bootstrap));
        assert_eq!(start("bootstrap", "0"), Some(BootstrapMode::Join));
        assert_eq!(start("expect", "3"), Some(BootstrapMode::Expect(3)));
        assert_eq!(with("_raft", None).unwrap().id, None);
    }

    #[test]
    fn members_with_invalid_tags_are_not_servers() {
        let bad: &[(&str, Option<&str>)] = &[
            ("role", None),
            ("role", Some("node")),
            ("role", Some("")),
            ("dc", None),
            ("dc", Some("")),
            ("port", None),
            ("port", Some("")),
            ("port", Some("0")),
            ("port", Some("-1")),
            ("port", Some("65536")),
            ("port", Some("8300x")),
            ("expect", Some("0")),
            ("expect", Some("65")),
            ("expect", Some("-3")),
            ("expect", Some("many")),
            ("_raft", Some("")),
            ("_raft", Some("ff")),
            ("_raft", Some("+0000000000000ff")),
            ("_raft", Some("00000000000000fg")),
            ("_raft", Some("000000000000000ff")),
            ("_raft", Some("é0000000000000f")),
        ];
        for (name, value) in bad {
            assert_eq!(with(name, *value), None, "{name} = {value:?}");
        }
    }
}
