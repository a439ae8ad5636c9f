//! The end of a rotation of the authority. The tests announce the roots, as the agents would.

use std::time::Duration;

use consensus::NodeId;
use model::operation;
use model::trust::{
    Enrollment, RootsVersion, TrustChange, TrustRequest, TrustResponse, TrustRow, TrustStatus,
};
use rpc::OperateOptions;
use server::Config;
use tokio::time::sleep;

use crate::federation::Federation;

/// Longer than gossip and the shortest rotation take.
const SETTLED: Duration = Duration::from_secs(10);

/// Gives dc1 an authority, which dc2 shares. Other datacenters have certificates of their own.
fn enroll(config: &mut Config) {
    if config.datacenter != "dc1" {
        return;
    }
    let mut founding = TrustChange::default();
    founding.put(None, TrustRow::Authority(authority::roots::rotate(None, 0).unwrap()));
    let node = "datacenter:dc2".to_owned();
    let key_hash = authority::hash(node.as_bytes());
    let row = Enrollment { node, key_hash, is_server: true, ..Enrollment::default() };
    founding.put(None, TrustRow::Node(row));
    (config.trust.is_enrolled, config.trust.founding) = (true, Some(founding));
}

async fn ask(env: &Federation, request: TrustRequest) -> TrustStatus {
    let request = operation::Trust(Box::new(request));
    let response = env.cluster(11).operate(request, OperateOptions::default()).await;
    let TrustResponse::Status(status) = *response.unwrap() else { panic!("no status") };
    status
}

async fn announce(env: &Federation, id: NodeId, generation: usize) {
    env.dc(id / 10).servers[&id].announce_roots(RootsVersion { generation, retired: 0 });
    sleep(SETTLED).await;
}

#[tokio::test(start_paused = true)]
async fn a_rotation_waits_for_a_server_of_another_datacenter_that_restarts() {
    let mut env = Federation::start_with(&[1, 1, 1], enroll).await;
    let lagging = [env.dc(2).wan[&21].local().name];
    sleep(SETTLED).await;
    announce(&env, 21, 1).await;
    ask(&env, TrustRequest::Rotate).await;
    announce(&env, 11, 2).await;
    assert_eq!(ask(&env, TrustRequest::Status).await.waits_for, lagging);

    env.kill(21).await;
    env.run(21).await;
    sleep(SETTLED).await;
    assert_eq!(ask(&env, TrustRequest::Status).await.waits_for, lagging);

    announce(&env, 21, 2).await;
    assert!(!ask(&env, TrustRequest::Status).await.roots.is_rotating());
}

#[tokio::test(start_paused = true)]
async fn a_server_announces_the_roots_on_its_disk_from_its_start() {
    let env = Federation::start_with(&[1, 1], |config| {
        config.trust.saved_roots = authority::roots::rotate(None, 0).unwrap().roots;
    })
    .await;
    let seen = env.dc(1).wan[&11].member(&env.dc(2).wan[&21].local().name).unwrap();
    let announced = RootsVersion::from_tag(&seen.tags[RootsVersion::TAG]);
    assert_eq!(announced, Some(RootsVersion { generation: 1, retired: 0 }));
}
