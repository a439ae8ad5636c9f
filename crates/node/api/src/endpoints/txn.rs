//! `/v1/txn`: transactions on keys and on the catalog.

use http_server::{Response, StatusCode};
use model::{
    CatalogTxnRead, Command, CommandResponse, Error, TxnError, TxnOutcome, TxnRead, TxnResult,
    TxnRow,
};
use rpc::{Cluster, Meta, ReadOptions, WriteOptions};

use crate::call::{Call, ResponseFuture, json_rows, mark_filtered, set_contact_headers};
use crate::config::Config;
use crate::endpoints::catalog::{EncodeRow, RowFormat};
use crate::endpoints::kv::encode_entry;
use crate::endpoints::query::write_meta;
use crate::error::{bad_request, body_error, cluster_error, too_large};
use crate::json::{Encode, Envelope, Object, decode, object, table};

mod body;
mod catalog_op;

use body::{Ops, TxnBody};

/// Executes the operations in the body atomically.
pub(crate) fn txn(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let mut read_options = call.read_options()?;
    read_options.index = 0;
    let options = call.write_options();
    let format = RowFormat { empty_is_null: true, ..call.row_format() };
    let output = Output { format, pretty: call.pretty() };
    let is_large = call.query.is_on("large");
    let (api, cluster) = (call.api.clone(), call.read_cluster());
    Ok(ResponseFuture::new(async move {
        let body = collect(call.body, &api.config).await?;
        let operations = decode(&body, TxnBody::read);
        let length = body.len();
        drop(body);
        let mut operations =
            operations.map_err(|error| bad_request(format!("Failed to parse body: {error}")))?;
        operations.check_count(is_large)?;
        operations.check_sizes(length, &api.config)?;
        operations.validate_services();
        let is_write = operations.is_write();
        match operations.into_ops().map(catalog_op::prefer_ids) {
            Err(errors) => Ok(to_response::<TxnResult>(
                TxnOutcome { results: Vec::new(), errors },
                None,
                output,
            )),
            Ok(ops) if is_write => {
                write(&cluster, ops, options, output).await.map_err(|error| cluster_error(&error))
            }
            Ok(ops) => read(&cluster, ops, read_options, output).await.map_err(|error| {
                let mut response = cluster_error(&error);
                set_contact_headers(&mut response, &Meta::default());
                response
            }),
        }
    }))
}

/// Reads the body. Vault recognizes an oversized entry by "is too large" (`Transaction` in its `physical/consul/consul.go`).
async fn collect(body: http_server::Body, config: &Config) -> Result<bytes::Bytes, Response> {
    let exceeds = |limit| format!("Request body exceeds {limit}: the transaction is too large");
    let limit = config.json_bytes_max;
    let body = body.collect(limit).await;
    let body =
        body.map_err(|error| body_error(error, || exceeds(format!("{limit} byte limit"))))?;
    let limit = config.txn_bytes_max.map(|limit| limit.max(config.value_bytes_max));
    match limit.filter(|limit| body.len() > *limit) {
        Some(limit) => Err(too_large(exceeds(format!("limits.txn_max_req_len, {limit} bytes")))),
        None => Ok(body),
    }
}

async fn write(
    cluster: &Cluster,
    ops: Ops,
    options: WriteOptions,
    output: Output,
) -> Result<Response, Error> {
    let command = match ops {
        Ops::Keys(ops) => Command::Txn(ops),
        Ops::Catalog(ops) => Command::CatalogTxn(ops),
    };
    match cluster.write(command, options).await? {
        CommandResponse::Txn(outcome) => Ok(to_response(outcome, None, output)),
        CommandResponse::CatalogTxn(outcome) => Ok(to_response(outcome, None, output)),
        _ => Err(Error::Internal("unexpected response type for a transaction".to_owned())),
    }
}

async fn read(
    cluster: &Cluster,
    ops: Ops,
    options: ReadOptions,
    output: Output,
) -> Result<Response, Error> {
    match ops {
        Ops::Keys(ops) => {
            let result = cluster.read(TxnRead { ops }, options).await?;
            Ok(to_response(result.response, Some(&result.meta), output))
        }
        Ops::Catalog(ops) => {
            let result = cluster.read(CatalogTxnRead { ops }, options).await?;
            Ok(to_response(result.response, Some(&result.meta), output))
        }
    }
}

/// How the outcome is encoded.
struct Output {
    format: RowFormat,
    pretty: bool,
}

/// The response to a transaction. A read-only one has `meta`, which is added to body and headers.
fn to_response<R: EncodeRow + Send + 'static>(
    outcome: TxnOutcome<R>,
    meta: Option<&Meta>,
    Output { format, pretty }: Output,
) -> Response {
    let TxnOutcome { results, errors } = outcome;
    let failed = !errors.is_empty();
    let envelope = Envelope::nested(b"[]", |out, list| {
        object(out, |o| {
            o.field("Results", &(!failed).then_some(list)).field("Errors", &failed.then_some(list));
            if let Some(meta) = meta {
                write_meta(o, meta);
            }
        });
    });
    let mut response = if failed {
        let mut response = json_rows(envelope, errors, |error, out| error.encode(out), pretty);
        response.status = StatusCode::CONFLICT;
        response
    } else {
        json_rows(envelope, results, move |result, out| format.show(&result).encode(out), pretty)
    };
    if let Some(meta) = meta {
        set_contact_headers(&mut response, meta);
    }
    mark_filtered(response, meta.is_some_and(|meta| meta.is_filtered))
}

impl Encode for TxnResult {
    fn encode(&self, out: &mut Vec<u8>) {
        let value = if self.with_value { self.entry.value() } else { &[] };
        encode_entry(&self.entry, value, out);
    }
}

impl EncodeRow for TxnResult {
    fn write_fields(&self, o: &mut Object<'_>, _: &RowFormat) {
        o.field("KV", self);
    }
}

impl EncodeRow for TxnRow {
    fn write_fields(&self, o: &mut Object<'_>, format: &RowFormat) {
        match self {
            Self::Kv(result) => o.field("KV", result),
            Self::Node(node) => o.field("Node", &format.show(node)),
            Self::Service(service) => o.field("Service", &format.show(service)),
            Self::Check(check) => o.field("Check", &format.show(check)),
        };
    }
}

table!(Encode for TxnError {
    op_index = "OpIndex",
    what = "What",
});

pub(crate) fn fuzz(bytes: &[u8]) {
    let _ = decode(bytes, TxnBody::read)
        .map(|operations| operations.check_sizes(bytes.len(), &Config::default()).is_ok());
}
