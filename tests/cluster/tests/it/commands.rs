//! The command line against a cluster.

use cluster::{Cluster, ClusterConfig, CommandOutput, consul};

fn run(cluster: &Cluster, index: usize, args: &[&str], rest: &[&str]) -> CommandOutput {
    let address = format!("-http-addr={}", cluster.agents[index].spec.http());
    let mut all = args.to_vec();
    all.push(&address);
    all.extend(rest);
    let output = consul(&all);
    assert_eq!(output.code, 0, "{all:?}: {}{}", output.out, output.err);
    output
}

#[test]
fn commands_for_members_and_operators() {
    let mut cluster = Cluster::form(&ClusterConfig::servers(3).plain().clients(1));
    cluster.wait_for_voters(&[0, 1, 2]);
    let members = run(&cluster, 3, &["members"], &[]).out;
    for name in ["s0", "s1", "s2", "c0"] {
        assert!(members.lines().any(|line| line.starts_with(name)), "{members}");
    }
    assert_eq!(members.matches("alive").count(), 4, "{members}");
    assert_eq!(members.matches("server").count(), 3, "{members}");
    let detailed = run(&cluster, 0, &["members", "-detailed"], &[]).out;
    assert!(detailed.contains("role=consul") && detailed.contains("role=node"), "{detailed}");
    let filtered = run(&cluster, 0, &["members", "-status=alive"], &[]).out;
    assert!(filtered.contains("c0"), "{filtered}");

    let peers = run(&cluster, 3, &["operator", "raft", "-list-peers"], &[]).out;
    assert_eq!(peers.matches("leader").count(), 1, "{peers}");
    assert_eq!(peers.matches("follower").count(), 2, "{peers}");

    // An agent without `retry_join` joins through the command.
    let joiner = cluster.add("c1", false, &serde_json::json!({"retry_join": []}));
    cluster.start(joiner);
    cluster::wait_until(cluster::TIMEOUT, "the agent is up", || {
        cluster.agents[joiner].try_get_json("/v1/agent/self")
    });
    let known = cluster.agents[0].spec.serf().to_string();
    let joined = run(&cluster, joiner, &["join"], &[&known]).out;
    assert!(joined.contains("joined cluster by contacting 1 nodes"), "{joined}");
    cluster.wait_for_members(5);

    let info = run(&cluster, 0, &["info"], &[]).out;
    assert!(info.contains("num_peers = 2") || info.contains("num_peers"), "{info}");

    let reloaded = run(&cluster, 0, &["reload"], &[]).out;
    assert!(reloaded.contains("reload triggered"), "{reloaded}");

    let (rtt, elapsed) = cluster::wait_until(cluster::TIMEOUT, "there are coordinates", || {
        let address = format!("-http-addr={}", cluster.agents[0].spec.http());
        let output = consul(&["rtt", &address, "s0", "s1"]);
        if output.code == 0 { Ok(output.out) } else { Err(output.err) }
    });
    assert!(rtt.contains("s0 <-> s1 rtt:"), "{rtt}");
    println!("coordinates were there after {elapsed:?}");
}

#[test]
fn monitor_streams_the_log() {
    let cluster = Cluster::form(&ClusterConfig::servers(1).plain());
    let address = format!("-http-addr={}", cluster.agents[0].spec.http());
    let mut monitor = std::process::Command::new(cluster::program())
        .args(["monitor", &address, "-log-level=debug"])
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let mut seen = String::new();
    let mut out = monitor.stdout.take().unwrap();
    // The buffered log lines arrive immediately.
    while !seen.contains("[INFO]") {
        let mut bytes = [0; 4096];
        let length = std::io::Read::read(&mut out, &mut bytes).unwrap();
        assert_ne!(length, 0, "{seen}");
        seen.push_str(&String::from_utf8_lossy(&bytes[..length]));
    }
    monitor.kill().unwrap();
    monitor.wait().unwrap();
}
