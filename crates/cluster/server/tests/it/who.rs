//! Who loads the servers, and who is denied: samples and the log.

use std::time::Duration;

use consensus::NodeId;
use futures::future::{join, join3};
use model::operation::top::{self, Caller, Load, Sample, Subject};
use model::{
    AclToken, Command, DefaultPolicy, Error, KvGet, KvOp, KvVerb, Lane, TokenId, TokenSelf,
    TxnRead, Uuid, operation,
};
use rpc::{
    Consistency, OperateOptions, ReadOptions, RestoreOptions, SaveOptions, Source, WriteOptions,
    with_source,
};
use server::{Acl, BootstrapMode, Config};
use tokio::time::sleep;

use crate::servers::{TestServers, server_config};
use crate::setup::{set, stream};

const SHOP: &str = "secret-of-shop";
const MACHINE: Source =
    Source::Address(std::net::IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 7)));

fn reading(token: &str, consistency: Consistency) -> ReadOptions {
    ReadOptions { token: token.into(), consistency, ..ReadOptions::default() }
}

fn writing(token: &str) -> WriteOptions {
    WriteOptions { token: token.into(), ..WriteOptions::default() }
}

fn op(verb: KvVerb, key: &str) -> KvOp {
    KvOp { verb, key: key.into(), value: "v".repeat(50_000).as_str().into(), flags: 0 }
}

/// Starts three servers with tokens, and returns the accessor of [`SHOP`].
async fn start() -> (TestServers, Uuid) {
    let mut env = TestServers::pool(1);
    for id in 1..=3 {
        let acl = Acl {
            datacenter: "dc1".to_owned(),
            master_token: "root".to_owned(),
            default_policy: DefaultPolicy::Deny,
            enforce_version_8: true,
            ..Acl::default()
        };
        let config = Config { acl, ..server_config(id) };
        Box::pin(env.run_with_config(config, id, BootstrapMode::Expect(3))).await;
        env.join(id).await;
    }
    env.voters(3).await;
    for (id, rules) in [
        (SHOP, r#"key "shop/" { policy = "write" }"#),
        ("operator", "operator = \"read\"\nkey \"shop/\" { policy = \"read\" }"),
    ] {
        let (name, rules) = ("the shop".into(), rules.into());
        let token = AclToken { id: id.into(), name, rules, ..AclToken::default() };
        env.cluster(1).write(Command::AclSet(Box::new(token)), writing("root")).await.unwrap();
    }
    sleep(Duration::from_secs(1)).await;
    let own = TokenSelf(TokenId(SHOP.into()));
    let own = env.cluster(1).read(own, reading(SHOP, Consistency::Default)).await.unwrap();
    let accessor = own.response.unwrap().0.details.accessor;
    (env, accessor)
}

async fn sample(
    env: &TestServers,
    via: NodeId,
    token: &str,
    seconds: u64,
) -> Result<Sample, Error> {
    let request = top::Request { duration: Duration::from_secs(seconds), is_part: false };
    let options = OperateOptions { token: token.into(), ..OperateOptions::default() };
    Ok(*env.cluster(via).operate(operation::Top(request), options).await?)
}

fn load<K: PartialEq>(table: &top::Table<K>, key: &K) -> Load {
    table.rows.iter().find(|row| row.0 == *key).map(|row| row.1).unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn each_request_counts_once_for_its_token_machine_and_endpoint() {
    let (env, accessor) = start().await;
    let (leader, follower) = (env.leader().await, env.follower().await);
    let cluster = env.cluster(follower);
    let requests = with_source(MACHINE, async {
        sleep(Duration::from_millis(500)).await;
        for verb in [KvVerb::Set, KvVerb::Cas(u64::MAX)] {
            let key = if verb == KvVerb::Set { "shop/a/1" } else { "shop/not-applied" };
            cluster.write(Command::Kv(op(verb, key)), writing(SHOP)).await.unwrap();
        }
        cluster.write(set("payroll/k", "v"), writing(SHOP)).await.unwrap_err();
        let get = || KvGet { key: "shop/a/1".into() };
        for consistency in [Consistency::Default, Consistency::Stale] {
            cluster.read(get(), reading(SHOP, consistency)).await.unwrap();
        }
        // A client agent's call to a server that it takes for the leader, and then to the leader.
        for id in [follower, leader] {
            let request = rpc::Request::Read(get().into(), reading("guess", Consistency::Default));
            env.servers[&id].serve().handle(rpc::Hop::Direct, request).await.unwrap_err();
        }
        cluster.write(Command::LimitsSet(vec![(Lane::Keys, 1)]), writing("root")).await.unwrap();
        let many =
            || Command::Txn(vec![KvOp { value: "".into(), ..op(KvVerb::Delete, "shop/x") }; 9]);
        cluster.write(many(), writing(SHOP)).await.unwrap();
        cluster.write(many(), writing(SHOP)).await.unwrap_err();
        // It outlasts the sample.
        let wait = Duration::from_secs(5);
        let blocking = ReadOptions { index: u64::MAX, wait, ..reading(SHOP, Consistency::Default) };
        cluster.read(get(), blocking).await.unwrap();
    });
    let samples = (sample(&env, leader, "root", 3), sample(&env, follower, "operator", 3));
    let (of_root, of_operator, ()) = Box::pin(join3(samples.0, samples.1, requests)).await;

    let payroll = Subject::Folder("payroll/".into());
    for (sample, description, denied_subject) in
        [(of_root, Some("the shop".into()), payroll), (of_operator, None, Subject::Hidden)]
    {
        let sample = sample.unwrap();
        assert!(sample.servers.len() == 3 && sample.servers.iter().all(|one| one.error.is_none()));
        let shop = load(&sample.tokens, &Caller::Token(accessor));
        assert_eq!((shop.requests, shop.denied, shop.refused), (8, 1, 1));
        assert!((50_000..70_000).contains(&shop.growth_bytes) && !shop.cpu.is_zero(), "{shop:?}");
        assert_eq!(load(&sample.tokens, &Caller::Unknown).denied, 1);
        assert_eq!(sample.descriptions.get(&accessor), description.as_ref());
        let machine = load(&sample.machines, &MACHINE.to_string());
        assert_eq!((machine.requests, machine.growth_bytes), (10, shop.growth_bytes));
        let requests = |request: &str, subject| {
            load(&sample.endpoints, &top::Endpoint { request: request.to_owned(), subject })
                .requests
        };
        assert_eq!(requests("KvPut", Subject::Folder("shop/".into())), 2);
        assert_eq!(requests("KvGet", Subject::Folder("shop/".into())), 4);
        assert_eq!(requests("KvPut", denied_subject), 1);
        assert!(!format!("{sample:?}").contains(SHOP));
    }
    let denial = sample(&env, leader, SHOP, 1).await.unwrap_err();
    assert_eq!(denial.to_string(), "Permission denied: requires read on the operator");
    std::assert_matches!(sample(&env, leader, "root", 31).await, Err(Error::Invalid(_)));
}

#[tokio::test(start_paused = true)]
async fn a_sample_needs_no_leader_and_names_the_servers_that_it_lacks() {
    let (mut env, accessor) = start().await;
    env.kill(2).await;
    env.isolate(3);
    sleep(Duration::from_secs(10)).await;
    let read = async {
        sleep(Duration::from_millis(500)).await;
        let get = KvGet { key: "shop/k".into() };
        env.cluster(1).read(get, reading(SHOP, Consistency::Stale)).await.unwrap();
    };
    let sample = Box::pin(join(sample(&env, 1, "operator", 1), read)).await.0.unwrap();
    let servers = sample.servers.iter().map(|server| (&*server.name, server.error.is_some()));
    assert_eq!(
        Vec::from_iter(servers),
        [("server-1", false), ("server-2", true), ("server-3", true)]
    );
    assert_eq!(load(&sample.tokens, &Caller::Token(accessor)).requests, 1);
}

#[tokio::test(start_paused = true)]
async fn each_denial_is_logged_once_with_its_accessor_and_machine() {
    let (env, accessor) = start().await;
    let cluster = env.cluster(env.follower().await);
    let log = testkit::Log::begin("rpc::refusals");
    let from = |last: u8| Source::Address([192, 0, 2, last].into());
    let expect = |last: u8, request: &str, reason: &str| {
        let line = format!(
            "{request} was refused to accessor {accessor} from 192.0.2.{last}: Permission denied: {reason}"
        );
        assert_eq!(log.count(&line), 1, "{line} in {:#?}", log.lines());
    };
    let get = || KvGet { key: "payroll/k".into() };
    for (last, consistency) in [(1, Consistency::Default), (2, Consistency::Stale)] {
        with_source(from(last), cluster.read(get(), reading(SHOP, consistency))).await.unwrap_err();
        expect(last, "KvGet", r#"requires read on key "payroll/k""#);
    }
    let writes = Command::Txn(vec![op(KvVerb::Set, "shop/k"), op(KvVerb::Set, "payroll/k")]);
    with_source(from(3), cluster.write(writes, writing(SHOP))).await.unwrap();
    expect(3, "Txn", r#"requires write on key "payroll/k""#);
    let reads = TxnRead { ops: vec![op(KvVerb::CheckIndex(1), "payroll/k")] };
    with_source(from(3), cluster.read(reads, reading(SHOP, Consistency::Default))).await.unwrap();
    expect(3, "TxnRead", r#"requires read on key "payroll/k""#);
    let deletion = Command::AclDelete(TokenId("operator".into()));
    with_source(from(4), cluster.write(deletion, writing(SHOP))).await.unwrap_err();
    expect(4, "AclDelete", "requires a management token");
    let options = OperateOptions { token: SHOP.into(), ..OperateOptions::default() };
    with_source(from(5), cluster.operate(operation::Limits, options)).await.unwrap_err();
    expect(5, "Limits", "requires read on the operator");
    let options = SaveOptions { token: SHOP.into(), stale: true, ..SaveOptions::default() };
    with_source(from(6), cluster.save(options)).await.unwrap_err();
    expect(6, "Save", "requires a management token");
    let options =
        RestoreOptions { token: SHOP.into(), source: Some(from(7)), ..RestoreOptions::default() };
    cluster.restore(options, stream(Vec::new())).await.unwrap_err();
    expect(7, "Restore", "requires a management token");

    let guess = cluster.read(get(), reading("secret-guess", Consistency::Default));
    with_source(from(8), guess).await.unwrap_err();
    let line = "KvGet was refused to an unidentified token from 192.0.2.8: ACL not found";
    assert_eq!((log.count(line), log.lines().len(), log.count("secret-")), (1, 9, 0));
}
