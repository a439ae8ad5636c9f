//! `consul operator recover -data-dir`: reads a stopped server's log, and writes its `peers.json`.

use std::io::ErrorKind::{QuotaExceeded, StorageFull};
use std::path::Path;
use std::{fs, io};

use anyhow::{Context as _, bail, ensure};
use doctor::facts::{DataDir, Peer};
use platform::file::{Readers, replace};
use serde_json::{Value, json};

use crate::backups::survivor::{self, Comparison, Survivor};
use crate::console::Console;
use crate::flags::Parsed;
use crate::outcome::{Failure, OK, Status};
use crate::output::table::Table;
use crate::{http, output};

pub(super) fn run(
    dir: &str,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    let recovered = output::with_instructions(parsed, console, |console| {
        recover(Path::new(dir), &parsed.arguments, console)
    });
    output::conclude(
        parsed,
        console,
        &recovered.with_context(|| format!("Error recovering {dir}"))?,
    );
    Ok(OK)
}

/// Prints the log's members and the next steps, and returns the result as JSON.
fn recover(dir: &Path, servers: &[String], console: &mut Console<'_>) -> anyhow::Result<Value> {
    let log = data_dir::inspect::read_log(dir)?;
    let own = log.members.iter().find(|peer| peer.id == log.id);
    let (term, index) = log.last_entry;
    console.println(format_args!("The log ends at index {index} of term {term}. Its members:\n"));
    let mut table = Table::new(["Node", "Address", "Directory"]);
    for peer in &log.members {
        let place = if peer.id == log.id { "this one" } else { "other" };
        table.row([peer.name.as_str(), peer.address.as_str(), place]);
    }
    table.print(console);
    for repair in &log.repairs {
        console.eprintln(format_args!("Warning: {repair}"));
    }
    if let Some(cause) = &log.lost_tail {
        console.eprintln(format_args!("Warning: this log has lost its end: {cause}"));
    }
    if let Some(cause) = &log.fenced {
        console.eprintln(format_args!(
            "Warning: the cluster went on without this log, so prefer one of its servers: {cause}"
        ));
    }
    if let Some(gap) = &log.gap {
        bail!(
            "this server has lost its state: {gap}; recover another server, or restore a snapshot into a new cluster"
        );
    }
    let own =
        own.context("this server was removed from the cluster; recover one of the members")?;
    let comparison =
        compare_with_backup(dir, console).unwrap_or_else(|why| Some(Comparison::failed(&why)));
    if let Some(comparison) = &comparison {
        console.println("");
        for line in &comparison.lines {
            let line = console.escape(line);
            console.println(line);
        }
    }
    let (path, backup) = (dir.join("raft/peers.json"), comparison.map(|it| it.json));
    let result = |written: &[&str]| {
        let members = log.members.iter().map(|it| json!({"Node": it.name, "Address": it.address}));
        json!({"Node": own.name, "Term": term, "Index": index, "Members": Vec::from_iter(members), "Written": written, "Backup": backup})
    };
    if servers.is_empty() {
        if log.has_peers_file {
            console.eprintln(format_args!(
                "Warning: {} applies at the next start; to cancel, remove it",
                path.display()
            ));
        }
        console.println(format_args!(
            "\nNothing was changed. If a majority of these servers is lost for good, or has lost the end of its log,\n\
             start the others, and run this command without -data-dir on one of them. To do it by hand instead:\n\
             1. Stop the remaining servers, and run this command on each.\n\
             2. Choose the one with the highest term, and among equal terms the highest index.\n\
             3. On that one only, add its name. Here: consul operator recover -data-dir={} {}",
            wire::shell::quote(&dir.to_string_lossy()),
            wire::shell::quote(&own.name)
        ));
        return Ok(result(&[]));
    }
    let addresses = addresses(&log, own, servers)?;
    write(&path, &addresses).with_context(|| format!("writing {}", path.display()))?;
    console.println(format_args!("\nWrote {} with {}.", path.display(), addresses.join(", ")));
    console.println(if addresses.len() == 1 {
        "Start this server."
    } else {
        "Run this command with the same names on the other listed servers, and then start them all."
    });
    console.println(
        "When it leads, move raft/ away on all other servers and start them; they join by themselves.\n\
         If the lost servers return before that, remove the file, or it undoes their writes.",
    );
    Ok(result(&addresses))
}

/// Compares the state that a recovery would give the server with its stores; `None` without a continuous backup.
fn compare_with_backup(dir: &Path, console: &Console<'_>) -> anyhow::Result<Option<Comparison>> {
    let state = data_dir::inspect::read_state(dir)?;
    let Some(history) = state.view.history() else { return Ok(None) };
    let settings = state.view.backup().cloned().unwrap_or_default();
    let stores = Vec::from_iter(settings.stores.iter().map(|it| settings.url(it)));
    let rows = state.view.backup_rows().into_iter().flat_map(|it| &it.destinations);
    let of_agents =
        rows.filter(|(_, it)| !it.is_removed && it.own_name.is_none() && it.is_continuous());
    let of_agents = Vec::from_iter(of_agents.map(|(key, it)| it.location(key).to_string()));
    let survivor = Survivor { timeline: &history.timeline, last: history.last, tail: &state.tail };
    http::block_on(async { Ok(survivor::compare(&survivor, &stores, &of_agents, console).await) })
}

/// Returns the addresses of the named members, which must include `own`.
fn addresses<'a>(log: &'a DataDir, own: &Peer, servers: &[String]) -> anyhow::Result<Vec<&'a str>> {
    let mut addresses = Vec::new();
    for server in servers {
        let is_named = |peer: &&Peer| peer.name == *server || peer.address == *server;
        let Some(peer) = log.members.iter().find(is_named) else {
            bail!("no member has the name or address {server:?}");
        };
        addresses.push(peer.address.as_str());
    }
    addresses.sort_unstable();
    addresses.dedup();
    ensure!(addresses.contains(&own.address.as_str()), "the list lacks this server, {}", own.name);
    Ok(addresses)
}

/// Writes the file atomically, in the form that all releases read.
fn write(path: &Path, addresses: &[&str]) -> io::Result<()> {
    let content = serde_json::to_string(addresses)? + "\n";
    // The server may run as another user than the operator.
    let write = || replace(path, content.as_bytes(), Readers::All);
    let written = write();
    // The server's reserve is there for a full disk, and its next start removes it anyway.
    if written.as_ref().is_err_and(|it| matches!(it.kind(), StorageFull | QuotaExceeded))
        && fs::remove_file(path.with_file_name(data_dir::layout::RESERVE_FILE)).is_ok()
    {
        return write();
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::consul;

    #[test]
    fn servers_are_named_by_name_or_address() {
        let peer = |id| Peer { id, name: format!("s{id}"), address: format!("10.0.0.{id}:8300") };
        let log = DataDir { id: 1, members: vec![peer(1), peer(2)], ..DataDir::default() };
        for (servers, expected) in [
            ("s1", Ok("10.0.0.1:8300")),
            ("10.0.0.2:8300 s1 s2", Ok("10.0.0.1:8300 10.0.0.2:8300")),
            ("s2", Err("the list lacks this server, s1")),
            ("s1 s3", Err("no member has the name or address \"s3\"")),
        ] {
            let servers: Vec<String> = servers.split(' ').map(str::to_owned).collect();
            let found = addresses(&log, &peer(1), &servers).map(|it| it.join(" "));
            let found = found.map_err(|error| error.to_string());
            assert_eq!(found.as_deref().map_err(String::as_str), expected);
        }
    }

    #[test]
    fn a_directory_without_a_log_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let flag = format!("-data-dir={}", dir.path().display());
        assert_eq!(consul(&["operator", "recover", &flag, "s1"], b"", &[]).status, 1);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
