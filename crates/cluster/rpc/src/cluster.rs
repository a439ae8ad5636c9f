//! The interface to the servers: reads, writes, snapshots and operations, wherever the servers are.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either};
use model::{
    Command, CommandResponse, Error, Operation, OperationResponse, Peers, ReadRequest,
    ReadResponse, Text, TypedOperation, TypedRead, operation,
};
use protocol::{
    Consistency, Meta, OperateOptions, ReadOptions, RestoreOptions, RestoreSummary, SaveOptions,
    SnapshotHistory, WithMeta, WriteOptions,
};
use tokio::time::Instant;

use self::outage::Fallback;
use crate::remote::unexpected_response;
use crate::subscriptions::Subscriptions;
use crate::{ByteStream, pages};

mod lists;
mod near;
mod outage;

pub use lists::{ListBody, ListStream, Listed};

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

    /// Returns whether lists that are read with these options come from other members, which all serve subscriptions and pages.
    fn subscribes(&self, _options: &ReadOptions) -> bool {
        false
    }

    /// Returns whether a server in this process answers reads with these options from its own state.
    fn reads_own_state(&self, _options: &ReadOptions) -> bool {
        false
    }

    /// Returns when bytes last arrived from a server; `None` without a connection.
    fn last_heard(&self) -> Option<Instant> {
        None
    }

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
pub struct Cluster {
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) subscriptions: Arc<Subscriptions>,
    max_stale: Option<Duration>,
    deadline: Option<Instant>,
    fallback: Fallback,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cluster")
    }
}

impl Cluster {
    /// Creates a handle to this backend.
    pub fn new(backend: impl Backend) -> Self {
        let backend: Arc<dyn Backend> = Arc::new(backend);
        let subscriptions = Arc::new(Subscriptions::new(Arc::clone(&backend)));
        Self { backend, subscriptions, max_stale: None, deadline: None, fallback: Fallback::Error }
    }

    /// Returns a handle that repeats a stale read on the leader if its server has not heard from one for longer than `limit`.
    #[must_use]
    pub fn with_max_stale(&self, limit: Duration) -> Self {
        Self { max_stale: Some(limit), ..self.clone() }
    }

    /// Returns a handle whose reads stop waiting for the servers at this time.
    #[must_use]
    pub fn with_deadline(self, deadline: Instant) -> Self {
        Self { deadline: Some(deadline), ..self }
    }

    /// Waits for the servers' response until the handle's deadline.
    async fn in_time<T>(
        &self,
        response: Pin<&mut impl Future<Output = Result<T, Error>>>,
    ) -> Result<T, Error> {
        let Some(deadline) = self.deadline else { return response.await };
        let late = |_| Err(Error::Unavailable("the servers have not responded in time".to_owned()));
        // Boxed, so that the futures of other reads don't grow.
        Box::pin(tokio::time::timeout_at(deadline, response)).await.unwrap_or_else(late)
    }

    /// Tells the subscriptions of an error, or the copies of a success, with the token and the datacenter of the request.
    fn note_outcome(&self, caller: Option<(Text, Text)>, error: Option<&Error>) {
        let Some((token, datacenter)) = caller else { return };
        match error {
            Some(error) => self.subscriptions.note_error(&token, &datacenter, error),
            None => self.note_served(&token, &datacenter),
        }
    }

    fn note_served(&self, token: &Text, datacenter: &Text) {
        if let Some(copies) = self.copies() {
            copies.note_served(token, datacenter);
        }
    }

    /// Returns whether a read or a write has failed since the last call because its token doesn't exist.
    pub fn take_token_refusal(&self) -> bool {
        self.subscriptions.has_refused_token.swap(false, std::sync::atomic::Ordering::Relaxed)
    }

    /// Calls `listener` whenever a request of any clone shows that its token doesn't exist, before that request returns.
    ///
    /// It gets the token, and the datacenter that the request has named. Only the first listener counts.
    pub fn on_unknown_token(&self, listener: impl Fn(&Text, &Text) + Send + Sync + 'static) {
        self.subscriptions.token_listener.get_or_init(|| Box::new(listener));
    }

    fn is_too_stale(&self, consistency: Consistency, meta: &Meta) -> bool {
        consistency == Consistency::Stale && self.max_stale.is_some_and(|it| meta.last_contact > it)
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
        typed::<Q>(self.read_any(request.into(), options).await?)
    }

    fn read_any(
        &self,
        request: ReadRequest,
        options: ReadOptions,
    ) -> impl Future<Output = Result<WithMeta<ReadResponse>, Error>> {
        if matches!(self.fallback, Fallback::Error) && self.deadline.is_none() {
            return Either::Left(self.read_servers(request, options));
        }
        match self.copies_for(&request, &options) {
            None if self.deadline.is_none() && self.exclusion(&request, &options).is_none() => {
                Either::Left(self.read_servers(request, options))
            }
            copies => Either::Right(self.read_whole_or_copy(copies, request, options)),
        }
    }

    /// Reads from the servers, and never from a copy.
    fn read_servers(
        &self,
        request: ReadRequest,
        options: ReadOptions,
    ) -> impl Future<Output = Result<WithMeta<ReadResponse>, Error>> {
        // A prepared query may have a token of its own.
        let is_caller = !matches!(request, ReadRequest::QueryExecute(_));
        let caller = is_caller.then(|| (options.token.clone(), options.datacenter.clone()));
        let read: BoxFuture<'_, _> = match self.max_stale {
            Some(_) => Box::pin(self.read_fresh(request, options)),
            None => read_whole(&self.backend, request, options),
        };
        futures::FutureExt::inspect(read, move |result| {
            self.note_outcome(caller, result.as_ref().err())
        })
    }

    async fn read_fresh(
        &self,
        request: ReadRequest,
        options: ReadOptions,
    ) -> Result<WithMeta<ReadResponse>, Error> {
        let started = Instant::now();
        let first = read_whole(&self.backend, request.clone(), options.clone()).await?;
        if !self.is_too_stale(options.consistency, &first.meta) {
            return Ok(first);
        }
        drop(first);
        let (consistency, wait) =
            (Consistency::Default, options.wait.saturating_sub(started.elapsed()));
        read_whole(&self.backend, request, ReadOptions { consistency, wait, ..options }).await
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
        // These name other tokens.
        let is_caller = !matches!(command, Command::Acl(_) | Command::AclSet(_));
        let caller = is_caller.then(|| (options.token.clone(), options.datacenter.clone()));
        let result = self.backend.write(command, options).await;
        self.note_outcome(caller, result.as_ref().err());
        result.map_err(|error| match error.kind() {
            // Only for writes: lock holders retry their reads after status 500 alone.
            Error::Busy(cause) => Error::Overloaded { retry_seconds: 1, cause: cause.clone() },
            _ => error,
        })
    }

    /// Takes a snapshot of the whole state.
    ///
    /// # Errors
    /// The servers' errors. A failure after the first bytes ends the stream with an error.
    pub async fn save(&self, options: SaveOptions) -> Result<SnapshotStream, Error> {
        self.backend.save(options).await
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
        self.backend.restore(options, archive).await
    }

    /// Runs an operation outside of the replicated state.
    ///
    /// A struct of [`model::operation`] returns its own response type, and an [`Operation`] an [`OperationResponse`].
    ///
    /// # Errors
    /// The servers' errors.
    pub async fn operate<O: TypedOperation>(
        &self,
        operation: O,
        options: OperateOptions,
    ) -> Result<O::Response, Error> {
        let response = self.operate_any(operation.into(), options).await?;
        O::from_response(response).ok_or_else(unexpected_response)
    }

    fn operate_any(
        &self,
        operation: Operation,
        options: OperateOptions,
    ) -> impl Future<Output = Result<OperationResponse, Error>> {
        let is_logout = matches!(operation, Operation::Logout);
        let is_caller = is_logout || operation.token_check() != model::TokenCheck::Skip;
        let caller = is_caller.then(|| (options.token.clone(), options.datacenter.clone()));
        futures::FutureExt::inspect(self.backend.operate(operation, options), move |result| {
            let has_ended = match result {
                Ok(_) => is_logout,
                Err(error) => *error.kind() == Error::AclNotFound,
            };
            if let Some((token, datacenter)) = caller.filter(|_| has_ended) {
                self.subscriptions.announce_unknown(&token, &datacenter);
            }
        })
    }

    /// Returns the leader and the voters, without a request to the leader.
    ///
    /// # Errors
    /// If no server can be reached.
    pub async fn peers(&self) -> Result<Peers, Error> {
        self.operate(operation::Peers, OperateOptions::default()).await
    }
}

/// The index of data that was never written. No command has it, since a log begins with the entries of an election.
const NEVER_WRITTEN: model::Index = 1;

/// Returns whether a list would come in pages.
fn is_paged(backend: &dyn Backend, request: &ReadRequest, options: &ReadOptions) -> bool {
    !matches!(request, ReadRequest::KvGet(_)) && backend.subscribes(options)
}

fn read_whole(
    backend: &Arc<dyn Backend>,
    request: ReadRequest,
    options: ReadOptions,
) -> BoxFuture<'static, Result<WithMeta<ReadResponse>, Error>> {
    if !is_paged(&**backend, &request, &options) {
        return backend.read(request, options);
    }
    let backend = Arc::clone(backend);
    Box::pin(async move { pages::read_whole(&backend, request, options).await })
}

/// Returns the response to a request of type `Q`.
fn typed<Q: TypedRead>(result: WithMeta<ReadResponse>) -> Result<WithMeta<Q::Response>, Error> {
    let meta = Meta { index: result.meta.index.max(NEVER_WRITTEN), ..result.meta };
    Ok(WithMeta {
        response: Q::from_response(result.response).ok_or_else(unexpected_response)?,
        meta,
    })
}
