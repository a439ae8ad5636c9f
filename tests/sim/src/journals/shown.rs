//! Compares the changes that a server returns with the observer's.

use model::history::{Change, Image, Kind, RowChange, ShownImage, Slot, Withheld};

use super::rows::comparable;
use super::truth::{StepId, Truth};
use crate::check::Violation;

/// One change: its record, and its position in the record.
pub(super) type Place = (StepId, usize);

/// The entries between which the answering server's state lay.
#[derive(Clone, Copy)]
pub(super) struct Between {
    /// Purges up to this entry must be honoured.
    pub(super) earliest: StepId,
    /// An entry that it had. Purges of any log with this entry may be honoured.
    pub(super) latest: StepId,
}

impl Truth {
    /// Checks that a server has returned exactly these changes.
    pub(super) fn check_changes(
        &mut self,
        property: &'static str,
        (shown, expected): (&[Change], &[Place]),
        between: Between,
    ) -> Result<(), Violation> {
        let found = shown.iter().map(|it| (it.index, it.time_ms, it.kind, &it.name));
        let wanted = expected.iter().map(|(id, position)| {
            let (step, change) = (&self.steps[*id], &self.steps[*id].changes[*position]);
            (step.index, step.stamp.time_ms, change.kind, &change.name)
        });
        let pairs = found.map(Some).chain([None]).zip(wanted.map(Some).chain([None]));
        if let Some((found, wanted)) = pairs.into_iter().find(|(found, wanted)| found != wanted) {
            return Err(Violation::new(property, format!("got {found:?}, expected {wanted:?}")));
        }
        let mut pairs = shown.iter().zip(expected);
        pairs.try_for_each(|(change, place)| self.check_change(change, *place, between))
    }

    fn check_change(
        &mut self,
        shown: &Change,
        (id, position): Place,
        between: Between,
    ) -> Result<(), Violation> {
        let (step, real) = (&self.steps[id], &self.steps[id].changes[position]);
        let differs = |property| {
            Violation::new(property, format!("{shown:?} is {real:?} by {:?}", step.stamp))
        };
        let author = shown.author.as_ref().map(|author| (author.accessor, &author.address));
        if author != Some((step.stamp.accessor, &step.stamp.address)) {
            return Err(differs("a write has its client as author"));
        }
        if real.kind == Kind::History {
            return Ok(());
        }
        let is_purged = shown.withheld == Some(Withheld::Purged);
        for (image, real_slot) in [(&shown.before, &real.before), (&shown.after, &real.after)] {
            let slot = match (image, real_slot.image()) {
                (Some(ShownImage::Row(image)), _) => Slot::Present(image.clone()),
                // The route of tokens has a form of its own.
                (Some(ShownImage::Token(token)), Some(Image::Token(row)))
                    if (&token.description, token.modify_index)
                        == (&row.name, row.modify_index)
                        && token.secret.0 != row.id =>
                {
                    real_slot.clone()
                }
                (Some(ShownImage::Token(_)), _) => return Err(differs(AGREEMENT)),
                (None, Some(_)) if is_purged => Slot::Purged,
                (None, _) => Slot::Absent,
            };
            self.check_slot(&slot, real_slot, (id, real), between)?;
        }
        if shown.action != real.action() || Some(shown.timeline) != step.timeline_id() {
            return Err(differs(AGREEMENT));
        }
        if is_purged {
            self.count("purged images");
        }
        Ok(())
    }

    /// Checks one side of a change of record `id`.
    pub(super) fn check_slot(
        &self,
        found: &Slot,
        real: &Slot,
        (id, change): (StepId, &RowChange),
        between: Between,
    ) -> Result<(), Violation> {
        let object = (change.kind, change.name.clone());
        let may_be_purged = |image| {
            let written = (*real == change.after).then_some(image);
            self.may_be_purged((id, between.latest), &object, written)
        };
        let property = match (found, real) {
            (Slot::Present(found), Slot::Present(real)) if comparable(found) == *real => {
                if !self.is_purged(between.earliest, id, &change.name, real) {
                    return Ok(());
                }
                "no purged value is returned"
            }
            (Slot::Purged, Slot::Present(real)) if may_be_purged(real) => return Ok(()),
            (Slot::Absent, Slot::Absent) => return Ok(()),
            _ => AGREEMENT,
        };
        let index = self.steps[id].index;
        Err(Violation::new(property, format!("{found:?} at index {index} of {change:?}")))
    }
}

/// The property that each server's record is the difference between the states around its entry.
pub(super) const AGREEMENT: &str = "a record has the rows that its entry changed";
