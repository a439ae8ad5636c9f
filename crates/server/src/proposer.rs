//! Puts prepared commands into the log: admits, stamps, encodes and proposes them.

use std::sync::Arc;

use bytes::Bytes;
use consensus::ProposeError;
use model::{ApplyResult, Command, CommandResponse, Error, Lane, LogEntry};
use protocol::Leveled as _;

use crate::clock::LogClock;
use crate::lanes::{Claim, Lanes};
use crate::leadership::LeaderTracker;
use crate::local::LocalServer;
use crate::node_locks::NodeLocks;
use crate::{directory, registration, space};

/// The only way into the log, for requests and for the leader's duties.
pub(crate) struct Proposer {
    local: Arc<LocalServer>,
    leadership: Arc<LeaderTracker>,
    clock: LogClock,
    pub(crate) lanes: Lanes,
    pub(crate) node_locks: NodeLocks,
    /// Orders the writes that move a node id after all others with that id.
    pub(crate) id_locks: NodeLocks,
}

impl Proposer {
    pub(crate) fn new(local: Arc<LocalServer>, leadership: Arc<LeaderTracker>) -> Self {
        let clock = LogClock::new(Arc::clone(&local.clock));
        let (node_locks, id_locks) = (NodeLocks::new(), NodeLocks::new());
        Self { local, leadership, clock, lanes: Lanes::default(), node_locks, id_locks }
    }

    /// Resumes the log clock. A new leader calls it once it has caught up.
    pub(crate) fn resume_log_clock(&self) {
        self.clock.resume(self.local.state.view().clock_ms());
    }

    /// Proposes a prepared command and waits for its result.
    ///
    /// [`Error::NoLeader`] means that this server lost leadership and the command reached no log.
    pub(crate) async fn propose(&self, command: Command) -> Result<CommandResponse, Error> {
        let claim = Claim::of_duty(&command);
        self.commit(command, &claim).await?
    }

    /// Like [`Self::propose`], but separates commit errors (outer) from the state machine's result (inner).
    pub(crate) async fn commit(
        &self,
        mut command: Command,
        claim: &Claim,
    ) -> Result<ApplyResult, Error> {
        // An older server stops at a log entry that it cannot decode.
        directory::require_level(&self.local, command.level())?;
        let mut node_lock = None;
        if let Command::Register(registration) = command.inner_mut() {
            registration::adapt_to_servers(&self.local, registration);
            // A duty of the leader already holds the lock.
            node_lock = (claim.lane() != Lane::Consensus)
                .then(|| self.node_locks.of(&registration.node.name));
        }
        let needed_space = space::needed_by(&command);
        let entry = LogEntry::new(self.clock.now_ms(), command);
        let bytes = protocol::log::encode(entry)
            .map_err(|error| Error::Internal(format!("cannot encode a command: {error}")))?;
        let mut permit = self.lanes.enter(claim, bytes.len())?;
        if permit.is_queued() {
            let _span = spans::Span::internal("lane.wait");
            let term = self.leadership.term();
            permit.ready().await;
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
        space::require(&self.local.consensus, needed_space)?;
        if self.local.consensus.space() == consensus::Space::Full {
            // The others have space, and one of them is about to lead.
            return Err(Error::NoLeader);
        }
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
