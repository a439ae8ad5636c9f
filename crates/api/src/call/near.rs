//! `?near=`: lists sorted by the distance from a node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{
    Coordinate, CoordinateLookup, CoordinateNodes, Error, NodeCoordinate, Text, TypedRead,
    to_lowercase,
};
use rpc::{Cluster, Consistency, ListBody, ReadOptions};
use scheduler::Priority;

use crate::call::lists::{self, json_array};
use crate::call::selection::Selection;
use crate::call::{Call, ResponseFuture, json_body, read_error};
use crate::json;

impl Call<'_> {
    /// Like [`read`](Self::read) for a list, which is filtered, and sorted by distance if the request has `?near=`.
    ///
    /// `node` returns the node of an element, and `encode` appends its JSON to a buffer.
    pub(crate) fn read_list<Q, T>(
        &self,
        request: Q,
        options: ReadOptions,
        selection: Selection<T>,
        node: fn(&Arc<T>) -> &Text,
        encode: impl Fn(Arc<T>, &mut Vec<u8>) + Send + Sync + 'static,
    ) -> ResponseFuture
    where
        Q: TypedRead<Response = Vec<Arc<T>>> + 'static,
        T: Send + Sync + 'static,
    {
        let (read, source, pretty) = (self.list_read(&options), self.near_node(), self.pretty());
        // Most blocking queries take this path, which has a smaller future.
        if source.is_none() && selection.is_empty() {
            let show = move |list| std::future::ready(Ok(json_array(list, encode, pretty)));
            return ResponseFuture::new(read.respond((request, options), read_error, show));
        }
        let cluster = self.read_cluster();
        ResponseFuture::new(async move {
            let filter = selection.compile().await?;
            let distances = ReadOptions {
                token: options.token.clone(),
                datacenter: options.datacenter.clone(),
                // Coordinates are estimates, so stale ones are good enough.
                consistency: Consistency::Stale,
                ..ReadOptions::default()
            };
            let show = |list| async move {
                let list = match list {
                    ListBody::Streamed(list) if source.is_none() => {
                        let parts = filter.apply_to_parts(lists::parts(*list));
                        return Ok(json_body(json::parts_body(parts, encode, pretty)));
                    }
                    list => list.whole().await.map_err(|error| read_error(&error))?,
                };
                let mut list = filter.apply(list).await?;
                if let Some(source) = source {
                    list = sort_by_distance(&cluster, distances, source, list, node).await;
                }
                Ok(json_array(ListBody::Whole(list), encode, pretty))
            };
            read.respond((request, options), read_error, show).await
        })
    }

    /// The node of `?near=`, in lower case; `None` without one, for other datacenters, and if coordinates are disabled.
    fn near_node(&self) -> Option<Text> {
        let near = self.query.non_empty("near")?;
        let agent = &self.api.agent;
        let is_local = self
            .query
            .non_empty("dc")
            .is_none_or(|datacenter| datacenter == agent.datacenter().as_bytes());
        if self.api.config.disable_coordinates || !is_local {
            return None;
        }
        Some(if near == b"_agent" {
            to_lowercase(agent.node().as_bytes())
        } else {
            to_lowercase(near)
        })
    }
}

/// Maximum number of nodes whose coordinates are read by name. For more nodes it is cheaper to read all coordinates.
const NAMES_MAX: usize = 256;

/// The longest list that is sorted on the event loop.
const INLINE_ROWS_MAX: usize = 1024;

/// Sorts a list by the distance from `source`. Its order stays if the source has no coordinate.
async fn sort_by_distance<T: Send + 'static>(
    cluster: &Cluster,
    options: ReadOptions,
    source: Text,
    mut list: Vec<T>,
    node: fn(&T) -> &Text,
) -> Vec<T> {
    let mut nodes: Option<BTreeSet<Text>> = (list.len() <= INLINE_ROWS_MAX)
        .then(|| list.iter().map(|element| node(element).to_lowercase()).collect());
    if let Some(nodes) = &mut nodes {
        // There is nothing to sort if all elements are on one node.
        if nodes.len() < 2 {
            return list;
        }
        nodes.insert(source.clone());
    }
    let coordinates = match coordinates(cluster, nodes, options).await {
        Ok(coordinates) => coordinates,
        Err(error) => {
            tracing::debug!("failed to read coordinates, ?near= is ignored: {error}");
            return list;
        }
    };
    let is_long = list.len().max(coordinates.len()) > INLINE_ROWS_MAX;
    let sorted = move || {
        sort(&mut list, node, &source, coordinates);
        list
    };
    if is_long { scheduler::offload(Priority::Low, sorted).await } else { sorted() }
}

fn sort<T>(list: &mut [T], node: fn(&T) -> &Text, source: &Text, coordinates: Vec<NodeCoordinate>) {
    let coordinates: BTreeMap<Text, Coordinate> = coordinates
        .into_iter()
        .map(|coordinate| (coordinate.node.to_lowercase(), coordinate.coord))
        .collect();
    let Some(from) = coordinates.get(source) else {
        return;
    };
    // Nodes without a coordinate come last.
    list.sort_by_cached_key(|element| {
        let to = coordinates.get(&node(element).to_lowercase());
        Distance(to.map_or(f64::INFINITY, |to| from.distance_to(to)))
    });
}

/// Reads the coordinates of these nodes, and possibly of others. `None` reads all.
async fn coordinates(
    cluster: &Cluster,
    nodes: Option<BTreeSet<Text>>,
    options: ReadOptions,
) -> Result<Vec<NodeCoordinate>, Error> {
    let Some(nodes) = nodes.filter(|nodes| nodes.len() <= NAMES_MAX) else {
        let result = cluster.read(CoordinateNodes, options).await?;
        return Ok(result.response);
    };
    let nodes = nodes.into_iter().collect();
    let result = cluster.read(CoordinateLookup { nodes }, options).await?;
    Ok(result.response)
}

/// A distance with a total order.
#[derive(PartialEq)]
struct Distance(f64);

impl Eq for Distance {}

impl PartialOrd for Distance {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Distance {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.total_cmp(&other.0)
    }
}
