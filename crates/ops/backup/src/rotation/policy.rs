//! Which rules apply to a rotation.
//!
//! A writer's settings are only a part of that. The store's recorded rules take the place of defaults, and a writer never
//! shortens the rules of a daemon or of the servers beside which it saves.

use std::time::Duration;

use crate::aging::cutoff;
use crate::history::{Changes, PAGE};
use crate::stores::{Store, StoreError};
use crate::{Defaulted, Listed, Name, Ownership, Rotator, Rules, StoreMetadata, Writer};

/// How many of the oldest change objects one rotation lists for their expiry. Merging leaves one for each snapshot.
const EXPIRING_MAX: usize = 10 * PAGE;

/// How a store is rotated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// What is kept.
    pub rules: Rules,
    /// Whose files may be removed.
    pub rotator: Rotator,
    /// Whether the writer, or the owner beside which it saves, uploads changes.
    pub gets_changes: bool,
}

fn ownership(metadata: &StoreMetadata, writer: Writer) -> Ownership {
    Ownership::new(metadata, &metadata.timelines(&Changes::default()), Some(writer))
}

impl Policy {
    /// Returns the policy of a writer with these settings. `defaulted` says which of them no operator has set.
    pub fn of_writer(
        metadata: &StoreMetadata,
        writer: Writer,
        configured: Rules,
        defaulted: Defaulted,
        rotator: Rotator,
    ) -> Self {
        let ownership = ownership(metadata, writer);
        let is_single_run = configured.interval.is_zero();
        let recorded =
            if is_single_run { ownership.rules_of_single_runs() } else { ownership.rules() };
        let mut policy = Self {
            rules: configured.over(recorded, defaulted),
            rotator,
            gets_changes: configured.continuous_retain.is_some(),
        };
        if rotator == Rotator::SnapshotAgent
            && let Some(servers_rules) = ownership.rules_of_servers(metadata)
        {
            policy.rotator = Rotator::Servers;
            policy.keep_at_least(servers_rules);
        }
        if is_single_run
            && let Some(recorded) = ownership.rules()
            && !recorded.interval.is_zero()
        {
            policy.keep_at_least(recorded);
        }
        policy
    }

    /// Returns the newest rules that the store has recorded. New ones reach the owner record before the next note.
    pub fn noted_rules(metadata: &StoreMetadata) -> Option<Rules> {
        let in_note =
            |snapshot: &Listed| Some((snapshot.stored.name.id, snapshot.note.present()?.rules?));
        let noted = metadata.snapshots.iter().rev().find_map(in_note);
        if let Some(record) = metadata.record()
            && let Some(recorded) = record.owner().and_then(|owner| owner.rules)
            && noted.is_none_or(|(id, _)| id <= record.snapshot)
        {
            return Some(recorded);
        }
        noted.map(|(_, rules)| rules)
    }

    /// Returns the policy by which the writer of the snapshot `saved` rotates, given its `rules`.
    pub(super) fn recorded(metadata: &StoreMetadata, saved: Name, rules: Rules) -> Self {
        let ownership = ownership(metadata, Writer::Saved(saved));
        // Release 0.7.0 doesn't record who rotates, but only a snapshot agent gives the cluster an identity.
        let newest_note = metadata.snapshots.iter().rev().find_map(|listed| listed.note.present());
        let is_noted_by_servers =
            newest_note.is_some_and(|note| note.cluster.is_none() && note.history.is_some());
        let is_rotated_by_servers = ownership.is_rotated_by_servers()
            || ownership.rules_of_servers(metadata).is_some()
            || is_noted_by_servers;
        Self {
            rules,
            rotator: if is_rotated_by_servers { Rotator::Servers } else { Rotator::SnapshotAgent },
            gets_changes: rules.continuous_retain.is_some() && !ownership.has_stopped_changes(),
        }
    }

    fn keep_at_least(&mut self, theirs: Rules) {
        self.rules = self.rules.at_least(theirs);
        self.gets_changes |= theirs.continuous_retain.is_some();
    }

    /// Lists the change objects that the rotation after the snapshot `saved` needs.
    ///
    /// Those are the oldest, which may have expired, and all from the last base before the period, or before `saved`.
    /// A bucket that forbids deletes has ever more in between, which are left out.
    ///
    /// # Errors
    /// If the store can't be listed.
    pub async fn list_changes(
        &self,
        store: &Store,
        metadata: &StoreMetadata,
        saved: Name,
    ) -> Result<Changes, StoreError> {
        if self.rules.retention.keeps_all() {
            return metadata.changes_since(store, saved.id, PAGE).await;
        }
        let period = self.rules.continuous_retain.unwrap_or(Duration::MAX);
        let first_id = cutoff(&metadata.snapshots, period).min(saved.id);
        metadata.changes_since(store, first_id, EXPIRING_MAX).await
    }
}
