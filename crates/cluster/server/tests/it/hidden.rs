//! What a token may not read has no effect on its responses, and what it may not write is never replaced.

use std::time::Duration;

use model::*;
use rpc::ReadOptions;
use tokio::time::Instant;

use crate::access::{AclServer, deregister, kv, node, register, with_check, with_service};
use crate::setup::set;

const WAIT: Duration = Duration::from_secs(10);

async fn start() -> AclServer {
    let tokens = [
        ("team", r#"key "team/web/" { policy = "read" } service "web" { policy = "read" }"#),
        ("wide", r#"key "" { policy = "read" } key "deal/secret/" { policy = "deny" }"#),
        ("web", r#"service "web" { policy = "write" } node "" { policy = "read" }"#),
    ];
    let server = AclServer::start(true, &tokens).await;
    for key in ["team/web/a", "team/db/a", "deal/secret/a", "deal/secret/gone"] {
        server.write("root", set(key, "1")).await.unwrap();
    }
    server.write("root", Command::Kv(kv(KvVerb::Delete, "deal/secret/gone"))).await.unwrap();
    let db = with_check(with_check(with_service(node("n"), "d", "db"), "up", "d"), "disk", "");
    server.write("root", register(db)).await.unwrap();
    server
}

/// Returns a blocking query's response, index and flag, and whether it waited.
async fn observe<Q: TypedRead>(
    server: &AclServer,
    token: &str,
    request: Q,
    index: Index,
) -> (Q::Response, Index, bool, bool) {
    let options = ReadOptions { token: token.into(), index, wait: WAIT, ..ReadOptions::default() };
    let started = Instant::now();
    let found = server.0.cluster.read(request, options).await.unwrap();
    (found.response, found.meta.index, found.meta.is_filtered, started.elapsed() >= WAIT)
}

#[tokio::test(start_paused = true)]
async fn hidden_names_look_like_missing_ones() {
    let server = start().await;
    // The leader registers its own node meanwhile.
    tokio::time::sleep(WAIT).await;
    macro_rules! assert_alike {
        ($tokens:expr, $hidden:expr, $missing:expr, $request:expr) => {
            for token in $tokens {
                let hidden = observe(&server, token, $request(Text::from($hidden)), 1).await;
                let missing = observe(&server, token, $request(Text::from($missing)), 1).await;
                assert_eq!(format!("{hidden:?}"), format!("{missing:?}"), "{token}: {}", $hidden);
            }
        };
    }
    let (all, none) = (["", "team", "wide"], "deal/secret/x");
    for key in ["deal/secret/a", "deal/secret/gone"] {
        assert_alike!(all, key, none, |prefix| KvList { prefix });
        assert_alike!(all, key, none, |prefix| KvKeys { prefix, separator: "/".into() });
        assert_alike!(all, key, none, |prefix| KvUsage { prefix, limit: 9 });
        assert_alike!(all, key, none, |prefix| KeySummaries { prefix, ..Default::default() });
        assert_alike!(all, key, none, |key| TxnRead {
            ops: vec![KvOp { key, ..kv(KvVerb::Get, "") }]
        });
    }
    assert_alike!(["", "web"], "DB", "x", |service| CatalogService { service, tag: None });
    assert_alike!(["", "web"], "db", "x", |service| HealthChecks { service });
    assert_alike!(["", "web"], "db", "x", NodeSummaries::Service);
    assert_alike!(all, "n", "x", |node| CatalogNode { node });
    assert_alike!(all, "n", "x", |node| HealthNode { node });
    assert_alike!(all, "passing", "warning", |state| HealthState { state });
}

#[tokio::test(start_paused = true)]
async fn a_folder_is_listed_if_it_leads_to_a_readable_key() {
    let server = start().await;
    for token in ["team", "wide"] {
        let folders = server.read(token, KvKeys { prefix: "".into(), separator: "/".into() }).await;
        assert_eq!(folders.unwrap(), [Text::from("team/")], "{token}");
    }
}

#[tokio::test(start_paused = true)]
async fn hidden_keys_neither_fill_a_page_nor_announce_another() {
    let server = start().await;
    server.write("root", set("zoo", "1")).await.unwrap();
    for form in [KvRowForm::Entries, KvRowForm::Keys("".into())] {
        let request = KvListPage { prefix: "".into(), form, after: "".into(), size: 1 };
        let (page, _, is_filtered, _) = observe(&server, "team", request, 0).await;
        let names = match page.rows {
            KvRows::Entries(rows) => Vec::from_iter(rows.iter().map(|it| Text::from(it.key()))),
            KvRows::Keys(keys) => keys,
        };
        assert_eq!((names, page.next, is_filtered), (vec![Text::from("team/web/a")], None, true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_narrow_token_wakes_for_its_own_keys_and_its_index_never_goes_back() {
    let server = start().await;
    let list = || KvList { prefix: "team/".into() };
    let mut index = observe(&server, "team", list(), 0).await.1;
    for (verb, key, wakes) in [
        (KvVerb::Set, "team/db/b", false),
        (KvVerb::Set, "team/web/b", true),
        (KvVerb::Delete, "team/db/b", false),
        (KvVerb::Delete, "team/web/b", true),
        (KvVerb::DeleteTree, "team/", true),
        (KvVerb::Set, "team/web/c", true),
    ] {
        let write = server.write("root", Command::Kv(kv(verb, key)));
        let ((_, next, _, has_waited), written) =
            tokio::join!(observe(&server, "team", list(), index), write);
        written.unwrap();
        assert_eq!((has_waited, next > index, next < index), (!wakes, wakes, false), "{key}");
        index = next;
    }
}

fn as_txn(registration: &Registration) -> Command {
    let service = registration.service.iter().map(|it| CatalogRow::Service("n".into(), it.clone()));
    let checks = (registration.checks.iter())
        .map(|it| CatalogRow::Check(Check { node: "n".into(), ..it.clone() }));
    let set = |row| TxnOp::Catalog(CatalogVerb::Set, Box::new(row));
    Command::CatalogTxn(service.chain(checks).map(set).collect())
}

#[tokio::test(start_paused = true)]
async fn a_check_takes_neither_a_foreign_nor_a_reserved_id() {
    let server = start().await;
    for (id, is_allowed) in [
        ("UP", false),
        ("disk", false),
        ("serfhealth", false),
        ("_node_maintenance", false),
        ("_service_maintenance:d", false),
        ("service:d", false),
        ("_service_maintenance:w", true),
        ("service:w:1", true),
    ] {
        let registration = with_check(with_service(node("n"), "w", "web"), id, "w");
        let Ok(CommandResponse::CatalogTxn(txn)) = server.write("web", as_txn(&registration)).await
        else {
            panic!("{id}")
        };
        let error =
            server.write("web", register(registration)).await.err().map(|it| it.to_string());
        assert_eq!(error.is_none(), is_allowed, "{id}");
        assert!(!error.as_ref().is_some_and(|it| it.contains("db")), "{error:?}");
        assert_eq!(txn.errors.first().map(|it| &it.what), error.as_ref(), "{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn denials_do_not_depend_on_what_exists() {
    let server = start().await;
    let kept = |mut registration: Registration| {
        registration.mode = RegistrationMode::KeepNode;
        register(registration)
    };
    let get = TxnOp::Catalog(CatalogVerb::Get, Box::new(CatalogRow::Node(node("n").node)));
    let commands = [
        kept(node("N")),
        kept(with_check(node("n"), "c", "d")),
        register(node("n")),
        as_txn(&with_check(node("n"), "up", "d")),
        Command::CatalogTxn(vec![get]),
        deregister("n", DeregisterTarget::Service("d".into())),
        deregister("n", DeregisterTarget::Check("up".into())),
        deregister("N", DeregisterTarget::Node),
    ];
    let mut before = Vec::new();
    for command in &commands {
        before.push(server.write("team", command.clone()).await);
    }
    server.write("root", deregister("n", DeregisterTarget::Node)).await.unwrap();
    for (command, before) in commands.into_iter().zip(before) {
        assert_eq!(server.write("team", command).await, before);
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_finds_the_only_check_of_a_service_by_its_derived_id() {
    let server = start().await;
    let session =
        Session { node: "n".into(), checks: vec!["service:d".into()], ..Session::default() };
    server.write("root", Command::SessionCreate(Box::new(session))).await.unwrap();
    assert_eq!(server.read("root", SessionList).await.unwrap()[0].checks, [Text::from("up")]);
}
