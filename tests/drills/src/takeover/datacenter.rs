//! A datacenter before its takeover: three of HashiCorp's servers with their clients, a gossip key and ACLs that deny by
//! default. For a takeover with new machines, three of ours run beside them.

use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::Result;
use harness::namespace::sh;
use harness::{Agent, Cluster};
use serde_json::{Value, json};

use super::agent::{self, call, get, wait_until_up};
use super::federation::Role;
use super::{Programs, TIMEOUT, retry, supervisor};

/// The token of requests to servers.
pub(super) const MANAGEMENT_TOKEN: &str = "00000000-0000-0000-0000-00000000aaaa";

/// The token of the new servers of a secondary datacenter, until their restart.
const INTERIM_TOKEN: &str = "00000000-0000-0000-0000-00000000cccc";

pub(super) const DATACENTER: &str = "dc1";
pub(super) const OTHER_DATACENTER: &str = "dc2";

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
const OTHER: u8 = 2;
const OLD: u8 = 11;
const NEW: u8 = 21;
const CLIENTS: u8 = 31;
const OUR_CLIENT: u8 = 131;

/// Where our servers run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// On the hosts of the old servers, under a supervisor.
    InPlace,
    NewMachines,
}

/// What varies between runs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    /// The agents have addresses of 127.32.`subnet`.0/24.
    pub(super) subnet: u8,
    pub(super) clients: u8,
    /// Whether calls between agents, and the operator's commands, need certificates.
    pub(super) has_tls: bool,
    /// Whether the clients get theirs from the servers.
    pub(super) has_auto_encrypt: bool,
    /// Whether a further client, the first of all, runs our program.
    pub(super) has_our_client: bool,
    pub(super) role: Role,
    pub(super) way: Way,
}

#[derive(Debug)]
pub(super) struct Datacenter<'a> {
    pub(super) programs: &'a Programs,
    pub(super) folder: &'a Path,
    pub(super) layout: Layout,
    /// The hosts of the old servers, which run our program after a takeover in place.
    pub(super) old: Cluster,
    /// Empty for a takeover in place.
    pub(super) new: Cluster,
    pub(super) clients: Vec<Agent>,
    /// The one server of the other datacenter.
    pub(super) other: Option<Agent>,
}

impl<'a> Datacenter<'a> {
    /// Starts all agents, and waits until they work.
    pub(super) fn start(programs: &'a Programs, folder: &'a Path, layout: Layout) -> Result<Self> {
        let mut datacenter = Self {
            programs,
            folder,
            layout,
            old: servers(folder, Vec::new()),
            new: servers(folder, Vec::new()),
            clients: vec![],
            other: None,
        };
        if layout.has_tls {
            let tls = format!("'{}' tls", programs.hashicorp.display());
            sh(&format!(
                "cd '{}'; {tls} ca create; {tls} cert create -server; {tls} cert create -client; \
                 {tls} cert create -server -dc={OTHER_DATACENTER}",
                folder.display()
            ))?;
        }
        if layout.role != Role::Alone {
            let mut other = datacenter.server_settings(OTHER_DATACENTER, &[]);
            other["bootstrap_expect"] = json!(1);
            other["retry_join_wan"] = json!([datacenter.address(OLD)]);
            datacenter.other =
                Some(datacenter.launch(&programs.hashicorp, "other", OTHER, other)?);
        }
        match layout.way {
            Way::InPlace => datacenter.start_supervised_servers()?,
            Way::NewMachines => datacenter.start_both_sides()?,
        }
        let entry = datacenter.old.agents[wait_until_formed(&datacenter.old)?].spec.http();
        let policy = json!({"Name": "application", "Rules": RULES});
        retry("a policy", || call(entry, "PUT", "/v1/acl/policy", &policy))?;
        let token = json!({"SecretID": APPLICATION_TOKEN, "Policies": [{"Name": "application"}]});
        retry("a token", || call(entry, "PUT", "/v1/acl/token", &token))?;
        datacenter.clients =
            datacenter.start_clients(&programs.ours, OUR_CLIENT, layout.has_our_client.into())?;
        let theirs = datacenter.start_clients(&programs.hashicorp, CLIENTS, layout.clients)?;
        datacenter.clients.extend(theirs);
        Ok(datacenter)
    }

    /// Starts the old servers with their default timing.
    fn start_supervised_servers(&mut self) -> Result<()> {
        let settings = self.old_settings(&[OLD, OLD + 1, OLD + 2]);
        let mut old = Vec::new();
        for number in OLD..OLD + 3 {
            let mut server =
                self.agent(&self.programs.hashicorp, "server", number, settings.clone())?;
            supervisor::supervise(&mut server)?;
            server.try_start()?;
            old.push(server);
        }
        self.old = servers(self.folder, old);
        Ok(())
    }

    fn start_both_sides(&mut self) -> Result<()> {
        // After the way back, only a client can lead them into the pool.
        let mut old = self.old_settings(&[OLD, OLD + 1, OLD + 2, CLIENTS]);
        old["performance"] = json!({"raft_multiplier": 3});
        let mut new = self.server_settings(DATACENTER, &[NEW, NEW + 1, NEW + 2]);
        new["primary_datacenter"] = json!(DATACENTER);
        new["acl"] = acl(self.first_token());
        new["acl"]["tokens"]["master"] = json!(self.first_token());
        let Programs { hashicorp, ours } = self.programs;
        let mut theirs = Vec::new();
        let mut successors = Vec::new();
        for number in 0..3 {
            theirs.push(self.launch(hashicorp, "old", OLD + number, old.clone())?);
            successors.push(self.launch(ours, "new", NEW + number, new.clone())?);
        }
        self.old = servers(self.folder, theirs);
        self.new = servers(self.folder, successors);
        wait_until_formed(&self.new).map(drop)
    }

    fn old_settings(&self, contacts: &[u8]) -> Value {
        let mut settings = self.server_settings(DATACENTER, contacts);
        settings["retry_join_wan"] =
            json!(Vec::from_iter(self.other.iter().map(|other| other.spec.address)));
        settings
    }

    /// Returns the token that manages the new servers before the takeover.
    pub(super) fn first_token(&self) -> &'static str {
        if self.layout.role == Role::Secondary { INTERIM_TOKEN } else { MANAGEMENT_TOKEN }
    }

    /// Restarts the new servers one at a time with the real primary datacenter, as the manual says.
    pub(super) fn restart_as_secondary(&mut self) -> Result<()> {
        let (real, other) = (self.server_settings(DATACENTER, &[]), self.address(OTHER));
        for server in &mut self.new.agents {
            let settings = &mut server.spec.settings;
            settings.extend(["primary_datacenter", "acl"].map(|it| (it.into(), real[it].clone())));
            settings.insert("retry_join_wan".into(), json!([other]));
            server.crash()?;
            server.try_start()?;
            // The others may have lost their interim token by now.
            let path = format!("/v1/kv/ready?consistent&token={MANAGEMENT_TOKEN}");
            retry(&server.spec.name, || get(server, &path))?;
        }
        wait_until_formed(&self.new).map(drop)
    }

    fn start_clients(&self, program: &Path, first: u8, count: u8) -> Result<Vec<Agent>> {
        let settings = self.settings(APPLICATION_TOKEN, &[OLD]);
        let launch = |number| self.launch(program, "client", number, settings.clone());
        let mut clients = (first..first + count).map(launch).collect::<Result<Vec<_>>>()?;
        for client in &mut clients {
            wait_until_up(client)?;
            retry(&client.spec.name, || {
                call(client.spec.http(), "PUT", "/v1/kv/ready", &Value::Null)
            })?;
        }
        Ok(clients)
    }

    /// Returns the address of an agent for the operator's commands.
    pub(super) fn url(&self, agent: &Agent) -> String {
        if self.layout.has_tls {
            format!("https://{}:8501", agent.spec.address)
        } else {
            agent.spec.http().to_string()
        }
    }

    fn address(&self, number: u8) -> Ipv4Addr {
        Ipv4Addr::new(127, 32, self.layout.subnet, number)
    }

    fn settings(&self, token: &str, contacts: &[u8]) -> Value {
        json!({
            "retry_join": Vec::from_iter(contacts.iter().map(|it| self.address(*it))),
            "datacenter": DATACENTER,
            "primary_datacenter": self.layout.role.primary(),
            "acl": acl(token),
            "limits": {"http_max_conns_per_client": 10_000},
        })
    }

    fn server_settings(&self, datacenter: &str, contacts: &[u8]) -> Value {
        let mut settings = self.settings(MANAGEMENT_TOKEN, contacts);
        settings["server"] = json!(true);
        settings["bootstrap_expect"] = json!(3);
        settings["datacenter"] = json!(datacenter);
        if datacenter == self.layout.role.primary() {
            settings["acl"]["tokens"]["master"] = json!(MANAGEMENT_TOKEN);
        } else {
            settings["acl"]["enable_token_replication"] = json!(true);
            settings["acl"]["tokens"]["replication"] = json!(MANAGEMENT_TOKEN);
        }
        settings
    }

    fn launch(&self, program: &Path, role: &str, number: u8, settings: Value) -> Result<Agent> {
        let mut agent = self.agent(program, role, number, settings)?;
        agent.try_start()?;
        Ok(agent)
    }

    fn agent(&self, program: &Path, role: &str, number: u8, mut settings: Value) -> Result<Agent> {
        if self.layout.has_tls {
            let is_server = settings["server"] == true;
            settings["ca_file"] = json!(self.folder.join("consul-agent-ca.pem"));
            settings["verify_outgoing"] = json!(true);
            settings["verify_server_hostname"] = json!(true);
            if self.layout.has_auto_encrypt {
                settings["auto_encrypt"] =
                    json!({if is_server { "allow_tls" } else { "tls" }: true});
            }
            if is_server || !self.layout.has_auto_encrypt {
                let kind = if is_server { "server" } else { "client" };
                let owner =
                    format!("{}-{kind}", settings["datacenter"].as_str().unwrap_or_default());
                settings["cert_file"] = json!(self.folder.join(format!("{owner}-consul-0.pem")));
                settings["key_file"] = json!(self.folder.join(format!("{owner}-consul-0-key.pem")));
                settings["ports"] = json!({"https": 8501});
                settings["verify_incoming"] = json!(true);
            }
        }
        let name = format!("{role}-{number}");
        agent::create(program, self.folder, &name, self.address(number), &settings)
    }
}

fn acl(token: &str) -> Value {
    json!({"enabled": true, "default_policy": "deny", "tokens": {"default": token, "agent": token}})
}

fn servers(folder: &Path, agents: Vec<Agent>) -> Cluster {
    let mut cluster = Cluster::of(folder, agents);
    cluster.timeout = TIMEOUT;
    cluster
}

/// Waits until all servers of a cluster vote and agree on a leader, and returns its position.
pub(super) fn wait_until_formed(cluster: &Cluster) -> Result<usize> {
    cluster.wait_until_all_vote()?;
    cluster.try_leader()
}
