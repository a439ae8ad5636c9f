//! The decoder of operations on nodes, services and checks.

use model::{CatalogRow, CatalogVerb, Check, Node, Service, Text, TxnOp};

use super::body::{DecodedOp, Ops};
use crate::endpoints::catalog::fields::{refuse_two_kinds, refuse_unknown};
use crate::endpoints::catalog::{read_check, read_node, read_service};
use crate::json::{DecodeError, Reader};

/// Decodes an operation on the kind of row that `row` is. Returns `None` for `null` and for an empty object.
pub(super) fn read(
    reader: &mut Reader<'_>,
    mut row: CatalogRow,
) -> Result<Option<DecodedOp>, DecodeError> {
    let (mut verb, mut is_empty) = (None, true);
    reader.object(|reader, name| {
        is_empty = false;
        match (name, &mut row) {
            (b"verb", _) => verb = reader.string()?,
            (b"node", CatalogRow::Node(node)) => *node = read_node(reader)?,
            (b"node", CatalogRow::Service(node, _)) => *node = reader.text()?.unwrap_or_default(),
            (b"service", CatalogRow::Service(_, service)) => {
                *service = read_service(reader)?.unwrap_or_default();
            }
            (b"check", CatalogRow::Check(check)) => {
                *check = read_check(reader)?.unwrap_or_default()
            }
            _ => refuse_unknown(reader, name)?,
        }
        Ok(())
    })?;
    if is_empty {
        return Ok(None);
    }
    let (kind, index) = match row {
        CatalogRow::Node(Node { modify_index, .. }) => ("Node", modify_index),
        CatalogRow::Service(_, Service { modify_index, .. }) => ("Service", modify_index),
        CatalogRow::Check(Check { modify_index, .. }) => ("Check", modify_index),
    };
    let (verb, error) = match verb.as_deref().unwrap_or_default() {
        "get" => (CatalogVerb::Get, None),
        "set" => (CatalogVerb::Set, None),
        "cas" => (CatalogVerb::Cas(index), None),
        "delete" => (CatalogVerb::Delete, None),
        "delete-cas" => (CatalogVerb::DeleteCas(index), None),
        verb => (CatalogVerb::Get, Some(format!("unknown {kind} verb {verb:?}"))),
    };
    // External monitors write a stored check back with `cas`, whatever its definition is.
    if let (CatalogVerb::Set | CatalogVerb::Cas(0), CatalogRow::Check(check)) = (&verb, &row) {
        refuse_two_kinds(check.definition())
            .map_err(|error| DecodeError::Value(error.to_string()))?;
    }
    Ok(Some(DecodedOp { op: TxnOp::Catalog(verb, Box::new(row)), error }))
}

/// Drops the name from reads of a node that also give its id, which is the node's identity.
pub(super) fn prefer_ids(mut ops: Ops) -> Ops {
    if let Ops::Catalog(ops) = &mut ops {
        for op in ops {
            if let TxnOp::Catalog(CatalogVerb::Get, row) = op
                && let CatalogRow::Node(node) = &mut **row
                && !node.id.is_empty()
            {
                node.name = Text::default();
            }
        }
    }
    ops
}
