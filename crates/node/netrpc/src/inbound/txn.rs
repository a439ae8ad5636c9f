//! The methods of `Txn`.

use model::{
    CatalogRow, CatalogTxnOutcome, CatalogTxnRead, CatalogVerb, Command, CommandResponse, Error,
    KvOp, TXN_OPS_MAX, Text, TxnError, TxnOp, TxnOutcome, TxnRead, TxnRow,
};
use rpc::{Meta, WithMeta};

use super::call::{Call, Reply, refuse_peer, unexpected};
use super::kv::weight;
use crate::codec::error_text;
use crate::codec::txn::{Op, Row, TxnRequest, TxnResponse};
use crate::codec::{QueryOptions, WriteRequest, non_empty};

pub(super) async fn apply(call: Call<'_>, TxnRequest { ops, options }: TxnRequest) -> Reply {
    let datacenter = call.datacenter(&options.datacenter);
    let outcome = match convert(ops)? {
        Err(errors) => TxnOutcome { results: Vec::new(), errors },
        Ok(ops) => {
            let command = only_keys(ops).map_or_else(Command::CatalogTxn, Command::Txn);
            match call.write(command, WriteRequest::from(options)).await? {
                CommandResponse::Txn(outcome) => widen(outcome),
                CommandResponse::CatalogTxn(outcome) => outcome,
                _ => return Err(unexpected()),
            }
        }
    };
    reply(call, outcome, Meta::default(), datacenter).await
}

pub(super) async fn read(call: Call<'_>, TxnRequest { ops, options }: TxnRequest) -> Reply {
    let options = QueryOptions { index: 0, ..options };
    let (outcome, meta) = match convert(ops)?.map(only_keys) {
        Err(errors) => (TxnOutcome { results: Vec::new(), errors }, Meta::default()),
        Ok(Ok(ops)) => {
            let WithMeta { response, meta } = call.read(TxnRead { ops }, &options).await?;
            (widen(response), meta)
        }
        Ok(Err(ops)) => {
            let WithMeta { response, meta } = call.read(CatalogTxnRead { ops }, &options).await?;
            (response, meta)
        }
    };
    reply(call, outcome, meta, call.datacenter(&options.datacenter)).await
}

/// Returns the operations, or the errors of those that are invalid.
fn convert(ops: Vec<Op>) -> Result<Result<Vec<TxnOp>, Vec<TxnError>>, Error> {
    if ops.len() > TXN_OPS_MAX {
        return Err(Error::Invalid(format!(
            "Transaction contains too many operations ({} > {TXN_OPS_MAX})",
            ops.len()
        )));
    }
    let (mut converted, mut errors) = (Vec::new(), Vec::new());
    for (op_index, op) in ops.into_iter().enumerate() {
        match convert_op(op) {
            Ok(op) => converted.push(op),
            Err(error) => errors.push(TxnError { op_index, what: error_text(&error) }),
        }
    }
    Ok(if errors.is_empty() { Ok(converted) } else { Err(errors) })
}

fn convert_op(op: Op) -> Result<TxnOp, Error> {
    op.peers().try_for_each(refuse_peer)?;
    let mut op = TxnOp::try_from(op)?;
    let TxnOp::Catalog(verb, row) = &mut op else { return Ok(op) };
    match &mut **row {
        CatalogRow::Service(_, service) if verb.is_set() => {
            model::validate::service_address(service).map_err(Error::Invalid)?;
        }
        CatalogRow::Node(node) if *verb == CatalogVerb::Get && !node.id.is_empty() => {
            node.name = Text::default();
        }
        _ => {}
    }
    Ok(op)
}

/// Returns the operations on keys if there are no others, since servers of all releases know those.
fn only_keys(ops: Vec<TxnOp>) -> Result<Vec<KvOp>, Vec<TxnOp>> {
    let key_op = |op: &TxnOp| if let TxnOp::Kv(op) = op { Some(op.clone()) } else { None };
    ops.iter().map(key_op).collect::<Option<_>>().ok_or(ops)
}

fn widen(TxnOutcome { results, errors }: TxnOutcome) -> CatalogTxnOutcome {
    TxnOutcome { results: results.into_iter().map(TxnRow::Kv).collect(), errors }
}

async fn reply(call: Call<'_>, outcome: CatalogTxnOutcome, meta: Meta, datacenter: Text) -> Reply {
    let TxnOutcome { results, errors } = outcome;
    let size = |row: &TxnRow| if let TxnRow::Kv(it) = row { weight(&it.entry) } else { 0 };
    let rows = results.len() + results.iter().take(1024).map(size).sum::<usize>();
    call.respond(rows, move || TxnResponse {
        results: (errors.is_empty())
            .then(|| results.into_iter().map(|row| Row::new(row, &datacenter)).collect()),
        errors: non_empty(errors.into_iter().map(Into::into).collect()),
        meta,
    })
    .await
}
