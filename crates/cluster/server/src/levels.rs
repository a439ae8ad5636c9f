//! The last feature level that each server has reported, kept on disk.
//!
//! Gossip forgets failed members at a restart, but a majority must still know what the absent servers understand.
//! Only a report changes a level: a server that is silent or still starting keeps its last one. Servers also publish the
//! levels of absent Raft members in a tag, for those that have joined since or have missed a downgrade.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use consensus::{NodeId, SideFile};
use gossip::{Gossip, Member, Status};
use locks::{Mutex, MutexGuard};
use model::Error;
use protocol::FeatureLevel;
use tokio::time::{Instant, timeout_at};

use crate::directory::{self, ServerInfo};
use crate::local::LocalServer;

/// The name of the file in the directory of the log. Each line has a Raft id, a level and a name.
pub(crate) const FILE: &str = "servers";

/// The tag with the levels of the Raft members that the server doesn't see alive: `id:level`, separated by commas.
const ABSENT: &str = "_absent";

/// The most members in [`ABSENT`], since tags are limited in size. A cluster of nine works without four.
const ABSENT_MAX: usize = 4;

/// The most servers in the file, which keeps it below the size limit of a [`SideFile`].
const SAVED_MAX: usize = 100;

/// How often the Raft configuration is checked for changes, and a failed write is repeated.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Report {
    name: String,
    level: FeatureLevel,
}

type Reports = BTreeMap<NodeId, Report>;

/// The last report of each server of the datacenter.
#[derive(Debug)]
pub(crate) struct Levels {
    file: SideFile,
    reports: Mutex<Reports>,
}

impl Levels {
    /// Reads the file. Without a readable one, levels are unknown until they are reported again.
    pub(crate) fn load(file: SideFile) -> Self {
        let content = file.read().unwrap_or_else(|error| {
            tracing::warn!("cannot read the levels of the servers from raft/{FILE}: {error}");
            None
        });
        let reports = decode(&String::from_utf8_lossy(&content.unwrap_or_default()));
        Self { file, reports: Mutex::new(reports) }
    }

    /// Returns the level that a server has last reported.
    pub(crate) fn of(&self, id: NodeId) -> Option<FeatureLevel> {
        self.reports().get(&id).map(|report| report.level)
    }

    /// Returns the servers that were too old to take part at their last report.
    pub(crate) fn too_old(&self) -> BTreeSet<NodeId> {
        let is_too_old = |(_, report): &(_, &Report)| report.level < FeatureLevel::OLDEST_SERVER;
        self.reports().iter().filter(is_too_old).map(|(id, _)| *id).collect()
    }

    fn reports(&self) -> MutexGuard<'_, Reports> {
        self.reports.lock()
    }
}

/// Fails unless every server of the datacenter supports `level`.
pub(crate) fn require(local: &LocalServer, level: FeatureLevel) -> Result<(), Error> {
    if level <= FeatureLevel::OLDEST_SERVER || local.state.view().finished_level() >= Some(level) {
        return Ok(());
    }
    level.require(of_others(local).iter().map(|(name, _, level)| (name.as_str(), *level)))
}

/// Returns the names, ids and levels of the other servers; some of them twice.
///
/// Raft members count with their last report. Other servers in gossip count unless they have left, because the leader
/// adds them as soon as they are alive.
pub(crate) fn of_others(local: &LocalServer) -> Vec<(String, NodeId, Option<FeatureLevel>)> {
    let members = local.gossip.as_ref().map(directory::server_members).unwrap_or_default();
    let servers = started_servers(&members, &local.config.datacenter);
    let status = local.consensus.status();
    let mut reports = local.levels.reports();
    observe(&mut reports, &servers, &status);
    let peers = status.voters.iter().chain(&status.learners);
    let others = servers.iter().filter(|server| server.status != Status::Left);
    let all = others.map(|it| (it.name, it.id)).chain(peers.map(|it| (it.name.as_str(), it.id)));
    let all = all.filter(|(_, id)| *id != local.consensus.id());
    all.map(|(name, id)| (name.to_owned(), id, reports.get(&id).map(|it| it.level))).collect()
}

/// Keeps the file and the tag up to date. Never returns.
pub(crate) async fn run(local: &LocalServer) {
    let Some(gossip) = &local.gossip else { return std::future::pending().await };
    let mut events = gossip.subscribe();
    let (mut saved, mut has_warned) = (String::new(), false);
    loop {
        let content = update(local, gossip);
        if content != saved {
            match local.levels.file.replace(content.as_bytes()).await {
                Ok(()) => (saved, has_warned) = (content, false),
                Err(error) if !std::mem::replace(&mut has_warned, true) => tracing::warn!(
                    "cannot save the levels of the servers in raft/{FILE}: {error}; retrying"
                ),
                Err(_) => {}
            }
        }
        let next = scheduler::grid::after(Instant::now(), CHECK_INTERVAL);
        if let Ok(None) = timeout_at(next, events.next()).await {
            // Gossip has ended, and so will this server.
            return std::future::pending().await;
        }
        while events.try_next().is_some() {}
    }
}

/// Takes in the current reports, publishes those of absent members, and returns the content of the file.
fn update(local: &LocalServer, gossip: &Gossip) -> String {
    let members = directory::server_members(gossip);
    let servers = started_servers(&members, &local.config.datacenter);
    let status = local.consensus.status();
    let peers = || status.voters.iter().chain(&status.learners).map(|peer| peer.id);
    let mut reports = local.levels.reports();
    observe(&mut reports, &servers, &status);
    // Raft publishes its configuration shortly after the start.
    if !status.voters.is_empty() {
        reports.retain(|id, _| peers().chain(servers.iter().map(|it| it.id)).any(|it| it == *id));
    }

    let is_alive =
        |id: &NodeId| servers.iter().any(|it| it.id == *id && it.status == Status::Alive);
    let absent = peers().filter(|id| *id != local.consensus.id() && !is_alive(id));
    let absent =
        absent.filter_map(|id| Some(format!("{id:016x}:{}", reports.get(&id)?.level.number())));
    let absent = absent.take(ABSENT_MAX).collect::<Vec<_>>().join(",");
    let absent = Some(absent).filter(|it| !it.is_empty());
    if let Err(error) = gossip.update_tags(&[(ABSENT, absent)]) {
        tracing::debug!("cannot publish the levels of absent servers: {error}");
    }

    let mut saved: Vec<_> = reports.iter().collect();
    saved.sort_by_key(|(id, _)| !peers().any(|peer| peer == **id));
    saved.truncate(SAVED_MAX);
    saved.sort_by_key(|(id, _)| **id);
    encode(saved)
}

/// A server in gossip that has finished its start, and so has reported its level.
struct Started<'a> {
    id: NodeId,
    name: &'a str,
    status: Status,
    level: FeatureLevel,
    /// Its tag [`ABSENT`].
    absent: &'a str,
}

fn started_servers<'a>(members: &'a [Member], datacenter: &str) -> Vec<Started<'a>> {
    let started = |member: &'a Member| {
        let server = ServerInfo::<&str>::parse(member).filter(|it| it.datacenter == datacenter)?;
        Some(Started {
            id: server.id?,
            name: server.name,
            status: server.status,
            level: directory::reported_level(member)?,
            absent: member.tags.get(ABSENT).map_or("", String::as_str),
        })
    };
    members.iter().filter_map(started).collect()
}

/// Updates `reports` from gossip.
fn observe(reports: &mut Reports, servers: &[Started<'_>], status: &consensus::Status) {
    let alive = || servers.iter().filter(|server| server.status == Status::Alive);
    for server in servers {
        let is_alive = server.status == Status::Alive;
        // Two alive servers have one id after a rename, until the former name has failed.
        let namesakes = alive().filter(|other| other.id == server.id);
        let level = namesakes.map(|other| other.level).min().unwrap_or(server.level);
        match reports.get_mut(&server.id) {
            Some(report) if report.name == server.name => report.level = level,
            // A former name tells nothing about the server.
            Some(_) if !is_alive => {}
            _ => drop(reports.insert(server.id, Report { name: server.name.to_owned(), level })),
        }
    }
    // Reports carry no time, so the lowest of the second-hand ones counts.
    for entry in alive().flat_map(|server| server.absent.split(',').take(ABSENT_MAX)) {
        let Some((id, level)) = entry.split_once(':') else { continue };
        let (id, level) = (directory::parse_id(id), FeatureLevel::from_tag(Some(level)));
        let mut peers = status.voters.iter().chain(&status.learners);
        if let Some(peer) = peers.find(|peer| Some(peer.id) == id)
            && servers.iter().all(|server| server.id != peer.id)
        {
            let report =
                reports.entry(peer.id).or_insert_with(|| Report { name: peer.name.clone(), level });
            report.level = report.level.min(level);
        }
    }
}

fn encode<'a>(reports: impl IntoIterator<Item = (&'a NodeId, &'a Report)>) -> String {
    let mut text = String::new();
    for (id, Report { name, level }) in reports {
        let _ = writeln!(text, "{id:016x} {} {}", level.number(), name.replace('\n', " "));
    }
    text
}

fn decode(text: &str) -> Reports {
    let report = |line: &str| {
        let (id, rest) = line.split_once(' ')?;
        let (level, name) = rest.split_once(' ')?;
        let level = FeatureLevel::from_tag(Some(level));
        Some((directory::parse_id(id)?, Report { name: name.to_owned(), level }))
    };
    text.lines().filter_map(report).collect()
}

#[cfg(test)]
mod tests {
    use consensus::Peer;
    use protocol::FeatureLevel::{Five, Seven, Six};

    use super::*;

    #[test]
    fn only_reports_change_a_level() {
        use Status::{Alive, Failed};
        let b = |name, status, level| Started { id: 2, name, status, level, absent: "" };
        let witness = |status, absent| Started { id: 3, name: "c", status, level: Seven, absent };
        let voters = vec![Peer { id: 2, name: "b".to_owned(), ..Peer::default() }];
        let status = consensus::Status { voters, ..consensus::Status::default() };
        let mut reports = Reports::new();
        for (step, (servers, expected)) in [
            (vec![], None),
            (vec![witness(Failed, "0000000000000002:6")], None),
            (vec![witness(Alive, "x,0000000000000002:6")], Some(Six)),
            (vec![witness(Alive, "0000000000000002:7")], Some(Six)),
            (vec![b("b", Alive, Seven), witness(Alive, "0000000000000002:6")], Some(Seven)),
            (vec![], Some(Seven)),
            (vec![witness(Alive, "0000000000000002:6")], Some(Six)),
            (vec![b("b", Failed, Five)], Some(Five)),
            // It is upgraded and renamed, and then restarts.
            (vec![b("b", Alive, Five), b("beta", Alive, Seven)], Some(Five)),
            (vec![b("b", Failed, Five), b("beta", Alive, Seven)], Some(Seven)),
            (vec![b("b", Failed, Five)], Some(Seven)),
        ]
        .into_iter()
        .enumerate()
        {
            observe(&mut reports, &servers, &status);
            assert_eq!(reports.get(&2).map(|it| it.level), expected, "step {step}");
            assert_eq!(decode(&encode(&reports)), reports);
        }
    }
}
