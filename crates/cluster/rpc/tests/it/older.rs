//! Tests of calls to and from members that are too old.

use protocol::{FeatureLevel, handshake};
use rpc::frame::{self, Frame, HEADER_SIZE, Kind};
use rpc::{CallError, Hop, RpcClient as _, ServerError};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::member::{Listening, pool, put, server};

async fn send(stream: &mut TcpStream, kind: Kind, id: u32, payload: &[u8]) {
    let mut bytes = Vec::new();
    frame::append(&mut bytes, Frame { kind, id, payload });
    stream.write_all(&bytes).await.unwrap();
}

async fn receive(stream: &mut TcpStream) -> Option<(u32, Vec<u8>)> {
    let mut bytes = vec![0; HEADER_SIZE];
    stream.read_exact(&mut bytes).await.ok()?;
    bytes.resize(HEADER_SIZE + u32::from_le_bytes(*bytes.last_chunk()?) as usize, 0);
    stream.read_exact(&mut bytes[HEADER_SIZE..]).await.ok()?;
    let (frame, _) = frame::decode(&bytes).unwrap()?;
    Some((frame.id, frame.payload.to_vec()))
}

#[tokio::test]
async fn a_server_before_the_previous_release_gets_no_call() {
    // The answers of 0.3.2 and of 0.4.0.
    for answer in [&b"\x81\xa2Ok\xa4Ping"[..], b"\x81\xa5level\x05"] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (pool, server) = (pool(), server(listener.local_addr().unwrap()));
        let serving = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert_eq!(stream.read_u16().await.unwrap(), 0x0401);
            let (id, hello) = receive(&mut stream).await.unwrap();
            assert_eq!(hello, handshake::hello(FeatureLevel::NEWEST));
            send(&mut stream, Kind::Response, id, answer).await;
            receive(&mut stream).await
        });
        let error = pool.call(&server, Hop::First, put("k", vec![1])).await.unwrap_err();
        let CallError::NotSent(error) = error else { panic!("{error}") };
        let expected = format!("this needs all servers on release 0.5.0; {} is older", server.node);
        assert_eq!(error.to_string(), expected);
        pool.shutdown().await;
        assert_eq!(serving.await.unwrap(), None);
    }
}

#[tokio::test]
async fn a_caller_without_a_handshake_learns_which_release_to_go_through() {
    let listening = Listening::start().await;
    let mut stream = TcpStream::connect(listening.server.address).await.unwrap();
    stream.write_all(&[4, 1]).await.unwrap();
    for id in [1, 2] {
        send(&mut stream, Kind::Request, id, b"\x92\xa5First\xa4Ping").await;
        let (_, answer) = receive(&mut stream).await.unwrap();
        let answer: Result<(), ServerError> = wire::compact::from_slice(&answer).unwrap();
        let expected =
            "the agent at 127.0.0.1 is too old for this server; upgrade it to release 0.5.0 first";
        assert_eq!(answer.unwrap_err().to_string(), expected);
    }
}
