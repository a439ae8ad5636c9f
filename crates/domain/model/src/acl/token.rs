//! Tokens with accessors, and the commands that change tokens, policies and roles.
//!
//! There is one table of tokens, whose rows are [`AclToken`]s. A legacy token has a type and rules of its own; the others
//! have [`Privileges`]. A [`Token`] is either kind as the current API shows it.

use std::sync::Arc;
use std::time::Duration;

use gocompat::GoDuration;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    ANONYMOUS, Access, AclPolicy, AclRole, AclToken, AuthMethod, BindingRule, GLOBAL_MANAGEMENT_ID,
    Index, Permissions, Privileges, REDACTED_TOKEN, Resource, Row, Text, TokenId, TokenKind,
    parse_uuid,
};

/// The shortest lifetime of a new token in a current Consul. Its maximum of 24 hours ended with release 1.16.
const LIFETIME_MIN: Duration = Duration::from_secs(60);

/// The accessor of the anonymous token.
pub const ANONYMOUS_ACCESSOR: Uuid = Uuid::from_u128(2);

/// The description of the first management token.
pub const BOOTSTRAP_TOKEN_NAME: &str = "Bootstrap Token (Global Management)";

/// The rules that the legacy API shows for a token with limits that it can't express. A token with these rules is
/// rejected, so that a copy through that API can't drop the limits.
pub const RULES_ELSEWHERE: &str = "# see /v1/acl/token for the policies of this token";

/// The reason of a denial while no token has been created yet. Tools match the text.
pub const NOT_BOOTSTRAPPED: &str = "ACL system must be bootstrapped before making any requests that require authorization: ACL not found";

/// What a time in RFC 3339 says beyond its milliseconds since 1970. It decides nothing, but clients expect to read it back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TimeDetail {
    /// The offset of its zone, in minutes east of UTC.
    pub offset_minutes: i16,
    /// The nanoseconds after the millisecond; below 1,000,000.
    pub nanos: u32,
}

/// The fields of a token that Consul 0.7.1 doesn't have.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TokenDetails {
    /// The public id.
    pub accessor: Uuid,
    /// What the token grants.
    pub privileges: Privileges,
    /// Whether it is valid only in the datacenter that stores it.
    pub is_local: bool,
    /// When it was created, in milliseconds since 1970; unknown for legacy tokens.
    pub created_ms: Option<u64>,
    /// When it expires, in milliseconds since 1970.
    pub expires_ms: Option<u64>,
    /// The auth method that issued it.
    pub auth_method: Text,
    /// The zone and the precision in which its expiration time was written.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub expiry_detail: TimeDetail,
    /// Who has logged in, as in `github "repo:acme/shop"`: the auth method, and what it has verified. No update changes it.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub subject: Text,
    /// A bit for each character of the accessor that its creator has written as a capital.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub capitals: u64,
}

impl TokenDetails {
    /// Returns the details of a legacy token.
    pub fn with_accessor(accessor: Uuid) -> Self {
        Self { accessor, ..Self::default() }
    }

    /// Notes the spelling of the accessor, since Terraform replaces a token that comes back in another.
    pub fn spell_accessor(&mut self, typed: &[u8]) {
        let capitals = (0..36).zip(typed).filter(|(_, byte)| byte.is_ascii_uppercase());
        self.capitals = capitals.map(|(at, _)| 1 << at).sum();
    }

    /// Returns the accessor as its creator has spelled it.
    pub fn spelled_accessor(&self) -> String {
        let spell = |(at, c): (usize, char)| match self.capitals >> at & 1 {
            0 => c,
            _ => c.to_ascii_uppercase(),
        };
        self.accessor.to_string().char_indices().map(spell).collect()
    }
}

/// Returns whether a secret may be guessable. Its accessor is confidential then, since it may be a hash of the secret.
fn is_chosen(secret: &Text) -> bool {
    *secret != ANONYMOUS && parse_uuid(secret).is_none()
}

impl AclToken {
    /// Returns whether its secret is not a UUID, so that the accessor could help to guess it.
    pub fn has_chosen_secret(&self) -> bool {
        is_chosen(&self.id)
    }

    /// Returns what the token grants; `None` for a legacy token.
    pub fn privileges(&self) -> Option<&Privileges> {
        self.details.as_ref().filter(|_| !self.kind.is_legacy()).map(|details| &details.privileges)
    }

    /// Returns whether it is valid only in the datacenter that stores it.
    pub fn is_local(&self) -> bool {
        self.details.as_ref().is_some_and(|details| details.is_local)
    }

    /// Returns when it expires, in milliseconds since 1970.
    pub fn expires_ms(&self) -> Option<u64> {
        self.details.as_ref()?.expires_ms
    }

    /// Returns a copy without [`TokenDetails::expiry_detail`], and that value; `None` if it is not set.
    pub fn split_expiry_detail(&self) -> Option<(Self, TimeDetail)> {
        let detail = self.details.as_ref()?.expiry_detail;
        (detail != TimeDetail::default()).then(|| {
            let mut plain = self.clone();
            plain.details.get_or_insert_default().expiry_detail = TimeDetail::default();
            (plain, detail)
        })
    }

    /// Returns whether Consul 0.7.1 has all of its fields except the accessor.
    pub fn fits_original(&self) -> bool {
        self.details.as_ref().is_none_or(|details| {
            self.kind.is_legacy() && **details == TokenDetails::with_accessor(details.accessor)
        })
    }

    /// Returns a copy that stores this accessor, unless it has one.
    #[must_use]
    pub fn with_accessor(&self, accessor: Uuid) -> Self {
        if self.details.is_some() {
            return self.clone();
        }
        // A snapshot may have a legacy token without a type.
        let kind = if self.kind.is_legacy() { self.kind.clone() } else { TokenKind::Client };
        let details = Some(Box::new(TokenDetails::with_accessor(accessor)));
        Self { kind, details, ..self.clone() }
    }

    /// Returns the token as the legacy API shows it.
    pub fn legacy_form(self: &Arc<Self>) -> Arc<Self> {
        if self.details.is_none() {
            return Arc::clone(self);
        }
        let mut shown = Self { details: None, ..(**self).clone() };
        if let Some(privileges) = self.privileges() {
            let manages = privileges.has_policy(GLOBAL_MANAGEMENT_ID);
            shown.kind = if manages { TokenKind::Management } else { TokenKind::Client };
            let is_restricted = self.is_local() || self.expires_ms().is_some();
            if is_restricted || privileges.len() > usize::from(manages) {
                shown.rules = RULES_ELSEWHERE.into();
            }
        }
        Arc::new(shown)
    }
}

/// A token in requests and responses of the current API.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Token {
    /// The secret; `<hidden>` for callers that may only read ACLs.
    pub secret: TokenId,
    /// The description, which is the name of a legacy token.
    pub description: Text,
    /// Accessor, privileges and times. A legacy management token has the policy `global-management`.
    pub details: TokenDetails,
    /// `client` or `management` for a legacy token; otherwise empty.
    pub legacy_type: TokenKind,
    /// The rules of a legacy token.
    pub legacy_rules: Text,
    /// The index at which it was created.
    pub create_index: Index,
    /// The index at which it was last modified.
    pub modify_index: Index,
}

/// A change of a token, policy, role, auth method or binding rule.
///
/// Deletions return [`CommandResponse::Nothing`](crate::CommandResponse::Nothing), and the others the written object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclOp {
    /// Creates the first management token.
    Bootstrap {
        /// The caller may set the secret. The leader sets the rest.
        token: Token,
        /// The index of the ACLs at which the leader allowed it; set by the leader.
        checked_at: Index,
    },
    /// Creates a token. The leader generates a nil accessor and an empty secret.
    TokenCreate {
        /// The token.
        token: Token,
        /// The time to live, as an alternative to the expiration time.
        ttl: Option<Duration>,
    },
    /// Replaces the description and privileges of the token with this accessor. Other fields must be unset or unchanged.
    TokenUpdate(Token),
    /// Copies a token.
    TokenClone {
        /// The accessor of the token to copy.
        source: Uuid,
        /// The caller may set the description. The leader sets the rest.
        token: Token,
    },
    /// Deletes the token with this accessor.
    TokenDelete(Uuid),
    /// Deletes a batch of expired tokens. Only the leader proposes it.
    TokensExpire {
        /// Whether it applies to local tokens instead of global ones.
        is_local: bool,
        /// The leader's wall clock, in milliseconds since 1970.
        now_ms: u64,
    },
    /// Creates a policy, whose id must be nil.
    PolicyCreate(AclPolicy),
    /// Replaces a policy.
    PolicyUpdate(AclPolicy),
    /// Deletes a policy. Links to it are ignored from then on.
    PolicyDelete(Uuid),
    /// Creates a role, whose id must be nil.
    RoleCreate(AclRole),
    /// Replaces a role.
    RoleUpdate(AclRole),
    /// Deletes a role. Links to it are ignored from then on.
    RoleDelete(Uuid),
    /// Creates or replaces an auth method.
    AuthMethodSet {
        /// The method. In an update, an empty kind keeps the stored one.
        method: AuthMethod,
        /// Whether it must exist.
        is_update: bool,
    },
    /// Deletes an auth method with its rules and tokens, if it exists.
    AuthMethodDelete(Text),
    /// Creates a binding rule, whose id must be nil.
    BindingRuleCreate(BindingRule),
    /// Replaces a binding rule.
    BindingRuleUpdate(BindingRule),
    /// Deletes a binding rule, if it exists.
    BindingRuleDelete(Uuid),
    /// Creates the token of a login. Only the leader proposes it.
    Login {
        /// The token.
        token: Token,
        /// The modify index of its auth method when the leader verified the bearer token.
        method_index: Index,
    },
}

impl AclOp {
    /// Returns whether it is the one command that needs no token.
    pub fn is_bootstrap(&self) -> bool {
        matches!(self, Self::Bootstrap { .. })
    }

    /// Applies [`Privileges::merge_identities`] to the token or role that it writes.
    pub fn merge_identities(&mut self) {
        if let Self::TokenCreate { token, .. } | Self::TokenUpdate(token) = self {
            token.details.privileges.merge_identities(true);
        } else if let Self::RoleCreate(role) | Self::RoleUpdate(role) = self {
            role.privileges.merge_identities(true);
        }
    }

    /// Refuses a new token that would expire sooner than a current Consul allows. `now` is the time since 1970.
    ///
    /// # Errors
    /// The text of that Consul.
    pub fn check_lifetime(&self, now: Duration) -> Result<(), String> {
        let Self::TokenCreate { token, ttl } = self else { return Ok(()) };
        let until_expiry = || Duration::from_millis(token.details.expires_ms?).checked_sub(now);
        match ttl.or_else(until_expiry).filter(|it| *it < LIFETIME_MIN) {
            None => Ok(()),
            Some(lifetime) => Err(format!(
                "ExpirationTime cannot be less than {} in the future (was {})",
                GoDuration::from(LIFETIME_MIN),
                GoDuration::from(lifetime)
            )),
        }
    }
}

/// The object that an [`AclOp`] has written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclWritten {
    /// A token, with its secret.
    Token(Arc<Token>),
    /// A policy.
    Policy(Arc<AclPolicy>),
    /// A role.
    Role(Arc<AclRole>),
    /// An auth method.
    AuthMethod(Arc<AuthMethod>),
    /// A binding rule.
    BindingRule(Arc<BindingRule>),
}

/// Reads the token with this accessor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenGet(pub Uuid);

/// Reads the token with this secret, which is the caller's; empty for the anonymous token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSelf(pub TokenId);

/// The response to [`TokenSelf`], which needs no permission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnToken(pub Arc<Token>);

/// Reads the roles and policies that the token with this secret links, for an agent that compiles the rules itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenLinks(pub TokenId);

/// The response to [`TokenLinks`], which needs no permission.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LinkedObjects {
    /// The roles.
    pub roles: Vec<Arc<AclRole>>,
    /// The policies of the token and of its roles, whatever their datacenters.
    pub policies: Vec<Arc<AclPolicy>>,
}

/// Lists all tokens, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenList;

impl Row for Arc<Token> {
    fn is_visible(&self, permissions: &Permissions) -> bool {
        permissions.allows(Resource::Acl, b"", Access::Read)
    }

    fn redact(&mut self, permissions: &Permissions) {
        if !permissions.is_management() {
            let token = Self::make_mut(self);
            if is_chosen(&token.secret.0) {
                (token.details.accessor, token.details.capitals) = (Uuid::nil(), 0);
            }
            token.secret = TokenId(REDACTED_TOKEN.into());
        }
    }
}

impl Row for LinkedObjects {
    fn is_visible(&self, _: &Permissions) -> bool {
        true
    }
}

impl Row for OwnToken {
    fn is_visible(&self, _: &Permissions) -> bool {
        true
    }
}
