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

async fn finish(env: &TestServers, via: NodeId) -> Result<(), Error> {
    env.write(via, Command::FinishUpgrade(Finish::default())).await.map(drop)
}

async fn status(env: &TestServers, via: NodeId) -> Status {
    *env.operate(via, operation::Upgrade, true).await.unwrap()
}

async fn has_key(env: &TestServers, id: NodeId, key: &str) -> bool {
    let found = env.read(id, KvGet { key: key.into() }, Consistency::Stale).await;
    found.unwrap().response.is_some()
}

/// Starts a server of this level from its disk.
async fn run_at(env: &mut TestServers, id: NodeId, level: FeatureLevel) {
    let config = Config { level, ..server_config(id) };
    Box::pin(env.run_with_config(config, id, BootstrapMode::Expect(3))).await;
    env.join(id).await;
}

/// Founds a cluster whose third server has this level.
async fn founded_with(third: FeatureLevel) -> TestServers {
    let mut env = TestServers::pool(1);
    for (id, level) in [(1, FeatureLevel::NEWEST), (2, FeatureLevel::NEWEST), (3, third)] {
        run_at(&mut env, id, level).await;
    }
    env.voters(3).await;
    sleep(SETTLED).await;
    env
}

#[tokio::test(start_paused = true)]
async fn finishing_needs_an_answer_of_every_server_and_writes_one_entry() {
    let (mut env, older) = (founded_with(FeatureLevel::PREVIOUS).await, 3);
    env.kill(older).await;
    sleep(SETTLED * 6).await;
    let leader = env.leader().await;
    let refused = |reason| format!("this needs all servers on release 0.8.0; server-3 {reason}");
    let error = finish(&env, leader).await.unwrap_err().to_string();
    assert_eq!(
        error,
        refused(
            "has not reported its release; start it, or remove it if it won't return, and try again"
        )
    );
    let listed = status(&env, leader).await.servers.remove(2);
    assert_eq!((listed.release.as_deref(), listed.is_alive), (Some("0.7.0"), false));

    run_at(&mut env, older, FeatureLevel::PREVIOUS).await;
    sleep(SETTLED).await;
    // The answer counts, and not what gossip says.
    advertise_level(&env, older, Some("9")).await;
    assert_eq!(finish(&env, leader).await.unwrap_err().to_string(), refused("is older"));

    env.kill(older).await;
    run_at(&mut env, older, FeatureLevel::NEWEST).await;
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
    sleep(SETTLED).await;
    // A repetition asks nobody.
    finish(&env, leader).await.unwrap();
    env.run(older).await;
    env.join(older).await;
    sleep(SETTLED).await;
    for id in 1..=3 {
        assert!(status(&env, id).await.is_finished, "server {id}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_only_this_release_founds_needs_no_last_step() {
    for (third, is_finished) in [(FeatureLevel::NEWEST, true), (FeatureLevel::PREVIOUS, false)] {
        let env = founded_with(third).await;
        assert_eq!(status(&env, 1).await.is_finished, is_finished);
        assert!(status(&env, 3).await.is_finished, "each has the level of its oldest server");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_has_run_is_not_finished_by_a_start_or_a_restore() {
    let finished = TestServers::start(1).await;
    let saved = finished.cluster(1).save(SaveOptions::default()).await.unwrap();

    let mut env = TestServers::empty(1);
    for level in [FeatureLevel::PREVIOUS, FeatureLevel::NEWEST] {
        let config = Config { level, ..server_config(1) };
        Box::pin(env.run_with_config(config, 1, BootstrapMode::Bootstrap)).await;
        env.leader().await;
        env.write(1, set("k", "v")).await.unwrap();
        if level == FeatureLevel::PREVIOUS {
            env.kill(1).await;
        }
    }
    env.cluster(1).restore(Default::default(), saved.archive).await.unwrap();
    assert!(!status(&env, 1).await.is_finished);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_is_too_old_gets_no_entry_until_it_is_upgraded() {
    let log = testkit::Log::begin("server");
    let env = TestServers::expecting(3).await;
    let (leader, older) = (env.leader().await, env.follower().await);
    advertise_level(&env, older, Some("8")).await;
    sleep(SETTLED).await;
    env.write(leader, set("k", "v")).await.unwrap();
    sleep(SETTLED).await;
    assert!(!has_key(&env, older, "k").await);
    let name = peer(older).name;
    let advice = format!("the upgrade to 0.8.0 is finished; start {name} with that release");
    assert!(log.count(&advice) > 0);
    let refused = status(&env, leader).await.servers.into_iter().filter(|it| it.is_refused);
    assert_eq!(Vec::from_iter(refused.map(|it| it.name)), [name]);

    advertise_level(&env, older, Some("9")).await;
    sleep(SETTLED).await;
    assert!(has_key(&env, older, "k").await);
}
