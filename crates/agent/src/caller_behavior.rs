//! The behaviour that HashiCorp's agents expect of servers. Their calls don't tell their release, but gossip does.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, PoisonError, RwLock};

use gossip::{Event, Gossip, Member};
use model::BehaviorVersion;
use scheduler::Priority;

/// The addresses of HashiCorp's agents before Consul 1.0. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct CallerBehavior(Arc<RwLock<BTreeSet<IpAddr>>>);

impl CallerBehavior {
    /// Returns the behaviour for calls from this address.
    pub fn of(&self, address: IpAddr) -> BehaviorVersion {
        let legacy = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if legacy.contains(&address.to_canonical()) {
            BehaviorVersion::V0_7
        } else {
            BehaviorVersion::V1_22
        }
    }

    /// Follows the members of a pool until gossip stops.
    pub async fn track(self, gossip: Gossip) {
        let (mut events, mut event) = (gossip.subscribe(), Some(Event::Missed(0)));
        while let Some(current) = event {
            match current {
                Event::Joined(member) | Event::Updated(member) => self.note(&member, true),
                Event::Left(member) | Event::Reaped(member) => self.note(&member, false),
                Event::Missed(_) => {
                    let (this, all) = (self.clone(), gossip.snapshot());
                    let note = move || all.into_members().iter().for_each(|it| this.note(it, true));
                    scheduler::offload(Priority::Low, note).await;
                }
                Event::Leaving(_) | Event::Failed(_) | Event::User(_) => {}
            }
            event = events.next().await;
        }
    }

    fn note(&self, member: &Member, is_present: bool) {
        let is_legacy =
            member.is_hashicorp && is_before_1_0(member.tags.get("build").map_or("", |it| it));
        let address = member.address.ip().to_canonical();
        let mut legacy = self.0.write().unwrap_or_else(PoisonError::into_inner);
        match (is_present, is_legacy) {
            (true, true) => _ = legacy.insert(address),
            // The address may belong to a successor by now.
            (false, false) => {}
            (true, false) | (false, true) => _ = legacy.remove(&address),
        }
    }
}

/// Reads the tag `build`. Some builds of 0.7 have no version in it.
fn is_before_1_0(build: &str) -> bool {
    !build.trim_start_matches('v').starts_with(|it| ('1'..='9').contains(&it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_without_a_major_version_are_before_1_0() {
        let builds = ["0.7.1:abc", "unknownunknown:", "0.9.3:", "1.0.0:", "v1.22.0:"];
        assert_eq!(builds.map(is_before_1_0), [true, true, true, false, false]);
    }
}
