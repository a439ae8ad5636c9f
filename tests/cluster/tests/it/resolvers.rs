//! Resolvers that forward `.consul` to an agent: dnsmasq, and unbound with a stub or forward zone.
//!
//! unbound uses EDNS, mixed case and the DNSSEC OK bit. Both retry truncated responses over TCP and
//! reject invalid ones. `dig` checks what they return.

use std::net::SocketAddr;
use std::path::Path;

use cluster::{
    Agent, Cluster, ClusterConfig, Dig, Reply, TIMEOUT, Tool, free_ports, random_loopback, tool,
    wait_until,
};
use serde_json::json;
use tempfile::TempDir;

/// Enough instances that the A records exceed 512 bytes and the SRV records exceed the EDNS limit.
const MANY: usize = 60;

/// A running resolver and its directory.
struct Resolver {
    address: SocketAddr,
    tool: Tool,
    _dir: TempDir,
}

impl Resolver {
    /// Starts a resolver. `configuration` receives the listen address and the working directory.
    fn start(
        program: &Path,
        args: &str,
        configuration: impl Fn(SocketAddr, &Path) -> String,
    ) -> Self {
        let ip = random_loopback();
        let [port] = free_ports(ip);
        let address = SocketAddr::from((ip, port));
        let dir = tempfile::tempdir().expect("creating a temporary directory");
        let file = dir.path().join("resolver.conf");
        let text = configuration(address, dir.path());
        std::fs::write(&file, text).expect("writing the configuration file");
        // The last argument is the flag that takes the file name.
        let args = format!("{args}{}", file.display());
        let args: Vec<&str> = args.split(' ').collect();
        let tool = Tool::start(program, &args, dir.path());
        Self { address, tool, _dir: dir }
    }

    /// Waits until the resolver answers, and returns a client for it.
    fn wait(&mut self, dig: &Dig) -> Dig {
        let dig = dig.with_server(self.address);
        wait_until(TIMEOUT, "the resolver answers", || {
            self.tool.assert_running();
            match dig.query("+tries=1 +time=1 ext.node.consul") {
                reply if reply.status == "NOERROR" => Ok(()),
                reply => Err(format!("{reply}{}", self.tool.log())),
            }
        });
        dig
    }
}

fn dnsmasq(program: &Path, agent: SocketAddr) -> Resolver {
    Resolver::start(program, "--no-daemon --conf-file=", |address, _| {
        format!(
            "port={}\nlisten-address={}\nbind-interfaces\nno-resolv\nno-hosts\nno-poll\npid-file=\nlog-queries\n\
             server=/consul/{agent_ip}#{agent_port}\nrev-server=10.0.0.0/8,{agent_ip}#{agent_port}\n\
             host-record=host.example,192.0.2.7\ncname=other.example,host.example\n",
            address.port(),
            address.ip(),
            agent_ip = agent.ip(),
            agent_port = agent.port(),
        )
    })
}

/// Starts unbound. `zone_keys` selects a stub zone or a forward zone for `.consul`.
fn unbound(program: &Path, agent: SocketAddr, zone_keys: [&str; 2]) -> Resolver {
    let [zone, server] = zone_keys;
    Resolver::start(program, "-d -c ", |address, dir| {
        format!(
            "server:
  interface: {ip}@{port}
  access-control: 127.0.0.0/8 allow
  do-not-query-localhost: no
  do-daemonize: no
  use-syslog: no
  logfile: \"\"
  verbosity: 2
  username: \"\"
  chroot: \"\"
  directory: \"{dir}\"
  pidfile: \"\"
  num-threads: 1
  outgoing-range: 64
  num-queries-per-thread: 32
  do-ip6: no
  module-config: \"validator iterator\"
  trust-anchor: \". DS 20326 8 2 E06D44B80B8F1D39A95C0B0D7C65D08458E880409BBC683457104237C7F8EC8D\"
  domain-insecure: \"consul\"
  domain-insecure: \"10.in-addr.arpa\"
  use-caps-for-id: yes
  qname-minimisation: yes
  qname-minimisation-strict: yes
  local-zone: \"10.in-addr.arpa.\" nodefault
{zone}:
  name: \"consul\"
  {server}: {agent_ip}@{agent_port}
{zone}:
  name: \"10.in-addr.arpa\"
  {server}: {agent_ip}@{agent_port}
remote-control:
  control-enable: no
",
            ip = address.ip(),
            port = address.port(),
            dir = dir.display(),
            agent_ip = agent.ip(),
            agent_port = agent.port(),
        )
    })
}

/// Starts a server with `enable_truncate` and registers the test data.
fn start_server(settings: &serde_json::Value) -> Cluster {
    let mut all = json!({"dns_config": {"enable_truncate": true, "udp_answer_limit": 8}});
    for (name, value) in settings.as_object().into_iter().flatten() {
        all[name] = value.clone();
    }
    let cluster = Cluster::form(&ClusterConfig::servers(1).plain().with(&all));
    let agent = &cluster.agents[0];
    register(
        agent,
        &json!({"Node": "ext", "Address": "10.0.0.1", "Service": {"Service": "db", "Port": 5432, "Tags": ["main"]}}),
    );
    register(
        agent,
        &json!({"Node": "far", "Address": "10.0.0.2", "Service": {"Service": "db", "Port": 5433, "Address": "10.9.9.9", "Tags": ["v1.2"]}}),
    );
    register(agent, &json!({"Node": "web.example.com", "Address": "10.0.0.5"}));
    register(agent, &json!({"Node": "six", "Address": "2001:db8::6"}));
    register(
        agent,
        &json!({"Node": "hosted", "Address": "10.0.0.4", "Service": {"Service": "hosted", "Address": "other.example"}}),
    );
    for number in 0..MANY {
        let address = format!("10.1.0.{number}");
        let port = 1000 + number;
        register(
            agent,
            &json!({"Node": format!("m{number}"), "Address": address, "Service": {"Service": "many", "Port": port}}),
        );
    }
    cluster
}

fn register(agent: &Agent, row: &serde_json::Value) {
    agent.request_ok("PUT", "/v1/catalog/register", row.to_string().as_bytes());
}

/// Asserts the lookups that every resolver must support over UDP, EDNS and TCP.
fn assert_lookups(dig: &Dig, minimises_names: bool, logs: &dyn Fn() -> String) {
    let check = |question: &str, status: &str, data: &[&str]| -> Reply {
        let reply = dig.query(question);
        assert_eq!(reply.status, status, "{question}: {reply}{}", logs());
        assert_eq!(reply.data(), data, "{question}: {reply}{}", logs());
        reply
    };
    for transport in ["+noedns", "+bufsize=4096", "+tcp"] {
        let check = |question: &str, status: &str, data: &[&str]| -> Reply {
            check(&format!("{transport} {question}"), status, data)
        };
        check("ext.node.consul", "NOERROR", &["A 10.0.0.1"]);
        check("EXT.Node.Dc1.Consul", "NOERROR", &["A 10.0.0.1"]);
        check("six.node.consul AAAA", "NOERROR", &["AAAA 2001:db8::6"]);
        check("db.service.consul", "NOERROR", &["A 10.0.0.1", "A 10.9.9.9"]);
        check("main.db.service.consul", "NOERROR", &["A 10.0.0.1"]);
        // With QNAME minimisation, `2.db.service.consul` and `com.node.consul` are queried first.
        check("v1.2.db.service.consul", "NOERROR", &["A 10.9.9.9"]);
        check("web.example.com.node.consul", "NOERROR", &["A 10.0.0.5"]);
        let ports = ["SRV 1 1 5432 ext.node.dc1.consul.", "SRV 1 1 5433 0a090909.addr.dc1.consul."];
        check("db.service.consul SRV", "NOERROR", &ports);
        check("_db._tcp.service.consul SRV", "NOERROR", &ports);
        // SRV targets resolve for clients that did not get the additional section.
        check("0a090909.addr.dc1.consul", "NOERROR", &["A 10.9.9.9"]);
        check("0a090909.addr.dc1.consul AAAA", "NOERROR", &[]);
        check("-x 10.0.0.1", "NOERROR", &["PTR ext.node.dc1.consul."]);
        check("-x 10.0.0.99", "SERVFAIL", &[]);
        check("consul NS", "NOERROR", &["NS s0.node.dc1.consul."]);
        // NODATA: the name exists but has no record of this type. With and without an authority
        // section.
        check("six.node.consul", "NOERROR", &[]);
        check("db.service.consul AAAA", "NOERROR", &[]);
        for question in
            ["absent.node.consul", "absent.service.consul SRV", "absent.db.service.consul"]
        {
            let reply = check(question, "NXDOMAIN", &[]);
            let has_soa =
                reply.authority.iter().any(|record| record.starts_with("consul. 0 IN SOA"));
            assert!(has_soa, "{question}: {reply}{}", logs());
        }
        // A resolver that minimises stops at `nowhere.consul`, which doesn't exist (RFC 8020).
        let unknown_datacenter = if minimises_names { "NXDOMAIN" } else { "SERVFAIL" };
        check("db.service.nowhere.consul", unknown_datacenter, &[]);
        // All records arrive, if necessary after a retry over TCP.
        for (kind, count) in [("A", MANY), ("SRV", MANY)] {
            let question = format!("{transport} many.service.consul {kind}");
            let reply = dig.query(&question);
            assert_eq!(reply.status, "NOERROR", "{question}: {reply}{}", logs());
            assert_eq!(reply.answers.len(), count, "{question}: {reply}{}", logs());
        }
    }
    let reply = dig.query("+noedns +ignore many.service.consul");
    assert!(reply.has("tc"), "{reply}{}", logs());
}

/// Asserts that changes are visible at once, because responses with TTL 0 are not cached.
fn assert_no_caching(cluster: &Cluster, dig: &Dig) {
    let agent = &cluster.agents[0];
    assert_eq!(dig.query("late.service.consul").status, "NXDOMAIN");
    register(agent, &json!({"Node": "ext", "Address": "10.0.0.1", "Service": {"Service": "late"}}));
    assert_eq!(dig.query("late.service.consul").data(), ["A 10.0.0.1"]);
    for (status, data) in [("critical", vec![]), ("passing", vec!["A 10.0.0.1"])] {
        let check =
            json!({"CheckID": "late", "Name": "late", "ServiceID": "late", "Status": status});
        register(agent, &json!({"Node": "ext", "Address": "10.0.0.1", "Check": check}));
        let reply = dig.query("late.service.consul");
        assert_eq!(reply.data(), data, "{status}: {reply}");
    }
    let row = json!({"Node": "ext", "ServiceID": "late"});
    agent.request_ok("PUT", "/v1/catalog/deregister", row.to_string().as_bytes());
    assert_eq!(dig.query("late.service.consul").status, "NXDOMAIN");
}

#[test]
fn dnsmasq_forwards_to_an_agent() {
    let (Some(program), Some(dig)) = (tool("dnsmasq"), Dig::find()) else {
        return;
    };
    let cluster = start_server(&json!({}));
    let mut resolver = dnsmasq(&program, cluster.agents[0].spec.dns());
    let dig = resolver.wait(&dig);
    assert_lookups(&dig, false, &|| format!("{}{}", resolver.tool.log(), cluster.logs()));
    assert_no_caching(&cluster, &dig);
}

#[test]
fn unbound_forwards_to_an_agent() {
    let (Some(program), Some(dig)) = (tool("unbound"), Dig::find()) else {
        return;
    };
    let cluster = start_server(&json!({}));
    for zone_keys in [["stub-zone", "stub-addr"], ["forward-zone", "forward-addr"]] {
        println!("{}", zone_keys[0]);
        let mut resolver = unbound(&program, cluster.agents[0].spec.dns(), zone_keys);
        let dig = resolver.wait(&dig);
        // unbound sends whole names to a forwarder.
        let minimises_names = zone_keys[0] == "stub-zone";
        assert_lookups(&dig, minimises_names, &|| {
            format!("{}{}", resolver.tool.log(), cluster.logs())
        });
        assert_no_caching(&cluster, &dig);
    }
}

#[test]
fn an_agent_uses_dnsmasq_as_recursor() {
    let (Some(program), Some(dig)) = (tool("dnsmasq"), Dig::find()) else {
        return;
    };
    // Choose dnsmasq's port first, because the agent needs it at startup. The first recursor is
    // dead, so each query times out once before it reaches the second.
    let ip = random_loopback();
    let [port, dead] = free_ports(ip);
    let address = |port: u16| SocketAddr::from((ip, port)).to_string();
    let settings = json!({
        "recursors": [address(dead), address(port)],
        "dns_config": {"recursor_timeout": "300ms"},
    });
    let cluster = start_server(&settings);
    let agent = &cluster.agents[0];
    let dir = tempfile::tempdir().unwrap();
    let args = [
        "--no-daemon",
        "--conf-file=/dev/null",
        "--bind-interfaces",
        "--no-resolv",
        "--no-hosts",
        "--no-poll",
        "--pid-file=",
        "--log-queries",
        "--host-record=host.example,192.0.2.7",
        "--cname=other.example,host.example",
        "--txt-record=long.example",
    ];
    let mut args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
    args.push(format!("--port={port}"));
    args.push(format!("--listen-address={ip}"));
    let mut tool = Tool::start(&program, &args, dir.path());
    let dig = dig.with_server(agent.spec.dns());
    wait_until(TIMEOUT, "the agent forwards to the recursor", || {
        tool.assert_running();
        match dig.query("host.example") {
            reply if reply.status == "NOERROR" => Ok(()),
            reply => Err(reply.to_string()),
        }
    });
    for transport in ["+noedns", "+edns", "+tcp"] {
        let check = |question: &str, status: &str, data: &[&str]| {
            let reply = dig.query(&format!("{transport} {question}"));
            let logs = || format!("{}{}", tool.log(), agent.log());
            assert_eq!(reply.status, status, "{transport} {question}: {reply}{}", logs());
            assert_eq!(reply.data(), data, "{transport} {question}: {reply}{}", logs());
            assert!(reply.has("ra"), "{transport} {question}: {reply}");
        };
        check("host.example", "NOERROR", &["A 192.0.2.7"]);
        check("-x 192.0.2.7", "NOERROR", &["PTR host.example."]);
        check("other.example", "NOERROR", &["A 192.0.2.7", "CNAME host.example."]);
        // A service whose address only the recursor can resolve.
        let chain = ["A 192.0.2.7", "CNAME host.example.", "CNAME other.example."];
        check("hosted.service.consul", "NOERROR", &chain);
        // dnsmasq has no upstream server.
        check("elsewhere.test", "REFUSED", &[]);
        check("ext.node.consul", "NOERROR", &["A 10.0.0.1"]);
    }
}
