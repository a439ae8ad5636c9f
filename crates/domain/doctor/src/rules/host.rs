//! Rules about one machine: its disk, certificates and data directory.

use std::time::Duration;

use super::list;
use crate::Finding;
use crate::Severity::{Critical, Info, Unchecked, Warning};
use crate::facts::{DataDir, DatacenterMismatch, Disk, Host, Observed, Tls};

/// The space of four log segments.
const FREE_CRITICAL_MIB: u64 = 64;
const FREE_WARNING_MIB: u64 = 512;

/// The shortest heartbeat interval of Raft.
const SYNC_SLOW: Duration = Duration::from_millis(100);

const HOUR: u64 = 60 * 60;
const DAY: u64 = 24 * HOUR;

const RENEW: &str = "Replace the file and run `consul reload`, or correct the TLS settings; if the cluster issues it, see the agent's log";
const CHECK_VOLUME: &str = "Check the path, its volume and the kernel log";

pub(super) fn check(node: &str, host: &Host, is_server: bool) -> Vec<Finding> {
    let unchecked = |check: &str, reason: &str| {
        vec![Unchecked.finding(check, format!("{node}: {reason}")).remedy(CHECK_VOLUME)]
    };
    let disk = host.disk.iter().flat_map(|it| match it {
        Ok(disk) => vec![space(node, disk), latency(node, disk, is_server)],
        Err(reason) => unchecked("disk", reason),
    });
    let tls = host.tls.iter().flat_map(|it| match it {
        Ok(tls) => certificates(node, tls),
        Err(reason) => unchecked("certificate", reason),
    });
    let mismatch = host.datacenter_mismatch.iter().map(|it| datacenter_mismatch(node, it));
    disk.chain(tls).chain(mismatch).collect()
}

fn datacenter_mismatch(node: &str, names: &DatacenterMismatch) -> Finding {
    let DatacenterMismatch { recorded, configured } = names;
    let message = format!(
        "{node} is in datacenter {configured}, but its data directory belongs to {recorded}"
    );
    Warning.finding("data-dir", message).remedy(
        "Correct `datacenter` or `data_dir`, or remove raft/datacenter if you have renamed the datacenter",
    )
}

fn space(node: &str, disk: &Disk) -> Finding {
    let free = disk.free_bytes >> 20;
    let message = format!("{node} has {free} MiB free");
    let severity = match free {
        0..FREE_CRITICAL_MIB => Critical,
        FREE_CRITICAL_MIB..FREE_WARNING_MIB => Warning,
        _ => return Info.finding("disk", message),
    };
    severity
        .finding("disk", message)
        .remedy("Free space or enlarge the volume, but delete nothing in raft/")
}

fn latency(node: &str, disk: &Disk, is_server: bool) -> Finding {
    let sync = match &disk.sync_us {
        Ok(micros) => Duration::from_micros(*micros),
        Err(reason) => {
            return Unchecked
                .finding("disk", format!("sync latency of {node}: {reason}"))
                .remedy("Check that the agent's user can write there, or measure it with `fio`");
        }
    };
    if is_server && sync >= SYNC_SLOW {
        return Warning
            .finding("disk", format!("a sync on {node} takes {sync:.1?} or more"))
            .remedy("Give the data directory a faster or less busy disk");
    }
    Info.finding("disk", format!("a sync on {node} takes {sync:.1?}"))
}

fn certificates(node: &str, tls: &Tls) -> Vec<Finding> {
    // Short-lived certificates are always within 30 days of their end.
    let expiring = tls
        .certificates
        .iter()
        .filter(|it| (1..(it.lifetime / 10).min(30 * DAY)).contains(&it.remaining));
    let expiring = expiring.map(|it| {
        let (days, hours) = (it.remaining / DAY, it.remaining % DAY / HOUR);
        format!("{} expires in {days} d {hours} h", it.name)
    });
    let errors = tls.errors.iter().cloned().map(|text| (Critical, text));
    let warnings = tls.warnings.iter().cloned().chain(expiring).map(|text| (Warning, text));
    let problems = errors.chain(warnings);
    problems
        .map(|(severity, text)| {
            severity.finding("certificate", format!("{node}: {text}")).remedy(RENEW)
        })
        .collect()
}

pub(super) fn data_dir(node: Option<&str>, observed: &Observed<DataDir>) -> Vec<Finding> {
    let dir = match observed {
        Ok(dir) => dir,
        Err(reason) => {
            return vec![
                Unchecked
                    .finding("data-dir", reason)
                    .remedy("Check the path, and run the command as the agent's user"),
            ];
        }
    };
    if dir.is_in_use {
        return vec![Info.finding("data-dir", "an agent is using it, so its log was not read")];
    }
    if let Some(reason) = &dir.refusal {
        return vec![
            Critical
                .finding("data-dir", format!("the agent would not start: {reason}"))
                .remedy("Copy the directory before you repair or replace it"),
        ];
    }
    let repair = |text: &String| {
        Warning
            .finding("data-dir", format!("a start would log: {text}"))
            .remedy("Copy the directory before you start the server")
    };
    let mut findings: Vec<_> = dir.repairs.iter().map(repair).collect();
    findings.extend(pending_changes(dir));
    let owner = dir.members.iter().find(|it| it.id == dir.id && !it.name.is_empty());
    if let Some((owner, node)) = owner.zip(node).filter(|(owner, node)| owner.name != *node) {
        let message = format!("it belongs to server {}, but this node is {node}", owner.name);
        findings.push(
            Warning
                .finding("data-dir", message)
                .remedy("Unless you are renaming that server, use an empty directory"),
        );
    }
    let (term, index) = dir.last_entry;
    let members = list(dir.members.iter().map(|it| format!("{} at {}", it.name, it.address)));
    let message = if members.is_empty() {
        "it holds no cluster's log".to_owned()
    } else {
        format!("the log ends at index {index} of term {term}; its members are {members}")
    };
    findings.push(Info.finding("data-dir", message));
    findings
}

/// Reports what the next start does because of a file that an operator or an earlier run has left.
fn pending_changes(dir: &DataDir) -> Option<Finding> {
    let (message, remedy) = if dir.has_peers_file {
        (
            "raft/peers.json replaces the members at the next start, and the other servers give up their data".to_owned(),
            "If the cluster has a leader again, remove the file",
        )
    } else if let Some(cause) = &dir.fenced {
        (format!("the server was fenced off: {cause}"), "Start it; it takes the leader's state")
    } else {
        let cause = dir.lost_tail.as_ref()?;
        (
            format!("the server has lost the end of its log: {cause}"),
            "Start it; it votes again once a leader has sent the rest",
        )
    };
    Some(Warning.finding("data-dir", message).remedy(remedy))
}
