//! Handles requests of peers: decodes and checks them, and passes them to the Raft library.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::ServerState;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use openraft::storage::Snapshot;
use tokio::sync::{Mutex, RwLock};
use tokio::time::Instant;

use crate::checkpoint::Fingerprint;
use crate::disk::Disk;
use crate::known_state::KnownState;
use crate::last_contact::LastContact;
use crate::log::{EntryId, Log};
use crate::lost_tail::LostTail;
use crate::metrics;
use crate::peer::NodeId;
use crate::raft::codec::{Chunk, Envelope, Malformed, Request, Response};
use crate::raft::machine::{AppendLock, CheckpointTracker, IncomingFile, check_incoming};
use crate::raft::{Raft, Vote, from_log_id, to_log_id};
use crate::space::Space;
use crate::tasks;

/// Maximum size of a chunk of a checkpoint.
const CHUNK_MAX: usize = 4 << 20;

#[derive(Debug)]
pub(crate) struct RequestHandler {
    id: NodeId,
    raft: Raft,
    log: Log,
    pub(crate) known_state: KnownState,
    disk: Arc<dyn Disk>,
    lost_tail: Arc<LostTail>,
    last_contact: Arc<LastContact>,
    tracker: Arc<CheckpointTracker>,
    /// Start of voting after a restart. An earlier vote could break a lease that was granted before the restart.
    votes_allowed_from: Instant,
    /// The vote of an interrupted bootstrap, which the library doesn't know. The server grants no other vote in that term.
    last_vote: Option<Vote>,
    /// The checkpoint that is being received, one at a time.
    incoming: Mutex<Option<Incoming>>,
    /// Number of transfers since the start.
    transfers: AtomicU64,
    /// Shared by leaders' entries, and taken alone by a checkpoint until the machine has it; see [`Self::prepare_install`].
    append_lock: Arc<RwLock<()>>,
}

#[derive(Debug)]
struct Incoming {
    last: EntryId,
    fingerprint: Fingerprint,
    file: Arc<IncomingFile>,
    offset: u64,
}

impl RequestHandler {
    #[allow(
        clippy::too_many_arguments,
        reason = "each is a part of the member, made where the member is"
    )]
    pub(crate) fn new(
        id: NodeId,
        raft: Raft,
        log: Log,
        known_state: KnownState,
        disk: Arc<dyn Disk>,
        lost_tail: Arc<LostTail>,
        last_contact: Arc<LastContact>,
        tracker: Arc<CheckpointTracker>,
        vote_delay: Duration,
        last_vote: Option<Vote>,
    ) -> Self {
        let votes_from = Instant::now() + vote_delay;
        Self {
            id,
            raft,
            log,
            known_state,
            disk,
            lost_tail,
            last_contact,
            tracker,
            votes_allowed_from: votes_from,
            last_vote,
            incoming: Mutex::default(),
            transfers: AtomicU64::new(0),
            append_lock: Arc::default(),
        }
    }

    pub(crate) async fn handle(&self, message: Bytes) -> Bytes {
        let response = match Envelope::decode(&message) {
            Ok(envelope) if envelope.to == self.id => {
                let (timing, began) =
                    (metrics::request_duration(&envelope.request), Instant::now());
                let response = self.respond(envelope.request).await;
                if let Some(timing) = timing {
                    metrics::record(timing, began);
                }
                response
            }
            Ok(envelope) => {
                Response::Refused(format!("this is server {}, not {}", self.id, envelope.to))
            }
            Err(Malformed(reason)) => Response::Refused(format!("malformed message: {reason}")),
        };
        response.encode()
    }

    async fn respond(&self, request: Request) -> Response {
        match request {
            Request::Space { node, space } => {
                self.log.space().record_notice(node, space);
                Response::Space
            }
            // The library would queue these requests until there is space.
            _ if self.log.space().is_waiting() => refuse("the disk is full"),
            Request::Append(request)
                if !request.entries.is_empty() && self.log.space().local() == Space::Full =>
            {
                refuse("the disk is full")
            }
            Request::Append(request) => {
                let arrived = Instant::now();
                // A new leader has not yet learned all that its predecessors committed.
                let term = request.vote.leader_id.term;
                if let Some(commit) = request.leader_commit.filter(|it| it.leader_id.term == term) {
                    self.known_state.record_commit(commit.index);
                }
                if !self.lost_tail.can_reach(request.vote) {
                    return Response::Stranger;
                }
                if !self.lost_tail.may_append(request.vote).await {
                    return refuse(
                        "the log tail was lost and the leader has not been notified yet",
                    );
                }
                let append_lock = self.append_lock.read().await;
                let appended = self.raft.append_entries(request).await;
                drop(append_lock);
                match appended {
                    Ok(response) => {
                        if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
                            self.last_contact.record(arrived);
                        }
                        match self.lost_tail.check_complete().await {
                            Ok(()) => Response::Append(response),
                            Err(error) => Response::Refused(error.to_string()),
                        }
                    }
                    Err(error) => Response::Refused(error.to_string()),
                }
            }
            Request::Vote(_) | Request::PreVote(_) if self.lost_tail.is_incomplete() => {
                refuse("the log tail was lost, so this server does not vote")
            }
            Request::Vote(_) | Request::PreVote(_) if Instant::now() < self.votes_allowed_from => {
                refuse("this server has just started and may have granted a lease")
            }
            Request::Vote(request)
                if self
                    .last_vote
                    .is_some_and(|given| request.vote.leader_id.term <= given.leader_id.term) =>
            {
                refuse("this server has voted in this term")
            }
            Request::Vote(request) => match self.raft.vote(request).await {
                Ok(response) => Response::Vote(response),
                Err(error) => Response::Refused(error.to_string()),
            },
            Request::PreVote(request) => match self.raft.pre_vote(request).await {
                Ok(response) => Response::Vote(response),
                Err(error) => Response::Refused(error.to_string()),
            },
            Request::Snapshot(chunk) => self
                .receive_chunk(chunk)
                .await
                .unwrap_or_else(|error| Response::Refused(error.to_string())),
            Request::Transfer(_) if self.lost_tail.is_incomplete() => {
                refuse("the log tail was lost, so this server cannot lead")
            }
            Request::Transfer(request) => match self.raft.handle_transfer_leader(request).await {
                Ok(outcome) => Response::Transfer { accepted: outcome.is_ok() },
                Err(error) => Response::Refused(error.to_string()),
            },
            Request::Readmit { node } => self.readmit(node).await,
            Request::Introduce(leader) => {
                self.lost_tail.set_leader_address(leader);
                Response::Introduced
            }
        }
    }

    /// Handles the request of a follower that may have lost entries that it acknowledged.
    async fn readmit(&self, node: NodeId) -> Response {
        match self.raft.trigger().allow_next_revert(&node, true).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return Response::Refused(error.to_string()),
            Err(error) => return Response::Refused(error.to_string()),
        }
        let answer = self.raft.with_raft_state(|state| {
            let is_leader = state.server_state == ServerState::Leader;
            is_leader.then(|| *state.vote_ref())
        });
        match answer.await {
            Ok(Some(vote)) => Response::Readmit { vote, last: self.log.bounds().1 },
            Ok(None) => refuse("not the leader"),
            Err(error) => Response::Refused(error.to_string()),
        }
    }

    async fn receive_chunk(&self, chunk: Chunk) -> io::Result<Response> {
        if !self.lost_tail.may_append(chunk.vote).await {
            return Ok(refuse("the log tail was lost and the leader has not been notified yet"));
        }
        let state = self.raft.with_raft_state(|state| (state.server_state, *state.vote_ref()));
        let (server_state, vote) = state.await.map_err(io::Error::other)?;
        if vote > chunk.vote {
            return Ok(Response::SnapshotDone { vote });
        }
        if server_state == ServerState::Leader {
            // A leader must not install a checkpoint: the library would accept it and never recover. If the sender leads, its
            // heartbeats make this server a follower first.
            return Ok(refuse("this server is the leader"));
        }
        self.last_contact.record(Instant::now());
        if chunk.bytes.len() > CHUNK_MAX {
            return Ok(refuse("the chunk is too large"));
        }
        let applied = self.tracker.applied();
        if applied.is_some_and(|applied| applied.index >= chunk.last.index)
            && !self.lost_tail.is_incomplete()
        {
            // The response to an earlier chunk was lost, or replication has passed the checkpoint.
            return Ok(Response::SnapshotDone { vote });
        }
        let mut incoming = self.incoming.lock().await;
        // A new leader may continue the transfer of the same file.
        let is_same = incoming.as_ref().is_some_and(|incoming| {
            incoming.last == chunk.last && incoming.fingerprint == chunk.fingerprint
        });
        if !is_same {
            if chunk.offset != 0 {
                return Ok(Response::SnapshotNext { offset: 0 });
            }
            // Removes the file of the previous transfer first.
            *incoming = None;
            let number = self.transfers.fetch_add(1, Ordering::Relaxed);
            let disk = Arc::clone(&self.disk);
            let create = move || IncomingFile::create(&disk, number);
            *incoming = Some(Incoming {
                last: chunk.last,
                fingerprint: chunk.fingerprint,
                file: Arc::new(tasks::blocking(&self.disk, create).await?),
                offset: 0,
            });
        }
        let Some(current) = incoming.as_mut() else {
            return Ok(Response::SnapshotNext { offset: 0 });
        };
        if chunk.offset != current.offset {
            return Ok(Response::SnapshotNext { offset: current.offset });
        }
        let length = chunk.bytes.len() as u64;
        if chunk.is_last != (chunk.offset + length == chunk.fingerprint.length) {
            return Ok(refuse("the checkpoint length does not match"));
        }
        let file = Arc::clone(&current.file);
        let written =
            tasks::blocking(&self.disk, move || file.file.write_at(chunk.offset, &chunk.bytes))
                .await;
        if let Err(error) = written {
            *incoming = None;
            return Err(error);
        }
        current.offset += length;
        if !chunk.is_last {
            return Ok(Response::SnapshotNext { offset: current.offset });
        }
        // The transfer is complete. If the installation fails, the next one starts from the beginning.
        let file = Arc::clone(&current.file);
        *incoming = None;
        crate::durable::simulate_delay(&*self.disk).await;
        let (meta, file) = tasks::blocking(&self.disk, move || check_incoming(file)).await?;
        if meta.last_log_id.map(from_log_id) != Some(chunk.last) {
            return Ok(refuse("the last entry of the checkpoint does not match"));
        }
        let Some(append_lock) = self.prepare_install(chunk.vote, chunk.last).await? else {
            self.lost_tail.check_complete().await?;
            return Ok(Response::SnapshotDone { vote: chunk.vote });
        };
        if let Some(incoming) = &file.incoming {
            incoming.hold_lock(append_lock);
        }
        let installed =
            self.raft.install_full_snapshot(chunk.vote, Snapshot { meta, snapshot: file }).await;
        let response = installed.map_err(io::Error::other)?;
        self.lost_tail.check_complete().await?;
        Ok(Response::SnapshotDone { vote: response.vote })
    }
}

impl RequestHandler {
    /// Prepares the library for a checkpoint at `last`: waits until all earlier append requests are done, and blocks later
    /// ones until the state machine has the checkpoint, which releases the lock.
    /// Returns `None` if this server already holds the entries and needs no checkpoint.
    ///
    /// The library drops the entries before a checkpoint as soon as it receives it. If it still has to apply some of them,
    /// it doesn't find them and panics (openraft issue 2116). And if entries of the same leader after the checkpoint are in
    /// the log already, it treats them as not written.
    async fn prepare_install(&self, vote: Vote, last: EntryId) -> io::Result<Option<AppendLock>> {
        let guard = Arc::clone(&self.append_lock).write_owned().await;
        let nothing = |previous: Option<EntryId>| AppendEntriesRequest {
            vote,
            prev_log_id: previous.map(to_log_id),
            entries: Vec::new(),
            leader_commit: previous.map(to_log_id),
        };
        // The response comes when all entries that were accepted before are on disk.
        let flushed = self.raft.append_entries(nothing(None)).await;
        flushed.map_err(io::Error::other)?;
        if self.log.id_at(last.index)? == Some(last) {
            let committed = self.raft.append_entries(nothing(Some(last))).await;
            if let AppendEntriesResponse::Success = committed.map_err(io::Error::other)? {
                return Ok(None);
            }
        }
        // The state machine may be busy with one batch and have yet to read the next from the log. After the first
        // call the library has queued all batches, and the second waits behind them.
        self.raft.with_raft_state(|_| ()).await.map_err(io::Error::other)?;
        let applied = self.raft.with_state_machine(|_| Box::pin(std::future::ready(())));
        applied.await.map_err(io::Error::other)?;
        Ok(Some(guard))
    }
}

fn refuse(reason: &str) -> Response {
    Response::Refused(String::from(reason))
}
