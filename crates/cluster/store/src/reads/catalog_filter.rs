//! Reads of services and checks by a filter expression or by the metadata of their nodes.
//!
//! Hidden rows are never tested, so that a caller can't probe their fields.

use std::collections::{BTreeMap, BTreeSet};

use filter::catalog::{has_node_meta, service_node};
use model::{
    CheckList, Error, Instance, MatchingChecks, MatchingServices, Row, Summary, Text, node_meta,
};

use crate::tables::Table;
use crate::view::{IndexedResponse, Read, ReadContext, View};
use crate::watch::WatchSet;

impl Read for MatchingServices {
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<Self::Response> {
        // The number of rows doesn't bound the work of an expression, so only an unlimited budget suffices.
        let response = if cx.budget.spend(usize::MAX) {
            matching_services(self, view, &cx).map_err(|error| Error::invalid(error.to_string()))
        } else {
            Ok(Summary { rows: Vec::new(), total: 0, is_filtered: false })
        };
        IndexedResponse::for_tables(view, cx.watch, &[Table::Nodes, Table::Services], response)
    }
}

fn matching_services(
    request: &MatchingServices,
    view: &View,
    cx: &ReadContext<'_>,
) -> Result<Summary<(Text, Vec<Text>)>, filter::Error> {
    let predicate = filter::all(vec![
        has_node_meta(request.node_meta.clone(), |row: &Instance| &row.node),
        filter::compile(&request.expression, service_node, &request.datacenter)?,
    ]);
    let budget = filter::Budget::background();
    let mut is_filtered = false;
    let mut services: BTreeMap<&Text, BTreeSet<&Text>> = BTreeMap::new();
    for row in view.state().catalog.all_instances() {
        if !row.is_visible(cx.permissions) {
            is_filtered = true;
        } else if budget.evaluate(&predicate, row)? {
            services
                .entry(&row.service.name)
                .or_default()
                .extend(row.service.tags.iter().flatten());
        }
    }
    let total = services.len();
    let rows = services
        .into_iter()
        .map(|(name, tags)| (name.clone(), tags.into_iter().cloned().collect()));
    Ok(Summary { rows: rows.collect(), total, is_filtered })
}

impl Read for MatchingChecks {
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<Self::Response> {
        let ReadContext { watch, permissions, budget } = cx;
        let unwatched = ReadContext { watch: &mut WatchSet::disabled(), permissions, budget };
        let mut checks = match &self.list {
            CheckList::Service(list) => list.execute(view, unwatched).response,
            CheckList::State(list) => list.execute(view, unwatched).response,
        };
        let has_meta = |node: &Text| {
            let node = view.state().catalog.node(&node.to_lowercase());
            node.is_some_and(|node| node_meta::has_all(&node.meta, &self.node_meta))
        };
        // The server removes the hidden checks, and reports that it did.
        checks.retain(|check| {
            budget.spend(self.node_meta.len())
                && (!check.is_visible(permissions) || has_meta(&check.node))
        });
        IndexedResponse::for_tables(view, watch, &[Table::Nodes, Table::Checks], checks)
    }
}
