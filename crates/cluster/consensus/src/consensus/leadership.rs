//! Publishes who leads.

use std::pin::pin;

use locks::watch;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;

use crate::metrics;
use crate::peer::Peer;
use crate::raft::Raft;
use crate::raft::network::{Network, to_peer};
use crate::tasks::Tasks;

/// The leader, as far as this server knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// Whether this server is the leader.
    pub is_leader: bool,
    /// The leader, if one is known.
    pub leader: Option<Peer>,
    /// The current term.
    pub term: u64,
}

/// Starts the task that publishes the leader, and returns the channel.
pub(super) fn watch_leadership(
    raft: &Raft,
    network: &Network,
    tasks: &Tasks,
) -> watch::Receiver<Leadership> {
    let (sender, leadership) = watch::channel(Leadership::default());
    let mut metrics = raft.server_metrics();
    let Network { health, addresses, batching, stop, .. } = network.clone();
    tasks.spawn(async move {
        let mut was_candidate = false;
        loop {
            let mut health_changed = pin!(health.changed());
            // Registers the waiter, so that no change after this point is missed.
            let _ = futures::poll!(health_changed.as_mut());
            let now = {
                let metrics = metrics.borrow_and_update();
                let membership = metrics.membership_config.membership();
                addresses.update(membership);
                batching.update(membership);
                let stands = metrics.state == ServerState::Candidate;
                if stands && !std::mem::replace(&mut was_candidate, stands) {
                    metrics::HEARTBEAT_TIMEOUT.increment(1);
                    metrics::CANDIDATE.increment(1);
                }
                was_candidate = stands;
                let term = metrics.vote.leader_id.term;
                let is_leader = metrics.state == ServerState::Leader;
                let has_stepped_down = is_leader && !health.may_lead(term);
                let leader = metrics.current_leader.filter(|_| !has_stepped_down).and_then(|id| {
                    let node = membership.get_node(&id)?;
                    Some(to_peer(id, node))
                });
                Leadership { is_leader: is_leader && !has_stepped_down, leader, term }
            };
            sender.send_if_modified(|before| {
                let is_new = *before != now;
                *before = now;
                is_new
            });
            tokio::select! {
                biased;
                () = stop.stopped() => break,
                () = health_changed => {}
                changed = metrics.changed() => {
                    if changed.is_err() {
                        break;
                    }
                }
            }
        }
        sender.send_modify(|leadership| {
            leadership.is_leader = false;
            leadership.leader = None;
        });
    });
    leadership
}
