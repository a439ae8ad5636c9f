//! A random history of keys, with the state after each record, and a store for it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;

use backup::history::{self, At, BuildError, Built, ChangeName, Event, Source, Timelines};
use backup::stores::Store;
use backup::{HistoryPlace, Name};
use model::history::{Origin, Record, RecordId};
use model::{Index, KvEntry};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use snapshots::seal::Identities;
use uuid::Uuid;

use super::files;

type Keys = BTreeMap<String, KvEntry>;

/// Record `n` has the index `10 * (n + 1)`, and by default that many seconds as its time.
pub(super) struct History {
    pub(super) origin: Origin,
    pub(super) records: Vec<Record>,
    states: Vec<Keys>,
}

impl History {
    pub(super) fn new(timeline: u128, seed: u64, count: u64) -> Self {
        Self::with_times(timeline, seed, (1..=count).map(|n| n * 10_000))
    }

    pub(super) fn with_times(
        timeline: u128,
        seed: u64,
        times: impl IntoIterator<Item = u64>,
    ) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let (mut records, mut states, mut keys) = (Vec::<Record>::new(), Vec::new(), Keys::new());
        for (index, time_ms) in (10..).step_by(10).zip(times) {
            let first = rng.random_range(0..6);
            let changes = (first..first + rng.random_range(1..4)).map(|number| {
                let (key, value) = (format!("key/{number}"), rng.random::<[u8; 16]>());
                let before = keys.remove(&key);
                let is_put = before.is_none() || rng.random_bool(0.7);
                let after = is_put.then(|| files::entry(&key, &value, index));
                keys.extend(after.clone().map(|after| (key.clone(), after)));
                files::change(&key, before, after)
            });
            let previous = records.last().map(Record::id).unwrap_or_default();
            let (timeline, id) = (Uuid::from_u128(timeline << 96), RecordId { index, time_ms });
            records.push(files::record(timeline, previous, id, changes.collect()));
            states.push(keys.clone());
        }
        Self { origin: Origin::Enable, records, states }
    }

    /// Checks that a state, and the snapshot of it, is the one at its index.
    pub(super) fn assert_has(&self, built: &Built) {
        let at = usize::try_from(built.point.index / 10 - 1).unwrap();
        assert_eq!(built.point.time_ms, self.records[at].stamp.time_ms);
        let (mut snapshot, mut state) = (Vec::new(), Vec::new());
        built.write(&mut snapshot).unwrap();
        let contents = wire::archive::unpack(&snapshot[..], &mut state).unwrap();
        assert_eq!(contents.meta.index, built.point.index);
        let loaded = state::archive::load(&state[..], state::archive::UnknownRecords::Skip, None);
        let view = loaded.unwrap().into_view();
        for key in (0..10).map(|number| format!("key/{number}")) {
            let expected = self.states[at].get(&key).cloned().map(model::history::Image::Kv);
            assert_eq!(view.row(model::history::Kind::Kv, key.as_bytes()), expected, "{key}");
        }
    }
}

/// A local store.
pub(super) struct Backup {
    folder: tempfile::TempDir,
    /// The key of its change objects.
    pub(super) identities: Option<Identities>,
    pub(super) has_marks: bool,
}

impl Backup {
    pub(super) fn new() -> Self {
        Self { folder: tempfile::tempdir().unwrap(), identities: None, has_marks: true }
    }

    pub(super) fn path(&self, name: impl ToString) -> PathBuf {
        self.folder.path().join(name.to_string())
    }

    /// Stores a snapshot that was taken two indexes and two seconds after a record.
    pub(super) fn base(&self, history: &History, at: usize) -> Name {
        let (record, timeline) = (history.records[at].id(), history.records[at].timeline);
        let taken = RecordId { index: record.index + 2, time_ms: record.time_ms + 2000 };
        let place = HistoryPlace { timeline, origin: history.origin, record };
        files::write_base(self.folder.path(), place, taken, history.states[at].values()).unwrap()
    }

    pub(super) fn edit_note(&self, name: Name, edit: impl FnOnce(&mut backup::Note)) {
        let path = self.path(format!("{name}.json"));
        let mut note = backup::Note::decode(&std::fs::read(&path).unwrap()).unwrap();
        edit(&mut note);
        std::fs::write(path, note.encode()).unwrap();
    }

    /// Stores these records, each change as a part of its own.
    pub(super) fn object(&self, history: &History, records: Range<usize>) -> ChangeName {
        let recipients = self.identities.as_ref().map(Identities::recipients).unwrap_or_default();
        files::write_object(
            self.folder.path(),
            &history.records[records],
            1,
            &recipients,
            self.has_marks,
        )
        .unwrap()
    }

    pub(super) fn store(&self) -> Store {
        Store::local(self.folder.path())
    }

    pub(super) async fn timelines(&self) -> Timelines {
        Timelines::read(&self.store()).await.unwrap()
    }

    /// Runs `work` on the store as it was listed, and returns the warnings too.
    pub(super) async fn read<T>(
        &self,
        timelines: &Timelines,
        timeline: Option<&str>,
        work: impl AsyncFnOnce(Source<'_>, &mut dyn FnMut(Event)) -> T,
    ) -> (T, Vec<String>) {
        let (store, identities, mut warnings) =
            (self.store(), self.identities.as_ref(), Vec::new());
        let mut report = |event| {
            if let Event::Warning(text) = event {
                warnings.push(text);
            }
        };
        (
            work(Source { store: &store, timelines, timeline, identities }, &mut report).await,
            warnings,
        )
    }

    pub(super) async fn build_in(
        &self,
        timeline: Option<&str>,
        at: At,
    ) -> (Result<Built, BuildError>, Vec<String>) {
        let timelines = self.timelines().await;
        self.read(&timelines, timeline, async |source, report| {
            history::build(source, at, report).await
        })
        .await
    }

    /// Returns the index that is built, after checking its state, or else the error's message.
    pub(super) async fn build(&self, history: &History, at: At) -> Result<Index, String> {
        let built = self.build_in(None, at).await.0.map_err(|error| error.to_string())?;
        history.assert_has(&built);
        Ok(built.point.index)
    }
}
