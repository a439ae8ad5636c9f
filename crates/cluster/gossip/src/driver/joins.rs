//! Joins in progress: those of callers, and the return to the members of the member file.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::config::Config;
use crate::error::SyncError;
use crate::handle::{JoinReport, SharedState};
use crate::id::Id;
use crate::serf::Join;

/// The caller of a rejoin. Those of others count from 1.
const REJOIN: u64 = 0;

/// A caller's join in progress.
struct PendingJoin {
    report: JoinReport,
    missing: usize,
    reply: oneshot::Sender<JoinReport>,
}

pub(super) struct Joins {
    pending: BTreeMap<u64, PendingJoin>,
    last_caller: u64,
    /// Members from the member file and their addresses. After a restart they are tried one after another until
    /// one responds. From then on, those that haven't been met are tried at intervals, since they may be on the
    /// other side of a partition.
    rejoin: VecDeque<(String, SocketAddr)>,
    /// Time of the next attempt; `None` while one is in progress.
    rejoin_at: Option<Instant>,
    /// When the attempts end.
    rejoin_until: Instant,
    /// Number of attempts in this round.
    rejoin_attempts: usize,
    interval: Duration,
}

impl Joins {
    pub(super) fn new(
        rejoin: VecDeque<(String, SocketAddr)>,
        now: Instant,
        config: &Config,
    ) -> Self {
        Self {
            pending: BTreeMap::new(),
            last_caller: REJOIN,
            rejoin,
            rejoin_at: Some(now),
            rejoin_until: now + config.reconnect_timeout,
            rejoin_attempts: 0,
            interval: config.timing.reconnect_interval,
        }
    }

    /// Takes a caller's request, and returns the joins to start.
    pub(super) fn begin(
        &mut self,
        addresses: &[SocketAddr],
        replay_events: bool,
        is_leaving: bool,
        reply: oneshot::Sender<JoinReport>,
    ) -> Vec<Join> {
        if is_leaving || addresses.is_empty() {
            let failures = addresses
                .iter()
                .map(|address| (*address, "this member is leaving its pool".to_owned()));
            let _ = reply.send(JoinReport { reached: 0, failures: failures.collect() });
            return Vec::new();
        }
        self.last_caller += 1;
        self.pending.insert(
            self.last_caller,
            PendingJoin { report: JoinReport::default(), missing: addresses.len(), reply },
        );
        addresses
            .iter()
            .map(|&to| Join { to, caller: Some(self.last_caller), replay_events })
            .collect()
    }

    pub(super) fn finish(
        &mut self,
        now: Instant,
        join: Join,
        result: Result<(), SyncError>,
        shared: &SharedState,
    ) {
        let Some(caller) = join.caller else { return };
        let Some(mut pending) = self.pending.remove(&caller) else {
            return self.finish_rejoin(
                now,
                result.is_ok(),
                shared.roster().members.up().nth(1).is_none(),
            );
        };
        pending.missing -= 1;
        match result {
            Ok(()) => pending.report.reached += 1,
            Err(reason) => pending.report.failures.push((join.to, reason.to_string())),
        }
        if pending.missing == 0 {
            let _ = pending.reply.send(pending.report);
        } else {
            self.pending.insert(caller, pending);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.rejoin_at.filter(|_| !self.rejoin.is_empty())
    }

    pub(super) fn end_rejoins(&mut self) {
        self.rejoin.clear();
    }

    /// Returns the next attempt to rejoin a member from the member file, if it is time.
    pub(super) fn next_rejoin(&mut self, now: Instant, shared: &SharedState) -> Option<Join> {
        self.rejoin_at.take_if(|at| *at <= now)?;
        // The pool itself reconnects to members that it knows.
        let roster = shared.roster();
        self.rejoin.retain(|(name, _)| {
            now < self.rejoin_until && roster.members.published(Id::of(name)).is_none()
        });
        let to = self.rejoin.front()?.1;
        self.rejoin.rotate_left(1);
        self.rejoin_attempts += 1;
        Some(Join { to, caller: Some(REJOIN), replay_events: true })
    }

    fn finish_rejoin(&mut self, now: Instant, is_joined: bool, is_alone: bool) {
        // While this member is alone, the next one is tried at once until all were tried.
        let is_urgent = !is_joined && is_alone && self.rejoin_attempts < self.rejoin.len();
        if is_alone && !is_urgent {
            self.rejoin_attempts = 0;
        }
        self.rejoin_at = Some(if is_urgent { now } else { now + self.interval });
    }
}
