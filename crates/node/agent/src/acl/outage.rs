//! What a token may do while no server answers: what the servers have last said, also before a restart.
//!
//! A token whose end the agent has heard of gets nothing.

use std::sync::Arc;
use std::time::Duration;

use model::{Access, DownPolicy, Error, LastPurges, Text};
use rpc::TokenHash;
use rpc::copies::Rights;
use tokio::time::{Instant, timeout};

use super::{AclResolver, Answer, Authorization, EXTENDED_TTL, Inner};
use crate::local::Subject;

/// How long a heartbeat waits for the servers to confirm a token that they have accepted before.
const PATIENCE: Duration = Duration::from_millis(200);

impl AclResolver {
    /// Like [`Self::resolve`], for a request that concerns only this subject.
    ///
    /// It hardly waits for the servers if the last known rules allow the request.
    ///
    /// # Errors
    /// Those of [`Self::resolve`].
    pub async fn resolve_for(
        &self,
        token: &Text,
        subject: Option<Subject>,
    ) -> Result<Authorization, Error> {
        let (Some(inner), Some(subject)) = (self.enforcing(), subject) else {
            return self.resolve(token).await;
        };
        let hash = TokenHash::of(token);
        if let Some(authorization) = inner.cached(hash) {
            return Ok(authorization);
        }
        if inner.remembered(hash, &subject).is_some() {
            if let Some(result) = inner.ask_briefly(token, hash).await {
                return result;
            }
            // The token may have ended meanwhile.
            if let Some(result) = inner.remembered(hash, &subject) {
                return result;
            }
        }
        inner.look_up(token, hash).await
    }

    /// Returns the last known rights of a token; `None` if they are unknown, or if it has ended.
    pub fn last_rights(&self, token: &Text) -> Option<Rights> {
        let known = self.inner.as_ref()?.recall(TokenHash::of(token))?;
        let (version, needs_list) = (known.version, known.needs_list);
        let permissions = known.permissions.unobserved();
        known.is_valid(Instant::now()).then_some(Rights { permissions, version, needs_list })
    }

    /// Asks the servers about a token unless their last answer is fresh, and returns for how long it stays so.
    ///
    /// # Errors
    /// If they refuse the token, or don't answer.
    pub async fn refresh(&self, token: &Text) -> Result<Duration, Error> {
        let (inner, hash) = (self.inner.as_ref().ok_or(Error::AclsDisabled)?, TokenHash::of(token));
        let fresh_for = || {
            let (known, now) = (inner.recall(hash)?, Instant::now());
            let is_fresh = known.is_valid(now) && !known.is_extended && now < known.expires;
            is_fresh.then(|| known.expires - now)
        };
        if let Some(rest) = fresh_for() {
            return Ok(rest);
        }
        match inner.ask(token, hash).await {
            Answer::Definite(Ok(_)) => Ok(fresh_for().unwrap_or_default()),
            Answer::Definite(Err(error)) | Answer::Missing(error) => Err(error),
        }
    }

    /// Returns the last purges that a server has named with the rights of a token.
    pub fn last_purges(&self) -> Option<LastPurges> {
        self.inner.as_ref()?.cache().purges
    }

    /// Returns whether the agent has heard that a token is revoked or has expired. One that it has never used has not ended.
    pub fn has_ended(&self, token: &Text) -> bool {
        self.inner.as_ref().is_some_and(|inner| inner.cache().has_ended(TokenHash::of(token)))
    }
}

impl Inner {
    /// Returns the verdict of the servers' last answer, if it allows the change or says that the token has ended.
    fn remembered(
        &self,
        hash: TokenHash,
        subject: &Subject,
    ) -> Option<Result<Authorization, Error>> {
        let known = self.recall(hash).filter(|_| self.down_policy != DownPolicy::Deny)?;
        if !known.is_valid(Instant::now()) {
            return Some(Err(Error::AclNotFound));
        }
        let (resource, name) = subject.resource(&self.node);
        let is_allowed = known.permissions.allows(resource, name, Access::Write);
        is_allowed.then(|| Ok(self.for_request(known.permissions)))
    }

    /// Asks the servers, and returns their answer if it comes at once. A later one still reaches the cache.
    async fn ask_briefly(
        self: &Arc<Self>,
        token: &Text,
        hash: TokenHash,
    ) -> Option<Result<Authorization, Error>> {
        let (is_asked, is_silent) = {
            let mut cache = self.cache();
            let is_silent = cache.silent_until.is_some_and(|until| Instant::now() < until);
            (!cache.asked.insert(hash), is_silent)
        };
        if is_asked && is_silent {
            return None;
        }
        let (this, token) = (Arc::clone(self), token.clone());
        let lookup = tokio::spawn(async move {
            let answer = this.ask(&token, hash).await;
            this.cache().asked.remove(&hash);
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

    /// Notes that the servers don't know a token.
    pub(super) fn end(&self, hash: TokenHash) {
        if self.change(|cache| cache.end(hash))
            && let Some(folder) = &self.folder
        {
            folder.end(hash);
        }
    }
}
