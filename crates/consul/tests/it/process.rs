//! Runs the built program as a process on free ports.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use harness::http::{Client, Response};

use crate::ports::free_ports;

/// Timeout for everything that an agent does, on a machine that is busy with other tests.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum attempts to start an agent if another process takes one of its ports before it does.
const STARTS_MAX: usize = 5;

/// The flag for the responses of the original.
pub(crate) const LEGACY: &str = "-compatible-version=0.7.1";

/// Flags of a single-server cluster.
const SERVER: &[&str] = &["-server", "-bootstrap"];

/// Flags of a server that cannot elect itself.
const JOINING_SERVER: &[&str] = &["-server"];
const LONE_CLIENT: &[&str] = &["-server=false"];

fn program() -> Command {
    Command::new(env!("CARGO_BIN_EXE_consul"))
}

fn program_with_env(variables: &[(&str, &str)]) -> Command {
    let mut program = program();
    program.envs(variables.iter().copied());
    program
}

/// Returns the program with a limit on the size of files, in blocks of 512 bytes.
fn program_with_size_limit(blocks: u32) -> Command {
    let mut shell = Command::new("sh");
    // With SIGXFSZ ignored, writing more is an error.
    let limit = format!("trap '' XFSZ; ulimit -f {blocks} && exec \"$0\" \"$@\"");
    shell.args(["-c", &limit, env!("CARGO_BIN_EXE_consul")]);
    shell
}

/// A running agent. Killed when dropped.
#[derive(Debug)]
pub(crate) struct Agent {
    child: Child,
    pub(crate) address: SocketAddr,
    /// Address for RPC from other members.
    pub(crate) rpc_address: SocketAddr,
    /// Address of its DNS server.
    pub(crate) dns_address: SocketAddr,
    log: PathBuf,
}

impl Agent {
    /// Starts a server and waits until it accepts writes. `dir` contains its data, configuration and log.
    pub(crate) fn start(dir: &Path) -> Self {
        Self::start_as(dir, "one", &[])
    }

    /// Starts a server with this node name and additional flags.
    pub(crate) fn start_as(dir: &Path, node: &str, flags: &[&str]) -> Self {
        Self::start_program(program, dir, node, SERVER, flags)
    }

    /// Starts a server that needs others for a cluster, and waits until it responds.
    pub(crate) fn start_without_leader(dir: &Path, node: &str, flags: &[&str]) -> Self {
        Self::start_program(program, dir, node, JOINING_SERVER, flags)
    }

    /// Starts a client agent that joins `server`, and waits until it accepts writes.
    pub(crate) fn start_client(dir: &Path, node: &str, server: &Self, flags: &[&str]) -> Self {
        let own = server.request("GET", "/v1/agent/self", b"").json();
        let contact = format!("-join=127.0.0.1:{}", own["Config"]["Ports"]["SerfLan"]);
        let flags: Vec<&str> = [contact.as_str()].iter().chain(flags).copied().collect();
        Self::start_program(program, dir, node, &[], &flags)
    }

    /// Starts a server that fails to start; returns its exit status and its output.
    pub(crate) fn start_failing(dir: &Path) -> (Option<i32>, String) {
        Self::start_failing_program(program, dir)
    }

    /// Like [`Self::start_failing`], with a limit on the size of files.
    pub(crate) fn start_failing_with_size_limit(dir: &Path, blocks: u32) -> (Option<i32>, String) {
        Self::start_failing_program(|| program_with_size_limit(blocks), dir)
    }

    fn start_failing_program(program: impl Fn() -> Command, dir: &Path) -> (Option<i32>, String) {
        for _ in 0..STARTS_MAX {
            let (status, log) = Self::spawn(program(), dir, "one", SERVER, &[]).wait_for_exit();
            if !log.to_lowercase().contains("address already in use") {
                return (status, log);
            }
        }
        panic!("other processes took the free ports {STARTS_MAX} times in a row");
    }

    /// Starts a server with a limit on open files.
    pub(crate) fn start_with_file_limit(dir: &Path, files: u32) -> Self {
        let program = || {
            let mut shell = Command::new("sh");
            let limit = format!("ulimit -n {files} && exec \"$0\" \"$@\"");
            shell.args(["-c", &limit, env!("CARGO_BIN_EXE_consul")]);
            shell
        };
        Self::start_program(program, dir, "one", SERVER, &[])
    }

    /// Starts a server with a limit on the size of files.
    pub(crate) fn start_with_size_limit(dir: &Path, blocks: u32) -> Self {
        Self::start_program(|| program_with_size_limit(blocks), dir, "one", SERVER, &[])
    }

    /// Starts a server with additional environment variables.
    pub(crate) fn start_with_env(dir: &Path, variables: &[(&str, &str)]) -> Self {
        Self::start_program(|| program_with_env(variables), dir, "one", SERVER, &[])
    }

    /// Starts a client agent that joins no server, with additional environment variables.
    #[cfg(target_os = "linux")]
    pub(crate) fn start_lone_client(dir: &Path, variables: &[(&str, &str)]) -> Self {
        Self::start_program(|| program_with_env(variables), dir, "client", LONE_CLIENT, &[])
    }

    /// Starts a server through a command that executes its last arguments.
    #[cfg(target_os = "linux")]
    pub(crate) fn start_wrapped(dir: &Path, wrapper: &[&str], flags: &[&str]) -> Self {
        let program = || {
            let mut program = Command::new(wrapper[0]);
            program.args(&wrapper[1..]).arg(env!("CARGO_BIN_EXE_consul"));
            program
        };
        Self::start_program(program, dir, "one", SERVER, flags)
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    fn start_program(
        program: impl Fn() -> Command,
        dir: &Path,
        node: &str,
        role: &[&str],
        flags: &[&str],
    ) -> Self {
        for _ in 0..STARTS_MAX {
            let mut agent = Self::spawn(program(), dir, node, role, flags);
            if agent.wait_until_ready(role != JOINING_SERVER && role != LONE_CLIENT) {
                return agent;
            }
        }
        panic!("other processes took the free ports {STARTS_MAX} times in a row");
    }

    fn spawn(mut program: Command, dir: &Path, node: &str, role: &[&str], flags: &[&str]) -> Self {
        let [http, rpc, serf_lan, serf_wan, dns] = free_ports();
        let configuration = dir.join("agent.json");
        let ports = format!(
            r#"{{"ports": {{"http": {http}, "server": {rpc}, "serf_lan": {serf_lan}, "serf_wan": {serf_wan}, "dns": {dns}}}}}"#
        );
        std::fs::write(&configuration, ports).expect("writing the configuration");
        program
            .args(["agent", "-log-level=info"])
            .args(role)
            .arg(format!("-node={node}"))
            .args(["-bind=127.0.0.1", "-client=127.0.0.1"])
            .arg(format!("-data-dir={}", dir.join("data").display()))
            .arg(format!("-config-file={}", configuration.display()))
            .args(flags);
        Self::launch(&mut program, dir, Ipv4Addr::LOCALHOST, [http, rpc, dns])
    }

    /// Starts an agent in `dir` with nothing but its `consul.d`, which sets this address and the HTTP, RPC and DNS ports.
    pub(crate) fn spawn_configured(dir: &Path, ip: Ipv4Addr, ports: [u16; 3]) -> Self {
        Self::launch(
            program().current_dir(dir).args(["agent", "-config-dir=consul.d"]),
            dir,
            ip,
            ports,
        )
    }

    fn launch(program: &mut Command, dir: &Path, ip: Ipv4Addr, [http, rpc, dns]: [u16; 3]) -> Self {
        let log = dir.join("agent.log");
        let output = File::create(&log).expect("creating the log");
        let child = program
            .stdin(Stdio::null())
            .stderr(output.try_clone().expect("duplicating the log file handle"))
            .stdout(output)
            .spawn()
            .expect("starting the program");
        Self {
            child,
            address: SocketAddr::from((ip, http)),
            rpc_address: SocketAddr::from((ip, rpc)),
            dns_address: SocketAddr::from((ip, dns)),
            log,
        }
    }

    /// Waits until the agent responds, with `needs_leader` to a write. Returns false if another process has taken one of its ports.
    fn wait_until_ready(&mut self, needs_leader: bool) -> bool {
        // No test depends on this key.
        let (method, path) =
            if needs_leader { ("PUT", "/v1/kv/ready") } else { ("GET", "/v1/agent/self") };
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let ready = Client::connect(self.address)
                .and_then(|mut client| client.request(method, path, b"", TIMEOUT));
            if let Some(status) = self.child.try_wait().expect("polling the child process") {
                let log = self.log();
                assert!(
                    log.to_lowercase().contains("address already in use"),
                    "the agent ended with {status}:\n{log}"
                );
                return false;
            }
            if ready.as_ref().is_ok_and(|response| response.status == 200) {
                return true;
            }
            assert!(
                Instant::now() < deadline,
                "the agent accepts no writes ({ready:?}):\n{}",
                self.log()
            );
            // There is no event for a process that starts to listen, so poll.
            std::thread::park_timeout(Duration::from_millis(2));
        }
    }

    /// Returns the agent's output.
    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub(crate) fn client(&self) -> Client {
        match Client::connect(self.address) {
            Ok(client) => client,
            Err(error) => panic!("connecting: {error}\n{}", self.log()),
        }
    }

    /// Sends a request and returns the response.
    pub(crate) fn request(&self, method: &str, path: &str, body: &[u8]) -> Response {
        match self.client().request(method, path, body, TIMEOUT) {
            Ok(response) => response,
            Err(error) => panic!("{method} {path}: {error}\n{}", self.log()),
        }
    }

    /// Sends a request that must succeed, and returns the body.
    pub(crate) fn request_ok(&self, method: &str, path: &str, body: &[u8]) -> Vec<u8> {
        let response = self.request(method, path, body);
        assert_eq!(response.status, 200, "{method} {path}: {}\n{}", response.text(), self.log());
        response.body
    }

    /// Sends a signal to the agent.
    pub(crate) fn signal(&self, signal: rustix::process::Signal) {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, signal).expect("signalling the agent");
    }

    /// Waits until the agent's output contains this text.
    pub(crate) fn wait_for_log(&self, text: &str) {
        let deadline = Instant::now() + TIMEOUT;
        while !self.log().contains(text) {
            assert!(Instant::now() < deadline, "timed out waiting for {text:?}:\n{}", self.log());
            std::thread::park_timeout(Duration::from_millis(2));
        }
    }

    /// Waits until the response to a `GET` contains this text.
    pub(crate) fn wait_for_body(&self, path: &str, text: &str) {
        self.wait_for_response(path, &format!("contains {text:?}"), |response| {
            response.text().contains(text)
        });
    }

    /// Waits until the response to a `GET` satisfies a predicate, and returns it. `what` describes the predicate.
    pub(crate) fn wait_for_response(
        &self,
        path: &str,
        what: &str,
        is_so: impl Fn(&Response) -> bool,
    ) -> Response {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let response = self.request("GET", path, b"");
            if is_so(&response) {
                return response;
            }
            assert!(
                Instant::now() < deadline,
                "no response to {path} that {what}; the last one: {}\n{}",
                response.text(),
                self.log()
            );
            std::thread::park_timeout(Duration::from_millis(2));
        }
    }

    /// Waits until the agent exits; returns its exit status and its output.
    pub(crate) fn wait_for_exit(mut self) -> (Option<i32>, String) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(status) = self.child.try_wait().expect("polling the child process") {
                return (status.code(), self.log());
            }
            assert!(Instant::now() < deadline, "the agent did not exit:\n{}", self.log());
            std::thread::park_timeout(Duration::from_millis(2));
        }
    }

    /// Kills the agent with SIGKILL.
    pub(crate) fn kill(mut self) {
        self.end();
    }

    fn end(&mut self) {
        // This fails if the agent has exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.end();
    }
}
