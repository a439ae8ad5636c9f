//! ACL tokens, and how requests are checked against them.

pub(crate) mod authorize;
pub(crate) mod filtered;
pub(crate) mod login;
pub(crate) mod node_access;
pub(crate) mod partly_enforced;
pub(crate) mod permissions;
pub(crate) mod policy;
pub(crate) mod replication;
pub(crate) mod rules;
pub(crate) mod selection;
pub(crate) mod token;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::open_enum::open_enum;
use crate::{Access, Error, Index, PartlyEnforced, Permissions, Policy, Text, TokenDetails};

/// The id of the token that applies to requests without one.
pub const ANONYMOUS: &str = "anonymous";

open_enum! {
    /// What decides a token's permissions.
    TokenKind {
        /// Its policies, roles and identities.
        Privileged = "",
        /// Its own rules; a legacy token.
        Client = "client",
        /// Nothing: it is a legacy token that allows everything.
        Management = "management",
    }
}

impl TokenKind {
    /// Returns whether it is any kind but [`Self::Privileged`].
    pub fn is_legacy(&self) -> bool {
        *self != Self::Privileged
    }
}

/// An ACL token and its rules.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AclToken {
    /// The id, which is the secret; any string. If it is empty in a command, the leader generates it.
    pub id: Text,
    /// A human-readable name.
    pub name: Text,
    /// What decides its permissions.
    pub kind: TokenKind,
    /// The rules, in HCL or JSON.
    pub rules: Text,
    /// The index at which it was created.
    pub create_index: Index,
    /// The index at which it was last modified.
    pub modify_index: Index,
    /// The fields of the current API; `None` for a token that only the legacy API has written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<TokenDetails>>,
}

impl std::fmt::Debug for AclToken {
    /// Omits the secret, since debug output ends up in logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AclToken")
            .field("name", &self.name)
            .field("kind", &self.kind)
            .field("modify_index", &self.modify_index)
            .finish_non_exhaustive()
    }
}

/// The id of a token, which is a secret. It is serialized as plain text, but hidden from debug output.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TokenId(pub Text);

impl std::fmt::Debug for TokenId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("<hidden>")
    }
}

/// Reads one token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclInfo {
    /// The token's id.
    pub id: Text,
}

impl std::fmt::Debug for AclInfo {
    /// Omits the id, which is the secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AclInfo").finish_non_exhaustive()
    }
}

/// Lists all tokens, sorted by id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclList;

/// The access that applies where no rule of a token matches (`acl_default_policy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum DefaultPolicy {
    /// Allows everything except what needs a management token.
    #[default]
    Allow,
    /// Denies everything.
    Deny,
}

impl DefaultPolicy {
    /// Parses the configuration value.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "allow" => Some(Self::Allow),
            "deny" => Some(Self::Deny),
            _ => None,
        }
    }

    /// Returns the configuration value.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Deny => "deny",
        }
    }

    /// Returns the access that it grants.
    pub fn access(self) -> Access {
        match self {
            Self::Allow => Access::Write,
            Self::Deny => Access::Deny,
        }
    }
}

/// The policy for tokens while the ACL datacenter can't be reached (`acl_down_policy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum DownPolicy {
    /// Allows everything except what needs a management token.
    Allow,
    /// Denies everything.
    Deny,
    /// Uses the cached policy even if it has expired, and denies everything without one.
    #[default]
    ExtendCache,
}

impl DownPolicy {
    /// Parses the configuration value.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "allow" => Some(Self::Allow),
            "deny" => Some(Self::Deny),
            "extend-cache" => Some(Self::ExtendCache),
            _ => None,
        }
    }

    /// Returns the configuration value.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Deny => "deny",
            Self::ExtendCache => "extend-cache",
        }
    }
}

/// A server's response about a token, for an agent that authorizes requests itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolvedToken {
    /// The permissions that the token grants.
    pub grant: Grant,
    /// How long the response may be cached.
    pub ttl: Duration,
    /// The rest of the token's life, after which no cache may honor it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<Duration>,
    /// The token's accessor, by which the log names it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accessor: Option<uuid::Uuid>,
    /// What the server says of itself.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub server: ResolvingServer,
}

/// What an agent must know of the server that has resolved a token, in order to keep its rules for an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ResolvingServer {
    /// The index of its state.
    #[serde(rename = "1")]
    pub index: Index,
    /// Whether it has no leader, so that its rules may be old.
    #[serde(rename = "2", skip_serializing_if = "crate::is_default")]
    pub lacks_leader: bool,
    /// Whether a listing of keys needs `list` access to its prefix.
    #[serde(rename = "3", skip_serializing_if = "crate::is_default")]
    pub needs_list: bool,
    /// Its last purges.
    #[serde(rename = "4", skip_serializing_if = "crate::is_default")]
    pub purges: LastPurges,
}

/// The indexes of the last purges of history, by what they concern; 0 for none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LastPurges {
    /// Of keys.
    #[serde(rename = "1")]
    pub keys: Index,
    /// Of nodes, services, checks or prepared queries.
    #[serde(rename = "2")]
    pub catalog: Index,
}

impl LastPurges {
    /// Returns the later one of each kind.
    #[must_use]
    pub fn later(self, other: Self) -> Self {
        Self { keys: self.keys.max(other.keys), catalog: self.catalog.max(other.catalog) }
    }
}

impl ResolvedToken {
    /// Reduces it to prefix rules without an expiry, for [`crate::Operation::ResolveToken`]. It never grants more.
    pub fn reduce_to_prefixes(&mut self) {
        self.grant = match std::mem::replace(&mut self.grant, Grant::Unknown).without_reports() {
            Grant::Rules(policy) => Grant::Rules(policy.as_prefixes()),
            grant => grant,
        };
        self.ttl = self.ttl.min(self.expires_in.take().unwrap_or(Duration::MAX));
    }
}

/// The permissions that a token grants, in serializable form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grant {
    /// ACLs are disabled, so everything is allowed.
    Disabled,
    /// The token doesn't exist.
    Unknown,
    /// The token is a management token, which allows everything.
    Everything,
    /// The token's rules apply.
    Rules(Policy),
    /// The token's rules apply, but some are not enforced.
    #[serde(rename = "DryRun")]
    PartlyEnforced(PartlyEnforced),
}

impl Grant {
    /// Returns a grant that allows the same, but reports nothing.
    #[must_use]
    pub fn without_reports(self) -> Self {
        match self {
            Self::PartlyEnforced(rules) if rules.is_unlimited => Self::Everything,
            Self::PartlyEnforced(rules) => Self::Rules(rules.policy().clone()),
            Self::Disabled | Self::Unknown | Self::Everything | Self::Rules(_) => self,
        }
    }

    /// Converts it to the [`Permissions`] that requests are authorized with.
    ///
    /// # Errors
    /// [`Error::AclNotFound`] if there is no such token.
    pub fn permissions(self, version_8: bool) -> Result<Permissions, Error> {
        match self {
            Self::Disabled | Self::Everything => Ok(Permissions::unlimited()),
            Self::Unknown => Err(Error::AclNotFound),
            Self::Rules(policy) => Ok(Permissions::limited(policy, version_8)),
            Self::PartlyEnforced(rules) => Ok(Permissions::partly_enforced(rules, version_8)),
        }
    }
}

/// How the caller's token is checked before a request is authorized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenCheck {
    /// The token is ignored.
    Skip,
    /// The token must exist, but only if version 8 rules are enforced.
    ExistsIfVersion8,
    /// The token must exist, as in Consul 0.7.1 for all requests that rules apply to.
    Exists,
    /// The token must be a management token or have `acl = "write"`, unless ACLs are disabled.
    Management,
}
