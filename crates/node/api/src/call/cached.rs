//! `?cached` and `Cache-Control` for the catalog. A subscription answers such reads; on a server, its own replica.
//!
//! The forms are those of <https://developer.hashicorp.com/consul/api-docs/features/caching>.

use std::time::Duration;

use agent::Role;
use http_server::Response;
use rpc::{CacheControl, Consistency};

use crate::call::Call;
use crate::call::options::parse_u64;
use crate::error::bad_request;

impl Call<'_> {
    /// Lets any server answer a read with `?cached` that names no consistency mode.
    pub(super) fn with_cached(&self, consistency: Consistency) -> Result<Consistency, Response> {
        if !self.uses_cache() {
            return Ok(consistency);
        }
        if consistency == Consistency::Consistent {
            return Err(bad_request(
                "Cannot specify ?cached with ?consistent, conflicting semantics.",
            ));
        }
        parse(self.request.header("Cache-Control").unwrap_or_default()).map(|_| Consistency::Stale)
    }

    /// What the request accepts from the agent's own copy; `None` if a server has to answer.
    pub(super) fn cache_control(&self) -> Option<CacheControl> {
        self.uses_cache()
            .then(|| parse(self.request.header("Cache-Control").unwrap_or_default()).ok())?
    }

    /// The value of `X-Cache` unless a subscription answers: whether the read goes to the agent's own replica.
    pub(super) fn cache_status(&self, consistency: Consistency) -> Option<&'static str> {
        let agent = &self.api.agent;
        (self.query.is_on("cached") && self.is_discovery()).then(|| {
            let is_local = consistency == Consistency::Stale
                && agent.identity().role != Role::Client
                && self.datacenter_name() == agent.datacenter();
            if is_local { "HIT" } else { "MISS" }
        })
    }

    fn uses_cache(&self) -> bool {
        self.query.is_on("cached") && self.is_discovery() && self.api.config.use_cache
    }

    /// Whether it reads the catalog or its health.
    pub(super) fn is_discovery(&self) -> bool {
        let path = self.request.path();
        path.starts_with(b"/v1/catalog/") || path.starts_with(b"/v1/health/")
    }
}

/// Parses `Cache-Control`. Unknown directives are ignored, as RFC 9111 demands.
fn parse(header: &[u8]) -> Result<CacheControl, Response> {
    let (mut control, mut revalidates) = (CacheControl::default(), false);
    for directive in header.split(|byte| *byte == b',') {
        let mut parts = directive.splitn(2, |byte| *byte == b'=').map(<[u8]>::trim_ascii);
        let name = parts.next().unwrap_or_default().to_ascii_lowercase();
        let seconds = parts.next().and_then(parse_u64).map(Duration::from_secs);
        let seconds = || seconds.ok_or_else(|| bad_request("Invalid Cache-Control header."));
        match &name[..] {
            b"max-age" => control.max_age = Some(seconds()?),
            b"stale-if-error" => control.stale_if_error = seconds()?,
            b"must-revalidate" | b"no-cache" => revalidates = true,
            _ => {}
        }
    }
    Ok(if revalidates {
        CacheControl { max_age: Some(Duration::ZERO), ..control }
    } else {
        control
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directives() {
        let control = |max_age: Option<u64>, stale_if_error| {
            let (max_age, stale_if_error) =
                (max_age.map(Duration::from_secs), Duration::from_secs(stale_if_error));
            Some(CacheControl { max_age, stale_if_error })
        };
        for (header, expected) in [
            ("", control(None, 0)),
            ("no-transform, Max-Age=30 ,stale-if-error=259200", control(Some(30), 259_200)),
            ("must-revalidate,max-age=30", control(Some(0), 0)),
            ("max-age", None),
            ("max-age=-1", None),
            ("stale-if-error=1h", None),
        ] {
            assert_eq!(parse(header.as_bytes()).ok(), expected, "{header}");
        }
    }
}
