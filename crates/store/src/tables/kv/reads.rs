//! The operations of transactions that read keys.

use gocompat::go_quoted;
use model::{Access, KvEntry, KvOp, KvParts, KvVerb, Permissions, Resource, TxnOutcome, TxnResult};

use super::{Kv, lacks_key, push_error};
use crate::budget::RowBudget;

/// Executes a read-only transaction. A `get` of a key that the caller may not read has no result, and never fails.
pub(crate) fn read_only_txn(
    kv: &Kv,
    ops: &[KvOp],
    permissions: &Permissions,
    budget: &RowBudget,
) -> TxnOutcome {
    let mut outcome = TxnOutcome::default();
    for (op_index, op) in ops.iter().enumerate() {
        if lacks_key(op) {
            push_error(&mut outcome, op_index, "Must provide key".to_owned());
        }
    }
    if !outcome.errors.is_empty() {
        return outcome;
    }
    for (op_index, op) in ops.iter().enumerate() {
        if op.verb == KvVerb::Get
            && !permissions.unobserved().allows(Resource::Key, &op.key, Access::Read)
        {
            continue;
        }
        match read_in_txn(kv, op, budget) {
            Ok(results) => outcome.results.extend(results),
            Err(what) => push_error(&mut outcome, op_index, what),
        }
    }
    if !outcome.errors.is_empty() {
        outcome.results.clear();
    }
    outcome
}

/// Executes a read operation of a transaction.
pub(super) fn read_in_txn(
    kv: &Kv,
    op: &KvOp,
    budget: &RowBudget,
) -> Result<Vec<TxnResult>, String> {
    let key = || go_quoted(&op.key);
    let entry = kv.get(&op.key);
    let (entry, with_value) = match &op.verb {
        KvVerb::GetTree => {
            return Ok(budget
                .take(kv.with_prefix(&op.key))
                .map(|entry| TxnResult { entry: entry.clone(), with_value: true })
                .collect());
        }
        KvVerb::Get => {
            let entry = entry.ok_or_else(|| format!("key {} doesn't exist", key()))?;
            (entry, true)
        }
        KvVerb::GetOrEmpty => {
            let empty = || KvEntry::new(&KvParts { key: &op.key, ..KvParts::default() });
            return Ok(vec![TxnResult {
                entry: entry.cloned().unwrap_or_else(empty),
                with_value: true,
            }]);
        }
        KvVerb::CheckNotExists if entry.is_some() => return Err(format!("key {} exists", key())),
        KvVerb::CheckNotExists => return Ok(Vec::new()),
        KvVerb::CheckIndex(index) => {
            let entry = entry
                .ok_or_else(|| format!("failed to check index, key {} doesn't exist", key()))?;
            let current = entry.modify_index();
            if current != *index {
                return Err(format!(
                    "failed index check for key {}, current modify index {current} != {index}",
                    key()
                ));
            }
            (entry, false)
        }
        KvVerb::CheckSession(session) => {
            let entry = entry
                .ok_or_else(|| format!("failed to check session, key {} doesn't exist", key()))?;
            let current = entry.session().map(|id| id.to_string()).unwrap_or_default();
            if *session != *current.as_str() {
                return Err(format!(
                    "failed session check for key {}, current session {} != {}",
                    key(),
                    go_quoted(current.as_bytes()),
                    go_quoted(session)
                ));
            }
            (entry, false)
        }
        KvVerb::Set
        | KvVerb::Cas(_)
        | KvVerb::Lock(_)
        | KvVerb::Unlock(_)
        | KvVerb::Delete
        | KvVerb::DeleteTree
        | KvVerb::DeleteCas(_) => {
            return Err(format!("write operation on key {} in a read-only transaction", key()));
        }
    };
    Ok(vec![TxnResult { entry: entry.clone(), with_value }])
}
