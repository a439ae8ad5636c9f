//! The comparison of the servers' states, and the repair of one that differs.

use std::time::Duration;

use consensus::NodeId;
use model::{
    DigestReport, DigestRequest, KvGet, NotCompared, Operation, OperationResponse, StateComparison,
    StateStatus, Uuid, operation,
};
use rpc::Consistency;
use testkit::Log;
use tokio::time::{Instant, sleep};

use crate::servers::{TestServers, peer};
use crate::setup::set;

/// Writes `blue`, which the network changes on its way to some followers.
async fn diverge(env: &TestServers, key: &str, changes: &[(NodeId, &[u8; 4])]) {
    for (id, wrong) in changes {
        env.falsify(*id, Some((*b"blue", **wrong)));
    }
    let leader = env.leader().await;
    env.write(leader, set(key, "blue")).await.unwrap();
    let index = env.servers[&leader].state_digest().0;
    let has_applied = || env.servers.values().all(|it| it.state_digest().0 >= index);
    env.wait_until("all have applied the write", has_applied).await;
    // A rebuild sends the value again.
    changes.iter().for_each(|(id, _)| env.falsify(*id, None));
}

async fn followers(env: &TestServers) -> Vec<NodeId> {
    let leader = env.leader().await;
    env.servers.keys().copied().filter(|id| *id != leader).collect()
}

async fn compare(env: &TestServers, through: NodeId) -> StateComparison {
    env.operate(through, operation::CompareStates, false).await.unwrap()
}

fn result(comparison: &StateComparison, id: NodeId) -> (StateStatus, String) {
    let found = comparison.servers.iter().find(|it| it.server.node == peer(id).name).unwrap();
    (found.status, found.tables.join(" "))
}

async fn stale_value(env: &TestServers, id: NodeId, key: &str) -> String {
    let found = env.read(id, KvGet { key: key.into() }, Consistency::Stale).await.unwrap();
    String::from_utf8(found.response.unwrap().value().to_vec()).unwrap()
}

async fn unhealthy(env: &TestServers) -> Vec<String> {
    let health = env.operate(env.leader().await, operation::AutopilotHealth, false).await.unwrap();
    health.servers.into_iter().filter(|it| !it.healthy).map(|it| it.server.node).collect()
}

async fn wait_until_equal(env: &TestServers) {
    let digests = || env.servers.values().map(server::Server::state_digest);
    env.wait_until("the states are equal", || digests().all(|it| Some(it) == digests().next()))
        .await;
}

#[tokio::test(start_paused = true)]
async fn equal_servers_are_compared_under_writes_and_without_log_entries() {
    let log = Log::begin("server");
    let env = TestServers::expecting(3).await;
    let (leader, follower) = (env.leader().await, env.follower().await);
    let writing = async {
        for number in 0..200 {
            env.write(leader, set(&format!("k{}", number % 7), "v")).await.unwrap();
        }
    };
    let comparing = async {
        for _ in 0..20 {
            let comparison = compare(&env, follower).await;
            let are_equal = comparison.servers.iter().all(|it| it.status == StateStatus::Equal);
            assert!(are_equal && comparison.servers.len() == 3, "{comparison:?}");
        }
    };
    tokio::join!(writing, comparing);
    let last = env.servers[&leader].status().log.last_log_index;
    assert_eq!(compare(&env, leader).await.log_index, last);
    assert_eq!(env.servers[&leader].status().log.last_log_index, last);
    assert_eq!(log.count("don't match their digest"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_follower_is_rebuilt_within_a_minute_but_only_once_an_hour() {
    let log = Log::begin("server");
    let env = TestServers::expecting(3).await;
    let odd = env.follower().await;
    sleep(Duration::from_secs(5)).await;
    diverge(&env, "first", &[(odd, b"pink")]).await;
    assert_eq!(stale_value(&env, odd, "first").await, "pink");
    let diverged = Instant::now();
    wait_until_equal(&env).await;
    assert!(diverged.elapsed() < Duration::from_secs(60));
    assert_eq!(stale_value(&env, odd, "first").await, "blue");
    assert_eq!(log.count(&format!("server '{}' differs in keys", peer(odd).name)), 1);
    env.wait_until("the rebuild has ended", || log.count("rebuilt this server's") == 1).await;
    assert!(!compare(&env, odd).await.has_mismatch());

    diverge(&env, "second", &[(odd, b"pink")]).await;
    let expected = (StateStatus::DiffersAgain, "keys".to_owned());
    assert_eq!(result(&compare(&env, odd).await, odd), expected);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(result(&compare(&env, odd).await, odd), expected);
    assert_eq!(stale_value(&env, odd, "second").await, "pink");
    assert_eq!(unhealthy(&env).await, [peer(odd).name]);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_differs_steps_down_and_is_rebuilt() {
    let env = TestServers::expecting(3).await;
    let (leader, odd) = (env.leader().await, env.follower().await);
    sleep(Duration::from_secs(5)).await;
    diverge(&env, "color", &[(odd, b"pink")]).await;
    env.servers[&leader].consensus().transfer_leadership(odd).await.unwrap();
    assert_eq!(env.leader().await, odd);
    assert_eq!(result(&compare(&env, odd).await, odd), (StateStatus::Quarantined, "keys".into()));

    // Its own state is still wrong, so the response is another server's.
    assert_eq!(stale_value(&env, odd, "color").await, "blue");
    assert_ne!(env.servers[&odd].state_digest().1, env.servers[&leader].state_digest().1);
    assert_ne!(env.leader().await, odd);
    env.write(odd, set("other", "v")).await.unwrap();
    wait_until_equal(&env).await;
    assert_eq!(stale_value(&env, odd, "color").await, "blue");
}

#[tokio::test(start_paused = true)]
async fn two_of_five_are_rebuilt_one_after_the_other() {
    let log = Log::begin("server");
    let env = TestServers::expecting(5).await;
    let odd = followers(&env).await;
    sleep(Duration::from_secs(5)).await;
    diverge(&env, "color", &[(odd[0], b"pink"), (odd[1], b"pink")]).await;
    let comparison = compare(&env, odd[2]).await;
    let statuses = [odd[0], odd[1]].map(|id| result(&comparison, id).0);
    assert_eq!(statuses, [StateStatus::Rebuilding, StateStatus::Quarantined]);
    assert_eq!(unhealthy(&env).await, [peer(odd[0]).name, peer(odd[1]).name]);
    wait_until_equal(&env).await;
    env.wait_until("both have ended", || log.count("rebuilt this server's") == 2).await;
    let lines = log.lines();
    let steps = lines.iter().filter(|it| it.ends_with("this server's state from the leader"));
    let are_starts: Vec<bool> = steps.map(|it| it.contains("rebuilding")).collect();
    assert_eq!(are_starts, [true, false, true, false]);
}

#[tokio::test(start_paused = true)]
async fn without_a_majority_there_is_only_an_alarm() {
    let log = Log::begin("server");
    let env = TestServers::expecting(3).await;
    let odd = followers(&env).await;
    diverge(&env, "color", &[(odd[0], b"pink"), (odd[1], b"gray")]).await;
    compare(&env, odd[0]).await;
    sleep(Duration::from_secs(1)).await;
    let comparison = compare(&env, odd[0]).await;
    assert_eq!(log.count("no majority of the voters agrees"), 2);
    assert_eq!(result(&comparison, odd[1]), (StateStatus::NoMajority, "keys".into()));
    assert_eq!(stale_value(&env, odd[0], "color").await, "pink");
    assert_eq!(stale_value(&env, odd[1], "color").await, "gray");
    assert_eq!(unhealthy(&env).await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_silent_server_is_not_compared() {
    let mut env = TestServers::expecting(3).await;
    let (leader, others) = (env.leader().await, followers(&env).await);
    env.kill(others[0]).await;
    let silent = StateStatus::NotCompared(NotCompared::NoResponse);
    assert_eq!(result(&compare(&env, leader).await, others[0]).0, silent);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_not_the_leader_learns_no_digest_and_cannot_report() {
    let env = TestServers::expecting(3).await;
    let (leader, follower) = (env.leader().await, env.follower().await);
    let (nonce, index) = (Uuid::from_u128(1), env.servers[&follower].state_digest().0);
    let request = Operation::RequestDigests(DigestRequest { nonce, indexes: [index; 3] });
    assert_eq!(env.operate(follower, request, false).await, Ok(OperationResponse::Nothing));
    let report = Operation::ReportDigests(Box::new(DigestReport { nonce, ..Default::default() }));
    let error = env.operate(leader, report, false).await.unwrap_err();
    assert_eq!(error.to_string(), "no comparison waits for this report");
    assert!(!compare(&env, leader).await.has_mismatch());
}
