//! The properties of snapshot agents that must hold under any fault.
//!
//! The checker uses only external observations: calls to Consul and to the stores, and their
//! results. A name identifies a snapshot, which may be in several stores.
//!
//! One race is allowed. Between confirming the lock and publishing, a process may be suspended or
//! the store may be slow, while another process starts to save. One interval then has two
//! snapshots, so [`one_per_interval`] considers only snapshots that a process could have known
//! about.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use backup::{Name, Retention};

use super::Violation;
use crate::history::Moment;
use crate::history::backups::{BackupHistory, Event, EventKind, Process, Span, Store};

/// Bound for a lock failover with healthy servers and stores.
///
/// The session expires after at most twice its TTL (30 s), the lock-delay is 15 s, and contenders
/// retry every 5 s. Each of these calls may have to wait for an election.
const FAILOVER: Duration = Duration::from_secs(75);

/// Bound from the start of a snapshot to its publication, without faults.
const SAVE: Duration = Duration::from_secs(5);

/// Bound for the backoff left over from earlier failures, in addition to one interval.
const BACKOFF_MAX: Duration = Duration::from_secs(70);

/// How much later than the agent's own timer the start of a snapshot may be recorded.
const TOLERANCE: Duration = Duration::from_secs(1);

/// A snapshot that was published in at least one store.
#[derive(Debug, Clone)]
struct Snapshot {
    process: Process,
    name: Name,
    /// When it was requested from the servers.
    start: Moment,
    /// When it became visible in each store.
    stores: BTreeMap<Store, Moment>,
    /// The stores that acknowledged the publication to the process.
    acknowledged: BTreeSet<Store>,
}

/// Checks a backup history. Returns the time from the last fault until every store had a new
/// snapshot.
///
/// # Errors
/// Returns the first violated property.
pub fn check_backups(history: &BackupHistory) -> Result<Duration, Violation> {
    published_with_the_lock(history)?;
    let snapshots = snapshots(history)?;
    restorable(history)?;
    contains_acknowledged_writes(history, &snapshots)?;
    rotation_keeps_newest(history, &snapshots)?;
    last_with_data_stays(history, &snapshots)?;
    passes_only_after_observing(history)?;
    one_per_interval(history, &snapshots)?;
    none_missed(history, &snapshots)?;
    gives_up_only_after_failures(history)?;
    rebuild_takes_the_last(history, &snapshots)?;
    snapshots_resume(history, &snapshots)
}

fn ns(time: Duration) -> Moment {
    Moment::try_from(time.as_nanos()).unwrap_or(Moment::MAX)
}

fn seconds(moment: Moment) -> f64 {
    Duration::from_nanos(moment).as_secs_f64()
}

/// Collects the published snapshots, ordered by start time.
fn snapshots(history: &BackupHistory) -> Result<Vec<Snapshot>, Violation> {
    let mut by_name: BTreeMap<Name, Snapshot> = BTreeMap::new();
    // A process may request a snapshot for one store while it still uploads one to another.
    let mut requests: BTreeMap<Process, Vec<&Event>> = BTreeMap::new();
    let mut starts: BTreeMap<(Process, Name), Moment> = BTreeMap::new();
    for event in &history.events {
        match &event.kind {
            EventKind::Saves => requests.entry(event.process).or_default().push(event),
            EventKind::Begins(name) => {
                let mut own = requests.get(&event.process).into_iter().flatten();
                if let Some(request) =
                    own.rfind(|it| it.returned.is_some_and(|at| at <= event.called))
                {
                    starts.entry((event.process, *name)).or_insert(request.called);
                }
            }
            EventKind::Publishes { store, name, visible: Some(visible), .. } => {
                let start = starts.get(&(event.process, *name)).copied().ok_or_else(|| {
                    Violation::new(
                        "snapshots come from servers",
                        format!(
                            "process {} publishes {name} without having requested a snapshot",
                            event.process
                        ),
                    )
                })?;
                let snapshot = by_name.entry(*name).or_insert_with(|| Snapshot {
                    process: event.process,
                    name: *name,
                    start,
                    stores: BTreeMap::new(),
                    acknowledged: BTreeSet::new(),
                });
                if snapshot.process != event.process || snapshot.stores.contains_key(store) {
                    return Err(Violation::new(
                        "names are unique",
                        format!(
                            "processes {} and {} have both published {name}",
                            snapshot.process, event.process
                        ),
                    ));
                }
                snapshot.stores.insert(*store, *visible);
                snapshot.acknowledged.extend(event.returned.map(|_| *store));
            }
            _ => {}
        }
    }
    let mut all: Vec<Snapshot> = by_name.into_values().collect();
    all.sort_by_key(|snapshot| (snapshot.start, snapshot.name));
    Ok(all)
}

/// What a process knows about the lock from the responses so far.
#[derive(Debug, Default)]
struct LockKnowledge {
    /// The session of its latest attempt to acquire the lock.
    session: String,
    /// Call and return time of the latest read that confirmed the lock.
    seen: Option<(Moment, Moment)>,
    /// When it learned that it had lost the lock.
    lost: Option<Moment>,
}

impl LockKnowledge {
    fn observe(&mut self, event: &Event, returned: Moment) {
        match &event.kind {
            EventKind::Acquires { session, .. } if *session != self.session => {
                *self = Self { session: session.clone(), ..Self::default() };
            }
            EventKind::Reads { consistent: true, holder: Some(holder) }
                if !self.session.is_empty() =>
            {
                if *holder == self.session {
                    self.seen = Some((event.called, returned));
                } else if self.seen.is_some() {
                    self.lost.get_or_insert(returned);
                }
            }
            EventKind::Renews { session, gone: true } if *session == self.session => {
                self.lost.get_or_insert(returned);
            }
            _ => {}
        }
    }
}

/// Checks that a process publishes or removes snapshots only with the lock.
///
/// It must have confirmed the lock after the upload finished, and must not have learned of its
/// loss.
fn published_with_the_lock(history: &BackupHistory) -> Result<(), Violation> {
    // Responses in order of arrival.
    let mut answers: Vec<(Moment, usize)> = Vec::new();
    for (position, event) in history.events.iter().enumerate() {
        let is_of_lock = matches!(
            event.kind,
            EventKind::Acquires { .. } | EventKind::Reads { .. } | EventKind::Renews { .. }
        );
        if is_of_lock && let Some(returned) = event.returned {
            answers.push((returned, position));
        }
    }
    answers.sort_unstable();
    let mut answers = answers.into_iter().peekable();
    let mut by_process: BTreeMap<Process, LockKnowledge> = BTreeMap::new();
    for event in &history.events {
        while let Some((returned, position)) =
            answers.next_if(|(returned, _)| *returned <= event.called)
        {
            let response = &history.events[position];
            by_process.entry(response.process).or_default().observe(response, returned);
        }
        let (uploaded, action) = match &event.kind {
            EventKind::Publishes { uploaded, name, .. } => {
                (Some(*uploaded), format!("publishes {name}"))
            }
            EventKind::Removes { name, .. } => (None, format!("removes {name}")),
            _ => continue,
        };
        let knowledge = by_process.entry(event.process).or_default();
        let is_confirmed = match (uploaded, knowledge.seen) {
            (_, None) => false,
            (Some(uploaded), Some((called, _))) => called >= uploaded,
            (None, Some(_)) => true,
        };
        // A response at the same instant may not have reached the process yet.
        let is_lost = knowledge.lost.is_some_and(|lost| lost < event.called);
        if !is_confirmed || is_lost {
            return Err(Violation::new(
                "nothing is published or removed without the lock",
                format!(
                    "process {} {action} at {:.3}, upload finished at {:?}; its view of the lock: {knowledge:?}",
                    event.process,
                    seconds(event.called),
                    uploaded.map(seconds)
                ),
            ));
        }
    }
    Ok(())
}

/// Checks that every published snapshot can be restored.
fn restorable(history: &BackupHistory) -> Result<(), Violation> {
    let mut contents = history.contents.iter();
    match contents.find_map(|contents| contents.fault.as_ref().map(|fault| (contents, fault))) {
        None => Ok(()),
        Some((contents, fault)) => Err(Violation::new(
            "published snapshots can be restored",
            format!("{} in store {}: {fault}", contents.name, contents.store),
        )),
    }
}

/// Checks that a snapshot contains all writes acknowledged before its start, unless a restore,
/// a rebuild or a deletion intervened. Stale snapshots are exempt.
fn contains_acknowledged_writes(
    history: &BackupHistory,
    snapshots: &[Snapshot],
) -> Result<(), Violation> {
    if history.stale {
        return Ok(());
    }
    let starts: BTreeMap<Name, Moment> =
        snapshots.iter().map(|snapshot| (snapshot.name, snapshot.start)).collect();
    for contents in &history.contents {
        let Some(start) = starts.get(&contents.name).copied() else {
            continue;
        };
        // A restore between the start and the end of the upload may or may not be included.
        let uploaded = history.events.iter().find_map(|event| match event.kind {
            EventKind::Publishes { name, uploaded, .. } if name == contents.name => Some(uploaded),
            _ => None,
        });
        let uploaded = uploaded.unwrap_or(Moment::MAX);
        let since = |called| {
            let mut losses =
                history.restores.iter().chain(&history.rebuilds).chain(&history.deletions);
            losses.any(|loss| loss.overlaps(called, uploaded))
        };
        let mut writes = history.writes.iter();
        let missing = writes.find(|write| {
            write.returned < start && !contents.keys.contains(&write.key) && !since(write.called)
        });
        if let Some(missing) = missing {
            return Err(Violation::new(
                "a snapshot contains all earlier acknowledged writes",
                format!("{}, begun at {:.3}, lacks {missing:?}", contents.name, seconds(start)),
            ));
        }
    }
    Ok(())
}

/// Checks that rotation removes only what the retention rule expires from the latest listing, and
/// that the kept snapshots really started later, whatever their ids say.
fn rotation_keeps_newest(history: &BackupHistory, snapshots: &[Snapshot]) -> Result<(), Violation> {
    let property = "rotation removes only the oldest snapshots";
    let by_name: BTreeMap<Name, &Snapshot> =
        snapshots.iter().map(|snapshot| (snapshot.name, snapshot)).collect();
    let mut lists: BTreeMap<(Process, Store), (Moment, &[Name])> = BTreeMap::new();
    for event in &history.events {
        match &event.kind {
            EventKind::Lists { store, names } if event.returned.is_some() => {
                lists.insert((event.process, *store), (event.called, names));
            }
            EventKind::Removes { store, name, .. } => {
                let retention = history.retentions.get(*store).copied().unwrap_or_default();
                let seen = lists.get(&(event.process, *store));
                let (_, seen) = seen.copied().unwrap_or((0, &[]));
                let expired = expired(retention, seen);
                if !expired.contains(name) {
                    return Err(Violation::new(
                        property,
                        format!(
                            "process {} removes {name} from store {store}, of {seen:?} by {retention:?}",
                            event.process
                        ),
                    ));
                }
                let Some(removed) = by_name.get(name) else {
                    continue;
                };
                let kept = seen.iter().filter(|name| !expired.contains(name));
                let mut kept = kept.filter_map(|name| by_name.get(name));
                let older = kept.find(|kept| {
                    let was_there = kept.stores.get(store).copied().unwrap_or(Moment::MAX);
                    let acquired = last_acquired(history, removed.process, removed.start);
                    let is_own = kept.process == removed.process && !kept.acknowledged.is_empty();
                    // A process that could not list the store, or saved concurrently, could not
                    // know the other id.
                    kept.start < removed.start
                        && was_there < removed.start
                        && (is_own || has_seen(history, removed, kept, acquired, None))
                });
                if let Some(older) = older {
                    return Err(Violation::new(
                        property,
                        format!(
                            "process {} removes {name}, begun at {:.3}, and keeps {}, begun at {:.3}",
                            event.process,
                            seconds(removed.start),
                            older.name,
                            seconds(older.start)
                        ),
                    ));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the names that are not among the newest. It reimplements the rule, because the real one
/// is under test.
fn expired(retention: Retention, seen: &[Name]) -> BTreeSet<Name> {
    if retention.newest == 0 {
        return BTreeSet::new();
    }
    let mut names = seen.to_vec();
    names.sort_unstable();
    names.truncate(names.len().saturating_sub(retention.newest));
    names.into_iter().collect()
}

/// Checks that the last snapshot with data is never removed: a store keeps one with at least half of
/// the keys, and one of a cluster that was lost and not restored. Nobody releases snapshots here.
fn last_with_data_stays(history: &BackupHistory, snapshots: &[Snapshot]) -> Result<(), Violation> {
    /// The smallest number of keys whose loss is checked.
    const KEYS_MIN: u64 = 10;
    let mut removals: Vec<(Moment, Store, Name)> = Vec::new();
    for event in &history.events {
        if let EventKind::Removes { store, name, gone: Some(gone) } = event.kind {
            removals.push((gone, store, name));
        }
    }
    removals.sort_unstable();
    let mut removed = BTreeSet::new();
    for (at, store, name) in removals {
        let contents = history.contents.iter().filter(|content| content.store == store);
        let is_first = removed.insert((store, name));
        let Some(lost) = contents.clone().find(|content| is_first && content.name == name) else {
            continue;
        };
        let is_left = |name: Name| {
            let snapshot = snapshots.iter().find(|snapshot| snapshot.name == name);
            let visible = snapshot.and_then(|snapshot| snapshot.stores.get(&store));
            visible.is_some_and(|visible| *visible <= at) && !removed.contains(&(store, name))
        };
        let left: Vec<_> = contents.filter(|content| is_left(content.name)).collect();
        let most = left.iter().map(|content| content.key_count).max().unwrap_or(0);
        let is_last_of_lost_cluster = history.rebuilds.iter().any(|rebuild| {
            let writes = history.writes.iter().filter(|write| write.returned < rebuild.from);
            let before: BTreeSet<u64> = writes.map(|write| write.key).collect();
            !history.restores.iter().any(|restore| restore.overlaps(rebuild.from, at))
                && rebuild.to < at
                && !lost.keys.is_disjoint(&before)
                && !left.iter().any(|content| is_before(snapshots, content.name, rebuild.to))
        });
        if is_last_of_lost_cluster || (lost.key_count >= KEYS_MIN && most * 2 < lost.key_count) {
            return Err(Violation::new(
                "the last snapshot with data is never removed",
                format!(
                    "{name} with {} keys leaves store {store} at {:.3}; the others have at most {most}; rebuilds: {:?}",
                    lost.key_count,
                    seconds(at),
                    history.rebuilds
                ),
            ));
        }
    }
    Ok(())
}

fn is_before(snapshots: &[Snapshot], name: Name, moment: Moment) -> bool {
    snapshots.iter().any(|snapshot| snapshot.name == name && snapshot.start < moment)
}

/// Checks that a process reports that it saves only after it has listed or published a snapshot in
/// every store.
fn passes_only_after_observing(history: &BackupHistory) -> Result<(), Violation> {
    for report in history.events.iter().filter(|event| event.kind == EventKind::Passes) {
        let earlier = history.events.iter().filter(|event| {
            event.process == report.process && event.returned.is_some_and(|at| at <= report.called)
        });
        let observed: BTreeSet<Store> = earlier
            .filter_map(|event| match &event.kind {
                EventKind::Lists { store, names } if !names.is_empty() => Some(*store),
                EventKind::Publishes { store, .. } => Some(*store),
                _ => None,
            })
            .collect();
        if observed.len() < history.retentions.len() {
            return Err(Violation::new(
                "a check passes only for what was observed in each store",
                format!(
                    "process {} reports passing at {:.3}, and has seen snapshots only in {observed:?}",
                    report.process,
                    seconds(report.called)
                ),
            ));
        }
    }
    Ok(())
}

/// Checks that no snapshot starts while its process could know of one of the last interval in every
/// store: it published that one itself, or saw it in a listing since acquiring the lock.
///
/// With clock skew an id does not tell the time, so only a process's own snapshots count. After a
/// restore or a rebuild, the earlier snapshot may be one of another cluster.
fn one_per_interval(history: &BackupHistory, snapshots: &[Snapshot]) -> Result<(), Violation> {
    let least = ns(history.interval.saturating_sub(TOLERANCE));
    for (position, later) in snapshots.iter().enumerate() {
        let acquired = last_acquired(history, later.process, later.start);
        let is_known_in = |earlier: &Snapshot, store: Store| {
            let is_own = earlier.process == later.process && earlier.acknowledged.contains(&store);
            if is_own && acquired <= earlier.start {
                return true;
            }
            // A stale snapshot may have the state from before any earlier restore.
            let from = if history.stale { 0 } else { earlier.start };
            let mut replaced = history.restores.iter().chain(&history.rebuilds);
            !history.has_clock_skew
                && !replaced.any(|span| span.overlaps(from, later.start))
                && (is_own || has_seen(history, later, earlier, acquired, Some(store)))
        };
        let recent = snapshots[..position].iter().filter(|it| later.start - it.start < least);
        // A store that lagged behind gets its next snapshot together with the others.
        let is_early = (0..history.retentions.len())
            .all(|store| recent.clone().any(|earlier| is_known_in(earlier, store)));
        if is_early && let Some(earlier) = recent.clone().next_back() {
            return Err(Violation::new(
                "there is one snapshot in an interval",
                format!(
                    "{} of process {} was begun at {:.3}, {} of process {} at {:.3}",
                    earlier.name,
                    earlier.process,
                    seconds(earlier.start),
                    later.name,
                    later.process,
                    seconds(later.start)
                ),
            ));
        }
    }
    Ok(())
}

/// Returns when a process's latest attempt to acquire the lock returned, up to `before`.
fn last_acquired(history: &BackupHistory, process: Process, before: Moment) -> Moment {
    let acquired = history.events.iter().filter_map(|event| {
        let is_match = event.process == process && matches!(event.kind, EventKind::Acquires { .. });
        is_match.then_some(event.returned?)
    });
    acquired.filter(|acquired| *acquired <= before).max().unwrap_or(0)
}

/// Whether the process of `later` listed `earlier` between acquiring the lock and starting `later`.
fn has_seen(
    history: &BackupHistory,
    later: &Snapshot,
    earlier: &Snapshot,
    acquired: Moment,
    only: Option<Store>,
) -> bool {
    history.events.iter().any(|event| {
        let EventKind::Lists { names, store } = &event.kind else {
            return false;
        };
        event.process == later.process
            && only.is_none_or(|only| only == *store)
            && event.called >= acquired
            && event.returned.is_some_and(|returned| returned <= later.start)
            && names.contains(&earlier.name)
    })
}

/// Checks that snapshots are at most one interval apart, plus one failover for each agent that
/// exited or was suspended. A failover shorter than the interval thus costs at most one snapshot.
///
/// Gaps with server or store faults are skipped; [`snapshots_resume`] covers the time after them.
fn none_missed(history: &BackupHistory, snapshots: &[Snapshot]) -> Result<(), Violation> {
    let Some(quiet) = history.quiet else {
        return Ok(());
    };
    let exits = history.events.iter().filter(|event| event.kind == EventKind::Ended);
    let exits = exits.map(|event| (event.called, 0));
    let suspensions = history.suspensions.iter().map(|(_, span)| (span.from, span.to - span.from));
    let mut outages: Vec<(Moment, Moment)> = exits.chain(suspensions).collect();
    outages.sort_unstable();
    let started_at = history.events.first().map(|event| event.called);
    let starts = started_at.into_iter().chain(snapshots.iter().map(|snapshot| snapshot.start));
    let starts = starts.filter(|start| *start < quiet.to);
    let starts: Vec<Moment> = starts.chain([quiet.to]).collect();
    for pair in starts.windows(2) {
        let (from, to) = (pair[0], pair[1]);
        let overlaps = |span: &Span| span.overlaps(from, to);
        if history.faults.iter().any(overlaps) || history.restores.iter().any(overlaps) {
            continue;
        }
        // An outage that began before this gap may have left the lock without a holder.
        let reach = from.saturating_sub(ns(FAILOVER));
        let meanwhile = outages.iter().filter(|(at, lasted)| at + lasted >= reach && *at <= to);
        let allowance: Moment = meanwhile.map(|(_, lasted)| ns(FAILOVER) + lasted).sum();
        let most = ns(history.interval + SAVE) + allowance;
        if to - from > most {
            return Err(Violation::new(
                "a failover costs one snapshot at most",
                format!(
                    "no snapshot started between {:.3} and {:.3}; the limit is {:.0} s",
                    seconds(from),
                    seconds(to),
                    seconds(most)
                ),
            ));
        }
    }
    Ok(())
}

/// Checks that a process gives up the lock only after `max_failures` consecutive failures since
/// acquiring it.
fn gives_up_only_after_failures(history: &BackupHistory) -> Result<(), Violation> {
    let mut failed: BTreeMap<Process, u32> = BTreeMap::new();
    let mut published: BTreeMap<Process, usize> = BTreeMap::new();
    for event in &history.events {
        let failed = failed.entry(event.process).or_default();
        let published = published.entry(event.process).or_default();
        match &event.kind {
            EventKind::Acquires { .. } => *failed = 0,
            EventKind::Saves => {
                *failed += 1;
                *published = 0;
            }
            EventKind::Publishes { .. } => {
                let Some(returned) = event.returned else {
                    continue;
                };
                // The agent reads the snapshot back soon, and a garbled download counts as a failure.
                let reading = returned + ns(Duration::from_secs(60));
                if !history.garbled.iter().any(|span| span.overlaps(returned, reading)) {
                    *published += 1;
                }
                if *published == history.retentions.len() {
                    *failed = 0;
                }
            }
            EventKind::GivesUp if *failed < history.max_failures || history.max_failures == 0 => {
                return Err(Violation::new(
                    "the lock is given up only after max_failures consecutive failures",
                    format!(
                        "process {} gives it up at {:.3} after {failed} failures, but {} are allowed",
                        event.process,
                        seconds(event.called),
                        history.max_failures
                    ),
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Checks that a rebuild loads the snapshot that was begun last, whichever store has it and whatever the clocks have said.
fn rebuild_takes_the_last(
    history: &BackupHistory,
    snapshots: &[Snapshot],
) -> Result<(), Violation> {
    let Some(rebuilt) = &history.rebuilt else { return Ok(()) };
    let last = snapshots.last().map(|snapshot| snapshot.name);
    if last == Some(rebuilt.name) && rebuilt.fault.is_none() {
        return Ok(());
    }
    Err(Violation::new(
        "a rebuild loads the last snapshot",
        format!("it takes {} instead of {last:?}; fault: {:?}", rebuilt.name, rebuilt.fault),
    ))
}

/// Checks that after the last fault every store gets a new snapshot, and then one per interval.
fn snapshots_resume(
    history: &BackupHistory,
    snapshots: &[Snapshot],
) -> Result<Duration, Violation> {
    let Some(quiet) = history.quiet else {
        return Ok(Duration::ZERO);
    };
    let mut recovered = 0;
    for store in 0..history.retentions.len() {
        let visible = snapshots
            .iter()
            .filter(|snapshot| snapshot.start >= quiet.from)
            .filter_map(|snapshot| snapshot.stores.get(&store).copied());
        let mut visible: Vec<Moment> = visible.filter(|at| *at < quiet.to).collect();
        visible.sort_unstable();
        let first = visible.first().copied().unwrap_or(quiet.to);
        recovered = recovered.max(first - quiet.from);
        let until_first = history.interval * 2 + FAILOVER + BACKOFF_MAX + SAVE;
        let mut last = quiet.from;
        let mut most = ns(until_first);
        for next in visible.into_iter().chain([quiet.to]) {
            if next - last > most {
                return Err(Violation::new(
                    "snapshots resume after the last fault",
                    format!(
                        "store {store} got no snapshot between {:.3} and {:.3}; faults ended at {:.3}",
                        seconds(last),
                        seconds(next),
                        seconds(quiet.from)
                    ),
                ));
            }
            last = next;
            most = ns(history.interval + SAVE);
        }
    }
    Ok(Duration::from_nanos(recovered))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Moment = 1_000_000_000;

    fn name(id: u64) -> Name {
        Name { id, encrypted: false }
    }

    /// Builds a history in which calls take no time.
    struct HistoryBuilder(BackupHistory);

    impl HistoryBuilder {
        fn new() -> Self {
            Self(BackupHistory {
                interval: Duration::from_secs(60),
                retentions: vec![Retention { newest: 2, ..Retention::default() }],
                max_failures: 2,
                ..BackupHistory::default()
            })
        }

        fn event(&mut self, process: Process, at: Moment, kind: EventKind) -> &mut Self {
            self.0.events.push(Event {
                process,
                called: at * SECOND,
                returned: Some(at * SECOND),
                kind,
            });
            self
        }

        fn acquires(&mut self, process: Process, at: Moment) -> &mut Self {
            let session = process.to_string();
            let acquired = true;
            self.event(process, at, EventKind::Acquires { session, acquired })
        }

        fn reads(&mut self, process: Process, at: Moment, holder: &str) -> &mut Self {
            let holder = Some(holder.to_owned());
            let consistent = true;
            self.event(process, at, EventKind::Reads { consistent, holder })
        }

        fn lists(&mut self, process: Process, at: Moment, ids: &[u64]) -> &mut Self {
            let names = ids.iter().copied().map(name).collect();
            self.event(process, at, EventKind::Lists { store: 0, names })
        }

        fn publishes(&mut self, process: Process, at: Moment, id: u64) -> &mut Self {
            let at_once = at * SECOND;
            self.event(process, at, EventKind::Begins(name(id))).event(
                process,
                at,
                EventKind::Publishes {
                    store: 0,
                    name: name(id),
                    uploaded: at_once,
                    visible: Some(at_once),
                },
            )
        }

        /// Adds a correct snapshot: save, confirm the lock, publish.
        fn saves(&mut self, process: Process, at: Moment) -> &mut Self {
            self.event(process, at, EventKind::Saves)
                .reads(process, at, &process.to_string())
                .publishes(process, at, at)
        }

        fn removes(&mut self, process: Process, at: Moment, id: u64) -> &mut Self {
            let kind = EventKind::Removes { store: 0, name: name(id), gone: Some(at * SECOND) };
            self.event(process, at, kind)
        }

        fn violation(&self) -> Option<&'static str> {
            check_backups(&self.0).err().map(|error| error.property)
        }
    }

    #[test]
    fn a_correct_history_passes() {
        let mut history = HistoryBuilder::new();
        history.event(1, 0, EventKind::Started).acquires(1, 1);
        for at in [2, 62, 122] {
            history.saves(1, at);
        }
        history.lists(1, 122, &[2, 62, 122]).removes(1, 122, 2);
        assert_eq!(history.violation(), None);
    }

    #[test]
    fn publishing_requires_the_lock() {
        let property = Some("nothing is published or removed without the lock");
        let mut history = HistoryBuilder::new();
        history.acquires(1, 1).event(1, 2, EventKind::Saves);
        let mut unread = HistoryBuilder(history.0.clone());
        assert_eq!(unread.publishes(1, 2, 2).violation(), property);
        let mut of_another = HistoryBuilder(history.0.clone());
        of_another.reads(1, 2, "1").reads(1, 3, "7");
        assert_eq!(of_another.publishes(1, 4, 2).violation(), property);
        let mut too_early = HistoryBuilder(history.0);
        too_early.reads(1, 2, "1");
        assert_eq!(too_early.publishes(1, 3, 2).violation(), property);
    }

    #[test]
    fn an_early_snapshot_fails_if_the_previous_one_was_listed() {
        let mut history = HistoryBuilder::new();
        history.acquires(1, 1).saves(1, 2).acquires(2, 30);
        let mut unaware = HistoryBuilder(history.0.clone());
        assert_eq!(unaware.saves(2, 31).violation(), None);
        history.lists(2, 30, &[2]).saves(2, 31);
        assert_eq!(history.violation(), Some("there is one snapshot in an interval"));
    }

    #[test]
    fn rotation_must_keep_the_newest() {
        let property = Some("rotation removes only the oldest snapshots");
        let mut history = HistoryBuilder::new();
        history.acquires(1, 1);
        for at in [2, 62, 122] {
            history.saves(1, at);
        }
        history.lists(1, 122, &[2, 62, 122]);
        let mut newer = HistoryBuilder(history.0.clone());
        assert_eq!(newer.removes(1, 122, 62).violation(), property);
        // The newest snapshot has the smallest id.
        let mut back = HistoryBuilder(history.0);
        back.event(1, 182, EventKind::Saves)
            .reads(1, 182, "1")
            .publishes(1, 182, 1)
            .lists(1, 182, &[1, 62, 122])
            .removes(1, 182, 1);
        assert_eq!(back.violation(), property);
    }

    #[test]
    fn the_last_snapshot_with_data_must_stay() {
        let violation = |counts: [u64; 3]| {
            let mut history = HistoryBuilder::new();
            history.acquires(1, 1);
            for (id, key_count) in [2, 62, 122].into_iter().zip(counts) {
                history.saves(1, id).0.contents.push(crate::history::backups::SnapshotContent {
                    store: 0,
                    name: name(id),
                    fault: None,
                    keys: BTreeSet::new(),
                    key_count,
                });
            }
            history.lists(1, 122, &[2, 62, 122]).removes(1, 122, 2).violation()
        };
        assert_eq!(violation([100, 50, 3]), None);
        assert_eq!(violation([100, 49, 3]), Some("the last snapshot with data is never removed"));
    }

    #[test]
    fn a_gap_needs_a_reason() {
        let mut history = HistoryBuilder::new();
        history.event(1, 0, EventKind::Started).acquires(1, 1).saves(1, 2).saves(1, 130);
        let at = 180 * SECOND;
        history.0.quiet = Some(Span { from: at, to: at });
        let property = Some("a failover costs one snapshot at most");
        assert_eq!(history.violation(), property);
        // A process exit explains the gap.
        history.0.events.insert(
            5,
            Event { process: 1, called: 20 * SECOND, returned: None, kind: EventKind::Ended },
        );
        assert_eq!(history.violation(), None);
    }

    #[test]
    fn only_failures_in_a_row_count() {
        let mut history = HistoryBuilder::new();
        history.acquires(1, 1).event(1, 2, EventKind::Saves).event(1, 62, EventKind::Saves);
        let mut twice = HistoryBuilder(history.0.clone());
        assert_eq!(twice.event(1, 63, EventKind::GivesUp).violation(), None);
        history.saves(1, 122).event(1, 182, EventKind::Saves);
        history.event(1, 183, EventKind::GivesUp);
        let property = "the lock is given up only after max_failures consecutive failures";
        assert_eq!(history.violation(), Some(property));
    }
}
