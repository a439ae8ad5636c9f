//! The connections to HashiCorp's servers, one to each, opened on demand.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use locks::{Mutex, MutexGuard};
use rpc::{CallError, Dialer, HashicorpProtocol, MaybeTlsStream, ServerAddress};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::connection::{self, Answer, Call, Command, LastReceived};
use crate::connection_error::ConnectionError;
use crate::reader;

/// An address with the datacenter for which TLS has verified it.
type Key = (SocketAddr, String);

fn key(server: &ServerAddress) -> Key {
    (server.address, server.datacenter.clone())
}

pub(crate) struct Pool {
    dialer: Dialer,
    runtime: Handle,
    next_sequence: AtomicU64,
    connections: Mutex<BTreeMap<Key, Slot>>,
    /// `None` after the shutdown.
    tasks: Mutex<Option<JoinSet<()>>>,
}

struct Slot {
    /// Unbounded, since the task takes each command at once, and refuses the calls beyond its limit.
    commands: mpsc::UnboundedSender<Command>,
    last_received: LastReceived,
}

/// Cancels a call whose future is dropped. It doesn't keep the connection open.
struct CancelOnDrop(Option<(mpsc::WeakUnboundedSender<Command>, u64)>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        if let Some((commands, sequence)) = self.0.take()
            && let Some(commands) = commands.upgrade()
        {
            let _ = commands.send(Command::Cancel(sequence));
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl Pool {
    pub(crate) fn new(dialer: Dialer, runtime: Handle) -> Self {
        Self {
            dialer,
            runtime,
            next_sequence: AtomicU64::new(1),
            connections: Mutex::default(),
            tasks: Mutex::new(Some(JoinSet::new())),
        }
    }

    /// Makes a call, without a timeout.
    pub(crate) async fn call(
        &self,
        server: &ServerAddress,
        method: &'static str,
        body: Bytes,
    ) -> Result<Answer, CallError> {
        let sequence = self.next_sequence.fetch_add(1, Ordering::Relaxed);
        let (reply, response) = oneshot::channel();
        let commands = self.commands(server);
        let call = Command::Call(Box::new(Call { sequence, method, body, reply }));
        commands.send(call).map_err(|_| CallError::not_sent("the connection is closed"))?;
        let mut guard = CancelOnDrop(Some((commands.downgrade(), sequence)));
        drop(commands);
        let response = response.await;
        guard.0 = None;
        response.unwrap_or_else(|_| Err(CallError::outcome_unknown("the agent is shutting down")))
    }

    fn commands(&self, server: &ServerAddress) -> mpsc::UnboundedSender<Command> {
        let mut connections = lock(&self.connections);
        if let Some(slot) = connections.get(&key(server)).filter(|it| !it.commands.is_closed()) {
            return slot.commands.clone();
        }
        connections.retain(|_, slot| !slot.commands.is_closed());
        let (commands, mut received) = mpsc::unbounded_channel();
        let last_received = LastReceived::default();
        let slot = Slot { commands: commands.clone(), last_received: last_received.clone() };
        connections.insert(key(server), slot);
        let (dialer, server) = (self.dialer.clone(), server.clone());
        self.spawn(async move {
            let reason = match dial(&dialer, &server, HashicorpProtocol::Yamux).await {
                Ok(stream) => connection::run(stream, &mut received, last_received).await,
                Err(reason) => reason.to_string(),
            };
            tracing::debug!("connection to {} closed: {reason}", server.address);
            connection::refuse(received, &reason);
        });
        commands
    }

    /// Opens a connection for one snapshot.
    pub(crate) async fn dial_snapshot(
        &self,
        server: &ServerAddress,
    ) -> Result<MaybeTlsStream, ConnectionError> {
        dial(&self.dialer, server, HashicorpProtocol::Snapshot).await
    }

    /// Runs a task until the shutdown.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(tasks) = &mut *lock(&self.tasks) {
            while tasks.try_join_next().is_some() {}
            tasks.spawn_on(scheduler::profile::label("rpc", task), &self.runtime);
        }
    }

    pub(crate) fn last_received(&self, server: &ServerAddress) -> Option<Instant> {
        lock(&self.connections).get(&key(server)).and_then(|slot| *lock(&slot.last_received))
    }

    /// Closes the connection if it is established. Its calls fail.
    pub(crate) fn disconnect(&self, server: &ServerAddress) {
        if self.last_received(server).is_some() {
            lock(&self.connections).remove(&key(server));
        }
    }

    pub(crate) async fn shutdown(&self) {
        let tasks = lock(&self.tasks).take();
        if let Some(mut tasks) = tasks {
            tasks.shutdown().await;
        }
    }
}

async fn dial(
    dialer: &Dialer,
    server: &ServerAddress,
    protocol: HashicorpProtocol,
) -> Result<MaybeTlsStream, ConnectionError> {
    let mut stream = Box::pin(dialer.dial(server.address, &server.datacenter))
        .await
        .map_err(ConnectionError::Reported)?;
    reader::write(&mut stream, &[protocol.byte()]).await?;
    Ok(stream)
}
