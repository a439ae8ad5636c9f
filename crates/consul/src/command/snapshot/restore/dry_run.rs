//! `consul snapshot restore -dry-run`: what a restore would change.

use anyhow::{Result, anyhow};
use client::{Client, QueryOptions};
use model::RestorePart;
use model::history::SessionKeys;
use snapshots::seal::Identities;
use snapshots::{ItemKind, Loading, LostTokens, Preview, SnapshotError};

use super::{Objects, RestoreRequest, consent, lost_tokens, prefixes, single_keys};
use crate::backups::connection;
use crate::backups::source::SnapshotCopy;
use crate::backups::stores::Found;
use crate::command::snapshot::compare::{print_difference, read_live_snapshot};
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
    // A snapshot that can't be restored would change nothing.
    let verification =
        wanted.open(identities).and_then(snapshots::verify_without_keys).map_err(would_fail)?;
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
        let foreseen = (difference?, SessionKeys::default());
        return print_difference(foreseen, as_json, (names, true), console);
    }
    let preview = read_preview((&wanted, identities), part, (&client, &leader), console);
    if let Ok(preview) = &preview
        && lost_tokens::are_removed(part)
    {
        let index = verification.loaded.meta.index;
        let lost = LostTokens::new(preview.present(), &verification.credentials, index);
        lost_tokens::warn(lost, (&client, &leader), names, console);
    }
    connection::disconnect(&client, console);
    let preview = preview?;
    let (state, credentials) = (preview.present(), &verification.credentials);
    let revision = consent::foresee(state, credentials, part, request.consent, console);
    let locks = state.lock_rule(&credentials.provenance);
    if locks.is_none() && state.finished_level().is_some() && state.sessions().next().is_some() {
        console.eprintln(
            "Warning: the restore replaces living sessions and their keys, because the upgrade is not finished",
        );
    }
    let foreseen = preview.finish(&revision, locks).map_err(would_fail)?;
    print_difference(foreseen, as_json, (names, part.is_some()), console)
}

fn would_fail(reason: SnapshotError) -> anyhow::Error {
    anyhow!("This snapshot can't be restored: {reason}")
}

/// Compares the snapshot with the leader's state while that is downloaded.
fn read_preview(
    (wanted, identities): (&SnapshotCopy, Option<&Identities>),
    part: Option<&RestorePart>,
    (client, leader): (&Client, &QueryOptions),
    console: &Console<'_>,
) -> Result<Preview> {
    let resolve = |part: &RestorePart| snapshots::resolve_part(wanted.open(identities)?, part);
    let part = part.map(resolve).transpose().map_err(would_fail)?;
    let read = |loading: Loading| -> Result<Option<Preview>> {
        let (input, part) = (wanted.open(identities).map_err(would_fail)?, part.clone());
        let preview = read_live_snapshot(client, leader, console, move |present| {
            Preview::read(present, input, part.as_ref(), loading)
        })?;
        preview.map_err(|error| anyhow!("Error comparing with the current state: {error}"))
    };
    if let Some(preview) = read(Loading::Needed)? {
        return Ok(preview);
    }
    Ok(read(Loading::All)?.expect("a preview that loads all keys needs no more"))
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
