//! The model of a log: numbered entries, each of which points to the one before it.
//!
//! The entries of all generations form one forest, so a write is lost exactly if a log doesn't contain its entry.

use std::iter::successors;
use std::sync::Arc;

use bootstrap::Generation;
use model::history::{RecordId, Timeline, TimelineEnd};

/// A server's id in Raft. A server that has given up its data gets a new one.
pub(super) type MemberId = u64;

/// What the state after an entry says about its cluster.
#[derive(Debug, Clone)]
pub(super) struct Settings {
    pub(super) generation: Generation,
    /// The id of the generation that was founded, and from which this one descends.
    pub(super) founding: u32,
    pub(super) timeline: Timeline,
    pub(super) follows: Vec<TimelineEnd>,
    pub(super) voters: Vec<MemberId>,
    /// The voters and those that stand by.
    pub(super) members: Vec<MemberId>,
    pub(super) stores: Vec<usize>,
    pub(super) removed_stores: Vec<usize>,
    pub(super) root_count: usize,
}

/// An entry, and with it the log that ends there.
pub(super) struct Entry {
    /// Its position among all entries. Names and notes in the stores have it as the time of its record.
    pub(super) id: u64,
    pub(super) term: u64,
    pub(super) index: u64,
    pub(super) settings: Arc<Settings>,
    pub(super) previous: Option<Arc<Self>>,
}

impl Entry {
    pub(super) fn record(&self) -> RecordId {
        RecordId { index: self.index, time_ms: self.id }
    }

    /// Returns the entries of its log, from the last to the first.
    pub(super) fn backwards(self: &Arc<Self>) -> impl Iterator<Item = &Arc<Self>> {
        successors(Some(self), |entry| entry.previous.as_ref())
    }

    pub(super) fn contains(self: &Arc<Self>, other: &Self) -> bool {
        let found = self.backwards().find(|entry| entry.id <= other.id);
        found.is_some_and(|entry| entry.id == other.id)
    }

    pub(super) fn describe(&self) -> String {
        format!("index {} of generation {}", self.index, self.settings.generation.id)
    }
}

/// All entries that were ever appended.
#[derive(Default)]
pub(super) struct Entries(Vec<Arc<Entry>>);

impl Entries {
    pub(super) fn add(
        &mut self,
        previous: Option<Arc<Entry>>,
        (term, index): (u64, u64),
        settings: Arc<Settings>,
    ) -> Arc<Entry> {
        let entry = Entry { id: self.0.len() as u64, term, index, settings, previous };
        Arc::clone(self.0.push_mut(Arc::new(entry)))
    }

    pub(super) fn get(&self, id: u64) -> &Arc<Entry> {
        &self.0[usize::try_from(id).expect("an id is a position")]
    }
}
