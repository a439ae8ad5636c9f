//! A test server with scripted responses.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use model::{
    Command, CommandResponse, Error, KvEntry, KvGet, KvOp, KvParts, KvVerb, ReadRequest,
    ReadResponse, Text,
};
use rpc::{
    ByteStream, Hop, Listener, ListenerConfig, Meta, Pool, PoolConfig, ReadOptions, Request,
    Response, RestoreOptions, RestoreSummary, RpcClient as _, RpcHandler, SaveOptions,
    ServerAddress, ServerError, SnapshotStream, StreamError, WithMeta, WriteOptions, byte_stream,
};
use tls::Tls;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;

/// State of the test server. A key's value is its name, and `long/N` has N bytes. Blocking reads and writes of the key `slow` wait for a wake-up.
#[derive(Debug, Default)]
pub(crate) struct Echo {
    /// Number of blocked requests.
    pub(crate) waiting: AtomicUsize,
    /// Number of applied commands.
    pub(crate) writes: AtomicUsize,
    /// Wakes the blocked requests.
    pub(crate) wake: Notify,
    /// Number of snapshot chunks sent.
    pub(crate) pieces: AtomicUsize,
    /// The context in which the last request ran.
    pub(crate) envelope: locks::Mutex<rpc::Envelope>,
}

struct WaitGuard(Arc<Echo>);

impl WaitGuard {
    fn new(echo: &Arc<Echo>) -> Self {
        echo.waiting.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(echo))
    }
}

impl Drop for WaitGuard {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The request handler of the test server.
#[derive(Debug, Clone, Default)]
pub(crate) struct Member(pub(crate) Arc<Echo>);

fn entry(key: &Text) -> KvEntry {
    let value = match key.strip_prefix(b"long/") {
        Some(length) => {
            let length = std::str::from_utf8(length).unwrap().parse().unwrap();
            vec![b'x'; length]
        }
        None => key.to_vec(),
    };
    KvEntry::new(&KvParts { key, value: &value, modify_index: 7, ..KvParts::default() })
}

impl RpcHandler for Member {
    fn handle(
        &self,
        _: Hop,
        request: Request,
    ) -> BoxFuture<'static, Result<Response, ServerError>> {
        let echo = Arc::clone(&self.0);
        Box::pin(async move {
            let (source, trace) = (rpc::current_source(), spans::SpanContext::current());
            *echo.envelope.lock() = rpc::Envelope { source, trace };
            match request {
                Request::Read(ReadRequest::KvGet(KvGet { key }), options) => {
                    if options.index > 0 {
                        let _guard = WaitGuard::new(&echo);
                        let _ = tokio::time::timeout(options.wait, echo.wake.notified()).await;
                    }
                    assert_ne!(key, Text::from("panic"), "as the test asks for");
                    if key == *"never" {
                        std::future::pending::<()>().await;
                    }
                    Ok(Response::Read(WithMeta {
                        response: ReadResponse::KvGet(Some(entry(&key))),
                        meta: Meta {
                            index: options.index + 1,
                            known_leader: true,
                            last_contact: Duration::from_millis(3),
                            ..Meta::default()
                        },
                    }))
                }
                Request::Write(Command::Kv(op), _) => {
                    if op.key == *"slow" {
                        let _guard = WaitGuard::new(&echo);
                        echo.wake.notified().await;
                    }
                    echo.writes.fetch_add(1, Ordering::SeqCst);
                    Ok(Response::Write(CommandResponse::Applied(true)))
                }
                Request::Ping => Ok(Response::Ping),
                Request::Read(..) | Request::Write(..) | Request::Operate(..) => {
                    Err(ServerError::Failed(Error::PermissionDenied))
                }
            }
        })
    }

    /// Sends endless chunks without a token, three for the token `short`, and one followed by an error for `bad`.
    fn save(
        &self,
        _: Hop,
        options: SaveOptions,
    ) -> BoxFuture<'static, Result<SnapshotStream, ServerError>> {
        let echo = Arc::clone(&self.0);
        Box::pin(async move {
            if options.token == *"refused" {
                return Err(ServerError::Failed(Error::PermissionDenied));
            }
            let (sender, archive) = byte_stream();
            tokio::spawn(async move {
                let piece = Bytes::from(vec![7; 100_000]);
                let (count, failure) = match &*options.token {
                    b"short" => (3, None),
                    b"bad" => (1, Some(StreamError("the disk is gone".to_owned()))),
                    _ => (usize::MAX, None),
                };
                for _ in 0..count {
                    if !sender.send(Ok(piece.clone())).await {
                        return;
                    }
                    echo.pieces.fetch_add(1, Ordering::SeqCst);
                }
                if let Some(failure) = failure {
                    sender.send(Err(failure)).await;
                }
            });
            let meta = Meta { index: 42, ..Meta::default() };
            Ok(SnapshotStream { meta, history: None, archive })
        })
    }

    /// Counts the bytes. For the token `early` it responds after the first chunk.
    fn restore(
        &self,
        _: Hop,
        options: RestoreOptions,
        mut archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, ServerError>> {
        Box::pin(async move {
            let mut size = 0;
            while let Some(piece) = archive.next().await {
                match piece {
                    Ok(piece) => size += piece.len() as u64,
                    Err(error) => return Err(ServerError::Failed(Error::Invalid(error.0))),
                }
                if options.token == *"early" {
                    return Err(ServerError::Failed(Error::invalid("no archive at all")));
                }
            }
            let preview = options.dry_run.then(|| vec![model::RestoreChanges::default(); 20_000]);
            Ok(RestoreSummary {
                skipped: vec![("bytes".to_owned(), size)],
                preview,
                ..RestoreSummary::default()
            })
        })
    }

    fn raft_message(&self, message: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(async move {
            let length = u64::try_from(message.len()).unwrap();
            Bytes::copy_from_slice(&length.to_le_bytes())
        })
    }
}

/// A member that listens on loopback.
pub(crate) struct Listening {
    pub(crate) member: Member,
    pub(crate) server: ServerAddress,
    stop: Option<oneshot::Sender<()>>,
    task: Option<JoinHandle<()>>,
}

impl Listening {
    pub(crate) async fn start() -> Self {
        Self::start_with(ListenerConfig::default(), None).await
    }

    pub(crate) async fn start_with(config: ListenerConfig, tls: Option<Tls>) -> Self {
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), config).await.unwrap();
        Self::serve(listener, tls)
    }

    pub(crate) fn serve(listener: Listener, tls: Option<Tls>) -> Self {
        let member = Member::default();
        let server = server(listener.local_address().unwrap());
        let (stop, stopped) = oneshot::channel::<()>();
        let task = tokio::spawn(listener.serve(Arc::new(member.clone()), tls, async {
            let _ = stopped.await;
        }));
        Self { member, server, stop: Some(stop), task: Some(task) }
    }

    pub(crate) async fn stop(&mut self) {
        drop(self.stop.take());
        if let Some(task) = self.task.take() {
            task.await.unwrap();
        }
    }
}

pub(crate) fn server(address: SocketAddr) -> ServerAddress {
    ServerAddress { address, node: "s1".to_owned(), datacenter: "dc1".to_owned() }
}

pub(crate) fn pool() -> Pool {
    Pool::new(PoolConfig::default(), None, "dc1")
}

pub(crate) fn get(key: &str, index: u64) -> Request {
    let options = ReadOptions { index, wait: Duration::from_secs(300), ..ReadOptions::default() };
    Request::Read(ReadRequest::KvGet(KvGet { key: key.into() }), options)
}

pub(crate) fn put(key: &str, value: Vec<u8>) -> Request {
    let op = KvOp { verb: KvVerb::Set, key: key.into(), value: value.into(), flags: 0 };
    Request::Write(Command::Kv(op), WriteOptions::default())
}

/// Reads the value of a key from a server.
pub(crate) async fn value(pool: &Pool, server: &ServerAddress, key: &str) -> Vec<u8> {
    let response = pool.call(server, Hop::First, get(key, 0)).await.unwrap();
    value_of(response)
}

pub(crate) fn value_of(response: Response) -> Vec<u8> {
    let Response::Read(WithMeta { response: ReadResponse::KvGet(Some(entry)), .. }) = response
    else {
        panic!("another answer: {response:?}")
    };
    entry.value().to_vec()
}

/// Returns when the condition holds.
pub(crate) async fn until(mut condition: impl FnMut() -> bool) {
    let waited = tokio::time::timeout(Duration::from_secs(30), async {
        let mut looks = tokio::time::interval(Duration::from_millis(1));
        while !condition() {
            looks.tick().await;
        }
    });
    waited.await.expect("the condition holds in time");
}
