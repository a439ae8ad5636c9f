//! A production cluster with two applications, and what a service manager, a power cut and the network can do to it.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpStream};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use fakes::http::{MockServer, Response};
use harness::{Agent, Cluster, ClusterConfig, Network, Signal, TIMEOUT, check_whole, hosts, retry};
use serde_json::{Value, json};

use super::traffic::{Application, SERVICES};
use super::verdict::{Outcome, Phases};
use crate::bench::by_hand;

/// The client agents: the one that an event affects, the other, and one that only an event starts.
pub(crate) const AFFECTED: usize = 0;
pub(crate) const OTHER: usize = 1;
pub(crate) const SPARE: usize = 2;

/// The unit of the packages.
const UNIT: &str = include_str!("../../../../packaging/systemd/consul.service");

/// The address of the router, which every machine reaches at any time.
const ROUTER: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 1);

const RULES: &str = r#"
    service_prefix "" { policy = "write" }
    session_prefix "" { policy = "write" }
    key_prefix "" { policy = "write" }
    node_prefix "" { policy = "read" }"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Maker {
    Ours,
    HashiCorp,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Layout {
    pub(super) servers: usize,
    /// Whether applications have their usual timeouts, and faults last long. Otherwise a busy machine changes no result.
    pub(super) is_timed: bool,
    /// Whether gossip has its default timing. Otherwise it waits for minutes, so that no restart is too slow.
    pub(super) detects_failures: bool,
    /// Whether our servers found and recover their cluster by themselves.
    pub(super) is_unattended: bool,
}

pub(crate) struct Testbed {
    pub(super) maker: Maker,
    pub(super) layout: Layout,
    pub(crate) cluster: Cluster,
    /// When the cluster was complete.
    pub(super) founded: Instant,
    /// The applications of [`AFFECTED`] and [`OTHER`].
    pub(super) applications: Vec<Arc<Application>>,
    /// What the running event has done, and found out.
    pub(super) phases: Phases,
    pub(super) outcome: Outcome,
    /// What the HTTP checks ask.
    health: MockServer,
}

impl Testbed {
    pub(super) fn start(program: &Path, maker: Maker, layout: Layout) -> Result<Self> {
        let mut testbed = Self::without_applications(program, maker, layout)?;
        testbed.deploy().with_context(|| testbed.cluster.logs())?;
        Ok(testbed)
    }

    /// Starts the servers, and the client agents but [`SPARE`].
    pub(crate) fn without_applications(
        program: &Path,
        maker: Maker,
        layout: Layout,
    ) -> Result<Self> {
        let count = layout.servers + SPARE + 1;
        let mut config = ClusterConfig::servers(layout.servers)
            .clients(SPARE + 1)
            .on_hosts(hosts(Network::Routed, count)?)
            .running(vec![program.to_owned(); count]);
        if !layout.detects_failures {
            config = config.with(&json!({"gossip_lan": {"suspicion_mult": 100}}));
        }
        let cluster = match maker {
            Maker::HashiCorp => by_hand::cluster(&config)?,
            Maker::Ours if layout.is_unattended => Cluster::new(&config.unattended(layout.servers)),
            Maker::Ours => Cluster::new(&config.with_backup()),
        };
        let health = MockServer::start_at(ROUTER, |_| Response::status(200, ""));
        let (applications, phases, outcome) = Default::default();
        let founded = Instant::now();
        let mut testbed =
            Self { maker, layout, cluster, founded, applications, phases, outcome, health };
        testbed.found().with_context(|| testbed.cluster.logs())?;
        Ok(testbed)
    }

    fn found(&mut self) -> Result<()> {
        self.cluster.agents.iter_mut().for_each(|agent| agent.spec.cores = None);
        if self.layout.is_unattended {
            // Nothing serves before all voters have started.
            (0..self.position(SPARE)).for_each(|at| self.cluster.start(at));
        } else {
            (0..self.position(SPARE)).try_for_each(|at| self.boot(at))?;
        }
        self.wait_until_whole()?;
        self.founded = Instant::now();
        Ok(())
    }

    fn deploy(&mut self) -> Result<()> {
        if self.maker == Maker::HashiCorp {
            by_hand::open_dns(self.agent(OTHER))?;
        }
        by_hand::put_acl(self.agent(OTHER), "policy", &json!({"Name": "app", "Rules": RULES}))?;
        // A resolver of the C library waits for 5 s.
        let (timeout, interval) =
            if self.layout.is_timed { (Duration::from_secs(5), "10s") } else { (TIMEOUT, "3s") };
        let check = json!({"HTTP": self.health.url(), "Interval": interval, "Timeout": "10s"});
        for client in [AFFECTED, OTHER] {
            let (agent, (_, token)) = (&self.agent(client).spec, self.new_token()?);
            let application = Application::deploy(agent, token, check.clone(), timeout)?;
            self.applications.push(application);
        }
        Ok(())
    }

    /// Returns the accessor and the secret of a new token for an application.
    pub(super) fn new_token(&self) -> Result<(String, String)> {
        let body = json!({"Policies": [{"Name": "app"}]});
        let token = by_hand::put_acl(self.agent(OTHER), "token", &body)?;
        let field = |name: &str| token[name].as_str().map(str::to_owned).context("a new token");
        Ok((field("AccessorID")?, field("SecretID")?))
    }

    /// Returns the position of a client agent among all agents.
    pub(crate) fn position(&self, client: usize) -> usize {
        self.layout.servers + client
    }

    pub(crate) fn agent(&self, client: usize) -> &Agent {
        &self.cluster.agents[self.position(client)]
    }

    pub(crate) fn servers(&self) -> Range<usize> {
        0..self.layout.servers
    }

    /// Returns the addresses of [`AFFECTED`] and [`OTHER`].
    pub(crate) fn machines(&self) -> [Ipv4Addr; 2] {
        [AFFECTED, OTHER].map(|client| self.agent(client).spec.address)
    }

    /// Starts an agent, and returns as soon as it accepts connections.
    pub(crate) fn boot(&mut self, at: usize) -> Result<()> {
        self.cluster.start(at);
        let (agent, maker) = (&mut self.cluster.agents[at], self.maker);
        retry(TIMEOUT, "the agent listens", || {
            // HashiCorp's 1.7.3 sometimes panics when it starts.
            if maker == Maker::HashiCorp && agent.has_exited() {
                agent.try_start()?;
            }
            agent.connect()?;
            anyhow::Ok(TcpStream::connect(agent.spec.dns()).map(drop)?)
        })
    }

    /// Does what `systemctl restart` does. HashiCorp's unit has no signal of its own for that.
    pub(crate) fn restart(&mut self, at: usize) -> Result<()> {
        let signal = match unit("RestartKillSignal").filter(|_| self.maker == Maker::Ours) {
            None => Signal::TERM,
            Some("SIGUSR2") => Signal::USR2,
            Some(other) => bail!("the drill doesn't know the unit's signal {other}"),
        };
        self.cluster.agents[at].process().signal(signal)?;
        self.cluster.agents[at].exit_within(TIMEOUT)?;
        self.boot(at)
    }

    /// Returns how long systemd waits after a crash.
    pub(super) fn restart_delay(&self) -> Result<Duration> {
        let text = unit("RestartSec").filter(|_| self.maker == Maker::Ours).unwrap_or("100ms");
        Ok(match text.strip_suffix("ms") {
            Some(number) => Duration::from_millis(number.parse()?),
            None => Duration::from_secs(text.trim_end_matches('s').parse()?),
        })
    }

    /// Brings the backup up to date. HashiCorp's program has none, so its snapshot is returned.
    pub(crate) fn back_up(&self) -> Result<Vec<u8>> {
        let first = &self.cluster.agents[0];
        if self.maker == Maker::HashiCorp {
            return Ok(first.try_request("GET", "/v1/snapshot", b"")?.body);
        }
        self.cluster.sync_backup()?;
        Ok(Vec::new())
    }

    /// Starts the servers with empty disks, from what [`Self::back_up`] has returned.
    pub(crate) fn rebuild(&mut self, snapshot: &[u8]) -> Result<()> {
        if self.maker == Maker::HashiCorp {
            self.cluster.agents[self.servers()].iter().for_each(Agent::wipe);
            self.servers().try_for_each(|server| self.boot(server))?;
            let first = &self.cluster.agents[0];
            let restore = || first.try_request("PUT", "/v1/snapshot", snapshot);
            return retry(TIMEOUT, "the restore", restore).map(drop);
        }
        self.cluster.rebuild()?;
        self.servers().skip(1).try_for_each(|server| self.boot(server))
    }

    /// Waits until both applications' agents take writes. Gossip looks for lost members every 30 s.
    pub(crate) fn wait_until_writable(&self) -> Result<()> {
        retry(2 * TIMEOUT, "the client agents take writes", || {
            let write = |client| self.agent(client).try_request("PUT", "/v1/kv/ready", b"");
            write(AFFECTED).and_then(|_| write(OTHER)).map(drop)
        })
    }

    /// Waits until the agents take writes, and all servers vote. With limits of time, they must also be healthy.
    pub(crate) fn wait_until_whole(&mut self) -> Result<()> {
        let (count, maker) = (self.position(SPARE), self.maker);
        let agents = &mut self.cluster.agents[..count];
        if self.layout.is_timed {
            retry(TIMEOUT, "the cluster is whole", || {
                for agent in agents.iter_mut().filter(|_| maker == Maker::HashiCorp) {
                    if agent.has_exited() {
                        agent.try_start()?;
                    }
                }
                check_whole(agents)
            })?;
        } else {
            self.cluster.wait_for_voters(&Vec::from_iter(self.servers()));
        }
        self.wait_until_writable()
    }

    /// Waits until both applications hold a lock, and every server and agent has all instances.
    pub(super) fn wait_until_steady(&self) -> Result<()> {
        for service in SERVICES {
            retry(TIMEOUT, "all instances are healthy", || {
                for server in &self.cluster.agents[self.servers()] {
                    let path = format!("/v1/health/service/{service}?passing&stale");
                    let found: Value = server.try_request("GET", &path, b"")?.json();
                    ensure!(found.as_array().map(Vec::len) == Some(2), "{found}");
                }
                [AFFECTED, OTHER].into_iter().try_for_each(|it| self.check_served(it, service))
            })?;
        }
        for application in &self.applications {
            application.hold_lock(if self.layout.is_timed { "15s" } else { "10m" })?;
            application.wait_for_round()?;
        }
        Ok(())
    }

    /// Checks that an agent answers with the instances of both machines, and no other.
    pub(super) fn check_served(&self, client: usize, service: &str) -> Result<()> {
        let answer = self.applications[client].look_up(service).context("no response")?;
        ensure!(answer.addresses == BTreeSet::from(self.machines()), "{answer:?}");
        Ok(())
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        self.applications.iter().for_each(|it| it.has_ended.store(true, SeqCst));
    }
}

/// Returns a setting of the unit.
fn unit(name: &str) -> Option<&'static str> {
    UNIT.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
}
