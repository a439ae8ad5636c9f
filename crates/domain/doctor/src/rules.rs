//! Applies all rules, and sorts their findings.

mod backup;
mod capacity;
mod comparison;
mod copies;
mod datacenters;
mod dns;
mod hashicorp;
mod history;
mod host;
mod joining;
mod lanes;
mod leader;
mod network;
mod pools;
mod recovery;
mod security;
mod servers;
mod startup;
#[cfg(test)]
mod tests;
mod upgrade;
mod votes;
mod workload;

pub use self::capacity::mebibytes;
pub use self::startup::diagnose_startup;
use crate::Finding;
use crate::facts::{Agent, DataDir, Host, Observed};

/// The most names in one finding.
const NAMES_MAX: usize = 10;

/// Returns the findings about a running agent and its servers, worst first. A missing leader is the first of all.
pub fn diagnose_agent(facts: &Agent) -> Vec<Finding> {
    let leader = hashicorp::only_theirs(facts).unwrap_or_else(|| leader::explain(facts));
    let mut findings = vec![upgrade::explain_leader(facts, leader)];
    findings.extend(servers::generations(facts));
    findings.extend(recovery::check(facts));
    findings.extend(hashicorp::check(facts));
    findings.extend(servers::clusters(facts));
    findings.extend(servers::copies(facts));
    findings.extend(pools::name_conflicts(facts));
    findings.extend(pools::joins(facts));
    findings.extend(joining::check(&facts.joining));
    findings.extend(servers::availability(facts));
    findings.extend(votes::check(facts));
    findings.extend(facts.security.unknown_dns_token.map(dns::unknown_token));
    findings.extend(copies::check(&facts.copies));
    findings.extend(servers::logs(facts));
    findings.extend(comparison::check(&facts.states));
    findings.extend(history::check(facts));
    findings.extend(capacity::check(facts.capacity.as_ref()));
    findings.extend(facts.upgrade.as_ref().and_then(upgrade::check));
    findings.extend(backup::check(&facts.backup));
    findings.extend(backup::absent_agents(&facts.absent_agents));
    findings.extend(network::unserved(facts));
    findings.extend(network::ports(facts));
    findings.extend(datacenters::check(facts));
    findings.extend(network::clocks(facts));
    for report in facts.reports() {
        findings.extend(host::check(&report.node, &report.host, report.raft.is_some()));
    }
    findings.extend(security::check(&facts.security));
    findings.extend(security::default_policies(facts));
    findings.extend(workload::catalog(&facts.catalog));
    findings.extend(lanes::check(&facts.lanes));
    findings.extend(workload::load(&facts.load));
    findings.extend(facts.traffic.iter().flat_map(workload::traffic));
    findings.sort_by_key(|it| it.severity);
    findings
}

/// Returns the findings about an agent's files, worst first. `node` is its name, if the configuration is known.
pub fn diagnose_files(
    node: Option<&str>,
    host: &Host,
    data_dir: Option<&Observed<DataDir>>,
) -> Vec<Finding> {
    let mut findings = data_dir.map(|it| host::data_dir(node, it)).unwrap_or_default();
    findings.extend(host::check(node.unwrap_or("this machine"), host, data_dir.is_some()));
    findings.sort_by_key(|it| it.severity);
    findings
}

/// Joins the first names with commas, and counts the rest.
fn list(names: impl IntoIterator<Item = impl ToString>) -> String {
    let mut names = names.into_iter();
    let first: Vec<_> = names.by_ref().take(NAMES_MAX).map(|it| it.to_string()).collect();
    match names.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
