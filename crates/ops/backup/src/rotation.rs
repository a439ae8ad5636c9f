//! The plan of a rotation: what stays in a store, what goes, and why.
//!
//! The plan is a pure function of one listing. The uploader executes it, and `consul snapshot list` and
//! `consul snapshot configure -dry-run` print it, so they can't disagree.
//!
//! It is made in two steps. This module sets aside the snapshots that the writer must not judge. `needs` then applies the rules
//! to the others.

mod needs;
mod policy;
mod reason;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use self::needs::{Needs, OwnObjects};
pub use self::policy::Policy;
pub use self::reason::Reason;
use crate::history::{ChangeName, Changes};
use crate::stores::{Store, StoreError, StoredSnapshot};
use crate::{Conflict, Hold, HoldReason, Listed, Name, NoteState, Ownership, RemovalScope};
use crate::{
    Defaulted, Depth, Rotator, Rules, StoreMetadata, Writer, elapsed_after, holds_to_record,
};

/// What a rotation knows of a store.
#[derive(Debug, Clone, Copy)]
pub struct Survey<'a> {
    /// The snapshots with their notes, and the owner record.
    pub metadata: &'a StoreMetadata,
    /// The change objects, as [`Policy::list_changes`] gives them.
    pub changes: &'a Changes,
    /// The files without a note that were read, and from which nothing can be restored.
    pub damaged: &'a [Name],
}

/// What stays in a store, and what goes. Each snapshot is either kept or expired.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rotation {
    /// The snapshots that stay, each with the strongest reason.
    pub kept: BTreeMap<Name, Reason>,
    /// The snapshots that go, oldest first.
    pub expired_snapshots: Vec<Name>,
    /// The change objects that go, by name.
    pub expired_changes: Vec<ChangeName>,
    /// The holds that their notes must record before anything goes, since the snapshots that show a loss may be among the expired.
    pub holds_to_record: BTreeMap<Name, Hold>,
    /// The snapshots without a note whose content may show a loss, oldest first. The uploader reads them, and plans again.
    pub unexamined: Vec<Name>,
}

impl Rotation {
    /// Plans the rotation by the writer of the snapshot `saved`.
    ///
    /// # Errors
    /// The conflict, if the store has one. Nothing may be removed then.
    pub fn plan(survey: Survey<'_>, policy: Policy, saved: Name) -> Result<Self, Conflict> {
        let Survey { metadata, changes, damaged } = survey;
        let timelines = metadata.timelines(changes);
        if let Some(conflict) = timelines.conflict {
            return Err(conflict);
        }
        let ownership = Ownership::new(metadata, &timelines, Some(Writer::Saved(saved)));
        let scope = ownership.removal_scope(&metadata.snapshots, policy.rules);
        let OwnSnapshots { listed, damaged, set_aside } =
            OwnSnapshots::select(&metadata.snapshots, damaged, policy, saved, &scope);

        let own = OwnObjects {
            listed: &listed,
            damaged: &damaged,
            changes: &changes.objects,
            gets_changes: policy.gets_changes,
        };
        let mut rotation = Self::of_own(own, policy, &scope);
        rotation.kept.extend(set_aside);

        // A note that wasn't read may be that of the oldest base, of any cluster.
        let has_unread_notes = metadata.is_partial || !timelines.unreadable.is_empty();
        if has_unread_notes {
            rotation.expired_changes.clear();
        }
        Ok(rotation)
    }

    /// Lists the changes of a store, and plans the rotation that its owner would run now by these rules.
    ///
    /// # Errors
    /// If the changes can't be listed.
    pub async fn by_the_owner(
        store: &Store,
        metadata: &StoreMetadata,
        rules: Rules,
    ) -> Result<Self, StoreError> {
        let Some(saved) = owners_snapshot(metadata) else { return Ok(Self::default()) };
        let policy = Policy::recorded(metadata, saved, rules);
        let changes = match policy.list_changes(store, metadata, saved).await {
            Ok(changes) => changes,
            // The bucket policy of a snapshot agent without a continuous backup may cover only its snapshots.
            Err(StoreError::AccessDenied { .. }) if rules.continuous_retain.is_none() => {
                Changes::default()
            }
            Err(error) => return Err(error),
        };
        let survey = Survey { metadata, changes: &changes, damaged: &[] };
        if let Ok(rotation) = Self::plan(survey, policy, saved) {
            return Ok(rotation);
        }
        let names = metadata.snapshots.iter().map(|snapshot| snapshot.stored.name);
        Ok(Self { kept: names.map(|name| (name, Reason::Conflict)).collect(), ..Self::default() })
    }

    /// Lists a store, and plans the rotation that servers with these settings would run after a snapshot at `now_ns`, in
    /// nanoseconds since 1970.
    ///
    /// # Errors
    /// If the store can't be listed, or has a conflict.
    pub async fn after_next_snapshot(
        store: &Store,
        configured: Rules,
        defaulted: Defaulted,
        now_ns: u64,
    ) -> Result<Self, StoreError> {
        let mut metadata = StoreMetadata::read(store, Depth::All).await?;
        let Some(mut saved) = owners_snapshot(&metadata) else { return Ok(Self::default()) };
        let writer = Writer::Saved(saved);
        let policy = Policy::of_writer(&metadata, writer, configured, defaulted, Rotator::Servers);
        let changes = policy.list_changes(store, &metadata, saved).await?;

        if let Some(next) = next_snapshot(&metadata, &changes, saved, policy, now_ns) {
            saved = next.stored.name;
            metadata.insert(next);
        }
        let survey = Survey { metadata: &metadata, changes: &changes, damaged: &[] };
        Self::plan(survey, policy, saved).map_err(|conflict| {
            StoreError::failed("nothing is removed until this is resolved", conflict)
        })
    }

    /// Returns the snapshots that wait for an operator.
    pub fn holds(&self) -> BTreeMap<Name, HoldReason> {
        let mut holds = BTreeMap::new();
        for (name, reason) in &self.kept {
            if let Reason::Held(why) = reason {
                holds.insert(*name, *why);
            }
        }
        holds
    }

    /// Applies the rules to the writer's own objects.
    fn of_own(own: OwnObjects<'_>, policy: Policy, scope: &RemovalScope) -> Self {
        let names = own.snapshot_names();
        if own.listed.is_empty() || policy.rules.retention.keeps_all() {
            let kept = names.into_iter().map(|name| (name, Reason::Everything)).collect();
            return Self { kept, ..Self::default() };
        }
        let needs = Needs::new(own, policy.rules);

        let mut kept: BTreeMap<Name, Reason> =
            scope.spared.iter().map(|name| (*name, Reason::Predecessor)).collect();
        kept.extend(needs.kept_snapshots());
        let expired_snapshots: Vec<Name> =
            names.into_iter().filter(|name| !kept.contains_key(name)).collect();

        let mut expired_changes = needs.needless_changes(&expired_snapshots);
        expired_changes.retain(|name| scope.covers(name.timeline));

        let unexamined = own.listed.iter().filter(|snapshot| {
            // The uploader has no key to read an encrypted one.
            snapshot.note.present().is_none() && !snapshot.stored.name.encrypted
        });
        Self {
            kept,
            expired_snapshots,
            expired_changes,
            holds_to_record: unrecorded_holds(own.listed),
            unexamined: unexamined.map(|snapshot| snapshot.stored.name).collect(),
        }
    }
}

/// The snapshots of a store, sorted into those that the writer's rules judge and the others.
#[derive(Default)]
struct OwnSnapshots {
    /// The writer's snapshots, oldest first.
    listed: Vec<Listed>,
    /// The writer's files from which nothing can be restored.
    damaged: Vec<Name>,
    /// The snapshots that stay whatever the rules say.
    set_aside: BTreeMap<Name, Reason>,
}

impl OwnSnapshots {
    fn select(
        snapshots: &[Listed],
        damaged: &[Name],
        policy: Policy,
        saved: Name,
        scope: &RemovalScope,
    ) -> Self {
        let mut own = Self::default();
        // Any snapshot can be the reason to hold older ones. So none before an unreadable note is judged.
        let mut is_behind_unreadable = false;
        for snapshot in snapshots.iter().rev() {
            let name = snapshot.stored.name;
            let is_rotated = name == saved || snapshot.is_rotated_by(policy.rotator);
            if name > saved || !is_rotated || scope.foreign.contains(&name) {
                own.set_aside.insert(name, Reason::Foreign);
                continue;
            }
            is_behind_unreadable |= matches!(snapshot.note, NoteState::Unreadable(_));
            if is_behind_unreadable {
                own.set_aside.insert(name, Reason::Unreadable);
            } else if damaged.contains(&name) {
                own.damaged.push(name);
            } else {
                let note = match snapshot.note.present() {
                    Some(note) => NoteState::Present(Box::new(note.clone())),
                    None => NoteState::Missing,
                };
                own.listed.push(Listed { stored: snapshot.stored, note });
            }
        }
        own.listed.reverse();
        own
    }
}

/// Returns the holds that the notes don't show yet.
fn unrecorded_holds(listed: &[Listed]) -> BTreeMap<Name, Hold> {
    let mut holds = holds_to_record(listed);
    for snapshot in listed {
        let Some(note) = snapshot.note.present() else { continue };
        let Some(&hold) = holds.get(&snapshot.stored.name) else { continue };
        let is_recorded = note.hold == Some(hold) || matches!(note.hold, Some(Hold::Held(_)));
        // The note shows that by its identity. It stays as it is, since the other cluster's agent may be rotating it.
        let names_other_cluster =
            hold == Hold::Held(HoldReason::OtherCluster) && note.cluster.is_some();
        if is_recorded || names_other_cluster {
            holds.remove(&snapshot.stored.name);
        }
    }
    holds
}

/// Returns the newest snapshot on the way to the latest point. During a conflict that is in doubt, and any one will do.
fn owners_snapshot(metadata: &StoreMetadata) -> Option<Name> {
    let newest = metadata.snapshots.last()?.stored.name;
    Some(metadata.timelines(&Changes::default()).latest_snapshot.unwrap_or(newest))
}

/// Returns the snapshot that would be saved now if it had the content of `newest`; `None` if that has no note.
fn next_snapshot(
    metadata: &StoreMetadata,
    changes: &Changes,
    newest: Name,
    policy: Policy,
    now_ns: u64,
) -> Option<Listed> {
    let newest = metadata.get(newest)?;
    let mut note = newest.note.present()?.clone();
    let id = now_ns.max(newest.stored.name.id.checked_add(1)?);
    let stored = StoredSnapshot {
        name: Name { id, ..newest.stored.name },
        modified_at: UNIX_EPOCH + Duration::from_nanos(now_ns),
        ..newest.stored
    };
    note.elapsed = Some(elapsed_after(newest, &stored, policy.rules.interval));
    note.hold = None;
    if let Some(place) = &mut note.history
        && let Some(summary) = &mut note.summary
    {
        let index = metadata.timelines(changes).get(place.timeline)?.last_index();
        place.record.index = index;
        summary.index = index;
    }
    Some(Listed { stored, note: NoteState::Present(Box::new(note)) })
}
