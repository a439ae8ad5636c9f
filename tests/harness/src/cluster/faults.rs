//! Faults of the network, for a cluster whose [`hosts`](crate::hosts) are [routed](crate::Network::Routed).

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::Result;

use super::Cluster;
use crate::agent::Agent;

impl Cluster {
    /// Drops the packets between each of these agents and all other hosts of its network. The router still reaches them.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn cut_off(&mut self, indexes: Range<usize>) -> Result<()> {
        let mut selectors = BTreeSet::new();
        for agent in &self.agents[indexes] {
            let address = agent.spec.address;
            let [first, second, third, _] = address.octets();
            let network = format!("{first}.{second}.{third}.0/24");
            selectors.insert(format!("from {address} to {network}"));
            selectors.insert(format!("from {network} to {address}"));
        }
        self.router.discard_all(selectors)
    }

    /// Makes the machines of these agents silent. Their processes end after that, so that no peer is told.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn power_off(&mut self, indexes: Range<usize>) -> Result<()> {
        self.cut_off(indexes.clone())?;
        self.agents[indexes].iter_mut().for_each(Agent::kill);
        Ok(())
    }

    /// Lets all packets pass again.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn reconnect(&mut self) -> Result<()> {
        self.router.heal()
    }
}
