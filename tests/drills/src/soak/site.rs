//! The agents of the soak, each in a network namespace, and the directory of their backup.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::namespace::{Router, sh};
use harness::{
    Agent, AgentSpec, Cluster, ClusterConfig, Host, Ports, TIMEOUT, check_whole, leader_of, retry,
};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(super) const SERVERS: usize = 3;
pub(super) const CLIENTS: usize = 2;

/// The first server and the first client agent run from start to end, since a restart would hide their leaks.
pub(super) const LASTING: [usize; 2] = [0, SERVERS];

/// The addresses of all agents.
pub(super) const NETWORK: &str = "10.40.0.0/24";

/// The longest recovery from a fault. Gossip looks for lost members every 30 s.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

/// A retention that the backup reaches within the warm-up. The snapshots span more time than the changes, since the changes
/// would otherwise be kept from the day's first snapshot on.
const RETENTION: [&str; 3] = ["-interval=1m", "-retain=6", "-continuous-retain=3m"];

/// The directory of the backup, within the scratch directory.
const STORE: &str = "share/store";

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) router: Router,
    /// A client agent that leaves after a minute, and whose successor has another name.
    visitor: Option<Agent>,
    visitor_host: Host,
    scratch: TempDir,
}

impl Site {
    pub(super) fn start(program: &Path) -> Result<Self> {
        let (router, scratch) = (Router::start()?, TempDir::with_prefix("soak-")?);
        let store = scratch.path().join(STORE);
        std::fs::create_dir_all(&store)?;
        let hosts = (1..=SERVERS + CLIENTS).map(|number| add_host(&router, number));
        let config = ClusterConfig::servers(SERVERS)
            .clients(CLIENTS)
            .on_hosts(hosts.collect::<Result<_>>()?)
            .running(vec![program.to_owned(); SERVERS + CLIENTS])
            .with_on_servers(&json!({"backup": {"stores": [store]}, "history": {"max_age": "5m"}}));
        let cluster = Cluster::form(&config);
        let visitor_host = add_host(&router, SERVERS + CLIENTS + 1)?;
        Ok(Self { cluster, router, visitor: None, visitor_host, scratch })
    }

    pub(super) fn lasting_server(&self) -> &Agent {
        &self.cluster.agents[LASTING[0]]
    }

    pub(super) fn store(&self) -> PathBuf {
        self.scratch.path().join(STORE)
    }

    /// Makes each access to the store fail for a while, by covering it with a link to itself.
    ///
    /// An empty directory would be another fault: the servers would report for ten minutes that objects were removed.
    pub(super) fn hide_store(&self, length: Duration) -> Result<()> {
        let enter = format!("cd '{}'", self.scratch.path().display());
        sh(&format!("{enter}; mkdir -p loop; ln -sfn store loop/store; mount --bind loop share"))?;
        std::thread::sleep(length);
        sh(&format!("{enter}; umount --lazy share"))
    }

    fn recovery_key(&self) -> PathBuf {
        self.scratch.path().join("recovery.key")
    }

    /// Takes the recovery key off the first server, and shortens the retention.
    pub(super) fn configure_backup(&self) -> Result<()> {
        std::fs::rename(self.lasting_server().data_dir().join("recovery.key"), self.recovery_key())
            .context("moving recovery.key")?;
        self.lasting_server().run_ok(&[&["snapshot", "configure"][..], &RETENTION[..]].concat())?;
        self.wait_until_whole()
    }

    /// Sends a request with the management token to the first server, until it succeeds.
    pub(super) fn put(&self, path: &str, body: &Value) -> Result<Value> {
        let body = body.to_string();
        let send = || self.lasting_server().try_request("PUT", path, body.as_bytes());
        Ok(poll(path, send)?.json())
    }

    pub(super) fn leader(&self) -> Result<usize> {
        poll("the servers agree on a leader", || leader_of(self.cluster.agents[..SERVERS].iter()))
    }

    /// Waits until all agents see each other, all servers are healthy voters, and the backup is up to date.
    pub(super) fn wait_until_whole(&self) -> Result<()> {
        poll("the cluster is whole", || check_whole(&self.cluster.agents))?;
        poll("the backup has all writes", || {
            self.lasting_server().run_ok(&["snapshot", "sync"]).map(drop)
        })
    }

    /// Lets the visitor leave, and a new one join and register a service.
    pub(super) fn replace_visitor(&mut self, number: u32) -> Result<()> {
        if let Some(mut visitor) = self.visitor.take() {
            visitor.stop()?;
            visitor.wipe();
        }
        let token = self.put("/v1/operator/join-token", &json!({}))?["Token"].take();
        let AgentSpec { program, cores, .. } = &self.lasting_server().spec;
        let Host { address, ports, namespace, .. } = self.visitor_host.clone();
        let name = format!("visitor-{number}");
        let spec = AgentSpec::new(program.clone(), &name, address, ports);
        let spec = AgentSpec { namespace, cores: *cores, ..spec };
        // All visitors share a directory, and so a log.
        let folder = self.scratch.path().join("visitor");
        let mut visitor = Agent::in_dir(&folder, spec.with(&json!({"join_token": token})));
        visitor.token = self.cluster.token().map(str::to_owned);
        visitor.try_start()?;
        let service = json!({"Name": name}).to_string();
        poll(&format!("{name} has a service in the catalog"), || {
            visitor.try_request("PUT", "/v1/agent/service/register", service.as_bytes())?;
            let found = visitor.try_request("GET", &format!("/v1/catalog/service/{name}"), b"")?;
            ensure!(found.json()[0]["Node"] == name, "{}", found.text());
            Ok(())
        })?;
        self.visitor = Some(visitor);
        Ok(())
    }

    /// Kills all agents, and returns a server that was rebuilt from their backup.
    pub(super) fn rebuild(&mut self) -> Result<Agent> {
        self.wait_until_whole()?;
        poll("the verdict on the backup is good", || {
            self.lasting_server().run_ok(&["snapshot", "status"])
        })?;
        self.cluster.agents.iter_mut().chain(&mut self.visitor).for_each(Agent::kill);
        let mut spec = self.lasting_server().spec.clone();
        spec.settings.remove("backup");
        spec.flags.push("-assume-lost".to_owned());
        spec.flags.push(format!("-restore={}", self.store().display()));
        spec.flags.push(format!("-identity={}", self.recovery_key().display()));
        let mut server = Agent::in_dir(&self.scratch.path().join("rebuilt"), spec);
        server.token = self.cluster.token().map(str::to_owned);
        server.try_start()?;
        server.wait_until_answers("GET", "/v1/catalog/nodes")?;
        Ok(server)
    }

    /// Fails if a task of an agent has panicked, which its process may survive.
    pub(super) fn check_logs(&self) -> Result<()> {
        for agent in self.cluster.agents.iter().chain(&self.visitor) {
            let log = std::fs::read(agent.log_file())?;
            let log = String::from_utf8_lossy(&log);
            let panic = log.lines().find(|line| line.contains("panicked"));
            ensure!(panic.is_none(), "the log of {} has {panic:?}", agent.spec.name);
        }
        Ok(())
    }

    /// Makes the logs and the backup outlast the run, and returns their folder.
    pub(super) fn keep(&mut self) -> PathBuf {
        self.scratch.disable_cleanup(true);
        for agent in &self.cluster.agents {
            let copy = self.scratch.path().join(format!("{}.log", agent.spec.name));
            if let Err(error) = std::fs::copy(agent.log_file(), &copy) {
                eprintln!("writing {}: {error}", copy.display());
            }
        }
        self.scratch.path().to_owned()
    }
}

fn add_host(router: &Router, number: usize) -> Result<Host> {
    let (name, address) = (format!("h{number}"), Ipv4Addr::new(10, 40, 0, number.try_into()?));
    let namespace = Some(router.add_host(&name)?);
    router.add_address(&name, address)?;
    Ok(Host { address, ports: Ports::DEFAULT, command_prefix: Vec::new(), namespace })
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
