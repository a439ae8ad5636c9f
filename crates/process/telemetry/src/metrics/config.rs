//! The telemetry configuration.

use std::fmt;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;

/// The sinks and naming options for metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Telemetry {
    /// The prefix of every metric name. Default: `consul`.
    pub prefix: String,
    /// Whether to drop the second `consul` of 0.7.1's `consul.consul.*` names, and to send labels to Datadog as
    /// tags. Default: `true`.
    pub single_prefix: bool,
    /// Whether the host's memory, processors and disk are measured. Default: `false`.
    pub host_metrics: bool,
    /// Whether a sink whose name doesn't resolve at the start is tried again, instead of being an error. Default: `true`.
    pub retries_sinks: bool,
    /// The host name in the names of gauges; `None` omits it. Default: this host's name.
    pub hostname: Option<String>,
    /// The TCP address of statsite.
    pub statsite: Option<Address>,
    /// The UDP address of statsd.
    pub statsd: Option<Address>,
    /// The address of the Datadog agent.
    pub dogstatsd: Option<DatagramAddress>,
    /// The tags added to every metric sent to Datadog.
    pub dogstatsd_tags: Vec<String>,
    /// Which metrics are recorded. Default: all.
    pub filter: PrefixFilter,
}

/// Selects metrics by the longest matching prefix of their name. In a tie, the metric is dropped.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PrefixFilter {
    /// The prefixes of metrics to record.
    pub allowed: Vec<String>,
    /// The prefixes of metrics to drop.
    pub blocked: Vec<String>,
    /// Whether metrics without a matching prefix are dropped.
    pub drops_others: bool,
}

impl PrefixFilter {
    pub(super) fn allows(&self, name: &str) -> bool {
        let longest = |prefixes: &[String]| {
            prefixes.iter().filter(|prefix| name.starts_with(*prefix)).map(String::len).max()
        };
        match (longest(&self.allowed), longest(&self.blocked)) {
            (None, None) => !self.drops_others,
            (allowed, blocked) => allowed > blocked,
        }
    }
}

impl Default for Telemetry {
    fn default() -> Self {
        Self {
            prefix: "consul".to_owned(),
            single_prefix: true,
            host_metrics: false,
            retries_sinks: true,
            hostname: None,
            statsite: None,
            statsd: None,
            dogstatsd: None,
            dogstatsd_tags: Vec::new(),
            filter: PrefixFilter::default(),
        }
    }
}

impl Telemetry {
    /// Whether any sink is configured.
    pub(super) fn has_sinks(&self) -> bool {
        self.statsite.is_some() || self.statsd.is_some() || self.dogstatsd.is_some()
    }
}

/// The address of a sink, as `host:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address(String);

/// The address of a sink that receives datagrams.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DatagramAddress {
    /// A UDP port.
    Udp(Address),
    /// A Unix domain socket.
    Unix(PathBuf),
}

impl DatagramAddress {
    /// Parses `host:port` or `unix://PATH`.
    ///
    /// # Errors
    /// As [`Address::parse`].
    pub fn parse(text: &str) -> Result<Self, InvalidAddress> {
        match text.strip_prefix("unix://").filter(|path| !path.is_empty()) {
            Some(path) => Ok(Self::Unix(path.into())),
            None => Address::parse(text).map(Self::Udp),
        }
    }
}

/// The text is not the address of a sink.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0} is not a valid host:port")]
pub struct InvalidAddress(String);

impl Address {
    /// Parses `host:port`, without [resolving](Self::resolve) the host. An empty host is this one, as in Go.
    ///
    /// # Errors
    /// If the port is missing or invalid. The caller adds the setting's name.
    pub fn parse(text: &str) -> Result<Self, InvalidAddress> {
        let (host, port) = text.rsplit_once(':').unwrap_or((text, ""));
        if port.parse::<u16>().ok().is_none_or(|port| port == 0) {
            return Err(InvalidAddress(text.to_owned()));
        }
        Ok(Self(if host.is_empty() { format!("127.0.0.1{text}") } else { text.to_owned() }))
    }

    /// Resolves the host to at least one address. Blocks during the DNS lookup.
    ///
    /// # Errors
    /// If the lookup fails or returns no address.
    pub fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        let addresses: Vec<SocketAddr> = self.0.to_socket_addrs()?.collect();
        if addresses.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                "the host name resolved to no addresses",
            ));
        }
        Ok(addresses)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
