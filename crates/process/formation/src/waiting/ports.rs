//! The thread that serves the ports of a waiting server. It frees them before the agent binds them again.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result};
use config::Settings;
use http_server::{Listener, Service, UnixSocketOptions};
use runtime::notify::Notifier;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

use crate::meeting::{ANSWER_TIMEOUT, Meetings};

/// The most meetings at a time, and the length of the queue behind them. All agents of a datacenter may call at once.
const MEETINGS_MAX: usize = 256;
const BACKLOG: i32 = 4096;

/// How long to wait after `accept` has failed.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The open ports, and the runtime of the rounds.
pub(super) struct Ports {
    handle: Handle,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<thread::JoinHandle<()>>,
}

impl Ports {
    /// Binds the server port and plain HTTP.
    pub(super) fn open(
        settings: &Settings,
        meetings: Arc<Meetings>,
        service: impl Service,
    ) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let entered = handle.enter();
        let address = SocketAddr::new(settings.network.bind_addr, settings.network.ports.server);
        let families = settings.network.families(address);
        let server_port = platform::sockets::tcp(address, families, BACKLOG, |_| Ok(()))
            .and_then(TcpListener::from_std)
            .with_context(|| format!("listening for RPC on {address}"))?;
        let http = bind_http(settings)?;
        drop(entered);

        let (stop, stopped) = oneshot::channel();
        let serve = move || {
            runtime.block_on(async {
                let server = http_server::Server::new(service, http_server::Config::default());
                let stopped = async {
                    let _ = stopped.await;
                };
                let notifier = Notifier::from_environment();
                tokio::select! {
                    _ = Box::pin(server.serve(http, stopped)) => {}
                    never = notifier.starting(meet(server_port, meetings)) => match never {},
                }
            });
            runtime.shutdown_background();
        };
        let thread = thread::Builder::new().name("waiting".to_owned()).spawn(serve)?;
        Ok(Self { handle, stop: Some(stop), thread: Some(thread) })
    }

    /// Runs a future on the calling thread, with the timers and the sockets of that runtime.
    pub(super) fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        self.handle.block_on(Box::pin(work))
    }

    /// Runs a future beside the calling thread.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        self.handle.spawn(Box::pin(work))
    }
}

impl Drop for Ports {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Binds plain HTTP as a member will have it: only for this machine.
fn bind_http(settings: &Settings) -> Result<Vec<Listener>> {
    let network = &settings.network;
    let sockets = &network.unix_sockets;
    let options =
        UnixSocketOptions { user: sockets.user, group: sockets.group, mode: sockets.mode };
    let mut addresses = Vec::new();
    let mut listeners = Vec::new();
    for listener in &network.http {
        let bound = match listener {
            config::Listener::Tcp(address) => {
                let mut address = *address;
                if !address.ip().is_loopback() {
                    address.set_ip(Ipv4Addr::LOCALHOST.into());
                }
                if addresses.contains(&address) {
                    continue;
                }
                addresses.push(address);
                Listener::bind(address, network.families(address), None)
                    .with_context(|| format!("listening for HTTP on {address}"))
            }
            config::Listener::Unix(path) => Listener::unix(path, &options)
                .with_context(|| format!("listening for HTTP on {}", path.display())),
        };
        listeners.push(bound?);
    }
    Ok(listeners)
}

/// Serves meetings, and closes all other connections.
async fn meet(port: TcpListener, meetings: Arc<Meetings>) -> ! {
    let mut running = JoinSet::new();
    loop {
        while running.try_join_next().is_some() {}
        if running.len() >= MEETINGS_MAX {
            running.join_next().await;
        }
        let Ok((mut stream, _)) = port.accept().await else {
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let meetings = Arc::clone(&meetings);
        running.spawn(async move {
            if let Ok(Ok(rpc::MEETING)) = timeout(ANSWER_TIMEOUT, stream.read_u8()).await {
                let _ = stream.set_nodelay(true);
                meetings.serve(stream).await;
            }
        });
    }
}
