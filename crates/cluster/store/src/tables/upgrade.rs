//! Whether the upgrade is finished, and the form that rows have accordingly.

use std::sync::Arc;

use model::CommandResponse;
use model::history::{Kind, RowChange, Slot};
use model::upgrade::Finish;
use protocol::{FeatureLevel, hidden};

use crate::apply::Applier;
use crate::state::State;
use crate::view::View;

impl View {
    /// Returns the level of the last upgrade that was finished.
    pub fn finished_level(&self) -> Option<FeatureLevel> {
        self.state().finished
    }
}

impl State {
    /// Gives the rows that have come from elsewhere the form of this cluster.
    pub(crate) fn adapt_rows(&mut self, finished: Option<FeatureLevel>) {
        if finished.is_some() {
            let keys = self.trust.iter().filter_map(|row| hidden::reveal_trust_row(row));
            Vec::from_iter(keys).into_iter().for_each(|row| self.trust.insert(row.into()));
            return;
        }
        // A server of the release before has skipped those fields of the same records.
        for mut row in Vec::from_iter(self.trust.iter().cloned()) {
            hidden::hide_trust_fields(&mut row);
            self.trust.insert(row);
        }
        for token in Vec::from_iter(self.acls.iter().cloned()) {
            let mut plain = Arc::clone(&token);
            hidden::hide_token(&mut plain);
            if !Arc::ptr_eq(&plain, &token) {
                self.acls.insert(Arc::unwrap_or_clone(plain));
            }
        }
    }
}

impl Applier<'_> {
    pub(crate) fn finish_upgrade(&mut self, finish: &Finish) -> CommandResponse {
        let level = FeatureLevel::from_number(finish.level);
        if self.state.finished < Some(level) {
            self.state.finished = Some(level);
            self.state.adapt_rows(Some(level));
            if !finish.is_founding {
                self.recorder.note(change(level));
            }
        }
        CommandResponse::Nothing
    }
}

/// Returns the change by which history records the end of an upgrade. It has no image, so client agents of every release
/// decode it.
fn change(level: FeatureLevel) -> RowChange {
    let name = format!("upgrade/{}", level.release()).into();
    RowChange { kind: Kind::Operator, name, before: Slot::Absent, after: Slot::Absent }
}

/// Returns the level of the upgrade whose end a change records.
pub(crate) fn finished_by(recorded: &RowChange) -> Option<FeatureLevel> {
    FeatureLevel::ALL.into_iter().find(|level| change(*level) == *recorded)
}
