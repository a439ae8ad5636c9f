//! Tests of the keys that Consul added after 0.7.1.

use std::time::Duration;

use model::Weights;
use serde_json::json;
use specs::definition::{Alias, CheckKind, HttpRequest, Timing, TlsOptions};

use super::*;

fn read(mut service: Value) -> Result<ServiceDefinition, String> {
    service["name"] = json!("web");
    let list = [service];
    let mut document = Document::new();
    document.insert("services", json!(list));
    let problem = [unusable_fields, scope_fields, unknown_keys]
        .into_iter()
        .find_map(|find| find(&document).pop());
    let read = problem.map_or_else(|| services(&list, &mut Vec::new()), Err);
    read.map(|mut services| services.remove(0)).map_err(|problem| problem.why)
}

#[test]
fn decodes_details_and_checks() {
    let ServiceDefinition { service, checks, .. } = read(json!({
        "meta": {"Ver_sion": 2}, "weights": {"passing": 5}, "namespace": "default", "connect": {},
        "tagged_addresses": {"wan": {"address": "w", "port": 1}},
        "checks": [
            {"id": "c", "http": "u", "method": "PUT", "header": {"A": ["b"]}, "body": "x", "interval": 1,
             "expected_statuses": [401, "200-299"], "expected_text": "up",
             "disable_redirects": true, "failures_before_warning": 2, "output_max_size": 9},
            {"check_id": "d", "tcp": "a", "tcp_use_tls": true, "tls_server_name": "n", "interval": 1},
            {"grpc": "a", "grpc_use_tls": true, "interval": 1},
            {"h2ping": "a", "interval": 1},
            {"h2ping": "a", "h2ping_use_tls": false, "interval": 1},
            {"udp": "a", "interval": 1},
            {"alias_node": "n", "alias_service": "s"},
        ],
    }))
    .unwrap();
    assert_eq!(service.meta, [("Ver_sion".into(), "2".into())].into());
    assert_eq!(service.weights(), Weights { passing: 5, warning: 1 });
    assert_eq!(service.address_and_port(true), (&"w".into(), 1));
    assert_eq!((&checks[0].id, &checks[1].id), (&"c".into(), &"d".into()));
    assert_eq!((checks[0].failures_before_warning, checks[0].output_max_size), (2, 9));

    let timing = Timing { interval: Duration::from_nanos(1), timeout: Duration::ZERO };
    let tls = |name: &str| TlsOptions { skip_verify: false, server_name: name.into() };
    let (method, header) = ("PUT".into(), [("A".into(), vec!["b".into()])].into());
    let request = HttpRequest {
        method,
        header,
        body: "x".into(),
        disable_redirects: true,
        expected_statuses: specs::definition::Statuses(vec!["401".into(), "200-299".into()]),
        expected_text: "up".into(),
    };
    let expected = [
        CheckKind::Http { url: "u".into(), request: request.into(), tls: tls(""), timing },
        CheckKind::Tcp { address: "a".into(), tls: Some(tls("n")), timing },
        CheckKind::Grpc { target: "a".into(), tls: Some(tls("")), timing },
        CheckKind::H2Ping { address: "a".into(), tls: Some(tls("")), timing },
        CheckKind::H2Ping { address: "a".into(), tls: None, timing },
        CheckKind::Udp { address: "a".into(), timing },
        CheckKind::Alias(Alias { node: "n".into(), service: "s".into() }),
    ];
    assert_eq!(checks.into_iter().filter_map(|check| check.kind).collect::<Vec<_>>(), expected);
}

#[test]
fn decodes_socket_ports_and_locality() {
    let text = r#"service {
        name = "web" socket_path = "/s" locality { region = "eu" zone = "eu-a" }
        ports = [{ name = "http", port = 80, default = true }]
    }"#;
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("web.hcl"), text).unwrap();
    let (_, read) = crate::read_services(&[dir.path().to_owned()], &mut Vec::new()).unwrap();
    let service = &read[0].service;
    assert_eq!((service.socket_path(), service.port), (&b"/s"[..], 80));
    assert_eq!(service.ports()[0].name, "http");
    assert_eq!(service.locality().unwrap().zone, "eu-a");
}

#[test]
fn refuses_by_name() {
    for (service, expected) in [
        (json!({"ports": [{"name": "a", "port": 1}]}), "exactly one of the Ports"),
        (json!({"locality": {"zone": "a"}}), "zone cannot be set without region"),
        (json!({"locality": {"regoin": "a"}}), "did you mean region?"),
        (json!({"namespace": "a"}), "'namespace' can only be"),
        (json!({"meta": {"a b": ""}}), "Key contains invalid characters"),
        (json!({"weights": {"passing": 0}}), "Passing must be from 1"),
        (json!({"weights": {"pasing": 2}}), "did you mean passing?"),
        (json!({"prot": 80}), "unknown key 'prot' in a definition; did you mean port?"),
        (json!({"checks": [{"intervall": "1s"}]}), "did you mean interval?"),
        (json!({"check": {"os_service": "web"}}), "OSService checks are not supported"),
        (json!({"check": {"grpc": "a:1"}}), "GRPC needs an Interval"),
        (json!({"check": {"header": {"A": 1}}}), "header 'A' must be a list of strings"),
    ] {
        let error = read(service).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn warns_of_checks_that_share_an_id() {
    let list = [
        json!({"name": "a", "checks": [{"id": "up", "ttl": "1s"}, {}]}),
        json!({"name": "b", "check": {"id": "UP", "ttl": "1s"}}),
    ];
    let mut warnings = Vec::new();
    let read = services(&list, &mut warnings).unwrap();
    assert_eq!((&read[0].checks[0].id, &read[1].checks[0].id), (&"up".into(), &"".into()));
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].starts_with("check id 'UP' is used more than once"));
}

#[test]
fn reads_dotted_meta_keys_and_quoted_numbers() {
    let ServiceDefinition { service, checks, .. } = read(json!({
        "meta": {"app.version": null}, "weights": {"passing": "5"},
        "tagged_addresses": {"wan": {"address": "w", "port": "80"}},
        "check": {"ttl": "1s", "output_max_size": "9"},
    }))
    .unwrap();
    assert_eq!(service.meta, [("app.version".into(), "".into())].into());
    assert_eq!((service.weights().passing, service.address_and_port(true).1), (5, 80));
    assert_eq!(checks[0].output_max_size, 9);
    assert!(read(json!({"weights": {"passing": "x"}})).unwrap_err().contains("wrong type"));
}

#[test]
fn a_service_is_registered_without_the_fields_of_missing_features() {
    for (name, text) in [
        ("a.json", r#"{"service": {"name": "a", "kind": "frontend"}}"#),
        ("a.hcl", r#"service { name = "a" connect { sidecar_service {} } }"#),
        ("a.json", r#"{"service": {"name": "a", "namespace": "shop"}}"#),
    ] {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(name), text).unwrap();
        let mut warnings = Vec::new();
        let read = crate::read_services(&[dir.path().to_owned()], &mut warnings);
        assert_eq!((read.unwrap().1.len(), warnings.len()), (1, 1), "{text}: {warnings:?}");
    }
}
