//! Computes what a restore would change, by performing it on a state in memory.

use std::fmt::Display;
use std::io::Read;

use model::history::{LockRule, SessionKeys};
use model::{KvParts, RestorePart};
use state::View;
use state::archive::{Loader, Record, UnknownRecords, load, resolve_source, resolve_target};
use state::diff::{Difference, diff_views};

use crate::items::SnapshotError;
use crate::pipe::unpack;

/// Computes what restoring a part of `snapshot` would change in the state `before`.
///
/// It performs the restore on a state in memory, so the result includes its side effects: locks, sessions that end with their
/// node or checks, and rejections. It needs memory for the part.
/// Lock delays aren't part of a snapshot, so they are ignored.
///
/// `snapshot` is called for each pass over the archive.
///
/// # Errors
/// If the snapshot is invalid or can't be read, and [`SnapshotError::RestoreRejected`] if the restore would be rejected.
pub fn diff_part<R: Read>(
    before: &View,
    snapshot: impl Fn() -> Result<R, SnapshotError>,
    part: &RestorePart,
    locks: Option<LockRule>,
) -> Result<(Difference, SessionKeys), SnapshotError> {
    let part = resolve_target(before, part).map_err(rejection)?;
    let part = resolve_part(snapshot()?, &part)?;
    diff_loaded(before, load_archive(snapshot()?, Some(&part))?, Some(&part), locks)
}

/// Returns a part with the prefixes that its own refer to in a snapshot.
///
/// # Errors
/// As [`diff_part`]; a restore is rejected if the snapshot has nothing of the part.
pub fn resolve_part(snapshot: impl Read, part: &RestorePart) -> Result<RestorePart, SnapshotError> {
    let (contents, part) = unpack(snapshot, |state| resolve_source(state, part));
    contents?;
    part.map_err(rejection)
}

/// Restores the loaded records of a part, or of everything, and compares the result with the state `before`.
pub(crate) fn diff_loaded(
    before: &View,
    loaded: Loader,
    part: Option<&RestorePart>,
    locks: Option<LockRule>,
) -> Result<(Difference, SessionKeys), SnapshotError> {
    let (after, session_keys) = match (part, locks) {
        (Some(part), _) => loaded.restore_onto(before, part, locks).map_err(rejection)?,
        (None, Some(rule)) => loaded.into_view().sparing_living(before, rule),
        (None, None) => (loaded.into_view(), SessionKeys::default()),
    };
    Ok((diff_views(before, &after), session_keys))
}

/// Loads the state of a snapshot.
///
/// # Errors
/// If it is invalid or can't be read.
pub fn load_state(input: impl Read) -> Result<View, SnapshotError> {
    load_archive(input, None).map(Loader::into_view)
}

/// Returns a state that has only these keys, for [`diff_part`] with a part that merges no others.
///
/// # Errors
/// If one of them is invalid.
pub fn state_of_keys(keys: &[KvParts<'_>]) -> Result<View, SnapshotError> {
    let (mut records, mut loader) = (Vec::new(), Loader::new(1));
    keys.iter().for_each(|entry| Record::Kv(*entry).encode(&mut records));
    loader.add_records(&records).map_err(SnapshotError::state)?;
    Ok(loader.into_view())
}

pub(crate) fn rejection(error: impl Display) -> SnapshotError {
    SnapshotError::RestoreRejected(error.to_string())
}

fn load_archive(input: impl Read, part: Option<&RestorePart>) -> Result<Loader, SnapshotError> {
    let (contents, loaded) = unpack(input, |state| load(state, UnknownRecords::Skip, part));
    contents?;
    loaded.map_err(SnapshotError::state)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use model::{RestoreMode, Section, Session, Text, Uuid};
    use state::archive::ItemKind;
    use state::diff::Change;

    use super::*;
    use crate::fixtures::{archive_of, sound};

    fn diff_part<R: Read>(
        before: &View,
        snapshot: impl Fn() -> Result<R, SnapshotError>,
        part: &RestorePart,
    ) -> Result<Difference, SnapshotError> {
        Ok(super::diff_part(before, snapshot, part, None)?.0)
    }

    fn part(sections: &[Section], mode: RestoreMode) -> RestorePart {
        let sections: BTreeSet<_> = sections.iter().copied().collect();
        RestorePart::new(sections, Vec::new(), None, mode).unwrap()
    }

    fn of_keys(prefix: &str, into: Option<&str>, mode: RestoreMode) -> RestorePart {
        let prefixes = vec![Text::from(prefix)];
        RestorePart::new(BTreeSet::from([Section::Kv]), prefixes, into.map(Text::from), mode)
            .unwrap()
    }

    /// Restoring all parts one by one has the same result as a full restore, and each part changes only its own objects and those
    /// that depend on them.
    #[test]
    fn parts_add_up_to_the_whole() {
        let all = sound();
        // Each fixture is restored over some of the others.
        for (name, present) in all.iter().step_by(7) {
            for (other, wanted) in &all {
                let whole = crate::diff(|| Ok(&present[..]), || Ok(&wanted[..])).unwrap();
                for section in Section::ALL {
                    let only = part(&[section], RestoreMode::Replace);
                    let subjects: &[ItemKind] = match section {
                        Section::Catalog => &[ItemKind::Node, ItemKind::Service, ItemKind::Check],
                        Section::Sessions => &[ItemKind::Session],
                        Section::Acl => &[
                            ItemKind::Token,
                            ItemKind::Policy,
                            ItemKind::Role,
                            ItemKind::AuthMethod,
                            ItemKind::BindingRule,
                        ],
                        Section::Kv => &[ItemKind::Key],
                        Section::Queries => &[ItemKind::Query],
                    };
                    let found = match diff_part(
                        &load_state(&present[..]).unwrap(),
                        || Ok(&wanted[..]),
                        &only,
                    ) {
                        Ok(found) => found,
                        Err(SnapshotError::RestoreRejected(error)) => {
                            let is_empty = error.contains("nothing in the selected parts");
                            assert!(
                                is_empty || section == Section::Sessions,
                                "{name} {other}: {error}"
                            );
                            continue;
                        }
                        Err(error) => panic!("{name} {other} {section}: {error}"),
                    };
                    for subject in subjects {
                        let (ours, theirs) =
                            (found.changes.get(subject), whole.changes.get(subject));
                        if *subject == ItemKind::Query || *subject == ItemKind::Token {
                            // Queries are removed with their session, and the anonymous token is kept.
                            continue;
                        }
                        let names = |changes: Option<&BTreeMap<String, Change>>, change| {
                            let all = changes.into_iter().flatten();
                            let some = all.filter(|(_, it)| **it == change);
                            some.map(|(name, _)| name.clone()).collect::<BTreeSet<_>>()
                        };
                        for change in [Change::Added, Change::Removed] {
                            assert_eq!(
                                names(ours, change),
                                names(theirs, change),
                                "{name} {other} {section} {change:?}"
                            );
                        }
                        if *subject != ItemKind::Key {
                            assert_eq!(ours, theirs, "{name} {other} {section}");
                        }
                    }
                    if section == Section::Kv || section == Section::Acl {
                        assert!(found.changes.keys().all(|it| subjects.contains(it)));
                    }
                    let merged = diff_part(
                        &load_state(&present[..]).unwrap(),
                        || Ok(&wanted[..]),
                        &part(&[section], RestoreMode::Merge),
                    );
                    if let Ok(merged) = merged
                        && section != Section::Catalog
                    {
                        let removed = ItemKind::ALL.map(|it| merged.count(it, Change::Removed));
                        assert_eq!(removed, [0; ItemKind::ALL.len()], "{name} {other} {section}");
                    }
                }
            }
        }
    }

    fn key(name: &'static str, value: &'static str) -> Record<'static> {
        Record::Kv(KvParts { key: name.as_bytes(), value: value.as_bytes(), ..KvParts::default() })
    }

    fn keys(found: &Difference) -> Vec<(&str, Change)> {
        let changes = found.changes.get(&ItemKind::Key).into_iter().flatten();
        changes.map(|(name, it)| (name.as_str(), *it)).collect()
    }

    #[test]
    fn keys_are_selected_and_moved_by_prefix() {
        let present =
            archive_of(&[key("a/1", "x"), key("a/2", "x"), key("b/1", "x"), key("c", "x")]);
        let wanted = archive_of(&[key("a/1", "y"), key("a/3", "y"), key("c", "y")]);
        let changes_of = |part: RestorePart| {
            let found =
                diff_part(&load_state(&present[..]).unwrap(), || Ok(&wanted[..]), &part).unwrap();
            keys(&found)
                .into_iter()
                .map(|(name, change)| format!("{name} {change:?}"))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            changes_of(of_keys("a/", None, RestoreMode::Replace)),
            ["a/1 Changed", "a/2 Removed", "a/3 Added"]
        );
        assert_eq!(
            changes_of(of_keys("a/", None, RestoreMode::Merge)),
            ["a/1 Changed", "a/3 Added"]
        );
        assert_eq!(
            changes_of(of_keys("a/", Some("b/"), RestoreMode::Replace)),
            ["b/1 Changed", "b/3 Added"]
        );
        assert_eq!(changes_of(of_keys("a/", Some(""), RestoreMode::Merge)), ["1 Added", "3 Added"]);
        assert_eq!(
            changes_of(of_keys("/a/", Some("/b//"), RestoreMode::Replace)),
            ["b/1 Changed", "b/3 Added"]
        );
        let missing = of_keys("b/", None, RestoreMode::Replace);
        let reason = diff_part(&load_state(&present[..]).unwrap(), || Ok(&wanted[..]), &missing)
            .unwrap_err();
        assert!(reason.to_string().contains("no key with the prefix \"b/\""), "{reason}");
        let broken = &wanted[..wanted.len() - 1];
        diff_part(
            &load_state(&present[..]).unwrap(),
            || Ok(broken),
            &of_keys("a/", None, RestoreMode::Merge),
        )
        .unwrap_err();
    }

    #[test]
    fn a_prefix_keeps_its_slash_if_keys_have_it() {
        let (present, wanted) = (archive_of(&[]), archive_of(&[key("/a/1", "x"), key("a/2", "x")]));
        let part = of_keys("/a/", None, RestoreMode::Replace);
        let found =
            diff_part(&load_state(&present[..]).unwrap(), || Ok(&wanted[..]), &part).unwrap();
        assert_eq!(keys(&found), [("/a/1", Change::Added)]);
    }

    #[test]
    fn a_rejected_restore_is_reported() {
        let session = Record::Session(Session {
            id: Uuid::from_u128(1),
            node: Text::from("nowhere"),
            ..Session::default()
        });
        let (present, wanted) = (archive_of(&[]), archive_of(&[session]));
        let only = part(&[Section::Sessions], RestoreMode::Merge);
        let reason =
            diff_part(&load_state(&present[..]).unwrap(), || Ok(&wanted[..]), &only).unwrap_err();
        assert_eq!(
            reason.to_string(),
            "the restore would be rejected: session 00000000-0000-0000-0000-000000000001 on node \"nowhere\" can't be \
             restored: Missing node registration; nothing was changed"
        );
    }
}
