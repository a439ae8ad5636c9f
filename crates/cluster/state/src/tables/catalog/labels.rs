//! The index of the instances of large services by tag and by named port.

use std::ops::Range;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use model::{Service, Text};

use super::instances::InstanceRow;
use super::{Catalog, HealthyInstance, HealthyInstances, IndexKey, Key};
use crate::budget::RowBudget;
use crate::tables::reversed_name::ReversedName;

/// Services up to this size have no index, since visiting their instances is cheap and an index takes memory.
pub(crate) const UNINDEXED_MAX: usize = 64;

/// The number of index entries that cost as much to visit as one row.
const ENTRIES_PER_ROW: usize = 8;

/// What a lookup can ask of an instance, ignoring case.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Label {
    Tag(ReversedName),
    Port(Text),
}

impl Label {
    pub(crate) fn tag(tag: &Text) -> Self {
        Self::Tag(ReversedName::new(tag))
    }

    pub(crate) fn port(name: &Text) -> Self {
        Self::Port(name.to_lowercase())
    }
}

/// A label with an instance that has it.
type Entry = (Label, Arc<Key>);

/// The entries by lower-case service name. A service that shrinks keeps its index until its last instance is gone.
#[derive(Debug, Clone, Default)]
pub(super) struct Labels(OrdMap<Text, OrdSet<Entry>>);

impl Labels {
    /// Returns the keys of the instances with a label, sorted; `None` if the service has no index.
    fn keys<'a>(
        &'a self,
        name_lower: &Text,
        label: Label,
    ) -> Option<impl Iterator<Item = &'a Key> + use<'a>> {
        let entries = self.0.get(name_lower)?.range(first_entry(label.clone())..);
        Some(entries.take_while(move |(of, _)| *of == label).map(|(_, key)| &**key))
    }
}

fn first_entry(label: Label) -> Entry {
    (label, Arc::default())
}

fn entries<'a>(
    (_, node, id): &IndexKey,
    service: &'a Service,
) -> impl Iterator<Item = Entry> + use<'a> {
    let key = Arc::new((node.clone(), id.clone()));
    let tags = service.tags.iter().flatten().map(Label::tag);
    let ports = service.ports().iter().map(|port| Label::port(&port.name));
    tags.chain(ports).map(move |label| (label, Arc::clone(&key)))
}

impl Catalog {
    /// Indexes an instance in place of its previous version. The instances and their tallies are up to date.
    pub(super) fn relabel(&mut self, key: &IndexKey, [before, after]: [Option<&Service>; 2]) {
        if before.zip(after).is_some_and(|(a, b)| a.tags == b.tags && a.ports() == b.ports()) {
            return;
        }
        let name = &key.0;
        if !self.labels.0.contains_key(name) {
            let counts = after.and_then(|service| self.tallies.counts(&service.name));
            if counts.is_some_and(|it| it.total() > UNINDEXED_MAX) {
                let first = (name.clone(), Text::default(), Text::default());
                let rows = self.instances.range(first..).take_while(|(key, _)| key.0 == *name);
                let index = rows.flat_map(|(key, row)| entries(key, &row.instance.service));
                self.labels.0.insert(name.clone(), index.collect());
            }
        } else if after.is_none() && self.stored_instances_of(name.clone()).next().is_none() {
            self.labels.0.remove(name);
        } else if let Some(index) = self.labels.0.get_mut(name) {
            for entry in before.into_iter().flat_map(|service| entries(key, service)) {
                index.remove(&entry);
            }
            index.extend(after.into_iter().flat_map(|service| entries(key, service)));
        }
    }

    /// Returns the instances of a service that have a tag, sorted by node and id; `None` if the service is too small for an
    /// index.
    pub(crate) fn instances_with_tag<'a>(
        &'a self,
        name_lower: &'a Text,
        tag_lower: &Text,
    ) -> Option<impl Iterator<Item = InstanceRow> + use<'a>> {
        let keys = self.labels.keys(name_lower, Label::tag(tag_lower))?;
        Some(
            keys.filter_map(|key| Some(self.with_current_node(&key.0, self.row(name_lower, key)?))),
        )
    }

    /// Collects the healthy instances of a service that have a label, unless drawing `limit` of them from all is cheaper.
    pub(crate) fn healthy_instances_with(
        &self,
        name_lower: &Text,
        label: Label,
        limit: usize,
        budget: &RowBudget,
    ) -> Option<HealthyInstances> {
        let keys = self.labels.keys(name_lower, label)?;
        let all = self.healthy_instances_of(name_lower)?.len();
        // If k instances have the label, it takes about `all * limit / k` draws.
        let most = all.saturating_mul(limit).isqrt().min(all / 4);
        let keys: Vec<&Key> = keys.take(most + 1).collect();
        budget.spend(keys.len() / ENTRIES_PER_ROW);
        (keys.len() <= most).then(|| {
            let mut healthy = HealthyInstances::default();
            for key in budget.take(keys.into_iter()) {
                if let Some(instance) = self.row(name_lower, key).and_then(InstanceRow::if_healthy)
                {
                    healthy.put(None, instance);
                }
            }
            healthy
        })
    }

    /// Returns whether a healthy instance of a service that `counts` has a tag that ends with a dot and `tag_lower`.
    pub(crate) fn has_longer_tag(
        &self,
        name_lower: &Text,
        tag_lower: &Text,
        counts: impl Fn(&HealthyInstance) -> bool,
        budget: &RowBudget,
    ) -> bool {
        let Some(healthy) = self.healthy_instances_of(name_lower) else { return false };
        let Some(index) = self.labels.0.get(name_lower) else {
            return budget.take(0..healthy.len()).filter_map(|at| healthy.get(at)).any(|it| {
                let mut tags = it.instance.service.tags.iter().flatten();
                tags.any(|tag| model::is_name_below(tag, tag_lower)) && counts(it)
            });
        };
        let Range { start, end } = ReversedName::below(tag_lower);
        let longer = index.range(first_entry(Label::Tag(start))..first_entry(Label::Tag(end)));
        let rows = budget.take(longer).filter_map(|(_, key)| self.row(name_lower, key));
        rows.filter_map(InstanceRow::if_healthy).any(|it| counts(&it))
    }

    fn row(&self, name_lower: &Text, (node, id): &Key) -> Option<&InstanceRow> {
        self.instances.get(&(name_lower.clone(), node.clone(), id.clone()))
    }
}
