//! Messages on a connection without yamux.

use bytes::{Buf as _, Bytes, BytesMut};
use rpc::Reservation;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::connection_error::ConnectionError;
use crate::framing::{CallHeader, Splitter};
use crate::link::WRITE_TIMEOUT;

/// The size of a read of a message. A connection keeps such a buffer while it waits.
const READ_SIZE: usize = 1 << 10;

/// The size of a read of an archive, and of a write that must make progress.
const CHUNK_SIZE: usize = 64 << 10;

/// The receiving half of a connection.
pub(crate) struct Reader<T> {
    io: T,
    unread: BytesMut,
}

impl<T: AsyncRead + Unpin> Reader<T> {
    /// Creates a reader whose input starts with the bytes that were `received` already.
    pub(crate) fn new(io: T, received: &[u8]) -> Self {
        Self { io, unread: received.into() }
    }

    /// Reads the next message. Its bytes are charged to `reservation` while it is incomplete.
    pub(crate) async fn message(
        &mut self,
        mut splitter: Splitter,
        mut reservation: Option<Reservation>,
    ) -> Result<Bytes, ConnectionError> {
        loop {
            let mut input = &self.unread[..];
            let message = splitter.push(&mut input).map_err(ConnectionError::invalid_data)?;
            self.unread.advance(self.unread.len() - input.len());
            if let Some(message) = message {
                return Ok(message);
            }
            if reservation.as_mut().is_some_and(|it| !it.resize(splitter.buffered())) {
                return Err(ConnectionError::TooManyIncompleteBytes);
            }
            if self.fill(READ_SIZE).await? == 0 {
                return Err(ConnectionError::ClosedByPeer);
            }
        }
    }

    /// Reads the next bytes; `None` at the end.
    pub(crate) async fn chunk(&mut self) -> Result<Option<Bytes>, ConnectionError> {
        let has_ended = self.unread.is_empty() && self.fill(CHUNK_SIZE).await? == 0;
        Ok((!has_ended).then(|| self.unread.split().freeze()))
    }

    /// Completes when the peer has closed the connection, unless it sends more before that.
    pub(crate) async fn closed(&mut self) {
        if !self.unread.is_empty() || self.fill(READ_SIZE).await.is_ok_and(|count| count > 0) {
            std::future::pending().await
        }
    }

    async fn fill(&mut self, size: usize) -> Result<usize, ConnectionError> {
        self.unread.reserve(size);
        match self.io.read_buf(&mut self.unread).await {
            // 0.7.1 closes the socket under TLS without an alert. Messages and archives reveal a truncation themselves.
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => Ok(0),
            result => result.map_err(ConnectionError::Read),
        }
    }
}

/// Writes and flushes bytes, as long as the peer keeps reading.
pub(crate) async fn write(
    io: &mut (impl AsyncWrite + Unpin),
    bytes: &[u8],
) -> Result<(), ConnectionError> {
    for chunk in bytes.chunks(CHUNK_SIZE) {
        let write = async {
            io.write_all(chunk).await?;
            io.flush().await
        };
        let written =
            timeout(WRITE_TIMEOUT, write).await.map_err(|_| ConnectionError::NotReading)?;
        written.map_err(ConnectionError::Write)?;
    }
    Ok(())
}

/// Makes the only call of a connection, and returns the body of its response, which may have `limit` bytes.
pub(crate) async fn call(
    mut io: impl AsyncRead + AsyncWrite + Unpin,
    method: &'static str,
    body: &[u8],
    limit: usize,
) -> Result<Bytes, ConnectionError> {
    write(&mut io, &[&CallHeader::request(method, 1)[..], body].concat()).await?;
    let message =
        Reader::new(io, &[]).message(Splitter::new(CallHeader::VALUES, limit), None).await?;
    let (header, body) = CallHeader::split(message)?;
    if header.error.is_empty() { Ok(body) } else { Err(ConnectionError::Reported(header.error)) }
}
