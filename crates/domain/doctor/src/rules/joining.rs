//! Rules about what a new machine needs to join: the servers' own token, and the cluster's addresses.

use std::collections::BTreeMap;

use super::list;
use crate::Finding;
use crate::Severity::{Critical, Warning};
use crate::facts::Joining;

const CHECK: &str = "join";

const NEW_TOKEN: &str = "Put a token from `consul join-token create -lasting -server` into the join_token_file of all servers";

pub(super) fn check(facts: &Joining) -> Vec<Finding> {
    let mut findings = Vec::new();
    // All servers have one token, so one line for each cause is enough.
    let mut by_cause = BTreeMap::<_, Vec<_>>::new();
    for (server, cause) in &facts.unusable_tokens {
        by_cause.entry(cause).or_default().push(server);
    }
    for (cause, servers) in by_cause {
        let message =
            format!("the join token of {} {cause}, so no replacement could join", list(servers));
        findings.push(Critical.finding(CHECK, message).remedy(NEW_TOKEN));
    }
    if let Some(left) = facts.expiring_tokens.iter().map(|(_, left)| left).min() {
        let servers = list(facts.expiring_tokens.iter().map(|(server, _)| server));
        let hours = left.as_secs() / 3600;
        let message =
            format!("the join token of {servers} expires in {} d {} h", hours / 24, hours % 24);
        findings.push(Warning.finding(CHECK, message).remedy(NEW_TOKEN));
    }
    if let Some(leader) = &facts.unreachable_from {
        let message = format!(
            "none of the addresses that the cluster gives out leads to a server, as seen from {leader}, so machines that \
             know only those can't join"
        );
        findings.push(Warning.finding(CHECK, message).remedy(
            "Let their names resolve to the servers, or replace them with `consul join-token addresses ADDRESS`",
        ));
    }
    findings
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_unusable_token_is_critical_and_the_rest_warns() {
        assert!(check(&Joining::default()).is_empty());
        let expired = |server: &str| (server.to_owned(), "has expired".to_owned());
        let findings = check(&Joining {
            unusable_tokens: vec![expired("s1"), expired("s2")],
            expiring_tokens: vec![("s3".to_owned(), Duration::from_hours(50))],
            unreachable_from: Some("s1".to_owned()),
        });
        let expected = [
            (Critical, "the join token of s1, s2 has expired"),
            (Warning, "the join token of s3 expires in 2 d 2 h"),
            (Warning, "none of the addresses"),
        ];
        assert_eq!(findings.len(), expected.len(), "{findings:?}");
        for (finding, (severity, start)) in findings.iter().zip(expected) {
            assert!(
                finding.severity == severity && finding.message.starts_with(start),
                "{finding}"
            );
        }
    }
}
