//! Whether the upgrade is finished.

use model::CommandResponse;
use model::history::{Kind, RowChange, Slot};
use model::upgrade::Finish;
use protocol::{Feature, FeatureLevel};

use crate::apply::Applier;
use crate::state::State;
use crate::view::View;

impl View {
    /// Returns the level of the last upgrade that was finished.
    pub fn finished_level(&self) -> Option<FeatureLevel> {
        self.state().finished
    }

    /// Returns whether the cluster has finished the upgrade that a feature needs.
    pub fn has(&self, feature: Feature) -> bool {
        self.state().has(feature)
    }
}

impl State {
    /// See [`View::has`].
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.finished >= Some(feature.level())
    }

    /// Gives the rows that have come from elsewhere the form of this cluster.
    pub(crate) fn adapt_rows(&mut self, finished: Option<FeatureLevel>) {
        if finished < Some(Feature::RecordedRecoveries.level()) {
            crate::earlier::remove_recoveries(self);
        }
        if finished.is_none() {
            return crate::earlier::remove_later_fields(self);
        }
        let keys = self.trust.iter().filter_map(|row| super::trust::barred_key_in(row));
        Vec::from_iter(keys).into_iter().for_each(|row| self.trust.insert(row.into()));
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
                self.state.note_unrecorded(self.index);
            }
        }
        CommandResponse::Nothing
    }
}

/// Returns the change by which history records the end of an upgrade. It has no image.
fn change(level: FeatureLevel) -> RowChange {
    let name = format!("upgrade/{}", level.release()).into();
    RowChange { kind: Kind::Operator, name, before: Slot::Absent, after: Slot::Absent }
}

/// Returns the level of the upgrade whose end a change records.
pub(crate) fn finished_by(recorded: &RowChange) -> Option<FeatureLevel> {
    FeatureLevel::ALL.into_iter().find(|level| change(*level) == *recorded)
}
