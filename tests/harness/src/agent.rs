//! An agent process with its own address, configuration and directory.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;
use serde_json::{Map, Value, json};

use crate::http::{Client, Response};
use crate::namespace;
use crate::ports::Ports;
use crate::process::{CommandOutput, Process, command, output};
use crate::program::knows_cores;
use crate::wait::{TIMEOUT, or_panic, retry};

/// The timeout of a request that is repeated. It exceeds the time that a server holds a request without a leader.
const POLL_TIMEOUT: Duration = Duration::from_secs(12);

/// The parameters that an agent is started with.
#[derive(Debug, Clone)]
pub struct AgentSpec {
    /// The binary, of any release or of HashiCorp's.
    pub program: PathBuf,
    /// The node name.
    pub name: String,
    /// The bind and client address.
    pub address: Ipv4Addr,
    /// The listening ports.
    pub ports: Ports,
    /// Whether the agent runs in server mode.
    pub is_server: bool,
    /// The number of cores that it assumes, if its binary has that setting; `None` for those of this machine.
    pub cores: Option<u32>,
    /// Additional keys for the configuration file.
    pub settings: Map<String, Value>,
    /// Additional flags.
    pub flags: Vec<String>,
    /// A command that wraps the agent, such as `ip netns exec NAME`.
    pub command_prefix: Vec<String>,
    /// The file of its network namespace. It then serves HTTP only to that one, as in the production set-up.
    pub namespace: Option<PathBuf>,
}

impl AgentSpec {
    /// A client agent without further settings.
    pub fn new(program: impl Into<PathBuf>, name: &str, address: Ipv4Addr, ports: Ports) -> Self {
        let (program, name) = (program.into(), name.to_owned());
        let (settings, flags, command_prefix) = Default::default();
        Self {
            program,
            name,
            address,
            ports,
            is_server: false,
            cores: None,
            settings,
            flags,
            command_prefix,
            namespace: None,
        }
    }

    /// Adds the keys of a JSON object to the settings. `server` also sets the role.
    #[must_use]
    pub fn with(mut self, settings: &Value) -> Self {
        self.is_server = settings["server"].as_bool().unwrap_or(self.is_server);
        merge(&mut self.settings, settings.as_object().into_iter().flatten());
        self
    }

    /// The HTTP address.
    pub fn http(&self) -> SocketAddr {
        let address = if self.namespace.is_some() { Ipv4Addr::LOCALHOST } else { self.address };
        SocketAddr::from((address, self.ports.http))
    }

    /// Opens an HTTP connection from the agent's own machine. Its requests have this token.
    ///
    /// # Errors
    /// If the agent doesn't listen.
    pub fn connect(&self, token: Option<&str>) -> std::io::Result<Client> {
        Ok(self.on_its_machine(|| Client::connect(self.http()))?.with_token(token))
    }

    /// Opens a socket in the agent's network namespace, if it has one.
    ///
    /// # Errors
    /// If `open` fails, or the kernel refuses.
    pub fn on_its_machine<T: Send>(
        &self,
        open: impl FnOnce() -> std::io::Result<T> + Send,
    ) -> std::io::Result<T> {
        match &self.namespace {
            Some(file) => namespace::within(file, open),
            None => open(),
        }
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

/// Adds settings. The keys of a group, such as `ports`, are added to that group.
pub(crate) fn merge<'a>(
    all: &mut Map<String, Value>,
    more: impl IntoIterator<Item = (&'a String, &'a Value)>,
) {
    for (name, value) in more {
        match (all.get_mut(name), value) {
            (Some(Value::Object(group)), Value::Object(keys)) => group.extend(keys.clone()),
            _ => drop(all.insert(name.clone(), value.clone())),
        }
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
    /// The token of the requests that its methods send.
    pub token: Option<String>,
    dir: PathBuf,
    /// The last process, which may have ended.
    process: Option<Process>,
    is_running: bool,
    /// The number of times the agent was started.
    pub starts: u64,
}

impl Agent {
    /// Creates a stopped agent with its own directory under `root`.
    ///
    /// # Panics
    /// If the directory cannot be created.
    pub fn new(root: &Path, spec: AgentSpec) -> Self {
        Self::in_dir(&root.join(&spec.name), spec)
    }

    /// Creates a stopped agent whose configuration, data and log are in `dir`.
    ///
    /// # Panics
    /// If the directory cannot be created.
    pub fn in_dir(dir: &Path, spec: AgentSpec) -> Self {
        std::fs::create_dir_all(dir).expect("creating the agent's directory");
        Self { spec, token: None, dir: dir.to_owned(), process: None, is_running: false, starts: 0 }
    }

    /// Writes the configuration and spawns the process, without waiting for readiness.
    ///
    /// # Errors
    /// If the agent is already running or cannot be spawned.
    pub fn try_start(&mut self) -> Result<()> {
        let (file, settings) = (self.config_file(), Value::Object(self.configuration()?));
        std::fs::write(&file, settings.to_string()).context("writing the configuration")?;
        self.try_start_with(&format!("-config-file={}", file.display()))
    }

    /// Like [`Self::try_start`], but panics.
    pub fn start(&mut self) {
        or_panic(self.try_start());
    }

    /// Spawns the process with a flag that names another configuration, which must have the address and ports of the spec.
    ///
    /// # Errors
    /// If the agent is already running or cannot be spawned.
    pub fn try_start_with(&mut self, configuration: &str) -> Result<()> {
        let AgentSpec { program, flags, command_prefix, namespace, .. } = &self.spec;
        let enter = namespace.iter().flat_map(|it| namespace::command_in(it));
        let mut words = Vec::from_iter(enter.chain(command_prefix.clone()).map(PathBuf::from));
        words.push(std::path::absolute(program)?);
        let mut agent = command(&words[0]);
        agent.args(&words[1..]).args(["agent", configuration]).args(flags).current_dir(&self.dir);
        self.try_spawn(&mut agent)
    }

    /// Spawns a command that becomes the agent, and that brings a configuration with the address and ports of the spec.
    ///
    /// # Errors
    /// If the agent is already running or cannot be spawned.
    pub fn try_spawn(&mut self, command: &mut Command) -> Result<()> {
        ensure!(!self.is_running, "{} is already running", self.spec.name);
        // After `crash`, the last process may still hold the ports.
        self.kill();
        self.process = Some(Process::try_start(command, self.log_file())?);
        self.is_running = true;
        self.starts += 1;
        Ok(())
    }

    fn configuration(&self) -> Result<Map<String, Value>> {
        let AgentSpec { program, name, address, ports, is_server, cores, settings, .. } =
            &self.spec;
        let mut defaults = json!({
            "node_name": name,
            "server": is_server,
            "data_dir": self.data_dir(),
            "bind_addr": address,
            "client_addr": address,
            "ports": {"http": ports.http, "server": ports.server, "serf_lan": ports.serf, "serf_wan": ports.wan, "dns": ports.dns},
        });
        if self.spec.namespace.is_some() {
            defaults["addresses"] = json!({"http": Ipv4Addr::LOCALHOST});
        }
        if cores.is_some() && knows_cores(program)? {
            defaults["performance"] = json!({"cores": cores});
        }
        let mut all = defaults.as_object().cloned().unwrap_or_default();
        merge(&mut all, settings);
        Ok(all)
    }

    /// The working directory, which has its configuration, data and log.
    pub fn directory(&self) -> &Path {
        &self.dir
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

    /// The file with the output of all its starts.
    pub fn log_file(&self) -> PathBuf {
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

    /// The process of the last start, which may have ended.
    ///
    /// # Panics
    /// If the agent was never started.
    pub fn process(&self) -> &Process {
        self.process.as_ref().expect("the agent was started")
    }

    /// The process ID, if the agent is running.
    pub fn pid(&self) -> Option<u32> {
        self.is_running.then(|| self.process().id())
    }

    /// Whether the agent was started and no exit has been observed.
    pub fn is_running(&self) -> bool {
        self.is_running
    }

    /// Sends a signal.
    ///
    /// # Panics
    /// If the agent is not running.
    pub fn signal(&self, signal: Signal) {
        or_panic(self.process().signal(signal));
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
        self.is_running = false;
        self.process.iter_mut().for_each(Process::kill);
    }

    /// Sends `SIGKILL` and doesn't wait. No other process gets this one's ID until the next start.
    ///
    /// # Errors
    /// If the process is known to have ended.
    pub fn crash(&mut self) -> Result<()> {
        self.is_running = false;
        self.process().signal(Signal::KILL)
    }

    /// Waits for the process to exit.
    ///
    /// # Errors
    /// After `timeout`. The process is then killed.
    pub fn exit_within(&mut self, timeout: Duration) -> Result<Exit> {
        self.is_running = false;
        let status = self.process.as_mut().context("the agent was never started")?.wait(timeout);
        let status = status.with_context(|| format!("{} has not stopped", self.spec.name))?;
        Ok(status.code().map_or_else(|| Exit::Killed(status.signal().unwrap_or(0)), Exit::Exited))
    }

    /// Like [`Self::exit_within`], but panics after [`TIMEOUT`].
    pub fn wait_for_exit(&mut self) -> Exit {
        or_panic(self.exit_within(TIMEOUT))
    }

    /// Stops a running agent with `SIGTERM`, as a service manager does.
    ///
    /// # Errors
    /// If it doesn't stop within [`TIMEOUT`].
    pub fn stop(&mut self) -> Result<()> {
        if self.is_running {
            self.process().signal(Signal::TERM)?;
            self.exit_within(TIMEOUT)?;
        }
        Ok(())
    }

    /// Whether the process has exited. If so, the agent is marked as stopped.
    pub fn has_exited(&mut self) -> bool {
        let exited = self.is_running && self.process.as_mut().and_then(Process::status).is_some();
        self.is_running &= !exited;
        exited
    }

    /// Waits until a request without a body succeeds, and returns the response.
    ///
    /// # Errors
    /// After [`TIMEOUT`], or as soon as the process exits.
    pub fn wait_until_answers(&mut self, method: &str, path: &str) -> Result<Response> {
        let what = format!("{} answers {method} {path}", self.spec.name);
        let answered = retry(TIMEOUT, &what, || {
            let response = self.try_request(method, path, b"");
            if self.has_exited() { Ok(None) } else { response.map(Some) }
        });
        let answered = answered.and_then(|it| it.context("the agent has exited"));
        answered.with_context(|| self.log())
    }

    /// Deletes the data directory, to simulate disk loss.
    ///
    /// # Panics
    /// If the agent is running or the directory cannot be removed.
    pub fn wipe(&self) {
        assert!(!self.is_running, "{} is still running", self.spec.name);
        std::fs::remove_dir_all(self.data_dir()).expect("removing the data directory");
    }

    /// Runs a command of the agent's program on its machine, with its address and its token.
    ///
    /// # Errors
    /// If the command can't be started, or runs for longer than [`TIMEOUT`].
    pub fn run(&self, words: &[&str]) -> Result<CommandOutput> {
        let enter = self.spec.namespace.iter().flat_map(|it| namespace::command_in(it));
        let start = Vec::from_iter(enter.map(PathBuf::from).chain([self.spec.program.clone()]));
        let mut consul = command(&start[0]);
        consul.args(&start[1..]).args(words).env("CONSUL_HTTP_ADDR", self.spec.http().to_string());
        output(consul.env("CONSUL_HTTP_TOKEN", self.token.as_deref().unwrap_or_default()))
    }

    /// Like [`Self::run`], and returns the standard output.
    ///
    /// # Errors
    /// Also if the exit status is not 0.
    pub fn run_ok(&self, words: &[&str]) -> Result<String> {
        let ended = self.run(words)?;
        ensure!(ended.code == 0, "consul {}: {}{}", words.join(" "), ended.out, ended.err);
        Ok(ended.out)
    }

    /// Opens an HTTP connection whose requests have the agent's token.
    ///
    /// # Errors
    /// If the agent doesn't listen.
    pub fn connect(&self) -> std::io::Result<Client> {
        self.spec.connect(self.token.as_deref())
    }

    /// Sends an HTTP request.
    ///
    /// # Panics
    /// If no response arrives.
    pub fn request(&self, method: &str, path: &str, body: &[u8]) -> Response {
        match self.connect().and_then(|mut client| client.request(method, path, body, TIMEOUT)) {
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

    /// Sends an HTTP request.
    ///
    /// # Errors
    /// If the request fails or the status is not 200.
    pub fn try_request(&self, method: &str, path: &str, body: &[u8]) -> Result<Response> {
        let response = self.connect()?.request(method, path, body, POLL_TIMEOUT)?;
        if response.status != 200 {
            bail!("{}: {}", response.status, response.text());
        }
        Ok(response)
    }

    /// Sends a GET request and parses the response as JSON.
    ///
    /// # Errors
    /// If the request fails or the status is not 200.
    pub fn try_get_json(&self, path: &str) -> Result<Value, String> {
        self.try_request("GET", path, b"").map(|it| it.json()).map_err(|error| error.to_string())
    }
}
