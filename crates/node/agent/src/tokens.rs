//! The ACL tokens that an agent uses itself. They can be replaced while it runs.

use std::fmt;
use std::sync::Arc;

use locks::RwLock;
use model::Text;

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

/// A replaceable token, which clones share. An empty token is an unset one.
#[derive(Clone, Default)]
pub struct SharedToken(Arc<RwLock<Text>>);

impl SharedToken {
    /// Returns the current token.
    pub fn get(&self) -> Text {
        self.0.read().clone()
    }

    /// Replaces the token.
    pub fn set(&self, token: Text) {
        *self.0.write() = token;
    }
}

impl<T: Into<Text>> From<T> for SharedToken {
    fn from(token: T) -> Self {
        Self(Arc::new(RwLock::new(token.into())))
    }
}

/// Omits the token.
impl fmt::Debug for SharedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedToken")
    }
}
