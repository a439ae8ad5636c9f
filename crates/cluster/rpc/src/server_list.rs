//! The servers that a client agent knows, in the order in which it calls them.
//!
//! The list comes from gossip. Requests go to the first server. The list is sorted by [rank](Rank), and a server that fails moves behind its equals.
//! The order is shuffled every few minutes, so that restarted servers get their share of the agents again.
//! All decisions depend only on the arguments, a seed and the age of the ranks.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::Instant;

use crate::ServerAddress;
use crate::standing::{Rank, ServerClass};

/// The shortest time between two shuffles.
const REBALANCE_MIN: Duration = Duration::from_secs(120);

/// The largest random addition to it, so that agents that started together don't shuffle together.
const REBALANCE_JITTER: Duration = Duration::from_secs(60);

/// How many agents per second may connect to one server because of the shuffles.
const NEW_CONNECTIONS_PER_SECOND: u64 = 64;

/// How long a bad rank lasts unless it is confirmed. The server keeps its place after that.
const RANK_LIFETIME: Duration = Duration::from_secs(10);

/// The servers in the order in which they are called.
#[derive(Debug)]
pub struct ServerList {
    list: Vec<ServerAddress>,
    /// The servers that are not good, and when that was last seen.
    ranks: Vec<(ServerAddress, Rank, Instant)>,
    /// The servers that gossip calls failed, with their Raft ids.
    failed: Vec<(ServerAddress, u64)>,
    /// Those of them that are in the list, because they answer.
    revived: Vec<ServerAddress>,
    /// Whether one of the servers in the list is HashiCorp's.
    has_hashicorp: bool,
    rng: StdRng,
}

impl ServerList {
    /// Creates an empty list.
    pub fn new(seed: u64) -> Self {
        Self {
            list: Vec::new(),
            ranks: Vec::new(),
            failed: Vec::new(),
            revived: Vec::new(),
            has_hashicorp: false,
            rng: StdRng::seed_from_u64(seed),
        }
    }

    /// Adds a server, or updates its address. Servers are identified by their node names.
    ///
    /// A new server is inserted at a random position. Otherwise all agents would call the newest server last.
    pub fn add(&mut self, server: ServerAddress) {
        if let Some(known) = self.list.iter_mut().find(|known| is_same_server(known, &server)) {
            *known = server;
            return;
        }
        let position = self.rng.random_range(0..=self.list.len());
        self.list.insert(position, server);
        self.sort();
    }

    /// Removes a server that has failed or left.
    pub fn remove(&mut self, node: &str) {
        self.list.retain(|known| known.node != node);
    }

    /// Replaces the list. Servers that were in it keep their order.
    pub fn set(&mut self, servers: Vec<ServerAddress>) {
        self.set_with_failed(servers, Vec::new());
    }

    /// Like [`Self::set`], and names the servers that gossip calls failed, each with its Raft id.
    ///
    /// Gossip notices late that they are back. So they are asked while no other works, and called for as long as they answer.
    pub fn set_with_failed(
        &mut self,
        mut servers: Vec<ServerAddress>,
        failed: Vec<(ServerAddress, u64)>,
    ) {
        self.revived.retain(|revived| failed.iter().any(|(server, _)| server == revived));
        // What was seen of a server before gossip has found it again is outdated.
        self.ranks.retain(|(it, ..)| self.list.contains(it) || !servers.contains(it));
        servers.extend_from_slice(&self.revived);
        self.failed = failed;
        self.list.retain(|known| servers.iter().any(|server| is_same_server(known, server)));
        for server in servers {
            self.add(server);
        }
    }

    /// Sets whether one of the servers in the list is HashiCorp's.
    pub fn set_has_hashicorp(&mut self, has_hashicorp: bool) {
        self.has_hashicorp = has_hashicorp;
    }

    /// Returns whether all servers serve subscriptions, pages, and direct calls to the leader.
    pub(crate) fn has_shortcuts(&self) -> bool {
        !self.has_hashicorp
    }

    /// The server to call; `None` if no server is known.
    pub fn first(&self) -> Option<&ServerAddress> {
        self.list.first()
    }

    pub(crate) fn rank_of(&self, server: &ServerAddress) -> Rank {
        let known =
            self.ranks.iter().find(|(it, _, at)| it == server && at.elapsed() < RANK_LIFETIME);
        known.map(|(_, rank, _)| *rank).unwrap_or_default()
    }

    /// Whether there is a server against which nothing speaks.
    pub(crate) fn has_good(&self) -> bool {
        self.first().is_some_and(|first| self.rank_of(first).is_good())
    }

    /// Records a server's rank. Returns whether its standing has become worse.
    pub(crate) fn report(&mut self, server: &ServerAddress, rank: Rank) -> bool {
        if rank.is_good() && self.ranks.is_empty() {
            return false;
        }
        let before = self.rank_of(server).standing;
        if before == ServerClass::Outvoted && rank.standing < ServerClass::Leaderless {
            return false;
        }
        let is_worse = rank.standing > before;
        self.ranks.retain(|(it, _, at)| it != server && at.elapsed() < RANK_LIFETIME);
        if !rank.is_good() {
            self.ranks.push((server.clone(), rank, Instant::now()));
        }
        let has_failed = rank.standing == ServerClass::Failed;
        if has_failed && self.revived.contains(server) {
            self.revived.retain(|it| it != server);
            self.list.retain(|it| it != server);
        }
        if is_worse || has_failed {
            self.list.sort_by_key(|it| it == server);
        }
        self.sort();
        is_worse
    }

    /// Records the rank of a server that names the same leader as most others. Nothing else ends [`ServerClass::Outvoted`] early.
    pub(crate) fn report_agreeing(&mut self, server: &ServerAddress, rank: Rank) {
        if self.rank_of(server).standing == ServerClass::Outvoted {
            self.ranks.retain(|(it, ..)| it != server);
            self.report(server, rank);
            self.sort();
        }
    }

    /// Records that a server has answered, without telling the age of its state.
    pub(crate) fn note_alive(&mut self, server: &ServerAddress) {
        if self.rank_of(server).standing == ServerClass::Failed {
            self.report(server, Rank::default());
        }
    }

    /// Returns the servers that a survey asks. Those that gossip calls failed come with their Raft ids.
    pub(crate) fn to_survey(&self) -> Vec<(ServerAddress, Option<u64>)> {
        let failed =
            self.failed.iter().filter(|(it, _)| !self.has_good() && !self.list.contains(it));
        let listed = self.list.iter().map(|server| (server.clone(), None));
        listed.chain(failed.map(|(server, id)| (server.clone(), Some(*id)))).collect()
    }

    /// Adds a server that has answered, if gossip still calls it failed.
    pub(crate) fn revive(&mut self, server: &ServerAddress) {
        if self.failed.iter().any(|(it, _)| it == server) && !self.list.contains(server) {
            self.revived.push(server.clone());
            self.add(server.clone());
        }
    }

    /// Sorts the servers by rank. Equals keep their order.
    fn sort(&mut self) {
        let mut list = std::mem::take(&mut self.list);
        list.sort_by_cached_key(|server| self.rank_of(server));
        self.list = list;
    }

    /// All servers, in the order in which they are called.
    pub fn all(&self) -> &[ServerAddress] {
        &self.list
    }

    /// Moves a server that failed a call behind the others of its rank.
    ///
    /// Does nothing if the server isn't the first any more, because many calls fail when one server does.
    pub fn mark_failed(&mut self, server: &ServerAddress) {
        if self.first() == Some(server) {
            self.list.rotate_left(1);
            self.sort();
        }
    }

    /// Returns the servers in a random order. [`Self::set_order`] applies it.
    pub fn shuffled(&mut self) -> Vec<ServerAddress> {
        let mut servers = self.list.clone();
        servers.shuffle(&mut self.rng);
        servers
    }

    /// Orders the servers of each rank like `order`. Servers that were added meanwhile stay at the end.
    pub fn set_order(&mut self, order: &[ServerAddress]) {
        let position = |server: &ServerAddress| {
            let place = order.iter().position(|known| is_same_server(known, server));
            place.unwrap_or(order.len())
        };
        self.list.sort_by_key(position);
        self.sort();
    }

    /// The time until the next shuffle, in a pool of so many members.
    pub fn rebalance_after(&mut self, members: usize) -> Duration {
        let jitter = REBALANCE_JITTER.mul_f64(self.rng.random());
        let servers = u64::try_from(self.list.len()).unwrap_or(u64::MAX).max(1);
        let members = u64::try_from(members).unwrap_or(u64::MAX);
        let stretched =
            Duration::from_secs(members / NEW_CONNECTIONS_PER_SECOND.saturating_mul(servers));
        (REBALANCE_MIN + jitter).max(stretched)
    }

    /// A random delay of at most `max` between two rounds of attempts.
    pub(crate) fn random_delay(&mut self, max: Duration) -> Duration {
        max.mul_f64(self.rng.random())
    }
}

fn is_same_server(a: &ServerAddress, b: &ServerAddress) -> bool {
    a.node == b.node && a.datacenter == b.datacenter
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(node: &str) -> ServerAddress {
        ServerAddress {
            address: ([127, 0, 0, 1], 8300).into(),
            node: node.to_owned(),
            datacenter: "dc1".to_owned(),
        }
    }

    fn servers(nodes: &[&str]) -> ServerList {
        let mut servers = ServerList::new(7);
        for node in nodes {
            servers.add(server(node));
        }
        servers
    }

    fn names(servers: &ServerList) -> Vec<&str> {
        servers.all().iter().map(|s| &*s.node).collect()
    }

    #[test]
    fn a_failed_server_moves_to_the_end_once() {
        let mut servers = servers(&["a", "b", "c"]);
        let first = servers.first().unwrap().clone();
        let rest: Vec<_> = servers.all()[1..].to_vec();
        servers.mark_failed(&first);
        servers.mark_failed(&first);
        assert_eq!(servers.all(), [&rest[..], &[first]].concat());
        assert_eq!(ServerList::new(1).first(), None);
    }

    #[test]
    fn hashicorp_servers_have_no_shortcuts() {
        let mut servers = servers(&["a", "b"]);
        assert!(servers.has_shortcuts());
        servers.set_has_hashicorp(true);
        assert!(!servers.has_shortcuts());
    }

    #[test]
    fn gossip_adds_moves_and_removes() {
        let mut servers = servers(&["a", "b", "c"]);
        let order: Vec<_> = servers.all().to_vec();
        let mut moved = server("b");
        moved.address.set_port(9300);
        servers.add(moved.clone());
        let expected: Vec<_> =
            order.iter().map(|server| if server.node == "b" { &moved } else { server }).collect();
        assert_eq!(servers.all().iter().collect::<Vec<_>>(), expected);
        servers.remove("b");
        assert_eq!(servers.all().len(), 2);
        servers.set(vec![server("d"), server("a")]);
        let mut known = names(&servers);
        known.sort_unstable();
        assert_eq!(known, ["a", "d"]);
    }

    #[test]
    fn rebalancing_keeps_servers_added_meanwhile() {
        let mut servers = servers(&["a", "b", "c"]);
        let order = vec![server("c"), server("a"), server("b")];
        servers.add(server("d"));
        servers.remove("a");
        servers.set_order(&order);
        assert_eq!(names(&servers), ["c", "b", "d"]);
        let mut drawn = servers.shuffled();
        drawn.sort();
        assert_eq!(drawn, [server("b"), server("c"), server("d")]);
    }

    #[test]
    fn agents_spread_over_the_servers_from_their_seeds() {
        let mut heads = std::collections::BTreeMap::new();
        for seed in 0..300 {
            let mut servers = ServerList::new(seed);
            servers.set(vec![server("a"), server("b"), server("c")]);
            *heads.entry(servers.first().unwrap().node.clone()).or_insert(0) += 1;
        }
        assert!(heads.values().all(|count| *count > 60), "{heads:?}");
    }

    #[test]
    fn no_server_gets_more_than_64_new_connections_a_second() {
        let mut three = servers(&["a", "b", "c"]);
        for (members, least) in [(10, 120), (20_000, 120), (192_000, 1000), (1_000_000, 5208)] {
            let after = three.rebalance_after(members);
            assert!(after.as_secs() >= least, "{members}: {after:?}");
            assert!(after.as_secs() < least.max(121) + 61, "{members}: {after:?}");
        }
        assert!(ServerList::new(1).rebalance_after(5) >= REBALANCE_MIN);
    }
}
