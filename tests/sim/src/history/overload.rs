//! What the clients of an overloaded cluster observed.

use std::time::Duration;

use super::Moment;

/// The write bandwidth of each disk, in bytes per second.
pub(crate) const DISK_BANDWIDTH: u32 = 5 << 20;

/// The size of a bulk value, in bytes.
pub(crate) const VALUE_BYTES: u32 = 32 << 10;

/// The operations of a bulk write: it sets the value, and a marker key of its own.
pub(crate) const OPERATIONS: u64 = 2;

/// The connections of each bulk source. A disk needs more than a second for one write of each.
pub(crate) const CONNECTIONS: [usize; 3] = [128, 24, 24];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Renewal,
    Lock,
    Bulk {
        source: usize,
        marker: u64,
    },
    /// Any other request, such as a change of budgets.
    Operator,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Acknowledged,
    /// The request exceeded a budget.
    OverBudget,
    /// The request failed for another reason and had no effect.
    Failed,
    Unknown,
}

/// A request and its result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Call {
    pub(crate) kind: Kind,
    pub(crate) called: Moment,
    pub(crate) returned: Moment,
    pub(crate) outcome: Outcome,
}

impl Call {
    pub(crate) fn latency(&self) -> Duration {
        Duration::from_nanos(self.returned - self.called)
    }
}

/// A period without faults, and the calls that returned in it.
#[derive(Debug, Clone)]
pub(crate) struct Period {
    pub(crate) seconds: u64,
    /// The budget for keys, in operations per second.
    pub(crate) budget: Option<u64>,
    pub(crate) calls: Vec<Call>,
}
