//! Transactions: several operations on keys that are applied atomically.

use serde::{Deserialize, Serialize};

use crate::{KvEntry, KvOp};

/// The maximum number of operations in a transaction.
pub const TXN_OPS_MAX: usize = 128;

/// A read-only transaction, which needs no log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnRead {
    /// The operations, in order.
    pub ops: Vec<KvOp>,
}

/// The outcome of a transaction.
///
/// If there are errors, nothing was changed and there are no results.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnOutcome<R = TxnResult> {
    /// The results in the order of the operations. A deletion has none, an operation on a tree may have many.
    pub results: Vec<R>,
    /// The errors of the failed operations.
    pub errors: Vec<TxnError>,
}

impl<R> Default for TxnOutcome<R> {
    fn default() -> Self {
        Self { results: Vec::new(), errors: Vec::new() }
    }
}

/// An entry that a transaction wrote or read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnResult {
    /// The entry after the operation.
    pub entry: KvEntry,
    /// Whether the response includes the value: true for reads, false for writes.
    pub with_value: bool,
}

/// The error of one operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnError {
    /// The operation's index, counted from 0.
    pub op_index: usize,
    /// The error text, which clients match on.
    pub what: String,
}
