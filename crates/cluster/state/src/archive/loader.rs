//! Loading records into a state, with the indexes of a restore.

use model::history::{LockRule, SessionKeys};
use model::{Check, Error, Index, KvEntry, KvParts, Node, Registration, RestorePart, Service};
use wire::msgpack::Decoder;

use super::error::{RecordPosition, StateError};
use super::invalid_record::InvalidRecord;
use super::validator::{Record, RecordValidator};
use super::{RecordKind, query};
use crate::apply::Applier;
use crate::changes::Changes;
use crate::state::State;
use crate::tables::Table;
use crate::tables::catalog::CatalogRows;
use crate::tables::kv::{Interner, Kv, SortedKeys};
use crate::tables::lock_delay::LockDelays;
use crate::tables::removed_tokens::RemovedTokens;
use crate::view::View;
use crate::watch::ChangeSet;

/// Builds a new state from records.
///
/// As in Consul 0.7.1, nodes, services, checks and the table of coordinates get the index of the header.
/// All other rows keep their indexes, and their table gets the highest of them.
#[derive(Debug)]
pub struct Loader {
    last_index: Index,
    state: State,
    /// The rows of the catalog, which are added to the state at the end.
    catalog: CatalogRows,
    /// Whether the state has come whole, with its catalog.
    is_adopted: bool,
    keys: SortedKeys,
    rules: RecordValidator,
    /// The number of records and bytes so far, for error messages.
    number: u64,
    offset: u64,
}

impl Loader {
    /// Creates an empty loader. `last_index` is the index in the header.
    pub fn new(last_index: Index) -> Self {
        Self {
            last_index,
            state: State::default(),
            catalog: CatalogRows::default(),
            is_adopted: false,
            keys: SortedKeys::default(),
            rules: RecordValidator::default(),
            number: 0,
            offset: 0,
        }
    }

    /// Creates an empty loader for the records behind a header.
    pub(super) fn of(header: super::Header) -> Self {
        let mut loader = Self::new(header.last_index.min(super::INDEX_MAX));
        loader.state.finished = header.finished;
        loader.state.removed_tokens = RemovedTokens::decode(&header.removed_tokens);
        loader.state.saved_in = header.datacenter;
        loader.state.follow(&header.follows.unwrap_or_default());
        loader
    }

    /// Takes a whole state in place of its records.
    pub(crate) fn adopt(&mut self, state: State) {
        (self.state, self.is_adopted) = (state, true);
    }

    /// Loads one record.
    ///
    /// # Errors
    /// [`StateError`] with the record's position. The loader must not be used afterwards.
    pub fn add(&mut self, kind: u8, object: &[u8]) -> Result<(), StateError> {
        self.add_with(kind, object, |_| {})
    }

    /// Loads one record, and calls `show` with it.
    ///
    /// # Errors
    /// As [`Loader::add`].
    pub fn add_with(
        &mut self,
        kind: u8,
        object: &[u8],
        show: impl FnOnce(&Record<'_>),
    ) -> Result<(), StateError> {
        let record = self.validate(kind, object)?;
        show(&record);
        self.insert(record, KvEntry::new);
        Ok(())
    }

    fn validate<'a>(&mut self, kind: u8, object: &'a [u8]) -> Result<Record<'a>, StateError> {
        self.number += 1;
        let position = RecordPosition { number: self.number, kind, offset: self.offset };
        self.offset += 1 + object.len() as u64;
        self.rules
            .validate(kind, object)
            .map_err(|refusal| StateError::Invalid { error: refusal, position })
    }

    /// Loads the concatenated records of a chunk.
    ///
    /// # Errors
    /// As [`Loader::add`].
    pub fn add_records(&mut self, records: &[u8]) -> Result<(), StateError> {
        self.add_records_beside(records, &Kv::default())
    }

    /// Like [`Loader::add_records`], but the keys that are equal to those in `live` share their memory.
    pub(crate) fn add_records_beside(
        &mut self,
        mut records: &[u8],
        live: &Kv,
    ) -> Result<(), StateError> {
        let mut interner = Interner::of(live);
        while let Some((kind, rest)) = records.split_first() {
            let mut object = Decoder::new(rest);
            if let Err(error) = object.skip() {
                let position =
                    RecordPosition { number: self.number + 1, kind: *kind, offset: self.offset };
                let refusal = InvalidRecord::Decode(error);
                return Err(StateError::Invalid { error: refusal, position });
            }
            let (object, rest) = rest.split_at(object.position());
            let stripped = match RecordKind::from_byte(*kind) {
                Some(RecordKind::Query) => query::strip_unmarked(object),
                Some(RecordKind::Register) => super::catalog::strip_unmarked(object),
                _ => None,
            };
            let record = self.validate(*kind, stripped.as_deref().unwrap_or(object))?;
            self.insert(record, |parts| interner.entry(parts));
            records = rest;
        }
        Ok(())
    }

    fn insert(&mut self, record: Record<'_>, entry_of: impl FnOnce(&KvParts<'_>) -> KvEntry) {
        let Self { state, last_index, keys, .. } = self;
        if !matches!(record, Record::Kv(_)) {
            keys.flush(&mut state.kv);
        }
        match record {
            Record::Register(registration) => self.register(registration),
            Record::Kv(entry) => {
                self.catalog.build_ahead();
                state.indexes.raise(Table::Kvs, entry.modify_index);
                keys.push(&mut state.kv, entry_of(&entry));
            }
            Record::ReplicatedKey(key) => state.kv_replicas.insert_key(key),
            Record::Session(session) => {
                state.indexes.raise(Table::Sessions, session.modify_index);
                state.sessions.insert(session);
            }
            Record::Acl(token) => {
                state.indexes.raise(Table::Acls, token.modify_index);
                state.acls.insert(token);
            }
            Record::AclPolicy(policy) => {
                state.indexes.raise(Table::Acls, policy.modify_index);
                state.acl_definitions.insert(policy);
            }
            Record::AclRole(role) => {
                state.indexes.raise(Table::Acls, role.modify_index);
                state.acl_definitions.insert(role);
            }
            Record::AuthMethod(row) => {
                state.indexes.raise(Table::Acls, row.modify_index);
                state.acl_definitions.insert(row);
            }
            Record::BindingRule(row) => {
                state.indexes.raise(Table::Acls, row.modify_index);
                state.acl_definitions.insert(row);
            }
            Record::Trust(row) => {
                state.indexes.raise(Table::Acls, *last_index);
                state.trust.insert(row.into());
            }
            Record::Tombstone(key, index) => {
                state.indexes.raise(Table::Tombstones, index);
                state.tombstones.insert(key, index);
            }
            Record::Coordinates(batch) => {
                state.indexes.raise(Table::Coordinates, *last_index);
                for row in batch {
                    state.coordinates.insert(row);
                }
            }
            Record::Query(query) => {
                state.indexes.raise(Table::Queries, query.modify_index);
                state.queries.insert(query);
            }
        }
    }

    /// Loads a node with its service and checks, whose references have been validated.
    fn register(&mut self, registration: Registration) {
        let Self { state, catalog, last_index, .. } = self;
        let index = *last_index;
        let name = registration.node.name.clone();
        catalog.insert_node(Node { create_index: index, modify_index: index, ..registration.node });
        state.indexes.raise(Table::Nodes, index);
        if let Some(service) = registration.service {
            let service = Service { create_index: index, modify_index: index, ..service };
            catalog.insert_service(&name, service);
            state.indexes.raise(Table::Services, index);
        }
        for check in registration.checks {
            let (node, id) = (check.node.to_lowercase(), check.check_id.to_lowercase());
            let service = catalog.service(&node, &check.service_id.to_lowercase());
            let check = Check {
                service_name: service.map_or(check.service_name, |it| it.name.clone()),
                create_index: index,
                modify_index: index,
                ..check
            };
            let is_critical = check.is_critical();
            catalog.insert_check(check);
            state.indexes.raise(Table::Checks, index);
            if is_critical {
                // Like Consul 0.7.1, this affects only sessions that are already loaded. Its snapshots have sessions after checks.
                Applier::new(state, index, &mut ChangeSet::default(), &mut Vec::new())
                    .destroy_sessions_of_check(&node, &id);
            }
        }
    }

    /// Returns the loaded state as a view.
    pub fn into_view(self) -> View {
        View::new(0, self.finish())
    }

    /// Returns a preview of `live` after a partial restore of the loaded records.
    ///
    /// Only the records of the part must have been loaded, as [`Chunks::of_part`](super::Chunks::of_part) returns them.
    ///
    /// # Errors
    /// The error with which the restore would fail.
    pub fn restore_onto(
        self,
        live: &View,
        part: &RestorePart,
        locks: Option<LockRule>,
    ) -> Result<(View, SessionKeys), Error> {
        let mut loaded = self.finish();
        let session_keys = locks.map(|rule| loaded.spare_living(live.state(), rule, Some(part)));
        let mut state = live.state().clone();
        let newest = state.indexes.newest().max(live.index());
        let (mut touched, mut effects) = (ChangeSet::default(), Vec::new());
        Applier::new(&mut state, newest + 1, &mut touched, &mut effects)
            .restore_part(loaded, part)?;
        Ok((View::new(0, state), session_keys.unwrap_or_default()))
    }

    /// Returns the loaded state, without a log position.
    pub(crate) fn finish(mut self) -> State {
        let mut state = self.state;
        self.keys.flush(&mut state.kv);
        if !self.is_adopted {
            state.catalog = self.catalog.build();
        }
        // Critical checks may have destroyed sessions while loading. There is no clock here, so this causes no lock-delay.
        state.lock_delays = LockDelays::default();
        // The restore's index wakes all blocking queries, so changes during loading are not needed.
        state.changes = Changes::default();
        state
    }
}
