//! The documented methods of a path: the response to `OPTIONS`, and to a wrong method.

use http_server::{Method, Response, StatusCode};
use model::BehaviorChange;

use super::routes::Path::{Exact, Prefix};
use super::routes::{Policy, ROUTES, Route, Verb};
use crate::config::Config;

/// The methods of routes, in the order of the header `Allow`.
const METHODS: [Method; 4] = [Method::GET, Method::POST, Method::PUT, Method::DELETE];

/// The paths that can only be read, although their route has further methods: a prefix and a suffix.
const READ_ONLY: [(&str, &str); 4] = [
    ("/v1/query/", "/execute"),
    ("/v1/query/", "/explain"),
    ("/v1/acl/policy/name/", ""),
    ("/v1/acl/role/name/", ""),
];

/// Answers `OPTIONS`, and refuses a wrong method that a route would otherwise accept. `None` leaves it to the route.
pub(super) fn answer(config: &Config, method: &Method, path: &[u8]) -> Option<Response> {
    let is_options = method == Method::OPTIONS && !config.legacy_responses;
    if !is_options && !config.behavior.has(BehaviorChange::WrongMethod) {
        return None;
    }
    let allowed = Allowed::at(path);
    if allowed.iter().next().is_none() || allowed.iter().any(|it| it == method) {
        None
    } else if is_options {
        Some(Response::new(StatusCode::OK).with_header("Allow", allowed.header()))
    } else {
        Some(not_allowed(config, method, path))
    }
}

/// The response to a method that the path doesn't have.
pub(super) fn not_allowed(config: &Config, method: &Method, path: &[u8]) -> Response {
    if config.legacy_responses {
        return Response::new(StatusCode::METHOD_NOT_ALLOWED);
    }
    Response::text(StatusCode::METHOD_NOT_ALLOWED, format!("method {method} not allowed"))
        .with_header("Allow", Allowed::at(path).header())
}

/// Whether each of [`METHODS`] is documented for a path.
#[derive(Clone, Copy, Default)]
struct Allowed([bool; METHODS.len()]);

impl Allowed {
    /// Collects the methods of the most specific routes.
    fn at(path: &[u8]) -> Self {
        let (mut allowed, mut longest) = (Self::default(), 0);
        for route in ROUTES {
            let length = match route.path {
                Exact(exact) if path == exact.as_bytes() => usize::MAX,
                Prefix(prefix) if path.starts_with(prefix.as_bytes()) => prefix.len(),
                Exact(_) | Prefix(_) => continue,
            };
            if length > longest {
                (allowed, longest) = (Self::default(), length);
            }
            for (is_allowed, method) in allowed.0.iter_mut().zip(&METHODS) {
                *is_allowed |= length == longest && documented_verb(route).is(method);
            }
        }
        let is_read_only = READ_ONLY.iter().any(|(prefix, suffix)| {
            path.strip_prefix(prefix.as_bytes()).is_some_and(|it| it.ends_with(suffix.as_bytes()))
        });
        if is_read_only { Self(METHODS.map(|it| it == Method::GET)) } else { allowed }
    }

    fn iter(self) -> impl Iterator<Item = Method> {
        METHODS.into_iter().zip(self.0).filter_map(|(method, is_set)| is_set.then_some(method))
    }

    fn header(self) -> String {
        self.iter().fold("OPTIONS".to_owned(), |list, method| list + "," + method.as_str())
    }
}

fn documented_verb(route: &Route) -> Verb {
    match (route.verb, route.policy) {
        (Verb::Any, Policy::Read) => Verb::Get,
        (Verb::Any, Policy::Write | Policy::Stream) => Verb::Put,
        (verb, _) => verb,
    }
}
