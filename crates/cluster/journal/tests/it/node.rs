//! A store with its journal, fed as the state machine feeds them.

use std::sync::Arc;
use std::time::Duration;

use consensus::Disk;
use consensus::sim::{Crash, Storage, Trace};
use journal::{Coverage, Item, Journal, Limits, Order, Place, Reader, WriterTask};
use model::history::{
    ChangeFilter, Configure, HistoryOp, Kind, Purge, Record, RecordId, RowChange, Stamp,
};
use model::{Command, Index, KvOp, KvVerb, LogEntry, Uuid};
use state::Store;

/// Limits with segments of 128 KiB.
pub(crate) const SMALL: Limits = Limits { max_age: Duration::from_secs(3600), max_bytes: 1 << 20 };

/// A change with its record and its position.
pub(crate) type Row = (RecordId, u32, RowChange);

pub(crate) struct Node {
    pub(crate) storage: Storage,
    pub(crate) journal: Journal,
    writer: WriterTask,
    store: Store,
    limits: Limits,
    pub(crate) log: Vec<LogEntry>,
    /// The number of entries in the checkpoint, and its bytes.
    checkpoint: Option<(usize, Vec<u8>)>,
    /// The changes of all entries that it has applied.
    pub(crate) expected: Vec<Row>,
    /// The time of the last entry, by both clocks.
    pub(crate) now_ms: u64,
    /// The token that writes the next entries.
    pub(crate) accessor: Option<Uuid>,
}

impl Node {
    /// Starts a server with an empty log.
    pub(crate) async fn empty(seed: u64, limits: Limits) -> Self {
        let (storage, store) = (Storage::new("history", seed, Trace::begin()), Store::new());
        let (journal, writer) =
            Journal::start(Arc::new(storage.attach()), store.reader(), limits).await;
        let (log, checkpoint, expected) = Default::default();
        let (now_ms, accessor) = (1000, None);
        Self {
            storage,
            journal,
            writer,
            store,
            limits,
            log,
            checkpoint,
            expected,
            now_ms,
            accessor,
        }
    }

    /// Starts a server whose first entry enables history.
    pub(crate) async fn start(seed: u64, limits: Limits) -> Self {
        let mut node = Self::empty(seed, limits).await;
        node.enable(true);
        node
    }

    pub(crate) fn apply(&mut self, command: Command) -> Index {
        self.now_ms += 10;
        let stamp =
            Stamp { accessor: self.accessor, address: "10.0.0.1".into(), time_ms: self.now_ms };
        self.apply_entry(LogEntry { at_ms: self.now_ms, command, stamp: Some(stamp) })
    }

    pub(crate) fn apply_entry(&mut self, entry: LogEntry) -> Index {
        self.log.push(entry.clone());
        let applied = self.store.apply(self.log.len() as u64, 1, entry);
        if let Some(record) = applied.record {
            self.expected.extend(rows(&record.to_record()));
            self.journal.append(record);
        }
        drop(self.store.publish());
        self.journal.published();
        applied.index
    }

    pub(crate) fn enable(&mut self, enabled: bool) {
        let timeline = Uuid::from_u128(self.now_ms.into());
        let configure = Configure { enabled: Some(enabled), timeline, ..Configure::default() };
        self.expected.clear();
        self.apply(Command::History(Box::new(HistoryOp::Configure(configure))));
    }

    pub(crate) fn put(&mut self, key: &str, value: impl AsRef<[u8]>) -> Index {
        self.apply(Command::Kv(KvOp {
            value: value.as_ref().to_vec().into(),
            ..op(KvVerb::Set, key)
        }))
    }

    /// Overwrites ten keys with values of 1 kB.
    pub(crate) fn put_many(&mut self, count: usize) {
        for number in 0..count {
            self.put(&format!("many/{}", number % 10), format!("{number:1000}"));
        }
    }

    pub(crate) fn delete_tree(&mut self, prefix: &str) -> Index {
        self.apply(Command::Kv(op(KvVerb::DeleteTree, prefix)))
    }

    pub(crate) fn purge(&mut self, key: &str) -> Index {
        let purge = Purge { index: 0, kind: Kind::Kv, name: key.into(), is_prefix: false };
        self.apply(Command::History(Box::new(HistoryOp::Purge(purge))))
    }

    pub(crate) async fn checkpoint(&mut self) {
        let mut bytes = Vec::new();
        state::checkpoint::write(&self.store.freeze(), &mut bytes).unwrap();
        self.journal.sync().await;
        self.checkpoint = Some((self.log.len(), bytes));
    }

    fn install(&mut self) {
        let Some((_, bytes)) = &self.checkpoint else { return };
        self.store.install(&mut &bytes[..]).unwrap();
        self.journal.installed();
    }

    /// Installs a new checkpoint of the leader.
    pub(crate) async fn install_from(&mut self, leader: &mut Self) {
        leader.checkpoint().await;
        (self.log, self.checkpoint) = (leader.log.clone(), leader.checkpoint.clone());
        (self.expected, self.now_ms) = (leader.expected.clone(), leader.now_ms);
        self.install();
    }

    /// Loses power, starts from the checkpoint, and replays the log.
    pub(crate) async fn crash(&mut self) {
        self.storage.crash(true);
        self.storage.crash_after(u64::MAX, Crash::Killed);
        self.writer.stop().await;
        self.store = Store::new();
        let disk = Arc::new(self.storage.attach());
        (self.journal, self.writer) = Journal::start(disk, self.store.reader(), self.limits).await;
        self.install();
        let kept = self.checkpoint.as_ref().map_or(0, |(entries, _)| *entries);
        self.expected.retain(|(id, ..)| id.index <= kept as u64);
        for entry in self.log.split_off(kept) {
            self.apply_entry(entry);
        }
    }

    pub(crate) fn reader(&self) -> Reader {
        self.journal.reader(&self.store.reader().view()).unwrap()
    }

    pub(crate) fn coverage(&self) -> Coverage {
        self.reader().coverage()
    }

    /// Returns all retained changes. Panics at a gap.
    pub(crate) fn changes(&self) -> Vec<Row> {
        let (reader, all) = (self.reader(), ChangeFilter::default());
        let after = Place::after(reader.coverage().expired);
        collect(reader.scan(after, Place::END, Order::Ascending, &all), Order::Ascending)
    }

    #[track_caller]
    pub(crate) fn assert_complete(&self) {
        let changes = self.changes();
        assert_eq!(changes.len(), self.expected.len());
        assert!(changes == self.expected);
    }

    /// Returns the names and the contents of its files.
    pub(crate) fn files(&self) -> Vec<(String, Vec<u8>)> {
        let names = self.storage.fork().attach().list().unwrap().into_iter();
        names.map(|name| (name.clone(), self.storage.read(&name).unwrap())).collect()
    }

    pub(crate) fn has_on_disk(&self, text: &str) -> bool {
        self.files().iter().any(|(_, bytes)| memchr::memmem::find(bytes, text.as_bytes()).is_some())
    }
}

fn op(verb: KvVerb, key: &str) -> KvOp {
    KvOp { verb, key: key.into(), value: Default::default(), flags: 0 }
}

pub(crate) fn rows(part: &Record) -> Vec<Row> {
    (part.offset..).zip(&part.changes).map(|(at, change)| (part.id(), at, change.clone())).collect()
}

/// Returns the changes of a scan in its order. Panics at a hole.
pub(crate) fn collect(scan: impl Iterator<Item = Item>, order: Order) -> Vec<Row> {
    let rows = scan.flat_map(|item| match item {
        Item::Part(part) if order == Order::Ascending => rows(&part),
        Item::Part(part) => rows(&part).into_iter().rev().collect(),
        Item::Passed(_) => Vec::new(),
        Item::Hole(hole) => panic!("{hole:?}"),
    });
    rows.collect()
}

/// Lets the writers finish. It takes no real time, since all tests have `start_paused`.
pub(crate) async fn settle() {
    tokio::time::sleep(Duration::from_secs(3)).await;
}
