//! An empty server with a lasting token, until it has joined, founded or recovered its cluster.
//!
//! A thread answers other servers, client agents and HTTP. The main thread runs the rounds, and builds a backup's state.

mod empty;
mod endpoint;
mod ports;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use authority::join_token::{self, Invitation};
use backup::Fingerprint;
use bodies::recovery::{RecoveryPlan, RecoveryRequest};
use bootstrap::{
    Attempt, Command, Coordinator, Inspection, Participant, Reason, Round, Stage, Surroundings as _,
};
use identity::now_ms;
use locks::watch;
use model::Secret;
use rpc::enrollment::Failure;
use runtime::notify::Notifier;
use server_backup::{draft_backup, recorded_backup};
use snapshots::seal::Identities;
use telemetry::logging::print_notice;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use wording::printable;

use self::empty::{EmptyMachine, EmptySurroundings};
use self::endpoint::Order;
use self::ports::Ports;
use crate::applicant::{Applicant, block_on};
use crate::meeting::Meetings;
use crate::plan::{self, Proposal};
use crate::promise_file::PromiseFile;
use crate::rebuild::{FetchLatest, Latest, NO_AUTHORITY, configured_keys};
use crate::{founder, join, staging};

/// The pause between two rounds: short while servers may be about to meet, and longer when the reason has lasted.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const HASTE: Duration = Duration::from_secs(10);

/// The time after which an unchanged reason is logged again.
const REPEAT_INTERVAL: Duration = Duration::from_mins(5);

/// The warning for a person whose servers have such a token.
const REVOKED_TOKEN: &str =
    "the join token is revoked or has expired, so the other servers will need a new one";

/// Gives the server an identity. It waits without a limit.
pub(crate) fn run(
    applicant: &Applicant<'_>,
    token: Invitation,
    fetch: FetchLatest<'_>,
) -> Result<()> {
    let settings = Arc::new(applicant.settings.clone());
    applicant.directory.claim_key(&settings.node.name)?;
    staging::use_scratch(applicant.dir)?;
    let file = PromiseFile::open(applicant.dir)?;
    let promise = file.found.clone();
    let machine = EmptyMachine::new(&settings, file);
    let participant = Arc::new(Participant::new(Arc::new(machine), promise));
    let meetings = Arc::new(Meetings::new(Arc::clone(&settings), Arc::clone(&participant), true));

    let (status, shown) = watch::channel("looking for the cluster".to_owned());
    let (order_sender, orders) = mpsc::channel(1);
    let ports =
        Ports::open(&settings, Arc::clone(&meetings), endpoint::service(shown, order_sender))?;
    let surroundings = EmptySurroundings::new(settings, meetings, token);
    let mut waiting = Waiting {
        applicant,
        coordinator: Coordinator::new(surroundings, participant),
        ports: &ports,
        fetch,
        latest: None,
        orders,
        status,
        changed_at: Instant::now(),
        logged_at: Instant::now(),
    };
    while !waiting.step()? {}
    Ok(())
}

struct Waiting<'a> {
    applicant: &'a Applicant<'a>,
    coordinator: Coordinator<EmptySurroundings>,
    ports: &'a Ports,
    fetch: FetchLatest<'a>,
    /// The state of the last inspection.
    latest: Option<Latest>,
    orders: mpsc::Receiver<Order>,
    status: watch::Sender<String>,
    changed_at: Instant,
    logged_at: Instant,
}

impl Waiting<'_> {
    /// Runs one round and its pause. Returns whether the server has its identity.
    fn step(&mut self) -> Result<bool> {
        self.ports.block_on(self.coordinator.surroundings().read_token());
        let reason = match self.ports.block_on(self.coordinator.round()) {
            Round::Join | Round::GiveUp => match self.join()? {
                Ok(()) => return Ok(true),
                Err(failure) => format!("the cluster has not admitted this server yet: {failure}"),
            },
            // A server with another valid token tells nothing, and may still admit this one.
            Round::Wait(reason @ Reason::Stranger(_)) => match self.join()? {
                Ok(()) => return Ok(true),
                Err(failure @ Failure::Untrusted(_)) => failure.to_string(),
                Err(_) => reason.to_string(),
            },
            Round::Wait(reason) => reason.to_string(),
            Round::Inspect(store) => {
                self.show(format!("reading the backup in {store}"));
                let inspection = self.inspect(&store);
                self.coordinator.inspected(inspection.map_err(|error| first_line(&error)));
                return Ok(false);
            }
            Round::Act(attempt) if self.try_attempt(&attempt) => return Ok(true),
            // The cause of its failure, such as a full disk, may last, and each attempt leaves records in the store.
            Round::Act(_) => return self.pause(HASTE),
        };
        self.show(reason);
        let pause = if self.changed_at.elapsed() < HASTE { PAUSE_MIN } else { PAUSE_MAX };
        self.pause(pause.mul_f64(rand::random_range(0.5..1.0)))
    }

    /// Waits for the next round, or carries out a person's command. Returns whether the server has its identity.
    fn pause(&mut self, time: Duration) -> Result<bool> {
        let order = self.ports.block_on(async {
            tokio::select! {
                Some(order) = self.orders.recv() => Some(order),
                () = sleep(time) => None,
            }
        });
        let Some(Order { request, reply }) = order else { return Ok(false) };
        let (response, attempt) = match self.begin_commanded(&request) {
            Ok((plan, attempt)) => (Ok(plan), attempt),
            Err(error) => (Err(format!("{error:#}")), None),
        };
        // The attempt goes on if the person has left.
        let _ = reply.send(response);
        let Some(attempt) = attempt else { return Ok(false) };
        Ok(self.try_attempt(&attempt))
    }

    /// Returns whether an attempt has made the cluster. Otherwise the server waits on, since another one may have.
    fn try_attempt(&mut self, attempt: &Attempt) -> bool {
        let Err(error) = self.carry_out(attempt) else { return true };
        self.show(format!("the attempt has failed: {}", first_line(&error)));
        false
    }

    /// Tells the log, the service manager and HTTP why this server waits.
    fn show(&mut self, reason: String) {
        let reason = printable(&reason);
        let without_numbers = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
        let before = self.status.send_replace(reason.clone());
        // A reason with an age differs in each round.
        let is_new = without_numbers(&before) != without_numbers(&reason)
            || (before != reason && self.logged_at.elapsed() >= HASTE);
        if is_new {
            self.changed_at = Instant::now();
        }
        if is_new || self.logged_at.elapsed() >= REPEAT_INTERVAL {
            self.logged_at = Instant::now();
            print_notice(&format!("==> Waiting: {reason}"));
            Notifier::from_environment().status(&format!("Waiting: {reason}"));
        }
    }

    /// Asks for a certificate once. The outer error is a refusal.
    fn join(&self) -> Result<Result<(), Failure>> {
        let mut token = self.coordinator.surroundings().token();
        let contacts = token.servers.clone();
        token.servers.extend(self.coordinator.surroundings().callers());
        match self.ports.block_on(join::ask(self.applicant, &token, false)) {
            Ok(grant) => {
                join::accept(
                    self.applicant,
                    Invitation { servers: contacts, ..token },
                    grant,
                    None,
                )?;
                PromiseFile::open(self.applicant.dir)?.save(None)?;
                Ok(Ok(()))
            }
            Err(failure @ (Failure::Unavailable(_) | Failure::Untrusted(_))) => Ok(Err(failure)),
            Err(failure) => bail!("cannot join the cluster: {failure}"),
        }
    }

    /// Builds the latest state with the key of `recovery`, and keeps it.
    fn inspect(&mut self, store: &str) -> Result<Inspection> {
        let keys = configured_keys(self.applicant.settings).map_err(|cause| anyhow!(cause))?;
        let inspection = self.read_latest(store, keys)?;
        if !inspection.accepts_token {
            self.latest = None;
        } else if self.latest.as_ref().is_some_and(|latest| latest.fetched.has_doubts) {
            self.latest = None;
            bail!("it may have later writes that can't be read, as the log says");
        }
        Ok(inspection)
    }

    fn read_latest(&mut self, store: &str, keys: Option<Identities>) -> Result<Inspection> {
        self.latest = None;
        let mut latest = Latest::fetch(self.applicant.settings, store, keys, self.fetch)?;
        let view = latest.fetched.state.view()?;
        let table = view.trust();
        let (authority, cluster) = table.authority().zip(table.cluster()).context(NO_AUTHORITY)?;
        let surroundings = self.coordinator.surroundings();
        if Fingerprint::of_roots(&authority.roots, &cluster.datacenter) != surroundings.cluster() {
            bail!("it is of another cluster or datacenter than the join token");
        }

        let id = join_token::id(&surroundings.token().secret);
        let accepts_token =
            table.join_tokens().any(|token| token.id == id && !token.is_expired(now_ms()));
        let backup = recorded_backup(&view).unwrap_or_default();
        let stores = backup.stores.iter().map(|store| backup.url(store)).collect();
        self.latest = Some(latest);
        Ok(Inspection { root_count: authority.roots.all.len(), accepts_token, stores })
    }

    /// Answers `consul operator recover`. An empty server has no tokens, so the key of the backup is the person's proof.
    fn begin_commanded(
        &mut self,
        request: &RecoveryRequest,
    ) -> Result<(RecoveryPlan, Option<Attempt>)> {
        let mut proposal = self.ports.block_on(Proposal::gather(&mut self.coordinator));
        if proposal.action.is_some() && !proposal.is_encrypted() {
            proposal.refuse(
                "the backup is not encrypted, so no key can authorize this command; stop this agent, and run 'consul setup restore'",
            );
        }
        proposal.plan.needs_identity = proposal.is_encrypted() && request.identity.is_empty();
        if request.plan.is_empty() {
            if proposal.action.is_some() && !proposal.plan.needs_identity {
                let inspection = self.read_proposed(&proposal, request)?;
                self.latest = None;
                if !inspection.accepts_token {
                    proposal.plan.warnings.push(REVOKED_TOKEN.to_owned());
                }
            }
            return Ok((proposal.plan, None));
        }
        let action = proposal.confirmed(&request.plan).map_err(|cause| anyhow!(cause))?;
        self.read_proposed(&proposal, request)?;
        let begun = self.ports.block_on(self.coordinator.begin(action, Some(Command::Recover)));
        let attempt = begun.map_err(|reason| anyhow!(plan::explain_failure(&reason)))?;
        Ok((proposal.plan, Some(attempt)))
    }

    /// Builds the state of a proposal's store with the person's key.
    fn read_proposed(
        &mut self,
        proposal: &Proposal,
        request: &RecoveryRequest,
    ) -> Result<Inspection> {
        let keys = Identities::read(request.identity.as_bytes()).context("-identity")?;
        self.read_latest(proposal.store().unwrap_or_default(), Some(keys))
    }

    /// Makes the cluster of an attempt, or gives the attempt up.
    fn carry_out(&mut self, attempt: &Attempt) -> Result<()> {
        let verb = if attempt.source.is_some() { "Recovering" } else { "Founding" };
        print_notice(&format!("==> {verb} the cluster..."));
        self.status.send_replace(format!("this server is {} the cluster", verb.to_lowercase()));
        let renewals = self.coordinator.lease().map(|lease| {
            self.ports.spawn(async move {
                lease.keep().await;
            })
        });
        let staged = if attempt.source.is_some() { self.stage_recovery() } else { Ok(()) };
        // Two renewals at once would take each other's numbers.
        renewals.iter().for_each(tokio::task::JoinHandle::abort);

        let confirmed = staged.and_then(|()| {
            Ok(self.ports.block_on(self.coordinator.confirm(attempt, Stage::Started))?)
        });
        if let Err(error) = confirmed {
            self.ports.block_on(self.coordinator.abandon(attempt));
            // The folder has the cluster's secrets.
            staging::forget(self.applicant.dir)?;
            return Err(error);
        }
        if attempt.source.is_some() { staging::commit(self.applicant.dir) } else { self.found() }
    }

    fn stage_recovery(&mut self) -> Result<()> {
        let latest = self.latest.take().context("the state of the backup is gone")?;
        block_on(Box::pin(latest.stage(self.applicant.settings, self.applicant.dir)))
    }

    fn found(&self) -> Result<()> {
        let token = self.coordinator.surroundings().token();
        let mut settings = self.applicant.settings.clone();
        let founding = token.lasting.as_ref().and_then(|lasting| lasting.founding.as_ref());
        if let Some(founding) = founding
            && settings.backup.recipients.is_empty()
            && !settings.backup.stores.is_empty()
        {
            let recipients = founding.recipients.iter().map(|key| Secret(key.as_str().into()));
            settings.backup.recipients = recipients.collect();
        }
        self.applicant.record_backup(draft_backup(&settings, None, false)?)?;
        founder::of_secrets(self.applicant, &token)
    }
}

fn first_line(error: &anyhow::Error) -> String {
    format!("{error:#}").lines().next().unwrap_or_default().to_owned()
}
