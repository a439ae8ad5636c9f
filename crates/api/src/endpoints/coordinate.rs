//! `/v1/coordinate/`: network coordinates, from which round-trip times are estimated.

use http_server::{Response, StatusCode};
use model::{
    Coordinate, CoordinateLookup, CoordinateNodes, DatacenterCoordinates, NodeCoordinate,
    Operation, Text,
};

use crate::call::{Call, ResponseFuture, collect_json, decode_body, json_list};
use crate::endpoints::catalog::skip_or_refuse;
use crate::error::cluster_error;
use crate::json::{DecodeError, Encode, Reader, decode, object};

/// The most dimensions that are decoded. Servers check the exact number.
const DIMENSIONS_MAX: usize = 64;

/// Returns the LAN coordinates of all nodes.
pub(crate) fn nodes(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    Ok(call.read_json(CoordinateNodes, options))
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
    let options = call.leader_options();
    let api = call.api.clone();
    Ok(ResponseFuture::new(async move {
        let update = decode_body(&collect_json(&api, call.body).await?, read_update)?;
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

fn read_update(reader: &mut Reader<'_>) -> Result<NodeCoordinate, DecodeError> {
    let mut update = NodeCoordinate { node: Text::default(), coord: Coordinate::default() };
    reader.object(|reader, name| match name {
        b"node" => reader.text().map(|node| update.node = node.unwrap_or_default()),
        b"coord" => read_coordinate(reader).map(|coord| update.coord = coord),
        b"segment" => match reader.text()?.filter(|segment| !segment.is_empty()) {
            Some(_) => Err(DecodeError::Value("there are no network segments; omit it".to_owned())),
            None => Ok(()),
        },
        _ => skip_or_refuse(reader, name),
    })?;
    Ok(update)
}

fn read_coordinate(reader: &mut Reader<'_>) -> Result<Coordinate, DecodeError> {
    let mut coord = Coordinate::default();
    reader.object(|reader, name| {
        let field = match name {
            b"vec" => return read_vector(reader).map(|vec| coord.vec = vec),
            b"error" => &mut coord.error,
            b"adjustment" => &mut coord.adjustment,
            b"height" => &mut coord.height,
            _ => return reader.skip(),
        };
        reader.f64().map(|number| *field = number.unwrap_or_default())
    })?;
    Ok(coord)
}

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
