//! The description of a check: its fields as they are written, and the definition that they result in.
//!
//! The conversions take their input apart without `..`, so that the compiler reports a field that one of them lacks.

use std::fmt;
use std::time::Duration;

use gocompat::GoDuration;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use model::Text;

use super::field::{Field, Header, Slot, fields};
use super::statuses::STATUSES_MAX;
use super::{Alias, Script, Status, Statuses, Timing};

/// The largest number of header values of an HTTP check.
const HEADER_VALUES_MAX: usize = 128;

/// The longest text that an HTTP check can expect, in bytes.
const EXPECTED_TEXT_MAX: usize = 1024;

fields! {
    /// The fields that all kinds of checks have. See [`CheckDefinition`] for their meaning.
    pub struct CommonFields {
        /// The id.
        id: String = "ID",
        /// The id if `id` is empty.
        check_id: String = "CheckID",
        /// The human-readable name.
        name: String = "Name",
        /// Human-readable notes.
        notes: String = "Notes",
        /// The service that the check belongs to.
        service_id: String = "ServiceID",
        /// The name of the initial status.
        status: String = "Status",
        /// How long the check may be critical before its service is deregistered.
        deregister_critical_service_after: GoDuration = "DeregisterCriticalServiceAfter",
        /// The number of consecutive successes until the status is passing.
        success_before_passing: u32 = "SuccessBeforePassing",
        /// The number of consecutive failures until the status is critical.
        failures_before_critical: u32 = "FailuresBeforeCritical",
        /// The number of consecutive failures until the status is warning.
        failures_before_warning: u32 = "FailuresBeforeWarning",
        /// The number of bytes of the output that are stored.
        output_max_size: u32 = "OutputMaxSize",
    }
}

fields! {
    /// The fields that select the kind of a check and say how it is run.
    ///
    /// Their order is part of the digest of a check, so it must stay.
    pub struct KindFields {
        /// The time to live of a reported status.
        ttl: GoDuration = "TTL",
        /// The interval between two runs.
        interval: GoDuration = "Interval",
        /// The timeout of one run.
        timeout: GoDuration = "Timeout",
        /// The script to run. An empty one counts as absent.
        script: Option<Script> = "Script",
        /// A program with its arguments. Unless it is empty, it takes precedence over `script`.
        args: Option<Vec<String>> = "Args" | "script_args",
        /// The Docker container in which the script runs; empty to run it on this machine.
        docker_container_id: String = "DockerContainerID",
        /// The shell in the container.
        shell: String = "Shell",
        /// The URL of an HTTP check.
        http: String = "HTTP",
        /// See [`HttpRequest::method`].
        method: String = "Method",
        /// See [`HttpRequest::header`].
        header: Header = "Header",
        /// See [`HttpRequest::body`].
        body: String = "Body",
        /// See [`HttpRequest::disable_redirects`].
        disable_redirects: bool = "DisableRedirects",
        /// See [`TlsOptions::skip_verify`].
        tls_skip_verify: bool = "TLSSkipVerify",
        /// See [`TlsOptions::server_name`].
        tls_server_name: String = "TLSServerName",
        /// The address of a TCP check.
        tcp: String = "TCP",
        /// Whether the TCP check performs a TLS handshake.
        tcp_use_tls: bool = "TCPUseTLS",
        /// The address of a UDP check.
        udp: String = "UDP",
        /// The target of a gRPC check.
        grpc: String = "GRPC",
        /// Whether the gRPC check uses TLS.
        grpc_use_tls: bool = "GRPCUseTLS",
        /// The address of an HTTP/2 ping check.
        h2ping: String = "H2PING",
        /// Whether the ping uses TLS; by default it does.
        h2ping_use_tls: Option<bool> = "H2PingUseTLS",
        /// See [`Alias::node`].
        alias_node: String = "AliasNode",
        /// See [`Alias::service`].
        alias_service: String = "AliasService",
        /// See [`HttpRequest::expected_statuses`].
        expected_statuses: Statuses = "ExpectedStatuses",
        /// See [`HttpRequest::expected_text`].
        expected_text: String = "ExpectedText",
    }
}

/// A check as it is written, complete or not.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CheckFields {
    /// What all kinds of checks have.
    pub common: CommonFields,
    /// How the check is run.
    pub kind: KindFields,
}

/// Why the fields of a check are invalid. The texts omit header values, which may be secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCheck {
    /// The method is invalid.
    #[error("Method {0:?} is not an HTTP method")]
    Method(String),
    /// There are too many header values.
    #[error("Header has more than {HEADER_VALUES_MAX} values")]
    TooManyHeaders,
    /// This name of a header is invalid.
    #[error("Header {0:?} has an invalid character in its name")]
    HeaderName(String),
    /// A value of the header with this name is invalid.
    #[error("Header {0:?} has an invalid character in its value")]
    HeaderValue(String),
    /// These fields select different kinds of checks.
    #[error("a check cannot have both {0} and {1}; define two checks")]
    TwoKinds(&'static str, &'static str),
    /// The kind that this field selects needs an interval.
    #[error("a check with {0} needs an Interval")]
    NoInterval(&'static str),
    /// This entry of the expected statuses is invalid.
    #[error("ExpectedStatuses has {0:?}, which is no status such as 401 or range such as 200-399")]
    Status(String),
    /// There are too many expected statuses.
    #[error("ExpectedStatuses has more than {STATUSES_MAX} entries; use ranges such as 200-399")]
    TooManyStatuses,
    /// The expected text is too long.
    #[error("ExpectedText has more than {EXPECTED_TEXT_MAX} bytes")]
    TextTooLong,
    /// A text is expected in a response that has no body.
    #[error("a check with Method HEAD cannot have ExpectedText, since its response has no body")]
    TextWithoutBody,
    /// A check of another kind expects an HTTP response.
    #[error("ExpectedStatuses and ExpectedText need a check with HTTP and Interval, and no TTL")]
    ExpectsWithoutHttp,
}

/// The definition of a check.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct CheckDefinition {
    /// The id, unique on this node. An empty one defaults to the name.
    pub id: Text,
    /// The human-readable name.
    pub name: Text,
    /// Human-readable notes.
    pub notes: Text,
    /// The service that the check belongs to; empty for a check of the node.
    pub service_id: Text,
    /// The initial status; `None` for critical.
    pub status: Option<Status>,
    /// The ACL token for the registration; empty for the agent's own.
    pub token: Text,
    /// How the check is run; `None` if the definition is incomplete, in which case the check cannot
    /// be registered.
    pub kind: Option<CheckKind>,
    /// How long the check may be critical before its service is deregistered; zero for no limit.
    pub deregister_after: Duration,
    /// The number of consecutive successes until the status is passing; 0 counts as 1.
    pub success_before_passing: u32,
    /// The number of consecutive failures until the status is critical; 0 counts as 1.
    pub failures_before_critical: u32,
    /// The number of consecutive failures until the status is warning; 0 for no such stage.
    pub failures_before_warning: u32,
    /// The number of bytes of the output that are stored, up to the agent's limit; 0 for that limit.
    pub output_max_size: u32,
}

/// The kinds of checks.
#[derive(Clone, PartialEq, Eq)]
pub enum CheckKind {
    /// A client reports the status at least once per TTL.
    Ttl(Duration),
    /// Runs a program on this machine.
    Script {
        /// The script to run.
        script: Script,
        /// Interval and timeout.
        timing: Timing,
    },
    /// Sends an HTTP request.
    Http {
        /// The URL to request.
        url: String,
        /// Method, headers and body.
        request: Box<HttpRequest>,
        /// The settings for `https` URLs.
        tls: TlsOptions,
        /// Interval and timeout.
        timing: Timing,
    },
    /// Opens a TCP connection.
    Tcp {
        /// The address as `host:port`.
        address: String,
        /// The settings of TLS; `None` for plain text.
        tls: Option<TlsOptions>,
        /// Interval and timeout.
        timing: Timing,
    },
    /// Sends a UDP datagram.
    Udp {
        /// The address as `host:port`.
        address: String,
        /// Interval and timeout.
        timing: Timing,
    },
    /// Calls the standard gRPC health service.
    Grpc {
        /// `host:port` for the whole server, or `host:port/service`.
        target: String,
        /// The settings of TLS; `None` for plain text.
        tls: Option<TlsOptions>,
        /// Interval and timeout.
        timing: Timing,
    },
    /// Sends an HTTP/2 ping.
    H2Ping {
        /// The address as `host:port`.
        address: String,
        /// The settings of TLS; `None` for plain text.
        tls: Option<TlsOptions>,
        /// Interval and timeout.
        timing: Timing,
    },
    /// Follows the health of another service or node.
    Alias(Alias),
    /// Runs a program in a Docker container.
    Docker {
        /// The id or name of the container.
        container: String,
        /// The shell that runs the script; empty for the value of the agent's `SHELL`.
        shell: String,
        /// The script to run.
        script: Script,
        /// Interval and timeout.
        timing: Timing,
    },
}

/// How a check verifies a TLS server.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TlsOptions {
    /// Whether every certificate is accepted.
    pub skip_verify: bool,
    /// The name to request (SNI) and to expect in the certificate; empty for the dialled host.
    pub server_name: String,
}

/// The request of an HTTP check without its URL, and the response that it expects.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct HttpRequest {
    /// The method; empty for `GET`.
    pub method: String,
    /// Header values by name. They replace default headers of the same name.
    pub header: Header,
    /// The body.
    pub body: String,
    /// Whether a redirect is the final response.
    pub disable_redirects: bool,
    /// The statuses that pass; none for 2xx. A redirect among them is the final response.
    pub expected_statuses: Statuses,
    /// A text that the body must contain for the check to pass.
    pub expected_text: String,
}

impl HttpRequest {
    /// Parses the method and the headers.
    pub fn head(&self) -> Result<(Method, HeaderMap), InvalidCheck> {
        let method = match self.method.as_str() {
            "" => Method::GET,
            text => text.parse().map_err(|_| InvalidCheck::Method(text.to_owned()))?,
        };
        if self.header.values().map(Vec::len).sum::<usize>() > HEADER_VALUES_MAX {
            return Err(InvalidCheck::TooManyHeaders);
        }
        let mut headers = HeaderMap::new();
        for (name, values) in &self.header {
            let parsed =
                HeaderName::try_from(name).map_err(|_| InvalidCheck::HeaderName(name.clone()))?;
            for value in values {
                let value = HeaderValue::try_from(value);
                headers
                    .append(&parsed, value.map_err(|_| InvalidCheck::HeaderValue(name.clone()))?);
            }
        }
        Ok((method, headers))
    }

    /// The approximate size in bytes.
    pub(super) fn size(&self) -> usize {
        let texts = self.header.keys().chain(self.header.values().flatten());
        let texts = texts.chain(&self.expected_statuses.0);
        self.method.len()
            + self.body.len()
            + self.expected_text.len()
            + texts.map(|text| text.len() + 8).sum::<usize>()
    }
}

impl CheckFields {
    /// Returns all fields with their values.
    pub fn slots(&mut self) -> impl Iterator<Item = (&'static Field, Slot<'_>)> {
        self.common.slots().chain(self.kind.slots())
    }

    /// Whether the status is empty or the name of a [`Status`].
    pub fn has_valid_status(&self) -> bool {
        let name = self.common.status.as_bytes();
        name.is_empty() || Status::from_name(name).is_some()
    }

    /// Converts the fields without validating them. An invalid status counts as none.
    pub fn into_definition(self, token: Text) -> CheckDefinition {
        let CommonFields {
            id,
            check_id,
            name,
            notes,
            service_id,
            status,
            deregister_critical_service_after,
            success_before_passing,
            failures_before_critical,
            failures_before_warning,
            output_max_size,
        } = self.common;
        CheckDefinition {
            id: Text::from(if id.is_empty() { check_id } else { id }),
            name: name.into(),
            notes: notes.into(),
            service_id: service_id.into(),
            status: Status::from_name(status.as_bytes()),
            token,
            kind: self.kind.kind(),
            deregister_after: deregister_critical_service_after.to_std(),
            success_before_passing,
            failures_before_critical,
            failures_before_warning,
            output_max_size,
        }
    }
}

impl From<&CheckDefinition> for CommonFields {
    fn from(check: &CheckDefinition) -> Self {
        Self {
            id: check.id.to_string(),
            check_id: String::new(),
            name: check.name.to_string(),
            notes: check.notes.to_string(),
            service_id: check.service_id.to_string(),
            status: check.status.map_or("", Status::name).to_owned(),
            deregister_critical_service_after: nanoseconds(check.deregister_after),
            success_before_passing: check.success_before_passing,
            failures_before_critical: check.failures_before_critical,
            failures_before_warning: check.failures_before_warning,
            output_max_size: check.output_max_size,
        }
    }
}

impl KindFields {
    /// Validates a new check. No target may be left out, since its service would look healthy.
    ///
    /// # Errors
    /// The field that is invalid, incomplete, or combined with another kind of check.
    pub fn validate(&self) -> Result<(), InvalidCheck> {
        self.validate_expectations()?;
        self.validate_single_kind()?;
        let kinds = self.clone().selected_kinds();
        for kind in &kinds {
            if let CheckKind::Http { request, .. } = kind {
                request.head()?;
            }
        }
        match kinds.first() {
            // For the other kinds, the callers have the texts of Consul 0.7.1.
            Some(kind) if !kind.is_in_original() && self.lacks_interval(kind) => {
                Err(InvalidCheck::NoInterval(kind.selected_by()))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Validates that the fields select at most one kind of check. An empty field selects none.
    ///
    /// # Errors
    /// The first two fields that select a kind.
    pub fn validate_single_kind(&self) -> Result<(), InvalidCheck> {
        if let [first, other, ..] = self.clone().selected_kinds().as_slice() {
            return Err(InvalidCheck::TwoKinds(first.selected_by(), other.selected_by()));
        }
        Ok(())
    }

    /// Validates what an HTTP check expects of the response.
    ///
    /// # Errors
    /// If a value is invalid, or would have no effect.
    pub fn validate_expectations(&self) -> Result<(), InvalidCheck> {
        let text = &self.expected_text;
        self.expected_statuses.validate()?;
        if self.expected_statuses.0.is_empty() && text.is_empty() {
            Ok(())
        } else if !matches!(self.kind(), Some(CheckKind::Http { .. })) {
            Err(InvalidCheck::ExpectsWithoutHttp)
        } else if text.len() > EXPECTED_TEXT_MAX {
            Err(InvalidCheck::TextTooLong)
        } else if !text.is_empty() && self.method == "HEAD" {
            Err(InvalidCheck::TextWithoutBody)
        } else {
            Ok(())
        }
    }

    /// Returns the first kind of check that the fields select, if they describe it completely. Fields of other kinds
    /// are ignored.
    ///
    /// Negative durations count as set, as in Consul 0.7.1, and become zero.
    pub fn kind(&self) -> Option<CheckKind> {
        self.clone().selected_kinds().into_iter().next().filter(|kind| !self.lacks_interval(kind))
    }

    fn lacks_interval(&self, kind: &CheckKind) -> bool {
        kind.timing().is_some() && self.interval == GoDuration(0)
    }

    /// Returns each kind whose target is set: those of later releases, then the others in Consul 0.7.1's order.
    fn selected_kinds(self) -> Vec<CheckKind> {
        let Self {
            ttl,
            interval,
            timeout,
            script,
            args,
            docker_container_id: container,
            shell,
            http,
            mut method,
            header,
            body,
            disable_redirects,
            tls_skip_verify,
            tls_server_name,
            tcp,
            tcp_use_tls,
            udp,
            grpc,
            grpc_use_tls,
            h2ping,
            h2ping_use_tls,
            alias_node,
            alias_service,
            expected_statuses,
            expected_text,
        } = self;
        if method == "GET" {
            // It is the default, so naming it changes neither the check's file nor its digest.
            method.clear();
        }
        let request = Box::new(HttpRequest {
            method,
            header,
            body,
            disable_redirects,
            expected_statuses,
            expected_text,
        });
        let timing = Timing { interval: interval.to_std(), timeout: timeout.to_std() };
        let tls = TlsOptions { skip_verify: tls_skip_verify, server_name: tls_server_name };
        let tls_if = |is_used: bool| is_used.then(|| tls.clone());
        let alias = Alias { node: alias_node.into(), service: alias_service.into() };
        let script = args.map(Script::Args).into_iter().chain(script).find(|it| !it.is_empty());
        let set = |text: String| (!text.is_empty()).then_some(text);
        let kinds = [
            set(grpc).map(|target| CheckKind::Grpc { target, tls: tls_if(grpc_use_tls), timing }),
            set(h2ping).map(|address| CheckKind::H2Ping {
                address,
                tls: tls_if(h2ping_use_tls.unwrap_or(true)),
                timing,
            }),
            set(udp).map(|address| CheckKind::Udp { address, timing }),
            (alias != Alias::default()).then_some(CheckKind::Alias(alias)),
            (ttl != GoDuration(0)).then(|| CheckKind::Ttl(ttl.to_std())),
            set(http).map(|url| CheckKind::Http { url, request, tls: tls.clone(), timing }),
            set(tcp).map(|address| CheckKind::Tcp { address, tls: tls_if(tcp_use_tls), timing }),
            script.map(|script| match set(container) {
                None => CheckKind::Script { script, timing },
                Some(container) => CheckKind::Docker { container, shell, script, timing },
            }),
        ];
        kinds.into_iter().flatten().collect()
    }

    fn with_timing(self, Timing { interval, timeout }: Timing) -> Self {
        Self { interval: explicit(interval), timeout: nanoseconds(timeout), ..self }
    }

    fn with_tls(self, tls: Option<TlsOptions>) -> Self {
        let TlsOptions { skip_verify, server_name } = tls.unwrap_or_default();
        Self { tls_skip_verify: skip_verify, tls_server_name: server_name, ..self }
    }

    fn with_script(self, script: Script) -> Self {
        match script {
            Script::Shell(_) => Self { script: Some(script), ..self },
            Script::Args(args) => Self { args: Some(args), ..self },
        }
    }
}

/// The inverse of [`KindFields::kind`].
impl From<CheckKind> for KindFields {
    fn from(kind: CheckKind) -> Self {
        let unset = Self::default();
        match kind {
            CheckKind::Ttl(ttl) => Self { ttl: explicit(ttl), ..unset },
            CheckKind::Script { script, timing } => unset.with_script(script).with_timing(timing),
            CheckKind::Docker { container, shell, script, timing } => {
                let fields = Self { docker_container_id: container, shell, ..unset };
                fields.with_script(script).with_timing(timing)
            }
            CheckKind::Http { url, request, tls, timing } => {
                let HttpRequest {
                    method,
                    header,
                    body,
                    disable_redirects,
                    expected_statuses,
                    expected_text,
                } = *request;
                let fields = Self {
                    http: url,
                    method,
                    header,
                    body,
                    disable_redirects,
                    expected_statuses,
                    expected_text,
                    ..unset
                };
                fields.with_tls(Some(tls)).with_timing(timing)
            }
            CheckKind::Tcp { address, tls, timing } => {
                let fields = Self { tcp: address, tcp_use_tls: tls.is_some(), ..unset };
                fields.with_tls(tls).with_timing(timing)
            }
            CheckKind::Udp { address, timing } => {
                Self { udp: address, ..unset }.with_timing(timing)
            }
            CheckKind::Grpc { target, tls, timing } => {
                let fields = Self { grpc: target, grpc_use_tls: tls.is_some(), ..unset };
                fields.with_tls(tls).with_timing(timing)
            }
            CheckKind::H2Ping { address, tls, timing } => {
                let fields = Self { h2ping: address, h2ping_use_tls: Some(tls.is_some()), ..unset };
                fields.with_tls(tls).with_timing(timing)
            }
            CheckKind::Alias(Alias { node, service }) => {
                Self { alias_node: node.to_string(), alias_service: service.to_string(), ..unset }
            }
        }
    }
}

/// Converts a duration that is set. Zero, which results from negative durations, becomes -1, because 0 means unset.
fn explicit(duration: Duration) -> GoDuration {
    if duration.is_zero() { GoDuration(-1) } else { nanoseconds(duration) }
}

fn nanoseconds(duration: Duration) -> GoDuration {
    GoDuration(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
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

/// Omits headers and body, which may contain secrets.
impl fmt::Debug for HttpRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpRequest").field("method", &self.method).finish_non_exhaustive()
    }
}
