//! A cache of the compiled rules of legacy tokens, so that requests do not parse them again.

use std::sync::Arc;

use acl::legacy;
use locks::Mutex;
use model::{AclToken, DefaultPolicy, Error, Permissions};
use specs::Acl;

use super::generations::Generations;

/// The policies of recently used tokens.
pub(crate) struct PolicyCache(Mutex<Generations<RowAddress, CachedPolicy>>);

/// The cache key: the memory address of a token's row. Rows are immutable and each entry keeps its
/// row alive, so an updated or restored token always has a different address.
type RowAddress = usize;

struct CachedPolicy {
    _row: Arc<AclToken>,
    /// The default policy of a replica can change while its rows stay.
    default_policy: DefaultPolicy,
    permissions: Result<Permissions, Error>,
}

impl PolicyCache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self(Mutex::new(Generations::new(bytes_max)))
    }

    /// Returns the permissions of a client token, compiling its rules on a miss.
    pub(crate) async fn get(
        &self,
        row: &Arc<AclToken>,
        config: &Acl,
    ) -> Result<Permissions, Error> {
        self.get_with_default(row, config.default_policy, config).await
    }

    /// Like [`get`](Self::get), with another default policy than the configured one.
    pub(crate) async fn get_with_default(
        &self,
        row: &Arc<AclToken>,
        default_policy: DefaultPolicy,
        config: &Acl,
    ) -> Result<Permissions, Error> {
        let if_current = |cached: &CachedPolicy| {
            (cached.default_policy == default_policy).then(|| cached.permissions.clone())
        };
        let cached = self.generations().find(&row_address(row), if_current);
        if let Some(cached) = cached {
            return cached;
        }
        // Compile outside the lock, so that cache hits are not blocked.
        let (token, version_8) = (Arc::clone(row), config.enforce_version_8);
        let work = move || compile(&token, default_policy, version_8);
        let permissions = Box::pin(super::parsing(row.rules.len(), work)).await;
        let cached = CachedPolicy {
            _row: Arc::clone(row),
            default_policy,
            permissions: permissions.clone(),
        };
        let compiled_bytes = permissions.as_ref().map_or(0, Permissions::memory_bytes);
        let size = compiled_bytes + row.rules.heap_bytes() + row.name.heap_bytes();
        self.generations().insert(row_address(row), cached, size);
        permissions
    }

    fn generations(&self) -> locks::MutexGuard<'_, Generations<RowAddress, CachedPolicy>> {
        self.0.lock()
    }
}

fn row_address(row: &Arc<AclToken>) -> RowAddress {
    Arc::as_ptr(row).addr()
}

fn compile(
    row: &AclToken,
    default_policy: DefaultPolicy,
    version_8: bool,
) -> Result<Permissions, Error> {
    match legacy::compile(&row.rules, default_policy) {
        Ok(policy) => {
            // Such a token can't be written any more, but snapshots and data from before 0.3.2 have some.
            if let Some(reason) = legacy::without_effect(&row.rules) {
                tracing::warn!("a rule of the token named {:?} has no effect: {reason}", row.name);
            }
            Ok(Permissions::limited(policy, version_8))
        }
        Err(error) => {
            tracing::error!(
                "the rules of the token named {:?} can't be compiled, so requests that use it will fail: {error}",
                row.name
            );
            // Consul 0.7.1 fails each request with such a token as well. It can't be written, but a snapshot may bring it.
            Err(Error::Internal(error.to_string()))
        }
    }
}

#[cfg(test)]
mod tests {
    use model::{Access, Resource, Text, TokenKind};

    use super::*;

    const BYTES_MAX: usize = 1 << 20;

    fn token(rules: &str) -> Arc<AclToken> {
        Arc::new(AclToken {
            id: Text::from("secret"),
            kind: TokenKind::Client,
            rules: Text::from(rules),
            ..AclToken::default()
        })
    }

    fn deny() -> Acl {
        Acl { datacenter: "dc1".to_owned(), default_policy: DefaultPolicy::Deny, ..Acl::default() }
    }

    #[tokio::test]
    async fn each_row_has_its_own_policy() {
        let policies = PolicyCache::new(BYTES_MAX);
        let reader = token(r#"key "a" { policy = "read" }"#);
        let writer = token(r#"key "a" { policy = "write" }"#);
        for _ in 0..3 {
            let may = async |row, access| {
                let permissions = policies.get(row, &deny()).await.unwrap();
                permissions.allows(Resource::Key, b"a/b", access)
            };
            assert!(may(&reader, Access::Read).await);
            assert!(!may(&reader, Access::Write).await);
            assert!(may(&writer, Access::Write).await);
        }
    }

    #[tokio::test]
    async fn stored_rules_of_later_releases_keep_working_and_are_logged_once() {
        let log = testkit::Log::begin("server::access");
        let policies = PolicyCache::new(BYTES_MAX);
        let stored = token(r#"key "a" { policy = "read" } key_prefix "b" { policy = "read" }"#);
        for _ in 0..3 {
            let permissions = policies.get(&stored, &deny()).await.unwrap();
            assert!(permissions.allows(Resource::Key, b"a/x", Access::Read));
            assert!(!permissions.allows(Resource::Key, b"b/x", Access::Read));
        }
        let lines = log.lines();
        assert_eq!(lines.len(), 1, "{lines:?}");
        assert!(lines[0].starts_with("WARN a rule of the token named "), "{lines:?}");
        assert!(lines[0].contains("key_prefix rules belong in a policy"), "{lines:?}");
        assert!(!lines[0].contains("secret"), "{lines:?}");
    }

    #[tokio::test]
    async fn a_changed_default_policy_applies_to_a_cached_row() {
        let (policies, row) = (PolicyCache::new(BYTES_MAX), token(""));
        assert!(!policies.get(&row, &Acl::default()).await.unwrap().denies_by_default());
        assert!(policies.get(&row, &deny()).await.unwrap().denies_by_default());
    }

    #[tokio::test]
    async fn invalid_rules_are_rejected() {
        let policies = PolicyCache::new(BYTES_MAX);
        let broken = token(r#"key "a" { policy = "nope" }"#);
        for _ in 0..2 {
            let error = policies.get(&broken, &Acl::default()).await.unwrap_err();
            assert_eq!(
                error.to_string(),
                r#"Invalid key policy: acl.KeyPolicy{Prefix:"a", Policy:"nope"}"#
            );
        }
    }

    #[tokio::test]
    async fn the_cache_is_bounded_and_keeps_used_entries() {
        let policies = PolicyCache::new(BYTES_MAX);
        let long = "#".repeat(BYTES_MAX / 32);
        let used = token(r#"key "a" { policy = "read" }"#);
        for _ in 0..100 {
            policies.get(&token(&long), &deny()).await.unwrap();
            policies.get(&used, &deny()).await.unwrap();
            let generations = policies.generations();
            assert!(generations.size <= BYTES_MAX / 2);
            assert!(generations.young.len() + generations.old.len() <= 40);
            assert!(generations.young.contains_key(&row_address(&used)));
        }
    }
}
