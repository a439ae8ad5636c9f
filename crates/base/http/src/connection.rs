//! The task of an HTTP/1 connection: read a request, call the service, write the response, repeat.
//!
//! The task waits in five places: [`Connection::poll_request`], [`Watcher::ask_again`], [`Connection::poll_long_poll`],
//! [`Connection::poll_upload`] and the writes. None of them keeps an empty buffer.
//! The futures of rare and large steps (uploads, streams, slow readers) are boxed, so that the task
//! of a waiting connection stays small.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt};
use http::Method;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;
use tokio::time::{Instant, Sleep, sleep};

use crate::LOG_TARGET;
use crate::admission::{self, Class};
use crate::body::{Body, BodyError, BodySender};
use crate::framing::{Decoder, Framing};
use crate::head::{self, RequestError};
use crate::http2;
use crate::request::Request;
use crate::response::{Response, ResponseBody, ResponseHead, ResponseOptions, StreamError};
use crate::scratch;
use crate::serve::{ConnectionGuard, Shutdown};
use crate::wake_up::{PathHash, Watcher};
use crate::{Service, ServiceResponse};

/// Maximum size of a response body that is copied behind its head, so that one write sends both.
const COALESCED_BODY_MAX: usize = 16 << 10;

/// Maximum size of an unread request body that is read and discarded, as in Consul 0.7.1. If more
/// is left, the connection is closed.
const DISCARD_BYTES_MAX: u64 = 256 << 10;

/// How long a connection is still read after its last response. Closing it earlier could reset it
/// before the client has received the response.
pub(crate) const LINGER: Duration = Duration::from_secs(2);

/// Maximum number of bytes that are read ahead during a long poll. Reading detects a disconnect, so
/// one behind more pipelined bytes than these is noticed only after the response.
const READ_AHEAD_MAX: usize = 16 << 10;

/// Delays between the probes that detect a disconnected client during a long poll.
///
/// A client that has closed its sending side has either disconnected or still waits for its response, as
/// `nc`, `socat` and other programs that call `shutdown` do. A read can't tell the two apart. A write can,
/// since a disconnected client resets the connection. The probes are therefore the first bytes of the status
/// line ([`ResponseOptions::version`]), which are the same in every response, sent one at a time. The second
/// probe detects a disconnected client on the same machine, a later one a remote client. A client that
/// still waits gets the rest of the response when it is ready. A response that is ready before the first
/// delay is sent in one write.
///
/// Consul 0.7.1 doesn't probe: a blocking query of a disconnected client runs there for up to ten minutes.
const PROBE_DELAYS: [Duration; 9] = [
    Duration::from_millis(20),
    Duration::from_millis(20),
    Duration::from_millis(200),
    Duration::from_secs(1),
    Duration::from_secs(5),
    Duration::from_secs(15),
    Duration::from_secs(30),
    Duration::from_secs(60),
    Duration::from_secs(120),
];

/// Maximum pause between two chunks of a streamed response after the client has closed its sending side.
/// No probe can be sent between chunks, so the client is then treated as disconnected.
const STREAM_PAUSE_MAX: Duration = Duration::from_secs(10);

const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

/// Time limit for the first byte on a connection of a reserve, so that idle clients don't occupy it.
pub(crate) const RESERVE_IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of streamed bytes after which other tasks run. tokio's budget counts writes regardless of their size.
const STREAM_YIELD_AFTER: usize = 256 << 10;

/// Serves a connection until it is closed.
///
/// This isn't an `async fn`, whose future would store the arguments twice.
/// `reset` prepares the stream so that the client sees its end as an error.
pub(crate) fn run<S: Service, T: AsyncRead + AsyncWrite + Unpin>(
    server: ConnectionGuard<S>,
    shutdown: Arc<Shutdown>,
    stream: T,
    peer: Option<SocketAddr>,
    reset: fn(&T),
    is_tls: bool,
) -> impl Future<Output = ()> {
    let notified = Arc::clone(&shutdown.notify).notified_owned();
    let mut connection = Connection {
        deadline: Deadline::new(server.config.idle_timeout),
        server,
        shutdown,
        stream,
        peer,
        reset,
        input: BytesMut::new(),
        scanned: 0,
        half_closed: false,
        probe_bytes: 0,
        is_download: false,
        is_tls,
        watcher: None,
    };
    async move {
        let mut notified = pin!(notified);
        // Registers the task to be woken at shutdown. The flag in `connection.shutdown` tells why it was woken.
        poll_fn(|cx| Poll::Ready(notified.as_mut().poll(cx).is_ready())).await;
        while let Some(mut exchange) = connection.next_request().await {
            exchange.request.is_tls = connection.is_tls;
            let watched = connection.watched_path(&exchange.request);
            if let Some(path) = watched
                && let Some(watcher) = &connection.watcher
                && let Some(release) = watcher.ask_again(path)
            {
                release.await;
            }
            if !connection.respond(exchange).await {
                break;
            }
            if let Some(path) = watched {
                let previous = connection.watcher.take();
                connection.watcher = connection.server.wake_ups.record_answer(path, previous);
            }
            // A client that pipelines requests without pause must not starve the other tasks.
            consume_budget().await;
        }
    }
}

/// Performs the TLS handshake and serves the connection until it is closed.
///
/// This isn't an `async fn` either. The state of the handshake is boxed and freed after it.
pub(crate) fn run_tls<S: Service>(
    server: ConnectionGuard<S>,
    shutdown: Arc<Shutdown>,
    stream: TcpStream,
    peer: SocketAddr,
    incoming: tls::Acceptor,
) -> impl Future<Output = ()> {
    let handshaking = Box::pin(handshake(Arc::clone(&shutdown), stream, peer, incoming));
    async move {
        let Some(stream) = handshaking.await else { return };
        if stream.get_ref().1.alpn_protocol() == Some(b"h2") {
            http2::run(server, shutdown, stream, peer).await;
        } else {
            run(server, shutdown, stream, Some(peer), |it| reset_tcp(it.get_ref().0), true).await;
        }
    }
}

/// Makes closing this socket reset the connection.
pub(crate) fn reset_tcp(socket: &TcpStream) {
    // It fails only for a connection that is gone.
    let _ = socket.set_zero_linger();
}

/// Performs the TLS handshake; `None` if it fails or the server shuts down.
async fn handshake(
    shutdown: Arc<Shutdown>,
    stream: TcpStream,
    peer: SocketAddr,
    incoming: tls::Acceptor,
) -> Option<Box<tls::Stream<TcpStream>>> {
    let outcome = tokio::select! {
        biased;
        () = shutdown.begun() => return None,
        outcome = incoming.accept(stream) => outcome,
    };
    match outcome {
        Ok((stream, _)) => Some(Box::new(stream)),
        Err(error) => {
            // Only at level debug: port scanners must not fill the log.
            tracing::debug!(target: LOG_TARGET, "TLS handshake with {peer} failed: {error}");
            None
        }
    }
}

struct Connection<S: Service, T> {
    server: ConnectionGuard<S>,
    shutdown: Arc<Shutdown>,
    stream: T,
    peer: Option<SocketAddr>,
    reset: fn(&T),
    /// Received bytes that aren't parsed yet: a partial request or pipelined ones. It has no
    /// allocation while it is empty.
    input: BytesMut,
    /// The number of bytes of `input` that were searched for the end of the head.
    scanned: usize,
    /// Whether the client has closed its sending side.
    half_closed: bool,
    /// The number of bytes of the next response that were sent as probes; see [`PROBE_DELAYS`].
    probe_bytes: u8,
    /// Whether the current response is a [download](Response::into_download).
    is_download: bool,
    is_tls: bool,
    deadline: Deadline,
    /// Set once a blocking query was answered.
    watcher: Option<Watcher>,
}

/// The client has disconnected.
struct Disconnected;

/// A request, the options of its response, and the part of its body that is still to be received.
struct Exchange {
    request: Request,
    options: ResponseOptions,
    upload: Option<Box<Upload>>,
}

/// A request body that is being received.
struct Upload {
    sender: BodySender,
    decoder: Decoder,
    /// The unsent part of `100 Continue`, for which the client may wait before it sends the body.
    interim_response: &'static [u8],
    /// Whether the deadline for the next bytes is set.
    has_deadline: bool,
    /// Whether the end of the body or an error was passed to its reader.
    is_finished: bool,
}

/// Why the connection is closed instead of serving another request.
enum CloseReason {
    /// The client disconnected or timed out, or the server shuts down.
    NoResponse,
    Rejected(RequestError),
}

impl From<RequestError> for CloseReason {
    fn from(rejection: RequestError) -> Self {
        Self::Rejected(rejection)
    }
}

impl<S: Service, T: AsyncRead + AsyncWrite + Unpin> Connection<S, T> {
    async fn next_request(&mut self) -> Option<Box<Exchange>> {
        self.deadline.set(if self.server.class != Class::Regular {
            RESERVE_IDLE_TIMEOUT
        } else if self.input.is_empty() {
            self.server.config.idle_timeout
        } else {
            self.server.config.head_timeout
        });
        let found = poll_fn(|cx| self.poll_request(cx)).await;
        self.deadline.clear();
        match found {
            Ok(exchange) => Some(exchange),
            Err(CloseReason::NoResponse) => None,
            Err(CloseReason::Rejected(rejection)) => {
                Box::pin(self.reject(rejection)).await;
                None
            }
        }
    }

    fn poll_request(&mut self, cx: &mut Context<'_>) -> Poll<Result<Box<Exchange>, CloseReason>> {
        loop {
            if let Some(exchange) = self.parse_buffered()? {
                return Poll::Ready(Ok(exchange));
            }
            if self.shutdown.is_begun() || self.deadline.poll(cx) {
                return Poll::Ready(Err(CloseReason::NoResponse));
            }
            let found = ready!(scratch::with_read(|buffer| {
                match ready!(poll_read(&mut self.stream, cx, buffer)) {
                    Ok(received) if !received.is_empty() => {
                        Poll::Ready(self.parse_received(received))
                    }
                    Ok(_) | Err(_) => Poll::Ready(Err(CloseReason::NoResponse)),
                }
            }))?;
            if let Some(exchange) = found {
                return Poll::Ready(Ok(exchange));
            }
        }
    }

    /// Parses a request from the bytes in `input`.
    fn parse_buffered(&mut self) -> Result<Option<Box<Exchange>>, CloseReason> {
        if self.scanned == self.input.len() {
            return Ok(None);
        }
        let limit = self.server.config.head_bytes_max;
        let Some((exchange, used)) = parse_request(&self.input, self.scanned, limit, self.peer)?
        else {
            self.scanned = self.input.len();
            return Ok(None);
        };
        self.consume(used);
        Ok(Some(exchange))
    }

    /// Parses a request from newly received bytes. A complete request, the common case, isn't copied to `input`.
    fn parse_received(&mut self, received: &[u8]) -> Result<Option<Box<Exchange>>, CloseReason> {
        if !self.input.is_empty() {
            self.input.extend_from_slice(received);
            return Ok(None);
        }
        let limit = self.server.config.head_bytes_max;
        let Some((exchange, used)) = parse_request(received, 0, limit, self.peer)? else {
            self.input.extend_from_slice(received);
            self.scanned = received.len();
            self.deadline.set(self.server.config.head_timeout);
            return Ok(None);
        };
        self.input.extend_from_slice(&received[used..]);
        Ok(Some(exchange))
    }

    fn consume(&mut self, bytes: usize) {
        self.input.advance(bytes);
        self.scanned = 0;
        if self.input.is_empty() {
            self.input = BytesMut::new();
        }
    }

    /// Returns the path of a blocking query; `None` for any other request.
    fn watched_path(&self, request: &Request) -> Option<PathHash> {
        self.server.service.is_blocking(request).then(|| PathHash::of(request.path()))
    }

    /// Responds to a request and returns whether the connection can be used for another one.
    async fn respond(&mut self, exchange: Box<Exchange>) -> bool {
        let (service_response, options, mut upload) = self.call(*exchange);
        let response = match (service_response, &mut upload) {
            (ServiceResponse::Ready(response), _) => response,
            (
                ServiceResponse::Deferred(answer) | ServiceResponse::LongPoll(answer),
                Some(upload),
            ) => Box::pin(self.await_with_upload(answer, upload)).await,
            (ServiceResponse::Deferred(answer), None) => answer.await,
            (ServiceResponse::LongPoll(answer), None) => {
                let Some(response) = self.await_long_poll(answer, options).await else {
                    return false;
                };
                response
            }
        };
        let rest = upload.as_ref().map_or(Some(0), |upload| upload.rest());
        let ends_with_connection =
            !options.is_http11 && matches!(response.body, ResponseBody::Stream(_));
        let options = ResponseOptions {
            keep_alive: options.keep_alive
                && self.server.class == Class::Regular
                && !ends_with_connection
                && !self.shutdown.is_begun()
                && rest.is_some_and(|rest| rest <= DISCARD_BYTES_MAX),
            ..options
        };
        if self.send(response, options).await.is_err() {
            return false;
        }
        match (upload, options.keep_alive) {
            (None, true) => true,
            (Some(upload), true) => {
                upload.decoder.is_done() || Box::pin(self.discard(upload)).await
            }
            (_, false) if rest == Some(0) => {
                Box::pin(self.shut_down()).await;
                false
            }
            (_, false) => {
                Box::pin(self.linger()).await;
                false
            }
        }
    }

    /// Calls the service. This is a separate function, so that no future stores the request.
    fn call(&self, exchange: Exchange) -> (ServiceResponse, ResponseOptions, Option<Box<Upload>>) {
        let Exchange { request, options, upload } = exchange;
        let service = &self.server.service;
        let is_allowed = self.server.class.allows(|| service.is_blocking(&request));
        let response =
            if is_allowed { service.call(request) } else { admission::unavailable().into() };
        (response, options, upload)
    }

    /// Waits for the response to a long poll; `None` if the client disconnects or the server shuts down.
    async fn await_long_poll(
        &mut self,
        mut answer: BoxFuture<'static, Response>,
        options: ResponseOptions,
    ) -> Option<Response> {
        if self.half_closed {
            self.deadline.set(PROBE_DELAYS[0]);
        }
        let response = poll_fn(|cx| self.poll_long_poll(&mut answer, options, cx)).await;
        self.deadline.clear();
        response
    }

    fn poll_long_poll(
        &mut self,
        answer: &mut BoxFuture<'static, Response>,
        options: ResponseOptions,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Response>> {
        if let Poll::Ready(response) = answer.as_mut().poll(cx) {
            return Poll::Ready(Some(response));
        }
        if self.shutdown.is_begun() {
            return Poll::Ready(None);
        }
        if !self.half_closed {
            if let Err(Disconnected) = ready!(self.poll_read_ahead(cx)) {
                return Poll::Ready(None);
            }
            self.deadline.set(PROBE_DELAYS[0]);
        }
        let Disconnected = ready!(self.poll_probe(options, cx));
        Poll::Ready(None)
    }

    /// Reads pipelined bytes during a long poll. Ready when the client closes its sending side or disconnects.
    fn poll_read_ahead(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Disconnected>> {
        while self.input.len() < READ_AHEAD_MAX {
            let received = ready!(scratch::with_read(|buffer| {
                let capacity = READ_AHEAD_MAX - self.input.len();
                let capacity = capacity.min(buffer.len());
                poll_read(&mut self.stream, cx, &mut buffer[..capacity]).map_ok(|received| {
                    self.input.extend_from_slice(received);
                    received.len()
                })
            }));
            match received {
                Ok(0) => {
                    self.half_closed = true;
                    return Poll::Ready(Ok(()));
                }
                Ok(_) => {}
                Err(_) => return Poll::Ready(Err(Disconnected)),
            }
        }
        Poll::Pending
    }

    /// Is ready when a client that has closed its sending side turns out to be gone; see [`PROBE_DELAYS`].
    fn poll_probe(&mut self, options: ResponseOptions, cx: &mut Context<'_>) -> Poll<Disconnected> {
        while self.deadline.poll(cx) {
            let sent = usize::from(self.probe_bytes);
            let Some(byte) = options.version().get(sent..=sent) else {
                self.deadline.clear();
                break;
            };
            match Pin::new(&mut self.stream).poll_write(cx, byte) {
                Poll::Ready(Ok(1)) => self.probe_bytes += 1,
                Poll::Ready(_) => return Poll::Ready(Disconnected),
                // Earlier responses still fill the socket buffer. Retry after the same delay.
                Poll::Pending => {}
            }
            if let Poll::Ready(Err(_)) = Pin::new(&mut self.stream).poll_flush(cx) {
                return Poll::Ready(Disconnected);
            }
            let next = PROBE_DELAYS.get(usize::from(self.probe_bytes));
            self.deadline.set(next.copied().unwrap_or_default());
        }
        Poll::Pending
    }

    /// Waits for a response while receiving the request body on demand.
    async fn await_with_upload(
        &mut self,
        mut answer: BoxFuture<'static, Response>,
        upload: &mut Upload,
    ) -> Response {
        let response = poll_fn(|cx| {
            loop {
                if let Poll::Ready(response) = answer.as_mut().poll(cx) {
                    return Poll::Ready(response);
                }
                if upload.is_finished || !upload.sender.is_requested(cx) {
                    return Poll::Pending;
                }
                let outcome = ready!(self.poll_upload(upload, cx));
                self.deadline.clear();
                upload.has_deadline = false;
                match outcome {
                    Ok(Some(chunk)) => upload.sender.send(chunk),
                    Ok(None) => upload.end(Ok(())),
                    Err(error) => upload.end(Err(error)),
                }
            }
        })
        .await;
        self.deadline.clear();
        response
    }

    /// Receives the next chunk of a request body; `None` at its end.
    fn poll_upload(
        &mut self,
        upload: &mut Upload,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, BodyError>> {
        if !upload.has_deadline {
            upload.has_deadline = true;
            self.deadline.set(self.server.config.body_timeout);
        }
        loop {
            if !self.input.is_empty() {
                let mut chunk = Vec::new();
                let used = upload.decoder.decode(&self.input, &mut chunk);
                self.consume(used.map_err(|_| BodyError::Broken)?);
                if !chunk.is_empty() {
                    return Poll::Ready(Ok(Some(chunk.into())));
                }
            }
            if upload.decoder.is_done() {
                return Poll::Ready(Ok(None));
            }
            if self.deadline.poll(cx) {
                return Poll::Ready(Err(BodyError::TimedOut));
            }
            while !upload.interim_response.is_empty() {
                let written = Pin::new(&mut self.stream).poll_write(cx, upload.interim_response);
                match ready!(written) {
                    Ok(written) if written > 0 => {
                        upload.interim_response = &upload.interim_response[written..];
                    }
                    Ok(_) | Err(_) => return Poll::Ready(Err(BodyError::Broken)),
                }
            }
            // TLS may still buffer the interim response.
            if let Poll::Ready(Err(_)) = Pin::new(&mut self.stream).poll_flush(cx) {
                return Poll::Ready(Err(BodyError::Broken));
            }
            let chunk = ready!(scratch::with_read(|buffer| {
                let received = match ready!(poll_read(&mut self.stream, cx, buffer)) {
                    Ok(received) if !received.is_empty() => received,
                    Ok(_) | Err(_) => return Poll::Ready(Err(BodyError::Broken)),
                };
                let mut chunk = Vec::new();
                let used = upload.decoder.decode(received, &mut chunk);
                self.input.extend_from_slice(&received[used.map_err(|_| BodyError::Broken)?..]);
                Poll::Ready(Ok(chunk))
            }))?;
            if !chunk.is_empty() {
                return Poll::Ready(Ok(Some(chunk.into())));
            }
        }
    }

    /// Reads and discards the rest of a body, and returns whether it was complete. The caller has
    /// checked its size.
    async fn discard(&mut self, mut upload: Box<Upload>) -> bool {
        upload.has_deadline = false;
        loop {
            match poll_fn(|cx| self.poll_upload(&mut upload, cx)).await {
                Ok(Some(_)) => upload.has_deadline = false,
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }

    async fn reject(&mut self, rejection: RequestError) {
        let options = ResponseOptions { is_http11: true, head_only: false, keep_alive: false };
        let response = Response::text(rejection.status(), rejection.text());
        if self.send(response, options).await.is_ok() {
            self.linger().await;
        }
    }

    /// Closes the sending side. Returns false if the client has disconnected.
    ///
    /// With TLS this sends a message, so it has a timeout: the client may not read it.
    async fn shut_down(&mut self) -> bool {
        self.deadline.set(LINGER);
        poll_fn(|cx| {
            // An error means that the client has disconnected.
            if let Poll::Ready(result) = Pin::new(&mut self.stream).poll_shutdown(cx) {
                return Poll::Ready(result.is_ok());
            }
            if self.deadline.poll(cx) || self.shutdown.is_begun() {
                return Poll::Ready(false);
            }
            Poll::Pending
        })
        .await
    }

    /// Closes the sending side, and reads on for a moment so that the client receives the response; see [`LINGER`].
    async fn linger(&mut self) {
        if !self.shut_down().await {
            return;
        }
        self.deadline.set(LINGER);
        poll_fn(|cx| {
            loop {
                if self.deadline.poll(cx) || self.shutdown.is_begun() {
                    return Poll::Ready(());
                }
                let received = ready!(scratch::with_read(|buffer| {
                    poll_read(&mut self.stream, cx, buffer).map_ok(|received| received.len())
                }));
                if !received.is_ok_and(|received| received > 0) {
                    return Poll::Ready(());
                }
            }
        })
        .await;
    }

    async fn send(&mut self, response: Response, options: ResponseOptions) -> io::Result<()> {
        self.is_download = response.is_download;
        let (head, body) = response.into_parts();
        let bodiless = options.head_only || head.is_bodiless();
        let (bytes, chunks) = match body {
            ResponseBody::Full(bytes) if !bodiless => (bytes, None),
            ResponseBody::Stream(chunks) if !bodiless => (Bytes::new(), Some(chunks)),
            ResponseBody::Full(_) | ResponseBody::Stream(_) => (Bytes::new(), None),
        };
        let rest = poll_fn(|cx| Poll::Ready(self.try_send(&head, &bytes, options, cx))).await?;
        if let Some((head, body_from)) = rest {
            Box::pin(self.write(&[&head, &bytes[body_from..]])).await?;
        }
        match chunks {
            Some(chunks) => {
                let sent = Box::pin(self.send_stream(chunks, options)).await;
                // In HTTP/1.0 an orderly end of the connection means that the body is complete.
                if sent.is_err() && !options.is_http11 {
                    (self.reset)(&self.stream);
                }
                sent
            }
            None => Ok(()),
        }
    }

    /// Renders the head and tries to write it with the body. If the socket doesn't accept all of it,
    /// returns the rest of the head and the offset of the rest of the body.
    fn try_send(
        &mut self,
        head: &ResponseHead,
        body: &[u8],
        options: ResponseOptions,
        cx: &mut Context<'_>,
    ) -> io::Result<Option<(Vec<u8>, usize)>> {
        let announced = usize::from(std::mem::take(&mut self.probe_bytes));
        scratch::with_write(|out| {
            head.render(options, out);
            out.drain(..announced);
            let head_length = out.len();
            let stream = Pin::new(&mut self.stream);
            let written = if body.len() <= COALESCED_BODY_MAX {
                out.extend_from_slice(body);
                stream.poll_write(cx, out)
            } else {
                stream.poll_write_vectored(cx, &[IoSlice::new(out), IoSlice::new(body)])
            };
            let written = match written {
                Poll::Ready(written) => written?,
                Poll::Pending => 0,
            };
            let flushed = written == head_length + body.len()
                && matches!(Pin::new(&mut self.stream).poll_flush(cx), Poll::Ready(Ok(())));
            if flushed {
                return Ok(None);
            }
            let rest = out[written.min(head_length)..head_length].to_vec();
            Ok(Some((rest, written.saturating_sub(head_length))))
        })
    }

    async fn send_stream(
        &mut self,
        mut chunks: BoxStream<'static, Result<Bytes, StreamError>>,
        options: ResponseOptions,
    ) -> io::Result<()> {
        let mut sent = 0;
        while let Some(chunk) = self.next_chunk(&mut chunks).await? {
            // An empty chunk marks the end of the body.
            if chunk.is_empty() {
                continue;
            }
            if options.is_http11 {
                let size = format!("{:x}\r\n", chunk.len());
                self.write(&[size.as_bytes(), &chunk, b"\r\n"]).await?;
            } else {
                self.write(&[&chunk]).await?;
            }
            sent += chunk.len();
            if sent >= STREAM_YIELD_AFTER {
                sent = 0;
                yield_now().await;
            }
        }
        if options.is_http11 { self.write(&[b"0\r\n\r\n"]).await } else { Ok(()) }
    }

    /// Waits for the next chunk of a streamed response, or for the client to disconnect.
    async fn next_chunk(
        &mut self,
        chunks: &mut BoxStream<'static, Result<Bytes, StreamError>>,
    ) -> io::Result<Option<Bytes>> {
        if self.half_closed {
            self.deadline.set(STREAM_PAUSE_MAX);
        }
        let chunk = poll_fn(|cx| {
            if let Poll::Ready(chunk) = chunks.poll_next_unpin(cx) {
                return Poll::Ready(chunk.transpose().map_err(|error| {
                    tracing::warn!(target: LOG_TARGET, "response truncated: {error}");
                    io::Error::other(error)
                }));
            }
            if !self.half_closed && ready!(self.poll_read_ahead(cx)).is_ok() {
                self.deadline.set(STREAM_PAUSE_MAX);
            }
            if self.half_closed && !self.deadline.poll(cx) {
                return Poll::Pending;
            }
            Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()))
        })
        .await;
        self.deadline.clear();
        chunk
    }

    /// Writes all parts. Fails if the client accepts nothing for [`Config::write_timeout`](crate::Config::write_timeout).
    async fn write(&mut self, parts: &[&[u8]]) -> io::Result<()> {
        let mut slices: Vec<_> = parts.iter().map(|part| IoSlice::new(part)).collect();
        let mut slices = &mut slices[..];
        // Removes empty parts: writing them returns 0, which means an error below.
        IoSlice::advance_slices(&mut slices, 0);
        let config = &self.server.config;
        let timeout = if self.is_download { config.download_timeout } else { config.write_timeout };
        let mut awaited = false;
        let outcome = poll_fn(|cx| {
            loop {
                let progress = if slices.is_empty() {
                    Pin::new(&mut self.stream).poll_flush(cx).map_ok(|()| 0)
                } else {
                    Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
                };
                match progress {
                    Poll::Ready(Ok(0)) if slices.is_empty() => return Poll::Ready(Ok(())),
                    Poll::Ready(Ok(0)) => {
                        return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                    }
                    Poll::Ready(Ok(written)) => {
                        awaited = false;
                        IoSlice::advance_slices(&mut slices, written);
                    }
                    Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                    Poll::Pending => {
                        if !awaited {
                            awaited = true;
                            self.deadline.set(timeout);
                        }
                        if self.deadline.poll(cx) {
                            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
                        }
                        return Poll::Pending;
                    }
                }
            }
        })
        .await;
        self.deadline.clear();
        outcome
    }
}

impl Upload {
    fn end(&mut self, outcome: Result<(), BodyError>) {
        self.is_finished = true;
        self.sender.finish(outcome);
    }

    /// The number of bytes that the client will still send; `None` if it is unknown.
    fn rest(&self) -> Option<u64> {
        match self.decoder.remaining() {
            // A client that waits for `100 Continue` may send the body or the next request.
            Some(rest) if rest > 0 && !self.interim_response.is_empty() => None,
            // The body is incomplete: it was invalid or timed out.
            Some(rest) if rest > 0 && self.is_finished => None,
            rest => rest,
        }
    }
}

/// Parses the first request in `bytes` and returns it with the number of bytes that it uses; `None`
/// if its head is incomplete. The end of the head isn't in the first `scanned` bytes.
fn parse_request(
    bytes: &[u8],
    scanned: usize,
    limit: usize,
    peer: Option<SocketAddr>,
) -> Result<Option<(Box<Exchange>, usize)>, RequestError> {
    let start = head::empty_lines(bytes);
    let end = match head::find_end(&bytes[start..], scanned.saturating_sub(start)) {
        Some(length) if start + length <= limit => start + length,
        None if bytes.len() <= limit => {
            // Reject an invalid request line before the rest arrives.
            return head::check_request_line(&bytes[start..]).map(|()| None);
        }
        Some(_) | None => return Err(RequestError::TooLarge),
    };
    let (head, text) = head::parse(&bytes[start..end])?;
    let options = ResponseOptions {
        is_http11: head.is_http11,
        head_only: head.method == Method::HEAD,
        keep_alive: head.keep_alive,
    };
    let (body, upload, used) = match head.framing {
        Framing::Empty => (Body::empty(), None, end),
        Framing::Length(length) if length <= (bytes.len() - end) as u64 => {
            let used = end + usize::try_from(length).unwrap_or_default();
            (Body::from(Bytes::copy_from_slice(&bytes[end..used])), None, used)
        }
        framing @ (Framing::Length(_) | Framing::Chunked) => {
            let (sender, channel) = BodySender::new();
            let length = match framing {
                Framing::Length(length) => Some(length),
                Framing::Empty | Framing::Chunked => None,
            };
            // A client that has sent a part of the body doesn't wait for `100 Continue`.
            let is_body_expected = !head.expects_continue || bytes.len() > end;
            let upload = Upload {
                sender,
                decoder: Decoder::new(framing),
                interim_response: if is_body_expected { b"" } else { CONTINUE },
                has_deadline: false,
                is_finished: false,
            };
            (Body::streaming(channel, length), Some(Box::new(upload)), end)
        }
    };
    let request = Request::from_head(head, &text, peer, body);
    let exchange = Exchange { request, options, upload };
    Ok(Some((Box::new(exchange), used)))
}

fn poll_read<'a, T: AsyncRead + Unpin>(
    stream: &mut T,
    cx: &mut Context<'_>,
    buffer: &'a mut [u8],
) -> Poll<io::Result<&'a [u8]>> {
    let mut filled = ReadBuf::new(buffer);
    ready!(Pin::new(stream).poll_read(cx, &mut filled))?;
    let length = filled.filled().len();
    Poll::Ready(Ok(&buffer[..length]))
}

/// The deadline of whatever the connection waits for.
///
/// Postponing it is free: the timer fires at the old time and is reset then. So the idle timeout,
/// which every request postpones, resets the timer at most once per timeout.
struct Deadline {
    timer: Pin<Box<Sleep>>,
    due: Option<Instant>,
}

impl Deadline {
    fn new(after: Duration) -> Self {
        Self { timer: Box::pin(sleep(after)), due: None }
    }

    fn set(&mut self, after: Duration) {
        // An overflow means that there is no deadline.
        self.due = Instant::now().checked_add(after);
        if let Some(due) = self.due
            && (due < self.timer.deadline() || self.timer.is_elapsed())
        {
            self.timer.as_mut().reset(due);
        }
    }

    fn clear(&mut self) {
        self.due = None;
    }

    /// Returns whether the deadline has passed; otherwise `cx` is woken when it does.
    fn poll(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(due) = self.due else { return false };
        while self.timer.as_mut().poll(cx).is_ready() {
            if Instant::now() >= due {
                return true;
            }
            self.timer.as_mut().reset(due);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, Server, StatusCode};

    /// An agent has thousands of these tasks.
    #[tokio::test]
    async fn the_task_of_a_connection_is_small() {
        let service = |_: Request| ServiceResponse::Ready(Response::new(StatusCode::OK));
        let server = Server::new(service, Config::default());
        let future =
            run(server.connection_guard(), Arc::default(), tokio::io::empty(), None, |_| {}, false);
        let size = size_of_val(&future);
        assert!(size <= 768, "{size} bytes");
    }

    /// The state of the handshake must not stay in the task.
    #[tokio::test]
    async fn the_task_of_a_connection_inside_of_tls_is_hardly_larger() {
        let service = |_: Request| ServiceResponse::Ready(Response::new(StatusCode::OK));
        let server = Server::new(service, Config::default());
        let authority = testkit::Authority::new();
        let pair = authority.sign("agent", &["localhost"]);
        let settings = tls::Config {
            cert_file: Some(pair.certificate),
            key_file: Some(pair.key),
            https: true,
            ..tls::Config::default()
        };
        let incoming = tls::Tls::load(settings).unwrap().https_acceptor().unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stream = TcpStream::connect(address).await.unwrap();
        let future = run_tls(server.connection_guard(), Arc::default(), stream, address, incoming);
        let size = size_of_val(&future);
        assert!(size <= 1024, "{size} bytes");
    }

    /// A stream that has one request, accepts all responses, and never completes its shutdown.
    struct HungStream(&'static [u8]);

    impl AsyncRead for HungStream {
        fn poll_read(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            if self.0.is_empty() {
                return Poll::Pending;
            }
            buffer.put_slice(std::mem::take(&mut self.0));
            Poll::Ready(Ok(()))
        }
    }

    impl AsyncWrite for HungStream {
        fn poll_write(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    #[tokio::test(start_paused = true)]
    async fn blocked_shutdown_times_out() {
        for request in [
            &b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"[..],
            b"GET / nonsense\r\n\r\n",
        ] {
            let service = |_: Request| ServiceResponse::Ready(Response::new(StatusCode::OK));
            let server = Server::new(service, Config::default());
            let begun = tokio::time::Instant::now();
            run(
                server.connection_guard(),
                Arc::default(),
                HungStream(request),
                None,
                |_| {},
                false,
            )
            .await;
            assert!(begun.elapsed() <= 2 * LINGER, "{:?}", begun.elapsed());
        }
    }
}
