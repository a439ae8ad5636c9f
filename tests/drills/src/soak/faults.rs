//! The faults of the soak. A seed decides their order, their length and their victims.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::namespace::sh;
use harness::{Cluster, Rng};

use super::cluster::{CLIENTS, LASTING, LASTING_SERVER, SERVERS, poll};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// SIGKILL, and a later start.
    Kill(Target),
    /// SIGTERM, and a later start.
    Restart(Target),
    /// SIGSTOP, and later SIGCONT.
    Pause(Target),
    /// All packets between one agent and the others are dropped.
    Partition(Target),
    /// The lasting server gets the leadership, or gives it up.
    Transfer,
    /// Each access to the directory of the backup fails.
    StoreAway,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Leader,
    Server,
    Client,
}

/// Each of these occurs once before any is repeated.
const KINDS: [Kind; 10] = [
    Kind::Kill(Target::Leader),
    Kind::Kill(Target::Client),
    Kind::Restart(Target::Server),
    Kind::Restart(Target::Client),
    Kind::Pause(Target::Server),
    Kind::Pause(Target::Client),
    Kind::Partition(Target::Leader),
    Kind::Partition(Target::Client),
    Kind::Transfer,
    Kind::StoreAway,
];

/// An endless series of faults.
pub(super) struct Faults {
    rng: Rng,
    remaining: Vec<Kind>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Fault {
    kind: Kind,
    length: Duration,
    /// A random number that selects the victim.
    choice: usize,
}

impl Faults {
    pub(super) fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed), remaining: Vec::new() }
    }

    pub(super) fn next_fault(&mut self) -> Fault {
        if self.remaining.is_empty() {
            self.remaining = KINDS.to_vec();
        }
        let kind = self.remaining.swap_remove(self.rng.index(self.remaining.len()));
        let length = Duration::from_secs(self.rng.between(2, 21));
        Fault { kind, length, choice: self.rng.index(SERVERS * CLIENTS) }
    }
}

impl Fault {
    /// Begins the fault, and ends it after its length. Returns what was done.
    pub(super) fn inject(self, cluster: &mut Cluster) -> Result<String> {
        for agent in &mut cluster.agents {
            ensure!(!agent.has_exited(), "{} has stopped by itself", agent.spec.name);
        }
        let leader = cluster.try_leader()?;
        let victim = self.victim(leader);
        let agent = &mut cluster.agents[victim];
        let role = if victim == leader { "the leader " } else { "" };
        let (name, length) = (format!("{role}{}", agent.spec.name), self.length);
        match self.kind {
            Kind::Kill(_) => {
                agent.kill();
                sleep(length);
                agent.try_start()?;
                Ok(format!("killed {name} for {length:?}"))
            }
            Kind::Restart(_) => {
                agent.stop()?;
                sleep(length);
                agent.try_start()?;
                Ok(format!("stopped {name} for {length:?}"))
            }
            Kind::Pause(_) => {
                agent.pause();
                sleep(length);
                agent.resume();
                Ok(format!("paused {name} for {length:?}"))
            }
            Kind::Partition(_) => {
                cluster.cut_off(victim..victim + 1)?;
                sleep(length);
                cluster.reconnect()?;
                Ok(format!("cut off {name} for {length:?}"))
            }
            Kind::Transfer => {
                transfer_leadership(cluster, victim)?;
                Ok(format!("made {name} the leader"))
            }
            Kind::StoreAway => {
                hide_store(cluster, length)?;
                Ok(format!("hid the store for {length:?}"))
            }
        }
    }

    /// Returns the index of the agent that suffers the fault. A fault that would end a lasting agent hits its neighbour.
    fn victim(self, leader: usize) -> usize {
        let chosen = |target| match target {
            Target::Leader => leader,
            Target::Server => self.choice % SERVERS,
            Target::Client => SERVERS + self.choice % CLIENTS,
        };
        let spare = |agent: usize| if LASTING.contains(&agent) { agent + 1 } else { agent };
        match self.kind {
            Kind::Kill(target) | Kind::Restart(target) => spare(chosen(target)),
            Kind::Pause(target) | Kind::Partition(target) => chosen(target),
            Kind::Transfer if leader == LASTING_SERVER => 1 + self.choice % (SERVERS - 1),
            Kind::Transfer | Kind::StoreAway => LASTING_SERVER,
        }
    }
}

/// Makes each access to the store fail for a while, by covering it with a link to itself.
///
/// An empty directory would be another fault: the servers would report for ten minutes that objects were removed.
fn hide_store(cluster: &Cluster, length: Duration) -> Result<()> {
    let store = cluster.store();
    let share = store.parent().context("the store's parent")?.display();
    let name = store.file_name().context("the store's name")?.display();
    let cover = format!("{share}.loop");
    sh(&format!(
        "mkdir -p '{cover}'; ln -sfn {name} '{cover}/{name}'; mount --bind '{cover}' '{share}'"
    ))?;
    sleep(length);
    sh(&format!("umount --lazy '{share}'"))
}

fn transfer_leadership(cluster: &Cluster, to: usize) -> Result<()> {
    let (asked, name) = (&cluster.agents[LASTING_SERVER], &cluster.agents[to].spec.name);
    poll(&format!("{name} leads"), || {
        let raft = asked.try_request("GET", "/v1/operator/raft/configuration", b"")?.json();
        let mut servers = raft["Servers"].as_array().into_iter().flatten();
        let server = servers.find(|server| server["Node"] == *name).context("it is no member")?;
        if server["Leader"] != true {
            let id = server["ID"].as_str().unwrap_or_default();
            asked.try_request(
                "POST",
                &format!("/v1/operator/raft/transfer-leader?id={id}"),
                b"",
            )?;
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_occurs_and_none_ends_a_lasting_agent() {
        for seed in 0..50 {
            let mut faults = Faults::new(seed);
            let faults = Vec::from_iter(KINDS.iter().map(|_| faults.next_fault()));
            assert!(KINDS.iter().all(|kind| faults.iter().any(|fault| fault.kind == *kind)));
            let ends = |fault: &&Fault| matches!(fault.kind, Kind::Kill(_) | Kind::Restart(_));
            for fault in faults.iter().filter(ends) {
                assert!((0..SERVERS).all(|leader| !LASTING.contains(&fault.victim(leader))));
            }
        }
    }
}
