//! Ends the faults within a core, and makes those around it permanent.

use std::time::Duration;

use rand::RngExt;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use crate::cluster::Cluster;
use crate::faults::Nemesis;

/// Longer than any run.
const FOR_EVER: Duration = Duration::from_secs(3_600);

/// How long an import fills a thin link.
const IMPORT_SECONDS: u32 = 12;

/// What a slow disk outside of the core may add to a write. Its server stays leader while each write to its log takes less
/// than an election timeout of 2 s, and a write may have to wait for the one before it.
const SLOW_LEADER: Duration = Duration::from_secs(4);

/// The servers and agents that must make progress, and what they have to live with.
#[derive(Debug)]
pub(super) struct Core {
    pub(super) slots: Vec<usize>,
    pub(super) slowness: Slowness,
    /// The additional time for one attempt of a write. A round gets none.
    pub(super) leader_delay: Duration,
    #[expect(dead_code, reason = "it explains a failure")]
    outside: Vec<(usize, Outside)>,
}

/// What stays slow for all servers. Slow is not dead, so it only extends the time that they get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Slowness {
    None,
    /// Each sync takes between half of this time and all of it.
    Disks(Duration),
    /// The links between servers carry so many bytes per second.
    Links(u32),
}

impl Slowness {
    /// Returns the additional time for a round.
    pub(super) fn allowance(self) -> Duration {
        match self {
            Self::None => Duration::ZERO,
            // An election takes up to 13 syncs, and a write 5. The small segments and frequent checkpoints here double that.
            Self::Disks(sync) => sync * 36,
            // The import may cross two links, and once more in a checkpoint.
            Self::Links(_) => Duration::from_secs(3 * u64::from(IMPORT_SECONDS)),
        }
    }

    /// Returns the size of the import that begins when the core works.
    pub(super) fn import_bytes(self) -> usize {
        match self {
            Self::Links(rate) => (rate * IMPORT_SECONDS) as usize,
            Self::None | Self::Disks(_) => 0,
        }
    }
}

/// A permanent fault of a server outside of the core, in addition to those that it has.
#[derive(Clone, Copy, Debug)]
enum Outside {
    Unchanged,
    PoweredOff,
    Paused,
    DiskHangs,
    /// It reaches no other server, but all agents reach it.
    CutFromServers,
    CutFromAgents,
    /// It receives nothing from the other servers.
    Deaf,
    /// The other servers receive nothing from it.
    Mute,
    /// Some of its links are cut, each in one direction.
    SomeLinks,
}

const OUTSIDE: [Outside; 10] = [
    Outside::Unchanged,
    Outside::PoweredOff,
    Outside::Paused,
    Outside::DiskHangs,
    Outside::CutFromServers,
    Outside::CutFromServers,
    Outside::CutFromAgents,
    Outside::Deaf,
    Outside::Mute,
    Outside::SomeLinks,
];

/// Chooses a bare majority of the servers and two of the agents, and ends the faults of only these.
pub(super) async fn heal_only_a_core(
    cluster: &mut Cluster,
    nemesis: Nemesis,
    agents: &[usize],
) -> Core {
    let mut servers = Vec::from_iter(0..cluster.slots.len());
    servers.shuffle(&mut cluster.rng);
    let leader = cluster.world.leader().map(|it| it.slot).filter(|_| cluster.rng.random_bool(0.5));
    // A server that has lost data doesn't count for a majority.
    servers.sort_by_key(|slot| (cluster.slots[*slot].is_degraded, Some(*slot) == leader));
    let (inside, others) = servers.split_at(servers.len() / 2 + 1);
    let slots = [inside, &agents[..2]].concat();
    let has_slow_disk = others.iter().any(|slot| nemesis.slows_disk(*slot));
    let leader_delay = if has_slow_disk { SLOW_LEADER } else { Duration::ZERO };
    nemesis.end_among(cluster, &slots).await;

    let mut outside = Vec::new();
    for slot in others {
        let fault = *OUTSIDE.choose(&mut cluster.rng).unwrap_or(&Outside::Unchanged);
        inject(cluster, *slot, fault, agents).await;
        outside.push((*slot, fault));
    }
    let share = [0.0, 0.0, 0.4, 1.0][cluster.rng.random_range(0..4)];
    cluster.network.forget_connections(|_| cluster.rng.random_bool(share));
    let core = Core { slots, slowness: slow_down(cluster), leader_delay, outside };
    cluster.world.record("core", || format!("{core:?}, connections forgotten: {share}"));
    core
}

async fn inject(cluster: &mut Cluster, slot: usize, fault: Outside, agents: &[usize]) {
    let servers = Vec::from_iter((0..cluster.slots.len()).filter(|other| *other != slot));
    let (others, outbound, inbound) = match fault {
        Outside::Unchanged => return,
        Outside::PoweredOff => return cluster.lose_power(slot).await,
        Outside::Paused => return cluster.network.pause(slot, FOR_EVER),
        Outside::DiskHangs => return cluster.slots[slot].storage.stall(),
        Outside::CutFromServers => (servers, 1.0, 1.0),
        Outside::CutFromAgents => (agents.to_vec(), 1.0, 1.0),
        Outside::Deaf => (servers, 0.0, 1.0),
        Outside::Mute => (servers, 1.0, 0.0),
        Outside::SomeLinks => ([&servers, agents].concat(), 0.3, 0.3),
    };
    for other in others {
        for (from, to, share) in [(slot, other, outbound), (other, slot, inbound)] {
            if cluster.rng.random_bool(share) {
                cluster.network.cut(from, to);
            }
        }
    }
}

fn slow_down(cluster: &mut Cluster) -> Slowness {
    let servers = cluster.slots.len();
    match cluster.rng.random_range(0..5) {
        0 => {
            let sync = Duration::from_millis(cluster.rng.random_range(1_000..5_000));
            cluster.slots.iter().for_each(|slot| slot.storage.set_sync_delay(sync / 2..=sync));
            Slowness::Disks(sync)
        }
        1 => {
            let rate = cluster.rng.random_range(25_000..125_000);
            for (from, to) in (0..servers).flat_map(|from| (0..servers).map(move |to| (from, to))) {
                cluster.network.throttle(from, to, rate);
            }
            Slowness::Links(rate)
        }
        _ => Slowness::None,
    }
}
