//! Where an agent looks for its servers. Requests for certificates and joins of gossip use this one list.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use agent::join::{Located, SystemResolver, look_up};
use authority::addresses::with_port;
use authority::certificates::role_name;
use authority::directory::Identity;
use authority::own_token::Reading;
use config::Settings;
use pools::join;

use super::join_token;

/// The addresses at which servers may be, in the order in which to try them.
///
/// It has what `retry_join` and the join token's file said when it was made, so make one for each attempt.
#[derive(Debug)]
pub struct Contacts {
    /// Hosts with the servers' port, and provider strings. They are looked up at each use, since they may lead to new addresses.
    servers: Vec<String>,
    /// The servers' port on the machines that a provider finds.
    server_port: u16,
    /// With the port of gossip.
    members: Vec<SocketAddr>,
    /// The ports of gossip on the known servers, or else on this agent.
    gossip_ports: BTreeSet<u16>,
}

impl Contacts {
    /// Returns these servers, and then the machines in `retry_join`.
    pub async fn new(mut servers: Vec<String>, settings: &Settings) -> Self {
        let ports = &settings.network.ports;
        let members = join::targets(settings).await;
        for member in &members {
            add(&mut servers, SocketAddr::new(member.ip(), ports.server).to_string());
        }
        Self { servers, server_port: ports.server, members, gossip_ports: [ports.serf_lan].into() }
    }

    /// Like [`new`](Self::new), with all that an agent knows: the servers that it has last seen, those of its join token as
    /// it is now, the addresses that the cluster gives out, and those of the token with which it has joined.
    pub async fn of(identity: &Identity, settings: &Settings) -> Self {
        let Some(member) = &identity.membership else {
            return Self::new(identity.contacts.clone(), settings).await;
        };
        let cluster = &member.cluster;
        let mut servers = cluster.servers.clone();
        rand::seq::SliceRandom::shuffle(&mut servers[..], &mut rand::rng());
        // The token of a datacenter's first server names those of the primary one.
        if let Reading::Token(token) = join_token::current(settings).await
            && token.server_name == role_name("server", &cluster.datacenter, &cluster.domain)
        {
            for address in &token.servers {
                add(&mut servers, address.clone());
            }
        }
        let known = cluster.servers.iter().find_map(|server| server.parse::<SocketAddr>().ok());
        let port = known.map_or(settings.network.ports.server, |server| server.port());
        for address in cluster.addresses.iter().chain(&identity.contacts) {
            add(&mut servers, with_port(address, port));
        }

        let mut contacts = Self::new(servers, settings).await;
        let seen: Vec<SocketAddr> = cluster.lan.iter().flat_map(|text| text.parse()).collect();
        if !seen.is_empty() {
            contacts.gossip_ports = seen.iter().map(SocketAddr::port).collect();
        }
        contacts.members.extend(seen);
        contacts
    }

    /// Returns where to [ask for a certificate](crate::apply::apply), as `host:port` or as provider strings.
    pub fn servers(&self) -> &[String] {
        &self.servers
    }

    /// Returns every address that the contacts have now, with the servers' port.
    pub async fn addresses(&self) -> Vec<SocketAddr> {
        let mut addresses = Vec::new();
        let mut seen = BTreeSet::new();
        for Located { address, .. } in look_up_each(&self.servers, self.server_port).await {
            if seen.insert(address) {
                addresses.push(address);
            }
        }
        addresses
    }

    /// Returns where to join the LAN pool. A host whose port of gossip is unknown gets those of the known servers.
    pub(super) async fn members(&self) -> BTreeSet<SocketAddr> {
        let mut members = BTreeSet::from_iter(self.members.iter().copied());
        for machine in look_up_each(&self.servers, self.server_port).await {
            let ip = machine.address.ip();
            if let Some(port) = machine.gossip_port {
                members.insert(SocketAddr::new(ip, port));
            } else if self.members.iter().all(|member| member.ip() != ip) {
                members.extend(self.gossip_ports.iter().map(|port| SocketAddr::new(ip, *port)));
            }
        }
        members
    }
}

/// Resolves texts of the form `host:port`.
pub(super) async fn resolve_each(hosts: &[String]) -> Vec<SocketAddr> {
    look_up_each(hosts, 0).await.iter().map(|machine| machine.address).collect()
}

/// Looks all contacts up at once, so that one without an answer hides no other.
async fn look_up_each(contacts: &[String], port: u16) -> Vec<Located> {
    let mut lookups = Vec::new();
    for contact in contacts {
        lookups.push(look_up(contact, port, &SystemResolver));
    }
    let mut machines = Vec::new();
    for found in futures::future::join_all(lookups).await {
        match found {
            Ok(found) => machines.extend(found),
            Err(cause) => tracing::debug!("cannot look for servers: {cause}"),
        }
    }
    machines
}

fn add(addresses: &mut Vec<String>, address: String) {
    if !addresses.contains(&address) {
        addresses.push(address);
    }
}

#[cfg(test)]
mod tests {
    use authority::join_token::Invitation;
    use config::settings::validate;
    use config::{Host, decode};
    use model::trust::{JoinRole, Membership, Roots};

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

    #[tokio::test]
    async fn the_token_is_read_anew_and_the_addresses_of_the_cluster_follow_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        let mut settings =
            validate(&decode(br#"{"node_name": "n"}"#).unwrap(), true, &Host::default()).unwrap();
        settings.identity.join_token_file = Some(path.clone());
        let mut member = Membership::default();
        member.cluster.servers = vec!["127.0.0.2:9300".to_owned()];
        member.cluster.addresses = vec!["127.0.0.9".to_owned()];
        let cluster = member.cluster.clone();
        let identity = Identity { membership: Some(member), ..Identity::default() };
        for host in ["127.0.0.4", "127.0.0.5"] {
            let named = [host.to_owned()];
            let token = Invitation::new(&cluster, &Roots::default(), JoinRole::Client, &named, 1);
            std::fs::write(&path, token.encode()).unwrap();
            let addresses = Contacts::of(&identity, &settings).await.addresses().await;
            let addresses = Vec::from_iter(addresses.iter().map(ToString::to_string));
            let of_token = format!("{host}:1");
            assert_eq!(addresses, ["127.0.0.2:9300", of_token.as_str(), "127.0.0.9:9300"]);
        }
    }
}
