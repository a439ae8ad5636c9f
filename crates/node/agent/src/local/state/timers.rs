//! Deadlines: expired TTLs, deferred outputs, and services that are critical for too long.

use std::collections::BTreeSet;

use model::{CRITICAL, Text};
use tokio::time::Instant;

use super::{Item, REAP_INTERVAL, Requester, State};
use crate::definition::Status;

impl State {
    /// The next deadline.
    pub(in crate::local) fn next_deadline(&self) -> Option<Instant> {
        let first = |set: &BTreeSet<(Instant, Text)>| set.first().map(|(at, _)| *at);
        let reap = first(&self.reap_deadlines).map(|at| match self.reaped_at {
            Some(last) => at.max(last + REAP_INTERVAL),
            None => at,
        });
        [first(&self.ttl_deadlines), first(&self.output_deadlines), reap]
            .into_iter()
            .flatten()
            .min()
    }

    /// Processes all deadlines that have passed.
    pub(in crate::local) fn tick(&mut self, now: Instant) {
        while let Some(key) = take_due(&mut self.ttl_deadlines, now) {
            self.expire_ttl(&key, now);
        }
        while let Some(key) = take_due(&mut self.output_deadlines, now) {
            if let Some(local_check) = self.checks.get_mut(&key) {
                local_check.output_due = None;
                self.queue.enqueue_update(Item::Check(key));
            }
        }
        self.reap(now);
    }

    fn expire_ttl(&mut self, key: &Text, now: Instant) {
        let Some(local_check) = self.checks.get_mut(key) else {
            return;
        };
        local_check.expires = None;
        let output = if local_check.last_output.is_empty() {
            Text::from("TTL expired")
        } else {
            let before = b"TTL expired (last output before timeout follows): ";
            Text::from([before, &*local_check.last_output].concat())
        };
        tracing::warn!("Check '{}' missed TTL, is now critical", local_check.check.check_id);
        self.queue.requesters.remove(&Item::Check(key.clone()));
        self.update(key, Status::Critical, output, now);
    }

    /// Deregisters services that have been critical for too long, if the search interval has
    /// passed.
    fn reap(&mut self, now: Instant) {
        let is_early = self.reaped_at.is_some_and(|last| now < last + REAP_INTERVAL);
        if is_early || self.reap_deadlines.first().is_none_or(|(due, _)| *due > now) {
            return;
        }
        self.reaped_at = Some(now);
        while let Some(key) = take_due(&mut self.reap_deadlines, now) {
            let Some(local_check) = self.checks.get(&key) else {
                continue;
            };
            let service = local_check.check.service_id.clone();
            let check = &local_check.check.check_id;
            if self.is_own(&service.to_lowercase()) {
                tracing::warn!(
                    "check '{check}' has been critical for too long, but service '{service}' cannot be deregistered"
                );
                continue;
            }
            tracing::info!(
                "check '{check}' has been critical for too long, deregistering service '{service}'"
            );
            // The agent has decided it, and not the token that registered the service.
            let agent = Requester { token: Some(self.agent_token.get()), source: None };
            self.queue.current_requester = Some(agent);
            self.remove_service(&service.to_lowercase());
            self.queue.current_requester = None;
        }
    }

    /// Starts the timer of a critical check, unless it runs already.
    pub(super) fn start_reap_timer(&mut self, key: &Text, now: Instant) {
        let Some(local_check) = self.checks.get_mut(key) else {
            return;
        };
        if local_check.check.status == CRITICAL && local_check.critical_since.is_none() {
            local_check.critical_since = Some(now);
            if let Some(due) = local_check.reap_due() {
                self.reap_deadlines.insert((due, key.clone()));
            }
        }
    }

    pub(super) fn stop_reap_timer(&mut self, key: &Text) {
        let Some(local_check) = self.checks.get_mut(key) else {
            return;
        };
        if let Some(due) = local_check.reap_due() {
            self.reap_deadlines.remove(&(due, key.clone()));
        }
        local_check.critical_since = None;
    }
}

/// Removes and returns the first key whose deadline has passed.
fn take_due(deadlines: &mut BTreeSet<(Instant, Text)>, now: Instant) -> Option<Text> {
    if deadlines.first()?.0 > now {
        return None;
    }
    deadlines.pop_first().map(|(_, key)| key)
}
