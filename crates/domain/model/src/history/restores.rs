//! What a restore leaves behind: the state that it has replaced, for an undo, and the notice of a large loss.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Kind;
use crate::{AclToken, Index, TokenId};

/// What the leader has decided about a restore into a cluster that may have data.
///
/// With it, a restore gives changed keys its own index, frees the locks that holders lose, and notes a large loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RestoreTerms {
    /// The leader's wall clock, in milliseconds since 1970.
    pub time_ms: u64,
    /// The estimated size of the replaced state, if it is to be kept.
    pub kept_bytes: Option<u64>,
    /// The states that restores up to this index have replaced are dropped, which makes room. Only release 0.7.0 sets it.
    pub forgets_upto: Index,
    /// With it, the living sessions stay. Without it, as in the entries of release 0.7.0, the sessions are those of the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locks: Option<LockRule>,
    /// Whether a [`Loss`] stays noted while its state is kept. Otherwise the restore ends those that are older than a day.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub keeps_losses: bool,
}

/// What a restore needs to know to decide about sessions and their keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LockRule {
    /// Whether the snapshot is this cluster's own. A lock in it that is free now has then been given up.
    pub is_own_snapshot: bool,
    /// Whether the operator has named each key, so that a held one gets the snapshot's value.
    pub writes_held_keys: bool,
}

/// The numbers of the keys that a restore doesn't take from its snapshot, because they belong to sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SessionKeys {
    /// The keys that stay as they are, because living sessions hold them.
    pub held: u64,
    /// The keys that are left out, because they were to be deleted with a holder that doesn't get them back.
    pub ended: u64,
}

/// Restores the state that an earlier restore has replaced.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct UndoRestore {
    /// The id of the timeline that it starts.
    pub id: Uuid,
    /// The index of the earlier restore.
    pub index: Index,
    /// The secrets of the tokens to leave out.
    pub omitted_tokens: Vec<TokenId>,
    /// A token to add.
    pub added_token: Option<AclToken>,
    /// The terms of this restore.
    pub terms: RestoreTerms,
    /// See [`UndoRequest::fingerprint`](super::UndoRequest::fingerprint).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<u64>,
}

/// What a restore has done to a cluster with data.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Restored {
    /// Its index; 0 for a dry run.
    pub index: Index,
    /// The kinds of objects that it has changed.
    pub changes: Vec<KindChanges>,
    /// Whether `consul history undo` takes it back.
    pub can_undo: bool,
    /// The keys of sessions that it has treated apart.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub session_keys: SessionKeys,
}

/// The numbers of the objects of one kind that a restore has changed, apart from their indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KindChanges {
    /// The kind.
    pub kind: Kind,
    /// The objects that exist only afterwards.
    pub added: u64,
    /// The objects whose contents differ.
    pub changed: u64,
    /// The objects that existed only before.
    pub removed: u64,
    /// All objects that existed before.
    pub before: u64,
}

/// The part of the response to an undo that only that of a whole restore has.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RestoreUndone {
    /// The number of writes since the restore, which are discarded.
    pub later_writes: u64,
    /// What doesn't return, such as deleted tokens and purged versions.
    pub warnings: Vec<String>,
    /// Whether the undo can be undone.
    pub can_undo: bool,
    /// The keys of sessions that it has treated apart.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub session_keys: SessionKeys,
}

/// A restore whose replaced state is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KeptRestore {
    /// Its index.
    pub index: Index,
    /// Its time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The estimated size of the kept state.
    pub bytes: u64,
    /// The number of clients' writes since, which an undo discards.
    pub later_writes: u64,
}

impl KeptRestore {
    /// The most states that are kept.
    pub const COUNT_MAX: usize = 16;
}

/// A restore that has removed more than half, and at least 100, of the keys, services or tokens.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Loss {
    /// The index of the restore.
    pub index: Index,
    /// Its time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The kinds that it has hit.
    pub changes: Vec<KindChanges>,
    /// Whether `consul history undo` takes it back.
    pub can_undo: bool,
}

impl Loss {
    /// For how long it is critical, in milliseconds. Afterwards it is reported only while the state before it is kept.
    const SHOWN_MS: u64 = 24 * 60 * 60 * 1000;

    /// The fewest removed objects of a kind.
    const REMOVED_MIN: u64 = 100;

    /// Returns the loss of a restore at this time, if it is one.
    pub fn of(restored: &Restored, time_ms: u64) -> Option<Self> {
        let is_large = |it: &KindChanges| {
            matches!(it.kind, Kind::Kv | Kind::Service | Kind::Token)
                && it.removed >= Self::REMOVED_MIN
                && it.removed > it.before / 2
        };
        let changes = Vec::from_iter(restored.changes.iter().copied().filter(is_large));
        let Restored { index, can_undo, .. } = *restored;
        (!changes.is_empty()).then_some(Self { index, time_ms, changes, can_undo })
    }

    /// Returns whether it is still critical at this time.
    pub fn is_recent(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.time_ms) < Self::SHOWN_MS
    }

    /// Says what was lost.
    pub fn message(&self) -> String {
        let lost =
            |it: &KindChanges| format!("{} of {} {}", it.removed, it.before, it.kind.plural());
        let lost = Vec::from_iter(self.changes.iter().map(lost)).join(", ");
        format!("the restore at index {} has removed {lost}", self.index)
    }

    /// Says what to do. It ends with a command.
    pub fn remedy(&self) -> String {
        let way_back = if self.can_undo {
            format!("take it back with: consul history undo {}", self.index)
        } else {
            "bring back an earlier backup with: consul snapshot restore STORE NAME".to_owned()
        };
        format!("If that was meant, run `consul status -acknowledge`. Otherwise {way_back}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_is_more_than_half_and_at_least_100_and_is_shown_for_a_day() {
        for (kind, removed, before, is_loss) in [
            (Kind::Kv, 100, 199, true),
            (Kind::Kv, 100, 200, false),
            (Kind::Kv, 99, 99, false),
            (Kind::Service, 101, 201, true),
            (Kind::Token, 100, 100, true),
            (Kind::Session, 500, 500, false),
        ] {
            let changes = vec![KindChanges { kind, added: 1000, changed: 0, removed, before }];
            let loss =
                Loss::of(&Restored { index: 7, changes, can_undo: true, ..Restored::default() }, 5);
            assert_eq!(loss.is_some(), is_loss, "{kind:?}: {removed} of {before}");
            assert!(loss.is_none_or(|it| it.is_recent(86_400_004) && !it.is_recent(86_400_005)));
        }
    }
}
