//! The addresses of the servers, in `-address`, in tokens and in `retry_join`.

use std::collections::BTreeSet;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::time::Duration;

use agent::join::{JoinAddress, JoinHost};
use anyhow::{Result, bail, ensure};
use authority::addresses::is_provider;
use authority::directory::Identity;
use config::Settings;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::time::timeout;
use wording::labeled;

use crate::flags::{Parsed, flags};
use crate::http;

flags! {
    /// The flag that names the servers.
    pub(super) struct AddressFlag {
        /// Name or IP address of a server, this one included. Agents find their servers by these, also after a rebuild.
        address: Vec<String> as "host",
    }
}

/// How long a server has to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// Returns the hosts of `-address`.
pub(super) fn from_flags(parsed: &Parsed) -> Result<Vec<String>> {
    let hosts = AddressFlag::read(parsed).address;
    for host in &hosts {
        let is_name = !host.is_empty()
            && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        ensure!(
            is_name || host.parse::<IpAddr>().is_ok(),
            labeled!("-address={host:?} is no name and no IP address")
        );
    }
    Ok(distinct(hosts))
}

/// Removes repetitions, and keeps the order.
pub(super) fn distinct(mut texts: Vec<String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    texts.retain(|text| seen.insert(text.clone()));
    texts
}

/// Returns the addresses that the cluster gives out, or else the names of a rebuilt cluster's lost servers.
///
/// They are for `retry_join`, where a port would be that of gossip, and so have none.
pub(super) fn recorded(identity: &Identity) -> Vec<String> {
    let recorded = identity.membership.iter().flat_map(|member| &member.cluster.addresses);
    let without_port = |address: &String| host_of(address).unwrap_or_else(|| address.clone());
    let targets = distinct(recorded.map(without_port).collect());
    if targets.is_empty() { hosts(&identity.contacts) } else { targets }
}

/// Returns the names among texts of the form `host:port`, or without any the IP addresses.
pub(super) fn hosts(servers: &[String]) -> Vec<String> {
    let hosts = servers.iter().filter_map(|server| host_of(server));
    let (ips, names): (Vec<_>, Vec<_>) = hosts.partition(|host| host.parse::<IpAddr>().is_ok());
    distinct(if names.is_empty() { ips } else { names })
}

fn host_of(address: &str) -> Option<String> {
    Some(match JoinAddress::parse(address, 0).ok()?.host {
        JoinHost::Ip(ip) => ip.to_string(),
        JoinHost::Name(name) => name,
    })
}

/// Fails if this is a name that doesn't resolve.
pub(super) fn resolve(host: &str) -> Result<()> {
    ensure!(
        is_provider(host) || (host, 0).to_socket_addrs().is_ok(),
        labeled!(
            "the name {host} doesn't resolve; every machine must find the servers by their names"
        )
    );
    Ok(())
}

/// Fails unless a server accepts a connection. Like the agent, it tries those of the token and those of `retry_join`.
pub(super) fn reach(of_token: &[String], settings: &Settings) -> Result<()> {
    let gossip = &settings.gossip;
    // Only the agent can ask a cloud, since the credentials are the service's.
    if gossip.discovery.is_some()
        || !gossip.lan.providers.is_empty()
        || of_token.iter().any(|address| is_provider(address))
    {
        return Ok(());
    }
    let mut servers = BTreeSet::from_iter(of_token.iter().cloned());
    for member in &gossip.lan.retry_join {
        let server = JoinAddress { host: member.host.clone(), port: settings.network.ports.server };
        servers.insert(server.to_string());
    }
    http::block_on(async {
        let mut attempts = FuturesUnordered::from_iter(servers.into_iter().map(connect));
        let mut causes = Vec::new();
        while let Some(attempt) = attempts.next().await {
            let Err(cause) = attempt else { return Ok(()) };
            causes.push(cause);
        }
        bail!(labeled!(
            "no server can be reached; start the first one, and open its port. {}",
            causes.join("; ")
        ))
    })
}

async fn connect(server: String) -> Result<(), String> {
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(&server)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(format!("{server}: {}", gocompat::reason(&error))),
        Err(_) => Err(format!("{server}: no response")),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use config::Host;
    use model::trust::Membership;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_server_of_retry_join_suffices() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = server.local_addr().unwrap().port();
        for (retry_join, is_reached) in [(json!([]), false), (json!(["127.0.0.1"]), true)] {
            let file =
                json!({"node_name": "n", "retry_join": retry_join, "ports": {"server": port}});
            let document = config::decode(file.to_string().as_bytes()).unwrap();
            let settings = config::settings::validate(&document, true, &Host::default()).unwrap();
            assert_eq!(reach(&[], &settings).is_ok(), is_reached, "{file}");
        }
    }

    #[test]
    fn retry_join_gets_no_port_of_a_server() {
        let cloud = "provider=aws tag_key=aws:role tag_value=consul";
        let mut member = Membership::default();
        member.cluster.addresses = ["s1:8300", "s1", "[::1]:8300", cloud].map(str::to_owned).into();
        let identity = Identity { membership: Some(member), ..Identity::default() };
        assert_eq!(recorded(&identity), ["s1", "::1", cloud]);
    }
}
