//! The rules that keep a careless start of a server from harming a cluster of HashiCorp's.

use std::net::SocketAddr;

/// The tag of a server that withholds its state from HashiCorp's agents.
pub const HELD_TAG: &str = "_held";

/// Whether HashiCorp's agents may see this cluster's state. A server has none until it meets them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exposure {
    /// They have had other servers, whose state this cluster lacks.
    Held,
    /// They may.
    Open,
}

/// What a server knows when it decides on its [`Exposure`].
#[derive(Debug, Clone, Copy)]
pub struct Facts {
    /// Whether a restore, a ticket or the operator has lifted any hold.
    pub is_released: bool,
    /// Whether another server of this cluster withholds its state.
    pub is_held_elsewhere: bool,
    /// Whether gossip knows agents of HashiCorp's.
    pub has_met: bool,
}

impl Exposure {
    /// Returns the new exposure, if it changes.
    pub fn change(before: Option<Self>, facts: Facts) -> Option<Self> {
        match before {
            Some(Self::Held) => facts.is_released.then_some(Self::Open),
            Some(Self::Open) => None,
            None if facts.is_held_elsewhere && !facts.is_released => Some(Self::Held),
            None => facts.has_met.then_some(Self::Open),
        }
    }

    /// Whether the calls of HashiCorp's agents are refused. A caller that gossip doesn't know may be looking for a former server.
    pub fn refuses(exposure: Option<Self>, facts: impl FnOnce() -> Facts) -> bool {
        match exposure {
            Some(Self::Held) => !facts().is_released,
            Some(Self::Open) => false,
            None => {
                let Facts { is_released, is_held_elsewhere, has_met } = facts();
                !is_released && (is_held_elsewhere || !has_met)
            }
        }
    }
}

/// Whether the agents of a pool have had servers of this datacenter that are not ours. Each new leader sends an event.
///
/// `are_hashicorp` has an element for each server of this datacenter in the pool. A WAN pool has no `lan_event_time`.
pub fn has_past(are_hashicorp: &[bool], lan_event_time: Option<u64>) -> bool {
    are_hashicorp.contains(&true) || (are_hashicorp.is_empty() && lan_event_time > Some(1))
}

/// Whether a majority of the voters that one of these servers names is among them.
pub fn has_quorum(answers: &[(SocketAddr, Vec<String>)]) -> bool {
    let answers_at =
        |peer: &&String| answers.iter().any(|(address, _)| address.to_string() == **peer);
    answers.iter().any(|(_, peers)| 2 * peers.iter().filter(answers_at).count() > peers.len())
}

#[cfg(test)]
mod tests {
    use super::Exposure::{Held, Open};
    use super::*;

    #[test]
    fn a_quorum_is_a_majority_of_the_named_voters() {
        let at = |host: u8| SocketAddr::from(([10, 0, 0, host], 8300));
        for (answering, voters, expected) in [
            (&[1][..], 1, true),
            (&[1], 3, false),
            (&[1, 2], 3, true),
            (&[1, 4], 3, false),
            (&[1, 2], 4, false),
            (&[1], 0, false),
        ] {
            let peers = Vec::from_iter((1..=voters).map(|host| at(host).to_string()));
            let answers = Vec::from_iter(answering.iter().map(|host| (at(*host), peers.clone())));
            assert_eq!(has_quorum(&answers), expected, "{answering:?} of {voters}");
        }
    }

    #[test]
    fn a_pool_has_a_past_if_it_has_had_other_servers() {
        for (servers, event_time, expected) in [
            (&[][..], Some(1), false),
            (&[], Some(2), true),
            (&[false], Some(2), false),
            (&[true], None, true),
            (&[], None, false),
        ] {
            assert_eq!(has_past(servers, event_time), expected, "{servers:?} {event_time:?}");
        }
    }

    #[test]
    fn a_hold_spreads_to_undecided_servers_and_ends_only_by_a_release() {
        for (before, [is_released, is_held_elsewhere, has_met], expected) in [
            (None, [false, false, false], (None, true)),
            (None, [false, false, true], (Some(Open), false)),
            (None, [false, true, true], (Some(Held), true)),
            (None, [true, true, true], (Some(Open), false)),
            (Some(Held), [false, false, true], (None, true)),
            (Some(Held), [true, true, true], (Some(Open), false)),
            (Some(Open), [false, true, true], (None, false)),
        ] {
            let facts = Facts { is_released, is_held_elsewhere, has_met };
            let decided = (Exposure::change(before, facts), Exposure::refuses(before, || facts));
            assert_eq!(decided, expected, "{before:?} {facts:?}");
        }
    }
}
