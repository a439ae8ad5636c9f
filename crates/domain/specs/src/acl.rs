//! The ACL settings of a server, and the tokens that an agent uses itself.

use std::path::PathBuf;
use std::time::Duration;

use model::{DefaultPolicy, DownPolicy};

/// ACL settings. ACLs are disabled by default.
#[derive(Clone, PartialEq, Eq)]
pub struct Acl {
    /// The authoritative datacenter for ACLs, in lower case. Empty disables ACLs.
    pub datacenter: String,
    /// The policy when no rule matches. The ACL datacenter's value applies. Default: allow.
    pub default_policy: DefaultPolicy,
    /// The policy while the ACL datacenter is unreachable. Default: extend the cache.
    pub down_policy: DownPolicy,
    /// How long resolved tokens are cached. The ACL datacenter's value applies. Default: 30 s.
    pub ttl: Duration,
    /// A management token that a new leader creates if it is missing; empty for none.
    pub master_token: String,
    /// A management token with which the leader replicates the ACL datacenter's tokens; empty for no replication.
    pub replication_token: String,
    /// Whether node, session and agent rules are enforced. Default: true.
    pub enforce_version_8: bool,
    /// Whether recursive reads of keys need `list` access to their prefix. Default: false.
    pub enable_key_list_policy: bool,
    /// The file that allows another bootstrap; `None` without a data directory.
    pub bootstrap_reset_file: Option<PathBuf>,
}

impl Default for Acl {
    fn default() -> Self {
        Self {
            datacenter: String::new(),
            default_policy: DefaultPolicy::default(),
            down_policy: DownPolicy::default(),
            ttl: Duration::from_secs(30),
            master_token: String::new(),
            replication_token: String::new(),
            enforce_version_8: true,
            enable_key_list_policy: false,
            bootstrap_reset_file: None,
        }
    }
}

impl std::fmt::Debug for Acl {
    /// Omits the tokens.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Acl")
            .field("datacenter", &self.datacenter)
            .field("default_policy", &self.default_policy)
            .field("down_policy", &self.down_policy)
            .field("ttl", &self.ttl)
            .field("enforce_version_8", &self.enforce_version_8)
            .finish_non_exhaustive()
    }
}

impl Acl {
    /// Whether ACLs are enabled.
    pub fn is_enabled(&self) -> bool {
        !self.datacenter.is_empty()
    }
}

/// The purpose of one of the agent's tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TokenKind {
    /// Requests, services and checks without a token.
    Default,
    /// The node's own catalog entries.
    Agent,
    /// Access to this agent while no server is reachable.
    AgentRecovery,
    /// ACL replication.
    Replication,
    /// DNS lookups.
    Dns,
    /// Services and checks in configuration files.
    FileRegistration,
}

impl TokenKind {
    /// All kinds, in the order of their declaration.
    pub const ALL: [Self; 6] = [
        Self::Default,
        Self::Agent,
        Self::AgentRecovery,
        Self::Replication,
        Self::Dns,
        Self::FileRegistration,
    ];

    /// Parses the current or a former name.
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "acl_token" => Some(Self::Default),
            "acl_agent_token" => Some(Self::Agent),
            "agent_master" | "acl_agent_master_token" => Some(Self::AgentRecovery),
            "acl_replication_token" => Some(Self::Replication),
            "dns_token" => Some(Self::Dns),
            _ => Self::ALL.into_iter().find(|kind| kind.as_str() == name),
        }
    }

    /// Returns the name in `acl.tokens` and in the HTTP API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Agent => "agent",
            Self::AgentRecovery => "agent_recovery",
            Self::Replication => "replication",
            Self::Dns => "dns",
            Self::FileRegistration => "config_file_service_registration",
        }
    }

    /// Returns whether the default token is used while this one is unset.
    pub fn falls_back_to_default(self) -> bool {
        matches!(self, Self::Agent | Self::Dns | Self::FileRegistration)
    }
}
