//! Snapshot transfers in both directions, each on a connection of its own.
//!
//! A snapshot is sent in chunks and ends with an explicit frame, so that a broken connection is never mistaken for the end.
//! Only a few chunks are buffered: a slow reader slows the writer down, through the socket, back to the source.
//! Both ends send pings while they have nothing else to send, because verifying and restoring a large snapshot takes time.

use std::future::Future;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::{Reply, ReplyValue, Saved, SnapshotRequest};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf, split};
use tokio::time::{Instant, timeout};

use crate::envelope::accept_source;
use crate::frame::{self, Frame, HEADER_SIZE, Kind, PAYLOAD_MAX};
use crate::frame_io::FrameIo;
use crate::message::Message;
use crate::outbound::Connection;
use crate::pool::Pool;
use crate::preface::{PROGRESS_INTERVAL, Protocol};
use crate::{
    ByteStream, CallError, CheckedSender, Hop, RestoreOptions, RestoreSummary, RpcHandler,
    SaveOptions, ServerAddress, ServerError, SnapshotStream, Socket, StreamError, byte_stream,
};

/// How often a ping is sent while there is nothing else to send.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// How long the peer may be silent.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// How long writing a frame may take. The final reader may be a user on a slow line.
const WRITE_TIMEOUT: Duration = Duration::from_secs(600);

/// How long to wait for the peer to close the connection, so that it receives the last frames.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The largest response. Only that to a dry run takes more than one frame.
const RESPONSE_MAX: usize = 16 << 20;

/// Reads frames.
struct FrameReader<R> {
    io: FrameIo<R>,
    /// The connection for requests to the same server. It is told of received bytes, because a snapshot may fill the link and delay its pings.
    requests: Option<Arc<Connection>>,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Returns the next frame that is not a ping.
    ///
    /// Cancel safe: received bytes are kept.
    async fn next(&mut self, read_timeout: Duration) -> Result<(Kind, Bytes), String> {
        loop {
            match frame::decode(self.io.unread()) {
                Err(error) => return Err(format!("invalid data from the peer: {error}")),
                Ok(Some((frame, size))) => {
                    let (kind, payload) = (frame.kind, Bytes::copy_from_slice(frame.payload));
                    self.io.consume(size);
                    if kind != Kind::Ping {
                        return Ok((kind, payload));
                    }
                    continue;
                }
                Ok(None) => {}
            }
            let filled = std::future::poll_fn(|cx| self.io.poll_read(cx));
            match timeout(read_timeout, filled).await {
                Err(_) => return Err("no data from the peer".to_owned()),
                Ok(Err(error)) => return Err(format!("connection error: {error}")),
                Ok(Ok(0)) => return Err("the connection was closed".to_owned()),
                Ok(Ok(_)) => {}
            }
            if let Some(requests) = &self.requests {
                requests.note_received(Instant::now());
            }
        }
    }

    /// Reads and decodes a response.
    async fn response<V: ReplyValue>(&mut self) -> Result<Result<V, ServerError>, String> {
        let mut message = Message::default();
        while message.len() < RESPONSE_MAX {
            let (kind, payload) = self.next(READ_TIMEOUT).await?;
            message.append(&payload, PAYLOAD_MAX);
            match kind {
                Kind::ResponsePart => {}
                Kind::Response => {
                    return message.decode().await.map_err(|error| error.to_string());
                }
                _ => return Err(format!("unexpected frame of kind {kind:?} from the server")),
            }
        }
        Err(format!("the server's response exceeds {RESPONSE_MAX} bytes"))
    }

    /// Discards all input until the peer closes the connection.
    async fn drain(&mut self) {
        while std::future::poll_fn(|cx| {
            let unread = self.io.unread().len();
            self.io.consume(unread);
            self.io.poll_read(cx)
        })
        .await
        .is_ok_and(|count| count > 0)
        {}
    }
}

/// Writes frames.
struct FrameWriter<W>(W);

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    async fn send(&mut self, kind: Kind, payload: &[u8]) -> Result<(), String> {
        let mut bytes = Vec::with_capacity(HEADER_SIZE + payload.len());
        let id = 0;
        frame::append(&mut bytes, Frame { kind, id, payload });
        self.write(&bytes).await
    }

    async fn respond<V: ReplyValue>(&mut self, reply: Reply<V>) -> Result<(), String> {
        let mut payload = Vec::new();
        reply.write(Some(&mut payload), usize::MAX).map_err(|error| error.to_string())?;
        self.send_message(Kind::Response, &payload).await
    }

    async fn send_message(&mut self, kind: Kind, mut payload: &[u8]) -> Result<(), String> {
        while kind == Kind::Response && payload.len() > PAYLOAD_MAX {
            let (part, rest) = payload.split_at(PAYLOAD_MAX);
            self.send(Kind::ResponsePart, part).await?;
            payload = rest;
        }
        if payload.len() > PAYLOAD_MAX {
            return Err(format!("message of {} bytes is too long for a frame", payload.len()));
        }
        self.send(kind, payload).await
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), String> {
        let written = timeout(WRITE_TIMEOUT, async {
            self.0.write_all(bytes).await?;
            self.0.flush().await
        });
        match written.await {
            Err(_) => Err("the peer does not read".to_owned()),
            Ok(written) => written.map_err(|error| format!("connection error: {error}")),
        }
    }

    /// Sends a stream until it ends or fails, with pings while there is no data.
    async fn send_stream(&mut self, stream: &mut ByteStream) -> Result<(), String> {
        loop {
            match timeout(PING_INTERVAL, stream.next()).await {
                Err(_) => self.send(Kind::Ping, &[]).await?,
                Ok(Some(Ok(chunk))) => {
                    for piece in chunk.chunks(PAYLOAD_MAX) {
                        self.send(Kind::Chunk, piece).await?;
                    }
                }
                Ok(Some(Err(StreamError(reason)))) => {
                    let reason = reason.as_bytes();
                    let reason = reason.get(..PAYLOAD_MAX).unwrap_or(reason);
                    return self.send(Kind::Abort, reason).await;
                }
                Ok(None) => return self.send(Kind::End, &[]).await,
            }
        }
    }

    /// Sends pings until `work` is done.
    async fn ping_during<F: Future>(
        &mut self,
        work: F,
        interval: Duration,
    ) -> Result<F::Output, String> {
        let mut work = pin!(work);
        loop {
            match timeout(interval, &mut work).await {
                Ok(done) => return Ok(done),
                Err(_) => self.send(Kind::Ping, &[]).await?,
            }
        }
    }
}

/// Forwards received chunks until the end of the snapshot. If the connection ends before, the reader gets an error.
async fn receive<R: AsyncRead + Unpin>(incoming: &mut FrameReader<R>, sender: &CheckedSender) {
    loop {
        let chunk = match incoming.next(READ_TIMEOUT).await {
            Ok((Kind::Chunk, piece)) => Ok(piece),
            Ok((Kind::End, _)) => return,
            Ok((Kind::Abort, error)) => {
                Err(StreamError(String::from_utf8_lossy(&error).into_owned()))
            }
            Ok((kind, _)) => {
                Err(StreamError(format!("unexpected frame of kind {kind:?} in a snapshot")))
            }
            Err(error) => Err(StreamError(format!("{error} before the end of the snapshot"))),
        };
        let is_last = chunk.is_err();
        if !sender.send(chunk).await || is_last {
            return;
        }
    }
}

type FramedHalves =
    (FrameReader<ReadHalf<Box<dyn Socket>>>, FrameWriter<WriteHalf<Box<dyn Socket>>>);

/// Connects to a server and sends the request.
async fn open(
    pool: &Pool,
    server: &ServerAddress,
    request: &SnapshotRequest,
) -> Result<FramedHalves, CallError> {
    pool.agree(server).await?;
    let connected = pool.connector().connect(server.address, &server.datacenter).await;
    let mut socket = connected.map_err(CallError::not_sent)?;
    if matches!(request, SnapshotRequest::Restore(..)) {
        // The system would go on sending after the caller has given up, and the restore would undo later writes.
        socket.discard_undelivered();
    }
    let (read, write) = split(socket);
    let incoming =
        FrameReader { io: FrameIo::new(read), requests: pool.requests_connection(server) };
    let mut outgoing = FrameWriter(write);
    let sent = async {
        outgoing.write(&Protocol::Snapshot.preface()).await?;
        let message = request.encode().map_err(|error| error.to_string())?;
        outgoing.send_message(Kind::Request, &message).await
    };
    sent.await.map_err(CallError::outcome_unknown)?;
    Ok((incoming, outgoing))
}

/// Requests a snapshot from a server.
pub(crate) async fn save(
    pool: Pool,
    server: ServerAddress,
    hop: Hop,
    options: SaveOptions,
) -> Result<SnapshotStream, CallError> {
    let options = SaveOptions { source: crate::current_source(), ..options };
    let request = SnapshotRequest::Save(hop, options);
    let (mut incoming, outgoing) = open(&pool, &server, &request).await?;
    let response = incoming.response().await;
    let answer: Result<Saved, ServerError> = response.map_err(CallError::outcome_unknown)?;
    let (meta, history) = answer?.into_parts();
    let (sender, archive) = byte_stream();
    // The task may be aborted with the pool.
    let sender = sender.require_finish();
    pool.spawn(async move {
        // Kept open, because the server takes a closed connection for a cancelled request.
        let _outgoing = outgoing;
        tokio::select! {
            biased;
            () = sender.closed() => {}
            () = receive(&mut incoming, &sender) => {}
        }
        sender.finish();
    });
    Ok(SnapshotStream { meta, history, archive })
}

/// Sends a snapshot to a server.
pub(crate) async fn restore(
    pool: Pool,
    server: ServerAddress,
    hop: Hop,
    options: RestoreOptions,
    mut archive: ByteStream,
) -> Result<RestoreSummary, CallError> {
    let request = SnapshotRequest::Restore(hop, options);
    let (mut incoming, mut outgoing) = open(&pool, &server, &request).await?;
    let mut is_sent = false;
    let response = {
        let mut response = pin!(incoming.response());
        tokio::select! {
            biased;
            // The response may come before all is sent, as when the beginning is invalid.
            response = &mut response => response,
            sent = outgoing.send_stream(&mut archive) => {
                is_sent = sent.is_ok();
                // If sending failed, the server may have sent an error before.
                match timeout(if is_sent { Duration::MAX } else { CLOSE_TIMEOUT }, response).await {
                    Ok(answer) => answer,
                    Err(_) => Err(sent.err().unwrap_or_default()),
                }
            }
        }
    };
    let answer: Result<RestoreSummary, ServerError> = match response {
        Ok(answer) => answer,
        Err(error) if is_sent => return Err(CallError::outcome_unknown(error)),
        Err(error) => {
            let text = format!("{error} before all of the snapshot was sent; nothing was changed");
            return Err(CallError::outcome_unknown(text));
        }
    };
    Ok(answer?)
}

/// Serves a snapshot connection, and returns the reason why it ended.
pub(crate) async fn serve<T>(io: T, peer: IpAddr, handler: Arc<dyn RpcHandler>) -> String
where
    T: AsyncRead + AsyncWrite + Unpin,
{
    let (read, write) = split(io);
    let mut incoming = FrameReader { io: FrameIo::new(read), requests: None };
    let mut outgoing = FrameWriter(write);
    let result = async {
        let (kind, payload) = incoming.next(CLOSE_TIMEOUT).await?;
        if kind != Kind::Request {
            return Err(format!("unexpected frame of kind {kind:?} instead of a request"));
        }
        let request = SnapshotRequest::decode(&payload).map_err(|error| error.to_string())?;
        match request {
            SnapshotRequest::Save(hop, mut options) => {
                let source = accept_source(options.source.take(), peer);
                let save = crate::with_source(source, handler.save(hop, options));
                let saving = send_snapshot(Box::pin(save), &mut outgoing);
                tokio::select! {
                    biased;
                    sent = saving => sent,
                    () = incoming.drain() => Err("the client cancelled the snapshot".to_owned()),
                }
            }
            SnapshotRequest::Restore(hop, mut options) => {
                options.source = Some(accept_source(options.source, peer));
                let (sender, archive) = byte_stream();
                // The handler may outlive this task, which is aborted with the listener.
                let sender = sender.require_finish();
                let restoring = handler.restore(hop, options, archive);
                let receiving = async {
                    receive(&mut incoming, &sender).await;
                    sender.finish();
                };
                let work = async {
                    let mut restoring = pin!(restoring);
                    tokio::select! {
                        biased;
                        done = &mut restoring => return done,
                        () = receiving => {}
                    }
                    restoring.await
                };
                let interval = if hop == Hop::Wan { PROGRESS_INTERVAL } else { PING_INTERVAL };
                let done = outgoing.ping_during(work, interval).await?;
                outgoing.respond(Reply::new(done)).await
            }
        }
    };
    match result.await {
        Ok(()) => {
            // Closing a socket with unread input resets it, and the peer may lose the response.
            let graceful_close = async {
                let _ = outgoing.0.shutdown().await;
                incoming.drain().await;
            };
            let _ = timeout(CLOSE_TIMEOUT, graceful_close).await;
            "completed".to_owned()
        }
        Err(cause) => cause,
    }
}

async fn send_snapshot<W: AsyncWrite + Unpin>(
    saving: impl Future<Output = Result<SnapshotStream, ServerError>>,
    outgoing: &mut FrameWriter<W>,
) -> Result<(), String> {
    match outgoing.ping_during(saving, PING_INTERVAL).await? {
        Ok(SnapshotStream { meta, history, mut archive }) => {
            outgoing.respond(Reply::new(Ok(Saved::new(meta, history)))).await?;
            outgoing.send_stream(&mut archive).await
        }
        Err(rejection) => outgoing.respond(Reply::<Saved>::new(Err(rejection))).await,
    }
}
