//! `/v1/kv-usage`: the sizes of the folders below a prefix.

use http_server::Response;
use model::{KeysSize, KvSizes, KvUsage, Text};
use rpc::{ReadOptions, WithMeta};

use crate::call::options::parse_u64;
use crate::call::{Call, ResponseFuture, json, with_meta};
use crate::error::{bad_request, report_error};
use crate::json::{Encode, object};

/// Returns the largest folders and keys directly below `?prefix`, and the sum of the others.
pub(crate) fn get(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let prefix = Text::from(call.query.get("prefix").unwrap_or_default());
    let limit = call.query.non_empty("limit").map_or(Ok(KvUsage::LIMIT_DEFAULT), parse_limit)?;
    // A blocking query would visit all keys after each write.
    let options = ReadOptions { index: 0, ..call.read_options()? };
    let pretty = call.pretty();
    let cluster = call.read_cluster();
    Ok(ResponseFuture::new(async move {
        let result = cluster.read(KvUsage { prefix, limit }, options).await;
        let WithMeta { response, meta } = result.map_err(|error| report_error(&error))?;
        Ok(with_meta(json(&response, pretty), &meta))
    }))
}

fn parse_limit(text: &[u8]) -> Result<usize, Response> {
    match parse_u64(text).map(usize::try_from) {
        Some(Ok(limit)) if limit <= KvUsage::LIMIT_MAX => Ok(limit),
        _ => Err(bad_request(format!("Invalid limit: expected 0 to {}", KvUsage::LIMIT_MAX))),
    }
}

impl Encode for KvSizes {
    fn encode(&self, out: &mut Vec<u8>) {
        let total = self.total();
        let largest = Vec::from_iter(self.largest.iter().map(|(name, size)| Named(name, *size)));
        object(out, |o| {
            o.field("Keys", &total.keys)
                .field("Bytes", &total.bytes)
                .field("Largest", &largest)
                .field("Rest", &Rest(self.rest_names, self.rest));
        });
    }
}

/// A folder or a key.
struct Named<'a>(&'a Text, KeysSize);

impl Encode for Named<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self(name, size) = self;
        object(out, |o| {
            o.field("Name", name).field("Keys", &size.keys).field("Bytes", &size.bytes);
        });
    }
}

/// The number of unlisted names, and their size.
struct Rest(u64, KeysSize);

impl Encode for Rest {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self(names, size) = self;
        object(out, |o| {
            o.field("Names", names).field("Keys", &size.keys).field("Bytes", &size.bytes);
        });
    }
}
