//! The leader's decision about the state that a restore replaces: whether it is kept, and whether there is room for it.

use model::history::{KeptRestore, LockRule, Loss, RestoreTerms};
use model::takeover::Phase;
use model::{Error, Index, NeededOption};
use protocol::Feature;
use scheduler::{Priority, offload};
use state::View;

use super::room::{self, Candidates, Cause};
use crate::local::LocalServer;
use crate::proposer::space;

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
/// For an undo, `undone` is the index of its restore.
///
/// # Errors
/// [`Error::Conflict`] if there is no room for the replaced state, or the undo of an unacknowledged loss would be given up.
pub(crate) async fn decide(
    local: &LocalServer,
    extent: Extent,
    locks: Option<LockRule>,
    undone: Option<Index>,
) -> Result<Decision, Error> {
    let view = local.state.view();
    if local.gate.phase() != Phase::Serving || !view.has(Feature::KeptRestores) {
        return Ok(Decision::default());
    }
    let may_end_sessions = locks.is_none() && view.sessions().next().is_some();
    let terms = RestoreTerms {
        time_ms: local.clock.now_ms(),
        locks,
        keeps_losses: view.has(Feature::KeptLosses),
        ..RestoreTerms::default()
    };
    if undone.is_none() {
        spare_undos(&view, extent, terms)?;
    }
    let mut decision = match extent {
        _ if view.history().is_none() => {
            without_undo(view, terms, "history is disabled; 'consul history enable' starts it")
                .await
        }
        Extent::Part => Decision { terms: Some(terms), warnings: Vec::new() },
        Extent::WithoutUndo => {
            without_undo(view, terms, "it was asked not to keep the replaced state").await
        }
        Extent::Whole(incoming) => keep(local, terms, incoming, undone).await?,
    };
    if may_end_sessions {
        decision.warnings.push(format!(
            "a restore leaves living sessions and their keys alone only after the upgrade to {} is finished",
            Feature::LivingSessions.level().release()
        ));
    }
    Ok(decision)
}

/// Refuses a restore whose commit would end the undo of a loss, or the note by which its state stays.
fn spare_undos(view: &View, extent: Extent, terms: RestoreTerms) -> Result<(), Error> {
    let losses = view.losses(terms.time_ms);
    for (position, loss) in losses.iter().enumerate() {
        if view.guards_loss(loss.index) {
            let is_crowded_out = position == 1 && losses.len() >= KeptRestore::COUNT_MAX;
            if !terms.keeps_losses && (is_crowded_out || !loss.is_recent(terms.time_ms)) {
                return Err(Error::Conflict(endangered_undo(loss, true)));
            }
        } else if loss.can_undo && !matches!(extent, Extent::Part) {
            // The undo of a part needs its record, which would be in another timeline.
            return Err(Error::Conflict(endangered_undo(loss, false)));
        }
    }
    Ok(())
}

/// Explains that a restore would give up the undo of a loss. `waits_for_upgrade` says that a finished upgrade would spare it.
fn endangered_undo(loss: &Loss, waits_for_upgrade: bool) -> String {
    let or_finish = if waits_for_upgrade { ", or finish the upgrade" } else { "" };
    format!(
        "{}, and this restore would give up the undo of that; nothing was changed. If that loss was meant, run \
         `consul status -acknowledge`{or_finish}. Otherwise take it back with: consul history undo {}",
        loss.message(),
        loss.index
    )
}

async fn without_undo(view: View, terms: RestoreTerms, obstacle: &str) -> Decision {
    let has_data = offload(Priority::Normal, move || !view.is_blank()).await;
    let warning = has_data.then(|| format!("this restore can't be undone, because {obstacle}"));
    Decision { terms: Some(terms), warnings: Vec::from_iter(warning) }
}

async fn keep(
    local: &LocalServer,
    terms: RestoreTerms,
    incoming: u64,
    undone: Option<Index>,
) -> Result<Decision, Error> {
    let view = local.state.view();
    let mut candidates = Candidates::of(&view);
    for kept in &mut candidates.all {
        kept.is_guard &= Some(kept.index) != undone;
    }
    let mut guarded = view.losses(terms.time_ms);
    guarded.retain(|loss| view.guards_loss(loss.index) && Some(loss.index) != undone);
    let excluded = view.history().iter().flat_map(|it| &it.timeline.exclude_prefixes).map(|prefix| {
        format!("no undo brings back the keys with the prefix {prefix:?}, because history excludes them")
    }).collect::<Vec<_>>();
    let bytes = offload(Priority::Normal, move || (!view.is_blank()).then(|| view.bytes_to_keep()));
    let bytes = bytes.await.unwrap_or(0);
    let max_bytes = local.journal.configured_limits().max_bytes;
    let no_room = |why: String| {
        NeededOption::NoUndo.refusal(&format!(
            "there is no room to keep the current state of {bytes} bytes for an undo: {why}, or restore without an undo; nothing was changed"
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
    let (surplus, fits) = candidates.surplus(max_bytes - bytes, KeptRestore::COUNT_MAX - 1);
    if !fits && let Some(loss) = guarded.first() {
        let waits_for_upgrade = !candidates.can_skip_guards;
        return Err(NeededOption::NoUndo.refusal(&endangered_undo(loss, waits_for_upgrade)));
    }
    let mut warnings = if bytes > 0 { excluded } else { Vec::new() };
    warnings.extend(surplus.into_iter().map(|index| room::warning(index, Cause::Limits)));
    Ok(Decision { terms: Some(RestoreTerms { kept_bytes: Some(bytes), ..terms }), warnings })
}
