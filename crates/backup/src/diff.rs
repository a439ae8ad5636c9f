//! Compares two snapshots: what would change if the second one replaced the first.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::Read;
use std::thread;

use store::View;
use store::archive::{Item, ItemKind, ItemVisitor};

use crate::fingerprints::{Fingerprint, Fingerprints, NameBuffer};
use crate::items::{SnapshotError, for_each_item};
use crate::pipe::join_thread;

/// The differences between two snapshots, by kind of object.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Difference {
    /// The number of unchanged objects.
    pub same: BTreeMap<ItemKind, u64>,
    /// The changed objects, by kind and name.
    pub changes: BTreeMap<ItemKind, BTreeMap<String, Change>>,
    /// The number of further changes, beyond the first [`LISTED_MAX`].
    pub unlisted: BTreeMap<(ItemKind, Change), u64>,
}

/// How an object changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// It exists only in the second snapshot.
    Added,
    /// It exists in both snapshots with different contents.
    Changed,
    /// It exists only in the first snapshot.
    Removed,
}

/// The maximum number of changes that are listed by name; others are only counted.
pub const LISTED_MAX: usize = 1_000_000;

impl Difference {
    /// Returns whether the snapshots have the same contents, apart from indexes.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.unlisted.is_empty()
    }

    /// Returns the number of objects of a kind that changed in this way.
    pub fn count(&self, subject: ItemKind, change: Change) -> u64 {
        let named = self
            .changes
            .get(&subject)
            .map_or(0, |changes| changes.values().filter(|it| **it == change).count() as u64);
        named + self.unlisted.get(&(subject, change)).copied().unwrap_or(0)
    }

    fn name(&mut self, found: impl IntoIterator<Item = NamedChange>) {
        // Names that users choose, such as those of tokens, aren't always unique.
        let mut repeats: BTreeMap<(ItemKind, String), u64> = BTreeMap::new();
        for NamedChange { subject, name, change } in found {
            let changes = self.changes.entry(subject).or_default();
            let name = match changes.entry(name) {
                Entry::Vacant(free) => {
                    free.insert(change);
                    continue;
                }
                Entry::Occupied(taken) => taken.key().clone(),
            };
            let number = repeats.entry((subject, name.clone())).or_insert(1);
            let unique = loop {
                *number += 1;
                let unique = format!("{name} ({number})");
                if !changes.contains_key(&unique) {
                    break unique;
                }
            };
            changes.insert(unique, change);
        }
    }

    /// Returns the changes to list by name, and counts the others.
    fn limit<'m>(&mut self, removed: &'m [Mark], changed: &'m [Mark]) -> (&'m [Mark], &'m [Mark]) {
        let (come, come_unnamed) = changed.split_at(changed.len().min(LISTED_MAX));
        let (gone, gone_unnamed) = removed.split_at(removed.len().min(LISTED_MAX - come.len()));
        self.count_unnamed(come_unnamed);
        self.count_unnamed(gone_unnamed);
        (gone, come)
    }

    fn count_unnamed(&mut self, marks: &[Mark]) {
        for mark in marks {
            *self.unlisted.entry((mark.subject, mark.change)).or_default() += 1;
        }
    }
}

/// A changed object, identified by its position in the archive that has its name.
#[derive(Debug, Clone, Copy)]
struct Mark {
    ordinal: u64,
    subject: ItemKind,
    change: Change,
}

impl Mark {
    fn new(print: &Fingerprint, change: Change) -> Self {
        Self { ordinal: print.ordinal, subject: print.subject, change }
    }
}

/// A changed object with its name.
#[derive(Debug)]
struct NamedChange {
    subject: ItemKind,
    name: String,
    change: Change,
}

impl NamedChange {
    fn new(mark: &Mark, name: &[u8]) -> Self {
        Self {
            subject: mark.subject,
            name: String::from_utf8_lossy(name).into_owned(),
            change: mark.change,
        }
    }
}

/// The memory for the names of each archive, enough for a million of average length. If they fit, the archive isn't read again.
const NAME_BUFFER_SIZE: usize = 64 << 20;

/// Compares two snapshots. Each one is opened at most twice, from different threads. Only fingerprints and names are kept in
/// memory.
///
/// # Errors
/// If one of them is invalid or can't be read.
pub fn diff<R: Read, S: Read>(
    first: impl Fn() -> Result<R, SnapshotError> + Sync,
    second: impl Fn() -> Result<S, SnapshotError> + Sync,
) -> Result<Difference, SnapshotError> {
    diff_with_buffer(NAME_BUFFER_SIZE, first, second)
}

fn diff_with_buffer<R: Read, S: Read>(
    room: usize,
    first: impl Fn() -> Result<R, SnapshotError> + Sync,
    second: impl Fn() -> Result<S, SnapshotError> + Sync,
) -> Result<Difference, SnapshotError> {
    let (before, after) =
        in_parallel(|| ArchiveIndex::read(&first, room), || ArchiveIndex::read(&second, room));
    let (before, after) = (before?, after?);
    let (mut difference, gone, come) = compare(&before.prints, &after.prints);
    let (gone, come) = difference.limit(&gone, &come);
    let (gone, come) = in_parallel(|| before.name(gone, &first), || after.name(come, &second));
    for (found, unnamed) in [come?, gone?] {
        difference.name(found);
        difference.count_unnamed(unnamed);
    }
    Ok(difference)
}

/// The fingerprints and names of an archive.
struct ArchiveIndex {
    /// Sorted by key.
    prints: Vec<Fingerprint>,
    names: NameBuffer,
}

impl ArchiveIndex {
    fn read<R: Read>(
        open: impl Fn() -> Result<R, SnapshotError>,
        room: usize,
    ) -> Result<Self, SnapshotError> {
        let mut prints = Fingerprints::default();
        let mut names = NameBuffer::new(room);
        for_each_item(open()?, |item| {
            prints.add(item);
            names.add(item.name);
        })?;
        Ok(Self { prints: prints.into_unique(), names })
    }

    /// Returns the changes with their names, in order, and the ones whose names are missing because the archive was replaced in the
    /// meantime.
    fn name<'m, R: Read>(
        &self,
        marks: &'m [Mark],
        open: impl Fn() -> Result<R, SnapshotError>,
    ) -> Result<(Vec<NamedChange>, &'m [Mark]), SnapshotError> {
        let kept: Option<Vec<NamedChange>> = marks
            .iter()
            .map(|mark| Some(NamedChange::new(mark, self.names.get(mark.ordinal)?)))
            .collect();
        if let Some(found) = kept {
            return Ok((found, &[]));
        }
        let mut naming = NameLookup::new(marks);
        for_each_item(open()?, |item| naming.take(item))?;
        let NameLookup { found, .. } = naming;
        let unnamed = &marks[found.len()..];
        Ok((found, unnamed))
    }
}

/// Compares two states in memory.
pub(crate) fn diff_views(before: &View, after: &View) -> Difference {
    let prints = |view| {
        let mut prints = Fingerprints::default();
        ItemVisitor::default().visit_view(view, &mut |item| prints.add(item));
        prints.into_unique()
    };
    let (mut difference, gone, come) = compare(&prints(before), &prints(after));
    let (gone, come) = difference.limit(&gone, &come);
    for (view, marks) in [(after, come), (before, gone)] {
        let mut naming = NameLookup::new(marks);
        ItemVisitor::default().visit_view(view, &mut |item| naming.take(item));
        difference.name(naming.found);
    }
    difference
}

/// Runs two closures in parallel.
fn in_parallel<T: Send, U>(one: impl FnOnce() -> T + Send, other: impl FnOnce() -> U) -> (T, U) {
    thread::scope(|scope| {
        let one = scope.spawn(one);
        let other = other();
        (join_thread(one), other)
    })
}

/// Compares fingerprints sorted by key. Returns the unchanged objects, the changes that the first archive has names for, and
/// those that the second one has names for, both in the archive's order.
fn compare(before: &[Fingerprint], after: &[Fingerprint]) -> (Difference, Vec<Mark>, Vec<Mark>) {
    let mut difference = Difference::default();
    let (mut gone, mut come) = (Vec::new(), Vec::new());
    let (mut before, mut after) = (before.iter().peekable(), after.iter().peekable());
    loop {
        let order = match (before.peek(), after.peek()) {
            (Some(one), Some(other)) => one.key.cmp(&other.key),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => {
                for marks in [&mut come, &mut gone] {
                    marks.sort_unstable_by_key(|mark: &Mark| mark.ordinal);
                }
                return (difference, gone, come);
            }
        };
        let one = if order.is_le() { before.next() } else { None };
        let other = if order.is_ge() { after.next() } else { None };
        match (one, other) {
            (Some(one), Some(other)) if one.content == other.content => {
                *difference.same.entry(other.subject).or_default() += 1;
            }
            (Some(_), Some(other)) => come.push(Mark::new(other, Change::Changed)),
            (None, Some(other)) => come.push(Mark::new(other, Change::Added)),
            (Some(one), None) => gone.push(Mark::new(one, Change::Removed)),
            (None, None) => {}
        }
    }
}

/// Looks up names by position while an archive is read again.
struct NameLookup<'m> {
    marks: &'m [Mark],
    found: Vec<NamedChange>,
    ordinal: u64,
}

impl<'m> NameLookup<'m> {
    fn new(marks: &'m [Mark]) -> Self {
        Self { marks, found: Vec::new(), ordinal: 0 }
    }

    fn take(&mut self, item: Item<'_>) {
        if let Some(mark) = self.marks.get(self.found.len())
            && mark.ordinal == self.ordinal
        {
            self.found.push(NamedChange::new(mark, item.name));
        }
        self.ordinal += 1;
    }
}

#[cfg(test)]
mod tests {
    use model::{AclToken, Node, Registration, Service, Text};
    use store::archive::Record;

    use super::*;
    use crate::fixtures::{archive_of, sound};

    fn between(first: &[u8], second: &[u8]) -> Difference {
        let difference = diff(|| Ok(first), || Ok(second)).unwrap();
        // The result doesn't depend on whether the names fitted in memory.
        let again = diff_with_buffer(50, || Ok(first), || Ok(second)).unwrap();
        assert_eq!(again, difference);
        difference
    }

    #[test]
    fn nothing_differs_from_itself() {
        for (name, bytes) in sound() {
            let difference = between(&bytes, &bytes);
            assert!(difference.is_empty(), "{name}: {difference:?}");
        }
    }

    #[test]
    fn the_diff_is_symmetric() {
        let all = sound();
        let mut some_differ = false;
        for (at, (first, one)) in all.iter().enumerate() {
            for (second, other) in &all[at..] {
                let (there, back) = (between(one, other), between(other, one));
                assert_eq!(there.same, back.same, "{first} {second}");
                for subject in ItemKind::ALL {
                    let count = |difference: &Difference, change| difference.count(subject, change);
                    assert_eq!(count(&there, Change::Added), count(&back, Change::Removed));
                    assert_eq!(count(&there, Change::Changed), count(&back, Change::Changed));
                }
                some_differ |= !there.is_empty();
            }
        }
        assert!(some_differ);
    }

    fn node(name: &str, address: &str, service: &str) -> Record<'static> {
        Record::Register(Registration {
            node: Node { name: Text::from(name), address: Text::from(address), ..Node::default() },
            service: (!service.is_empty())
                .then(|| Service { id: Text::from(service), ..Service::default() }),
            checks: Vec::new(),
        })
    }

    fn token(id: &str, name: &str, rules: &str) -> Record<'static> {
        Record::Acl(AclToken {
            id: Text::from(id),
            name: Text::from(name),
            rules: Text::from(rules),
            ..AclToken::default()
        })
    }

    fn named(difference: &Difference, subject: ItemKind) -> Vec<(&str, Change)> {
        let changes = difference.changes.get(&subject).into_iter().flatten();
        changes.map(|(name, change)| (name.as_str(), *change)).collect()
    }

    /// A node is repeated with each of its services and counts once; its last occurrence wins.
    #[test]
    fn a_node_is_counted_once() {
        let first = archive_of(&[
            node("web", "10.0.0.1", "a"),
            node("web", "10.0.0.1", "b"),
            node("WEB", "10.0.0.2", "c"),
            node("db", "10.0.0.3", ""),
        ]);
        let second = archive_of(&[
            node("db", "10.0.0.3", ""),
            node("web", "10.0.0.1", "a"),
            node("web", "10.0.0.2", "b"),
            node("web", "10.0.0.9", "d"),
        ]);
        let difference = between(&first, &second);
        assert_eq!(named(&difference, ItemKind::Node), [("web", Change::Changed)]);
        assert_eq!(
            named(&difference, ItemKind::Service),
            [("web/c", Change::Removed), ("web/d", Change::Added)]
        );
        assert_eq!(difference.same[&ItemKind::Node], 1);
        assert_eq!(difference.same[&ItemKind::Service], 2);
        assert_eq!(crate::digest(&first[..]).unwrap().digest.counts["nodes"], 2);
        assert_eq!(crate::verify_restore(&first[..]).unwrap(), crate::digest(&first[..]).unwrap());
    }

    /// Joined with slashes, these names would be ambiguous.
    #[test]
    fn names_with_slashes_are_told_apart() {
        let first = archive_of(&[node("a", "", "b/c"), node("a/b", "", "")]);
        let second = archive_of(&[node("a", "", ""), node("a/b", "", "c")]);
        let difference = between(&first, &second);
        assert_eq!(
            named(&difference, ItemKind::Service),
            [("a/b/c", Change::Added), ("a/b/c (2)", Change::Removed)]
        );
    }

    #[test]
    fn duplicate_names_are_numbered() {
        let first = archive_of(&[token("1", "ops", ""), token("2", "ops (2)", "")]);
        let second = archive_of(&[
            token("1", "ops", "other"),
            token("2", "ops (2)", "other"),
            token("3", "ops", ""),
            token("4", "ops", ""),
            token("5", "", ""),
        ]);
        assert_eq!(
            named(&between(&first, &second), ItemKind::Token),
            [
                ("(no name)", Change::Added),
                ("ops", Change::Changed),
                ("ops (2)", Change::Changed),
                ("ops (3)", Change::Added),
                ("ops (4)", Change::Added),
            ]
        );
    }

    /// If an archive is replaced between the two reads, changes without a name are still counted.
    #[test]
    fn changes_whose_name_is_gone_on_rereading_are_counted() {
        let first = archive_of(&[]);
        let second = archive_of(&[token("1", "a", ""), token("2", "b", "")]);
        let less = archive_of(&[token("1", "a", "")]);
        let opened = std::sync::atomic::AtomicUsize::new(0);
        let again = || {
            let time = opened.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            Ok(if time == 0 { &second[..] } else { &less[..] })
        };
        let difference = diff_with_buffer(0, || Ok(&first[..]), again).unwrap();
        assert_eq!(named(&difference, ItemKind::Token), [("a", Change::Added)]);
        assert_eq!(difference.count(ItemKind::Token, Change::Added), 2);
    }

    #[test]
    fn an_unreadable_archive_is_an_error() {
        let sound = archive_of(&[]);
        let cut = &sound[..sound.len() - 1];
        diff(|| Ok(&sound[..]), || Ok(cut)).unwrap_err();
        diff(|| Ok(cut), || Ok(&sound[..])).unwrap_err();
    }
}
