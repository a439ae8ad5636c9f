use gocompat::GoDuration;

use super::*;

#[test]
fn fields_of_later_releases() {
    for (name, shown) in [
        ("os_service", Some("OSService")),
        ("OSService", Some("OSService")),
        ("grpc", None),
        ("http", None),
        ("grp", None),
        ("", None),
    ] {
        assert_eq!(unsupported_field(name.as_bytes()), shown, "{name}");
    }
}

#[test]
fn first_complete_check_kind_wins() {
    let line = |line: &str| Some(Script::Shell(line.to_owned()));
    let fields = KindFields {
        ttl: GoDuration(5),
        interval: GoDuration(7),
        timeout: GoDuration(3),
        script: line("true"),
        http: "http://a".to_owned(),
        tls_skip_verify: true,
        tcp: "a:1".to_owned(),
        docker_container_id: "c".to_owned(),
        shell: "/bin/bash".to_owned(),
        ..KindFields::default()
    };
    let kind = |change: &dyn Fn(&mut KindFields)| {
        let mut fields = fields.clone();
        change(&mut fields);
        fields.kind().map(|kind| format!("{kind:?}"))
    };
    let without_ttl = |fields: &mut KindFields| fields.ttl = GoDuration(0);
    let without_http = |fields: &mut KindFields| {
        without_ttl(fields);
        fields.http.clear();
    };
    let without_tcp = |fields: &mut KindFields| {
        without_http(fields);
        fields.tcp.clear();
    };
    assert_eq!(kind(&|_| {}).as_deref(), Some("Ttl"));
    assert_eq!(kind(&without_ttl).as_deref(), Some("Http"));
    assert_eq!(kind(&without_http).as_deref(), Some("Tcp"));
    assert_eq!(kind(&without_tcp).as_deref(), Some("Docker"));
    let script = |script: Option<Script>| {
        kind(&|fields| {
            without_tcp(fields);
            fields.docker_container_id.clear();
            fields.script = script.clone();
        })
    };
    assert_eq!(script(line("true")).as_deref(), Some("Script"));
    assert_eq!(script(Some(Script::Args(vec!["a".to_owned()]))).as_deref(), Some("Script"));
    for empty in [None, line(""), Some(Script::Args(Vec::new()))] {
        assert_eq!(script(empty), None);
    }
    let never = kind(&|fields| {
        without_ttl(fields);
        fields.interval = GoDuration(0);
    });
    assert_eq!(never, None);
    let negative = kind(&|fields| fields.ttl = GoDuration(-1));
    assert_eq!(negative.as_deref(), Some("Ttl"));
    let fields = KindFields { ttl: GoDuration(0), interval: GoDuration(-1), ..fields };
    match fields.kind() {
        Some(CheckKind::Http { timing, .. }) => assert_eq!(timing.interval, Duration::ZERO),
        other => panic!("{other:?}"),
    }
}

#[test]
fn expectations_are_valid_and_have_an_effect() {
    let http = |statuses: &[&str], text: &str| KindFields {
        http: "http://a".to_owned(),
        interval: GoDuration(7),
        expected_statuses: Statuses(statuses.iter().map(|it| (*it).to_owned()).collect()),
        expected_text: text.to_owned(),
        ..KindFields::default()
    };
    assert_eq!(http(&["200-399", "401"], "up").validate(), Ok(()));
    for entry in ["", "2xx", "99", "+200", "1000", "300-200", "200-", "200-300-400"] {
        assert_eq!(http(&[entry], "").validate(), Err(InvalidCheck::Status(entry.to_owned())));
    }
    for (fields, error) in [
        (http(&["200"; 65], ""), InvalidCheck::TooManyStatuses),
        (http(&[], &"x".repeat(1025)), InvalidCheck::TextTooLong),
        (KindFields { method: "HEAD".into(), ..http(&[], "up") }, InvalidCheck::TextWithoutBody),
        (KindFields { ttl: GoDuration(5), ..http(&["200"], "") }, InvalidCheck::ExpectsWithoutHttp),
        (KindFields { http: String::new(), ..http(&[], "up") }, InvalidCheck::ExpectsWithoutHttp),
    ] {
        assert_eq!(fields.validate(), Err(error));
    }
}

#[test]
fn keys_match_with_all_or_none_of_their_underscores() {
    let mut fields = CheckFields::default();
    for (name, expected) in [
        ("tls_skip_verify", Some("TLSSkipVerify")),
        ("tlsskipverify", Some("TLSSkipVerify")),
        ("tls_skipverify", Some("TLSSkipVerify")),
        ("tls_skip", None),
        ("scriptargs", Some("Args")),
        ("", None),
    ] {
        let found = fields.slots().find(|(field, _)| field.has_key(name.as_bytes()));
        assert_eq!(found.map(|(field, _)| field.stored_name), expected, "{name}");
    }
}
