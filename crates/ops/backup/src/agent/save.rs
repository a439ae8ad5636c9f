//! Takes one snapshot: chooses its id, saves and verifies it, writes its note, and removes old snapshots.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use client::Client;
use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

use super::continuous::{Backup, NewBase};
use super::leader_lock::LeaderLock;
use super::observe::{self, Found};
use super::rng::SeededRng;
use super::rotate::{Rotated, Rotation, describe_holds};
use super::standing::{self, Reach, Standing};
use super::take::{
    DestinationError, STORE_TIMEOUT, SnapshotOrigin, SnapshotRequest, TakeError, TakenSnapshot,
    with_timeout, within,
};
use super::takeover::{self, Observation, Takeover};
use super::verify::{Expected, verify};
use super::{
    Clock, Destination, DestinationOutcome, Outcome, Saved, Settings, StopSignal, VerifyMode,
    generation, identity, metrics, schedule,
};
use crate::aging::elapsed_after;
use crate::note::{Note, Summary};
use crate::ownership::Writer;
use crate::seal::Identities;
use crate::stores::{StoreError, StoredSnapshot};
use crate::{ClusterId, Conflict, Depth, HoldReason, Listed, Name, NoteState, Survey};

/// How long the note of a snapshot waits for the store's owner and rules.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(60);

/// Takes snapshots.
pub(super) struct Saver<'a> {
    pub(super) client: &'a Client,
    pub(super) settings: &'a Settings,
    pub(super) clock: &'a Clock,
    pub(super) checking: VerifyMode,
    /// The continuous backup, which learns of each snapshot.
    pub(super) backup: Option<&'a Backup<'a>>,
    rng: &'a SeededRng,
    /// The id of the newest known snapshot of any instance.
    newest: Option<u64>,
    /// The id of the last snapshot that this instance started.
    last_started: Option<u64>,
    /// The id of the last snapshot that this instance published, by the position of the destination.
    published: BTreeMap<usize, u64>,
    /// The description of the held snapshots, by the position of the destination.
    held: BTreeMap<usize, String>,
    /// The id, the elapsed time and the start of the last snapshot that this instance has noted, by the position of the destination.
    noted: BTreeMap<usize, (u64, Duration, Instant)>,
    /// The alarms that were logged last, by the position of the destination.
    alarms: BTreeMap<usize, Vec<String>>,
    has_warned_about_clock: bool,
    has_warned_about_identity: bool,
}

/// A snapshot that was just published, and the key that decrypts it.
pub(super) struct NewSnapshot {
    pub(super) saved: Saved,
    /// The positions of its destinations in the settings.
    positions: Vec<usize>,
    origin: SnapshotOrigin,
    began: Instant,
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
            backup: None,
            rng,
            newest: None,
            last_started: None,
            published: BTreeMap::new(),
            held: BTreeMap::new(),
            noted: BTreeMap::new(),
            alarms: BTreeMap::new(),
            has_warned_about_clock: false,
            has_warned_about_identity: false,
        }
    }

    /// Finds the snapshots at each destination. Later ids exceed theirs, and `reported`, the one in the status entry.
    pub(super) async fn find(&mut self, reported: Option<u64>) -> Vec<Result<Found, StoreError>> {
        let (now, interval) = (self.clock.now(), self.settings.interval);
        // Any client can write the status entry, and after the greatest possible id there is no next one.
        let reported = reported.filter(|id| !schedule::is_far_ahead(*id, now, interval));
        self.update_newest(reported);
        let encrypted = !self.settings.recipients.is_empty();
        let expected = reported.map(|id| Name { id, encrypted });
        let places = &self.settings.destinations;
        let found = join_all(places.iter().map(|place| observe::find(place, expected))).await;
        for (place, found) in places.iter().zip(&found) {
            let description = place.store.describe();
            match found {
                Ok(found) => self.update_newest(found.newest.map(|name| name.id)),
                Err(error) if observe::needs_listing(place) => {
                    tracing::warn!("Cannot list the snapshots: {description}: {error}");
                }
                Err(error) => tracing::debug!("cannot list the snapshots: {description}: {error}"),
            }
        }
        found
    }

    /// Examines the destinations for a new leader.
    pub(super) async fn take_over(&mut self, reported: Option<u64>) -> Takeover {
        let cluster = identity::read(self.client, self.settings).await.ok();
        let found = self.find(reported).await;
        let saver = &*self;
        let observing = found.into_iter().enumerate();
        let observing =
            observing.map(|(position, found)| saver.observe(position, found, cluster.as_ref()));
        let mut observed = Vec::new();
        for (position, (observation, holds)) in join_all(observing).await.into_iter().enumerate() {
            self.set_holds(position, &holds);
            observed.push((self.settings.destinations[position].store.describe(), observation));
        }
        takeover::plan(&observed, self.clock.now(), self.settings.interval)
    }

    /// Examines the newest snapshot of a destination, and finds the held ones. `cluster` is `None` if the key of the identity
    /// can't be read.
    async fn observe(
        &self,
        position: usize,
        found: Result<Found, StoreError>,
        cluster: Option<&Option<ClusterId>>,
    ) -> (Observation, BTreeMap<Name, HoldReason>) {
        let place = &self.settings.destinations[position];
        let without_holds = |observation| (observation, BTreeMap::new());
        let found = match (found, self.published.get(&position)) {
            (Ok(found), _) => found,
            (Err(_), Some(&id)) => return without_holds(Observation::Snapshot { id, note: None }),
            (Err(error), None) => {
                let is_fault = observe::needs_listing(place);
                return without_holds(Observation::Unknown { error: error.to_string(), is_fault });
            }
        };
        let Some(name) = found.newest else {
            return without_holds(Observation::Empty);
        };
        let note = observe::read_note(place, name).await;
        if !self.is_usable(name, note.as_ref()).await {
            return without_holds(Observation::Empty);
        }
        if let Some(note) = &note {
            if cluster.is_some_and(|cluster| note.cluster.is_some() && note.cluster != *cluster) {
                return without_holds(Observation::Empty);
            }
            if observe::denies_writes(place, name, note).await {
                let error = "the store denies writing".to_owned();
                return without_holds(Observation::Unknown { error, is_fault: true });
            }
        }
        let observation = Observation::Snapshot { id: name.id, note: note.map(Box::new) };
        (observation, observe::holds(place, found).await)
    }

    /// Returns whether a stored snapshot may be of this cluster, and the key of each of today's recipients opens it.
    async fn is_usable(&self, name: Name, note: Option<&Note>) -> bool {
        let Some(note) = note else {
            return name.encrypted != self.settings.recipients.is_empty();
        };
        let recipients = standing::recipients(self.settings);
        let is_encrypted = name.encrypted || !note.recipients.is_empty();
        if is_encrypted == recipients.is_empty()
            || recipients.iter().any(|it| !note.recipients.contains(it))
        {
            return false;
        }
        match note.generation {
            Some(its) => {
                generation::read(self.client, self.settings).await.is_none_or(|own| own == its)
            }
            None => true,
        }
    }

    fn set_holds(&mut self, position: usize, holds: &BTreeMap<Name, HoldReason>) {
        let place = &self.settings.destinations[position];
        self.held.remove(&position);
        if let Some(text) = describe_holds(place, holds) {
            tracing::warn!("{}: {text}", place.store.describe());
            self.held.insert(position, text);
        }
    }

    /// Describes the held snapshots of all destinations; `None` if there are none.
    pub(super) fn held(&self) -> Option<String> {
        let lines: Vec<&str> = self.held.values().map(String::as_str).collect();
        (!lines.is_empty()).then(|| lines.join("\n"))
    }

    /// Returns whether the last snapshot that this instance started was saved although its destinations reported errors.
    pub(super) async fn was_published(&mut self) -> bool {
        self.find(None).await;
        self.newest.is_some() && self.newest == self.last_started
    }

    fn update_newest(&mut self, id: Option<u64>) {
        self.newest = self.newest.max(id);
    }

    /// Gives the cluster an identity unless it has one, so that the next snapshot contains it.
    pub(super) async fn ensure_identity(&mut self) {
        let after_newest = self.newest.map_or(0, |id| id.saturating_add(1));
        let identity = ClusterId {
            id: format!("{:032x}", self.rng.cluster_id()),
            since: self.clock.now().max(after_newest),
        };
        let ensured = identity::ensure(self.client, self.settings, identity).await;
        let has_warned = std::mem::replace(&mut self.has_warned_about_identity, ensured.is_err());
        if let Err(error) = ensured
            && !has_warned
        {
            tracing::warn!(
                "Cannot read or create the key {}, which tells this cluster's snapshots from those of another one: {error}",
                identity::key(self.settings)
            );
        }
    }

    /// Takes a snapshot and publishes it at the destinations with these positions in the settings.
    pub(super) async fn take(
        &mut self,
        positions: Vec<usize>,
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
        let places: Vec<&Destination> =
            positions.iter().map(|position| &self.settings.destinations[*position]).collect();
        let order = SnapshotRequest {
            client: self.client,
            settings: self.settings,
            checking: self.checking,
            name,
            destinations: &places,
            recipients: &recipients,
        };
        let TakenSnapshot { size, received, origin, destinations } = order.take(lock, stop).await?;
        if let (Some(backup), Some(place), Some(recorded)) =
            (self.backup, origin.history, origin.recorded)
        {
            backup.board.start_proof(place.cursor(), recorded);
        }
        metrics::record_since(&metrics::SAVE, began);
        #[expect(clippy::cast_precision_loss, reason = "a metric doesn't need full precision")]
        metrics::SIZE.set(size as f64);
        self.update_newest(Some(name.id));
        tracing::info!("Saved snapshot {}", name.id);
        let published = positions.iter().zip(&destinations).filter(|(_, result)| result.is_ok());
        self.published.extend(published.map(|(position, _)| (*position, id)));
        let at_destination =
            |(destination, outcome): (&Destination, Result<(), DestinationError>)| {
                DestinationOutcome {
                    destination: destination.store.describe(),
                    conflict: None,
                    outcome: match outcome {
                        Ok(()) => Outcome::Unverified("not verified yet".to_owned()),
                        Err(error) => {
                            tracing::error!(
                                "Snapshot {} is missing at a destination: {error}",
                                name.id
                            );
                            Outcome::Failed(error.to_string())
                        }
                    },
                }
            };
        let destinations = places.into_iter().zip(destinations);
        Ok(NewSnapshot {
            saved: Saved {
                name,
                size,
                received,
                destinations: destinations.map(at_destination).collect(),
            },
            positions,
            origin,
            began,
            identities,
        })
    }

    /// Verifies a snapshot at each destination and writes a note beside it.
    ///
    /// Destinations are verified one after the other, since each time the whole state is loaded into memory.
    pub(super) async fn verify(&mut self, fresh: &mut NewSnapshot) {
        let settings = self.settings;
        for (ordinal, position) in fresh.positions.iter().enumerate() {
            let destination = &settings.destinations[*position];
            let Saved { name, size, ref received, ref destinations } = fresh.saved;
            if matches!(destinations[ordinal].outcome, Outcome::Failed(_)) {
                continue;
            }
            let expected = Expected { name, size, received, identities: fresh.identities.as_ref() };
            let began = Instant::now();
            let outcome = verify(&destination.store, &expected, self.checking).await;
            metrics::record_since(&metrics::VERIFY, began);
            let failure = match &outcome {
                Outcome::Verified | Outcome::Failed(_) => None,
                Outcome::Unverified(error) => {
                    tracing::warn!("Cannot read back snapshot {} to verify it: {error}", name.id);
                    Some(super::status::truncate(error))
                }
                Outcome::Invalid(error) => {
                    tracing::error!("Snapshot {} is invalid: {error}", name.id);
                    Some(super::status::truncate(error))
                }
            };
            fresh.saved.destinations[ordinal].outcome = outcome;
            let mut note = Note { failure, ..self.note(fresh) };
            fresh.saved.destinations[ordinal].conflict =
                Box::pin(self.enter(*position, fresh, &mut note)).await;
            let written = destination.store.write_note(name, Bytes::from(note.encode()));
            if let Err(error) = with_timeout(STORE_TIMEOUT, &destination.store, written).await {
                tracing::warn!("Cannot write the note of snapshot {}: {error}", name.id);
            } else if let (Some(backup), Some(place)) = (self.backup, note.history)
                && !matches!(fresh.saved.destinations[ordinal].outcome, Outcome::Invalid(_))
            {
                let (index, is_verified) =
                    (fresh.saved.received.meta.index, note.failure.is_none());
                backup
                    .board
                    .add_base(*position, NewBase { place, index, id: name.id, is_verified });
            }
        }
    }

    /// Enters a snapshot into this cluster's branch of a store: completes its note, and brings the owner record up to date.
    ///
    /// Returns the alarm if another cluster writes there too.
    async fn enter(
        &mut self,
        position: usize,
        fresh: &NewSnapshot,
        note: &mut Note,
    ) -> Option<String> {
        let (settings, name) = (self.settings, fresh.saved.name);
        let (place, saved) = (&settings.destinations[position], self.listed(fresh, note.clone()));
        let own = self.noted.get(&position).map(|(id, elapsed, began)| {
            (*id, elapsed.saturating_add(fresh.began.duration_since(*began)))
        });
        note.elapsed = Some(own.map_or(Duration::ZERO, |(_, elapsed)| elapsed));
        // Defaults in a note would pass for the store's rules.
        let is_known = !place.defaulted.newest || place.store.has_static_name();
        note.rules = is_known.then(|| standing::configured_rules(settings, place));
        if place.store.has_static_name() {
            return None;
        }
        let read = async {
            let mut survey = Survey::read(&*place.store, Depth::Recent).await?;
            // Ids decide what is latest. The takeover may have missed greater ones, and not every destination has a rotation.
            self.update_newest(survey.snapshots.last().map(|newest| newest.stored.name.id));
            let unreadable = survey.unreadable();
            survey.insert(saved);
            let standing =
                Standing::read(settings, place, &survey, Writer::Saved(name), Reach::Latest);
            Ok((standing.await?, survey, unreadable))
        };
        let (mut alarms, mut conflict) = (Vec::new(), None);
        match within(SURVEY_TIMEOUT, read).await {
            Err(error) => alarms.push(standing::unlisted_alarm(&error)),
            Ok((_, _, Some(unreadable))) => {
                alarms.push(standing::conflict_alarm(place, &unreadable, None))
            }
            Ok((standing, survey, None)) => {
                note.rules = Some(standing.rules);
                if let Some((older, newer)) = previous(&survey, &standing, name)
                    && own.is_none_or(|(id, _)| id != older.stored.name.id)
                {
                    note.elapsed = Some(elapsed_after(older, newer, settings.interval));
                }
                let (timelines, branch) =
                    (standing.timelines(&survey), standing.ownership.writer());
                let alarm = standing::latest_alarm(place, &timelines, branch);
                let has_rival =
                    timelines.conflict.is_some_and(|it| !matches!(it, Conflict::Unreadable { .. }));
                conflict = alarm.clone().filter(|_| has_rival);
                alarms.extend(alarm.filter(|_| has_rival || self.backup.is_some()));
                alarms.extend(standing.record(place, &survey, self.rng.instance_id()).await);
            }
        }
        self.noted.insert(position, (name.id, note.elapsed.unwrap_or_default(), fresh.began));
        self.set_alarms(position, alarms);
        conflict
    }

    fn set_alarms(&mut self, position: usize, alarms: Vec<String>) {
        let store = &*self.settings.destinations[position].store;
        if let Some(backup) = self.backup {
            return backup.board.set_alarms(position, store, alarms);
        }
        let logged = self.alarms.entry(position).or_default();
        alarms
            .iter()
            .filter(|it| !logged.contains(it))
            .for_each(|alarm| tracing::warn!("{}: {alarm}", store.describe()));
        *logged = alarms;
    }

    /// Returns a new snapshot as a listing would have it.
    fn listed(&self, fresh: &NewSnapshot, note: Note) -> Listed {
        let (Saved { name, size, .. }, modified_at) = (&fresh.saved, SystemTime::from(self.now()));
        let stored = StoredSnapshot { name: *name, size: *size, modified_at, has_note: true };
        Listed { stored, note: NoteState::Present(Box::new(note)) }
    }

    /// Returns the note of a snapshot, without what depends on the destination.
    fn note(&self, fresh: &NewSnapshot) -> Note {
        Note {
            id: fresh.saved.name.id,
            summary: Some(Summary::from_digest(&fresh.saved.received)),
            cluster: fresh.origin.cluster.clone(),
            history: fresh.origin.history,
            exclude_prefixes: fresh.origin.exclude_prefixes.clone(),
            size: fresh.saved.size,
            checked_at: self.now(),
            failure: None,
            rules: None,
            generation: fresh.origin.generation,
            recipients: standing::recipients(self.settings),
            elapsed: None,
            hold: None,
        }
    }

    /// Removes old snapshots at each destination where the new one isn't missing or invalid: otherwise the old ones may be the only
    /// valid ones.
    pub(super) async fn rotate(&mut self, fresh: &NewSnapshot, lock: &LeaderLock<'_>) {
        let Saved { name, ref destinations, .. } = fresh.saved;
        let identity_key = &identity::key(self.settings);
        for (&position, at) in fresh.positions.iter().zip(destinations) {
            let place = &self.settings.destinations[position];
            let may_rotate = match at.outcome {
                Outcome::Verified | Outcome::Unverified(_) => !place.retention.keeps_all(),
                Outcome::Invalid(_) | Outcome::Failed(_) => false,
            };
            if !may_rotate {
                continue;
            }
            let elapsed = self.noted.get(&position).map(|(_, elapsed, _)| *elapsed);
            let saved = self.listed(fresh, Note { elapsed, ..self.note(fresh) });
            let (settings, checking, now) = (self.settings, self.checking, self.now());
            let rotation = Rotation { settings, place, lock, identity_key, checking, now };
            let Rotated { newest, holds, failures } = Box::pin(rotation.run(saved)).await;
            // Another instance may have saved a newer snapshot; the next id must be greater.
            self.update_newest(newest);
            if let Some(holds) = holds {
                self.set_holds(position, &holds);
            }
            match failures.as_slice() {
                [] => {}
                [error] => tracing::warn!("Cannot remove old snapshots: {error}"),
                [error, others @ ..] => tracing::warn!(
                    "Cannot remove old snapshots: {error}; {} more old snapshots could not be removed",
                    others.len()
                ),
            }
        }
        self.backup.inspect(|backup| backup.board.start_upkeep(name.id));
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

/// Returns the noted snapshot before a new one, of the same branch if there is any, and the new one.
fn previous<'a>(
    survey: &'a Survey,
    standing: &Standing,
    name: Name,
) -> Option<(&'a Listed, &'a StoredSnapshot)> {
    let at = survey.snapshots.iter().rposition(|snapshot| snapshot.stored.name == name)?;
    let older = survey.snapshots[..at].iter().filter(|snapshot| snapshot.summary().is_some());
    let ownership = &standing.ownership;
    let older = older.max_by_key(|snapshot| ownership.branch_of(snapshot) == ownership.writer())?;
    Some((older, &survey.snapshots[at].stored))
}

/// Converts nanoseconds since 1970 to a timestamp.
pub(super) fn timestamp(ns: u64) -> Timestamp {
    Timestamp::from_nanosecond(ns.into()).unwrap_or(Timestamp::MAX)
}
