//! Finds the plan of a takeover that has begun, or makes one.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use client::{Client, QueryOptions};
use futures::future::join_all;
use serde_json::Value;
use takeover::{Plan, Server, Servers, names};
use tokio::time::timeout;

use super::freeze::{self, refusal, stale};
use super::hosts::{Hosts, Script};
use super::journal::Journal;
use super::observe::{self, ANSWER_TIMEOUT_MAX, Sides, plan_of};
use super::preflight::{self, Checked};
use crate::command::snapshot::printable;
use crate::console::Console;

/// Returns the id of an attempt.
pub(super) fn new_id() -> String {
    format!("{:016x}", rand::random::<u64>())
}

/// Whether a plan is about one of these servers. Names and addresses alone recur in other clusters.
pub(super) fn is_about(plan: &Plan, servers: &[Server]) -> bool {
    plan.servers.all().any(|old| servers.iter().any(|it| it.id == old.id))
}

/// Returns the plan of a takeover in place: the directory's, or that of a server that is replaced already.
///
/// With the directory's plan, the agent at `-http-addr` may be down.
pub(super) async fn find_in_place(
    own: Option<Plan>,
    journal: &Journal,
    sides: &mut Sides<'_>,
    console: &mut Console<'_>,
) -> Result<Option<Plan>> {
    let shared = match timeout(ANSWER_TIMEOUT_MAX, sides.named.takeover(&stale())).await {
        Ok(Ok(status)) => Some(plan_of(&status)?.filter(|it| it.is_in_place).context(
            "Error: -http-addr names an agent of ours whose servers have not taken over in place",
        )?),
        Ok(Err(client::Error::Unexpected { code: 404, .. })) => None,
        _ if own.is_some() => return Ok(own),
        Ok(Err(error)) => return Err(refusal(error, "the server", "-token-file")),
        Err(_) => bail!("Error: the server at -http-addr doesn't answer; name another one"),
    };
    let servers = match &shared {
        Some(shared) => shared.servers.all().cloned().collect(),
        None => match freeze::peers(&sides.named).await {
            Ok(peers) => peers,
            Err(_) if own.is_some() => return Ok(own),
            Err(error) => return Err(refusal(error, "the server", "-token-file")),
        },
    };
    if let Some(own) = own {
        // One of HashiCorp's servers that has just started empty lists none.
        if servers.is_empty() || is_about(&own, &servers) {
            return Ok(Some(own));
        }
        return Err(journal.is_for_another(&own, "-http-addr names a server of another cluster"));
    }
    if shared.is_some() {
        return Ok(shared.map(without_snapshot));
    }
    let clients = servers.iter().map(|it| sides.host(it, console)).collect::<Result<Vec<_>>>()?;
    let options = stale();
    let copies = clients.iter().map(|it| timeout(ANSWER_TIMEOUT_MAX, it.takeover(&options)));
    let copies = join_all(copies).await.into_iter().flatten().flatten();
    let mut plans = copies.filter_map(|it| plan_of(&it).transpose());
    Ok(plans.next().transpose()?.filter(|it| it.is_in_place).map(without_snapshot))
}

/// Returns the plan that the new servers have, after a check that they belong to the directory's.
///
/// With the directory's plan they may be down, which the next step notices.
pub(super) async fn find_shared(
    own: Option<&Plan>,
    journal: &Journal,
    sides: &mut Sides<'_>,
) -> Result<Option<Plan>> {
    let status = timeout(ANSWER_TIMEOUT_MAX, sides.status()).await.ok().and_then(Result::ok);
    let Some(status) = status else { return Ok(None) };
    let shared = plan_of(&status)?.map(without_snapshot);
    let Some(own) = own else { return Ok(shared) };
    if let Ok((_, datacenter)) = sides.named.agent_node_and_datacenter().await {
        journal.check_datacenter(own, &datacenter)?;
    }
    if let Some(shared) = &shared
        && shared.id != own.id
        && !is_about(own, &Vec::from_iter(shared.servers.all().cloned()))
    {
        let why = format!("the new servers have that from {}", names(shared.servers.all()));
        return Err(journal.is_for_another(own, why));
    }
    Ok(shared)
}

/// Returns another machine's plan as one for this directory.
fn without_snapshot(plan: Plan) -> Plan {
    Plan { snapshot_index: 0, ..plan }
}

/// Runs the checks of a takeover, and returns them with a new plan. `from` is the address that the operator has named.
pub(super) async fn check(
    from: &str,
    sides: &mut Sides<'_>,
    hosts: &Hosts,
    console: &mut Console<'_>,
) -> Result<(Plan, Checked)> {
    let mut plan = Plan {
        id: new_id(),
        is_in_place: hosts.flags.in_place,
        from: from.to_owned(),
        ..Plan::default()
    };
    let checked = match sides.from.clone() {
        Some(old) => {
            let checked = preflight::new_machines(&old, &sides.named).await?;
            plan.servers = read_servers(&old, "-from-token-file", false).await?;
            checked
        }
        None => {
            plan.servers = read_servers(&sides.named, "-token-file", true).await?;
            let clients = plan.servers.all().map(|it| sides.host(it, console));
            let clients = clients.collect::<Result<Vec<_>>>()?;
            let named = Vec::from_iter(plan.servers.all().map(|it| &*it.name).zip(&clients));
            preflight::in_place(&sides.old_leader(&plan, console)?, &named).await?
        }
    };
    // Read after the checks, which take a while with a large state.
    let leader = sides.old_leader(&plan, console)?;
    let log = observe::log_of(&leader).await.context("Error asking the old leader")?;
    let name = printable(&plan.servers.leader.name);
    match (log.is_leader, plan.is_in_place) {
        (true, _) => plan.servers.term = log.term,
        (false, true) => bail!("Error: {name} has just lost its leadership; repeat this command"),
        (false, false) => {
            bail!("Error: that server is not the leader; name the HTTP address of {name}")
        }
    }
    plan.data_dirs = data_dirs(&plan, &leader, sides, hosts, console).await?;
    let servers = Vec::from_iter(plan.servers.all().cloned());
    if hosts.can_run() {
        hosts.run(&plan, &servers, Script::Probe).await?;
    }
    plan.datacenter.clone_from(&checked.datacenter);
    plan.primary.clone_from(&checked.primary);
    plan.lan.clone_from(&checked.lan);
    plan.wan.clone_from(&checked.wan);
    plan.release.clone_from(&checked.release);
    plan.autopilot = checked.autopilot.as_ref().map(|it| serde_json::json!(it));
    Ok((plan, checked))
}

/// Reads the old servers, and checks that a freeze can be verified from this machine.
async fn read_servers(agent: &Client, token_flag: &str, is_in_place: bool) -> Result<Servers> {
    let raft = agent.raft_configuration(&QueryOptions::default()).await;
    let peers = raft.map_err(|it| refusal(it, "the old servers", token_flag))?.servers;
    let leader =
        peers.iter().find(|it| it.leader).context("Error: the old servers have no leader")?;
    let followers = Vec::from_iter(peers.iter().filter(|it| !it.leader).map(freeze::server));
    let voters = peers.iter().filter(|it| it.voter).count();
    if is_in_place {
        let others = Vec::from_iter(peers.iter().filter(|it| !it.voter).map(freeze::server));
        ensure!(
            others.is_empty(),
            "Error: these servers have no vote, and could get one during the takeover: {}. Wait until they have one, or remove them",
            names(&others)
        );
        ensure!(
            voters >= 3,
            "Error: a takeover in place needs three voters, and there are {voters}; add servers first, or use new machines"
        );
    }
    ensure!(
        voters >= 2,
        "Error: a single voter can't be frozen; add servers first, or stop the writers and move a snapshot"
    );
    let running = observe::running(&followers, &[]).await;
    let silent = Vec::from_iter(followers.iter().filter(|it| !running.contains(it)));
    ensure!(
        silent.is_empty(),
        "Error: no connection to {}. This machine must reach all servers, to see them stop; start them, or remove them from Raft while there is a quorum",
        names(silent)
    );
    Ok(Servers { leader: freeze::server(leader), followers, ..Servers::default() })
}

/// Returns the data directories that the old servers name. With new machines, only the leader's HTTP port must be reachable.
async fn data_dirs(
    plan: &Plan,
    leader: &Client,
    sides: &mut Sides<'_>,
    hosts: &Hosts,
    console: &mut Console<'_>,
) -> Result<BTreeMap<String, String>> {
    let mut agents = vec![(&plan.servers.leader, leader.clone())];
    // Also without -run-on, which a repetition may have when these servers can't be asked any more.
    let followers = plan.servers.followers.iter();
    agents.extend(followers.filter_map(|it| Some((it, sides.host(it, console).ok()?))));
    let dirs = join_all(agents.iter().map(|(server, client)| data_dir(server, client))).await;
    let dirs = BTreeMap::from_iter(dirs.into_iter().flatten());
    if plan.is_in_place
        && hosts.flags.data_dir.is_empty()
        && let Some(server) = plan.servers.all().find(|it| !dirs.contains_key(&it.id))
    {
        bail!("Error: {} doesn't tell its data directory; name it with -data-dir", names([server]));
    }
    Ok(dirs)
}

/// Returns a server's id and its data directory, if the agent is that server.
async fn data_dir(server: &Server, agent: &Client) -> Option<(String, String)> {
    let own =
        timeout(ANSWER_TIMEOUT_MAX, agent.document("/v1/agent/self", &[])).await.ok()?.ok()?;
    let own: Value = serde_json::from_slice(&own).ok()?;
    let dir = ["DebugConfig", "Config"].into_iter().find_map(|it| own[it]["DataDir"].as_str())?;
    (own["Config"]["NodeName"] == *server.name && !dir.is_empty())
        .then(|| (server.id.clone(), dir.to_owned()))
}
