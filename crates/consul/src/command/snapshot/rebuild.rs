//! Chooses and fetches the state from which `consul agent -init -restore` and `consul snapshot rehearse` rebuild a cluster.

mod state;

use std::fs::File;
use std::path::Path;

use anyhow::{Result, anyhow, bail};
use backup::history::At;
use backup::much_larger;
use backup::stores::StoreSettings;
use daemon::run::Fetched;
use model::history::RecordId;

use self::state::Rebuild;
use super::consent::ConsentFlags;
use super::point;
use super::restore::RESTORE;
use super::source::{self, Source};
use super::stores::{self, Selection};
use crate::console::Console;
use crate::flags::Parsed;

/// What was fetched.
pub(super) struct Chosen {
    pub(super) fetched: Fetched,
    /// The point of a continuous backup, with its description; `None` for a snapshot.
    pub(super) point: Option<(RecordId, String)>,
    /// The store that it is from.
    pub(super) store: Option<StoreSettings>,
    /// Whether a warning has said that later writes may exist.
    has_doubts: bool,
}

/// The server that is to take the place of a lost cluster.
#[derive(Clone, Copy)]
pub(in crate::command) struct Successor<'a> {
    pub(in crate::command) settings: &'a config::Settings,
    /// Whether it has `-keep-later-settings`.
    pub(in crate::command) keeps_later_settings: bool,
}

/// Fetches the backup of `-restore`. `flags` are those that `consul agent` shares with `consul snapshot restore`.
pub(in crate::command) fn fetch_for_agent(
    backup: &str,
    mut flags: Vec<String>,
    successor: Option<Successor<'_>>,
    to: &mut File,
    console: &mut Console<'_>,
) -> Result<Fetched> {
    flags.extend(["--".to_owned(), backup.to_owned()]);
    let parsed = RESTORE.parse(&flags).map_err(|_| anyhow!("invalid -restore {backup:?}"))?;
    let Chosen { fetched, point, has_doubts, .. } =
        fetch(Some(backup), successor, &parsed, to, console)?;
    if let Some((_, description)) = point {
        let why = match point::is_latest(&parsed) {
            _ if has_doubts => "The backup may have a later state, as the warnings above say",
            true => "That is the newest state of the backup",
            false => "That is the chosen point; the authority is the newest one",
        };
        console.println(format_args!("    Using {description}"));
        console.println(format_args!("    {why}"));
    }
    Ok(fetched)
}

/// Decrypts the snapshot that `backup` names into a file, or builds the state of that store at `-at` or else its
/// newest. Without `backup`, the flags name the stores.
pub(super) fn fetch(
    backup: Option<&str>,
    successor: Option<Successor<'_>>,
    parsed: &Parsed,
    to: &mut File,
    console: &mut Console<'_>,
) -> Result<Chosen> {
    let at = point::at(parsed)?;
    let is_file = backup.is_some_and(|it| it == "-" || Path::new(it).is_file());
    // The URL of a snapshot can't be told from that of a store, and its reader may have no right to list.
    let listed = if is_file {
        Ok(Vec::new())
    } else {
        stores::list_to(backup::Depth::Recent, backup, parsed, console)
    };
    let may_be_snapshot = backup.is_some() && matches!(at, None | Some(At::Latest));
    let listed = match listed {
        Err(error) if !may_be_snapshot || stores::is_unavailable(&error) => return Err(error),
        listed => listed,
    };
    let listings = listed.as_deref().unwrap_or_default();
    let store = listings.iter().find(|it| !it.survey.snapshots.is_empty());
    let timelines = store.map(|it| it.timelines(console)).transpose()?.unwrap_or_default();
    if let Some(store) = store {
        timelines.check_latest().map_err(|why| store.unread(why))?;
    }
    let (store, at) = (store.map(|it| it.settings.clone()), at.unwrap_or(At::Latest));
    if !timelines.all.is_empty() || (at != At::Latest && !is_file) {
        let (mut rebuild, snapshots) =
            (Rebuild { parsed, console, successor, has_doubts: false }, listings.iter());
        let (built, fetched) = rebuild.build(backup, at, timelines)?;
        let larger = snapshots.filter_map(|it| much_larger(&it.survey.snapshots, &built.view));
        for index in larger.filter_map(|it| Some(it.summary()?.index)).filter(|_| at == At::Latest)
        {
            rebuild.warn(&format!(
                "the state at index {index} has much more data than this one; if that was lost by accident, \
                 rebuild with -at={index}"
            ));
        }
        let fetched = Fetched { built: Some(built.for_restore(point::now_ms())), ..fetched };
        let point = Some((built.point, point::describe(&built)));
        return Ok(Chosen { fetched, point, store, has_doubts: rebuild.has_doubts });
    }
    if at != At::Latest {
        bail!("Error: -at needs a store, but {} is one snapshot", backup.unwrap_or_default());
    }
    if ConsentFlags::read(parsed).keep_deleted_tokens {
        bail!(
            "Error: -keep-deleted-tokens needs a continuous backup, which knows of later deletions"
        );
    }
    let selection = match backup {
        Some(word) if store.is_none() && stores::is_directory(Path::new(word)) => {
            listed?;
            bail!("Error: there is no snapshot in {word}; is its volume mounted?")
        }
        Some(word) if listed.is_err() => Selection::Single(word),
        Some(word) if store.is_none() => Selection::File(word),
        _ => Selection::Stored(backup, None),
    };
    if let Err(error) = copy_snapshot(selection, parsed, to, console) {
        return Err(match listed {
            Err(cause) if backup.is_some_and(|it| it.contains("://")) => {
                anyhow!("{error:#}\nIt can't be read as a store either. {cause:#}")
            }
            _ => error,
        });
    }
    let fetched = Fetched { rank: timelines.highest_rank, ..Fetched::default() };
    Ok(Chosen { fetched, point: None, store, has_doubts: false })
}

fn copy_snapshot(
    selection: Selection<'_>,
    parsed: &Parsed,
    to: &mut File,
    console: &mut Console<'_>,
) -> Result<()> {
    let identities = source::identities(parsed, console)?;
    let location = selection.locate(parsed, console)?;
    let mut source = Source::open(&location, identities.as_ref(), console)?;
    source::copy(&mut source.reader, to, |error| anyhow!("Error reading {location}: {error}"))
}
