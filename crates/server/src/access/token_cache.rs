//! A cache of tokens resolved by the ACL datacenter.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use model::{Permissions, Text};
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

/// The cache capacity, as in the original. The cache is cleared when it overflows.
const TOKENS_MAX: usize = 256;

/// Resolved tokens, keyed by digest so that lookup timing leaks nothing about other tokens.
#[derive(Default)]
pub(crate) struct TokenCache(Mutex<BTreeMap<Digest, CachedToken>>);

type Digest = [u8; 32];

struct CachedToken {
    permissions: Permissions,
    /// When the entry expires.
    until: Instant,
}

impl TokenCache {
    /// Returns the cached permissions unless they have expired.
    pub(crate) fn get_fresh(&self, token: &Text, now: Instant) -> Option<Permissions> {
        let entries = self.entries();
        let entry = entries.get(&digest(token))?;
        (now < entry.until).then(|| entry.permissions.clone())
    }

    /// Returns the cached permissions even if they have expired.
    pub(crate) fn last_known(&self, token: &Text) -> Option<Permissions> {
        Some(self.entries().get(&digest(token))?.permissions.clone())
    }

    /// Caches a token's permissions.
    pub(crate) fn insert(&self, token: &Text, permissions: Permissions, until: Instant) {
        let token = digest(token);
        let mut entries = self.entries();
        if entries.len() >= TOKENS_MAX && !entries.contains_key(&token) {
            entries.clear();
        }
        entries.insert(token, CachedToken { permissions, until });
    }

    /// Evicts a token that the ACL datacenter reported as unknown.
    pub(crate) fn remove(&self, token: &Text) {
        self.entries().remove(&digest(token));
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<Digest, CachedToken>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn digest(token: &[u8]) -> Digest {
    Sha256::digest(token).into()
}

#[cfg(test)]
mod tests {
    use tokio::time::Duration;

    use super::*;

    #[test]
    fn expired_entries_remain_as_last_known() {
        let token_cache = TokenCache::default();
        let (token, now) = (Text::from("t"), Instant::now());
        assert!(token_cache.last_known(&token).is_none());
        token_cache.insert(&token, Permissions::unlimited(), now + Duration::from_secs(30));
        assert!(token_cache.get_fresh(&token, now).is_some());
        let later = now + Duration::from_secs(30);
        assert!(token_cache.get_fresh(&token, later).is_none());
        assert!(token_cache.last_known(&token).is_some());
        token_cache.remove(&token);
        assert!(token_cache.last_known(&token).is_none());
    }

    #[test]
    fn the_cache_is_bounded() {
        let token_cache = TokenCache::default();
        for number in 0..TOKENS_MAX * 3 {
            let token = Text::from(number.to_string());
            token_cache.insert(&token, Permissions::unlimited(), Instant::now());
        }
        assert_eq!(token_cache.entries().len(), TOKENS_MAX);
    }
}
