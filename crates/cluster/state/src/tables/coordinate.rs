//! The table of network coordinates.

use imbl::OrdMap;
use model::{NodeCoordinate, RestoreMode, Text};

use crate::apply::Applier;
use crate::digest::{RowSum, hash_row};
use crate::restore::deletes_missing;
use crate::size::rows::coordinate_bytes;
use crate::tables::Table;

/// The coordinates, by lower-case node name.
#[derive(Debug, Clone, Default)]
pub(crate) struct Coordinates {
    rows: OrdMap<Text, NodeCoordinate>,
    /// The digest of the rows.
    pub(crate) sum: RowSum,
    /// The memory of the rows and their indexes.
    pub(crate) bytes: u64,
}

impl Coordinates {
    /// Inserts or replaces a coordinate. The node must exist.
    pub(crate) fn insert(&mut self, row: NodeCoordinate) {
        self.sum.add(hash_row(&row));
        self.bytes += coordinate_bytes(&row);
        let old = self.rows.insert(row.node.to_lowercase(), row);
        self.sum.subtract(old.as_ref().map(hash_row));
        self.bytes -= old.as_ref().map_or(0, coordinate_bytes);
    }

    /// Removes the coordinate of a node. Returns whether it existed.
    pub(crate) fn remove(&mut self, node_lower: &Text) -> bool {
        let old = self.rows.remove(node_lower);
        self.sum.subtract(old.as_ref().map(hash_row));
        self.bytes -= old.as_ref().map_or(0, coordinate_bytes);
        old.is_some()
    }

    /// Returns the coordinate of a node.
    pub(crate) fn get(&self, node_lower: &Text) -> Option<&NodeCoordinate> {
        self.rows.get(node_lower)
    }

    /// Returns all coordinates, sorted by lower-case node name.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &NodeCoordinate> {
        self.rows.values()
    }
}

impl Applier<'_> {
    /// Writes the coordinates of existing nodes.
    pub(crate) fn coordinates(&mut self, batch: Vec<NodeCoordinate>) {
        for row in batch {
            // A coordinate may arrive after its node was deregistered. Like Consul 0.7.1, ignore it.
            if self.state.catalog.node(&row.node.to_lowercase()).is_some() {
                self.state.coordinates.insert(row);
            }
        }
        self.touch_table(Table::Coordinates);
    }

    /// Writes the coordinates of a snapshot, for existing nodes. With [`RestoreMode::Replace`], deletes the others.
    pub(crate) fn restore_coordinates(&mut self, loaded: &Coordinates, mode: RestoreMode) {
        let mut has_changed = false;
        if deletes_missing(mode) {
            let rows = self.state.coordinates.iter();
            let removed: Vec<Text> = rows
                .map(|row| row.node.to_lowercase())
                .filter(|node| loaded.get(node).is_none())
                .collect();
            for node in removed {
                has_changed |= self.state.coordinates.remove(&node);
            }
        }
        for row in loaded.iter() {
            let node = row.node.to_lowercase();
            let is_same = self.state.coordinates.get(&node) == Some(row);
            if !is_same && self.state.catalog.node(&node).is_some() {
                self.state.coordinates.insert(row.clone());
                has_changed = true;
            }
        }
        if has_changed {
            self.touch_table(Table::Coordinates);
        }
    }
}
