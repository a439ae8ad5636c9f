//! Three servers and client agents as production runs them: with TLS, a gossip key, and ACLs that deny by default.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::bench::Setup;
use crate::bench::by_hand::{make_certificates, tls_settings};
use crate::bench::cluster::Cluster;
use crate::bench::process::Agent;

/// The rules of the applications' token. They hide something, as real ones do.
const RULES: &str = r#"key "" { policy = "write" } key "secret/" { policy = "deny" }
    service "" { policy = "write" } service "secret" { policy = "deny" } node "" { policy = "write" }"#;

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) clients: Vec<Agent>,
}

/// For each end of a connection between members, by its two addresses: the bytes that it has received, and whether it
/// belongs to a client agent.
pub(super) struct Traffic(BTreeMap<String, (f64, bool)>);

impl Site {
    /// Starts the agents. A request without a token has the rights of an application at a client, and all at a server.
    pub(super) fn start(setup: &Setup, clients: usize) -> Result<Self> {
        Self::start_with(setup, clients, &json!({}))
    }

    /// Like [`Self::start`], with these settings of the servers' `performance`.
    pub(super) fn start_with(setup: &Setup, clients: usize, performance: &Value) -> Result<Self> {
        let certificates = tempfile::tempdir_in(&setup.scratch)?.keep();
        let folder = certificates.as_path();
        make_certificates(folder, &[])?;
        let mut servers = settings(folder, "server", "master");
        servers["acl_master_token"] = json!("master");
        servers["performance"] = performance.clone();
        let cluster = Cluster::start_with(setup, servers)?;
        let token = json!({"ID": "application", "Rules": RULES});
        cluster.leading()?.put("/v1/acl/create", token.to_string().as_bytes())?;
        let start = |number| {
            let mut client = settings(folder, "client", "application");
            client["node_name"] = json!(format!("bench-client-{number}"));
            client["behavior_version"] = json!("1.22");
            client["limits"] = json!({"http_max_conns_per_client": 10_000});
            cluster.client_agent_with(setup, client)
        };
        Ok(Self { clients: (0..clients).map(start).collect::<Result<_>>()?, cluster })
    }

    /// Returns the servers, and then the client agents.
    pub(super) fn agents(&self) -> Vec<&Agent> {
        self.cluster.servers.iter().chain(&self.clients).collect()
    }

    /// Reads the kernel's counters with `ss`.
    pub(super) fn traffic(&self) -> Result<Traffic> {
        let listed = Command::new("ss").arg("-tinpHO").output().context("running ss")?;
        let servers: Vec<String> =
            self.cluster.servers.iter().map(|it| it.inner.spec.server().to_string()).collect();
        let end = |line: &str| {
            let addresses: Vec<&str> = line.split_whitespace().skip(3).take(2).collect();
            addresses.iter().find(|address| servers.iter().any(|server| server == *address))?;
            let bytes = line.split_once("bytes_received:")?.1.split(' ').next()?.parse().ok()?;
            let is_client =
                self.clients.iter().any(|it| line.contains(&format!("pid={},", it.id())));
            Some((addresses.join(" "), (bytes, is_client)))
        };
        Ok(Traffic(String::from_utf8_lossy(&listed.stdout).lines().filter_map(end).collect()))
    }
}

impl Traffic {
    /// Returns the bytes that all members have received since then, and those that the client agents have.
    pub(super) fn since(&self, earlier: &Self) -> (f64, f64) {
        self.0.iter().fold((0.0, 0.0), |(all, clients), (name, (bytes, is_client))| {
            let more = bytes - earlier.0.get(name).map_or(0.0, |it| it.0);
            (all + more, if *is_client { clients + more } else { clients })
        })
    }
}

fn settings(folder: &Path, role: &str, token: &str) -> Value {
    let mut settings = tls_settings(folder, role);
    settings["acl_datacenter"] = json!("dc1");
    settings["acl_default_policy"] = json!("deny");
    settings["acl_token"] = json!(token);
    settings
}
