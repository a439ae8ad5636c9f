//! Makes one finding of a missing leader and its effects, which would otherwise bury the remedy.

use doctor::Finding;
use doctor::Severity::{Critical, Unchecked, Warning};

/// The parts of the report and the doctor's checks that only a leader can answer.
const NEED_LEADER: [&str; 8] = [
    "servers",
    "backup",
    "services",
    "external checks",
    "lane",
    "state",
    Finding::CAPACITY,
    Finding::UPGRADE,
];

/// What follows from an outage.
const EFFECTS: [&str; 3] = [
    "Meanwhile writes fail, and so do reads that don't accept stale data, unless the setting `offline` covers them.",
    "DNS has only stale answers, which may name failed instances.",
    "The state of services, backup and capacity is unknown.",
];

/// Removes the doctor's explanation of a missing leader from its findings, if there is one.
pub(crate) fn take_cause(findings: &mut Vec<Finding>) -> Option<Finding> {
    let is_cause = |finding: &Finding| finding.severity == Critical && finding.check == "leader";
    let position = findings.iter().position(is_cause)?;
    Some(findings.remove(position))
}

/// Returns the cause of an outage that the doctor hasn't explained.
pub(crate) fn unexplained() -> Finding {
    Critical
        .finding("leader", "this agent knows no leader")
        .remedy("Run `consul doctor` on a server, or search the agent's log for `doctor:`")
}

/// Returns whether a finding only says that something is unknown which takes a leader to know.
pub(crate) fn needs_leader(finding: &Finding) -> bool {
    finding.severity == Unchecked && NEED_LEADER.contains(&finding.check.as_str())
}

/// Returns whether the doctor has named servers that don't answer.
pub(crate) fn names_servers(findings: &[Finding]) -> bool {
    findings.iter().any(is_about_server)
}

fn is_about_server(finding: &Finding) -> bool {
    finding.severity == Warning && finding.check == "server"
}

/// Replaces the findings that only repeat an outage with details of its `cause`, which comes first.
///
/// All others stay, since a full disk or a closed port may be why there is no leader.
pub(crate) fn merge(mut cause: Finding, findings: &mut Vec<Finding>) {
    findings.retain(|finding| !needs_leader(finding));
    for server in findings.extract_if(.., |finding| is_about_server(finding)) {
        cause.details.push(server.message);
    }
    cause.details.extend(EFFECTS.map(str::to_owned));
    findings.insert(0, cause);
}
