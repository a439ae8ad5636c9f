//! `/v1/operator/usage`: the number of nodes and services.

use std::collections::BTreeMap;

use http_server::Response;
use model::{CatalogUsage, Error, Text, Usage};
use rpc::{Cluster, ReadOptions, WithMeta};

use crate::call::{Call, ResponseFuture, json, read_error, with_meta};
use crate::json::{Encode, object};

/// The kinds of service mesh instances that Consul counts. There are none.
const MESH_KINDS: [&str; 6] = [
    "api-gateway",
    "connect-native",
    "connect-proxy",
    "ingress-gateway",
    "mesh-gateway",
    "terminating-gateway",
];

/// Returns the usage of one datacenter, or with `?global` of all. Only the first one blocks.
pub(crate) fn usage(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (cluster, options) = (call.read_cluster(), call.read_options()?);
    let datacenter = call.row_format().datacenter;
    let (is_global, pretty) = (call.query.is_on("global"), call.pretty());
    Ok(ResponseFuture::new(async move {
        let result = cluster.read(CatalogUsage, options.clone()).await;
        let WithMeta { response, meta } = result.map_err(|error| read_error(&error))?;
        let mut report = Report([(datacenter, response)].into(), meta.index, meta.known_leader);
        if is_global {
            report.add_others(&cluster, options).await.map_err(|error| read_error(&error))?;
        }
        Ok(with_meta(json(&report, pretty), &meta))
    }))
}

/// The usage by datacenter, and the index and the leader's presence of the first one.
struct Report(BTreeMap<Text, Usage>, u64, bool);

impl Report {
    async fn add_others(&mut self, cluster: &Cluster, options: ReadOptions) -> Result<(), Error> {
        let mut names = cluster.datacenters().await?.unwrap_or_default();
        names.retain(|name| !self.0.contains_key(name));
        for name in names {
            let options = ReadOptions { datacenter: name.clone(), index: 0, ..options.clone() };
            self.0.insert(name, cluster.read(CatalogUsage, options).await?.response);
        }
        Ok(())
    }
}

impl Encode for Report {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Usage", &self.0).field("Index", &self.1).field("KnownLeader", &self.2);
        });
    }
}

impl Encode for Usage {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Nodes", &self.nodes)
                .field("Services", &self.services)
                .field("ServiceInstances", &self.instances)
                .field(
                    "ConnectServiceInstances",
                    &BTreeMap::from(MESH_KINDS.map(|kind| (kind, 0_u64))),
                )
                .field("BillableServiceInstances", &self.instances.saturating_sub(self.servers));
        });
    }
}
