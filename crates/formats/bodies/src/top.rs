//! `/v1/operator/top`: who loads the servers.

use model::operation::top::{Caller, Endpoint, Load, Sample, Server, Subject, Table};
use serde::{Deserialize, Serialize};

use crate::values::{list, text};

/// The name of the row with the sum of all that has none.
const OTHERS: &str = "(others)";

/// The requests of all servers during a sample. Each list begins with the heaviest row, and may end with one named `(others)`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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

impl From<&Sample> for Top {
    fn from(sample: &Sample) -> Self {
        let token = |(caller, load)| TopToken::new(sample, caller, load);
        let machine = |(address, load): (Option<&String>, TopLoad)| TopMachine {
            address: address.map_or(OTHERS, String::as_str).to_owned(),
            load,
        };
        let endpoint = |(endpoint, load)| TopEndpoint::new(endpoint, load);
        Self {
            seconds: sample.duration.as_secs_f64(),
            complete: sample.servers.iter().all(|server| server.error.is_none()),
            servers: list(&sample.servers),
            tokens: rows(&sample.tokens).map(token).collect(),
            machines: rows(&sample.machines).map(machine).collect(),
            endpoints: rows(&sample.endpoints).map(endpoint).collect(),
        }
    }
}

/// Returns the rows of a table. The row of the others has no key.
fn rows<Key>(table: &Table<Key>) -> impl Iterator<Item = (Option<&Key>, TopLoad)> {
    let named = table.rows.iter().map(|(key, load)| (Some(key), load));
    let others = (table.others != Load::default()).then_some((None, &table.others));
    named.chain(others).map(|(key, load)| (key, load.into()))
}

/// A server that was asked for a sample.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct TopServer {
    /// The name of its node.
    pub name: String,
    /// Why the sample lacks its requests; empty if it has answered.
    pub error: String,
}

impl From<&Server> for TopServer {
    fn from(server: &Server) -> Self {
        Self { name: server.name.clone(), error: server.error.clone().unwrap_or_default() }
    }
}

/// The load of a token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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

impl TopToken {
    fn new(sample: &Sample, caller: Option<&Caller>, load: TopLoad) -> Self {
        let (accessor_id, description) = match caller {
            Some(Caller::Token(id)) => (id.to_string(), sample.descriptions.get(id)),
            Some(Caller::Unknown) => ("(unknown)".to_owned(), None),
            Some(Caller::Nobody) => ("(none)".to_owned(), None),
            None => (OTHERS.to_owned(), None),
        };
        let description = description.map(|description| text(description)).unwrap_or_default();
        Self { accessor_id, description, load }
    }
}

/// The load of a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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

impl TopEndpoint {
    fn new(endpoint: Option<&Endpoint>, load: TopLoad) -> Self {
        let Some(Endpoint { request, subject }) = endpoint else {
            return Self { request: OTHERS.to_owned(), load, ..Self::default() };
        };
        let row = Self { request: request.clone(), load, ..Self::default() };
        match subject {
            Subject::Folder(folder) => Self { folder: text(folder), ..row },
            Subject::Service(service) => Self { service: text(service), ..row },
            Subject::Hidden => Self { hidden: true, ..row },
            Subject::Other => row,
        }
    }
}

/// What some requests have cost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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

impl From<&Load> for TopLoad {
    fn from(load: &Load) -> Self {
        Self {
            requests: load.requests,
            denied: load.denied,
            refused: load.refused,
            cpu_microseconds: u64::try_from(load.cpu.as_micros()).unwrap_or(u64::MAX),
            growth_bytes: load.growth_bytes,
        }
    }
}
