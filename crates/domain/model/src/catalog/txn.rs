//! Transactions with operations on nodes, services and checks.

use std::sync::Arc;

use gocompat::go_quoted;
use serde::{Deserialize, Serialize};

use crate::acl::authorize::{TxnKind, txn_denials, unknown_service};
use crate::acl::permissions::denied_by_id;
use crate::{
    Access, Check, Error, Filter, Index, KvOp, Node, NodeAccess, Permissions, Presence, Resource,
    Row, Service, StateLookup, Text, TxnError, TxnOutcome, TxnResult,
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

    /// Returns whether the rules hide the row that these names identify, whatever its content is.
    pub fn is_always_hidden(&self, permissions: &Permissions) -> bool {
        match self {
            Self::Service(..) => !permissions.allows_some(Resource::Service, b"", Access::Read),
            _ if self.node().is_empty() => {
                !permissions.allows_some(Resource::Node, b"", Access::Read)
            }
            Self::Node(_) | Self::Check(_) => permissions.hides(Resource::Node, self.node()),
        }
    }

    /// Returns whether the rules may hide the row that these names identify.
    pub(crate) fn may_be_hidden(&self, permissions: &Permissions) -> bool {
        let permissions = permissions.unobserved();
        let hides_some = |resource| !permissions.allows_prefix(resource, b"", Access::Read);
        match self {
            Self::Service(..) => hides_some(Resource::Service),
            Self::Node(node) if node.name.is_empty() => hides_some(Resource::Node),
            Self::Node(_) => self.is_always_hidden(&permissions),
            Self::Check(_) => self.is_always_hidden(&permissions) || hides_some(Resource::Service),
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
        denials(&self.ops, TxnKind::Read, permissions, |_, _, _| Ok(()))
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

    fn redact(&mut self, permissions: &Permissions) {
        if let Self::Check(check) = self {
            check.redact(permissions);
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
    denials(ops, TxnKind::Write, permissions, |verb, row, earlier| match verb {
        CatalogVerb::Get => authorize_get(row, earlier, permissions, state),
        CatalogVerb::Set | CatalogVerb::Cas(_) => authorize_set(row, earlier, permissions, state),
        CatalogVerb::Delete | CatalogVerb::DeleteCas(_) => {
            authorize_delete(row, permissions, state)
        }
    })
}

/// `authorize` gets each operation on the catalog, and the operations before it.
fn denials(
    ops: &[TxnOp],
    kind: TxnKind,
    permissions: &Permissions,
    authorize: impl Fn(CatalogVerb, &CatalogRow, &[TxnOp]) -> Result<(), Error>,
) -> Option<CatalogTxnOutcome> {
    let denial = |(op_index, op): (usize, &TxnOp)| {
        let what = match op {
            TxnOp::Kv(op) => {
                txn_denials(std::slice::from_ref(op), kind, permissions)?.errors.pop()?.what
            }
            TxnOp::Catalog(verb, row) => authorize(*verb, row, &ops[..op_index]).err()?.to_string(),
        };
        Some(TxnError { op_index, what })
    };
    let errors: Vec<TxnError> = ops.iter().enumerate().filter_map(denial).collect();
    (!errors.is_empty()).then(|| TxnOutcome { results: Vec::new(), errors })
}

/// Checks a `get` in a transaction that writes. A hidden row and a missing one get the same denial.
fn authorize_get(
    row: &CatalogRow,
    earlier: &[TxnOp],
    permissions: &Permissions,
    state: &dyn StateLookup,
) -> Result<(), Error> {
    let node = row.node();
    let (stored, what, id) = match row {
        CatalogRow::Node(it) if node.is_empty() => (None, "the node with id", &it.id),
        CatalogRow::Node(_) => (state.node(node).map(TxnRow::Node), "node", node),
        CatalogRow::Service(_, Service { id, .. }) => {
            (state.service(node, id).map(TxnRow::Service), "the service with id", id)
        }
        CatalogRow::Check(Check { check_id: id, .. }) => {
            (state.check(node, id).map(TxnRow::Check), "the service and node of check", id)
        }
    };
    let is_allowed = written(earlier).any(|it| is_same_row(it, row))
        || stored.map_or_else(|| !row.may_be_hidden(permissions), |it| it.is_visible(permissions));
    let denial = || denied_by_id(Access::Read, what, go_quoted(id));
    if is_allowed { Ok(()) } else { Err(permissions.unresolved_error().unwrap_or_else(denial)) }
}

fn authorize_set(
    row: &CatalogRow,
    earlier: &[TxnOp],
    permissions: &Permissions,
    state: &dyn StateLookup,
) -> Result<(), Error> {
    let access = NodeAccess::in_catalog(permissions, row.node(), state);
    match row {
        CatalogRow::Node(node) => {
            access.write(Resource::Node)?;
            permissions.require(Resource::Node, &node.name, Access::Write)
        }
        CatalogRow::Service(_, service) => access.set_service(&service.id, &service.name),
        CatalogRow::Check(check) => {
            let Check { check_id, service_id, .. } = check;
            access.define_check(check)?;
            // That operation needs the permission for the service.
            if !service_id.is_empty() && written(earlier).any(|it| is_service_of(it, check)) {
                return access.take_check_id(check_id, service_id);
            }
            match access.set_check(check_id, service_id)? {
                Presence::Found => Ok(()),
                Presence::Missing => Err(unknown_service(service_id, check_id)),
            }
        }
    }
}

fn authorize_delete(
    row: &CatalogRow,
    permissions: &Permissions,
    state: &dyn StateLookup,
) -> Result<(), Error> {
    let access = NodeAccess::in_catalog(permissions, row.node(), state);
    let presence = match row {
        CatalogRow::Node(_) => return access.write(Resource::Node),
        CatalogRow::Service(_, service) => access.change_service(&service.id)?,
        CatalogRow::Check(check) => access.change_check(&check.check_id)?,
    };
    match presence {
        Presence::Found => Ok(()),
        // The row may be created before the deletion is applied.
        Presence::Missing => access.write(Resource::Node),
    }
}

/// Returns the rows of the catalog that these operations write.
fn written(ops: &[TxnOp]) -> impl Iterator<Item = &CatalogRow> {
    ops.iter().filter_map(|op| match op {
        TxnOp::Catalog(verb, row) if verb.is_set() => Some(&**row),
        TxnOp::Catalog(..) | TxnOp::Kv(_) => None,
    })
}

fn is_same_row(one: &CatalogRow, other: &CatalogRow) -> bool {
    one.node() == other.node()
        && match (one, other) {
            (CatalogRow::Node(_), CatalogRow::Node(_)) => true,
            (CatalogRow::Service(_, one), CatalogRow::Service(_, other)) => one.id == other.id,
            (CatalogRow::Check(one), CatalogRow::Check(other)) => one.check_id == other.check_id,
            _ => false,
        }
}

fn is_service_of(row: &CatalogRow, check: &Check) -> bool {
    matches!(row, CatalogRow::Service(node, it) if *node == check.node && it.id == check.service_id)
}
