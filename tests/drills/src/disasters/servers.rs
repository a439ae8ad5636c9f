//! The three servers between two disasters, which the steps of the manual set up and rebuild.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use harness::{Signal, TIMEOUT, retry};

use super::infrastructure::{Infrastructure, Machine, request};
use super::steps::{self, Step};
use crate::writer::PREFIX;

pub(super) struct Servers<'a> {
    infrastructure: &'a Infrastructure,
    /// The number of disasters before them.
    disasters: usize,
    /// In the order in which the manual has named them, so `s1` is the first.
    machines: Vec<Machine>,
    /// The management token, which outlasts all disasters.
    token: String,
    /// The key of the backup, which is kept away from the machines.
    recovery_key: Vec<u8>,
}

impl<'a> Servers<'a> {
    /// Follows "Run in production". Also returns the machine of the client agent.
    pub(super) fn set_up(infrastructure: &'a Infrastructure) -> Result<(Self, Machine)> {
        let (machines, (token, recovery_key)) =
            (vec![infrastructure.machine("s1", 0)?], Default::default());
        let mut servers = Self { infrastructure, disasters: 0, machines, token, recovery_key };
        // Their names must resolve from the start.
        ["s2", "s3"].iter().try_for_each(|name| infrastructure.machine(name, 0).map(drop))?;
        steps::production().try_for_each(|step| servers.follow(step))?;
        servers.token = servers.first().run(r#"printf %s "$CONSUL_HTTP_TOKEN""#)?;
        servers.recovery_key = std::fs::read(servers.first().home.join("recovery.key"))?;
        servers.wait_until_complete()?;
        let web = servers.machines.pop_if(|machine| machine.spec.name == "web1");
        Ok((servers, web.context("the manual's last machine is not web1")?))
    }

    /// Follows "Add a datacenter", and returns its server.
    pub(super) fn add_datacenter(&mut self) -> Result<Machine> {
        steps::second_datacenter().try_for_each(|step| self.follow(step))?;
        self.machines
            .pop_if(|it| it.spec.name == "dc2-s1")
            .context("the manual's last machine is not dc2-s1")
    }

    /// Gives killed servers their names back, and boots them.
    pub(super) fn boot(&mut self) -> Result<()> {
        for machine in &mut self.machines {
            self.infrastructure.point_name(&machine.spec.name, machine.spec.address)?;
            machine.boot()?;
        }
        self.wait_until_complete()
    }

    /// Brings the key to a new machine, rebuilds the first server there from a store, and waits until that serves.
    pub(super) fn rebuild_first(&self, disasters: usize, store: &str) -> Result<Self> {
        let first = self.infrastructure.machine("s1", disasters)?;
        std::fs::write(first.home.join("recovery.key"), &self.recovery_key)?;
        let (token, recovery_key) = (self.token.clone(), self.recovery_key.clone());
        let mut servers = Self {
            infrastructure: self.infrastructure,
            disasters,
            machines: vec![first],
            token,
            recovery_key,
        };
        for step in steps::first_server() {
            // The drill takes no time to prepare machines, so the last heartbeat is still recent.
            let code = &step.code.replace("/mnt/backups", &format!("-assume-lost '{store}'"));
            servers.follow(Step { code, ..step })?;
        }
        servers.first().wait_until_writable(&self.token)?;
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
                first.run_until_it_succeeds(step.code)
            } else {
                first.run(step.code).map(drop)
            };
        };
        self.first().run(step.code)?;
        if name != "s1" {
            let machine = self.infrastructure.machine(name, self.disasters)?;
            machine.run(". ../ssh-command < ../ssh-input")?;
            self.machines.push(machine);
        }
        let machine = self.machines.last_mut().context("a machine")?;
        machine.boot()?;
        retry(TIMEOUT, "a ready agent", || request(&machine.spec, "", "GET", "/v1/agent/ready"))
            .map(drop)
    }

    /// Waits until all servers vote, and each agent takes a write.
    fn wait_until_complete(&self) -> Result<()> {
        self.wait_for_voters()?;
        self.machines.iter().try_for_each(|machine| machine.wait_until_writable(&self.token))
    }

    pub(super) fn first(&self) -> &Machine {
        &self.machines[0]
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
        let servers = self.machines.iter().filter(|machine| machine.spec.name != "web1");
        let expected = BTreeSet::from_iter(servers.map(|it| it.spec.server().to_string()));
        retry(TIMEOUT, "three voters", || {
            let path = "/v1/operator/raft/configuration";
            let peers = request(&self.first().spec, &self.token, "GET", path)?.json();
            let voters = peers["Servers"].as_array().into_iter().flatten();
            let voters = voters.filter(|it| it["Voter"] == true);
            let found = voters.filter_map(|it| it["Address"].as_str().map(str::to_owned));
            ensure!(BTreeSet::from_iter(found) == expected, "{peers}");
            Ok(())
        })
    }

    /// Waits until a client agent has moved to this generation. A write doesn't show that, since `s1` keeps its address.
    pub(super) fn wait_for_client(&self, client: &Machine) -> Result<()> {
        let info = format!("consul info -token={} | grep -w generation", self.token);
        let own = self.first().run(&info)?;
        retry(TIMEOUT, "the client agent uses these servers", || {
            let used = client.run(&info)?;
            ensure!(used == own, "it has {used}, and they have {own}");
            Ok(())
        })?;
        client.wait_until_writable(&self.token)
    }

    pub(super) fn wait_until_backed_up(&self) -> Result<()> {
        self.first().run_until_it_succeeds("consul snapshot status")
    }

    /// Runs `consul snapshot sync`, and returns its seconds.
    pub(super) fn time_sync(&self) -> Result<f64> {
        let timed = self.first().run("TIMEFORMAT=%R; { time consul snapshot sync; } 2>&1")?;
        Ok(timed.lines().last().unwrap_or_default().parse()?)
    }

    /// Waits until a server other than `former` says that it leads, and returns its position.
    fn leader(&self, former: Option<usize>) -> Result<usize> {
        let leads = |at: &usize| {
            let spec = &self.machines[*at].spec;
            let leader = request(spec, &self.token, "GET", "/v1/status/leader");
            leader.is_ok_and(|leader| leader.json() == spec.server().to_string())
        };
        let others = (0..self.machines.len()).filter(|at| Some(*at) != former);
        retry(TIMEOUT, "a leader", || others.clone().find(leads).context("there is none"))
    }

    pub(super) fn hand_over(&self) -> Result<()> {
        let former = self.leader(None)?;
        self.first().run("consul operator raft transfer-leader")?;
        self.leader(Some(former)).map(drop)
    }

    /// Kills the leader, and boots it again once it has a successor.
    pub(super) fn crash_leader(&mut self) -> Result<()> {
        let former = self.leader(None)?;
        self.machines[former].agent = None;
        let start = Instant::now();
        self.leader(Some(former))?;
        println!("   the leader was killed, and replaced after {:.2?}", start.elapsed());
        self.machines[former].boot()?;
        // Commands run on the first server.
        self.first().wait_until_writable(&self.token)
    }

    /// Kills all at the same moment, so that none uploads after the others.
    pub(super) fn kill(&mut self) -> Result<()> {
        for machine in &mut self.machines {
            let agent = machine.agent.as_mut().context("a server without an agent")?;
            ensure!(agent.status().is_none(), "{} has stopped by itself", machine.spec.name);
            agent.signal(Signal::KILL)?;
        }
        self.machines.iter_mut().for_each(|machine| machine.agent = None);
        Ok(())
    }

    /// Boots the lost servers with their disks, except the first, whose address is taken. They must stop as fenced.
    pub(super) fn boot_until_fenced(mut self) -> Result<()> {
        let booted = self.machines[1..].iter_mut().map(Machine::boot);
        for agent in booted.collect::<Result<Vec<_>>>()? {
            let which = format!("an old server of cluster {}", self.disasters);
            agent.wait(TIMEOUT).with_context(|| format!("{which} is not fenced"))?;
            let log = agent.log();
            ensure!(log.contains("raft/*.superseded"), "{which} has stopped unfenced:\n{log}");
            println!("   {which} has returned, and was fenced");
        }
        Ok(())
    }
}
