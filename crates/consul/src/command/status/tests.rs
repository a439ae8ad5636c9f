use serde_json::{Value, json};

use crate::testing::mock_agent::{MockAgent, MockResponse};
use crate::testing::{Output, consul};

fn member(name: &str, role: &str, status: u8) -> Value {
    let tags = json!({"role": role, "build": "1.8.0:", "release": "0.7.0"});
    json!({"Name": name, "Status": status, "Tags": tags})
}

fn service(name: &str, healthy: u64) -> Value {
    json!({
        "Name": name,
        "InstanceCount": 2,
        "InstancesHealthy": healthy,
        "InstancesPassing": healthy,
        "InstancesWarning": 0,
        "InstancesCritical": 2 - healthy,
        "FailingCheck": (healthy < 2).then(|| json!({"Node": "n1", "CheckID": "up", "Output": "refused"})),
    })
}

fn capacity(state: &str, percent: u64) -> Value {
    let limit = json!({"Bytes": 100 << 20});
    json!({"State": state, "Percent": percent, "UsedBytes": percent << 20, "Limit": limit})
}

/// Runs the command against a sound cluster, in which `changes` replace responses by path. `null` denies the request, and a
/// number fails it with that status.
fn run(changes: &Value, format: &str) -> Output {
    let mut responses = json!({
        "/v1/status/leader": "10.0.0.1:8300",
        "/v1/operator/autopilot/state": {
            "FailureTolerance": 1,
            "Leader": "a",
            "Voters": ["a", "b", "c"],
            "Servers": {"a": {"Name": "s1", "Healthy": true}},
        },
        "/v1/agent/members": [member("s1", "consul", 1), member("n1", "node", 1), member("gone", "node", 3)],
        "/v1/operator/backup": {"State": "ok"},
        "/v1/health/services": [service("web", 2)],
        "/v1/health/unattended": [],
        "/v1/operator/capacity": capacity("ok", 3),
        "/v1/agent/doctor": [{"Severity": "info", "Check": "disk", "Message": "free", "Remedy": ""}],
    });
    responses.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    let mock = MockAgent::tcp(move |request| {
        let headers = &[("X-Consul-Knownleader", "true")];
        match &responses[request.line.trim_start_matches("GET ")] {
            Value::Null => MockResponse::status(403, "Permission denied"),
            Value::Number(code) => {
                MockResponse::status(code.to_string().parse().unwrap(), "failed")
            }
            body => MockResponse { headers, ..MockResponse::ok(body.to_string()) },
        }
    });
    consul(&["status", "-http-addr", &mock.address, "-format", format], b"", &[])
}

#[test]
fn a_sound_cluster_takes_eight_lines() {
    let expected = "\
Leader:             s1 (10.0.0.1:8300)
Failure tolerance:  1 (voters: 3)
Releases:           0.7.0 (servers: 1, clients: 1)
Backup:             ok
Services:           1 (0 down, 0 degraded)
Capacity:           3 % used (3.0 MiB of 100.0 MiB)

No problem was found.
";
    assert_eq!(run(&json!({}), "pretty").outcome(), (0, expected.to_owned()));
}

#[test]
fn what_is_broken_or_unknown_is_named() {
    let old = json!({"Name": "s2", "Status": 1, "Tags": {"role": "consul", "build": "1.7.3:ab"}});
    let store = json!({"Location": "s3://b", "Problems": ["denied"]});
    let finding = json!({"Severity": "critical", "Check": "disk", "Message": "full", "Remedy": ""});
    let unchecked = |check: &str| json!([{"Severity": "unchecked", "Check": check, "Message": "disks", "Remedy": "Ask"}]);
    for (path, body, status, expected) in [
        (
            "health/services",
            json!([service("db", 0)]),
            2,
            "CRITICAL  health: db has 0/2 healthy; up on n1 since unknown: refused",
        ),
        ("health/services", json!([service("web", 1)]), 0, "WARNING   health: web has 1/2"),
        ("health/services", json!([]), 1, "UNCHECKED services: the token may read no service"),
        (
            "agent/members",
            json!([{"Name": "c2", "Status": 1, "Tags": {"role": "node", "release": "0.5"}}]),
            2,
            "CRITICAL  agents: c2 runs a release before 0.7.0",
        ),
        ("agent/members", json!([member("n\n2", "node", 4)]), 0, r"agents: failed: n\n2"),
        (
            "agent/members",
            json!([old, member("s1", "consul", 1)]),
            0,
            "as Consul 1.7.3 (servers: 1",
        ),
        (
            "operator/backup",
            json!({"State": "failing", "Destinations": [store]}),
            2,
            "s3://b: denied",
        ),
        (
            "agent/members",
            json!([member("s1", "consul", 4), member("n1", "node", 1)]),
            0,
            "0.7.0 (servers: 1 failed, clients: 1)",
        ),
        ("operator/backup", Value::Null, 1, "Backup:             unknown"),
        (
            "operator/autopilot/state",
            json!({"Servers": {"c": {"Name": "s3"}}}),
            0,
            "not healthy: s3",
        ),
        ("operator/autopilot/state", Value::Null, 1, "Failure tolerance:  unknown"),
        ("agent/doctor", json!([finding]), 2, "CRITICAL  disk: full"),
        (
            "health/unattended",
            json!([{"Reason": "no_runner", "Count": 3, "Checks": [{"Node": "x", "CheckID": "up"}]}]),
            1,
            "UNCHECKED health: no agent runs up on x and 2 more, so the true status is unknown",
        ),
        ("health/unattended", Value::Null, 1, "UNCHECKED external checks: "),
        (
            "agent/doctor",
            unchecked("server"),
            1,
            "these checks could not examine everything: server. See",
        ),
        ("agent/doctor", unchecked("scope"), 0, "No problem was found.\nNote: disks. Ask."),
        ("operator/capacity", capacity("warning", 70), 0, "WARNING   capacity: 70 % used"),
        ("operator/capacity", capacity("critical", 75), 2, "CRITICAL  capacity: 75 % used"),
        ("operator/capacity", json!({"State": "unknown"}), 0, "Capacity:           unknown ("),
        ("operator/capacity", Value::Null, 0, "Capacity:           unknown\n"),
        ("operator/capacity", json!(404), 0, "Note: the capacity is unknown: the agent is older."),
        ("operator/capacity", json!(501), 0, "Note: the capacity is unknown: a server is older."),
        ("operator/capacity", json!("garbled"), 1, "UNCHECKED capacity: "),
        ("agent/doctor", Value::Null, 1, "UNCHECKED doctor: Permission denied\n"),
    ] {
        let changes = json!({format!("/v1/{path}"): body});
        let printed = run(&changes, "pretty");
        assert!(printed.status == status && printed.stdout.contains(expected), "{printed:?}");
        let printed = run(&changes, "json");
        let report: Value = serde_json::from_str(&printed.stdout).unwrap();
        assert_eq!((printed.status, &report["Complete"]), (status, &json!(status != 1)));
    }
}

#[test]
fn many_problems_fit_on_a_screen_and_are_all_in_the_json() {
    let services = Vec::from_iter((0..100).map(|number| service(&format!("s{number}"), 0)));
    let changes = json!({"/v1/health/services": services});
    let screen = run(&changes, "pretty").stdout;
    assert!(screen.lines().count() == 12 && screen.contains("and 96 more"), "{screen}");
    let report: Value = serde_json::from_str(&run(&changes, "json").stdout).unwrap();
    assert_eq!(report["Problems"].as_array().unwrap().len(), 100);
}

#[test]
fn a_full_cluster_is_reported_once_in_the_words_of_the_doctor() {
    let found =
        json!({"Severity": "critical", "Check": "capacity", "Message": "app/", "Remedy": ""});
    let changes =
        json!({"/v1/operator/capacity": capacity("critical", 80), "/v1/agent/doctor": [found]});
    let screen = run(&changes, "pretty").stdout;
    assert!(screen.ends_with("of 100.0 MiB)\n\nCRITICAL  capacity: app/\n"), "{screen}");
}

#[test]
fn a_server_that_waits_for_a_cluster_says_why() {
    let mock = MockAgent::tcp(|_| MockResponse::status(503, "2 of 3 servers have met\n"));
    for command in ["status", "doctor"] {
        let (status, printed) = mock.run(command, "");
        let line = "CRITICAL  agent: it serves no requests: 2 of 3 servers have met\n";
        assert!(status == 2 && printed.ends_with(line), "{command}: {status} {printed}");
    }
}

#[test]
fn a_token_that_no_server_resolves_is_named_as_the_cause_of_a_short_report() {
    let changes =
        json!({"/v1/status/leader": 500, "/v1/agent/members": [], "/v1/agent/doctor": null});
    let printed = run(&changes, "pretty");
    let expected = "\nUNCHECKED doctor: what this agent knows by itself is not shown: Permission denied. \
                    Use the token in acl.tokens.agent_recovery";
    assert!(printed.status == 2 && printed.stdout.contains(expected), "{printed:?}");
}

#[test]
fn a_server_without_a_leader_shows_why_it_does_not_recover() {
    let found = json!({"Severity": "critical", "Check": "recovery", "Message": "on s1: no store", "Remedy": ""});
    let changes = json!({
        "/v1/status/leader": "",
        "/v1/operator/autopilot/state": 500,
        "/v1/operator/backup": 500,
        "/v1/health/services": 500,
        "/v1/agent/doctor": [found],
    });
    let printed = run(&changes, "pretty");
    assert_eq!(printed.status, 2);
    for line in
        ["CRITICAL  leader: this agent knows no leader", "CRITICAL  recovery: on s1: no store"]
    {
        assert!(printed.stdout.contains(line), "{printed:?}");
    }
}

#[test]
fn a_missing_leader_is_reported_once_with_its_effects() {
    let finding = |severity: &str, check: &str, message: &str| json!({"Severity": severity, "Check": check, "Message": message, "Remedy": "Act"});
    let expected = "

CRITICAL  leader: no leader: 1 of 3 voters can vote. Act.
    s2 does not respond
    s3 does not respond
    Meanwhile writes fail, and so do reads that don't accept stale data, unless the setting `offline` covers them.
    DNS has only stale answers, which may name failed instances.
    The state of services, backup and capacity is unknown.
WARNING   agents: failed: n1
WARNING   disk: s1 has little room. Act.
";
    // A server knows no leader or remembers a dead one, and a client agent reaches no server.
    for leader in [json!(""), json!("10.0.0.2:8300"), json!(500)] {
        let changes = json!({
            "/v1/status/leader": leader,
            "/v1/operator/autopilot/state": 500,
            "/v1/operator/backup": 500,
            "/v1/operator/capacity": 500,
            "/v1/health/services": 500,
            "/v1/agent/members": [member("s1", "consul", 1), member("s2", "consul", 4), member("n1", "node", 4)],
            "/v1/agent/doctor": [
                finding("critical", "leader", "no leader: 1 of 3 voters can vote"),
                finding("warning", "server", "s2 does not respond"),
                finding("warning", "server", "s3 does not respond"),
                finding("warning", "disk", "s1 has little room"),
                finding("unchecked", "state", "timed out"),
                finding("unchecked", "lane", "timed out"),
            ],
        });
        let printed = run(&changes, "pretty");
        assert!(printed.status == 2 && printed.stdout.ends_with(expected), "{printed:?}");
        let report: Value = serde_json::from_str(&run(&changes, "json").stdout).unwrap();
        assert_eq!(report["Complete"], false);
    }
}
