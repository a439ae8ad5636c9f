//! Fake servers with keys and sessions, in one process, which fail on request.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use client::{Body, Client, Config, Pieces, Transport};
use fakes::http::{MockServer, Response};
use fakes::kv::{Call, KvStore};
use futures::future::BoxFuture;
use locks::{Mutex, MutexGuard};
use serde_json::Value;
use tokio::sync::Notify;
use tokio::time::{timeout, timeout_at};

/// Far longer than anything here takes.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

/// A fault that is injected into a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The response has this status, and nothing is done.
    Status(u16),
    /// There is no response, and nothing is done.
    Silence,
    /// The request is carried out, and the connection breaks before the response.
    LostAnswer,
}

#[derive(Debug, Default)]
struct State {
    store: KvStore,
    /// The prefix of request lines, the number of requests, and their fault.
    faults: Vec<(String, usize, Fault)>,
    /// The requests whose fault is decided, so that a new fault spares those that a test has seen.
    requests: Vec<String>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    /// Notified of each request and each change.
    news: Notify,
}

/// The running servers.
#[derive(Debug)]
pub(crate) struct Servers {
    server: MockServer,
    shared: Arc<Shared>,
}

impl Servers {
    pub(crate) fn start() -> Self {
        let shared = Arc::<Shared>::default();
        let serving = Arc::clone(&shared);
        let server = MockServer::start_async(move |request| {
            let (serving, request) = (Arc::clone(&serving), request.clone());
            Box::pin(async move {
                match serving.respond(&request.method, &request.target, &request.body).await {
                    Some(Reply { status, index, body }) => {
                        let headers = [("X-Consul-Index", &*index.to_string())];
                        Response::with_headers(status, &headers, body.as_bytes())
                    }
                    None => Response::raw(""),
                }
            })
        });
        Self { server, shared }
    }

    pub(crate) fn client(&self) -> Client {
        let address = self.server.address().to_string().parse().unwrap();
        Client::new(Config { address, ..Config::default() }).unwrap()
    }

    /// Returns a client that needs no socket, for tests on paused time. That time would pass while a socket is waited for.
    pub(crate) fn direct_client(&self) -> Client {
        Client::with_transport(Direct(Arc::clone(&self.shared)), Config::default()).unwrap()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock()
    }

    /// Injects a fault into the next `count` requests whose line begins with `line`.
    pub(crate) fn fail(&self, line: &str, count: usize, fault: Fault) {
        self.state().faults.push((line.to_owned(), count, fault));
    }

    /// Removes all faults.
    pub(crate) fn heal(&self) {
        self.state().faults.clear();
    }

    /// Sets whether a lock-delay is in force for a key.
    pub(crate) fn delay(&self, key: &str, is_delayed: bool) {
        if is_delayed {
            self.state().store.delayed.insert(key.to_owned());
        } else {
            self.state().store.delayed.remove(key);
        }
    }

    /// The lines of all requests so far.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.state().requests.clone()
    }

    /// Waits until `count` requests whose line begins with `line` have arrived.
    pub(crate) async fn wait_for_requests(&self, line: &str, count: usize) {
        let have_arrived = || {
            let requests = self.requests();
            requests.iter().filter(|requests| requests.starts_with(line)).count() >= count
        };
        let waiting = async {
            loop {
                let news = self.shared.news.notified();
                if have_arrived() {
                    return;
                }
                news.await;
            }
        };
        let waited = timeout(DEADLINE, waiting).await;
        assert!(waited.is_ok(), "fewer than {count} requests {line}: {:?}", self.requests());
    }

    /// The ids of all sessions.
    pub(crate) fn sessions(&self) -> Vec<String> {
        self.state().store.sessions.keys().cloned().collect()
    }

    /// The options that a session was created with.
    pub(crate) fn session(&self, id: &str) -> Value {
        self.state().store.sessions[id].options.clone()
    }

    /// Invalidates a session, as a failed check does.
    pub(crate) fn invalidate(&self, id: &str) {
        self.state().store.invalidate(id);
        self.shared.news.notify_waiters();
    }

    /// A key's value, flags and holder.
    pub(crate) fn key(&self, key: &str) -> Option<(String, u64, String)> {
        let pair = self.state().store.keys.get(key)?.clone();
        Some((String::from_utf8(pair.value).unwrap(), pair.flags, pair.session))
    }

    /// Overwrites a key without regard to locks.
    pub(crate) fn set(&self, key: &str, value: &str, flags: u64, session: &str) {
        self.state().store.set(key, value, flags, session);
        self.shared.news.notify_waiters();
    }
}

/// A response of the servers.
struct Reply {
    status: u16,
    index: u64,
    body: String,
}

/// A transport that calls the servers in the caller's task.
#[derive(Debug)]
struct Direct(Arc<Shared>);

impl Transport for Direct {
    fn send(&self, request: client::Request) -> BoxFuture<'_, io::Result<client::Response>> {
        let (head, body) = request.into_parts();
        let Body::Whole(body) = body else { panic!("no request here streams its body") };
        Box::pin(async move {
            let target = head.uri.path_and_query().unwrap().as_str();
            let reply = self.0.respond(head.method.as_str(), target, &body).await;
            let Reply { status, index, body } = reply.ok_or(io::ErrorKind::ConnectionReset)?;
            let body = Pieces::new(futures::stream::iter([Ok(body.into())]));
            let response = http::Response::builder().status(status).header("X-Consul-Index", index);
            Ok(response.body(body).unwrap())
        })
    }
}

impl Shared {
    /// Returns the response to a request; `None` if the connection breaks.
    async fn respond(&self, method: &str, target: &str, body: &[u8]) -> Option<Reply> {
        let call = Call::new(method, target, body);
        match self.fault(&format!("{method} {target}")) {
            Some(Fault::Silence) => std::future::pending().await,
            Some(Fault::Status(status)) => {
                Some(Reply { status, index: 0, body: "injected fault".to_owned() })
            }
            Some(Fault::LostAnswer) => {
                self.try_handle(&call);
                None
            }
            None => loop {
                let news = self.news.notified();
                if let Some(reply) = self.try_handle(&call) {
                    return Some(reply);
                }
                let _ = timeout_at(call.deadline, news).await;
            },
        }
    }

    /// Records a request, and returns its fault.
    fn fault(&self, line: &str) -> Option<Fault> {
        let mut state = self.state.lock();
        state.requests.push(line.to_owned());
        self.news.notify_waiters();
        let (_, count, fault) = state
            .faults
            .iter_mut()
            .find(|(start, count, _)| *count > 0 && line.starts_with(start))?;
        *count -= 1;
        Some(*fault)
    }

    /// Carries out a request, unless it is a blocking query that has to wait.
    fn try_handle(&self, call: &Call<'_>) -> Option<Reply> {
        let store = &mut self.state.lock().store;
        let (status, body) = store.handle(call)?;
        self.news.notify_waiters();
        Some(Reply { status, index: store.index, body })
    }
}
