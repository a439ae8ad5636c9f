//! The model of Raft and of generations, which takes one step each second.
//!
//! A cluster has a leader exactly if one of its voters reaches a majority that can elect it. A step commits at most one entry,
//! on all members in the leader's reach.

use std::collections::BTreeMap;
use std::sync::Arc;

use backup::history::INDEX_MARGIN;
use bootstrap::Generation;
use model::history::{Origin, Timeline, TimelineEnd};
use rand::seq::SliceRandom as _;

use super::log::{Entry, Settings};
use super::uploads::{self, Upload};
use super::world::{Machine, Seed, State, Time};

/// One generation.
pub(super) struct Cluster {
    pub(super) datacenter: usize,
    pub(super) leader: Option<usize>,
    pub(super) led_at: Time,
    pub(super) committed: Arc<Entry>,
    /// The generations that had a leader when it began, and so never give way to it.
    pub(super) rivals: Vec<u32>,
    pub(super) uploads: BTreeMap<usize, Upload>,
}

/// A change that an operator makes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Order {
    AddStore,
    /// Removes the first store, which the machines' files still name.
    RemoveStore,
    /// Does both in one entry.
    ReplaceStore,
    RotateAuthority,
}

impl State {
    pub(super) fn cluster(&self, generation: Generation) -> &Cluster {
        &self.clusters[generation.id as usize]
    }

    /// Returns the last entry of a log that its generation has committed.
    pub(super) fn committed_part<'a>(&self, log: &'a Arc<Entry>) -> &'a Arc<Entry> {
        let committed = &self.cluster(log.settings.generation).committed;
        let found = log.backwards().find(|entry| committed.contains(entry));
        found.expect("a generation begins with a committed entry")
    }

    /// Makes a server give up its history. It starts again as a member without a log.
    pub(super) fn fence(&mut self, machine: usize) {
        self.record_at(machine, "gives up its history");
        let member = Some(self.new_id());
        let Machine { disk, process, .. } = &mut self.machines[machine];
        (disk.member, disk.log, *process) = (member, None, None);
    }

    /// Begins a generation whose only member is this server. Returns its id.
    pub(super) fn begin_generation(&mut self, machine: usize, seed: &Seed) -> u32 {
        let id = u32::try_from(self.clusters.len()).expect("a run has few generations");
        let generation = Generation { rank: self.new_id(), id };
        let base = seed.base.as_ref();
        let margin = if seed.is_from_store { INDEX_MARGIN } else { 1 };
        let (term, index) = base.map_or((1, 1), |base| (base.term + 1000, base.index + margin));
        let origin = match base {
            None => Origin::Bootstrap,
            Some(_) if seed.is_from_store => Origin::Restore,
            Some(_) => Origin::Diverged,
        };
        let timeline = Timeline {
            id: self.new_uuid(),
            origin,
            first_index: index,
            exclude_prefixes: Vec::new(),
        };

        let server = &self.machines[machine];
        let members = Vec::from_iter(server.disk.member);
        let mut settings = Settings {
            generation,
            founding: id,
            timeline,
            follows: Vec::new(),
            voters: members.clone(),
            members,
            stores: server.configured.clone(),
            removed_stores: Vec::new(),
            root_count: 1,
        };
        if let Some(base) = base {
            let Settings { generation, timeline, voters, members, .. } = settings;
            let inherited = Settings::clone(&base.settings);
            settings = Settings { generation, timeline, voters, members, ..inherited };
            // A store may have other entries in the place of those that were not committed.
            let index = self.committed_part(base).index;
            settings.follows.push(TimelineEnd { timeline: base.settings.timeline.id, index });
        }

        let datacenter = server.datacenter;
        let first = self.entries.add(base.cloned(), (term, index), Arc::new(settings));
        self.machines[machine].disk.log = Some(Arc::clone(&first));
        let running = self.clusters.iter().filter(|cluster| cluster.leader.is_some());
        let running = running.filter(|cluster| cluster.datacenter == datacenter);
        let rivals = running.map(|cluster| cluster.committed.settings.generation.id).collect();
        self.clusters.push(Cluster {
            datacenter,
            leader: None,
            led_at: Time::ZERO,
            committed: first,
            rivals,
            uploads: BTreeMap::new(),
        });
        id
    }
}

pub(super) fn step(state: &mut State, now: Time) {
    // The servers in Raft, by their generations.
    let mut servers = BTreeMap::<u32, Vec<usize>>::new();
    let mut arriving = Vec::new();
    for (position, machine) in state.machines.iter_mut().enumerate() {
        let Some(process) = machine.process.as_mut() else { continue };
        process.has_leader = false;
        if process.runs_raft && process.pause.is_none() && !machine.is_suspended() {
            match &machine.disk.log {
                Some(log) => servers.entry(log.settings.generation.id).or_default().push(position),
                None => arriving.push(position),
            }
        }
    }
    for (id, cluster) in (0..).zip(&mut state.clusters) {
        cluster.leader.take_if(|leader| !servers.get(&id).is_some_and(|all| all.contains(leader)));
    }
    for (id, members) in &servers {
        step_cluster(state, *id as usize, members, &arriving, now);
    }
    if servers.len() > 1 {
        fence_older_generations(state, &servers);
    }
}

fn step_cluster(
    state: &mut State,
    cluster: usize,
    members: &[usize],
    arriving: &[usize],
    now: Time,
) {
    let former = state.clusters[cluster].leader.take();
    let leader = match former {
        Some(leader) if has_majority(state, leader, members) => leader,
        Some(leader) => {
            // It has appended a write that it can't commit.
            let last = log_of(state, leader);
            let entry = next_entry(state, &last, last.term, Arc::clone(&last.settings));
            return replicate(state, leader, members, &entry, None);
        }
        None => {
            let mut candidates = members.to_vec();
            candidates.shuffle(&mut state.rng);
            let winner = candidates.into_iter().find(|one| has_majority(state, *one, members));
            let Some(winner) = winner else { return };
            state.record_at(winner, &format!("leads generation {cluster}"));
            winner
        }
    };

    let mut last = log_of(state, leader);
    let mut followers = members.to_vec();
    if former.is_none() {
        assert!(last.contains(&state.clusters[cluster].committed), "a leader has all commits");
        let term = state.clusters[cluster].committed.term + 1;
        last = next_entry(state, &last, term, Arc::clone(&last.settings));
    } else if let Some(settings) = next_settings(state, leader, &mut followers, arriving) {
        last = next_entry(state, &last, last.term, Arc::new(settings));
    } else if state.one_in(3) {
        last = next_entry(state, &last, last.term, Arc::clone(&last.settings));
    }
    replicate(state, leader, &followers, &last, Some(now));

    let led = &mut state.clusters[cluster];
    (led.leader, led.led_at, led.committed) = (Some(leader), now, last);
    let datacenter = led.datacenter;
    if state.clusters[cluster + 1..].iter().any(|later| later.datacenter == datacenter) {
        // A cluster that was given up goes on, and generations settle which writes stay.
        state.datacenters[datacenter].may_lose_writes = true;
    }
    uploads::step(state, cluster, leader, now);
}

fn log_of(state: &State, member: usize) -> Arc<Entry> {
    state.machines[member].disk.log.clone().expect("a member of a generation has a log")
}

fn next_entry(
    state: &mut State,
    last: &Arc<Entry>,
    term: u64,
    settings: Arc<Settings>,
) -> Arc<Entry> {
    state.entries.add(Some(Arc::clone(last)), (term, last.index + 1), settings)
}

/// Returns whether a voter reaches a majority whose logs are not more up to date than its own.
fn has_majority(state: &State, candidate: usize, members: &[usize]) -> bool {
    let (own, log) = (&state.machines[candidate], log_of(state, candidate));
    let mut votes = 0;
    for member in members {
        let (other, theirs) = (&state.machines[*member], log_of(state, *member));
        let is_voter = other.disk.member.is_some_and(|id| log.settings.voters.contains(&id));
        if is_voter && own.reaches(other) && (theirs.term, theirs.index) <= (log.term, log.index) {
            votes += 1;
        }
    }
    own.is_voter() && votes > log.settings.voters.len() / 2
}

/// Gives the servers in a leader's reach its log, and with `led_at` their leader.
fn replicate(
    state: &mut State,
    leader: usize,
    followers: &[usize],
    log: &Arc<Entry>,
    led_at: Option<Time>,
) {
    for follower in followers {
        if !state.machines[leader].reaches(&state.machines[*follower]) {
            continue;
        }
        let Machine { disk, process, .. } = &mut state.machines[*follower];
        disk.log = Some(Arc::clone(log));
        if let Some(process) = process.as_mut().filter(|_| led_at.is_some()) {
            (process.has_leader, process.led_at) = (true, led_at);
        }
    }
}

/// Returns the settings after the leader's next change of members, or after an operator's order.
fn next_settings(
    state: &mut State,
    leader: usize,
    followers: &mut Vec<usize>,
    arriving: &[usize],
) -> Option<Settings> {
    if state.one_in(2) {
        return None;
    }
    let notices_absence = state.one_in(6);
    let settings = &log_of(state, leader).settings;
    let own = &state.machines[leader];
    let in_reach = |server: &&usize| own.reaches(&state.machines[**server]);
    let id = |server: &usize| state.machines[*server].disk.member;
    let present = Vec::from_iter(followers.iter().filter(in_reach).filter_map(id));
    let mut next = Settings::clone(settings);

    let mut newcomers = arriving.iter().filter(in_reach);
    let absent = settings.voters.iter().find(|voter| !present.contains(voter));
    let standing_by = present.iter().find(|member| !settings.voters.contains(member));
    let (count, wanted) = (settings.voters.len(), state.layout.voters);
    if let Some(newcomer) = newcomers.find(|server| state.machines[**server].disk.log.is_none()) {
        next.members.extend(id(newcomer));
        followers.push(*newcomer);
    } else if count > wanted {
        let other = settings.voters.iter().find(|voter| Some(**voter) != own.disk.member);
        next.voters.retain(|voter| Some(voter) != absent.or(other));
    } else if standing_by.is_some() && (count < wanted || (absent.is_some() && notices_absence)) {
        next.voters.extend(standing_by);
    } else {
        let datacenter = &mut state.datacenters[own.datacenter];
        let order = datacenter.order.take()?;
        carry_out(order, &datacenter.stores, &mut next);
        state.record_at(leader, &format!("{order:?}, and has the stores {:?}", next.stores));
    }
    Some(next)
}

fn carry_out(order: Order, available: &[usize], settings: &mut Settings) {
    let Settings { stores, removed_stores, root_count, .. } = settings;
    if matches!(order, Order::AddStore | Order::ReplaceStore) && !stores.is_empty() {
        let is_unused = |store: &&usize| !stores.contains(store) && !removed_stores.contains(store);
        let unused = available.iter().find(is_unused);
        stores.extend(unused);
    }
    if matches!(order, Order::RemoveStore | Order::ReplaceStore) && stores.len() > 1 {
        removed_stores.push(stores.remove(0));
    }
    if matches!(order, Order::RotateAuthority) {
        *root_count += 1;
    }
}

/// Fences the servers that meet the leader of a recovery which has begun while their cluster was down.
fn fence_older_generations(state: &mut State, servers: &BTreeMap<u32, Vec<usize>>) {
    for (&id, members) in servers {
        for member in members {
            let replaces = |later: &Cluster| {
                let Settings { generation, founding, .. } = *later.committed.settings;
                let own = &state.machines[*member];
                later.leader.is_some_and(|leader| state.machines[leader].reaches(own))
                    && founding != generation.id
                    && !later.rivals.contains(&id)
            };
            if state.clusters[id as usize + 1..].iter().any(replaces) && state.one_in(3) {
                state.fence(*member);
            }
        }
    }
}
