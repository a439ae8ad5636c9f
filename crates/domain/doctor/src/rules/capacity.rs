//! Rules about how full the cluster is.

use std::cmp::Reverse;
use std::fmt::Write as _;

use crate::Finding;
use crate::Severity::{Critical, Info, Unchecked, Warning};
use crate::facts::{Capacity, CapacityLimit, Folders, Observed, Writer};

/// The most kinds, folders or writers in a finding.
const LARGEST_MAX: usize = 3;

/// The most characters of a folder's name or a token's description.
const TEXT_MAX: usize = 80;

pub(super) fn check(observed: Option<&Observed<Capacity>>) -> Vec<Finding> {
    let unknown = |reason: &str| format!("how full the cluster is: {reason}");
    match observed {
        Some(Ok(capacity)) => {
            let mut findings = vec![fullness(capacity)];
            findings.extend(short_disks(capacity));
            findings
        }
        Some(Err(reason)) => vec![
            Unchecked
                .finding(Finding::CAPACITY, unknown(reason))
                .remedy("This needs a leader, and a token with `operator` read"),
        ],
        // That is no fault during an upgrade, so it leaves the exit status as it is.
        None => vec![Info.finding(Finding::CAPACITY, unknown("unknown, as a server is older"))],
    }
}

/// Formats a size in MiB with one decimal, rounded down.
pub fn mebibytes(bytes: u64) -> String {
    let tenths = (u128::from(bytes) * 10) >> 20;
    format!("{}.{} MiB", tenths / 10, tenths % 10)
}

fn percent(used: u64, limit: u64) -> u64 {
    used.saturating_mul(100) / limit.max(1)
}

fn fullness(capacity: &Capacity) -> Finding {
    let used = mebibytes(capacity.used);
    let Some(CapacityLimit { bytes, cause, remedy }) = &capacity.limit else {
        return Info
            .finding(Finding::CAPACITY, format!("the state takes {used} of an unknown limit"));
    };
    let percent = percent(capacity.used, *bytes);
    let limit = mebibytes(*bytes);
    let size = format!("the state takes {used}, {percent} % of the {limit} that {cause} allows");
    if percent < capacity.warning_percent {
        return Info.finding(Finding::CAPACITY, size);
    }
    let (severity, effect) = if percent < capacity.refusal_percent {
        (Warning, format!("; from {} % on, fast writers are refused", capacity.refusal_percent))
    } else {
        (Critical, ", so writers that grow it are refused".to_owned())
    };
    let mut sentences = vec![size + &effect, kinds(capacity)];
    sentences.extend(capacity.folders.as_ref().and_then(folders));
    sentences.extend(writers(&capacity.writers));
    severity.finding(Finding::CAPACITY, sentences.join(". ")).remedy(format!(
        "See `consul kv usage` and `consul operator top`. Then delete data, take the token's right to write, or {remedy}"
    ))
}

fn kinds(capacity: &Capacity) -> String {
    let mut kinds = capacity.kinds.clone();
    kinds.retain(|(_, bytes)| percent(*bytes, capacity.used) > 0);
    kinds.sort_by_key(|(_, bytes)| Reverse(*bytes));
    kinds.truncate(LARGEST_MAX);
    let kinds = kinds.iter().map(|(kind, bytes)| format!("{kind} ({})", mebibytes(*bytes)));
    format!("Largest kinds: {}", Vec::from_iter(kinds).join(", "))
}

fn folders(observed: &Observed<Folders>) -> Option<String> {
    let Folders { largest, is_filtered } = match observed {
        Ok(folders) => folders,
        Err(reason) => return Some(format!("The largest folders are unknown: {reason}")),
    };
    if largest.is_empty() {
        return is_filtered.then(|| "The token may read none of the keys".to_owned());
    }
    let scope = if *is_filtered { " that the token may read" } else { "" };
    let names = largest.iter().take(LARGEST_MAX);
    let names = names.map(|(name, bytes)| format!("{} ({})", quoted(name), mebibytes(*bytes)));
    Some(format!("Largest folders{scope}: {}", Vec::from_iter(names).join(", ")))
}

/// Leaves out those that have added less than a hundredth of the fastest, since an operator may take a named token's rights.
fn writers(all: &[Writer]) -> Option<String> {
    let most = all.iter().map(|writer| writer.growth).max()?;
    let named = all.iter().filter(|writer| writer.refused > 0 || writer.growth >= most / 100);
    let named = Vec::from_iter(named.take(LARGEST_MAX).map(writer));
    Some(format!("Fastest writers: {}", named.join(", ")))
}

fn writer(Writer { accessor, description, address, growth, refused }: &Writer) -> String {
    let mut text = match accessor {
        Some(accessor) if description.is_empty() => format!("token {accessor} at {address}"),
        Some(accessor) => format!("token {accessor} {} at {address}", quoted(description)),
        None => address.clone(),
    };
    let _ = write!(text, " (+{}, {refused} refused)", mebibytes(*growth));
    text
}

/// Quotes the beginning of a user's text, so that it can't pass for a part of the finding.
fn quoted(text: &str) -> String {
    match text.char_indices().nth(TEXT_MAX) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}

/// Names the disks that end before the capacity does. No write is refused for their sake.
fn short_disks(capacity: &Capacity) -> Vec<Finding> {
    let limit = capacity.limit.as_ref().map_or(u64::MAX, |limit| limit.bytes);
    let used = mebibytes(capacity.used);
    let mut findings = Vec::new();
    for (server, room) in &capacity.disks {
        if *room < limit && percent(capacity.used, *room) >= capacity.warning_percent {
            let message = format!(
                "the disk of {server} has room for a state of {}, and the state takes {used}; \
                 no write is refused for the sake of one disk",
                mebibytes(*room)
            );
            let remedy = "Free space or enlarge that volume, but delete nothing in raft/";
            findings.push(Warning.finding(Finding::CAPACITY, message).remedy(remedy));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a cluster with a limit of 100 MiB, of which keys take all but one.
    fn filled(mebibytes: u64) -> Capacity {
        let cause = "the memory of s1".to_owned();
        Capacity {
            used: mebibytes << 20,
            limit: Some(CapacityLimit { bytes: 100 << 20, cause, remedy: "add memory" }),
            warning_percent: 70,
            refusal_percent: 75,
            kinds: vec![("catalog", 1 << 20), ("keys", (mebibytes - 1) << 20), ("tokens", 9)],
            ..Capacity::default()
        }
    }

    fn lines(capacity: Capacity) -> Vec<String> {
        check(Some(&Ok(capacity))).iter().map(Finding::to_string).collect()
    }

    #[test]
    fn the_severity_follows_the_percentage() {
        for (used, severity) in
            [(69, Info), (70, Warning), (74, Warning), (75, Critical), (130, Critical)]
        {
            assert_eq!(check(Some(&Ok(filled(used))))[0].severity, severity, "{used}");
        }
        assert_eq!(check(Some(&Err("denied".into())))[0].severity, Unchecked);
        assert_eq!(check(None)[0].severity, Info);
    }

    #[test]
    fn a_full_cluster_names_the_cause_the_data_and_the_writers() {
        let mut capacity = filled(80);
        let largest = vec![("app/".to_owned(), 155 << 19), ("a\n\"b".to_owned(), 1 << 20)];
        capacity.folders = Some(Ok(Folders { largest, is_filtered: false }));
        let shop = Writer {
            accessor: Some("5f3a".into()),
            description: "shop".into(),
            address: "10.0.0.7".into(),
            growth: 9 << 20,
            refused: 4,
        };
        let other = |growth| Writer { address: "10.0.0.8".into(), growth, ..Writer::default() };
        capacity.writers = vec![shop, other(1 << 20), other(4000)];
        let expected = "CRITICAL  capacity: the state takes 80.0 MiB, 80 % of the 100.0 MiB that the memory of s1 allows, \
            so writers that grow it are refused. Largest kinds: keys (79.0 MiB), catalog (1.0 MiB). \
            Largest folders: \"app/\" (77.5 MiB), \"a\\n\\\"b\" (1.0 MiB). \
            Fastest writers: token 5f3a \"shop\" at 10.0.0.7 (+9.0 MiB, 4 refused), 10.0.0.8 (+1.0 MiB, 0 refused). \
            See `consul kv usage` and `consul operator top`. \
            Then delete data, take the token's right to write, or add memory.";
        assert_eq!(lines(capacity), [expected]);
    }

    #[test]
    fn folders_that_are_hidden_or_unknown_are_not_taken_for_none() {
        let some = vec![("x".repeat(500), 1)];
        for (folders, expected) in [
            (Err("timed out".to_owned()), "The largest folders are unknown: timed out"),
            (Ok(Folders { largest: Vec::new(), is_filtered: true }), "may read none of the keys"),
            (Ok(Folders { largest: some, is_filtered: true }), "that the token may read: \"xxx"),
        ] {
            let line = lines(Capacity { folders: Some(folders), ..filled(70) }).remove(0);
            assert!(line.contains(expected) && line.len() < 500, "{line}");
        }
    }

    #[test]
    fn only_a_disk_that_ends_before_the_capacity_is_named() {
        let disks = [("roomy", 51), ("short", 50), ("full", 0), ("majority", 100)];
        let disks = disks.map(|(name, room)| (name.to_owned(), room << 20)).to_vec();
        for (used, expected) in [(35, &["short", "full"][..]), (90, &["roomy", "short", "full"])] {
            let lines = lines(Capacity { disks: disks.clone(), ..filled(used) });
            assert_eq!(lines.len(), 1 + expected.len(), "{lines:?}");
            for (line, name) in lines[1..].iter().zip(expected) {
                assert!(line.starts_with(&format!("WARNING   capacity: the disk of {name} ")));
            }
        }
    }
}
