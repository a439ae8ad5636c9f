//! Tests of long responses and of yielding, over a stream in memory.

use model::{KvGet, ReadResponse, Text};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::*;
use crate::frame::{Frame, HEADER_SIZE, PARTIAL_MAX};
use crate::{
    ByteStream, Hop, Meta, ReadOptions, RestoreOptions, RestoreSummary, SaveOptions,
    SnapshotStream, WithMeta,
};

type Answer<T> = BoxFuture<'static, Result<T, ServerError>>;

fn reply(response: ReadResponse) -> Result<Response, ServerError> {
    Ok(Response::Read(WithMeta { response, meta: Meta { index: 7, ..Meta::default() } }))
}

/// Returns a list of keys of 1 kB.
fn keys(count: usize) -> Result<Response, ServerError> {
    let key = |number| Text::from(format!("{number}{}", "k".repeat(1000)).as_str());
    reply(ReadResponse::KvKeys((0..count).map(key).collect()))
}

/// Answers blocking reads with so many keys, once the gate is open.
struct Keys {
    count: usize,
    gate: futures::future::Shared<BoxFuture<'static, ()>>,
}

impl RpcHandler for Keys {
    fn handle(&self, _: Hop, request: Request) -> Answer<Response> {
        let count = self.count;
        if matches!(request, Request::Read(_, options) if options.index > 0) {
            self.gate.clone().map(move |()| keys(count)).boxed()
        } else {
            Box::pin(async { keys(0) })
        }
    }

    fn save(&self, _: Hop, _: SaveOptions) -> Answer<SnapshotStream> {
        unreachable!()
    }

    fn restore(&self, _: Hop, _: RestoreOptions, _: ByteStream) -> Answer<RestoreSummary> {
        unreachable!()
    }

    fn raft_message(&self, _: Bytes) -> BoxFuture<'static, Bytes> {
        unreachable!()
    }
}

struct Peer {
    stream: DuplexStream,
    shared: Arc<Shared>,
    server: tokio::task::JoinHandle<String>,
}

impl Peer {
    /// Connects to a server whose blocking reads return `count` keys after `gate`; its other reads return none at once.
    async fn connect(count: usize, gate: impl Future<Output = ()> + Send + 'static) -> Self {
        let (stream, io) = tokio::io::duplex(PAYLOAD_MAX);
        let shared = Arc::new(Shared::new(&ListenerConfig::default()));
        let budgets = Budgets { partial: ByteBudget::new(0), running: ByteBudget::new(usize::MAX) };
        let handler = Arc::new(Keys { count, gate: gate.boxed().shared() });
        let server = tokio::spawn(run(
            io,
            [127, 0, 0, 1].into(),
            Protocol::Requests,
            handler,
            Arc::clone(&shared),
            budgets,
            false,
        ));
        let mut peer = Self { stream, shared, server };
        peer.send(0, &handshake::hello(FeatureLevel::NEWEST)).await;
        peer.receive().await;
        peer
    }

    async fn request(&mut self, id: u32, index: u64) {
        let options = ReadOptions { index, ..ReadOptions::default() };
        let request = Request::Read(KvGet { key: Text::from("k") }.into(), options);
        self.send(id, &protocol::Call::new(Hop::First, request).encode().unwrap()).await;
    }

    async fn send(&mut self, id: u32, payload: &[u8]) {
        let mut bytes = Vec::new();
        frame::append(&mut bytes, Frame { kind: Kind::Request, id, payload });
        self.stream.write_all(&bytes).await.unwrap();
    }

    async fn receive(&mut self) -> (Kind, u32, Vec<u8>) {
        let mut bytes = vec![0; HEADER_SIZE];
        self.stream.read_exact(&mut bytes).await.unwrap();
        let size = u32::from_le_bytes(*bytes.last_chunk().unwrap()) as usize;
        bytes.resize(HEADER_SIZE + size, 0);
        self.stream.read_exact(&mut bytes[HEADER_SIZE..]).await.unwrap();
        let (frame, _) = frame::decode(&bytes).unwrap().unwrap();
        (frame.kind, frame.id, frame.payload.to_vec())
    }
}

#[tokio::test(start_paused = true)]
async fn a_small_read_overtakes_a_long_response() {
    let mut peer = Peer::connect(3000, async {}).await;
    peer.request(1, 1).await;
    assert_eq!(peer.receive().await.0, Kind::ResponsePart);
    peer.request(2, 0).await;
    let mut parts = 0;
    while peer.receive().await.1 == 1 {
        parts += 1;
    }
    assert!(parts <= 3, "{parts}");
}

#[tokio::test(start_paused = true)]
async fn a_request_beyond_the_memory_for_incomplete_ones_is_refused_alone() {
    let mut peer = Peer::connect(0, async {}).await;
    let mut bytes = Vec::new();
    for kind in [Kind::RequestPart, Kind::RequestPart, Kind::Request] {
        frame::append(&mut bytes, Frame { kind, id: 1, payload: &[0; 100] });
    }
    peer.stream.write_all(&bytes).await.unwrap();
    peer.request(2, 0).await;
    for (id, result) in [(1, Err(ServerError::Failed(Limit::RequestBytes.error()))), (2, keys(0))] {
        let mut expected = Vec::new();
        Reply::new(result).write(Some(&mut expected), usize::MAX).unwrap();
        assert_eq!(peer.receive().await, (Kind::Response, id, expected));
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_peer_receives_many_long_responses() {
    let mut peer = Peer::connect(1100, async {}).await;
    let mut pending = PARTIAL_MAX + 2;
    for id in (1..).take(pending) {
        peer.request(id, 1).await;
    }
    let mut expected = Vec::new();
    Reply::new(keys(1100)).write(Some(&mut expected), usize::MAX).unwrap();
    let mut assembler = Assembler::new(usize::MAX, ByteBudget::new(usize::MAX));
    while pending > 0 {
        tokio::time::advance(Duration::from_secs(1)).await;
        let (kind, id, payload) = peer.receive().await;
        if kind == Kind::ResponsePart {
            assert_eq!(payload.len(), PAYLOAD_MAX);
            assembler.add_part(id, &payload).unwrap();
        } else {
            assert_eq!(assembler.finish(id, &payload).unwrap(), expected);
            pending -= 1;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_takes_nothing_is_cut_off() {
    let mut peer = Peer::connect(3000, async {}).await;
    peer.request(1, 1).await;
    let closed = tokio::time::timeout(WRITE_TIMEOUT + 2 * TICK, peer.server).await;
    assert_eq!(closed.unwrap().unwrap(), "the peer does not read its responses");
}

#[tokio::test(start_paused = true)]
async fn blocking_reads_that_complete_at_once_are_served_in_portions() {
    let (open, gate) = tokio::sync::oneshot::channel::<()>();
    let mut peer = Peer::connect(0, gate.map(drop)).await;
    for id in 1..=1000 {
        peer.request(id, 1).await;
    }
    let running = || peer.shared.requests.load(Ordering::Relaxed);
    while running() < 1000 {
        tokio::task::yield_now().await;
    }
    drop(open);
    while running() == 1000 {
        tokio::task::yield_now().await;
    }
    assert!(running() > 500, "{}", running());
    for _ in 0..1000 {
        assert_eq!(peer.receive().await.0, Kind::Response);
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_passes_suspended_blocking_queries() {
    let mut peer = Peer::connect(1100, async {}).await;
    for id in (2..).take(3 * LONG_RESPONSES_MAX) {
        peer.request(id, 1).await;
    }
    assert_eq!(peer.receive().await.0, Kind::ResponsePart);
    peer.request(1, 0).await;
    let first_complete = loop {
        if let (Kind::Response, id, _) = peer.receive().await {
            break id;
        }
    };
    assert_eq!(first_complete, 1);
}
