//! Servers of the production set-up whose files vanish while they run.

use std::fs;
use std::path::Path;

use cluster::{Agent, Cluster, ClusterConfig, TIMEOUT, wait_until};

/// What a server needs beside its log to start as itself, and for its operator.
const OWN_FILES: [&str; 9] = [
    "node-id",
    "admin.env",
    "identity/state",
    "identity/key.pem",
    "identity/cert.pem",
    "identity/ca.pem",
    "serf/local.keyring",
    "raft/identity",
    "raft/security",
];

fn own_files(agent: &Agent) -> [Vec<u8>; 9] {
    OWN_FILES.map(|name| fs::read(agent.data_dir().join(name)).expect(name))
}

/// Forms a cluster of one server, and waits until that has dropped the founding change from its identity, so that its own files
/// no longer change.
fn settled_server() -> Cluster {
    let cluster = Cluster::form(&ClusterConfig::servers(1));
    let path = cluster.agents[0].data_dir().join("identity/state");
    wait_until(TIMEOUT, "the founding change is dropped", || {
        let has_change = String::from_utf8_lossy(&fs::read(&path).unwrap()).contains("new_tokens");
        if has_change { Err("the identity still has it") } else { Ok(()) }
    });
    cluster
}

/// Removes a file or a directory, in which the server may create a file meanwhile.
fn remove(path: &Path) {
    wait_until(TIMEOUT, "the files are removed", || {
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
    });
}

fn empty(directory: &Path) {
    let entries = Vec::from_iter(fs::read_dir(directory).unwrap().map(|it| it.unwrap().path()));
    entries
        .iter()
        .filter(|path| path.extension() != Some("tmp".as_ref()))
        .for_each(|it| remove(it));
}

fn put(agent: &Agent, key: &str) {
    let path = format!("/v1/kv/{key}");
    wait_until(TIMEOUT, "a write succeeds", || agent.try_request("PUT", &path, b"precious"));
}

fn assert_has(agent: &Agent, key: &str) {
    assert_eq!(agent.request_ok("GET", &format!("/v1/kv/{key}?raw"), b"").text(), "precious");
}

fn crash_and_start(cluster: &mut Cluster, servers: &[usize]) {
    servers.iter().for_each(|index| cluster.agents[*index].kill());
    servers.iter().for_each(|index| cluster.agents[*index].start());
    cluster.wait_until_writable();
}

#[test]
fn the_only_server_starts_as_itself_with_every_acknowledged_write() {
    type Loss = (&'static str, fn(&Path));
    let losses: [Loss; 4] = [
        ("emptied", empty),
        ("moved", |data| fs::rename(data, data.with_extension("moved")).unwrap()),
        ("log", |data| remove(&data.join("raft"))),
        ("identity", |data| remove(&data.join("identity"))),
    ];
    let mut cluster = settled_server();
    for (name, lose) in losses {
        let server = &cluster.agents[0];
        put(server, "before");
        let files = own_files(server);
        lose(&server.data_dir());
        put(server, name);
        assert!(own_files(server) == files, "{name}");
        crash_and_start(&mut cluster, &[0]);
    }
    losses.iter().for_each(|(name, _)| assert_has(&cluster.agents[0], name));
}

#[test]
fn the_only_server_writes_its_files_again_before_it_exits() {
    type Stop = (&'static str, fn(&Agent));
    let stops: [Stop; 4] = [
        ("two-signals", |server| {
            server.terminate();
            server.interrupt();
            server.resume();
        }),
        ("terminate", |server| {
            server.terminate();
            server.resume();
        }),
        ("interrupt", |server| {
            server.interrupt();
            server.resume();
        }),
        ("leave-and-signal", |server| {
            server.resume();
            server.request_ok("PUT", "/v1/agent/leave", b"");
            server.terminate();
        }),
    ];
    let mut cluster = settled_server();
    for (name, stop) in stops {
        let server = &mut cluster.agents[0];
        put(server, name);
        let files = own_files(server);
        // So that it learns of the loss and of the stop at once.
        server.pause();
        empty(&server.data_dir());
        stop(server);
        server.wait_for_exit();
        assert!(own_files(server) == files, "{name}");
        assert!(server.data_dir().join("history/lock").exists(), "{name}");
        server.start();
        cluster.wait_until_writable();
    }
    stops.iter().for_each(|(name, _)| assert_has(&cluster.agents[0], name));
}

#[test]
fn a_server_that_cannot_write_its_files_says_so_and_saves_snapshots() {
    let mut cluster = Cluster::form(&ClusterConfig::servers(1));
    let server = &cluster.agents[0];
    put(server, "before");
    let data = server.data_dir();
    let obstacle = data.with_extension("obstacle");
    fs::write(&obstacle, "").unwrap();
    fs::rename(&data, data.with_extension("moved")).unwrap();
    fs::rename(&obstacle, &data).unwrap();

    let (refusal, _) = wait_until(TIMEOUT, "the server refuses writes", || {
        let text = server.request("PUT", "/v1/kv/refused", b"x").text();
        if text.contains("nothing was changed") { Ok(text) } else { Err(text) }
    });
    assert!(refusal.contains("have vanished and cannot be written again"), "{refusal}");
    assert_has(server, "before");
    server.request_ok("GET", "/v1/kv/before?consistent", b"");
    server.request_ok("GET", "/v1/snapshot", b"");
    assert_eq!(server.request("GET", "/v1/agent/ready", b"").status, 503);
    let status = server.run(&["status"]).unwrap();
    assert!(status.code == 2 && status.out.contains("have vanished"), "{}", status.out);

    fs::remove_file(&data).unwrap();
    put(server, "after");
    wait_until(TIMEOUT, "the history is back", || fs::metadata(data.join("history/lock")));
    crash_and_start(&mut cluster, &[0]);
    ["before", "after"].iter().for_each(|key| assert_has(&cluster.agents[0], key));
}

#[test]
fn servers_that_are_all_emptied_lose_no_write() {
    let mut cluster = Cluster::form(&ClusterConfig::servers(3));
    put(&cluster.agents[0], "before");
    cluster.agents.iter().for_each(|server| empty(&server.data_dir()));
    put(&cluster.agents[0], "after");
    // This file is written last.
    let identities =
        Vec::from_iter(cluster.agents.iter().map(|it| it.data_dir().join("raft/identity")));
    assert!(identities.iter().filter(|it| it.exists()).count() >= 2);
    for identity in &identities {
        wait_until(TIMEOUT, "each server has its files", || fs::metadata(identity));
    }
    crash_and_start(&mut cluster, &[0, 1, 2]);
    let leader = &cluster.agents[cluster.leader()];
    ["before", "after"].iter().for_each(|key| assert_has(leader, key));
}
