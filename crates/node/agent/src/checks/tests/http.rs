use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use fakes::http::{Ending, MockServer, Request, Response};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

use super::*;

/// The timeout for servers that never respond.
const SHORT: Duration = Duration::from_millis(300);

/// The timeout for servers that send only the head of a response.
const HEAD_TIME: Duration = Duration::from_secs(2);

fn http(url: &str, timeout: Duration) -> CheckKind {
    CheckKind::Http {
        url: url.to_owned(),
        request: Box::default(),
        tls: TlsOptions::default(),
        timing: timing(timeout),
    }
}

/// Runs a check of `url`, and returns its status and output.
async fn result_and_output(url: &str, timeout: Duration) -> (Status, String) {
    let result = run_check(&http(url, timeout), &Config::default()).await;
    (result.status, String::from_utf8(result.output).unwrap())
}

pub(super) fn answer(status: &str, body: &str) -> Response {
    Response::raw(format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len()))
}

pub(super) fn moved(status: &str, location: &str) -> Response {
    Response::raw(format!(
        "HTTP/1.1 {status} Moved\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n"
    ))
}

/// Responses of the test server, by path.
fn page(request: &Request) -> Response {
    assert_eq!(request.method, "GET");
    let path = request.target.as_str();
    match path {
        "/ok" | "/?q=%20" => answer("200 OK", "hello"),
        "/empty" => answer("204 No Content", ""),
        "/words" => answer("299 Very Fine Indeed", "x"),
        "/wordless" => Response::raw("HTTP/1.1 200 \r\n\r\n"),
        "/busy" => answer("429 Too Many Requests", "later"),
        "/missing" => answer("404 Not Found", "no"),
        "/broken" => answer("500 Internal Server Error", "oops"),
        "/away" => answer("503 Service Unavailable", ""),
        "/old" => Response::raw("HTTP/1.0 200 OK\r\n\r\nuntil the end"),
        "/chunks" => Response::raw(
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\none\r\n3\r\ntwo\r\n0\r\n\r\n",
        ),
        "/hints" => Response::raw(
            "HTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\ny",
        ),
        "/bytes" => Response::raw(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n\xff\0"),
        "/large" => answer("200 OK", &format!("{}{}", "a".repeat(4096), "b".repeat(4096))),
        "/flood" => Response::raw("HTTP/1.1 200 OK\r\n\r\n").then(Ending::Flood(&[b'z'; 1 << 16])),
        "/flood/chunks" => Response::raw("HTTP/1.1 500 No\r\nTransfer-Encoding: chunked\r\n\r\n")
            .then(Ending::Flood(b"1\r\nz\r\n")),
        "/flood/chunk" => Response::raw(
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nffffffffffffffff\r\n",
        )
        .then(Ending::Flood(&[b'z'; 1 << 16])),
        "/flood/head" => {
            Response::raw("HTTP/1.1 200 OK\r\n").then(Ending::Flood(b"X-More: of this\r\n"))
        }
        "/flood/line" => Response::raw("HTTP/1.1 200 ").then(Ending::Flood(&[b'O'; 4096])),
        "/flood/hints" => {
            Response::raw("HTTP/1.1 103 Early Hints\r\n\r\n".repeat(10_000)).then(Ending::Silence)
        }
        "/silent" => Response::never(),
        "/silent/head" => Response::raw("HTTP/1.1 200 OK\r\nX: ").then(Ending::Silence),
        "/silent/body" => {
            Response::raw("HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf").then(Ending::Silence)
        }
        "/drip" => Response::raw("HTTP/1.1 200 OK\r\nX: ").then(Ending::Drip),
        "/drip/body" => Response::raw("HTTP/1.1 429 Slow\r\nContent-Length: 10000000\r\n\r\n")
            .then(Ending::Drip),
        "/gone" => Response::raw(""),
        "/gone/head" => Response::raw("HTTP/1.1 200 OK\r\nConte"),
        "/gone/body" => Response::raw("HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf"),
        "/gone/broken" => {
            Response::raw("HTTP/1.1 502 Bad Gateway\r\nContent-Length: 10\r\n\r\nhalf")
        }
        "/nonsense" => Response::raw("220 smtp.example.org ready\r\n"),
        "/number" => Response::raw("HTTP/1.1 99999 What\r\n\r\n"),
        "/size" => {
            Response::raw("HTTP/1.1 200 OK\r\nContent-Length: 99999999999999999999999\r\n\r\n")
        }
        "/moved/301" => moved("301", "/ok"),
        "/moved/302" => moved("302", "ok/../../ok"),
        "/moved/303" => moved("303", "/busy"),
        "/moved/307" => moved("307", "/broken"),
        "/moved/308" => moved("308", "/ok"),
        "/moved/not" => answer("300 Multiple Choices", "which"),
        "/moved/nowhere" => answer("302 Found", "no place"),
        "/moved/file" => moved("302", "file:///etc/passwd"),
        "/loop" => moved("302", "/loop"),
        _ => match path.strip_prefix("/hops/").map(|hops| hops.parse::<usize>().unwrap()) {
            Some(0) => answer("200 OK", "there"),
            Some(hops) => moved("302", &format!("/hops/{}", hops - 1)),
            None => answer("404 Not Found", path),
        },
    }
}

#[tokio::test]
async fn responses_map_to_statuses() {
    use Status::{Critical, Passing, Warning};
    let target = MockServer::start(page);
    let b = "b".repeat(4096);
    let z = "z".repeat(4096);
    // What follows `HTTP GET <url>: `
    let answered = [
        ("/ok", Passing, "200 OK Output: hello"),
        ("/?q= #part", Passing, "200 OK Output: hello"),
        ("/empty", Passing, "204 No Content Output: "),
        ("/words", Passing, "299 Very Fine Indeed Output: x"),
        ("/wordless", Passing, "200 Output: "),
        ("/busy", Warning, "429 Too Many Requests Output: later"),
        ("/missing", Critical, "404 Not Found Output: no"),
        ("/broken", Critical, "500 Internal Server Error Output: oops"),
        ("/away", Critical, "503 Service Unavailable Output: "),
        ("/old", Passing, "200 OK Output: until the end"),
        ("/chunks", Passing, "200 OK Output: onetwo"),
        ("/hints", Passing, "200 OK Output: y"),
        ("/large", Passing, &format!("200 OK Output: {b}")),
        ("/flood", Passing, &format!("200 OK Output: {z}")),
        ("/flood/chunks", Critical, &format!("500 No Output: {z}")),
        ("/gone/body", Passing, "200 OK Output: half"),
        ("/gone/broken", Critical, "502 Bad Gateway Output: half"),
        ("/moved/301", Passing, "200 OK Output: hello"),
        ("/moved/302", Passing, "200 OK Output: hello"),
        ("/moved/303", Warning, "429 Too Many Requests Output: later"),
        ("/moved/307", Critical, "500 Internal Server Error Output: oops"),
        ("/moved/308", Passing, "200 OK Output: hello"),
        ("/moved/not", Critical, "300 Multiple Choices Output: which"),
        ("/moved/nowhere", Critical, "302 Found Output: no place"),
        (
            "/moved/file",
            Critical,
            "302 Moved Output: redirect to file:///etc/passwd is not followed: unsupported protocol scheme \"file\"",
        ),
        ("/hops/10", Passing, "200 OK Output: there"),
    ];
    for (path, status, output) in answered {
        let url = format!("http://{}{path}", target.address());
        let shown = url.replace("?q= #part", "?xxxxx");
        let expected = (status, format!("HTTP GET {shown}: {output}"));
        assert_eq!(result_and_output(&url, Duration::ZERO).await, expected);
    }
    // Buffers take some data, but nothing reads endlessly.
    assert!(target.flooded() < 64 << 20, "{}", target.flooded());

    let url = format!("http://{}/bytes", target.address());
    let result = run_check(&http(&url, Duration::ZERO), &Config::default()).await;
    assert!(result.output.ends_with(b"Output: \xff\0"));
}

#[tokio::test]
async fn no_answer_is_critical() {
    let target = MockServer::start(page);
    let ten = Duration::ZERO;
    // What follows `Get <url>: `
    let failed = [
        ("/silent", SHORT, "no response within 300ms"),
        ("/silent/head", SHORT, "no response within 300ms"),
        ("/drip", SHORT, "no response within 300ms"),
        ("/flood/hints", SHORT, "no response within 300ms"),
        ("/flood/head", ten, "message head is too large"),
        ("/flood/line", ten, "message head is too large"),
        ("/gone", ten, "connection closed before message completed"),
        ("/gone/head", ten, "connection closed before message completed"),
        ("/nonsense", ten, "invalid HTTP version parsed"),
        ("/number", ten, "invalid HTTP status-code parsed"),
        ("/size", ten, "invalid content-length parsed"),
        ("/loop", ten, "stopped after 10 redirects"),
        ("/hops/11", ten, "stopped after 10 redirects"),
    ];
    for (path, time, error) in failed {
        let url = format!("http://{}{path}", target.address());
        let expected = (Status::Critical, format!("Get {url}: {error}"));
        assert_eq!(result_and_output(&url, time).await, expected);
    }
    let loops = target.requests();
    let loops = loops.iter().filter(|request| request.line() == "GET /loop");
    assert_eq!(loops.count(), 11);
}

#[tokio::test]
async fn status_code_decides_when_the_body_times_out() {
    let target = MockServer::start(page);
    for (path, status, output) in [
        ("/silent/body", Status::Passing, "200 OK Output: half"),
        ("/drip/body", Status::Warning, "429 Slow Output: x"),
    ] {
        let url = format!("http://{}{path}", target.address());
        let (result, text) = result_and_output(&url, HEAD_TIME).await;
        let head = format!("HTTP GET {url}: {output}");
        assert!(text.starts_with(&head), "{text}");
        assert_eq!(result, status);
    }
}

#[tokio::test]
async fn invalid_and_unreachable_urls_are_critical() {
    let (closed, _held) = closed_port();
    let refused = format!("http://{closed}/");
    for (url, error) in [
        (&*refused, &*format!("dial tcp {}: connection refused", closed)),
        ("ftp://127.0.0.1/", "unsupported protocol scheme \"ftp\""),
        ("127.0.0.1:80", "no protocol scheme: the address must begin with http:// or https://"),
        ("http://", "no host in address"),
        ("http://127.0.0.1:99999/", "invalid port \"99999\" in address"),
    ] {
        let expected = (Status::Critical, format!("Get {url}: {error}"));
        assert_eq!(result_and_output(url, Duration::ZERO).await, expected);
    }
}

#[tokio::test]
async fn request_headers() {
    let target = MockServer::start(page);
    let url = format!("http://me:s%40me@{}/ok?a=b#c", target.address());
    let (_, text) = result_and_output(&url, Duration::ZERO).await;
    assert!(text.contains("//me:xxxxx@") && !text.contains("s%40me"), "{text}");
    let request = target.requests().pop().unwrap();
    let mut lines: Vec<_> = request.head.lines().map(str::to_lowercase).collect();
    lines.sort();
    let mut expected = [
        "get /ok?a=b http/1.1".to_owned(),
        format!("host: {}", target.address()),
        "user-agent: consul health check".to_owned(),
        "accept: text/plain, text/*, */*".to_owned(),
        "connection: close".to_owned(),
        // me:s@me
        "authorization: basic bwu6c0btzq==".to_owned(),
    ];
    expected.sort();
    assert_eq!(lines, expected);
    assert_eq!(request.text(), "");
}

#[tokio::test]
async fn paths_arrive_as_they_were_written() {
    let target = MockServer::start(|_| answer("200 OK", ""));
    let port = target.address().port();
    for (authority, path, expected) in [
        (format!("[127.0.0.1]:{port}"), "/health", "/health"),
        (format!("127.0.0.1:{port}"), "//a/../b/./c//", "//a/../b/./c//"),
        (
            format!("127.0.0.1:{port}"),
            "/%2e%2e/a%2Fb c?d=%20e/../f",
            "/%2e%2e/a%2Fb%20c?d=%20e/../f",
        ),
        (format!("127.0.0.1:{port}"), "?", "/?"),
        (format!(":{port}"), "#part", "/"),
    ] {
        let url = format!("HTTP://{authority}{path}");
        let (status, text) = result_and_output(&url, Duration::ZERO).await;
        let shown = url.find(['?', '#']).map_or(url.clone(), |at| format!("{}xxxxx", &url[..=at]));
        assert_eq!(text, format!("HTTP GET {shown}: 200 OK Output: "));
        assert_eq!(status, Status::Passing);
        let head = target.requests().pop().unwrap().head.to_lowercase();
        assert!(head.starts_with(&format!("get {} http/1.1\r\n", expected.to_lowercase())));
        assert!(head.contains(&format!("\r\nhost: {authority}\r\n")), "{head}");
    }
}

#[tokio::test]
async fn redirects_within_this_machine_are_followed() {
    fn resolver(name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        match name {
            "me.example" => Ok(vec![([127, 0, 0, 1], port).into()]),
            _ => Err(io::Error::other("no such name")),
        }
    }
    let config = config_with_resolver(resolver);
    let other = MockServer::start(page);
    let port = other.address().port();
    for host in ["localhost", "127.0.0.1", "me.example", ""] {
        let location = format!("http://{host}:{port}/ok");
        let target = MockServer::start(move |_| moved("301", &location));
        let url = format!("http://{}/", target.address());
        let result = run_check(&http(&url, Duration::ZERO), &config).await;
        assert_eq!(result.status, Status::Passing, "{result:?}");
    }
    assert_eq!(other.requests().len(), 4);

    let location = format!("http://other.example:{port}/ok");
    let shown = location.clone();
    let target = MockServer::start(move |_| moved("302", &location));
    let url = format!("http://{}/", target.address());
    let result = run_check(&http(&url, Duration::ZERO), &config).await;
    let error = format!("dial tcp other.example:{port}: no such name");
    assert_eq!(
        String::from_utf8(result.output).unwrap(),
        format!("HTTP GET {url}: 302 Moved Output: redirect to {shown} is not followed: {error}")
    );
    assert_eq!(result.status, Status::Critical);
}

#[tokio::test]
async fn redirects_to_another_host_need_follow_redirects() {
    let mut config = config_with_resolver(|_, port| Ok(vec![([127, 0, 0, 1], port).into()]));
    // Both servers are on loopback, but count as different hosts.
    Arc::get_mut(&mut config.shared).unwrap().resolver.on_same_host = |_, _| Vec::new();
    let other = MockServer::start(page);
    let location = format!("http://other.example:{}/ok", other.address().port());
    let reason = "it leads to another host; set follow_redirects to allow it";
    let refused = format!("302 Moved Output: redirect to {location} is not followed: {reason}");
    let target = MockServer::start(move |_| moved("302", &location));
    let url = format!("http://{}/", target.address());
    let following = Config { follow_redirects: true, ..config.clone() };
    for (config, status, output, requests) in [
        (config, Status::Critical, refused.as_str(), 0),
        (following, Status::Passing, "200 OK Output: hello", 1),
    ] {
        let result = run_check(&http(&url, Duration::ZERO), &config).await;
        assert_eq!(String::from_utf8(result.output).unwrap(), format!("HTTP GET {url}: {output}"));
        assert_eq!((result.status, other.requests().len()), (status, requests));
    }
}

#[tokio::test]
async fn dns_rebinding_to_a_forbidden_address_is_blocked() {
    static LOOKUPS: AtomicUsize = AtomicUsize::new(0);
    fn rebinding(name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let guarded = SocketAddr::from(([127, 0, 0, 66], port));
        let here = SocketAddr::from(([127, 0, 0, 1], port));
        Ok(match (name, LOOKUPS.fetch_add(1, Ordering::Relaxed)) {
            ("mixed.example", _) => vec![guarded, here],
            ("rebind.example", 0) => vec![here],
            _ => vec![guarded],
        })
    }
    let config = config_with_resolver(rebinding);
    let target = MockServer::start(|_| moved("302", "/again"));
    let port = target.address().port();
    let url = format!("http://rebind.example:{port}/");
    let result = run_check(&http(&url, Duration::ZERO), &config).await;
    let error = "127.0.0.66 is out of bounds; set enable_link_local_checks to allow it";
    assert_eq!(
        String::from_utf8(result.output).unwrap(),
        format!("HTTP GET {url}: 302 Moved Output: redirect to /again is not followed: {error}")
    );
    assert_eq!(LOOKUPS.load(Ordering::Relaxed), 2);
    assert_eq!(target.requests().len(), 1);
    let result = run_check(&http(&url, Duration::ZERO), &config).await;
    assert_eq!(result, ProbeResult::critical(format!("Get {url}: {error}")));

    // A name with a permitted address remains usable.
    let target = MockServer::start(page);
    let url = format!("http://mixed.example:{}/ok", target.address().port());
    let result = run_check(&http(&url, Duration::ZERO), &config).await;
    assert_eq!(result.status, Status::Passing, "{result:?}");
}

/// Accepts TLS connections with a self-signed certificate.
pub(super) fn self_signed() -> TlsAcceptor {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    acceptor(made.cert.into(), &made.signing_key)
}

fn acceptor(certificate: CertificateDer<'static>, key: &KeyPair) -> TlsAcceptor {
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(::tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .unwrap();
    TlsAcceptor::from(Arc::new(config))
}

#[tokio::test]
async fn checks_can_use_the_authorities_and_the_certificate_of_the_agent() {
    let authority = testkit::Authority::new();
    let files = authority.sign("agent", &["localhost"]);
    let agent = ::tls::Tls::load(::tls::Config {
        ca_file: Some(authority.ca_file()),
        cert_file: Some(files.certificate.clone()),
        key_file: Some(files.key.clone()),
        verify_outgoing: true,
        ..::tls::Config::default()
    })
    .unwrap();
    let verifier = ::tls::ClientVerifier::new(agent.credentials().0.unwrap(), true).unwrap();
    let chain = wire::pem::certificates(&std::fs::read(&files.certificate).unwrap()).unwrap();
    let key = wire::pem::private_key(&std::fs::read(&files.key).unwrap()).unwrap();
    let server = rustls::ServerConfig::builder_with_provider(::tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(Arc::new(verifier))
        .with_single_cert(chain, key)
        .unwrap();
    let target = MockServer::start_tls(TlsAcceptor::from(Arc::new(server)), page);
    for (agent_tls, skip_verify, server_name, expected) in [
        (Some(&agent), false, "localhost", Status::Passing),
        (Some(&agent), false, "other", Status::Critical),
        (Some(&agent), true, "other", Status::Passing),
        (None, true, "localhost", Status::Critical),
    ] {
        let check = CheckKind::Http {
            url: format!("https://{}/ok", target.address()),
            request: Box::default(),
            tls: TlsOptions { skip_verify, server_name: server_name.into() },
            timing: timing(Duration::ZERO),
        };
        let config = Config { agent_tls: agent_tls.cloned(), ..Config::default() };
        let result = run_check(&check, &config).await;
        assert_eq!(result.status, expected, "{result:?}");
    }
}

#[tokio::test]
async fn certificates_are_verified_unless_skipped() {
    let target = MockServer::start_tls(self_signed(), page);
    let config = Config::default();
    let check = |skip, path: &str| CheckKind::Http {
        url: format!("https://localhost:{}{path}", target.address().port()),
        request: Box::default(),
        tls: TlsOptions { skip_verify: skip, ..TlsOptions::default() },
        timing: timing(Duration::ZERO),
    };
    let result = run_check(&check(true, "/ok"), &config).await;
    assert_eq!(result.status, Status::Passing, "{result:?}");
    assert!(result.output.ends_with(b": 200 OK Output: hello"));
    let result = run_check(&check(true, "/flood"), &config).await;
    assert_eq!(result.status, Status::Passing);
    let result = run_check(&check(false, "/ok"), &config).await;
    assert_eq!(result.status, Status::Critical);
    let text = String::from_utf8(result.output).unwrap();
    assert!(text.contains("certificate"), "{text}");
    assert_eq!(target.requests().len(), 2);
}

/// The environment variable that passes the URLs to the child process of the next test.
const URLS_VARIABLE: &str = "CHECKS_TEST_URLS";

/// Runs itself as a child process, since the environment of a running process must not be changed.
#[tokio::test]
async fn system_roots_are_used_and_proxies_ignored() {
    if let Ok(urls) = std::env::var(URLS_VARIABLE) {
        for url in urls.split(' ') {
            let result = run_check(&http(url, Duration::ZERO), &Config::default()).await;
            assert_eq!(result.status, Status::Passing, "{result:?}");
        }
        return;
    }
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = params.self_signed(&key).unwrap();
    let issuer = Issuer::new(params, key);
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    let signed = params.signed_by(&key, &issuer).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let authorities = directory.path().join("authorities.pem");
    // A certificate as created by `openssl req -x509`: a CA certificate that is its own server
    // certificate.
    let plain_key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let itself = params.self_signed(&plain_key).unwrap();
    // The byte-order mark must not hide the first certificate.
    std::fs::write(&authorities, format!("\u{feff}{}{}", authority.pem(), itself.pem())).unwrap();
    let trusted_itself = MockServer::start_tls(acceptor(itself.into(), &plain_key), page);
    let encrypted = MockServer::start_tls(acceptor(signed.into(), &key), page);
    let plain = MockServer::start(page);
    let port = encrypted.address().port();
    let urls = format!(
        "https://localhost:{port}/ok https://localhost:{}/ok http://{}/ok",
        trusted_itself.address().port(),
        plain.address()
    );
    let (closed, _held) = closed_port();
    let mut again = tokio::process::Command::new(std::env::current_exe().unwrap());
    again
        .args(["--exact", "--nocapture"])
        .arg(std::thread::current().name().unwrap())
        .env(URLS_VARIABLE, urls)
        .env("SSL_CERT_FILE", &authorities)
        .env_remove("SSL_CERT_DIR");
    for proxy in
        ["http_proxy", "https_proxy", "all_proxy", "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"]
    {
        again.env(proxy, format!("http://{closed}"));
    }
    let done = again.kill_on_drop(true).output().await.unwrap();
    let text = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "{text}");
    for target in [encrypted, trusted_itself, plain] {
        assert_eq!(target.requests().len(), 1);
    }
}

#[tokio::test]
async fn failed_tls_handshakes_are_critical() {
    let silent = MockServer::start(|_| Response::never());
    // The server waits for a plaintext request, which never arrives.
    let url = format!("https://{}/", silent.address());
    let result = run_check(&http(&url, SHORT), &Config::default()).await;
    let text = String::from_utf8(result.output).unwrap();
    assert_eq!(text, format!("Get {url}: no response within 300ms"));
    assert_eq!(result.status, Status::Critical);
}

#[tokio::test]
async fn running_checks_share_a_tls_configuration() {
    let target = MockServer::start_tls(self_signed(), page);
    let config = Config::default();
    let check = CheckKind::Http {
        url: format!("https://{}/ok", target.address()),
        request: Box::default(),
        tls: TlsOptions { skip_verify: true, ..TlsOptions::default() },
        timing: timing(Duration::ZERO),
    };
    let shared = || config.shared.tls.config(crate::checks::tls::Verification::Disabled).unwrap();
    let checks: Vec<_> = (0..3).map(|_| new_probe(&check, &config).unwrap().1).collect();
    for check in &checks {
        assert_eq!(check.check().await.status, Status::Passing);
    }
    let now = shared();
    // The test's reference, and one for each check.
    assert_eq!(Arc::strong_count(&now), 4);
    drop(checks);
    assert_eq!(Arc::strong_count(&now), 1);
}
