//! gRPC and HTTP/2 ping checks.

use ::http::{HeaderMap, Request, Response};
use bytes::Bytes;
use fakes::http::MockServer;
use h2::RecvStream;
use h2::server::SendResponse;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::http::self_signed;
use super::*;
use crate::checks::exchange::Connection;

/// Starts a health service. With TLS it serves only clients that request `h2` and `api.test`.
async fn server(uses_tls: bool) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut config = Arc::clone(self_signed().config());
    Arc::make_mut(&mut config).alpn_protocols = vec![b"h2".to_vec()];
    let acceptor = TlsAcceptor::from(config);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if !uses_tls {
                tokio::spawn(serve(stream));
            } else if let Ok(stream) = acceptor.accept(stream).await {
                let (_, session) = stream.get_ref();
                if session.alpn_protocol().is_some() && session.server_name() == Some("api.test") {
                    tokio::spawn(serve(stream));
                }
            }
        }
    });
    address
}

async fn serve(stream: impl Connection) {
    let Ok(mut connection) = h2::server::handshake(stream).await else { return };
    while let Some(Ok((request, sender))) = connection.accept().await {
        tokio::spawn(respond(request, sender));
    }
}

/// Responds according to the name of the requested service.
async fn respond(request: Request<RecvStream>, mut sender: SendResponse<Bytes>) {
    assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
    assert_eq!(request.headers()["content-type"], "application/grpc");
    const SERVING: &[u8] = b"\0\0\0\0\x02\x08\x01";
    let (body, status): (&[u8], _) = match &*request.into_body().data().await.unwrap().unwrap() {
        b"\0\0\0\0\x02\n\0" | b"\0\0\0\0\x05\n\x03a/b" | [0, 0, 0, 0, 203, 10, 200, 1, ..] => {
            (SERVING, Some(0))
        }
        name if name.ends_with(b"down") => (b"\0\0\0\0\x02\x08\x02", Some(0)),
        name if name.ends_with(b"unset") => (&[0; 5], Some(0)),
        name if name.ends_with(b"cut") => (b"\0\0\0\0\x03\x08\x01", Some(0)),
        name if name.ends_with(b"large") => (&[0; 5000], Some(0)),
        name if name.ends_with(b"failed") => (SERVING, Some(14)),
        name if name.ends_with(b"bare") => (SERVING, None),
        _ => {
            let head = Response::builder().header("grpc-status", 5);
            let head = head.header("grpc-message", "unknown%20service").body(()).unwrap();
            return drop(sender.send_response(head, true));
        }
    };
    let mut stream = sender.send_response(Response::new(()), false).unwrap();
    stream.send_data(body.into(), status.is_none()).unwrap();
    if let Some(status) = status {
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", status.into());
        stream.send_trailers(trailers).unwrap();
    }
}

fn kinds(target: &impl ToString, tls: Option<TlsOptions>, timeout: Duration) -> [CheckKind; 3] {
    let timing = timing(timeout);
    [
        CheckKind::Grpc { target: target.to_string(), tls: tls.clone(), timing },
        CheckKind::H2Ping { address: target.to_string(), tls: tls.clone(), timing },
        CheckKind::Tcp { address: target.to_string(), tls, timing },
    ]
}

#[tokio::test]
async fn only_a_complete_serving_response_passes() {
    let address = server(false).await;
    for (service, expected) in [
        ("", "success"),
        ("/a/b", "success"),
        (&format!("/{}", "x".repeat(200)), "success"),
        ("/down", "serving status: NOT_SERVING"),
        ("/unset", "serving status: UNKNOWN"),
        ("/cut", "the response is not one uncompressed message"),
        ("/large", "the response exceeds 4096 bytes"),
        ("/failed", "rpc error: code = Unavailable desc = "),
        ("/bare", "the response has no grpc-status"),
        ("/other", "rpc error: code = NotFound desc = unknown service"),
    ] {
        let target = format!("{address}{service}");
        let result = run_check(&kinds(&target, None, DEADLINE)[0], &Config::default()).await;
        let output = String::from_utf8(result.output).unwrap();
        assert_eq!(output, format!("gRPC check {target}: {expected}"));
        assert_eq!(result.status == Status::Passing, expected == "success", "{output}");
    }
}

#[tokio::test]
async fn protocol_and_tls_must_match_the_server() {
    let tls = |skip_verify, name: &str| Some(TlsOptions { skip_verify, server_name: name.into() });
    let (plain, encrypted, (closed, _held)) =
        (server(false).await, server(true).await, closed_port());
    // Whether gRPC, ping and TCP pass.
    for (address, tls, expected) in [
        (plain, None, [true; 3]),
        (plain, tls(true, ""), [false; 3]),
        (encrypted, tls(true, "api.test"), [true; 3]),
        (encrypted, tls(true, ""), [false, false, true]),
        (encrypted, tls(false, "api.test"), [false; 3]),
        (encrypted, None, [false, false, true]),
        (closed, None, [false; 3]),
    ] {
        for (kind, passes) in kinds(&address, tls.clone(), DEADLINE).iter().zip(expected) {
            let ProbeResult { status, output } = run_check(kind, &Config::default()).await;
            let output = output.escape_ascii();
            assert_eq!(status == Status::Passing, passes, "{kind:?} {tls:?}: {output}");
        }
    }
}

#[tokio::test]
async fn silent_servers_time_out() {
    let server = MockServer::start(|_| fakes::http::Response::never());
    for kind in &kinds(&server.address(), None, Duration::from_millis(100))[..2] {
        let result = run_check(kind, &Config::default()).await;
        assert_eq!(result.status, Status::Critical);
        assert!(result.output.ends_with(b": no response within 100ms"), "{result:?}");
    }
}
