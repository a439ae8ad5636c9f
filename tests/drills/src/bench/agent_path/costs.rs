//! Where the CPU time of the agents goes: the leader's event loop, rest, and the work of anti-entropy.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::cpu_during;
use super::site::Site;
use crate::bench::Setup;
use crate::bench::cluster::{KEYS, get_json};
use crate::bench::connection::request;
use crate::bench::load::{Until, run};
use crate::bench::table::Measure;

pub(in crate::bench) fn threads(setup: &Setup) -> Result<Vec<Measure>> {
    let site = Site::start_with(setup, 2, &json!({"worker_threads": 2}))?;
    site.cluster.fill()?;
    let leader = site.cluster.leading()?;
    let get = |number, out: &mut Vec<u8>| {
        request(out, "GET", &format!("/v1/kv/bench/{}", number % KEYS), b"");
    };
    let before = leader.thread_times()?;
    for agent in &site.clients {
        run(agent.address, 64, Until::Time(setup.time / 2), get)?;
    }
    let after = leader.thread_times()?;
    let main = format!("/proc/{0}/task/{0}/schedstat", leader.id());
    let of_main = |times: &std::collections::BTreeMap<std::path::PathBuf, u64>| {
        times.get(std::path::Path::new(&main)).copied().context("the leader's main thread")
    };
    let used = Duration::from_nanos(of_main(&after)? - of_main(&before)?);
    let share = used.div_duration_f64(leader.cpu_since(&before)?) * 100.0;
    let name = "agent: GET, two worker threads: the event loop's share of the leader's CPU";
    Ok(vec![Measure::at_most(name, "%", share, 30.0)])
}

pub(in crate::bench) fn rest(setup: &Setup) -> Result<Vec<Measure>> {
    const REST: Duration = Duration::from_secs(20);
    let site = Site::start(setup, 1)?;
    let agents = site.agents();
    std::thread::sleep(REST / 2);
    let cpu = cpu_during(&agents, || {
        std::thread::sleep(REST);
        Ok(())
    })?;
    let per_second = |cpu: &[f64]| cpu.iter().sum::<f64>() * 1e3 / REST.as_secs_f64();
    Ok(vec![
        Measure::info("agent: CPU of three idle servers", "µs/s", per_second(&cpu[..3])),
        Measure::info("agent: CPU of an idle client agent", "µs/s", per_second(&cpu[3..])),
        Measure::info(
            "agent: a service with a check, into the catalog: CPU",
            "µs",
            services(&site)?,
        ),
    ])
}

/// Registers services at the client agent, and returns the CPU time of each until the catalog has all, in microseconds.
fn services(site: &Site) -> Result<f64> {
    const COUNT: usize = 200;
    let (entry, start) = (site.clients[0].address, Instant::now());
    let register = |number, out: &mut Vec<u8>| {
        let body = json!({"ID": format!("app-{number}"), "Name": "app", "Check": {"TTL": "1h"}});
        request(out, "PUT", "/v1/agent/service/register", body.to_string().as_bytes());
    };
    let cpu = cpu_during(&site.agents(), || {
        run(entry, 4, Until::Count(COUNT as u64), register)?;
        while get_json(entry, "/v1/catalog/service/app")?.as_array().map(Vec::len) != Some(COUNT) {
            ensure!(start.elapsed().as_secs() < 60, "the catalog lacks some services");
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    })?;
    Ok(cpu.iter().sum::<f64>() * 1e3 / COUNT as f64)
}
