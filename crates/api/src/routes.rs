//! The router: the table of all endpoints, and the dispatch of requests to their handlers.
//!
//! As in the original, routes match prefixes of the decoded path, each handler has its methods, and paths that aren't clean are redirected.

use std::borrow::Cow;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Instant;

use ::agent::Agent;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use metrics::Histogram;
use model::Text;
use rpc::{Cluster, Source};
use tokio::sync::Semaphore;

use crate::call::{Call, Handler, ResponseFuture};
use crate::config::Config;
use crate::http::{HeaderValue, Method, Request, Response, Service, ServiceResponse, StatusCode};
use crate::options::Rng;
use crate::percent::{self, Part};
use crate::query_string::QueryString;
use crate::unsupported::{self, LoggedParameters};
use crate::{
    acl, acl_replication, agent, agent_doctor, agent_health, agent_members, agent_metrics,
    agent_profile, agent_self, agent_services, autopilot, catalog, comparison, coordinate, event,
    health, kv, kv_replication, lanes, operator, query, restore_preview, session, snapshot, status,
    summary, txn, ui, usage,
};
use Path::{Exact, Prefix};
use Policy::{Read, Stream, Write};
use Verb::{Any, Delete, Get, Post, Put};

/// An endpoint.
struct Route {
    verb: Verb,
    path: Path,
    policy: Policy,
    handler: Handler,
}

/// The method of a route.
#[derive(Clone, Copy)]
enum Verb {
    /// Any method: most handlers of the original don't check it.
    Any,
    Get,
    Put,
    Post,
    Delete,
}

/// The path of a route.
#[derive(Clone, Copy)]
enum Path {
    /// Exactly this path.
    Exact(&'static str),
    /// All paths with this prefix. The rest is the path parameter of the handler.
    Prefix(&'static str),
}

/// What happens to a pending response when the client disconnects, and whether its request body is in memory.
#[derive(Clone, Copy)]
enum Policy {
    /// The request is cancelled.
    Read,
    /// The request runs to completion. Its body is held in memory.
    Write,
    /// The request runs to completion. Its body is streamed.
    Stream,
}

const fn route(verb: Verb, path: Path, policy: Policy, handler: Handler) -> Route {
    Route { verb, path, policy, handler }
}

/// All endpoints.
const ROUTES: &[Route] = &[
    route(Get, Prefix(KV_PREFIX), Read, kv::get),
    route(Put, Prefix(KV_PREFIX), Write, kv::put),
    route(Delete, Prefix(KV_PREFIX), Write, kv::delete),
    // A transaction that only reads could be cancelled, but only its body shows that it does.
    route(Put, Exact("/v1/txn"), Write, txn::txn),
    route(Any, Prefix("/v1/health/service/"), Read, health::service),
    route(Any, Prefix("/v1/health/node/"), Read, health::node),
    route(Any, Prefix("/v1/health/checks/"), Read, health::checks),
    route(Any, Prefix("/v1/health/state/"), Read, health::state),
    route(Any, Exact("/v1/catalog/register"), Write, catalog::register),
    route(Any, Exact("/v1/catalog/deregister"), Write, catalog::deregister),
    route(Any, Exact("/v1/catalog/datacenters"), Read, catalog::datacenters),
    route(Any, Exact("/v1/catalog/nodes"), Read, catalog::nodes),
    route(Any, Exact("/v1/catalog/services"), Read, catalog::services),
    route(Any, Prefix("/v1/catalog/service/"), Read, catalog::service),
    route(Any, Prefix("/v1/catalog/node/"), Read, catalog::node),
    route(Get, Prefix("/v1/catalog/node-services/"), Read, catalog::node_services),
    route(Put, Exact("/v1/session/create"), Write, session::create),
    route(Put, Prefix("/v1/session/destroy/"), Write, session::destroy),
    route(Put, Prefix("/v1/session/renew/"), Write, session::renew),
    route(Any, Prefix("/v1/session/info/"), Read, session::info),
    route(Any, Prefix("/v1/session/node/"), Read, session::node),
    route(Any, Exact("/v1/session/list"), Read, session::list),
    route(Post, Exact("/v1/query"), Write, query::create),
    route(Get, Exact("/v1/query"), Read, query::list),
    route(Get, Prefix("/v1/query/"), Read, query::get),
    route(Put, Prefix("/v1/query/"), Write, query::update),
    route(Delete, Prefix("/v1/query/"), Write, query::delete),
    route(Put, Exact("/v1/acl/create"), Write, acl::create),
    route(Put, Exact("/v1/acl/update"), Write, acl::update),
    route(Put, Prefix("/v1/acl/destroy/"), Write, acl::destroy),
    route(Put, Prefix("/v1/acl/clone/"), Write, acl::clone),
    route(Any, Prefix("/v1/acl/info/"), Read, acl::info),
    route(Any, Exact("/v1/acl/list"), Read, acl::list),
    route(Put, Exact("/v1/acl/bootstrap"), Write, acl::token::bootstrap),
    route(Get, Exact("/v1/acl/token/self"), Read, acl::token::own),
    route(Put, Exact("/v1/acl/token"), Write, acl::token::create),
    route(Get, Prefix("/v1/acl/token/"), Read, acl::token::get),
    route(Put, Prefix("/v1/acl/token/"), Write, acl::token::update),
    route(Delete, Prefix("/v1/acl/token/"), Write, acl::token::delete),
    route(Get, Exact("/v1/acl/tokens"), Read, acl::token::list),
    route(Put, Exact("/v1/acl/policy"), Write, acl::policy::put),
    route(Get, Prefix("/v1/acl/policy/"), Read, acl::policy::get),
    route(Put, Prefix("/v1/acl/policy/"), Write, acl::policy::put),
    route(Delete, Prefix("/v1/acl/policy/"), Write, acl::policy::delete),
    route(Get, Exact("/v1/acl/policies"), Read, acl::policy::list),
    route(Put, Exact("/v1/acl/role"), Write, acl::role::put),
    route(Get, Prefix("/v1/acl/role/"), Read, acl::role::get),
    route(Put, Prefix("/v1/acl/role/"), Write, acl::role::put),
    route(Delete, Prefix("/v1/acl/role/"), Write, acl::role::delete),
    route(Get, Exact("/v1/acl/roles"), Read, acl::role::list),
    route(Post, Exact("/v1/internal/acl/authorize"), Write, acl::authorize::authorize),
    route(Put, Prefix("/v1/agent/token/"), Write, acl::agent_token::set),
    route(Any, Exact("/v1/acl/replication"), Read, acl_replication::status),
    route(Put, Exact("/v1/acl/replication/accept-loss"), Write, acl_replication::accept_loss),
    route(Put, Prefix("/v1/event/fire/"), Write, event::fire),
    route(Any, Exact("/v1/event/list"), Read, event::list),
    route(Any, Exact("/v1/coordinate/datacenters"), Read, coordinate::datacenters),
    route(Any, Exact("/v1/coordinate/nodes"), Read, coordinate::nodes),
    route(Get, Prefix("/v1/coordinate/node/"), Read, coordinate::node),
    route(Put, Exact("/v1/coordinate/update"), Write, coordinate::update),
    route(Get, Exact("/v1/openapi.json"), Read, crate::openapi::document),
    route(Any, Exact("/v1/status/leader"), Read, status::leader),
    route(Any, Exact("/v1/status/peers"), Read, status::peers),
    route(Any, Exact("/v1/agent/self"), Read, agent_self::agent_self),
    route(Get, Exact("/v1/agent/version"), Read, agent_self::version),
    route(Get, Exact("/v1/agent/configuration"), Read, agent_self::configuration),
    route(Get, Exact("/v1/agent/host"), Read, agent_self::host),
    route(Get, Exact("/v1/agent/doctor"), Read, agent_doctor::doctor),
    route(Get, Exact("/v1/agent/profile"), Read, agent_profile::profile),
    route(Any, Exact("/v1/agent/members"), Read, agent_members::members),
    route(Any, Prefix("/v1/agent/join/"), Write, agent::join),
    route(Any, Prefix("/v1/agent/force-leave/"), Write, crate::force_leave::force_leave),
    route(Put, Exact("/v1/agent/leave"), Write, agent::leave),
    route(Put, Exact("/v1/agent/reload"), Write, agent::reload),
    route(Get, Exact("/v1/agent/monitor"), Read, agent::monitor),
    route(Get, Exact("/v1/agent/metrics"), Read, agent_metrics::metrics),
    route(Any, Exact("/v1/agent/services"), Read, agent_services::services),
    route(Any, Exact("/v1/agent/checks"), Read, agent_services::checks),
    route(Any, Exact("/v1/agent/check/register"), Write, agent_services::register_check),
    route(Any, Prefix("/v1/agent/check/deregister/"), Write, agent_services::deregister_check),
    route(Any, Prefix("/v1/agent/check/pass/"), Write, agent_services::pass),
    route(Any, Prefix("/v1/agent/check/warn/"), Write, agent_services::warn),
    route(Any, Prefix("/v1/agent/check/fail/"), Write, agent_services::fail),
    route(Put, Prefix("/v1/agent/check/update/"), Write, agent_services::update),
    route(Any, Exact("/v1/agent/service/register"), Write, agent_services::register_service),
    route(Any, Prefix("/v1/agent/service/deregister/"), Write, agent_services::deregister_service),
    route(
        Put,
        Prefix("/v1/agent/service/maintenance/"),
        Write,
        agent_services::service_maintenance,
    ),
    route(Get, Prefix("/v1/agent/service/"), Read, agent_health::service),
    route(Get, Prefix("/v1/agent/health/service/id/"), Read, agent_health::by_id),
    route(Get, Prefix("/v1/agent/health/service/name/"), Read, agent_health::by_name),
    route(Put, Exact("/v1/agent/maintenance"), Write, agent_services::node_maintenance),
    route(Get, Exact("/v1/operator/raft/configuration"), Read, operator::raft_configuration),
    route(Delete, Exact("/v1/operator/raft/peer"), Write, operator::raft_remove_peer),
    route(Post, Exact("/v1/operator/raft/transfer-leader"), Write, operator::raft_transfer_leader),
    route(Get, Exact("/v1/operator/autopilot/configuration"), Read, autopilot::configuration),
    route(Put, Exact("/v1/operator/autopilot/configuration"), Write, autopilot::configure),
    route(Get, Exact("/v1/operator/autopilot/health"), Read, autopilot::health),
    route(Get, Exact("/v1/operator/autopilot/state"), Read, autopilot::state),
    route(Get, Exact("/v1/operator/limits"), Read, lanes::limits),
    route(Put, Exact("/v1/operator/limits"), Write, lanes::set_limits),
    route(Get, Exact("/v1/operator/verify"), Read, comparison::verify),
    route(Get, Exact("/v1/operator/usage"), Read, usage::usage),
    route(Get, Exact("/v1/operator/keyring"), Read, operator::keys),
    route(Post, Exact("/v1/operator/keyring"), Write, operator::install_key),
    route(Put, Exact("/v1/operator/keyring"), Write, operator::use_key),
    route(Delete, Exact("/v1/operator/keyring"), Write, operator::remove_key),
    route(Get, Exact("/v1/operator/replication"), Read, kv_replication::status),
    route(Delete, Exact("/v1/operator/replication"), Write, kv_replication::forget),
    route(
        Post,
        Exact("/v1/operator/replication/accept-deletions"),
        Write,
        kv_replication::accept_deletions,
    ),
    route(Any, Exact("/v1/internal/ui/services"), Read, summary::services),
    route(Any, Exact("/v1/internal/ui/nodes"), Read, summary::nodes),
    route(Any, Prefix("/v1/internal/ui/node/"), Read, summary::node),
    route(Get, Exact("/v1/internal/ui/problems"), Read, summary::problems),
    route(Get, Exact("/v1/internal/ui/keys"), Read, summary::keys),
    route(Get, Exact("/v1/snapshot"), Read, snapshot::save),
    route(Put, Exact("/v1/snapshot"), Stream, snapshot::restore),
    route(Put, Exact("/v1/snapshot/part"), Stream, snapshot::restore_part),
    route(Put, Exact("/v1/snapshot/compare"), Stream, restore_preview::compare),
];

/// The method and path of every endpoint. The method is `ANY` if all are accepted. A path that ends with a slash is a
/// prefix.
pub fn endpoints() -> impl Iterator<Item = (&'static str, &'static str)> {
    ROUTES.iter().map(Route::endpoint)
}

impl Route {
    fn endpoint(&self) -> (&'static str, &'static str) {
        let method = match self.verb {
            Any => "ANY",
            Get => "GET",
            Put => "PUT",
            Post => "POST",
            Delete => "DELETE",
        };
        let (Exact(path) | Prefix(path)) = self.path;
        (method, path)
    }

    fn call(&self, call: Call<'_>) -> Result<ResponseFuture, Response> {
        if scheduler::profile::is_recording() {
            return agent_profile::call_labeled(call, self.endpoint(), self.handler);
        }
        (self.handler)(call)
    }
}

/// Returns the path of the request's route, with `*` for its parameter.
pub(crate) fn template(request: &Request) -> Option<String> {
    let path = percent::decode(request.path(), Part::Path)?;
    let RouteMatch::Route(index, _) = find_route(request.method(), &path) else { return None };
    Some(match ROUTES[index].path {
        Exact(path) => path.to_owned(),
        Prefix(prefix) => format!("{prefix}*"),
    })
}

/// Returns whether the request may be cancelled when its client disconnects.
pub(crate) fn is_read(request: &Request) -> bool {
    let path = percent::decode(request.path(), Part::Path).unwrap_or_default();
    let route = find_route(request.method(), &path);
    matches!(route, RouteMatch::Route(index, _) if matches!(ROUTES[index].policy, Read))
}

/// The methods that have a latency metric.
const METHODS: [Method; 5] = [Method::GET, Method::PUT, Method::POST, Method::DELETE, Method::HEAD];

/// The latency metrics of a route, with the names of the original, such as `consul.http.GET.v1.kv._`.
fn timers(route: &Route) -> [Histogram; METHODS.len()] {
    let path = match route.path {
        Exact(path) => path.to_owned(),
        Prefix(prefix) => format!("{prefix}_"),
    };
    let path = path.replace('/', ".");
    METHODS.map(|method| {
        if route.verb.is(&method) {
            metrics::histogram!(format!("consul.http.{method}{path}"))
        } else {
            Histogram::noop()
        }
    })
}

/// Measures the time from a request to its response.
struct Timer {
    histogram: Histogram,
    began: Instant,
}

impl Timer {
    /// Records the elapsed time.
    fn stop(self) {
        // In milliseconds, as in the original.
        self.histogram.record(self.began.elapsed().as_secs_f64() * 1000.0);
    }
}

/// The prefix of keys. Paths below it are never redirected: which key `//a` or `b/../a` means depends on the existing
/// keys, so the servers resolve it.
const KV_PREFIX: &str = "/v1/kv/";

/// The text of the 401 response if the feature of this path is disabled.
fn disabled_message(config: &Config, path: &[u8]) -> Option<&'static str> {
    const ACL_PATHS: [&[u8]; 3] = [b"/v1/acl/", b"/v1/internal/acl/", b"/v1/agent/token/"];
    if config.acl_datacenter.is_empty() && ACL_PATHS.iter().any(|it| path.starts_with(it)) {
        return Some(crate::error::ACLS_DISABLED);
    }
    if config.disable_coordinates && path.starts_with(b"/v1/coordinate/") {
        return Some("Coordinate support disabled");
    }
    None
}

/// The HTTP API. Created by [`service`](crate::service).
#[derive(Debug)]
pub struct Api {
    pub(crate) cluster: Cluster,
    pub(crate) agent: Agent,
    pub(crate) config: Config,
    pub(crate) rng: Rng,
    /// A shared empty text, so that requests without `?dc` need no allocation.
    pub(crate) empty: Text,
    /// This agent as `node.datacenter`, for the sources of its local clients.
    agent_name: Text,
    headers: RwLock<Headers>,
    /// The latency metrics, indexed like [`ROUTES`] and then like [`METHODS`].
    timers: Vec<[Histogram; METHODS.len()]>,
    /// Limits the total size of large request bodies in memory. One permit is one byte.
    body_permits: Arc<Semaphore>,
    /// Limits the filters that run in the background.
    pub(crate) filter_permits: Arc<Semaphore>,
    pub(crate) logged_parameters: LoggedParameters,
}

/// Maximum size of a body that needs no permits. The limit of connections bounds the memory for these.
const SMALL_BODY: usize = 16 * 1024;

impl Api {
    pub(crate) fn new(cluster: Cluster, agent: Agent, config: Config) -> Self {
        let headers = response_headers(&config.response_headers, &config, &agent);
        Self {
            cluster,
            agent_name: format!("{}.{}", agent.node(), agent.datacenter()).into(),
            agent,
            rng: Rng::new(config.seed),
            empty: Text::default(),
            headers: RwLock::new(headers),
            timers: ROUTES.iter().map(timers).collect(),
            filter_permits: Arc::new(Semaphore::new(1)),
            logged_parameters: LoggedParameters::default(),
            body_permits: Arc::new(Semaphore::new(config.bodies_bytes_max as usize)),
            config,
        }
    }
}

impl Service for Arc<Api> {
    fn is_blocking(&self, request: &Request) -> bool {
        // A query with index 0 returns at once.
        let is_positive = |index: &[u8]| index.iter().any(|digit| *digit != b'0');
        request.path() == b"/v1/agent/monitor"
            || QueryString::parse(request.query()).is_ok_and(|query| {
                query.get("index").is_some_and(is_positive) || query.non_empty("hash").is_some()
            })
    }

    fn call(&self, request: Request) -> ServiceResponse {
        crate::bearer::without_foreign_jwt(self, request, |api, request| match &api.config.tracer {
            None => api.dispatch(request),
            Some(tracer) => crate::trace::dispatch(api, tracer, request),
        })
    }
}

impl Api {
    /// Passes a request to the handler of its route.
    pub(crate) fn dispatch(self: &Arc<Self>, mut request: Request) -> ServiceResponse {
        let restrictions = &self.config.restrictions;
        if let Err(response) = restrictions.check_path(&request) {
            return with_headers(response, &self.headers()).into();
        }
        if let Some(response) = self.config.ui.as_ref().and_then(|files| ui::serve(files, &request))
        {
            return response;
        }
        let body = request.take_body();
        // A chunked body may be as large as the limit.
        let length = body.length().and_then(|length| usize::try_from(length).ok());
        let length = length.unwrap_or(usize::MAX).min(self.config.json_bytes_max);
        // The HTTP server has validated the escapes, so this doesn't fail.
        let Some(path) = percent::decode(request.path(), Part::Path) else {
            return Response::new(StatusCode::BAD_REQUEST).into();
        };
        if !path.starts_with(KV_PREFIX.as_bytes())
            && let Some(clean) = clean_path(&path)
        {
            return redirect(&request, &clean).into();
        }
        let began = Instant::now();
        let (index, path_param) = match find_route(request.method(), &path) {
            RouteMatch::Route(index, path_param) => (index, path_param),
            RouteMatch::MethodNotAllowed => {
                let status = match disabled_message(&self.config, &path) {
                    Some(text) => Response::text(StatusCode::UNAUTHORIZED, text),
                    None => Response::new(StatusCode::METHOD_NOT_ALLOWED),
                };
                return with_headers(status, &self.headers()).into();
            }
            RouteMatch::MissingSlash(subtree) => return redirect(&request, subtree).into(),
            RouteMatch::NotFound if *path == *b"/" => {
                return Response::text(StatusCode::OK, "Consul Agent").into();
            }
            RouteMatch::NotFound => return Response::new(StatusCode::NOT_FOUND).into(),
        };
        let route = &ROUTES[index];
        let timer = Timer { histogram: self.timer(index, request.method()), began };
        let response = if let Some(text) = disabled_message(&self.config, &path) {
            Response::text(StatusCode::UNAUTHORIZED, text).into()
        } else {
            let writes = !matches!(route.policy, Read);
            let respond = || {
                let mut query = QueryString::parse(request.query())?;
                if !self.config.legacy_responses {
                    query = query.with_alias("dc", "datacenter");
                }
                let call = Call { api: self, request: &request, path_param, query, body };
                restrictions.check_writer(&request, writes)?;
                if writes {
                    self.check_site(&request)?;
                }
                unsupported::check(&call, &path)?;
                match route.policy {
                    Write => self.source(&request).sync_scope(|| route.call(call)),
                    Read | Stream => route.call(call),
                }
            };
            respond().unwrap_or_else(ResponseFuture::Ready)
        };
        match (response, route.policy) {
            (ResponseFuture::Ready(response), _) => {
                timer.stop();
                with_headers(response, &self.headers()).into()
            }
            (ResponseFuture::Pending(response), Read) => {
                ServiceResponse::LongPoll(self.finish(timer, response))
            }
            (ResponseFuture::Pending(response), Write) => {
                let response = self.source(&request).scope(self.with_body_permit(length, response));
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
        crate::cross_site::check(request, allowed.as_deref().map(str::as_bytes))
    }

    /// Returns the client that the writes of this request count for.
    fn source(&self, request: &Request) -> Source {
        Source::of_client(&self.agent_name, request.peer().map(|peer| peer.ip()))
    }

    /// Delays a handler until the permits for a body of this length are available.
    fn with_body_permit(
        &self,
        length: usize,
        response: BoxFuture<'static, Response>,
    ) -> BoxFuture<'static, Response> {
        if length <= SMALL_BODY {
            return response;
        }
        let permits = Arc::clone(&self.body_permits);
        let length = u32::try_from(length).unwrap_or(u32::MAX);
        let length = length.min(self.config.bodies_bytes_max);
        Box::pin(async move {
            // This fails only if the semaphore is closed, which never happens.
            let _permit = permits.acquire_many_owned(length).await;
            response.await
        })
    }

    /// Adds the configured headers to a response and records its latency.
    fn finish(
        &self,
        timer: Timer,
        response: impl Future<Output = Response> + Send + 'static,
    ) -> BoxFuture<'static, Response> {
        let headers = self.headers();
        Box::pin(response.map(move |response| {
            timer.stop();
            with_headers(response, &headers)
        }))
    }

    /// Replaces the configured headers of all further responses.
    pub fn set_response_headers(&self, headers: &[(String, String)]) {
        let headers = response_headers(headers, &self.config, &self.agent);
        *self.headers.write().unwrap_or_else(PoisonError::into_inner) = headers;
    }

    fn headers(&self) -> Headers {
        let headers = self.headers.read().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(&headers)
    }

    fn timer(&self, index: usize, method: &Method) -> Histogram {
        let method = METHODS.iter().position(|known| known == method);
        match method {
            Some(method) => self.timers[index][method].clone(),
            None => Histogram::noop(),
        }
    }
}

/// The headers of every response: the validated ones of the configuration, and the default ACL policy.
type Headers = Arc<[(Cow<'static, str>, HeaderValue)]>;

fn response_headers(configured: &[(String, String)], config: &Config, agent: &Agent) -> Headers {
    let default_policy = (!config.legacy_responses).then(|| {
        let policy = agent.settings().acl_default_policy.clone();
        (Cow::Borrowed("X-Consul-Default-Acl-Policy"), HeaderValue::from(policy))
    });
    let allowed = configured.iter().filter(|(name, _)| is_configurable(name));
    allowed
        .map(|(name, value)| (Cow::Owned(title_case(name)), HeaderValue::from(value.clone())))
        .chain(default_policy)
        .collect()
}

/// Whether a header may be configured.
///
/// Headers that describe the body may not. With `Content-Type: text/html` a browser would run HTML that an error
/// message repeats from its request.
fn is_configurable(name: &str) -> bool {
    const RESERVED: [&str; 5] = [
        "Content-Type",
        "X-Content-Type-Options",
        "Content-Length",
        "Transfer-Encoding",
        "Connection",
    ];
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    let is_valid = !name.is_empty()
        && name.bytes().all(is_name)
        && !RESERVED.iter().any(|ours| ours.eq_ignore_ascii_case(name));
    if !is_valid {
        tracing::warn!("ignoring response header {name:?}: it is invalid or can't be configured");
    }
    is_valid
}

/// Converts a header name to the case of the original, such as `X-Frame-Options`.
fn title_case(name: &str) -> String {
    let mut upper = true;
    let case = |c: char| {
        let cased = if upper { c.to_ascii_uppercase() } else { c.to_ascii_lowercase() };
        upper = c == '-';
        cased
    };
    name.chars().map(case).collect()
}

/// Adds the configured headers. They don't replace headers of the response.
fn with_headers(mut response: Response, headers: &[(Cow<'static, str>, HeaderValue)]) -> Response {
    for (name, value) in headers {
        if response.header(name).is_none() {
            response.set_header(name.clone(), value.clone());
        }
    }
    response
}

enum RouteMatch<'a> {
    /// The index of the route, and the path parameter.
    Route(usize, &'a [u8]),
    /// The path has a route, but not for this method.
    MethodNotAllowed,
    /// The path is the prefix of a route without its final slash. The value is the whole prefix.
    MissingSlash(&'static [u8]),
    NotFound,
}

fn find_route<'a>(method: &Method, path: &'a [u8]) -> RouteMatch<'a> {
    let mut found = RouteMatch::NotFound;
    // A path below a prefix doesn't fall back to a shorter one that is listed later.
    let mut longest = 0;
    for (index, route) in ROUTES.iter().enumerate() {
        let path_param = match route.path {
            Exact(exact) if *path == *exact.as_bytes() => &[],
            Prefix(prefix) if prefix.len() < longest => continue,
            Prefix(prefix) => match path.strip_prefix(prefix.as_bytes()) {
                Some(path_param) => {
                    longest = prefix.len();
                    path_param
                }
                None => {
                    if prefix.as_bytes().strip_suffix(b"/") == Some(path)
                        && matches!(found, RouteMatch::NotFound)
                    {
                        longest = prefix.len();
                        found = RouteMatch::MissingSlash(prefix.as_bytes());
                    }
                    continue;
                }
            },
            Exact(_) => continue,
        };
        if route.verb.is(method) {
            return RouteMatch::Route(index, path_param);
        }
        found = RouteMatch::MethodNotAllowed;
    }
    found
}

impl Verb {
    fn is(self, method: &Method) -> bool {
        match self {
            Any => true,
            Get => method == Method::GET,
            Put => method == Method::PUT,
            Post => method == Method::POST,
            Delete => method == Method::DELETE,
        }
    }
}

/// Removes empty, `.` and `..` segments from a path; `None` if it has none.
///
/// The part after `/v1/kv/` is a key and stays unchanged.
pub(crate) fn clean_path(path: &[u8]) -> Option<Vec<u8>> {
    let is_clean = |segment: &[u8]| !matches!(segment, b"" | b"." | b"..");
    let (first, last) = (path.first() == Some(&b'/'), path.last() == Some(&b'/'));
    let inner = path.strip_prefix(b"/").unwrap_or(path);
    let inner = inner.strip_suffix(b"/").unwrap_or(inner);
    if first && (path.len() == 1 || inner.split(|byte| *byte == b'/').all(is_clean)) {
        return None;
    }
    let mut out = Vec::with_capacity(path.len() + 1);
    let mut rest = path;
    while !rest.is_empty() {
        let len = memchr::memchr(b'/', rest).unwrap_or(rest.len());
        let (segment, after) = rest.split_at(len);
        rest = after.strip_prefix(b"/").unwrap_or(after);
        match segment {
            b"" | b"." => {}
            b".." => out.truncate(memchr::memrchr(b'/', &out).unwrap_or(0)),
            _ => {
                out.push(b'/');
                out.extend_from_slice(segment);
            }
        }
        if out == b"/v1/kv" && !after.is_empty() {
            out.push(b'/');
            out.extend_from_slice(rest);
            return Some(out);
        }
    }
    if out.is_empty() || last {
        out.push(b'/');
    }
    Some(out)
}

/// A redirect to this path with the query string of the request.
pub(crate) fn redirect(request: &Request, path: &[u8]) -> Response {
    let mut location = String::new();
    percent::encode(path, Part::Path, &mut location);
    if let Some(query) = request.query() {
        location.push('?');
        // A header may have visible ASCII characters only.
        for byte in query {
            match byte {
                0x21..0x7f => location.push(char::from(*byte)),
                _ => percent::encode(&[*byte], Part::Path, &mut location),
            }
        }
    }
    let response = Response::new(StatusCode::MOVED_PERMANENTLY);
    if request.method() != Method::GET {
        return response.with_header("Location", location);
    }
    let mut body = String::from("<a href=\"");
    for character in location.chars() {
        match character {
            '<' => body.push_str("&lt;"),
            '>' => body.push_str("&gt;"),
            '&' => body.push_str("&amp;"),
            '"' => body.push_str("&#34;"),
            '\'' => body.push_str("&#39;"),
            _ => body.push(character),
        }
    }
    body.push_str("\">Moved Permanently</a>.\n\n");
    response
        .with_header("Location", location)
        .with_header("Content-Type", "text/html; charset=utf-8")
        .with_body(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cleans_paths() {
        for (path, expected) in [
            ("/", None),
            ("/v1/agent/self", None),
            ("/v1/catalog/service/", None),
            ("/v1/catalog/service/a.b", None),
            ("", Some("/")),
            ("*", Some("/*")),
            ("//", Some("/")),
            ("//v1/agent/self", Some("/v1/agent/self")),
            ("/v1//agent/self", Some("/v1/agent/self")),
            ("/v1/./agent/self/", Some("/v1/agent/self/")),
            ("/v1/x/../agent/self", Some("/v1/agent/self")),
            ("/../../v1", Some("/v1")),
            ("/..", Some("/")),
            ("/v1/catalog/service//", Some("/v1/catalog/service/")),
            // Keys stay unchanged.
            ("//v1/kv/a//b/../c/", Some("/v1/kv/a//b/../c/")),
            ("//v1/kv", Some("/v1/kv")),
        ] {
            let clean = clean_path(path.as_bytes()).map(|clean| String::from_utf8(clean).unwrap());
            assert_eq!(clean.as_deref(), expected, "{path}");
        }
    }
}
