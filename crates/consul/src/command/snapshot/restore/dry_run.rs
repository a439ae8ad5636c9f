//! `consul snapshot restore -dry-run`: what a restore would change.

use anyhow::{Result, anyhow};
use client::{Client, QueryOptions};
use model::history::SessionKeys;
use snapshots::{ItemKind, LostTokens, SnapshotError};

use super::{Objects, RestoreRequest, consent, lost_tokens, prefixes, single_keys};
use crate::backups::connection;
use crate::backups::source::SnapshotCopy;
use crate::backups::stores::Found;
use crate::command::snapshot::compare::{live_snapshot, print_difference};
use crate::command::snapshot::verify::omissions;
use crate::console::Console;
use crate::flags::flags;
use crate::http;
use crate::outcome::{Failure, Status};

flags! {
    /// Flags of `snapshot restore -dry-run`.
    pub(super) struct DryRunFlags {
        /// Print what the restore would add, change and remove, without changing anything. The exit status is 2 if it would
        /// change something.
        dry_run: bool,
        /// Maximum number of names to list for each kind of change, with -dry-run.
        names: u64 as "number" = 20,
    }
}

/// Prints what a restore of this snapshot, or of a part of it, would change.
pub(super) fn dry_run(
    request: &RestoreRequest<'_>,
    names: u64,
    as_json: bool,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    let identities = request.access.identities.load(console)?;
    let (identities, part) = (identities.as_ref(), request.part.as_ref());
    let wanted = match request.find(false, console)? {
        Found::Stored(location) => SnapshotCopy::fetch(&location, identities, console)?,
        Found::Built(file, point) => {
            point.iter().for_each(|point| console.eprintln(format_args!("Built {point}")));
            SnapshotCopy::from_file(file)
        }
    };
    let would_fail = |reason: SnapshotError| anyhow!("This snapshot can't be restored: {reason}");
    // A snapshot that can't be restored would change nothing.
    let verification = wanted.open(identities).and_then(snapshots::verify).map_err(would_fail)?;
    omissions(&verification).for_each(|line| console.eprintln(line));
    // Compare with the leader's state, which the restore would replace.
    let (client, datacenter) = request.target.connect(&request.access.storage, console)?;
    let leader = QueryOptions { datacenter, ..QueryOptions::default() };
    let targets = part.map(prefixes::without_slash).unwrap_or_default();
    if !targets.is_empty() {
        let input = wanted.open(identities).map_err(would_fail)?;
        if let Err(refusal) =
            prefixes::refuse_neighbours(targets, input, &client, &leader.datacenter)
        {
            console
                .eprintln(format_args!("Warning: the restore itself would end with:\n{refusal:#}"));
        }
    }
    if part.is_none()
        && let Err(refusal) = require_memory(&client, &leader, verification.memory_bytes)
    {
        connection::disconnect(&client, console);
        return Err(anyhow!("This snapshot can't be restored: {refusal}").into());
    }
    let has_locks = verification.loaded.digest.counts.get(ItemKind::Session.plural()) > Some(&0);
    if !has_locks
        && let Some((keys, part)) = request.objects.as_ref().and_then(Objects::only_keys).zip(part)
    {
        let difference = single_keys::compare(&client, &leader, keys, &wanted, part);
        connection::disconnect(&client, console);
        return Ok(print_difference(
            &(difference?, SessionKeys::default()),
            as_json,
            (names, true),
            console,
        ));
    }
    let loaded = live_snapshot(&client, &leader, console).and_then(|present| {
        let state = present.open(identities).and_then(snapshots::load_state).map_err(would_fail)?;
        if lost_tokens::are_removed(part) {
            let index = verification.loaded.meta.index;
            let lost = LostTokens::new(&state, &verification.credentials, index);
            lost_tokens::warn(lost, (&client, &leader), names, console);
        }
        Ok(state)
    });
    connection::disconnect(&client, console);
    let state = loaded?;
    let snapshot = (wanted, &verification.credentials);
    let wanted = consent::foresee(&state, snapshot, (part, identities), request.consent, console)?;
    let locks = state.lock_rule(&verification.credentials.provenance);
    if locks.is_none() && state.finished_level().is_some() && state.sessions().next().is_some() {
        console.eprintln(
            "Warning: the restore replaces living sessions and their keys, because the upgrade is not finished",
        );
    }
    let foreseen = match part {
        None => {
            wanted.open(identities).and_then(|input| snapshots::diff_whole(&state, input, locks))
        }
        Some(part) => snapshots::diff_part(&state, || wanted.open(identities), part, locks),
    };
    Ok(print_difference(&foreseen.map_err(would_fail)?, as_json, (names, part.is_some()), console))
}

/// Fails if the leader would refuse a state of this size for the memory of a server.
///
/// It passes if the servers don't tell their memory, as those of 0.7.0 don't. The leader decides in any case.
fn require_memory(
    client: &Client,
    leader: &QueryOptions,
    loaded_bytes: u64,
) -> Result<(), model::Error> {
    let capacity = http::block_on(async { Ok(client.capacity(leader).await?) });
    let Ok(capacity) = capacity else { return Ok(()) };
    let servers = capacity.servers.iter();
    let smallest = servers.filter_map(|room| Some((room.memory_bytes?, &room.name))).min();
    let Some((bytes, name)) = smallest else { return Ok(()) };
    model::capacity::require_memory_to_load((name, bytes), capacity.used_bytes, loaded_bytes)
}
