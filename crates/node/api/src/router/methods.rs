//! The documented methods of a path: the response to `OPTIONS`, and to a wrong method.

use http_server::{Method, Request, Response, StatusCode};

use super::cross_site;
use super::routes::Path::{Exact, Prefix};
use super::routes::{Policy, ROUTES, Route, RouteMatch, Verb, below, candidates, find_route};

/// The methods of routes, in the order of the header `Allow`.
const METHODS: [Method; 4] = [Method::GET, Method::POST, Method::PUT, Method::DELETE];

/// The paths that can only be read, although their route has further methods: a prefix and a suffix.
const READ_ONLY: [(&str, &str); 4] = [
    ("/v1/query/", "/execute"),
    ("/v1/query/", "/explain"),
    ("/v1/acl/policy/name/", ""),
    ("/v1/acl/role/name/", ""),
];

/// Answers `OPTIONS`, and refuses a wrong method. `None` leaves the request to its route.
pub(super) fn answer(request: &Request, path: &[u8]) -> Option<Response> {
    let (method, allowed) = (request.method(), Allowed::at(path));
    if allowed.iter().next().is_none() || allowed.iter().any(|it| it == method) {
        None
    } else if method == Method::OPTIONS {
        Some(Response::new(StatusCode::OK).with_header("Allow", allowed.header()))
    } else {
        (!is_write_of_old_client(request, path)).then(|| not_allowed(method, path))
    }
}

/// Whether a program writes with `GET` or `POST` where Consul 0.7.1 allowed that, as python-consul and consulate do.
///
/// A browser sends these methods for any link, image or form, so its requests don't count.
fn is_write_of_old_client(request: &Request, path: &[u8]) -> bool {
    let RouteMatch::Route(index, _) = find_route(request.method(), path) else { return false };
    matches!(ROUTES[index], Route { verb: Verb::Any, policy: Policy::Write, .. })
        && matches!(*request.method(), Method::GET | Method::POST)
        && !cross_site::is_from_browser(request)
}

/// The response to a method that the path doesn't have.
pub(super) fn not_allowed(method: &Method, path: &[u8]) -> Response {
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
        for (_, route) in candidates(path) {
            let length = match route.path {
                Exact(exact) if path == exact.as_bytes() => usize::MAX,
                Prefix(prefix) if below(path, prefix).is_some() => prefix.len(),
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
