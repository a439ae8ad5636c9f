//! Servers that are away for a while, or return at another address. Neither changes a vote.

use std::time::Duration;

use tokio::time::sleep;

use super::machines::Operator;
use crate::check::Violation;

impl Operator<'_> {
    /// Reboots two servers in turn, each for long enough that gossip calls it failed.
    pub(super) async fn reboot(&mut self) -> Result<(), Violation> {
        for slot in self.shuffled().into_iter().take(2) {
            self.cluster.lose_power(slot).await;
            self.pause(15_000..40_000).await;
            self.has_all_votes()?;
            self.start(slot).await?;
            self.settle().await?;
        }
        Ok(())
    }

    /// Restarts one server or all of them at new addresses.
    pub(super) async fn move_servers(&mut self) -> Result<(), Violation> {
        self.machines = self.shuffled();
        let count = if self.happens(0.5) { 1 } else { self.machines.len() };
        for position in 0..count {
            let slot = self.machines[position];
            self.cluster.crash(slot, true).await;
            self.machines[position] = self.cluster.move_to_new_slot(slot);
        }
        self.note(format!("the servers are now at {:?}", self.machines));
        self.start_all(&self.machines.clone()).await?;
        for _ in 0..100 {
            sleep(Duration::from_millis(200)).await;
            self.has_all_votes()?;
        }
        Ok(())
    }

    fn has_all_votes(&self) -> Result<(), Violation> {
        let mut ids = self.machines.iter().map(|slot| self.cluster.slots[*slot].id);
        if ids.any(|id| self.votes(id) == Some(false)) {
            let property = "a reboot or a move changes no vote";
            return Err(Violation::new(property, self.cluster.describe()));
        }
        Ok(())
    }
}
