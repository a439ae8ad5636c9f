//! Replaces a leader that is gone without waiting for the Raft library's timeouts, which remain as the fallback.
//!
//! A follower asks each new leader for the length of its lease. When that lease ends without a message, it probes the
//! leader. Connections that break or are refused are a hint that the leader is gone; silence is one after a timeout. A hint
//! proves nothing: it only frees this follower to vote, and an election needs a majority of such followers.

mod campaign;
mod patience;

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::RwLock;
use tokio::time::{Instant, sleep, sleep_until};

use self::patience::Patience;
use crate::config::{Config, FastFailover};
use crate::lease::GrantedLease;
use crate::lost_tail::LostTail;
use crate::peer::{NodeId, Peer};
use crate::raft::codec::{Request, Response};
use crate::raft::network::{CallError, Network, to_peer};
use crate::raft::{Raft, Vote};
use crate::tasks::Stop;

/// The steps in a lease. A step is the unit of the pauses in a failover.
pub(crate) const LEASE_STEPS: u32 = 12;

/// The steps between two probes of a leader that answers, but sends nothing.
const PROBE_STEPS: u32 = 5;

/// The follower's side of a fast failover.
pub(crate) struct Failover {
    pub(crate) id: NodeId,
    pub(crate) config: Config,
    pub(crate) step: Duration,
    pub(crate) raft: Raft,
    pub(crate) network: Network,
    pub(crate) granted: Arc<GrantedLease>,
    pub(crate) lost_tail: Arc<LostTail>,
    /// Taken alone by a vote, so that no lease is granted between its check and its effect.
    pub(crate) append_lock: Arc<RwLock<()>>,
}

impl Failover {
    pub(crate) async fn run(self, timing: FastFailover, stop: Stop) {
        let mut patience = Patience::new(timing, Instant::now());
        let watch = async {
            while let Some((vote, leader)) = self.next_leader(None).await {
                tokio::select! {
                    biased;
                    next = self.next_leader(Some(vote)) => {
                        if next.is_none() {
                            return;
                        }
                    }
                    () = self.follow(vote, &leader, &mut patience) => {}
                }
            }
        };
        tokio::select! {
            biased;
            () = stop.stopped() => {}
            _ = futures::future::join(self.campaign_after_start(), watch) => {}
        }
    }

    /// Waits for a leader other than `known`. This server counts only as a successor. `None` if the library has stopped.
    async fn next_leader(&self, known: Option<Vote>) -> Option<(Vote, Peer)> {
        let mut metrics = self.raft.server_metrics();
        loop {
            {
                let metrics = metrics.borrow_and_update();
                let (vote, id) = (metrics.vote, metrics.vote.leader_id.voted_for);
                if vote.committed
                    && known.map_or(id != self.id, |known| known != vote)
                    && let Some(node) = metrics.membership_config.membership().get_node(&id)
                {
                    return Some((vote, to_peer(id, node)));
                }
            }
            metrics.changed().await.ok()?;
        }
    }

    /// Watches one leader, and campaigns whenever it seems to be gone. Never returns.
    async fn follow(&self, vote: Vote, leader: &Peer, patience: &mut Patience) {
        let lease = self.stated_lease(vote, leader, patience).await;
        loop {
            let renewed = self.granted.renewed();
            let end = Instant::now().max(renewed + lease);
            sleep_until(end).await;
            patience.observe(end.elapsed(), Instant::now());
            if self.granted.renewed() != renewed {
                continue;
            }
            let hint = tokio::select! {
                biased;
                is_silent = self.wait_out(renewed, patience) => is_silent.then_some("is silent"),
                hint = self.probe_until_gone(vote, leader, lease) => Some(hint),
            };
            if let Some(hint) = hint
                && self.granted.renewed() == renewed
                && self.granted.release(vote, lease)
            {
                let seconds = renewed.elapsed().as_secs_f32();
                let name = &leader.name;
                tracing::warn!("the leader '{name}' {hint}; last contact {seconds:.1} s ago");
                self.campaign(vote).await;
                while self.granted.renewed() == renewed {
                    sleep(lease).await;
                }
            }
            patience.observe(self.granted.renewed().saturating_duration_since(end), Instant::now());
        }
    }

    /// Asks until the leader states a lease. Older ones never do, and others not while a server is older.
    async fn stated_lease(&self, vote: Vote, leader: &Peer, patience: &mut Patience) -> Duration {
        let mut pause = self.step;
        loop {
            let sent = Instant::now();
            if let Ok(Response::Leads(Some(lease))) = self.probe(vote, leader).await {
                patience.observe(sent.elapsed(), Instant::now());
                return lease;
            }
            sleep(pause).await;
            pause = (pause * 2).min(self.config.election_timeout_max);
        }
    }

    async fn probe(&self, vote: Vote, leader: &Peer) -> Result<Response, CallError> {
        self.network.call(leader, Request::Probe(vote), self.network.timeout).await
    }

    /// Returns whether the leader stays silent for too long. Time in which this server stalls doesn't count.
    async fn wait_out(&self, renewed: Instant, patience: &mut Patience) -> bool {
        let mut waited = Duration::ZERO;
        while waited < patience.timeout(Instant::now()) {
            let began = Instant::now();
            sleep(self.step).await;
            if self.granted.renewed() != renewed {
                return false;
            }
            waited += began.elapsed().min(self.step * 2);
            patience.observe(began.elapsed().saturating_sub(self.step), Instant::now());
        }
        true
    }

    /// Returns the hint as soon as there is one.
    async fn probe_until_gone(&self, vote: Vote, leader: &Peer, lease: Duration) -> &'static str {
        let mut has_failed = false;
        loop {
            let sent = Instant::now();
            match self.probe(vote, leader).await {
                Ok(Response::Deposed) => return "has stepped down",
                // One failure may be a reset, and a late one the timeout of a busy machine.
                Err(CallError::Transport(_)) if sent.elapsed() < lease => {
                    if std::mem::replace(&mut has_failed, true) {
                        return "accepts no connection";
                    }
                }
                Ok(_) | Err(_) => {
                    has_failed = false;
                    sleep(self.step * PROBE_STEPS).await;
                }
            }
        }
    }
}
