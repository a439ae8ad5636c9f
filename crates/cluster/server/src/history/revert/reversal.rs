//! Reads the changes that an undo takes back, and joins those of each object.

use std::collections::BTreeMap;

use journal::{Item, Order, Place};
use model::history::{
    ChangeFilter, Image, Kind, Left, LeftReason, Point, Record, Refusal, RowChange, Slot,
};
use model::{Error, Index, Text, Uuid};
use state::View;

use super::plan::is_alike;
use super::rules::{Caller, authorize};
use crate::history::lookup::{Lookup, Stop, VERSIONS_MAX};
use crate::history::past::{VERSION_OVERHEAD, require_past, require_within_memory};

/// What some records have done to one object, and the object as it is.
pub(super) struct Reversal {
    /// The version before the first of these records, and the one after the last.
    pub(super) change: RowChange,
    /// The index of the first.
    pub(super) index: Index,
    /// Whether a record of another author is known to have changed the object after the last.
    is_replaced: bool,
    /// The last version that another write has put between two of them.
    pub(super) overwritten: Option<Slot>,
    pub(super) live: Option<Image>,
}

impl Reversal {
    fn new(change: RowChange, index: Index, view: &View) -> Self {
        let live = view.row(change.kind, &change.name);
        Self { change, index, is_replaced: false, overwritten: None, live }
    }

    /// Authorizes it, unless it is of the catalog: only all changes together tell which rows belong to agents.
    fn authorize_early(&self, caller: &Caller, view: &View) -> Result<(), Error> {
        let kind = self.change.kind;
        if kind.can_undo() && !kind.is_catalog() { authorize(self, caller, view) } else { Ok(()) }
    }

    /// Returns the versions of the object that are known.
    pub(super) fn versions(&self) -> impl Iterator<Item = &Image> {
        let slots =
            [Some(&self.change.before), Some(&self.change.after), self.overwritten.as_ref()];
        slots.into_iter().flatten().filter_map(Slot::image).chain(&self.live)
    }

    /// Returns whether the object differs from what the last record has left. Indexes don't count, so undos stack.
    pub(super) fn has_changed_since(&self) -> bool {
        !holds(&self.change.after, self.live.as_ref())
    }

    pub(super) fn left(&self, reason: LeftReason) -> Left {
        Left { reason, kind: self.change.kind, name: self.change.name.clone() }
    }

    fn size(&self) -> usize {
        let copies = 1 + usize::from(self.overwritten.is_some());
        VERSION_OVERHEAD + copies * state::history::weight(&self.change)
    }

    /// Continues with a later change of the object.
    fn extend(&mut self, RowChange { before, after, .. }: RowChange) {
        let is_replaced = std::mem::take(&mut self.is_replaced);
        let is_foreign = if before == Slot::Purged || self.change.after == Slot::Purged {
            is_replaced
        } else {
            !holds(&self.change.after, before.image())
        };
        if is_foreign {
            self.overwritten = Some(before);
        }
        self.change.after = after;
    }
}

/// Returns whether a slot is known to have this version, apart from indexes.
pub(super) fn holds(slot: &Slot, version: Option<&Image>) -> bool {
    *slot != Slot::Purged && is_alike(slot.image(), version)
}

/// Passes on the changes of the record at `index` as it reads them, sorted by kind and name. It authorizes as [`read`] does.
pub(super) fn of_record(
    lookup: &Lookup,
    index: Index,
    caller: &Caller,
    each: &mut dyn FnMut(Reversal) -> Result<(), Error>,
) -> Result<(), Stop> {
    if index == 0 || !lookup.has_reached(index)? {
        return Err(Stop::Refused(Refusal::NoRecord(index)));
    }
    lookup.require_current_timeline(index)?;
    let (view, filter, mut size) = (lookup.reader.view(), ChangeFilter::default(), 0);
    for item in
        lookup.reader.scan(Place::before(index), Place::after(index), Order::Ascending, &filter)
    {
        for change in current_part(lookup, item)?.into_iter().flat_map(|it| it.changes) {
            let reversal = Reversal::new(change, index, view);
            reversal.authorize_early(caller, view)?;
            size += reversal.size();
            // The plan waits in a file.
            require_within_memory(size, VERSIONS_MAX)?;
            each(reversal)?;
        }
    }
    if size == 0 { Err(Stop::Refused(Refusal::NoRecord(index))) } else { Ok(()) }
}

/// Returns the part of a record that an item has, if any. It must belong to the current timeline.
fn current_part(lookup: &Lookup, item: Item) -> Result<Option<Record>, Stop> {
    match item {
        Item::Part(part) if part.timeline == lookup.reader.state().timeline.id => Ok(Some(part)),
        Item::Part(part) => Err(lookup.other_timeline(part.index)),
        Item::Passed(_) => Ok(None),
        Item::Hole(hole) => Err(lookup.hole(hole)),
    }
}

/// Returns the changes that a token has made after a point.
pub(super) fn of_author(
    lookup: &Lookup,
    accessor: Uuid,
    since: Point,
    caller: &Caller,
) -> Result<impl Iterator<Item = Reversal> + use<>, Stop> {
    require_past(lookup, since)?;
    let after = lookup.start_after(since)?.place;
    let reversals = read(lookup, after, accessor, false, caller)?;
    if reversals.is_empty() {
        Err(no_changes(accessor).into())
    } else {
        Ok(reversals.into_values())
    }
}

/// Returns the error for an author without changes. A mistyped accessor or point must not look like a success.
pub(super) fn no_changes(accessor: Uuid) -> Error {
    Error::Invalid(format!("history has no change by the token {accessor} after that point"))
}

/// Returns the objects that a token has changed, sorted by kind and name. It authorizes all that an undo writes, except for the catalog.
///
/// Purged versions can't be compared, so it starts again with `reads_others` when it meets one. That decodes all records.
fn read(
    lookup: &Lookup,
    after: Place,
    accessor: Uuid,
    reads_others: bool,
    caller: &Caller,
) -> Result<BTreeMap<(Kind, Text), Reversal>, Stop> {
    let view = lookup.reader.view();
    let filter =
        ChangeFilter { accessor: (!reads_others).then_some(accessor), ..ChangeFilter::default() };
    let (mut reversals, mut size) = (BTreeMap::<_, Reversal>::new(), 0);
    for item in lookup.reader.scan(after, Place::END, Order::Ascending, &filter) {
        let part = match item {
            Item::Part(part) if part.stamp.accessor != Some(accessor) => {
                for RowChange { kind, name, .. } in part.changes {
                    reversals.entry((kind, name)).and_modify(|it| it.is_replaced = true);
                }
                continue;
            }
            item => current_part(lookup, item)?,
        };
        let Some(part) = part else { continue };
        for change in part.changes {
            let object = (change.kind, change.name.clone());
            let reversal = if let Some(mut earlier) = reversals.remove(&object) {
                if !reads_others && [&earlier.change.after, &change.before].contains(&&Slot::Purged)
                {
                    drop(reversals);
                    return read(lookup, after, accessor, true, caller);
                }
                size -= earlier.size();
                earlier.extend(change);
                earlier
            } else {
                Reversal::new(change, part.index, view)
            };
            reversal.authorize_early(caller, view)?;
            size += reversal.size();
            require_within_memory(size, lookup.versions_max)?;
            reversals.insert(object, reversal);
        }
    }
    Ok(reversals)
}
