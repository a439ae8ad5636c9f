//! The last step of an upgrade, and servers that are too old.

use std::time::Duration;

use consensus::NodeId;
use model::upgrade::{Finish, Status};
use model::{Command, Error, KvGet, Lane, operation};
use protocol::FeatureLevel;
use rpc::{Consistency, SaveOptions};
use server::{BootstrapMode, Config};
use tokio::time::sleep;

use crate::members::advertise_level;
use crate::servers::{TestServers, peer, server_config};
use crate::setup::set;

const SETTLED: Duration = Duration::from_secs(5);

pub(crate) async fn finish(env: &TestServers, via: NodeId) -> Result<(), Error> {
    env.write(via, Command::FinishUpgrade(Finish::default())).await.map(drop)
}

async fn status(env: &TestServers, via: NodeId) -> Status {
    *env.operate(via, operation::Upgrade, true).await.unwrap()
}

async fn has_key(env: &TestServers, id: NodeId, key: &str) -> bool {
    let found = env.read(id, KvGet { key: key.into() }, Consistency::Stale).await;
    found.unwrap().response.is_some()
}

#[tokio::test(start_paused = true)]
async fn finishing_needs_every_server_and_writes_one_entry() {
    let mut env = TestServers::expecting(3).await;
    let (leader, older) = (env.leader().await, env.follower().await);
    advertise_level(&env, older, Some("6")).await;
    let refused = format!("this needs all servers on release 0.6.0; {} is older", peer(older).name);
    for via in (1..=3).filter(|id| *id != older) {
        assert_eq!(finish(&env, via).await.unwrap_err().to_string(), refused);
    }
    // A failed server may return with its release.
    env.kill(older).await;
    sleep(SETTLED * 6).await;
    assert_eq!(finish(&env, leader).await.unwrap_err().to_string(), refused);
    let listed = status(&env, leader).await.servers;
    let listed = listed.iter().find(|it| it.name == peer(older).name).unwrap();
    assert_eq!((listed.release.as_deref(), listed.is_alive), (Some("0.5.0"), false));

    env.run(older).await;
    env.join(older).await;
    sleep(SETTLED).await;
    assert!(!status(&env, leader).await.is_finished, "nothing finishes by itself");
    let writes = || env.servers[&leader].lane_usage()[Lane::Consensus as usize].writes;
    for entries in [1, 0] {
        let before = writes();
        finish(&env, older).await.unwrap();
        assert_eq!(writes() - before, entries);
    }
    env.servers[&older].consensus().checkpoint().await.unwrap();
    env.kill(older).await;
    env.run(older).await;
    env.join(older).await;
    sleep(SETTLED).await;
    for id in 1..=3 {
        assert!(status(&env, id).await.is_finished, "server {id}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_starts_finished_if_only_this_release_founds_it() {
    for (third, is_finished) in [(FeatureLevel::NEWEST, true), (FeatureLevel::Six, false)] {
        let mut env = TestServers::pool(1);
        for (id, level) in [(1, FeatureLevel::NEWEST), (2, FeatureLevel::NEWEST), (3, third)] {
            let starts_finished = level == FeatureLevel::NEWEST;
            let config = Config { starts_finished, level, ..server_config(id) };
            Box::pin(env.run_with_config(config, id, BootstrapMode::Expect(3))).await;
            env.join(id).await;
        }
        env.voters(3).await;
        sleep(SETTLED).await;
        assert_eq!(status(&env, 1).await.is_finished, is_finished);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_has_run_is_not_finished_by_a_start_or_a_restore() {
    let finished = TestServers::start(1).await;
    finish(&finished, 1).await.unwrap();
    let saved = finished.cluster(1).save(SaveOptions::default()).await.unwrap();

    let mut env = TestServers::start(1).await;
    env.write(1, set("k", "v")).await.unwrap();
    env.kill(1).await;
    let config = Config { starts_finished: true, ..server_config(1) };
    env.run_with_config(config, 1, BootstrapMode::Bootstrap).await;
    env.leader().await;
    env.cluster(1).restore(Default::default(), saved.archive).await.unwrap();
    assert!(!status(&env, 1).await.is_finished);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_is_too_old_gets_no_entry_until_it_is_upgraded() {
    for (is_finished, level, advice) in [
        (false, "5", "upgrade all servers to 0.5.0 first"),
        (true, "6", "the upgrade to 0.6.0 is finished"),
    ] {
        let log = testkit::Log::begin("server");
        let env = TestServers::expecting(3).await;
        let (leader, older) = (env.leader().await, env.follower().await);
        if is_finished {
            finish(&env, leader).await.unwrap();
        }
        advertise_level(&env, older, Some(level)).await;
        sleep(SETTLED).await;
        env.write(leader, set("k", "v")).await.unwrap();
        sleep(SETTLED).await;
        assert!(!has_key(&env, older, "k").await);
        let name = peer(older).name;
        assert!(
            log.count(&format!("{name:?} is too old, and takes no part in Raft: {advice}")) > 0
        );
        let refused = status(&env, leader).await.servers.into_iter().filter(|it| it.is_refused);
        assert_eq!(Vec::from_iter(refused.map(|it| it.name)), [name]);

        advertise_level(&env, older, Some("7")).await;
        sleep(SETTLED).await;
        assert!(has_key(&env, older, "k").await);
    }
}
