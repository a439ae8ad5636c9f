//! ACL policies and tokens.

use std::fmt;

use agent::TokenKind;
use model::{DefaultPolicy, DownPolicy};

use super::node::datacenter_name;
use super::values::Values;
use crate::location::{InKey as _, Problem};
use crate::reload::{Changes, Live};

/// The ACL configuration. An empty token is an unset one.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct AclConfig {
    /// The settings that servers enforce. Client agents use some of them for their own endpoints.
    pub server: server::Acl,
    /// The default token for HTTP requests, DNS lookups, and the registration of services and checks.
    pub token: String,
    /// The token for the agent's own operations.
    pub agent_token: String,
    /// The token that grants access to this agent's endpoints even if no server is reachable.
    pub agent_master_token: String,
    /// The token for DNS lookups.
    pub dns_token: String,
    /// The token for services and checks in configuration files.
    pub file_registration_token: String,
    /// Whether tokens that are set over HTTP survive a restart.
    pub persist_tokens: bool,
}

impl AclConfig {
    /// Returns a token as configured, without falling back to the default token.
    pub fn token_of(&self, kind: TokenKind) -> &str {
        match kind {
            TokenKind::Default => &self.token,
            TokenKind::Agent => &self.agent_token,
            TokenKind::AgentRecovery => &self.agent_master_token,
            TokenKind::Replication => &self.server.replication_token,
            TokenKind::Dns => &self.dns_token,
            TokenKind::FileRegistration => &self.file_registration_token,
        }
    }

    /// Returns this configuration with the agent's tokens of another one.
    pub fn with_tokens_of(&self, other: &Self) -> Self {
        let replication_token = other.server.replication_token.clone();
        let server = server::Acl { replication_token, ..self.server.clone() };
        Self { server, persist_tokens: self.persist_tokens, ..other.clone() }
    }

    /// Whether this configuration denies every operation on the agent that a token does not explicitly allow.
    pub fn denies_by_default(&self) -> bool {
        let config = &self.server;
        config.is_enabled()
            && config.enforce_version_8
            && config.default_policy == DefaultPolicy::Deny
    }
}

impl fmt::Debug for AclConfig {
    /// Omits the tokens.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AclConfig").field("server", &self.server).finish_non_exhaustive()
    }
}

pub(super) fn read(
    values: Values<'_>,
    own_datacenter: &str,
    server: bool,
    warnings: &mut Vec<String>,
) -> Result<AclConfig, Problem> {
    let default_policy = match values.text("acl_default_policy") {
        None => DefaultPolicy::default(),
        Some(policy) => DefaultPolicy::parse(policy)
            .ok_or_else(|| format!("Unsupported default ACL policy: {policy}"))
            .in_key("acl_default_policy")?,
    };
    let down_policy = match values.text("acl_down_policy") {
        None => DownPolicy::default(),
        Some("async-cache") => DownPolicy::ExtendCache,
        Some(policy) => DownPolicy::parse(policy)
            .ok_or_else(|| format!("Unsupported down ACL policy: {policy}"))
            .in_key("acl_down_policy")?,
    };
    let token = |path| values.text(path).unwrap_or_default().to_owned();
    let defaults = server::Acl::default();
    let config = server::Acl {
        datacenter: datacenter(values, own_datacenter)?,
        default_policy,
        down_policy,
        // One cache holds a token with its policies and roles.
        ttl: ["acl.policy_ttl", "acl.role_ttl"]
            .iter()
            .filter_map(|path| values.duration(path))
            .fold(values.duration("acl_ttl").unwrap_or(defaults.ttl), Ord::min),
        master_token: token("acl_master_token"),
        replication_token: token("acl_replication_token"),
        enforce_version_8: values.is_true("acl_enforce_version_8") || values.is_true("acl.enabled"),
        enable_key_list_policy: values.is_true("acl.enable_key_list_policy"),
        bootstrap_reset_file: None,
    };
    // Client agents get their policies from the servers, so only servers need `acl_datacenter`.
    if server && !config.is_enabled() {
        let ineffective = [
            ("acl_master_token", !config.master_token.is_empty()),
            ("acl_replication_token", !config.replication_token.is_empty()),
            ("acl_default_policy = \"deny\"", config.default_policy == DefaultPolicy::Deny),
            ("acl_enforce_version_8", config.enforce_version_8),
        ];
        for (key, _) in ineffective.iter().filter(|(_, is_set)| *is_set) {
            warnings.push(format!("{key} has no effect without acl_datacenter: ACLs are disabled"));
        }
    }
    Ok(AclConfig {
        server: config,
        token: token("acl_token"),
        agent_token: token("acl_agent_token"),
        dns_token: token("acl.tokens.dns"),
        file_registration_token: token("acl.tokens.config_file_service_registration"),
        persist_tokens: values.is_true("acl.enable_token_persistence"),
        agent_master_token: token("acl_agent_master_token"),
    })
}

/// Returns the datacenter that manages tokens; empty if ACLs are disabled.
fn datacenter(values: Values<'_>, own: &str) -> Result<String, Problem> {
    let is_enabled = values.is_true("acl.enabled");
    let has_primary = is_enabled && values.text("primary_datacenter").is_some();
    let key = if has_primary { "primary_datacenter" } else { "acl_datacenter" };
    let name = values.text(key).unwrap_or(if is_enabled { own } else { "" });
    datacenter_name(name, "ACL datacenter").in_key(key)
}

pub(super) fn compare(old: &AclConfig, new: &AclConfig, changes: &mut Changes) {
    changes.restart_if("acl_datacenter", old.server.datacenter != new.server.datacenter);
    changes
        .restart_if("acl_default_policy", old.server.default_policy != new.server.default_policy);
    changes.restart_if("acl_down_policy", old.server.down_policy != new.server.down_policy);
    changes.restart_if(
        "acl.enable_key_list_policy",
        old.server.enable_key_list_policy != new.server.enable_key_list_policy,
    );
    changes.restart_if("acl_ttl", old.server.ttl != new.server.ttl);
    changes.restart_if(
        "acl_enforce_version_8",
        old.server.enforce_version_8 != new.server.enforce_version_8,
    );
    changes.restart_if("acl_master_token", old.server.master_token != new.server.master_token);
    changes.restart_if("acl.enable_token_persistence", old.persist_tokens != new.persist_tokens);
    changes.live_if(Live::AclTokens, old.with_tokens_of(new) != *old);
}
