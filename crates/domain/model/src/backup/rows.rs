//! What the servers record of each destination.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Audit, Problem, Rehearsal, StoreLocation};
use crate::{Index, Uuid};

/// The rows of the log. Positions and the times of reports are as they were at the last other change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rows {
    /// By the entry of the settings, or else by the location that a snapshot agent reports.
    #[serde(serialize_with = "super::earlier::in_order_of_names")]
    pub destinations: BTreeMap<StoreLocation, Destination>,
    /// The last rehearsal of any of them, with its version.
    pub rehearsal: Option<(Rehearsal, u64)>,
    /// The recipients in the settings that the lost cluster has retired. The store that has shown it may go away again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired: Vec<String>,
    /// Whether the cluster was made with `-clone` or `-no-backup`, so that the stores in its servers' files count for nothing.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub ignores_configured: bool,
}

/// What a snapshot has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    /// The size of its file, in bytes.
    pub size: u64,
    /// Its index.
    pub index: Index,
    /// The number of objects of each kind.
    pub counts: BTreeMap<String, u64>,
}

/// An alarm, with its times in milliseconds since 1970.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// When it began.
    pub since_ms: u64,
    /// When it ended; 0 while it lasts.
    pub until_ms: u64,
    /// What was wrong when it began.
    #[serde(rename = "text")]
    pub problem: Problem,
}

/// What the servers know of a destination. Times are those of the leader's wall clock, in milliseconds since 1970.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Destination {
    /// It grows with each change.
    pub version: u64,
    /// A removed entry stays, so that a repeated position doesn't bring it back.
    pub is_removed: bool,
    /// The location that the leader's engine gives its store; `None` for the destination of a snapshot agent.
    pub own_name: Option<StoreLocation>,
    /// Zero until a daemon has reported it.
    pub interval_ms: u64,
    /// The least time between two uploads of changes; zero without them.
    pub flush_ms: u64,
    /// Since when its first snapshot is expected.
    pub since_ms: u64,
    /// When it was last reported.
    pub heard_ms: u64,
    /// The id of its newest snapshot; 0 if none is known.
    pub snapshot: u64,
    /// When that was started.
    pub snapshot_ms: u64,
    /// The time between its last two snapshots.
    pub gap_ms: u64,
    /// The timeline and the index of the newest change that it has.
    pub position: Option<(Uuid, Index)>,
    /// What its engine says is wrong with it.
    pub alarms: Vec<Problem>,
    /// Whether its engine is about to save a snapshot, without which its latest point can't be restored.
    pub needs_base: bool,
    /// The last look at it that a sync has caused.
    pub audit: Audit,
    /// Whether this cluster, or the lost one that it continues, has saved there since it was added.
    pub is_used: bool,
    /// When its last rehearsal has found it damaged, and why.
    pub damage: Option<(u64, String)>,
    /// Whether a rehearsal's keys haven't opened it, and none has succeeded since.
    pub has_wrong_key: bool,
    /// What its newest snapshot has, if the servers have saved that.
    pub contents: Option<Contents>,
    /// Its last alarm, if it is one of the servers' stores.
    pub last_failure: Option<Failure>,
    /// Whether a removed store has got the record of its removal, or is to get none.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_closed: bool,
}

impl Destination {
    /// Returns the entry of a store that was just configured.
    pub fn configured(store: &str, now_ms: u64) -> Self {
        let own_name = Some(store.into());
        Self { own_name, since_ms: now_ms, heard_ms: now_ms, ..Self::default() }
    }

    /// Returns the location of the destination with this key.
    pub fn location<'a>(&'a self, key: &'a StoreLocation) -> &'a StoreLocation {
        self.own_name.as_ref().unwrap_or(key)
    }

    /// Returns whether it gets the changes between snapshots.
    pub fn is_continuous(&self) -> bool {
        self.own_name.is_some() || self.flush_ms > 0 || self.position.is_some()
    }

    /// Returns whether only agents that save one snapshot and end have used it.
    pub fn is_single(&self) -> bool {
        self.interval_ms == 0 && !self.is_continuous()
    }
}
