//! `/v1/kv/`: keys and values.

mod page;
pub(crate) mod usage;

use std::future::ready;

use http_server::{Body, Response, StatusCode};
use model::{
    Access, Command, CommandResponse, Error, KvEntry, KvGet, KvKeys, KvList, KvOp, KvVerb,
    Resource, Text,
};
use rpc::{ListBody, Meta, WithMeta};

use crate::call::lists::json_array;
use crate::call::options::parse_u64;
use crate::call::{Call, ResponseFuture, json, with_meta};
use crate::error::{bad_request, body_error, cluster_error, internal_error};
use crate::json::{Base64, Encode, Lossy, object};
use crate::state::Api;

pub(crate) const MISSING_KEY: &str = "Missing key name";

/// Returns an entry, with `?recurse` all entries with a prefix, or with `?keys` their keys.
pub(crate) fn get(call: Call<'_>) -> Result<ResponseFuture, Response> {
    if !call.query.is_on("readable") {
        return read(&call);
    }
    let (api, prefix) = (call.api.clone(), Text::from(call.path_param));
    let (token, datacenter, response) = (call.token(), call.datacenter(), read(&call)?);
    Ok(ResponseFuture::new(async move {
        let response = match response {
            ResponseFuture::Ready(response) => response,
            ResponseFuture::Pending(response) => response.await,
        };
        if response.status == StatusCode::NOT_FOUND {
            require_some(&api, token, datacenter, &prefix)
                .await
                .map_err(|it| cluster_error(&it))?;
        }
        Ok(response)
    }))
}

/// Fails if the rules of a token let it read no key with this prefix. That tells nothing about the keys that exist.
async fn require_some(
    api: &Api,
    token: Text,
    datacenter: Text,
    prefix: &[u8],
) -> Result<(), Error> {
    let permissions =
        super::acl::authorize::grant(api, token, datacenter).await?.permissions(true)?;
    if permissions.allows_some(Resource::Key, prefix, Access::Read) {
        return Ok(());
    }
    permissions.require_prefix(Resource::Key, prefix, Access::Read)
}

fn read(call: &Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    if page::is_requested(call) {
        return page::get(call, options);
    }
    let pretty = call.pretty();
    let key = Text::from(call.path_param);
    if call.query.is_on("keys") {
        let request = KvKeys { prefix: key, separator: separator(call) };
        let everything = request.prefix.is_empty();
        let show = move |keys| ready(Ok(list_or_not_found(keys, everything, pretty)));
        let read = call.list_read(&options).respond((request, options), cluster_error, show);
        return Ok(ResponseFuture::new(read));
    }
    if call.query.is_on("recurse") {
        let request = KvList { prefix: key };
        let show = move |entries| ready(Ok(list_or_not_found(entries, false, pretty)));
        let read = call.list_read(&options).respond((request, options), cluster_error, show);
        return Ok(ResponseFuture::new(read));
    }
    if key.is_empty() {
        return Err(bad_request(MISSING_KEY));
    }
    let cluster = call.read_cluster();
    let is_raw = call.query.is_on("raw");
    Ok(ResponseFuture::new(async move {
        let result = cluster.read(KvGet { key }, options).await;
        // Unlike the errors of other reads, these have no `X-Consul-Index`.
        let WithMeta { response, meta } = result.map_err(|error| cluster_error(&error))?;
        Ok(match response {
            None => key_not_found(&meta),
            Some(entry) if is_raw => with_meta(raw(&entry), &meta),
            Some(entry) => with_meta(json(&[entry], pretty), &meta),
        })
    }))
}

fn separator(call: &Call<'_>) -> Text {
    // Consul 0.7.1 has this misspelled parameter, and clients use it.
    let separator = call.query.get("separator");
    Text::from(separator.or_else(|| call.query.get("seperator")).unwrap_or_default())
}

fn list_or_not_found<T: Encode + Send + 'static>(
    list: ListBody<Vec<T>>,
    may_be_empty: bool,
    pretty: bool,
) -> Response {
    if may_be_empty || !matches!(&list, ListBody::Whole(rows) if rows.is_empty()) {
        json_array(list, |row, out| row.encode(out), pretty)
    } else {
        Response::new(StatusCode::NOT_FOUND)
    }
}

/// The 404 response for a missing key. Its index lets a blocking query wait for the key.
fn key_not_found(meta: &Meta) -> Response {
    with_meta(Response::new(StatusCode::NOT_FOUND), meta)
}

/// The response to `?raw`: the value alone.
///
/// These headers keep a browser from running a value that is HTML.
pub(crate) fn raw(entry: &KvEntry) -> Response {
    Response::new(StatusCode::OK)
        .with_header("Content-Type", "text/plain")
        .with_header("Content-Security-Policy", "sandbox")
        .with_body(entry.value().to_vec())
}

/// Sets a key, with `?cas` only if its index matches, and with `?acquire` or `?release` together with its lock.
pub(crate) fn put(call: Call<'_>) -> Result<ResponseFuture, Response> {
    call.read_options()?;
    call.required_path_param(MISSING_KEY)?;
    reject_conflicting(&call, &["cas", "acquire", "release"])?;
    let flags = parse_number(&call, "flags")?.unwrap_or(0);
    let verb = if let Some(index) = parse_number(&call, "cas")? {
        KvVerb::Cas(index)
    } else if let Some(session) = call.query.get("acquire") {
        KvVerb::Lock(Text::from(session))
    } else if let Some(session) = call.query.get("release") {
        KvVerb::Unlock(Text::from(session))
    } else {
        KvVerb::Set
    };
    write(call, verb, flags)
}

/// Deletes a key, with `?cas` only if its index matches, or with `?recurse` all keys with a prefix.
pub(crate) fn delete(call: Call<'_>) -> Result<ResponseFuture, Response> {
    call.read_options()?;
    let verb = if call.query.is_on("recurse") {
        reject_conflicting(&call, &["recurse", "cas"])?;
        KvVerb::DeleteTree
    } else {
        call.required_path_param(MISSING_KEY)?;
        parse_number(&call, "cas")?.map_or(KvVerb::Delete, KvVerb::DeleteCas)
    };
    write(call, verb, 0)
}

fn write(call: Call<'_>, verb: KvVerb, flags: u64) -> Result<ResponseFuture, Response> {
    let options = call.write_options();
    let key = Text::from(call.path_param);
    let pretty = call.pretty();
    let cluster = call.api.cluster.clone();
    let limit = call.api.config.value_bytes_max;
    let has_value =
        matches!(verb, KvVerb::Set | KvVerb::Cas(_) | KvVerb::Lock(_) | KvVerb::Unlock(_));
    // As in Consul 0.7.1, unconditional writes always return true.
    let is_unconditional = matches!(verb, KvVerb::Set | KvVerb::Delete | KvVerb::DeleteTree);
    Ok(ResponseFuture::new(async move {
        let value = if has_value { read_value(call.body, limit).await? } else { Text::default() };
        let op = KvOp { verb, key, value, flags };
        let result = cluster.write(Command::Kv(op), options).await;
        let response = result.map_err(|error| cluster_error(&error))?;
        Ok(json(&(is_unconditional || response == CommandResponse::Applied(true)), pretty))
    }))
}

/// Reads the body as a value of at most `limit` bytes.
async fn read_value(body: Body, limit: usize) -> Result<Text, Response> {
    let bytes = body.collect(limit).await;
    let bytes =
        bytes.map_err(|error| body_error(error, || format!("Value exceeds {limit} byte limit")))?;
    Ok(Text::from(&*bytes))
}

/// Parses a numeric parameter; `None` if it is missing. As in Consul 0.7.1, an invalid number is a 500.
fn parse_number(call: &Call<'_>, name: &str) -> Result<Option<u64>, Response> {
    let Some(text) = call.query.get(name) else {
        return Ok(None);
    };
    match parse_u64(text) {
        Some(number) => Ok(Some(number)),
        None => Err(internal_error(format!(
            "cannot parse {name}={:?} as a number",
            String::from_utf8_lossy(text)
        ))),
    }
}

/// Rejects a request with more than one of these parameters.
fn reject_conflicting(call: &Call<'_>, names: &[&str]) -> Result<(), Response> {
    if names.iter().filter(|name| call.query.has(name)).count() < 2 {
        return Ok(());
    }
    Err(bad_request(format!("Conflicting flags: {}", call.query.sorted())))
}

impl Encode for KvEntry {
    fn encode(&self, out: &mut Vec<u8>) {
        encode_entry(self, self.value(), out);
    }
}

/// Encodes an entry with another value.
pub(crate) fn encode_entry(entry: &KvEntry, value: &[u8], out: &mut Vec<u8>) {
    out.reserve(200 + entry.key().len() + value.len().div_ceil(3) * 4);
    object(out, |o| {
        o.field("LockIndex", &entry.lock_index())
            .field("Key", &Lossy(entry.key()))
            .field("Flags", &entry.flags())
            .field("Value", &Base64(value));
        if let Some(session) = entry.session() {
            o.field("Session", &session);
        }
        o.field("CreateIndex", &entry.create_index()).field("ModifyIndex", &entry.modify_index());
    });
}
