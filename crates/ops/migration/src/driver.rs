//! Drives the state machine of the crate `takeover`: observes, asks it for a step, and executes that.

mod conclusion;
mod steps;

use std::fmt;
use std::fs::File;
use std::time::Duration;

use anyhow::{Result, bail};
use futures::future::join_all;
use jiff::Timestamp;
use serde_json::Value;
use takeover::{
    Goal, Observations, Outcome, Phase, Plan, Run, Seen, Situation, Stage, Step, Wait, names,
};
use tokio::time::{Instant, sleep};
use wording::{cause, labeled};

pub use self::conclusion::Conclusion;
use self::steps::Executed;
use super::hosts::{Hosts, Script};
use super::journal::Journal;
use super::observe::Sides;
use super::{Caller, Request, freeze, planning, resume, way_back};

/// The pause between looks while writes may wait. HashiCorp's leader steps down 0.5 s after its quorum is gone, at the earliest.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The pause between other looks, and before a failed step is repeated.
const SLOW_INTERVAL: Duration = Duration::from_millis(200);

/// After how long the command says what it waits for.
const NOTICE_DELAY: Duration = Duration::from_secs(3);

/// How long it waits for a machine on which `-replace` runs, or for an election there.
const HOST_TIMEOUT: Duration = Duration::from_secs(180);

/// How long it waits for servers that nobody restarts, and repeats a step that fails.
const SERVER_TIMEOUT: Duration = Duration::from_secs(30);

/// How long it waits for a client agent. An idle one calls at least once in two minutes.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(150);

/// How long it waits for a machine on which `-replace` has failed, since a script can fail after it has done its work.
const SCRIPT_GRACE: Duration = Duration::from_secs(3);

/// How long a minority of our servers may refuse the token. One that has just started may not have applied its log.
const REFUSAL_GRACE: Duration = Duration::from_secs(10);

/// The most steps of one command, without its waits. Five servers need less than a tenth.
const STEPS_MAX: usize = 2000;

/// How a run has ended, unless with an error. [`Driver::conclude`] tells what that means.
#[derive(Debug)]
pub struct Ending(pub(super) End);

#[derive(Debug)]
pub(super) enum End {
    /// The state machine has stopped.
    Stopped(Situation),
    /// The command only tells where things stand.
    Asked(Situation),
    /// A dry run has passed the checks.
    Checked,
    /// Something needs the operator's attention, and has been reported.
    NeedsAttention,
}

/// The wait that the state machine has asked for at each look since some time.
struct Waiting {
    wait: Wait,
    since: Instant,
    /// What was last printed about it.
    notice: String,
    /// When a script has last looked into a stopped server's directory.
    probed: Option<Instant>,
}

/// One run of `migrate takeover` or `migrate back`.
pub struct Driver<'a> {
    pub(super) request: &'a Request,
    pub(super) caller: Caller<'a>,
    pub(super) journal: Journal,
    pub(super) sides: Sides<'a>,
    pub(super) hosts: Hosts,
    pub(super) run: Run,
    /// The latest plan, once it is known to be about these servers.
    plan: Option<Plan>,
    /// The phase that a leader has confirmed at the last look.
    phase: Option<Phase>,
    /// The findings of the checks.
    checks: Value,
    /// Held while the command may write to its directory.
    lock: Option<File>,
    /// The state of the new servers right after the restore, which is read after the pause.
    first: Option<client::SnapshotDownload>,
    /// The result of the comparison.
    compared: Outcome,
    waiting: Option<Waiting>,
}

impl<'a> Driver<'a> {
    /// Prepares a run, and changes nothing.
    ///
    /// # Errors
    /// If a client can't be created.
    pub fn new(request: &'a Request, caller: Caller<'a>) -> Result<Self> {
        let sides = Sides::new(request, caller.connect)?;
        let hosts = Hosts::new(request.hosts.clone());
        let mut run = Run::new(request.goal, Timestamp::now().as_millisecond().unsigned_abs());
        run.can_fence = hosts.can_run();
        run.is_fenced = request.is_fenced;
        run.trusts_snapshot = request.trusts_snapshot;
        Ok(Self {
            request,
            caller,
            journal: Journal(request.dir.clone()),
            sides,
            hosts,
            run,
            plan: None,
            phase: None,
            checks: Value::Null,
            lock: None,
            first: None,
            compared: Outcome::Success,
            waiting: None,
        })
    }

    /// Finds out where things stand, and takes all remaining steps. It may be cancelled at any time; a later run goes on.
    ///
    /// # Errors
    /// If a step fails for good, or a wait lasts too long.
    pub async fn run(&mut self) -> Result<Ending> {
        let plan = match self.request.goal {
            Goal::Takeover => resume::find(self).await?,
            Goal::Back | Goal::Cancel => Some(way_back::find(self).await?),
        };
        let end = match plan {
            Some(plan) if !self.request.snapshot.is_empty() => {
                way_back::write_snapshot(self, plan).await?
            }
            plan => self.drive(plan).await?,
        };
        Ok(Ending(end))
    }

    /// Takes the directory, and returns its plan. A dry run makes no directory, and only reads one that another command has.
    pub(super) fn open(&mut self) -> Result<Option<Plan>> {
        if !self.request.is_dry_run {
            self.lock = Some(self.journal.lock()?);
        } else if self.journal.load()?.is_some() {
            self.lock = self.journal.lock().ok();
        }
        self.journal.load()
    }

    /// Keeps a plan for the advice, and for the next command.
    pub(super) fn store(&mut self, plan: Plan) -> Result<()> {
        if self.plan.as_ref() == Some(&plan) {
            return Ok(());
        }
        let plan = self.plan.insert(plan);
        // The servers of -server replace those of the directory only once the way back has begun.
        let is_tentative = self.request.servers.is_some()
            && plan.way_back.is_none()
            && plan.stage != Stage::HandedBack;
        if self.lock.is_some() && !is_tentative { self.journal.save(plan) } else { Ok(()) }
    }

    /// Takes all remaining steps. Without a plan, the first is the checks.
    async fn drive(&mut self, plan: Option<Plan>) -> Result<End> {
        let mut plan = match plan {
            Some(plan) => plan,
            None => {
                let mut plan = Plan::default();
                if let Executed::Ended(ending) = self.check(&mut plan).await? {
                    return Ok(ending);
                }
                Step::Check.complete(&mut plan, &mut self.run);
                plan
            }
        };
        let (mut steps, mut failing_since) = (0, None);
        while steps < STEPS_MAX {
            self.store(plan.clone())?;
            let waited = self.waiting.as_ref().map(|it| it.since.elapsed()).unwrap_or_default();
            let seen = self.sides.observe(&plan, &self.run, waited).await?;
            self.phase = seen.entry.as_ref().map(|it| it.phase);
            let step = takeover::next(&plan, &seen);
            let only_looks = match &step {
                Step::Stop(standing) => *standing != Situation::of(&plan),
                other => matches!(other, Step::Record(_) | Step::Check | Step::ReadTickets(_)),
            };
            if self.request.is_dry_run && !only_looks {
                return Ok(self.tell(&plan));
            }
            if !matches!(step, Step::Wait(_)) {
                (steps, self.waiting) = (steps + 1, None);
            }
            let stage = plan.stage;
            match Box::pin(self.execute(&step, &mut plan, &seen)).await {
                Ok(Executed::Done) => step.complete(&mut plan, &mut self.run),
                Ok(Executed::Overtaken) => sleep(POLL_INTERVAL).await,
                Ok(Executed::Ended(ending)) => return Ok(ending),
                Err(error) => {
                    let is_first = failing_since.is_none();
                    let since = *failing_since.get_or_insert_with(Instant::now);
                    if !may_pass(&step, &error) || since.elapsed() >= SERVER_TIMEOUT {
                        return Err(error);
                    }
                    if is_first {
                        self.caller.warn(format_args!(
                            "a step has failed, and is repeated: {}",
                            as_warning(&error)
                        ));
                    }
                    sleep(SLOW_INTERVAL).await;
                    continue;
                }
            }
            if !matches!(step, Step::Wait(_)) {
                failing_since = None;
            }
            let is_taking_over = self.run.goal == Goal::Takeover && !self.request.is_dry_run;
            if is_taking_over && (stage, plan.stage) == (Stage::Checked, Stage::Saved) {
                self.store(plan.clone())?;
                self.caller.say("Frozen and saved.");
            }
        }
        bail!(labeled!("no end after {STEPS_MAX} steps; let only one command run"))
    }

    /// Runs the checks of a takeover, and replaces the plan.
    async fn check(&mut self, plan: &mut Plan) -> Result<Executed> {
        let checking = planning::check(&self.request.from, &mut self.sides, &self.hosts);
        let (new, checked) = Box::pin(checking).await?;
        self.caller.show(&checked.sections);
        self.checks = serde_json::json!(checked.sections);
        if let Some(obstacle) = checked.obstacle(self.request.accepts_losses) {
            self.caller.name_obstacle(obstacle);
            return Ok(Executed::Ended(End::NeedsAttention));
        }
        if self.request.is_dry_run {
            return Ok(Executed::Ended(End::Checked));
        }
        self.journal.discard_way_back()?;
        *plan = new;
        Ok(Executed::Done)
    }

    /// Ends a dry run of a takeover that has begun.
    fn tell(&self, plan: &Plan) -> End {
        self.caller.say(match self.phase {
            Some(Phase::Awaiting) => "Our servers await the takeover, and acknowledge no write.",
            Some(Phase::Serving) => "Our servers acknowledge writes.",
            Some(Phase::HandedBack) => {
                "Our servers have handed their state back, and acknowledge no write."
            }
            None => "Our servers have no leader or don't answer, so what follows may be outdated.",
        });
        self.sides.faults.iter().for_each(|it| self.caller.warn(it));
        match Situation::of(plan) {
            // A success that nobody confirms is none.
            standing if self.phase.is_none() && standing.outcome() == Outcome::Success => {
                End::NeedsAttention
            }
            standing => End::Asked(standing),
        }
    }

    /// Waits for a moment, unless the same wait has lasted too long.
    async fn wait(&mut self, wait: &Wait, plan: &Plan, seen: &Observations) -> Result<Executed> {
        let waiting = self.waiting.take().filter(|it| it.wait == *wait);
        let waiting = self.waiting.insert(waiting.unwrap_or_else(|| Waiting {
            wait: wait.clone(),
            since: Instant::now(),
            notice: String::new(),
            probed: None,
        }));
        let waited = waiting.since.elapsed();
        let is_majority = 2 * self.sides.refusals.len() > plan.servers.all().count();
        if seen.entry.is_none()
            && waited >= if is_majority { NOTICE_DELAY } else { REFUSAL_GRACE }
            && let Some((server, error)) = self.sides.refusals.pop()
        {
            let server = format!("{}, which runs and refuses the token", names([&server]));
            return Err(freeze::refusal(error, &server, "-token-file"));
        }
        let is_silent = |id: &str| seen.servers.get(id) == Some(&Seen::Silent);
        let awaited = match wait {
            // The advice to start it would have the operator stop a server that runs.
            Wait::Host(server) if seen.servers.get(&server.id) == Some(&Seen::Listening) => {
                format!("{} to answer", names([server]))
            }
            _ => wait.to_string(),
        };
        let faults: String = self.sides.faults.iter().flat_map(|it| ["\n  ", it]).collect();
        let limit = match wait {
            Wait::Clients => CLIENT_TIMEOUT,
            Wait::Absent(_) => SERVER_TIMEOUT,
            Wait::Apply(_) => HOST_TIMEOUT,
            _ if self.hosts.can_replace() => HOST_TIMEOUT,
            // These take as long as the operator does.
            Wait::Kill(_) => Duration::MAX,
            _ if plan.is_in_place => Duration::MAX,
            _ => SERVER_TIMEOUT,
        };
        let failure = match wait {
            Wait::Ours(server) | Wait::Old(server) if waited >= SCRIPT_GRACE => {
                self.hosts.failure(Some(server))
            }
            Wait::Leader | Wait::OldLeader if waited >= SERVER_TIMEOUT => self.hosts.failure(None),
            _ => None,
        };
        if let Some(failure) = failure {
            return Err(failure);
        }
        if waited >= limit {
            return self.give_up(wait, limit, &format!("{awaited}{faults}"));
        }
        let notice = format!("Waiting for {awaited}...{faults}");
        if waited >= NOTICE_DELAY && notice != waiting.notice {
            self.caller.say(&notice);
            waiting.notice = notice;
        }
        // The answer to a release may have been lost, or have gone to another command. The awaited server may need that host for a quorum.
        if (matches!(wait, Wait::Host(_))
            || (matches!(wait, Wait::Old(_)) && waited >= NOTICE_DELAY))
            && self.hosts.can_run()
            && waiting.probed.is_none_or(|it| it.elapsed() >= NOTICE_DELAY)
        {
            let unknown = plan
                .servers
                .all()
                .filter(|it| is_silent(&it.id) && !plan.released.contains(&it.id));
            let hosts = &self.hosts;
            let probes = unknown.map(|it| async move {
                hosts.run_on(plan, it, Script::IsReleased).await.is_ok().then(|| it.id.clone())
            });
            self.sides.released.extend(join_all(probes).await.into_iter().flatten());
            waiting.probed = Some(Instant::now());
        }
        let is_urgent =
            matches!(wait, Wait::Kill(_)) || (*wait != Wait::Clients && waited < SERVER_TIMEOUT);
        sleep(if is_urgent { POLL_INTERVAL } else { SLOW_INTERVAL }).await;
        Ok(Executed::Done)
    }

    fn give_up(&mut self, wait: &Wait, limit: Duration, awaited: &str) -> Result<Executed> {
        if let Wait::Absent(server) = wait {
            if let Some(failure) = self.hosts.failure(Some(server)) {
                self.caller.warn(as_warning(&failure));
            }
            return Ok(Executed::Ended(End::Stopped(Situation::Absent(server.clone()))));
        }
        let limit = limit.as_secs();
        if *wait == Wait::Clients {
            self.caller.name_obstacle(format_args!(
                "No client agent was served within {limit} s. Read the log of one, and 'consul members' on a new server; if a listed client is gone \
                 for good, remove it with 'consul force-leave'"
            ));
            return Ok(Executed::Ended(End::NeedsAttention));
        }
        let remedy = if (self.run.goal, wait) == (Goal::Back, &Wait::Leader) {
            "\nIf the quorum is lost for good, run 'consul snapshot save -stale' at the last leader or another remaining server, and name the file with -snapshot."
        } else {
            ""
        };
        Err(labeled!("waited {limit} s in vain for {awaited}{remedy}"))
    }
}

impl fmt::Debug for Driver<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A plan and its clients have secrets.
        f.debug_struct("Driver").field("run", &self.run).finish_non_exhaustive()
    }
}

/// Whether a failed step may succeed at the next look, as after an election or a restart.
fn may_pass(step: &Step, error: &anyhow::Error) -> bool {
    let is_repeated =
        !matches!(step, Step::Check | Step::CheckBack | Step::Join | Step::Finish | Step::Wait(_));
    let is_final =
        |it: &client::Error| matches!(it, client::Error::Unexpected { code: 400..=404, .. });
    is_repeated && cause::client_error(error).is_some_and(|it| !is_final(it))
}

/// Returns the text of an error for a warning, which must not begin with "Error".
fn as_warning(error: &anyhow::Error) -> String {
    let text = format!("{error:#}");
    match text.strip_prefix("Error ") {
        Some(activity) => format!("failure {activity}"),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn a_warning_is_not_called_an_error() {
        for (error, expected) in [
            (labeled!("the script has ended"), "the script has ended"),
            (anyhow!("Error starting -run-on"), "failure starting -run-on"),
            (anyhow!("no leader"), "no leader"),
        ] {
            assert_eq!(as_warning(&error), expected);
        }
    }
}
