//! Requests between a cluster that is partly upgraded and another datacenter.

use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::json;

use super::{Agent, Cluster, Release, TIMEOUT, get_json};
use crate::bench::connection::succeed;

/// The first release whose agents reach other datacenters.
pub(super) const WAN_SINCE: Release = [0, 2];

/// Joins a datacenter of one new server at 127.0.0.`number`, writes and reads in both directions, and lets it leave.
pub(super) fn federate(cluster: &Cluster<'_>, folder: &Path, number: u8) -> Result<()> {
    let datacenter = format!("dc{number}");
    println!("writing and reading between dc1 and {datacenter}");
    let old_has_wan = cluster.old_release >= WAN_SINCE;
    let with_wan = || cluster.agents.iter().filter(|agent| agent.is_new || old_has_wan);
    let servers = || with_wan().filter(|agent| agent.spec.is_server);
    let settings = json!({
        "server": true,
        "bootstrap": true,
        "datacenter": datacenter,
        "start_join_wan": Vec::from_iter(servers().map(|server| server.spec.address)),
        "leave_on_terminate": true,
    });
    let mut remote = Agent::new(folder, number, &settings);
    remote.start(cluster.new, true)?;
    wait_for_datacenters(&remote, 2)?;
    servers().try_for_each(|server| wait_for_datacenters(server, 2))?;
    write_and_read(&remote, "dc1")?;
    with_wan().try_for_each(|agent| write_and_read(agent, &datacenter))?;
    remote.stop()?;
    servers().try_for_each(|server| wait_for_datacenters(server, 1))
}

fn wait_for_datacenters(server: &Agent, count: usize) -> Result<()> {
    harness::retry(TIMEOUT, &format!("{} lists {count} datacenters", server.spec.name), || {
        let listed = get_json(server, "/v1/catalog/datacenters")?;
        ensure!(listed.as_array().is_some_and(|names| names.len() == count), "{listed}");
        Ok(())
    })
}

fn write_and_read(agent: &Agent, datacenter: &str) -> Result<()> {
    let path = format!("/v1/kv/remote?raw&dc={datacenter}");
    succeed(agent.http(), "PUT", &path, agent.spec.name.as_bytes())?;
    let value = succeed(agent.http(), "GET", &path, b"")?.into_body()?;
    ensure!(
        value == agent.spec.name.as_bytes(),
        "{} doesn't read its write to {datacenter}",
        agent.spec.name
    );
    Ok(())
}
