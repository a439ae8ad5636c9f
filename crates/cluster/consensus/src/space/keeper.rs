//! The task that keeps the reserve complete, and acts when it can't.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use openraft::ServerState;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::{Space, SpaceState};
use crate::checkpoint;
use crate::checkpointer::Checkpoints;
use crate::disk::is_out_of_space;
use crate::leader_health::responsive_voters;
use crate::log::Log;
use crate::raft::Raft;
use crate::raft::codec::Request;
use crate::raft::machine::CheckpointTracker;
use crate::raft::network::{Network, to_peer};
use crate::raft::watch::Published;
use crate::tasks::{self, Stop};

/// Time between two checks of the reserve, and between two notices. Each new segment causes a check, too.
const INTERVAL: Duration = Duration::from_millis(500);

/// Minimum pause between two compactions of one shortage.
const COMPACTION_PAUSE: Duration = Duration::from_secs(2);

/// The pause as a multiple of the compaction before it, so that a large state doesn't keep the disk busy.
const COMPACTION_PAUSE_FACTOR: u32 = 10;

pub(crate) struct Keeper {
    pub(crate) raft: Raft,
    pub(crate) log: Log,
    pub(crate) network: Network,
    pub(crate) tracker: Arc<CheckpointTracker>,
    pub(crate) checkpoints: Checkpoints,
    /// Maximum time since the last response of a peer that may become the leader.
    pub(crate) response_timeout: Duration,
}

impl Keeper {
    pub(crate) async fn run(self, stop: Stop) {
        if self.network.disk.is_volatile() {
            return;
        }
        let (announce, compact) = (Notify::new(), Notify::new());
        tokio::select! {
            biased;
            () = stop.stopped() => {}
            () = self.keep_reserve([&announce, &compact]) => {}
            () = self.keep_announcing(&announce) => {}
            () = self.keep_compacting(&compact) => {}
        }
    }

    fn state(&self) -> &SpaceState {
        self.log.space()
    }

    /// Completes the reserve at intervals, and wakes the listeners when the space changes.
    async fn keep_reserve(&self, listeners: [&Notify; 2]) {
        let state = self.state();
        let (mut before, mut last_ample) = (Space::Ample, Instant::now());
        let (mut is_failing, mut had_lost_files) = (false, false);
        loop {
            let filled = self.fill().await;
            if let (false, Err(error)) =
                (std::mem::replace(&mut is_failing, filled.is_err()), &filled)
            {
                tracing::warn!(%error, "cannot reserve space for the case of a full disk");
            }
            state.is_short.store(matches!(filled, Ok(false)), Ordering::Release);
            let voters = self.raft.latest().membership_config.membership().voter_ids().count();
            state.has_peers.store(voters > 1, Ordering::Relaxed);
            let space = state.local();
            if space != before {
                // The disk logs the loss of its files, and its end.
                let has_lost_files = state.lost_files().is_some();
                let is_repaired = had_lost_files && space == Space::Ample;
                if !has_lost_files && !is_repaired {
                    log_change(space, &state.disk.location());
                }
                had_lost_files = has_lost_files;
                listeners.iter().for_each(|listener| listener.notify_one());
                before = space;
            }
            if space == Space::Ample {
                last_ample = Instant::now();
            } else {
                state.changed.notify_waiters();
                // Disks often fill up together, so the notices of the peers get time to arrive.
                if last_ample.elapsed() > 2 * INTERVAL {
                    self.hand_over(space).await;
                }
            }
            // Either event is a reason for the next check.
            let next = scheduler::grid::after(Instant::now(), INTERVAL);
            let _ = tokio::time::timeout_at(next, state.used.notified()).await;
        }
    }

    /// Brings the reserve to the size that it needs, as far as possible. Returns false if space is lacking.
    async fn fill(&self) -> io::Result<bool> {
        let state = self.state();
        let needed = state.base_bytes() + self.tracker.next_checkpoint_bytes();
        let held = state.reserve.bytes();
        let len = if state.is_plentiful() {
            // Changes are rare and large, because each delays the syncs of the log.
            let excess_max = needed + 16 * state.segment_bytes;
            if (needed..=needed + excess_max).contains(&held) {
                return Ok(true);
            }
            needed + (needed - state.base_bytes()).min(state.segment_bytes)
        } else {
            needed
        };
        // The other files of the agent get a little, too.
        let available =
            state.disk.free_bytes().map(|free| free.saturating_sub(state.small_segment() / 8));
        let len = available.map_or(len, |available| len.min(held.saturating_add(available)));
        if len == held {
            return Ok(held >= needed);
        }
        let reserve = Arc::clone(&state.reserve);
        match tasks::blocking(&state.disk, move || reserve.resize(len)).await {
            Ok(()) => Ok(len >= needed),
            Err(error) if is_out_of_space(&error) => Ok(state.reserve.bytes() >= needed),
            Err(error) => Err(error),
        }
    }

    /// Transfers the leadership to the most up-to-date voter with more space, if this server leads and there is one.
    async fn hand_over(&self, space: Space) {
        let health = &self.network.health;
        let (term, successor) = {
            let metrics = self.raft.latest();
            if metrics.state != ServerState::Leader || !health.may_lead(metrics.current_term) {
                return;
            }
            let mut voters =
                responsive_voters(&metrics, &self.network.links, self.response_timeout);
            voters.retain(|(_, voter)| self.state().of_peer(*voter) < space);
            (metrics.current_term, voters.pop())
        };
        if let Some((_, successor)) = successor {
            let cause = self.state().lost_files();
            let cause = cause.as_deref().unwrap_or("the disk is full");
            tracing::warn!("{cause}, handing over the leadership");
            health.mark_transferred(term);
            // It fails only if this member has stopped.
            let _ = self.raft.trigger().transfer_leader(successor).await;
        }
    }

    /// Tells all peers of each change, and repeats that during a shortage.
    async fn keep_announcing(&self, changed: &Notify) {
        loop {
            if self.state().local() == Space::Ample {
                changed.notified().await;
            }
            let (node, space) = (self.network.local.id, self.state().local());
            let membership = Arc::clone(&self.raft.latest().membership_config);
            let others = membership.membership().nodes().filter(|(id, _)| **id != node);
            let peers: Vec<_> = others.map(|(id, address)| to_peer(*id, address)).collect();
            // A lost notice is repeated or expires.
            let notify = |peer| self.network.call(peer, Request::Space { node, space }, INTERVAL);
            let calls: Vec<_> = peers.iter().map(notify).collect();
            join_all(calls).await;
            if space != Space::Ample && timeout(INTERVAL, changed.notified()).await.is_ok() {
                // Keeps the change for the next turn, which must announce the end of the shortage, too.
                if self.state().local() == Space::Ample {
                    changed.notify_one();
                }
            }
        }
    }

    /// Compacts the log at the start of a shortage, and again while it lasts and entries are applied.
    async fn keep_compacting(&self, changed: &Notify) {
        let mut compacted = None;
        loop {
            while self.state().local() == Space::Ample {
                changed.notified().await;
            }
            let (began, applied) = (Instant::now(), self.tracker.applied());
            if applied != compacted && self.state().lost_files().is_none() {
                match self.compact().await {
                    Ok(()) => compacted = self.tracker.checkpoint(),
                    Err(error) => tracing::warn!(%error, "failed to free the space of the log"),
                }
            }
            let end =
                Instant::now() + (began.elapsed() * COMPACTION_PAUSE_FACTOR).max(COMPACTION_PAUSE);
            while Instant::now() < end && self.state().local() != Space::Ample {
                sleep(INTERVAL / 10).await;
                self.state().used.notify_one();
            }
        }
    }

    /// Makes a checkpoint, and drops all that it replaces, also what is otherwise kept against damage and for slow followers.
    async fn compact(&self) -> io::Result<()> {
        // The checkpointer logs a failure. What the last checkpoint replaces is dropped in any case.
        let _ = self.checkpoints.make().await;
        let Some(newest) = self.tracker.checkpoint() else { return Ok(()) };
        let disk = Arc::clone(&self.state().disk);
        let remove_older = move || {
            let older = checkpoint::list(&*disk)?.into_iter().filter(|id| id.index < newest.index);
            older.map(checkpoint::file_name).try_for_each(|name| disk.retire(&name))
        };
        tasks::blocking(&self.state().disk, remove_older).await?;
        self.raft.trigger().purge_log(newest.index).await.map_err(io::Error::other)
    }
}

fn log_change(space: Space, directory: &str) {
    match space {
        Space::Ample => tracing::info!(directory, "the disk has space again"),
        Space::Short => tracing::error!(
            directory,
            "the disk is full, so this server uses its reserve; free space or delete data"
        ),
        Space::Full => tracing::error!(
            directory,
            "the disk is full and the reserve is used up, so this server stores no writes; free space"
        ),
    }
}
