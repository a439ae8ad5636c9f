//! Undo and revert: the leader computes the rows, and proposes them with the index that it expects of each.

pub(super) mod parts;
mod plan;
mod undo;

use std::sync::Arc;

use model::history::{HistoryKv, Refusal, RevertCause, RevertRequest, RevertTarget, Reverted};
use model::{Error, Permissions, Text};
use protocol::FeatureLevel;
use rpc::Consistency;

use self::plan::Plan;
use self::undo::Caller;
use super::Author;
use super::lookup::{Lookup, Stop};
use crate::core::Core;
use crate::read::ensure_consistency;
use crate::{access, directory};

/// How often a request that overwrites later changes is computed, while other writes come between.
const ATTEMPTS_MAX: usize = 5;

/// The most bytes that a token without management may write at once.
const UNMANAGED_MAX: usize = 4 << 20;

type Outcome = Result<Reverted, Refusal>;

/// Executes an undo or a revert on this server, which is the leader.
///
/// [`Error::NoLeader`] means that nothing was changed.
pub(crate) async fn revert(
    core: &Core,
    request: &RevertRequest,
    token: &Text,
    permissions: Permissions,
) -> Result<Outcome, Error> {
    directory::require_level(&core.local, FeatureLevel::Five)?;
    let author = Author::current(core.resolver.accessor(&core.local.state.view(), token));
    let (acl, now_ms) = (core.local.config.acl.clone(), core.local.clock.now_ms());
    let is_secondary = core.local.config.is_acl_secondary();
    let caller = Arc::new(Caller { permissions, token: token.clone(), acl, is_secondary });
    let (cause, overwrites) = match request.target {
        RevertTarget::Record { force, .. } => (RevertCause::Undo, force),
        RevertTarget::Keys { .. } => (RevertCause::Revert, true),
    };
    let mut attempts = 0;
    loop {
        let plan = match compute(core, &request.target, &caller, now_ms).await {
            Ok(plan) => plan,
            Err(Stop::Refused(refusal)) => return Ok(Err(refusal)),
            Err(Stop::Failed(error)) => return access::log_denial(Err(error), "Revert"),
            Err(Stop::Unconfirmed | Stop::TooLong) => return Err(Error::NoLeader),
        };
        if request.dry_run || plan.is_empty() {
            return Ok(Ok(plan.into_preview()));
        }
        attempts += 1;
        match core.history.reverts.propose(core, plan, cause, &author).await? {
            Err(Refusal::Changed(..)) if overwrites && attempts < ATTEMPTS_MAX => {}
            outcome => return Ok(outcome),
        }
    }
}

/// Computes the rows from the newest view.
async fn compute(
    core: &Core,
    target: &RevertTarget,
    caller: &Arc<Caller>,
    now_ms: u64,
) -> Result<Plan, Stop> {
    ensure_consistency(core, Consistency::Consistent).await?;
    let reader = core.local.journal.reader(&core.local.state.view());
    let mut lookup = Lookup::new(reader.ok_or(Stop::Refused(Refusal::Disabled))?, now_ms);
    lookup.is_confirmed = true;
    let (target, caller) = (target.clone(), Arc::clone(caller));
    let work = move |lookup: &Lookup| {
        let _scope = scheduler::profile::enter("server;revert");
        let plan = match target {
            RevertTarget::Record { index, force } => undo::plan(lookup, index, force, &caller)?,
            RevertTarget::Keys { key, recurse, at, merge } => {
                plan::for_keys(lookup, &HistoryKv { key, recurse, at }, merge, &caller.permissions)?
            }
        };
        if plan.size() > UNMANAGED_MAX && !caller.permissions.is_management() {
            let reason =
                format!("more than {} MiB require a management token", UNMANAGED_MAX >> 20);
            return Err(Error::PermissionDeniedBecause(reason).into());
        }
        Ok(plan)
    };
    lookup.offload(Some(&core.history.long_scans), work).await
}
