//! Checkpoints: the exact state in an internal format, from which a server starts, and which it sends to a server that has fallen behind.
//!
//! A checkpoint contains every field of the state, including indexes and deadlines, so that a server that starts from it returns the same responses as one that applied the log.
//! Only data that is derived from the rows (keys by session, instances by service) is rebuilt.
//! The same state gives the same bytes.
//!
//! On disk: frames with checksums ([`wire::frame`]); inside of them, cut without regard to where a frame ends, a header and records of a type byte and a value in the [`Format`] that the header names.
//! The last record contains the number of records, since a file that is truncated between two frames looks complete.
//! Format 2 is written, and both are read. An unknown field is an error.

use std::io::{self, BufReader, Read, Write};

use model::{
    AclPolicy, AclRole, AclToken, AuthMethod, BindingRule, Check, Index, KvEntry, Node,
    NodeCoordinate, PreparedQuery, Service, Session, Text,
};
use protocol::Format;
use protocol::earlier::{Echoed, HiddenType};
use serde::{Deserialize, Serialize};
use wire::compact;
use wire::frame::{FrameReader, FrameWriter};
use wire::msgpack::{RecordError, RecordReader};

use crate::changes::ChangeKey;
use crate::state::State;
use crate::tables::Table;
use crate::tables::catalog::CatalogRows;
use crate::tables::kv::SortedKeys;
use crate::tables::lock_delay::Delay;
use crate::tables::removed_tokens::RemovedTokens;
use crate::view::View;

mod kept;

/// The name of the format, at the start of the header.
const NAME: &str = "consul checkpoint";

/// The size of a frame's payload, in bytes.
const FRAME_SIZE: usize = 256 << 10;

/// The types of records. The numbers are in files and must never change.
mod kind {
    pub(super) const POSITION: u8 = 0;
    pub(super) const NODE: u8 = 1;
    pub(super) const SERVICE: u8 = 2;
    pub(super) const CHECK: u8 = 3;
    pub(super) const KV: u8 = 4;
    pub(super) const TOMBSTONE: u8 = 5;
    pub(super) const SESSION: u8 = 6;
    pub(super) const ACL: u8 = 7;
    pub(super) const COORDINATE: u8 = 8;
    pub(super) const QUERY: u8 = 9;
    pub(super) const CHANGE: u8 = 10;
    pub(super) const LOCK_DELAY: u8 = 11;
    pub(super) const LOCK_DELAY_WAITING: u8 = 12;
    pub(super) const ACL_REPLICA: u8 = 13;
    pub(super) const ACL_RETAINED: u8 = 14;
    pub(super) const ACL_POLICY: u8 = 15;
    pub(super) const ACL_ROLE: u8 = 16;
    pub(super) const KV_REPLICA: u8 = 20;
    pub(super) const REPLICATED_KEY: u8 = 21;
    pub(super) const AUTOPILOT: u8 = 22;
    pub(super) const LANE_LIMITS: u8 = 23;
    pub(super) const HISTORY: u8 = 24;
    pub(super) const AUTH_METHOD: u8 = 25;
    pub(super) const BINDING_RULE: u8 = 26;
    pub(super) const TRUST: u8 = 27;
    pub(super) const BACKUP: u8 = 28;
    pub(super) const TAKEOVER: u8 = 29;
    pub(super) const FINISHED_UPGRADE: u8 = 30;
    pub(super) const ACL_BOOTSTRAPPED: u8 = 31;
    pub(super) const FOLLOWS: u8 = 32;
    pub(super) const BACKUP_ROWS: u8 = 33;
    pub(super) const REMOVED_TOKENS: u8 = 34;
    pub(super) const RESTORES: u8 = 35;
    pub(super) const KEPT: u8 = 36;
    pub(super) const KEPT_KEY: u8 = 37;
    pub(super) const KEPT_SHARED_KEYS: u8 = 38;
    pub(super) const KEPT_ROW: u8 = 39;
    pub(super) const KEPT_COORDINATE: u8 = 40;
    pub(super) const KEPT_COPY: u8 = 41;
    pub(super) const KEPT_PURGED: u8 = 42;
    pub(super) const END: u8 = 255;
}

/// The fields of the state other than its tables.
#[derive(Serialize, Deserialize)]
struct Position {
    log_index: u64,
    term: u64,
    clock_ms: u64,
    offset: Index,
    floor: Index,
    reaped: Index,
    /// In the order of [`Table::ALL`].
    tables: [Index; Table::ALL.len()],
}

/// The error of loading a checkpoint.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The source failed, or a frame is truncated or corrupt; the text contains its position.
    #[error("failed to read checkpoint: {0}")]
    Io(#[from] io::Error),
    /// The file is not a checkpoint.
    #[error("not a checkpoint")]
    NotACheckpoint,
    /// A newer release wrote the checkpoint.
    #[error("unsupported checkpoint version {0}: expected 1 or 2")]
    Version(u32),
    /// The frames are valid, but their content can't be split into records.
    #[error("corrupt checkpoint: {0}")]
    Structure(RecordError),
    /// A record can't be decoded as a row of its table.
    #[error("corrupt checkpoint: record {number} of type {kind}: {source}")]
    Row {
        /// The record's number, counted from 1.
        number: u64,
        /// The record's type.
        kind: u8,
        /// The cause.
        source: compact::DecodeError,
    },
    /// A record has an unknown type.
    #[error("corrupt checkpoint: record {number} has the unknown type {kind}")]
    UnknownKind {
        /// The record's number, counted from 1.
        number: u64,
        /// The record's type.
        kind: u8,
    },
    /// The end record is missing or wrong, or data follows it.
    #[error("truncated checkpoint: missing end record after {0} records")]
    Incomplete(u64),
}

impl From<RecordError> for LoadError {
    fn from(error: RecordError) -> Self {
        match error {
            RecordError::Io(error) => Self::Io(error),
            RecordError::Eof { .. }
            | RecordError::Unassigned { .. }
            | RecordError::TooLong { .. } => Self::Structure(error),
        }
    }
}

/// Writes a checkpoint. It buffers one frame in memory, independent of the size of the state.
///
/// # Errors
/// The errors of `out`.
pub fn write(view: &View, out: &mut dyn Write) -> io::Result<()> {
    write_state(view.state(), out)
}

fn write_state(state: &State, out: &mut dyn Write) -> io::Result<()> {
    let mut out = CheckpointWriter {
        frames: FrameWriter::new(out),
        buffer: Vec::with_capacity(FRAME_SIZE + FRAME_SIZE / 4),
        records: 0,
    };
    out.value(&(NAME, Format::Two.number()))?;
    out.record(
        kind::POSITION,
        &Position {
            log_index: state.log_index,
            term: state.term,
            clock_ms: state.clock_ms,
            offset: state.index_offset,
            floor: state.restore_index,
            reaped: state.reaped_index,
            tables: Table::ALL.map(|table| state.indexes.get(table)),
        },
    )?;
    for row in state.catalog.nodes() {
        out.record(kind::NODE, &**row)?;
    }
    for (node, row) in state.catalog.services() {
        out.record(kind::SERVICE, &(node, &**row))?;
    }
    for row in state.catalog.checks() {
        out.record(kind::CHECK, &**row)?;
    }
    for row in state.kv.iter() {
        out.record(kind::KV, row)?;
    }
    for row in state.tombstones.iter() {
        out.record(kind::TOMBSTONE, &row)?;
    }
    for row in state.sessions.iter() {
        out.record(kind::SESSION, &**row)?;
    }
    write_acls(state, &mut out)?;
    for row in state.coordinates.iter() {
        out.record(kind::COORDINATE, row)?;
    }
    for row in state.queries.iter() {
        out.record(kind::QUERY, &**row)?;
    }
    for (subject, index) in state.changes.iter() {
        out.record(kind::CHANGE, &(subject.as_text(), index))?;
    }
    for (key, delay) in state.lock_delays.iter() {
        match delay {
            Delay::Until(until_ms) => out.record(kind::LOCK_DELAY, &(key, until_ms))?,
            Delay::Pending { log_index: since, duration_ms: span_ms } => {
                out.record(kind::LOCK_DELAY_WAITING, &(key, since, span_ms))?;
            }
        }
    }
    write_kv_replicas(state, &mut out)?;
    if let Some(config) = &state.autopilot {
        out.record(kind::AUTOPILOT, config)?;
    }
    if state.lane_limits.iter().any(|limit| *limit != 0) {
        out.record(kind::LANE_LIMITS, &state.lane_limits)?;
    }
    if let Some(history) = &state.history {
        out.record(kind::HISTORY, history)?;
    }
    if let Some(settings) = &state.backup {
        out.record(kind::BACKUP, settings)?;
    }
    if let Some(entry) = &state.takeover {
        out.record(kind::TAKEOVER, entry)?;
    }
    if let Some(level) = &state.finished {
        out.record(kind::FINISHED_UPGRADE, level)?;
    }
    if let Some(rows) = &state.backup_rows {
        out.record(kind::BACKUP_ROWS, rows)?;
    }
    if !state.follows.is_empty() {
        out.record(kind::FOLLOWS, &state.follows)?;
    }
    kept::write(state, &mut out)?;
    out.end()
}

fn write_acls(state: &State, out: &mut CheckpointWriter<'_>) -> io::Result<()> {
    for row in state.acls.iter() {
        out.record(kind::ACL, &**row)?;
    }
    if state.acls.was_bootstrapped {
        out.record(kind::ACL_BOOTSTRAPPED, &true)?;
    }
    if !state.removed_tokens.is_empty() {
        out.record(kind::REMOVED_TOKENS, &Text::from(state.removed_tokens.encode()))?;
    }
    if state.acl_replica.modify_index > 0 {
        out.record(kind::ACL_REPLICA, &state.acl_replica)?;
    }
    for row in &state.acl_replica.retained {
        out.record(kind::ACL_RETAINED, &row)?;
    }
    let definitions = &state.acl_definitions;
    definitions.policies.stored().try_for_each(|row| out.record(kind::ACL_POLICY, row))?;
    definitions.roles.stored().try_for_each(|row| out.record(kind::ACL_ROLE, row))?;
    definitions.auth_methods.stored().try_for_each(|row| out.record(kind::AUTH_METHOD, row))?;
    definitions.binding_rules.stored().try_for_each(|row| out.record(kind::BINDING_RULE, row))?;
    state.trust.iter().try_for_each(|row| out.record(kind::TRUST, row))
}

fn write_kv_replicas(state: &State, out: &mut CheckpointWriter<'_>) -> io::Result<()> {
    for (prefix, replica) in &state.kv_replicas.by_prefix {
        out.record(kind::KV_REPLICA, &(prefix, replica.revision, &replica.cursor))?;
    }
    state.kv_replicas.keys().try_for_each(|key| out.record(kind::REPLICATED_KEY, &key))
}

struct CheckpointWriter<'a> {
    frames: FrameWriter<&'a mut dyn Write>,
    buffer: Vec<u8>,
    records: u64,
}

impl CheckpointWriter<'_> {
    fn record(&mut self, kind: u8, row: &impl Serialize) -> io::Result<()> {
        self.records += 1;
        self.buffer.push(kind);
        self.value(row)
    }

    fn value(&mut self, value: &impl Serialize) -> io::Result<()> {
        Format::Two.append(&mut self.buffer, value).map_err(io::Error::other)?;
        if self.buffer.len() >= FRAME_SIZE {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        // A row may be larger than a frame.
        for payload in self.buffer.chunks(FRAME_SIZE) {
            self.frames.write_frame(payload)?;
        }
        self.buffer.clear();
        Ok(())
    }

    fn end(mut self) -> io::Result<()> {
        let records = self.records;
        self.record(kind::END, &records)?;
        self.flush()?;
        self.frames.into_inner().flush()
    }
}

/// Reads a checkpoint into a new state.
///
/// # Errors
/// [`LoadError`] if any byte differs from what [`write`] wrote.
pub(crate) fn read(source: &mut dyn Read) -> Result<State, LoadError> {
    let frames = FramePayloads {
        frames: FrameReader::new(BufReader::with_capacity(FRAME_SIZE, source)),
        payload: Vec::new(),
        consumed: 0,
    };
    let mut records = match RecordReader::open(frames) {
        Ok(records) => records,
        Err(RecordError::Io(error)) => return Err(LoadError::Io(error)),
        Err(
            RecordError::Eof { .. } | RecordError::Unassigned { .. } | RecordError::TooLong { .. },
        ) => return Err(LoadError::NotACheckpoint),
    };
    match compact::from_slice(records.header()) {
        Ok((NAME, version)) => Format::from_number(version).ok_or(LoadError::Version(version))?,
        Ok((_, _)) | Err(_) => return Err(LoadError::NotACheckpoint),
    };
    let mut state = State::default();
    let mut catalog = CatalogRows::default();
    let (mut keys, mut echoed) = (SortedKeys::default(), Vec::new());
    let mut kept = kept::KeptLoader::default();
    let mut number = 0;
    let mut ended = false;
    while let Some(record) = records.next_record()? {
        if ended {
            return Err(LoadError::Incomplete(number));
        }
        if record.kind == kind::END {
            let said: u64 = row(&record)?;
            ended = said == number;
            if !ended {
                return Err(LoadError::Incomplete(number));
            }
            continue;
        }
        number = record.number;
        match record.kind {
            kind::KV => {
                catalog.build_ahead();
                keys.push(&mut state.kv, row::<KvEntry>(&record)?);
            }
            kind::KEPT..=kind::KEPT_PURGED => {
                keys.flush(&mut state.kv);
                kept.add(&record, &state.kv)?;
            }
            _ => insert(&mut state, &mut catalog, &mut echoed, &record)?,
        }
    }
    if !ended {
        return Err(LoadError::Incomplete(number));
    }
    keys.flush(&mut state.kv);
    state.catalog = catalog.build();
    kept.finish(&mut state);
    // Later changes may remove the proof.
    state.acls.was_bootstrapped |= state.proves_bootstrap();
    // A release before 0.4.0 may have moved a value before its row.
    for value in &echoed {
        crate::earlier::restore_echoed(&mut state, value);
    }
    Ok(state)
}

fn row<'a, T: Deserialize<'a>>(record: &wire::msgpack::Record<'a>) -> Result<T, LoadError> {
    compact::from_slice(record.bytes).map_err(|source| LoadError::Row {
        number: record.number,
        kind: record.kind,
        source,
    })
}

fn insert(
    state: &mut State,
    catalog: &mut CatalogRows,
    echoed: &mut Vec<Echoed>,
    record: &wire::msgpack::Record<'_>,
) -> Result<(), LoadError> {
    match record.kind {
        kind::POSITION => {
            let position: Position = row(record)?;
            state.log_index = position.log_index;
            state.term = position.term;
            state.clock_ms = position.clock_ms;
            state.index_offset = position.offset;
            state.restore_index = position.floor;
            state.reaped_index = position.reaped;
            for (table, index) in Table::ALL.into_iter().zip(position.tables) {
                state.indexes.raise(table, index);
            }
        }
        kind::NODE => catalog.insert_node(row::<Node>(record)?),
        kind::SERVICE => {
            let (node, service): (Text, Service) = row(record)?;
            catalog.insert_service(&node, service);
        }
        kind::CHECK => catalog.insert_check(row::<Check>(record)?),
        kind::TOMBSTONE => {
            let (key, index): (Text, u64) = row(record)?;
            state.tombstones.insert(&key, index);
        }
        kind::SESSION => state.sessions.insert(row::<Session>(record)?),
        kind::ACL => state.acls.insert(row::<AclToken>(record)?),
        kind::ACL_POLICY => state.acl_definitions.insert(row::<AclPolicy>(record)?),
        kind::ACL_ROLE => state.acl_definitions.insert(row::<AclRole>(record)?),
        kind::AUTH_METHOD => state.acl_definitions.insert(row::<AuthMethod>(record)?),
        kind::BINDING_RULE => state.acl_definitions.insert(row::<BindingRule>(record)?),
        kind::TRUST => state.trust.insert(row(record)?),
        kind::REMOVED_TOKENS => state.removed_tokens = RemovedTokens::decode(&row::<Text>(record)?),
        kind::ACL_REPLICA => state.acl_replica = row(record)?,
        kind::ACL_RETAINED => {
            let (key, retention) = row(record)?;
            state.acl_replica.retain(key, retention);
        }
        kind::COORDINATE => state.coordinates.insert(row::<NodeCoordinate>(record)?),
        kind::QUERY => state.queries.insert(row::<PreparedQuery>(record)?),
        kind::CHANGE => {
            let (subject, index): (Text, Index) = row(record)?;
            if let Some(hidden) = HiddenType::from_change(&subject) {
                let check = catalog.check_mut(&hidden.node, &hidden.check_id);
                check.into_iter().for_each(|check| hidden.restore(check));
            } else if let Some(value) = Echoed::from_change(&subject) {
                echoed.push(value);
            } else {
                state.changes.insert(ChangeKey::from_text(subject), index);
            }
        }
        kind::LOCK_DELAY => {
            let (key, until_ms) = row(record)?;
            state.lock_delays.insert(&key, Delay::Until(until_ms));
        }
        kind::LOCK_DELAY_WAITING => {
            let (key, since, span_ms) = row(record)?;
            let delay = Delay::Pending { log_index: since, duration_ms: span_ms };
            state.lock_delays.insert(&key, delay);
        }
        kind::KV_REPLICA => {
            let (prefix, revision, cursor) = row(record)?;
            let replica = state.kv_replicas.entry(prefix);
            (replica.revision, replica.cursor) = (revision, cursor);
        }
        kind::AUTOPILOT => state.autopilot = Some(row(record)?),
        kind::LANE_LIMITS => state.lane_limits = row(record)?,
        kind::BACKUP => state.backup = Some(row(record)?),
        kind::TAKEOVER => state.takeover = Some(row(record)?),
        kind::FINISHED_UPGRADE => state.finished = Some(row(record)?),
        kind::BACKUP_ROWS => state.backup_rows = Some(row(record)?),
        kind::RESTORES => (state.restores.writes, state.restores.losses) = row(record)?,
        kind::FOLLOWS => state.follows = row(record)?,
        kind::ACL_BOOTSTRAPPED => state.acls.was_bootstrapped = row(record)?,
        kind::HISTORY => state.history = Some(row(record)?),
        kind::REPLICATED_KEY => state.kv_replicas.insert_key(row(record)?),
        kind => {
            return Err(LoadError::UnknownKind { number: record.number, kind });
        }
    }
    Ok(())
}

/// A reader of the concatenated payloads of frames.
struct FramePayloads<R> {
    frames: FrameReader<R>,
    payload: Vec<u8>,
    consumed: usize,
}

impl<R: Read> Read for FramePayloads<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.consumed == self.payload.len() {
            let next = self
                .frames
                .next_frame()
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            let Some(payload) = next else {
                return Ok(0);
            };
            self.payload.clear();
            self.payload.extend_from_slice(payload);
            self.consumed = 0;
        }
        let len = into.len().min(self.payload.len() - self.consumed);
        into[..len].copy_from_slice(&self.payload[self.consumed..self.consumed + len]);
        self.consumed += len;
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    use model::{AutopilotConfig, Command, LogEntry};

    use super::*;
    use crate::Store;

    fn written(state: &State) -> Vec<u8> {
        let mut bytes = Vec::new();
        write_state(state, &mut bytes).unwrap();
        bytes
    }

    /// Returns a checkpoint in format 1 with these records.
    fn in_format_1(records: &[(u8, Vec<u8>)]) -> Vec<u8> {
        let mut payload = compact::to_vec(&(NAME, 1)).unwrap();
        for (kind, row) in records.iter().chain([&record(kind::END, &records.len())]) {
            payload.push(*kind);
            payload.extend(row);
        }
        let mut frames = FrameWriter::new(Vec::new());
        frames.write_frame(&payload).unwrap();
        frames.into_inner()
    }

    fn record(kind: u8, row: &impl Serialize) -> (u8, Vec<u8>) {
        (kind, compact::to_vec(row).unwrap())
    }

    #[test]
    fn what_format_1_hides_in_changes_returns_to_its_rows() {
        let (accessor, expires_ms) = (model::Uuid::from_u128(900), Some(5));
        let details = model::TokenDetails { accessor, expires_ms, ..Default::default() };
        let token =
            AclToken { id: "t".into(), details: Some(details.into()), ..AclToken::default() };
        let check = Check { node: "n".into(), check_id: "c".into(), ..Check::default() };
        let detail = model::TimeDetail { offset_minutes: 120, nanos: 7 };
        let change = |name: Text| record(kind::CHANGE, &(name, 0));
        let echoed =
            |it: &Echoed| change([vec![254], compact::to_vec(it).unwrap()].concat().into());
        let typed = [vec![255], compact::to_vec(&(&check.node, &check.check_id, 0, 7)).unwrap()];
        let records = [
            record(kind::NODE, &Node { name: "n".into(), ..Node::default() }),
            record(kind::CHECK, &check),
            record(kind::ACL, &token),
            record(kind::AUTOPILOT, &AutopilotConfig::default()),
            change(typed.concat().into()),
            echoed(&Echoed::Expiry { accessor, expires_ms, detail }),
            echoed(&Echoed::UpgradeMigrationDisabled(0)),
        ];
        let first = read(&mut &in_format_1(&records)[..]).unwrap();
        let loaded = read(&mut &written(&first)[..]).unwrap();
        let kind = loaded.catalog.checks().next().unwrap().details.as_ref().unwrap().only_type();
        assert_eq!(kind, Some(&model::CheckType::Ttl));
        assert_eq!(loaded.acls.get(b"t").unwrap().details.as_ref().unwrap().expiry_detail, detail);
        assert!(loaded.autopilot.as_ref().unwrap().disable_upgrade_migration);
        let bootstrapped = in_format_1(&[echoed(&Echoed::Bootstrapped)]);
        assert!(read(&mut &bootstrapped[..]).unwrap().acls.was_bootstrapped);
        // A server that has applied the entries with a release before 0.4.0 lacks the values.
        let older = read(&mut &in_format_1(&records[..4])[..]).unwrap();
        assert_eq!(View::new(0, loaded).digest(), View::new(0, older).digest());
    }

    #[test]
    fn a_bootstrap_is_remembered_without_tokens() {
        let set = |id: &str| {
            let kind = model::TokenKind::Client;
            Command::AclSet(Box::new(AclToken { id: id.into(), kind, ..AclToken::default() }))
        };
        let mut store = Store::new();
        let commands =
            [set(model::ANONYMOUS), set("t"), Command::AclDelete(model::TokenId("t".into()))];
        for (index, command) in (1..).zip(commands) {
            store.apply(index, 1, LogEntry::new(1, command)).result.unwrap();
            let mut state = store.freeze().state().clone();
            assert_eq!(read(&mut &written(&state)[..]).unwrap().acls.was_bootstrapped, index > 1);
            // A release before 0.5.0 has written the checkpoint.
            state.acls.was_bootstrapped = false;
            let older = read(&mut &written(&state)[..]).unwrap();
            assert_eq!(older.acls.was_bootstrapped, index > 1);
        }
        // A restore has left no trace of it.
        for finished in [None, Some(protocol::FeatureLevel::NEWEST)] {
            let mut restored = State { finished, ..State::default() };
            restored.acls.was_bootstrapped = true;
            let loaded = read(&mut &written(&restored)[..]).unwrap();
            assert_eq!((loaded.acls.was_bootstrapped, loaded.finished), (true, finished));
        }
    }
}
