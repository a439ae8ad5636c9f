//! Applies the results of checks, and decides when they are sent to the catalog.

use std::sync::Arc;

use model::Text;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use super::{Item, OUTPUT_SLACK, State, good_result};
use crate::checks;
use crate::definition::{CheckKind, Status};
use crate::local::LocalError;

impl State {
    /// Updates the status of a TTL check.
    ///
    /// # Errors
    /// If there is no such TTL check.
    pub(in crate::local) fn update_ttl(
        &mut self,
        id: &Text,
        status: Status,
        output: Text,
        now: Instant,
    ) -> Result<u64, LocalError> {
        let key = id.to_lowercase();
        let Some((local_check, ttl)) = self.checks.get_mut(&key).and_then(|local_check| {
            let ttl = local_check.ttl()?;
            Some((local_check, ttl))
        }) else {
            return Err(LocalError::NotTtl(id.clone()));
        };
        let output = checks::truncated(output, local_check.output_max, OUTPUT_SLACK);
        let expires = now + ttl;
        if let Some(before) = local_check.expires.replace(expires) {
            self.ttl_deadlines.remove(&(before, key.clone()));
        }
        local_check.last_output.clone_from(&output);
        let id = local_check.check.check_id.clone();
        self.ttl_deadlines.insert((expires, key.clone()));
        self.save_ttl_state(id, status, output.clone(), ttl);
        let enqueued_before = self.queue.enqueue_count();
        self.update(&key, status, output, now);
        Ok(self.position_if_queued_since(&key, enqueued_before))
    }

    /// Returns the position of a check that was enqueued since the count was `enqueued_before`, else 0. An
    /// update without changes sends nothing, so its requester must not wait for older items.
    pub(super) fn position_if_queued_since(&self, key: &Text, enqueued_before: u64) -> u64 {
        if self.queue.enqueue_count() == enqueued_before {
            0
        } else {
            self.queue.position(&Item::Check(key.clone()))
        }
    }

    /// Processes the result of a check.
    pub(in crate::local) fn report(
        &mut self,
        id: &Text,
        generation: u64,
        status: Status,
        output: Text,
        now: Instant,
    ) {
        let key = id.to_lowercase();
        let Some(local_check) = self.checks.get_mut(&key) else {
            return;
        };
        // A stopped runner may have sent one more report.
        if local_check.generation != generation {
            return;
        }
        // An alias has no interval, so it may never repeat a result.
        let is_accepted = matches!(local_check.kind, Some(CheckKind::Alias(_)))
            || local_check.count_result(status);
        if is_accepted && status != Status::Critical {
            local_check.good_result = good_result(local_check.kind.as_ref(), now);
        } else if let Some(good) = &mut local_check.good_result {
            good.is_latest = false;
        }
        if is_accepted {
            self.update(&key, status, output, now);
        } else if (1..=local_check.failures).contains(&local_check.failures_before_warning) {
            self.update(&key, Status::Warning, output, now);
        }
    }

    /// Updates status and output of a check.
    pub(super) fn update(&mut self, key: &Text, status: Status, output: Text, now: Instant) {
        let Some(local_check) = self.checks.get_mut(key) else {
            return;
        };
        let output = if self.discards_output { Text::default() } else { output };
        let has_new_status = local_check.check.status != status.name();
        let has_new_output = local_check.check.output != output;
        // A check starts critical, so the reason of its first failure comes without a new status.
        let is_first_reason = status != Status::Passing && local_check.check.output.is_empty();
        // An instance is not withdrawn for a denied check before that has a result.
        let is_awaited = !std::mem::replace(&mut local_check.has_result, true)
            && self.rejections.contains_key(&Item::Check(key.clone()));
        if has_new_status || has_new_output {
            let check = Arc::make_mut(&mut local_check.check);
            check.status = Text::from(status.name());
            check.output = output;
        }
        let is_deferred = !has_new_status && !is_first_reason && !self.update_interval.is_zero();
        if has_new_status || is_awaited || (has_new_output && !is_deferred) {
            self.queue_check(key);
        } else if has_new_output {
            self.defer_output(key, now);
        }
        match status {
            Status::Critical => self.start_reap_timer(key, now),
            Status::Passing | Status::Warning => self.stop_reap_timer(key),
        }
    }

    /// Queues an immediate catalog update of a check.
    fn queue_check(&mut self, key: &Text) {
        self.cancel_deferred_output(key);
        self.fallbacks.cancel(key);
        self.queue.enqueue_update(Item::Check(key.clone()));
    }

    /// Schedules a deferred catalog update of a check's output.
    fn defer_output(&mut self, key: &Text, now: Instant) {
        let item = Item::Check(key.clone());
        self.queue.note_requester(&item);
        let is_queued = self.queue.contains(&item);
        let Some(local_check) = self.checks.get_mut(key) else {
            return;
        };
        if local_check.output_due.is_none() && !is_queued {
            // A new generator for each number, so that a change can be tried on a copy of the
            // state.
            self.seed = self.seed.wrapping_add(1);
            let part = StdRng::seed_from_u64(self.seed).random_range(0.0..1.0);
            let due = now + self.update_interval / 2 + self.update_interval.mul_f64(part);
            local_check.output_due = Some(due);
            self.output_deadlines.insert((due, key.clone()));
        }
    }

    /// Cancels a deferred update, because the check is being sent in its current state.
    pub(in crate::local) fn cancel_deferred_output(&mut self, key: &Text) {
        let local_check = self.checks.get_mut(key);
        if let Some(due) = local_check.and_then(|local_check| local_check.output_due.take()) {
            self.output_deadlines.remove(&(due, key.clone()));
        }
    }
}
