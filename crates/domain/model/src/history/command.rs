//! The commands that configure and purge history, and those that return objects to earlier versions.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Image, Kind, Left, Point, Purge, RestoreUndone, Restored, UndoRestore};
use crate::{Index, Text};

/// The maximum number of excluded prefixes.
pub const EXCLUDED_PREFIXES_MAX: usize = 64;

/// A command about history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryOp {
    /// Enables, changes or disables history. Returns [`CommandResponse::Applied`](crate::CommandResponse::Applied) with
    /// whether history is enabled afterwards.
    Configure(Configure),
    /// Removes images from all journals. Returns [`CommandResponse::Applied`](crate::CommandResponse::Applied), with
    /// `false` while history is disabled.
    Purge(Purge),
    /// Writes earlier versions. Only the leader proposes it, for a [`RevertRequest`]. The last part returns
    /// [`CommandResponse::Reverted`](crate::CommandResponse::Reverted), the others nothing.
    Revert(Revert),
    /// Starts the timeline with this id after a recovery. It follows the current one up to its last record, which one that
    /// [`Configure::new_timeline`] starts can't claim. Only the leader proposes it.
    Recover(Uuid),
    /// Takes a whole restore back. Only the leader proposes it. Returns
    /// [`CommandResponse::Restored`](crate::CommandResponse::Restored).
    UndoRestore(UndoRestore),
    /// Drops the states that the restores up to this index have replaced. Only the leader proposes it.
    ForgetRestores(Index),
    /// Ends the report of the [`Loss`](super::Loss) at this index, or of all.
    Acknowledge(Option<Index>),
    /// Like [`Command::BackupSet`](crate::Command::BackupSet), with a record. Only the leader proposes it.
    SetBackup(crate::backup::Settings),
    /// Records that a client has got the snapshot of this index.
    Exported(Index),
    /// Drops only the state that the restore at this index has replaced. Only the leader proposes it.
    ForgetRestore(Index),
}

/// A change of the settings of history. What it leaves out stays as it is.
///
/// Enabling, other exclusions and `new_timeline` each start a timeline.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Configure {
    /// Whether history is recorded. Disabling it erases all journals, and forgets the exclusions.
    pub enabled: Option<bool>,
    /// The prefixes of the keys that are not recorded.
    pub exclude_prefixes: Option<Vec<Text>>,
    /// Whether to start a timeline with [`Origin::Diverged`](super::Origin::Diverged).
    pub new_timeline: bool,
    /// The id of the timeline that it starts, if it does; set by the leader.
    pub timeline: Uuid,
    /// Whether the first leader of a new cluster proposes it; set by the leader.
    pub is_bootstrap: bool,
}

/// Why earlier versions are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RevertCause {
    /// One record is reversed, or those of one author.
    Undo,
    /// Keys return to a point.
    Revert,
}

/// Rows that are written together or not at all. Rows that exceed a log entry are sent in parts, in one leader's term.
///
/// The first part of another revert with several parts discards an incomplete one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revert {
    /// The id that its parts share.
    pub id: Uuid,
    /// The part's number, counted from 0 without gaps.
    pub sequence: u32,
    /// Whether this part completes it, so that the rows of all parts are written.
    pub is_last: bool,
    /// The cause, which names the record's operation.
    pub cause: RevertCause,
    /// The timeline in which the leader has computed the rows. In another one nothing is written.
    pub timeline: Uuid,
    /// The rows, sorted by kind over all parts.
    pub rows: Vec<RowWrite>,
    /// Whether any part has a row of the catalog. A server of level 5 would refuse that row and diverge; this field makes
    /// it stop at the entry instead.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub writes_catalog: bool,
    /// Whether a row that would end a session counts as changed. A session can begin after the leader has computed the
    /// rows, and changes neither its node nor its checks. Only set together with `writes_catalog`.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub spares_sessions: bool,
}

/// The write or deletion of one object of a kind that [can be undone](Kind::can_undo).
///
/// It gets the index of the revert. Of a key only value and flags are written, so its lock stays as it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowWrite {
    /// The object's kind.
    #[serde(rename = "0")]
    pub kind: Kind,
    /// The object's name.
    #[serde(rename = "1")]
    pub name: Text,
    /// The modify index that the object must have; `None` if it must not exist.
    #[serde(rename = "2")]
    pub expected: Option<Index>,
    /// The version to write; `None` deletes the object.
    #[serde(rename = "3")]
    pub image: Option<Image>,
}

/// A client's request for an undo or a revert, in the form of level 5. [`UndoRequest`](super::UndoRequest) has more.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevertRequest {
    /// What to reverse.
    pub target: RevertTarget,
    /// Whether to change nothing, and to report what would change.
    pub dry_run: bool,
}

/// What a [`RevertRequest`] reverses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RevertTarget {
    /// The changes of one record.
    Record {
        /// The record's index.
        index: Index,
        /// Whether the keys of sessions are written, deleted tokens revived, and later changes overwritten.
        force: bool,
    },
    /// All changes of keys after a point.
    Keys {
        /// The key, or the prefix.
        key: Text,
        /// Whether `key` is a prefix.
        recurse: bool,
        /// The point to return to.
        at: Point,
        /// Whether keys that were created since are kept.
        merge: bool,
    },
}

/// What an undo or a revert has changed, or would change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Reverted {
    /// The index of its record; 0 for a dry run, and if nothing had to change.
    pub index: Index,
    /// The number of objects that it creates.
    pub created: u64,
    /// The number of objects that it overwrites.
    pub changed: u64,
    /// The number of objects that it deletes.
    pub deleted: u64,
    /// The number of objects that don't return to their earlier version.
    pub skipped: u64,
    /// For a dry run, the first [`Reverted::OBJECTS_MAX`] objects.
    pub objects: Vec<(super::Action, Kind, Text)>,
    /// The skipped objects, as far as they fit into [`Reverted::LEFT_BYTES_MAX`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left: Vec<Left>,
    /// Set if a whole restore is undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreUndone>,
    /// For a dry run, the tokens that become valid again, with the first [`Reverted::OBJECTS_MAX`] accessors.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub returning_tokens: crate::ChangedNames,
    /// For a dry run, a hash of the versions that it would overwrite or delete, and of the objects that it would create.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<u64>,
}

impl Reverted {
    /// The number of objects that a dry run or a conflict names.
    pub const OBJECTS_MAX: usize = 100;
    /// The size of the list of skipped objects. Each counts for its name and 64 bytes.
    pub const LEFT_BYTES_MAX: usize = 1 << 20;

    /// Returns the index of a restore, and its numbers over all kinds.
    pub fn of(restored: &Restored) -> Self {
        let all = || restored.changes.iter();
        Self {
            index: restored.index,
            created: all().map(|it| it.added).sum(),
            changed: all().map(|it| it.changed).sum(),
            deleted: all().map(|it| it.removed).sum(),
            ..Self::default()
        }
    }
}
