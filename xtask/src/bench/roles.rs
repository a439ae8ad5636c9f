//! Runs the program in each of its roles, so that [`crate::layout`] can record the code that they use.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use serde_json::json;

use super::cluster::Cluster;
use super::connection::succeed;
use super::process::{Agent, free_ports};
use super::{Setup, dns, snapshots};

/// A way in which the program runs for a long time.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Role {
    Client,
    SingleServer,
    SnapshotAgent,
    ClusterServer,
    /// Servers and a client agent with encrypted gossip, services, checks and common requests.
    InUse,
}

impl Role {
    pub(crate) const ALL: [Self; 5] =
        [Self::Client, Self::SingleServer, Self::SnapshotAgent, Self::ClusterServer, Self::InUse];
}

/// Runs all roles on loopback, each with the program that `program` returns for it, and leaves them idle for a time.
pub(crate) fn run(program: impl Fn(Role) -> Result<PathBuf>, idle_time: Duration) -> Result<()> {
    let [client, single, snapshot, clustered, in_use] =
        Role::ALL.map(|role| Setup::new(program(role)?, true));
    let [client, single, snapshot, clustered, in_use] =
        [client?, single?, snapshot?, clustered?, in_use?];

    let defaults = || anyhow::Ok(json!({"log_level": "info", "ports": {"dns": free_ports(1)?[0]}}));
    let _server = Agent::start(&single, defaults()?)?;
    let cluster = Cluster::start_with(&clustered, json!({"log_level": "info"}))?;
    let _client = cluster.client_agent_with(&client, defaults()?)?;

    let encrypted = json!({"log_level": "info", "encrypt": "AAAAAAAAAAAAAAAAAAAAAA=="});
    let used_cluster = Cluster::start_with(&in_use, encrypted.clone())?;
    let used_client = used_cluster.client_agent_with(&in_use, encrypted)?;
    send_requests(used_client.address)?;
    send_requests(used_cluster.address(true)?)?;
    snapshots::run_snapshot_agent(&snapshot, &used_client)?;
    dns::few(&in_use)?;
    std::thread::sleep(idle_time);
    Ok(())
}

fn send_requests(agent: SocketAddr) -> Result<()> {
    let service = json!({"Name": "web", "Port": 80, "Tags": ["v1"], "Checks": [
        {"TTL": "10m"},
        {"TCP": agent.to_string(), "Interval": "1s"},
        {"HTTP": format!("http://{agent}/v1/status/leader"), "Interval": "1s"},
    ]});
    for (method, path, body) in [
        ("PUT", "/v1/agent/service/register", service.to_string().as_str()),
        ("PUT", "/v1/agent/check/pass/service:web:1", ""),
        ("PUT", "/v1/kv/app/key", "value"),
        ("GET", "/v1/kv/app/key", ""),
        ("GET", "/v1/kv/app?recurse", ""),
        ("DELETE", "/v1/kv/app/key", ""),
        ("GET", "/v1/catalog/services", ""),
        ("GET", "/v1/health/service/web", ""),
        ("GET", "/v1/agent/self", ""),
    ] {
        succeed(agent, method, path, body.as_bytes())?;
    }
    Ok(())
}
