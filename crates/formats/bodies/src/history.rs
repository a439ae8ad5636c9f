//! `/v1/history/changes` and `/v1/history/count/`: what has changed.

mod gaps;
mod refusal;
mod settings;
mod status;
mod undo;

use model::history::{self, Cursor, Gap, Kind, ShownImage, Withheld};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::refusal::{
    HistoryConflict, HistoryMissing, HistoryNoRecord, HistoryObject, RefusalBody,
};
pub use self::settings::{HistoryConfig, Purge};
pub use self::status::{HistoryArchive, HistoryStatus, KeptRestore, RestoreLoss};
pub use self::undo::{LeftObject, RestoreUndone, Reverted, RevertedObject};
use crate::values::{sortable_time, text};

/// A page of changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "HistoryChanges", rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Changes<Image = Value> {
    /// The changes.
    pub changes: Vec<Change<Image>>,
    /// Where the next request continues: as `after`, or as `before` if the newest change comes first.
    #[serde(with = "cursor")]
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub cursor: Cursor,
    /// Whether a limit has ended the page, which may be empty then.
    pub more: bool,
    /// The holes in the range that was read.
    #[serde(with = "gaps")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<gaps::HistoryGap>"))]
    pub gaps: Vec<Gap>,
    /// The restores of whole snapshots in that range, whatever the filter.
    #[serde(default)]
    pub restores: Vec<Change<Image>>,
}

impl<Image> Changes<Image> {
    /// Describes a page without its changes, which the agent writes one by one. `show` converts an image.
    pub fn without_changes<'a>(
        page: &'a history::Changes,
        show: impl Fn(&'a ShownImage) -> Image,
    ) -> Self {
        Self {
            changes: Vec::new(),
            cursor: page.cursor,
            more: page.more,
            gaps: page.gaps.clone(),
            restores: page.restores.iter().map(|restore| Change::new(restore, &show)).collect(),
        }
    }
}

/// A cursor as its text.
mod cursor {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    use super::Cursor;

    pub(super) fn serialize<S: Serializer>(
        cursor: &Cursor,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(cursor)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Cursor, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

/// The change of one object.
///
/// The agent writes an object with the encoder of its own endpoint, so it has another type for `Image`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "HistoryChange", rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Change<Image = Value> {
    /// The index of its record, which has all changes of one write.
    pub index: u64,
    /// The leader's time, in RFC 3339.
    #[cfg_attr(feature = "schema", schemars(extend("format" = "date-time")))]
    pub time: String,
    /// The id of its timeline.
    pub timeline: String,
    /// The cause, such as `kv.set`, `txn` or `undo`.
    pub operation: String,
    /// The author; `None` for a token that may not read ACLs.
    pub author: Option<Author>,
    /// The [name of the object's kind](Kind::name).
    #[cfg_attr(feature = "schema", schemars(extend("enum" = Kind::ALL.map(Kind::name))))]
    pub kind: String,
    /// The object's name.
    pub name: String,
    /// `create`, `update` or `delete`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["create", "update", "delete"])))]
    pub action: String,
    /// The object before, in the JSON of its own route.
    #[cfg_attr(feature = "schema", schemars(with = "Option<serde_json::Map<String, Value>>"))]
    pub before: Option<Image>,
    /// The object afterwards.
    #[cfg_attr(feature = "schema", schemars(with = "Option<serde_json::Map<String, Value>>"))]
    pub after: Option<Image>,
    /// Why an image that existed is not shown: `acl` or `purged`; otherwise empty.
    pub withheld: String,
}

impl<Image> Change<Image> {
    /// Describes a change. `show` converts an image.
    pub fn new<'a>(change: &'a history::Change, show: impl Fn(&'a ShownImage) -> Image) -> Self {
        let withheld = match change.withheld {
            None => "",
            Some(Withheld::Acl) => "acl",
            Some(Withheld::Purged) => "purged",
        };
        Self {
            index: change.index,
            time: sortable_time(change.time_ms),
            timeline: change.timeline.to_string(),
            operation: text(&change.operation),
            author: change.author.as_ref().map(Author::from),
            kind: change.kind.name().to_owned(),
            name: text(&change.name),
            action: change.action.name().to_owned(),
            before: change.before.as_ref().map(&show),
            after: change.after.as_ref().map(&show),
            withheld: withheld.to_owned(),
        }
    }

    /// Returns whether it stands for the restore of a whole snapshot, which has replaced all objects.
    pub fn is_full_restore(&self) -> bool {
        self.operation == "restore" && self.kind == Kind::History.name()
    }
}

/// The author of a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "HistoryAuthor", rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct Author {
    /// The accessor of the token; empty if there was none.
    pub accessor: String,
    /// The token's description.
    pub description: String,
    /// The client's address, or `leader` for the leader's duties.
    pub address: String,
}

impl From<&history::Author> for Author {
    fn from(author: &history::Author) -> Self {
        Self {
            accessor: author.accessor.map(|accessor| accessor.to_string()).unwrap_or_default(),
            description: text(&author.description),
            address: text(&author.address),
        }
    }
}

/// The keys that one record has changed, as far as a list would show them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "HistoryKeyCount", rename_all = "PascalCase")]
#[non_exhaustive]
pub struct KeyCount {
    /// The number of created keys.
    pub created: u64,
    /// The number of overwritten keys.
    pub changed: u64,
    /// The number of deleted keys.
    pub deleted: u64,
    /// The key that sorts first; empty if there is none.
    pub first: String,
}

impl From<&history::KeyCount> for KeyCount {
    fn from(count: &history::KeyCount) -> Self {
        Self {
            created: count.created,
            changed: count.changed,
            deleted: count.deleted,
            first: text(&count.first),
        }
    }
}
