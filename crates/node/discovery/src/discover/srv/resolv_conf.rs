//! The name servers and the search list of this machine. The defaults and limits are those of resolv.conf(5).

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use hickory_proto::rr::Name;

const PORT: u16 = 53;
const SERVERS_MAX: usize = 3;

/// The content of `/etc/resolv.conf`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ResolvConf {
    pub(super) servers: Vec<SocketAddr>,
    pub(super) search: Vec<String>,
    /// The number of dots from which a name is tried before the search list.
    pub(super) ndots: usize,
    /// The timeout of one query.
    pub(super) timeout: Duration,
    /// How often each server is asked.
    pub(super) attempts: usize,
}

impl ResolvConf {
    pub(super) fn read() -> Self {
        Self::parse(&std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default())
    }

    pub(super) fn parse(text: &str) -> Self {
        let (mut servers, mut search) = (Vec::new(), Vec::new());
        let (mut ndots, mut seconds, mut attempts) = (1, 5, 2);
        for line in text.lines() {
            let mut words = line.split(['#', ';']).next().unwrap_or_default().split_whitespace();
            match words.next() {
                Some("nameserver") => {
                    let ip = words.next().and_then(|word| word.parse().ok());
                    servers.extend(ip.map(|ip| SocketAddr::new(ip, PORT)));
                }
                Some("search" | "domain") => search = words.map(str::to_owned).collect(),
                Some("options") => {
                    for (name, value) in words.filter_map(|word| word.split_once(':')) {
                        match (name, value.parse::<usize>()) {
                            ("ndots", Ok(value)) => ndots = value.min(15),
                            ("timeout", Ok(value)) => seconds = value.clamp(1, 30),
                            ("attempts", Ok(value)) => attempts = value.clamp(1, 5),
                            _ => {}
                        }
                    }
                }
                _ => {}
            }
        }
        servers.truncate(SERVERS_MAX);
        if servers.is_empty() {
            servers.push((Ipv4Addr::LOCALHOST, PORT).into());
        }
        Self { servers, search, ndots, timeout: Duration::from_secs(seconds as u64), attempts }
    }

    /// Returns the absolute names to try for `name`, in order.
    pub(super) fn candidates(&self, name: &str) -> Vec<Name> {
        let mut names = vec![name.to_owned()];
        if !name.ends_with('.') {
            names.extend(self.search.iter().map(|domain| format!("{name}.{domain}")));
            if name.matches('.').count() < self.ndots {
                names.rotate_left(1);
            }
        }
        let absolute =
            |it: &String| Name::from_ascii(format!("{}.", it.trim_end_matches('.'))).ok();
        names.iter().filter_map(absolute).collect()
    }
}
