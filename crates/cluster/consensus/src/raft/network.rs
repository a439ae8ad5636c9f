//! Adapter from the Raft library to the caller's transport.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, Stream, StreamExt as _};
use locks::{Mutex, MutexGuard};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{EntryPayload, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::batching::Batching;
use super::codec::{Appended, Candidacy, Chunk, Envelope, Malformed, Request, Response};
use super::failures::Failures;
use super::link::{self, DISK_WAIT_MAX, Link, Links};
use super::machine::CheckpointFile;
use super::{Entry, Membership, Node, Snapshot, Types, Vote, from_log_id, notices};
use crate::checkpoint;
use crate::disk::Disk;
use crate::election_pause::ElectionPause;
use crate::fence::{Cause, Fence};
use crate::leader_health::LeaderHealth;
use crate::log::{EntryId, Log};
use crate::metrics::{self, PeerMetrics};
use crate::peer::{NodeId, Peer};
use crate::tasks::{self, Stop};
use crate::transport::{Transport, TransportError};

/// Maximum size of a chunk of a checkpoint.
const CHUNK_BYTES: usize = 256 << 10;

/// Timeout of the last chunk, after which the receiver verifies and installs the checkpoint.
pub(crate) const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);

/// Minimum timeout of any other chunk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// Size of an entry in a message, without its command.
const ENTRY_BYTES: usize = 21;

/// How often a peer may ask for another offset before the transfer fails.
const RESUMES_MAX: usize = 16;

/// How often in a row a chunk may be lost before the transfer fails.
const FAILURES_MAX: u32 = 8;

/// Pause after the first lost chunk. It grows linearly.
const FAILURE_PAUSE: Duration = Duration::from_millis(100);

/// Creates connections to peers.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) transport: Arc<dyn Transport>,
    /// The disk from which checkpoints are sent.
    pub(crate) disk: Arc<dyn Disk>,
    /// Decides whether this server may send messages.
    pub(crate) health: LeaderHealth,
    /// This server.
    pub(crate) local: Peer,
    pub(crate) addresses: Addresses,
    /// Timeout of requests that need no disk, and the minimum for entries.
    pub(crate) timeout: Duration,
    pub(crate) heartbeat_interval: Duration,
    pub(crate) links: Links,
    pub(crate) batching: Batching,
    pub(crate) pause: ElectionPause,
    /// Start of candidacies after a restart. An earlier one could break a lease that was granted before the restart.
    pub(crate) stands_from: Instant,
    /// The log from which entries are sent.
    pub(crate) log: Log,
    pub(crate) fence: Fence,
    /// Notified when a transfer fails in a way that a damaged checkpoint would explain.
    pub(crate) suspicion: Arc<Notify>,
    pub(crate) failures: Failures,
    /// Ends all calls. The library lets those of a stopped member run on, and they would keep its directory locked.
    pub(crate) stop: Stop,
}

/// Current addresses of the members. A task may go on calling a member that has changed its address.
#[derive(Clone, Debug, Default)]
pub(crate) struct Addresses {
    known: Arc<Mutex<BTreeMap<NodeId, Node>>>,
}

impl Addresses {
    fn known(&self) -> MutexGuard<'_, BTreeMap<NodeId, Node>> {
        self.known.lock()
    }

    /// Updates the addresses from the current membership.
    pub(crate) fn update(&self, membership: &Membership) {
        let mut known = self.known();
        if membership.nodes().ne(known.iter()) {
            *known = membership.nodes().map(|(id, node)| (*id, node.clone())).collect();
        }
    }

    fn peer(&self, peer: &Peer) -> Peer {
        self.known().get(&peer.id).map_or_else(|| peer.clone(), |node| to_peer(peer.id, node))
    }
}

/// Connection to one peer.
pub(crate) struct Connection {
    network: Network,
    peer: Peer,
    link: Arc<Link>,
    /// Whether the library uses it only for heartbeats.
    sends_heartbeats: bool,
    metrics: PeerMetrics,
}

impl std::fmt::Debug for Network {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Network").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: NodeId, node: &Node) -> Connection {
        self.connect(to_peer(target, node))
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &Node) -> Connection {
        Connection { sends_heartbeats: true, ..self.connect(to_peer(target, node)) }
    }
}

pub(crate) fn to_peer(id: NodeId, node: &Node) -> Peer {
    Peer { id, address: node.address.clone(), name: node.name.clone() }
}

/// Error of a request to a peer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("refused: {0}")]
    Refused(String),
    #[error("this server has paused sending so that another is elected")]
    Silent,
    #[error("an election is still under way")]
    Electing,
    #[error("this server is shutting down")]
    Stopped,
    #[error("malformed response: {0}")]
    Malformed(&'static str),
    #[error("cannot read the local files: {0}")]
    Unreadable(io::Error),
}

impl Network {
    pub(crate) fn connect(&self, peer: Peer) -> Connection {
        Connection {
            network: self.clone(),
            link: self.links.open(peer.id, self.heartbeat_interval),
            sends_heartbeats: false,
            metrics: PeerMetrics::new(&peer.address),
            peer,
        }
    }

    /// Sends a request and waits for its response.
    pub(crate) async fn call(
        &self,
        peer: &Peer,
        request: Request,
        limit: Duration,
    ) -> Result<Response, CallError> {
        timeout(limit, self.send(peer, request)).await.map_err(|_| CallError::Timeout(limit))?
    }

    /// Asks whether a peer would vote for this server, unless the last election may yet have a winner, or a lease may run.
    pub(crate) async fn pre_vote(
        &self,
        peer: &Peer,
        candidacy: Candidacy,
        limit: Duration,
    ) -> Result<VoteResponse<Types>, CallError> {
        if Instant::now() < self.stands_from || !self.pause.take_turn() {
            return Err(CallError::Electing);
        }
        match self.call(peer, Request::PreVote(candidacy), limit).await? {
            Response::Vote(response) => Ok(response),
            _ => Err(UNEXPECTED),
        }
    }

    /// Like [`call`](Self::call), but the caller has to limit the wait.
    async fn send(&self, peer: &Peer, request: Request) -> Result<Response, CallError> {
        if self.health.is_silent() {
            return Err(CallError::Silent);
        }
        let message = Envelope { to: peer.id, request }.encode();
        let call = self.transport.call(self.addresses.peer(peer), message);
        let answer = tokio::select! {
            biased;
            answer = call => answer?,
            () = self.stop.stopped() => return Err(CallError::Stopped),
        };
        match Response::decode(&answer) {
            Ok(Response::Refused(reason)) => Err(CallError::Refused(reason)),
            Ok(Response::Fenced) => {
                self.fence.recovered_at(peer.id);
                Err(CallError::Refused(Cause::RECOVERED.to_string()))
            }
            Ok(response) => Ok(response),
            Err(Malformed(reason)) => Err(CallError::Malformed(reason)),
        }
    }
}

impl From<CallError> for RPCError<Types> {
    fn from(error: CallError) -> Self {
        match error {
            // The library pauses before it retries.
            CallError::Transport(TransportError::Unreachable(_))
            | CallError::Refused(_)
            | CallError::Unreadable(_)
            | CallError::Silent
            | CallError::Electing
            | CallError::Stopped => Self::Unreachable(Unreachable::from_string(error)),
            CallError::Transport(TransportError::Broken(_))
            | CallError::Timeout(_)
            | CallError::Malformed(_) => Self::Network(NetworkError::from_string(error)),
        }
    }
}

const UNEXPECTED: CallError = CallError::Malformed("the response does not match the request");

fn unexpected() -> RPCError<Types> {
    UNEXPECTED.into()
}

type AppendResults<'s> = BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>;

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = CheckpointFile;

    // One append request per follower at a time. The next one takes all entries that have gathered meanwhile: with 64
    // proposers that is 60 entries per message and per sync, on followers as well, and 13 µs of CPU time per entry on three
    // servers together. Pipelining would result in more and smaller messages, and would need a
    // transport that keeps their order.
    async fn append_entries(
        &mut self,
        mut rpc: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let timeout = self.network.timeout;
        // The library sends the rest when this part is acknowledged.
        let bytes = shorten(&mut rpc.entries, self.link.batch_bytes());
        let (began, count) = (Instant::now(), rpc.entries.len());
        let next = rpc.prev_log_id.map_or(0, |previous| previous.index + 1);
        if count == 0 && self.network.log.may_be_unreadable(next) {
            // The peer needs damaged entries. It gets a heartbeat, and the library an error, without which it would never
            // let them be dropped.
            let heartbeat = AppendEntriesRequest { prev_log_id: None, leader_commit: None, ..rpc };
            self.network.call(&self.peer, Request::Append(heartbeat), timeout).await?;
            return Err(CallError::Unreadable(io::ErrorKind::InvalidData.into()).into());
        }
        let (previous, last) = (rpc.prev_log_id, rpc.last_log_id());
        let request = Request::Append(rpc);
        let answer = if self.sends_heartbeats {
            self.send_heartbeat(request).await
        } else if count == 0 {
            self.network.call(&self.peer, request, timeout).await
        } else {
            self.link.carry(bytes, timeout, self.network.send(&self.peer, request)).await
        };
        if count == 0 {
            metrics::record(&self.metrics.heartbeat, began);
            if answer.is_ok() {
                metrics::record(&metrics::LAST_CONTACT, began);
            }
        } else {
            metrics::record(&self.metrics.append, began);
            self.metrics.entries.increment(count as u64);
            self.network.failures.record(&self.peer, answer.as_ref().err());
        }
        match answer? {
            Response::Append(Appended::All) => Ok(Ok(last)),
            Response::Append(Appended::Through(id)) if (previous..=last).contains(&id) => {
                Ok(Ok(id))
            }
            Response::Append(Appended::Conflict) => {
                let log_id = previous.ok_or_else(unexpected)?;
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            Response::Append(Appended::HigherVote(vote)) => Ok(Err(AppendError::HigherVote(vote))),
            Response::Stranger => {
                let introduction = Request::Introduce(self.network.local.clone());
                let sent = self.network.call(&self.peer, introduction, timeout).await;
                sent.map(drop)?;
                // The peer is ready for the next append request.
                Err(CallError::Refused(String::from("the log tail was lost")).into())
            }
            _ => Err(unexpected()),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResults<'s>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let requests = Box::pin(notices::coalesce(input));
        let (batching, log) = (self.network.batching.clone(), self.network.log.clone());
        let requests = batching.pace(self.peer.id, requests, move || log.written_end());
        stream_append_sequential(self, Box::pin(requests), option)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let began = Instant::now();
        // A vote counts until the next election begins, which doesn't wait for this call.
        let answer = self.network.call(&self.peer, Request::Vote(rpc.into()), DISK_WAIT_MAX).await;
        metrics::record(&metrics::ELECT, began);
        match answer? {
            Response::Vote(response) => Ok(response),
            _ => Err(unexpected()),
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.network.pre_vote(&self.peer, rpc.into(), option.hard_ttl()).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let last = snapshot.meta.last_log_id.map(from_log_id).unwrap_or_default();
        let send = self.send_checkpoint(vote, last, snapshot.snapshot);
        let began = Instant::now();
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = send => {
                metrics::record(&self.metrics.install, began);
                self.network.failures.record(&self.peer, sent.as_ref().err());
                Ok(SnapshotResponse::new(sent.map_err(RPCError::from)?))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        match self.network.call(&self.peer, Request::Transfer(req), option.hard_ttl()).await? {
            Response::Transfer { accepted: true } => Ok(Ok(())),
            Response::Transfer { accepted: false } => {
                Err(CallError::Refused(String::from("the peer refused the leadership transfer"))
                    .into())
            }
            _ => Err(unexpected()),
        }
    }
}

/// Keeps the first entries up to a size, but at least one. Returns their size.
fn shorten(entries: &mut Vec<Entry>, bytes_max: usize) -> usize {
    let mut bytes = 0;
    for (kept, entry) in entries.iter().enumerate() {
        let size = match &entry.payload {
            EntryPayload::Normal(command) => ENTRY_BYTES + command.0.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => ENTRY_BYTES,
        };
        if kept > 0 && bytes + size > bytes_max {
            entries.truncate(kept);
            break;
        }
        bytes += size;
    }
    bytes
}

impl Connection {
    /// Sends a heartbeat at each interval until one of them has a response. The library waits for that before it sends the
    /// next one (its `core/heartbeat/worker.rs`), so a single lost message would silence the leader for a whole timeout.
    async fn send_heartbeat(&self, request: Request) -> Result<Response, CallError> {
        let Self { network, peer, link, .. } = self;
        let send = async |request| {
            let sent = Instant::now();
            let answer = network.send(peer, request).await;
            if link::is_response(&answer) {
                link.record_heartbeat(sent);
            }
            answer
        };
        let (mut calls, end) = (FuturesUnordered::new(), Instant::now() + network.timeout);
        while Instant::now() < end {
            calls.push(send(request.clone()));
            if let Ok(Some(answer)) = timeout(network.heartbeat_interval, calls.next()).await {
                return answer;
            }
        }
        Err(CallError::Timeout(network.timeout))
    }

    /// Sends a checkpoint, and returns the receiver's vote.
    pub(crate) async fn send_checkpoint(
        &self,
        vote: Vote,
        last: EntryId,
        checkpoint: CheckpointFile,
    ) -> Result<Vote, CallError> {
        let read_error = |error: io::Error| {
            self.network.suspicion.notify_one();
            CallError::Unreadable(error)
        };
        let fingerprint = checkpoint::fingerprint(&*checkpoint.file).map_err(read_error)?;
        let length = fingerprint.length;
        let mut offset = 0;
        // An empty chunk first: its response is the offset up to which the receiver has this file already.
        let mut size = 0;
        let mut resumes = 0;
        let mut failures = 0;
        loop {
            let file = Arc::clone(&checkpoint.file);
            let read = move || {
                let mut bytes = vec![0; size];
                file.read_at(offset, &mut bytes).map(|()| bytes)
            };
            let bytes = tasks::blocking(&self.network.disk, read).await.map_err(read_error)?;
            let next = offset + size as u64;
            let is_last = next == length;
            let chunk =
                Chunk { vote, last, fingerprint, offset, is_last, bytes: Bytes::from(bytes) };
            let request = Request::Snapshot(chunk);
            let answer = if is_last {
                self.network.call(&self.peer, request, INSTALL_TIMEOUT).await
            } else {
                self.link.carry(size, CHUNK_TIMEOUT, self.network.send(&self.peer, request)).await
            };
            offset = match answer {
                Ok(Response::SnapshotDone { vote }) => return Ok(vote),
                Ok(Response::SnapshotNext { offset: wanted }) if wanted == next && !is_last => {
                    failures = 0;
                    next
                }
                Ok(Response::SnapshotNext { offset: wanted })
                    if wanted < length && resumes < RESUMES_MAX =>
                {
                    resumes += 1;
                    wanted
                }
                Ok(_) => return Err(UNEXPECTED),
                // On an error the library would start over with the newest checkpoint, of which the receiver has nothing.
                Err(CallError::Transport(_) | CallError::Timeout(_))
                    if !is_last && failures < FAILURES_MAX =>
                {
                    failures += 1;
                    tokio::time::sleep(FAILURE_PAUSE * failures).await;
                    offset
                }
                Err(error) => {
                    // The receiver verifies the file when it has all of it.
                    if is_last && matches!(error, CallError::Refused(_)) {
                        self.network.suspicion.notify_one();
                    }
                    return Err(error);
                }
            };
            let left = usize::try_from(length - offset).unwrap_or(usize::MAX);
            size = left.min(CHUNK_BYTES).min(self.link.batch_bytes());
        }
    }
}
