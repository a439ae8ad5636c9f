//! Tests of the API together with the HTTP server.

use bytes::Bytes;
use http_server::{Config, Server};
use model::{Command, CommandResponse, Error};
use rpc::Meta;
use testkit::{FakeCluster, FakeResponse, ReceivedRequest};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::fixtures;

/// Sends these bytes and returns everything that is received until the connection is closed.
async fn exchange(fake: &FakeCluster, chunks: &[&[u8]]) -> String {
    let service = api::service(fake.cluster(), fixtures::agent(), api::Config::default());
    let engine = Server::new(service, Config::default());
    // The buffer is smaller than the head and the body, so both arrive in parts.
    let (mut ours, theirs) = tokio::io::duplex(64);
    let server = tokio::spawn(async move { engine.serve_stream(theirs, None).await });
    let (mut reading, mut writing) = tokio::io::split(&mut ours);
    let mut received = Vec::new();
    let send = async {
        for chunk in chunks {
            // The server may respond and close the connection before it has read everything.
            if writing.write_all(chunk).await.is_err() {
                return;
            }
        }
    };
    let (_, read) = tokio::join!(send, reading.read_to_end(&mut received));
    read.unwrap();
    server.await.unwrap();
    String::from_utf8(received).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_value_arrives_in_chunks_and_has_the_same_limit() {
    let fake = FakeCluster::new();
    fake.push_response(FakeResponse::Delay);
    fake.push_response(FakeResponse::Write(CommandResponse::Applied(true)));
    let head: &[u8] =
        b"PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n";
    let response = exchange(&fake, &[head, b"3\r\nblu\r\n", b"1\r\ne\r\n", b"0\r\n\r\n"]).await;
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    assert!(response.ends_with("\r\n\r\ntrue"), "{response}");
    match fake.take_requests().as_slice() {
        [ReceivedRequest::Write(Command::Kv(op), _)] => assert_eq!(op.value, "blue"),
        other => panic!("{other:?}"),
    }

    let chunk = [&b"40000\r\n"[..], &vec![b'x'; 0x40000], b"\r\n"].concat();
    let response = exchange(&fake, &[head, &chunk, &chunk, &chunk, b"0\r\n\r\n"]).await;
    assert!(response.starts_with("HTTP/1.1 413 "), "{response}");
    assert!(response.ends_with("\r\n\r\nValue exceeds 524288 byte limit"), "{response}");
    assert_eq!(fake.take_requests(), []);
}

#[tokio::test(start_paused = true)]
async fn every_response_has_nosniff() {
    let fake = FakeCluster::new();
    let response = exchange(
        &fake,
        &[b"GET /v1/kv/?x=%3Cb%3E HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"],
    )
    .await;
    assert!(response.starts_with("HTTP/1.1 400 "), "{response}");
    assert!(response.contains("\r\nX-Content-Type-Options: nosniff\r\n"), "{response}");
    assert!(response.contains("\r\nContent-Type: text/plain; charset=utf-8\r\n"), "{response}");
}

#[tokio::test(start_paused = true)]
async fn head_response_has_no_body() {
    let request = b"HEAD / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    let response = exchange(&FakeCluster::new(), &[request]).await;
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    assert!(response.contains("\r\nContent-Length: 12\r\n"), "{response}");
    assert!(response.ends_with("\r\n\r\n"), "{response}");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_streams_in_and_out() {
    let fake = FakeCluster::new();
    fake.push_response(FakeResponse::Restore(rpc::RestoreSummary::default()));
    let archive = vec![b'x'; 300_000];
    let head = format!(
        "PUT /v1/snapshot HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        archive.len()
    );
    let response = exchange(&fake, &[head.as_bytes(), &archive]).await;
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    match fake.take_requests().as_slice() {
        [ReceivedRequest::Restore(_, Ok(read))] => assert_eq!(read.len(), archive.len()),
        other => panic!("{other:?}"),
    }

    // The client also receives an error that is sent before the archive is read.
    fake.push_response(FakeResponse::Error(Error::PermissionDenied));
    let response = exchange(&fake, &[head.as_bytes(), &archive]).await;
    assert!(response.starts_with("HTTP/1.1 403 "), "{response}");
    assert_eq!(fake.take_requests().len(), 1);

    // The client disconnects: the cluster must not treat the truncated archive as complete.
    fake.push_response(FakeResponse::Restore(rpc::RestoreSummary::default()));
    let service = api::service(fake.cluster(), fixtures::agent(), api::Config::default());
    let engine = Server::new(service, Config::default());
    let (mut ours, theirs) = tokio::io::duplex(1 << 20);
    let server = tokio::spawn(async move { engine.serve_stream(theirs, None).await });
    ours.write_all(head.as_bytes()).await.unwrap();
    ours.write_all(&archive[..1000]).await.unwrap();
    drop(ours);
    server.await.unwrap();
    match fake.take_requests().as_slice() {
        [ReceivedRequest::Restore(_, Err(_))] => {}
        other => panic!("{other:?}"),
    }

    fake.push_response(FakeResponse::Save(Meta::default(), vec![Ok(Bytes::from(archive.clone()))]));
    let response =
        exchange(&fake, &[b"GET /v1/snapshot HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"])
            .await;
    assert!(response.contains("\r\nContent-Type: application/x-gzip\r\n"), "{response}");
    assert!(response.contains("\r\nTransfer-Encoding: chunked\r\n"), "{response}");
    let (_, body) = response.split_once("\r\n\r\n").unwrap();
    assert_eq!(body.bytes().filter(|byte| *byte == b'x').count(), archive.len());
}

#[tokio::test(start_paused = true)]
async fn large_bodies_wait_until_there_is_room_for_them() {
    let fake = FakeCluster::new();
    fake.push_response(FakeResponse::Write(CommandResponse::Applied(true)));
    fake.push_response(FakeResponse::Write(CommandResponse::Applied(true)));
    let config = api::Config { bodies_bytes_max: 64 * 1024, ..api::Config::default() };
    let service = api::service(fake.cluster(), fixtures::agent(), config);
    let engine = Server::new(service, Config::default());
    let head = b"PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 40000\r\n\r\n";
    let body = vec![b'x'; 40_000];

    let (mut first, theirs) = tokio::io::duplex(64 * 1024);
    let _first = tokio::spawn({
        let engine = std::sync::Arc::clone(&engine);
        async move { engine.serve_stream(theirs, None).await }
    });
    let (mut second, theirs) = tokio::io::duplex(64 * 1024);
    let _second = tokio::spawn(async move { engine.serve_stream(theirs, None).await });

    // The first request takes the permits and sends no body yet.
    let moment = std::time::Duration::from_secs(1);
    first.write_all(head).await.unwrap();
    tokio::time::sleep(moment).await;
    // The body follows separately: one that arrives with its head would already be in memory.
    second.write_all(head).await.unwrap();
    tokio::time::sleep(moment).await;
    second.write_all(&body).await.unwrap();
    let mut response = [0; 12];
    let early =
        tokio::time::timeout(std::time::Duration::from_secs(5), second.read_exact(&mut response))
            .await;
    assert!(early.is_err(), "the second was read although there was no room");
    first.write_all(&body).await.unwrap();
    first.read_exact(&mut response).await.unwrap();
    assert_eq!(&response, b"HTTP/1.1 200");
    second.read_exact(&mut response).await.unwrap();
    assert_eq!(&response, b"HTTP/1.1 200");
}
