//! How long servers take to found a cluster, to move a vote, and to recover from the loss of all, without a person.

use std::ops::Range;
use std::time::Instant;

use anyhow::{Result, ensure};
use harness::{Cluster, ClusterConfig, TIMEOUT, retry};
use serde_json::json;

use super::Setup;
use super::by_hand::put_acl;
use super::kv::{key, load_keys};
use super::million::SIZE;
use super::table::Measure;

const KEYS: u64 = 200_000;
const CLIENTS: usize = 250;

/// The servers by their parts. Each has its own name and address.
const FOUNDERS: Range<usize> = 0..3;
const STANDBY: usize = 3;
const REPLACEMENTS: Range<usize> = 4..7;

pub(super) fn run(setup: &Setup) -> Result<Vec<Measure>> {
    let config = ClusterConfig::servers(REPLACEMENTS.end)
        .clients(CLIENTS)
        .unattended(FOUNDERS.len())
        .running(vec![setup.program.clone(); REPLACEMENTS.end + CLIENTS])
        .below(setup.scratch.path());
    let mut cluster = Cluster::new(&config);
    for agent in &mut cluster.agents {
        agent.spec.cores = None;
    }
    let founding = found(&mut cluster)?;
    let vote = lose_voter(&mut cluster)?;
    fill(&mut cluster)?;
    let recovery = lose_all(&mut cluster)?;
    Ok(vec![
        Measure::at_most("from the third empty server to the first write", "s", founding, 3.0),
        Measure::at_most("from the kill of a voter until a standby votes", "s", vote, 20.0),
        Measure::at_most("from recovery.after until all agents are served", "s", recovery, 20.0),
    ])
}

fn found(cluster: &mut Cluster) -> Result<f64> {
    FOUNDERS.for_each(|server| cluster.start(server));
    let started = Instant::now();
    cluster.agents[FOUNDERS.start].wait_until_answers("PUT", "/v1/kv/ready")?;
    Ok(started.elapsed().as_secs_f64())
}

/// Kills the last founder. The first one has founded the cluster, and leads it.
fn lose_voter(cluster: &mut Cluster) -> Result<f64> {
    cluster.wait_for_voters(&Vec::from_iter(FOUNDERS));
    cluster.start(STANDBY);
    cluster.agents[STANDBY].wait_until_answers("GET", "/v1/agent/ready")?;
    cluster.agents[FOUNDERS.end - 1].kill();
    let killed = Instant::now();
    let standby = &cluster.agents[STANDBY];
    retry(TIMEOUT, "the standby votes", || {
        let members = standby.try_request("GET", "/v1/operator/raft/configuration", b"")?.json();
        let mut servers = members["Servers"].as_array().into_iter().flatten();
        let votes =
            servers.any(|server| server["Node"] == *standby.spec.name && server["Voter"] == true);
        ensure!(votes, "{members}");
        Ok(())
    })?;
    Ok(killed.elapsed().as_secs_f64())
}

/// Writes the keys, and starts the client agents.
fn fill(cluster: &mut Cluster) -> Result<()> {
    let first = &cluster.agents[FOUNDERS.start];
    let policy = json!({"Name": "keys", "Rules": r#"key_prefix "" { policy = "write" }"#});
    put_acl(first, "policy", &policy)?;
    let anonymous = "token/00000000-0000-0000-0000-000000000002";
    put_acl(first, anonymous, &json!({"Policies": [{"Name": "keys"}]}))?;
    load_keys(first.spec.http(), KEYS, SIZE, 5)?;
    for client in cluster.servers..cluster.agents.len() {
        cluster.start(client);
        cluster.agents[client].wait_until_answers("GET", &last_key())?;
    }
    cluster.sync_backup()
}

fn lose_all(cluster: &mut Cluster) -> Result<f64> {
    for server in cluster.running() {
        cluster.agents[server].kill();
    }
    let lost = Instant::now();
    REPLACEMENTS.for_each(|server| cluster.start(server));
    std::thread::sleep(Cluster::RECOVERY_AFTER.saturating_sub(lost.elapsed()));
    let due = Instant::now();
    let first_client = cluster.servers;
    for client in &mut cluster.agents[first_client..] {
        client.wait_until_answers("GET", &last_key())?;
    }
    Ok(due.elapsed().as_secs_f64())
}

fn last_key() -> String {
    format!("/v1/kv/{}", key(KEYS - 1))
}
