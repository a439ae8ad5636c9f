//! This cluster's standing at a destination: whether it owns the store, which rules apply, and what is wrong.

use std::time::Duration;

use model::history::Origin;
use uuid::Uuid;

use super::take::{STORE_TIMEOUT, within};
use super::{Destination, Settings};
use backup::cutoff;
use backup::history::{Changes, PAGE, ShownTimeline, Timelines};
use backup::stores::{Store, StoreError};
use backup::{Branch, Conflict, Rules, Survey};
use backup::{Ownership, Permit, Writer};
use snapshots::seal::Recipient;

/// How many of the oldest change objects are listed for their expiry. Merging leaves one for each snapshot.
const EXPIRING_MAX: usize = 10 * PAGE;

/// Which change objects are listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// Those that the latest point needs.
    Latest,
    /// Those within the retention, and those since the base before the snapshot with this id.
    Retention(u64),
}

/// What a writer concludes from a [`Survey`].
pub(super) struct Conclusions {
    pub(super) changes: Changes,
    pub(super) ownership: Ownership,
    /// The explicit settings, and the store's recorded rules in place of defaults.
    pub(super) rules: Rules,
}

/// Returns the rules of the settings for a destination.
pub(super) fn configured_rules(settings: &Settings, place: &Destination) -> Rules {
    let continuous_retain = settings.continuous.map(|rules| rules.retain);
    Rules { retention: place.retention, interval: settings.interval, continuous_retain }
}

/// Returns recipients as notes and records have them.
pub(super) fn texts(recipients: &[Recipient]) -> Vec<String> {
    recipients.iter().map(ToString::to_string).collect()
}

/// Logs the alarms of a store that it hasn't had before.
pub(super) fn log_new(store: &dyn Store, before: &[String], alarms: &[String]) {
    for alarm in alarms.iter().filter(|it| !before.contains(it)) {
        tracing::warn!("{}: {alarm}", store.describe());
    }
}

impl Conclusions {
    /// Lists the changes, and finds the writer's branch.
    pub(super) async fn read(
        settings: &Settings,
        place: &Destination,
        survey: &Survey,
        writer: Writer,
        reach: Reach,
    ) -> Result<Self, StoreError> {
        let before = survey.ownership(&Changes::default(), Some(writer));
        let is_single = settings.interval.is_zero();
        let recorded = if is_single { before.rules_of_single_runs() } else { before.rules() };
        let rules = configured_rules(settings, place).over(recorded, place.defaulted);
        let (since, head) = match reach {
            Reach::Latest => (u64::MAX, PAGE),
            Reach::Retention(id) if rules.retention.keeps_all() => (id, PAGE),
            Reach::Retention(id) => {
                let retain = rules.continuous_retain.unwrap_or(Duration::MAX);
                (cutoff(&survey.snapshots, retain).min(id), EXPIRING_MAX)
            }
        };
        let changes = survey.changes_since(&*place.store, since, head).await?;
        let mut ownership = survey.ownership(&changes, Some(writer));
        let keys = texts(&place.recipients(settings));
        let recipients = match survey.record() {
            // A single snapshot without encryption doesn't end that of later ones.
            Some(record) if keys.is_empty() && (settings.adopts_keys || is_single) => {
                record.recipients().to_vec()
            }
            _ => keys,
        };
        ownership.set_settings(rules, recipients, is_single);
        Ok(Self { changes, ownership, rules })
    }

    pub(super) fn permit(&self, survey: &Survey) -> Permit {
        self.ownership.permit(&survey.snapshots, self.rules)
    }

    pub(super) fn timelines(&self, survey: &Survey) -> Timelines {
        Timelines::of(survey, &self.changes, &self.ownership)
    }

    /// Appends an owner record if the store's is outdated. Returns the alarm if that fails.
    pub(super) async fn record(
        &self,
        place: &Destination,
        survey: &Survey,
        random: u64,
    ) -> Option<String> {
        let append = survey.append(&*place.store, &self.ownership, &self.changes, random);
        let error = within(STORE_TIMEOUT, append).await.err()?;
        Some(format!("its owner and rules can't be recorded: {error}"))
    }
}

/// Returns the alarm for a destination that can't be listed.
pub(super) fn unlisted_alarm(error: &StoreError) -> String {
    format!("it can't be listed, so what it can restore is unknown and nothing is removed: {error}")
}

/// Returns the alarm for a destination in which `latest` selects nothing. `own` is this cluster's branch and timeline.
pub(super) fn conflict_alarm(
    place: &Destination,
    conflict: &Conflict,
    own: Option<(Branch, Option<Uuid>)>,
) -> String {
    let arguments = &place.arguments;
    match (conflict, own) {
        (Conflict::Unreadable { .. }, _) => format!("{conflict}; nothing is removed"),
        (Conflict::LaterWrites { by, .. }, Some((branch, Some(timeline)))) => format!(
            "{conflict}. {}, stop any other writer and run: consul snapshot release -owner={branch} -timeline={} {arguments}",
            if *by == timeline {
                "Restore that timeline, or to give it up"
            } else {
                "To keep this cluster, which has them"
            },
            ShownTimeline(timeline)
        ),
        (Conflict::LaterWrites { .. } | Conflict::Rivals { .. } | Conflict::Timelines(..), _) => {
            format!(
                "{conflict}{}. A restore of the latest point is refused. Give each cluster a store of its own, \
             then run this for the one that stays: consul snapshot release -owner=GENERATION {arguments}",
                own.map_or_else(String::new, |(own, _)| format!(
                    "; this cluster is generation {own}"
                ))
            )
        }
    }
}

/// Returns the alarm if a restore of the latest point would be refused.
pub(super) fn latest_alarm(
    place: &Destination,
    timelines: &Timelines,
    own: Option<(Branch, Option<Uuid>)>,
) -> Option<String> {
    if let Some(conflict) = &timelines.conflict {
        return Some(conflict_alarm(place, conflict, own));
    }
    let newest = timelines.all.last().filter(|it| it.origin == Some(Origin::Bootstrap))?;
    let owner = newest.branch.filter(|_| timelines.may_be_replacement())?;
    Some(format!(
        "it has the backup of an earlier cluster, and this one is new, so a restore of the latest point is refused. Restore \
         that backup, or go on without it: consul snapshot release -owner={owner} {}",
        place.arguments
    ))
}
