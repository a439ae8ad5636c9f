//! The time from the loss of the leader to the next write, with each program's default timing.

use std::sync::OnceLock;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use harness::TIMEOUT;

use super::figures::Samples;
use super::program::Program;
use super::site::{Network, Site};
use super::{Contender, at_once};
use crate::bench::Setup;

/// The time between two attempts to write. No attempt waits for another.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(50);

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a whole cluster is written to before a fault. A server doesn't vote right after its start.
const STEADY: Duration = Duration::from_secs(6);

/// The time after which no further fault begins.
const FAULTS_TIME: Duration = Duration::from_secs(100);

/// Measures both kinds of fault, each in a cluster of its own. The clusters mostly wait, so they all run at the same time.
pub(super) fn measure(programs: &[Program], setup: &Setup, faults: u32, samples: &mut Samples) {
    let compared = programs.iter().filter(|program| program.is_compared());
    let cases = compared.flat_map(|it| [(it, "crash", false), (it, "power-loss", true)]);
    let all = at_once(cases, |(program, row, is_silent)| {
        (Contender::start(program, setup, Network::Routed), row, is_silent)
    });
    let start = Instant::now();
    let measured = at_once(all, |(mut contender, row, is_silent)| {
        for _ in (0..faults).take_while(|_| start.elapsed() < FAULTS_TIME) {
            contender.measure([row], |site| Ok([lose_leader(site, is_silent)?]));
        }
        contender.samples
    });
    measured.into_iter().for_each(|it| samples.merge(it));
}

/// Kills the leader, and returns the seconds until a write succeeds that began afterwards. If the loss is silent, no packet
/// tells the others that its connections have ended.
fn lose_leader(site: &mut Site, is_silent: bool) -> Result<f64> {
    site.heal()?;
    let (start, leader) = (Instant::now(), site.leader()?);
    // A member of etcd takes the place of the client agent. HashiCorp's client agent keeps the server that it has chosen.
    let entry =
        if site.program.is_consul() { site.entry } else { (leader + 1) % site.agents.len() };
    while start.elapsed() < STEADY {
        sleep(ATTEMPT_INTERVAL * 2);
        site.write(entry, TIMEOUT)?;
    }
    if is_silent {
        site.cut_off(leader)?;
    }
    let (start, first) = (Instant::now(), OnceLock::new());
    site.agents[leader].kill();
    let site = &*site;
    scope(|scope| {
        while first.get().is_none() && start.elapsed() < TIMEOUT {
            scope.spawn(|| {
                if site.write(entry, ATTEMPT_TIMEOUT).is_ok() {
                    first.get_or_init(|| start.elapsed());
                }
            });
            sleep(ATTEMPT_INTERVAL);
        }
    });
    let took = first.get().with_context(|| format!("no write succeeded within {TIMEOUT:?}"))?;
    let fault = if is_silent { "power loss" } else { "crash" };
    println!("   {fault}, {}: {took:.2?}", site.program.name);
    Ok(took.as_secs_f64())
}
