//! What all handlers share: the parsed request, reads from the cluster, and responses with JSON.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http_server::{Body, Request, Response, ResponseBody, StatusCode};
use model::{Error, TypedRead};
use rpc::{Meta, ReadOptions, WithMeta};

use crate::call::query_string::QueryString;
use crate::error;
use crate::json::{self, DecodeError, Encode, Envelope, Reader};
use crate::state::Api;

mod authorization;
pub(crate) mod blocking;
mod cached;
mod datacenter;
pub(crate) mod lists;
mod near;
pub(crate) mod options;
pub(crate) mod parameters;
pub(crate) mod query_string;
pub(crate) mod selection;
pub(crate) mod translate;
pub(crate) mod unsupported;

/// A request to the API, parsed as far as every handler needs it.
pub(crate) struct Call<'a> {
    /// The API that serves the request.
    pub(crate) api: &'a Arc<Api>,
    /// The HTTP request, without its body.
    pub(crate) request: &'a Request,
    /// The rest of the path after the prefix of the route, percent-decoded.
    pub(crate) path_param: &'a [u8],
    /// The query string.
    pub(crate) query: QueryString<'a>,
    /// The request body.
    pub(crate) body: Body,
}

/// The handler of a route.
///
/// An `Err` is sent like any other response. It lets handlers return early with `?`.
pub(crate) type Handler = fn(Call<'_>) -> Result<ResponseFuture, Response>;

/// A response that is complete or pending.
pub(crate) enum ResponseFuture {
    /// A complete response.
    Ready(Response),
    /// A future that hasn't completed yet.
    Pending(BoxFuture<'static, Response>),
}

impl ResponseFuture {
    /// Polls the future once. Most reads and many writes complete without waiting.
    pub(crate) fn new(
        future: impl Future<Output = Result<Response, Response>> + Send + 'static,
    ) -> Self {
        // An `async` block would store the future twice, for as long as a blocking query waits.
        let mut future =
            future.map(|result| result.unwrap_or_else(|error_response| error_response)).boxed();
        // This poll registers no waker. That is fine, since the next poll has its own.
        match future.as_mut().now_or_never() {
            Some(response) => Self::Ready(response),
            None => Self::Pending(future),
        }
    }
}

impl From<Response> for ResponseFuture {
    fn from(response: Response) -> Self {
        Self::Ready(response)
    }
}

impl Call<'_> {
    /// Whether to indent JSON.
    pub(crate) fn pretty(&self) -> bool {
        self.api.config.pretty || self.query.is_on("pretty")
    }

    /// Reads from the cluster, renders the result with `show`, and adds the headers of [`with_meta`].
    ///
    /// Errors have these headers too: see [`read_error`].
    pub(crate) fn read<Q: TypedRead + 'static>(
        &self,
        request: Q,
        options: ReadOptions,
        show: impl FnOnce(Q::Response) -> Response + Send + 'static,
    ) -> ResponseFuture {
        let cluster = self.read_cluster();
        ResponseFuture::new(async move {
            match cluster.read(request, options).await {
                Ok(WithMeta { response: result, meta }) => Ok(with_meta(show(result), &meta)),
                Err(error) => Ok(read_error(&error)),
            }
        })
    }

    /// The path parameter. If it is empty, the error is a 400 with the text `missing`.
    pub(crate) fn required_path_param(&self, missing: &str) -> Result<&[u8], Response> {
        if self.path_param.is_empty() {
            return Err(error::bad_request(missing));
        }
        Ok(self.path_param)
    }
}

/// The response to a failed read. It has the headers of [`with_meta`] with index 0 and no known leader, as in Consul 0.7.1.
pub(crate) fn read_error(error: &Error) -> Response {
    with_meta(error::cluster_error(error), &Meta::default())
}

/// Reads a JSON body of at most [`Config::json_bytes_max`](crate::Config::json_bytes_max) bytes.
pub(crate) async fn collect_json(api: &Api, body: Body) -> Result<Bytes, Response> {
    let limit = api.config.json_bytes_max;
    body.collect(limit).await.map_err(|error| {
        error::body_error(error, || format!("Request body exceeds {limit} byte limit"))
    })
}

/// Decodes a JSON body. If it is invalid, the error is a 400.
pub(crate) fn decode_body<'a, T>(
    bytes: &'a [u8],
    read: impl FnOnce(&mut Reader<'a>) -> Result<T, DecodeError>,
) -> Result<T, Response> {
    json::decode(bytes, read).map_err(|error| error::decode_error(&error))
}

/// Like [`decode_body`], but an empty body gives the default value.
pub(crate) fn decode_optional_body<'a, T: Default>(
    bytes: &'a [u8],
    read: impl FnOnce(&mut Reader<'a>) -> Result<T, DecodeError>,
) -> Result<T, Response> {
    if bytes.is_empty() { Ok(T::default()) } else { decode_body(bytes, read) }
}

/// A response with a value of bounded size as JSON.
pub(crate) fn json(value: &(impl Encode + ?Sized), pretty: bool) -> Response {
    json_body(ResponseBody::Full(json::render(value, pretty).into()))
}

/// A response with a list of any length as JSON. Long lists are streamed.
pub(crate) fn json_list<T: Encode + Send + 'static>(rows: Vec<T>, pretty: bool) -> Response {
    json_rows(Envelope::array(), rows, |row, out| row.encode(out), pretty)
}

/// Like [`json_list`], for a list inside of a document or with its own encoding.
pub(crate) fn json_rows<T: Send + 'static>(
    envelope: Envelope,
    rows: Vec<T>,
    encode: impl Fn(T, &mut Vec<u8>) + Send + 'static,
    pretty: bool,
) -> Response {
    json_body(json::list_body(envelope, rows, encode, pretty))
}

/// A response with encoded JSON.
pub(crate) fn json_body(body: ResponseBody) -> Response {
    let mut response =
        Response::new(StatusCode::OK).with_header("Content-Type", "application/json");
    response.body = body;
    response
}

/// Adds the headers `X-Consul-Index`, `X-Consul-Knownleader` and `X-Consul-Lastcontact`.
pub(crate) fn with_meta(mut response: Response, meta: &Meta) -> Response {
    response.set_header("X-Consul-Index", meta.index);
    set_contact_headers(&mut response, meta);
    if meta.is_old {
        mark_copy(&mut response, meta);
    }
    mark_filtered(response, meta.is_filtered)
}

/// Corrects the headers that say where a response comes from, if it has them.
fn mark_copy(response: &mut Response, meta: &Meta) {
    if response.header("X-Consul-Effective-Consistency").is_some() {
        response.set_header("X-Consul-Effective-Consistency", "stale");
    }
    if response.header("X-Cache").is_some() {
        response.set_header("X-Cache", "HIT");
        response.set_header("Age", meta.last_contact.as_secs());
    }
}

/// Adds the header `X-Consul-Results-Filtered-By-ACLs` if ACLs may have removed results.
pub(crate) fn mark_filtered(mut response: Response, is_filtered: bool) -> Response {
    if is_filtered {
        response.set_header("X-Consul-Results-Filtered-By-ACLs", "true");
    }
    response
}

/// Adds the headers of [`with_meta`] except the index.
pub(crate) fn set_contact_headers(response: &mut Response, meta: &Meta) {
    // The case of these names is Consul 0.7.1's.
    let known = if meta.known_leader { "true" } else { "false" };
    response.set_header("X-Consul-Knownleader", known);
    let millis = u64::try_from(meta.last_contact.as_millis()).unwrap_or(u64::MAX);
    response.set_header("X-Consul-Lastcontact", millis);
}
