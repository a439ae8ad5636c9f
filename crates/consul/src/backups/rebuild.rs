//! Fetches the state from which `consul agent -init -restore` and `consul snapshot rehearse` rebuild a cluster.
//!
//! `backup::rebuild` chooses it.

mod execution;
pub(crate) mod flags;
mod reach;

use std::io::Seek as _;
use std::path::Path;

use anyhow::{Result, anyhow, bail};
use backup::Location;
use backup::history::At;
use backup::rebuild::Wish;
use backup::stores::StoreSettings;
use formation::{Fetched, Heartbeats, LatestRequest, State};
use futures::FutureExt as _;
use model::history::RecordId;
use server_backup::BackupPlan;
use snapshots::TokenRule;
use wording::{cause, label, labeled};

use self::execution::Execution;
use self::flags::RebuildFlags;
use super::access::Access;
use super::point;
use super::source::{self, Source};
use super::stores::{self, Selection};
use crate::console::Console;
use crate::http;

/// The state that the command line asks for.
pub(crate) struct RebuildRequest<'a> {
    /// A snapshot or a store; `None` if the flags name the stores.
    pub(crate) backup: Option<&'a str>,
    pub(crate) wish: Wish,
    pub(crate) token_rule: TokenRule,
    pub(crate) access: Access,
}

/// What was fetched.
pub(crate) struct Chosen {
    pub(crate) fetched: Fetched,
    /// The point of a continuous backup, with its description; `None` for a snapshot.
    pub(crate) point: Option<(RecordId, String)>,
    /// The store that it is from.
    pub(crate) store: Option<StoreSettings>,
}

/// The server that is to take the place of a lost cluster.
pub(crate) struct Successor<'a> {
    /// The value of its `-restore`.
    source: &'a str,
    settings: &'a config::Settings,
    /// The plan for its own backup.
    plan: Option<&'a mut BackupPlan>,
    /// Whether it has `-keep-later-settings`.
    keeps_added: bool,
    /// The heartbeats of the cluster that it replaces; `None` with `-assume-lost`.
    heartbeats: Option<Heartbeats>,
}

impl Successor<'_> {
    /// Begins to watch the heartbeats in a store, so that the time of the build counts towards the wait for them.
    fn watch(&mut self, store: &StoreSettings) -> Result<()> {
        let Some(heartbeats) = &mut self.heartbeats else { return Ok(()) };
        http::block_on(heartbeats.watch(store).map(Ok))
    }
}

/// Fetches the backup of `-restore`, and completes the plan for the new cluster's backup.
pub(crate) fn fetch_for_agent(
    backup: &str,
    flags: &RebuildFlags,
    (settings, mut plan): (&config::Settings, Option<&mut BackupPlan>),
    console: &mut Console<'_>,
) -> Result<Fetched> {
    let access = flags.access(backup);
    if let Some((plan, keys)) = plan.as_mut().zip(access.identities.load(console)?) {
        plan.default_to(&keys);
    }
    let request = RebuildRequest {
        backup: Some(backup),
        wish: flags.wish()?,
        token_rule: flags.token_rule(),
        access,
    };
    let successor = Successor {
        source: backup,
        settings,
        plan,
        keeps_added: flags.keep_later_settings,
        heartbeats: (!flags.assume_lost).then(|| Heartbeats::new(backup)),
    };
    let Chosen { fetched, point, store } =
        fetch(&request, (!flags.clone).then_some(successor), console)?;
    if store.is_none() {
        console.eprintln(
            "Warning: a single snapshot doesn't name the prefixes that history excludes; if the cluster had any, \
             repeat 'consul history enable -exclude-prefix'",
        );
    }
    if let Some((_, description)) = point {
        let why = match request.wish.is_latest() {
            _ if fetched.has_doubts => {
                "The backup may have a later state, as the warnings above say"
            }
            true if backup::location::split_parameters(backup).1.contains("as_of=") => {
                "That is the newest state in the bucket's versions up to the time of as_of"
            }
            true => "That is the newest state of the backup",
            false => "That is the chosen point; the authority is the newest one",
        };
        console.println(format_args!("    Using {description}"));
        console.println(format_args!("    {why}"));
    }
    Ok(fetched)
}

/// Fetches the latest state of a store for a recovery, which has watched the heartbeats itself.
pub(crate) fn fetch_latest(
    request: LatestRequest<'_>,
    console: &mut Console<'_>,
) -> Result<Fetched> {
    let LatestRequest { store, keys, settings, plan } = request;
    let identity = Vec::from_iter(keys.is_some().then(|| "-".to_owned()));
    let flags = RebuildFlags { identity, assume_lost: true, ..RebuildFlags::default() };
    console.input_keys = keys;
    let fetched = fetch_for_agent(store, &flags, (settings, plan), console);
    console.input_keys = None;
    fetched
}

/// Decrypts the snapshot that the request names, or builds the state of its store at the point.
pub(crate) fn fetch(
    request: &RebuildRequest<'_>,
    mut successor: Option<Successor<'_>>,
    console: &mut Console<'_>,
) -> Result<Chosen> {
    let (backup, access) = (request.backup, &request.access);
    let (depth, is_whole) = (point::depth(&request.wish), request.wish.at == At::Latest);
    let is_file = backup.is_some_and(|it| it == "-" || Path::new(it).is_file());
    // The URL of a snapshot can't be told from that of a store, and its reader may have no right to list.
    let listed =
        if is_file { Ok(Vec::new()) } else { stores::list(depth, backup, access, console) };
    let may_be_snapshot = backup.is_some() && is_whole;
    let (mut listings, unlisted) = match listed {
        Err(error) if !may_be_snapshot || stores::is_unavailable(&error) => return Err(error),
        Err(error) => (Vec::new(), Some(error)),
        Ok(listings) => (listings, None),
    };
    let store = listings.iter().position(|it| !it.metadata.snapshots.is_empty());
    let is_directory = backup.is_some_and(|it| stores::is_directory(Path::new(it)));
    listings.retain(|_| store.is_some() || is_directory || !is_whole);
    for listing in &mut listings {
        listing.list_ends(console)?;
        listing.check_latest()?;
        if let Some(successor) = &mut successor {
            successor.watch(&listing.settings)?;
        }
    }
    let has_history = listings.iter().any(|it| !it.timelines.all.is_empty());
    let known = Default::default();
    let execution = Execution { listings, known, request, console, successor, has_doubts: false };
    if has_history || (!is_whole && !is_file) {
        return execution.run();
    }
    if !is_whole {
        bail!(labeled!("-at needs a store, but {} is one snapshot", backup.unwrap_or_default()));
    }
    let selection = match backup {
        Some(word) if store.is_none() && is_directory => {
            let empty = || labeled!("there is no snapshot in {word}; is its volume mounted?");
            return Err(unlisted.unwrap_or_else(empty));
        }
        Some(word) if unlisted.is_some() => Selection::Single(word),
        Some(word) if store.is_none() => Selection::File(word),
        _ => Selection::Stored(backup, None),
    };
    let console = &mut *execution.console;
    let copied = selection.locate(access, console).and_then(|it| decrypt(&it, request, console));
    let state = copied.map_err(|error| match unlisted {
        Some(why) if backup.is_some_and(|it| it.contains("://")) => cause::append(
            error,
            &format!("\nIt can't be read as a store either. {}", label::shown(&why)),
        ),
        _ => error,
    })?;
    Ok(execution.chosen(store, state, None))
}

/// Decrypts a snapshot into an unnamed temporary file.
fn decrypt(
    location: &Location,
    request: &RebuildRequest<'_>,
    console: &mut Console<'_>,
) -> Result<State> {
    if request.token_rule == TokenRule::OmitAll {
        bail!(labeled!(
            "-keep-deleted-tokens needs a continuous backup, which knows of later deletions"
        ));
    }
    let identities = request.access.identities.load(console)?;
    let mut source = Source::open(location, identities.as_ref(), console)?;
    let mut file = tempfile::tempfile().map_err(point::scratch_error)?;
    let unread = |error| anyhow!("Error reading {location}: {error}");
    source::copy(&mut source.reader, &mut file, unread)?;
    file.rewind().map_err(point::scratch_error)?;
    Ok(State::Archive(file))
}
