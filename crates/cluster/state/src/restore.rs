//! Restores, whose records arrive as log entries: a separate state is built, and the commit makes it the current one.
//!
//! Only log entries have an effect, so all servers commit or abort a restore at the same entry.

use model::history::{SessionKeys, TimelineEnd};
use model::{
    Error, Index, RESTORE_OPEN_MAX_MS, RestoreBegin, RestoreChunk, RestoreCommit, RestorePart, Uuid,
};
use wire::sha256::Hasher;

use crate::archive::{INDEX_MAX, Loader};
use crate::state::State;

mod changes;
mod kept;
mod keys;
mod living;
mod packed;
mod part;
mod undo;

pub(crate) use changes::pairs;
pub(crate) use kept::Kept;
pub(crate) use packed::{Packer, Section};
pub(crate) use part::deletes_missing;
pub(crate) use undo::Restores;

/// A restore that is not committed yet.
pub(crate) struct OpenRestore {
    id: Uuid,
    term: u64,
    begun_ms: u64,
    /// The highest index in the archive's header and metadata.
    archive_index: Index,
    /// The index in its metadata.
    snapshot_index: Index,
    chunks: u32,
    hash: Hasher,
    loader: Loader,
    /// The part of the state to restore; `None` for all of it.
    part: Option<RestorePart>,
    follows: Vec<TimelineEnd>,
}

/// The completely loaded state of a restore.
pub(crate) enum RestoredState {
    /// Replaces the current state.
    State(State),
    /// Is merged into the current state.
    Part(State, RestorePart),
}

impl std::fmt::Debug for OpenRestore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenRestore")
            .field("id", &self.id)
            .field("term", &self.term)
            .field("chunks", &self.chunks)
            .finish_non_exhaustive()
    }
}

impl OpenRestore {
    pub(crate) fn begin(begin: &RestoreBegin, term: u64, now_ms: u64) -> Result<Self, Error> {
        let claimed = begin.last_index.max(begin.snapshot_index);
        check_index(claimed)?;
        Ok(Self {
            id: begin.id,
            term,
            begun_ms: now_ms,
            archive_index: claimed,
            snapshot_index: begin.snapshot_index,
            chunks: 0,
            hash: Hasher::default(),
            loader: Loader::new(begin.last_index),
            part: begin.part.clone(),
            follows: begin.follows.clone(),
        })
    }

    /// Returns whether an entry with this term and time can continue the restore.
    pub(crate) fn is_current(&self, term: u64, now_ms: u64) -> bool {
        self.term == term && now_ms.saturating_sub(self.begun_ms) <= RESTORE_OPEN_MAX_MS
    }

    pub(crate) fn has_id(&self, id: Uuid) -> bool {
        self.id == id
    }

    pub(crate) fn adopt(&mut self, state: State) {
        self.loader.adopt(state);
    }

    /// Loads the next chunk. After an error the restore can't be continued.
    pub(crate) fn add_chunk(&mut self, chunk: &RestoreChunk, live: &State) -> Result<(), Error> {
        if chunk.sequence != self.chunks {
            return Err(Error::Invalid(format!(
                "got chunk {} of restore {}, expected chunk {}",
                chunk.sequence, self.id, self.chunks
            )));
        }
        self.loader
            .add_records_beside(&chunk.records, &live.kv)
            .map_err(|error| Error::Invalid(error.to_string()))?;
        self.hash.update(&chunk.records);
        self.chunks = self
            .chunks
            .checked_add(1)
            .ok_or_else(|| Error::Invalid(format!("restore {} has too many chunks", self.id)))?;
        Ok(())
    }

    /// Checks the number and hash of the chunks, and returns the loaded state. A full one is ready to replace `live`.
    pub(crate) fn commit(
        self,
        commit: &RestoreCommit,
        live: &State,
    ) -> Result<(RestoredState, SessionKeys), Error> {
        if commit.chunks != self.chunks {
            return Err(Error::Invalid(format!(
                "restore {} is incomplete: got {} of {} chunks",
                self.id, self.chunks, commit.chunks
            )));
        }
        if self.hash.finish() != commit.hash {
            return Err(Error::Invalid(format!(
                "checksum mismatch in the chunks of restore {}",
                self.id
            )));
        }
        let mut state = self.loader.finish();
        state.adapt_rows(live.finished);
        let mut session_keys = SessionKeys::default();
        if let Some(rule) = commit.terms.and_then(|terms| terms.locks) {
            session_keys = state.spare_living(live, rule, self.part.as_ref());
        }
        if let Some(part) = self.part {
            return Ok((RestoredState::Part(state, part), session_keys));
        }
        state.succeed(live, self.archive_index, &self.follows)?;
        state.keep_takeover(live, self.snapshot_index);
        if commit.terms.is_some() {
            state.sessions.keep_lists(&live.sessions);
        }
        if commit.terms.is_some() && live.has_had_keys() {
            state.succeed_keys(live);
        }
        Ok((RestoredState::State(state), session_keys))
    }
}

impl State {
    /// Gives a loaded state its index, and what a restore keeps of the state that it replaces.
    fn succeed(
        &mut self,
        live: &Self,
        archive_index: Index,
        follows: &[TimelineEnd],
    ) -> Result<(), Error> {
        let state = self;
        state.autopilot.clone_from(&live.autopilot);
        if live.trust.authority().is_some() {
            state.trust = live.trust.clone();
            state.acls = live.trust.keep_tokens(&live.acls, &state.acls);
        }
        state.acls.was_bootstrapped |= live.acls.was_bootstrapped || live.proves_bootstrap();
        state.lane_limits = live.lane_limits;
        state.backup.clone_from(&live.backup);
        state.backup_rows.clone_from(&live.backup_rows);
        state.history.clone_from(&live.history);
        state.restores.clone_from(&live.restores);
        state.takeover.clone_from(&live.takeover);
        state.finished = live.finished;
        state.follows.clone_from(&live.follows);
        state.follow(follows);
        // Rows may have higher indexes than the header claims, and blocking queries compare with those.
        let newest = state.indexes.newest();
        check_index(newest)?;
        let own = live.user_index(live.log_index);
        let index = own.max(archive_index + 1).max(newest + 1);
        state.log_index = live.log_index;
        state.term = live.term;
        state.clock_ms = live.clock_ms;
        state.index_offset = index - live.log_index;
        state.restore_index = index;
        // A rebuild has no table of its own yet, and takes that of its backup.
        let removed =
            if live.removed_tokens.is_empty() { &*state } else { live }.removed_tokens.clone();
        state.succeed_tokens(&live.acls, removed, index);
        state.note_unrecorded(archive_index);
        state.saved_in = None;
        Ok(())
    }
}

fn check_index(index: Index) -> Result<(), Error> {
    if index > INDEX_MAX {
        return Err(Error::Invalid(format!("index {index} in the archive is too large")));
    }
    Ok(())
}
