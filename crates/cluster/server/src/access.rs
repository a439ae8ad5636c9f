//! ACL token resolution for the request pipelines.
//!
//! Servers in the ACL datacenter resolve tokens from their own state, so a change takes effect as
//! soon as it is applied; Consul 0.7.1's followers use a cache instead. Servers elsewhere ask the
//! ACL datacenter: `remote.rs` is their side, and `source.rs` the other.

use std::sync::Arc;

use acl::{DenialLog, legacy};
use model::history::HistoryState;
use model::{
    Access, Error, Grant, Permissions, Policy, ResolvedToken, ResolvingServer, Resource, Text,
    TokenCheck, TokenKind, Uuid,
};
use rpc::Hop;
use scheduler::Priority;
use state::View;

use crate::datacenters::Datacenters;
use crate::leadership::LeaderTracker;
use crate::local::{LocalServer, own};
use crate::proposer::Proposer;

mod accessor_cache;
mod admin_token;
mod generations;
pub(crate) mod keys;
pub(crate) mod listing;
mod policy_cache;
mod privileges_cache;
mod remote;
mod resolve;
pub(crate) mod source;
mod token_cache;

use accessor_cache::AccessorCache;
use policy_cache::PolicyCache;
use privileges_cache::PrivilegesCache;
use remote::RemoteTokens;
pub(crate) use remote::{ask_source, has_replica, reaches_source, refresh_tokens, within};
use resolve::{Resolved, resolve};

/// Ids that name built-in policies of Consul 0.7.1 and can't be used as tokens.
pub(crate) const ROOT_IDS: [&str; 3] = ["allow", "deny", "manage"];

/// The most bytes of policies that are parsed on the event loop.
const INLINE_RULES_MAX: usize = 16 << 10;

/// Resolves tokens, and caches the results.
pub(crate) struct Resolver {
    local: Arc<LocalServer>,
    leadership: Arc<LeaderTracker>,
    datacenters: Arc<Datacenters>,
    proposer: Arc<Proposer>,
    policies: PolicyCache,
    privileges: PrivilegesCache,
    accessors: AccessorCache,
    remote: RemoteTokens,
    denial_log: DenialLog,
}

impl Resolver {
    pub(crate) fn new(
        local: Arc<LocalServer>,
        leadership: Arc<LeaderTracker>,
        datacenters: Arc<Datacenters>,
        proposer: Arc<Proposer>,
    ) -> Self {
        let tenth = local.config.capacity.shares().bytes(model::Buffer::CompiledRules) / 10;
        Self {
            local,
            leadership,
            datacenters,
            proposer,
            policies: PolicyCache::new(3 * tenth),
            privileges: PrivilegesCache::new(6 * tenth),
            accessors: AccessorCache::new(tenth),
            remote: RemoteTokens::new(10 * tenth),
            denial_log: DenialLog::default(),
        }
    }

    /// Returns the state for a request that looks up its own token. The first one with the admin token creates that.
    pub(crate) async fn view_for(&self, token: &Text) -> Result<View, Error> {
        let view = self.local.state.view();
        if !admin_token::is_awaited(&view, token) {
            return Ok(view);
        }
        drop(view);
        Box::pin(admin_token::claim(self, Hop::First, token)).await?;
        Ok(self.local.state.view())
    }

    /// Resolves `token` to its permissions, and fails unless it passes `check`.
    pub(crate) async fn authorize(
        &self,
        view: &View,
        token: &Text,
        check: TokenCheck,
    ) -> Result<Permissions, Error> {
        Ok(self.authorize_until(view, token, check).await?.0)
    }

    /// Like [`Self::authorize`], and also returns the rest of the token's life.
    pub(crate) async fn authorize_until(
        &self,
        view: &View,
        token: &Text,
        check: TokenCheck,
    ) -> Result<(Permissions, Option<std::time::Duration>), Error> {
        let acl = &self.local.config.acl;
        if !acl.is_enabled() || (token.is_empty() && own::is_current()) {
            return Ok((Permissions::unlimited(), None));
        }
        match check {
            // The request needs no permissions. Deny everything, so that a mistaken check fails closed.
            TokenCheck::Skip => {
                Ok((Permissions::limited(Policy::new([], Access::Deny), true), None))
            }
            TokenCheck::ExistsIfVersion8 if !acl.enforce_version_8 => {
                Ok((Permissions::limited(Policy::new([], Access::Write), false), None))
            }
            TokenCheck::ExistsIfVersion8 | TokenCheck::Exists | TokenCheck::Management => {
                let datacenter = self.local.config.datacenter.as_bytes();
                let Resolved { permissions, expires_in, .. } =
                    resolve(self, Hop::First, view, token, datacenter).await?;
                let permissions = self.denial_log.observe(permissions);
                if check == TokenCheck::Management {
                    permissions.require_management()?;
                }
                Ok((permissions, expires_in))
            }
        }
    }

    /// Fails unless `token` has `operator` write. It waits for no leader, and `acl_down_policy` grants nothing.
    pub(crate) async fn authorize_recovery(&self, token: &Text) -> Result<(), Error> {
        if !self.local.config.acl.is_enabled() {
            return Ok(());
        }
        let view = self.local.state.view();
        let resolved = resolve::resolve_without_leader(self, &view, token).await?;
        self.denial_log.observe(resolved.permissions).require(
            Resource::Operator,
            b"",
            Access::Write,
        )
    }

    /// Returns the accessor of a token that this server knows. That of an unknown secret would help to guess it.
    pub(crate) fn accessor(&self, view: &View, token: &Text) -> Option<Uuid> {
        if !self.local.config.acl.is_enabled() {
            return None;
        }
        match resolve::find(view, token) {
            Some(row) => Some(self.accessors.get(row)),
            None => self.remote.accessor(token),
        }
    }

    /// Resolves `token` for a member of `datacenter` that enforces ACLs itself.
    pub(crate) async fn grant(
        &self,
        hop: Hop,
        token: &Text,
        datacenter: &[u8],
    ) -> Result<ResolvedToken, Error> {
        let acl = &self.local.config.acl;
        let server = self.describe_server();
        let without_token =
            |grant| ResolvedToken { grant, ttl: acl.ttl, expires_in: None, accessor: None, server };
        if !acl.is_enabled() {
            return Ok(without_token(Grant::Disabled));
        }
        let resolved = resolve(self, hop, &self.local.state.view(), token, datacenter).await;
        let Resolved { permissions, ttl, expires_in } = match resolved {
            Err(error) if *error.kind() == Error::AclNotFound => {
                return Ok(without_token(Grant::Unknown));
            }
            resolved => resolved?,
        };
        // A grant can't carry the reason.
        if let Some(error) = permissions.unresolved_denial() {
            return Err(error);
        }
        let grant = match permissions.as_partly_enforced() {
            Some(rules) => Grant::PartlyEnforced(rules.clone()),
            None => permissions.policy().cloned().map_or(Grant::Everything, Grant::Rules),
        };
        let accessor = self.accessor(&self.local.state.view(), token);
        Ok(ResolvedToken { grant, ttl, expires_in, accessor, server })
    }

    fn describe_server(&self) -> ResolvingServer {
        let view = self.local.state.view();
        ResolvingServer {
            index: view.index(),
            lacks_leader: !self.leadership.knows_leader(),
            needs_list: self.local.config.acl.enable_key_list_policy,
            purges: view.history().map(HistoryState::last_purges).unwrap_or_default(),
        }
    }

    /// Compiles the rules of all tokens, which logs the invalid ones, and returns their number.
    pub(crate) async fn count_invalid_tokens(&self) -> usize {
        // Yield after this many tokens, so that other tasks are not starved.
        const YIELD_INTERVAL: usize = 64;
        let view = self.local.state.view();
        let mut broken = 0;
        for (number, row) in view.tokens().enumerate() {
            if number % YIELD_INTERVAL == YIELD_INTERVAL - 1 {
                tokio::task::yield_now().await;
            }
            if row.kind != TokenKind::Management && !row.rules.is_empty() {
                broken +=
                    usize::from(self.policies.get(row, &self.local.config.acl).await.is_err());
            }
        }
        broken
    }
}

/// Returns a grant of the default policy, which must not be cached.
pub(crate) fn default_grant(local: &LocalServer) -> ResolvedToken {
    let policy = Policy::new([], local.config.acl.default_policy.access());
    ResolvedToken {
        grant: Grant::Rules(policy),
        ttl: std::time::Duration::ZERO,
        expires_in: None,
        accessor: None,
        server: ResolvingServer::default(),
    }
}

/// Validates rules, with Consul 0.7.1's error text.
pub(crate) fn check_rules(text: &[u8]) -> Result<(), Error> {
    match legacy::read(text) {
        Ok(_) => Ok(()),
        Err(error) => Err(Error::Invalid(format!("ACL rule compilation failed: {error}"))),
    }
}

/// Rejects new rules that would have no effect.
///
/// Rules that an existing token has are accepted, so that it can be renamed or cloned. A warning
/// about them has already been logged.
pub(crate) fn check_new_rules(text: &Text, view: &View) -> Result<(), Error> {
    match legacy::without_effect(text) {
        Some(reason) if !view.tokens().any(|row| row.rules == *text) => {
            Err(Error::Invalid(format!("ACL rule compilation failed: {reason}")))
        }
        Some(_) | None => Ok(()),
    }
}

/// Runs work that parses `size` bytes of rules; off the event loop if they are many.
pub(crate) async fn parsing<T: Send + 'static>(
    size: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    if size <= INLINE_RULES_MAX { work() } else { scheduler::offload(Priority::Normal, work).await }
}
