//! A member as the others see it.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use tokio::time::Instant;

/// A member of a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The name, unique in the pool.
    pub name: String,
    /// The gossip address.
    pub address: SocketAddr,
    /// The tags that the member advertises.
    pub tags: BTreeMap<String, String>,
    /// The current status.
    pub status: Status,
    /// Time of the last change of status, on the observer's clock.
    pub since: Instant,
    /// The gossip protocol versions that it supports.
    pub protocol: Versions,
    /// The delegate (Serf) protocol versions that it supports.
    pub delegate: Versions,
    /// Whether it is one of HashiCorp's agents.
    pub is_hashicorp: bool,
}

/// A member with its name and tags borrowed.
#[derive(Debug, Clone, Copy)]
pub struct MemberRef<'a> {
    /// The name.
    pub name: &'a str,
    /// The gossip address.
    pub address: SocketAddr,
    /// The advertised tags.
    pub tags: &'a BTreeMap<String, String>,
    /// The status.
    pub status: Status,
}

impl<'a> From<&'a Member> for MemberRef<'a> {
    fn from(member: &'a Member) -> Self {
        Self {
            name: &member.name,
            address: member.address,
            tags: &member.tags,
            status: member.status,
        }
    }
}

/// Checks whether a join may merge the members of another pool into this one. Both sides log the error.
pub type JoinFilter = fn(ours: &[MemberRef<'_>], theirs: &[MemberRef<'_>]) -> Result<(), String>;

/// Status of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// The member responds to probes.
    Alive,
    /// The member has announced that it will leave.
    Leaving,
    /// The member left gracefully or was forced to leave.
    Left,
    /// The failure detector declared the member down.
    Failed,
}

impl fmt::Display for Status {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Alive => "alive",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Failed => "failed",
        })
    }
}

/// The versions of a protocol that a member supports, and the one it speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Versions {
    /// The oldest supported version.
    pub min: u8,
    /// The newest supported version.
    pub max: u8,
    /// The version in use.
    pub current: u8,
}

impl Versions {
    /// The memberlist protocol versions that a member advertises.
    pub const PROTOCOL: Self = Self { min: 1, max: 5, current: 2 };
    /// The Serf protocol versions that a member advertises.
    pub const DELEGATE: Self = Self { min: 2, max: 4, current: 4 };
}
