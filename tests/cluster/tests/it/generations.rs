//! Servers from before a rebuild, and a first server that has lost its disk.

use cluster::shifted_clock;
use harness::{Cluster, ClusterConfig, TIMEOUT, wait_until};
use serde_json::json;

fn wait_for_value(cluster: &Cluster, index: usize, value: &str) {
    wait_until(TIMEOUT, "the agent reads from the right servers", || {
        let read = cluster.agents[index].try_request("GET", "/v1/kv/history?raw&stale", b"");
        let text = read.map_err(|error| error.to_string())?.text();
        if text == value { Ok(()) } else { Err(format!("{text}\n{}", cluster.logs())) }
    });
}

/// Returns three servers and a client agent, after all servers were lost and the first was rebuilt under this command prefix.
fn rebuilt_cluster(command_prefix: Vec<String>) -> Cluster {
    let mut cluster = Cluster::form(&ClusterConfig::servers(3).clients(1));
    cluster.agents[3].request_ok("PUT", "/v1/kv/history", b"old");
    generation(&cluster, 3);
    let snapshot = cluster.agents[0].config_file().with_file_name("backup.snap");
    std::fs::write(&snapshot, cluster.agents[3].request_ok("GET", "/v1/snapshot", b"").body)
        .unwrap();
    cluster.agents[..3].iter_mut().for_each(|server| server.kill());

    cluster.agents[0].wipe();
    cluster.agents[0].spec.flags.push(format!("-restore={}", snapshot.display()));
    cluster.agents[0].spec.flags.push("-assume-lost".to_owned());
    cluster.agents[0].spec.command_prefix = command_prefix;
    cluster.agents[0].start();
    cluster.agents[0].wait_until_answers("PUT", "/v1/kv/probe").unwrap();
    cluster.agents[0].request_ok("PUT", "/v1/kv/history", b"rebuilt");
    cluster
}

/// Waits until an agent has a generation, and returns its id.
fn generation(cluster: &Cluster, index: usize) -> String {
    let (id, _) = wait_until(TIMEOUT, "the agent has a generation", || {
        let stats = &cluster.agents[index].try_get_json("/v1/agent/self")?["Stats"]["consul"];
        let id = stats["generation"].as_str().filter(|id| *id != "-");
        id.map(str::to_owned).ok_or_else(|| stats.to_string())
    });
    id
}

#[test]
fn a_rebuild_with_a_late_clock_gets_its_client_agents_by_a_choice() {
    // Less than the ten minutes by which certificates are backdated.
    let Some(late_clock) = shifted_clock(-300) else { return };
    let mut cluster = rebuilt_cluster(late_clock);
    let id = generation(&cluster, 0);
    wait_until(TIMEOUT, "the client agent names the way out", || {
        let log = cluster.agents[3].log();
        if log.contains(&format!("keep-generation {id}")) { Ok(()) } else { Err(log) }
    });

    let server = &mut cluster.agents[0];
    server.kill();
    server.spec.command_prefix.clear();
    server.start();
    server.wait_until_answers("PUT", "/v1/kv/probe").unwrap();
    server.request_ok("PUT", &format!("/v1/operator/generation/keep?id={id}"), b"");
    wait_for_value(&cluster, 3, "rebuilt");
}

#[test]
fn old_servers_stop_when_they_meet_the_rebuilt_cluster() {
    let mut cluster = rebuilt_cluster(Vec::new());
    wait_for_value(&cluster, 3, "rebuilt");

    (1..3).for_each(|old| cluster.start(old));
    for old in &mut cluster.agents[1..3] {
        old.wait_for_exit();
        assert!(old.log().contains("keeps its own as raft/*.superseded"), "{}", old.log());
    }
    (1..3).for_each(|old| cluster.start(old));
    cluster.wait_for_voters(&[0, 1, 2]);
    (0..4).for_each(|index| wait_for_value(&cluster, index, "rebuilt"));
    assert!(cluster.agents[1].data_dir().join("raft/identity.superseded").exists());
}

#[test]
fn init_founds_nothing_beside_a_running_server() {
    let mut cluster = Cluster::form(&ClusterConfig::servers(1));
    let first = cluster.agents[0].spec.clone();
    let settings = json!({
        "init": true,
        "retry_join": [first.serf()],
        "ports": {"server": first.ports.server},
    });
    let second = cluster.add("s1", true, &settings);
    let second = &mut cluster.agents[second];
    second.start();
    second.wait_for_exit();
    let refusal = format!("a server is running at {}", first.server());
    assert!(second.log().contains(&refusal), "{}", second.log());
    assert!(!second.data_dir().join("raft").exists());
}
