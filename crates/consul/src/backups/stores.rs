//! Finds stores and their snapshots from the command line: a STORE argument, the snapshot agent's files and storage flags, or
//! the cluster's settings.

use std::fs::File;
use std::path::Path;

use anyhow::{Result, anyhow, bail};
use backup::history::{
    At, Changes, Head, Latest, Timelines, heads, may_lack_changes, may_lack_snapshot,
};
use backup::rebuild::Wish;
use backup::stores::{self, Store, StoreError, StoreSettings, Timeouts};
use backup::{Conflict, Depth, Location, Name, StoreMetadata, find_holds, location};
use wording::{cause, label, labeled, printable};

use super::access::Access;
use super::storage::has_storage_settings;
use super::{point, source};
use crate::console::Console;
use crate::flags::Parsed;
use crate::http;

/// The name that stands for the latest point of a store.
const LATEST: &str = "latest";

/// A store and its snapshots, oldest first.
pub(crate) struct Listing {
    pub(crate) settings: StoreSettings,
    has_static_name: bool,
    pub(crate) metadata: StoreMetadata,
    /// They lack the changes until those are listed.
    pub(crate) timelines: Timelines,
}

/// Lists the store of the argument, or else all configured ones. Of several stores, those that fail only cause a warning.
pub(crate) fn list(
    depth: Depth,
    argument: Option<&str>,
    access: &Access,
    console: &mut Console<'_>,
) -> Result<Vec<Listing>> {
    if let Some(text) = argument {
        let storage = access.storage.load(console)?;
        let url = location::parse_store(text, &storage.env_lookup());
        let url = url.map_err(|why| labeled!("{why}"))?;
        let (settings, fallback) = storage.complete(url).map_err(label::add)?;
        let listing = read(settings, depth, console);
        let is_busy = |it: &Result<Listing>| it.as_ref().is_err_and(is_unavailable);
        let has_snapshots =
            |it: &Result<Listing>| it.as_ref().is_ok_and(|it| !it.metadata.snapshots.is_empty());
        let fallback = fallback.filter(|_| !has_snapshots(&listing) && !is_busy(&listing));
        let fallback = fallback.map(|it| read(it, depth, console));
        let fallback = fallback.filter(|it| has_snapshots(it) || is_busy(it));
        return fallback.unwrap_or(listing).map(|it| vec![it]);
    }
    let (mut listings, mut errors) = (Vec::new(), Vec::new());
    for settings in access.default_stores(console)? {
        match read(settings, depth, console) {
            Ok(listing) => listings.push(listing),
            Err(error) => errors.push(error),
        }
    }
    if listings.is_empty() {
        return Err(cause::join(errors));
    }
    for error in &errors {
        console.eprintln(format_args!("Skipping a store. {}", label::shown(error)));
    }
    Ok(listings)
}

/// Lists the timelines of the stores that [`list`] finds, with all their objects.
pub(crate) fn list_timelines(
    argument: Option<&str>,
    access: &Access,
    console: &mut Console<'_>,
) -> Result<Vec<Listing>> {
    let mut listings = list(Depth::All, argument, access, console)?;
    for listing in &mut listings {
        let store = open(&listing.settings, console)?;
        let changes = http::block_on(async { Changes::all(&store).await.map_err(failed) })?;
        listing.timelines = listing.metadata.timelines(&changes);
    }
    Ok(listings)
}

/// Returns whether it is a bucket as of an earlier time, which shows nothing about the present backup.
pub(crate) fn is_of_the_past(store: &StoreSettings) -> bool {
    matches!(store, StoreSettings::S3(bucket) if bucket.as_of().is_some())
}

/// Returns the timelines of each store.
pub(crate) fn contents(listings: &[Listing]) -> Vec<&Timelines> {
    listings.iter().map(|it| &it.timelines).collect()
}

/// Returns whether a path is a directory, also on a share that hides it from root.
pub(super) fn is_directory(path: &Path) -> bool {
    stores::as_owner(path, || path.metadata()).is_ok_and(|it| it.is_dir())
}

/// A store has failed to list its objects.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unlisted(StoreError);

fn failed(reason: StoreError) -> anyhow::Error {
    label::add(Unlisted(reason))
}

/// Returns whether a listing has failed because the store is busy, silent or out of reach.
pub(super) fn is_unavailable(error: &anyhow::Error) -> bool {
    matches!(label::downcast_ref(error), Some(Unlisted(StoreError::Unavailable { .. })))
}

impl Listing {
    /// Lists what a build needs at first: the changes from each timeline's newest base on, and the notes up to a base.
    pub(crate) fn list_ends(&mut self, console: &Console<'_>) -> Result<()> {
        let store = open(&self.settings, console)?;
        let listed = async { self.metadata.recent_changes(&store).await.map_err(failed) };
        self.timelines = self.metadata.timelines(&http::block_on(listed)?);
        if self.metadata.is_partial
            && self.timelines.all.last().is_none_or(|it| it.bases.is_empty())
        {
            *self = read(self.settings.clone(), Depth::All, console)?;
            return self.list_ends(console);
        }
        Ok(())
    }

    /// Fails unless the store has given what decides its latest point.
    pub(crate) fn check_latest(&self) -> Result<()> {
        self.timelines
            .check_latest()
            .map_err(|why| label::add(point::Unread { store: self.settings.clone(), why }))
    }

    /// Fails if it is a bucket as of a time at which it had a newer snapshot, whose version has expired.
    fn check_no_newer_snapshot_expired(&self, newest: Name, console: &Console<'_>) -> Result<()> {
        if !is_of_the_past(&self.settings) {
            return Ok(());
        }
        let store = open(&self.settings, console)?;
        let check = async { may_lack_snapshot(&store, newest).await.map_err(label::add) };
        if http::block_on(check)? {
            bail!(labeled!(
                "the versions of the snapshot that was the latest at the time of as_of have expired; \
                 for an older state, write {newest} in place of latest"
            ));
        }
        Ok(())
    }

    /// Returns whether it is a bucket as of a time at which a timeline may have been longer. Only a build has the keys to tell.
    fn may_lack_changes(&self, head: &Head, console: &Console<'_>) -> Result<bool> {
        if !is_of_the_past(&self.settings) {
            return Ok(false);
        }
        let store = open(&self.settings, console)?;
        let end = model::history::TimelineEnd { timeline: head.timeline, index: head.last.index };
        http::block_on(async { may_lack_changes(&store, end, None).await.map_err(label::add) })
    }

    /// Lists what decides its latest point.
    fn list_latest(&mut self, console: &Console<'_>) -> Result<()> {
        let note = self.metadata.snapshots.iter().rev().find_map(|it| it.note.present());
        let may_have_changes = note.is_some_and(|it| {
            it.history.is_some() && it.rules.is_none_or(|it| it.continuous_retain.is_some())
        });
        match self.list_ends(console) {
            Err(error) if is_unavailable(&error) => Err(error),
            Err(error) if may_have_changes => {
                let advice =
                    "; to do without the changes, write the name of a snapshot in place of latest";
                Err(cause::append(error, advice))
            }
            // Credentials may permit reading only the snapshots.
            Ok(()) | Err(_) => self.check_latest(),
        }
    }
}

/// Opens a store, for use within one runtime.
pub(crate) fn open(settings: &StoreSettings, console: &Console<'_>) -> Result<Store> {
    let store = stores::Store::open(settings, &console.env_lookup(), Timeouts::default());
    store.map_err(|reason| labeled!("{reason}"))
}

pub(crate) fn read(
    settings: StoreSettings,
    depth: Depth,
    console: &Console<'_>,
) -> Result<Listing> {
    let store = open(&settings, console)?;
    if let StoreSettings::Local(folder) = &settings {
        // The store treats a missing directory as empty, but here it is probably a typo.
        stores::as_owner(folder, || std::fs::read_dir(folder)).map_err(|reason| {
            let reason = gocompat::reason(&reason);
            labeled!("cannot list the snapshots in {}: {reason}", folder.display())
        })?;
    }
    let metadata =
        http::block_on(async { StoreMetadata::read(&store, depth).await.map_err(failed) })?;
    let timelines = metadata.timelines(&Changes::default());
    Ok(Listing { settings, has_static_name: store.has_static_name(), metadata, timelines })
}

/// Returns the STORE argument; `None` if flags, files or the cluster select the stores.
pub(crate) fn argument(parsed: &Parsed) -> Result<Option<&str>> {
    match &parsed.arguments[..] {
        [text] if text == "-" => {
            Err(anyhow!("STORE must be a directory or a URL, not standard input"))
        }
        [] => Ok(None),
        _ => source::only_argument(parsed, "STORE").map(Some),
    }
}

/// The snapshot that the arguments select.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Selection<'a> {
    /// A file or an object, or else a store.
    File(&'a str),
    /// Like [`Self::File`], but never the store of this name, which has failed to list its points.
    Single(&'a str),
    /// A snapshot of this store, or of the configured ones; without a name the latest.
    Stored(Option<&'a str>, Option<Name>),
}

/// The state that the arguments and `-at` select.
#[derive(Debug)]
pub(crate) enum Wanted<'a> {
    /// That of a snapshot.
    Snapshot(Selection<'a>),
    /// That at a point of the continuous backup in this store, or in the configured ones.
    Point(Option<&'a str>, Wish),
}

/// What a [`Selection`] turns out to be.
enum Resolved {
    Snapshot(Location),
    /// The latest point of these stores, which has changes after its last snapshot.
    Latest(Vec<Listing>),
}

/// A snapshot that is ready to be read.
pub(crate) enum Found {
    /// A file or an object.
    Stored(Location),
    /// An unnamed temporary file, and the description of the point that it was built for, if any.
    Built(File, Option<String>),
}

impl<'a> Wanted<'a> {
    pub(crate) fn parse(parsed: &'a Parsed) -> Result<Self> {
        let Some(wish) = point::wish(parsed)? else {
            return Selection::parse(parsed).map(Self::Snapshot);
        };
        let store = match Selection::parse(parsed) {
            Ok(Selection::Stored(store, None)) if wish.at == At::Latest => store,
            _ => argument(parsed)?,
        };
        Ok(Self::Point(store, wish))
    }

    /// Finds or builds the snapshot. One that is built for a full restore has a raised index.
    pub(crate) fn find(
        &self,
        is_full_restore: bool,
        access: &Access,
        console: &mut Console<'_>,
    ) -> Result<Found> {
        let built = match self {
            Self::Snapshot(selection) => match selection.resolve(access, console)? {
                Resolved::Snapshot(location) => return Ok(Found::Stored(location)),
                Resolved::Latest(stores) => {
                    point::build_from(&stores, &point::LATEST, access, console)?
                }
            },
            Self::Point(store, wish) => point::build(*store, wish, access, console)?,
        };
        let file = point::to_file(|file| {
            if is_full_restore {
                built.write_for_restore(point::now_ms(), file)
            } else {
                built.write(file)
            }
        })?;
        Ok(Found::Built(file, Some(point::describe(&built))))
    }
}

impl Found {
    /// Returns the description of the point that it was built for.
    pub(crate) fn point(&self) -> Option<String> {
        match self {
            Self::Stored(_) => None,
            Self::Built(_, point) => point.clone(),
        }
    }
}

impl<'a> Selection<'a> {
    fn parse(parsed: &'a Parsed) -> Result<Self> {
        let stored =
            |text: &str| if text == LATEST { Some(None) } else { text.parse().ok().map(Some) };
        let found = match &parsed.arguments[..] {
            [store, name] => stored(name).map(|name| Self::Stored(Some(store), name)),
            [name] if has_storage_settings(parsed) => {
                stored(name).map(|name| Self::Stored(None, name))
            }
            _ => None,
        };
        found.map_or_else(|| source::file_argument(parsed).map(Self::File), Ok)
    }

    /// Returns where the snapshot is.
    pub(crate) fn locate(self, access: &Access, console: &mut Console<'_>) -> Result<Location> {
        match self.resolve(access, console)? {
            Resolved::Snapshot(location) => Ok(location),
            Resolved::Latest(_) => {
                bail!(labeled!("the latest point is no snapshot; add -at=latest"))
            }
        }
    }

    fn resolve(self, access: &Access, console: &mut Console<'_>) -> Result<Resolved> {
        let word = match self {
            Self::Stored(store, name) => {
                let listings = list(Depth::All, store, access, console)?;
                let Some(name) = name else { return latest(listings, console) };
                let has =
                    |it: &&Listing| it.metadata.snapshots.iter().any(|it| it.stored.name == name);
                let listing = listings
                    .iter()
                    .find(has)
                    .ok_or_else(|| labeled!("snapshot {name} not found"))?;
                return Ok(Resolved::Snapshot(Location::stored(&listing.settings, name)));
            }
            Self::File(word) | Self::Single(word) => word,
        };
        let storage = access.storage.load(console)?;
        let (place, parameters) = location::split_parameters(word);
        let store = place.strip_suffix("/latest").map(|it| format!("{it}{parameters}"));
        let may_be_store = matches!(self, Self::File(_)) || store.is_some();
        let parsed_location = Location::parse(word, &storage.env_lookup());
        let mut location = match parsed_location {
            Ok(location) => location,
            // The URL of a bucket or a prefix has no object name.
            Err(_) if may_be_store => {
                return Self::Stored(Some(word), None).resolve(access, console);
            }
            Err(why) => bail!(labeled!("{why}")),
        };
        let is_store = match &mut location {
            Location::Standard => false,
            Location::File(path) => is_directory(path) || (store.is_some() && !path.exists()),
            Location::Object(object) => {
                let completed = storage.complete(object.store_settings().clone());
                object.set_store(completed.map_err(label::add)?.0);
                let extension = Path::new(place).extension();
                extension.is_none_or(|it| it != "snap" && it != "age")
                    && match object.reader(&console.env_lookup()) {
                        Err(error @ StoreError::Unavailable { .. }) => return Err(failed(error)),
                        opened => matches!(opened, Err(StoreError::NotFound(_))),
                    }
            }
        };
        if !(is_store && may_be_store) {
            return Ok(Resolved::Snapshot(location));
        }
        match list(Depth::All, Some(store.as_deref().unwrap_or(word)), access, console) {
            Ok(listings) if listings.iter().any(|it| !it.metadata.snapshots.is_empty()) => {
                latest(listings, console)
            }
            Err(error) if label::downcast_ref::<Unlisted>(&error).is_some() => Err(error),
            // Opening it says that it is missing, or a directory.
            _ => Ok(Resolved::Snapshot(location)),
        }
    }
}

/// Finds the latest point of some stores.
fn latest(mut listings: Vec<Listing>, console: &mut Console<'_>) -> Result<Resolved> {
    listings.iter_mut().try_for_each(|it| it.list_latest(console))?;
    let found = heads(&contents(&listings));
    // The last snapshot on the way to the point, and whether it has that point.
    let (listing, chosen, is_whole) = match found {
        Ok(Latest::Nothing) => {
            let only = listings.iter().find(|it| it.has_static_name);
            let settings = &only.ok_or_else(|| labeled!("the store has no snapshots"))?.settings;
            return Ok(Resolved::Snapshot(Location::stored(
                settings,
                Name { id: 0, encrypted: false },
            )));
        }
        Ok(Latest::Snapshot { store, name }) => {
            listings[store].check_no_newer_snapshot_expired(name, console)?;
            (&listings[store], name, true)
        }
        Ok(Latest::Timeline(head)) => {
            let store = &listings[head.store].timelines;
            let Some(base) = store.get(head.timeline).and_then(|it| it.bases.last()) else {
                return Ok(Resolved::Latest(listings));
            };
            // A build warns of a newer snapshot that it can't place.
            let is_whole = base.summary.index >= head.last.index
                && store.other_snapshots.last() < Some(&base.name)
                && !listings[head.store].may_lack_changes(&head, console)?;
            (&listings[head.store], base.name, is_whole)
        }
        Err(why @ Conflict::Heads(_)) => bail!(labeled!("{why}")),
        Err(why @ Conflict::Unreadable { .. }) => bail!(labeled!(
            "{}; write the name of a snapshot in place of latest",
            printable(&why.to_string())
        )),
    };
    let (location, snapshots) =
        (Location::stored(&listing.settings, chosen), &listing.metadata.snapshots);
    // After a disaster, the newest snapshot may be one of the damage.
    let (holds, newest) =
        (find_holds(snapshots), snapshots.iter().find(|it| it.stored.name == chosen));
    let mut larger =
        snapshots.iter().rev().filter(|older| newest.is_some_and(|it| older.has_more_than(it)));
    if let Some((name, reason)) = larger.find_map(|older| holds.get_key_value(&older.stored.name)) {
        bail!(labeled!(
            "the latest snapshot, {location}, has less data than {}, which is {reason}. \
             After a loss of data you probably want that one: write {name} in place of latest. \
             For the latest one, {}",
            Location::stored(&listing.settings, *name),
            if is_whole { format!("write {chosen}") } else { "add -at=latest".to_owned() }
        ));
    }
    if !is_whole {
        return Ok(Resolved::Latest(listings));
    }
    console.eprintln(format_args!("The latest snapshot is {location}"));
    Ok(Resolved::Snapshot(location))
}
