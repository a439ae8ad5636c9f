//! The rule about a token for DNS that is gone.

use crate::Finding;
use crate::Severity::Critical;

pub(super) fn unknown_token() -> Finding {
    let message =
        "this agent's DNS lookups fail: its ACL token for DNS no longer exists, or never did";
    Critical.finding("dns", message).remedy(
        "Create one with `consul acl token create -templated-policy=builtin/dns`, and pass it to \
         `consul acl set-agent-token dns`. An empty token there brings back the configured one, or that from joining",
    )
}
