//! Unenforced policies in two datacenters, and with older members.

use model::{
    AclObjects, DeregisterTarget, Deregistration, Grant, Node, Operation, OperationResponse,
    PolicyGet, PolicyList, ReadRequest, Registration, Service,
};
use protocol::FeatureLevel;
use rpc::{Hop, OperateOptions, Request, Response, RestoreOptions, SaveOptions};
use tokio::time::sleep;

use super::*;
use crate::federation::{Federation, server_address};
use crate::members::advertise_level;
use crate::servers::address;
use crate::setup::set;

const REPLICATED: Duration = Duration::from_secs(12);

fn unenforced(rules: &str) -> AclPolicy {
    AclPolicy { enforce: Some(false), ..policy("p", rules) }
}

fn trial() -> AclPolicy {
    unenforced(r#"key_prefix "a" { policy = "write" } key "ab" { policy = "deny" }"#)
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
async fn a_replica_enforces_the_policy_until_its_servers_are_upgraded() {
    let log = testkit::Log::begin("rpc::denials");
    let (env, primary) = federate(&[1, 3]).await;
    let secondary = Caller(env.cluster(env.dc(2).leader().await), "root".into());
    let follower = env.dc(2).follower().await;
    advertise_level(env.dc(2), follower, Some("3")).await;
    let written = primary.policy(trial()).await;
    let global = primary.token(create(linking(&["p"]), None)).await;
    sleep(REPLICATED).await;
    let local =
        secondary.token(create(TokenDetails { is_local: true, ..linking(&["p"]) }, None)).await;
    assert!(!secondary.with(&local).may_write("ab").await);

    advertise_level(env.dc(2), follower, Some("4")).await;
    sleep(REPLICATED).await;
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
async fn nothing_new_is_written_or_restored_while_a_server_is_older() {
    let (_server, source) = start(settings()).await;
    source.policy(trial()).await;
    let (env, root) = federate(&[3]).await;
    advertise_level(env.dc(1), env.dc(1).follower().await, Some("3")).await;
    let refusal = "unenforced policies need all servers";
    root.is_refused(AclOp::PolicyCreate(trial()), refusal).await;
    assert_eq!(root.policy(AclPolicy { enforce: Some(true), ..trial() }).await.enforce, None);
    let saved = source.0.save(SaveOptions { token: "root".into(), ..SaveOptions::default() }).await;
    let options = RestoreOptions { token: "root".into(), ..RestoreOptions::default() };
    let error = root.0.restore(options, saved.unwrap().archive).await.unwrap_err();
    assert!(error.to_string().contains(refusal), "{error}");
}

#[tokio::test(start_paused = true)]
async fn older_members_get_the_same_permissions_and_nothing_new() {
    let (env, root) = federate(&[1]).await;
    let written = root.policy(trial()).await;
    let token = root.token(create(linking(&["p"]), None)).await.secret.0;
    let (client, server) = (env.rpc_network.client(address(10)), server_address(11));
    for (level, is_new) in [(FeatureLevel::Three, false), (FeatureLevel::Four, true)] {
        let call = |request| client.call_from(level, &server, Hop::First, request);
        let reads: [ReadRequest; 3] =
            [PolicyGet(AclLink::by_name("p")).into(), PolicyList.into(), AclObjects.into()];
        for read in reads {
            let options = ReadOptions { token: "root".into(), ..ReadOptions::default() };
            let response = call(Request::Read(read, options)).await.unwrap();
            assert_eq!(format!("{response:?}").contains("enforce: Some"), is_new);
        }
        for (lookup, is_partly_enforced) in
            [(Operation::ResolveToken, false), (Operation::ResolveRules("".into()), is_new)]
        {
            let options = OperateOptions { token: token.clone(), ..OperateOptions::default() };
            let response = call(Request::Operate(lookup, options)).await.unwrap();
            let Response::Operate(OperationResponse::Policy(resolved)) = response else {
                panic!("no grant")
            };
            assert_eq!(matches!(resolved.grant, Grant::PartlyEnforced(_)), is_partly_enforced);
            let permissions = resolved.grant.permissions(true).unwrap();
            assert_eq!(
                [b"ab", b"bb"].map(|key| permissions.allows(Resource::Key, key, Access::Write)),
                [true, false]
            );
        }
        let update = Box::new(AclOp::PolicyUpdate(AclPolicy { enforce: None, ..written.clone() }));
        let options = WriteOptions { token: "root".into(), ..WriteOptions::default() };
        assert_eq!(call(Request::Write(Command::Acl(update), options)).await.is_ok(), is_new);
    }
}

#[tokio::test(start_paused = true)]
async fn a_management_token_keeps_everything_and_only_real_denials_are_reported() {
    let log = testkit::Log::begin("rpc::denials");
    let (_server, root) = start(settings()).await;
    root.policy(unenforced(r#"node "n" { policy = "read" }"#)).await;
    let caller = root.with(&root.token(create(linking(&["p", "global-management"]), None)).await);
    let grant = root.0.resolve_token(caller.1.clone()).await.unwrap().grant;
    assert!(grant.permissions(true).unwrap().allows_everything());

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

#[tokio::test(start_paused = true)]
async fn an_older_agent_cannot_update_the_policy_from_a_datacenter_without_a_replica() {
    let env = Box::pin(Federation::start_with(&[1, 1], |config| config.acl = settings())).await;
    let root = Caller(env.cluster(env.dc(1).leader().await), "root".into());
    let unenforced = root.policy(trial()).await;
    let enforced = root.policy(policy("q", WRITE_A)).await;
    let (client, server) = (env.rpc_network.client(address(20)), server_address(21));
    for datacenter in ["", "dc1"] {
        let update = |policy: &AclPolicy, token: &str| {
            let op = Box::new(AclOp::PolicyUpdate(AclPolicy { enforce: None, ..policy.clone() }));
            let options = WriteOptions {
                token: token.into(),
                datacenter: datacenter.into(),
                ..WriteOptions::default()
            };
            let request = Request::Write(Command::Acl(op), options);
            client.call_from(FeatureLevel::Three, &server, Hop::First, request)
        };
        update(&enforced, "root").await.unwrap();
        for (token, expected) in [("root", "release 0.3.0"), ("", "management token")] {
            let error = update(&unenforced, token).await.unwrap_err();
            assert!(format!("{error:?}").contains(expected), "{error:?}");
        }
    }
}
