//! Reads with bounded staleness.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use model::{
    Command, CommandResponse, Error, Operation, OperationResponse, ReadRequest, ReadResponse,
};
use tokio::time::Instant;

use crate::ByteStream;
use crate::{
    Backend, Cluster, Consistency, OperateOptions, ReadOptions, RestoreOptions, RestoreSummary,
    SaveOptions, SnapshotStream, WithMeta, WriteOptions,
};

impl Cluster {
    /// Returns a handle that repeats a stale read on the leader if its server has not heard from one for longer than `limit`.
    #[must_use]
    pub fn with_max_stale(&self, limit: Duration) -> Self {
        Self::new(MaxStale { inner: Arc::clone(&self.0), limit })
    }
}

struct MaxStale {
    inner: Arc<dyn Backend>,
    limit: Duration,
}

type Pending<T> = BoxFuture<'static, Result<T, Error>>;

impl Backend for MaxStale {
    fn read(&self, request: ReadRequest, options: ReadOptions) -> Pending<WithMeta<ReadResponse>> {
        let (inner, limit) = (Arc::clone(&self.inner), self.limit);
        Box::pin(async move {
            let started = Instant::now();
            let first = inner.read(request.clone(), options.clone()).await?;
            if options.consistency != Consistency::Stale || first.meta.last_contact <= limit {
                return Ok(first);
            }
            drop(first);
            let wait = options.wait.saturating_sub(started.elapsed());
            inner
                .read(request, ReadOptions { consistency: Consistency::Default, wait, ..options })
                .await
        })
    }

    fn write(&self, command: Command, options: WriteOptions) -> Pending<CommandResponse> {
        self.inner.write(command, options)
    }

    fn save(&self, options: SaveOptions) -> Pending<SnapshotStream> {
        self.inner.save(options)
    }

    fn restore(&self, options: RestoreOptions, archive: ByteStream) -> Pending<RestoreSummary> {
        self.inner.restore(options, archive)
    }

    fn operate(&self, operation: Operation, options: OperateOptions) -> Pending<OperationResponse> {
        self.inner.operate(operation, options)
    }
}
