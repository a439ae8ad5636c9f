//! Commands.

use std::sync::Arc;

use model::{
    CatalogTxnOutcome, Command, CommandResponse, KvOp, KvVerb, Text, TxnOp, TxnOutcome, TxnRow,
};
use rpc::{CallError, WriteOptions};

use super::acl;
use super::server::Server;
use crate::HashicorpRelease;
use crate::codec::catalog::{DeregisterRequest, RegisterRequest};
use crate::codec::kv::{DirEntry, KvRequest};
use crate::codec::operator::AutopilotSetRequest;
use crate::codec::query::{Query, QueryRequest};
use crate::codec::session::{Session, SessionRequest};
use crate::codec::txn::{Op, Row, TxnRequest, TxnResponse};
use crate::codec::{QueryOptions, WriteRequest};

pub(super) async fn write(
    server: &Server,
    command: Command,
    options: &WriteOptions,
) -> Result<CommandResponse, CallError> {
    let options = server.write_options(options);
    let nothing = |()| CommandResponse::Nothing;
    match command {
        Command::Register(mut it) => {
            // Their servers don't derive the tagged addresses by family.
            let shown = it.service.take().map(|service| Arc::new(service).shown_on(&it.node));
            it.service = shown.map(Arc::unwrap_or_clone);
            server.send("Catalog.Register", &RegisterRequest::new(&it, options)).await.map(nothing)
        }
        Command::Deregister(it) => {
            let request = DeregisterRequest::new(&it, options);
            server.send("Catalog.Deregister", &request).await.map(nothing)
        }
        Command::Kv(op) => apply(server, &op, options).await.map(CommandResponse::Applied),
        Command::Txn(ops) => {
            let ops: Vec<_> = ops.into_iter().map(TxnOp::Kv).collect();
            transact(server, &ops, options).await.map(key_outcome).map(CommandResponse::Txn)
        }
        Command::CatalogTxn(ops) => {
            transact(server, &ops, options).await.map(outcome).map(CommandResponse::CatalogTxn)
        }
        Command::SessionCreate(it) => {
            // All releases read the one list of 0.7. The later ones would be ignored, and the session outlive its node.
            let session = Session::new(&it, HashicorpRelease::Before1_0);
            let request = SessionRequest { verb: "create".into(), session, options };
            server.call("Session.Apply", &request).await.map(CommandResponse::Id)
        }
        Command::SessionDestroy(id) => {
            let session = Session { id, ..Session::default() };
            let request = SessionRequest { verb: "destroy".into(), session, options };
            server.send("Session.Apply", &request).await.map(nothing)
        }
        Command::QuerySet(it) => {
            let verb = Text::from(if it.create { "create" } else { "update" });
            let request = QueryRequest { verb, query: (&it.query).into(), options };
            server.call("PreparedQuery.Apply", &request).await.map(CommandResponse::Id)
        }
        Command::QueryDelete(id) => {
            let query = Query { id, ..Query::default() };
            let request = QueryRequest { verb: "delete".into(), query, options };
            server.send("PreparedQuery.Apply", &request).await.map(nothing)
        }
        Command::AutopilotSet(it) => {
            let (mut config, is_cas) = (it.config, it.cas.is_some());
            config.modify_index = it.cas.unwrap_or_default();
            let request = AutopilotSetRequest { config, is_cas, options };
            let is_set: bool = server.call("Operator.AutopilotSetConfiguration", &request).await?;
            Ok(CommandResponse::Applied(is_set || !is_cas))
        }
        Command::AclSet(token) => {
            acl::apply_legacy(server, "set", *token, options).await.map(CommandResponse::Id)
        }
        Command::AclDelete(id) => {
            let token = model::AclToken { id: id.0, ..Default::default() };
            acl::apply_legacy(server, "delete", token, options).await.map(drop).map(nothing)
        }
        Command::Acl(op) => Box::pin(acl::write(server, *op, options)).await,
        Command::LimitsSet(_) => Err(server.unsupported("limits of lanes")),
        Command::History(_) => Err(server.unsupported("changes of history")),
        Command::KvReplication(_) => Err(server.unsupported("replicas of keys")),
        Command::AclReplicate(_)
        | Command::Coordinates(_)
        | Command::SessionExpire { .. }
        | Command::LockDelaysBegin(_)
        | Command::TombstoneReap(_)
        | Command::RestoreBegin(_)
        | Command::RestoreChunk(_)
        | Command::RestoreCommit(_)
        | Command::KeepUnchanged(_)
        | Command::BackupSet(_)
        | Command::BackupRows(_)
        | Command::Trust(_) => Err(server.unsupported("the commands of a leader")),
        Command::FinishUpgrade(_) => Err(server.unsupported("steps of an upgrade")),
        Command::Takeover(_) => Err(server.unsupported("takeovers")),
    }
}

async fn apply(server: &Server, op: &KvOp, options: WriteRequest) -> Result<bool, CallError> {
    let (verb, entry) = DirEntry::of_op(op);
    let is_applied: bool = server.call("KVS.Apply", &KvRequest { verb, entry, options }).await?;
    // The response to a verb without a condition is false.
    Ok(is_applied || matches!(op.verb, KvVerb::Set | KvVerb::Delete | KvVerb::DeleteTree))
}

async fn transact(
    server: &Server,
    ops: &[TxnOp],
    WriteRequest { datacenter, token }: WriteRequest,
) -> Result<TxnResponse, CallError> {
    let mut ops = Vec::from_iter(ops.iter().map(Op::from));
    // Their servers store a node's datacenter as it is given.
    for op in ops.iter_mut().filter_map(|op| op.node.as_mut()) {
        op.node.row.datacenter = datacenter.clone();
    }
    let options = QueryOptions { datacenter, token, ..QueryOptions::default() };
    server.call("Txn.Apply", &TxnRequest { ops, options }).await
}

pub(super) fn outcome(response: TxnResponse) -> CatalogTxnOutcome {
    TxnOutcome {
        results: response.results.into_iter().flatten().filter_map(Row::into_row).collect(),
        errors: response.errors.into_iter().flatten().map(Into::into).collect(),
    }
}

/// Converts the response to a transaction that has only operations on keys.
pub(super) fn key_outcome(response: TxnResponse) -> TxnOutcome {
    let TxnOutcome { results, errors } = outcome(response);
    let key = |row| if let TxnRow::Kv(result) = row { Some(result) } else { None };
    TxnOutcome { results: results.into_iter().filter_map(key).collect(), errors }
}
