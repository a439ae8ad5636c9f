//! The store: the replicated state and its single writer.

use std::io;

use model::history::{HistoryOp, Origin, Restored, Revert, UndoRestore};
use model::takeover::{Change, Phase};
use model::{
    ApplyResult, Command, CommandResponse, Error, Index, LogEntry, RestoreBegin, RestoreChunk,
    RestoreCommit, Uuid,
};

use crate::apply::{Applier, Effect};
use crate::budget::RowBudget;
use crate::checkpoint::{self, LoadError};
use crate::cost;
use crate::digest::Digest;
use crate::history::{self, OpenRevert, Recorder, WholeRecord};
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
    /// The rows that it has changed, while history is enabled.
    pub record: Option<WholeRecord>,
}

/// What applying an entry collects beside its result.
#[derive(Default)]
struct Outputs {
    effects: Vec<Effect>,
    recorder: Recorder,
}

/// The replicated state with its writer. There is one, and it writes; everybody else reads through [`StoreReader`].
#[derive(Debug)]
pub struct Store {
    state: State,
    version: u64,
    changed: ChangeSet,
    restore: Option<OpenRestore>,
    revert: Option<OpenRevert>,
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
            revert: None,
        }
    }

    /// Applies a log entry. Readers see the change after [`Store::publish`].
    ///
    /// An entry whose result is an error counts as applied, too. All servers return the same error.
    pub fn apply(&mut self, log_index: u64, term: u64, entry: LogEntry) -> Applied {
        self.state.clock_ms = self.state.clock_ms.max(entry.at_ms);
        self.state.lock_delays.expire(self.state.clock_ms);
        self.advance(log_index, term);
        let (operation, mut outputs) = (history::operation(&entry.command), Outputs::default());
        let phase = self.state.phase();
        let result = match entry.command {
            command if phase != Phase::Serving && !phase.applies(&command) => {
                Err(Error::NotServing(phase))
            }
            Command::Takeover(change) => Ok(self.set_takeover(*change, &mut outputs)),
            Command::RestoreBegin(begin) => self.begin_restore(&begin),
            Command::RestoreChunk(chunk) => self.add_restore_chunk(&chunk),
            Command::RestoreCommit(commit) => self.commit_restore(&commit, &mut outputs),
            Command::History(op) => match *op {
                HistoryOp::Revert(part) => self.revert(part, &mut outputs),
                HistoryOp::UndoRestore(undo) => self.undo_restore(&undo, &mut outputs),
                op => self.apply_command(Command::History(Box::new(op)), &mut outputs),
            },
            command => self.apply_command(command, &mut outputs),
        };
        let record = outputs.recorder.finish(&mut self.state, operation, entry.stamp);
        Applied {
            index: self.state.user_index(log_index),
            result,
            effects: outputs.effects,
            record,
        }
    }

    fn set_takeover(&mut self, change: Change, outputs: &mut Outputs) -> CommandResponse {
        let (before, after) = (self.state.takeover.as_ref().map(|it| it.phase), change.phase);
        if !self.state.set_takeover(change) {
            return CommandResponse::Applied(false);
        }
        // A restore that has begun under another entry must not replace what clients write from now on.
        if before.unwrap_or_default() != Phase::Serving || after != Phase::Serving {
            (self.restore, self.revert) = (None, None);
        }
        if before != Some(after) {
            outputs.effects.push(Effect::PhaseChanged);
            if after == Phase::Awaiting {
                self.changed.mark_everything();
            }
        }
        CommandResponse::Applied(true)
    }

    fn apply_command(&mut self, command: Command, outputs: &mut Outputs) -> ApplyResult {
        let index = self.state.user_index(self.state.log_index);
        let mut applier =
            Applier::new(&mut self.state, index, &mut self.changed, &mut outputs.effects);
        let result = applier.apply(command);
        outputs.recorder = applier.recorder;
        result
    }

    /// Changes a copy of the state, which shares all unchanged data, so that an error halfway changes nothing.
    fn apply_to_copy<T>(
        &mut self,
        outputs: &mut Outputs,
        change: impl FnOnce(&mut Applier<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut state = self.state.clone();
        let (mut changed, mut effects) = (ChangeSet::default(), Vec::new());
        let index = state.user_index(state.log_index);
        let mut applier = Applier::new(&mut state, index, &mut changed, &mut effects);
        let result = change(&mut applier)?;
        *outputs = Outputs { recorder: applier.recorder, effects };
        self.state = state;
        self.changed.merge(changed);
        Ok(result)
    }

    fn revert(&mut self, part: Revert, outputs: &mut Outputs) -> ApplyResult {
        let Some((revert, keys)) = OpenRevert::collect(&mut self.revert, &self.state, part)? else {
            return Ok(CommandResponse::Nothing);
        };
        let outcome = match self.state.check_revert(&revert, &keys) {
            Ok(()) => {
                Ok(self.apply_to_copy(outputs, |applier| applier.revert(&revert.rows, keys))?)
            }
            Err(refusal) => Err(refusal),
        };
        Ok(CommandResponse::Reverted(Box::new(outcome)))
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
        self.revert.take_if(|revert| !revert.is_current(term, now_ms));
    }

    fn begin_restore(&mut self, begin: &RestoreBegin) -> ApplyResult {
        self.restore = None;
        let State { term, clock_ms, .. } = self.state;
        self.restore = Some(OpenRestore::begin(begin, term, clock_ms)?);
        Ok(CommandResponse::Nothing)
    }

    fn add_restore_chunk(&mut self, chunk: &RestoreChunk) -> ApplyResult {
        let mut restore = self.take_restore(chunk.id)?;
        restore.add_chunk(chunk, &self.state)?;
        self.restore = Some(restore);
        Ok(CommandResponse::Nothing)
    }

    fn commit_restore(&mut self, commit: &RestoreCommit, outputs: &mut Outputs) -> ApplyResult {
        let restore = self.take_restore(commit.id)?;
        let live = self.state.clone();
        let terms = commit.terms.filter(|_| !live.is_blank());
        let (loaded, session_keys) = restore.commit(commit, &live)?;
        let restored = match loaded {
            RestoredState::State(mut state) => {
                let restored = terms.map(|terms| state.keep_replaced(&live, terms, false));
                self.replace_state(state, commit.id, outputs);
                restored
            }
            RestoredState::Part(loaded, part) => {
                self.apply_to_copy(outputs, |applier| applier.restore_part(loaded, &part))?;
                terms.map(|terms| self.state.note_part(&live, &part, terms))
            }
        };
        let Some(restored) = restored else { return Ok(CommandResponse::Nothing) };
        Ok(CommandResponse::Restored(Box::new(Restored { session_keys, ..restored })))
    }

    fn undo_restore(&mut self, undo: &UndoRestore, outputs: &mut Outputs) -> ApplyResult {
        let (state, restored) = self.state.undo_restore(undo)?;
        self.replace_state(state, undo.id, outputs);
        Ok(CommandResponse::Restored(Box::new(restored)))
    }

    /// Makes a restored state the current one. With history, it begins the timeline with this id.
    fn replace_state(&mut self, state: State, timeline: Uuid, outputs: &mut Outputs) {
        self.state = state;
        self.state.measure_kept();
        self.changed.mark_everything();
        outputs.effects.push(Effect::StateReplaced);
        if let Some(history) = &self.state.history {
            let (timeline, excluded) =
                ((timeline, Origin::Restore), history.timeline.exclude_prefixes.clone());
            history::start_timeline(&mut self.state, &mut outputs.recorder, timeline, excluded);
        }
    }

    /// Takes the open restore if it has this id. Otherwise the leader has started another restore, so the open one is
    /// dropped.
    fn take_restore(&mut self, id: Uuid) -> Result<OpenRestore, Error> {
        self.restore
            .take()
            .filter(|restore| restore.has_id(id))
            .ok_or_else(|| Error::Invalid(format!("restore {id} is not in progress")))
    }

    /// Gives the open restore a whole state in place of chunks.
    ///
    /// The log then doesn't lead to the state. So this is for a server that is alone, and replaces its log by a checkpoint.
    pub fn fill_restore(&mut self, built: &View) {
        if let Some(restore) = &mut self.restore {
            restore.adopt(built.state().clone());
        }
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

    /// Estimates the bytes that restores have added to a checkpoint since one was installed, by keeping the replaced keys.
    pub fn kept_bytes(&self) -> u64 {
        self.state.restores.kept.iter().map(|it| it.added_bytes).sum()
    }

    /// Returns the handle for readers.
    pub fn reader(&self) -> StoreReader {
        self.reader.clone()
    }

    /// Returns whether a restore, or a revert with several parts, is in progress. No checkpoint may be taken meanwhile,
    /// since checkpoints don't include their data.
    pub fn has_open_restore(&self) -> bool {
        self.restore.is_some() || self.revert.is_some()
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
        (self.restore, self.revert) = (None, None);
        self.changed.mark_everything();
        self.publish();
        Ok(())
    }
}
