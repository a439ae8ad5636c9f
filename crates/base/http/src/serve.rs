//! The HTTP server: it accepts connections, limits their number, and shuts them down.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt as _;
use locks::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;
use tokio::task::{JoinError, JoinSet, yield_now};
use tokio::time::{Instant, Sleep, sleep, timeout};

use crate::LOG_TARGET;
use crate::admission::{self, Admission, Class};
use crate::client_limit::{self, ClientCounts, ClientPermit};
use crate::config::Config;
use crate::connection;
use crate::listener::{Accepted, Acceptor, Listener};
use crate::stream_limit::StreamBudget;
use crate::wake_up::WakeUps;
use crate::{Service, StatusCode};

/// Delay after an error of `accept`. The usual cause is a lack of file descriptors, so an immediate
/// retry would fail as well.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The number of connections that are accepted before other tasks run. tokio's own budget of 128 takes milliseconds.
const ACCEPT_BATCH: usize = 32;

/// Minimum time between warnings about the limit. A full server reaches it again with every connection that ends.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// An HTTP server for a [`Service`].
#[derive(Debug)]
pub struct Server<S> {
    pub(crate) service: S,
    pub(crate) config: Config,
    admission: Admission,
    clients: Arc<ClientCounts>,
    pub(crate) streams: Arc<StreamBudget>,
    pub(crate) wake_ups: WakeUps,
    /// The time of the last warning about the limit.
    warned_at: Mutex<Option<Instant>>,
}

impl<S: Service> Server<S> {
    /// Creates a server. Its limits apply to all threads together.
    pub fn new(service: S, config: Config) -> Arc<Self> {
        Arc::new(Self {
            service,
            config,
            admission: Admission::default(),
            clients: Arc::default(),
            streams: Arc::default(),
            wake_ups: WakeUps::default(),
            warned_at: Mutex::default(),
        })
    }

    /// The number of open connections.
    pub fn connections(&self) -> usize {
        self.admission.total()
    }

    /// Serves connections until `shutdown` is ready. Then it stops accepting, closes idle connections
    /// and long polls, waits up to [`Config::shutdown_timeout`] for other responses, and returns.
    ///
    /// To serve from several threads, call this once on each of them with clones of the listeners.
    pub async fn serve(
        self: &Arc<Self>,
        listeners: Vec<Listener>,
        shutdown: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let mut acceptors = Acceptors::open(&listeners)?;
        let signal = Arc::new(Shutdown::default());
        let mut connections = JoinSet::new();
        let mut shutdown = pin!(shutdown);
        let mut batch = 0;
        loop {
            tokio::select! {
                biased;
                () = &mut shutdown => break,
                Some(ended) = connections.join_next() => log_panic(ended),
                accepted = poll_fn(|cx| acceptors.poll_accept(cx)) => {
                    self.spawn_connection(accepted, &signal, &mut connections);
                    batch += 1;
                }
            }
            if batch == ACCEPT_BATCH {
                batch = 0;
                acceptors.rotate();
                yield_now().await;
            }
        }
        drop(acceptors);
        drop(listeners);
        signal.close();
        let ended = timeout(self.config.shutdown_timeout, join_all(&mut connections)).await;
        if ended.is_err() {
            tracing::warn!(target: LOG_TARGET, "shutdown timeout: aborting {} running requests", connections.len());
            connections.abort_all();
            join_all(&mut connections).await;
        }
        Ok(())
    }

    /// Serves a connection over an existing stream until it is closed. It counts as an open
    /// connection, but isn't rejected for their limit.
    pub async fn serve_stream<T>(self: &Arc<Self>, stream: T, peer: Option<SocketAddr>)
    where
        T: AsyncRead + AsyncWrite + Unpin,
    {
        connection::run(self.connection_guard(), Arc::default(), stream, peer, |_| {}, false).await;
    }

    pub(crate) fn connection_guard(self: &Arc<Self>) -> ConnectionGuard<S> {
        self.admission.acquire(Class::Regular);
        ConnectionGuard { server: Arc::clone(self), class: Class::Regular }
    }

    fn warn_of_limit(&self) {
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!(target: LOG_TARGET,
                "{} HTTP connections are open, rejecting blocking queries on further ones: \
                 raise http_config.max_connections or the limit of open files",
                self.connections()
            );
        }
    }

    fn spawn_connection(
        self: &Arc<Self>,
        accepted: Accepted,
        signal: &Arc<Shutdown>,
        into: &mut JoinSet<()>,
    ) {
        let class = self.admission.admit(&accepted, &self.config);
        if class != Some(Class::Regular) {
            self.warn_of_limit();
        }
        let Some(class) = class else { return admission::reject_at_once(accepted) };
        let guard = ConnectionGuard { server: Arc::clone(self), class };
        let mut permit = None;
        if let Accepted::Tcp(_, peer) | Accepted::Tls(_, peer, _) = &accepted
            && let Some(limit) = self.config.limit_of(peer.ip())
        {
            permit = self.clients.acquire(peer.ip(), limit);
            if permit.is_none() {
                return admission::close_with(
                    accepted,
                    StatusCode::TOO_MANY_REQUESTS,
                    client_limit::REASON,
                );
            }
        }
        let signal = Arc::clone(signal);
        match accepted {
            Accepted::Tcp(stream, peer) => {
                spawn(
                    into,
                    permit,
                    connection::run(
                        guard,
                        signal,
                        stream,
                        Some(peer),
                        connection::reset_tcp,
                        false,
                    ),
                );
            }
            Accepted::Tls(stream, peer, incoming) => {
                spawn(into, permit, connection::run_tls(guard, signal, stream, peer, incoming));
            }
            Accepted::Unix(stream) => {
                spawn(into, permit, connection::run(guard, signal, stream, None, |_| {}, false));
            }
        }
    }
}

/// The label of connections in the profile. Unlike a string, it takes no room in their tasks.
pub(crate) struct Http;

impl std::fmt::Display for Http {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("http")
    }
}

/// Spawns a connection. Only one with a permit needs memory for it.
fn spawn(
    into: &mut JoinSet<()>,
    permit: Option<ClientPermit>,
    connection: impl Future<Output = ()> + Send + 'static,
) {
    let connection = scheduler::profile::label(Http, connection);
    match permit {
        None => into.spawn(connection),
        Some(permit) => into.spawn(connection.map(move |()| drop(permit))),
    };
}

pub(crate) async fn join_all(connections: &mut JoinSet<()>) {
    while let Some(ended) = connections.join_next().await {
        log_panic(ended);
    }
}

pub(crate) fn log_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        tracing::error!(target: LOG_TARGET, "a request handler panicked: {error}");
    }
}

/// Counts a connection as open until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionGuard<S> {
    server: Arc<Server<S>>,
    pub(crate) class: Class,
}

impl<S> ConnectionGuard<S> {
    /// The server, for the tasks of streams.
    pub(crate) fn shared(&self) -> Arc<Server<S>> {
        Arc::clone(&self.server)
    }
}

impl<S> std::ops::Deref for ConnectionGuard<S> {
    type Target = Server<S>;

    fn deref(&self) -> &Server<S> {
        &self.server
    }
}

impl<S> Drop for ConnectionGuard<S> {
    fn drop(&mut self) {
        self.server.admission.release(self.class);
    }
}

/// The shutdown signal for the connections of a thread.
#[derive(Debug, Default)]
pub(crate) struct Shutdown {
    begun: AtomicBool,
    /// Wakes every connection. Each one registers once, because the waker of a task doesn't change.
    pub(crate) notify: Arc<Notify>,
}

impl Shutdown {
    pub(crate) fn is_begun(&self) -> bool {
        self.begun.load(Ordering::Relaxed)
    }

    /// Waits for the signal.
    pub(crate) async fn begun(&self) {
        let mut notified = pin!(self.notify.notified());
        // Registers before checking the flag, so that no signal is missed in between.
        let registered = poll_fn(|cx| Poll::Ready(notified.as_mut().poll(cx).is_ready())).await;
        if !registered && !self.is_begun() {
            notified.await;
        }
    }

    fn close(&self) {
        self.begun.store(true, Ordering::Relaxed);
        self.notify.notify_waiters();
    }
}

/// The listeners of a thread.
struct Acceptors {
    acceptors: Vec<Acceptor>,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Acceptors {
    fn open(listeners: &[Listener]) -> io::Result<Self> {
        let acceptors = listeners.iter().map(Listener::acceptor).collect::<io::Result<_>>()?;
        Ok(Self { acceptors, pause: None })
    }

    /// Gives the next listener precedence, so that a burst on one doesn't starve the others. There must be a listener.
    fn rotate(&mut self) {
        self.acceptors.rotate_left(1);
    }

    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<Accepted> {
        loop {
            if let Some(pause) = &mut self.pause {
                std::task::ready!(pause.as_mut().poll(cx));
                self.pause = None;
            }
            for acceptor in &self.acceptors {
                match acceptor.poll_accept(cx) {
                    Poll::Ready(Ok(accepted)) => return Poll::Ready(accepted),
                    // The client disconnected before it was accepted.
                    Poll::Ready(Err(error)) if is_client_error(&error) => {
                        cx.waker().wake_by_ref();
                    }
                    Poll::Ready(Err(error)) => {
                        tracing::warn!(target: LOG_TARGET, "failed to accept HTTP connections: {error}");
                        self.pause = Some(Box::pin(sleep(ACCEPT_RETRY_DELAY)));
                    }
                    Poll::Pending => {}
                }
            }
            if self.pause.is_none() {
                return Poll::Pending;
            }
        }
    }
}

fn is_client_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
            | io::ErrorKind::Interrupted
    )
}
