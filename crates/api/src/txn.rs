//! `/v1/txn`: transactions on keys.

use std::borrow::Cow;

use model::{
    Command, CommandResponse, Error, KvOp, KvVerb, TXN_OPS_MAX, Text, TxnError, TxnOutcome,
    TxnRead, TxnResult, VALUE_MAX,
};
use rpc::Meta;

use crate::call::{Call, ResponseFuture, collect_json, json_rows, set_contact_headers};
use crate::error::{bad_request, cluster_error, too_large};
use crate::http::{Response, StatusCode};
use crate::json::{DecodeError, Encode, Envelope, Reader, decode, object};
use crate::kv::encode_entry;
use crate::query::write_meta;

/// Executes the operations in the body atomically.
pub(crate) fn txn(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let mut read_options = call.read_options()?;
    read_options.index = 0;
    let options = call.write_options();
    let pretty = call.pretty();
    let api = call.api.clone();
    Ok(ResponseFuture::new(async move {
        let body = collect_json(&api, call.body).await?;
        let operations = decode(&body, TxnBody::read);
        drop(body);
        let operations =
            operations.map_err(|error| bad_request(format!("Failed to parse body: {error}")))?;
        operations.check_sizes()?;
        if !operations.errors.is_empty() {
            let outcome = TxnOutcome { results: Vec::new(), errors: operations.errors };
            return Ok(to_response(outcome, None, pretty));
        }
        let ops = operations.ops;
        if ops.iter().any(|op| op.verb.is_write()) {
            return match api.cluster.write(Command::Txn(ops), options).await {
                Ok(CommandResponse::Txn(outcome)) => Ok(to_response(outcome, None, pretty)),
                Ok(_) => {
                    let error =
                        Error::Internal("unexpected response type for a transaction".to_owned());
                    Err(cluster_error(&error))
                }
                Err(error) => Err(cluster_error(&error)),
            };
        }
        match api.cluster.read(TxnRead { ops }, read_options).await {
            Ok(result) => Ok(to_response(result.response, Some(&result.meta), pretty)),
            Err(error) => {
                let mut response = cluster_error(&error);
                set_contact_headers(&mut response, &Meta::default());
                Err(response)
            }
        }
    }))
}

/// The body of a transaction.
#[derive(Default)]
struct TxnBody {
    /// The operations, at most [`TXN_OPS_MAX`].
    ops: Vec<KvOp>,
    /// The number of all elements, including empty ones and those beyond the limit.
    count: usize,
    /// Key and size of the first value that exceeds its limit.
    oversized: Option<(Text, usize)>,
    /// The total size of the values.
    size: usize,
    /// The errors of invalid operations.
    errors: Vec<TxnError>,
}

impl TxnBody {
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut operations = Self::default();
        let mut keyless = Vec::new();
        let is_list = reader.list(|reader| {
            operations.count += 1;
            let mut op_body = None;
            let is_object = reader.object(|reader, name| match name {
                b"kv" => TxnOp::read(reader).map(|read| op_body = read),
                _ => reader.skip(),
            })?;
            if !is_object {
                return Err(DecodeError::Type { expected: "an object", found: "null" });
            }
            // Empty operations are dropped, which changes the index of later ones.
            if let Some(TxnOp { op, unknown_verb }) = op_body
                && operations.count <= TXN_OPS_MAX
            {
                if op.key.is_empty() && op.verb != KvVerb::DeleteTree {
                    keyless.push(error(operations.ops.len(), "Must provide key".to_owned()));
                }
                if let Some(verb) = unknown_verb {
                    let what = format!("unknown KV verb {verb:?}");
                    operations.errors.push(error(operations.ops.len(), what));
                }
                operations.size += op.value.len();
                if op.value.len() > VALUE_MAX && operations.oversized.is_none() {
                    operations.oversized = Some((op.key.clone(), op.value.len()));
                }
                operations.ops.push(op);
            }
            Ok(())
        })?;
        if !is_list {
            return Err(DecodeError::Type { expected: "a list", found: "null" });
        }
        // The original validates all keys before any verb.
        if !operations.errors.is_empty() && !keyless.is_empty() {
            operations.errors = keyless;
        }
        Ok(operations)
    }

    fn check_sizes(&self) -> Result<(), Response> {
        if self.count > TXN_OPS_MAX {
            return Err(too_large(format!(
                "Transaction contains too many operations ({} > {TXN_OPS_MAX})",
                self.count
            )));
        }
        if let Some((key, size)) = &self.oversized {
            return Err(too_large(format!(
                "Value for key {:?} is too large ({size} > {VALUE_MAX} bytes)",
                key.to_str_lossy()
            )));
        }
        if self.size > VALUE_MAX {
            return Err(too_large(format!(
                "Cumulative size of key data is too large ({} > {VALUE_MAX} bytes)",
                self.size
            )));
        }
        Ok(())
    }
}

fn error(op_index: usize, what: String) -> TxnError {
    TxnError { op_index, what }
}

/// A decoded operation.
struct TxnOp<'a> {
    op: KvOp,
    /// The verb if it is unknown. The verb of `op` has no meaning then.
    unknown_verb: Option<Cow<'a, str>>,
}

impl<'a> TxnOp<'a> {
    /// Decodes an operation; `None` for `null`.
    fn read(reader: &mut Reader<'a>) -> Result<Option<Self>, DecodeError> {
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
                _ => reader.skip()?,
            }
            Ok(())
        })?;
        if !is_present {
            return Ok(None);
        }
        let session = || session.unwrap_or_default();
        let (known, unknown_verb) = match &*verb {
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
            _ => (KvVerb::Get, Some(verb)),
        };
        let op = KvOp {
            verb: known,
            key: key.unwrap_or_default(),
            value: value.unwrap_or_default(),
            flags,
        };
        Ok(Some(Self { op, unknown_verb }))
    }
}

/// The response to a transaction. A read-only one has `meta`, which is added to body and headers.
fn to_response(outcome: TxnOutcome, meta: Option<&Meta>, pretty: bool) -> Response {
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
        json_rows(envelope, results, |result, out| result.encode(out), pretty)
    };
    if let Some(meta) = meta {
        set_contact_headers(&mut response, meta);
    }
    response
}

impl Encode for TxnResult {
    fn encode(&self, out: &mut Vec<u8>) {
        let value = if self.with_value { self.entry.value() } else { &[] };
        out.extend_from_slice(b"{\"KV\":");
        encode_entry(&self.entry, value, out);
        out.push(b'}');
    }
}

impl Encode for TxnError {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("OpIndex", &self.op_index).field("What", &self.what);
        });
    }
}

pub(crate) fn fuzz(bytes: &[u8]) {
    let _ = decode(bytes, TxnBody::read).map(|operations| operations.check_sizes().is_ok());
}
