//! Builds a later state from a snapshot and the records after it. It puts and removes rows, and runs no rule.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::history::{Image, Kind, Record, RowChange, Slot};
use model::{Index, Text, parse_uuid};

use super::digest::hash_image;
use super::{Images, RowKey};
use crate::state::State;
use crate::tables::acl_accessor::accessor;
use crate::tables::removed_tokens::Removal;
use crate::tables::{Table, upgrade};
use crate::view::View;

/// Why records don't give a state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// A change replaces another version than the state has, so a record is missing or belongs to another history.
    #[error("the change of {} {name:?} at index {index} doesn't follow from the changes before it", kind.name())]
    Mismatch {
        /// The record's index.
        index: Index,
        /// The object's kind.
        kind: Kind,
        /// The object's name.
        name: Text,
    },
    /// The version that an object has at this point was purged.
    #[error("the version of {} {name:?} that was written at index {index} is purged", kind.name())]
    Purged {
        /// The index at which that version was written.
        index: Index,
        /// The object's kind.
        kind: Kind,
        /// The object's name.
        name: Text,
    },
}

/// A state to which records are applied. What isn't recorded stays as the snapshot has it.
#[derive(Debug, Clone)]
pub struct Replay {
    /// The keys, and what isn't recorded.
    state: State,
    /// All other rows. Their indexes are built once, since rows refer to each other only after a whole record.
    rows: Images,
    /// The objects whose current version is purged, with the index of that version.
    unknown: BTreeMap<(Kind, Text), Index>,
}

impl Replay {
    /// Starts from a loaded snapshot.
    pub fn new(base: &View) -> Self {
        let base = base.state();
        let state = State {
            indexes: base.indexes,
            finished: base.finished,
            follows: Arc::clone(&base.follows),
            removed_tokens: base.removed_tokens.clone(),
            saved_in: base.saved_in.clone(),
            kv: base.kv.clone(),
            kv_replicas: base.kv_replicas.clone(),
            tombstones: base.tombstones.clone(),
            coordinates: base.coordinates.clone(),
            ..State::default()
        };
        Self { state, rows: base.images().map(super::keyed).collect(), unknown: BTreeMap::new() }
    }

    /// Applies a record, or a part of one.
    ///
    /// # Errors
    /// [`ReplayError::Mismatch`]. The replay must not be used afterwards.
    pub fn apply(&mut self, record: &Record) -> Result<(), ReplayError> {
        for change in &record.changes {
            let Some(table) = table_of(change.kind) else {
                self.state.finished = self.state.finished.max(upgrade::finished_by(change));
                continue;
            };
            if !self.replace(record.index, change) {
                let (index, kind, name) = (record.index, change.kind, change.name.clone());
                return Err(ReplayError::Mismatch { index, kind, name });
            }
            self.state.indexes.raise(table, record.index);
            self.note_token(record, change);
        }
        Ok(())
    }

    /// Records how a token has gone, as the servers do.
    fn note_token(&mut self, record: &Record, change: &RowChange) {
        match (change.before.image(), &change.after) {
            (_, Slot::Present(Image::Token(token))) => self.state.removed_tokens.forget(&token.id),
            (Some(Image::Token(token)), Slot::Absent) if record.operation != "token.expire" => {
                let is_restore = record.operation == "restore";
                let removal = if is_restore { Removal::ByRestore } else { Removal::Deleted };
                self.state.note_removal(&token.id, removal, record.index);
            }
            _ => {}
        }
    }

    /// Applies a change. Returns whether the row had the version that it replaces.
    fn replace(&mut self, index: Index, change: &RowChange) -> bool {
        let RowChange { kind, name, before, after } = change;
        let was_unknown =
            !self.unknown.is_empty() && self.unknown.remove(&(*kind, name.clone())).is_some();
        let replaced = match after {
            Slot::Present(image) => self.put(image),
            Slot::Absent => self.remove(index, change),
            Slot::Purged => {
                self.unknown.insert((*kind, name.clone()), index);
                self.take(change)
            }
        };
        match (before, replaced) {
            (Slot::Absent, replaced) => replaced.is_none() && !was_unknown,
            (Slot::Present(expected), Some(found)) => {
                *expected == found || hash_image(expected) == hash_image(&found)
            }
            (Slot::Purged, Some(_)) => true,
            (Slot::Present(_) | Slot::Purged, None) => was_unknown,
        }
    }

    fn put(&mut self, image: &Image) -> Option<Image> {
        match image {
            Image::Kv(entry) => self.state.kv.insert(entry.clone()).map(Image::Kv),
            image => self.rows.insert(RowKey::of(image), image.clone()),
        }
    }

    /// Takes unknown versions from the record that `later`, a continuation of this replay, is about to apply.
    ///
    /// A server that applies a purge late also removes the version that was current at the purge, if it was replaced
    /// meanwhile. The change that replaced it still has it.
    pub fn learn(&mut self, later: &Self, record: &Record) {
        for change in &record.changes {
            let object = (change.kind, change.name.clone());
            if let Some((image, index)) = change.before.image().zip(self.unknown.get(&object))
                && later.unknown.get(&object) == Some(index)
            {
                self.unknown.remove(&object);
                self.put(image);
            }
        }
    }

    /// Removes a row that was deleted.
    fn remove(&mut self, index: Index, change: &RowChange) -> Option<Image> {
        if change.kind == Kind::Kv {
            self.state.tombstones.insert(&change.name, index);
        } else if change.kind == Kind::Node {
            self.state.coordinates.remove(&change.name);
        }
        self.take(change)
    }

    /// Takes the row that a change names out of its table.
    fn take(&mut self, RowChange { kind, name, before, .. }: &RowChange) -> Option<Image> {
        let key = match (kind, before.image()) {
            (Kind::Kv, _) => return self.state.kv.remove(name).map(Image::Kv),
            (_, Some(image)) => RowKey::of(image),
            (Kind::Token, None) => {
                let is_named = |image: &Image| matches!(image, Image::Token(row) if Some(accessor(row)) == parse_uuid(name));
                let tokens =
                    RowKey::Token(model::TokenId::default())..RowKey::Query(model::Uuid::nil());
                self.rows.range(tokens).find(|(_, image)| is_named(image))?.0.clone()
            }
            (_, None) => {
                RowKey::candidates(*kind, name).into_iter().find(|it| self.rows.contains_key(it))?
            }
        };
        self.rows.remove(&key)
    }

    /// Returns whether the current version of an object is purged, so that [`Self::view`] fails.
    pub fn has_unknown_rows(&self) -> bool {
        !self.unknown.is_empty()
    }

    /// Returns the state, for [`archive::write`](crate::archive::write). The last applied record must be complete.
    ///
    /// # Errors
    /// [`ReplayError::Purged`].
    pub fn view(&self) -> Result<View, ReplayError> {
        if let Some(((kind, name), index)) = self.unknown.iter().min_by_key(|(_, index)| **index) {
            return Err(ReplayError::Purged { index: *index, kind: *kind, name: name.clone() });
        }
        let mut state = self.state.clone();
        state.load_images(self.rows.values().cloned());
        Ok(View::new(0, state))
    }
}

/// Returns the table of a kind; `None` for what snapshots omit.
fn table_of(kind: Kind) -> Option<Table> {
    match kind {
        Kind::Kv => Some(Table::Kvs),
        Kind::Node => Some(Table::Nodes),
        Kind::Service => Some(Table::Services),
        Kind::Check => Some(Table::Checks),
        Kind::Session => Some(Table::Sessions),
        Kind::Policy
        | Kind::Role
        | Kind::Token
        | Kind::AuthMethod
        | Kind::BindingRule
        | Kind::Trust => Some(Table::Acls),
        Kind::Query => Some(Table::Queries),
        Kind::Operator | Kind::History => None,
    }
}
