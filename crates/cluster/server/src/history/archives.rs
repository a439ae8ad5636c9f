//! The positions of continuous backups. Snapshot agents report them to any server, which passes them to the leader's memory.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use journal::{Item, Order, Place};
use locks::{Mutex, MutexGuard};
use model::backup::StoreLocation;
use model::history::{Archive, ArchivePosition, ChangeFilter};
use model::{Operation, Text};
use rpc::{OperateOptions, Request};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::lookup::Lookup;
use crate::leadership::LeaderTracker;
use crate::leadership::route::call_leader;

/// The most destinations that a server remembers, and the longest name of one in bytes.
const DESTINATIONS_MAX: usize = 32;
const NAME_MAX: usize = 1024;

/// How long a destination is listed after its last report.
const LISTED_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

/// How long a server repeats a report for new leaders. It outlasts an export that waits.
const REPEATED_FOR: Duration = Duration::from_secs(11 * 60);

/// The time between two repetitions, and the least time between two messages to the leader.
const REPEAT_INTERVAL: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(50);

/// How long a position outweighs reports of an earlier one. A standby knows less than the agent that uploads.
const PREFERRED_FOR: Duration = Duration::from_secs(60);

/// The last report about each destination.
#[derive(Default)]
pub(crate) struct Archives {
    reports: Mutex<BTreeMap<StoreLocation, Report>>,
    changed: Notify,
}

struct Report {
    position: ArchivePosition,
    received: Instant,
    /// The token of the agent, with which it is passed on; `None` if another server has passed it on.
    token: Option<Text>,
}

impl Archives {
    fn reports(&self) -> MutexGuard<'_, BTreeMap<StoreLocation, Report>> {
        self.reports.lock()
    }

    /// Takes the positions that an agent with this token, or else another server, has reported.
    pub(crate) fn report(&self, positions: &[ArchivePosition], token: Option<&Text>) {
        let (mut reports, received) = (self.reports(), Instant::now());
        let positions = positions.iter().filter(|it| it.destination.name().len() <= NAME_MAX);
        for position in positions.take(DESTINATIONS_MAX) {
            let known = reports.get(&position.destination);
            let is_outdated = known.is_some_and(|known| {
                let is_earlier = if known.position.timeline == position.timeline {
                    position.last.index < known.position.last.index
                } else {
                    position.last.time_ms < known.position.last.time_ms
                };
                is_earlier && received - known.received < PREFERRED_FOR
            });
            if is_outdated {
                continue;
            }
            let is_repeated = |known: &Report| known.token.is_some() && known.position == *position;
            if token.is_some() && !known.is_some_and(is_repeated) {
                self.changed.notify_one();
            }
            let report = Report { position: position.clone(), received, token: token.cloned() };
            reports.insert(position.destination.clone(), report);
            if reports.len() > DESTINATIONS_MAX {
                let oldest = reports.iter().min_by_key(|(_, report)| report.received);
                let oldest = oldest.map(|(destination, _)| destination.clone());
                reports.retain(|destination, _| Some(destination) != oldest.as_ref());
            }
        }
    }

    /// Returns the positions, by destination.
    pub(super) fn positions(&self) -> Vec<ArchivePosition> {
        let mut reports = self.reports();
        reports.retain(|_, report| report.received.elapsed() < LISTED_FOR);
        reports.values().map(|report| report.position.clone()).collect()
    }

    /// Passes the reports of agents on to the leader. Never returns.
    pub(super) async fn run(&self, leadership: &LeaderTracker) {
        loop {
            let requests = self.requests();
            if requests.is_empty() {
                self.changed.notified().await;
                continue;
            }
            if let Some(leader) = leadership.leader() {
                let call = |request| call_leader(leadership, &leader, request);
                let calls: Vec<_> = requests.into_iter().map(call).collect();
                // The next repetition makes up for a failure.
                let _ = timeout(REPEAT_INTERVAL, join_all(calls)).await;
            }
            sleep(PAUSE).await;
            let _ = timeout(REPEAT_INTERVAL, self.changed.notified()).await;
        }
    }

    fn requests(&self) -> Vec<Request> {
        let request = |report: &mut Report| {
            report.token.take_if(|_| report.received.elapsed() > REPEATED_FOR);
            let options =
                OperateOptions { token: report.token.clone()?, ..OperateOptions::default() };
            Some(Request::Operate(
                Operation::ReportArchives(vec![report.position.clone()]),
                options,
            ))
        };
        self.reports().values_mut().filter_map(request).collect()
    }
}

/// Adds the age of the oldest record that a destination lacks.
pub(super) fn with_lag(lookup: &Lookup, position: ArchivePosition) -> Archive {
    let timeline = &lookup.reader.state().timeline;
    let mut after = position.last.index;
    if position.timeline != timeline.id {
        after = after.min(timeline.first_index.saturating_sub(1));
    }
    let all = ChangeFilter::default();
    let mut scan = lookup.reader.scan(Place::after(after), Place::END, Order::Ascending, &all);
    let lacks_since = scan.find_map(|item| match item {
        Item::Part(part) => Some(part.stamp.time_ms),
        Item::Hole(_) => Some(position.last.time_ms),
        Item::Passed(_) => None,
    });
    let lag_ms = lacks_since.map_or(0, |time_ms| lookup.now_ms.saturating_sub(time_ms).max(1));
    Archive { position, lag_ms }
}
