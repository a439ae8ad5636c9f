//! The rule about stale DNS answers, which would otherwise hide an outage.

use std::time::Duration;

use crate::Finding;
use crate::Severity::Warning;
use crate::facts::StaleDns;

pub(super) fn check(stale: &StaleDns) -> Finding {
    let message = format!(
        "this agent's DNS answers are stale: {} in the last {}, from data up to {} old",
        stale.answers,
        rounded(stale.since),
        rounded(stale.oldest)
    );
    Warning.finding("dns", message).remedy(
        "They may name failed instances on other machines. Restore the contact with the servers and their leader",
    )
}

fn rounded(duration: Duration) -> String {
    match duration.as_secs() {
        seconds @ ..120 => format!("{} s", seconds.max(1)),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}
