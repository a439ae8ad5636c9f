//! The command `mixed-pool`: client agents of both programs in one gossip pool, under kills, pauses and partitions.
//!
//! The faults come one after another, and the agents must agree after each. Their logs tell which members they reported as
//! failed, however briefly.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::Ipv4Addr;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::namespace::{self, Router};
use harness::{Agent, Signal};
use serde_json::json;

use super::agent::{self, get, items, wait_until_up};
use super::{Programs, retry, with_logs};
use crate::bench::random::Rng;
use xtask::arguments::Arguments;

/// The statuses in `/v1/agent/members`.
const ALIVE: u64 = 1;
const FAILED: u64 = 4;

/// The number of network namespaces. That of rack N has the addresses 10.32.N.0/24.
const RACKS: u8 = 5;

/// The agents that a kill or a pause hits.
const VICTIMS: usize = 4;

/// The time without a fault after each recovery.
const REST: Duration = Duration::from_secs(5);

/// Runs `cargo xtask mixed-pool HASHICORP_BINARY`.
pub(crate) fn mixed_pool(mut arguments: Arguments) -> Result<()> {
    let time = Duration::from_secs(60 * arguments.number("--minutes")?.unwrap_or(10).min(1440));
    let size = u8::try_from(arguments.number("--size")?.unwrap_or(50).clamp(5, 125))?;
    let rng = Rng::new(arguments.number("--seed")?.unwrap_or(1));
    let programs = Programs::read(arguments)?;
    if !namespace::enter()? {
        return Ok(());
    }
    with_logs("mixed-pool-", |folder| Pool::start(&programs, folder, size, rng)?.run(time))
}

/// Agents of HashiCorp's at the even positions, and ours at the odd ones.
struct Pool {
    agents: Vec<Agent>,
    logs: Vec<BufReader<File>>,
    router: Router,
    rng: Rng,
    /// The reports of failure about members that the reporter could reach.
    false_reports: usize,
}

impl Pool {
    fn start(programs: &Programs, folder: &Path, size: u8, rng: Rng) -> Result<Self> {
        let router = Router::start()?;
        let racks = (0..RACKS).map(|rack| router.add_host(&format!("rack{rack}")));
        let racks = racks.collect::<Result<Vec<_>>>()?;
        let mut pool = Self { agents: Vec::new(), logs: Vec::new(), router, rng, false_reports: 0 };
        for number in 0..2 * size {
            let (program, kind) = [(&programs.hashicorp, "theirs"), (&programs.ours, "ours")]
                [usize::from(number % 2)];
            let rack = number % RACKS;
            let ip = Ipv4Addr::new(10, 32, rack, 10 + number / RACKS);
            pool.router.add_address(&format!("rack{rack}"), ip)?;
            let contacts =
                Vec::from_iter(pool.agents.iter().rev().take(3).map(|it| it.spec.address));
            let settings = json!({"retry_join": contacts});
            let mut agent =
                agent::create(program, folder, &format!("{kind}-{number}"), ip, &settings)?;
            agent.spec.command_prefix = namespace::command_in(&racks[usize::from(rack)]);
            agent.try_start()?;
            wait_until_up(&mut agent)?;
            pool.logs.push(BufReader::new(File::open(agent.log_file())?));
            pool.agents.push(agent);
        }
        Ok(pool)
    }

    fn run(mut self, time: Duration) -> Result<()> {
        let faults = [Self::kill, Self::pause, Self::partition];
        println!("{} agents agree after {:.1?}", self.agents.len(), self.agree(&[])?);
        let (start, mut count) = (Instant::now(), 0);
        while start.elapsed() < time {
            faults[count % faults.len()](&mut self)?;
            count += 1;
        }
        self.agree(&[])?;
        self.false_reports += self.judge("at the end", |_, _| false)?;
        println!(
            "{count} faults in {:.0?}; all agree on the members; {} reports of a healthy member as failed",
            start.elapsed(),
            self.false_reports
        );
        ensure!(self.false_reports == 0, "healthy members were reported as failed");
        Ok(())
    }

    /// Kills agents, and restarts them once all others know.
    fn kill(&mut self) -> Result<()> {
        let victims = self.victims();
        victims.iter().try_for_each(|at| self.agents[*at].crash())?;
        let detection = self.agree(&victims)?;
        victims.iter().try_for_each(|at| self.agents[*at].try_start())?;
        let what = format!("kill of {victims:?}, known to all after {detection:.1?}");
        self.recover(&what, |_, subject| victims.contains(&subject))
    }

    fn pause(&mut self) -> Result<()> {
        let (victims, time) = (self.victims(), self.duration());
        victims.iter().try_for_each(|at| self.agents[*at].process().signal(Signal::STOP))?;
        sleep(time);
        victims.iter().try_for_each(|at| self.agents[*at].process().signal(Signal::CONT))?;
        let what = format!("pause of {victims:?} for {time:?}");
        self.recover(&what, |_, subject| victims.contains(&subject))
    }

    /// Cuts one or two racks off from the others.
    fn partition(&mut self) -> Result<()> {
        let mut rack = || u8::try_from(self.rng.below(RACKS.into()));
        let cut = Vec::from_iter(BTreeSet::from([rack()?, rack()?]));
        let time = self.duration();
        for inner in &cut {
            for outer in (0..RACKS).filter(|rack| !cut.contains(rack)) {
                let [inner, outer] = [*inner, outer].map(|rack| format!("10.32.{rack}.0/24"));
                self.router.discard(&inner, &outer)?;
                self.router.discard(&outer, &inner)?;
            }
        }
        sleep(time);
        let is_cut = |at| cut.iter().any(|rack| usize::from(*rack) == at % usize::from(RACKS));
        let is_across = |reporter, subject| is_cut(reporter) != is_cut(subject);
        self.false_reports +=
            self.judge(&format!("partition of racks {cut:?} for {time:?}"), is_across)?;
        self.router.heal()?;
        self.recover("its end", is_across)
    }

    /// Picks as many of HashiCorp's agents as of ours.
    fn victims(&mut self) -> Vec<usize> {
        let mut victims = BTreeSet::new();
        while victims.len() < VICTIMS {
            let pair = self.rng.below(self.agents.len() as u64 / 2);
            victims.extend(usize::try_from(pair).map(|pair| 2 * pair + victims.len() % 2));
        }
        Vec::from_iter(victims)
    }

    /// Picks a time around the timeout of a suspicion.
    fn duration(&mut self) -> Duration {
        Duration::from_secs(3 + self.rng.below(28))
    }

    /// Waits until the pool is whole again, and judges the reports since the last fault.
    fn recover(&mut self, what: &str, is_true: impl Fn(usize, usize) -> bool) -> Result<()> {
        let what = format!("{what}: whole again after {:.1?}", self.agree(&[])?);
        sleep(REST);
        self.false_reports += self.judge(&what, is_true)?;
        Ok(())
    }

    /// Waits until all other agents list these as failed and the rest as alive, and returns the time for it.
    fn agree(&self, failed: &[usize]) -> Result<Duration> {
        let status = |at| if failed.contains(&at) { FAILED } else { ALIVE };
        let agents = self.agents.iter().enumerate();
        let expected =
            BTreeSet::from_iter(agents.map(|(at, it)| (it.spec.name.as_str(), status(at))));
        let start = Instant::now();
        retry("the agents to agree", || {
            for agent in self.agents.iter().filter(|it| it.is_running()) {
                let members = get(agent, "/v1/agent/members")?;
                let members = items(&members).iter();
                let found = BTreeSet::from_iter(
                    members.filter_map(|it| Some((it["Name"].as_str()?, it["Status"].as_u64()?))),
                );
                let differences = Vec::from_iter(found.symmetric_difference(&expected).take(6));
                ensure!(differences.is_empty(), "{} differs in {differences:?}", agent.spec.name);
            }
            Ok(())
        })?;
        Ok(start.elapsed())
    }

    /// Counts the false reports in the new lines of all logs. `is_true` says whether a reporter couldn't reach a subject.
    fn judge(&mut self, what: &str, is_true: impl Fn(usize, usize) -> bool) -> Result<usize> {
        let (mut true_reports, mut false_reports) = (0, Vec::new());
        for (reporter, log) in self.logs.iter_mut().enumerate() {
            for line in log.lines() {
                match failed_member(&line?) {
                    Some(subject) if is_true(reporter, subject) => true_reports += 1,
                    Some(subject) => false_reports.push((subject, reporter)),
                    None => {}
                }
            }
        }
        println!("{what}; {true_reports} true reports of failure, {} false", false_reports.len());
        if !false_reports.is_empty() {
            let subjects = BTreeSet::from_iter(false_reports.iter().map(|it| it.0));
            let by_ours = false_reports.iter().filter(|it| it.1 % 2 == 1).count();
            println!("    about {subjects:?}; {by_ours} by our agents");
        }
        Ok(false_reports.len())
    }
}

/// Returns the position of the member that a log line of either program reports as failed.
fn failed_member(line: &str) -> Option<usize> {
    let name = match line.split_once("EventMemberFailed: ") {
        Some((_, theirs)) => theirs.split(' ').next()?,
        None => line.strip_suffix(" failed")?.split_once("member '")?.1.split('\'').next()?,
    };
    name.split_once('-')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_found_in_the_logs_of_both_programs() {
        for (line, member) in [
            ("[INFO]  agent.client.serf.lan: serf: EventMemberFailed: ours-7 10.32.2.11", Some(7)),
            ("[INFO]  agent.client.serf.lan: serf: EventMemberJoin: ours-7 10.32.2.11", None),
            ("[INFO] agent: member 'theirs-12' at 10.32.2.12:8301 failed", Some(12)),
            ("[INFO] agent: member 'theirs-12' at 10.32.2.12:8301 joined", None),
        ] {
            assert_eq!(failed_member(line), member, "{line}");
        }
    }
}
