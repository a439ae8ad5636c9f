//! Takes one snapshot: chooses its id, saves and verifies it, writes its note, and removes old snapshots.

use std::time::Duration;

use bytes::Bytes;
use client::Client;
use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

use super::leader_lock::LeaderLock;
use super::rng::SeededRng;
use super::rotate::rotate;
use super::take::{STORE_TIMEOUT, SnapshotRequest, TakeError, TakenSnapshot, with_timeout};
use super::verify::{Expected, verify};
use super::{
    Clock, Destination, DestinationOutcome, Outcome, Saved, Settings, StopSignal, VerifyMode,
    metrics, schedule,
};
use crate::Name;
use crate::note::{Note, Rules, Summary};
use crate::seal::Identities;

/// Takes snapshots.
pub(super) struct Saver<'a> {
    pub(super) client: &'a Client,
    pub(super) settings: &'a Settings,
    pub(super) clock: &'a Clock,
    pub(super) checking: VerifyMode,
    rng: &'a SeededRng,
    /// The id of the newest known snapshot of any instance.
    newest: Option<u64>,
    /// The id of the last snapshot that this instance started.
    last_started: Option<u64>,
    has_warned_about_clock: bool,
}

/// A snapshot that was just published, and the key that decrypts it.
pub(super) struct NewSnapshot {
    pub(super) saved: Saved,
    /// A temporary identity for this snapshot only, since the agent needs no permanent one. It is discarded after verification.
    identities: Option<Identities>,
}

impl<'a> Saver<'a> {
    pub(super) fn new(
        client: &'a Client,
        settings: &'a Settings,
        clock: &'a Clock,
        checking: VerifyMode,
        rng: &'a SeededRng,
    ) -> Self {
        Self {
            client,
            settings,
            clock,
            checking,
            rng,
            newest: None,
            last_started: None,
            has_warned_about_clock: false,
        }
    }

    /// Finds the newest snapshot in all destinations, and compares it with the one in the status entry. Destinations that can't be
    /// listed are skipped.
    pub(super) async fn find_newest(&mut self, reported: Option<u64>) -> Option<u64> {
        let (now, interval) = (self.clock.now(), self.settings.interval);
        // Any client can write the status entry, and after the greatest possible id there is no next one.
        if let Some(id) = reported
            && !schedule::is_far_ahead(id, now, interval)
        {
            self.update_newest(id);
        }
        let newest = join_all(self.settings.destinations.iter().map(newest_at)).await;
        for newest in newest.into_iter().flatten() {
            self.update_newest(newest);
        }
        self.newest
    }

    /// Returns whether the last snapshot that this instance started was saved although its destinations reported errors.
    pub(super) async fn was_published(&mut self) -> bool {
        let newest = self.find_newest(None).await;
        newest.is_some() && newest == self.last_started
    }

    fn update_newest(&mut self, id: u64) {
        self.newest = self.newest.max(Some(id));
    }

    /// Returns how long a new leader waits before its first snapshot.
    pub(super) fn initial_delay(&self) -> Duration {
        schedule::initial_delay(self.newest, self.clock.now(), self.settings.interval)
    }

    /// Takes a snapshot and publishes it at the destinations.
    pub(super) async fn take(
        &mut self,
        lock: &LeaderLock<'_>,
        stop: StopSignal<'_>,
    ) -> Result<NewSnapshot, TakeError> {
        let began = Instant::now();
        let id = self.next_id()?;
        self.last_started = Some(id);
        let name = Name { id, encrypted: !self.settings.recipients.is_empty() };
        let identities = name.encrypted.then(Identities::generate);
        let mut recipients = self.settings.recipients.clone();
        recipients.extend(identities.iter().flat_map(Identities::recipients));
        let order = SnapshotRequest {
            client: self.client,
            settings: self.settings,
            checking: self.checking,
            name,
            recipients: &recipients,
        };
        let TakenSnapshot { size, received, destinations } = order.take(lock, stop).await?;
        metrics::record_since(&metrics::SAVE, began);
        #[expect(clippy::cast_precision_loss, reason = "a metric doesn't need full precision")]
        metrics::SIZE.set(size as f64);
        self.update_newest(name.id);
        tracing::info!("Saved snapshot {}", name.id);
        let at_destination =
            |(destination, outcome): (&Destination, Result<(), String>)| DestinationOutcome {
                destination: destination.store.describe(),
                outcome: match outcome {
                    Ok(()) => Outcome::Unverified("not verified yet".to_owned()),
                    Err(error) => {
                        tracing::error!(
                            "Snapshot {} is missing at a destination: {error}",
                            name.id
                        );
                        Outcome::Failed(error)
                    }
                },
            };
        let destinations = self.settings.destinations.iter().zip(destinations);
        Ok(NewSnapshot {
            saved: Saved {
                name,
                size,
                received,
                destinations: destinations.map(at_destination).collect(),
            },
            identities,
        })
    }

    /// Verifies a snapshot at each destination and writes a note beside it.
    ///
    /// Destinations are verified one after the other, since each time the whole state is loaded into memory.
    pub(super) async fn verify(&self, fresh: &mut NewSnapshot) {
        let NewSnapshot { saved, identities } = fresh;
        let Saved { name, size, received, destinations } = saved;
        let expected =
            Expected { name: *name, size: *size, received, identities: identities.as_ref() };
        for (destination, at) in self.settings.destinations.iter().zip(destinations) {
            if matches!(at.outcome, Outcome::Failed(_)) {
                continue;
            }
            let began = Instant::now();
            at.outcome = verify(&destination.store, &expected, self.checking).await;
            metrics::record_since(&metrics::VERIFY, began);
            let failure = match &at.outcome {
                Outcome::Verified | Outcome::Failed(_) => None,
                Outcome::Unverified(error) => {
                    tracing::warn!("Cannot read back snapshot {} to verify it: {error}", name.id);
                    Some(error.clone())
                }
                Outcome::Invalid(error) => {
                    tracing::error!("Snapshot {} is invalid: {error}", name.id);
                    Some(error.clone())
                }
            };
            let note = Note {
                id: name.id,
                summary: Summary::from_digest(received),
                size: *size,
                checked_at: self.now(),
                failure: failure.map(|error| super::status::truncate(&error)),
                rules: Some(Rules {
                    retention: destination.retention,
                    interval: self.settings.interval,
                }),
            };
            let written = destination.store.write_note(*name, Bytes::from(note.encode()));
            if let Err(error) = with_timeout(STORE_TIMEOUT, &destination.store, written).await {
                tracing::warn!("Cannot write the note of snapshot {}: {error}", name.id);
            }
        }
    }

    /// Removes old snapshots at each destination where the new one isn't missing or invalid: otherwise the old ones may be the only
    /// valid ones.
    pub(super) async fn rotate(&mut self, fresh: &NewSnapshot, lock: &LeaderLock<'_>) {
        let Saved { name, destinations, .. } = &fresh.saved;
        for (destination, at) in self.settings.destinations.iter().zip(destinations) {
            let may_rotate = match at.outcome {
                Outcome::Verified | Outcome::Unverified(_) => true,
                Outcome::Invalid(_) | Outcome::Failed(_) => false,
            };
            if !may_rotate {
                continue;
            }
            if let Err(error) = rotate(destination, *name, lock, &mut self.newest).await {
                tracing::warn!("Cannot remove old snapshots: {error}");
            }
        }
    }

    /// Returns the current time.
    pub(super) fn now(&self) -> Timestamp {
        timestamp(self.clock.now())
    }

    fn next_id(&mut self) -> Result<u64, TakeError> {
        let now = self.clock.now();
        if let Some(newest) = self.newest
            && schedule::is_far_ahead(newest, now, self.settings.interval)
            && !self.has_warned_about_clock
        {
            self.has_warned_about_clock = true;
            let ahead = SignedDuration::from_nanos(i64::try_from(newest - now).unwrap_or(i64::MAX));
            tracing::warn!(
                "The newest snapshot has the id {newest}, which is {ahead:#} ahead of this machine's clock; correct the clocks. Until then ids continue from there"
            );
        }
        schedule::next_id(self.newest, now, self.rng.id_step()).ok_or_else(|| {
            TakeError::Failed(format!(
                "there is a snapshot with the id {}, the greatest possible one; remove it",
                u64::MAX
            ))
        })
    }
}

/// Returns the id of the newest snapshot at a destination.
async fn newest_at(destination: &Destination) -> Option<u64> {
    match with_timeout(STORE_TIMEOUT, &destination.store, destination.store.list()).await {
        Ok(stored) => stored.iter().map(|stored| stored.name.id).max(),
        Err(error) => {
            // Without retention rules, the credentials needn't permit listing.
            if destination.retention.keeps_all() {
                tracing::debug!("cannot list the snapshots: {error}");
            } else {
                tracing::warn!("Cannot list the snapshots: {error}");
            }
            None
        }
    }
}

/// Converts nanoseconds since 1970 to a timestamp.
pub(super) fn timestamp(ns: u64) -> Timestamp {
    Timestamp::from_nanosecond(ns.into()).unwrap_or(Timestamp::MAX)
}
