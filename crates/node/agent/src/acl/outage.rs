//! What a token may do while no server answers: report, read, maintain and deregister its own services, and use the copies of DNS.
//!
//! These rely on what the servers have last said, also before a restart. A token whose end the agent has heard of gets nothing.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use model::{Access, DownPolicy, Error, Permissions, Policy, Text};
use tokio::time::{Instant, timeout};

use super::records::{Name, Record};
use super::{AclResolver, Answer, Authorization, Cache, CachedToken, EXTENDED_TTL};
use super::{Inner, TokenDigest};
use crate::local::Registrant;

/// How long a heartbeat waits for the servers to confirm a token that they have accepted before.
const PATIENCE: Duration = Duration::from_millis(200);

impl AclResolver {
    /// Like [`Self::resolve`], for a request that concerns only what `registrant` has registered.
    ///
    /// It doesn't wait for silent servers if the agent knows enough about the token.
    ///
    /// # Errors
    /// Those of [`Self::resolve`].
    pub async fn resolve_for(
        &self,
        token: &Text,
        registrant: Option<Registrant>,
    ) -> Result<Authorization, Error> {
        let (Some(inner), Some(registrant)) = (self.enforcing(), registrant) else {
            return self.resolve(token).await;
        };
        let digest = inner.digest(token);
        if let Some(authorization) = inner.cached(&digest) {
            return Ok(authorization);
        }
        if inner.remembered(token, &digest, &registrant).is_some() {
            if let Some(result) = inner.ask_briefly(token, &digest).await {
                return result;
            }
            // The token may have ended meanwhile.
            if let Some(result) = inner.remembered(token, &digest, &registrant) {
                return result;
            }
        }
        inner.look_up(token, &digest).await
    }

    /// Like [`Self::resolve_for`], for the instances of one service, which several tokens may have registered.
    ///
    /// # Errors
    /// Those of [`Self::resolve`].
    pub async fn resolve_for_any(
        &self,
        token: &Text,
        registrants: Vec<Registrant>,
    ) -> Result<Authorization, Error> {
        let registrant = self.enforcing().and_then(|inner| {
            let digest = inner.digest(token);
            registrants.into_iter().max_by_key(|it| inner.digest(&it.token) == digest)
        });
        self.resolve_for(token, registrant).await
    }

    /// Returns whether the servers have confirmed DNS's token, and the agent knows of no revocation or expiry since then.
    pub fn is_known_valid(&self, token: &Text) -> bool {
        let Some(inner) = self.inner.as_ref().filter(|_| !token.is_empty()) else { return true };
        let (digest, name) = (inner.digest(token), Name::of(token));
        let cache = inner.cache();
        cache.records.contains_key(&name) && !cache.has_ended(&digest, &name)
    }

    /// Returns whether the agent has heard that a token is revoked or has expired. One that it has never used has not ended.
    pub fn has_ended(&self, token: &Text) -> bool {
        let Some(inner) = &self.inner else { return false };
        let (digest, name) = (inner.digest(token), Name::of(token));
        inner.cache().has_ended(&digest, &name)
    }

    /// Notes that the servers have accepted DNS's token. If it was not known to be valid, they are asked about it soon.
    pub fn note_accepted(&self) {
        if let Some(inner) = &self.inner
            && inner.is_dns_token_in_doubt.load(Relaxed)
            && inner.is_dns_token_in_doubt.swap(false, Relaxed)
        {
            inner.dns_token_accepted.notify_one();
        }
    }
}

impl Inner {
    /// Returns the verdict of the servers' last answer, if it allows the change or says that the token has ended.
    fn remembered(
        &self,
        token: &Text,
        digest: &TokenDigest,
        registrant: &Registrant,
    ) -> Option<Result<Authorization, Error>> {
        let (name, is_registrant) = (Name::of(token), self.digest(&registrant.token) == *digest);
        let (resource, subject) = registrant.subject.resource(&self.node);
        let cache = self.cache();
        if self.down_policy == DownPolicy::Deny {
            return None;
        }
        if cache.has_ended(digest, &name) {
            return Some(Err(Error::AclNotFound));
        }
        let permissions = match cache.tokens.get(digest) {
            Some(known) => known.permissions.clone(),
            None if is_registrant && cache.records.get(&name)?.covers(&registrant.subject) => {
                let rule = (resource, subject.clone(), Access::Write);
                Permissions::limited(Policy::new([rule], Access::Deny), true)
            }
            None => return None,
        };
        let is_allowed = permissions.allows(resource, subject, Access::Write);
        is_allowed.then(|| Ok(self.for_request(permissions)))
    }

    /// Asks the servers, and returns their answer if it comes at once. A later one still reaches the cache.
    async fn ask_briefly(
        self: &Arc<Self>,
        token: &Text,
        digest: &TokenDigest,
    ) -> Option<Result<Authorization, Error>> {
        let (is_asked, is_silent) = {
            let mut cache = self.cache();
            let is_silent = cache.silent_until.is_some_and(|until| Instant::now() < until);
            (!cache.asked.insert(digest.clone()), is_silent)
        };
        if is_asked && is_silent {
            return None;
        }
        let (this, token, digest) = (Arc::clone(self), token.clone(), digest.clone());
        let lookup = tokio::spawn(async move {
            let answer = this.ask(&token, &digest).await;
            this.cache().asked.remove(&digest);
            answer
        });
        if is_silent {
            return None;
        }
        if let Ok(Ok(Answer::Definite(result))) = timeout(PATIENCE, lookup).await {
            return Some(result);
        }
        self.cache().silent_until = Some(Instant::now() + EXTENDED_TTL);
        None
    }

    /// Notes that the servers don't know a token. Tokens that the agent has never accepted take no room.
    pub(super) fn end(&self, token: &Text) {
        let (digest, name, now) = (self.digest(token), Name::of(token), Instant::now());
        let mut cache = self.cache();
        let record = cache.records.get_mut(&name).map(|it| std::mem::replace(it, Record::Ended));
        if record.is_some() || cache.tokens.contains_key(&digest) {
            let permissions = Permissions::limited(Policy::new([], Access::Deny), true);
            let (valid_until, last_used) = (Some(now), cache.uses);
            let accessor = cache.tokens.get(&digest).and_then(|known| known.accessor);
            cache.insert(
                digest,
                CachedToken {
                    accessor,
                    permissions,
                    expires: now,
                    valid_until,
                    last_used,
                    bytes: 0,
                },
            );
        }
        if record.is_none_or(|it| it == Record::Ended) {
            return;
        }
        cache.unsaved.insert(name.clone());
        drop(cache);
        if let Some(folder) = &self.folder {
            folder.end(&name);
        }
        self.records_changed.notify_one();
        self.verdict_changed.notify_one();
    }
}

impl Cache {
    /// Whether the agent knows that a token is revoked or has expired.
    pub(super) fn has_ended(&self, digest: &TokenDigest, name: &Name) -> bool {
        match self.tokens.get(digest) {
            Some(known) => !known.is_valid(Instant::now()),
            None => self.records.get(name).is_some_and(Record::has_ended),
        }
    }
}
