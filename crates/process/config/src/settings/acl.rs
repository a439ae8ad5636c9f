//! ACL policies and tokens.

use std::fmt;

use model::{DefaultPolicy, DownPolicy};
use specs::TokenKind;

use super::node::{NodeConfig, datacenter_name};
use crate::keys::Values;
use crate::location::Problem;

/// The ACL configuration. An empty token is an unset one.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct AclConfig {
    /// The settings that servers enforce. Client agents use some of them for their own endpoints.
    pub server: specs::Acl,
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
    /// Whether a server that denies by default may admit any machine.
    pub allows_open_ports: bool,
    /// Whether this is a client agent that enforces ACLs if its servers do, because no key of its own decides that.
    pub follows_servers: bool,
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
        let server = specs::Acl { replication_token, ..self.server.clone() };
        let Self { persist_tokens, allows_open_ports, follows_servers, .. } = *self;
        Self { server, persist_tokens, allows_open_ports, follows_servers, ..other.clone() }
    }
}

impl fmt::Debug for AclConfig {
    /// Omits the tokens.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AclConfig").field("server", &self.server).finish_non_exhaustive()
    }
}

pub(super) fn read(
    values: &Values<'_>,
    own_datacenter: &str,
    server: bool,
    enrolls: bool,
    warnings: &mut Vec<String>,
) -> Result<AclConfig, Problem> {
    let (default, down) = (values.acl_default_policy, values.acl_down_policy);
    let default_policy = DefaultPolicy::parse(default.get()).ok_or_else(|| {
        default.problem(format!("Unsupported default ACL policy: {}", default.get()))
    })?;
    let down_policy = match down.get() {
        "async-cache" => DownPolicy::ExtendCache,
        policy => DownPolicy::parse(policy)
            .ok_or_else(|| down.problem(format!("Unsupported down ACL policy: {policy}")))?,
    };
    let datacenter = datacenter(values, own_datacenter)?;
    // The identity that an agent is about to get enables access control.
    let is_decided = !datacenter.is_empty() || values.acl_enabled.is_set() || enrolls;
    if default_policy == DefaultPolicy::Deny && !is_decided {
        return Err(default.problem(
            "the default policy \"deny\" would deny nothing, because access control is off; set acl.enabled = true",
        ));
    }
    let version_8 = values.acl_enforce_version_8;
    // Its default applies only where access control is enabled.
    let version_8 = version_8.get() && (version_8.is_set() || !datacenter.is_empty());
    let config = specs::Acl {
        datacenter,
        default_policy,
        down_policy,
        // One cache holds a token with its policies and roles.
        ttl: [values.acl_policy_ttl, values.acl_role_ttl]
            .iter()
            .filter_map(|ttl| ttl.given())
            .fold(values.acl_ttl.get(), Ord::min),
        master_token: values.acl_master_token.get().to_owned(),
        replication_token: values.acl_replication_token.get().to_owned(),
        enforce_version_8: version_8 || values.acl_enabled.get(),
        enable_key_list_policy: values.acl_enable_key_list_policy.get(),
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
        allows_open_ports: values.acl_allow_open_ports.get(),
        follows_servers: !(server || is_decided || values.acl_enforce_version_8.is_set()),
        server: config,
        token: values.acl_token.get().to_owned(),
        agent_token: values.acl_agent_token.get().to_owned(),
        dns_token: values.acl_tokens_dns.get().to_owned(),
        file_registration_token: values
            .acl_tokens_config_file_service_registration
            .get()
            .to_owned(),
        persist_tokens: values.acl_enable_token_persistence.get(),
        agent_master_token: values.acl_agent_master_token.get().to_owned(),
    })
}

/// Returns why the agent must not start, if its settings look like access control and allow everything.
pub(super) fn half_enabled(
    values: &Values<'_>,
    acl: &specs::Acl,
    node: &NodeConfig,
    is_server: bool,
) -> Option<String> {
    if !acl.is_enabled() && !acl.master_token.is_empty() && !values.acl_enabled.is_set() {
        return Some(
            "a management token is set, but access control is off, so every request would be allowed; set \
             acl.enabled = true and acl.default_policy = \"deny\", or remove the token"
                .to_owned(),
        );
    }
    // A development agent has no data to lose.
    let decides_policy = is_server && !node.dev && acl.datacenter == node.datacenter;
    (decides_policy && !values.acl_default_policy.is_set()).then(|| {
        "access control is enabled without a default policy, so requests without a token could read and delete \
         everything; set acl.default_policy = \"deny\", or \"allow\" until all applications have tokens"
            .to_owned()
    })
}

/// Returns the datacenter that manages tokens; empty if ACLs are disabled.
fn datacenter(values: &Values<'_>, own: &str) -> Result<String, Problem> {
    let is_enabled = values.acl_enabled.get();
    let has_primary = is_enabled && values.primary_datacenter.is_set();
    let field = if has_primary { values.primary_datacenter } else { values.acl_datacenter };
    let name = field.given().unwrap_or(if is_enabled { own } else { "" });
    datacenter_name(name, "ACL datacenter").map_err(|why| field.problem(why))
}
