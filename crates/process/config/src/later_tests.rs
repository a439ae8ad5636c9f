//! Tests of configurations in the forms of later Consul releases, from files to [`Settings`].

use std::fs;
use std::time::Duration;

use tempfile::TempDir;
use tls::MinVersion;

use super::*;

fn host() -> Host {
    let interfaces = vec![host::Interface::new("eth0", [10, 0, 0, 1].into())];
    Host { name: "host".to_owned(), interfaces }
}

fn directory(files: &[(&str, &str)]) -> (TempDir, Vec<PathBuf>) {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let sources = vec![dir.path().to_owned()];
    (dir, sources)
}

fn from_hcl(text: &str) -> Result<Settings, String> {
    let arguments = Arguments { hcl: vec![text.to_owned()], dev: true, ..Arguments::default() };
    load(arguments, &host()).map_err(|error| error.to_string())
}

#[test]
fn files_of_both_formats_then_flags_then_fragments() {
    let (_dir, sources) = directory(&[
        ("a.json", r#"{"data_dir": "/d", "server": true, "domain": "a"}"#),
        ("b.hcl", r#"server = false domain = "b" service { name = "x" } service { name = "y" }"#),
        ("c.conf", r#"domain = "c""#),
    ]);
    let (written, services) = read_services(&sources, &mut Vec::new()).unwrap();
    assert!(written[1]["name"] == "y" && services[0].service.name == "x");
    let mut arguments = Arguments {
        sources,
        hcl: vec![r#"node_name = "last""#.to_owned()],
        ..Arguments::default()
    };
    arguments.flags.set_text("node_name", "flag").unwrap();
    let settings = load(arguments.clone(), &host()).unwrap();
    assert_eq!(
        (settings.server.enabled, &*settings.dns.domain, &*settings.node.name),
        (false, "b.", "last")
    );
    arguments.format = Some(Format::Hcl);
    assert_eq!(load(arguments, &host()).unwrap().dns.domain, "c.");
}

#[test]
fn errors_name_key_line_and_nearest_key() {
    for (text, ending) in [
        (
            "acl {\n tokens {\n agnet = \"s\" } }",
            "acl.tokens.agnet (line 3); did you mean acl.tokens.agent?",
        ),
        ("\ntelemtry {}", "telemtry (line 2); did you mean telemetry?"),
        ("only_passing = true", "(line 1); did you mean dns_config.only_passing?"),
        ("acl {\n down_policy = \"x\" }", "(acl.down_policy in -hcl, line 2)"),
        (
            "service { name = \"a\"\n port = \"80\" }\nservice { name = \"b\" }",
            "(services[0].port in -hcl, line 2)",
        ),
        (r#"serf_lan_allowed_cidrs = ["10.0.0.0/8"]"#, "with a firewall and a gossip key (line 1)"),
        (
            r#"tls { defaults { tls_min_version = "x" } }"#,
            "(tls.defaults.tls_min_version in -hcl, line 1)",
        ),
        (
            r#"advertise_addr_ipv4 = "::1""#,
            "IPv4 address, not ::1 (advertise_addr_ipv4 in -hcl, line 1)",
        ),
        (r#"alt_domain = "service.consul""#, "(alt_domain in -hcl, line 1)"),
        ("gossip_lan { gossip_nodes = -1 }", "1 and 100 (gossip_lan.gossip_nodes in -hcl, line 1)"),
        (r#"ports { serf_wan = -1 } retry_join_wan = ["a"]"#, "(ports.serf_wan in -hcl, line 1)"),
    ] {
        let error = from_hcl(text).unwrap_err();
        assert!(error.ends_with(ending), "{error}");
    }
}

#[test]
fn the_acl_group_means_the_flat_keys() {
    for (group, flat) in [
        (r#"primary_datacenter = "dc2" acl { enabled = false }"#, ""),
        ("acl = [{ enabled = true }]", r#"acl_datacenter = "dc1" acl_enforce_version_8 = true"#),
        (
            r#"primary_datacenter = "dc2" acl_token = "old"
               acl { enabled = true down_policy = "async-cache" token_ttl = "9s" policy_ttl = "5s" role_ttl = "1h"
                     tokens { default = "d" initial_management = "m" agent_recovery = "r" } }"#,
            r#"acl_datacenter = "dc2" acl_enforce_version_8 = true acl_ttl = "5s"
               acl_token = "d" acl_master_token = "m" acl_agent_master_token = "r""#,
        ),
    ] {
        assert_eq!(from_hcl(group).unwrap().acl, from_hcl(flat).unwrap().acl, "{group}");
    }
}

#[test]
fn each_port_overrides_the_tls_defaults() {
    let text = r#"{"ports": {"https": 8501}, "ca_file": "/flat", "key_file": "/key", "tls": {
        "defaults": {"ca_file": "/ca", "verify_incoming": true, "tls_min_version": "TLSv1_3"},
        "https": {"verify_incoming": false, "cert_file": "/web", "tls_min_version": "TLSv1_2"}}}"#;
    let rpc = from_hcl(text).unwrap().tls;
    let https = rpc.for_https();
    assert_eq!(
        (rpc.verify_incoming, rpc.min_version, &rpc.cert_file),
        (true, MinVersion::Tls13, &None)
    );
    assert_eq!((https.verify_incoming, https.min_version), (false, MinVersion::Tls12));
    let files = [&https.ca_file, &https.cert_file, &https.key_file].map(Clone::clone);
    assert_eq!(files, ["/ca", "/web", "/key"].map(|path| Some(PathBuf::from(path))));
}

#[test]
fn several_client_addresses() {
    let network =
        from_hcl(r#"client_addr = "::1 {{ GetPrivateIPs }} unix:///s ::1""#).unwrap().network;
    let tcp = |text: &str| Listener::Tcp(text.parse().unwrap());
    assert_eq!(
        network.http,
        [tcp("[::1]:8500"), tcp("10.0.0.1:8500"), Listener::Unix("/s".into())]
    );
    assert_eq!(format!("{:?}", network.dns), "[[::1]:8600, 10.0.0.1:8600]");
    let network = from_hcl(r#"addresses { http = "unix:///a b" }"#).unwrap().network;
    assert_eq!(network.http, [Listener::Unix("/a b".into())]);
}

#[test]
fn pools_take_providers_templates_and_timing() {
    let text = r#"retry_join = ["provider=aws tag_key=a tag_value=b", "{{ GetPrivateIP }}:1"]
        retry_join_wan = ["provider=gce tag_value=b"]
        gossip_lan { probe_interval = "200ms" } gossip_wan { probe_timeout = "3s" }"#;
    let settings::GossipConfig { lan, wan, .. } = from_hcl(text).unwrap().gossip;
    std::assert_matches!(lan.providers[..], [discovery::discover::Config::Ec2(_)]);
    std::assert_matches!(wan.providers[..], [discovery::discover::Config::Gce(_)]);
    assert_eq!(lan.retry_join[0].to_string(), "10.0.0.1:1");
    assert_eq!(lan.timing.probe_timeout, Duration::from_millis(100));
    assert_eq!(wan.timing.probe_interval, Duration::from_secs(6));
}

#[test]
fn a_review_reports_every_key_of_every_file() {
    let (_dir, sources) = directory(&[
        (
            "a.hcl",
            "server = true\nsever = 1\nconnect { enabled = true }\nauto_config { enabled = true }\nlog_level = \"x\"",
        ),
        ("b.hcl", "broken {"),
        ("c.json", "{\"ui\": 1,\n\"retry_join\": [\"provider=azure\", \"a\",\n\"provider=mdns\"]}"),
    ]);
    let review = review(&sources, &host());
    let findings = review.files.iter().flat_map(|file| &file.findings);
    let findings: Vec<_> = findings.map(|it| (it.line, it.key.as_str(), it.verdict)).collect();
    let expected = [
        (1, "server", KeyTreatment::Supported),
        (2, "sever", KeyTreatment::Unknown),
        (3, "connect", KeyTreatment::NoEffect),
        (4, "auto_config", KeyTreatment::Refused),
        (5, "log_level", KeyTreatment::Invalid),
        (1, "ui", KeyTreatment::Invalid),
        (2, "retry_join[0]", KeyTreatment::Invalid),
        (3, "retry_join[2]", KeyTreatment::Invalid),
    ];
    assert_eq!(findings, expected);
    std::assert_matches!(&review.errors[..], [error] if error.contains("b.hcl': At 1:9"),
        "{review:?}");
}

#[test]
fn unknown_keys_of_definitions_are_errors() {
    for (field, reason) in [
        (r#""prot": 80"#, "unknown key 'prot' in a definition; did you mean port? (service.prot"),
        (r#""healthcheck": {}"#, "did you mean check? (service.healthcheck"),
        (r#""comment": "x""#, "'comment' in a definition; remove it"),
        (r#""check": {"ttl": "1s", "intervall": "1s"}"#, "did you mean interval?"),
        (r#""Port": 1, "port": 2"#, "is repeated in a definition"),
        (r#""weights": 3"#, "'weights' must be an object"),
    ] {
        let text = format!("{{\"data_dir\": \"/d\", \"service\": {{\"name\": \"a\",\n{field}}}}}");
        let (_dir, sources) = directory(&[("a.json", &text)]);
        let error = load(Arguments { sources, ..Arguments::default() }, &host()).unwrap_err();
        let error = error.to_string();
        assert!(error.contains(reason) && error.ends_with("a.json, line 2)"), "{error}");
    }

    let text = r#"service { name = "a" prot = 80 }"#;
    assert!(from_hcl(text).unwrap_err().starts_with("unknown key 'prot'"));
    let (_dir, sources) = directory(&[("a.hcl", text)]);
    assert_eq!(review(&sources, &host()).files[0].findings[0].verdict, KeyTreatment::Invalid);
}

#[test]
fn an_incomplete_check_of_a_service_is_an_error() {
    let text = r#"service { name = "a" check { http = "http://a/" } }"#;
    let error = from_hcl(text).unwrap_err();
    assert!(error.starts_with("a service's check needs a ttl, or an interval"), "{error}");
    assert!(error.contains("(service.check in "), "{error}");
    from_hcl(r#"service { name = "a" check {} }"#).unwrap();
    let text = r#"{"data_dir": "d", "service": {"name": "a", "check": {"tcp": "a:1"}}}"#;
    let (_dir, sources) = directory(&[("a.json", text)]);
    let error = load(Arguments { sources, ..Arguments::default() }, &host()).unwrap_err();
    assert!(error.to_string().starts_with("a service's check needs a ttl"), "{error}");
}

#[test]
fn a_single_port_may_be_a_block() {
    let text = r#"service { name = "a" ports { name = "http" port = 80 default = true } }"#;
    assert_eq!(from_hcl(text).unwrap().local.definitions.services[0].service.ports().len(), 1);
}

#[test]
fn harmless_settings_cause_a_warning_that_names_them() {
    for (text, key) in [
        (r#"version = "1.22.0""#, "version"),
        (r#"http_config { read_timeout = "15m" }"#, "http_config.read_timeout"),
        ("disable_kv_key_validation = true", "disable_kv_key_validation"),
        (r#"tls_cipher_suites = "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384""#, "tls_cipher_suites"),
        (r#"reconnect_timeout = "10m""#, "reconnect_timeout"),
        (r#"advertise_reconnect_timeout = "10m""#, "advertise_reconnect_timeout"),
        ("retry_max_wan = 3", "retry_max_wan"),
        (r#"unix_sockets { group = "consul" }"#, "unix_sockets"),
        (r#"advertise_addr_wan = "{{ GetPublicIP }}""#, "advertise_addr_wan"),
        (r#"retry_join = ["{{ GetPublicIP }}"]"#, "retry_join"),
    ] {
        let settings::Diagnostics { warnings, ignored, .. } = from_hcl(text).unwrap().diagnostics;
        std::assert_matches!(&[warnings, ignored].concat()[..], [only] if only.contains(key),
            "{text}");
    }
}

#[test]
fn a_gossip_key_that_is_meant_to_be_optional_causes_a_warning() {
    let text = r#"encrypt = "MDEyMzQ1Njc4OWFiY2RlZg==" encrypt_verify_outgoing = false"#;
    let warnings = from_hcl(text).unwrap().diagnostics.warnings;
    assert!(warnings[0].ends_with("once all agents have the key"), "{warnings:?}");
}

#[test]
fn values_are_as_weakly_typed_as_in_a_current_consul() {
    for (weak, plain) in [
        (
            r#"{"datacenter": ["a"], "node_meta": [{"b": null}],}"#,
            r#"datacenter = "a" node_meta { b = "" }"#,
        ),
        (
            r#"{"node_meta": [], "retry_join": [null], "retry_max": -1, "ports": {"http": 80.5}}"#,
            "ports { http = 80 }",
        ),
        (
            r#"recursors = ["10.0.0.2 10.0.0.3", "10.0.0.2"]"#,
            r#"recursors = ["10.0.0.2", "10.0.0.3"]"#,
        ),
        (r#"bind_addr = " 10.0.0.2 ""#, r#"bind_addr = "10.0.0.2""#),
        (
            r#"{"service": [{"name": ["a"], "meta": [{"b": "c"}], "weights": [{"passing": 2}], "check": [{"ttl": "1s"}]}]}"#,
            r#"service { name = "a" meta { b = "c" } weights { passing = 2 } check { ttl = "1s" } }"#,
        ),
    ] {
        let (mut weak, plain) = (from_hcl(weak).unwrap(), from_hcl(plain).unwrap());
        weak.diagnostics.redacted.clone_from(&plain.diagnostics.redacted);
        assert_eq!(weak, plain);
    }
}

#[test]
fn zero_disables_a_port_or_a_limit() {
    use settings::ClientConnections::{AtMost, Share, Unlimited};
    assert!(from_hcl("ports { dns = 0 }").unwrap().network.dns.is_empty());
    for (text, expected) in [
        ("limits {}", Share),
        ("limits { http_max_conns_per_client = 0 }", Unlimited),
        ("limits { http_max_conns_per_client = 7 }", AtMost(7)),
    ] {
        assert_eq!(from_hcl(text).unwrap().api.limits.client_connections, expected, "{text}");
    }
}

#[test]
fn rules_for_nodes_apply_wherever_acls_are_enabled() {
    for (text, expected) in [
        ("ui = true", false),
        (r#"acl_datacenter = "dc1""#, true),
        (r#"acl_datacenter = "dc1" acl_enforce_version_8 = false"#, false),
    ] {
        assert_eq!(from_hcl(text).unwrap().acl.server.enforce_version_8, expected, "{text}");
    }
}

#[test]
fn scripts_run_in_files_and_need_a_setting_over_http() {
    for (text, expected) in [
        ("ui = true", (true, false)),
        ("enable_local_script_checks = true", (true, false)),
        ("enable_local_script_checks = false", (false, false)),
        ("enable_script_checks = true", (true, true)),
        ("enable_script_checks = false", (false, false)),
        ("enable_script_checks = false enable_local_script_checks = true", (true, false)),
        ("enable_script_checks = true enable_local_script_checks = false", (false, true)),
    ] {
        let local = from_hcl(text).unwrap().local;
        assert_eq!((local.runs_file_scripts, local.accepts_http_scripts), expected, "{text}");
    }
}

#[test]
fn the_wildcard_of_ipv4_opens_ipv6_only_on_request() {
    use platform::sockets::Families::{Both, Own, System};
    for (addresses, more, families, adds_loopback) in [
        ("0.0.0.0", "", System, true),
        ("0.0.0.0", "dual_stack = true", Both, false),
        ("0.0.0.0", r#"advertise_addr = "fd00::1""#, Both, false),
        ("0.0.0.0", r#"advertise_addr_wan = "fd00::1""#, Both, false),
        ("0.0.0.0", r#"advertise_addr_wan = "fd00::1" dual_stack = false"#, System, true),
        ("0.0.0.0 ::1", "", Own, false),
        ("0.0.0.0 fd00::1", "", Own, true),
        ("::", "", Both, false),
        ("::", "dual_stack = false", System, false),
    ] {
        let network = from_hcl(&format!("client_addr = {addresses:?} {more}")).unwrap().network;
        let first = network.dns[0];
        let found = (network.families(first), network.ipv6_loopback(first).is_some());
        assert_eq!(found, (families, adds_loopback), "{addresses} {more}");
    }
}

#[test]
fn no_file_of_a_directory_is_skipped_for_its_keys() {
    for (text, reason) in [
        (r#"key "app/" { policy = "write" }"#, "this file has ACL rules"),
        ("acls { enabled = true }", "Config has invalid keys"),
    ] {
        let (_dir, sources) = directory(&[("a.hcl", text)]);
        let error = read_services(&sources, &mut Vec::new()).unwrap_err();
        assert!(error.to_string().contains(&format!("a.hcl': {reason}")), "{error}");
    }
}
