//! The rules about DNS: stale answers, which would otherwise hide an outage, and a token that is gone.

use std::time::Duration;

use crate::Finding;
use crate::Severity::{Critical, Warning};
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

pub(super) fn unknown_token() -> Finding {
    let message =
        "this agent's DNS lookups fail: its ACL token for DNS no longer exists, or never did";
    Critical.finding("dns", message).remedy(
        "Create one with `consul acl token create -templated-policy=builtin/dns`, and pass it to \
         `consul acl set-agent-token dns`. An empty token there brings back the configured one, or that from joining",
    )
}

fn rounded(duration: Duration) -> String {
    match duration.as_secs() {
        seconds @ ..120 => format!("{} s", seconds.max(1)),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}
