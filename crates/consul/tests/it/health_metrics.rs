//! `/v1/health/metrics`, compared with the series of `consul_exporter` for the same cluster.
//!
//! `health_metrics.txt` has the series of its release 0.13.0. With the path of that program in `CONSUL_EXPORTER`, the
//! test also runs it against the agent and checks the recording; `UPDATE_SCRIPTS=1` then rewrites the file.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::json;

use crate::ports::free_ports;
use crate::process::Agent;

const RECORDING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/health_metrics.txt");
const OWN_FAMILY: &str = "consul_health_service_instances";
const TIMEOUT: Duration = Duration::from_secs(20);

fn fill(agent: &Agent) {
    for (node, id, name, status) in [
        ("a", "web-1", "web", "passing"),
        ("a", "Web-2", "web", "warning"),
        ("B", "web-1", "web", "passing"),
        ("a", "d\"b\\\n", "dä", "critical"),
    ] {
        let body = json!({
            "Node": node, "Address": "192.0.2.1",
            "Service": {"ID": id, "Service": name, "Tags": ["v1", "x", "v1"],
                        "Meta": {"team": "ops", "other": "1"}},
            "Checks": [
                {"CheckID": format!("service:{id}"), "Name": "HTTP", "ServiceID": id, "Status": status},
                {"CheckID": "disk", "Name": "Disk", "Status": if node == "a" { "passing" } else { "critical" }},
            ],
        });
        agent.request_ok("PUT", "/v1/catalog/register", body.to_string().as_bytes());
    }
    for (key, value) in [("size/web", "3"), ("size/db", "0.5"), ("size/text", "many"), ("n", "1")] {
        agent.request_ok("PUT", &format!("/v1/kv/{key}"), value.as_bytes());
    }
}

/// Returns the sorted series that both programs have. The versions of members change with releases.
fn shared_series(text: &str) -> String {
    let is_shared = |line: &&str| {
        line.starts_with("consul_")
            && !line.starts_with(OWN_FAMILY)
            && !line.starts_with("consul_exporter_")
            && !line.starts_with("consul_external_checks_")
    };
    let without_version = |line: &str| match line.split_once(",version=\"") {
        Some((start, rest)) => format!("{start}{}\n", rest.split_once('"').unwrap().1),
        None => format!("{line}\n"),
    };
    let mut lines: Vec<String> = text.lines().filter(is_shared).map(without_version).collect();
    lines.sort();
    lines.concat()
}

fn scrape_exporter(program: &std::ffi::OsStr, agent: &Agent) -> String {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports::<1>()[0]));
    let mut exporter = Command::new(program)
        .arg(format!("--consul.server={}", agent.address))
        .arg(format!("--web.listen-address={address}"))
        .args(["--kv.prefix=size/", "--meta.filter=^team$"])
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let (response, _) = harness::wait_until(TIMEOUT, "the exporter responds", || {
        harness::http::request(address, "GET", "/metrics", b"", TIMEOUT)
    });
    exporter.kill().unwrap();
    exporter.wait().unwrap();
    response.text()
}

#[test]
fn the_series_are_those_of_the_exporter() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let server = Agent::start_as(dirs[0].path(), "one", &[]);
    let client = Agent::start_client(dirs[1].path(), "two", &server, &[]);
    fill(&server);
    server.wait_for_body("/v1/health/node/one", "serfHealth");
    server.wait_for_body("/v1/health/node/two", "serfHealth");
    let scrape = |agent: &Agent, query: &str| {
        let path = format!("/v1/health/metrics{query}");
        String::from_utf8(agent.request_ok("GET", &path, b"")).unwrap()
    };

    let all = scrape(&server, "?kv=size/&meta=team");
    if let Some(program) = std::env::var_os("CONSUL_EXPORTER") {
        let theirs = scrape_exporter(&program, &server);
        if std::env::var_os("UPDATE_SCRIPTS").is_some() {
            std::fs::write(RECORDING, shared_series(&theirs)).unwrap();
        }
        assert_eq!(shared_series(&all), shared_series(&theirs));
        for line in theirs.lines().filter(|line| line.starts_with("consul_serf_")) {
            assert!(all.contains(line), "{line}");
        }
    }
    assert_eq!(shared_series(&all), std::fs::read_to_string(RECORDING).unwrap());

    // Only servers are in the WAN pool.
    let of_lan = Vec::from_iter(all.lines().filter(|line| !line.contains("consul_serf_wan_")));
    assert_eq!(Vec::from_iter(scrape(&client, "?kv=size/&meta=team").lines()), of_lan);

    let small = scrape(&client, "?instances=false");
    assert!(!small.contains("service_id") && small.ends_with("\nconsul_up 1\n"), "{small}");
    for status in ["passing", "warning", "critical"] {
        let series = format!("{OWN_FAMILY}{{service_name=\"web\",status=\"{status}\"}} 1\n");
        assert!(small.contains(&series), "{small}");
    }

    let down = client.request("GET", "/v1/health/services?filter=InstancesHealthy==0", b"").json();
    assert_eq!((&down[0]["Name"], down.get(1)), (&json!("dä"), None));
    assert!(down[0]["FailingCheck"]["StatusSince"]["Time"].is_string(), "{down}");

    let unattended =
        |query: &str| client.request("GET", &format!("/v1/health/unattended{query}"), b"").json();
    assert_eq!(unattended(""), json!([]));
    let external = json!({
        "Node": "x", "Address": "127.0.0.1", "Service": {"Service": "ext"},
        "Check": {"CheckID": "up", "Name": "up", "ServiceID": "ext", "Status": "passing",
                  "Definition": {"TCP": server.address.to_string()}},
    });
    server.request_ok("PUT", "/v1/catalog/register", external.to_string().as_bytes());
    let named =
        json!([{"Reason": "no_runner", "Count": 1, "Checks": [{"Node": "x", "CheckID": "up"}]}]);
    assert_eq!(["", "?service=ext"].map(unattended), [named.clone(), named]);
    assert_eq!(unattended("?service=web"), json!([]));
    let text = scrape(&client, "");
    assert!(text.contains("_unattended{reason=\"no_runner\"} 1\n"), "{text}");
    assert!(text.contains("\nconsul_external_checks_runners 0\n"), "{text}");

    let dir = tempfile::tempdir().unwrap();
    let setting = ["-hcl", "external_checks { enabled = true }"];
    let _runner = Agent::start_client(dir.path(), "three", &server, &setting);
    server.wait_for_body("/v1/health/metrics", "\nconsul_external_checks_runners 1\n");
    server.wait_for_body("/v1/health/metrics", "_unattended{reason=\"no_runner\"} 0\n");
    assert_eq!(unattended("?service=ext"), json!([]));
}
