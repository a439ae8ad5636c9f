//! The one verdict on backups, from which the status, the doctor, the console, the check and the gauges are made.

use std::time::Duration;

use model::backup::{
    Destination, DestinationStatus, Problem, RehearsalDue, Settings, State, Status, StoreLocation,
};
use model::history::{HistoryState, RecordId};

use super::destinations::{self, Destinations};

const SECOND: u64 = 1000;
const MINUTE: u64 = 60 * SECOND;
const DAY: u64 = 24 * 60 * MINUTE;

/// How long a continuous backup may go without a report. They come every 10 s.
const SILENCE_MAX: u64 = 45 * SECOND;

/// How long a new leader waits for reports and positions, which the log doesn't have, before it calls them overdue.
pub(super) const GRACE_MS: u64 = 15 * SECOND;

/// How long a change may be missing, apart from the flush interval. Those of sessions and checks wait for a minute on purpose;
/// the engine raises its own alarm about the others sooner.
const LAG_MAX: u64 = 90 * SECOND;

/// How long the first snapshot may take, and the most by which a later one may be late.
const SNAPSHOT_MARGIN: u64 = 10 * MINUTE;

/// What a verdict is made from.
pub(super) struct Facts<'a> {
    pub(super) table: &'a Destinations,
    pub(super) history: Option<&'a HistoryState>,
    /// Earlier ends of history, oldest first.
    pub(super) samples: &'a [RecordId],
    /// Since when this server leads.
    pub(super) elected_ms: u64,
    pub(super) now_ms: u64,
}

impl Facts<'_> {
    /// `problems` are those of single servers.
    pub(super) fn judge(&self, settings: Settings, problems: Vec<Problem>) -> Status {
        let keys = Vec::from_iter(settings.stores.iter().map(|store| store.as_str().into()));
        let own = settings.stores.iter().zip(&keys).map(|(store, key)| {
            let status = match self.table.of_store(store) {
                Some(entry) => self.destination(key, entry),
                None => self.destination(key, &Destination::configured(store, self.now_ms)),
            };
            DestinationStatus { store: Some(store.clone()), ..status }
        });
        let agents = self.table.live().filter(|(_, entry)| entry.own_name.is_none());
        let agents = agents.filter(|(key, _)| !keys.contains(*key));
        let agents = agents.filter_map(|(key, entry)| {
            let status = self.destination(key, entry);
            let is_one_off = entry.is_single() && entry.snapshot > 0 && status.due_ms == 0;
            let has_ended = (is_one_off && self.age(entry.heard_ms) > DAY)
                || (status.state != State::Ok && self.table.is_superseded(key, entry));
            (!has_ended).then_some(status)
        });
        let destinations = Vec::from_iter(own.chain(agents));
        let has = |state| destinations.iter().any(|destination| destination.state == state);
        let state = if has(State::Failing) || !problems.is_empty() {
            State::Failing
        } else if destinations.is_empty() {
            State::None
        } else if has(State::Starting) {
            State::Starting
        } else {
            State::Ok
        };
        let rehearsal = self.table.rehearsal().cloned();
        let rehearsal_due = RehearsalDue::after(rehearsal.as_ref(), self.now_ms)
            .filter(|_| !destinations.is_empty());
        Status {
            state,
            problems,
            destinations,
            settings,
            rehearsal,
            rehearsal_due,
            ..Status::default()
        }
    }

    fn age(&self, time_ms: u64) -> u64 {
        self.now_ms.saturating_sub(time_ms)
    }

    fn destination(&self, key: &StoreLocation, entry: &Destination) -> DestinationStatus {
        let mut problems = entry.alarms.clone();
        if let Some(why) = self.table.damage(key, entry) {
            problems.push(Problem::RehearsalFailed { why: why.to_owned() });
        }
        problems.extend(entry.has_wrong_key.then_some(Problem::WrongKey));
        let mut fail = |problem| problems.push(problem);
        let is_new_leader = self.now_ms.abs_diff(self.elected_ms) < GRACE_MS;
        let is_own = entry.own_name.is_some();
        let is_daemon = is_own || entry.interval_ms > 0;
        let mut is_starting = entry.needs_base;
        if entry.heard_ms.max(entry.snapshot_ms) > self.now_ms.saturating_add(MINUTE) {
            fail(Problem::FromTheFuture);
        }
        if is_daemon && entry.is_continuous() {
            is_starting |= is_new_leader && entry.heard_ms < self.elected_ms;
            if !is_new_leader && self.age(entry.heard_ms) > SILENCE_MAX {
                fail(if is_own { Problem::LeaderStopped } else { Problem::AgentStopped });
            }
        }
        let due_ms = self.due_ms(key, entry);
        if entry.snapshot == 0 && (is_daemon || !entry.is_continuous()) {
            is_starting = true;
            if self.age(entry.since_ms) > SNAPSHOT_MARGIN {
                fail(Problem::NoSnapshot);
            }
        } else if due_ms > 0 && self.age(due_ms) > margin_ms(entry) {
            fail(Problem::SnapshotOverdue);
        }
        let lag_ms = self.lag_ms(entry);
        match (self.history, entry.position) {
            _ if !entry.is_continuous() => {}
            (None, _) => fail(Problem::HistoryDisabled),
            (Some(_), None) => {
                is_starting = true;
                if entry.snapshot > 0 && self.age(entry.since_ms) > SNAPSHOT_MARGIN {
                    fail(Problem::NoChanges);
                }
            }
            (Some(history), Some((timeline, _))) => {
                is_starting |= timeline != history.timeline.id;
                let is_late = lag_ms > LAG_MAX.saturating_add(entry.flush_ms.saturating_mul(4));
                is_starting |= is_late;
                if is_late && !is_new_leader {
                    fail(Problem::ChangesOverdue);
                }
            }
        }
        DestinationStatus {
            id: destinations::id(key),
            name: entry.location(key).clone(),
            is_continuous: entry.is_continuous(),
            state: match (problems.is_empty(), is_starting) {
                (false, _) => State::Failing,
                (true, true) => State::Starting,
                (true, false) => State::Ok,
            },
            problems,
            snapshot: entry.snapshot,
            snapshot_ms: entry.snapshot_ms,
            due_ms,
            index: entry.position.map_or(0, |(_, index)| index),
            lag: Duration::from_millis(lag_ms),
            contents: entry.contents.clone(),
            last_failure: entry.last_failure.clone(),
            ..DestinationStatus::default()
        }
    }

    /// Returns the age of the oldest change that a destination is known to lack.
    fn lag_ms(&self, entry: &Destination) -> u64 {
        let (Some(history), Some((timeline, mut index))) = (self.history, entry.position) else {
            return 0;
        };
        if timeline != history.timeline.id {
            index = index.min(history.timeline.first_index.saturating_sub(1));
        }
        let lacking =
            self.samples.iter().chain([&history.last]).find(|record| record.index > index);
        lacking.map_or(0, |record| self.age(record.time_ms))
    }

    /// Returns when the next snapshot is due; 0 if that is unknown.
    ///
    /// An agent that saves one snapshot and ends has its schedule elsewhere. From its second run on, it is expected daily, or as
    /// rarely as it has last run.
    fn due_ms(&self, key: &StoreLocation, entry: &Destination) -> u64 {
        let interval_ms = match entry.interval_ms {
            _ if entry.snapshot == 0 => return 0,
            0 if entry.is_continuous() => return 0,
            0 if entry.gap_ms > 0 => entry.gap_ms.clamp(DAY, 31 * DAY),
            0 => {
                let series = self.table.series(key);
                let gaps =
                    series.filter_map(|other| entry.snapshot_ms.checked_sub(other.snapshot_ms));
                let Some(gap_ms) = gaps.min() else { return 0 };
                gap_ms.clamp(DAY, 31 * DAY)
            }
            interval_ms => interval_ms,
        };
        entry.snapshot_ms.saturating_add(interval_ms)
    }
}

/// Returns how late a snapshot may be. A job of a scheduler may follow daylight saving time.
fn margin_ms(entry: &Destination) -> u64 {
    match entry.interval_ms {
        0 => 60 * MINUTE + SNAPSHOT_MARGIN,
        interval_ms => interval_ms.clamp(MINUTE, SNAPSHOT_MARGIN),
    }
}

#[cfg(test)]
mod tests {
    use model::backup::{DestinationReport, Newest, Rehearsal, Report, Role};

    use super::*;

    fn save(table: &mut Destinations, interval_ms: u64, now_ms: u64) {
        save_to("dir", table, interval_ms, now_ms);
    }

    fn save_to(name: &str, table: &mut Destinations, interval_ms: u64, now_ms: u64) {
        let newest = Newest::Snapshot { id: now_ms, age: Duration::ZERO };
        let part = DestinationReport { name: name.into(), newest, ..Default::default() };
        let (role, interval) = (Role::Saving, Duration::from_millis(interval_ms));
        let report = Report { role, interval, destinations: vec![part], ..Report::default() };
        table.report(&report, false, now_ms).unwrap();
    }

    fn state(table: &Destinations, now_ms: u64) -> State {
        let facts = Facts { table, history: None, samples: &[], elected_ms: 0, now_ms };
        facts.judge(Settings::default(), Vec::new()).state
    }

    #[test]
    fn a_snapshot_that_is_overdue_or_in_the_future_fails() {
        let mut table = Destinations::default();
        assert_eq!(state(&table, DAY), State::None);
        save(&mut table, 60 * MINUTE, DAY);
        // A single snapshot into the same store doesn't replace the daemon's schedule.
        save(&mut table, 0, DAY + MINUTE);
        let states = [DAY - 2 * MINUTE, DAY, DAY + 69 * MINUTE, DAY + 71 * MINUTE];
        let expected = [State::Failing, State::Ok, State::Ok, State::Failing];
        assert_eq!(states.map(|now_ms| state(&table, now_ms)), expected);
    }

    #[test]
    fn a_failed_rehearsal_is_a_problem_until_the_next_snapshot() {
        let mut table = Destinations::default();
        save(&mut table, 60 * MINUTE, DAY);
        let failed = |store: &str, has_wrong_key| Rehearsal {
            store: store.into(),
            failure: Some("a gap".to_owned()),
            time_ms: DAY + 1,
            has_wrong_key,
            ..Rehearsal::default()
        };
        table.rehearse(failed("other", false)).unwrap_err();
        assert_eq!(state(&table, DAY + 1), State::Ok);
        table.rehearse(failed("dir", false)).unwrap();
        assert_eq!(state(&table, DAY + 1), State::Failing);
        save(&mut table, 60 * MINUTE, DAY + 2);
        assert_eq!(state(&table, DAY + 2), State::Ok);

        // No snapshot makes a key fit.
        table.rehearse(failed("dir", true)).unwrap();
        save(&mut table, 60 * MINUTE, DAY + 3);
        assert_eq!(state(&table, DAY + 3), State::Failing);
        table.rehearse(Rehearsal { failure: None, ..failed("dir", false) }).unwrap();
        assert_eq!(state(&table, DAY + 3), State::Ok);
    }

    #[test]
    fn single_snapshots_are_expected_daily_or_as_rarely_as_they_came() {
        let mut table = Destinations::default();
        save(&mut table, 0, DAY);
        assert_eq!([2, 3].map(|day| state(&table, day * DAY)), [State::Ok, State::None]);
        save(&mut table, 0, 8 * DAY);
        assert_eq!([15, 16].map(|day| state(&table, day * DAY)), [State::Ok, State::Failing]);
    }

    #[test]
    fn a_job_with_dated_folders_fails_only_when_it_stops() {
        // A folder for each run, and one for ten runs.
        for (runs, days) in [(1, 1), (10, 1), (1, 7)] {
            let mut table = Destinations::default();
            let time = |run: u64| (run + 1) * days * DAY;
            for run in 0..400 {
                save_to(&format!("/backups/{}", run / runs), &mut table, 0, time(run));
                assert_eq!(state(&table, time(run)), State::Ok, "{run}");
            }
            let states = [time(400), time(400) + DAY].map(|now_ms| state(&table, now_ms));
            assert_eq!(states, [State::Ok, State::Failing]);
        }
    }

    #[test]
    fn a_snapshot_by_hand_neither_fails_nor_hides_a_job_that_has_stopped() {
        let mut table = Destinations::default();
        for day in 1..5 {
            save_to("/disk1", &mut table, 0, day * DAY);
            save_to("/disk2", &mut table, 0, day * DAY + 1);
            if day == 1 {
                save_to("/before-upgrade", &mut table, 0, DAY + 2);
            }
        }
        assert_eq!(state(&table, 5 * DAY), State::Ok);
        save_to("/disk2", &mut table, 0, 6 * DAY);
        save_to("/by-hand", &mut table, 0, 6 * DAY + 1);
        assert_eq!(state(&table, 6 * DAY + 1), State::Failing);
    }
}
