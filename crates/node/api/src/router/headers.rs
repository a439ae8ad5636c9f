//! The configured headers of every response.

use std::borrow::Cow;
use std::sync::Arc;

use agent::Agent;
use http_server::{HeaderValue, Response};
use model::DefaultPolicy;

/// The headers of every response: the validated ones of the configuration, and those of the agent.
pub(super) type Headers = Arc<[(Cow<'static, str>, HeaderValue)]>;

/// The header that only the responses to reads of the state have.
const QUERY_BACKEND: &str = "X-Consul-Query-Backend";

pub(super) fn response_headers(configured: &[(String, String)], agent: &Agent) -> Headers {
    // Unlike the setting's text, a literal is not copied for each response.
    let policy = DefaultPolicy::parse(&agent.settings().acl_default_policy).unwrap_or_default();
    let own = [
        ("X-Consul-Default-Acl-Policy", HeaderValue::from(policy.as_str())),
        (QUERY_BACKEND, HeaderValue::from("blocking-query")),
    ];
    let allowed = configured.iter().filter(|(name, _)| is_configurable(name));
    allowed
        .map(|(name, value)| (Cow::Owned(title_case(name)), HeaderValue::from(value.clone())))
        .chain(own.map(|(name, value)| (Cow::Borrowed(name), value)))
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

/// Converts a header name to the case of Consul 0.7.1, such as `X-Frame-Options`.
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
pub(super) fn with_headers(
    mut response: Response,
    headers: &[(Cow<'static, str>, HeaderValue)],
) -> Response {
    for (name, value) in headers {
        let is_wanted = name != QUERY_BACKEND
            || ["X-Consul-Index", "X-Consul-Knownleader"]
                .iter()
                .all(|it| response.header(it).is_some());
        if is_wanted && response.header(name).is_none() {
            response.set_header(name.clone(), value.clone());
        }
    }
    response
}
