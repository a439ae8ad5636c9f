//! Auth methods and binding rules, with which workloads exchange an outside credential for a token.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Access, Index, Permissions, Resource, Row, Secret, Text};

/// A value in the configuration of an auth method.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigValue {
    /// A string.
    Text(Text),
    /// A whole number.
    Number(i64),
    /// A boolean.
    Bool(bool),
    /// A list of strings.
    List(Vec<Text>),
    /// An object of strings.
    Map(BTreeMap<Text, Text>),
}

impl std::fmt::Debug for ConfigValue {
    /// Omits the value, which may be a credential.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("<hidden>")
    }
}

/// A way to verify bearer tokens.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AuthMethod {
    /// The name; unique regardless of case.
    pub name: Text,
    /// `jwt` or `kubernetes`. A snapshot may bring others.
    pub kind: Text,
    /// The name for people.
    pub display_name: Text,
    /// A human-readable description.
    pub description: Text,
    /// The lifetime of its tokens; zero if they don't expire.
    pub max_token_ttl: Duration,
    /// `global` if its tokens are valid in all datacenters; otherwise `local` or empty.
    pub token_locality: Text,
    /// The settings of its kind.
    pub config: BTreeMap<Text, ConfigValue>,
    /// Whether it belongs to the ACL datacenter, from which the others replicate it; set by the leader.
    pub is_global: bool,
    /// The index at which it was created.
    pub create_index: Index,
    /// The index at which it was last modified.
    pub modify_index: Index,
}

/// Says what the token of a login gets.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BindingRule {
    /// The id, which the leader generates.
    pub id: Uuid,
    /// A human-readable description.
    pub description: Text,
    /// The name of its auth method.
    pub auth_method: Text,
    /// The filter expression that a login must match; empty for all.
    pub selector: Text,
    /// `service`, `node`, `role`, `policy` or `templated-policy`.
    pub bind_type: Text,
    /// The name of what is bound, in which `${…}` stands for a value of the login.
    pub bind_name: Text,
    /// The variable `Name` of a templated policy, in the same form.
    pub bind_variable: Text,
    /// As [`AuthMethod::is_global`].
    pub is_global: bool,
    /// The index at which it was created.
    pub create_index: Index,
    /// The index at which it was last modified.
    pub modify_index: Index,
}

/// A request to exchange a bearer token.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Login {
    /// The name of the auth method.
    pub method: Text,
    /// The bearer token.
    pub bearer: Secret,
    /// [`Login::DESCRIPTION`] and the caller's `Meta`. The leader adds the verified subject for the new token.
    pub description: Text,
}

impl Login {
    /// The words with which the description of a login's token begins.
    pub const DESCRIPTION: &str = "token created via login";

    /// Returns the description of a token: `requested`, with the verified `subject` before what the caller has chosen.
    pub fn describe(subject: &[u8], requested: &[u8]) -> Text {
        let meta = requested.strip_prefix(Self::DESCRIPTION.as_bytes()).unwrap_or(requested);
        let separator = if meta.is_empty() || meta.starts_with(b": ") { ")" } else { "): " };
        [Self::DESCRIPTION.as_bytes(), b" (", subject, separator.as_bytes(), meta].concat().into()
    }
}

/// Reads the auth method with this name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthMethodGet(pub Text);

/// Lists all auth methods, sorted by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthMethodList;

/// Reads one binding rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindingRuleGet(pub Uuid);

/// Lists the binding rules of the auth method with this name; all if it is empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindingRuleList(pub Text);

impl AuthMethod {
    /// The key of the only credential in a configuration.
    pub const SECRET_KEY: &str = "ServiceAccountJWT";

    /// Returns whether its tokens are valid in all datacenters.
    pub fn makes_global_tokens(&self) -> bool {
        self.token_locality == "global"
    }

    /// Replaces the credential in its configuration.
    pub fn hide_secret(&mut self) {
        for (key, value) in &mut self.config {
            if key.eq_ignore_ascii_case(Self::SECRET_KEY.as_bytes()) {
                *value = ConfigValue::Text(crate::REDACTED_TOKEN.into());
            }
        }
    }
}

impl Row for Arc<AuthMethod> {
    fn is_visible(&self, permissions: &Permissions) -> bool {
        permissions.allows(Resource::Acl, b"", Access::Read)
    }

    fn redact(&mut self, permissions: &Permissions) {
        if !permissions.is_management() {
            Self::make_mut(self).hide_secret();
        }
    }
}

impl Row for Arc<BindingRule> {
    fn is_visible(&self, permissions: &Permissions) -> bool {
        permissions.allows(Resource::Acl, b"", Access::Read)
    }
}
