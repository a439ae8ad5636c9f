//! Rules about what applications do: abandoned services, busy clients and limits.

use std::cmp::Reverse;

use super::list;
use crate::Finding;
use crate::Severity::{Critical, Info, Unchecked, Warning};
use crate::facts::{Catalog, Consumer, Limit, Load, Observed, Traffic, UnattendedChecks};

pub(super) fn catalog(observed: &Observed<Catalog>) -> Vec<Finding> {
    let catalog = match observed {
        Ok(catalog) => catalog,
        Err(reason) => {
            return vec![
                Unchecked
                    .finding("services", format!("cannot read the catalog: {reason}"))
                    .remedy("Try again when there is a leader, with a token that the servers know"),
            ];
        }
    };
    let mut findings = Vec::new();
    for (node, services) in catalog.failed.iter().filter(|(_, services)| !services.is_empty()) {
        let message = format!("the agent of {node} has failed, and still has {}", list(services));
        findings.push(
            Warning
                .finding("services", message)
                .remedy("Start it, or remove the node with `consul force-leave`"),
        );
    }
    if catalog.failed_omitted > 0 {
        findings.push(
            Warning
                .finding("services", format!("{} more failed nodes", catalog.failed_omitted))
                .remedy("List them with `consul members -status=failed`"),
        );
    }
    if !catalog.disowned.is_empty() {
        let message = format!(
            "the catalog lists {} on this node, but its agent does not",
            list(&catalog.disowned)
        );
        findings.push(Warning.finding("services", message).remedy(
            "Register with the agent, or anti-entropy removes them; if they stay, check the agent's token",
        ));
    }
    for (error, subjects) in &catalog.rejected {
        let message = format!("the servers reject this agent's {}: {error}", list(subjects));
        findings.push(Warning.finding("services", message).remedy(
            "Correct the definition or its token; acl.tokens.agent registers the node, and acl.tokens.default services without a token",
        ));
    }
    if !catalog.without_agent.is_empty() {
        let message = format!("no agent maintains the nodes {}", list(&catalog.without_agent));
        findings.push(
            Info.finding("services", message)
                .remedy("Deregister those that are not external services"),
        );
    }
    findings.extend(catalog.unattended.iter().flat_map(unattended));
    findings
}

fn unattended(observed: &Observed<UnattendedChecks>) -> Vec<Finding> {
    let checks = match observed {
        Ok(checks) => checks,
        Err(reason) => {
            let message = format!("whether anything runs the checks of external nodes: {reason}");
            let remedy = "Try again when there is a leader";
            return vec![Unchecked.finding("services", message).remedy(remedy)];
        }
    };
    let kinds = [
        (
            &checks.without_runner,
            "Set external_checks.enabled on two or three agents, unless consul-esm runs them; if it is set, read those agents' logs",
        ),
        (
            &checks.unsupported,
            "Agents run only HTTP, TCP and gRPC checks of external nodes; define one of these",
        ),
    ];
    let findings = kinds.into_iter().filter(|(names, _)| names.total > 0).map(|(names, remedy)| {
        let more = match names.total.saturating_sub(names.first.len()) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let message = format!("no agent runs the external checks {}{more}", names.first.join(", "));
        Info.finding("services", message).remedy(remedy)
    });
    findings.collect()
}

pub(super) fn load(observed: &Observed<Load>) -> Vec<Finding> {
    let load = match observed {
        Ok(load) => load,
        Err(reason) => {
            return vec![
                Unchecked
                    .finding("limit", format!("limits and load: {reason}"))
                    .remedy("Compare the agent's open files in `lsof` with its limits"),
            ];
        }
    };
    let limits = load.limits.iter().filter_map(limit);
    limits
        .chain(top("most HTTP connections", &load.clients))
        .chain(top("most requests in 10 s", &load.endpoints))
        .collect()
}

pub(super) fn traffic(traffic: &Traffic) -> Vec<Finding> {
    let duration = traffic.duration;
    let cost = |Consumer { name, cpu, requests, .. }: &Consumer| {
        format!("{name} took {cpu:.1?} of CPU in {duration:.1?} for {requests} requests")
    };
    let watches = traffic.watches.iter().map(|it| {
        Info.finding("watch", format!("{} from {}", cost(it), list(&it.clients)))
            .remedy("To reduce that, watch less data, or pause between the requests")
    });
    let clients = traffic.clients.iter().map(|it| Info.finding("client", cost(it)));
    let omitted = (traffic.omitted > 0).then(|| {
        Unchecked
            .finding(
                "watch",
                format!("{} requests of further watches and clients", traffic.omitted),
            )
            .remedy("Use a shorter -sample")
    });
    watches.chain(clients).chain(omitted).collect()
}

fn limit(&Limit { resource, setting, used, max }: &Limit) -> Option<Finding> {
    let severity = if used >= max { Critical } else { Warning };
    (used >= max - max / 5).then(|| {
        severity
            .finding("limit", format!("{used} of {max} {resource} are in use"))
            .remedy(format!("Raise {setting}, or reduce the load"))
    })
}

fn top(title: &str, counts: &[(String, u64)]) -> Option<Finding> {
    let names = largest(counts);
    (!names.is_empty()).then(|| Info.finding("load", format!("{title}: {names}")))
}

/// Lists the three largest counts above zero with their names.
pub(super) fn largest(counts: &[(String, u64)]) -> String {
    let mut sorted: Vec<_> = counts.iter().filter(|(_, count)| *count > 0).collect();
    sorted.sort_by_key(|(_, count)| Reverse(*count));
    list(sorted.iter().take(3).map(|(name, count)| format!("{name} ({count})")))
}
