//! Records in a store that the cluster has left it, or has returned to it, for as long as this server leads.
//!
//! The servers' table says which removed stores are not closed yet, so a new leader goes on where the last one has stopped.
//! Each step may be repeated.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use backup::Branch;
use backup::attempts::{Owner, find_owner, record_removal, record_return};
use backup::location::parse_store;
use backup::stores::process_env;
use futures::future::join_all;
use model::backup::Settings;
use model::history::TimelineEnd;
use server::{Backups, CheckSetting as _, RecordsAssignment, RemovedStore};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::places::{PlaceError, Places, resolve_links};

/// How long a store has for all requests of one attempt.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The shortest and the longest pause after a failure.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// The time after its removal from which a store that fails is given up.
const RETRY_PERIOD: Duration = Duration::from_secs(30 * 24 * 3600);

/// The time between two looks at a present store. It may be set back, or get the late request of a deposed leader.
const RETURN_INTERVAL: Duration = Duration::from_secs(3600);

/// How the work on a removed store has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Recorded,
    /// It is another spelling of a present store.
    StillUsed,
    OtherOwner,
    /// It is a name that a snapshot agent has reported.
    NoStore,
}

/// A removed store, and what the cluster knows when it looks at it.
struct Removal {
    store: String,
    successors: Vec<String>,
    generation: Branch,
    ends: Vec<TimelineEnd>,
}

/// One server's work on these records.
pub(super) struct Recorder {
    pub(super) backups: Backups,
    pub(super) places: Arc<Places>,
}

impl Recorder {
    /// Never returns.
    pub(super) async fn run(self) {
        let mut assignment = None;
        loop {
            let next = tokio::select! {
                biased;
                next = self.backups.records_assignment(assignment.as_ref()) => next,
                () = Box::pin(self.carry_out(assignment.as_ref())) => return,
            };
            assignment = next;
        }
    }

    /// Never returns. A closed store changes the assignment, so the present ones are looked at after each record of a removal.
    async fn carry_out(&self, assignment: Option<&RecordsAssignment>) {
        if let Some(assignment) = assignment {
            let mut removals = Vec::new();
            for removed in &assignment.removed {
                removals.push(self.close(assignment, removed));
            }
            let mut returns = Vec::new();
            for store in &assignment.settings.stores {
                returns.push(self.keep_added(&assignment.settings, store));
            }
            tokio::join!(biased; join_all(removals), join_all(returns));
        }
        std::future::pending::<()>().await;
    }

    /// Gives a removed store its last record, or finds that it is to get none.
    async fn close(&self, assignment: &RecordsAssignment, removed: &RemovedStore) {
        let store = &removed.store;
        let began = Instant::now();
        let mut has_warned = false;
        loop {
            let removal = Removal {
                store: store.clone(),
                successors: successors(&assignment.settings),
                generation: Branch::Generation(assignment.generation.id.0),
                ends: self.backups.timeline_ends().unwrap_or_default(),
            };
            let places = Arc::clone(&self.places);
            match attempt(async move || removal.record(&places).await).await {
                Ok(Outcome::Recorded) => {
                    tracing::info!("recorded in {store} that the cluster no longer saves there")
                }
                Ok(Outcome::OtherOwner) => tracing::warn!(
                    "{store} gets no record of its removal, since it has writes that this cluster lacks"
                ),
                Ok(Outcome::StillUsed | Outcome::NoStore) => {}
                Err(error) if self.backups.time_since(removed) > RETRY_PERIOD => {
                    tracing::warn!(
                        "{store} gets no record of its removal, so take it out of every machine's backup.stores: {error:#}"
                    );
                }
                Err(error) => {
                    if !has_warned {
                        tracing::warn!(
                            "cannot record in {store} that the cluster no longer saves there, trying again: {error:#}"
                        );
                        has_warned = true;
                    }
                    sleep(pause(began.elapsed())).await;
                    continue;
                }
            }
            self.backups.close_store(removed);
            return;
        }
    }

    /// Ends the removal that a present store may record. Never returns.
    async fn keep_added(&self, settings: &Settings, store: &str) {
        let mut failing_since = None::<Instant>;
        loop {
            // Until then, the store still lacks the writes that its successors have.
            self.backups.caught_up(store).await;
            let places = Arc::clone(&self.places);
            let url = settings.url(store);
            let delay = match attempt(async move || end_removal(&places, &url).await).await {
                Ok(()) => {
                    failing_since = None;
                    RETURN_INTERVAL
                }
                Err(error) => {
                    if failing_since.is_none() {
                        tracing::warn!(
                            "cannot make sure that {store} doesn't count as removed, trying again: {error:#}"
                        );
                    }
                    pause(failing_since.get_or_insert_with(Instant::now).elapsed())
                }
            };
            sleep(delay).await;
        }
    }
}

impl Removal {
    /// Appends the record, if the store is to get one.
    async fn record(self, places: &Places) -> Result<Outcome> {
        let store = match places.open(&self.store) {
            Ok(store) => store,
            Err(PlaceError::Relative) => return Ok(Outcome::NoStore),
            Err(error) => return Err(error.into()),
        };
        // A directory without a backup is then an error, and is never created.
        store.expect_backup(true);
        let owner = find_owner(&store, self.generation, &self.ends).await?;
        let place = resolve_links(&self.store);
        if self.successors.iter().any(|present| places.is_same(&resolve_links(present), &place)) {
            return Ok(Outcome::StillUsed);
        }
        match owner {
            Owner::Nobody => bail!("it has no backup"),
            Owner::OtherCluster => Ok(Outcome::OtherOwner),
            Owner::ThisCluster => {
                record_removal(&store, self.successors).await?;
                Ok(Outcome::Recorded)
            }
        }
    }
}

async fn end_removal(places: &Places, url: &str) -> Result<()> {
    let store = places.open(url)?;
    store.expect_backup(true);
    Ok(record_return(&store).await?)
}

/// Returns the URLs of the present stores. No server saves to one with a secret, and none may publish it.
fn successors(settings: &Settings) -> Vec<String> {
    let mut urls = Vec::from_iter(settings.stores.iter().map(|store| settings.url(store)));
    urls.retain(|url| !parse_store(url, &process_env).is_err_and(|error| error.has_secret));
    urls
}

/// Returns the pause after failures that have lasted so long. A store that returns waits a tenth of its absence.
fn pause(failing_for: Duration) -> Duration {
    (failing_for / 10).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// Runs work on a thread. It ends when this future is dropped, so that no record follows the end of its assignment.
async fn attempt<T: Send + 'static>(
    work: impl AsyncFnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let (_wanted, unwanted) = oneshot::channel::<()>();
    let finished = super::on_thread(async move || {
        tokio::select! {
            biased;
            _ = unwanted => None,
            result = timeout(TIMEOUT, work()) => Some(result),
        }
    });
    match finished.await {
        Ok(Some(Ok(result))) => result,
        Ok(Some(Err(_))) => Err(anyhow!("no response within {TIMEOUT:?}")),
        Ok(None) | Err(_) => Err(anyhow!("its thread has not run; see the server's log")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successors_are_urls_without_secrets() {
        let mut settings = Settings::default();
        for store in ["/a", "s3://b/p?region=eu-west-1", "s3://key:secret@b", "gs://b?token=secret"]
        {
            settings.add(store);
        }
        settings.stores.push("s3://b/why?".to_owned());
        assert_eq!(successors(&settings), ["/a", "s3://b/p?region=eu-west-1", "s3://b/why??"]);
    }
}
