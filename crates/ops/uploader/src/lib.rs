//! The snapshot agent: saves the servers' state at intervals to one or more destinations, and verifies that each stored snapshot
//! can be restored.
//!
//! [`run()`] runs the agent until it is stopped, [`once()`] takes a single snapshot, and [`run_in_server()`] is the same engine in
//! the leader of the servers. All get the clock, the random seed and the use of threads from their [`Environment`].
//!
//! # Leadership and schedule
//!
//! Several instances compete for a lock with [`client::Lock`]; the leader, which holds it, saves snapshots. It saves the first one
//! as soon as it has the lock, and then one per interval, measured from the start of the last snapshot.
//!
//! There is one exception: if any instance started a snapshot less than an interval ago, the new leader waits for the rest of that
//! interval, so that a failover doesn't cause a second snapshot. It looks for that snapshot at each destination. Those where it
//! doesn't see one get a snapshot of their own at once, and the next one together with the others. After a failover the next
//! snapshot is late by the time until the lock is free.
//!
//! The interval is measured with the new leader's clock. If that clock is behind the old leader's by less than an interval, the
//! snapshot counts as just started. If it is behind by more, one of the clocks is wrong, so the leader saves immediately.
//!
//! A destination whose snapshot has failed gets another attempt every half minute, on its own. After several consecutive failures
//! at all destinations, or several intervals of them at one, the leader releases the lock and doesn't acquire it for a minute, so
//! that another instance can try.
//!
//! # Guarantees for names
//!
//! A snapshot becomes visible at a destination only after it arrived there completely, was verified, and a consistent read has
//! confirmed the lock. A race remains between that read and the publication: if the leader is suspended in between, or a store
//! takes longer than the lock-delay of 15 s, it can publish a snapshot while the next leader is already saving. Both snapshots
//! are then complete and have different names. Nothing is overwritten, unless a store uses one key for all snapshots.
//! Only the leader removes old snapshots. It checks the lock before each removal, and removes none that is newer than the one it
//! has just saved, and none that is [held](backup::find_holds).
//!
//! Ids increase. If the clock was set back, a snapshot gets the id of the newest one plus a random step of at most a second, since
//! another instance may continue from the same id.
//!
//! # Failures
//!
//! Destinations are independent, and one waits for another for two seconds at most. A snapshot that is missing at a destination or invalid there
//! ([`Outcome::Invalid`]) is a failure. One that can't be read back ([`Outcome::Unverified`]) isn't, since credentials may permit
//! writing only, but the health check reports it. Old snapshots are removed only if the new one isn't known to be invalid, and
//! errors during removal are warnings.
//! If the servers don't respond, the local agent was restarted, or a restore removed the lock, the session or the service, the
//! snapshot agent acquires the lock and registers itself again, with delays and without a limit.
//!
//! # Modules
//!
//! `leader` runs a `snapshot_loop` for each destination during a `term`. That loop has the schedule, which `observe` and `takeover`
//! start. `take` downloads snapshots, `save` uploads one, `verify` verifies it there, and `rotate` carries out the plan of the rotation.
//! `identity` and `generation` tell clusters apart, `standing` finds this one's place in a store, `keys` its recipients, and
//! `retired` those that it must not use. `service` registers the agent with its health checks. `continuous` uploads the changes
//! between snapshots. `report` sends the `health` of the destinations to the servers, and `monitor` calls a URL elsewhere.

mod continuous;
mod examine;
mod generation;
mod health;
mod identity;
mod keys;
mod leader;
mod leader_lock;
mod metrics;
mod monitor;
mod observe;
mod removal;
mod report;
mod retired;
mod rng;
mod rotate;
mod save;
mod schedule;
mod service;
mod settings;
mod snapshot_loop;
mod standing;
mod status;
mod take;
mod takeover;
mod term;
#[cfg(test)]
mod tests;
mod verify;
mod watched;
mod write_only;

use std::time::Duration;

use client::{Client, HeldLock, Lock, LockError, LockOptions};
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture, Shared};
use tokio::time::{sleep, timeout};

use continuous::Backup;
use health::ChangesHealth;
use leader::Leader;
use leader_lock::LeaderLock;
use observe::StandbyProbe;
use report::Reporter;
use rng::SeededRng;
use service::{CheckReports, ServiceRegistration};
use take::Taker;
use term::LeadershipEnd;

pub use monitor::{InvalidMonitorUrl, MonitorUrl};
pub use retired::Predecessors;
pub use settings::{Clock, Continuous, Destination, Environment, Host, Settings};

use backup::Name;
use backup::stores::StoreError;
use snapshots::SnapshotDigest;
pub use snapshots::VerifyMode;

/// The maximum interval, which prevents overflows.
const INTERVAL_MAX: Duration = Duration::from_secs(10 * 366 * 24 * 60 * 60);

/// How long an instance that gave up leadership doesn't compete for the lock; at most an interval.
const GIVE_UP_DELAY: Duration = Duration::from_secs(60);

/// The delay before an instance that lost the lock tries to acquire it again.
const LOST_DELAY: Duration = Duration::from_secs(1);

/// The timeout for releasing the lock.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(8);

/// How many consecutive server errors, with pauses in between, are tolerated before the lock counts as lost.
const MONITOR_RETRIES: u32 = 3;

/// Resolves when the agent is to stop. Clones can be awaited independently.
type StopSignal<'a> = Shared<BoxFuture<'a, ()>>;

/// Why the agent ended or took no snapshot.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AgentError {
    /// The settings are invalid.
    #[error("{0}")]
    Settings(String),
    /// It was stopped before the snapshot was complete.
    #[error("stopped before the snapshot was complete")]
    Stopped,
    /// The snapshot failed, or is missing or invalid at a destination.
    #[error("{0}")]
    Save(String),
}

/// A snapshot that was saved to at least one destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Saved {
    /// The snapshot's name.
    pub name: Name,
    /// The size of the stored file, in bytes.
    pub size: u64,
    /// The metadata and digest of what the servers sent.
    pub received: SnapshotDigest,
    /// The outcome at each destination, in the order of the settings.
    pub destinations: Vec<DestinationOutcome>,
}

/// The outcome of a snapshot at one destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DestinationOutcome {
    /// The destination.
    pub destination: model::backup::StoreLocation,
    /// The outcome.
    pub outcome: Outcome,
    /// The alarm if another cluster writes there too, so that a restore of the latest snapshot is refused.
    pub conflict: Option<model::backup::Problem>,
}

/// The outcome of a snapshot. The messages name the destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// It was saved, read back and loaded, and matches what was received.
    Verified,
    /// It was saved, but can't be read back for verification.
    Unverified(String),
    /// The stored snapshot differs from what was sent.
    Invalid(String),
    /// It wasn't saved.
    Failed(String),
}

impl Outcome {
    fn reason(&self) -> Option<&str> {
        match self {
            Self::Verified => None,
            Self::Unverified(reason) | Self::Invalid(reason) | Self::Failed(reason) => Some(reason),
        }
    }
}

/// Returns the error of a destination whose loop has panicked.
fn panicked() -> StoreError {
    StoreError::failed("internal error", "the log has its cause")
}

impl Saved {
    /// Returns whether it was verified at every destination.
    pub fn is_verified(&self) -> bool {
        self.destinations.iter().all(|at| at.outcome == Outcome::Verified && at.conflict.is_none())
    }

    /// Returns a message if the snapshot is missing or invalid at a destination.
    pub fn failure(&self) -> Option<String> {
        let failed =
            self.destinations.iter().filter(|at| !matches!(at.outcome, Outcome::Unverified(_)));
        let texts = Vec::from_iter(failed.filter_map(|at| at.outcome.reason()));
        (!texts.is_empty()).then(|| texts.join("; "))
    }
}

/// Runs the agent until `stop` resolves. It then aborts a running snapshot, uploads the last changes, releases the lock and deregisters the service.
///
/// # Errors
/// If the settings are invalid, or ask for a continuous backup while history is disabled. Other errors are logged and retried.
pub fn run<'a>(
    client: Client,
    settings: Settings,
    environment: Environment,
    stop: impl Future<Output = ()> + Send + 'a,
) -> BoxFuture<'a, Result<(), AgentError>> {
    run_boxed(client, settings, environment, stop.boxed().shared())
}

/// Has no type parameter, so that the agent is compiled in this crate, and not in each caller's.
fn run_boxed(
    client: Client,
    settings: Settings,
    environment: Environment,
    stop: StopSignal<'_>,
) -> BoxFuture<'_, Result<(), AgentError>> {
    Box::pin(run_until(client, settings, environment, stop))
}

/// Like [`run()`], for a server while it leads: without a lock and a service, and without ever giving up.
///
/// # Errors
/// If the settings are invalid.
pub fn run_in_server(
    client: Client,
    settings: Settings,
    environment: Environment,
    host: Host,
    stop: BoxFuture<'_, ()>,
) -> BoxFuture<'_, Result<(), AgentError>> {
    let settings = Settings { max_failures: 0, server: Some(host), ..settings };
    Box::pin(run_until(client, settings, environment, stop.shared()))
}

async fn run_until(
    client: Client,
    settings: Settings,
    environment: Environment,
    stop: StopSignal<'_>,
) -> Result<(), AgentError> {
    check_settings(&settings)?;
    if settings.interval < Duration::from_secs(1) || settings.interval > INTERVAL_MAX {
        return Err(AgentError::Settings(
            "the interval must be between a second and ten years".to_owned(),
        ));
    }
    continuous::check_settings(&settings)?;
    let rng = SeededRng::new(environment.seed);
    let backup = Backup::new(&client, &settings, &rng);
    let instance = format!("{}:{:016x}", settings.service, rng.instance_id());
    let reports = CheckReports::default();
    if backup.is_some() {
        // The first report may precede the loops of the changes, and must not call their stores restorable.
        reports.health.set_changes(vec![ChangesHealth::default(); settings.destinations.len()]);
    }
    let mut service = ServiceRegistration::new(&client, &settings, &reports, &rng, &instance);
    let taker = Taker::new(&client, &settings, &environment, backup.as_ref(), &rng);
    let leader = Leader::new(&taker, &reports, &instance);
    let reporter = Reporter {
        client: &client,
        settings: &settings,
        clock: &environment.clock,
        health: &reports.health,
        instance: &instance,
    };
    let reporting = Box::pin(reporter.run(backup.as_ref()));
    if settings.server.is_some() {
        tokio::select! {
            biased;
            () = Box::pin(work_in_server(leader, &stop)) => return Ok(()),
            never = reporting => match never {},
        }
    }
    tracing::info!("Snapshot agent running");
    let ended = tokio::select! {
        biased;
        ended = Box::pin(work(leader, &instance, &stop)) => ended,
        () = service.run() => Ok(()),
        never = reporting => match never {},
    };
    service.deregister().await;
    ended
}

/// Takes one snapshot, without a lock or a service.
///
/// # Errors
/// If the settings are invalid, it was stopped, or the snapshot is missing or invalid at a destination.
pub async fn once(
    client: Client,
    settings: Settings,
    environment: Environment,
    stop: impl Future<Output = ()> + Send,
) -> Result<Saved, AgentError> {
    check_settings(&settings)?;
    let stop: StopSignal<'_> = stop.boxed().shared();
    let rng = SeededRng::new(environment.seed);
    let (taker, reports) =
        (Taker::new(&client, &settings, &environment, None, &rng), CheckReports::default());
    let saved = Box::pin(Leader::new(&taker, &reports, "").once(stop.clone())).await;
    let (clock, health) = (&environment.clock, &reports.health);
    let reporter = Reporter { client: &client, settings: &settings, clock, health, instance: "" };
    unless_stopped(&stop, Box::pin(reporter.finish_single())).await;
    saved
}

async fn unless_stopped<T>(stop: &StopSignal<'_>, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = stop.clone() => None,
        done = work => Some(done),
    }
}

fn check_settings(settings: &Settings) -> Result<(), AgentError> {
    if settings.destinations.is_empty() {
        return Err(AgentError::Settings(
            "no destination for snapshots; specify at least one".to_owned(),
        ));
    }
    Ok(())
}

/// Checks the settings against the cluster, and then saves snapshots and changes until it is stopped.
async fn work(leader: Leader<'_>, instance: &str, stop: &StopSignal<'_>) -> Result<(), AgentError> {
    let (backup, reports) = (leader.taker.backup, leader.reports);
    let check = async {
        if !leader.taker.settings.datacenter.is_empty() {
            check_datacenter(&leader).await?;
        }
        match backup {
            Some(backup) => backup.check_history().await,
            None => Ok(()),
        }
    };
    match unless_stopped(stop, check).await {
        Some(checked) => checked?,
        None => return Ok(()),
    }
    let uploads = OptionFuture::from(backup.map(|backup| Box::pin(backup.run(reports, stop))));
    tokio::join!(biased; Box::pin(contend(leader, instance, stop)), uploads).0
}

/// Saves snapshots and changes until it is stopped. The election of the servers takes the place of the lock.
async fn work_in_server(mut leader: Leader<'_>, stop: &StopSignal<'_>) {
    let (backup, reports) = (leader.taker.backup, leader.reports);
    let uploads = OptionFuture::from(backup.map(|backup| Box::pin(backup.run(reports, stop))));
    tokio::join!(biased; Box::pin(leader.lead(LeaderLock::NotRequired, stop.clone())), uploads);
}

/// Acquires the lock and leads, repeatedly, until it is stopped.
async fn contend(
    mut leader: Leader<'_>,
    instance: &str,
    stop: &StopSignal<'_>,
) -> Result<(), AgentError> {
    let settings = leader.taker.settings;
    let lock = Lock::new(
        leader.taker.client,
        LockOptions {
            // Shows users which instance holds the lock.
            value: instance.to_owned().into(),
            monitor_retries: MONITOR_RETRIES,
            ..LockOptions::new(&settings.lock_key)
        },
    );
    let mut probe = StandbyProbe::new(leader.taker.client, settings, leader.reports);
    let mut is_waiting = false;
    let mut failures = 0_u32;
    let mut last_warning = String::new();
    loop {
        if !std::mem::replace(&mut is_waiting, true) {
            tracing::info!("Waiting to obtain leadership...");
        }
        let acquired = tokio::select! {
            biased;
            acquired = lock.acquire_unless(stop.clone(), None) => acquired,
            never = probe.run() => match never {},
        };
        let pause = match acquired {
            Ok(None) => return Ok(()),
            Ok(Some(held)) => {
                is_waiting = false;
                failures = 0;
                last_warning.clear();
                tracing::info!("Obtained leadership");
                let (client, key) = (leader.taker.client, &settings.lock_key);
                let end =
                    leader.lead(LeaderLock::Held { client, key, held: &held }, stop.clone()).await;
                release(held, &end).await;
                match end {
                    LeadershipEnd::Stopped => return Ok(()),
                    LeadershipEnd::Lost(error) => {
                        tracing::warn!("Lost leadership: {error}");
                        LOST_DELAY
                    }
                    LeadershipEnd::GaveUp => {
                        tracing::warn!(
                            "Gave up leadership after {} consecutive failures, so that another instance can try",
                            settings.max_failures
                        );
                        GIVE_UP_DELAY.min(settings.interval)
                    }
                }
            }
            Err(error) => {
                let text = error.to_string();
                // Logs an error only once while the servers are down.
                if text != last_warning {
                    tracing::warn!(
                        "Cannot acquire the lock {}, retrying: {text}{}",
                        settings.lock_key,
                        hint(&error)
                    );
                    last_warning = text;
                }
                failures = failures.saturating_add(1);
                rng::backoff(failures)
            }
        };
        let pause = async {
            tokio::select! {
                biased;
                () = sleep(leader.taker.rng.jitter(pause)) => {}
                // The delay has grown during an outage, which is over.
                () = leader.reports.health.recovered.notified(), if failures > 0 => {}
            }
        };
        if unless_stopped(stop, pause).await.is_none() {
            return Ok(());
        }
    }
}

/// Returns a hint for an error of the lock.
fn hint(why: &LockError) -> &'static str {
    match why {
        LockError::Conflict(_) => "; choose another key for the lock, or delete this one",
        LockError::Call { why: client::Error::Unexpected { code: 403, .. }, .. } => {
            "; the token must permit creating sessions and writing this key"
        }
        _ => "",
    }
}

/// Releases the lock.
async fn release(held: HeldLock, end: &LeadershipEnd) {
    let reason = match timeout(RELEASE_TIMEOUT, held.release()).await {
        Ok(Ok(_)) => return,
        Ok(Err(reason)) => reason.to_string(),
        Err(_) => "i/o timeout".to_owned(),
    };
    match end {
        // The lock is already lost.
        LeadershipEnd::Lost(_) => tracing::debug!("cannot release the lock: {reason}"),
        LeadershipEnd::Stopped | LeadershipEnd::GaveUp => tracing::warn!(
            "Cannot release the lock, so another instance can acquire it only after half a minute: {reason}"
        ),
    }
}

/// Checks that the configured datacenter is the local agent's: another one has no node for the session and the service.
async fn check_datacenter(leader: &Leader<'_>) -> Result<(), AgentError> {
    let wanted = &leader.taker.settings.datacenter;
    let mut failures = 0_u32;
    loop {
        match leader.taker.client.agent_node_and_datacenter().await {
            Ok((_, own)) if own.eq_ignore_ascii_case(wanted) => return Ok(()),
            Ok((_, own)) => {
                return Err(AgentError::Settings(format!(
                    "cannot save datacenter {wanted:?} at intervals from an agent in datacenter {own:?}: use an interval of 0, or an agent in that datacenter"
                )));
            }
            Err(error) => {
                if failures == 0 {
                    tracing::warn!(
                        "Cannot get the datacenter of the local agent, retrying: {error}"
                    );
                }
                failures = failures.saturating_add(1);
                sleep(leader.taker.rng.jitter(rng::backoff(failures))).await;
            }
        }
    }
}
