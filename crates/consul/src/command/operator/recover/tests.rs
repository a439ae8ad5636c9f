use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};
use snapshots::seal::{ExposeSecret as _, Identities};

use crate::testing::consul;
use crate::testing::mock_agent::{MockAgent, MockResponse};

const COMMAND: &str = "operator recover";

/// Returns a possible plan, in which `changes` replace fields.
fn plan(changes: &Value) -> Value {
    let mut plan = json!({
        "ID": "p1",
        "Decision": "Recover from s1.",
        "Servers": [
            {"Node": "s1", "Address": "10.0.0.1:8300", "Role": "voter", "Term": 7, "Index": 42, "IsSource": true},
            {"Node": "s2", "Address": "10.0.0.2:8300", "Role": "unreachable"},
        ],
        "Stores": [{"Store": "/near", "Index": 40}, {"Store": "/far", "Error": "denied"}],
        "Warnings": ["s2 may have later writes"],
    });
    plan.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    plan
}

/// Starts a server with this plan. It answers the plan's id with `started`, and probes with `ready` in turn.
fn server(plan: Value, started: MockResponse, ready: Vec<MockResponse>) -> MockAgent {
    let probes = AtomicUsize::new(0);
    MockAgent::tcp(move |request| {
        if request.line == "GET /v1/agent/ready" {
            return ready[probes.fetch_add(1, Ordering::Relaxed).min(ready.len() - 1)].clone();
        }
        let body: Value = serde_json::from_slice(&request.body).unwrap();
        if body["Plan"] == "" { MockResponse::ok(plan.to_string()) } else { started.clone() }
    })
}

fn accepted(changes: &Value) -> MockResponse {
    MockResponse::ok(plan(changes).to_string())
}

fn ready() -> MockResponse {
    MockResponse::ok(r#"{"Ready":true}"#)
}

fn willing_server() -> MockAgent {
    server(plan(&json!({})), accepted(&json!({})), vec![ready()])
}

/// Returns the exit status, and both outputs in one text.
fn run(address: &str, flags: &str) -> (u8, String) {
    let line = format!("{COMMAND} -http-addr={address} {flags}");
    let printed = consul(&Vec::from_iter(line.split_whitespace()), b"", &[]);
    (printed.status, printed.stdout + &printed.stderr)
}

/// Returns a field of each request for a recovery.
fn sent(mock: &MockAgent, field: &str) -> Vec<String> {
    let mut values = Vec::new();
    for request in mock.requests() {
        if request.line == "PUT /v1/operator/recovery" {
            let body: Value = serde_json::from_slice(&request.body).unwrap();
            values.push(body[field].as_str().unwrap().to_owned());
        }
    }
    values
}

#[test]
fn a_dry_run_shows_how_far_each_source_is() {
    let mock = willing_server();
    let expected = "\
Server  Address        Role         Term  Index
s1      10.0.0.1:8300  voter        7     42     source
s2      10.0.0.2:8300  unreachable  -     -

Store  Index
/near  40
/far   -      denied

Recover from s1.
Examining the servers and the stores. Right after a loss, this may take a minute...
Warning: s2 may have later writes
";
    assert_eq!(run(&mock.address, "-dry-run -yes"), (0, expected.to_owned()));
    assert_eq!(sent(&mock, "Plan"), [""]);
}

#[test]
fn nothing_starts_without_consent_a_possible_plan_and_a_need() {
    for (changes, flags, status, text) in [
        (json!({}), "", 1, "to recover, add -yes"),
        (json!({"ID": ""}), "-yes", 1, "no recovery is possible now"),
        (json!({"ID": ""}), "-dry-run", 1, "no recovery is possible now"),
        (json!({"NeedsIdentity": true}), "-yes", 1, "name its file with -identity"),
        (json!({"ID": "", "HasLeader": true}), "-yes", 0, "there is nothing to recover"),
    ] {
        let mock = server(plan(&changes), accepted(&changes), vec![ready()]);
        let printed = run(&mock.address, flags);
        assert!(printed.0 == status && printed.1.contains(text), "{changes}: {printed:?}");
        assert_eq!(sent(&mock, "Plan"), [""], "{changes}");
    }
}

#[test]
fn the_wait_and_the_missing_consent_are_named_before_the_server_has_a_plan() {
    let mock = MockAgent::tcp(|_| MockResponse::status(503, "it is starting"));
    for (flags, lacks_consent) in [("", true), ("-yes", false), ("-dry-run", false)] {
        let (_, printed) = run(&mock.address, flags);
        assert!(printed.starts_with("Examining the servers"), "{flags}: {printed}");
        assert_eq!(printed.contains("without -yes"), lacks_consent, "{flags}: {printed}");
    }
}

#[test]
fn the_status_is_0_only_if_the_server_then_serves() {
    let cut_off = |response| MockResponse { truncate_to: Some(1), ..response };
    let no_leader = MockResponse::status(503, r#"{"Ready":false,"Reason":"it knows no leader"}"#);
    let loading = MockResponse::status(503, "it loads the backup\n");
    let refused = MockResponse::status(409, "another attempt runs");
    let same = || accepted(&json!({}));
    for (started, probes, wait, status, text) in [
        (same(), vec![cut_off(ready()), loading.clone(), ready()], "1m", 0, "is recovered"),
        (cut_off(same()), vec![ready()], "1m", 0, "is recovered"),
        (same(), vec![no_leader], "0s", 1, "after 0ns: it knows no leader\n"),
        (same(), vec![loading], "0s", 1, "after 0ns: it loads the backup\n"),
        (refused, vec![ready()], "1m", 1, "Error starting the recovery: another attempt runs"),
        (accepted(&json!({"ID": "p2"})), vec![ready()], "1m", 1, "the plan has changed"),
        (accepted(&json!({"HasLeader": true})), vec![ready()], "1m", 0, "nothing to recover"),
    ] {
        let mock = server(plan(&json!({})), started, probes);
        let printed = run(&mock.address, &format!("-yes -wait={wait}"));
        assert!(printed.0 == status && printed.1.contains(text), "{text}: {printed:?}");
        assert_eq!(sent(&mock, "Plan"), ["", "p1"], "{text}");
    }
}

#[test]
fn json_says_whether_the_cluster_was_recovered() {
    let mock = willing_server();
    for (flag, expected) in [("-dry-run", false), ("-yes", true)] {
        let (status, printed) = mock.run(COMMAND, &format!("-format=json {flag}"));
        let result: Value = serde_json::from_str(&printed).unwrap();
        assert_eq!((status, &result["Recovered"]), (0, &json!(expected)));
        assert_eq!(result["Plan"]["Servers"][0]["Index"], 42);
    }
}

#[test]
fn only_the_key_is_sent_and_only_in_confidence() {
    let (dir, mock, keys) =
        (tempfile::tempdir().unwrap(), willing_server(), Identities::generate());
    let file = keys.to_file(jiff::Timestamp::UNIX_EPOCH);
    let path = dir.path().join("recovery.key");
    std::fs::write(&path, format!("# a private note\n{}", file.expose_secret())).unwrap();
    let flags = format!("-yes -identity={}", path.display());

    assert_eq!(run(&mock.address, &flags).0, 0);
    let texts = sent(&mock, "Identity");
    assert_eq!(texts.len(), 2);
    for text in texts {
        assert_eq!(Identities::read(text.as_bytes()).unwrap().recipients(), keys.recipients());
        assert!(!text.contains("private note"));
    }

    // This address leads to the mock too, but is no loopback address.
    let (status, printed) = run(&mock.address.replace("127.0.0.1", "0.0.0.0"), &flags);
    assert!(status == 1 && printed.contains("sent only to a loopback address"), "{printed}");
    assert!(mock.requests().is_empty());
}

#[test]
fn an_acknowledgement_names_what_it_covers() {
    let recovery = json!([{"Time": "2023-11-14T22:13:20Z", "Node": "s1", "Source": "/near"}]);
    for (body, expected) in [
        (recovery, "Acknowledged: at 2023-11-14T22:13:20Z, s1 recovered the cluster from /near\n"),
        (json!([]), "There is no recovery to acknowledge.\n"),
    ] {
        let mock = MockAgent::tcp(move |_| MockResponse::ok(body.to_string()));
        assert_eq!(mock.run(COMMAND, "-acknowledge"), (0, expected.to_owned()));
        assert_eq!(mock.request_lines(), ["PUT /v1/operator/recovery/acknowledge"]);
    }
}

#[test]
fn flags_of_different_forms_are_refused() {
    let mock = willing_server();
    for (flags, text) in [
        ("-data-dir=/nonexistent -dry-run s1", "exclude -dry-run"),
        ("-acknowledge -dry-run", "exclude -dry-run"),
        ("-acknowledge -data-dir=/nonexistent", "excludes -data-dir"),
        ("-yes s1", "need -data-dir"),
        ("-yes -wait=-1s", "negative"),
    ] {
        let (status, printed) = mock.run(COMMAND, flags);
        assert!(status == 1 && printed.contains(text), "{flags}: {printed}");
    }
    assert!(mock.requests().is_empty());
}
