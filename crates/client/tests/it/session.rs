//! Sessions that are renewed, and those that can't be.

use std::time::Duration;

use client::{NewSession, Session, SessionBehavior, SessionEnd, WriteOptions};
use serde_json::json;
use tokio::time::{Instant, timeout};

use crate::servers::{DEADLINE, Fault, Servers};

/// A short TTL for tests that wait for the end of the session.
const SHORT: Duration = Duration::from_millis(300);

async fn open(servers: &Servers, ttl: Option<Duration>) -> Session {
    let new_session = NewSession { name: "test".to_owned(), ttl, ..NewSession::default() };
    let opened =
        Session::open(&servers.direct_client(), &new_session, &WriteOptions::default()).await;
    opened.unwrap()
}

async fn end(session: &Session) -> SessionEnd {
    let end = timeout(DEADLINE, session.ended()).await.unwrap();
    assert!(!session.is_alive());
    end
}

#[tokio::test]
async fn requests_for_sessions() {
    let servers = Servers::start();
    let client = servers.client();
    let options = WriteOptions::default();
    let cases = [
        (NewSession::default(), json!({"Behavior": "release"})),
        (
            NewSession {
                name: "Consul API Lock".to_owned(),
                node: "n".to_owned(),
                checks: Some(Vec::new()),
                lock_delay: Some(Duration::ZERO),
                behavior: SessionBehavior::Delete,
                ttl: Some(Duration::from_secs(15)),
            },
            json!({
                "Name": "Consul API Lock", "Node": "n", "Checks": [], "LockDelay": "0ms", "Behavior": "delete",
                "TTL": "15s",
            }),
        ),
        (
            NewSession {
                checks: Some(vec!["web".to_owned()]),
                // A delay is rounded up, because 0 means none.
                lock_delay: Some(Duration::from_nanos(1)),
                ..NewSession::default()
            },
            json!({"Checks": ["web"], "LockDelay": "1ms", "Behavior": "release"}),
        ),
    ];
    for (new_session, expected) in cases {
        let id = client.session_create(&new_session, &options).await.unwrap();
        assert_eq!(servers.session(&id), expected);
    }
    let renewed = client.session_renew("session-1", &options).await.unwrap();
    assert_eq!(renewed.unwrap().ttl, "15s");
    let renewed = client.session_renew("a/b", &options).await.unwrap();
    assert_eq!(renewed, None);
    assert_eq!(servers.requests().last().unwrap(), "PUT /v1/session/renew/a%2Fb");
}

#[tokio::test(start_paused = true)]
async fn a_session_is_renewed_until_it_is_closed() {
    let servers = Servers::start();
    let session = open(&servers, Some(Duration::from_millis(200))).await;
    servers.wait_for_requests("PUT /v1/session/renew/session-1", 3).await;
    session.close().await.unwrap();
    assert_eq!(servers.sessions(), [""; 0]);
    let requests = servers.requests();
    assert_eq!(requests.last().unwrap(), "PUT /v1/session/destroy/session-1");

    // A session without a TTL needs no renewal and doesn't expire.
    let session = open(&servers, None).await;
    assert!(session.is_alive());
    timeout(Duration::from_millis(20), session.ended()).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_session_survives_temporary_failures() {
    let servers = Servers::start();
    servers.fail("PUT /v1/session/renew", 3, Fault::Status(500));
    servers.fail("PUT /v1/session/renew", 1, Fault::LostAnswer);
    let session = open(&servers, Some(Duration::from_secs(4))).await;
    servers.wait_for_requests("PUT /v1/session/renew", 6).await;
    assert!(session.is_alive());
}

#[tokio::test(start_paused = true)]
async fn a_session_that_is_gone_has_ended() {
    let servers = Servers::start();
    let session = open(&servers, Some(SHORT)).await;
    servers.invalidate(session.id());
    assert_eq!(end(&session).await, SessionEnd::Gone);
}

#[tokio::test(start_paused = true)]
async fn a_session_that_cannot_be_renewed_has_ended_before_its_time() {
    for fault in [Fault::Status(500), Fault::Silence, Fault::LostAnswer] {
        let servers = Servers::start();
        servers.fail("PUT /v1/session/renew", usize::MAX, fault);
        let opened = Instant::now();
        let session = open(&servers, Some(SHORT)).await;
        assert_eq!(end(&session).await, SessionEnd::Expired, "{fault:?}");
        assert!((SHORT * 9 / 10..SHORT).contains(&opened.elapsed()), "{fault:?}");
        // There was more than one attempt, even if one got no response.
        let tries = servers.requests().len() - 1;
        assert!(tries >= 2, "{fault:?}: {tries}");
        servers.heal();
        assert!(!session.is_alive());
    }
}

#[tokio::test]
async fn a_suspended_process_finds_its_session_expired() {
    let servers = Servers::start();
    let session = open(&servers, Some(SHORT)).await;
    // This blocks the runtime: no timer and no renewal runs.
    let start = std::time::Instant::now();
    while start.elapsed() < SHORT {
        std::thread::park_timeout(SHORT);
    }
    assert!(!session.is_alive());
    // The servers still have it and would renew it; that makes no difference.
    assert_eq!(servers.sessions(), [session.id()]);
    assert_eq!(end(&session).await, SessionEnd::Expired);
}
