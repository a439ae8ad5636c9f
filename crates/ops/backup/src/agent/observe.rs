//! Looks at the destinations: what a new leader finds there, and whether a standby could use them.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use client::CheckStatus;
use futures::future::join_all;
use tokio::time::{Instant, sleep_until, timeout};

use super::service::{CheckKind, CheckReports};
use super::take::{STORE_TIMEOUT, within};
use super::{Destination, Settings};
use crate::stores::{StoreError, StoredSnapshot};
use crate::{HoldReason, Listed, Name, Note, NoteState, find_holds};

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
pub(super) async fn find(place: &Destination, expected: Option<Name>) -> Result<Found, StoreError> {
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
pub(super) fn needs_listing(place: &Destination) -> bool {
    !place.retention.keeps_all() && !place.store.has_static_name()
}

/// Reads the note of a snapshot; `None` if that fails.
pub(super) async fn read_note(place: &Destination, name: Name) -> Option<Note> {
    timeout(NOTES_TIMEOUT, NoteState::read(&*place.store, name)).await.ok()?.present().cloned()
}

/// Returns whether the store denies writing, by storing a snapshot's note again.
pub(super) async fn denies_writes(place: &Destination, name: Name, note: &Note) -> bool {
    let written = within(NOTES_TIMEOUT, place.store.write_note(name, Bytes::from(note.encode())));
    matches!(written.await, Err(StoreError::AccessDenied { .. }))
}

/// Returns the snapshots that the notes show to be held; none if they can't be read.
pub(super) async fn holds(place: &Destination, found: Found) -> BTreeMap<Name, HoldReason> {
    if !needs_listing(place) {
        return BTreeMap::new();
    }
    let listed = timeout(NOTES_TIMEOUT, Listed::read_all(&*place.store, found.stored)).await;
    let mut listed = listed.unwrap_or_default();
    listed.retain(|snapshot| snapshot.note.present().is_some());
    find_holds(&listed)
}

/// Tries the destinations while the instance waits for the lock, so that wrong credentials show before a failover.
pub(super) struct StandbyProbe<'a> {
    settings: &'a Settings,
    reports: &'a CheckReports,
    next_at: Instant,
    last_warnings: Vec<String>,
}

impl<'a> StandbyProbe<'a> {
    pub(super) fn new(settings: &'a Settings, reports: &'a CheckReports) -> Self {
        Self { settings, reports, next_at: Instant::now() + PROBE_DELAY, last_warnings: Vec::new() }
    }

    /// Tries the destinations once per interval, until the future is dropped.
    pub(super) async fn run(&mut self) -> std::convert::Infallible {
        loop {
            sleep_until(self.next_at).await;
            let places = &self.settings.destinations;
            let found = join_all(places.iter().map(|place| find(place, None))).await;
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
