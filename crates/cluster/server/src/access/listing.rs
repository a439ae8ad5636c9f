//! `enable_key_list_policy`: recursive reads of keys need `list` access to their prefix.

use model::{
    Access, Command, Error, KvOp, KvVerb, Permissions, ReadRequest, Resource, Text, TxnOp,
};
use state::View;

use crate::local::LocalServer;

/// Checks a read.
pub(crate) fn authorize_read(
    local: &LocalServer,
    view: &View,
    request: &ReadRequest,
    permissions: &Permissions,
) -> Result<(), Error> {
    if !local.config.acl.enable_key_list_policy {
        return Ok(());
    }
    let require = |prefix: &Text| permissions.require(Resource::Key, prefix, Access::List);
    match request {
        ReadRequest::KvList(read) => require(&view.resolve_prefix(&read.prefix, permissions)),
        ReadRequest::KvKeys(read) => require(&view.resolve_prefix(&read.prefix, permissions)),
        ReadRequest::KvListPage(read) => require(&view.resolve_prefix(&read.prefix, permissions)),
        ReadRequest::KvUsage(read) => require(&view.resolve_prefix(&read.prefix, permissions)),
        ReadRequest::KeySummaries(read) => require(&read.prefix),
        ReadRequest::KvChanges(read) => require(&read.source.prefix),
        ReadRequest::TxnRead(read) => require_trees(read.ops.iter(), permissions),
        ReadRequest::CatalogTxnRead(read) => require_trees(kv_ops(&read.ops), permissions),
        _ => Ok(()),
    }
}

/// Checks the reads in a transaction that also writes.
pub(crate) fn authorize_write(
    local: &LocalServer,
    command: &Command,
    permissions: &Permissions,
) -> Result<(), Error> {
    if !local.config.acl.enable_key_list_policy {
        return Ok(());
    }
    match command {
        Command::Txn(ops) => require_trees(ops.iter(), permissions),
        Command::CatalogTxn(ops) => require_trees(kv_ops(ops), permissions),
        _ => Ok(()),
    }
}

fn require_trees<'a>(
    ops: impl Iterator<Item = &'a KvOp>,
    permissions: &Permissions,
) -> Result<(), Error> {
    ops.filter(|op| op.verb == KvVerb::GetTree)
        .try_for_each(|op| permissions.require(Resource::Key, &op.key, Access::List))
}

fn kv_ops(ops: &[TxnOp]) -> impl Iterator<Item = &KvOp> {
    ops.iter().filter_map(|op| match op {
        TxnOp::Kv(op) => Some(op),
        TxnOp::Catalog(..) => None,
    })
}
