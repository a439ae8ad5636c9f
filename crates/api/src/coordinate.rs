//! `/v1/coordinate/`: network coordinates, from which round-trip times are estimated.

use model::{Coordinate, CoordinateNodes, DatacenterCoordinates, NodeCoordinate};

use crate::call::{Call, ResponseFuture, json_list};
use crate::error::cluster_error;
use crate::http::Response;
use crate::json::{Encode, object};

/// Returns the LAN coordinates of all nodes.
pub(crate) fn nodes(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    Ok(call.read_json(CoordinateNodes, options))
}

/// Returns the WAN coordinates of the servers of each datacenter.
pub(crate) fn datacenters(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (api, pretty) = (call.api.clone(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let lists = api.cluster.datacenter_coordinates().await;
        let lists = lists.map_err(|error| cluster_error(&error))?.unwrap_or_else(|| {
            let datacenter = api.agent.datacenter().into();
            vec![DatacenterCoordinates { datacenter, coordinates: Vec::new() }]
        });
        Ok(json_list(lists, pretty))
    }))
}

impl Encode for DatacenterCoordinates {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Datacenter", &self.datacenter).field("Coordinates", &self.coordinates);
        });
    }
}

impl Encode for NodeCoordinate {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Node", &self.node).field("Coord", &self.coord);
        });
    }
}

impl Encode for Coordinate {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Vec", &self.vec)
                .field("Error", &self.error)
                .field("Adjustment", &self.adjustment)
                .field("Height", &self.height);
        });
    }
}
