//! Finds a token, in the local state or elsewhere, and evaluates it.

use std::sync::Arc;

use model::takeover::Phase;
use model::{
    ANONYMOUS, Access, AclToken, DefaultPolicy, Error, Grant, Operation, OperationResponse,
    Permissions, Policy, ResolvedToken, Text, TokenKind,
};
use rpc::{CallError, Hop, OperateOptions, Request, Response, ServerError};
use sha2::{Digest as _, Sha256};
use state::View;
use tokio::time::{Duration, Instant};

use super::privileges_cache::Scope;
use super::{ROOT_IDS, Resolver, admin_token, remote};
use crate::leadership::route::{LeaderRequest, call_leader};
use crate::local::LocalServer;
use crate::metrics;

/// The timeout for asking the leader about a token that is unknown locally.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// The permissions of a token, and how long they hold.
pub(super) struct Resolved {
    pub(super) permissions: Permissions,
    /// How long an agent may cache them.
    pub(super) ttl: Duration,
    /// The rest of the token's life.
    pub(super) expires_in: Option<Duration>,
}

impl Resolved {
    pub(super) fn without_expiry(permissions: Permissions, ttl: Duration) -> Self {
        Self { permissions, ttl, expires_in: None }
    }

    /// Converts the response of another server.
    pub(super) fn from_response(
        local: &LocalServer,
        response: ResolvedToken,
    ) -> Result<Self, Error> {
        let ResolvedToken { grant, ttl, expires_in, .. } = response;
        // This server enforces ACLs even if the other one doesn't.
        if grant == Grant::Disabled {
            return Err(Error::AclNotFound);
        }
        let permissions = grant.permissions(local.config.acl.enforce_version_8)?;
        Ok(Self { permissions, ttl, expires_in })
    }
}

/// Returns the row of a token; an empty one stands for the anonymous token.
pub(super) fn find<'a>(view: &'a View, token: &Text) -> Option<&'a Arc<AclToken>> {
    view.token(if token.is_empty() { ANONYMOUS.as_bytes() } else { token })
}

/// Returns whether a token manages this server although the state lacks it, because the old cluster's tokens are still to come.
fn is_managing_token(local: &LocalServer, view: &View, token: &[u8]) -> bool {
    local.config.in_place.as_ref().and_then(|it| it.token_sha256).is_some_and(|expected| {
        view.restore_index() == 0
            && local.gate.phase() != Phase::Serving
            && Sha256::digest(token)[..] == expected[..]
    })
}

/// Resolves a token for requests in `datacenter`. Only the ACL datacenter does so for other datacenters.
pub(super) async fn resolve(
    resolver: &Resolver,
    hop: Hop,
    view: &View,
    token: &Text,
    datacenter: &[u8],
) -> Result<Resolved, Error> {
    if ROOT_IDS.iter().any(|id| *token == *id) {
        return Err(Error::invalid("Cannot resolve root ACL"));
    }
    if is_managing_token(&resolver.local, view, token) {
        return Ok(Resolved::without_expiry(Permissions::unlimited(), Duration::ZERO));
    }
    let started = Instant::now();
    // The boxes keep the rarer cases out of the future of every request.
    let resolved = if !resolver.local.has_state() {
        Box::pin(resolve_without_state(resolver, hop, token, datacenter)).await
    } else if resolver.local.config.is_acl_datacenter() {
        let default_policy = resolver.local.config.acl.default_policy;
        let scope = Scope { datacenter: Text::from(datacenter), default_policy };
        match find(view, token) {
            Some(row) => evaluate(resolver, view, row, &scope).await,
            None => Box::pin(resolve_missing(resolver, hop, view, token, &scope)).await,
        }
    } else {
        Box::pin(resolve_in_secondary(resolver, hop, view, token)).await
    };
    metrics::TOKENS.iter().for_each(|timing| metrics::record(timing, started));
    resolved
}

/// Resolves a token without the leader of this datacenter, which may never return.
pub(super) async fn resolve_without_leader(
    resolver: &Resolver,
    view: &View,
    token: &Text,
) -> Result<Resolved, Error> {
    let local = &resolver.local;
    let row = find(view, token);
    if !local.config.is_acl_datacenter() && !row.is_some_and(|row| row.is_local()) {
        return remote::resolve_or_recall(resolver, token).await;
    }
    if !local.has_state() || local.is_quarantined() {
        return Err(Error::Unavailable(
            "this server can't check the token, since it lacks the cluster's state; ask a server that has it"
                .to_owned(),
        ));
    }
    if row.is_none() && !token.is_empty() {
        return Err(Error::AclNotFound);
    }
    resolve(resolver, Hop::Forwarded, view, token, local.config.datacenter.as_bytes()).await
}

/// Resolves a token on a server that lacks the cluster's state. Only another server can say that it doesn't exist.
async fn resolve_without_state(
    resolver: &Resolver,
    hop: Hop,
    token: &Text,
    datacenter: &[u8],
) -> Result<Resolved, Error> {
    if resolver.leadership.is_elected() {
        let ready = LeaderRequest::new(&resolver.leadership, Hop::Forwarded).target().await;
        ready.map_err(|_| Error::NoLeader)?;
        return resolve_again(resolver, hop, token, datacenter).await;
    }
    if !resolver.local.config.is_acl_datacenter() {
        match remote::resolve(resolver, token).await {
            // It may be a local token.
            Err(Error::AclNotFound) => {}
            resolved => return resolved,
        }
    }
    ask_leader(resolver, hop, token, Error::NoLeader).await
}

/// Calls [`resolve`] with the current state. The box breaks the cycle of the two futures.
fn resolve_again<'a>(
    resolver: &'a Resolver,
    hop: Hop,
    token: &'a Text,
    datacenter: &'a [u8],
) -> futures::future::BoxFuture<'a, Result<Resolved, Error>> {
    Box::pin(async move {
        resolve(resolver, hop, &resolver.local.state.view(), token, datacenter).await
    })
}

/// Returns the permissions of a stored token.
pub(super) async fn evaluate(
    resolver: &Resolver,
    view: &View,
    row: &Arc<AclToken>,
    scope: &Scope,
) -> Result<Resolved, Error> {
    let (acl, cache) = (&resolver.local.config.acl, &resolver.privileges);
    let remaining =
        |at_ms: u64| Duration::from_millis(at_ms.saturating_sub(resolver.local.clock.now_ms()));
    let expires_in = row.expires_ms().map(remaining);
    let is_foreign = row.is_local() && scope.datacenter != *resolver.local.config.datacenter;
    if is_foreign || expires_in == Some(Duration::ZERO) {
        return Err(Error::AclNotFound);
    }
    let permissions = match row.privileges() {
        None if row.kind == TokenKind::Management => Permissions::unlimited(),
        None => resolver.policies.get_with_default(row, scope.default_policy, acl).await?,
        Some(privileges) => match cache.get(view, row, scope) {
            Some(cached) => cached?,
            None => {
                Box::pin(cache.load(view, row, privileges, scope, acl.enforce_version_8)).await?
            }
        },
    };
    Ok(Resolved { permissions, ttl: acl.ttl, expires_in })
}

/// Resolves a token that is not in the view of this server of the ACL datacenter.
async fn resolve_missing(
    resolver: &Resolver,
    hop: Hop,
    view: &View,
    token: &Text,
    scope: &Scope,
) -> Result<Resolved, Error> {
    let acl = &resolver.local.config.acl;
    if token.is_empty() {
        // Until the leader creates the anonymous token, treat it as having no rules.
        let policy = Policy::new([], acl.default_policy.access());
        let permissions = Permissions::limited(policy, acl.enforce_version_8);
        return Ok(Resolved::without_expiry(permissions, acl.ttl));
    }
    if admin_token::is_awaited(view, token) {
        admin_token::claim(resolver, hop, token).await?;
        return resolve_again(resolver, hop, token, &scope.datacenter).await;
    }
    if resolver.leadership.is_elected() && !resolver.leadership.leads() {
        // A new leader founds its cluster and creates the master token before it becomes ready.
        let ready = LeaderRequest::new(&resolver.leadership, Hop::Forwarded).target().await;
        ready.map_err(|_| Error::AclNotFound)?;
        let view = resolver.view_for(token).await?;
        return evaluate(resolver, &view, find(&view, token).ok_or(Error::AclNotFound)?, scope)
            .await;
    }
    resolve_on_leader(resolver, hop, token).await
}

/// Resolves a token outside the ACL datacenter. Local tokens use the replica's policies.
async fn resolve_in_secondary(
    resolver: &Resolver,
    hop: Hop,
    view: &View,
    token: &Text,
) -> Result<Resolved, Error> {
    let Some(row) = find(view, token).filter(|row| row.is_local()) else {
        // A follower asks only about local tokens. The cache must not revive one that it knows to be revoked.
        if hop == Hop::Forwarded {
            return Err(Error::AclNotFound);
        }
        return match remote::resolve(resolver, token).await {
            Err(Error::AclNotFound) if remote::has_replica(&resolver.local, view) => {
                resolve_on_leader(resolver, hop, token).await
            }
            resolved => resolved,
        };
    };
    let scope = remote::replica_scope(&resolver.local, view);
    let Some(scope) = scope.or_else(|| scope_of_node(&resolver.local, view, row)) else {
        let reason = "local tokens need a current ACL replica; check `consul acl replication`";
        let version_8 = resolver.local.config.acl.enforce_version_8;
        let permissions = Permissions::unresolved(Access::Deny, version_8, reason.to_owned());
        return Ok(Resolved::without_expiry(permissions, Duration::ZERO));
    };
    evaluate(resolver, view, row, &scope).await
}

/// Returns the scope of a token that this datacenter has issued to a node. It has no policies, so it needs no replica, which
/// a rebuilt datacenter lacks until it meets the primary one.
fn scope_of_node(local: &LocalServer, view: &View, row: &AclToken) -> Option<Scope> {
    let name = &row.privileges()?.node_identities.first()?.name;
    let node = view.trust().node(&name.to_str_lossy()).filter(|it| it.token.0 == row.id)?;
    let datacenter = local.config.datacenter.as_str();
    authority::tokens::is_unedited(row, node, datacenter)
        .then(|| Scope { datacenter: datacenter.into(), default_policy: DefaultPolicy::Deny })
}

/// Asks the leader about a token, which may be committed and acknowledged but not yet applied on this follower.
async fn resolve_on_leader(resolver: &Resolver, hop: Hop, token: &Text) -> Result<Resolved, Error> {
    ask_leader(resolver, hop, token, Error::AclNotFound).await
}

/// Asks the leader about a token. Fails with `unanswered` if no leader responds.
pub(super) async fn ask_leader(
    resolver: &Resolver,
    hop: Hop,
    token: &Text,
    unanswered: Error,
) -> Result<Resolved, Error> {
    let leader = resolver
        .leadership
        .leader()
        .filter(|_| hop == Hop::First && resolver.leadership.knows_leader());
    let Some(leader) = leader else { return Err(unanswered) };
    let operation = Operation::ResolveRules(Text::default());
    let options = OperateOptions { token: token.clone(), ..OperateOptions::default() };
    let call = call_leader(&resolver.leadership, &leader, Request::Operate(operation, options));
    match tokio::time::timeout(LEADER_TIMEOUT, call).await {
        Ok(Ok(Response::Operate(OperationResponse::Policy(resolved)))) => {
            Resolved::from_response(&resolver.local, *resolved)
        }
        Ok(Err(CallError::Server(ServerError::Failed(error)))) => Err(error.into_remote()),
        Ok(Ok(_) | Err(_)) | Err(_) => Err(unanswered),
    }
}
