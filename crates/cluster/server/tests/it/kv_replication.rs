//! The leader of dc2 copies keys from dc1.

use std::time::Duration;

use model::KvReplicationState::{Current, Failing};
use model::{
    AclToken, Command, DefaultPolicy, KvEntry, KvList, KvOp, KvReplicationOp, KvReplicationStatus,
    KvSource, KvVerb, Text, operation,
};
use rpc::{OperateOptions, ReadOptions, WriteOptions};
use server::{Config, KvReplication};
use tokio::time::sleep;

use crate::federation::Federation;
use crate::setup::{generation, set};

const SECOND: Duration = Duration::from_secs(1);

/// Copies `gen/` to `copy/`, in pages of four keys.
fn replicate(config: &mut Config) {
    if config.datacenter == "dc2" {
        let source = KvSource { datacenter: "dc1".into(), prefix: "gen/".into(), exclude: vec![] };
        config.kv_replication =
            vec![KvReplication { source, target_prefix: "copy/".into(), token: "reader".into() }];
        config.step_rows_max = 2;
    }
}

/// Starts both datacenters and waits until ten keys are copied.
async fn start(target_servers: u64) -> Federation {
    let env = Federation::start_with(&[1, target_servers], replicate).await;
    env.dc(1).restore(11, generation(1, 10, 1)).await.unwrap();
    wait_for(&env, |status| status.state == Current && status.keys == 10).await;
    env
}

async fn write(env: &Federation, dc: u64, command: Command) {
    let options = WriteOptions { token: "root".into(), ..WriteOptions::default() };
    env.cluster(env.dc(dc).leader().await).write(command, options).await.unwrap();
}

fn delete(key: &str) -> Command {
    Command::Kv(KvOp { verb: KvVerb::Delete, key: key.into(), value: Text::default(), flags: 0 })
}

async fn copies(env: &Federation) -> Vec<KvEntry> {
    let options = ReadOptions { token: "root".into(), ..ReadOptions::default() };
    let target = env.cluster(env.dc(2).leader().await);
    target.read(KvList { prefix: "copy/".into() }, options).await.unwrap().response
}

async fn wait_for(
    env: &Federation,
    condition: impl Fn(&KvReplicationStatus) -> bool,
) -> KvReplicationStatus {
    let mut last = None;
    for _ in 0..600 {
        let options = OperateOptions { token: "root".into(), ..OperateOptions::default() };
        let target = env.cluster(env.dc(2).leader().await);
        match target.operate(operation::KvReplication, options).await {
            Ok(list) if condition(&list[0]) => {
                return list[0].clone();
            }
            other => last = Some(other),
        }
        sleep(SECOND / 10).await;
    }
    panic!("unexpected status: {last:?}");
}

#[tokio::test(start_paused = true)]
async fn changes_arrive_within_a_second_and_idle_time_writes_nothing() {
    let env = start(1).await;
    write(&env, 1, delete("gen/000000")).await;
    write(&env, 1, set("gen/000001", "new")).await;
    sleep(SECOND).await;
    let first = copies(&env).await.remove(0);
    assert_eq!((first.key(), first.value()), (&b"copy/000001"[..], &b"new"[..]));

    write(&env, 1, set("other", "x")).await;
    sleep(40 * SECOND).await;
    assert_eq!(env.dc(2).servers[&21].status().index, first.modify_index());
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_resumes_after_an_outage() {
    let mut env = start(3).await;
    let before = copies(&env).await;
    env.cut(1, 2);
    write(&env, 1, delete("gen/000000")).await;
    env.kill(env.dc(2).leader().await).await;
    let status = wait_for(&env, |status| status.state == Failing && status.lag > 3 * SECOND).await;
    assert!(status.replicated_index > 0 && !status.last_error.is_empty(), "{status:?}");
    assert_eq!(copies(&env).await, before);

    env.heal();
    let status = wait_for(&env, |status| status.state == Current).await;
    assert_eq!((status.lag, status.last_error.as_str()), (Duration::ZERO, ""));
    assert_eq!(copies(&env).await, before[1..]);
}

#[tokio::test(start_paused = true)]
async fn a_restored_or_rebuilt_source_deletes_nothing_until_accepted() {
    let mut env = start(1).await;
    env.dc(1).restore(11, generation(2, 9, 1)).await.unwrap();
    let status = wait_for(&env, |status| status.state == Current && status.held > 0).await;
    assert_eq!(status.held_keys, ["copy/000009"]);
    assert_eq!(copies(&env).await[0].value(), b"2");

    env.kill(11).await;
    env.dc_mut(1).wipe(11);
    env.run(11).await;
    wait_for(&env, |status| status.held == 10).await;
    assert_eq!(copies(&env).await.len(), 10);
    write(&env, 2, Command::KvReplication(KvReplicationOp::AcceptDeletions("copy/".into()))).await;
    assert_eq!(copies(&env).await, []);
}

#[tokio::test(start_paused = true)]
async fn changed_copies_are_repaired() {
    let env = start(1).await;
    write(&env, 2, set("copy/000000", "edited")).await;
    write(&env, 2, delete("copy/000001")).await;
    sleep(40 * SECOND).await;
    assert_eq!(copies(&env).await.iter().map(KvEntry::value).collect::<Vec<_>>(), [b"1"; 10]);
}

#[tokio::test(start_paused = true)]
async fn a_token_that_lost_its_access_deletes_nothing() {
    let env = Federation::start_with(&[1, 1], |config| {
        replicate(config);
        config.acl.datacenter = "dc1".to_owned();
        config.acl.master_token = "root".to_owned();
        config.acl.default_policy = DefaultPolicy::Deny;
    })
    .await;
    let grant = |policy: &str| {
        let rules =
            format!(r#"key "gen/" {{ policy = "read" }} key "gen/a" {{ policy = "{policy}" }}"#);
        let (id, kind) = ("reader".into(), "client".into());
        Command::AclSet(Box::new(AclToken { id, kind, rules: rules.into(), ..AclToken::default() }))
    };
    write(&env, 1, grant("read")).await;
    write(&env, 1, set("gen/a", "x")).await;
    wait_for(&env, |status| status.state == Current && status.keys == 1).await;

    write(&env, 1, grant("deny")).await;
    let status = wait_for(&env, |status| status.state == Failing).await;
    assert!(status.last_error.contains("requires read on key \"gen/a\""), "{status:?}");
    assert_eq!((copies(&env).await.len(), status.held), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_cycle_stops_unless_the_copies_are_excluded() {
    for (exclude, state) in [("other/", Failing), ("copy/", Current)] {
        let env = Federation::start_with(&[1, 1], move |config| {
            let datacenter = if config.datacenter == "dc1" { "dc2" } else { "dc1" }.into();
            let source = KvSource { datacenter, prefix: "".into(), exclude: vec![exclude.into()] };
            config.kv_replication =
                vec![KvReplication { source, target_prefix: "copy/".into(), token: "".into() }];
        })
        .await;
        write(&env, 1, set("a", "x")).await;
        sleep(20 * SECOND).await;
        let status = wait_for(&env, |status| status.state == state).await;
        assert_eq!(status.last_error.contains("forms a cycle"), state == Failing, "{status:?}");
        let copies = copies(&env).await;
        assert!(copies.iter().all(|copy| copy.key() == b"copy/a"), "{copies:?}");
        assert!(state == Failing || copies.len() == 1);
    }
}
