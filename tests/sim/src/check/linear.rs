//! Checks linearizability per key: each operation takes effect at one instant between its call and
//! its return.
//!
//! An operation with an unknown outcome may take effect at any time after its call, or never. If
//! its value was observed, it took effect before that observation. `key.rs` is the sequential model
//! of a key, and `search.rs` searches for a linearization.

mod key;
mod search;

use std::collections::{BTreeMap, BTreeSet};

use self::key::{KnownIndexes, Op, RestoredKey};
use self::search::{Step, search};
use super::{Restored, Violation};
use crate::history::{Action, GlobalAction, History, Moment, Operation, Outcome, Row, Value};

const PROPERTY: &str = "linearizable keys";

/// Reported when the search exceeds its limits: the history is neither proved nor refuted.
const UNDECIDED: &str = "undecided: linearizable keys";

/// The result of the search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Linearizability {
    /// A linearization exists.
    Linearizable,
    /// No linearization exists. The first listed operation fits no order of those that may precede
    /// it.
    NotLinearizable(Vec<String>),
    /// The search exceeded its limits.
    Undecided,
}

/// A verdict and what it cost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checked {
    /// The verdict.
    pub verdict: Linearizability,
    /// Steps of the search.
    pub steps: usize,
}

pub(super) fn keys_are_linearizable(
    history: &History,
    restored: Restored,
) -> Result<(), Violation> {
    let mut keys: BTreeMap<u32, Vec<&Operation>> = BTreeMap::new();
    for operation in &history.operations {
        keys.entry(operation.key).or_default().push(operation);
    }
    let mut undecided = Ok(());
    for (key, operations) in keys {
        let checked = check_key(key, &operations, history, restored);
        match checked.verdict {
            Linearizability::Linearizable => {}
            Linearizability::NotLinearizable(stuck) => {
                return Err(Violation::new(
                    PROPERTY,
                    format!(
                        "key {key}: no linearization exists; the search fails at the first of these operations:\n{}",
                        stuck.join("\n")
                    ),
                ));
            }
            // Continue, because another key may have a definite violation.
            Linearizability::Undecided => {
                undecided = Err(Violation::new(
                    UNDECIDED,
                    format!("key {key}: no order was found in {} steps", checked.steps),
                ));
            }
        }
    }
    undecided
}

/// Searches for a linearization of one key's operations together with the global operations.
///
/// No value may be written twice, and no session may be created twice.
pub fn check_key(
    key: u32,
    operations: &[&Operation],
    history: &History,
    restored: Restored,
) -> Checked {
    let sessions = Sessions::used(operations);
    let observations = Observations::of(key, operations, history);
    let mut steps: Vec<Step> = operations
        .iter()
        .filter_map(|operation| step_of(operation, &sessions, &observations))
        .collect();
    let mut archived: BTreeSet<Value> = BTreeSet::new();
    for global in &history.global_operations {
        let op = match global.action {
            GlobalAction::Begin(session) => sessions.bit(session).map(Op::Begin),
            GlobalAction::End { session, deletes } => {
                sessions.bit(session).map(|bit| Op::End { session, bit, deletes })
            }
            GlobalAction::Restore(generation) => match restored(generation, key) {
                // A restore into a cluster that has had no key yet is exact.
                Some(row)
                    if history.restores_renew_indexes && !observations.rows.contains(&row) =>
                {
                    let value =
                        Some(row.value).filter(|value| observations.values.contains_key(value));
                    Some(Op::RestoreAnew(value))
                }
                row => {
                    archived.extend(row.map(|row| row.value));
                    Some(Op::Restore(row))
                }
            },
            GlobalAction::RestorePart { generation, merges } => match restored(generation, key) {
                // Unobserved values are interchangeable.
                Some(row) => Some(Op::PutUnderLock(
                    Some(row.value).filter(|value| observations.values.contains_key(value)),
                )),
                None => (!merges).then_some(Op::Delete),
            },
        };
        let op = if history.restores_spare_living { op.map(sparing_living) } else { op };
        let returned = match global.action {
            _ if global.is_known => Some(global.returned),
            GlobalAction::Restore(generation) | GlobalAction::RestorePart { generation, .. } => {
                observations.generations.get(&generation).copied()
            }
            GlobalAction::Begin(_) | GlobalAction::End { .. } => None,
        };
        steps.extend(op.map(|op| Step {
            op,
            called: global.called,
            returned,
            description: format!("{global:?}"),
        }));
    }
    steps.sort_by_key(|step| step.called);
    search(&steps, &known_indexes(&steps, &observations, &archived))
}

/// Returns the step of a global operation in a cluster whose restores leave living sessions alone.
fn sparing_living(op: Op) -> Op {
    let restored = match op {
        Op::Restore(row) => RestoredKey::Exact(row),
        Op::Delete => RestoredKey::Exact(None),
        Op::RestoreAnew(value) | Op::PutUnderLock(value) => RestoredKey::Written(value),
        of_session => return of_session,
    };
    Op::RestoreUnlessHeld(restored)
}

/// Collects the rows and indexes that are known before the search.
fn known_indexes(
    steps: &[Step],
    observations: &Observations,
    archived: &BTreeSet<Value>,
) -> KnownIndexes {
    let mut known_indexes = KnownIndexes::default();
    for row in &observations.rows {
        known_indexes.observe(*row);
    }
    for step in steps {
        if let Op::Cas { expected, is_done: true, .. } | Op::DeleteCas { expected, is_done: true } =
            step.op
        {
            known_indexes.add_expected(expected);
        }
    }
    known_indexes.finish(archived);
    known_indexes
}

/// The sessions that were ever used with a key, each with its bit.
struct Sessions(Vec<u32>);

impl Sessions {
    fn used(operations: &[&Operation]) -> Self {
        let mut used: Vec<u32> = operations
            .iter()
            .filter_map(|operation| match operation.action {
                Action::Lock { session, .. } | Action::Unlock { session, .. } => Some(session),
                Action::Get
                | Action::Put(_)
                | Action::Cas { .. }
                | Action::Delete
                | Action::DeleteCas { .. } => None,
            })
            .collect();
        used.sort_unstable();
        used.dedup();
        assert!(used.len() <= 128, "a history with too many sessions");
        Self(used)
    }

    fn bit(&self, session: u32) -> Option<u128> {
        let position = self.0.binary_search(&session).ok()?;
        Some(1 << position)
    }
}

/// The first observation of each value and generation. The write took effect by then, whatever its
/// outcome.
#[derive(Default)]
struct Observations {
    values: BTreeMap<Value, Moment>,
    generations: BTreeMap<u64, Moment>,
    rows: Vec<Row>,
}

impl Observations {
    fn of(key: u32, operations: &[&Operation], history: &History) -> Self {
        let mut observations = Self::default();
        for operation in operations {
            if let Outcome::Found(Some(row)) = operation.outcome {
                observations.note(row, operation.returned);
            }
        }
        for sample in &history.samples {
            let first = observations.generations.entry(sample.generation);
            let first = first.or_insert(sample.at);
            *first = sample.at.min(*first);
            for (_, row) in sample.rows.iter().filter(|(seen, _)| *seen == key) {
                observations.note(*row, sample.at);
            }
        }
        observations
    }

    fn note(&mut self, row: Row, at: Moment) {
        let first = self.values.entry(row.value).or_insert(at);
        *first = at.min(*first);
        self.rows.push(row);
    }
}

/// Converts an operation to a search step. Returns `None` for an unanswered read.
fn step_of(
    operation: &Operation,
    sessions: &Sessions,
    observations: &Observations,
) -> Option<Step> {
    let written = match operation.action {
        Action::Put(value)
        | Action::Cas { value, .. }
        | Action::Lock { value, .. }
        | Action::Unlock { value, .. } => Some(value),
        Action::Get | Action::Delete | Action::DeleteCas { .. } => None,
    };
    // Unobserved values are interchangeable.
    let value = written.filter(|value| observations.values.contains_key(value));
    let returned = match operation.outcome {
        Outcome::Unknown => value.and_then(|value| observations.values.get(&value).copied()),
        Outcome::Applied(_) | Outcome::NoSession | Outcome::Found(_) => Some(operation.returned),
    };
    let is_done = match operation.outcome {
        Outcome::Unknown => true,
        Outcome::Applied(is_done) => is_done,
        Outcome::NoSession | Outcome::Found(_) => false,
    };
    let bit = |session| sessions.bit(session).unwrap_or(0);
    let op = match operation.action {
        Action::Get => match operation.outcome {
            Outcome::Found(row) => Op::Read(row),
            Outcome::Unknown | Outcome::Applied(_) | Outcome::NoSession => return None,
        },
        Action::Put(_) => Op::Put(value),
        Action::Cas { expected, .. } => Op::Cas { expected, value, is_done },
        Action::Delete => Op::Delete,
        Action::DeleteCas { expected } => Op::DeleteCas { expected, is_done },
        Action::Lock { session, .. } if operation.outcome == Outcome::NoSession => {
            Op::LockRefused { bit: bit(session) }
        }
        Action::Lock { session, .. } => Op::Lock { session, bit: bit(session), value, is_done },
        Action::Unlock { session, .. } => Op::Unlock { session, bit: bit(session), value, is_done },
    };
    Some(Step { op, called: operation.called, returned, description: format!("{operation:?}") })
}

#[cfg(test)]
mod tests;
