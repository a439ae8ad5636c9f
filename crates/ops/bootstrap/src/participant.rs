//! A server as the others see it: it reports on itself, and promises itself to one attempt at a time.
//!
//! A promise is on disk before it is given. While a survivor has one, it takes no part in Raft. So its log stays as it was
//! reported, and lost servers that return can't make a majority with it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures::future::BoxFuture;
use locks::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::facts::{Attempt, Comparison, Report, Witness};
use crate::lease::Claim;

/// The most witnesses that are kept, and for how long without another call.
const WITNESSES_MAX: usize = 64;
const WITNESS_TTL: Duration = Duration::from_mins(5);

/// What one server asks another. The response is always a [`Report`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// Only the report.
    Report,
    /// A promise to this attempt.
    Promise(Attempt),
    /// A person's command, for the survivor with this name.
    Recover(String),
}

/// A promise, as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// The attempt.
    pub attempt: Attempt,
    /// How far this server is with it.
    pub stage: Stage,
    /// The claim, if this server carries the attempt out.
    pub claim: Option<Claim>,
}

/// How far a server is with an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// Another server carries it out.
    Given,
    /// This server carries it out, and has changed nothing yet.
    Begun,
    /// This server is a member, and carries it out at its next start.
    Restarting,
    /// Its cluster may have served.
    Started,
    /// Its cluster has further voters, so it is never undone.
    Established,
}

impl Stage {
    /// Returns whether a survivor must take no part in Raft.
    pub fn suspends_raft(self) -> bool {
        match self {
            Self::Given | Self::Begun | Self::Restarting => true,
            Self::Started | Self::Established => false,
        }
    }
}

/// What a participant needs of its own machine.
pub trait Machine: Send + Sync {
    /// Returns the fields of the report that the process and its log have.
    fn describe(&self) -> Report;

    /// Stores or removes the promise durably, and suspends or resumes Raft as its stage says.
    fn save_promise(&self, promise: Option<Promise>) -> BoxFuture<'_, io::Result<()>>;
}

#[derive(Debug, Default)]
struct State {
    /// The promise, and since when this process has it.
    promise: Option<(Promise, Instant)>,
    /// The witnesses by their names, with the time of the last call.
    witnesses: BTreeMap<String, (Witness, Instant)>,
    /// The quiet time of the stores at the last look.
    stores_quiet: Option<Duration>,
    obstacle: Option<String>,
    /// The comparison, with the term and the index of the log that it is about.
    comparison: Option<(Comparison, (u64, u64))>,
    last_question: Option<Instant>,
    is_commanded: bool,
}

/// This server's side of the questions of others.
pub struct Participant {
    machine: Arc<dyn Machine>,
    started: Instant,
    state: Mutex<State>,
    /// Orders the changes of the promise, which wait for the disk.
    promising: tokio::sync::Mutex<()>,
}

impl fmt::Debug for Participant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Participant").finish_non_exhaustive()
    }
}

impl Participant {
    /// Returns a participant with the promise that its disk has.
    pub fn new(machine: Arc<dyn Machine>, promise: Option<Promise>) -> Self {
        let started = Instant::now();
        let state = State {
            promise: promise.map(|promise| (promise, started)),
            obstacle: Some("it has not read its stores yet".to_owned()),
            ..State::default()
        };
        Self { machine, started, state: Mutex::new(state), promising: Default::default() }
    }

    /// Answers another server, which has proved that it is one.
    pub async fn answer(&self, question: Question) -> Report {
        self.state.lock().last_question = Some(Instant::now());
        match question {
            Question::Report => {}
            Question::Promise(attempt) => {
                // The report shows whether it is given.
                let _ = self.give_promise(attempt, Stage::Given).await;
            }
            Question::Recover(node) => {
                let own = self.machine.describe();
                self.state.lock().is_commanded |= own.node == node && !own.has_leader;
            }
        }
        self.report()
    }

    /// Takes note of an agent that has known the cluster.
    pub fn hear(&self, witness: Witness) {
        let witnesses = &mut self.state.lock().witnesses;
        witnesses.insert(witness.node.clone(), (witness, Instant::now()));
        if witnesses.len() > WITNESSES_MAX {
            // Each agent knows what an earlier caller does, unless it was cut off before.
            let knowledge = |(witness, called): &(Witness, Instant)| {
                let ago = witness.leader_ago.map_or(Duration::MAX, |ago| ago + called.elapsed());
                (witness.generation, witness.root_count, std::cmp::Reverse(ago))
            };
            let least = witnesses.iter().min_by_key(|(_, entry)| knowledge(entry));
            if let Some(node) = least.map(|(node, _)| node.clone()) {
                witnesses.remove(&node);
            }
        }
    }

    /// Returns what this server says about itself now.
    pub fn report(&self) -> Report {
        let mut report = self.machine.describe();
        let mut state = self.state.lock();
        state.witnesses.retain(|_, (_, called)| called.elapsed() < WITNESS_TTL);
        for (witness, called) in state.witnesses.values() {
            let leader_ago = witness.leader_ago.map(|ago| ago.saturating_add(called.elapsed()));
            report.witnesses.push(Witness { leader_ago, ..witness.clone() });
        }
        if let Some(log) = &mut report.log
            && let Some((comparison, position)) = state.comparison
            && position == (log.term, log.index)
        {
            log.comparison = Some(comparison);
        }
        report.quiet = state.stores_quiet;
        report.listened = self.started.elapsed();
        report.obstacle.clone_from(&state.obstacle);
        report.promise = state.promise.as_ref().map(|(promise, _)| promise.attempt.clone());
        report
    }

    /// Returns the promise.
    pub fn promise(&self) -> Option<Promise> {
        self.state.lock().promise.as_ref().map(|(promise, _)| promise.clone())
    }

    /// Returns whether another server has asked anything within this time.
    pub fn was_asked_within(&self, time: Duration) -> bool {
        self.state.lock().last_question.is_some_and(|asked| asked.elapsed() < time)
    }

    /// Returns whether another server has passed on a person's command since the last call.
    pub fn take_command(&self) -> bool {
        std::mem::take(&mut self.state.lock().is_commanded)
    }

    /// Moves this server's own attempt on, or ends it with `None`.
    ///
    /// # Errors
    /// If the disk fails, or a person's attempt has replaced this one.
    pub async fn advance(&self, attempt: &Attempt, next: Option<Promise>) -> io::Result<()> {
        let _turn = self.promising.lock().await;
        if self.promise().is_none_or(|promise| promise.attempt.id != attempt.id) {
            return match next {
                Some(_) => Err(io::Error::other("another attempt has taken its place")),
                None => Ok(()),
            };
        }
        self.save(next).await
    }

    /// Promises this server to an attempt, unless it has a leader or another promise. Returns whether it has.
    pub(crate) async fn give_promise(&self, attempt: Attempt, stage: Stage) -> io::Result<bool> {
        let _turn = self.promising.lock().await;
        let own = self.machine.describe();
        if own.has_leader {
            return Ok(false);
        }
        if let Some(given) = self.promise() {
            if given.attempt.id == attempt.id {
                return Ok(true);
            }
            // A person decides anew. And a cluster that has served may be lost like any other.
            // That of an empty server is only about to serve, unless this server itself begins anew.
            let has_served =
                !given.stage.suspends_raft() && (own.is_member || stage == Stage::Begun);
            if !has_served && (!attempt.is_commanded || given.stage == Stage::Restarting) {
                return Ok(false);
            }
        }
        self.save(Some(Promise { attempt, stage, claim: None })).await?;
        Ok(true)
    }

    async fn save(&self, promise: Option<Promise>) -> io::Result<()> {
        self.machine.save_promise(promise.clone()).await?;
        self.state.lock().promise = promise.map(|promise| (promise, Instant::now()));
        Ok(())
    }

    pub(crate) fn promise_age(&self) -> Option<Duration> {
        self.state.lock().promise.as_ref().map(|(_, since)| since.elapsed())
    }

    pub(crate) fn set_stores_quiet(&self, quiet: Option<Duration>) {
        self.state.lock().stores_quiet = quiet;
    }

    pub(crate) fn set_obstacle(&self, obstacle: Option<String>) {
        self.state.lock().obstacle = obstacle;
    }

    pub(crate) fn set_comparison(&self, comparison: Option<(Comparison, (u64, u64))>) {
        self.state.lock().comparison = comparison;
    }
}
