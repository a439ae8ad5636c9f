//! The loop of a running server: the drill while it has a leader, and the rounds of `bootstrap` while it has none.

use std::sync::Arc;
use std::time::Duration;

use bodies::recovery::{RecoveryPlan, RecoveryRequest, RecoveryServer};
use bootstrap::{
    Action, Attempt, Command, Coordinator, Participant, Question, Round, Stage, Surroundings as _,
};
use locks::watch;
use snapshots::seal::Identities;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};
use wording::printable;

use super::drill::{self, Drill};
use super::settling::{self, End};
use super::survivor::SurvivorSurroundings;
use crate::plan::{self, Proposal};
use crate::rebuild::configured_keys;
use crate::restart::{KEYS_BYTES_MAX, Restart};

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_secs(1);

/// Shorter times without a leader are ordinary elections and joins.
const GRACE: Duration = Duration::from_secs(10);

/// For how long a server without `voters` keeps up its facts after another has asked for them.
const ASKED_TTL: Duration = Duration::from_mins(2);

/// The time between two drills.
const DRILL_INTERVAL: Duration = Duration::from_secs(5);

/// A person's request, on its way to the rounds.
#[derive(Debug)]
pub(super) struct Order {
    pub(super) request: RecoveryRequest,
    pub(super) reply: oneshot::Sender<Result<RecoveryPlan, String>>,
}

pub(super) struct Rounds {
    coordinator: Coordinator<SurvivorSurroundings>,
    participant: Arc<Participant>,
    orders: mpsc::Receiver<Order>,
    problems: watch::Sender<Vec<String>>,
    restart: watch::Sender<Option<Restart>>,
    drill: Drill,
    drilled_at: Option<Instant>,
    /// When this server last had a leader, or has started.
    led_at: Instant,
}

impl Rounds {
    pub(super) fn new(
        coordinator: Coordinator<SurvivorSurroundings>,
        participant: Arc<Participant>,
        orders: mpsc::Receiver<Order>,
        problems: watch::Sender<Vec<String>>,
        restart: watch::Sender<Option<Restart>>,
    ) -> Self {
        Self {
            coordinator,
            participant,
            orders,
            problems,
            restart,
            drill: Drill::default(),
            drilled_at: None,
            led_at: Instant::now(),
        }
    }

    /// Runs until this server has to restart.
    pub(super) async fn run(mut self) {
        let surroundings = self.coordinator.surroundings().clone();
        let participant = Arc::clone(&self.participant);
        let superseded = async {
            if let Some(promise) = participant.promise().filter(|it| !it.stage.suspends_raft())
                && settling::run(&surroundings, &participant, promise).await == End::Superseded
            {
                return Restart::default();
            }
            std::future::pending().await
        };
        let restart = tokio::select! {
            restart = Box::pin(superseded) => restart,
            restart = Box::pin(self.until_restart()) => restart,
        };
        self.restart.send_replace(Some(restart));
        // The wish is lost if its sender goes before the main loop has seen it.
        std::future::pending().await
    }

    async fn until_restart(&mut self) -> Restart {
        loop {
            let restart = tokio::select! {
                Some(Order { request, reply }) = self.orders.recv() => {
                    let (response, restart) = match Box::pin(self.serve(&request)).await {
                        Ok((plan, restart)) => (Ok(plan), restart),
                        Err(cause) => (Err(cause), None),
                    };
                    // The attempt goes on if the person has left.
                    let _ = reply.send(response);
                    restart
                }
                () = sleep(PAUSE) => Box::pin(self.step()).await,
            };
            if let Some(restart) = restart {
                return restart;
            }
        }
    }

    async fn step(&mut self) -> Option<Restart> {
        let survivor = Arc::clone(&self.coordinator.surroundings().survivor);
        let is_promised = self.participant.promise().is_some_and(|it| it.stage.suspends_raft());
        if survivor.server.status().log.leader.is_some() && !is_promised {
            self.led_at = Instant::now();
            self.coordinator.forget();
            self.check_readiness().await;
            return None;
        }

        if self.participant.take_command() {
            let proposal = self.propose().await;
            let action = proposal.action.filter(|action| action.is_own)?;
            return self
                .recover(&action, String::new())
                .await
                .inspect_err(|cause| log_failure(cause))
                .ok();
        }
        let has_voters = survivor.settings.server.voters.is_some();
        let is_due = has_voters && self.led_at.elapsed() >= GRACE;
        if !is_due && !is_promised && !self.participant.was_asked_within(ASKED_TTL) {
            return None;
        }

        self.coordinator.surroundings().refresh().await;
        match self.coordinator.round().await {
            Round::Wait(reason) if is_due || is_promised => {
                self.drilled_at = None;
                self.report(vec![format!("this server waits without a leader: {reason}")]);
            }
            Round::Wait(_) | Round::Join | Round::Inspect(_) => self.report(Vec::new()),
            Round::GiveUp => {
                let server = Arc::clone(&survivor.server);
                let fence = async move { server.give_up_history().await };
                let _ = self.coordinator.surroundings().event_loop.spawn(fence).await;
            }
            Round::Act(attempt) => {
                return self
                    .restart_for(&attempt, String::new())
                    .await
                    .inspect_err(|cause| log_failure(cause))
                    .ok();
            }
        }
        None
    }

    async fn check_readiness(&mut self) {
        let surroundings = self.coordinator.surroundings();
        let survivor = &surroundings.survivor;
        if survivor.settings.recovery.is_none() || !survivor.server.consensus().has_state() {
            return self.report(Vec::new());
        }
        if self.drilled_at.is_none_or(|at| at.elapsed() >= DRILL_INTERVAL) {
            let problems = self.drill.run(surroundings).await;
            self.drilled_at = Some(Instant::now());
            self.report(problems);
        }
    }

    /// Tells the log and the status what has changed.
    fn report(&self, problems: Vec<String>) {
        let problems = Vec::from_iter(problems.iter().map(|text| printable(text)));
        // A reason with an age differs in each round.
        let without_numbers = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
        let known = self.problems.borrow().clone();
        for problem in &problems {
            if known.iter().all(|old| without_numbers(old) != without_numbers(problem)) {
                tracing::warn!("{problem}");
            }
        }
        if problems != known {
            self.problems.send_replace(problems);
        }
    }

    async fn propose(&mut self) -> Proposal {
        self.coordinator.surroundings().refresh().await;
        let mut proposal = Proposal::gather(&mut self.coordinator).await;
        for member in self.coordinator.surroundings().members() {
            if proposal.plan.servers.iter().all(|server| server.node != member.name) {
                proposal.plan.servers.push(RecoveryServer {
                    node: member.name,
                    address: member.address,
                    role: "unreachable".to_owned(),
                    ..RecoveryServer::default()
                });
            }
        }
        proposal
    }

    /// Answers `consul operator recover`.
    async fn serve(
        &mut self,
        request: &RecoveryRequest,
    ) -> Result<(RecoveryPlan, Option<Restart>), String> {
        let mut proposal = self.propose().await;
        let survivor = &self.coordinator.surroundings().survivor;
        if proposal.store().is_some() && !survivor.settings.identity.is_enrolled {
            proposal.refuse(
                "a store has later writes than any server, and only a cluster with its own authority is rebuilt in place; \
                 stop a server, and run this command with -data-dir",
            );
        }
        if proposal.is_encrypted() {
            let keys = match request.identity.len() {
                0 => configured_keys(&survivor.settings)?,
                1..=KEYS_BYTES_MAX => Some(
                    Identities::read(request.identity.as_bytes())
                        .map_err(|error| format!("-identity: {error}"))?,
                ),
                _ => return Err(format!("-identity has more than {KEYS_BYTES_MAX} bytes")),
            };
            proposal.plan.needs_identity = keys.is_none();
            let opens = drill::opens(keys.as_ref(), &survivor.summary().backup.recipients);
            if !opens && (keys.is_some() || !request.plan.is_empty()) {
                return Err("the store has later writes than any server, and no key opens it; add -identity with its key".to_owned());
            }
        }
        if request.plan.is_empty() {
            return Ok((proposal.plan, None));
        }

        let action = proposal.confirmed(&request.plan)?.clone();
        if !action.is_own {
            self.coordinator.surroundings().ask(Question::Recover(action.node)).await;
            return Ok((proposal.plan, None));
        }
        let keys = if proposal.is_encrypted() { request.identity.clone() } else { String::new() };
        let restart = self.recover(&action, keys).await?;
        Ok((proposal.plan, Some(restart)))
    }

    /// Begins a person's attempt.
    async fn recover(&mut self, action: &Action, keys: String) -> Result<Restart, String> {
        let begun = Box::pin(self.coordinator.begin(action, Some(Command::Recover))).await;
        self.restart_for(&begun.map_err(|reason| crate::plan::explain_failure(&reason))?, keys)
            .await
    }

    async fn restart_for(&mut self, attempt: &Attempt, keys: String) -> Result<Restart, String> {
        if let Err(reason) = self.coordinator.confirm(attempt, Stage::Restarting).await {
            self.coordinator.abandon(attempt).await;
            return Err(reason.to_string());
        }
        tracing::warn!(
            "{}, and restarts for that",
            plan::describe(&attempt.node, attempt.source.as_ref())
        );
        Ok(Restart { keys })
    }
}

fn log_failure(cause: &str) {
    tracing::error!("cannot recover the cluster: {cause}");
}
