//! The fields that all requests and responses share.

use std::time::Duration;

use hashicorp::records;
use model::{Text, TextMap};
use rpc::{Consistency, OperateOptions, ReadOptions, WriteOptions};

records! {
    /// A body without fields.
    Empty {}

    /// The options of a write.
    WriteRequest {
        datacenter: Text = "Datacenter",
        token: Text = "Token",
    }

    /// The options of a read. The fields about caches concern only the client.
    QueryOptions {
        datacenter: Text = "Datacenter",
        token: Text = "Token",
        index: u64 = "MinQueryIndex",
        wait: Duration = "MaxQueryTime",
        allow_stale: bool = "AllowStale",
        require_consistent: bool = "RequireConsistent",
        filter: Text = "Filter",
    }

    /// The node from which to sort by distance, or the agent that asks.
    Source {
        datacenter: Text = "Datacenter",
        node: Text = "Node",
        ip: Text = "Ip",
    }

    /// A read that names no object.
    DatacenterRequest {
        node_meta: TextMap = "NodeMetaFilters",
        source: Source = "Source",
        peer: Text = "PeerName",
        ..options: QueryOptions,
    }
}

impl QueryOptions {
    /// Returns the consistency mode.
    pub fn consistency(&self) -> Consistency {
        match (self.require_consistent, self.allow_stale) {
            (true, _) => Consistency::Consistent,
            (false, true) => Consistency::Stale,
            (false, false) => Consistency::Default,
        }
    }
}

impl From<&ReadOptions> for QueryOptions {
    fn from(options: &ReadOptions) -> Self {
        Self {
            datacenter: options.datacenter.clone(),
            token: options.token.clone(),
            index: options.index,
            // Zero would mean five minutes.
            wait: options.wait.max(Duration::from_millis(1)),
            allow_stale: options.consistency == Consistency::Stale,
            require_consistent: options.consistency == Consistency::Consistent,
            filter: Text::default(),
        }
    }
}

impl From<&OperateOptions> for QueryOptions {
    fn from(options: &OperateOptions) -> Self {
        let OperateOptions { token, datacenter, stale } = options.clone();
        Self { datacenter, token, allow_stale: stale, ..Self::default() }
    }
}

impl From<&QueryOptions> for OperateOptions {
    fn from(options: &QueryOptions) -> Self {
        let QueryOptions { token, datacenter, allow_stale, .. } = options.clone();
        Self { token, datacenter, stale: allow_stale }
    }
}

impl From<&WriteOptions> for WriteRequest {
    fn from(options: &WriteOptions) -> Self {
        Self { datacenter: options.datacenter.clone(), token: options.token.clone() }
    }
}

impl From<&OperateOptions> for WriteRequest {
    fn from(options: &OperateOptions) -> Self {
        Self { datacenter: options.datacenter.clone(), token: options.token.clone() }
    }
}

impl From<&WriteRequest> for OperateOptions {
    fn from(request: &WriteRequest) -> Self {
        Self { token: request.token.clone(), datacenter: request.datacenter.clone(), stale: false }
    }
}

impl From<QueryOptions> for WriteRequest {
    fn from(QueryOptions { datacenter, token, .. }: QueryOptions) -> Self {
        Self { datacenter, token }
    }
}
