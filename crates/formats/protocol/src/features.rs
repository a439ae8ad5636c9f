//! The feature level of each request and command.
//!
//! Every server that takes part has [`FeatureLevel::OLDEST_SERVER`], so only what has come since is listed here. A new
//! variant belongs to the newest level. So does a variant with a new field, for values in which the field is set.

use model::{Command, Operation};

use crate::{FeatureLevel, Request};

/// A value that only servers of some level understand.
pub trait Leveled {
    /// Returns the level that all servers need before it is sent or written to the log.
    fn level(&self) -> FeatureLevel;
}

impl Leveled for Command {
    fn level(&self) -> FeatureLevel {
        match self {
            Self::FinishUpgrade(_) | Self::BackupRows(_) => FeatureLevel::Seven,
            Self::History(op) if matches!(**op, model::history::HistoryOp::Recover(_)) => {
                FeatureLevel::Seven
            }
            Self::BackupSet(it) if !it.with_parameters.is_empty() => FeatureLevel::Seven,
            _ => FeatureLevel::OLDEST_SERVER,
        }
    }
}

fn needs_level_seven(request: &model::backup::Request) -> bool {
    use model::backup::{Request, has_parameters};
    match request {
        Request::Configure(change) => change.add.iter().any(|store| has_parameters(store)),
        request => matches!(request, Request::SyncWithSnapshot(_)),
    }
}

impl Leveled for Operation {
    fn level(&self) -> FeatureLevel {
        match self {
            Self::Upgrade => FeatureLevel::Seven,
            Self::Backup(request) if needs_level_seven(request) => FeatureLevel::Seven,
            _ => FeatureLevel::OLDEST_SERVER,
        }
    }
}

impl Leveled for Request {
    fn level(&self) -> FeatureLevel {
        match self {
            Self::Write(command, _) => command.level(),
            Self::Operate(operation, _) => operation.level(),
            Self::Read(..) | Self::Ping => FeatureLevel::OLDEST_SERVER,
        }
    }
}

impl Request {
    /// Whether only the server that receives it needs its level, and not all of the datacenter.
    pub fn tolerates_older_servers(&self) -> bool {
        matches!(self, Self::Operate(Operation::Upgrade, _))
    }
}
