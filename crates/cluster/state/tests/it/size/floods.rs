//! Commands that fill the state with one kind of row, in several shapes.

use ::model::trust::{Enrollment, TrustChange, TrustRow, TrustUpdate};
use ::model::*;

/// A name, a number of rounds that fills several nodes of the indexes, and the commands of one round.
pub(super) type Flood = (&'static str, u32, fn(u32) -> Vec<Command>);

pub(super) const FLOODS: &[Flood] = &[
    ("tiny keys", 800, |n| vec![set(&format!("{n:x}"), 0)]),
    ("usual keys", 400, |n| vec![set(&format!("service/payments/{n:010}"), 100)]),
    ("long keys", 100, |n| vec![set(&format!("{n:01000}"), 1)]),
    ("large values", 10, |n| vec![set(&format!("{n}"), 33_000)]),
    ("huge values", 3, |n| vec![set(&format!("{n}"), 300_000)]),
    ("locked keys", 300, |n| vec![lock(n, SESSION)]),
    ("copies of keys", 400, |n| vec![copy(n)]),
    ("deleted keys", 400, |n| churn(&format!("service/payments/{n:010}"))),
    ("deleted long keys", 200, |n| churn(&format!("{n:0200}"))),
    ("nodes", 200, |n| vec![register(node(n, 0), None, vec![])]),
    ("nodes with metadata", 50, |n| vec![register(node(n, 20), None, vec![])]),
    ("nodes with coordinates", 200, |n| vec![register(node(n, 1), None, vec![]), coordinate(n)]),
    ("instances", 300, |n| vec![on_node(service(n, "web"))]),
    ("distinct services", 200, |n| vec![on_node(service(n, &format!("{n:010}")))]),
    ("long names", 50, |n| vec![on_node(service(n, &format!("Web{n:01000}")))]),
    ("services of five instances", 200, |n| vec![on_node(service(n, &format!("{}", n % 41)))]),
    ("shared tags", 60, |n| vec![on_node(tagged(service(n, "web"), 0))]),
    ("shared tags with an index", 100, |n| vec![on_node(tagged(service(n, "web"), 0))]),
    ("distinct tags", 100, |n| vec![on_node(tagged(service(n, "web"), n))]),
    ("instances with ports", 200, |n| {
        let port = |port| ServicePort {
            name: format!("port-{port}").into(),
            port,
            ..ServicePort::default()
        };
        let mut service = service(n, "web");
        service.set_ports((1..10).map(port).collect());
        vec![on_node(service)]
    }),
    ("services with metadata", 50, |n| {
        vec![on_node(Service { meta: meta(40), ..service(n, "web") })]
    }),
    ("services with checks", 200, |n| vec![checked_service(n)]),
    ("deregistered services", 400, |n| {
        let service = service(n, &format!("{n:010}"));
        let target = DeregisterTarget::Service(service.id.clone());
        vec![on_node(service), Command::Deregister(Deregistration { node: NODE.into(), target })]
    }),
    ("checks", 200, |n| vec![register(base_node(), None, vec![check(n, 0)])]),
    ("checks with output", 50, |n| vec![register(base_node(), None, vec![check(n, 4096)])]),
    ("checks with a definition", 100, |n| {
        let mut check = check(n, 0);
        let url = DefinitionValue::Text(format!("https://{n}.example.com/health").into());
        check.set_definition([("HTTP".into(), url)].into());
        vec![register(base_node(), None, vec![check])]
    }),
    ("sessions", 200, |n| vec![session(id(n), 0)]),
    ("sessions with checks", 100, |n| vec![session(id(n), BASE_ROWS)]),
    ("ended sessions", 400, |n| vec![session(id(n), 0), Command::SessionDestroy(id(n))]),
    ("lock-delays", 200, |n| {
        vec![session(id(n), 0), lock(n, id(n)), Command::SessionDestroy(id(n))]
    }),
    ("tokens with rules", 100, |n| vec![legacy_token(n)]),
    ("tokens with links", 100, |n| {
        vec![acl(AclOp::TokenCreate { token: token(n, BASE_ROWS), ttl: None })]
    }),
    ("logins", 200, |n| vec![login(n)]),
    ("deleted tokens", 400, |n| vec![legacy_token(n), Command::AclDelete(secret(n))]),
    ("policies", 100, |n| vec![policy(n, 0)]),
    ("large policies", 20, |n| vec![policy(n, 5000)]),
    ("roles", 100, |n| {
        let role = AclRole {
            id: id(n),
            name: format!("role-{n}").into(),
            privileges: links(3),
            ..AclRole::default()
        };
        vec![acl(AclOp::RoleCreate(role))]
    }),
    ("auth methods", 100, |n| vec![method(&format!("method-{n}"))]),
    ("binding rules", 100, |n| {
        let selector = format!("value.account == \"account-{n}\"").into();
        let rule = BindingRule {
            id: id(n),
            auth_method: METHOD.into(),
            selector,
            ..BindingRule::default()
        };
        vec![acl(AclOp::BindingRuleCreate(rule))]
    }),
    ("enrolled nodes", 200, |n| vec![enroll(n)]),
    ("queries", 100, |n| vec![query(n, None)]),
    ("templates", 50, |n| vec![query(n, Some(""))]),
    ("templates with an expression", 2, |n| vec![query(n, Some(r"^query-(\d+)-([^\-]+)$"))]),
    ("templates with a long expression", 1, |n| {
        vec![query(n, Some(r"^query-(\d+)-([a-z]{1,200})$"))]
    }),
    ("templates with many dots", 1, |n| vec![query(n, Some(r"^query-(\d+)-(.{1,200})$"))]),
    ("templates with many tags", 10, |n| {
        let Command::QuerySet(mut set) = query(n, Some("")) else { unreachable!() };
        set.query.service.tags = Some((0..50).map(|n| format!("${{match({n})}}").into()).collect());
        vec![Command::QuerySet(set)]
    }),
    ("templates with Unicode classes", 1, |n| vec![query(n, Some(r"^query-(\d+)-(\pL{1,4})$"))]),
];

pub(super) const NODE: &str = "base";
pub(super) const METHOD: &str = "method";
pub(super) const SESSION: Uuid = Uuid::from_u128(u128::MAX - 1);

/// The number of checks and policies that [`base`] creates.
const BASE_ROWS: u32 = 8;

/// Returns the commands that create what the floods refer to. The auth method gets the index 1.
pub(super) fn base() -> Vec<Command> {
    let checks = (0..BASE_ROWS).map(|n| check(u32::MAX - n, 0)).collect();
    let mut commands =
        vec![method(METHOD), register(base_node(), None, checks), session(SESSION, 1)];
    commands.extend((0..BASE_ROWS).map(|n| policy(u32::MAX - n, 0)));
    commands
}

pub(super) fn id(n: u32) -> Uuid {
    Uuid::from_u128(u128::from(n) + 100)
}

fn filler(len: usize) -> Text {
    vec![b'x'; len].into()
}

pub(super) fn op(verb: KvVerb, key: &str, value_len: usize) -> KvOp {
    KvOp { verb, key: key.into(), value: filler(value_len), flags: 0 }
}

pub(super) fn set(key: &str, value_len: usize) -> Command {
    Command::Kv(op(KvVerb::Set, key, value_len))
}

fn churn(key: &str) -> Vec<Command> {
    vec![set(key, 200), Command::Kv(op(KvVerb::Delete, key, 0))]
}

pub(super) fn lock(n: u32, session: Uuid) -> Command {
    let key = format!("service/payments/{n:010}/leader");
    Command::Kv(op(KvVerb::Lock(session.to_string().into()), &key, 10))
}

/// Returns a batch without its revision, which depends on the state.
fn copy(n: u32) -> Command {
    let cursor = KvCursor {
        source: KvSource::default(),
        history: KvHistory::default(),
        index: 1,
        pass: KvPass::Full,
        pass_index: 1,
        from: Text::default(),
    };
    Command::KvReplication(KvReplicationOp::Apply(Box::new(KvBatch {
        target_prefix: "copy/".into(),
        revision: 0,
        cursor,
        set: vec![(format!("service/payments/{n:010}").into(), filler(10), 0)],
        delete: Vec::new(),
        hold: Vec::new(),
    })))
}

fn meta(pairs: u32) -> TextMap {
    let mut meta = TextMap::new();
    for n in 0..pairs {
        meta.insert(format!("key-{n:02}").into(), filler(30));
    }
    meta
}

pub(super) fn base_node() -> Node {
    Node { name: NODE.into(), address: "10.0.0.1".into(), ..Node::default() }
}

fn node(n: u32, pairs: u32) -> Node {
    Node {
        name: format!("ip-{n:010}.eu-west-1.compute.internal").into(),
        address: std::net::Ipv4Addr::from(n).to_string().into(),
        id: id(n).to_string().into(),
        meta: meta(pairs),
        ..Node::default()
    }
}

fn coordinate(n: u32) -> Command {
    let coord = Coordinate { vec: vec![0.0; 8], error: 1.0, adjustment: 0.0, height: 0.0 };
    Command::Coordinates(vec![NodeCoordinate { node: node(n, 0).name, coord }])
}

pub(super) fn register(node: Node, service: Option<Service>, checks: Vec<Check>) -> Command {
    let registration = Registration {
        node,
        service,
        checks,
        keeps_unchanged_node: true,
        ..Registration::default()
    };
    Command::Register(Box::new(registration))
}

pub(super) fn service(n: u32, name: &str) -> Service {
    Service { id: format!("{n:010}").into(), name: name.into(), ..Service::default() }
}

fn tagged(service: Service, variant: u32) -> Service {
    let tags = (0..10).map(|n| format!("tag-{variant}-{n}").into()).collect();
    Service { tags: Some(tags), ..service }
}

pub(super) fn on_node(service: Service) -> Command {
    register(base_node(), Some(service), vec![])
}

pub(super) fn check(n: u32, output_len: usize) -> Check {
    let check_id = format!("{n:010}").into();
    Check { check_id, status: PASSING.into(), output: filler(output_len), ..Check::default() }
}

/// Registers a service as an orchestrator does, with a long id, an address and a check.
pub(super) fn checked_service(n: u32) -> Command {
    let service = Service {
        id: format!("_nomad-task-{}", id(n)).into(),
        address: std::net::Ipv4Addr::from(n).to_string().into(),
        ..service(n, "web")
    };
    let check = Check {
        check_id: format!("_nomad-check-{}", id(n)).into(),
        service_id: service.id.as_bytes().into(),
        ..check(n, 60)
    };
    register(base_node(), Some(service), vec![check])
}

pub(super) fn session(id: Uuid, checks: u32) -> Command {
    Command::SessionCreate(Box::new(Session {
        id,
        node: NODE.into(),
        checks: (0..checks).map(|n| check(u32::MAX - n, 0).check_id).collect(),
        lock_delay: 15_000_000_000,
        ..Session::default()
    }))
}

pub(super) fn acl(op: AclOp) -> Command {
    Command::Acl(Box::new(op))
}

fn secret(n: u32) -> TokenId {
    TokenId(Uuid::from_u64_pair(1, n.into()).to_string().into())
}

fn legacy_token(n: u32) -> Command {
    let token = AclToken {
        id: secret(n).0,
        kind: TokenKind::Client,
        rules: filler(500),
        ..AclToken::default()
    };
    Command::AclSet(Box::new(token))
}

fn links(count: u32) -> Privileges {
    let link = |n| AclLink { id: id(u32::MAX - n), name: Text::default() };
    Privileges { policies: (0..count).map(link).collect(), ..Privileges::default() }
}

pub(super) fn token(n: u32, link_count: u32) -> Token {
    let details =
        TokenDetails { privileges: links(link_count), ..TokenDetails::with_accessor(id(n)) };
    Token { secret: secret(n), description: filler(40), details, ..Token::default() }
}

pub(super) fn login(n: u32) -> Command {
    let mut token = token(n, 0);
    token.details.auth_method = METHOD.into();
    token.details.expires_ms = Some(n.into());
    token.details.privileges.service_identities =
        vec![ServiceIdentity { name: "web".into(), datacenters: Vec::new() }];
    acl(AclOp::Login { token, method_index: 1 })
}

fn policy(n: u32, rules_len: usize) -> Command {
    let name = format!("policy-{n}").into();
    acl(AclOp::PolicyCreate(AclPolicy {
        id: id(n),
        name,
        rules: filler(rules_len),
        ..AclPolicy::default()
    }))
}

fn method(name: &str) -> Command {
    let config = [("JWTValidationPubKeys".into(), ConfigValue::List(vec![filler(400)]))].into();
    let method =
        AuthMethod { name: name.into(), kind: "jwt".into(), config, ..AuthMethod::default() };
    acl(AclOp::AuthMethodSet { method, is_update: false })
}

fn enroll(n: u32) -> Command {
    let node = format!("node-{n:010}");
    let row = TrustRow::Node(Enrollment {
        node,
        key_hash: filler(32),
        token: secret(n),
        ..Enrollment::default()
    });
    let rows = vec![TrustUpdate { name: row.name(), before: None, after: Some(row.into()) }];
    Command::Trust(Box::new(TrustChange { rows, ..TrustChange::default() }))
}

/// Creates a query, which is a template if it has a regular expression, even an empty one.
fn query(n: u32, regexp: Option<&str>) -> Command {
    let mut query = PreparedQuery {
        id: id(n),
        name: format!("query-{n:010}").into(),
        ..PreparedQuery::default()
    };
    query.service.service = "web".into();
    query.service.tags = Some(vec!["primary".into(), "v2".into()]);
    if let Some(regexp) = regexp {
        query.template = QueryTemplate { kind: "name_prefix_match".into(), regexp: regexp.into() };
        query.service.service = "web-${name.suffix}-${match(2)}".into();
    }
    Command::QuerySet(Box::new(QuerySet { query, create: true }))
}
