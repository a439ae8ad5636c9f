//! Rules about the number of voters, their zones, and the setting `voters`.

use std::collections::{BTreeMap, BTreeSet};

use super::{leader, list};
use crate::Finding;
use crate::Severity::Warning;
use crate::facts::{Agent, Peer, Server};

const CHECK: &str = "voters";

pub(super) fn check(facts: &Agent) -> Vec<Finding> {
    // Without a leader, the voters in a log may be outdated, and nobody could change them.
    let voters: &[Peer] = if leader::name(facts).is_some() { leader::voters(facts) } else { &[] };
    let findings =
        [setting(facts, voters.len()), even_number(voters.len()), zone_majority(facts, voters)];
    findings.into_iter().flatten().collect()
}

/// Reports a setting `voters` that the cluster doesn't follow.
fn setting(facts: &Agent, count: usize) -> Option<Finding> {
    let mut names_by_value: BTreeMap<Option<usize>, Vec<&str>> = BTreeMap::new();
    for server in &facts.servers {
        if let Some(voting) = &server.voting {
            names_by_value.entry(voting.voters).or_default().push(&server.peer.name);
        }
    }
    let wanted = names_by_value.keys().flatten().copied().max()?;
    if let Some(Ok(upgrade)) = &facts.upgrade
        && !upgrade.is_finished
    {
        let release = &upgrade.release;
        let message =
            format!("the setting voters has no effect until the upgrade to {release} is finished");
        return Some(
            Warning.finding(CHECK, message).remedy("Run `consul operator upgrade finish`"),
        );
    }
    if names_by_value.len() > 1 {
        let values = list(names_by_value.iter().map(|(value, names)| match value {
            Some(value) => format!("{value} on [{}]", list(names)),
            None => format!("unset on [{}]", list(names)),
        }));
        let message = format!("the servers have different values of the setting voters: {values}");
        return Some(Warning.finding(CHECK, message).remedy(
            "Restart them one by one with the same value. The number of voters doesn't shrink until they agree",
        ));
    }
    if !(1..wanted).contains(&count) {
        return None;
    }
    let message = format!("the setting voters is {wanted}, but the cluster has only {count}");
    Some(
        Warning
            .finding(CHECK, message)
            .remedy("Start further servers, or repair those without a vote"),
    )
}

/// The check `quorum` reports two voters.
fn even_number(count: usize) -> Option<Finding> {
    if count <= 2 || !count.is_multiple_of(2) {
        return None;
    }
    let message = format!(
        "{count} voters are an even number: they survive no more failures than {}, and neither half has a majority",
        count - 1
    );
    let remedy = "Set voters to an odd number on all servers, or add or remove a server";
    Some(Warning.finding(CHECK, message).remedy(remedy))
}

/// Reports a zone whose loss stops the cluster. With fewer than three zones, that can't be avoided.
fn zone_majority(facts: &Agent, voters: &[Peer]) -> Option<Finding> {
    let zones = BTreeSet::from_iter(facts.servers.iter().filter_map(zone_of));
    if zones.len() < 3 {
        return None;
    }
    for zone in zones {
        let is_in_zone = |voter: &&Peer| {
            let mut servers = facts.servers.iter();
            servers.any(|server| server.peer.id == voter.id && zone_of(server) == Some(zone))
        };
        let (votes, total) = (voters.iter().filter(is_in_zone).count(), voters.len());
        if votes * 2 > total {
            let message = format!(
                "zone {zone:?} has a majority of the votes, {votes} of {total}, so the cluster stops without it"
            );
            return Some(Warning.finding(CHECK, message).remedy(
                "Set voters to 3 or more on all servers, and keep enough healthy servers in the other zones",
            ));
        }
    }
    None
}

fn zone_of(server: &Server) -> Option<&str> {
    Some(server.voting.as_ref()?.zone.as_str()).filter(|zone| !zone.is_empty())
}
