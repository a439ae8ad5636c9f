//! Puts prepared commands into the log: admits, stamps, encodes and proposes them.

pub(crate) mod capacity;
pub(crate) mod lanes;
pub(crate) mod node_locks;
pub(crate) mod registration;
pub(crate) mod space;
pub(crate) mod stamp;

use std::sync::Arc;

use bytes::Bytes;
use consensus::ProposeError;
use model::{
    ApplyResult, Command, CommandResponse, Error, Lane, LogEntry, RegistrationMode, SERF_HEALTH,
    StateLookup as _,
};
use protocol::log::PendingEntry;
use protocol::{FeatureLevel, Leveled as _};

use self::capacity::Admission;
use self::lanes::{Claim, Lanes};
use self::node_locks::NodeLocks;
use self::stamp::{Author, Stamper};
use crate::leadership::LeaderTracker;
use crate::local::clock::LogClock;
use crate::local::{LocalServer, gate, revoked};
use crate::traffic::Growth;

/// What the leader makes of a client's command.
pub(crate) enum Prepared {
    /// The command for the log.
    Proposal(Command),
    /// The response to a command that would change nothing.
    Reply(CommandResponse),
}

impl Prepared {
    /// Proposes a command that has no result, unless it would change nothing.
    pub(crate) fn unless(is_unchanged: bool, command: Command) -> Self {
        if is_unchanged { Self::Reply(CommandResponse::Nothing) } else { Self::Proposal(command) }
    }
}

/// The only way into the log, for requests and for the leader's duties.
pub(crate) struct Proposer {
    local: Arc<LocalServer>,
    leadership: Arc<LeaderTracker>,
    clock: LogClock,
    stamper: Stamper,
    pub(crate) admission: Admission,
    pub(crate) lanes: Lanes,
    pub(crate) node_locks: NodeLocks,
    /// Orders the writes that move a node id after all others with that id.
    pub(crate) id_locks: NodeLocks,
}

impl Proposer {
    pub(crate) fn new(local: Arc<LocalServer>, leadership: Arc<LeaderTracker>) -> Self {
        let clock = LogClock::new(Arc::clone(&local.clock));
        let (node_locks, id_locks) = (NodeLocks::new(), NodeLocks::new());
        let (stamper, lanes) = (Stamper::default(), Lanes::default());
        let admission = Admission::new(Arc::clone(&local));
        Self { local, leadership, clock, stamper, admission, lanes, node_locks, id_locks }
    }

    /// Resumes the log clock. A new leader calls it once it has caught up.
    pub(crate) fn resume_log_clock(&self) {
        self.clock.resume(self.local.state.view().clock_ms());
    }

    /// Returns the time of the log clock, in milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    /// Returns whether the phase of a takeover lets all commands through.
    pub(crate) fn is_serving(&self) -> bool {
        self.local.gate.is_serving()
    }

    /// Proposes a prepared command and waits for its result.
    ///
    /// [`Error::NoLeader`] means that this server lost leadership and the command reached no log.
    pub(crate) async fn propose(&self, command: Command) -> Result<CommandResponse, Error> {
        self.propose_for(&Author::Leader, command).await
    }

    /// Like [`Self::propose`], for work that the leader does on request.
    pub(crate) async fn propose_for(
        &self,
        author: &Author,
        command: Command,
    ) -> Result<CommandResponse, Error> {
        let claim = Claim::of_duty(&command, author.clone());
        self.commit(command, &claim).await?
    }

    /// Like [`Self::propose`], but separates commit errors (outer) from the state machine's result (inner).
    pub(crate) async fn commit(
        &self,
        mut command: Command,
        claim: &Claim,
    ) -> Result<ApplyResult, Error> {
        gate::check_phase(&self.local, |phase| phase.applies(&command))?;
        require_finished(&self.local, &command)?;
        let (mut node_lock, mut agent) = (None, None);
        if let Command::Register(registration) = command.inner_mut() {
            let is_agent = registration.mode == RegistrationMode::SkipUnchanged;
            agent = is_agent.then(|| registration.node.name.clone());
            registration::for_log(registration);
            // A duty of the leader already holds the lock.
            node_lock = (claim.lane() != Lane::Consensus)
                .then(|| self.node_locks.of(&registration.node.name));
        }
        let mut ticket = self.admission.admit(&command, claim.author())?;
        let growth = Growth::of(&self.local, &command);
        let enables_history = Stamper::enables(&command);
        let needs_stamp = || enables_history || self.stamper.is_recording(&self.local);
        let mut entry =
            self.encode(LogEntry::new(self.clock.now_ms(), command), claim, needs_stamp())?;
        let mut slot = self.lanes.enter(claim, entry.bytes().len())?;
        if slot.is_queued() {
            let _span = spans::Span::internal("lane.wait");
            let term = self.leadership.term();
            slot.ready().await;
            // The entry has a time of that term's log clock.
            if self.leadership.term() != term {
                return Err(Error::NoLeader);
            }
        }
        // Only after the queue, so that the leader's updates of this node don't wait for it.
        let _node_guard = match node_lock {
            Some(lock) => Some(lock.read().await),
            None => None,
        };
        // It may have been authorized before the revocation.
        if let Some(name) = &agent
            && revoked::is_evicted(&self.local, &name.to_str_lossy())
        {
            return Err(Error::PermissionDeniedBecause(format!("the node {name:?} is revoked")));
        }
        ticket.require_space(claim.author(), entry.bytes().len())?;
        if self.local.consensus.space() == consensus::Space::Full {
            // The others have space, and one of them is about to lead.
            return Err(Error::NoLeader);
        }
        // Under the node's lock, so that the entry overwrites no newer status.
        let lacks_health = agent
            .is_some_and(|it| self.local.state.view().check(&it, &SERF_HEALTH.into()).is_none());
        // History may have been enabled or disabled while the entry waited.
        if lacks_health || entry.is_stamped() != needs_stamp() {
            let mut decoded = protocol::log::decode(entry.bytes()).map_err(unencodable)?;
            if lacks_health && let Command::Register(registration) = decoded.command.inner_mut() {
                registration::add_first_health(&self.local, registration);
            }
            entry = self.encode(decoded, claim, needs_stamp())?;
        }
        let _enabling = enables_history.then(|| self.stamper.begin_enabling());
        ticket.proposed();
        let committed = self.append(entry.finish(|| self.local.clock.now_ms())).await;
        ticket.settle(&committed);
        growth.count(&committed);
        committed
    }

    fn encode(
        &self,
        entry: LogEntry,
        claim: &Claim,
        is_stamped: bool,
    ) -> Result<PendingEntry, Error> {
        let stamp = is_stamped.then(|| claim.author().stamp(&self.local));
        PendingEntry::new(LogEntry { stamp, ..entry }).map_err(unencodable)
    }

    async fn append(&self, bytes: Vec<u8>) -> Result<ApplyResult, Error> {
        let _span = spans::Span::internal("raft.commit");
        match self.local.consensus.propose(Bytes::from(bytes)).await {
            Ok(proposed) => match proposed.response.downcast::<ApplyResult>() {
                Ok(result) => Ok(*result),
                Err(_) => Err(Error::Internal("the state machine gave no reply".to_owned())),
            },
            // Nothing was written. If this server has stopped, another may lead by now.
            Err(ProposeError::NotLeader { .. } | ProposeError::Stopped) => Err(Error::NoLeader),
            Err(ProposeError::OutcomeUnknown) => Err(Error::OutcomeUnknown),
            Err(error @ ProposeError::TooLarge { .. }) => Err(Error::Invalid(error.to_string())),
        }
    }
}

/// Fails if the previous release can't read a command, while a server may still go back to it.
fn require_finished(local: &LocalServer, command: &Command) -> Result<(), Error> {
    let level = command.level();
    if level <= FeatureLevel::PREVIOUS
        || matches!(command, Command::FinishUpgrade(_))
        || local.state.view().finished_level() >= Some(level)
    {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "this needs the upgrade to {} to be finished; run: consul operator upgrade finish",
        level.release()
    )))
}

fn unencodable(error: impl std::fmt::Display) -> Error {
    Error::Internal(format!("cannot encode a command: {error}"))
}
