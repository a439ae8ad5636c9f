//! TLS handshakes, limited in time and number.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use locks::Mutex;
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::{CertificateDer, IpAddr, Ipv4Addr, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::{PeerIdentity, Stream, Tls};

/// The timeout of a handshake, as client and as server.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of concurrent incoming handshakes of one kind. Each uses about 20 kB, and normally
/// takes milliseconds.
pub(super) const HANDSHAKES_MAX: usize = 512;

/// Why a TLS handshake failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HandshakeError {
    /// It exceeded [`HANDSHAKE_TIMEOUT`].
    #[error("TLS handshake timed out")]
    TimedOut,
    /// It was the oldest one when the maximum number was exceeded.
    #[error("TLS handshake aborted: too many in progress")]
    Evicted,
    /// The name of the datacenter is not valid in a host name.
    #[error("{0:?} is not a valid server name")]
    Name(String),
    /// The peers share no TLS version, or one of them rejected the other's certificate.
    #[error("TLS handshake failed: {}", crate::io_reason(.0).unwrap_or_else(|| .0.to_string()))]
    Failed(#[source] io::Error),
    /// A reload has removed the certificate or the authorities.
    #[error("TLS is no longer configured")]
    NotConfigured,
}

/// Accepts TLS connections.
#[derive(Clone, Debug)]
pub struct Acceptor {
    tls: Tls,
    endpoint: Endpoint,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Endpoint {
    Rpc,
    Https,
    Applicants,
}

impl Acceptor {
    pub(super) fn rpc(tls: Tls) -> Self {
        Self { tls, endpoint: Endpoint::Rpc }
    }

    pub(super) fn applicants(tls: Tls) -> Self {
        Self { tls, endpoint: Endpoint::Applicants }
    }

    pub(super) fn https(tls: Tls) -> Self {
        Self { tls, endpoint: Endpoint::Https }
    }

    /// Performs a handshake with a client, and returns the stream and the client's identity.
    ///
    /// If there are too many concurrent handshakes, the oldest is aborted, so that slow or malicious
    /// clients don't lock out others.
    ///
    /// # Errors
    /// If the handshake fails. The connection is closed in that case.
    pub async fn accept<T>(&self, stream: T) -> Result<(Stream<T>, PeerIdentity), HandshakeError>
    where
        T: AsyncRead + AsyncWrite + Unpin,
    {
        admit(&self.tls, self.handshake(stream).await?)
    }

    /// Like [`accept`](Self::accept), but also returns the stream of a client whose key is revoked.
    ///
    /// # Errors
    /// If the handshake fails. The connection is closed in that case.
    pub async fn accept_even_revoked<T>(&self, stream: T) -> Result<Accepted<T>, HandshakeError>
    where
        T: AsyncRead + AsyncWrite + Unpin,
    {
        let mut stream = Stream::new(self.handshake(stream).await?, self.tls.0.revoked.subscribe());
        let identity = stream.peer();
        Ok(if stream.check().is_ok() {
            Accepted::Valid(stream, identity)
        } else {
            Accepted::Revoked(stream.without_check(), identity)
        })
    }

    async fn handshake<T>(&self, stream: T) -> Result<TlsStream<T>, HandshakeError>
    where
        T: AsyncRead + AsyncWrite + Unpin,
    {
        let (config, handshakes) = self.parts();
        let config = config.ok_or(HandshakeError::NotConfigured)?;
        let permit = handshakes.acquire();
        let handshake = TlsAcceptor::from(config).accept(stream);
        let stream = tokio::select! {
            biased;
            () = permit.evicted() => return Err(HandshakeError::Evicted),
            done = timeout(HANDSHAKE_TIMEOUT, handshake) => done
                .map_err(|_| HandshakeError::TimedOut)?
                .map_err(HandshakeError::Failed)?,
        };
        Ok(stream.into())
    }

    fn parts(&self) -> (Option<Arc<ServerConfig>>, &Arc<Handshakes>) {
        let current = self.tls.0.current.load();
        match self.endpoint {
            Endpoint::Rpc => (current.rpc_server.clone(), &self.tls.0.rpc_handshakes),
            Endpoint::Applicants => {
                (current.applicant_server.clone(), &self.tls.0.applicant_handshakes)
            }
            Endpoint::Https => (current.https_server.clone(), &self.tls.0.https_handshakes),
        }
    }
}

/// A client that has completed its handshake.
#[derive(Debug)]
pub enum Accepted<T> {
    /// Its stream ends when its key is revoked.
    Valid(Stream<T>, PeerIdentity),
    /// Its key is revoked, so nothing that it sends can be trusted.
    Revoked(Stream<T>, PeerIdentity),
}

/// Opens TLS connections to servers. The caller limits their number.
#[derive(Clone, Debug)]
pub struct Connector {
    tls: Tls,
}

impl Connector {
    pub(super) fn new(tls: Tls) -> Self {
        Self { tls }
    }

    /// Performs a handshake with a server of this datacenter, and returns the stream and the
    /// server's identity. The certificate's chain is always verified, its name as configured.
    ///
    /// # Errors
    /// If the handshake fails. The connection is closed in that case.
    pub async fn connect<T>(
        &self,
        stream: T,
        datacenter: &str,
    ) -> Result<(Stream<T>, PeerIdentity), HandshakeError>
    where
        T: AsyncRead + AsyncWrite + Unpin,
    {
        let config = self.tls.0.current.load().client.clone();
        let config = config.ok_or(HandshakeError::NotConfigured)?;
        let name = self.tls.0.config.server_certificate_name(datacenter);
        let name = match ServerName::try_from(name.clone()) {
            Ok(name) => name,
            Err(_) if self.tls.0.config.verify_server_hostname => {
                return Err(HandshakeError::Name(name));
            }
            // The name isn't verified. An address is not sent to the server (SNI).
            Err(_) => ServerName::IpAddress(IpAddr::V4(Ipv4Addr::from([0, 0, 0, 0]))),
        };
        let handshake = TlsConnector::from(config).connect(name, stream);
        let stream = timeout(HANDSHAKE_TIMEOUT, handshake)
            .await
            .map_err(|_| HandshakeError::TimedOut)?
            .map_err(HandshakeError::Failed)?;
        admit(&self.tls, stream.into())
    }
}

/// Completes a handshake, unless the peer is revoked.
fn admit<T>(tls: &Tls, stream: TlsStream<T>) -> Result<(Stream<T>, PeerIdentity), HandshakeError> {
    let mut stream = Stream::new(stream, tls.0.revoked.subscribe());
    stream.check().map_err(HandshakeError::Failed)?;
    let identity = stream.peer();
    Ok((stream, identity))
}

/// Performs a handshake that only proves that the server has the key of its certificate, and returns its chain.
///
/// The caller must verify the chain before it sends anything.
///
/// # Errors
/// If the handshake fails.
pub async fn connect_unverified<T>(
    stream: T,
) -> Result<(Stream<T>, Vec<CertificateDer<'static>>), HandshakeError>
where
    T: AsyncRead + AsyncWrite + Unpin,
{
    let config = ClientConfig::builder_with_provider(crate::provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| HandshakeError::Failed(io::Error::other(error)))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(crate::InsecureServerVerifier::new()))
        .with_no_client_auth();
    let no_name = ServerName::IpAddress(IpAddr::V4(Ipv4Addr::from([0, 0, 0, 0])));
    let stream =
        timeout(HANDSHAKE_TIMEOUT, TlsConnector::from(Arc::new(config)).connect(no_name, stream))
            .await
            .map_err(|_| HandshakeError::TimedOut)?
            .map_err(HandshakeError::Failed)?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    Ok((Stream::unchecked(stream), chain))
}

/// The incoming handshakes of one kind, oldest first.
#[derive(Debug, Default)]
pub(super) struct Handshakes {
    pending: Mutex<Pending>,
}

#[derive(Debug, Default)]
struct Pending {
    next_id: u64,
    handshakes: BTreeMap<u64, Arc<Notify>>,
}

impl Handshakes {
    fn acquire(self: &Arc<Self>) -> HandshakePermit {
        let evicted = Arc::new(Notify::new());
        let mut open = self.lock();
        if open.handshakes.len() >= HANDSHAKES_MAX
            && let Some((_, oldest)) = open.handshakes.pop_first()
        {
            // Stores the notification if the handshake doesn't wait for it yet.
            oldest.notify_one();
        }
        let id = open.next_id;
        open.next_id += 1;
        open.handshakes.insert(id, Arc::clone(&evicted));
        drop(open);
        HandshakePermit { handshakes: Arc::clone(self), id, evicted }
    }

    #[cfg(test)]
    pub(super) fn open(&self) -> usize {
        self.lock().handshakes.len()
    }

    fn lock(&self) -> locks::MutexGuard<'_, Pending> {
        // No code that can panic runs while the lock is held.
        self.pending.lock()
    }
}

/// The permit of a handshake; dropping it releases the slot.
struct HandshakePermit {
    handshakes: Arc<Handshakes>,
    id: u64,
    evicted: Arc<Notify>,
}

impl HandshakePermit {
    async fn evicted(&self) {
        self.evicted.notified().await;
    }
}

impl Drop for HandshakePermit {
    fn drop(&mut self) {
        self.handshakes.lock().handshakes.remove(&self.id);
    }
}
