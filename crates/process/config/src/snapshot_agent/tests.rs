use super::section::LIST_MAX;
use super::*;

fn decode(bytes: &[u8]) -> Result<Option<Files>, String> {
    section::decode(bytes, Format::Json).map_err(|error| error.to_string())
}

/// Reads the sources of a command line such as `-config-dir a -config-file b`.
fn read_args(args: &[&str]) -> Result<Files, String> {
    let sources = args.chunks(2).map(|pair| match pair[0] {
        "-config-dir" => Source::Directory(Path::new(pair[1])),
        _ => Source::File(Path::new(pair[1])),
    });
    read_files(&Vec::from_iter(sources)).map_err(|error| error.to_string())
}

fn shown(document: &Files) -> String {
    let mut text = lines(&document.values);
    for block in &document.destinations {
        text += &format!("[{}]\n{}", block.path, lines(&block.values));
    }
    text
}

fn lines(values: &Document) -> String {
    let shown = |path, value: &Value| match value {
        Value::String(text) if KEYS.find(path).unwrap().shape == Shape::Duration => {
            format!("{:?}", GoDuration::parse(text).unwrap().to_std())
        }
        Value::String(text) => text.clone(),
        Value::Array(texts) => Vec::from_iter(texts.iter().filter_map(Value::as_str)).join(","),
        other => other.to_string().replace(':', ": "),
    };
    values.entries().map(|(path, value)| format!("{path}={}\n", shown(path, value))).collect()
}

#[test]
fn decodes_every_type() {
    let text = r#"{
            "server": true,
            "snapshot_agent": {
                "http_addr": "a:1", "token": "", "datacenter": null,
                "Log": {"level": "warn", "ENABLE_SYSLOG": true},
                "snapshot": {"interval": "1h30m", "retain": 7, "encrypt_to": ["age1a", "age1b"]},
                "login": {"meta": {"a": "b"}},
                "google_storage": null,
                "backup_destinations": {
                    "aws_storage": [{"s3_bucket": "x", "retain": 2}, {"s3_bucket": "y"}],
                    "local_storage": [{"path": "/p", "retain_daily": 3}]
                }
            }
        }"#;
    let document = decode(text.as_bytes()).unwrap().unwrap();
    assert_eq!(
        shown(&document),
        "http_addr=a:1\nlog.enable_syslog=true\nlog.level=warn\nlogin.meta={\"a\": \"b\"}\n\
             snapshot.encrypt_to=age1a,age1b\nsnapshot.interval=5400s\nsnapshot.retain=7\n\
             [backup_destinations.aws_storage[0]]\naws_storage.s3_bucket=x\nsnapshot.retain=2\n\
             [backup_destinations.aws_storage[1]]\naws_storage.s3_bucket=y\n\
             [backup_destinations.local_storage[0]]\nlocal_storage.path=/p\nsnapshot.retain_daily=3\n"
    );
    assert!(decode(br#"{"server": true}"#).unwrap().is_none());
    let marked = format!("\u{feff}{text}");
    let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [marked.as_bytes(), &wide] {
        assert_eq!(shown(&decode(bytes).unwrap().unwrap()), shown(&document));
    }
}

#[test]
fn errors_name_the_key() {
    let cases = [
        ("", "EOF"),
        ("# a", "expected value at line 1 column 1: JSON has no comments"),
        ("[]", "expected an object, found an array"),
        (
            r#"{"snapshot_agent": {}} x"#,
            "text follows the first JSON value at line 1; merge it, or move it to another file",
        ),
        (r#"{"snapshot_agent": []}"#, "snapshot_agent: expected an object, found an array"),
        (
            r#"{"snapshot_agent": {"tokem": "x"}}"#,
            "snapshot_agent.tokem: unknown key; did you mean token?",
        ),
        (r#"{"snapshot_agent": {"xyz": 1}}"#, "snapshot_agent.xyz: unknown key"),
        (
            r#"{"snapshot_agent": {"snapshot": {"intervall": "1h"}}}"#,
            "snapshot_agent.snapshot.intervall: unknown key; did you mean interval?",
        ),
        (
            r#"{"snapshot_agent": {"snapshot": 1}}"#,
            "snapshot_agent.snapshot: expected an object, found a number",
        ),
        (
            r#"{"snapshot_agent": {"snapshot": {"interval": 3600}}}"#,
            "snapshot_agent.snapshot.interval: expected a duration such as \"1h\", found a number",
        ),
        (
            r#"{"snapshot_agent": {"snapshot": {"interval": "1d"}}}"#,
            "snapshot_agent.snapshot.interval: time: unknown unit d in duration 1d",
        ),
        (
            r#"{"snapshot_agent": {"snapshot": {"deregister_after": "-1h"}}}"#,
            "snapshot_agent.snapshot.deregister_after: time: negative duration -1h",
        ),
        (
            r#"{"snapshot_agent": {"snapshot": {"retain": -1}}}"#,
            "snapshot_agent.snapshot.retain: -1 is not a non-negative integer",
        ),
        (
            r#"{"snapshot_agent": {"snapshot": {"retain": "30"}}}"#,
            "snapshot_agent.snapshot.retain: expected an integer, found a string",
        ),
        (
            r#"{"snapshot_agent": {"snapshot": {"stale": "true"}}}"#,
            "snapshot_agent.snapshot.stale: expected a boolean, found a string",
        ),
        (
            r#"{"snapshot_agent": {"snapshot": {"encrypt_to": "age1a"}}}"#,
            "snapshot_agent.snapshot.encrypt_to: expected an array of strings, found a string",
        ),
        (
            r#"{"snapshot_agent": {"snapshot": {"encrypt_to": [""]}}}"#,
            "snapshot_agent.snapshot.encrypt_to: expected strings, found an empty string",
        ),
        (
            r#"{"snapshot_agent": {"login": {"meta": {"a": 1}}}}"#,
            "snapshot_agent.login.meta: \"a\": expected a string, found a number",
        ),
        (
            r#"{"snapshot_agent": {"log": {"level": "a", "LEVEL": "b"}}}"#,
            "snapshot_agent.log.level: duplicate key",
        ),
        (
            r#"{"snapshot_agent": {"backup_destinations": {"aws": []}}}"#,
            "snapshot_agent.backup_destinations.aws: unknown key",
        ),
        (
            r#"{"snapshot_agent": {"backup_destinations": {"aws_storage": {}}}}"#,
            "snapshot_agent.backup_destinations.aws_storage: expected an array of objects, found an object",
        ),
        (
            r#"{"snapshot_agent": {"backup_destinations": {"aws_storage": [{}, {"s3_buket": "x"}]}}}"#,
            "snapshot_agent.backup_destinations.aws_storage[1].s3_buket: unknown key; did you mean s3_bucket?",
        ),
        (
            r#"{"snapshot_agent": {"backup_destinations": {"local_storage": [{"interval": "1h"}]}}}"#,
            "snapshot_agent.backup_destinations.local_storage[0].interval: unknown key",
        ),
    ];
    for (text, message) in cases {
        let reason = decode(text.as_bytes()).err();
        assert_eq!(reason.as_deref(), Some(message), "{text}");
    }
    let many = vec!["\"age1a\""; LIST_MAX + 1].join(",");
    let many = format!(r#"{{"snapshot_agent": {{"snapshot": {{"encrypt_to": [{many}]}}}}}}"#);
    assert_eq!(
        decode(many.as_bytes()).err().unwrap(),
        "snapshot_agent.snapshot.encrypt_to: more than 64 strings"
    );
}

#[test]
fn arbitrary_input_never_panics() {
    let valid = r#"{"snapshot_agent":{"token":"a","login":{"meta":{"a":"b"}},"log":{"enable_syslog":true},
            "snapshot":{"interval":"1h","retain":7,"encrypt_to":["x"]},
            "backup_destinations":{"aws_storage":[{"s3_bucket":"b","retain":2}]}}}"#;
    assert!(decode(valid.as_bytes()).unwrap().is_some());
    for offset in 0..valid.len() {
        assert!(decode(&valid.as_bytes()[..offset]).is_err());
        for other in *b"\"{}[]:,0-a\\\xff" {
            let mut bytes = valid.as_bytes().to_vec();
            bytes[offset] = other;
            // Both results are fine.
            drop(decode(&bytes));
        }
    }
    let deep = "[".repeat(100_000);
    assert!(decode(deep.as_bytes()).is_err());
    let deep = format!("{}1{}", r#"{"snapshot_agent":"#.repeat(1000), "}".repeat(1000));
    assert!(decode(deep.as_bytes()).is_err());
    for number in ["1e400", "-0", "18446744073709551616", "1.5", "7.0"] {
        let text = format!(r#"{{"snapshot_agent":{{"snapshot":{{"retain":{number}}}}}}}"#);
        assert!(decode(text.as_bytes()).is_err(), "{number}");
    }
}

#[test]
fn merges_files_and_directories_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    fs::create_dir_all(path("conf/sub.json")).unwrap();
    let write = |name: &str, section: &str| {
        fs::write(path(name), format!(r#"{{"snapshot_agent": {section}}}"#)).unwrap();
    };
    write(
        "first.json",
        r#"{"token": "first", "datacenter": "d", "snapshot": {"encrypt_to": ["age1a"]}}"#,
    );
    write("conf/b.json", r#"{"token": "b"}"#);
    write("conf/a.json", r#"{"token": "a", "snapshot": {"encrypt_to": ["age1b"]}}"#);
    write("conf/c.conf", r#"{"token": "c"}"#);
    write("conf/sub.json/d.json", r#"{"token": "d"}"#);
    fs::write(path("conf/others.json"), r#"{"server": true}"#).unwrap();
    let read = |args: &[&str]| read_args(args).map(|document| shown(&document));
    let (first, conf) = (path("first.json"), path("conf"));
    assert_eq!(
        read(&["-config-file", &first, "-config-dir", &conf]).unwrap(),
        "datacenter=d\nsnapshot.encrypt_to=age1a,age1b\ntoken=b\n"
    );
    assert_eq!(
        read(&["-config-dir", &conf, "-config-file", &first]).unwrap(),
        "datacenter=d\nsnapshot.encrypt_to=age1b,age1a\ntoken=first\n"
    );
    assert_eq!(read(&[]).unwrap(), "");

    let (wrong, missing, others) =
        (path("conf/c.conf"), path("gone.json"), path("conf/others.json"));
    write("bad.json", r#"{"tokem": "x"}"#);
    let bad = path("bad.json");
    let cases = [
        (
            vec!["-config-file", &wrong],
            format!("the name of the configuration file '{wrong}' must end in .json or .hcl"),
        ),
        (
            vec!["-config-file", &missing],
            format!("Error reading '{missing}': no such file or directory"),
        ),
        (
            vec!["-config-dir", &missing],
            format!("Error reading '{missing}': no such file or directory"),
        ),
        (vec!["-config-dir", &first], format!("Error reading '{first}': not a directory")),
        (
            vec!["-config-file", &others],
            "no configuration file contains an object \"snapshot_agent\"".to_owned(),
        ),
        (
            vec!["-config-file", &first, "-config-file", &bad],
            format!(
                "Error decoding '{bad}': snapshot_agent.tokem: unknown key; did you mean token?"
            ),
        ),
    ];
    for (args, message) in cases {
        assert_eq!(read(&args).err(), Some(message), "{args:?}");
    }
}

#[test]
fn converts_flags() {
    let values = from_flags([
        ("interval", "30m"),
        ("retain", "0x10"),
        ("stale", "true"),
        ("encrypt-to", "age1a"),
        ("encrypt-to", "age1b"),
        ("token", ""),
        ("aws-s3-bucket", "b"),
        ("login-meta", "a=b=c"),
    ])
    .unwrap();
    assert_eq!(
        lines(&values),
        "aws_storage.s3_bucket=b\nlogin.meta={\"a\": \"b=c\"}\nsnapshot.encrypt_to=age1a,age1b\n\
             snapshot.interval=1800s\nsnapshot.retain=16\nsnapshot.stale=true\n"
    );
    for (flag, message) in [
        (("interval", "-1h"), "-interval: time: negative duration -1h"),
        (("encrypt-to", ""), "-encrypt-to: the value is empty"),
        (("login-meta", "x"), "-login-meta: \"x\" is not in the form name=value"),
    ] {
        assert_eq!(from_flags([flag]).unwrap_err().to_string(), message);
    }
}

#[test]
fn a_skipped_file_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let (directory, upper) = (path(""), path("A.JSON"));
    fs::write(&upper, r#"{"snapshot_agent": {"token": "a"}}"#).unwrap();
    assert_eq!(shown(&read_args(&["-config-file", &upper]).unwrap()), "token=a\n");

    let read = || read_args(&["-config-dir", &directory]);
    let warning =
        format!("skipped files in {directory} whose names do not end in .json or .hcl: A.JSON");
    assert!(read().err().unwrap().ends_with(&warning));
    fs::write(path("b.json"), r#"{"snapshot_agent": {}}"#).unwrap();
    fs::write(path("environment"), "").unwrap();
    assert_eq!(read().unwrap().warnings, [warning]);
}

#[test]
fn hcl_means_the_same_as_json() {
    let json = r#"{"snapshot_agent": {"token": "t", "snapshot": {"retain": 0, "service": "s", "encrypt_to": ["a"]},
        "backup_destinations": {"aws_storage": [{"s3_bucket": "x", "retain": 2}, {"s3_bucket": "y"}],
        "local_storage": [{"path": "/p"}]}}}"#;
    let hcl = r#"
        server = true
        snapshot_agent {
          token = "t"
          snapshot { retain = 0, service = "s", encrypt_to = ["a"] }
          backup_destinations {
            aws_storage { s3_bucket = "x", retain = 2 }
            aws_storage { s3_bucket = "y" }
            local_storage = [{ path = "/p" }]
          }
        }"#;
    let files = section::decode(hcl.as_bytes(), Format::Hcl).unwrap();
    assert_eq!(files.as_ref().unwrap().destinations.len(), 3);
    assert_eq!(files, decode(json.as_bytes()).unwrap());
}

#[test]
fn the_hcl_example_of_the_manual_is_valid() {
    let example =
        manual::example(include_str!("../../../../../docs/reference/snapshot-agent.md"), "hcl");
    let files = section::decode(example.as_bytes(), Format::Hcl).unwrap().unwrap();
    assert_eq!(files.destinations.len(), 2);
}

#[test]
fn hcl_files_of_other_programs_are_passed_over() {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("a.json", r#"{"snapshot_agent": {"token": "a", "datacenter": "d"}}"#),
        ("agent.hcl", "server = true"),
        ("b.hcl", r#"snapshot_agent { token = "b" }"#),
        ("job.hcl", "# for snapshot_agent\ncount = var.count + 1"),
        ("policy.hcl", r#"key "" { policy = "read" }"#),
    ] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let read = || read_args(&["-config-dir", dir.path().to_str().unwrap()]);
    assert_eq!(shown(&read().unwrap()), "datacenter=d\ntoken=b\n");
    fs::write(dir.path().join("b.hcl"), "snapshot_agent {").unwrap();
    assert!(read().unwrap_err().contains("b.hcl': At 1:17"));
    fs::write(dir.path().join("b.hcl"), "# backups\rsnapshot_agent {}\r").unwrap();
    assert!(read().unwrap_err().contains("b.hcl': At 1:10: a line ends in a carriage return"));
}

#[test]
fn two_spellings_of_a_duration_are_no_change() {
    let key = KEYS.find("snapshot.interval").unwrap();
    let with = |text| from_flags([("interval", text)]).unwrap();
    assert!(!differs(key, &with("1h"), &with("60m")));
    assert!(differs(key, &with("1h"), &with("61m")) && differs(key, &with("1h"), &with("")));
}

#[test]
fn every_key_has_its_own_flag_whose_help_names_the_variable() {
    for (index, key) in KEYS.iter().enumerate() {
        let name = |key: &Key| key.flag.unwrap().0;
        assert!(KEYS[..index].iter().all(|other| name(other) != name(key)), "{}", key.path);
        assert!(key.path.split('.').count() <= 2, "{}", key.path);
        assert!(key.text.ends_with(['.', ']']), "{}", key.path);
        assert!(key.env_vars.first().is_none_or(|it| key.text.contains(it)), "{}", key.path);
    }
    assert!(StorageKind::ALL.iter().all(|kind| KEYS.iter().any(|key| kind.has(key.path))));
}
