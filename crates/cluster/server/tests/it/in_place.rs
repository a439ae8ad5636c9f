//! Servers that take the places of HashiCorp's, one after the other.

use std::time::Duration;

use consensus::NodeId;
use model::takeover::Phase;
use model::{Error, Grant};
use rpc::RestoreOptions;
use server::{BootstrapMode, InPlace};
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, sleep};

use crate::servers::{TestServers, peer, server_config};
use crate::setup::{self, SingleServer};

async fn replace(env: &mut TestServers, id: NodeId, voters: NodeId, is_first_start: bool) {
    let mut config = server_config(id);
    config.acl.datacenter = "dc1".to_owned();
    config.awaited_takeover = Some("{}".to_owned());
    config.in_place = Some(InPlace {
        voters: (1..=voters).map(peer).collect(),
        is_first_start,
        token_sha256: Some(Sha256::digest(b"root").into()),
    });
    env.run_with_config(config, id, BootstrapMode::Join).await;
}

#[tokio::test(start_paused = true)]
async fn a_majority_of_the_old_voters_elects_before_a_timeout() {
    for voters in 3..=5 {
        let mut env = TestServers::empty(voters);
        for id in 1..=voters / 2 {
            replace(&mut env, id, voters, true).await;
            sleep(Duration::from_secs(2)).await;
            assert!(env.servers.values().all(|it| it.status().log.leader.is_none()));
        }
        replace(&mut env, voters / 2 + 1, voters, true).await;
        let started = Instant::now();
        let leader = env.leader().await;
        assert!(started.elapsed() < Duration::from_millis(200), "{:?}", started.elapsed());
        // The voters that still run HashiCorp's program have reported no level.
        let entry = env.servers[&leader].takeover();
        assert!(entry.phase == Phase::Awaiting && entry.modify_index > 0, "{entry:?}");

        replace(&mut env, voters, voters, true).await;
        sleep(Duration::from_secs(2)).await;
        assert_eq!(env.leader().await, leader);
        assert_eq!(env.servers[&voters].takeover(), entry);
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_has_lost_its_log_begins_no_other() {
    let mut env = TestServers::empty(1);
    replace(&mut env, 1, 3, false).await;
    assert!(!env.servers[&1].consensus().initialized().await);
}

#[tokio::test(start_paused = true)]
async fn the_token_of_the_ticket_manages_until_the_restore() {
    let (_, archive) = SingleServer::start(server_config(9)).await.save().await;
    let mut env = TestServers::empty(1);
    replace(&mut env, 1, 3, true).await;
    let cluster = env.cluster(1);
    let manages = async |token: &str| -> Result<bool, Error> {
        Ok(cluster.resolve_token(token.into()).await?.grant == Grant::Everything)
    };
    assert_eq!(manages("root").await, Ok(true));
    assert_ne!(manages("other").await, Ok(true));

    replace(&mut env, 2, 3, true).await;
    env.leader().await;
    let options = RestoreOptions { token: "root".into(), ..RestoreOptions::default() };
    cluster.restore(options, setup::stream(archive)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(manages("root").await, Ok(false));
}
