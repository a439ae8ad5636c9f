//! Policies and local tokens in two datacenters, and with older servers.

use model::{
    AclRole, AclToken, DeregisterTarget, Deregistration, Node, PolicyGet, Registration, Service,
    TokenList,
};
use tokio::time::sleep;

use super::*;
use crate::federation::Federation;

const REPLICATED: Duration = Duration::from_secs(4);

async fn federate(configure: fn(&mut server::Config)) -> (Federation, Caller, Caller) {
    let env = Box::pin(Federation::start_with(&[1, 1], configure)).await;
    let [primary, secondary] = [11, 21].map(|id| Caller(env.cluster(id), "root".into()));
    (env, primary, secondary)
}

fn local() -> AclOp {
    create(TokenDetails { is_local: true, ..linking(&["p"]) }, None)
}

#[tokio::test(start_paused = true)]
async fn scopes_and_expiry_apply_without_a_replica() {
    let (env, primary, secondary) = federate(|config| config.acl = settings()).await;
    secondary.policy(AclPolicy { datacenters: vec!["dc2".into()], ..policy("p", WRITE_A) }).await;
    assert!(secondary.read(PolicyGet(AclLink::by_name("p"))).await.unwrap().is_some());
    secondary.is_refused(local(), "Local tokens are disabled").await;
    let token = secondary.token(create(linking(&["p"]), Some(2 * MINUTE))).await;
    assert!(!primary.with(&token).may_write("a").await);
    assert!(secondary.with(&token).may_write("a").await);
    env.cut(1, 2);
    for expected in [true, false] {
        sleep(MINUTE).await;
        assert_eq!(secondary.with(&token).may_write("a").await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn global_objects_are_replicated_and_local_tokens_stay() {
    let (env, primary, secondary) = federate(|config| {
        config.acl = Acl { replication_token: "root".to_owned(), ..settings() };
    })
    .await;
    let shared = primary.policy(policy("p", WRITE_A)).await;
    let privileges = linking(&["p"]).privileges;
    primary
        .apply(AclOp::RoleCreate(AclRole { name: "r".into(), privileges, ..AclRole::default() }))
        .await;
    let mut details = linking(&[]);
    details.privileges.roles.push(AclLink::by_name("r"));
    let (global, first) =
        (primary.token(create(details, None)).await, primary.token(local()).await);
    sleep(REPLICATED).await;
    let second = secondary.token(local()).await;
    let mut shared_accessors = Vec::new();
    for (home, away, token) in [(&primary, &secondary, &first), (&secondary, &primary, &second)] {
        assert!(home.with(token).may_write("a").await && !away.with(token).may_write("a").await);
        let listed = home.read(TokenList).await.unwrap();
        let mut accessors: Vec<_> = listed.iter().map(|it| it.details.accessor).collect();
        accessors.retain(|accessor| *accessor != token.details.accessor);
        accessors.sort();
        shared_accessors.push(accessors);
    }
    assert_eq!(shared_accessors[0], shared_accessors[1]);

    let rules = r#"key "b" { policy = "write" }"#.into();
    primary.apply(AclOp::PolicyUpdate(AclPolicy { rules, ..shared })).await;
    sleep(REPLICATED).await;
    env.cut(1, 2);
    sleep(MINUTE).await;
    let during_outage = secondary.token(local()).await;
    for caller in [&global, &second, &during_outage].map(|token| secondary.with(token)) {
        assert!(caller.may_write("b").await && !caller.may_write("a").await);
    }
    secondary.apply(AclOp::TokenDelete(second.details.accessor)).await;
    assert!(!secondary.with(&second).may_write("b").await);
}

#[tokio::test(start_paused = true)]
async fn datacenters_that_name_each_other_do_not_forward_in_circles() {
    let (_env, caller, _) = federate(|config| {
        config.acl.datacenter = if config.datacenter == "dc1" { "dc2" } else { "dc1" }.to_owned();
    })
    .await;
    caller.is_refused(create(linking(&[]), None), "dc2 does not manage tokens").await;
}

#[tokio::test(start_paused = true)]
async fn a_legacy_token_is_listed_and_deleted_by_its_accessor() {
    let env = Box::pin(Federation::start_with(&[3], |config| config.acl = settings())).await;
    let root = Caller(env.cluster(env.dc(1).leader().await), "root".into());
    root.write(Command::AclSet(Box::<AclToken>::default())).await.unwrap();
    let mut tokens = root.read(TokenList).await.unwrap();
    root.apply(AclOp::TokenDelete(tokens.pop().unwrap().details.accessor)).await;
    assert_eq!(root.read(TokenList).await.unwrap(), tokens);
}

#[tokio::test(start_paused = true)]
async fn a_policy_for_a_node_allows_deregistering_its_services() {
    let (_env, primary, secondary) = federate(|config| config.acl = settings()).await;
    primary.policy(policy("p", r#"node_prefix "own" { policy = "write" }"#)).await;
    let token = primary.token(create(linking(&["p"]), None)).await;
    for (root, name) in [(&primary, "own"), (&secondary, "own"), (&primary, "other")] {
        let node = Node { name: name.into(), address: "10.0.0.1".into(), ..Node::default() };
        let service = Some(Service { name: "web".into(), ..Service::default() });
        let registration = Registration { node, service, checks: Vec::new(), ..Default::default() };
        root.write(Command::Register(Box::new(registration))).await.unwrap();
        let target = DeregisterTarget::Service("web".into());
        let command = Command::Deregister(Deregistration { node: name.into(), target });
        assert_eq!(root.with(&token).write(command).await.is_ok(), name == "own");
    }
}
