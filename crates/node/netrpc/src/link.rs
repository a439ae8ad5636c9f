//! A yamux session on a socket. It owns a buffer only while bytes wait to be written.

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use crate::connection_error::ConnectionError;
use crate::yamux::{Event, Session, Side};

/// The size of one read. It bounds the calls that start in one step of the event loop.
pub(crate) const READ_SIZE: usize = 16 << 10;

/// The size of one write.
const BATCH_SIZE: usize = 64 << 10;

/// The size of the unsent answers to frames from which nothing more is read.
const CONTROL_MAX: usize = 1 << 20;

/// How long a peer may accept no data.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The rounds of reading and writing after which a connection yields to the event loop.
const ROUNDS_MAX: usize = 4;

pub(crate) struct Link<T> {
    io: T,
    pub(crate) session: Session,
    batch: Vec<u8>,
    written: usize,
    batch_has_data: bool,
    needs_flush: bool,
    last_received: Instant,
    /// When data was last written, or there was none to write.
    last_progress: Instant,
}

impl<T: AsyncRead + AsyncWrite + Unpin> Link<T> {
    pub(crate) fn new(io: T, side: Side) -> Self {
        let now = Instant::now();
        Self {
            io,
            session: Session::new(side),
            batch: Vec::new(),
            written: 0,
            batch_has_data: false,
            needs_flush: false,
            last_received: now,
            last_progress: now,
        }
    }

    /// Reads once, and passes the events to `handle`. Returns the number of bytes.
    pub(crate) fn read(
        &mut self,
        cx: &mut Context<'_>,
        mut handle: impl FnMut(&mut Session, Event<'_>) -> Result<(), ConnectionError>,
    ) -> Result<usize, ConnectionError> {
        if self.session.control_len() >= CONTROL_MAX {
            return Ok(0);
        }
        let mut space = [MaybeUninit::uninit(); READ_SIZE];
        let mut buffer = ReadBuf::uninit(&mut space);
        let Poll::Ready(result) = Pin::new(&mut self.io).poll_read(cx, &mut buffer) else {
            return Ok(0);
        };
        result.map_err(ConnectionError::Read)?;
        let mut input = buffer.filled();
        if input.is_empty() {
            return Err(ConnectionError::ClosedByPeer);
        }
        self.last_received = Instant::now();
        while let Some(event) = self.session.receive(&mut input)? {
            handle(&mut self.session, event)?;
        }
        Ok(buffer.filled().len())
    }

    /// Writes once. Returns whether bytes were written.
    pub(crate) fn write(&mut self, cx: &mut Context<'_>) -> Result<bool, ConnectionError> {
        match self.poll_write(cx) {
            Poll::Ready(result) => result.map_err(ConnectionError::Write),
            Poll::Pending => Ok(false),
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if self.batch.is_empty() {
            (self.batch, self.batch_has_data) = self.session.next_batch(BATCH_SIZE);
        }
        if self.batch.is_empty() {
            if self.needs_flush {
                std::task::ready!(Pin::new(&mut self.io).poll_flush(cx))?;
                self.needs_flush = false;
            }
            return Poll::Ready(Ok(false));
        }
        let rest = &self.batch[self.written..];
        let count = std::task::ready!(Pin::new(&mut self.io).poll_write(cx, rest))?;
        if count == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        if self.batch_has_data {
            self.last_progress = Instant::now();
        }
        self.needs_flush = true;
        self.written += count;
        if self.written == self.batch.len() {
            (self.batch, self.written) = (Vec::new(), 0);
        }
        Poll::Ready(Ok(true))
    }

    pub(crate) fn socket(&mut self) -> &mut T {
        &mut self.io
    }

    /// Returns when bytes last arrived.
    pub(crate) fn last_received(&self) -> Instant {
        self.last_received
    }

    /// Fails if data has waited for the socket or a window for too long. Call it every few seconds.
    pub(crate) fn check_progress(&mut self) -> Result<(), ConnectionError> {
        if self.session.backlog() == 0 && self.batch.is_empty() {
            self.last_progress = Instant::now();
        }
        if self.last_progress.elapsed() >= WRITE_TIMEOUT {
            return Err(ConnectionError::NotReading);
        }
        Ok(())
    }
}

/// Repeats `round`, which returns whether it has made progress, until it fails with the reason for the connection's end.
pub(crate) async fn drive(
    mut round: impl FnMut(&mut Context<'_>) -> Result<bool, ConnectionError>,
) -> String {
    loop {
        let turn = std::future::poll_fn(|cx| {
            for _ in 0..ROUNDS_MAX {
                if !round(cx)? {
                    return Poll::Pending;
                }
            }
            Poll::Ready(Ok::<_, ConnectionError>(()))
        });
        match turn.await {
            // Unlike a task that wakes itself, this lets the runtime poll sockets and timers first.
            Ok(()) => tokio::task::yield_now().await,
            Err(reason) => return reason.to_string(),
        }
    }
}
