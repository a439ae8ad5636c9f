//! Decides whether a server without a leader joins, waits, recovers or founds. Pure.
//!
//! [`decide`] tries the rows of the table in `docs/concepts/unattended.md` in their order, so every reason to wait outranks
//! founding and recovering. The result only chooses a server. Two servers with different facts may each choose themselves,
//! and their attempts then exclude each other.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use backup::Pulse;

use crate::facts::{Command, Comparison, Facts, Log, Report, Source, StoreState};
use crate::reason::Reason;

/// For how long an agent's last contact with a leader counts as having one. It exceeds the interval of its checks.
const LEADER_AGE_MAX: Duration = Duration::from_secs(30);

/// How much later than every source an agent may have had a leader.
const LEAD_MAX: Duration = Duration::from_mins(2);

/// How long an empty server must have been open for the calls of client agents. They call more often than that.
const LISTEN_BEFORE_FOUNDING: Duration = Duration::from_secs(2);
const LISTEN_BEFORE_RECOVERY: Duration = Duration::from_secs(25);

/// What a server without a leader does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// It joins the cluster of the server at this address.
    Join(String),
    /// It waits.
    Wait(Reason),
    /// It builds the latest state of this store, whose contents are further facts.
    Inspect(String),
    /// One of the servers founds or recovers the cluster.
    Act(Action),
}

/// A founding or a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Action {
    /// The node that carries it out.
    pub node: String,
    /// Whether that is this server.
    pub is_own: bool,
    /// What it recovers from; `None` for a founding.
    pub source: Option<Source>,
}

/// Decides.
pub fn decide(facts: &Facts) -> Decision {
    if let Some(server) = facts.servers().find(|server| server.has_leader) {
        return Decision::Join(server.address.clone());
    }
    if let Some(reason) = sign_of_life(facts) {
        return Decision::Wait(reason);
    }
    if let Some(reason) = unreadable_stores(facts, false).next() {
        return Decision::Wait(reason);
    }
    let decided = match facts.command {
        None => unattended(facts),
        Some(Command::Init) => init(facts),
        Some(Command::Restore) => restore(facts),
        Some(Command::Recover) => recover(facts),
    };
    decided.unwrap_or_else(Decision::Wait)
}

/// Returns the reasons to wait that a person's command overrules.
pub fn warnings(facts: &Facts) -> Vec<Reason> {
    unreadable_stores(facts, true).chain(later_knowledge(facts)).collect()
}

fn unattended(facts: &Facts) -> Result<Decision, Reason> {
    if let Some(reason) = conflict(facts) {
        return Err(reason);
    }
    if let Some(reason) = later_knowledge(facts) {
        return uninspected_store(facts).map(Decision::Inspect).ok_or(reason);
    }
    let has_source = facts.backups().next().is_some() || facts.survivors().next().is_some();
    if !has_source {
        return found(facts);
    }

    let Some(after) = facts.policy.recovery_after else { return Err(Reason::RecoveryIsOff) };
    if facts.backups().all(|(_, backup)| backup.pulse == Pulse::Missing) {
        // The backup's settings may name a store that has one. Each empty server must see that, or it holds the others up.
        let is_due = !facts.own.is_member && facts.inspection.is_none();
        return match &facts.latest {
            Some(latest) if is_due => Ok(Decision::Inspect(latest.store.clone())),
            Some(_) | None => Err(Reason::NoHeartbeat),
        };
    }
    let voters = agreed_voters(facts)?;
    require_unclaimed(facts)?;
    if quiet_time(facts) < after {
        return Err(Reason::NotQuiet(after));
    }
    let empty = require_replacements(facts, voters)?;
    require_listened(facts, LISTEN_BEFORE_RECOVERY)?;

    let (server, source) = choose_source(facts, empty)?;
    let decision = act(facts, server, Some(source.clone()));
    let accepts_token = match (&source, &facts.inspection) {
        (Source::Survivor, _) => server.log.as_ref().is_some_and(|log| log.accepts_token),
        (Source::Store(_), _) if server.id != facts.own.id => true,
        (Source::Store(store), None) => return Ok(Decision::Inspect(store.clone())),
        (Source::Store(_), Some(Err(cause))) => return Err(Reason::Unusable(cause.clone())),
        (Source::Store(_), Some(Ok(inspection))) => inspection.accepts_token,
    };
    if !accepts_token {
        return Err(Reason::TokenRevoked);
    }
    Ok(decision)
}

fn found(facts: &Facts) -> Result<Decision, Reason> {
    if let Some(store) =
        facts.stores.iter().find(|store| matches!(store.state, StoreState::Removed(_)))
    {
        return Err(Reason::NoSuccessor(store.url.clone()));
    }
    let members = facts.servers().filter(|server| server.is_member).map(|server| &server.node);
    if let Some(node) = members.chain(facts.witnesses().map(|witness| &witness.node)).next() {
        return Err(Reason::KnownCluster(node.clone()));
    }
    if !facts.policy.may_found {
        return Err(Reason::MayNotFound);
    }
    let voters = agreed_voters(facts)?;
    require_unclaimed(facts)?;
    let met = count_names(ready_servers(facts));
    if met < voters {
        return Err(blocked_peer(facts).unwrap_or(Reason::TooFewToFound { met, voters }));
    }
    require_listened(facts, LISTEN_BEFORE_FOUNDING)?;
    let first = first_by_name(ready_servers(facts)).unwrap_or(&facts.own);
    Ok(act(facts, first, None))
}

fn init(facts: &Facts) -> Result<Decision, Reason> {
    if let Some((store, _)) = facts.backups().next() {
        return Err(Reason::HasBackup(store.url.clone()));
    }
    Ok(act(facts, &facts.own, None))
}

fn restore(facts: &Facts) -> Result<Decision, Reason> {
    let store = facts.latest.as_ref().map(|latest| latest.store.clone()).unwrap_or_default();
    Ok(act(facts, &facts.own, Some(Source::Store(store))))
}

fn recover(facts: &Facts) -> Result<Decision, Reason> {
    if let Some(reason) = conflict(facts) {
        return Err(reason);
    }
    if facts.backups().any(|(_, backup)| backup.pulse == Pulse::Due) {
        return Err(Reason::HeartbeatIsDue);
    }
    // An empty server has no state in which to check the person's token.
    if let Some((survivor, _)) = best_survivor(facts).filter(|_| !facts.own.is_member) {
        return Err(Reason::HasSurvivor(survivor.node.clone()));
    }
    let (server, source) = choose_source(facts, &facts.own)?;
    Ok(act(facts, server, Some(source)))
}

fn act(facts: &Facts, server: &Report, source: Option<Source>) -> Decision {
    Decision::Act(Action { node: server.node.clone(), is_own: server.id == facts.own.id, source })
}

/// Returns why the cluster counts as running.
fn sign_of_life(facts: &Facts) -> Option<Reason> {
    if let Some(address) = facts.strangers.first() {
        return Some(Reason::Stranger(address.clone()));
    }
    for (store, backup) in facts.backups() {
        if let Pulse::Moves(node) = &backup.pulse {
            return Some(Reason::HeartbeatMoves { store: store.url.clone(), node: node.clone() });
        }
    }
    for witness in facts.witnesses() {
        if let Some(ago) = witness.leader_ago.filter(|ago| *ago < LEADER_AGE_MAX) {
            return Some(Reason::AgentHasLeader { node: witness.node.clone(), ago });
        }
    }
    None
}

/// Returns the stores whose contents are unknown: those that a command can do without, or the others.
fn unreadable_stores(facts: &Facts, is_optional: bool) -> impl Iterator<Item = Reason> {
    let stores = facts.stores.iter().filter(move |store| store.is_optional == is_optional);
    stores.filter_map(|store| match &store.state {
        StoreState::Unreadable(cause) => {
            Some(Reason::Unreadable { store: store.url.clone(), cause: cause.clone() })
        }
        StoreState::Empty if store.expects_backup => Some(Reason::Vanished(store.url.clone())),
        StoreState::Empty | StoreState::Removed(_) | StoreState::Backup(_) => None,
    })
}

fn conflict(facts: &Facts) -> Option<Reason> {
    if let Some((store, _)) = facts.backups().find(|(_, backup)| backup.pulse == Pulse::Foreign) {
        return Some(Reason::ForeignStore(store.url.clone()));
    }
    facts.conflict.is_some().then_some(Reason::Conflict)
}

/// Returns what an agent knows that no source has.
fn later_knowledge(facts: &Facts) -> Option<Reason> {
    let mut ids = BTreeSet::new();
    let mut rank = None;
    let mut root_count = None;
    let mut ages = Vec::new();
    for (server, log) in facts.survivors() {
        ids.extend(server.generation.map(|generation| generation.id));
        rank = rank.max(Some(server.generation.map_or(0, |generation| generation.rank)));
        ages.extend(log.leader_ago);
        if facts.latest.is_none() || log.comparison.is_some_and(|compared| compared.has_all) {
            root_count = root_count.max(Some(log.root_count));
        }
    }
    for (_, backup) in facts.backups() {
        ids.extend(&backup.generations);
        rank = rank.max(Some(backup.rank));
        if let Pulse::Stopped { age, .. } = backup.pulse {
            ages.push(age);
        }
    }
    if let Some(Ok(inspection)) = &facts.inspection {
        root_count = root_count.max(Some(inspection.root_count));
    }
    let has_recent_beat = facts.backups().any(|(_, backup)| backup.pulse == Pulse::Due);
    let age = ages.into_iter().min().filter(|_| !has_recent_beat);

    for witness in facts.witnesses() {
        let node = witness.node.clone();
        // An operator's choice of a generation raises its rank, which the stores learn later.
        if let Some((known, rank)) = witness.generation.zip(rank)
            && known.rank > rank
            && !ids.contains(&known.id)
        {
            return Some(Reason::LaterGeneration(node));
        }
        if root_count.is_some_and(|count| witness.root_count > count) {
            return Some(Reason::LaterAuthority(node));
        }
        if let Some((age, ago)) = age.zip(witness.leader_ago)
            && age.saturating_sub(ago) > LEAD_MAX
        {
            return Some(Reason::LaterLeader { node, lead: age.saturating_sub(ago) });
        }
    }
    None
}

/// Returns the store whose settings this server has yet to read. They may name a further one, which is not behind.
fn uninspected_store(facts: &Facts) -> Option<String> {
    let reader = first_by_name(ready_servers(facts).filter(|server| !server.is_member))?;
    let is_due = reader.id == facts.own.id
        && facts.policy.recovery_after.is_some()
        && facts.inspection.is_none();
    facts.latest.as_ref().filter(|_| is_due).map(|latest| latest.store.clone())
}

/// Returns the setting `voters`, on which all servers must agree.
fn agreed_voters(facts: &Facts) -> Result<usize, Reason> {
    let own = facts.own.voters.ok_or(Reason::NoVoters)?;
    for peer in &facts.peers {
        if let Some(theirs) = peer.voters.filter(|theirs| *theirs != own) {
            return Err(Reason::OtherVoters { node: peer.node.clone(), theirs, own });
        }
    }
    Ok(own)
}

fn require_unclaimed(facts: &Facts) -> Result<(), Reason> {
    match facts.stores.iter().find_map(|store| store.claim.as_ref()) {
        Some((_, node)) => Err(Reason::Claimed(node.clone())),
        None => Ok(()),
    }
}

fn require_listened(facts: &Facts, time: Duration) -> Result<(), Reason> {
    if facts.servers().any(|server| !server.is_member && server.listened >= time) {
        return Ok(());
    }
    Err(Reason::Listening)
}

/// Returns the time since the last sign of life that anybody in reach has seen.
fn quiet_time(facts: &Facts) -> Duration {
    let of_stores = facts.backups().filter_map(|(_, backup)| backup.pulse.quiet());
    let of_servers = facts.servers().filter_map(|server| server.quiet);
    let of_survivors = facts.survivors().filter_map(|(_, log)| log.leader_ago);
    let of_agents = facts.witnesses().filter_map(|witness| witness.leader_ago);
    of_stores.chain(of_servers).chain(of_survivors).chain(of_agents).min().unwrap_or_default()
}

/// Checks that the platform has replaced the lost servers. Returns the replacement that would read a store.
fn require_replacements(facts: &Facts, voters: usize) -> Result<&Report, Reason> {
    let best = best_survivor(facts);
    let is_former_voter = |server: &&Report| {
        server.log.as_ref().is_some_and(|log| log.is_voter)
            && best.is_some_and(|(best, _)| is_same_generation(best, server))
    };
    let members = || ready_servers(facts).filter(|server| server.is_member);
    let former_voters = count_names(members().filter(is_former_voter));
    // A server that stands by is no replacement. But one that was about to get a free vote has nobody to replace it.
    let free_votes = voters.saturating_sub(best.map_or(0, |(_, log)| log.voter_count));
    let arriving = count_names(members().filter(|server| !is_former_voter(server))).min(free_votes);
    let replacements = || ready_servers(facts).filter(|server| !server.is_member);
    let empty = count_names(replacements());

    let met = former_voters + arriving + empty;
    match first_by_name(replacements()) {
        Some(first) if met >= voters => Ok(first),
        Some(_) | None => {
            Err(blocked_peer(facts).unwrap_or(Reason::TooFewToRecover { met, empty, voters }))
        }
    }
}

fn is_same_generation(one: &Report, other: &Report) -> bool {
    one.generation.map(|generation| generation.id)
        == other.generation.map(|generation| generation.id)
}

/// Returns the most complete source, and the server that has it. `reader` would read a store.
fn choose_source<'a>(facts: &'a Facts, reader: &'a Report) -> Result<(&'a Report, Source), Reason> {
    match (best_survivor(facts), &facts.latest) {
        (None, None) => Err(Reason::NoSource),
        (None, Some(latest)) => Ok((reader, Source::Store(latest.store.clone()))),
        (Some((survivor, _)), None) => Ok((survivor, Source::Survivor)),
        (Some((survivor, log)), Some(latest)) => match log.comparison {
            Some(Comparison { index, has_all: true }) if index == latest.index => {
                Ok((survivor, Source::Survivor))
            }
            // The stores have only committed writes, so what else that log has was never acknowledged.
            // A survivor that is behind may not know the store with the latest point.
            Some(Comparison { index, has_all: false }) if index <= latest.index => {
                Ok((reader, Source::Store(latest.store.clone())))
            }
            Some(_) | None => Err(Reason::Uncompared(survivor.node.clone())),
        },
    }
}

/// Returns the survivor whose log is most up to date, as in section 5.4.1 of the Raft paper.
fn best_survivor(facts: &Facts) -> Option<(&Report, &Log)> {
    let (newest, _) = facts.survivors().max_by_key(|(server, _)| server.generation)?;
    // The terms of different generations can't be compared.
    let rivals = facts.survivors().filter(|(server, _)| is_same_generation(server, newest));
    rivals.max_by_key(|(server, log)| (log.term, log.index, Reverse(&server.node)))
}

/// Returns the servers that can take part in an attempt.
fn ready_servers(facts: &Facts) -> impl Iterator<Item = &Report> {
    let peers = facts.peers.iter().filter(|peer| peer.obstacle.is_none());
    std::iter::once(&facts.own).chain(peers)
}

fn blocked_peer(facts: &Facts) -> Option<Reason> {
    facts.peers.iter().find_map(|peer| {
        Some(Reason::Blocked { node: peer.node.clone(), obstacle: peer.obstacle.clone()? })
    })
}

fn first_by_name<'a>(servers: impl Iterator<Item = &'a Report>) -> Option<&'a Report> {
    servers.min_by_key(|server| (&server.node, server.id))
}

/// Counts servers. Those with one name count once, since only one of them could join.
fn count_names<'a>(servers: impl Iterator<Item = &'a Report>) -> usize {
    BTreeSet::from_iter(servers.map(|server| server.node.to_lowercase())).len()
}
