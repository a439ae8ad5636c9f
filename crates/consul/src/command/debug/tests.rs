use std::time::Duration;

use super::capture;
use super::profile::Profile;
use super::scrub::Scrubber;
use super::stacks::Stacks;
use crate::testing::mock_agent::{MockAgent, MockResponse};

#[test]
fn the_profile_sums_increases_across_a_restart() {
    let (mut profile, mut now) = (Profile::default(), tokio::time::Instant::now());
    for total in [10, 13, 2] {
        let mut text =
            format!("# HELP c c.runtime.cpu_ms\n# TYPE c counter\nc{{thread=\"disk\"}} {total}0\n");
        for (name, ms) in
            [("http.GET", 1), ("fsm.kvs", 2), ("raft.commitTime", 3), ("serf.msgs.sent", 4)]
        {
            text += &format!("# HELP m c.{name}\nm_sum {}\nm_count {total}\n", total * ms);
        }
        now += Duration::from_secs(10);
        profile.add(now, &text);
    }
    let report = profile.report().unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
    for expected in ["over 20.0 s", "CPU ms disk 50 Wall", "ms c.http.GET 5.0 5 1.000 Wall"] {
        assert!(report.contains(expected), "{expected}: {report}");
    }
    assert!(
        report.ends_with("ms c.raft.commitTime 15.0 5 3.000 c.fsm.kvs 10.0 5 2.000"),
        "{report}"
    );
}

#[test]
fn log_lines_lose_their_secrets() {
    let mut scrubber = Scrubber::new("hunter2".to_owned());
    for (line, expected) in [
        ("token hunter2\n", "token <hidden>\n"),
        ("Get https://a:b@host:1/c?d=e failed\n", "Get https://host:1 failed\n"),
        ("ä-0e4c0b04-7d5c-4a5f-9a4d-4a1a4f5b3e11-ä\n", "ä-<uuid-1>-ä\n"),
        ("0E4C0B04-7D5C-4A5F-9A4D-4A1A4F5B3E11\n", "<uuid-1>\n"),
        ("request for {a=b.web.service.consul.}\n", "request for {a=<hidden>\n"),
        ("whole\ntoken hunt", "whole\n"),
    ] {
        assert_eq!(scrubber.log(line), expected);
    }
}

#[test]
fn failures_leave_no_file_and_replace_none() {
    let mock = MockAgent::tcp(|_| MockResponse::status(500, "no"));
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("old.tar.gz"), "old").unwrap();
    for (arguments, expected) in [
        ("new", "Nothing was captured"),
        ("old", "the file exists"),
        ("new -interval=0s", "-interval must be positive"),
        ("new -duration=24h", "raise -interval"),
        ("new -capture=heap", "Unknown part \"heap\""),
        ("new -archive=false", "Nothing was captured"),
    ] {
        let (status, output) =
            mock.run("debug", &format!("-output={}/{arguments}", dir.path().display()));
        assert!(status == 1 && output.contains(expected), "{arguments}: {output}");
        assert_eq!(dir.path().read_dir().unwrap().count(), 1);
    }
}

#[test]
fn stacks_are_summed_and_ranked() {
    let mut stacks = Stacks::default();
    stacks.add("dns 1000\nhttp;GET /v1/kv/ 500\n");
    stacks.add("http;GET /v1/kv/ 2500\n");
    assert_eq!(stacks.folded(), "dns 1000\nhttp;GET /v1/kv/ 3000\n");
    let report = stacks.report().unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(report.ends_with("http;GET /v1/kv/ 3.0 75.0 % dns 1.0 25.0 %"), "{report}");
}

#[tokio::test]
async fn the_snapshot_of_a_silent_agent_times_out() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = client::Address::Http(listener.local_addr().unwrap().to_string());
    let client = client::Client::new(client::Config { address, ..Default::default() }).unwrap();
    let agent = async {
        let (stream, _) = listener.accept().await.unwrap();
        stream.readable().await.unwrap();
        tokio::time::pause();
        stream
    };
    let (state, _stream) = tokio::join!(capture::redacted_state(&client), agent);
    assert_eq!(state.unwrap_err().to_string(), "no response within 15s");
}

#[test]
fn an_archive_in_a_directory_gets_the_default_name() {
    let mock = MockAgent::tcp(|_| MockResponse::status(200, "{}"));
    let dir = tempfile::tempdir().unwrap();
    let arguments = format!("-capture=host -output={}/", dir.path().display());
    let (status, output) = mock.run("debug", &arguments);
    assert_eq!(status, 0, "{output}");
    let name = dir.path().read_dir().unwrap().next().unwrap().unwrap().file_name();
    assert!(name.to_string_lossy().starts_with("consul-debug-2"), "{name:?}");
}

#[test]
fn without_an_archive_the_files_are_in_a_directory() {
    let mock = MockAgent::tcp(|_| MockResponse::status(200, "[]"));
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().join("d");
    let arguments = format!("-archive=false -capture=cluster -output={}", target.display());
    let (status, output) = mock.run("debug", &arguments);
    assert_eq!(status, 0, "{output}");
    assert_eq!(std::fs::read_to_string(target.join("members.json")).unwrap(), "[]");
    assert!(target.join("index.json").exists() && dir.path().read_dir().unwrap().count() == 1);
}
