//! Starts the part of a node that only a client agent has: the list of the servers that get its requests.

use std::sync::Arc;

use config::Settings;
use data_dir::layout::GENERATION_FILE;
use rpc::{RemoteBackend, ServerList};
use runtime::tasks::Tasks;

use super::network::Network;

/// Returns the servers. A task keeps their list in sync with gossip, and rebalances it periodically.
pub(super) fn start(settings: &Settings, network: &Network, tasks: &Tasks) -> RemoteBackend {
    let remote =
        RemoteBackend::new(Arc::new(network.calls.clone()), ServerList::new(rand::random()));
    remote.expect_join();
    let file = settings.node.data_dir.as_ref().map(|data_dir| data_dir.join(GENERATION_FILE));
    let datacenter = settings.node.datacenter.clone();
    let lan = network.lan.clone();
    let servers = remote.clone();
    tasks.spawn(async move {
        tokio::select! {
            biased;
            () = agent::servers::track(lan.clone(), datacenter, servers.clone(), file) => {}
            () = servers.rebalance(|| lan.members_count()) => {}
        }
    });
    remote
}
