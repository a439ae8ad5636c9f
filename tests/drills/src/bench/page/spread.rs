//! The time from a failed check until the last of many blocking health queries has it, in a large catalog.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use harness::Network;
use serde_json::json;

use super::figures::Samples;
use super::loads::new_values;
use super::program::{Program, SetUp};
use super::system::{CLIENT, System};
use super::watchers::Watchers;
use super::{Contender, Scale};
use crate::bench::Setup;
use crate::bench::connection::{Connection, authorize, request};
use crate::bench::datacenter::{Instance, PER_SERVICE, instances};
use crate::bench::load::{Until, run_on};
use crate::bench::table::median;

const CLIENT_AGENTS: usize = 10;

/// How often the check fails for each row.
const FAILURES: usize = 5;

/// The time between two failures of other services' checks.
const CHANGE_INTERVAL: Duration = Duration::from_millis(5);

/// Each row, whether each watcher has a token of its own, and whether other checks change meanwhile. An agent's
/// subscriptions outlast their watchers, so the rows with the most come last.
const ROWS: [(&str, bool, bool); 4] = [
    ("spread.one-token", false, false),
    ("spread.one-token.busy", false, true),
    ("spread.own-tokens", true, false),
    ("spread.own-tokens.busy", true, true),
];

pub(super) fn measure(program: &Program, setup: &Setup, scale: &Scale, samples: &mut Samples) {
    let set_up = SetUp::Production { clients: CLIENT_AGENTS };
    let program = Program { set_up, ..program.clone() };
    let mut contender = Contender::start(&program, setup, Network::Loopback);
    contender.prepare(|system| fill(system, scale));
    for (row, has_own_tokens, is_busy) in ROWS {
        contender.measure([row, &format!("{row}.longest")], |system| {
            let times = fail_check(system, scale, has_own_tokens, is_busy)?;
            println!("   {row}: {times:.0?} ms");
            let longest = times.iter().copied().fold(0.0, f64::max);
            Ok([median(times), longest])
        });
    }
    samples.merge(contender.samples);
}

/// Returns the secret of the n-th watcher's token.
fn token(watcher: u64) -> String {
    format!("5b7ead00-0000-4000-8000-{watcher:012}")
}

/// Writes the catalog and the tokens, and registers one more instance of the first service at a client agent.
fn fill(system: &System, scale: &Scale) -> Result<()> {
    let start = Instant::now();
    let mut pool = system.connect(&[system.leader()?], 64)?;
    run_on(&mut pool, Until::Count(instances(scale.nodes)), |number, connection| {
        Instance::nth(number).register("passing", &mut connection.out);
        system.authorize(&mut connection.out);
    })?;
    let management = system.cluster.token().unwrap_or_default();
    run_on(&mut pool, Until::Count(scale.watchers as u64), |number, connection| {
        let body = json!({"SecretID": token(number), "Policies": [{"Name": "application"}]});
        request(&mut connection.out, "PUT", "/v1/acl/token", body.to_string().as_bytes());
        authorize(&mut connection.out, management);
    })?;
    let check = json!({"CheckID": "failing", "TTL": "1h", "Status": "passing"});
    let service = json!({"Name": Instance::nth(0).service, "Port": 80, "Check": check}).to_string();
    let agent = &system.cluster.agents[CLIENT];
    agent.try_request("PUT", "/v1/agent/service/register", service.as_bytes())?;
    println!("   filling the catalog took {:.0?}", start.elapsed());
    system.settle(Duration::from_secs(30))
}

/// Lets the check fail and pass in turn, and returns the milliseconds from each failure to the last watcher.
fn fail_check(
    system: &System,
    scale: &Scale,
    has_own_tokens: bool,
    is_busy: bool,
) -> Result<Vec<f64>> {
    // An aborted attempt may have left it critical, and the agent defers an update that changes only the output.
    system.cluster.agents[CLIENT].try_request("PUT", "/v1/agent/check/pass/failing", b"")?;
    let service = Instance::nth(0).service;
    let ask = |watcher: usize, index, connection: &mut Connection| {
        let path = format!("/v1/health/service/{service}?wait=10m&index={index}");
        request(&mut connection.out, "GET", &path, b"");
        authorize(&mut connection.out, &token(if has_own_tokens { watcher as u64 } else { 0 }));
    };
    let agents = Vec::from_iter(CLIENT..CLIENT + CLIENT_AGENTS);
    let mut watchers =
        Watchers::start(system, scale, system.connect(&agents, scale.watchers)?, ask)?;
    let (mut checker, mut rng) = (system.connect(&[CLIENT], 1)?, new_values());
    let mut set_status = |status: &str| {
        let mark = format!("mark-{:x}", rng.next());
        let path = format!("/v1/agent/check/{status}/failing?note={mark}");
        system.request(&mut checker.connections[0].out, "PUT", &path, b"");
        watchers.time_of_change(&mut checker, mark.as_bytes())
    };
    let mut fail_and_pass = || {
        let mut times = Vec::new();
        for _ in 0..FAILURES {
            times.push(set_status("fail")?);
            set_status("pass")?;
        }
        Ok(times)
    };
    if is_busy { beside_changes(system, scale.nodes, fail_and_pass) } else { fail_and_pass() }
}

/// Does the work while the checks of random instances of other services fail.
fn beside_changes<T>(system: &System, nodes: u64, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let (is_done, mut rng, mut due) = (AtomicBool::new(false), new_values(), Instant::now());
    let change = |_, connection: &mut Connection| {
        due += CHANGE_INTERVAL;
        sleep(due.saturating_duration_since(Instant::now()));
        let other = PER_SERVICE + rng.below(instances(nodes) - PER_SERVICE);
        Instance::nth(other).register("critical", &mut connection.out);
        system.authorize(&mut connection.out);
    };
    scope(|scope| {
        let changer = scope.spawn(|| {
            let mut pool = system.connect(&[system.leader()?], 64)?;
            run_on(&mut pool, Until::Stopped(&is_done), change)
        });
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        let report = changer.join().map_err(|_| anyhow!("the changes have panicked"))??;
        println!("   {:.0} other checks have failed in a second", report.per_second());
        result
    })
}
