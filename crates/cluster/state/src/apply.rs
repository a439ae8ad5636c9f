//! Applying commands to the state.

use std::collections::BTreeSet;

use model::history::HistoryOp;
use model::{ApplyResult, Command, CommandResponse, Error, Index, KvEntry, Text, Uuid};

use crate::budget::RowBudget;
use crate::changes::{ChangeKey, ChangeKind};
use crate::history::Recorder;
use crate::state::State;
use crate::tables::Table;
use crate::tables::catalog::Catalog;
use crate::tables::kv::tree_results;
use crate::watch::ChangeSet;

/// A side effect of a command that the leader has to handle.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Effect {
    /// A session was created, which may need a TTL timer.
    SessionCreated {
        /// The session's id.
        id: Uuid,
    },
    /// A session was destroyed, for whatever reason.
    SessionDestroyed {
        /// The session's id.
        id: Uuid,
    },
    /// A session lost keys whose lock-delay has to be started with [`Command::LockDelaysBegin`].
    LockDelaysPending,
    /// Keys or other objects were deleted. Their deletion is remembered until it is reaped.
    KeysDeleted {
        /// The index of the deletion.
        index: Index,
    },
    /// A restore has replaced the state, or so much of it that the leader has to check everything again.
    StateReplaced,
    /// The entry of a takeover has another phase, or has been written for the first time.
    PhaseChanged,
}

/// The context for applying one log entry: the state, the entry's index, and the collected changes and side effects.
#[derive(Debug)]
pub(crate) struct Applier<'a> {
    pub(crate) state: &'a mut State,
    pub(crate) index: Index,
    /// Whether the entry is a [`Command::KeepUnchanged`].
    pub(crate) keeps_unchanged: bool,
    /// The services whose tags such an entry has changed, as (lower-case node name, lower-case id).
    pub(crate) retagged: BTreeSet<(Text, Text)>,
    /// The rows for the entry's record.
    pub(crate) recorder: Recorder,
    /// The keys that the `get-tree` operations of a transaction may return.
    pub(crate) tree_results: RowBudget,
    changed: &'a mut ChangeSet,
    effects: &'a mut Vec<Effect>,
    /// Where `effects` has the effect of a deletion, if it has one.
    deletion_position: usize,
}

impl<'a> Applier<'a> {
    pub(crate) fn new(
        state: &'a mut State,
        index: Index,
        changed: &'a mut ChangeSet,
        effects: &'a mut Vec<Effect>,
    ) -> Self {
        Self {
            state,
            index,
            keeps_unchanged: false,
            retagged: BTreeSet::new(),
            recorder: Recorder::default(),
            tree_results: RowBudget::new(tree_results::LISTED_MAX),
            changed,
            effects,
            deletion_position: 0,
        }
    }
}

/// The shared operations. Those on a single table are in its file in `tables/`.
impl Applier<'_> {
    /// Applies a command. If it fails, the state is unchanged.
    ///
    /// Restores and reverts span several entries, and a takeover ends them, so [`crate::Store`] handles them instead.
    pub(crate) fn apply(&mut self, command: Command) -> ApplyResult {
        let result = self.change_rows(command);
        self.state.catalog.update_instances();
        result
    }

    fn change_rows(&mut self, command: Command) -> ApplyResult {
        match command {
            Command::Register(registration) => {
                self.register(&registration)?;
                Ok(CommandResponse::Nothing)
            }
            Command::Deregister(deregistration) => {
                self.deregister(&deregistration);
                Ok(CommandResponse::Nothing)
            }
            Command::KeepUnchanged(command) => {
                self.keeps_unchanged = true;
                self.change_rows(*command)
            }
            Command::Kv(op) => self.kv(&op),
            Command::AutopilotSet(set) => Ok(CommandResponse::Applied(self.set_autopilot(&set))),
            Command::LimitsSet(limits) => Ok(self.set_limits(&limits)),
            Command::FinishUpgrade(finish) => Ok(self.finish_upgrade(&finish)),
            Command::BackupRows(rows) => {
                self.state.backup_rows = Some(rows.into());
                Ok(CommandResponse::Nothing)
            }
            Command::BackupSet(settings) => {
                self.state.backup = Some(settings.into());
                Ok(CommandResponse::Nothing)
            }
            Command::Takeover(_) => {
                Err(Error::Internal("takeover applied to the tables".to_owned()))
            }
            Command::KvReplication(op) => self.kv_replication(op),
            Command::Txn(ops) => {
                let outcome = self.txn(&ops);
                self.unless_truncated(CommandResponse::Txn(outcome))
            }
            Command::CatalogTxn(ops) => {
                let outcome = self.catalog_txn(&ops);
                self.unless_truncated(CommandResponse::CatalogTxn(outcome))
            }
            Command::SessionCreate(session) => self.create_session(*session),
            Command::SessionDestroy(id) => {
                self.destroy_session(id);
                Ok(CommandResponse::Nothing)
            }
            Command::SessionExpire { id, term } => {
                self.expire_session(id, term);
                Ok(CommandResponse::Nothing)
            }
            Command::LockDelaysBegin(upto) => {
                let now_ms = self.state.clock_ms;
                self.state.lock_delays.start(upto, now_ms);
                Ok(CommandResponse::Nothing)
            }
            Command::Trust(change) => Ok(CommandResponse::Applied(self.change_trust(*change))),
            Command::Acl(op) => self.acl(*op),
            Command::AclSet(token) => self.set_token(*token),
            Command::AclDelete(id) => self.delete_token(&id.0),
            Command::AclReplicate(batch) => self.replicate_acls(batch),
            Command::QuerySet(set) => self.set_query(*set),
            Command::QueryDelete(id) => self.delete_query(id),
            Command::Coordinates(batch) => {
                self.coordinates(batch);
                Ok(CommandResponse::Nothing)
            }
            Command::TombstoneReap(upto) => {
                self.reap(upto);
                Ok(CommandResponse::Nothing)
            }
            Command::History(op) => match *op {
                HistoryOp::Configure(change) => Ok(self.configure_history(change)),
                HistoryOp::Recover(id) => Ok(self.recover_history(id)),
                HistoryOp::Purge(purge) => Ok(self.purge_history(purge)),
                HistoryOp::ForgetRestores(upto) => {
                    self.state.forget_kept(..=upto);
                    Ok(CommandResponse::Nothing)
                }
                HistoryOp::ForgetRestore(index) => {
                    self.state.forget_kept(index..=index);
                    Ok(CommandResponse::Nothing)
                }
                HistoryOp::Acknowledge(index) => {
                    self.state.restores.acknowledge(index);
                    Ok(CommandResponse::Nothing)
                }
                HistoryOp::SetBackup(settings) => {
                    self.will_write(crate::history::RowKey::Backup);
                    self.change_rows(Command::BackupSet(Box::new(settings)))
                }
                HistoryOp::Exported(index) => {
                    self.recorder.event(model::history::Image::Export(index));
                    Ok(CommandResponse::Nothing)
                }
                HistoryOp::Revert(_) | HistoryOp::UndoRestore(_) => {
                    Err(Error::Internal("revert applied to the live state".to_owned()))
                }
            },
            Command::RestoreBegin(_) | Command::RestoreChunk(_) | Command::RestoreCommit(_) => {
                Err(Error::Internal("restore command applied to the live state".to_owned()))
            }
        }
    }

    /// Records a write to a table.
    pub(crate) fn touch_table(&mut self, table: Table) {
        self.state.indexes.raise(table, self.index);
        self.changed.table(table);
    }

    /// Records the index of an object's change, and wakes its watchers.
    pub(crate) fn record_change(&mut self, kind: ChangeKind, name: &[u8]) {
        let subject = ChangeKey::new(kind, name);
        self.state.changes.insert(subject.clone(), self.index);
        self.changed.subject(subject);
    }

    /// Wakes the watchers of an object whose rows contain the index of the change.
    pub(crate) fn notify(&mut self, kind: ChangeKind, name: &[u8]) {
        self.changed.subject(ChangeKey::new(kind, name));
    }

    /// Wakes the watchers of the health of all services on a node, after a change of the node or of its own checks.
    pub(crate) fn notify_node_health(&mut self, node_lower: &Text) {
        self.changed.node(node_lower.clone());
    }

    /// Wakes the watchers of a key that was written or deleted.
    pub(crate) fn notify_key(&mut self, entry: KvEntry) {
        self.changed.entry(entry);
    }

    /// Wakes the watchers of all keys with a prefix, after their deletion.
    pub(crate) fn notify_prefix(&mut self, prefix: Text) {
        self.changed.tree(prefix);
    }

    /// Adds the side effect of a deletion, once per log entry.
    pub(crate) fn record_deletion(&mut self) {
        let effect = Effect::KeysDeleted { index: self.index };
        if self.effects.get(self.deletion_position) != Some(&effect) {
            self.deletion_position = self.effects.len();
            self.effects.push(effect);
        }
    }

    /// Adds a side effect for the leader.
    pub(crate) fn push_effect(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    /// Removes the records of deletions up to this index.
    fn reap(&mut self, upto: Index) {
        let keys = self.state.tombstones.reap(upto);
        let State { catalog, changes, .. } = &mut *self.state;
        let names = changes.reap(upto, |subject| is_gone(catalog, subject));
        self.state.reaped_index = self.state.reaped_index.max(keys).max(names);
    }

    /// Marks the start of a transaction, for [`rollback_to`](Self::rollback_to).
    pub(crate) fn mark(&self) -> (usize, usize) {
        (self.changed.mark(), self.effects.len())
    }

    /// Discards the changes and side effects recorded since the mark. The caller restores the state itself.
    pub(crate) fn rollback_to(&mut self, (changed, effects): (usize, usize)) {
        self.changed.truncate_entries(changed);
        self.effects.truncate(effects);
        self.recorder.rolled_back();
    }
}

/// Returns whether the object no longer exists, so that its last change may be removed.
fn is_gone(catalog: &Catalog, subject: &ChangeKey) -> bool {
    let (kind, name) = subject.split();
    let name = Text::from(name);
    let Some(kind) = ChangeKind::from_number(kind) else {
        return true;
    };
    match kind {
        ChangeKind::Instances | ChangeKind::Health => catalog.instances_of(&name).next().is_none(),
        ChangeKind::ServiceChecks => catalog.checks_of_service(&name).next().is_none(),
        ChangeKind::Node | ChangeKind::NodeChecks | ChangeKind::NodeSessions => {
            catalog.node(&name).is_none()
        }
        ChangeKind::Status => catalog.checks_in(&name).next().is_none(),
        ChangeKind::Table => *subject != ChangeKey::keys_restored(),
        // Existing rows contain the index of their last change.
        ChangeKind::Session | ChangeKind::Acl | ChangeKind::Query => true,
    }
}
