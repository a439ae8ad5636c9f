//! Undo and revert: the leader computes the rows, and proposes them with the index that it expects of each.

mod catalog;
pub(super) mod parts;
mod plan;
mod restore;
mod reversal;
mod rules;
mod spool;
mod undo;

use std::sync::Arc;

use model::history::{
    HistoryKv, HistoryOp, Refusal, RevertCause, Reverted, UndoRequest, UndoScope,
};
use model::{Access, Command, Error, OperationResponse, Permissions, Resource, Text};
use rpc::Consistency;
use state::history::UndoPreview;

use self::plan::Plan;
use self::rules::Caller;
use self::spool::Spool;
use self::undo::Planner;
use super::History;
use super::authors::DeletedTokens;
use super::lookup::{Lookup, Stop};
use crate::proposer::stamp::Author;

/// How often a request is computed, while other writes come between.
const ATTEMPTS_MAX: usize = 5;

/// The most bytes that a token without management may write at once.
const UNMANAGED_MAX: usize = 4 << 20;

type Outcome = Result<Reverted, Refusal>;

/// Executes an undo or a revert on this server, which is the leader.
///
/// [`Error::NoLeader`] means that nothing was changed.
pub(crate) async fn revert(
    history: &History,
    request: UndoRequest,
    token: &Text,
    permissions: Permissions,
) -> Result<OperationResponse, Error> {
    let accessor = history.resolver.accessor(&history.local.state.view(), token);
    let (acl, is_secondary) =
        (history.local.config.acl.clone(), history.local.config.is_acl_secondary());
    let token = token.clone();
    let caller = Caller { permissions, token, accessor, acl, is_secondary };
    let outcome = execute(history, &request, &Arc::new(caller)).await;
    Ok(OperationResponse::Reverted(Box::new(outcome?)))
}

async fn execute(
    history: &History,
    request: &UndoRequest,
    caller: &Arc<Caller>,
) -> Result<Outcome, Error> {
    let (author, now_ms) = (Author::current(caller.accessor), history.local.clock.now_ms());
    let cause = match request.scope {
        UndoScope::Record(_) | UndoScope::Author { .. } => RevertCause::Undo,
        UndoScope::Keys { .. } => RevertCause::Revert,
    };
    if let UndoScope::Record(index) = request.scope {
        history.leadership.ensure_consistency(Consistency::Consistent).await?;
        if history.local.state.view().kept_restores().any(|(it, _)| it.index == index) {
            caller.permissions.require_management()?;
            return Box::pin(restore::undo(history, index, request, &caller.token, &author))
                .await
                .map(Ok);
        }
    }
    if !model::is_default(&request.restore) {
        return Err(Error::invalid(
            "only the undo of a whole restore whose replaced state is kept can revive deleted tokens, or be made final",
        ));
    }
    let mut attempts = 0;
    loop {
        let mut plan = match compute(history, request, caller, now_ms).await {
            Ok(plan) => plan,
            Err(Stop::Refused(refusal)) => return Ok(Err(refusal)),
            Err(Stop::Failed(error)) => return Err(error),
            Err(Stop::Unconfirmed | Stop::TooLong) => return Err(Error::NoLeader),
        };
        let preview = std::mem::take(&mut plan.preview).complete(plan.summary.clone());
        UndoPreview::confirm(&preview, request.fingerprint)?;
        if request.dry_run {
            return Ok(Ok(preview));
        }
        if plan.is_empty() {
            return Ok(Ok(plan.summary));
        }
        attempts += 1;
        match history.reverts.propose(history, plan, cause, &author).await? {
            // The next plan decides whether that write is a conflict.
            Err(Refusal::Changed(..)) if attempts < ATTEMPTS_MAX => {}
            Err(refusal) => return Ok(Err(refusal)),
            Ok(reverted) => {
                end_loss(history, &request.scope).await;
                return Ok(Ok(reverted));
            }
        }
    }
}

/// Ends the report of a loss that the restore of a part has caused, after its undo.
async fn end_loss(history: &History, scope: &UndoScope) {
    let UndoScope::Record(index) = *scope else { return };
    let end = Command::History(Box::new(HistoryOp::Acknowledge(Some(index))));
    if history.local.state.view().losses(0).iter().any(|it| it.index == index)
        && let Err(error) = history.proposer.propose(end).await
    {
        tracing::warn!("cannot end the report of the loss at index {index}: {error}");
    }
}

/// Computes the rows from the newest view.
async fn compute(
    history: &History,
    request: &UndoRequest,
    caller: &Arc<Caller>,
    now_ms: u64,
) -> Result<Plan, Stop> {
    history.leadership.ensure_consistency(Consistency::Consistent).await?;
    let reader = history.local.journal.reader(&history.local.state.view());
    let mut lookup =
        Lookup::new(&history.local, reader.ok_or(Stop::Refused(Refusal::Disabled))?, now_ms);
    lookup.is_confirmed = true;
    let (request, caller) = (request.clone(), Arc::clone(caller));
    let tokens = Arc::clone(&history.deleted_tokens);
    let parts = (!request.dry_run).then(|| Spool::new(history.local.config.scratch_dir.clone()));
    let work = move |lookup: &Lookup| {
        let _scope = scheduler::profile::enter("server;revert");
        let plan = plan_for(lookup, Plan::new(lookup, parts), &request, &caller, &tokens)?;
        if plan.size() > UNMANAGED_MAX && !caller.permissions.is_management() {
            let reason =
                format!("more than {} MiB require a management token", UNMANAGED_MAX >> 20);
            return Err(Error::PermissionDeniedBecause(reason).into());
        }
        Ok(plan)
    };
    lookup.offload(Some(&history.long_scans), work).await
}

fn plan_for(
    lookup: &Lookup,
    plan: Plan,
    request: &UndoRequest,
    caller: &Caller,
    tokens: &DeletedTokens,
) -> Result<Plan, Stop> {
    let permissions = &caller.permissions;
    match request.scope.clone() {
        UndoScope::Keys { key, recurse, at, merge } => {
            let keys = HistoryKv { key, recurse, at };
            plan::for_keys(lookup, plan, &keys, merge, request.force, permissions)
        }
        UndoScope::Record(index) => {
            let mut planner = Planner::new(lookup, plan, request, caller);
            reversal::of_record(lookup, index, caller, &mut |it| planner.add(it))?;
            planner.finish()
        }
        UndoScope::Author { accessor, since } => {
            // As in lists, except that each token knows what it has done itself.
            if caller.accessor != Some(accessor) && !permissions.unobserved().is_management() {
                permissions.require(Resource::Acl, b"", Access::Read)?;
                if !tokens.is_public(lookup, accessor)? {
                    return Err(reversal::no_changes(accessor).into());
                }
            }
            let mut planner = Planner::new(lookup, plan, request, caller);
            reversal::of_author(lookup, accessor, since, caller)?
                .try_for_each(|it| planner.add(it))?;
            planner.finish()
        }
    }
}
