//! HAProxy discovers its backends from SRV records while checks and registrations change.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use cluster::{
    Agent, Cluster, ClusterConfig, Rng, TIMEOUT, Tool, free_ports, random_loopback, request, tool,
    wait_until,
};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The number of server slots in HAProxy's template.
const SERVER_SLOTS: usize = 20;

/// The minimum number of requests used to sample the reachable backends.
const REQUESTS: usize = 40;

/// A web server that answers every request with its name. Stops when dropped.
struct Backend {
    name: String,
    address: SocketAddr,
    is_failing: Arc<AtomicBool>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Backend {
    fn start(name: &str, ip: Ipv4Addr) -> Self {
        let listener = TcpListener::bind((ip, 0)).expect("an address with a free port");
        let address = listener.local_addr().expect("a bound socket has an address");
        let stop = Arc::new(AtomicBool::new(false));
        let is_failing = Arc::new(AtomicBool::new(false));
        let (stopping, failing, body) = (stop.clone(), is_failing.clone(), name.to_owned());
        let thread = std::thread::spawn(move || {
            for stream in listener.incoming() {
                if stopping.load(Ordering::Relaxed) {
                    return;
                }
                let status = if failing.load(Ordering::Relaxed) {
                    "500 Internal Server Error"
                } else {
                    "200 OK"
                };
                // The client may have disconnected.
                let _ = stream.and_then(|stream| respond(stream, status, &body));
            }
        });
        Self { name: name.to_owned(), address, is_failing, stop, thread: Some(thread) }
    }
}

/// Serves a single request, so that one connection cannot block the others.
fn respond(mut stream: TcpStream, status: &str, body: &str) -> std::io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    let mut line = String::new();
    let mut reader = BufReader::new(stream.try_clone()?);
    while reader.read_line(&mut line)? > 2 {
        line.clear();
    }
    let length = body.len();
    write!(
        stream,
        "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // Unblock the thread's `accept`.
        let _ = TcpStream::connect(self.address);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// HAProxy in front of the service `web`.
struct Balancer {
    address: SocketAddr,
    socket: PathBuf,
    tool: Tool,
    _dir: TempDir,
}

impl Balancer {
    /// Starts HAProxy with `agents` as name servers. `options` extends its `server-template` line.
    fn start(program: &Path, transport: &str, options: &str, agents: &[Agent]) -> Self {
        let dir = tempfile::tempdir().expect("creating a temporary directory");
        let ip = random_loopback();
        let [port] = free_ports(ip);
        let socket = dir.path().join("socket");
        let nameservers: String = agents
            .iter()
            .map(|agent| {
                format!("  nameserver {} {transport}@{}\n", agent.spec.name, agent.spec.dns())
            })
            .collect();
        let configuration = format!(
            "global
  stats socket {socket} mode 600 level admin
  maxconn 100
  nbthread 1
defaults
  mode http
  timeout connect 2s
  timeout client 20s
  timeout server 20s
resolvers consul
{nameservers}  accepted_payload_size 8192
  resolve_retries 3
  timeout resolve 100ms
  timeout retry 300ms
  hold valid 100ms
  hold obsolete 100ms
  hold nx 100ms
  hold other 5s
  hold refused 5s
  hold timeout 5s
frontend in
  bind {ip}:{port}
  default_backend web
backend web
  balance roundrobin
  server-template web {SERVER_SLOTS} _web._tcp.service.consul resolvers consul resolve-prefer ipv4 init-addr none {options}
",
            socket = socket.display(),
        );
        let file = dir.path().join("haproxy.cfg");
        std::fs::write(&file, configuration).expect("writing the configuration file");
        let tool = Tool::start(program, &["-db".into(), "-f".into(), file], dir.path());
        Self { address: SocketAddr::from((ip, port)), socket, tool, _dir: dir }
    }

    fn command(&self, command: &str) -> Result<String, String> {
        let run = || {
            let mut stream = UnixStream::connect(&self.socket)?;
            stream.set_read_timeout(Some(Duration::from_secs(5)))?;
            writeln!(stream, "{command}")?;
            let mut text = String::new();
            stream.read_to_string(&mut text)?;
            Ok(text)
        };
        run().map_err(|error: std::io::Error| error.to_string())
    }

    /// The backends that HAProxy considers up.
    fn servers(&self) -> Result<BTreeSet<SocketAddr>, String> {
        let text = self.command("show servers state web")?;
        let mut lines = text.lines().skip(1);
        let names: Vec<&str> =
            lines.next().ok_or("no answer")?.split_whitespace().skip(1).collect();
        let mut servers = BTreeSet::new();
        for line in lines.filter(|line| !line.is_empty()) {
            let row: Vec<&str> = line.split_whitespace().collect();
            let field = |name: &str| {
                let index = names.iter().position(|other| *other == name);
                index.and_then(|index| row.get(index)).copied().unwrap_or_default()
            };
            // A backend whose record has disappeared keeps its address, but is stopped.
            if field("srv_op_state") == "2" {
                let address = format!("{}:{}", field("srv_addr"), field("srv_port"));
                servers.insert(address.parse().map_err(|_| format!("{address}?: {line}"))?);
            }
        }
        Ok(servers)
    }
}

/// Agents, web servers, and HAProxy in front of them.
struct Fixture {
    cluster: Cluster,
    /// Each web server, with the index of the agent that it registers with.
    backends: Vec<(usize, Backend)>,
    balancer: Balancer,
}

impl Fixture {
    fn put(&self, index: usize, path: &str, body: &Value) {
        let body = body.to_string();
        self.cluster.agents[index].request_ok("PUT", path, body.as_bytes());
    }

    fn backend(&self, name: &str) -> &(usize, Backend) {
        let mut backends = self.backends.iter();
        backends.find(|(_, backend)| backend.name == name).expect("a known backend")
    }

    /// Registers a backend as an instance of `web` with a passing TTL check.
    fn register(&self, name: &str) {
        let (index, backend) = self.backend(name);
        let mut service = json!({
            "ID": name, "Name": "web", "Port": backend.address.port(),
            "Check": {"TTL": "1h", "Status": "passing"},
        });
        let ip = backend.address.ip();
        if ip != self.cluster.agents[*index].spec.address {
            service["Address"] = json!(ip.to_string());
        }
        self.put(*index, "/v1/agent/service/register", &service);
    }

    fn deregister(&self, name: &str) {
        let path = format!("/v1/agent/service/deregister/{name}");
        self.put(self.backend(name).0, &path, &Value::Null);
    }

    /// Updates a backend's TTL check: `pass`, `warn` or `fail`.
    fn check(&self, name: &str, verb: &str) {
        let path = format!("/v1/agent/check/{verb}/service:{name}");
        self.put(self.backend(name).0, &path, &Value::Null);
    }

    fn set_maintenance(&self, index: usize, path: &str, enable: bool) {
        let path = format!("/v1/agent/{path}?enable={enable}&reason=test");
        self.put(index, &path, &Value::Null);
    }

    /// Waits until HAProxy has exactly these backends, and asserts that requests reach them all.
    fn assert_reaches(&mut self, names: &[&str], after: &str) {
        let backends = names.iter().map(|name| &self.backend(name).1);
        let expected: BTreeSet<SocketAddr> = backends.map(|backend| backend.address).collect();
        let balancer = &mut self.balancer;
        let (_, elapsed) = wait_until(TIMEOUT, after, || {
            balancer.tool.assert_running();
            match balancer.servers()? {
                seen if seen == expected => Ok(()),
                seen => Err(format!("{seen:?} instead of {expected:?}")),
            }
        });
        println!("{after}: converged after {elapsed:?}");
        let logs = || format!("{}{}", self.balancer.tool.log(), self.cluster.logs());
        let expected: BTreeSet<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut reached = BTreeSet::new();
        let mut sent = 0;
        let deadline = Instant::now() + TIMEOUT;
        // A newly added backend may be skipped in the first rounds.
        while sent < REQUESTS || (reached != expected && Instant::now() < deadline) {
            sent += 1;
            let response = request(self.balancer.address, "GET", "/", b"", TIMEOUT);
            let response = response.unwrap_or_else(|error| panic!("{after}: {error}\n{}", logs()));
            let status = if names.is_empty() { 503 } else { 200 };
            assert_eq!(response.status, status, "{after}: {}\n{}", response.text(), logs());
            if status == 200 {
                let name = response.text();
                assert!(expected.contains(&name), "{after}: {name}\n{}", logs());
                reached.insert(name);
            }
        }
        assert_eq!(reached, expected, "{after}\n{}", logs());
    }
}

#[test]
fn haproxy_follows_registrations_and_health() {
    let Some(program) = tool("haproxy") else {
        return;
    };
    let settings = json!({"dns_config": {"udp_answer_limit": 8, "enable_truncate": true}});
    let cluster = Cluster::form(&ClusterConfig::servers(1).plain().clients(1).with(&settings));
    let [server, client] = [0, 1].map(|index| cluster.agents[index].spec.address);
    // Two backends share the server's address, one has its own, and two share the client's.
    let backends = [
        ("a", 0, server),
        ("b", 0, server),
        ("c", 0, random_loopback()),
        ("d", 1, client),
        ("e", 1, client),
    ];
    let mut fixture = Fixture {
        balancer: Balancer::start(&program, "udp", "resolve-opts allow-dup-ip", &cluster.agents),
        backends: backends.map(|(name, index, ip)| (index, Backend::start(name, ip))).into(),
        cluster,
    };
    fixture.assert_reaches(&[], "no instance is registered");
    fixture.register("a");
    fixture.register("d");
    fixture.assert_reaches(&["a", "d"], "two are registered");
    fixture.register("b");
    fixture.register("c");
    fixture.assert_reaches(&["a", "b", "c", "d"], "two more are registered");
    fixture.check("a", "fail");
    fixture.assert_reaches(&["b", "c", "d"], "a check fails");
    fixture.check("d", "fail");
    fixture.assert_reaches(&["b", "c"], "another one fails, on another node");
    fixture.check("b", "warn");
    fixture.assert_reaches(&["b", "c"], "a warning is no failure");
    fixture.check("a", "pass");
    fixture.assert_reaches(&["a", "b", "c"], "the check passes again");
    fixture.deregister("c");
    fixture.register("e");
    fixture.assert_reaches(&["a", "b", "e"], "one goes, another comes");
    fixture.set_maintenance(0, "service/maintenance/a", true);
    fixture.assert_reaches(&["b", "e"], "a service is in maintenance");
    fixture.set_maintenance(0, "maintenance", true);
    fixture.assert_reaches(&["e"], "a whole node is in maintenance");
    fixture.set_maintenance(0, "maintenance", false);
    fixture.assert_reaches(&["b", "e"], "the node is back, its service not");
    fixture.set_maintenance(0, "service/maintenance/a", false);
    fixture.check("d", "pass");
    fixture.assert_reaches(&["a", "b", "d", "e"], "all are back");
    for name in ["a", "b", "d", "e"] {
        fixture.check(name, "fail");
    }
    fixture.assert_reaches(&[], "all fail");
    fixture.check("a", "pass");
    fixture.check("e", "pass");
    fixture.assert_reaches(&["a", "e"], "some pass again");
    fixture.cluster.agents[1].kill();
    fixture.assert_reaches(&["a"], "an agent was killed");
    fixture.cluster.start(1);
    fixture.assert_reaches(&["a", "e"], "it is back, and knows its services and their states");
}

#[test]
fn haproxy_follows_http_checks_and_reloads() {
    let Some(program) = tool("haproxy") else {
        return;
    };
    let backends = ["a", "b"].map(|name| (0, Backend::start(name, random_loopback())));
    let defined = backends.each_ref().map(|(_, backend)| {
        json!({
            "id": backend.name, "name": "web", "port": backend.address.port(),
            "address": backend.address.ip().to_string(),
            "check": {"http": format!("http://{}/", backend.address), "interval": "1s"},
        })
    });
    let cluster =
        Cluster::form(&ClusterConfig::servers(1).plain().with(&json!({"services": [defined[0]]})));
    let mut fixture = Fixture {
        balancer: Balancer::start(&program, "udp", "", &cluster.agents),
        backends: backends.into(),
        cluster,
    };
    let reload = |fixture: &Fixture, services: &[Value]| {
        let agent = &fixture.cluster.agents[0];
        let text = std::fs::read(agent.config_file()).expect("the file that it was started with");
        let mut settings: Value = serde_json::from_slice(&text).expect("it is JSON");
        settings["services"] = json!(services);
        std::fs::write(agent.config_file(), settings.to_string())
            .expect("writing the configuration file");
        agent.hang_up();
    };
    let set_failing = |fixture: &Fixture, name: &str, is_failing: bool| {
        fixture.backend(name).1.is_failing.store(is_failing, Ordering::Relaxed);
    };
    fixture.assert_reaches(&["a"], "one is in the configuration");
    reload(&fixture, &defined);
    fixture.assert_reaches(&["a", "b"], "a reload adds a second one");
    set_failing(&fixture, "a", true);
    fixture.assert_reaches(&["b"], "one responds with 500");
    reload(&fixture, &defined);
    fixture.assert_reaches(&["b"], "a reload changes nothing");
    set_failing(&fixture, "a", false);
    fixture.assert_reaches(&["a", "b"], "it recovers");
    fixture.backends.pop();
    fixture.assert_reaches(&["a"], "one is gone");
    reload(&fixture, &defined[1..]);
    fixture.assert_reaches(&[], "only that one is in the configuration");
}

#[test]
fn haproxy_follows_many_changes_over_tcp() {
    let Some(program) = tool("haproxy") else {
        return;
    };
    let mut rng = Rng::seeded();
    let cluster = Cluster::form(&ClusterConfig::servers(1).plain().clients(1));
    // More instances than a UDP response may list.
    let backends = (0..16).map(|number| {
        let index = number % 2;
        let ip = cluster.agents[index].spec.address;
        (index, Backend::start(&format!("web{number}"), ip))
    });
    let mut fixture = Fixture {
        backends: backends.collect(),
        // Without `allow-dup-ip`, each instance on a node must come with an address record of its own.
        balancer: Balancer::start(&program, "tcp", "", &cluster.agents[1..]),
        cluster,
    };
    // Whether each registered instance is healthy.
    let mut states = BTreeMap::new();
    let names: Vec<String> =
        fixture.backends.iter().map(|(_, backend)| backend.name.clone()).collect();
    for name in &names[4..] {
        fixture.register(name);
        states.insert(name.as_str(), true);
    }
    for round in 0..12 {
        let healthy = states.iter().filter(|(_, is_healthy)| **is_healthy);
        let healthy: Vec<&str> = healthy.map(|(name, _)| *name).collect();
        fixture.assert_reaches(&healthy, &format!("round {round}, {} are healthy", healthy.len()));
        for _ in 0..rng.between(1, 6) {
            let name = names[rng.index(names.len())].as_str();
            match states.get(name) {
                None => {
                    fixture.register(name);
                    states.insert(name, true);
                }
                Some(_) if rng.percent(40) => {
                    fixture.deregister(name);
                    states.remove(name);
                }
                Some(is_healthy) => {
                    let (verb, is_healthy) =
                        if *is_healthy { ("fail", false) } else { ("pass", true) };
                    fixture.check(name, verb);
                    states.insert(name, is_healthy);
                }
            }
        }
    }
}
