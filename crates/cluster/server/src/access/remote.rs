//! Token resolution outside the ACL datacenter.
//!
//! A request waits for the ACL datacenter only if its token has no usable cached answer. All cached answers are refreshed
//! in the background, whether they are in use or not, so an outage doesn't revive rights that were revoked long before.
//! After a failed lookup, `acl_down_policy` applies without waiting until a probe succeeds.

use futures::future::{join, join_all};
use locks::{Mutex, MutexGuard};
use model::{
    Access, AclKey, DownPolicy, Error, Grant, Operation, OperationResponse, Permissions,
    ReadResponse, Retention, Text, TokenId, TokenSelf, Uuid,
};
use rpc::{Hop, OperateOptions, ReadOptions, ServerError};
use state::View;
use tokio::time::{Duration, Instant};

use super::Resolver;
use super::privileges_cache::Scope;
use super::resolve::{Resolved, evaluate, find};
use super::token_cache::{Answer, TokenCache};
use crate::local::LocalServer;
use crate::metrics;

/// The interval between refreshes of due answers, and between probes during an outage.
const INTERVAL: Duration = Duration::from_secs(1);

/// The number of concurrent refreshes.
const REFRESHES_MAX: usize = 64;

/// The timeout of an operation in the ACL datacenter. It outlasts an election there; routing detects dead paths sooner.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// How long [`resolve_or_recall`] waits for the ACL datacenter.
const BRIEF_TIMEOUT: Duration = Duration::from_secs(2);

/// The interval between warnings about one outage.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// What this server knows from, and about, the ACL datacenter.
pub(super) struct RemoteTokens {
    cache: TokenCache,
    outage: Mutex<Option<Outage>>,
}

/// The state after a failed lookup.
struct Outage {
    cause: Error,
    /// Whether no server of the ACL datacenter was known. Then lookups fail at once, so requests needn't wait for the
    /// probe, and tokens work as soon as the datacenters are joined.
    is_unjoined: bool,
    warned_at: Instant,
}

enum LookupError {
    /// The ACL datacenter has rejected the token.
    Rejected(Error),
    /// There is no answer.
    Unreachable(Error),
}

impl RemoteTokens {
    pub(super) fn new(cached_bytes_max: usize) -> Self {
        Self { cache: TokenCache::new(cached_bytes_max), outage: Mutex::default() }
    }

    fn outage(&self) -> MutexGuard<'_, Option<Outage>> {
        self.outage.lock()
    }

    /// Returns the accessor of a global token that was resolved.
    pub(super) fn accessor(&self, token: &Text) -> Option<Uuid> {
        self.cache.accessor(token)
    }

    fn is_reachable(&self) -> bool {
        self.outage().is_none()
    }

    /// Returns the cause of the outage if requests should not attempt a lookup.
    fn known_failure(&self) -> Option<Error> {
        let outage = self.outage();
        outage.as_ref().filter(|outage| !outage.is_unjoined).map(|outage| outage.cause.clone())
    }
}

/// Whether the last lookup in the ACL datacenter got an answer.
pub(crate) fn reaches_source(resolver: &Resolver) -> bool {
    resolver.remote.is_reachable()
}

/// Returns a global token's permissions, and how long an agent may cache them.
pub(super) async fn resolve(resolver: &Resolver, token: &Text) -> Result<Resolved, Error> {
    let remote = &resolver.remote;
    let now = Instant::now();
    if let Some(answer) = remote.cache.get(token, now) {
        let resolved = answer.at(now)?;
        if !resolved.ttl.is_zero() || (answer.is_within_grace(now) && remote.is_reachable()) {
            metrics::TOKEN_HITS.iter().for_each(|counter| counter.increment(1));
            return Ok(resolved);
        }
    }
    metrics::TOKEN_MISSES.iter().for_each(|counter| counter.increment(1));
    let result = match remote.known_failure() {
        Some(cause) => Err(LookupError::Unreachable(cause)),
        // Boxed so that it doesn't enlarge the future of a cache hit.
        None => Box::pin(look_up(resolver, token)).await,
    };
    match result {
        Ok(answer) => answer.at(Instant::now()),
        Err(LookupError::Rejected(error)) => Err(error),
        Err(LookupError::Unreachable(cause)) => {
            Ok(Resolved { ttl: INTERVAL, ..apply_down_policy(resolver, token, &cause).await? })
        }
    }
}

/// Like [`resolve`], but soon falls back on what this server knows of the token, whatever `acl_down_policy` says.
///
/// It asks the ACL datacenter first, since a replica without a leader misses revocations.
pub(super) async fn resolve_or_recall(
    resolver: &Resolver,
    token: &Text,
) -> Result<Resolved, Error> {
    let cause = match resolver.remote.known_failure() {
        Some(cause) => cause,
        None => match tokio::time::timeout(BRIEF_TIMEOUT, Box::pin(look_up(resolver, token))).await
        {
            Ok(Ok(answer)) => return answer.at(Instant::now()),
            Ok(Err(LookupError::Rejected(error))) => return Err(error),
            Ok(Err(LookupError::Unreachable(cause))) => cause,
            Err(_) => Error::Unavailable(format!("no response within {BRIEF_TIMEOUT:?}")),
        },
    };
    match last_known(resolver, token).await {
        Some(resolved) => resolved,
        None => Err(Error::Unavailable(format!(
            "this server has no copy of the token, and ACL datacenter {:?} cannot be reached ({})",
            resolver.local.config.acl.datacenter,
            cause.kind()
        ))),
    }
}

/// Refreshes cached answers, and probes the ACL datacenter during an outage. Never returns.
pub(crate) async fn refresh_tokens(resolver: &Resolver) {
    if !resolver.local.config.acl.is_enabled() || resolver.local.config.is_acl_datacenter() {
        return std::future::pending().await;
    }
    let remote = &resolver.remote;
    loop {
        scheduler::grid::sleep(INTERVAL).await;
        if !remote.is_reachable() {
            // The lookup records its own outcome.
            let _ = look_up(resolver, &Text::default()).await;
        }
        let due = remote
            .cache
            .due(Instant::now(), resolver.local.state.view().acl_replica().modify_index);
        for tokens in due.chunks(REFRESHES_MAX) {
            if !remote.is_reachable() {
                break;
            }
            join_all(tokens.iter().map(|token| look_up(resolver, token))).await;
        }
    }
}

/// Executes an operation in the ACL datacenter.
pub(crate) async fn ask_source(
    resolver: &Resolver,
    operation: Operation,
    token: Text,
) -> Result<OperationResponse, Error> {
    let Resolver { local, datacenters, .. } = resolver;
    let datacenter = Text::from(local.config.acl.datacenter.as_str());
    let options = OperateOptions { token, datacenter, ..OperateOptions::default() };
    within(CALL_TIMEOUT, Box::pin(datacenters.operate(Hop::First, &operation, &options))).await
}

/// Awaits a request to the ACL datacenter for at most `timeout`.
pub(crate) async fn within<T>(
    timeout: Duration,
    request: impl Future<Output = Result<T, ServerError>>,
) -> Result<T, Error> {
    match tokio::time::timeout(timeout, request).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(ServerError::Failed(error))) => Err(error),
        Ok(Err(ServerError::NotLeader)) => Err(Error::NoLeader),
        Err(_) => Err(Error::Unavailable(format!("no response within {timeout:?}"))),
    }
}

/// Asks the ACL datacenter about a token, and updates the cache and the outage.
async fn look_up(resolver: &Resolver, token: &Text) -> Result<Answer, LookupError> {
    let (acl, remote) = (&resolver.local.config.acl, &resolver.remote);
    let (asked_at, replica_index) =
        (Instant::now(), resolver.local.state.view().acl_replica().modify_index);
    let lookup = Operation::ResolveRules(Text::from(resolver.local.config.datacenter.as_str()));
    let asked = ask_source(resolver, lookup, token.clone());
    let (response, accessor) = join(asked, Box::pin(find_accessor(resolver, token))).await;
    let answered = match response {
        Ok(OperationResponse::Policy(resolved)) if resolved.grant != Grant::Disabled => {
            let accessor = resolved.accessor.or(accessor);
            Resolved::from_response(&resolver.local, *resolved).map(|resolved| {
                let Resolved { permissions, ttl, expires_in } = resolved;
                Answer { permissions, ttl, expires_in, asked_at, replica_index, accessor }
            })
        }
        Ok(_) => {
            return Err(record_outage(resolver, super::source::not_the_source(&acl.datacenter)));
        }
        Err(error) if matches!(error.kind(), Error::Invalid(_)) => Err(error),
        Err(error) => return Err(record_outage(resolver, error)),
    };
    if remote.outage().take().is_some() {
        tracing::info!("ACL datacenter {:?} can be reached again", acl.datacenter);
    }
    match &answered {
        Ok(answer) => remote.cache.insert(token, answer.clone()),
        Err(_) => remote.cache.remove(token),
    }
    answered.map_err(LookupError::Rejected)
}

/// Returns the accessor of a global token. Asks the ACL datacenter if history needs it and the replica lacks the token.
async fn find_accessor(resolver: &Resolver, token: &Text) -> Option<Uuid> {
    let Resolver { local, datacenters, remote, .. } = resolver;
    let is_needed = {
        let view = local.state.view();
        view.history().is_some() && find(&view, token).is_none()
    };
    let known = remote.accessor(token);
    if known.is_some() || !is_needed {
        return known;
    }
    let datacenter = Text::from(local.config.acl.datacenter.as_str());
    let options = ReadOptions { token: token.clone(), datacenter, ..ReadOptions::default() };
    let request = TokenSelf(TokenId(token.clone())).into();
    let read = within(CALL_TIMEOUT, datacenters.read(Hop::First, &request, &options)).await;
    let ReadResponse::TokenSelf(own) = read.ok()?.response else { return None };
    Some(own?.0.details.accessor)
}

fn record_outage(resolver: &Resolver, cause: Error) -> LookupError {
    let source = resolver.local.config.acl.datacenter.as_str();
    let is_unjoined = !resolver.datacenters.known().iter().any(|name| *name == source);
    let mut outage = resolver.remote.outage();
    let warned_at = match &*outage {
        Some(outage) if outage.warned_at.elapsed() < WARNING_INTERVAL => outage.warned_at,
        Some(_) | None => {
            tracing::warn!(
                "{}; check `consul members -wan`",
                describe_outage(&resolver.local, &cause)
            );
            Instant::now()
        }
    };
    *outage = Some(Outage { cause: cause.clone(), is_unjoined, warned_at });
    LookupError::Unreachable(cause)
}

fn describe_outage(local: &LocalServer, cause: &Error) -> String {
    let acl = &local.config.acl;
    format!(
        "ACL datacenter {:?} cannot be reached ({}), and acl_down_policy is {:?}",
        acl.datacenter,
        cause.kind(),
        acl.down_policy.as_str()
    )
}

/// Returns the permissions that apply while the ACL datacenter is unreachable.
async fn apply_down_policy(
    resolver: &Resolver,
    token: &Text,
    cause: &Error,
) -> Result<Resolved, Error> {
    let acl = &resolver.local.config.acl;
    let uniform = |access| {
        let reason = describe_outage(&resolver.local, cause);
        let permissions = Permissions::unresolved(access, acl.enforce_version_8, reason);
        Ok(Resolved::without_expiry(permissions, INTERVAL))
    };
    match acl.down_policy {
        DownPolicy::Allow => uniform(Access::Write),
        DownPolicy::Deny => uniform(Access::Deny),
        DownPolicy::ExtendCache => {
            last_known(resolver, token).await.unwrap_or_else(|| uniform(Access::Deny))
        }
    }
}

/// Returns a token's permissions from the cache or from the replica, whichever was updated last.
async fn last_known(resolver: &Resolver, token: &Text) -> Option<Result<Resolved, Error>> {
    let view = resolver.local.state.view();
    let replica = view.acl_replica();
    let scope = replica_scope(&resolver.local, &view);
    if let Some(answer) = resolver.remote.cache.get(token, Instant::now())
        && (scope.is_none() || answer.replica_index == replica.modify_index)
    {
        return Some(answer.at(Instant::now()));
    }
    let (scope, row) = (scope?, find(&view, token)?);
    if replica.retention(&AclKey::token(&row.id)) == Some(Retention::Inactive) {
        return None;
    }
    metrics::REPLICA_HITS.increment(1);
    Some(evaluate(resolver, &view, row, &scope).await)
}

/// Whether there is a usable replica.
pub(crate) fn has_replica(local: &LocalServer, view: &View) -> bool {
    replica_scope(local, view).is_some()
}

/// Returns this datacenter with the source's default policy; `None` if there is no usable replica.
pub(super) fn replica_scope(local: &LocalServer, view: &View) -> Option<Scope> {
    let replica = view.acl_replica();
    let version = replica.version.as_ref()?;
    let is_maintained =
        local.replicates_acls() && version.datacenter == local.config.acl.datacenter;
    (is_maintained && !replica.is_suspended).then(|| Scope {
        datacenter: Text::from(local.config.datacenter.as_str()),
        default_policy: version.default_policy,
    })
}
