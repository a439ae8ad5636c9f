//! The time from the loss of the leader to the next write.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use harness::TIMEOUT;

use super::figures::{EIGHT_CORES, Samples};
use super::program::Program;
use super::site::Site;
use super::{Contender, at_once};
use crate::bench::Setup;
use crate::hosts::Network;

/// The time between two attempts to write. No attempt waits for another.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(50);

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a whole cluster is written to before a fault. A server doesn't vote right after its start.
const STEADY: Duration = Duration::from_secs(6);

/// The time after which no further fault begins.
const FAULTS_TIME: Duration = Duration::from_secs(100);

/// A row of the page, and the function that causes its fault and returns its seconds.
type Case = (&'static str, fn(&mut Site) -> Result<f64>);

const DEFAULT_TIMING: [Case; 3] = [
    ("crash", |site| lose_leader(site, false)),
    ("power-loss", |site| lose_leader(site, true)),
    ("power-loss.serial", wait_of_serial_writer),
];

/// The cases with `raft_multiplier = 1`.
const QUICK_TIMING: [Case; 2] = [
    ("crash.quick", |site| lose_leader(site, false)),
    ("power-loss.quick", |site| lose_leader(site, true)),
];

/// Measures each case in a cluster of its own. The clusters mostly wait, so they all run at the same time.
pub(super) fn measure(programs: &[Program], setup: &Setup, faults: u32, samples: &mut Samples) {
    let compared = programs.iter().filter(|it| it.is_compared() && it.name != EIGHT_CORES);
    let quick = compared.clone().filter(|it| it.is_consul());
    let quick = Vec::from_iter(quick.map(|it| Program { raft_multiplier: Some(1), ..it.clone() }));
    let cases = compared.flat_map(|it| DEFAULT_TIMING.map(|case| (it, case)));
    let cases = cases.chain(quick.iter().flat_map(|it| QUICK_TIMING.map(|case| (it, case))));
    let all =
        at_once(cases, |(program, case)| (Contender::start(program, setup, Network::Routed), case));
    let start = Instant::now();
    let measured = at_once(all, |(mut contender, (row, cause))| {
        for _ in (0..faults).take_while(|_| start.elapsed() < FAULTS_TIME) {
            contender.measure([row], |site| {
                let took = cause(site)?;
                println!("   {row}, {}: {took:.2} s", site.program.name);
                Ok([took])
            });
        }
        contender.samples
    });
    measured.into_iter().for_each(|it| samples.merge(it));
}

/// Lets the cluster settle, and returns its leader and the process that the application asks.
fn prepare(site: &mut Site) -> Result<(usize, usize)> {
    site.heal()?;
    let (start, leader) = (Instant::now(), site.leader()?);
    // A member of etcd takes the place of the client agent. HashiCorp's client agent keeps the server that it has chosen.
    let entry =
        if site.program.is_consul() { site.entry } else { (leader + 1) % site.agents.len() };
    while start.elapsed() < STEADY {
        sleep(ATTEMPT_INTERVAL * 2);
        site.write(entry, TIMEOUT)?;
    }
    Ok((leader, entry))
}

/// Returns the longest time between two successful writes of a client that sends one after another, and waits for each
/// response, while the leader loses power. Its write may be on the way to that leader.
fn wait_of_serial_writer(site: &mut Site) -> Result<f64> {
    let (leader, entry) = prepare(site)?;
    let (write, is_lost) = (site.writer(entry), &AtomicBool::new(false));
    let longest = scope(|scope| {
        let writer = scope.spawn(move || {
            let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
            while last.elapsed() < TIMEOUT {
                let is_after_fault = is_lost.load(SeqCst);
                if write(TIMEOUT).is_err() {
                    sleep(ATTEMPT_INTERVAL);
                    continue;
                }
                (longest, last) = (longest.max(last.elapsed()), Instant::now());
                if is_after_fault {
                    return Some(longest);
                }
            }
            None
        });
        let cut = site.cut_off(leader);
        site.agents[leader].kill();
        is_lost.store(true, SeqCst);
        cut.map(|()| writer.join().ok().flatten())
    })?;
    Ok(longest.with_context(|| format!("no write succeeded within {TIMEOUT:?}"))?.as_secs_f64())
}

/// Kills the leader, and returns the seconds until a write succeeds that began afterwards. If the loss is silent, no packet
/// tells the others that its connections have ended.
fn lose_leader(site: &mut Site, is_silent: bool) -> Result<f64> {
    let (leader, entry) = prepare(site)?;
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
    Ok(took.as_secs_f64())
}
