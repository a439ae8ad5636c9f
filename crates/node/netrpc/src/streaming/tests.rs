use std::sync::OnceLock;

use futures::future::BoxFuture;
use h2::client::SendRequest;
use model::{
    Command, CommandResponse, Error, Index, Instance, Node, Operation, OperationResponse,
    ReadRequest, ReadResponse, Service,
};
use rpc::{
    Admission, Backend, ByteStream, Cluster, Consistency, ListenerConfig, Meta, OperateOptions,
    ReadOptions, RestoreOptions, RestoreSummary, SaveOptions, SnapshotStream, WithMeta,
    WriteOptions,
};
use tokio::sync::{mpsc, oneshot};

use super::protobuf::{Value, Writer, next_field};
use super::*;

type ReadResult = Result<WithMeta<ReadResponse>, Error>;

/// Passes each read to the test, which answers it when it likes.
struct Reads(mpsc::UnboundedSender<(ReadOptions, oneshot::Sender<ReadResult>)>);

impl Backend for Reads {
    fn read(&self, request: ReadRequest, options: ReadOptions) -> BoxFuture<'static, ReadResult> {
        std::assert_matches!(request, ReadRequest::HealthService(it) if it.service == "web");
        let (reply, result) = oneshot::channel();
        self.0.send((options, reply)).unwrap();
        Box::pin(async { result.await.unwrap_or(Err(Error::NoServers)) })
    }

    fn write(
        &self,
        _: Command,
        _: WriteOptions,
    ) -> BoxFuture<'static, Result<CommandResponse, Error>> {
        panic!("streams only read")
    }

    fn save(&self, _: SaveOptions) -> BoxFuture<'static, Result<SnapshotStream, Error>> {
        panic!("streams only read")
    }

    fn restore(
        &self,
        _: RestoreOptions,
        _: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, Error>> {
        panic!("streams only read")
    }

    fn operate(
        &self,
        _: Operation,
        _: OperateOptions,
    ) -> BoxFuture<'static, Result<OperationResponse, Error>> {
        panic!("streams only read")
    }
}

struct Peer {
    client: SendRequest<Bytes>,
    reads: mpsc::UnboundedReceiver<(ReadOptions, oneshot::Sender<ReadResult>)>,
    _tasks: JoinSet<()>,
}

impl Peer {
    async fn connect(is_held: bool) -> Self {
        let (sender, reads) = mpsc::unbounded_channel();
        let state = StateAccess {
            caller: [127, 0, 0, 1].into(),
            cluster: Cluster::new(Reads(sender)),
            is_held: Arc::new(move || is_held),
            admission: Admission::new(&ListenerConfig::default()),
        };
        let (near, far) = tokio::io::duplex(4096);
        let mut tasks = JoinSet::new();
        tasks.spawn(async { drop(serve(far, state).await) });
        let (client, connection) = h2::client::handshake(near).await.unwrap();
        tasks.spawn(async { drop(connection.await) });
        Self { client, reads, _tasks: tasks }
    }

    async fn call(&mut self, path: &str, request: impl FnOnce(&mut Writer<'_>)) -> Stream {
        let mut message = Vec::new();
        grpc::append(&mut message, |out| request(&mut Writer(out)));
        let head = http::Request::post(format!("http://server{path}")).body(()).unwrap();
        let (response, mut body) = self.client.send_request(head, false).unwrap();
        body.send_data(message.into(), true).unwrap();
        Stream { body: response.await.unwrap().into_body(), unread: Vec::new() }
    }

    async fn subscribe(&mut self, index: Index) -> Stream {
        let request = |out: &mut Writer<'_>| {
            out.number(1, 1_u8).text(3, b"secret").number(4, index).text(5, b"dc2");
            out.message(10, |subject| _ = subject.text(1, b"web"));
        };
        self.call(SUBSCRIBE, request).await
    }

    /// Answers the next read, which must wait for a change after `after`.
    async fn answer(&mut self, after: Index, index: Index, instances: &[Arc<Instance>]) {
        let (options, reply) = self.reads.recv().await.unwrap();
        assert_eq!((options.index, options.consistency), (after, Consistency::Stale));
        assert!(options.token == "secret" && options.datacenter == "dc2");
        let response = ReadResponse::HealthService(instances.to_vec());
        reply.send(Ok(WithMeta { response, meta: Meta { index, ..Meta::default() } })).unwrap();
    }
}

struct Stream {
    body: RecvStream,
    unread: Vec<u8>,
}

impl Stream {
    /// Describes the next event, or the status at the end.
    async fn next(&mut self) -> String {
        loop {
            if let Some((&[0, a, b, c, d], rest)) = self.unread.split_first_chunk()
                && let Some(event) = rest.get(..u32::from_be_bytes([a, b, c, d]) as usize)
            {
                let (text, size) = (describe(event), 5 + event.len());
                self.unread.drain(..size);
                return text;
            }
            let Some(chunk) = self.body.data().await.transpose().unwrap() else {
                let trailers = self.body.trailers().await.unwrap().unwrap();
                let text = |name| trailers[name].to_str().unwrap();
                return format!("status {}: {}", text("grpc-status"), text("grpc-message"));
            };
            self.body.flow_control().release_capacity(chunk.len()).unwrap();
            self.unread.extend(chunk);
        }
    }
}

fn fields(mut message: &[u8]) -> impl Iterator<Item = (u64, Value<'_>)> {
    std::iter::from_fn(move || next_field(&mut message).unwrap())
}

fn nested<'a>(message: &'a [u8], path: &[u64]) -> &'a [u8] {
    path.iter().fold(message, |message, number| match fields(message).find(|it| it.0 == *number) {
        Some((_, Value::Delimited(inner))) => inner,
        other => panic!("field {number} is {other:?}"),
    })
}

fn describe(event: &[u8]) -> String {
    let parts = fields(event).map(|field| match field {
        (1, Value::Number(index)) => index.to_string(),
        (2, Value::Number(1)) => "end".to_owned(),
        (3, Value::Number(1)) => "new".to_owned(),
        (4, Value::Delimited(batch)) => {
            let events = fields(batch).map(|field| match field {
                (1, Value::Delimited(event)) => describe(event),
                other => panic!("{other:?}"),
            });
            format!("[{}]", events.collect::<Vec<_>>().join(", "))
        }
        (10, Value::Delimited(update)) => {
            let is_gone = fields(update).any(|it| it == (1, Value::Number(1)));
            let text = |path| std::str::from_utf8(nested(update, path)).unwrap();
            format!("{}{}/{}", if is_gone { '-' } else { '+' }, text(&[2, 1, 2]), text(&[2, 2, 2]))
        }
        other => panic!("{other:?}"),
    });
    parts.collect::<Vec<_>>().join(" ")
}

fn instance(node: impl AsRef<[u8]>, port: i64) -> Arc<Instance> {
    Arc::new(Instance {
        node: Arc::new(Node { name: node.as_ref().into(), ..Node::default() }),
        service: Arc::new(Service {
            id: "w".into(),
            name: "web".into(),
            port,
            ..Service::default()
        }),
        checks: Vec::new(),
        rendered: OnceLock::new(),
    })
}

#[tokio::test]
async fn sends_a_snapshot_and_then_the_differences() {
    let mut peer = Peer::connect(false).await;
    let mut stream = peer.subscribe(0).await;
    let (a, b) = (instance("a", 1), instance(b"b\xff", 1));
    peer.answer(0, 7, &[a.clone(), b]).await;
    for expected in ["7 +a/w", "7 +b\u{fffd}/w", "7 end"] {
        assert_eq!(stream.next().await, expected);
    }
    // Equal rows in another allocation, as from another datacenter.
    peer.answer(7, 8, &[a, instance(b"b\xff", 1)]).await;
    peer.answer(8, 9, &[instance("a", 2), instance("c", 1)]).await;
    assert_eq!(stream.next().await, "9 [9 +a/w, 9 +c/w, 9 -b\u{fffd}/w]");

    let (_, mut reply) = peer.reads.recv().await.unwrap();
    drop(stream);
    reply.closed().await;
}

#[tokio::test]
async fn a_client_with_an_index_gets_a_new_snapshot_of_any_size() {
    let mut peer = Peer::connect(false).await;
    let mut stream = peer.subscribe(5).await;
    let instances: Vec<_> = (0..5000).map(|number| instance(number.to_string(), 1)).collect();
    peer.answer(0, 7, &instances).await;
    assert_eq!(stream.next().await, "7 new");
    for number in 0..5000 {
        assert_eq!(stream.next().await, format!("7 +{number}/w"));
    }
    assert_eq!(stream.next().await, "7 end");
}

#[tokio::test(start_paused = true)]
async fn streams_that_are_not_read_hold_a_limited_number_of_batches() {
    let mut peer = Peer::connect(false).await;
    let mut streams = Vec::new();
    for _ in 0..=SENDERS_MAX {
        let mut stream = peer.subscribe(0).await;
        peer.answer(0, 7, &[]).await;
        assert_eq!(stream.next().await, "7 end");
        streams.push((stream, peer.reads.recv().await.unwrap().1));
    }
    let answer = |reply: oneshot::Sender<ReadResult>, rows| {
        let meta = Meta { index: 7 + u64::from(!Vec::is_empty(&rows)), ..Meta::default() };
        reply.send(Ok(WithMeta { response: ReadResponse::HealthService(rows), meta })).unwrap();
    };
    let (_last, last_reply) = streams.pop().unwrap();
    let large = instance("x".repeat(1 << 20), 1);
    let mut stalled = Vec::new();
    for (stream, reply) in streams {
        answer(reply, vec![large.clone()]);
        stalled.push(stream);
    }
    sleep(Duration::from_secs(1)).await;
    // With a turn, it would find no change and read again.
    answer(last_reply, Vec::new());
    assert!(timeout(Duration::from_secs(1), peer.reads.recv()).await.is_err());
    stalled.pop();
    peer.answer(7, 7, &[]).await;
}

#[tokio::test]
async fn resets_a_client_whose_list_cannot_be_continued() {
    let (a, huge) = (instance("a", 1), instance("x".repeat(5 << 20), 1));
    // The token has lost a right; the index has gone back; the batch is too large.
    for (index, instances) in [(7, vec![]), (6, vec![a.clone()]), (8, vec![huge])] {
        let mut peer = Peer::connect(false).await;
        let mut stream = peer.subscribe(0).await;
        peer.answer(0, 7, std::slice::from_ref(&a)).await;
        peer.answer(7, index, &instances).await;
        for expected in ["7 +a/w", "7 end", "status 10: subscription reset"] {
            assert_eq!(stream.next().await, expected);
        }
    }
}

#[tokio::test]
async fn errors_keep_their_texts() {
    let mut held = Peer::connect(true).await;
    assert_eq!(held.subscribe(0).await.next().await, "status 2: No cluster leader");
    assert!(held.reads.is_empty());
    let mut peer = Peer::connect(false).await;
    let mut stream = peer.subscribe(0).await;
    peer.reads.recv().await.unwrap().1.send(Err(Error::AclNotFound)).unwrap();
    assert_eq!(stream.next().await, "status 2: ACL not found");
}

#[tokio::test]
async fn refuses_other_methods_topics_and_peers() {
    type Request = fn(&mut Writer<'_>);
    let cases: [(&str, Request, &str); 6] = [
        ("/other/Method", |_| {}, "status 12"),
        (SUBSCRIBE, |out| _ = out.number(1, 2_u8).text(2, b"web"), "status 12"),
        (SUBSCRIBE, |out| _ = out.number(1, 1_u8).text(2, b"web").text(8, b"p"), "status 12"),
        (SUBSCRIBE, |out| _ = out.number(1, 1_u8), "status 3"),
        (SUBSCRIBE, |out| out.0.extend([0x12, 0x7f]), "status 3"),
        (SUBSCRIBE, |out| _ = out.number(1, 1_u8).text(2, &[b'w'; 9000]), "status 3"),
    ];
    let mut peer = Peer::connect(false).await;
    for (path, request, expected) in cases {
        let status = peer.call(path, request).await.next().await;
        assert!(status.starts_with(expected), "{status}");
    }
    assert!(peer.reads.is_empty());
}

#[test]
fn reads_the_request_of_an_older_client() {
    // Topic, service, an index of two bytes, and unknown fields of both fixed sizes.
    let bytes = b"\x08\x01\x12\x03web\x20\xac\x02\x79aaaaaaaa\x7daaaa";
    let expected =
        SubscribeRequest { topic: 1, service: "web".into(), index: 300, ..Default::default() };
    assert_eq!(SubscribeRequest::decode(bytes), Ok(expected));
    assert_eq!(SubscribeRequest::decode(&[0xff; 11]), Err(ProtobufError));
}

#[test]
fn the_recorded_subscription_of_1_14_names_its_service() {
    let recorded = crate::recordings::read_release("1.14", "connections");
    let bytes = recorded.iter().find(|it| it.name() == "subscribe-request").unwrap().bytes("asked");
    let request = request::SubscribeRequest::decode(&bytes).unwrap();
    assert_eq!((request.topic, request.index), (1, 0));
    assert_eq!(
        [&request.service, &request.datacenter, &request.token],
        ["web", "dc1", "00000000-0000-0000-0000-00000000aaaa"]
    );
}
