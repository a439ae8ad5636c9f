use model::KvKeys;
use model::subscription::ListVersion;
use proptest::prelude::*;

use super::*;

fn query() -> ListQuery {
    KvKeys { prefix: Text::default(), separator: Text::default() }.into()
}

fn keys(numbers: impl IntoIterator<Item = u32>) -> Rows {
    Rows::Keys(numbers.into_iter().map(|number| Text::from(format!("{number:08}"))).collect())
}

fn request(digest: Option<ListDigest>) -> ListChanges {
    let known = digest.map(|digest| ListVersion { digest, ..ListVersion::default() });
    ListChanges { query: query(), known }
}

fn published(rows: Rows) -> Published {
    let mut list = Published::new(&query());
    list.replace(rows, usize::MAX).unwrap();
    list
}

proptest! {
    #[test]
    fn a_subscriber_of_any_earlier_version_gets_the_newest(
        versions in prop::collection::vec(prop::collection::btree_set(0..20_u32, 0..12), 1..8),
        is_reversed: bool,
    ) {
        let (mut list, mut earlier) = (Published::new(&query()), vec![(None, query().no_rows())]);
        for numbers in versions {
            let rows = if is_reversed { keys(numbers.into_iter().rev()) } else { keys(numbers) };
            list.replace(rows.clone(), usize::MAX).unwrap();
            let fresh = published(rows.clone());
            prop_assert_eq!((list.digest(), list.bytes()), (fresh.digest(), fresh.bytes()));
            earlier.push((Some(list.digest()), rows.clone()));
            for (digest, held) in &earlier {
                let (splices, starts_over) = list.changes(&request(*digest), usize::MAX).unwrap();
                let mut held = if starts_over { query().no_rows() } else { held.clone() };
                apply(&mut held, &splices).unwrap();
                prop_assert_eq!(format!("{held:?}"), format!("{rows:?}"));
            }
        }
    }
}

#[test]
fn a_change_costs_its_rows_and_a_slow_subscriber_starts_over() {
    let mut list = published(keys(0..100_000));
    let (whole, _) = list.changes(&request(None), 0).unwrap();
    assert!(whole.len() > 2 && whole.iter().all(|it| it.inserted.len() < SPLICE_BYTES + 100));

    let first = request(Some(list.digest()));
    list.replace(keys((1..100_000).chain([200_000])), 100).unwrap();
    let (splices, starts_over) = list.changes(&first, 0).unwrap();
    assert_eq!((splices.len(), weigh(&splices) < 200, starts_over), (2, true, false));

    let mut list = published(keys(0..1_000));
    let first = request(Some(list.digest()));
    for start in 1..300 {
        list.replace(keys(start..1_000), 100).unwrap();
        assert!(list.memory() < 64 << 10);
    }
    assert_eq!(list.changes(&first, 100), Err(TooLarge));
    assert!(list.changes(&first, usize::MAX).unwrap().1);
}

#[test]
fn too_much_work_changes_nothing_and_wrong_splices_are_errors() {
    let mut list = published(keys(0..3));
    let digest = list.digest();
    assert_eq!(list.replace(keys(0..100), 100), Err(TooLarge));
    assert_eq!((list.digest(), list.rows().count()), (digest, 3));

    let splice = |at, removed, inserted: &[u8]| [Splice { at, removed, inserted: inserted.into() }];
    for wrong in [splice(4, 0, b"\x90"), splice(1, usize::MAX, b"\x90"), splice(0, 0, b"\x91")] {
        assert!(apply(&mut keys(0..3), &wrong).is_err(), "{wrong:?}");
    }
}
