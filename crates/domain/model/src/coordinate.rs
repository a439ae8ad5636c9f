//! Network coordinates (Vivaldi), which estimate the round-trip time between nodes.

use serde::{Deserialize, Serialize};

use crate::Text;

/// A network coordinate: a point in the space of round-trip times, in seconds.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Coordinate {
    /// The Euclidean part; eight dimensions in practice.
    pub vec: Vec<f64>,
    /// The estimated error of the coordinate.
    pub error: f64,
    /// A correction of the distance, which may be negative.
    pub adjustment: f64,
    /// The delay of the node's access link, which is part of every path.
    pub height: f64,
}

impl Coordinate {
    /// Returns the estimated round-trip time to another coordinate, in seconds; infinite if the dimensions differ.
    ///
    /// The result is never negative or NaN, so distances can be sorted.
    pub fn distance_to(&self, other: &Self) -> f64 {
        if self.vec.len() != other.vec.len() {
            return f64::INFINITY;
        }
        let squares = self.vec.iter().zip(&other.vec).map(|(a, b)| (a - b) * (a - b));
        let raw = squares.sum::<f64>().sqrt() + self.height + other.height;
        let corrected = raw + self.adjustment + other.adjustment;
        // A correction that would make the distance negative is ignored.
        let distance = if corrected > 0.0 { corrected } else { raw };
        if distance >= 0.0 { distance } else { f64::INFINITY }
    }
}

/// The coordinate of a node.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct NodeCoordinate {
    /// The node's name.
    pub node: Text,
    /// The node's coordinate.
    pub coord: Coordinate,
}

/// The WAN coordinates of the servers of one datacenter.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DatacenterCoordinates {
    /// The datacenter's name.
    pub datacenter: Text,
    /// The coordinates of the servers that have one.
    pub coordinates: Vec<NodeCoordinate>,
}

/// Lists the coordinates of all nodes, sorted by lower-case name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoordinateNodes;

/// Reads the coordinates of these nodes, in the same order and without nodes that have none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoordinateLookup {
    /// The nodes' names, ignoring case.
    pub nodes: Vec<Text>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distances() {
        let at = |x: f64, height: f64, adjustment: f64| Coordinate {
            vec: vec![x, 0.0],
            error: 0.0,
            adjustment,
            height,
        };
        let micros = |from: &Coordinate, to: &Coordinate| (from.distance_to(to) * 1e6).round();
        let here = at(0.0, 0.001, 0.0);
        for (to, expected) in [
            (at(0.01, 0.002, 0.0), 13_000.0),
            (at(-0.01, 0.002, 0.0), 13_000.0),
            (at(0.01, 0.002, -0.001), 12_000.0),
            // an adjustment that makes the sum negative is ignored
            (at(0.01, 0.002, -0.02), 13_000.0),
            // invalid values give an infinite distance
            (at(f64::NAN, 0.0, 0.0), f64::INFINITY),
            (at(0.01, -5.0, 0.0), f64::INFINITY),
            (Coordinate::default(), f64::INFINITY),
        ] {
            assert_eq!(micros(&here, &to), expected, "{to:?}");
            assert_eq!(micros(&to, &here), expected, "{to:?}");
        }
    }
}
