//! Opening every object of a store.

use backup::history::{Flaw, verify_all};

use super::*;

#[tokio::test]
async fn the_lost_points_are_those_that_no_build_reaches() {
    let history = History::new(1, 1, 12);
    for (case, expected) in [
        ("intact", &[][..]),
        ("expired changes", &[]),
        ("first base", &[(10, 59)]),
        ("second base", &[]),
        ("early object", &[(31, 59)]),
        ("last object", &[(91, 120)]),
        ("missing object", &[(31, 59)]),
        ("missing link", &[(63, 120)]),
        ("wrong key", &[(13, 59), (63, 120)]),
    ] {
        let mut backup = Backup::new();
        backup.identities = Some(Identities::generate());
        let bases = [0, 5].map(|at| backup.base(&history, at).to_string());
        let objects = [1..3, 3..6, 6..9, 9..12].map(|it| backup.object(&history, it).to_string());
        let (flipped, removed) = match case {
            "expired changes" => (None, &objects[..1]),
            "first base" => (Some(&bases[0]), &[][..]),
            "second base" => (Some(&bases[1]), &[][..]),
            "early object" => (Some(&objects[1]), &[][..]),
            "last object" => (Some(&objects[3]), &[][..]),
            "missing object" => (None, &objects[1..2]),
            "missing link" => (None, &objects[..3]),
            _ => (None, &[][..]),
        };
        flipped.iter().for_each(|name| flip(backup.path(name), 0.5));
        removed.iter().for_each(|name| fs::remove_file(backup.path(name)).unwrap());
        let keys = if case == "wrong key" {
            Some(Identities::generate())
        } else {
            backup.identities.clone()
        };
        let check = verify_all(&backup.store(), keys.as_ref(), drop).await.unwrap();
        assert_eq!(
            Vec::from_iter(check.lost.iter().map(|it| (it.from, it.to))),
            expected,
            "{case}"
        );
        assert!(check.flaws.iter().all(|it| matches!(it.1, Flaw::Unusable(_))), "{check:?}");
        let named = Vec::from_iter(check.flaws.iter().map(|it| it.0.to_string()));
        assert_eq!(
            named,
            if case == "wrong key" { objects.to_vec() } else { Vec::from_iter(flipped.cloned()) },
            "{case}"
        );
        for lost in check.lost.iter().filter(|_| case != "wrong key") {
            backup.build(&history, At::Index(lost.to / 10 * 10)).await.unwrap_err();
        }
    }
}

#[tokio::test]
async fn a_wrong_checksum_in_a_note_does_not_condemn_its_snapshot() {
    let history = History::new(1, 1, 3);
    for (has_digest, has_hash) in [(true, false), (false, true), (false, false)] {
        let backup = Backup::new();
        let name = backup.base(&history, 0);
        backup.object(&history, 1..3);
        let content = backup.store().get(name).await.unwrap();
        let hash = backup::Checksum::of("", content).await.unwrap().sha256;
        backup.edit_note(name, |note| {
            note.sha256 = Some(if has_hash { hash } else { "0".repeat(64) });
            if !has_digest {
                note.summary.as_mut().unwrap().digest = "0".repeat(32);
            }
        });
        // With neither, it may be the snapshot of another cluster.
        assert_eq!(backup.build(&history, At::Latest).await.is_ok(), has_digest || has_hash);
        assert!(verify_all(&backup.store(), None, drop).await.unwrap().is_sound());
    }
}
