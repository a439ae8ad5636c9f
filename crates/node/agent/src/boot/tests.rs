use std::sync::Arc;

use model::{CommandResponse, NodeServices, PASSING, ReadResponse};
use testkit::{FakeCluster, FakeResponse, ReceivedRequest};

use super::*;

const FORMER: &str = "0b7ff1f3-3c5c-4b1e-9d0e-6a3f5f1c2d11";
const PRESENT: &str = "5d1c2a6e-8f0b-4c47-a3d2-91e7b64f0c58";

fn start(dir: &Path, id: &str) -> Boot {
    Boot::compare(dir.join(FILE), id.to_owned())
}

fn rebooted(dir: &Path) -> Boot {
    start(dir, FORMER);
    start(dir, PRESENT)
}

fn node(id: &str) -> Node {
    Node { name: "n1".into(), id: id.into(), ..Node::default() }
}

fn push_catalog(servers: &FakeCluster, id: &str, status: &str) {
    let node = NodeServices { node: Arc::new(node(id)), services: Vec::new() };
    let health = Check { check_id: SERF_HEALTH.into(), status: status.into(), ..Check::default() };
    let checks = ReadResponse::HealthNode(vec![Arc::new(health)]);
    for response in [ReadResponse::CatalogNode(Some(node)), checks] {
        servers.push_response(FakeResponse::Read(response, rpc::Meta::default()));
    }
}

async fn clean_up(boot: &Boot, servers: &FakeCluster) {
    boot.clone().end_former_sessions(servers.cluster(), node("own"), "agent".into()).await;
}

/// Returns the statuses that were written.
fn written(servers: &FakeCluster) -> Vec<Text> {
    let checks = servers.take_requests().into_iter().flat_map(|request| match request {
        ReceivedRequest::Write(Command::Register(registration), _) => registration.checks,
        _ => Vec::new(),
    });
    checks.map(|check| check.status).collect()
}

#[test]
fn only_another_id_is_a_reboot() {
    let dir = tempfile::tempdir().unwrap();
    for (content, is_same, is_reboot) in
        [(PRESENT, true, false), (FORMER, false, true), ("", false, false), ("\0\0", false, false)]
    {
        fs::write(dir.path().join(FILE), format!("{content}\r\n")).unwrap();
        let boot = start(dir.path(), PRESENT);
        assert_eq!((boot.is_same(), boot.due.is_some()), (is_same, is_reboot), "{content:?}");
        // A start that has not ended the sessions leaves that to the next one.
        assert_eq!(start(dir.path(), PRESENT).is_same(), !is_reboot, "{content:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn new_sessions_wait_for_the_end_of_the_former_ones() {
    let (dir, servers) = (tempfile::tempdir().unwrap(), FakeCluster::new());
    let boot = rebooted(dir.path());
    assert!(boot.admit_session().await.is_err());
    servers.push_response(FakeResponse::Error(Error::NoLeader));
    push_catalog(&servers, "own", PASSING);
    servers.push_response(FakeResponse::Write(CommandResponse::Nothing));
    let create = async {
        boot.admit_session().await.unwrap();
        assert_eq!(written(&servers), [CRITICAL, PASSING].map(Text::from));
        assert!(start(dir.path(), PRESENT).is_same());
    };
    tokio::join!(create, clean_up(&boot, &servers));
}

#[tokio::test(start_paused = true)]
async fn a_failed_node_and_that_of_another_agent_stay_as_they_are() {
    for (id, status) in [("own", CRITICAL), ("other", PASSING)] {
        let (dir, servers) = (tempfile::tempdir().unwrap(), FakeCluster::new());
        push_catalog(&servers, id, status);
        clean_up(&rebooted(dir.path()), &servers).await;
        assert!(written(&servers).is_empty(), "{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_denied_agent_tries_again_until_there_is_a_new_session() {
    let (dir, servers) = (tempfile::tempdir().unwrap(), FakeCluster::new());
    let boot = rebooted(dir.path());
    (0..3).for_each(|_| servers.push_response(FakeResponse::Error(Error::AclNotFound)));
    let create = async {
        sleep(DENIED_DELAY * 3 / 2).await;
        boot.admit_session().await.unwrap();
    };
    tokio::join!(create, clean_up(&boot, &servers));
    assert_eq!(servers.take_requests().len(), 2);
    assert!(start(dir.path(), PRESENT).is_same());
}
