//! Rules about history.

use super::list;
use crate::Finding;
use crate::Severity::{Critical, Info, Warning};
use crate::facts::{Agent, History, Report};

pub(super) fn check(facts: &Agent) -> Vec<Finding> {
    facts
        .reports()
        .filter_map(gaps)
        .chain(facts.reports().find_map(cut_short))
        .chain(losses(facts))
        .chain(suggestion(facts))
        .collect()
}

/// All servers record the same changes, so one warning is enough.
fn cut_short(report: &Report) -> Option<Finding> {
    let (message, remedy) = report.history.as_ref()?.cut_short.clone()?;
    Some(Warning.finding("history", format!("on {}, {message}", report.node)).remedy(remedy))
}

/// All servers have the same losses, unless one lags. The report of one is enough.
fn losses(facts: &Agent) -> Vec<Finding> {
    let mut all = facts.reports().filter_map(|report| report.history.as_ref());
    let has_losses = |history: &&History| history.losses.len() + history.old_losses.len() > 0;
    let Some(history) = all.find(has_losses) else { return Vec::new() };
    let mut findings = Vec::new();
    for (message, remedy) in &history.losses {
        findings.push(Critical.finding("history", message).remedy(remedy));
    }
    for (message, remedy) in &history.old_losses {
        let message = format!("{message}, and the servers still keep the state before it");
        findings.push(Warning.finding("history", message).remedy(remedy));
    }
    findings
}

fn gaps(report: &Report) -> Option<Finding> {
    let gaps = &report.history.as_ref().filter(|it| !it.gaps.is_empty())?.gaps;
    let ranges = list(gaps.iter().map(|(from, to)| format!("{from} to {to}")));
    let message = format!("{} lacks the history of the indexes {ranges}", report.node);
    Some(Warning.finding("history", message).remedy(
        "It fetches them from other servers. If the gap stays, check its free space and its log; \
         what no server has is lost, and expires with `history.max_age`",
    ))
}

/// Suggests history if all servers can record it. That is no fault, so it leaves the exit status as it is.
fn suggestion(facts: &Agent) -> Option<Finding> {
    let is_disabled = |report: &Report| report.history.as_ref().is_some_and(|it| !it.is_enabled);
    let applies = !facts.servers.is_empty()
        && facts.servers.iter().all(|server| server.report.as_ref().is_ok_and(is_disabled));
    applies.then(|| {
        Info.finding("history", "history is disabled, so changes cannot be listed or undone")
            .remedy("Run `consul history enable`")
    })
}
