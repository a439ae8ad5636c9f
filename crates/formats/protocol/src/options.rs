//! The options of requests, and the metadata of responses.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use model::subscription::ListQuery;
use model::{Criteria, Index, RestoreChanges, RestorePart, Text};
use serde::{Deserialize, Serialize};

use crate::Source;

/// The consistency mode of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum Consistency {
    /// The leader answers within its lease.
    #[default]
    Default,
    /// The leader confirms with a quorum that it still leads before it answers.
    Consistent,
    /// Any server answers from its own state, which may be stale.
    Stale,
}

/// Options of a read.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ReadOptions {
    /// The ACL token; empty for the anonymous token.
    pub token: Text,
    /// The datacenter to query; empty for the local one.
    pub datacenter: Text,
    /// The consistency mode.
    pub consistency: Consistency,
    /// Makes this a blocking query: wait until the result has changed since this index; 0 returns immediately.
    pub index: Index,
    /// The longest wait of a blocking query. The caller adds the jitter. Unused if `index` is 0.
    pub wait: Duration,
    /// Whether a list may be answered by its first [page](model::pages).
    #[serde(rename = "pages", default, skip_serializing_if = "model::is_default")]
    pub accepts_pages: bool,
    /// The rows that the caller wants. They need no feature level, since the caller selects again.
    #[serde(default, skip_serializing_if = "model::is_default")]
    pub criteria: Option<Arc<Criteria>>,
}

impl ReadOptions {
    /// Returns the criteria of a subscription to this list.
    ///
    /// Only the checks of the whole catalog have any. Other lists are shorter, and all their filters share one subscription.
    pub fn subscribed_criteria(&self, query: &ListQuery) -> Option<&Arc<Criteria>> {
        self.criteria.as_ref().filter(|_| matches!(query, ListQuery::HealthState(_)))
    }
}

/// Options of a write.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct WriteOptions {
    /// The ACL token; empty for the anonymous token.
    pub token: Text,
    /// The target datacenter; empty for the local one.
    pub datacenter: Text,
}

/// Options of saving a snapshot.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SaveOptions {
    /// The ACL token.
    pub token: Text,
    /// The datacenter; empty for the local one.
    pub datacenter: Text,
    /// Whether any server may answer from its own, possibly stale, state.
    pub stale: bool,
    /// The client that asks. It is set only on the way between two members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Source>,
}

/// Options of restoring a snapshot.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RestoreOptions {
    /// The ACL token.
    pub token: Text,
    /// The datacenter; empty for the local one.
    pub datacenter: Text,
    /// The part to restore, and how; `None` restores everything.
    #[serde(default)]
    pub part: Option<RestorePart>,
    /// Change nothing, and return [`RestoreSummary::preview`].
    #[serde(default)]
    pub dry_run: bool,
    /// The client that history names as the author.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Source>,
    /// Leave out the tokens that the cluster doesn't have.
    #[serde(default, skip_serializing_if = "model::is_default")]
    pub keeps_deleted_tokens: bool,
    /// Restore only while the cluster awaits a takeover whose entry has this index.
    #[serde(default, skip_serializing_if = "model::is_default")]
    pub takeover: Option<Index>,
    /// Restore even a snapshot that is redacted, or of another cluster.
    #[serde(default, skip_serializing_if = "model::is_default")]
    pub foreign: bool,
    /// Restore the tokens that the cluster has deleted, too.
    #[serde(default, skip_serializing_if = "model::is_default")]
    pub revives_deleted_tokens: bool,
    /// Don't keep the replaced state.
    #[serde(default, skip_serializing_if = "model::is_default")]
    pub no_undo: bool,
}

/// Metadata of a response, as in the `X-Consul-*` headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Meta {
    /// The index to pass to the next blocking query.
    pub index: Index,
    /// Time since the answering server last heard from the leader; zero on the leader.
    pub last_contact: Duration,
    /// Whether the answering server knows a leader.
    pub known_leader: bool,
    /// Whether ACLs may have removed results from a list.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_filtered: bool,
    /// Whether this agent has made the response from old data, such as its copy.
    #[serde(skip)]
    pub is_old: bool,
}

/// Options of an operation.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OperateOptions {
    /// The ACL token; empty for the anonymous token.
    pub token: Text,
    /// The datacenter; empty for the local one.
    pub datacenter: Text,
    /// Whether any server may answer from its own, possibly stale, state.
    pub stale: bool,
}

/// A response with its metadata.
#[derive(Debug, Serialize, Deserialize)]
pub struct WithMeta<A> {
    /// The response.
    pub response: A,
    /// Its metadata.
    pub meta: Meta,
}

/// The result of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RestoreSummary {
    /// The types of skipped records, each with its count.
    pub skipped: Vec<(String, u64)>,
    /// What a dry run would change, by kind of object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview: Option<Vec<RestoreChanges>>,
    /// The objects that were left out or will behave differently, such as tokens that are valid again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The first tokens that stay deleted. A dry run also has them if they would be revived.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted_tokens: Vec<model::DeletedToken>,
    /// Why the restore of a dry run needs [`RestoreOptions::foreign`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objection: Option<String>,
    /// What it has done to a cluster with data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<model::history::Restored>,
    /// The keys of sessions that the restore of a dry run would treat apart.
    #[serde(default, skip_serializing_if = "model::is_default")]
    pub session_keys: model::history::SessionKeys,
}

/// Implements `Debug` without the token, because debug output ends up in logs.
macro_rules! shown_without_token {
    ($($name:ident { $($field:ident),* $(; without $hidden:ident)? })*) => {
        $(impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let Self { token: _, $($hidden: _,)? $($field),* } = self;
                f.debug_struct(stringify!($name))
                    $(.field(stringify!($field), $field))*
                    .finish_non_exhaustive()
            }
        })*
    };
}

shown_without_token! {
    ReadOptions { datacenter, consistency, index, wait, accepts_pages, criteria }
    WriteOptions { datacenter }
    SaveOptions { datacenter, stale; without source }
    RestoreOptions { datacenter, part, dry_run, keeps_deleted_tokens, takeover, foreign, revives_deleted_tokens, no_undo; without source }
    OperateOptions { datacenter, stale }
}
