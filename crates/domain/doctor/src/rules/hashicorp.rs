//! Rules about a datacenter that is being taken over from HashiCorp's servers.

use super::list;
use crate::Finding;
use crate::Severity::{Critical, Unchecked};
use crate::facts::{Agent, TakeoverPhase};

/// Returns the finding that replaces the one about the leader, if all servers are HashiCorp's.
pub(super) fn only_theirs(facts: &Agent) -> Option<Finding> {
    let names = &facts.hashicorp.servers;
    (facts.servers.is_empty() && !names.is_empty()).then(|| {
        Unchecked
            .finding("leader", format!("the servers are HashiCorp's: {}", list(names)))
            .remedy("Examine them with `consul operator raft list-peers`")
    })
}

pub(super) fn check(facts: &Agent) -> Vec<Finding> {
    // The remedies of the guards would do harm in the middle of a takeover.
    match &facts.takeover {
        Ok(TakeoverPhase::Serving) => guards(facts).collect(),
        Ok(TakeoverPhase::Awaiting) => vec![
            Critical
                .finding("takeover", "this cluster awaits a takeover, and answers no read or write")
                .remedy(
                    "Repeat `consul migrate takeover`, which says where it stands, and goes on",
                ),
        ],
        Ok(TakeoverPhase::HandedBack) => vec![
            Critical
                .finding("takeover", "this cluster has handed its state back, and takes no write")
                .remedy("Repeat `consul migrate back` to go on, or add -cancel to call that off"),
        ],
        Err(reason) => {
            let unknown = Unchecked
                .finding("takeover", format!("whether this cluster serves: {reason}"))
                .remedy("This needs a server, and a token with `operator` read");
            guards(facts).chain([unknown]).collect()
        }
    }
}

fn guards(facts: &Agent) -> impl Iterator<Item = Finding> {
    let names = &facts.hashicorp.servers;
    let rivals = (!facts.servers.is_empty() && !names.is_empty()).then(|| {
        Critical
            .finding("takeover", format!("servers of HashiCorp are alive in this datacenter, and their clients may use them: {}", list(names)))
            .remedy("Stop them, and move their raft directories away")
    });
    let held = facts.hashicorp.is_held.then(|| {
        Critical
            .finding("takeover", "HashiCorp's agents get no answers, because this cluster lacks the data of their former servers")
            .remedy("Restore a snapshot of those, or set serve_without_restore on all servers")
    });
    rivals.into_iter().chain(held)
}
