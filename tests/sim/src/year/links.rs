//! The verdict of TLS on each connection: the real verifiers judge the real certificates, without a handshake.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use authority::certificates::role_name;
use futures::future::BoxFuture;
use locks::Mutex;
use model::Text;
use model::trust::Roots;
use rpc::{Connect, Socket};
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier as _;
use tls::{Authorities, ClientVerifier, ExpectedName, ServerVerifier};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::fleet::{DOMAIN, Fleet};
use crate::network::{Process, slot_at};

/// The chain that an agent presents, and its verifiers.
#[derive(Debug)]
struct Material {
    chain: Vec<CertificateDer<'static>>,
    of_servers: ServerVerifier,
    of_clients: ClientVerifier,
}

impl Material {
    fn new(chain: &str, roots: &Roots) -> Arc<Self> {
        let mut trusted = Authorities::new("the cluster's authority");
        for root in roots.trusted() {
            trusted.add(root.certificate.as_bytes().into()).expect("a root can be read");
        }
        Arc::new(Self {
            chain: wire::pem::certificates(chain.as_bytes()).expect("a chain can be read"),
            of_servers: ServerVerifier::new(trusted.clone(), ExpectedName::Dialled),
            of_clients: ClientVerifier::new(trusted, true).expect("a root is trusted"),
        })
    }
}

/// The state of TLS in a running agent.
#[derive(Debug)]
pub(super) struct Tls {
    key_hash: Text,
    material: Mutex<Arc<Material>>,
    /// The hashes of the keys that it bars.
    revoked: Mutex<BTreeSet<Text>>,
}

impl Tls {
    pub(super) fn new(key_hash: Text, chain: &str, roots: &Roots) -> Self {
        let material = Mutex::new(Material::new(chain, roots));
        Self { key_hash, material, revoked: Mutex::new(BTreeSet::new()) }
    }

    /// Uses a chain in PEM and these roots for new connections.
    pub(super) fn load(&self, chain: &str, roots: &Roots) {
        *self.material.lock() = Material::new(chain, roots);
    }

    pub(super) fn set_revoked(&self, keys: BTreeSet<Text>) {
        *self.revoked.lock() = keys;
    }

    fn material(&self) -> Arc<Material> {
        Arc::clone(&self.material.lock())
    }

    pub(super) fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.material().chain.clone()
    }

    pub(super) fn bars(&self, peer: &Self) -> bool {
        self.revoked.lock().contains(&peer.key_hash)
    }

    /// Fails if either side has revoked the other.
    fn check_keys(&self, peer: &Self) -> io::Result<()> {
        if self.bars(peer) || peer.bars(self) {
            return Err(io::Error::other("a certificate is revoked"));
        }
        Ok(())
    }

    /// Returns the verdict of both sides on a connection to a server of this datacenter.
    pub(super) fn verify(&self, server: &Self, datacenter: &str, now_ms: u64) -> io::Result<()> {
        self.check_keys(server)?;
        let (near, far) = (self.material(), server.material());
        let now = UnixTime::since_unix_epoch(Duration::from_millis(now_ms));
        let name = ServerName::try_from(role_name("server", datacenter, DOMAIN))
            .map_err(io::Error::other)?;
        let rejected = |error: rustls::Error| io::Error::other(tls::reason(&error));
        near.of_servers
            .verify_server_cert(&far.chain[0], &far.chain[1..], &name, &[], now)
            .map_err(rejected)?;
        far.of_clients
            .verify_client_cert(&near.chain[0], &near.chain[1..], now)
            .map_err(rejected)?;
        Ok(())
    }
}

/// Opens the connections of an agent.
pub(super) struct Dialer {
    pub(super) fleet: Fleet,
    pub(super) process: Process,
    pub(super) tls: Arc<Tls>,
    pub(super) datacenter: &'static str,
}

impl std::fmt::Debug for Dialer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Dialer").field("process", &self.process).finish_non_exhaustive()
    }
}

impl Connect for Dialer {
    fn connect<'a>(
        &'a self,
        address: SocketAddr,
        datacenter: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Socket>, String>> {
        Box::pin(async move {
            let socket = self.process.connect(address, datacenter).await?;
            let server = slot_at(address).and_then(|slot| self.fleet.agent(slot));
            let far = Arc::clone(&server.ok_or_else(|| format!("{address} has stopped"))?.tls);
            let datacenter = if datacenter.is_empty() { self.datacenter } else { datacenter };
            if let Err(error) = self.tls.verify(&far, datacenter, self.fleet.now_ms()) {
                self.fleet.note("rejected connections", || {
                    format!("from {} to {address}: {error}", self.process.slot)
                });
                return Err(error.to_string());
            }
            Ok(Box::new(Stream { socket, near: Arc::clone(&self.tls), far }) as Box<dyn Socket>)
        })
    }
}

/// The dialling end of a verified connection. It fails once either side revokes the other.
struct Stream {
    socket: Box<dyn Socket>,
    near: Arc<Tls>,
    far: Arc<Tls>,
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.near.check_keys(&self.far)?;
        Pin::new(&mut self.socket).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.near.check_keys(&self.far)?;
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

impl rpc::Tracked for Stream {
    fn delivery(&mut self) -> Option<rpc::Delivery> {
        self.socket.delivery()
    }

    fn discard_undelivered(&mut self) {
        self.socket.discard_undelivered();
    }
}
