//! A datacenter before its takeover: three of HashiCorp's servers with their clients, and three of ours beside them, with a
//! gossip key and ACLs that deny by default.

use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::agent::{Agent, call, items};
use super::namespace::shell;
use super::{Programs, retry};

/// The token of requests to servers.
pub(super) const MANAGEMENT_TOKEN: &str = "00000000-0000-0000-0000-00000000aaaa";

/// The token of requests to clients, and its rules.
const APPLICATION_TOKEN: &str = "00000000-0000-0000-0000-00000000bbbb";
const RULES: &str = r#"key_prefix "" { policy = "write" } key_prefix "secret/" { policy = "deny" }
    service_prefix "" { policy = "write" } node_prefix "" { policy = "write" } session_prefix "" { policy = "write" }"#;

/// The variables of the operator's commands with TLS. The files are those that HashiCorp's `consul tls` writes.
pub(super) const TLS_VARIABLES: [(&str, &str); 4] = [
    ("CONSUL_CACERT", "consul-agent-ca.pem"),
    ("CONSUL_CLIENT_CERT", "dc1-client-consul-0.pem"),
    ("CONSUL_CLIENT_KEY", "dc1-client-consul-0-key.pem"),
    ("CONSUL_TLS_SERVER_NAME", "server.dc1.consul"),
];

/// The last byte of the first address of each group of agents.
const OLD: u8 = 11;
const NEW: u8 = 21;
const CLIENTS: u8 = 31;

/// What varies between sites.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Layout {
    /// The agents have addresses of 127.32.`subnet`.0/24.
    pub(crate) subnet: u8,
    pub(crate) clients: u8,
    /// Whether calls between agents, and the operator's commands, need certificates.
    pub(crate) has_tls: bool,
}

#[derive(Debug)]
pub(crate) struct Site<'a> {
    pub(super) programs: &'a Programs,
    pub(super) folder: &'a Path,
    pub(super) layout: Layout,
    pub(crate) old: Vec<Agent>,
    pub(crate) new: Vec<Agent>,
    pub(crate) clients: Vec<Agent>,
}

impl<'a> Site<'a> {
    /// Starts all agents, and waits until they work.
    pub(crate) fn start(programs: &'a Programs, folder: &'a Path, layout: Layout) -> Result<Self> {
        let mut site = Self { programs, folder, layout, old: vec![], new: vec![], clients: vec![] };
        if layout.has_tls {
            let tls = format!("'{}' tls", programs.hashicorp.display());
            shell(&format!(
                "cd '{}'; {tls} ca create; {tls} cert create -server; {tls} cert create -client",
                folder.display()
            ))?;
        }
        for number in 0..3 {
            // After the way back, only a client can lead them into the pool.
            let mut old = site.settings(MANAGEMENT_TOKEN, &[OLD, OLD + 1, OLD + 2, CLIENTS]);
            let mut new = site.settings(MANAGEMENT_TOKEN, &[NEW, NEW + 1, NEW + 2]);
            for server in [&mut old, &mut new] {
                server["server"] = json!(true);
                server["bootstrap_expect"] = json!(3);
                server["acl"]["tokens"]["master"] = json!(MANAGEMENT_TOKEN);
            }
            old["performance"] = json!({"raft_multiplier": 3});
            new["behavior_version"] = json!("1.22");
            site.old.push(site.launch(&programs.hashicorp, "old", OLD + number, old)?);
            site.new.push(site.launch(&programs.ours, "new", NEW + number, new)?);
        }
        leader(&site.new)?;
        let entry = site.old[leader(&site.old)?].http();
        let policy = json!({"Name": "application", "Rules": RULES});
        retry("a policy", || call(entry, "PUT", "/v1/acl/policy", &policy))?;
        let token = json!({"SecretID": APPLICATION_TOKEN, "Policies": [{"Name": "application"}]});
        retry("a token", || call(entry, "PUT", "/v1/acl/token", &token))?;
        site.clients =
            site.start_clients(&programs.hashicorp, CLIENTS, layout.clients, OLD, json!({}))?;
        Ok(site)
    }

    /// Starts client agents of ours, after the takeover.
    pub(crate) fn start_our_clients(&self, count: u8) -> Result<Vec<Agent>> {
        let settings = json!({"behavior_version": "1.22"});
        self.start_clients(&self.programs.ours, CLIENTS + 100, count, NEW, settings)
    }

    fn start_clients(
        &self,
        program: &Path,
        first: u8,
        count: u8,
        server: u8,
        mut settings: Value,
    ) -> Result<Vec<Agent>> {
        let shared = self.settings(APPLICATION_TOKEN, &[server]);
        for (name, value) in shared.as_object().into_iter().flatten() {
            settings[name] = value.clone();
        }
        let launch = |number| self.launch(program, "client", number, settings.clone());
        let mut clients = (first..first + count).map(launch).collect::<Result<Vec<_>>>()?;
        for client in &mut clients {
            client.wait_until_up()?;
            retry(&client.name, || call(client.http(), "PUT", "/v1/kv/ready", &Value::Null))?;
        }
        Ok(clients)
    }

    /// Returns the address of an agent for the operator's commands.
    pub(super) fn url(&self, agent: &Agent) -> String {
        if self.layout.has_tls {
            format!("https://{}:8501", agent.ip)
        } else {
            agent.http().to_string()
        }
    }

    fn address(&self, number: u8) -> Ipv4Addr {
        Ipv4Addr::new(127, 32, self.layout.subnet, number)
    }

    fn settings(&self, token: &str, contacts: &[u8]) -> Value {
        json!({
            "retry_join": Vec::from_iter(contacts.iter().map(|it| self.address(*it))),
            "primary_datacenter": "dc1",
            "acl": {"enabled": true, "default_policy": "deny", "tokens": {"default": token, "agent": token}},
            "limits": {"http_max_conns_per_client": 10_000},
        })
    }

    fn launch(&self, program: &Path, role: &str, number: u8, mut settings: Value) -> Result<Agent> {
        if self.layout.has_tls {
            let kind = if settings["server"] == true { "server" } else { "client" };
            settings["ca_file"] = json!(self.folder.join("consul-agent-ca.pem"));
            settings["cert_file"] = json!(self.folder.join(format!("dc1-{kind}-consul-0.pem")));
            settings["key_file"] = json!(self.folder.join(format!("dc1-{kind}-consul-0-key.pem")));
            settings["ports"] = json!({"https": 8501});
            for name in ["verify_incoming", "verify_outgoing", "verify_server_hostname"] {
                settings[name] = json!(true);
            }
        }
        let name = format!("{role}-{number}");
        let mut agent = Agent::new(program, self.folder, name, self.address(number), settings)?;
        agent.start()?;
        Ok(agent)
    }
}

/// Waits until all of these servers are voters and name the same leader, and returns its position.
pub(crate) fn leader(servers: &[Agent]) -> Result<usize> {
    retry("a leader of all servers", || {
        let raft = servers[0].get("/v1/operator/raft/configuration")?;
        let voters =
            Vec::from_iter(items(&raft["Servers"]).iter().filter(|it| it["Voter"] == true));
        ensure!(voters.len() == servers.len(), "the servers are {raft}");
        let leader = voters.iter().find(|it| it["Leader"] == true).context("none leads")?;
        for server in servers {
            let named = server.get("/v1/status/leader")?;
            ensure!(named == leader["Address"], "{} follows {named}", server.name);
        }
        servers.iter().position(|it| leader["Node"] == *it.name).context("another server leads")
    })
}
