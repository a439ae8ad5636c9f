//! Makes a leader step down that cannot commit: one whose disk hangs, or that has lost its quorum.
//!
//! The Raft library stays leader as long as a majority responds to its heartbeats, and heartbeats need no disk. A leader
//! whose disk hangs would keep its lease forever, though none of its writes become durable here, and it couldn't even save
//! the vote for a successor. So the duration of the oldest unfinished write is bounded. When it exceeds the minimum election
//! timeout, which is noticed within a heartbeat interval, this server no longer acts as leader. It transfers leadership to
//! the most up-to-date voter and sends no more heartbeats, so that the others hold an election if the transfer fails. When
//! the disk works again, the server rejoins as a follower.
//!
//! The library also stays leader without a quorum. Such a leader can't commit anything, but if the others still receive its
//! heartbeats, they don't elect one that can (etcd solves this with CheckQuorum). So a leader that had no quorum for two
//! maximum election timeouts steps down, and sends no messages until the others had time for an election. One timeout would
//! be too short, since a response may wait for a follower's disk. If it is still leader then, because no other server can be
//! elected either, it sends messages again for a while, and so on in turns: its log may be the only one that can win.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use openraft::{Instant as _, RaftMetrics, ServerState};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::config::Config;
use crate::log::{EntryId, Log};
use crate::peer::NodeId;
use crate::raft::watch::Published;
use crate::raft::{Raft, Types, from_log_id};
use crate::tasks::Stop;

/// Whether this server, if it is leader, can act as one. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderHealth {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    is_stalled: AtomicBool,
    lacks_quorum: AtomicBool,
    is_silent: AtomicBool,
    /// The last term in which this leader began a leadership transfer. The library doesn't let it lead again in that term.
    transferred_term: AtomicU64,
    changed: Notify,
    became_blocked: Notify,
}

impl LeaderHealth {
    /// Marks the leadership of this term as transferred: from now on its lease is void.
    pub(crate) fn mark_transferred(&self, term: u64) {
        self.shared.transferred_term.fetch_max(term, Ordering::AcqRel);
        self.shared.changed.notify_waiters();
    }

    fn set_stalled(&self, is_stalled: bool) {
        self.set(&self.shared.is_stalled, is_stalled);
    }

    fn set_lacks_quorum(&self, is_unheard: bool) {
        self.set(&self.shared.lacks_quorum, is_unheard);
    }

    fn set(&self, flag: &AtomicBool, value: bool) {
        if flag.swap(value, Ordering::AcqRel) != value {
            self.shared.changed.notify_waiters();
            if value {
                self.shared.became_blocked.notify_waiters();
            }
        }
    }

    fn is_stalled(&self) -> bool {
        self.shared.is_stalled.load(Ordering::Acquire)
    }

    /// Returns whether this server is leader to the library, but no majority responds to it.
    pub(crate) fn lacks_quorum(&self) -> bool {
        self.shared.lacks_quorum.load(Ordering::Acquire)
    }

    /// Returns whether a leader on this server can't commit entries.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_stalled() || self.lacks_quorum()
    }

    /// Returns whether this server sends no messages, so that its peers elect another leader.
    pub(crate) fn is_silent(&self) -> bool {
        self.shared.is_silent.load(Ordering::Acquire)
    }

    /// Returns whether this server, which is leader of this term, may act as one.
    pub(crate) fn may_lead(&self, term: u64) -> bool {
        !self.is_blocked() && self.shared.transferred_term.load(Ordering::Acquire) < term
    }

    /// Returns at the next change. Changes before the first poll of the future are missed.
    pub(crate) async fn changed(&self) {
        self.shared.changed.notified().await;
    }

    /// Returns as soon as a leader on this server can't commit entries.
    pub(crate) async fn blocked(&self) {
        let mut aside = pin!(self.shared.became_blocked.notified());
        aside.as_mut().enable();
        if !self.is_blocked() {
            aside.await;
        }
    }
}

/// Checks at intervals that the log can be written and that a leader has a quorum, and makes it step down otherwise.
pub(crate) struct Watchdog {
    pub(crate) id: NodeId,
    pub(crate) raft: Raft,
    pub(crate) log: Log,
    pub(crate) health: LeaderHealth,
    /// Time between two checks.
    pub(crate) interval: Duration,
    /// Maximum duration of a write.
    pub(crate) write_timeout: Duration,
    /// Maximum time since the last response of a peer that counts as responsive.
    pub(crate) response_timeout: Duration,
    /// The current loss of the quorum, if there is one.
    pub(crate) quorum_loss: Option<QuorumLoss>,
}

/// A period in which a leader had no quorum.
pub(crate) struct QuorumLoss {
    term: u64,
    lost_since: Instant,
}

/// Maximum election timeouts without a quorum after which a leader steps down.
const QUORUM_TIMEOUTS: u32 = 2;

/// Maximum election timeouts for which a leader without a quorum then sends no messages. A follower stands for election
/// after at most two, and needs time to be elected.
const SILENT_TIMEOUTS: u32 = 4;

/// Maximum election timeouts for which it then sends messages again, before the next silence.
const SENDING_TIMEOUTS: u32 = 2;

impl Watchdog {
    pub(crate) fn new(
        id: NodeId,
        raft: &Raft,
        log: &Log,
        health: &LeaderHealth,
        config: &Config,
    ) -> Self {
        Self {
            id,
            raft: raft.clone(),
            log: log.clone(),
            health: health.clone(),
            interval: config.heartbeat_interval,
            write_timeout: config.election_timeout_min,
            response_timeout: config.election_timeout_max,
            quorum_loss: None,
        }
    }

    pub(crate) async fn run(mut self, stop: Stop) {
        let mut last_check = Instant::now();
        loop {
            tokio::select! {
                biased;
                () = stop.stopped() => return,
                () = scheduler::grid::sleep(self.interval) => {}
            }
            // If this task was delayed, responses may have been, too.
            let is_late = last_check.elapsed() > self.interval * 2;
            last_check = Instant::now();
            if is_late {
                // Without current data the server isn't silenced.
                self.health.shared.is_silent.store(false, Ordering::Release);
            } else {
                self.check_quorum(last_check);
            }
            let stalled_for = self.log.stalled_for();
            if stalled_for <= self.write_timeout {
                if self.health.is_stalled() {
                    tracing::warn!("the log is writable again");
                    self.health.set_stalled(false);
                }
                continue;
            }
            let Some((term, successor)) = self.successor() else {
                continue;
            };
            if !self.health.is_stalled() {
                tracing::error!(
                    seconds = stalled_for.as_secs_f32(),
                    "writes to the log hang, stepping down as leader"
                );
                self.health.set_stalled(true);
            }
            if let Some(successor) = successor {
                self.health.mark_transferred(term);
                // If the request is lost, the others start an election, since the transfer also ends the heartbeats.
                if self.raft.trigger().transfer_leader(successor).await.is_err() {
                    return;
                }
            }
        }
    }

    /// Checks that a leader has a quorum. Otherwise it steps down, and alternates between silence and sending.
    fn check_quorum(&mut self, now: Instant) {
        let (term, leads, acked) = {
            let metrics = self.raft.latest();
            let has_others = metrics.membership_config.membership().voter_ids().count() > 1;
            let leads = metrics.state == ServerState::Leader && metrics.running_state.is_ok();
            (metrics.current_term, leads && has_others, metrics.last_quorum_acked)
        };
        let timeout = self.response_timeout * QUORUM_TIMEOUTS;
        let was_answered = acked.is_some_and(|acked| acked.elapsed() < timeout);
        if !leads || was_answered {
            if self.quorum_loss.take().is_some() && self.health.lacks_quorum() && leads {
                tracing::info!("a majority of the servers responds again, resuming as leader");
            }
            self.health.shared.is_silent.store(false, Ordering::Release);
            self.health.set_lacks_quorum(false);
            return;
        }
        let since = match &self.quorum_loss {
            Some(unheard) if unheard.term == term => unheard.lost_since,
            // A new leader gets the same time for its first responses.
            _ => {
                self.quorum_loss = Some(QuorumLoss { term, lost_since: now });
                now
            }
        };
        let lost_for = now.saturating_duration_since(since);
        let grace_period = if acked.is_some() { self.interval } else { timeout };
        if lost_for < grace_period {
            return;
        }
        if !self.health.lacks_quorum() {
            tracing::warn!("no majority of the servers responds, stepping down as leader");
            self.health.set_lacks_quorum(true);
        }
        let round = self.response_timeout * (SILENT_TIMEOUTS + SENDING_TIMEOUTS);
        let in_round = (lost_for - grace_period).as_nanos() % round.as_nanos().max(1);
        let is_silent = in_round < (self.response_timeout * SILENT_TIMEOUTS).as_nanos();
        self.health.shared.is_silent.store(is_silent, Ordering::Release);
    }

    /// Returns the current term and the best successor, if this server leads a cluster with other voters. There is no
    /// successor if leadership was already transferred in this term.
    fn successor(&self) -> Option<(u64, Option<NodeId>)> {
        let metrics = self.raft.latest();
        let term = metrics.current_term;
        let has_others = metrics.membership_config.membership().voter_ids().count() > 1;
        let leads = metrics.state == ServerState::Leader;
        let has_handed_over = self.health.shared.transferred_term.load(Ordering::Acquire) >= term;
        let successor = || responsive_voters(&metrics, self.id, self.response_timeout).pop();
        (leads && has_others).then(|| {
            let successor = if has_handed_over { None } else { successor() };
            (term, successor.map(|(_, id)| id))
        })
    }
}

/// Returns the other voters that responded to this leader within `max_silence`, each with the last entry it holds, the most
/// up-to-date one last.
pub(crate) fn responsive_voters(
    metrics: &RaftMetrics<Types>,
    id: NodeId,
    max_silence: Duration,
) -> Vec<(Option<EntryId>, NodeId)> {
    let mut found = Vec::new();
    for voter in metrics.membership_config.membership().voter_ids() {
        let acked = metrics.heartbeat.as_ref();
        let acked = acked.and_then(|acked| *acked.get(&voter)?);
        let held = metrics.replication.as_ref();
        let held = held.and_then(|held| *held.get(&voter)?);
        if voter != id && acked.is_some_and(|acked| acked.elapsed() < max_silence) {
            found.push((held.map(from_log_id), voter));
        }
    }
    found.sort_unstable();
    found
}
