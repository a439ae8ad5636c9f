//! The preview against the restore of states that are loaded whole.

use model::{Behavior, KvParts, PartParams, Session, Uuid};
use proptest::prelude::*;
use state::archive::{ItemKind, Provenance, Record};

use super::*;
use crate::fixtures::{archive_of, sound};
use crate::{diff_part, load_state, resolve_part};

type Outcome = Result<(Difference, SessionKeys), String>;

const HOLDER: Uuid = Uuid::from_u128(1);

/// In the order of an archive.
const NAMES: [&[u8]; 9] =
    [b"a/.lock", b"a/1", b"a/2", b"a/\xfe", b"a/\xff", b"b/1", b"b/2", b"consul-snapshot/x", b"d"];

fn part(only: &str, prefix: Option<&str>, into: Option<&str>, mode: &str) -> RestorePart {
    let prefixes = Vec::from_iter(prefix.map(str::as_bytes));
    let params = PartParams {
        only: Some(only.as_bytes()),
        skip: None,
        kv_prefixes: &prefixes,
        into_prefix: into.map(str::as_bytes),
        mode: Some(mode.as_bytes()),
    };
    RestorePart::parse(params).unwrap()
}

fn loaded_whole(
    (present, wanted): (&[u8], &[u8]),
    part: Option<&RestorePart>,
    locks: Option<LockRule>,
) -> Outcome {
    let before = load_state(present).unwrap();
    if let Some(part) = part {
        return diff_part(&before, || Ok(wanted), part, locks).map_err(|error| error.to_string());
    }
    let (_, loaded) = unpack(wanted, |state| load(state, UnknownRecords::Skip, None));
    Ok(diff_loaded(&before, loaded.unwrap(), None, locks).unwrap())
}

/// Returns `None` if the preview needs all keys.
fn previewed(
    (present, wanted): (&[u8], &[u8]),
    part: Option<&RestorePart>,
    locks: Option<LockRule>,
    loading: Loading,
) -> Option<Outcome> {
    let part = match part.map(|part| resolve_part(wanted, part)).transpose() {
        Ok(part) => part,
        Err(error) => return Some(Err(error.to_string())),
    };
    let preview = Preview::read(present, wanted, part.as_ref(), loading).unwrap()?;
    Some(preview.finish(&Revision::default(), locks).map_err(|error| error.to_string()))
}

fn key(name: &[u8]) -> KvParts<'_> {
    KvParts { key: name, create_index: 1, modify_index: 1, ..KvParts::default() }
}

fn archive_with(names: &[&str]) -> Vec<u8> {
    archive_of(&Vec::from_iter(names.iter().map(|name| Record::Kv(key(name.as_bytes())))))
}

/// Returns an archive that has each of [`NAMES`] in the version with that number, or lacks it.
fn archive_of_versions(versions: [u8; NAMES.len()]) -> Vec<u8> {
    let session =
        Session { id: HOLDER, node: "n".into(), behavior: Behavior::Delete, ..Session::default() };
    let holders = HOLDER.to_string();
    let mut records = vec![Record::Session(session)];
    for (name, version) in NAMES.into_iter().zip(versions) {
        let plain = key(name);
        records.push(Record::Kv(match version {
            0 | 1 => plain,
            2 => KvParts { value: holders.as_bytes(), ..plain },
            3 => KvParts { flags: 1, ..plain },
            4 => KvParts { lock_index: 1, ..plain },
            5 => KvParts { lock_index: 1, session: Some(HOLDER), ..plain },
            _ => continue,
        }));
    }
    archive_of(&records)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn random_keys_change_as_in_a_restore(
        present in prop::array::uniform9(0..8_u8),
        wanted in prop::array::uniform9(0..8_u8),
        is_own_snapshot in prop::option::of(any::<bool>()),
    ) {
        let (present, wanted) = (archive_of_versions(present), archive_of_versions(wanted));
        let archives = (&present[..], &wanted[..]);
        let locks = is_own_snapshot.map(|is_own_snapshot| LockRule { is_own_snapshot, writes_held_keys: false });
        for part in [
            None,
            Some(part("kv", None, None, "merge")),
            Some(part("kv", Some("a/"), None, "replace")),
            Some(part("kv", Some("/a/"), Some("/b/"), "replace")),
        ] {
            let found = previewed(archives, part.as_ref(), locks, Loading::Needed);
            prop_assert_eq!(found, Some(loaded_whole(archives, part.as_ref(), locks)), "{:?}", part);
        }
    }
}

#[test]
fn recorded_snapshots_change_as_in_a_restore() {
    let all = sound();
    let locks = Some(LockRule::default());
    for ((name, present), (other, wanted)) in all.iter().zip(all.iter().cycle().skip(1)) {
        let archives = (&present[..], &wanted[..]);
        for part in [None, Some(part("catalog", None, None, "replace"))] {
            let found = previewed(archives, part.as_ref(), locks, Loading::Needed)
                .or_else(|| previewed(archives, part.as_ref(), locks, Loading::All));
            assert_eq!(found, Some(loaded_whole(archives, part.as_ref(), locks)), "{name} {other}");
        }
    }
}

#[test]
fn disorder_and_an_unclean_prefix_in_use_need_all_keys() {
    let moved = part("kv", Some("a/"), Some("/b/"), "replace");
    for (present, wanted, part) in [
        (&["a/1", "c", "b"][..], &["a/1", "b"][..], None),
        (&["a/1", "b"], &["a/1", "b", "b"], None),
        (&["/b/2", "b/2"], &["a/1"], Some(&moved)),
    ] {
        let (present, wanted) = (archive_with(present), archive_with(wanted));
        let archives = (&present[..], &wanted[..]);
        assert_eq!(previewed(archives, part, None, Loading::Needed), None);
        let expected = loaded_whole(archives, part, None);
        assert_eq!(previewed(archives, part, None, Loading::All), Some(expected));
    }
}

#[test]
fn one_key_is_loaded_to_show_that_the_cluster_has_data() {
    let present = archive_with(&["consul-snapshot/lock", "x", "y", "z"]);
    let preview =
        Preview::read(&present[..], &present[..], None, Loading::Needed).unwrap().unwrap();
    assert_eq!(preview.present().item_counts()["keys"], 2);
    let redacted = Provenance { is_redacted: true, ..Provenance::default() };
    assert!(preview.present().objection(b"dc1", &redacted).is_some());
    let (difference, _) = preview.finish(&Revision::default(), None).unwrap();
    assert!(difference.is_empty() && difference.same[&ItemKind::Key] == 4, "{difference:?}");
}

#[test]
fn a_truncated_archive_is_an_error() {
    let whole = archive_with(&["a"]);
    let cut = &whole[..whole.len() - 1];
    Preview::read(cut, &whole[..], None, Loading::Needed).unwrap_err();
    Preview::read(&whole[..], cut, None, Loading::Needed).unwrap_err();
}
