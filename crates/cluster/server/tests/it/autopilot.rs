//! Autopilot on servers with gossip.

use std::time::Duration;

use model::{AutopilotConfig, AutopilotSet, ClusterHealth, Command, CommandResponse, operation};
use server::NotReady;
use tokio::time::sleep;

use crate::servers::{TestServers, peer};

async fn configure(env: &TestServers, config: AutopilotConfig, cas: Option<u64>) -> bool {
    let command = Command::AutopilotSet(Box::new(AutopilotSet { config, cas }));
    env.write(env.leader().await, command).await.unwrap() == CommandResponse::Applied(true)
}

async fn health_after(env: &TestServers, seconds: u64) -> ClusterHealth {
    sleep(Duration::from_secs(seconds)).await;
    env.operate(env.follower().await, operation::AutopilotHealth, false).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_dead_server_is_removed_once_its_successor_is_stable() {
    let mut env = TestServers::expecting(3).await;
    let rules = AutopilotConfig {
        cleanup_dead_servers: true,
        min_quorum: 3,
        server_stabilization_time: Duration::from_secs(10),
        ..AutopilotConfig::default()
    };
    assert!(configure(&env, rules, None).await);
    let health = health_after(&env, 1).await;
    assert_eq!((health.is_healthy(), health.failure_tolerance()), (true, 1), "{health:?}");

    let dead = env.follower().await;
    env.kill(dead).await;
    // Raft notices the failure before gossip does.
    let health = health_after(&env, 1).await;
    assert_eq!((health.is_healthy(), health.failure_tolerance()), (false, 0));
    let health = health_after(&env, 20).await;
    assert!(
        health.voters().any(|it| it.server.node == peer(dead).name && it.serf_status == "failed")
    );

    env.run(4).await;
    env.join(4).await;
    let health = health_after(&env, 9).await;
    assert!(health.servers.iter().any(|it| it.healthy && !it.server.voter), "{health:?}");
    env.voters(3).await;
    let health = health_after(&env, 1).await;
    assert_eq!((health.is_healthy(), health.failure_tolerance()), (true, 1), "{health:?}");
}

#[tokio::test(start_paused = true)]
async fn rules_are_compared_by_index_and_survive_a_checkpoint() {
    let mut env = TestServers::start(1).await;
    let rules = AutopilotConfig { min_quorum: 5, ..AutopilotConfig::default() };
    assert!(!configure(&env, rules, Some(1)).await);
    assert!(configure(&env, rules, Some(0)).await);
    assert!(!configure(&env, AutopilotConfig::default(), Some(0)).await);
    env.servers[&1].consensus().checkpoint().await.unwrap();
    env.kill(1).await;
    env.run(1).await;
    let stored = env.operate(1, operation::AutopilotConfig, false).await.unwrap();
    assert_eq!(stored.min_quorum, 5);
    assert!(configure(&env, rules, Some(stored.modify_index)).await);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_stores_nothing_is_unhealthy() {
    let env = TestServers::expecting(3).await;
    let (leader, stuck) = (env.leader().await, env.follower().await);
    // Neither the contact nor the number of entries that it lacks gives it away.
    let rules = AutopilotConfig {
        last_contact_threshold: Duration::from_secs(600),
        ..AutopilotConfig::default()
    };
    assert!(configure(&env, rules, None).await);
    env.disks[&stuck].stall();
    env.write(leader, crate::setup::set("k", "v")).await.unwrap();
    assert_eq!(health_after(&env, 10).await.failure_tolerance(), 0);
    env.disks[&stuck].unstall();
    assert!(health_after(&env, 3).await.is_healthy());
}

#[tokio::test(start_paused = true)]
async fn a_server_is_ready_while_it_votes_and_is_current() {
    let mut env = TestServers::expecting(3).await;
    let server_stabilization_time = Duration::from_secs(10);
    let rules = AutopilotConfig {
        cleanup_dead_servers: true,
        server_stabilization_time,
        ..AutopilotConfig::default()
    };
    assert!(configure(&env, rules, None).await);
    let (leader, moved) = (env.leader().await, env.follower().await);
    env.wait_until("all are ready", || env.servers.values().all(|it| it.readiness().is_ok())).await;

    // Its own log doesn't know that it has lost its vote.
    env.kill(moved).await;
    let voters = |env: &TestServers| env.servers[&leader].consensus().status().voters.len();
    env.wait_until("it is removed", || voters(&env) == 2).await;
    env.run(moved).await;
    assert_eq!(env.servers[&moved].readiness(), Err(NotReady::NoLeader));
    env.join(moved).await;
    let has_waited = std::cell::Cell::new(false);
    let is_ready = || {
        let readiness = env.servers[&moved].readiness();
        has_waited.set(has_waited.get() || readiness == Err(NotReady::NoVote));
        readiness.is_ok()
    };
    env.wait_until("it is ready", is_ready).await;
    assert_eq!((has_waited.get(), voters(&env)), (true, 3));

    env.disks[&moved].stall();
    env.write(leader, crate::setup::set("k", "v")).await.unwrap();
    sleep(Duration::from_secs(6)).await;
    assert_eq!(env.servers[&moved].readiness(), Err(NotReady::DiskHangs));
    env.disks[&moved].unstall();

    for id in (1..=3).filter(|id| *id != leader) {
        env.kill(id).await;
    }
    sleep(Duration::from_secs(5)).await;
    assert_eq!(env.servers[&leader].readiness(), Err(NotReady::NoLeader));
}
