//! Reads a share of a store's objects each day, compares them with their checksums, and repairs damage. It needs no key.
//!
//! An object's name decides its share, so each has its turn every [`SHARES`] days. The store records the last day that is done, and
//! the next leader makes up for the days that were missed.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt as _;
use model::backup::{Problem, Reread};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::object::transfer_timeout;
use super::progress::State;
use super::refill::read_note;
use super::{Backup, checksums};
use crate::take::{LONG_STORE_TIMEOUT, STORE_TIMEOUT, within};
use crate::{Clock, Destination};
use backup::history::MissingFinder;
use backup::stores::{ChecksumList, Kept, Store, StoreError};
use backup::{Checksum, Integrity, Listed, Name, Note};

/// The number of days in which every object is read: those of the shortest month.
const SHARES: usize = 28;

const DAY_NS: u64 = 24 * 60 * 60 * 1_000_000_000;

/// How long a new leader leaves the store to its first uploads.
const START_DELAY: Duration = Duration::from_secs(10);

/// The interval at which checksums are written, and the date is looked at.
const TICK: Duration = Duration::from_secs(5 * 60);

/// The time after which a day's work is repeated if the store has failed.
const RETRY_DELAY: Duration = Duration::from_secs(60 * 60);

/// The failure in the note of a snapshot that is damaged.
const DAMAGED: &str = "its stored bytes differ from those that were uploaded";

/// What the store records after a day's work.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Progress {
    time_millis: u64,
    objects: u64,
    without_checksum: u64,
    /// The numbers of such objects at the last turn of each share.
    unverified: [u64; SHARES],
    damaged: [u64; SHARES],
}

impl Progress {
    fn summary(&self) -> Reread {
        let sum = |counts: &[u64]| counts.iter().fold(0_u64, |sum, it| sum.saturating_add(*it));
        let unverified = sum(&self.unverified).saturating_add(self.without_checksum);
        Reread {
            time_ms: self.time_millis,
            objects: self.objects,
            unverified,
            damaged: sum(&self.damaged),
        }
    }
}

/// An object, and what was recorded of its uploads.
struct Item {
    object: Kept,
    size: u64,
    /// The checksum of each. Several uploaders may store one change object.
    uploads: Vec<Checksum>,
    /// Whether its note says that it is damaged.
    is_marked: bool,
}

fn share_of_day(day: u64) -> usize {
    usize::try_from(day % SHARES as u64).unwrap_or(0)
}

fn share_of(object: Kept) -> usize {
    let mut hash = wire::sha256::Hasher::default();
    hash.update(object.to_string().as_bytes());
    let [high, low, ..] = hash.finish();
    usize::from(u16::from_be_bytes([high, low])) % SHARES
}

/// Runs until the future is dropped.
pub(super) async fn run(backup: &Backup<'_>, position: usize, clock: &Clock) -> ! {
    let place = &backup.settings.destinations[position];
    let store = &*place.store;
    let mut reader = Rereader { backup, position, place, store, unused: BTreeSet::new() };
    let (mut done, mut retry_at, mut base) = (None, Instant::now(), None);
    sleep(START_DELAY).await;
    loop {
        checksums::flush(backup, position).await;
        let now = clock.now();
        if done != Some(now / DAY_NS) && Instant::now() >= retry_at {
            match reader.catch_up(now).boxed().await {
                Ok(()) => done = Some(now / DAY_NS),
                Err(error) => {
                    tracing::warn!(
                        "Cannot read the objects of {} again: {error}",
                        place.store.describe()
                    );
                    retry_at = Instant::now() + RETRY_DELAY;
                }
            }
        }
        // The merged object of a snapshot stays for days, so its checksum doesn't wait.
        let has_merged = |state: &mut State| {
            let destination = &state.destinations[position];
            destination
                .base
                .map(|it| it.id)
                .filter(|id| destination.is_in_upkeep && Some(*id) != base)
        };
        if let Ok(id) = timeout(TICK, backup.progress.until(has_merged)).await {
            base = Some(id);
            backup
                .progress
                .until(|state| (!state.destinations[position].is_in_upkeep).then_some(()))
                .await;
        }
    }
}

struct Rereader<'a> {
    backup: &'a Backup<'a>,
    position: usize,
    place: &'a Destination,
    store: &'a Store,
    /// The lists that are of no use, and that the store doesn't remove.
    unused: BTreeSet<ChecksumList>,
}

impl Rereader<'_> {
    /// Reads the shares of the days since the last one that is done.
    async fn catch_up(&mut self, now: u64) -> Result<(), StoreError> {
        let (store, today) = (self.store, now / DAY_NS);
        let (lists, mut days) = within(LONG_STORE_TIMEOUT, store.list_checksums()).await?;
        // Later ones are from a clock that was ahead.
        days.retain(|day| *day <= today);
        let (last, mut progress) = match days.last() {
            Some(&day) => (day, self.progress_of(day).await?),
            None => {
                let stored = within(LONG_STORE_TIMEOUT, store.list()).await?;
                (stored.first().map_or(today, |it| it.name.id / DAY_NS), Progress::default())
            }
        };
        let due = BTreeSet::from_iter((last + 1..=today).rev().take(SHARES).map(share_of_day));
        if !due.is_empty() {
            self.read_shares(lists, &due, &mut progress).await?;
            progress.time_millis = now / 1_000_000;
            let text = serde_json::to_vec(&progress).expect("numbers are always JSON");
            within(STORE_TIMEOUT, store.write_progress(today, text.into())).await?;
            for day in days.into_iter().rev() {
                if within(STORE_TIMEOUT, store.remove_progress(day)).await.is_err() {
                    break;
                }
            }
        }
        *self.place.reread.lock() = (progress.time_millis > 0).then(|| progress.summary());
        Ok(())
    }

    /// Only the counts are lost with a record that can't be read.
    async fn progress_of(&self, day: u64) -> Result<Progress, StoreError> {
        match within(STORE_TIMEOUT, self.store.read_progress(day)).await {
            Err(error @ StoreError::Unavailable { .. }) => Err(error),
            text => {
                Ok(text.ok().and_then(|it| serde_json::from_slice(&it).ok()).unwrap_or_default())
            }
        }
    }

    async fn read_shares(
        &mut self,
        lists: Vec<ChecksumList>,
        due: &BTreeSet<usize>,
        progress: &mut Progress,
    ) -> Result<(), StoreError> {
        let mut items = self.items(lists).await?;
        progress.objects = items.len() as u64;
        items.retain(|it| !it.uploads.is_empty());
        progress.without_checksum = progress.objects - items.len() as u64;
        due.iter()
            .for_each(|&share| (progress.unverified[share], progress.damaged[share]) = (0, 0));
        for item in items {
            let share = share_of(item.object);
            if due.contains(&share) {
                match self.audit(&item).await? {
                    Integrity::Sound => {}
                    Integrity::Unverified => progress.unverified[share] += 1,
                    Integrity::Damaged => progress.damaged[share] += 1,
                }
            }
        }
        Ok(())
    }

    /// Lists the objects with their checksums, and removes the lists whose objects are gone.
    async fn items(&mut self, mut lists: Vec<ChecksumList>) -> Result<Vec<Item>, StoreError> {
        let store = self.store;
        let listed = async {
            Ok((Listed::read_all(store, store.list().await?).await, store.list_changes().await?))
        };
        let (snapshots, mut changes) = within(LONG_STORE_TIMEOUT, listed).await?;
        let kept = checksums::outermost(changes.iter().map(|it| it.name));
        changes.retain(|it| kept.contains(&it.name));
        self.unused = lists.extract_if(.., |it| self.unused.contains(it)).collect();
        let (mut recorded, unused) = checksums::read(store, lists, &kept).await?;
        self.remove_lists(unused).await;
        let snapshots = snapshots.into_iter().map(|Listed { stored, note, .. }| {
            let hashes = note.present().map(Note::hashes).unwrap_or_default();
            let uploads = hashes.into_iter().map(Checksum::of_hash).collect();
            let is_marked =
                note.present().is_some_and(|note| note.failure.as_deref() == Some(DAMAGED));
            Item { object: Kept::Snapshot(stored.name), size: stored.size, uploads, is_marked }
        });
        let changes = changes.into_iter().map(|it| {
            let uploads = recorded.remove(&it.name).unwrap_or_default();
            Item { object: Kept::Changes(it.name), size: it.size, uploads, is_marked: false }
        });
        Ok(snapshots.chain(changes).collect())
    }

    /// Removes lists whose objects are gone, unless they may be the only record of a loss.
    async fn remove_lists(&mut self, lists: Vec<ChecksumList>) {
        if lists.is_empty() {
            return;
        }
        let missing = within(LONG_STORE_TIMEOUT, MissingFinder::default().find(self.store)).await;
        if !missing.is_ok_and(|missing| missing.is_empty()) {
            return;
        }
        for (position, &list) in lists.iter().enumerate() {
            if within(STORE_TIMEOUT, self.store.remove_checksums(list)).await.is_err() {
                self.unused.extend(&lists[position..]);
                return;
            }
        }
    }

    /// Compares an object with its checksum, and acts on damage.
    async fn audit(&self, item: &Item) -> Result<Integrity, StoreError> {
        let mut integrity = self.compare(item).await?;
        // The first download may have been damaged on its way.
        if integrity == Integrity::Damaged {
            integrity = self.compare(item).await?;
        }
        if integrity == Integrity::Damaged {
            let repaired_from = self.repair(item).await.map(|source| source.store.describe());
            match repaired_from {
                Some(_) => integrity = Integrity::Sound,
                None if item.is_marked => return Ok(integrity),
                None => self.backup.progress.want_base(self.position),
            }
            let damage = Problem::DamagedObject { object: item.object.to_string(), repaired_from };
            tracing::error!("{}: {damage}", self.place.store.describe());
            self.backup.progress.update(|state| {
                state.destinations[self.position].damage = Some((Instant::now(), damage));
            });
        }
        // Lists, restores and rotation don't count on a snapshot whose note says that it is damaged.
        let failure = match (integrity, item.is_marked) {
            (Integrity::Damaged, false) => Some(DAMAGED.to_owned()),
            (Integrity::Sound, true) => None,
            _ => return Ok(integrity),
        };
        if let Kept::Snapshot(name) = item.object {
            self.change_note(name, |note| note.failure = failure).await?;
        }
        Ok(integrity)
    }

    /// Reads an object, and compares it with its checksums. One that rotation has removed meanwhile counts as sound.
    async fn compare(&self, item: &Item) -> Result<Integrity, StoreError> {
        let read = async {
            let content = self.store.open_kept(item.object).await?;
            Checksum::of(&item.object.to_string(), content).await
        };
        let found = match within(transfer_timeout(item.size), read).await {
            Ok(found) => found,
            Err(StoreError::NotFound(_)) => return Ok(Integrity::Sound),
            Err(error @ StoreError::Unavailable { .. }) => return Err(error),
            Err(error) => {
                let store = self.store.describe();
                tracing::warn!("{store}: {} stays unverified: {error}", item.object);
                return Ok(Integrity::Unverified);
            }
        };
        let integrity = found.compare(&item.uploads);
        let Kept::Snapshot(name) = item.object else { return Ok(integrity) };
        if integrity != Integrity::Sound && !self.is_noted_elsewhere(name, &found).await {
            return Ok(integrity);
        }
        if item.uploads.iter().any(|noted| noted.sha256 != found.sha256) {
            self.correct_note(name, found.sha256).await;
        }
        Ok(Integrity::Sound)
    }

    /// Returns whether the note of a snapshot in another store has this checksum.
    async fn is_noted_elsewhere(&self, name: Name, found: &Checksum) -> bool {
        for position in self.backup.alike_destinations(self.position) {
            let other = &self.backup.settings.destinations[position].store;
            if let Ok(Some(note)) = read_note(other, name).await
                && note.hashes().contains(&found.sha256)
            {
                return true;
            }
        }
        false
    }

    /// Puts the hash of an intact snapshot into its note, since release 0.7.0 would call the snapshot damaged.
    async fn correct_note(&self, name: Name, sha256: String) {
        let store = self.store.describe();
        tracing::warn!("{store}: {name} is intact, but its note has a wrong checksum");
        let correct = |note: &mut Note| {
            note.sha256 = Some(sha256.clone());
            note.sha256_copy = Some(sha256);
        };
        if let Err(error) = self.change_note(name, correct).await {
            tracing::warn!("Cannot correct the note of {name}: {store}: {error}");
        }
    }

    /// Copies an object from another destination that has it whole, and returns that.
    async fn repair(&self, item: &Item) -> Option<&Destination> {
        for position in self.backup.alike_destinations(self.position) {
            let other = &self.backup.settings.destinations[position];
            match within(transfer_timeout(item.size), self.copy(item, position)).await {
                Ok(true) => return Some(other),
                Ok(false) | Err(StoreError::NotFound(_)) => {}
                Err(error) => {
                    let source = other.store.describe();
                    tracing::warn!("Cannot repair {} from {source}: {error}", item.object);
                }
            }
        }
        None
    }

    /// All stores get the same bytes of a snapshot, but each has its own encryption of the changes.
    async fn copy(&self, item: &Item, source: usize) -> Result<bool, StoreError> {
        let mut uploads = item.uploads.clone();
        if let Kept::Changes(name) = item.object {
            let recorded = checksums::of_objects(self.backup, source, &[name].into()).await?;
            uploads.extend(recorded.into_values().flatten());
        }
        let hashes: Vec<String> = uploads.into_iter().map(|upload| upload.sha256).collect();
        let content =
            self.backup.settings.destinations[source].store.open_kept(item.object).await?;
        let Some(checksum) = self.store.repair(item.object, content, &hashes).await? else {
            return Ok(false);
        };
        if let Kept::Changes(name) = item.object {
            checksums::remember(self.backup, self.position, name, checksum);
            checksums::flush(self.backup, self.position).await;
        }
        Ok(true)
    }

    /// Changes the note of a snapshot, if it still has a valid one.
    async fn change_note(
        &self,
        name: Name,
        change: impl FnOnce(&mut Note),
    ) -> Result<(), StoreError> {
        let Some(mut note) = read_note(self.store, name).await? else { return Ok(()) };
        change(&mut note);
        within(STORE_TIMEOUT, self.store.write_note(name, note.encode().into())).await
    }
}
