//! The feature level of each request and command.
//!
//! Every server that takes part has [`FeatureLevel::PREVIOUS`], so only what has come since is listed here. A new
//! variant belongs to the newest level. So does a variant with a new field, for values in which the field is set.

use model::history::HistoryOp;
use model::{Command, Operation, ReadRequest};

use crate::{FeatureLevel, Request};

/// A value that only servers of some level understand.
pub trait Leveled {
    /// Returns the level that its receiver needs, and that a cluster must have finished before it is in the log.
    fn level(&self) -> FeatureLevel;
}

impl Leveled for Command {
    fn level(&self) -> FeatureLevel {
        match self {
            // A leader of the previous release would finish the upgrade to that one.
            Self::FinishUpgrade(_) => FeatureLevel::NEWEST,
            Self::RestoreCommit(commit) if commit.terms.is_some() => FeatureLevel::NEWEST,
            Self::History(op)
                if matches!(
                    **op,
                    HistoryOp::UndoRestore(_)
                        | HistoryOp::ForgetRestores(_)
                        | HistoryOp::Acknowledge(_)
                        | HistoryOp::SetBackup(_)
                        | HistoryOp::Exported(_)
                ) =>
            {
                FeatureLevel::NEWEST
            }
            Self::BackupRows(rows)
                if !rows.retired.is_empty()
                    || rows
                        .rehearsal
                        .iter()
                        .any(|(it, _)| it.passed_ms > 0 || it.keys_changed_ms > 0) =>
            {
                FeatureLevel::NEWEST
            }
            _ => FeatureLevel::PREVIOUS,
        }
    }
}

impl Leveled for Request {
    fn level(&self) -> FeatureLevel {
        match self {
            Self::Write(command, _) => command.level(),
            Self::Operate(Operation::Undo(undo), _) if !model::is_default(&undo.restore) => {
                FeatureLevel::NEWEST
            }
            Self::Read(ReadRequest::ServiceLookup(lookup), _) if lookup.port.is_some() => {
                FeatureLevel::NEWEST
            }
            Self::Operate(..) | Self::Read(..) | Self::Ping => FeatureLevel::PREVIOUS,
        }
    }
}
