//! Checks how a datacenter ends after the faults: a cluster serves, or the design's table says that a person must decide.

use std::sync::Arc;

use bootstrap::Reason;
use storage::sim::Condition;

use super::log::Entry;
use super::safety::{LEAD_MAX, SLACK};
use super::stores::{Contents, SimStore, position, present};
use super::world::{Machine, State};
use crate::check::Violation;

/// Returns how a datacenter has ended, or what keeps it from that.
pub(super) fn outcome(state: &State, datacenter: usize) -> Result<String, String> {
    let servers = state.machines_of(datacenter, |_| true);
    let servers = Vec::from_iter(servers.iter().map(|server| &state.machines[*server]));
    let shown = || format!("{:?}", Vec::from_iter(servers.iter().map(|server| describe(server))));
    if servers.iter().any(|server| server.has_leader()) {
        let has_joined = |server: &&Machine| server.disk.log.is_some() && !server.is_suspended();
        if !servers.iter().all(has_joined) {
            return Err(format!("a cluster serves without some servers: {}", shown()));
        }
        return Ok("datacenters that serve".to_owned());
    }

    let contents = Vec::from_iter(state.stores.iter().map(SimStore::contents));
    let mut named = state.datacenters[datacenter].configured.clone();
    let logs = Vec::from_iter(servers.iter().filter_map(|server| server.disk.log.as_ref()));
    named.extend(logs.iter().flat_map(|log| &log.settings.stores));
    let view = |named: &[usize]| Truth {
        state,
        datacenter,
        servers: &servers,
        contents: &contents,
        stores: present(named.to_vec(), &contents),
    };
    // Only the server that would recover reads the settings in the backup, which may name further stores. With recovery
    // off, there is no such server.
    let narrow = view(&named);
    let mut full = view(&named);
    if state.layout.recovery_after.is_some() {
        for _ in &state.stores {
            named.extend(full.latest().iter().flat_map(|latest| &latest.settings.stores));
            full = view(&named);
        }
    }

    let mut outcome = None;
    for server in &servers {
        match server.running().and_then(|process| process.reason.as_ref()) {
            Some(reason) if full.justifies(reason, server) => outcome = Some(reason),
            Some(reason) if narrow.justifies(reason, server) || names_other_server(reason) => {}
            Some(_) | None => return Err(shown()),
        }
    }
    let name = format!("{:?}", outcome.ok_or_else(shown)?);
    let name = String::from_iter(name.chars().take_while(char::is_ascii_alphabetic));
    Ok(format!("datacenters that wait with {name}"))
}

/// Checks that the serving clusters have every synced write, unless one of the design's exceptions has occurred.
pub(super) fn check_synced(state: &State, datacenter: usize) -> Result<bool, Violation> {
    if state.datacenters[datacenter].may_lose_writes {
        return Ok(false);
    }
    let serving = state.clusters.iter().filter(|cluster| cluster.leader.is_some());
    for cluster in serving.filter(|cluster| cluster.datacenter == datacenter) {
        let mut synced = state.datacenters[datacenter].synced.values();
        if let Some(lost) = synced.find(|entry| !cluster.committed.contains(entry)) {
            return Err(Violation::new("no synced write is lost", lost.describe()));
        }
    }
    Ok(true)
}

/// Returns how many empty servers a datacenter without a leader lacks for a founding or a recovery.
pub(super) fn missing_servers(state: &State, datacenter: usize) -> usize {
    let count = |test: &dyn Fn(&Machine) -> bool| state.machines_of(datacenter, test).len();
    if count(&Machine::has_leader) > 0 {
        return 0;
    }
    let generation = |server: &Machine| server.disk.log.as_ref().map(|log| log.settings.generation);
    let servers = state.machines_of(datacenter, |_| true);
    let newest = servers.iter().map(|server| generation(&state.machines[*server])).max().flatten();
    let former_voters = count(&|server| server.is_voter() && generation(server) == newest);
    let empty = count(&|server| server.disk.member.is_none());
    state.layout.voters.saturating_sub(former_voters).max(1).saturating_sub(empty)
}

fn describe(server: &Machine) -> String {
    let reason = server.running().and_then(|process| process.reason.as_ref());
    format!("{}: {reason:?}", server.name)
}

/// Returns whether a server waits for another one, which then needs a reason of its own.
fn names_other_server(reason: &Reason) -> bool {
    matches!(
        reason,
        Reason::Claimed(_) | Reason::Blocked { .. } | Reason::Uncompared(_) | Reason::GivenUp(_)
    )
}

/// What the servers of a datacenter can learn from some stores.
struct Truth<'a> {
    state: &'a State,
    datacenter: usize,
    servers: &'a [&'a Machine],
    contents: &'a [Contents],
    stores: Vec<usize>,
}

impl<'a> Truth<'a> {
    fn ends(&self) -> impl Iterator<Item = &'a Arc<Entry>> {
        self.stores.iter().flat_map(|store| self.contents[*store].ends(&self.state.entries))
    }

    fn latest(&self) -> Option<&'a Arc<Entry>> {
        self.ends().max_by_key(|end| end.id)
    }

    fn logs(&self) -> impl Iterator<Item = &'a Arc<Entry>> {
        self.servers.iter().filter_map(|server| server.disk.log.as_ref())
    }

    /// Returns whether a reason is true, and stays so until a person acts.
    fn justifies(&self, reason: &Reason, server: &Machine) -> bool {
        let state = self.state;
        let has_source = self.latest().is_some() || self.logs().next().is_some();
        let heartbeats = self.stores.iter().map(|store| self.contents[*store].last_heartbeat());
        let last_heartbeat = heartbeats.max().flatten();
        let agents = || state.agents.iter().filter(|agent| agent.datacenter == self.datacenter);
        let sightings = || agents().filter_map(|agent| agent.sighting);
        match reason {
            Reason::Vanished(url) => {
                let store = position(url);
                let is_named =
                    self.logs().chain(self.ends()).any(|log| log.settings.stores.contains(&store))
                        || self
                            .contents
                            .iter()
                            .filter_map(Contents::successors)
                            .any(|all| all.contains(&store));
                is_named && self.contents[store].ends(&state.entries).is_empty()
            }
            Reason::Conflict => {
                self.latest().is_some_and(|latest| self.ends().any(|end| !latest.contains(end)))
            }
            Reason::LaterGeneration(_) => {
                let newest =
                    self.ends().chain(self.logs()).map(|log| log.settings.generation).max();
                sightings().any(|(generation, _)| Some(generation) > newest)
            }
            Reason::LaterAuthority(_) => {
                let complete = self.logs().filter(|log| self.ends().all(|end| log.contains(end)));
                let most = complete.chain(self.latest()).map(|log| log.settings.root_count).max();
                agents().any(|agent| Some(agent.root_count) > most)
            }
            Reason::LaterLeader { .. } => {
                let survivors = self.servers.iter().filter(|server| server.disk.log.is_some());
                let contacts = survivors.filter_map(|server| server.running()?.led_at);
                let last_sign = contacts.chain(last_heartbeat).max().unwrap_or_default();
                sightings().any(|(_, led_at)| led_at + SLACK > last_sign + LEAD_MAX)
            }
            Reason::RecoveryIsOff => has_source && state.layout.recovery_after.is_none(),
            Reason::NoHeartbeat => has_source && last_heartbeat.is_none(),
            Reason::NoArbiter(url) => {
                has_source && state.stores[position(url)].condition != Condition::Enforced
            }
            Reason::KnownCluster(_) => {
                let has_member = self.servers.iter().any(|server| server.disk.member.is_some());
                !has_source && (has_member || agents().any(|agent| agent.founding.is_some()))
            }
            Reason::MayNotFound => {
                !has_source && state.now() >= state.datacenters[self.datacenter].founds_until
            }
            // Without an arbiter, nothing says whether that server has founded a cluster.
            Reason::Promised(node) => {
                server
                    .disk
                    .promise
                    .as_ref()
                    .is_some_and(|promise| promise.attempt.arbiter.is_none())
                    && self.servers.iter().all(|other| other.name != *node)
            }
            _ => false,
        }
    }
}
