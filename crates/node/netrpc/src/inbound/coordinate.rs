//! The methods of `Coordinate`.

use model::{CoordinateLookup, CoordinateNodes, DatacenterCoordinates, Operation};
use rpc::WithMeta;

use super::call::{Call, Reply};
use crate::codec::catalog::NodeRequest;
use crate::codec::coordinate::{CoordinateUpdate, Coordinates, DatacenterMap};
use crate::codec::{Empty, QueryOptions, encode};

pub(super) async fn update(call: Call<'_>, request: CoordinateUpdate) -> Reply {
    call.operate(Operation::UpdateCoordinate(Box::new(request.coordinate)), &request.options)
        .await?;
    Ok(encode(&Empty {}))
}

pub(super) async fn datacenters(call: Call<'_>, _: Empty) -> Reply {
    let lists = call.cluster().datacenter_coordinates().await?.into_iter().flatten();
    let map = |DatacenterCoordinates { datacenter, coordinates }| DatacenterMap {
        datacenter,
        area: "wan".into(),
        coordinates,
    };
    Ok(encode(&Vec::from_iter(lists.map(map))))
}

pub(super) async fn nodes(call: Call<'_>, options: QueryOptions) -> Reply {
    let WithMeta { response, meta } = call.read(CoordinateNodes, &options).await?;
    call.respond(response.len(), move || Coordinates { coordinates: response, meta }).await
}

pub(super) async fn node(call: Call<'_>, request: NodeRequest) -> Reply {
    let read = CoordinateLookup { nodes: vec![request.node] };
    let WithMeta { response, meta } = call.read(read, &request.options).await?;
    Ok(encode(&Coordinates { coordinates: response, meta }))
}
