//! Definitions of services and checks, from the HTTP API or a configuration file.
//!
//! The HTTP API and the configuration parse their own syntax into these types.

use std::fmt;
use std::time::Duration;

use model::{Check, Service, Text};

mod fields;

pub use fields::{
    CheckFields, HttpRequest, TlsOptions, unsupported_field, unsupported_field_error,
};

/// The definition of a service.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct ServiceDefinition {
    /// The service. Its indexes are ignored, and an empty id defaults to the name.
    pub service: Service,
    /// The checks of the service. Empty ids and names are derived from the service's.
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
    /// The number of consecutive failures until the status is warning; 0 for no such stage.
    pub failures_before_warning: u32,
    /// The number of bytes of the output that are stored, up to the agent's limit; 0 for that limit.
    pub output_max_size: u32,
}

impl CheckDefinition {
    /// Whether the check sends an HTTP request with a body.
    pub fn sends_body(&self) -> bool {
        matches!(&self.kind, Some(CheckKind::Http { request, .. }) if !request.body.is_empty())
    }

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

/// The target of an alias check.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Alias {
    /// The name of the node; empty for this one.
    pub node: Text,
    /// The id of the service; empty for the node itself.
    pub service: Text,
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

/// The status of a check, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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

    /// The status of a catalog entry. Unknown ones are critical.
    pub(crate) fn of(check: &Check) -> Self {
        Self::from_name(&check.status).unwrap_or(Self::Critical)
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
            Self::Ttl(_)
            | Self::Http { .. }
            | Self::Tcp { .. }
            | Self::Udp { .. }
            | Self::Grpc { .. }
            | Self::H2Ping { .. }
            | Self::Alias(_) => false,
        }
    }

    /// The name of the variant. In lower case it is the check's `Type` in the catalog.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Ttl(_) => "Ttl",
            Self::Script { .. } => "Script",
            Self::Http { .. } => "Http",
            Self::Tcp { .. } => "Tcp",
            Self::Udp { .. } => "Udp",
            Self::Grpc { .. } => "Grpc",
            Self::H2Ping { .. } => "H2Ping",
            Self::Alias(_) => "Alias",
            Self::Docker { .. } => "Docker",
        }
    }

    /// The settings of TLS, if the check may use it.
    pub(crate) fn tls(&self) -> Option<&TlsOptions> {
        match self {
            Self::Http { tls, .. } => Some(tls),
            Self::Tcp { tls, .. } | Self::Grpc { tls, .. } | Self::H2Ping { tls, .. } => {
                tls.as_ref()
            }
            Self::Ttl(_)
            | Self::Script { .. }
            | Self::Udp { .. }
            | Self::Alias(_)
            | Self::Docker { .. } => None,
        }
    }

    /// Interval and timeout; `None` for TTL and alias checks.
    pub(crate) fn timing(&self) -> Option<Timing> {
        match self {
            Self::Ttl(_) | Self::Alias(_) => None,
            Self::Script { timing, .. }
            | Self::Http { timing, .. }
            | Self::Tcp { timing, .. }
            | Self::Udp { timing, .. }
            | Self::Grpc { timing, .. }
            | Self::H2Ping { timing, .. }
            | Self::Docker { timing, .. } => Some(*timing),
        }
    }

    /// The size of its strings in bytes.
    pub(crate) fn size(&self) -> usize {
        let size = match self {
            Self::Ttl(_) => 0,
            Self::Script { script, .. } => script.size(),
            Self::Http { url, request, .. } => url.len() + request.size(),
            Self::Grpc { target, .. } => target.len(),
            Self::Alias(alias) => alias.node.len() + alias.service.len(),
            Self::Tcp { address, .. }
            | Self::Udp { address, .. }
            | Self::H2Ping { address, .. } => address.len(),
            Self::Docker { container, shell, script, .. } => {
                container.len() + shell.len() + script.size()
            }
        };
        size + self.tls().map_or(0, |tls| tls.server_name.len())
    }
}

/// Omits the fields, which may contain secrets: scripts, URLs with passwords, tokens.
impl fmt::Debug for CheckKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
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
