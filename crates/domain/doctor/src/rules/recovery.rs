//! Rules about past recoveries, and about what stands in the way of one.

use std::collections::BTreeMap;

use super::{leader, list};
use crate::Finding;
use crate::Severity::{Critical, Unchecked, Warning};
use crate::facts::{Agent, PastRecovery, Recovery};

const CHECK: &str = "recovery";

pub(super) fn check(facts: &Agent) -> Vec<Finding> {
    let mut findings = problems(facts);
    findings.extend(unacknowledged(facts));
    findings.extend(unchecked(facts));
    findings
}

/// Returns the names of the servers that have answered, with their answers.
fn answers(facts: &Agent) -> Vec<(&str, &Recovery)> {
    let mut answers = Vec::new();
    for server in &facts.servers {
        if let Some(Ok(recovery)) = &server.recovery {
            answers.push((server.peer.name.as_str(), recovery));
        }
    }
    answers
}

/// Servers with the same settings have the same problem, so each one is named once.
fn problems(facts: &Agent) -> Vec<Finding> {
    let mut servers_by_problem = BTreeMap::<&str, Vec<&str>>::new();
    for (name, recovery) in answers(facts) {
        for problem in &recovery.problems {
            servers_by_problem.entry(problem.as_str()).or_default().push(name);
        }
    }
    let remedy = if leader::is_missing(facts) {
        "To see the remaining servers and the stores, and to decide yourself, run `consul operator recover` there"
    } else {
        "Correct that now, before a recovery depends on it"
    };
    let mut findings = Vec::new();
    for (problem, names) in servers_by_problem {
        let message = format!("on {}: {}", list(names), problem.trim_end_matches('.'));
        findings.push(Critical.finding(CHECK, message).remedy(remedy));
    }
    findings
}

/// A server that lags may lack a record or its acknowledgement, so the one that is ahead counts.
fn unacknowledged(facts: &Agent) -> Vec<Finding> {
    let newest = answers(facts).into_iter().max_by_key(|(_, recovery)| recovery.applied_index);
    let Some((_, recovery)) = newest else { return Vec::new() };
    let mut findings = Vec::new();
    for PastRecovery { time, node, source } in &recovery.unacknowledged {
        let message = format!("at {time}, {node} recovered the cluster from {source}");
        findings.push(
            Warning.finding(CHECK, message).remedy(
                "Check the applications, and then run `consul operator recover -acknowledge`",
            ),
        );
    }
    findings
}

/// Other rules name a server that doesn't respond at all.
fn unchecked(facts: &Agent) -> Option<Finding> {
    let mut names = Vec::new();
    let mut last_reason = None;
    for server in facts.servers.iter().filter(|server| server.membership.is_ok()) {
        if let Some(Err(reason)) = &server.recovery {
            names.push(&server.peer.name);
            last_reason = Some(reason);
        }
    }
    let reason = last_reason?;
    let message = format!("recoveries and their obstacles on {}: {reason}", list(names));
    Some(Unchecked.finding(CHECK, message).remedy("This needs a token with `operator` read"))
}
