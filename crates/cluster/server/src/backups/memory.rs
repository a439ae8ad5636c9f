//! What the servers remember of each destination, and of each other's tests.
//!
//! Each entry has a version, and of two copies the higher one wins. Only the leader changes a destination, and each server its own
//! entry. A version is the wall clock, but always above the one that it replaces, so a wrong clock can't hold an entry back.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::NodeId;
use model::backup::{
    Audit, Destination, DestinationReport, Failure, Newest, Rehearsal, Report, Role, Rows,
};
use model::history::ArchivePosition;
use model::{Error, Index, Uuid};
use serde::{Deserialize, Serialize};

/// The most destinations, with the removed ones. With the other limits, the memory fits into a [`consensus::SideFile`].
pub(super) const DESTINATIONS_MAX: usize = 32;

/// The longest name of a destination, and the longest sentence, in bytes.
pub(super) const NAME_MAX: usize = 400;
const SENTENCE_MAX: usize = 400;

/// The bytes that a destination keeps of the failure of a rehearsal.
const DAMAGE_MAX: usize = 200;

/// The most alarms of a destination.
const ALARMS_MAX: usize = 2;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Memory {
    /// By the store in the settings, or else by the name that a snapshot agent gives.
    pub(super) destinations: BTreeMap<String, Destination>,
    pub(super) servers: BTreeMap<NodeId, ServerEntry>,
    pub(super) rehearsal: Option<Rehearsal>,
    rehearsal_version: u64,
    /// The number of the last request that every server test the stores.
    pub(super) test: u64,
}

/// What a server has found out by itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ServerEntry {
    pub(super) version: u64,
    pub(super) name: String,
    /// The path of the recovery key, while that is in its data directory.
    pub(super) recovery_key: Option<String>,
    /// Why it can't use a store, by the store.
    pub(super) failures: BTreeMap<String, String>,
    /// The [request](Memory::test) before its last test of a store, by the store.
    pub(super) tested: BTreeMap<String, u64>,
}

/// Shortens the name of a destination.
pub(super) fn name(text: &str) -> String {
    text[..text.floor_char_boundary(NAME_MAX)].to_owned()
}

/// Shortens a sentence.
pub(super) fn sentence(text: &str) -> String {
    text[..text.floor_char_boundary(SENTENCE_MAX)].to_owned()
}

/// Returns the short id of the destination with this key.
pub(super) fn id(key: &str) -> String {
    let hash = authority::hash(key.as_bytes());
    format!("{:08x}", hash.first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes)))
}

pub(super) fn next_version(version: u64, now_ms: u64) -> u64 {
    version.saturating_add(1).max(now_ms)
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
        entry.alarms = part.alarms.iter().take(ALARMS_MAX).map(|it| sentence(it)).collect();
    }
    if entry.own_name.is_some() {
        let lasting = entry.last_failure.as_mut().filter(|it| it.until_ms == 0);
        match (lasting, entry.alarms.first().cloned()) {
            (Some(failure), None) => failure.until_ms = now_ms,
            (None, Some(text)) => {
                entry.last_failure = Some(Failure { since_ms: now_ms, until_ms: 0, text })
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

impl From<Rows> for Memory {
    fn from(Rows { destinations, rehearsal }: Rows) -> Self {
        let (rehearsal, version) = rehearsal.unzip();
        Self { destinations, rehearsal, rehearsal_version: version.unwrap_or(0), ..Self::default() }
    }
}

impl Memory {
    pub(super) fn is_empty(&self) -> bool {
        self.destinations.is_empty() && self.rehearsal.is_none()
    }

    /// Returns the destinations that were not removed, with their keys.
    pub(super) fn live(&self) -> impl Iterator<Item = (&String, &Destination)> {
        self.destinations.iter().filter(|(_, it)| !it.is_removed)
    }

    /// Returns the entry of one of the servers' stores.
    pub(super) fn of_store(&self, store: &str) -> Option<&Destination> {
        self.destinations.get(store).filter(|it| !it.is_removed && it.own_name.is_some())
    }

    /// Returns the key of the servers' store with this name.
    fn store_named(&self, name: &str) -> Option<String> {
        let is_named = |key: &str, it: &Destination| {
            it.own_name.as_ref().is_some_and(|it| it == name || key == name)
        };
        self.live().find(|(key, it)| is_named(key, it)).map(|(key, _)| key.clone())
    }

    /// Returns it without what changes with each report and upload.
    pub(super) fn outline(&self) -> Self {
        let mut outline = self.clone();
        for it in outline.destinations.values_mut() {
            (it.version, it.heard_ms, it.audit.sync, it.audit.snapshot) = (0, 0, 0, 0);
            it.position = it.position.map(|(timeline, _)| (timeline, 0));
        }
        outline
    }

    /// Returns the rows for the log, unless they differ from those that it has only in what changes with each report.
    pub(super) fn new_rows(&self, recorded: Option<&Rows>) -> Option<Rows> {
        let mut rows = Rows {
            destinations: self.destinations.clone(),
            rehearsal: self.rehearsal.clone().map(|it| (it, self.rehearsal_version)),
        };
        for it in rows.destinations.values_mut() {
            (it.needs_base, it.audit) = (false, Audit::default());
        }
        let outline = |rows: &Rows| Self::from(rows.clone()).outline();
        (outline(&rows) != recorded.map(outline).unwrap_or_default()).then_some(rows)
    }

    /// Returns it without what the log has.
    pub(super) fn without_rows(&self) -> Self {
        Self { servers: self.servers.clone(), test: self.test, ..Self::default() }
    }

    /// Returns the other destinations of single snapshots whose names differ from this key only in numbers, such as a date.
    pub(super) fn series<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a Destination> {
        let undated = |key: &'a str| key.chars().filter(|it| !it.is_ascii_digit());
        let others = self.live().filter(move |(other, it)| {
            *other != key && it.is_single() && it.snapshot > 0 && undated(other).eq(undated(key))
        });
        others.map(|(_, it)| it)
    }

    /// Returns whether the backup has gone on elsewhere since the last use of a destination of single snapshots.
    pub(super) fn is_superseded(&self, key: &str, entry: &Destination) -> bool {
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

    /// Returns the entry that makes room for another: the oldest that was removed or superseded.
    fn dispensable(&self) -> Option<(&String, &Destination)> {
        let all = self.destinations.iter();
        let all = all.filter(|(key, it)| it.is_removed || self.is_superseded(key, it));
        all.min_by_key(|(_, it)| it.version)
    }

    fn is_full_for(&self, key: &str) -> bool {
        !self.destinations.contains_key(key) && self.destinations.len() >= DESTINATIONS_MAX
    }

    /// Replaces an entry. Returns false if there is no room for another.
    fn put(&mut self, key: &str, entry: Destination) -> bool {
        if self.is_full_for(key) {
            let oldest = self.dispensable().map(|(key, _)| key.clone());
            let Some(oldest) = oldest.filter(|_| !entry.is_removed) else { return false };
            self.destinations.remove(&oldest);
        }
        self.destinations.insert(key.to_owned(), entry);
        true
    }

    /// Like [`Self::put`], with the next version.
    fn write(&mut self, key: &str, entry: Destination, now_ms: u64) -> bool {
        let version = self.destinations.get(key).map_or(0, |it| it.version);
        self.put(key, Destination { version: next_version(version, now_ms), ..entry })
    }

    /// Returns a copy of an entry to change; a new one in the place of a removed one.
    fn draft(&self, key: &str, now_ms: u64) -> Destination {
        let known = self.destinations.get(key).filter(|it| !it.is_removed).cloned();
        known.unwrap_or_else(|| Destination { since_ms: now_ms, ..Destination::default() })
    }

    /// Forgets a destination. Its position stays, because servers repeat that of a stopped agent for some minutes.
    pub(super) fn remove(&mut self, key: &str, now_ms: u64) {
        if let Some(known) = self.destinations.get(key).filter(|it| !it.is_removed) {
            let position = known.position;
            let removed = Destination { is_removed: true, position, ..Destination::default() };
            self.write(key, removed, now_ms);
        }
    }

    /// Makes the entries of the servers' stores those of the settings.
    pub(super) fn follow(&mut self, stores: &[String], now_ms: u64) {
        let former = self.live().filter(|(key, it)| it.own_name.is_some() && !stores.contains(key));
        for key in Vec::from_iter(former.map(|(key, _)| key.clone())) {
            self.remove(&key, now_ms);
        }
        for store in stores {
            if self.of_store(store).is_none() {
                self.write(store, Destination::configured(store, now_ms), now_ms);
            }
        }
    }

    /// Records that the lost cluster has saved to one of the servers' stores.
    pub(super) fn inherit(&mut self, store: &str, now_ms: u64) {
        let entry = self.of_store(store).cloned();
        let entry = entry.unwrap_or_else(|| Destination::configured(store, now_ms));
        self.write(store, Destination { is_used: true, ..entry }, now_ms);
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
            let name = name(&part.name);
            let is_relevant = if is_own {
                self.of_store(&part.store).is_some()
            } else {
                !name.is_empty() && self.store_named(&name).is_none()
            };
            if !is_relevant {
                continue;
            }
            let key = if is_own { &part.store } else { &name };
            let mut entry = self.draft(key, now_ms);
            take_report(&mut entry, report, part, now_ms);
            if is_own {
                entry.own_name = Some(name.clone());
                // The servers have taken the place of a snapshot agent.
                if self.of_store(&name).is_none() {
                    self.remove(&name, now_ms);
                }
            }
            if !self.write(key, entry, now_ms) {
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
        let name = name(&position.destination.to_str_lossy());
        let Some(key) = self.store_named(&name).or((!is_own).then_some(name)) else { return };
        let new = (position.timeline, position.last.index);
        let rank = |(id, index): (Uuid, Index)| (id == timeline, index);
        let known = self.destinations.get(&key).and_then(|it| it.position);
        let mut entry = self.draft(&key, now_ms);
        let has_only_snapshots = entry.interval_ms > 0 && entry.flush_ms == 0;
        if !has_only_snapshots && known.is_none_or(|known| rank(known) < rank(new)) {
            entry.position = Some(new);
            self.write(&key, entry, now_ms);
        }
    }

    /// Returns why the last rehearsal has failed, if that was of this destination, and no snapshot has repaired it since.
    pub(super) fn damage<'a>(&'a self, key: &str, entry: &'a Destination) -> Option<&'a str> {
        // An earlier release may have kept only the last rehearsal of all.
        let last = self.rehearsal.as_ref().filter(|it| it.store == entry.name(key));
        let (time_ms, why) = match last {
            Some(it) if !it.has_wrong_key => (it.time_ms, it.failure.as_deref()?),
            _ => entry.damage.as_ref().map(|(time_ms, why)| (*time_ms, &**why))?,
        };
        (entry.snapshot_ms < time_ms).then_some(why)
    }

    /// Records the rehearsal of a destination. That of another cluster's store proves nothing.
    pub(super) fn rehearse(&mut self, rehearsal: Rehearsal) -> Result<(), Error> {
        let Rehearsal { store, time_ms, failure, has_wrong_key, .. } = &rehearsal;
        let found = self.live().find(|(key, it)| it.name(key) == store);
        let (key, mut entry) = found
            .map(|(key, it)| (key.clone(), it.clone()))
            .ok_or_else(|| Error::Invalid(format!("this cluster has no backup in {store}")))?;
        entry.has_wrong_key = *has_wrong_key || (entry.has_wrong_key && failure.is_some());
        if !has_wrong_key {
            let short = |why: &String| why[..why.floor_char_boundary(DAMAGE_MAX)].to_owned();
            entry.damage = failure.as_ref().map(|why| (*time_ms, short(why)));
        }
        self.write(&key, entry, *time_ms);
        self.rehearsal_version = next_version(self.rehearsal_version, rehearsal.time_ms);
        self.rehearsal = Some(rehearsal);
        Ok(())
    }

    /// Takes the newer entries of another server's memory.
    pub(super) fn merge(&mut self, other: Self) {
        for (key, entry) in other.destinations {
            // An entry that has made room here must not push out a newer one.
            let replaced = match self.is_full_for(&key) {
                true => self.dispensable().map(|(_, it)| it),
                false => self.destinations.get(&key),
            };
            if replaced.is_none_or(|own| own.version < entry.version) {
                self.put(&key, entry);
            }
        }
        for (id, entry) in other.servers {
            if self.servers.get(&id).is_none_or(|own| own.version < entry.version) {
                self.servers.insert(id, entry);
            }
        }
        self.test = self.test.max(other.test);
        if self.rehearsal_version < other.rehearsal_version {
            (self.rehearsal, self.rehearsal_version) = (other.rehearsal, other.rehearsal_version);
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        wire::compact::write_tagged(out, self).expect("the memory has only plain fields");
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
            name: name.to_owned(),
            alarms: alarms.iter().map(|it| (*it).to_owned()).collect(),
            ..DestinationReport::default()
        };
        let (interval, flush_interval) = (Duration::from_secs(3600), Duration::from_secs(2));
        let destinations = vec![part];
        Report { role: Role::Saving, interval, flush_interval, destinations, ..Report::default() }
    }

    #[test]
    fn a_removal_outweighs_older_copies_in_spite_of_a_clock_that_went_back() {
        let mut old = Memory::default();
        old.report(&report("a", &[]), false, 9000).unwrap();
        let mut new = old.clone();
        new.remove("a", 5);
        new.merge(old.clone());
        old.merge(new.clone());
        assert_eq!((old.live().count(), &old), (0, &new));
    }

    #[test]
    fn a_repeated_position_does_not_bring_a_destination_back() {
        let mut position = ArchivePosition { destination: "a".into(), ..Default::default() };
        let mut memory = Memory::default();
        memory.advance(&position, Uuid::nil(), false, 1);
        memory.remove("a", 2);
        memory.advance(&position, Uuid::nil(), false, 3);
        assert_eq!(memory.live().count(), 0);
        position.last.index += 1;
        memory.advance(&position, Uuid::nil(), false, 4);
        assert_eq!(memory.live().count(), 1);
    }

    #[test]
    fn only_news_is_written_to_the_log() {
        let mut memory = Memory::default();
        assert_eq!(memory.new_rows(None), None);
        memory.follow(&["/a".to_owned()], 1);
        let (mut rows, mut written) = (None, Vec::new());
        for (now_ms, alarms) in (2..).zip([&[][..], &[], &["full"], &["full"], &[], &[]]) {
            let mut report = report("a", alarms);
            report.destinations[0].store = "/a".to_owned();
            memory.report(&report, true, now_ms).unwrap();
            rows = memory.new_rows(rows.as_ref()).inspect(|_| written.push(now_ms)).or(rows);
        }
        let failure = Failure { since_ms: 4, until_ms: 6, text: "full".to_owned() };
        assert_eq!(written, [2, 4, 6]);
        assert_eq!(rows.unwrap().destinations["/a"].last_failure, Some(failure));
    }

    #[test]
    fn a_full_memory_fits_into_its_file() {
        let (long, mut memory) = ("ü".repeat(5000), Memory::default());
        memory.follow(&Vec::from_iter((0..8).map(|it| name(&format!("s{it}{long}")))), u64::MAX);
        let mut add = |it| memory.report(&report(&format!("{it}{long}"), &[&*long; 9]), false, 1);
        assert_eq!((0..40).filter(|it| add(*it).is_ok()).count(), DESTINATIONS_MAX - 8);
        let mut bytes = Vec::new();
        memory.encode(&mut bytes);
        assert!(bytes.len() < 48 << 10, "{}", bytes.len());
    }
}
