//! Network coordinates.

use model::{Coordinate, NodeCoordinate};

use crate::table::{Layout, table};

table! {
    |row: NodeCoordinate, input| Layout::Sorted(&[]);
    "Node" = node;
    "Coord" = coord;
}

table! {
    |coordinate: Coordinate, input| Layout::Sorted(&[]);
    "Vec" = vec;
    "Error" = error;
    "Adjustment" = adjustment;
    "Height" = height;
}
