//! The undo of a whole restore. It is a restore too, whose state all servers have already, so it is a single entry.

use model::history::{
    HistoryOp, LockRule, RestoreUndone, Restored, Reverted, UndoRequest, UndoRestore,
};
use model::{Command, CommandResponse, Error, Index, Text};
use protocol::Feature;
use rpc::RestoreOptions;
use scheduler::{Priority, offload};
use state::View;
use state::history::UndoPreview;

use crate::acl;
use crate::history::History;
use crate::proposer::stamp::Author;
use crate::restore::Reviser as _;
use crate::restore::kept::{self, Extent};
use crate::restore::review::Review;
use crate::restore::{memory, room};

/// The most purged objects that a warning names.
const NAMED_MAX: usize = 10;

/// Restores the state before the restore at `index`. The caller has checked that the token manages the cluster.
pub(super) async fn undo(
    history: &History,
    index: Index,
    request: &UndoRequest,
    token: &Text,
    author: &Author,
) -> Result<Reverted, Error> {
    if request.skip_changed {
        return Err(Error::Invalid(format!(
            "index {index} is the restore of a whole snapshot, whose undo can't leave later writes; nothing was changed"
        )));
    }
    let _one_at_a_time =
        (!request.dry_run).then(|| history.snapshots.try_lock_restore()).transpose()?;
    let extent = if request.restore.no_undo { Extent::WithoutUndo } else { Extent::Whole(0) };
    let own = LockRule { is_own_snapshot: true, writes_held_keys: false };
    let locks = history.local.has(Feature::LivingSessions).then_some(own);
    let decision = kept::decide(&history.local, extent, locks, Some(index)).await?;
    let view = history.local.state.view();
    let loaded_bytes = offload(Priority::Normal, move || view.bytes_to_undo(index)).await;
    memory::require(&history.local, loaded_bytes)?;
    let options = RestoreOptions {
        token: token.clone(),
        // The state is this cluster's own, whatever has replaced it.
        foreign: true,
        revives_deleted_tokens: request.restore.revives_deleted_tokens,
        ..RestoreOptions::default()
    };
    let (view, mut review) = (history.local.state.view(), Review::new(&history.local, &options));
    let mut warnings = unkept(&view, index);
    let revise = move || {
        let credentials = view.kept_credentials(index).unwrap_or_default();
        (review.revise(&credentials), review, credentials)
    };
    let (revision, review, credentials) = offload(Priority::Normal, revise).await;
    let revision = revision?;
    warnings.extend(review.conclude(credentials.into()).await?.warnings);
    warnings.extend(decision.warnings);
    let undo = UndoRestore {
        id: history.local.ids.generate(),
        index,
        omitted_tokens: Vec::from_iter(revision.omitted_tokens),
        added_token: revision.added_token,
        terms: decision.terms.unwrap_or_default(),
        fingerprint: request.fingerprint.filter(|_| history.local.has(Feature::PreviewedUndo)),
    };
    let view = history.local.state.view();
    let kept = view.kept_restores().find(|(it, _)| it.index == index);
    let later_writes = kept.map_or(0, |(it, _)| it.later_writes);
    // The state machines compare the fingerprint if they can, since a write may still come before the entry.
    if request.dry_run || request.fingerprint != undo.fingerprint {
        let planned = undo.clone();
        let (preview, session_keys) =
            offload(Priority::Low, move || view.preview_undo(&planned)).await?;
        UndoPreview::confirm(&preview, request.fingerprint)?;
        if request.dry_run {
            let can_undo = undo.terms.kept_bytes.is_some();
            let restore = RestoreUndone { later_writes, warnings, can_undo, session_keys };
            return Ok(Reverted { restore: Some(restore), ..preview });
        }
    } else {
        drop(view);
    }
    let restored = commit(history, undo, author).await?;
    let settled = room::settle(&history.local, &history.proposer, restored.index, &mut warnings);
    let can_undo = Box::pin(settled).await;
    let session_keys = restored.session_keys;
    let restore = RestoreUndone { later_writes, warnings, can_undo, session_keys };
    Ok(Reverted { restore: Some(restore), ..Reverted::of(&restored) })
}

async fn commit(history: &History, undo: UndoRestore, author: &Author) -> Result<Restored, Error> {
    history.snapshots.note_own_catalog(true);
    let command = Command::History(Box::new(HistoryOp::UndoRestore(undo)));
    let CommandResponse::Restored(restored) = history.proposer.propose_for(author, command).await?
    else {
        return Err(Error::Internal("the undo of a restore has no result".to_owned()));
    };
    if let Err(error) = acl::built_in::ensure_tokens(&history.local, &history.proposer).await {
        tracing::warn!("cannot create the built-in ACL tokens after a restore: {error}");
    }
    Ok(*restored)
}

/// Returns the warnings about the objects that the kept state lacks.
fn unkept(view: &View, index: Index) -> Vec<String> {
    let (excluded, mut purged) = view.unkept(index);
    let excluded = excluded.iter().map(|prefix| {
        format!(
            "the keys with the prefix {prefix:?} stay as they are, because history excludes them"
        )
    });
    let mut named = Vec::new();
    for (kind, name) in purged.by_ref().take(NAMED_MAX) {
        named.push(format!("{} {name:?}", kind.name()));
    }
    let purged = (!named.is_empty()).then(|| {
        let count = named.len() + purged.count();
        let named = named.join(", ");
        format!("{count} object(s) don't return, because their earlier versions were purged, such as: {named}")
    });
    excluded.chain(purged).collect()
}
