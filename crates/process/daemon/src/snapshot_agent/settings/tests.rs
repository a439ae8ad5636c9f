use backup::stores::{Azure, AzureCloud, Gcs, S3};
use client::{Address, Tls};

use super::storage::location_of;
use super::*;

/// Resolves the settings from flags, an object `snapshot_agent` and environment variables.
pub(in super::super) fn resolve(
    args: &[&str],
    section: &str,
    environment: &[(&str, &str)],
) -> Result<Settings, String> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("agent.json");
    fs::write(&file, format!(r#"{{"snapshot_agent": {section}}}"#)).unwrap();
    let env =
        environment.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    let arguments = Arguments { flags: flags(args), sources: vec![Source::File(&file)], env: &env };
    let settings = RawSettings::read(&arguments).and_then(|raw| raw.resolve(&mut Vec::new()));
    settings.map_err(|error| format!("{error:#}"))
}

/// Splits flags of the forms `-name=value` and `-switch`.
fn flags<'a>(args: &[&'a str]) -> Vec<(&'a str, &'a str)> {
    let split = |arg: &&'a str| {
        let (name, value) = arg[1..].split_once('=').unwrap_or((&arg[1..], "true"));
        assert!(KEYS.iter().any(|key| key.flag.is_some_and(|it| it.0 == name)), "{arg}");
        (name, value)
    };
    args.iter().map(split).collect()
}

fn address(settings: &Settings) -> String {
    format!("{:?}", settings.client.address)
}

#[test]
fn precedence_is_flags_then_files_then_environment() {
    let environment = [
        ("CONSUL_HTTP_ADDR", "environment:1"),
        ("CONSUL_HTTP_TOKEN", "environment"),
        ("CONSUL_CAPATH", "/environment"),
    ];
    let file =
        r#"{"http_addr": "file:1", "token": "file", "snapshot": {"retain": 7, "interval": "2h"}}"#;
    let flags = ["-http-addr=flag:1", "-token=flag", "-retain=8", "-interval=3h"];
    let seen = |args: &[&str], file: &str, environment: &[(&str, &str)]| {
        let settings = resolve(args, file, environment).unwrap();
        (
            address(&settings),
            settings.client.token.clone(),
            settings.retention.newest,
            settings.interval.unwrap().as_secs() / 3600,
        )
    };
    let http = |host: &str| format!("{:?}", Address::Http(format!("{host}:1")));
    let default = format!("{:?}", Address::default());
    assert_eq!(seen(&[], "{}", &[]), (default, String::new(), 30, 1));
    assert_eq!(
        seen(&[], "{}", &environment),
        (http("environment"), "environment".to_owned(), 30, 1)
    );
    assert_eq!(seen(&[], file, &environment), (http("file"), "file".to_owned(), 7, 2));
    assert_eq!(seen(&flags, file, &environment), (http("flag"), "flag".to_owned(), 8, 3));
    // Empty values count as not set.
    assert_eq!(seen(&["-token="], r#"{"token": ""}"#, &environment).1, "environment");
    let tls =
        resolve(&["-client-cert=c"], r#"{"key_file": "k"}"#, &environment).unwrap().client.tls;
    assert_eq!(
        tls,
        Tls {
            ca_path: Some("/environment".into()),
            cert_file: Some("c".into()),
            key_file: Some("k".into()),
            ..Tls::default()
        }
    );
}

#[test]
fn environment_variables_for_tls_and_authentication() {
    let environment = [
        ("CONSUL_HTTP_SSL", "true"),
        ("CONSUL_HTTP_SSL_VERIFY", "false"),
        ("CONSUL_HTTP_AUTH", "user:word"),
    ];
    let client = resolve(&[], r#"{"http_addr": "h:1"}"#, &environment).unwrap().client;
    std::assert_matches!(client.address, Address::Https(_));
    assert!(client.tls.skip_verification);
    assert_eq!(client.credentials.unwrap().user, "user");
}

#[test]
fn defaults_are_those_of_the_original() {
    let settings = resolve(&[], "{}", &[]).unwrap();
    assert_eq!(settings.log_level, LogLevel::Info);
    assert_eq!(settings.syslog, None);
    assert_eq!(settings.interval, Some(Duration::from_secs(3600)));
    assert_eq!(settings.deregister_after, Some(Duration::from_secs(72 * 3600)));
    assert_eq!(settings.service, "consul-snapshot");
    assert_eq!(settings.lock_key, "consul-snapshot/lock");
    assert_eq!((settings.max_failures, settings.stale), (3, false));
    assert_eq!(settings.warnings, [""; 0]);
    let storage = Storage {
        destination: StoreSettings::Local(".".into()),
        retention: Retention { newest: 30, ..Retention::default() },
        defaulted: Defaulted::ALL,
    };
    assert_eq!(settings.destinations, [storage]);
    let explicit = resolve(&["-retain=30"], "{}", &[]).unwrap().destinations[0].defaulted;
    assert_eq!(explicit, Defaulted { newest: false, ..Defaulted::ALL });
    let settings = resolve(&["-deregister-after=0", "-interval=0", "-syslog"], "{}", &[]).unwrap();
    assert_eq!((settings.deregister_after, settings.interval), (None, None));
    assert_eq!(settings.syslog, Some(Facility::LOCAL0));
}

#[test]
fn passes_all_cloud_settings_to_the_store() {
    let amazon = r#"{"aws_storage": {
            "access_key_id": "id", "secret_access_key": "secret", "session_token": "token", "iam_endpoint": "http://iam",
            "role_arn": "arn", "role_session_name": "name", "web_identity_token_file": "/token",
            "sts_endpoint": "http://sts", "s3_region": "r", "s3_bucket": "b", "s3_key_prefix": "p",
            "s3_server_side_encryption": true, "s3_static_snapshot_name": "static", "s3_enable_kms": true,
            "s3_kms_key": "kms", "s3_endpoint": "http://s3", "s3_force_path_style": true}}"#;
    let s3 = S3 {
        region: "r".into(),
        bucket: "b".into(),
        key_prefix: "p".into(),
        access_key_id: "id".into(),
        secret_access_key: "secret".into(),
        session_token: "token".into(),
        endpoint: "http://s3".into(),
        force_path_style: true,
        server_side_encryption: true,
        enable_kms: true,
        kms_key: "kms".into(),
        static_snapshot_name: "static".into(),
        role_arn: "arn".into(),
        role_session_name: "name".into(),
        web_identity_token_file: "/token".into(),
        sts_endpoint: "http://sts".into(),
        iam_endpoint: "http://iam".into(),
        ..S3::default()
    };
    let destination = |args: &[&str], file: &str, environment: &[(&str, &str)]| {
        let mut settings = resolve(args, file, environment).unwrap();
        assert_eq!(settings.destinations.len(), 1);
        settings.destinations.remove(0).destination
    };
    assert_eq!(destination(&[], amazon, &[]), StoreSettings::S3(s3));
    // Environment variables of the cloud providers are left to the store.
    let environment = [("AWS_REGION", "there"), ("AWS_ROLE_ARN", "arn")];
    let s3 = S3 { bucket: "b".into(), key_prefix: "consul-snapshot".into(), ..S3::default() };
    assert_eq!(destination(&["-aws-s3-bucket=b"], "{}", &environment), StoreSettings::S3(s3));
    let azure = r#"{"azure_blob_storage": {"account_name": "a", "account_key": "k", "container_name": "c",
            "environment": "AzureChinaCloud", "service_principal_id": "id", "service_principal_secret": "secret",
            "tenant_id": "t", "key_prefix": "p", "endpoint": "http://az"}}"#;
    let expected = Azure {
        account_name: "a".into(),
        account_key: "k".into(),
        container_name: "c".into(),
        prefix: "p".into(),
        environment: AzureCloud::China,
        service_principal_id: "id".into(),
        service_principal_secret: "secret".into(),
        tenant_id: "t".into(),
        endpoint: "http://az".into(),
        ..Azure::default()
    };
    assert_eq!(destination(&[], azure, &[]), StoreSettings::Azure(expected));
    let expected = Gcs {
        bucket: "b".into(),
        prefix: "consul-snapshot".into(),
        endpoint: "http://g".into(),
        ..Gcs::default()
    };
    assert_eq!(
        destination(&["-gcs-bucket=b", "-gcs-endpoint=http://g"], "{}", &[]),
        StoreSettings::Gcs(expected)
    );
}

#[test]
fn a_repeated_key_is_an_error() {
    let file = r#"{"snapshot": {"retain": 0}, "snapshot": {"stale": true}}"#;
    let error = resolve(&[], file, &[]).err().unwrap();
    assert!(error.contains("agent.json': the key \"snapshot\" is repeated"), "{error}");
}

#[test]
fn destinations_have_their_own_retention() {
    let file = r#"{"snapshot": {"retain": 5, "retain_daily": 6}, "backup_destinations": {
            "local_storage": [{"path": "/a"}, {"path": "/b", "retain": 0, "retain_monthly": 2}],
            "aws_storage": [{"s3_bucket": "x", "s3_region": "r"}, {"s3_bucket": "x", "s3_region": "r", "s3_key_prefix": "other"}]}}"#;
    let settings = resolve(&["-retain-daily=9"], file, &[]).unwrap();
    let mut shown: Vec<_> = settings
        .destinations
        .iter()
        .map(|storage| {
            let Retention { newest, daily, monthly, .. } = storage.retention;
            (location_of(&storage.destination), newest, daily, monthly)
        })
        .collect();
    shown.sort();
    let expected = [
        ("/a", 5, 9, 0),
        ("/b", 0, 9, 2),
        ("s3://x/consul-snapshot/", 5, 9, 0),
        ("s3://x/other/", 5, 9, 0),
    ];
    assert_eq!(
        shown,
        expected.map(|(location, newest, daily, monthly)| (
            location.to_owned(),
            newest,
            daily,
            monthly
        ))
    );

    // Several kinds outside of the list are several destinations, except for the directory.
    let args = ["-aws-s3-bucket=b", "-gcs-bucket=b", "-local-path=/a"];
    let settings = resolve(&args, "{}", &[]).unwrap();
    assert_eq!(settings.destinations.len(), 2);
    assert_eq!(
        settings.warnings,
        [
            "ignoring local_storage.path: another storage is configured; use backup_destinations for several"
        ]
    );
}

#[test]
fn reports_invalid_settings() {
    let cases: &[(&[&str], &str, &str)] = &[
        (
            &["-interval=1ms"],
            "{}",
            "snapshot.interval: 1ms is out of range: must be 0 or from 1s to 8784h0m0s",
        ),
        (
            &["-interval=9000h"],
            "{}",
            "snapshot.interval: 9000h0m0s is out of range: must be 0 or from 1s to 8784h0m0s",
        ),
        (
            &["-log-level=loud"],
            "{}",
            "log.level: Invalid log level: LOUD. Valid log levels are: [TRACE DEBUG INFO WARN ERR]",
        ),
        (
            &["-syslog", "-syslog-facility=x"],
            "{}",
            "log.syslog_facility: invalid syslog facility: x",
        ),
        (&["-http-addr=a b"], "{}", "http_addr: invalid address \"a b\""),
        (
            &["-azure-blob-container-name=c", "-azure-blob-environment=moon"],
            "{}",
            "azure_blob_storage.environment: unknown cloud \"moon\": expected AZUREPUBLICCLOUD, AZURECHINACLOUD, \
                 AZUREGERMANCLOUD or AZUREUSGOVERNMENTCLOUD",
        ),
        (&["-aws-s3-region=r"], "{}", "aws_storage.s3_region requires aws_storage.s3_bucket"),
        (
            &["-encrypt-to=ssh-ed25519 AAAA"],
            "{}",
            "snapshot.encrypt_to: SSH keys are not supported; create a key with age-keygen",
        ),
        (
            &["-local-path=s3://bucket/x"],
            "{}",
            "local_storage.path: expected a directory, not a URL; use -aws-s3-bucket and -aws-s3-key-prefix",
        ),
        (
            &["-local-path=gs://bucket"],
            "{}",
            "local_storage.path: expected a directory, not a URL; use -gcs-bucket and -gcs-key-prefix",
        ),
        (
            &["-local-path=https://host/bucket"],
            "{}",
            "local_storage.path: expected a directory, not a URL; for a bucket, use -aws-s3-bucket, -gcs-bucket or \
                 -azure-blob-container-name",
        ),
        (
            &["-local-scratch-path=/dev/null/x"],
            "{}",
            "snapshot.local_scratch_path: cannot write to /dev/null/x: not a directory",
        ),
        (
            &["-login-auth-method=k8s"],
            "{}",
            "login.auth_method requires login.bearer_token_file or login.bearer_token",
        ),
        (&["-login-bearer-token=jwt"], "{}", "login.bearer_token requires login.auth_method"),
        (
            &["-login-auth-method=k8s", "-login-bearer-token-file=/nonexistent"],
            "{}",
            "login.bearer_token_file: token file /nonexistent: no such file or directory",
        ),
        (
            &["-gcs-bucket=b"],
            r#"{"backup_destinations": {"local_storage": [{"path": "/a"}]}}"#,
            "google_storage.bucket can't be combined with backup_destinations: move it into backup_destinations",
        ),
        (
            &[],
            r#"{"backup_destinations": {"google_storage": [{"bucket": "a"}, {}]}}"#,
            "backup_destinations.google_storage[1]: missing google_storage.bucket",
        ),
    ];
    for (args, file, message) in cases {
        assert_eq!(resolve(args, file, &[]).err().as_deref(), Some(*message));
    }
}

#[test]
fn accepts_the_sample_file_of_the_original() {
    // From its documentation: every key with its default.
    let file = r#"{"http_addr": "127.0.0.1:8500", "token": "", "datacenter": "", "ca_file": "", "ca_path": "",
            "cert_file": "", "key_file": "", "license_path": "/etc/license.hclic", "tls_server_name": "",
            "login": {"auth_method": "", "bearer_token": "", "bearer_token_file": "", "meta": {}},
            "log": {"level": "INFO", "enable_syslog": false, "syslog_facility": "LOCAL0"},
            "snapshot": {"interval": "1h", "retain": 30, "stale": false, "service": "consul-snapshot",
                "deregister_after": "72h", "lock_key": "consul-snapshot/lock", "max_failures": 3, "local_scratch_path": ""},
            "local_storage": {"path": "."},
            "aws_storage": {"access_key_id": "", "secret_access_key": "", "s3_region": "", "s3_bucket": "",
                "s3_key_prefix": "consul-snapshot", "s3_server_side_encryption": false, "s3_static_snapshot_name": ""},
            "azure_blob_storage": {"account_name": "", "account_key": "", "container_name": ""},
            "google_storage": {"bucket": ""}}"#;
    let settings = resolve(&[], file, &[]).unwrap();
    assert_eq!(settings.destinations.len(), 1);
    assert_eq!(settings.warnings, ["ignoring the license: none is needed"]);
}

#[test]
fn the_token_comes_from_a_login_or_else_from_its_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "secret").unwrap();
    let path = file.path().display().to_string();
    let flag = format!("-token-file={path}");
    assert_eq!(resolve(&[&flag], "{}", &[]).unwrap().token_origin, Origin::File(path.clone()));
    assert_eq!(resolve(&["-token=t"], "{}", &[]).unwrap().token_origin, Origin::Fixed);
    let section = serde_json::json!({"login": {
        "auth_method": "k8s", "bearer_token": "jwt", "bearer_token_file": path, "meta": {"pod": "a"},
    }});
    let settings = resolve(&["-token=t"], &section.to_string(), &[]).unwrap();
    let expected = credentials::token_source::Login {
        method: "k8s".to_owned(),
        bearer: credentials::token_source::Bearer::File(path),
        meta: BTreeMap::from([("pod".to_owned(), "a".to_owned())]),
        datacenter: String::new(),
    };
    assert_eq!((settings.token_origin, &*settings.client.token), (Origin::Login(expected), ""));
}

#[test]
fn lists_changed_keys() {
    let raw = |args: &[&str]| {
        let arguments =
            Arguments { flags: flags(args), sources: Vec::new(), env: &BTreeMap::new() };
        RawSettings::read(&arguments).unwrap()
    };
    let before = raw(&["-token=a", "-retain=3"]);
    let changed =
        |after: &RawSettings| Vec::from_iter(after.differences(&before).iter().map(|it| it.0));
    assert_eq!(changed(&before), [""; 0]);
    let after = raw(&["-token=b", "-stale"]);
    assert_eq!(changed(&after), ["token", "snapshot.retain", "snapshot.stale"]);
}

#[test]
fn two_spellings_of_one_store_are_one_destination_with_the_longer_retention() {
    let retained = |destinations: serde_json::Value| {
        let file = serde_json::json!({"backup_destinations": destinations});
        let settings = resolve(&[], &file.to_string(), &[]).unwrap();
        Vec::from_iter(settings.destinations.iter().map(|storage| storage.retention.newest))
    };
    let links = tempfile::tempdir().unwrap();
    let here = std::env::current_dir().unwrap();
    std::os::unix::fs::symlink(&here, links.path().join("link")).unwrap();
    let absolute = here.join("s").display().to_string();
    let linked = links.path().join("link/s").display().to_string();
    for (other, expected) in [
        ("s", &[9][..]),
        ("s/", &[9]),
        ("./s", &[9]),
        ("src/../s", &[9]),
        (&absolute, &[9]),
        (&linked, &[9]),
        ("s/t", &[3, 9]),
    ] {
        let both = serde_json::json!([{"path": "s", "retain": 3}, {"path": other, "retain": 9}]);
        assert_eq!(retained(serde_json::json!({"local_storage": both})), expected, "{other}");
    }
    let both = serde_json::json!([
        {"s3_bucket": "a", "retain": 3},
        {"s3_bucket": "a", "s3_key_prefix": "/consul-snapshot/", "retain": 0},
    ]);
    assert_eq!(retained(serde_json::json!({"aws_storage": both})), [0]);
}

#[test]
fn the_examples_of_the_manual_are_valid() {
    const MANUAL: &str = include_str!("../../../../../../docs/reference/snapshot-agent.md");
    let examples: Vec<&str> = manual::examples(MANUAL, "json").collect();
    assert_eq!(examples.len(), 2);
    for (example, destinations) in examples.into_iter().zip([1, 3]) {
        let file: serde_json::Value = serde_json::from_str(example).unwrap();
        let ours = file["snapshot_agent"].to_string();
        let settings = resolve(&[], &ours, &[]).unwrap();
        assert_eq!(settings.destinations.len(), destinations);
    }
}
