//! Where an agent looks for its servers. Requests for certificates and joins of gossip use this one list.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use agent::join::{JoinAddress, SystemResolver};
use authority::directory::Identity;
use config::Settings;
use pools::join;

/// The addresses at which servers may be, in the order in which to try them.
#[derive(Debug)]
pub struct Contacts {
    /// With the servers' port. Names are resolved at each use, since they may lead to new addresses.
    servers: Vec<String>,
    /// With the port of gossip.
    members: Vec<SocketAddr>,
    /// The ports of gossip on the known servers, or else on this agent.
    gossip_ports: BTreeSet<u16>,
}

impl Contacts {
    /// Returns these servers, and then the machines in `retry_join`.
    pub async fn new(mut servers: Vec<String>, settings: &Settings) -> Self {
        let members = join::targets(settings).await;
        for member in &members {
            add(
                &mut servers,
                SocketAddr::new(member.ip(), settings.network.ports.server).to_string(),
            );
        }
        Self { servers, members, gossip_ports: [settings.network.ports.serf_lan].into() }
    }

    /// Like [`new`](Self::new), with the servers that an agent has last seen, and then those of its join token.
    pub(super) async fn of(identity: &Identity, settings: &Settings) -> Self {
        let cluster = identity.membership.iter().map(|member| &member.cluster);
        let mut servers =
            Vec::from_iter(cluster.clone().flat_map(|cluster| cluster.servers.clone()));
        rand::seq::SliceRandom::shuffle(&mut servers[..], &mut rand::rng());
        identity.contacts.iter().for_each(|contact| add(&mut servers, contact.clone()));
        let mut contacts = Self::new(servers, settings).await;
        let seen: Vec<SocketAddr> =
            cluster.flat_map(|cluster| &cluster.lan).flat_map(|address| address.parse()).collect();
        if !seen.is_empty() {
            contacts.gossip_ports = seen.iter().map(SocketAddr::port).collect();
        }
        contacts.members.extend(seen);
        contacts
    }

    /// Returns where to ask for a certificate, as `host:port`.
    pub fn servers(&self) -> &[String] {
        &self.servers
    }

    /// Returns where to join the LAN pool. A host whose port of gossip is unknown gets those of the known servers.
    pub(super) async fn members(&self) -> BTreeSet<SocketAddr> {
        let hosts = resolve_each(&self.servers).await.into_iter();
        let unknown =
            hosts.filter(|host| self.members.iter().all(|member| member.ip() != host.ip()));
        let at_ports = |host: SocketAddr| {
            self.gossip_ports.iter().map(move |port| SocketAddr::new(host.ip(), *port))
        };
        unknown.flat_map(at_ports).chain(self.members.iter().copied()).collect()
    }
}

/// Resolves texts of the form `host:port`. Each has its own lookup, so that a name without an answer hides no other.
pub(super) async fn resolve_each(hosts: &[String]) -> Vec<SocketAddr> {
    let hosts = hosts.iter().flat_map(|host| JoinAddress::parse(host, 0));
    let lookups = hosts.map(async |host| agent::join::resolve(&[host], &SystemResolver).await.0);
    futures::future::join_all(Vec::from_iter(lookups)).await.concat()
}

fn add(addresses: &mut Vec<String>, address: String) {
    if !addresses.contains(&address) {
        addresses.push(address);
    }
}

#[cfg(test)]
mod tests {
    use config::settings::validate;
    use config::{Host, decode};
    use model::trust::Membership;

    use super::*;

    #[tokio::test]
    async fn each_contact_serves_enrollment_and_gossip() {
        let text = br#"{"node_name": "n", "retry_join": ["127.0.0.3"]}"#;
        let settings = validate(&decode(text).unwrap(), true, &Host::default()).unwrap();
        let mut member = Membership::default();
        member.cluster.servers = vec!["127.0.0.2:9300".to_owned()];
        member.cluster.lan = vec!["127.0.0.2:9301".to_owned()];
        let contacts = vec!["localhost:9300".to_owned(), "127.0.0.2:9300".to_owned()];
        let identity = Identity { membership: Some(member), contacts, ..Identity::default() };
        let contacts = Contacts::of(&identity, &settings).await;
        assert_eq!(contacts.servers(), ["127.0.0.2:9300", "localhost:9300", "127.0.0.3:8300"]);
        let members = contacts.members().await;
        let members = Vec::from_iter(
            members.iter().filter(|member| member.is_ipv4()).map(ToString::to_string),
        );
        assert_eq!(members, ["127.0.0.1:9301", "127.0.0.2:9301", "127.0.0.3:8301"]);
    }
}
