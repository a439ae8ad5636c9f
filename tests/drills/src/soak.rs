//! The command `soak`: a production cluster under churn and a fault a minute, whose use of resources must stop growing.
//!
//! A restart would hide leaks, so the server `s0` and the client agent `c0` run throughout.
//!
//! The soak takes a sample each minute. The first 30 minutes are the warm-up, in which caches fill and tombstones
//! collect. The rest is divided into thirds, and a run below 60 minutes doesn't judge growth. The *peak* of a third is
//! its third highest sample. The last peak may exceed the first by 10 % and by this slack:
//!
//! | quantity | slack |
//! | --- | --- |
//! | private memory of `s0` and `c0` | 512 kB |
//! | their open files, and their tasks | 8 |
//! | their threads | 4 |
//! | size of `raft/` | 51 MB |
//! | size of the other files | 512 kB |
//! | number of files | 16 |
//!
//! The soak misses growth below the allowance, and a leak that ends with a leader's term. No certificate gets old
//! enough to be renewed. A client agent's private memory rises by 10 to 25 kB a minute, mostly as free space in the
//! allocator, and two hours don't show where that ends.
//!
//! A run can also fail without a leak. A client agent can grow by 1.5 MB when a connection moves to another thread, and
//! a server's memory varies by 20 MB. Other work on the machine that ends during a run looks like growth too.

mod cluster;
mod faults;
mod growth;
mod traffic;
mod visitor;
mod worker;

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{Cluster, Network, hosts, namespace};
use xtask::arguments::Arguments;
use xtask::build_for_host;

use self::cluster::{CLIENTS, LASTING_SERVER, SERVERS};
use self::faults::Faults;
use self::growth::Samples;
use self::traffic::Traffic;
use self::visitor::Visitor;

/// The interval of faults and of samples.
const MINUTE: Duration = Duration::from_secs(60);

pub(crate) fn soak(mut arguments: Arguments) -> Result<()> {
    let minutes = u32::try_from(arguments.number("--minutes")?.unwrap_or(120))?;
    let seed = arguments.number("--seed")?.unwrap_or(1);
    let binary = arguments.path("--binary")?;
    arguments.expect_no_operands()?;
    let program = binary.map_or_else(build_for_host, Ok)?;
    ensure!(program.is_file(), "{} is not a file", program.display());
    if !namespace::enter()? {
        return Ok(());
    }
    let mut hosts = hosts(Network::Routed, SERVERS + CLIENTS + 1)?;
    let visitor = Visitor::at(hosts.remove(SERVERS + CLIENTS));
    let mut cluster = cluster::form(&program, hosts);
    let folder = cluster.directory().display().to_string();
    println!("{minutes} minutes with seed {seed}; the agents' files are in {folder}");
    let outcome = run(&mut cluster, visitor, minutes, Faults::new(seed));
    cluster.keep_files(outcome.is_err());
    outcome.with_context(|| format!("the logs and the backup are in {folder}"))
}

fn run(
    cluster: &mut Cluster,
    mut visitor: Visitor,
    minutes: u32,
    mut faults: Faults,
) -> Result<()> {
    cluster::configure_backup(cluster)?;
    let traffic = Traffic::start(cluster)?;
    let mut samples = Samples::default();
    println!("{}", growth::LEGEND);
    let start = Instant::now();
    for minute in 1..=minutes {
        let fault = faults.next_fault();
        let done = fault.inject(cluster).with_context(|| format!("minute {minute}, {fault:?}"))?;
        let recovered =
            cluster::wait_until_whole(cluster).and_then(|()| traffic.wait_for_progress());
        recovered.with_context(|| format!("minute {minute}, after: {done}"))?;
        visitor.replace(cluster, minute)?;
        sleep((start + MINUTE * minute).saturating_duration_since(Instant::now()));
        let sample = samples.take(cluster)?;
        let (rounds, failed) = traffic.rounds();
        println!("{minute:>3} | {sample} | {rounds} rounds, {failed} failed | {done}");
    }
    // Each check runs even if an earlier one has failed, since a run takes hours.
    let checks = [
        samples.judge(),
        traffic.judge(),
        check_data(cluster, &mut visitor, traffic),
        cluster.agents.iter().chain(&visitor.agent).try_for_each(cluster::check_log),
    ];
    let errors = checks.into_iter().filter_map(Result::err).map(|error| format!("{error:#}"));
    let errors = Vec::from_iter(errors);
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

/// Checks that the cluster has the last acknowledged writes, and that a cluster from its backup has the same keys.
fn check_data(cluster: &mut Cluster, visitor: &mut Visitor, traffic: Traffic) -> Result<()> {
    let acknowledged = traffic.stop()?;
    let keys = cluster::values(&cluster.agents[LASTING_SERVER], traffic::ACKNOWLEDGED)?;
    let lost = acknowledged.iter().find(|key| !keys.contains_key(*key));
    ensure!(lost.is_none(), "the acknowledged write of {lost:?} is lost");
    println!("no acknowledged write was lost");
    let rebuilt = cluster::rebuild(cluster, visitor.agent.as_mut())?;
    let restored = cluster::values(&rebuilt, traffic::ACKNOWLEDGED)?;
    ensure!(restored == keys, "the backup has {restored:?}, but the cluster had {keys:?}");
    println!("a server that was rebuilt from the backup has the same {} keys", keys.len());
    Ok(())
}
