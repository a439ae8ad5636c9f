//! Cached answers and down policies.

use model::{DownPolicy, NodeLookup, operation};

use super::*;

#[tokio::test(start_paused = true)]
async fn answers_are_kept_for_the_ttl_of_the_source_and_refreshed_in_the_background() {
    let env = start([1, 1], settings()).await;
    assert!(!may_write(&env, "cached", "elsewhere").await, "the default policy is that of dc1");
    assert_eq!(write(&env, "unknown", "app").await, Err(Error::AclNotFound));
    set_token(&env, token("cached", "read")).await;
    sleep(TTL / 2).await;
    assert!(may_write(&env, "cached", "app").await);
    let resolved = operate(&env, 21, "cached", operation::ResolveToken).await.unwrap();
    assert!(resolved.ttl <= TTL / 2, "agents get only the rest of the TTL: {resolved:?}");
    for pause in [TTL, 30 * SECOND + TTL] {
        sleep(pause).await;
        read_at_once(&env, "cached").await.unwrap();
        assert!(!may_write(&env, "cached", "app").await);
    }
}

#[tokio::test(start_paused = true)]
async fn down_policies_decide_without_waiting() {
    let requests = [
        ("cached", "app"),
        ("cached", "x"),
        ("other", "app"),
        ("other", "x"),
        ("", "x"),
        ("unknown", "app"),
    ];
    for (down_policy, replication_token, expected) in [
        (DownPolicy::Allow, "", [true; 6]),
        (DownPolicy::Deny, "root", [false; 6]),
        (DownPolicy::ExtendCache, "", [true, false, false, false, false, false]),
        (DownPolicy::ExtendCache, "root", [true, false, true, false, false, false]),
    ] {
        let replication_token = replication_token.to_owned();
        let env = start([1, 1], Acl { down_policy, replication_token, ..settings() }).await;
        sleep(3 * SECOND).await;
        env.cut(1, 2);
        sleep(2 * SECOND).await;
        read_at_once(&env, "cached").await.unwrap();
        sleep(TTL).await;
        assert_eq!(read_at_once(&env, "other").await.is_ok(), expected[2], "{down_policy:?}");
        for ((token, key), expected) in requests.into_iter().zip(expected) {
            assert_eq!(
                may_write(&env, token, key).await,
                expected,
                "{down_policy:?} {token} {key}"
            );
        }
        delete_token(&env, "cached").await;
        env.heal();
        sleep(5 * SECOND).await;
        assert_eq!(write(&env, "cached", "app").await, Err(Error::AclNotFound));
        assert!(may_write(&env, "other", "app").await);
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_named_and_revives_no_revoked_token() {
    const CAUSE: &str = r#"ACL datacenter "dc1" cannot be reached ("#;
    let log = testkit::Log::begin("server::access::remote");
    let env = start([1, 1], server::Acl { enforce_version_8: false, ..settings() }).await;
    delete_token(&env, "cached").await;
    sleep(TTL + SECOND).await;
    env.cut(1, 2);
    for result in [
        write(&env, "cached", "app").await,
        read_at_once(&env, "cached").await,
        operate(&env, 21, "cached", operation::ResolveToken).await.map(drop),
        operate(&env, 21, "root", operation::AclReplicationAcceptLoss).await.map(drop),
    ] {
        let error = result.unwrap_err().to_string();
        assert!(error.starts_with(&format!("Permission denied: {CAUSE}")), "{error}");
    }
    assert_eq!((log.count(CAUSE), log.count("cached")), (1, 0), "{:?}", log.lines());
    let lookup = NodeLookup { node: "server-21".into() };
    let node = env.cluster(21).read(lookup, ReadOptions::default()).await.unwrap();
    assert!(node.response.is_some(), "nodes need no permission before version 8");
}

#[tokio::test(start_paused = true)]
async fn a_source_without_a_leader_confirms_no_token() {
    let mut env = start([2, 1], settings()).await;
    env.kill(env.dc(1).leader().await).await;
    let error = write(&env, "other", "app").await.unwrap_err().to_string();
    assert!(error.contains("(No cluster leader)"), "{error}");
    read_at_once(&env, "other").await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_source_that_does_not_manage_tokens_opens_nothing() {
    for setting in ["", "dc2"] {
        let env = Federation::start_with(&[1, 1], move |config| {
            config.acl.datacenter =
                if config.datacenter == "dc1" { setting } else { "dc1" }.to_owned();
        })
        .await;
        let error = write(&env, "any", "app").await.unwrap_err().to_string();
        assert!(error.contains("dc1 does not manage tokens"), "{error}");
    }
}
