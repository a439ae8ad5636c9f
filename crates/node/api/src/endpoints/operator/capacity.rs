//! `/v1/operator/capacity`: how full the cluster is.

use http_server::Response;
use model::capacity::{ALLOWANCE_PERCENT, Bound, Capacity, Limit, ServerRoom, StateSize, Writer};
use model::operation;

use crate::call::{Call, ResponseFuture, json};
use crate::error::report_error;
use crate::json::{Encode, object, table};

/// Returns the size of the state, its limit, and the fastest writers.
pub(crate) fn report(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let cluster = call.api.cluster.clone();
    let options = super::options(&call);
    let pretty = call.pretty();
    Ok(ResponseFuture::new(async move {
        let result = cluster.operate(operation::Capacity, options).await;
        let capacity = result.map_err(|error| report_error(&error))?;
        Ok(json(&*capacity, pretty))
    }))
}

impl Encode for Capacity {
    fn encode(&self, out: &mut Vec<u8>) {
        let state = match self.percent() {
            None => "unknown",
            Some(ALLOWANCE_PERCENT..) => "critical",
            Some(_) if self.is_warning() => "warning",
            Some(_) => "ok",
        };
        object(out, |o| {
            o.field("State", state)
                .field("Percent", &self.percent())
                .field("UsedBytes", &self.used_bytes())
                .field("Limit", &self.limit)
                .field("Kinds", &self.size)
                .field("Servers", &self.servers)
                .field("Writers", &self.writers);
        });
    }
}

impl Encode for Bound {
    fn encode(&self, out: &mut Vec<u8>) {
        let name = match self {
            Self::Memory => "memory",
            Self::Disk => "disk",
            Self::Setting => "setting",
        };
        name.encode(out);
    }
}

table!(Encode for Limit {
    bytes = "Bytes",
    bound = "Bound",
    server = "Server",
});

table!(Encode for StateSize {
    keys = "Keys",
    catalog = "Catalog",
    sessions = "Sessions",
    tokens = "Tokens",
    queries = "Queries",
    deletions = "Deletions",
    kept = "KeptStates",
});

table!(Encode for ServerRoom {
    name = "Name",
    memory_bytes = "MemoryBytes",
    max_state_bytes = "MaxStateBytes",
    disk_state_bytes = "DiskStateBytes",
});

table!(Encode for Writer {
    accessor = "AccessorID",
    description = "Description",
    address = "Address",
    growth_bytes = "GrowthBytes",
    refused = "Refused",
});
