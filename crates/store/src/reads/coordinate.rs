//! Reads of network coordinates.

use model::{CoordinateLookup, CoordinateNodes};

use crate::tables::Table;
use crate::view::{IndexedResponse, Read, View};
use crate::watch::WatchSet;

impl Read for CoordinateNodes {
    fn read(&self, view: &View, watch: &mut WatchSet) -> IndexedResponse<Self::Response> {
        let rows = view.state().coordinates.iter().cloned().collect();
        IndexedResponse::for_tables(view, watch, &[Table::Coordinates], rows)
    }
}

impl Read for CoordinateLookup {
    /// There are no blocking queries for this, so watching the whole table is enough.
    fn read(&self, view: &View, watch: &mut WatchSet) -> IndexedResponse<Self::Response> {
        let coordinates = &view.state().coordinates;
        let rows = self.nodes.iter().filter_map(|node| coordinates.get(&node.to_lowercase()));
        let rows = rows.cloned().collect();
        IndexedResponse::for_tables(view, watch, &[Table::Coordinates], rows)
    }
}
