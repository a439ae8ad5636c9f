//! The task that owns the local state.
//!
//! [`RunningTask::next_event`] waits for all events, [`RunningTask::handle_event`] applies them to
//! the state, and [`RunningTask::start_due_work`] starts requests and writes.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _, join_all};
use locks::RwLockWriteGuard;
use model::{CatalogNode, Command, CommandResponse, DeregisterTarget, Error, HealthNode, Text};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rpc::{Cluster, ReadOptions, WriteOptions};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::alias::AliasCheck;
use super::backlog::is_full;
use super::differences::{Catalog, compare};
use super::fallback::{Fallback, Retry, is_denied};
use super::files::{self, Batch, PersistedState};
use super::results;
use super::schedule::{Schedule, Task};
use super::silence::Silence;
use super::state::{Effect, State, Undo};
use super::sync::{Outcome, Push};
use super::{Change, Definitions, LocalConfig, LocalError, Request, Shared};
use crate::acl::Authorization;
use crate::checks::{self, Report, Runner};
use crate::definition::CheckKind;

/// The number of check reports that may wait. A runner waits with its next run until its report has
/// been accepted.
const REPORTS_MAX: usize = 256;

/// The number of requests that may wait for disk or servers. Further ones are not received until
/// one of them has completed.
const WAITERS_MAX: usize = 4096;

/// The timeout of requests to the servers. The next comparison shows whether a late one was
/// applied.
const SERVER_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause before a write that only extends the validity of unchanged states, counted from the last write.
///
/// A crash loses the heartbeats of at most this time, and their checks then expire by the heartbeats before.
const WRITE_PAUSE: Duration = Duration::from_secs(1);

/// The shortest time between two warnings that the catalog has no room.
const FULL_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The task that changes the local state, runs the checks, and synchronises the catalog.
pub struct LocalStateTask {
    config: LocalConfig,
    requests: mpsc::Receiver<Request>,
    shared: Arc<Shared>,
    /// Resolves when the task should stop.
    stopped: BoxFuture<'static, ()>,
}

impl LocalStateTask {
    pub(super) fn new(
        config: LocalConfig,
        requests: mpsc::Receiver<Request>,
        shared: Arc<Shared>,
    ) -> Self {
        Self { config, requests, shared, stopped: Box::pin(futures::future::pending()) }
    }

    /// Stops the task when `stopped` resolves. The latest check results are then persisted for the
    /// next start.
    #[must_use]
    pub fn stop_when(mut self, stopped: impl Future<Output = ()> + Send + 'static) -> Self {
        self.stopped = Box::pin(stopped);
        self
    }

    /// Registers the configured and the persisted services and checks, sends the result to
    /// `started`, and synchronises the catalog until the task is stopped or dropped, or all handles
    /// are.
    ///
    /// `members` returns the size of the datacenter, which determines the interval of comparisons.
    pub async fn run(
        self,
        cluster: Cluster,
        definitions: Definitions,
        members: impl Fn() -> usize + Send,
        started: oneshot::Sender<Result<(), LocalError>>,
    ) {
        let persisted = match self.config.data_dir.clone() {
            Some(data_dir) => run_blocking(move || files::load(&data_dir)).await,
            None => PersistedState::default(),
        };
        let mut running = RunningTask::new(self, cluster);
        let now = Instant::now();
        let is_same_boot = running.config.boot.is_same();
        let loaded = running.change(|state| {
            state.load(definitions, persisted, now)?;
            if is_same_boot {
                state.resume_checks();
            }
            Ok(())
        });
        let is_loaded = loaded.is_ok();
        // The receiver may be gone, in which case this task is dropped soon.
        let _ = started.send(loaded);
        if !is_loaded {
            return;
        }
        if let Some(data_dir) = running.config.data_dir.clone() {
            run_blocking(move || results::remove(&data_dir)).await;
        }
        running.run(&members).await;
    }
}

/// Runs blocking disk I/O on another thread.
///
/// Never called without a data directory, so that simulations are single-threaded.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(failed) => match failed.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and this task with it.
            Err(_) => futures::future::pending().await,
        },
    }
}

/// The state of the running task.
struct RunningTask {
    config: LocalConfig,
    cluster: Cluster,
    shared: Arc<Shared>,
    requests: mpsc::Receiver<Request>,
    runners: BTreeMap<Text, Runner>,
    reports: mpsc::Sender<Report>,
    incoming_reports: mpsc::Receiver<Report>,
    rng: StdRng,
    schedule: Schedule,
    /// The request to the servers that is in progress.
    call: Option<ServerCall>,
    /// The changes of the next write.
    batch: Batch,
    /// When these are written, if no request waits for them.
    batch_due: Option<Instant>,
    /// When the pause after the last write ends.
    pause_ends: Instant,
    /// Whether a request waits for the changes.
    batch_is_urgent: bool,
    /// The number of this batch.
    batch_number: u64,
    /// The write that is in progress.
    writing: Option<BoxFuture<'static, io::Result<()>>>,
    waiters: Vec<Waiter>,
    silence: Silence,
    /// The commands that were refused for room since the start, and the time of the last warning about that.
    full_count: u64,
    full_warned_at: Option<Instant>,
    stopped: BoxFuture<'static, ()>,
    /// Whether the task was stopped.
    is_stopped: bool,
}

/// A request to the servers.
struct ServerCall {
    /// The lowest queue position of the pushed items; `None` for a comparison.
    first_position: Option<u64>,
    result: BoxFuture<'static, CallResult>,
}

/// The result of a request to the servers.
enum CallResult {
    Compared(Result<Catalog, Error>),
    Pushed(Vec<(Push, Result<CommandResponse, Error>)>),
}

/// A request that completes when its change is on disk and in the catalog.
struct Waiter {
    reply: oneshot::Sender<Result<(), LocalError>>,
    /// The batch that must be written; 0 for none.
    batch: u64,
    /// The queue position that must be synchronised; 0 for none.
    position: u64,
    /// Whether no request to the servers may be in progress.
    awaits_idle: bool,
    /// Whether it is a heartbeat, a deregistration or a service's maintenance, which don't wait for servers that are away.
    is_impatient: bool,
    /// What a registration has replaced, for the case that the catalog has no room for it.
    undo: Option<Box<Undo>>,
    outcome: Result<(), LocalError>,
}

/// The events that the task waits for.
enum Event {
    CallFinished(CallResult),
    Written(io::Result<()>),
    CheckReport(Report),
    Request(Request),
    ServersChanged,
    CatalogReplaced,
    DepartureRefuted,
    TokensChanged,
    /// A deadline has passed.
    Timer,
    /// The task should stop, or all handles were dropped.
    Closed,
}

impl Event {
    /// Whether it shows that the servers answer, or may do so now.
    fn ends_silence(&self) -> bool {
        match self {
            Self::CallFinished(CallResult::Compared(result)) => {
                Outcome::of(result) != Outcome::Failed
            }
            Self::CallFinished(CallResult::Pushed(answers)) => {
                answers.iter().any(|(_, answer)| Outcome::of(answer) != Outcome::Failed)
            }
            _ => matches!(self, Self::ServersChanged | Self::CatalogReplaced),
        }
    }
}

impl RunningTask {
    fn new(task: LocalStateTask, cluster: Cluster) -> Self {
        let LocalStateTask { config, requests, shared, stopped } = task;
        let mut rng = StdRng::seed_from_u64(config.seed.wrapping_add(1));
        let (reports, incoming_reports) = mpsc::channel(REPORTS_MAX);
        Self {
            schedule: Schedule::new(Instant::now(), rng.random()),
            config,
            cluster,
            shared,
            requests,
            runners: BTreeMap::new(),
            reports,
            incoming_reports,
            rng,
            call: None,
            batch: Batch::default(),
            batch_due: None,
            pause_ends: Instant::now(),
            batch_is_urgent: false,
            batch_number: 1,
            writing: None,
            waiters: Vec::new(),
            silence: Silence::default(),
            full_count: 0,
            full_warned_at: None,
            stopped,
            is_stopped: false,
        }
    }

    async fn run(mut self, members: &(impl Fn() -> usize + Send)) {
        while !self.is_stopped {
            let now = Instant::now();
            self.change(|state| state.tick(now));
            self.start_due_work(now);
            match self.next_event().await {
                Event::Closed => break,
                event => self.handle_event(event, members()),
            }
        }
        self.runners.clear();
        // Completes the writes that were acknowledged or requested.
        if let Some(writing) = self.writing.take() {
            let _ = writing.await;
        }
        if let Some(writing) = self.start_write() {
            let _ = writing.await;
        }
        if let Some(data_dir) = self.config.data_dir.clone() {
            let found = self.state().results(Instant::now());
            run_blocking(move || results::write(&data_dir, &found)).await;
        }
    }

    /// Whether the batch should be written now.
    fn is_batch_due(&self, now: Instant) -> bool {
        self.batch_is_urgent || self.batch_due.is_some_and(|at| at <= now)
    }

    /// Starts requests and writes that are due, and completes requests.
    fn start_due_work(&mut self, now: Instant) {
        if self.call.is_none() {
            let has_pending = self.state().has_pushes();
            self.call = match self.schedule.next(now, has_pending) {
                Some(Task::Compare) => Some(self.start_comparison()),
                // The push would overwrite tags that were set in the catalog while the agent was stopped, or its last results.
                Some(Task::Push)
                    if !self.schedule.is_comparison_refused && self.state().needs_catalog() =>
                {
                    Some(self.start_comparison())
                }
                Some(Task::Push) => self.start_push(),
                None => None,
            };
        }
        if self.writing.is_none() && self.is_batch_due(now) {
            self.writing = self.start_write();
        }
        if self.silence.is_found() {
            self.waiters.iter_mut().filter(|it| it.is_impatient).for_each(|it| it.position = 0);
        }
        self.reply_to_waiters();
        let is_awaited = self.waiters.iter().any(|it| it.is_impatient && it.position > 0);
        self.silence.watch(&self.cluster, is_awaited && self.call.is_some());
    }

    /// Waits for the next event. Results that requests wait for take precedence over new requests.
    async fn next_event(&mut self) -> Event {
        // Only one comparison or group of pushes is in progress at a time.
        let sync_at = self.call.is_none().then(|| self.schedule.next_at());
        let state_deadline = self.shared.state().next_deadline();
        let write_at = self.batch_due.filter(|_| self.writing.is_none());
        let timer = sync_at.into_iter().chain(state_deadline).chain(write_at).min();
        let has_capacity = self.waiters.len() < WAITERS_MAX;
        tokio::select! {
            biased;
            () = &mut self.stopped => Event::Closed,
            result = call_finished(&mut self.call) => {
                self.call = None;
                Event::CallFinished(result)
            }
            written = write_finished(&mut self.writing) => {
                self.writing = None;
                Event::Written(written)
            }
            () = self.shared.servers_changed.notified() => Event::ServersChanged,
            () = self.shared.catalog_replaced.notified() => Event::CatalogReplaced,
            () = self.shared.departure_refuted.notified() => Event::DepartureRefuted,
            () = self.shared.tokens_changed.notified() => Event::TokensChanged,
            Some(report) = self.incoming_reports.recv() => Event::CheckReport(report),
            request = self.requests.recv(), if has_capacity => request.map_or(Event::Closed, Event::Request),
            () = self.silence.begins() => Event::Timer,
            () = sleep_until(timer) => Event::Timer,
        }
    }

    /// Applies an event to the state.
    fn handle_event(&mut self, event: Event, members: usize) {
        let now = Instant::now();
        if event.ends_silence() {
            self.silence.end();
        }
        match event {
            Event::CallFinished(CallResult::Compared(catalog)) => {
                self.finish_comparison(catalog, now, members)
            }
            Event::CallFinished(CallResult::Pushed(answers)) => {
                for (push, answer) in answers {
                    self.finish_push(push, answer, now, members);
                }
                self.state_mut().sending.clear();
            }
            Event::Written(outcome) => self.finish_write(outcome),
            Event::CheckReport(report) => {
                let Report { id, generation, status, output } = report;
                self.change(|state| state.report(&id, generation, status, output, now));
            }
            Event::Request(request) => self.handle_request(request, now),
            Event::TokensChanged => self.schedule.request_compare(),
            Event::ServersChanged => self.schedule.servers_changed(now, members),
            Event::CatalogReplaced => self.schedule.catalog_replaced(now, members),
            Event::DepartureRefuted => self.schedule.departure_refuted(now, members),
            Event::Timer | Event::Closed => {}
        }
    }

    fn state(&self) -> locks::RwLockReadGuard<'_, State> {
        self.shared.state()
    }

    fn state_mut(&self) -> RwLockWriteGuard<'_, State> {
        self.shared.state.write()
    }

    /// Changes the state and applies the resulting effects.
    fn change<T>(&mut self, change: impl FnOnce(&mut State) -> T) -> T {
        let (changed, effects, has_enqueued) = {
            let mut state = self.state_mut();
            let enqueued_before = state.queue.enqueue_count();
            let changed = change(&mut state);
            let has_enqueued = state.queue.enqueue_count() != enqueued_before;
            (changed, state.take_effects(), has_enqueued)
        };
        if has_enqueued {
            self.schedule.request_push();
            self.shared.changed.notify_waiters();
        }
        for effect in effects {
            self.apply_effect(effect);
        }
        changed
    }

    fn apply_effect(&mut self, effect: Effect) {
        match effect {
            Effect::StartCheck { key, id, generation, kind, output_max } => {
                // Stops the earlier runner first, since it may hold resources that the new one
                // needs.
                self.runners.remove(&key);
                let reports = self.reports.clone();
                let runner = if let CheckKind::Alias(alias) = kind {
                    let (shared, cluster) = (Arc::clone(&self.shared), self.cluster.clone());
                    Runner::spawn(
                        AliasCheck { id, generation, alias, shared, cluster, reports }.run(),
                    )
                } else {
                    let mut config = self.config.checks.clone();
                    config.output_max = output_max;
                    let (latest, random) =
                        (self.shared.state().first_run_within(&key), self.rng.random());
                    checks::start_within(latest, id, generation, &kind, &config, reports, random)
                };
                self.runners.insert(key, runner);
            }
            Effect::StopCheck(key) => {
                self.runners.remove(&key);
            }
            Effect::Persist(file_change) => {
                if self.config.data_dir.is_some() {
                    self.batch.add(&file_change);
                    self.batch_is_urgent |= !file_change.may_wait();
                    self.batch_due.get_or_insert(self.pause_ends);
                }
            }
        }
    }

    /// Applies the change of a request. The reply follows when the change is on disk and in the
    /// catalog.
    fn handle_request(&mut self, request: Request, now: Instant) {
        let Request { mut change, authorization, requester, reply } = request;
        self.state().resolve_check_id(&mut change, &authorization);
        let is_reload = matches!(change, Change::Reload { .. });
        let awaits_idle = matches!(change, Change::AwaitSync);
        let is_heartbeat = matches!(change, Change::UpdateTtl { .. });
        let is_impatient = is_heartbeat
            || matches!(
                change,
                Change::DeregisterService(_)
                    | Change::DeregisterCheck(_)
                    | Change::ServiceMaintenance { .. }
            );
        let undo = self.state().undo_of(&change).map(Box::new);
        let outcome = self.change(|state| {
            state.authorize(&change, &authorization)?;
            state.queue.current_requester = requester;
            let applied = state.apply_change(change, now);
            state.queue.current_requester = None;
            applied
        });
        let (outcome, position) = match outcome {
            Ok(position) => (Ok(()), position),
            Err(error) => (Err(error), 0),
        };
        if !is_heartbeat && outcome.is_ok() {
            self.shared.registrations_changed.notify_one();
        }
        if is_reload && outcome.is_ok() {
            self.schedule.request_comparison(now);
        }
        self.waiters.push(Waiter {
            reply,
            batch: if self.batch_is_urgent { self.batch_number } else { 0 },
            position: if is_reload { 0 } else { position },
            awaits_idle,
            is_impatient,
            undo: undo.filter(|_| position > 0),
            outcome,
        });
    }

    /// Replies to the requests whose changes are on disk and in the catalog.
    fn reply_to_waiters(&mut self) {
        if self.waiters.is_empty() {
            return;
        }
        let in_flight = self.call.as_ref().and_then(|call| call.first_position);
        let waiting = self.state().queue.first_position();
        let oldest = in_flight.into_iter().chain(waiting).min();
        let on_disk = match &self.writing {
            // The batch in progress precedes the one that is being filled.
            Some(_) => self.batch_number.saturating_sub(2),
            None => self.batch_number.saturating_sub(1),
        };
        let is_synced = |position: u64| oldest.is_none_or(|oldest| position < oldest);
        for waiter in self.waiters.iter_mut().filter(|waiter| is_synced(waiter.position)) {
            waiter.undo = None;
        }
        let is_idle = self.call.is_none();
        let is_done = |waiter: &mut Waiter| {
            waiter.batch <= on_disk
                && (is_idle || !waiter.awaits_idle)
                && is_synced(waiter.position)
        };
        for waiter in self.waiters.extract_if(.., is_done) {
            // The requester may be gone.
            let _ = waiter.reply.send(waiter.outcome);
        }
    }

    /// Starts writing the batch to disk.
    fn start_write(&mut self) -> Option<BoxFuture<'static, io::Result<()>>> {
        if self.batch.is_empty() {
            return None;
        }
        let data_dir: PathBuf = self.config.data_dir.clone()?;
        let batch = std::mem::take(&mut self.batch);
        self.batch_number += 1;
        self.pause_ends = Instant::now() + WRITE_PAUSE;
        (self.batch_due, self.batch_is_urgent) = (None, false);
        Some(Box::pin(run_blocking(move || batch.write(&data_dir))))
    }

    fn finish_write(&mut self, outcome: io::Result<()>) {
        let Err(error) = outcome else {
            return;
        };
        let number = self.batch_number - 1;
        for waiter in &mut self.waiters {
            if waiter.batch == number && waiter.outcome.is_ok() {
                waiter.outcome = Err(LocalError::NotPersisted(error.to_string()));
            }
        }
    }

    /// Requests this node's entries from the catalog.
    fn start_comparison(&self) -> ServerCall {
        let cluster = self.cluster.clone();
        let (node, token) = {
            let state = self.state();
            (state.node.name.clone(), state.agent_token.get())
        };
        let read_catalog = async move {
            let options = ReadOptions { token, ..ReadOptions::default() };
            let request = CatalogNode { node: node.clone() };
            let found = cluster.read(request, options.clone()).await?;
            let checks = cluster.read(HealthNode { node }, options).await?;
            Ok(Catalog { node: found.response, checks: checks.response })
        };
        let result = async { CallResult::Compared(with_timeout(read_catalog).await) };
        ServerCall { first_position: None, result: Box::pin(result) }
    }

    fn finish_comparison(&mut self, catalog: Result<Catalog, Error>, now: Instant, members: usize) {
        match catalog {
            Ok(catalog) => {
                self.change(|state| {
                    state.adopt_statuses(&catalog.checks);
                    let differences = compare(state, &catalog);
                    state.apply_differences(differences);
                });
                // A service may have adopted the tags of the catalog.
                self.shared.changed.notify_waiters();
                self.schedule.compared(now, members);
            }
            Err(error) => {
                // Each client agent begins without a server. If that lasts, the outage is logged with its cause.
                if *error.kind() != Error::NoServers {
                    tracing::error!("cannot compare services and checks with the catalog: {error}");
                }
                let is_refused = Outcome::of(&Err::<(), _>(error)) == Outcome::Rejected;
                self.schedule.comparison_failed(now, members);
                self.schedule.is_comparison_refused = is_refused;
                if !is_refused {
                    // If the servers can't be read, they can't be written either.
                    self.schedule.cancel_push();
                    self.release_waiters();
                }
            }
        }
    }

    /// Sends the next queued items to the servers.
    fn start_push(&mut self) -> Option<ServerCall> {
        let pushes = Some(self.state_mut().next_pushes()).filter(|it| !it.is_empty())?;
        let covers = pushes.iter().flat_map(|push| &push.covers);
        self.state_mut().sending.extend(covers.map(|(_, item)| item.clone()));
        let first_position = pushes.iter().filter_map(Push::oldest).min();
        let send = |push: Push| {
            let cluster = self.cluster.clone();
            async move {
                let options = WriteOptions { token: push.token.clone(), ..WriteOptions::default() };
                let write = with_timeout(cluster.write(push.command.clone(), options));
                let answer = match push.requester.as_ref().and_then(|it| it.source.clone()) {
                    Some(source) => rpc::with_source(source, write).await,
                    None => write.await,
                };
                (push, answer)
            }
        };
        let answers = join_all(pushes.into_iter().map(send));
        Some(ServerCall { first_position, result: Box::pin(answers.map(CallResult::Pushed)) })
    }

    fn finish_push(
        &mut self,
        push: Push,
        answer: Result<CommandResponse, Error>,
        now: Instant,
        members: usize,
    ) {
        let outcome = push.outcome(&answer);
        self.state_mut().record_results(&push, outcome, answer.as_ref().err());
        let subject = describe(&push.command);
        let retry_after = answer.as_ref().err().and_then(Error::retry_after);
        let retry = match &answer {
            Err(error) if outcome == Outcome::Rejected => self.state_mut().fall_back(&push, error),
            _ => Retry::None,
        };
        let full = answer.as_ref().err().filter(|error| is_full(error)).cloned();
        match answer {
            Err(error) if is_full(&error) => self.log_full(&subject, &error, now),
            Ok(_) if push.fallback == Some(Fallback::Status) => {
                tracing::debug!(
                    "the catalog has the status of {subject}, but no room for the rest"
                );
            }
            Ok(_) if push.fallback == Some(Fallback::Withdraw) => tracing::warn!(
                "Synced {subject}, because its failure cannot be reported; register it again with a valid token"
            ),
            Ok(_) if push.fallback.is_some() => {
                tracing::info!("Synced {subject} with the agent's token");
            }
            Ok(_) => tracing::info!("Synced {subject}"),
            Err(error) if retry == Retry::OtherToken => {
                tracing::debug!("trying another token for {subject}: {error}");
            }
            Err(error) if outcome == Outcome::Done => {
                tracing::info!("Synced {subject}, which the catalog no longer had: {error}");
            }
            Err(error) if is_denied(&error) => {
                tracing::warn!("{subject}: registration blocked by ACLs: {error}");
                count_denial(&push.command);
            }
            Err(error) if outcome == Outcome::Rejected => {
                tracing::warn!("the servers rejected {subject}: {error}");
            }
            Err(error) if retry_after.is_some() => {
                tracing::warn!("delaying the sync of {subject}: {error}")
            }
            Err(error) => tracing::error!("cannot sync {subject}: {error}"),
        }
        self.state_mut().finish_push(&push, outcome);
        if let Some(error) = full {
            self.handle_full(&push, &error, now);
        }
        if outcome == Outcome::Failed {
            match retry_after {
                Some(delay) => self.schedule.push_refused(now, delay),
                None => self.schedule.push_failed(now, members),
            }
            self.release_waiters();
        }
    }

    /// Takes back the registrations of a command that the catalog has no room for, if their clients still wait. The others
    /// wait for room.
    fn handle_full(&mut self, push: &Push, error: &Error, now: Instant) {
        self.state_mut().set_aside(push);
        let mut waiters = std::mem::take(&mut self.waiters);
        // A later registration has replaced the earlier one.
        for waiter in waiters.iter_mut().rev() {
            let Some(undo) = waiter.undo.take_if(|undo| undo.is_sent_by(push)) else { continue };
            self.change(|state| state.undo(*undo, push, now));
            waiter.outcome = Err(LocalError::Full(error.kind().to_string()));
            waiter.position = 0;
            if self.batch_is_urgent {
                waiter.batch = self.batch_number;
            }
            self.shared.registrations_changed.notify_one();
            self.shared.changed.notify_waiters();
        }
        let awaited_since =
            waiters.iter().filter_map(|waiter| Some(waiter.undo.as_ref()?.since)).min();
        self.waiters = waiters;
        let mut state = self.state_mut();
        let last_position = awaited_since.unwrap_or(state.queue.last_position());
        state.postpone_new_services(last_position);
    }

    /// Counts a refusal for room, and warns of it unless a warning is recent.
    fn log_full(&mut self, subject: &str, error: &Error, now: Instant) {
        self.full_count += 1;
        if self.full_warned_at.is_none_or(|warned_at| now - warned_at >= FULL_WARNING_INTERVAL) {
            self.full_warned_at = Some(now);
            let (count, cause) = (self.full_count, error.kind());
            tracing::warn!(
                "the catalog has no room for {subject} (refusal {count} since the start): {cause}"
            );
        }
    }

    /// Completes all requests without waiting for the catalog: a failure of the servers is no error
    /// of the request.
    fn release_waiters(&mut self) {
        for waiter in &mut self.waiters {
            waiter.position = 0;
        }
    }
}

impl State {
    /// Whether something has to be read from the catalog before the first push.
    fn needs_catalog(&self) -> bool {
        self.lacks_catalog_tags() || self.has_unknown_statuses()
    }

    /// Replaces `service:ID` by the id of that service's check, unless a denial would then reveal that id.
    fn resolve_check_id(&self, change: &mut Change, authorization: &Authorization) {
        let (Change::UpdateTtl { id, .. } | Change::DeregisterCheck(id)) = change else { return };
        if let Some(renamed) = self.renamed_check(id)
            && self.authorize(&Change::DeregisterCheck(renamed.clone()), authorization).is_ok()
        {
            *id = renamed;
        }
    }

    /// Applies a change, and returns the queue position of its catalog update; 0 for none.
    fn apply_change(&mut self, change: Change, now: Instant) -> Result<u64, LocalError> {
        match change {
            Change::RegisterService(definition) => self.register_service(*definition, now),
            Change::RegisterServiceWith(definition, options) => {
                self.register_service_with(*definition, options, now)
            }
            Change::DeregisterService(id) => self.deregister_service(&id),
            Change::RegisterCheck(definition) => self.register_check(*definition, now),
            Change::DeregisterCheck(id) => self.deregister_check(&id),
            Change::UpdateTtl { id, status, output } => self.update_ttl(&id, status, output, now),
            Change::NodeMaintenance(maintenance) => self.node_maintenance(maintenance, now),
            Change::ServiceMaintenance { id, maintenance } => {
                self.service_maintenance(&id, maintenance, now)
            }
            Change::Reload { definitions, node_meta } => {
                self.reload(*definitions, node_meta, now).map(|()| 0)
            }
            Change::AwaitSync => Ok(0),
        }
    }
}

/// Counts a write that the ACLs denied, by its subject.
fn count_denial(command: &Command) {
    let counter = match command {
        Command::Register(it) if it.service.is_some() => {
            metrics::counter!("consul.acl.blocked.service.registration")
        }
        Command::Register(it) if it.checks.is_empty() => {
            metrics::counter!("consul.acl.blocked.node.registration")
        }
        Command::Register(_) => metrics::counter!("consul.acl.blocked.check.registration"),
        Command::Deregister(it) if matches!(it.target, DeregisterTarget::Check(_)) => {
            metrics::counter!("consul.acl.blocked.check.deregistration")
        }
        _ => metrics::counter!("consul.acl.blocked.service.deregistration"),
    };
    counter.increment(1);
}

/// Describes the subject of a command for the log.
fn describe(command: &Command) -> String {
    match command {
        Command::Register(registration) => match (&registration.service, &*registration.checks) {
            (Some(service), _) => format!("service '{}'", service.id),
            (None, [check, ..]) => format!("check '{}'", check.check_id),
            (None, []) => "node info".to_owned(),
        },
        Command::Deregister(deregistration) => match &deregistration.target {
            DeregisterTarget::Service(id) => format!("deregistration of service '{id}'"),
            DeregisterTarget::Check(id) => format!("deregistration of check '{id}'"),
            DeregisterTarget::Node => "deregistration of the node".to_owned(),
        },
        _ => "another command".to_owned(),
    }
}

pub(super) async fn with_timeout<T>(
    read_catalog: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    match tokio::time::timeout(SERVER_TIMEOUT, read_catalog).await {
        Ok(answer) => answer,
        Err(_) => Err(Error::Unavailable(format!(
            "no response from the servers within {SERVER_TIMEOUT:?}"
        ))),
    }
}

async fn call_finished(call: &mut Option<ServerCall>) -> CallResult {
    match call {
        Some(call) => call.result.as_mut().await,
        None => futures::future::pending().await,
    }
}

async fn write_finished(
    writing: &mut Option<BoxFuture<'static, io::Result<()>>>,
) -> io::Result<()> {
    match writing {
        Some(writing) => writing.as_mut().await,
        None => futures::future::pending().await,
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => futures::future::pending().await,
    }
}

impl fmt::Debug for LocalStateTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LocalStateTask")
    }
}

#[cfg(test)]
mod tests;
