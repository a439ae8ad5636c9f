//! The catalog's fields of a current Consul: derived values, permissions, and clusters with older members.

use model::*;
use testkit::catalog::weighted_service;

use crate::access::AclServer;
use crate::setup::{SingleServer, config};

fn service(id: &str, name: &str) -> Service {
    Service {
        id: id.into(),
        name: name.into(),
        tags: Some(vec!["v1".into()]),
        ..Service::default()
    }
}

fn check(id: &str, service: &str) -> Check {
    let [node, check_id, service_id, service_name, status] =
        ["n", id, service, service, PASSING].map(Text::from);
    let mut check = Check { node, check_id, service_id, service_name, status, ..Check::default() };
    check.set_kind("ttl".into());
    check
}

fn node() -> Node {
    Node { name: "n".into(), address: "10.1.0.1".into(), ..Node::default() }
}

/// Registers the node `n` with the check `disk`, and its service `web` with the check `c`.
fn register(edit: impl FnOnce(&mut Registration)) -> Command {
    let checks = vec![check("c", "web"), check("disk", "")];
    let mut registration = Registration {
        node: node(),
        service: Some(service("web", "web")),
        checks,
        ..Default::default()
    };
    edit(&mut registration);
    Command::Register(Box::new(registration))
}

fn add_weights(registration: &mut Registration) {
    registration.service = registration.service.take().map(weighted_service);
}

fn instances() -> HealthService {
    HealthService { service: "web".into(), tag: None, passing_only: false }
}

fn srv_lookup() -> ServiceLookup {
    ServiceLookup {
        service: "web".into(),
        tag: None,
        only_passing: false,
        record_type: RecordType::Srv,
        prefer_wan: false,
        limit: 3,
        seed: 1,
        port: None,
    }
}

#[tokio::test(start_paused = true)]
async fn an_identical_registration_of_an_agent_keeps_the_index() {
    let server = SingleServer::start(config("one")).await;
    let edits: [fn(&mut Registration); 5] = [
        |_| {},
        add_weights,
        |it| it.node.address = "10.1.0.2".into(),
        |it| it.checks[1].output = "full".into(),
        |it| it.checks[0].set_kind("http".into()),
    ];
    for (number, edit) in edits.into_iter().enumerate() {
        server.write(register(|_| {})).await.unwrap();
        let before = server.read(instances()).await.meta.index;
        let again = register(|it| {
            it.mode = RegistrationMode::SkipUnchanged;
            edit(it);
        });
        server.write(again).await.unwrap();
        let after = server.read(instances()).await.meta.index;
        assert_eq!(after == before, number == 0, "edit {number}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_weight_of_an_endpoint_follows_its_health() {
    let server = SingleServer::start(config("one")).await;
    for (status, weight) in [(PASSING, 10), ("warning", 3)] {
        let command = register(|it| {
            add_weights(it);
            it.checks[1].status = status.into();
        });
        server.write(command).await.unwrap();
        assert_eq!(server.read(srv_lookup()).await.response.endpoints[0].weight, Some(weight));
    }
}

/// Starts a server with the rows of [`register`], and with tokens that may write one name each.
async fn with_tokens() -> AclServer {
    let tokens = [
        ("node", r#"node "n" { policy = "write" }"#),
        ("web", r#"service "web" { policy = "write" }"#),
        ("db", r#"service "db" { policy = "write" }"#),
    ];
    let server = AclServer::start(true, &tokens).await;
    server.write("root", register(|_| {})).await.unwrap();
    server
}

#[tokio::test(start_paused = true)]
async fn skip_node_update_needs_no_address_and_no_rule_for_the_node() {
    let server = with_tokens().await;
    let command = register(|it| {
        (it.node.address, it.checks) = Default::default();
        it.mode = RegistrationMode::KeepNode;
        add_weights(it);
    });
    server.write("web", command).await.unwrap();
    let found = server.read("root", instances()).await.unwrap();
    assert_eq!((&found[0].node.address, found[0].service.weights().passing), (&node().address, 10));
}

#[tokio::test(start_paused = true)]
async fn transactions_need_access_to_the_old_and_the_new_row() {
    use CatalogVerb::{Delete, Get, Set};
    let server = with_tokens().await;
    let op = |verb, row| TxnOp::Catalog(verb, Box::new(row));
    let on_service = |verb, id, name| op(verb, CatalogRow::Service("n".into(), service(id, name)));
    let on_check = |verb, id, service| op(verb, CatalogRow::Check(check(id, service)));
    let key = KvOp { verb: KvVerb::CheckNotExists, key: "k".into(), value: "".into(), flags: 0 };
    for (ops, allowed) in [
        (vec![TxnOp::Kv(key)], ""),
        (vec![op(Set, CatalogRow::Node(node()))], "node"),
        (vec![op(Delete, CatalogRow::Node(node()))], "node"),
        (vec![on_service(Set, "web", "web")], "web"),
        (vec![on_service(Set, "WEB", "db")], ""),
        (vec![on_service(Delete, "web", "db")], "web"),
        (vec![on_service(Delete, "absent", "db")], "node"),
        (vec![on_check(Set, "disk", "")], "node"),
        (vec![on_check(Set, "disk", "web")], ""),
        (vec![on_check(Delete, "c", "")], "web"),
        (vec![on_service(Get, "web", "db"), on_check(Set, "e", "web")], "web"),
        (vec![on_service(Set, "db", "db"), on_check(Set, "f", "db")], "db"),
    ] {
        for token in ["node", "web", "db"] {
            let result = server.write(token, Command::CatalogTxn(ops.clone())).await;
            let Ok(CommandResponse::CatalogTxn(outcome)) = result else { panic!("{result:?}") };
            assert_eq!(outcome.errors.is_empty(), token == allowed, "{token}: {ops:?}");
            server.write("root", register(|_| {})).await.unwrap();
        }
    }
    let ops = vec![
        op(Get, CatalogRow::Node(node())),
        on_service(Get, "web", ""),
        on_check(Get, "disk", ""),
    ];
    for (token, visible) in [("root", 3), ("node", 2), ("web", 1), ("db", 0), ("", 0)] {
        let outcome = server.read(token, CatalogTxnRead { ops: ops.clone() }).await.unwrap();
        assert_eq!(outcome.results.len(), visible, "{token}");
        let as_write = server.write(token, Command::CatalogTxn(ops.clone())).await;
        let Ok(CommandResponse::CatalogTxn(as_write)) = as_write else { panic!("{as_write:?}") };
        assert_eq!(as_write.errors.len(), 3 - visible, "{token}");
    }
}
