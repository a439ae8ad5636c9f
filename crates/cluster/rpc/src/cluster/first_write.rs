//! Blocking queries for data that was never written.
//!
//! Servers before release 0.4.0 answer them at once, with index 0. The agent waits in their place.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use model::{Error, Index, ReadRequest, ReadResponse};
use tokio::time::Instant;

use crate::{Backend, ReadOptions, WithMeta, pages};

/// The index of such data. No command has it, since a log begins with the entries of an election.
pub(super) const NEVER_WRITTEN: Index = 1;

/// The time between two reads from an older server.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Reads state, and repeats a blocking query for as long as a server doesn't wait for the first write.
pub(super) fn read(
    backend: &Arc<dyn Backend>,
    request: ReadRequest,
    options: ReadOptions,
) -> BoxFuture<'static, Result<WithMeta<ReadResponse>, Error>> {
    if is_paged(&**backend, &request, &options) {
        let backend = Arc::clone(backend);
        return Box::pin(async move { pages::read_whole(&backend, request, options).await });
    }
    if options.index != NEVER_WRITTEN {
        return backend.read(request, options);
    }
    let backend = Arc::clone(backend);
    Box::pin(async move {
        let (started, mut wait) = (Instant::now(), options.wait);
        let time_left = || options.wait.saturating_sub(started.elapsed());
        loop {
            let attempt = ReadOptions { wait, ..options.clone() };
            let result = backend.read(request.clone(), attempt).await?;
            if result.meta.index != 0 || time_left().is_zero() {
                return Ok(result);
            }
            tokio::time::sleep(time_left().min(POLL_INTERVAL)).await;
            wait = time_left();
        }
    })
}

/// Returns whether a list would come in pages. Servers of other datacenters may be older, and so may not wait.
pub(super) fn is_paged(
    backend: &dyn Backend,
    request: &ReadRequest,
    options: &ReadOptions,
) -> bool {
    !matches!(request, ReadRequest::KvGet(_))
        && (options.index != NEVER_WRITTEN || options.datacenter.is_empty())
        && backend.subscribes(options)
}
