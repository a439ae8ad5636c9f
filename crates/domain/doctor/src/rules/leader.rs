//! Finds the leader, or the reason why there is none.

use super::list;
use crate::Finding;
use crate::Severity::{Critical, Info};
use crate::facts::{Agent, Peer, Port, Server, Shortage};

/// The age from which an unfinished write counts as hanging.
pub(super) const STALL_MS: u64 = 2_000;

/// The remedy for a server whose process runs, but whose RPC port is closed or speaks another TLS.
pub(super) const CHECK_RPC: &str =
    "Compare the TLS settings and authorities of both sides, and open the RPC port";

pub(super) fn explain(facts: &Agent) -> Finding {
    let leaders: Vec<_> = facts.servers.iter().filter(|it| it.leads()).collect();
    if leaders.len() > 1 && super::servers::clusters(facts).is_some() {
        let describe = |it: &Server| match it.raft().map(|raft| raft.last_entry) {
            Some((term, index)) => format!("{} (index {index} of term {term})", it.peer.name),
            None => it.peer.name.clone(),
        };
        let leaders = list(leaders.into_iter().map(describe));
        return Info.finding("leader", format!("each cluster has its own leader: {leaders}"));
    }
    if let Some(leader) = name(facts) {
        return Info.finding("leader", format!("{leader} is the leader"));
    }
    if facts.catalog.is_ok() {
        return Info.finding("leader", "a leader answers requests, but could not be identified");
    }
    if facts.servers.is_empty() {
        return no_leader("this agent knows no server").remedy(
            "Run `consul join` with a server's address, and check retry_join, datacenter and encrypt",
        );
    }
    if facts.servers.iter().all(|it| it.membership.is_err()) {
        if facts.servers.iter().any(|it| facts.refuses_rpc(it)) {
            return no_leader("servers run, but none accepts requests from this agent")
                .remedy(CHECK_RPC);
        }
        return no_leader("no server responds to this agent")
            .remedy("Start the servers, or run `consul doctor` on one of them");
    }
    match voters(facts) {
        [] if facts.servers.iter().all(has_lost_tail) => no_leader("every known server has lost its state")
            .remedy("Join them to the servers that have it; if there are none, rebuild the cluster from its backup with `consul setup restore`"),
        [] => bootstrap(facts),
        voters => election(facts, voters),
    }
}

/// Returns whether there is no sign of a leader.
pub(super) fn is_missing(facts: &Agent) -> bool {
    name(facts).is_none() && facts.catalog.is_err()
}

/// Returns the name of the leader. Followers remember a dead leader, so only recent contact counts.
pub(super) fn name(facts: &Agent) -> Option<&str> {
    let leaders = facts.servers.iter().filter(|it| it.leads());
    if let Some(leader) = leaders.max_by_key(|it| it.raft().map(|raft| raft.term)) {
        return Some(&leader.peer.name);
    }
    // A leader that has lost its quorum still sends heartbeats at times.
    let denies =
        |name: &str| facts.servers.iter().any(|it| it.peer.name == name && it.membership.is_ok());
    facts.servers.iter().filter_map(|it| it.raft()?.follows.as_deref()).find(|name| !denies(name))
}

/// Returns the voters according to the leader, or else to the server whose log is ahead.
pub(super) fn voters(facts: &Agent) -> &[Peer] {
    let members = facts.servers.iter().filter(|it| !it.voters().is_empty());
    let best = members.max_by_key(|it| (it.leads(), it.raft().map(|raft| raft.last_entry)));
    best.map(Server::voters).unwrap_or_default()
}

fn has_lost_tail(server: &Server) -> bool {
    server.raft().is_some_and(|raft| raft.tail_lost)
}

fn no_leader(reason: impl std::fmt::Display) -> Finding {
    Critical.finding("leader", format!("no leader: {reason}"))
}

/// Explains why servers without a Raft configuration have not formed a cluster.
fn bootstrap(facts: &Agent) -> Finding {
    let (up, down): (Vec<_>, Vec<_>) = facts.servers.iter().partition(|it| it.membership.is_ok());
    if !down.is_empty() {
        let names = list(down.iter().map(|it| &it.peer.name));
        return no_leader(format!(
            "the responding servers belong to no cluster yet, and there is no response from {names}"
        ))
        .remedy("Start those servers, or open their RPC port: they may have the cluster's data");
    }
    let expecting: Vec<_> = up.iter().filter_map(|it| Some((&it.peer.name, it.expect?))).collect();
    let Some(&(_, expected)) = expecting.first() else {
        return no_leader("no known server belongs to a cluster or has bootstrap_expect").remedy(
            "If the cluster's only server has lost its data, restore the backup with `consul setup restore`. Otherwise join the \
             existing cluster; for a new one, set bootstrap_expect on all servers",
        );
    };
    if expecting.iter().any(|(_, count)| *count != expected) {
        let values = list(expecting.iter().map(|(name, count)| format!("{name} expects {count}")));
        return no_leader(format!("the servers disagree on bootstrap_expect: {values}"))
            .remedy("Restart them with the same value");
    }
    let (found, names) = (expecting.len(), list(expecting.iter().map(|(name, _)| name)));
    if found < expected {
        let missing = expected - found;
        let mut remedy =
            format!("Start {missing} more with -bootstrap-expect={expected}, and join them");
        if facts.reports().any(|it| !it.pools.lan_joins.is_empty()) {
            remedy += "; if they are running, fix the joins listed below";
        }
        return no_leader(format!("{found} of {expected} expected servers found ({names})"))
            .remedy(remedy);
    }
    no_leader("all expected servers are present, but have not formed a cluster yet").remedy(
        "Fix any ports listed below; if this lasts 30 s, see `no cluster yet` in the servers' logs",
    )
}

/// Why the named voter cannot vote.
#[derive(Debug, thiserror::Error)]
pub(super) enum CannotVote<'a> {
    #[error("{0} came back with another data directory")]
    OtherData(&'a str),
    #[error("{0} runs, but accepts no requests")]
    RefusesRequests(&'a str),
    #[error("{0} does not respond")]
    Unreachable(&'a str),
    #[error("the disk of {0} is full")]
    DiskFull(&'a str),
    #[error("the files of {0} have vanished")]
    LostFiles(&'a str),
    #[error("the disk of {0} hangs")]
    DiskHangs(&'a str),
    #[error("{0} has lost the tail of its log")]
    TailLost(&'a str),
}

impl CannotVote<'_> {
    /// Returns whether the server runs with its data, and votes again when a leader has sent it the rest.
    pub(super) fn needs_leader(&self) -> bool {
        matches!(self, Self::TailLost(_))
    }

    /// Returns the name of the server if it or its data directory is gone.
    fn absent(&self) -> Option<&str> {
        match self {
            Self::OtherData(name) | Self::RefusesRequests(name) | Self::Unreachable(name) => {
                Some(name)
            }
            Self::DiskFull(_) | Self::LostFiles(_) | Self::DiskHangs(_) | Self::TailLost(_) => None,
        }
    }
}

/// Returns the running server of a voter that can vote, or the reason why it cannot.
pub(super) fn able_voter<'a>(
    facts: &'a Agent,
    voter: &'a Peer,
) -> Result<&'a Server, CannotVote<'a>> {
    let known = facts.servers.iter().find(|it| it.peer.id == voter.id);
    let name = known.map_or(&voter.name, |it| &it.peer.name);
    let up = || facts.servers.iter().filter(|it| facts.is_up(it));
    let Some(server) = up().find(|it| it.peer.id == voter.id) else {
        let mut identified = up().filter(|it| it.peer.id != 0);
        return Err(if identified.any(|it| it.peer.name == voter.name) {
            CannotVote::OtherData(name)
        } else if known.is_some_and(|it| facts.refuses_rpc(it)) {
            CannotVote::RefusesRequests(name)
        } else {
            CannotVote::Unreachable(name)
        });
    };
    match server.raft() {
        Some(raft) if raft.lost_files.is_some() => Err(CannotVote::LostFiles(name)),
        Some(raft) if raft.shortage == Some(Shortage::Full) => Err(CannotVote::DiskFull(name)),
        Some(raft) if raft.stalled_ms >= STALL_MS => Err(CannotVote::DiskHangs(name)),
        Some(raft) if raft.tail_lost => Err(CannotVote::TailLost(name)),
        _ => Ok(server),
    }
}

/// Explains why the voters elect no leader.
fn election(facts: &Agent, voters: &[Peer]) -> Finding {
    let states: Vec<_> = voters.iter().map(|voter| able_voter(facts, voter)).collect();
    let able: Vec<&Server> = states.iter().flatten().copied().collect();
    let quorum = voters.len() / 2 + 1;
    let count =
        format!("{} of {} voters can vote, and the quorum is {quorum}", able.len(), voters.len());
    if able.len() < quorum {
        let unable: Vec<_> = states.iter().filter_map(|it| it.as_ref().err()).collect();
        let finding = no_leader(format!("{count}: {}", list(&unable)));
        if facts.servers.iter().any(|it| facts.refuses_rpc(it)) {
            return finding.remedy(format!(
                "{CHECK_RPC}; run `consul doctor` on the running servers, which may have a leader"
            ));
        }
        return finding.remedy(regain_quorum(&unable, quorum - able.len()));
    }
    let may_reach = |from: &Server, to: &Server| {
        from.peer.id == to.peer.id
            || from.report.as_ref().ok().is_none_or(|it| it.reaches(&to.peer.name, Port::Rpc))
    };
    if !able.iter().any(|from| able.iter().filter(|to| may_reach(from, to)).count() >= quorum) {
        return no_leader(format!("{count}, but none can connect to a quorum"))
            .remedy("Fix the ports or certificates listed below");
    }
    no_leader(format!("{count}, so an election is probably in progress")).remedy(
        "Try again in 10 s; if this lasts, fix the findings below, or raise performance.raft_multiplier",
    )
}

/// Says how to get `lacking` more votes. Servers that have lost the tail of their log give none before there is a leader.
fn regain_quorum(unable: &[&CannotVote<'_>], lacking: usize) -> String {
    let absent: Vec<_> = unable.iter().filter_map(|it| it.absent()).collect();
    let repairable = unable.iter().filter(|it| !it.needs_leader()).count();
    if repairable < lacking {
        return recover(&absent);
    }
    let disks = repairable - absent.len();
    if disks >= lacking {
        return "Repair the disks as the findings below say".to_owned();
    }
    let (needed, names) = (lacking - disks, list(&absent));
    let servers = if needed < absent.len() { format!("{needed} of {names}") } else { names };
    let first = if disks > 0 { "Repair the disks, and bring" } else { "Bring" };
    format!(
        "{first} back {servers} with the original data, or repair the network; only if they are lost for good, \
         go on without them with `consul operator recover` on a remaining server"
    )
}

/// Says how to continue when too many have lost their tail for any election.
fn recover(absent: &[&str]) -> String {
    let run = if absent.is_empty() {
        "Run".to_owned()
    } else {
        format!("Start {} if you can, and run", list(absent))
    };
    format!(
        "Waiting doesn't help, and the writes in those tails may be lost. {run} `consul operator recover` on a server"
    )
}
