//! Blocking listings of missing folders, at the leader and through a subscription.

use std::time::Duration;

use model::{Command, DefaultPolicy, Index, KvList};
use rpc::{Cluster, ReadOptions, WriteOptions};
use server::{BootstrapMode, Config};
use tokio::time::{Instant, sleep, timeout};

use crate::access::{settings, token};
use crate::servers::{ELECTION_WAIT, TestServers, peer, server_config};
use crate::setup::set;

const SECOND: Duration = Duration::from_secs(1);
const WAIT: Duration = Duration::from_secs(10);

async fn write(cluster: &Cluster, command: Command) {
    let options = WriteOptions { token: "root".into(), ..WriteOptions::default() };
    let written = async {
        while cluster.write(command.clone(), options.clone()).await.is_err() {
            sleep(SECOND).await;
        }
    };
    timeout(ELECTION_WAIT, written).await.unwrap();
}

/// Lists a missing folder, and returns its index and the seconds that the answer has taken.
async fn list(cluster: &Cluster, token: &str, index: Index) -> (Index, u64) {
    let options = ReadOptions { token: token.into(), index, wait: WAIT, ..ReadOptions::default() };
    let started = Instant::now();
    let listed = cluster.read_list(KvList { prefix: "config/web,test/".into() }, options, None);
    let found = listed.await.unwrap().into_own::<KvList>().await.unwrap();
    assert!(found.response.is_empty());
    (found.meta.index, started.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn a_missing_folder_returns_for_a_risen_index_and_for_readable_writes_beside_it() {
    let mut env = TestServers::empty(1);
    for id in 1..=3 {
        let config = Config { acl: settings(DefaultPolicy::Deny, true).acl, ..server_config(id) };
        env.run_with_config(config, id, BootstrapMode::Join).await;
    }
    env.servers[&1].consensus().bootstrap((1..=3).map(peer).collect()).await.unwrap();
    let leader_id = env.leader().await;
    let leader = env.servers[&leader_id].cluster();
    let follower = env.servers[&(leader_id % 3 + 1)].cluster();
    for (id, rules) in [
        ("web", r#"key "config/web" { policy = "read" }"#),
        ("wide", r#"key "" { policy = "read" } key "config/db/" { policy = "deny" }"#),
    ] {
        write(&leader, Command::AclSet(Box::new(token(id, rules)))).await;
    }

    for (name, cluster) in [("leader", &leader), ("follower", &follower)] {
        for (token, key, seconds) in [
            ("root", "config/db/port", 1),
            ("root", "jobs/last", 10),
            ("web", "config/web/port", 1),
            ("web", "config/db/port", 10),
            ("wide", "config/web/port", 1),
            ("wide", "config/db/port", 10),
        ] {
            let case = format!("{token} at the {name}, {key}");
            let (index, _) = list(cluster, token, 0).await;
            let later_write = async {
                sleep(SECOND).await;
                write(&leader, set(key, &case)).await;
            };
            let ((risen, waited), ()) = tokio::join!(list(cluster, token, index), later_write);
            assert_eq!((risen > index, waited), (true, seconds), "{case}");

            write(&leader, set("jobs/other", &case)).await;
            let (newest, waited) = list(cluster, token, risen).await;
            assert_eq!((newest > risen, waited), (true, 0), "{case}");
            assert_eq!(list(cluster, token, newest).await, (newest, 10), "{case}");
        }
    }
}
