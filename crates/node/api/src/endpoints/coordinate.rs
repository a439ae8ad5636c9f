//! `/v1/coordinate/`: network coordinates, from which round-trip times are estimated.

use http_server::{Response, StatusCode};
use model::{
    Coordinate, CoordinateLookup, CoordinateNodes, DatacenterCoordinates, NodeCoordinate,
    Operation, Text,
};

use crate::call::{Call, ResponseFuture, collect_json, decode_body, json_list};
use crate::endpoints::catalog::skip_or_refuse;
use crate::error::cluster_error;
use crate::json::{Decode, DecodeError, Encode, Reader, decode, object, table};

/// The most dimensions that are decoded. Servers check the exact number.
const DIMENSIONS_MAX: usize = 64;

/// Returns the LAN coordinates of all nodes.
pub(crate) fn nodes(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (options, pretty) = (call.read_options()?, call.pretty());
    Ok(call.read(CoordinateNodes, options, move |rows| json_list(rows, pretty)))
}

/// Returns a list with the LAN coordinate of one node, or 404 if it has none.
pub(crate) fn node(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (options, pretty) = (call.read_options()?, call.pretty());
    let nodes = vec![Text::from(call.required_path_param("Missing node name")?)];
    Ok(call.read(CoordinateLookup { nodes }, options, move |found| {
        if found.is_empty() {
            Response::new(StatusCode::NOT_FOUND)
        } else {
            json_list(found, pretty)
        }
    }))
}

/// Sets the LAN coordinate of a node without an agent. The leader stores it with its next batch.
pub(crate) fn update(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let mut options = call.leader_options();
    let api = call.api.clone();
    Ok(ResponseFuture::new(async move {
        let (update, datacenter) = decode_body(&collect_json(&api, call.body).await?, read_update)?;
        if options.datacenter.is_empty() {
            options.datacenter = datacenter;
        }
        let operation = Operation::UpdateCoordinate(Box::new(update));
        api.cluster.operate(operation, options).await.map_err(|error| cluster_error(&error))?;
        Ok(Response::new(StatusCode::OK))
    }))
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

/// Decodes a coordinate, and returns it with its datacenter.
fn read_update(reader: &mut Reader<'_>) -> Result<(NodeCoordinate, Text), DecodeError> {
    let mut datacenter = Text::default();
    let mut update = NodeCoordinate { node: Text::default(), coord: Coordinate::default() };
    reader.object(|reader, name| match name {
        b"node" => update.node.decode(reader),
        b"datacenter" => datacenter.decode(reader),
        b"coord" => update.coord.decode(reader),
        b"segment" => match reader.text()?.filter(|segment| !segment.is_empty()) {
            Some(_) => Err(DecodeError::Value("there are no network segments; omit it".to_owned())),
            None => Ok(()),
        },
        _ => skip_or_refuse(reader, name),
    })?;
    Ok((update, datacenter))
}

table!(Encode, Decode for Coordinate {
    vec = "Vec" read(read_vector),
    error = "Error",
    adjustment = "Adjustment",
    height = "Height",
});

fn read_vector(reader: &mut Reader<'_>) -> Result<Vec<f64>, DecodeError> {
    let mut vector = Vec::new();
    reader.list(|reader| {
        if vector.len() == DIMENSIONS_MAX {
            return Err(DecodeError::Value(format!("more than {DIMENSIONS_MAX} dimensions")));
        }
        reader.f64().map(|number| vector.push(number.unwrap_or_default()))
    })?;
    Ok(vector)
}

pub(crate) fn fuzz(bytes: &[u8]) {
    let _ = decode(bytes, read_update);
}

impl Encode for DatacenterCoordinates {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Datacenter", &self.datacenter)
                .field("AreaID", "wan")
                .field("Coordinates", &self.coordinates);
        });
    }
}

impl Encode for NodeCoordinate {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Node", &self.node).field("Segment", "").field("Coord", &self.coord);
        });
    }
}
