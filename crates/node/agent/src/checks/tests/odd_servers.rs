//! Servers with old certificates and unusual responses, which Go's client accepts.

use fakes::http::{MockServer, Response};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::io::{AsyncWriteExt as _, duplex};

use super::http::answer;
use super::*;

fn check(url: String) -> CheckKind {
    let tls = TlsOptions { skip_verify: true, ..TlsOptions::default() };
    CheckKind::Http { url, request: Box::default(), tls, timing: timing(DEADLINE) }
}

#[tokio::test]
async fn unusual_responses_pass() {
    let many = format!("HTTP/1.1 200 OK\r\n{}\r\nup", "Set-Cookie: a=b\r\n".repeat(500));
    let long = format!("HTTP/1.1 200 OK\r\nX: {}\r\n\r\nup", "x".repeat(100_000));
    for response in [
        "HTTP/1.1 200 OK\nContent-Length: 2\n\nup",
        "HTTP/1.1   200 OK\r\n\r\nup",
        "HTTP/2.0 200 OK\r\n\r\nup",
        "HTTP/1.1 200 O\x01K\r\n\r\nup",
        "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nup\r\n0\r\n\r\n",
        "HTTP/1.1 200 OK\r\nServer : old\r\n\r\nup",
        "HTTP/1.1 200 OK\r\nCache Control: no\r\n\r\nup",
        "HTTP/1.1 200 OK\r\nX: a\r\n b\r\n\r\nup",
        many.as_str(),
        long.as_str(),
    ] {
        let sent = response.to_owned();
        let server = MockServer::start(move |_| Response::raw(sent.clone()));
        let url = format!("http://{}/", server.address());
        let expected = ProbeResult::passing(format!("HTTP GET {url}: 200 OK Output: up"));
        assert_eq!(run_check(&check(url), &Config::default()).await, expected, "{response:.60}");
    }
}

#[tokio::test]
async fn a_redirect_may_be_in_latin_1() {
    let server = MockServer::start(|request| match request.target.as_str() {
        "/caf%E9" => answer("200 OK", "up"),
        _ => Response::raw(b"HTTP/1.1 302 Found\r\nLocation: /caf\xe9\r\n\r\n"),
    });
    let kind = check(format!("http://{}/", server.address()));
    let result = run_check(&kind, &Config::default()).await;
    assert_eq!(result.status, Status::Passing, "{result:?}");
}

#[tokio::test]
async fn a_response_may_precede_the_request() {
    let (near, mut far) = duplex(1024);
    far.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
    let request = ::http::Request::new(String::new());
    let status = exchange::send(Box::new(near), request, async |response| response.status());
    assert_eq!(status.await.unwrap().as_u16(), 204);
}

#[tokio::test]
async fn skip_verify_accepts_a_certificate_of_version_1() {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let mut certificate = made.cert.der().to_vec();
    let version = memchr::memmem::find(&certificate, b"\xa0\x03\x02\x01\x02").unwrap();
    certificate[version + 4] = 0;
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
    let key = ::tls::provider().key_provider.load_private_key(key).unwrap();
    let identity = CertifiedKey::new(vec![certificate.into()], key);
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let config = rustls::ServerConfig::builder_with_provider(::tls::provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.clone())));
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        let server = MockServer::start_tls(acceptor, |_| answer("200 OK", "up"));
        let kind = check(format!("https://{}/", server.address()));
        let result = run_check(&kind, &Config::default()).await;
        assert_eq!(result.status, Status::Passing, "{result:?}");
    }
}
