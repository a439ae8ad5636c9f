//! Makes a leader step down that cannot commit: one whose disk hangs, or that has lost its quorum.
//!
//! The Raft library stays leader as long as a majority responds to its heartbeats, and heartbeats need no disk. A leader
//! whose disk hangs would keep its lease forever, though none of its writes become durable here, and it couldn't even save
//! the vote for a successor. So when a write has taken the minimum election timeout, which is noticed within a heartbeat
//! interval, the leader looks for a voter that does better: one that has stored what the leader couldn't, in a fraction of
//! the time. If there is one, this server no longer acts as leader. It transfers leadership and sends no more heartbeats, so
//! that the others hold an election if the transfer fails. When the disk works again, the server rejoins as a follower.
//! Otherwise the disks of the others are as slow, and it stays: writes are slow with any leader, and reads need none of them.
//!
//! A disk may also finish each write in time, and yet fall ever further behind. If commits wait for it, because the leader
//! doesn't reach enough followers to do without it, the leader looks for a voter that has kept up.
//!
//! The library also stays leader without a quorum. Such a leader can't commit anything, but if the others still receive its
//! heartbeats, they don't elect one that can (etcd solves this with CheckQuorum). So a leader that had no quorum for two
//! maximum election timeouts steps down, and sends no messages until the others had time for an election. One timeout would
//! be too short, since a response may wait while a follower saves its vote. If it is still leader then, because no other server can be
//! elected either, it sends messages again for a while, and so on in turns: its log may be the only one that can win.
//!
//! A follower whose disk hangs still responds to heartbeats. So a quorum also counts as lost if it needs such a follower,
//! while the other voters could form one without it. They can when only this leader is cut off from some of them.
//!
//! The library's `quorum_loss_probe_interval` also alternates between silence and sending, but can't replace this. It counts
//! every response to a heartbeat, so it misses the follower whose disk hangs. It falls silent after one maximum election
//! timeout, which is too short. And it only holds messages back: the leader keeps its role, and pending proposals keep waiting.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use openraft::{Instant as _, RaftMetrics, ServerState};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::backlog::Backlog;
use crate::config::Config;
use crate::log::{EntryId, Log};
use crate::peer::NodeId;
use crate::raft::link::{Links, Waits};
use crate::raft::network::Network;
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
    pub(crate) raft: Raft,
    pub(crate) log: Log,
    pub(crate) links: Links,
    pub(crate) health: LeaderHealth,
    /// Time between two checks.
    pub(crate) interval: Duration,
    /// Duration of a write after which a leader looks for a better one.
    pub(crate) write_timeout: Duration,
    /// Maximum time since the last response of a peer that counts as responsive.
    pub(crate) response_timeout: Duration,
    /// The current loss of the quorum, if there is one.
    pub(crate) quorum_loss: Option<QuorumLoss>,
    /// Since when this leader's quorum has needed a follower that stores nothing.
    pub(crate) starved_since: Option<Instant>,
    /// When that last made the quorum count as lost. Only responses to later heartbeats restore it.
    pub(crate) voided_at: Option<Instant>,
    /// When this leader last logged that it stays in spite of its disk.
    pub(crate) warned: Option<Instant>,
    /// The entries of this leader that are neither on its disk nor committed.
    backlog: Backlog,
}

/// A wait for this server's disk that is too long for a leader.
#[derive(Clone, Copy)]
struct Stall {
    duration: Duration,
    /// The entry that a voter must have stored to do better.
    index: u64,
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

/// How many times as fast as the leader a voter must write to do better. One step of the log takes up to two syncs, and the
/// syncs of equal disks vary.
const BETTER_FACTOR: u32 = 4;

/// The syncs that an election may take: two at the candidate, two at its voters, three for its first entry, and a split vote.
const ELECTION_SYNCS: u32 = 13;

/// How long a quorum may need a follower that stores nothing. It doesn't shrink with the timeouts, since disks don't get faster.
const STARVED_MAX: Duration = Duration::from_secs(10);

/// How long commits may wait for a disk that is behind. A burst of writes alone is no reason to change the leader.
const BACKLOG_MAX: Duration = Duration::from_secs(10);

/// Time between two log lines about slow disks.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

impl Watchdog {
    pub(crate) fn new(raft: &Raft, network: &Network, config: &Config) -> Self {
        Self {
            raft: raft.clone(),
            log: network.log.clone(),
            links: network.links.clone(),
            health: network.health.clone(),
            interval: config.heartbeat_interval,
            write_timeout: config.election_timeout_min,
            response_timeout: config.election_timeout_max,
            quorum_loss: None,
            starved_since: None,
            voided_at: None,
            warned: None,
            backlog: Backlog::default(),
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
            let metrics = self.raft.latest();
            let Some(stall) = self.check_disk(&metrics, last_check) else {
                if self.health.is_stalled() {
                    tracing::warn!("the log is writable again");
                    self.health.set_stalled(false);
                }
                continue;
            };
            let has_others = metrics.membership_config.membership().voter_ids().count() > 1;
            if metrics.state != ServerState::Leader || !has_others {
                continue;
            }
            let term = metrics.current_term;
            let has_handed_over =
                self.health.shared.transferred_term.load(Ordering::Acquire) >= term;
            let successor = self.better_voter(&metrics, stall).filter(|_| !has_handed_over);
            if successor.is_none() && !has_handed_over {
                self.warn_of_slow_disks(stall.duration);
                continue;
            }
            if !self.health.is_stalled() {
                // The library calls this server leader until its disk has saved the successor's term.
                let action = if has_handed_over { "" } else { ", stepping down as leader" };
                let seconds = stall.duration.as_secs_f32();
                tracing::error!(seconds, "writes to the log hang or are far behind{action}");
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

    /// Returns the stall, if a write takes too long, or commits have waited too long for earlier writes.
    fn check_disk(&mut self, metrics: &RaftMetrics<Types>, now: Instant) -> Option<Stall> {
        let written_end = self.log.written_end();
        if metrics.state == ServerState::Leader {
            let committed_end = metrics.cluster_committed.map_or(0, |id| from_log_id(id).index + 1);
            let last = metrics.last_log_index.unwrap_or(0);
            self.backlog.observe(written_end.max(committed_end), last, now);
        } else {
            self.backlog.clear();
        }
        let duration = self.log.stalled_for();
        if duration > self.write_timeout {
            return Some(Stall { duration, index: written_end });
        }
        let duration = self.backlog.age(now);
        let index = self.backlog.last_older_than(duration / BETTER_FACTOR, now)?;
        (duration >= BACKLOG_MAX && self.outlasts_election(metrics, duration))
            .then_some(Stall { duration, index })
    }

    /// Returns whether entries have waited for longer than the fastest known disks would take for an election.
    ///
    /// A shorter wait doesn't show a worse disk: a server that begins a segment and drops another needs about eight syncs for
    /// the entries that an equal disk stores with one.
    fn outlasts_election(&self, metrics: &RaftMetrics<Types>, wait: Duration) -> bool {
        let voters = metrics.membership_config.membership().voter_ids();
        let heard = voters.filter(|id| is_heard(metrics, *id, self.response_timeout));
        let syncs = heard.filter_map(|id| self.links.waits(id)).map(Waits::longest);
        syncs.chain(self.log.last_sync()).any(|sync| sync * ELECTION_SYNCS < wait)
    }

    /// Checks that a leader has a quorum. Otherwise it steps down, and alternates between silence and sending.
    fn check_quorum(&mut self, now: Instant) {
        let (term, leads, acked, is_starved) = {
            let metrics = self.raft.latest();
            let has_others = metrics.membership_config.membership().voter_ids().count() > 1;
            let leads = metrics.state == ServerState::Leader && metrics.running_state.is_ok();
            let is_starved = leads && self.is_starved(&metrics);
            (metrics.current_term, leads && has_others, metrics.last_quorum_acked, is_starved)
        };
        let timeout = self.response_timeout * QUORUM_TIMEOUTS;
        // A follower that is back after a partition has owed a response for long too, but soon gives it.
        self.starved_since = is_starved.then(|| self.starved_since.unwrap_or(now));
        if self.starved_since.is_some_and(|since| now - since >= STARVED_MAX) {
            self.voided_at = Some(now);
        }
        let age_max = self.voided_at.map_or(timeout, |at| timeout.min(now - at));
        let was_answered = acked.is_some_and(|acked| acked.elapsed() < age_max);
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
            if self.health.shared.transferred_term.load(Ordering::Acquire) >= term {
                tracing::info!("this server has handed over, and doesn't follow a successor yet");
            } else if is_starved {
                tracing::warn!(
                    "no majority of the servers stores entries, stepping down as leader"
                );
            } else {
                tracing::warn!("no majority of the servers responds, stepping down as leader");
            }
            self.health.set_lacks_quorum(true);
        }
        let round = self.response_timeout * (SILENT_TIMEOUTS + SENDING_TIMEOUTS);
        let in_round = (lost_for - grace_period).as_nanos() % round.as_nanos().max(1);
        let is_silent = in_round < (self.response_timeout * SILENT_TIMEOUTS).as_nanos();
        self.health.shared.is_silent.store(is_silent, Ordering::Release);
    }

    /// Returns the most up-to-date voter that does better than this leader.
    fn better_voter(&self, metrics: &RaftMetrics<Types>, stall: Stall) -> Option<NodeId> {
        let does_better = |id| {
            let is_ahead = held_by(metrics, id).is_some_and(|held| held.index >= stall.index);
            is_ahead && self.stores_well_within(id, stall.duration)
        };
        if !self.may_others_do_better(metrics, does_better) {
            return None;
        }
        let voters = responsive_voters(metrics, &self.links, self.response_timeout);
        voters.into_iter().map(|(_, id)| id).rfind(|id| does_better(*id))
    }

    /// Returns whether each majority that this leader hears waits for a follower's disk, while a successor's might not.
    fn is_starved(&self, metrics: &RaftMetrics<Types>) -> bool {
        let owed_by = |id: &NodeId| {
            if *id == metrics.id {
                return Some(Duration::ZERO);
            }
            let waits = self.links.waits(*id);
            waits.filter(|_| is_heard(metrics, *id, self.response_timeout)).map(|it| it.current)
        };
        let sets = metrics.membership_config.membership().get_joint_config();
        let owed_by_majorities = sets.iter().filter_map(|voters| {
            let mut owed = Vec::from_iter(voters.iter().filter_map(owed_by));
            owed.sort_unstable();
            owed.get(voters.len() / 2).copied()
        });
        // The caller acts only after the further wait.
        owed_by_majorities.max().is_some_and(|owed| {
            owed > self.response_timeout
                && self.outlasts_election(metrics, owed + STARVED_MAX)
                && self.may_others_do_better(metrics, |id| self.stores_well_within(id, owed))
        })
    }

    /// Returns whether a follower stores entries in a fraction of this time.
    fn stores_well_within(&self, id: NodeId, time: Duration) -> bool {
        self.links.waits(id).is_some_and(|it| it.longest() * BETTER_FACTOR < time)
    }

    /// Returns whether the other voters may have a majority that does better. Otherwise no successor would commit sooner.
    ///
    /// A voter that this leader doesn't hear may be fast, and in reach of the successor.
    fn may_others_do_better(
        &self,
        metrics: &RaftMetrics<Types>,
        does_better: impl Fn(NodeId) -> bool,
    ) -> bool {
        let may_be_fast = |id: &&NodeId| {
            **id != metrics.id
                && (does_better(**id) || !is_heard(metrics, **id, self.response_timeout))
        };
        let sets = metrics.membership_config.membership().get_joint_config();
        sets.iter().all(|voters| voters.iter().filter(may_be_fast).count() * 2 > voters.len())
    }

    fn warn_of_slow_disks(&mut self, stalled_for: Duration) {
        if self.warned.is_none_or(|warned| warned.elapsed() >= WARNING_INTERVAL) {
            self.warned = Some(Instant::now());
            tracing::warn!(
                seconds = stalled_for.as_secs_f32(),
                "writes to the log are slow; staying leader, since the other servers do no better"
            );
        }
    }
}

/// Returns the last entry that a member has acknowledged to this leader.
fn held_by(metrics: &RaftMetrics<Types>, id: NodeId) -> Option<EntryId> {
    metrics.replication.as_ref()?.get(&id)?.map(from_log_id)
}

fn is_heard(metrics: &RaftMetrics<Types>, id: NodeId, max_silence: Duration) -> bool {
    let acked = metrics.heartbeat.as_ref().and_then(|acked| *acked.get(&id)?);
    acked.is_some_and(|acked| acked.elapsed() < max_silence)
}

/// Returns whether a member has responded to this leader within `max_silence`. Heartbeats are not enough if it has owed a
/// response to entries for that long, which others have stored: its disk may hang.
pub(crate) fn is_responsive(
    metrics: &RaftMetrics<Types>,
    links: &Links,
    id: NodeId,
    max_silence: Duration,
) -> bool {
    let is_behind = held_by(metrics, id) < metrics.cluster_committed.map(from_log_id);
    let is_stuck = is_behind && links.waits(id).is_some_and(|waits| waits.current >= max_silence);
    is_heard(metrics, id, max_silence) && !is_stuck
}

/// Returns the other voters that are [responsive](is_responsive), each with the last entry it holds, the most up-to-date one
/// last.
pub(crate) fn responsive_voters(
    metrics: &RaftMetrics<Types>,
    links: &Links,
    max_silence: Duration,
) -> Vec<(Option<EntryId>, NodeId)> {
    let voters = metrics.membership_config.membership().voter_ids();
    let voters =
        voters.filter(|id| *id != metrics.id && is_responsive(metrics, links, *id, max_silence));
    let mut found: Vec<_> = voters.map(|id| (held_by(metrics, id), id)).collect();
    found.sort_unstable();
    found
}
