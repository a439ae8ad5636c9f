//! The behaviours that Consul changed in a way that could break a program written for 0.7.
//!
//! The agent that receives a request decides, and puts its choice into the command. Applying a log entry never reads a
//! [`BehaviorVersion`] from the configuration, since servers may be configured differently.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The value of the setting `behavior_version`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum BehaviorVersion {
    /// Consul 0.7, and this program before release 0.4.0.
    #[default]
    V0_7,
    /// Consul 1.22.
    V1_22,
}

impl BehaviorVersion {
    /// The header in which an agent names a version other than the default in its responses.
    pub const HEADER: &str = "X-Consul-Behavior-Version";

    /// Parses the value of the setting.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::V0_7, Self::V1_22].into_iter().find(|version| version.as_str() == text)
    }

    /// Returns the value of the setting.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::V0_7 => "0.7",
            Self::V1_22 => "1.22",
        }
    }

    /// Returns whether this version has made the change.
    pub fn has(self, _change: BehaviorChange) -> bool {
        match self {
            Self::V0_7 => false,
            Self::V1_22 => true,
        }
    }
}

impl fmt::Display for BehaviorVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

macro_rules! changes {
    ($($(#[$doc:meta])* $name:ident => $subject:literal,)*) => {
        /// A behaviour that depends on the [`BehaviorVersion`]. Each variant describes that of 1.22.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum BehaviorChange {
            $($(#[$doc])* $name,)*
        }

        impl BehaviorChange {
            /// All changes. Each has a section in `docs/coming-from-consul/differences.md`.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the heading of its section, which begins with a capital there.
            pub fn subject(self) -> &'static str {
                match self {
                    $(Self::$name => $subject,)*
                }
            }
        }
    };
}

changes! {
    /// Reading a key without permission is an error, and doesn't look like a missing key.
    DeniedKeyRead => "a denied read of a key",
    /// A denied operation on the keyring is a denial like any other.
    DeniedKeyring => "a denied request for the keyring",
    /// `?raw` is plain text, and an invalid or conflicting `?max_stale` is refused.
    ReadParameters => "parameters of reads",
    /// A route accepts only its documented methods.
    WrongMethod => "a wrong method",
    /// The agent's endpoints respond 404 to the id of a service or check that it doesn't have.
    UnknownIds => "an unknown service or check id",
    /// `?passing`, `?filter` and `?cached` are read as by a current Consul.
    Parameters => "parameters of the catalog",
    /// A write that changes nothing keeps the row's index, and wakes no blocking query.
    UnchangedWrites => "a write that changes nothing",
    /// `Checks` of a session adds to `serfHealth` instead of replacing it.
    SessionChecks => "`Checks` of a new session",
    /// Sessions have the JSON fields of a current Consul.
    SessionShape => "a session in responses",
    /// Transactions have the JSON fields and permissions of a current Consul.
    TxnShape => "transactions",
    /// `force-leave` needs `operator` write; `agent` write isn't enough.
    ForceLeave => "`force-leave`",
    /// A node's id is its identity: a known id under a new name renames the node.
    NodeIdentity => "a node's id",
    /// Raft and autopilot show a server under its node id instead of its address.
    ServerIds => "a server's id",
    /// Registrations that a current Consul refuses are refused.
    Registrations => "invalid registrations",
    /// Checks run as those of a current Consul do.
    Checks => "checks",
    /// DNS has the limits, negative answers and SOA record of a current Consul.
    Dns => "DNS",
    /// Autopilot has the defaults of a current Consul.
    AutopilotDefaults => "autopilot",
    /// Script checks over HTTP are off unless they are enabled.
    ScriptChecks => "script checks",
    /// The lifetime of a token has bounds.
    TokenLifetime => "a token's lifetime",
    /// The ACL endpoints merge identities, limit filters and word denials as a current Consul does.
    AclRequests => "the ACL endpoints",
    /// Commands print what those of a current Consul print.
    CommandOutput => "the output of commands",
    /// A server doesn't list `consul` among its own services.
    OwnService => "a server's own services",
    /// Other settings have the defaults of a current Consul.
    Defaults => "other defaults",
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_manual_lists_exactly_these_changes() {
        let page = include_str!("../../../../docs/coming-from-consul/differences.md");
        let subjects = page.lines().filter_map(|it| it.strip_prefix("### ")).map(str::to_lowercase);
        let declared = BehaviorChange::ALL.iter().map(|change| change.subject().to_lowercase());
        assert_eq!(BTreeSet::from_iter(subjects), BTreeSet::from_iter(declared));
    }
}
