//! The capacity of the cluster, from the memory and the disks of its servers.
//!
//! Each server publishes its room in the gossip tag `_room`. So a new leader knows the capacity at once, and a server that is
//! down still counts. [`KnownRooms`] bridges a restart of all servers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use consensus::{NodeId, Peer};
use gossip::{Member, Status};
use locks::Mutex;
use model::capacity::{Bound, Limit, PROCESS_BYTES, ServerRoom, WARNING_PERCENT};
use tokio::time::Instant;

use super::LocalServer;
use super::directory::{self, ServerInfo};
use super::known_rooms::KnownRooms;

/// The tag with a server's memory, its setting, and the state that its disk holds: decimal bytes or nothing, between commas.
const TAG: &str = "_room";

/// The interval at which the tags and the free space are read.
const INTERVAL: Duration = Duration::from_secs(2);

/// The limit of the memory is read once in so many intervals.
const MEMORY_INTERVALS: usize = 5;

/// The interval while the disks limit writers, so that freed space counts at once.
const HASTY_INTERVAL: Duration = Duration::from_millis(500);

/// The time after which less space counts. A restore or a snapshot takes some for a moment.
const DISK_DELAY: Duration = Duration::from_secs(30);

/// The buffers of the log, of history and of the backup that are the same in every server.
const FIXED_BUFFERS_BYTES: u64 = 32 << 20;

/// The copies of the state that a disk must hold: two checkpoints, the log since then, and the reserve for the next one.
const DISK_COPIES: u64 = 4;

/// What a server knows of the room of all servers.
#[derive(Default)]
pub(crate) struct Capacity(Mutex<Arc<Rooms>>);

/// The members of the Raft configuration, and the limit that follows from their room.
#[derive(Debug, Default)]
pub(crate) struct Rooms {
    pub(crate) own: ServerRoom,
    pub(crate) servers: Vec<ServerRoom>,
    pub(crate) limit: Option<Limit>,
}

impl Capacity {
    pub(crate) fn rooms(&self) -> Arc<Rooms> {
        Arc::clone(&self.0.lock())
    }

    /// Returns the size of the largest state that the cluster takes; `None` if nothing is known to bound it.
    pub(crate) fn bytes(&self) -> Option<u64> {
        self.0.lock().limit.as_ref().map(|limit| limit.bytes)
    }

    /// Returns the name and the memory of the server that has the least.
    pub(crate) fn smallest_memory(&self) -> Option<(String, u64)> {
        let rooms = self.rooms();
        let known = rooms.servers.iter().filter_map(|room| Some((room.memory_bytes?, &room.name)));
        known.min().map(|(bytes, name)| (name.clone(), bytes))
    }
}

/// Measures this server's room, and follows that of the others. Never returns.
pub(crate) async fn run(local: &LocalServer, mut known: KnownRooms) {
    let mut disk = DiskMeter::default();
    let mut own = ServerRoom { name: local.config.node_name.clone(), ..ServerRoom::default() };
    loop {
        let memory_bytes = local.config.capacity.memory.as_ref().and_then(|probe| probe());
        for _ in 0..MEMORY_INTERVALS {
            let measured = ServerRoom {
                name: own.name.clone(),
                memory_bytes,
                max_state_bytes: local.config.capacity.max_state_bytes.get(),
                disk_state_bytes: disk.measure(local).await,
            };
            if measured != own {
                own = measured;
                if let Some(gossip) = &local.gossip {
                    gossip.pin_tag(TAG, Some(&to_tag(&own)));
                }
            }
            let rooms = collect(local, &own, &mut known);
            let size = local.state.view().size().total();
            let is_pressed = rooms.limit.as_ref().is_some_and(|limit| {
                limit.bound == Bound::Disk && size >= limit.percent(WARNING_PERCENT)
            });
            *local.capacity.0.lock() = Arc::new(rooms);
            let peers = Vec::from_iter(local.peers().iter().map(|peer| peer.id));
            // A starting server may not have read its configuration yet.
            if !peers.is_empty() {
                known.save(&peers).await;
            }
            scheduler::grid::sleep(if is_pressed { HASTY_INTERVAL } else { INTERVAL }).await;
        }
    }
}

/// Measures the state that this server's disk can hold.
#[derive(Default)]
struct DiskMeter {
    /// The free bytes at the last listing of the files, and the space that the server then had in all.
    listed: Option<(u64, u64)>,
    /// The last measurements of that space, oldest first.
    recent: VecDeque<(Instant, u64)>,
    published: Option<u64>,
}

impl DiskMeter {
    async fn measure(&mut self, local: &LocalServer) -> Option<u64> {
        let free = local.consensus.free_bytes()?;
        let is_stale = self.listed.is_none_or(|(before, _)| before.abs_diff(free) > before / 64);
        // After an error, the last listing counts.
        if is_stale && let Ok(used) = local.consensus.data_bytes().await {
            // History gives its space up when the log needs it.
            let history = local.journal.coverage().map_or(0, |coverage| coverage.bytes);
            let space = (free + used + history).saturating_sub(local.consensus.reserve_bytes_min());
            self.listed = Some((free, space));
        }
        let (_, space) = self.listed?;
        Some(self.smooth(space / DISK_COPIES, Instant::now()))
    }

    /// Returns the value to publish. It ignores brief dips and small changes, since each new tag goes to all agents.
    fn smooth(&mut self, measured: u64, now: Instant) -> u64 {
        self.recent.retain(|(at, _)| now < *at + DISK_DELAY);
        self.recent.push_back((now, measured));
        let highest = self.recent.iter().map(|(_, bytes)| *bytes).fold(measured, u64::max);
        let kept = self.published.filter(|published| published.abs_diff(highest) <= published / 16);
        *self.published.insert(kept.unwrap_or(highest))
    }
}

fn to_tag(room: &ServerRoom) -> String {
    let numbers = [room.memory_bytes, room.max_state_bytes, room.disk_state_bytes];
    numbers.map(|bytes| bytes.map(|bytes| bytes.to_string()).unwrap_or_default()).join(",")
}

fn from_tag(name: &str, tag: &str) -> ServerRoom {
    let mut numbers = tag.split(',').map(|digits| digits.parse().ok());
    ServerRoom {
        name: name.to_owned(),
        memory_bytes: numbers.next().flatten(),
        max_state_bytes: numbers.next().flatten(),
        disk_state_bytes: numbers.next().flatten(),
    }
}

/// Returns the room of the members of the Raft configuration.
fn collect(local: &LocalServer, own: &ServerRoom, known: &mut KnownRooms) -> Rooms {
    let members = local.gossip.as_ref().map(directory::server_members).unwrap_or_default();
    let mut room_of = |peer: &Peer| {
        if peer.id == local.consensus.id() {
            return own.clone();
        }
        let Some(member) = member_of(&members, peer.id) else {
            return known.recall(peer.id, &peer.name);
        };
        let Some(tag) = member.tags.get(TAG) else {
            return known.recall(peer.id, &member.name);
        };
        let room = from_tag(&member.name, tag);
        known.remember(peer.id, &room);
        room
    };
    let status = local.consensus.status();
    let mut servers: Vec<ServerRoom> = status.voters.iter().map(&mut room_of).collect();
    if servers.is_empty() {
        // The configuration may come before the next interval.
        servers.push(own.clone());
    }
    let voter_count = servers.len();
    servers.extend(status.learners.iter().map(room_of));
    Rooms { own: own.clone(), limit: limit(&servers, voter_count), servers }
}

/// Finds a server in gossip. One that was renamed is known under both names for a while.
fn member_of(members: &[Member], id: NodeId) -> Option<&Member> {
    let has_id = |member: &&Member| {
        ServerInfo::<&str>::parse(member).is_some_and(|info| info.id == Some(id))
    };
    members.iter().filter(has_id).min_by_key(|member| member.status != Status::Alive)
}

/// Returns the lowest of the limits: the memory of each server, and the disks of a majority. The voters come first.
fn limit(servers: &[ServerRoom], voter_count: usize) -> Option<Limit> {
    let of_memory = servers.iter().filter_map(|room| {
        let (bytes, bound) = match room.max_state_bytes {
            Some(bytes) => (bytes, Bound::Setting),
            None => (state_bytes_in(room.memory_bytes?), Bound::Memory),
        };
        Some(Limit { bytes, bound, server: room.name.clone() })
    });
    let mut voters: Vec<&ServerRoom> = servers[..voter_count].iter().collect();
    voters.sort_by_key(|room| std::cmp::Reverse(room.disk_state_bytes.unwrap_or(u64::MAX)));
    let last_of_majority = voters[voter_count / 2];
    let of_disks = last_of_majority.disk_state_bytes.map(|bytes| Limit {
        bytes,
        bound: Bound::Disk,
        server: last_of_majority.name.clone(),
    });
    of_memory.chain(of_disks).min_by_key(|limit| limit.bytes)
}

/// Returns the size of the largest state for a server with this memory.
///
/// A server has two states while it restores one or installs a checkpoint. The last fifth is for caches and buffers.
fn state_bytes_in(memory_bytes: u64) -> u64 {
    let for_data = memory_bytes - (PROCESS_BYTES + FIXED_BUFFERS_BYTES).min(memory_bytes / 2);
    for_data / 5 * 2
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn memory_follows_the_smallest_server_and_the_disk_the_majority() {
        let (small, large) = (format!("{},,", 596 * MIB), format!("{},,", 2096 * MIB));
        for (tags, voter_count, expected) in [
            (vec!["", "", ""], 3, None),
            (vec![&large, &small, &large], 3, Some((200 * MIB, Bound::Memory, "s1"))),
            (vec![&large, "", &small], 2, Some((200 * MIB, Bound::Memory, "s2"))),
            (vec![&large, "5,7,", "no numbers"], 3, Some((7, Bound::Setting, "s1"))),
            (vec!["5,7,9,later"], 1, Some((7, Bound::Setting, "s0"))),
            (vec![",,10", ",,30", ",,20"], 3, Some((20, Bound::Disk, "s2"))),
            (vec![",,10", ",,30"], 2, Some((10, Bound::Disk, "s0"))),
            (vec![",,30", ",,10", ",,10"], 1, Some((30, Bound::Disk, "s0"))),
            (vec![",,10", "", ""], 3, None),
        ] {
            let named = tags.iter().enumerate();
            let servers: Vec<_> = named.map(|(n, tag)| from_tag(&format!("s{n}"), tag)).collect();
            let found = limit(&servers, voter_count);
            let found = found.as_ref().map(|limit| (limit.bytes, limit.bound, &*limit.server));
            assert_eq!(found, expected, "{tags:?}");
        }
    }

    #[test]
    fn a_disk_counts_as_larger_at_once_and_as_smaller_after_a_while() {
        let (mut meter, start) = (DiskMeter::default(), Instant::now());
        for (second, measured, expected) in
            [(0, 1000, 1000), (1, 1050, 1000), (2, 2000, 2000), (31, 500, 2000), (32, 500, 500)]
        {
            assert_eq!(meter.smooth(measured, start + Duration::from_secs(second)), expected);
        }
    }
}
