//! Definitions of services and checks, from the HTTP API or a configuration file.
//!
//! The HTTP API and the configuration parse their own syntax into these types.

use std::fmt;
use std::time::Duration;

use model::{GoDuration, Service, Text};

/// The definition of a service.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct ServiceDefinition {
    /// The service. Its indexes are ignored, and an empty id defaults to the name.
    pub service: Service,
    /// The checks of the service. Their ids and names are derived from the service's.
    pub checks: Vec<CheckDefinition>,
    /// The ACL token for the registration; empty for the agent's own.
    pub token: Text,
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
}

impl CheckDefinition {
    /// Whether the check runs a program on this machine or in a container.
    pub fn runs_scripts(&self) -> bool {
        self.kind.as_ref().is_some_and(CheckKind::runs_scripts)
    }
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
    /// Sends an HTTP GET request.
    Http {
        /// The URL to request.
        url: String,
        /// Whether TLS certificates are not verified.
        tls_skip_verify: bool,
        /// Interval and timeout.
        timing: Timing,
    },
    /// Opens a TCP connection.
    Tcp {
        /// The address as `host:port`.
        address: String,
        /// Interval and timeout.
        timing: Timing,
    },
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
    /// Whether the HTTP check does not verify TLS certificates.
    pub tls_skip_verify: bool,
    /// The address of a TCP check.
    pub tcp: String,
    /// The Docker container in which the script runs; empty to run it on this machine.
    pub docker_container: String,
    /// The shell in the container.
    pub shell: String,
}

impl CheckFields {
    /// Returns the first kind of check that the fields describe completely, in the original's
    /// order. Fields of other kinds are ignored.
    ///
    /// Negative durations count as set, as in the original, and become zero.
    pub fn kind(self) -> Option<CheckKind> {
        if self.ttl != GoDuration(0) {
            return Some(CheckKind::Ttl(self.ttl.to_std()));
        }
        if self.interval == GoDuration(0) {
            return None;
        }
        let timing = Timing { interval: self.interval.to_std(), timeout: self.timeout.to_std() };
        if !self.http.is_empty() {
            return Some(CheckKind::Http {
                url: self.http,
                tls_skip_verify: self.tls_skip_verify,
                timing,
            });
        }
        if !self.tcp.is_empty() {
            let address = self.tcp;
            return Some(CheckKind::Tcp { address, timing });
        }
        let script = self.script.filter(|script| !script.is_empty())?;
        Some(if self.docker_container.is_empty() {
            CheckKind::Script { script, timing }
        } else {
            CheckKind::Docker {
                container: self.docker_container,
                shell: self.shell,
                script,
                timing,
            }
        })
    }
}

/// Check fields of later Consul releases that would change the result of a check: further kinds,
/// and what an HTTP or TCP check sends or expects. Each has its name in lower case without
/// underscores, and the documented one.
const UNSUPPORTED_FIELDS: &[(&str, &str)] = &[
    ("aliasnode", "AliasNode"),
    ("aliasservice", "AliasService"),
    ("body", "Body"),
    ("disableredirects", "DisableRedirects"),
    ("grpc", "GRPC"),
    ("h2ping", "H2PING"),
    ("header", "Header"),
    ("method", "Method"),
    ("osservice", "OSService"),
    ("tcpusetls", "TCPUseTLS"),
    ("tlsservername", "TLSServerName"),
    ("udp", "UDP"),
];

/// Returns the documented name of a field that later releases support and this one does not. Case
/// and underscores are ignored.
pub fn unsupported_field(name: &[u8]) -> Option<&'static str> {
    let letters = || name.iter().filter(|byte| **byte != b'_');
    let is_named = |field: &str| {
        let lower = letters().map(u8::to_ascii_lowercase);
        lower.eq(field.bytes())
    };
    let found = UNSUPPORTED_FIELDS.iter().find(|(field, _)| is_named(field));
    found.map(|(_, shown)| *shown)
}

/// The error message for a check with such a field.
pub fn unsupported_field_error(field: &str) -> String {
    format!(
        "{field} is a field of later releases' checks and isn't supported; use TTL, HTTP, TCP, Script or \
         DockerContainerID without it"
    )
}

impl Script {
    /// Whether the script is empty.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Shell(line) => line.is_empty(),
            Self::Args(list) => list.is_empty(),
        }
    }

    /// The approximate size in bytes.
    fn size(&self) -> usize {
        match self {
            Self::Shell(line) => line.len(),
            Self::Args(list) => list.iter().map(|part| part.len() + 8).sum(),
        }
    }
}

/// Omits the values, which may contain secrets.
impl fmt::Debug for CheckFields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CheckFields").finish_non_exhaustive()
    }
}

/// The command of a script check.
#[derive(Clone, PartialEq, Eq)]
pub enum Script {
    /// A command line that a shell runs.
    Shell(String),
    /// A program with its arguments, run without a shell. It has at least one element.
    Args(Vec<String>),
}

/// The interval and the timeout of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// The time between the end of one run and the start of the next.
    pub interval: Duration,
    /// The timeout of one run; zero for the default of the kind.
    pub timeout: Duration,
}

/// The status of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// The service or node is healthy.
    Passing,
    /// There is a problem, but the service remains available.
    Warning,
    /// The service or node is unhealthy, and left out of discovery.
    Critical,
}

impl Status {
    /// The name in the catalog.
    pub fn name(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    /// Parses a name. Case matters.
    pub fn from_name(name: &[u8]) -> Option<Self> {
        let all = [Self::Passing, Self::Warning, Self::Critical];
        all.into_iter().find(|status| status.name().as_bytes() == name)
    }
}

impl CheckKind {
    /// Whether the check runs a script from its definition, on this machine or in a container.
    pub fn runs_scripts(&self) -> bool {
        match self {
            Self::Script { .. } | Self::Docker { .. } => true,
            Self::Ttl(_) | Self::Http { .. } | Self::Tcp { .. } => false,
        }
    }

    /// Interval and timeout; `None` for a TTL check.
    pub(crate) fn timing(&self) -> Option<Timing> {
        match self {
            Self::Ttl(_) => None,
            Self::Script { timing, .. }
            | Self::Http { timing, .. }
            | Self::Tcp { timing, .. }
            | Self::Docker { timing, .. } => Some(*timing),
        }
    }

    /// The size of its strings in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Ttl(_) => 0,
            Self::Script { script, .. } => script.size(),
            Self::Http { url, .. } => url.len(),
            Self::Tcp { address, .. } => address.len(),
            Self::Docker { container, shell, script, .. } => {
                container.len() + shell.len() + script.size()
            }
        }
    }
}

/// Omits the fields, which may contain secrets: scripts, URLs with passwords, tokens.
impl fmt::Debug for CheckKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ttl(_) => "Ttl",
            Self::Script { .. } => "Script",
            Self::Http { .. } => "Http",
            Self::Tcp { .. } => "Tcp",
            Self::Docker { .. } => "Docker",
        })
    }
}

/// Omits the text, which may contain secrets.
impl fmt::Debug for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Script")
    }
}

/// Omits the token.
impl fmt::Debug for ServiceDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceDefinition")
            .field("service", &self.service)
            .field("checks", &self.checks)
            .finish_non_exhaustive()
    }
}

/// Omits the token.
impl fmt::Debug for CheckDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CheckDefinition")
            .field("id", &self.id)
            .field("name", &self.name)
            .field("service_id", &self.service_id)
            .field("kind", &self.kind)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_later_releases() {
        for (name, shown) in [
            ("grpc", Some("GRPC")),
            ("alias_service", Some("AliasService")),
            ("AliasNode", Some("AliasNode")),
            ("tcp_use_tls", Some("TCPUseTLS")),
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
