//! The nodes by their metadata.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdSet;
use model::{Node, Text, TextMap, node_meta};

use super::Catalog;
use crate::budget::RowBudget;

/// Each pair of metadata with the lower-case name of its node.
#[derive(Debug, Clone, Default)]
pub(super) struct NodesByMeta(OrdSet<(Text, Text, Text)>);

impl NodesByMeta {
    /// Follows the creation, change or removal of a node.
    pub(super) fn replace(&mut self, name_lower: &Text, versions: [Option<&Node>; 2]) {
        let metas = versions.map(|node| node.map(|it| &it.meta));
        if metas[0] == metas[1] {
            return;
        }
        let [before, after] = metas.map(|meta| BTreeSet::from_iter(meta.into_iter().flatten()));
        let entry =
            |&(key, value): &(&Text, &Text)| (key.clone(), value.clone(), name_lower.clone());
        for gone in before.difference(&after) {
            self.0.remove(&entry(gone));
        }
        self.0.extend(after.difference(&before).map(entry));
    }

    /// Returns the sorted names of the nodes that have the rarest of these pairs.
    fn candidates<'a>(&'a self, wanted: &'a TextMap, budget: &RowBudget) -> Vec<&'a Text> {
        let nodes = |(key, value): (&'a Text, &'a Text)| {
            let entries = self.0.range((key.clone(), value.clone(), Text::default())..);
            entries.take_while(move |it| it.0 == *key && it.1 == *value).map(|it| &it.2)
        };
        let mut lists = Vec::from_iter(wanted.iter().map(|pair| (nodes(pair), Vec::new())));
        while !lists.is_empty() && budget.spend(lists.len()) {
            for (rest, names) in &mut lists {
                let Some(name) = rest.next() else { return std::mem::take(names) };
                names.push(name);
            }
        }
        Vec::new()
    }
}

impl Catalog {
    /// Returns the nodes that have all of these pairs, with their lower-case names, in order.
    pub(crate) fn nodes_with_meta<'a>(
        &'a self,
        wanted: &'a TextMap,
        budget: &RowBudget,
    ) -> Vec<(&'a Text, &'a Arc<Node>)> {
        if wanted.is_empty() {
            return budget.take(self.nodes.iter()).collect();
        }
        let names = self.nodes_by_meta.candidates(wanted, budget).into_iter();
        let nodes = names.filter_map(|name| Some((name, self.node(name)?)));
        // The index has decided for one of the pairs.
        if wanted.len() == 1 {
            return nodes.collect();
        }
        nodes.filter(|(_, node)| node_meta::has_all(&node.meta, wanted)).collect()
    }
}
