//! A client agent that leaves after a minute, and whose successor has another name.

use anyhow::{Result, ensure};
use harness::{Agent, AgentSpec, Cluster, Host};
use serde_json::json;

use super::cluster::{LASTING_SERVER, poll};

pub(super) struct Visitor {
    host: Host,
    pub(super) agent: Option<Agent>,
}

impl Visitor {
    pub(super) fn at(host: Host) -> Self {
        Self { host, agent: None }
    }

    /// Lets the agent leave, and a new one join and register a service.
    pub(super) fn replace(&mut self, cluster: &Cluster, number: u32) -> Result<()> {
        if let Some(mut agent) = self.agent.take() {
            agent.stop()?;
            agent.wipe();
        }
        let AgentSpec { program, cores, .. } = &cluster.agents[LASTING_SERVER].spec;
        let Host { address, ports, namespace, .. } = self.host.clone();
        let name = format!("visitor-{number}");
        let spec = AgentSpec::new(program, &name, address, ports);
        let spec = AgentSpec { namespace, cores: *cores, ..spec };
        // All visitors share a directory, and so a log.
        let agent = Agent::in_dir(&cluster.directory().join("visitor"), spec);
        let agent = cluster.start_guest(agent, &json!({}))?;
        let service = json!({"Name": name}).to_string();
        poll(&format!("{name} has a service in the catalog"), || {
            agent.try_request("PUT", "/v1/agent/service/register", service.as_bytes())?;
            let found = agent.try_request("GET", &format!("/v1/catalog/service/{name}"), b"")?;
            ensure!(found.json()[0]["Node"] == name, "{}", found.text());
            Ok(())
        })?;
        self.agent = Some(agent);
        Ok(())
    }
}
