//! Pins the bytes of each row in both forms. Those of a snapshot must never change.

use std::fmt::{Debug, Write as _};
use std::time::Duration;

use model::{
    AclLink, AclPolicy, AclRole, AclToken, AuthMethod, BindingRule, Check, ConfigValue, Coordinate,
    DefinitionValue, Locality, NodeCoordinate, NodeIdentity, PreparedQuery, Privileges,
    QueryDetails, QueryService, QueryTemplate, Service, ServiceAddress, ServiceIdentity,
    ServicePort, TemplatedPolicy, TimeDetail, Token, TokenDetails, TokenId, TokenKind, Uuid,
    Weights,
};

use crate::{DecodeError, ITEMS_MAX, Reader, Value, decode, decode_record, encode, encode_record};

const ID: Uuid = Uuid::from_u128(7);

fn service() -> Service {
    let mut service = Service {
        id: "web-1".into(),
        name: "web".into(),
        tags: Some(vec!["v1".into()]),
        address: "10.0.0.1".into(),
        port: 80,
        enable_tag_override: true,
        meta: [("team".into(), "shop".into())].into(),
        create_index: 1,
        modify_index: 2,
        details: None,
    };
    service.set_weights(Weights { passing: 3, warning: 0 });
    let wan = ServiceAddress { address: "192.0.2.1".into(), port: 81 };
    service.set_tagged_addresses([("wan".into(), wan)].into());
    service.set_socket_path("/run/web".into());
    service.set_ports(vec![ServicePort { name: "http".into(), port: 80, is_default: true }]);
    service.set_locality(Locality { region: "eu".into(), zone: "eu-b".into() });
    service
}

fn check() -> Check {
    let mut check = Check {
        node: "n".into(),
        check_id: "alive".into(),
        name: "Alive".into(),
        status: "passing".into(),
        notes: "notes".into(),
        output: "ok".into(),
        service_id: "web-1".into(),
        service_name: "web".into(),
        create_index: 1,
        modify_index: 2,
        details: None,
    };
    check.set_kind("tcp".into());
    let (target, interval) = (DefinitionValue::Text("db:1".into()), DefinitionValue::Duration(5));
    check.set_definition([("TCP".into(), target), ("Interval".into(), interval)].into());
    check
}

fn query() -> PreparedQuery {
    let details = QueryDetails {
        service_meta: [("team".into(), "shop".into())].into(),
        ignore_check_ids: vec!["disk".into()],
        targets: vec!["dc3".into()],
        remove_empty_tags: true,
    };
    PreparedQuery {
        id: ID,
        name: "q".into(),
        session: Some(ID),
        token: "secret".into(),
        template: QueryTemplate { kind: "name_prefix_match".into(), regexp: "^q".into() },
        service: QueryService {
            service: "web".into(),
            nearest_n: 2,
            datacenters: Some(vec!["dc2".into()]),
            only_passing: true,
            near: "_agent".into(),
            tags: Some(vec!["v1".into()]),
            node_meta: [("rack".into(), "a".into())].into(),
            details: details.if_set(),
        },
        dns_ttl: "5s".into(),
        create_index: 1,
        modify_index: 2,
    }
}

fn privileges() -> Privileges {
    Privileges {
        policies: vec![AclLink { id: ID, name: "p".into() }],
        roles: Vec::new(),
        service_identities: vec![ServiceIdentity { name: "web".into(), datacenters: Vec::new() }],
        node_identities: vec![NodeIdentity { name: "n".into(), datacenter: "dc1".into() }],
        templates: vec![TemplatedPolicy {
            id: "1".into(),
            template: "builtin/node".into(),
            name: "n".into(),
            datacenters: vec!["dc1".into()],
        }],
    }
}

fn token() -> Token {
    Token {
        secret: TokenId("secret".into()),
        description: "ci".into(),
        details: TokenDetails {
            accessor: ID,
            privileges: Privileges { roles: privileges().policies, ..privileges() },
            is_local: true,
            created_ms: Some(1_700_000_000_123),
            expires_ms: Some(1_800_000_000_456),
            auth_method: "m".into(),
            expiry_detail: TimeDetail { offset_minutes: 60, nanos: 789 },
            subject: "".into(),
            capitals: 0,
        },
        legacy_type: TokenKind::Client,
        legacy_rules: "rules".into(),
        create_index: 1,
        modify_index: 2,
    }
}

/// Adds the bytes of a row and of its zero value, and checks that a snapshot keeps the row.
fn record<T: Value + Default + PartialEq + Debug>(lines: &mut String, name: &str, row: T) {
    for (variant, row) in [("full", row), ("zero", T::default())] {
        let (mut saved, sent) = (Vec::new(), encode(&row));
        encode_record(&mut saved, &row);
        assert_eq!(decode_record(&saved), Ok(row), "{name}");
        assert_eq!(encode(&decode::<T>(&sent).unwrap()), sent, "{name}");
        writeln!(lines, "{variant} {name} in a snapshot: {}", saved.escape_ascii()).unwrap();
        writeln!(lines, "{variant} {name} in a call: {}", sent.escape_ascii()).unwrap();
    }
}

#[test]
fn rows_keep_their_bytes() {
    let lines = &mut String::new();
    record(lines, "service", service());
    record(lines, "check", check());
    record(lines, "query", query());
    let coord = Coordinate { vec: vec![0.5], error: 1.5, adjustment: -2.0, height: 0.25 };
    record(lines, "coordinate", NodeCoordinate { node: "n".into(), coord });
    record(lines, "token", token());
    let legacy = AclToken { id: "secret".into(), rules: "rules".into(), ..AclToken::default() };
    record(lines, "legacy token", legacy.with_accessor(ID));
    let (datacenters, enforce) = (vec!["dc1".into()], Some(false));
    record(lines, "policy", AclPolicy { id: ID, datacenters, enforce, ..AclPolicy::default() });
    record(lines, "role", AclRole { id: ID, privileges: privileges(), ..AclRole::default() });
    let config = [("Leeway".into(), ConfigValue::Number(5))].into();
    let max_token_ttl = Duration::from_secs(60);
    let method = AuthMethod { config, max_token_ttl, is_global: true, ..AuthMethod::default() };
    record(lines, "auth method", method);
    let rule = BindingRule { id: ID, bind_variable: "n".into(), ..BindingRule::default() };
    record(lines, "binding rule", rule);

    let recorded = include_str!("recorded.txt");
    for (line, recorded) in lines.lines().zip(recorded.lines()) {
        assert_eq!(line, recorded);
    }
    assert_eq!(lines.lines().count(), recorded.lines().count());
}

#[test]
fn a_snapshot_may_have_a_struct_as_an_array() {
    let service: Service = decode_record(b"\x98\xa1i\xa1s\xc0\xa1a\x50\xc3\x01\x02").unwrap();
    assert_eq!((service.port, service.enable_tag_override, service.modify_index), (80, true, 2));
    assert!(decode::<Service>(b"\x91\xa1i").is_err());
    assert!(decode_record::<AclPolicy>(b"\x91\xa0").is_err());
}

#[test]
fn an_unmarked_record_loses_the_fields_that_need_the_mark() {
    let (mut saved, mut expected) = (Vec::new(), service());
    encode_record(&mut saved, &expected);
    expected.remove_newest_details();
    assert_eq!(Reader::record(&saved).marked(false).whole(), Ok(expected));
}

#[test]
fn only_a_snapshot_limits_lists_and_checks_links_and_namespaces() {
    let tags = Some(vec![Default::default(); ITEMS_MAX as usize + 1]);
    let long = encode(&Service { tags, address: "x".repeat(1 << 20).into(), ..service() });
    assert_eq!(decode_record::<Service>(&long), Err(DecodeError::TooManyItems("Tags")));
    assert!(decode::<Service>(&long).is_ok());
    for (role, error) in [
        (&b"\x81\xa8Policies\x91\x80"[..], "a link has no id"),
        (b"\x81\xa9Namespace\xa1a", "Namespace \"a\" needs Consul Enterprise"),
    ] {
        assert_eq!(decode_record::<AclRole>(role).unwrap_err().to_string(), error);
        assert!(decode::<AclRole>(role).is_ok());
    }
}
