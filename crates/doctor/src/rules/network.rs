//! Rules that compare agents with each other: closed ports and clock offsets.

use crate::Finding;
use crate::Severity::Warning;
use crate::facts::{Agent, Port, Server};

/// The smallest clock offset that is reported.
const OFFSET_MIN_MS: u64 = 2_000;

/// Reports failed connections to servers that show a sign of life.
pub(super) fn ports(facts: &Agent) -> Vec<Finding> {
    let mut findings = Vec::new();
    for report in facts.reports() {
        for probe in &report.probes {
            let (from, to, Some(error)) = (&report.node, &probe.to, &probe.error) else { continue };
            if !facts.servers.iter().any(|it| it.peer.name == *to && facts.is_up(it)) {
                continue;
            }
            let is_one_way =
                facts.reports().any(|it| it.node == *to && it.reaches(from, probe.port));
            let direction = if is_one_way { ", but the other direction works" } else { "" };
            let (port, remedy) = match probe.port {
                Port::Rpc => {
                    ("RPC", "Check firewalls, the advertised address and the TLS settings of both")
                }
                Port::Gossip => ("gossip", "Open the port for TCP and UDP"),
            };
            let message = format!(
                "{from} cannot reach the {port} port of {to} at {}{direction}: {error}",
                probe.address
            );
            findings.push(Warning.finding("port", message).remedy(remedy));
        }
    }
    findings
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
