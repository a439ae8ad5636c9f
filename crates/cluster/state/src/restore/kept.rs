//! A state that a restore has replaced, and the state that its undo makes of it.
//!
//! It has the rows of a snapshot without the indexes of their tables. It shares unchanged keys with its successor, and its
//! other rows with all kept states.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::history::{Image, Kind, Purge};
use model::{Index, NodeCoordinate, Text, Uuid};
use serde::{Deserialize, Serialize};

use super::changes::has_same_value;
use super::packed::{Packed, Packer, Section};
use crate::archive::{Credentials, Provenance};
use crate::digest::{RowSum, hash_check, hash_node, hash_numbers, hash_row, hash_token};
use crate::history::{Images, RowKey, keyed};
use crate::size::rows::image_bytes;
use crate::state::State;
use crate::tables::Table;
use crate::tables::kv::Kv;
use crate::tables::kv_replication::ReplicatedKey;
use crate::tables::trust::TrustTable;

/// What is known of the restore that has replaced a state.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct KeptHead {
    pub(crate) index: Index,
    /// By the wall clock.
    pub(crate) time_ms: u64,
    /// By the log's clock.
    pub(crate) at_ms: u64,
    /// The leader's estimate.
    pub(crate) bytes: u64,
    /// The value of [`Restores::writes`](super::Restores::writes) after it.
    pub(crate) writes: u64,
    /// The prefixes that history excluded.
    pub(crate) excluded: Vec<Text>,
    /// Whether the cluster got its authority from the snapshot.
    pub(crate) brought_authority: bool,
    /// Whether it has taken the restore of a snapshot back, so that its own undo repeats that.
    pub(crate) is_undo: bool,
    /// The secrets of the deleted tokens that it has revived.
    pub(crate) revived: Vec<Text>,
}

/// A replaced state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Kept {
    pub(crate) head: KeptHead,
    pub(crate) kv: Kv,
    /// All other rows, and the objects whose versions a purge has removed.
    pub(crate) rows: Packed,
    /// The bytes of the keys that it doesn't share with its successor; 0 if it was loaded from a checkpoint.
    pub(crate) added_bytes: u64,
    /// The digest of all but the keys and the coordinates.
    sum: RowSum,
    coordinates_sum: RowSum,
}

/// The steps that build it. The added rows are in `rows` once the packer is flushed.
impl Kept {
    /// Creates one without rows.
    pub(crate) fn new(head: KeptHead) -> Self {
        let sum = RowSum::from_iter([hash_row(&head)]);
        Self { head, sum, ..Self::default() }
    }

    pub(crate) fn add_image(&mut self, image: Image, packer: &mut Packer) {
        self.sum.add(hash_image(&image));
        packer.push_image(image);
    }

    pub(crate) fn add_coordinate(&mut self, row: &NodeCoordinate, packer: &mut Packer) {
        self.coordinates_sum.add(hash_row(row));
        packer.push(Section::Coordinates, row);
    }

    pub(crate) fn add_copy(&mut self, copy: &ReplicatedKey, packer: &mut Packer) {
        self.sum.add(hash_row(&(&copy.suffix, copy.index, copy.is_held)));
        packer.push(Section::Copies, copy);
    }

    pub(crate) fn add_purged(&mut self, object: &(Kind, Text), packer: &mut Packer) {
        self.sum.add(hash_row(object));
        packer.push(Section::Purged, object);
    }
}

impl Kept {
    /// Keeps a state without the excluded keys.
    pub(super) fn of(head: KeptHead, state: &State, added_bytes: u64) -> Self {
        let mut kept = Self { kv: state.kv.clone(), added_bytes, ..Self::new(head) };
        for prefix in &kept.head.excluded {
            kept.kv.remove_prefix(prefix, |_| {});
        }
        let mut packer = state.restores.packer();
        for image in state.images() {
            kept.add_image(image, &mut packer);
        }
        for row in state.coordinates.iter() {
            kept.add_coordinate(row, &mut packer);
        }
        for copy in state.kv_replicas.keys() {
            kept.add_copy(&copy, &mut packer);
        }
        packer.flush_into(&mut kept.rows);
        kept
    }

    pub(super) fn hash(&self) -> u64 {
        hash_numbers([self.sum, self.kv.sum, self.coordinates_sum].map(RowSum::get))
    }

    /// Returns the objects whose versions a purge has removed.
    pub(super) fn purged(&self) -> impl Iterator<Item = (Kind, Text)> {
        self.rows.rows(Section::Purged)
    }

    /// Returns the ids of its sessions.
    pub(super) fn session_ids(&self) -> impl Iterator<Item = Uuid> {
        self.rows.images(|kind| kind == Kind::Session).filter_map(|image| match image {
            Image::Session(session) => Some(session.id),
            _ => None,
        })
    }

    /// Removes the versions that a purge names, unless `live` has them.
    pub(super) fn purge(&mut self, purge: &Purge, live: &State, packer: &mut Packer) {
        if purge.kind == Kind::Kv {
            self.purge_keys(purge, live, packer);
        } else {
            self.purge_images(purge, live, packer);
        }
        packer.flush_into(&mut self.rows);
    }

    fn purge_keys(&mut self, purge: &Purge, live: &State, packer: &mut Packer) {
        let all = self.kv.clone();
        let candidates = all.with_prefix(&purge.name);
        for entry in candidates.take_while(|entry| purge.matches(Kind::Kv, entry.key())) {
            if !live.kv.get(entry.key()).is_some_and(|current| has_same_value(current, entry)) {
                self.kv.remove(entry.key());
                self.add_purged(&(Kind::Kv, entry.key().into()), packer);
            }
        }
    }

    fn purge_images(&mut self, purge: &Purge, live: &State, packer: &mut Packer) {
        let all = self.rows.clone();
        self.rows.clear(Section::Images(purge.kind));
        let content = |image: &Image| hash_image(&image.without_indexes());
        // Two rows can have one name, since `NODE/ID` may split at any slash.
        let mut purged = BTreeSet::new();
        for (key, image) in all.images(|kind| kind == purge.kind).map(keyed) {
            let name = key.clone().into_name(&image);
            if purge.matches(purge.kind, &name)
                && live.row(&key).is_none_or(|current| content(&current) != content(&image))
            {
                self.sum.subtract(hash_image(&image));
                purged.insert((purge.kind, name));
            } else {
                packer.push_image(image);
            }
        }
        for earlier in self.purged() {
            purged.remove(&earlier);
        }
        for object in &purged {
            self.add_purged(object, packer);
        }
    }

    /// Returns its tokens and its authority.
    pub(super) fn credentials(&self, live: &State) -> Credentials {
        let (mut tokens, mut trust) = (Vec::new(), TrustTable::default());
        for image in self.complete_images(live) {
            match image {
                Image::Token(token) => tokens.push(Arc::unwrap_or_clone(token)),
                Image::Trust(row) => trust.insert(row),
                _ => {}
            }
        }
        Credentials { tokens, provenance: Provenance { trust, ..Provenance::default() } }
    }

    /// Returns the memory that its undo takes beside `live`: the tables of its rows, and a copy of each key that differs.
    pub(super) fn bytes_to_load(&self, live: &State) -> u64 {
        let images = self.rows.images(|_| true).map(|image| image_bytes(&image));
        images.sum::<u64>() + self.kv.bytes_beyond_live(&live.kv)
    }

    /// Returns it as a loaded snapshot. What was excluded or purged is as `live` has it.
    pub(super) fn load(&self, live: &State) -> State {
        let mut state = State { kv: self.kv.clone(), ..State::default() };
        for copy in self.rows.rows(Section::Copies) {
            state.kv_replicas.insert_key(copy);
        }
        let excluded = self.head.excluded.iter().flat_map(|prefix| live.kv.with_prefix(prefix));
        let purged = self.purged().filter(|(kind, _)| *kind == Kind::Kv);
        for entry in excluded.chain(purged.filter_map(|(_, key)| live.kv.get(&key))) {
            state.kv.insert(entry.clone());
        }
        state.load_images(self.complete_images(live));
        for row in self.rows.rows::<NodeCoordinate>(Section::Coordinates) {
            if state.catalog.node(&row.node.to_lowercase()).is_some() {
                state.coordinates.insert(row);
            }
        }
        for table in Table::ALL {
            state.indexes.raise(table, live.user_index(live.log_index).saturating_sub(1));
        }
        state
    }

    /// Returns its rows with the present versions of the purged ones, as far as they fit together.
    fn complete_images(&self, live: &State) -> Box<dyn Iterator<Item = Image> + '_> {
        let images = self.rows.images(|_| true);
        let mut purged = self.purged().filter(|(kind, _)| *kind != Kind::Kv).peekable();
        if purged.peek().is_none() {
            return Box::new(images);
        }
        let mut rows = Images::from_iter(images.map(keyed));
        let taken = BTreeSet::from_iter(rows.values().filter_map(unique_name));
        for image in purged.filter_map(|(kind, name)| live.named_row(kind, &name)) {
            if unique_name(&image).is_none_or(|name| !taken.contains(&name)) {
                rows.insert(RowKey::of(&image), image);
            }
        }
        // Each row sorts after those that it refers to.
        let mut complete = Images::new();
        for (key, image) in rows {
            if parents(&image).iter().all(|parent| complete.contains_key(parent)) {
                complete.insert(key, image);
            }
        }
        Box::new(complete.into_values())
    }
}

/// Returns what no other row of its kind may have, besides its identity.
fn unique_name(image: &Image) -> Option<(Kind, Text)> {
    let name = match image {
        Image::Node(row) => &row.id,
        Image::Policy(row) => &row.name,
        Image::Role(row) => &row.name,
        Image::Query(row) => &row.name,
        _ => return None,
    };
    (!name.is_empty()).then(|| (image.kind(), name.to_lowercase()))
}

/// Returns the rows without which one can't exist.
fn parents(image: &Image) -> Vec<RowKey> {
    match image {
        Image::Service(node, _) => vec![RowKey::Node(node.to_lowercase())],
        Image::Check(row) if row.service_id.is_empty() => {
            vec![RowKey::Node(row.node.to_lowercase())]
        }
        Image::Check(row) => {
            vec![RowKey::Service(row.node.to_lowercase(), row.service_id.to_lowercase())]
        }
        Image::Session(row) => {
            let node = row.node.to_lowercase();
            let checks = row.checks.iter().map(|id| RowKey::Check(node.clone(), id.to_lowercase()));
            checks.chain([RowKey::Node(node.clone())]).collect()
        }
        Image::Query(row) => row.session.map(RowKey::Session).into_iter().collect(),
        _ => Vec::new(),
    }
}

/// Hashes a row as the digest of its table does.
fn hash_image(image: &Image) -> u64 {
    match image {
        Image::Node(row) => hash_node(row),
        Image::Check(row) => hash_check(row),
        Image::Token(row) => hash_token(row),
        other => hash_row(other),
    }
}
