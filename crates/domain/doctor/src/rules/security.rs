//! Rules about what is unencrypted or open. That may be intended, so most of them only inform.

use std::collections::BTreeMap;

use crate::Finding;
use crate::Severity::{Info, Warning};
use crate::facts::{Agent, Security, SecurityGap};

/// The remedy for a deleted token that the cluster has issued.
pub(super) const AWAIT_NODE_TOKEN: &str = "The agent fetches a new one by itself, usually within a minute. \
    If this lasts, see the check `certificate` and the agent's log";

pub(super) fn check(facts: &Security) -> Vec<Finding> {
    let mut findings = Vec::from_iter(facts.gaps.iter().map(|gap| {
        let (message, remedy) = describe(*gap);
        Info.finding("security", message).remedy(remedy)
    }));
    if !facts.plain_http.is_empty() {
        let message = format!(
            "tokens and data cross the network unencrypted, in HTTP on {}",
            super::list(&facts.plain_http)
        );
        findings.push(
            Info.finding("security", message)
                .remedy("Set ports.https, and addresses.http to 127.0.0.1"),
        );
    }
    if !facts.open_dns.is_empty() {
        let message = format!(
            "DNS on {} answers the network without a token, with all nodes and services that the agent's token for DNS \
             may read",
            super::list(&facts.open_dns)
        );
        let remedy = "Set addresses.dns to 127.0.0.1, unless other machines need it; then limit the port with a firewall";
        findings.push(Info.finding("security", message).remedy(remedy));
    }
    if findings.is_empty() {
        findings.push(
            Info.finding(
                "security",
                "this agent's traffic is encrypted, and requests need a token",
            ),
        );
    }
    findings
}

/// Each server judges the stale reads that it answers, so the most permissive one counts.
pub(super) fn default_policies(facts: &Agent) -> Option<Finding> {
    let mut servers = BTreeMap::<_, Vec<_>>::new();
    for report in facts.reports() {
        if let Some(policy) = &report.default_policy {
            servers.entry(policy).or_default().push(&report.node);
        }
    }
    let groups =
        servers.iter().map(|(policy, names)| format!("{policy} on {}", super::list(names)));
    let message =
        format!("the servers' default policies differ: {}", Vec::from_iter(groups).join("; "));
    (servers.len() > 1).then(|| {
        Warning
            .finding("acl", message)
            .remedy("Give all servers the same acl.enabled and acl.default_policy")
    })
}

fn describe(gap: SecurityGap) -> (&'static str, &'static str) {
    match gap {
        SecurityGap::PlainGossip => (
            "gossip is unencrypted, so anyone on the network can join",
            "Set encrypt on all agents",
        ),
        SecurityGap::PlainCalls => {
            ("calls to servers are unencrypted", "Set ca_file and verify_outgoing")
        }
        SecurityGap::UnverifiedMembers => {
            ("this server accepts members without a certificate", "Set verify_incoming")
        }
        SecurityGap::UnverifiedServers => {
            ("a client's certificate passes for that of a server", "Set verify_server_hostname")
        }
        SecurityGap::OpenAccess => (
            "requests without a token may write all keys and services",
            "Set acl.enabled, and acl.default_policy to deny",
        ),
        SecurityGap::BlindDns => (
            "DNS finds only the nodes and services that its ACL token may read, and that has no rule for all",
            "Set acl.tokens.dns to a token from `consul acl token create -templated-policy=builtin/dns`",
        ),
        SecurityGap::NoAgentToken => (
            "this agent's ACL token may not write its node",
            "Set acl.tokens.agent to a token from `consul acl token create -node-identity=NODE:DC`",
        ),
        SecurityGap::DeletedNodeToken => {
            ("the ACL token that this agent got by joining no longer exists", AWAIT_NODE_TOKEN)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_dns_is_mentioned_instead_of_the_all_clear() {
        let facts = Security { open_dns: vec!["0.0.0.0:8600".to_owned()], ..Security::default() };
        let [finding] = &check(&facts)[..] else { panic!("expected one finding") };
        assert_eq!(finding.severity, Info);
        let expected = "DNS on 0.0.0.0:8600 answers the network without a token";
        assert!(finding.message.starts_with(expected), "{}", finding.message);
    }
}
