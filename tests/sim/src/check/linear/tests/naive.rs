//! Compares the checker with a brute-force search on tiny histories.
//!
//! [`Oracle`] is the full state of a key, which the real checker only infers. It generates
//! histories, some of which are then corrupted, and it judges them.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::{judge_with, restored};
use crate::check::linear::Linearizability;
use crate::history::{Action, GlobalAction, Moment, Outcome, Row, SessionNumber};

/// Scale factor for indexes during the search, which leaves room for unobserved writes between any
/// two.
const SPREAD: u64 = 1000;

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Oracle {
    row: Option<(u64, u64, Option<SessionNumber>, u64)>,
    alive: BTreeSet<SessionNumber>,
    /// The newest index.
    index: u64,
}

#[derive(Debug, Clone)]
enum Request {
    Action(Action),
    Global(GlobalAction),
}

#[derive(Debug, Clone)]
struct Event {
    request: Request,
    called: Moment,
    /// `None` if its outcome is unknown.
    returned: Option<Moment>,
    outcome: Outcome,
}

impl Oracle {
    fn write(&mut self, value: u64, index: u64, session: Option<SessionNumber>, lock_index: u64) {
        self.index = index;
        self.row = Some((value, index, session, lock_index));
    }

    fn modify(&self) -> u64 {
        self.row.map_or(0, |row| row.1)
    }

    fn holder(&self) -> Option<SessionNumber> {
        self.row.and_then(|row| row.2)
    }

    fn lock_index(&self) -> u64 {
        self.row.map_or(0, |row| row.3)
    }

    /// Applies a request; a write gets `index`. Indexes from the history are multiplied by `unit`.
    fn act(&mut self, request: &Request, index: u64, unit: u64) -> Outcome {
        match request {
            Request::Action(action) => self.act_on_key(action, index, unit),
            Request::Global(action) => {
                self.act_globally(action, index, unit);
                Outcome::Applied(true)
            }
        }
    }

    fn act_on_key(&mut self, action: &Action, index: u64, unit: u64) -> Outcome {
        let holder = self.holder();
        match *action {
            Action::Get => {
                return Outcome::Found(self.row.map(|(value, modify, session, lock_index)| Row {
                    value,
                    modify,
                    session,
                    lock_index,
                }));
            }
            Action::Put(value) => self.write(value, index, holder, 0),
            Action::Cas { expected, value, .. } => {
                if self.modify() != expected * unit {
                    return Outcome::Applied(false);
                }
                self.write(value, index, holder, 0);
            }
            Action::Delete => self.row = None,
            Action::DeleteCas { expected } => {
                if self.row.is_some() && self.modify() != expected * unit {
                    return Outcome::Applied(false);
                }
                self.row = None;
            }
            Action::Lock { session, value } => {
                if !self.alive.contains(&session) {
                    return Outcome::NoSession;
                }
                match holder {
                    Some(other) if other != session => return Outcome::Applied(false),
                    Some(_) => self.write(value, index, holder, self.lock_index()),
                    None => self.write(value, index, Some(session), self.lock_index() + 1),
                }
            }
            Action::Unlock { session, value } => {
                if holder != Some(session) {
                    return Outcome::Applied(false);
                }
                self.write(value, index, None, self.lock_index());
            }
        }
        Outcome::Applied(true)
    }

    fn act_globally(&mut self, action: &GlobalAction, index: u64, unit: u64) {
        match *action {
            GlobalAction::Begin(session) => {
                self.alive.insert(session);
            }
            GlobalAction::End { session, deletes } => {
                self.alive.remove(&session);
                if let Some((value, _, holder, lock_index)) = self.row
                    && holder == Some(session)
                {
                    self.write(value, index, None, lock_index);
                    if deletes {
                        self.row = None;
                    }
                }
            }
            GlobalAction::Restore(generation) => {
                self.alive.clear();
                self.row = restored(generation, 1).map(|row| {
                    self.index = self.index.max(row.modify * unit);
                    (row.value, row.modify * unit, None, 0)
                });
            }
            GlobalAction::RestorePart { generation, merges } => match restored(generation, 1) {
                Some(row) => self.write(row.value, index, self.holder(), self.lock_index()),
                None if merges => {}
                None => self.row = None,
            },
        }
    }
}

/// Tries every order, every subset of the indeterminate events, and every index in the history.
struct Naive<'a> {
    events: &'a [Event],
    indexes: Vec<u64>,
    tried: BTreeSet<(u32, Oracle)>,
}

fn is_linearizable(events: &[Event]) -> bool {
    let mut indexes = BTreeSet::new();
    for event in events {
        match (&event.request, &event.outcome) {
            (_, Outcome::Found(Some(row))) => indexes.insert(row.modify),
            (Request::Action(Action::Cas { expected, .. } | Action::DeleteCas { expected }), _) => {
                indexes.insert(*expected)
            }
            _ => false,
        };
    }
    let mut naive = Naive {
        events,
        indexes: indexes.into_iter().map(|index| index * SPREAD).collect(),
        tried: BTreeSet::new(),
    };
    naive.search(0, &Oracle::default())
}

impl Naive<'_> {
    fn search(&mut self, done: u32, oracle: &Oracle) -> bool {
        let left = |number: &usize| done & (1 << number) == 0;
        let events = self.events;
        let still = || (0..events.len()).filter(left);
        let first_return = still().filter_map(|number| events[number].returned).min();
        let Some(first_return) = first_return else {
            return true;
        };
        if !self.tried.insert((done, oracle.clone())) {
            return false;
        }
        for number in still().filter(|number| events[*number].called <= first_return) {
            let event = &events[number];
            let newest = oracle.index;
            let mentioned: Vec<u64> = self.indexes.clone();
            let mentioned = mentioned.into_iter().filter(|index| *index > newest);
            for index in mentioned.chain([newest + 1]) {
                let mut next = oracle.clone();
                let outcome = next.act(&event.request, index, SPREAD);
                let fits = event.returned.is_none() || outcome == spread(&event.outcome);
                if fits && self.search(done | (1 << number), &next) {
                    return true;
                }
            }
        }
        false
    }
}

fn spread(outcome: &Outcome) -> Outcome {
    match outcome {
        Outcome::Found(row) => {
            Outcome::Found(row.map(|row| Row { modify: row.modify * SPREAD, ..row }))
        }
        Outcome::Unknown | Outcome::Applied(_) | Outcome::NoSession => outcome.clone(),
    }
}

/// The random choices for one event.
#[derive(Debug, Clone)]
struct Draw {
    kind: u8,
    choice: u8,
    before: u64,
    after: u64,
    delivery: u8,
}

fn draw() -> impl Strategy<Value = Draw> {
    (0..16_u8, 0..8_u8, 0..25_u64, 0..25_u64, 0..10_u8).prop_map(
        |(kind, choice, before, after, delivery)| Draw { kind, choice, before, after, delivery },
    )
}

/// Generates a valid history, then corrupts at most one result.
fn history(draws: &[Draw], corrupted: Option<(usize, u8)>) -> Vec<Event> {
    let mut oracle = Oracle::default();
    let mut rows = vec![unwritten_row()];
    let mut events = Vec::new();
    for session in [1, 2] {
        let request = Request::Global(GlobalAction::Begin(session));
        oracle.act(&request, 0, 1);
        events.push(Event {
            request,
            called: 0,
            returned: Some(20),
            outcome: Outcome::Applied(true),
        });
    }
    let mut restores = 0;
    for (number, draw) in draws.iter().enumerate() {
        let request = request(draw, 10 + number as u64, &rows, &mut restores);
        let is_read_only = matches!(request, Request::Action(Action::Get));
        let at = 30 + 10 * number as u64;
        let is_unknown = draw.delivery < 4 && !is_read_only;
        let happens = draw.delivery.is_multiple_of(2) || !is_unknown;
        let outcome = if happens {
            let index = oracle.index + 1 + u64::from(draw.choice % 3);
            oracle.act(&request, index, 1)
        } else {
            Outcome::Unknown
        };
        rows.extend(oracle.row.map(|(value, modify, session, lock_index)| Row {
            value,
            modify,
            session,
            lock_index,
        }));
        events.push(Event {
            request,
            called: at - draw.before,
            returned: (!is_unknown).then_some(at + draw.after),
            outcome: if is_unknown { Outcome::Unknown } else { outcome },
        });
    }
    if let Some((position, how)) = corrupted {
        let position = 2 + position % draws.len();
        corrupt(&mut events[position], how, &rows);
    }
    events
}

fn unwritten_row() -> Row {
    Row { value: 7, modify: 7, session: None, lock_index: 0 }
}

fn request(draw: &Draw, value: u64, rows: &[Row], restores: &mut u64) -> Request {
    let session = 1 + SessionNumber::from(draw.choice % 2);
    let row = rows[rows.len() - 1 - usize::from(draw.choice / 2).min(rows.len() - 1)];
    let expected = if draw.choice == 7 { 0 } else { row.modify };
    Request::Action(match draw.kind {
        0..=4 => Action::Get,
        5 => Action::Put(value),
        6 | 7 => Action::Cas { expected, seen: Some(row.value), value },
        8 => Action::Delete,
        9 => Action::DeleteCas { expected },
        10 | 11 => Action::Lock { session, value },
        12 | 13 => Action::Unlock { session, value },
        14 => {
            return Request::Global(GlobalAction::End { session, deletes: draw.choice >= 4 });
        }
        _ => {
            *restores += 1;
            // Generation 9 deletes the key.
            let generation = if draw.choice == 0 { 9 } else { *restores };
            return Request::Global(match draw.choice {
                1..=3 => GlobalAction::RestorePart { generation, merges: draw.choice == 2 },
                _ => GlobalAction::Restore(generation),
            });
        }
    })
}

fn corrupt(event: &mut Event, how: u8, rows: &[Row]) {
    let other = rows[usize::from(how) % rows.len()];
    event.outcome = match (&event.outcome, &event.request) {
        (_, Request::Global(_)) | (Outcome::Unknown, _) => return,
        (Outcome::Found(Some(row)), _) if how.is_multiple_of(4) => {
            Outcome::Found(Some(Row { modify: row.modify + 1, ..*row }))
        }
        (Outcome::Found(Some(_)), _) if how % 4 == 1 => Outcome::Found(None),
        (Outcome::Found(_), _) => Outcome::Found(Some(other)),
        (
            Outcome::Applied(done),
            Request::Action(
                Action::Cas { .. }
                | Action::DeleteCas { .. }
                | Action::Lock { .. }
                | Action::Unlock { .. },
            ),
        ) => Outcome::Applied(!done),
        (Outcome::NoSession, _) => Outcome::Applied(how.is_multiple_of(2)),
        (Outcome::Applied(_), Request::Action(_)) => return,
    };
}

fn judge(events: &[Event]) -> Linearizability {
    let mut lines = Vec::new();
    let mut global_operations = Vec::new();
    for event in events {
        match &event.request {
            Request::Action(action) => lines.push((
                event.called,
                event.returned.unwrap_or(event.called),
                action.clone(),
                event.outcome.clone(),
            )),
            Request::Global(action) => {
                global_operations.push((event.called, event.returned, action.clone()))
            }
        }
    }
    judge_with(&lines, &global_operations)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn brute_force_gives_the_same_verdict(
        draws in prop::collection::vec(draw(), 1..8),
        corrupted in prop::option::of((0..8_usize, any::<u8>())),
    ) {
        let events = history(&draws, corrupted);
        let verdict = judge(&events);
        prop_assert_ne!(&verdict, &Linearizability::Undecided);
        prop_assert_eq!(
            verdict == Linearizability::Linearizable,
            is_linearizable(&events),
            "{:?} of {:#?}",
            verdict,
            events
        );
        if corrupted.is_none() {
            prop_assert!(is_linearizable(&events), "an uncorrupted history must pass: {:#?}", events);
        }
    }
}
