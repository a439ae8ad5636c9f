//! Decides whether the old servers are frozen and which state is their last, and moves that state. Both ways share this.

use std::collections::BTreeSet;

use crate::observations::{Entry, Log, Observations, Phase, Seen};
use crate::plan::{Plan, Stage, Witness};
use crate::standing::Situation;
use crate::step::{Step, Wait};

fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns how many more voters of the leader's configuration must stop until no majority can run.
pub(crate) fn margin(log: &Log, stopped: &BTreeSet<String>) -> usize {
    (log.voters.difference(stopped).count() + 1).saturating_sub(majority(log.voters.len()))
}

/// Whether the planned leader still leads in the planned term.
pub(crate) fn leads(plan: &Plan, log: &Log) -> bool {
    log.is_leader && log.term == plan.servers.term
}

/// Records that the leader leads while nothing can commit without it.
pub(crate) fn witness(plan: &Plan, log: &Log) -> Step {
    let (stopped, running) = log.voters.iter().cloned().partition(|it| plan.stopped.contains(it));
    let witness = Witness { stopped, running, committed: log.committed };
    Step::record(plan.with(|it| it.witness = Some(witness)))
}

/// Whether the leader knows all that was ever committed: since the witness it has been needed, and was neither replaced nor restarted.
pub(crate) fn is_witnessed(plan: &Plan, log: &Log) -> bool {
    plan.witness.as_ref().is_some_and(|witness| {
        // The worst configuration in between has lost the stopped voters that are gone now, and none of the others.
        let worst = BTreeSet::from_iter(witness.running.union(&log.voters));
        let running = worst.iter().filter(|it| !witness.stopped.contains(**it)).count();
        running <= majority(worst.len())
            && log.last_term == plan.servers.term
            && log.committed >= witness.committed
    })
}

/// Returns what is still needed to hold the leader's present state.
pub(crate) fn save(plan: &Plan, log: &Log) -> Option<Step> {
    if plan.snapshot_index == log.committed {
        None
    } else if log.has_applied {
        Some(Step::Save { committed: log.committed })
    } else {
        Some(Step::Wait(Wait::Apply(plan.servers.leader.clone())))
    }
}

/// Records that the snapshot in the operator's directory is the last state.
pub(crate) fn seal(plan: &Plan) -> Step {
    Step::record(plan.with(|it| (it.stage, it.servers.saved) = (Stage::Saved, plan.snapshot_index)))
}

/// What the old leader says about the saved state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Testimony {
    /// It is still the last one.
    Last,
    /// The old servers have run since.
    Outdated,
    /// The leader runs, and has not answered.
    Pending,
    /// The leader is gone or has restarted.
    Lost,
}

pub(crate) fn verdict(plan: &Plan, seen: &Observations) -> Testimony {
    let servers = &plan.servers;
    match seen.of(&servers.leader) {
        Seen::Old(log) if log.committed > servers.saved || log.last_term > servers.term => {
            Testimony::Outdated
        }
        Seen::Old(log) if log.committed == servers.saved => Testimony::Last,
        Seen::Listening => Testimony::Pending,
        Seen::Old(_) | Seen::Ours { .. } | Seen::Silent | Seen::Released => Testimony::Lost,
    }
}

/// Returns what is still needed until the waiting servers have the saved state.
///
/// A command trusts only its own restore, since anyone with a token can restore another snapshot.
pub(crate) fn restore(plan: &Plan, entry: &Entry, seen: &Observations) -> Option<Step> {
    if plan.snapshot_index == plan.servers.saved {
        let is_restored = entry.is_restored && seen.run.restored == Some(plan.servers.saved);
        return (!is_restored).then_some(Step::Restore { cas: entry.index });
    }
    Some(match verdict(plan, seen) {
        Testimony::Last => Step::Save { committed: plan.servers.saved },
        Testimony::Pending => Step::Wait(Wait::Old(plan.servers.leader.clone())),
        Testimony::Outdated | Testimony::Lost => Step::Stop(Situation::InDoubt),
    })
}

/// Lets the new servers acknowledge writes.
pub(crate) fn serve(plan: &Plan, entry: &Entry) -> Step {
    Step::commit(entry, Phase::Serving, plan.with(|it| it.stage = Stage::Restored))
}

/// Ends a takeover once clients have been served, and tells the other machines through the entry.
pub(crate) fn conclude(plan: &Plan, entry: &Entry, seen: &Observations) -> Step {
    if plan.stage != Stage::Done && !seen.clients_served {
        return Step::Wait(Wait::Clients);
    }
    let done = plan.with(|it| it.stage = Stage::Done);
    let summary = |it: &Plan| (it.stage, it.was_split, it.fenced.len());
    if entry.plan.as_ref().is_some_and(|it| summary(it) != summary(&done)) {
        Step::commit(entry, Phase::Serving, done)
    } else if done == *plan {
        Step::Stop(Situation::of(plan))
    } else {
        Step::record(done)
    }
}
