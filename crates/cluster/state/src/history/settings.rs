//! Enabling history, timelines and purges. Snapshots omit this state, and restores keep it.

use std::sync::Arc;

use model::history::{
    Configure, HistoryState, Image, Origin, PURGES_KEPT, Purge, RecordId, Timeline,
};
use model::{CommandResponse, Text, Uuid};

use super::Recorder;
use crate::apply::Applier;
use crate::state::State;

/// Starts a timeline at the current entry, and enables history if it is disabled.
pub(crate) fn start_timeline(
    state: &mut State,
    recorder: &mut Recorder,
    (id, origin): (Uuid, Origin),
    exclude_prefixes: Vec<Text>,
) {
    state.leave_timeline();
    let first_index = state.user_index(state.log_index);
    let timeline = Arc::new(Timeline { id, origin, first_index, exclude_prefixes });
    recorder.event(Image::Timeline(Arc::clone(&timeline)));
    state.history = Some(match state.history.take() {
        Some(history) => HistoryState { timeline, ..history },
        None => HistoryState {
            since: first_index,
            timeline,
            last: RecordId::default(),
            purges: Arc::default(),
            forgotten_purge: 0,
        },
    });
}

impl Applier<'_> {
    /// Changes the settings. Returns whether history is enabled afterwards.
    pub(crate) fn configure_history(&mut self, change: Configure) -> CommandResponse {
        let current = self.state.history.as_ref().map(|history| &history.timeline.exclude_prefixes);
        if !change.enabled.unwrap_or(current.is_some()) {
            self.state.leave_timeline();
            self.state.history = None;
            self.state.forget_all_kept();
            return CommandResponse::Applied(false);
        }
        let mut wanted = change.exclude_prefixes.or_else(|| current.cloned()).unwrap_or_default();
        wanted.sort();
        wanted.dedup();
        let origin = match current {
            None if change.is_bootstrap => Some(Origin::Bootstrap),
            Some(_) if change.is_bootstrap => None,
            Some(current) if *current == wanted => change.new_timeline.then_some(Origin::Diverged),
            Some(_) | None => Some(Origin::Enable),
        };
        if let Some(origin) = origin {
            start_timeline(self.state, &mut self.recorder, (change.timeline, origin), wanted);
        }
        // It is asked for when the cluster may have used indexes twice, and nothing says from where on.
        if origin == Some(Origin::Diverged) && self.state.finished.is_some() {
            Arc::make_mut(&mut self.state.follows)
                .last_mut()
                .into_iter()
                .for_each(|it| it.index = 0);
        }
        CommandResponse::Applied(true)
    }

    /// Starts the timeline of a recovery. Returns whether history is enabled.
    pub(crate) fn recover_history(&mut self, id: Uuid) -> CommandResponse {
        let Some(history) = &self.state.history else { return CommandResponse::Applied(false) };
        let excluded = history.timeline.exclude_prefixes.clone();
        start_timeline(self.state, &mut self.recorder, (id, Origin::Diverged), excluded);
        CommandResponse::Applied(true)
    }

    /// Remembers a purge, which each server's journal carries out. Returns whether history is enabled.
    pub(crate) fn purge_history(&mut self, purge: Purge) -> CommandResponse {
        let Some(history) = &mut self.state.history else {
            return CommandResponse::Applied(false);
        };
        let purge = Purge { index: self.index, ..purge };
        let purges = Arc::make_mut(&mut history.purges);
        purges.push(purge.clone());
        if purges.len() > PURGES_KEPT {
            history.forgotten_purge = purges.remove(0).index;
        }
        self.state.purge_kept(&purge);
        self.recorder.event(Image::Purge(Arc::new(purge)));
        CommandResponse::Applied(true)
    }
}
