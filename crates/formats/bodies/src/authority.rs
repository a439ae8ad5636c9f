//! `/v1/operator/authority`, `/v1/operator/join-token` and `/v1/operator/join-addresses`.

use data_encoding::{BASE64, HEXLOWER};
use model::trust::{self, Enrollment, JoinRole, KeyLaggards, KeyReplacement, Root, TrustStatus};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::Period;
use crate::values::{is_default, list, text, time};

/// The cluster's certificate authority.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct Authority {
    /// The trusted roots, oldest first.
    pub roots: Vec<AuthorityRoot>,
    /// Whether a rotation is under way.
    pub rotating: bool,
    /// The agents that the rotation waits for.
    pub waits_for: Vec<String>,
    /// The nodes that have joined with a token.
    pub nodes: Vec<JoinedNode>,
    /// The replacement of the gossip key after a revocation.
    #[serde(skip_serializing_if = "is_default")]
    pub gossip_key: Option<GossipKeyReplacement>,
    /// The hash of the first root, which no rotation changes. Release 0.7.0 doesn't send it.
    #[serde(skip_serializing_if = "is_default")]
    pub first_root: Option<String>,
}

impl From<&TrustStatus> for Authority {
    fn from(status: &TrustStatus) -> Self {
        Self {
            roots: list(status.roots.trusted()),
            rotating: status.roots.is_rotating(),
            waits_for: status.waits_for.clone(),
            nodes: list(&status.nodes),
            gossip_key: status.gossip_key.as_ref().map(GossipKeyReplacement::from),
            first_root: status.roots.all.first().map(hash_of),
        }
    }
}

/// A root certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct AuthorityRoot {
    /// Its hash, in hexadecimal.
    #[serde(rename = "SHA256")]
    pub sha256: String,
    /// Its DER, in base64.
    #[cfg_attr(feature = "schema", schemars(extend("format" = "byte")))]
    pub certificate: String,
}

impl From<&Root> for AuthorityRoot {
    fn from(root: &Root) -> Self {
        Self { sha256: hash_of(root), certificate: BASE64.encode(&root.certificate) }
    }
}

fn hash_of(root: &Root) -> String {
    HEXLOWER.encode(&Sha256::digest(&root.certificate))
}

/// A node that has joined with a token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct JoinedNode {
    /// Its name.
    pub node: String,
    /// Whether it is a server.
    pub server: bool,
    /// The id of the join token that has admitted it.
    pub join_token: String,
    /// When it has joined, in RFC 3339.
    #[cfg_attr(feature = "schema", schemars(extend("format" = "date-time")))]
    pub join_time: String,
}

impl From<&Enrollment> for JoinedNode {
    fn from(enrollment: &Enrollment) -> Self {
        Self {
            node: enrollment.node.clone(),
            server: enrollment.is_server,
            join_token: enrollment.join_token.to_string(),
            join_time: time(enrollment.enrolled_ms),
        }
    }
}

/// Where the replacement of the gossip key stands.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct GossipKeyReplacement {
    /// Whether the old key is still in use.
    pub replacing: bool,
    /// Who lacks the new key, by datacenter.
    pub waits_for: Vec<GossipKeyLaggards>,
}

impl From<&KeyReplacement> for GossipKeyReplacement {
    fn from(replacement: &KeyReplacement) -> Self {
        Self { replacing: replacement.is_running, waits_for: list(&replacement.waits_for) }
    }
}

/// The members and backups of a datacenter that lack the new gossip key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct GossipKeyLaggards {
    /// The datacenter.
    pub datacenter: String,
    /// Whether its leader has not confirmed the key.
    pub unconfirmed: bool,
    /// The first of the members.
    pub members: Vec<String>,
    /// The number of all members that lack it.
    pub member_count: u64,
    /// The stores.
    pub backups: Vec<String>,
}

impl From<&KeyLaggards> for GossipKeyLaggards {
    fn from(laggards: &KeyLaggards) -> Self {
        Self {
            datacenter: laggards.datacenter.clone(),
            unconfirmed: laggards.is_unconfirmed,
            members: laggards.members.clone(),
            member_count: laggards.member_count,
            backups: laggards.backups.clone(),
        }
    }
}

/// The token that has replaced the first management token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct AdminToken {
    /// Its secret.
    #[serde(rename = "SecretID")]
    pub secret_id: String,
}

impl From<&model::TokenId> for AdminToken {
    fn from(secret: &model::TokenId) -> Self {
        Self { secret_id: text(&secret.0) }
    }
}

impl std::fmt::Debug for AdminToken {
    /// Omits the secret, since debug output may be logged.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AdminToken").finish_non_exhaustive()
    }
}

/// The request for a join token. An unknown field is an error, because a misspelled one would widen the token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct JoinTokenInput {
    /// Whether it admits servers.
    pub server: bool,
    /// The datacenter whose first server it admits; empty for agents of this one.
    pub new_datacenter: String,
    /// The only name that it admits; empty for any.
    pub node: String,
    /// How long it is valid.
    #[serde(rename = "TTL")]
    pub ttl: Option<Period>,
    /// How many agents it admits.
    pub uses: Option<u64>,
    /// The addresses at which those agents reach the servers.
    pub addresses: Vec<String>,
    /// Whether machines are to keep it. It then has no limit of time or uses, unless the request names one.
    #[serde(skip_serializing_if = "is_default")]
    pub lasting: bool,
}

/// The request that replaces the addresses which the cluster gives out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct JoinAddressesInput {
    /// The new ones. The field is required, because an empty list removes all.
    pub addresses: Vec<String>,
}

/// The addresses that the cluster gives to its agents and to new join tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct JoinAddresses {
    /// Hosts, which may have the servers' port, and provider strings.
    pub addresses: Vec<String>,
}

impl From<Vec<String>> for JoinAddresses {
    fn from(addresses: Vec<String>) -> Self {
        Self { addresses }
    }
}

/// A join token, without its secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct JoinToken {
    /// Its id.
    #[serde(rename = "ID")]
    pub id: String,
    /// Whom it admits: `client`, `server` or `datacenter`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["client", "server", "datacenter"])))]
    pub role: String,
    /// The datacenter whose first server it admits, or empty.
    pub new_datacenter: String,
    /// The only name that it admits; empty for any.
    pub node: String,
    /// When it expires, in RFC 3339.
    #[cfg_attr(feature = "schema", schemars(extend("format" = "date-time")))]
    pub expiration_time: String,
    /// How many more agents it admits; `None` for any number.
    pub uses_left: Option<u64>,
    /// Whether machines keep it in their settings.
    #[serde(skip_serializing_if = "is_default")]
    pub lasting: bool,
    /// Whether it has no limit of time. Its expiration time is then in the year 9999.
    #[serde(skip_serializing_if = "is_default")]
    pub never_expires: bool,
    /// Whether it is the server's token of `consul setup secrets`, which has the key of the first root.
    #[serde(skip_serializing_if = "is_default")]
    pub founding: bool,
}

impl From<&trust::JoinToken> for JoinToken {
    fn from(token: &trust::JoinToken) -> Self {
        let new_datacenter = match &token.role {
            JoinRole::Datacenter(name) => name.clone(),
            JoinRole::Client | JoinRole::Server => String::new(),
        };
        Self {
            id: token.id.to_string(),
            role: token.role.name().to_owned(),
            new_datacenter,
            node: token.node.clone(),
            expiration_time: time(token.expires_ms),
            uses_left: token.uses_left.map(u64::from),
            lasting: token.is_lasting,
            never_expires: token.expires_ms == trust::JoinToken::NEVER_MS,
            founding: token.is_founding,
        }
    }
}

/// A new join token. Only this response has its text.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct CreatedJoinToken {
    /// The text with which an agent joins.
    pub token: String,
    /// What a list shows of it.
    #[serde(flatten)]
    pub listed: JoinToken,
}

impl CreatedJoinToken {
    /// Describes a token with this text.
    pub fn new(token: &trust::JoinToken, secret: &model::Secret) -> Self {
        Self { token: text(&secret.0), listed: token.into() }
    }
}

impl std::fmt::Debug for CreatedJoinToken {
    /// Omits the text, since debug output may be logged.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreatedJoinToken").field("listed", &self.listed).finish_non_exhaustive()
    }
}
