//! Reads without a quorum: from a server that has its data, and from one that has none.

use std::sync::Arc;
use std::time::Duration;

use model::{Error, Grant, KvGet, Operation};
use rpc::{
    Cluster, Consistency, ReadOptions, RemoteBackend, SaveOptions, ServerAddress, ServerList,
};
use server::BootstrapMode;
use tokio::time::sleep;

use crate::servers::{TestServers, address, peer, server_config};
use crate::setup::set;

fn probe() -> KvGet {
    KvGet { key: "probe".into() }
}

/// Returns a client agent that calls server 2 before server 1.
fn client(env: &TestServers) -> Cluster {
    let order = [2, 1].map(|id| ServerAddress {
        address: address(id),
        node: peer(id).name,
        datacenter: "dc1".into(),
    });
    let mut servers = ServerList::new(1);
    servers.set(order.to_vec());
    servers.set_order(&order);
    Cluster::new(RemoteBackend::new(Arc::new(env.rpc_network.client(address(9))), servers))
}

#[tokio::test(start_paused = true)]
async fn an_empty_server_answers_nothing_and_clients_try_another() {
    let mut env = TestServers::start(3).await;
    env.write(1, set("probe", "1")).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    env.kill(2).await;
    env.kill(3).await;
    env.wipe(2);
    env.run(2).await;
    sleep(Duration::from_secs(5)).await;

    assert_eq!(env.read(2, probe(), Consistency::Stale).await.unwrap_err(), Error::NoLeader);
    for operation in [Operation::AutopilotConfig, Operation::Limits] {
        assert_eq!(env.operate(2, operation.clone(), true).await, Err(Error::NoLeader));
        env.operate(1, operation, true).await.unwrap();
    }
    let save = || SaveOptions { stale: true, ..SaveOptions::default() };
    assert_eq!(env.cluster(2).save(save()).await.err(), Some(Error::NoLeader));

    let stale = ReadOptions { consistency: Consistency::Stale, ..ReadOptions::default() };
    assert!(client(&env).read(probe(), stale).await.unwrap().response.is_some());
    assert!(client(&env).save(save()).await.unwrap().meta.index > 0);
}

#[tokio::test(start_paused = true)]
async fn an_empty_server_does_not_call_a_token_unknown() {
    let mut env = TestServers::empty(1);
    for (id, mode) in [(1, BootstrapMode::Bootstrap), (2, BootstrapMode::Join)] {
        let mut config = server_config(id);
        config.acl.datacenter = "dc1".into();
        config.acl.master_token = "root".into();
        env.run_with_config(config, id, mode).await;
    }
    env.servers[&1].wait_for_leader(Duration::from_secs(30)).await.unwrap();
    assert_eq!(env.cluster(2).resolve_token("root".into()).await.unwrap_err(), Error::NoLeader);
    assert_eq!(client(&env).resolve_token("root".into()).await.unwrap().grant, Grant::Everything);
    assert_eq!(env.cluster(2).resolve_token("".into()).await.unwrap().ttl, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_server_answers_from_all_that_it_had_applied() {
    let mut env = TestServers::start(3).await;
    env.write(1, set("probe", "1")).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    for id in 1..=3 {
        env.kill(id).await;
    }
    for id in 1..=3 {
        env.run(id).await;
        sleep(Duration::from_secs(20)).await;
        let found = env.read(id, probe(), Consistency::Stale).await.unwrap();
        assert!(found.response.is_some() && !found.meta.known_leader, "server {id}");
        let age = found.meta.last_contact;
        assert!((20..3600).contains(&age.as_secs()), "{age:?}");
        env.kill(id).await;
    }
}
