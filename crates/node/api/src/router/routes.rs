//! The table of all endpoints, and the search for the route of a request.
//!
//! As in Consul 0.7.1, routes match prefixes of the decoded path, and each handler has its methods.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use http_server::{Method, Request, Response};

use crate::call::{Call, Handler, ResponseFuture};
use crate::endpoints::{
    acl, agent, catalog, coordinate, event, health, history, kv, openapi, operator, query, session,
    snapshot, status, summary, txn, yaml,
};
use crate::percent::{self, Part};
use Path::{Exact, Prefix};
use Policy::{Read, Stream, Write};
use Verb::{Any, Delete, Get, Post, Put};

/// The prefix of keys. Paths below it are never redirected: which key `//a` or `b/../a` means depends on the existing
/// keys, so the servers resolve it.
pub(super) const KV_PREFIX: &str = "/v1/kv/";

/// An endpoint.
pub(super) struct Route {
    pub(super) verb: Verb,
    pub(super) path: Path,
    pub(super) policy: Policy,
    handler: Handler,
    /// Whether the agent checks the token, and so logs a denial.
    checks_token: bool,
}

/// The method of a route.
#[derive(Clone, Copy)]
pub(super) enum Verb {
    /// A route on which Consul 0.7.1 accepted any method. A read takes `GET`. A write takes `PUT`, and from other programs
    /// than browsers also `GET` and `POST`.
    Any,
    Get,
    Put,
    Post,
    Delete,
}

/// The path of a route.
#[derive(Clone, Copy)]
pub(super) enum Path {
    /// Exactly this path.
    Exact(&'static str),
    /// All paths with this prefix. The rest is the path parameter of the handler.
    Prefix(&'static str),
}

/// What happens to a pending response when the client disconnects, and whether its request body is in memory.
#[derive(Clone, Copy)]
pub(super) enum Policy {
    /// The request is cancelled.
    Read,
    /// The request runs to completion. Its body is held in memory.
    Write,
    /// The request runs to completion. Its body is streamed.
    Stream,
}

const fn route(verb: Verb, path: Path, policy: Policy, handler: Handler) -> Route {
    let (Exact(text) | Prefix(text)) = path;
    Route { verb, path, policy, handler, checks_token: super::denials::are_made_at(text) }
}

/// All endpoints.
pub(super) const ROUTES: &[Route] = &[
    route(Get, Prefix(KV_PREFIX), Read, kv::get),
    route(Put, Prefix(KV_PREFIX), Write, kv::put),
    route(Delete, Prefix(KV_PREFIX), Write, kv::delete),
    // A transaction that only reads could be cancelled, but only its body shows that it does.
    route(Get, Exact("/v1/kv-usage"), Read, kv::usage::get),
    route(Put, Exact("/v1/txn"), Write, txn::txn),
    route(Any, Prefix("/v1/health/service/"), Read, health::service),
    route(Any, Prefix("/v1/health/node/"), Read, health::node),
    route(Any, Prefix("/v1/health/checks/"), Read, health::checks),
    route(Any, Prefix("/v1/health/state/"), Read, health::state),
    route(Get, Exact("/v1/health/services"), Read, health::services::services),
    route(Get, Exact("/v1/health/metrics"), Read, health::metrics::metrics),
    route(Get, Exact("/v1/health/unattended"), Read, health::unattended::unattended),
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
    route(Put, Exact("/v1/acl/auth-method"), Write, acl::auth_method::put),
    route(Get, Prefix("/v1/acl/auth-method/"), Read, acl::auth_method::get),
    route(Put, Prefix("/v1/acl/auth-method/"), Write, acl::auth_method::put),
    route(Delete, Prefix("/v1/acl/auth-method/"), Write, acl::auth_method::delete),
    route(Get, Exact("/v1/acl/auth-methods"), Read, acl::auth_method::list),
    route(Put, Exact("/v1/acl/binding-rule"), Write, acl::binding_rule::put),
    route(Get, Prefix("/v1/acl/binding-rule/"), Read, acl::binding_rule::get),
    route(Put, Prefix("/v1/acl/binding-rule/"), Write, acl::binding_rule::put),
    route(Delete, Prefix("/v1/acl/binding-rule/"), Write, acl::binding_rule::delete),
    route(Get, Exact("/v1/acl/binding-rules"), Read, acl::binding_rule::list),
    route(Post, Exact("/v1/acl/login"), Write, acl::login::login),
    route(Post, Exact("/v1/acl/logout"), Write, acl::login::logout),
    route(Get, Exact("/v1/acl/templated-policies"), Read, acl::templated_policy::list),
    route(Get, Prefix("/v1/acl/templated-policy/name/"), Read, acl::templated_policy::get),
    route(Post, Prefix("/v1/acl/templated-policy/preview/"), Read, acl::templated_policy::preview),
    route(Post, Exact("/v1/internal/acl/authorize"), Write, acl::authorize::authorize),
    route(Get, Prefix("/v1/internal/acl/why/"), Read, acl::why::why),
    route(Put, Prefix("/v1/agent/token/"), Write, acl::agent_token::set),
    route(Any, Exact("/v1/acl/replication"), Read, acl::replication::status),
    route(Put, Exact("/v1/acl/replication/accept-loss"), Write, acl::replication::accept_loss),
    route(Put, Prefix("/v1/event/fire/"), Write, event::fire),
    route(Any, Exact("/v1/event/list"), Read, event::list),
    route(Any, Exact("/v1/coordinate/datacenters"), Read, coordinate::datacenters),
    route(Any, Exact("/v1/coordinate/nodes"), Read, coordinate::nodes),
    route(Get, Prefix("/v1/coordinate/node/"), Read, coordinate::node),
    route(Put, Exact("/v1/coordinate/update"), Write, coordinate::update),
    route(Get, Exact("/v1/openapi.json"), Read, openapi::document),
    route(Any, Exact("/v1/status/leader"), Read, status::leader),
    route(Any, Exact("/v1/status/peers"), Read, status::peers),
    route(Any, Exact("/v1/agent/self"), Read, agent::identity::agent_self),
    route(Get, Exact("/v1/agent/ready"), Read, agent::readiness::ready),
    route(Get, Exact("/v1/agent/version"), Read, agent::identity::version),
    route(Get, Exact("/v1/agent/configuration"), Read, agent::identity::configuration),
    route(Get, Exact("/v1/agent/host"), Read, agent::identity::host),
    route(Get, Exact("/v1/agent/doctor"), Read, agent::doctor::doctor),
    route(Post, Exact("/v1/agent/takeover/trial"), Write, agent::trial::trial),
    route(Get, Exact("/v1/agent/profile"), Read, agent::profile::profile),
    route(Any, Exact("/v1/agent/members"), Read, agent::members::members),
    route(Any, Prefix("/v1/agent/join/"), Write, agent::join),
    route(Any, Prefix("/v1/agent/force-leave/"), Write, agent::force_leave::force_leave),
    route(Put, Exact("/v1/agent/leave"), Write, agent::leave),
    route(Put, Exact("/v1/agent/reload"), Write, agent::reload::reload),
    route(Get, Exact("/v1/agent/takeover"), Read, agent::handover::directories),
    route(Put, Exact("/v1/agent/takeover/stage"), Stream, agent::handover::stage),
    route(Put, Exact("/v1/agent/takeover/release"), Write, agent::handover::release),
    route(Get, Exact("/v1/agent/monitor"), Read, agent::monitor),
    route(Get, Exact("/v1/agent/metrics"), Read, agent::metrics::metrics),
    route(Get, Exact("/v1/agent/metrics/stream"), Read, agent::metrics::stream),
    route(Any, Exact("/v1/agent/services"), Read, agent::services::services),
    route(Any, Exact("/v1/agent/checks"), Read, agent::services::checks),
    route(Any, Exact("/v1/agent/check/register"), Write, agent::services::register_check),
    route(Any, Prefix("/v1/agent/check/deregister/"), Write, agent::services::deregister_check),
    route(Any, Prefix("/v1/agent/check/pass/"), Write, agent::services::pass),
    route(Any, Prefix("/v1/agent/check/warn/"), Write, agent::services::warn),
    route(Any, Prefix("/v1/agent/check/fail/"), Write, agent::services::fail),
    route(Put, Prefix("/v1/agent/check/update/"), Write, agent::services::update),
    route(Any, Exact("/v1/agent/service/register"), Write, agent::services::register_service),
    route(Any, Prefix("/v1/agent/service/deregister/"), Write, agent::services::deregister_service),
    route(
        Put,
        Prefix("/v1/agent/service/maintenance/"),
        Write,
        agent::services::service_maintenance,
    ),
    route(Get, Prefix("/v1/agent/service/"), Read, agent::health::service),
    route(Get, Prefix("/v1/agent/health/service/id/"), Read, agent::health::by_id),
    route(Get, Prefix("/v1/agent/health/service/name/"), Read, agent::health::by_name),
    route(Put, Exact("/v1/agent/maintenance"), Write, agent::services::node_maintenance),
    route(Get, Exact("/v1/operator/raft/configuration"), Read, operator::raft_configuration),
    route(Delete, Exact("/v1/operator/raft/peer"), Write, operator::raft_remove_peer),
    route(Post, Exact("/v1/operator/raft/transfer-leader"), Write, operator::raft_transfer_leader),
    route(
        Get,
        Exact("/v1/operator/autopilot/configuration"),
        Read,
        operator::autopilot::configuration,
    ),
    route(
        Put,
        Exact("/v1/operator/autopilot/configuration"),
        Write,
        operator::autopilot::configure,
    ),
    route(Get, Exact("/v1/operator/autopilot/health"), Read, operator::autopilot::health),
    route(Get, Exact("/v1/operator/autopilot/state"), Read, operator::autopilot::state),
    route(Get, Exact("/v1/operator/authority"), Read, operator::authority::status),
    route(Put, Exact("/v1/operator/authority/rotate"), Write, operator::authority::rotate),
    route(Delete, Prefix("/v1/operator/authority/node/"), Write, operator::authority::revoke_node),
    route(
        Put,
        Exact("/v1/operator/authority/token/admin"),
        Write,
        operator::authority::replace_admin_token,
    ),
    route(
        Put,
        Prefix("/v1/operator/authority/token/replication/"),
        Write,
        operator::authority::replace_replication_token,
    ),
    route(Put, Exact("/v1/operator/join-token"), Write, operator::authority::create_join_token),
    route(
        Delete,
        Prefix("/v1/operator/join-token/"),
        Write,
        operator::authority::revoke_join_token,
    ),
    route(Get, Exact("/v1/operator/join-tokens"), Read, operator::authority::join_tokens),
    route(Get, Exact("/v1/operator/join-addresses"), Read, operator::authority::join_addresses),
    route(
        Put,
        Exact("/v1/operator/join-addresses"),
        Write,
        operator::authority::set_join_addresses,
    ),
    route(Get, Exact("/v1/operator/backup"), Read, operator::backup::status),
    route(Put, Exact("/v1/operator/backup"), Write, operator::backup::configure),
    route(Put, Exact("/v1/operator/backup/sync"), Write, operator::backup::sync),
    route(Get, Exact("/v1/operator/backup/syncs"), Read, operator::backup::syncs),
    route(Put, Exact("/v1/operator/backup/report"), Write, operator::backup::report),
    route(Put, Exact("/v1/operator/backup/rehearsal"), Write, operator::backup::rehearsal),
    route(Get, Exact("/v1/operator/capacity"), Read, operator::capacity::report),
    route(Put, Exact("/v1/operator/generation/keep"), Write, operator::generation::keep),
    route(Get, Exact("/v1/operator/limits"), Read, operator::lanes::limits),
    route(Put, Exact("/v1/operator/limits"), Write, operator::lanes::set_limits),
    route(Put, Exact("/v1/operator/recovery"), Write, operator::recovery::recover),
    route(Put, Exact("/v1/operator/recovery/acknowledge"), Write, operator::recovery::acknowledge),
    route(Get, Exact("/v1/operator/takeover"), Read, operator::takeover::status),
    route(Put, Exact("/v1/operator/takeover"), Write, operator::takeover::set),
    route(Get, Exact("/v1/operator/top"), Read, operator::top::sample),
    route(Get, Exact("/v1/operator/upgrade"), Read, operator::upgrade::status),
    route(Put, Exact("/v1/operator/upgrade/finish"), Write, operator::upgrade::finish),
    route(Get, Exact("/v1/operator/verify"), Read, operator::comparison::verify),
    route(Get, Exact("/v1/operator/usage"), Read, operator::usage::usage),
    route(Get, Exact("/v1/operator/keyring"), Read, operator::keys),
    route(Post, Exact("/v1/operator/keyring"), Write, operator::install_key),
    route(Put, Exact("/v1/operator/keyring"), Write, operator::use_key),
    route(Delete, Exact("/v1/operator/keyring"), Write, operator::remove_key),
    route(Get, Exact("/v1/operator/replication"), Read, operator::kv_replication::status),
    route(Delete, Exact("/v1/operator/replication"), Write, operator::kv_replication::forget),
    route(
        Post,
        Exact("/v1/operator/replication/accept-deletions"),
        Write,
        operator::kv_replication::accept_deletions,
    ),
    route(Any, Exact("/v1/internal/ui/services"), Read, summary::services),
    route(Any, Exact("/v1/internal/ui/nodes"), Read, summary::nodes),
    route(Any, Prefix("/v1/internal/ui/node/"), Read, summary::node),
    route(Get, Exact("/v1/internal/ui/problems"), Read, summary::problems),
    route(Get, Exact("/v1/internal/ui/status"), Read, summary::status),
    route(Get, Exact("/v1/internal/ui/keys"), Read, summary::keys),
    route(Post, Exact("/v1/internal/ui/yaml"), Write, yaml::check),
    route(Get, Exact("/v1/history/changes"), Read, history::changes),
    route(Get, Prefix("/v1/history/count/"), Read, history::count),
    route(Get, Prefix(history::KV_PREFIX), Read, history::past),
    route(Put, Prefix(history::KV_PREFIX), Write, history::revert),
    route(Put, Exact("/v1/history/undo"), Write, history::undo_author),
    route(Put, Prefix("/v1/history/undo/"), Write, history::undo),
    route(Put, Exact("/v1/history/purge"), Write, history::purge),
    route(Put, Exact("/v1/history/acknowledge"), Write, history::acknowledge),
    route(Get, Exact("/v1/history/status"), Read, history::status),
    route(Put, Exact("/v1/history/config"), Write, history::configure),
    route(Get, Exact("/v1/history/export"), Read, history::export),
    route(Get, Exact("/v1/snapshot"), Read, snapshot::save),
    route(Put, Exact("/v1/snapshot"), Stream, snapshot::restore),
    route(Put, Exact("/v1/snapshot/part"), Stream, snapshot::restore_part),
    route(
        Put,
        Exact("/v1/snapshot/keep-deleted-tokens"),
        Stream,
        snapshot::restore_keeping_deleted_tokens,
    ),
    route(Put, Exact("/v1/snapshot/compare"), Stream, snapshot::restore_preview::compare),
];

/// The method and path of every endpoint. The method is `ANY` if Consul 0.7.1 accepted all. A path that ends with a
/// slash is a prefix.
pub fn endpoints() -> impl Iterator<Item = (&'static str, &'static str)> {
    ROUTES.iter().map(Route::endpoint)
}

impl Route {
    pub(super) fn endpoint(&self) -> (&'static str, &'static str) {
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

    pub(super) fn call(&self, call: Call<'_>) -> Result<ResponseFuture, Response> {
        if self.checks_token {
            return Ok(super::denials::logged(call, self.endpoint().1, |call| self.handle(call)));
        }
        self.handle(call)
    }

    fn handle(&self, call: Call<'_>) -> Result<ResponseFuture, Response> {
        if scheduler::profile::is_recording() {
            return agent::profile::call_labeled(call, self.endpoint(), self.handler);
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

pub(super) enum RouteMatch<'a> {
    /// The index of the route, and the path parameter.
    Route(usize, &'a [u8]),
    /// The path has a route, but not for this method.
    MethodNotAllowed,
    /// The path is the prefix of a route without its final slash. The value is the whole prefix.
    MissingSlash(&'static [u8]),
    NotFound,
}

pub(super) fn find_route<'a>(method: &Method, path: &'a [u8]) -> RouteMatch<'a> {
    let mut found = RouteMatch::NotFound;
    // A path below a prefix doesn't fall back to a shorter one that is listed later.
    let mut longest = 0;
    for (index, route) in candidates(path) {
        let path_param = match route.path {
            Exact(exact) if *path == *exact.as_bytes() => &[],
            Prefix(prefix) if prefix.len() < longest => continue,
            Prefix(prefix) => match below(path, prefix) {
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

/// Returns the routes that may match a path, with their indexes and in their order: those with its first letter after `/v1/`.
pub(super) fn candidates(path: &[u8]) -> impl Iterator<Item = (usize, &'static Route)> + use<> {
    const INITIAL: usize = "/v1/".len();
    static BY_INITIAL: LazyLock<BTreeMap<u8, Vec<usize>>> = LazyLock::new(|| {
        let mut groups = BTreeMap::<u8, Vec<usize>>::new();
        for (index, (_, path)) in endpoints().enumerate() {
            groups.entry(path.as_bytes()[INITIAL]).or_default().push(index);
        }
        groups
    });
    let group = path.get(INITIAL).and_then(|initial| BY_INITIAL.get(initial));
    group.into_iter().flatten().map(|&index| (index, &ROUTES[index]))
}

/// Returns the rest of a path that begins with the prefix of a route.
pub(super) fn below<'a>(path: &'a [u8], prefix: &str) -> Option<&'a [u8]> {
    let (start, rest) = path.split_at_checked(prefix.len())?;
    // The candidates begin alike, so the last byte rules most of them out sooner.
    (start.last() == prefix.as_bytes().last() && start == prefix.as_bytes()).then_some(rest)
}

impl Verb {
    pub(super) fn is(self, method: &Method) -> bool {
        match self {
            Any => true,
            Get => method == Method::GET,
            Put => method == Method::PUT,
            Post => method == Method::POST,
            Delete => method == Method::DELETE,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_route_is_a_candidate_for_the_paths_that_it_matches() {
        for (index, (_, path)) in endpoints().enumerate() {
            for path in [path, path.trim_end_matches('/'), &format!("{path}name")] {
                assert!(candidates(path.as_bytes()).any(|(found, _)| found == index), "{path}");
            }
        }
        assert_eq!(candidates(b"/v1/").count(), 0);
    }
}
