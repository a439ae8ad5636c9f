//! Unenforced policies in two datacenters.

use model::{
    DeregisterTarget, Deregistration, Grant, Node, Operation, OperationResponse, Registration,
    Service,
};
use rpc::{Hop, OperateOptions, Request, Response, RpcClient as _};
use tokio::time::sleep;

use super::*;
use crate::federation::{Federation, server_address};
use crate::servers::address;
use crate::setup::set;

const REPLICATED: Duration = Duration::from_secs(12);

fn unenforced(rules: &str) -> AclPolicy {
    AclPolicy { enforce: Some(false), ..policy("p", rules) }
}

fn trial() -> AclPolicy {
    unenforced(r#"key "ab" { policy = "deny" }"#)
}

fn grant() -> AclPolicy {
    policy("grant", r#"key_prefix "a" { policy = "write" }"#)
}

async fn federate(sizes: &[u64]) -> (Federation, Caller) {
    let env = Box::pin(Federation::start_with(sizes, |config| {
        config.acl = Acl { replication_token: "root".to_owned(), ..settings() };
    }))
    .await;
    let root = Caller(env.cluster(env.dc(1).leader().await), "root".into());
    (env, root)
}

#[tokio::test(start_paused = true)]
async fn a_replica_follows_whether_the_policy_is_enforced() {
    let log = testkit::Log::begin("rpc::denials");
    let (env, primary) = federate(&[1, 3]).await;
    let secondary = Caller(env.cluster(env.dc(2).leader().await), "root".into());
    primary.policy(grant()).await;
    let written = primary.policy(trial()).await;
    let global = primary.token(create(linking(&["p", "grant"]), None)).await;
    sleep(REPLICATED).await;
    let local = secondary
        .token(create(TokenDetails { is_local: true, ..linking(&["p", "grant"]) }, None))
        .await;
    for token in [&global, &local] {
        secondary.with(token).write(set("ab", "")).await.unwrap();
        assert_eq!(log.count(&token.details.accessor.to_string()), 1);
    }
    secondary.apply(AclOp::PolicyUpdate(AclPolicy { enforce: Some(true), ..written })).await;
    sleep(MINUTE).await;
    for token in [&global, &local] {
        assert!(!secondary.with(token).may_write("ab").await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lookup_of_prefixes_gets_the_same_permissions() {
    let (env, root) = federate(&[1]).await;
    root.policy(grant()).await;
    root.policy(trial()).await;
    let token = root.token(create(linking(&["p", "grant"]), None)).await.secret.0;
    let (client, server) = (env.rpc_network.client(address(10)), server_address(11));
    for (lookup, is_partly_enforced) in
        [(Operation::ResolveToken, false), (Operation::ResolveRules("".into()), true)]
    {
        let options = OperateOptions { token: token.clone(), ..OperateOptions::default() };
        let response = client.call(&server, Hop::First, Request::Operate(lookup, options)).await;
        let Ok(Response::Operate(OperationResponse::Policy(resolved))) = response else {
            panic!("no grant")
        };
        assert_eq!(matches!(resolved.grant, Grant::PartlyEnforced(_)), is_partly_enforced);
        let permissions = resolved.grant.permissions(true).unwrap();
        assert_eq!(
            [b"ab", b"bb"].map(|key| permissions.allows(Resource::Key, key, Access::Write)),
            [true, false]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_management_token_keeps_everything_and_only_real_denials_are_reported() {
    let log = testkit::Log::begin("rpc::denials");
    let (_server, root) = start(settings()).await;
    root.policy(unenforced(r#"node "n" { policy = "read" }"#)).await;
    let caller = root.with(&root.token(create(linking(&["p", "global-management"]), None)).await);
    let grant = root.0.resolve_token(caller.1.clone()).await.unwrap().grant;
    assert!(grant.permissions(true).unwrap().as_partly_enforced().unwrap().is_unlimited);

    let node = Node { name: "n".into(), address: "10.0.0.1".into(), ..Node::default() };
    let service = Some(Service { name: "web".into(), ..Service::default() });
    root.write(Command::Register(Box::new(Registration {
        node,
        service,
        checks: Vec::new(),
        ..Default::default()
    })))
    .await
    .unwrap();
    // Write access to the service suffices to deregister it.
    for (target, lines) in
        [(DeregisterTarget::Service("web".into()), 0), (DeregisterTarget::Node, 1)]
    {
        caller
            .write(Command::Deregister(Deregistration { node: "n".into(), target }))
            .await
            .unwrap();
        assert_eq!(log.lines().len(), lines);
    }
}
