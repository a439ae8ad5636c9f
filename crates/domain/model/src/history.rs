//! History: the rows that each log entry has changed, with time and author.
//!
//! [`Record`] is what servers keep and what backups store. The other files have the commands that configure, purge and
//! revert, and the requests that read.

mod command;
mod read;
mod record;
mod restores;
mod shown;
mod shown_point;
mod undo;

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Index, Text};

pub use command::{
    Configure, EXCLUDED_PREFIXES_MAX, HistoryOp, Revert, RevertCause, RevertRequest, RevertTarget,
    Reverted, RowWrite,
};
pub use read::{
    Archive, ArchivePosition, Author, Change, ChangeFilter, Changes, Cursor, CutShort, Export, Gap,
    HistoryChanges, HistoryExport, HistoryKeyCount, HistoryKv, HistoryStatus, KeyCount, Missing,
    MissingReason, Point, Position, Refusal, Status, Withheld,
};
pub use record::{Action, Image, Kind, Record, RecordId, RowChange, Slot, Stamp};
pub use restores::{
    KeptRestore, KindChanges, LockRule, Loss, RestoreTerms, RestoreUndone, Restored, SessionKeys,
    UndoRestore,
};
pub use shown::ShownImage;
pub use shown_point::{ShownPoint, ShownTime, ShownTimeline};
pub use undo::{Left, LeftReason, RestoreChoices, UndoRequest, UndoScope};

/// The number of purges that the state remembers for servers that were absent.
pub const PURGES_KEPT: usize = 1000;

/// What started a timeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// The first leader of a new cluster.
    Bootstrap,
    /// An operator enabled history, or changed its exclusions.
    Enable,
    /// A full restore.
    Restore,
    /// The cluster has lost the end of its log, and uses those indexes again.
    Diverged,
}

impl Origin {
    /// All origins.
    pub const ALL: [Self; 4] = [Self::Bootstrap, Self::Enable, Self::Restore, Self::Diverged];

    /// Returns its name in the API and in backups.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bootstrap => "bootstrap",
            Self::Enable => "enable",
            Self::Restore => "restore",
            Self::Diverged => "diverged",
        }
    }

    /// Returns the origin with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|origin| origin.name() == name)
    }
}

/// A range of indexes in which each state follows from the one before by a record.
///
/// Indexes repeat after a cluster is rebuilt, so an index names a state only together with its timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    /// A random id.
    pub id: Uuid,
    /// What started it.
    pub origin: Origin,
    /// The index of its first record, which has this timeline as its only change.
    pub first_index: Index,
    /// The prefixes of the keys that are not recorded, sorted.
    pub exclude_prefixes: Vec<Text>,
}

impl Timeline {
    /// Returns whether changes of this key are not recorded.
    pub fn excludes(&self, key: &[u8]) -> bool {
        self.exclude_prefixes.iter().any(|prefix| key.starts_with(prefix))
    }
}

/// The last record that a cluster has of a timeline. A later timeline *follows* it. Its text is `TIMELINE:INDEX`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelineEnd {
    /// The timeline's id.
    pub timeline: Uuid,
    /// The record's index; 0 if that is unknown.
    pub index: Index,
}

impl TimelineEnd {
    /// The most ends that a cluster of release 0.7.0 remembers.
    pub const KEPT: usize = 16;

    /// The most ends that a cluster remembers. Each takes up to 64 of the 65,536 bytes of a snapshot's note.
    pub const KEPT_MAX: usize = 256;

    /// Parses its text.
    pub fn parse(text: &str) -> Option<Self> {
        let (timeline, index) = text.split_once(':')?;
        Some(Self { timeline: timeline.parse().ok()?, index: index.parse().ok()? })
    }

    /// Returns the id for the timeline of a recovery whose log ends here. Its first half is that of `random`.
    ///
    /// A recovered log may have other records than a backup under the same indexes, so the backup must compare them. The id
    /// records where that is needed. Unlike the journal, it stays in the ends that every later state names.
    pub fn recovery_id(self, random: Uuid) -> Uuid {
        let (high, low) = self.timeline.as_u64_pair();
        Uuid::from_u64_pair(random.as_u64_pair().0, !(high ^ low ^ self.index))
    }

    /// Returns whether a timeline began with the recovery of a log that ends here; see [`Self::recovery_id`].
    pub fn is_recovered_by(self, timeline: Uuid) -> bool {
        self.recovery_id(timeline) == timeline
    }
}

impl std::fmt::Display for TimelineEnd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.timeline, self.index)
    }
}

/// The removal of the images of some objects, except the versions that were current at its index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purge {
    /// The index of its log entry; set when it is applied. Records up to this index are affected.
    pub index: Index,
    /// The kind of the objects.
    pub kind: Kind,
    /// The name of the object, or the prefix of the names.
    pub name: Text,
    /// Whether `name` is a prefix.
    pub is_prefix: bool,
}

impl Purge {
    /// Returns whether it names this object.
    pub fn matches(&self, kind: Kind, name: &[u8]) -> bool {
        let (name, own) = (kind.normalize(name), kind.normalize(&self.name));
        kind == self.kind && if self.is_prefix { name.starts_with(&own) } else { name == own }
    }
}

/// The replicated state of history while it is enabled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryState {
    /// The index at which history was enabled. Records below it belong to a journal that was erased.
    pub since: Index,
    /// The current timeline.
    pub timeline: Arc<Timeline>,
    /// The newest record.
    pub last: RecordId,
    /// The last [`PURGES_KEPT`] purges, oldest first.
    pub purges: Arc<Vec<Purge>>,
    /// The index of the newest purge that `purges` has dropped; 0 if none. A journal that has missed it is discarded.
    pub forgotten_purge: Index,
}

impl HistoryState {
    /// Returns the cursor after the newest record.
    pub fn end(&self) -> Cursor {
        Cursor::after(self.timeline.id, self.last)
    }

    /// Returns the indexes of the last purges. One that is forgotten may have been of any kind.
    pub fn last_purges(&self) -> crate::LastPurges {
        let last = |kinds: &[Kind]| {
            let purge = self.purges.iter().rfind(|purge| kinds.contains(&purge.kind));
            purge.map_or(self.forgotten_purge, |purge| purge.index)
        };
        let catalog = last(&[Kind::Node, Kind::Service, Kind::Check, Kind::Query]);
        crate::LastPurges { keys: last(&[Kind::Kv]), catalog }
    }
}
