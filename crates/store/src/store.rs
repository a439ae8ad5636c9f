//! The store: the replicated state and its single writer.

use std::io;

use model::{
    ApplyResult, Command, CommandResponse, Error, Index, LogEntry, RestoreBegin, RestoreChunk,
    RestoreCommit, Uuid,
};
use protocol::Leveled as _;

use crate::apply::{Applier, Effect};
use crate::budget::RowBudget;
use crate::checkpoint::{self, LoadError};
use crate::cost;
use crate::digest::Digest;
use crate::restore::{OpenRestore, RestoredState};
use crate::state::State;
use crate::view::{StoreReader, View};
use crate::watch::{ChangeSet, Wakeups};

/// The result of applying a log entry.
#[derive(Debug, Clone, PartialEq)]
pub struct Applied {
    /// The entry's index as the API shows it.
    pub index: Index,
    /// The response to the proposer.
    pub result: ApplyResult,
    /// The follow-up work for the leader.
    pub effects: Vec<Effect>,
}

/// The replicated state with its writer. There is one, and it writes; everybody else reads through [`StoreReader`].
#[derive(Debug)]
pub struct Store {
    state: State,
    version: u64,
    changed: ChangeSet,
    restore: Option<OpenRestore>,
    reader: StoreReader,
}

impl Default for Store {
    fn default() -> Self {
        Self::new()
    }
}

impl Store {
    /// Creates an empty state at the start of the log.
    pub fn new() -> Self {
        let state = State::default();
        Self {
            reader: StoreReader::new(View::new(0, state.clone())),
            state,
            version: 0,
            changed: ChangeSet::default(),
            restore: None,
        }
    }

    /// Applies a log entry. Readers see the change after [`Store::publish`].
    ///
    /// An entry whose result is an error counts as applied, too. All servers return the same error.
    pub fn apply(&mut self, log_index: u64, term: u64, entry: LogEntry) -> Applied {
        self.state.clock_ms = self.state.clock_ms.max(entry.at_ms);
        self.state.lock_delays.expire(self.state.clock_ms);
        self.advance(log_index, term);
        self.state.format = self.state.format.max(entry.command.level().format());
        let mut effects = Vec::new();
        let result = match entry.command {
            Command::RestoreBegin(begin) => self.begin_restore(&begin),
            Command::RestoreChunk(chunk) => self.add_restore_chunk(&chunk),
            Command::RestoreCommit(commit) => self.commit_restore(&commit, &mut effects),
            command @ (Command::Register(_)
            | Command::Deregister(_)
            | Command::KeepUnchanged(_)
            | Command::Kv(_)
            | Command::Txn(_)
            | Command::CatalogTxn(_)
            | Command::KvReplication(_)
            | Command::AutopilotSet(_)
            | Command::LimitsSet(_)
            | Command::SessionCreate(_)
            | Command::SessionDestroy(_)
            | Command::SessionExpire { .. }
            | Command::LockDelaysBegin(_)
            | Command::AclSet(_)
            | Command::AclDelete(_)
            | Command::AclReplicate(_)
            | Command::Acl(_)
            | Command::QuerySet(_)
            | Command::QueryDelete(_)
            | Command::Coordinates(_)
            | Command::TombstoneReap(_)) => {
                let index = self.state.user_index(log_index);
                Applier::new(&mut self.state, index, &mut self.changed, &mut effects).apply(command)
            }
        };
        self.changed.coarsen();
        Applied { index: self.state.user_index(log_index), result, effects }
    }

    /// Charges the estimated work of applying a command to a budget.
    pub fn charge(&self, command: &Command, budget: &RowBudget) {
        cost::charge(&self.state, command, budget);
    }

    /// Advances the log position over an entry without a command.
    pub fn advance(&mut self, log_index: u64, term: u64) {
        self.state.log_index = log_index;
        self.state.term = term;
        // Abort a restore whose leader has lost its term, or that takes too long.
        let now_ms = self.state.clock_ms;
        self.restore.take_if(|restore| !restore.is_current(term, now_ms));
    }

    fn begin_restore(&mut self, begin: &RestoreBegin) -> ApplyResult {
        self.restore = None;
        let State { term, clock_ms, .. } = self.state;
        self.restore = Some(OpenRestore::begin(begin, term, clock_ms)?);
        Ok(CommandResponse::Nothing)
    }

    fn add_restore_chunk(&mut self, chunk: &RestoreChunk) -> ApplyResult {
        let mut restore = self.take_restore(chunk.id)?;
        restore.add_chunk(chunk)?;
        self.restore = Some(restore);
        Ok(CommandResponse::Nothing)
    }

    fn commit_restore(&mut self, commit: &RestoreCommit, effects: &mut Vec<Effect>) -> ApplyResult {
        let restore = self.take_restore(commit.id)?;
        match restore.commit(commit, &self.state)? {
            RestoredState::State(state) => {
                self.state = state;
                self.changed.mark_everything();
                effects.push(Effect::StateReplaced);
            }
            RestoredState::Part(loaded, part) => {
                // Apply it to a copy, so that an error halfway changes nothing. The copy shares all unchanged data.
                let mut state = self.state.clone();
                let (mut changed, mut part_effects) = (ChangeSet::default(), Vec::new());
                let index = state.user_index(state.log_index);
                Applier::new(&mut state, index, &mut changed, &mut part_effects)
                    .restore_part(&loaded, &part)?;
                self.state = state;
                self.changed.merge(changed);
                effects.append(&mut part_effects);
            }
        }
        Ok(CommandResponse::Nothing)
    }

    /// Takes the open restore if it has this id. Otherwise the leader has started another restore, so the open one is
    /// dropped.
    fn take_restore(&mut self, id: Uuid) -> Result<OpenRestore, Error> {
        self.restore
            .take()
            .filter(|restore| restore.has_id(id))
            .ok_or_else(|| Error::Invalid(format!("restore {id} is not in progress")))
    }

    /// Makes all applied entries visible to readers, and returns the blocking queries that they concern.
    ///
    /// Call it once per batch: publishing a version for each entry would be expensive.
    pub fn publish(&mut self) -> Wakeups {
        self.version += 1;
        let view = View::new(self.version, self.state.clone());
        self.reader.publish(view, &mut self.changed)
    }

    /// Returns the index of the last applied log entry, published or not, and the digest at that entry.
    pub fn digest(&self) -> (u64, Digest) {
        (self.state.log_index, Digest::running(&self.state))
    }

    /// Returns the handle for readers.
    pub fn reader(&self) -> StoreReader {
        self.reader.clone()
    }

    /// Returns whether a restore is in progress. No checkpoint may be taken meanwhile, since checkpoints don't include the
    /// restored data.
    pub fn has_open_restore(&self) -> bool {
        self.restore.is_some()
    }

    /// Returns an immutable view of all applied entries, published or not, in constant time.
    pub fn freeze(&self) -> View {
        View::new(self.version, self.state.clone())
    }

    /// Replaces the state with a checkpoint, makes it visible and wakes all blocking queries.
    ///
    /// # Errors
    /// [`LoadError`] if the checkpoint can't be read. The state is unchanged then.
    pub fn install(&mut self, source: &mut dyn io::Read) -> Result<(), LoadError> {
        self.state = checkpoint::read(source)?;
        self.restore = None;
        self.changed.mark_everything();
        self.publish();
        Ok(())
    }
}
