//! Generates the Grafana dashboard from the manual's table of metrics, and checks the alert rules against that table.
//!
//! `UPDATE_DOCS=1` rewrites the dashboard.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::process::Command;

use serde_json::{Value, json};

const MANUAL: &str = include_str!("../../../../docs/reference/telemetry.md");
const METRICS: &str = include_str!("../../../process/telemetry/metrics.txt");
const PACKAGING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging");

/// Title, metric and Grafana unit of the panels, three to a row.
const PANELS: [(&str, &str, &str); 36] = [
    ("Leader", "raft.isLeader", "none"),
    ("Last contact with the leader", "raft.lastContact", "ms"),
    ("Elections won", "raft.state.leader", "none"),
    ("Size of the state", "consul.capacity.used_bytes", "bytes"),
    ("Writes refused for lack of room", "consul.capacity.refused", "none"),
    ("Room for the state on each disk", "consul.capacity.disk_bytes", "bytes"),
    ("Writes", "raft.apply", "ops"),
    ("Commit time", "raft.commitTime", "ms"),
    ("Log write and sync time", "raft.leader.dispatchLog", "ms"),
    ("Replication time", "raft.replication.appendEntries.rpc", "ms"),
    ("Key write time", "consul.kvs.apply", "ms"),
    ("Registration time", "consul.catalog.register", "ms"),
    ("Writes by lane", "consul.lane.writes", "ops"),
    ("Time of queued writes", "consul.lane.wait", "ms"),
    ("Refused writes", "consul.lane.refused", "ops"),
    ("Reads", "consul.rpc.query", "ops"),
    ("Requests from members", "consul.rpc.request", "ops"),
    ("Service lookups", "consul.health.service.query", "ops"),
    ("CPU milliseconds per second", "runtime.cpu_ms", "none"),
    ("Memory", "runtime.sys_bytes", "bytes"),
    ("Event loop delay", "runtime.delay", "ms"),
    ("Gossip health score", "memberlist.health.score", "none"),
    ("Member failures", "serf.member.failed", "none"),
    ("Probe time", "memberlist.probeNode", "ms"),
    ("Sessions with a TTL", "consul.session_ttl.active", "none"),
    ("Token resolution time", "consul.acl.resolveToken", "ms"),
    ("Denials of unenforced policies", "consul.acl.would_deny", "ops"),
    ("Stale DNS responses", "consul.dns.stale_queries", "ops"),
    ("Checkpoint time", "raft.snapshot.takeSnapshot", "ms"),
    ("Requests to other datacenters", "consul.rpc.cross-dc", "ops"),
    ("Key replication lag", "consul.kv_replication.lag", "s"),
    ("Failed forwards to the leader", "consul.rpc.forward_failed", "ops"),
    ("Servers known to client agents", "consul.client.known_servers", "none"),
    ("Servers with other data", "consul.state.mismatches", "none"),
    ("Quarantined servers", "consul.state.quarantined", "none"),
    ("Rebuilds of the state", "consul.state.rebuilds", "none"),
];

/// Counters of rare events, which are shown as totals. Most counters appear with the value 1, so a rate misses the first event.
const RARE_EVENTS: [&str; 4] =
    ["raft.state.leader", "serf.member.failed", "consul.state.rebuilds", "consul.capacity.refused"];

/// Gauges whose panel also draws their limit.
const LIMITS: [(&str, &str); 1] = [("consul.capacity.used_bytes", "consul.capacity.limit_bytes")];

/// Returns the name, kind, labels and meaning of each metric.
fn table() -> impl Iterator<Item = [&'static str; 4]> {
    METRICS.lines().filter_map(|line| {
        let (name, rest) = line.strip_prefix("| `")?.strip_suffix(" |")?.split_once("` | ")?;
        let mut cells = rest.split(" | ");
        Some([name, cells.next()?, cells.next()?, cells.next()?])
    })
}

#[test]
fn generated_metrics_are_current() {
    let head = "# List of metrics\n\n[Metrics](telemetry.md) says where to read these, and under which names. \
                Samples are times in milliseconds unless stated otherwise.\n\n";
    let rows = table().map(|[name, kind, labels, meaning]| {
        vec![format!("`{name}`"), kind.to_owned(), labels.to_owned(), meaning.to_owned()]
    });
    let rows = manual::table(&["name", "kind", "labels", "meaning"], rows);
    manual::assert_generated("metrics", &format!("{head}{rows}"));
}

fn prometheus_name(name: &str) -> String {
    format!("consul_{}", name.trim_start_matches("consul.").replace(['.', '-'], "_"))
}

fn datasource() -> Value {
    json!({"type": "prometheus", "uid": "${datasource}"})
}

fn panel(at: usize, (title, metric, unit): (&str, &str, &str)) -> Value {
    let [_, kind, labels, meaning] = table().find(|row| row[0] == metric).expect(metric);
    let name = prometheus_name(metric);
    let series = |suffix: &str| format!(r#"{name}{suffix}{{job=~"$job",instance=~"$instance"}}"#);
    let rate = |suffix: &str| format!("rate({}[$__rate_interval])", series(suffix));
    let (query, statistic) = match kind {
        "gauge" => (series(""), "Current value"),
        "counter" if RARE_EVENTS.contains(&metric) => (series(""), "Since the agent's start"),
        "counter" => (rate(""), "Per second"),
        _ => (format!("{} / {}", rate("_sum"), rate("_count")), "Mean"),
    };
    let labels = ["instance"].into_iter().chain(labels.split(", ").filter(|it| *it != "–"));
    let legend: Vec<_> = labels.map(|label| ["{{", label, "}}"].concat()).collect();
    let mut targets = vec![json!({"refId": "A", "expr": query, "legendFormat": legend.join(" ")})];
    if let Some((_, limit)) = LIMITS.iter().find(|(gauge, _)| *gauge == metric) {
        let query = query.replace(&name, &prometheus_name(limit));
        targets.push(json!({"refId": "B", "expr": query, "legendFormat": "limit at {{instance}}"}));
    }
    // Links into the manual lead nowhere in Grafana.
    let words = meaning.trim_end_matches("; not in 0.7.1").split('[').map(|part| {
        match part.split_once("](") {
            Some((text, rest)) => [text, rest.split_once(')').unwrap().1].concat(),
            None => part.to_owned(),
        }
    });
    json!({
        "id": at + 1, "type": "timeseries", "title": title, "datasource": datasource(),
        "description": format!("{statistic}: {}", words.collect::<String>()),
        "gridPos": {"x": at % 3 * 8, "y": at / 3 * 8, "w": 8, "h": 8},
        "fieldConfig": {"defaults": {"unit": unit, "min": 0}, "overrides": []},
        "targets": targets,
    })
}

fn dashboard() -> Value {
    let variable = |name: &str, selector: &str| {
        json!({
            "name": name, "type": "query", "datasource": datasource(), "refresh": 2,
            "query": format!("label_values(consul_runtime_num_goroutines{selector}, {name})"),
            "multi": true, "includeAll": true, "allValue": ".*",
            "current": {"text": "All", "value": "$__all"},
        })
    };
    let source = json!({"name": "datasource", "type": "datasource", "query": "prometheus"});
    let panels: Vec<_> = PANELS.into_iter().enumerate().map(|(at, row)| panel(at, row)).collect();
    json!({
        "uid": "consul-agents", "title": "Consul", "schemaVersion": 39, "refresh": "30s",
        "time": {"from": "now-1h", "to": "now"}, "panels": panels,
        "templating": {"list": [source, variable("job", ""), variable("instance", r#"{job=~"$job"}"#)]},
    })
}

#[test]
fn the_generated_dashboard_is_current_and_every_metric_exists() {
    let (path, expected) = (format!("{PACKAGING}/grafana/consul.json"), dashboard());
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, format!("{expected:#}\n")).unwrap();
    }
    let written = fs::read_to_string(path).unwrap();
    assert!(written.parse::<Value>().unwrap() == expected, "run this test with UPDATE_DOCS=1");

    let series = table().flat_map(|[name, kind, ..]| {
        let suffixes = if kind == "sample" { ["_sum", "_count"] } else { [""; 2] };
        suffixes.map(|suffix| prometheus_name(name) + suffix)
    });
    // The series of `/v1/health/metrics` are listed under their names in Prometheus.
    let of_health = MANUAL.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let of_health = of_health.filter(|name| name.starts_with("consul_")).map(str::to_owned);
    let known: BTreeSet<String> = series.chain(of_health).collect();
    for text in [written, fs::read_to_string(format!("{PACKAGING}/prometheus/alerts.yml")).unwrap()]
    {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let used: Vec<&str> = words.filter(|word| word.starts_with("consul_")).collect();
        assert!(used.len() > 10);
        assert_eq!(used.into_iter().find(|name| !known.contains(*name)), None);
    }
}

#[test]
fn each_alert_fires_for_its_fault() {
    let tests = format!("{PACKAGING}/prometheus/alerts_test.yml");
    match Command::new("promtool").args(["test", "rules", &tests]).output() {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            testkit::skip("promtool is not installed");
        }
        output => assert!(output.as_ref().unwrap().status.success(), "{output:?}"),
    }
}
