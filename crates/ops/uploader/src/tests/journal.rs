//! The history of the simulated cluster: keys of its own, their records, and the routes that read them.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::history::{
    Cursor, Image, Kind, Origin, Record, RecordId, RowChange, Slot, Stamp, Timeline, TimelineEnd,
};
use model::{Index, KvEntry, KvParts};
use serde_json::{Value, json};
use tokio::time::Instant;
use uuid::Uuid;

use snapshots::fixtures::archive_following;

/// The number of parts in a response, each of which has one change.
const PAGE: usize = 5;

/// The response to an export: the status, the cursor, whether there is more, and the body.
pub(super) type Exported = (u16, Cursor, bool, Vec<u8>);

#[derive(Debug, Clone)]
pub(super) struct Journal {
    pub(super) origin: Origin,
    timeline: Arc<Timeline>,
    records: Vec<Record>,
    keys: BTreeMap<String, KvEntry>,
    /// The number of records and timelines that were ever made, which makes their times and ids unique.
    made: u64,
    began: Instant,
    /// The records up to this index have expired.
    pub(super) expired: Index,
    /// The ends of the earlier timelines, once the upgrade is finished.
    pub(super) follows: Option<Vec<TimelineEnd>>,
    /// Whether the id of a recovery's timeline shows that, which it doesn't in release 0.7.0.
    pub(super) marks_recoveries: bool,
    archives: BTreeMap<String, Value>,
}

impl Journal {
    pub(super) fn new(id: u128) -> Self {
        let (id, origin) = (Uuid::from_u128(id << 64), Origin::Bootstrap);
        let mut journal = Self {
            origin,
            timeline: Arc::new(Timeline { id, origin, first_index: 0, exclude_prefixes: vec![] }),
            records: Vec::new(),
            keys: BTreeMap::new(),
            made: 0,
            began: Instant::now(),
            expired: 0,
            follows: None,
            marks_recoveries: true,
            archives: BTreeMap::new(),
        };
        journal.start_timeline(origin);
        journal
    }

    /// Returns the journal of a cluster whose upgrade is finished.
    pub(super) fn finished(id: u128) -> Self {
        Self { follows: Some(Vec::new()), ..Self::new(id) }
    }

    pub(super) fn end(&self) -> Cursor {
        Cursor::after(self.timeline.id, self.records.last().map(Record::id).unwrap_or_default())
    }

    /// Every other log entry has no record.
    fn next_index(&self) -> Index {
        self.end().record.index + 2
    }

    fn append(&mut self, changes: Vec<RowChange>) -> Index {
        self.made += 1;
        let index = self.next_index();
        let elapsed_ms = u64::try_from(self.began.elapsed().as_millis()).unwrap();
        let time_ms = super::BEGIN / 1_000_000 + elapsed_ms + self.made;
        self.records.push(Record {
            index,
            timeline: self.timeline.id,
            previous: self.end().record,
            at_ms: 0,
            stamp: Stamp { time_ms, ..Stamp::default() },
            operation: "test".into(),
            offset: 0,
            total: u32::try_from(changes.len()).unwrap(),
            changes,
        });
        index
    }

    pub(super) fn start_timeline(&mut self, origin: Origin) {
        let index = if origin == Origin::Diverged { 0 } else { self.end().record.index };
        self.start_timeline_after(origin, index);
    }

    /// Starts a timeline that follows the current one up to an index.
    pub(super) fn start_timeline_after(&mut self, origin: Origin, index: Index) {
        if let Some(follows) = &mut self.follows {
            follows.push(TimelineEnd { timeline: self.timeline.id, index });
            follows.drain(..follows.len().saturating_sub(TimelineEnd::KEPT));
        }
        let mut id = Uuid::from_u128(self.timeline.id.as_u128() + 1);
        if origin == Origin::Diverged && index > 0 && self.marks_recoveries {
            id = TimelineEnd { timeline: self.timeline.id, index }.recovery_id(id);
        }
        let first_index = self.next_index();
        self.timeline = Arc::new(Timeline { id, origin, first_index, exclude_prefixes: vec![] });
        self.origin = origin;
        let after = Slot::Present(Image::Timeline(Arc::clone(&self.timeline)));
        let (kind, before) = (Kind::History, Slot::Absent);
        self.append(vec![RowChange { kind, name: "timeline".into(), before, after }]);
    }

    /// Writes keys in one record, and returns its index.
    pub(super) fn write(&mut self, keys: &[&str]) -> Index {
        self.write_value(keys, &self.next_index().to_be_bytes())
    }

    pub(super) fn write_value(&mut self, keys: &[&str], value: &[u8]) -> Index {
        let modify_index = self.next_index();
        let change = |key: &&str| {
            let parts = KvParts { key: key.as_bytes(), value, ..KvParts::default() };
            let entry = KvEntry::new(&KvParts { create_index: 1, modify_index, ..parts });
            let before = self.keys.insert((*key).to_owned(), entry.clone()).map(Image::Kv).into();
            let after = Slot::Present(Image::Kv(entry));
            RowChange { kind: Kind::Kv, name: (*key).into(), before, after }
        };
        let changes = keys.iter().map(change).collect();
        self.append(changes)
    }

    /// Makes a record of a session, without images.
    pub(super) fn write_session(&mut self) -> Index {
        let (before, after) = (Slot::Absent, Slot::Absent);
        self.append(vec![RowChange { kind: Kind::Session, name: "s".into(), before, after }])
    }

    /// Forgets the last record. Its keys stay, like changes that a bug has not recorded.
    pub(super) fn lose_record(&mut self) {
        self.records.pop();
        self.archives.clear();
    }

    pub(super) fn purge_last_record(&mut self) {
        self.records.last_mut().unwrap().changes[0].before = Slot::Purged;
    }

    /// Removes a version from the records that write and replace it, as a purge does.
    pub(super) fn purge_version(&mut self, written: Index, replaced: Index) {
        for record in &mut self.records {
            if record.index == written {
                record.changes[0].after = Slot::Purged;
            } else if record.index == replaced {
                record.changes[0].before = Slot::Purged;
            }
        }
    }

    pub(super) fn archive(&self) -> Vec<u8> {
        let mut records = Vec::new();
        for entry in self.keys.values() {
            state::archive::Record::Kv(entry.parts()).encode(&mut records);
        }
        let ends = self
            .follows
            .as_ref()
            .map(|all| Vec::from_iter(all.iter().map(ToString::to_string)).join(" "));
        archive_following(self.end().record.index + 1, ends, &records)
    }

    /// Returns the index that was reported for a destination.
    pub(super) fn reported(&self, destination: &str) -> Option<Index> {
        self.archives.get(destination)?["Index"].as_u64()
    }

    pub(super) fn report(&mut self, stored: &str) {
        let fields: Vec<&str> = stored.splitn(6, ',').collect();
        let number = |at: usize| fields[at].parse::<u64>().unwrap();
        let archive = json!({
            "Destination": fields[5], "Timeline": fields[0], "LagSeconds": 0,
            "FirstIndex": number(1), "FirstTime": time(number(2)), "Index": number(3), "Time": time(number(4)),
        });
        self.archives.insert(fields[5].to_owned(), archive);
    }

    pub(super) fn status(journal: Option<&Self>) -> String {
        let end = journal.map(|it| it.end().record).unwrap_or_default();
        let status = json!({
            "Enabled": journal.is_some(),
            "Timeline": journal.map(|it| it.timeline.id.to_string()).unwrap_or_default(),
            "Origin": journal.map_or("", |it| it.origin.name()),
            "TimelineIndex": journal.map_or(0, |it| it.timeline.first_index),
            "ExcludePrefixes": [], "FirstIndex": journal.map_or(0, |it| it.expired), "FirstTime": "", "Bytes": 0, "Gaps": [],
            "LastIndex": end.index, "LastTime": time(end.time_ms),
            "Archives": Vec::from_iter(journal.iter().flat_map(|it| it.archives.values())),
        });
        status.to_string()
    }

    pub(super) fn export(&self, after: &str, upto: Index) -> Exported {
        let at_index = || {
            let record = RecordId { index: after.parse().unwrap(), time_ms: 0 };
            let before = self.records.iter().rfind(|it| it.index <= record.index);
            Cursor::after(before.map_or(self.timeline.id, |it| it.timeline), record)
        };
        let mut cursor = after.parse().unwrap_or_else(|_| at_index());
        let from = cursor;
        let refuse = |reason: &str| {
            let (from, end) = (from.record.index + 1, self.end());
            let body = json!({"Reason": reason, "From": from, "To": self.expired, "Cursor": end.to_string()});
            (410, end, false, body.to_string().into_bytes())
        };
        let is_anchor = |it: &Record| (it.timeline, it.id()) == (from.timeline, from.record);
        let is_current = from.timeline == self.timeline.id;
        if from.record.index < self.expired {
            return refuse(if is_current { "expired" } else { "timeline" });
        }
        if from.record.time_ms > 0 && !self.records.iter().any(is_anchor) {
            return refuse(if is_current { "diverged" } else { "timeline" });
        }
        let records =
            self.records.iter().filter(|it| it.timeline == from.timeline && it.index <= upto);
        let parts = records.flat_map(|record| {
            (0..).zip(&record.changes).map(|(offset, it)| record.part(offset, vec![it.clone()]))
        });
        let mut parts =
            parts.filter(|it| (it.index, it.offset) >= (from.record.index, from.position));
        let mut body = Vec::new();
        for part in parts.by_ref().take(PAGE) {
            state::history::encode(&part, &mut body);
            cursor = Cursor::after_part(&part);
        }
        if body.is_empty() && from.timeline != self.timeline.id && upto > from.record.index {
            return refuse("timeline");
        }
        (200, cursor, parts.next().is_some(), body)
    }
}

fn time(ms: u64) -> String {
    jiff::Timestamp::from_millisecond(ms.try_into().unwrap()).unwrap().to_string()
}
