//! Counts connections, descriptors and requests. The kernel's tables are the source, so requests pay nothing for it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr};

use agent::Agent;
use config::{Listener, Settings};
use doctor::facts::{Limit, Load, Observed};

use super::timeout::{bounded, on_thread};

/// The state of an open connection in `/proc/net/tcp`.
const ESTABLISHED: &str = "01";

/// The listeners of the HTTP API, and their limits.
#[derive(Debug, Clone)]
pub struct Limits {
    listeners: Vec<SocketAddr>,
    http: http_server::Config,
}

impl Limits {
    /// Returns the configured listeners, with the limits in effect.
    pub fn new(settings: &Settings, http: &http_server::Config) -> Self {
        let listeners = settings.network.http.iter().chain(&settings.network.https);
        let listeners = listeners.filter_map(|listener| match listener {
            Listener::Tcp(address) => Some(*address),
            Listener::Unix(_) => None,
        });
        Self { listeners: listeners.collect(), http: http.clone() }
    }
}

pub(super) async fn collect(agent: Agent, limits: Limits) -> Observed<Load> {
    if !cfg!(target_os = "linux") {
        return Err("only Linux lists connections and descriptors in /proc".to_owned());
    }
    let load = bounded(on_thread(move || measure(&agent, &limits))).await;
    load.map_err(|error| format!("reading /proc: {error}"))
}

fn measure(agent: &Agent, Limits { listeners, http }: &Limits) -> io::Result<Load> {
    let clients = clients(listeners)?;
    let limit = |resource, setting, used: u64, max: usize| Limit {
        resource,
        setting,
        used,
        max: max as u64,
    };
    let descriptors = fs::read_dir("/proc/self/fd")?.count() as u64;
    let mut limits =
        vec![limit("file descriptors", "LimitNOFILE", descriptors, http.descriptors_max)];
    if http.connections_max < http.descriptors_max {
        let used = clients.values().sum();
        limits.push(limit(
            "HTTP connections",
            "http_config.max_connections",
            used,
            http.connections_max,
        ));
    }
    let limited = clients.iter().filter_map(|(client, used)| Some((used, http.limit_of(*client)?)));
    if let Some((used, max)) = limited.max() {
        limits.push(limit(
            "connections of one client",
            "limits.http_max_conns_per_client",
            *used,
            max,
        ));
    }
    let samples = agent.metrics().snapshot().samples;
    let endpoints = samples.iter().filter_map(|sample| {
        let (method, path) = sample.name.split_once(".http.")?.1.split_once('.')?;
        Some((format!("{method} /{}", path.trim_end_matches('_').replace('.', "/")), sample.count))
    });
    let clients = clients.iter().map(|(ip, count)| (ip.to_string(), *count)).collect();
    Ok(Load { limits, clients, endpoints: endpoints.collect() })
}

/// Counts the connections to these listeners by remote address.
fn clients(listeners: &[SocketAddr]) -> io::Result<BTreeMap<IpAddr, u64>> {
    let mut counts = BTreeMap::new();
    // The second table is missing if IPv6 is disabled.
    for table in [File::open("/proc/net/tcp")?].into_iter().chain(File::open("/proc/net/tcp6")) {
        for line in BufReader::new(table).lines() {
            let Some((local, remote)) = parse_connection(&line?) else { continue };
            let accepts = |listener: &SocketAddr| {
                *listener == local
                    || (listener.ip().is_unspecified() && listener.port() == local.port())
            };
            if listeners.iter().any(accepts) {
                *counts.entry(remote.ip()).or_default() += 1;
            }
        }
    }
    Ok(counts)
}

fn parse_connection(line: &str) -> Option<(SocketAddr, SocketAddr)> {
    let mut fields = line.split_whitespace().skip(1);
    let ends = (parse_address(fields.next()?)?, parse_address(fields.next()?)?);
    (fields.next()? == ESTABLISHED).then_some(ends)
}

/// Parses hexadecimal 32-bit words in the machine's byte order, and a port.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..words.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(words.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(v4) => IpAddr::from(v4),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}
