//! How a client agent reaches the leader, and reads long lists in pages.

use std::sync::Arc;
use std::time::Duration;

use consensus::NodeId;
use futures::StreamExt as _;
use model::pages::{HeldList, ListPage};
use model::{KvGet, KvList, ReadRequest, ReadResponse};
use rpc::{
    Backend as _, Cluster, Consistency, ListBody, Listed, ReadOptions, RemoteBackend,
    ServerAddress, ServerList, WriteOptions,
};
use tokio::time::{Instant, sleep};

use crate::servers::{TestServers, address, peer};
use crate::setup::set;

const AGENT: NodeId = 9;
const KEYS: usize = 40;

/// Returns a client agent that calls this server first.
fn agent(env: &TestServers, first: NodeId) -> RemoteBackend {
    let server =
        |id| ServerAddress { address: address(id), node: peer(id).name, datacenter: "dc1".into() };
    let mut servers = ServerList::new(1);
    servers.set((1..=3).map(server).collect());
    servers.set_order(&[server(first)]);
    RemoteBackend::new(Arc::new(env.rpc_network.client(address(AGENT))), servers)
}

/// Returns a client agent that has found the leader through a follower.
async fn direct_agent(env: &TestServers) -> Cluster {
    let backend = agent(env, env.follower().await);
    let (cluster, background) = (Cluster::new(backend.clone()), backend);
    tokio::spawn(async move { background.rebalance(|| 4).await });
    cluster.write(set("probe", "1"), WriteOptions::default()).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    cluster
}

fn calls_of_agent(env: &TestServers, server: NodeId) -> u64 {
    env.rpc_network.reached_except(address(server), &[1, 2, 3].map(address))
}

fn watch(cluster: Cluster, index: u64) -> tokio::task::JoinHandle<Vec<u8>> {
    let options = ReadOptions { index, wait: Duration::from_secs(300), ..ReadOptions::default() };
    tokio::spawn(async move {
        let found = cluster.read(KvGet { key: "probe".into() }, options).await.unwrap();
        found.response.unwrap().value().to_vec()
    })
}

#[tokio::test(start_paused = true)]
async fn only_what_needs_the_leader_goes_to_it() {
    let env = TestServers::start(3).await;
    let (agent, leader) = (direct_agent(&env).await, env.leader().await);
    for (consistency, expected) in [(Consistency::Default, 1), (Consistency::Stale, 0)] {
        let before = (calls_of_agent(&env, leader), env.rpc_network.reached(address(leader)));
        let options = ReadOptions { consistency, ..ReadOptions::default() };
        agent.read(KvGet { key: "probe".into() }, options).await.unwrap();
        assert_eq!(calls_of_agent(&env, leader) - before.0, expected);
        assert_eq!(env.rpc_network.reached(address(leader)) - before.1, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_serves_an_agent_that_cannot_reach_the_leader() {
    let env = TestServers::start(3).await;
    let agent = direct_agent(&env).await;
    env.rpc_network.swallow(address(AGENT), address(env.leader().await));
    let stuck = agent.clone();
    tokio::spawn(async move { stuck.write(set("lost", "1"), WriteOptions::default()).await });
    sleep(Duration::from_millis(1500)).await;
    let began = Instant::now();
    agent.write(set("probe", "2"), WriteOptions::default()).await.unwrap();
    assert!(began.elapsed() < Duration::from_millis(100));
}

#[tokio::test(start_paused = true)]
async fn a_watcher_leaves_a_leader_that_is_cut_off_or_silent() {
    for (is_silent, seconds) in [(false, 3), (true, 4)] {
        let env = TestServers::start(3).await;
        let (agent, leader, follower) =
            (direct_agent(&env).await, env.leader().await, env.follower().await);
        let read = agent.read(KvGet { key: "probe".into() }, ReadOptions::default()).await;
        let watcher = watch(agent, read.unwrap().meta.index);
        sleep(Duration::from_secs(1)).await;
        env.isolate(leader);
        if is_silent {
            env.rpc_network.swallow(address(AGENT), address(leader));
            env.rpc_network.swallow(address(leader), address(AGENT));
        }
        let began = Instant::now();
        sleep(Duration::from_secs(2)).await;
        env.write(follower, set("probe", "2")).await.unwrap();
        assert_eq!(watcher.await.unwrap(), b"2");
        assert!(began.elapsed() < Duration::from_secs(seconds), "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_planned_stop_of_any_server_fails_no_write() {
    for stops_leader in [true, false] {
        let mut env = TestServers::expecting(3).await;
        let stopped = if stops_leader { env.leader().await } else { env.follower().await };
        let agents = [direct_agent(&env).await, Cluster::new(agent(&env, stopped))];
        let end = Instant::now() + Duration::from_millis(400);
        let writers = agents.map(|agent| {
            tokio::spawn(async move {
                while Instant::now() < end {
                    let began = Instant::now();
                    agent.write(set("probe", "2"), WriteOptions::default()).await.unwrap();
                    assert!(began.elapsed() < Duration::from_millis(300), "{:?}", began.elapsed());
                }
            })
        });
        sleep(Duration::from_millis(100)).await;
        env.servers[&stopped].prepare_stop().await;
        env.kill(stopped).await;
        for writer in writers {
            writer.await.unwrap();
        }
    }
}

/// Starts servers with keys of which each fills a page.
async fn with_long_list() -> TestServers {
    let env = TestServers::expecting(3).await;
    for number in 0..KEYS {
        env.write(1, set(&format!("long/{number:02}"), &"v".repeat(40_000))).await.unwrap();
    }
    env
}

fn long() -> KvList {
    KvList { prefix: "long/".into() }
}

#[tokio::test(start_paused = true)]
async fn a_long_list_is_one_state_and_arrives_as_it_is_taken() {
    let mut env = with_long_list().await;
    let (leader, follower) = (env.leader().await, env.follower().await);
    let cluster = Cluster::new(agent(&env, follower));
    let expected = env.read(leader, long(), Consistency::Default).await.unwrap();
    let whole = cluster.read(long(), ReadOptions::default()).await.unwrap();
    assert!((&whole.response, whole.meta.index) == (&expected.response, expected.meta.index));

    let before = calls_of_agent(&env, follower);
    let listed = cluster.read_list(long(), ReadOptions::default(), None).await.unwrap();
    let Listed::Own(rpc::WithMeta { response: ListBody::Streamed(list), .. }) = listed else {
        panic!("the list is not streamed");
    };
    let mut parts = list.parts();
    let mut rows = parts.next().await.unwrap().unwrap();
    sleep(Duration::from_secs(20)).await;
    assert!(calls_of_agent(&env, follower) - before <= 20);
    // Neither a write nor the loss of the server in between affects it.
    env.write(leader, set("long/39", "changed")).await.unwrap();
    env.kill(follower).await;
    while let Some(part) = parts.next().await {
        rows.extend(part.unwrap());
    }
    assert!(rows == expected.response);
}

#[tokio::test(start_paused = true)]
async fn a_list_is_freed_when_it_is_read_released_or_forgotten() {
    let env = with_long_list().await;
    let backend = agent(&env, env.follower().await);
    let read = async |request: ReadRequest| {
        let options = ReadOptions { accepts_pages: true, ..ReadOptions::default() };
        backend.read(request, options).await.map(|found| match found.response {
            ReadResponse::ListPage(page) => page.rest,
            _ => panic!("the response is no page"),
        })
    };
    let open = async || read(long().into()).await.unwrap().unwrap();
    let has = async |list, number| read(ListPage { list, number }.into()).await.is_ok();

    let list = open().await;
    assert!(!has(HeldList { id: model::Uuid::nil(), ..list }, Some(1)).await);
    assert!(!has(list, Some(list.pages)).await);
    for number in [1].into_iter().chain((1..list.pages).rev()).take(KEYS - 1) {
        assert!(has(list, Some(number)).await);
    }
    assert!(!has(list, Some(1)).await);

    let list = open().await;
    assert!(has(list, None).await && !has(list, Some(1)).await);

    let list = open().await;
    for (seconds, is_held) in [(80, true), (80, true), (110, false)] {
        sleep(Duration::from_secs(seconds)).await;
        assert_eq!(has(list, Some(1)).await, is_held);
    }
}
