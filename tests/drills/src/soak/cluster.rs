//! The cluster of the soak, whose agents each have a network namespace.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use harness::{Agent, Cluster, ClusterConfig, Host, TIMEOUT, check_whole, retry};
use serde_json::{Value, json};

pub(super) const SERVERS: usize = 3;
pub(super) const CLIENTS: usize = 2;

/// The first server and the first client agent run from start to end, since a restart would hide their leaks.
pub(super) const LASTING: [usize; 2] = [LASTING_SERVER, SERVERS];
pub(super) const LASTING_SERVER: usize = 0;

/// The longest recovery from a fault. Gossip looks for lost members every 30 s.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

/// A retention that the backup reaches within the warm-up. The snapshots span more time than the changes, since the changes
/// would otherwise be kept from the day's first snapshot on.
const RETENTION: [&str; 3] = ["-interval=1m", "-retain=6", "-continuous-retain=3m"];

pub(super) fn form(program: &Path, hosts: Vec<Host>) -> Cluster {
    let config = ClusterConfig::servers(SERVERS)
        .clients(CLIENTS)
        .on_hosts(hosts)
        .running(vec![program.to_owned(); SERVERS + CLIENTS])
        .with_backup()
        .with_on_servers(&json!({"history": {"max_age": "5m"}}));
    let mut cluster = Cluster::form(&config);
    cluster.timeout = RECOVERY_TIMEOUT;
    cluster
}

/// Takes the recovery key off the first server, and shortens the retention.
pub(super) fn configure_backup(cluster: &Cluster) -> Result<()> {
    cluster.take_recovery_key()?;
    let words = [&["snapshot", "configure"][..], &RETENTION[..]].concat();
    cluster.agents[LASTING_SERVER].run_ok(&words)?;
    wait_until_whole(cluster)
}

/// Waits until all agents see each other, all servers are healthy voters, and the backup is up to date.
pub(super) fn wait_until_whole(cluster: &Cluster) -> Result<()> {
    poll("the cluster is whole", || check_whole(&cluster.agents))?;
    cluster.sync_backup()
}

/// Kills all agents, and returns a server that was rebuilt from their backup. Their disks stay, for the search after a failure.
pub(super) fn rebuild(cluster: &mut Cluster, visitor: Option<&mut Agent>) -> Result<Agent> {
    wait_until_whole(cluster)?;
    poll("the verdict on the backup is good", || {
        cluster.agents[LASTING_SERVER].run_ok(&["snapshot", "status"])
    })?;
    cluster.agents.iter_mut().chain(visitor).for_each(Agent::kill);
    let mut spec = cluster.agents[LASTING_SERVER].spec.clone();
    spec.settings.remove("backup");
    spec.flags = cluster.restore_flags();
    let mut server = Agent::in_dir(&cluster.directory().join("rebuilt"), spec);
    server.token = cluster.token().map(str::to_owned);
    server.try_start()?;
    server.wait_until_answers("GET", "/v1/catalog/nodes")?;
    Ok(server)
}

/// Fails if a task of the agent has panicked, which its process may survive.
pub(super) fn check_log(agent: &Agent) -> Result<()> {
    let log = std::fs::read(agent.log_file())?;
    let log = String::from_utf8_lossy(&log);
    let panic = log.lines().find(|line| line.contains("panicked"));
    ensure!(panic.is_none(), "the log of {} has {panic:?}", agent.spec.name);
    Ok(())
}

/// Repeats an attempt until it succeeds, seldom enough to be no load of its own.
pub(super) fn poll<T>(what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let pause = |_: &anyhow::Error| std::thread::sleep(Duration::from_millis(500));
    retry(RECOVERY_TIMEOUT, what, || attempt().inspect_err(pause))
}

/// Returns the keys below a prefix, with their values in Base64.
pub(super) fn values(agent: &Agent, prefix: &str) -> Result<BTreeMap<String, String>> {
    let path = format!("/v1/kv/{prefix}?recurse&consistent");
    let entries = retry(TIMEOUT, &path, || agent.try_request("GET", &path, b""))?.json();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let entries = entries.as_array().into_iter().flatten();
    Ok(entries.map(|entry| (text(&entry["Key"]), text(&entry["Value"]))).collect())
}
