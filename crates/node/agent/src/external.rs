//! Runs this agent's share of the checks of nodes without an agent.
//!
//! The leader assigns the checks and writes their results; [`model::external`] has the messages. An agent that is cut
//! off sees every target fail, so it reports a failure only if that repeats after a successful call to the leader. When
//! a call fails, it stops all checks and forgets their results.

mod definition;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use model::external::{
    AssignmentId, CALL_TIMEOUT, HEARTBEAT, Heartbeat, MESSAGE_BYTES, Outcome, ShareUpdate,
};
use model::{Error, Text, Uuid, operation};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rpc::{Cluster, OperateOptions};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::definition::Definition;
use crate::SharedToken;
use crate::checks::{self, Report, Runner};
use crate::definition::Status;

/// How long a new result waits for others, so that they share a call.
const BATCHING: Duration = Duration::from_millis(200);

/// The average time between the first runs of checks that start together, and the longest wait for a first run.
const START_SPACING: Duration = Duration::from_millis(5);
const START_DELAY_MAX: Duration = Duration::from_secs(10);

/// The reports that may wait during a call. Further checks pause.
const REPORTS_MAX: usize = 1024;

/// The number of failed calls in a row that is worth a warning. An election causes fewer.
const FAILURES_WARNED: u32 = 3;

/// The configuration of a runner.
#[derive(Debug, Clone)]
pub struct Config {
    /// This agent's node.
    pub node: Text,
    /// The token of this agent's node.
    pub token: SharedToken,
    /// How checks are run, and which addresses they may reach.
    pub checks: checks::Config,
    /// How long a change of a check's output alone waits.
    pub update_interval: Duration,
    /// The seed of the delays of first runs.
    pub seed: u64,
}

/// Runs the checks that the leader assigns, until it is dropped.
pub async fn run(cluster: Cluster, config: Config) {
    let mut rng = StdRng::seed_from_u64(config.seed);
    let (mut share, mut failures) = (Share::new(None), 0_u32);
    loop {
        let suspects = std::mem::take(&mut share.suspects);
        let heartbeat =
            Heartbeat { node: config.node.clone(), lease: share.lease, results: share.results() };
        let update = match call(&cluster, heartbeat, &config.token).await {
            Ok(update) => update,
            Err(error) => {
                (share, failures) = (Share::new(None), failures.saturating_add(1));
                if failures == FAILURES_WARNED {
                    tracing::warn!("this agent runs no external checks for now: {error}");
                }
                sleep(HEARTBEAT).await;
                continue;
            }
        };
        if std::mem::take(&mut failures) >= FAILURES_WARNED {
            tracing::info!("this agent runs external checks again");
        }
        if share.lease != Some(update.lease) {
            share = Share::new(Some(update.lease));
        }
        let is_behind = update.has_more;
        share.update(update, suspects, &config.checks, &mut rng);
        share.collect(is_behind, &config).await;
    }
}

async fn call(
    cluster: &Cluster,
    heartbeat: Heartbeat,
    token: &SharedToken,
) -> Result<ShareUpdate, Error> {
    let options = OperateOptions { token: token.get(), ..OperateOptions::default() };
    let call = cluster.operate(operation::RunExternalChecks(Box::new(heartbeat)), options);
    let silence = |_| Error::Unavailable(format!("no response of the leader in {CALL_TIMEOUT:?}"));
    timeout(CALL_TIMEOUT, call).await.map_err(silence)?
}

/// The checks of one lease.
struct Share {
    lease: Option<Uuid>,
    checks: BTreeMap<AssignmentId, Assigned>,
    /// The checks that have failed once, and run again after the next successful call.
    suspects: Vec<AssignmentId>,
    unsent: BTreeMap<AssignmentId, Outcome>,
    sender: mpsc::Sender<Report>,
    reports: mpsc::Receiver<Report>,
}

struct Assigned {
    definition: Definition,
    /// `None` while it is a suspect.
    runner: Option<Runner>,
    /// Whether its previous run has failed.
    has_failed: bool,
    /// The last result for the leader, and its time.
    reported: Option<(Outcome, Instant)>,
}

impl Share {
    fn new(lease: Option<Uuid>) -> Self {
        let (sender, reports) = mpsc::channel(REPORTS_MAX);
        let (checks, suspects, unsent) = Default::default();
        Self { lease, checks, suspects, unsent, sender, reports }
    }

    /// Takes the results for one call.
    fn results(&mut self) -> Vec<(AssignmentId, Outcome)> {
        let (mut results, mut bytes) = (Vec::new(), 0);
        while bytes < MESSAGE_BYTES
            && let Some((id, outcome)) = self.unsent.pop_first()
        {
            bytes += 32 + outcome.output.len();
            results.push((id, outcome));
        }
        results
    }

    /// Stops and starts checks as the leader says, and repeats those that had failed before the call.
    fn update(
        &mut self,
        ShareUpdate { stop, start, .. }: ShareUpdate,
        mut starting: Vec<AssignmentId>,
        config: &checks::Config,
        rng: &mut StdRng,
    ) {
        for id in stop {
            self.checks.remove(&id);
            self.unsent.remove(&id);
        }
        for (id, check) in start {
            let Some(definition) = Definition::of(&check, config.output_max) else {
                let (node, id) = (&check.node, &check.check_id);
                tracing::warn!("check {id:?} of {node:?} is not an HTTP, TCP or gRPC check");
                continue;
            };
            let assigned = Assigned { definition, runner: None, has_failed: false, reported: None };
            self.checks.insert(id, assigned);
            starting.push(id);
        }
        let count = u32::try_from(starting.len()).unwrap_or(u32::MAX);
        let spread = START_SPACING.saturating_mul(count).min(START_DELAY_MAX);
        for id in starting {
            let Some(Assigned { definition, runner, .. }) = self.checks.get_mut(&id) else {
                continue;
            };
            let Definition { name, kind, interval, .. } = definition;
            // `start` waits for this part of the interval, as a fraction of the largest number.
            let parts = interval.as_millis().div_ceil(spread.as_millis()).max(1);
            let random = rng.random::<u64>() / u64::try_from(parts).unwrap_or(u64::MAX);
            let reports = self.sender.clone();
            *runner = Some(checks::start(name.clone(), id, kind, config, reports, random));
        }
    }

    /// Receives reports until the next call is due.
    async fn collect(&mut self, is_behind: bool, config: &Config) {
        let mut due = Instant::now() + HEARTBEAT;
        loop {
            if is_behind || !self.unsent.is_empty() || !self.suspects.is_empty() {
                due = due.min(Instant::now() + BATCHING);
            }
            match timeout_at(due, self.reports.recv()).await {
                Ok(Some(report)) => self.receive(report, config, Instant::now()),
                Ok(None) | Err(_) => return,
            }
        }
    }

    fn receive(&mut self, report: Report, config: &Config, now: Instant) {
        let Report { generation: id, status, output, .. } = report;
        // A stopped check may have sent further reports.
        let Some(check) = self.checks.get_mut(&id).filter(|it| it.runner.is_some()) else { return };
        let is_failure = status == Status::Critical;
        let had_failed = std::mem::replace(&mut check.has_failed, is_failure);
        if is_failure && !had_failed {
            check.runner = None;
            self.suspects.push(id);
            return;
        }
        let output = match check.definition.output_max {
            _ if config.checks.discards_output => Text::default(),
            Some(max) => checks::truncated(output, max, 0),
            None => output,
        };
        let outcome = Outcome { status: status.name().into(), output };
        let is_news = check.reported.as_ref().is_none_or(|(before, at)| {
            before.status != outcome.status
                || (before.output != outcome.output && now - *at >= config.update_interval)
        });
        if is_news {
            check.reported = Some((outcome.clone(), now));
            self.unsent.insert(id, outcome);
        }
    }
}
