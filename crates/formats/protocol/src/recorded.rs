//! All messages between members, compared with their recorded bytes in each format.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use model::*;
use serde::Serialize;
use serde::de::DeserializeOwned;
use testkit::{assert_recorded, each_variant};
use wire::compact;

use crate::{
    Consistency, Format, Hop, Meta, OperateOptions, ReadOptions, Reply, ReplyValue, Request,
    Response, RestoreOptions, RestoreSummary, SaveOptions, Saved, ServerError, SnapshotRequest,
    WithMeta, WriteOptions,
};

mod backup;
mod capacity;
mod catalog;
mod comparison;
mod envelope;
mod external;
mod history;
mod identity;
mod options;
mod pages;
mod recovery;
pub(crate) mod subscription;
mod takeover;
mod top;
mod upgrade;

mod acl;
mod autopilot;

/// The name of a message, a format, and the message's bytes in it.
type Messages = Vec<(String, Format, Vec<u8>)>;

/// Encodes the values in both formats, and checks that they decode to the same.
fn encoded<T: Serialize + DeserializeOwned>(values: Vec<(String, T)>) -> Messages {
    let mut messages = Vec::new();
    for (name, value) in &values {
        let bytes = Format::Two.encode(value).unwrap();
        let read: T = compact::from_slice(&bytes).unwrap();
        assert_eq!(Format::Two.encode(&read).unwrap(), bytes, "{name} is read differently");
        messages.push((name.clone(), Format::One, Format::One.encode(value).unwrap()));
        messages.push((name.clone(), Format::Two, bytes));
    }
    messages
}

/// Encodes the results.
fn replies<T: ReplyValue>(results: Vec<(String, Result<T, ServerError>)>) -> Messages {
    let encode = |result: Result<T, ServerError>| {
        let mut bytes = Vec::new();
        Reply::new(result).write(Some(&mut bytes), usize::MAX).unwrap();
        bytes
    };
    let message = |(name, result)| {
        let bytes = encode(result);
        assert_eq!(encode(Reply::decode(&bytes).unwrap()), bytes, "{name}");
        (name, Format::Two, bytes)
    };
    results.into_iter().map(message).collect()
}

fn id(number: u128) -> Uuid {
    Uuid::from_u128(number)
}

fn pairs(key: &str, value: &str) -> TextMap {
    TextMap::from([(key.into(), value.into())])
}

fn node() -> Node {
    Node {
        name: "web1".into(),
        address: "10.0.0.1".into(),
        tagged_addresses: Some(pairs("wan", "198.51.100.1")),
        id: "40e4a748-2192-161a-0510-9bf59fe950b5".into(),
        meta: pairs("rack", "7"),
        create_index: 11,
        modify_index: 12,
    }
}

fn service() -> Service {
    Service {
        id: "api-1".into(),
        name: "api".into(),
        tags: Some(vec!["blue".into(), "v2".into()]),
        address: "10.0.0.2".into(),
        port: 8080,
        enable_tag_override: true,
        meta: pairs("team", "a"),
        create_index: 13,
        modify_index: 14,
        details: None,
    }
}

fn check() -> Check {
    Check {
        node: "web1".into(),
        check_id: "service:api-1".into(),
        name: "HTTP".into(),
        status: "passing".into(),
        notes: "a note".into(),
        output: "200 OK".into(),
        service_id: "api-1".into(),
        service_name: "api".into(),
        create_index: 15,
        modify_index: 16,
        details: None,
    }
}

fn instance() -> Arc<Instance> {
    Arc::new(Instance {
        node: Arc::new(node()),
        service: Arc::new(service()),
        checks: vec![Arc::new(check())],
        rendered: OnceLock::new(),
    })
}

fn entry() -> KvEntry {
    KvEntry::new(&KvParts {
        key: b"config/db",
        value: b"\x00\xff",
        flags: 1,
        lock_index: 2,
        session: Some(id(3)),
        create_index: 4,
        modify_index: 5,
    })
}

fn op(verb: KvVerb) -> KvOp {
    KvOp { verb, key: "config/db".into(), value: "blue".into(), flags: 42 }
}

fn session() -> Session {
    Session {
        id: id(3),
        name: "lock".into(),
        node: "web1".into(),
        checks: vec!["serfHealth".into()],
        lock_delay: 15_000_000_000,
        behavior: Behavior::Delete,
        ttl: "30s".into(),
        create_index: 17,
        modify_index: 18,
        service_checks: None,
        lists: None,
    }
}

fn token() -> AclToken {
    AclToken {
        id: "token".into(),
        name: "ops".into(),
        kind: "client".into(),
        rules: "key \"\" { policy = \"read\" }".into(),
        create_index: 19,
        modify_index: 20,
        details: None,
    }
}

fn acl_version() -> AclVersion {
    AclVersion {
        datacenter: "dc1".to_owned(),
        servers: vec![35],
        index: 20,
        restore_index: 19,
        default_policy: DefaultPolicy::Deny,
    }
}

fn acl_changes() -> Vec<AclChange> {
    let key = || AclKey::token(&token().id);
    vec![
        AclChange::Put(AclObject::Token(Arc::new(token()))),
        AclChange::Delete(key()),
        AclChange::Retain(key(), Retention::Active),
        AclChange::Retain(key(), Retention::Inactive),
        AclChange::DeleteRetained,
        AclChange::Suspend,
        AclChange::Complete(acl_version()),
    ]
}

fn query_service() -> QueryService {
    QueryService {
        service: "api".into(),
        nearest_n: 3,
        datacenters: Some(vec!["dc2".into()]),
        only_passing: true,
        near: "_agent".into(),
        tags: Some(vec!["blue".into(), "!old".into()]),
        node_meta: pairs("rack", "7"),
        details: None,
    }
}

fn query_with_details() -> PreparedQuery {
    let details = model::QueryDetails {
        service_meta: pairs("v", "2"),
        ignore_check_ids: vec!["disk".into()],
        targets: vec!["dc3".into()],
        remove_empty_tags: true,
    };
    PreparedQuery {
        service: QueryService { details: details.if_set(), ..query_service() },
        ..query()
    }
}

fn query() -> PreparedQuery {
    PreparedQuery {
        id: id(21),
        name: "near-api".into(),
        session: Some(id(3)),
        token: "token".into(),
        template: QueryTemplate { kind: "name_prefix_match".into(), regexp: "^api-(.+)$".into() },
        service: query_service(),
        dns_ttl: "10s".into(),
        create_index: 22,
        modify_index: 23,
    }
}

fn coordinate() -> NodeCoordinate {
    NodeCoordinate {
        node: "web1".into(),
        coord: Coordinate { vec: vec![0.5, -0.25], error: 1.5, adjustment: 0.125, height: 0.00001 },
    }
}

fn part() -> RestorePart {
    let sections = [Section::Kv, Section::Acl].into();
    let prefixes = vec!["a/".into()];
    RestorePart::new(sections, prefixes, Some("b/".into()), RestoreMode::Merge).unwrap()
}

fn kv_source() -> KvSource {
    KvSource { datacenter: "dc1".into(), prefix: "a/".into(), exclude: vec!["a/x".into()] }
}

fn kv_page() -> KvPage {
    KvPage {
        history: KvHistory { servers: vec![48], restore_index: 49 },
        index: 50,
        reaped_index: 51,
        next: Some("n".into()),
        upstream: vec![("dc3".into(), "u/".into())],
        deleted: vec!["a/d".into()],
        entries: vec![entry()],
    }
}

/// The enums of the replication of keys.
fn kv_replication() -> Messages {
    use KvReplicationState::{Copying, Current, Failing, Stopped};
    let cursor = KvCursor {
        source: kv_source(),
        history: kv_page().history,
        index: 52,
        pass: KvPass::Full,
        pass_index: 53,
        from: "n".into(),
    };
    let batch = KvBatch {
        target_prefix: "b/".into(),
        revision: 54,
        cursor,
        set: vec![("k".into(), "v".into(), 55)],
        delete: vec!["d".into()],
        hold: vec!["h".into()],
    };
    let ops = [
        KvReplicationOp::Apply(Box::new(batch)),
        KvReplicationOp::AcceptDeletions("b/".into()),
        KvReplicationOp::Forget("b/".into()),
    ];
    let passes = [KvPass::Full, KvPass::Incremental, KvPass::CatchUp];
    let states = [Copying, Current, Failing, Stopped];
    [
        encoded(each_variant!(KvReplicationOp { Apply, AcceptDeletions, Forget } of ops)),
        encoded(each_variant!(KvPass { Full, Incremental, CatchUp } of passes)),
        encoded(each_variant!(KvReplicationState { Copying, Current, Failing, Stopped } of states)),
    ]
    .concat()
}

pub(crate) fn commands() -> Vec<Command> {
    let begin = RestoreBegin {
        follows: Vec::new(),
        id: id(24),
        last_index: 25,
        snapshot_index: 26,
        part: None,
    };
    let restore_part = RestoreBegin { part: Some(part()), ..begin.clone() };
    vec![
        Command::Register(Box::new(Registration {
            node: node(),
            service: Some(service()),
            checks: vec![check()],
            ..Default::default()
        })),
        Command::Deregister(Deregistration {
            node: "web1".into(),
            target: DeregisterTarget::Service("api-1".into()),
        }),
        Command::Kv(op(KvVerb::Cas(7))),
        Command::KeepUnchanged(Box::new(Command::Kv(op(KvVerb::Set)))),
        history::command(),
        Command::Txn(vec![op(KvVerb::Set), op(KvVerb::Get)]),
        Command::CatalogTxn(catalog::ops()),
        Command::SessionCreate(Box::new(session())),
        Command::SessionDestroy(id(3)),
        Command::Acl(Box::new(AclOp::PolicyDelete(id(3)))),
        Command::AclSet(Box::new(token())),
        Command::AclDelete(TokenId("token".into())),
        Command::AclReplicate(AclReplicate { compared_at: 21, changes: acl_changes() }),
        Command::QuerySet(Box::new(QuerySet { query: query(), create: true })),
        Command::QuerySet(Box::new(QuerySet { query: query_with_details(), create: true })),
        Command::QueryDelete(id(21)),
        Command::Coordinates(vec![coordinate()]),
        Command::SessionExpire { id: id(3), term: 4 },
        Command::LockDelaysBegin(27),
        Command::TombstoneReap(28),
        Command::AutopilotSet(Box::new(AutopilotSet { config: autopilot::CONFIG, cas: Some(7) })),
        Command::LimitsSet(model::Lane::ALL.into_iter().zip(1..).collect()),
        Command::KvReplication(KvReplicationOp::Forget("b/".into())),
        Command::RestoreBegin(begin),
        Command::RestoreBegin(restore_part),
        Command::RestoreChunk(RestoreChunk { id: id(24), sequence: 1, records: vec![1, 2] }),
        Command::RestoreCommit(RestoreCommit { id: id(24), chunks: 2, hash: [9; 32], terms: None }),
    ]
}

fn execution(portion: ResultDetail) -> ExecuteOptions {
    ExecuteOptions {
        datacenter: "dc1".into(),
        source: QuerySource {
            datacenter: "dc2".into(),
            node: "web1".into(),
            near: "web2".into(),
            ..QuerySource::default()
        },
        limit: 3,
        detail: portion,
        seed: 29,
    }
}

fn read_requests() -> Vec<ReadRequest> {
    let places = ResultDetail::Endpoints {
        record_type: RecordType::Srv,
        translate_wan: true,
        reports_miss: false,
    };
    vec![
        KvGet { key: "a".into() }.into(),
        KvList { prefix: "a/".into() }.into(),
        KvKeys { prefix: "a/".into(), separator: "/".into() }.into(),
        KvListPage { prefix: "a/".into(), form: KvRowForm::Entries, after: "a/b".into(), size: 9 }
            .into(),
        CatalogTxnRead { ops: vec![TxnOp::Kv(op(KvVerb::Get))] }.into(),
        TxnRead { ops: vec![op(KvVerb::Get)] }.into(),
        CatalogNodes.into(),
        KvChanges { source: kv_source(), since: 56, from: "n".into(), limit: 57 }.into(),
        CatalogServices.into(),
        CatalogUsage.into(),
        KvUsage { prefix: "a/".into(), limit: 9 }.into(),
        CatalogService { service: "api".into(), tag: Some("blue".into()) }.into(),
        CatalogNode { node: "web1".into() }.into(),
        HealthNode { node: "web1".into() }.into(),
        HealthChecks { service: "api".into() }.into(),
        HealthState { state: "any".into() }.into(),
        HealthService { service: "api".into(), tag: Some("blue".into()), passing_only: true }
            .into(),
        SessionInfo { id: id(3) }.into(),
        SessionList.into(),
        SessionNode { node: "web1".into() }.into(),
        AclInfo { id: "token".into() }.into(),
        AclList.into(),
        QueryGet { id: id(21) }.into(),
        QueryList.into(),
        QueryExecute { query: "near-api".into(), options: execution(ResultDetail::Full) }.into(),
        QueryExecuteRemote {
            service: query_service(),
            dns_ttl: "10s".into(),
            options: execution(places),
        }
        .into(),
        QueryExplain { query: "near-api".into() }.into(),
        CoordinateNodes.into(),
        ServiceSummaries.into(),
        model::HealthServices { node_meta: [("k".into(), "v".into())].into() }.into(),
        model::HealthRows {
            kind: HealthRowKind::Instances { meta_keys: vec!["k".into()] },
            after: Some(("a".into(), "b".into())),
        }
        .into(),
        NodeSummaries::All.into(),
        FailingChecks.into(),
        MatchingServices {
            expression: "Node == a".into(),
            node_meta: [("k".into(), "v".into())].into(),
            datacenter: "dc1".into(),
        }
        .into(),
        MatchingChecks {
            list: CheckList::State(HealthState { state: "any".into() }),
            node_meta: [("k".into(), "v".into())].into(),
        }
        .into(),
        KeySummaries {
            prefix: "a".into(),
            separator: "/".into(),
            contains: "x".into(),
            locked_only: true,
            limit: 9,
        }
        .into(),
        CoordinateLookup { nodes: vec!["web1".into()] }.into(),
        NodeLookup { node: "web1".into() }.into(),
        AddressLookup { address: [10, 0, 0, 1].into() }.into(),
        ReverseLookup { first: [10, 0, 0, 0].into(), last: [10, 0, 0, 255].into() }.into(),
        ServiceLookup {
            service: "api".into(),
            tag: Some("blue".into()),
            only_passing: true,
            record_type: RecordType::Any,
            prefer_wan: false,
            limit: 3,
            seed: 30,
            port: None,
        }
        .into(),
    ]
}

fn placements() -> ServiceEndpoints {
    ServiceEndpoints {
        has_healthy: true,
        endpoints: vec![Endpoint::new(Arc::new(node()), Arc::new(service()), true)],
        has_names_below: None,
    }
}

fn outcome() -> TxnOutcome {
    TxnOutcome {
        results: vec![TxnResult { entry: entry(), with_value: true }],
        errors: vec![TxnError { op_index: 1, what: "failed".to_owned() }],
    }
}

fn executed(found: QueryInstances) -> QueryResult {
    QueryResult {
        service: "api".into(),
        dns_ttl: "10s".into(),
        datacenter: "dc1".into(),
        failovers: 1,
        instances: found,
    }
}

pub(crate) fn answers() -> Vec<ReadResponse> {
    vec![
        ReadResponse::KvGet(Some(entry())),
        ReadResponse::KvGet(None),
        ReadResponse::CatalogUsage(Usage { nodes: 1, services: 2, instances: 4, servers: 3 }),
        ReadResponse::KvList(vec![entry()]),
        ReadResponse::KvUsage(KvSizes {
            largest: vec![("a/b/".into(), KeysSize { bytes: 3, keys: 1 })],
            rest_names: 2,
            rest: KeysSize { bytes: 5, keys: 4 },
        }),
        ReadResponse::KvKeys(vec!["a/b".into()]),
        ReadResponse::KvListPage(KvListed {
            rows: KvRows::Keys(vec!["a/b".into()]),
            next: Some("a/b".into()),
        }),
        ReadResponse::TxnRead(outcome()),
        ReadResponse::CatalogTxnRead(catalog::outcome()),
        ReadResponse::CatalogNodes(vec![Arc::new(node())]),
        ReadResponse::CatalogServices(vec![("api".into(), vec!["blue".into()])].into()),
        ReadResponse::CatalogService(vec![instance()]),
        ReadResponse::CatalogNode(Some(NodeServices {
            node: Arc::new(node()),
            services: vec![Arc::new(service())],
        })),
        ReadResponse::HealthNode(vec![Arc::new(check())]),
        ReadResponse::HealthChecks(vec![Arc::new(check())]),
        ReadResponse::HealthState(vec![Arc::new(check())]),
        ReadResponse::HealthService(vec![instance()]),
        ReadResponse::SessionInfo(Some(SessionStatus {
            session: Arc::new(session()),
            expires_in: Some(Duration::from_millis(31_032)),
        })),
        ReadResponse::SessionList(vec![Arc::new(session())]),
        ReadResponse::SessionNode(vec![Arc::new(session())]),
        ReadResponse::AclInfo(Some(Arc::new(token()))),
        ReadResponse::AclList(vec![Arc::new(token())]),
        ReadResponse::QueryGet(Ok(Arc::new(query()))),
        ReadResponse::QueryGet(Err(Error::NotFound("Query not found".to_owned()))),
        ReadResponse::QueryList(vec![Arc::new(query())]),
        ReadResponse::QueryExecute(Ok(executed(QueryInstances::Full(vec![instance()])))),
        ReadResponse::QueryExecuteRemote(Ok(executed(QueryInstances::Endpoints(placements())))),
        ReadResponse::QueryExplain(Ok(ExplainedQuery(Arc::new(query())))),
        ReadResponse::CoordinateNodes(vec![coordinate()]),
        ReadResponse::CoordinateLookup(vec![coordinate()]),
        ReadResponse::NodeLookup(Some(Arc::new(node()))),
        ReadResponse::AddressLookup(Some(Arc::new(node()))),
        ReadResponse::ReverseLookup(Some(AddressOwner {
            node: "web1".into(),
            service: "api".into(),
        })),
        ReadResponse::ServiceLookup(placements()),
        ReadResponse::KvChanges(kv_page()),
        testkit::summary::sample("services"),
        testkit::summary::sample("health"),
        testkit::summary::sample("health-rows"),
        testkit::summary::sample("nodes"),
        testkit::summary::sample("problems"),
        testkit::summary::sample("keys"),
        ReadResponse::MatchingServices(Ok(Summary {
            rows: vec![("api".into(), vec!["blue".into()])],
            total: 1,
            is_filtered: true,
        })),
        ReadResponse::MatchingChecks(vec![Arc::new(check())]),
    ]
}

fn operations() -> Vec<Operation> {
    vec![
        Operation::Peers,
        Operation::RaftConfiguration,
        Operation::AutopilotConfig,
        Operation::AutopilotHealth,
        Operation::Limits,
        Operation::CompareStates,
        Operation::RequestDigests(comparison::REQUEST),
        Operation::ReportDigests(Box::new(comparison::report())),
        Operation::RaftRemovePeer("10.0.0.3:8300".to_owned()),
        Operation::Keyring(KeyringVerb::Install("key".to_owned())),
        Operation::PoolKeyring { wan: true, verb: KeyringVerb::List },
        Operation::ResolveToken,
        Operation::ResolveRules("dc2".into()),
        Operation::AclVersion(Some(Box::new(acl_version()))),
        Operation::AclReplication,
        Operation::AclReplicationAcceptLoss,
        Operation::KvReplication,
        Operation::SessionRenew(id(3)),
        Operation::FireEvent(Box::new(new_event())),
        Operation::UpdateCoordinate(Box::new(coordinate())),
        Operation::BootstrapPromise { bootstrapper: 33, server: 34 },
        Operation::Datacenters,
        Operation::DatacenterCoordinates,
        Operation::Probe,
        Operation::TransferLeader(Some("10.0.0.3:8300".to_owned())),
    ]
}

fn operated() -> Vec<OperationResponse> {
    let rules =
        [(Resource::Key, "a".into(), Access::Read), (Resource::Service, "".into(), Access::Write)];
    vec![
        OperationResponse::Nothing,
        OperationResponse::Peers(Peers {
            leader: "10.0.0.1:8300".to_owned(),
            servers: vec!["10.0.0.1:8300".to_owned(), "10.0.0.2:8300".to_owned()],
            ids: vec![35, u64::MAX],
        }),
        OperationResponse::RaftConfiguration(RaftConfiguration {
            servers: vec![RaftServer {
                node: "s1".to_owned(),
                address: "10.0.0.1:8300".to_owned(),
                leader: true,
                voter: false,
                ..RaftServer::default()
            }],
            index: 36,
        }),
        OperationResponse::Keyring(vec![KeyringPool {
            wan: true,
            datacenter: "dc1".to_owned(),
            messages: [("web1".to_owned(), "no such key".to_owned())].into(),
            keys: [("key".to_owned(), 37)].into(),
            members: 38,
            error: "1/38 nodes reported failure".to_owned(),
            ..KeyringPool::default()
        }]),
        OperationResponse::Policy(Box::new(ResolvedToken {
            accessor: None,
            server: model::ResolvingServer::default(),
            grant: Grant::Rules(Policy::new(rules, Access::Deny)),
            expires_in: None,
            ttl: Duration::from_secs(30),
        })),
        OperationResponse::Datacenters(vec!["dc1".into()]),
        OperationResponse::DatacenterCoordinates(vec![DatacenterCoordinates {
            datacenter: "dc1".into(),
            coordinates: Vec::new(),
        }]),
        OperationResponse::Role(ServerRole::Leader),
        OperationResponse::AclVersion(Box::new(acl_version())),
        OperationResponse::AclReplication(Box::new(AclReplicationStatus {
            enabled: true,
            running: false,
            source_datacenter: "dc1".to_owned(),
            replicated_index: 20,
            last_success_ms: None,
            last_error_ms: Some(21),
            last_error_message: "why".to_owned(),
            retained_tokens: 22,
        })),
        OperationResponse::Fired(id(39)),
        OperationResponse::AutopilotConfig(autopilot::CONFIG),
        OperationResponse::AutopilotHealth(autopilot::health()),
        OperationResponse::StateComparison(comparison::result()),
        OperationResponse::Reverted(history::reverted()),
        OperationResponse::Verdict(Box::new(comparison::verdict())),
        OperationResponse::Limits(vec![model::LaneUsage {
            lane: model::Lane::Keys,
            limit: 1,
            rate: 2,
            writes: 3,
            refused: 4,
            in_flight: 5,
            waiting: 6,
            sources: vec![model::SourceUsage {
                address: "a".to_owned(),
                rate: 1,
                bytes: 2,
                refused: 3,
                waiting: 4,
            }],
        }]),
        OperationResponse::KvReplication(vec![KvReplicationStatus {
            source: kv_source(),
            target_prefix: "b/".into(),
            state: KvReplicationState::Failing,
            replicated_index: 58,
            lag: Duration::from_secs(59),
            keys: 60,
            held: 61,
            held_keys: vec!["b/h".into()],
            last_error: "why".to_owned(),
        }]),
        OperationResponse::Session(Some(Arc::new(session()))),
    ]
}

fn errors() -> Vec<Error> {
    let unsupported = |lacks| {
        let server = OlderServer { name: "s2".to_owned(), lacks, has_reported: false };
        Error::Unsupported(Box::new(server))
    };
    let text = || "why".to_owned();
    vec![
        Error::NoLeader,
        Error::NoServers,
        Error::NoPath,
        Error::PermissionDenied,
        Error::PermissionDeniedBecause(text()),
        Error::AclNotFound,
        Error::NotFound(text()),
        Error::Invalid(text()),
        Error::Restored,
        Error::OutcomeUnknown,
        Error::Unavailable(text()),
        Error::Internal(text()),
        Error::NoLeader.into_remote(),
        Error::Busy(text()),
        Error::Overloaded { retry_seconds: 3, cause: text() },
        unsupported(Lacks::Release("0.6.0".to_owned())),
        unsupported(Lacks::Feature("roles".to_owned())),
        Error::AclsDisabled,
        Error::NotServing(model::takeover::Phase::Awaiting),
        Error::Unenrolled(model::trust::Unenrolled::Revoked),
        Error::Conflict("why".to_owned()),
        Error::Full("what".to_owned()),
    ]
}

fn error_kinds() -> Messages {
    encoded(each_variant!(Error {
        NoLeader, NoServers, NoPath, PermissionDenied, PermissionDeniedBecause, AclNotFound,
        NotFound, Invalid, Restored, OutcomeUnknown, Unavailable, Internal, Remote,
        Busy, Overloaded, Unsupported, AclsDisabled, NotServing, Unenrolled, Conflict, Full,
    } of errors()))
}

fn new_event() -> NewEvent {
    NewEvent {
        id: None,
        name: "deploy".into(),
        payload: "v2".into(),
        filters: EventFilters { node: "^web".into(), service: "api".into(), tag: "blue".into() },
    }
}

/// Requests and responses, which carry reads, commands and operations.
fn envelopes() -> Messages {
    let read = ReadOptions {
        token: "token".into(),
        datacenter: "dc1".into(),
        consistency: Consistency::Stale,
        index: 40,
        wait: Duration::from_millis(41_042),
        ..ReadOptions::default()
    };
    let write = WriteOptions { token: "token".into(), datacenter: "dc1".into() };
    let operate = OperateOptions { token: "token".into(), datacenter: "dc1".into(), stale: true };
    let meta = Meta {
        index: 43,
        last_contact: Duration::from_millis(44),
        known_leader: true,
        ..Meta::default()
    };
    let kv = KvGet { key: "a".into() };
    let requests = [
        Request::Read(kv.into(), read),
        Request::Write(Command::Kv(op(KvVerb::Set)), write),
        Request::Operate(Operation::Peers, operate),
        Request::Ping,
    ];
    let answers = || {
        let responses = [
            Response::Read(WithMeta { response: ReadResponse::KvGet(Some(entry())), meta }),
            Response::Write(CommandResponse::Applied(true)),
            Response::Operate(OperationResponse::Nothing),
            Response::Ping,
        ];
        let refusals = [
            ServerError::NotLeader,
            ServerError::Failed(Error::NoLeader),
            ServerError::Failed(Error::over_budget(Lane::Keys, 5, 3)),
        ];
        let responses = each_variant!(Response { Read, Write, Operate, Ping } of responses);
        let refusals = each_variant!(ServerError { NotLeader, Failed } of refusals);
        let answers = (responses.into_iter()).map(|(name, response)| (name, Ok(response)));
        answers.chain(refusals.into_iter().map(|(name, refusal)| (name, Err(refusal)))).collect()
    };
    let hops = [Hop::First, Hop::Forwarded];
    let requests = each_variant!(Request { Read, Write, Operate, Ping } of requests);
    let asked = requests.into_iter().zip(hops.iter().cycle());
    let asked = asked.map(|((name, request), hop)| (name, crate::Call::new(*hop, request)));
    let asked = encoded(asked.collect());
    let filtered = vec![("Meta.Filtered".to_owned(), Meta { is_filtered: true, ..meta })];
    [asked, replies(answers()), encoded(filtered)].concat()
}

/// The request and the responses on a snapshot connection.
fn snapshots() -> Messages {
    let save =
        SaveOptions { token: "token".into(), datacenter: "dc1".into(), stale: true, source: None };
    let restore = RestoreOptions {
        token: "token".into(),
        datacenter: "dc1".into(),
        part: None,
        dry_run: false,
        source: None,
        keeps_deleted_tokens: false,
        takeover: None,
        foreign: false,
        revives_deleted_tokens: false,
        no_undo: false,
    };
    let consenting =
        RestoreOptions { foreign: true, revives_deleted_tokens: true, ..restore.clone() };
    let restore_part = RestoreOptions { part: Some(part()), ..restore.clone() };
    let dry_run = RestoreOptions { dry_run: true, ..restore.clone() };
    let of_takeover = RestoreOptions { takeover: Some(7), ..restore.clone() };
    let snapshot_requests = [
        SnapshotRequest::Save(Hop::First, save),
        SnapshotRequest::Restore(Hop::Forwarded, restore),
        SnapshotRequest::Restore(Hop::Forwarded, restore_part),
        SnapshotRequest::Restore(Hop::First, dry_run),
        SnapshotRequest::Restore(Hop::First, of_takeover),
        SnapshotRequest::Restore(Hop::First, consenting),
    ];
    let saved: Result<Saved, ServerError> = Ok(Saved::new(Meta::default(), None));
    let restored: Result<RestoreSummary, ServerError> =
        Ok(RestoreSummary { skipped: vec![("Area".to_owned(), 45)], ..RestoreSummary::default() });
    let list = |count, name: &str| ChangedNames { count, names: vec![name.to_owned()] };
    let (added, changed, removed) = (list(1, "a"), list(2, "b"), list(3, "c"));
    let keys = RestoreChanges { kind: "keys".to_owned(), added, changed, removed, same: 4 };
    let previewed = RestoreSummary { preview: Some(vec![keys]), ..RestoreSummary::default() };
    let warned = RestoreSummary { warnings: vec!["why".to_owned()], ..RestoreSummary::default() };
    [
        encoded(each_variant!(SnapshotRequest { Save, Restore } of snapshot_requests)),
        replies(vec![("Saved".to_owned(), saved)]),
        replies(vec![("Restored".to_owned(), restored)]),
        replies(vec![("Warned".to_owned(), Ok(warned))]),
        encoded(vec![("Previewed".to_owned(), previewed)]),
    ]
    .concat()
}

/// The enums that are fields of other messages.
fn parts() -> Vec<Messages> {
    let text = || Text::from("x");
    let key = || "key".to_owned();
    let verbs = [
        KvVerb::Set,
        KvVerb::Cas(1),
        KvVerb::Lock(text()),
        KvVerb::Unlock(text()),
        KvVerb::Delete,
        KvVerb::DeleteTree,
        KvVerb::DeleteCas(2),
        KvVerb::Get,
        KvVerb::GetTree,
        KvVerb::CheckIndex(3),
        KvVerb::CheckSession(text()),
        KvVerb::GetOrEmpty,
        KvVerb::CheckNotExists,
    ];
    let replies = [
        CommandResponse::Nothing,
        CommandResponse::Acl(AclWritten::Policy(Arc::default())),
        CommandResponse::Applied(true),
        CommandResponse::Id(text()),
        CommandResponse::Txn(outcome()),
        CommandResponse::CatalogTxn(catalog::outcome()),
        CommandResponse::Reverted(history::reverted()),
        CommandResponse::Restored(Box::new(history::restored())),
    ];
    let ends = [
        DeregisterTarget::Node,
        DeregisterTarget::Service(text()),
        DeregisterTarget::Check(text()),
    ];
    let keyring = [
        KeyringVerb::List,
        KeyringVerb::Install(key()),
        KeyringVerb::Use(key()),
        KeyringVerb::Remove(key()),
    ];
    let grants = [
        Grant::Disabled,
        Grant::Unknown,
        Grant::Everything,
        Grant::Rules(Policy::new([], Access::Write)),
        Grant::PartlyEnforced(acl::partly_enforced()),
    ];
    let shown = [
        RecordType::Srv,
        RecordType::Any,
        RecordType::A,
        RecordType::Aaaa,
        RecordType::Cname,
        RecordType::Other,
    ];
    let levels = [Consistency::Default, Consistency::Consistent, Consistency::Stale];
    let found =
        [QueryInstances::Full(Vec::new()), QueryInstances::Endpoints(ServiceEndpoints::default())];
    let portions = [
        ResultDetail::Full,
        ResultDetail::Endpoints {
            record_type: RecordType::Other,
            translate_wan: false,
            reports_miss: false,
        },
    ];
    let access = [Access::Deny, Access::Read, Access::List, Access::Write];
    let behaviors = [Behavior::Release, Behavior::Delete];
    let modes = [RestoreMode::Replace, RestoreMode::Merge];
    let nodes = [NodeSummaries::All, NodeSummaries::Node(text()), NodeSummaries::Service(text())];
    let kinds = [
        HealthRowKind::Totals,
        HealthRowKind::Services,
        HealthRowKind::NodeChecks,
        HealthRowKind::ServiceChecks,
        HealthRowKind::Instances { meta_keys: Vec::new() },
    ];
    let roles = [ServerRole::Leader, ServerRole::Follower, ServerRole::Leaderless];
    vec![
        encoded(each_variant!(KvVerb {
            Set, Cas, Lock, Unlock, Delete, DeleteTree, DeleteCas, Get, GetTree, CheckIndex,
            CheckSession, GetOrEmpty, CheckNotExists,
        } of verbs)),
        encoded(
            each_variant!(CommandResponse { Nothing, Applied, Acl, Id, Txn, CatalogTxn, Reverted, Restored } of replies),
        ),
        encoded(
            each_variant!(KvRowForm { Entries, Keys } of [KvRowForm::Entries, KvRowForm::Keys(text())]),
        ),
        encoded(
            each_variant!(KvRows { Entries, Keys } of [KvRows::Entries(Vec::new()), KvRows::Keys(vec![text()])]),
        ),
        encoded(each_variant!(DeregisterTarget { Node, Service, Check } of ends)),
        encoded(each_variant!(KeyringVerb { List, Install, Use, Remove } of keyring)),
        encoded(each_variant!(Grant { Disabled, Unknown, Everything, Rules, PartlyEnforced } of grants))
            .into_iter()
            // The record has the variant's name on the wire.
            .map(|(name, format, bytes)| (name.replace("PartlyEnforced", "DryRun"), format, bytes))
            .collect(),
        encoded(each_variant!(Resource {
            Key, Service, Event, Query, Node, Session, Agent, Keyring, Operator, Acl, Mesh, Peering,
        } of Resource::ALL)),
        encoded(each_variant!(Access { Deny, Read, List, Write } of access)),
        encoded(each_variant!(Behavior { Release, Delete } of behaviors)),
        encoded(each_variant!(RecordType { Srv, Any, A, Aaaa, Cname, Other } of shown)),
        encoded(each_variant!(ResultDetail { Full, Endpoints } of portions)),
        encoded(each_variant!(QueryInstances { Full, Endpoints } of found)),
        encoded(each_variant!(Section { Catalog, Sessions, Acl, Kv, Queries } of Section::ALL)),
        encoded(each_variant!(RestoreMode { Replace, Merge } of modes)),
        encoded(each_variant!(Consistency { Default, Consistent, Stale } of levels)),
        encoded(each_variant!(NodeSummaries { All, Node, Service } of nodes)),
        encoded(
            each_variant!(HealthRowKind { Totals, Services, NodeChecks, ServiceChecks, Instances } of kinds),
        ),
        encoded(each_variant!(ServerRole { Leader, Follower, Leaderless } of roles)),
        error_kinds(),
    ]
}

#[test]
fn messages_match_their_recordings() {
    let entry = LogEntry::new(1_480_000_000_000, Command::Kv(op(KvVerb::Set)));
    let messages = vec![
        envelopes(),
        envelope::parts(),
        snapshots(),
        encoded(vec![("Entry".to_owned(), entry)]),
        encoded(each_variant!(Command {
            Register, Deregister, Kv, Txn, SessionCreate, SessionDestroy, AclSet, AclDelete,
            QuerySet, QueryDelete, Coordinates, SessionExpire, LockDelaysBegin, TombstoneReap,
            RestoreBegin, RestoreChunk, RestoreCommit, KvReplication, CatalogTxn,
            AclReplicate, Acl, AutopilotSet, LimitsSet, KeepUnchanged, History, Trust, BackupSet,
            Takeover, FinishUpgrade, BackupRows,
        } of commands().into_iter().chain([identity::command(), backup::command(), takeover::command(), upgrade::command(), backup::rows()]))),
        encoded(each_variant!(ReadRequest {
            KvGet, KvList, KvKeys, KvListPage, KvUsage, TxnRead, CatalogNodes, CatalogServices, CatalogService,
            CatalogNode, HealthNode, HealthChecks, HealthState, HealthService, SessionInfo,
            SessionList, SessionNode, AclInfo, AclList, QueryGet, QueryList, QueryExecute,
            TokenGet, TokenSelf, TokenList, PolicyGet, PolicyList, RoleGet, RoleList, AclObjects,
            QueryExecuteRemote, QueryExplain, CoordinateNodes, CoordinateLookup, NodeLookup,
            AddressLookup, ServiceLookup, KvChanges, CatalogTxnRead, CatalogUsage,
            ServiceSummaries, NodeSummaries, FailingChecks, KeySummaries, HealthServices, HealthRows,
            MatchingServices, MatchingChecks, ReverseLookup,
            HistoryChanges, HistoryKeyCount, HistoryKv, HistoryStatus, HistoryExport, ListChanges, ListPage,
            AuthMethodGet, AuthMethodList, BindingRuleGet, BindingRuleList, TokenLinks,
        } of acl::requests(read_requests()).into_iter().chain(history::requests()).chain([subscription::request(), pages::request()]).chain(identity::requests()))),
        encoded(each_variant!(ReadResponse {
            KvGet, KvList, KvKeys, KvListPage, KvUsage, TxnRead, CatalogNodes, CatalogServices, CatalogService,
            CatalogNode, HealthNode, HealthChecks, HealthState, HealthService, SessionInfo,
            SessionList, SessionNode, AclInfo, AclList, QueryGet, QueryList, QueryExecute,
            TokenGet, TokenSelf, TokenList, PolicyGet, PolicyList, RoleGet, RoleList, AclObjects,
            QueryExecuteRemote, QueryExplain, CoordinateNodes, CoordinateLookup, NodeLookup,
            AddressLookup, ServiceLookup, KvChanges, CatalogTxnRead, CatalogUsage,
            ServiceSummaries, NodeSummaries, FailingChecks, KeySummaries, HealthServices, HealthRows,
            MatchingServices, MatchingChecks, ReverseLookup,
            HistoryChanges, HistoryKeyCount, HistoryKv, HistoryStatus, HistoryExport, ListChanges, ListPage,
            AuthMethodGet, AuthMethodList, BindingRuleGet, BindingRuleList, TokenLinks,
        } of acl::responses(answers()).into_iter().chain(history::responses()).chain([subscription::response(), pages::response()]).chain(identity::responses()))),
        encoded(each_variant!(Operation {
            Peers, RaftConfiguration, RaftRemovePeer, Keyring, PoolKeyring, ResolveToken, SessionRenew,
            FireEvent, UpdateCoordinate, BootstrapPromise, TransferLeader,
            Datacenters, DatacenterCoordinates, Probe, KvReplication,
            AutopilotConfig, AutopilotHealth, Limits,
            AclVersion, AclReplication, AclReplicationAcceptLoss, ResolveRules,
            CompareStates, RequestDigests, ReportDigests, Revert, Undo, ReportArchives,
            Trust, Login, Logout, Backup, RunExternalChecks, UnattendedChecks, Takeover, Upgrade,
            Capacity, Top, RecoveryStatus, AcknowledgeRecoveries,
        } of [operations(), history::operations(), identity::operations(), vec![backup::operation(), Operation::Takeover, Operation::Upgrade, Operation::Capacity, top::operation()], external::operations(), recovery::operations()].concat())),
        encoded(each_variant!(OperationResponse {
            Nothing, Peers, RaftConfiguration, Keyring, Policy, Fired, Session,
            Datacenters, DatacenterCoordinates, Role, KvReplication,
            AutopilotConfig, AutopilotHealth, Limits,
            AclVersion, AclReplication, StateComparison, Verdict, Reverted, Trust, Token, Backup,
            ShareUpdate, UnattendedChecks, Takeover, Upgrade,
            Capacity, Top, RecoveryStatus, Recoveries,
        } of operated().into_iter().chain(identity::operated()).chain([backup::operated(), takeover::operated(), upgrade::operated(), capacity::operated(), top::operated()]).chain(external::operated()).chain(recovery::operated()))),
        parts().concat(),
        options::fields(),
        catalog::fields(),
        kv_replication(),
        acl::parts(),
        history::parts(),
        identity::parts(),
        recovery::parts(),
        backup::parts(),
        takeover::parts(),
        top::parts(),
    ];
    let (first, second) =
        (include_str!("recorded/format1.txt"), include_str!("recorded/format2.txt"));
    for (format, recorded) in [(Format::One, first), (Format::Two, second)] {
        // Format 1 is only read from stored data, so it gets no further message.
        let is_due = |name: &str| format == Format::Two || first.contains(&format!("\n{name} "));
        let messages = messages.concat().into_iter().filter(|it| it.1 == format && is_due(&it.0));
        assert_recorded(recorded, &Vec::from_iter(messages.map(|(name, _, bytes)| (name, bytes))));
    }
}
