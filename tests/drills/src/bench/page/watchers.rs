//! The time from a change until the last of many watchers has it.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::TIMEOUT;
use memchr::memmem::Finder;

use super::Scale;
use super::system::System;
use crate::bench::connection::{Connection, Pool};

/// The longest wait for the servers to take in the first requests of all watchers.
const FIRST_SETTLE_MAX: Duration = Duration::from_secs(30);

/// Clients with a connection each, which ask again as soon as they have a response.
pub(super) struct Watchers<'a, F> {
    system: &'a System,
    pool: Pool,
    /// Writes the request of the n-th watcher, which has seen this index.
    ask: F,
    /// The longest wait after a change for the servers to become idle.
    pause: Duration,
}

impl<'a, F: Fn(usize, u64, &mut Connection)> Watchers<'a, F> {
    /// Lets each connection read once, and then wait for a change.
    pub(super) fn start(system: &'a System, scale: &Scale, mut pool: Pool, ask: F) -> Result<Self> {
        for batch in Vec::from_iter(0..pool.connections.len()).chunks(Pool::BATCH) {
            for &at in batch {
                ask(at, 0, &mut pool.connections[at]);
                pool.send(at)?;
            }
            pool.receive(batch.len(), |pool, at| ask_again(pool, at, &ask).map(drop))?;
        }
        system.settle(FIRST_SETTLE_MAX)?;
        Ok(Self { system, pool, ask, pause: scale.time * 2 })
    }

    /// Sends the request that the writer's connection has, and returns the milliseconds until every watcher has received
    /// a response with this mark.
    pub(super) fn time_of_change(&mut self, writer: &mut Pool, mark: &[u8]) -> Result<f64> {
        let mark = Finder::new(mark);
        let mut waiting = self.pool.connections.len();
        let mut has_change = vec![false; waiting];
        let start = Instant::now();
        writer.send(0)?;
        while waiting > 0 {
            ensure!(
                start.elapsed() < TIMEOUT,
                "{waiting} watchers lack a change after {TIMEOUT:?}"
            );
            self.pool.poll(Duration::from_millis(100), |pool, at| {
                let body = ask_again(pool, at, &self.ask)?;
                if !has_change[at] && mark.find(&body).is_some() {
                    has_change[at] = true;
                    waiting -= 1;
                }
                Ok(())
            })?;
        }
        let took = start.elapsed();
        writer.receive(1, |writer, at| writer.connections[at].response.expect_success())?;
        self.system.settle(self.pause)?;
        Ok(took.as_secs_f64() * 1e3)
    }
}

/// Sends a watcher's next request, and returns the body of its last response.
fn ask_again(
    pool: &mut Pool,
    at: usize,
    ask: impl Fn(usize, u64, &mut Connection),
) -> Result<Vec<u8>> {
    // The connection keeps no buffer, since 10,000 long lists would take a gigabyte.
    let response = std::mem::take(&mut pool.connections[at].response);
    response.expect_success()?;
    ask(at, response.index, &mut pool.connections[at]);
    pool.send(at)?;
    response.into_body()
}
