//! Rules about the comparison of the servers' states.

use super::list;
use crate::Finding;
use crate::Severity::{Critical, Unchecked, Warning};
use crate::facts::{ComparedState, Observed, StateStatus};

pub(super) fn check(observed: &Observed<Vec<ComparedState>>) -> Vec<Finding> {
    match observed {
        Ok(servers) => servers.iter().filter_map(state).collect(),
        Err(reason) => {
            vec![
                Unchecked
                    .finding("state", format!("equality of the servers' data: {reason}"))
                    .remedy("This needs a leader, and a token with `operator` read"),
            ]
        }
    }
}

fn state(ComparedState { server, status, tables }: &ComparedState) -> Option<Finding> {
    let differs = if tables.is_empty() {
        format!("the data of {server} differs")
    } else {
        format!("the data of {server} differs in {}", list(tables))
    };
    let (severity, message, remedy) = match status {
        StateStatus::Equal => return None,
        StateStatus::NoMajority if tables.is_empty() => return None,
        StateStatus::NotCompared(reason) => (
            Unchecked,
            format!("the data of {server} was not compared: {reason}"),
            "Run `consul operator verify` when all servers are up and run this release",
        ),
        StateStatus::InRepair => (
            Warning,
            format!("{differs}; it doesn't use it until it is rebuilt from the leader"),
            "Read its log if this lasts, and check its memory and disk",
        ),
        StateStatus::DiffersAgain => (
            Critical,
            format!("{differs}, within an hour of its rebuild, and it still answers"),
            "Stop it, and replace its machine",
        ),
        StateStatus::NoMajority => (
            Critical,
            format!("{differs}, and no majority of the voters agrees"),
            "Start or upgrade the other voters; otherwise save each server's data with \
             `consul snapshot save -stale`, and restore the right one",
        ),
    };
    Some(severity.finding("state", message).remedy(remedy))
}
