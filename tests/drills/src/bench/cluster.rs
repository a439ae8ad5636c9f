//! A cluster of three servers on this machine: the CPU time of a request on all of them, and the effect of the
//! leader's death on clients.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use harness::{Ports, leader_of, retry};
use serde_json::{Value, json};

use super::connection::{Response, once, request, succeed};
use super::load::{Until, run};
use super::process::{Agent, free_ports};
use super::random::Rng;
use super::table::Measure;
use super::{Benchmark, Setup};

/// The benchmarks of clusters. In the names of measures, the value of Consul 0.7.1 stands in brackets.
pub(super) const BENCHMARKS: &[Benchmark] = &[
    Benchmark {
        name: "cluster-put",
        about: "three servers: durable writes through the leader",
        measure: put_at_leader,
    },
    Benchmark {
        name: "cluster-forward",
        about: "three servers: durable writes through a follower",
        measure: put_at_follower,
    },
    Benchmark {
        name: "cluster-get",
        about: "three servers: default reads through a follower",
        measure: get_at_follower,
    },
    Benchmark {
        name: "cluster-consistent",
        about: "three servers: consistent reads at the leader",
        measure: consistent_get,
    },
    Benchmark {
        name: "cluster-kill",
        about: "three servers: failed requests and delay after kill -9 of the leader",
        measure: kill,
    },
    Benchmark {
        name: "overload",
        about: "three servers: sessions and locks beside 64 bulk writers",
        measure: super::overload::overload,
    },
    Benchmark {
        name: "history",
        about: "writes with and without history, its reads, the loss of a continuous backup, a build",
        measure: super::history::history,
    },
    Benchmark { name: "cluster-client", about: "memory of a client agent", measure: client },
    Benchmark {
        name: "datacenters",
        about: "datacenters of three servers: remote reads, failover, 100,000 copied keys",
        measure: super::wan::datacenters,
    },
];

pub(super) const KEYS: u64 = 1000;
const CONNECTIONS: usize = 64;
const WARM_UP: Duration = Duration::from_millis(500);

/// The longest time for a cluster to form, or to elect another leader.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A cluster of three servers.
pub(super) struct Cluster {
    pub(super) servers: Vec<Agent>,
}

/// Adds the configuration that all agents of the cluster share.
fn settings(all: &[Ports], mut settings: Value) -> Value {
    settings["retry_join"] = all.iter().map(|ports| format!("127.0.0.1:{}", ports.serf)).collect();
    settings["retry_interval"] = json!("300ms");
    if settings.get("performance").is_none() {
        settings["performance"] = json!({"raft_multiplier": 1});
    }
    settings
}

impl Cluster {
    fn start(setup: &Setup) -> Result<Self> {
        let cluster = Self::start_with(setup, json!({}))?;
        cluster.servers.iter().try_for_each(Agent::settle)?;
        Ok(cluster)
    }

    /// Starts three servers with these further settings, without waiting until they are idle.
    pub(super) fn start_with(setup: &Setup, further: Value) -> Result<Self> {
        let all = [(); 3].map(|()| free_ports());
        let mut settings = settings(&all, further);
        settings["server"] = json!(true);
        settings["bootstrap_expect"] = json!(all.len());
        let mut servers = Vec::new();
        for (at, ports) in all.into_iter().enumerate() {
            let name = format!("bench-{at}");
            servers.push(Agent::launch(setup, &name, ports, &settings)?);
        }
        for server in &mut servers {
            server.wait_until_ready()?;
        }
        let cluster = Self { servers };
        cluster.wait_until_joined()?;
        Ok(cluster)
    }

    /// Adds two servers to a single one, and waits until they vote and have its state.
    pub(super) fn around(setup: &Setup, first: Agent) -> Result<Self> {
        /// The new servers may have to replay a long log.
        const CATCH_UP_MAX: Duration = Duration::from_secs(300);
        first.put("/v1/kv/replicated", b"")?;
        let mut settings = settings(&[first.inner.spec.ports], json!({}));
        settings["server"] = json!(true);
        let mut servers = vec![first];
        for at in 0..2 {
            servers.push(Agent::launch(setup, &format!("bench-{at}"), free_ports(), &settings)?);
        }
        let is_voter = |server: &Agent| {
            let path = "/v1/operator/raft/configuration?stale";
            get_json(server.address, path)
                .is_ok_and(|raft| (0..3).all(|at| raft["Servers"][at]["Voter"] == true))
        };
        let has_state =
            |server: &Agent| get_json(server.address, "/v1/kv/replicated?stale").is_ok();
        retry(CATCH_UP_MAX, "the new servers catch up", || {
            let lagging = servers.iter().position(|server| !is_voter(server) || !has_state(server));
            lagging.map_or(Ok(()), |at| Err(format!("server {at} lags")))
        })?;
        servers.iter().try_for_each(Agent::settle_briefly)?;
        Ok(Self { servers })
    }

    /// Returns the highest Raft term of any server.
    pub(super) fn term(&self) -> Result<f64> {
        self.servers.iter().try_fold(0.0, |highest, server| {
            let agent = get_json(server.address, "/v1/agent/self")?;
            let term = agent["Stats"]["raft"]["term"].as_str().and_then(|term| term.parse().ok());
            Ok(f64::max(highest, term.context("the term in /v1/agent/self")?))
        })
    }

    /// Returns the server that leads.
    pub(super) fn leading(&self) -> Result<&Agent> {
        Ok(&self.servers[self.leader()?])
    }

    /// Waits until all servers know each other.
    fn wait_until_joined(&self) -> Result<()> {
        retry(TIMEOUT, "all servers have joined", || {
            let members = self.servers.iter().map(|server| (server, "/v1/agent/members"));
            for (server, path) in members.chain([(&self.servers[0], "/v1/catalog/nodes")]) {
                let known = get_json(server.address, path)?.as_array().map_or(0, Vec::len);
                anyhow::ensure!(known == 3, "{path} of {} has {known}", server.address);
            }
            Ok(())
        })
    }

    fn leader(&self) -> Result<usize> {
        retry(TIMEOUT, "a server leads", || {
            // Some benchmarks kill a server.
            let running = self.servers.iter().enumerate().filter(|(_, it)| it.inner.is_running());
            let position = leader_of(running.clone().map(|(_, server)| &server.inner))?;
            running.map(|(at, _)| at).nth(position).context("the leader's position")
        })
    }

    /// Returns the HTTP address of the leader or of a follower.
    pub(super) fn address(&self, leads: bool) -> Result<SocketAddr> {
        let leader = self.leader()?;
        let at = if leads { leader } else { (leader + 1) % 3 };
        Ok(self.servers[at].address)
    }

    /// Starts a client agent, and waits until it is idle.
    pub(super) fn client_agent(&self, setup: &Setup) -> Result<Agent> {
        self.client_agent_with(setup, json!({}))
    }

    /// Like [`Self::client_agent`], with these further settings.
    pub(super) fn client_agent_with(&self, setup: &Setup, further: Value) -> Result<Agent> {
        let all: Vec<Ports> = self.servers.iter().map(|server| server.inner.spec.ports).collect();
        let mut client =
            Agent::launch(setup, "bench-client", free_ports(), &settings(&all, further))?;
        client.wait_until_ready()?;
        client.settle()?;
        Ok(client)
    }

    pub(super) fn fill(&self) -> Result<()> {
        let address = self.address(true)?;
        let mut rng = Rng::new(5);
        for key in 0..KEYS {
            succeed(address, "PUT", &format!("/v1/kv/bench/{key}"), &rng.value(64))?;
        }
        Ok(())
    }
}

/// Measures the CPU time per request on all `agents`, in microseconds, and the requests per second.
pub(super) fn cost<'a>(
    agents: impl Iterator<Item = &'a Agent> + Clone,
    address: SocketAddr,
    time: Duration,
    mut build: impl FnMut(u64, &mut Vec<u8>),
) -> Result<(f64, f64)> {
    let used = || agents.clone().map(Agent::cpu).sum::<Result<Duration>>();
    run(address, CONNECTIONS, Until::Time(WARM_UP), &mut build)?;
    let before = used()?;
    let report = run(address, CONNECTIONS, Until::Time(time), build)?;
    let cpu = (used()? - before).as_secs_f64() * 1e6 / report.requests as f64;
    Ok((cpu, report.per_second()))
}

pub(super) fn get_json(address: SocketAddr, path: &str) -> Result<Value> {
    let body = succeed(address, "GET", path, b"")?.into_body()?;
    serde_json::from_slice(&body).with_context(|| format!("JSON of {path}"))
}

fn put(setup: &Setup, leads: bool) -> Result<(f64, f64)> {
    let cluster = Cluster::start(setup)?;
    let mut rng = Rng::new(6);
    cost(cluster.servers.iter(), cluster.address(leads)?, setup.time, |_, out| {
        let key = format!("/v1/kv/bench/{}", rng.below(KEYS));
        request(out, "PUT", &key, &rng.value(64));
    })
}

fn put_at_leader(setup: &Setup) -> Result<Vec<Measure>> {
    let (cpu, throughput) = put(setup, true)?;
    Ok(vec![
        Measure::at_most("3 servers: PUT, 64 connections, leader: CPU (388)", "µs", cpu, 130.0),
        Measure::info("3 servers: PUT, 64 connections, leader: throughput", "/s", throughput),
    ])
}

fn put_at_follower(setup: &Setup) -> Result<Vec<Measure>> {
    let (cpu, throughput) = put(setup, false)?;
    Ok(vec![
        Measure::at_most("3 servers: PUT, 64 connections, follower: CPU (525)", "µs", cpu, 180.0),
        Measure::info("3 servers: PUT, 64 connections, follower: throughput", "/s", throughput),
    ])
}

fn filled(setup: &Setup) -> Result<Cluster> {
    let cluster = Cluster::start(setup)?;
    cluster.fill()?;
    for server in &cluster.servers {
        server.settle()?;
    }
    Ok(cluster)
}

fn get(setup: &Setup, cluster: &Cluster, leads: bool, query: &str) -> Result<(f64, f64)> {
    let mut rng = Rng::new(7);
    cost(cluster.servers.iter(), cluster.address(leads)?, setup.time, |_, out| {
        let key = format!("/v1/kv/bench/{}{query}", rng.below(KEYS));
        request(out, "GET", &key, b"");
    })
}

fn get_at_follower(setup: &Setup) -> Result<Vec<Measure>> {
    let (cpu, throughput) = get(setup, &filled(setup)?, false, "")?;
    Ok(vec![
        Measure::at_most("3 servers: GET, 64 connections, follower: CPU (151)", "µs", cpu, 60.0),
        Measure::info("3 servers: GET, 64 connections, follower: throughput", "/s", throughput),
    ])
}

fn consistent_get(setup: &Setup) -> Result<Vec<Measure>> {
    let cluster = filled(setup)?;
    let (plain, _) = get(setup, &cluster, true, "")?;
    let (cpu, throughput) = get(setup, &cluster, true, "?consistent")?;
    Ok(vec![
        Measure::at_most("3 servers: GET ?consistent, leader: CPU (111)", "µs", cpu, plain * 2.0)
            .with_ceiling(plain),
        Measure::info("3 servers: GET ?consistent, leader: throughput", "/s", throughput),
    ])
}

/// What clients of the two remaining servers observe, from before the kill until writes succeed again.
#[derive(Default)]
struct Report {
    /// When the first write that was sent after the kill was acknowledged.
    first: Option<Instant>,
    /// Responses and connection errors that clients should not have got.
    errors: Vec<String>,
    /// Writes whose response says that the outcome is unknown.
    unknown: u64,
}

fn kill(setup: &Setup) -> Result<Vec<Measure>> {
    const WRITERS: usize = 8;
    const READERS: usize = 4;
    let mut cluster = Cluster::start(setup)?;
    cluster.fill()?;
    let leader = cluster.leader()?;
    let mut addresses = Vec::new();
    for (at, server) in cluster.servers.iter().enumerate() {
        if at != leader {
            addresses.push(server.address);
        }
    }
    let victim = &mut cluster.servers[leader];
    let report = Mutex::new(Report::default());
    let answered = AtomicU64::new(0);
    let (killed, ends) = (AtomicBool::new(false), AtomicBool::new(false));
    let lock = || report.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let send_requests = |client: usize| {
        let writes = client < WRITERS;
        let address = addresses[client % addresses.len()];
        for number in 0_u64.. {
            if ends.load(Ordering::Acquire) {
                return;
            }
            let was_killed = killed.load(Ordering::Acquire);
            let key = format!("/v1/kv/kill/{client}/{}", number % 100);
            let response = if writes {
                once(address, "PUT", &key, b"value")
            } else {
                once(address, "GET", "/v1/kv/bench/7", b"")
            };
            answered.fetch_add(1, Ordering::Relaxed);
            record(&mut lock(), response, writes && was_killed);
        }
    };
    let took = std::thread::scope(|scope| -> Result<Duration> {
        for client in 0..WRITERS + READERS {
            let send_requests = &send_requests;
            scope.spawn(move || send_requests(client));
        }
        let wait = |what: &str, done: &dyn Fn() -> bool| {
            let start = Instant::now();
            while !done() {
                if start.elapsed() > TIMEOUT {
                    bail!("{what} within {TIMEOUT:?}");
                }
                std::thread::sleep(Duration::from_millis(1));
            }
            Ok(())
        };
        let outcome = (|| {
            wait("fewer than 2,000 responses", &|| answered.load(Ordering::Relaxed) > 2_000)?;
            victim.kill();
            // Requests that were sent earlier may have been answered by the killed leader.
            let start = Instant::now();
            killed.store(true, Ordering::Release);
            wait("no write was acknowledged", &|| lock().first.is_some())?;
            let first = lock().first.unwrap_or(start);
            let goal = answered.load(Ordering::Relaxed) + 2_000;
            wait("fewer than 2,000 responses", &|| answered.load(Ordering::Relaxed) > goal)?;
            Ok(first.saturating_duration_since(start))
        })();
        ends.store(true, Ordering::Release);
        outcome
    })?;
    let report = lock();
    for error in report.errors.iter().take(5) {
        println!("   {error}");
    }
    Ok(vec![
        Measure::at_most(
            "3 servers: kill -9 of the leader: first write after it (3.0)",
            "s",
            took.as_secs_f64(),
            1.5,
        ),
        Measure::at_most(
            "3 servers: kill -9 of the leader: failed requests",
            "",
            report.errors.len() as f64,
            0.0,
        ),
        Measure::info(
            "3 servers: kill -9 of the leader: writes of unknown outcome",
            "",
            report.unknown as f64,
        ),
    ])
}

fn record(report: &mut Report, response: Result<Response>, is_write_after_kill: bool) {
    match response {
        Ok(response) if matches!(response.status, 200 | 404) => {
            if is_write_after_kill && report.first.is_none() {
                report.first = Some(Instant::now());
            }
        }
        Ok(response) => {
            let text = response.shown();
            if text.contains("outcome of this write is unknown") {
                report.unknown += 1;
            } else {
                report.errors.push(text);
            }
        }
        Err(error) => report.errors.push(format!("{error:#}")),
    }
}

fn client(setup: &Setup) -> Result<Vec<Measure>> {
    let cluster = Cluster::start(setup)?;
    let client = cluster.client_agent(setup)?;
    let memory = client.private_memory()? / 1e6;
    Ok(vec![Measure::at_most("3 servers: idle client agent: private memory", "MB", memory, 4.0)])
}
