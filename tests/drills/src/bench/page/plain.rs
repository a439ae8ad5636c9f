//! Three servers of each program without TLS and access control, which the clients ask directly.

use std::time::{Duration, Instant};

use anyhow::Result;
use harness::Network;

use super::failover::time_to_next_write;
use super::figures::Samples;
use super::loads::{self, PLAIN_LOADS, SETTLE_MAX, VALUE_SIZE};
use super::program::{Kind, Program, SetUp};
use super::system::{SERVERS, System};
use super::watchers::Watchers;
use super::{Contender, Scale, at_once};
use crate::bench::Setup;
use crate::bench::connection::{Connection, Operation};
use crate::bench::kv::key;
use crate::bench::table::median;

/// The changes that watchers get before the measured ones.
const WARM_UP_CHANGES: usize = 3;

/// The time after which no further round of restarts begins.
const RESTARTS_TIME: Duration = Duration::from_secs(40);

pub(super) fn measure(programs: &[Program], setup: &Setup, scale: &Scale, samples: &mut Samples) {
    let plain = |program: &Program| Program { set_up: SetUp::Plain, ..program.clone() };
    let programs = Vec::from_iter(programs.iter().map(plain));
    let start = |program| Contender::start(program, setup, Network::Loopback);

    let mut all = at_once(&programs, start);
    for contender in &mut all {
        contender.attempt(|system| warm_up(system, scale));
    }
    for _ in 0..scale.rounds {
        at_once(&mut all, |contender| contender.attempt(System::choose_path));
        for load in &PLAIN_LOADS {
            for contender in &mut all {
                contender.measure_load("plain.", load, scale.time);
            }
        }
    }
    // Each program ends after its turn. Its many watchers come first, which warms up the code for the single one.
    for mut contender in all {
        contender.measure(["plain.watchers"], |system| watch(system, scale, scale.watchers, 5));
        contender.measure(["plain.lone-watcher"], |system| watch(system, scale, 1, 15));
        samples.merge(contender.samples);
    }

    // The clusters are new, since the logs have all writes of the loads, and etcd keeps each version.
    let mut all = at_once(&programs, start);
    at_once(&mut all, |contender| {
        contender.prepare(|system| loads::write_many(system, scale.keys))
    });
    let first_restart = Instant::now();
    for _ in (0..scale.rounds).take_while(|_| first_restart.elapsed() < RESTARTS_TIME) {
        for contender in &mut all {
            contender.measure(["plain.restart"], restart);
        }
    }
    for contender in all {
        samples.merge(contender.samples);
    }
}

/// Runs each load once, and for ZooKeeper until the JVM has had time to compile its code.
fn warm_up(system: &mut System, scale: &Scale) -> Result<()> {
    println!("   warming up {}", system.program.name);
    system.choose_path()?;
    loads::fill(system)?;
    let (is_java, start) = (system.program.kind == Kind::ZooKeeper, Instant::now());
    loop {
        for load in &PLAIN_LOADS {
            load.measure(system, if is_java { scale.time } else { scale.time / 4 })?;
        }
        if !is_java || start.elapsed() >= scale.warm_up {
            return Ok(());
        }
    }
}

/// Returns the median of the milliseconds from a write at the leader until all watchers have its value.
fn watch(system: &System, scale: &Scale, count: usize, changes: usize) -> Result<[f64; 1]> {
    let leader = system.leader()?;
    let followers_first = [1, 2, 0].map(|offset| (leader + offset) % SERVERS);
    let key = key(0);
    let ask = |_, index, connection: &mut Connection| {
        connection.encode(Operation::Watch { key: &key, index });
    };
    let mut watchers =
        Watchers::start(system, scale, system.connect(&followers_first, count)?, ask)?;
    let (mut writer, mut rng) = (system.connect(&[leader], 1)?, loads::new_values());
    let mut times = Vec::new();
    for _ in 0..WARM_UP_CHANGES + changes {
        let value = rng.value(VALUE_SIZE);
        let mark = system.protocol().in_response(&value);
        let pairs = &[(key.clone(), value)];
        writer.connections[0].encode(Operation::Write { pairs, are_new: false });
        times.push(watchers.time_of_change(&mut writer, &mark)?);
    }
    println!("   {count} watching, {}: {times:.1?} ms", system.program.name);
    Ok([median(times.split_off(WARM_UP_CHANGES))])
}

/// Kills all servers, and returns the seconds from their start to the first write.
fn restart(system: &mut System) -> Result<[f64; 1]> {
    system.settle(SETTLE_MAX)?;
    for server in &mut system.cluster.agents {
        server.kill();
    }
    let start = Instant::now();
    for server in &mut system.cluster.agents {
        server.try_start()?;
    }
    let took = time_to_next_write(system, &Vec::from_iter(0..SERVERS), start)?;
    println!("   restart, {}: {took:.2} s", system.program.name);
    // The next program gets an idle machine.
    system.heal()?;
    system.settle(SETTLE_MAX)?;
    Ok([took])
}
