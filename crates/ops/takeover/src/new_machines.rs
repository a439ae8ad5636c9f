//! The takeover in which our servers have formed a cluster of their own on other machines.

use std::collections::BTreeSet;

use crate::freeze::{self, Testimony};
use crate::observations::{Entry, Observations, Phase, Seen};
use crate::plan::{Plan, Server, Stage, WayBack};
use crate::standing::Situation;
use crate::step::{Step, Wait};

pub(crate) fn next(plan: &Plan, seen: &Observations) -> Step {
    let running =
        Vec::from_iter(plan.servers.followers.iter().filter(|it| seen.may_run(it)).cloned());
    let is_untouched = plan.stage == Stage::Checked && running == plan.servers.followers;
    if !seen.run.is_checked
        && !seen.run.has_asked
        && (plan.stage == Stage::HandedBack || plan.is_over() || is_untouched)
    {
        return Step::Check;
    }
    if plan.way_back.is_some() {
        return Step::Stop(Situation::of(plan));
    }
    if !seen.run.needs_entry(plan) {
        return stop_followers(plan, seen, running);
    }
    let Some(entry) = &seen.entry else { return Step::Wait(Wait::Leader) };
    if entry.plan.as_ref().is_none_or(|it| it.id != plan.id) {
        return enter(plan, entry, seen, running);
    }
    match entry.phase {
        Phase::Awaiting if plan.stage == Stage::Checked && !running.is_empty() => {
            Step::AskToKill(running)
        }
        Phase::Awaiting if plan.stage == Stage::Checked => stop_followers(plan, seen, running),
        Phase::Awaiting => move_state(plan, entry, seen, &running),
        Phase::Serving => finish(plan, entry, seen, running),
        Phase::HandedBack => Step::Stop(Situation::GoingBack),
    }
}

/// Decides for servers whose log doesn't have this takeover. Only those that are known to be unused begin to wait.
fn enter(plan: &Plan, entry: &Entry, seen: &Observations, running: Vec<Server>) -> Step {
    if seen.is_new() {
        Step::commit(entry, Phase::Awaiting, plan.clone())
    } else if entry.phase == Phase::Serving && plan.stage >= Stage::Joined {
        finish(plan, entry, seen, running)
    } else if plan.stage == Stage::Checked {
        Step::Stop(Situation::Begun)
    } else {
        Step::Stop(Situation::Unknown)
    }
}

/// Watches the followers stop, and saves the last state.
fn stop_followers(plan: &Plan, seen: &Observations, running: Vec<Server>) -> Step {
    let stopped = plan.servers.followers.iter().filter(|it| !running.contains(it));
    let stopped = BTreeSet::from_iter(stopped.map(|it| it.id.clone()));
    // Recording comes first, so that what follows was observed after these had stopped.
    if stopped != plan.stopped {
        let witness = plan.witness.clone().filter(|it| it.stopped.is_subset(&stopped));
        return Step::record(plan.with(|it| (it.stopped, it.witness) = (stopped, witness)));
    }
    let leader = &plan.servers.leader;
    let log = match seen.of(leader) {
        Seen::Old(log) => log,
        Seen::Listening => return Step::Wait(Wait::Old(leader.clone())),
        Seen::Ours { .. } | Seen::Silent | Seen::Released => {
            return Step::Stop(Situation::LostLeader);
        }
    };
    let margin = freeze::margin(log, &stopped);
    if !freeze::is_witnessed(plan, log) {
        if !freeze::leads(plan, log) {
            return Step::Stop(Situation::LostLeader);
        }
        // A leader steps down before others can have elected another, so none has been elected.
        if margin <= 1 && log.last_term == log.term {
            return freeze::witness(plan, log);
        }
    }
    if !running.is_empty() {
        Step::Wait(Wait::Kill(running))
    } else if margin > 0 {
        Step::Stop(Situation::CannotFreeze)
    } else if freeze::is_witnessed(plan, log) {
        freeze::save(plan, log).unwrap_or_else(|| freeze::seal(plan))
    } else {
        Step::Wait(Wait::Apply(leader.clone()))
    }
}

/// Fences the followers, restores the saved state, and serves if the old leader still confirms it.
fn move_state(plan: &Plan, entry: &Entry, seen: &Observations, running: &[Server]) -> Step {
    let verdict = freeze::verdict(plan, seen);
    if !running.is_empty() || verdict == Testimony::Outdated {
        return Step::commit(
            entry,
            Phase::Awaiting,
            plan.with(|it| it.way_back = Some(WayBack::Abandoned)),
        );
    }
    if verdict == Testimony::Lost && !seen.run.trusts_snapshot {
        return Step::Stop(Situation::InDoubt);
    }
    if entry.plan.as_ref().is_some_and(|it| it.stage < Stage::Saved) {
        return Step::commit(entry, Phase::Awaiting, plan.clone());
    }
    let unfenced =
        Vec::from_iter(plan.unfenced().filter(|it| **it != plan.servers.leader).cloned());
    if seen.run.can_fence && !unfenced.is_empty() {
        return Step::Fence(unfenced);
    }
    freeze::restore(plan, entry, seen).unwrap_or_else(|| {
        if verdict == Testimony::Pending && !seen.run.trusts_snapshot {
            Step::Wait(Wait::Old(plan.servers.leader.clone()))
        } else {
            freeze::serve(plan, entry)
        }
    })
}

/// Joins the pools, removes and fences the old servers, and waits for the clients.
fn finish(plan: &Plan, entry: &Entry, seen: &Observations, running: Vec<Server>) -> Step {
    let unfenced = Vec::from_iter(plan.unfenced().cloned());
    if !running.is_empty() && !plan.was_split {
        Step::record(plan.with(|it| it.was_split = true))
    } else if !running.is_empty() {
        Step::Stop(Situation::Split(running))
    } else if plan.stage < Stage::Joined {
        Step::Join
    } else if plan.stage == Stage::Joined && !seen.run.has_finished {
        Step::Finish
    } else if seen.run.can_fence && !unfenced.is_empty() {
        Step::Fence(unfenced)
    } else if seen.run.is_fenced && !unfenced.is_empty() {
        Step::record(plan.with(|it| it.fenced.extend(unfenced.into_iter().map(|it| it.id))))
    } else {
        freeze::conclude(plan, entry, seen)
    }
}
