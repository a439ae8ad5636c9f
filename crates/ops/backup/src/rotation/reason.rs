//! The reasons to keep a snapshot, as `consul snapshot list` shows them.

use std::fmt;

use crate::HoldReason;

/// Why a snapshot stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// No rule limits the snapshots.
    Everything,
    /// It is one of the newest.
    Newest,
    /// It is the newest of its hour.
    Hourly,
    /// It is the newest of its day.
    Daily,
    /// It is the newest of its week.
    Weekly,
    /// It is the newest of its month.
    Monthly,
    /// The points after it are restored from it.
    Base,
    /// No later one is verified.
    LastVerified,
    /// A slow loss is measured against it.
    Baseline,
    /// It waits for an operator.
    Held(HoldReason),
    /// It is of a cluster that has written within the retention.
    Predecessor,
    /// The store's owner doesn't rotate it.
    Foreign,
    /// Its note, or that of a newer snapshot, can't be read.
    Unreadable,
    /// The store has a conflict.
    Conflict,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Everything => "forever",
            Self::Newest => "among the newest",
            Self::Hourly => "for its hour",
            Self::Daily => "for its day",
            Self::Weekly => "for its week",
            Self::Monthly => "for its month",
            Self::Base => "for the changes after it",
            Self::LastVerified => "as the last verified one",
            Self::Baseline => "to measure a slow loss",
            Self::Held(reason) => return write!(f, "held: {reason}"),
            Self::Predecessor => "for the previous cluster",
            Self::Foreign => "not rotated by this backup",
            Self::Unreadable => "until all newer notes can be read",
            Self::Conflict => "until the conflict ends",
        })
    }
}
