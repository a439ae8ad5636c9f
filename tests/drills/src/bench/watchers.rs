//! Blocking queries: memory and CPU time of each, and the time until the last one returns after a change.

use std::time::Duration;

use anyhow::Result;

use super::Setup;
use super::connection::{Pool, request};
use super::event_loop::LoopMetrics;
use super::probe::{self, SMALL_REQUEST_MAX};
use super::process::Agent;
use super::table::{Measure, median};

const WATCHERS: usize = 9_500;
const WAKES: usize = 5;
const KEY: &str = "/v1/kv/watched/one";

/// Sends a plain request on every connection and waits for all responses, from which each takes its index.
fn query_all(pool: &mut Pool) -> Result<()> {
    let count = pool.connections.len();
    for start in (0..count).step_by(Pool::BATCH) {
        let end = (start + Pool::BATCH).min(count);
        for at in start..end {
            request(&mut pool.connections[at].out, "GET", KEY, b"");
            pool.send(at)?;
        }
        pool.receive(end - start, |pool, at| pool.connections[at].response.expect_success())?;
    }
    Ok(())
}

/// Sends a blocking query with the index of the connection's last response.
fn watch(pool: &mut Pool, at: usize) -> Result<()> {
    let connection = &mut pool.connections[at];
    let path = format!("{KEY}?wait=10m&index={}", connection.response.index);
    request(&mut connection.out, "GET", &path, b"");
    pool.send(at)
}

pub(super) fn one_key(setup: &Setup) -> Result<Vec<Measure>> {
    let agent = setup.agent()?;
    agent.put(KEY, b"0")?;
    agent.settle()?;
    let memory = agent.memory()?;
    let mut pool = Pool::open(agent.address, WATCHERS)?;
    query_all(&mut pool)?;
    for at in 0..WATCHERS {
        watch(&mut pool, at)?;
    }
    agent.settle()?;
    let each = (agent.memory()? - memory) / WATCHERS as f64;
    let metrics = LoopMetrics::scrape(agent.address);
    let (mut last, mut cpu, mut reads) = (Vec::new(), Vec::new(), Vec::new());
    for wake in 1..=WAKES {
        let (time, used) = agent.cpu_during(|| wake_all(&agent, &pool, wake))?;
        last.push(time.as_secs_f64() * 1e3);
        cpu.push(used.as_secs_f64() * 1e6 / WATCHERS as f64);
        watch_again(&agent, &mut pool)?;
        // Probes cost CPU time, so they have a round of their own.
        reads.push(probe::beside(agent.address, || wake_all(&agent, &pool, 0).map(drop))?.read);
        watch_again(&agent, &mut pool)?;
    }
    let name = "9,500 watchers on one key";
    let rows = [
        Measure::at_most("memory each", "kB", each / 1e3, 4.0),
        Measure::at_most("last one woken", "ms", median(last), WATCHERS as f64 * 0.01),
        Measure::at_most("CPU each", "µs", median(cpu), 18.0),
        Measure::at_most("slowest small GET", "ms", median(reads), SMALL_REQUEST_MAX),
    ];
    let rows = rows.into_iter().map(|row| row.prefixed(name));
    Ok(rows.chain(metrics.measures_since(agent.address, name)).collect())
}

/// Writes the key; returns the time until the response to the last watcher has arrived.
fn wake_all(agent: &Agent, pool: &Pool, value: usize) -> Result<Duration> {
    let mut writer = Pool::open(agent.address, 1)?;
    request(&mut writer.connections[0].out, "PUT", KEY, value.to_string().as_bytes());
    let time = pool.time_until_readable(|| writer.send(0))?;
    writer.receive(1, |writer, at| writer.connections[at].response.expect_success())?;
    Ok(time)
}

/// Checks the responses of all watchers and sends their next queries.
fn watch_again(agent: &Agent, pool: &mut Pool) -> Result<()> {
    pool.receive(WATCHERS, |pool, at| {
        pool.connections[at].response.expect_success()?;
        watch(pool, at)
    })?;
    agent.settle_briefly()
}
