use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};

use crate::testing::mock_agent::{MockAgent, MockResponse};
use crate::testing::{Output, consul};

fn ok(body: &Value) -> MockResponse {
    let headers = &[("X-Consul-Index", "7"), ("X-Consul-Knownleader", "true")];
    MockResponse { headers, ..MockResponse::ok(body.to_string()) }
}

fn run(mock: &MockAgent, arguments: &str) -> Output {
    let line = format!("health -http-addr={} {arguments}", mock.address);
    consul(&Vec::from_iter(line.split_whitespace()), b"", &[])
}

fn check(node: &str, status: &str) -> Value {
    json!({"Node": node, "CheckID": "up", "Status": status, "Output": "no\nroute\u{1b}[2J"})
}

/// Returns an instance with one check for each of these statuses, on the nodes `n0`, `n1` and so on.
fn instances(statuses: &str) -> Value {
    let instance = |(number, status): (usize, &str)| {
        let node = format!("n{number}");
        json!({
            "Node": {"Node": node, "Address": "10.0.0.1"},
            "Service": {"ID": "web", "Port": 80},
            "Checks": [check(&node, status), {"CheckID": "serfHealth", "Status": "passing"}],
        })
    };
    statuses.split_whitespace().enumerate().map(instance).collect()
}

fn service(name: &str, passing: u64, critical: u64) -> Value {
    json!({
        "Name": name,
        "InstanceCount": passing + critical,
        "InstancesHealthy": passing,
        "InstancesPassing": passing,
        "InstancesWarning": 0,
        "InstancesCritical": critical,
        "FailingCheck": (critical > 0).then(|| check("n0", "critical")),
    })
}

#[test]
fn the_status_says_whether_enough_instances_are_healthy() {
    for (body, arguments, expected) in [
        (instances("passing critical"), "web", 0),
        (instances("warning"), "web", 0),
        (instances("critical"), "web", 2),
        (instances("unheard-of"), "web", 2),
        (instances(""), "web", 2),
        (instances("passing critical"), "-min=2 web", 2),
        (instances("passing warning"), "-min=2 web", 0),
        (instances("critical"), "-wait=1ms web", 2),
        (json!([service("db", 1, 0), service("web", 1, 1)]), "", 0),
        (json!([service("db", 0, 1), service("web", 2, 0)]), "", 2),
        (json!([service("db", 1, 0), service("web", 2, 0)]), "-min=2", 2),
        (json!([]), "", 2),
        (json!([]), "-min=0", 1),
        (json!([]), "-wait=-1s", 1),
        (json!([]), "web db", 1),
    ] {
        let mock = MockAgent::tcp(move |request| {
            if request.line.contains("/unattended") { ok(&json!([])) } else { ok(&body) }
        });
        for format in ["pretty", "json"] {
            let printed = run(&mock, &format!("-format={format} {arguments}"));
            assert_eq!(printed.status, expected, "{arguments}: {printed:?}");
            assert_eq!(printed.stderr.is_empty(), expected == 0, "{arguments}: {printed:?}");
        }
    }
}

#[test]
fn an_empty_name_does_not_stand_for_all_services() {
    let mock = MockAgent::tcp(|_| ok(&json!([service("db", 1, 0)])));
    assert_eq!(consul(&["health", "-http-addr", &mock.address, ""], b"", &[]).status, 1);
}

#[test]
fn failing_instances_come_first_with_their_output_and_time() {
    let mock = MockAgent::tcp(|request| {
        if request.line.contains("/v1/health/") {
            return ok(&instances("passing warning critical"));
        }
        // The check of n1 has changed since the first read, so this time is not that of its warning.
        let mut checks = [check("n1", "critical"), check("n2", "critical")];
        for check in &mut checks {
            check["StatusSince"] = json!({"Time": "2027-01-12T09:14:03Z", "Exact": true});
        }
        ok(&json!([{"Checks": checks}]))
    });
    let expected = r"Node  ID   Address      Status    Since                 Failing check
n2    web  10.0.0.1:80  critical  2027-01-12T09:14:03Z  up: no route\x1b[2J
n1    web  10.0.0.1:80  warning   unknown               up: no route\x1b[2J
n0    web  10.0.0.1:80  passing
";
    assert_eq!(run(&mock, "web").stdout, expected);
    let printed: Value = serde_json::from_str(&run(&mock, "-format=json web").stdout).unwrap();
    assert_eq!(printed[0]["FailingChecks"][0]["Output"], "no\nroute\u{1b}[2J");
}

#[test]
fn waiting_outlasts_an_outage_and_blocks_on_the_index() {
    let count = AtomicUsize::new(0);
    let mock = MockAgent::tcp(move |_| match count.fetch_add(1, Ordering::Relaxed) {
        0 => MockResponse::status(500, "No cluster leader"),
        1 => ok(&instances("passing")),
        _ => ok(&instances("passing passing")),
    });
    assert_eq!(run(&mock, "-wait=1h -min=2 web").status, 0);
    let path = "GET /v1/health/service/web";
    assert_eq!(mock.request_lines(), [path, path, &format!("{path}?index=7&wait=10000ms")]);

    let denying = MockAgent::tcp(|_| MockResponse::status(403, "ACL not found"));
    let printed = run(&denying, "-wait=1h web");
    assert!(
        printed.status == 1 && printed.stderr.contains("expired or been deleted"),
        "{printed:?}"
    );
}

#[test]
fn an_agent_of_hashicorp_has_no_list_of_all_services() {
    let printed = run(&MockAgent::tcp(|_| MockResponse::status(404, "")), "");
    assert!(
        printed.status == 1 && printed.text().contains("lacks /v1/health/services"),
        "{printed:?}"
    );
}

#[test]
fn checks_that_no_agent_runs_are_named() {
    let kinds =
        json!([{"Reason": "no_runner", "Count": 1, "Checks": [{"Node": "n0", "CheckID": "up"}]}]);
    for (response, expected) in [
        (ok(&kinds), "Warning: no agent runs up on n0, so the true status is unknown"),
        (MockResponse::status(500, "No cluster leader"), "Whether an agent runs"),
        (MockResponse::status(501, "s2 is older"), ""),
        (MockResponse::status(404, ""), ""),
    ] {
        let mock = MockAgent::tcp(move |request| match request.line.as_str() {
            "GET /v1/health/services" => ok(&json!([service("db", 1, 0)])),
            "GET /v1/health/service/db" => {
                let mut external = instances("passing");
                external[0]["Checks"] = json!([check("n0", "passing")]);
                ok(&external)
            }
            _ => response.clone(),
        });
        for arguments in ["", "db"] {
            let Output { status, stderr, .. } = run(&mock, arguments);
            assert!(status == 0 && stderr.starts_with(expected), "{stderr}");
            assert_eq!(stderr.is_empty(), expected.is_empty(), "{stderr}");
        }
    }
}

#[test]
fn a_read_that_is_held_beyond_the_wait_names_the_missing_leader() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    // A `MockAgent` cannot hold one request while it responds to another.
    let agent = std::thread::spawn(move || {
        let connections = [(); 2].map(|()| listener.accept().unwrap().0);
        for mut stream in &connections {
            let mut line = String::new();
            BufReader::new(stream).read_line(&mut line).unwrap();
            if line.contains("/v1/status/leader") {
                stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n\"\"").unwrap();
            }
        }
        connections
    });
    let printed = consul(&["health", "-http-addr", &address, "-wait=1ms", "web"], b"", &[]);
    assert!(printed.status == 1 && printed.stderr.contains("No cluster leader"), "{printed:?}");
    agent.join().unwrap();
}
