//! The three servers between two disasters, which the steps of the manual set up and rebuild.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use harness::{Agent, Cluster, TIMEOUT, retry};

use super::infrastructure::{Infrastructure, request, wait_until_writable};
use super::steps::{self, Step};
use super::terminal;
use crate::writer::PREFIX;

/// The manual's names of the servers that join the first.
const OTHER_SERVERS: [&str; 2] = ["s2", "s3"];

/// The files of `setup secrets` that a rebuild needs.
const SECRETS: [&str; 3] = ["admin.env", "recovery.key", "server.token"];

pub(super) struct Servers<'a> {
    infrastructure: &'a Infrastructure,
    /// The number of disasters before them.
    disasters: usize,
    /// `s1`, and then the others in the order in which the manual has named them.
    cluster: Cluster,
    /// The management token, which outlasts all disasters.
    token: String,
    /// The contents of [`SECRETS`], which are kept away from the machines.
    secrets: Vec<Vec<u8>>,
}

impl<'a> Servers<'a> {
    /// Follows "Run in production". Also returns the machine of the client agent.
    pub(super) fn set_up(infrastructure: &'a Infrastructure) -> Result<(Self, Agent)> {
        let cluster = Cluster::of(infrastructure.path(), vec![infrastructure.machine("s1", 0)?]);
        let (token, secrets) = Default::default();
        let mut servers = Self { infrastructure, disasters: 0, cluster, token, secrets };
        // Their names must resolve from the start.
        OTHER_SERVERS.iter().try_for_each(|name| infrastructure.machine(name, 0).map(drop))?;
        steps::production().try_for_each(|step| servers.follow(step))?;
        servers.token = servers.run(r#"printf %s "$CONSUL_HTTP_TOKEN""#)?;
        for name in SECRETS {
            let secret = std::fs::read(servers.first().directory().join(name))?;
            servers.secrets.push(secret);
        }
        servers.wait_until_complete()?;
        let web = servers.cluster.agents.pop_if(|machine| machine.spec.name == "web1");
        Ok((servers, web.context("the manual's last machine is not web1")?))
    }

    /// Follows "Add a datacenter", and returns its server.
    pub(super) fn add_datacenter(&mut self) -> Result<Agent> {
        steps::second_datacenter().try_for_each(|step| self.follow(step))?;
        let remote = self.cluster.agents.pop_if(|machine| machine.spec.name == "dc2-s1");
        remote.context("the manual's last machine is not dc2-s1")
    }

    /// Gives killed servers their names back, and boots them.
    pub(super) fn boot(&mut self) -> Result<()> {
        for machine in &mut self.cluster.agents {
            self.infrastructure.point_name(&machine.spec.name, machine.spec.address)?;
            terminal::boot(machine)?;
        }
        self.wait_until_complete()
    }

    /// Brings the secrets to a new machine, rebuilds the first server there from a store, and waits until that serves.
    pub(super) fn rebuild_first(&self, disasters: usize, store: &str) -> Result<Self> {
        let first = self.infrastructure.machine("s1", disasters)?;
        for (name, secret) in SECRETS.iter().zip(&self.secrets) {
            std::fs::write(first.directory().join(name), secret)?;
        }
        let (token, secrets) = (self.token.clone(), self.secrets.clone());
        let cluster = Cluster::of(self.infrastructure.path(), vec![first]);
        let mut servers =
            Self { infrastructure: self.infrastructure, disasters, cluster, token, secrets };
        for step in steps::first_server() {
            if step.code.contains(" setup restore ") {
                // The drill takes no time to prepare machines, so the last heartbeat is still recent.
                let code = &step.code.replace(terminal::BUCKET, &format!("-assume-lost '{store}'"));
                servers.follow(Step { code, ..step })?;
            } else {
                // The agent stays off, since the restore has no service to stop.
                servers.run(step.code)?;
            }
        }
        wait_until_writable(servers.first(), &self.token)?;
        Ok(servers)
    }

    /// Does the other steps of the rebuild.
    pub(super) fn rebuild_others(&mut self) -> Result<()> {
        steps::other_servers().try_for_each(|step| self.follow(step))?;
        self.wait_until_complete()
    }

    fn follow(&mut self, step: Step<'_>) -> Result<()> {
        let Some(name) = step.target() else {
            let first = self.first();
            return if step.repeats {
                terminal::run_until_it_succeeds(first, step.code)
            } else {
                terminal::run(first, step.code).map(drop)
            };
        };
        self.run(step.code)?;
        if name != "s1" {
            let machine = self.infrastructure.machine(name, self.disasters)?;
            terminal::run(&machine, ". ../ssh-command < ../ssh-input")?;
            self.cluster.servers += usize::from(OTHER_SERVERS.contains(&name));
            self.cluster.agents.push(machine);
        }
        let machine = self.cluster.agents.iter_mut().find(|machine| machine.spec.name == name);
        let machine = machine.context("a machine")?;
        terminal::boot(machine)?;
        if !step.waits() {
            return Ok(());
        }
        retry(TIMEOUT, "a ready agent", || request(&machine.spec, "", "GET", "/v1/agent/ready"))
            .map(drop)
    }

    /// Waits until all servers vote, and each agent takes a write.
    fn wait_until_complete(&mut self) -> Result<()> {
        for machine in &mut self.cluster.agents {
            machine.token = Some(self.token.clone());
        }
        self.wait_for_voters()?;
        self.cluster.agents.iter().try_for_each(|machine| wait_until_writable(machine, &self.token))
    }

    pub(super) fn first(&self) -> &Agent {
        &self.cluster.agents[0]
    }

    /// Runs commands in the terminal of the first server, and returns their output.
    pub(super) fn run(&self, code: &str) -> Result<String> {
        terminal::run(self.first(), code)
    }

    pub(super) fn token(&self) -> &str {
        &self.token
    }

    /// Returns the keys that the writers have left.
    pub(super) fn keys(&self) -> Result<BTreeSet<String>> {
        // Unlike the prefix, the root is never empty.
        let list = || request(&self.first().spec, &self.token, "GET", "/v1/kv/?keys&consistent");
        let keys: Vec<String> = serde_json::from_value(retry(TIMEOUT, "the keys", list)?.json())?;
        Ok(keys.into_iter().filter(|key| key.starts_with(PREFIX)).collect())
    }

    /// Waits until these servers vote, and no others.
    pub(super) fn wait_for_voters(&self) -> Result<()> {
        self.cluster.wait_until_all_vote()
    }

    /// Waits until a client agent has moved to this generation. A write doesn't show that, since `s1` keeps its address.
    pub(super) fn wait_for_client(&self, client: &Agent) -> Result<()> {
        let info = format!("consul info -token={} | grep -w generation", self.token);
        let own = self.run(&info)?;
        retry(TIMEOUT, "the client agent uses these servers", || {
            let used = terminal::run(client, &info)?;
            ensure!(used == own, "it has {used}, and they have {own}");
            Ok(())
        })?;
        wait_until_writable(client, &self.token)
    }

    pub(super) fn wait_until_backed_up(&self) -> Result<()> {
        terminal::run_until_it_succeeds(self.first(), "consul snapshot status")
    }

    /// Runs `consul snapshot sync`, and returns its seconds.
    pub(super) fn time_sync(&self) -> Result<f64> {
        let timed = self.run("TIMEFORMAT=%R; { time consul snapshot sync; } 2>&1")?;
        Ok(timed.lines().last().unwrap_or_default().parse()?)
    }

    pub(super) fn hand_over(&self) -> Result<()> {
        let former = self.cluster.try_leader()?;
        self.run("consul operator raft transfer-leader")?;
        retry(TIMEOUT, "another leader", || {
            ensure!(self.cluster.try_leader()? != former, "the former one leads");
            Ok(())
        })
    }

    /// Kills the leader, and boots it again once it has a successor.
    pub(super) fn crash_leader(&mut self) -> Result<()> {
        let former = self.cluster.try_leader()?;
        self.cluster.agents[former].kill();
        let start = Instant::now();
        self.cluster.try_leader()?;
        println!("   the leader was killed, and replaced after {:.2?}", start.elapsed());
        terminal::boot(&mut self.cluster.agents[former])?;
        // Commands run on the first server.
        wait_until_writable(self.first(), &self.token)
    }

    /// Kills all at the same moment, so that none uploads after the others.
    pub(super) fn kill(&mut self) -> Result<()> {
        for machine in &mut self.cluster.agents {
            ensure!(!machine.has_exited(), "{} has stopped by itself", machine.spec.name);
            machine.crash()?;
        }
        self.cluster.agents.iter_mut().for_each(Agent::kill);
        Ok(())
    }

    /// Boots the lost servers with their disks, except the first, whose address is taken. They must be fenced.
    pub(super) fn boot_until_fenced(mut self) -> Result<()> {
        let booted = &mut self.cluster.agents[1..];
        booted.iter_mut().try_for_each(terminal::boot)?;
        for machine in booted.iter() {
            let which = format!("an old server of cluster {}", self.disasters);
            retry(TIMEOUT, &format!("{which} is fenced"), || {
                let log = machine.process().log();
                ensure!(log.contains("raft/*.superseded"), "its log is:\n{log}");
                Ok(())
            })?;
            println!("   {which} has returned, and was fenced");
        }
        // They restart by themselves, and new servers have their names.
        booted.iter_mut().for_each(Agent::kill);
        Ok(())
    }
}
