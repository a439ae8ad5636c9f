//! Tests of calls to and from members that have only format 1.

use std::net::SocketAddr;

use model::{Error, Operation};
use protocol::{Call, FeatureLevel};
use rpc::frame::{self, Frame, HEADER_SIZE, Kind};
use rpc::{CallError, Hop, OperateOptions, Request, Response, RpcClient as _, ServerError, Source};
use serde::de::IgnoredAny;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use wire::compact;

use crate::member::{Listening, pool, put, server};

const REFUSAL: &str = "rate limit exceeded, retry in 3s: why; nothing was changed";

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

/// Serves one connection as a release of this level does, and refuses writes. Reports the requests other than pings.
async fn older_server(level: FeatureLevel) -> (SocketAddr, mpsc::Receiver<Request>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (report, reports) = mpsc::channel(8);
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        assert_eq!(stream.read_u16().await.unwrap(), 0x0401);
        while let Some((id, bytes)) = receive(&mut stream).await {
            let request = match level {
                FeatureLevel::Four => compact::from_slice::<(IgnoredAny, _, IgnoredAny)>(&bytes)
                    .map(|(_, request, _)| request),
                _ => compact::from_slice::<(Hop, _)>(&bytes).map(|(_, request)| request),
            };
            let result = match request {
                Ok(Request::Ping) => Ok(Response::Ping),
                Ok(request) => {
                    report.send(request).await.unwrap();
                    Err(Error::Unavailable(REFUSAL.to_owned()))
                }
                Err(error) => Err(Error::Internal(error.to_string())),
            };
            let answer = compact::to_vec(&result.map_err(ServerError::Failed)).unwrap();
            send(&mut stream, Kind::Response, id, &answer).await;
        }
    });
    (address, reports)
}

#[tokio::test]
async fn an_older_server_gets_format_1_and_no_request_that_it_lacks() {
    for level in [FeatureLevel::One, FeatureLevel::Four] {
        let (address, mut reports) = older_server(level).await;
        let (pool, server, write) = (pool(), server(address), put("k", vec![1]));
        let failure = |error| match error {
            CallError::Server(ServerError::Failed(error)) => error,
            error => panic!("{error}"),
        };

        let newer = Request::Operate(Operation::CompareStates, OperateOptions::default());
        assert!(
            failure(pool.call(&server, Hop::First, newer).await.unwrap_err()).is_server_too_old()
        );

        let call = async { rpc::forward(&pool, &server, Hop::First, write.clone()).await };
        let error = rpc::with_source(Source::UnixSocket("a.dc1".into()), call).await.unwrap_err();
        assert_eq!(failure(error), Error::Overloaded { retry_seconds: 3, cause: "why".to_owned() });
        assert_eq!(reports.recv().await, Some(write));
    }
}

#[tokio::test]
async fn an_older_caller_needs_no_handshake() {
    let listening = Listening::start().await;
    let mut stream = TcpStream::connect(listening.server.address).await.unwrap();
    stream.write_all(&[4, 1]).await.unwrap();
    let call = Call::new(Hop::First, put("k", vec![1])).encode(FeatureLevel::One).unwrap();
    send(&mut stream, Kind::Request, 1, &call).await;
    let (_, answer) = receive(&mut stream).await.unwrap();
    let answer: Result<Response, ServerError> = compact::from_slice(&answer).unwrap();
    assert!(matches!(answer, Ok(Response::Write(_))), "{answer:?}");
    assert_eq!(listening.member.0.envelope.lock().level, FeatureLevel::One);
}
