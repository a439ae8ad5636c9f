//! A bucket as of an earlier time, and the time that is advised after an attack.

use std::sync::Arc;

use backup::Name;
use backup::history::{
    self, At, ChangeName, NoWayBack, Source, Timelines, WayBack, find_way_back, may_lack_snapshot,
};
use jiff::Timestamp;
use model::Index;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use snapshots::seal::Identities;

use super::assert_refused;
use super::versioned_bucket::{Contents, VersionedBucket, environment};
use super::world::{Backup, History};
use crate::server::timeouts;

/// An uploader's work. The record with index N is written in second N, and uploaded at once.
///
/// Snapshots have the indexes 12 and 42. The second one makes the uploader merge the objects between them. The last index is 60.
struct Scene {
    history: History,
    files: Backup,
    bucket: VersionedBucket,
    merged: ChangeName,
    newest_snapshot: Name,
    last_object: ChangeName,
}

fn second(number: i64) -> Timestamp {
    Timestamp::from_second(number).unwrap()
}

impl Scene {
    async fn new() -> Self {
        let history = History::new(1, 7, 6);
        let mut files = Backup::new();
        files.identities = Some(Identities::generate());
        let bucket = VersionedBucket::start().await;
        let mut contents = bucket.contents.lock();
        let mut upload = |key: String, second| {
            contents.put(&key, second, Some(std::fs::read(files.path(&key)).unwrap()));
        };
        let [_, newest_snapshot] = [(0, 12), (3, 42)].map(|(record, second)| {
            let name = files.base(&history, record);
            upload(name.to_string(), second);
            upload(format!("{name}.json"), second);
            name
        });
        let objects = [(1..2, 20), (2..3, 30), (3..4, 40), (1..4, 43), (4..5, 50), (5..6, 60)];
        let objects = objects.map(|(records, second)| {
            let name = files.object(&history, records);
            upload(name.to_string(), second);
            name
        });
        for part in &objects[..3] {
            contents.put(&part.to_string(), 44, None);
        }
        drop(contents);
        Self {
            history,
            files,
            bucket,
            merged: objects[3],
            newest_snapshot,
            last_object: objects[5],
        }
    }

    fn change(&self, change: impl FnOnce(&mut Contents)) {
        change(&mut self.bucket.contents.lock());
    }

    /// Returns the index that is built as of a time, after checking its state, or else the error's message.
    async fn build(&self, as_of: Timestamp, at: At) -> Result<Index, String> {
        let store = self.bucket.open(Some(as_of));
        let timelines = Timelines::read_recent(&store).await.map_err(|error| error.to_string())?;
        let identities = self.files.identities.as_ref();
        let source = Source { store: &store, timelines: &timelines, timeline: None, identities };
        let built = history::build(source, at, drop).await.map_err(|error| error.to_string())?;
        self.history.assert_has(&built);
        Ok(built.point.index)
    }

    async fn latest(&self, as_of: i64) -> Result<Index, String> {
        self.build(second(as_of), At::Latest).await
    }

    async fn advice(&self, identities: Option<&Identities>) -> Result<WayBack, NoWayBack> {
        let versions = self.bucket.settings(None).open_versioned(&environment, timeouts());
        find_way_back(&self.bucket.open(None), Arc::new(versions.unwrap()), identities).await
    }
}

#[tokio::test]
async fn each_time_opens_what_was_uploaded_by_then() {
    let scene = Scene::new().await;
    for (as_of, index) in [(12, 12), (20, 20), (35, 30), (42, 42), (44, 42), (59, 50), (999, 60)] {
        assert_eq!(scene.latest(as_of).await, Ok(index), "{as_of}");
    }
    // A record from before that time was still on its way, and its upload was later merged.
    scene.change(|contents| {
        let part = contents.keys.keys().find(|key| key.contains("20-00000000000000000030_"));
        let key = part.unwrap().clone();
        let content = contents.keys.remove(&key).unwrap().pop().unwrap().content;
        contents.put(&key, 32, content);
    });
    assert_eq!(scene.latest(31).await, Ok(20));
}

#[tokio::test]
async fn other_objects_neither_shorten_nor_slow_a_listing() {
    let scene = Scene::new().await;
    scene.latest(70).await.unwrap();
    let requests = scene.bucket.server.seen().len();
    scene.change(|contents| {
        (0..500).for_each(|at| {
            contents.put("heartbeats/00000000000000ab-0000002a-servers.json", at, Some(vec![1]))
        })
    });
    scene.latest(70).await.unwrap();
    assert_eq!(scene.bucket.server.seen().len(), 2 * requests);
    // Only the present heartbeat says whether the cluster runs.
    let beats = scene.bucket.open(Some(second(70))).list_heartbeats().await.unwrap();
    assert_eq!(beats[0].modified_at, std::time::UNIX_EPOCH + std::time::Duration::from_secs(499));

    let folder = format!("changes/{}/", scene.merged.timeline);
    for key in ["", "changes/", &folder] {
        scene.change(|contents| contents.put(key, 1, Some(Vec::new())));
    }
    let store = scene.bucket.open(Some(second(70)));
    for (limit, count) in [(1, 1), (2, 2), (3, 3), (4, 3)] {
        assert_eq!(store.list_changes_after(None, limit).await.unwrap().len(), count);
    }
}

#[tokio::test]
async fn expired_versions_never_give_an_older_state() {
    let scene = Scene::new().await;
    let expiries = [Contents::expire_versions, Contents::expire_versions_and_markers];
    for expire in expiries {
        scene.change(expire);
        assert_refused(scene.latest(35).await, &["have expired", "point is index 12"]);
        assert_eq!(scene.build(second(35), At::Index(12)).await, Ok(12));
        // The merged object proves that nothing was written by the first time. The others need no expired version.
        for (as_of, index) in [(15, 12), (42, 42), (55, 50), (70, 60)] {
            assert_eq!(scene.latest(as_of).await, Ok(index), "{as_of}");
        }
    }
    // Rotation removes the merged object, and then all changes.
    scene.change(|contents| drop(contents.keys.remove(&scene.merged.to_string())));
    assert_refused(scene.latest(35).await, &["have expired"]);
    scene.change(|contents| contents.keys.retain(|key, _| !key.starts_with("changes/")));
    assert_refused(scene.latest(35).await, &["have expired"]);
}

#[tokio::test]
async fn an_attack_whose_victims_have_expired_gives_no_older_state() {
    for replacement in [None, Some(b"x".to_vec())] {
        let scene = Scene::new().await;
        scene.change(|contents| {
            contents.put(&scene.last_object.to_string(), 100, replacement);
            contents.put(&scene.newest_snapshot.to_string(), 100, None);
        });
        assert_eq!(scene.latest(70).await, Ok(60));
        let first_snapshot = scene.bucket.open(None).list().await.unwrap()[0].name;
        let store = scene.bucket.open(Some(second(70)));
        assert!(!may_lack_snapshot(&store, first_snapshot).await.unwrap());

        scene.change(Contents::expire_versions);
        assert_refused(scene.latest(70).await, &["have expired", "point is index 50"]);
        let store = scene.bucket.open(Some(second(70)));
        assert!(may_lack_snapshot(&store, first_snapshot).await.unwrap());
    }
}

#[tokio::test]
async fn a_bucket_without_versions_is_refused() {
    const ENABLED: Option<&str> = Some("<Status>Enabled</Status>");
    const SUSPENDED: Option<&str> = Some("<Status>Suspended</Status>");
    let scene = Scene::new().await;
    scene.change(Contents::expire_versions_and_markers);
    for (versioning, has_null_ids, is_refused) in [
        (Some(""), true, true),
        (Some(""), false, true),
        (None, true, true),
        (SUSPENDED, true, true),
        (None, false, false),
        (SUSPENDED, false, false),
        (ENABLED, true, false),
    ] {
        scene.change(|contents| {
            contents.versioning = versioning;
            contents.has_null_ids = has_null_ids;
        });
        if is_refused {
            assert_refused(scene.latest(70).await, &["the bucket has no versioning"]);
        } else {
            assert_eq!(scene.latest(70).await, Ok(60));
            assert_refused(scene.latest(35).await, &["versioning was off"]);
        }
    }
}

/// The attack begins while the uploader still works, and takes each object at a random time after its upload.
#[tokio::test]
async fn the_advised_time_opens_the_last_write_in_any_order_of_damage() {
    for seed in 0..6 {
        let mut rng = StdRng::seed_from_u64(seed);
        let scene = Scene::new().await;
        scene.change(|contents| {
            for (key, versions) in contents.keys.clone() {
                let Some(content) = &versions[0].content else { continue };
                let second = rng.random_range(versions[0].second.max(45)..70);
                let replacements = [None, Some(b"x".to_vec()), Some(vec![0; content.len()])];
                contents.put(&key, second, replacements[rng.random_range(0..3)].clone());
            }
        });
        let advice = scene.advice(scene.files.identities.as_ref()).await.unwrap();
        assert_eq!((advice.as_of, advice.index), (second(60), 60), "{seed}");
        assert_eq!(scene.build(advice.as_of, At::Latest).await, Ok(60), "{seed}");
    }
}

#[tokio::test]
async fn snapshots_that_their_uploader_could_not_read_back_lead_to_the_last_write_too() {
    let scene = Scene::new().await;
    scene.change(|contents| {
        for (key, versions) in contents.keys.clone() {
            if key.ends_with(".json") {
                let mut note = backup::Note::decode(versions[0].content.as_ref().unwrap()).unwrap();
                note.failure = Some("access denied".to_owned());
                contents.keys.get_mut(&key).unwrap()[0].content = Some(note.encode());
            }
            contents.put(&key, 70, None);
        }
    });
    let advice = scene.advice(scene.files.identities.as_ref()).await.unwrap();
    assert_eq!((advice.as_of, advice.index), (second(60), 60));
}

#[tokio::test]
async fn advice_is_tried_and_passes_over_forged_objects() {
    let scene = Scene::new().await;
    let identities = scene.files.identities.as_ref();
    // An upload whose response was lost is repeated, and gets another ETag.
    let key = scene.last_object.to_string();
    let content = std::fs::read(scene.files.path(&key)).unwrap();
    scene.change(|contents| contents.put(&key, 61, Some(content)));
    std::assert_matches!(scene.advice(identities).await, Err(NoWayBack::Needless));

    scene.change(|contents| {
        contents.put(&key, 70, None);
        for number in 6..14 {
            let after = number * 10;
            let name = ChangeName {
                after,
                last: after + 10,
                times: Some((0, u64::MAX)),
                ..scene.last_object
            };
            contents.put(&name.to_string(), 70 + number.cast_signed(), Some(b"x".to_vec()));
        }
    });
    let advice = scene.advice(identities).await.unwrap();
    assert_eq!((advice.as_of, advice.index), (second(60), 60));
    assert!(advice.later_failure.unwrap().contains("a gap"));

    scene.change(|contents| {
        contents.keys.get_mut(&key).unwrap().iter_mut().for_each(|version| {
            version.content = version.content.take().map(|_| b"x".to_vec());
        })
    });
    assert_eq!(scene.advice(identities).await.map(|advice| advice.index).ok(), Some(50));
}
