//! Tests of the HTTP server with TLS, on real sockets.

use testkit::{Authority, CertificateFiles};
use tls::{Stream, Tls};
use tokio::net::TcpStream;

use super::*;

/// The TLS configurations of the server, and of clients with and without a certificate.
pub(crate) struct TlsConfigs {
    _authority: Authority,
    server: Tls,
    trusted: Tls,
    anonymous: Tls,
}

pub(crate) fn tls_configs(verify_incoming: bool) -> TlsConfigs {
    let authority = Authority::new();
    let config = |pair: Option<&CertificateFiles>| tls::Config {
        ca_file: Some(authority.ca_file()),
        cert_file: pair.map(|pair| pair.certificate.clone()),
        key_file: pair.map(|pair| pair.key.clone()),
        verify_outgoing: true,
        datacenter: "dc1".to_owned(),
        domain: "consul".to_owned(),
        ..tls::Config::default()
    };
    let pair = authority.sign("agent", &["localhost"]);
    let server = tls::Config { verify_incoming, https: true, ..config(Some(&pair)) };
    TlsConfigs {
        server: Tls::load(server).unwrap(),
        trusted: Tls::load(config(Some(&pair))).unwrap(),
        anonymous: Tls::load(config(None)).unwrap(),
        _authority: authority,
    }
}

impl TlsConfigs {
    pub(crate) fn listener(&self) -> Listener {
        let address = "127.0.0.1:0".parse().unwrap();
        Listener::https(address, self.server.https_acceptor().unwrap()).unwrap()
    }
}

async fn connect_tls(listener: &Listener, tls: &Tls) -> Client<Stream<TcpStream>> {
    let plain = connect_tcp(listener).await.stream;
    let outgoing = tls.connector().unwrap();
    let (stream, _) = outgoing.connect(plain, "dc1").await.unwrap();
    Client { stream, input: Vec::new() }
}

#[tokio::test]
async fn requests_follow_one_another_on_a_connection() {
    let keys = tls_configs(false);
    let listener = keys.listener();
    let _running = run(Config::default(), listener.clone());
    let mut client = connect_tls(&listener, &keys.anonymous).await;
    for number in 0..100 {
        let answer = client.request(&get(&format!("/now?{number}"))).await;
        assert_eq!(answer, format!("200 OK: {number}"));
    }
    // Many requests in one TLS record, and one request in many records.
    let many: String = (0..50).map(|number| get(&format!("/now?{number}"))).collect();
    client.send(&many).await;
    for number in 0..50 {
        assert_eq!(client.response().await, format!("200 OK: {number}"));
    }
    for byte in get("/now?slowly").bytes() {
        client.send([byte]).await;
        client.stream.flush().await.unwrap();
    }
    assert_eq!(client.response().await, "200 OK: slowly");
    client.send("GET /now?last HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await;
    assert_eq!(client.response().await, "200 OK close: last");
    client.assert_closed().await;
}

#[tokio::test]
async fn large_bodies_pass_in_both_directions() {
    let keys = tls_configs(false);
    let listener = keys.listener();
    let _running = run(Config::default(), listener.clone());
    let mut client = connect_tls(&listener, &keys.anonymous).await;
    let size = 3_000_000;
    let expected = format!("200 OK: {}", "x".repeat(size));
    assert!(client.request(&get(&format!("/size?{size}"))).await == expected);
    assert!(client.request(&get(&format!("/stream?{size}"))).await == expected);
    let body = "y".repeat(size);
    assert_eq!(client.request(&put("/count", &body)).await, format!("200 OK: {size}"));
    assert_eq!(
        client.request(&put_chunked("/count", &[&body, &body])).await,
        format!("200 OK: {}", 2 * size)
    );
    // The client waits for `100 Continue` before it sends the body.
    client
        .send("PUT /echo HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n")
        .await;
    assert_eq!(client.read_line().await, "HTTP/1.1 100 Continue");
    assert_eq!(client.read_line().await, "");
    client.send("body").await;
    assert_eq!(client.response().await, "200 OK: body");
}

#[tokio::test]
async fn waiting_works_as_without_tls() {
    let keys = tls_configs(false);
    let listener = keys.listener();
    let running = run(Config::default(), listener.clone());
    let waiting = || running.world.waiting.load(Ordering::Relaxed);
    let mut parked = connect_tls(&listener, &keys.anonymous).await;
    let mut disconnecting = connect_tls(&listener, &keys.anonymous).await;
    let mut polite = connect_tls(&listener, &keys.anonymous).await;
    let mut listening = connect_tls(&listener, &keys.anonymous).await;
    for client in [&mut parked, &mut disconnecting, &mut polite, &mut listening] {
        client.send(get("/park?woken")).await;
    }
    wait_until(|| waiting() == 4).await;
    // The server detects a disconnect with and without a TLS closure alert.
    drop(disconnecting);
    wait_until(|| waiting() == 3).await;
    polite.stream.shutdown().await.unwrap();
    drop(polite);
    wait_until(|| waiting() == 2).await;
    // A client that closes only its sending side still gets its response.
    listening.stream.shutdown().await.unwrap();
    // A pipelined request waits for the response before it.
    parked.send(get("/now?next")).await;
    running.world.release.send_replace(true);
    assert_eq!(parked.response().await, "200 OK: woken");
    assert_eq!(parked.response().await, "200 OK: next");
    assert_eq!(listening.response().await, "200 OK: woken");
}

#[tokio::test]
async fn certificates_are_demanded_when_configured() {
    let keys = tls_configs(true);
    let listener = keys.listener();
    let running = run(Config::default(), listener.clone());
    connect_tls(&listener, &keys.trusted).await.assert_open().await;
    // With TLS 1.3 a client detects only by reading that the server has rejected it.
    let mut refused = connect_tls(&listener, &keys.anonymous).await;
    refused.assert_closed().await;
    let mut plain = connect_tcp(&listener).await;
    plain.send(get("/now")).await;
    while plain.receive().await {}
    assert!(!plain.input.starts_with(b"HTTP"), "{:?}", plain.input);
    wait_until(|| running.world.engine.connections() == 0).await;
}

#[tokio::test]
async fn stalled_handshakes_do_not_block_other_clients() {
    let keys = tls_configs(false);
    let listener = keys.listener();
    let running = run(Config::default(), listener.clone());
    let mut silent = Vec::new();
    // More than the limit of concurrent handshakes.
    for _ in 0..600 {
        silent.push(connect_tcp(&listener).await);
    }
    connect_tls(&listener, &keys.anonymous).await.assert_open().await;
    // The oldest one was closed.
    silent[0].assert_closed().await;
    // The others don't delay the shutdown.
    running.shutdown.send(()).unwrap();
    running.serving.await.unwrap().unwrap();
    assert_eq!(running.world.engine.connections(), 0);
    silent[599].assert_closed().await;
}

#[tokio::test]
async fn blocking_queries_over_the_limit_are_rejected() {
    let keys = tls_configs(false);
    let listener = keys.listener();
    let config = Config { connections_max: 1, ..Config::default() };
    let _running = run(config, listener.clone());
    let mut first = connect_tls(&listener, &keys.anonymous).await;
    first.assert_open().await;
    let mut second = connect_tls(&listener, &keys.anonymous).await;
    second.send(get("/park")).await;
    super::assert_unavailable(&mut second).await;
    first.assert_open().await;
}

#[tokio::test]
async fn shutdown_completes_running_requests() {
    let keys = tls_configs(false);
    let listener = keys.listener();
    let running = run(Config::default(), listener.clone());
    let mut idle = connect_tls(&listener, &keys.anonymous).await;
    idle.assert_open().await;
    let mut slow = connect_tls(&listener, &keys.anonymous).await;
    slow.send(get("/slow")).await;
    wait_until(|| running.world.waiting.load(Ordering::Relaxed) == 1).await;
    running.shutdown.send(()).unwrap();
    idle.assert_closed().await;
    running.world.release.send_replace(true);
    assert_eq!(slow.response().await, "200 OK close: slow");
    slow.assert_closed().await;
    running.serving.await.unwrap().unwrap();
}
