//! Keys as they were at a point: the image before a key's first later change, or else its live row.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use journal::{Item, Order, Place};
use model::history::{ChangeFilter, HistoryKv, Image, Kind, MissingReason, Point, Slot};
use model::{Access, Error, Index, KvEntry, KvList, Permissions, Resource, Text};
use state::{Read as _, View, WatchSet};

use super::lookup::{Lookup, Stop};

/// How far a client's clock may be ahead of the server's, in milliseconds.
const CLOCK_SKEW_MAX_MS: u64 = 60_000;

/// The bytes that a version takes besides its name and value.
pub(super) const VERSION_OVERHEAD: usize = 64;

/// The earlier versions of the keys that have changed since a point; `None` for those that didn't exist.
pub(super) type Versions = BTreeMap<Text, Option<KvEntry>>;

/// Returns the keys at a point, sorted.
pub(super) fn read(
    lookup: &Lookup,
    request: &HistoryKv,
    permissions: &Permissions,
) -> Result<Vec<KvEntry>, Stop> {
    let (request, changed) = changed_since(lookup, request, permissions)?;
    let mut entries = live_entries(lookup.reader.view(), &request);
    entries.retain(|entry| !changed.contains_key(entry.key()));
    entries.extend(changed.into_values().flatten());
    entries.sort_by(|one, other| one.key().cmp(other.key()));
    Ok(entries)
}

/// Returns the request with the key that its path refers to, and the versions of the keys that have changed since.
///
/// As in `/v1/kv`, a path with empty or dotted segments is cleaned unless it names keys as it is.
pub(super) fn changed_since(
    lookup: &Lookup,
    request: &HistoryKv,
    permissions: &Permissions,
) -> Result<(HistoryKv, Versions), Stop> {
    let index = index_of(lookup, request.at)?;
    let versions = versions_at(lookup, request, index)?;
    let (view, path) = (lookup.reader.view(), &request.key);
    let key = if request.recurse {
        view.resolve_prefix(path, permissions)
    } else {
        view.resolve_key(path, permissions)
    };
    // Only an empty prefix stands for all keys.
    if !versions.is_empty() || key.is_empty() || *key == *path {
        return Ok((request.clone(), versions));
    }
    let request = HistoryKv { key: key.into_owned(), ..*request };
    if request.recurse {
        permissions.require_prefix(Resource::Key, &request.key, Access::Write)?;
    } else {
        permissions.require(Resource::Key, &request.key, Access::Write)?;
    }
    let versions = versions_at(lookup, &request, index)?;
    Ok((request, versions))
}

fn index_of(lookup: &Lookup, point: Point) -> Result<Index, Stop> {
    let index = match point {
        Point::Index(index) if lookup.has_reached(index)? => index,
        Point::Index(index) => {
            let newest = lookup.reader.view().index();
            let text = format!("index {index} is in the future; the newest is {newest}");
            return Err(Error::Invalid(text).into());
        }
        Point::Time(_) | Point::Age(_) => return index_of_time(lookup, point),
    };
    lookup.require_current_timeline(index).map(|()| index)
}

/// Fails for a time that is ahead of the servers' clocks.
pub(super) fn require_past(lookup: &Lookup, point: Point) -> Result<(), Error> {
    let now_ms = lookup.now_ms.max(lookup.reader.state().last.time_ms);
    if let Point::Time(time_ms) = point
        && time_ms > now_ms.saturating_add(CLOCK_SKEW_MAX_MS)
    {
        let minutes = (time_ms - now_ms).div_ceil(60_000);
        let text = format!("the time is {minutes} minutes in the future; check its time zone");
        return Err(Error::Invalid(text));
    }
    Ok(())
}

fn index_of_time(lookup: &Lookup, point: Point) -> Result<Index, Stop> {
    require_past(lookup, point)?;
    let index = lookup.start_after(point)?.place.index;
    lookup.require_current_timeline(index)?;
    // A clock may have gone back across the time within a later hole.
    lookup.reader.holes(index, Index::MAX).first().map_or(Ok(index), |it| Err(lookup.hole(*it)))
}

fn versions_at(lookup: &Lookup, request: &HistoryKv, index: Index) -> Result<Versions, Stop> {
    let (HistoryKv { key, recurse, .. }, timeline) = (request, &lookup.reader.state().timeline);
    let is_below = |prefix: &Text| *recurse && prefix.starts_with(key);
    if timeline.excludes(key) || timeline.exclude_prefixes.iter().any(is_below) {
        return Err(lookup.excluded());
    }
    let (name, prefix) = ((!recurse).then(|| key.clone()), key.clone());
    let filter = ChangeFilter { kinds: vec![Kind::Kv], name, prefix, ..ChangeFilter::default() };
    let (mut versions, mut size) = (Versions::new(), 0);
    for item in lookup.reader.scan(Place::after(index), Place::END, Order::Ascending, &filter) {
        let part = match item {
            Item::Part(part) => part,
            Item::Passed(_) => continue,
            Item::Hole(hole) => return Err(lookup.hole(hole)),
        };
        for change in part.changes {
            let Entry::Vacant(first) = versions.entry(change.name) else { continue };
            let version = match change.before {
                Slot::Purged => {
                    return Err(lookup.missing(MissingReason::Purged, index, part.index));
                }
                Slot::Present(Image::Kv(entry)) => Some(entry),
                Slot::Absent | Slot::Present(_) => None,
            };
            size += VERSION_OVERHEAD + first.key().len();
            size += version.as_ref().map_or(0, |entry| entry.value().len());
            require_within_memory(size, lookup.versions_max)?;
            first.insert(version);
        }
        if !recurse {
            break;
        }
    }
    Ok(versions)
}

/// Fails if one request would hold too many bytes of earlier versions.
pub(super) fn require_within_memory(size: usize, max: usize) -> Result<(), Error> {
    if size <= max {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "the earlier versions exceed {} MiB; read or revert the keys prefix by prefix",
        max >> 20
    )))
}

/// Returns the live row of a key.
pub(super) fn live_entry(view: &View, key: &Text) -> Option<KvEntry> {
    let Image::Kv(entry) = view.row(Kind::Kv, key)? else { return None };
    Some(entry)
}

fn live_entries(view: &View, request: &HistoryKv) -> Vec<KvEntry> {
    if !request.recurse {
        return live_entry(view, &request.key).into_iter().collect();
    }
    let list = KvList { prefix: request.key.clone() };
    let mut entries = list.read(view, &mut WatchSet::disabled()).response;
    // The list cleans a prefix that has no keys.
    entries.retain(|entry| request.includes(entry));
    entries
}
