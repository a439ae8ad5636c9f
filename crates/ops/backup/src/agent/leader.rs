//! The schedule of the leader, and its status entry in the key/value store.

use std::time::Duration;

use bytes::Bytes;
use client::{CheckStatus, Client, KvPut, PutCondition, QueryOptions, WriteOptions};
use futures::future::OptionFuture;
use gocompat::GoDuration;
use model::backup::Role;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::leader_lock::LeaderLock;
use super::rng::SeededRng;
use super::save::Saver;
use super::service::{CheckKind, CheckReports};
use super::status::{self, ContinuousStatus, Failure, Status, truncate};
use super::take::TakeError;
use super::takeover::Takeover;
use super::{Saved, Settings, StopSignal, metrics, schedule};

/// The timeout for reading and writing the status entry, which isn't essential.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the destinations may take to respond to a new leader before its check says so.
const SLOW_TAKEOVER: Duration = Duration::from_secs(5);

/// Why leadership ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LeadershipEnd {
    /// The agent is stopping.
    Stopped,
    /// The lock was lost.
    Lost(String),
    /// Too many consecutive snapshots failed.
    GaveUp,
}

/// Saves snapshots while this instance holds the lock.
pub(super) struct Leader<'a> {
    pub(super) client: &'a Client,
    pub(super) settings: &'a Settings,
    pub(super) saver: Saver<'a>,
    pub(super) reports: &'a CheckReports,
    pub(super) rng: &'a SeededRng,
    pub(super) status: StatusEntry<'a>,
    /// The number of consecutive failures, also across changes of leadership.
    failures: u32,
    /// The earliest time for the next attempt after a failure.
    retry_at: Option<Instant>,
}

/// A snapshot for the destinations that have none of the last interval, while the others have one.
struct CatchUp {
    /// The positions of those destinations.
    lagging: Vec<usize>,
    /// When the next snapshot for all destinations is due.
    until: Instant,
    /// The report of the check "Verified Restore" for the other destinations, unless it passes.
    unverified: Option<(CheckStatus, String)>,
}

/// The result of a snapshot.
enum SaveResult {
    /// It was saved everywhere, and isn't known to be invalid.
    Complete,
    /// It was saved to some destinations.
    Partial,
    /// It wasn't saved anywhere.
    Failed,
}

impl<'a> Leader<'a> {
    pub(super) fn new(
        client: &'a Client,
        settings: &'a Settings,
        saver: Saver<'a>,
        reports: &'a CheckReports,
        rng: &'a SeededRng,
        instance: &'a str,
    ) -> Self {
        Self {
            client,
            settings,
            saver,
            reports,
            rng,
            status: StatusEntry::new(client, settings, instance),
            failures: 0,
            retry_at: None,
        }
    }

    /// Saves snapshots until leadership ends.
    pub(super) async fn lead(
        &mut self,
        lock: LeaderLock<'_>,
        stop: StopSignal<'_>,
    ) -> LeadershipEnd {
        self.reports.findings.begin(Role::Starting);
        metrics::set_flag(&metrics::LEADING, true);
        self.reports.remove(&[CheckKind::Destinations]);
        let backup = self.saver.backup;
        backup.inspect(|backup| backup.board.set_leading(true));
        let end = tokio::select! {
            biased;
            end = self.save_while_leading(&lock, stop) => end.unwrap_or_else(|end| end),
            Some(never) = OptionFuture::from(backup.map(|it| Box::pin(it.maintain(&lock)))) => match never {},
        };
        // A stopping leader still uploads the last changes.
        backup.inspect(|backup| backup.board.set_leading(end == LeadershipEnd::Stopped));
        metrics::set_flag(&metrics::LEADING, false);
        self.reports.findings.begin(Role::Standby);
        self.reports.remove(&[CheckKind::Saving, CheckKind::Verified, CheckKind::Held]);
        end
    }

    async fn save_while_leading(
        &mut self,
        lock: &LeaderLock<'_>,
        stop: StopSignal<'_>,
    ) -> Result<LeadershipEnd, LeadershipEnd> {
        let (mut due, mut catch_up) = run_while_leading(lock, &stop, self.take_over(lock)).await?;
        let mut failures = 0;
        loop {
            self.save_bases_until(lock, &stop, due).await?;
            run_while_leading(lock, &stop, self.saver.ensure_identity()).await?;
            let began = Instant::now();
            catch_up = catch_up.filter(|catch_up| began < catch_up.until);
            let next = catch_up.as_ref().map_or(began + self.settings.interval, |it| it.until);
            match self.save_once(lock, &stop, next, catch_up.as_ref()).await? {
                SaveResult::Complete => {
                    failures = 0;
                    due = next;
                }
                // A retry in the same interval would add a second snapshot where this one was saved.
                SaveResult::Partial => {
                    failures += 1;
                    due = next;
                }
                // This failure must not delay the snapshot of the other destinations.
                SaveResult::Failed if catch_up.is_some() => due = self.retry_time().min(next),
                SaveResult::Failed => {
                    failures += 1;
                    due = self.retry_time();
                    self.retry_at = Some(due);
                }
            }
            if self.settings.max_failures > 0 && failures >= self.settings.max_failures {
                return Ok(LeadershipEnd::GaveUp);
            }
        }
    }

    /// Waits until the next snapshot is due. Meanwhile it takes those that continuous backup needs, and leaves the schedule as it is.
    async fn save_bases_until(
        &mut self,
        lock: &LeaderLock<'_>,
        stop: &StopSignal<'_>,
        due: Instant,
    ) -> Result<(), LeadershipEnd> {
        loop {
            // A timer that is due can still be pending.
            let backup = self.saver.backup.filter(|_| Instant::now() < due);
            let wanted = OptionFuture::from(backup.map(|it| it.board.wanted_bases()));
            let wait = async {
                tokio::select! {
                    biased;
                    () = sleep_until(due) => None,
                    Some(wanted) = wanted => Some(wanted),
                }
            };
            let Some(lagging) = run_while_leading(lock, stop, wait).await? else {
                return Ok(());
            };
            tracing::info!("Saving a snapshot ahead of the schedule, as the base for changes");
            run_while_leading(lock, stop, self.saver.ensure_identity()).await?;
            let has_others = lagging.len() < self.settings.destinations.len();
            let unverified = self.reports.failing(CheckKind::Verified).filter(|_| has_others);
            let extra = CatchUp { lagging, until: due, unverified };
            Box::pin(self.save_once(lock, stop, due, Some(&extra))).await?;
        }
    }

    fn retry_time(&self) -> Instant {
        let pause = schedule::retry_delay(self.failures, self.settings.interval);
        Instant::now() + self.rng.jitter(pause)
    }

    /// Reports what the destinations have, and returns when the first snapshot is due and whether only some of them get it.
    async fn take_over(&mut self, lock: &LeaderLock<'_>) -> (Instant, Option<CatchUp>) {
        let heard = self.status.read().await;
        let reports = self.reports;
        let slow = async {
            sleep(SLOW_TAKEOVER).await;
            let text = "this instance is now the leader, and waits for its destinations to respond";
            tracing::warn!("The destinations have not responded within {SLOW_TAKEOVER:?}");
            reports.set(CheckKind::Saving, CheckStatus::Warning, text);
            std::future::pending().await
        };
        let Takeover { delay, mut lagging, saving, verified, findings } = tokio::select! {
            biased;
            takeover = self.saver.take_over(heard) => takeover,
            never = slow => never,
        };
        // An election may interrupt a server between a snapshot and its verification.
        if matches!(lock, LeaderLock::NotRequired) {
            let is_needed = |at: &usize| lagging.contains(at) || findings[*at].alarm.is_some();
            lagging = (0..findings.len()).filter(is_needed).collect();
        }
        reports.findings.found(findings);
        reports.set(CheckKind::Saving, saving.0, &saving.1);
        self.report_held();
        let now = Instant::now();
        let earliest = self.retry_at.map_or(now, |retry_at| retry_at.max(now));
        let until = earliest.max(now + delay);
        if delay.is_zero() {
            return (until, None);
        }
        if lagging.is_empty() {
            verified
                .iter()
                .for_each(|(status, text)| reports.set(CheckKind::Verified, *status, text));
            return (until, None);
        }
        let unverified = verified.filter(|(status, _)| *status != CheckStatus::Passing);
        (earliest, Some(CatchUp { lagging, until, unverified }))
    }

    fn report_held(&self) {
        match self.saver.held() {
            Some(text) => self.reports.set(CheckKind::Held, CheckStatus::Warning, &text),
            None => self.reports.remove(&[CheckKind::Held]),
        }
    }

    /// Takes, verifies and reports one snapshot, and removes old ones.
    async fn save_once(
        &mut self,
        lock: &LeaderLock<'_>,
        stop: &StopSignal<'_>,
        next: Instant,
        catch_up: Option<&CatchUp>,
    ) -> Result<SaveResult, LeadershipEnd> {
        let all = || (0..self.settings.destinations.len()).collect();
        let positions: Vec<usize> = catch_up.map_or_else(all, |catch_up| catch_up.lagging.clone());
        let mut fresh = match self.saver.take(positions.clone(), lock, stop.clone()).await {
            Ok(fresh) => fresh,
            Err(TakeError::Stopped) => return Err(LeadershipEnd::Stopped),
            Err(TakeError::LockLost(reason)) => return Err(LeadershipEnd::Lost(reason)),
            Err(TakeError::Failed(reason)) => {
                self.record_total_failure(&positions, &reason);
                run_while_leading(lock, stop, self.write_status(None)).await?;
                return Ok(SaveResult::Failed);
            }
            Err(TakeError::MaybePublished(reason)) => {
                self.record_total_failure(&positions, &reason);
                run_while_leading(lock, stop, self.write_status(None)).await?;
                if run_while_leading(lock, stop, self.saver.was_published()).await? {
                    tracing::warn!(
                        "The snapshot was saved in spite of the error, but isn't verified; the next one is taken when it is due"
                    );
                    return Ok(SaveResult::Partial);
                }
                return Ok(SaveResult::Failed);
            }
        };
        let id = fresh.saved.name.id;
        match fresh.saved.failure() {
            None => {
                let text = format!("saved snapshot {id}, {} bytes", fresh.saved.size);
                self.reports.set(CheckKind::Saving, CheckStatus::Passing, &text);
            }
            Some(reason) => {
                let text = format!("snapshot {id} is missing at some destinations: {reason}");
                self.reports.set(CheckKind::Saving, CheckStatus::Critical, &text);
            }
        }
        // If leadership ends here, the snapshot is kept, but old ones must not be removed any more.
        run_while_leading(lock, stop, self.saver.verify(&mut fresh)).await?;
        self.reports.findings.saved(&positions, &fresh.saved);
        let (status, text) = match fresh.saved.unverified_reason() {
            None => {
                catch_up.and_then(|catch_up| catch_up.unverified.clone()).unwrap_or_else(|| {
                    (
                        CheckStatus::Passing,
                        format!("snapshot {id} was read back, loaded and verified"),
                    )
                })
            }
            Some(reason) => (CheckStatus::Critical, reason),
        };
        self.reports.set(CheckKind::Verified, status, &text);
        metrics::set_flag(&metrics::VERIFIED, fresh.saved.is_verified());
        let save_result = match fresh.saved.failure() {
            None => {
                self.failures = 0;
                metrics::SAVED.increment(1);
                SaveResult::Complete
            }
            Some(reason) => {
                self.record_failure(&reason);
                SaveResult::Partial
            }
        };
        self.status.record_saved(&fresh.saved, &self.saver);
        run_while_leading(lock, stop, self.write_status(Some(next))).await?;
        run_while_leading(lock, stop, self.saver.rotate(&fresh, lock)).await?;
        self.report_held();
        Ok(save_result)
    }

    fn record_total_failure(&mut self, positions: &[usize], reason: &str) {
        self.reports.findings.failed(positions, reason);
        tracing::error!("Snapshot failed: {reason}");
        self.record_failure(reason);
    }

    fn record_failure(&mut self, reason: &str) {
        self.failures = self.failures.saturating_add(1);
        metrics::FAILED.increment(1);
        self.reports.set(CheckKind::Saving, CheckStatus::Critical, reason);
        self.status.record_failure(reason, &self.saver);
    }

    async fn write_status(&mut self, next: Option<Instant>) {
        let failures = self.failures;
        self.status.write(failures, next, &self.saver).await;
    }
}

/// Runs a future until the agent is stopped or the lock is lost.
async fn run_while_leading<T>(
    lock: &LeaderLock<'_>,
    stop: &StopSignal<'_>,
    work: impl Future<Output = T>,
) -> Result<T, LeadershipEnd> {
    tokio::select! {
        biased;
        () = stop.clone() => Err(LeadershipEnd::Stopped),
        loss = lock.lost() => Err(LeadershipEnd::Lost(loss.to_string())),
        done = work => Ok(done),
    }
}

/// The status entry in the key/value store. Errors are logged, and don't prevent snapshots.
pub(super) struct StatusEntry<'a> {
    client: &'a Client,
    settings: &'a Settings,
    key: String,
    status: Status,
}

impl<'a> StatusEntry<'a> {
    pub(super) fn new(client: &'a Client, settings: &'a Settings, instance: &str) -> Self {
        Self {
            client,
            settings,
            key: status::status_key(&settings.lock_key),
            status: Status {
                agent: instance.to_owned(),
                interval: go_duration(settings.interval),
                continuous: settings.continuous.map(|rules| ContinuousStatus {
                    flush_interval: go_duration(rules.flush_interval),
                    retain: go_duration(rules.retain),
                }),
                ..Status::default()
            },
        }
    }

    /// Names the node, which is otherwise asked of the local agent.
    pub(super) fn set_node(&mut self, node: &str) {
        node.clone_into(&mut self.status.node);
    }

    /// Reads the entry of the previous instance and returns the id of the newest snapshot in it.
    pub(super) async fn read(&mut self) -> Option<u64> {
        let options = QueryOptions {
            datacenter: self.settings.datacenter.clone(),
            ..QueryOptions::default()
        };
        let reading = self.client.kv_get(&self.key, &options);
        let before = match timeout(STATUS_TIMEOUT, reading).await {
            Ok(Ok(answer)) => answer.value,
            Ok(Err(reason)) => {
                tracing::debug!("{} can't be read: {reason}", self.key);
                None
            }
            Err(_) => None,
        };
        let before = before.map_or_else(Status::default, |pair| Status::decode(&pair.value));
        let newest = before.newest();
        self.status = Status {
            agent: std::mem::take(&mut self.status.agent),
            interval: std::mem::take(&mut self.status.interval),
            node: std::mem::take(&mut self.status.node),
            continuous: self.status.continuous.take(),
            ..before
        };
        newest
    }

    pub(super) fn record_saved(&mut self, saved: &Saved, saver: &Saver<'_>) {
        self.status.record_saved(saved, &saver.now().to_string());
    }

    pub(super) fn record_failure(&mut self, reason: &str, saver: &Saver<'_>) {
        self.status.last_failure =
            Some(Failure { at: saver.now().to_string(), text: truncate(reason) });
    }

    /// Returns the node of the local agent. A token that may not read the agent still sees the session of the lock.
    async fn own_node(&self) -> Option<String> {
        if let Ok((node, _)) = self.client.agent_node_and_datacenter().await {
            return Some(node);
        }
        let options = client::QueryOptions::default();
        let lock = self.client.kv_get(&self.settings.lock_key, &options).await.ok()?.value?;
        Some(self.client.session_info(&lock.session, &options).await.ok()?.value?.node)
    }

    /// Writes the entry, with the time of the next snapshot if it is known.
    pub(super) async fn write(&mut self, failures: u32, next: Option<Instant>, saver: &Saver<'_>) {
        if self.status.node.is_empty() {
            self.status.node =
                timeout(STATUS_TIMEOUT, self.own_node()).await.ok().flatten().unwrap_or_default();
        }
        let now = saver.now();
        self.status.failures = failures;
        self.status.updated_at = now.to_string();
        let left = next.map(|next| next.saturating_duration_since(Instant::now()));
        self.status.next_at = left
            .and_then(|left| now.checked_add(left).ok())
            .map_or_else(String::new, |at| at.to_string());
        let put = KvPut {
            key: self.key.clone(),
            value: Bytes::from(self.status.encode()),
            flags: 0,
            condition: PutCondition::Always,
        };
        let options = WriteOptions {
            datacenter: self.settings.datacenter.clone(),
            ..WriteOptions::default()
        };
        let reason = match timeout(STATUS_TIMEOUT, self.client.kv_put(&put, &options)).await {
            Ok(Ok(_)) => return,
            Ok(Err(reason)) => reason.to_string(),
            Err(_) => "i/o timeout".to_owned(),
        };
        tracing::warn!("Cannot write the snapshot status to the key {}: {reason}", self.key);
    }
}

fn go_duration(time: Duration) -> String {
    GoDuration(i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)).to_string()
}
