//! The flat fields of a check definition, and the kind of check that they select.

use std::collections::BTreeMap;
use std::fmt;

use gocompat::GoDuration;
use http::{HeaderMap, HeaderName, HeaderValue, Method};

use super::{Alias, CheckKind, Script, Timing};

/// The largest number of header values of an HTTP check.
const HEADER_VALUES_MAX: usize = 128;

/// The fields that select the kind of a check, as a definition has them, complete or not.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct CheckFields {
    /// The time to live of a reported status.
    pub ttl: GoDuration,
    /// The interval between two runs.
    pub interval: GoDuration,
    /// The timeout of one run.
    pub timeout: GoDuration,
    /// The script to run. An empty one counts as absent.
    pub script: Option<Script>,
    /// The URL of an HTTP check.
    pub http: String,
    /// What an HTTP check sends.
    pub request: HttpRequest,
    /// Whether TLS certificates are not verified.
    pub tls_skip_verify: bool,
    /// See [`TlsOptions::server_name`].
    pub tls_server_name: String,
    /// The address of a TCP check.
    pub tcp: String,
    /// Whether the TCP check performs a TLS handshake.
    pub tcp_use_tls: bool,
    /// The address of a UDP check.
    pub udp: String,
    /// The target of a gRPC check.
    pub grpc: String,
    /// Whether the gRPC check uses TLS.
    pub grpc_use_tls: bool,
    /// The address of an HTTP/2 ping check.
    pub h2ping: String,
    /// Whether the ping uses TLS; by default it does.
    pub h2ping_use_tls: Option<bool>,
    /// The target of an alias check.
    pub alias: Alias,
    /// The Docker container in which the script runs; empty to run it on this machine.
    pub docker_container: String,
    /// The shell in the container.
    pub shell: String,
}

/// How a check verifies a TLS server.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TlsOptions {
    /// Whether every certificate is accepted.
    pub skip_verify: bool,
    /// The name to request (SNI) and to expect in the certificate; empty for the dialled host.
    pub server_name: String,
}

/// The request of an HTTP check, without its URL.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct HttpRequest {
    /// The method; empty for `GET`.
    pub method: String,
    /// Header values by name. They replace default headers of the same name.
    pub header: BTreeMap<String, Vec<String>>,
    /// The body.
    pub body: String,
    /// Whether a redirect is the final response.
    pub disable_redirects: bool,
}

impl HttpRequest {
    /// Parses the method and the headers. Errors omit header values, which may be secret.
    pub(crate) fn head(&self) -> Result<(Method, HeaderMap), String> {
        let method = match self.method.as_str() {
            "" => Method::GET,
            text => text.parse().map_err(|_| format!("Method {text:?} is not an HTTP method"))?,
        };
        if self.header.values().map(Vec::len).sum::<usize>() > HEADER_VALUES_MAX {
            return Err(format!("Header has more than {HEADER_VALUES_MAX} values"));
        }
        let mut headers = HeaderMap::new();
        for (name, values) in &self.header {
            let invalid = |part| format!("Header {name:?} has an invalid character in its {part}");
            let name = HeaderName::try_from(name).map_err(|_| invalid("name"))?;
            for value in values {
                headers.append(&name, HeaderValue::try_from(value).map_err(|_| invalid("value"))?);
            }
        }
        Ok((method, headers))
    }

    /// The approximate size in bytes.
    pub(super) fn size(&self) -> usize {
        let texts = self.header.keys().chain(self.header.values().flatten());
        self.method.len() + self.body.len() + texts.map(|text| text.len() + 8).sum::<usize>()
    }
}

impl CheckFields {
    /// Validates the fields that Consul added after 0.7.1. Unlike the others, they never result in
    /// a check that is left out, since its service would look healthy.
    ///
    /// # Errors
    /// The field that is invalid, incomplete, or combined with another kind of check.
    pub fn validate(&self) -> Result<(), String> {
        if !self.http.is_empty() {
            self.request.head()?;
        }
        let is_alias = self.alias != Alias::default();
        let later = [
            ("GRPC", !self.grpc.is_empty()),
            ("H2PING", !self.h2ping.is_empty()),
            ("UDP", !self.udp.is_empty()),
            (if self.alias.service.is_empty() { "AliasNode" } else { "AliasService" }, is_alias),
        ];
        let original = [
            ("TTL", self.ttl != GoDuration(0)),
            ("HTTP", !self.http.is_empty()),
            ("TCP", !self.tcp.is_empty()),
            ("Args", self.script.as_ref().is_some_and(|script| !script.is_empty())),
        ];
        let [mut later, original] = [later, original]
            .map(|kinds| kinds.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)));
        let Some(name) = later.next() else { return Ok(()) };
        if let Some(other) = later.chain(original).next() {
            return Err(format!("a check cannot have both {name} and {other}; define two checks"));
        }
        if !is_alias && self.interval == GoDuration(0) {
            return Err(format!("a check with {name} needs an Interval"));
        }
        Ok(())
    }

    /// Returns the first kind of check that the fields describe completely: those of later releases,
    /// then the others in the original's order. Fields of other kinds are ignored.
    ///
    /// Negative durations count as set, as in the original, and become zero.
    pub fn kind(self) -> Option<CheckKind> {
        let timing = Timing { interval: self.interval.to_std(), timeout: self.timeout.to_std() };
        let timing = (self.interval != GoDuration(0)).then_some(timing);
        let tls =
            TlsOptions { skip_verify: self.tls_skip_verify, server_name: self.tls_server_name };
        Some(if self.alias != Alias::default() {
            CheckKind::Alias(self.alias)
        } else if !self.grpc.is_empty() {
            let tls = self.grpc_use_tls.then_some(tls);
            CheckKind::Grpc { target: self.grpc, tls, timing: timing? }
        } else if !self.h2ping.is_empty() {
            let tls = self.h2ping_use_tls.unwrap_or(true).then_some(tls);
            CheckKind::H2Ping { address: self.h2ping, tls, timing: timing? }
        } else if !self.udp.is_empty() {
            CheckKind::Udp { address: self.udp, timing: timing? }
        } else if self.ttl != GoDuration(0) {
            CheckKind::Ttl(self.ttl.to_std())
        } else if !self.http.is_empty() {
            let mut request = Box::new(self.request);
            if request.method == "GET" {
                // Such a check keeps the file and the digest that older releases gave it.
                request.method.clear();
            }
            CheckKind::Http { url: self.http, request, tls, timing: timing? }
        } else if !self.tcp.is_empty() {
            let tls = self.tcp_use_tls.then_some(tls);
            CheckKind::Tcp { address: self.tcp, tls, timing: timing? }
        } else {
            let (script, timing) = self.script.filter(|script| !script.is_empty()).zip(timing)?;
            let (container, shell) = (self.docker_container, self.shell);
            if container.is_empty() {
                CheckKind::Script { script, timing }
            } else {
                CheckKind::Docker { container, shell, script, timing }
            }
        })
    }
}

/// Returns the documented name of a field that later releases support and this one does not. Case
/// and underscores are ignored.
pub fn unsupported_field(name: &[u8]) -> Option<&'static str> {
    let letters = name.iter().filter(|byte| **byte != b'_').map(u8::to_ascii_lowercase);
    letters.eq(*b"osservice").then_some("OSService")
}

/// The error message for a check with such a field.
pub fn unsupported_field_error(field: &str) -> String {
    format!("{field} checks are not supported; use Args with a command such as systemctl is-active")
}

/// Omits the values, which may contain secrets.
impl fmt::Debug for CheckFields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CheckFields").finish_non_exhaustive()
    }
}

/// Omits headers and body, which may contain secrets.
impl fmt::Debug for HttpRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpRequest").field("method", &self.method).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn fields_of_later_releases() {
        for (name, shown) in [
            ("os_service", Some("OSService")),
            ("OSService", Some("OSService")),
            ("grpc", None),
            ("http", None),
            ("grp", None),
            ("", None),
        ] {
            assert_eq!(unsupported_field(name.as_bytes()), shown, "{name}");
        }
    }

    #[test]
    fn first_complete_check_kind_wins() {
        let line = |line: &str| Some(Script::Shell(line.to_owned()));
        let fields = CheckFields {
            ttl: GoDuration(5),
            interval: GoDuration(7),
            timeout: GoDuration(3),
            script: line("true"),
            http: "http://a".to_owned(),
            tls_skip_verify: true,
            tcp: "a:1".to_owned(),
            docker_container: "c".to_owned(),
            shell: "/bin/bash".to_owned(),
            ..CheckFields::default()
        };
        let kind = |change: &dyn Fn(&mut CheckFields)| {
            let mut fields = fields.clone();
            change(&mut fields);
            fields.kind().map(|kind| format!("{kind:?}"))
        };
        let without_ttl = |fields: &mut CheckFields| fields.ttl = GoDuration(0);
        let without_http = |fields: &mut CheckFields| {
            without_ttl(fields);
            fields.http.clear();
        };
        let without_tcp = |fields: &mut CheckFields| {
            without_http(fields);
            fields.tcp.clear();
        };
        assert_eq!(kind(&|_| {}).as_deref(), Some("Ttl"));
        assert_eq!(kind(&without_ttl).as_deref(), Some("Http"));
        assert_eq!(kind(&without_http).as_deref(), Some("Tcp"));
        assert_eq!(kind(&without_tcp).as_deref(), Some("Docker"));
        let script = |script: Option<Script>| {
            kind(&|fields| {
                without_tcp(fields);
                fields.docker_container.clear();
                fields.script = script.clone();
            })
        };
        assert_eq!(script(line("true")).as_deref(), Some("Script"));
        assert_eq!(script(Some(Script::Args(vec!["a".to_owned()]))).as_deref(), Some("Script"));
        for empty in [None, line(""), Some(Script::Args(Vec::new()))] {
            assert_eq!(script(empty), None);
        }
        let never = kind(&|fields| {
            without_ttl(fields);
            fields.interval = GoDuration(0);
        });
        assert_eq!(never, None);
        let negative = kind(&|fields| fields.ttl = GoDuration(-1));
        assert_eq!(negative.as_deref(), Some("Ttl"));
        let fields = CheckFields { ttl: GoDuration(0), interval: GoDuration(-1), ..fields };
        match fields.kind() {
            Some(CheckKind::Http { timing, .. }) => assert_eq!(timing.interval, Duration::ZERO),
            other => panic!("{other:?}"),
        }
    }
}
