//! Lets hyper read two kinds of responses that Go's client accepts, and for which hyper has no option: one that is sent
//! before the request, as by `nc -l`, and one with an unusual status line (`ReadResponse` in Go's `net/http/response.go`).

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Connection;

/// The length from which a status line is passed on as it is.
const LINE_MAX: usize = 1024;

const PROTOCOL: &[u8] = b"HTTP/";

/// A connection for one request, which a single task reads and writes.
pub(super) struct Lenient {
    connection: Box<dyn Connection>,
    stage: Stage,
}

enum Stage {
    /// Nothing is read until a part of the request is written.
    Unsent,
    /// The bytes so far, which may become a status line.
    StatusLine(Vec<u8>),
    /// The bytes to pass on before the connection's own.
    Rest(Bytes),
}

impl Lenient {
    pub(super) fn new(connection: Box<dyn Connection>) -> Self {
        Self { connection, stage: Stage::Unsent }
    }
}

impl AsyncRead for Lenient {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { connection, stage } = self.get_mut();
        loop {
            match stage {
                Stage::Unsent => return Poll::Pending,
                Stage::StatusLine(start) => {
                    let mut room = [0; LINE_MAX];
                    let mut read = ReadBuf::new(&mut room);
                    ready!(Pin::new(&mut *connection).poll_read(context, &mut read))?;
                    start.extend_from_slice(read.filled());
                    let is_http = start.iter().zip(PROTOCOL).all(|(found, it)| found == it);
                    let is_whole = start.contains(&b'\n') || start.len() >= LINE_MAX;
                    if read.filled().is_empty() || is_whole || !is_http {
                        let rest = normalized(start).unwrap_or_else(|| std::mem::take(start));
                        *stage = Stage::Rest(rest.into());
                    }
                }
                Stage::Rest(rest) if rest.is_empty() => {
                    return Pin::new(connection).poll_read(context, out);
                }
                Stage::Rest(rest) => {
                    let size = rest.len().min(out.remaining());
                    out.put_slice(&rest.split_to(size));
                    return Poll::Ready(Ok(()));
                }
            }
        }
    }
}

/// Rewrites the first line: any version becomes 1.1, the spaces after it become one, and control characters are dropped.
fn normalized(start: &[u8]) -> Option<Vec<u8>> {
    let (line, rest) = start.split_at(start.iter().position(|byte| *byte == b'\n')?);
    let [b'0'..=b'9', b'.', b'0'..=b'9', b' ', status @ ..] = line.strip_prefix(PROTOCOL)? else {
        return None;
    };
    let mut bytes = b"HTTP/1.1 ".to_vec();
    bytes.extend(status.trim_ascii_start().iter().filter(|byte| !byte.is_ascii_control()));
    bytes.push(b'\r');
    bytes.extend_from_slice(rest);
    Some(bytes)
}

impl AsyncWrite for Lenient {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if matches!(self.stage, Stage::Unsent) {
            self.stage = Stage::StatusLine(Vec::new());
            context.waker().wake_by_ref();
        }
        Pin::new(&mut self.connection).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}
