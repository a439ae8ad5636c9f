//! The spans of HTTP requests, by OpenTelemetry's semantic conventions for HTTP servers.
//!
//! Unlike those, spans have no `url.path` and `url.query`, which contain keys, session ids and tokens.

use http_server::{Request, Response, ServiceResponse};
use spans::{Span, TraceParent, Tracer};

use crate::call::blocking::is_blocking;
use crate::router::{Router, routes};

/// The methods that spans name. Clients can invent any number of others.
const KNOWN_METHODS: [&str; 9] =
    ["CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "TRACE"];

/// Handles a request, in a span if it is sampled.
pub(crate) fn dispatch(router: &Router, tracer: &Tracer, request: Request) -> ServiceResponse {
    let Some(mut span) = tracer.start_request(parent(&request)) else {
        return router.dispatch(request);
    };
    describe(&mut span, &request);
    if is_blocking(&request) {
        span.add_flag("consul.blocking");
    }
    match span.in_scope(|| router.dispatch(request)) {
        ServiceResponse::Ready(response) => {
            record_status(&mut span, &response);
            response.into()
        }
        ServiceResponse::Deferred(it) => {
            ServiceResponse::Deferred(span.instrument(it, record_status))
        }
        ServiceResponse::LongPoll(it) => {
            ServiceResponse::LongPoll(span.instrument(it, record_status))
        }
    }
}

/// Returns the caller's span. An invalid or repeated header counts as none.
pub(crate) fn parent(request: &Request) -> Option<TraceParent> {
    let mut headers =
        request.headers().filter(|(name, _)| name.eq_ignore_ascii_case(b"traceparent"));
    TraceParent::parse(headers.next()?.1).filter(|_| headers.next().is_none())
}

fn describe(span: &mut Span, request: &Request) {
    let method = KNOWN_METHODS.into_iter().find(|known| *known == request.method().as_str());
    span.add_text("http.request.method", method.unwrap_or("_OTHER"));
    let mut name = method.unwrap_or("HTTP").to_owned();
    if let Some(route) = routes::template(request) {
        name = format!("{name} {route}");
        span.add_text("http.route", route);
    }
    span.set_name(name);
    if let Some(peer) = request.peer() {
        span.add_text("client.address", peer.ip().to_canonical().to_string());
    }
}

fn record_status(span: &mut Span, response: &Response) {
    span.add_int("http.response.status_code", response.status.as_u16().into());
    if response.status.is_server_error() {
        span.fail(response.status.as_str().to_owned());
    }
}
