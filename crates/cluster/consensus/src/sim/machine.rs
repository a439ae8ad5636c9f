//! A simple state machine that keeps all commands in a list.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use locks::{Mutex, MutexGuard};

use super::Trace;
use crate::machine::{
    ApplyFuture, ApplyResponse, Committed, MachineError, Payload, StateMachine, StateView,
};

/// Maximum length of a command in a checkpoint.
const COMMAND_MAX: usize = 8 << 20;

/// State machine that keeps all commands with their indexes. Its response is the number of commands so far, a `u64`.
#[derive(Clone, Debug, Default)]
pub struct ListMachine {
    state: Arc<Mutex<ListState>>,
}

#[derive(Debug, Default)]
struct ListState {
    commands: Arc<Vec<(u64, Bytes)>>,
    applied: u64,
    batches: u64,
    refuses_checkpoints: bool,
    checker: Option<AgreementChecker>,
}

/// Checks that all servers of a cluster apply the same entries, across restarts.
#[derive(Clone, Debug)]
pub struct AgreementChecker {
    entries: Arc<Mutex<BTreeMap<u64, (u64, Payload)>>>,
    violation: Arc<Mutex<Option<String>>>,
    trace: Trace,
}

impl AgreementChecker {
    /// Creates a checker without entries.
    pub fn new(trace: Trace) -> Self {
        Self { entries: Arc::default(), violation: Arc::default(), trace }
    }

    /// Returns the first violation, if there was one.
    pub fn violation(&self) -> Option<String> {
        self.violation_slot().clone()
    }

    fn violation_slot(&self) -> MutexGuard<'_, Option<String>> {
        self.violation.lock()
    }

    /// Records a violation, and returns the error that stops the server.
    fn report(&self, what: String) -> MachineError {
        self.violation_slot().get_or_insert_with(|| what.clone());
        MachineError::new(what)
    }

    fn apply(&self, entry: &Committed) -> Result<(), MachineError> {
        let command = match &entry.payload {
            Payload::Command(command) => command.clone(),
            Payload::Blank | Payload::Membership => Bytes::new(),
        };
        self.trace
            .event("apply", &[&entry.index.to_le_bytes(), &entry.term.to_le_bytes(), &command]);
        let mut entries = self.entries.lock();
        let written =
            entries.entry(entry.index).or_insert_with(|| (entry.term, entry.payload.clone()));
        if *written == (entry.term, entry.payload.clone()) {
            Ok(())
        } else {
            Err(self.report(format!("servers disagree about entry {}", entry.index)))
        }
    }
}

impl ListMachine {
    /// Creates an empty list.
    pub fn new() -> Self {
        Self::default()
    }

    fn with<T>(&self, access: impl FnOnce(&mut ListState) -> T) -> T {
        access(&mut self.state.lock())
    }

    /// Creates an empty list whose entries are compared with those of other servers.
    pub fn with_checker(checker: AgreementChecker) -> Self {
        let machine = Self::default();
        machine.with(|state| state.checker = Some(checker));
        machine
    }

    /// Returns all applied commands with their indexes.
    pub fn commands(&self) -> Arc<Vec<(u64, Bytes)>> {
        self.with(|state| Arc::clone(&state.commands))
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> u64 {
        self.with(|state| state.applied)
    }

    /// Returns the number of applied batches.
    pub fn batches(&self) -> u64 {
        self.with(|state| state.batches)
    }

    /// Sets whether the state machine declines checkpoints.
    pub fn refuse_checkpoints(&self, refuses: bool) {
        self.with(|state| state.refuses_checkpoints = refuses);
    }
}

impl StateMachine for ListMachine {
    fn apply(&mut self, batch: Vec<Committed>) -> ApplyFuture<'_> {
        Box::pin(async move {
            self.with(|state| {
                state.batches += 1;
                let mut replies: Vec<ApplyResponse> = Vec::with_capacity(batch.len());
                for entry in batch {
                    if entry.index != state.applied + 1 && !(entry.index == 0 && state.applied == 0)
                    {
                        let what = format!(
                            "entry {} was applied after entry {}",
                            entry.index, state.applied
                        );
                        return Err(match &state.checker {
                            Some(checker) => checker.report(what),
                            None => MachineError::new(what),
                        });
                    }
                    if let Some(checker) = &state.checker {
                        checker.apply(&entry)?;
                    }
                    state.applied = entry.index;
                    if let Payload::Command(command) = entry.payload {
                        Arc::make_mut(&mut state.commands).push((entry.index, command));
                    }
                    replies.push(Box::new(state.commands.len() as u64));
                }
                Ok(replies)
            })
        })
    }

    fn view(&mut self) -> Option<Box<dyn StateView>> {
        self.with(|state| {
            let frozen = ListView { commands: Arc::clone(&state.commands), applied: state.applied };
            let frozen: Box<dyn StateView> = Box::new(frozen);
            (!state.refuses_checkpoints).then_some(frozen)
        })
    }

    fn install(&mut self, source: &mut dyn Read) -> Result<(), MachineError> {
        let (commands, applied) =
            read_list(source).map_err(|error| MachineError::new(error.to_string()))?;
        self.with(|state| {
            if let Some(checker) = &state.checker
                && applied < state.applied
            {
                return Err(checker.report(format!(
                    "a server went back from entry {} to entry {applied}",
                    state.applied
                )));
            }
            state.commands = Arc::new(commands);
            state.applied = applied;
            Ok(())
        })
    }
}

struct ListView {
    commands: Arc<Vec<(u64, Bytes)>>,
    applied: u64,
}

impl StateView for ListView {
    fn write_to(self: Box<Self>, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&self.applied.to_le_bytes())?;
        out.write_all(&(self.commands.len() as u64).to_le_bytes())?;
        for (index, command) in self.commands.iter() {
            out.write_all(&index.to_le_bytes())?;
            out.write_all(&(command.len() as u64).to_le_bytes())?;
            out.write_all(command)?;
        }
        Ok(())
    }
}

fn read_list(source: &mut dyn Read) -> io::Result<(Vec<(u64, Bytes)>, u64)> {
    let mut number = || -> io::Result<u64> {
        let mut raw = [0; 8];
        source.read_exact(&mut raw)?;
        Ok(u64::from_le_bytes(raw))
    };
    let applied = number()?;
    let count = number()?;
    let mut commands = Vec::new();
    for _ in 0..count {
        let mut head = [0; 16];
        source.read_exact(&mut head)?;
        let (index, length) = head.split_at(8);
        let read =
            |raw: &[u8]| raw.iter().rev().fold(0, |value, byte| value << 8 | u64::from(*byte));
        let length = usize::try_from(read(length)).unwrap_or(usize::MAX);
        if length > COMMAND_MAX {
            return Err(io::Error::other("a command is too long"));
        }
        let mut command = vec![0; length];
        source.read_exact(&mut command)?;
        commands.push((read(index), Bytes::from(command)));
    }
    Ok((commands, applied))
}
