//! Rules that compare agents with each other: closed ports and clock offsets.

use std::collections::{BTreeMap, BTreeSet};

use super::list;
use crate::Finding;
use crate::Severity::{Critical, Info, Warning};
use crate::facts::{Agent, Port, Probe, Report, Server};

/// The smallest clock offset that is reported.
const OFFSET_MIN_MS: u64 = 2_000;

/// Reports failed probes of client agents, and of servers that show a sign of life.
pub(super) fn ports(facts: &Agent) -> Vec<Finding> {
    let up = facts.servers.iter().filter(|it| facts.is_up(it)).map(|it| &it.peer.name);
    let up: BTreeSet<_> = up.filter(|it| !super::upgrade::is_refused(facts, it)).collect();
    let mut probes = Vec::new();
    for report in facts.reports() {
        let servers = report.probes.iter().chain(&report.pings).filter(|it| up.contains(&it.to));
        probes.extend(servers.chain(report.client_probes()).map(|it| (report.node.as_str(), it)));
    }
    let advertised = facts.reports().filter_map(|it| wrong_advertised_address(it, &probes));
    let (misaddressed, mut findings): (Vec<_>, Vec<_>) = advertised.unzip();
    // The answers to their own pings go to the wrong address too, so no UDP port is to blame.
    let concerns = |node: &str| misaddressed.contains(&node);
    probes.retain(|(from, it)| it.port != Port::GossipUdp || !(concerns(from) || concerns(&it.to)));
    findings.extend(closed_ports(facts, probes).into_iter().chain(client_coverage(facts)));
    findings
}

/// Finds an agent that no other reaches at its advertised address, while it listens on another.
fn wrong_advertised_address<'a>(
    report: &'a Report,
    probes: &[(&str, &Probe)],
) -> Option<(&'a str, Finding)> {
    let (node, bind) = (&report.node, report.pools.unadvertised_bind.as_ref()?);
    let mut own =
        probes.iter().map(|(_, it)| it).filter(|it| it.to == *node && it.port != Port::Rpc);
    let advertised = &own.clone().next()?.address;
    own.all(|it| it.error.is_some()).then(|| {
        let message = format!("{node} advertises {advertised}, but listens on {bind}");
        let remedy = "Correct advertise_addr, or forward that address to the agent for TCP and UDP";
        (node.as_str(), Warning.finding("port", message).remedy(remedy))
    })
}

/// Returns a finding for each port with failed probes. Each probe comes with the name of its sender.
pub(super) fn closed_ports(facts: &Agent, probes: Vec<(&str, &Probe)>) -> Vec<Finding> {
    let reached = probes.iter().filter(|(_, it)| it.error.is_none()).map(|(_, it)| it.to.clone());
    let running: BTreeSet<_> = reached.chain(facts.reports().map(|it| it.node.clone())).collect();
    let mut senders: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (from, Probe { to, port, address, error }) in probes {
        let Some(error) = error else { continue };
        let is_one_way = facts.reports().any(|it| it.node == *to && it.reaches(from, *port));
        senders.entry((to, *port, address, is_one_way, error)).or_default().push(from);
    }
    let findings = senders.into_iter().map(|((to, port, address, is_one_way, error), from)| {
        let direction = if is_one_way { ", but the other direction works" } else { "" };
        let (port, remedy) = match port {
            Port::Rpc => {
                ("RPC", "Check firewalls, the advertised address and the TLS settings of both")
            }
            Port::Gossip => ("gossip", "Open the port for TCP and UDP"),
            Port::GossipUdp => {
                ("UDP gossip", "Open the gossip ports of both for UDP, and compare their keyrings")
            }
        };
        let from = list(from);
        let message =
            format!("{from} cannot reach the {port} port of {to} at {address}{direction}: {error}");
        let finding = Warning.finding("port", message);
        if running.contains(to) {
            finding.remedy(remedy)
        } else {
            finding.remedy(format!(
                "Check first that {to} runs, as none of its ports responds. {remedy}"
            ))
        }
    });
    findings.collect()
}

pub(super) fn unserved(facts: &Agent) -> Option<Finding> {
    let clients =
        facts.reports().filter_map(|it| it.clients.as_ref()).find(|it| it.unserved_count > 0)?;
    let (count, alive, names) = (clients.unserved_count, clients.alive, list(&clients.unserved));
    let severity = if count >= alive { Critical } else { Warning };
    let message = format!(
        "{count} of {alive} client agents are alive in gossip, but no server hears from them: {names}"
    );
    Some(severity.finding("clients", message).remedy(
        "Run `consul doctor` there. They need the servers' RPC port, a valid certificate, and a token for their node",
    ))
}

fn client_coverage(facts: &Agent) -> Option<Finding> {
    let alive = facts.reports().filter_map(|it| Some(it.clients.as_ref()?.alive)).max()?;
    let probes = facts.reports().flat_map(|it| it.client_probes());
    let probed = probes.map(|it| &it.to).collect::<BTreeSet<_>>().len();
    (probed < alive).then(|| {
        Info.finding("port", format!("the servers probed {probed} of {alive} client agents"))
            .remedy("To include a certain one, run `consul doctor` on it")
    })
}

pub(super) fn clocks(facts: &Agent) -> impl Iterator<Item = Finding> {
    facts.servers.iter().filter_map(|server| {
        let offset = least_offset_ms(server).filter(|it| it.unsigned_abs() >= OFFSET_MIN_MS)?;
        let (name, seconds) = (&server.peer.name, offset.unsigned_abs() / 1000);
        let direction = if offset > 0 { "ahead of" } else { "behind" };
        let message =
            format!("the clock of {name} is at least {seconds} s {direction} this agent's");
        Some(
            Warning.finding("clock", message).remedy(
                "Synchronize both with NTP: certificates and tokens expire by these clocks",
            ),
        )
    })
}

/// Returns the part of a clock's offset that no delay of the request or response can explain.
fn least_offset_ms(server: &Server) -> Option<i64> {
    let (began, finished) = server.report.as_ref().ok()?.collected_ms;
    let (requested, received) = server.round_trip_ms;
    Some(finished.saturating_sub(received).max(0) + began.saturating_sub(requested).min(0))
}
