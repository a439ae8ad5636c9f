use super::*;
use crate::MemoryDisk;
use crate::sim::{ListMachine, SimNetwork, Trace};

/// The checked locks panic if any of these calls takes one twice, which with threads would be a deadlock.
#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_reports_its_status() {
    let network = SimNetwork::new(1, Trace::begin());
    let mut members = Vec::new();
    for id in 1..=2 {
        let config = Config { id, seed: id, ..Config::default() };
        let (disk, transport) = (Arc::new(MemoryDisk::new()), Arc::new(network.transport(id)));
        let started = Consensus::start(config, disk, Box::new(ListMachine::new()), transport);
        members.push(started.await.unwrap());
        network.connect(&members[members.len() - 1]);
    }
    let voters = members.iter().map(|it| it.config().peer(it.id())).collect();
    members[0].bootstrap(voters).await.unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    let leader = members.iter().find(|it| it.status().state == State::Leader).unwrap();
    network.cut(1, 2);
    network.cut(2, 1);
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(leader.health().lacks_quorum());
    let status = leader.status();
    assert_eq!((status.leader, leader.has_lease()), (None, false));
    assert!(status.last_contact > Some(Duration::from_secs(9)));
    assert_eq!(leader.state_age(), status.last_contact);
}
