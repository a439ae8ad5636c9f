//! Joins the agents named in the configuration: address resolution, discovery and retries.
//!
//! The join itself is passed in as a function: gossip in the agent, a fake in the tests. Time is
//! tokio's, so tests can pause it. Nothing here is random.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::BoxFuture;

use crate::discover::{self, Discover, ProviderStringError};

/// The number of addresses that one attempt tries.
pub const ADDRESSES_MAX: usize = 10_000;

/// The timeout for resolving one name.
pub const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The error of a client agent that is asked to join the WAN pool.
pub const WAN_NEEDS_SERVER: &str = "Must be a server to join WAN cluster";

/// The address of an agent to join.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct JoinAddress {
    /// The host.
    pub host: JoinHost,
    /// The gossip port.
    pub port: u16,
}

/// A host, given as an IP address or a name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum JoinHost {
    /// An IP address.
    Ip(IpAddr),
    /// A name, which may resolve to several addresses.
    Name(String),
}

/// A text that is no [`JoinAddress`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid join address {0:?}")]
pub struct InvalidJoinAddress(String);

impl JoinAddress {
    /// Parses `ip`, `ip:port`, `name`, `name:port`, `[v6]`, `[v6]:port` or a bare IPv6 address.
    ///
    /// # Errors
    /// If the text has none of these forms.
    pub fn parse(text: &str, port_default: u16) -> Result<Self, InvalidJoinAddress> {
        let none = || InvalidJoinAddress(text.to_owned());
        if let Ok(ip) = text.parse() {
            return Ok(Self { host: JoinHost::Ip(ip), port: port_default });
        }
        let (host, port) = match text.strip_prefix('[') {
            Some(rest) => {
                let (host, rest) = rest.split_once(']').ok_or_else(none)?;
                let ip = host.parse().map_err(|_| none())?;
                let port = match rest {
                    "" => None,
                    _ => Some(rest.strip_prefix(':').ok_or_else(none)?),
                };
                (JoinHost::Ip(IpAddr::V6(ip)), port)
            }
            None => {
                let (host, port) = match text.split_once(':') {
                    Some((host, port)) => (host, Some(port)),
                    None => (text, None),
                };
                let host = match host.parse() {
                    Ok(ip) => JoinHost::Ip(ip),
                    Err(_) if is_host_name(host) => JoinHost::Name(host.to_owned()),
                    Err(_) => return Err(none()),
                };
                (host, port)
            }
        };
        let port = match port {
            None => port_default,
            // `parse` alone would accept "+1".
            Some(digits) if digits.bytes().all(|b| b.is_ascii_digit()) => {
                digits.parse().ok().filter(|port| *port != 0).ok_or_else(none)?
            }
            Some(_) => return Err(none()),
        };
        Ok(Self { host, port })
    }
}

/// Whether a resolver accepts this name. Not stricter, because `/etc/hosts` may contain names that
/// DNS forbids.
fn is_host_name(text: &str) -> bool {
    (1..=253).contains(&text.len())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b))
}

impl fmt::Display for JoinAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            JoinHost::Ip(ip) => SocketAddr::new(*ip, self.port).fmt(f),
            JoinHost::Name(name) => write!(f, "{name}:{}", self.port),
        }
    }
}

/// Resolves host names.
pub trait Resolve: Send + Sync {
    /// Returns all addresses of `name`, in the order to try them.
    ///
    /// # Errors
    /// If the lookup fails.
    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>>;
}

/// The system's resolver, with its hosts file and its name servers.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemResolver;

impl Resolve for SystemResolver {
    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        Box::pin(async move {
            // The call requires a port, which does not matter here.
            let found = tokio::net::lookup_host((name, 0)).await?;
            Ok(found.map(|address| address.ip()).collect())
        })
    }
}

/// Resolves `addresses` to socket addresses, in order and without duplicates. The second list has
/// the reason for each name that could not be resolved.
pub async fn resolve(
    addresses: &[JoinAddress],
    resolver: &dyn Resolve,
) -> (Vec<SocketAddr>, Vec<String>) {
    let mut found = UniqueAddresses::default();
    let mut problems = Vec::new();
    for address in addresses {
        match &address.host {
            JoinHost::Ip(ip) => found.add(SocketAddr::new(*ip, address.port)),
            JoinHost::Name(name) => {
                match tokio::time::timeout(RESOLVE_TIMEOUT, resolver.resolve(name)).await {
                    Ok(Ok(ips)) if !ips.is_empty() => {
                        for ip in ips {
                            found.add(SocketAddr::new(ip, address.port));
                        }
                    }
                    Ok(Ok(_)) => problems.push(format!("{name}: no such host")),
                    Ok(Err(error)) => problems.push(format!("{name}: {error}")),
                    Err(_) => problems.push(format!("{name}: name resolution timed out")),
                }
            }
        }
    }
    (found.in_order, problems)
}

/// Checks the provider strings among texts that [`look_up`] takes.
///
/// # Errors
/// If one is invalid.
pub fn check_providers(texts: &[String]) -> Result<(), ProviderStringError> {
    for text in texts.iter().filter(|text| discover::Config::is_provider_string(text)) {
        discover::Config::from_provider_string(text)?;
    }
    Ok(())
}

/// What [`look_up`] has found for one text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Located {
    /// The machine, with the port that the text names, or else the default one.
    pub address: SocketAddr,
    /// Its gossip port, if a provider knows it.
    pub gossip_port: Option<u16>,
}

/// Returns all addresses that a host or a provider string has now. `port` is for those that name none.
///
/// # Errors
/// Why there is none. The text names the host or the provider, and no option of that.
pub async fn look_up(
    text: &str,
    port: u16,
    resolver: &dyn Resolve,
) -> Result<Vec<Located>, String> {
    let mut hosts = Vec::new();
    if discover::Config::is_provider_string(text) {
        let config = discover::Config::from_provider_string(text);
        let provider = config.map_err(|error| error.to_string())?.open();
        let name = provider.name();
        let found = provider.addresses().await.map_err(|error| format!("{name}: {error}"))?;
        if found.is_empty() {
            return Err(format!("{name}: no machine was found"));
        }
        for machine in found {
            hosts.push((JoinAddress { host: machine.host, port }, machine.port));
        }
    } else {
        hosts.push((JoinAddress::parse(text, port).map_err(|error| error.to_string())?, None));
    }

    let (mut located, mut problems) = (Vec::new(), Vec::new());
    for (host, gossip_port) in hosts {
        let (addresses, unresolved) = resolve(std::slice::from_ref(&host), resolver).await;
        located.extend(addresses.into_iter().map(|address| Located { address, gossip_port }));
        problems.extend(unresolved);
    }
    if located.is_empty() { Err(problems.join("; ")) } else { Ok(located) }
}

/// Socket addresses in insertion order, without duplicates.
#[derive(Debug, Default)]
struct UniqueAddresses {
    in_order: Vec<SocketAddr>,
    seen: BTreeSet<SocketAddr>,
}

impl UniqueAddresses {
    /// Adds an address. Those beyond the limit are ignored: if none of the first ten thousand can
    /// be reached, more addresses do not help.
    fn add(&mut self, address: SocketAddr) {
        if self.in_order.len() < ADDRESSES_MAX && self.seen.insert(address) {
            self.in_order.push(address);
        }
    }
}

/// How often a failed join is retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retry {
    /// The delay between two attempts. Default: 30 s.
    pub interval: Duration,
    /// The number of retries after the first attempt; `None`, the default, for no limit.
    pub retries_max: Option<u32>,
}

impl Default for Retry {
    fn default() -> Self {
        Self { interval: Duration::from_secs(30), retries_max: None }
    }
}

impl Retry {
    /// Returns the delay after `attempts` failed attempts; `None` if none is left.
    fn delay(self, attempts: u64) -> Option<Duration> {
        match self.retries_max {
            Some(max) if attempts > u64::from(max) => None,
            Some(_) | None => Some(self.interval),
        }
    }
}

/// All attempts to join have failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("max join retry exhausted, exiting")]
pub struct RetriesExhausted;

/// The sources of the addresses that an attempt tries.
pub struct Sources<'a> {
    /// The addresses named in the configuration.
    pub addresses: &'a [JoinAddress],
    /// Discovery providers, queried for each attempt.
    pub providers: &'a [Box<dyn Discover>],
    /// The gossip port of discovered machines whose provider names none.
    pub port: u16,
    /// Resolves host names.
    pub resolver: &'a dyn Resolve,
}

impl fmt::Debug for Sources<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sources")
            .field("addresses", &self.addresses)
            .field("providers", &self.providers)
            .field("port", &self.port)
            .finish_non_exhaustive()
    }
}

/// Why an attempt to join failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AttemptError<E> {
    /// The sources have no address.
    #[error("No servers to join")]
    NoServers,
    /// No address was found, and these lookups failed.
    #[error("{}", .0.join("; "))]
    NotFound(Vec<String>),
    /// No address was reached.
    #[error("{0}")]
    Unreachable(E),
}

impl Sources<'_> {
    /// Queries the providers and resolves the names.
    ///
    /// # Errors
    /// Why no address was found.
    async fn find<E>(&self) -> Result<Vec<SocketAddr>, AttemptError<E>> {
        let (mut addresses, mut problems) = (Vec::new(), Vec::new());
        for provider in self.providers {
            let name = provider.name();
            match provider.addresses().await {
                Ok(found) => {
                    tracing::info!("Discovered {} servers from {name}", found.len());
                    addresses.extend(found.into_iter().map(|it| it.or_port(self.port)));
                }
                Err(error) => {
                    tracing::error!("Unable to query {name} instances: {error}");
                    problems.push(format!("Unable to query {name} instances: {error}"));
                }
            }
        }
        addresses.extend_from_slice(self.addresses);
        let (found, unresolved) = resolve(&addresses, self.resolver).await;
        problems.extend(unresolved);
        if !found.is_empty() {
            for problem in problems {
                tracing::warn!("{problem}");
            }
            Ok(found)
        } else if problems.is_empty() {
            Err(AttemptError::NoServers)
        } else {
            Err(AttemptError::NotFound(problems))
        }
    }
}

/// Tries to join once. `join` returns how many of the addresses it reached.
///
/// # Errors
/// If no address was found or reached.
pub async fn join_once<J, F, E>(sources: &Sources<'_>, join: J) -> Result<usize, AttemptError<E>>
where
    J: FnOnce(Vec<SocketAddr>) -> F,
    F: Future<Output = Result<usize, E>>,
{
    let addresses = sources.find().await?;
    join(addresses).await.map_err(AttemptError::Unreachable)
}

/// Tries to join until it succeeds, and returns how many addresses were reached.
///
/// Each attempt queries the providers and resolves the names again, since machines come and go. The
/// future may be dropped at any time.
///
/// # Errors
/// If all permitted attempts have failed.
pub async fn retry_join<J, F, E>(
    sources: &Sources<'_>,
    retry: Retry,
    join: J,
) -> Result<usize, RetriesExhausted>
where
    J: Fn(Vec<SocketAddr>) -> F,
    F: Future<Output = Result<usize, E>>,
    E: fmt::Display,
{
    tracing::info!("Joining cluster...");
    let mut attempts = 0;
    loop {
        let error = match join_once(sources, &join).await {
            Ok(reached) => {
                tracing::info!("Join completed. Synced with {reached} initial agents");
                return Ok(reached);
            }
            Err(error) => error,
        };
        attempts += 1;
        let Some(wait) = retry.delay(attempts) else {
            tracing::error!("max join retry exhausted, exiting");
            return Err(RetriesExhausted);
        };
        let shown = gocompat::GoDuration::from(wait);
        tracing::warn!("Join failed: {}, retrying in {shown}", one_line(error));
        tokio::time::sleep(wait).await;
    }
}

/// Tries to join the WAN pool until it succeeds. There is no limit, since a datacenter works without the others.
pub async fn retry_join_wan<F: Future<Output = Result<usize, E>>, E: fmt::Display>(
    sources: &Sources<'_>,
    interval: Duration,
    join: impl Fn(Vec<SocketAddr>) -> F,
) {
    tracing::info!("Joining WAN cluster...");
    let reached = loop {
        match join_once(sources, &join).await {
            Ok(reached) => break reached,
            Err(error) => {
                let shown = gocompat::GoDuration::from(interval);
                tracing::error!("Join -wan failed: {}, retrying in {shown}", one_line(error));
            }
        }
        tokio::time::sleep(interval).await;
    };
    tracing::info!("Join -wan completed. Synced with {reached} initial agents");
}

/// Joins the lines of an error message for the log.
fn one_line(error: impl fmt::Display) -> String {
    let error = error.to_string();
    let lines = error.lines().map(str::trim).filter(|line| !line.is_empty());
    lines.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests;
