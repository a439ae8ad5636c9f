//! `/v1/coordinate/`: network coordinates, from which round-trip times are estimated.

use http_server::{Response, StatusCode};
use model::{
    Coordinate, CoordinateLookup, CoordinateNodes, DatacenterCoordinates, NodeCoordinate,
    Operation, Text,
};

use crate::call::{Call, ResponseFuture, collect_json, decode_body, json_rows};
use crate::endpoints::catalog::skip_or_refuse;
use crate::error::cluster_error;
use crate::json::{Decode, DecodeError, Encode, Envelope, Reader, decode, object, table};

/// The most dimensions that are decoded. Servers check the exact number.
const DIMENSIONS_MAX: usize = 64;

/// Returns the LAN coordinates of all nodes.
pub(crate) fn nodes(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (options, output) = (call.read_options()?, Output::of(&call));
    Ok(call.read(CoordinateNodes, options, move |rows| output.nodes(rows)))
}

/// Returns a list with the LAN coordinate of one node, or 404 if it has none.
pub(crate) fn node(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (options, output) = (call.read_options()?, Output::of(&call));
    let nodes = vec![Text::from(call.required_path_param("Missing node name")?)];
    Ok(call.read(CoordinateLookup { nodes }, options, move |found| {
        if found.is_empty() { Response::new(StatusCode::NOT_FOUND) } else { output.nodes(found) }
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
    let (api, output) = (call.api.clone(), Output::of(&call));
    Ok(ResponseFuture::new(async move {
        let lists = api.cluster.datacenter_coordinates().await;
        let lists = lists.map_err(|error| cluster_error(&error))?.unwrap_or_else(|| {
            let datacenter = api.agent.datacenter().into();
            vec![DatacenterCoordinates { datacenter, coordinates: Vec::new() }]
        });
        Ok(json_rows(
            Envelope::array(),
            lists,
            move |it, out| Shown(&it, output).encode(out),
            output.pretty,
        ))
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

/// How coordinates are encoded.
#[derive(Clone, Copy)]
struct Output {
    /// Whether they have only the fields of Consul 0.7.1.
    is_legacy: bool,
    pretty: bool,
}

impl Output {
    fn of(call: &Call<'_>) -> Self {
        Self { is_legacy: call.api.config.legacy_responses, pretty: call.pretty() }
    }

    fn nodes(self, rows: Vec<NodeCoordinate>) -> Response {
        json_rows(
            Envelope::array(),
            rows,
            move |row, out| Shown(&row, self).encode(out),
            self.pretty,
        )
    }
}

struct Shown<'a, T>(&'a T, Output);

impl Encode for Shown<'_, DatacenterCoordinates> {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self(list, output) = *self;
        let rows: Vec<_> = list.coordinates.iter().map(|row| Shown(row, output)).collect();
        object(out, |o| {
            o.field("Datacenter", &list.datacenter);
            if !output.is_legacy {
                o.field("AreaID", "wan");
            }
            o.field("Coordinates", &rows);
        });
    }
}

impl Encode for Shown<'_, NodeCoordinate> {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Node", &self.0.node);
            if !self.1.is_legacy {
                o.field("Segment", "");
            }
            o.field("Coord", &self.0.coord);
        });
    }
}
