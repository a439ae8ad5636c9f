//! A cache of the merged rules of tokens with policies, so that their number doesn't affect the cost of a request.
//!
//! Any change of a policy or role outdates the entries of all tokens. Their rules are compiled again only if their own
//! sources have changed, and once for all tokens with the same sources.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use acl::RuleSources;
use locks::{Mutex, MutexGuard};
use model::{AclToken, DefaultPolicy, Error, Index, Permissions, Privileges, Rule, Text};
use state::{AclDefinitions, View};

use super::generations::Generations;

/// The conditions under which a token is evaluated.
pub(super) struct Scope {
    /// The datacenter that executes the request.
    pub(super) datacenter: Text,
    pub(super) default_policy: DefaultPolicy,
}

type Compiled = Result<Permissions, Error>;

/// The permissions of recently used tokens.
pub(super) struct PrivilegesCache(Mutex<Entries>);

/// Rows are immutable and identified by their addresses, which the entries keep from being reused.
struct Entries {
    by_token: Generations<(usize, Text), TokenEntry>,
    by_sources: Generations<SourcesKey, (RuleSources, Compiled)>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SourcesKey {
    policies: Vec<usize>,
    identities: BTreeSet<Rule>,
    allows_by_default: bool,
}

struct TokenEntry {
    _row: Weak<AclToken>,
    definitions: Weak<AclDefinitions>,
    /// The replica's retention of policies changes only with this index.
    replica_index: Index,
    default_policy: DefaultPolicy,
    permissions: Compiled,
}

fn token_key(row: &Arc<AclToken>, scope: &Scope) -> (usize, Text) {
    (Arc::as_ptr(row).addr(), scope.datacenter.clone())
}

impl PrivilegesCache {
    pub(super) fn new(bytes_max: usize) -> Self {
        let (by_token, by_sources) =
            (Generations::new(bytes_max / 2), Generations::new(bytes_max / 2));
        Self(Mutex::new(Entries { by_token, by_sources }))
    }

    /// Returns the cached permissions of a token, if they are those in `view`.
    pub(super) fn get(&self, view: &View, row: &Arc<AclToken>, scope: &Scope) -> Option<Compiled> {
        self.entries().by_token.find(&token_key(row, scope), |entry| {
            let is_current = std::ptr::eq(entry.definitions.as_ptr(), &**view.acl_definitions())
                && entry.replica_index == view.acl_replica().modify_index
                && entry.default_policy == scope.default_policy;
            is_current.then(|| entry.permissions.clone())
        })
    }

    /// Computes and caches the permissions of a token with these privileges.
    pub(super) async fn load(
        &self,
        view: &View,
        row: &Arc<AclToken>,
        privileges: &Privileges,
        scope: &Scope,
        version_8: bool,
    ) -> Compiled {
        let sources = view.rule_sources(privileges, &scope.datacenter);
        let shared = self.compile(sources, scope.default_policy, version_8).await;
        let permissions = shared.map(|it| acl::with_accessor(it, row));
        let entry = TokenEntry {
            _row: Arc::downgrade(row),
            definitions: Arc::downgrade(view.acl_definitions()),
            replica_index: view.acl_replica().modify_index,
            default_policy: scope.default_policy,
            permissions: permissions.clone(),
        };
        // The entry may outlive that of its sources, with which it shares the rules.
        let size = permissions.as_ref().map_or(0, Permissions::memory_bytes);
        self.entries().by_token.insert(token_key(row, scope), entry, size);
        permissions
    }

    async fn compile(
        &self,
        sources: RuleSources,
        default_policy: DefaultPolicy,
        version_8: bool,
    ) -> Compiled {
        let key = SourcesKey {
            policies: sources.policies.values().map(|row| Arc::as_ptr(row).addr()).collect(),
            identities: sources.identities.clone(),
            allows_by_default: default_policy == DefaultPolicy::Allow,
        };
        let cached = self.entries().by_sources.find(&key, |(_, compiled)| Some(compiled.clone()));
        if let Some(compiled) = cached {
            return compiled;
        }
        let input = sources.clone();
        let work = move || compile(&input, default_policy, version_8);
        let compiled = super::parsing(sources.size(), work).await;
        // The key has a copy of the identities.
        let key_bytes = size_of_val(&*key.policies) + key.identities.len() * 2 * size_of::<Rule>();
        let compiled_bytes = compiled.as_ref().map_or(0, Permissions::memory_bytes);
        let size = key_bytes + sources.memory_bytes() + compiled_bytes;
        self.entries().by_sources.insert(key, (sources, compiled.clone()), size);
        compiled
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0.lock()
    }
}

/// Compiles the rules, and logs what is wrong with them.
fn compile(sources: &RuleSources, default_policy: DefaultPolicy, version_8: bool) -> Compiled {
    let compiled = acl::compile(sources, default_policy, version_8, |name, cause| {
        tracing::warn!("a rule of policy {name:?} has no effect: {cause}");
    });
    compiled.map_err(|error| {
        tracing::error!("{error}; its tokens are rejected until it is updated");
        // Agents would apply their down policy to an internal error.
        Error::Invalid(error.to_string())
    })
}

#[cfg(test)]
mod tests {
    use model::{Access, Resource};

    use super::*;

    #[tokio::test]
    async fn short_rules_count_with_their_compiled_size() {
        let cache = PrivilegesCache::new(1 << 20);
        for number in 0..2000 {
            let name = format!("web-{number}");
            let rules = [Resource::Service, Resource::Node]
                .map(|resource| Rule::exact(resource, name.as_str(), Access::Write));
            let sources = RuleSources { identities: rules.into(), ..RuleSources::default() };
            let compiled = cache.compile(sources, DefaultPolicy::Deny, true).await.unwrap();
            assert!(compiled.allows(Resource::Service, name.as_bytes(), Access::Write));
        }
        // Each has five nodes of B-trees, of at least 290 bytes, in half of the cache.
        let by_sources = &cache.entries().by_sources;
        let count = by_sources.young.len() + by_sources.old.len();
        assert!((100..=(512 << 10) / (5 * 290)).contains(&count), "{count}");
    }
}
