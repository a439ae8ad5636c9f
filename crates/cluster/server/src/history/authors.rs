//! The tokens of authors: from the state, and for deleted ones from the journal.

use std::collections::{BTreeMap, BTreeSet};

use journal::{Item, Order, Place};
use locks::{Mutex, MutexGuard};
use model::history::{Change, ChangeFilter, Image, Kind, Slot};
use model::{AclToken, Index, Login, Text, Uuid, parse_uuid};

use super::lookup::{Lookup, Stop};

/// The longest description of an author, in bytes. Each change repeats it.
pub(super) const DESCRIPTION_MAX: usize = 1024;

/// The most deleted tokens that are cached.
const CACHED_MAX: usize = 2048;

/// What history shows of a token.
#[derive(Clone, Default)]
struct Described {
    description: Text,
    /// Whether the accessor is known not to help in guessing the secret.
    is_public: bool,
}

impl Described {
    fn of(token: &AclToken) -> Self {
        let subject = token.details.as_ref().map(|it| &it.subject).filter(|it| !it.is_empty());
        // An update may have replaced the description, which then can't hide who has logged in.
        let lost = subject.filter(|it| !token.name.starts_with(&Login::describe(it, b"")));
        let name = lost.map_or_else(|| token.name.clone(), |it| Login::describe(it, &token.name));
        let description = match name.get(..DESCRIPTION_MAX) {
            Some(start) => start.utf8_chunks().next().map_or("", |it| it.valid()).into(),
            None => name.clone(),
        };
        Self { description, is_public: !token.has_chosen_secret() }
    }
}

type Tokens = BTreeMap<Uuid, Described>;

/// The tokens that were searched in the journal, also in vain.
#[derive(Default)]
pub(super) struct DeletedTokens(Mutex<(Generation, Tokens)>);

/// What changes the result of a search: the start of history, the last purge, and the number of gaps.
type Generation = (Index, Index, usize);

impl DeletedTokens {
    /// Returns whether every reader of ACLs may know that a token has this accessor.
    pub(super) fn is_public(&self, lookup: &Lookup, accessor: Uuid) -> Result<bool, Stop> {
        let found = self.find(lookup, BTreeSet::from([accessor]), 0)?;
        Ok(found.get(&accessor).is_some_and(|token| token.is_public))
    }

    /// Sets the descriptions of the authors, and removes the accessors that only management may see.
    pub(super) fn describe(
        &self,
        lookup: &Lookup,
        changes: &mut [Change],
        is_management: bool,
    ) -> Result<(), Stop> {
        let accessors = changes.iter().filter_map(|it| it.author.as_ref()?.accessor).collect();
        let oldest = changes.iter().map(|change| change.index).min().unwrap_or_default();
        let tokens = self.find(lookup, accessors, oldest)?;
        for author in changes.iter_mut().filter_map(|change| change.author.as_mut()) {
            if let Some(token) = author.accessor.and_then(|accessor| tokens.get(&accessor)) {
                author.description = token.description.clone();
                author.accessor.take_if(|_| !(token.is_public || is_management));
            }
        }
        Ok(())
    }

    /// Describes all of these tokens, none of which was deleted before the index `from`.
    fn find(
        &self,
        lookup: &Lookup,
        mut wanted: BTreeSet<Uuid>,
        from: Index,
    ) -> Result<Tokens, Stop> {
        let mut found = Tokens::new();
        wanted.retain(|accessor| {
            let token = (lookup.reader.view().token_by_accessor(*accessor))
                .map(|token| Described::of(token))
                .or_else(|| self.cache(lookup).1.get(accessor).cloned());
            token.map(|token| found.insert(*accessor, token)).is_none()
        });
        if wanted.is_empty() {
            return Ok(found);
        }
        lookup.require_background()?;
        let deleted = search(lookup, wanted, from)?;
        let cached = &mut self.cache(lookup).1;
        if cached.len() + deleted.len() > CACHED_MAX {
            cached.clear();
        }
        cached.extend(deleted.clone());
        found.extend(deleted);
        Ok(found)
    }

    fn cache(&self, lookup: &Lookup) -> MutexGuard<'_, (Generation, Tokens)> {
        let state = lookup.reader.state();
        let purged = state.purges.last().map_or(0, |purge| purge.index);
        let generation = (state.since, purged, lookup.reader.coverage().gaps.len());
        let mut cache = self.0.lock();
        if cache.0 != generation {
            *cache = (generation, Tokens::new());
        }
        cache
    }
}

/// Searches the deletions of tokens in one scan. A token that it doesn't find has the default description.
fn search(lookup: &Lookup, mut wanted: BTreeSet<Uuid>, from: Index) -> Result<Tokens, Stop> {
    let name = wanted.first().filter(|_| wanted.len() == 1).map(|it| it.to_string().into());
    let filter = ChangeFilter { kinds: vec![Kind::Token], name, ..ChangeFilter::default() };
    let mut scan = lookup.reader.scan(Place::before(from), Place::END, Order::Ascending, &filter);
    let mut found = Tokens::new();
    while !wanted.is_empty()
        && !lookup.is_exhausted(&scan)?
        && let Some(item) = scan.next()
    {
        let Item::Part(part) = item else { continue };
        for change in &part.changes {
            if let (Some(Image::Token(token)), Slot::Absent) =
                (change.before.image(), &change.after)
                && let Some(accessor) = parse_uuid(&change.name).and_then(|it| wanted.take(&it))
            {
                found.insert(accessor, Described::of(token));
            }
        }
    }
    found.extend(wanted.into_iter().map(|accessor| (accessor, Described::default())));
    Ok(found)
}
