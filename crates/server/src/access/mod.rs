//! ACL token resolution for the request pipelines.
//!
//! Servers in the ACL datacenter resolve tokens from their own state, so a change takes effect as
//! soon as it is applied; the original's followers use a cache instead. Servers elsewhere ask the
//! ACL datacenter: `remote.rs` is their side, and `source.rs` the other.

use std::sync::Arc;

use model::{
    ANONYMOUS, Access, AclToken, DefaultPolicy, Error, Grant, MANAGEMENT, Operation,
    OperationResponse, Permissions, Policy, ResolvedToken, Text, TokenCheck,
};
use rpc::{CallError, Hop, OperateOptions, Request, Response, ServerError};
use store::View;
use tokio::time::{Duration, Instant};

use crate::core::Core;
use crate::metrics;
use crate::route::{Leader, LeaderRequest};

mod hcl;
mod policy_cache;
mod remote;
mod rules;
pub(crate) mod source;
mod token_cache;

use policy_cache::PolicyCache;
use remote::RemoteTokens;
pub(crate) use remote::{ask_source, refresh_tokens, within};

/// Ids that name built-in policies of the original and can't be used as tokens.
pub(crate) const ROOT_IDS: [&str; 3] = ["allow", "deny", "manage"];

/// The timeout for asking the leader about a token that is unknown locally.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// The caches used to resolve tokens.
#[derive(Default)]
pub(crate) struct Resolver {
    policies: PolicyCache,
    remote: RemoteTokens,
}

/// Resolves `token` to its permissions, and fails unless it passes `check`.
pub(crate) async fn authorize(
    core: &Core,
    view: &View,
    token: &Text,
    check: TokenCheck,
) -> Result<Permissions, Error> {
    let acl = &core.config.acl;
    if !acl.is_enabled() {
        return Ok(Permissions::unlimited());
    }
    match check {
        // The request needs no permissions. Deny everything, so that a mistaken check fails closed.
        TokenCheck::Skip => Ok(Permissions::limited(Policy::new([], Access::Deny), true)),
        TokenCheck::ExistsIfVersion8 if !acl.enforce_version_8 => {
            Ok(Permissions::limited(Policy::new([], Access::Write), false))
        }
        TokenCheck::ExistsIfVersion8 | TokenCheck::Exists => {
            resolve(core, Hop::First, view, token).await.map(|(permissions, _)| permissions)
        }
        TokenCheck::Management => {
            let (permissions, _) = resolve(core, Hop::First, view, token).await?;
            permissions.require_management()?;
            Ok(permissions)
        }
    }
}

/// Resolves `token` for an agent that enforces ACLs itself.
pub(crate) async fn grant(core: &Core, hop: Hop, token: &Text) -> Result<ResolvedToken, Error> {
    let acl = &core.config.acl;
    if !acl.is_enabled() {
        return Ok(ResolvedToken { grant: Grant::Disabled, ttl: acl.ttl });
    }
    let (permissions, ttl) = match resolve(core, hop, &core.state.view(), token).await {
        Err(error) if *error.kind() == Error::AclNotFound => {
            return Ok(ResolvedToken { grant: Grant::Unknown, ttl: acl.ttl });
        }
        resolved => resolved?,
    };
    // A grant can't carry the reason.
    if let Some(error) = permissions.unresolved_denial() {
        return Err(error);
    }
    let grant = permissions.policy().cloned().map_or(Grant::Everything, Grant::Rules);
    Ok(ResolvedToken { grant, ttl })
}

/// Returns the result of an ACL check unchanged, logging it if it is an error.
pub(crate) fn log_denial<T>(checked: Result<T, Error>, what: &str) -> Result<T, Error> {
    if let Err(error) = &checked {
        tracing::info!("{what} was refused: {error}");
    }
    checked
}

/// Validates rules, with the original's error text.
pub(crate) fn check_rules(text: &[u8]) -> Result<(), Error> {
    match rules::read(text) {
        Ok(_) => Ok(()),
        Err(error) => Err(Error::Invalid(format!("ACL rule compilation failed: {error}"))),
    }
}

/// Rejects new rules that would have no effect.
///
/// Rules that an existing token has are accepted, so that it can be renamed or cloned. A warning
/// about them has already been logged.
pub(crate) fn check_new_rules(text: &Text, view: &View) -> Result<(), Error> {
    match rules::without_effect(text) {
        Some(reason) if !view.tokens().any(|row| row.rules == *text) => {
            Err(Error::Invalid(format!("ACL rule compilation failed: {reason}")))
        }
        Some(_) | None => Ok(()),
    }
}

pub(crate) fn fuzz(text: &[u8]) {
    rules::fuzz(text);
}

/// Returns a token's permissions, and how long they may be cached.
async fn resolve(
    core: &Core,
    hop: Hop,
    view: &View,
    token: &Text,
) -> Result<(Permissions, Duration), Error> {
    if ROOT_IDS.iter().any(|id| *token == *id) {
        return Err(Error::invalid("Cannot resolve root ACL"));
    }
    let started = Instant::now();
    let resolved = if core.config.is_acl_datacenter() {
        let permissions = resolve_locally(core, hop, view, token).await;
        permissions.map(|permissions| (permissions, core.config.acl.ttl))
    } else {
        remote::resolve(core, token).await
    };
    metrics::record(&metrics::TOKENS, started);
    resolved
}

/// Resolves a token in the ACL datacenter.
async fn resolve_locally(
    core: &Core,
    hop: Hop,
    view: &View,
    token: &Text,
) -> Result<Permissions, Error> {
    let acl = &core.config.acl;
    let id = if token.is_empty() { ANONYMOUS.as_bytes() } else { token };
    if let Some(permissions) = known(core, view, id) {
        return permissions;
    }
    if token.is_empty() {
        // Until the leader creates the anonymous token, treat it as having no rules.
        return Ok(Permissions::limited(
            Policy::new([], acl.default_policy.access()),
            acl.enforce_version_8,
        ));
    }
    if core.is_elected() && !core.leads() {
        // A new leader creates the master token before it becomes ready.
        let ready = LeaderRequest::new(core, Hop::Forwarded).target().await;
        ready.map_err(|_| Error::AclNotFound)?;
        return known(core, &core.state.view(), id).unwrap_or(Err(Error::AclNotFound));
    }
    // The token may be committed and acknowledged but not yet applied on this follower.
    match core.leader() {
        Some(leader) if hop == Hop::First && core.knows_leader() => {
            resolve_on_leader(core, &leader, token).await
        }
        _ => Err(Error::AclNotFound),
    }
}

/// Returns the token's permissions if it is in the local state.
fn known(core: &Core, view: &View, id: &[u8]) -> Option<Result<Permissions, Error>> {
    Some(permissions_of(core, view.token(id)?, core.config.acl.default_policy))
}

fn permissions_of(
    core: &Core,
    row: &Arc<AclToken>,
    default_policy: DefaultPolicy,
) -> Result<Permissions, Error> {
    if row.kind == MANAGEMENT {
        Ok(Permissions::unlimited())
    } else {
        core.resolver.policies.get_with_default(row, default_policy, &core.config.acl)
    }
}

/// Asks the leader to resolve a token that is unknown locally.
async fn resolve_on_leader(
    core: &Core,
    leader: &Leader,
    token: &Text,
) -> Result<Permissions, Error> {
    let options = OperateOptions { token: token.clone(), ..OperateOptions::default() };
    let request = Request::Operate(Operation::ResolveToken, options);
    let call = core.rpc.call(&leader.server, Hop::Forwarded, request);
    match tokio::time::timeout(LEADER_TIMEOUT, call).await {
        Ok(Ok(Response::Operate(OperationResponse::Policy(resolved)))) => {
            resolved.grant.permissions(core.config.acl.enforce_version_8)
        }
        Ok(Err(CallError::Server(ServerError::Failed(error)))) => Err(error.into_remote()),
        Ok(Ok(_) | Err(_)) | Err(_) => Err(Error::AclNotFound),
    }
}

/// Compiles the rules of all tokens, which logs the invalid ones, and returns their number.
pub(crate) async fn count_invalid_tokens(core: &Core) -> usize {
    // Yield after this many tokens, so that other tasks are not starved.
    const YIELD_INTERVAL: usize = 64;
    let view = core.state.view();
    let mut broken = 0;
    for (number, row) in view.tokens().enumerate() {
        if number % YIELD_INTERVAL == YIELD_INTERVAL - 1 {
            tokio::task::yield_now().await;
        }
        if row.kind != MANAGEMENT && !row.rules.is_empty() {
            broken += usize::from(core.resolver.policies.get(row, &core.config.acl).is_err());
        }
    }
    broken
}
