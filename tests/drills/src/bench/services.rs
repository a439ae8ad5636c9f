//! Health queries of a service.

use std::net::SocketAddr;

use anyhow::Result;

use super::Setup;
use super::connection::{request, succeed};
use super::load::{Until, run};
use super::table::Measure;

/// Registers an instance of a service with a passing check on `node`.
pub(super) fn register(address: SocketAddr, node: &str, service: &str, output: &str) -> Result<()> {
    succeed(address, "PUT", "/v1/catalog/register", registration(node, service, output).as_bytes())
        .map(drop)
}

pub(super) fn registration(node: &str, service: &str, output: &str) -> String {
    format!(
        r#"{{"Node":"{node}","Address":"10.1.2.3",
            "Service":{{"ID":"{service}-1","Service":"{service}","Tags":["primary","v1"],"Address":"10.1.2.3","Port":8080}},
            "Check":{{"Node":"{node}","CheckID":"service:{service}-1","Name":"Service '{service}' check","Status":"passing",
                      "ServiceID":"{service}-1","Notes":"","Output":"{output}"}}}}"#
    )
}

pub(super) fn health(setup: &Setup) -> Result<Vec<Measure>> {
    let fields = r#""Meta":{"v":"2"},"Weights":{"Passing":10,"Warning":1},"#;
    Ok(vec![
        list_instances(setup, "GET /v1/health/service/web?passing, 100 instances: CPU", "")?,
        list_instances(setup, "100 instances with Meta and Weights: CPU", fields)?,
    ])
}

/// Measures the list of a service whose instances have these further JSON fields.
fn list_instances(setup: &Setup, name: &'static str, fields: &str) -> Result<Measure> {
    let agent = setup.agent()?;
    for at in 0..100 {
        let output = "HTTP GET http://10.1.2.3:8080/health: 200 OK";
        let body = registration(&format!("node-{at:03}"), "web", output);
        let body = body.replace(r#""Port""#, &format!(r#"{fields}"Port""#));
        succeed(agent.address, "PUT", "/v1/catalog/register", body.as_bytes())?;
    }
    let path = "/v1/health/service/web?passing";
    let size = succeed(agent.address, "GET", path, b"")?.body().len();
    let ceiling = super::ceiling::echo(16, setup.time / 2, path, size)?;
    let load =
        |time| run(agent.address, 16, Until::Time(time), |_, out| request(out, "GET", path, b""));
    load(setup.time / 8)?;
    let before = agent.cpu()?;
    let report = load(setup.time)?;
    let cpu = (agent.cpu()? - before).as_secs_f64() * 1e6 / report.requests as f64;
    Ok(Measure::at_most(name, "µs", cpu, 50.0).with_ceiling(ceiling))
}
