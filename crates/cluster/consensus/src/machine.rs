//! Interface to the replicated state machine.

use std::any::Any;
use std::io;

use bytes::Bytes;
use futures::future::BoxFuture;

/// A committed entry: a majority holds it, and it will never change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Its index in the log.
    pub index: u64,
    /// The term of the leader that wrote it.
    pub term: u64,
    /// Its content.
    pub payload: Payload,
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// A no-op, which a new leader writes to commit the entries of earlier terms.
    Blank,
    /// A proposed command.
    Command(Bytes),
    /// A membership change. The state machine only has to count it as applied.
    Membership,
}

/// Response of the state machine to one entry. The proposer knows its type and downcasts it.
pub type ApplyResponse = Box<dyn Any + Send + Sync>;

/// The pending responses to a batch of entries.
pub type ApplyFuture<'a> = BoxFuture<'a, Result<Vec<ApplyResponse>, MachineError>>;

/// Fatal error of a state machine. The server stops, since skipping an entry would make it differ from its peers forever.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{reason}")]
pub struct MachineError {
    /// What failed, for the server's log.
    pub reason: String,
}

impl MachineError {
    /// Creates an error with this reason.
    pub fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into() }
    }
}

/// The replicated state machine. Called from one task, never concurrently.
pub trait StateMachine: Send + 'static {
    /// Applies committed entries in order, and returns one response for each. Every entry is applied exactly once to a
    /// state.
    ///
    /// The resulting state must depend on the entries alone.
    /// Heartbeats and replication continue while the future is pending. An `Err` stops the server.
    fn apply(&mut self, batch: Vec<Committed>) -> ApplyFuture<'_>;

    /// Returns an immutable view of the current state for a checkpoint, in constant time.
    ///
    /// `None` declines the checkpoint: none is written and no log is dropped until a later call returns a view.
    fn view(&mut self) -> Option<Box<dyn StateView>>;

    /// Estimates the bytes that were replaced since the last view, but that a checkpoint would still have.
    ///
    /// Such a checkpoint frees that much less space, so it is due that much later.
    fn retained_bytes(&self) -> u64 {
        0
    }

    /// Replaces the state by a checkpoint that [`StateView::write_to`] wrote, on this or another server.
    ///
    /// The bytes have passed their checksums. An `Err` stops the server.
    fn install(&mut self, source: &mut dyn io::Read) -> Result<(), MachineError>;
}

/// Immutable view of the state at one entry.
pub trait StateView: Send {
    /// Waits for whatever must be durable before a checkpoint replaces the entries up to this view.
    fn prepare(&self) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Writes the state. Runs concurrently with `apply`, on another thread if the disk is a real one.
    fn write_to(self: Box<Self>, out: &mut dyn io::Write) -> io::Result<()>;
}
