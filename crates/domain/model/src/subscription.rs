//! Subscriptions: an agent keeps the rows of a list, and asks a server only how they have changed.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    CatalogNodes, CatalogService, CatalogServices, Check, Filter, HealthChecks, HealthNode,
    HealthService, HealthState, Index, Instance, KvEntry, KvKeys, KvList, Node, NodeLookup,
    Permissions, ReadRequest, ReadResponse, Text,
};

/// The rows of a list, in the order of the response.
#[derive(Debug, Clone)]
#[allow(missing_docs, reason = "the types of the rows carry the documentation")]
pub enum Rows {
    Instances(Vec<Arc<Instance>>),
    Checks(Vec<Arc<Check>>),
    Nodes(Vec<Arc<Node>>),
    Services(Vec<(Text, Vec<Text>)>),
    Entries(Vec<KvEntry>),
    Keys(Vec<Text>),
}

impl Rows {
    /// Returns their number.
    pub fn count(&self) -> usize {
        match self {
            Self::Instances(rows) => rows.len(),
            Self::Checks(rows) => rows.len(),
            Self::Nodes(rows) => rows.len(),
            Self::Services(rows) => rows.len(),
            Self::Entries(rows) => rows.len(),
            Self::Keys(rows) => rows.len(),
        }
    }
}

/// Each line has a request, its kind of rows, and the conversions from its response and back.
macro_rules! list_queries {
    ($($name:ident => $rows:ident, $from:expr, $into:expr;)*) => {
        /// A read request to which an agent can subscribe.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[allow(missing_docs, reason = "the types of the variants carry the documentation")]
        pub enum ListQuery { $($name($name),)* }

        $(impl From<$name> for ListQuery {
            fn from(request: $name) -> Self { Self::$name(request) }
        })*

        impl From<ListQuery> for ReadRequest {
            fn from(query: ListQuery) -> Self {
                match query { $(ListQuery::$name(request) => Self::$name(request),)* }
            }
        }

        /// Any other request is returned as it is.
        impl TryFrom<ReadRequest> for ListQuery {
            type Error = ReadRequest;

            fn try_from(request: ReadRequest) -> Result<Self, ReadRequest> {
                match request {
                    $(ReadRequest::$name(request) => Ok(Self::$name(request)),)*
                    other => Err(other),
                }
            }
        }

        impl ListQuery {
            /// Returns its list without rows.
            pub fn no_rows(&self) -> Rows {
                match self { $(Self::$name(_) => Rows::$rows(Vec::new()),)* }
            }

            /// Returns the rows of a response; `None` if it belongs to another request.
            pub fn rows(&self, response: ReadResponse) -> Option<Rows> {
                match (self, response) {
                    $((Self::$name(_), ReadResponse::$name(it)) => Some(Rows::$rows($from(it))),)*
                    _ => None,
                }
            }

            /// Returns the response with these rows; `None` if they are of another kind.
            pub fn response(&self, rows: Rows) -> Option<ReadResponse> {
                match (self, rows) {
                    $((Self::$name(_), Rows::$rows(it)) => Some(ReadResponse::$name($into(it))),)*
                    _ => None,
                }
            }
        }
    };
}

list_queries! {
    HealthService => Instances, Vec::from, Vec::from;
    CatalogService => Instances, Vec::from, Vec::from;
    HealthChecks => Checks, Vec::from, Vec::from;
    HealthNode => Checks, Vec::from, Vec::from;
    HealthState => Checks, Vec::from, Vec::from;
    CatalogNodes => Nodes, Vec::from, Vec::from;
    NodeLookup => Nodes, Vec::from_iter, |mut nodes: Vec<_>| nodes.pop();
    CatalogServices => Services, |list: crate::ServiceTags| list.to_vec(), Into::into;
    KvList => Entries, Vec::from, Vec::from;
    KvKeys => Keys, Vec::from, Vec::from;
}

impl ListQuery {
    /// Returns the prefix of a listing of keys; `None` for any other list.
    pub fn key_prefix(&self) -> Option<&Text> {
        let (Self::KvList(KvList { prefix }) | Self::KvKeys(KvKeys { prefix, .. })) = self else {
            return None;
        };
        Some(prefix)
    }
}

/// The indexes that decide whether a blocking query returns a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Recency {
    /// The index of the last change of exactly what was read, including deletions; 0 if unknown.
    #[serde(rename = "1")]
    pub last_change: Index,
    /// The index of the last restore. A client with a lower index has missed it.
    #[serde(rename = "2")]
    pub restore_index: Index,
    /// The index of the newest reaped deletion. A client with a lower index may have missed a deletion; 0 if not.
    #[serde(rename = "3")]
    pub reaped: Index,
}

impl Recency {
    /// Returns whether a blocking query with this index returns the result instead of waiting. One with index 0 always does.
    pub fn is_newer_than(self, since: Index) -> bool {
        since == 0
            || self.last_change > since
            || since < self.restore_index
            || (self.last_change != since && since < self.reaped)
    }
}

/// Identifies the rows of a list by their content, so it means the same at every server. The default is that of no rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ListDigest(pub [u64; 2]);

/// What a subscriber has of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ListVersion {
    /// Its rows.
    #[serde(rename = "1")]
    pub digest: ListDigest,
    /// Its indexes.
    #[serde(rename = "2")]
    pub recency: Recency,
}

/// Reads how a list differs from a version. As a blocking query, with any index, it waits until it does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListChanges {
    /// The list.
    #[serde(rename = "1")]
    pub query: ListQuery,
    /// What the subscriber has; `None` at its start.
    #[serde(rename = "2")]
    pub known: Option<ListVersion>,
}

/// Replaces consecutive rows of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Splice {
    /// The position of the first one, after all earlier splices.
    #[serde(rename = "1")]
    pub at: usize,
    /// The number of rows to remove.
    #[serde(rename = "2")]
    pub removed: usize,
    /// The rows to insert, as `protocol` has encoded them once for all subscribers.
    #[serde(rename = "3")]
    pub inserted: Text,
}

/// How a list differs from the version that a subscriber has.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ListUpdate {
    /// The version after the splices.
    #[serde(rename = "1")]
    pub version: ListVersion,
    /// The index of the server's state.
    #[serde(rename = "2")]
    pub applied: Index,
    /// The size of all encoded rows of that version.
    #[serde(rename = "3")]
    pub bytes: usize,
    /// Whether the splices begin with an empty list, instead of the subscriber's.
    #[serde(rename = "4", default, skip_serializing_if = "crate::is_default")]
    pub starts_over: bool,
    /// The changes, in order. They are never omitted, since a long response is encoded around its empty list.
    #[serde(rename = "5")]
    pub splices: Vec<Splice>,
    /// The rest of the token's life.
    #[serde(rename = "6", default, skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<Duration>,
}

/// The response to [`ListChanges`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListOutcome {
    /// The changes, if any.
    Update(ListUpdate),
    /// The server doesn't keep this list, so the agent has to read it whole each time.
    Declined,
}

impl Filter for ListOutcome {
    /// Removes nothing: changes are the difference between two filtered lists.
    fn filter(&mut self, _: &Permissions) {}
}
