use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::{fs, io};

use client::{Body, Config, Error, Pieces, Request, Response, Transport};
use futures::future::{BoxFuture, join_all, ready};
use locks::Mutex;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::*;

/// An agent that accepts some tokens, and exchanges the bearer token `jwt` for a new one, which expires in ten minutes.
#[derive(Debug, Clone, Default)]
struct FakeAgent(Arc<Mutex<AgentState>>);

#[derive(Debug, Default)]
struct AgentState {
    valid: BTreeSet<String>,
    attempts: usize,
    logins: usize,
}

impl FakeAgent {
    fn accept_only(&self, tokens: &[&str]) {
        self.0.lock().valid = tokens.iter().map(|&token| token.to_owned()).collect();
    }

    fn client(&self, token: &str, origin: &Origin) -> Client {
        let config = Config { token: token.to_owned(), ..Config::default() };
        origin.attach(Client::with_transport(self.clone(), config).unwrap())
    }

    fn respond(&self, request: &Request) -> (u16, String) {
        let token =
            request.headers().get("x-consul-token").map_or("", |value| value.to_str().unwrap());
        let mut state = self.0.lock();
        match (request.uri().path(), request.body()) {
            ("/v1/acl/login", Body::Whole(body)) => {
                state.attempts += 1;
                if serde_json::from_slice::<Value>(body).unwrap()["BearerToken"] != "jwt" {
                    return (500, "the JWT has expired".to_owned());
                }
                state.logins += 1;
                let secret = format!("login-{}", state.logins);
                state.valid.insert(secret.clone());
                let token = json!({
                    "SecretID": secret,
                    "CreateTime": "2001-01-01T01:00:00+01:00",
                    "ExpirationTime": "2001-01-01T00:10:00Z",
                });
                (200, token.to_string())
            }
            _ if !state.valid.contains(token) => (403, "ACL not found".to_owned()),
            ("/v1/acl/logout", _) => (200, state.valid.remove(token).to_string()),
            ("/forbidden", _) => (403, "Permission denied".to_owned()),
            _ => (200, token.to_owned()),
        }
    }
}

impl Transport for FakeAgent {
    fn send(&self, request: Request) -> BoxFuture<'_, io::Result<Response>> {
        let (status, text) = self.respond(&request);
        let body = Pieces::new(futures::stream::iter([Ok(text.into())]));
        Box::pin(ready(Ok(http::Response::builder().status(status).body(body).unwrap())))
    }
}

/// Returns the token with which a request succeeds, or its error.
async fn used(client: &Client) -> String {
    match client.document("/echo", &[]).await {
        Ok(token) => String::from_utf8(token.to_vec()).unwrap(),
        Err(error) => error.to_string(),
    }
}

fn file_with(text: &str) -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("token").display().to_string();
    fs::write(&path, text).unwrap();
    (dir, path)
}

fn login(path: &str) -> Origin {
    Origin::Login(Login {
        method: "ci".to_owned(),
        bearer: Bearer::of_file(path).unwrap(),
        meta: BTreeMap::new(),
        datacenter: String::new(),
    })
}

#[tokio::test(start_paused = true)]
async fn a_replaced_file_is_used_within_a_second_and_at_once_after_a_denial() {
    let (agent, (_dir, path)) = (FakeAgent::default(), file_with("a"));
    let client = agent.client("a", &Origin::of_file(&path));
    agent.accept_only(&["a", "b"]);
    assert_eq!(used(&client).await, "a");
    fs::write(&path, "b\n").unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(used(&client).await, "b");
    fs::write(&path, "c").unwrap();
    agent.accept_only(&["c"]);
    assert_eq!(used(&client).await, "c");
    assert_eq!(client.token_changes(), 2);
    agent.accept_only(&[]);
    assert_eq!(used(&client).await, "Unexpected response code: 403 (ACL not found)");
}

#[tokio::test(start_paused = true)]
async fn a_broken_file_leaves_the_last_token_in_use() {
    let (agent, (_dir, path)) = (FakeAgent::default(), file_with("a"));
    let client = agent.client("a", &Origin::of_file(&path));
    agent.accept_only(&["a"]);
    for content in ["", "two\nlines", "\0", "typo", "another typo"] {
        fs::write(&path, content).unwrap();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(used(&client).await, "a", "{content:?}");
    }
    assert_eq!(client.token_changes(), 0);
    fs::remove_file(&path).unwrap();
    agent.accept_only(&[]);
    assert_eq!(used(&client).await, format!("token file {path}: no such file or directory"));
}

#[test]
fn only_regular_files_are_read_again() {
    assert_eq!(Origin::of_file("/dev/null"), Origin::Fixed);
    assert_eq!(Origin::of_file(""), Origin::Fixed);
}

#[tokio::test(start_paused = true)]
async fn a_login_is_repeated_before_the_expiry_and_after_a_deletion() {
    let (agent, (_dir, path)) = (FakeAgent::default(), file_with("jwt"));
    let client = agent.client("", &login(&path));
    assert_eq!(join_all((0..5).map(|_| used(&client))).await, ["login-1"; 5]);
    sleep(Duration::from_secs(300)).await;
    // No request waits for a login while it has a valid token.
    assert_eq!(used(&client).await, "login-1");
    sleep(Duration::from_secs(5)).await;
    assert_eq!(used(&client).await, "login-2");
    agent.accept_only(&[]);
    assert_eq!(join_all((0..5).map(|_| used(&client))).await, ["login-3"; 5]);
    client.close_token_source().await.unwrap();
    assert!(agent.0.lock().valid.is_empty());
}

#[tokio::test(start_paused = true)]
async fn failed_logins_are_spaced_and_read_the_bearer_token_again() {
    let (agent, (_dir, path)) = (FakeAgent::default(), file_with("old"));
    let client = agent.client("", &login(&path));
    for _ in 0..10 {
        let expected = "login with auth method \"ci\": the JWT has expired";
        assert_eq!(used(&client).await, expected);
    }
    assert_eq!(agent.0.lock().attempts, 1);
    fs::write(&path, "jwt").unwrap();
    sleep(Duration::from_secs(2)).await;
    assert_eq!(used(&client).await, "login-1");
}

#[tokio::test(start_paused = true)]
async fn a_missing_permission_causes_a_login_a_minute_and_leaves_no_tokens_behind() {
    let (agent, (_dir, path)) = (FakeAgent::default(), file_with("jwt"));
    let client = agent.client("", &login(&path));
    for _ in 0..150 {
        let error = client.document("/forbidden", &[]).await.unwrap_err();
        std::assert_matches!(
            &error,
            Error::Unexpected { code: 403, body } if body == "Permission denied"
        );
        sleep(Duration::from_secs(1)).await;
    }
    let state = agent.0.lock();
    assert_eq!((state.logins, state.valid.len()), (3, 1));
}
