//! The operator: runs `consul migrate takeover` and `back`, and does what they print, also after a fault.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use harness::namespace::sh;
use harness::{Agent, Cluster, Process, Signal};

use super::TIMEOUT;
use super::datacenter::{Datacenter, MANAGEMENT_TOKEN, TLS_VARIABLES, wait_until_formed};
use crate::bench::random::Rng;

/// How often a command is run before the operator gives up.
pub(super) const ATTEMPTS_MAX: usize = 5;

/// The flag that states that the old servers can't return.
const FENCED: &str = "-fenced";

/// The end of the advice for a takeover that can't go on.
pub(super) const BEGIN_AGAIN: &str = "begin again";

/// What each command prints as it goes on. The empty text stands for its start.
pub(super) const TAKEOVER_STEPS: &[&str] =
    &["", "Waiting", "Frozen and saved", "Restored", "are in use"];
pub(super) const BACK_STEPS: &[&str] = &["", "no more writes"];

/// The process that a fault kills.
#[derive(Debug, Clone, Copy)]
enum Victim {
    Command,
    /// The leader of the servers whose state moves.
    Survivor,
    /// The server of ours at this position.
    Ours(usize),
}

/// A SIGKILL during a command.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fault {
    victim: Victim,
    /// The delay counts from when the command prints this.
    after: &'static str,
    delay: Duration,
    /// Whether the operator then undoes the freeze if the command offers that, and begins again.
    prefers_undo: bool,
}

impl Fault {
    /// Picks a fault after one of these steps.
    pub(super) fn random(rng: &mut Rng, steps: &[&'static str]) -> Self {
        // Scrambled, since the generator's first numbers are alike for neighbouring seeds.
        let mut below =
            |end: u8| rng.next().wrapping_mul(0x2545_F491_4F6C_DD1D).to_be_bytes()[0] % end;
        let victims = [Victim::Command, Victim::Survivor, Victim::Ours(below(3).into())];
        Self {
            victim: victims[usize::from(below(4) % 3)],
            after: steps[usize::from(below(u8::MAX)) % steps.len()],
            // Most steps take milliseconds, so short delays are the most frequent.
            delay: Duration::from_millis((1 << below(8)) - 1),
            prefers_undo: below(2) == 0,
        }
    }
}

/// The servers whose state a command moves.
#[derive(Debug, Clone, Copy)]
enum Side {
    Old,
    New,
}

/// How a command has ended.
pub(super) struct Ending {
    /// None after a kill.
    pub(super) code: Option<i32>,
    pub(super) output: String,
}

impl Ending {
    fn last_line(&self) -> &str {
        self.output.lines().last().unwrap_or_default()
    }

    pub(super) fn summary(&self) -> &str {
        let error = self.output.lines().find(|line| line.starts_with("Error"));
        error.unwrap_or(if self.code.is_some() { self.last_line() } else { "killed" })
    }
}

pub(super) struct Operator<'a, 'b> {
    pub(super) datacenter: &'a mut Datacenter<'b>,
    pub(super) commands: usize,
    /// The faults, and what was done about them.
    pub(super) events: Vec<String>,
}

impl<'a, 'b> Operator<'a, 'b> {
    pub(super) fn new(datacenter: &'a mut Datacenter<'b>) -> Self {
        Self { datacenter, commands: 0, events: Vec::new() }
    }

    /// Takes the datacenter over. Afterwards all of our servers run, and none of HashiCorp's.
    pub(super) fn take_over(&mut self, mut fault: Option<Fault>) -> Result<()> {
        let has_fault = fault.is_some();
        let mut prefers_undo = fault.is_some_and(|it| it.prefers_undo);
        let mut survivor = wait_until_formed(&self.datacenter.old)?;
        fs::write(self.datacenter.folder.join("old.token"), MANAGEMENT_TOKEN)?;
        for _ in 0..ATTEMPTS_MAX {
            let old = &self.datacenter.old.agents[survivor];
            let mut words = vec![
                "takeover".to_owned(),
                format!("-from={}", self.datacenter.url(old)),
                format!("-http-addr={}", self.datacenter.url(&self.datacenter.new.agents[0])),
                "-from-token-file=old.token".to_owned(),
                format!("-stop-leader=kill -9 {}", old.process().id()),
            ];
            let ending = self.run(&words, Side::Old, survivor, fault.take())?;
            self.start_all(Side::New)?;
            match ending.code {
                Some(0) => return self.datacenter.old.agents[survivor].crash(),
                Some(2) if ending.output.contains(FENCED) => {
                    // The operator fences them by never starting them with these directories again.
                    self.datacenter.old.agents[survivor].crash()?;
                    words.push(FENCED.to_owned());
                    let ending = self.run(&words, Side::Old, survivor, None)?;
                    ensure!(ending.code == Some(0), "with {FENCED}: {}", ending.output);
                    return Ok(());
                }
                _ if !has_fault => bail!("the command failed without a fault: {}", ending.output),
                _ => self.events.push(format!("takeover: {}", ending.summary())),
            }
            words.push("-dry-run".to_owned());
            let standing = self.run(&words, Side::Old, survivor, None)?;
            let advice = standing.last_line();
            let undoes = advice.contains("frozen and saved") && std::mem::take(&mut prefers_undo);
            // The leader was killed before the command had changed anything.
            let has_not_begun = advice.contains("Error asking the leader");
            if undoes || has_not_begun || advice.contains(BEGIN_AGAIN) {
                if advice.contains("migrate back") {
                    let back = ["back".to_owned(), words[2].clone()];
                    let ending = self.run(&back, Side::Old, survivor, None)?;
                    ensure!(ending.code == Some(0), "giving up has failed: {}", ending.output);
                }
                self.events.push("started the old servers, and began again".to_owned());
                survivor = self.start_all(Side::Old)?;
            } else {
                let stage = advice.split('.').next().unwrap_or_default();
                self.events.push(format!("went on from \"{stage}\""));
            }
        }
        bail!("no success in {ATTEMPTS_MAX} attempts: {:#?}", self.events)
    }

    /// Hands the datacenter back. Afterwards all of HashiCorp's servers run, and none of ours.
    pub(super) fn go_back(&mut self, mut fault: Option<Fault>) -> Result<()> {
        let has_fault = fault.is_some();
        for _ in 0..ATTEMPTS_MAX {
            let survivor = self.start_all(Side::New)?;
            let address = format!(
                "-http-addr={}",
                self.datacenter.url(&self.datacenter.new.agents[survivor])
            );
            let ending =
                self.run(&["back".to_owned(), address], Side::New, survivor, fault.take())?;
            if ending.code != Some(0) {
                ensure!(has_fault, "the command failed without a fault: {}", ending.output);
                self.events.push(format!("back: {}; began again", ending.summary()));
                continue;
            }
            let source = self.datacenter.folder.join("consul-takeover/raft");
            for (at, server) in self.datacenter.old.agents.iter_mut().enumerate() {
                if has_fault && at == 0 {
                    self.events.push(format!("back: forgot the directory of {}", server.spec.name));
                    continue;
                }
                let raft = server.data_dir().join("raft");
                fs::remove_dir_all(&raft)?;
                sh(&format!("cp -r '{}' '{}'", source.display(), raft.display()))?;
            }
            self.datacenter.new.agents.iter_mut().try_for_each(Agent::crash)?;
            return self.start_all(Side::Old).map(drop);
        }
        bail!("no success in {ATTEMPTS_MAX} attempts: {:#?}", self.events)
    }

    fn servers(&mut self, side: Side) -> &mut Cluster {
        match side {
            Side::Old => &mut self.datacenter.old,
            Side::New => &mut self.datacenter.new,
        }
    }

    /// Starts the killed servers of a side, and returns the position of their leader.
    fn start_all(&mut self, side: Side) -> Result<usize> {
        let cluster = self.servers(side);
        for server in &mut cluster.agents {
            if !server.is_running() {
                server.try_start()?;
            }
        }
        wait_until_formed(cluster)
    }

    /// Starts `consul migrate` in the datacenter's folder.
    pub(super) fn start(&mut self, words: &[String], token: &str) -> Result<Process> {
        self.commands += 1;
        let path = self.datacenter.folder.join(format!("command-{}.log", self.commands));
        let mut command = harness::command(&self.datacenter.programs.ours);
        command.arg("migrate").args(words).current_dir(self.datacenter.folder);
        // The operator's own CONSUL_ variables must not redirect it.
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("CONSUL_HTTP_TOKEN", token);
        command.envs(TLS_VARIABLES.into_iter().filter(|_| self.datacenter.layout.has_tls));
        Process::try_start(&mut command, path)
    }

    /// Runs `consul migrate`, and kills all servers of `side` but `survivor` when it asks for that. A fault that is due
    /// after its end is left out.
    fn run(
        &mut self,
        words: &[String],
        side: Side,
        survivor: usize,
        mut fault: Option<Fault>,
    ) -> Result<Ending> {
        let token = match side {
            Side::Old => self.datacenter.first_token(),
            Side::New => MANAGEMENT_TOKEN,
        };
        let mut child = self.start(words, token)?;
        let (start, mut is_frozen, mut origin) = (Instant::now(), false, None);
        loop {
            let status = child.status();
            let output = child.log();
            if let Some(status) = status {
                if fault.is_some() {
                    self.events.push(format!("{}: ended before its fault", words[0]));
                }
                return Ok(Ending { code: status.code(), output });
            }
            ensure!(start.elapsed() < TIMEOUT, "the command still runs: {output}");
            if !is_frozen && output.contains("Now kill these") {
                let mut followers = self.servers(side).agents.iter_mut().enumerate();
                followers
                    .try_for_each(|(at, it)| if at == survivor { Ok(()) } else { it.crash() })?;
                is_frozen = true;
            }
            if origin.is_none() && fault.is_some_and(|it| output.contains(it.after)) {
                origin = Some(Instant::now());
            }
            let is_due = |it: &mut Fault| origin.is_some_and(|origin| origin.elapsed() >= it.delay);
            if let Some(Fault { victim, .. }) = fault.take_if(is_due) {
                let server = match victim {
                    Victim::Command => None,
                    Victim::Ours(at) if self.datacenter.new.agents[at].is_running() => {
                        Some(&mut self.datacenter.new.agents[at])
                    }
                    Victim::Survivor | Victim::Ours(_) => {
                        Some(&mut self.servers(side).agents[survivor])
                    }
                };
                let name = server.as_ref().map_or("the command", |it| &it.spec.name).to_owned();
                server.map_or_else(|| child.signal(Signal::KILL), Agent::crash)?;
                let line = output.lines().last().unwrap_or_default();
                self.events.push(format!("{}: killed {name} after \"{line:.40}\"", words[0]));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}
