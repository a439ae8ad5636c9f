//! A TLS stream that ends when the key of its peer is revoked.

use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use locks::watch;
use rustls::CommonState;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;

use super::PeerIdentity;

/// The SHA-256 hashes of the public keys that are barred.
pub(super) type RevokedKeys = BTreeSet<Vec<u8>>;

/// A TLS stream, as client or as server. Once the peer's key is revoked, reads and writes fail, also a read that waits.
pub struct Stream<T> {
    inner: TlsStream<T>,
    /// `None` if the peer has no verified certificate.
    revocation: Option<Revocation>,
}

struct Revocation {
    key_hash: Vec<u8>,
    keys: watch::Receiver<RevokedKeys>,
    is_revoked: bool,
    /// Wakes a read that waits.
    revoked: Pin<Box<dyn Future<Output = ()> + Send + Sync>>,
}

/// Completes when this key is barred.
pub(super) async fn revoked(mut keys: watch::Receiver<RevokedKeys>, key_hash: Vec<u8>) {
    while !keys.borrow_and_update().contains(&key_hash) {
        if keys.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

impl<T> Stream<T> {
    /// Wraps a stream whose peer is not checked.
    pub(super) fn unchecked(inner: impl Into<TlsStream<T>>) -> Self {
        Self { inner: inner.into(), revocation: None }
    }

    /// Wraps a stream that ends when `keys` has the key of its peer.
    pub(super) fn new(
        inner: impl Into<TlsStream<T>>,
        mut keys: watch::Receiver<RevokedKeys>,
    ) -> Self {
        let mut stream = Self::unchecked(inner);
        stream.revocation = stream.peer_key_hash().map(|key_hash| {
            let is_revoked = keys.borrow_and_update().contains(&key_hash);
            let revoked = Box::pin(revoked(keys.clone(), key_hash.clone()));
            Revocation { key_hash, keys, is_revoked, revoked }
        });
        stream
    }

    /// Returns this stream, which then outlasts the revocation of its peer.
    pub(super) fn without_check(self) -> Self {
        Self { revocation: None, ..self }
    }

    /// Returns the underlying stream and the state of TLS.
    pub fn get_ref(&self) -> (&T, &CommonState) {
        self.inner.get_ref()
    }

    /// Like [`get_ref`](Self::get_ref), for changes.
    pub fn get_mut(&mut self) -> (&mut T, &mut CommonState) {
        self.inner.get_mut()
    }

    /// Returns the SHA-256 hash of the peer's SubjectPublicKeyInfo, if it has shown a certificate.
    pub fn peer_key_hash(&self) -> Option<Vec<u8>> {
        self.peer().key_hash()
    }

    /// Returns the identity of the peer.
    pub fn peer(&self) -> PeerIdentity {
        PeerIdentity::from_chain(self.get_ref().1.peer_certificates())
    }

    /// Fails if the peer's key is revoked. It takes no lock unless the keys have changed.
    pub(super) fn check(&mut self) -> io::Result<()> {
        let Some(it) = &mut self.revocation else { return Ok(()) };
        if !it.is_revoked && it.keys.has_changed().unwrap_or(false) {
            it.is_revoked = it.keys.borrow_and_update().contains(&it.key_hash);
        }
        if it.is_revoked {
            return Err(io::Error::other("its certificate belongs to a revoked node"));
        }
        Ok(())
    }
}

impl<T> fmt::Debug for Stream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream").finish_non_exhaustive()
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Stream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check()?;
        let read = Pin::new(&mut self.inner).poll_read(cx, buffer);
        if let Some(it) = self.revocation.as_mut().filter(|_| read.is_pending()) {
            it.is_revoked = it.revoked.as_mut().poll(cx).is_ready();
            self.check()?;
        }
        read
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        Pin::new(&mut self.inner).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check()?;
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check()?;
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
