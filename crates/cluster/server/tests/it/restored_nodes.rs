//! The nodes that a restore brings back, and that gossip doesn't know.

use std::time::Duration;

use model::{
    CatalogNodes, Check, Command, DeregisterTarget, Deregistration, Node, PASSING, Registration,
    SERF_HEALTH, Uuid,
};
use rpc::{Consistency, SaveOptions};
use tokio::time::sleep;

use crate::servers::TestServers;

/// Starts a cluster whose servers have the node ids after `first_id`.
async fn cluster(first_id: u128) -> TestServers {
    let env = TestServers::expecting(3).await;
    for (slot, pool) in &env.pool {
        let id = Uuid::from_u128(first_id + u128::from(*slot));
        pool.update_tags(&[("id", Some(id.to_string()))]).unwrap();
    }
    // The servers' agents would register their ids.
    for slot in 1..=3 {
        let node = Node {
            name: crate::servers::peer(slot).name.into(),
            address: crate::servers::address(slot).ip().to_string().into(),
            id: Uuid::from_u128(first_id + u128::from(slot)).to_string().into(),
            ..Node::default()
        };
        sleep(Duration::from_secs(2)).await;
        register(&env, Registration { node, ..Registration::default() }).await;
    }
    env
}

async fn register(env: &TestServers, registration: Registration) {
    env.write(1, Command::Register(Box::new(registration))).await.unwrap();
}

/// Saves a snapshot with an external node and with the node `gone`, which then leaves the catalog.
async fn save_with_departed_node(env: &TestServers) -> Vec<u8> {
    let node =
        |name: &str| Node { name: name.into(), address: "10.9.9.9".into(), ..Node::default() };
    let check = Check { check_id: SERF_HEALTH.into(), status: PASSING.into(), ..Check::default() };
    let gone = Registration { node: node("Gone"), checks: vec![check], ..Registration::default() };
    register(env, gone).await;
    register(env, Registration { node: node("external"), ..Registration::default() }).await;
    let mut save = env.cluster(env.leader().await).save(SaveOptions::default()).await.unwrap();
    let mut archive = Vec::new();
    while let Some(piece) = save.archive.next().await {
        archive.extend_from_slice(&piece.unwrap());
    }
    let gone = Deregistration { node: "Gone".into(), target: DeregisterTarget::Node };
    env.write(1, Command::Deregister(gone)).await.unwrap();
    archive
}

async fn has_departed_node(env: &TestServers) -> bool {
    let nodes = env.read(1, CatalogNodes, Consistency::Default).await.unwrap().response;
    let (gone, others): (Vec<_>, Vec<_>) = nodes.iter().partition(|it| it.name == "Gone");
    assert_eq!(others.len(), 4, "the servers and the external node stay");
    !gone.is_empty()
}

#[tokio::test(start_paused = true)]
async fn only_the_own_snapshot_of_a_settled_cluster_loses_its_unknown_nodes_at_once() {
    let foreign = save_with_departed_node(&cluster(100).await).await;
    let env = cluster(200).await;
    let own = save_with_departed_node(&env).await;
    for (what, archive, seconds) in [
        ("the servers have just started", &own, 50),
        ("another cluster's snapshot", &foreign, 50),
        ("the same one again", &foreign, 50),
        ("its own snapshot", &own, 0),
    ] {
        env.restore(1, archive.clone()).await.unwrap();
        sleep(Duration::from_secs(seconds.max(1))).await;
        assert_eq!(has_departed_node(&env).await, seconds > 0, "{what}");
        sleep(Duration::from_secs(25)).await;
        assert!(!has_departed_node(&env).await, "{what}");
    }
}
