//! The system under test, which is the processes of one program: three servers and, in Consul's production set-up, client
//! agents.

use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use harness::{Agent, AgentSpec, Cluster, ClusterConfig, Host, Network, TIMEOUT, hosts, retry};
use serde_json::json;

use super::peers;
use super::program::{Kind, Program, SetUp};
use crate::bench::by_hand;
use crate::bench::connection::{Connection, Operation, Pool, Protocol, authorize, request};
use crate::bench::event_loop::{self, LoopMetrics};
use crate::bench::kv::key;
use crate::bench::load::{Until, run_on};
use crate::bench::million::MEGABYTE;
use crate::bench::process::{cpu_since, status_of, thread_times};

pub(super) const SERVERS: usize = 3;

/// The position of the first client agent.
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
    /// The servers, and then the client agents. Their methods send the management token.
    pub(super) cluster: Cluster,
    /// The positions of the processes that the application asks. Its connections take them in turn.
    pub(super) entries: Vec<usize>,
    /// The application's token.
    token: Option<String>,
}

impl System {
    pub(super) fn start(program: &Program, scratch: &Path, network: Network) -> Result<Self> {
        let clients = match program.set_up {
            SetUp::Production { clients } => clients,
            SetUp::Plain => 0,
        };
        let hosts = hosts(network, SERVERS + clients)?;
        let mut cluster = Cluster::new(&ClusterConfig::default().below(scratch));
        let (servers, folder) = (&hosts[..SERVERS], cluster.directory());
        match program.kind {
            Kind::Ours { .. } | Kind::HashiCorp => cluster = consul(program, hosts, scratch)?,
            Kind::Etcd => cluster.agents = peers::etcd(program, servers, folder)?,
            Kind::ZooKeeper => cluster.agents = peers::zookeeper(program, servers, folder)?,
            Kind::Relay => cluster.agents = peers::relay(program, &hosts, folder),
        }
        let entries = vec![cluster.agents.len() - 1];
        let mut system = Self { program: program.clone(), cluster, entries, token: None };
        system.heal()?;
        if system.program.kind == Kind::HashiCorp {
            by_hand::open_dns(&system.cluster.agents[0])?;
        }
        if system.program.is_consul() && system.program.set_up != SetUp::Plain {
            let write = |path, body| by_hand::put_acl(&system.cluster.agents[0], path, &body);
            write("policy", json!({"Name": "application", "Rules": RULES}))?;
            let token = write("token", json!({"Policies": [{"Name": "application"}]}))?;
            system.token = Some(token["SecretID"].as_str().context("a new token")?.to_owned());
            retry(TIMEOUT, "the token is valid", || system.write(CLIENT, TIMEOUT))?;
            let mut application =
                system.cluster.agents[CLIENT].spec.connect(system.token.as_deref())?;
            let denied = application.request("PUT", "/v1/kv/secret/key", b"", TIMEOUT)?;
            ensure!(denied.status == 403, "the token's rules are not enforced");
        }
        Ok(system)
    }

    /// Returns the protocol of the application, with its token.
    pub(super) fn protocol(&self) -> Protocol {
        match self.program.kind {
            Kind::Ours { .. } | Kind::HashiCorp | Kind::Relay => {
                Protocol::Http { token: self.token().map(str::to_owned) }
            }
            Kind::Etcd => Protocol::Etcd(Default::default()),
            Kind::ZooKeeper => Protocol::ZooKeeper(Default::default()),
        }
    }

    /// Returns the application's token, or the management token until that exists.
    fn token(&self) -> Option<&str> {
        self.token.as_deref().or(self.cluster.token())
    }

    /// Opens connections of the application to these processes in turn.
    pub(super) fn connect(&self, positions: &[usize], count: usize) -> Result<Pool> {
        let spec = |number: usize| &self.cluster.agents[positions[number % positions.len()]].spec;
        Pool::connect(&self.protocol(), count, TIMEOUT, |number| open_socket(spec(number)))
    }

    /// Writes an HTTP request of the application, with its token.
    pub(super) fn request(&self, out: &mut Vec<u8>, method: &str, path: &str, body: &[u8]) {
        request(out, method, path, body);
        self.authorize(out);
    }

    /// Adds the application's token to an HTTP request.
    pub(super) fn authorize(&self, request: &mut Vec<u8>) {
        if let Some(token) = self.token() {
            authorize(request, token);
        }
    }

    /// Writes a new key at one process, on a new connection.
    pub(super) fn write(&self, at: usize, timeout: Duration) -> Result<()> {
        self.writer(at)(timeout)
    }

    /// Returns a function that does what [`Self::write`] does.
    pub(super) fn writer(&self, at: usize) -> impl Fn(Duration) -> Result<()> + Send + use<> {
        let (spec, protocol) = (self.cluster.agents[at].spec.clone(), self.protocol());
        move |timeout| {
            let mut pool = Pool::connect(&protocol, 1, timeout, |_| open_socket(&spec))?;
            let key = format!("probe-{}", std::time::UNIX_EPOCH.elapsed()?.as_nanos());
            let pairs = &[(key, b"x".to_vec())];
            pool.connections[0].encode(Operation::Write { pairs, are_new: true });
            pool.send(0)?;
            pool.receive(1, |pool, at| pool.connections[at].response.expect_success())
        }
    }

    /// Returns the position of the leading server. Only Consul has the endpoint that the cluster asks.
    pub(super) fn leader(&self) -> Result<usize> {
        let leads = match self.program.kind {
            Kind::Ours { .. } | Kind::HashiCorp => return self.cluster.try_leader(),
            Kind::Relay => return Ok(0),
            Kind::Etcd => peers::leads_etcd,
            Kind::ZooKeeper => peers::leads_zookeeper,
        };
        for (at, server) in self.cluster.agents.iter().enumerate() {
            if leads(server)? {
                return Ok(at);
            }
        }
        bail!("no server leads")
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

    /// Makes the requests to a peer pass a follower, as two of three do if a server is chosen at random. Plain
    /// servers are all asked, the leader first.
    pub(super) fn choose_path(&mut self) -> Result<()> {
        if self.program.set_up == SetUp::Plain {
            let leader = self.leader()?;
            self.entries = (0..SERVERS).map(|offset| (leader + offset) % SERVERS).collect();
        } else if self.program.kind == Kind::Etcd {
            self.entries = vec![(self.leader()? + 1) % SERVERS];
        }
        if self.program.kind != Kind::HashiCorp {
            return Ok(());
        }
        // The client agent chooses when it starts. The server that it calls answers its stale reads alone.
        for _ in 0..RESTARTS_MAX {
            let read = |_, connection: &mut Connection| {
                connection.encode(Operation::Read { key: &key(0), is_stale: true });
            };
            let mut pool = self.connect(&[CLIENT], 16)?;
            let (_, cpu) = self.cpu_during(|| run_on(&mut pool, Until::Count(1_000), read))?;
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

fn open_socket(spec: &AgentSpec) -> std::io::Result<TcpStream> {
    spec.on_its_machine(|| TcpStream::connect_timeout(&spec.http(), TIMEOUT))
}

/// Returns a cluster of Consul. Our agents of the production set-up are started, since each needs a join token from the first.
fn consul(program: &Program, hosts: Vec<Host>, scratch: &Path) -> Result<Cluster> {
    let count = hosts.len();
    let config = ClusterConfig::servers(SERVERS)
        .clients(count - SERVERS)
        .on_hosts(hosts)
        .running(vec![program.path.clone(); count])
        .below(scratch);
    if program.set_up == SetUp::Plain {
        let mut cluster = Cluster::new(&config.plain().with(&json!({"log_level": "warn"})));
        for server in &mut cluster.agents {
            // The default timing.
            server.spec.settings.remove("performance");
        }
        return Ok(cluster);
    }
    // The attempts to write during a failover can be more than the default of 200.
    let config = config.with(&json!({"limits": {"http_max_conns_per_client": 10_000}}));
    let (mut cluster, cores) = match program.kind {
        Kind::Ours { cores, has_history } => {
            let config = config.with(&json!({"history": {"bootstrap": has_history}}));
            (Cluster::new(&ClusterConfig { has_backup: has_history, ..config }), cores)
        }
        Kind::HashiCorp | Kind::Etcd | Kind::ZooKeeper | Kind::Relay => {
            (by_hand::cluster(&config)?, None)
        }
    };
    for agent in &mut cluster.agents {
        agent.spec.cores = cores;
        if let Some(multiplier) = program.raft_multiplier {
            let timing = json!({"performance": {"raft_multiplier": multiplier}});
            agent.spec = agent.spec.clone().with(&timing);
        }
    }
    if program.kind != Kind::HashiCorp {
        (0..count).for_each(|at| cluster.start(at));
    }
    Ok(cluster)
}
