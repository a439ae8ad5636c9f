//! The parameters that all endpoints share: datacenter, token, consistency mode and blocking queries.

use std::time::Duration;

use gocompat::GoDuration;
use http_server::{Request, Response};
use model::Text;
use rpc::copies::{Accepted, Interface};
use rpc::{CacheControl, Cluster, Consistency, OperateOptions, ReadOptions, WriteOptions};

use crate::call::Call;
use crate::error::bad_request;

impl Call<'_> {
    /// The options of a read.
    ///
    /// They are validated in the order of Consul 0.7.1: consistency mode, `wait`, `index`.
    pub(crate) fn read_options(&self) -> Result<ReadOptions, Response> {
        let consistency = self.with_cached(self.consistency()?)?;
        let (index, wait) = self.wait()?;
        Ok(ReadOptions {
            accepts_pages: false,
            criteria: None,
            token: self.token(),
            datacenter: self.datacenter(),
            consistency,
            index,
            wait,
        })
    }

    /// The options of a write.
    pub(crate) fn write_options(&self) -> WriteOptions {
        WriteOptions { token: self.token(), datacenter: self.datacenter() }
    }

    /// The options of an operation that ignores `?stale`.
    pub(crate) fn leader_options(&self) -> OperateOptions {
        OperateOptions { token: self.token(), datacenter: self.datacenter(), stale: false }
    }

    /// The value of `?dc`; empty for the agent's datacenter.
    pub(crate) fn datacenter(&self) -> Text {
        self.text_or("dc", || self.api.empty.clone())
    }

    /// The ACL token: `?token`, else `X-Consul-Token`, else `Authorization: Bearer`, else the token of the agent.
    pub(crate) fn token(&self) -> Text {
        self.token_or(|| self.api.config.acl_token.get())
    }

    /// The ACL token of the request itself; empty without one.
    ///
    /// Use it for tokens that are stored. The token of the agent may have changed when they are used.
    pub(crate) fn request_token(&self) -> Text {
        self.token_or(|| self.api.empty.clone())
    }

    fn token_or(&self, other: impl FnOnce() -> Text) -> Text {
        self.text_or("token", || match self.request.header("X-Consul-Token") {
            Some(token) if !token.is_empty() => Text::from(token),
            _ => bearer(self.request).map_or_else(other, Text::from),
        })
    }

    fn text_or(&self, name: &str, other: impl FnOnce() -> Text) -> Text {
        self.query.non_empty(name).map_or_else(other, Text::from)
    }

    fn consistency(&self) -> Result<Consistency, Response> {
        let (is_stale, is_consistent) = (self.query.is_on("stale"), self.query.is_on("consistent"));
        let is_limited = self.max_stale()?.is_some();
        if is_consistent && (is_stale || is_limited) {
            Err(bad_request("Cannot specify ?stale with ?consistent, conflicting semantics."))
        } else if is_consistent {
            Ok(Consistency::Consistent)
        } else if is_stale || is_limited || self.discovery_max_stale().is_some() {
            Ok(Consistency::Stale)
        } else {
            Ok(Consistency::Default)
        }
    }

    /// The value of `discovery_max_stale`, if it applies to this request.
    fn discovery_max_stale(&self) -> Option<Duration> {
        let limit = self.api.config.discovery_max_stale?;
        // `?stale=false` names a mode too.
        let has_mode = self.query.has("stale")
            || self.query.has("max_stale")
            || self.query.is_on("consistent")
            || self.query.is_on("leader");
        (self.is_discovery() && !has_mode).then_some(limit)
    }

    /// The handle for reads, which enforces `?max_stale` and `discovery_max_stale`.
    ///
    /// For the catalog and for keys it accepts the agent's copies, which decide by their settings whether the read gets one.
    pub(crate) fn read_cluster(&self) -> Cluster {
        let cluster = &self.api.cluster;
        let (asked, configured) = (self.max_stale().ok().flatten(), self.discovery_max_stale());
        let limit = asked.or(configured);
        let cluster = limit.map_or_else(|| cluster.clone(), |limit| cluster.with_max_stale(limit));
        let may_have_copy = self.is_discovery() || self.request.path().starts_with(b"/v1/kv/");
        if !may_have_copy {
            return cluster.without_copies();
        }
        if self.query.is_on("leader") {
            return cluster;
        }
        // With `offline.services`, the setting doesn't make a default read worse off.
        let is_offline = || cluster.copies().is_some_and(|copies| copies.settings().services);
        let cached = self.cache_control().and_then(CacheControl::age_max);
        let limits = [asked, configured.filter(|_| !is_offline()), cached];
        let age_max = limits.into_iter().flatten().min().unwrap_or(Duration::MAX);
        cluster.accepting_copies(Accepted { interface: Interface::Http, age_max })
    }

    /// The value of `?max_stale`, if it is positive.
    fn max_stale(&self) -> Result<Option<Duration>, Response> {
        let Some(text) = self.query.non_empty("max_stale").map(String::from_utf8_lossy) else {
            return Ok(None);
        };
        let limit = GoDuration::parse(&text)
            .map_err(|_| bad_request(format!("Invalid max_stale value {text:?}")))?;
        Ok((limit.0 > 0).then(|| limit.to_std()))
    }

    /// Returns a function that adds `X-Consul-Effective-Consistency` to a response of the catalog or of queries.
    pub(crate) fn consistency_header(
        &self,
        options: &ReadOptions,
    ) -> impl FnOnce(Response) -> Response + Send + use<> {
        let consistency = options.consistency;
        let cache = self.cache_status(consistency);
        move |mut response| {
            let name = match consistency {
                Consistency::Default => "leader",
                Consistency::Stale => "stale",
                Consistency::Consistent => "consistent",
            };
            if let Some(status) = cache {
                response.set_header("X-Cache", status);
                if status == "HIT" {
                    response.set_header("Age", 0);
                }
            }
            response.with_header("X-Consul-Effective-Consistency", name)
        }
    }

    /// The values of `?index` (default 0) and `?wait`.
    pub(crate) fn index_and_wait(&self) -> Result<(u64, Option<Duration>), Response> {
        let wait = match self.query.non_empty("wait") {
            Some(text) => {
                match std::str::from_utf8(text).ok().and_then(|text| GoDuration::parse(text).ok()) {
                    Some(wait) => wait.to_std(),
                    None => return Err(bad_request("Invalid wait time")),
                }
            }
            None => Duration::ZERO,
        };
        let index = match self.query.non_empty("index") {
            Some(text) => match parse_u64(text) {
                Some(index) => index,
                None => return Err(bad_request("Invalid index")),
            },
            None => 0,
        };
        Ok((index, Some(wait).filter(|wait| !wait.is_zero())))
    }

    /// The index of a blocking query (0 for others) and how long it may wait. A random part is added to the
    /// duration, so that queries that begin together don't end together.
    fn wait(&self) -> Result<(u64, Duration), Response> {
        let (index, wait) = self.index_and_wait()?;
        if index == 0 {
            return Ok((0, Duration::ZERO));
        }
        Ok((index, self.bounded_wait(wait)))
    }

    /// Applies the default, the maximum and the random part to a requested wait.
    pub(crate) fn bounded_wait(&self, wait: Option<Duration>) -> Duration {
        let config = &self.api.config;
        let wait = match wait {
            Some(wait) => wait.min(config.wait_max),
            None => config.wait_default,
        };
        wait + self.api.rng.duration_below(wait / 16)
    }
}

/// Returns the bearer value of a request (RFC 6750, section 2.1). Other schemes are meant for proxies.
pub(crate) fn bearer(request: &Request) -> Option<&[u8]> {
    let (scheme, token) =
        request.header("Authorization")?.trim_ascii().split_at_checked("Bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"Bearer ").then(|| token.trim_ascii())
}

/// Parses a number without a sign.
pub(crate) fn parse_u64(text: &[u8]) -> Option<u64> {
    if !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(text).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers() {
        for (text, expected) in [
            (&b"0"[..], Some(0)),
            (b"18446744073709551615", Some(u64::MAX)),
            (b"18446744073709551616", None),
            (b"", None),
            (b"-1", None),
            (b"+1", None),
            (b"1x", None),
        ] {
            assert_eq!(parse_u64(text), expected);
        }
    }
}
