//! The KV store: durable writes, reads, bulk loads.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, bail};

use super::Setup;
use super::ceiling::{append_and_sync, echo};
use super::connection::{request, succeed};
use super::load::{Report, Until, run};
use super::process::Agent;
use super::random::Rng;
use super::table::Measure;

/// The number of keys that single-key requests use.
const KEYS: u64 = 1000;
/// The number of operations in a transaction: the limit of Consul 0.7.1.
pub(crate) const PER_TRANSACTION: u64 = 64;
/// The distinct values of a bulk load. Encoding one for each key would take longer than the server needs to store it;
/// these repeat far beyond the 32 KiB window of deflate.
const VALUES: usize = 4096;
const WARM_UP: Duration = Duration::from_millis(500);

/// The result of a load, and the server's CPU time per request in microseconds.
struct Cost {
    report: Report,
    cpu: f64,
}

fn run_with_cpu(
    agent: &Agent,
    connections: usize,
    until: Until,
    mut build: impl FnMut(u64, &mut Vec<u8>),
) -> Result<Cost> {
    run(agent.address, connections, Until::Time(WARM_UP), &mut build)?;
    let before = agent.cpu()?;
    let report = run(agent.address, connections, until, build)?;
    let cpu = (agent.cpu()? - before).as_secs_f64() * 1e6 / report.requests as f64;
    Ok(Cost { report, cpu })
}

fn put(rng: &mut Rng, out: &mut Vec<u8>) {
    let key = format!("/v1/kv/bench/{}", rng.below(KEYS));
    request(out, "PUT", &key, &rng.value(64));
}

pub(super) fn put_one(setup: &Setup) -> Result<Vec<Measure>> {
    // The speed of the disk varies with other load on the machine, so it is measured before and after; without the
    // server, which prepares its next log segments in the background.
    let before = append_and_sync(setup.scratch.path(), 500)?;
    let agent = setup.agent()?;
    agent.settle()?;
    let mut rng = Rng::new(1);
    let Cost { report, cpu } =
        run_with_cpu(&agent, 1, Until::Time(setup.time), |_, out| put(&mut rng, out))?;
    drop(agent);
    let after = append_and_sync(setup.scratch.path(), 500)?;
    let ceiling = f64::midpoint(before, after);
    let limit = ceiling + 120.0;
    Ok(vec![
        Measure::at_most(
            "PUT 64 B, durable, 1 connection: median",
            "µs",
            report.latency(0.5),
            limit,
        )
        .with_ceiling(ceiling),
        Measure::at_most("PUT 64 B, durable, 1 connection: CPU", "µs", cpu, 170.0),
    ])
}

pub(super) fn put_many(setup: &Setup) -> Result<Vec<Measure>> {
    let agent = setup.agent()?;
    let ceiling = echo(64, setup.time, "/v1/kv/bench/7", "true".len())?;
    let mut rng = Rng::new(2);
    let Cost { cpu, .. } =
        run_with_cpu(&agent, 64, Until::Time(setup.time), |_, out| put(&mut rng, out))?;
    Ok(vec![
        Measure::at_most("PUT 64 B, durable, 64 connections: CPU", "µs", cpu, ceiling * 3.0)
            .with_ceiling(ceiling),
    ])
}

pub(super) fn get(setup: &Setup) -> Result<Vec<Measure>> {
    let agent = setup.agent()?;
    let mut rng = Rng::new(3);
    for key in 0..KEYS {
        agent.put(&format!("/v1/kv/bench/{key}"), &rng.value(64))?;
    }
    let body = succeed(agent.address, "GET", "/v1/kv/bench/7", b"")?.body().len();
    let ceiling = echo(64, setup.time, "/v1/kv/bench/7", body)?;
    let Cost { cpu, .. } = run_with_cpu(&agent, 64, Until::Time(setup.time), |_, out| {
        request(out, "GET", &format!("/v1/kv/bench/{}", rng.below(KEYS)), b"");
    })?;
    Ok(vec![
        Measure::at_most("GET, 64 connections: CPU", "µs", cpu, ceiling * 1.3)
            .with_ceiling(ceiling),
    ])
}

pub(super) fn transactions(setup: &Setup) -> Result<Vec<Measure>> {
    const NAME: &str = "bulk load in transactions of 64, values of 256 B: keys per core";
    let agent = setup.agent()?;
    let before = agent.cpu()?;
    let keys = 320_000;
    load_keys(agent.address, keys, 256, 4)?;
    let cpu = agent.cpu()? - before;
    Ok(vec![Measure::at_least(NAME, "/s", keys as f64 / cpu.as_secs_f64(), 150_000.0)])
}

/// Sets the keys `load/00000000` and following in transactions.
pub(crate) fn load_keys(address: SocketAddr, keys: u64, size: usize, seed: u64) -> Result<Report> {
    if !keys.is_multiple_of(PER_TRANSACTION) {
        bail!("{keys} keys don't fill whole transactions of {PER_TRANSACTION}");
    }
    let mut rng = Rng::new(seed);
    let mut values = vec![Vec::new(); VALUES];
    for value in &mut values {
        base64_simd::STANDARD.encode_append(rng.value(size), value);
    }
    let mut next = 0;
    let mut body = Vec::new();
    run(address, 4, Until::Count(keys / PER_TRANSACTION), |number, out| {
        body.clear();
        body.push(b'[');
        for at in 0..PER_TRANSACTION {
            if at > 0 {
                body.push(b',');
            }
            let key = key(number * PER_TRANSACTION + at);
            body.extend_from_slice(
                format!(r#"{{"KV":{{"Verb":"set","Key":"{key}","Value":""#).as_bytes(),
            );
            body.extend_from_slice(&values[next % VALUES]);
            next += 1;
            body.extend_from_slice(br#""}}"#);
        }
        body.push(b']');
        request(out, "PUT", "/v1/txn", &body);
    })
}

/// Returns the name of the n-th loaded key.
pub(super) fn key(number: u64) -> String {
    format!("load/{number:08}")
}
