//! Authorization of requests that the agent answers itself.
//!
//! With `acl_enforce_version_8`, ACL rules also apply to the agent's own endpoints: its members,
//! services and log. The servers decide what a token allows. [`AclResolver`] asks them, caches the
//! response for its TTL, and applies `acl_down_policy` while they are unreachable. Requests that
//! are forwarded to the servers are authorized there.
//!
//! `known.rs` is that cache. It outlasts a restart in `records.rs`, which `recorder.rs` keeps up to date, and `outage.rs` answers
//! from it without servers.

mod earlier;
pub mod followed;
mod known;
mod outage;
mod recorder;
mod records;

use std::fmt;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use acl::{DenialLog, Refusal, RefusalLog};
use locks::{Mutex, MutexGuard};
use model::{
    Access, CatalogNode, DownPolicy, Error, Grant, Permissions, Policy, ResolvedToken, Resource,
    Text,
};
use rpc::{Cluster, ReadOptions, TokenHash};
use tokio::sync::Notify;
use tokio::time::Instant;

use self::known::{Cache, KnownToken};
use self::records::Folder;
use crate::SharedToken;

/// How long the servers are not asked again after they responded that ACLs are disabled, as in
/// Consul 0.7.1.
const DISABLED_TTL: Duration = Duration::from_secs(120);

/// How long an expired cache entry is extended when no server could be reached, before the next
/// attempt.
const EXTENDED_TTL: Duration = Duration::from_secs(10);

/// The upper limit of the TTL that a server sets.
const TTL_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The result of the authorization of a request.
#[derive(Debug, Clone)]
pub enum Authorization {
    /// ACLs are not enforced on the agent's own endpoints: every request is allowed.
    Unenforced,
    /// The token's permissions apply.
    Enforced(Permissions),
}

impl Authorization {
    /// Whether access to the resource of this name is allowed.
    pub fn allows(&self, resource: Resource, name: &[u8], access: Access) -> bool {
        match self {
            Self::Unenforced => true,
            Self::Enforced(authority) => authority.allows(resource, name, access),
        }
    }

    /// Like [`Self::allows`], but returns an error that names the missing rule.
    ///
    /// # Errors
    /// [`Error::PermissionDeniedBecause`].
    pub fn require(&self, resource: Resource, name: &[u8], access: Access) -> Result<(), Error> {
        match self {
            Self::Unenforced => Ok(()),
            Self::Enforced(authority) => authority.require(resource, name, access),
        }
    }

    /// Returns the permissions that apply.
    pub(crate) fn permissions(&self) -> Permissions {
        match self {
            Self::Unenforced => Permissions::unlimited(),
            Self::Enforced(permissions) => permissions.clone(),
        }
    }
}

/// The configuration of an [`AclResolver`].
#[derive(Clone, Default)]
pub struct Config {
    /// The node's name.
    pub node: Text,
    /// The policy while no server is reachable. Default: extend the cache, else deny.
    pub down_policy: DownPolicy,
    /// The token with full access to this agent, even while no server is reachable; empty (the
    /// default) for none.
    pub agent_master_token: SharedToken,
    /// The directory for the records of tokens; `None` keeps them in memory only.
    pub data_dir: Option<PathBuf>,
    /// Bounds the rules of the cached tokens.
    pub memory: model::MemoryShares,
}

/// Omits the token.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("node", &self.node)
            .field("down_policy", &self.down_policy)
            .finish_non_exhaustive()
    }
}

/// Resolves ACL tokens for the agent's own endpoints. Clones share the cache.
#[derive(Clone)]
pub struct AclResolver {
    inner: Option<Arc<Inner>>,
    /// Whether permissions apply to the agent's own endpoints, unless the announcements say otherwise.
    is_enforced: bool,
    announced: Option<Announcements>,
}

/// What a client agent's servers announce about their access control.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServerAcls {
    /// They have none, or no server is known.
    Disabled,
    /// They have it, without `acl_enforce_version_8`.
    BeforeVersion8,
    /// They enforce all rules.
    Enforced,
}

type Announcements = Arc<dyn Fn() -> ServerAcls + Send + Sync>;

struct Inner {
    cluster: Cluster,
    node: Text,
    master_token: SharedToken,
    master_permissions: Permissions,
    down_policy: DownPolicy,
    /// Whether the servers that the agent follows are known to let anybody manage it.
    allows_by_default: AtomicBool,
    /// Never locked across an await.
    cache: Mutex<Cache>,
    denial_log: DenialLog,
    refusal_log: RefusalLog,
    folder: Option<Folder>,
    /// Notified when a record is to be saved.
    records_changed: Notify,
}

/// The outcome of a question about a token.
enum Answer {
    /// The servers have granted permissions, or refused the token.
    Definite(Result<Authorization, Error>),
    /// No server could tell, for this reason.
    Missing(Error),
}

impl AclResolver {
    /// A resolver that allows every request, for agents without `acl_enforce_version_8`.
    pub fn unenforced() -> Self {
        Self { inner: None, is_enforced: false, announced: None }
    }

    /// A resolver that enforces the permissions that the servers grant to a token.
    pub fn enforced(config: Config, cluster: Cluster) -> Self {
        let folder = config.data_dir.as_deref().map(Folder::within);
        let mut cache = Cache::new(config.memory.bytes(model::Buffer::CompiledRules));
        cache.restore(folder.as_ref().map(|folder| folder.load(&config.node)).unwrap_or_default());
        let inner = Inner {
            cluster,
            node: config.node.clone(),
            master_token: config.agent_master_token,
            master_permissions: master_permissions(config.node),
            down_policy: config.down_policy,
            allows_by_default: AtomicBool::new(false),
            cache: Mutex::new(cache),
            denial_log: DenialLog::default(),
            refusal_log: RefusalLog::default(),
            folder,
            records_changed: Notify::new(),
        };
        Self { inner: Some(Arc::new(inner)), is_enforced: true, announced: None }
    }

    /// Allows every request, but still learns the rules of the tokens that read copies.
    #[must_use]
    pub fn without_enforcement(self) -> Self {
        Self { is_enforced: false, ..self }
    }

    /// Enforces permissions only while the servers announce that they do. So a cluster without ACLs needs no server for it.
    #[must_use]
    pub fn following(self, announced: impl Fn() -> ServerAcls + Send + Sync + 'static) -> Self {
        Self { announced: Some(Arc::new(announced)), ..self }
    }

    /// Returns what the servers announce; `None` if the agent's own settings decide.
    pub fn followed(&self) -> Option<ServerAcls> {
        self.announced.as_ref().map(|announced| announced())
    }

    /// Sets whether the followed servers allow by default. During an outage, that decides about tokens that aren't cached.
    pub fn set_allows_by_default(&self, is_allowed: bool) {
        if let Some(inner) = &self.inner {
            inner.allows_by_default.store(is_allowed, Relaxed);
        }
    }

    /// Asks the servers whether they allow by default; `None` without an answer.
    ///
    /// A rule that restricts anonymous requests to the agent counts as `deny`, so that an outage doesn't lift it.
    pub async fn ask_allows_by_default(&self) -> Option<bool> {
        let resolved = self.inner.as_ref()?.cluster.resolve_token(Text::default()).await.ok()?;
        let permissions = resolved.grant.permissions(true).ok()?;
        let may_write =
            |resource| permissions.unobserved().allows_prefix(resource, b"", Access::Write);
        let is_open =
            [Resource::Agent, Resource::Node, Resource::Service].into_iter().all(may_write);
        Some(is_open && !permissions.denies_by_default())
    }

    /// Returns the resolver's state if permissions are enforced now.
    fn enforcing(&self) -> Option<&Arc<Inner>> {
        let is_announced = self.followed().is_none_or(|it| it == ServerAcls::Enforced);
        self.inner.as_ref().filter(|_| self.is_enforced && is_announced)
    }

    /// Returns the authorization for a token. An empty token stands for the anonymous one.
    ///
    /// # Errors
    /// [`Error::AclNotFound`] if the servers know no such token, and other errors with which they
    /// refuse it.
    pub async fn resolve(&self, token: &Text) -> Result<Authorization, Error> {
        let Some(inner) = self.enforcing() else {
            return Ok(Authorization::Unenforced);
        };
        let hash = TokenHash::of(token);
        match inner.cached(hash) {
            Some(authorization) => Ok(authorization),
            None => inner.look_up(token, hash).await,
        }
    }

    /// Logs a request that the agent has denied, with the accessor that the servers have named for its token.
    pub fn log_denial(&self, request: &str, token: &Text, machine: &str, reason: &str) {
        let Some(inner) = &self.inner else { return };
        let accessor = inner.cache().get(TokenHash::of(token)).and_then(|known| known.accessor);
        inner.refusal_log.write(Refusal { request, accessor, machine, reason });
    }
}

/// Whether an error is the servers' verdict on a token, and not the lack of one.
fn is_definite(error: &Error) -> bool {
    match error.kind() {
        Error::PermissionDenied
        | Error::PermissionDeniedBecause(_)
        | Error::AclNotFound
        | Error::NotFound(_)
        | Error::Invalid(_)
        | Error::Unenrolled(_)
        | Error::Conflict(_)
        | Error::Full(_)
        | Error::AclsDisabled => true,
        Error::NoLeader
        | Error::NoServers
        | Error::NoPath
        | Error::Restored
        | Error::NotServing(_)
        | Error::OutcomeUnknown
        | Error::Unavailable(_)
        | Error::Busy(_)
        | Error::Overloaded { .. }
        | Error::Unsupported(_)
        | Error::Internal(_)
        | Error::Remote(_) => false,
    }
}

/// The permissions of the agent master token: write access to this agent, and read access to all
/// nodes.
fn master_permissions(node: Text) -> Permissions {
    let rules =
        [(Resource::Agent, node, Access::Write), (Resource::Node, Text::default(), Access::Read)];
    Permissions::limited(Policy::new(rules, Access::Deny), true)
}

impl Inner {
    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock()
    }

    fn for_request(&self, permissions: Permissions) -> Authorization {
        Authorization::Enforced(self.denial_log.observe(permissions))
    }

    /// Returns the authorization if it is known without a request to the servers.
    fn cached(&self, hash: TokenHash) -> Option<Authorization> {
        let found = self.find(hash);
        found.inspect(|_| metrics::counter!("consul.acl.token.cache_hit").increment(1))
    }

    fn find(&self, hash: TokenHash) -> Option<Authorization> {
        let now = Instant::now();
        if self.cache().disabled_until.is_some_and(|until| now < until) {
            return Some(Authorization::Unenforced);
        }
        let master = self.master_token.get();
        if !master.is_empty() && TokenHash::of(&master) == hash {
            return Some(Authorization::Enforced(self.master_permissions.clone()));
        }
        let known = self.recall(hash)?;
        (now < known.expires && known.is_valid(now)).then(|| self.for_request(known.permissions))
    }

    /// Returns what is known of a token, and notes its use.
    fn recall(&self, hash: TokenHash) -> Option<KnownToken> {
        self.change(|cache| cache.touch(hash).cloned())
    }

    /// Changes the cache, and has the records follow.
    fn change<T>(&self, change: impl FnOnce(&mut Cache) -> T) -> T {
        let mut cache = self.cache();
        let result = change(&mut cache);
        if !cache.unsaved.is_empty() {
            self.records_changed.notify_one();
        }
        result
    }

    /// Asks the servers, and applies the down policy if none answers.
    async fn look_up(&self, token: &Text, hash: TokenHash) -> Result<Authorization, Error> {
        match self.ask(token, hash).await {
            Answer::Definite(result) => result,
            Answer::Missing(error) => self.fallback(hash, &error),
        }
    }

    /// Asks the servers, and caches their answer.
    async fn ask(&self, token: &Text, hash: TokenHash) -> Answer {
        metrics::counter!("consul.acl.token.cache_miss").increment(1);
        let asked = Instant::now();
        let resolved = Box::pin(self.fetch(token, hash)).await;
        let result = resolved.and_then(|resolved| self.store(hash, resolved, asked));
        match &result {
            Ok(_) => {}
            Err(error) if !is_definite(error) => return Answer::Missing(error.clone()),
            Err(error) if *error.kind() == Error::AclNotFound => self.end(hash),
            Err(error) => self.change(|cache| {
                let now = Instant::now();
                if cache.get(hash).is_some_and(|known| known.is_valid(now)) {
                    cache.remove(hash);
                }
                // Servers deny a lookup if they can't reach the ACL datacenter.
                if let Error::PermissionDeniedBecause(reason) = error.kind()
                    && cache.is_warning_due(now)
                {
                    tracing::warn!("cannot resolve an ACL token: {reason}");
                }
            }),
        }
        self.cache().silent_until = None;
        Answer::Definite(result)
    }

    /// Returns what the servers grant a token. One whose rules would stand in for their answer doesn't wait for silent servers.
    ///
    /// Any server answers that, also one that has missed a revocation. So a token that has ended counts again only after the
    /// leader has accepted a read with it.
    async fn fetch(&self, token: &Text, hash: TokenHash) -> Result<ResolvedToken, Error> {
        let is_known = self.cache().get(hash).is_some();
        let resolve = pin!(self.cluster.resolve_token(token.clone()));
        let resolved = if is_known && self.down_policy == DownPolicy::ExtendCache {
            self.cluster.unless_silent(resolve).await?
        } else {
            resolve.await?
        };
        if resolved.grant != Grant::Unknown && self.cache().has_ended(hash) {
            let options = ReadOptions { token: token.clone(), ..ReadOptions::default() };
            let read = self.cluster.read(CatalogNode { node: self.node.clone() }, options).await;
            if let Err(error) = read
                && (!is_definite(&error) || *error.kind() == Error::AclNotFound)
            {
                return Err(error);
            }
        }
        Ok(resolved)
    }

    /// Caches the response to a question that was sent at `asked`, and converts it to an authorization.
    fn store(
        &self,
        hash: TokenHash,
        mut resolved: ResolvedToken,
        asked: Instant,
    ) -> Result<Authorization, Error> {
        let (now, server) = (Instant::now(), resolved.server);
        let is_disabled = resolved.grant == Grant::Disabled;
        resolved.ttl = if is_disabled { DISABLED_TTL } else { resolved.ttl.min(TTL_MAX) };
        let known = self.change(|cache| {
            cache.purges = Some(cache.purges.unwrap_or_default().later(server.purges));
            let known = KnownToken::new(resolved, now)?;
            // The token may have ended while the response was on its way.
            if cache.get(hash).is_some_and(|it| it.is_valid(asked) && !it.is_valid(now)) {
                return Err(Error::AclNotFound);
            }
            cache.set_disabled(is_disabled.then(|| now + DISABLED_TTL));
            Ok(cache.learn(hash, known, server.lacks_leader))
        })?;
        if is_disabled {
            return Ok(Authorization::Unenforced);
        }
        if known.permissions.denies_by_default() {
            self.allows_by_default.store(false, Relaxed);
        }
        Ok(self.for_request(known.permissions))
    }

    /// Applies the down policy while the servers are unreachable.
    fn fallback(&self, hash: TokenHash, error: &Error) -> Result<Authorization, Error> {
        let (mut cache, now) = (self.cache(), Instant::now());
        if cache.has_ended(hash) {
            return Err(Error::AclNotFound);
        }
        if cache.is_warning_due(now) {
            tracing::warn!(
                "cannot resolve an ACL token, applying acl_down_policy = \"{}\": {error}",
                self.down_policy.as_str()
            );
        }
        let uniform_authorization = |access| {
            let policy = self.down_policy.as_str();
            let reason = format!(
                "the token cannot be resolved ({error}), and acl_down_policy is {policy:?}"
            );
            Authorization::Enforced(Permissions::unresolved(access, true, reason))
        };
        Ok(match self.down_policy {
            DownPolicy::Allow => uniform_authorization(Access::Write),
            DownPolicy::Deny => uniform_authorization(Access::Deny),
            DownPolicy::ExtendCache => match cache.touch(hash) {
                Some(known) => {
                    // Otherwise each request would wait for the servers' timeout again.
                    (known.expires, known.is_extended) = (now + EXTENDED_TTL, true);
                    self.for_request(known.permissions.clone())
                }
                None if self.allows_by_default.load(Relaxed) => {
                    uniform_authorization(Access::Write)
                }
                None => uniform_authorization(Access::Deny),
            },
        })
    }
}

impl fmt::Debug for AclResolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_enforced { "Enforced" } else { "Unenforced" })
    }
}

#[cfg(test)]
mod tests;
