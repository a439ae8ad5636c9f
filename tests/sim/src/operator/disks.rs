//! Disks that go back in time, fill up or flip bits.

use std::time::Duration;

use consensus::Disk;
use consensus::sim::Storage;
use model::KvVerb;
use rand::RngExt;
use rpc::WriteOptions;
use tokio::time::{Instant, sleep, timeout};

use super::machines::Operator;
use crate::check::Violation;
use crate::clients::kv;
use crate::world::ServerHandle;

/// The number and size of the writes that meet full disks.
const FILLING_WRITES: usize = 40;
const FILLING_BYTES: usize = 2 << 10;

impl Operator<'_> {
    /// Resets a follower's disk to an earlier copy, after writes that only a bare majority has.
    /// Then the servers that still have them fail for a while.
    pub(super) async fn roll_back(&mut self) -> Result<(), Violation> {
        let (leader, followers) = self.roles().await?;
        let term = leader.server.status().log.term;
        let (slot, behind) = (followers[0], &followers[1..=followers.len() / 2]);
        let mut intact = self.machines.clone();
        intact.retain(|other| *other != slot && !behind.contains(other));
        let copy = self.cluster.slots[slot].storage.fork();
        self.pause(0..4_000).await;
        self.cut_off(behind);
        self.pause(500..4_000).await;
        let status = leader.server.status();
        // A disk that forgets a vote allows two leaders in one term, which no server can notice.
        if !status.is_leader || status.log.term != term {
            self.cluster.network.heal();
            return Ok(());
        }
        let is_seen = self.happens(0.7);
        self.note(format!("server {slot} rolls back, seen by a leader: {is_seen}"));
        if is_seen {
            self.reset_disk(slot, copy).await?;
            self.meets_leader(slot).await?;
            if self.happens(0.3) {
                self.cluster.network.heal();
                return Ok(());
            }
            self.kill_all(&intact).await;
        } else {
            self.kill_all(&intact).await;
            self.canaries.give_up(&self.held(behind).await, 1);
            self.may_stop.extend(&intact);
            self.reset_disk(slot, copy).await?;
        }
        self.cluster.network.heal();
        self.pause(4_000..10_000).await;
        self.start_all(&intact).await
    }

    async fn kill_all(&mut self, slots: &[usize]) {
        for slot in slots {
            self.cluster.crash(*slot, true).await;
        }
    }

    async fn reset_disk(&mut self, slot: usize, copy: Storage) -> Result<(), Violation> {
        self.cluster.crash(slot, true).await;
        self.cluster.slots[slot].storage = copy;
        self.start(slot).await
    }

    /// Returns as soon as a server reports that it has lost entries, or has accepted a message of the leader.
    async fn meets_leader(&self, slot: usize) -> Result<(), Violation> {
        let end = Instant::now() + Duration::from_secs(30);
        while let Some(handle) = self.cluster.world.handle(slot)
            && Instant::now() < end
        {
            let consensus = handle.server.consensus();
            if consensus.status().tail_lost || consensus.last_contact().is_some() {
                return Ok(());
            }
            sleep(Duration::from_millis(2)).await;
        }
        Err(Violation::new("a follower with an older disk catches up", self.cluster.describe()))
    }

    /// Fills the disks of some or all servers, and frees them later.
    pub(super) async fn fill_disks(&mut self) -> Result<(), Violation> {
        let order = self.shuffled();
        let (full, free) = order.split_at(1 + self.pick(&order) % order.len());
        // Another program may also take the space that a server releases from its reserve.
        let stays_full = self.happens(0.3);
        self.note(format!("the disks of {full:?} are full, also after a release: {stays_full}"));
        for slot in full {
            let storage = &self.cluster.slots[*slot].storage;
            storage.set_capacity(Some(if stays_full { 0 } else { storage.used_bytes() }));
        }
        // More writes than the segments have room for.
        let leader = self.roles().await?.0;
        let fill = async {
            for _ in 0..FILLING_WRITES {
                let command = kv(KvVerb::Set, "fill", &"x".repeat(FILLING_BYTES));
                // The write fails once the disks are full.
                let _ = leader.cluster.write(command, WriteOptions::default()).await;
            }
        };
        let _ = timeout(Duration::from_secs(3), fill).await;
        self.pause(1_000..10_000).await;
        self.supervise().await?;
        for slot in &order {
            self.reads_stale(*slot).await?;
        }
        if free.len() > full.len() {
            self.write_through(free).await?;
        }
        for slot in full {
            self.cluster.slots[*slot].storage.set_capacity(None);
        }
        Ok(())
    }

    /// Flips a bit on the disk of a stopped server, or of a leader whose files a follower needs.
    pub(super) async fn flip_bit(&mut self) -> Result<(), Violation> {
        let (leader, followers) = self.roles().await?;
        if self.happens(0.5) {
            let slot = self.pick(&self.machines.clone());
            self.cluster.crash(slot, true).await;
            self.may_stop.push(slot);
            if self.happens(0.5) {
                self.cluster.flip(slot);
                return self.start(slot).await;
            }
            // Little is left after early damage. No leader repairs it for a while, and readers meet what is left.
            self.cluster.flip_early(slot);
            self.cut_off(&[slot]);
            self.start(slot).await?;
            self.pause(3_000..8_000).await;
            self.cluster.network.heal();
            return Ok(());
        }
        self.cluster.crash(followers[0], true).await;
        for _ in 0..2 {
            self.write_through(&[leader.slot]).await?;
            checkpoint(&leader).await;
        }
        let names = self.cluster.slots[leader.slot].storage.attach().list().unwrap_or_default();
        match names.iter().filter(|name| name.starts_with("checkpoint-")).max() {
            Some(newest) if self.happens(0.6) => self.cluster.flip_in(leader.slot, newest),
            Some(_) | None => self.cluster.flip(leader.slot),
        }
        self.may_stop.push(leader.slot);
        self.canaries.is_quiet.set(self.cluster.rng.random_bool(0.5));
        self.start(followers[0]).await?;
        self.settle().await?;
        // The damage must not wait for the next disaster.
        self.restart(leader.slot).await
    }
}

async fn checkpoint(handle: &ServerHandle) {
    // Without the checkpoint, the bit flips in another file.
    let _ = timeout(Duration::from_secs(2), handle.server.consensus().checkpoint()).await;
}
