//! What servers tell each other about their generations.
//!
//! Statements travel on the connection of the log. Where servers have certificates, both of its ends have shown one, whereas
//! any member with the gossip key can forge a tag.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use consensus::{NodeId, Peer, Transport};
use protocol::{GenerationId, ServerCall};
use serde::{Deserialize, Serialize};

use super::Generations;
use super::lineage::Generation;
use super::outages::{Outages, Presence};
use crate::leadership::LeaderTracker;
use crate::local::LocalServer;

/// The largest statement that is decoded. A real one has less than 5 KiB.
const SIZE_MAX: usize = 32 << 10;

/// How long a server has to answer.
pub(super) const TIMEOUT: Duration = Duration::from_millis(1500);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Statement {
    /// The sender's Raft id.
    pub(crate) id: NodeId,
    pub(crate) generation: Option<Generation>,
    /// The term and the id of the leader that it hears from, or is.
    pub(crate) leader: Option<(u64, NodeId)>,
    /// The voters in its log; empty without a log.
    pub(super) voters: Vec<NodeId>,
    /// Its wall clock, by which the receiver converts the other times.
    pub(super) now_ms: u64,
    pub(super) last_contact_ms: u64,
    pub(super) outages: Outages,
    /// The rebuild for which it gives up its history, after a majority has confirmed that it was down.
    pub(super) yields_to: Option<GenerationId>,
}

/// Asks a server for its statement, and gives it this server's if that is running.
pub(crate) async fn ask(
    transport: &dyn Transport,
    peer: Peer,
    own: Option<&Statement>,
) -> Option<Statement> {
    let request =
        own.map_or(Bytes::from_static(ServerCall::Generation.prefix()), Statement::encode);
    let response = tokio::time::timeout(TIMEOUT, transport.call(peer, request)).await.ok()?.ok()?;
    Statement::decode(&response)
}

impl Statement {
    /// Returns this server's statement.
    pub(super) fn of(
        local: &LocalServer,
        leadership: &LeaderTracker,
        generations: &Generations,
    ) -> Self {
        let status = leadership.log_status();
        let record = generations.record.lock().clone();
        Self {
            id: local.consensus.id(),
            generation: record.generation,
            leader: status.leader.map(|leader| (status.term, leader.id)),
            voters: status.voters.iter().map(|peer| peer.id).collect(),
            now_ms: local.clock.now_ms(),
            last_contact_ms: record.outages.last_contact,
            outages: record.outages,
            yields_to: None,
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        ServerCall::Generation.encode(self).into()
    }

    pub(super) fn decode(message: &[u8]) -> Option<Self> {
        let mut statement: Self = ServerCall::Generation.decode(message, SIZE_MAX)?;
        statement.outages.last_contact = statement.last_contact_ms;
        Some(statement)
    }

    pub(super) fn generation_id(&self) -> Option<GenerationId> {
        self.generation.as_ref().map(|it| it.id)
    }

    /// Returns what the sender was doing so long before this statement.
    pub(super) fn presence(&self, ago_ms: u64) -> Presence {
        self.now_ms.checked_sub(ago_ms).map_or(Presence::Unknown, |at| self.outages.presence(at))
    }

    /// Returns all that the sender did in this span of time before this statement.
    pub(super) fn presences(&self, ago_ms: RangeInclusive<u64>) -> Vec<Presence> {
        let [from, to] = [ago_ms.end(), ago_ms.start()].map(|ago| self.now_ms.saturating_sub(*ago));
        self.outages.presences(from, to).collect()
    }
}
