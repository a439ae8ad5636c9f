//! The interface to the servers: reads, writes, snapshots and operations, wherever the servers are.

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use model::{
    Command, CommandResponse, Error, Operation, OperationResponse, Peers, ReadRequest,
    ReadResponse, TypedRead,
};
use protocol::{
    Leveled as _, Meta, OperateOptions, ReadOptions, RestoreOptions, RestoreSummary, SaveOptions,
    SnapshotHistory, WithMeta, WriteOptions,
};

use crate::ByteStream;

mod first_write;
mod max_stale;

/// A snapshot that is being sent.
#[derive(Debug)]
pub struct SnapshotStream {
    /// Its metadata; the index is that of the snapshot.
    pub meta: Meta,
    /// Its place in history; `None` while history is disabled.
    pub history: Option<SnapshotHistory>,
    /// The archive, as a stream.
    pub archive: ByteStream,
}

/// The implementation behind a [`Cluster`]: servers in this process, remote servers, or a fake in a test.
pub trait Backend: Send + Sync + 'static {
    /// Reads state; blocks as the options say.
    fn read(
        &self,
        request: ReadRequest,
        options: ReadOptions,
    ) -> BoxFuture<'static, Result<WithMeta<ReadResponse>, Error>>;

    /// Applies a command; when it returns, the effect is durable.
    fn write(
        &self,
        command: Command,
        options: WriteOptions,
    ) -> BoxFuture<'static, Result<CommandResponse, Error>>;

    /// Takes a snapshot of the whole state.
    fn save(&self, options: SaveOptions) -> BoxFuture<'static, Result<SnapshotStream, Error>>;

    /// Replaces the state, or a part of it, by a snapshot.
    fn restore(
        &self,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, Error>>;

    /// Runs an operation outside of the replicated state.
    fn operate(
        &self,
        operation: Operation,
        options: OperateOptions,
    ) -> BoxFuture<'static, Result<OperationResponse, Error>>;
}

/// A handle to the servers; all layers above use it.
#[derive(Clone)]
pub struct Cluster(Arc<dyn Backend>);

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cluster")
    }
}

impl Cluster {
    /// Creates a handle to this backend.
    pub fn new(backend: impl Backend) -> Self {
        Self(Arc::new(backend))
    }

    /// Reads state. The index of the result is at least 1, so that a blocking query with it waits.
    ///
    /// # Errors
    /// The servers' errors; see [`Error`].
    pub async fn read<Q: TypedRead>(
        &self,
        request: Q,
        options: ReadOptions,
    ) -> Result<WithMeta<Q::Response>, Error> {
        let WithMeta { response, mut meta } =
            first_write::read(&self.0, request.into(), options).await?;
        meta.index = meta.index.max(first_write::NEVER_WRITTEN);
        match Q::from_response(response) {
            Some(response) => Ok(WithMeta { response, meta }),
            None => Err(Error::Internal("a server sent a response of the wrong type".to_owned())),
        }
    }

    /// Applies a command; when it returns, the effect is durable.
    ///
    /// # Errors
    /// The servers' errors. After [`Error::OutcomeUnknown`] the command may have been applied.
    pub async fn write(
        &self,
        command: Command,
        options: WriteOptions,
    ) -> Result<CommandResponse, Error> {
        let feature = command.feature().map(|feature| feature.name);
        let result = self.0.write(command, options).await;
        result.map_err(|error| match error.kind() {
            // Only for writes: lock holders retry their reads after status 500 alone.
            Error::Busy(cause) => Error::Overloaded { retry_seconds: 1, cause: cause.clone() },
            _ => error.for_feature(feature),
        })
    }

    /// Takes a snapshot of the whole state.
    ///
    /// # Errors
    /// The servers' errors. A failure after the first bytes ends the stream with an error.
    pub async fn save(&self, options: SaveOptions) -> Result<SnapshotStream, Error> {
        self.0.save(options).await
    }

    /// Replaces the state, or a part of it, by a snapshot.
    ///
    /// # Errors
    /// An invalid archive, in which case nothing was changed, or the servers' errors.
    pub async fn restore(
        &self,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> Result<RestoreSummary, Error> {
        self.0.restore(options, archive).await
    }

    /// Runs an operation outside of the replicated state.
    ///
    /// # Errors
    /// The servers' errors.
    pub async fn operate(
        &self,
        operation: Operation,
        options: OperateOptions,
    ) -> Result<OperationResponse, Error> {
        self.0.operate(operation, options).await
    }

    /// Returns the leader and the voters, without a request to the leader.
    ///
    /// # Errors
    /// If no server can be reached.
    pub async fn peers(&self) -> Result<Peers, Error> {
        match self.operate(Operation::Peers, OperateOptions::default()).await? {
            OperationResponse::Peers(peers) => Ok(peers),
            _ => Err(Error::Internal("a server sent a response of the wrong type".to_owned())),
        }
    }
}
