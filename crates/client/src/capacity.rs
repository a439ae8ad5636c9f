//! Calls for how full a cluster is: `/v1/operator/capacity` and `/v1/kv-usage`.

use std::collections::BTreeMap;

use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::request::ApiRequest;
use crate::{Answer, Client, Error, QueryOptions};

/// How full a cluster is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Capacity {
    /// `ok`, `warning`, `critical` once writers are refused, or `unknown` without a limit.
    pub state: String,
    /// The used percentage of the limit. It may exceed 100.
    pub percent: Option<u64>,
    /// The memory that the state takes on each server.
    pub used_bytes: u64,
    /// `None` if no server knows its memory or its disk.
    pub limit: Option<CapacityLimit>,
    /// The used bytes by kind of data, such as `Keys`.
    pub kinds: BTreeMap<String, u64>,
    /// What each server has reported.
    pub servers: Vec<ServerRoom>,
    /// The fastest writers, refused ones first. The leader counts from half of the capacity on.
    pub writers: Vec<CapacityWriter>,
}

/// The largest state that a cluster takes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CapacityLimit {
    /// Its size.
    pub bytes: u64,
    /// What decides it: `memory`, `disk` or `setting`.
    pub bound: String,
    /// The node name of the server that decides it.
    pub server: String,
}

/// The room of one server. `None` means unknown or not set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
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

/// A token at a machine that has grown the state, or was refused.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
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

/// The size of the readable keys with a prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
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

/// The size of a folder or a key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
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
#[serde(rename_all = "PascalCase", default)]
pub struct KvUsageRest {
    /// The number of those folders and keys.
    pub names: u64,
    /// The number of all keys in them.
    pub keys: u64,
    /// What those count against the capacity.
    pub bytes: u64,
}

impl Client {
    /// Returns how full the cluster is.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn capacity(&self, options: &QueryOptions) -> Result<Capacity, Error> {
        self.operator_read("/v1/operator/capacity", options).await
    }

    /// Returns the `limit` largest folders and keys directly below a prefix. A server visits every key with that prefix.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn kv_usage(
        &self,
        prefix: &str,
        limit: u64,
        options: &QueryOptions,
    ) -> Result<Answer<KvUsage>, Error> {
        let request = ApiRequest::new(Method::GET, "/v1/kv-usage")
            .parameter("prefix", prefix)
            .parameter("limit", limit.to_string());
        self.read(request, options).await
    }
}
