//! The proof of the gossip key with which a connection for the log begins, where no certificate admits servers.
//!
//! It is a mutual challenge and response (ISO/IEC 9798-4). Each side authenticates its role and both nonces, so a proof
//! can be neither replayed nor reflected. The caller goes first, so a stranger gets nothing but a nonce.
//! What follows the proof is not protected from someone who can alter the traffic between servers; that needs TLS.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use locks::watch;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::preface::PROOF;
use crate::streams::{Connect, Socket};

const NONCE_BYTES: usize = 16;
const CALLER: &[u8] = b"consul log connection: caller";
const LISTENER: &[u8] = b"consul log connection: listener";

type Nonce = [u8; NONCE_BYTES];
type Sign = dyn Fn(&[u8]) -> Vec<u8> + Send + Sync;
type Verify = dyn Fn(&[u8], &[u8]) -> bool + Send + Sync;

/// Proves and verifies the gossip key. Clones share whether that is required.
#[derive(Clone)]
pub struct KeyProof {
    sign: Arc<Sign>,
    verify: Arc<Verify>,
    is_required: Arc<watch::Sender<bool>>,
}

impl fmt::Debug for KeyProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyProof").finish_non_exhaustive()
    }
}

impl KeyProof {
    /// Creates it from functions that make a tag of at most 255 bytes for a message, and verify a message and its tag.
    pub fn new(
        sign: impl Fn(&[u8]) -> Vec<u8> + Send + Sync + 'static,
        verify: impl Fn(&[u8], &[u8]) -> bool + Send + Sync + 'static,
    ) -> Self {
        let is_required = Arc::new(watch::Sender::new(false));
        Self { sign: Arc::new(sign), verify: Arc::new(verify), is_required }
    }

    /// Refuses connections without the proof from now on, in both directions, and ends those that were accepted.
    pub fn require(&self) {
        self.is_required.send_replace(true);
    }

    /// Completes once the proof is required.
    pub(crate) async fn required(&self) {
        // The sender is a part of `self`, so the channel stays open.
        let _ = self.is_required.subscribe().wait_for(|is_required| *is_required).await;
    }

    /// Opens a connection for the log. Until the proof is required, a server that refuses it is called without.
    pub(crate) async fn connect(
        &self,
        connector: &dyn Connect,
        address: SocketAddr,
        limit: Duration,
    ) -> Result<Box<dyn Socket>, String> {
        let mut socket = connector.connect(address, "").await?;
        match timeout(limit, self.offer(&mut socket)).await {
            Ok(Ok(())) => Ok(socket),
            Ok(Err(_)) if !*self.is_required.borrow() => connector.connect(address, "").await,
            Ok(Err(error)) => Err(format!(
                "{address} has not proved the gossip key ({error}); compare the keys with 'consul keyring -list'"
            )),
            Err(_) => Err(format!("failed to get conn: dial tcp {address}: i/o timeout")),
        }
    }

    async fn offer(&self, stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
        send(stream, &[PROOF]).await?;
        let nonces = [rand::random(), read_nonce(stream).await?];
        send(stream, &[&nonces[0][..], &self.tag(CALLER, &nonces)?].concat()).await?;
        self.expect(stream, LISTENER, &nonces).await
    }

    /// Answers a caller that has sent [`PROOF`].
    pub(crate) async fn accept(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> io::Result<()> {
        let own: Nonce = rand::random();
        send(stream, &own).await?;
        let nonces = [read_nonce(stream).await?, own];
        self.expect(stream, CALLER, &nonces).await?;
        send(stream, &self.tag(LISTENER, &nonces)?).await
    }

    /// Returns the tag of a role, after its length.
    fn tag(&self, role: &[u8], nonces: &[Nonce; 2]) -> io::Result<Vec<u8>> {
        let tag = (self.sign)(&[role, nonces.as_flattened()].concat());
        Ok([vec![u8::try_from(tag.len()).map_err(io::Error::other)?], tag].concat())
    }

    async fn expect(
        &self,
        stream: &mut (impl AsyncRead + Unpin),
        role: &[u8],
        nonces: &[Nonce; 2],
    ) -> io::Result<()> {
        let mut tag = [0; u8::MAX as usize];
        let tag = &mut tag[..usize::from(stream.read_u8().await?)];
        stream.read_exact(tag).await?;
        let is_valid = (self.verify)(&[role, nonces.as_flattened()].concat(), tag);
        is_valid.then_some(()).ok_or_else(|| io::Error::other("it has another key"))
    }
}

async fn read_nonce(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Nonce> {
    let mut nonce = [0; NONCE_BYTES];
    stream.read_exact(&mut nonce).await.map(|_| nonce)
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}
