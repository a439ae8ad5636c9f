//! What restores leave behind: the states that they have replaced, and the notices of large losses.

use std::collections::BTreeSet;
use std::ops::RangeBounds;
use std::sync::Arc;

use model::history::{
    KeptRestore, Kind, KindChanges, Loss, Purge, Record, RestoreTerms, Restored, Reverted,
    SessionKeys, Stamp, UndoRestore,
};
use model::{CONSUL, Error, Index, RestorePart, SERF_HEALTH, Section, Session, Text, Uuid};

use super::changes::{Tally, key_bytes, row_bytes};
use super::kept::{Kept, KeptHead};
use super::packed::{self, Packer};
use crate::archive::Credentials;
use crate::digest::{hash_numbers, hash_row};
use crate::history::UndoPreview;
use crate::state::State;
use crate::tables::Table;
use crate::tables::removed_tokens::Removal;
use crate::tables::trust::TrustTable;
use crate::view::View;

/// The kept states and the losses. Snapshots omit them, and restores keep them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Restores {
    /// Oldest first.
    pub(crate) kept: Arc<Vec<Kept>>,
    /// Counts the writes of clients while a state is kept.
    pub(crate) writes: u64,
    /// Oldest first.
    pub(crate) losses: Arc<Vec<Loss>>,
    /// The memory of the kept states when they last changed. It is in no checkpoint and no digest.
    measured_bytes: u64,
}

impl Restores {
    /// Returns whether there is nothing, as in every state from before 0.7.0.
    pub(crate) fn is_empty(&self) -> bool {
        self.kept.is_empty() && self.losses.is_empty()
    }

    /// Returns its part of the digest.
    pub(crate) fn hash(&self) -> u64 {
        let kept = self.kept.iter().map(Kept::hash).fold(0, u64::wrapping_add);
        let losses =
            Vec::from_iter(self.losses.iter().map(|it| (it.index, it.time_ms, it.can_undo)));
        hash_numbers([kept, self.writes, hash_row(&losses)])
    }

    /// Counts a record if an undo would discard it. The leader repeats its own writes, and settings survive.
    pub(crate) fn count(&mut self, record: &Record) {
        let survives = |kind| matches!(kind, Kind::History | Kind::Operator | Kind::Trust);
        if !self.kept.is_empty()
            && record.stamp.address != Stamp::LEADER
            && !record.changes.iter().all(|it| survives(it.kind))
        {
            self.writes += 1;
        }
    }

    /// Drops the states that the restores with these indexes have replaced.
    fn forget(&mut self, indexes: &impl RangeBounds<Index>) {
        let all = Arc::make_mut(&mut self.kept);
        for kept in all.extract_if(.., |kept| indexes.contains(&kept.head.index)) {
            for loss in Arc::make_mut(&mut self.losses) {
                loss.can_undo &= loss.index != kept.head.index;
            }
        }
        if self.kept.is_empty() {
            self.writes = 0;
        }
    }

    /// Ends the notice of the loss at this index, or of all.
    pub(crate) fn acknowledge(&mut self, index: Option<Index>) {
        Arc::make_mut(&mut self.losses).retain(|it| index.is_some_and(|index| it.index != index));
    }

    fn note_loss(&mut self, restored: &Restored, terms: RestoreTerms) {
        let stays = |loss: &Loss| terms.keeps_losses && self.find(loss.index).is_some();
        let mut losses = Vec::clone(&self.losses);
        losses.retain(|loss| loss.is_recent(terms.time_ms) || stays(loss));
        losses.extend(Loss::of(restored, terms.time_ms));
        // The first one leads back furthest, and the last one is the news.
        if losses.len() > KeptRestore::COUNT_MAX
            && let Some(position) = (1..losses.len() - 1).find(|at| !stays(&losses[*at]))
        {
            losses.remove(position);
        }
        self.losses = Arc::new(losses);
    }

    /// Returns a packer whose blocks are shared with the kept states.
    pub(super) fn packer(&self) -> Packer {
        Packer::sharing(self.kept.iter().map(|kept| &kept.rows))
    }

    fn find(&self, index: Index) -> Option<&Kept> {
        self.kept.iter().find(|it| it.head.index == index)
    }
}

impl State {
    /// Returns whether a client may know an index of its keys.
    pub(super) fn has_had_keys(&self) -> bool {
        self.indexes.get(Table::Kvs) > 0 || self.restore_index > 0
    }

    /// Returns whether it has only what the servers of a new cluster write, and the token that manages it.
    pub(crate) fn is_blank(&self) -> bool {
        let Self { catalog, acls, acl_definitions: definitions, .. } = self;
        let is_own = |name: &Text| *name == CONSUL || *name == model::backup::SERVICE;
        let has_agent = |name: &Text| {
            catalog.check(&name.to_lowercase(), &Text::from(SERF_HEALTH).to_lowercase())
        };
        // The anonymous and the first token, and with an authority that of DNS and one for each node.
        let own_tokens = 2 + self.trust.cluster().map_or(0, |_| 1 + self.trust.nodes().count());
        !self.has_had_keys()
            && catalog.services().all(|(_, it)| is_own(&it.name))
            && catalog.nodes().all(|it| has_agent(&it.name).is_some())
            && acls.iter().nth(own_tokens).is_none()
            && self.sessions.iter().next().is_none()
            && self.queries.iter().next().is_none()
            && definitions.policies.stored().next().is_none()
            && definitions.roles.stored().next().is_none()
            && definitions.auth_methods.stored().next().is_none()
    }

    /// Completes a whole restore that has replaced `live` by this state: keeps that, and notes a loss.
    pub(crate) fn keep_replaced(
        &mut self,
        live: &Self,
        terms: RestoreTerms,
        is_undo: bool,
    ) -> Restored {
        let mut tally = Tally::default();
        tally.add_keys(&live.kv, &self.kv);
        tally.add_images(live, self);
        self.restores.forget(&(..=terms.forgets_upto));
        // For the undo of an earlier restore, this one is a later write.
        self.restores.writes += u64::from(!self.restores.kept.is_empty());
        let kept = terms.kept_bytes.zip(live.history.as_ref()).map(|(bytes, history)| KeptHead {
            index: self.restore_index,
            time_ms: terms.time_ms,
            at_ms: self.clock_ms,
            bytes,
            writes: self.restores.writes,
            excluded: history.timeline.exclude_prefixes.clone(),
            brought_authority: live.trust.authority().is_none() && self.trust.authority().is_some(),
            is_undo,
            revived: (self.acls.iter().map(|token| token.id.clone()))
                .filter(|id| live.removed_tokens.get(id) == Some(Removal::Deleted))
                .collect(),
        });
        let (index, changes) = (self.restore_index, tally.changes());
        let restored = Restored { index, changes, can_undo: kept.is_some(), ..Restored::default() };
        let kept = kept.map(|head| Kept::of(head, live, tally.replaced_bytes));
        Arc::make_mut(&mut self.restores.kept).extend(kept);
        // The record of an earlier part is in another timeline now.
        let Restores { kept, losses, .. } = &mut self.restores;
        for loss in Arc::make_mut(losses) {
            loss.can_undo = kept.iter().any(|it| it.head.index == loss.index);
        }
        if !is_undo {
            self.restores.note_loss(&restored, terms);
        }
        restored
    }

    /// Completes the restore of a part, which has changed `before` into this state. Its record serves for an undo.
    pub(crate) fn note_part(
        &mut self,
        before: &Self,
        part: &RestorePart,
        terms: RestoreTerms,
    ) -> Restored {
        let mut tally = Tally::default();
        tally.add_keys(&before.kv, &self.kv);
        if Section::ALL.into_iter().any(|it| it != Section::Kv && part.includes(it)) {
            tally.add_images(before, self);
        }
        let changes = tally.changes();
        let can_undo = self.history.is_some() && changes.iter().any(|it| it.kind.can_undo());
        let restored = Restored {
            index: self.user_index(self.log_index),
            changes,
            can_undo,
            ..Restored::default()
        };
        self.restores.note_loss(&restored, terms);
        restored
    }

    /// Returns the state after the undo of a restore, without a new timeline.
    pub(crate) fn undo_restore(&self, undo: &UndoRestore) -> Result<(Self, Restored), Error> {
        let (mut state, session_keys) = self.before_restore(undo)?;
        if undo.fingerprint.is_some() {
            UndoPreview::confirm(&self.preview(&state), undo.fingerprint)?;
        }
        let is_undo = self.restores.find(undo.index).is_some_and(|kept| !kept.head.is_undo);
        let mut losses = Vec::clone(&state.restores.losses);
        losses.retain(|loss| loss.index < undo.index || state.outlasts(loss, undo));
        state.restores.losses = Arc::new(losses);
        let restored = state.keep_replaced(self, undo.terms, is_undo);
        Ok((state, Restored { session_keys, ..restored }))
    }

    /// Returns whether a loss stays noted in this state, which the undo of an earlier restore has made.
    ///
    /// The earlier state may lack the lost objects too. The state before the loss is then still the only one that has them.
    fn outlasts(&self, loss: &Loss, undo: &UndoRestore) -> bool {
        let is_lacking = |lost: &KindChanges| {
            let count = match lost.kind {
                Kind::Kv => self.kv.len(),
                Kind::Service => self.catalog.services().count(),
                _ => self.acls.iter().count(),
            };
            (count as u64) < lost.before / 2
        };
        undo.terms.keeps_losses
            && loss.index > undo.index
            && self.restores.find(loss.index).is_some()
            && loss.changes.iter().any(is_lacking)
    }

    /// Returns what a dry run shows of the change from this state to another.
    fn preview(&self, after: &Self) -> Reverted {
        let mut tally = Tally::with_preview();
        tally.add_keys(&self.kv, &after.kv);
        tally.add_images(self, after);
        let counted = Reverted::of(&Restored { changes: tally.changes(), ..Restored::default() });
        tally.preview.unwrap_or_default().complete(counted)
    }

    /// Returns the sessions that have only come with one of the restores from this index on, and have written no key since.
    ///
    /// The undo takes such a session back like any other row of the snapshot. It may be another cluster's, with that cluster's keys.
    fn only_restored_sessions(&self, since: Index) -> BTreeSet<Uuid> {
        let last_write = |session: &Session| {
            let keys = self.kv.locked_by(session.id).filter_map(|key| self.kv.get(key));
            keys.map(model::KvEntry::modify_index).fold(session.create_index, Index::max)
        };
        let mut restored = BTreeSet::new();
        for kept in self.restores.kept.iter().filter(|kept| kept.head.index >= since) {
            let earlier = BTreeSet::from_iter(kept.session_ids());
            for session in self.sessions.iter() {
                if !earlier.contains(&session.id) && kept.head.index >= last_write(session) {
                    restored.insert(session.id);
                }
            }
        }
        restored
    }

    fn before_restore(&self, undo: &UndoRestore) -> Result<(Self, SessionKeys), Error> {
        let kept = self.restores.find(undo.index).ok_or_else(|| {
            let index = undo.index;
            Error::Invalid(format!(
                "the state before index {index} is no longer kept; nothing was changed"
            ))
        })?;
        let mut state = kept.load(self);
        for secret in &undo.omitted_tokens {
            state.acls.remove(&secret.0);
        }
        undo.added_token.iter().for_each(|token| state.acls.insert(token.clone()));
        let mut live = self.clone();
        let mut session_keys = SessionKeys::default();
        if let Some(rule) = undo.terms.locks {
            for id in self.only_restored_sessions(undo.index) {
                live.sessions.remove(id);
            }
            session_keys = state.spare_living(&live, rule, None);
        }
        let later = self.restores.kept.iter().filter(|it| it.head.index >= undo.index);
        if later.clone().any(|it| it.head.brought_authority) {
            // It would keep the other cluster's administrator.
            live.trust = TrustTable::default();
        }
        state.succeed(&live, 0, &[])?;
        // A revival is taken back too, so these count as deleted again.
        for secret in later.flat_map(|it| &it.head.revived) {
            if state.acls.get(secret).is_none() {
                state.note_removal(secret, Removal::Deleted, state.restore_index);
            }
        }
        state.succeed_keys(self);
        Ok((state, session_keys))
    }

    /// Drops the states that the restores with these indexes have replaced.
    pub(crate) fn forget_kept(&mut self, indexes: impl RangeBounds<Index>) {
        self.restores.forget(&indexes);
        self.measure_kept();
    }

    /// Drops all kept states, when history is disabled.
    pub(crate) fn forget_all_kept(&mut self) {
        self.forget_kept(..);
        for loss in Arc::make_mut(&mut self.restores.losses) {
            loss.can_undo = false;
        }
    }

    /// Removes the versions that a purge names from the kept states.
    pub(crate) fn purge_kept(&mut self, purge: &Purge) {
        let mut all = Vec::clone(&self.restores.kept);
        let mut packer = self.restores.packer();
        let mut successor = self.kv.clone();
        for kept in all.iter_mut().rev() {
            let key_count = kept.kv.len();
            kept.purge(purge, self, &mut packer);
            if purge.is_prefix && kept.kv.len() < key_count {
                kept.kv = std::mem::take(&mut kept.kv).with_leaves_of(&successor);
            }
            successor = kept.kv.clone();
        }
        self.restores.kept = Arc::new(all);
        self.measure_kept();
    }

    /// Measures the memory of the kept states. It is due whenever they have changed, or all keys were replaced.
    pub(crate) fn measure_kept(&mut self) {
        let all = &self.restores.kept;
        let mut bytes = packed::memory_bytes(all.iter().map(|kept| &kept.rows));
        for [older, newer] in all.array_windows() {
            bytes += older.kv.bytes_beyond(&newer.kv);
        }
        bytes += all.last().map_or(0, |newest| newest.kv.bytes_beyond_live(&self.kv));
        // A restore gives its own index to each key that it doesn't share with the replaced state.
        self.kv.count_outlived(all.last().map_or(0, |newest| newest.head.index));
        self.restores.measured_bytes = bytes;
    }

    /// Returns the memory that the kept states take beside this one, in constant time.
    pub(crate) fn kept_memory(&self) -> u64 {
        self.restores.measured_bytes + self.kv.outlived_bytes()
    }
}

impl View {
    /// Returns whether the cluster is new and has no data, so that a restore has nothing to keep.
    pub fn is_blank(&self) -> bool {
        self.state().is_blank()
    }

    /// Returns the restores that can be undone, oldest first, each with its time by the log's clock.
    pub fn kept_restores(&self) -> impl Iterator<Item = (KeptRestore, u64)> {
        let restores = &self.state().restores;
        restores.kept.iter().map(|Kept { head, .. }| {
            let KeptHead { index, time_ms, at_ms, bytes, writes, .. } = *head;
            (KeptRestore { index, time_ms, bytes, later_writes: restores.writes - writes }, at_ms)
        })
    }

    /// Returns the losses that are reported at this time, oldest first: the recent ones, and those whose states are kept.
    pub fn losses(&self, now_ms: u64) -> Vec<Loss> {
        let restores = &self.state().restores;
        let is_reported = |loss: &&Loss| loss.is_recent(now_ms) || self.guards_loss(loss.index);
        restores.losses.iter().filter(is_reported).cloned().collect()
    }

    /// Returns whether the restore at this index is a loss that nobody has acknowledged, and the state before it is kept.
    pub fn guards_loss(&self, index: Index) -> bool {
        let restores = &self.state().restores;
        restores.find(index).is_some() && restores.losses.iter().any(|loss| loss.index == index)
    }

    /// Returns the part of the state's size that the leader frees on demand: the kept states, unless one guards a loss.
    pub fn spare_bytes(&self) -> u64 {
        let state = self.state();
        let has_guard = state.restores.losses.iter().any(|loss| self.guards_loss(loss.index));
        if has_guard { 0 } else { state.kept_memory() }
    }

    /// Returns the memory that the undo of the restore at this index needs. It visits all rows.
    pub fn bytes_to_undo(&self, index: Index) -> u64 {
        let state = self.state();
        state.restores.find(index).map_or(0, |kept| kept.bytes_to_load(state))
    }

    /// Estimates the bytes that a restore would keep of this state. It visits all rows.
    pub fn bytes_to_keep(&self) -> u64 {
        let (state, mut encoded) = (self.state(), Vec::new());
        let is_kept =
            |key: &[u8]| state.history.as_ref().is_some_and(|it| !it.timeline.excludes(key));
        let keys = state.kv.starting_at(b"").filter(|it| is_kept(it.key()));
        let images = state.images().map(|image| {
            encoded.clear();
            crate::history::encode_image(&image, &mut encoded);
            row_bytes(encoded.len())
        });
        keys.map(key_bytes).chain(images).sum()
    }

    /// Returns the tokens and the authority that the undo of the restore at this index loads.
    pub fn kept_credentials(&self, index: Index) -> Option<Credentials> {
        Some(self.state().restores.find(index)?.credentials(self.state()))
    }

    /// Returns the prefixes that were not kept of the state before a restore, and its purged objects.
    pub fn unkept(&self, index: Index) -> (&[Text], impl Iterator<Item = (Kind, Text)>) {
        let kept = self.state().restores.find(index);
        let excluded = kept.map_or(&[][..], |kept| &kept.head.excluded);
        (excluded, kept.into_iter().flat_map(Kept::purged))
    }

    /// Returns what the undo of a restore would change. It visits all rows.
    ///
    /// # Errors
    /// If the replaced state is not kept.
    pub fn preview_undo(&self, undo: &UndoRestore) -> Result<(Reverted, SessionKeys), Error> {
        let mut live = self.state().clone();
        live.log_index += 1;
        let (after, session_keys) = live.before_restore(undo)?;
        Ok((live.preview(&after), session_keys))
    }
}
