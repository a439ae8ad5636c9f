//! Tests of the requests that are held during a large wake-up.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http_server::{Config, Request, Server, Service, ServiceResponse};
use locks::watch;
use tokio::io::DuplexStream;
use tokio::time::{Instant, sleep};

use crate::{Client, get, text};

const MILLISECOND: Duration = Duration::from_millis(1);

/// The watchers of a large wake-up, and those of them that are never held.
const MANY: usize = 200;
const UNHELD: usize = 64;

/// Responds with a version. With a query, it first waits for a higher version than that.
struct Versions {
    current: watch::Receiver<u64>,
    calls: Arc<AtomicUsize>,
}

impl Service for Versions {
    fn is_blocking(&self, request: &Request) -> bool {
        request.query().is_some()
    }

    fn call(&self, request: Request) -> ServiceResponse {
        self.calls.fetch_add(1, Ordering::Relaxed);
        let known = request.query().map(|query| str::from_utf8(query).unwrap());
        let known = known.map(|version| version.parse::<u64>().unwrap());
        let mut current = self.current.clone();
        ServiceResponse::long_poll(async move {
            current.wait_for(|version| Some(*version) > known).await.unwrap();
            let version = *current.borrow();
            text(version.to_string())
        })
    }
}

/// A server and its watchers.
struct Crowd {
    server: Arc<Server<Versions>>,
    version: watch::Sender<u64>,
    calls: Arc<AtomicUsize>,
    clients: Vec<Client<DuplexStream>>,
}

impl Crowd {
    /// Returns watchers of `/key` that have just got version 1.
    async fn woken(count: usize) -> Self {
        let (version, current) = watch::channel(0);
        let calls = Arc::<AtomicUsize>::default();
        let service = Versions { current, calls: Arc::clone(&calls) };
        let server = Server::new(service, Config::default());
        let mut crowd = Self { server, version, calls, clients: Vec::new() };
        for _ in 0..count {
            crowd.connect();
        }
        crowd.ask(0..count, "/key?0").await;
        crowd.change_to(1).await;
        crowd.calls.store(0, Ordering::Relaxed);
        crowd
    }

    fn connect(&mut self) {
        let (ours, theirs) = tokio::io::duplex(4 << 10);
        let server = Arc::clone(&self.server);
        tokio::spawn(async move { server.serve_stream(theirs, None).await });
        self.clients.push(Client { stream: ours, input: Vec::new() });
    }

    /// Sends a request from these clients, and lets the server do what it does at once.
    async fn ask(&mut self, clients: Range<usize>, target: &str) {
        for client in &mut self.clients[clients] {
            client.send(get(target)).await;
        }
        sleep(MILLISECOND).await;
    }

    /// Changes the version, and asserts that all clients get it without a delay.
    async fn change_to(&mut self, version: u64) {
        let began = Instant::now();
        self.version.send_modify(|current| *current = version);
        for client in &mut self.clients {
            assert_eq!(client.response().await, format!("200 OK: {version}"));
        }
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    /// Returns the number of requests that have reached the service since the first change.
    fn calls(&self) -> usize {
        self.calls.load(Ordering::Relaxed)
    }
}

#[tokio::test(start_paused = true)]
async fn watchers_beyond_the_first_ask_again_when_the_wake_up_is_over() {
    for count in [UNHELD, MANY] {
        let mut crowd = Crowd::woken(count).await;
        crowd.ask(0..count, "/key?1").await;
        assert_eq!(crowd.calls(), UNHELD);
        sleep(30 * MILLISECOND).await;
        assert_eq!(crowd.calls(), count);
        crowd.change_to(2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn other_requests_and_other_connections_are_not_held() {
    for target in ["/key", "/other?1"] {
        let mut crowd = Crowd::woken(MANY).await;
        crowd.ask(0..MANY, target).await;
        assert_eq!(crowd.calls(), MANY, "{target}");
    }
    let mut crowd = Crowd::woken(MANY).await;
    crowd.ask(0..MANY, "/key?1").await;
    crowd.connect();
    crowd.ask(MANY..MANY + 1, "/key?1").await;
    assert_eq!(crowd.calls(), UNHELD + 1);
}

#[tokio::test(start_paused = true)]
async fn each_further_change_reaches_the_held_watchers_at_once() {
    let mut crowd = Crowd::woken(MANY).await;
    for known in 1..10 {
        let before = crowd.calls();
        crowd.ask(0..MANY, &format!("/key?{known}")).await;
        assert_eq!(crowd.calls() - before, UNHELD);
        crowd.change_to(known + 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn watchers_that_keep_coming_back_hold_the_others_for_half_a_second() {
    let mut crowd = Crowd::woken(MANY).await;
    let (began, mut asked) = (Instant::now(), MANY / 2);
    crowd.ask(0..asked, "/key?1").await;
    while crowd.calls() <= UNHELD {
        sleep(10 * MILLISECOND).await;
        crowd.ask(asked..asked + 1, "/key?1").await;
        asked += 1;
    }
    assert_eq!(crowd.calls(), asked);
    let held = began.elapsed().as_millis();
    assert!((500..520).contains(&held), "{held} ms");
}
