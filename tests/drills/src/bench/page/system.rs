//! The system under test, which is the processes of one program: three servers and, except for etcd, a client agent.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{Agent, AgentSpec, Cluster, ClusterConfig, Host, Network, TIMEOUT, hosts, retry};
use serde_json::json;

use super::program::{Kind, Program};
use crate::bench::connection::request;
use crate::bench::event_loop::{self, LoopMetrics};
use crate::bench::load::{Until, run};
use crate::bench::million::MEGABYTE;
use crate::bench::process::{cpu_since, status_of, thread_times};
use crate::bench::{by_hand, relay};

const SERVERS: usize = 3;

/// The position of the client agent.
pub(super) const CLIENT: usize = SERVERS;

/// How often HashiCorp's client agent is restarted to make it call a follower.
const RESTARTS_MAX: usize = 5;

/// The rules of the application's token. They hide something, as real ones do.
const RULES: &str = r#"
    key_prefix "" { policy = "write" }
    key_prefix "secret/" { policy = "deny" }
    service_prefix "" { policy = "write" }
    service "secret" { policy = "deny" }
    node_prefix "" { policy = "write" }
    session_prefix "" { policy = "write" }"#;

pub(super) struct System {
    pub(super) program: Program,
    /// The servers, and then the client agent. Their methods send the management token.
    pub(super) cluster: Cluster,
    /// The position of the process that the application asks.
    pub(super) entry: usize,
    /// The application's token.
    token: Option<String>,
}

impl System {
    pub(super) fn start(program: &Program, scratch: &Path, network: Network) -> Result<Self> {
        let hosts = hosts(network, SERVERS + 1)?;
        let empty = || Cluster::new(&ClusterConfig::default().below(scratch));
        let cluster = match program.kind {
            Kind::Ours { .. } | Kind::HashiCorp => consul(program, hosts, scratch)?,
            Kind::Etcd => etcd(program, &hosts[..SERVERS], empty())?,
            Kind::Relay => relay(program, &hosts, empty()),
        };
        let entry = cluster.agents.len() - 1;
        let mut system = Self { program: program.clone(), cluster, entry, token: None };
        system.heal()?;
        if system.program.kind == Kind::HashiCorp {
            by_hand::open_dns(&system.cluster.agents[0])?;
        }
        if system.program.is_consul() {
            let write = |path, body| by_hand::put_acl(&system.cluster.agents[0], path, &body);
            write("policy", json!({"Name": "application", "Rules": RULES}))?;
            let token = write("token", json!({"Policies": [{"Name": "application"}]}))?;
            system.token = Some(token["SecretID"].as_str().context("a new token")?.to_owned());
            retry(TIMEOUT, "the token is valid", || system.write(system.entry, TIMEOUT))?;
            let mut application =
                system.cluster.agents[CLIENT].spec.connect(system.token.as_deref())?;
            let denied = application.request("PUT", "/v1/kv/secret/key", b"", TIMEOUT)?;
            ensure!(denied.status == 403, "the token's rules are not enforced");
        }
        Ok(system)
    }

    /// The HTTP address that the application asks.
    pub(super) fn address(&self) -> SocketAddr {
        self.cluster.agents[self.entry].spec.http()
    }

    /// Writes a request of the application, with its token.
    pub(super) fn request(&self, out: &mut Vec<u8>, method: &str, path: &str, body: &[u8]) {
        request(out, method, path, body);
        if let Some(token) = &self.token {
            // Before the empty line.
            let at = out.len() - body.len() - 2;
            out.splice(at..at, format!("X-Consul-Token: {token}\r\n").into_bytes());
        }
    }

    /// Writes a key at one process, on a new connection.
    pub(super) fn write(&self, at: usize, timeout: Duration) -> Result<()> {
        self.writer(at)(timeout)
    }

    /// Returns a function that does what [`Self::write`] does.
    pub(super) fn writer(&self, at: usize) -> impl Fn(Duration) -> Result<()> + Send + use<> {
        let (method, path) = match self.program.kind {
            Kind::Etcd => ("POST", "/v3/kv/put"),
            Kind::Ours { .. } | Kind::HashiCorp | Kind::Relay => ("PUT", "/v1/kv/probe"),
        };
        let agent = &self.cluster.agents[at];
        let (spec, token) = (agent.spec.clone(), self.token.clone().or(agent.token.clone()));
        move |timeout| {
            let mut client = spec.connect(token.as_deref())?;
            let response = client.request(method, path, br#"{"key": "cHJvYmU="}"#, timeout)?;
            ensure!(response.status == 200, "{}: {}", response.status, response.text());
            Ok(())
        }
    }

    /// Returns the position of the leading server. Only Consul has the endpoint that the cluster asks.
    pub(super) fn leader(&self) -> Result<usize> {
        match self.program.kind {
            Kind::Ours { .. } | Kind::HashiCorp => self.cluster.try_leader(),
            Kind::Etcd => {
                self.cluster.agents.iter().position(leads_etcd).context("no member leads")
            }
            Kind::Relay => Ok(0),
        }
    }

    /// Ends all faults, starts the processes that don't run, and waits until all servers are healthy voters.
    pub(super) fn heal(&mut self) -> Result<()> {
        self.cluster.reconnect()?;
        let whole = retry(TIMEOUT, "the cluster is whole", || {
            for agent in &mut self.cluster.agents {
                // HashiCorp's 1.7.3 sometimes panics when it starts.
                if agent.has_exited() || !agent.is_running() {
                    agent.try_start()?;
                }
            }
            self.check_whole()
        });
        whole.with_context(|| self.cluster.logs())
    }

    fn check_whole(&self) -> Result<()> {
        let first = if self.program.kind == Kind::Relay { CLIENT } else { 0 };
        (first..self.cluster.agents.len())
            .try_for_each(|at| self.write(at, Duration::from_secs(2)))?;
        if self.program.is_consul() {
            harness::check_whole(&self.cluster.agents)
        } else {
            self.leader().map(drop)
        }
    }

    /// Makes the requests to a peer pass a follower, as two of three do if a server is chosen at random.
    pub(super) fn choose_path(&mut self) -> Result<()> {
        if self.program.kind == Kind::Etcd {
            self.entry = (self.leader()? + 1) % SERVERS;
        }
        if self.program.kind != Kind::HashiCorp {
            return Ok(());
        }
        // The client agent chooses when it starts. The server that it calls answers its stale reads alone.
        for _ in 0..RESTARTS_MAX {
            let read = |_, out: &mut Vec<u8>| self.request(out, "GET", "/v1/kv/probe?stale", b"");
            let (_, cpu) =
                self.cpu_during(|| run(self.address(), 16, Until::Count(1_000), read))?;
            if (0..SERVERS).max_by_key(|at| cpu[*at]) != Some(self.leader()?) {
                return Ok(());
            }
            self.cluster.agents[CLIENT].kill();
            self.heal()?;
        }
        println!("   the client agent of {} may call the leader in this round", self.program.name);
        Ok(())
    }

    pub(super) fn process_ids(&self) -> impl Iterator<Item = u32> {
        self.cluster.agents.iter().map(|agent| agent.process().id())
    }

    /// Returns the resident memory of a process and its private part, in megabytes. The rest is pages of files, such as the
    /// program, which the kernel shares and can drop; see proc_pid_status(5).
    pub(super) fn memory(&self, at: usize) -> Result<[f64; 2]> {
        let id = self.cluster.agents[at].process().id();
        Ok([status_of(id, "VmRSS:")? / MEGABYTE, status_of(id, "RssAnon:")? / MEGABYTE])
    }

    /// Returns the result of some work, and the CPU time of each process for it.
    pub(super) fn cpu_during<T>(
        &self,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<(T, Vec<Duration>)> {
        let before: Vec<_> = self.process_ids().map(thread_times).collect::<Result<_>>()?;
        let result = work()?;
        let used = self.process_ids().zip(&before).map(|(id, before)| cpu_since(id, before));
        Ok((result, used.collect::<Result<_>>()?))
    }

    /// Waits until the processes together use less than a fifth of a core, but no longer than `limit`.
    pub(super) fn settle(&self, limit: Duration) -> Result<()> {
        const WINDOW: Duration = Duration::from_millis(60);
        let start = Instant::now();
        loop {
            let ((), cpu) = self.cpu_during(|| {
                std::thread::sleep(WINDOW);
                Ok(())
            })?;
            if cpu.iter().sum::<Duration>() < WINDOW / 5 || start.elapsed() > limit {
                return Ok(());
            }
        }
    }

    /// Prints the longest step and the delay of the event loops, if the program has them.
    pub(super) fn print_event_loop(&self) {
        if let Kind::Ours { .. } = self.program.kind {
            let scrape = |agent: &Agent| agent.try_request("GET", event_loop::PATH, b"").ok();
            let all = self
                .cluster
                .agents
                .iter()
                .filter_map(scrape)
                .map(|it| LoopMetrics::parse(&it.text()));
            for measure in event_loop::measures(&self.program.name, &Vec::from_iter(all)) {
                println!("   {measure}");
            }
        }
    }
}

/// Returns a cluster of Consul. Our agents are started, since each needs a join token from the first.
fn consul(program: &Program, hosts: Vec<Host>, scratch: &Path) -> Result<Cluster> {
    let config = ClusterConfig::servers(SERVERS)
        .clients(1)
        .on_hosts(hosts)
        .running(vec![program.path.clone(); SERVERS + 1])
        .below(scratch)
        // The attempts to write during a failover can be more than the default of 200.
        .with(&json!({"limits": {"http_max_conns_per_client": 10_000}}));
    let (mut cluster, cores) = match program.kind {
        Kind::Ours { cores, has_history } => {
            let config = config.with(&json!({"history": {"bootstrap": has_history}}));
            (Cluster::new(&ClusterConfig { has_backup: has_history, ..config }), cores)
        }
        Kind::HashiCorp | Kind::Etcd | Kind::Relay => (by_hand::cluster(&config)?, None),
    };
    for agent in &mut cluster.agents {
        agent.spec.cores = cores;
        if let Some(multiplier) = program.raft_multiplier {
            let timing = json!({"performance": {"raft_multiplier": multiplier}});
            agent.spec = agent.spec.clone().with(&timing);
        }
    }
    if program.kind != Kind::HashiCorp {
        (0..=CLIENT).for_each(|at| cluster.start(at));
    }
    Ok(cluster)
}

fn leads_etcd(member: &Agent) -> bool {
    let Ok(status) = member.try_request("POST", "/v3/maintenance/status", b"{}") else {
        return false;
    };
    let status = status.json();
    status["leader"] == status["header"]["member_id"]
}

/// Fills an empty cluster with the members of etcd, with TLS between them.
fn etcd(program: &Program, hosts: &[Host], mut cluster: Cluster) -> Result<Cluster> {
    let folder = cluster.directory();
    // On loopback, outgoing connections have the address 127.0.0.1, which etcd compares with the certificate.
    let addresses = hosts.iter().map(|host| host.address).chain([Ipv4Addr::LOCALHOST]);
    by_hand::make_certificates(folder, &Vec::from_iter(addresses))?;
    let members = hosts.iter().map(|host| format!("{0}=https://{0}:8300", host.address));
    let members = Vec::from_iter(members).join(",");
    let flags = |spec: &AgentSpec| {
        let (name, http, peer) = (spec.address, spec.http(), spec.server());
        format!(
            "--name {name} --data-dir data --logger zap --log-level error --initial-cluster {members} \
             --listen-client-urls http://{http} --advertise-client-urls http://{http} \
             --listen-peer-urls https://{peer} --initial-advertise-peer-urls https://{peer} --peer-client-cert-auth \
             --peer-trusted-ca-file ../ca.pem --peer-cert-file ../server.pem --peer-key-file ../server.key"
        )
    };
    cluster.agents = hosts.iter().map(|host| other_process(program, host, folder, flags)).collect();
    Ok(cluster)
}

/// Fills an empty cluster with the processes of the relay, the leader first.
fn relay(program: &Program, hosts: &[Host], mut cluster: Cluster) -> Cluster {
    let folder = cluster.directory();
    let [leader, one, other, agent] = [0, 1, 2, CLIENT].map(|at| hosts[at].address);
    let roles = [
        format!("leader {leader}:8300 log {one}:8300 {other}:8300"),
        format!("follower {one}:8300 log"),
        format!("follower {other}:8300 log"),
        format!("agent {agent}:8500 {leader}:8300"),
    ];
    let process = |(host, role)| {
        other_process(program, host, folder, |_| format!("{} {role}", relay::COMMAND))
    };
    cluster.agents = hosts.iter().zip(roles).map(process).collect();
    cluster
}

/// Returns a process that is no agent, but is started, asked and killed as one. A shell replaces the arguments of an agent.
fn other_process(
    program: &Program,
    host: &Host,
    folder: &Path,
    arguments: impl Fn(&AgentSpec) -> String,
) -> Agent {
    let mut spec =
        AgentSpec::new(&program.path, &host.address.to_string(), host.address, host.ports);
    spec.namespace.clone_from(&host.namespace);
    let script = format!(r#"exec "$0" {}"#, arguments(&spec));
    spec.command_prefix = vec!["sh".to_owned(), "-c".to_owned(), script];
    Agent::new(folder, spec)
}
