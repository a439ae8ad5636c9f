//! Reads of history: changes, the past of keys, the status, and the export for backups.
//!
//! A server answers them from its journal, and applies the caller's permissions while it reads.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Action, Image, Kind, Record, RecordId, ShownImage, Timeline};
use crate::backup::StoreLocation;
use crate::{Filter, Index, KvEntry, Permissions, Text};

/// A moment of the past. A time means the last record that is not after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Point {
    /// The state after the entry with this index.
    Index(Index),
    /// A time, in milliseconds since 1970.
    Time(u64),
    /// The time this many milliseconds before the answering server's clock.
    Age(u64),
}

/// A place between two changes. It is valid at every server, and opaque to clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The timeline of the record.
    pub timeline: Uuid,
    /// The record that it is in.
    pub record: RecordId,
    /// The number of the record's changes before it; [`Cursor::END`] for all.
    pub position: u32,
}

impl Cursor {
    /// The position after all changes of a record.
    pub const END: u32 = u32::MAX;

    /// Returns the cursor after a whole record.
    pub fn after(timeline: Uuid, record: RecordId) -> Self {
        Self { timeline, record, position: Self::END }
    }

    /// Returns the cursor after a part of a record.
    pub fn after_part(part: &Record) -> Self {
        let position = if part.is_last_part() { Self::END } else { part.end() };
        Self { timeline: part.timeline, record: part.id(), position }
    }
}

impl fmt::Display for Cursor {
    /// Begins with a letter, so that it is no [`Point`], and needs no escaping in a URL.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { timeline, record: RecordId { index, time_ms }, position } = self;
        write!(f, "c{}.{index:x}.{time_ms:x}.{position:x}", timeline.simple())
    }
}

impl FromStr for Cursor {
    type Err = crate::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let mut fields = text.strip_prefix('c')?.split('.');
            let timeline = Uuid::try_parse(fields.next()?).ok()?;
            let mut number = || u64::from_str_radix(fields.next()?, 16).ok();
            let record = RecordId { index: number()?, time_ms: number()? };
            let position = u32::try_from(number()?).ok()?;
            fields.next().is_none().then_some(Self { timeline, record, position })
        };
        parse().ok_or_else(|| crate::Error::invalid("not a cursor of /v1/history/changes"))
    }
}

/// An exclusive bound of a list of changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Position {
    /// A point.
    Point(Point),
    /// A cursor of an earlier response.
    Cursor(Cursor),
}

/// A range of indexes, with both ends, whose records are missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The first missing index.
    pub from: Index,
    /// The last missing index.
    pub to: Index,
}

/// Why a part of history is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MissingReason {
    /// It is older than the journal.
    Expired,
    /// The server has lost it, and has not fetched it from a peer.
    Gap,
    /// It belongs to another timeline.
    Timeline,
    /// The cluster has lost the record of the cursor, and uses its index again.
    Diverged,
    /// The keys are not recorded.
    Excluded,
    /// A purge has removed the image.
    Purged,
}

impl MissingReason {
    /// All reasons.
    pub const ALL: [Self; 6] =
        [Self::Expired, Self::Gap, Self::Timeline, Self::Diverged, Self::Excluded, Self::Purged];

    /// Returns its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::Gap => "gap",
            Self::Timeline => "timeline",
            Self::Diverged => "diverged",
            Self::Excluded => "excluded",
            Self::Purged => "purged",
        }
    }
}

/// A part of history that a request needs, and that is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missing {
    /// Why it is missing.
    pub reason: MissingReason,
    /// The affected indexes.
    pub range: Gap,
    /// The journal's end, at which a consumer continues after it has read the current state.
    pub cursor: Cursor,
}

/// Why history can't serve a valid and permitted request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// History is disabled.
    Disabled,
    /// The request needs something that is missing.
    Missing(Missing),
    /// A clock went backwards across the requested time, so it may mean either of these indexes.
    AmbiguousTime(Index, Index),
    /// The entry with this index has changed nothing that is recorded.
    NoRecord(Index),
    /// Objects have changed since; the first of them, and their number.
    Changed(Vec<(Kind, Text)>, u64),
    /// The undo would revive the tokens with these accessors.
    RevivesTokens(Vec<Text>),
}

impl<T> Filter for Result<T, Refusal> {
    /// Removes nothing: limits count visible changes, so the server filters while it reads.
    fn filter(&mut self, _: &Permissions) {}
}

/// The conditions that a listed change meets.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ChangeFilter {
    /// The kinds; empty for all.
    pub kinds: Vec<Kind>,
    /// The object's name.
    pub name: Option<Text>,
    /// A prefix of the object's name.
    pub prefix: Text,
    /// The name of the service that an instance or a check belongs to.
    pub service: Option<Text>,
    /// The accessor of the author's token.
    pub accessor: Option<Uuid>,
}

impl ChangeFilter {
    /// Returns whether an object meets the conditions on kind and name.
    pub fn matches_name(&self, kind: Kind, name: &[u8]) -> bool {
        (self.kinds.is_empty() || self.kinds.contains(&kind))
            && self.name.as_ref().is_none_or(|wanted| *kind.normalize(wanted) == *name)
            && name.starts_with(&kind.normalize(&self.prefix))
    }

    /// Returns whether a change of a record meets all conditions.
    pub fn matches(&self, record: &Record, change: &super::RowChange) -> bool {
        let images = || [change.before.image(), change.after.image()].into_iter().flatten();
        let belongs_to = |service: &Text| {
            images().any(|image| match image {
                Image::Service(_, row) => row.name.eq_ignore_ascii_case(service),
                Image::Check(row) => row.service_name.eq_ignore_ascii_case(service),
                _ => false,
            })
        };
        self.accessor.is_none_or(|accessor| record.stamp.accessor == Some(accessor))
            && self.matches_name(change.kind, &change.name)
            && self.service.as_ref().is_none_or(belongs_to)
    }
}

/// Lists changes. As a blocking query, with any index, it waits while the list would be empty.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HistoryChanges {
    /// The conditions.
    pub filter: ChangeFilter,
    /// The lower bound. With it, anything missing is refused; without it, the list has what is retained.
    pub after: Option<Position>,
    /// The upper bound.
    pub before: Option<Position>,
    /// Whether the newest change comes first. The response's cursor then continues as `before`.
    pub is_descending: bool,
    /// Whether images are left out.
    pub omits_values: bool,
    /// The maximum number of changes, up to [`HistoryChanges::LIMIT_MAX`].
    pub limit: u32,
}

impl HistoryChanges {
    /// The number of changes in a response if the client names none.
    pub const LIMIT_DEFAULT: u32 = 100;
    /// The maximum number of changes in a response.
    pub const LIMIT_MAX: u32 = 1000;
}

/// The author of a change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Author {
    /// The accessor of the token, if there was one.
    pub accessor: Option<Uuid>,
    /// The token's description.
    pub description: Text,
    /// The client's address; see [`Stamp::address`](super::Stamp::address).
    pub address: Text,
}

/// Why an image of a change is not shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Withheld {
    /// The caller may not write the object.
    Acl,
    /// A purge has removed it.
    Purged,
}

/// A change as a client sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The index of its record.
    pub index: Index,
    /// The time of its record, in milliseconds since 1970.
    pub time_ms: u64,
    /// The timeline of its record.
    pub timeline: Uuid,
    /// The cause.
    pub operation: Text,
    /// The author; `None` for a caller that may not read ACLs.
    pub author: Option<Author>,
    /// The object's kind.
    pub kind: Kind,
    /// The object's name.
    pub name: Text,
    /// What it did.
    pub action: Action,
    /// The object before.
    pub before: Option<ShownImage>,
    /// The object afterwards.
    pub after: Option<ShownImage>,
    /// Why an image that existed is not shown.
    pub withheld: Option<Withheld>,
}

/// The response to [`HistoryChanges`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// The changes.
    pub changes: Vec<Change>,
    /// Where the next request continues; past the changes that the filter has skipped.
    pub cursor: Cursor,
    /// Whether a limit has ended the response.
    pub more: bool,
    /// The holes in the range that was read.
    pub gaps: Vec<Gap>,
    /// The restores of whole snapshots in that range, whatever the filter: they replace all objects, and record none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restores: Vec<Change>,
}

/// Counts the keys that one record has changed, so that a list needs no page for each thousand of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryKeyCount {
    /// The record's index.
    pub index: Index,
    /// A prefix of the keys.
    pub prefix: Text,
}

/// The response to [`HistoryKeyCount`]. It covers the keys that a list would show to the caller.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KeyCount {
    /// The number of created keys.
    pub created: u64,
    /// The number of overwritten keys.
    pub changed: u64,
    /// The number of deleted keys.
    pub deleted: u64,
    /// The key that sorts first; empty if there is none.
    pub first: Text,
}

/// Reads keys as they were at a point.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryKv {
    /// The key, or the prefix.
    pub key: Text,
    /// Whether `key` is a prefix.
    pub recurse: bool,
    /// The point.
    pub at: Point,
}

impl HistoryKv {
    /// Returns whether it asks for this entry.
    pub fn includes(&self, entry: &KvEntry) -> bool {
        if self.recurse { entry.key().starts_with(&self.key) } else { entry.key() == &*self.key }
    }
}

/// Reads the [`Status`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryStatus;

/// How much of history a destination of the snapshot agent holds.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ArchivePosition {
    /// The destination, without credentials.
    #[serde(serialize_with = "crate::backup::earlier::name_as_bytes")]
    pub destination: StoreLocation,
    /// The timeline that it follows.
    pub timeline: Uuid,
    /// The oldest point from which all later ones can be restored.
    pub first: RecordId,
    /// The newest record that it holds.
    pub last: RecordId,
}

/// A destination of continuous backup, as the leader knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Archive {
    /// What an agent has last reported.
    pub position: ArchivePosition,
    /// The age of the oldest record that it lacks, in milliseconds; 0 if it lacks none.
    pub lag_ms: u64,
}

/// The settings of history, and what the answering server has of it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Status {
    /// The current timeline; `None` while history is disabled.
    pub timeline: Option<Arc<Timeline>>,
    /// The oldest retained record.
    pub first: RecordId,
    /// The newest record.
    pub last: RecordId,
    /// The size of the journal.
    pub bytes: u64,
    /// The holes.
    pub gaps: Vec<Gap>,
    /// The destinations that agents have reported.
    pub archives: Vec<Archive>,
    /// Set if size, and not age, ends the history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_short: Option<CutShort>,
    /// The whole restores that can be undone, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restores: Vec<super::KeptRestore>,
    /// The large losses that are reported, oldest first. They don't depend on history being enabled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<super::Loss>,
}

/// The warning that history doesn't reach as far as `history.max_age` allows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutShort {
    /// How far it reaches, and what fills it.
    pub message: String,
    /// What to do. It may end with a command.
    pub remedy: String,
}

impl Filter for Status {
    fn filter(&mut self, _: &Permissions) {}
}

/// Reads records with all images and secrets, within one timeline. It blocks like [`HistoryChanges`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryExport {
    /// The lower bound.
    pub after: Position,
    /// The last index to read.
    pub upto: Option<Index>,
    /// What the caller has stored, for [`Status::archives`].
    pub stored: Vec<ArchivePosition>,
}

/// The response to [`HistoryExport`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    /// Consecutive parts of records, in the encoding of `state::history`.
    #[serde(with = "serde_bytes")]
    pub records: Vec<u8>,
    /// Where the next request continues; within a record if its parts exceed a response.
    pub cursor: Cursor,
    /// Whether a limit has ended the response.
    pub more: bool,
}

impl fmt::Debug for Export {
    /// Omits the records, which contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Export").field("cursor", &self.cursor).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_back_and_other_text_is_refused() {
        let cursor = Cursor::after(Uuid::from_u128(7), RecordId { index: 4711, time_ms: 1 << 40 });
        let text = cursor.to_string();
        assert_eq!(text.parse(), Ok(cursor));
        for other in
            ["", "4711", "-10m", &text[1..], &text[..40], &format!("{text}.0"), &format!("{text}0")]
        {
            assert!(other.parse::<Cursor>().is_err(), "{other}");
        }
    }
}
