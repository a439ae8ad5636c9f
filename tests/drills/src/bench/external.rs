//! The checks of services without an agent, while nothing changes.

use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::Setup;
use super::connection::succeed;
use super::process::Agent;
use super::table::Measure;

const NODES: usize = 500;
const CHECKS_PER_NODE: usize = 10;

/// How long the writes are counted: three intervals.
const WINDOW: Duration = Duration::from_secs(30);

pub(super) fn unchanged(setup: &Setup) -> Result<Vec<Measure>> {
    let agent = Agent::start(setup, json!({"external_checks": {"enabled": true}}))?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let target = listener.local_addr()?;
    let (runs, is_done) = (AtomicU64::new(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) && listener.accept().is_ok() {
                runs.fetch_add(1, Ordering::Relaxed);
            }
        });
        let measures = measure(&agent, &target.to_string(), &runs);
        is_done.store(true, Ordering::Relaxed);
        // The connection wakes the thread; it fails only if that has ended.
        let _ = TcpStream::connect(target);
        measures
    })
}

fn measure(agent: &Agent, target: &str, runs: &AtomicU64) -> Result<Vec<Measure>> {
    let definition = json!({"TCP": target, "Interval": "10s"});
    let check = |at| json!({"Name": format!("port-{at}"), "Definition": definition});
    let checks = Vec::from_iter((0..CHECKS_PER_NODE).map(check));
    for at in 0..NODES {
        let node = json!({"Node": format!("db-{at}"), "Address": "127.0.0.1", "Checks": checks});
        agent.put("/v1/catalog/register", node.to_string().as_bytes())?;
    }
    let started = Instant::now();
    let critical = || succeed(agent.address, "GET", "/v1/health/state/critical", b"");
    while serde_json::from_slice::<Value>(&critical()?.into_body()?)? != json!([]) {
        ensure!(started.elapsed() < Duration::from_secs(120), "the checks don't all pass");
        std::thread::sleep(Duration::from_secs(1));
    }
    let until_passing = started.elapsed().as_secs_f64();
    let index =
        || succeed(agent.address, "GET", "/v1/health/state/warning", b"").map(|it| it.index);
    let before = (index()?, agent.cpu()?, runs.load(Ordering::Relaxed));
    std::thread::sleep(WINDOW);
    let cpu = (agent.cpu()? - before.1).as_secs_f64();
    let rate = (runs.load(Ordering::Relaxed) - before.2) as f64 / WINDOW.as_secs_f64();
    let writes = (index()? - before.0) as f64;
    Ok(vec![
        Measure::at_most("5,000 external checks at 10 s: writes in 30 s", "writes", writes, 0.0),
        Measure::at_least("5,000 external checks at 10 s: runs", "/s", rate, 450.0),
        Measure::info(
            "5,000 external checks at 10 s: CPU",
            "%",
            100.0 * cpu / WINDOW.as_secs_f64(),
        ),
        Measure::info("5,000 external checks: until all have passed", "s", until_passing),
    ])
}
