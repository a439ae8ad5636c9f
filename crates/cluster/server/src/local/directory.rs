//! Discovers servers from gossip tags.
//!
//! Tags are untrusted input: a member with invalid tags is not treated as a server. With
//! `verify_server_hostname`, neither is one that has not shown a server's certificate.
//!
//! | tag | meaning |
//! | --- | --- |
//! | `role`, `dc`, `port` | see [`MemberTags`] |
//! | `id` | the node id |
//! | `bootstrap` | `1` in bootstrap mode |
//! | `expect` | the value of `-bootstrap-expect` |
//! | `_raft` | the Raft id: 16 hexadecimal digits, generated with the data directory |
//! | `_voters`, `_zone`, `_former` | see [`VoteTags`](model::member_tags::VoteTags) |
//! | `_level` | the newest supported [`FeatureLevel`]; the first level if absent |
//! | `_roots` | the [`RootsVersion`] on the disk of a server that has a certificate of the cluster |
//!
//! Tags that start with `_` are internal and hidden from users. `capacity.rs` and `datacenters/wan/` define further ones.

use std::net::SocketAddr;
use std::sync::Arc;

use consensus::{NodeId, Peer};
use gossip::{Gossip, Member, PoolKind, Status, TagsError};
use model::member_tags::{DATACENTER, MemberTags, PORT, ROLE, SERVER, VOTERS, ZONE};
use model::trust::RootsVersion;
use protocol::FeatureLevel;
use rpc::ServerAddress;
use sha2::{Digest as _, Sha256};

use super::LocalServer;
use super::config::{BootstrapMode, Config};

const BOOTSTRAP: &str = "bootstrap";
const EXPECT: &str = "expect";
/// The gossip tag with a server's Raft id.
pub const RAFT: &str = "_raft";

/// The largest plausible `expect` value.
const EXPECT_MAX: usize = 64;

/// The longest zone in a tag, in bytes. All tags of a member share 512.
const ZONE_BYTES_MAX: usize = 28;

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
    pub(crate) fn parse(member: &'a Member) -> Option<Self> {
        let tag = |name: &str| member.tags.get(name).map(String::as_str);
        let claimed = MemberTags::parse(&member.tags);
        if !claimed.is_server() {
            return None;
        }
        let datacenter = claimed.datacenter.filter(|name| !name.is_empty())?;
        let address = claimed.rpc_address(member.address.ip()).filter(|it| it.port() != 0)?;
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
            address,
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
pub(crate) fn parse_id(digits: &str) -> Option<NodeId> {
    let is_hex = digits.len() == 16 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_hex.then(|| NodeId::from_str_radix(digits, 16).ok())?
}

/// The servers among the members of a pool.
pub(crate) fn server_members(gossip: &Gossip) -> Arc<Vec<Member>> {
    without_rivals(gossip, all_server_members(gossip))
}

/// Like [`server_members`], with the members that have not shown a certificate.
pub(crate) fn claimed_server_members(gossip: &Gossip) -> Arc<Vec<Member>> {
    without_rivals(gossip, gossip.members_tagged(ROLE, SERVER))
}

/// Like [`server_members`], with HashiCorp's. The list stays the same allocation until one changes.
pub(crate) fn all_server_members(gossip: &Gossip) -> Arc<Vec<Member>> {
    gossip.members_proven(ROLE, SERVER)
}

/// Leaves out HashiCorp's servers in this datacenter, which can't be members of this cluster.
fn without_rivals(gossip: &Gossip, servers: Arc<Vec<Member>>) -> Arc<Vec<Member>> {
    if gossip.kind() == PoolKind::Wan || !servers.iter().any(|it| it.is_hashicorp) {
        return servers;
    }
    Arc::new(servers.iter().filter(|it| !it.is_hashicorp).cloned().collect())
}

/// The servers of this datacenter, by name, whatever their state.
pub(crate) fn servers(gossip: &Gossip, datacenter: &str) -> Vec<ServerInfo> {
    of_datacenter(&server_members(gossip), datacenter)
}

/// Like [`servers`], with the members that have not shown a certificate.
pub(crate) fn claimed_servers(gossip: &Gossip, datacenter: &str) -> Vec<ServerInfo> {
    of_datacenter(&claimed_server_members(gossip), datacenter)
}

fn of_datacenter(members: &[Member], datacenter: &str) -> Vec<ServerInfo> {
    let servers = members.iter().filter_map(ServerInfo::from_member);
    servers.filter(|server| server.datacenter == datacenter).collect()
}

/// Returns the level in a server's tags; `None` while it is starting.
pub(crate) fn reported_level(member: &Member) -> Option<FeatureLevel> {
    let level = member.tags.get(FeatureLevel::TAG).map(String::as_str);
    (level.is_some() || member.tags.contains_key(RAFT)).then(|| FeatureLevel::from_tag(level))
}

/// Returns the Consul version in a member's `build` tag; empty without one.
pub(crate) fn version(member: &Member) -> &str {
    member.tags.get("build").and_then(|build| build.split(':').next()).unwrap_or_default()
}

/// Returns the node id in a member's tags, if it is valid.
pub(crate) fn node_id(member: &Member) -> Option<&str> {
    member
        .tags
        .get("id")
        .map(String::as_str)
        .filter(|id| model::parse_uuid(id.as_bytes()).is_some())
}

/// Returns the server with this Raft id. A renamed one is listed twice for a while, and the alive name counts.
pub(crate) fn member_with_id(members: &[Member], id: NodeId) -> Option<&Member> {
    let has_id = |member: &&Member| {
        ServerInfo::<&str>::parse(member).is_some_and(|server| server.id == Some(id))
    };
    members.iter().filter(has_id).min_by_key(|member| member.status != Status::Alive)
}

/// Returns the node id of a Raft member; empty if it has none.
pub(crate) fn node_id_of_peer(local: &LocalServer, peer: &Peer) -> String {
    let members = local.gossip.as_ref().map(server_members).unwrap_or_default();
    if let Some(member) = member_with_id(&members, peer.id) {
        return node_id(member).unwrap_or_default().to_owned();
    }
    // Gossip forgets failed members at a restart. The catalog has the id, unless a successor has taken the name.
    let node = model::StateLookup::node(&local.state.view(), &peer.name.as_str().into());
    let node = node.filter(|_| members.iter().all(|member| member.name != peer.name));
    node.map(|node| node.id.to_string()).unwrap_or_default()
}

/// Whether this member is a server or client agent of the datacenter.
pub(crate) fn is_agent_of(member: &Member, datacenter: &str) -> bool {
    let tags = MemberTags::parse(&member.tags);
    tags.role.is_some() && tags.is_in(datacenter)
}

/// Adds the tags with which this server starts to those of its member.
pub(crate) fn announce(
    pool: &Gossip,
    config: &Config,
    start: BootstrapMode,
    id: NodeId,
) -> Result<(), TagsError> {
    let mut tags = Vec::new();
    let mut set = |name, value: String| tags.push((name, Some(value)));
    set(ROLE, SERVER.to_owned());
    set(DATACENTER, config.datacenter.clone());
    set(PORT, config.server_port.to_string());
    set(RAFT, format!("{id:016x}"));
    set(FeatureLevel::TAG, config.level.number().to_string());
    // Without it, another datacenter could retire the root that this server needs while it starts.
    let roots = &config.trust.saved_roots;
    if !roots.all.is_empty() {
        set(RootsVersion::TAG, roots.version().to_tag());
    }
    if let Some(voters) = config.voters {
        set(VOTERS, voters.to_string());
    }
    if !config.zone.is_empty() {
        set(ZONE, zone_tag(&config.zone));
    }
    match start {
        BootstrapMode::Join => {}
        BootstrapMode::Bootstrap | BootstrapMode::BootstrapUnlessFound(_) => {
            set(BOOTSTRAP, "1".to_owned());
        }
        BootstrapMode::Expect(count) => set(EXPECT, count.to_string()),
    }
    pool.update_tags(&tags)
}

/// Returns a zone as its tag has it. A hash replaces the end of a long name, so that different zones stay different.
fn zone_tag(zone: &str) -> String {
    if zone.len() <= ZONE_BYTES_MAX {
        return zone.to_owned();
    }
    let hash = Sha256::digest(zone.as_bytes());
    let suffix = format!("~{:08x}", u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]));
    let end = zone.floor_char_boundary(ZONE_BYTES_MAX - suffix.len());
    format!("{}{suffix}", &zone[..end])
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
            is_hashicorp: false,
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
    fn long_zones_fit_into_a_tag_and_stay_apart() {
        assert_eq!(zone_tag("northamerica-northeast1-a"), "northamerica-northeast1-a");
        let [one, other] = ["a", "b"].map(|end| zone_tag(&("é".repeat(300) + end)));
        assert!(one != other && one.len() <= ZONE_BYTES_MAX && one.starts_with("éé"), "{one}");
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
