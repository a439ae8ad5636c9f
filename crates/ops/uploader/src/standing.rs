//! This cluster's standing at a destination: whether it owns the store, which rules apply, and what is wrong.

use model::backup::{ConflictEnd, Problem};
use uuid::Uuid;

use super::take::{STORE_TIMEOUT, within};
use super::{Destination, Settings};
use backup::history::{Head, Timelines};
use backup::stores::{Store, StoreError};
use backup::{Conflict, Policy, Rules, StoreMetadata};
use backup::{Ownership, Writer};
use snapshots::seal::Recipient;

/// What a writer concludes from a [`StoreMetadata`].
pub(super) struct StoreStanding {
    pub(super) metadata: StoreMetadata,
    /// The timelines, with the changes that their latest points need.
    pub(super) timelines: Timelines,
    pub(super) ownership: Ownership,
    /// The rules of its [`Policy`].
    pub(super) rules: Rules,
}

/// Returns the rules of the settings for a destination.
pub(super) fn configured_rules(settings: &Settings, place: &Destination) -> Rules {
    let continuous_retain = settings.continuous.map(|rules| rules.retain);
    Rules { retention: place.retention, interval: settings.interval, continuous_retain }
}

/// Returns how this instance rotates a destination.
pub(super) fn policy(
    settings: &Settings,
    place: &Destination,
    metadata: &StoreMetadata,
    writer: Writer,
) -> Policy {
    let configured = configured_rules(settings, place);
    Policy::of_writer(metadata, writer, configured, place.defaulted, settings.rotator())
}

/// Returns recipients as notes and records have them.
pub(super) fn texts(recipients: &[Recipient]) -> Vec<String> {
    recipients.iter().map(ToString::to_string).collect()
}

/// Logs the alarms of a store that it hasn't had before.
pub(super) fn log_new(store: &Store, before: &[Problem], alarms: &[Problem]) {
    for alarm in alarms.iter().filter(|it| !before.contains(it)) {
        tracing::warn!("{}: {alarm}", store.describe());
    }
}

impl StoreStanding {
    /// Lists the changes, and finds the writer's branch.
    pub(super) async fn read(
        settings: &Settings,
        place: &Destination,
        metadata: StoreMetadata,
        writer: Writer,
    ) -> Result<Self, StoreError> {
        super::retired::learn(settings, &metadata);
        let policy = policy(settings, place, &metadata, writer);
        let is_single = settings.interval.is_zero();
        let changes = metadata.recent_changes(&place.store).await?;
        let timelines = metadata.timelines(&changes);
        let mut ownership = Ownership::new(&metadata, &timelines, Some(writer));
        let keys = texts(&place.recipients(settings));
        let recipients = match metadata.record() {
            // A single snapshot without encryption doesn't end that of later ones.
            Some(record) if keys.is_empty() && (settings.adopts_keys || is_single) => {
                record.recipients().to_vec()
            }
            _ => keys,
        };
        ownership.set_settings(policy, recipients, is_single);
        Ok(Self { metadata, timelines, ownership, rules: policy.rules })
    }

    /// Appends an owner record if the store's is outdated. Returns the alarm if that fails.
    pub(super) async fn record(&self, place: &Destination, random: u64) -> Option<Problem> {
        let append = self.metadata.append(&place.store, &self.ownership, random);
        let error = within(STORE_TIMEOUT, append).await.err()?;
        Some(Problem::OwnerUnrecorded { why: error.to_string() })
    }
}

/// Returns the alarm for a destination that can't be listed.
pub(super) fn unlisted_alarm(error: &StoreError) -> Problem {
    Problem::Unlisted { why: error.to_string() }
}

/// Returns the alarm for a destination whose latest point is in doubt. `own` is this cluster's timeline.
pub(super) fn conflict_alarm(
    settings: &Settings,
    place: &Destination,
    conflict: Conflict,
    own: Option<Uuid>,
) -> Problem {
    let heads = match conflict {
        Conflict::Heads(heads) => heads,
        Conflict::Unreadable { name, reason, .. } => {
            return Problem::OwnerUnknown { object: name, why: reason };
        }
    };
    let end = |head: &Head| {
        if Some(head.timeline) == own {
            // This cluster writes on, so the store's last record and its keys are outdated at once.
            return ConflictEnd { last_write: None, keys: None, ..head.end() };
        }
        head.end()
    };
    Problem::Conflict {
        ends: heads.iter().map(end).collect(),
        store: place.arguments.clone(),
        stores: settings.destinations.iter().map(|place| place.arguments.clone()).collect(),
    }
}

/// Returns the alarm if the latest point of a destination is refused, or is another cluster's. `own` is this one's timeline.
pub(super) fn latest_alarm(
    settings: &Settings,
    place: &Destination,
    timelines: &Timelines,
    own: Option<Uuid>,
) -> Option<Problem> {
    // Until this cluster has a base, which is due then, nothing links it to the others.
    let based = own.and_then(|it| timelines.get(it)).filter(|it| it.newest_base().is_some());
    let conflict = match &timelines.conflict {
        Some(unreadable @ Conflict::Unreadable { .. }) => unreadable.clone(),
        Some(_) if own.is_some() && based.is_none() => return None,
        Some(heads @ Conflict::Heads(_)) => heads.clone(),
        None => {
            let own = based?;
            let Some(latest) = timelines.latest_timeline() else {
                let snapshot = timelines.latest_snapshot?.to_string();
                return Some(Problem::LatestWithoutHistory { snapshot });
            };
            let heads = [latest, own].map(|it| Head::of(it, 0));
            (latest.branch != own.branch).then(|| Conflict::Heads(heads.to_vec()))?
        }
    };
    Some(conflict_alarm(settings, place, conflict, own))
}
