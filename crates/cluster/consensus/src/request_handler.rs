//! Handles requests of peers: decodes and checks them, and passes them to the Raft library.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use openraft::ServerState;
use openraft::raft::{AppendEntriesRequest, AppendError};
use openraft::storage::Snapshot;
use tokio::sync::{Mutex, RwLock};
use tokio::time::Instant;

use crate::checkpoint::Fingerprint;
use crate::disk::Disk;
use crate::election_pause::ElectionPause;
use crate::fence::{self, Fence, FenceAction, History};
use crate::known_state::KnownState;
use crate::last_contact::LastContact;
use crate::leader_health::LeaderHealth;
use crate::lease::{GrantedLease, HeldLease};
use crate::log::{EntryId, Log};
use crate::lost_tail::LostTail;
use crate::metrics;
use crate::peer::NodeId;
use crate::raft::codec::{Appended, Candidacy, Chunk, Envelope, Malformed, Request, Response};
use crate::raft::machine::{AppendLock, CheckpointTracker, IncomingFile, check_incoming};
use crate::raft::notices::LastNotice;
use crate::raft::{Raft, Types, Vote, from_log_id, to_log_id};
use crate::rebuild::{Rebuilds, Received};
use crate::space::Space;
use crate::tasks;

/// Maximum size of a chunk of a checkpoint.
const CHUNK_MAX: usize = 4 << 20;

#[derive(Debug)]
pub(crate) struct RequestHandler {
    pub(crate) id: NodeId,
    pub(crate) raft: Raft,
    pub(crate) log: Log,
    pub(crate) known_state: KnownState,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) lost_tail: Arc<LostTail>,
    pub(crate) last_contact: Arc<LastContact>,
    pub(crate) tracker: Arc<CheckpointTracker>,
    pub(crate) fence: Fence,
    pub(crate) rebuilds: Arc<Rebuilds>,
    pub(crate) health: LeaderHealth,
    pub(crate) pause: ElectionPause,
    pub(crate) held: HeldLease,
    pub(crate) granted: Arc<GrantedLease>,
    /// Start of voting after a restart. An earlier vote could break a lease that was granted before the restart.
    pub(crate) votes_allowed_from: Instant,
    /// The vote of an interrupted bootstrap, which the library doesn't know. The server grants no other vote in that term.
    pub(crate) last_vote: Option<Vote>,
    /// Whether this server may have acknowledged entries before its start.
    pub(crate) has_restarted: bool,
    pub(crate) receiving: Receiving,
}

/// The state of the requests of leaders.
#[derive(Debug, Default)]
pub(crate) struct Receiving {
    /// The last leader whose heartbeat has shown that this server still holds what it acknowledged.
    confirmed_by: locks::Mutex<Option<Vote>>,
    last_notice: LastNotice,
    /// The checkpoint that is being received, one at a time.
    incoming: Mutex<Option<Incoming>>,
    /// Number of transfers since the start.
    transfers: AtomicU64,
    /// Shared by leaders' entries, and taken alone by a checkpoint until the machine has it; see
    /// [`RequestHandler::prepare_install`]. A vote before the end of the library's lease takes it alone, too.
    pub(crate) append_lock: Arc<RwLock<()>>,
}

#[derive(Debug)]
struct Incoming {
    last: EntryId,
    fingerprint: Fingerprint,
    file: Arc<IncomingFile>,
    offset: u64,
}

impl RequestHandler {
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
        if self.fence.is_raised() {
            return refuse("this server is fenced off");
        }
        let history = History {
            committed: self.log.committed().max(self.tracker.applied()),
            is_empty: self.log.bounds().1.is_none(),
        };
        match fence::judge(&self.raft, history, &request).await {
            FenceAction::Accept => {}
            FenceAction::Refuse => {
                return refuse("this server is being recovered with raft/peers.json");
            }
            FenceAction::FenceSender => return Response::Fenced,
            FenceAction::Recovered(sender) => {
                self.fence.recovered_at(sender);
                return refuse("this server's log is from before a recovery");
            }
            FenceAction::FenceSelf(cause) => {
                self.fence.raise(cause);
                return refuse("this server is fenced off");
            }
        }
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
                self.append(request).await.unwrap_or_else(|error| refuse(&error.to_string()))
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
            Request::Vote(request) => self.vote(request).await,
            Request::PreVote(request) => self.pre_vote(request).await,
            Request::Probe(vote) => self.probe(vote).await,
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
            Request::Rebuild { node, at_least } => {
                let served = Box::pin(self.rebuilds.serve(node, at_least)).await;
                served.unwrap_or_else(|error| refuse(&error.to_string()))
            }
        }
    }

    async fn vote(&self, request: Candidacy) -> Response {
        let candidate = request.vote.leader_id;
        let (mut no_appends, mut released) = (None, None);
        if self.granted.released().is_some() {
            no_appends = Some(self.receiving.append_lock.write().await);
            // To name a transfer is the library's only way to vote before its own lease has ended.
            released = self.granted.released();
        }
        if request.is_transfer {
            // A term has one leader, so the request needn't name the one that has handed over.
            let vote = self.raft.with_raft_state(|state| *state.vote_ref()).await.ok();
            let predecessor = candidate.term.checked_sub(1);
            released = vote.filter(|it| Some(it.leader_id.term) == predecessor).or(released);
        }
        let response = self.raft.vote(request.to_request(released)).await;
        drop(no_appends);
        if response.as_ref().is_ok_and(|response| response.vote_granted) {
            self.granted.note_rival(candidate.voted_for, true);
        }
        response.map_or_else(|error| refuse(&error.to_string()), Response::Vote)
    }

    async fn pre_vote(&self, request: Candidacy) -> Response {
        let (candidate, last) = (request.vote.leader_id, request.last);
        let mut response = match self.raft.pre_vote(request.to_request(None)).await {
            Ok(response) => response,
            Err(error) => return refuse(&error.to_string()),
        };
        response.vote_granted |= self.granted.released() == Some(response.vote)
            && candidate.term > response.vote.leader_id.term
            && last >= response.last_log_id;
        // Checked last, since the request may have waited behind a vote.
        response.vote_granted &= !self.pause.is_running();
        if response.vote_granted {
            self.granted.note_rival(candidate.voted_for, false);
            self.pause.give_head_start();
        }
        Response::Vote(response)
    }

    async fn probe(&self, vote: Vote) -> Response {
        let leads = self.raft.with_raft_state(move |state| {
            state.server_state == ServerState::Leader && *state.vote_ref() == vote
        });
        if leads.await.is_ok_and(|leads| leads) && self.health.may_lead(vote.leader_id.term) {
            Response::Leads(self.held.state())
        } else {
            Response::Deposed
        }
    }

    async fn append(&self, mut request: AppendEntriesRequest<Types>) -> io::Result<Response> {
        let arrived = Instant::now();
        // A new leader has not yet learned all that its predecessors committed.
        let term = request.vote.leader_id.term;
        let committed = request.leader_commit.filter(|it| it.leader_id.term == term);
        let committed = committed.map(|committed| committed.index);
        if let Some(committed) = committed {
            self.known_state.record_commit(committed);
        }
        if !self.check_acknowledged(&request).await? {
            return Ok(refuse("this server has restarted and waits for a heartbeat"));
        }
        if !self.lost_tail.can_reach(request.vote) {
            return Ok(Response::Stranger);
        }
        if !self.lost_tail.may_append(request.vote).await {
            return Ok(refuse("the log tail was lost and the leader has not been notified yet"));
        }
        if committed.is_none() && !self.holds_committed(&request) {
            request.leader_commit = None;
        }
        if self.receiving.last_notice.skips(&request, arrived) {
            request.leader_commit = None;
        }
        let append_lock = self.receiving.append_lock.read().await;
        self.granted.renew();
        let response = self.raft.append_entries(request).await.map_err(io::Error::other)?;
        drop(append_lock);
        let response = match response {
            Ok(_) => Appended::All,
            Err(AppendError::Conflict { .. }) => Appended::Conflict,
            Err(AppendError::HigherVote(vote)) => Appended::HigherVote(vote),
        };
        if !matches!(response, Appended::HigherVote(_)) {
            self.last_contact.record(arrived, committed, self.applied_index());
        }
        self.lost_tail.check_complete().await?;
        Ok(Response::Append(response))
    }

    /// Returns whether the entry that a request names as committed is in that request or in this server's log.
    ///
    /// After disks went back in time, a new leader may pass on a commit of its predecessor whose entry is lost. The library
    /// would take it for applied, and skip the entries that get the same indexes.
    fn holds_committed(&self, request: &AppendEntriesRequest<Types>) -> bool {
        request.leader_commit.map(from_log_id).is_some_and(|id| {
            request.entries.iter().any(|entry| from_log_id(entry.log_id) == id)
                || self.log.id_at(id.index).is_ok_and(|held| held == Some(id))
        })
    }

    fn applied_index(&self) -> u64 {
        self.tracker.applied().map_or(0, |applied| applied.index)
    }

    /// Notices that this server has lost entries that it acknowledged. Returns whether the request may be answered.
    ///
    /// A heartbeat names the last entry that this server has acknowledged to that leader. A request with entries may as well
    /// be a search for the end of the log, and a conflict would make the leader forget what was acknowledged. So after a
    /// restart, conflicts wait for a heartbeat.
    async fn check_acknowledged(&self, request: &AppendEntriesRequest<Types>) -> io::Result<bool> {
        if self.lost_tail.is_incomplete() {
            return Ok(true);
        }
        let confirmed_by = || self.receiving.confirmed_by.lock();
        let lacking = match request.prev_log_id.map(from_log_id) {
            Some(previous) if previous.index > self.applied_index() => {
                (self.log.id_at(previous.index)? != Some(previous)).then_some(previous)
            }
            Some(_) | None => None,
        };
        match (lacking, request.entries.is_empty()) {
            (None, false) => {}
            (None, true) => *confirmed_by() = Some(request.vote),
            (Some(_), false) => {
                return Ok(!self.has_restarted || *confirmed_by() == Some(request.vote));
            }
            (Some(acknowledged), true) => {
                // A later leader may have replaced the entry.
                let vote = self.raft.with_raft_state(|state| *state.vote_ref()).await;
                if request.vote >= vote.map_err(io::Error::other)? {
                    self.lost_tail.begin(acknowledged);
                }
            }
        }
        Ok(true)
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
        self.last_contact.record(Instant::now(), None, 0);
        self.granted.renew();
        if chunk.bytes.len() > CHUNK_MAX {
            return Ok(refuse("the chunk is too large"));
        }
        let is_applied = || self.tracker.applied().is_some_and(|it| it.index >= chunk.last.index);
        if is_applied() && !self.lost_tail.is_incomplete() && !self.rebuilds.is_waiting() {
            // The response to an earlier chunk was lost, or replication has passed the checkpoint.
            return self.skip_checkpoint(chunk.vote).await;
        }
        let mut incoming = self.receiving.incoming.lock().await;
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
            let number = self.receiving.transfers.fetch_add(1, Ordering::Relaxed);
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
        let checked = tasks::blocking(&self.disk, move || check_incoming(file)).await;
        let (meta, file) = checked
            .inspect_err(|error| tracing::warn!(%error, "refusing a checkpoint of the leader"))?;
        if meta.last_log_id.map(from_log_id) != Some(chunk.last) {
            return Ok(refuse("the last entry of the checkpoint does not match"));
        }
        let prepared = self.prepare_install(chunk.vote, chunk.last).await?;
        let Some(append_lock) = prepared.filter(|_| !is_applied()) else {
            self.rebuilds.deliver(Received::File(meta, file));
            self.lost_tail.check_complete().await?;
            return self.skip_checkpoint(chunk.vote).await;
        };
        if let Some(incoming) = &file.incoming {
            incoming.hold_lock(append_lock);
        }
        let installed =
            self.raft.install_full_snapshot(chunk.vote, Snapshot { meta, snapshot: file }).await;
        let response = installed.map_err(io::Error::other)?;
        if self.tracker.checkpoint() == Some(chunk.last) {
            self.rebuilds.deliver(Received::Installed);
        }
        self.lost_tail.check_complete().await?;
        Ok(Response::SnapshotDone { vote: response.vote })
    }
}

impl RequestHandler {
    /// Answers a checkpoint that this server doesn't need, after the library has taken it as a heartbeat.
    ///
    /// The leader counts the answer towards its lease (`notify_heartbeat_progress` in openraft's
    /// `replication/snapshot_transmitter.rs`). So the library must store the leader's vote and refuse other candidates from
    /// now on, or else name the later vote that it has given.
    async fn skip_checkpoint(&self, leader: Vote) -> io::Result<Response> {
        let _append_lock = self.receiving.append_lock.read().await;
        self.granted.renew();
        let response = self.raft.append_entries(heartbeat(leader, None)).await;
        let vote = match response.map_err(io::Error::other)? {
            Ok(_) | Err(AppendError::Conflict { .. }) => leader,
            Err(AppendError::HigherVote(later)) => later,
        };
        Ok(Response::SnapshotDone { vote })
    }

    /// Prepares the library for a checkpoint at `last`: waits until all earlier append requests are done, and blocks later
    /// ones until the state machine has the checkpoint, which releases the lock.
    /// Returns `None` if this server already holds the entries and needs no checkpoint.
    ///
    /// The library drops the entries before a checkpoint as soon as it receives it. If it still has to apply some of them,
    /// it doesn't find them and panics (openraft issue 2116). And if entries of the same leader after the checkpoint are in
    /// the log already, it treats them as not written.
    async fn prepare_install(&self, vote: Vote, last: EntryId) -> io::Result<Option<AppendLock>> {
        let guard = Arc::clone(&self.receiving.append_lock).write_owned().await;
        self.granted.renew();
        let nothing = |committed| heartbeat(vote, committed);
        // The response comes when the library has passed all earlier entries to the log. It doesn't wait for them to be on
        // disk (`handle_append_entries` in its `engine/engine_impl.rs`), but would take them to be after the checkpoint.
        let _ = self.raft.append_entries(nothing(None)).await.map_err(io::Error::other)?;
        self.log.barrier().await?;
        if self.log.id_at(last.index)? == Some(last) {
            let committed = self.raft.append_entries(nothing(Some(last))).await;
            if committed.map_err(io::Error::other)?.is_ok() {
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

/// Returns a leader's request without entries. It names an entry that is committed, if there is one.
fn heartbeat(vote: Vote, committed: Option<EntryId>) -> AppendEntriesRequest<Types> {
    let committed = committed.map(to_log_id);
    AppendEntriesRequest {
        vote,
        prev_log_id: committed,
        entries: Vec::new(),
        leader_commit: committed,
    }
}

fn refuse(reason: &str) -> Response {
    Response::Refused(String::from(reason))
}
