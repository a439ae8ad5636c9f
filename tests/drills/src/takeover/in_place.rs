//! A takeover in place and its way back. The commands replace the program on each server, whose configuration never changes.

use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use harness::{Rng, Signal};
use serde_json::{Value, json};

use super::agent::{call, get, items};
use super::datacenter::{Datacenter, wait_until_formed};
use super::operator::{ATTEMPTS_MAX, BEGIN_AGAIN, Ending, Operator};
use super::{TIMEOUT, retry, supervisor};

/// The operator's management token. No server has it in its configuration.
const OPERATOR_TOKEN: &str = "00000000-0000-0000-0000-00000000dddd";

/// The command that the operator runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Takeover,
    Back,
}

impl Direction {
    fn command(self) -> &'static str {
        match self {
            Self::Takeover => "takeover",
            Self::Back => "back",
        }
    }
}

/// A SIGKILL during a command.
#[derive(Debug, Clone, Copy)]
pub(super) struct Kill {
    /// The position of a server, or none for the command.
    server: Option<usize>,
    /// The delay counts from when so many hosts have the other program.
    replaced: usize,
    delay: Duration,
}

impl Kill {
    /// Picks a kill of the command, one of a server, or both.
    pub(super) fn random(rng: &mut Rng, servers: usize) -> Vec<Self> {
        let server = Some(rng.index(servers));
        let choices = [vec![None], vec![server], vec![None, server]];
        let victims = &choices[rng.index(choices.len())];
        let kill = |server: &Option<usize>| Self {
            server: *server,
            replaced: rng.index(servers + 1),
            // Most steps take milliseconds, so short delays are the most frequent.
            delay: Duration::from_millis((1 << rng.index(10)) - 1),
        };
        victims.iter().map(kill).collect()
    }
}

impl Operator<'_, '_> {
    /// Creates the operator's token at the old servers.
    pub(super) fn create_token(&self) -> Result<()> {
        let token =
            json!({"SecretID": OPERATOR_TOKEN, "Policies": [{"Name": "global-management"}]});
        retry("a token", || {
            call(self.datacenter.old.agents[0].spec.http(), "PUT", "/v1/acl/token", &token)
        })
        .map(drop)
    }

    /// Moves all servers to the other program. After a kill it repeats the command, or first goes back if that is the advice.
    pub(super) fn replace_servers(
        &mut self,
        direction: Direction,
        mut kills: Vec<Kill>,
    ) -> Result<()> {
        let (may_fail, mut dir) = (!kills.is_empty(), self.commands);
        for _ in 0..ATTEMPTS_MAX {
            let ending = self.run_in_place(direction, &mut dir, &mut kills)?;
            if ending.code == Some(0) {
                return wait_until_formed(&self.datacenter.old).map(drop);
            }
            ensure!(may_fail, "the command failed without a fault: {}", ending.output);
            self.events.push(format!("{}: {}", direction.command(), ending.summary()));
            if direction == Direction::Takeover && ending.output.contains(BEGIN_AGAIN) {
                let back = self.run_in_place(Direction::Back, &mut dir, &mut Vec::new())?;
                self.events.push(format!("went back, and began again: {}", back.summary()));
            }
            let theirs = &self.datacenter.programs.hashicorp;
            let is_untouched =
                self.datacenter.old.agents.iter().all(|it| supervisor::is_installed(it, theirs));
            if is_untouched {
                // The checks refuse a cluster in which a server is down.
                wait_until_formed(&self.datacenter.old)?;
            }
        }
        bail!("no success in {ATTEMPTS_MAX} attempts: {:#?}", self.events)
    }

    /// Runs one command as if on another machine: with a new directory, and with the next running server's address.
    fn run_in_place(
        &mut self,
        direction: Direction,
        dir: &mut usize,
        kills: &mut Vec<Kill>,
    ) -> Result<Ending> {
        let program = match direction {
            Direction::Takeover => &self.datacenter.programs.ours,
            Direction::Back => &self.datacenter.programs.hashicorp,
        }
        .clone();
        let running = || {
            let turns = self.datacenter.old.agents.iter().cycle().skip(self.commands);
            turns
                .take(self.datacenter.old.agents.len())
                .filter(|it| TcpStream::connect(it.spec.http()).is_ok())
        };
        let ours =
            running().find(|it| supervisor::is_installed(it, &self.datacenter.programs.ours));
        // Once all of our servers are released, only the last directory has the plan.
        if direction == Direction::Takeover || ours.is_some() {
            *dir = self.commands;
        }
        let entry = running().next().unwrap_or(&self.datacenter.old.agents[0]);
        let mut words = vec![
            direction.command().to_owned(),
            "-in-place".to_owned(),
            format!("-http-addr={}", self.datacenter.url(entry)),
            format!("-dir=operator-{dir}"),
        ];
        words.extend(supervisor::replacement(&program));
        let mut child = self.start(&words, OPERATOR_TOKEN)?;
        let (start, mut replacements) = (Instant::now(), Vec::new());
        loop {
            let (status, output) = (child.status(), child.log());
            if let Some(status) = status {
                return Ok(Ending { code: status.code(), output });
            }
            ensure!(start.elapsed() < TIMEOUT, "the command still runs: {output}");
            let servers = &self.datacenter.old.agents;
            let replaced = servers.iter().filter(|it| supervisor::is_installed(it, &program));
            replacements.resize(replaced.count() + 1, Instant::now());
            let is_due = |kill: &Kill| {
                replacements.get(kill.replaced).is_some_and(|it| it.elapsed() >= kill.delay)
            };
            if let Some(at) = kills.iter().position(is_due) {
                let server = kills.remove(at).server.map(|it| &servers[it]);
                server.map_or_else(|| child.signal(Signal::KILL), supervisor::crash)?;
                let name = server.map_or("the command", |it| it.spec.name.as_str());
                let line = output.lines().last().unwrap_or_default();
                let command = direction.command();
                self.events.push(format!("{command}: killed {name} after \"{line:.60}\""));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

/// The applications on the servers' own agents. Each has a service, and a lock that depends on the health of its node.
#[derive(Debug)]
pub(super) struct Residents {
    sessions: Vec<String>,
}

impl Residents {
    pub(super) fn start(datacenter: &Datacenter<'_>) -> Result<Self> {
        let mut sessions = Vec::new();
        for server in &datacenter.old.agents {
            let put =
                |path: &str, body| retry(path, || call(server.spec.http(), "PUT", path, &body));
            let check = json!({"TTL": "1h"});
            put("/v1/agent/service/register", json!({"Name": "resident", "Check": check}))?;
            // Both programs keep a reported status across a restart, but not an initial one.
            put("/v1/agent/check/pass/service:resident", Value::Null)?;
            let session = put("/v1/session/create", json!({"TTL": "1h"}))?;
            let session = session["ID"].as_str().context("a session's id")?;
            let path = format!("/v1/kv/resident/{}?acquire={session}", server.spec.name);
            ensure!(put(&path, Value::Null)? == true, "{} has not got its lock", server.spec.name);
            sessions.push(session.to_owned());
        }
        Ok(Self { sessions })
    }

    /// Checks that each server's agent still has its service and its lock.
    pub(super) fn check(&self, datacenter: &Datacenter<'_>) -> Result<()> {
        for (server, session) in datacenter.old.agents.iter().zip(&self.sessions) {
            let get = |path: &str| retry(path, || get(server, path));
            let name = &server.spec.name;
            let lock = get(&format!("/v1/kv/resident/{name}?consistent"))?;
            ensure!(lock[0]["Session"] == **session, "the lock of {name} is now {lock}");
            let local = get("/v1/agent/services")?;
            ensure!(local["resident"].is_object(), "{name} has the services {local}");
            let healthy = get("/v1/health/service/resident?passing&consistent")?;
            ensure!(
                items(&healthy).len() == datacenter.old.agents.len(),
                "the healthy ones are {healthy}"
            );
        }
        Ok(())
    }
}
