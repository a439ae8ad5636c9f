//! The lists of other members: random selection, reconnection and removal.

use rand::RngExt;
use rand::seq::SliceRandom;
use tokio::time::Instant;

use super::entry::{Entry, Liveness};
use super::{LeavePhase, Output, Pool, Purpose};
use crate::legacy::identity::Id;

impl Pool {
    /// Returns the number of members that are not down, this one included.
    pub(super) fn size(&self) -> usize {
        self.active.len() + 1
    }

    /// Selects up to `wanted` distinct active members at random.
    pub(super) fn random_members(
        &mut self,
        wanted: usize,
        fits: impl Fn(&Entry) -> bool,
    ) -> Vec<Id> {
        // A small pool is shuffled as a whole, since random draws would miss some members repeatedly.
        if self.active.len() <= 4 * wanted {
            let mut all = self.active.clone();
            all.retain(|id| self.entries.get(id).is_some_and(&fits));
            all.shuffle(&mut self.rng);
            all.truncate(wanted);
            return all;
        }
        let mut chosen = Vec::with_capacity(wanted);
        // Draws that don't match `fits` are lost, so there are more draws than wanted members.
        for _ in 0..wanted * 4 {
            if chosen.len() == wanted {
                break;
            }
            let id = self.active[self.rng.random_range(0..self.active.len())];
            if !chosen.contains(&id) && self.entries.get(&id).is_some_and(&fits) {
                chosen.push(id);
            }
        }
        chosen
    }

    /// Removes members that have been down for longer than their timeout.
    pub(super) fn reap(&mut self, now: Instant) {
        let mut reaped = Vec::new();
        for id in &self.down {
            let Some(entry) = self.entries.get(id) else {
                continue;
            };
            if let Liveness::Down { since, left } = entry.liveness {
                let kept = if left { self.tombstone_timeout } else { self.reconnect_timeout };
                if now.saturating_duration_since(since) > kept {
                    reaped.push(*id);
                }
            }
        }
        for id in reaped {
            self.remove_member(id);
        }
    }

    pub(super) fn remove_member(&mut self, id: Id) {
        let Some(entry) = self.entries.remove(&id) else {
            return;
        };
        self.remove_from_list(entry.list_index, entry.liveness.is_down());
        if let Some(timer) = self.suspicion_timers.remove(&id) {
            self.timers.cancel(timer);
        }
        self.core_forget(entry.identity);
        if let Some(client) = &mut self.coordinates {
            client.forget(&entry.record.name);
        }
        self.outputs.push(Output::RemoveMember(id));
    }

    /// Tries to reconnect to a random failed member, with a probability that grows with their number.
    pub(super) fn reconnect(&mut self) {
        let failed: Vec<_> = self
            .down
            .iter()
            .filter_map(|id| self.entries.get(id))
            .filter(|entry| matches!(entry.liveness, Liveness::Down { left: false, .. }))
            .map(|entry| entry.identity.address)
            .collect();
        if failed.is_empty() || self.local.leave_phase != LeavePhase::NotLeaving {
            return;
        }
        if self.rng.random_range(0..self.size()) < failed.len() {
            let to = failed[self.rng.random_range(0..failed.len())];
            self.sync_with(to, Purpose::Sync);
        }
    }

    pub(super) fn add_to_list(&mut self, id: Id, is_down: bool) -> usize {
        let list = if is_down { &mut self.down } else { &mut self.active };
        list.push(id);
        list.len() - 1
    }

    pub(super) fn remove_from_list(&mut self, list_index: usize, is_down: bool) {
        let list = if is_down { &mut self.down } else { &mut self.active };
        list.swap_remove(list_index);
        if let Some(moved) = list.get(list_index)
            && let Some(entry) = self.entries.get_mut(moved)
        {
            entry.list_index = list_index;
        }
    }
}
