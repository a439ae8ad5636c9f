//! The call that samples who loads the servers: `/v1/operator/top`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::operator::read_request;
use crate::{Client, Error, QueryOptions};

/// The requests of all servers during a sample. Each list begins with the heaviest row, and may end with one named `(others)`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Top {
    /// The length of the sample.
    pub seconds: f64,
    /// Whether all servers have answered.
    pub complete: bool,
    /// The servers that were asked.
    pub servers: Vec<TopServer>,
    /// The load by token.
    pub tokens: Vec<TopToken>,
    /// The load by machine.
    pub machines: Vec<TopMachine>,
    /// The load by endpoint.
    pub endpoints: Vec<TopEndpoint>,
}

/// A server that was asked for a sample.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TopServer {
    /// The name of its node.
    pub name: String,
    /// Why the sample lacks its requests; empty if it has answered.
    pub error: String,
}

/// The load of a token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TopToken {
    /// Its accessor; `(unknown)` for tokens that don't exist, and `(none)` for requests that need none.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// Its description; empty without `acl` read.
    pub description: String,
    /// What its requests have cost.
    #[serde(flatten)]
    pub load: TopLoad,
}

/// The load of a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TopMachine {
    /// The address of the client.
    pub address: String,
    /// What its requests have cost.
    #[serde(flatten)]
    pub load: TopLoad,
}

/// The load of one kind of request for a folder or a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TopEndpoint {
    /// The kind of request, such as `KvGet`.
    pub request: String,
    /// The first folder of its keys, or empty.
    pub folder: String,
    /// Its service, or empty.
    pub service: String,
    /// Whether the row stands for the folders and services that the token may not read.
    pub hidden: bool,
    /// What these requests have cost.
    #[serde(flatten)]
    pub load: TopLoad,
}

/// What some requests have cost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TopLoad {
    /// Their number.
    pub requests: u64,
    /// Those that their token didn't allow.
    pub denied: u64,
    /// Those that were refused for the load or for the capacity.
    pub refused: u64,
    /// Their CPU time on all servers.
    #[serde(rename = "CPUMicroseconds")]
    pub cpu_microseconds: u64,
    /// The bytes by which they have grown the state.
    pub growth_bytes: i64,
}

impl Client {
    /// Has all servers count their requests for `sample`, which is at most 30 s. Check [`Top::complete`].
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn top(&self, sample: Duration, options: &QueryOptions) -> Result<Top, Error> {
        let request = read_request("/v1/operator/top", options)
            .parameter("sample", format!("{}ms", sample.as_millis()));
        self.json(self.send_ok(request).await?).await
    }
}
