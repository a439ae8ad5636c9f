//! The way back, in place and with new machines, and its cancellation.

use crate::observations::{Entry, Observations, Phase, Seen};
use crate::plan::{Plan, Server, Stage, WayBack};
use crate::standing::Situation;
use crate::step::{Step, Wait};

pub(crate) fn next(plan: &Plan, seen: &Observations) -> Step {
    let decide = |entry, phase, way_back| {
        Step::commit(entry, phase, plan.with(|it| it.way_back = Some(way_back)))
    };
    match &seen.entry {
        Some(entry) if entry.phase == Phase::Serving => hand_back(plan, entry, seen),
        Some(entry) if entry.phase == Phase::Awaiting && !plan.is_over() => {
            decide(entry, Phase::Awaiting, WayBack::Abandoned)
        }
        Some(entry) if !plan.is_over() => prepare(plan, seen)
            .unwrap_or_else(|| decide(entry, Phase::HandedBack, WayBack::Releasing)),
        _ if plan.is_in_place => release(plan, seen),
        _ => write(plan, seen),
    }
}

pub(crate) fn cancel(plan: &Plan, seen: &Observations) -> Step {
    let has_not_run = !plan.is_in_place && seen.run.is_fenced && running(plan, seen).is_empty();
    match &seen.entry {
        Some(entry) if entry.phase == Phase::Serving => Step::Stop(Situation::CalledOff),
        Some(entry) if entry.phase == Phase::Awaiting => Step::Stop(Situation::of(plan)),
        _ if plan.is_over() && !has_not_run => Step::Stop(Situation::TooLate),
        Some(entry) => {
            let shared = entry.plan.as_ref().unwrap_or(plan);
            let plan = plan.with(|it| (it.stage, it.way_back) = (shared.stage, None));
            Step::commit(entry, Phase::Serving, plan)
        }
        None => Step::Wait(Wait::Leader),
    }
}

/// Returns the old servers that may be running.
fn running(plan: &Plan, seen: &Observations) -> Vec<Server> {
    plan.servers.all().filter(|it| seen.may_run(it)).cloned().collect()
}

/// Ends the writes of our servers.
fn hand_back(plan: &Plan, entry: &Entry, seen: &Observations) -> Step {
    if entry.plan.is_none() {
        // Servers that have never had the state serve too, and must not hand theirs back.
        match plan.stage {
            Stage::HandedBack | Stage::Joined | Stage::Done => {}
            Stage::Checked => return Step::Stop(Situation::Abandoned),
            Stage::Saved | Stage::Restored => return Step::Stop(Situation::Unknown),
        }
    }
    let running = running(plan, seen);
    if !plan.is_in_place && !running.is_empty() {
        return Step::Stop(Situation::Split(running));
    }
    if !seen.run.is_checked {
        return Step::CheckBack;
    }
    let plan = plan.with(|it| {
        it.way_back = Some(WayBack::Begun);
        it.stage = it.stage.max(Stage::Restored);
        // Elections take longer than a millisecond, so this exceeds every term of the old servers.
        it.back_term = seen.run.began_ms.max(it.back_term.max(it.servers.term) + 1);
    });
    Step::commit(entry, Phase::HandedBack, plan)
}

/// Returns what is still needed before old servers may run: all that can fail while the way back can be called off.
fn prepare(plan: &Plan, seen: &Observations) -> Option<Step> {
    if !plan.is_in_place {
        return save(plan, seen, None);
    }
    let ours = || plan.servers.all().filter(|it| seen.copy(it).is_some());
    if let Some(server) = ours().find(|it| !is_staged(plan, seen, it)) {
        return Some(stage(plan, seen, server));
    }
    // Without a staged majority, servers with an older state could elect a leader.
    let others = Vec::from_iter(plan.servers.all().filter(|it| seen.copy(it).is_none()));
    let missing = others.iter().find(|it| seen.log(it).is_none()).or(others.first());
    missing
        .filter(|_| others.len() > plan.servers.spare())
        .map(|it| Step::Wait(Wait::Ours((*it).clone())))
}

fn save(plan: &Plan, seen: &Observations, from: Option<&Server>) -> Option<Step> {
    (seen.run.saved_term != Some(plan.back_term)).then(|| Step::SaveOurs { from: from.cloned() })
}

fn is_staged(plan: &Plan, seen: &Observations, server: &Server) -> bool {
    matches!(seen.of(server), Seen::Ours { staged_term, .. } if *staged_term == plan.back_term)
}

/// Whether a server has applied this way back, so that its state is the last one.
fn is_handed_back(plan: &Plan, seen: &Observations, server: &Server) -> bool {
    seen.copy(server).is_some_and(|entry| {
        entry.phase == Phase::HandedBack
            && entry.plan.as_ref().is_some_and(|it| it.back_term == plan.back_term)
    })
}

fn stage(plan: &Plan, seen: &Observations, server: &Server) -> Step {
    if !is_handed_back(plan, seen, server) {
        return Step::Wait(Wait::Apply(server.clone()));
    }
    save(plan, seen, Some(server)).unwrap_or_else(|| Step::Stage(server.clone()))
}

/// Whether the takeover of a server's entry has too few hosts to serve, so that no entry can or need decide the way back.
fn lacks_majority(plan: &Plan, seen: &Observations, own: &Entry) -> bool {
    fn id(entry: &Entry) -> Option<&str> {
        entry.plan.as_ref().map(|it| &*it.id)
    }
    let is_outside = |server: &&Server| match seen.copy(server) {
        // A server that has never seen an entry has not helped to commit "serving".
        Some(other) => id(other) != id(own) || (other.index == 0 && own.index == 0),
        None => seen.is_theirs(server) || plan.released.contains(&server.id),
    };
    seen.entry.is_none() && plan.servers.all().filter(is_outside).count() > plan.servers.spare()
}

/// Returns the step that brings our server on a host closer to its release, if that is safe.
fn release_server(plan: &Plan, seen: &Observations, server: &Server) -> Option<Step> {
    let entry = seen.copy(server)?;
    let own = entry.plan.as_ref()?;
    if !(plan.is_over() && own.id == plan.id || lacks_majority(plan, seen, entry)) {
        return None;
    }
    let release = |term| Some(Step::Release { server: server.clone(), term });
    match entry.phase {
        Phase::Awaiting => release(None),
        Phase::Serving => None,
        Phase::HandedBack if own.id == plan.id && own.back_term > plan.back_term => {
            Some(Step::record(plan.with(|it| it.back_term = own.back_term)))
        }
        Phase::HandedBack if !is_handed_back(plan, seen, server) => None,
        Phase::HandedBack if is_staged(plan, seen, server) => release(Some(plan.back_term)),
        Phase::HandedBack => Some(stage(plan, seen, server)),
    }
}

/// Releases our servers in place, and starts HashiCorp's.
fn release(plan: &Plan, seen: &Observations) -> Step {
    let servers = || plan.servers.all();
    let is_released = |it: &&Server| match seen.of(it) {
        Seen::Released => true,
        Seen::Silent => plan.released.contains(&it.id),
        Seen::Old(_) | Seen::Ours { .. } | Seen::Listening => false,
    };
    if let Some(server) =
        servers().filter(is_released).find(|it| !seen.run.replaced.contains(&it.id))
    {
        return Step::Reinstate(server.clone());
    }
    if let Some(step) = servers().find_map(|it| release_server(plan, seen, it)) {
        return step;
    }
    let has_leader = servers().any(|it| seen.log(it).is_some_and(|it| it.is_leader));
    let unknown = || servers().filter(|it| seen.log(it).is_none() && seen.copy(it).is_none());
    let old = servers().filter(|it| seen.log(it).is_some()).count();
    if has_leader && 2 * old > servers().count() {
        // No directory of ours is needed any more, and on one the fence stops HashiCorp's program.
        let is_down =
            |it: &&Server| *seen.of(it) == Seen::Silent && !seen.run.replaced.contains(&it.id);
        if let Some(server) = unknown().find(is_down) {
            return Step::Reinstate(server.clone());
        }
        if let Some(server) = unknown().find(|it| !plan.released.contains(&it.id)) {
            return Step::Wait(Wait::Absent(server.clone()));
        }
    }
    if let Some(server) = unknown().next() {
        let is_begun = seen.run.replaced.contains(&server.id);
        return Step::Wait(if is_begun {
            Wait::Old(server.clone())
        } else {
            Wait::Host(server.clone())
        });
    }
    match servers().find_map(|it| Some((it, seen.copy(it)?))) {
        Some((server, _)) if seen.entry.is_some() => Step::Wait(Wait::Apply(server.clone())),
        Some((_, entry)) if !lacks_majority(plan, seen, entry) => Step::Wait(Wait::Leader),
        _ if !has_leader => Step::Wait(Wait::OldLeader),
        Some((server, _)) => Step::Stop(Situation::Straggler(server.clone())),
        None if plan.stage == Stage::HandedBack => Step::Stop(Situation::Back),
        None => Step::record(plan.with(|it| it.stage = Stage::HandedBack)),
    }
}

/// Gives the old servers on their own machines a directory to start from.
fn write(plan: &Plan, seen: &Observations) -> Step {
    let is_written = plan.stage == Stage::HandedBack;
    match plan.way_back {
        Some(WayBack::Abandoned) if seen.run.can_fence && !seen.run.has_unfenced => {
            Step::Unfence(plan.servers.all().cloned().collect())
        }
        Some(WayBack::Abandoned) => Step::Stop(Situation::Abandoned),
        Some(WayBack::Releasing) if seen.run.written_term == Some(plan.back_term) => {
            Step::Stop(Situation::Written)
        }
        // The directory of an earlier command may be that of a way back that was called off.
        Some(WayBack::Releasing)
            if seen.entry.is_some() || seen.run.saved_term == Some(plan.back_term) =>
        {
            save(plan, seen, None).unwrap_or(Step::Write)
        }
        Some(WayBack::Releasing) if is_written => Step::Stop(Situation::Written),
        Some(WayBack::Begun | WayBack::Releasing) | None => Step::Wait(Wait::Leader),
    }
}
