//! The single agents of these tests: without TLS and ACLs unless their flags ask for them, and ready when they are returned.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

use harness::http::{Client, Response};
use harness::{AgentSpec, Exit, Ports, Signal, wait_until};

pub(crate) use harness::TIMEOUT;

/// Flags of a single-server cluster.
const SERVER: &[&str] = &["-server", "-bootstrap"];

/// The requests that show that an agent accepts writes, and that it responds. No test depends on this key.
const WRITES: [&str; 2] = ["PUT", "/v1/kv/ready"];
const RESPONDS: [&str; 2] = ["GET", "/v1/agent/members"];

const PROGRAM: &str = env!("CARGO_BIN_EXE_consul");

/// Returns a command of the built program.
pub(crate) fn program() -> Command {
    harness::command(PROGRAM)
}

fn spec(node: &str, role: &[&str], flags: &[&str]) -> AgentSpec {
    let ip = Ipv4Addr::LOCALHOST;
    let flags = ["-log-level=info"].iter().chain(role).chain(flags).map(|&flag| flag.to_owned());
    AgentSpec { flags: flags.collect(), ..AgentSpec::new(PROGRAM, node, ip, Ports::free(ip)) }
}

fn wrapped(wrapper: &[&str], spec: AgentSpec) -> AgentSpec {
    AgentSpec { command_prefix: wrapper.iter().map(|&word| word.to_owned()).collect(), ..spec }
}

fn with_env(variables: &[(&str, &str)], spec: AgentSpec) -> AgentSpec {
    let pairs = variables.iter().map(|(name, value)| format!("{name}={value}"));
    AgentSpec { command_prefix: ["env".to_owned()].into_iter().chain(pairs).collect(), ..spec }
}

/// Returns a server that starts after a command of the shell.
fn server_after(script: &str) -> AgentSpec {
    wrapped(&["sh", "-c", &format!("{script} && exec \"$0\" \"$@\"")], spec("one", SERVER, &[]))
}

/// Returns a server with a limit on the size of files, in blocks of 512 bytes.
fn server_with_size_limit(blocks: u32) -> AgentSpec {
    // With SIGXFSZ ignored, writing more is an error.
    server_after(&format!("trap '' XFSZ; ulimit -f {blocks}"))
}

/// A running agent. Killed when dropped.
#[derive(Debug)]
pub(crate) struct Agent {
    inner: harness::Agent,
    pub(crate) address: SocketAddr,
    /// Address for RPC from other members.
    pub(crate) rpc_address: SocketAddr,
    /// Address of its DNS server.
    pub(crate) dns_address: SocketAddr,
}

impl Agent {
    /// Starts a server and waits until it accepts writes. `dir` contains its data, configuration and log.
    pub(crate) fn start(dir: &Path) -> Self {
        Self::start_as(dir, "one", &[])
    }

    /// Starts a server with this node name and additional flags.
    pub(crate) fn start_as(dir: &Path, node: &str, flags: &[&str]) -> Self {
        Self::spawn(dir, spec(node, SERVER, flags)).until(WRITES)
    }

    /// Like [`Self::start_as`], but writes no key, so that a restore is exact.
    pub(crate) fn start_empty(dir: &Path, node: &str, flags: &[&str]) -> Self {
        Self::spawn(dir, spec(node, SERVER, flags)).until(["DELETE", "/v1/kv/ready"])
    }

    /// Starts a server that needs others for a cluster, and waits until it responds.
    pub(crate) fn start_without_leader(dir: &Path, node: &str, flags: &[&str]) -> Self {
        Self::spawn(dir, spec(node, &["-server"], flags)).until(RESPONDS)
    }

    /// Starts a client agent that joins `server`, and waits until it accepts writes.
    pub(crate) fn start_client(dir: &Path, node: &str, server: &Self, flags: &[&str]) -> Self {
        let contact = format!("-join={}", server.inner.spec.serf());
        Self::spawn(dir, spec(node, &[&contact], flags)).until(WRITES)
    }

    /// Starts a client agent that joins `server`, and waits until it responds.
    pub(crate) fn start_client_without_writes(dir: &Path, node: &str, server: &Self) -> Self {
        let contact = format!("-join={}", server.inner.spec.serf());
        Self::spawn(dir, spec(node, &[&contact], &[])).until(RESPONDS)
    }

    /// Starts a server that fails to start; returns its exit status and its output.
    pub(crate) fn start_failing(dir: &Path) -> (Option<i32>, String) {
        Self::spawn(dir, spec("one", SERVER, &[])).wait_for_exit()
    }

    /// Like [`Self::start_failing`], with a limit on the size of files.
    pub(crate) fn start_failing_with_size_limit(dir: &Path, blocks: u32) -> (Option<i32>, String) {
        Self::spawn(dir, server_with_size_limit(blocks)).wait_for_exit()
    }

    /// Starts a server with a limit on open files.
    pub(crate) fn start_with_file_limit(dir: &Path, files: u32) -> Self {
        Self::spawn(dir, server_after(&format!("ulimit -n {files}"))).until(WRITES)
    }

    /// Starts a server whose standard output and standard error go to this file.
    pub(crate) fn start_with_output(dir: &Path, output: &Path) -> Self {
        Self::spawn(dir, server_after(&format!("exec > '{}' 2>&1", output.display()))).until(WRITES)
    }

    /// Starts a server with a limit on the size of files.
    pub(crate) fn start_with_size_limit(dir: &Path, blocks: u32) -> Self {
        Self::spawn(dir, server_with_size_limit(blocks)).until(WRITES)
    }

    /// Starts a server with additional environment variables.
    pub(crate) fn start_with_env(dir: &Path, variables: &[(&str, &str)]) -> Self {
        Self::spawn(dir, with_env(variables, spec("one", SERVER, &[]))).until(WRITES)
    }

    /// Starts a client agent that joins no server, with additional environment variables.
    pub(crate) fn start_lone_client(dir: &Path, variables: &[(&str, &str)]) -> Self {
        Self::spawn(dir, with_env(variables, spec("client", &[], &[]))).until(RESPONDS)
    }

    /// Starts a server through a command that executes its last arguments.
    #[cfg(target_os = "linux")]
    pub(crate) fn start_wrapped(dir: &Path, wrapper: &[&str], flags: &[&str]) -> Self {
        Self::spawn(dir, wrapped(wrapper, spec("one", SERVER, flags))).until(WRITES)
    }

    /// Starts an agent in `dir` with nothing but its `consul.d`, which sets this address and the HTTP, RPC and DNS ports.
    pub(crate) fn spawn_configured(
        dir: &Path,
        ip: Ipv4Addr,
        [http, server, dns]: [u16; 3],
    ) -> Self {
        let ports = Ports { http, server, dns, ..Ports::DEFAULT };
        let mut agent = Self::new(dir, AgentSpec::new(PROGRAM, "the agent", ip, ports));
        agent.inner.try_start_with("-config-dir=consul.d").unwrap();
        agent
    }

    fn new(dir: &Path, spec: AgentSpec) -> Self {
        let (address, rpc_address, dns_address) = (spec.http(), spec.server(), spec.dns());
        Self { inner: harness::Agent::in_dir(dir, spec), address, rpc_address, dns_address }
    }

    fn spawn(dir: &Path, spec: AgentSpec) -> Self {
        let mut agent = Self::new(dir, spec);
        agent.inner.start();
        agent
    }

    fn until(mut self, [method, path]: [&str; 2]) -> Self {
        self.inner.wait_until_answers(method, path).unwrap();
        self
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn pid(&self) -> u32 {
        self.inner.process().id()
    }

    /// Returns the agent's output.
    pub(crate) fn log(&self) -> String {
        self.inner.process().log()
    }

    pub(crate) fn client(&self) -> Client {
        self.inner.connect().unwrap_or_else(|error| panic!("connecting: {error}\n{}", self.log()))
    }

    /// Sends a request and returns the response.
    pub(crate) fn request(&self, method: &str, path: &str, body: &[u8]) -> Response {
        self.inner.request(method, path, body)
    }

    /// Sends a request that must succeed, and returns the body.
    pub(crate) fn request_ok(&self, method: &str, path: &str, body: &[u8]) -> Vec<u8> {
        self.inner.request_ok(method, path, body).body
    }

    /// Sends a signal to the agent.
    pub(crate) fn signal(&self, signal: Signal) {
        self.inner.signal(signal);
    }

    /// Waits until the agent's output contains this text.
    pub(crate) fn wait_for_log(&self, text: &str) {
        self.inner.process().wait_for_log(text, TIMEOUT);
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
        let (response, _) =
            wait_until(TIMEOUT, &format!("a response to {path} that {what}"), || {
                let response = self.request("GET", path, b"");
                if is_so(&response) {
                    Ok(response)
                } else {
                    Err(format!("{}\n{}", response.text(), self.log()))
                }
            });
        response
    }

    /// Waits until the agent exits; returns its exit status and its output.
    pub(crate) fn wait_for_exit(mut self) -> (Option<i32>, String) {
        match self.inner.wait_for_exit() {
            Exit::Exited(code) => (Some(code), self.log()),
            Exit::Killed(_) => (None, self.log()),
        }
    }

    /// Kills the agent with SIGKILL.
    pub(crate) fn kill(mut self) {
        self.inner.kill();
    }
}
