//! `/v1/coordinate/`: network coordinates, from which round-trip times are estimated.

use model::{Coordinate, CoordinateNodes, NodeCoordinate};

use crate::call::{Call, ResponseFuture, json};
use crate::http::Response;
use crate::json::{Encode, object};

/// Returns the LAN coordinates of all nodes.
pub(crate) fn nodes(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    Ok(call.read_json(CoordinateNodes, options))
}

/// Returns the WAN coordinates of the servers of each datacenter.
///
/// There is no WAN gossip, so the result is this datacenter without coordinates.
pub(crate) fn datacenters(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let own = Datacenter { name: call.api.agent.datacenter(), coordinates: Vec::new() };
    Ok(json(&[own], call.pretty()).into())
}

struct Datacenter<'a> {
    name: &'a str,
    coordinates: Vec<NodeCoordinate>,
}

impl Encode for Datacenter<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Datacenter", self.name).field("Coordinates", &self.coordinates);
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
