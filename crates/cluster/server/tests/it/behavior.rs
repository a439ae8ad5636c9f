//! Writes that change nothing, denied reads of keys, and queries for data that was never written.

use std::time::Duration;

use model::*;
use rpc::{Cluster, ReadOptions, WriteOptions};
use tokio::time::Instant;

use crate::servers::TestServers;
use crate::setup::{SingleServer, config, set};

async fn write(cluster: &Cluster, command: Command) -> CommandResponse {
    cluster.write(command, WriteOptions::default()).await.unwrap()
}

async fn index_of_key(cluster: &Cluster) -> Index {
    let found = cluster.read(KvGet { key: "k".into() }, ReadOptions::default()).await.unwrap();
    found.response.unwrap().modify_index()
}

fn op(verb: KvVerb, value: &str, flags: u64) -> KvOp {
    KvOp { verb, key: "k".into(), value: value.into(), flags }
}

fn register(port: i64) -> Command {
    let node = Node { name: "n".into(), address: "10.1.0.1".into(), ..Node::default() };
    let service = Some(Service { name: "web".into(), port, ..Service::default() });
    let checks = vec![Check { name: "c".into(), service_id: "web".into(), ..Check::default() }];
    Command::Register(Box::new(Registration { node, service, checks, ..Registration::default() }))
}

#[tokio::test(start_paused = true)]
async fn a_write_that_changes_nothing_keeps_the_index() {
    let server = SingleServer::start(config("one")).await;
    let cluster = &server.cluster;
    write(cluster, register(80)).await;
    let session = Session { node: "n".into(), ..Session::default() };
    let created = write(cluster, Command::SessionCreate(Box::new(session))).await;
    let CommandResponse::Id(id) = created else { panic!("{created:?}") };
    server.put("k", "a").await;
    let first = index_of_key(cluster).await;
    let kv = |verb, value, flags| Command::Kv(op(verb, value, flags));
    for (command, is_change) in [
        (kv(KvVerb::Set, "a", 0), false),
        (kv(KvVerb::Cas(first), "a", 0), false),
        (Command::Txn(vec![op(KvVerb::Set, "a", 0)]), false),
        (Command::CatalogTxn(vec![TxnOp::Kv(op(KvVerb::Set, "a", 0))]), false),
        (kv(KvVerb::Set, "a", 7), true),
        (kv(KvVerb::Lock(id.clone()), "a", 7), true),
        (kv(KvVerb::Lock(id.clone()), "a", 7), false),
        (kv(KvVerb::Unlock(id.clone()), "a", 7), true),
        // It resets the lock index.
        (kv(KvVerb::Set, "a", 7), true),
        (kv(KvVerb::Set, "b", 7), true),
    ] {
        let before = index_of_key(cluster).await;
        let response = write(cluster, command.clone()).await;
        assert_ne!(response, CommandResponse::Applied(false), "{command:?}");
        assert_eq!(index_of_key(cluster).await != before, is_change, "{command:?}");
    }
    let instances = || HealthService { service: "web".into(), tag: None, passing_only: false };
    for (port, is_change) in [(80, false), (81, true)] {
        let before = server.read(instances()).await.meta.index;
        write(cluster, register(port)).await;
        assert_eq!(server.read(instances()).await.meta.index != before, is_change, "{port}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_is_compared_with_the_entries_in_flight() {
    let env = TestServers::expecting(3).await;
    let cluster = env.cluster(env.leader().await);
    write(&cluster, set("k", "a")).await;
    tokio::join!(
        biased;
        write(&cluster, set("k", "b")),
        write(&cluster, set("k", "a")),
    );
    let found = cluster.read(KvGet { key: "k".into() }, ReadOptions::default()).await.unwrap();
    assert_eq!(found.response.unwrap().value(), b"a");
}

#[tokio::test(start_paused = true)]
async fn a_hidden_key_is_denied_whether_or_not_it_exists() {
    let env = crate::filtered::start(&[3, 1]).await;
    let root = WriteOptions { token: "root".into(), ..WriteOptions::default() };
    env.cluster(11).write(set("db", "x"), root).await.unwrap();
    for cluster in
        [env.cluster(env.dc(1).follower().await), env.client_agent(1), env.client_agent(2)]
    {
        let (token, datacenter) = ("app".into(), "dc1".into());
        let options = ReadOptions { token, datacenter, ..ReadOptions::default() };
        for (key, is_hidden) in [("db", true), ("none", true), ("/app/none", false)] {
            let result = cluster.read(KvGet { key: key.into() }, options.clone()).await;
            let expected = if is_hidden {
                Err(Error::PermissionDeniedBecause(format!("requires read on key {key:?}")))
            } else {
                Ok(None)
            };
            assert_eq!(result.map(|it| it.response).map_err(|it| it.kind().clone()), expected);
        }
        let ops = vec![KvOp { key: "app/none".into(), ..op(KvVerb::CheckNotExists, "", 0) }];
        let outcome = cluster.read(TxnRead { ops }, options).await.unwrap().response;
        assert_eq!(outcome.errors.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_query_waits_for_data_that_was_never_written() {
    let server = SingleServer::start(config("one")).await;
    let node = || CatalogNode { node: "n".into() };
    let (index, started) = (server.read(SessionList).await.meta.index, Instant::now());
    let wait = Duration::from_secs(60);
    assert_eq!((index, server.wait(SessionList, index, wait).await.meta.index), (1, 1));
    assert!(started.elapsed() >= wait);

    let (index, started) = (server.read(node()).await.meta.index, Instant::now());
    let later = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        write(&server.cluster, register(80)).await
    };
    let (found, _) = tokio::join!(server.wait(node(), index, wait), later);
    assert!(found.response.is_some() && started.elapsed() < Duration::from_millis(400));
}
