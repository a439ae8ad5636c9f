//! The client side: requests of this agent become calls of HashiCorp's servers.
//!
//! It is an [`RpcClient`], so a client agent's retries and a server's paths to other datacenters treat both kinds of servers alike.

mod acl;
mod catalog;
mod certificate;
mod connection;
mod errors;
mod operations;
mod ping;
mod pool;
mod query;
mod reads;
mod replication;
mod server;
pub(crate) mod snapshots;
mod status;
#[cfg(test)]
mod tests;
mod tokens;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use model::{DefaultPolicy, Text};
use rpc::{
    ByteStream, CallError, Dialer, Envelope, Hop, Request, Response, RestoreOptions,
    RestoreSummary, RpcClient, SaveOptions, ServerAddress, SnapshotStream,
};
use tokio::runtime::Handle;
use tokio::time::Instant;

pub use self::certificate::certificate;
pub use self::ping::{PingError, Transport, ping};
pub(crate) use self::pool::Pool;
use self::server::Server;
pub use self::status::{PeersError, peers};

/// The settings of a [`Client`].
pub struct ClientConfig {
    /// Opens the connections.
    pub dialer: Dialer,
    /// Returns whether gossip lists a server as one of HashiCorp's.
    pub is_hashicorp: Box<dyn Fn(&ServerAddress) -> bool + Send + Sync>,
    /// The policy when no rule of a token matches. HashiCorp's servers don't tell theirs.
    pub default_policy: DefaultPolicy,
    /// How long a resolved token may be cached.
    pub token_ttl: Duration,
    /// Returns this server's token for ACL replication; empty if it has none.
    pub replication_token: Box<dyn Fn() -> Text + Send + Sync>,
}

impl std::fmt::Debug for ClientConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientConfig").field("dialer", &self.dialer).finish_non_exhaustive()
    }
}

/// Calls HashiCorp's servers in their protocol, and all others through the client that it wraps. Clones share the connections.
#[derive(Clone)]
pub struct Client {
    own: Arc<dyn RpcClient>,
    shared: Arc<Shared>,
}

struct Shared {
    config: ClientConfig,
    pool: Pool,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Client").field(&self.shared.config).finish()
    }
}

impl Client {
    /// Creates a client whose connections run on `runtime`.
    pub fn new(own: Arc<dyn RpcClient>, config: ClientConfig, runtime: Handle) -> Self {
        let pool = Pool::new(config.dialer.clone(), runtime);
        Self { own, shared: Arc::new(Shared { config, pool }) }
    }

    /// Closes the connections to HashiCorp's servers. Further calls to them fail.
    pub async fn shutdown(&self) {
        self.shared.pool.shutdown().await;
    }

    fn hashicorp(&self, address: &ServerAddress) -> Option<Server> {
        (self.shared.config.is_hashicorp)(address)
            .then(|| Server { shared: Arc::clone(&self.shared), address: address.clone() })
    }
}

impl RpcClient for Client {
    fn call_with_envelope(
        &self,
        address: &ServerAddress,
        hop: Hop,
        request: Request,
        envelope: Envelope,
    ) -> BoxFuture<'static, Result<Response, CallError>> {
        let Some(server) = self.hashicorp(address) else {
            return self.own.call_with_envelope(address, hop, request, envelope);
        };
        match request {
            Request::Read(request, options) => Box::pin(async move {
                reads::read(&server, request, &options).await.map(Response::Read)
            }),
            Request::Write(command, options) => Box::pin(async move {
                writes::write(&server, command, &options).await.map(Response::Write)
            }),
            Request::Operate(operation, options) => Box::pin(async move {
                operations::operate(&server, operation, &options).await.map(Response::Operate)
            }),
            Request::Ping => Box::pin(async move {
                server.send("Status.Ping", &crate::codec::Empty {}).await.map(|()| Response::Ping)
            }),
        }
    }

    fn level(
        &self,
        address: &ServerAddress,
    ) -> BoxFuture<'static, Result<rpc::FeatureLevel, CallError>> {
        match self.hashicorp(address) {
            Some(server) => Box::pin(std::future::ready(Err(server.unsupported("feature levels")))),
            None => self.own.level(address),
        }
    }

    fn server_name_check(&self) -> Option<rpc::ServerNameCheck> {
        rpc::ServerNameCheck::new(&self.shared.config.dialer)
    }

    fn save(
        &self,
        address: &ServerAddress,
        hop: Hop,
        options: SaveOptions,
    ) -> BoxFuture<'static, Result<SnapshotStream, CallError>> {
        let Some(Server { shared, address }) = self.hashicorp(address) else {
            return self.own.save(address, hop, options);
        };
        Box::pin(async move { snapshots::save(&shared.pool, &address, options).await })
    }

    fn restore(
        &self,
        address: &ServerAddress,
        hop: Hop,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, CallError>> {
        let Some(Server { shared, address }) = self.hashicorp(address) else {
            return self.own.restore(address, hop, options, archive);
        };
        Box::pin(async move { snapshots::restore(&shared.pool, &address, options, archive).await })
    }

    fn last_received(&self, address: &ServerAddress) -> Option<Instant> {
        self.own.last_received(address).max(self.shared.pool.last_received(address))
    }

    fn disconnect(&self, address: &ServerAddress) {
        self.own.disconnect(address);
        self.shared.pool.disconnect(address);
    }
}
