//! Files that other programs wrote, and files that they must be able to read.

use serde_json::{Value, json};

use super::*;

/// The fields of `CheckType` in Consul 1.7.3, with `Args`.
const KNOWN_TO_1_7: &str = "CheckID Name Status Notes ScriptArgs Args HTTP Header Method Body TCP Interval AliasNode \
    AliasService DockerContainerID Shell GRPC GRPCUseTLS TLSSkipVerify Timeout TTL SuccessBeforePassing \
    FailuresBeforeCritical ProxyHTTP ProxyGRPC DeregisterCriticalServiceAfter OutputMaxSize";

fn sha256(id: &str) -> String {
    HEXLOWER.encode(ring::digest::digest(&ring::digest::SHA256, id.as_bytes()).as_ref())
}

fn directory(files: &[(&str, String, String)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (directory, name, content) in files {
        fs::create_dir_all(dir.path().join(directory)).unwrap();
        fs::write(dir.path().join(directory).join(name), content).unwrap();
    }
    dir
}

fn names(dir: &tempfile::TempDir, directory: &str) -> Vec<String> {
    let entries = fs::read_dir(dir.path().join(directory)).unwrap().map(Result::unwrap);
    let files = entries.filter(|it| it.path().is_file());
    files.map(|it| it.file_name().into_string().unwrap()).collect()
}

fn service_file(port: u16, namespace: &str) -> String {
    let service = json!({"ID": "web", "Service": "web", "Tags": null, "Meta": null, "Port": port, "Weights": null,
        "Proxy": {"Mode": "", "Expose": {}}, "Connect": {}, "Namespace": namespace, "Partition": "default"});
    json!({"Token": "t", "Service": service, "Source": "remote"}).to_string()
}

/// Returns a file as Consul 1.21 writes it, with these fields set.
fn check_file(id: &str, fields: &Value) -> String {
    let mut kind = json!({"CheckID": "", "Name": "", "Status": "", "Notes": "", "ScriptArgs": null, "HTTP": "",
        "H2PING": "", "H2PingUseTLS": false, "Header": null, "Method": "", "TCP": "", "Interval": 0, "OSService": "",
        "Timeout": 0, "TTL": 0, "SuccessBeforePassing": -1, "ProxyHTTP": "", "OutputMaxSize": 0});
    kind.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let check = json!({"CheckID": id, "ServiceID": "web", "ServiceTags": null, "Interval": "", "Definition": {}});
    json!({"Check": check, "ChkType": kind, "Token": "t", "Source": "remote"}).to_string()
}

#[test]
fn consul_can_read_every_kind_that_it_has() {
    let timing = Timing { interval: Duration::ZERO, timeout: Duration::ZERO };
    let docker = |shell: &str| CheckKind::Docker {
        container: "c".into(),
        shell: shell.into(),
        script: Script::Shell("exit 1".into()),
        timing,
    };
    let grpc = CheckKind::Grpc { target: "a".into(), tls: None, timing };
    let others = [docker(""), docker("/bin/zsh"), grpc, CheckKind::Ttl(Duration::ZERO)];
    for kind in kinds().into_iter().chain(others) {
        let written = CheckDefinition { failures_before_warning: 2, ..definition("c", Some(kind)) };
        let bytes = check_json(&check("c"), &written);
        let file: Value = serde_json::from_slice(&bytes).unwrap();
        let fields = &file["ChkType"];
        for name in fields.as_object().unwrap().keys() {
            assert!(KNOWN_TO_1_7.split_whitespace().any(|it| it == name), "{name} in {file}");
        }
        let is_positive = |name: &str| fields[name].as_i64().unwrap() > 0;
        assert_ne!(is_positive("TTL"), is_positive("Interval"), "{file}");
        assert_eq!(fields["ScriptArgs"].is_array(), written.runs_scripts(), "{file}");
        assert_eq!(file["chktype"]["TTL"] == -1, written.runs_scripts(), "{file}");
        assert_eq!(file["Source"], "remote");
        assert_eq!(parse_check(&bytes).unwrap().1.reason, "", "{file}");
    }
}

#[test]
fn a_command_line_is_stored_as_a_list_that_does_the_same() {
    let timing = Timing { interval: Duration::from_secs(1), timeout: Duration::ZERO };
    let kind = CheckKind::Script { script: Script::Shell("echo 'a  b'; exit 7".into()), timing };
    let bytes = check_json(&check("c"), &definition("c", Some(kind)));
    let file: Value = serde_json::from_slice(&bytes).unwrap();
    let args: Vec<String> = serde_json::from_value(file["ChkType"]["ScriptArgs"].clone()).unwrap();
    let mut command = std::process::Command::new(&args[0]);
    let done = command.args(&args[1..]).env_remove("SHELL").output().unwrap();
    assert_eq!((done.status.code(), &*done.stdout), (Some(7), &b"a  b\n"[..]));
}

#[test]
fn definitions_of_all_releases_are_read() {
    let timing = Timing { interval: Duration::from_nanos(5), timeout: Duration::ZERO };
    let list = CheckKind::Script { script: Script::Args(vec!["a".into()]), timing };
    let tcp = CheckKind::Tcp { address: "a".into(), tls: None, timing };
    let header = [("A".into(), Vec::new())].into();
    let request = Box::new(HttpRequest { header, ..HttpRequest::default() });
    for (mut fields, expected) in [
        (json!({"Script": "a"}), CheckKind::Script { script: Script::Shell("a".into()), timing }),
        (json!({"Script": "", "ScriptArgs": ["a"]}), list.clone()),
        (json!({"Script": "", "Args": ["a"]}), list),
        (json!({"TCP": "a", "GRPC": "b"}), tcp),
        (json!({"H2PING": "a"}), CheckKind::H2Ping { address: "a".into(), tls: None, timing }),
        (
            json!({"HTTP": "u", "Method": "GET", "Header": {"A": null}}),
            CheckKind::Http { url: "u".into(), request, tls: TlsOptions::default(), timing },
        ),
    ] {
        fields["Interval"] = 5.into();
        let dir = directory(&[(CHECKS, sha256("c"), check_file("c", &fields))]);
        for _ in 0..2 {
            assert_eq!(load(dir.path()).checks[0].kind.as_ref(), Some(&expected), "{fields}");
        }
        let file = fs::read_to_string(dir.path().join(CHECKS).join(md5(b"c"))).unwrap();
        assert!(!file.contains(r#""Script":"#) && !file.contains("ProxyHTTP"), "{file}");
    }
}

#[test]
fn a_removal_holds_whatever_the_files_were_called() {
    let state =
        json!({"CheckID": "c", "Status": "passing", "Expires": i64::MAX, "Namespace": "default"});
    let check = check_file("c", &json!({"TTL": 5}));
    let dir = directory(&[
        (SERVICES, md5(b"web"), service_file(1, "")),
        (SERVICES, sha256("web"), service_file(2, "default")),
        (SERVICES, sha256("web in team"), service_file(3, "team")),
        (CHECKS, sha256("c with its partition"), check.clone()),
        (CHECKS, format!("{}-0b7ff1f3.tmp", sha256("c")), check),
        (STATES, sha256("c"), state.to_string()),
    ]);
    let older = File::open(dir.path().join(SERVICES).join(md5(b"web"))).unwrap();
    older.set_modified(UNIX_EPOCH).unwrap();
    let persisted = load(dir.path());
    let ports: Vec<_> = persisted.services.iter().map(|it| it.service.port).collect();
    assert_eq!(ports, [2]);
    assert_eq!((persisted.checks.len(), persisted.states.len()), (1, 1));
    let mut batch = Batch::default();
    batch.add(&FileChange::RemoveService("web".into()));
    batch.add(&FileChange::RemoveCheck("c".into()));
    batch.add(&FileChange::RemoveState("c".into()));
    batch.write(dir.path()).unwrap();
    let left = [SERVICES, CHECKS, STATES, DAMAGED].map(|it| names(&dir, it).len());
    assert_eq!(left, [0, 0, 0, 2]);
}

#[test]
fn an_unreadable_check_stays_with_its_reason() {
    let file = |fields: Value| check_file("c", &fields);
    let torn = r#"{"Check":{"CheckID":"c","ServiceID":"web"},"ChkType":{"Header":"s3cret"#;
    let lost = format!("unreadable-check:{}", md5(b"c"));
    for (name, content, id, service, reason) in [
        (sha256("c"), file(json!({"OSService": "a", "Interval": 5})), "c", "web", "OSService"),
        (md5(b"c"), file(json!({"Later": "a", "Interval": 5})), "c", "web", "no known type"),
        (md5(b"c"), file(json!({"Header": "s3cret"})), "c", "web", "Header has an invalid"),
        (md5(b"c"), torn.into(), "c", "web", "is damaged"),
        (sha256("service:web:2"), String::new(), "service:web:2", "web", "is damaged"),
        (md5(b"c"), "\0".into(), &*lost, "", "is damaged"),
    ] {
        let dir =
            directory(&[(SERVICES, md5(b"web"), service_file(1, "")), (CHECKS, name, content)]);
        for _ in 0..2 {
            let PersistedState { checks, reasons, .. } = load(dir.path());
            let found: Vec<_> =
                checks.into_iter().map(|it| (it.id, it.service_id, it.kind)).collect();
            assert_eq!(found, [(id.into(), service.into(), None)]);
            let text = reasons[&Text::from(id)].to_string();
            assert!(text.contains(reason) && !text.contains("s3cret"), "{text}");
            assert_eq!(names(&dir, CHECKS), [md5(id.as_bytes())]);
        }
    }
}
