//! Rules about gossip: failed joins, and agents with one name.

use std::collections::BTreeSet;

use super::leader;
use crate::Finding;
use crate::Severity::{Critical, Warning};
use crate::facts::{Agent, FailedJoin, Port, Server};

pub(super) fn name_conflicts(facts: &Agent) -> impl Iterator<Item = Finding> {
    let conflicts: BTreeSet<_> = facts.reports().flat_map(|it| &it.pools.name_conflicts).collect();
    conflicts.into_iter().map(|it| {
        let [one, other] = &it.addresses;
        Critical
            .finding("name", format!("the agents at {one} and {other} are both named {}", it.name))
            .remedy(
                "If one has replaced the other, as after a rebuild, stop the old one. Otherwise give one of them another node_name; \
                 until then they remove each other's services",
            )
    })
}

/// Reports failed joins where they may be the cause of a fault. Lists of addresses often name machines that are gone.
pub(super) fn joins(facts: &Agent) -> Vec<Finding> {
    let mut findings = Vec::new();
    let has_formed = !leader::voters(facts).is_empty();
    for report in facts.reports() {
        if leader::is_missing(facts) {
            let failed = report.pools.lan_joins.iter().filter(|it| !(it.is_partial && has_formed));
            let unexplained = failed.filter(|join| !is_to_stopped_server(facts, join));
            findings.extend(unexplained.map(|it| failed_join(&report.node, "LAN", it)));
        }
        if report.remote_servers.is_empty() {
            let failed = report.pools.wan_joins.iter();
            findings.extend(failed.map(|it| failed_join(&report.node, "WAN", it)));
        }
    }
    findings
}

/// Returns whether a join went to the host of a known server that answers on no port. Another finding names that server, and
/// no setting is at fault.
fn is_to_stopped_server(facts: &Agent, join: &FailedJoin) -> bool {
    let is_stopped = |server: &Server| {
        let has_gossip =
            facts.reports().any(|report| report.reaches(&server.peer.name, Port::Gossip));
        !facts.is_up(server) && !facts.refuses_rpc(server) && !has_gossip
    };
    facts.servers.iter().any(|server| {
        let Some((host, _)) = server.peer.address.rsplit_once(':') else { return false };
        join.reason.starts_with(&format!("{host}:")) && is_stopped(server)
    })
}

fn failed_join(node: &str, pool: &str, FailedJoin { reason, age, .. }: &FailedJoin) -> Finding {
    let message = format!("{node} failed to join the {pool} pool {age} s ago through {reason}");
    Warning.finding("join", message).remedy(
        "Check the address, open its port for TCP and UDP, and compare node_name, datacenter and encrypt of both; a keyring in \
         serf/ overrides encrypt",
    )
}
