//! Simulated operator, who changes the members of a cluster: one job at a time, each repeated until it succeeds.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use locks::{Mutex, MutexGuard};
use tokio::time::sleep;

use super::Trace;
use super::cluster::{Clients, peer};
use crate::consensus::{Consensus, MembershipError};
use crate::peer::NodeId;

/// A membership change or a leadership transfer.
#[derive(Clone, Copy, Debug)]
pub(super) enum MembershipJob {
    /// Replaces a server that lost its disk by a new one.
    Replace { old: NodeId, new: NodeId },
    /// Adds a new voter.
    Add { id: NodeId },
    /// Removes a server.
    Remove { id: NodeId },
    /// Transfers leadership to this server, or to any.
    Transfer { to: Option<NodeId> },
}

/// Queue of jobs. Clones share the queue.
#[derive(Clone)]
pub(super) struct Operator {
    clients: Clients,
    trace: Trace,
    state: Arc<Mutex<OperatorState>>,
}

#[derive(Default)]
struct OperatorState {
    jobs: VecDeque<MembershipJob>,
    done: u64,
    is_stopping: bool,
}

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(40);

impl Operator {
    pub(super) fn new(clients: Clients, trace: Trace) -> Self {
        Self { clients, trace, state: Arc::default() }
    }

    fn state(&self) -> MutexGuard<'_, OperatorState> {
        self.state.lock()
    }

    pub(super) fn submit(&self, job: MembershipJob) {
        self.trace.event("order", &[format!("{job:?}").as_bytes()]);
        self.state().jobs.push_back(job);
    }

    /// Returns whether all jobs are done.
    pub(super) fn is_idle(&self) -> bool {
        self.state().jobs.is_empty()
    }

    /// Returns the number of completed jobs.
    pub(super) fn done(&self) -> u64 {
        self.state().done
    }

    /// Ends [`run`](Self::run) after the last job.
    pub(super) fn end(&self) {
        self.state().is_stopping = true;
    }

    pub(super) async fn run(self) {
        loop {
            sleep(PAUSE).await;
            let (job, is_stopping) = {
                let state = self.state();
                (state.jobs.front().copied(), state.is_stopping)
            };
            let Some(job) = job else {
                if is_stopping {
                    return;
                }
                continue;
            };
            let Some(leader) = self.clients.leader() else {
                continue;
            };
            let outcome = perform(&leader, job).await;
            let text = format!("{job:?}: {outcome:?}");
            self.trace.event("operation", &[text.as_bytes()]);
            // A failed transfer isn't retried.
            if outcome.is_ok() || matches!(job, MembershipJob::Transfer { .. }) {
                let mut state = self.state();
                state.jobs.pop_front();
                state.done += u64::from(outcome.is_ok());
            }
        }
    }
}

async fn perform(leader: &Consensus, job: MembershipJob) -> Result<(), MembershipError> {
    match job {
        MembershipJob::Replace { old, new } => {
            // The old server may not be a member, if its disk was lost before it was added.
            leader.replace(old, peer(new)).await
        }
        MembershipJob::Add { id } => {
            leader.add_learner(peer(id)).await?;
            let voters = leader.status().voters;
            let mut voters: std::collections::BTreeSet<NodeId> =
                voters.iter().map(|voter| voter.id).collect();
            voters.insert(id);
            leader.change_voters(voters).await
        }
        MembershipJob::Remove { id } => leader.remove(id).await,
        MembershipJob::Transfer { to: Some(to) } => leader.transfer_leadership(to).await,
        MembershipJob::Transfer { to: None } => leader.transfer_to_any().await.map(drop),
    }
}
