//! The rule about a token for DNS that is gone.

use super::security::AWAIT_NODE_TOKEN;
use crate::Finding;
use crate::Severity::Critical;
use crate::facts::TokenOrigin;

pub(super) fn unknown_token(origin: TokenOrigin) -> Finding {
    let (cause, remedy) = match origin {
        TokenOrigin::Cluster => {
            ("the ACL token that it got by joining no longer exists", AWAIT_NODE_TOKEN)
        }
        TokenOrigin::Operator => (
            "its ACL token for DNS no longer exists, or never did",
            "Create one with `consul acl token create -templated-policy=builtin/dns`, and pass it to \
             `consul acl set-agent-token dns`. An empty token there brings back the configured one, or that from joining",
        ),
    };
    Critical.finding("dns", format!("this agent's DNS lookups fail: {cause}")).remedy(remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_operators_token_must_be_made_by_hand() {
        let remedy = |origin| unknown_token(origin).remedy;
        assert!(remedy(TokenOrigin::Operator).contains("consul acl token create"));
        assert!(remedy(TokenOrigin::Cluster).starts_with("The agent fetches a new one by itself"));
    }
}
