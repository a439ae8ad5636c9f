//! Checks the table of keys against the actual effect of each key .

use serde_json::{Value, json};

use super::host::{Host, Interface};
use super::key::{Effect, Key, Shape};
use super::keys::{KEYS, shown};
use super::reload::Reload;
use super::settings::validate;
use super::{Document, Settings, decode, differences, merge, snapshot_agent};

/// For each supported key: the other keys that it requires, and a non-default value.
fn samples() -> Vec<(&'static str, Value, Value)> {
    let alone = |path, value| (path, json!({}), value);
    vec![
        alone("bootstrap", json!(true)),
        alone("bootstrap_expect", json!(3)),
        alone("voters", json!(3)),
        alone("datacenter", json!("dc2")),
        alone("data_dir", json!("/nonexistent/other")),
        alone("node_name", json!("other")),
        alone("node_id", json!("01234567-89ab-CDEF-0123-456789abcdef")),
        alone("node_meta", json!({"rack": "7"})),
        alone("locality.region", json!("eu")),
        alone("locality.zone", json!("eu-a")),
        alone("domain", json!("example")),
        alone("auto_reload_config", json!(true)),
        alone("init", json!(true)),
        alone("join_token", json!("t")),
        alone("join_token_file", json!("/t")),
        alone("certificate_ttl", json!("1h")),
        alone("auto_encrypt.allow_tls", json!(true)),
        alone("auto_encrypt.dns_san", json!(["a"])),
        alone("auto_encrypt.ip_san", json!(["10.0.0.9"])),
        alone("protocol", json!(3)),
        alone("pid_file", json!("/run/consul.pid")),
        alone("performance.worker_threads", json!(2)),
        alone("performance.cores", json!(8)),
        alone("watchdog_timeout", json!("0s")),
        alone("performance.raft_multiplier", json!(1)),
        alone("log_level", json!("warn")),
        alone("leave_on_terminate", json!(true)),
        alone("skip_leave_on_interrupt", json!(false)),
        alone("bind_addr", json!("10.0.0.9")),
        alone("dual_stack", json!(true)),
        alone("serf_lan_bind", json!("10.0.0.9")),
        alone("advertise_addr", json!("10.0.0.9")),
        alone("advertise_addr_wan", json!("10.0.0.9")),
        alone("advertise_addrs.serf_lan", json!("10.0.0.9:1")),
        alone("advertise_addrs.rpc", json!("10.0.0.9:1")),
        alone("client_addr", json!("10.0.0.9")),
        alone("addresses.http", json!("unix:///run/consul.sock")),
        (
            "addresses.https",
            json!({"ports": {"https": 8501}, "cert_file": "/c", "key_file": "/k"}),
            json!("10.0.0.9"),
        ),
        alone("unix_sockets.user", json!("7")),
        alone("unix_sockets.group", json!("7")),
        alone("unix_sockets.mode", json!("0600")),
        alone("addresses.dns", json!("10.0.0.9")),
        alone("ports.dns", json!(-1)),
        alone("ports.http", json!(-1)),
        ("ports.https", json!({"cert_file": "/c", "key_file": "/k"}), json!(8501)),
        alone("ports.serf_lan", json!(1)),
        alone("ports.serf_wan", json!(1)),
        alone("ports.server", json!(1)),
        alone("translate_wan_addrs", json!(true)),
        alone("http_api_response_headers", json!({"A": "b"})),
        alone("http_config.max_connections", json!(100)),
        alone("compatible_version", json!("1.9.0")),
        alone("autopilot.cleanup_dead_servers", json!(false)),
        alone("autopilot.last_contact_threshold", json!("1s")),
        alone("autopilot.max_trailing_logs", json!(9)),
        alone("autopilot.min_quorum", json!(3)),
        alone("autopilot.server_stabilization_time", json!("1s")),
        alone("log_json", json!(true)),
        alone("log_file", json!("/log/")),
        ("log_rotate_bytes", json!({"log_file": "/log"}), json!(9)),
        ("log_rotate_duration", json!({"log_file": "/log"}), json!("1h")),
        ("log_rotate_max_files", json!({"log_file": "/log"}), json!(-1)),
        alone("http_config.block_endpoints", json!(["/v1/kv"])),
        alone("http_config.allow_write_http_from", json!(["10.0.0.0/8"])),
        alone("allow_write_http_from", json!(["10.0.0.0/8"])),
        alone("limits.http_max_conns_per_client", json!(9)),
        alone("limits.kv_max_value_size", json!(9)),
        alone("limits.txn_max_req_len", json!(9)),
        alone("default_query_time", json!("1s")),
        alone("max_query_time", json!("1s")),
        alone("discovery_max_stale", json!("1s")),
        alone("offline.key_prefixes", json!(["config/"])),
        alone("offline.services", json!(true)),
        alone("ui", json!(true)),
        alone("ui_dir", json!("/ui")),
        alone("ui_config.enabled", json!(true)),
        alone("ui_config.dir", json!("/ui")),
        alone("session_ttl_min", json!("5s")),
        alone("kv_replication", json!([{"source_datacenter": "dc2", "prefix": "app/"}])),
        alone("limits.max_state_bytes", json!(1 << 20)),
        alone("history.bootstrap", json!(false)),
        alone("history.max_age", json!("1h")),
        alone("history.max_bytes", json!(1 << 20)),
        alone("backup.stores", json!(["s3://b"])),
        alone("backup.encrypt_to", json!(["age1"])),
        alone("backup.allow", json!(["/b"])),
        alone("backup.heartbeat_url", json!("https://h/x")),
        ("recovery.after", json!({"server": true}), json!("2m")),
        (
            "recovery.identity_file",
            json!({"server": true, "recovery": {"after": "2m"}}),
            json!("/k"),
        ),
        alone("disable_coordinates", json!(true)),
        alone("acl_datacenter", json!("dc1")),
        ("acl_replication_token", json!({"acl_datacenter": "dc2"}), json!("root")),
        ("acl_master_token", json!({"acl_datacenter": "dc1"}), json!("root")),
        alone("acl_token", json!("t")),
        alone("acl_agent_token", json!("t")),
        alone("acl_agent_master_token", json!("t")),
        ("acl_default_policy", json!({"acl_datacenter": "dc1"}), json!("deny")),
        alone("acl_down_policy", json!("deny")),
        alone("acl_ttl", json!("0s")),
        alone("acl_enforce_version_8", json!(true)),
        alone("start_join", json!(["a"])),
        alone("retry_join", json!(["a"])),
        alone("retry_interval", json!("5s")),
        alone("retry_max", json!(1)),
        alone("start_join_wan", json!(["a"])),
        alone("retry_join_wan", json!(["a"])),
        alone("retry_interval_wan", json!("5s")),
        alone("retry_max_wan", json!(1)),
        alone("reconnect_timeout_wan", json!("8h")),
        alone("serf_wan_bind", json!("10.0.0.9")),
        alone("serf_wan", json!("10.0.0.9")),
        alone("advertise_addrs.serf_wan", json!("10.0.0.9:1")),
        ("retry_join_ec2.region", ec2(), json!("eu-west-1")),
        ("retry_join_ec2.tag_key", ec2(), json!("other")),
        ("retry_join_ec2.tag_value", ec2(), json!("other")),
        (
            "retry_join_ec2.access_key_id",
            json!({"retry_join_ec2": {"tag_key": "a", "tag_value": "b", "access_key_id": "a", "secret_access_key": "s"}}),
            json!("other"),
        ),
        (
            "retry_join_ec2.secret_access_key",
            json!({"retry_join_ec2": {"tag_key": "a", "tag_value": "b", "access_key_id": "a", "secret_access_key": "s"}}),
            json!("other"),
        ),
        ("retry_join_gce.project_name", gce(), json!("project")),
        ("retry_join_gce.zone_pattern", gce(), json!("us-.*")),
        ("retry_join_gce.tag_value", gce(), json!("other")),
        ("retry_join_gce.credentials_file", gce(), json!("/c.json")),
        alone("rejoin_after_leave", json!(true)),
        alone("reconnect_timeout", json!("8h")),
        ("advertise_reconnect_timeout", json!({"server": false}), json!("5m")),
        alone("encrypt", json!("MDEyMzQ1Njc4OWFiY2RlZg==")),
        alone("ca_file", json!("/ca")),
        alone("cert_file", json!("/cert")),
        alone("key_file", json!("/key")),
        alone("server_name", json!("s")),
        alone("verify_incoming", json!(true)),
        alone("verify_outgoing", json!(true)),
        alone("verify_server_hostname", json!(true)),
        alone("tls_min_version", json!("tls13")),
        alone("recursors", json!(["10.0.0.9"])),
        alone("recursor", json!("10.0.0.9")),
        alone("dns_config.allow_stale", json!(false)),
        alone("dns_config.max_stale", json!("5s")),
        alone("dns_config.use_cache", json!(true)),
        alone("dns_config.cache_max_age", json!("5s")),
        alone("http_config.use_cache", json!(false)),
        alone("dns_config.node_ttl", json!("5s")),
        alone("dns_config.service_ttl", json!({"*": "5s"})),
        alone("dns_config.enable_truncate", json!(true)),
        alone("dns_config.udp_answer_limit", json!(1)),
        alone("dns_config.only_passing", json!(true)),
        alone("dns_config.disable_compression", json!(true)),
        alone("dns_config.recursor_timeout", json!("5s")),
        alone("services", json!([{"name": "web"}])),
        alone("service", json!({"name": "web"})),
        alone("checks", json!([{"name": "c", "ttl": "5s"}])),
        alone("check", json!({"name": "c", "ttl": "5s"})),
        alone("watches", json!([{"type": "key", "key": "k", "handler": "h"}])),
        alone("check_update_interval", json!("0s")),
        alone("enable_script_checks", json!(true)),
        alone("disable_remote_exec", json!(false)),
        alone("enable_link_local_checks", json!(true)),
        alone("check_output_max_size", json!(100)),
        alone("follow_redirects", json!(true)),
        alone("enable_agent_tls_for_checks", json!(true)),
        alone("discard_check_output", json!(true)),
        alone("external_checks.enabled", json!(true)),
        alone("enable_syslog", json!(true)),
        ("syslog_facility", json!({"enable_syslog": true}), json!("daemon")),
        alone("telemetry.statsite_address", json!("h:8125")),
        alone("telemetry.statsd_address", json!("h:8125")),
        alone("telemetry.statsite_prefix", json!("us")),
        alone("telemetry.disable_hostname", json!(true)),
        alone("telemetry.single_prefix", json!(false)),
        alone("telemetry.enable_host_metrics", json!(true)),
        alone("telemetry.retry_failed_connection", json!(false)),
        alone("telemetry.dogstatsd_addr", json!("h:8125")),
        alone("telemetry.dogstatsd_tags", json!(["a:b"])),
        alone("telemetry.otlp_endpoint", json!("http://h:4318")),
        alone("telemetry.otlp_headers", json!({"a": "b"})),
        alone("telemetry.trace_sample_ratio", json!(0)),
        alone("statsite_addr", json!("h:8125")),
        alone("statsd_addr", json!("h:8125")),
        alone("statsite_prefix", json!("us")),
        alone("dogstatsd_addr", json!("h:8125")),
        alone("dogstatsd_tags", json!(["a:b"])),
        alone("http_config.response_headers", json!({"A": "b"})),
        alone("serf_lan", json!("10.0.0.9")),
        alone("telemetry.metrics_prefix", json!("us")),
        alone("acl.enabled", json!(true)),
        alone("acl.allow_open_ports", json!(true)),
        alone("http_config.allowed_hosts", json!(["consul.example.com"])),
        ("primary_datacenter", json!({"acl": {"enabled": true}}), json!("dc2")),
        ("acl.default_policy", json!({"acl_datacenter": "dc1"}), json!("deny")),
        alone("acl.down_policy", json!("deny")),
        alone("acl.token_ttl", json!("1s")),
        alone("acl.policy_ttl", json!("1s")),
        alone("acl.role_ttl", json!("1s")),
        alone("acl.tokens.initial_management", json!("t")),
        alone("acl.tokens.master", json!("t")),
        alone("acl.tokens.default", json!("t")),
        alone("acl.tokens.agent", json!("t")),
        alone("acl.tokens.agent_recovery", json!("t")),
        alone("acl.tokens.agent_master", json!("t")),
        alone("acl.tokens.dns", json!("t")),
        alone("acl.tokens.config_file_service_registration", json!("t")),
        alone("acl.enable_token_persistence", json!(true)),
        alone("acl.tokens.replication", json!("t")),
        alone("acl.enable_key_list_policy", json!(true)),
        alone("acl_enable_key_list_policy", json!(true)),
        alone("ca_path", json!("/ca")),
        alone("verify_incoming_rpc", json!(true)),
        ("verify_incoming_https", https(), json!(true)),
        alone("tls.defaults.ca_file", json!("/other")),
        alone("tls.defaults.ca_path", json!("/other")),
        alone("tls.defaults.cert_file", json!("/other")),
        alone("tls.defaults.key_file", json!("/other")),
        alone("tls.defaults.tls_min_version", json!("TLSv1_3")),
        alone("tls.defaults.verify_incoming", json!(true)),
        alone("tls.defaults.verify_outgoing", json!(true)),
        alone("tls.defaults.verify_server_hostname", json!(true)),
        alone("tls.internal_rpc.ca_file", json!("/other")),
        alone("tls.internal_rpc.ca_path", json!("/other")),
        alone("tls.internal_rpc.cert_file", json!("/other")),
        alone("tls.internal_rpc.key_file", json!("/other")),
        alone("tls.internal_rpc.tls_min_version", json!("TLSv1_3")),
        alone("tls.internal_rpc.verify_incoming", json!(true)),
        alone("tls.internal_rpc.verify_outgoing", json!(true)),
        alone("tls.internal_rpc.verify_server_hostname", json!(true)),
        ("tls.https.ca_file", https(), json!("/other")),
        ("tls.https.ca_path", https(), json!("/other")),
        ("tls.https.cert_file", https(), json!("/other")),
        ("tls.https.key_file", https(), json!("/other")),
        ("tls.https.tls_min_version", https(), json!("TLSv1_3")),
        ("tls.https.verify_incoming", https(), json!(true)),
        alone("encrypt_verify_incoming", json!(false)),
        alone("encrypt_verify_outgoing", json!(false)),
        alone("serve_without_restore", json!(true)),
        alone("disable_keyring_file", json!(true)),
        alone("gossip_lan.gossip_interval", json!("9s")),
        alone("gossip_lan.gossip_nodes", json!(9)),
        alone("gossip_lan.probe_interval", json!("9s")),
        alone("gossip_lan.probe_timeout", json!("9s")),
        alone("gossip_lan.retransmit_mult", json!(9)),
        alone("gossip_lan.suspicion_mult", json!(9)),
        alone("gossip_wan.gossip_interval", json!("9s")),
        alone("gossip_wan.gossip_nodes", json!(9)),
        alone("gossip_wan.probe_interval", json!("9s")),
        alone("gossip_wan.probe_timeout", json!("9s")),
        alone("gossip_wan.retransmit_mult", json!(9)),
        alone("gossip_wan.suspicion_mult", json!(9)),
        alone("advertise_addr_ipv4", json!("10.0.0.9")),
        alone("advertise_addr_ipv6", json!("fd00::9")),
        alone("advertise_addr_wan_ipv4", json!("10.0.0.9")),
        alone("advertise_addr_wan_ipv6", json!("fd00::9")),
        alone("tagged_addresses", json!({"a": "b"})),
        alone("dns_config.recursor_strategy", json!("random")),
        alone("dns_config.a_record_limit", json!(1)),
        alone("dns_config.enable_additional_node_meta_txt", json!(false)),
        alone("dns_config.soa.refresh", json!(9)),
        alone("dns_config.soa.retry", json!(9)),
        alone("dns_config.soa.expire", json!(9)),
        alone("dns_config.soa.min_ttl", json!(9)),
        alone("alt_domain", json!("example")),
        alone("enable_local_script_checks", json!(false)),
        alone("telemetry.prefix_filter", json!(["-consul.raft"])),
        alone("telemetry.filter_default", json!(false)),
        ("retry_join_ec2.addr_type", ec2(), json!("public_v4")),
    ]
}

fn https() -> Value {
    json!({"ports": {"https": 8501}, "cert_file": "/c", "key_file": "/k"})
}

fn ec2() -> Value {
    json!({"retry_join_ec2": {"tag_key": "a", "tag_value": "b"}})
}

fn gce() -> Value {
    json!({"retry_join_gce": {"tag_value": "b"}})
}

/// Supported keys that a single value on top of a server's settings cannot exercise.
const TESTED_ELSEWHERE: &[&str] = &[
    // The base configuration is already a server.
    "server",
    // It is for clients.
    "auto_encrypt.tls",
];

fn document(json: &Value) -> Document {
    decode(json.to_string().as_bytes()).unwrap()
}

fn settings(documents: &[Document]) -> Settings {
    let host = Host {
        name: "host".to_owned(),
        interfaces: vec![Interface::new("eth0", "10.0.0.1".parse().unwrap())],
    };
    let mut all = document(&json!({"server": true, "data_dir": "/nonexistent/consul"}));
    for document in documents {
        merge::merge(&mut all, document.clone());
    }
    validate(&all, false, &host).unwrap()
}

/// Returns a document that sets one key.
fn with(path: &str, value: &Value) -> Document {
    document(&match path.split_once('.') {
        Some((group, name)) => json!({group: {name: value}}),
        None => json!({path: value}),
    })
}

#[test]
fn every_supported_key_changes_the_settings() {
    let samples = samples();
    for key in KEYS.iter().filter(|key| key.effect == Effect::Supported) {
        let sample = samples.iter().find(|(path, ..)| *path == key.path);
        let Some((path, required, value)) = sample else {
            assert!(TESTED_ELSEWHERE.contains(&key.path), "{}", key.path);
            continue;
        };
        let base = settings(&[document(required)]);
        let changed = settings(&[document(required), with(path, value)]);
        assert!(changed.diagnostics.no_effect.is_empty() && changed.diagnostics.ignored.is_empty());
        // A reload detects the change, and names the key if it needs a restart.
        let reload = differences(&base, &changed);
        let canonical = reported_as(key.into.unwrap_or(path));
        let named =
            reload.restart.iter().any(|named| *named == *path || named.contains(group(canonical)));
        assert!(named || !reload.live.is_empty(), "{path}: {reload:?}");
        assert!(reload.restart.len() <= 3, "{path}: {reload:?}");
        match KEYS.find(key.into.unwrap_or(path)).unwrap().reload.unwrap() {
            Reload::Live(part) => assert_eq!(reload.live, [part], "{path}"),
            Reload::Like(other) => assert!(reload.restart.contains(&other), "{path}: {reload:?}"),
            _ => assert!(named, "{path}: {reload:?}"),
        }
    }
    for (path, ..) in &samples {
        let key = KEYS.iter().find(|key| key.path == *path);
        assert_eq!(key.map(|key| key.effect), Some(Effect::Supported), "{path}");
    }
}

/// Returns the key under which a reload reports a setting that several keys determine.
fn reported_as(path: &str) -> &str {
    match path {
        "primary_datacenter" => "acl_datacenter",
        "start_join" => "retry_join",
        "start_join_wan" => "retry_join_wan",
        "verify_incoming_rpc" => "verify_incoming",
        "verify_incoming_https" => "tls.https",
        _ if path.contains("_ipv") => "tagged_addresses",
        _ => path.trim_start_matches("tls.defaults.").trim_start_matches("tls.internal_rpc."),
    }
}

fn group(path: &str) -> &str {
    path.split('.').next().unwrap_or(path)
}

/// Returns a valid value for the key.
fn any_value(key: &Key) -> Value {
    let text = "10.0.0.9";
    match key.shape {
        Shape::Text => json!(text),
        Shape::Int | Shape::Uint => json!(7),
        Shape::Float => json!(0.5),
        Shape::Bool => json!(true),
        Shape::Duration => json!("9h"),
        Shape::List => json!([text]),
        Shape::Map => json!({"a": "b"}),
        Shape::DurationMap => json!({"a": "1s"}),
        Shape::Definitions => json!([definition(key)]),
        Shape::Definition => definition(key),
        Shape::Any => json!({"anything": [1]}),
    }
}

fn definition(key: &Key) -> Value {
    match key.path {
        "watches" => json!({"type": "key", "key": "k", "handler": "h"}),
        _ => json!({"name": "n", "ttl": "5s"}),
    }
}

#[test]
fn keys_without_effect_change_nothing_and_are_reported() {
    let base = settings(&[]);
    // Refused keys have their own test.
    let effects = [Effect::Unimplemented, Effect::Ignored, Effect::NoOp];
    for key in KEYS.iter().filter(|key| effects.contains(&key.effect)) {
        let changed = settings(&[with(key.path, &any_value(key))]);
        let canonical = key.into.unwrap_or(key.path).to_owned();
        let (no_effect, ignored) = match key.effect {
            Effect::Unimplemented => (vec![canonical], Vec::new()),
            Effect::Ignored => (Vec::new(), vec![canonical]),
            Effect::NoOp | Effect::Refused | Effect::Supported => (Vec::new(), Vec::new()),
        };
        assert_eq!(changed.diagnostics.no_effect, no_effect, "{}", key.path);
        assert_eq!(changed.diagnostics.ignored, ignored, "{}", key.path);
        let reload = differences(&base, &changed);
        assert_eq!(reload.restart, [""; 0], "{}", key.path);
        assert_eq!(reload.live, [], "{}", key.path);
    }
}

/// Error messages may change only the case of a key.
#[test]
fn messages_spell_keys_of_the_list() {
    for key in KEYS.iter() {
        assert!(shown(key.path).eq_ignore_ascii_case(key.path));
    }
}

#[test]
fn the_tables_are_consistent() {
    for table in [&KEYS, &snapshot_agent::KEYS] {
        for (position, key) in table.iter().enumerate() {
            assert!(!table[..position].iter().any(|other| other.path == key.path), "{}", key.path);
            if let Some(into) = key.into {
                let target = table.find(into).unwrap();
                assert!(target.into.is_none(), "{}", key.path);
                assert_eq!(target.effect, key.effect, "{}", key.path);
            }
            assert_eq!(table.find_group(key.path), None);
        }
    }
}

#[test]
fn keys_whose_names_suggest_a_secret_are_declared_as_such() {
    const WORDS: [&str; 6] = ["token", "encrypt", "secret", "access_key", "endpoint", "_tags"];
    let texts =
        KEYS.iter().filter(|it| it.into.is_none() && matches!(it.shape, Shape::Text | Shape::List));
    for key in texts.filter(|key| WORDS.iter().any(|word| key.path.contains(word))) {
        let is_public = key.path.ends_with("_file") || key.path.ends_with("_san");
        assert!(key.is_secret || is_public, "{}", key.path);
    }
}

#[test]
fn writing_a_declared_default_changes_nothing() {
    let base = settings(&[]);
    // The base is a server, and configured times of probes also hold in small pools. Any multiplier fixes Raft's timing.
    // A written `cleanup_dead_servers` also decides about replacements, and a written `acl_enforce_version_8` makes a
    // client agent without `acl_datacenter` enforce it.
    let is_exempt = |key: &Key| {
        [
            "server",
            "performance.raft_multiplier",
            "autopilot.cleanup_dead_servers",
            "acl_enforce_version_8",
        ]
        .contains(&key.path)
            || key.path.contains(".probe_")
    };
    for key in KEYS.iter().filter(|key| !key.default.is_empty() && !is_exempt(key)) {
        let mut written = Document::new();
        written.set_text(key.path, key.default).unwrap();
        assert_eq!(differences(&base, &settings(&[written])), Default::default(), "{}", key.path);
    }
}

/// The crates have defaults of their own, which their tests and the simulation use.
#[test]
fn the_declared_defaults_are_those_of_the_crates() {
    let Settings { server, gossip, acl, dns, api, local, telemetry, .. } = settings(&[]);
    assert_eq!(server.autopilot, model::AutopilotConfig::default());
    let lan = ::gossip::Timing::lan();
    // Failure detection has the pace of HashiCorp's agents (`memberlist/config.go`) instead.
    let wan = ::gossip::Timing {
        suspicion_factor: 6,
        probe_interval: std::time::Duration::from_secs(5),
        probe_timeout: std::time::Duration::from_secs(3),
        gossip_interval: std::time::Duration::from_millis(500),
        gossip_fan_out: 3,
        ..::gossip::Timing::wan()
    };
    assert_eq!((gossip.lan.timing, gossip.wan.timing), (lan, wan));
    assert_eq!(gossip.lan.retry, discovery::join::Retry::default());
    // Rules for nodes apply only where ACLs are enabled.
    assert_eq!(acl.server, specs::Acl { enforce_version_8: false, ..specs::Acl::default() });
    let (node, datacenter) = (dns.node.clone(), dns.datacenter.clone());
    assert_eq!(dns, ::dns::Config { node, datacenter, ..Default::default() });
    let (own, theirs) = (api.limits, ::api::Config::default());
    assert_eq!(
        (own.value_bytes_max, own.wait_default, own.wait_max),
        (theirs.value_bytes_max, theirs.wait_default, theirs.wait_max)
    );
    assert_eq!(local.check_output_max_size, agent::checks::OUTPUT_BYTES_DEFAULT);
    assert_eq!(::telemetry::metrics::Telemetry { hostname: None, ..telemetry }, Default::default());
}
