//! `/v1/kv-usage`: the sizes of the folders below a prefix.

use http_server::Response;
use model::{KvUsage, Text};
use rpc::{ReadOptions, WithMeta};

use crate::call::options::parse_u64;
use crate::call::{Call, ResponseFuture, json, with_meta};
use crate::error::{bad_request, report_error};
use crate::json::Serialized;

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
        let body = bodies::capacity::KvUsage::from(&response);
        Ok(with_meta(json(&Serialized(body), pretty), &meta))
    }))
}

fn parse_limit(text: &[u8]) -> Result<usize, Response> {
    match parse_u64(text).map(usize::try_from) {
        Some(Ok(limit)) if limit <= KvUsage::LIMIT_MAX => Ok(limit),
        _ => Err(bad_request(format!("Invalid limit: expected 0 to {}", KvUsage::LIMIT_MAX))),
    }
}
