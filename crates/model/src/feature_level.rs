//! Feature levels: the commands, requests and operations that each release supports.
//!
//! Messages between members and log entries have no field names, so a member can't skip fields that it doesn't know.
//! Each server announces its level in a gossip tag. Messages of a newer level are sent, or written to the log, only once
//! all servers of the datacenter have reached that level.
//! `docs/internals/rpc.md` tells how to add a command, a read request or a field.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{AclChange, AclObject, AclOp, Command, Error, KvOp, KvVerb, Operation, ReadRequest};

/// The level of commands, read requests and operations that a server supports. It includes all lower levels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FeatureLevel {
    /// Everything that belongs to no other level. Servers of this release announce no level.
    One,
    /// [`Operation::TransferLeader`] and [`Registration::keeps_unchanged_node`](crate::Registration::keeps_unchanged_node).
    Two,
    /// Several datacenters; `docs/guides/upgrades.md` lists the features.
    Three,
    /// Write limits and traces; `docs/guides/upgrades.md` lists the features.
    Four,
    /// Comparison of the servers' states; `docs/guides/upgrades.md` lists the features.
    Five,
}

/// The start of the error for servers that are too old.
const REFUSAL: &str = "this needs all servers on release";

/// The same error after the name of a feature.
const NAMED_REFUSAL: &str = "need all servers on this release";

impl FeatureLevel {
    /// All levels, in order.
    const ALL: [Self; 5] = [Self::One, Self::Two, Self::Three, Self::Four, Self::Five];

    /// The level of this program.
    pub const NEWEST: Self = Self::Five;

    /// The gossip tag in which a server announces its level.
    pub const TAG: &str = "_level";

    /// Returns the first release with this level.
    pub fn release(self) -> &'static str {
        match self {
            Self::One => "0.0.0",
            Self::Two => "0.1.0",
            Self::Three => "0.2.0",
            Self::Four => "0.3.0",
            Self::Five => "0.4.0",
        }
    }

    /// Returns the number in the gossip tag.
    pub fn number(self) -> usize {
        match self {
            Self::One => 1,
            Self::Two => 2,
            Self::Three => 3,
            Self::Four => 4,
            Self::Five => 5,
        }
    }

    /// Returns the level of a server with this gossip tag, or without one. A level that this program doesn't know yet counts
    /// as [`Self::NEWEST`].
    pub fn from_tag(tag: Option<&str>) -> Self {
        Self::from_number(tag.and_then(|tag| tag.parse().ok()).unwrap_or(1))
    }

    fn from_number(number: usize) -> Self {
        let reached = |level: &Self| level.number() <= number;
        Self::ALL.into_iter().rev().find(reached).unwrap_or(Self::One)
    }

    /// Returns whether this is an error of [`require`](Self::require), on any member.
    pub fn is_refusal(error: &Error) -> bool {
        matches!(error.kind(), Error::Unavailable(text) if text.starts_with(REFUSAL) || text.contains(NAMED_REFUSAL))
    }

    /// Puts the name of a feature into an error of [`require`](Self::require). Other errors stay as they are.
    pub fn name_feature(error: Error, feature: Option<&str>) -> Error {
        if let (Some(feature), Error::Unavailable(text)) = (feature, error.kind())
            && let Some((_, server)) = text.strip_prefix(REFUSAL).and_then(|it| it.split_once(';'))
        {
            return Error::Unavailable(format!("{feature} {NAMED_REFUSAL};{server}"));
        }
        error
    }

    /// Fails unless all of these servers support this level. The level of a server that gossip doesn't know yet is `None`.
    ///
    /// # Errors
    /// [`Error::Unavailable`] with the required release and the first server that is older. Members of every release can
    /// read this error.
    pub fn require<'a>(
        self,
        servers: impl IntoIterator<Item = (&'a str, Option<Self>)>,
    ) -> Result<(), Error> {
        if self == Self::One {
            return Ok(());
        }
        let mut servers = servers.into_iter();
        let Some((name, level)) = servers.find(|(_, level)| *level < Some(self)) else {
            return Ok(());
        };
        let (release, reason) = (
            self.release(),
            match level {
                Some(_) => "is older",
                None => "has not reported its release yet",
            },
        );
        Err(Error::Unavailable(format!("{REFUSAL} {release}; {name} {reason}")))
    }
}

/// A level is sent as its number, so that levels of later releases decode as [`FeatureLevel::NEWEST`].
impl Serialize for FeatureLevel {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.number().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for FeatureLevel {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        usize::deserialize(deserializer).map(Self::from_number)
    }
}

// A new variant belongs to a new level. So does a variant with a new field, for values in which the field is set.

impl Command {
    /// Returns the name, in the plural, of a feature of level 3 or later that a user has asked for with this command.
    pub fn feature(&self) -> Option<&'static str> {
        match self {
            Self::Register(registration) => registration.feature(),
            Self::Txn(ops) if has_new_verb(ops) => {
                Some("the verbs get-or-empty and check-not-exists")
            }
            Self::QuerySet(set) => set.query.service.feature(),
            Self::CatalogTxn(_) => Some("transactions on the catalog"),
            Self::Acl(op) => Some(op.feature()),
            Self::AutopilotSet(_) => Some("changes of autopilot"),
            _ => None,
        }
    }

    /// Returns the level that all servers must support before the command is written to the log.
    pub fn level(&self) -> FeatureLevel {
        match self {
            Self::Register(_) | Self::Txn(_) if self.feature().is_some() => FeatureLevel::Three,
            Self::QuerySet(set) if set.query.service.details.is_some() => FeatureLevel::Four,
            Self::Register(_)
            | Self::Deregister(_)
            | Self::Kv(_)
            | Self::Txn(_)
            | Self::SessionCreate(_)
            | Self::SessionDestroy(_)
            | Self::AclSet(_)
            | Self::AclDelete(_)
            | Self::QuerySet(_)
            | Self::QueryDelete(_)
            | Self::Coordinates(_)
            | Self::SessionExpire { .. }
            | Self::LockDelaysBegin(_)
            | Self::TombstoneReap(_)
            | Self::RestoreBegin(_)
            | Self::RestoreChunk(_)
            | Self::RestoreCommit(_) => FeatureLevel::One,
            Self::LimitsSet(_) => FeatureLevel::Four,
            Self::CatalogTxn(_) | Self::KvReplication(_) | Self::AutopilotSet(_) => {
                FeatureLevel::Three
            }
            Self::Acl(op) => match &**op {
                AclOp::PolicyCreate(policy) | AclOp::PolicyUpdate(policy) => policy.level(),
                _ => FeatureLevel::Three,
            },
            Self::AclReplicate(batch) => {
                batch.changes.iter().map(change_level).max().unwrap_or(FeatureLevel::Three)
            }
        }
    }
}

fn change_level(change: &AclChange) -> FeatureLevel {
    match change {
        AclChange::Put(AclObject::Policy(policy)) => policy.level(),
        _ => FeatureLevel::Three,
    }
}

fn has_new_verb(ops: &[KvOp]) -> bool {
    ops.iter().any(|op| matches!(op.verb, KvVerb::GetOrEmpty | KvVerb::CheckNotExists))
}

impl ReadRequest {
    /// Returns the level that servers must support to respond to it.
    pub fn level(&self) -> FeatureLevel {
        match self {
            Self::TxnRead(read) if has_new_verb(&read.ops) => FeatureLevel::Three,
            Self::QueryExecuteRemote(read) if read.service.details.is_some() => FeatureLevel::Four,
            Self::KvGet(_)
            | Self::KvList(_)
            | Self::KvKeys(_)
            | Self::TxnRead(_)
            | Self::CatalogNodes(_)
            | Self::CatalogServices(_)
            | Self::CatalogService(_)
            | Self::CatalogNode(_)
            | Self::HealthNode(_)
            | Self::HealthChecks(_)
            | Self::HealthState(_)
            | Self::HealthService(_)
            | Self::SessionInfo(_)
            | Self::SessionList(_)
            | Self::SessionNode(_)
            | Self::AclInfo(_)
            | Self::AclList(_)
            | Self::QueryGet(_)
            | Self::QueryList(_)
            | Self::QueryExecute(_)
            | Self::QueryExecuteRemote(_)
            | Self::QueryExplain(_)
            | Self::CoordinateNodes(_)
            | Self::CoordinateLookup(_)
            | Self::NodeLookup(_)
            | Self::AddressLookup(_)
            | Self::ServiceLookup(_) => FeatureLevel::One,
            Self::CatalogTxnRead(_)
            | Self::KvChanges(_)
            | Self::CatalogUsage(_)
            | Self::TokenGet(_)
            | Self::TokenSelf(_)
            | Self::TokenList(_)
            | Self::PolicyGet(_)
            | Self::PolicyList(_)
            | Self::RoleGet(_)
            | Self::RoleList(_)
            | Self::AclObjects(_)
            | Self::ServiceSummaries(_)
            | Self::NodeSummaries(_)
            | Self::FailingChecks(_)
            | Self::MatchingServices(_)
            | Self::MatchingChecks(_)
            | Self::KeySummaries(_) => FeatureLevel::Three,
        }
    }
}

impl Operation {
    /// Returns the level that servers must support to execute it.
    pub fn level(&self) -> FeatureLevel {
        match self {
            Self::Peers
            | Self::RaftConfiguration
            | Self::RaftRemovePeer(_)
            | Self::Keyring(_)
            | Self::ResolveToken
            | Self::SessionRenew(_)
            | Self::FireEvent(_)
            | Self::UpdateCoordinate(_)
            | Self::BootstrapPromise { .. } => FeatureLevel::One,
            Self::TransferLeader(_) => FeatureLevel::Two,
            Self::PoolKeyring { .. }
            | Self::Datacenters
            | Self::DatacenterCoordinates
            | Self::Probe
            | Self::KvReplication
            | Self::AutopilotConfig
            | Self::AutopilotHealth
            | Self::AclVersion(_)
            | Self::ResolveRules(_)
            | Self::AclReplication
            | Self::AclReplicationAcceptLoss => FeatureLevel::Three,
            Self::Limits => FeatureLevel::Four,
            Self::CompareStates | Self::RequestDigests(_) | Self::ReportDigests(_) => {
                FeatureLevel::Five
            }
        }
    }

    /// Returns whether only the servers that receive it need its level, and not all of the datacenter.
    pub fn tolerates_older_servers(&self) -> bool {
        matches!(self, Self::CompareStates | Self::RequestDigests(_) | Self::ReportDigests(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_or_invalid_tag_is_level_one() {
        for (tag, level) in [
            (None, FeatureLevel::One),
            (Some(""), FeatureLevel::One),
            (Some("0"), FeatureLevel::One),
            (Some("-2"), FeatureLevel::One),
            (Some("many"), FeatureLevel::One),
            (Some("1"), FeatureLevel::One),
            (Some("2"), FeatureLevel::Two),
            (Some("4000000000"), FeatureLevel::NEWEST),
        ] {
            assert_eq!(FeatureLevel::from_tag(tag), level, "{tag:?}");
        }
        for level in FeatureLevel::ALL {
            assert_eq!(FeatureLevel::from_tag(Some(&level.number().to_string())), level);
        }
        assert_eq!(FeatureLevel::ALL.last(), Some(&FeatureLevel::NEWEST));
        assert!(FeatureLevel::ALL.is_sorted());
    }

    #[test]
    fn error_names_the_first_older_server() {
        let (old, new) = (Some(FeatureLevel::One), Some(FeatureLevel::Two));
        let require = |level: FeatureLevel, servers: &[(&str, Option<FeatureLevel>)]| {
            let result = level.require(servers.iter().copied());
            result.map_err(|error| error.to_string())
        };
        assert_eq!(require(FeatureLevel::One, &[("s1", old), ("s2", None)]), Ok(()));
        assert_eq!(require(FeatureLevel::Two, &[("s1", new), ("s2", new)]), Ok(()));
        let refused =
            |reason: &str| Err(format!("this needs all servers on release 0.1.0; {reason}"));
        assert_eq!(require(FeatureLevel::Two, &[("s1", new), ("s2", old)]), refused("s2 is older"));
        assert_eq!(
            require(FeatureLevel::Two, &[("s1", new), ("s3", None)]),
            refused("s3 has not reported its release yet")
        );
    }
}
