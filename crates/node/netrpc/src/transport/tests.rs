use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures::future::join_all;
use locks::watch;
use rpc::{
    CallError, Dialer, Listener, ListenerConfig, Meta, RestoreOptions, RestoreSummary, SaveOptions,
    ServerAddress,
};
use testkit::{Authority, FakeCluster, FakeResponse, FakeServer, ReceivedRequest};
use tls::Tls;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::Instant;
use wire::msgpack::Encoder;

use super::*;
use crate::connection_error::ConnectionError;
use crate::framing::{CallHeader, EMPTY_BODY, Splitter};
use crate::outbound::{Pool, snapshots};
use crate::reader::Reader;
use crate::yamux::{Event, Session, Side};
use crate::{recordings, snapshot};

/// A listener whose methods are `Test.Echo`, `Test.Wait`, `Test.Caller`, `Test.Panic` and `Status.Peers`.
struct Port {
    server: ServerAddress,
    cluster: FakeCluster,
    is_held: Arc<AtomicBool>,
    /// Has a receiver for each running call of `Test.Wait`.
    waiting: watch::Sender<()>,
    _task: JoinSet<()>,
}

impl multiplexed::Socket for tokio::io::DuplexStream {
    fn set_paused(&mut self, _: bool) -> Result<(), ConnectionError> {
        Ok(())
    }
}

fn raw(bytes: &[u8]) -> Bytes {
    let mut out = Vec::new();
    Encoder::new(&mut out).raw(bytes);
    out.into()
}

impl Port {
    async fn start(config: ListenerConfig, tls: Option<Tls>) -> Self {
        let (cluster, is_held) = (FakeCluster::new(), Arc::new(AtomicBool::new(false)));
        let waiting = watch::Sender::new(());
        let (held, wakes) = (Arc::clone(&is_held), waiting.clone());
        let dispatch: Dispatch = Arc::new(move |method, body, caller| {
            let wake = (method == "Test.Wait").then(|| wakes.subscribe());
            let method = method.to_owned();
            Box::pin(async move {
                if let Some(mut wake) = wake {
                    wake.changed().await.unwrap();
                }
                match &*method {
                    "Test.Echo" | "Test.Wait" | "Session.Renew" | "Status.Ping" => {
                        Ok(body.to_vec())
                    }
                    "Test.Caller" => {
                        let text = format!("{} {:?}", caller.is_insecure, rpc::current_source());
                        Ok(raw(text.as_bytes()).to_vec())
                    }
                    "Test.Panic" => panic!("on purpose"),
                    "Status.Peers" => Ok([&[0x91][..], &raw(b"10.0.0.1:8300")].concat()),
                    _ => Err(format!("no {method}")),
                }
            })
        });
        let handler = handler_with(
            dispatch,
            cluster.cluster(),
            Arc::new(move || held.load(Ordering::SeqCst)),
        );
        let listener = Listener::bind(SocketAddr::from(([127, 0, 0, 1], 0)), config).await.unwrap();
        let address = listener.local_address().unwrap();
        let members = Arc::new(FakeServer(cluster.clone()));
        let mut task = JoinSet::new();
        task.spawn(listener.with_hashicorp(handler).serve(members, tls, std::future::pending()));
        let server = ServerAddress { address, node: "s1".into(), datacenter: "dc1".into() };
        Self { server, cluster, is_held, waiting, _task: task }
    }

    async fn plain() -> Self {
        Self::start(ListenerConfig::default(), None).await
    }

    async fn send(&self, bytes: &[u8]) -> TcpStream {
        let mut stream = TcpStream::connect(self.server.address).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        stream
    }

    async fn until_waiting(&self, count: usize) {
        let reached = async {
            while self.waiting.receiver_count() != count {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), reached).await.unwrap();
    }
}

fn pool(tls: Option<Tls>) -> Pool {
    let dialer =
        Dialer { source: None, tls, datacenter: "dc1".into(), timeout: Duration::from_secs(30) };
    Pool::new(dialer, Handle::current())
}

/// Reads until the connection ends.
async fn rest(mut stream: TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    let _ = stream.read_to_end(&mut bytes).await;
    bytes
}

fn recorded(name: &str) -> impl Iterator<Item = recordings::Recording> {
    recordings::read("connections").into_iter().filter(move |it| it.name() == name)
}

#[test]
fn both_sides_send_the_recorded_frames() {
    for recording in recorded("yamux-first-call") {
        let (asked, answered) = (recording.bytes("asked"), recording.bytes("answered"));
        let (mut client, mut server) = (Session::new(Side::Client), Session::new(Side::Server));
        assert_eq!(server.receive(&mut &asked[1..]), Ok(Some(Event::Data(1, &asked[25..]))));
        server.send(1, answered[24..].to_vec().into());
        assert_eq!(server.next_batch(1).0, answered);
        let id = client.open().unwrap();
        client.send(id, asked[25..].to_vec().into());
        assert_eq!(client.next_batch(1).0, asked[1..]);
        assert_eq!(client.receive(&mut &answered[..]), Ok(Some(Event::Data(1, &answered[24..]))));
    }
}

#[tokio::test]
async fn answers_the_recorded_first_calls() {
    let port = Port::plain().await;
    for recording in recorded("yamux-first-call") {
        let asked = recording.bytes("asked");
        let mut stream = port.send(&asked).await;
        let mut frames = [0; 24];
        stream.read_exact(&mut frames).await.unwrap();
        assert_eq!(frames[..20], recording.bytes("answered")[..20]);
        let message = Reader::new(stream, &[]).message(Splitter::new(2, 999), None).await.unwrap();
        let (request, _) = CallHeader::split(asked[25..].to_vec().into()).unwrap();
        let error = format!("no {}", request.method);
        assert_eq!(message, request.respond(Err(error)).into_bytes());
    }
}

#[tokio::test]
async fn closes_raft_and_unknown_protocols() {
    let port = Port::plain().await;
    let mut starts: Vec<_> = recorded("raft-start").map(|it| it.bytes("asked")).collect();
    // A request for a vote starts like our own Raft connections.
    starts.push([&[1, 1, 0x85], &starts[0][3..]].concat());
    starts.extend([2, 6, 7, 9, 0x16].map(|first| vec![first, 0]));
    for start in starts {
        assert_eq!(rest(port.send(&start).await).await, b"", "{start:x?}");
    }
    assert_eq!(port.cluster.take_requests(), []);
}

#[tokio::test]
async fn carries_long_messages_errors_and_panics() {
    let (port, pool) = (Port::plain().await, pool(None));
    let call = |method, body| pool.call(&port.server, method, body);
    let long = raw(&vec![7; 3 << 20]);
    assert!(call("Test.Echo", long.clone()).await == Ok(Ok(long)));
    assert_eq!(call("Test.Other", EMPTY_BODY).await, Ok(Err("no Test.Other".into())));
    assert!(call("Test.Panic", EMPTY_BODY).await.unwrap().unwrap_err().contains("panicked"));
    let too_long = call("Test.Echo", raw(&vec![7; REQUEST_MAX])).await;
    assert_eq!(too_long, Err(CallError::outcome_unknown("the server closed the stream")));
    let caller = raw(b"false Some(Address(127.0.0.1))");
    assert_eq!(call("Test.Caller", EMPTY_BODY).await, Ok(Ok(caller)));
}

#[tokio::test]
async fn thousands_of_calls_wait_on_one_connection() {
    let config = ListenerConfig { connections_max: 1, ..ListenerConfig::default() };
    let (port, pool) = (Port::start(config, None).await, pool(None));
    let bodies: Vec<_> = (0..3000).map(|number: u32| raw(&number.to_be_bytes())).collect();
    let calls = bodies.iter().map(|body| pool.call(&port.server, "Test.Wait", body.clone()));
    let wake = async {
        port.until_waiting(bodies.len()).await;
        port.waiting.send_replace(());
    };
    let (answers, ()) = tokio::join!(join_all(calls), wake);
    assert!(answers.into_iter().map(|it| it.unwrap().unwrap()).eq(bodies));
}

#[tokio::test]
async fn the_end_of_a_stream_or_connection_cancels_its_call() {
    let (port, pool) = (Port::plain().await, pool(None));
    tokio::select! {
        answer = pool.call(&port.server, "Test.Wait", EMPTY_BODY) => panic!("{answer:?}"),
        () = port.until_waiting(1) => {}
    }
    port.until_waiting(0).await;
    let stream =
        port.send(&[&[0], &CallHeader::request("Test.Wait", 1)[..], &[0x80]].concat()).await;
    port.until_waiting(1).await;
    drop(stream);
    port.until_waiting(0).await;
}

#[tokio::test]
async fn calls_share_the_limits_of_the_listener() {
    let config = ListenerConfig {
        requests_max: 1,
        partial_bytes_max: 64 << 10,
        ..ListenerConfig::default()
    };
    let (port, pool) = (Port::start(config, None).await, pool(None));
    let call = |method, body| pool.call(&port.server, method, body);
    let others = async {
        port.until_waiting(1).await;
        let refusal = call("Test.Echo", EMPTY_BODY).await.unwrap().unwrap_err();
        assert!(refusal.contains("against a different server"), "{refusal}");
        assert_eq!(call("Session.Renew", EMPTY_BODY).await, Ok(Ok(EMPTY_BODY)));
        call("Test.Echo", raw(&[0; 200 << 10])).await
    };
    let (waiting, long) = tokio::join!(call("Test.Wait", EMPTY_BODY), others);
    std::assert_matches!(waiting, Err(CallError::OutcomeUnknown(_)));
    std::assert_matches!(long, Err(CallError::OutcomeUnknown(_)));
}

fn calls(dispatch: Dispatch) -> Calls {
    let caller = Caller::new([127, 0, 0, 1].into(), false);
    Calls { dispatch, caller, admission: Admission::new(&ListenerConfig::default()) }
}

/// Returns the frame of yamux that opens a stream with a call.
fn first_frame(id: u32, method: &str) -> Vec<u8> {
    let call = [CallHeader::request(method, 1), EMPTY_BODY].concat();
    let length = u32::try_from(call.len()).unwrap().to_be_bytes();
    [&[0, 0, 0, 1][..], &id.to_be_bytes(), &length, &call].concat()
}

/// Sends these calls over yamux and never reads. Returns the reason for the end, its time, and the number of calls that have run.
async fn without_reading(methods: &[&str]) -> (String, u64, usize) {
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    let dispatch: Dispatch = Arc::new(move |method, _, caller| {
        let (counted, is_long) = (Arc::clone(&counted), method == "Test.Long");
        Box::pin(async move {
            if is_long {
                let _permit = caller.room.enter().await;
                tokio::task::yield_now().await;
            }
            counted.fetch_add(1, Ordering::SeqCst);
            Ok(raw(&[0; 100 << 10]).to_vec())
        })
    });
    let ((mut near, far), started) = (tokio::io::duplex(64), Instant::now());
    let send = async {
        for (id, method) in (1_u32..).step_by(2).zip(methods) {
            near.write_all(&first_frame(id, method)).await.unwrap();
        }
    };
    let (reason, ()) = tokio::join!(multiplexed::serve(far, None, calls(dispatch)), send);
    (reason, started.elapsed().as_secs(), count.load(Ordering::SeqCst))
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_does_not_read_holds_few_responses_for_a_short_time() {
    assert_eq!(without_reading(&[]).await, ("idle for too long".into(), 10, 0));
    let reason = "the peer does not read".to_owned();
    let reads_then_writes = [&["KVS.List"; 100][..], &["KVS.Apply"; 10]].concat();
    assert_eq!(without_reading(&reads_then_writes).await, (reason.clone(), 30, 32 + 10));
    let (ended, _, count) = without_reading(&["Txn.Apply"; 1000]).await;
    assert!(ended == reason && (256..300).contains(&count), "{ended} after {count}");
    let (ended, _, count) = without_reading(&["Test.Long"; 200]).await;
    assert!(ended == reason && (32..=40).contains(&count), "{ended} after {count}");
}

/// Sends `count` reads, `burst` of them each millisecond. Returns the number of pieces in which their responses arrive.
async fn pieces_of_responses(count: u32, burst: u32) -> u32 {
    let dispatch: Dispatch = Arc::new(|_, body, _| Box::pin(std::future::ready(Ok(body.to_vec()))));
    let (near, far) = tokio::io::duplex(1 << 20);
    let (mut input, mut output) = tokio::io::split(near);
    let send = async {
        for number in 0..count {
            output.write_all(&first_frame(2 * number + 1, "KVS.Get")).await.unwrap();
            if (number + 1) % burst == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    };
    let receive = async {
        let (mut received, mut pieces, mut responses) = (vec![0; 1 << 20], 0, 0);
        while responses < count as usize {
            let size = input.read(&mut received).await.unwrap();
            responses += received[..size].windows(7).filter(|it| it == b"KVS.Get").count();
            pieces += 1;
        }
        pieces
    };
    tokio::select! {
        biased;
        ((), pieces) = futures::future::join(send, receive) => pieces,
        reason = multiplexed::serve(far, None, calls(dispatch)) => panic!("{reason}"),
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_busy_connection_is_answered_in_batches() {
    assert_eq!(pieces_of_responses(1_000, 1).await, 1_000);
    // A second of bursts, of which those between two reads get one write.
    let pieces = pieces_of_responses(20_000, 20).await;
    assert!((300..600).contains(&pieces), "{pieces}");
}

#[tokio::test]
async fn a_call_to_a_closed_port_is_not_sent() {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    let address = socket.local_addr().unwrap();
    let server = ServerAddress { address, node: "s1".into(), datacenter: "dc1".into() };
    let result = pool(None).call(&server, "Test.Echo", EMPTY_BODY).await;
    std::assert_matches!(result, Err(CallError::NotSent(_)));
}

#[tokio::test]
async fn a_ping_tells_which_kinds_of_connection_a_server_serves() {
    use crate::{PingError, Transport};

    let (authority, foreign) = (Authority::new(), Authority::new());
    let settings = |authority: &Authority, is_strict: bool| {
        let files = authority.sign("server", &["server.dc1.consul"]);
        let tls = Tls::load(tls::Config {
            server: true,
            admits_applicants: is_strict,
            verify_incoming: is_strict,
            verify_outgoing: true,
            ca_file: Some(authority.ca_file()),
            cert_file: Some(files.certificate.clone()),
            key_file: Some(files.key.clone()),
            ..tls::Config::default()
        });
        Some(tls.unwrap())
    };
    for is_strict in [true, false] {
        let tls = settings(&authority, is_strict);
        let port = Port::start(ListenerConfig::default(), tls.clone()).await;
        let ping = async |tls: &Option<Tls>, transport| {
            let timeout = Duration::from_secs(20);
            let dialer = rpc::Dialer {
                source: None,
                tls: tls.clone(),
                datacenter: "dc1".to_owned(),
                timeout,
            };
            crate::ping(&dialer, port.server.address, transport).await
        };
        ping(&tls, Transport::Configured).await.unwrap();
        ping(&tls, Transport::Tls(Some("consul."))).await.unwrap();
        assert_eq!(ping(&tls, Transport::Plaintext).await.is_ok(), !is_strict);
        assert_eq!(ping(&tls, Transport::AutoEncrypt).await.is_ok(), is_strict);
        let named = ping(&tls, Transport::Tls(Some("other."))).await;
        std::assert_matches!(&named, Err(PingError::Name(it)) if it == "server.dc1.other");
        std::assert_matches!(ping(&None, Transport::Tls(None)).await, Err(PingError::NoTls));
        ping(&settings(&foreign, false), Transport::Configured).await.unwrap_err();
    }
}

#[tokio::test]
async fn the_rules_of_tls_apply() {
    let authority = Authority::new();
    let files = authority.sign("server", &["server.dc1.consul"]);
    let tls = Tls::load(tls::Config {
        server: true,
        admits_applicants: true,
        verify_incoming: true,
        verify_outgoing: true,
        ca_file: Some(authority.ca_file()),
        cert_file: Some(files.certificate.clone()),
        key_file: Some(files.key.clone()),
        ..tls::Config::default()
    });
    let tls = tls.ok();
    let port = Port::start(ListenerConfig::default(), tls.clone()).await;
    let address = port.server.address;
    let dialer = |tls| rpc::Dialer {
        source: None,
        tls,
        datacenter: "dc1".to_owned(),
        timeout: Duration::from_secs(3),
    };
    assert_eq!(crate::peers(&dialer(tls.clone()), address).await.unwrap(), ["10.0.0.1:8300"]);
    let without_tls = crate::peers(&dialer(None), address).await;
    std::assert_matches!(without_tls, Err(crate::PeersError::Unanswered(_)));
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let stopped = crate::peers(&dialer(None), closed.local_addr().unwrap()).await;
    assert_eq!(stopped, Err(crate::PeersError::Unreachable));
    let (address, dying) = (closed.local_addr().unwrap(), closed.listen(1).unwrap());
    tokio::spawn(async move { dying.accept().await.map(drop) });
    assert_eq!(crate::peers(&dialer(None), address).await, Err(crate::PeersError::Unreachable));
    assert!(pool(None).call(&port.server, "Test.Echo", EMPTY_BODY).await.is_err());
    let long = raw(&vec![7; 1 << 20]);
    assert!(pool(tls).call(&port.server, "Test.Echo", long.clone()).await == Ok(Ok(long)));

    let config = tls::Config {
        verify_outgoing: true,
        ca_file: Some(authority.ca_file()),
        ..tls::Config::default()
    };
    let connector = Tls::load(config).unwrap().connector().unwrap();
    let (mut stream, _) = connector.connect(port.send(&[7]).await, "dc1").await.unwrap();
    let request = [CallHeader::request("Test.Caller", 1), EMPTY_BODY].concat();
    crate::reader::write(&mut stream, &request).await.unwrap();
    let message = Reader::new(stream, &[]).message(Splitter::new(2, 999), None).await.unwrap();
    assert!(message.ends_with(b"true Some(Address(127.0.0.1))"));
}

#[tokio::test]
async fn answers_the_recorded_requests_for_a_snapshot() {
    let port = Port::plain().await;
    for recording in recorded("snapshot-save-start") {
        let answered = recording.bytes("answered");
        let (response, archive) = answered.split_at(answered.len() - 10);
        let meta = snapshot::decode_response(response).unwrap().unwrap();
        assert_eq!(meta.index, recording.0["response"]["Index"]);
        port.cluster.push_response(FakeResponse::Save(meta, vec![Ok(archive.to_vec().into())]));
        let mut stream = port.send(&recording.bytes("asked")).await;
        stream.shutdown().await.unwrap();
        assert_eq!(rest(stream).await, [&snapshot::encode_response(Ok(meta)), archive].concat());
        let token = "00000000-0000-0000-0000-00000000aaaa".into();
        let options = SaveOptions { token, datacenter: "dc1".into(), ..SaveOptions::default() };
        assert_eq!(port.cluster.take_requests(), [ReceivedRequest::Save(options)]);
    }
}

#[tokio::test]
async fn saves_and_restores_unless_the_server_is_held() {
    let (port, pool) = (Port::plain().await, pool(None));
    let archive = Bytes::from(vec![5; 4 << 20]);
    let restore = || async {
        let (sender, stream) = rpc::byte_stream();
        sender.send(Ok(archive.clone())).await;
        drop(sender);
        snapshots::restore(&pool, &port.server, RestoreOptions::default(), stream).await
    };
    let save = || snapshots::save(&pool, &port.server, SaveOptions::default());

    port.cluster.push_response(FakeResponse::Restore(RestoreSummary::default()));
    restore().await.unwrap();
    let requests = port.cluster.take_requests();
    std::assert_matches!(&requests[..], [ReceivedRequest::Restore(_, Ok(it))] if *it == archive);
    let meta = Meta { index: 9, ..Meta::default() };
    port.cluster.push_response(FakeResponse::Save(meta, vec![Ok(archive.clone())]));
    let (mut saved, mut received) = (save().await.unwrap(), Vec::new());
    while let Some(chunk) = saved.archive.next().await {
        received.extend(chunk.unwrap());
    }
    assert!(saved.meta == meta && received == archive);
    port.cluster.push_response(FakeResponse::Error(Error::PermissionDenied));
    assert_eq!(restore().await.unwrap_err().into_cause(), Error::PermissionDenied);

    port.cluster.take_requests();
    port.is_held.store(true, Ordering::SeqCst);
    assert_eq!(save().await.unwrap_err().into_cause(), Error::NoLeader);
    assert_eq!(restore().await.unwrap_err().into_cause(), Error::NoLeader);
    assert_eq!(port.cluster.take_requests(), []);
}
