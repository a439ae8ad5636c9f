//! The leader's table of destinations. It begins as the rows of the log, and follows the reports of the uploaders.

use std::time::Duration;

use model::backup::{
    Audit, Destination, DestinationReport, Failure, Newest, Problem, Rehearsal, Report, Role, Rows,
    StoreLocation, earlier,
};
use model::history::ArchivePosition;
use model::{Error, Index, Uuid};

/// The most destinations, with the removed ones.
pub(super) const DESTINATIONS_MAX: usize = 32;

/// The longest name of a destination, and the longest sentence, in bytes.
pub(super) const NAME_MAX: usize = 400;
const SENTENCE_MAX: usize = 400;

/// The bytes that a destination keeps of the failure of a rehearsal.
const DAMAGE_MAX: usize = 200;

/// The most alarms of a destination.
const ALARMS_MAX: usize = 2;

/// The rows as they are now. Positions change with every upload, so the log gets them only with other news.
#[derive(Debug, Default)]
pub(super) struct Destinations(pub(super) Rows);

/// A store that has left the servers' settings, and has yet to get the record of that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovedStore {
    /// Its former entry of the settings.
    pub store: String,
    /// The [version](next_version) of its row, which tells one removal from the next, and is at least the time of this one.
    pub(super) version: u64,
}

/// Shortens the name of a destination.
pub(super) fn name(text: &str) -> String {
    text[..text.floor_char_boundary(NAME_MAX)].to_owned()
}

/// Bounds a location. One that is too long becomes what the log would make of its shortened name.
pub(super) fn location(location: &StoreLocation) -> StoreLocation {
    let whole = location.name();
    if whole.len() <= NAME_MAX { location.clone() } else { earlier::location(&name(&whole)) }
}

/// Shortens a sentence.
pub(super) fn sentence(text: &str) -> String {
    text[..text.floor_char_boundary(SENTENCE_MAX)].to_owned()
}

/// Returns the short id of the destination with this key.
pub(super) fn id(key: &StoreLocation) -> String {
    let hash = authority::hash(key.name().as_bytes());
    format!("{:08x}", hash.first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes)))
}

pub(super) fn next_version(version: u64, now_ms: u64) -> u64 {
    version.saturating_add(1).max(now_ms)
}

/// Returns the entry of the settings that a key is; `None` for the location that a snapshot agent reports.
fn store_of(key: &StoreLocation) -> Option<&String> {
    match key {
        StoreLocation::Other(store) => Some(store),
        StoreLocation::Directory(_) | StoreLocation::Bucket(_) => None,
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn take_report(entry: &mut Destination, report: &Report, part: &DestinationReport, now_ms: u64) {
    let is_single = report.interval.is_zero();
    // A single snapshot says nothing about the daemon that uses the same destination.
    if is_single && (entry.interval_ms > 0 || entry.is_continuous()) {
        return;
    }
    (entry.interval_ms, entry.flush_ms) = (millis(report.interval), millis(report.flush_interval));
    entry.position.take_if(|_| report.flush_interval.is_zero());
    (entry.heard_ms, entry.needs_base, entry.audit) = (now_ms, part.needs_base, part.audit);
    entry.since_ms = entry.since_ms.min(now_ms);
    if report.role == Role::Saving || !part.alarms.is_empty() {
        entry.alarms = part.alarms.iter().take(ALARMS_MAX).cloned().map(Problem::bounded).collect();
    }
    if entry.own_name.is_some() {
        let lasting = entry.last_failure.as_mut().filter(|failure| failure.until_ms == 0);
        match (lasting, entry.alarms.first().cloned()) {
            (Some(failure), None) => failure.until_ms = now_ms,
            (None, Some(problem)) => {
                entry.last_failure = Some(Failure { since_ms: now_ms, until_ms: 0, problem })
            }
            _ => {}
        }
        if part.newest != Newest::Unknown {
            entry.contents.clone_from(&part.contents);
        }
    }
    entry.is_used |= entry.snapshot > 0;
    match part.newest {
        Newest::Absent if entry.snapshot > 0 => {
            (entry.snapshot, entry.snapshot_ms, entry.since_ms) = (0, 0, now_ms);
        }
        Newest::Snapshot { id, age } if id != entry.snapshot || entry.snapshot_ms > now_ms => {
            let time_ms = now_ms.saturating_sub(millis(age));
            let previous_ms = if entry.snapshot > 0 { entry.snapshot_ms } else { time_ms };
            entry.gap_ms = time_ms.saturating_sub(previous_ms);
            (entry.snapshot, entry.snapshot_ms) = (id, time_ms);
        }
        Newest::Unknown | Newest::Absent | Newest::Snapshot { .. } => {}
    }
}

/// Returns rows without what changes with each report and upload.
fn outline(rows: &Rows) -> Rows {
    let mut outline = rows.clone();
    for entry in outline.destinations.values_mut() {
        (entry.version, entry.heard_ms) = (0, 0);
        entry.position = entry.position.map(|(timeline, _)| (timeline, 0));
    }
    outline
}

impl Destinations {
    pub(super) fn is_empty(&self) -> bool {
        self.0.destinations.is_empty() && self.0.rehearsal.is_none()
    }

    /// Returns the destinations that were not removed, with their keys.
    pub(super) fn live(&self) -> impl Iterator<Item = (&StoreLocation, &Destination)> {
        self.0.destinations.iter().filter(|(_, entry)| !entry.is_removed)
    }

    /// Returns the entry of one of the servers' stores.
    pub(super) fn of_store(&self, store: &str) -> Option<&Destination> {
        let entry = self.0.destinations.get(&store.into());
        entry.filter(|entry| !entry.is_removed && entry.own_name.is_some())
    }

    /// Returns the stores that an operator has removed from the servers' settings.
    pub(super) fn removed_stores(&self) -> impl Iterator<Item = &String> {
        let removed = self.0.destinations.iter().filter(|(_, entry)| entry.is_removed);
        removed.filter_map(|(key, _)| store_of(key))
    }

    /// Returns those of them that are not closed. The table may not have followed the `present` stores yet.
    pub(super) fn unclosed_stores(&self, present: &[String]) -> Vec<RemovedStore> {
        let mut unclosed = Vec::new();
        for (key, entry) in &self.0.destinations {
            if let Some(store) = store_of(key)
                && entry.is_removed
                && !entry.is_closed
                && !present.contains(store)
            {
                unclosed.push(RemovedStore { store: store.clone(), version: entry.version });
            }
        }
        unclosed
    }

    /// Records that a removal needs no further work, unless the store was added again since.
    pub(super) fn close(&mut self, removed: &RemovedStore, now_ms: u64) {
        let key = StoreLocation::from(removed.store.as_str());
        let known = self.0.destinations.get(&key).filter(|known| known.version == removed.version);
        if let Some(known) = known {
            let closed = Destination { is_closed: true, ..known.clone() };
            self.write(&key, closed, now_ms);
        }
    }

    /// Returns the key of the servers' store at this location.
    fn store_at(&self, location: &StoreLocation) -> Option<StoreLocation> {
        let mut stores = self.live().filter(|(_, entry)| entry.own_name.is_some());
        let (key, _) =
            stores.find(|(key, entry)| entry.location(key) == location || *key == location)?;
        Some(key.clone())
    }

    /// Returns the rows for the log, unless they differ from those that it has only in what changes with each report.
    ///
    /// Their problems are sentences unless every server `takes_values`.
    pub(super) fn new_rows(&self, recorded: Option<&Rows>, takes_values: bool) -> Option<Rows> {
        let mut rows = self.0.clone();
        for entry in rows.destinations.values_mut() {
            (entry.needs_base, entry.audit) = (false, Audit::default());
        }
        if !takes_values {
            rows.make_sentences();
        }
        (outline(&rows) != recorded.map(outline).unwrap_or_default()).then_some(rows)
    }

    /// Returns the other destinations of single snapshots whose names differ from this key only in numbers, such as a date.
    pub(super) fn series(&self, key: &StoreLocation) -> impl Iterator<Item = &Destination> {
        let undated = |key: &StoreLocation| key.to_string().replace(char::is_numeric, "");
        let others = self.live().filter(move |(other, entry)| {
            *other != key
                && entry.is_single()
                && entry.snapshot > 0
                && undated(other) == undated(key)
        });
        others.map(|(_, entry)| entry)
    }

    /// Returns whether the backup has gone on elsewhere since the last use of a destination of single snapshots.
    pub(super) fn is_superseded(&self, key: &StoreLocation, entry: &Destination) -> bool {
        // A job that has never succeeded is replaced only by another job.
        let follows = |other: &Destination| {
            other.snapshot_ms > entry.heard_ms && (entry.snapshot > 0 || other.is_single())
        };
        entry.is_single()
            && match entry.gap_ms {
                0 => self.live().any(|(_, other)| follows(other)),
                _ => self.series(key).any(|other| other.since_ms > entry.heard_ms),
            }
    }

    /// Replaces an entry. The oldest that was removed or superseded makes room for another; returns false if none does.
    fn write(&mut self, key: &StoreLocation, entry: Destination, now_ms: u64) -> bool {
        let known = self.0.destinations.get(key).map(|known| known.version);
        if known.is_none() && self.0.destinations.len() >= DESTINATIONS_MAX {
            let all = self.0.destinations.iter();
            let all = all.filter(|(key, entry)| entry.is_removed || self.is_superseded(key, entry));
            // A removed store goes last, since a server's configuration would bring it back, and it may still need its record.
            let oldest = all.min_by_key(|(key, entry)| {
                (store_of(key).is_some(), !entry.is_closed, entry.version)
            });
            let Some((oldest, _)) = oldest else { return false };
            let oldest = oldest.clone();
            self.0.destinations.remove(&oldest);
        }
        let version = next_version(known.unwrap_or(0), now_ms);
        self.0.destinations.insert(key.clone(), Destination { version, ..entry });
        true
    }

    /// Returns a copy of an entry to change; a new one in the place of a removed one.
    fn draft(&self, key: &StoreLocation, now_ms: u64) -> Destination {
        let known = self.0.destinations.get(key).filter(|known| !known.is_removed).cloned();
        known.unwrap_or_else(|| Destination { since_ms: now_ms, ..Destination::default() })
    }

    /// Forgets a destination. Its position stays, because servers repeat that of a stopped agent for some minutes.
    pub(super) fn remove(&mut self, key: &StoreLocation, now_ms: u64) {
        if let Some(known) = self.0.destinations.get(key).filter(|known| !known.is_removed) {
            let position = known.position;
            let removed = Destination { is_removed: true, position, ..Destination::default() };
            self.write(key, removed, now_ms);
        }
    }

    /// Makes the entries of the servers' stores those of the settings.
    pub(super) fn follow(&mut self, stores: &[String], now_ms: u64) {
        let is_set = |key| store_of(key).is_some_and(|store| stores.contains(store));
        let former = self.live().filter(|(key, entry)| entry.own_name.is_some() && !is_set(key));
        for key in Vec::from_iter(former.map(|(key, _)| key.clone())) {
            self.remove(&key, now_ms);
        }
        for store in stores {
            if self.of_store(store).is_none() {
                self.write(&store.as_str().into(), Destination::configured(store, now_ms), now_ms);
            }
        }
    }

    /// Records that the lost cluster has saved to one of the servers' stores.
    pub(super) fn inherit(&mut self, store: &str, now_ms: u64) {
        let entry = self.of_store(store).cloned();
        let entry = entry.unwrap_or_else(|| Destination::configured(store, now_ms));
        self.write(&store.into(), Destination { is_used: true, ..entry }, now_ms);
    }

    /// Takes the report of a snapshot agent, or of this server's own engine.
    pub(super) fn report(
        &mut self,
        report: &Report,
        is_own: bool,
        now_ms: u64,
    ) -> Result<(), Error> {
        if report.role == Role::Standby {
            return Ok(());
        }
        for part in report.destinations.iter().take(DESTINATIONS_MAX) {
            let location = location(&part.name);
            let is_relevant = if is_own {
                self.of_store(&part.store).is_some()
            } else {
                location != StoreLocation::default() && self.store_at(&location).is_none()
            };
            if !is_relevant {
                continue;
            }
            let key = if is_own { part.store.as_str().into() } else { location.clone() };
            let mut entry = self.draft(&key, now_ms);
            take_report(&mut entry, report, part, now_ms);
            if is_own {
                // The servers have taken the place of a snapshot agent.
                if self.0.destinations.get(&location).is_some_and(|agent| agent.own_name.is_none())
                {
                    self.remove(&location, now_ms);
                }
                entry.own_name = Some(location);
            }
            if !self.write(&key, entry, now_ms) {
                return Err(too_many());
            }
        }
        Ok(())
    }

    /// Takes the position of a destination, unless a later one is known. `timeline` is the current one.
    pub(super) fn advance(
        &mut self,
        position: &ArchivePosition,
        timeline: Uuid,
        is_own: bool,
        now_ms: u64,
    ) {
        let location = location(&position.destination);
        let Some(key) = self.store_at(&location).or((!is_own).then_some(location)) else { return };
        let new = (position.timeline, position.last.index);
        let rank = |(id, index): (Uuid, Index)| (id == timeline, index);
        let known = self.0.destinations.get(&key).and_then(|known| known.position);
        let mut entry = self.draft(&key, now_ms);
        let has_only_snapshots = entry.interval_ms > 0 && entry.flush_ms == 0;
        if !has_only_snapshots && known.is_none_or(|known| rank(known) < rank(new)) {
            entry.position = Some(new);
            self.write(&key, entry, now_ms);
        }
    }

    /// Returns why the last rehearsal has failed, if that was of this destination, and no snapshot has repaired it since.
    pub(super) fn damage<'a>(
        &'a self,
        key: &StoreLocation,
        entry: &'a Destination,
    ) -> Option<&'a str> {
        // A leader of 0.5.0 has kept only the last rehearsal of all.
        let last = self.rehearsal().filter(|last| last.store.is_same_place(entry.location(key)));
        let (time_ms, why) = match last {
            Some(last) if !last.has_wrong_key => (last.time_ms, last.failure.as_deref()?),
            _ => entry.damage.as_ref().map(|(time_ms, why)| (*time_ms, &**why))?,
        };
        (entry.snapshot_ms < time_ms).then_some(why)
    }

    /// Records the rehearsal of a destination. That of another cluster's store proves nothing.
    pub(super) fn rehearse(&mut self, rehearsal: Rehearsal) -> Result<(), Error> {
        let Rehearsal { store, time_ms, failure, has_wrong_key, .. } = &rehearsal;
        let found = self.live().find(|(key, entry)| entry.location(key).is_same_place(store));
        let (key, mut entry) = found
            .map(|(key, entry)| (key.clone(), entry.clone()))
            .ok_or_else(|| Error::Invalid(format!("this cluster has no backup in {store}")))?;
        entry.has_wrong_key = *has_wrong_key || (entry.has_wrong_key && failure.is_some());
        if !has_wrong_key {
            let short = |why: &String| why[..why.floor_char_boundary(DAMAGE_MAX)].to_owned();
            entry.damage = failure.as_ref().map(|why| (*time_ms, short(why)));
        }
        self.write(&key, entry, *time_ms);
        let version = self.0.rehearsal.as_ref().map_or(0, |(_, version)| *version);
        let version = next_version(version, rehearsal.time_ms);
        self.0.rehearsal = Some((rehearsal, version));
        Ok(())
    }

    /// Records that the last rehearsal says nothing about the recipients from this time on.
    pub(super) fn change_keys(&mut self, now_ms: u64) {
        if let Some((rehearsal, version)) = &mut self.0.rehearsal {
            (rehearsal.keys_changed_ms, *version) = (now_ms, next_version(*version, now_ms));
        }
    }

    pub(super) fn rehearsal(&self) -> Option<&Rehearsal> {
        self.0.rehearsal.as_ref().map(|(rehearsal, _)| rehearsal)
    }
}

/// Returns the error for a destination that there is no room for.
pub(super) fn too_many() -> Error {
    Error::Invalid(format!(
        "the servers remember at most {DESTINATIONS_MAX} destinations; remove one with 'consul snapshot configure -remove'"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(name: &str, alarms: &[&str]) -> Report {
        let part = DestinationReport {
            name: name.into(),
            alarms: alarms.iter().map(|why| Problem::Error { why: (*why).to_owned() }).collect(),
            ..DestinationReport::default()
        };
        let (interval, flush_interval) = (Duration::from_secs(3600), Duration::from_secs(2));
        let destinations = vec![part];
        Report { role: Role::Saving, interval, flush_interval, destinations, ..Report::default() }
    }

    #[test]
    fn a_repeated_position_does_not_bring_a_destination_back() {
        let mut position = ArchivePosition { destination: "a".into(), ..Default::default() };
        let mut table = Destinations::default();
        table.advance(&position, Uuid::nil(), false, 1);
        table.remove(&"a".into(), 2);
        table.advance(&position, Uuid::nil(), false, 3);
        assert_eq!(table.live().count(), 0);
        position.last.index += 1;
        table.advance(&position, Uuid::nil(), false, 4);
        assert_eq!(table.live().count(), 1);
    }

    #[test]
    fn each_removal_of_a_store_is_closed_by_itself() {
        use protocol::{FeatureLevel, Leveled as _};
        let (stores, mut table) = (["/a".to_owned()], Destinations::default());
        table.follow(&stores, 1);
        assert_eq!(table.unclosed_stores(&[]), []);
        table.follow(&[], 2);
        assert_eq!(table.unclosed_stores(&stores), []);
        let first = table.unclosed_stores(&[]).remove(0);
        table.follow(&stores, 3);
        table.follow(&[], 4);
        table.close(&first, 5);
        let second = table.unclosed_stores(&[]).remove(0);
        table.close(&second, 6);
        assert_eq!(table.unclosed_stores(&[]), []);
        assert_eq!(Vec::from_iter(table.removed_stores()), ["/a"]);
        let command = model::Command::BackupRows(Box::new(table.0.clone()));
        assert_eq!(command.level(), FeatureLevel::Nine);
        table.follow(&stores, 7);
        table.follow(&[], 8);
        assert_eq!(table.unclosed_stores(&[]).len(), 1);
    }

    #[test]
    fn only_news_is_written_to_the_log() {
        let mut table = Destinations::default();
        assert_eq!(table.new_rows(None, true), None);
        table.follow(&["/a".to_owned()], 1);
        let (mut rows, mut written) = (None, Vec::new());
        for (now_ms, alarms) in (2..).zip([&[][..], &[], &["full"], &["full"], &[], &[]]) {
            let mut report = report("a", alarms);
            report.destinations[0].store = "/a".to_owned();
            table.report(&report, true, now_ms).unwrap();
            rows = table.new_rows(rows.as_ref(), true).inspect(|_| written.push(now_ms)).or(rows);
        }
        let problem = Problem::Error { why: "full".to_owned() };
        let failure = Failure { since_ms: 4, until_ms: 6, problem };
        assert_eq!(written, [2, 4, 6]);
        assert_eq!(rows.unwrap().destinations[&"/a".into()].last_failure, Some(failure));
    }

    #[test]
    fn the_log_gets_sentences_until_the_upgrade_is_finished() {
        use protocol::{FeatureLevel, Leveled as _};
        let level = |rows: &Rows| model::Command::BackupRows(Box::new(rows.clone())).level();
        let mut table = Destinations::default();
        table.report(&report("a", &["full"]), false, 1).unwrap();
        let before = table.new_rows(None, false).unwrap();
        assert_eq!(table.new_rows(Some(&before), false), None);
        let after = table.new_rows(Some(&before), true).unwrap();
        assert_eq!([&before, &after].map(level), [FeatureLevel::Eight, FeatureLevel::Nine]);
    }

    #[test]
    fn a_full_table_is_a_small_entry_of_the_log() {
        let (long, mut table) = ("ü".repeat(5000), Destinations::default());
        table.follow(
            &Vec::from_iter((0..8).map(|number| name(&format!("s{number}{long}")))),
            u64::MAX,
        );
        let mut add =
            |number| table.report(&report(&format!("{number}{long}"), &[&*long; 9]), false, 1);
        assert_eq!((0..40).filter(|number| add(*number).is_ok()).count(), DESTINATIONS_MAX - 8);
        let mut bytes = Vec::new();
        wire::compact::write_tagged(&mut bytes, &table.0).unwrap();
        assert!(bytes.len() < 48 << 10, "{}", bytes.len());
    }
}
