//! The rules about an agent's copies: old answers, which would otherwise hide an outage, and folders that would fail in one.

use std::time::Duration;

use super::mebibytes;
use crate::Finding;
use crate::Severity::Warning;
use crate::facts::{Copies, FolderCause};

pub(super) fn check(copies: &Copies) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (check, interface, count) in
        [("dns", "DNS", copies.dns_answers), ("copies", "HTTP", copies.http_answers)]
    {
        if count > 0 {
            let (since, oldest) = (rounded(copies.since), rounded(copies.oldest));
            let message = format!(
                "this agent's {interface} answers are stale: {count} in the last {since}, from data up to {oldest} old"
            );
            findings.push(Warning.finding(check, message).remedy(
                "They may name failed instances on other machines. Restore the contact with the servers and their leader",
            ));
        }
    }
    findings.extend(copies.unfollowed.iter().map(|(prefix, cause)| unfollowed(prefix, cause)));
    findings
}

fn unfollowed(prefix: &str, cause: &FolderCause) -> Finding {
    const SMALLER: &str = "Name smaller folders in offline.key_prefixes, and restart the agent";
    let (cause, remedy) = match cause {
        FolderCause::Off => (
            "acl.down_policy is \"deny\", which turns all copies off".to_owned(),
            "Remove one of the two settings, and restart the agent",
        ),
        FolderCause::NoToken => (
            "no token that may read there has done so since the agent's start".to_owned(),
            "Read a key of the folder with the application's token, or let the agent's own token read the folder",
        ),
        FolderCause::TooLarge(limit) => (
            format!("it is too large, since all folders may take {} of memory", mebibytes(*limit as u64)),
            SMALLER,
        ),
        FolderCause::Declined => (
            "it is too large (more than 16 MiB or 250,000 keys), or the servers keep no subscription for it".to_owned(),
            SMALLER,
        ),
        FolderCause::Refused(error) => (
            format!("the servers refuse to list it: {error}"),
            "Let the application's token, or the agent's own, list the folder",
        ),
    };
    let message = format!(
        "this agent keeps no current copy of the folder {prefix:?} in offline.key_prefixes: {cause}"
    );
    Warning.finding("copies", message).remedy(remedy)
}

fn rounded(duration: Duration) -> String {
    match duration.as_secs() {
        seconds @ ..120 => format!("{} s", seconds.max(1)),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}
