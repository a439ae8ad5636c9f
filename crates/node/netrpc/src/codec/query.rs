//! Prepared queries: the methods of `PreparedQuery`.

use std::sync::Arc;

pub use hashicorp::query::{Dns, Query};
use hashicorp::records;
use model::{PreparedQuery, Text, Uuid};
use rpc::Meta;

use super::health::CheckServiceNode;
use super::{QueryOptions, Source, WriteRequest};

records! {
    /// The request of `PreparedQuery.Apply`, whose response is the id.
    QueryRequest {
        verb: Text = "Op",
        query: Query = "Query",
        ..options: WriteRequest,
    }

    /// The request of `PreparedQuery.Get`.
    QueryIdRequest {
        id: Uuid = "QueryID",
        ..options: QueryOptions,
    }

    /// The response of `PreparedQuery.Get` and `PreparedQuery.List`.
    Queries {
        queries: Vec<Arc<PreparedQuery>> = "Queries",
        ..meta: Meta,
    }

    /// The request of `PreparedQuery.Execute` and `PreparedQuery.Explain`.
    ExecuteRequest {
        query: Text = "QueryIDOrName",
        limit: usize = "Limit",
        connect: bool = "Connect",
        source: Source = "Source",
        agent: Source = "Agent",
        ..options: QueryOptions,
    }

    /// The request of `PreparedQuery.ExecuteRemote`.
    ExecuteRemoteRequest {
        query: Query = "Query",
        limit: usize = "Limit",
        connect: bool = "Connect",
        ..options: QueryOptions,
    }

    /// The response to an execution.
    ExecuteResponse {
        service: Text = "Service",
        instances: Vec<CheckServiceNode> = "Nodes",
        dns: Dns = "DNS",
        datacenter: Text = "Datacenter",
        failovers: u64 = "Failovers",
        ..meta: Meta,
    }

    /// The response of `PreparedQuery.Explain`.
    ExplainResponse {
        query: Arc<PreparedQuery> = "Query",
        ..meta: Meta,
    }
}
