//! The steps of the cluster that rolls: there and back, the finish of the upgrade, and what follows from it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{Exit, Rng};

use super::production::{OLD_CLIENT, Production};
use super::requests::{Responses, compare, sweep};
use super::{Program, Programs, SERVERS, get, items, retry, step};

const STATUS: [&str; 3] = ["operator", "upgrade", "status"];
const FINISH: [&str; 3] = ["operator", "upgrade", "finish"];

/// The server that is upgraded last, and goes back first.
const LAST: usize = SERVERS - 1;

pub(super) fn run(programs: &Programs) -> Result<()> {
    let mut drill =
        Drill { programs, production: Production::start(programs)?, known: Default::default() };
    // The harness panics when one of its waits fails.
    drill.production.cluster.keep_files(true);
    let outcome = step("there and back", || drill.there_and_back())
        .and_then(|()| step("finish", || drill.finish()))
        .and_then(|()| step("points", || drill.points()))
        .and_then(|()| step("no way back", || drill.no_way_back()));
    let cluster = &mut drill.production.cluster;
    cluster.keep_files(outcome.is_err());
    outcome.with_context(|| format!("the agents' files are in {}", cluster.directory().display()))
}

struct Drill<'a> {
    programs: &'a Programs,
    production: Production,
    /// For each agent, its responses while all servers run the previous release, and while all run the new one.
    known: [Vec<Responses>; OLD_CLIENT + 1],
}

impl Drill<'_> {
    fn there_and_back(&mut self) -> Result<String> {
        let Programs { new, previous, .. } = self.programs;
        self.production.start_writers();
        self.production.join_and_revoke(previous)?;
        self.production.check()?;
        self.record_responses()?;

        (0..LAST).try_for_each(|at| self.production.restart(at, new))?;
        for leader in [LAST, 0] {
            self.production.elect(leader)?;
            self.expect_refusal("is older")?;
            self.production.check()?;
        }
        self.production.cluster.agents[LAST].stop()?;
        self.production.cluster.wait_for_state(LAST, "failed");
        self.expect_refusal("has not reported its release")?;
        (LAST..OLD_CLIENT).try_for_each(|at| self.production.restart(at, new))?;
        self.record_responses()?;

        self.production.restart(LAST, previous)?;
        for leader in [LAST, 0] {
            self.production.elect(leader)?;
            self.compare_responses()?;
        }
        // The previous release must understand what the new leader has written for a login and a revocation.
        self.production.join_and_revoke(new)?;
        self.production.check()?;
        [SERVERS, 1, 0].into_iter().try_for_each(|at| self.production.restart(at, previous))?;
        self.production.check()?;
        self.production.stop_writers()?;
        Ok(format!(
            "{} to {} and back; finish was refused while a server was old; {} writes, none lost",
            previous.release,
            new.release,
            self.production.acknowledged.len()
        ))
    }

    fn finish(&mut self) -> Result<String> {
        let Programs { new, previous, .. } = self.programs;
        self.production.start_writers();
        (0..OLD_CLIENT).try_for_each(|at| self.production.restart(at, new))?;
        self.expect_finished(false)?;
        let (leader, follower) =
            (self.production.cluster.leader(), self.production.cluster.follower());
        let agents = &mut self.production.cluster.agents;
        // The kill comes at a random moment within the time that a similar command takes.
        let start = Instant::now();
        agents[follower].run_ok(&STATUS)?;
        let took = start.elapsed().as_nanos().try_into()?;
        let delay = Duration::from_nanos(Rng::new(took).between(0, took));
        let [victim, asked] = agents.get_disjoint_mut([leader, follower])?;
        let first = std::thread::scope(|scope| {
            scope.spawn(|| {
                std::thread::sleep(delay);
                victim.kill();
            });
            asked.run(&FINISH)
        })?;
        self.production.restart(leader, new)?;
        retry("finish succeeds", || self.production.cluster.agents[follower].run_ok(&FINISH))?;
        self.expect_finished(true)?;

        self.compare_responses()?;
        self.production.join_and_revoke(previous)?;
        self.production.check()?;
        self.production.stop_writers()?;
        Ok(format!(
            "the leader was killed {delay:.0?} into the first command, which exited with {}; all servers have finished; {} writes, none lost",
            first.code,
            self.production.acknowledged.len()
        ))
    }

    fn points(&self) -> Result<String> {
        let count = self.production.restore_points()?;
        Ok(format!(
            "the backup restores all {count} states from before, during and after the upgrade"
        ))
    }

    fn no_way_back(&mut self) -> Result<String> {
        let Programs { new, previous, .. } = self.programs;
        let server = &mut self.production.cluster.agents[LAST];
        server.stop()?;
        // The previous release starts gossip and renews its identity before it opens the log.
        let raft = server.data_dir().join("raft");
        let before = files(&raft)?;
        server.spec.program.clone_from(&previous.path);
        server.try_start()?;
        let exit = server.exit_within(harness::TIMEOUT)?;
        let log = server.process().log();
        let says_why = log.contains("a later release wrote it; start that release again");
        ensure!(matches!(exit, Exit::Exited(1..)) && says_why, "{exit:?}: {log}");
        let after = files(&raft)?;
        let changed =
            before.keys().chain(after.keys()).find(|it| before.get(*it) != after.get(*it));
        ensure!(changed.is_none(), "{} has changed {changed:?}", previous.release);
        self.production.restart(LAST, new)?;
        self.expect_finished(true)?;

        self.production.rebuild()?;
        self.expect_finished(true)?;
        self.production.check()?;
        Ok(format!(
            "{} has refused a data directory and left the {} files of its log as they were; a rebuild from the backup is finished too",
            previous.release,
            before.len()
        ))
    }

    /// Checks that `finish` is refused with the name of the last server.
    fn expect_refusal(&self, why: &str) -> Result<()> {
        let agents = &self.production.cluster.agents;
        let (release, name) = (&self.programs.new.release, &agents[LAST].spec.name);
        let expected = format!("this needs all servers on release {release}; {name} {why}");
        // A restarted server may not answer yet, so the first refusals may name that one.
        let ended = retry("finish names the older server", || {
            let ended = agents[0].run(&FINISH)?;
            ensure!(ended.code == 0 || ended.err.contains(&expected), "{ended:?}");
            Ok(ended)
        })?;
        ensure!(ended.code == 1, "finish while {name} is older: {ended:?}");
        Ok(())
    }

    /// Waits until each running server says from its own state whether the upgrade is finished, and counts the old client agent.
    fn expect_finished(&self, is_finished: bool) -> Result<()> {
        let Programs { new, previous, .. } = self.programs;
        for server in self
            .production
            .cluster
            .running()
            .into_iter()
            .map(|at| &self.production.cluster.agents[at])
        {
            retry(&format!("{} says that finished is {is_finished}", server.spec.name), || {
                let status = get(server, "/v1/operator/upgrade?stale")?;
                let has = |list, program: &Program| {
                    items(&status[list]).iter().any(|it| it["Release"] == program.release)
                };
                ensure!(status["Finished"] == is_finished, "{status}");
                ensure!(has("Servers", new) && has("Clients", previous), "{status}");
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Sweeps the endpoints through each agent, and adds the responses to the known ones. Their statuses must not change.
    fn record_responses(&mut self) -> Result<()> {
        for (agent, known) in self.production.cluster.agents.iter().zip(&mut self.known) {
            let responses = sweep(agent, &[])?;
            known.push(responses.clone());
            compare(&responses, known).with_context(|| format!("through {}", agent.spec.name))?;
        }
        Ok(())
    }

    fn compare_responses(&self) -> Result<()> {
        let cluster = &self.production.cluster;
        let leader = &cluster.agents[cluster.leader()].spec.name;
        cluster.agents.iter().zip(&self.known).try_for_each(|(agent, known)| {
            let compared = compare(&sweep(agent, known)?, known);
            compared.with_context(|| format!("through {}, while {leader} leads", agent.spec.name))
        })
    }
}

/// Returns the content of each file below a directory.
fn files(directory: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(files(&path)?);
        } else if path.is_file() {
            found.insert(path.clone(), std::fs::read(path)?);
        }
    }
    Ok(found)
}
