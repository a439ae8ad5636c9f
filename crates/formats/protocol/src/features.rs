//! The level that each feature needs, and with it each request and command.
//!
//! Code asks for a [`Feature`] by its name, and never for the newest level. So a new level switches nothing off in a cluster
//! that hasn't finished it.

use model::history::HistoryOp;
use model::trust::{TrustChange, TrustRequest, TrustRow};
use model::{Command, Operation, ReadRequest};

use crate::{FeatureLevel, Request};

/// Something that a cluster does only after it has finished an upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// A restore keeps the state that it replaces, for an undo.
    KeptRestores,
    /// History records who has saved a snapshot.
    RecordedExports,
    /// History records who has changed the settings of the backup.
    RecordedBackupSettings,
    /// The log records the backup's retired keys, and when its keys were changed and rehearsed.
    RecordedBackupKeys,
    /// The state keeps the ends of the timelines that a store still needs.
    StoredTimelineEnds,
    /// The state records which tokens were deleted, and which a restore has removed.
    RemovedTokens,
    /// The templates of queries take all of Go's syntax, and a restore takes invalid ones.
    RecentTemplates,
    /// Servers without certificates prove the gossip key to each other.
    GossipKeyProof,
    /// A restore leaves the living sessions their nodes, checks and keys.
    LivingSessions,
    /// An undo is refused if it would do something else than its dry run has shown.
    PreviewedUndo,
    /// A revocation can keep the node's join token, which it otherwise ends.
    KeptJoinTokens,
    /// Join tokens can be lasting, and a cluster that one has founded awaits its admin token.
    LastingJoinTokens,
    /// An operator can read and replace the addresses that the cluster gives out.
    JoinAddresses,
    /// The stored rules of autopilot can leave the cleanup a default.
    DefaultCleanup,
    /// The log records that the stores in the servers' configurations count for nothing.
    IgnoredStores,
    /// A removed store gets a record of that. 0.7.0 would use it again without a record of its return.
    ClosedStores,
    /// The state before an unacknowledged loss stays, while later ones make room.
    KeptLosses,
    /// The setting `voters` limits the servers that vote. A leader of the previous release would give each a vote again.
    Standbys,
    /// The state records recoveries, and servers say what keeps them from one.
    RecordedRecoveries,
    /// Servers say how full the cluster is, and who fills it.
    Capacity,
    /// The state keeps the ends of hundreds of timelines, for a store that is set back to an old copy.
    ManyTimelineEnds,
    /// The log has the problems of the backup as values, and not as sentences.
    ProblemValues,
}

impl Feature {
    /// Returns the level that a cluster must have finished.
    pub fn level(self) -> FeatureLevel {
        match self {
            Self::KeptRestores
            | Self::RecordedExports
            | Self::RecordedBackupSettings
            | Self::RecordedBackupKeys
            | Self::StoredTimelineEnds
            | Self::RemovedTokens
            | Self::RecentTemplates
            | Self::GossipKeyProof => FeatureLevel::Eight,
            Self::LivingSessions
            | Self::KeptJoinTokens
            | Self::LastingJoinTokens
            | Self::JoinAddresses
            | Self::DefaultCleanup
            | Self::IgnoredStores
            | Self::ClosedStores
            | Self::KeptLosses
            | Self::Standbys
            | Self::RecordedRecoveries
            | Self::Capacity
            | Self::ManyTimelineEnds
            | Self::ProblemValues
            | Self::PreviewedUndo => FeatureLevel::Nine,
        }
    }
}

/// A value that only servers of some level understand.
///
/// Every server that takes part has [`FeatureLevel::PREVIOUS`], so the implementations list only what has come since: new
/// variants, and values in which a new field is set.
pub trait Leveled {
    /// Returns the level that its receiver needs, and that a cluster must have finished before it is in the log.
    fn level(&self) -> FeatureLevel;
}

impl Leveled for Command {
    fn level(&self) -> FeatureLevel {
        match self {
            // A leader of the previous release would finish the upgrade to that one.
            Self::FinishUpgrade(_) => FeatureLevel::NEWEST,
            Self::RestoreCommit(commit)
                if commit.terms.is_some_and(|terms| terms.locks.is_some()) =>
            {
                Feature::LivingSessions.level()
            }
            Self::RestoreCommit(commit) if commit.terms.is_some_and(|terms| terms.keeps_losses) => {
                Feature::KeptLosses.level()
            }
            Self::AutopilotSet(set) if set.config.is_cleanup_default => {
                Feature::DefaultCleanup.level()
            }
            Self::BackupRows(rows) if rows.ignores_configured => Feature::IgnoredStores.level(),
            Self::BackupRows(rows) if rows.destinations.values().any(|entry| entry.is_closed) => {
                Feature::ClosedStores.level()
            }
            Self::BackupRows(rows) if !rows.has_only_sentences() => Feature::ProblemValues.level(),
            Self::Trust(change) if change.needs_lasting_tokens() => {
                Feature::LastingJoinTokens.level()
            }
            Self::Trust(change) if has_recoveries(change) => Feature::RecordedRecoveries.level(),
            Self::History(op) => match &**op {
                HistoryOp::UndoRestore(undo) if undo.terms.locks.is_some() => {
                    Feature::LivingSessions.level()
                }
                HistoryOp::UndoRestore(undo) if undo.fingerprint.is_some() => {
                    Feature::PreviewedUndo.level()
                }
                HistoryOp::UndoRestore(undo) if undo.terms.keeps_losses => {
                    Feature::KeptLosses.level()
                }
                HistoryOp::ForgetRestore(_) => Feature::KeptLosses.level(),
                _ => FeatureLevel::PREVIOUS,
            },
            _ => FeatureLevel::PREVIOUS,
        }
    }
}

impl Leveled for TrustRequest {
    fn level(&self) -> FeatureLevel {
        match self {
            Self::RevokeNodeOnly(_) => Feature::KeptJoinTokens.level(),
            Self::CreateJoinToken(wanted) if wanted.is_lasting => {
                Feature::LastingJoinTokens.level()
            }
            Self::RevokeNodeAndToken(_) => Feature::LastingJoinTokens.level(),
            Self::JoinAddresses | Self::SetJoinAddresses(_) => Feature::JoinAddresses.level(),
            _ => FeatureLevel::PREVIOUS,
        }
    }
}

fn has_recoveries(change: &TrustChange) -> bool {
    let mut rows = change.rows.iter().filter_map(|update| update.after.as_deref());
    rows.any(|row| matches!(row, TrustRow::Cluster(cluster) if !cluster.recoveries.is_empty()))
}

impl Leveled for Request {
    fn level(&self) -> FeatureLevel {
        match self {
            Self::Write(command, _) => command.level(),
            Self::Operate(Operation::Undo(undo), _) if undo.fingerprint.is_some() => {
                Feature::PreviewedUndo.level()
            }
            Self::Operate(Operation::Trust(request), _) => request.level(),
            Self::Operate(Operation::RecoveryStatus | Operation::AcknowledgeRecoveries, _) => {
                Feature::RecordedRecoveries.level()
            }
            Self::Operate(Operation::Capacity | Operation::Top(_), _)
            | Self::Read(ReadRequest::KvUsage(_), _) => Feature::Capacity.level(),
            Self::Operate(..) | Self::Read(..) | Self::Ping => FeatureLevel::PREVIOUS,
        }
    }
}
