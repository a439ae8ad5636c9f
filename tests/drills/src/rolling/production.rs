//! Upgrades a cluster that the old program has made with `-init` and join tokens, and downgrades all of it again.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, anyhow, ensure};
use harness::http::request;
use harness::{Cluster, ClusterConfig, retry};

use super::{Release, TIMEOUT, age, count_lost, write};

/// The first release with `-init`.
pub(super) const SINCE: Release = [0, 4];

const SERVERS: usize = 3;
const CLIENTS: usize = 2;

/// Takes every agent to the new program and back, under writes through a client agent.
pub(super) fn there_and_back(old: &Path, new: &Path) -> Result<()> {
    let programs = vec![old.to_owned(); SERVERS + CLIENTS];
    let mut cluster =
        Cluster::form(&ClusterConfig::servers(SERVERS).clients(CLIENTS).running(programs));
    println!("a cluster from -init runs the old program");
    let stop = Arc::new(AtomicBool::new(false));
    let token = cluster.token().unwrap_or_default().to_owned();
    let writer = write(cluster.addresses()[SERVERS], token, Arc::clone(&stop));
    move_to(&mut cluster, new, true)?;
    move_to(&mut cluster, old, false)?;
    stop.store(true, Ordering::Relaxed);
    let (acknowledged, failed) = writer.join().map_err(|_| anyhow!("the writer panicked"))?;
    cluster.wait_for_convergence();
    for agent in &cluster.agents {
        let lost = count_lost(agent, &acknowledged)?;
        ensure!(lost == 0, "{} lacks {lost} writes", agent.spec.name);
    }
    ensure!(!acknowledged.is_empty(), "no write was acknowledged");
    println!(
        "{} writes acknowledged, {failed} failed while agents restarted, 0 lost",
        acknowledged.len()
    );
    Ok(())
}

/// Restarts each agent with a program. After each server, and so in every mix, a new agent of that program joins.
fn move_to(cluster: &mut Cluster, program: &Path, is_new: bool) -> Result<()> {
    for at in 0..cluster.agents.len() {
        let agent = &mut cluster.agents[at];
        println!("restarting {} with the {} program", agent.spec.name, age(is_new));
        agent.stop()?;
        agent.spec.program = program.to_owned();
        cluster.start(at);
        wait_until_whole(cluster, at)?;
        if at < SERVERS {
            let joiner =
                cluster.add(&format!("{}-{at}", age(is_new)), false, &serde_json::json!({}));
            cluster.agents[joiner].spec.program = program.to_owned();
            cluster.start(joiner);
            wait_until_whole(cluster, joiner)?;
        }
    }
    Ok(())
}

/// Waits until all agents are members, all servers vote, and the agent at `at` writes, but only with a token.
fn wait_until_whole(cluster: &mut Cluster, at: usize) -> Result<()> {
    cluster.agents[at].wait_until_answers("PUT", "/v1/kv/ready")?;
    cluster.wait_for_members(cluster.agents.len());
    cluster.wait_for_voters(&Vec::from_iter(0..SERVERS));
    let agent = &cluster.agents[at];
    let status = request(agent.spec.http(), "PUT", "/v1/kv/ready", b"", TIMEOUT)?.status;
    ensure!(status == 403, "{} answers {status} to a write without a token", agent.spec.name);
    retry(TIMEOUT, "history has the write", || {
        let changes = agent.try_request("GET", "/v1/history/changes?name=ready", b"")?.json();
        ensure!(changes["Changes"][0].is_object(), "{changes}");
        Ok(())
    })
}
