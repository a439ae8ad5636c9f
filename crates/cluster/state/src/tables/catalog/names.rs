//! The index of service names and tags, from which `/v1/catalog/services` is answered without visiting instances.

use std::sync::{Arc, OnceLock};

use imbl::OrdMap;
use model::{Service, ServiceTags, Text};

use crate::budget::RowBudget;
use crate::size::rows::{NAME_ENTRY, has_labels, label_bytes, labels_bytes, service_name_bytes};

/// The number of index entries that cost as much to list as one row of another table. They are small and adjacent.
const ENTRIES_PER_ROW: usize = 8;

/// A service name as it was written, alone or with one of its tags.
type Entry = (Text, Option<Text>);

/// The names of all services with their tags.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServiceNames {
    /// How often each entry occurs among all instances.
    counts: OrdMap<Entry, usize>,
    /// The list, built by the first read. Versions of the state share it until an entry appears or disappears.
    list: Arc<OnceLock<ServiceTags>>,
    /// The memory of this index, and of all else that depends on how many instances have a name.
    pub(super) bytes: u64,
}

impl ServiceNames {
    /// Counts an instance in place of its previous version.
    pub(super) fn replace(&mut self, before: Option<&Service>, service: &Service) {
        if before.is_some_and(|before| before.name == service.name && before.tags == service.tags) {
            return;
        }
        // The last entry is the name alone.
        let mut instances = 0;
        for entry in entries(service) {
            instances = self.add_entry(entry);
        }
        self.bytes += self.bytes_of_instance(service, instances);
        if let Some(before) = before {
            self.remove(before);
        }
    }

    /// Counts an entry, and returns how often it occurs.
    fn add_entry(&mut self, entry: Entry) -> usize {
        if let Some(count) = self.counts.get_mut(&entry) {
            *count += 1;
            return *count;
        }
        self.counts.insert(entry, 1);
        self.list = Arc::default();
        self.bytes += NAME_ENTRY;
        1
    }

    /// Stops counting an instance.
    pub(super) fn remove(&mut self, service: &Service) {
        self.bytes -= self.bytes_of_instance(service, self.instances(service));
        for entry in entries(service) {
            match self.counts.get_mut(&entry) {
                Some(count) if *count > 1 => *count -= 1,
                Some(_) => {
                    self.counts.remove(&entry);
                    self.list = Arc::default();
                    self.bytes -= NAME_ENTRY;
                }
                None => {}
            }
        }
    }

    /// Returns the number of instances that have the name of this one.
    fn instances(&self, service: &Service) -> usize {
        self.counts.get(&(service.name.clone(), None)).copied().unwrap_or(0)
    }

    /// Returns the memory that depends on the last of this many instances, apart from its entries, which are counted.
    fn bytes_of_instance(&self, service: &Service, instances: usize) -> u64 {
        let others = instances.saturating_sub(1);
        let mut bytes = service_name_bytes(instances) - service_name_bytes(others);
        if has_labels(others) {
            bytes += labels_bytes(service);
        } else if has_labels(instances) {
            let entries = self.counts.range((service.name.clone(), Some(Text::default()))..);
            for ((_, tag), count) in entries.take_while(|((name, _), _)| *name == service.name) {
                bytes += *count as u64 * tag.as_ref().map_or(0, label_bytes);
            }
        }
        bytes
    }

    /// Estimates by how much a new instance raises [`Self::bytes`], without a visit to the tags of the others.
    pub(crate) fn growth(&self, service: &Service) -> u64 {
        self.estimate(service, self.instances(service), 0)
    }

    /// Estimates by how much the removal of an instance lowers [`Self::bytes`].
    pub(crate) fn shrinkage(&self, service: &Service) -> u64 {
        self.estimate(service, self.instances(service).saturating_sub(1), 1)
    }

    /// Estimates the memory that depends on an instance beside `others`. An entry is its own if it has `own_count`.
    fn estimate(&self, service: &Service, others: usize, own_count: usize) -> u64 {
        let is_own = |entry: &Entry| self.counts.get(entry).copied().unwrap_or(0) == own_count;
        let own_entries = entries(service).filter(is_own).count() as u64;
        let labels = if has_labels(others + 1) { labels_bytes(service) } else { 0 };
        own_entries * NAME_ENTRY + labels + service_name_bytes(others + 1)
            - service_name_bytes(others)
    }

    /// Returns the list. A cached one is charged, too, since the caller may have to filter it.
    pub(crate) fn list(&self, budget: &RowBudget) -> ServiceTags {
        if !budget.spend(self.counts.len().div_ceil(ENTRIES_PER_ROW)) {
            return ServiceTags::default();
        }
        self.list.get_or_init(|| self.build_list()).clone()
    }

    fn build_list(&self) -> ServiceTags {
        let mut list: Vec<(Text, Vec<Text>)> = Vec::new();
        // A name alone sorts before the same name with a tag.
        for (name, tag) in self.counts.keys() {
            match tag.as_ref().zip(list.last_mut()) {
                Some((tag, (_, tags))) => tags.push(tag.clone()),
                None => list.push((name.clone(), Vec::new())),
            }
        }
        list.into()
    }
}

fn entries(service: &Service) -> impl Iterator<Item = Entry> {
    let tags = service.tags.iter().flatten().cloned().map(Some);
    tags.chain([None]).map(|tag| (service.name.clone(), tag))
}
