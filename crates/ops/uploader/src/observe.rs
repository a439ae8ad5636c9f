//! Looks at the destinations: what a new leader finds there, and whether a standby could use them.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use client::{CheckStatus, Client, Consistency};
use futures::future::join_all;
use tokio::time::{Instant, sleep_until, timeout};

use super::save::Saver;
use super::service::{CheckKind, CheckReports};
use super::take::{STORE_TIMEOUT, Taker, ask, within};
use super::takeover::Observation;
use super::{Destination, Settings, generation, identity, keys, standing};
use backup::stores::{StoreError, StoredSnapshot};
use backup::{HoldReason, Listed, Name, Note, NoteState, Rotator, find_holds};

/// The timeout for reading and writing notes before the first snapshot, which waits for them.
const NOTES_TIMEOUT: Duration = Duration::from_secs(20);

/// The time for which an instance waits for the lock before it counts as a standby.
const PROBE_DELAY: Duration = Duration::from_secs(2);

/// The delay before a standby tries a failing destination again.
const PROBE_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The snapshots at a destination.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// The newest snapshot.
    pub(super) newest: Option<Name>,
    /// All snapshots, if they can be listed.
    pub(super) stored: Vec<StoredSnapshot>,
}

/// Finds the snapshots at a destination. If the credentials don't permit listing, it looks for `expected`.
async fn find(place: &Destination, expected: Option<Name>) -> Result<Found, StoreError> {
    let store = &place.store;
    let only = |newest| Found { newest, stored: Vec::new() };
    if store.has_static_name() {
        let name = Name { id: 0, encrypted: false };
        return match within(STORE_TIMEOUT, store.get(name)).await.map(drop) {
            Ok(()) => {
                Ok(only(read_note(place, name).await.map(|note| Name { id: note.id, ..name })))
            }
            Err(StoreError::NotFound(_)) => Ok(only(None)),
            Err(error) => Err(error),
        };
    }
    match (within(STORE_TIMEOUT, store.list()).await, expected) {
        (Ok(stored), _) => Ok(Found { newest: stored.iter().map(|it| it.name).max(), stored }),
        (Err(denied @ StoreError::AccessDenied { .. }), Some(name)) => {
            within(NOTES_TIMEOUT, store.get(name)).await.map(|_| only(expected)).or(Err(denied))
        }
        (Err(error), _) => Err(error),
    }
}

/// Returns whether the agent lists the snapshots of a destination. Otherwise its credentials may permit only uploads.
fn needs_listing(place: &Destination) -> bool {
    !place.retention.keeps_all() && !place.store.has_static_name()
}

/// Reads the note of a snapshot; `None` if that fails.
async fn read_note(place: &Destination, name: Name) -> Option<Note> {
    timeout(NOTES_TIMEOUT, NoteState::read(&place.store, name)).await.ok()?.present().cloned()
}

/// Returns whether the store denies writing, by storing a snapshot's note again.
async fn denies_writes(place: &Destination, name: Name, note: &Note) -> bool {
    let written = within(NOTES_TIMEOUT, place.store.write_note(name, Bytes::from(note.encode())));
    matches!(written.await, Err(StoreError::AccessDenied { .. }))
}

/// Returns the snapshots that the notes show to be held; none if they can't be read.
async fn holds(place: &Destination, found: Found, rotator: Rotator) -> BTreeMap<Name, HoldReason> {
    if !needs_listing(place) {
        return BTreeMap::new();
    }
    let listed = timeout(NOTES_TIMEOUT, Listed::read_all(&place.store, found.stored)).await;
    let mut listed = listed.unwrap_or_default();
    listed.retain(|snapshot| snapshot.note.present().is_some() && snapshot.is_rotated_by(rotator));
    find_holds(&listed)
}

/// The leader's look at one destination.
impl Saver<'_> {
    /// Finds the snapshots, so that later ids exceed theirs. `expected` is an id to look for without the right to list.
    pub(super) async fn find(&self, expected: Option<u64>) -> Result<Found, StoreError> {
        let encrypted = !self.place.recipients(self.taker.settings).is_empty();
        let found = find(self.place, expected.map(|id| Name { id, encrypted })).await;
        self.taker.update_newest(found.as_ref().ok().and_then(|it| Some(it.newest?.id)));
        found.inspect_err(|error| {
            tracing::debug!("cannot list the snapshots: {}: {error}", self.place.store.describe())
        })
    }

    /// Returns whether the servers know that this cluster has saved to the directory of a continuous backup.
    ///
    /// Other backups go on in an empty directory, since a job may move their snapshots away.
    pub(super) async fn has_saved(&self) -> Option<bool> {
        self.taker.backup.and(self.place.store.vanished())?;
        if let Some(host) = &self.taker.settings.server {
            return Some((host.has_saved)(host.stores.get(self.position)?));
        }
        let options = self.taker.settings.reading(Consistency::Leader);
        let status = ask(NOTES_TIMEOUT, self.taker.client.backup_status(&options)).await.ok()?;
        let name = self.place.store.describe().name();
        Some(
            status
                .destinations
                .iter()
                .any(|it| it.name == name && it.continuous && !it.snapshot.is_empty()),
        )
    }

    /// Returns whether every snapshot is known to be of another cluster.
    pub(super) async fn is_foreign(&self, stored: &[StoredSnapshot]) -> bool {
        let Taker { client, settings, .. } = *self.taker;
        let (Ok(cluster), Some(generation)) =
            (identity::read(client, settings).await, generation::read(client, settings).await)
        else {
            return false;
        };
        let timelines = settings.server.as_ref().map(|it| &it.timelines);
        let is_foreign = |note: Note| {
            let is_unrelated = match (timelines, note.history) {
                (Some(own), Some(place)) => !own.contains(&place.timeline),
                _ => note.cluster.is_some() && cluster.is_some() && note.cluster != cluster,
            };
            is_unrelated && note.generation != Some(generation)
        };
        for snapshot in stored.iter().rev() {
            if !read_note(self.place, snapshot.name).await.is_some_and(is_foreign) {
                return false;
            }
        }
        !stored.is_empty()
    }

    /// Returns the newest snapshot with a note, if it is verified and of this cluster.
    pub(super) async fn newest_own(&self, stored: &[StoredSnapshot]) -> Option<Listed> {
        let Taker { client, settings, .. } = *self.taker;
        let newest = vec![*stored.iter().rfind(|it| it.has_note)?];
        let listed = timeout(NOTES_TIMEOUT, Listed::read_all(&self.place.store, newest))
            .await
            .ok()?
            .pop()?;
        let note = listed.note.present().filter(|it| it.failure.is_none())?;
        let has_identity = if settings.uses_keys() {
            note.cluster.is_some() && note.cluster == identity::read(client, settings).await.ok()?
        } else {
            note.generation.is_some()
        };
        let is_own = has_identity && note.generation == generation::read(client, settings).await;
        is_own.then_some(listed)
    }

    /// Examines the newest snapshot, and finds the held ones.
    pub(super) async fn observe(
        &self,
        found: Result<Found, StoreError>,
    ) -> (Observation, BTreeMap<Name, HoldReason>) {
        let Self { taker, place, published, .. } = *self;
        let without_holds = |observation| (observation, BTreeMap::new());
        let found = match (found, published) {
            (Ok(found), _) => found,
            (Err(_), Some(id)) => return without_holds(Observation::Snapshot { id, note: None }),
            (Err(error), None) => {
                let is_fault = needs_listing(place);
                if is_fault {
                    tracing::warn!(
                        "Cannot list the snapshots: {}: {error}",
                        place.store.describe()
                    );
                }
                return without_holds(Observation::Unknown { error: error.to_string(), is_fault });
            }
        };
        let Some(name) = found.newest else {
            return without_holds(Observation::Empty);
        };
        let note = read_note(place, name).await;
        if !self.is_usable(name, note.as_ref()).await {
            return without_holds(Observation::Empty);
        }
        if let Some(note) = &note {
            let cluster = identity::read(taker.client, taker.settings).await;
            if cluster.is_ok_and(|cluster| note.cluster.is_some() && note.cluster != cluster) {
                return without_holds(Observation::Empty);
            }
            if denies_writes(place, name, note).await {
                let error = "the store denies writing".to_owned();
                return without_holds(Observation::Unknown { error, is_fault: true });
            }
        }
        let observation = Observation::Snapshot { id: name.id, note: note.map(Box::new) };
        (observation, holds(place, found, taker.settings.rotator()).await)
    }

    /// Returns whether a stored snapshot may be of this cluster, and the key of each of today's recipients opens it.
    async fn is_usable(&self, name: Name, note: Option<&Note>) -> bool {
        let Taker { client, settings, .. } = *self.taker;
        let recipients = standing::texts(&self.place.recipients(settings));
        let Some(note) = note else {
            return name.encrypted != recipients.is_empty();
        };
        let is_encrypted = name.encrypted || !note.recipients.is_empty();
        if is_encrypted == recipients.is_empty()
            || recipients.iter().any(|it| !note.recipients.contains(it))
        {
            return false;
        }
        match note.generation {
            Some(its) => generation::read(client, settings).await.is_none_or(|own| own == its),
            None => true,
        }
    }
}

/// Tries the destinations while the instance waits for the lock, so that wrong credentials show before a failover.
pub(super) struct StandbyProbe<'a> {
    client: &'a Client,
    settings: &'a Settings,
    reports: &'a CheckReports,
    next_at: Instant,
    last_warnings: Vec<String>,
}

impl<'a> StandbyProbe<'a> {
    pub(super) fn new(
        client: &'a Client,
        settings: &'a Settings,
        reports: &'a CheckReports,
    ) -> Self {
        Self {
            client,
            settings,
            reports,
            next_at: Instant::now() + PROBE_DELAY,
            last_warnings: Vec::new(),
        }
    }

    /// Tries the destinations once per interval, until the future is dropped.
    pub(super) async fn run(&mut self) -> ! {
        loop {
            sleep_until(self.next_at).await;
            let places = &self.settings.destinations;
            // A standby uploads overdue changes, for which it needs today's keys.
            let probe = async |place| {
                let found = find(place, None).await;
                keys::adopt(self.client, self.settings, place, true).await.and(found)
            };
            let found = join_all(places.iter().map(probe)).await;
            let (mut warnings, mut failures) = (Vec::new(), Vec::new());
            for (place, found) in places.iter().zip(found) {
                let Err(error) = found else { continue };
                let text = format!("{}: {error}", place.store.describe());
                if !self.last_warnings.contains(&text) {
                    tracing::warn!("Cannot list the snapshots: {text}");
                }
                if needs_listing(place) || !matches!(error, StoreError::AccessDenied { .. }) {
                    failures.push(text.clone());
                }
                warnings.push(text);
            }
            self.last_warnings = warnings;
            let mut pause = self.settings.interval;
            if failures.is_empty() {
                self.reports.remove(&[CheckKind::Destinations]);
            } else {
                self.reports.set(
                    CheckKind::Destinations,
                    CheckStatus::Warning,
                    &failures.join("; "),
                );
                pause = pause.min(PROBE_RETRY_DELAY);
            }
            self.next_at = Instant::now() + pause;
        }
    }
}
