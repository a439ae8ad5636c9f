//! An agent of either program, with the default ports on an address of its own.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Map, Value, json};

use super::retry;
use crate::bench::connection::succeed;

/// An agent that can be killed and restarted. Killed when dropped.
#[derive(Debug)]
pub(crate) struct Agent {
    pub(super) name: String,
    pub(super) ip: Ipv4Addr,
    program: PathBuf,
    /// The data directory. The configuration and the log are beside it.
    pub(super) data_dir: PathBuf,
    /// A process in whose network namespace it runs.
    pub(super) host: Option<u32>,
    /// Not reaped before the next start, so that no other process gets the id that `-stop-leader` kills.
    process: Option<Child>,
    pub(super) is_running: bool,
}

impl Agent {
    /// Writes the configuration, with these further settings.
    pub(super) fn new(
        program: &Path,
        folder: &Path,
        name: String,
        ip: Ipv4Addr,
        mut settings: Value,
    ) -> Result<Self> {
        if ip.is_loopback() {
            // Otherwise the requests could reach an agent that isn't this one.
            TcpListener::bind((ip, 8500)).with_context(|| format!("binding {ip}:8500"))?;
        }
        let data_dir = folder.join(&name);
        settings["node_name"] = json!(name);
        settings["data_dir"] = json!(data_dir);
        settings["bind_addr"] = json!(ip);
        settings["client_addr"] = json!(ip);
        settings["encrypt"] = json!("pUqJrVyVRj5jsiYEkM/tFQ==");
        settings["retry_interval"] = json!("1s");
        settings["disable_update_check"] = json!(true);
        std::fs::write(data_dir.with_extension("json"), settings.to_string())?;
        let program = program.to_owned();
        Ok(Self { name, ip, program, data_dir, host: None, process: None, is_running: false })
    }

    pub(crate) fn http(&self) -> SocketAddr {
        (self.ip, 8500).into()
    }

    pub(super) fn log(&self) -> PathBuf {
        self.data_dir.with_extension("log")
    }

    pub(crate) fn id(&self) -> Result<u32> {
        self.process.as_ref().map(Child::id).context("the agent was never started")
    }

    /// Changes the settings for the next start.
    pub(super) fn configure(&self, change: impl FnOnce(&mut Map<String, Value>)) -> Result<()> {
        let path = self.data_dir.with_extension("json");
        let mut settings: Map<String, Value> = serde_json::from_slice(&std::fs::read(&path)?)?;
        change(&mut settings);
        Ok(std::fs::write(path, Value::from(settings).to_string())?)
    }

    /// Starts the process, unless it runs.
    pub(super) fn start(&mut self) -> Result<()> {
        if self.is_running {
            return Ok(());
        }
        self.reap();
        let log = File::options().create(true).append(true).open(self.log())?;
        // The agent is killed when the starting thread ends, even if this program is killed.
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]);
        if let Some(host) = self.host {
            command.arg("nsenter").arg(format!("--net=/proc/{host}/ns/net"));
        }
        command.arg(&self.program).args(["agent", "-config-file"]);
        command.arg(self.data_dir.with_extension("json"));
        let child = command.stdin(Stdio::null()).stderr(log.try_clone()?).stdout(log).spawn();
        self.process = Some(child.with_context(|| format!("starting {}", self.name))?);
        self.is_running = true;
        Ok(())
    }

    /// Waits until it serves HTTP. Consul 1.7.3 sometimes panics as it starts with ACLs, and is then started again.
    pub(super) fn wait_until_up(&mut self) -> Result<()> {
        retry(&self.name.clone(), || {
            let has_exited = self.process.as_mut().map(Child::try_wait).transpose()?.flatten();
            if has_exited.is_some()
                && std::fs::read_to_string(self.log())?.contains("monitorACLMode")
            {
                self.is_running = false;
                self.start()?;
            }
            self.get("/v1/agent/members").map(drop)
        })
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(i32::try_from(self.id()?)?).context("a process id")?;
        Ok(kill_process(pid, signal)?)
    }

    pub(super) fn kill(&mut self) -> Result<()> {
        self.is_running = false;
        self.signal(Signal::KILL)
    }

    pub(super) fn get(&self, path: &str) -> Result<Value> {
        call(self.http(), "GET", path, &Value::Null)
    }

    fn reap(&mut self) {
        if let Some(mut child) = self.process.take() {
            // The process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.reap();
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
