//! Tests of calls to and from members that are too old.

use protocol::{FeatureLevel, handshake};
use rpc::frame::{self, Frame, HEADER_SIZE, Kind};
use rpc::{CallError, Hop, RpcClient as _, ServerError};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::member::{Listening, pool, put, server};

const ADVICE: &str = "runs a release before 0.7.0; upgrade all agents to 0.7.0 first, or stop them all and start them \
                      with 0.8.0";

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
    // The answers of a release without a handshake, and of one with it.
    for (answer, level) in [
        (&b"\x81\xa2Ok\xa4Ping"[..], FeatureLevel::Earlier),
        (b"\x81\xa5level\x07", FeatureLevel::Seven),
    ] {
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
        let expected = format!("the server {} {ADVICE}", server.node);
        assert_eq!(error.to_string(), expected);
        assert_eq!(pool.level(&server).await.unwrap(), level);
        pool.shutdown().await;
        assert_eq!(serving.await.unwrap(), None);
    }
}

#[tokio::test]
async fn a_caller_before_the_previous_release_learns_the_step_to_take() {
    let listening = Listening::start().await;
    let ping = b"\x92\xa5First\xa4Ping";
    for first in [&ping[..], &handshake::hello(FeatureLevel::Seven)] {
        let mut stream = TcpStream::connect(listening.server.address).await.unwrap();
        stream.write_all(&[4, 1]).await.unwrap();
        for (id, message) in [(1, first), (2, ping)] {
            send(&mut stream, Kind::Request, id, message).await;
            let (_, answer) = receive(&mut stream).await.unwrap();
            let answer: Result<(), ServerError> = wire::compact::from_slice(&answer).unwrap();
            assert_eq!(answer.unwrap_err().to_string(), format!("the agent at 127.0.0.1 {ADVICE}"));
        }
    }
}

#[tokio::test]
async fn a_server_of_the_previous_release_gets_no_call_above_its_level() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (pool, server) = (pool(), server(listener.local_addr().unwrap()));
    let serving = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_u16().await.unwrap();
        let (id, _) = receive(&mut stream).await.unwrap();
        send(&mut stream, Kind::Response, id, b"\x81\xa5level\x08").await;
        receive(&mut stream).await
    });
    let finish = model::Command::FinishUpgrade(model::upgrade::Finish::default());
    let request = rpc::Request::Write(finish, rpc::WriteOptions::default());
    let error = pool.call(&server, Hop::First, request).await.unwrap_err();
    let CallError::Server(error) = error else { panic!("{error}") };
    let expected = format!("this needs all servers on release 0.8.0; {} is older", server.node);
    assert_eq!(error.to_string(), expected);
    pool.shutdown().await;
    assert_eq!(serving.await.unwrap(), None);
}
