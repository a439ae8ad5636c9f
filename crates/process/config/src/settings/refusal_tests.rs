//! Tests of the settings that turn a protection on only by half, and of those that only seem to conflict.

use std::fs;

use crate::{Arguments, Host, Settings, load, review};

const AGENT: &str = r#"node_name = "n" bind_addr = "127.0.0.1" data_dir = "/nonexistent""#;

fn settings(text: &str, dev: bool) -> Result<Settings, String> {
    let arguments = Arguments { hcl: vec![format!("{AGENT} {text}")], dev, ..Arguments::default() };
    load(arguments, &Host::default()).map_err(|error| error.to_string())
}

/// Returns the errors that `consul migrate check` shows.
fn reviewed(text: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.hcl");
    fs::write(&file, format!("{AGENT} {text}")).unwrap();
    review(&[file], &Host::default()).errors.concat()
}

/// Asserts that a start and a review refuse the settings with a text that has `reason`, or accept them if that is empty.
fn assert_refusal(text: &str, reason: &str) {
    let refusal = settings(text, false).unwrap().diagnostics.refusals.concat();
    assert!(refusal.contains(reason), "{text}: {refusal}");
    assert_eq!(refusal.is_empty(), reason.is_empty(), "{text}: {refusal}");
    assert!(reviewed(text).contains(&refusal), "{text}");
}

#[test]
fn access_control_is_on_or_off() {
    for (text, reason) in [
        ("server = true acl { enabled = true }", "acl.default_policy"),
        (r#"server = true acl_datacenter = "DC1""#, "acl.default_policy"),
        (r#"server = true acl { enabled = true default_policy = "" }"#, "acl.default_policy"),
        (r#"server = true acl { enabled = true default_policy = "allow" }"#, ""),
        (r#"server = true acl { enabled = true } acl_default_policy = "deny""#, ""),
        (r#"server = true acl { enabled = true } primary_datacenter = "other""#, ""),
        ("server = false acl { enabled = true }", ""),
        ("server = true init = true acl { enabled = true }", ""),
        (r#"server = true acl { tokens { initial_management = "t" } }"#, "acl.enabled"),
        (r#"server = true acl_master_token = "t" primary_datacenter = "dc1""#, "acl.enabled"),
        (r#"server = true acl_master_token = "t" acl { enabled = false }"#, ""),
        (r#"server = true acl_master_token = "t" init = true"#, ""),
    ] {
        assert_refusal(text, reason);
    }
    assert!(settings("acl { enabled = true }", true).unwrap().diagnostics.refusals.is_empty());
}

#[test]
fn a_certificate_needs_a_use() {
    const PAIR: &str = r#"cert_file = "c" key_file = "k""#;
    const HTTPS: &str = "ports { https = 8501 }";
    const OTHER: &str = r#"tls { https { cert_file = "h" key_file = "k" } }"#;
    for (parts, reason) in [
        (&[PAIR][..], "cert_file is set"),
        (&[PAIR, "verify_incoming = false verify_server_hostname = false"], "cert_file is set"),
        (&["tls { defaults {", PAIR, "} }"], "cert_file is set"),
        (&[OTHER], "cert_file is set"),
        (&[PAIR, OTHER, HTTPS], "cert_file is set"),
        (&[r#"ca_file = "a""#], "ca_file or ca_path is set"),
        (&[PAIR, "verify_outgoing = false"], ""),
        (&[PAIR, "tls { internal_rpc { verify_outgoing = true } }"], ""),
        (&[PAIR, "verify_server_hostname = true"], ""),
        (&[PAIR, HTTPS], ""),
        (&[OTHER, HTTPS, r#"ca_file = "a""#], ""),
        (&[PAIR, "enable_agent_tls_for_checks = true"], ""),
        (&[PAIR, r#"join_token = "t""#], ""),
    ] {
        for role in ["server = true", "server = false"] {
            assert_refusal(&format!("{role} {}", parts.join(" ")), reason);
        }
    }
}

#[test]
fn an_expectation_of_one_server_conflicts_with_nothing() {
    for (text, dev) in [("server = true bootstrap = true", false), ("", true)] {
        let server = settings(&format!("{text} bootstrap_expect = 1"), dev).unwrap().server;
        assert_eq!((server.bootstrap, server.bootstrap_expect), (true, None));
        settings(&format!("{text} bootstrap_expect = 3"), dev).unwrap_err();
    }
}
