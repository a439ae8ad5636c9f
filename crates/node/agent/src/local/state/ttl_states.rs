//! Keeps the status of each TTL check across a restart, unless it has expired. The TTL then starts again, since the agent may
//! have missed a heartbeat. The saved deadline stays, so further restarts don't extend it.
//!
//! A heartbeat writes both to the check's state file. A registration over the API starts the TTL too, and writes them to
//! the check's own file. A state file takes precedence, so a registration also updates one that exists.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::Text;

use super::{Effect, Origin, State, TtlState};
use crate::definition::Status;
use crate::local::files::{FileChange, PersistedCheckState};

/// How much later than the true deadline a persisted one may be.
const ROUNDING: Duration = Duration::from_secs(1);

impl State {
    /// Writes the state file of a TTL check whose TTL has just started again.
    pub(super) fn save_ttl_state(&mut self, id: Text, status: Status, output: Text, ttl: Duration) {
        if !self.is_persistent {
            return;
        }
        let saved = TtlState { status, output: output.clone() };
        let is_changed = self.ttl_states.insert(id.to_lowercase(), saved.clone()) != Some(saved);
        let change = FileChange::State { id, status, output, ttl, is_changed };
        self.effects.push(Effect::Persist(change));
    }

    /// Brings the state file of a check in line with its new registration.
    pub(super) fn renew_ttl_state(&mut self, key: &Text) {
        let Some(local_check) = self.checks.get(key) else { return };
        let check = Arc::clone(&local_check.check);
        let Some(ttl) = local_check.ttl() else {
            if self.ttl_states.remove(key).is_some() {
                self.effects.push(Effect::Persist(FileChange::RemoveState(check.check_id.clone())));
            }
            return;
        };
        // A check from the configuration has no other file. The files of a critical check say so already, or have expired.
        let needs_file = local_check.origin == Origin::File || self.ttl_states.contains_key(key);
        if needs_file && !check.is_critical() {
            let output = local_check.last_output.clone();
            // Without a former state, the write counts as a change, which the request waits for.
            self.ttl_states.remove(key);
            self.save_ttl_state(check.check_id.clone(), Status::of(&check), output, ttl);
        }
    }

    /// Gives the TTL checks that were just loaded their statuses from before the restart.
    pub(super) fn restore_ttl_states(&mut self, states: Vec<PersistedCheckState>) {
        let loaded = self.effects.len();
        let restored = states.into_iter().filter_map(|saved| self.restore_ttl_state(saved));
        let restored: BTreeSet<Text> = restored.collect();
        let later = self.effects.split_off(loaded);
        // The initial status of a configured check must not overwrite its restored state.
        self.effects.retain(|effect| {
            !matches!(effect, Effect::Persist(FileChange::State { id, .. }) if restored.contains(id))
        });
        self.effects.extend(later);
    }

    /// Returns the id of the check, if the state applies to it.
    fn restore_ttl_state(&mut self, saved: PersistedCheckState) -> Option<Text> {
        let key = saved.id.to_lowercase();
        let found = self.checks.get_mut(&key).and_then(|it| Some((it.ttl()?, it)));
        let Some((ttl, local_check)) = found else {
            self.effects.push(Effect::Persist(FileChange::RemoveState(saved.id)));
            return None;
        };
        let state = if saved.remaining.is_zero() {
            // After a reboot, the initial status gives the application its time to start.
            if !self.is_same_boot && !local_check.check.is_critical() {
                return None;
            }
            TtlState { status: Status::Critical, output: Text::default() }
        } else {
            TtlState { status: saved.status, output: saved.output }
        };
        local_check.last_output.clone_from(&state.output);
        let check = Arc::make_mut(&mut local_check.check);
        check.status = Text::from(state.status.name());
        if !self.discards_output {
            check.output.clone_from(&state.output);
        }
        let id = check.check_id.clone();
        if saved.remaining > ttl + ROUNDING {
            // The configuration has shortened the TTL. The old deadline would revive the check at the next start.
            self.save_ttl_state(id.clone(), state.status, state.output, ttl);
        } else {
            self.ttl_states.insert(key, state);
        }
        Some(id)
    }
}
