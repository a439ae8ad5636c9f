//! Rules about an upgrade.

use super::list;
use crate::Finding;
use crate::Severity::{Critical, Info, Unchecked};
use crate::facts::{Agent, Observed, Upgrade};

pub(super) fn check(upgrade: &Observed<Upgrade>) -> Option<Finding> {
    let finding = match upgrade {
        Err(reason) => Unchecked
            .finding(Finding::UPGRADE, format!("whether the upgrade is finished: {reason}"))
            .remedy("This needs a token with `operator` read"),
        Ok(Upgrade { refused, release, is_finished }) if !refused.is_empty() => Critical
            .finding(Finding::UPGRADE, format!("these servers are too old to take part: {}", list(refused)))
            .remedy(if *is_finished {
                format!("Start them with release {release}")
            } else {
                format!("Stop all servers and start them with {release}, or give all of them the release before it first")
            }),
        Ok(Upgrade { is_finished: true, .. }) => return None,
        // That is no fault, so it leaves the exit status as it is.
        Ok(Upgrade { release, .. }) => Info
            .finding(Finding::UPGRADE, format!("the upgrade to {release} is not finished"))
            .remedy("Run `consul operator upgrade finish` once all servers have it, and you won't go back"),
    };
    Some(finding)
}

/// Returns whether a server is refused for its release, which explains its silence.
pub(super) fn is_refused(facts: &Agent, server: &str) -> bool {
    matches!(&facts.upgrade, Some(Ok(upgrade)) if upgrade.refused.iter().any(|it| it == server))
}

/// Replaces the advice for a missing leader if servers are refused: they may well be serving, so no recovery is due.
pub(super) fn explain_leader(facts: &Agent, leader: Finding) -> Finding {
    let has_refused = facts.servers.iter().any(|it| is_refused(facts, &it.peer.name));
    if has_refused && leader.severity == Critical {
        leader.remedy("First see to the servers that are too old")
    } else {
        leader
    }
}
