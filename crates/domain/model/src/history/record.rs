//! Records: what one log entry has changed.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Purge, Timeline};
use crate::trust::TrustRow;
use crate::{
    AclPolicy, AclRole, AclToken, AuthMethod, AutopilotConfig, BindingRule, Check, Index, KvEntry,
    Lane, Node, PreparedQuery, Service, Session, Text, to_lowercase,
};

/// The author and the time of a log entry. The leader adds it while history is enabled.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Stamp {
    /// The accessor of the author's token; `None` without ACLs, for an unknown token and for the leader's duties.
    #[serde(rename = "0", default, skip_serializing_if = "Option::is_none")]
    pub accessor: Option<Uuid>,
    /// The client's address as text, or [`Stamp::LEADER`]; empty if the entry had no stamp.
    #[serde(rename = "1")]
    pub address: Text,
    /// The leader's wall clock, in milliseconds since 1970. It is the last field, so that it can be set after encoding.
    #[serde(rename = "2")]
    pub time_ms: u64,
}

impl Stamp {
    /// The address of the leader's own duties.
    pub const LEADER: &'static str = "leader";
}

/// The kind of a recorded object. The numbers are part of journals and must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum Kind {
    /// A key; its name is the key.
    Kv = 0,
    /// A node; its name is the node's.
    Node = 1,
    /// An instance of a service; its name is `NODE/ID`.
    Service = 2,
    /// A check; its name is `NODE/ID`.
    Check = 3,
    /// A session; its name is the id.
    Session = 4,
    /// A policy; its name is the id.
    Policy = 5,
    /// A role; its name is the id.
    Role = 6,
    /// A token; its name is the accessor.
    Token = 7,
    /// A prepared query; its name is the id.
    Query = 8,
    /// A setting of the cluster; its name is `autopilot`, `limits` or `backup`.
    Operator = 9,
    /// An event of history itself; its name is `timeline`, `purge` or `export`.
    History = 10,
    /// An auth method; its name is the method's.
    AuthMethod = 11,
    /// A binding rule; its name is the id.
    BindingRule = 12,
    /// A row of the certificate authority; its name is [`TrustRow::name`].
    Trust = 13,
}

impl Kind {
    /// All kinds, by number.
    pub const ALL: [Self; 14] = [
        Self::Kv,
        Self::Node,
        Self::Service,
        Self::Check,
        Self::Session,
        Self::Policy,
        Self::Role,
        Self::Token,
        Self::Query,
        Self::Operator,
        Self::History,
        Self::AuthMethod,
        Self::BindingRule,
        Self::Trust,
    ];

    /// Returns its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kv => "kv",
            Self::Node => "node",
            Self::Service => "service",
            Self::Check => "check",
            Self::Session => "session",
            Self::Policy => "policy",
            Self::Role => "role",
            Self::Token => "token",
            Self::Query => "query",
            Self::Operator => "operator",
            Self::History => "history",
            Self::AuthMethod => "auth-method",
            Self::BindingRule => "binding-rule",
            Self::Trust => "authority",
        }
    }

    /// Returns the noun for several of its objects.
    pub fn plural(self) -> &'static str {
        match self {
            Self::Kv => "keys",
            Self::Node => "nodes",
            Self::Service => "services",
            Self::Check => "checks",
            Self::Session => "sessions",
            Self::Policy => "policies",
            Self::Role => "roles",
            Self::Token => "tokens",
            Self::Query => "queries",
            Self::Operator => "settings",
            Self::History => "events of history",
            Self::AuthMethod => "auth methods",
            Self::BindingRule => "binding rules",
            Self::Trust => "rows of the authority",
        }
    }

    /// Returns the kind with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Returns the form in which names of this kind are compared: only keys distinguish upper and lower case.
    pub fn normalize(self, name: &[u8]) -> std::borrow::Cow<'_, [u8]> {
        let is_lower = || name.iter().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase());
        if self == Self::Kv || is_lower() {
            name.into()
        } else {
            to_lowercase(name).to_vec().into()
        }
    }

    /// Returns whether an undo can write objects of this kind.
    pub fn can_undo(self) -> bool {
        match self {
            Self::Kv
            | Self::Node
            | Self::Service
            | Self::Check
            | Self::Policy
            | Self::Role
            | Self::Token
            | Self::Query
            | Self::AuthMethod
            | Self::BindingRule => true,
            Self::Session | Self::Operator | Self::Trust | Self::History => false,
        }
    }

    /// Returns whether its objects are rows of the catalog.
    pub fn is_catalog(self) -> bool {
        matches!(self, Self::Node | Self::Service | Self::Check)
    }
}

/// One version of an object, as the state holds it. A clone shares the row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Image {
    /// A key.
    Kv(KvEntry),
    /// A node.
    Node(Arc<Node>),
    /// An instance of a service, after the name of its node.
    Service(Text, Arc<Service>),
    /// A check.
    Check(Arc<Check>),
    /// A session.
    Session(Arc<Session>),
    /// A policy.
    Policy(Arc<AclPolicy>),
    /// A role.
    Role(Arc<AclRole>),
    /// A token, with its secret.
    Token(Arc<AclToken>),
    /// A prepared query, with its token.
    Query(Arc<PreparedQuery>),
    /// The rules of autopilot.
    Autopilot(Arc<AutopilotConfig>),
    /// The budgets of all lanes.
    Limits(Vec<(Lane, u64)>),
    /// The start of a timeline.
    Timeline(Arc<Timeline>),
    /// A purge.
    Purge(Arc<Purge>),
    /// An auth method, with its credential.
    AuthMethod(Arc<AuthMethod>),
    /// A binding rule.
    BindingRule(Arc<BindingRule>),
    /// A row of the certificate authority, with its secrets.
    Trust(Arc<TrustRow>),
    /// The settings of the servers' backup.
    Backup(Arc<crate::backup::Settings>),
    /// The export of the snapshot of this index.
    Export(Index),
}

impl Image {
    /// Returns the kind of its object.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Kv(_) => Kind::Kv,
            Self::Node(_) => Kind::Node,
            Self::Service(..) => Kind::Service,
            Self::Check(_) => Kind::Check,
            Self::Session(_) => Kind::Session,
            Self::Policy(_) => Kind::Policy,
            Self::Role(_) => Kind::Role,
            Self::Token(_) => Kind::Token,
            Self::Query(_) => Kind::Query,
            Self::AuthMethod(_) => Kind::AuthMethod,
            Self::BindingRule(_) => Kind::BindingRule,
            Self::Trust(_) => Kind::Trust,
            Self::Autopilot(_) | Self::Limits(_) | Self::Backup(_) => Kind::Operator,
            Self::Timeline(_) | Self::Purge(_) | Self::Export(_) => Kind::History,
        }
    }

    /// Returns the index at which it was written; 0 for settings and events.
    pub fn modify_index(&self) -> Index {
        match self {
            Self::Kv(row) => row.modify_index(),
            Self::Node(row) => row.modify_index,
            Self::Service(_, row) => row.modify_index,
            Self::Check(row) => row.modify_index,
            Self::Session(row) => row.modify_index,
            Self::Policy(row) => row.modify_index,
            Self::Role(row) => row.modify_index,
            Self::Token(row) => row.modify_index,
            Self::Query(row) => row.modify_index,
            Self::AuthMethod(row) => row.modify_index,
            Self::BindingRule(row) => row.modify_index,
            Self::Trust(_)
            | Self::Autopilot(_)
            | Self::Limits(_)
            | Self::Timeline(_)
            | Self::Backup(_)
            | Self::Export(_)
            | Self::Purge(_) => 0,
        }
    }

    /// Returns it without the fields whose change alone is not recorded: indexes of the catalog, and a check's output.
    #[must_use]
    pub fn recorded(&self) -> Self {
        let (create_index, modify_index) = (0, 0);
        match self {
            Self::Node(row) => {
                Self::Node(Arc::new(Node { create_index, modify_index, ..Node::clone(row) }))
            }
            Self::Service(node, row) => {
                let row = Service { create_index, modify_index, ..Service::clone(row) };
                Self::Service(node.to_lowercase(), Arc::new(row))
            }
            Self::Check(row) => {
                let output = Text::default();
                let row = Check { create_index, modify_index, output, ..Check::clone(row) };
                Self::Check(Arc::new(row))
            }
            other => other.clone(),
        }
    }

    /// Returns what [`Self::recorded`] does, without any index. A key stays as it is.
    #[must_use]
    pub fn without_indexes(&self) -> Self {
        macro_rules! cleared {
            ($row:expr) => {{
                let mut row = Arc::unwrap_or_clone($row);
                (row.create_index, row.modify_index) = (0, 0);
                Arc::new(row)
            }};
        }
        match self.recorded() {
            Self::Session(row) => Self::Session(cleared!(row)),
            Self::Policy(row) => Self::Policy(cleared!(row)),
            Self::Role(row) => Self::Role(cleared!(row)),
            Self::Token(row) => Self::Token(cleared!(row)),
            Self::Query(row) => Self::Query(cleared!(row)),
            Self::AuthMethod(row) => Self::AuthMethod(cleared!(row)),
            Self::BindingRule(row) => Self::BindingRule(cleared!(row)),
            other => other,
        }
    }

    /// Returns whether replacing one by the other would not be recorded.
    pub fn is_same_version(&self, other: &Self) -> bool {
        match (self, other) {
            // Values may be long, and each write of a key has a new index.
            (Self::Kv(one), Self::Kv(other)) => {
                one.modify_index() == other.modify_index() && one == other
            }
            _ => self.recorded() == other.recorded(),
        }
    }
}

/// One side of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Slot {
    /// The object didn't exist.
    Absent,
    /// The object existed, and a purge has removed its image.
    Purged,
    /// The object's version.
    Present(Image),
}

impl Slot {
    /// Returns the image, if it has one.
    pub fn image(&self) -> Option<&Image> {
        match self {
            Self::Present(image) => Some(image),
            Self::Absent | Self::Purged => None,
        }
    }
}

impl From<Option<Image>> for Slot {
    fn from(image: Option<Image>) -> Self {
        image.map_or(Self::Absent, Self::Present)
    }
}

/// What a change did to its object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// It didn't exist before.
    Create,
    /// It existed before and after.
    Update,
    /// It doesn't exist afterwards.
    Delete,
}

impl Action {
    /// Returns its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }
}

/// The change of one object by one log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowChange {
    /// The object's kind.
    #[serde(rename = "0")]
    pub kind: Kind,
    /// The object's name, in the form of [`Kind::normalize`].
    #[serde(rename = "1")]
    pub name: Text,
    /// The object before the entry.
    #[serde(rename = "2")]
    pub before: Slot,
    /// The object after the entry.
    #[serde(rename = "3")]
    pub after: Slot,
}

impl RowChange {
    /// Returns what it did.
    pub fn action(&self) -> Action {
        match (&self.before, &self.after) {
            (Slot::Absent, _) => Action::Create,
            (_, Slot::Absent) => Action::Delete,
            _ => Action::Update,
        }
    }
}

/// The identity of a record. After a lost end of the log an index is used again, but at another time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RecordId {
    /// The record's index; 0 for none.
    #[serde(rename = "0")]
    pub index: Index,
    /// The time of its stamp.
    #[serde(rename = "1")]
    pub time_ms: u64,
}

/// The changes of one log entry, or a consecutive part of them. All servers make equal records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The entry's index as the API shows it.
    #[serde(rename = "0")]
    pub index: Index,
    /// The id of its timeline.
    #[serde(rename = "1")]
    pub timeline: Uuid,
    /// The record before it, of whatever timeline. So a reader can prove that it has missed none.
    #[serde(rename = "2")]
    pub previous: RecordId,
    /// The log's clock, which measures its age; see [`LogEntry::at_ms`](crate::LogEntry::at_ms).
    #[serde(rename = "3")]
    pub at_ms: u64,
    /// Its time and author. An entry without a stamp has the time of the previous record.
    #[serde(rename = "4")]
    pub stamp: Stamp,
    /// The cause, such as `kv.set`, `txn` or `undo`.
    #[serde(rename = "5")]
    pub operation: Text,
    /// The position of this part's first change in the whole record.
    #[serde(rename = "6", default, skip_serializing_if = "crate::is_default")]
    pub offset: u32,
    /// The number of changes in the whole record; at least 1.
    #[serde(rename = "7")]
    pub total: u32,
    /// The changes from `offset` on, sorted by kind and name. An object occurs once.
    #[serde(rename = "8")]
    pub changes: Vec<RowChange>,
}

impl Record {
    /// Returns its identity.
    pub fn id(&self) -> RecordId {
        RecordId { index: self.index, time_ms: self.stamp.time_ms }
    }

    /// Returns the position after this part's last change.
    pub fn end(&self) -> u32 {
        self.offset.saturating_add(u32::try_from(self.changes.len()).unwrap_or(u32::MAX))
    }

    /// Returns whether no further part follows.
    pub fn is_last_part(&self) -> bool {
        self.end() >= self.total
    }

    /// Returns a part with these changes, the first of which has the position `offset`.
    #[must_use]
    pub fn part(&self, offset: u32, changes: Vec<RowChange>) -> Self {
        let (stamp, operation) = (self.stamp.clone(), self.operation.clone());
        Self { stamp, operation, offset, changes, ..*self }
    }
}
