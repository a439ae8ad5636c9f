//! `/v1/openapi.json`: the description of this API.

use bytes::Bytes;
use http_server::{Response, ResponseBody};

use crate::call::{Call, ResponseFuture, json_body};

/// The generated document; see `openapi/README.md` in this crate.
static DOCUMENT: &[u8] = include_bytes!("../../openapi/openapi.json");

/// Returns the document. It is the same for every agent of a release, so it needs no token.
pub(crate) fn document(_: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(json_body(ResponseBody::Full(Bytes::from_static(DOCUMENT))).into())
}
