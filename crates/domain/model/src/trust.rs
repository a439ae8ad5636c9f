//! A cluster's own certificate authority, its join tokens, and the nodes that have joined with them.

mod gossip_keys;
mod recovery;
mod request;

use std::collections::BTreeMap;
use std::sync::Arc;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::gossip_keys::{GossipKeys, GossipKeysReport, KeyLaggards, KeyReplacement};
pub use self::recovery::{RecoveryRecord, RecoveryStatus};
pub use self::request::{
    Application, Credential, Issued, Membership, NewJoinToken, SignedApplication, SignedRequest,
    TrustRequest, TrustResponse, TrustStatus,
};
use crate::{AclToken, Text, TokenId};

/// A key or another secret. It is serialized as plain bytes, but hidden from debug output.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub Text);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("<hidden>")
    }
}

/// One root of an authority. Certificates are in DER.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Root {
    /// The self-signed certificate.
    pub certificate: Text,
    /// The same key and name, signed by the previous root; empty for the first.
    pub cross_certificate: Text,
}

/// The public part of an authority: all roots that it has had, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Roots {
    /// The roots. The last one signs.
    pub all: Vec<Root>,
    /// How many of the first roots are no longer trusted.
    pub retired: usize,
}

impl Roots {
    /// Returns the roots that agents trust.
    pub fn trusted(&self) -> &[Root] {
        self.all.get(self.retired..).unwrap_or_default()
    }

    /// Returns whether a previous root is still trusted.
    pub fn is_rotating(&self) -> bool {
        self.trusted().len() > 1
    }

    /// Returns the version, which grows at the start and at the end of a rotation.
    pub fn version(&self) -> RootsVersion {
        RootsVersion { generation: self.all.len(), retired: self.retired }
    }
}

/// The version of the [`Roots`] under which an agent has its certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct RootsVersion {
    /// The number of roots.
    pub generation: usize,
    /// The number of retired ones.
    pub retired: usize,
}

impl RootsVersion {
    /// The gossip tag in which an agent announces it.
    pub const TAG: &str = "_roots";

    /// Returns the value of the tag.
    pub fn to_tag(self) -> String {
        format!("{}.{}", self.generation, self.retired)
    }

    /// Parses the value of the tag.
    pub fn from_tag(tag: &str) -> Option<Self> {
        let (generation, retired) = tag.split_once('.')?;
        Some(Self { generation: generation.parse().ok()?, retired: retired.parse().ok()? })
    }
}

/// The gossip tag in which a server announces how many servers are revoked. An agent that knows fewer renews its certificate.
pub const REVOKED_SERVERS_TAG: &str = "_revoked";

/// A certificate authority.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Authority {
    /// Its roots.
    pub roots: Roots,
    /// The key of the last root, in DER.
    pub key: Secret,
    /// When the last root was added, in milliseconds since 1970.
    pub rotated_ms: u64,
    /// The records of a current Consul's snapshot from which it was taken, until its first rotation.
    pub origin: Vec<Secret>,
}

/// What all agents of a datacenter get when they join.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// The datacenter.
    pub datacenter: String,
    /// The DNS domain.
    pub domain: String,
    /// The datacenter that manages the ACLs and the authority.
    pub primary_datacenter: String,
    /// The gossip keys in base64, the primary one first.
    pub gossip_keys: Vec<Secret>,
    /// The RPC addresses of the servers.
    pub servers: Vec<String>,
    /// Their gossip addresses.
    pub lan: Vec<String>,
    /// The WAN gossip addresses of the primary datacenter's servers.
    pub primary_wan: Vec<String>,
    /// The first management token; in a secondary datacenter, the replication token. Only servers get it.
    pub management_token: TokenId,
    /// Where the primary datacenter finds those that have joined it, and they find it: names and addresses with the port of
    /// WAN gossip. Only servers get it.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub datacenters: BTreeMap<String, Vec<String>>,
    /// A copy of the settings of the servers' backup, from which a rebuild learns them. Only servers get it.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub backup: Option<Box<crate::backup::Settings>>,
    /// Where agents look for the servers: hosts, which may have a port, and provider strings. Join tokens have them unless
    /// they name others.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub addresses: Vec<String>,
    /// The SHA-256 hash of the secret that is to replace the first management token when a request presents it; empty for
    /// none. No agent gets it.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub admin_token_hash: Text,
    /// The latest recoveries of the datacenter, oldest first. No agent gets them.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub recoveries: Vec<RecoveryRecord>,
}

/// What a join token admits.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum JoinRole {
    /// Client agents.
    #[default]
    Client,
    /// Servers.
    Server,
    /// The first server of the new datacenter with this name.
    Datacenter(String),
}

impl JoinRole {
    /// Returns its name in the API.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Server => "server",
            Self::Datacenter(_) => "datacenter",
        }
    }
}

/// The servers' record of a join token. They don't keep its secret.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct JoinToken {
    /// The public id, which is a hash of the secret.
    pub id: Uuid,
    /// What it admits.
    pub role: JoinRole,
    /// The only node name that it admits; empty for any.
    pub node: String,
    /// When it expires, in milliseconds since 1970, or [`Self::NEVER_MS`].
    pub expires_ms: u64,
    /// How many more agents it admits; `None` for any number.
    pub uses_left: Option<u32>,
    /// Whether machines keep it in their settings, so that a whole fleet may depend on it.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_lasting: bool,
    /// Whether it has founded the cluster. Its text then has the key of the first root.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_founding: bool,
}

impl JoinToken {
    /// The expiration time of a token without one. It is the start of the year 9999, so it can be shown as any other.
    pub const NEVER_MS: u64 = 253_370_764_800_000;

    /// Returns the record of a lasting token without a limit of time or uses.
    pub fn lasting(id: Uuid, role: JoinRole) -> Self {
        Self { id, role, expires_ms: Self::NEVER_MS, is_lasting: true, ..Self::default() }
    }

    /// Returns whether it has expired at this time, in milliseconds since 1970.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_ms <= now_ms
    }
}

/// A node that has joined with a token.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Enrollment {
    /// The node's name.
    pub node: String,
    /// Whether it gets the certificates of a server.
    pub is_server: bool,
    /// The SHA-256 hash of its public key.
    pub key_hash: Text,
    /// Its ACL token.
    pub token: TokenId,
    /// The join token that admitted it; nil for the first server.
    pub join_token: Uuid,
    /// When it joined, in milliseconds since 1970.
    pub enrolled_ms: u64,
    /// Whether it is barred only because another has taken its name. That doesn't count in earlier generations.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_replaced: bool,
}

/// A gossip key that a revoked node may know.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BarredGossipKey {
    /// The SHA-256 hash of the key in base64.
    pub hash: Text,
    /// When it was barred, in milliseconds since 1970.
    pub barred_ms: u64,
}

impl BarredGossipKey {
    /// The name of the revoked node as which snapshots and history store it. No agent may take that name.
    pub const HOLDER: &str = "gossip:key";
}

/// Why the cluster has no node for an applicant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Unenrolled {
    /// The cluster has revoked it, or has given its name to another.
    #[error("this node was revoked, or another has taken its name")]
    Revoked,
    /// The cluster has no record of it, as after a rebuild from an older snapshot.
    #[error("the cluster doesn't know this node")]
    Unknown,
}

/// The accessor of the global token with which servers pass their agents' DNS queries to other datacenters.
pub const DNS_ACCESSOR: Uuid = Uuid::from_u128(0x7d1c_52a0_93e4_4b6f_8a35_0000_0000_0053);

/// A row of the table of the authority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrustRow {
    /// The authority.
    Authority(Authority),
    /// The settings; only in a cluster that `-init` has made.
    Cluster(ClusterSettings),
    /// A join token.
    JoinToken(JoinToken),
    /// The current holder of a node name.
    Node(Enrollment),
    /// A former holder, whose key and token are barred.
    ///
    /// If others use the holder's key, the hash is that of its key and its name.
    Revoked(Enrollment),
    /// A barred gossip key. Its row is among those of the revoked keys.
    BarredGossipKey(BarredGossipKey),
}

impl TrustRow {
    /// The name of the row of the authority.
    pub const AUTHORITY: &str = "authority";
    /// The name of the row of the settings.
    pub const CLUSTER: &str = "cluster";
    /// The prefix of the names of join tokens.
    pub const JOIN_TOKENS: &str = "join-token/";
    /// The prefix of the names of nodes.
    pub const NODES: &str = "node/";
    /// The prefix of the names of revoked keys.
    pub const REVOKED: &str = "revoked/";

    /// Returns its key in the table, which is in lower case and no secret.
    pub fn name(&self) -> Text {
        match self {
            Self::Authority(_) => Self::AUTHORITY.into(),
            Self::Cluster(_) => Self::CLUSTER.into(),
            Self::JoinToken(token) => Self::join_token_name(token.id),
            Self::Node(node) => Self::node_name(&node.node),
            Self::Revoked(node) => Self::revoked_name(&node.key_hash),
            Self::BarredGossipKey(key) => Self::revoked_name(&key.hash),
        }
    }

    /// Returns whether it has a field that has come with lasting join tokens.
    pub fn needs_lasting_tokens(&self) -> bool {
        match self {
            Self::Cluster(cluster) => !cluster.admin_token_hash.is_empty(),
            Self::JoinToken(token) => token.is_lasting,
            Self::Authority(_) | Self::Node(_) | Self::Revoked(_) | Self::BarredGossipKey(_) => {
                false
            }
        }
    }

    /// Returns a copy without keys and tokens.
    #[must_use]
    pub fn without_secrets(&self) -> Self {
        let mut row = self.clone();
        match &mut row {
            Self::Authority(it) => (it.key, it.origin) = Default::default(),
            Self::Cluster(it) => (it.gossip_keys, it.management_token) = Default::default(),
            Self::JoinToken(_) | Self::BarredGossipKey(_) => {}
            Self::Node(it) | Self::Revoked(it) => it.token = TokenId::default(),
        }
        row
    }

    /// Returns the name of a join token's row.
    pub fn join_token_name(id: Uuid) -> Text {
        format!("{}{id}", Self::JOIN_TOKENS).into()
    }

    /// Returns the name of a node's row.
    pub fn node_name(node: &str) -> Text {
        crate::to_lowercase(format!("{}{node}", Self::NODES).as_bytes())
    }

    /// Returns the name of a revoked key's row.
    pub fn revoked_name(key_hash: &[u8]) -> Text {
        format!("{}{}", Self::REVOKED, HEXLOWER.encode(key_hash)).into()
    }
}

/// The replacement of one row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrustUpdate {
    /// The row's name.
    pub name: Text,
    /// The version that it must have.
    pub before: Option<Arc<TrustRow>>,
    /// The new version.
    pub after: Option<Arc<TrustRow>>,
}

/// A change that the leader has computed. It has no effect unless all rows are as the leader has read them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TrustChange {
    /// The rows.
    pub rows: Vec<TrustUpdate>,
    /// The ACL tokens to create.
    pub new_tokens: Vec<AclToken>,
    /// The ACL tokens to delete.
    pub deleted_tokens: Vec<TokenId>,
}

impl TrustChange {
    /// Adds the replacement of a row.
    pub fn put(&mut self, before: Option<TrustRow>, after: TrustRow) {
        let (name, before) = (after.name(), before.map(Arc::new));
        self.rows.push(TrustUpdate { name, before, after: Some(Arc::new(after)) });
    }

    /// Returns whether it writes or expects a row that [needs lasting join tokens](TrustRow::needs_lasting_tokens).
    pub fn needs_lasting_tokens(&self) -> bool {
        let mut rows = self.rows.iter().flat_map(|row| row.before.iter().chain(&row.after));
        rows.any(|row| row.needs_lasting_tokens())
    }

    /// Adds the deletion of a row.
    pub fn delete(&mut self, row: TrustRow) {
        self.rows.push(TrustUpdate { name: row.name(), before: Some(Arc::new(row)), after: None });
    }
}
