//! Rules about the servers: separate clusters, copied directories, availability, votes and logs.

use std::collections::{BTreeMap, BTreeSet};

use super::{leader, list};
use crate::Finding;
use crate::Severity::{Critical, Info, Unchecked, Warning};
use crate::facts::{Agent, Raft, Server, Shortage};

/// Finds groups of servers whose Raft configurations have no member in common.
pub(super) fn clusters(facts: &Agent) -> Option<Finding> {
    let mut groups: Vec<(BTreeSet<u64>, BTreeSet<&str>)> = Vec::new();
    for server in facts.servers.iter().filter(|it| !it.voters().is_empty()) {
        let learners = server.membership.iter().flat_map(|it| it.learners.iter().copied());
        let mut ids: BTreeSet<u64> =
            server.voters().iter().map(|it| it.id).chain(learners).collect();
        // A new member may have received only configurations from before its time.
        ids.insert(server.peer.id);
        let mut names = BTreeSet::from([server.peer.name.as_str()]);
        while let Some(index) = groups.iter().position(|(others, _)| !others.is_disjoint(&ids)) {
            let (more_ids, more_names) = groups.remove(index);
            ids.extend(more_ids);
            names.extend(more_names);
        }
        groups.push((ids, names));
    }
    (groups.len() > 1).then(|| {
        let names = list(groups.iter().map(|(_, names)| format!("[{}]", list(names))));
        let message = format!("{} separate clusters have this datacenter's name: {names}", groups.len());
        Critical.finding("clusters", message).remedy(if facts.generations.len() > 1 {
            "Keep one of their generations"
        } else {
            "Save a snapshot of each and keep one; restart the other servers with empty data directories and without -bootstrap"
        })
    })
}

/// Finds servers whose histories differ since a recovery, a rebuild or their founding.
pub(super) fn generations(facts: &Agent) -> Option<Finding> {
    if let ([(id, _)], true) = (&facts.generations[..], facts.uses_no_server) {
        let message =
            format!("this agent uses none of the alive servers, which have generation {id}");
        return Some(Critical.finding("generations", message).remedy(format!(
            "If its log says that it has used a newer one, run `consul operator keep-generation {id}` on one of them"
        )));
    }
    (facts.generations.len() > 1).then(|| {
        let sides = facts.generations.iter().map(|(id, names)| format!("{id} [{}]", list(names)));
        let message = format!("the servers have different histories, those of generations {}", list(sides));
        Critical.finding("generations", message).remedy(
            "Stop the servers that don't belong here; or save a snapshot of each side, and run `consul operator keep-generation ID` on a server of the one to keep",
        )
    })
}

/// Finds responding servers with the same Raft id.
pub(super) fn copies(facts: &Agent) -> Vec<Finding> {
    let mut by_id: BTreeMap<u64, BTreeSet<&str>> = BTreeMap::new();
    for server in facts.servers.iter().filter(|it| it.peer.id != 0 && it.membership.is_ok()) {
        by_id.entry(server.peer.id).or_default().insert(&server.peer.name);
    }
    let findings = by_id.into_values().filter(|names| names.len() > 1).map(|names| {
        Critical
            .finding("data-dir", format!("{} run on copies of one data directory", list(names)))
            .remedy("Keep the original server, and restart the others with empty data directories")
    });
    findings.collect()
}

pub(super) fn availability(facts: &Agent) -> Vec<Finding> {
    let mut findings = Vec::new();
    for server in &facts.servers {
        let (name, address) = (&server.peer.name, &server.peer.address);
        match (&server.membership, &server.report) {
            (Err(reason), _) if facts.refuses_rpc(server) => {
                let message =
                    format!("{name} at {address} runs, but accepts no requests: {reason}");
                findings.push(Warning.finding("server", message).remedy(leader::CHECK_RPC));
            }
            (Err(reason), _) if !facts.is_up(server) => {
                // Only a leader can remove a voter.
                let if_gone = match leader::name(facts) {
                    Some(_) => "if it is gone for good, run `consul force-leave`",
                    None => {
                        "if a majority is gone for good, run `consul operator recover` on a server"
                    }
                };
                let message = format!("{name} at {address} does not respond: {reason}");
                let remedy = format!("Start it, or check its RPC port and certificate; {if_gone}");
                findings.push(Warning.finding("server", message).remedy(remedy));
            }
            (_, Err(reason)) if !facts.gets_no_reports => {
                let message =
                    format!("vote, log, disk, clock and certificates of {name}: {reason}");
                let remedy = format!("Run `consul doctor` on {name}");
                findings.push(Unchecked.finding("server", message).remedy(remedy));
            }
            _ => {}
        }
    }
    if facts.gets_no_reports {
        let message = "with verify_server_hostname, a client agent cannot examine the servers' votes, logs, disks, clocks and certificates";
        let finding = Unchecked.finding(Finding::SCOPE, message);
        findings.push(finding.remedy("Run `consul doctor` on a server"));
    }
    findings.extend(quorum(facts));
    findings
}

/// Reports the voters that a leader cannot count on.
fn quorum(facts: &Agent) -> Option<Finding> {
    let (leader, voters) = (leader::name(facts)?, leader::voters(facts));
    let unable: Vec<_> =
        voters.iter().filter_map(|it| leader::able_voter(facts, it).err()).collect();
    if unable.is_empty() {
        // That is what remains after autopilot has removed one of three.
        let is_intended = facts.servers.iter().any(|it| it.expect == Some(2));
        return (voters.len() == 2 && !is_intended).then(|| {
            Warning
                .finding("quorum", "0 more of 2 voters may fail: with this even number, the cluster stops if either does")
                .remedy("Add a third server, or start the one that has failed")
        });
    }
    let remedy = if unable.iter().all(leader::CannotVote::needs_leader) {
        "Keep the leader running until these have caught up"
    } else if unable.iter().all(|it| matches!(it, leader::CannotVote::LostFiles(_))) {
        "Keep these running, and repair their data directories"
    } else {
        "Bring these back with their original data, or repair the network"
    };
    let (total, able, reasons) = (voters.len(), voters.len() - unable.len(), list(unable));
    Some(match able.checked_sub(total / 2 + 1) {
        Some(spare) => Warning
            .finding("quorum", format!("{spare} more of {total} voters may fail: {reasons}"))
            .remedy("Repair or replace these before you stop another server"),
        None => Critical
            .finding(
                "quorum",
                format!(
                    "{leader} still leads, but only {able} of {total} voters can vote: {reasons}"
                ),
            )
            .remedy(remedy),
    })
}

/// Reports hanging writes, servers that lag and, while there is no leader, each server's vote and log.
pub(super) fn logs(facts: &Agent) -> Vec<Finding> {
    let mut findings = Vec::new();
    for server in &facts.servers {
        let (name, Some(raft)) = (&server.peer.name, server.raft()) else { continue };
        if let Some(cause) = &raft.lost_files {
            findings.push(Critical.finding("disk", format!("{name} stores no writes: {cause}")).remedy(
                "Keep it running, and run `consul snapshot save` now. Then make its data directory writable; it writes the files again",
            ));
        } else if let Some(shortage) = raft.shortage {
            let (effect, remedy) = match shortage {
                Shortage::UsesReserve => (
                    "it uses its reserve; with a majority in this state, only deletions succeed",
                    "Free space, enlarge the volume or delete keys, but delete nothing in raft/",
                ),
                Shortage::Full => (
                    "it stores no writes",
                    "Free space or enlarge the volume, but delete nothing in raft/",
                ),
            };
            let message = format!("the disk of {name} is full, so {effect}");
            findings.push(Critical.finding("disk", message).remedy(remedy));
        } else if raft.stalled_ms >= leader::STALL_MS {
            let message =
                format!("a write to the log of {name} has hung for {} s", raft.stalled_ms / 1000);
            findings.push(
                Critical.finding("disk", message).remedy("Check its volume and the kernel log"),
            );
        }
        if let Some(lag) = lag(facts, server) {
            findings.push(
                Warning
                    .finding("server", format!("{name} responds, but lacks {lag} entries that the leader has applied"))
                    .remedy("Its stale reads are outdated. If it does not catch up, check its log and its disk"),
            );
        }
        if leader::name(facts).is_none() && raft.term > 0 {
            findings
                .push(Info.finding("election", format!("{name} {}", vote_and_log(facts, raft))));
        }
    }
    findings
}

/// The entries that a server may lack: the default of autopilot's `max_trailing_logs`.
const LAG_MAX: u64 = 250;

/// More entries than a leader applies in a millisecond.
const ENTRIES_PER_MS: u64 = 100;

/// Returns how many entries a server has applied less than the leader, if the times of their reports don't explain it.
fn lag(facts: &Agent, server: &Server) -> Option<u64> {
    let applied = |server: &Server| server.raft().map(|it| it.applied.unwrap_or(it.last_entry.1));
    let leaders =
        facts.servers.iter().filter(|it| it.raft().is_some_and(|it| it.membership.is_leader));
    let mut leaders =
        leaders.filter(|it| it.voters().iter().any(|voter| voter.id == server.peer.id));
    let leader = leaders.next()?;
    let lag = applied(leader)?.saturating_sub(applied(server)?);
    let earlier_ms = leader.round_trip_ms.1.saturating_sub(server.round_trip_ms.1);
    let explained = u64::try_from(earlier_ms).unwrap_or(0).saturating_mul(ENTRIES_PER_MS);
    (lag > LAG_MAX.saturating_add(explained)).then_some(lag)
}

fn vote_and_log(facts: &Agent, raft: &Raft) -> String {
    let mut peers = facts.servers.iter().map(|it| &it.peer).chain(&raft.membership.voters);
    let candidate = peers.find(|it| Some(it.id) == raft.voted_for);
    let candidate = candidate.map_or("an unknown server", |it| it.name.as_str());
    let is_behind =
        facts.servers.iter().filter_map(Server::raft).any(|it| it.last_entry > raft.last_entry);
    let rank = if is_behind { "another log is ahead" } else { "no reported log is ahead" };
    let (term, index) = raft.last_entry;
    format!(
        "voted for {candidate} in term {}; its log ends at index {index} of term {term}, and {rank}",
        raft.term
    )
}
