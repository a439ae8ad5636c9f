use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::testing::mock_agent::{MockAgent, MockResponse, ReceivedRequest};

fn token(request: &ReceivedRequest) -> &str {
    request.headers.get("x-consul-token").map_or("", String::as_str)
}

fn file_with(text: &str) -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("token").display().to_string();
    fs::write(&path, text).unwrap();
    (dir, path)
}

#[test]
fn each_command_repeats_a_denied_request_with_the_new_token_in_its_file() {
    for (command, arguments) in
        [("watch", "-type=nodes"), ("lock", "p true"), ("monitor", ""), ("history follow", "")]
    {
        let (_dir, path) = file_with("old");
        let flag = format!("-token-file={path} {arguments}");
        let mock = MockAgent::tcp(move |request| {
            fs::write(&path, "new").unwrap();
            match token(request) {
                "new" => MockResponse::status(400, "the end"),
                _ => MockResponse::status(403, "ACL not found"),
            }
        });
        let (_, error) = mock.run(command, &flag);
        assert!(error.contains("the end"), "{command}: {error}");
        let requests = mock.requests();
        assert_eq!([token(&requests[0]), token(&requests[1])], ["old", "new"], "{command}");
        assert_eq!(requests[0].line, requests[1].line);
    }
}

#[test]
fn each_command_logs_in_and_out() {
    for (command, arguments) in
        [("watch", "-type=nodes"), ("lock", "p true"), ("monitor", ""), ("history follow", "")]
    {
        let (_dir, path) = file_with("jwt");
        let mock = MockAgent::tcp(|request| match request.line.as_str() {
            "POST /v1/acl/login" => MockResponse::ok(r#"{"SecretID":"new"}"#),
            "POST /v1/acl/logout" => MockResponse::ok("true"),
            _ => MockResponse::status(400, "the end"),
        });
        let flags =
            format!("-login-auth-method=ci -login-bearer-token-file={path} -login-meta=a=b");
        mock.run(command, &format!("-token=unused {flags} {arguments}"));
        let requests = mock.requests();
        let [login, between @ .., logout] = &requests[..] else { panic!("{requests:?}") };
        let body: serde_json::Value = serde_json::from_slice(&login.body).unwrap();
        let expected =
            serde_json::json!({"AuthMethod": "ci", "BearerToken": "jwt", "Meta": {"a": "b"}});
        assert_eq!((body, token(login)), (expected, ""));
        assert!(!between.is_empty() && between.iter().all(|it| token(it) == "new"), "{command}");
        assert_eq!((&*logout.line, token(logout)), ("POST /v1/acl/logout", "new"));
    }
}

#[test]
fn monitor_waits_for_the_next_token_and_repeats_no_line() {
    let (_dir, path) = file_with("old");
    let (flag, count) = (format!("-token-file={path}"), AtomicUsize::new(0));
    let mock = MockAgent::tcp(move |_| match count.fetch_add(1, Ordering::SeqCst) {
        0 => MockResponse::ok("one\ntwo\ntwo\n"),
        1 => MockResponse::status(403, "ACL not found"),
        2 => MockResponse::ok("two\ntwo\ntwo\nthree\n"),
        _ => MockResponse::status(500, "stopping"),
    });
    let arguments = ["monitor", &flag, "-http-addr", &mock.address];
    let printed = crate::testing::consul(&arguments, b"", &[]);
    assert_eq!((printed.status, &*printed.stdout), (1, "one\ntwo\ntwo\ntwo\nthree\n"));
    assert!(printed.stderr.contains("waiting for a new token"), "{}", printed.stderr);
}

#[test]
fn a_token_in_place_of_a_file_name_is_not_printed() {
    let secret = "6f1c20aa-9d0b-4c57-b1e2-3a7f0c5d8e41";
    let mock = MockAgent::tcp(|_| MockResponse::ok("[]"));
    for (command, flags) in [
        ("members", "-token-file="),
        ("monitor", "-token-file="),
        ("monitor", "-login-auth-method=ci -login-bearer-token-file="),
        ("login", "-method=ci -token-sink-file=sink -bearer-token-file="),
        ("snapshot agent", "-token-file="),
        ("acl bootstrap", ""),
    ] {
        let (status, error) = mock.run(command, &format!("{flags}{secret}"));
        assert!(status == 1 && error.contains("looks like a secret"), "{command}: {error}");
        assert!(!error.contains(secret), "{command}: {error}");
    }
    let flag = format!("-join-token-file={}{secret}", authority::join_token::PREFIX);
    let printed = crate::testing::consul(&["agent", "-data-dir=/dev/null/x", &flag], b"", &[]);
    let error = printed.error();
    assert!(error.contains("instead of the name of a file") && !error.contains(secret), "{error}");
}
