//! A node's ways to other members: its gossip pools, and its connections to servers.

use std::sync::Arc;

use agent::SharedToken;
use anyhow::Result;
use config::Settings;
use gossip::{Gossip, PoolKind};
use interop::calls;
use interop::guards::Guards;
use pools::{BoundPool, key_proof};
use rpc::{KeyProof, Pool, PoolConfig};
use runtime::tasks::Tasks;
use tls::Tls;
use tokio::runtime::Handle;

/// The pools and connections of a node.
pub(crate) struct Network {
    pub(crate) lan: Gossip,
    /// `None` on a client agent, and on a server whose default WAN port is in use.
    pub(crate) wan: Option<Gossip>,
    pub(super) tls: Tls,
    /// Shows the gossip key on the connections for the log, if no certificate guards them.
    pub(super) proof: Option<KeyProof>,
    /// The connections to our own servers.
    pub(super) connections: Pool,
    /// Sends each request to our servers or to HashiCorp's.
    pub(super) calls: netrpc::Client,
}

impl Network {
    /// Starts the pools, those of a server behind its guards.
    pub(super) async fn start(
        settings: &Settings,
        tls: &Tls,
        lan: BoundPool,
        wan: Option<BoundPool>,
        guards: &Arc<Guards>,
        replication_token: SharedToken,
        workers: &Handle,
    ) -> Result<Self> {
        let gate = |kind| settings.server.enabled.then(|| guards.gate(kind));
        let lan = lan.start(gate(PoolKind::Lan)).await?;
        let wan = match wan {
            Some(wan) => Some(wan.start(gate(PoolKind::Wan)).await?),
            None => None,
        };
        let pools = Vec::from_iter([&lan].into_iter().chain(&wan).cloned());
        guards.attach_pools(pools.clone());

        let proof = key_proof::of(settings, &lan);
        let config =
            PoolConfig { source: calls::source_address(settings), ..PoolConfig::default() };
        let datacenter = &settings.node.datacenter;
        let connections =
            Pool::with_requests_on(workers.clone(), config, Some(tls.clone()), datacenter);
        let connections = connections.with_proof(proof.clone());
        let calls =
            calls::client(settings, &connections, tls, pools, replication_token, workers.clone());
        Ok(Self { lan, wan, tls: tls.clone(), proof, connections, calls })
    }

    /// Returns the WAN pool, if there is one, and the LAN pool.
    pub(super) fn pools(&self) -> impl Iterator<Item = &Gossip> {
        self.wan.iter().chain([&self.lan])
    }

    /// Starts the tasks that log the members' events, and verify those that claim to be servers.
    pub(super) fn watch_members(&self, tasks: &Tasks) {
        for pool in self.pools() {
            tasks.spawn(agent::member_events::log(pool.clone()));
        }
        if self.tls.raft_needs_server_certificate() {
            for pool in self.pools() {
                tasks.spawn(agent::servers::require_certificates(
                    pool,
                    Arc::new(self.calls.clone()),
                ));
            }
        }
    }

    pub(super) async fn shutdown(&self) {
        self.connections.shutdown().await;
        self.calls.shutdown().await;
        if let Some(wan) = &self.wan {
            wan.shutdown().await;
        }
        self.lan.shutdown().await;
    }
}
