//! Random and malformed requests get an answer within the size limit, or none.

use std::time::Duration;

use dns::Config;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

use crate::catalog::Catalog;
use crate::client::{TestServer, over_udp, read_framed};

const LABELS: [&[u8]; 26] = [
    b"service",
    b"node",
    b"query",
    b"addr",
    b"consul",
    b"web",
    b"WEB",
    b"foo",
    b"long",
    b"dc1",
    b"dc9",
    b"_web",
    b"_tcp",
    b"_v1",
    b"v1",
    b"in-addr",
    b"ip6",
    b"arpa",
    b"1",
    b"0",
    b"10",
    b"0a000001",
    b"com",
    b"\xff\x00.",
    b"",
    b"ns",
];

fn catalog() -> Catalog {
    let catalog = Catalog::default();
    catalog.node("foo", "10.0.0.1").node("bar", "2001:db8::1").node("loop", "loop.node.consul");
    for n in 0..40 {
        let node = format!("{}-{n}", "long".repeat(13));
        catalog.node(&node, &format!("10.0.1.{n}"));
        catalog.service(&node, "web,v1", "", n).service(
            &node,
            "long",
            &format!("h{n}.node.consul"),
            n,
        );
        catalog.service("loop", "web", "", n);
    }
    catalog
}

/// Generates a random request, which may be malformed.
fn message(rng: &mut StdRng) -> Vec<u8> {
    let mut bytes = vec![rng.random(), rng.random(), 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for _ in 0..rng.random_range(0..8) {
        let label = LABELS[rng.random_range(0..LABELS.len())];
        bytes.push(u8::try_from(label.len()).unwrap());
        bytes.extend_from_slice(label);
    }
    if rng.random_ratio(4, 5) {
        bytes.extend_from_slice(b"\x06consul");
    }
    bytes.push(0);
    let record_types: [u16; 9] = [1, 28, 33, 255, 5, 6, 2, 16, 12];
    let record_type =
        if rng.random_ratio(9, 10) { record_types[rng.random_range(0..9)] } else { rng.random() };
    bytes.extend_from_slice(&record_type.to_be_bytes());
    bytes.extend_from_slice(&[0, rng.random_range(0..4)]);
    if rng.random_ratio(1, 3) {
        bytes[11] = 1;
        bytes.extend_from_slice(&[0, 0, 41]);
        bytes.extend_from_slice(&rng.random::<[u8; 2]>());
        bytes.extend_from_slice(&[0, 0, 0, 0, 0, 0]);
    }
    match rng.random_range(0..6) {
        0 => bytes.truncate(rng.random_range(0..bytes.len())),
        1 => {
            for _ in 0..rng.random_range(1..6) {
                let at = rng.random_range(0..bytes.len());
                bytes[at] = rng.random();
            }
        }
        2 => bytes.extend((0..rng.random_range(0..40)).map(|_| rng.random::<u8>())),
        _ => {}
    }
    bytes
}

/// The largest UDP answer that this request allows, in bytes.
fn udp_payload_limit(bytes: &[u8]) -> usize {
    let opt_record = bytes.windows(3).rposition(|it| it == [0, 0, 41]);
    match opt_record.and_then(|at| bytes.get(at + 3..at + 5)) {
        Some(size) => usize::from(u16::from_be_bytes([size[0], size[1]])).clamp(512, 1232),
        None => 512,
    }
}

#[tokio::test]
async fn ten_thousand_random_questions() {
    let config = Config { udp_answer_limit: 8, ..Config::default() };
    let server = TestServer::new(&catalog(), config);
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.connect(server.address).await.unwrap();
    let mut rng = StdRng::seed_from_u64(7);
    let mut answer = vec![0; 65_536];
    let mut answered = 0;
    for round in 0..10_000_u32 {
        let bytes = message(&mut rng);
        socket.send(&bytes).await.unwrap();
        // The sentinel is always answered, which shows that the random request was processed.
        let mut sentinel = b"\x00\x00\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x04done\x06consul\x00\x00\x01\x00\x01".to_vec();
        let id = 0x8000 | u16::try_from(round).unwrap();
        sentinel[..2].copy_from_slice(&id.to_be_bytes());
        socket.send(&sentinel).await.unwrap();
        loop {
            let received = tokio::time::timeout(Duration::from_secs(20), socket.recv(&mut answer));
            let length =
                received.await.unwrap_or_else(|_| panic!("no answer after {bytes:?}")).unwrap();
            if answer[..2] == sentinel[..2] && length > 12 && answer[12..17] == *b"\x04done" {
                break;
            }
            assert!(
                length >= 12 && length <= udp_payload_limit(&bytes),
                "{length} bytes to {bytes:?}"
            );
            assert_eq!(answer[..2], bytes[..2]);
            assert_eq!(answer[2] & 0x80, 0x80);
            answered += 1;
        }
    }
    assert!(answered > 8_000, "{answered}");
    server.stop().await;
}

#[tokio::test]
async fn invalid_requests_get_error_codes() {
    let server = TestServer::new(&Catalog::default(), Config::default());
    for (sent, expected) in [
        // no question
        (
            &b"\x12\x34\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00"[..],
            &b"\x12\x34\x81\x02\x00\x00\x00\x00\x00\x00\x00\x00"[..],
        ),
        // other opcodes: NOTIFY, UPDATE
        (
            b"\x12\x34\x20\x00\x00\x00\x00\x00\x00\x00\x00\x00",
            b"\x12\x34\xa0\x04\x00\x00\x00\x00\x00\x00\x00\x00",
        ),
        (
            b"\x12\x34\x28\x00\x00\x00\x00\x00\x00\x00\x00\x00",
            b"\x12\x34\xa8\x04\x00\x00\x00\x00\x00\x00\x00\x00",
        ),
        // QDCOUNT of 1 and of 65,535, without a question
        (
            b"\x12\x34\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00",
            b"\x12\x34\x80\x01\x00\x00\x00\x00\x00\x00\x00\x00",
        ),
        (
            b"\x12\x34\x00\x00\xff\xff\x00\x00\x00\x00\x00\x00",
            b"\x12\x34\x80\x01\x00\x00\x00\x00\x00\x00\x00\x00",
        ),
    ] {
        assert_eq!(over_udp(server.address, sent).await, expected, "{sent:?}");
    }
    // Other classes are answered like IN.
    let sent = b"\x12\x34\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x080a000001\x04addr\x06consul\x00\x00\x01\x00\x03";
    let answer = over_udp(server.address, sent).await;
    assert_eq!(answer[..12], *b"\x12\x34\x85\x00\x00\x01\x00\x01\x00\x00\x00\x00");
    assert_eq!(answer[12..sent.len()], sent[12..]);
    assert_eq!(
        answer[sent.len()..],
        *b"\xc0\x0c\x00\x01\x00\x01\x00\x00\x00\x00\x00\x04\x0a\x00\x00\x01"
    );
    server.stop().await;
}

#[tokio::test]
async fn pipelined_requests_are_answered_in_order() {
    let server = TestServer::new(&catalog(), Config::default());
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let mut rng = StdRng::seed_from_u64(8);
    let mut sent = Vec::new();
    let mut ids = Vec::new();
    while ids.len() < 200 {
        let mut question = message(&mut rng);
        question.truncate(300);
        if question.len() < 12 {
            continue;
        }
        question[2] = 1;
        ids.push([question[0], question[1]]);
        sent.extend_from_slice(&u16::try_from(question.len()).unwrap().to_be_bytes());
        sent.extend_from_slice(&question);
    }
    let (mut reading, mut writing) = stream.split();
    let write = async {
        // Writes are not aligned with message boundaries.
        for piece in sent.chunks(37) {
            writing.write_all(piece).await.unwrap();
        }
    };
    let read = async {
        for id in &ids {
            let length = reading.read_u16().await.unwrap();
            let mut answer = vec![0; usize::from(length)];
            reading.read_exact(&mut answer).await.unwrap();
            assert_eq!(answer[..2], *id);
        }
    };
    tokio::join!(write, read);
    server.stop().await;
}

#[tokio::test]
async fn invalid_messages_close_the_connection() {
    let server = TestServer::new(&catalog(), Config::default());
    // An oversized request, and a response.
    for sent in [&b"\xff\xff"[..], b"\x00\x0c\x12\x34\x81\x00\x00\x00\x00\x00\x00\x00\x00\x00"] {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(sent).await.unwrap();
        let ended = tokio::time::timeout(Duration::from_secs(20), stream.read_u8());
        assert!(ended.await.unwrap().is_err());
    }
    server.stop().await;
}

#[tokio::test]
async fn connections_per_client_are_limited() {
    let server = TestServer::new(&catalog(), Config::default());
    let mut open = Vec::new();
    for _ in 0..128 {
        open.push(TcpStream::connect(server.address).await.unwrap());
    }
    let mut further = TcpStream::connect(server.address).await.unwrap();
    let ended = tokio::time::timeout(Duration::from_secs(20), further.read_u8());
    assert!(ended.await.unwrap().is_err());
    // Open connections are still served, and closing them frees their slots.
    let question = b"\x00\x1d\x12\x34\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x04\x6e\x6f\x6e\x65\x06consul\x00\x00\x01\x00\x01";
    let sentinel = open.last_mut().unwrap();
    sentinel.write_all(question).await.unwrap();
    read_framed(sentinel).await;
    open.clear();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(20);
    loop {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let _ = stream.write_all(question).await;
        if stream.read_u16().await.is_ok() {
            break;
        }
        assert!(tokio::time::Instant::now() < deadline, "no connection slot was freed");
    }
    server.stop().await;
}
