//! Saves a snapshot to one destination: uploads and verifies it, writes its note, and removes old snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use jiff::Timestamp;
use model::backup::Problem;
use tokio::time::{Instant, sleep, timeout};

use super::continuous::{Links, NewBase, Source};
use super::leader_lock::{LeaderLock, NotConfirmed};
use super::rotate::describe_holds;
use super::standing::{self, StoreStanding};
use super::take::{
    LONG_STORE_TIMEOUT, PATIENCE, STORE_TIMEOUT, Share, Taken, Taker, Ticket, within,
};
use super::term::{LeadershipEnd, Term};
use super::verify::verify;
use super::{Destination, Outcome, VerifyMode, metrics, status};
use backup::Writer;
use backup::elapsed_after;
use backup::stores::{StoreError, StoredSnapshot, Upload};
use backup::{Checksummer, Note};
use backup::{Depth, HoldReason, Listed, Name, NoteState, Rules, StoreMetadata};
use snapshots::seal::{Identities, Recipient};

/// How long the note of a snapshot waits for the store's owner and rules.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to wait for a store to abort or publish an upload while the agent is stopping.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a destination has no new snapshot.
pub(super) enum SaveError {
    Ended(LeadershipEnd),
    /// It has held up another destination.
    CutOff,
    /// The servers have sent none, or don't confirm the lock.
    Servers(String),
    Store(StoreError),
    /// An error during publication, so the store may have it.
    MaybePublished(StoreError, Box<Fresh>),
}

impl From<LeadershipEnd> for SaveError {
    fn from(end: LeadershipEnd) -> Self {
        Self::Ended(end)
    }
}

/// A snapshot that was just published.
pub(super) struct Fresh {
    pub(super) name: Name,
    pub(super) began: Instant,
    pub(super) taken: Arc<Taken>,
    /// The SHA-256 of what was uploaded.
    sha256: String,
    pub(super) identities: Option<Identities>,
    recipients: Vec<Recipient>,
    /// The id and the elapsed time of the snapshot that this instance has noted before, advanced to this one's start.
    previous: Option<(u64, Duration)>,
    /// The result of the last verification.
    pub(super) outcome: Option<Outcome>,
    /// The alarm if another cluster writes there too.
    pub(super) conflict: Option<Problem>,
    /// What its note adds for this store.
    links: Links,
    /// The note with that result.
    note: Option<Note>,
    /// Whether the store has that note.
    pub(super) is_noted: bool,
}

/// Saves to one destination.
pub(super) struct Saver<'a> {
    pub(super) taker: &'a Taker<'a>,
    /// The position of the destination in the settings.
    pub(super) position: usize,
    pub(super) place: &'a Destination,
    /// The description of the held snapshots.
    pub(super) held: Option<String>,
    /// The id of the last snapshot that this instance has published.
    pub(super) published: Option<u64>,
    /// The number of bytes that the last upload has sent.
    pub(super) sent: u64,
    /// The id, the elapsed time and the start of the last snapshot that this instance has noted.
    noted: Option<(u64, Duration, Instant)>,
    /// Whether the last note could not be written.
    pub(super) is_note_refused: bool,
    /// What was logged last.
    alarms: Vec<Problem>,
    rules: Option<Rules>,
}

impl<'a> Saver<'a> {
    pub(super) fn new(taker: &'a Taker<'a>, position: usize) -> Self {
        let place = &taker.settings.destinations[position];
        Self {
            taker,
            position,
            place,
            held: None,
            published: None,
            sent: 0,
            noted: None,
            is_note_refused: false,
            alarms: Vec::new(),
            rules: None,
        }
    }

    /// Takes a snapshot and publishes it.
    ///
    /// If leadership ends, the upload is aborted. Once the lock is confirmed, a stopping agent waits for a few seconds.
    pub(super) async fn save(
        &mut self,
        ticket: Ticket<'_>,
        term: &Term<'_>,
    ) -> Result<Fresh, SaveError> {
        self.sent = 0;
        let recipients = self.place.recipients(self.taker.settings);
        let mut share =
            term.run(ticket.order(recipients.clone())).await?.map_err(SaveError::Servers)?;
        let Share { name, began, .. } = share;
        let begun = term.run(within(STORE_TIMEOUT, self.place.store.begin_upload(name))).await?;
        let mut upload = begun.map_err(SaveError::Store)?;
        let identities = share.identities.take();
        let (taken, sha256) = match term.run(self.fill(&mut *upload, share, &term.lock)).await {
            Ok(Ok(taken)) => taken,
            Ok(Err(error)) => return Err(abort(upload, error).await),
            Err(end) => return Err(abort(upload, end.into()).await),
        };
        let published = tokio::select! {
            biased;
            published = within(LONG_STORE_TIMEOUT, upload.publish()) => published,
            () = async {
                term.stop.clone().await;
                sleep(STOP_TIMEOUT).await;
            } => return Err(LeadershipEnd::Stopped.into()),
        };
        let previous = self
            .noted
            .map(|(id, elapsed, at)| (id, elapsed.saturating_add(began.duration_since(at))));
        let fresh = Fresh {
            name,
            began,
            taken,
            links: Links::default(),
            sha256,
            identities,
            recipients,
            previous,
            outcome: None,
            conflict: None,
            note: None,
            is_noted: false,
        };
        match published {
            Ok(()) => {
                metrics::record_since(&metrics::SAVE, began);
                Ok(fresh)
            }
            Err(error) => Err(SaveError::MaybePublished(error, Box::new(fresh))),
        }
    }

    /// Uploads the snapshot, and confirms the lock. Also returns the hash of the upload.
    async fn fill(
        &mut self,
        upload: &mut dyn Upload,
        mut share: Share,
        lock: &LeaderLock<'_>,
    ) -> Result<(Arc<Taken>, String), SaveError> {
        let mut sum = Checksummer::default();
        while let Some(piece) = share.pieces.recv().await {
            self.sent += piece.len() as u64;
            sum.update(&piece);
            within(LONG_STORE_TIMEOUT, upload.write(piece)).await.map_err(SaveError::Store)?;
        }
        let taken = share.end.await.map_err(|_| SaveError::CutOff)?.map_err(SaveError::Servers)?;
        match lock.confirm().await {
            Ok(()) => Ok((taken, sum.finish().sha256)),
            Err(NotConfirmed::Lost(error)) => Err(LeadershipEnd::Lost(error).into()),
            Err(NotConfirmed::Unknown(error)) => Err(SaveError::Servers(format!(
                "the snapshot was not published, since the lock can't be confirmed: {error}"
            ))),
        }
    }

    /// Verifies a snapshot, and writes a note beside it unless the store has that already.
    pub(super) async fn verify(&mut self, fresh: &mut Fresh) {
        let (store, name, began) = (&self.place.store, fresh.name, Instant::now());
        let outcome = match self.taker.environment.verify_mode {
            VerifyMode::Thread => match timeout(PATIENCE, self.taker.loading.lock()).await {
                Ok(_turn) => verify(store, fresh, VerifyMode::Thread).await,
                Err(_) => verify(store, fresh, VerifyMode::Streamed).await,
            },
            mode => verify(store, fresh, mode).await,
        };
        metrics::record_since(&metrics::VERIFY, began);
        let is_known = fresh
            .outcome
            .as_ref()
            .is_some_and(|it| std::mem::discriminant(it) == std::mem::discriminant(&outcome));
        if is_known && fresh.is_noted {
            return;
        }
        match &outcome {
            Outcome::Unverified(error) if !is_known => {
                tracing::warn!("Cannot read back snapshot {} to verify it: {error}", name.id)
            }
            Outcome::Invalid(error) if !is_known => {
                tracing::error!("Snapshot {} is invalid: {error}", name.id)
            }
            _ => {}
        }
        let mut note = Note { failure: outcome.reason().map(status::truncate), ..self.note(fresh) };
        fresh.conflict = Box::pin(self.enter(fresh, &mut note)).await;
        let written =
            within(STORE_TIMEOUT, store.write_note(name, Bytes::from(note.encode()))).await;
        (fresh.is_noted, self.is_note_refused) = (written.is_ok(), written.is_err());
        match (written, self.taker.backup.zip(base(&note))) {
            (Err(error), _) if !is_known => {
                tracing::warn!(
                    "Cannot write the note of snapshot {}: {}: {error}",
                    name.id,
                    store.describe()
                )
            }
            (Ok(()), Some((backup, base))) if !matches!(outcome, Outcome::Invalid(_)) => {
                backup.progress.add_base(self.position, base)
            }
            _ => {}
        }
        fresh.outcome = Some(outcome);
        fresh.note = Some(note);
    }

    /// Enters a snapshot into this cluster's branch of a store: completes its note, and brings the owner record up to date.
    ///
    /// Returns the alarm if another cluster writes there too.
    async fn enter(&mut self, fresh: &mut Fresh, note: &mut Note) -> Option<Problem> {
        let (taker, place, name, own) = (self.taker, self.place, fresh.name, fresh.previous);
        let (settings, saved) = (taker.settings, self.listed(fresh, note.clone()));
        note.elapsed = Some(own.map_or(Duration::ZERO, |(_, elapsed)| elapsed));
        // Defaults in a note would pass for the store's rules.
        let is_known = !place.defaulted.newest || place.store.has_static_name();
        let configured = standing::configured_rules(settings, place);
        note.rules = is_known.then_some(configured);
        if place.store.has_static_name() {
            return None;
        }
        let read = async {
            let mut metadata = StoreMetadata::read(&place.store, Depth::Recent).await?;
            // Ids decide what is latest. The takeover may have missed greater ones, and not every destination has a rotation.
            taker.update_newest(metadata.snapshots.last().map(|newest| newest.stored.name.id));
            let unreadable = metadata.unreadable();
            metadata.insert(saved);
            let writer = Writer::Saved(name);
            let mut standing = StoreStanding::read(settings, place, metadata, writer).await?;
            let source = Source::new(taker.client, settings);
            fresh.links.learn(source, &standing.timelines, &fresh.taken.note).await;
            let unlinked = note.clone();
            fresh.links.add_to(note, &fresh.taken.note);
            if *note != unlinked {
                let mut metadata = standing.metadata;
                metadata.insert(self.listed(fresh, note.clone()));
                standing = StoreStanding::read(settings, place, metadata, writer).await?;
            }
            Ok((standing, unreadable))
        };
        let (mut alarms, mut conflict) = (Vec::new(), None);
        let read = within(SURVEY_TIMEOUT, read).await;
        match read {
            Err(error) => alarms.push(standing::unlisted_alarm(&error)),
            Ok((_, Some(unreadable))) => {
                alarms.push(standing::conflict_alarm(settings, place, unreadable, None))
            }
            Ok((standing, None)) => {
                note.rules = Some(standing.rules);
                let retention = standing.rules.retention;
                if self.rules.replace(standing.rules) != note.rules
                    && retention != configured.retention
                {
                    let store = place.store.describe();
                    tracing::info!(
                        "{store}: its recorded rules apply, and keep the {} newest snapshots",
                        retention.newest
                    );
                }
                if let Some((older, newer)) = previous(&standing, name)
                    && own.is_none_or(|(id, _)| id != older.stored.name.id)
                {
                    note.elapsed = Some(elapsed_after(older, newer, settings.interval));
                }
                let (timelines, own) = (&standing.timelines, note.history.map(|it| it.timeline));
                place.listed(timelines);
                conflict = standing::latest_alarm(settings, place, timelines, own);
                alarms.extend(conflict.clone());
                alarms.extend(standing.record(place, taker.rng.instance_id()).await);
            }
        }
        self.noted = Some((name.id, note.elapsed.unwrap_or_default(), fresh.began));
        match taker.backup {
            Some(backup) => backup.progress.set_alarms(self.position, &place.store, alarms),
            None => {
                standing::log_new(&place.store, &self.alarms, &alarms);
                self.alarms = alarms;
            }
        }
        conflict
    }

    /// Returns a new snapshot as a listing would have it.
    fn listed(&self, fresh: &Fresh, note: Note) -> Listed {
        let size = fresh.taken.size;
        let modified_at = SystemTime::try_from(self.taker.now()).expect("Unix has 64-bit seconds");
        let stored = StoredSnapshot { name: fresh.name, size, modified_at, has_note: true };
        Listed { stored, note: NoteState::Present(Box::new(note)) }
    }

    /// Returns the note of a snapshot, without the rules and the age.
    fn note(&self, fresh: &Fresh) -> Note {
        let mut note = Note {
            id: fresh.name.id,
            checked_at: self.taker.now(),
            recipients: standing::texts(&fresh.recipients),
            sha256: Some(fresh.sha256.clone()),
            sha256_copy: Some(fresh.sha256.clone()),
            ..fresh.taken.note.clone()
        };
        fresh.links.add_to(&mut note, &fresh.taken.note);
        note
    }

    /// Removes old snapshots, unless the new one is invalid: then they may be the only valid ones.
    pub(super) async fn rotate_after(&mut self, fresh: &Fresh, lock: &LeaderLock<'_>) {
        let Some(note) = &fresh.note else { return };
        if !matches!(fresh.outcome, Some(Outcome::Verified | Outcome::Unverified(_))) {
            return;
        }
        // Without its note in the store, no restore finds it as a base.
        let base = if fresh.is_noted { base(note) } else { None };
        if let Some(error) = self.rotate(self.listed(fresh, note.clone()), base, lock).await {
            tracing::warn!("Cannot remove old snapshots: {error}");
        }
    }

    pub(super) fn set_holds(&mut self, holds: &BTreeMap<Name, HoldReason>) {
        self.held = describe_holds(self.place, holds);
        let mut of_losses = holds.clone();
        of_losses.retain(|_, reason| *reason == HoldReason::StateLoss);
        self.place.holds_for_loss(describe_holds(self.place, &of_losses));
        self.held.iter().for_each(|text| tracing::warn!("{}: {text}", self.place.store.describe()));
    }
}

async fn abort(upload: Box<dyn Upload>, error: SaveError) -> SaveError {
    let _ = timeout(STOP_TIMEOUT, upload.abort()).await;
    error
}

/// Returns the snapshot of a note as a base for changes.
pub(super) fn base(note: &Note) -> Option<NewBase> {
    let (place, index) = (note.history?, note.summary.as_ref()?.index);
    Some(NewBase { place, index, id: note.id, is_verified: note.failure.is_none() })
}

/// Returns the noted snapshot before a new one, of the same branch if there is any, and the new one.
fn previous(standing: &StoreStanding, name: Name) -> Option<(&Listed, &StoredSnapshot)> {
    let StoreStanding { metadata, ownership, .. } = standing;
    let at = metadata.snapshots.iter().rposition(|snapshot| snapshot.stored.name == name)?;
    let older = metadata.snapshots[..at].iter().filter(|snapshot| snapshot.summary().is_some());
    let older = older.max_by_key(|snapshot| ownership.branch_of(snapshot) == ownership.writer())?;
    Some((older, &metadata.snapshots[at].stored))
}

/// Converts nanoseconds since 1970 to a timestamp.
pub(super) fn timestamp(ns: u64) -> Timestamp {
    Timestamp::from_nanosecond(ns.into()).unwrap_or(Timestamp::MAX)
}
