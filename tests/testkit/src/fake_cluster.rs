//! A `Cluster` that returns prepared responses and records its requests.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use locks::{Mutex, MutexGuard};
use model::{
    Command, CommandResponse, Error, Operation, OperationResponse, Peers, ReadRequest, ReadResponse,
};
use rpc::{
    Backend, ByteStream, Cluster, Meta, OperateOptions, ReadOptions, RestoreOptions,
    RestoreSummary, SaveOptions, SnapshotStream, StreamError, WithMeta, WriteOptions, byte_stream,
};

/// A fake cluster.
///
/// It returns the responses in the order in which they were pushed, whatever the requests are.
#[derive(Debug, Clone, Default)]
pub struct FakeCluster(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    responses: VecDeque<FakeResponse>,
    requests: Vec<ReceivedRequest>,
    peers: Peers,
}

/// A prepared response of a [`FakeCluster`].
#[derive(Debug)]
pub enum FakeResponse {
    /// The response to a read.
    Read(ReadResponse, Meta),
    /// The response to a command.
    Write(CommandResponse),
    /// The response to a snapshot request: the chunks of the archive, of which the last may be an error.
    Save(Meta, Vec<Result<Bytes, StreamError>>),
    /// The response to a restore, after the whole archive was read.
    Restore(RestoreSummary),
    /// The response to an operation. [`Operation::Peers`] takes none: see [`FakeCluster::set_peers`].
    Operate(OperationResponse),
    /// An error, for any request. A restore gets it before its archive is read.
    Error(Error),
    /// Delays the response that follows: its future is pending when it is polled first.
    Delay,
}

/// A request that a [`FakeCluster`] received.
#[derive(Debug, Clone, PartialEq)]
pub enum ReceivedRequest {
    /// A read.
    Read(ReadRequest, ReadOptions),
    /// A command.
    Write(Command, WriteOptions),
    /// A snapshot request.
    Save(SaveOptions),
    /// An operation other than [`Operation::Peers`].
    Operate(Operation, OperateOptions),
    /// A restore, and the bytes that were read of its archive.
    Restore(RestoreOptions, Result<Bytes, StreamError>),
}

impl FakeCluster {
    /// Creates a cluster without prepared responses.
    pub fn new() -> Self {
        Self::default()
    }

    /// A handle for the code under test.
    pub fn cluster(&self) -> Cluster {
        Cluster::new(self.clone())
    }

    /// Appends a response.
    pub fn push_response(&self, answer: FakeResponse) {
        self.state().responses.push_back(answer);
    }

    /// Sets the response to [`Operation::Peers`]. With a datacenter, that is an ordinary operation.
    pub fn set_peers(&self, peers: Peers) {
        self.state().peers = peers;
    }

    /// Returns the requests since the last call.
    pub fn take_requests(&self) -> Vec<ReceivedRequest> {
        std::mem::take(&mut self.state().requests)
    }

    /// The number of responses that no request has taken.
    pub fn unused_responses(&self) -> usize {
        self.state().responses.len()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Records the request and returns the next response, after a [`FakeResponse::Delay`] at the second poll.
    async fn respond(self, asked: ReceivedRequest) -> FakeResponse {
        let is_delayed = {
            let mut state = self.state();
            state.requests.push(asked);
            let is_delayed = matches!(state.responses.front(), Some(FakeResponse::Delay));
            if is_delayed {
                state.responses.pop_front();
            }
            is_delayed
        };
        if is_delayed {
            tokio::task::yield_now().await;
        }
        let nothing = || {
            FakeResponse::Error(Error::Internal("the fake cluster has no response left".to_owned()))
        };
        self.state().responses.pop_front().unwrap_or_else(nothing)
    }
}

fn wrong_response(fake: &FakeResponse) -> Error {
    Error::Internal(format!("the next response of the fake cluster is of another kind: {fake:?}"))
}

impl Backend for FakeCluster {
    fn read(
        &self,
        read_request: ReadRequest,
        options: ReadOptions,
    ) -> BoxFuture<'static, Result<WithMeta<ReadResponse>, Error>> {
        let next = self.clone().respond(ReceivedRequest::Read(read_request, options));
        Box::pin(async {
            match next.await {
                FakeResponse::Read(answer, meta) => Ok(WithMeta { response: answer, meta }),
                FakeResponse::Error(error) => Err(error),
                other => Err(wrong_response(&other)),
            }
        })
    }

    fn write(
        &self,
        command: Command,
        options: WriteOptions,
    ) -> BoxFuture<'static, Result<CommandResponse, Error>> {
        let next = self.clone().respond(ReceivedRequest::Write(command, options));
        Box::pin(async {
            match next.await {
                FakeResponse::Write(reply) => Ok(reply),
                FakeResponse::Error(error) => Err(error),
                other => Err(wrong_response(&other)),
            }
        })
    }

    fn save(&self, options: SaveOptions) -> BoxFuture<'static, Result<SnapshotStream, Error>> {
        let next = self.clone().respond(ReceivedRequest::Save(options));
        Box::pin(async {
            match next.await {
                FakeResponse::Save(meta, pieces) => {
                    let (sender, archive) = byte_stream();
                    // The archives of tests have no more chunks than the stream buffers, so this doesn't block.
                    for piece in pieces {
                        sender.send(piece).await;
                    }
                    Ok(SnapshotStream { meta, history: None, archive })
                }
                FakeResponse::Error(error) => Err(error),
                other => Err(wrong_response(&other)),
            }
        })
    }

    fn restore(
        &self,
        options: RestoreOptions,
        mut archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, Error>> {
        let fake = self.clone();
        Box::pin(async move {
            let refuses = matches!(fake.state().responses.front(), Some(FakeResponse::Error(_)));
            let mut read = Ok(Vec::new());
            while !refuses && let Some(piece) = archive.next().await {
                read = match (read, piece) {
                    (Ok(mut read), Ok(piece)) => {
                        read.extend_from_slice(&piece);
                        Ok(read)
                    }
                    (Err(error), _) | (_, Err(error)) => Err(error),
                };
            }
            match fake.respond(ReceivedRequest::Restore(options, read.map(Bytes::from))).await {
                FakeResponse::Restore(restored) => Ok(restored),
                FakeResponse::Error(error) => Err(error),
                other => Err(wrong_response(&other)),
            }
        })
    }

    fn operate(
        &self,
        operation: Operation,
        options: OperateOptions,
    ) -> BoxFuture<'static, Result<OperationResponse, Error>> {
        if operation == Operation::Peers && options.datacenter.is_empty() {
            let peers = self.state().peers.clone();
            return Box::pin(std::future::ready(Ok(OperationResponse::Peers(peers))));
        }
        let next = self.clone().respond(ReceivedRequest::Operate(operation, options));
        Box::pin(async {
            match next.await {
                FakeResponse::Operate(operated) => Ok(operated),
                FakeResponse::Error(error) => Err(error),
                other => Err(wrong_response(&other)),
            }
        })
    }
}
