//! Restores by the program: of Consul 0.7.1's snapshots, whose responses are compared with its own, and interrupted ones.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};

use fakes::http::MockServer;
use harness::{TIMEOUT, retry, wait_for_child};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::process::{Agent, program};

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fixtures/snapshots")
}

fn read(path: &Path) -> Vec<u8> {
    std::fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&read(path))
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Starts an agent with ACLs, like the agent of Consul 0.7.1 that recorded the responses.
///
/// Its own token is unknown. Otherwise anti-entropy would remove the snapshot's services and checks from its node, at a random
/// time in the three seconds after a restore.
fn start_with_tokens(dir: &Path, node: &str) -> Agent {
    let tokens = dir.join("tokens.json");
    std::fs::write(
        &tokens,
        r#"{"acl_datacenter": "dc1", "acl_master_token": "root", "acl_token": "root",
            "acl_default_policy": "allow", "acl_agent_token": "unknown"}"#,
    )
    .unwrap();
    Agent::start_empty(dir, node, &[&format!("-config-file={}", tokens.display())])
}

/// Repeats the recorded requests and compares the responses.
fn compare(agent: &Agent, expected: &Path) {
    let mut differences = Vec::new();
    for case in read_json(&expected.join("index.json")).as_array().unwrap() {
        let path = case["path"].as_str().unwrap();
        let response = agent.request("GET", path, b"");
        let status = u64::from(response.status);
        if status != case["status"] {
            differences.push(format!("{path}: status {status} instead of {}", case["status"]));
            continue;
        }
        let want = read_json(&expected.join(case["file"].as_str().unwrap()));
        let got = match serde_json::from_slice::<Value>(&response.body) {
            Ok(body) => body,
            Err(_) => Value::from(response.text()),
        };
        find_differences(path, &got, &want, &mut differences);
        let index = response.header("x-consul-index").map_or(0, |index| index.parse().unwrap());
        let least = case["x_consul_index"].as_u64().unwrap();
        // Consul 0.7.1 has no index for prepared queries.
        if index < least || (index != 0 && least == 0 && !path.starts_with("/v1/query")) {
            differences.push(format!("{path}: index {index}, Consul 0.7.1's was {least}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Adds each place where a response differs from Consul 0.7.1's. Added fields and [`is_declared`] differences don't count.
fn find_differences(place: &str, ours: &Value, original: &Value, found: &mut Vec<String>) {
    match (ours, original) {
        _ if ours == original || is_declared(place, ours, original) => {}
        (Value::Object(ours), Value::Object(original)) => {
            // The keys of maps, such as the ids of services, are in lower case.
            let keys = ours.keys().filter(|key| !key.starts_with(char::is_uppercase));
            for name in BTreeSet::from_iter(original.keys().chain(keys)) {
                let place = format!("{place}.{name}");
                match (ours.get(name), original.get(name)) {
                    (Some(ours), Some(original)) => find_differences(&place, ours, original, found),
                    (ours, original) => found.push(format!("{place}: {ours:?}, not {original:?}")),
                }
            }
        }
        (Value::Array(ours), Value::Array(original)) if ours.len() == original.len() => {
            for (ours, original) in ours.iter().zip(original) {
                find_differences(place, ours, original, found);
            }
        }
        _ => found.push(format!("{place}: {ours}, not {original}")),
    }
}

/// Whether a value differs from Consul 0.7.1's on purpose.
fn is_declared(place: &str, ours: &Value, original: &Value) -> bool {
    let sorted = |list: &Value| {
        let mut texts: Vec<String> = serde_json::from_value(list.clone()).ok()?;
        texts.sort();
        Some(texts)
    };
    // The tags of a service's name have a random order in Consul 0.7.1.
    if place.starts_with("/v1/catalog/services") {
        return sorted(ours).is_some_and(|ours| Some(ours) == sorted(original));
    }
    // A service without tags has an empty list.
    place.ends_with(".Tags") && original.is_null() && *ours == json!([])
}

#[test]
fn responses_after_a_restore_are_those_of_the_original() {
    let dir = tempfile::tempdir().unwrap();
    let agent = start_with_tokens(dir.path(), "snap-server");
    agent.request_ok("PUT", "/v1/snapshot", &read(&fixtures().join("full-0.7.1.snap")));
    let expected = fixtures().join("full-0.7.1.expected/after-restore-same-name");
    compare(&agent, &expected);

    // The state survives a crash.
    agent.kill();
    let agent = start_with_tokens(dir.path(), "snap-server");
    let keys = agent.request_ok("GET", "/v1/kv/?keys", b"");
    let keys: Value = serde_json::from_slice(&keys).unwrap();
    assert_eq!(keys, read_json(&expected.join("v1_kv_keys.json")));
}

#[test]
fn saving_a_restored_snapshot_preserves_its_records() {
    for name in ["full-0.7.1", "three-servers", "large-10k", "empty"] {
        let dir = tempfile::tempdir().unwrap();
        let snapshot = fixtures().join(format!("{name}.snap"));
        // The node name in the snapshot, so that the agent doesn't register another node.
        let agent = match name {
            // Only this node has services that its agent would remove.
            "full-0.7.1" => start_with_tokens(dir.path(), "snap-server"),
            "three-servers" => Agent::start_empty(dir.path(), "srv-1", &[]),
            "large-10k" => Agent::start_empty(dir.path(), "large-server", &[]),
            _ => Agent::start_empty(dir.path(), "empty-server", &[]),
        };
        agent.request_ok("PUT", "/v1/snapshot", &read(&snapshot));
        let saved = dir.path().join("saved.snap");
        std::fs::write(&saved, agent.request_ok("GET", "/v1/snapshot", b"")).unwrap();
        // Not `assert_eq!`, which would print ten thousand keys.
        assert!(inspect(&saved) == inspect(&snapshot), "{name}: other records than before");
    }
}

#[test]
fn near_sorts_by_restored_coordinates() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start_as(dir.path(), "snap-server", &[]);
    let snapshot = read(&fixtures().join("full-0.7.1.snap"));
    agent.request_ok("PUT", "/v1/snapshot", &snapshot);
    // The snapshot has coordinates of the server and the client only.
    // The server's height is so large that the client seems nearer to it than the server itself.
    let names = |path: &str| {
        let list = agent.request_ok("GET", path, b"");
        let list: Vec<Value> = serde_json::from_slice(&list).unwrap();
        let names = list.iter().map(|row| row["Node"].as_str().unwrap());
        let mut names: Vec<String> = names.map(str::to_owned).collect();
        // Checks of a node are adjacent.
        names.dedup();
        names
    };
    let others = ["ext-db1", "ext-node", "ext-web1"];
    let (client, server) = ("snap-client", "snap-server");
    for (near, expected) in [
        ("", [&others[..], &[client, server]].concat()),
        ("?near=snap-client", [&[client, server], &others[..]].concat()),
        ("?near=SNAP-server", [&[client, server], &others[..]].concat()),
        ("?near=_agent", [&[client, server], &others[..]].concat()),
        ("?near=ext-node", [&others[..], &[client, server]].concat()),
        ("?near=nobody", [&others[..], &[client, server]].concat()),
    ] {
        assert_eq!(names(&format!("/v1/catalog/nodes{near}")), expected, "{near}");
    }
    for (path, first) in [
        ("/v1/health/state/any?near=snap-server", client),
        ("/v1/health/state/passing?near=snap-client", client),
    ] {
        assert_eq!(names(path)[0], first, "{path}");
    }
}

/// Counts the records of a snapshot by type and by key.
fn inspect(file: &Path) -> Value {
    let output = crate::process::program()
        .args(["snapshot", "inspect", "-format=json", "-kvdetails", "-kvdepth=100"])
        .arg(file)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut shown: Value = serde_json::from_slice(&output.stdout).unwrap();
    // Index and term may differ, and the catalog's entries have new indexes after a restore.
    shown
        .as_object_mut()
        .unwrap()
        .retain(|name, _| !["Meta", "TotalSize", "MemorySize"].contains(&name.as_str()));
    for row in shown["Stats"].as_array_mut().unwrap() {
        if row["Name"] == "Register" {
            row["Sum"] = Value::Null;
        }
    }
    shown["Stats"].as_array_mut().unwrap().sort_by_key(|row| row["Name"].to_string());
    shown
}

#[test]
fn edge_cases_are_accepted_or_rejected_like_in_the_original() {
    let edge = fixtures().join("edge");
    let observed = read_json(&edge.join("observed-0.7.1.json"));
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start_as(dir.path(), "empty-server", &[]);
    for (name, observed) in observed.as_object().unwrap() {
        agent.request_ok("DELETE", "/v1/kv/?recurse", b"");
        agent.request_ok("PUT", "/v1/kv/was-here", b"x");
        let response =
            agent.request("PUT", "/v1/snapshot", &read(&edge.join(format!("{name}.snap"))));
        let keys = agent.request("GET", "/v1/kv/?keys", b"").text();
        let text = response.text();
        let (kind, _) = name.split_once('-').unwrap();
        // Unlike Consul 0.7.1, damaged files are rejected even if the damage is harmless.
        let damaged =
            ["accept-cut-gzip-trailer", "accept-junk-after-gzip"].contains(&name.as_str());
        if name == "crash-bad-template" {
            assert!(response.status == 200 && text.contains("can't be executed"), "{text}");
            continue;
        }
        if kind == "quirk" || (kind == "accept" && !damaged) {
            assert!(
                response.status == 200 && text.starts_with(r#"{"Skipped":[],"#),
                "{name}: {text}"
            );
            let expected =
                if kind == "quirk" { "[]" } else { observed["kv_keys_after"].as_str().unwrap() };
            assert_eq!(keys, expected, "{name}");
            continue;
        }
        assert_eq!(response.status, 500, "{name}: {text}");
        assert_eq!(keys, r#"["was-here"]"#, "{name}");
        match name.as_str() {
            _ if damaged => {
                assert!(text.starts_with("failed to decompress snapshot: gzip: "), "{name}: {text}")
            }
            // The rest of this message is from Go's JSON parser.
            "reject-meta-not-json" => {
                let start = "failed to read snapshot file: failed to decode snapshot metadata: ";
                assert!(text.starts_with(start), "{text}");
            }
            // These also say what the file is.
            "reject-plain-tar" | "reject-dot-slash-names" => {
                let original = observed["put_body"].as_str().unwrap();
                assert!(text.starts_with(&format!("{original}: this is a snapshot")), "{text}");
            }
            _ if kind == "reject" => {
                assert_eq!(text, observed["put_body"].as_str().unwrap(), "{name}")
            }
            _ => {
                let start = "Raft error when restoring snapshot: failed to restore snapshot: ";
                assert!(text.starts_with(start), "{name}: {text}");
                let has_position = text.contains("record ") || text.contains("header");
                assert!(has_position, "{name}: no position in {text}");
            }
        }
    }
}

#[test]
fn snapshots_of_a_later_release_are_restored() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start_empty(dir.path(), "v14", &[]);
    let snapshot = read(&fixtures().join("from-1.4.0.snap"));
    agent.request_ok("PUT", "/v1/snapshot", &snapshot);
    let expected = fixtures().join("from-1.4.0.expected/at-save/v1_kv_recurse.json");
    let keys: Value =
        serde_json::from_slice(&agent.request_ok("GET", "/v1/kv/?recurse", b"")).unwrap();
    assert_eq!(keys, read_json(&expected));
}

#[test]
fn a_restore_lists_what_it_leaves_out() {
    let dir = tempfile::tempdir().unwrap();
    let agent = start_with_tokens(dir.path(), "s1");
    let file = fixtures().join("from-1.7.3.snap");
    let (status, output) = snapshot(&agent, &["restore", file.to_str().unwrap()]);
    assert_eq!(status, Some(0), "{output}");
    for line in [
        "Skipped 1 records of type ConfigEntry",
        "Warning: service \"web-sidecar-proxy\" of kind \"connect-proxy\" is left out",
    ] {
        assert!(output.contains(line), "{output}");
    }
    agent.request_ok("GET", "/v1/query/db-v2/execute", b"");
    assert!(agent.request("GET", "/v1/query?token=root", b"").text().contains("ServiceMeta"));
    agent.request_ok("GET", "/v1/query/db/execute", b"");
}

/// Runs `consul snapshot` against an agent; returns exit status and output.
fn snapshot(agent: &Agent, words: &[&str]) -> (Option<i32>, String) {
    let output = crate::process::program()
        .arg("snapshot")
        .args(words)
        .env("CONSUL_HTTP_ADDR", agent.address.to_string())
        .output()
        .unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).unwrap())
}

#[test]
fn a_dry_run_predicts_the_restore() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    for (key, value) in [("app/a", "1"), ("app/b", "1"), ("db/x", "1")] {
        agent.request_ok("PUT", &format!("/v1/kv/{key}"), value.as_bytes());
    }
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let (identity, file) = (path("key.txt"), path("a.snap.age"));
    std::fs::write(
        &identity,
        "AGE-SECRET-KEY-1RJ2JAYD44W0XMDYKVDGN6E24XLW70CL8QYWNYQM8FU9RZGTQJH5S8A9ESF\n",
    )
    .unwrap();
    let identity = format!("-identity={identity}");
    let recipient = "-encrypt-to=age13zkp9lppt3c53kcdv6nk5w24re9cu3d7c2ps353sefk9t9g70fvse2svtf";
    let (status, text) = snapshot(&agent, &["save", recipient, &file]);
    assert_eq!(status, Some(0), "{text}");
    let (status, text) = snapshot(&agent, &["verify", &identity, &file]);
    assert_eq!(status, Some(0), "{text}");

    // No difference at first, then some changes.
    let whole = ["restore", "-dry-run", &identity, &file];
    assert_eq!(snapshot(&agent, &whole), (Some(0), "No difference\n".to_owned()));
    agent.request_ok("DELETE", "/v1/kv/app/a", b"");
    agent.request_ok("PUT", "/v1/kv/app/b", b"2");
    agent.request_ok("PUT", "/v1/kv/app/c", b"2");
    agent.request_ok("PUT", "/v1/kv/db/x", b"2");
    let (status, text) = snapshot(&agent, &["diff", "-live", &identity, &file]);
    assert_eq!(status, Some(2), "{text}");
    let part = ["-kv-prefix=app/", &identity, &file];
    let dry = [&["restore", "-dry-run"], &part[..]].concat();
    assert_eq!(
        snapshot(&agent, &dry),
        (
            Some(2),
            "keys: 1 added, 1 changed, 1 removed\n  + app/a\n  ~ app/b\n  - app/c\n".to_owned()
        )
    );
    let (status, output) = snapshot(&agent, &[&["restore"], &part[..]].concat());
    let expected =
        "Restored kv of the snapshot\nkeys: 1 added, 1 changed, 1 removed\nTo take this back";
    assert!(status == Some(0) && output.starts_with(expected), "{output}");
    assert_eq!(snapshot(&agent, &dry), (Some(0), "No difference\n".to_owned()));
    let keys = agent.request("GET", "/v1/kv/?keys", b"").json();
    assert_eq!(keys, serde_json::json!(["app/a", "app/b", "db/x", "ready"]));
    assert_eq!(agent.request_ok("GET", "/v1/kv/db/x?raw", b""), b"2");

    // Restore under another prefix.
    let moved = ["restore", "-kv-prefix=db/", "-into-prefix=old/", "-merge", &identity, &file];
    let (status, text) = snapshot(&agent, &moved);
    assert_eq!(status, Some(0), "{text}");
    assert_eq!(agent.request_ok("GET", "/v1/kv/old/x?raw", b""), b"1");
    assert_eq!(agent.request_ok("GET", "/v1/kv/db/x?raw", b""), b"2");
}

#[test]
fn a_dry_run_names_the_instances_whose_tokens_the_snapshot_lacks() {
    let dir = tempfile::tempdir().unwrap();
    let agent = start_with_tokens(dir.path(), "s1");
    let new_token = |description: &str, service: &str| {
        let identities = json!([{"ServiceName": service}]);
        let node = json!([{"NodeName": "n", "Datacenter": "dc1"}]);
        let body = json!({"Description": description, "ServiceIdentities": identities, "NodeIdentities": node});
        agent.request("PUT", "/v1/acl/token", body.to_string().as_bytes()).json()
    };
    let register = |id: &str, service: &str, token: &Value| {
        let body =
            json!({"Node": "n", "Address": "10.0.0.1", "Service": {"ID": id, "Service": service}});
        let path = format!("/v1/catalog/register?token={}", token["SecretID"].as_str().unwrap());
        agent.request_ok("PUT", &path, body.to_string().as_bytes());
    };
    let (web, db) = (new_token("old", "web"), new_token("old", "db"));
    register("web1", "web", &web);
    register("db1", "db", &db);
    let file = dir.path().join("old.snap");
    let file = file.to_str().unwrap();
    assert_eq!(snapshot(&agent, &["save", file]).0, Some(0));
    let warnings = |flags: &[&str]| {
        let (_, text) = snapshot(&agent, &[&["restore", "-dry-run"], flags, &[file]].concat());
        Vec::from_iter(text.lines().filter(|it| it.contains(" the token ")).map(str::to_owned))
    };
    register("web2", "web", &web);
    assert_eq!(warnings(&[]), [""; 0]);

    // The second token may have replaced that of `db1` without a write.
    let (web, db) = (new_token("new", "web"), new_token("rotated", "db"));
    register("web3", "web", &web);
    let [web, db] = [&web, &db].map(|it| it["AccessorID"].as_str().unwrap());
    let expected = [
        format!(
            "  n/web3 of the service web has the token {web} \"new\", which the snapshot lacks"
        ),
        format!(
            "  n/db1 of the service db may have the token {db} \"rotated\", which the snapshot lacks"
        ),
    ];
    // The journal is written in the background.
    agent.wait_for_body("/v1/history/changes?kind=service", "n/web3");
    assert_eq!(warnings(&[]), expected);
    assert_eq!(warnings(&["-names=1"]), expected[..1]);
    assert_eq!(warnings(&["-skip=acl"]), [""; 0]);
}

#[test]
fn compare_responds_with_the_json_of_a_dry_run() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    agent.request_ok("PUT", "/v1/kv/locks/held", b"changed");
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fixtures/snapshots/full-0.7.1.snap");
    let archive = std::fs::read(file).unwrap();
    for (query, flags) in
        [("", &[][..]), ("?kv-prefix=locks/&mode=merge", &["-kv-prefix=locks/", "-merge"])]
    {
        let compare =
            || agent.request("PUT", &format!("/v1/snapshot/compare{query}"), &archive).json();
        let before = compare();
        let (_, text) =
            snapshot(&agent, &[&["restore", "-dry-run", "-format=json"], flags, &[file]].concat());
        let expected: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(before["Keys"]["Changed"], serde_json::json!(["locks/held"]));
        // The agent may register its node or its coordinate in between.
        let after = compare();
        for (name, section) in expected.as_object().unwrap() {
            assert!([&before[name], &after[name]].contains(&section), "{name}: {before} {text}");
        }
    }
}

/// Starts a restore of `file` at an agent that never responds.
fn restore_without_response(file: &Path) -> (MockServer, Child) {
    let agent = MockServer::start_async(|_| Box::pin(std::future::pending()));
    let mut command = program();
    command.args(["snapshot", "restore", &format!("-http-addr={}", agent.address())]).arg(file);
    (agent, command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap())
}

fn interrupt(child: &mut Child) -> ExitStatus {
    kill_process(Pid::from_child(child), Signal::INT).unwrap();
    wait_for_child(child, TIMEOUT).unwrap()
}

#[test]
fn a_restore_that_is_interrupted_after_its_upload_says_that_it_may_go_on() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, vec![7; 1 << 20]).unwrap();
    let (agent, mut child) = restore_without_response(file.path());
    retry(TIMEOUT, "the agent has the file", || agent.requests().pop().ok_or("no request"))
        .unwrap();
    assert_eq!(interrupt(&mut child).code(), Some(1));
    let error = std::io::read_to_string(child.stderr.take().unwrap()).unwrap();
    assert!(error.starts_with("Interrupted: the servers may have the whole snapshot"), "{error}");
}

#[test]
fn a_restore_that_waits_for_its_input_ends_at_a_signal() {
    let (agent, mut child) = restore_without_response(Path::new("-"));
    // This is more than the pipe holds, so the command has begun to send.
    child.stdin.as_mut().unwrap().write_all(&vec![7; 1 << 20]).unwrap();
    assert_eq!(interrupt(&mut child).signal(), Some(Signal::INT.as_raw()));
    assert!(agent.requests().is_empty());
}

/// An object above 32 MiB is copied into `TMPDIR` before it is read, whatever it contains.
#[test]
fn an_unusable_tmpdir_is_no_gap() {
    for suffix in ["snap", "chg"] {
        let dir = tempfile::tempdir().unwrap();
        let (store, missing) = (dir.path().join("store"), dir.path().join("missing"));
        let (mut copy, mut folders) = (std::process::Command::new("cp"), vec![store.clone()]);
        copy.arg("-R").arg(fixtures().join("../history")).arg(&store);
        assert!(copy.status().unwrap().success());
        while let Some(folder) = folders.pop() {
            for path in std::fs::read_dir(folder).unwrap().map(|it| it.unwrap().path()) {
                if path.is_dir() {
                    folders.push(path);
                } else if path.extension().is_some_and(|it| it == suffix) {
                    let file = std::fs::File::options().write(true).open(path).unwrap();
                    file.set_len(33 << 20).unwrap();
                }
            }
        }
        let mut verify = program();
        verify.args(["snapshot", "verify", "-at=latest"]).arg(&store).env("TMPDIR", &missing);
        let output = verify.output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let expected = format!("Error: cannot use a temporary file in {}: ", missing.display());
        assert!(said.starts_with(&expected) && said.contains("; set TMPDIR to"), "{said}");
        assert_eq!((output.status.code(), said.lines().count()), (Some(1), 1), "{said}");
    }
}
