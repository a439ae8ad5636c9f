//! Method, headers, body and server name of HTTP checks.

use fakes::http::MockServer;

use super::http::{answer, moved, self_signed};
use super::*;
use crate::definition::HttpRequest;

fn post(url: String, disable_redirects: bool) -> CheckKind {
    let header = [("Host", "web.test"), ("X-Key", "a b"), ("Content-Length", "99")]
        .map(|(name, values)| (name.to_owned(), values.split(' ').map(str::to_owned).collect()));
    let (method, body) = ("POST".to_owned(), "ping".to_owned());
    let request = Box::new(HttpRequest {
        method,
        header: header.into(),
        body,
        disable_redirects,
        ..HttpRequest::default()
    });
    CheckKind::Http { url, request, tls: TlsOptions::default(), timing: timing(Duration::ZERO) }
}

#[tokio::test]
async fn redirects_decide_what_is_sent_again() {
    let last = MockServer::start(|_| answer("200 OK", "up"));
    for (status, host, line, body, has_headers) in [
        ("307", "127.0.0.1", "POST /", "ping", true),
        ("302", "127.0.0.1", "GET /", "", true),
        ("308", "localhost", "POST /", "ping", false),
    ] {
        let location = format!("http://{host}:{}/", last.address().port());
        let first = MockServer::start(move |_| moved(status, &location));
        let url = format!("http://{}/", first.address());
        let result = run_check(&post(url.clone(), false), &Config::default()).await;
        assert_eq!(result, ProbeResult::passing(format!("HTTP POST {url}: 200 OK Output: up")));
        let received = last.requests().pop().unwrap();
        assert_eq!((received.line().as_str(), received.text()), (line, body));
        assert_eq!(received.head.matches("\nHost:").count(), 1);
        for header in ["Host: web.test", "X-Key: a\r\nX-Key: b"] {
            assert_eq!(received.head.contains(header), has_headers, "{}", received.head);
        }

        let result = run_check(&post(url.clone(), true), &Config::default()).await;
        let output = format!("HTTP POST {url}: {status} Moved Output: ");
        assert_eq!(result, ProbeResult::critical(output));
    }
    assert_eq!(last.requests().len(), 3);
}

#[tokio::test]
async fn the_configured_server_name_is_requested() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let kind = CheckKind::Http {
        url: format!("https://{}/", listener.local_addr().unwrap()),
        request: Box::default(),
        tls: TlsOptions { skip_verify: true, server_name: "web.test".to_owned() },
        timing: timing(Duration::ZERO),
    };
    let accept = async {
        let stream = self_signed().accept(listener.accept().await.unwrap().0).await.unwrap();
        assert_eq!(stream.get_ref().1.server_name(), Some("web.test"));
    };
    let config = Config::default();
    tokio::join!(run_check(&kind, &config), accept);
}

#[tokio::test]
async fn reports_may_exceed_the_default_size() {
    let server = MockServer::start(|_| answer("200 OK", &"~".repeat(30_000)));
    let kind = post(format!("http://{}/", server.address()), false);
    let (sender, mut reports) = mpsc::channel(1);
    let config = Config { output_max: 20_000, ..Config::default() };
    let _runner = start("c".into(), 0, &kind, &config, sender, 0);
    assert_eq!(reports.recv().await.unwrap().output.to_string().matches('~').count(), 20_000);
}
