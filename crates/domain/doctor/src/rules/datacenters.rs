//! Rules about the other datacenters in the WAN pool.

use std::collections::BTreeMap;

use super::network::closed_ports;
use crate::Finding;
use crate::Severity::{Critical, Info, Warning};
use crate::facts::{Agent, Port, RemoteServer};

pub(super) fn check(facts: &Agent) -> Vec<Finding> {
    let mut by_name: BTreeMap<&str, Vec<(&str, &RemoteServer)>> = BTreeMap::new();
    for report in facts.reports() {
        for server in &report.remote_servers {
            by_name.entry(&server.datacenter).or_default().push((&report.node, server));
        }
    }
    let mut findings = Vec::from_iter(facts.acl_replication.iter().map(|cause| {
        Warning
            .finding("datacenter", format!("the replication of ACLs fails: {cause}"))
            .remedy("Run `consul acl replication`")
    }));
    let absent = facts.absent_datacenters.iter().filter(|it| !by_name.contains_key(it.as_str()));
    findings.extend(absent.map(|name| {
        Warning.finding("datacenter", format!("{name} has joined this datacenter, but is absent")).remedy(format!(
            "Join one of its servers with `consul join -wan`; if it is gone for good, run `consul tls revoke datacenter:{name}`"
        ))
    }));
    for (name, servers) in by_name {
        let probes: Vec<_> = servers
            .iter()
            .flat_map(|(from, server)| server.probes.iter().map(move |it| (*from, it)))
            .collect();
        findings.push(if servers.iter().any(|(_, it)| it.has_leader) {
            Info.finding("datacenter", format!("{name} responds and has a leader"))
        } else if probes.iter().any(|(_, it)| it.port == Port::Rpc && it.error.is_none()) {
            Critical
                .finding("datacenter", format!("{name} has no leader"))
                .remedy("Run `consul doctor` there")
        } else {
            Critical.finding("datacenter", format!("no server of {name} responds")).remedy(
                "Start them, or fix the ports listed below; if they are gone for good, run `consul force-leave`",
            )
        });
        findings.extend(closed_ports(facts, probes));
    }
    findings
}
