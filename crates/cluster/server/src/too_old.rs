//! Keeps servers out of Raft that are too old: those before the previous release, and after an upgrade is finished, those
//! of the previous one.
//!
//! To Raft they are cut off, so nothing is lost: either side may have the majority, and the other waits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::{NodeId, Peer};
use futures::future::join_all;
use locks::Mutex;
use protocol::FeatureLevel;
use rpc::{CallError, Hop, Request, ServerAddress};
use tokio::time::{Instant, timeout, timeout_at};

use crate::addresses::server_changed;
use crate::directory::{self, ServerInfo};
use crate::local::LocalServer;

/// The time between two checks, and for the answer to a ping.
const INTERVAL: Duration = Duration::from_secs(1);

/// The servers that are refused. Clones share the set.
#[derive(Debug, Clone, Default)]
pub(crate) struct TooOld(Arc<Mutex<BTreeSet<NodeId>>>);

impl TooOld {
    /// Begins with the servers that were too old at their last report.
    pub(crate) fn new(ids: BTreeSet<NodeId>) -> Self {
        Self(Arc::new(Mutex::new(ids)))
    }

    pub(crate) fn contains(&self, id: NodeId) -> bool {
        self.0.lock().contains(&id)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Returns whether a message of Raft is from such a server.
    pub(crate) fn has_sent(&self, message: &Bytes) -> bool {
        !self.is_empty() && consensus::claimant_of(message).is_some_and(|id| self.contains(id))
    }
}

/// Keeps the set up to date. Never returns.
pub(crate) async fn run(local: &LocalServer) {
    let Some(gossip) = &local.gossip else { return std::future::pending().await };
    let (mut events, mut logged) = (gossip.subscribe(), BTreeSet::new());
    loop {
        let mut record = |id, name: &str, level| {
            let advice = advice(local, level);
            if advice.is_none() {
                local.too_old.0.lock().remove(&id);
                logged.remove(&id);
            } else if let Some(advice) = advice.filter(|_| logged.insert(id)) {
                local.too_old.0.lock().insert(id);
                tracing::error!(
                    "the server {name:?} is too old, and takes no part in Raft: {advice}"
                );
            }
        };
        let mut silent = local.peers();
        for member in directory::server_members(gossip).iter() {
            let server = ServerInfo::from_member(member).filter(ServerInfo::is_alive);
            let id =
                server.filter(|it| it.datacenter == local.config.datacenter).and_then(|it| it.id);
            if let Some((id, level)) = id.zip(directory::reported_level(member)) {
                record(id, &member.name, level);
                silent.retain(|peer| peer.id != id);
            }
        }
        // Gossip never lists the releases before 0.4.0.
        silent.retain(|peer| local.too_old.contains(peer.id) || local.levels.of(peer.id).is_none());
        let answers = join_all(silent.iter().map(|peer| takes_calls(local, peer))).await;
        for (peer, answer) in silent.iter().zip(answers) {
            if let Some(takes_calls) = answer {
                record(
                    peer.id,
                    &peer.name,
                    if takes_calls { FeatureLevel::NEWEST } else { FeatureLevel::Four },
                );
            }
        }
        let next = scheduler::grid::after(Instant::now(), INTERVAL);
        timeout_at(next, server_changed(&mut events)).await.unwrap_or_default();
    }
}

/// Returns what to do about a server of this level; `None` if it may take part.
fn advice(local: &LocalServer, level: FeatureLevel) -> Option<String> {
    if let Some(finished) = local.state.view().finished_level().filter(|it| level < *it) {
        let release = finished.release();
        return Some(format!("the upgrade to {release} is finished; start it with that release"));
    }
    let (previous, own) = (FeatureLevel::OLDEST_SERVER.release(), FeatureLevel::NEWEST.release());
    (level < FeatureLevel::OLDEST_SERVER).then(|| {
        format!(
            "upgrade all servers to {previous} first, or stop them all and start them with {own}"
        )
    })
}

/// Returns whether the handshake with a server finds it new enough; `None` without an answer.
async fn takes_calls(local: &LocalServer, peer: &Peer) -> Option<bool> {
    let Peer { address, name: node, .. } = local.addresses.resolve(peer.clone());
    let datacenter = local.config.datacenter.clone();
    let server = ServerAddress { address: address.parse().ok()?, node, datacenter };
    match timeout(INTERVAL, local.rpc.call(&server, Hop::First, Request::Ping)).await.ok()? {
        Ok(_) => Some(true),
        Err(CallError::NotSent(error)) if error.is_server_too_old() => Some(false),
        Err(_) => None,
    }
}
