//! What a client asks to take back, and the objects that stay all the same.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Kind, Point, RevertRequest, RevertTarget};
use crate::{Index, Text};

/// A client's request for an undo or a revert. A [`RevertRequest`] has the part of it that level 5 knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoRequest {
    /// The changes to take back.
    pub scope: UndoScope,
    /// Whether the keys of sessions are written, deleted tokens revived, and later changes overwritten.
    pub force: bool,
    /// Whether what others have written since stays, also with `force`. It has no effect on [`UndoScope::Keys`].
    pub skip_changed: bool,
    /// Whether to change nothing, and to report what would change.
    pub dry_run: bool,
    /// The options that only the undo of a whole restore has.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub restore: RestoreChoices,
    /// The [fingerprint](super::Reverted::fingerprint) of a dry run. If it has become another, the request is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<u64>,
}

/// The options of a restore that its undo has too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RestoreChoices {
    /// Whether the tokens that the cluster has deleted become valid again.
    pub revives_deleted_tokens: bool,
    /// Whether the replaced state is not kept.
    pub no_undo: bool,
}

/// The changes that an [`UndoRequest`] takes back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UndoScope {
    /// Those of the record with this index.
    Record(Index),
    /// All that one token has made after a point.
    Author {
        /// The token's accessor.
        accessor: Uuid,
        /// The point.
        since: Point,
    },
    /// All changes of keys after a point, by any author.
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

impl UndoRequest {
    /// Returns the request for a scope, with no option set.
    pub fn new(scope: UndoScope) -> Self {
        let restore = RestoreChoices::default();
        Self {
            scope,
            force: false,
            skip_changed: false,
            dry_run: false,
            restore,
            fingerprint: None,
        }
    }
}

impl From<&RevertRequest> for UndoRequest {
    fn from(request: &RevertRequest) -> Self {
        let (scope, force) = match request.target.clone() {
            RevertTarget::Record { index, force } => (UndoScope::Record(index), force),
            RevertTarget::Keys { key, recurse, at, merge } => {
                (UndoScope::Keys { key, recurse, at, merge }, false)
            }
        };
        Self { force, dry_run: request.dry_run, ..Self::new(scope) }
    }
}

/// An object that an undo or a revert doesn't return to its earlier version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Left {
    /// Why it stays.
    pub reason: LeftReason,
    /// Its kind.
    pub kind: Kind,
    /// Its name.
    pub name: Text,
}

/// Why an object is [`Left`]. Lists have this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LeftReason {
    /// It keeps the version that another write gave it.
    Changed,
    /// It is a key of a session, or a row of the catalog whose change would end a session.
    Session,
    /// Its node or service is gone, or has rows that the undo doesn't cover.
    Dependency,
    /// An agent maintains its node, and would overwrite it.
    Agent,
    /// No object of its kind is undone.
    Unsupported,
}

impl LeftReason {
    /// All reasons.
    pub const ALL: [Self; 5] =
        [Self::Changed, Self::Session, Self::Dependency, Self::Agent, Self::Unsupported];

    /// Returns its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Changed => "changed",
            Self::Session => "session",
            Self::Dependency => "dependency",
            Self::Agent => "agent",
            Self::Unsupported => "unsupported",
        }
    }
}
