//! ACL enforcement, with and without `acl_enforce_version_8`.

use std::sync::Arc;
use std::time::Duration;

use model::{
    Access, AclInfo, AclList, AclToken, CatalogNode, CatalogNodes, CatalogService, CatalogServices,
    Check, Command, CommandResponse, Coordinate, CoordinateNodes, DefaultPolicy, DeregisterTarget,
    Deregistration, DownPolicy, Error, ExecuteOptions, Grant, HealthNode, HealthService, Instance,
    KeyringVerb, KvGet, KvKeys, KvList, KvOp, KvVerb, NewEvent, Node, NodeCoordinate, NodeLookup,
    Operation, OperationResponse, PreparedQuery, QueryExecute, QueryExplain, QueryGet,
    QueryInstances, QueryList, QueryResult, QueryService, QuerySet, QuerySource, RecordType,
    Registration, ResolvedToken, Resource, ResultDetail, Service, Session, SessionInfo,
    SessionList, Text, TokenId, TxnRead, Uuid,
};
use rpc::{Consistency, OperateOptions, ReadOptions, RestoreOptions, SaveOptions, WriteOptions};
use server::{Acl, BootstrapMode, Config, SystemClock};

use crate::servers::{ELECTION_WAIT, TestServers, peer, server_config};
use crate::setup::{SingleServer, config, generation, set, stream};

const LONG: Duration = Duration::from_secs(60);

/// The configuration of a server in the ACL datacenter.
pub(crate) fn settings(default_policy: DefaultPolicy, enforce_version_8: bool) -> Config {
    Config {
        acl: Acl {
            datacenter: "dc1".to_owned(),
            default_policy,
            master_token: "root".to_owned(),
            enforce_version_8,
            ..Acl::default()
        },
        ..config("one")
    }
}

/// A server with ACLs enabled. Each request takes a token.
pub(crate) struct AclServer(pub(crate) SingleServer);

impl AclServer {
    /// Starts a default-deny server with these `(id, rules)` tokens.
    pub(crate) async fn start(enforce_version_8: bool, tokens: &[(&str, &str)]) -> Self {
        Self::start_as(settings(DefaultPolicy::Deny, enforce_version_8), tokens).await
    }

    async fn start_as(settings: Config, tokens: &[(&str, &str)]) -> Self {
        let acl_server = Self(SingleServer::start(settings).await);
        let master = AclInfo { id: Text::from("root") };
        assert!(acl_server.0.wait(master, 1, LONG).await.response.is_some());
        for (id, rules) in tokens {
            let set = Command::AclSet(Box::new(token(id, rules)));
            assert_eq!(acl_server.write("root", set).await, Ok(CommandResponse::Id((*id).into())));
        }
        acl_server
    }

    pub(crate) async fn write(
        &self,
        token: &str,
        command: Command,
    ) -> Result<CommandResponse, Error> {
        let options = WriteOptions { token: Text::from(token), ..WriteOptions::default() };
        self.0.cluster.write(command, options).await
    }

    pub(crate) async fn read<Q: model::TypedRead>(
        &self,
        token: &str,
        request: Q,
    ) -> Result<Q::Response, Error> {
        let options = ReadOptions { token: Text::from(token), ..ReadOptions::default() };
        let reply = self.0.cluster.read(request, options).await;
        reply.map(|reply| reply.response)
    }

    async fn operate(&self, token: &str, operation: Operation) -> Result<OperationResponse, Error> {
        let options = OperateOptions { token: Text::from(token), ..OperateOptions::default() };
        self.0.cluster.operate(operation, options).await
    }

    /// What each of these tokens gets for the same command: `ok`, or the error.
    async fn outcomes(&self, tokens: &[&str], command: &Command) -> Vec<String> {
        let mut outcomes = Vec::new();
        for token in tokens {
            outcomes.push(match self.write(token, command.clone()).await {
                Ok(_) => "ok".to_owned(),
                Err(error) => error.to_string(),
            });
        }
        outcomes
    }
}

pub(crate) fn token(id: &str, rules: &str) -> AclToken {
    AclToken {
        id: Text::from(id),
        kind: "client".into(),
        rules: Text::from(rules),
        ..AclToken::default()
    }
}

fn text(text: &str) -> Text {
    Text::from(text)
}

pub(crate) fn kv(verb: KvVerb, key: &str) -> KvOp {
    KvOp { verb, key: text(key), value: text("v"), flags: 0 }
}

pub(crate) fn node(name: &str) -> Registration {
    Registration {
        node: Node { name: text(name), address: text("10.0.0.1"), ..Node::default() },
        ..Registration::default()
    }
}

pub(crate) fn with_service(mut registration: Registration, id: &str, name: &str) -> Registration {
    registration.service = Some(Service { id: text(id), name: text(name), ..Service::default() });
    registration
}

pub(crate) fn with_check(
    mut registration: Registration,
    id: &str,
    service_id: &str,
) -> Registration {
    registration.checks.push(Check {
        check_id: text(id),
        status: text("passing"),
        service_id: text(service_id),
        ..Check::default()
    });
    registration
}

pub(crate) fn register(registration: Registration) -> Command {
    Command::Register(Box::new(registration))
}

pub(crate) fn deregister(node: &str, what: DeregisterTarget) -> Command {
    Command::Deregister(Deregistration { node: text(node), target: what })
}

fn missing(rule: &str) -> String {
    format!("Permission denied: requires {rule}")
}

fn refused(rule: &str) -> Error {
    Error::PermissionDeniedBecause(format!("requires {rule}"))
}

#[tokio::test(start_paused = true)]
async fn the_master_token_is_there_as_soon_as_a_server_leads() {
    let rules = || settings(DefaultPolicy::Deny, true);
    let acl_server = AclServer(SingleServer::start(rules()).await);
    acl_server.read("root", AclList).await.unwrap();
    // After a restore of a state without tokens as well.
    let restore = RestoreOptions { token: text("root"), ..RestoreOptions::default() };
    let archive = stream(generation(1, 3, 3));
    acl_server.0.cluster.restore(restore, archive).await.unwrap();
    acl_server.read("root", AclList).await.unwrap();
    // An agent may ask while this server catches up.
    let acl_server = AclServer(SingleServer::begin(rules(), Arc::new(SystemClock)).await);
    let mut leadership = acl_server.0.server.consensus().leadership();
    leadership.wait_for(|now| now.is_leader).await.unwrap();
    let result = acl_server.operate("root", Operation::ResolveToken).await;
    let Ok(OperationResponse::Policy(resolved)) = result else {
        panic!("{result:?}");
    };
    assert_eq!(resolved.grant, Grant::Everything);
}

#[tokio::test(start_paused = true)]
async fn keys() {
    let rules = r#"
        key "" { policy = "read" }
        key "app/" { policy = "write" }
        key "app/secret/" { policy = "deny" }
    "#;
    let acl_server = AclServer::start(false, &[("app", rules)]).await;
    for key in ["a", "app/x", "app/secret/y", "b"] {
        acl_server.write("root", set(key, "1")).await.unwrap();
    }
    let keys = || KvList { prefix: Text::default() };
    let seen = acl_server.read("app", keys()).await.unwrap();
    let seen: Vec<&[u8]> = seen.iter().map(|entry| entry.key()).collect();
    assert_eq!(seen, [&b"a"[..], b"app/x", b"b"]);
    assert!(acl_server.read("", keys()).await.unwrap().is_empty());
    assert_eq!(acl_server.read("root", keys()).await.unwrap().len(), 4);
    assert_eq!(acl_server.read("x", keys()).await.unwrap_err(), Error::AclNotFound);
    let folded = KvKeys { prefix: Text::default(), separator: text("/") };
    let seen = acl_server.read("app", folded).await.unwrap();
    assert_eq!(seen, [text("a"), text("app/"), text("b")]);

    for (verb, key, outcome) in [
        (KvVerb::Set, "app/x", "ok".to_owned()),
        (KvVerb::Set, "a", missing("write on key \"a\"")),
        (KvVerb::Lock(text("")), "a", missing("write on key \"a\"")),
        (KvVerb::Delete, "app/secret/y", missing("write on key \"app/secret/y\"")),
        (KvVerb::DeleteTree, "app/", missing("write on key \"app/\"")),
        (KvVerb::DeleteTree, "app/x", "ok".to_owned()),
        (KvVerb::DeleteTree, "", missing("write on key \"\"")),
    ] {
        let command = Command::Kv(kv(verb.clone(), key));
        assert_eq!(
            acl_server.outcomes(&["app", "root"], &command).await[0],
            outcome,
            "{verb:?} {key}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocking_query_for_a_denied_key_fails_at_once() {
    let acl_server = AclServer::start(false, &[("none", "")]).await;
    acl_server.write("root", set("seen", "1")).await.unwrap();
    let started = tokio::time::Instant::now();
    for key in ["seen", "nothing"] {
        let wait = Duration::from_secs(10);
        let options =
            ReadOptions { token: text("none"), index: 1000, wait, ..ReadOptions::default() };
        let denial =
            acl_server.0.cluster.read(KvGet { key: text(key) }, options).await.unwrap_err();
        assert_eq!(denial, Error::PermissionDeniedBecause(format!("requires read on key {key:?}")));
    }
    assert_eq!(started.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn transactions_say_for_each_operation_what_is_missing() {
    let rules = r#"key "a" { policy = "write" } key "r" { policy = "read" }"#;
    let acl_server = AclServer::start(false, &[("some", rules)]).await;
    for key in ["a/1", "r/1", "x/1"] {
        acl_server.write("root", set(key, "1")).await.unwrap();
    }
    let txn = |ops: &[(KvVerb, &str)]| {
        let ops = ops.iter().map(|(verb, key)| kv(verb.clone(), key));
        ops.collect::<Vec<_>>()
    };
    let outcome = |reply| match reply {
        Ok(CommandResponse::Txn(outcome)) => outcome,
        other => panic!("{other:?}"),
    };
    let ops = txn(&[
        (KvVerb::Set, "a/1"),
        (KvVerb::Set, "r/1"),
        (KvVerb::Get, "x/1"),
        (KvVerb::CheckIndex(1), "x/1"),
        (KvVerb::CheckIndex(1), "r/1"),
        (KvVerb::DeleteTree, "a"),
        (KvVerb::DeleteTree, ""),
        (KvVerb::Set, ""),
    ]);
    let denied = outcome(acl_server.write("some", Command::Txn(ops)).await);
    assert!(denied.results.is_empty());
    let errors: Vec<(usize, &str)> =
        denied.errors.iter().map(|error| (error.op_index, error.what.as_str())).collect();
    assert_eq!(
        errors,
        [
            (1, missing("write on key \"r/1\"").as_str()),
            (2, &missing("read on key \"x/1\"")),
            (3, &missing("read on key \"x/1\"")),
            (6, &missing("write on key \"\"")),
            (7, "Must provide key"),
        ]
    );
    // Unreadable keys are filtered from the results.
    let ops = txn(&[
        (KvVerb::Set, "a/1"),
        (KvVerb::Get, "a/1"),
        (KvVerb::Get, "r/1"),
        (KvVerb::Get, "x/1"),
    ]);
    let done = outcome(acl_server.write("some", Command::Txn(ops[..3].to_vec())).await);
    assert!(done.errors.is_empty());
    let keys = |outcome: &model::TxnOutcome| {
        let results = outcome.results.iter();
        let keys = results.map(|result| String::from_utf8_lossy(result.entry.key()).into_owned());
        keys.collect::<Vec<_>>()
    };
    assert_eq!(keys(&done), ["a/1", "a/1", "r/1"]);
    let read = TxnRead { ops: ops[1..].to_vec() };
    let seen = acl_server.read("some", read).await.unwrap();
    assert_eq!(keys(&seen), ["a/1", "r/1"]);
    let read = TxnRead { ops: txn(&[(KvVerb::CheckSession(text("")), "x/1")]) };
    let seen = acl_server.read("some", read).await.unwrap();
    assert_eq!(seen.errors[0].what, missing("read on key \"x/1\""));
}

#[tokio::test(start_paused = true)]
async fn the_catalog_before_version_8() {
    let rules = r#"service "web" { policy = "write" } service "db" { policy = "read" }"#;
    let acl_server = AclServer::start(false, &[("web", rules)]).await;
    for (registration, web) in [
        (node("n"), "ok".to_owned()),
        (with_check(node("n"), "disk", ""), "ok".to_owned()),
        (with_service(node("n"), "web-1", "web"), "ok".to_owned()),
        (with_service(node("n"), "web-1", "db"), missing("write on service \"db\"")),
        (with_service(node("n"), "c", "consul"), "ok".to_owned()),
        (with_service(node("n"), "", "other"), missing("write on service \"other\"")),
    ] {
        let outcomes = acl_server.outcomes(&["web", "root"], &register(registration.clone())).await;
        assert_eq!(outcomes, [web, "ok".to_owned()], "{registration:?}");
    }
    // A registration without a service does not even resolve the token.
    let of_node = register(with_check(node("n"), "disk", ""));
    assert_eq!(acl_server.write("nobody", of_node).await, Ok(CommandResponse::Nothing));
    let registered = register(with_check(with_service(node("n"), "web-1", "web"), "up", "web-1"));
    acl_server.write("web", registered).await.unwrap();
    let services = acl_server.read("web", CatalogServices).await.unwrap();
    let names: Vec<&Text> = services.iter().map(|(name, _)| name).collect();
    assert_eq!(names, [&text("consul"), &text("web")]);
    let services = acl_server.read("", CatalogServices).await.unwrap();
    assert_eq!(services.len(), 1, "{services:?}");
    // Nodes and node checks are visible to every token.
    let nodes = acl_server.read("root", CatalogNodes).await.unwrap();
    for token in ["", "nobody"] {
        assert_eq!(acl_server.read(token, CatalogNodes).await.unwrap(), nodes);
    }
    let health = HealthNode { node: text("n") };
    let checks = acl_server.read("", health).await.unwrap();
    assert_eq!(checks.len(), 1, "{checks:?}");
    // A node's services are filtered by name, not by id.
    let services = acl_server.read("web", CatalogNode { node: text("n") }).await;
    let services = services.unwrap().unwrap().services;
    let ids: Vec<&Text> = services.iter().map(|service| &service.id).collect();
    assert_eq!(ids, [&text("c"), &text("web-1")]);
    // Deregistration needs no token.
    for what in [
        DeregisterTarget::Service(text("nothing")),
        DeregisterTarget::Service(text("web-1")),
        DeregisterTarget::Check(text("disk")),
        DeregisterTarget::Node,
    ] {
        let taken = acl_server.write("nobody", deregister("n", what)).await;
        assert_eq!(taken, Ok(CommandResponse::Nothing));
    }
}

#[tokio::test(start_paused = true)]
async fn the_catalog_with_version_8() {
    let tokens = [
        ("node", r#"node "n" { policy = "write" } service "" { policy = "read" }"#),
        ("web", r#"service "web" { policy = "write" } node "n" { policy = "read" }"#),
        ("none", ""),
    ];
    let acl_server = AclServer::start(true, &tokens).await;
    let ok = || "ok".to_owned();
    let asked = ["none", "web", "node", "root"];
    let mut moved = node("n");
    moved.node.address = text("10.0.0.2");
    let mut foreign = with_check(node("n"), "c", "");
    foreign.checks[0].node = text("m");
    let mismatch = "Node 'm' for check 'c' doesn't match register request node 'n'";
    let no_row = "Missing node registration";
    let no_node = || missing("write on node \"n\"");
    let no_id = |id: &str| missing(&format!("write on the service with id {id:?}"));
    let no_check = |id: &str| missing(&format!("write on the service or node of check {id:?}"));
    for (registration, expected) in [
        (node("n"), [no_node(), no_node(), ok(), ok()]),
        // Repeating a registration does not change the node.
        (node("n"), [no_node(), ok(), ok(), ok()]),
        (moved, [no_node(), no_node(), ok(), ok()]),
        (node("n"), [no_node(), no_node(), ok(), ok()]),
        (
            node("N"),
            [missing("write on node \"N\""), no_node(), missing("write on node \"N\""), ok()],
        ),
        (node("n"), [no_node(), no_node(), no_node(), ok()]),
        (
            with_service(node("n"), "1", "web"),
            [missing("write on service \"web\""), ok(), missing("write on service \"web\""), ok()],
        ),
        (
            with_service(node("n"), "c", "consul"),
            [
                missing("write on service \"consul\""),
                missing("write on service \"consul\""),
                missing("write on service \"consul\""),
                ok(),
            ],
        ),
        // Replacing a service also requires write access to the old one.
        (
            with_service(node("n"), "c", "web"),
            [
                missing("write on service \"web\""),
                no_id("c"),
                missing("write on service \"web\""),
                ok(),
            ],
        ),
        (with_check(node("n"), "disk", ""), [no_node(), no_node(), ok(), ok()]),
        (
            with_check(with_service(node("n"), "1", "web"), "up", "1"),
            [missing("write on service \"web\""), ok(), missing("write on service \"web\""), ok()],
        ),
        (
            with_check(node("n"), "up", "1"),
            [no_id("1"), ok(), missing("write on service \"web\""), ok()],
        ),
        (
            with_check(node("n"), "up", "9"),
            [
                no_id("9"),
                "Unknown service '9' for check 'up'".to_owned(),
                "Unknown service '9' for check 'up'".to_owned(),
                "Missing service registration".to_owned(),
            ],
        ),
        (
            foreign,
            [mismatch.to_owned(), mismatch.to_owned(), mismatch.to_owned(), no_row.to_owned()],
        ),
    ] {
        let outcomes = acl_server.outcomes(&asked, &register(registration.clone())).await;
        assert_eq!(outcomes, expected, "{registration:?}");
    }

    let nodes = |token: &'static str| acl_server.read(token, CatalogNodes);
    assert_eq!(nodes("none").await.unwrap().len(), 0);
    assert_eq!(nodes("web").await.unwrap().len(), 1);
    assert_eq!(nodes("unknown").await.unwrap_err(), Error::AclNotFound);
    let of_node = |token: &'static str| acl_server.read(token, CatalogNode { node: text("n") });
    assert_eq!(of_node("none").await.unwrap(), None);
    assert_eq!(of_node("web").await.unwrap().unwrap().services.len(), 2);
    let lookup = acl_server.read("none", NodeLookup { node: text("n") }).await;
    assert_eq!(lookup.unwrap(), None);
    let instances = |token: &'static str| {
        let service = CatalogService { service: text("web"), tag: None };
        acl_server.read(token, service)
    };
    let count = |instances: Vec<std::sync::Arc<Instance>>| instances.len();
    assert_eq!(count(instances("none").await.unwrap()), 0);
    assert_eq!(count(instances("web").await.unwrap()), 2);
    let health = HealthService { service: text("web"), tag: None, passing_only: false };
    assert_eq!(acl_server.read("node", health).await.unwrap().len(), 2);
    let checks = |token: &'static str| acl_server.read(token, HealthNode { node: text("n") });
    assert_eq!(checks("none").await.unwrap().len(), 0);
    assert_eq!(checks("node").await.unwrap().len(), 2);

    let unknown = |denial, what: &str| [denial, what.to_owned(), what.to_owned(), ok()];
    for (what, expected) in [
        (DeregisterTarget::Service(text("9")), unknown(no_id("9"), "Unknown service '9'")),
        (DeregisterTarget::Check(text("9")), unknown(no_check("9"), "Unknown check '9'")),
        (
            DeregisterTarget::Service(text("1")),
            [no_id("1"), ok(), "Unknown service '1'".to_owned(), ok()],
        ),
        (DeregisterTarget::Check(text("disk")), [no_check("disk"), no_node(), ok(), ok()]),
        (DeregisterTarget::Node, [no_node(), no_node(), ok(), ok()]),
    ] {
        let outcomes = acl_server.outcomes(&asked, &deregister("n", what.clone())).await;
        assert_eq!(outcomes, expected, "{what:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn sessions_and_coordinates() {
    for version_8 in [false, true] {
        let tokens = [
            ("own", r#"session "n" { policy = "write" } node "n" { policy = "write" }"#),
            ("see", r#"session "" { policy = "read" } node "" { policy = "read" }"#),
        ];
        let acl_server = AclServer::start(version_8, &tokens).await;
        acl_server.write("root", register(node("n"))).await.unwrap();
        let session =
            Command::SessionCreate(Box::new(Session { node: text("n"), ..Session::default() }));
        let mut ids = Vec::new();
        for (who, may) in [("", !version_8), ("see", !version_8), ("own", true)] {
            match acl_server.write(who, session.clone()).await {
                Ok(CommandResponse::Id(id)) if may => {
                    ids.push(model::parse_uuid(&id).unwrap());
                }
                Err(error) if !may => {
                    assert_eq!(error, refused("write on session \"n\""));
                }
                other => panic!("{who} {version_8}: {other:?}"),
            }
        }
        let id = *ids.last().unwrap();
        let seen = |token: &'static str| acl_server.read(token, SessionList);
        let all = ids.len();
        assert_eq!(seen("see").await.unwrap().len(), all);
        assert_eq!(seen("").await.unwrap().len(), if version_8 { 0 } else { all });
        let info = acl_server.read("", SessionInfo { id }).await.unwrap();
        assert_eq!(info.is_some(), !version_8);
        let renewed = acl_server.operate("see", Operation::SessionRenew(id)).await;
        assert_eq!(renewed.is_ok(), !version_8, "{renewed:?}");
        let unknown = Command::SessionDestroy(Uuid::from_u128(7));
        assert_eq!(acl_server.write("see", unknown).await, Ok(CommandResponse::Nothing));
        let destroyed = acl_server.write("see", Command::SessionDestroy(id)).await;
        if version_8 {
            assert_eq!(destroyed, Err(refused("write on session \"n\"")));
        } else {
            assert_eq!(destroyed, Ok(CommandResponse::Nothing));
        }
        let destroyed = acl_server.write("own", Command::SessionDestroy(id)).await;
        assert_eq!(destroyed, Ok(CommandResponse::Nothing));

        let coordinate = Operation::UpdateCoordinate(Box::new(NodeCoordinate {
            node: text("n"),
            coord: Coordinate { vec: vec![0.0; 8], error: 1.5, ..Coordinate::default() },
        }));
        let result = acl_server.operate("see", coordinate.clone()).await;
        if version_8 {
            assert_eq!(result, Err(refused("write on node \"n\"")));
        }
        assert_eq!(acl_server.operate("own", coordinate).await, Ok(OperationResponse::Nothing));
        tokio::time::sleep(LONG).await;
        let seen = |token: &'static str| acl_server.read(token, CoordinateNodes);
        assert_eq!(seen("see").await.unwrap().len(), 1);
        assert_eq!(seen("").await.unwrap().len(), usize::from(!version_8));
    }
}

fn query(name: &str) -> PreparedQuery {
    PreparedQuery {
        name: text(name),
        token: text("a-secret"),
        service: QueryService { service: text("web"), ..QueryService::default() },
        ..PreparedQuery::default()
    }
}

fn new_query(query: PreparedQuery) -> Command {
    Command::QuerySet(Box::new(QuerySet { query, create: true }))
}

#[tokio::test(start_paused = true)]
async fn prepared_queries() {
    let tokens = [
        ("mine", r#"query "mine" { policy = "write" }"#),
        ("see", r#"query "" { policy = "read" }"#),
    ];
    let acl_server = AclServer::start(false, &tokens).await;
    let id = |reply: Result<CommandResponse, Error>| match reply {
        Ok(CommandResponse::Id(id)) => model::parse_uuid(&id).unwrap(),
        other => panic!("{other:?}"),
    };
    assert_eq!(
        acl_server.write("see", new_query(query("mine"))).await,
        Err(refused("write on query \"mine\""))
    );
    let mut catch_all = query("");
    catch_all.template.kind = "name_prefix_match".into();
    assert_eq!(
        acl_server.write("mine", new_query(catch_all)).await,
        Err(refused("write on query \"\""))
    );
    let mine = id(acl_server.write("mine", new_query(query("mine"))).await);
    let other = id(acl_server.write("root", new_query(query("other"))).await);
    let unnamed = id(acl_server.write("", new_query(query(""))).await);

    let update = |id: Uuid, name: &str| {
        Command::QuerySet(Box::new(QuerySet {
            query: PreparedQuery { id, ..query(name) },
            create: false,
        }))
    };
    // Both names count, the old one and the new one.
    assert_eq!(
        acl_server.write("mine", update(mine, "other-2")).await,
        Err(refused("write on query \"other-2\""))
    );
    assert_eq!(
        acl_server.write("mine", update(other, "mine-2")).await,
        Err(refused(&format!("write on the query with id {other}")))
    );
    assert!(acl_server.write("mine", update(mine, "mine-2")).await.is_ok());
    assert_eq!(
        acl_server.write("mine", Command::QueryDelete(other)).await,
        Err(refused(&format!("write on the query with id {other}")))
    );
    let nothing = Uuid::from_u128(7);
    let error = acl_server.write("mine", Command::QueryDelete(nothing)).await;
    let text = error.unwrap_err().to_string();
    assert!(text.starts_with("Cannot modify non-existent"), "{text}");

    let get = |token: &'static str, id| acl_server.read(token, QueryGet { id });
    let seen = get("mine", mine).await.unwrap().unwrap();
    assert_eq!(seen.token, *"<hidden>");
    assert_eq!(get("root", mine).await.unwrap().unwrap().token, *"a-secret");
    assert_eq!(get("mine", other).await.unwrap().unwrap_err(), refused("read on this query"));
    assert!(get("", unnamed).await.unwrap().is_ok());
    let listed = |token: &'static str| acl_server.read(token, QueryList);
    assert_eq!(listed("root").await.unwrap().len(), 3);
    assert_eq!(listed("see").await.unwrap().len(), 2);
    assert_eq!(listed("mine").await.unwrap().len(), 1);
    assert_eq!(listed("").await.unwrap().len(), 0);
    assert!(
        (acl_server.write("", Command::QueryDelete(unnamed)).await).is_ok(),
        "the id is enough to delete an unnamed query"
    );
}

#[tokio::test(start_paused = true)]
async fn a_query_finds_what_its_own_token_may_see() {
    let tokens = [
        ("web", r#"service "web" { policy = "read" } query "" { policy = "write" }"#),
        ("none", r#"query "" { policy = "write" }"#),
    ];
    let acl_server = AclServer::start(false, &tokens).await;
    for (at, name) in [("n1", "web"), ("n2", "WEB"), ("n3", "db")] {
        let registration = with_service(node(at), "s", name);
        assert!(acl_server.write("root", register(registration)).await.is_ok());
    }
    let named =
        |name: &str, token: &str| new_query(PreparedQuery { token: text(token), ..query(name) });
    for (name, token) in [("open", ""), ("ours", "web"), ("shut", "none"), ("lost", "gone")] {
        assert!(acl_server.write("none", named(name, token)).await.is_ok());
    }
    // ACL filtering precedes the limit, so a limit of 1 always yields the visible instance.
    for seed in 0..5 {
        for (detail, limit) in [
            (ResultDetail::Full, 1),
            (ResultDetail::Full, 0),
            (
                ResultDetail::Endpoints {
                    record_type: RecordType::Srv,
                    translate_wan: false,
                    reports_miss: false,
                },
                1,
            ),
        ] {
            let options = ExecuteOptions {
                datacenter: text("dc1"),
                source: QuerySource { datacenter: text("dc1"), ..QuerySource::default() },
                limit,
                detail,
                seed,
            };
            let found = async |token: &str, name: &str| {
                let (query, options) = (text(name), options.clone());
                let executed = acl_server.read(token, QueryExecute { query, options }).await?;
                let QueryResult { instances, datacenter, failovers, .. } = executed.unwrap();
                assert_eq!((&*datacenter, failovers), (&b"dc1"[..], 0));
                let is_empty = instances.is_empty();
                let names: Vec<String> = match instances {
                    QueryInstances::Full(all) => {
                        all.iter().map(|it| it.service.name.to_string()).collect()
                    }
                    QueryInstances::Endpoints(places) => {
                        places.endpoints.iter().map(|it| it.service.name.to_string()).collect()
                    }
                };
                assert_eq!(is_empty, names.is_empty());
                Ok::<_, Error>(names)
            };
            assert_eq!(found("web", "open").await.unwrap(), ["web"]);
            assert!(found("none", "open").await.unwrap().is_empty());
            assert!(found("", "open").await.unwrap().is_empty());
            // The query's token overrides the caller's, even an unknown one.
            for token in ["web", "none", "", "gone"] {
                assert_eq!(found(token, "ours").await.unwrap(), ["web"]);
                assert!(found(token, "shut").await.unwrap().is_empty());
                assert_eq!(found(token, "lost").await, Err(Error::AclNotFound));
            }
            assert_eq!(found("gone", "open").await, Err(Error::AclNotFound));
        }
    }
    let explain = |token: &'static str| {
        let query = text("ours");
        acl_server.read(token, QueryExplain { query })
    };
    let denied = explain("").await.unwrap().unwrap_err();
    assert_eq!(denied, refused("read on this query"));
    assert_eq!(explain("none").await.unwrap().unwrap().0.token, *"<hidden>");
    assert_eq!(explain("root").await.unwrap().unwrap().0.token, *"web");
}

#[tokio::test(start_paused = true)]
async fn with_version_8_a_query_without_a_name_belongs_to_a_session() {
    let acl_server = AclServer::start(true, &[]).await;
    let error = acl_server.write("root", new_query(query(""))).await.unwrap_err();
    assert_eq!(error.to_string(), "Invalid prepared query: Must be bound to a session");
    assert!(acl_server.write("root", new_query(query("q"))).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn operator_keyring_and_event_rules() {
    let tokens = [
        ("see", r#"operator = "read" keyring = "read" event "" { policy = "read" }"#),
        ("do", r#"operator = "write" keyring = "write""#),
        ("event", r#"event "deploy" { policy = "write" }"#),
        ("none", ""),
    ];
    // A read rule denies writes even if the default policy is allow.
    for default_policy in [DefaultPolicy::Allow, DefaultPolicy::Deny] {
        let acl_server = AclServer::start_as(settings(default_policy, false), &tokens).await;
        let by_default = default_policy == DefaultPolicy::Allow;
        let list = || Operation::Keyring(KeyringVerb::List);
        let change = || Operation::Keyring(KeyringVerb::Use("key".to_owned()));
        let remove = || Operation::RaftRemovePeer("10.0.0.9:1".to_owned());
        let fire = |name: &str| {
            Operation::FireEvent(Box::new(NewEvent { name: name.into(), ..NewEvent::default() }))
        };
        let operator = |access| refused(&format!("{access} on the operator"));
        let reading = refused("read on the keyring");
        let modifying = refused("write on the keyring");
        for (token, operation, denied) in [
            ("see", Operation::RaftConfiguration, None),
            ("see", remove(), Some(operator("write"))),
            ("see", list(), None),
            ("see", change(), Some(modifying.clone())),
            ("see", fire("deploy"), Some(refused("write on event \"deploy\""))),
            ("do", remove(), None),
            ("do", change(), None),
            ("event", fire("deploy-2"), None),
            ("none", Operation::RaftConfiguration, (!by_default).then_some(operator("read"))),
            ("none", list(), (!by_default).then_some(reading)),
            ("none", remove(), (!by_default).then_some(operator("write"))),
            ("none", Operation::Peers, None),
            ("unknown", Operation::Peers, None),
            ("unknown", Operation::RaftConfiguration, Some(Error::AclNotFound)),
        ] {
            let what = format!("{token} {operation:?} {default_policy:?}");
            let outcome = acl_server.operate(token, operation).await;
            match denied {
                Some(error) => assert_eq!(outcome, Err(error), "{what}"),
                // Whether it succeeds then depends on other things.
                None => {
                    let text = outcome.map_or_else(|error| error.to_string(), |_| String::new());
                    assert!(!text.contains("denied") && !text.contains("ACL"), "{what}: {text}");
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rules_cannot_grant_management() {
    let all = r#"
        key "" { policy = "write" } service "" { policy = "write" } event "" { policy = "write" }
        query "" { policy = "write" } node "" { policy = "write" } session "" { policy = "write" }
        agent "" { policy = "write" } keyring = "write" operator = "write"
    "#;
    for default_policy in [DefaultPolicy::Allow, DefaultPolicy::Deny] {
        let acl_server = AclServer::start_as(settings(default_policy, true), &[("all", all)]).await;
        let management = || Error::PermissionDeniedBecause("requires a management token".into());
        for who in ["", "all"] {
            assert_eq!(acl_server.read(who, AclList).await.unwrap_err(), management());
            let set = Command::AclSet(Box::new(token("new", "")));
            assert_eq!(acl_server.write(who, set).await, Err(management()));
            let delete = Command::AclDelete(TokenId(text("all")));
            assert_eq!(acl_server.write(who, delete).await, Err(management()));
            let save = SaveOptions { token: text(who), ..SaveOptions::default() };
            assert_eq!(acl_server.0.cluster.save(save).await.unwrap_err(), management());
            let restore = RestoreOptions { token: text(who), ..RestoreOptions::default() };
            let archive = crate::setup::stream(Vec::new());
            let error = acl_server.0.cluster.restore(restore, archive).await.unwrap_err();
            assert_eq!(error, management());
            // Knowing a token's id is enough to read it.
            let info = acl_server.read(who, AclInfo { id: text("all") }).await.unwrap();
            assert_eq!(info.unwrap().rules, *all);
        }
        let mut manager = token("manager", r#"key "" { policy = "deny" }"#);
        manager.kind = "management".into();
        let made = acl_server.write("root", Command::AclSet(Box::new(manager))).await;
        assert!(made.is_ok());
        // A management token's rules are ignored.
        assert!(acl_server.write("manager", set("a", "1")).await.is_ok());
        assert!(acl_server.read("manager", AclList).await.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn rules_that_cannot_be_compiled_are_refused() {
    let acl_server = AclServer::start(false, &[]).await;
    for (rules, reason) in [
        (
            r#"key "x" { policy = "nope" }"#,
            r#"Invalid key policy: acl.KeyPolicy{Prefix:"x", Policy:"nope"}"#,
        ),
        ("key", "Failed to parse ACL rules: At 1:4: expected a name or a block, found the end"),
    ] {
        for kind in ["client", "management"] {
            let mut token = token("t", rules);
            token.kind = kind.into();
            let error =
                acl_server.write("root", Command::AclSet(Box::new(token))).await.unwrap_err();
            assert_eq!(error.to_string(), format!("ACL rule compilation failed: {reason}"));
        }
    }
    let mut other = token("t", "");
    other.kind = "other".into();
    let error = acl_server.write("root", Command::AclSet(Box::new(other))).await;
    assert_eq!(error.unwrap_err().to_string(), "Invalid ACL Type");
}

#[tokio::test(start_paused = true)]
async fn token_changes_apply_at_once() {
    let acl_server = AclServer::start(false, &[("t", r#"key "" { policy = "write" }"#)]).await;
    assert!(acl_server.write("t", set("a", "1")).await.is_ok());
    let lesser = token("t", r#"key "" { policy = "read" }"#);
    acl_server.write("root", Command::AclSet(Box::new(lesser))).await.unwrap();
    assert_eq!(acl_server.write("t", set("a", "1")).await, Err(refused("write on key \"a\"")));
    acl_server.write("root", Command::AclDelete(TokenId(text("t")))).await.unwrap();
    assert_eq!(acl_server.write("t", set("a", "1")).await, Err(Error::AclNotFound));
    // Changes to the anonymous token also apply at once.
    assert!(acl_server.write("", set("a", "1")).await.is_err());
    let anonymous = token("anonymous", r#"key "a" { policy = "write" }"#);
    acl_server.write("root", Command::AclSet(Box::new(anonymous))).await.unwrap();
    assert!(acl_server.write("", set("a", "1")).await.is_ok());
}

fn granted(result: Result<OperationResponse, Error>) -> ResolvedToken {
    match result {
        Ok(OperationResponse::Policy(resolved)) => *resolved,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_query_that_is_missing_is_missing_whatever_the_token_is() {
    let acl_server = AclServer::start(false, &[]).await;
    let query = PreparedQuery {
        name: text("there"),
        service: QueryService { service: text("web"), ..QueryService::default() },
        ..PreparedQuery::default()
    };
    let create = QuerySet { query, create: true };
    let created = acl_server.write("root", Command::QuerySet(Box::new(create))).await;
    let Ok(CommandResponse::Id(there)) = created else {
        panic!("{created:?}");
    };
    for token in ["deny", "gone"] {
        let read = async |name: &str, id: Uuid| {
            let query = text(name);
            let options = ExecuteOptions {
                datacenter: text("dc1"),
                source: QuerySource::default(),
                limit: 0,
                detail: ResultDetail::Full,
                seed: 0,
            };
            let explain = QueryExplain { query: query.clone() };
            let execute = QueryExecute { query, options };
            [
                acl_server.read(token, QueryGet { id }).await.map(|it| it.err()),
                acl_server.read(token, explain).await.map(|it| it.err()),
                acl_server.read(token, execute).await.map(|it| it.err()),
            ]
        };
        let missing = Error::NotFound("Query not found".to_owned());
        for result in read("missing", Uuid::from_u128(7)).await {
            assert_eq!(result, Ok(Some(missing.clone())), "{token}");
        }
        for result in read("there", model::parse_uuid(&there).unwrap()).await {
            assert!(result.is_err(), "{token}: {result:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn tokens_are_resolved_for_agents() {
    let acl_server = AclServer::start(false, &[("t", r#"key "a" { policy = "read" }"#)]).await;
    let resolve = |token: &'static str| acl_server.operate(token, Operation::ResolveToken);
    let Grant::Rules(policy) = granted(resolve("t").await).grant else {
        panic!("a client token has rules");
    };
    assert_eq!(policy.access(Resource::Key, b"ab"), Access::Read);
    assert_eq!(policy.access(Resource::Service, b"ab"), Access::Deny);
    assert_eq!(granted(resolve("root").await).grant, Grant::Everything);
    assert_eq!(granted(resolve("x").await).grant, Grant::Unknown);
    std::assert_matches!(granted(resolve("").await).grant, Grant::Rules(_));
    assert_eq!(granted(resolve("t").await).ttl, Duration::from_secs(30));
    let error = resolve("manage").await.unwrap_err();
    assert_eq!(error.to_string(), "Cannot resolve root ACL");
    let open = SingleServer::start(config("one")).await;
    let result = open.cluster.operate(Operation::ResolveToken, OperateOptions::default());
    assert_eq!(granted(result.await).grant, Grant::Disabled);
}

#[tokio::test(start_paused = true)]
async fn the_down_policy_applies_without_the_acl_datacenter() {
    for (down_policy, may) in
        [(DownPolicy::Allow, true), (DownPolicy::Deny, false), (DownPolicy::ExtendCache, false)]
    {
        let mut settings = settings(DefaultPolicy::Allow, false);
        settings.acl.datacenter = "far".to_owned();
        settings.acl.down_policy = down_policy;
        let single = AclServer(SingleServer::start(settings).await);
        for token in ["", "root", "x"] {
            let written = single.write(token, set("a", "1")).await;
            assert_eq!(written.is_ok(), may, "{down_policy:?} {token:?}: {written:?}");
            let listed = single.read(token, AclList).await;
            assert!(listed.is_err(), "the down policy never grants management");
        }
        // The master token is created only in the ACL datacenter.
        let master = single.read("", AclInfo { id: text("root") }).await.unwrap();
        assert_eq!(master, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_asks_about_tokens_that_it_does_not_know_yet() {
    let mut env = TestServers::empty(1);
    for id in 1..=3 {
        let config = Config { acl: settings(DefaultPolicy::Deny, false).acl, ..server_config(id) };
        env.run_with_config(config, id, BootstrapMode::Join).await;
    }
    let voters = (1..=3).map(peer).collect();
    let first = &env.servers[&1];
    first.consensus().bootstrap(voters).await.unwrap();
    let leader = env.leader().await;
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    let as_root = || WriteOptions { token: text("root"), ..WriteOptions::default() };
    let at = |id| env.servers[&id].cluster();
    tokio::time::timeout(ELECTION_WAIT, async {
        while at(leader).write(set("a", "1"), as_root()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    })
    .await
    .unwrap();
    let stale = |token: &str| ReadOptions {
        token: text(token),
        consistency: Consistency::Stale,
        ..ReadOptions::default()
    };
    let get = || KvGet { key: text("a") };
    tokio::time::timeout(ELECTION_WAIT, async {
        while !matches!(at(follower).read(get(), stale("root")).await, Ok(read) if read.response.is_some()) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    })
    .await
    .unwrap();
    // Block replication to the follower, but not RPCs.
    env.network.cut(leader, follower);
    let new = Command::AclSet(Box::new(token("new", r#"key "" { policy = "read" }"#)));
    at(leader).write(new, as_root()).await.unwrap();
    let reply = at(follower).read(get(), stale("new")).await.unwrap();
    assert!(reply.response.is_some());
    let error = at(follower).read(get(), stale("none")).await.unwrap_err();
    assert_eq!(error, Error::AclNotFound);
    // The lookup fails quickly if the leader is unreachable.
    env.rpc_network.set_quality(1.0, Duration::from_millis(1));
    let started = tokio::time::Instant::now();
    let error = at(follower).read(get(), stale("new")).await.unwrap_err();
    assert_eq!(error, Error::AclNotFound);
    assert!(started.elapsed() < Duration::from_secs(5));
}
