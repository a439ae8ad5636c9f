//! `/v1/operator/capacity` and `/v1/kv-usage`: how full a cluster is.

use model::KvSizes;
use model::capacity::{self, ALLOWANCE_PERCENT, Bound};
use serde::{Deserialize, Serialize};

use crate::values::{list, text};

/// How full a cluster is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Capacity {
    /// `ok`, `warning`, `critical` once writers are refused, or `unknown` without a limit.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["ok", "warning", "critical", "unknown"])))]
    pub state: String,
    /// The used percentage of the limit. It may exceed 100.
    pub percent: Option<u64>,
    /// The memory that the state takes on each server.
    pub used_bytes: u64,
    /// `None` if no server knows its memory or its disk.
    pub limit: Option<CapacityLimit>,
    /// The used bytes by kind of data.
    pub kinds: StateSize,
    /// What each server has reported.
    pub servers: Vec<ServerRoom>,
    /// The fastest writers, refused ones first. The leader counts from half of the capacity on.
    pub writers: Vec<CapacityWriter>,
}

impl From<&capacity::Capacity> for Capacity {
    fn from(report: &capacity::Capacity) -> Self {
        let state = match report.percent() {
            None => "unknown",
            Some(ALLOWANCE_PERCENT..) => "critical",
            Some(_) if report.is_warning() => "warning",
            Some(_) => "ok",
        };
        Self {
            state: state.to_owned(),
            percent: report.percent(),
            used_bytes: report.used_bytes(),
            limit: report.limit.as_ref().map(CapacityLimit::from),
            kinds: (&report.size).into(),
            servers: list(&report.servers),
            writers: list(&report.writers),
        }
    }
}

/// The largest state that a cluster takes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct CapacityLimit {
    /// Its size.
    pub bytes: u64,
    /// What decides it: `memory`, `disk` or `setting`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["memory", "disk", "setting"])))]
    pub bound: String,
    /// The node name of the server that decides it.
    pub server: String,
}

impl From<&capacity::Limit> for CapacityLimit {
    fn from(limit: &capacity::Limit) -> Self {
        let bound = match limit.bound {
            Bound::Memory => "memory",
            Bound::Disk => "disk",
            Bound::Setting => "setting",
        };
        Self { bytes: limit.bytes, bound: bound.to_owned(), server: limit.server.clone() }
    }
}

/// The bytes of each kind of data in the state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct StateSize {
    /// Keys with their values.
    pub keys: u64,
    /// Nodes, services and checks.
    pub catalog: u64,
    /// Sessions.
    pub sessions: u64,
    /// Tokens, and the other objects of access control.
    pub tokens: u64,
    /// Prepared queries.
    pub queries: u64,
    /// The records of deletions.
    pub deletions: u64,
    /// The states that restores have replaced, and that an undo needs.
    pub kept_states: u64,
}

impl From<&capacity::StateSize> for StateSize {
    fn from(size: &capacity::StateSize) -> Self {
        let capacity::StateSize { keys, catalog, sessions, tokens, queries, deletions, kept } =
            *size;
        Self { keys, catalog, sessions, tokens, queries, deletions, kept_states: kept }
    }
}

/// The room of one server. `None` means unknown or not set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ServerRoom {
    /// Its node name.
    pub name: String,
    /// The memory that its process may take.
    pub memory_bytes: Option<u64>,
    /// Its `limits.max_state_bytes`.
    pub max_state_bytes: Option<u64>,
    /// The size of the largest state that its disk can hold.
    pub disk_state_bytes: Option<u64>,
}

impl From<&capacity::ServerRoom> for ServerRoom {
    fn from(room: &capacity::ServerRoom) -> Self {
        Self {
            name: room.name.clone(),
            memory_bytes: room.memory_bytes,
            max_state_bytes: room.max_state_bytes,
            disk_state_bytes: room.disk_state_bytes,
        }
    }
}

/// A token at a machine that has grown the state, or was refused.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct CapacityWriter {
    /// The accessor of its token; `None` without ACLs.
    #[serde(rename = "AccessorID")]
    pub accessor_id: Option<String>,
    /// The description of that token; empty unless the caller may read ACLs.
    pub description: String,
    /// The machine.
    pub address: String,
    /// The bytes that it has added since the leader began to count.
    pub growth_bytes: u64,
    /// Its refused writes in that time.
    pub refused: u64,
}

impl From<&capacity::Writer> for CapacityWriter {
    fn from(writer: &capacity::Writer) -> Self {
        Self {
            accessor_id: writer.accessor.map(|accessor| accessor.to_string()),
            description: writer.description.clone(),
            address: writer.address.clone(),
            growth_bytes: writer.growth_bytes,
            refused: writer.refused,
        }
    }
}

/// The size of the readable keys with a prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "KVUsage", rename_all = "PascalCase", default)]
pub struct KvUsage {
    /// Their number.
    pub keys: u64,
    /// What they count against the capacity.
    pub bytes: u64,
    /// The largest folders and keys directly below the prefix, largest first.
    pub largest: Vec<KvUsageRow>,
    /// The other folders and keys.
    pub rest: KvUsageRest,
}

impl From<&KvSizes> for KvUsage {
    fn from(sizes: &KvSizes) -> Self {
        let total = sizes.total();
        let largest = sizes.largest.iter().map(|(name, size)| KvUsageRow {
            name: text(name),
            keys: size.keys,
            bytes: size.bytes,
        });
        let rest =
            KvUsageRest { names: sizes.rest_names, keys: sizes.rest.keys, bytes: sizes.rest.bytes };
        Self { keys: total.keys, bytes: total.bytes, largest: largest.collect(), rest }
    }
}

/// The size of a folder or a key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "KVUsageRow", rename_all = "PascalCase", default)]
pub struct KvUsageRow {
    /// Its whole name. That of a folder ends with a slash.
    pub name: String,
    /// The number of its keys.
    pub keys: u64,
    /// What they count against the capacity.
    pub bytes: u64,
}

/// The size of the folders and keys that have no row.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "KVUsageRest", rename_all = "PascalCase", default)]
pub struct KvUsageRest {
    /// The number of those folders and keys.
    pub names: u64,
    /// The number of all keys in them.
    pub keys: u64,
    /// What those count against the capacity.
    pub bytes: u64,
}
