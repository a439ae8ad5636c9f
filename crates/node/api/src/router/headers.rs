//! The configured headers of every response.

use std::borrow::Cow;
use std::sync::Arc;

use agent::Agent;
use http_server::{HeaderValue, Response};
use model::BehaviorVersion;

use crate::config::Config;

/// The headers of every response: the validated ones of the configuration, the default ACL policy and the behaviour.
pub(super) type Headers = Arc<[(Cow<'static, str>, HeaderValue)]>;

/// The header that only the responses to reads of the state have.
const QUERY_BACKEND: &str = "X-Consul-Query-Backend";

pub(super) fn response_headers(
    configured: &[(String, String)],
    config: &Config,
    agent: &Agent,
) -> Headers {
    let default_policy = (!config.legacy_responses).then(|| {
        let policy = agent.settings().acl_default_policy.clone();
        (Cow::Borrowed("X-Consul-Default-Acl-Policy"), HeaderValue::from(policy))
    });
    let behavior = (config.behavior != BehaviorVersion::default()).then(|| {
        let version = config.behavior.to_string();
        (Cow::Borrowed(BehaviorVersion::HEADER), HeaderValue::from(version))
    });
    let backend = (!config.legacy_responses)
        .then(|| (Cow::Borrowed(QUERY_BACKEND), HeaderValue::from("blocking-query")));
    let allowed = configured.iter().filter(|(name, _)| is_configurable(name));
    allowed
        .map(|(name, value)| (Cow::Owned(title_case(name)), HeaderValue::from(value.clone())))
        .chain(default_policy)
        .chain(behavior)
        .chain(backend)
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
