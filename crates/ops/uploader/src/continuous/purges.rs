//! Finds the points that a store can't restore, since a purge has removed a version before its upload.
//!
//! Such a range begins with the record that writes a purged version, and ends before the one that replaces it. The uploader
//! stores a marker for the whole range before it publishes the object in which the range begins. So no crash can hide a range,
//! and nothing has to be remembered between two objects.

use std::collections::BTreeSet;
use std::time::Duration;

use model::history::{Cursor, Gap, Kind};
use model::{Index, Text};

use super::object::CopyError;
use super::source::{After, ReadError, Request, Source};
use crate::take::{STORE_TIMEOUT, within};
use backup::history::PointRange;
use backup::stores::{Marker, Store};

/// The most markers for one object. The last one then takes in the later ranges.
const RANGES_MAX: usize = 64;

/// A change that lacks a purged version.
#[derive(Debug, Clone)]
pub(super) struct PurgedChange {
    pub(super) index: Index,
    pub(super) object: (Kind, Text),
    /// Whether it lacks the version that it writes. Otherwise it lacks only the one that it replaces.
    pub(super) lacks_result: bool,
}

/// The purged ranges that begin in one object.
#[derive(Debug, Default)]
pub(super) struct Purges {
    /// The objects whose current version is missing.
    missing: BTreeSet<(Kind, Text)>,
    ranges: Vec<Gap>,
}

impl Purges {
    /// Takes the next change.
    pub(super) fn add(&mut self, change: &PurgedChange) {
        let was_whole = self.missing.is_empty();
        if change.lacks_result {
            self.missing.insert(change.object.clone());
        } else {
            self.missing.remove(&change.object);
        }
        match (was_whole, self.missing.is_empty()) {
            (true, true) => {}
            (true, false) if self.ranges.len() < RANGES_MAX => {
                self.ranges.push(Gap { from: change.index, to: change.index });
            }
            (_, false) => self.extend_to(change.index),
            (false, true) => self.extend_to(change.index - 1),
        }
    }

    fn extend_to(&mut self, index: Index) {
        if let Some(last) = self.ranges.last_mut() {
            last.to = last.to.max(index);
        }
    }

    /// Stores a marker for each range. `end` is the last record of the object.
    pub(super) async fn record(
        mut self,
        source: Source<'_>,
        store: &Store,
        end: Cursor,
    ) -> Result<(), CopyError> {
        self.read_to_end_of_range(source, end).await?;
        for Gap { from, to } in self.ranges {
            let marker = Marker::Purged(PointRange { timeline: end.timeline, from, to });
            within(STORE_TIMEOUT, store.write_marker(marker)).await?;
        }
        Ok(())
    }

    /// Reads on while a version is missing. A purge spares current versions, so the journal has the record that replaces it.
    async fn read_to_end_of_range(
        &mut self,
        source: Source<'_>,
        mut at: Cursor,
    ) -> Result<(), ReadError> {
        while !self.missing.is_empty() {
            let after = After::Cursor(at);
            let request = Request { after, upto: None, wait: Duration::ZERO, stored: None };
            let page = match source.read(request).await {
                Ok(Some(page)) => page,
                // The purge has not reached that record yet, so its upload has the version.
                Ok(None) => return Ok(()),
                // The timeline ends here, or a gap follows.
                Err(error) if error.is_final() => {
                    self.extend_to(at.record.index);
                    return Ok(());
                }
                Err(error) => return Err(error),
            };
            for change in &page.purged {
                if !self.missing.is_empty() {
                    self.add(change);
                }
            }
            at = page.end;
        }
        Ok(())
    }
}
