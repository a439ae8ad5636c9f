//! Leads an agent back into the pools of its servers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use authority::directory::Identity;
use config::Settings;
use gossip::{Gossip, JoinReport, Member, Status};
use model::member_tags::{MemberTags, ROLE, SERVER};
use model::trust::ClusterSettings;
use server::Server;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::contacts::{Contacts, resolve_each};

/// The time between two joins while no server is alive in a pool, and while only some members of the Raft configuration are.
const JOIN_INTERVAL: Duration = Duration::from_secs(5);
const SEARCH_INTERVAL: Duration = Duration::from_secs(15);

/// The most joins that run at a time. One that waits for silent addresses must not delay the next.
const JOINS_MAX: usize = 4;

/// The time between two warnings about one pool, and the most addresses that a warning names.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const WARNING_ADDRESSES_MAX: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Pool {
    Lan,
    Wan,
}

/// The joins of an agent that has entered its cluster with a token.
pub(super) struct Rejoin {
    settings: Arc<Settings>,
    lan: Gossip,
    wan: Option<Gossip>,
    server: Option<Arc<Server>>,
    joins: JoinSet<(Pool, JoinReport)>,
    /// When the last join began.
    last_join: Option<Instant>,
    last_warnings: BTreeMap<Pool, Instant>,
}

impl Rejoin {
    pub(super) fn new(
        settings: Arc<Settings>,
        lan: Gossip,
        wan: Option<Gossip>,
        server: Option<Arc<Server>>,
    ) -> Self {
        Self {
            settings,
            lan,
            wan,
            server,
            joins: JoinSet::new(),
            last_join: None,
            last_warnings: BTreeMap::new(),
        }
    }

    /// Lets the next join begin at once.
    pub(super) fn hurry(&mut self) {
        self.last_join = None;
    }

    /// Returns the interval at which this agent has to join its contacts, if it misses servers.
    ///
    /// After a move of all servers, those that have found each other must go on: the others may know no name of theirs.
    fn lan_join_interval(&self, identity: &Identity, alive: &[Member]) -> Option<Duration> {
        let Some(server) = &self.server else { return alive.is_empty().then_some(JOIN_INTERVAL) };
        let server::ServerStatus { log, is_leader, .. } = server.status();
        let mut peers = log.voters.iter().filter(|voter| voter.id != server.consensus().id());
        let misses_voter = peers.any(|peer| alive.iter().all(|member| member.name != peer.name));
        if identity.founding.is_some() {
            None
        } else if !is_leader && alive.is_empty() {
            Some(JOIN_INTERVAL)
        } else {
            misses_voter.then_some(if log.leader.is_some() {
                SEARCH_INTERVAL
            } else {
                JOIN_INTERVAL
            })
        }
    }

    /// Returns the names and addresses of the datacenters that have no live server in the WAN pool, if there are any.
    fn missing_datacenters(&self, wan: &Gossip, joined: &ClusterSettings) -> Option<Vec<String>> {
        let servers = wan.members_tagged(ROLE, SERVER);
        let table = self.server.as_ref()?.trust();
        let is_missing = |name: &str| {
            !servers.iter().any(|server| {
                server.status == Status::Alive && MemberTags::parse(&server.tags).is_in(name)
            })
        };
        let recorded = &table.cluster().unwrap_or(joined).datacenters;
        let all = recorded.iter().chain([(&joined.primary_datacenter, &joined.primary_wan)]);
        let missing =
            all.filter(|(name, _)| is_missing(name)).flat_map(|(_, addresses)| addresses.clone());
        Some(Vec::from_iter(BTreeSet::from_iter(missing))).filter(|addresses| !addresses.is_empty())
    }

    /// Logs why a join has reached nobody.
    fn warn_of_failure(&mut self, pool: Pool, report: &JoinReport) {
        let is_due =
            self.last_warnings.get(&pool).is_none_or(|warned| warned.elapsed() >= WARNING_INTERVAL);
        if report.reached > 0 || report.failures.is_empty() || !is_due {
            return;
        }
        self.last_warnings.insert(pool, Instant::now());
        let failures = report.failures.iter().take(WARNING_ADDRESSES_MAX);
        let failures = Vec::from_iter(failures.map(|(address, why)| format!("{address}: {why}")));
        let servers = match pool {
            Pool::Lan => "the servers",
            Pool::Wan => "the servers of another datacenter",
        };
        tracing::warn!(
            "cannot join {servers} ({}); retrying. They must run, and be reachable at that port over TCP and UDP",
            failures.join("; ")
        );
    }

    /// Starts a join of each pool in which servers are missing, if one is due. `alive` are the other servers in the LAN pool.
    pub(super) fn join(&mut self, identity: &Identity, alive: &[Member]) {
        while let Some(ended) = self.joins.try_join_next() {
            // The search for one missing server is no fault of this agent.
            if let Ok((pool, report)) = ended
                && (pool == Pool::Wan || alive.is_empty())
            {
                self.warn_of_failure(pool, &report);
            }
        }
        let Some(cluster) = identity.membership.as_ref().map(|member| &member.cluster) else {
            return;
        };
        // A revoked server still has to learn of a newer generation, which fences it.
        if identity.is_revoked && self.server.is_none() {
            return;
        }
        let is_due = |interval| self.last_join.is_none_or(|began| began.elapsed() >= interval);
        // A join would undo a leave.
        if self.joins.len() >= JOINS_MAX || self.lan.local().status != Status::Alive {
            return;
        }
        let wan = self.wan.clone().filter(|_| is_due(JOIN_INTERVAL));
        let wan = wan.and_then(|wan| {
            self.missing_datacenters(&wan, cluster).map(|contacts| (wan, contacts))
        });
        let joins_lan = self.lan_join_interval(identity, alive).is_some_and(is_due);
        if joins_lan || wan.is_some() {
            self.last_join = Some(Instant::now());
        }
        if let Some((wan, contacts)) = wan {
            self.joins.spawn(async move {
                let own = wan.local().address;
                let mut addresses = resolve_each(&contacts).await;
                addresses.retain(|address| *address != own);
                (Pool::Wan, wan.join(&addresses, false).await)
            });
        }
        if joins_lan {
            let identity = identity.clone();
            let settings = Arc::clone(&self.settings);
            let lan = self.lan.clone();
            let mut alive = Vec::from_iter(alive.iter().map(|server| server.address));
            alive.push(lan.local().address);
            self.joins.spawn(async move {
                let members = Contacts::of(&identity, &settings).await.members().await;
                let missing =
                    Vec::from_iter(members.into_iter().filter(|address| !alive.contains(address)));
                if lan.local().status != Status::Alive {
                    return (Pool::Lan, JoinReport::default());
                }
                (Pool::Lan, lan.join(&missing, false).await)
            });
        }
    }
}
