//! A cache of tokens resolved by the ACL datacenter.

use std::collections::BTreeMap;

use locks::{Mutex, MutexGuard};
use model::{Error, Index, Permissions, Text, Uuid};
use sha2::{Digest as _, Sha256};
use tokio::time::{Duration, Instant};

use super::resolve::Resolved;

/// The cache capacity. The least recently used token is evicted.
const TOKENS_MAX: usize = 4096;

/// How long an unused token stays cached, and therefore refreshed.
const IDLE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// How long after its TTL an answer is used while its refresh is pending.
const GRACE: Duration = Duration::from_secs(30);

/// The age from which a change of the replica causes a refresh. It bounds the load of frequent changes.
const CHANGED_AGE_MIN: Duration = Duration::from_secs(5);

/// Resolved tokens, keyed by digest so that lookup timing leaks nothing about other tokens.
pub(super) struct TokenCache {
    entries: Mutex<BTreeMap<Digest, CachedToken>>,
    /// The most memory that the rules of the other tokens take beside a new one.
    bytes_max: usize,
}

type Digest = [u8; 32];

struct CachedToken {
    token: Text,
    answer: Answer,
    used_at: Instant,
    /// The memory of its rules.
    bytes: usize,
}

/// The ACL datacenter's answer about a token.
#[derive(Clone)]
pub(super) struct Answer {
    pub(super) permissions: Permissions,
    /// The `acl_ttl` of the ACL datacenter.
    pub(super) ttl: Duration,
    /// The rest of the token's life at the lookup.
    pub(super) expires_in: Option<Duration>,
    /// When the lookup started.
    pub(super) asked_at: Instant,
    /// The modify index of the local replica at that time.
    pub(super) replica_index: Index,
    /// The token's accessor, if history has needed it.
    pub(super) accessor: Option<Uuid>,
}

impl Answer {
    /// Returns the answer as of `now`. Fails once the token itself has expired.
    pub(super) fn at(&self, now: Instant) -> Result<Resolved, Error> {
        let expires_in = self.expires_in.map(|life| life.saturating_sub(now - self.asked_at));
        if expires_in == Some(Duration::ZERO) {
            return Err(Error::AclNotFound);
        }
        Ok(Resolved { permissions: self.permissions.clone(), ttl: self.remaining(now), expires_in })
    }

    /// Returns the rest of the TTL; zero once the answer has expired.
    pub(super) fn remaining(&self, now: Instant) -> Duration {
        self.ttl.saturating_sub(now - self.asked_at)
    }

    /// Whether the answer may be used while its refresh is pending. A TTL of zero asks for no caching.
    pub(super) fn is_within_grace(&self, now: Instant) -> bool {
        !self.ttl.is_zero() && now - self.asked_at < self.ttl.saturating_add(GRACE)
    }

    fn is_due(&self, now: Instant, replica_index: Index) -> bool {
        let age = now - self.asked_at;
        let ttl = if self.ttl.is_zero() { GRACE } else { self.ttl };
        age >= ttl - ttl / 6 || (replica_index != self.replica_index && age >= CHANGED_AGE_MIN)
    }
}

impl TokenCache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { entries: Mutex::default(), bytes_max }
    }

    /// Returns the last answer, even if it has expired.
    pub(super) fn get(&self, token: &Text, now: Instant) -> Option<Answer> {
        let mut entries = self.entries();
        let entry = entries.get_mut(&digest(token))?;
        entry.used_at = now;
        Some(entry.answer.clone())
    }

    /// Returns the accessor in the last answer. The token doesn't count as used.
    pub(super) fn accessor(&self, token: &Text) -> Option<Uuid> {
        self.entries().get(&digest(token))?.answer.accessor
    }

    /// Caches an answer, unless that of a later lookup has arrived first.
    pub(super) fn insert(&self, token: &Text, answer: Answer) {
        let key = digest(token);
        let bytes = answer.permissions.memory_bytes();
        let mut entries = self.entries();
        if let Some(entry) = entries.get_mut(&key) {
            if answer.asked_at >= entry.answer.asked_at {
                entry.answer = answer;
                entry.bytes = bytes;
            }
            return;
        }
        let mut used_bytes: usize = entries.values().map(|entry| entry.bytes).sum();
        while (entries.len() >= TOKENS_MAX || used_bytes > self.bytes_max)
            && let Some((&oldest, entry)) = entries.iter().min_by_key(|(_, entry)| entry.used_at)
        {
            used_bytes -= entry.bytes;
            entries.remove(&oldest);
        }
        entries.insert(
            key,
            CachedToken { token: token.clone(), used_at: answer.asked_at, answer, bytes },
        );
    }

    /// Evicts a token that the ACL datacenter has rejected.
    pub(super) fn remove(&self, token: &Text) {
        self.entries().remove(&digest(token));
    }

    /// Evicts idle tokens, and returns those to refresh, oldest answer first.
    pub(super) fn due(&self, now: Instant, replica_index: Index) -> Vec<Text> {
        let mut entries = self.entries();
        entries.retain(|_, entry| now - entry.used_at < IDLE_MAX);
        let mut due: Vec<&CachedToken> =
            entries.values().filter(|entry| entry.answer.is_due(now, replica_index)).collect();
        due.sort_by_key(|entry| entry.answer.asked_at);
        due.into_iter().map(|entry| entry.token.clone()).collect()
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<Digest, CachedToken>> {
        self.entries.lock()
    }
}

fn digest(token: &[u8]) -> Digest {
    Sha256::digest(token).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn answer(asked_at: Instant) -> Answer {
        Answer {
            permissions: Permissions::unlimited(),
            ttl: 30 * SECOND,
            expires_in: None,
            asked_at,
            replica_index: 0,
            accessor: None,
        }
    }

    #[test]
    fn an_answer_becomes_due_then_expires_then_leaves_its_grace() {
        let cache = TokenCache::new(usize::MAX);
        let (token, start) = (Text::from("t"), Instant::now());
        cache.insert(&token, answer(start));
        for (age, due, remaining, in_grace) in
            [(24, 0, 6, true), (25, 1, 5, true), (59, 1, 0, true), (60, 1, 0, false)]
        {
            let now = start + age * SECOND;
            let cached = cache.get(&token, now).unwrap();
            assert_eq!(cache.due(now, 0).len(), due, "{age}");
            assert_eq!(cached.remaining(now), remaining * SECOND, "{age}");
            assert_eq!(cached.is_within_grace(now), in_grace, "{age}");
        }
        assert!(!Answer { ttl: Duration::ZERO, ..answer(start) }.is_within_grace(start));
        cache.remove(&token);
        assert!(cache.get(&token, start).is_none());
    }

    #[test]
    fn a_late_answer_does_not_replace_a_newer_one() {
        let cache = TokenCache::new(usize::MAX);
        let (token, start) = (Text::from("t"), Instant::now());
        cache.insert(&token, answer(start + SECOND));
        cache.insert(&token, answer(start));
        assert_eq!(cache.get(&token, start).unwrap().asked_at, start + SECOND);
    }

    #[test]
    fn the_rules_of_the_tokens_are_bounded() {
        let permissions = Permissions::unresolved(model::Access::Deny, true, String::new());
        let cache = TokenCache::new(2 * permissions.memory_bytes());
        for number in 0..10 {
            let answer = Answer { permissions: permissions.clone(), ..answer(Instant::now()) };
            cache.insert(&Text::from(number.to_string()), answer);
        }
        assert_eq!(cache.entries().len(), 3);
    }

    #[test]
    fn the_cache_is_bounded_and_keeps_used_tokens() {
        let cache = TokenCache::new(usize::MAX);
        let mut now = Instant::now();
        for number in 0..TOKENS_MAX + 10 {
            cache.insert(&Text::from(number.to_string()), answer(now));
            now += SECOND;
            assert!(cache.get(&Text::from("0"), now).is_some());
        }
        assert_eq!(cache.entries().len(), TOKENS_MAX);
        assert_eq!(cache.due(now + IDLE_MAX - SECOND, 0), [Text::from("0")]);
    }
}
