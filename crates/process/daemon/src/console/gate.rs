//! Decides who may use the relay: the browser that has opened the one-time link, and in it only the console.
//!
//! | who | is kept out by |
//! | --- | --- |
//! | other users of this machine | the cookie, which the link sets once |
//! | their servers on other ports, to which browsers send cookies too (RFC 6265, section 8.5) | the cookie's random path |
//! | pages of other sites and ports | `Origin` and `Sec-Fetch-Site` |
//! | a site whose name resolves to loopback (DNS rebinding) | `Host` |

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

use http_server::{Method, Request, Response, StatusCode};

const COOKIE: &str = "consul-ui=";

/// What to do with a request.
#[derive(Debug)]
pub(super) enum GateAction {
    /// Deny it, for this reason.
    Refuse(&'static str),
    /// It has used the link, and gets this response.
    Admit(Response),
    /// Respond with the console's file at this path.
    File(String),
    /// Send it to this path and query of the agent.
    Api(String),
}

/// The secrets of one run.
pub(super) struct Gate {
    port: u16,
    link: Secret,
    is_link_used: AtomicBool,
    /// The first segment of all other paths.
    root: Secret,
    cookie: Secret,
}

impl fmt::Debug for Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gate").field("port", &self.port).finish_non_exhaustive()
    }
}

/// 128 random bits.
struct Secret(u128);

impl Secret {
    fn random() -> Self {
        Self(rand::random())
    }

    /// Compares numbers instead of texts, so that the time doesn't tell how many digits are right.
    fn is(&self, text: &str) -> bool {
        u128::from_str_radix(text, 16).is_ok_and(|number| number == self.0)
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl Gate {
    pub(super) fn new(port: u16) -> Self {
        Self {
            port,
            link: Secret::random(),
            is_link_used: AtomicBool::new(false),
            root: Secret::random(),
            cookie: Secret::random(),
        }
    }

    pub(super) fn link(&self) -> String {
        format!("http://127.0.0.1:{}/open/{}", self.port, self.link)
    }

    pub(super) fn address(&self) -> String {
        format!("http://127.0.0.1:{}{}ui/", self.port, self.root())
    }

    /// Returns the path below which the console and the API are, with both slashes.
    pub(super) fn root(&self) -> String {
        format!("/{}/", self.root)
    }

    pub(super) fn judge(&self, request: &Request) -> GateAction {
        let header = |name| request.header(name).map(String::from_utf8_lossy);
        let host = header("Host").unwrap_or_default();
        let (name, port) = host.split_once(':').unwrap_or((&*host, "80"));
        if !matches!(name, "127.0.0.1" | "localhost") || port.parse() != Ok(self.port) {
            return GateAction::Refuse(
                "consul ui responds only at the address that it has printed.",
            );
        }
        let other_site = GateAction::Refuse("consul ui doesn't respond to pages of other sites.");
        if header("Origin").is_some_and(|origin| origin.strip_prefix("http://") != Some(&*host)) {
            return other_site;
        }
        let path = String::from_utf8_lossy(request.path());
        let (first, rest) = path.strip_prefix('/').and_then(|it| it.split_once('/')).unzip();
        let (first, rest) = (first.unwrap_or_default(), rest.unwrap_or_default());
        if first == "open" && request.method() == Method::GET && self.link.is(rest) {
            return self.admit();
        }
        let stranger = GateAction::Refuse(
            "This browser has not opened the link of consul ui. Open it, or run consul ui again for a new one.",
        );
        if !self.root.is(first) {
            return stranger;
        }
        // The files are no secret. Their first request comes from the link in a file or a terminal, so it lacks a strict cookie.
        if rest.starts_with("ui/") {
            return GateAction::File(format!("/{rest}"));
        }
        if header("Sec-Fetch-Site").is_some_and(|site| !matches!(&*site, "same-origin" | "none")) {
            return other_site;
        }
        let cookies = header("Cookie").unwrap_or_default();
        let mut values = cookies.split(';').filter_map(|it| it.trim().strip_prefix(COOKIE));
        if !values.any(|value| self.cookie.is(value)) {
            return stranger;
        }
        if !rest.starts_with("v1/") {
            return GateAction::Refuse("consul ui serves only the console and its API.");
        }
        GateAction::Api(match request.query() {
            Some(query) => format!("/{rest}?{}", String::from_utf8_lossy(query)),
            None => format!("/{rest}"),
        })
    }

    fn admit(&self) -> GateAction {
        if self.is_link_used.swap(true, Ordering::Relaxed) {
            return GateAction::Refuse(
                "This link works once, and was used. Stop consul ui, and run it again for a new one.",
            );
        }
        let (root, cookie) = (self.root(), &self.cookie);
        let cookie = format!("{COOKIE}{cookie}; Path={root}; HttpOnly; SameSite=Strict");
        GateAction::Admit(
            Response::new(StatusCode::SEE_OTHER)
                .with_header("Location", format!("{root}ui/"))
                .with_header("Set-Cookie", cookie)
                .with_header("Cache-Control", "no-store")
                .with_header("Referrer-Policy", "no-referrer"),
        )
    }
}
