//! The loss of one server, and its replacement under an old or a new name.

use std::time::Duration;

use consensus::NodeId;
use model::{Operation, OperationResponse, Text};
use rpc::OperateOptions;

use super::machines::Operator;
use super::writes::MASTER_TOKEN;
use crate::check::Violation;
use crate::world::within;

impl Operator<'_> {
    /// Loses one server for good, perhaps in a power failure of all, and replaces it.
    pub(super) async fn lose_server(&mut self) -> Result<(), Violation> {
        self.machines = self.shuffled();
        let lost = self.machines.remove(0);
        let rest = self.machines.clone();
        let (name, id) = (self.cluster.slots[lost].name.clone(), self.cluster.slots[lost].id);
        self.cluster.lose_power(lost).await;
        if self.happens(0.5) {
            for slot in &rest {
                self.cluster.lose_power(*slot).await;
            }
            self.start_all(&rest).await?;
        }
        self.write_through(&rest).await?;
        self.pause(0..20_000).await;
        if self.happens(0.3) {
            self.force_leave(&name, id).await?;
        }
        let successor = self.add_successor(lost, name);
        if self.happens(0.5) {
            self.interrupt_catch_up(successor).await?;
        }
        self.start(successor).await?;
        self.swaps_in_one_change(id, self.cluster.slots[successor].id).await
    }

    /// Repeats `force-leave` at random servers until the voter is gone.
    async fn force_leave(&mut self, name: &str, id: NodeId) -> Result<(), Violation> {
        self.note(format!("force-leave {name}"));
        within(30, "force-leave removes a dead voter", async || {
            let slot = self.pick(&self.machines.clone());
            let gossip = self.cluster.slots[slot].gossip.clone().ok_or("the server is down")?;
            gossip.force_leave(name).await;
            if gossip.member(name).is_none() {
                self.remove_peer(slot, name).await?;
            }
            if self.votes(id) == Some(false) { Ok(()) } else { Err(self.cluster.describe()) }
        })
        .await
    }

    /// Removes the Raft peer with this name, as the route does for a name that gossip has forgotten.
    async fn remove_peer(&self, slot: usize, name: &str) -> Result<(), String> {
        let handle = self.cluster.world.handle(slot).ok_or("the server is down")?;
        let operate = async |operation| {
            let token = Text::from(MASTER_TOKEN);
            let options = OperateOptions { token, ..OperateOptions::default() };
            handle.cluster.operate(operation, options).await.map_err(|error| error.to_string())
        };
        if let OperationResponse::RaftConfiguration(peers) =
            operate(Operation::RaftConfiguration).await?
            && let Some(peer) = peers.servers.into_iter().find(|peer| peer.node == name)
        {
            operate(Operation::RaftRemovePeer(peer.address)).await?;
        }
        Ok(())
    }

    /// Adds an empty machine with the lost one's name, its address, both or neither.
    fn add_successor(&mut self, lost: usize, name: String) -> usize {
        let slot = if self.happens(0.5) { lost } else { self.cluster.add_slot() };
        self.cluster.wipe(slot);
        let name =
            if self.happens(0.5) { name } else { format!("new-{}", self.cluster.counts.wipes) };
        self.note(format!("server {slot} replaces server {lost}, named {name}"));
        self.cluster.slots[slot].name = name;
        self.machines.push(slot);
        slot
    }

    /// Starts a server on a slow disk, and restarts the leader while that server catches up.
    async fn interrupt_catch_up(&mut self, slot: usize) -> Result<(), Violation> {
        self.start(slot).await?;
        let (storage, id) = (self.cluster.slots[slot].storage.clone(), self.cluster.slots[slot].id);
        storage.set_sync_delay_max(Duration::from_secs(2));
        let leader = within(60, "a new server is added", async || {
            let leader = self.leader().ok_or("no leader")?;
            let status = leader.server.status().log;
            let is_added = status.voters.iter().chain(&status.learners).any(|peer| peer.id == id);
            if is_added { Ok(leader.slot) } else { Err(self.cluster.describe()) }
        })
        .await?;
        self.restart(leader).await?;
        storage.set_sync_delay_max(Duration::from_millis(3));
        Ok(())
    }

    /// Checks that the lost server's vote ends when that of its successor begins.
    async fn swaps_in_one_change(&self, old: NodeId, new: NodeId) -> Result<(), Violation> {
        let has = async |id, votes| {
            if self.votes(id) == Some(votes) { Ok(()) } else { Err(self.cluster.describe()) }
        };
        within(90, "a new server gets a vote", async || has(new, true).await).await?;
        within(20, "a successor takes the vote of a dead server", async || has(old, false).await)
            .await
    }

    /// Whether the leader counts this id as a voter; `None` without a leader.
    pub(super) fn votes(&self, id: NodeId) -> Option<bool> {
        Some(self.leader()?.server.status().log.voters.iter().any(|peer| peer.id == id))
    }
}
