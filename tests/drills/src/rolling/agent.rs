//! An agent of the cluster that is upgraded.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::{RETRY_INTERVAL, TIMEOUT};
use xtask::cargo::output;

/// The major and the minor number of a release.
pub(super) type Release = [u32; 2];

/// Returns the release that a program reports. Release 0.1.0 reports 0.0.0.
pub(super) fn release(program: &Path) -> Result<Release> {
    let text = output(Command::new(program).arg("version"))?;
    let parse = |line: &str| {
        let mut numbers = line.strip_prefix("Build ")?.split('.');
        Some([numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?])
    };
    text.lines()
        .find_map(parse)
        .with_context(|| format!("`{} version` names no build", program.display()))
}

/// An agent process that can be stopped and restarted.
pub(super) struct Agent {
    pub(super) name: String,
    pub(super) is_server: bool,
    pub(super) ip: Ipv4Addr,
    folder: PathBuf,
    process: Option<Child>,
    pub(super) is_new: bool,
    /// Whether it starts with the responses of Consul 0.7.1, which all releases can give, so that they can be compared.
    pub(super) is_legacy: bool,
}

impl Agent {
    /// Writes the configuration of an agent at 127.0.0.`number`, with these further settings.
    pub(super) fn new(folder: &Path, number: u8, mut settings: Value) -> Result<Self> {
        let ip = Ipv4Addr::new(127, 0, 0, number);
        let is_server = settings["server"] == true;
        let name = format!("{}-{number}", if is_server { "server" } else { "client" });
        settings["node_name"] = json!(name);
        settings["data_dir"] = json!(folder.join(&name));
        settings["bind_addr"] = json!(ip);
        settings["client_addr"] = json!(ip);
        settings["performance"] = json!({"raft_multiplier": 1});
        settings["encrypt"] = json!("pUqJrVyVRj5jsiYEkM/tFQ==");
        settings["acl_datacenter"] = json!("dc1");
        std::fs::write(folder.join(format!("{name}.json")), settings.to_string())?;
        Ok(Self {
            name,
            is_server,
            ip,
            folder: folder.to_owned(),
            process: None,
            is_new: false,
            is_legacy: true,
        })
    }

    pub(super) fn http(&self) -> SocketAddr {
        (self.ip, 8500).into()
    }

    pub(super) fn start(&mut self, program: &Path, is_new: bool) -> Result<()> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.folder.join(format!("{}.log", self.name)))?;
        // The agent is killed when this program ends, even if that is killed.
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", "--"])
            .arg(program)
            .arg("agent")
            .args(
                (self.is_legacy && release(program)? >= [0, 2])
                    .then_some("-compatible-version=0.7.1"),
            )
            .arg("-config-file")
            .arg(self.folder.join(format!("{}.json", self.name)))
            .stdin(Stdio::null())
            .stderr(log.try_clone()?)
            .stdout(log)
            .spawn()
            .with_context(|| format!("starting {}", program.display()))?;
        self.process = Some(child);
        self.is_new = is_new;
        Ok(())
    }

    /// Returns whether the process has exited with an error.
    pub(super) fn has_failed(&mut self) -> Result<bool> {
        let child = self.process.as_mut().context("the agent has exited without an error")?;
        let Some(status) = child.try_wait()? else { return Ok(false) };
        self.process = None;
        Ok(!status.success())
    }

    /// Stops the agent with SIGTERM, as a service manager does.
    pub(super) fn stop(&mut self) -> Result<()> {
        let Some(mut child) = self.process.take() else {
            return Ok(());
        };
        let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        kill_process(pid.context("converting the process id")?, Signal::TERM)?;
        let start = Instant::now();
        while child.try_wait()?.is_none() {
            if start.elapsed() > TIMEOUT {
                child.kill()?;
                child.wait()?;
                bail!("{} did not stop within {TIMEOUT:?}", self.name);
            }
            thread::sleep(RETRY_INTERVAL);
        }
        Ok(())
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        if let Some(mut child) = self.process.take() {
            // The process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
