//! Reads the whole journal of a server: each record is the observer's, and what it lacks is named.

use std::collections::BTreeSet;
use std::time::Duration;

use model::history::{Change, Gap, HistoryChanges, Point, Position};
use rpc::Consistency;

use super::caller::{Caller, read};
use super::rows::key;
use super::shown::{AGREEMENT, Between, Place};
use super::truth::{Run, StepId, Truth};
use super::writers::values_in;
use crate::check::Violation;
use crate::world::ServerHandle;

/// What a server has of the records up to its state.
pub(super) struct Holdings {
    /// Its newest record.
    pub(super) last: StepId,
    pub(super) held: BTreeSet<StepId>,
    /// The records in its gaps.
    pub(super) missing: BTreeSet<StepId>,
}

/// One response of a list, newest change first.
struct Page {
    changes: Vec<Change>,
    gaps: Vec<Gap>,
}

impl Caller {
    /// Audits random servers until the faults are over.
    pub(super) async fn audit_all(mut self) {
        while self.pause(500..5_000).await {
            if let Some(server) = self.server() {
                self.run.report(audit(&self.run, &server).await);
            }
        }
    }
}

/// Checks the journal of a server. Returns `None` if it doesn't answer, or has no record.
pub(super) async fn audit(run: &Run, server: &ServerHandle) -> Result<Option<Holdings>, Violation> {
    let head = run.truth(|truth| truth.servers.get(&server.slot).and_then(|it| it.head));
    let Some(page) = list(run, server).await else { return Ok(None) };
    run.world.record("audit", || {
        let ends =
            (page.changes.last().map(|it| it.index), page.changes.first().map(|it| it.index));
        format!("server {} has {ends:?} without {:?}", server.slot, page.gaps)
    });
    run.truth(|truth| truth.check_list(&page, head))
        .map_err(|it| Violation::new(it.property, format!("server {}: {}", server.slot, it.what)))
}

/// Lists all changes that a server retains.
async fn list(run: &Run, server: &ServerHandle) -> Option<Page> {
    let mut all = Page { changes: Vec::new(), gaps: Vec::new() };
    let mut before = None;
    loop {
        let limit = HistoryChanges::LIMIT_MAX;
        let request = HistoryChanges { before, is_descending: true, limit, ..Default::default() };
        let mode = (Consistency::Stale, Duration::ZERO);
        let page = read(run, server, request, mode).await.ok()?.ok()?;
        all.changes.extend(page.changes);
        all.gaps.extend(page.gaps);
        if !page.more {
            return Some(all);
        }
        // A cursor would end at the start of its timeline, so the last record is read again.
        let index = all.changes.last()?.index;
        all.changes.retain(|change| change.index > index);
        before = Some(Position::Point(Point::Index(index + 1)));
    }
}

impl Truth {
    fn check_list(
        &mut self,
        page: &Page,
        head: Option<StepId>,
    ) -> Result<Option<Holdings>, Violation> {
        let (Some(newest), Some(oldest)) = (page.changes.first(), page.changes.last()) else {
            return Ok(None);
        };
        let listed = self.record((newest.timeline, newest.index, newest.time_ms))?;
        let head = head.filter(|head| self.leads_to(listed, *head)).unwrap_or(listed);
        let indexes: BTreeSet<_> = page.changes.iter().map(|change| change.index).collect();
        let is_named = |index| page.gaps.iter().any(|gap| (gap.from..=gap.to).contains(&index));
        let (mut held, mut missing) = (BTreeSet::new(), BTreeSet::new());
        for id in self.records(head) {
            let index = self.steps[id].index;
            if indexes.contains(&index) {
                held.insert(id);
            } else if is_named(index) {
                missing.insert(id);
            } else if index > oldest.index {
                let what = format!(
                    "{:?} at index {index} is not in {:?}",
                    self.steps[id].changes, page.gaps
                );
                return Err(Violation::new("what a server lacks is in its gaps", what));
            }
        }
        let expected: Vec<Place> =
            held.iter().rev().flat_map(|id| self.places(*id).rev()).collect();
        let between = Between { earliest: head, latest: head };
        self.check_changes(AGREEMENT, (&page.changes, &expected), between)?;
        self.count(if missing.is_empty() { "audits without gaps" } else { "audits with gaps" });
        if self.records(head).count() > held.len() + missing.len() {
            self.count("audits with expired records");
        }
        Ok(Some(Holdings { last: self.steps[head].record.unwrap_or(listed), held, missing }))
    }

    /// Returns the numbers of the values that purges have removed from all records.
    pub(super) fn purged_values(&self) -> BTreeSet<u64> {
        let (head, mut purged, mut kept) = (self.newest(), BTreeSet::new(), BTreeSet::new());
        for id in self.records(head) {
            for change in &self.steps[id].changes {
                for image in [change.before.image(), change.after.image()].into_iter().flatten() {
                    let is_purged = self.is_purged(head, id, &change.name, image);
                    let values = key(image).into_iter().flat_map(|entry| values_in(entry.value()));
                    if is_purged { &mut purged } else { &mut kept }.extend(values);
                }
            }
        }
        &purged - &kept
    }
}
