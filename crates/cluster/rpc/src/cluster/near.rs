//! Lists sorted by the distance from a node.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

use model::{Coordinate, CoordinateLookup, CoordinateNodes, Error, NodeCoordinate, Text};
use scheduler::Priority;

use crate::{Cluster, Consistency, ReadOptions};

/// Maximum number of nodes whose coordinates are read by name. For more nodes it is cheaper to read all coordinates.
const NAMES_MAX: usize = 256;

/// The longest list that is sorted on the event loop.
const INLINE_ROWS_MAX: usize = 1024;

impl Cluster {
    /// Sorts a list by the distance from the node `source`. Its order stays if that has no coordinate.
    ///
    /// `options` are those with which the list was read, and `node` returns the node of an element.
    pub async fn sort_by_distance<T: Send + 'static>(
        &self,
        options: &ReadOptions,
        source: &Text,
        mut list: Vec<T>,
        node: fn(&T) -> &Text,
    ) -> Vec<T> {
        let source = source.to_lowercase();
        let options = ReadOptions {
            token: options.token.clone(),
            datacenter: options.datacenter.clone(),
            // Coordinates are estimates, so stale ones are good enough.
            consistency: Consistency::Stale,
            ..ReadOptions::default()
        };
        let mut nodes: Option<BTreeSet<Text>> = (list.len() <= INLINE_ROWS_MAX)
            .then(|| list.iter().map(|element| node(element).to_lowercase()).collect());
        if let Some(nodes) = &mut nodes {
            // There is nothing to sort if all elements are on one node.
            if nodes.len() < 2 {
                return list;
            }
            nodes.insert(source.clone());
        }
        let read = pin!(coordinates(self, nodes, options));
        let coordinates = match self.while_answering(read).await {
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
