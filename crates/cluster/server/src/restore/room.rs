//! Which kept states make room: for a new one, for the limits of history, and for writers.
//!
//! The state before a loss that nobody has acknowledged is a guard, and stays.

use std::time::Duration;

use model::capacity::WARNING_PERCENT;
use model::history::{HistoryOp, KeptRestore};
use model::{Command, Error, Index};
use protocol::Feature;
use state::View;

use crate::local::LocalServer;
use crate::proposer::Proposer;

/// How often the leader looks for kept states that have to go.
const INTERVAL: Duration = Duration::from_secs(1);

/// How long the newest state stays in a cluster that is nearly full, so that a wrong restore can still be undone.
const GRACE: Duration = Duration::from_hours(1);

/// A kept state.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    pub(super) index: Index,
    /// Its size, as `history.max_bytes` counts it.
    bytes: u64,
    /// Its time by the log's clock.
    at_ms: u64,
    pub(super) is_guard: bool,
}

/// The kept states, oldest first.
pub(super) struct Candidates {
    pub(super) all: Vec<Candidate>,
    /// Whether a state can go while an older one stays, which release 0.7.0 has no log entry for.
    pub(super) can_skip_guards: bool,
}

/// Why a kept state goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Age,
    /// The number of states, or `history.max_bytes`.
    Limits,
    Memory,
}

impl Candidates {
    pub(super) fn of(view: &View) -> Self {
        let mut all = Vec::new();
        for (KeptRestore { index, bytes, .. }, at_ms) in view.kept_restores() {
            all.push(Candidate { index, bytes, at_ms, is_guard: view.guards_loss(index) });
        }
        Self { all, can_skip_guards: view.has(Feature::KeptLosses) }
    }

    /// Returns the states that may go, oldest first.
    fn droppable(&self) -> impl Iterator<Item = &Candidate> {
        let reachable = self.all.iter().take_while(|kept| self.can_skip_guards || !kept.is_guard);
        reachable.filter(|kept| !kept.is_guard)
    }

    /// Returns the states that go for these limits, and whether the others then fit.
    pub(super) fn surplus(&self, max_bytes: u64, max_count: usize) -> (Vec<Index>, bool) {
        let mut bytes: u64 = self.all.iter().map(|kept| kept.bytes).sum();
        let mut dropped = Vec::new();
        let mut droppable = self.droppable();
        while bytes > max_bytes || self.all.len() - dropped.len() > max_count {
            let Some(kept) = droppable.next() else { return (dropped, false) };
            bytes -= kept.bytes;
            dropped.push(kept.index);
        }
        (dropped, true)
    }
}

/// Returns the warning about a state that is dropped.
pub(super) fn warning(index: Index, cause: Cause) -> String {
    let reason = match cause {
        Cause::Age => "because of history.max_age",
        Cause::Limits => "to make room for later ones",
        Cause::Memory => "to free the servers' memory",
    };
    format!("{reason}, the restore at index {index} can no longer be undone")
}

/// Returns the state that has to go next. That of `acknowledged` has no grace.
fn next_to_go(
    local: &LocalServer,
    now_ms: u64,
    acknowledged: Option<Index>,
) -> Option<(Index, Cause)> {
    let view = local.state.view();
    let candidates = Candidates::of(&view);
    let oldest = candidates.droppable().next()?;
    let age = Duration::from_millis(now_ms.saturating_sub(oldest.at_ms));
    let limits = local.journal.configured_limits();
    if age > limits.max_age {
        return Some((oldest.index, Cause::Age));
    }
    let (surplus, _) = candidates.surplus(limits.max_bytes, KeptRestore::COUNT_MAX);
    if !surplus.is_empty() {
        return Some((oldest.index, Cause::Limits));
    }
    let percent = local.capacity.bytes()? / 100;
    let size = view.size();
    let is_in_the_way = size.total() >= WARNING_PERCENT * percent && size.kept >= percent;
    // Beside a guard, it would count against the writers.
    let has_grace = candidates.all.len() == 1 && age < GRACE && acknowledged != Some(oldest.index);
    (is_in_the_way && !has_grace).then_some((oldest.index, Cause::Memory))
}

/// Drops a kept state, and returns the warning about that.
pub(super) async fn forget(
    local: &LocalServer,
    proposer: &Proposer,
    (index, cause): (Index, Cause),
) -> Result<String, Error> {
    let has_older = local.state.view().kept_restores().any(|(kept, _)| kept.index < index);
    let op =
        if has_older { HistoryOp::ForgetRestore(index) } else { HistoryOp::ForgetRestores(index) };
    proposer.propose(Command::History(Box::new(op))).await?;
    let warning = warning(index, cause);
    if cause == Cause::Age {
        tracing::info!("{warning}");
    } else {
        tracing::warn!("{warning}");
    }
    Ok(warning)
}

/// Drops the states that have to go now, and returns the warnings about them.
async fn enforce(
    local: &LocalServer,
    proposer: &Proposer,
    acknowledged: Option<Index>,
) -> Vec<String> {
    let mut warnings = Vec::new();
    for _ in 0..=KeptRestore::COUNT_MAX {
        let Some((index, cause)) = next_to_go(local, proposer.now_ms(), acknowledged) else {
            break;
        };
        match forget(local, proposer, (index, cause)).await {
            Ok(warning) => warnings.push(warning),
            Err(error) => {
                tracing::warn!(
                    "cannot drop the state before the restore at index {index}: {error}"
                );
                break;
            }
        }
    }
    warnings
}

/// Makes room after the restore or undo at `index`, and adds the warnings that are new. Returns whether its own state is kept.
pub(crate) async fn settle(
    local: &LocalServer,
    proposer: &Proposer,
    index: Index,
    warnings: &mut Vec<String>,
) -> bool {
    for warning in enforce(local, proposer, None).await {
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
    local.state.view().kept_restores().any(|(kept, _)| kept.index == index)
}

/// Drops kept states when they have to go. Never returns; the leader restarts it after each restore.
pub(crate) async fn run(local: &LocalServer, proposer: &Proposer) {
    // Such a state can go only once the loss is acknowledged, and then nobody wants its undo.
    let newest = Candidates::of(&local.state.view()).all.pop();
    let newest_guard = newest.filter(|kept| kept.is_guard).map(|kept| kept.index);
    while local.state.view().kept_restores().next().is_some() {
        tokio::time::sleep(INTERVAL).await;
        enforce(local, proposer, newest_guard).await;
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_states_make_room_except_guards() {
        for (guard, can_skip_guards, max_bytes, max_count, expected) in [
            (0, true, 90, 3, (vec![], true)),
            (0, true, 89, 3, (vec![1], true)),
            (0, true, 79, 3, (vec![1, 2], true)),
            (0, true, 29, 3, (vec![1, 2, 3], true)),
            (0, true, 90, 1, (vec![1, 2], true)),
            (1, true, 90, 2, (vec![2], true)),
            (2, true, 49, 3, (vec![1, 3], false)),
            (1, false, 90, 2, (vec![], false)),
            (2, false, 90, 2, (vec![1], true)),
        ] {
            let candidate =
                |(index, bytes)| Candidate { index, bytes, at_ms: 0, is_guard: index == guard };
            let all = [(1, 10), (2, 50), (3, 30)].map(candidate).to_vec();
            let surplus = Candidates { all, can_skip_guards }.surplus(max_bytes, max_count);
            assert_eq!(surplus, expected, "{guard}, {max_bytes}, {max_count}");
        }
    }
}
