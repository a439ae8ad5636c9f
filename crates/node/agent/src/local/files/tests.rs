use std::fs;

use super::check_file::check_json;
use super::*;
use crate::definition::{Alias, HttpRequest, Script, Timing, TlsOptions};

mod exchange;

fn written(batch: Batch) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    batch.write(dir.path()).unwrap();
    dir
}

fn service(id: &str) -> Service {
    Service {
        id: id.into(),
        name: "web".into(),
        tags: Some(vec!["a".into(), "b".into()]),
        address: "10.0.0.9".into(),
        port: 80,
        enable_tag_override: true,
        ..Service::default()
    }
}

fn check(id: &str) -> Check {
    Check {
        node: "n1".into(),
        check_id: id.into(),
        name: "a name".into(),
        status: "critical".into(),
        notes: "a note".into(),
        output: "an output".into(),
        service_id: "web".into(),
        service_name: "web".into(),
        ..Check::default()
    }
}

fn definition(id: &str, kind: Option<CheckKind>) -> CheckDefinition {
    CheckDefinition {
        id: id.into(),
        name: "a name".into(),
        notes: "a note".into(),
        service_id: "web".into(),
        token: "secret".into(),
        kind,
        deregister_after: Duration::from_secs(90),
        success_before_passing: 3,
        failures_before_critical: 2,
        ..CheckDefinition::default()
    }
}

fn kinds() -> Vec<CheckKind> {
    let timing = Timing { interval: Duration::from_millis(1500), timeout: Duration::from_secs(1) };
    let line = || Script::Shell("exit 0".to_owned());
    let list = || Script::Args(vec!["/bin/true".to_owned(), "x".to_owned()]);
    vec![
        CheckKind::Ttl(Duration::from_secs(10)),
        CheckKind::Script { script: line(), timing },
        CheckKind::Script { script: list(), timing },
        CheckKind::Http {
            url: "http://localhost/".to_owned(),
            request: Box::default(),
            tls: TlsOptions { skip_verify: true, ..TlsOptions::default() },
            timing,
        },
        CheckKind::Tcp { address: "localhost:22".to_owned(), tls: None, timing },
        CheckKind::Docker {
            container: "c".to_owned(),
            shell: "/bin/zsh".to_owned(),
            script: list(),
            timing,
        },
    ]
}

#[test]
fn file_format_is_that_of_consul() {
    let mut batch = Batch::default();
    batch.add(&FileChange::Service {
        service: Arc::new(service("web")),
        token: "secret".into(),
        defined_checks: Vec::new(),
    });
    batch.add(&FileChange::Check {
        check: Arc::new(check("service:web")),
        definition: Box::new(CheckDefinition {
            success_before_passing: 0,
            failures_before_critical: 0,
            ..definition("service:web", Some(kinds().swap_remove(0)))
        }),
    });
    let dir = written(batch);
    let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
    assert_eq!(
        read("services/2567a5ec9705eb7ac2c984033e06189d"),
        r#"{"Token":"secret","Service":{"ID":"web","Service":"web","Tags":["a","b"],"Address":"10.0.0.9","Port":80,"EnableTagOverride":true,"CreateIndex":0,"ModifyIndex":0},"Source":"remote"}"#
    );
    assert_eq!(
        read(&format!("checks/{}", file_name(&"service:web".into()))),
        r#"{"Check":{"Node":"n1","CheckID":"service:web","Name":"a name","Status":"critical","Notes":"a note","Output":"","ServiceID":"web","ServiceName":"web","Type":"ttl"},"ChkType":{"HTTP":"","TCP":"","Interval":0,"DockerContainerID":"","Shell":"","TLSSkipVerify":false,"Timeout":0,"TTL":10000000000,"DeregisterCriticalServiceAfter":90000000000,"Status":"","Notes":"a note"},"Token":"secret","Source":"remote"}"#
    );
    let state = state_json(&"c".into(), Status::Warning, &"hm".into(), 1_479_000_000);
    assert_eq!(
        String::from_utf8(state).unwrap(),
        r#"{"CheckID":"c","Output":"hm","Status":"warning","Expires":1479000000}"#
    );
}

#[test]
fn persisted_state_round_trips() {
    let mut batch = Batch::default();
    let mut expected = Vec::new();
    let kinds = kinds().into_iter().map(Some).chain([None]);
    for (number, kind) in kinds.enumerate() {
        let id = format!("c{number}");
        let has_kind = kind.is_some();
        let mut definition = definition(&id, kind);
        batch.add(&FileChange::Check {
            check: Arc::new(check(&id)),
            definition: Box::new(definition.clone()),
        });
        if !has_kind {
            // Checks with a fixed status have none of these.
            definition.deregister_after = Duration::ZERO;
            (definition.success_before_passing, definition.failures_before_critical) = (0, 0);
        }
        expected.push(definition);
    }
    let with_meta =
        Service { meta: [("k".into(), "v".into())].into(), tags: None, ..service("Ä \"x\"") };
    batch.add(&FileChange::Service {
        service: Arc::new(with_meta.clone()),
        token: Text::default(),
        defined_checks: vec!["up".into()],
    });
    let check_state = |id: &str| FileChange::State {
        id: id.into(),
        status: Status::Passing,
        output: "fine".into(),
        ttl: Duration::from_secs(60),
        is_changed: true,
    };
    batch.add(&check_state("c0"));
    batch.add(&check_state("gone"));
    batch.add(&FileChange::RemoveState("gone".into()));
    let dir = written(batch);

    let mut persisted = load(dir.path());
    persisted.checks.sort_by(|a, b| a.id.cmp(&b.id));
    assert_eq!(persisted.checks, expected);
    let [service] = &persisted.services[..] else { panic!("{:?}", persisted.services) };
    assert_eq!(service.service, with_meta);
    assert_eq!(persisted.defined_checks, [(with_meta.id, vec!["up".into()])]);
    let [check_state] = &persisted.states[..] else { panic!("{:?}", persisted.states) };
    assert_eq!((&check_state.id, check_state.status), (&"c0".into(), Status::Passing));
    assert!(
        check_state.remaining > Duration::from_secs(50)
            && check_state.remaining <= Duration::from_secs(61)
    );

    let mut batch = Batch::default();
    for definition in &persisted.checks {
        batch.add(&FileChange::RemoveCheck(definition.id.clone()));
    }
    batch.add(&FileChange::RemoveService("never was".into()));
    batch.write(dir.path()).unwrap();
    assert_eq!(load(dir.path()).checks, []);
}

#[test]
fn ttl_state_is_valid_until_it_expires() {
    let state = state_json(&"c".into(), Status::Warning, &"hm".into(), 100);
    let left = |now| {
        let (_, check_state) = parse_state(&state, Duration::from_secs(now)).unwrap();
        check_state.remaining.as_secs()
    };
    assert_eq!(left(99), 1);
    assert_eq!(left(100), 0);
    assert_eq!(left(101), 0);
}

#[test]
fn ttl_state_is_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    for length in [1, 3000, 10, 4096, 0] {
        let mut batch = Batch::default();
        batch.add(&FileChange::State {
            id: "c".into(),
            status: Status::Passing,
            output: "x".repeat(length).into(),
            ttl: Duration::from_secs(60),
            is_changed: true,
        });
        batch.write(dir.path()).unwrap();
        let persisted = load(dir.path());
        assert_eq!(persisted.states[0].output.len(), length);
    }
    // A file longer than any output is truncated.
    let file = dir.path().join(STATES).join(file_name(&"c".into()));
    fs::write(&file, " ".repeat(1 << 20)).unwrap();
    overwrite(&file, b"{}").unwrap();
    assert_eq!(fs::read(&file).unwrap(), b"{}");
}

#[test]
fn damaged_files_are_moved_aside() {
    let mut batch = Batch::default();
    batch.add(&FileChange::Service {
        service: Arc::new(service("good")),
        token: Text::default(),
        defined_checks: Vec::new(),
    });
    let dir = written(batch);
    let at = |name: &str| dir.path().join(name);
    fs::create_dir_all(at("checks/state")).unwrap();
    let name = |id: &str| file_name(&id.into());
    let good = fs::read(at("services").join(name("good"))).unwrap();
    fs::write(at("services").join(name("torn")), &good[..good.len() / 2]).unwrap();
    fs::write(at("services/notes"), "not ours").unwrap();
    fs::write(at("services").join(name("x")).with_extension("tmp"), "left").unwrap();
    fs::write(at("checks").join(name("empty")), "").unwrap();
    let incomplete = r#"{"Check":{"CheckID":"odd"},"ChkType":{"Interval":5},"Token":""}"#;
    fs::write(at("checks").join(name("odd")), incomplete).unwrap();
    let unknown = r#"{"CheckID":"s","Status":"maybe","Expires":99999999999}"#;
    fs::write(at("checks/state").join(name("s")), unknown).unwrap();

    let persisted = load(dir.path());
    assert_eq!(persisted.services.len(), 1);
    assert_eq!((persisted.reasons.len(), persisted.states.len()), (2, 0));
    let mut quarantine: Vec<String> = fs::read_dir(at(DAMAGED))
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    quarantine.sort();
    let mut expected = [
        format!("services-{}", name("torn")),
        format!("checks-{}", name("empty")),
        format!("checks-state-{}", name("s")),
    ];
    expected.sort();
    assert_eq!(quarantine, expected);
    assert!(at("services/notes").exists(), "unrelated files are left alone");
}

#[test]
fn missing_directory_loads_as_empty() {
    let dir = tempfile::tempdir().unwrap();
    let persisted = load(&dir.path().join("never"));
    assert_eq!((persisted.services.len(), persisted.checks.len()), (0, 0));
}

#[test]
fn files_are_readable_only_by_their_owner() {
    use std::os::unix::fs::PermissionsExt;
    let mut batch = Batch::default();
    batch.add(&FileChange::Service {
        service: Arc::new(service("web")),
        token: "secret".into(),
        defined_checks: Vec::new(),
    });
    let dir = written(batch);
    let mode = |name: &str| {
        let metadata = fs::metadata(dir.path().join(name)).unwrap();
        metadata.permissions().mode() & 0o777
    };
    assert_eq!(mode("services"), 0o700);
    assert_eq!(mode("services/2567a5ec9705eb7ac2c984033e06189d"), 0o600);
}

#[test]
fn documented_examples_match() {
    let page = include_str!("../../../../../../docs/internals/data-directory.md");
    let example = |kind: &str| manual::example(page, &format!("json {kind}"));
    let (_, (service, _)) = parse_service(example("service").as_bytes()).unwrap();
    let again = service_json(&service.service, &service.token, &[]);
    assert_eq!(String::from_utf8(again).unwrap(), example("service"));
    let definition = parse_check(example("check").as_bytes()).unwrap().1.definition;
    let of_web = Check {
        name: "Service 'web' check".into(),
        notes: "".into(),
        output: "".into(),
        service_id: "web1".into(),
        ..check("service:web1")
    };
    let again = check_json(&of_web, &definition);
    assert_eq!(String::from_utf8(again).unwrap(), example("check"));
    let (_, check_state) =
        parse_state(example("state").as_bytes(), Duration::from_secs(1_479_796_419)).unwrap();
    assert_eq!(check_state.remaining, Duration::from_secs(10));
    let again = state_json(&check_state.id, check_state.status, &check_state.output, 1_479_796_429);
    assert_eq!(String::from_utf8(again).unwrap(), example("state"));
}

#[test]
fn service_is_written_after_its_checks_and_removed_before_them() {
    let mut batch = Batch::default();
    let service = Arc::new(Service { id: Text::from("web"), ..Service::default() });
    let check = Arc::new(Check { check_id: Text::from("alive"), ..Check::default() });
    for file_change in [
        FileChange::Service { service, token: Text::default(), defined_checks: Vec::new() },
        FileChange::Check { check, definition: Box::default() },
        FileChange::RemoveCheck(Text::from("old")),
        FileChange::RemoveService(Text::from("old")),
    ] {
        batch.add(&file_change);
    }
    let order: Vec<(String, bool)> = batch
        .in_write_order()
        .map(|(relative_path, content)| {
            let directory = relative_path.parent().unwrap().display().to_string();
            (directory, content.bytes.is_some())
        })
        .collect();
    let expected = [(CHECKS, true), (SERVICES, true), (SERVICES, false), (CHECKS, false)];
    assert_eq!(order, expected.map(|(directory, persisted)| (directory.to_owned(), persisted)));
}

#[test]
fn later_fields_round_trip_and_later_kinds_expire_in_older_releases() {
    let timing = Timing { interval: Duration::from_secs(2), timeout: Duration::from_secs(1) };
    let tls = || TlsOptions { skip_verify: true, server_name: "n".into() };
    let request = Box::new(HttpRequest {
        method: "PUT".into(),
        header: [("A".into(), vec!["b".into()])].into(),
        body: "c".into(),
        disable_redirects: true,
        expected_statuses: crate::definition::Statuses(vec!["200-299".into(), "401".into()]),
        expected_text: "up".into(),
    });
    for (ttl, kind) in [
        (0, CheckKind::Http { url: "u".into(), request, tls: tls(), timing }),
        (0, CheckKind::Tcp { address: "a".into(), tls: Some(tls()), timing }),
        (-1, CheckKind::Udp { address: "a".into(), timing }),
        (-1, CheckKind::Grpc { target: "a/b".into(), tls: Some(tls()), timing }),
        (-1, CheckKind::H2Ping { address: "a".into(), tls: None, timing }),
        (-1, CheckKind::Alias(Alias { node: "n".into(), service: "s".into() })),
    ] {
        let mut expected = definition("c", Some(kind));
        (expected.failures_before_warning, expected.output_max_size) = (1, 9);
        let bytes = check_json(&check("c"), &expected);
        assert_eq!(parse_check(&bytes).unwrap().1.definition, expected);
        let file: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
        assert_eq!(file["ChkType"]["TTL"], ttl);
    }
}

#[test]
fn a_proxy_of_a_current_consul_is_not_loaded() {
    let file = br#"{"Service":{"Kind":"connect-proxy","Service":"web-sidecar-proxy"}}"#;
    assert!(parse_service(file).unwrap_err().to_string().contains("no service mesh"));
}

/// Saved results are discarded when the digest of their check changes.
#[test]
fn later_fields_keep_their_place() {
    let timing = Timing { interval: Duration::from_nanos(2), timeout: Duration::from_nanos(1) };
    let tls = || TlsOptions { skip_verify: false, server_name: "n".into() };
    let (method, header) = ("PUT".into(), [("A".into(), vec!["b".into()])].into());
    let request = Box::new(HttpRequest {
        method,
        header,
        body: "c".into(),
        disable_redirects: true,
        ..HttpRequest::default()
    });
    let expected = |args: &str, http: &str, ttl: i64, later: &str| {
        format!(
            r#"{{"Script":"",{args}"HTTP":"{http}","TCP":"","Interval":2,"DockerContainerID":"","Shell":"","TLSSkipVerify":false,"Timeout":1,"TTL":{ttl},"DeregisterCriticalServiceAfter":0,"Status":"","Notes":""{later}}}"#
        )
    };
    let http = r#","Method":"PUT","Header":{"A":["b"]},"Body":"c","DisableRedirects":true,"TLSServerName":"n""#;
    for (kind, expected) in [
        (
            CheckKind::Script { script: crate::definition::Script::Args(vec!["a".into()]), timing },
            expected(r#""Args":["a"],"#, "", 0, ""),
        ),
        (
            CheckKind::Http { url: "u".into(), request, tls: tls(), timing },
            expected("", "u", 0, http),
        ),
        (
            CheckKind::Grpc { target: "g".into(), tls: Some(tls()), timing },
            expected("", "", -1, r#","TLSServerName":"n","GRPC":"g","GRPCUseTLS":true"#),
        ),
        (
            CheckKind::H2Ping { address: "h".into(), tls: None, timing },
            expected("", "", -1, r#","H2PING":"h","H2PingUseTLS":false"#),
        ),
    ] {
        assert_eq!(digest(&kind), md5(expected.as_bytes()), "{expected}");
    }
}

#[test]
fn ids_inside_of_the_definition_are_ignored() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("checks")).unwrap();
    let file = r#"{"Check":{"CheckID":"c","Name":"c"},"Token":"",
        "ChkType":{"ID":[],"CheckID":7,"Name":null,"ServiceID":{},"TTL":30000000000}}"#;
    fs::write(dir.path().join("checks").join(file_name(&"c".into())), file).unwrap();
    assert_eq!(load(dir.path()).checks.len(), 1);
}

#[test]
fn a_registration_holds_its_ttl_state_until_there_is_a_state_file() {
    let mut batch = Batch::default();
    batch.add(&FileChange::Check {
        check: Arc::new(Check { status: "passing".into(), ..check("c") }),
        definition: Box::new(definition("c", Some(CheckKind::Ttl(Duration::from_secs(3600))))),
    });
    let dir = written(batch);
    assert!(!dir.path().join(STATES).exists());
    let loaded = || Vec::from_iter(load(dir.path()).states.iter().map(|it| it.status));
    for _ in 0..2 {
        assert_eq!(loaded(), [Status::Passing]);
    }
    let file = dir.path().join(STATES).join(file_name(&"c".into()));
    overwrite(&file, &state_json(&"c".into(), Status::Warning, &"".into(), 1)).unwrap();
    assert_eq!(loaded(), [Status::Warning]);
    fs::write(&file, "{").unwrap();
    for _ in 0..2 {
        assert!(!loaded().contains(&Status::Passing));
    }
}
