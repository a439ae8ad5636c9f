//! The records of recoveries, and who may ask for one.

use std::time::Duration;

use locks::watch;
use model::trust::RecoveryRecord;
use model::{AclToken, Command, DefaultPolicy, DownPolicy, Error, TokenKind, Uuid, operation};
use rpc::{SaveOptions, WriteOptions};
use server::{Acl, Server};
use tokio::time::{Instant, sleep};

use crate::eviction::Founded;
use crate::federation::Federation;
use crate::servers::TestServers;

fn record(attempt: u128, is_acknowledged: bool) -> RecoveryRecord {
    RecoveryRecord {
        attempt: Uuid::from_u128(attempt),
        time_ms: 1_700_000_000_000,
        node: "s1".to_owned(),
        source: "s3://backups/prod".to_owned(),
        is_acknowledged,
    }
}

async fn unacknowledged(env: &TestServers) -> Vec<RecoveryRecord> {
    env.operate(1, operation::RecoveryStatus, false).await.unwrap().unacknowledged
}

async fn acknowledge(env: &TestServers) -> Vec<RecoveryRecord> {
    env.operate(1, operation::AcknowledgeRecoveries, false).await.unwrap()
}

async fn save(env: &TestServers) -> Vec<u8> {
    let mut saved = env.cluster(1).save(SaveOptions::default()).await.unwrap();
    let mut archive = Vec::new();
    while let Some(piece) = saved.archive.next().await {
        archive.extend_from_slice(&piece.unwrap());
    }
    archive
}

/// Returns the only server of a cluster with an authority, once that has the newest features.
async fn founded() -> TestServers {
    let Founded(env) = Founded::start().await;
    env.leader().await;
    env.write(1, Command::FinishUpgrade(Default::default())).await.unwrap();
    env
}

#[tokio::test(start_paused = true)]
async fn a_recovery_is_reported_until_it_is_acknowledged_whatever_is_restored() {
    let env = founded().await;
    let server = &env.servers[&1];
    let before_recovery = save(&env).await;
    for recovery in [record(1, false), record(1, false), record(2, true)] {
        server.record_recovery(recovery).await.unwrap();
    }
    assert_eq!(unacknowledged(&env).await, [record(1, false)]);
    let after_recovery = save(&env).await;
    env.restore(1, before_recovery).await.unwrap();
    assert_eq!(unacknowledged(&env).await, [record(1, false)]);

    assert_eq!(acknowledge(&env).await, [record(1, true)]);
    server.record_recovery(record(1, false)).await.unwrap();
    env.restore(1, after_recovery).await.unwrap();
    assert!(unacknowledged(&env).await.is_empty());
    assert!(acknowledge(&env).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_was_set_up_by_hand_reports_no_recovery_of_another() {
    let other = founded().await;
    other.servers[&1].record_recovery(record(1, false)).await.unwrap();
    let env = TestServers::start(1).await;
    env.leader().await;
    env.servers[&1].record_recovery(record(2, false)).await.unwrap();
    assert!(env.servers[&1].trust().cluster().is_none());

    let options = rpc::RestoreOptions { foreign: true, ..Default::default() };
    env.cluster(1).restore(options, crate::setup::stream(save(&other).await)).await.unwrap();
    assert!(unacknowledged(&env).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_server_without_a_leader_reports_its_problems() {
    let mut env = TestServers::start(2).await;
    env.kill(2).await;
    env.wait_until("it has no leader", || !env.servers[&1].status().is_leader).await;
    let (problems, receiver) = watch::channel(Vec::new());
    env.servers[&1].recoveries().follow(receiver);
    problems.send_replace(vec!["the store can't be read".to_owned()]);
    let status = env.operate(1, operation::RecoveryStatus, false).await.unwrap();
    assert_eq!(status.problems, ["the store can't be read"]);
}

/// Returns whether the server takes the token, and asserts that it answers within the time.
async fn may_recover(server: &Server, token: &str, time: Duration) -> bool {
    let asked = Instant::now();
    let verdict = server.authorize_recovery(token.into()).await;
    assert!(asked.elapsed() <= time, "{token}: {:?}", asked.elapsed());
    match verdict.as_ref().map_err(Error::kind) {
        Ok(_) => true,
        Err(Error::PermissionDeniedBecause(_) | Error::AclNotFound | Error::Unavailable(_)) => {
            false
        }
        Err(error) => panic!("{token}: {error}"),
    }
}

#[tokio::test(start_paused = true)]
async fn only_operator_write_recovers_although_no_datacenter_has_a_leader() {
    let mut env = Box::pin(Federation::start_with(&[2, 2], |config| {
        let is_secondary = config.datacenter != "dc1";
        config.acl = Acl {
            datacenter: "dc1".to_owned(),
            master_token: "root".to_owned(),
            replication_token: if is_secondary { "root" } else { "" }.to_owned(),
            default_policy: DefaultPolicy::Deny,
            down_policy: DownPolicy::Allow,
            ..Acl::default()
        };
    }))
    .await;
    for access in ["read", "write"] {
        let rules = format!("operator = \"{access}\"").into();
        let token =
            AclToken { id: access.into(), kind: TokenKind::Client, rules, ..AclToken::default() };
        let options = WriteOptions { token: "root".into(), ..WriteOptions::default() };
        env.client_agent(1).write(Command::AclSet(Box::new(token)), options).await.unwrap();
    }
    // On paused time: the replica gets the tokens, and then the remaining servers lose their leaders.
    sleep(Duration::from_secs(5)).await;
    env.kill(12).await;
    env.kill(22).await;
    sleep(Duration::from_secs(15)).await;

    for (datacenter, id, time) in [(1, 11, Duration::ZERO), (2, 21, Duration::from_secs(3))] {
        let server = &env.dc(datacenter).servers[&id];
        for (token, expected) in
            [("root", true), ("write", true), ("read", false), ("unknown", false), ("", false)]
        {
            assert_eq!(may_recover(server, token, time).await, expected, "{token} at {id}");
        }
    }
}
