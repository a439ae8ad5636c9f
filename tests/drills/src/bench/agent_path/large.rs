//! Large lists and catalogs through a client agent.

use std::thread::scope;

use anyhow::{Context, Result, ensure};

use super::site::Site;
use super::{LARGE, Path, SMALL, Wake, change_check, compare, cpu_during, fill, wake};
use crate::bench::Setup;
use crate::bench::connection::{request, succeed};
use crate::bench::load::{Until, run};
use crate::bench::services::registration;
use crate::bench::table::{Measure, median};

pub(in crate::bench) fn large(setup: &Setup) -> Result<Vec<Measure>> {
    let (site, small_site) = (Site::start(setup, 1)?, Site::start(setup, 1)?);
    let (all, small_all) = (site.agents(), small_site.agents());
    let path = Path { entry: site.clients[0].address, agents: &all };
    let small = Path { entry: small_site.clients[0].address, agents: &small_all };
    fill(path.entry, "small", 100)?;
    fill(small.entry, "large", 100)?;
    let mut rows = vec![watched_prefix(&site, path)?];
    rows.extend(large_service(&site, path)?);
    let name = "register, change a check: 10,000 nodes against 100";
    let [cpu, _, ratio] =
        compare(name, "µs", 1.3, || registrations(path, 10_000), || registrations(small, 100))?;
    rows.extend([cpu, ratio, long_lists(&site, path)?]);
    Ok(rows.into_iter().map(|row| row.prefixed("agent")).collect())
}

/// Returns the CPU time of a registration at one of so many nodes, in microseconds. Each changes a check, or adds a service.
fn registrations(path: Path<'_>, nodes: u64) -> Result<f64> {
    const COUNT: u64 = 2_000;
    let began = std::time::Instant::now();
    let each = |number: u64, out: &mut Vec<u8>| {
        let node = format!("large-{}", number * 7_919 % nodes);
        let service = format!("added-{}", number % 17);
        let body = registration(&node, &service, &format!("{number} at {began:?}"));
        request(out, "PUT", "/v1/catalog/register", body.as_bytes());
    };
    let cpu = cpu_during(path.agents, || run(path.entry, 16, Until::Count(COUNT), each).map(drop))?;
    Ok(cpu.iter().sum::<f64>() * 1e3 / COUNT as f64)
}

fn long_lists(site: &Site, path: Path<'_>) -> Result<Measure> {
    let put = |number, out: &mut Vec<u8>| {
        request(out, "PUT", &format!("/v1/kv/long/{number:06}"), &[b'v'; 280])
    };
    run(site.cluster.address(true)?, 64, Until::Count(100_000), put)?;
    path.agents.iter().try_for_each(|agent| agent.settle())?;
    let list = || {
        let size = succeed(path.entry, "GET", "/v1/kv/long/?recurse", b"")?.body().len();
        ensure!(size >= 47_000_000, "the list has only {size} bytes");
        Ok(())
    };
    let more = more_memory(path, || {
        scope(|scope| {
            let readers = [(); 4].map(|()| scope.spawn(list));
            readers
                .into_iter()
                .try_for_each(|it| it.join().ok().context("a reader has panicked")?)
        })
    })?;
    Ok(Measure::at_most("four lists of 47 MB at once: more memory", "MB", more, 48.0))
}

/// Returns by how many megabytes some work raises the memory of any agent.
fn more_memory(path: Path<'_>, work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let resting: Vec<f64> =
        path.agents.iter().map(|agent| agent.memory()).collect::<Result<_>>()?;
    path.agents.iter().try_for_each(|agent| agent.reset_peak())?;
    work()?;
    let mut peaks = path.agents.iter().zip(resting);
    peaks.try_fold(0.0_f64, |more, (agent, resting)| Ok(more.max((agent.peak()? - resting) / 1e6)))
}

fn watched_prefix(site: &Site, path: Path<'_>) -> Result<Measure> {
    let put = |number, out: &mut Vec<u8>| {
        request(out, "PUT", &format!("/v1/kv/tree/{number}"), &[b'v'; 64])
    };
    run(path.entry, 32, Until::Count(2_000), put)?;
    let change = || site.cluster.leading()?.put("/v1/kv/tree/7", b"changed");
    let received = wake(site, path, ("/v1/kv/tree/?recurse", 300), change)?.bytes.1;
    Ok(Measure::at_most(
        "one key of 2,000 changes, 300 watchers: to the agent",
        "kB",
        received / 1e3,
        10.0,
    ))
}

fn large_service(site: &Site, path: Path<'_>) -> Result<Vec<Measure>> {
    let leader = site.cluster.address(true)?;
    fill(leader, "large", 10_000)?;
    path.agents.iter().try_for_each(|agent| agent.settle())?;
    let mut bytes = Vec::new();
    let servers_cpu = |woken: &Wake| woken.cpu[..site.cluster.servers.len()].iter().sum::<f64>();
    let large = || {
        let woken = wake(site, path, (LARGE, 1), || change_check(leader, "large"))?;
        bytes.push(woken.bytes.1 / 1e3);
        Ok(servers_cpu(&woken))
    };
    let small =
        || Ok(servers_cpu(&wake(site, path, (SMALL, 1), || change_check(leader, "small"))?));
    let name = "one check of 10,000 changes";
    let [cpu, _, ratio] =
        compare(&format!("{name}, servers against 100"), "ms", 2.0, large, small)?;

    let herd = || wake(site, path, (LARGE, 1_000), || change_check(leader, "large")).map(drop);
    let more = more_memory(path, herd)?;
    Ok(vec![
        Measure::at_most(format!("{name}: to the agent"), "kB", median(bytes), 2.0),
        cpu,
        ratio,
        Measure::at_most(format!("{name}, 1,000 watchers: more memory"), "MB", more, 64.0),
    ])
}
