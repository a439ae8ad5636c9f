//! This cluster's standing at a destination: whether it owns the store, which rules apply, and what is wrong.

use std::time::Duration;

use uuid::Uuid;

use super::take::{STORE_TIMEOUT, within};
use super::{Destination, Settings};
use backup::cutoff;
use backup::history::{Changes, Head, PAGE, ShownTimeline, Timelines};
use backup::stores::{Store, StoreError};
use backup::{Conflict, Rotator, Rules, StoreMetadata};
use backup::{Ownership, RemovalScope, Writer};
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

/// What a writer concludes from a [`StoreMetadata`].
pub(super) struct StoreStanding {
    pub(super) metadata: StoreMetadata,
    pub(super) changes: Changes,
    pub(super) timelines: Timelines,
    pub(super) ownership: Ownership,
    /// The explicit settings, and the store's recorded rules in place of defaults. They keep at least what the owner's keep.
    pub(super) rules: Rules,
    /// Whose files the rotation may remove. Beside the servers, a snapshot agent spares what they spare.
    pub(super) rotator: Rotator,
    /// Whether the writer, or the owner beside which it writes, uploads changes.
    pub(super) gets_changes: bool,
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
pub(super) fn log_new(store: &Store, before: &[String], alarms: &[String]) {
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
        reach: Reach,
    ) -> Result<Self, StoreError> {
        super::retired::learn(settings, &metadata);
        let before =
            Ownership::new(&metadata, &metadata.timelines(&Changes::default()), Some(writer));
        let is_single = settings.interval.is_zero();
        let recorded = if is_single { before.rules_of_single_runs() } else { before.rules() };
        let mut rules = configured_rules(settings, place).over(recorded, place.defaulted);
        let mut rotator = settings.rotator();
        let mut gets_changes = settings.continuous.is_some();
        let of_servers = before.rules_of_servers(&metadata).filter(|_| rotator != Rotator::Servers);
        if of_servers.is_some() {
            rotator = Rotator::Servers;
        }
        let of_daemon = before.rules().filter(|rules| is_single && !rules.interval.is_zero());
        for owners in of_servers.into_iter().chain(of_daemon) {
            rules = rules.at_least(owners);
            gets_changes |= owners.continuous_retain.is_some();
        }
        let (since, head) = match reach {
            Reach::Latest => (u64::MAX, PAGE),
            Reach::Retention(id) if rules.retention.keeps_all() => (id, PAGE),
            Reach::Retention(id) => {
                let retain = rules.continuous_retain.unwrap_or(Duration::MAX);
                (cutoff(&metadata.snapshots, retain).min(id), EXPIRING_MAX)
            }
        };
        let changes = metadata.changes_since(&place.store, since, head).await?;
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
        ownership.set_settings(rules, recipients, is_single);
        if !is_single {
            ownership.set_rotated_by_servers(rotator == Rotator::Servers);
        }
        Ok(Self { metadata, changes, timelines, ownership, rules, rotator, gets_changes })
    }

    pub(super) fn removal_scope(&self) -> RemovalScope {
        self.ownership.removal_scope(&self.metadata.snapshots, self.rules)
    }

    /// Appends an owner record if the store's is outdated. Returns the alarm if that fails.
    pub(super) async fn record(&self, place: &Destination, random: u64) -> Option<String> {
        let append = self.metadata.append(&place.store, &self.ownership, random);
        let error = within(STORE_TIMEOUT, append).await.err()?;
        Some(format!("its owner and rules can't be recorded: {error}"))
    }
}

/// Returns the alarm for a destination that can't be listed.
pub(super) fn unlisted_alarm(error: &StoreError) -> String {
    format!("it can't be listed, so what it can restore is unknown and nothing is removed: {error}")
}

/// Returns the alarm for a destination whose owner record or newest note can't be read.
pub(super) fn unreadable_alarm(conflict: &Conflict) -> String {
    format!("{conflict}; nothing is removed")
}

/// Returns the alarm if the latest point of a destination is refused, or is another cluster's. `own` is this one's timeline.
pub(super) fn latest_alarm(
    settings: &Settings,
    place: &Destination,
    timelines: &Timelines,
    own: Option<Uuid>,
) -> Option<String> {
    // Until this cluster has a base, which is due then, nothing links it to the others.
    let based = own.and_then(|it| timelines.get(it)).filter(|it| it.newest_base().is_some());
    let conflict = match &timelines.conflict {
        Some(unreadable @ Conflict::Unreadable { .. }) => {
            return Some(unreadable_alarm(unreadable));
        }
        Some(_) if own.is_some() && based.is_none() => return None,
        Some(heads @ Conflict::Heads(_)) => heads.clone(),
        None => {
            let own = based?;
            let Some(latest) = timelines.latest_timeline() else {
                let name = timelines.latest_snapshot?;
                return Some(format!(
                    "its latest point is {name}, which was saved without history; give any other cluster a store of its own"
                ));
            };
            let heads = [latest, own].map(|it| Head::of(it, 0));
            (latest.branch != own.branch).then(|| Conflict::Heads(heads.to_vec()))?
        }
    };
    Some(conflict.explain(|head| {
        let id = ShownTimeline(head.timeline);
        if Some(head.timeline) == own {
            // Its last write would change the text, and each new text is a write.
            let (contents, command) = (head.contents(), release_command(settings, head));
            return format!(
                "timeline {id}: this cluster, up to now; {contents}\n  To keep it, stop any other writer and run: {command}"
            );
        }
        let base = timelines.get(head.timeline).and_then(|it| it.newest_base());
        let identity =
            if base.is_some_and(|it| it.name.encrypted) { " -identity=recovery.key" } else { "" };
        format!(
            "{head}\n  To restore it here, run: consul snapshot restore -at=latest -timeline={id}{identity} {}",
            place.arguments
        )
    }))
}

/// Returns the command that chooses a head in all destinations.
fn release_command(settings: &Settings, head: &Head) -> String {
    let owner = head.branch.map(|it| format!("-owner={it} ")).unwrap_or_default();
    let command =
        format!("consul snapshot release {owner}-timeline={} ", ShownTimeline(head.timeline));
    let stores = Vec::from_iter(settings.destinations.iter().map(|it| it.arguments.as_str()));
    // A flag, such as a region, would apply to all stores of a command.
    let has_flags = stores.iter().any(|it| it.starts_with('-'));
    let separator = if has_flags { format!(" && {command}") } else { " ".to_owned() };
    format!("{command}{}", stores.join(&separator))
}
