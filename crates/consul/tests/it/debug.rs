//! `consul debug` against an agent that is full of secrets.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;

use flate2::read::MultiGzDecoder;
use serde_json::{Value, json};

use crate::process::Agent;

const GOSSIP_KEY: &str = "s3cretAAAAAAAAAAAAAAAA==";

/// Returns the files of a compressed tar archive, and those of the snapshot in it.
fn unpack(archive: &mut dyn Read) -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(MultiGzDecoder::new(archive)).entries().unwrap() {
        let (mut entry, mut content) = (entry.unwrap(), Vec::new());
        entry.read_to_end(&mut content).unwrap();
        let name = entry.path().unwrap().display().to_string().replace("consul-debug/", "");
        if name == "state.snap" {
            snapshots::verify_restore(&content[..]).unwrap();
            files.extend(unpack(&mut &content[..]));
        }
        files.insert(name, String::from_utf8_lossy(&content).into_owned());
    }
    files
}

/// Returns the errors and the files of a run that must end with this status.
fn debug(agent: &Agent, token: &str, status: i32) -> (String, BTreeMap<String, String>) {
    let dir = tempfile::tempdir().unwrap();
    let output = crate::process::program()
        .args(["debug", "-duration=500ms", "-output=ticket", "-token", token])
        .arg(format!("-http-addr={}", agent.address))
        .current_dir(dir.path())
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(status), "{output:?}");
    let mut file = File::open(dir.path().join("ticket.tar.gz")).unwrap();
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    (String::from_utf8(output.stderr).unwrap(), unpack(&mut file))
}

fn plant_secrets(agent: &Agent) {
    let url = format!("http://user:s3cret@{}/v1/kv/db/password?raw&key=s3cret", agent.address);
    let check =
        json!({"HTTP": url, "Interval": "1s", "Notes": "s3cret", "Header": {"X-Key": ["s3cret"]}});
    let service =
        json!({"Name": "web", "Tags": ["auth=s3cret"], "Meta": {"a": "s3cret"}, "Check": check});
    for (method, path, body) in [
        ("PUT", "kv/db/password?", json!("s3cret")),
        ("PUT", "acl/create?", json!({"ID": "s3cret-legacy"})),
        ("PUT", "agent/service/register?", service),
        ("PUT", "agent/maintenance?enable=true&reason=s3cret&", json!({})),
        ("PUT", "event/fire/deploy?", json!("s3cret")),
        (
            "POST",
            "query?",
            json!({"Name": "q", "Token": "s3cret-legacy", "Service": {"Service": "web"}}),
        ),
    ] {
        agent.request_ok(
            method,
            &format!("/v1/{path}token=s3cret-root"),
            body.to_string().as_bytes(),
        );
    }
    agent.wait_for_body("/v1/health/service/web?tag=auth%3Ds3cret", "200 OK");
    agent.wait_for_log("output: s3cret");
}

#[test]
fn the_archive_has_every_part_and_no_secret() {
    let dir = tempfile::tempdir().unwrap();
    let configuration = json!({
        "encrypt": GOSSIP_KEY,
        "acl": {"enabled": true, "default_policy": "allow", "tokens": {"initial_management": "s3cret-root"}},
        "node_meta": {"rack": "s3cret"},
        "http_api_response_headers": {"X-Key": "s3cret"},
        "watches": [{"type": "nodes", "handler": "echo s3cret; echo s3cret; exit 1"}],
    });
    let file = dir.path().join("secrets.json");
    fs::write(&file, configuration.to_string()).unwrap();
    let flags = ["-log-level=debug", "-config-file", file.to_str().unwrap()];
    let agent = Agent::start_as(dir.path(), "one", &flags);
    plant_secrets(&agent);

    let (_, files) = debug(&agent, "s3cret-root", 0);
    for (name, content) in &files {
        assert!(!content.contains("s3cret"), "{name}: {content}");
    }
    for (name, kept) in [
        ("agent.json", "\"rack\": \"<hidden>\""),
        ("configuration.json", "\"acl_default_policy\": \"allow\""),
        ("configuration.json", "\"encrypt\": \"<hidden>\""),
        ("services.json", "auth=<hidden>"),
        ("checks.json", "service:web"),
        ("doctor.json", "Remedy"),
        ("host.json", "Disk"),
        ("members.json", "one"),
        ("raft.json", "Voter"),
        ("consul.log", "watch handler <hidden>"),
        ("metrics/0001.prom", "consul_raft_hasLeader"),
        ("profile.txt", "consul.http.GET.v1.agent.metrics"),
        ("profile.txt", "CPU time by kind of work"),
        ("profile.folded", "\nother "),
        ("state.bin", "db/password"),
    ] {
        assert!(files[name].contains(kept), "{name}: {}", files[name]);
    }
    assert_eq!(files["profile.txt"].contains("\nconsul "), cfg!(target_os = "linux"));

    // The anonymous token may read everything but the snapshot.
    let (output, files) = debug(&agent, "anonymous", 2);
    assert!(
        output.contains("Failed to capture state.snap: Unexpected response code: 403"),
        "{output}"
    );
    let index: Value = serde_json::from_str(&files["index.json"]).unwrap();
    assert!(index["Failures"].as_object().unwrap().keys().eq(["state.snap"]), "{index}");
    assert!(files.contains_key("consul.log") && files.contains_key("profile.txt"));
}

#[test]
fn the_profile_names_the_work_on_snapshots() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    // A small state is compressed without further threads.
    for path in ["/v1/kv/a", "/v1/kv/b"] {
        agent.request_ok("PUT", path, &vec![7; 300_000]);
    }
    std::thread::scope(|scope| {
        let observer = scope.spawn(|| {
            for stack in ["save snapshot;compress", "verify snapshot", "compare snapshot"] {
                let (path, what) = ("/v1/agent/profile?sample=300ms", format!("has {stack}"));
                agent.wait_for_response(path, &what, |it| it.text().contains(stack));
            }
        });
        while !observer.is_finished() {
            let snapshot = agent.request_ok("GET", "/v1/snapshot", b"");
            agent.request_ok("PUT", "/v1/snapshot/compare", &snapshot);
        }
    });
}

#[test]
fn an_unusable_temporary_directory_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    let output = crate::process::program()
        .args(["debug", "-capture=state", &format!("-http-addr={}", agent.address)])
        .env("TMPDIR", dir.path().join("absent"))
        .current_dir(dir.path())
        .output()
        .unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.contains("/absent: ") && text.contains("set TMPDIR"), "{text}");
}
