//! The memory of the other servers, as this one has last heard of it.
//!
//! Gossip forgets it when all servers restart. Without this file, the state could then outgrow a server that is still down.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use consensus::{Disk, NodeId, SideFile};
use model::capacity::ServerRoom;
use serde::{Deserialize, Serialize};

const FILE: &str = "rooms";

/// The limits of one server's memory. Its disk is left out, since only the disks of a majority count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Memory {
    memory_bytes: Option<u64>,
    max_state_bytes: Option<u64>,
}

/// The memory of the other members of the Raft configuration, and its file.
pub(crate) struct KnownRooms {
    file: SideFile,
    current: BTreeMap<NodeId, Memory>,
    saved: BTreeMap<NodeId, Memory>,
}

impl KnownRooms {
    /// Reads the file. Without a readable one, only gossip tells of the other servers.
    pub(crate) fn load(disk: &Arc<dyn Disk>) -> Self {
        let file = SideFile::new(Arc::clone(disk), FILE);
        let saved = read(&file).unwrap_or_else(|error| {
            tracing::warn!("cannot read the memory of the other servers from raft/{FILE}: {error}");
            BTreeMap::new()
        });
        Self { file, current: saved.clone(), saved }
    }

    pub(super) fn remember(&mut self, id: NodeId, room: &ServerRoom) {
        let ServerRoom { memory_bytes, max_state_bytes, .. } = *room;
        self.current.insert(id, Memory { memory_bytes, max_state_bytes });
    }

    /// Returns what is known of a server that has no room in gossip.
    pub(super) fn recall(&self, id: NodeId, name: &str) -> ServerRoom {
        let mut room = ServerRoom { name: name.to_owned(), ..ServerRoom::default() };
        if let Some(memory) = self.current.get(&id) {
            room.memory_bytes = memory.memory_bytes;
            room.max_state_bytes = memory.max_state_bytes;
        }
        room
    }

    /// Forgets all other servers than these, and writes the file if it is outdated. The next call repeats a failed write.
    pub(super) async fn save(&mut self, members: &[NodeId]) {
        self.current.retain(|id, _| members.contains(id));
        if self.current == self.saved {
            return;
        }
        let content = serde_json::to_vec(&self.current).expect("a map of numbers is JSON");
        match self.file.replace(&content).await {
            Ok(()) => self.saved = self.current.clone(),
            // The log reports a full or failing disk.
            Err(error) => tracing::debug!("cannot write raft/{FILE}: {error}"),
        }
    }
}

fn read(file: &SideFile) -> io::Result<BTreeMap<NodeId, Memory>> {
    match file.read()? {
        Some(content) => Ok(serde_json::from_slice(&content)?),
        None => Ok(BTreeMap::new()),
    }
}
