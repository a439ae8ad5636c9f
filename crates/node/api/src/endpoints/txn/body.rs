//! The decoder of transactions.

use std::borrow::Cow;

use http_server::Response;
use model::{
    CatalogRow, Check, KvOp, KvVerb, Node, Service, TXN_OPS_MAX, Text, TxnError, TxnOp, VALUE_MAX,
};

use super::catalog_op;
use crate::endpoints::catalog::fields::{refuse_unknown, skip_listed};
use crate::error::too_large;
use crate::json::{DecodeError, Reader};

/// The most operations with `?large`, all of which must be `set`. Their work is bounded by the size of the body.
///
/// A commit costs the servers as much as dozens of keys, so an import with [`TXN_OPS_MAX`] keys in each is much slower.
const LARGE_OPS_MAX: usize = 1024;

/// The operations of a transaction. Those on keys alone keep the form that servers of every release understand.
pub(super) enum Ops {
    Keys(Vec<KvOp>),
    Catalog(Vec<TxnOp>),
}

/// The body of a transaction.
#[derive(Default)]
pub(super) struct TxnBody {
    /// The operations, at most [`LARGE_OPS_MAX`].
    ops: Vec<TxnOp>,
    /// The number of all elements, including empty ones and those beyond the limit.
    count: usize,
    /// The total size of the values.
    size: usize,
    /// The errors of invalid operations.
    errors: Vec<TxnError>,
    /// The errors of operations without a key.
    keyless: Vec<TxnError>,
}

impl TxnBody {
    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut body = Self::default();
        let is_list = reader.list(|reader| {
            body.count += 1;
            // Empty operations are dropped, which changes the index of later ones.
            if let Some(decoded) = read_op(reader)?.filter(|_| body.count <= LARGE_OPS_MAX) {
                body.push(decoded);
            }
            Ok(())
        })?;
        is_list.then_some(body).ok_or(DecodeError::Type { expected: "a list", found: "null" })
    }

    fn push(&mut self, DecodedOp { op, error }: DecodedOp) {
        let op_index = self.ops.len();
        self.errors.extend(error.map(|what| TxnError { op_index, what }));
        if let TxnOp::Kv(op) = &op {
            if op.key.is_empty() && op.verb != KvVerb::DeleteTree {
                self.keyless.push(TxnError { op_index, what: "Must provide key".to_owned() });
            }
            self.size += op.value.len();
        }
        self.ops.push(op);
    }

    /// Adds an error for each written service whose address no client can connect to.
    pub(super) fn validate_services(&mut self) {
        for (op_index, op) in self.ops.iter().enumerate() {
            if let TxnOp::Catalog(verb, row) = op
                && let CatalogRow::Service(_, service) = &**row
                && verb.is_set()
                && let Err(what) = model::validate::service_address(service)
            {
                self.errors.push(TxnError { op_index, what });
            }
        }
    }

    pub(super) fn is_write(&self) -> bool {
        self.ops.iter().any(TxnOp::is_write)
    }

    pub(super) fn into_ops(self) -> Result<Ops, Vec<TxnError>> {
        if !self.errors.is_empty() {
            // Consul 0.7.1 validates all keys before any verb.
            return Err(if self.keyless.is_empty() { self.errors } else { self.keyless });
        }
        if self.ops.iter().any(|op| matches!(op, TxnOp::Catalog(..))) {
            return Ok(Ops::Catalog(self.ops));
        }
        let keys = self.ops.into_iter().filter_map(|op| match op {
            TxnOp::Kv(op) => Some(op),
            TxnOp::Catalog(..) => None,
        });
        Ok(Ops::Keys(keys.collect()))
    }

    /// Refuses a transaction with too many operations. `is_large` says whether the request has `?large`.
    pub(super) fn check_count(&self, is_large: bool) -> Result<(), Response> {
        let is_set = |op: &TxnOp| matches!(op, TxnOp::Kv(KvOp { verb: KvVerb::Set, .. }));
        let limit =
            if is_large && self.ops.iter().all(is_set) { LARGE_OPS_MAX } else { TXN_OPS_MAX };
        if self.count > limit {
            return Err(too_large(format!(
                "Transaction contains too many operations ({} > {limit})",
                self.count
            )));
        }
        Ok(())
    }

    /// Refuses a transaction that is too large. `length` is that of the whole body.
    pub(super) fn check_sizes(
        &self,
        length: usize,
        config: &crate::config::Config,
    ) -> Result<(), Response> {
        let limit = config.value_bytes_max;
        let oversized = self.ops.iter().find_map(|op| match op {
            TxnOp::Kv(op) => (op.value.len() > limit).then_some((&op.key, op.value.len())),
            TxnOp::Catalog(..) => None,
        });
        if let Some((key, size)) = oversized {
            return Err(too_large(format!(
                "Value for key {:?} is too large ({size} > {limit} bytes)",
                key.to_str_lossy()
            )));
        }
        // A current Consul limits the body, and 0.7.1 the values. Unless a limit is configured, either may hold.
        if config.txn_bytes_max.is_none() && length > VALUE_MAX && self.size > limit {
            return Err(too_large(format!(
                "Cumulative size of key data is too large ({} > {limit} bytes)",
                self.size
            )));
        }
        Ok(())
    }
}

/// A decoded operation.
pub(super) struct DecodedOp {
    pub(super) op: TxnOp,
    /// The error for an unknown verb. The verb of `op` has no meaning then.
    pub(super) error: Option<String>,
}

/// Decodes an element of the list; `None` if it has no operation.
fn read_op(reader: &mut Reader<'_>) -> Result<Option<DecodedOp>, DecodeError> {
    let [mut key, mut node, mut service, mut check] = [None, None, None, None];
    let is_object = reader.object(|reader, name| {
        match name {
            b"kv" => key = read_key_op(reader)?,
            b"node" => node = catalog_op::read(reader, CatalogRow::Node(Node::default()))?,
            b"service" => {
                let row = CatalogRow::Service(Text::default(), Service::default());
                service = catalog_op::read(reader, row)?;
            }
            b"check" => check = catalog_op::read(reader, CatalogRow::Check(Check::default()))?,
            _ => refuse_unknown(reader, name)?,
        }
        Ok(())
    })?;
    let mut ops = [key, node, service, check].into_iter().flatten();
    match (is_object, ops.next(), ops.next()) {
        (false, ..) => Err(DecodeError::Type { expected: "an object", found: "null" }),
        (true, op, None) => Ok(op),
        (true, _, Some(_)) => Err(DecodeError::Value(
            "an operation may have only one of KV, Node, Service and Check".to_owned(),
        )),
    }
}

/// Decodes an operation on keys; `None` for `null`.
fn read_key_op(reader: &mut Reader<'_>) -> Result<Option<DecodedOp>, DecodeError> {
    let mut verb = Cow::Borrowed("");
    let (mut key, mut value, mut session) = (None, None, None);
    let (mut flags, mut index) = (0, 0);
    let is_present = reader.object(|reader, name| {
        match name {
            b"verb" => verb = reader.string()?.unwrap_or_default(),
            b"key" => key = reader.text()?,
            b"value" => value = reader.base64()?,
            b"flags" => flags = reader.u64()?.unwrap_or(0),
            b"index" => index = reader.u64()?.unwrap_or(0),
            b"session" => session = reader.text()?,
            _ => skip_listed(reader, name, "lockindex")?,
        }
        Ok(())
    })?;
    if !is_present {
        return Ok(None);
    }
    if verb == "delete-tree" && key.is_none() {
        return Err(DecodeError::Value(
            "delete-tree needs a Key; an empty one means all keys".to_owned(),
        ));
    }
    let session = || session.unwrap_or_default();
    let (known, error) = match &*verb {
        "set" => (KvVerb::Set, None),
        "cas" => (KvVerb::Cas(index), None),
        "lock" => (KvVerb::Lock(session()), None),
        "unlock" => (KvVerb::Unlock(session()), None),
        "get" => (KvVerb::Get, None),
        "get-tree" => (KvVerb::GetTree, None),
        "check-index" => (KvVerb::CheckIndex(index), None),
        "check-session" => (KvVerb::CheckSession(session()), None),
        "delete" => (KvVerb::Delete, None),
        "delete-tree" => (KvVerb::DeleteTree, None),
        "delete-cas" => (KvVerb::DeleteCas(index), None),
        "get-or-empty" => (KvVerb::GetOrEmpty, None),
        "check-not-exists" => (KvVerb::CheckNotExists, None),
        _ => (KvVerb::Get, Some(format!("unknown KV verb {verb:?}"))),
    };
    let op =
        KvOp { verb: known, key: key.unwrap_or_default(), value: value.unwrap_or_default(), flags };
    Ok(Some(DecodedOp { op: TxnOp::Kv(op), error }))
}
