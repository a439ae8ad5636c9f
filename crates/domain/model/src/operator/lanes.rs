//! Lanes: the classes in which the leader schedules and limits writes.

use serde::{Deserialize, Serialize};

use crate::{CatalogRow, Error, KvOp, KvVerb, Registration, TxnOp};

/// A class of writes. Earlier variants have a higher priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Lane {
    /// The leader's duties and the operator's settings. They never wait and have no budget.
    Consensus,
    /// Sessions, and writes that acquire, release or check a lock.
    Sessions,
    /// Results of checks, and coordinates.
    Health,
    /// Nodes, services, prepared queries and ACLs.
    Catalog,
    /// All other writes of keys.
    Keys,
}

impl Lane {
    /// All lanes by priority; `lane as usize` is the position.
    pub const ALL: [Self; 5] =
        [Self::Consensus, Self::Sessions, Self::Health, Self::Catalog, Self::Keys];

    /// Returns its name in the API, in flags and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Consensus => "consensus",
            Self::Sessions => "sessions",
            Self::Health => "health",
            Self::Catalog => "catalog",
            Self::Keys => "keys",
        }
    }

    pub(crate) fn of_registration(it: &Registration) -> Self {
        if it.service.is_none() && !it.checks.is_empty() { Self::Health } else { Self::Catalog }
    }

    pub(crate) fn of_keys(ops: &[KvOp]) -> Self {
        Self::of_transaction(ops.iter().map(Self::of_key))
    }

    pub(crate) fn of_operations(ops: &[TxnOp]) -> Self {
        Self::of_transaction(ops.iter().filter_map(Self::of_operation))
    }

    pub(crate) fn of_key(op: &KvOp) -> Self {
        let has_session =
            matches!(op.verb, KvVerb::Lock(_) | KvVerb::Unlock(_) | KvVerb::CheckSession(_));
        if has_session { Self::Sessions } else { Self::Keys }
    }

    fn of_operation(op: &TxnOp) -> Option<Self> {
        let lane = match op {
            TxnOp::Kv(op) => Self::of_key(op),
            TxnOp::Catalog(_, row) if matches!(**row, CatalogRow::Check(_)) => Self::Health,
            TxnOp::Catalog(..) => Self::Catalog,
        };
        (op.is_write() || lane == Self::Sessions).then_some(lane)
    }

    /// A transaction with a lock is a lock write. Any other has the lowest lane of its writes.
    fn of_transaction(lanes: impl Iterator<Item = Self>) -> Self {
        lanes.max_by_key(|lane| (*lane == Self::Sessions, *lane)).unwrap_or(Self::Keys)
    }
}

/// The budget and the load of a lane, on the leader. Each operation of a transaction counts as a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaneUsage {
    /// The lane.
    pub lane: Lane,
    /// Its budget in writes per second; 0 for none.
    pub limit: u64,
    /// The current writes per second.
    pub rate: u64,
    /// The writes that this server has accepted since its start.
    pub writes: u64,
    /// The requests that this server has refused since its start.
    pub refused: u64,
    /// The requests that are being committed.
    pub in_flight: u64,
    /// The requests that are queued.
    pub waiting: u64,
    /// The heaviest of the recent sources.
    pub sources: Vec<SourceUsage>,
}

/// The load of one source in a lane.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceUsage {
    /// The client's address.
    pub address: String,
    /// Its current writes per second.
    pub rate: u64,
    /// Its current bytes per second.
    pub bytes: u64,
    /// The refused requests since it last had none for ten seconds.
    pub refused: u64,
    /// The requests that are queued.
    pub waiting: u64,
}

impl Error {
    /// Creates the refusal of a write beyond the budget of its lane.
    pub fn over_budget(lane: Lane, limit: u64, retry_seconds: u16) -> Self {
        let lane = lane.name();
        let cause =
            format!("the {lane} lane has a budget of {limit}/s (see consul operator limits)");
        Self::Overloaded { retry_seconds, cause }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CatalogVerb, Check, Command, Service, Text};

    #[test]
    fn commands_have_their_lanes() {
        let op = |verb| KvOp { verb, key: "k".into(), value: Text::default(), flags: 0 };
        let key = |verb| TxnOp::Kv(op(verb));
        let check =
            || TxnOp::Catalog(CatalogVerb::Set, Box::new(CatalogRow::Check(Check::default())));
        let register = |service, checks| {
            Command::Register(Box::new(Registration { service, checks, ..Registration::default() }))
        };
        let holds = || KvVerb::CheckSession("s".into());
        for (command, lane) in [
            (Command::Kv(op(KvVerb::Cas(1))), Lane::Keys),
            (Command::Kv(op(KvVerb::Lock("s".into()))), Lane::Sessions),
            (Command::Kv(op(KvVerb::Unlock("s".into()))), Lane::Sessions),
            (Command::Txn(vec![op(KvVerb::Set), op(KvVerb::Delete)]), Lane::Keys),
            (Command::Txn(vec![op(holds()), op(KvVerb::Set)]), Lane::Sessions),
            (Command::CatalogTxn(vec![check(), key(holds())]), Lane::Sessions),
            (Command::CatalogTxn(vec![check(), key(KvVerb::Get)]), Lane::Health),
            (Command::CatalogTxn(vec![check(), key(KvVerb::Set)]), Lane::Keys),
            (register(None, vec![Check::default()]), Lane::Health),
            (register(None, Vec::new()), Lane::Catalog),
            (register(Some(Service::default()), vec![Check::default()]), Lane::Catalog),
            (Command::LimitsSet(Vec::new()), Lane::Consensus),
        ] {
            assert_eq!(command.lane(), lane, "{command:?}");
        }
    }
}
