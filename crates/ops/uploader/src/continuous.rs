//! Continuous backup: uploads the records of the servers' journal between snapshots.
//!
//! Every instance runs one `follow` loop for each destination, with its own position and its own requests, so a destination
//! that hangs delays no other. Uploads need no lock, since objects may overlap: the leader uploads when a change is due, and a
//! standby when no instance has reported it as stored three intervals later. Only the leader merges and removes objects.
//!
//! `source` reads the journal and proves that no record is missing, `batch` decides when to upload, and `object` does it.
//! `resume` finds the position in a store. After a snapshot, `upkeep` merges objects and removes those that have expired, and
//! `proof` compares the snapshot with the one before it. The loops and the leader's schedule share the `progress`, from which
//! `alarm` makes the health check. `checksums` records the hashes of the uploads, and `reread` compares a share of them each day.
//! The leader's `heartbeat` shows in each store that the cluster is running.
//! `losses` finds the objects that a store should have and lacks, and `refill` copies them from another.

mod alarm;
mod audit;
mod batch;
mod checksums;
mod follow;
mod heartbeat;
mod links;
mod losses;
mod merge;
mod object;
mod progress;
mod proof;
mod purges;
mod refill;
mod reread;
mod resume;
mod source;
mod upkeep;

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use client::{Client, Consistency};
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use model::backup::Problem;
use tokio::time::sleep;

use self::follow::Follower;
pub(super) use self::links::Links;
pub(super) use self::progress::{NewBase, SharedProgress};
use self::source::ReadError;
pub(super) use self::source::Source;
pub(super) use self::upkeep::{ChangesPlan, UpkeepOrder};
use super::leader_lock::LeaderLock;
use super::rng::{SeededRng, backoff};
use super::service::CheckReports;
use super::{AgentError, Clock, Continuous, Settings, StopSignal, unless_stopped};

/// How long a stopping agent uploads its last changes.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);

/// How long it then writes their checksums.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The time that the first leader of a new cluster gets to enable history.
const BOOTSTRAP_DELAY: Duration = Duration::from_secs(1);

/// The continuous backup of one instance.
pub(super) struct Backup<'a> {
    source: Source<'a>,
    settings: &'a Settings,
    rules: Continuous,
    rng: &'a SeededRng,
    pub(super) progress: SharedProgress,
    /// Lets one destination at a time request a timeline, so that a divergence starts only one.
    diverging: tokio::sync::Mutex<()>,
}

impl<'a> Backup<'a> {
    /// Returns `None` unless the settings enable it.
    pub(super) fn new(
        client: &'a Client,
        settings: &'a Settings,
        rng: &'a SeededRng,
    ) -> Option<Self> {
        Some(Self {
            rules: settings.continuous?,
            source: Source::new(client, settings),
            settings,
            rng,
            progress: SharedProgress::of(settings.destinations.len()),
            diverging: tokio::sync::Mutex::default(),
        })
    }

    /// Waits until the servers say whether they record history.
    pub(super) async fn check_history(&self) -> Result<(), AgentError> {
        let mut failures = 0_u32;
        loop {
            let mut status = self.source.status(Consistency::Stale).await;
            if matches!(status, Err(ReadError::Disabled)) {
                sleep(BOOTSTRAP_DELAY).await;
                status = self.source.status(Consistency::Consistent).await;
            }
            match status {
                Ok(_) => return Ok(()),
                Err(error @ (ReadError::Disabled | ReadError::Call(client::Error::NoHistory))) => {
                    return Err(AgentError::Settings(format!(
                        "cannot start the continuous backup: {error}"
                    )));
                }
                Err(error) if failures == 0 => {
                    tracing::warn!("Cannot get the status of history, retrying: {error}");
                }
                Err(_) => {}
            }
            failures = failures.saturating_add(1);
            sleep(self.rng.jitter(backoff(failures))).await;
        }
    }

    /// Uploads changes until the agent is stopped, and then the last ones.
    pub(super) async fn run(&self, reports: &CheckReports, stop: &StopSignal<'_>) {
        let positions = 0..self.settings.destinations.len();
        let followers = positions.map(|at| async move {
            self.guard(at, move || Follower::new(self, at, stop.clone()).run().boxed()).await;
            let _ = tokio::time::timeout(FLUSH_TIMEOUT, checksums::flush(self, at).boxed()).await;
        });
        let overdue = async {
            unless_stopped(stop, alarm::run(self, reports)).await;
            sleep(STOP_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            _ = join_all(followers) => {}
            () = overdue => tracing::warn!("Cannot upload the last changes within {STOP_TIMEOUT:?}"),
        }
    }

    /// Does the leader's work after each snapshot, until the future is dropped.
    pub(super) async fn maintain(&self, lock: &LeaderLock<'_>, clock: &Clock) -> ! {
        let positions = 0..self.settings.destinations.len();
        let upkeep = join_all(
            positions.clone().map(|at| self.guard(at, move || upkeep::run(self, at, lock).boxed())),
        );
        let rereads = join_all(
            positions
                .clone()
                .map(|at| self.guard(at, move || reread::run(self, at, clock).boxed())),
        );
        let losses = join_all(
            positions.clone().map(|at| self.guard(at, move || losses::run(self, at).boxed())),
        );
        let audits = join_all(
            positions.map(|at| self.guard(at, move || audit::run_awaited(self, at).boxed())),
        );
        let heartbeats = heartbeat::run(self, clock).boxed();
        tokio::join!(biased; proof::run(self), upkeep, audits, losses, rereads, heartbeats).0
    }

    /// Returns the positions of the other destinations with the same recipients, whose objects can replace those of this one.
    fn alike_destinations(&self, position: usize) -> Vec<usize> {
        let destinations = &self.settings.destinations;
        let recipients = |at: usize| destinations[at].recipients(self.settings);
        let is_alike =
            |&other: &usize| other != position && recipients(other) == recipients(position);
        (0..destinations.len()).filter(is_alike).collect()
    }

    /// Runs a loop of one destination, and again after a panic.
    async fn guard<'f, T>(&self, position: usize, run: impl Fn() -> BoxFuture<'f, T>) -> T {
        loop {
            if let Ok(done) = AssertUnwindSafe(run()).catch_unwind().await {
                return done;
            }
            let store = &*self.settings.destinations[position].store;
            let alarm = Problem::Error { why: super::panicked().to_string() };
            self.progress.set_alarms(position, store, vec![alarm]);
            sleep(audit::INTERVAL).await;
        }
    }
}

/// Checks the settings of continuous backup, if it is enabled.
pub(super) fn check_settings(settings: &Settings) -> Result<(), AgentError> {
    let Some(rules) = settings.continuous else {
        return Ok(());
    };
    if !Continuous::FLUSH_INTERVALS.contains(&rules.flush_interval) {
        let text = "the flush interval must be between 100 ms and an hour";
        return Err(AgentError::Settings(text.to_owned()));
    }
    match settings.destinations.iter().find(|place| place.store.has_static_name()) {
        None => Ok(()),
        Some(place) => Err(AgentError::Settings(format!(
            "{}: a continuous backup needs several snapshots, so it can't have a static snapshot name",
            place.store.describe()
        ))),
    }
}
