//! Transactions with operations on nodes, services and checks.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::authorize::{authorize_check, authorize_node, txn_denials};
use crate::{
    Access, Check, Error, Filter, Index, KvOp, Node, Permissions, Resource, Row, Service,
    StateLookup, Text, TxnError, TxnOutcome, TxnResult,
};

/// An operation on a row of the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatalogVerb {
    /// Reads the row, and fails if it doesn't exist.
    Get,
    /// Writes the row.
    Set,
    /// Writes the row if its modify index is this one; with 0, if it doesn't exist.
    Cas(Index),
    /// Deletes the row and everything that depends on it.
    Delete,
    /// Deletes the row if it exists and its modify index is this one.
    DeleteCas(Index),
}

impl CatalogVerb {
    /// Returns whether it writes the row of its operation.
    pub fn is_set(self) -> bool {
        matches!(self, Self::Set | Self::Cas(_))
    }
}

/// The row that an operation writes, or whose names identify the row to read or delete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatalogRow {
    /// A node. A read without a name finds it by its id.
    Node(Node),
    /// A service, after the name of its node.
    Service(Text, Service),
    /// A check.
    Check(Check),
}

impl CatalogRow {
    /// Returns the name of the row's node.
    pub fn node(&self) -> &Text {
        match self {
            Self::Node(Node { name, .. })
            | Self::Service(name, _)
            | Self::Check(Check { node: name, .. }) => name,
        }
    }
}

/// An operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnOp {
    /// An operation on keys.
    Kv(KvOp),
    /// An operation on the catalog.
    Catalog(CatalogVerb, Box<CatalogRow>),
}

impl TxnOp {
    /// Returns whether it can change the state.
    pub fn is_write(&self) -> bool {
        match self {
            Self::Kv(op) => op.verb.is_write(),
            Self::Catalog(verb, _) => *verb != CatalogVerb::Get,
        }
    }
}

/// A row that a transaction wrote or read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnRow {
    /// A key.
    Kv(TxnResult),
    /// A node.
    Node(Arc<Node>),
    /// A service.
    Service(Arc<Service>),
    /// A check.
    Check(Arc<Check>),
}

/// The outcome of a transaction with operations on the catalog.
pub type CatalogTxnOutcome = TxnOutcome<TxnRow>;

/// A read-only transaction with operations on the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogTxnRead {
    /// The operations, in order.
    pub ops: Vec<TxnOp>,
}

impl CatalogTxnRead {
    /// Returns an error for each operation that is not allowed. Reads of the catalog are filtered by their results.
    pub(crate) fn denials(&self, permissions: &Permissions) -> Option<CatalogTxnOutcome> {
        denials(&self.ops, permissions, |_, _, _| Ok(()))
    }
}

impl Row for TxnRow {
    fn is_visible(&self, permissions: &Permissions) -> bool {
        match self {
            Self::Kv(result) => result.entry.is_visible(permissions),
            Self::Node(node) => node.is_visible(permissions),
            Self::Service(service) => service.is_visible(permissions),
            Self::Check(check) => check.is_visible(permissions),
        }
    }
}

impl Filter for CatalogTxnOutcome {
    fn filter(&mut self, permissions: &Permissions) {
        self.results.filter(permissions);
    }
}

/// Returns an error for each operation of a write transaction that is not allowed; `None` if all are allowed.
pub(crate) fn write_denials(
    ops: &[TxnOp],
    permissions: &Permissions,
    state: &dyn StateLookup,
) -> Option<CatalogTxnOutcome> {
    denials(ops, permissions, |verb, row, earlier| {
        if verb == CatalogVerb::Get {
            return Ok(());
        }
        let exists = authorize_stored(row, permissions, state)?;
        match (verb.is_set(), exists) {
            (true, _) => authorize_written(row, earlier, permissions, state),
            (false, true) => Ok(()),
            // The row may be created before the deletion is applied.
            (false, false) => authorize_node(Resource::Node, row.node(), permissions, state),
        }
    })
}

/// `authorize` gets each operation on the catalog, and the operations before it.
fn denials(
    ops: &[TxnOp],
    permissions: &Permissions,
    authorize: impl Fn(CatalogVerb, &CatalogRow, &[TxnOp]) -> Result<(), Error>,
) -> Option<CatalogTxnOutcome> {
    let denial = |(op_index, op): (usize, &TxnOp)| {
        let what = match op {
            TxnOp::Kv(op) => txn_denials(std::slice::from_ref(op), permissions)?.errors.pop()?.what,
            TxnOp::Catalog(verb, row) => authorize(*verb, row, &ops[..op_index]).err()?.to_string(),
        };
        Some(TxnError { op_index, what })
    };
    let errors: Vec<TxnError> = ops.iter().enumerate().filter_map(denial).collect();
    (!errors.is_empty()).then(|| TxnOutcome { results: Vec::new(), errors })
}

/// Checks write access to the row that is replaced or deleted, and returns whether there is one.
fn authorize_stored(
    row: &CatalogRow,
    permissions: &Permissions,
    state: &dyn StateLookup,
) -> Result<bool, Error> {
    let write = |resource, name: &Text| permissions.require(resource, name, Access::Write);
    let allowed = match row {
        CatalogRow::Node(node) => state.node(&node.name).map(|it| write(Resource::Node, &it.name)),
        CatalogRow::Service(node, service) => {
            state.service(node, &service.id).map(|it| write(Resource::Service, &it.name))
        }
        CatalogRow::Check(check) => {
            state.check(&check.node, &check.check_id).map(|it| authorize_check(&it, permissions))
        }
    };
    Ok(allowed.transpose()?.is_some())
}

/// Checks write access to the row as it is written.
fn authorize_written(
    row: &CatalogRow,
    earlier: &[TxnOp],
    permissions: &Permissions,
    state: &dyn StateLookup,
) -> Result<(), Error> {
    let write = |resource, name: &Text| permissions.require(resource, name, Access::Write);
    match row {
        CatalogRow::Node(node) => write(Resource::Node, &node.name),
        CatalogRow::Service(_, service) => write(Resource::Service, &service.name),
        CatalogRow::Check(check) if check.service_id.is_empty() => {
            authorize_node(Resource::Node, &check.node, permissions, state)
        }
        // That operation needs the same permission.
        CatalogRow::Check(check) if earlier.iter().any(|op| sets_service_of(op, check)) => Ok(()),
        CatalogRow::Check(Check { node, service_id, check_id, .. }) => {
            let service = state.service(node, service_id).ok_or_else(|| {
                Error::invalid(format!("Unknown service '{service_id}' for check '{check_id}'"))
            })?;
            write(Resource::Service, &service.name)
        }
    }
}

fn sets_service_of(op: &TxnOp, check: &Check) -> bool {
    let TxnOp::Catalog(verb, row) = op else { return false };
    let CatalogRow::Service(node, service) = &**row else { return false };
    verb.is_set() && *node == check.node && service.id == check.service_id
}
