//! Refuses writes that a browser sends for a page of another site.
//!
//! Any page can make a browser send `GET` and `POST` to an agent without a preflight request, and some routes write on
//! them. A page can neither set `Sec-Fetch-Site`, `Origin` and `Referer` to another site's values, nor add the other
//! headers that count here to such a request.

use http_server::{Method, Request, Response};

use crate::error::forbidden;

/// Refuses a write from another site, unless `allowed`, the configured `Access-Control-Allow-Origin`, names its origin.
pub(crate) fn check(request: &Request, allowed: Option<&[u8]>) -> Result<(), Response> {
    let origin = origin(request);
    let is_foreign = match request.header("Sec-Fetch-Site") {
        Some(site) => !matches!(site, b"same-origin" | b"none"),
        // Browsers send that header only over HTTPS and to loopback addresses.
        None => origin.is_some_and(|origin| !is_own(request, origin)),
    };
    let names_origin = |allowed: &[u8]| {
        allowed == b"*" || origin.is_some_and(|origin| origin.eq_ignore_ascii_case(allowed))
    };
    if !is_foreign || allowed.map(<[u8]>::trim_ascii).is_some_and(names_origin) {
        return Ok(());
    }
    let origin = String::from_utf8_lossy(origin.unwrap_or(b"unknown"));
    Err(forbidden(format!(
        "a page of another site (origin {origin:?}) cannot write; to allow it, set Access-Control-Allow-Origin in http_config.response_headers"
    )))
}

/// Whether a browser has sent the request, for a page or for an address that was typed.
///
/// Over plain HTTP to another machine, a page can suppress all of these headers but `User-Agent`.
pub(super) fn is_from_browser(request: &Request) -> bool {
    let agent = request.header("User-Agent").unwrap_or_default();
    // PowerShell's `Invoke-WebRequest` begins its name as browsers do.
    (agent.starts_with(b"Mozilla/") && memchr::memmem::find(agent, b"PowerShell/").is_none())
        || ["Sec-Fetch-Site", "Origin", "Referer"].iter().any(|it| request.header(it).is_some())
}

/// Returns the origin of the page. Links and images have only a `Referer`.
fn origin(request: &Request) -> Option<&[u8]> {
    request.header("Origin").or_else(|| {
        let is_get = matches!(*request.method(), Method::GET | Method::HEAD);
        let url = request.header("Referer").filter(|_| is_get)?;
        let end = memchr::memchr_iter(b'/', url).nth(2).unwrap_or(url.len());
        Some(&url[..end])
    })
}

/// Whether the origin is this agent, or a proxy before it.
fn is_own(request: &Request, origin: &[u8]) -> bool {
    // The console sends this, since a proxy may replace `Host` without a trace. Android's web views send other values.
    if request.header("X-Requested-With") == Some(b"XMLHttpRequest") {
        return true;
    }
    let (authority, default_port) = match origin.strip_prefix(b"https://") {
        Some(authority) => (Some(authority), &b":443"[..]),
        None => (origin.strip_prefix(b"http://"), &b":80"[..]),
    };
    let Some(authority) = authority else { return false };
    let values = |name| {
        let list = request.header(name).unwrap_or_default();
        list.split(|byte| matches!(byte, b',' | b';')).map(<[u8]>::trim_ascii)
    };
    // RFC 7239, section 5.3.
    let forwarded = values("Forwarded").filter_map(|pair| {
        let (name, host) = pair.split_at_checked("host=".len())?;
        let unquoted = host.strip_prefix(b"\"").and_then(|host| host.strip_suffix(b"\""));
        name.eq_ignore_ascii_case(b"host=").then(|| unquoted.unwrap_or(host))
    });
    let mut hosts = values("Host").chain(values("X-Forwarded-Host")).chain(forwarded);
    hosts
        .any(|host| host.strip_suffix(default_port).unwrap_or(host).eq_ignore_ascii_case(authority))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_and_allowed_pages_write() {
        let other = ("Origin", "https://a.example");
        let script = ("X-Requested-With", "XMLHttpRequest");
        let site = |value| ("Sec-Fetch-Site", value);
        for (headers, allowed, expected) in [
            (&[][..], None, true),
            (&[("Origin", "http://LocalHost")], None, true),
            (&[("Referer", "http://localhost/ui/")], None, true),
            (&[site("none")], None, true),
            (&[other], None, false),
            (&[("Origin", "null")], None, false),
            (&[("Origin", "http://localhost:3000")], None, false),
            (&[("Referer", "http://a.example/localhost")], None, false),
            (&[site("cross-site")], None, false),
            (&[site("same-site"), script], None, false),
            (&[other, ("X-Requested-With", "com.example.app")], None, false),
            // Behind a proxy.
            (&[other, site("same-origin")], None, true),
            (&[other, script], None, true),
            (&[other, ("X-Forwarded-Host", "a.example:443, inner")], None, true),
            (&[other, ("Forwarded", "for=10.0.0.1;Host=\"a.example\"")], None, true),
            (&[other, ("X-Forwarded-Host", "b.example")], None, false),
            // Allowed by the operator.
            (&[other, site("cross-site")], Some("https://a.example"), true),
            (&[site("cross-site")], Some("*"), true),
            (&[site("cross-site")], Some("https://a.example"), false),
            (&[other], Some("https://a.example.org"), false),
        ] {
            let request = Request::new(&Method::GET, "/", headers, "".into()).unwrap();
            let checked = check(&request, allowed.map(str::as_bytes));
            assert_eq!(checked.is_ok(), expected, "{headers:?} {allowed:?}");
        }
    }
}
