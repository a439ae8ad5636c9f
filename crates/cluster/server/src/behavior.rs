//! What a server does for a request whose sender has a later [`BehaviorVersion`].
//!
//! The version is that of the agent which received the request, never this server's own.

use model::{
    Access, BehaviorChange, BehaviorVersion, Command, CommandResponse, Error, KvOp, KvVerb,
    Permissions, ReadRequest, ReadResponse, Resource, TxnError, TxnOp, TxnOutcome,
};
use store::View;

/// Returns the command for the log.
///
/// The state machine compares the rows, since the leader's state lacks the entries that are in flight.
pub(crate) fn for_log(command: Command, version: BehaviorVersion) -> Command {
    if version.has(BehaviorChange::UnchangedWrites) && command.may_repeat_rows() {
        return Command::KeepUnchanged(Box::new(command));
    }
    command
}

/// Checks the further permissions of a read. `Ok(Some(response))` rejects it with that response.
pub(crate) fn authorize_read(
    view: &View,
    request: &ReadRequest,
    version: BehaviorVersion,
    permissions: &Permissions,
) -> Result<Option<ReadResponse>, Error> {
    Ok(match request {
        ReadRequest::KvGet(read) if version.has(BehaviorChange::DeniedKeyRead) => {
            let key = view.resolve_key(&read.key, permissions);
            // The read itself reports what unenforced rules would deny.
            permissions.unobserved().require(Resource::Key, &key, Access::Read)?;
            None
        }
        ReadRequest::TxnRead(read) => {
            txn_denials(read.ops.iter().map(Some), version, permissions).map(ReadResponse::TxnRead)
        }
        ReadRequest::CatalogTxnRead(read) => {
            txn_denials(read.ops.iter().map(key_op), version, permissions)
                .map(ReadResponse::CatalogTxnRead)
        }
        _ => None,
    })
}

/// Checks the further permissions of a command, and returns the response that rejects it.
pub(crate) fn authorize_write(
    command: &Command,
    version: BehaviorVersion,
    permissions: &Permissions,
) -> Option<CommandResponse> {
    match command {
        Command::Txn(ops) => {
            txn_denials(ops.iter().map(Some), version, permissions).map(CommandResponse::Txn)
        }
        Command::CatalogTxn(ops) => txn_denials(ops.iter().map(key_op), version, permissions)
            .map(CommandResponse::CatalogTxn),
        _ => None,
    }
}

/// Returns an error for each `check-not-exists` without write access; `None` if there is none.
fn txn_denials<'a, R>(
    ops: impl Iterator<Item = Option<&'a KvOp>>,
    version: BehaviorVersion,
    permissions: &Permissions,
) -> Option<TxnOutcome<R>> {
    if !version.has(BehaviorChange::TxnShape) {
        return None;
    }
    let denial = |(op_index, op): (usize, Option<&KvOp>)| {
        let op = op.filter(|op| op.verb == KvVerb::CheckNotExists)?;
        let error = permissions.require(Resource::Key, &op.key, Access::Write).err()?;
        Some(TxnError { op_index, what: error.to_string() })
    };
    let errors: Vec<TxnError> = ops.enumerate().filter_map(denial).collect();
    (!errors.is_empty()).then(|| TxnOutcome { results: Vec::new(), errors })
}

fn key_op(op: &TxnOp) -> Option<&KvOp> {
    match op {
        TxnOp::Kv(op) => Some(op),
        TxnOp::Catalog(..) => None,
    }
}
