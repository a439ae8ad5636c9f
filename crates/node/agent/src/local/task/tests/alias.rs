//! Alias checks.

use model::{Check, NodeServices, ReadResponse};
use testkit::{FakeCluster, FakeResponse, ReceivedRequest};

use super::*;
use crate::definition::Alias;

fn alias(id: &str, owner: &str, node: &str, service: &str) -> CheckDefinition {
    let kind = Some(CheckKind::Alias(Alias { node: node.into(), service: service.into() }));
    CheckDefinition { kind, service_id: owner.into(), success_before_passing: 99, ..ttl(id) }
}

#[tokio::test(start_paused = true)]
async fn local_aliases_follow_their_target_even_in_a_cycle() {
    let agent = Agent::start(&MockServers::default(), config()).await;
    let expect = async |status: &str, output: &str| {
        sleep(2 * SECOND).await;
        for id in ["a-to-b", "b-to-a", "node-to-a"] {
            let Some(check) = agent.local.checks().remove(id.as_bytes()) else { continue };
            assert_eq!((&check.status, &check.output), (&status.into(), &output.into()), "{id}");
        }
    };
    let set = |id: &str, status| agent.local.update_ttl(id.into(), status, "secret".into());
    for (id, target) in [("a", "b"), ("b", "a")] {
        agent.register(id, 80).await.unwrap();
        let check = alias(&format!("{id}-to-{target}"), id, "", target);
        agent.local.register_check(check).await.unwrap();
        set(&format!("service:{id}"), Status::Passing).await.unwrap();
    }
    agent.local.register_check(alias("node-to-a", "", "N1", "A")).await.unwrap();
    expect("passing", "All checks passing.").await;
    set("service:b", Status::Warning).await.unwrap();
    expect("warning", r#"Aliased check "Service 'web' check" failing: warning"#).await;
    agent.local.register_check(ttl("disk")).await.unwrap();
    expect("critical", r#"Aliased check "disk" failing: critical"#).await;
    set("service:b", Status::Passing).await.unwrap();
    set("disk", Status::Passing).await.unwrap();
    expect("passing", "All checks passing.").await;
    agent.local.deregister_service("b".into()).await.unwrap();
    assert_eq!(agent.local.counts().checks, 4);
    expect("critical", "Service b could not be found").await;
}

/// Queues the responses about a node with this service and these checks, each with its service id.
fn push_node(fake: &FakeCluster, service_id: Option<&str>, checks: &[(&str, &str)]) {
    let checks = checks.iter().map(|&(id, status)| {
        Arc::new(Check { service_id: id.into(), status: status.into(), ..Check::default() })
    });
    let node = service_id.map(|id| NodeServices {
        node: Arc::default(),
        services: vec![Arc::new(service(id, 80).service)],
    });
    for response in [ReadResponse::HealthNode(checks.collect()), ReadResponse::CatalogNode(node)] {
        fake.push_response(FakeResponse::Read(response, rpc::Meta { index: 7, ..<_>::default() }));
    }
}

#[tokio::test(start_paused = true)]
async fn remote_aliases_query_the_catalog_with_their_token() {
    let (fake, shared) = (FakeCluster::new(), LocalState::new(config()).0.shared);
    let definition = CheckDefinition { token: "own".into(), ..alias("c", "", "n2", "db") };
    shared.state.write().register_check(definition, Instant::now()).unwrap();
    let fail = || fake.push_response(FakeResponse::Error(Error::NoServers));
    push_node(&fake, Some("db"), &[("db", "passing"), ("other", "critical")]);
    fail();
    push_node(&fake, Some("db"), &[("", "warning"), ("db", "passing")]);
    push_node(&fake, Some("db"), &[]);
    push_node(&fake, Some("other"), &[("", "passing")]);
    push_node(&fake, None, &[]);
    fail();
    fail();
    let (reports, mut received) = mpsc::channel(1);
    let (alias, cluster) = (Alias { node: "n2".into(), service: "db".into() }, fake.cluster());
    let check = AliasCheck { id: "c".into(), generation: 1, alias, shared, cluster, reports };
    let _runner = Runner::spawn(check.run());
    for (status, output) in [
        (Status::Passing, "All checks passing."),
        (Status::Warning, "Aliased check"),
        (Status::Passing, "No checks found."),
        (Status::Critical, "Service db on node n2 could not be found"),
        (Status::Critical, "Node n2 could not be found"),
        (Status::Critical, "Failure checking aliased node or service"),
    ] {
        let report = received.recv().await.unwrap();
        assert_eq!(report.status, status, "{report:?}");
        assert!(report.output.starts_with(output.as_bytes()), "{report:?}");
    }
    for (request, index) in fake.take_requests().into_iter().zip([0, 0, 7, 0, 0, 7]) {
        let ReceivedRequest::Read(_, options) = request else { panic!("an alias only reads") };
        assert_eq!((options.token, options.index), ("own".into(), index));
    }
}
