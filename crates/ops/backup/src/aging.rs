//! The ages of snapshots, in a time that doesn't jump with the clock.
//!
//! Each note has the time for which the store had been backed up. An agent advances it by its monotonic clock, and by at most an
//! interval after a snapshot of another process. An age can thus be too low, which only keeps objects longer.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use crate::stores::StoredSnapshot;
use crate::{Listed, Name, Reason, Retention};

const HOUR: Duration = Duration::from_secs(60 * 60);

/// Returns the most time that counts between the snapshots of two processes. Single snapshots have no interval.
pub(crate) fn step_max(interval: Duration) -> Duration {
    if interval.is_zero() { HOUR } else { interval }
}

/// Returns the time between two snapshots by the agents' clocks or by the store's, whichever is less.
fn between(older: &StoredSnapshot, newer: &StoredSnapshot) -> Duration {
    let by_store = newer.modified_at.duration_since(older.modified_at).unwrap_or_default();
    Duration::from_nanos(newer.name.id.saturating_sub(older.name.id)).min(by_store)
}

fn elapsed(snapshot: &Listed) -> Option<Duration> {
    snapshot.note.present()?.elapsed
}

/// Returns the elapsed time for the note of a snapshot that follows one of another process.
pub fn elapsed_after(older: &Listed, newer: &StoredSnapshot, interval: Duration) -> Duration {
    let theirs = older.note.present().and_then(|note| note.rules).map(|rules| rules.interval);
    let step =
        between(&older.stored, newer).min(step_max(interval.max(theirs.unwrap_or(interval))));
    elapsed(older).unwrap_or_default().saturating_add(step)
}

/// Returns the age of each snapshot at the time of the last one. `listed` is ordered from oldest to newest.
pub(crate) fn ages(listed: &[Listed]) -> Vec<Duration> {
    let (mut ages, mut age) = (vec![Duration::ZERO; listed.len()], Duration::ZERO);
    let mut newer: Option<&Listed> = None;
    for (at, older) in listed.iter().enumerate().rev() {
        // Only an agent's note has a time that can be trusted. Any other snapshot is as old as the next one.
        if older.note.present().is_some_and(|note| note.summary.is_some()) {
            let step = newer.replace(older).map_or(Duration::ZERO, |newer| match elapsed(newer) {
                Some(now) => {
                    let by_id = newer.stored.name.id.saturating_sub(older.stored.name.id);
                    let by_notes = now.saturating_sub(elapsed(older).unwrap_or_default());
                    by_notes.min(Duration::from_nanos(by_id))
                }
                None if elapsed(older).is_some() => Duration::ZERO,
                None => between(&older.stored, &newer.stored),
            });
            age = age.saturating_add(step);
        }
        ages[at] = age;
    }
    ages
}

/// Returns the lowest id of a snapshot that is at most this old.
pub(crate) fn cutoff(listed: &[Listed], age_max: Duration) -> u64 {
    let first = listed.iter().zip(ages(listed)).find(|(_, age)| *age <= age_max);
    first.map_or(0, |(snapshot, _)| snapshot.stored.name.id)
}

/// Returns the snapshots that the rules for hours, days, weeks and months keep by the store's clock, if ids are ahead of it.
///
/// After a clock was ahead, ids continue from there in small steps, and would all fall into one period.
pub(crate) fn kept_by_the_stores_clock(
    listed: &[Listed],
    retention: Retention,
) -> BTreeMap<Name, Reason> {
    let corrected = |stored: &StoredSnapshot| {
        let time = stored.modified_at.duration_since(UNIX_EPOCH).unwrap_or_default();
        let is_ahead = Duration::from_nanos(stored.name.id) > time.saturating_add(HOUR);
        let id = u64::try_from(time.as_nanos()).ok().filter(|_| is_ahead);
        Name { id: id.unwrap_or(stored.name.id), ..stored.name }
    };
    let periods = Retention { newest: 0, ..retention };
    let all = listed.iter().map(|snapshot| &snapshot.stored);
    if periods.keeps_all() || all.clone().all(|stored| corrected(stored) == stored.name) {
        return BTreeMap::new();
    }
    let kept = periods.kept(&Vec::from_iter(all.clone().map(corrected)));
    all.filter_map(|stored| Some((stored.name, *kept.get(&corrected(stored))?))).collect()
}
