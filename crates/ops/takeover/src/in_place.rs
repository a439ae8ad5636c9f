//! The takeover in which our servers take the machines of the old ones.
//!
//! Both sides have the same voters, and a host is on one side at a time, so they never have a majority at once.

use crate::freeze::{self, Testimony};
use crate::observations::{Entry, Log, Observations, Phase, Seen};
use crate::plan::{Plan, Server, Stage};
use crate::standing::Situation;
use crate::step::{Step, Wait};

pub(crate) fn next(plan: &Plan, seen: &Observations) -> Step {
    let servers = || plan.servers.all();
    if !seen.run.is_checked
        && seen.run.replaced.is_empty()
        && servers().all(|it| seen.log(it).is_some())
    {
        return Step::Check;
    }
    if plan.stage == Stage::HandedBack {
        // The checks name the server that is missing.
        return Step::Check;
    }
    if plan.way_back.is_some() {
        return Step::Stop(Situation::of(plan));
    }
    let is_foreign = |it: &&Server| {
        seen.copy(it).and_then(|it| it.plan.as_ref()).is_some_and(|it| it.id != plan.id)
    };
    if let Some(server) = servers().find(is_foreign) {
        return Step::Stop(Situation::Conflict(server.clone()));
    }
    if let Some(server) = stopped(plan).find(|it| seen.is_theirs(it)) {
        return Step::Stop(Situation::Returned(server.clone()));
    }
    match &seen.entry {
        Some(entry) if entry.phase == Phase::Serving && plan.stage < Stage::Restored => {
            // The entry of this takeover would have raised the stage.
            Step::Stop(Situation::Unknown)
        }
        Some(entry) if entry.phase == Phase::Serving => finish(plan, entry, seen),
        _ if plan.stage == Stage::Checked => stop_majority(plan, seen),
        _ if plan.stage >= Stage::Joined => Step::Wait(Wait::Leader),
        _ => move_state(plan, seen),
    }
}

/// Returns the servers whose replacement makes up the freeze.
fn stopped(plan: &Plan) -> impl Iterator<Item = &Server> {
    plan.servers.all().filter(|it| plan.stopped.contains(&it.id))
}

/// Whether this command should replace the program on a host. One that is part of the freeze has ours already.
fn needs_replacing(plan: &Plan, seen: &Observations, server: &Server) -> bool {
    seen.copy(server).is_none()
        && !plan.stopped.contains(&server.id)
        && !seen.run.replaced.contains(&server.id)
}

/// Returns the plan with the servers that have been replaced, and with the latest leader.
fn updated(plan: &Plan, seen: &Observations) -> Plan {
    let mut updated = plan.clone();
    let ours = plan.servers.all().filter(|it| seen.copy(it).is_some());
    updated.stopped.extend(ours.map(|it| it.id.clone()));
    let leaders = plan
        .servers
        .all()
        .filter_map(|it| Some((it, seen.log(it).filter(|it| it.is_leader)?.term)));
    if let Some((leader, term)) = leaders.max_by_key(|(_, term)| *term)
        && term > plan.servers.term
    {
        updated.servers.followers =
            plan.servers.all().filter(|it| *it != leader).cloned().collect();
        (updated.servers.leader, updated.servers.term) = (leader.clone(), term);
        updated.witness = None;
    }
    updated
}

/// Replaces followers until the old servers have no majority, and saves their last state.
fn stop_majority(plan: &Plan, seen: &Observations) -> Step {
    // Recording comes first, so that what follows was observed after the replacements.
    let updated = updated(plan, seen);
    if updated != *plan {
        return Step::record(updated);
    }
    let leader = &plan.servers.leader;
    let doubt = || {
        if !seen.run.has_read_tickets {
            // The entry begins with the ticket of our first leader, which may be older than the witness.
            Step::ReadTickets(stopped(plan).cloned().collect())
        } else if seen.run.trusts_snapshot && plan.snapshot_index > 0 {
            freeze::seal(plan)
        } else {
            Step::Stop(Situation::InDoubt)
        }
    };
    let Some(log) = seen.log(leader) else {
        return match seen.of(leader) {
            _ if plan.stopped.len() <= plan.servers.spare() => Step::Wait(Wait::OldLeader),
            Seen::Listening => Step::Wait(Wait::Old(leader.clone())),
            _ => doubt(),
        };
    };
    let is_witnessed = freeze::is_witnessed(plan, log);
    let margin = freeze::margin(log, &plan.stopped);
    if margin == 0 {
        return if is_witnessed {
            freeze::save(plan, log).unwrap_or_else(|| freeze::seal(plan))
        } else {
            doubt()
        };
    }
    let is_pending =
        |it: &&Server| seen.run.replaced.contains(&it.id) && !plan.stopped.contains(&it.id);
    if let Some(server) = plan.servers.all().find(is_pending) {
        // Saving overlaps with the start of our server. The snapshot counts only if the leader has committed no more by then.
        let is_missed = log.voters.contains(&server.id) && seen.log(server).is_none();
        let is_freezing = margin == 1 && is_witnessed && is_missed;
        let save = is_freezing.then(|| freeze::save(plan, log)).flatten();
        return save.unwrap_or_else(|| Step::Wait(Wait::Ours(server.clone())));
    }
    replace_follower(plan, seen, log, margin)
}

/// Replaces one more follower, once the earlier ones work. The last one needs a witness.
fn replace_follower(plan: &Plan, seen: &Observations, log: &Log, margin: usize) -> Step {
    if let Some(server) = stopped(plan).find(|it| seen.copy(it).is_none()) {
        return Step::Wait(Wait::Ours(server.clone()));
    }
    let voters = || {
        let followers = plan.servers.followers.iter();
        followers.filter(|it| log.voters.contains(&it.id) && !plan.stopped.contains(&it.id))
    };
    let silent = voters().find(|it| seen.log(it).is_none());
    let is_witnessed = freeze::is_witnessed(plan, log);
    if margin == 1
        && is_witnessed
        && let Some(server) = silent
    {
        // Writes pause already, and an interrupted replacement may be the cause.
        return Step::Replace(server.clone());
    }
    if !freeze::leads(plan, log) {
        return Step::Wait(Wait::OldLeader);
    }
    if let Some(server) = stopped(plan).find(|it| !seen.run.tried.contains(&it.id)) {
        return Step::Try(server.clone());
    }
    // Our majority may need a server that the old ones have removed, and replacing it costs them no vote.
    let is_removed = |it: &&Server| !log.voters.contains(&it.id) && !plan.stopped.contains(&it.id);
    if let Some(server) = plan.servers.followers.iter().find(is_removed) {
        return Step::Replace(server.clone());
    }
    if margin == 1 && !is_witnessed {
        // A later leader would have needed the vote of one of these.
        let is_unsure = |it: &&Server| seen.log(it).is_none_or(|it| it.term > log.term);
        return match voters().find(is_unsure) {
            Some(server) => Step::Wait(Wait::Old(server.clone())),
            None if log.last_term == log.term => freeze::witness(plan, log),
            None => Step::Wait(Wait::OldLeader),
        };
    }
    // One that is down goes first, because the old servers then keep their quorum.
    match silent.or_else(|| voters().next()) {
        Some(server) => Step::Replace(server.clone()),
        None => Step::Stop(Situation::CannotFreeze),
    }
}

/// Replaces the remaining followers, restores the saved state, and serves.
fn move_state(plan: &Plan, seen: &Observations) -> Step {
    let verdict = freeze::verdict(plan, seen);
    if verdict == Testimony::Outdated && !seen.run.trusts_snapshot {
        return Step::Stop(Situation::InDoubt);
    }
    if let Some(server) = plan.servers.followers.iter().find(|it| needs_replacing(plan, seen, it)) {
        return Step::Replace(server.clone());
    }
    let Some(entry) = seen.entry.as_ref().filter(|it| it.index > 0) else {
        return Step::Wait(Wait::Leader);
    };
    // A host that was released never returns to this takeover. So the freeze has held if all of its hosts still run our program.
    match stopped(plan).find(|it| seen.copy(it).is_none()) {
        Some(server) if verdict != Testimony::Last => Step::Wait(Wait::Ours(server.clone())),
        _ => freeze::restore(plan, entry, seen).unwrap_or_else(|| freeze::serve(plan, entry)),
    }
}

/// Replaces the old leader, and waits for all servers and for the clients.
fn finish(plan: &Plan, entry: &Entry, seen: &Observations) -> Step {
    let servers = || plan.servers.all();
    if plan.stage < Stage::Joined {
        return Step::Join;
    }
    if plan.stage == Stage::Done && servers().all(|it| seen.log(it).is_none()) {
        return freeze::conclude(plan, entry, seen);
    }
    if let Some(server) = servers().find(|it| needs_replacing(plan, seen, it)) {
        Step::Replace(server.clone())
    } else if !seen.run.has_finished {
        Step::Finish
    } else if let Some(server) = servers().find(|it| seen.copy(it).is_none()) {
        Step::Wait(Wait::Ours(server.clone()))
    } else {
        freeze::conclude(plan, entry, seen)
    }
}
