//! The router: the checks that every request passes, and its dispatch to a handler.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http_server::{
    BodyBudget, BodyPermit, Request, Response, Service, ServiceResponse, StatusCode,
};
use locks::RwLock;
use model::Text;
use rpc::Source;

use crate::call::query_string::QueryString;
use crate::call::{Call, ResponseFuture, blocking, parameters, unsupported};
use crate::endpoints::{history, ui};
use crate::gzip::Compressor;
use crate::path::{clean_path, is_literal, redirect};
use crate::percent::{self, Part};
use crate::state::Api;

mod bearer;
pub(crate) mod cross_site;
mod denials;
mod headers;
pub(crate) mod host;
mod latency;
mod methods;
mod missing;
pub(crate) mod routes;
pub(crate) mod trace;

use headers::{Headers, response_headers, with_headers};
use latency::{Latencies, Timer};
use routes::Policy::{Read, Stream, Write};
use routes::{KV_PREFIX, ROUTES, RouteMatch, find_route};

/// The HTTP API. Created by [`service`](crate::service); clones share all state.
#[derive(Debug, Clone)]
pub struct Router {
    api: Arc<Api>,
    /// This agent as `node.datacenter`, for the sources of its local clients.
    agent_name: Text,
    headers: Arc<RwLock<Headers>>,
    latencies: Arc<Latencies>,
    bodies: BodyBudget,
    compressor: Compressor,
}

impl Service for Router {
    fn is_blocking(&self, request: &Request) -> bool {
        blocking::is_blocking(request)
    }

    fn call(&self, request: Request) -> ServiceResponse {
        let compresses = Compressor::is_wanted(&request);
        let response =
            bearer::without_foreign_jwt(self, request, |router, request| {
                match &router.api.config.tracer {
                    None => router.dispatch(request),
                    Some(tracer) => trace::dispatch(router, tracer, request),
                }
            });
        if compresses { self.compressor.clone().wrap(response) } else { response }
    }
}

impl Router {
    pub(crate) fn new(api: Api) -> Self {
        let Api { agent, config, .. } = &api;
        Self {
            agent_name: format!("{}.{}", agent.node(), agent.datacenter()).into(),
            headers: Arc::new(RwLock::new(response_headers(&config.response_headers, agent))),
            latencies: Arc::new(Latencies::new(agent.node())),
            bodies: BodyBudget::new(config.bodies_bytes_max),
            compressor: Compressor::new(),
            api: Arc::new(api),
        }
    }

    /// Passes a request to the handler of its route.
    fn dispatch(&self, mut request: Request) -> ServiceResponse {
        let restrictions = &self.api.config.restrictions;
        if let Err(response) = restrictions.check_path(&request) {
            return with_headers(response, &self.headers()).into();
        }
        if let Some(response) =
            self.api.config.ui.as_ref().and_then(|files| ui::serve(files, &request))
        {
            return response;
        }
        let mut body = request.take_body();
        // The HTTP server has validated the escapes, so this doesn't fail.
        let Some(path) = percent::decode(request.path(), Part::Path) else {
            return Response::new(StatusCode::BAD_REQUEST).into();
        };
        if ![KV_PREFIX, history::KV_PREFIX].iter().any(|it| path.starts_with(it.as_bytes()))
            && let Some(clean) = clean_path(&path)
            && !is_literal(request.path())
        {
            return redirect(&request, &clean).into();
        }
        if let Some(response) = methods::answer(&request, &path) {
            return with_headers(response, &self.headers()).into();
        }
        let began = Instant::now();
        let (index, path_param) = match find_route(request.method(), &path) {
            RouteMatch::Route(index, path_param) => (index, path_param),
            RouteMatch::MethodNotAllowed => {
                let response = methods::not_allowed(request.method(), &path);
                return with_headers(response, &self.headers()).into();
            }
            RouteMatch::MissingSlash(subtree) => return redirect(&request, subtree).into(),
            RouteMatch::NotFound if *path == *b"/" => {
                return Response::text(StatusCode::OK, "Consul Agent").into();
            }
            RouteMatch::NotFound => {
                return missing::response(request.method(), &path).into();
            }
        };
        let route = &ROUTES[index];
        let body_permit =
            if matches!(route.policy, Write) { body.charge_to(&self.bodies) } else { None };
        let timer = self.latencies.timer(index, request.method(), began);
        let source = self.source(&request);
        let response = if let Some(text) = disabled_message(&self.api, &path) {
            Response::text(StatusCode::UNAUTHORIZED, text).into()
        } else {
            let writes = !matches!(route.policy, Read);
            let respond = || {
                let query = QueryString::parse(request.query())?.with_alias("dc", "datacenter");
                let call = Call { api: &self.api, request: &request, path_param, query, body };
                host::check(&call)?;
                restrictions.check_writer(&request, writes)?;
                if writes {
                    self.check_site(&request)?;
                }
                unsupported::check(&call, &path)?;
                if writes {
                    parameters::check(&call.query, route.endpoint())?;
                }
                rpc::with_source_sync(source.clone(), || route.call(call))
            };
            respond().unwrap_or_else(ResponseFuture::Ready)
        };
        match (response, route.policy) {
            (ResponseFuture::Ready(response), _) => {
                timer.stop(response.status);
                with_headers(response, &self.headers()).into()
            }
            (ResponseFuture::Pending(response), Read) => {
                ServiceResponse::LongPoll(self.finish(timer, rpc::with_source(source, response)))
            }
            (ResponseFuture::Pending(response), Write) => {
                let response = rpc::with_source(source, holding(body_permit, response));
                ServiceResponse::Deferred(self.finish(timer, response))
            }
            (ResponseFuture::Pending(response), Stream) => {
                ServiceResponse::Deferred(self.finish(timer, response))
            }
        }
    }

    /// Refuses a write for a page of a site that the configured headers don't allow.
    fn check_site(&self, request: &Request) -> Result<(), Response> {
        let headers = self.headers();
        let allowed = headers.iter().find(|(name, _)| name == "Access-Control-Allow-Origin");
        let allowed = allowed.map(|(_, value)| value.to_string());
        cross_site::check(request, allowed.as_deref().map(str::as_bytes))
    }

    /// Returns the client that this request counts for.
    fn source(&self, request: &Request) -> Source {
        Source::of_client(&self.agent_name, request.peer().map(|peer| peer.ip()))
    }

    /// Adds the configured headers to a response and records its latency.
    fn finish(
        &self,
        timer: Timer,
        response: impl Future<Output = Response> + Send + 'static,
    ) -> BoxFuture<'static, Response> {
        let headers = self.headers();
        Box::pin(response.map(move |response| {
            timer.stop(response.status);
            with_headers(response, &headers)
        }))
    }

    /// Replaces the configured headers of all further responses.
    pub fn set_response_headers(&self, headers: &[(String, String)]) {
        let headers = response_headers(headers, &self.api.agent);
        *self.headers.write() = headers;
    }

    fn headers(&self) -> Headers {
        let headers = self.headers.read();
        Arc::clone(&headers)
    }
}

/// Keeps the permit of a request's body until its handler has ended.
fn holding(
    permit: Option<Arc<BodyPermit>>,
    response: BoxFuture<'static, Response>,
) -> BoxFuture<'static, Response> {
    let Some(permit) = permit else { return response };
    Box::pin(response.inspect(move |_| drop(permit)))
}

/// The text of the 401 response if the feature of this path is disabled.
fn disabled_message(api: &Api, path: &[u8]) -> Option<&'static str> {
    const ACL_PATHS: [&[u8]; 3] = [b"/v1/acl/", b"/v1/internal/acl/", b"/v1/agent/token/"];
    if ACL_PATHS.iter().any(|it| path.starts_with(it)) && !api.has_acls() {
        return Some(crate::error::ACLS_DISABLED);
    }
    if api.config.disable_coordinates && path.starts_with(b"/v1/coordinate/") {
        return Some("Coordinate support disabled");
    }
    None
}
