//! Starts the programs that are no Consul, and finds their leaders.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;

use anyhow::Result;
use harness::{Agent, AgentSpec, Host, TIMEOUT};

use super::program::{Program, SetUp};
use crate::bench::connection::zookeeper::SESSION_MILLISECONDS;
use crate::bench::{by_hand, relay};

/// Returns the members of etcd. Unless they are plain, they have TLS between them.
pub(super) fn etcd(program: &Program, hosts: &[Host], folder: &Path) -> Result<Vec<Agent>> {
    let (mut scheme, mut tls) = ("http", "");
    if program.set_up != SetUp::Plain {
        // On loopback, outgoing connections have the address 127.0.0.1, which etcd compares with the certificate.
        let addresses = hosts.iter().map(|host| host.address).chain([Ipv4Addr::LOCALHOST]);
        by_hand::make_certificates(folder, &Vec::from_iter(addresses))?;
        scheme = "https";
        tls = "--peer-client-cert-auth --peer-trusted-ca-file ../ca.pem \
               --peer-cert-file ../server.pem --peer-key-file ../server.key";
    }
    let members = hosts.iter().map(|host| format!("{0}={scheme}://{0}:8300", host.address));
    let members = Vec::from_iter(members).join(",");
    let command = |spec: &AgentSpec| {
        let (name, client, peer) = (spec.address, spec.http(), spec.server());
        format!(
            "\"$0\" --name {name} --data-dir data --logger zap --log-level error --initial-cluster {members} \
             --listen-client-urls http://{client} --advertise-client-urls http://{client} \
             --listen-peer-urls {scheme}://{peer} --initial-advertise-peer-urls {scheme}://{peer} {tls}"
        )
    };
    Ok(hosts.iter().map(|host| process(program, host, folder, command)).collect())
}

pub(super) fn leads_etcd(member: &Agent) -> Result<bool> {
    let metrics = member.try_request("GET", "/metrics", b"")?.text();
    Ok(metrics.lines().any(|line| line == "etcd_server_is_leader 1"))
}

/// Returns the servers of ZooKeeper, with the heap of `zkServer.sh` and the timing of `zoo_sample.cfg`.
pub(super) fn zookeeper(program: &Program, hosts: &[Host], folder: &Path) -> Result<Vec<Agent>> {
    const COMMAND: &str = "java -Xmx1000m -Dlogback.configurationFile=logback.xml -cp \"$0/*\" \
                           org.apache.zookeeper.server.quorum.QuorumPeerMain zoo.cfg";
    // The distribution's jars have Logback, which would log every request without this file.
    const NO_LOG: &str = r#"<configuration><root level="OFF"/></configuration>"#;
    let line = |(id, host): (u32, &Host)| format!("server.{id}={}:2888:3888\n", host.address);
    let members = String::from_iter((1..).zip(hosts).map(line));
    let mut servers = Vec::new();
    for (id, host) in (1..).zip(hosts) {
        let server = process(program, host, folder, |_| COMMAND.to_owned());
        let client = server.spec.http();
        let (address, port) = (client.ip(), client.port());
        // The limits allow many clients from one address.
        let settings = format!(
            "tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir=data\nadmin.enableServer=false\n\
             clientPortAddress={address}\nclientPort={port}\nclientPortListenBacklog=1024\n\
             maxClientCnxns=0\nmaxSessionTimeout={SESSION_MILLISECONDS}\n{members}"
        );
        std::fs::write(server.directory().join("zoo.cfg"), settings)?;
        std::fs::write(server.directory().join("logback.xml"), NO_LOG)?;
        std::fs::create_dir(server.data_dir())?;
        std::fs::write(server.data_dir().join("myid"), format!("{id}\n"))?;
        servers.push(server);
    }
    Ok(servers)
}

pub(super) fn leads_zookeeper(server: &Agent) -> Result<bool> {
    let mut stream = server.spec.on_its_machine(|| TcpStream::connect(server.spec.http()))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"srvr")?;
    let mut status = String::new();
    stream.read_to_string(&mut status)?;
    Ok(status.lines().any(|line| line == "Mode: leader"))
}

/// Returns the processes of the relay: the leader, two followers and the agent.
pub(super) fn relay(program: &Program, hosts: &[Host], folder: &Path) -> Vec<Agent> {
    let [leader, one, other, agent] = [0, 1, 2, 3].map(|at| hosts[at].address);
    let roles = [
        format!("leader {leader}:8300 log {one}:8300 {other}:8300"),
        format!("follower {one}:8300 log"),
        format!("follower {other}:8300 log"),
        format!("agent {agent}:8500 {leader}:8300"),
    ];
    let with_role = |(host, role)| {
        process(program, host, folder, |_| format!("\"$0\" {} {role}", relay::COMMAND))
    };
    hosts.iter().zip(roles).map(with_role).collect()
}

/// Returns a process that is no agent, but is started, asked and killed as one. A shell replaces the command of an agent
/// with this one, in which `$0` is the program's path.
fn process(
    program: &Program,
    host: &Host,
    folder: &Path,
    command: impl Fn(&AgentSpec) -> String,
) -> Agent {
    let mut spec =
        AgentSpec::new(&program.path, &host.address.to_string(), host.address, host.ports);
    spec.namespace.clone_from(&host.namespace);
    spec.command_prefix =
        vec!["sh".to_owned(), "-c".to_owned(), format!("exec {}", command(&spec))];
    Agent::new(folder, spec)
}
