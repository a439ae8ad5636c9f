//! The cost of a filter expression.

use anyhow::{Result, ensure};
use serde_json::Value;

use super::Setup;
use super::connection::{request, succeed};
use super::load::{Until, run};
use super::services::registration;
use super::table::Measure;

const INSTANCES: usize = 1_000;
const MATCHING: usize = 100;
const PATH: &str = "/v1/health/service/web?filter=Service.Meta.v+==+%222%22";

/// Measures whole requests, including the read and the JSON of the matching instances.
pub(super) fn by_meta(setup: &Setup) -> Result<Vec<Measure>> {
    let agent = setup.agent()?;
    for at in 0..INSTANCES {
        let meta = format!(r#""Meta":{{"team":"a","v":"{}"}},"Port""#, at / MATCHING);
        let body = registration(&format!("node-{at:03}"), "web", "").replace(r#""Port""#, &meta);
        agent.put("/v1/catalog/register", body.as_bytes())?;
    }
    let rows: Vec<Value> =
        serde_json::from_slice(&succeed(agent.address, "GET", PATH, b"")?.into_body()?)?;
    ensure!(rows.len() == MATCHING, "the filter selected {} instances", rows.len());
    let load =
        || run(agent.address, 16, Until::Time(setup.time), |_, out| request(out, "GET", PATH, b""));
    let (report, cpu) = agent.cpu_during(load)?;
    let each = cpu.as_secs_f64() * 1e6 / report.requests as f64 / INSTANCES as f64;
    Ok(vec![Measure::at_most("filter on 1,000 instances: CPU per instance", "µs", each, 2.0)])
}
