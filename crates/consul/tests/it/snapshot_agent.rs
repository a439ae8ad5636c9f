//! `consul snapshot agent` with a real Consul agent.

use std::path::Path;
use std::time::Duration;

use harness::{Process, wait_for};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::process::{Agent, TIMEOUT};

/// Maximum time for the session TTL and the lock-delay of a crashed leader.
const FAILOVER: Duration = Duration::from_secs(120);

/// A running snapshot agent.
struct SnapshotAgent(Process);

impl SnapshotAgent {
    /// Starts a snapshot agent that uses `agent`. `name` is the name of its log file.
    fn start(agent: &Agent, dir: &Path, name: &str, args: &[&str]) -> Self {
        let mut command = crate::process::program();
        command
            .args(["snapshot", "agent"])
            .arg(format!("-http-addr={}", agent.address))
            .args(args)
            .current_dir(dir);
        Self(Process::start(&mut command, dir.join(format!("{name}.log"))))
    }

    fn log(&self) -> String {
        self.0.log()
    }

    fn wait_for_log_within(&self, text: &str, time: Duration) {
        self.0.wait_for_log(text, time);
    }

    fn wait_for_log(&self, text: &str) {
        self.wait_for_log_within(text, TIMEOUT);
    }

    fn signal(&self, signal: Signal) {
        self.0.signal(signal).unwrap();
    }

    /// Waits until it exits; returns its exit status and its output.
    fn wait_for_exit(mut self) -> (Option<i32>, String) {
        (self.0.wait(TIMEOUT).unwrap().code(), self.log())
    }
}

/// Returns the names of the snapshots in a directory, sorted.
fn snapshots(directory: &Path) -> Vec<String> {
    let Ok(entries) = std::fs::read_dir(directory) else {
        return Vec::new();
    };
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.filter(|name| name.ends_with(".snap")).collect();
    names.sort();
    names
}

/// Returns the number of the agent's services with this name.
fn services(agent: &Agent, name: &str) -> usize {
    let services = agent.request("GET", "/v1/agent/services", b"").json();
    let services = services.as_object().unwrap().values();
    services.filter(|service| service["Service"] == name).count()
}

/// Returns names and statuses of a service's checks, sorted.
fn checks(agent: &Agent, service: &str) -> Vec<(String, String)> {
    let path = format!("/v1/health/checks/{service}");
    let checks = agent.request("GET", &path, b"").json();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let mut checks: Vec<_> = checks
        .as_array()
        .unwrap()
        .iter()
        .map(|check| (text(&check["Name"]), text(&check["Status"])))
        .collect();
    checks.sort();
    checks
}

fn sessions(agent: &Agent) -> usize {
    let all = agent.request("GET", "/v1/session/list", b"").json();
    all.as_array().unwrap().len()
}

#[test]
fn runs_as_a_daemon_and_cleans_up() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    agent.request_ok("PUT", "/v1/kv/color", b"blue");
    let snapshot_agent =
        SnapshotAgent::start(&agent, dir.path(), "snapshot-agent", &["-local-path=kept"]);
    snapshot_agent.wait_for_log("[INFO] Saved snapshot ");
    let kept = dir.path().join("kept");
    let [name] = &snapshots(&kept)[..] else {
        panic!("{:?}", snapshots(&kept));
    };
    let id = name
        .strip_prefix("consul-")
        .and_then(|name| name.strip_suffix(".snap"))
        .unwrap()
        .to_owned();

    // The output is that of Consul 0.7.1.
    let log = snapshot_agent.log();
    let banner = "==> Consul snapshot agent running!\n\
        \x20            Version: v1.8.0\n\
        \x20         Datacenter: (default)\n\
        \x20           Interval: \"1h0m0s\"\n\
        \x20             Retain: 30\n\
        \x20              Stale: false\n\
        \x20               Mode: Daemon\n\
        \x20            Service: \"consul-snapshot\"\n\
        \x20   Deregister After: \"72h0m0s\"\n\
        \x20           Lock Key: \"consul-snapshot/lock\"\n\
        \x20       Max Failures: 3\n\
        \x20   Snapshot Storage: Local -> Path: \"kept\"\n\
        \n\
        ==> Log data will now stream in as it occurs:\n\n";
    let lines = log.strip_prefix(banner).unwrap_or_else(|| panic!("{log}"));
    let texts: Vec<&str> = lines
        .lines()
        .map(|line| {
            let (indent, rest) = line.split_at(4);
            assert_eq!((indent, rest.as_bytes()[4]), ("    ", b'/'), "{line}");
            &rest[20..]
        })
        .collect();
    let saved = format!("[INFO] Saved snapshot {id}");
    let expected = [
        "[INFO] Snapshot agent running",
        "[INFO] Waiting to obtain leadership...",
        "[INFO] Obtained leadership",
        &saved,
    ];
    let known: Vec<&&str> = texts.iter().filter(|text| expected.contains(text)).collect();
    assert_eq!(known, expected.iter().collect::<Vec<_>>(), "{log}");

    // Its service, checks and lock.
    let all = [
        "Consul Snapshot Agent Alive",
        "Consul Snapshot Agent Saving Snapshots",
        "Consul Snapshot Agent Verified Restore",
    ];
    wait_for("three checks that pass", || {
        checks(&agent, "consul-snapshot") == all.map(|name| (name.to_owned(), "passing".to_owned()))
    });
    let lock = agent.request("GET", "/v1/kv/consul-snapshot/lock", b"").json();
    assert!(lock[0]["Session"].is_string(), "{lock}");

    snapshot_agent.signal(Signal::TERM);
    let (status, log) = snapshot_agent.wait_for_exit();
    assert_eq!(status, Some(0), "{log}");
    assert!(log.contains("==> Caught signal: terminated"), "{log}");
    assert_eq!(services(&agent, "consul-snapshot"), 0);
    assert_eq!(sessions(&agent), 0);
    let lock = agent.request("GET", "/v1/kv/consul-snapshot/lock", b"");
    assert!(lock.status == 404 || lock.json()[0]["Session"] == json!(null), "{}", lock.text());
    assert_eq!(snapshots(&kept).len(), 1);
}

#[test]
fn one_shot_mode_saves_one_snapshot_and_rotates() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    let args = ["-interval=0", "-retain=2", "-local-path=kept"];
    let mut names = Vec::new();
    for round in 0..3 {
        let name = format!("round-{round}");
        let snapshot_agent = SnapshotAgent::start(&agent, dir.path(), &name, &args);
        let (status, log) = snapshot_agent.wait_for_exit();
        assert_eq!(status, Some(0), "{log}");
        assert!(log.contains("               Mode: One-shot\n"), "{log}");
        assert!(!log.contains("leadership"), "{log}");
        assert_eq!(sessions(&agent), 0);
        assert_eq!(services(&agent, "consul-snapshot"), 0);
        names.push(snapshots(&dir.path().join("kept")).pop().unwrap());
    }
    assert_eq!(snapshots(&dir.path().join("kept")), names[1..]);
    // The snapshot can be restored.
    let saved = std::fs::read(dir.path().join("kept").join(&names[2])).unwrap();
    agent.request_ok("PUT", "/v1/snapshot", &saved);

    // Without an agent it fails.
    agent.signal(Signal::TERM);
    let address = agent.address;
    agent.wait_for_exit();
    let output = crate::process::program()
        .args(["snapshot", "agent", &format!("-http-addr={address}")])
        .args(args)
        .current_dir(dir.path())
        .output()
        .unwrap();
    let out = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{out}");
    assert!(out.contains("[ERR]") && out.contains("connection refused"), "{out}");
}

#[test]
fn destinations_have_their_own_retention() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    let text = r#"{"snapshot_agent": {
        "snapshot": {"interval": "0", "encrypt_to": ["age13zkp9lppt3c53kcdv6nk5w24re9cu3d7c2ps353sefk9t9g70fvse2svtf"]},
        "backup_destinations": {"local_storage": [{"path": "many"}, {"path": "few", "retain": 1}]}}}"#;
    std::fs::create_dir(dir.path().join("conf.d")).unwrap();
    std::fs::write(dir.path().join("conf.d/snapshot-agent.json"), text).unwrap();
    let files_in = |directory: &str| {
        let entries = std::fs::read_dir(dir.path().join(directory)).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = names.filter(|name| !name.ends_with(".json")).collect();
        names.sort();
        names
    };
    for round in 0..3 {
        let name = format!("round-{round}");
        let snapshot_agent =
            SnapshotAgent::start(&agent, dir.path(), &name, &["-config-dir=conf.d"]);
        let (status, log) = snapshot_agent.wait_for_exit();
        assert_eq!(status, Some(0), "{log}");
        for line in [
            "       Encrypted To: 1 recipient\n",
            "   Snapshot Storage: Local -> Path: \"many\"\n",
            "   Snapshot Storage: Local -> Path: \"few\"\n",
            "       Retain There: 1\n",
        ] {
            assert!(log.contains(line), "{log}");
        }
    }
    let (many, few) = (files_in("many"), files_in("few"));
    assert_eq!((many.len(), &few[..]), (3, &many[2..]));
    assert!(many.iter().all(|name| name.ends_with(".snap.age")), "{many:?}");
}

#[test]
fn a_full_disk_leaves_no_partial_file() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    // Incompressible data.
    let mut noise = 1_u64;
    let value: Vec<u8> = std::iter::repeat_with(|| {
        noise = noise.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        noise.to_be_bytes()[0]
    })
    .take(64 << 10)
    .collect();
    agent.request_ok("PUT", "/v1/kv/noise", &value);
    // Limit files to 4 kB; with SIGXFSZ ignored, writing more is an error.
    let output = harness::command("sh")
        .args(["-c", "trap '' XFSZ; ulimit -f 8; exec \"$0\" \"$@\""])
        .arg(env!("CARGO_BIN_EXE_consul"))
        .args(["snapshot", "agent", "-interval=0", "-local-path=kept"])
        .arg(format!("-http-addr={}", agent.address))
        .current_dir(dir.path())
        .output()
        .unwrap();
    let out = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{out}");
    let lines: Vec<&str> = out.lines().filter(|line| line.contains("[ERR]")).collect();
    assert!(
        !lines.is_empty() && lines.iter().all(|line| line.contains("kept: File too large")),
        "{out}"
    );
    let left = std::fs::read_dir(dir.path().join("kept")).unwrap().count();
    assert_eq!(left, 0);
}

#[test]
fn another_instance_takes_over() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    let args = ["-local-path=kept", "-interval=2s"];
    let start = |name: &str| SnapshotAgent::start(&agent, dir.path(), name, &args);
    let first = start("first");
    first.wait_for_log("Saved snapshot");
    let others = ["second", "third"].map(start);
    for other in &others {
        other.wait_for_log("Waiting to obtain leadership...");
    }
    wait_for("three instances", || services(&agent, "consul-snapshot") == 3);
    // Followers have only the check for being alive.
    wait_for("checks of one leader and two others", || {
        let checks = checks(&agent, "consul-snapshot");
        let count = |name: &str| checks.iter().filter(|(of, _)| of == name).count();
        count("Consul Snapshot Agent Alive") == 3
            && count("Consul Snapshot Agent Saving Snapshots") == 1
    });

    // A leader that stops releases the lock.
    first.signal(Signal::INT);
    assert_eq!(first.wait_for_exit().0, Some(0));
    wait_for("a second leader", || {
        others.iter().any(|other| other.log().contains("Saved snapshot"))
    });
    let (mut leading, waiting): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|other| other.log().contains("Obtained leadership"));
    let (leader, [last]) = (leading.remove(0), &waiting[..]) else {
        panic!("both lead");
    };
    // The session of a crashed leader has to expire.
    leader.signal(Signal::KILL);
    assert_eq!(leader.wait_for_exit().0, None);
    last.wait_for_log_within("Saved snapshot", FAILOVER);
}

#[test]
fn a_reload_restarts_only_if_needed() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    let file = dir.path().join("snapshot-agent.json");
    let write = |section: &str| {
        std::fs::write(&file, format!(r#"{{"snapshot_agent": {section}}}"#)).unwrap();
    };
    write(r#"{"local_storage": {"path": "one"}, "snapshot": {"interval": "1s"}}"#);
    let args = ["-config-file", file.to_str().unwrap()];
    let snapshot_agent = SnapshotAgent::start(&agent, dir.path(), "snapshot-agent", &args);
    snapshot_agent.wait_for_log("Saved snapshot");
    snapshot_agent.signal(Signal::HUP);
    snapshot_agent.wait_for_log("[INFO] configuration reloaded; no restart needed\n");
    write(r#"{"local_storage": {"pat": "two"}}"#);
    snapshot_agent.signal(Signal::HUP);
    snapshot_agent
        .wait_for_log("snapshot_agent.local_storage.pat: unknown key; did you mean path?\n");
    write(r#"{"local_storage": {"path": "two"}, "snapshot": {"interval": "0"}}"#);
    snapshot_agent.signal(Signal::HUP);
    snapshot_agent.wait_for_log("snapshot.interval can't change to 0 at runtime\n");
    assert_eq!(snapshot_agent.log().matches("Obtained leadership").count(), 1);

    write(
        r#"{"local_storage": {"path": "two"}, "snapshot": {"interval": "1s", "service": "other"}}"#,
    );
    snapshot_agent.signal(Signal::HUP);
    snapshot_agent
        .wait_for_log("restarting the agent to apply: snapshot.service, local_storage.path\n");
    wait_for("a snapshot at the new place", || !snapshots(&dir.path().join("two")).is_empty());
    assert_eq!(services(&agent, "consul-snapshot"), 0);
    assert_eq!(services(&agent, "other"), 1);
    snapshot_agent.signal(Signal::TERM);
    let (status, log) = snapshot_agent.wait_for_exit();
    assert_eq!(status, Some(0), "{log}");
    assert_eq!(services(&agent, "other"), 0);
}

#[test]
fn reports_missing_permissions() {
    let dir = tempfile::tempdir().unwrap();
    let tokens = dir.path().join("tokens.json");
    let text = r#"{"acl_datacenter": "dc1", "acl_master_token": "root", "acl_token": "root",
        "acl_default_policy": "allow", "snapshot_agent": {"token": "root"}}"#;
    std::fs::write(&tokens, text).unwrap();
    let flag = format!("-config-file={}", tokens.display());
    let agent = Agent::start_as(dir.path(), "one", &[&flag]);
    agent.wait_for_log(
        "these settings belong to other programs or releases and are ignored: snapshot_agent",
    );
    let rules =
        br#"{"Name": "weak", "Type": "client", "Rules": "key \"\" { policy = \"write\" }"}"#;
    let weak = agent.request_ok("PUT", "/v1/acl/create?token=root", rules);
    let weak: Value = serde_json::from_slice(&weak).unwrap();
    let weak = format!("-token={}", weak["ID"].as_str().unwrap());

    let args = ["-interval=0", "-local-path=kept", &weak];
    let (status, log) = SnapshotAgent::start(&agent, dir.path(), "once", &args).wait_for_exit();
    assert_eq!(status, Some(1), "{log}");
    assert!(log.contains("[ERR]") && log.contains("Permission denied"), "{log}");
    assert_eq!(snapshots(&dir.path().join("kept")).len(), 0);

    let snapshot_agent =
        SnapshotAgent::start(&agent, dir.path(), "daemon", &["-local-path=kept", &weak]);
    snapshot_agent.wait_for_log("Permission denied");
    snapshot_agent.signal(Signal::TERM);
    let (status, log) = snapshot_agent.wait_for_exit();
    assert_eq!(status, Some(0), "{log}");
    assert_eq!(snapshots(&dir.path().join("kept")).len(), 0);

    // It accepts the configuration files of the Consul agent.
    let args = ["-interval=0", "-local-path=kept", &flag];
    let (status, log) = SnapshotAgent::start(&agent, dir.path(), "root", &args).wait_for_exit();
    assert_eq!(status, Some(0), "{log}");
}

#[test]
fn another_datacenter_requires_one_shot_mode() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    let args = ["-local-path=kept", "-datacenter=dc2"];
    // Its registration may arrive after its end, and then stays until it expires.
    let named = [&args[..], &["-service=refused"]].concat();
    let (status, log) = SnapshotAgent::start(&agent, dir.path(), "daemon", &named).wait_for_exit();
    assert_eq!(status, Some(1), "{log}");
    assert!(log.contains("[ERR]") && log.contains("dc2"), "{log}");
    let args = [&args[..], &["-interval=0"]].concat();
    let (status, log) = SnapshotAgent::start(&agent, dir.path(), "once", &args).wait_for_exit();
    assert_eq!(status, Some(1), "{log}");
    assert!(log.contains("No path to datacenter"), "{log}");
    assert_eq!(snapshots(&dir.path().join("kept")).len(), 0);
    // The agent's own datacenter can be specified.
    let own =
        SnapshotAgent::start(&agent, dir.path(), "own", &["-local-path=kept", "-datacenter=dc1"]);
    own.wait_for_log("Saved snapshot");
    assert!(own.log().contains("         Datacenter: \"dc1\"\n"));
    assert_eq!(services(&agent, "consul-snapshot"), 1);
}

#[test]
fn invalid_settings_print_one_error() {
    let cases = [
        (
            &["-local-path=/dev/null/kept"][..],
            "==> local_storage.path: cannot write to /dev/null/kept: not a directory\n",
        ),
        (
            &["-aws-s3-bucket=b"],
            "==> S3 requires a region, or the endpoint of another store; set AWS_REGION, or append ?region=NAME\n",
        ),
        (
            &["-config-file=/nonexistent.json"],
            "==> Error reading '/nonexistent.json': no such file or directory\n",
        ),
    ];
    for (args, line) in cases {
        let output = crate::process::program()
            .args(["snapshot", "agent"])
            .args(args)
            .env_remove("AWS_REGION")
            .env_remove("AWS_DEFAULT_REGION")
            .env_remove("AWS_S3_ENDPOINT")
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(1), "{args:?}");
        assert_eq!(String::from_utf8_lossy(&output.stderr), line, "{args:?}");
    }
    let output =
        crate::process::program().args(["snapshot", "agent", "-intervall=1h"]).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(
        String::from_utf8_lossy(&output.stderr),
        "flag provided but not defined: -intervall\n\
         did you mean -interval?\n\
         Usage: consul snapshot agent [options]\n\
         For more information, try 'consul snapshot agent -h'.\n"
    );
}
