//! Admission and eviction of TCP connections.
//!
//! Unknown hosts can connect to the gossip port, so connection slots and memory are shared by source address.
//! When either runs out, the source that uses most of it loses its oldest connection with an incomplete
//! request.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use locks::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::task::AbortHandle;

/// Maximum number of connections served at a time.
pub(crate) const CONNECTIONS_MAX: usize = 64;

/// Maximum total size of requests without a response, in bytes.
pub(crate) const REQUEST_BYTES_MAX: usize = 32 << 20;

/// The open connections.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    state: Mutex<State>,
    /// Notified when a connection ends.
    pub(crate) ended: Notify,
}

#[derive(Debug, Default)]
struct State {
    opened: u64,
    open: BTreeMap<u64, Connection>,
    reserved: usize,
}

#[derive(Debug)]
struct Connection {
    source: IpAddr,
    /// `None` until the task is spawned.
    task: Option<AbortHandle>,
    reserved: usize,
    is_complete: bool,
}

/// A connection slot, released on drop.
#[derive(Debug)]
pub(crate) struct Slot {
    id: u64,
    connections: Arc<Connections>,
}

impl Connections {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Acquires a slot for a new connection, evicting another connection if necessary. Returns `None` if all
    /// connections are waiting for their response.
    pub(crate) fn acquire(self: &Arc<Self>, source: IpAddr) -> Option<Slot> {
        let mut state = self.state();
        if state.open.len() >= CONNECTIONS_MAX {
            let victim = state.eviction_candidate(|_| 1)?;
            state.close(victim);
        }
        state.opened += 1;
        let id = state.opened;
        let connection = Connection {
            source: source.to_canonical(),
            task: None,
            reserved: 0,
            is_complete: false,
        };
        state.open.insert(id, connection);
        drop(state);
        Some(Slot { id, connections: Arc::clone(self) })
    }

    /// Sets the task that serves the connection. It is aborted when the connection is evicted.
    pub(crate) fn set_task(&self, id: u64, task: AbortHandle) {
        match self.state().open.get_mut(&id) {
            Some(connection) => connection.task = Some(task),
            None => task.abort(),
        }
    }
}

impl State {
    /// Returns the oldest connection with an incomplete request, of the source with the highest total `usage`.
    fn eviction_candidate(&self, has: impl Fn(&Connection) -> usize) -> Option<u64> {
        let mut sources: BTreeMap<IpAddr, (usize, u64)> = BTreeMap::new();
        for (id, connection) in self.open.iter().filter(|(_, open)| !open.is_complete) {
            let (sum, _) = sources.entry(connection.source).or_insert((0, *id));
            *sum += has(connection);
        }
        let greediest = sources.into_values().max_by_key(|(sum, _)| *sum);
        greediest.filter(|(sum, _)| *sum > 0).map(|(_, id)| id)
    }

    fn close(&mut self, id: u64) {
        if let Some(connection) = self.open.remove(&id) {
            self.reserved -= connection.reserved;
            if let Some(task) = connection.task {
                task.abort();
            }
        }
    }
}

impl Slot {
    pub(crate) const fn id(&self) -> u64 {
        self.id
    }

    /// Reserves memory for more bytes of the request, evicting other connections if necessary.
    pub(crate) fn reserve(&self, bytes: usize) -> io::Result<()> {
        let mut state = self.connections.state();
        let state = &mut *state;
        let displaced = || io::Error::other("connection evicted in favor of other hosts");
        let connection = state.open.get_mut(&self.id).ok_or_else(displaced)?;
        connection.reserved += bytes;
        state.reserved += bytes;
        while state.reserved > REQUEST_BYTES_MAX {
            let victim = state.eviction_candidate(|open| open.reserved);
            let victim = victim.ok_or_else(displaced)?;
            if victim == self.id {
                // The victim's task is the current one, which ends with this error.
                if let Some(connection) = state.open.remove(&self.id) {
                    state.reserved -= connection.reserved;
                }
                return Err(displaced());
            }
            state.close(victim);
        }
        Ok(())
    }

    /// Marks the request as complete. The connection isn't evicted from then on.
    pub(crate) fn mark_complete(&self) {
        if let Some(connection) = self.connections.state().open.get_mut(&self.id) {
            connection.is_complete = true;
        }
    }

    /// Releases the memory of the request after its response.
    pub(crate) fn release_memory(&self) {
        let mut state = self.connections.state();
        if let Some(connection) = state.open.get_mut(&self.id) {
            let taken = std::mem::take(&mut connection.reserved);
            state.reserved -= taken;
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.connections.state().close(self.id);
        self.connections.ended.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    #[test]
    fn the_largest_consumer_is_evicted() {
        let connections = Arc::new(Connections::default());
        let modest = connections.acquire(source(1)).unwrap();
        let greedy: Vec<_> =
            (1..CONNECTIONS_MAX).map(|_| connections.acquire(source(2)).unwrap()).collect();
        let newcomer = connections.acquire(source(3)).unwrap();
        assert!(modest.reserve(1).is_ok() && newcomer.reserve(1).is_ok());
        assert!(greedy[0].reserve(1).is_err(), "the oldest of it");
        assert!(greedy[1].reserve(1).is_ok());
        // One that was answered in full stays; where all are, the next one waits.
        for slot in &greedy {
            slot.mark_complete();
        }
        modest.mark_complete();
        newcomer.mark_complete();
        assert!(connections.acquire(source(4)).is_none());
        drop(modest);
        assert!(connections.acquire(source(4)).is_some());
    }

    #[test]
    fn capacity_is_shared_by_source() {
        let connections = Arc::new(Connections::default());
        let modest = connections.acquire(source(1)).unwrap();
        modest.reserve(1000).unwrap();
        let greedy: Vec<_> = (0..3).map(|_| connections.acquire(source(2)).unwrap()).collect();
        for slot in &greedy {
            slot.reserve(15 << 20).unwrap();
        }
        assert!(greedy[0].reserve(1).is_err());
        assert!(modest.reserve(1000).is_ok());
        // A complete request holds its memory until it is answered.
        greedy[1].mark_complete();
        greedy[2].mark_complete();
        assert!(modest.reserve(3 << 20).is_err());
        greedy[1].release_memory();
        let other = connections.acquire(source(1)).unwrap();
        assert!(other.reserve(3 << 20).is_ok());
        drop(greedy);
        drop(other);
        drop(modest);
        assert_eq!(connections.state().reserved, 0);
    }
}
