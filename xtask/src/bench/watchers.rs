//! Blocking queries: memory and CPU time of each, the time until the last one returns after a change, and that unrelated
//! changes wake none.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use super::Setup;
use super::connection::{Connection, Pool, request};
use super::process::Agent;
use super::services::{register, registration};
use super::table::Measure;

const WATCHERS: usize = 9_500;
const SERVICE_WATCHERS: usize = 5_000;
const SERVICES: usize = 50;
const WAKES: usize = 5;

/// Sends a plain request on every connection and waits for all responses, from which each takes its index.
fn query_all(pool: &mut Pool, path: impl Fn(usize) -> String) -> Result<()> {
    // In batches, to bound the unread responses on both sides.
    let count = pool.connections.len();
    for start in (0..count).step_by(256) {
        let end = (start + 256).min(count);
        for at in start..end {
            request(&mut pool.connections[at].out, "GET", &path(at), b"");
            pool.send(at)?;
        }
        let mut left = end - start;
        let begin = Instant::now();
        while left > 0 {
            left -= pool.poll(Duration::from_millis(100), |pool, at| {
                expect_success(&pool.connections[at])
            })?;
            if begin.elapsed() > Duration::from_secs(60) {
                bail!("{left} requests got no response within a minute");
            }
        }
    }
    Ok(())
}

/// Sends a blocking query with the index of the connection's last response.
fn watch(pool: &mut Pool, at: usize, path: &str) -> Result<()> {
    let connection = &mut pool.connections[at];
    let separator = if path.contains('?') { '&' } else { '?' };
    let path = format!("{path}{separator}wait=10m&index={}", connection.response.index);
    request(&mut connection.out, "GET", &path, b"");
    pool.send(at)
}

fn expect_success(connection: &Connection) -> Result<()> {
    if connection.response.status != 200 {
        bail!("unexpected response to a watcher: {}", connection.response.shown());
    }
    Ok(())
}

pub(super) fn one_key(setup: &Setup) -> Result<Vec<Measure>> {
    const KEY: &str = "/v1/kv/watched/one";
    let agent = setup.agent()?;
    agent.put(KEY, b"0")?;
    agent.settle()?;
    let memory = agent.memory()?;
    let mut pool = Pool::open(agent.address, WATCHERS)?;
    query_all(&mut pool, |_| KEY.to_owned())?;
    for at in 0..WATCHERS {
        watch(&mut pool, at, KEY)?;
    }
    agent.settle()?;
    let each = (agent.memory()? - memory) / WATCHERS as f64;
    let mut last = Vec::new();
    let mut cpu = Duration::ZERO;
    for wake in 0..WAKES {
        let before = agent.cpu()?;
        let (time, woken) = wake_all(&agent, &mut pool, KEY, wake)?;
        if woken != WATCHERS {
            bail!("only {woken} of {WATCHERS} watchers were woken");
        }
        last.push(time.as_secs_f64() * 1e3);
        agent.settle()?;
        cpu += agent.cpu()? - before;
        for at in 0..WATCHERS {
            watch(&mut pool, at, KEY)?;
        }
        agent.settle()?;
    }
    last.sort_by(f64::total_cmp);
    let cpu = cpu.as_secs_f64() * 1e6 / (WATCHERS * WAKES) as f64;
    Ok(vec![
        Measure::at_most("9,500 watchers on one key: memory each", "kB", each / 1e3, 4.0),
        Measure::at_most(
            "9,500 watchers on one key: last one woken",
            "ms",
            last[last.len() / 2],
            150.0,
        ),
        Measure::at_most("9,500 watchers on one key: CPU each", "µs", cpu, 18.0),
    ])
}

/// Writes the key; returns the time until the last watcher got its response, and how many did.
fn wake_all(agent: &Agent, pool: &mut Pool, key: &str, value: usize) -> Result<(Duration, usize)> {
    let start = Instant::now();
    std::thread::scope(|scope| {
        // The write returns while watchers are still being woken.
        let writer = scope.spawn(|| agent.put(key, value.to_string().as_bytes()));
        let mut woken = 0;
        let mut last = start;
        while woken < WATCHERS && start.elapsed() < Duration::from_secs(20) {
            woken += pool.poll(Duration::from_millis(50), |pool, at| {
                last = Instant::now();
                expect_success(&pool.connections[at])
            })?;
        }
        writer.join().map_err(|_| anyhow::anyhow!("the writer panicked"))??;
        Ok((last.duration_since(start), woken))
    })
}

pub(super) fn unrelated_changes(setup: &Setup) -> Result<Vec<Measure>> {
    let agent = setup.agent()?;
    let name = |at: usize| format!("watched-{}", at % SERVICES);
    let path = |at: usize| format!("/v1/health/service/{}", name(at));
    for at in 0..SERVICES {
        register(agent.address, &format!("node-{at}"), &name(at), "fine")?;
    }
    register(agent.address, "elsewhere", "other", "fine")?;
    let mut pool = Pool::open(agent.address, SERVICE_WATCHERS)?;
    query_all(&mut pool, path)?;
    for at in 0..SERVICE_WATCHERS {
        watch(&mut pool, at, &path(at))?;
    }
    agent.settle()?;
    let (early, changes) = change_unwatched(&agent, &mut pool, setup.time * 2, path)?;
    // A change of their own service must wake them; otherwise a server that never wakes watchers would pass.
    register(agent.address, "node-0", &name(0), "changed")?;
    let mut woken = 0;
    let start = Instant::now();
    while woken < SERVICE_WATCHERS / SERVICES && start.elapsed() < Duration::from_secs(10) {
        woken +=
            pool.poll(Duration::from_millis(50), |pool, at| expect_success(&pool.connections[at]))?;
    }
    Ok(vec![
        Measure::at_most(
            "5,000 service watchers, 100 unrelated changes/s: woken",
            "",
            early as f64,
            0.0,
        ),
        Measure::at_least("5,000 service watchers: unrelated changes", "/s", changes, 90.0),
        Measure::at_least("100 watchers of a changed service: woken", "", woken as f64, 100.0),
    ])
}

/// Changes an unwatched service a hundred times a second; returns how many watchers were woken and the changes per second.
fn change_unwatched(
    agent: &Agent,
    pool: &mut Pool,
    time: Duration,
    path: impl Fn(usize) -> String,
) -> Result<(u64, f64)> {
    let mut writer = Pool::open(agent.address, 1)?;
    let interval = Duration::from_millis(10);
    let start = Instant::now();
    let mut early = 0;
    let mut changes: u32 = 0;
    while start.elapsed() < time {
        request(
            &mut writer.connections[0].out,
            "PUT",
            "/v1/catalog/register",
            registration("elsewhere", "other", &format!("change {changes}")).as_bytes(),
        );
        writer.send(0)?;
        while writer
            .poll(Duration::from_secs(5), |writer, at| expect_success(&writer.connections[at]))?
            == 0
        {
            if start.elapsed() > time + Duration::from_secs(30) {
                bail!("no response to a registration within 30 s");
            }
        }
        changes += 1;
        loop {
            let left = (interval * changes).saturating_sub(start.elapsed());
            pool.poll(left, |pool, at| {
                early += 1;
                expect_success(&pool.connections[at])?;
                watch(pool, at, &path(at))
            })?;
            if left.is_zero() {
                break;
            }
        }
    }
    Ok((early, f64::from(changes) / start.elapsed().as_secs_f64()))
}
