//! Limits per source address.
//!
//! A limit for all connections together must not be used up by one peer: a faulty one would lock out every other member.
//! So each source address may use only a fraction of it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use locks::{Mutex, MutexGuard};

use crate::frame::ByteBudget;

/// Each source address may use a quarter of the connections, and of the bytes of running requests.
const SHARES: usize = 4;

/// Each source address may use half of the bytes of incomplete requests. The share is larger because a leader's Raft messages are large.
const UNFINISHED_SHARES: usize = 2;

/// The limits per source address of a listener.
#[derive(Debug)]
pub(crate) struct SourceLimits {
    connections_max: usize,
    budgets: Budgets,
    by_address: Mutex<BTreeMap<IpAddr, Source>>,
}

/// The memory budgets of requests.
#[derive(Debug, Clone)]
pub(crate) struct Budgets {
    /// For incomplete requests.
    pub(crate) partial: Arc<ByteBudget>,
    /// For running requests.
    pub(crate) running: Arc<ByteBudget>,
}

#[derive(Debug)]
struct Source {
    connections: usize,
    budgets: Budgets,
    /// Whether it was logged that the limit is reached.
    is_logged: bool,
}

/// The source address has reached its limit of connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LimitReached {
    pub(crate) limit: usize,
    /// Whether this was not logged yet.
    pub(crate) is_first: bool,
}

/// The permit of a connection; it counts towards the limit of its source address until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    sources: Arc<SourceLimits>,
    pub(crate) address: IpAddr,
    /// The budgets that all connections from this address share.
    pub(crate) budgets: Budgets,
}

impl SourceLimits {
    /// Creates the limits of a listener from its totals.
    pub(crate) fn new(connections_max: usize, budgets: Budgets) -> Arc<Self> {
        Arc::new(Self {
            connections_max: (connections_max / SHARES).max(1),
            budgets,
            by_address: Mutex::default(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<IpAddr, Source>> {
        self.by_address.lock()
    }

    /// Acquires a permit for a connection from this address.
    pub(crate) fn acquire(
        self: &Arc<Self>,
        address: IpAddr,
    ) -> Result<ConnectionPermit, LimitReached> {
        // A socket that listens on IPv6 reports IPv4 addresses as mapped ones.
        let address = address.to_canonical();
        let mut by_address = self.lock();
        let source = by_address.entry(address).or_insert_with(|| Source {
            connections: 0,
            budgets: Budgets {
                partial: ByteBudget::share(&self.budgets.partial, UNFINISHED_SHARES),
                running: ByteBudget::share(&self.budgets.running, SHARES),
            },
            is_logged: false,
        });
        if source.connections >= self.connections_max {
            return Err(LimitReached {
                limit: self.connections_max,
                is_first: !std::mem::replace(&mut source.is_logged, true),
            });
        }
        source.connections += 1;
        Ok(ConnectionPermit { sources: Arc::clone(self), address, budgets: source.budgets.clone() })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut by_address = self.sources.lock();
        if let Some(source) = by_address.get_mut(&self.address) {
            source.connections -= 1;
            // Logged again only after half of the permits were free in between.
            if source.connections <= self.sources.connections_max / 2 {
                source.is_logged = false;
            }
            if source.connections == 0 {
                by_address.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn budgets(max: usize) -> Budgets {
        Budgets { partial: ByteBudget::new(max), running: ByteBudget::new(max) }
    }

    #[test]
    fn connections_are_limited_per_source_and_released() {
        let sources = SourceLimits::new(16, budgets(400));
        let one = || sources.acquire(address("10.0.0.1"));
        let mut permits: Vec<_> = (0..4).map(|_| one().unwrap()).collect();
        let full = |is_new| LimitReached { limit: 4, is_first: is_new };
        assert_eq!(one().unwrap_err(), full(true));
        assert_eq!(one().unwrap_err(), full(false));
        // The same address, as an IPv6 socket reports it.
        assert!(sources.acquire(address("::ffff:10.0.0.1")).is_err());
        let other = sources.acquire(address("10.0.0.2")).unwrap();
        permits.truncate(2);
        permits.extend((0..2).map(|_| one().unwrap()));
        assert_eq!(one().unwrap_err(), full(true));
        drop((permits, other));
        assert!(sources.lock().is_empty());
    }

    #[test]
    fn byte_budgets_apply_per_source_and_in_total() {
        let whole = budgets(400);
        let sources = SourceLimits::new(100, whole.clone());
        let permits: Vec<_> = ["10.0.0.1", "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"]
            .map(|text| sources.acquire(address(text)).unwrap())
            .into();
        let reserve = |permit: usize, size| permits[permit].budgets.running.try_reserve(size);
        assert!(reserve(0, 90) && !reserve(1, 11) && reserve(1, 10));
        assert!(reserve(2, 100) && reserve(3, 100));
        assert!(whole.running.try_reserve(50));
        assert!(!reserve(4, 51) && reserve(4, 50));
        permits[0].budgets.running.release(100);
        assert_eq!(whole.running.taken(), 300);
        let unfinished = &permits[0].budgets.partial;
        assert!(unfinished.try_reserve(200) && !unfinished.try_reserve(1));
        assert_eq!(whole.partial.taken(), 200);
    }

    #[test]
    fn the_smallest_limit_admits_one_connection() {
        assert!(SourceLimits::new(1, budgets(0)).acquire(address("::1")).is_ok());
    }
}
