//! The expected statuses and text of HTTP checks.

use fakes::http::{MockServer, Response};

use super::http::{answer, moved};
use super::*;
use crate::definition::{HttpRequest, Statuses};

#[tokio::test]
async fn expectations_decide_the_status() {
    use Status::{Critical, Passing, Warning};
    let server = MockServer::start(|request| match request.target.as_str() {
        "/moved" => moved("302", "/500"),
        "/long" => answer("200 OK", &format!("{0}ready{0}", "x".repeat(100_000))),
        "/pieces" => Response::raw(
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nre\r\n1\r\na\r\n2\r\ndy\r\n0\r\n\r\n",
        ),
        "/cut" => Response::raw("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nrea"),
        path => answer(&format!("{} X", &path[1..]), "ready"),
    });
    for (path, statuses, text, status, shown) in [
        ("/401", "200-299 401", "", Passing, "401 X Output: ready"),
        ("/200", "401", "", Critical, "200 X (expected status 401) Output: ready"),
        ("/429", "200 204", "", Warning, "429 X (expected status 200, 204) Output"),
        ("/429", "429", "", Passing, "429 X Output"),
        ("/moved", "200-399", "", Passing, "302 Moved Output"),
        ("/moved", "200", "", Critical, "500 X (expected status 200)"),
        ("/200", "", "ready", Passing, "200 X Output"),
        ("/200", "", "Ready", Critical, "200 X (expected text \"Ready\" not found) Output: ready"),
        ("/500", "", "ready", Critical, "500 X Output"),
        ("/long", "", "ready", Passing, "200 OK Output: xxx"),
        ("/pieces", "", "ready", Passing, "200 OK Output: ready"),
        ("/cut", "", "ready", Critical, "not found) Output: rea"),
    ] {
        let request = Box::new(HttpRequest {
            expected_statuses: Statuses(statuses.split_whitespace().map(str::to_owned).collect()),
            expected_text: text.to_owned(),
            ..HttpRequest::default()
        });
        let (url, tls) = (format!("http://{}{path}", server.address()), TlsOptions::default());
        let kind = CheckKind::Http { url, request, tls, timing: timing(DEADLINE) };
        let result = run_check(&kind, &Config::default()).await;
        let output = String::from_utf8(result.output).unwrap();
        assert!(result.status == status && output.contains(shown), "{path} {statuses}: {output}");
    }
}
