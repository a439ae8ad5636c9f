//! An agent process with its own loopback address, configuration and directory.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Map, Value};

use crate::program::program;
use crate::wait::{TIMEOUT, wait_until};
use testkit::http::{Response, request};

/// The ports an agent listens on.
#[derive(Debug, Clone, Copy)]
pub struct Ports {
    /// HTTP.
    pub http: u16,
    /// Server RPC.
    pub server: u16,
    /// LAN gossip.
    pub serf: u16,
    /// WAN gossip.
    pub wan: u16,
    /// DNS.
    pub dns: u16,
}

impl Ports {
    /// Picks ports that are free at `address` for both TCP and UDP.
    ///
    /// # Panics
    /// If no port is free.
    pub fn free(address: Ipv4Addr) -> Self {
        let [http, server, serf, wan, dns] = free_ports(address);
        Self { http, server, serf, wan, dns }
    }
}

/// Picks ports that are free at `address` for both TCP and UDP, without reserving them.
///
/// # Panics
/// If no port is free.
pub fn free_ports<const N: usize>(address: Ipv4Addr) -> [u16; N] {
    // Keep every socket bound until the end, so that the ports are distinct.
    let held = [(); N].map(|()| {
        loop {
            let tcp = TcpListener::bind((address, 0)).expect("an address with a free port");
            let port = tcp.local_addr().expect("a bound socket has an address").port();
            if let Ok(udp) = UdpSocket::bind((address, port)) {
                return (port, tcp, udp);
            }
        }
    });
    held.map(|(port, _, _)| port)
}

/// The parameters that an agent is started with.
#[derive(Debug, Clone)]
pub struct AgentSpec {
    /// The node name.
    pub name: String,
    /// The bind and client address.
    pub address: Ipv4Addr,
    /// The listening ports.
    pub ports: Ports,
    /// Whether the agent runs in server mode.
    pub is_server: bool,
    /// Additional keys for the configuration file.
    pub settings: Map<String, Value>,
    /// A command that wraps the agent, such as `ip netns exec NAME`.
    pub command_prefix: Vec<String>,
}

impl AgentSpec {
    /// The HTTP address.
    pub fn http(&self) -> SocketAddr {
        SocketAddr::from((self.address, self.ports.http))
    }

    /// The DNS address.
    pub fn dns(&self) -> SocketAddr {
        SocketAddr::from((self.address, self.ports.dns))
    }

    /// The LAN gossip address.
    pub fn serf(&self) -> SocketAddr {
        SocketAddr::from((self.address, self.ports.serf))
    }

    /// The server RPC address.
    pub fn server(&self) -> SocketAddr {
        SocketAddr::from((self.address, self.ports.server))
    }
}

/// How a process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// It exited with this status.
    Exited(i32),
    /// This signal killed it.
    Killed(i32),
}

/// An agent, running or not. Killed when dropped.
#[derive(Debug)]
pub struct Agent {
    /// The parameters for the next start.
    pub spec: AgentSpec,
    dir: PathBuf,
    child: Option<Child>,
    /// The number of times the agent was started.
    pub starts: u64,
}

impl Agent {
    /// Creates a stopped agent with its own directory under `root`.
    ///
    /// # Panics
    /// If the directory cannot be created.
    pub fn new(root: &Path, spec: AgentSpec) -> Self {
        let dir = root.join(&spec.name);
        std::fs::create_dir_all(&dir).expect("creating the agent's directory");
        Self { spec, dir, child: None, starts: 0 }
    }

    /// Writes the configuration and spawns the process, without waiting for readiness.
    ///
    /// # Panics
    /// If the agent is already running or cannot be spawned.
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "{} is already running", self.spec.name);
        let file = self.dir.join("agent.json");
        let settings = Value::Object(self.configuration());
        std::fs::write(&file, settings.to_string()).expect("writing the configuration file");
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log_file())
            .expect("opening the log file");
        let program = program();
        let mut args: Vec<String> = self.spec.command_prefix.clone();
        args.push(program.display().to_string());
        args.push("agent".to_owned());
        args.push(format!("-config-file={}", file.display()));
        let child = Command::new(&args[0])
            .args(&args[1..])
            .current_dir(&self.dir)
            .stdin(Stdio::null())
            .stderr(log.try_clone().expect("duplicating the log file handle"))
            .stdout(log)
            .spawn();
        self.child = Some(child.expect("starting the program"));
        self.starts += 1;
    }

    fn configuration(&self) -> Map<String, Value> {
        let AgentSpec { name, address, ports, is_server, settings, .. } = &self.spec;
        let defaults = serde_json::json!({
            "node_name": name,
            "server": is_server,
            "data_dir": self.data_dir(),
            "bind_addr": address.to_string(),
            "client_addr": address.to_string(),
            "log_level": "debug",
            "ports": {"http": ports.http, "server": ports.server, "serf_lan": ports.serf, "serf_wan": ports.wan, "dns": ports.dns},
            "performance": {"raft_multiplier": 1},
        });
        let mut all = defaults.as_object().cloned().unwrap_or_default();
        all.extend(settings.clone());
        all
    }

    /// The data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The contents of the Raft identity file, which is generated once per data directory.
    ///
    /// # Panics
    /// If the file does not exist.
    pub fn raft_id(&self) -> Vec<u8> {
        std::fs::read(self.data_dir().join("raft/identity")).expect("a server that has started")
    }

    /// The path of the configuration file.
    pub fn config_file(&self) -> PathBuf {
        self.dir.join("agent.json")
    }

    fn log_file(&self) -> PathBuf {
        self.dir.join("agent.log")
    }

    /// The last lines of the agent's output.
    pub fn log(&self) -> String {
        const LINES: usize = 80;
        let text = std::fs::read(self.log_file()).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        let from = lines.len().saturating_sub(LINES);
        format!("-- log of {} --\n{}\n", self.spec.name, lines[from..].join("\n"))
    }

    /// The process ID, if the agent is running.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Whether the agent was started and no exit has been observed.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    fn signal(&self, signal: Signal) {
        let pid = self.pid().expect("the agent is running");
        let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
        // The PID cannot have been reused, because the child has not been reaped.
        kill_process(pid.expect("a valid PID"), signal).expect("our own child can be signalled");
    }

    /// Suspends the process with `SIGSTOP` until [`Self::resume`].
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes the process with `SIGCONT`.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends `SIGINT`, which requests a graceful leave.
    pub fn interrupt(&self) {
        self.signal(Signal::INT);
    }

    /// Sends `SIGTERM`, which requests a shutdown.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends `SIGHUP`, which reloads the configuration.
    pub fn hang_up(&self) {
        self.signal(Signal::HUP);
    }

    /// Kills the process with `SIGKILL` and reaps it.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Waits for the process to exit.
    ///
    /// # Panics
    /// On timeout.
    pub fn wait_for_exit(&mut self) -> Exit {
        let mut child = self.child.take().expect("the agent is running");
        let (status, _) = wait_until(TIMEOUT, &format!("{} exits", self.spec.name), || {
            let status = child.try_wait().map_err(|error| error.to_string())?;
            status.ok_or_else(|| self.log())
        });
        match status.code() {
            Some(code) => Exit::Exited(code),
            None => Exit::Killed(status.signal().unwrap_or(0)),
        }
    }

    /// Whether the process has exited. If so, the agent is marked as stopped.
    pub fn has_exited(&mut self) -> bool {
        let exited =
            self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(Some(_))));
        if exited {
            self.child = None;
        }
        exited
    }

    /// Deletes the data directory, to simulate disk loss.
    ///
    /// # Panics
    /// If the agent is running or the directory cannot be removed.
    pub fn wipe(&self) {
        assert!(self.child.is_none(), "{} is still running", self.spec.name);
        std::fs::remove_dir_all(self.data_dir()).expect("removing the data directory");
    }

    /// Sends an HTTP request.
    ///
    /// # Panics
    /// If no response arrives.
    pub fn request(&self, method: &str, path: &str, body: &[u8]) -> Response {
        match request(self.spec.http(), method, path, body, TIMEOUT) {
            Ok(response) => response,
            Err(error) => panic!("{method} {path}: {error}\n{}", self.log()),
        }
    }

    /// Sends an HTTP request that must succeed.
    ///
    /// # Panics
    /// Unless the response has status 200.
    pub fn request_ok(&self, method: &str, path: &str, body: &[u8]) -> Response {
        let response = self.request(method, path, body);
        let status = response.status;
        assert_eq!(
            status,
            200,
            "{method} {path} at {}: {}\n{}",
            self.spec.name,
            response.text(),
            self.log()
        );
        response
    }

    /// Sends a GET request and parses the response as JSON.
    ///
    /// # Errors
    /// If the request fails or the status is not 200.
    pub fn try_get_json(&self, path: &str) -> Result<Value, String> {
        match request(self.spec.http(), "GET", path, b"", Duration::from_secs(12)) {
            Ok(response) if response.status == 200 => Ok(response.json()),
            Ok(response) => Err(format!("{}: {}", response.status, response.text())),
            Err(error) => Err(error.to_string()),
        }
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.kill();
    }
}
