//! The loss of all servers' power, and the recovery with `peers.json`.

use rand::RngExt;
use rpc::Consistency;

use super::machines::Operator;
use crate::check::Violation;
use crate::world::within;

impl Operator<'_> {
    /// Cuts the power of all servers. One starts alone, then a bare majority, then the others.
    pub(super) async fn restart_all(&mut self) -> Result<(), Violation> {
        let order = self.shuffled();
        for slot in &order {
            self.cluster.lose_power(*slot).await;
        }
        let (majority, late) = order.split_at(order.len() / 2 + 1);
        self.start(majority[0]).await?;
        self.reads_stale(majority[0]).await?;
        self.start_all(majority).await?;
        self.write_through(majority).await?;
        self.start_all(late).await
    }

    /// Checks that a server with data answers a stale read, with or without a quorum.
    pub(super) async fn reads_stale(&self, slot: usize) -> Result<(), Violation> {
        within(15, "a server with data answers stale reads", async || {
            let handle = self.cluster.world.handle(slot).ok_or("the server is down")?;
            let listed = self.canaries.list(&handle, Consistency::Stale).await;
            listed.map(drop).map_err(|why| format!("server {slot}: {why}"))
        })
        .await
    }

    /// Recovers any subset of the servers with `peers.json`. The others return or are replaced.
    pub(super) async fn lose_majority(&mut self) -> Result<(), Violation> {
        let order = self.shuffled();
        let count = if self.happens(0.4) { 1 } else { 1 + self.pick(&order) % order.len() };
        let (listed, lost) = order.split_at(count);
        // The logs differ if some servers have missed the last writes.
        let behind = self.cluster.rng.random_range(0..=order.len() / 2);
        self.cut_off(&order[..behind]);
        self.pause(500..5_000).await;
        for slot in lost {
            self.cluster.lose_power(*slot).await;
        }
        self.pause(500..2_000).await;
        // Every majority of the list includes one of these holders.
        self.canaries.give_up(&self.held(listed).await, count.div_ceil(2));
        for slot in listed {
            self.cluster.crash(*slot, true).await;
        }
        self.cluster.network.heal();
        self.machines = listed.to_vec();
        self.recover(listed).await?;
        self.bring_back(lost, order.len()).await
    }

    /// Starts these servers with a `peers.json` that lists them. A minority of them may start late.
    async fn recover(&mut self, listed: &[usize]) -> Result<(), Violation> {
        let prompt = if self.happens(0.6) { listed.len() / 2 + 1 } else { listed.len() };
        self.note(format!("peers.json lists {listed:?}, of which {prompt} start at once"));
        // A majority of the list may elect a leader without the server that has applied the most.
        if listed.len() > 2 {
            self.may_stop.extend(listed);
        }
        for (position, slot) in listed.iter().enumerate() {
            if position == prompt {
                self.write_through(&listed[..prompt]).await?;
            }
            Box::pin(self.cluster.apply_peers_file(*slot, listed)).await.map_err(|error| {
                Violation::new("peers.json is accepted", format!("server {slot}: {error}"))
            })?;
            self.start_all(&[*slot]).await?;
        }
        self.settle().await
    }

    /// Starts the lost servers of a cluster of `size`: first those with their data, then empty ones.
    async fn bring_back(&mut self, lost: &[usize], size: usize) -> Result<(), Violation> {
        let (returning, emptied): (Vec<usize>, Vec<usize>) =
            lost.iter().partition(|_| self.happens(0.6));
        self.note(format!("{returning:?} return with their data, {emptied:?} without"));
        if returning.len() > size / 2 {
            self.canaries.apart.replace(returning.clone());
        }
        if !returning.is_empty() {
            self.machines.extend(&returning);
            self.may_stop.extend(&returning);
            self.start_all(&returning).await?;
            self.settle().await?;
        }
        for slot in &emptied {
            self.cluster.wipe(*slot);
        }
        self.machines.extend(&emptied);
        self.start_all(&emptied).await
    }
}
