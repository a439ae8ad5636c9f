//! Fixtures: responses of the fake cluster, which the transcripts use by name, and an agent.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ::agent::{
    Agent, BootstrapMode, ControlRequest, EventBuffer, Gauge, Identity, JoinError, Labels,
    LogBuffer, Member, MemberStatus, Membership, MetricsSnapshot, Parts, Role, SampledValue,
    Section, Sections, Settings, Severity, Total, Totals,
};
use bytes::Bytes;
use futures::future::BoxFuture;
use model::{
    Access, AclToken, Behavior, CatalogTxnOutcome, Check, CommandResponse, Coordinate, Error,
    EventFilters, ExplainedQuery, Grant, Instance, KeyringPool, KvEntry, KvParts, NewEvent, Node,
    NodeCoordinate, NodeServices, OperationResponse, Policy, PreparedQuery, QueryInstances,
    QueryResult, QueryService, QueryTemplate, RaftConfiguration, RaftServer, ReadResponse,
    ResolvedToken, Resource, Service, Session, SessionStatus, Text, TextMap, TxnError, TxnOutcome,
    TxnResult, TxnRow, UserEvent, Uuid,
};
use rpc::{Meta, StreamError};
use testkit::FakeResponse;

fn acl_replication(state: &str) -> OperationResponse {
    let retaining = model::AclReplicationStatus {
        enabled: true,
        running: true,
        source_datacenter: "dc1".to_owned(),
        replicated_index: 7,
        last_success_ms: Some(1_480_000_000_250),
        last_error_ms: Some(1_480_000_060_000),
        last_error_message: "why".to_owned(),
        retained_tokens: 3,
    };
    let status = if state == "retaining" { retaining } else { Default::default() };
    OperationResponse::AclReplication(Box::new(status))
}

/// The response with this name, which may have arguments.
pub(crate) fn response(name: &str, meta: &Meta) -> FakeResponse {
    let (word, rest) = name.split_once(' ').unwrap_or((name, ""));
    let answer = match word {
        "wait" => return FakeResponse::Delay,
        "error" => return FakeResponse::Error(error(rest)),
        "reply" => return FakeResponse::Write(command_response(rest)),
        "restored-with-warning" => {
            let skipped = vec![("Intention".to_owned(), 2)];
            let warnings = vec!["a proxy is left out".to_owned()];
            return FakeResponse::Restore(rpc::RestoreSummary {
                skipped,
                warnings,
                ..Default::default()
            });
        }
        "reviewed" => {
            let token = model::DeletedToken {
                accessor: model::Uuid::from_u128(1),
                description: "leaked".to_owned(),
            };
            return FakeResponse::Restore(rpc::RestoreSummary {
                preview: Some(Vec::new()),
                warnings: vec!["a token stays deleted".to_owned()],
                deleted_tokens: vec![token],
                objection: Some("it is redacted".to_owned()),
                session_keys: model::history::SessionKeys { held: 2, ended: 1 },
                ..Default::default()
            });
        }
        "objected" => {
            return FakeResponse::Error(
                model::Error::Conflict("it is redacted".to_owned()).into_remote(),
            );
        }
        "restored-over-data" => {
            let restored = Some(crate::history_fixtures::restored());
            return FakeResponse::Restore(rpc::RestoreSummary { restored, ..Default::default() });
        }
        "restored" => {
            let skipped = rest.split_whitespace().map(|kind| (kind.to_owned(), 3)).collect();
            return FakeResponse::Restore(rpc::RestoreSummary { skipped, ..Default::default() });
        }
        "previewed" => {
            let added = model::ChangedNames { count: 2, names: vec![rest.to_owned()] };
            let keys = model::RestoreChanges { kind: "keys".into(), added, ..Default::default() };
            let preview = Some(vec![keys]);
            return FakeResponse::Restore(rpc::RestoreSummary { preview, ..Default::default() });
        }
        "raft" => return FakeResponse::Operate(OperationResponse::RaftConfiguration(raft())),
        "keyring" => return FakeResponse::Operate(OperationResponse::Keyring(keyring(rest))),
        "datacenters" => {
            let names = rest.split_whitespace().map(Text::from).collect();
            return FakeResponse::Operate(OperationResponse::Datacenters(names));
        }
        "wan-coordinates" => {
            let coordinates = rest.split_whitespace().map(coordinate).collect();
            let list = model::DatacenterCoordinates { datacenter: "dc1".into(), coordinates };
            return FakeResponse::Operate(OperationResponse::DatacenterCoordinates(vec![list]));
        }
        "comparison" => return FakeResponse::Operate(comparison()),
        "backup" => return FakeResponse::Operate(backup(rest)),
        "top" => return FakeResponse::Operate(top()),
        "unattended" => return FakeResponse::Operate(unattended()),
        "upgrade" => return FakeResponse::Operate(upgrade()),
        "takeover" => return FakeResponse::Operate(takeover(rest)),
        "capacity" => return FakeResponse::Operate(capacity(rest)),
        "kv-usage" => kv_usage(),
        "limits" => return FakeResponse::Operate(limits()),
        "autopilot" => return FakeResponse::Operate(autopilot(rest)),
        "usage" => ReadResponse::CatalogUsage(model::Usage {
            nodes: 5,
            services: 2,
            instances: 7,
            servers: 3,
        }),
        "kv-replication" => return FakeResponse::Operate(kv_replication()),
        "acl-replication" => return FakeResponse::Operate(acl_replication(rest)),
        "current-acl" => return crate::acl_fixtures::response(rest, meta),
        "history" => return crate::history_fixtures::response(rest, meta),
        "recoveries" => return crate::recovery_fixtures::acknowledged(),
        "done" => return FakeResponse::Operate(OperationResponse::Nothing),
        "fired" => return FakeResponse::Operate(OperationResponse::Fired(rest.parse().unwrap())),
        "archive" => return FakeResponse::Save(*meta, archive(rest)),
        "key" => ReadResponse::KvGet(key(rest)),
        "entries" => ReadResponse::KvList(rest.split_whitespace().filter_map(key).collect()),
        "keys" => ReadResponse::KvKeys(rest.split_whitespace().map(Text::from).collect()),
        "entry-page" | "key-page" => {
            let (names, next) =
                rest.split_once(" next ").map_or((rest, None), |(names, next)| (names, Some(next)));
            let names = names.split_whitespace();
            let rows = if word == "key-page" {
                model::KvRows::Keys(names.map(Text::from).collect())
            } else {
                model::KvRows::Entries(names.filter_map(key).collect())
            };
            ReadResponse::KvListPage(model::KvListed { rows, next: next.map(Text::from) })
        }
        "summary" => testkit::summary::sample(rest),
        "catalog-txn" => ReadResponse::CatalogTxnRead(catalog_txn_outcome()),
        "txn" => ReadResponse::TxnRead(txn_outcome(rest)),
        "nodes" => ReadResponse::CatalogNodes(rest.split_whitespace().map(node).collect()),
        "services" => ReadResponse::CatalogServices(services(rest).into()),
        "matching-services" => ReadResponse::MatchingServices(match rest {
            "refused" => Err(Error::invalid("Invalid filter: it is too expensive")),
            _ => Ok(model::Summary { rows: services(rest), total: 1, is_filtered: true }),
        }),
        "matching-checks" => ReadResponse::MatchingChecks(vec![check(rest)]),
        "catalog-service" => ReadResponse::CatalogService(instances(rest)),
        "node" => ReadResponse::CatalogNode((rest != "none").then(|| NodeServices {
            node: node(rest),
            services: vec![service("web-1"), service("plain")],
        })),
        "node-checks" => ReadResponse::HealthNode(rest.split_whitespace().map(check).collect()),
        "service-checks" => {
            ReadResponse::HealthChecks(rest.split_whitespace().map(check).collect())
        }
        "state-checks" => ReadResponse::HealthState(rest.split_whitespace().map(check).collect()),
        "health-service" => ReadResponse::HealthService(instances(rest)),
        "session" => ReadResponse::SessionInfo((rest != "none").then(|| session_status(rest))),
        "renewed" => {
            let session = (rest != "none").then(|| session(rest));
            return FakeResponse::Operate(OperationResponse::Session(session));
        }
        "sessions" => ReadResponse::SessionList(rest.split_whitespace().map(session).collect()),
        "node-sessions" => {
            ReadResponse::SessionNode(rest.split_whitespace().map(session).collect())
        }
        "acl" => ReadResponse::AclInfo((rest != "none").then(|| token(rest))),
        "acls" => ReadResponse::AclList(rest.split_whitespace().map(token).collect()),
        "query" if rest == "none" => {
            ReadResponse::QueryGet(Err(Error::NotFound("Query not found".to_owned())))
        }
        "query" if rest == "denied" => ReadResponse::QueryGet(Err(Error::PermissionDenied)),
        "query" => ReadResponse::QueryGet(Ok(query(rest))),
        "executed" => ReadResponse::QueryExecute(match rest.split_once(' ') {
            Some(("error", text)) => Err(error(text)),
            _ => Ok(query_result(rest)),
        }),
        "explained" => ReadResponse::QueryExplain(match rest.split_once(' ') {
            Some(("error", text)) => Err(error(text)),
            _ => Ok(ExplainedQuery(query(rest))),
        }),
        "queries" => ReadResponse::QueryList(rest.split_whitespace().map(query).collect()),
        "coordinates" => {
            ReadResponse::CoordinateNodes(rest.split_whitespace().map(coordinate).collect())
        }
        "coordinates-of" => {
            ReadResponse::CoordinateLookup(rest.split_whitespace().map(coordinate).collect())
        }
        other => panic!("unknown answer {other:?}"),
    };
    FakeResponse::Read(answer, *meta)
}

/// A session from its name and, optionally, its remaining time in milliseconds.
fn session_status(words: &str) -> SessionStatus {
    let (name, left) = words.split_once(' ').unwrap_or((words, ""));
    let left = left.parse().ok().map(Duration::from_millis);
    SessionStatus { session: session(name), expires_in: left }
}

fn raft() -> RaftConfiguration {
    let server = |node: &str, address: &str, leader| RaftServer {
        node: node.to_owned(),
        address: address.to_owned(),
        leader,
        voter: true,
        node_id: if leader { "bbbbbbbb-0000-4000-8000-000000000001" } else { "" }.to_owned(),
        last_index: 46,
    };
    RaftConfiguration {
        servers: vec![
            server("n1", "10.0.0.1:8300", true),
            server("(unknown)", "10.0.0.2:8300", false),
        ],
        index: 22,
    }
}

fn keyring(variant: &str) -> Vec<KeyringPool> {
    let mut pool = KeyringPool {
        datacenter: "dc1".to_owned(),
        keys: [("pUqJrVyVRj5jsiYEkM/tFQ==".to_owned(), 2)].into(),
        primary_keys: [("pUqJrVyVRj5jsiYEkM/tFQ==".to_owned(), 2)].into(),
        members: 2,
        ..KeyringPool::default()
    };
    if variant == "fails" {
        pool.error = "1/2 nodes reported failure".to_owned();
        pool.messages =
            [("n2".to_owned(), "Requested key is not in the keyring".to_owned())].into();
    }
    if variant == "away" {
        let error = "2/3 nodes reported success".to_owned();
        let wan = KeyringPool { wan: true, error, ..pool.clone() };
        let (datacenter, error) = ("dc2".to_owned(), Error::NoPath.to_string());
        return vec![wan, pool, KeyringPool { datacenter, error, ..KeyringPool::default() }];
    }
    vec![pool]
}

fn error(name: &str) -> Error {
    let (kind, text) = name.split_once(' ').unwrap_or((name, ""));
    if kind == "remote" {
        return error(text).into_remote();
    }
    let text = text.to_owned();
    match kind {
        "over-budget" => Error::over_budget(model::Lane::Keys, 500, 2),
        "no-leader" => Error::NoLeader,
        "no-servers" => Error::NoServers,
        "no-path" => Error::NoPath,
        "denied" if text.is_empty() => Error::PermissionDenied,
        "denied" => Error::PermissionDeniedBecause(text),
        "acl-not-found" => Error::AclNotFound,
        "not-found" => Error::NotFound(text),
        "invalid" => Error::Invalid(text),
        "acls-disabled" => Error::AclsDisabled,
        "restored" => Error::Restored,
        "handed-back" => Error::NotServing(model::takeover::Phase::HandedBack),
        "unknown" => Error::OutcomeUnknown,
        "too-old" => Error::Unsupported(Box::new(model::OlderServer {
            name: "s2".to_owned(),
            lacks: model::Lacks::Release(text),
            has_reported: true,
        })),
        "unavailable" => Error::Unavailable(text),
        "internal" => Error::Internal(text),
        other => panic!("unknown error {other:?}"),
    }
}

fn command_response(name: &str) -> CommandResponse {
    let (kind, rest) = name.split_once(' ').unwrap_or((name, ""));
    match kind {
        "nothing" => CommandResponse::Nothing,
        "true" => CommandResponse::Applied(true),
        "false" => CommandResponse::Applied(false),
        "id" => CommandResponse::Id(Text::from(rest)),
        "catalog-txn" => CommandResponse::CatalogTxn(catalog_txn_outcome()),
        "txn" => CommandResponse::Txn(txn_outcome(rest)),
        other => panic!("unknown reply {other:?}"),
    }
}

fn archive(variant: &str) -> Vec<Result<Bytes, StreamError>> {
    let mut chunks = vec![Ok(Bytes::from("first ")), Ok(Bytes::from("second"))];
    if variant == "cut" {
        chunks.push(Err(StreamError("disk on fire".to_owned())));
    }
    chunks
}

pub(crate) fn key(name: &str) -> Option<KvEntry> {
    let parts = KvParts {
        key: name.as_bytes(),
        value: b"hello",
        create_index: 8,
        modify_index: 9,
        ..KvParts::default()
    };
    Some(KvEntry::new(&match name {
        "none" => return None,
        "locked" => KvParts {
            flags: 3_304_740_253_564_472_344,
            lock_index: 2,
            session: Some(Uuid::from_u128(0xaa)),
            ..parts
        },
        "empty" => KvParts { value: b"", ..parts },
        "page" => KvParts { value: b"<script>alert(1)</script>", ..parts },
        "odd" => KvParts { key: b"<odd>\xff&\xe2\x80\xa8", value: b"\x00\xff", ..parts },
        _ => parts,
    }))
}

fn txn_outcome(names: &str) -> TxnOutcome {
    if let Some(what) = names.strip_prefix("fails ") {
        let errors = vec![
            TxnError { op_index: 0, what: what.to_owned() },
            TxnError { op_index: 2, what: "key \"b\" doesn't exist".to_owned() },
        ];
        return TxnOutcome { results: Vec::new(), errors };
    }
    let result = |name: &str| TxnResult {
        entry: key(name.trim_start_matches('+')).unwrap(),
        with_value: name.starts_with('+'),
    };
    TxnOutcome { results: names.split_whitespace().map(result).collect(), errors: Vec::new() }
}

fn catalog_txn_outcome() -> CatalogTxnOutcome {
    let rows = [
        TxnRow::Node(node("later")),
        TxnRow::Service(service("weighted")),
        TxnRow::Check(check("defined")),
    ];
    let keys = txn_outcome("a").results.into_iter().map(TxnRow::Kv);
    TxnOutcome { results: rows.into_iter().chain(keys).collect(), errors: Vec::new() }
}

fn pairs(pairs: &[(&str, &str)]) -> TextMap {
    pairs.iter().map(|(name, value)| (Text::from(*name), Text::from(*value))).collect()
}

pub(crate) fn node(name: &str) -> Arc<Node> {
    let mut node = Node {
        name: Text::from(name),
        address: Text::from("10.1.2.10"),
        create_index: 3,
        modify_index: 5,
        ..Node::default()
    };
    match name {
        "plain" => {}
        "agent" => {
            node.meta = model::node_meta::of_agent("1.8.0");
            model::Locality { region: "eu".into(), zone: "eu-b".into() }.add_to(&mut node.meta);
        }
        "later" => {
            node.id = Text::from("40e4a748-2192-161a-0510-9bf59fe950b5");
            node.meta = pairs(&[("rack", "r1")]);
        }
        _ => node.tagged_addresses = Some(pairs(&[("wan", "198.51.100.10"), ("lan", "10.1.2.10")])),
    }
    Arc::new(node)
}

pub(crate) fn service(id: &str) -> Arc<Service> {
    let plain = Service {
        id: Text::from(id),
        name: Text::from("web"),
        create_index: 4,
        modify_index: 6,
        ..Service::default()
    };
    Arc::new(match id {
        "plain" => plain,
        "weighted" => testkit::catalog::weighted_service(plain),
        "placed" => testkit::catalog::placed_service(plain),
        "later" => Service {
            meta: [(Text::from("version"), Text::from("2"))].into_iter().collect(),
            ..plain
        },
        _ => Service {
            tags: Some(vec![Text::from("v1"), Text::from("<b>")]),
            address: Text::from("10.1.2.11"),
            port: 8080,
            enable_tag_override: true,
            ..plain
        },
    })
}

pub(crate) fn check(name: &str) -> Arc<Check> {
    // `serfHealth@n2`: the check `serfHealth` of node `n2`
    let (id, node) = name.split_once('@').unwrap_or((name, "n1"));
    let check = Check {
        node: Text::from(node),
        check_id: Text::from(id),
        name: Text::from("alive"),
        status: Text::from("passing"),
        create_index: 4,
        modify_index: 7,
        ..Check::default()
    };
    Arc::new(match id {
        "defined" => {
            let mut check = Check { service_id: "web-1".into(), ..check };
            check.set_service_tags(&["v1".into()]);
            testkit::catalog::defined_check(check)
        }
        "serfHealth" => Check { output: Text::from(&b"alive\xe2\x82"[..]), ..check },
        _ => Check {
            service_id: Text::from("web-1"),
            service_name: Text::from("web"),
            notes: Text::from("\"ours\""),
            ..check
        },
    })
}

fn services(names: &str) -> Vec<(Text, Vec<Text>)> {
    let service = |name: &str| {
        let mut parts = name.split(',').map(Text::from);
        (parts.next().unwrap(), parts.collect())
    };
    names.split_whitespace().map(service).collect()
}

fn instances(names: &str) -> Vec<Arc<Instance>> {
    let instance = |name: &str| {
        let (node_name, id) = name.split_once('/').unwrap();
        Arc::new(Instance {
            node: node(node_name),
            service: service(id),
            checks: vec![check("serfHealth"), check("service:web-1")],
            rendered: OnceLock::new(),
        })
    };
    names.split_whitespace().map(instance).collect()
}

/// A query result from `<datacenter> <failovers> [<node>/<service>…]`.
fn query_result(rest: &str) -> QueryResult {
    let mut words = rest.splitn(3, ' ');
    QueryResult {
        service: Text::from("web"),
        dns_ttl: Text::from("10s"),
        datacenter: Text::from(words.next().unwrap()),
        failovers: words.next().unwrap().parse().unwrap(),
        instances: QueryInstances::Full(instances(words.next().unwrap_or_default())),
    }
}

pub(crate) fn session(name: &str) -> Arc<Session> {
    let plain = Session {
        id: Uuid::from_u128(0xaa),
        name: Text::from(name),
        node: Text::from("n1"),
        create_index: 36,
        modify_index: 36,
        ..Session::default()
    };
    Arc::new(match name {
        "plain" => plain,
        "bound" => Session {
            checks: vec!["serfHealth".into(), "service:web-1".into()],
            service_checks: Some(Arc::new(vec!["service:web-1".into()])),
            ..plain
        },
        _ => Session {
            checks: vec![Text::from("serfHealth")],
            lock_delay: 15_000_000_000,
            behavior: Behavior::Delete,
            ttl: Text::from("86400s"),
            ..plain
        },
    })
}

pub(crate) fn token(name: &str) -> Arc<AclToken> {
    Arc::new(AclToken {
        id: Text::from(format!("{name}-id")),
        name: Text::from(name),
        kind: "client".into(),
        rules: Text::from("key \"\" { policy = \"read\" }"),
        create_index: 47,
        modify_index: 48,
        details: None,
    })
}

pub(crate) fn query(name: &str) -> Arc<PreparedQuery> {
    let plain = PreparedQuery {
        id: Uuid::from_u128(0xbb),
        name: Text::from(name),
        service: QueryService { service: Text::from("web"), ..QueryService::default() },
        create_index: 52,
        modify_index: 53,
        ..PreparedQuery::default()
    };
    Arc::new(match name {
        "plain" => plain,
        "later" => {
            let details = model::QueryDetails {
                service_meta: pairs(&[("v", "2")]),
                ignore_check_ids: vec![Text::from("disk")],
                targets: vec![Text::from("dc2")],
                remove_empty_tags: true,
            };
            let service = QueryService { details: details.if_set(), ..plain.service.clone() };
            PreparedQuery { service, ..plain }
        }
        _ => PreparedQuery {
            session: Some(Uuid::from_u128(0xaa)),
            token: Text::from("<hidden>"),
            template: QueryTemplate {
                kind: Text::from("name_prefix_match"),
                regexp: Text::from("^(.*)$"),
            },
            service: QueryService {
                nearest_n: 3,
                datacenters: Some(vec![Text::from("dc2")]),
                only_passing: true,
                near: Text::from("_agent"),
                tags: Some(vec![Text::from("primary"), Text::from("!old")]),
                node_meta: pairs(&[("rack", "r1")]),
                ..plain.service.clone()
            },
            dns_ttl: Text::from("10s"),
            ..plain
        },
    })
}

fn coordinate(node: &str) -> NodeCoordinate {
    let mut coord = Coordinate {
        vec: vec![
            0.0,
            -0.000_172_284_972_593_551_6,
            2.144_769_388_268_762_4e-6,
            1e-7,
            0.25,
            0.0,
            0.0,
            0.0,
        ],
        error: 1.5,
        adjustment: -6.265_714_814_545_531e-5,
        height: 1e-5,
    };
    // `n1@0.5`: node `n1` at a distance of 0.5 s from all others
    let (node, distance) = node.split_once('@').unwrap_or((node, "0"));
    coord.vec[0] = distance.parse().unwrap();
    NodeCoordinate { node: Text::from(node), coord }
}

/// An agent without ACL enforcement.
pub(crate) fn agent() -> Agent {
    agent_with_acl(::agent::AclResolver::unenforced())
}

/// An agent with this ACL resolver.
pub(crate) fn agent_with_acl(tokens: ::agent::AclResolver) -> Agent {
    agent_with_local_state(
        ::agent::LocalState::new(::agent::LocalConfig::default()).0,
        tokens,
        false,
    )
}

/// An ACL resolver that gets this grant for every token.
pub(crate) fn acl_resolver(grant: Grant) -> ::agent::AclResolver {
    acl_resolver_with(std::iter::repeat_n(grant, 100))
}

/// An ACL resolver that gets these grants one after the other, and then always the last one.
pub(crate) fn acl_resolver_in_turn(grants: &[&str]) -> ::agent::AclResolver {
    let last = std::iter::repeat_n(grants.last().unwrap(), 100);
    acl_resolver_with(grants.iter().chain(last).map(|text| grant(text)))
}

fn acl_resolver_with(grants: impl Iterator<Item = Grant>) -> ::agent::AclResolver {
    let fake = testkit::FakeCluster::new();
    for grant in grants {
        // Not cached.
        let ttl = Duration::ZERO;
        let resolved = Box::new(ResolvedToken {
            grant,
            ttl,
            expires_in: None,
            accessor: Some(model::Uuid::from_u128(7)),
            server: model::ResolvingServer::default(),
        });
        fake.push_response(FakeResponse::Operate(OperationResponse::Policy(resolved)));
    }
    let config = ::agent::acl::Config { node: "n1".into(), ..::agent::acl::Config::default() };
    ::agent::AclResolver::enforced(config, fake.cluster())
}

/// Parses a grant: rules such as `agent:n1=read` (the default is to deny), or `disabled`, `unknown` or `everything`.
pub(crate) fn grant(text: &str) -> Grant {
    match text {
        "disabled" => return Grant::Disabled,
        "unknown" => return Grant::Unknown,
        "everything" => return Grant::Everything,
        _ => {}
    }
    let resources = [
        Resource::Key,
        Resource::Service,
        Resource::Event,
        Resource::Query,
        Resource::Node,
        Resource::Session,
        Resource::Agent,
        Resource::Operator,
    ];
    let rules = text.split_whitespace().filter(|rule| *rule != "nothing");
    let rules = rules.map(|rule| {
        let (what, access) = rule.split_once('=').unwrap();
        let (kind, name) = what.split_once(':').unwrap();
        let resource = resources.into_iter().find(|it| it.as_str() == kind).unwrap();
        let access = Access::parse(access.as_bytes()).unwrap();
        (resource, Text::from(name), access)
    });
    Grant::Rules(Policy::new(rules, Access::Deny))
}

/// An agent with this local state and ACL resolver. Unless it `reloads`, its configuration is invalid.
pub(crate) fn agent_with_local_state(
    local: ::agent::LocalState,
    tokens: ::agent::AclResolver,
    reloads: bool,
) -> Agent {
    let address: IpAddr = [10, 0, 0, 1].into();
    let identity = Identity {
        node: "n1".to_owned(),
        datacenter: "dc1".to_owned(),
        id: String::new(),
        address,
        address_wan: address,
        role: Role::Server(BootstrapMode::Bootstrap),
        version: "0.7.1".to_owned(),
        prerelease: String::new(),
        revision: "a9455cd4fc809cf0e15bd2a9c8f12ba5cbb8ef0a".to_owned(),
        build: "0.0.0".to_owned(),
    };
    let settings = Settings {
        acl_datacenter: "dc1".to_owned(),
        data_dir: "/var/lib/consul".to_owned(),
        http_api_response_headers: vec![("Access-Control-Allow-Origin".to_owned(), "*".to_owned())],
        ..Settings::default()
    };
    let raft = || {
        Section::from([
            ("state".to_owned(), "Leader".to_owned()),
            ("term".to_owned(), "2".to_owned()),
        ])
    };
    let log_buffer = LogBuffer::default();
    log_buffer.push(Severity::Info, "2016/11/22 06:33:49 [INFO] agent: hello");
    log_buffer.push(Severity::Debug, "2016/11/22 06:33:50 [DEBUG] agent: psst");
    let (control, mut requests) = tokio::sync::mpsc::channel(1);
    // This task runs on the runtime of the test, so the response is pending at first. It ends with the agent.
    tokio::spawn(async move {
        while let Some(request) = requests.recv().await {
            let (response, outcome) = match request {
                ControlRequest::Leave(response) | ControlRequest::SetToken(_, _, response) => {
                    (response, Ok(()))
                }
                ControlRequest::Reload(response) if reloads => (response, Ok(())),
                ControlRequest::Reload(response) => {
                    (response, Err("Config has invalid keys: x".to_owned()))
                }
            };
            let _ = response.send(outcome);
        }
    });
    let parts = Parts {
        membership: Box::new(TwoMembers { this: identity.member(&settings) }),
        log_buffer,
        control,
        stats: Box::new(move || Sections::from([("raft".to_owned(), raft())])),
        metrics: Box::new(metrics),
        local,
        acl: tokens,
        events: events(),
    };
    Agent::new(identity, settings, parts)
}

/// One metric of each kind.
fn metrics() -> MetricsSnapshot {
    let labels = || Labels::from([("peer".to_owned(), "n\"2".to_owned())]);
    let gauge = || Gauge {
        name: "consul.n1.runtime.alloc_bytes".to_owned(),
        labels: Labels::new(),
        value: 1234.5,
    };
    let sampled = |name: &str, labels| SampledValue {
        name: name.to_owned(),
        labels,
        count: 4,
        rate: 0.8,
        sum: 8.0,
        min: 1.0,
        max: 3.0,
        mean: 2.0,
        deviation: 0.5,
    };
    let total = |name: &str, labels| Total {
        name: name.to_owned(),
        labels,
        count: 40,
        sum: 80.25,
        quantiles: Vec::new(),
    };
    MetricsSnapshot {
        timestamp: "2016-11-22 06:33:40 +0000 UTC".to_owned(),
        gauges: vec![gauge()],
        counters: vec![sampled("consul.rpc.query", labels())],
        samples: vec![sampled("consul.http.GET.v1.kv._", Labels::new())],
        totals: Totals {
            gauges: vec![gauge()],
            counters: vec![total("consul.rpc.query", labels())],
            samples: vec![total("consul.http.GET.v1.kv._", Labels::new())],
        },
    }
}

/// The members of a pool: this node and a failed one.
struct TwoMembers {
    this: Member,
}

impl Membership for TwoMembers {
    fn members(&self) -> Vec<Member> {
        let other = Member {
            name: "n2".to_owned(),
            address: [10, 0, 0, 2].into(),
            tags: [("role".to_owned(), "node".to_owned())].into(),
            status: MemberStatus::Failed,
            ..self.this.clone()
        };
        vec![self.this.clone(), other]
    }

    fn coordinate(&self) -> Option<Coordinate> {
        Some(coordinate("n1").coord)
    }

    fn join(&self, addresses: Vec<String>) -> BoxFuture<'static, Result<usize, JoinError>> {
        Box::pin(async move {
            let refused = |address: &String| {
                address
                    .starts_with("10.9.")
                    .then(|| format!("Failed to join {address}: connection refused"))
            };
            let refusals: Vec<String> = addresses.iter().filter_map(refused).collect();
            match addresses.len() - refusals.len() {
                0 => Err(JoinError(refusals)),
                reached => Ok(reached),
            }
        })
    }

    fn force_leave(&self, _: String) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
}

/// Two events that match this agent.
fn events() -> EventBuffer {
    let events = EventBuffer::default();
    let ids = ["f4a4d3e6-7b1c-4d0a-9d5b-2f7e7c8a1b02", "b54fe110-7af5-cafc-d1fb-afc8ba432b1c"];
    for (ltime, (id, name)) in (4..).zip(ids.into_iter().zip(["backup", "deploy"])) {
        let event = NewEvent {
            id: None,
            name: name.into(),
            payload: if name == "deploy" { "v2 <b>" } else { "" }.into(),
            filters: EventFilters { service: "^web".into(), ..EventFilters::default() },
        };
        events.push(UserEvent { ltime, ..event.with_id(id.parse().unwrap()) });
    }
    events
}

/// A failing replication of keys with a held deletion.
fn kv_replication() -> OperationResponse {
    let exclude = vec!["app/secret/".into()];
    OperationResponse::KvReplication(vec![model::KvReplicationStatus {
        source: model::KvSource { datacenter: "dc1".into(), prefix: "app/".into(), exclude },
        target_prefix: "a&b/".into(),
        state: model::KvReplicationState::Failing,
        replicated_index: 42,
        lag: std::time::Duration::from_millis(1500),
        keys: 3,
        held: 1,
        held_keys: vec!["a&b/db".into()],
        last_error: "No cluster leader".to_owned(),
    }])
}

/// The default rules, those with a `quorum` of five, or the health of one server for each word: `leader`, `learner` or `failed`.
fn autopilot(servers: &str) -> OperationResponse {
    let rules = model::AutopilotConfig { is_cleanup_default: true, ..Default::default() };
    if servers.is_empty() {
        return OperationResponse::AutopilotConfig(rules);
    }
    if servers == "quorum" {
        let stored = model::AutopilotConfig { min_quorum: 5, modify_index: 7, ..rules };
        return OperationResponse::AutopilotConfig(stored);
    }
    let server = |(number, kind): (u8, &str)| model::ServerHealth {
        server: RaftServer {
            node: format!("n{number}"),
            address: format!("10.0.0.{number}:8300"),
            leader: kind == "leader",
            voter: kind != "learner",
            node_id: format!("bbbbbbbb-0000-4000-8000-00000000000{number}"),
            last_index: 46,
        },
        meta: [("rack".into(), "r1".into())].into(),
        serf_status: if kind == "failed" { kind } else { "alive" }.to_owned(),
        version: "1.8.0".to_owned(),
        last_contact: (kind != "failed").then_some(Duration::ZERO),
        last_term: 2,
        last_index: 46,
        healthy: kind != "failed",
        stable_since_ms: 1_480_000_000_250,
    };
    let servers = (1..).zip(servers.split(' ')).map(server).collect();
    OperationResponse::AutopilotHealth(model::ClusterHealth { servers })
}

fn comparison() -> OperationResponse {
    use model::{ComparedServer, NotCompared, RaftServer, StateComparison, StateStatus};
    let server = |number: u8, status, tables| {
        let (node, address) = (format!("s{number}"), format!("10.0.0.{number}:8300"));
        let server = RaftServer { node, address, voter: true, ..RaftServer::default() };
        ComparedServer { server, status, tables }
    };
    let servers = vec![
        server(1, StateStatus::Quarantined, vec!["keys".to_owned()]),
        server(2, StateStatus::NotCompared(NotCompared::NoResponse), Vec::new()),
    ];
    OperationResponse::StateComparison(StateComparison { log_index: 40, servers })
}

fn backup(kind: &str) -> OperationResponse {
    use model::backup::{DestinationStatus, Receipt, Rehearsal, Response, State, Status, Synced};
    let end = model::backup::ConflictEnd {
        timeline: model::Uuid::from_u128(0xab << 96),
        last_write: Some(model::history::RecordId { index: 5, time_ms: 1000 }),
        keys: Some(2),
        host: Some("s1".to_owned()),
        is_encrypted: false,
    };
    let conflict = model::backup::Problem::Conflict {
        ends: vec![end],
        store: "s3://b".to_owned(),
        stores: vec!["s3://b".to_owned()],
    };
    let destination = DestinationStatus {
        id: "0a1b2c3d".to_owned(),
        name: "S3".into(),
        store: Some("s3://b".to_owned()),
        is_continuous: true,
        state: State::Failing,
        problems: vec![model::backup::Problem::Sentence("it lacks changes".to_owned()), conflict],
        sentences: Vec::new(),
        snapshot: u64::MAX,
        snapshot_ms: 1000,
        due_ms: 0,
        index: 7,
        lag: std::time::Duration::from_secs(100),
        contents: Some(model::backup::Contents {
            size: 9,
            index: 6,
            counts: [("keys".to_owned(), 2)].into(),
        }),
        last_failure: Some(model::backup::Failure {
            since_ms: 1000,
            until_ms: 0,
            problem: model::backup::Problem::Error { why: "full".to_owned() },
        }),
        coverage: Some(model::backup::Coverage {
            snapshots: vec!["consul-9.snap".to_owned()],
            spans: vec![model::backup::Span {
                first: model::history::RecordId { index: 6, time_ms: 1000 },
                last: model::history::RecordId { index: 7, time_ms: 2000 },
                ..Default::default()
            }],
            is_partial: false,
            loss: "1 snapshot is held".to_owned(),
            reread: Some(model::backup::Reread {
                time_ms: 1000,
                objects: 5,
                unverified: 2,
                damaged: 1,
            }),
        }),
    };
    let rehearsal = Some(Rehearsal { store: "S3".into(), time_ms: 2000, ..Rehearsal::default() });
    let (state, destinations) = (State::Failing, vec![destination]);
    let mut status = Status { state, destinations, rehearsal, ..Status::default() };
    status.settings.stores = vec!["s3://b".to_owned()];
    status.settings.rules.retain = Some(5);
    status.rehearsal_due = Some(model::backup::RehearsalDue::KeysChanged);
    status.is_data_only = true;
    let test = |(server, is_done): (&str, bool)| {
        let (server, store) = (server.to_owned(), "s3://b".to_owned());
        model::backup::StoreTest { server, store, is_done, failure: None, is_unknown: !is_done }
    };
    status.tests = [("s1", true), ("s2", false)].map(test).into();
    OperationResponse::Backup(Box::new(match kind {
        "synced" => Response::Synced(Synced { has_saved: false, index: 7, warnings: Vec::new() }),
        "wanted" => Response::Wanted(model::backup::Wanted { number: 8, index: 7, snapshot: 0 }),
        "saved" => Response::Synced(Synced { has_saved: true, index: 7, warnings: Vec::new() }),
        "wish" => Response::Wanted(model::backup::Wanted { number: 8, index: 7, snapshot: 8 }),
        "receipt" => Response::Receipt(Receipt {
            restore_index: 3,
            holders: vec!["a".to_owned()],
            damaged: None,
        }),
        _ => Response::Status(Box::new(status)),
    }))
}

fn top() -> OperationResponse {
    use model::operation::top::{Caller, Endpoint, Load, Sample, Server, Subject, Table};
    let cpu = Duration::from_millis(4);
    let load = Load { requests: 3, denied: 1, refused: 2, cpu, growth_bytes: -5 };
    let (accessor, others) = (model::Uuid::from_u128(7), Load::default());
    let server = |name: &str, error: Option<&str>| Server {
        name: name.into(),
        error: error.map(Into::into),
    };
    let endpoint = |subject| (Endpoint { request: "Txn".into(), subject }, load);
    let subjects =
        [Subject::Folder("shop/".into()), Subject::Service("web".into()), Subject::Hidden];
    OperationResponse::Top(Box::new(Sample {
        duration: Duration::from_millis(1500),
        servers: vec![server("s1", None), server("s2", Some("why"))],
        tokens: Table {
            rows: vec![(Caller::Token(accessor), load), (Caller::Unknown, load)],
            others,
        },
        descriptions: [(accessor, "shop".into())].into(),
        machines: Table { rows: vec![("10.0.0.7".into(), load)], others: load },
        endpoints: Table { rows: subjects.map(endpoint).into(), others },
    }))
}

fn upgrade() -> OperationResponse {
    use model::upgrade::{Clients, Server, Status};
    let server = Server { name: "s1".into(), is_alive: true, ..Server::default() };
    let clients = vec![Clients { release: Some("0.5.0".into()), count: 2 }];
    let (release, servers) = ("0.6.0".into(), vec![server]);
    OperationResponse::Upgrade(Box::new(Status { release, is_finished: false, servers, clients }))
}

fn takeover(plan: &str) -> OperationResponse {
    let mut status = model::takeover::Status::default();
    if !plan.is_empty() {
        let (phase, plan) = (model::takeover::Phase::Awaiting, plan.to_owned());
        status.entry = model::takeover::Entry { phase, restored: Some(90), plan, modify_index: 91 };
        status.is_confirmed = true;
    }
    OperationResponse::Takeover(Box::new(status))
}

/// A report with this many bytes of keys and a limit of 1,000; without a number, one without a limit.
fn capacity(keys: &str) -> OperationResponse {
    use model::capacity::{Bound, Capacity, Limit, ServerRoom, StateSize, Writer};
    let mut capacity = Capacity::default();
    if let Ok(keys) = keys.parse() {
        capacity.size = StateSize { keys, catalog: 60, kept: 40, ..StateSize::default() };
        capacity.limit = Some(Limit { bytes: 1000, bound: Bound::Memory, server: "n1".into() });
    }
    if capacity.percent() == Some(75) {
        capacity.servers.push(ServerRoom {
            name: "n1".into(),
            memory_bytes: Some(2500),
            max_state_bytes: None,
            disk_state_bytes: Some(9000),
        });
        capacity.writers.push(Writer {
            accessor: Some(model::Uuid::from_u128(7)),
            description: "shop".into(),
            address: "10.0.0.7".into(),
            growth_bytes: 300,
            refused: 2,
        });
    }
    OperationResponse::Capacity(Box::new(capacity))
}

fn kv_usage() -> ReadResponse {
    let size = |keys, bytes| model::KeysSize { bytes, keys };
    let largest = vec![("app/cache/".into(), size(7, 900)), ("app/flag".into(), size(1, 80))];
    ReadResponse::KvUsage(model::KvSizes { largest, rest_names: 2, rest: size(3, 120) })
}

fn limits() -> OperationResponse {
    let (lane, address) = (model::Lane::Keys, "10.0.0.7".to_owned());
    let sources =
        vec![model::SourceUsage { address, rate: 480, bytes: 9600, refused: 7, waiting: 1 }];
    OperationResponse::Limits(vec![model::LaneUsage {
        lane,
        limit: 500,
        rate: 499,
        writes: 9000,
        refused: 8,
        in_flight: 3,
        waiting: 2,
        sources,
    }])
}

fn unattended() -> OperationResponse {
    let first = vec![("router".into(), "ping".into())];
    let without_runner = model::external::CheckNames { first, total: 3 };
    let checks = model::external::UnattendedChecks { without_runner, ..Default::default() };
    OperationResponse::UnattendedChecks(checks)
}

/// Lets a ready agent report one finding, as its diagnosis and in its status.
pub(crate) fn set_finding(config: &mut api::Config, message: &str) {
    let mut finding = bodies::agent::Severity::Warning.finding("disk", message);
    finding.remedy = "Enlarge it".to_owned();
    finding.details = vec!["/var/lib/consul".to_owned()];
    let report = bodies::summary::StatusReport {
        summary: vec![["Leader".to_owned(), "s1".to_owned()]],
        problems: vec![finding.clone()],
        notes: vec!["an upgrade is not finished".to_owned()],
    };
    config.diagnose = Some(Arc::new(move |_| Box::pin(std::future::ready(vec![finding.clone()]))));
    config.report_status =
        Some(Arc::new(move |_| Box::pin(std::future::ready(Ok(report.clone())))));
    config.readiness = Some(Arc::new(|| Box::pin(std::future::ready(Ok(())))));
}
