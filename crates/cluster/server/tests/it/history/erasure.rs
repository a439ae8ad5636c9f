//! A purged value leaves the Raft log and the checkpoints.

use consensus::{Disk as _, NodeId};
use tokio::time::sleep;

use super::*;

/// Returns the names of a server's files that have these bytes.
fn files_with(env: &TestServers, id: NodeId, wanted: &str) -> Vec<String> {
    let has = |name: &String| {
        let bytes = env.disks[&id].read(name).unwrap_or_default();
        bytes.windows(wanted.len()).any(|window| window == wanted.as_bytes())
    };
    env.disks[&id].attach().list().unwrap().into_iter().filter(has).collect()
}

#[tokio::test(start_paused = true)]
async fn a_purged_value_leaves_all_servers_also_one_that_was_down() {
    let mut env = start_three(Acl::default()).await;
    let (leader, absent) = (env.leader().await, env.follower().await);
    let root = Client::new(env.cluster(leader));
    root.put("password", "leaked-5ecf41").await;
    sleep(SECOND).await;
    for id in 1..=3 {
        env.servers[&id].consensus().checkpoint().await.unwrap();
        assert_eq!(files_with(&env, id, "leaked-5ecf41").len(), 2, "a segment and a checkpoint");
    }
    env.kill(absent).await;
    root.put("password", "replaced").await;
    root.apply(purge(Kind::Kv, "password")).await;
    sleep(20 * SECOND).await;
    assert_eq!(files_with(&env, leader, "leaked-5ecf41"), [""; 0]);

    env.run(absent).await;
    root.put("later", "1").await;
    sleep(30 * SECOND).await;
    for id in 1..=3 {
        assert_eq!(files_with(&env, id, "leaked-5ecf41"), [""; 0], "server {id}");
    }
    let copies = files_with(&env, leader, "replaced");
    assert_eq!(copies.iter().filter(|name| name.starts_with("checkpoint-")).count(), 2);

    env.kill(leader).await;
    env.run(leader).await;
    let restarted = Client::new(env.cluster(env.leader().await));
    let now = Point::Index(restarted.put("later", "2").await);
    assert_eq!(restarted.past("", now).await.unwrap(), ["later=2", "password=replaced"]);
}
