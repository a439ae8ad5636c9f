//! An agent of either program, with the default ports on an address of its own.
//!
//! The drill ends one by [`Agent::crash`], so that no other process gets the ID that `-stop-leader` kills.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

use anyhow::{Context, Result};
use harness::{Agent, AgentSpec, Ports};
use serde_json::{Value, json};

use super::retry;
use crate::bench::connection::succeed;

/// Creates a stopped agent with these further settings.
pub(super) fn create(
    program: &Path,
    folder: &Path,
    name: &str,
    address: Ipv4Addr,
    settings: &Value,
) -> Result<Agent> {
    if address.is_loopback() {
        // Otherwise the requests could reach an agent that isn't this one.
        TcpListener::bind((address, 8500)).with_context(|| format!("binding {address}:8500"))?;
    }
    let shared = json!({"encrypt": "pUqJrVyVRj5jsiYEkM/tFQ==", "retry_interval": "1s", "disable_update_check": true});
    let spec = AgentSpec::new(program, name, address, Ports::DEFAULT).with(settings).with(&shared);
    Ok(Agent::new(folder, spec))
}

/// Waits until an agent serves HTTP. Consul 1.7.3 sometimes panics as it starts with ACLs, and is then started again.
pub(super) fn wait_until_up(agent: &mut Agent) -> Result<()> {
    retry(&agent.spec.name.clone(), || {
        if agent.has_exited() && agent.process().log().contains("monitorACLMode") {
            agent.try_start()?;
        }
        get(agent, "/v1/agent/members").map(drop)
    })
}

pub(super) fn get(agent: &Agent, path: &str) -> Result<Value> {
    call(agent.spec.http(), "GET", path, &Value::Null)
}

/// Sends JSON and returns the response's. Null stands for an empty body.
pub(super) fn call(address: SocketAddr, method: &str, path: &str, body: &Value) -> Result<Value> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    match &succeed(address, method, path, body.as_bytes())?.into_body()?[..] {
        [] => Ok(Value::Null),
        body => serde_json::from_slice(body).with_context(|| format!("JSON of {path}")),
    }
}

/// Returns the items of a JSON array, and none of any other value.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
