//! The leader's decisions about the states that restores replace: whether there is room for one, and when it expires.

use std::time::Duration;

use model::history::{HistoryOp, KeptRestore, LockRule, RestoreTerms};
use model::takeover::Phase;
use model::{Command, Error, Index};
use protocol::Feature;
use scheduler::{Priority, offload};

use crate::local::LocalServer;
use crate::proposer::{Proposer, space};

/// How often the leader looks for kept states that have expired.
const INTERVAL: Duration = Duration::from_secs(5);

/// The terms of a restore, and the warnings that follow from them.
#[derive(Default)]
pub(crate) struct Decision {
    pub(crate) terms: Option<RestoreTerms>,
    pub(crate) warnings: Vec<String>,
}

/// What a restore replaces.
#[derive(Clone, Copy)]
pub(crate) enum Extent {
    /// A part of the state. Its record serves for an undo.
    Part,
    /// All of it, and it is not to be kept.
    WithoutUndo,
    /// All of it, by a snapshot of this size.
    Whole(u64),
}

/// Decides what a restore keeps: the replaced state, and by the rule for `locks` the living sessions.
///
/// # Errors
/// [`Error::Conflict`] if there is no room for the replaced state.
pub(crate) async fn decide(
    local: &LocalServer,
    extent: Extent,
    locks: Option<LockRule>,
) -> Result<Decision, Error> {
    let view = local.state.view();
    if local.gate.phase() != Phase::Serving || !view.has(Feature::KeptRestores) {
        return Ok(Decision::default());
    }
    let may_end_sessions = locks.is_none() && view.sessions().next().is_some();
    let terms = RestoreTerms { time_ms: local.clock.now_ms(), locks, ..RestoreTerms::default() };
    let mut decision = match extent {
        _ if view.history().is_none() => {
            without_undo(view, terms, "history is disabled; 'consul history enable' starts it")
                .await
        }
        Extent::Part => Decision { terms: Some(terms), warnings: Vec::new() },
        Extent::WithoutUndo => without_undo(view, terms, "-no-undo was given").await,
        Extent::Whole(incoming) => keep(local, terms, incoming).await?,
    };
    if may_end_sessions {
        decision.warnings.push(format!(
            "a restore leaves living sessions and their keys alone only after the upgrade to {} is finished",
            Feature::LivingSessions.level().release()
        ));
    }
    Ok(decision)
}

async fn without_undo(view: state::View, terms: RestoreTerms, obstacle: &str) -> Decision {
    let has_data = offload(Priority::Normal, move || !view.is_blank()).await;
    let warning = has_data.then(|| format!("this restore can't be undone, because {obstacle}"));
    Decision { terms: Some(terms), warnings: Vec::from_iter(warning) }
}

async fn keep(local: &LocalServer, terms: RestoreTerms, incoming: u64) -> Result<Decision, Error> {
    let view = local.state.view();
    let kept = Vec::from_iter(view.kept_restores().map(|(it, _)| it));
    let excluded = view.history().iter().flat_map(|it| &it.timeline.exclude_prefixes).map(|prefix| {
        format!("no undo brings back the keys with the prefix {prefix:?}, because history excludes them")
    }).collect::<Vec<_>>();
    let bytes = offload(Priority::Normal, move || (!view.is_blank()).then(|| view.bytes_to_keep()));
    let bytes = bytes.await.unwrap_or(0);
    let max_bytes = local.journal.configured_limits().max_bytes;
    let no_room = |why: String| {
        Error::Conflict(format!(
            "there is no room to keep the current state of {bytes} bytes for an undo: {why}, or add -no-undo; nothing was changed"
        ))
    };
    if bytes > max_bytes {
        return Err(no_room(format!("history.max_bytes is {max_bytes}. Raise that")));
    }
    space::require(&local.consensus, consensus::Space::Ample)?;
    // Two checkpoints have it, and the log has the snapshot.
    let needed = if bytes > 0 { 2 * bytes + incoming } else { 0 };
    if let Some(free) = local.consensus.free_bytes().filter(|free| *free < needed) {
        return Err(no_room(format!("the leader's disk has {free} of {needed} bytes. Free space")));
    }
    let forgets_upto = beyond(&kept, max_bytes - bytes, KeptRestore::COUNT_MAX - 1);
    let warning = (forgets_upto > 0).then(|| {
        format!("to make room, the restores up to index {forgets_upto} can no longer be undone")
    });
    let terms = RestoreTerms { kept_bytes: Some(bytes), forgets_upto, ..terms };
    let warnings = excluded.into_iter().filter(|_| bytes > 0).chain(warning).collect();
    Ok(Decision { terms: Some(terms), warnings })
}

/// Returns the index of the newest restore whose state doesn't fit in after the newer ones; 0 if all do.
fn beyond(kept: &[KeptRestore], max_bytes: u64, max_count: usize) -> Index {
    let mut bytes = 0;
    let first = kept.iter().rev().enumerate().find(|(newer, it)| {
        bytes += it.bytes;
        *newer >= max_count || bytes > max_bytes
    });
    first.map_or(0, |(_, it)| it.index)
}

/// Drops the kept states that exceed the limits of history. Never returns; the leader restarts it after each restore.
pub(crate) async fn expire(local: &LocalServer, proposer: &Proposer) {
    while local.state.view().kept_restores().next().is_some() {
        tokio::time::sleep(INTERVAL).await;
        let (kept, times): (Vec<_>, Vec<_>) = local.state.view().kept_restores().unzip();
        let (limits, now_ms) = (local.journal.configured_limits(), proposer.now_ms());
        let is_old =
            |at_ms: u64| Duration::from_millis(now_ms.saturating_sub(at_ms)) > limits.max_age;
        let old =
            kept.iter().zip(times).filter(|(_, at_ms)| is_old(*at_ms)).map(|(it, _)| it.index);
        let upto = old.fold(beyond(&kept, limits.max_bytes, KeptRestore::COUNT_MAX), Index::max);
        let forget = Command::History(Box::new(HistoryOp::ForgetRestores(upto)));
        if upto > 0
            && let Err(error) = proposer.propose(forget).await
        {
            tracing::warn!("cannot drop the state before the restore at index {upto}: {error}");
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_states_make_room() {
        let kept = [(1, 10), (2, 50), (3, 30)];
        let kept = kept.map(|(index, bytes)| KeptRestore { index, bytes, ..Default::default() });
        for (max_bytes, max_count, expected) in
            [(90, 3, 0), (89, 3, 1), (79, 3, 2), (29, 3, 3), (90, 1, 2)]
        {
            assert_eq!(beyond(&kept, max_bytes, max_count), expected, "{max_bytes}, {max_count}");
        }
    }
}
