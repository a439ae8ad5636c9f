//! Requests that the configuration forbids, whatever their token.

use std::net::SocketAddr;

use http_server::{Method, Request, Response};
use ipnet::IpNet;

use crate::error::forbidden;
use crate::path::clean_path;
use crate::percent::{self, Part};

/// The paths that are closed, and the clients that may write. The default forbids nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Restrictions {
    /// The prefixes of the paths that respond 403.
    pub block_endpoints: Vec<String>,
    /// The networks from which writes are accepted; empty for all clients.
    pub allow_write_from: Vec<IpNet>,
    /// Further names under which requests without a token are served.
    pub allowed_hosts: Vec<String>,
    /// Whether no other machine reaches plain HTTP, so that no program needs a foreign name.
    pub is_loopback_only: bool,
}

impl Restrictions {
    /// Refuses a request for a blocked path.
    pub(crate) fn check_path(&self, request: &Request) -> Result<(), Response> {
        if self.block_endpoints.is_empty() {
            return Ok(());
        }
        let path = percent::decode(request.path(), Part::Path).unwrap_or_default();
        // The paths of keys are not redirected, and the servers may read `a/../b` as `b`.
        let key = path.strip_prefix(b"/v1/kv").and_then(clean_path);
        let is_blocked =
            |path: &[u8]| self.block_endpoints.iter().any(|it| path.starts_with(it.as_bytes()));
        if is_blocked(&path) || key.is_some_and(|key| is_blocked(&[b"/v1/kv", &key[..]].concat())) {
            return Err(forbidden("Endpoint is blocked by agent configuration"));
        }
        Ok(())
    }

    /// Refuses a write from another network. The method alone doesn't decide, since some routes write on `GET`.
    pub(crate) fn check_writer(
        &self,
        request: &Request,
        route_writes: bool,
    ) -> Result<(), Response> {
        let is_safe = matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
        let is_listed = |peer: SocketAddr| {
            self.allow_write_from.iter().any(|it| it.contains(&peer.ip().to_canonical()))
        };
        if self.allow_write_from.is_empty()
            || (is_safe && !route_writes)
            || request.peer().is_some_and(is_listed)
        {
            return Ok(());
        }
        Err(forbidden(
            "Access is restricted: this client is not in http_config.allow_write_http_from",
        ))
    }
}
