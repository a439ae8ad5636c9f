//! Rules about an upgrade.

use super::list;
use crate::Finding;
use crate::Severity::{Critical, Info, Unchecked};
use crate::facts::{Observed, Upgrade};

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
                format!("Upgrade all servers to the release before {release} first, or stop them all and start them with {release}")
            }),
        Ok(Upgrade { is_finished: true, .. }) => return None,
        // That is no fault, so it leaves the exit status as it is.
        Ok(Upgrade { release, .. }) => Info
            .finding(Finding::UPGRADE, format!("the upgrade to {release} is not finished"))
            .remedy("Run `consul operator upgrade finish` once all servers have it, and you won't go back"),
    };
    Some(finding)
}
