//! Keyring operations over several datacenters.

use std::time::Duration;

use gossip::Status;
use model::KeyringVerb::{Install, List, Remove, Use};
use model::{KeyringPool, KeyringVerb, operation};
use rpc::OperateOptions;
use tokio::time::sleep;

use crate::federation::{Federation, wan_address};

const OLD: &str = "AAAAAAAAAAAAAAAAAAAAAA==";
const NEW: &str = "pUqJrVyVRj5jsiYEkM/tFQ==";

/// Starts two datacenters, and restarts them with the key [`OLD`].
async fn encrypted() -> Federation {
    let mut env = Federation::start(&[2, 1]).await;
    for id in [11, 12, 21] {
        env.kill(id).await;
        env.dc_mut(id / 10).gossip_key = Some(vec![0; 16]);
    }
    for id in [11, 12, 21] {
        env.run(id).await;
    }
    sleep(Duration::from_secs(2)).await;
    env
}

async fn keyring(env: &Federation, id: u64, verb: KeyringVerb) -> Vec<KeyringPool> {
    env.cluster(id).operate(operation::Keyring(verb), OperateOptions::default()).await.unwrap()
}

fn rotation() -> [KeyringVerb; 3] {
    [Install(NEW.to_owned()), Use(NEW.to_owned()), Remove(OLD.to_owned())]
}

async fn wait_for_status(env: &Federation, name: &str, status: Status) {
    let has_status = || env.dc(1).wan[&11].member(name).is_some_and(|it| it.status == status);
    env.dc(1).wait_until("the member's status changes", has_status).await;
}

async fn assert_rotated(env: &Federation) {
    let pools = keyring(env, 11, List).await;
    let listed: Vec<_> = pools.iter().map(|it| (it.wan, &*it.datacenter, it.members)).collect();
    assert_eq!(listed, [(true, "dc1", 3), (false, "dc1", 2), (false, "dc2", 1)], "{pools:?}");
    for pool in pools {
        assert_eq!(pool.keys, [(NEW.to_owned(), pool.members)].into(), "{pool:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn any_server_changes_all_pools() {
    let env = encrypted().await;
    for (id, verb) in [11, 21, 12].into_iter().zip(rotation()) {
        let pools = keyring(&env, id, verb).await;
        assert!(pools.iter().all(|pool| pool.error.is_empty()), "{pools:?}");
    }
    assert_rotated(&env).await;
}

#[tokio::test(start_paused = true)]
async fn a_datacenter_that_was_away_is_named_and_can_catch_up() {
    let env = encrypted().await;
    env.cut(1, 2);
    wait_for_status(&env, "server-21.dc2", Status::Failed).await;
    for verb in rotation() {
        let mut failed = keyring(&env, 11, verb).await;
        failed.retain(|pool| !pool.error.is_empty());
        assert!(failed.len() == 1 && failed[0].error.contains("keys of dc2"), "{failed:?}");
    }
    env.heal();
    for verb in rotation() {
        keyring(&env, 21, verb).await;
    }
    wait_for_status(&env, "server-21.dc2", Status::Alive).await;
    // Requests use the path again after its next probe.
    sleep(Duration::from_secs(2)).await;
    assert_rotated(&env).await;
}

#[tokio::test(start_paused = true)]
async fn a_server_outside_the_wan_pool_takes_part() {
    let env = encrypted().await;
    let (alone, others) = ([wan_address(12)], [11, 21].map(wan_address));
    env.wan_net.cut(&alone, &others);
    env.wan_net.cut(&others, &alone);
    wait_for_status(&env, "server-12.dc1", Status::Failed).await;
    for verb in rotation() {
        keyring(&env, 11, verb).await;
    }
    env.heal();
    wait_for_status(&env, "server-12.dc1", Status::Alive).await;
    assert_rotated(&env).await;
}
