//! An agent of either program, with the default ports on an address of its own.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

use anyhow::{Context, Result};
use harness::{AgentSpec, Ports, Signal};
use serde_json::{Value, json};

use super::retry;
use crate::bench::connection::succeed;

/// An agent whose process keeps its id until the next start, so that no other process gets the id that `-stop-leader` kills.
#[derive(Debug)]
pub(super) struct Agent {
    pub(super) inner: harness::Agent,
    pub(super) name: String,
    pub(super) ip: Ipv4Addr,
    pub(super) is_running: bool,
}

impl Agent {
    /// Creates an agent with these further settings.
    pub(super) fn new(
        program: &Path,
        folder: &Path,
        name: String,
        ip: Ipv4Addr,
        settings: &Value,
    ) -> Result<Self> {
        if ip.is_loopback() {
            // Otherwise the requests could reach an agent that isn't this one.
            TcpListener::bind((ip, 8500)).with_context(|| format!("binding {ip}:8500"))?;
        }
        let shared = json!({"encrypt": "pUqJrVyVRj5jsiYEkM/tFQ==", "retry_interval": "1s", "disable_update_check": true});
        let spec = AgentSpec::new(program, &name, ip, Ports::DEFAULT).with(settings).with(&shared);
        Ok(Self { inner: harness::Agent::new(folder, spec), name, ip, is_running: false })
    }

    pub(super) fn http(&self) -> SocketAddr {
        self.inner.spec.http()
    }

    pub(super) fn id(&self) -> u32 {
        self.inner.process().id()
    }

    /// Starts the process, unless it runs.
    pub(super) fn start(&mut self) -> Result<()> {
        if !std::mem::replace(&mut self.is_running, true) {
            self.inner.kill();
            self.inner.try_start()?;
        }
        Ok(())
    }

    /// Waits until it serves HTTP. Consul 1.7.3 sometimes panics as it starts with ACLs, and is then started again.
    pub(super) fn wait_until_up(&mut self) -> Result<()> {
        retry(&self.name.clone(), || {
            if self.inner.has_exited() && self.inner.process().log().contains("monitorACLMode") {
                self.inner.try_start()?;
            }
            self.get("/v1/agent/members").map(drop)
        })
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<()> {
        self.inner.process().signal(signal)
    }

    pub(super) fn kill(&mut self) -> Result<()> {
        self.is_running = false;
        self.signal(Signal::KILL)
    }

    pub(super) fn get(&self, path: &str) -> Result<Value> {
        call(self.http(), "GET", path, &Value::Null)
    }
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
