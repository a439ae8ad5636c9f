use std::fs;

use super::*;
use crate::host::Interface;
use crate::keys::{KEYS, Values};

fn host() -> Host {
    Host { name: "host".to_owned(), interfaces: vec![Interface::new("eth0", [10, 0, 0, 1].into())] }
}

/// Reviews texts as files, of which those that begin with a brace are JSON.
fn review_of(texts: &[&str]) -> Review {
    let dir = tempfile::tempdir().unwrap();
    for (number, text) in texts.iter().enumerate() {
        let extension = if text.starts_with('{') { "json" } else { "hcl" };
        fs::write(dir.path().join(format!("{number}.{extension}")), text).unwrap();
    }
    review(&[dir.path().to_owned()], &host())
}

/// Returns the keys with a verdict, between spaces.
fn keys_with(review: &Review, verdict: KeyTreatment) -> String {
    let findings = review.files.iter().flat_map(|file| &file.findings);
    Vec::from_iter(findings.filter(|it| it.verdict == verdict).map(|it| it.key.as_str())).join(" ")
}

#[test]
fn keys_without_effect_are_not_supported() {
    let cases: &[(&[&str], &str)] = &[
        (&["server = true session_ttl_min = \"1s\" ui = false"], ""),
        (&["server = false session_ttl_min = \"1s\""], "session_ttl_min"),
        (&["session_ttl_min = \"1s\""], ""),
        (&["server = false gossip_wan { gossip_nodes = 2 }"], "gossip_wan.gossip_nodes"),
        (&["server = true retry_max_wan = 3"], "retry_max_wan"),
        (&["disable_update_check = false\nsegment = \"\""], "disable_update_check segment"),
        (&["log_level = \"warn\"", "log_level = \"info\""], "log_level"),
        (&[r#"{"server": true}"#, r#"{"server": false}"#], "server"),
        (&["ui = false ui_config { enabled = true }"], "ui_config.enabled"),
        (&["ports { server = 0 }"], "ports.server"),
        (&["ports { dns = 0 }"], ""),
        (&["ports { dns = -1 } recursors = [\"10.0.0.2\"]"], "recursors"),
        (&["ports { https = 8501 }"], "ports.https"),
        (&["log_rotate_bytes = 9"], "log_rotate_bytes"),
        (&["server = true primary_datacenter = \"dc1\""], "primary_datacenter"),
        (&["server = true acl { enabled = true policy_ttl = \"1h\" }"], "acl.policy_ttl"),
        (
            &["server = true acl { enabled = true } acl_enforce_version_8 = false"],
            "acl_enforce_version_8",
        ),
        (
            &[
                "server = true primary_datacenter = \"a\" acl { enabled = true default_policy = \"deny\" }",
            ],
            "acl.default_policy",
        ),
        (&["ca_file = \"/a\""], "ca_file"),
        (
            &["verify_outgoing = true ca_file = \"/a\" tls { defaults { ca_file = \"/b\" } }"],
            "ca_file",
        ),
        (&[r#"check { name = "c" http = "u" method = "GET" interval = "1s" timeout = "1s" }"#], ""),
        (&[r#"check { name = "c" tcp = "a" method = "GET" interval = "1s" }"#], "check.method"),
        (
            &[r#"service { name = "a" check { ttl = "1s" timeout = "1s" } }"#],
            "service.check.timeout",
        ),
    ];
    for (texts, expected) in cases {
        let review = review_of(texts);
        assert_eq!(keys_with(&review, KeyTreatment::NoEffect), *expected, "{texts:?}: {review:?}");
    }
}

#[test]
fn a_role_that_no_file_names_is_not_assumed() {
    let keys = "verify_incoming = true verify_outgoing = true ca_file = \"/a\" cert_file = \"/b\" key_file = \"/c\"
        auto_encrypt { allow_tls = true } bootstrap_expect = 3 log_rotate_bytes = 9";
    let review = review_of(&[keys]);
    assert_eq!(keys_with(&review, KeyTreatment::NoEffect), "log_rotate_bytes", "{review:?}");
    assert_eq!(keys_with(&review, KeyTreatment::Invalid), "", "{review:?}");
    let warnings = review.warnings.join("\n");
    assert!(!warnings.contains("no effect"), "{warnings}");
    assert!(warnings.contains("a server needs verify_incoming"), "{warnings}");

    let review = review_of(&[keys, "server = false"]);
    assert!(keys_with(&review, KeyTreatment::NoEffect).contains("verify_incoming"), "{review:?}");

    // A fault of one role is a warning, and one of each an error.
    let review = review_of(&["auto_encrypt { tls = true }"]);
    assert_eq!(keys_with(&review, KeyTreatment::Invalid), "", "{review:?}");
    assert!(review.warnings.iter().any(|it| it.starts_with("a server would not start")));
    let review = review_of(&["auto_encrypt { tls = true } bootstrap_expect = 3"]);
    assert!(review.errors.iter().any(|it| it.starts_with("a server would not")), "{review:?}");
    assert!(review.errors.iter().any(|it| it.starts_with("a client agent would")), "{review:?}");
}

#[test]
fn a_definition_that_loses_a_field_is_invalid() {
    for (text, key) in [
        (r#"{"service": {"name": "a", "namespace": "shop"}}"#, "service.namespace"),
        (
            r#"{"service": {"name": "a", "check": {"ttl": "1s", "partition": "b"}}}"#,
            "service.check.partition",
        ),
        (r#"{"services": [{"name": "a", "check": {"http": "u"}}]}"#, "services[0].check"),
    ] {
        let review = review_of(&[text]);
        let keys =
            [KeyTreatment::Invalid, KeyTreatment::Supported].map(|it| keys_with(&review, it));
        assert_eq!(keys, [key, ""], "{text}");
    }
}

#[test]
fn defaults_are_reported_unless_a_key_decides() {
    let has = |text, part: &str| review_of(&[text]).defaults.iter().any(|it| it.starts_with(part));
    for (setting, line) in [
        ("follow_redirects = true", "follow_redirects"),
        ("server = false", "server_rejoin_age_max"),
    ] {
        assert!(has("server = true", line) && !has(setting, line), "{line}");
    }
}

#[test]
fn changes_since_consul_0_7_are_named_where_they_apply() {
    let data_dir = tempfile::tempdir().unwrap();
    let checks = data_dir.path().join("checks");
    fs::create_dir(&checks).unwrap();
    let script = r#"{"Check": {"CheckID": "disk"}, "ChkType": {"Args": ["df"], "TTL": -1}}"#;
    let ttl = r#"{"Check": {"CheckID": "beat"}, "ChkType": {"Script": "", "TTL": 1}}"#;
    fs::write(checks.join("0a"), script).unwrap();
    fs::write(checks.join("0b"), ttl).unwrap();
    let used = &*format!("data_dir = {:?}", data_dir.path());
    let acls = r#"acl_datacenter = "dc1""#;
    let sink = r#"statsd_addr = "10.0.0.9:8125""#;
    let in_file =
        r#"enable_script_checks = false check { name = "c" args = ["df"] interval = "9s" }"#;
    let cases: &[(&[&str], &str, bool)] = &[
        (&[], "wakes no watch", true),
        (&[], "403", false),
        (&[acls], "403", true),
        (&[acls], "acl_enforce_version_8", true),
        (&[acls, "acl_enforce_version_8 = false"], "acl_enforce_version_8", false),
        (&[sink], "single_prefix", true),
        (&[sink, "telemetry { single_prefix = false }"], "single_prefix", false),
        (&[in_file], "enable_local_script_checks", true),
        (&[used], r#"has stored some ("disk")"#, true),
        (&[used, "enable_script_checks = true"], "has stored some", false),
    ];
    for (texts, part, is_named) in cases {
        let review = review_of(&[&["server = false"], *texts].concat());
        let mut changes = review.defaults.iter().filter(|line| line.contains("Consul 0.7"));
        assert_eq!(changes.any(|line| line.contains(part)), *is_named, "{texts:?}: {review:?}");
    }
}

#[test]
fn a_port_that_loses_its_verification_is_an_error() {
    let https = r#"server = false ports { https = 8501 } cert_file = "/c" key_file = "/k""#;
    let flat = "verify_incoming = true verify_incoming_https = false";
    let in_group = "verify_incoming = true tls { https { verify_incoming = false } }";
    for (texts, is_error) in
        [([https, flat], true), (["server = false", flat], false), ([https, in_group], false)]
    {
        let errors = review_of(&texts).errors;
        let is_named = errors.iter().any(|error| error.contains("= false overrides"));
        assert_eq!(is_named, is_error, "{texts:?}: {errors:?}");
    }
}

#[test]
fn the_manual_has_each_deliberate_difference() {
    let path =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/coming-from-consul/differences.md");
    let page = fs::read_to_string(path).unwrap();
    let (_, section) = page.split_once("## Defaults of a current Consul").unwrap();
    let section = section.split("\n## ").next().unwrap();
    for (path, ..) in defaults::DELIBERATE {
        assert!(section.contains(&format!("`{path}`")), "{path}");
    }
}

#[test]
fn conditions_name_only_keys() {
    let document = Document::new();
    let settings = settings::validate(&document, true, &host()).unwrap();
    for (_, patterns, _) in effect::conditions(&Values::new(&[&document]), &settings) {
        for pattern in patterns.split_whitespace() {
            let mut keys = KEYS.iter().filter(|key| key.into.is_none());
            assert!(keys.any(|key| effect::matches(pattern, key.path)), "{pattern}");
        }
    }
}

#[test]
fn scripts_that_would_not_run_and_sidecars_are_missing() {
    let service = r#"service { name = "a" check { args = ["true"] interval = "9s" } }"#;
    let cases = [
        ("", ""),
        ("enable_script_checks = false", "service.check"),
        ("enable_script_checks = false enable_local_script_checks = true", ""),
        (r#"service { name = "b" connect { sidecar_service {} } }"#, "service.connect"),
    ];
    for (other, refused) in cases {
        let review = review_of(&[service, &format!("ui = true {other}")]);
        assert_eq!(keys_with(&review, KeyTreatment::Refused), refused, "{other}");
    }
}
