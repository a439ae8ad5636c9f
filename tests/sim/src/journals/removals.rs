//! Checks that rotation and merging remove nothing that a kept point needs.

use std::collections::BTreeMap;

use backup::history::ChangeName;
use backup::{Name, Note};
use model::{Index, Uuid};

use super::copy;
use super::truth::Run;
use crate::backups::{Key, ObjectBytes, Removed, SimStore};
use crate::check::Violation;

const RETAINS: &str = "no point within the retention is lost";

/// Checks that no removal has made a point unrestorable. A run is shorter than the retention, whatever its clocks say.
pub(super) fn check_removals(run: &Run, store: &SimStore) -> Result<(), Violation> {
    let mut notes = DecodedNotes::new();
    for removal in store.take_removals() {
        let mut check = |objects: &ObjectBytes| {
            let holdings = Holdings::of(objects, &mut notes);
            match removal.removed {
                Removed::Base(name) => holdings.check_base_removal(run, name),
                Removed::Changes(name) => holdings.check_changes_removal(run, name),
            }
        };
        let Err(violation) = check(&removal.before) else { continue };
        // No uploader can know what a store has lost since its listing.
        if !removal.earlier_contents().iter().any(|objects| check(objects).is_ok()) {
            return Err(violation);
        }
        run.count("removals that a loss has overtaken");
    }
    Ok(())
}

/// The notes that were decoded so far, by their bytes.
type DecodedNotes = BTreeMap<bytes::Bytes, Option<Note>>;

/// A snapshot whose note promises that it can be restored.
struct Base {
    name: Name,
    timeline: Uuid,
    /// The index of its last record.
    record: Index,
    /// The index of its state. No record lies between the two.
    state: Index,
}

/// The objects of a store from which points are restored.
struct Holdings {
    bases: Vec<Base>,
    changes: Vec<ChangeName>,
}

impl Holdings {
    fn of(objects: &ObjectBytes, notes: &mut DecodedNotes) -> Self {
        let mut holdings = Self { bases: Vec::new(), changes: Vec::new() };
        for (key, content) in objects {
            match Key::parse(key) {
                Key::Changes(name) => holdings.changes.push(name),
                Key::Note(name) if objects.contains_key(&name.to_string()) => {
                    let decode = || Note::decode(content).ok();
                    if let Some(note) = notes.entry(content.clone()).or_insert_with(decode)
                        && note.failure.is_none()
                        && let (Some(place), Some(summary)) = (note.history, &note.summary)
                    {
                        let (timeline, record) = (place.timeline, place.record.index);
                        holdings.bases.push(Base { name, timeline, record, state: summary.index });
                    }
                }
                Key::Note(_) | Key::Snapshot(_) | Key::Foreign | Key::Other => {}
            }
        }
        holdings
    }

    /// Checks that the other objects lead to each point that a change object has led to.
    fn check_changes_removal(&self, run: &Run, name: ChangeName) -> Result<(), Violation> {
        let left = Vec::from_iter(self.changes.iter().copied().filter(|other| *other != name));
        let is_inside = |other: &&ChangeName| {
            other.timeline == name.timeline && name.after <= other.after && other.last <= name.last
        };
        // A merged object that can't be read back is withdrawn. Its last changes may be yet to be uploaded otherwise.
        if left.iter().filter(is_inside).count() > 1 {
            return Ok(());
        }
        let bases = self.bases.iter().filter(|base| base.timeline == name.timeline);
        let bases = Vec::from_iter(bases.map(|base| base.state));
        let ranges = |objects: &[ChangeName]| {
            Vec::from_iter(bases.iter().map(|base| *base..=reach(*base, name.timeline, objects)))
        };
        let (before, after) = (ranges(&self.changes), ranges(&left));
        let is_lost = |index: &Index| {
            before.iter().any(|range| range.contains(index))
                && !after.iter().any(|range| range.contains(index))
        };
        if let Some(index) = (name.after + 1..=name.last).find(is_lost) {
            let what = format!("without {name}, no base of {bases:?} leads to index {index}");
            return Err(Violation::new(RETAINS, what));
        }
        run.count("merged objects");
        Ok(())
    }

    /// Checks that another base leads to the point of a removed one. Later points follow from there.
    fn check_base_removal(&self, run: &Run, name: Name) -> Result<(), Violation> {
        let removed = self.bases.iter().find(|base| base.name == name);
        let Some(removed) = removed.filter(|base| base.timeline != copy::TIMELINE) else {
            return Ok(());
        };
        let (timeline, index) = (removed.timeline, removed.record);
        let others =
            self.bases.iter().filter(|base| base.name != name && base.timeline == timeline);
        let bases = Vec::from_iter(others.map(|base| base.record));
        let leads_there =
            |base: &Index| (*base..=reach(*base, timeline, &self.changes)).contains(&index);
        if !bases.iter().any(leads_there) {
            let what = format!(
                "without {name}, no base of {bases:?} leads to index {index} of {timeline}"
            );
            return Err(Violation::new(RETAINS, what));
        }
        run.count("rotated bases");
        Ok(())
    }
}

/// Returns the index up to which these objects continue a base.
fn reach(base: Index, timeline: Uuid, objects: &[ChangeName]) -> Index {
    let next = |index: &Index| {
        let objects = objects.iter().filter(|it| it.timeline == timeline && it.after <= *index);
        objects.map(|it| it.last).max().filter(|last| last > index)
    };
    std::iter::successors(Some(base), next).last().unwrap_or(base)
}
