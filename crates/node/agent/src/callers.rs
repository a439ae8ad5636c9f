//! The release and the datacenter of HashiCorp's agents. Their calls tell neither, but gossip does.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use gossip::{Event, Gossip, Member};
use locks::RwLock;
use model::Text;
use model::member_tags::MemberTags;
use scheduler::Priority;

/// What gossip says about the addresses of HashiCorp's agents. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Callers(Arc<RwLock<Known>>);

#[derive(Debug, Default)]
struct Known {
    /// The addresses of the agents before Consul 1.0.
    legacy: BTreeSet<IpAddr>,
    /// The address of each agent, by datacenter and name.
    datacenters: BTreeMap<Text, BTreeMap<String, IpAddr>>,
}

impl Callers {
    /// Returns whether the caller at this address is an agent before Consul 1.0.
    pub fn is_before_1_0(&self, address: IpAddr) -> bool {
        self.0.read().legacy.contains(&address.to_canonical())
    }

    /// Returns the datacenter of the caller at this address, for a server of `own`; `None` if several are possible.
    ///
    /// A call may come from another address than gossip shows. That leaves no doubt while no other datacenter has such agents.
    pub fn datacenter_of(&self, address: IpAddr, own: &Text) -> Option<Text> {
        let known = self.0.read();
        if known.datacenters.keys().all(|it| it == own) {
            return Some(own.clone());
        }
        let address = address.to_canonical();
        let mut matching =
            known.datacenters.iter().filter(|(_, agents)| agents.values().any(|it| *it == address));
        matching.next().filter(|_| matching.next().is_none()).map(|(name, _)| name.clone())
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
        let mut known = self.0.write();
        let Known { legacy, datacenters } = &mut *known;
        let datacenter = Text::from(MemberTags::parse(&member.tags).datacenter.unwrap_or_default());
        let agents = datacenters.entry(datacenter.clone()).or_default();
        if is_present && member.is_hashicorp {
            agents.insert(member.name.clone(), address);
        } else {
            agents.remove(&member.name);
        }
        if agents.is_empty() {
            datacenters.remove(&datacenter);
        }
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

    fn member(name: &str, datacenter: &str, host: u8) -> Member {
        let versions = gossip::Versions { min: 1, max: 5, current: 2 };
        Member {
            name: name.to_owned(),
            address: ([10, 0, 0, host], 8301).into(),
            tags: [("dc".to_owned(), datacenter.to_owned())].into(),
            status: gossip::Status::Alive,
            since: tokio::time::Instant::now(),
            protocol: versions,
            delegate: versions,
            is_hashicorp: true,
        }
    }

    #[test]
    fn a_datacenter_is_named_only_without_doubt() {
        let callers = Callers::default();
        let found =
            || [1, 2, 3].map(|host| callers.datacenter_of([10, 0, 0, host].into(), &"dc1".into()));
        let [dc1, dc2] = ["dc1", "dc2"].map(|it| Some(Text::from(it)));
        callers.note(&member("a", "dc1", 1), true);
        callers.note(&Member { is_hashicorp: false, ..member("ours.dc3", "dc3", 3) }, true);
        assert_eq!(found(), [dc1.clone(), dc1.clone(), dc1.clone()]);
        callers.note(&member("b.dc2", "dc2", 2), true);
        assert_eq!(found(), [dc1.clone(), dc2, None]);
        callers.note(&member("b.dc2", "dc2", 1), true);
        assert_eq!(found(), [None, None, None]);
        callers.note(&member("b.dc2", "dc2", 1), false);
        assert_eq!(found(), [dc1.clone(), dc1.clone(), dc1]);
    }

    #[test]
    fn builds_without_a_major_version_are_before_1_0() {
        let builds = ["0.7.1:abc", "unknownunknown:", "0.9.3:", "1.0.0:", "v1.22.0:"];
        assert_eq!(builds.map(is_before_1_0), [true, true, true, false, false]);
    }
}
