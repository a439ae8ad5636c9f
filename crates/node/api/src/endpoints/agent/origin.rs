//! Protection against cross-site requests that register script checks.
//!
//! Any web page can make a browser send requests to an agent on the same machine. `cross_site.rs` refuses their
//! writes unless the operator allows the site, but a script check executes code, so no other site may register one.
//! The header `Origin` has the origin of the page, and a page can't change it.
//! With DNS rebinding, the domain of the page resolves to this machine, so the request seems to have the same origin.
//! The header `Host` still has the domain of the page then.

use std::net::IpAddr;

use agent::definition::CheckDefinition;
use http_server::{Request, Response};

use crate::call::Call;
use crate::error::forbidden;
use crate::router::host::{is_external_name, own_names};

/// Returns a function that refuses the checks which the sender of this request may not register.
pub(crate) fn verifier(
    call: &Call<'_>,
) -> impl FnOnce(&[CheckDefinition]) -> Result<(), Response> + Send + use<> {
    let (rejection, is_browser) = (check_origin(call), call.request.header("Origin").is_some());
    move |checks| match rejection {
        Some(response) if checks.iter().any(CheckDefinition::runs_scripts) => Err(response),
        // Such a check could send the registration of a script to this agent, without an origin.
        Some(_) if is_browser && checks.iter().any(CheckDefinition::sends_body) => {
            Err(forbidden("a page of another site cannot register an HTTP check with a Body"))
        }
        Some(_) | None => Ok(()),
    }
}

/// The response to a script check in this request if another web site may have sent it; `None` if scripts are accepted.
pub(crate) fn check_origin(call: &Call<'_>) -> Option<Response> {
    let agent = &call.api.agent;
    let settings = agent.settings();
    let sender = RequestSource::of(call.request);
    let text = sender.rejection(&Vec::from_iter(own_names(call.api)), &settings.domain)?;
    Some(forbidden(text))
}

/// The properties of a request that identify its sender.
#[derive(Debug, Default)]
struct RequestSource<'a> {
    /// The header `Origin`, which browsers set.
    origin: Option<&'a [u8]>,
    /// The header `Host`.
    host: &'a [u8],
    /// Whether the client has a loopback address.
    is_on_loopback: bool,
}

impl<'a> RequestSource<'a> {
    fn of(request: &'a Request) -> Self {
        let on_loopback = |ip: IpAddr| ip.to_canonical().is_loopback();
        Self {
            origin: request.header("Origin"),
            host: request.header("Host").unwrap_or_default(),
            is_on_loopback: request.peer().is_some_and(|peer| on_loopback(peer.ip())),
        }
    }

    /// The error text if the request may come from another web site.
    ///
    /// `names` and all names in `domain` belong to this agent.
    fn rejection(&self, names: &[&str], domain: &str) -> Option<String> {
        if let Some(origin) = self.origin
            && !is_same_origin(origin, self.host)
        {
            let origin = String::from_utf8_lossy(origin);
            return Some(format!(
                "cannot register a script check from origin {origin:?}, which is not this agent"
            ));
        }
        // Other programs than browsers send no `Origin` and may use any host name for a remote agent.
        let may_be_browser = self.origin.is_some() || self.is_on_loopback;
        if may_be_browser && is_external_name(self.host, names.iter().copied(), domain) {
            let host = String::from_utf8_lossy(self.host);
            return Some(format!(
                "a check with a script is not taken by the name {host:?}, which may be that of a web page; ask by the agent's address, as localhost or by its node name"
            ));
        }
        None
    }
}

/// Whether the origin has this host.
fn is_same_origin(origin: &[u8], host: &[u8]) -> bool {
    let after_scheme = memchr::memmem::find(origin, b"://").map(|at| &origin[at + 3..]);
    after_scheme.is_some_and(|authority| authority.eq_ignore_ascii_case(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_rejected(origin: Option<&str>, host: &str, is_on_loopback: bool) -> bool {
        let sender = RequestSource {
            origin: origin.map(str::as_bytes),
            host: host.as_bytes(),
            is_on_loopback,
        };
        sender.rejection(&["n1.corp.net"], "consul.").is_some()
    }

    #[test]
    fn requests_of_other_web_sites_are_rejected() {
        for (origin, host, expected) in [
            (Some("http://evil.example"), "127.0.0.1:8500", true),
            (Some("null"), "127.0.0.1:8500", true),
            (Some(""), "127.0.0.1:8500", true),
            (Some("http://127.0.0.1:8501"), "127.0.0.1:8500", true),
            (Some("http://127.0.0.1:8500"), "", true),
            (Some("http://127.0.0.1:8500"), "127.0.0.1:8500", false),
            (Some("http://LocalHost:8500"), "localhost:8500", false),
            (Some("http://[::1]:8500"), "[::1]:8500", false),
            (Some("https://consul.service.consul"), "consul.service.consul", false),
            // DNS rebinding.
            (Some("http://evil.example:8500"), "evil.example:8500", true),
            (None, "evil.example:8500", true),
            (None, "evil.example", true),
            (None, "evil.example.", true),
            (None, "notlocalhost.example:8500", true),
            (None, "evilconsul.io", true),
            (None, "127.0.0.1.evil.example:8500", true),
            (None, "127.0.0.1:8500", false),
            (None, "[::ffff:127.0.0.1]:8500", false),
            (None, "::1", false),
            (None, "localhost", false),
            (None, "a.localhost:8500", false),
            (None, "n1.node.CONSUL.:8500", false),
            (None, "N1.corp.net:8500", false),
            (None, "agent", false),
            (None, "", false),
            (None, "/run/consul.sock", false),
            (None, "%2Frun%2Fconsul.sock", false),
        ] {
            assert_eq!(is_rejected(origin, host, true), expected, "{origin:?} {host}");
        }
        // From remote addresses, only browsers are rejected.
        assert!(!is_rejected(None, "agent.example:8500", false));
        assert!(is_rejected(Some("http://a.example"), "a.example", false));
    }
}
