//! Requests to the authority, and its responses.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    Authority, ClusterSettings, Enrollment, GossipKeys, GossipKeysReport, JoinRole, JoinToken,
    KeyReplacement, Roots, Secret,
};
use crate::{Index, Text, TokenId};

/// A request about the authority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrustRequest {
    /// Returns the roots that the receiving server knows, as [`TrustResponse::Roots`].
    Roots,
    /// Asks for a certificate. Returns [`TrustResponse::Issued`].
    Apply(SignedApplication),
    /// Creates a join token. Returns [`TrustResponse::JoinToken`].
    CreateJoinToken(NewJoinToken),
    /// Deletes a join token. Returns [`TrustResponse::Status`].
    RevokeJoinToken(Uuid),
    /// Bars the node with this name, and deletes the join token that has admitted it. Returns [`TrustResponse::Status`].
    ///
    /// It is refused if that token is lasting.
    RevokeNode(String),
    /// Adds a root. Returns [`TrustResponse::Status`].
    Rotate,
    /// Returns [`TrustResponse::Status`].
    Status,
    /// Returns the authority with its key to another datacenter, as [`TrustResponse::Authority`].
    Export,
    /// Signs the certificate request (PKCS #10, in PEM) of one of HashiCorp's client agents, if the caller's token may
    /// write its node. Returns [`TrustResponse::Signed`].
    SignRequest(Text),
    /// Tells the primary datacenter how far another is with the gossip key. Returns [`TrustResponse::GossipKeys`].
    GossipKeys(GossipKeysReport),
    /// Replaces the first management token. Returns [`TrustResponse::Token`].
    ReplaceAdminToken,
    /// Replaces the replication token of the datacenter with this name. Returns [`TrustResponse::Done`].
    ReplaceReplicationToken(String),
    /// Gives a secondary datacenter its replication token. Returns [`TrustResponse::Done`].
    UseReplicationToken(TokenId),
    /// Like [`Self::RevokeNode`], but keeps the join token.
    RevokeNodeOnly(String),
    /// Like [`Self::RevokeNode`], but deletes a lasting join token too.
    RevokeNodeAndToken(String),
    /// Returns [`TrustResponse::JoinAddresses`].
    JoinAddresses,
    /// Replaces the addresses that the cluster gives out. Returns [`TrustResponse::JoinAddresses`].
    SetJoinAddresses(Vec<String>),
}

impl TrustRequest {
    /// Returns whether it needs no ACL token, because it is public or has a credential of its own.
    pub fn is_open(&self) -> bool {
        matches!(self, Self::Roots | Self::Apply(_) | Self::SignRequest(_))
    }

    /// Returns whether a repetition changes nothing more.
    pub fn is_idempotent(&self) -> bool {
        matches!(
            self,
            Self::Roots
                | Self::Apply(_)
                | Self::SignRequest(_)
                | Self::Status
                | Self::Export
                | Self::GossipKeys(_)
                | Self::UseReplicationToken(_)
                | Self::JoinAddresses
                | Self::SetJoinAddresses(_)
        )
    }
}

/// The response to a [`TrustRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrustResponse {
    /// The roots; none without an authority.
    Roots(Roots),
    /// A certificate.
    Issued(Box<Issued>),
    /// A new join token, and the text that an agent is given.
    JoinToken(JoinToken, Secret),
    /// The state of the authority.
    Status(TrustStatus),
    /// The authority.
    Authority(Authority),
    /// The certificate for a request.
    Signed(Box<SignedRequest>),
    /// The keys that all datacenters need, and who lacks them.
    GossipKeys(GossipKeysReport),
    /// The secret of a new ACL token.
    Token(TokenId),
    /// The request has succeeded.
    Done,
    /// The [addresses](ClusterSettings::addresses) that the cluster gives out.
    JoinAddresses(Vec<String>),
}

/// The response to [`TrustRequest::SignRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SignedRequest {
    /// The roots, the last of which has signed.
    pub roots: Roots,
    /// The certificate, in DER.
    pub certificate: Text,
    /// The node that it is for.
    pub node: String,
    /// An index of the state that is higher than that of each earlier certificate.
    pub index: Index,
}

/// What entitles an agent to a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Credential {
    /// The secret of a join token.
    JoinToken(Secret),
    /// The key with which the node has joined.
    Renewal(TokenId),
    /// An ACL token that may write the node, with `auto_encrypt`.
    AutoEncrypt(TokenId),
}

/// An agent's request for a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Application {
    /// The node's name.
    pub node: String,
    /// Whether the agent is a server.
    pub is_server: bool,
    /// Its public key, a SubjectPublicKeyInfo on the curve P-256.
    pub public_key: Text,
    /// Further DNS names and IP addresses for the certificate.
    pub names: Vec<String>,
    /// The credential.
    pub credential: Credential,
    /// The fingerprint of a client agent's gossip keys while they are being replaced, and else empty.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub gossip_keys: String,
}

/// An encoded [`Application`], signed with the key that it names.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SignedApplication {
    /// The encoded application.
    pub body: Secret,
    /// The signature of the body.
    pub signature: Text,
}

/// A node's place in a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Membership {
    /// The node's name.
    pub node: String,
    /// Whether it is a server.
    pub is_server: bool,
    /// The ACL token for its own node and for DNS.
    pub token: TokenId,
    /// The settings of its datacenter.
    pub cluster: ClusterSettings,
    /// The gossip keys in those settings that are being replaced.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub revoked_gossip_keys: Vec<Secret>,
}

impl Membership {
    /// Returns the gossip keys.
    pub fn gossip_keys(&self) -> GossipKeys {
        GossipKeys {
            all: self.cluster.gossip_keys.clone(),
            revoked: self.revoked_gossip_keys.clone(),
        }
    }
}

/// The response to an [`Application`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Issued {
    /// The roots, the last of which has signed.
    pub roots: Roots,
    /// The certificate, in DER.
    pub certificate: Text,
    /// `None` with `auto_encrypt`.
    pub membership: Option<Membership>,
    /// For a server, which signs its later certificates itself.
    pub authority: Option<Authority>,
    /// The SHA-256 hashes of the keys of revoked servers, to which the agent must not connect.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub revoked_servers: Vec<Text>,
    /// Those of them that were only [replaced](Enrollment::is_replaced).
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub replaced_servers: Vec<Text>,
    /// The id of the issuer's generation.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub generation: Option<u32>,
}

/// The request for a join token.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NewJoinToken {
    /// What it admits.
    pub role: JoinRole,
    /// The only node name that it admits; empty for any.
    pub node: String,
    /// Its lifetime. That of a lasting token may be [`Self::UNLIMITED`].
    pub ttl: Duration,
    /// How many agents it admits; `None` for any number.
    pub uses: Option<u32>,
    /// Names or addresses of servers that agents try first.
    pub addresses: Vec<String>,
    /// Whether it is [lasting](JoinToken::is_lasting).
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_lasting: bool,
}

impl NewJoinToken {
    /// The lifetime of a token that never expires.
    pub const UNLIMITED: Duration = Duration::MAX;
}

/// The state of the authority, without secrets.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TrustStatus {
    /// The roots.
    pub roots: Roots,
    /// The members whose certificate from the previous root keeps a rotation open.
    pub waits_for: Vec<String>,
    /// The join tokens.
    pub join_tokens: Vec<JoinToken>,
    /// The nodes that have joined, without their tokens.
    pub nodes: Vec<Enrollment>,
    /// The replacement of the gossip key; `None` from a leader that doesn't manage that key.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub gossip_key: Option<KeyReplacement>,
}
