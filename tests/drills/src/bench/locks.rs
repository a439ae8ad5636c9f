//! Sessions and locks: the CPU time of a renewal, and the time until a released lock is held by a waiting client.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::Setup;
use super::ceiling::append_and_sync;
use super::connection::{Pool, request, succeed};
use super::load::{Until, run};
use super::table::Measure;

const SESSIONS: u64 = 1_000;
const HAND_OVERS: usize = 200;
const KEY: &str = "/v1/kv/bench/.lock";

/// Creates a session and returns its id.
fn create_session(address: SocketAddr, body: &[u8]) -> Result<String> {
    let created = succeed(address, "PUT", "/v1/session/create", body)?;
    let created: Value = serde_json::from_slice(&created.into_body()?)?;
    let id = created["ID"].as_str().context("the response to /v1/session/create has no ID")?;
    Ok(id.to_owned())
}

pub(super) fn renew(setup: &Setup) -> Result<Vec<Measure>> {
    let agent = setup.agent()?;
    let mut ids = Vec::new();
    for _ in 0..SESSIONS {
        ids.push(create_session(agent.address, br#"{"TTL": "10m"}"#)?);
    }
    let mut build = |number: u64, out: &mut Vec<u8>| {
        let id = usize::try_from(number % SESSIONS).map(|at| ids[at].as_str());
        let path = format!("/v1/session/renew/{}", id.unwrap_or_default());
        request(out, "PUT", &path, b"");
    };
    run(agent.address, 64, Until::Time(Duration::from_millis(500)), &mut build)?;
    let before = agent.cpu()?;
    let report = run(agent.address, 64, Until::Time(setup.time), &mut build)?;
    let cpu = (agent.cpu()? - before).as_secs_f64() * 1e6 / report.requests as f64;
    Ok(vec![
        Measure::at_most("renewal of a session, 64 connections: CPU", "µs", cpu, 40.0),
        Measure::info(
            "renewal of a session, 64 connections: throughput",
            "/s",
            report.per_second(),
        ),
    ])
}

/// Two clients that hold a lock alternately. The waiting one uses a blocking query, as Consul's guide for locks says.
struct Clients {
    pool: Pool,
    sessions: [String; 2],
    /// Whether each client has got the response to its last request.
    are_answered: [bool; 2],
}

impl Clients {
    fn send(&mut self, client: usize, method: &str, path: &str) -> Result<()> {
        request(&mut self.pool.connections[client].out, method, path, b"");
        self.are_answered[client] = false;
        self.pool.send(client)
    }

    /// Waits for the response to this client's request.
    fn wait_for_response(&mut self, client: usize) -> Result<()> {
        let start = Instant::now();
        while !self.are_answered[client] {
            let are_answered = &mut self.are_answered;
            self.pool.poll(Duration::from_millis(100), |_, client| {
                are_answered[client] = true;
                Ok(())
            })?;
            if start.elapsed() > Duration::from_secs(60) {
                bail!("no response within a minute");
            }
        }
        Ok(())
    }

    fn request(&mut self, client: usize, method: &str, path: &str) -> Result<()> {
        self.send(client, method, path)?;
        self.wait_for_response(client)
    }

    fn acquire(&mut self, client: usize) -> Result<()> {
        let path = format!("{KEY}?acquire={}", self.sessions[client]);
        self.request(client, "PUT", &path)?;
        self.expect_true(client)
    }

    fn expect_true(&self, client: usize) -> Result<()> {
        let response = &self.pool.connections[client].response;
        if response.status != 200 || !response.body().starts_with(b"true") {
            bail!("unexpected response: {}", response.shown());
        }
        Ok(())
    }

    /// Measures the time from the release by `from` until `to` holds the lock.
    fn hand_over(&mut self, from: usize, to: usize) -> Result<Duration> {
        self.request(to, "GET", KEY)?;
        let index = self.pool.connections[to].response.index;
        self.send(to, "GET", &format!("{KEY}?wait=1m&index={index}"))?;
        // The blocking query must reach the server before the release, and nothing shows when it has.
        sleep(Duration::from_millis(2));
        let start = Instant::now();
        self.send(from, "PUT", &format!("{KEY}?release={}", self.sessions[from]))?;
        // The waiting client doesn't depend on the response to the release.
        self.wait_for_response(to)?;
        self.acquire(to)?;
        let took = start.elapsed();
        self.wait_for_response(from)?;
        self.expect_true(from)?;
        Ok(took)
    }
}

pub(super) fn hand_over(setup: &Setup) -> Result<Vec<Measure>> {
    // The speed of the disk varies with other load on the machine, so it is measured before and after.
    let before = append_and_sync(setup.scratch.path(), 500)?;
    let agent = setup.agent()?;
    agent.settle()?;
    let body = br#"{"TTL": "10m", "LockDelay": "0s"}"#;
    let mut clients = Clients {
        pool: Pool::open(agent.address, 2)?,
        sessions: [create_session(agent.address, body)?, create_session(agent.address, body)?],
        are_answered: [true; 2],
    };
    clients.acquire(0)?;
    let mut times = Vec::new();
    for round in 0..HAND_OVERS {
        let took = clients.hand_over(round % 2, (round + 1) % 2)?;
        times.push(took.as_secs_f64() * 1e6);
    }
    drop(agent);
    let after = append_and_sync(setup.scratch.path(), 500)?;
    times.sort_by(f64::total_cmp);
    let ceiling = f64::midpoint(before.prepared, after.prepared);
    Ok(vec![
        Measure::at_most(
            "hand-over of a lock to a waiting client: median",
            "µs",
            times[times.len() / 2],
            3.0 * ceiling + 2_000.0,
        )
        // A release and an acquisition, one after the other.
        .with_ceiling(2.0 * ceiling),
    ])
}
