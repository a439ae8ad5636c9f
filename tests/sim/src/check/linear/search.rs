//! The search for a linearization.
//!
//! The search passes once over all calls and returns in time order. It keeps a set of *candidates*,
//! each a state of the key plus the open steps that are already linearized. A step is linearized
//! just in time: at its own return, or at the return of a step that depends on it. Memory is
//! bounded by the candidates of one instant, however long the history is.
//!
//! Four rules keep the set small without losing a linearization:
//! - A read-only step is linearized as soon as it fits, since nothing can depend on it.
//! - Indeterminate steps, which may take effect late or never, are counted in groups with equal
//!   effect.
//! - A row is not replaced while reads of it are outstanding, since no row occurs twice.
//! - A candidate is dropped if another dominates it: it has the same row and writes, and has used
//!   no more indeterminate steps.

use std::collections::{BTreeMap, VecDeque};

use super::key::{KnownIndexes, ModelRow, Op, RestoredKey, State};
use super::{Checked, Linearizability};
use crate::history::{Moment, seconds};

/// Maximum candidate comparisons per key, which take a few seconds. A typical step needs some tens.
const STEPS_MAX: usize = 200_000_000;

/// Maximum number of candidates at one time. Each takes a few hundred bytes.
const CANDIDATES_MAX: usize = 200_000;

/// Maximum number of concurrent steps with a known outcome, one bit each.
const OPEN_MAX: usize = 128;

/// Number of steps of each kind in a failure report.
const SHOWN: usize = 6;

/// An operation on a key, with its timing.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) op: Op,
    pub(super) called: Moment,
    /// When it returned; `None` if it is indeterminate.
    pub(super) returned: Option<Moment>,
    pub(super) description: String,
}

/// Searches for a linearization of `steps`.
pub(super) fn search(steps: &[Step], known_indexes: &KnownIndexes) -> Checked {
    let mut search = Search::new(steps, known_indexes);
    let verdict = match search.run() {
        Ok(()) => Linearizability::Linearizable,
        Err(end) => end.into(),
    };
    Checked { verdict, steps: search.count }
}

/// The reason why a search stops early.
enum End {
    Stuck(Vec<String>),
    TooLong,
}

impl From<End> for Linearizability {
    fn from(end: End) -> Self {
        match end {
            End::Stuck(description) => Self::NotLinearizable(description),
            End::TooLong => Self::Undecided,
        }
    }
}

/// A call or a return. Calls sort first, so steps that touch at one instant are concurrent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Call,
    Return,
}

/// A group of indeterminate steps with equal effect.
struct IndeterminateGroup {
    op: Op,
    limit: Limit,
    /// How many were called so far.
    called: u16,
}

/// How often the steps of an indeterminate group may take effect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Limit {
    /// Once per call.
    Calls,
    /// Once per call, and only while this session exists.
    CallsWhile(u128),
    /// Not counted, because the precondition can hold only once.
    Precondition,
}

/// A possible linearization of the history so far.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Candidate {
    state: State,
    /// The open steps that are linearized, one bit each.
    done: u128,
    /// The number of linearized steps of each indeterminate group.
    used: Box<[u16]>,
}

struct Search<'a> {
    steps: &'a [Step],
    known_indexes: &'a KnownIndexes,
    groups: Vec<IndeterminateGroup>,
    /// The group of each indeterminate step.
    group_of: Vec<Option<usize>>,
    /// The steps with a known outcome that were called and have not returned.
    open: [Option<usize>; OPEN_MAX],
    /// The open steps that are read-only, one bit each.
    read_only: u128,
    /// How many reads of each row were not yet called.
    future_reads: BTreeMap<ModelRow, usize>,
    /// Sessions that were certainly created.
    created: u128,
    /// Sessions for which an indeterminate destroy was called.
    may_end: u128,
    candidates: Vec<Candidate>,
    /// The finished steps, in order of return.
    finished: Vec<usize>,
    count: usize,
}

impl<'a> Search<'a> {
    fn new(steps: &'a [Step], known_indexes: &'a KnownIndexes) -> Self {
        let restored: Vec<u64> = steps
            .iter()
            .filter_map(|step| match step.op {
                Op::Restore(row) | Op::RestoreUnlessHeld(RestoredKey::Exact(row)) => {
                    row.map(|row| row.modify)
                }
                _ => None,
            })
            .collect();
        let mut groups: Vec<IndeterminateGroup> = Vec::new();
        let group_of = steps
            .iter()
            .map(|step| {
                // An indeterminate read-only step constrains nothing.
                if step.returned.is_some() || step.op.is_read_only() {
                    return None;
                }
                let known = groups.iter().position(|group| group.op == step.op);
                Some(known.unwrap_or_else(|| {
                    groups.push(IndeterminateGroup {
                        op: step.op,
                        limit: limit(&step.op, &restored),
                        called: 0,
                    });
                    groups.len() - 1
                }))
            })
            .collect();
        let mut future_reads = BTreeMap::new();
        for row in steps.iter().filter_map(|step| step.op.row()) {
            *future_reads.entry(row).or_insert(0) += 1;
        }
        let first =
            Candidate { state: State::default(), done: 0, used: vec![0; groups.len()].into() };
        Self {
            steps,
            known_indexes,
            groups,
            group_of,
            open: [None; OPEN_MAX],
            read_only: 0,
            future_reads,
            created: 0,
            may_end: 0,
            candidates: vec![first],
            finished: Vec::new(),
            count: 0,
        }
    }

    fn run(&mut self) -> Result<(), End> {
        let steps = self.steps;
        let mut events: Vec<(Moment, Event, usize)> = Vec::new();
        for (number, step) in steps.iter().enumerate() {
            events.push((step.called, Event::Call, number));
            if let Some(returned) = step.returned {
                events.push((returned, Event::Return, number));
            }
        }
        events.sort_unstable();
        for (_, event, step) in events {
            match event {
                Event::Call => self.call(step)?,
                Event::Return => self.finish(step)?,
            }
        }
        Ok(())
    }

    fn call(&mut self, step: usize) -> Result<(), End> {
        let op = self.steps[step].op;
        if self.steps[step].returned.is_none() {
            if let Some(group) = self.group_of[step] {
                let called = &mut self.groups[group].called;
                *called = called.saturating_add(1);
            }
            if let Op::End { bit, .. } = op {
                self.may_end |= bit;
            }
            return Ok(());
        }
        let free = self.open.iter().position(Option::is_none);
        let position = free.ok_or(End::TooLong)?;
        self.open[position] = Some(step);
        if let Some(left) = op.row().and_then(|row| self.future_reads.get_mut(&row)) {
            *left -= 1;
        }
        if op.is_read_only() {
            self.read_only |= 1 << position;
            for candidate in &mut self.candidates {
                if candidate.state.admits(&op) {
                    candidate.done |= 1 << position;
                }
            }
        }
        Ok(())
    }

    /// Handles a step's return: extends every candidate in all possible orders until the step is
    /// linearized.
    fn finish(&mut self, step: usize) -> Result<(), End> {
        let position = self.open.iter().position(|open| *open == Some(step));
        // If the step is not open, its value was observed before it was called.
        let position = position.ok_or_else(|| End::Stuck(self.stuck(step, None)))?;
        let bit = 1_u128 << position;
        let mut candidates = CandidateSet::new(self.read_only, self.may_end);
        let mut queue = VecDeque::new();
        for candidate in std::mem::take(&mut self.candidates) {
            if candidates.add(&candidate) {
                queue.push_back(candidate);
            }
        }
        let before = queue.front().cloned();
        let mut successors = Vec::new();
        // Candidates with fewer indeterminate steps go first, because they dominate most others.
        while let Some(candidate) = queue.pop_front() {
            if candidate.done & bit != 0 || !candidates.has(&candidate) {
                continue;
            }
            self.expand(&candidate, &mut successors);
            for (is_indeterminate, next) in successors.drain(..) {
                if !candidates.add(&next) {
                    continue;
                }
                if is_indeterminate {
                    queue.push_back(next);
                } else {
                    queue.push_front(next);
                }
            }
            if candidates.count > CANDIDATES_MAX || self.count + candidates.comparisons > STEPS_MAX
            {
                self.count += candidates.comparisons;
                return Err(End::TooLong);
            }
        }
        self.count += candidates.comparisons;
        self.candidates = candidates.into_done(bit);
        if self.candidates.is_empty() {
            return Err(End::Stuck(self.stuck(step, before.as_ref())));
        }
        self.open[position] = None;
        self.read_only &= !bit;
        if let Op::Begin(session) = self.steps[step].op {
            self.created |= session;
        }
        self.finished.push(step);
        Ok(())
    }

    /// Appends the candidates that are one write further, each with whether that write is
    /// indeterminate.
    fn expand(&self, candidate: &Candidate, successors: &mut Vec<(bool, Candidate)>) {
        let mut states = Vec::new();
        let is_row_needed = self.is_row_needed(candidate);
        let is_allowed = |next: &State| !is_row_needed || next.row == candidate.state.row;
        for (position, step) in self.open.iter().enumerate() {
            let Some(step) = *step else { continue };
            let bit = 1 << position;
            if (candidate.done | self.read_only) & bit != 0 {
                continue;
            }
            candidate.state.apply(&self.steps[step].op, self.known_indexes, &mut states);
            for state in states.drain(..).filter(is_allowed) {
                let next = self.advance(state, candidate.done | bit, candidate.used.clone());
                successors.push((false, next));
            }
        }
        for (number, group) in self.groups.iter().enumerate() {
            let is_left = match group.limit {
                Limit::Calls | Limit::CallsWhile(_) => candidate.used[number] < group.called,
                Limit::Precondition => group.called > 0,
            };
            if !is_left {
                continue;
            }
            candidate.state.apply(&group.op, self.known_indexes, &mut states);
            for state in states.drain(..).filter(is_allowed) {
                if state == candidate.state {
                    continue;
                }
                let mut used = candidate.used.clone();
                if group.limit != Limit::Precondition {
                    used[number] += 1;
                }
                successors.push((true, self.advance(state, candidate.done, used)));
            }
        }
    }

    /// Whether a read of the current row is outstanding.
    fn is_row_needed(&self, candidate: &Candidate) -> bool {
        let Some(row) = candidate.state.row else {
            return false;
        };
        let is_open = |position: usize| candidate.done & (1 << position) == 0;
        self.future_reads.get(&row).is_some_and(|left| *left > 0)
            || self.open.iter().enumerate().any(|(position, step)| {
                let seen = step.and_then(|step| self.steps[step].op.row());
                seen == Some(row) && is_open(position)
            })
    }

    /// Builds the candidate for a new state, and linearizes all read-only steps that fit it.
    fn advance(&self, state: State, done: u128, used: Box<[u16]>) -> Candidate {
        let mut candidate = Candidate { state, done, used };
        let mut read_only = self.read_only & !done;
        while read_only != 0 {
            let position = read_only.trailing_zeros();
            read_only &= read_only - 1;
            let step = self.open[position as usize].map(|step| &self.steps[step]);
            if step.is_some_and(|step| state.admits(&step.op)) {
                candidate.done |= 1 << position;
            }
        }
        // Steps of an ended session cannot take effect any more, so they count as used.
        for (used, group) in candidate.used.iter_mut().zip(&self.groups) {
            if let Limit::CallsWhile(session) = group.limit
                && self.created & session != 0
                && state.alive & session == 0
            {
                *used = u16::MAX;
            }
        }
        candidate
    }

    /// Describes a step that cannot be linearized, with its context.
    fn stuck(&self, step: usize, candidate: Option<&Candidate>) -> Vec<String> {
        let description = |step: usize| &self.steps[step].description;
        let mut lines = vec![format!("  {}", description(step))];
        let open = self.open.iter().enumerate();
        let others = open.filter_map(|(position, other)| {
            let is_done = candidate.is_some_and(|candidate| candidate.done & (1 << position) != 0);
            other.filter(|other| *other != step && !is_done)
        });
        lines.extend(others.map(|other| format!("  {}", description(other))));
        let now = self.steps[step].returned.unwrap_or(Moment::MAX);
        let indeterminate = self.group_of.iter().enumerate().rev();
        let indeterminate = indeterminate
            .filter(|(other, group)| group.is_some() && self.steps[*other].called <= now)
            .take(SHOWN);
        lines.extend(
            indeterminate.map(|(other, _)| format!("  {} (may have happened)", description(other))),
        );
        if let Some(candidate) = candidate {
            lines.push(format!("  the key may be {:?}", candidate.state.row));
        }
        let before = self.finished.iter().rev();
        let before = before.filter(|other| !matches!(self.steps[**other].op, Op::Begin(_)));
        lines.extend(before.take(SHOWN).map(|other| {
            format!(
                "  before, about {:.3} s: {}",
                seconds(self.steps[*other].called),
                description(*other)
            )
        }));
        lines
    }
}

fn limit(op: &Op, restored: &[u64]) -> Limit {
    match *op {
        // An index belongs to one write. Only index 0 (an absent key) and restored indexes can
        // recur.
        Op::Cas { expected, .. } | Op::DeleteCas { expected, .. }
            if expected != 0 && !restored.contains(&expected) =>
        {
            Limit::Precondition
        }
        Op::End { .. } => Limit::Precondition,
        Op::Lock { bit, .. } | Op::Unlock { bit, .. } => Limit::CallsWhile(bit),
        Op::Cas { .. }
        | Op::DeleteCas { .. }
        | Op::Read(_)
        | Op::Put(_)
        | Op::PutUnderLock(_)
        | Op::Delete
        | Op::LockRefused { .. }
        | Op::Begin(_)
        | Op::Restore(_)
        | Op::RestoreAnew(_)
        | Op::RestoreUnlessHeld(_) => Limit::Calls,
    }
}

/// A set of candidates of which none dominates another.
struct CandidateSet {
    /// The candidates, grouped by row and linearized writes.
    buckets: BTreeMap<(Option<ModelRow>, u128), Vec<Candidate>>,
    read_only: u128,
    may_end: u128,
    count: usize,
    comparisons: usize,
}

impl CandidateSet {
    fn new(read_only: u128, may_end: u128) -> Self {
        Self { buckets: BTreeMap::new(), read_only, may_end, count: 0, comparisons: 0 }
    }

    fn bucket_key(&self, candidate: &Candidate) -> (Option<ModelRow>, u128) {
        (candidate.state.row, candidate.done & !self.read_only)
    }

    /// Adds a candidate unless it is dominated. Returns whether it was added.
    fn add(&mut self, candidate: &Candidate) -> bool {
        let (position, may_end) = (self.bucket_key(candidate), self.may_end);
        let here = self.buckets.entry(position).or_default();
        self.comparisons += 1 + here.len();
        if here.iter().any(|other| other.dominates(candidate, may_end)) {
            return false;
        }
        self.count -= here.len();
        here.retain(|other| !candidate.dominates(other, may_end));
        here.push(candidate.clone());
        self.count += here.len();
        true
    }

    /// Whether an added candidate is still undominated.
    fn has(&self, candidate: &Candidate) -> bool {
        let here = self.buckets.get(&self.bucket_key(candidate));
        here.is_some_and(|here| here.contains(candidate))
    }

    /// Returns the candidates that have linearized a step, with that step's bit cleared.
    fn into_done(self, step: u128) -> Vec<Candidate> {
        let candidates = self.buckets.into_values().flatten();
        let done = candidates.filter(|candidate| candidate.done & step != 0);
        done.map(|candidate| Candidate { done: candidate.done & !step, ..candidate }).collect()
    }
}

impl Candidate {
    /// Whether every continuation of `other`, which has the same row and writes, is also possible
    /// from here.
    fn dominates(&self, other: &Self, may_end: u128) -> bool {
        // A session that is alive only here can end at once without changing the row: it is dead in
        // `other`, so it holds no lock.
        let differ = self.state.alive ^ other.state.alive;
        differ & !(self.state.alive & may_end) == 0
            && self.state.after <= other.state.after
            && other.done & !self.done == 0
            && self.used.iter().zip(&other.used).all(|(own, its)| own <= its)
    }
}
