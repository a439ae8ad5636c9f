//! The time from the loss of the leader to the next write.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use harness::{Network, TIMEOUT};

use super::figures::Samples;
use super::program::Program;
use super::system::{CLIENT, System};
use super::{Contender, at_once};
use crate::bench::Setup;

/// The time between two attempts to write. No attempt waits for another.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(50);

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a whole cluster is written to before a fault. A server doesn't vote right after its start.
const STEADY: Duration = Duration::from_secs(6);

/// The time after which no further fault begins.
const FAULTS_TIME: Duration = Duration::from_secs(100);

/// A row of the page, and the function that causes its fault and returns its seconds.
type Case = (&'static str, fn(&mut System) -> Result<f64>);

const DEFAULT_TIMING: [Case; 3] = [
    ("crash", |system| lose_leader(system, false)),
    ("power-loss", |system| lose_leader(system, true)),
    ("power-loss.serial", wait_of_serial_writer),
];

/// The cases with `raft_multiplier = 1`.
const QUICK_TIMING: [Case; 2] = [
    ("crash.quick", |system| lose_leader(system, false)),
    ("power-loss.quick", |system| lose_leader(system, true)),
];

/// Measures each case in a cluster of its own. The clusters mostly wait, so they all run at the same time.
pub(super) fn measure(programs: &[Program], setup: &Setup, faults: u32, samples: &mut Samples) {
    let quick = programs.iter().filter(|it| it.is_consul());
    let quick = Vec::from_iter(quick.map(|it| Program { raft_multiplier: Some(1), ..it.clone() }));
    let cases = programs.iter().flat_map(|it| DEFAULT_TIMING.map(|case| (it, case)));
    let cases = cases.chain(quick.iter().flat_map(|it| QUICK_TIMING.map(|case| (it, case))));
    let all =
        at_once(cases, |(program, case)| (Contender::start(program, setup, Network::Routed), case));
    let start = Instant::now();
    let measured = at_once(all, |(mut contender, (row, cause))| {
        for _ in (0..faults).take_while(|_| start.elapsed() < FAULTS_TIME) {
            contender.measure([row], |system| {
                let took = cause(system)?;
                println!("   {row}, {}: {took:.2} s", system.program.name);
                Ok([took])
            });
        }
        contender.samples
    });
    measured.into_iter().for_each(|it| samples.merge(it));
}

/// Lets the cluster settle, and returns its leader and the process that the application asks.
fn prepare(system: &mut System) -> Result<(usize, usize)> {
    system.heal()?;
    let (start, leader) = (Instant::now(), system.leader()?);
    // A member of etcd takes the place of the client agent. HashiCorp's client agent keeps the server that it has chosen.
    let entry = if system.program.is_consul() {
        CLIENT
    } else {
        (leader + 1) % system.cluster.agents.len()
    };
    while start.elapsed() < STEADY {
        sleep(ATTEMPT_INTERVAL * 2);
        system.write(entry, TIMEOUT)?;
    }
    Ok((leader, entry))
}

/// Returns the longest time between two successful writes of a client that sends one after another, and waits for each
/// response, while the leader loses power. Its write may be on the way to that leader.
fn wait_of_serial_writer(system: &mut System) -> Result<f64> {
    let (leader, entry) = prepare(system)?;
    let (write, is_lost) = (system.writer(entry), &AtomicBool::new(false));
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
        let cut = system.cluster.power_off(leader..leader + 1);
        is_lost.store(true, SeqCst);
        cut.map(|()| writer.join().ok().flatten())
    })?;
    Ok(longest.with_context(|| format!("no write succeeded within {TIMEOUT:?}"))?.as_secs_f64())
}

/// Kills the leader, and returns the seconds until a write succeeds that began afterwards. If the loss is silent, no packet
/// tells the others that its connections have ended.
fn lose_leader(system: &mut System, is_silent: bool) -> Result<f64> {
    let (leader, entry) = prepare(system)?;
    if is_silent {
        system.cluster.cut_off(leader..leader + 1)?;
    }
    let start = Instant::now();
    system.cluster.agents[leader].kill();
    time_to_next_write(system, &[entry], start)
}

/// Tries to write at these processes in turn, and returns the seconds from `start` to the first success.
pub(super) fn time_to_next_write(
    system: &System,
    entries: &[usize],
    start: Instant,
) -> Result<f64> {
    let first = &OnceLock::new();
    scope(|scope| {
        for &entry in entries.iter().cycle() {
            if first.get().is_some() || start.elapsed() > TIMEOUT {
                break;
            }
            scope.spawn(move || {
                if system.write(entry, ATTEMPT_TIMEOUT).is_ok() {
                    first.get_or_init(|| start.elapsed());
                }
            });
            sleep(ATTEMPT_INTERVAL);
        }
    });
    let took = first.get().with_context(|| format!("no write succeeded within {TIMEOUT:?}"))?;
    Ok(took.as_secs_f64())
}
