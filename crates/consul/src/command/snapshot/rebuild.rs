//! Fetches the state from which `consul agent -init -restore` and `consul snapshot rehearse` rebuild a cluster.
//!
//! `backup::rebuild` chooses it.

mod execution;
mod flags;
mod reach;

use std::io::Seek as _;
use std::path::Path;

use anyhow::{Result, anyhow, bail};
use backup::Location;
use backup::history::At;
use backup::rebuild::Wish;
use backup::stores::StoreSettings;
use daemon::run::{BackupPlan, Fetched, Later, State};
use model::history::RecordId;

use self::execution::{Execution, Found};
pub(in crate::command) use self::flags::RebuildFlags;
use self::reach::Reach;
use super::consent::ConsentFlags;
use super::point;
use super::restore::RESTORE;
use super::source::{self, Source};
use super::stores::{self, Listing, Selection};
use crate::console::Console;
use crate::flags::Parsed;

/// What was fetched.
pub(super) struct Chosen {
    pub(super) fetched: Fetched,
    /// The point of a continuous backup, with its description; `None` for a snapshot.
    pub(super) point: Option<(RecordId, String)>,
    /// The store that it is from.
    pub(super) store: Option<StoreSettings>,
    inheritance: Inheritance,
    /// Whether a warning has said that later writes may exist.
    has_doubts: bool,
}

/// What the backup of the new cluster takes from that of the lost one.
enum Inheritance {
    /// The settings in the state.
    Unchanged,
    /// Those of the latest state, which has retired these recipients.
    Latest { retired: Vec<String> },
    /// What a comparison of the point with the newest state leaves.
    AtPoint(Box<Later>),
}

/// The server that is to take the place of a lost cluster.
#[derive(Clone, Copy)]
pub(super) struct Successor<'a> {
    settings: &'a config::Settings,
    /// Whether it has `-keep-later-settings`.
    keeps_later_settings: bool,
}

/// Fetches the backup of `-restore`, and completes the plan for the new cluster's backup.
pub(in crate::command) fn fetch_for_agent(
    backup: &str,
    flags: &RebuildFlags,
    (settings, plan): (&config::Settings, Option<&mut BackupPlan>),
    console: &mut Console<'_>,
) -> Result<Fetched> {
    let words = [flags.selector(), vec!["--".to_owned(), backup.to_owned()]].concat();
    let parsed = RESTORE.parse(&words).map_err(|_| anyhow!("invalid backup {backup:?}"))?;
    let successor = Successor { settings, keeps_later_settings: flags.keep_later_settings };
    let keys = source::identities(&parsed, console)?;
    let Chosen { fetched, point, inheritance, has_doubts, .. } =
        fetch(Some(backup), Some(successor).filter(|_| !flags.clone), &parsed, console)?;
    if let Some((_, description)) = point {
        let why = match point::is_latest(&parsed) {
            _ if has_doubts => "The backup may have a later state, as the warnings above say",
            true => "That is the newest state of the backup",
            false => "That is the chosen point; the authority is the newest one",
        };
        console.println(format_args!("    Using {description}"));
        console.println(format_args!("    {why}"));
    }
    let Some(plan) = plan.filter(|_| !flags.clone) else { return Ok(fetched) };
    keys.iter().for_each(|it| plan.default_to(it));
    match inheritance {
        Inheritance::Unchanged => {}
        Inheritance::Latest { retired } => plan.retire(&retired),
        Inheritance::AtPoint(later) => plan.settle(settings, &later)?,
    }
    Ok(fetched)
}

/// Decrypts the snapshot that `backup` names, or builds the state of that store at `-at` or else its newest. Without
/// `backup`, the flags name the stores.
pub(super) fn fetch(
    backup: Option<&str>,
    successor: Option<Successor<'_>>,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Chosen> {
    let wish = point::wish(point::at(parsed)?.unwrap_or(At::Latest), parsed);
    let (depth, is_whole) = (point::depth(&wish), wish.at == At::Latest);
    let is_file = backup.is_some_and(|it| it == "-" || Path::new(it).is_file());
    // The URL of a snapshot can't be told from that of a store, and its reader may have no right to list.
    let listed =
        if is_file { Ok(Vec::new()) } else { stores::list(depth, backup, parsed, console) };
    let may_be_snapshot = backup.is_some() && is_whole;
    let (listings, unlisted) = match listed {
        Err(error) if !may_be_snapshot || stores::is_unavailable(&error) => return Err(error),
        Err(error) => (Vec::new(), Some(error)),
        Ok(listings) => (listings, None),
    };
    let has_snapshots = |it: &Listing| !it.survey.snapshots.is_empty();
    let store = listings.iter().find(|it| has_snapshots(it)).map(|it| it.settings.clone());
    let is_directory = backup.is_some_and(|it| stores::is_directory(Path::new(it)));
    let listings = if store.is_some() || is_directory || !is_whole { listings } else { Vec::new() };
    let reach = Reach::new(listings, depth, backup.zip(successor.map(|it| it.settings)), console)?;
    reach.listings.iter().try_for_each(Listing::check_latest)?;
    if reach.listings.iter().any(|it| !it.timelines.all.is_empty()) || (!is_whole && !is_file) {
        return build(Execution { reach, parsed, console, successor, has_doubts: false }, &wish);
    }
    if !is_whole {
        bail!("Error: -at needs a store, but {} is one snapshot", backup.unwrap_or_default());
    }
    let selection = match backup {
        Some(word) if store.is_none() && is_directory => {
            let empty = || anyhow!("Error: there is no snapshot in {word}; is its volume mounted?");
            return Err(unlisted.unwrap_or_else(empty));
        }
        Some(word) if unlisted.is_some() => Selection::Single(word),
        Some(word) if store.is_none() => Selection::File(word),
        _ => Selection::Stored(backup, None),
    };
    let copied = selection.locate(parsed, console).and_then(|it| decrypt(&it, parsed, console));
    let state = copied.map_err(|error| match unlisted {
        Some(cause) if backup.is_some_and(|it| it.contains("://")) => {
            anyhow!("{error:#}\nIt can't be read as a store either. {cause:#}")
        }
        _ => error,
    })?;
    let fetched = Fetched { state, rank: highest_rank(&reach) };
    Ok(Chosen {
        fetched,
        point: None,
        store,
        inheritance: Inheritance::Unchanged,
        has_doubts: false,
    })
}

/// Builds a point of continuous backups.
fn build(mut execution: Execution<'_, '_>, wish: &Wish) -> Result<Chosen> {
    let (store, state, point, inheritance) = match execution.find(wish)? {
        Found::Snapshot(store, location) => {
            execution.console.eprintln(format_args!("The latest snapshot is {location}"));
            let state = decrypt(&location, execution.parsed, execution.console)?;
            (store, state, None, Inheritance::Unchanged)
        }
        Found::Point(store, mut built) => {
            let inheritance = match wish.is_latest() {
                true => execution.inherit_latest(&built),
                false => execution.inherit_at_point(&mut built)?,
            };
            let (view, index) = built.for_restore(point::now_ms());
            let point = Some((built.point, point::describe(&built)));
            (store, State::Built(view, index), point, inheritance)
        }
    };
    let Execution { reach, has_doubts, .. } = execution;
    let (rank, store) = (highest_rank(&reach), Some(reach.listings[store].settings.clone()));
    Ok(Chosen { fetched: Fetched { state, rank }, point, store, inheritance, has_doubts })
}

fn highest_rank(reach: &Reach<'_>) -> u64 {
    reach.listings.iter().map(|it| it.timelines.highest_rank).max().unwrap_or(0)
}

/// Decrypts a snapshot into an unnamed temporary file.
fn decrypt(location: &Location, parsed: &Parsed, console: &mut Console<'_>) -> Result<State> {
    if ConsentFlags::read(parsed).keep_deleted_tokens {
        bail!(
            "Error: -keep-deleted-tokens needs a continuous backup, which knows of later deletions"
        );
    }
    let identities = source::identities(parsed, console)?;
    let mut source = Source::open(location, identities.as_ref(), console)?;
    let mut file = tempfile::tempfile().map_err(point::scratch_error)?;
    let unread = |error| anyhow!("Error reading {location}: {error}");
    source::copy(&mut source.reader, &mut file, unread)?;
    file.rewind().map_err(point::scratch_error)?;
    Ok(State::Archive(file))
}
