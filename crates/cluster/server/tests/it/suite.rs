//! Runs the shared `Cluster` test suite against an in-process server.

use rpc::Cluster;
use testkit::{TestCluster, cluster_suite};

use crate::setup::{SingleServer, config};

impl TestCluster for SingleServer {
    fn cluster(&self) -> Cluster {
        self.cluster.clone()
    }
}

#[tokio::test]
async fn a_server_in_this_process_passes() {
    let single = SingleServer::start(config("a")).await;
    cluster_suite(&single).await;
    single.server.shutdown().await;
}
