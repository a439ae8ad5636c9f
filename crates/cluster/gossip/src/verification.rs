//! Withholds members that claim a tag until they have proved the claim outside of gossip.
//!
//! Any member with the gossip key can advertise any tag. A proof holds for one member at one address, and ends when the
//! member returns from a failure or changes a tag that identifies it.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until, timeout};

use crate::event::Event;
use crate::handle::Gossip;
use crate::member::{Member, Status};

/// Maximum number of proofs that are requested concurrently.
const CONCURRENT_MAX: usize = 32;

/// Maximum duration of one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay after the first failed attempt. It doubles up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(8);

/// The failed attempt that is logged. Earlier ones are common while a member starts.
const LOGGED_ATTEMPT: u32 = 3;

/// A tag that members have to prove.
#[derive(Debug, Clone, Copy)]
pub struct Claim {
    /// The name of the tag.
    pub name: &'static str,
    /// Its value.
    pub value: &'static str,
    /// The tags whose change voids a proof.
    pub identity: &'static [&'static str],
}

impl Claim {
    /// Whether a proof by `proven` holds for `member`.
    fn covers(&self, proven: &Member, member: &Member) -> bool {
        proven.address == member.address
            && self.identity.iter().all(|tag| proven.tags.get(*tag) == member.tags.get(*tag))
            && (member.status != Status::Alive || proven.since == member.since)
    }
}

/// The members that have proved a claim.
#[derive(Debug)]
pub(crate) struct Proofs {
    claim: Claim,
    local: String,
    /// Each member as it was when it gave its proof, by name.
    proven: BTreeMap<String, Member>,
    /// The last result of [`Self::filter`], and its argument.
    cached: (Weak<Vec<Member>>, Arc<Vec<Member>>),
}

impl Proofs {
    fn accepts(&self, member: &Member) -> bool {
        member.name == self.local
            || self.proven.get(&member.name).is_some_and(|it| self.claim.covers(it, member))
    }

    /// Returns the accepted members. The list stays the same allocation until `claiming` or a proof changes.
    fn filter(&mut self, claiming: &Arc<Vec<Member>>) -> Arc<Vec<Member>> {
        if self.cached.0.as_ptr() != Arc::as_ptr(claiming) {
            let accepted = claiming.iter().filter(|member| self.accepts(member));
            self.cached = (Arc::downgrade(claiming), Arc::new(accepted.cloned().collect()));
        }
        Arc::clone(&self.cached.1)
    }
}

/// The attempts to get a proof from one member.
struct Attempts {
    member: Member,
    failures: u32,
    /// When the next attempt is due; `None` while one is running.
    due: Option<Instant>,
}

impl Gossip {
    /// Like [`members_tagged`](Self::members_tagged), without the members that [owe a proof](Self::require_proof) of the tag.
    pub fn members_proven(&self, name: &'static str, value: &'static str) -> Arc<Vec<Member>> {
        let mut roster = self.state().roster();
        let claiming = roster.members.tagged((name, value));
        match &mut roster.proofs {
            Some(proofs) if (proofs.claim.name, proofs.claim.value) == (name, value) => {
                proofs.filter(&claiming)
            }
            Some(_) | None => claiming,
        }
    }

    /// Whether this pool [requires a proof](Self::require_proof) of some tag.
    pub fn requires_proof(&self) -> bool {
        self.state().roster().proofs.is_some()
    }

    /// Whether this member claims the tag that needs a proof, and has given none.
    pub fn owes_proof(&self, member: &Member) -> bool {
        self.state().roster().proofs.as_ref().is_some_and(|proofs| {
            member.tags.get(proofs.claim.name).is_some_and(|value| value == proofs.claim.value)
                && !proofs.accepts(member)
        })
    }

    /// Requires a proof of `claim` from now on. The returned future gets the proofs with `prove`, and ends with the pool.
    ///
    /// Subscribers receive [`Event::Updated`] for each member that has given its proof.
    pub fn require_proof<P, F, E>(
        &self,
        claim: Claim,
        prove: P,
    ) -> impl Future<Output = ()> + use<P, F, E>
    where
        P: Fn(&Member) -> F,
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let (local, proven) = (self.local().name, BTreeMap::new());
        let proofs = Proofs { claim, local, proven, cached: Default::default() };
        self.state().roster().proofs = Some(proofs);
        let gossip = self.clone();
        async move { gossip.collect_proofs(claim, prove).await }
    }

    async fn collect_proofs<F, E>(&self, claim: Claim, prove: impl Fn(&Member) -> F)
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let mut events = self.subscribe();
        let mut owing: BTreeMap<String, Attempts> = BTreeMap::new();
        let mut running = FuturesUnordered::new();
        loop {
            self.update_owing(claim, &mut owing);
            let next_due = loop {
                let waiting = owing.values_mut().filter(|it| it.due.is_some());
                match waiting.min_by_key(|it| it.due).filter(|_| running.len() < CONCURRENT_MAX) {
                    Some(next) if next.due <= Some(Instant::now()) => {
                        next.due = None;
                        let member = next.member.clone();
                        let proof = timeout(ATTEMPT_TIMEOUT, prove(&member));
                        running.push(async move { (member, proof.await) });
                    }
                    next => break next.and_then(|it| it.due),
                }
            };
            tokio::select! {
                biased;
                Some((member, result)) = running.next() => {
                    let attempts = owing.get_mut(&member.name);
                    let Some(attempts) = attempts.filter(|it| claim.covers(&member, &it.member)) else {
                        continue;
                    };
                    match result {
                        Ok(Ok(())) => self.accept_proof(member),
                        Ok(Err(error)) => attempts.failed(claim, &error),
                        Err(elapsed) => attempts.failed(claim, &elapsed),
                    }
                }
                event = events.next() => {
                    if event.is_none() {
                        return;
                    }
                    while events.try_next().is_some() {}
                }
                () = sleep_until(next_due.unwrap_or_else(Instant::now)), if next_due.is_some() => {}
            }
        }
    }

    /// Drops void proofs, and makes `owing` list the alive members without a proof.
    fn update_owing(&self, claim: Claim, owing: &mut BTreeMap<String, Attempts>) {
        let mut roster = self.state().roster();
        let claiming = roster.members.tagged((claim.name, claim.value));
        let Some(proofs) = &mut roster.proofs else { return };
        proofs.proven.retain(|name, proven| {
            let found = claiming.binary_search_by(|member| member.name.cmp(name));
            found.is_ok_and(|index| claim.covers(proven, &claiming[index]))
        });
        proofs.cached.0 = Weak::new();
        let mut before = std::mem::take(owing);
        for member in claiming.iter().filter(|it| it.status == Status::Alive && !proofs.accepts(it))
        {
            let attempts =
                before.remove(&member.name).filter(|it| claim.covers(&it.member, member));
            let first =
                || Attempts { member: member.clone(), failures: 0, due: Some(Instant::now()) };
            owing.insert(member.name.clone(), attempts.unwrap_or_else(first));
        }
    }

    fn accept_proof(&self, member: Member) {
        let name = member.name.clone();
        if let Some(proofs) = &mut self.state().roster().proofs {
            proofs.proven.insert(name.clone(), member);
            proofs.cached.0 = Weak::new();
        }
        if let Some(member) = self.member(&name) {
            self.state().subscribers.publish(&Event::Updated(member));
        }
    }
}

impl Attempts {
    fn failed(&mut self, claim: Claim, reason: &dyn Display) {
        let delay = RETRY_MIN.saturating_mul(2_u32.saturating_pow(self.failures)).min(RETRY_MAX);
        self.due = Some(Instant::now() + delay);
        self.failures = self.failures.saturating_add(1);
        if self.failures == LOGGED_ATTEMPT {
            let Member { name, address, .. } = &self.member;
            tracing::warn!(
                "ignoring the tag {}={} of member '{name}' at {address} until it is verified: {reason}",
                claim.name,
                claim.value
            );
        }
    }
}
