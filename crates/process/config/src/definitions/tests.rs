use std::time::Duration;

use serde_json::json;
use specs::definition::{CheckKind, Status, Timing, TlsOptions};

use super::*;

#[test]
fn validates_definitions() {
    type Validator = fn(&[Value]) -> Result<(), String>;
    let check_services: Validator = |list| {
        let read = services(list, &mut Vec::new());
        read.map(drop).map_err(|problem| problem.why)
    };
    let check_checks: Validator = |list| {
        let read = checks(list);
        read.map(drop).map_err(|problem| problem.why)
    };
    let cases: &[(Validator, Value, &str)] = &[
        (check_services, json!({"Name": "web", "Port": 80, "nonsense": {}}), ""),
        (
            check_services,
            json!({"name": "web", "enable_tag_override": true, "checks": [{"ttl": "5s"}]}),
            "",
        ),
        (
            check_services,
            json!({"id": "w"}),
            "Failed to register service 'w': Service name missing",
        ),
        (
            check_services,
            json!({"name": "w", "port": "80"}),
            "a definition's 'port' has a value of the wrong type: \"80\"",
        ),
        (
            check_services,
            json!({"name": "w", "check": {"interval": "5"}}),
            "invalid interval in a definition: time: missing unit in duration 5",
        ),
        (check_checks, json!({"name": "c", "TTL": "5s"}), ""),
        (check_checks, json!({"ttl": "5s"}), "Failed to register check '': CheckID missing"),
        (
            check_checks,
            json!({"name": "c", "script": "x"}),
            "Failed to register check 'c': Check type is not valid",
        ),
        (
            check_services,
            json!({"name": "w", "check": 5}),
            "Failed to register service '': a check must be an object",
        ),
        (
            check_services,
            json!({"name": "w", "checks": {"token": "secret"}}),
            "a definition's 'checks' has a value of the wrong type: an object",
        ),
        (
            check_services,
            json!({"name": "w", "tags": [1]}),
            "a definition's 'tags' has a value of the wrong type: a list",
        ),
        (
            check_services,
            json!({"name": "w", "check": {"status": "fine"}}),
            "Failed to register check '': status must be 'passing', 'warning' or 'critical', not 'fine'",
        ),
        (
            check_checks,
            json!({"name": "c", "ttl": "5s", "failures_before_critical": -1}),
            "a definition's 'failuresbeforecritical' can't be -1",
        ),
        (
            check_checks,
            json!({"name": "c", "interval": "5s", "args": []}),
            "Failed to register check 'c': Check type is not valid",
        ),
    ];
    for (validator, definition, problem) in cases {
        let expected = if problem.is_empty() { Ok(()) } else { Err((*problem).to_owned()) };
        assert_eq!(validator(std::slice::from_ref(definition)), expected, "{definition}");
    }
}

#[test]
fn decodes_services() {
    let second = Duration::from_secs(1);
    let check = |kind| CheckDefinition { kind: Some(kind), ..CheckDefinition::default() };
    let cases = [
        (json!({"name": "web"}), ServiceDefinition::default()),
        (
            json!({"ID": "w1", "Name": "web", "Tags": ["b", "a"], "tag": "c", "Address": "10.0.0.1", "PORT": 80.0,
                   "Token": "t", "Enable_Tag_Override": true, "unknown": {}, "check": null}),
            ServiceDefinition {
                service: Service {
                    id: "w1".into(),
                    tags: Some(vec!["b".into(), "a".into()]),
                    address: "10.0.0.1".into(),
                    port: 80,
                    enable_tag_override: true,
                    ..Service::default()
                },
                token: "t".into(),
                ..ServiceDefinition::default()
            },
        ),
        (
            json!({"name": "web", "tag": "c"}),
            ServiceDefinition {
                service: Service { tags: Some(vec!["c".into()]), ..Service::default() },
                ..ServiceDefinition::default()
            },
        ),
        (
            json!({"name": "web", "tags": [], "check": {"ttl": "1s"},
                   "checks": [{"tcp": "a:1", "interval": 1_000_000_000}, {}]}),
            ServiceDefinition {
                service: Service { tags: Some(Vec::new()), ..Service::default() },
                checks: vec![
                    check(CheckKind::Tcp {
                        address: "a:1".to_owned(),
                        tls: None,
                        timing: Timing { interval: second, timeout: Duration::ZERO },
                    }),
                    check(CheckKind::Ttl(second)),
                ],
                ..ServiceDefinition::default()
            },
        ),
    ];
    for (input, mut expected) in cases {
        expected.service.name = "web".into();
        assert!(
            services(std::slice::from_ref(&input), &mut Vec::new()) == Ok(vec![expected]),
            "{input}"
        );
    }
}

#[test]
fn decodes_checks() {
    let timing = Timing { interval: Duration::from_secs(10), timeout: Duration::from_millis(300) };
    let line = Script::Shell("true".to_owned());
    let words = Script::Args(vec!["/bin/true".to_owned(), "-x".to_owned()]);
    let cases = [
        (json!({"script": "true"}), CheckKind::Script { script: line.clone(), timing }),
        (
            json!({"script": ["/bin/true", "-x"]}),
            CheckKind::Script { script: words.clone(), timing },
        ),
        (
            json!({"args": ["/bin/true", "-x"], "script": "true"}),
            CheckKind::Script { script: words, timing },
        ),
        (
            json!({"docker_container_id": "box", "Script": "true", "args": [], "shell": "/bin/ash"}),
            CheckKind::Docker {
                container: "box".to_owned(),
                shell: "/bin/ash".to_owned(),
                script: line,
                timing,
            },
        ),
        (
            json!({"HTTP": "https://localhost", "TLSSkipVerify": true, "script": "", "tcp": ""}),
            CheckKind::Http {
                url: "https://localhost".to_owned(),
                request: Box::default(),
                tls: TlsOptions { skip_verify: true, ..TlsOptions::default() },
                timing,
            },
        ),
    ];
    for (input, kind) in cases {
        let mut definition = json!({"id": "c1", "name": "c", "notes": "for people", "ServiceID": "w", "status": "warning",
            "token": "t", "interval": "10s", "timeout": "300ms", "deregister_critical_service_after": "90m",
            "success_before_passing": 2, "FailuresBeforeCritical": 3});
        let fields = definition.as_object_mut().unwrap();
        fields.extend(input.as_object().unwrap().clone());
        let expected = CheckDefinition {
            id: "c1".into(),
            name: "c".into(),
            notes: "for people".into(),
            service_id: "w".into(),
            status: Some(Status::Warning),
            token: "t".into(),
            kind: Some(kind),
            deregister_after: Duration::from_secs(90 * 60),
            success_before_passing: 2,
            failures_before_critical: 3,
            ..CheckDefinition::default()
        };
        assert!(checks(&[definition]) == Ok(vec![expected]), "{input}");
    }
}
