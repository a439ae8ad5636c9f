//! gRPC on a stream of HTTP/2: messages with a length, and a status in the trailers.

use std::fmt::Display;
use std::future::poll_fn;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue};
use model::Error;
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::link::WRITE_TIMEOUT;

/// The bytes before a message: whether it is compressed, and its length.
const PREFIX_SIZE: usize = 5;

/// The longest text of a status, in bytes.
const TEXT_MAX: usize = 1 << 10;

/// The status codes in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Code {
    Cancelled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    /// The client discards what it has, and subscribes again.
    Aborted = 10,
    Unimplemented = 12,
}

/// The end of a stream.
#[derive(Debug)]
pub(super) struct Status {
    code: Code,
    text: String,
}

impl Status {
    pub(super) fn new(code: Code, text: impl Display) -> Self {
        Self { code, text: text.to_string() }
    }

    pub(super) fn invalid(text: impl Display) -> Self {
        Self::new(Code::InvalidArgument, text)
    }

    fn trailers(&self) -> HeaderMap {
        const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
        let start = &self.text.as_bytes()[..self.text.len().min(TEXT_MAX)];
        let text = percent_encode(start, ESCAPED).to_string();
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from(self.code as u16));
        trailers.insert("grpc-message", text.try_into().expect("the text is printable ASCII"));
        trailers
    }
}

/// Clients look for parts of the text, as in the errors of calls.
impl From<Error> for Status {
    fn from(error: Error) -> Self {
        Self::new(Code::Unknown, crate::codec::error_text(&error))
    }
}

impl From<h2::Error> for Status {
    fn from(error: h2::Error) -> Self {
        Self::new(Code::Cancelled, error)
    }
}

/// Reads the only message of a request.
pub(super) async fn receive(mut body: RecvStream, size_max: usize) -> Result<Vec<u8>, Status> {
    let mut received = Vec::new();
    while let Some(chunk) = body.data().await.transpose()? {
        body.flow_control().release_capacity(chunk.len())?;
        if received.len() + chunk.len() > size_max {
            return Err(Status::invalid(format!("the request has more than {size_max} bytes")));
        }
        received.extend_from_slice(&chunk);
    }
    let mut message = &received[..];
    match (message.try_get_u8(), message.try_get_u32()) {
        (Ok(0), Ok(length)) if length as usize == message.len() => Ok(message.to_vec()),
        (Ok(1), _) => Err(Status::new(Code::Unimplemented, "compression is not supported")),
        _ => Err(Status::invalid("the request is not one gRPC message")),
    }
}

/// Appends a message that `encode` writes.
pub(super) fn append(out: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len() + PREFIX_SIZE;
    out.resize(start, 0);
    encode(out);
    let length = u32::try_from(out.len() - start).unwrap_or(u32::MAX);
    out[start - 4..start].copy_from_slice(&length.to_be_bytes());
}

/// The sending half of a stream.
pub(super) struct Responder {
    stream: SendStream<Bytes>,
    /// Limits the streams of the connection that hold encoded messages.
    turns: Arc<Semaphore>,
}

impl Responder {
    /// Sends the headers; `None` if the stream has ended.
    pub(super) fn new(mut response: SendResponse<Bytes>, turns: Arc<Semaphore>) -> Option<Self> {
        let mut head = http::Response::new(());
        head.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
        response.send_response(head, false).ok().map(|stream| Self { stream, turns })
    }

    /// Waits for the right to encode messages, which is to be held until they are sent.
    pub(super) async fn turn(&mut self) -> Result<OwnedSemaphorePermit, Status> {
        tokio::select! {
            biased;
            Ok(turn) = Arc::clone(&self.turns).acquire_owned() => Ok(turn),
            status = self.cancelled() => Err(status),
        }
    }

    /// Sends encoded messages as the client takes them.
    pub(super) async fn send(&mut self, messages: Vec<u8>) -> Result<(), Status> {
        let mut rest = Bytes::from(messages);
        while !rest.is_empty() {
            self.stream.reserve_capacity(rest.len());
            if self.stream.capacity() == 0 {
                let granted =
                    timeout(WRITE_TIMEOUT, poll_fn(|cx| self.stream.poll_capacity(cx))).await;
                let stalled = || Status::new(Code::Cancelled, "the client does not read");
                granted.ok().flatten().ok_or_else(stalled)??;
            }
            let count = self.stream.capacity().min(rest.len());
            self.stream.send_data(rest.split_to(count), false)?;
        }
        Ok(())
    }

    /// Completes when the client has cancelled the stream.
    pub(super) async fn cancelled(&mut self) -> Status {
        let _ = poll_fn(|cx| self.stream.poll_reset(cx)).await;
        Status::new(Code::Cancelled, "cancelled by the client")
    }

    pub(super) fn finish(mut self, status: &Status) {
        if status.code == Code::Cancelled {
            // A message may be incomplete.
            self.stream.send_reset(h2::Reason::CANCEL);
        } else {
            let _ = self.stream.send_trailers(status.trailers());
        }
    }
}
