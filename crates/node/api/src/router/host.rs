//! Refuses a request without a token that a web page may have sent under its own name.
//!
//! The owner of a page can point its name at any address (DNS rebinding). The browser then takes the agent for the page's
//! own site, so the page may read and write. Only the header `Host` shows that. Over HTTPS the certificate prevents it.

use std::net::IpAddr;

use http_server::Response;

use super::cross_site::is_from_browser;
use crate::call::Call;
use crate::error::forbidden;
use crate::state::Api;

/// The domains in which nobody can register a name. RFC 6761, section 6.3, reserves the first for loopback. ICANN reserves the
/// second for private use, and container engines name their host in it. The others are loopback in `/etc/hosts`.
const UNOWNED_DOMAINS: [&str; 5] = [
    "localhost",
    "internal",
    "localhost.localdomain",
    "localhost4.localdomain4",
    "localhost6.localdomain6",
];

/// Refuses a foreign name in the request of a browser, and in any request if HTTP listens only on loopback.
///
/// There, other machines can't be the reason for the name, and a page can hide that a browser has sent its request.
pub(super) fn check(call: &Call<'_>) -> Result<(), Response> {
    let Call { api, request, .. } = call;
    let host = request.header("Host").unwrap_or_default();
    if request.is_tls() || !is_external_name(host, own_names(api), &api.agent.settings().domain) {
        return Ok(());
    }
    let is_local = api.config.restrictions.is_loopback_only && request.peer().is_some();
    // A page can send any token too. Only access control tells a real one.
    let token = call.request_token();
    let has_token =
        !token.is_empty() && !token.eq_ignore_ascii_case(b"anonymous") && api.has_acls();
    if has_token || !(is_local || is_from_browser(request)) {
        return Ok(());
    }
    Err(forbidden(format!(
        "a request without a token is not served under the name {:?}, which may be that of a web page; use the agent's \
         address or localhost, or add the name to http_config.allowed_hosts",
        String::from_utf8_lossy(host)
    )))
}

/// Returns the names of this agent outside of its DNS domain.
pub(crate) fn own_names(api: &Api) -> impl Iterator<Item = &str> {
    api.config.restrictions.allowed_hosts.iter().map(String::as_str).chain([api.agent.node()])
}

/// Whether the host is a domain name that somebody else may own.
pub(crate) fn is_external_name<'a>(
    host: &[u8],
    mut names: impl Iterator<Item = &'a str>,
    domain: &str,
) -> bool {
    // Host names are ASCII; browsers send nothing else.
    let Ok(host) = std::str::from_utf8(host) else {
        return false;
    };
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    let bare = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    if bare.unwrap_or(name).parse::<IpAddr>().is_ok() {
        return false;
    }
    let name = name.strip_suffix('.').unwrap_or(name);
    let domain = domain.strip_suffix('.').unwrap_or(domain);
    // A name without a dot isn't a public domain. Some programs send the path of a unix socket here.
    let is_registrable = name.contains('.') && !name.contains('/') && !name.contains('%');
    is_registrable
        && !UNOWNED_DOMAINS.iter().any(|unowned| is_in_domain(name, unowned))
        && (domain.is_empty() || !is_in_domain(name, domain))
        && !names.any(|own| own.eq_ignore_ascii_case(name))
}

/// Whether the name is the domain `end` or in it.
fn is_in_domain(name: &str, end: &str) -> bool {
    let Some(at) = name.len().checked_sub(end.len()) else {
        return false;
    };
    let (before, tail) = name.as_bytes().split_at(at);
    tail.eq_ignore_ascii_case(end.as_bytes()) && matches!(before.last(), None | Some(b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_that_somebody_can_register_is_external() {
        for (host, is_external) in [
            ("host.docker.internal:8500", false),
            ("Host.Containers.Internal.", false),
            ("app.localhost", false),
            ("localhost.localdomain:8500", false),
            ("localhost6.localdomain6", false),
            ("ip6-loopback", false),
            ("pages.example.com", true),
            ("internal.example.com", true),
            ("localhost.example.com", true),
            ("page.notinternal", true),
        ] {
            let found = is_external_name(host.as_bytes(), std::iter::empty(), "consul");
            assert_eq!(found, is_external, "{host}");
        }
    }
}
