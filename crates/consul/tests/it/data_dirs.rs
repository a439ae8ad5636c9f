//! Data directories with which a server must refuse to start, without changing anything in them, and those that it can't write.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::{Agent, TIMEOUT};

/// Unpacks the data directory of a single server of a release with format 1 (`fixtures/data`).
fn released(dir: &Path) -> PathBuf {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fixtures/data/format-1.tar.gz");
    let unpacked =
        Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(dir).arg("single").status();
    assert!(unpacked.unwrap().success());
    let data = dir.join("data");
    fs::rename(dir.join("single"), &data).unwrap();
    data.join("raft")
}

/// Starts a server that fails, and returns its error message.
fn refusal(dir: &Path) -> String {
    let (status, log) = Agent::start_failing(dir);
    assert_eq!(status, Some(1), "{log}");
    let line = log.lines().find(|line| line.contains("Error starting agent"));
    line.unwrap_or_else(|| panic!("no error:\n{log}")).to_owned()
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    let mut names: Vec<String> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort_unstable();
    names
}

#[test]
fn refuses_a_data_directory_of_the_original() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    fs::create_dir_all(data.join("raft/snapshots")).unwrap();
    fs::create_dir_all(data.join("serf")).unwrap();
    fs::write(data.join("raft/raft.db"), [0; 4096]).unwrap();
    fs::write(data.join("serf/local.snapshot"), "alive: n1 127.0.0.1:8301\n").unwrap();
    let error = refusal(dir.path());
    for part in ["raft/raft.db", "consul snapshot save", "consul snapshot restore"] {
        assert!(error.contains(part), "{error}");
    }
    assert_eq!(names(&data), ["raft", "serf"]);
    assert_eq!(names(&data.join("raft")), ["raft.db", "snapshots"]);
    assert_eq!(names(&data.join("serf")), ["local.snapshot"]);
}

#[test]
fn warns_about_old_files_of_the_original() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    agent.request_ok("PUT", "/v1/kv/precious", b"yes");
    agent.kill();
    let theirs = dir.path().join("data/raft/raft.db");
    fs::write(&theirs, [0; 4096]).unwrap();
    let agent = Agent::start(dir.path());
    assert_eq!(agent.request_ok("GET", "/v1/kv/precious?raw", b""), b"yes");
    let warned = |line: &str| line.contains("WARNING") && line.contains("raft/raft.db");
    assert!(agent.log().lines().any(warned), "{}", agent.log());
}

#[test]
fn refuses_files_of_a_later_release() {
    let dir = tempfile::tempdir().unwrap();
    let raft = released(dir.path());
    for name in names(&raft) {
        let path = raft.join(&name);
        let good = fs::read(&path).unwrap();
        if good.is_empty() {
            assert_eq!(name, "lock");
            continue;
        }
        let mut later = good.clone();
        assert_eq!(later[7], b'1', "{name}");
        later[7] = b'9';
        fs::write(&path, &later).unwrap();
        let error = refusal(dir.path());
        let expected = format!("raft/{name} has format 9, and this release knows format ");
        assert!(error.contains(&expected), "{error}");
        assert!(error.contains("start that release again"), "{error}");
        assert_eq!(fs::read(&path).unwrap(), later, "{name} was changed");
        fs::write(&path, &good).unwrap();
    }
}

#[test]
fn refuses_to_start_without_the_latest_log_file() {
    let dir = tempfile::tempdir().unwrap();
    let raft = released(dir.path());
    let newest = raft.join("log-0000000000000002");
    let aside = dir.path().join("aside");
    let refuses = || {
        fs::rename(&newest, &aside).unwrap();
        let error = refusal(dir.path());
        assert!(error.contains("raft/log-0000000000000002 is missing"), "{error}");
        assert!(error.contains("consul setup restore") && !error.contains("empty"), "{error}");
        fs::rename(&aside, &newest).unwrap();
    };
    // That release wrote no manifest of log files, but the checkpoint refers to this one.
    refuses();
    let agent = Agent::start(dir.path());
    agent.request_ok("PUT", "/v1/kv/precious", b"yes");
    agent.kill();
    assert!(raft.join("manifest").is_file());
    refuses();
    let agent = Agent::start(dir.path());
    assert_eq!(agent.request_ok("GET", "/v1/kv/precious?raw", b""), b"yes");
}

/// Asserts that an agent has failed, and that its last line has the path and the cause.
fn assert_write_failure(dir: &Path, (status, log): (Option<i32>, String)) {
    assert_eq!(status, Some(1), "{log}");
    let last = log.lines().next_back().unwrap_or_default();
    assert!(last.contains(&dir.join("data/raft").display().to_string()), "{log}");
    assert!(last.contains("File too large"), "{log}");
}

#[test]
fn the_last_line_names_a_directory_that_is_full_at_the_start() {
    let dir = tempfile::tempdir().unwrap();
    // 8 KiB are enough for the agent's output, but not for a file of the Raft log.
    assert_write_failure(dir.path(), Agent::start_failing_with_size_limit(dir.path(), 16));
}

#[test]
fn the_last_line_names_a_directory_that_becomes_full() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start_with_size_limit(dir.path(), 2048);
    let mut client = agent.client();
    let value = vec![0_u8; 400_000];
    let has_failed = (0..8).any(|number| {
        let response = client.request("PUT", &format!("/v1/kv/{number}"), &value, TIMEOUT);
        !response.is_ok_and(|response| response.status == 200)
    });
    assert!(has_failed, "{}", agent.log());
    drop(client);
    assert_write_failure(dir.path(), agent.wait_for_exit());
}
