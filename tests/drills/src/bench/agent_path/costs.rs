//! Where the CPU time of the agents goes: the leader's event loop, and rest.

use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;

use super::cpu_during;
use super::site::Site;
use crate::bench::Setup;
use crate::bench::cluster::KEYS;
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
    ])
}
