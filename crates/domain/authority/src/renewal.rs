//! Decides how a running agent keeps its certificate, its roots and its tokens current.
//!
//! [`Renewal`] does no I/O. Its driver calls [`Renewal::tick`] once a second and after each [`Event`], and starts the
//! [`Step`]s that it gets, in their order. Steps may run at the same time, so a stalled disk delays no request, and a silent
//! server no signature.
//!
//! New credentials are used before they are saved, and saved until that succeeds.

mod messages;
#[cfg(test)]
mod tests;

use std::time::Duration;

use model::TokenId;
use model::trust::RootsVersion;

pub use self::messages::{
    Agent, Denial, Event, Grant, Observed, Peer, Problem, Proof, ServerState, Step,
};
use crate::certificates::BACKDATING;
use crate::directory::{Credentials, Identity};
use crate::{addresses, hash, roots};

/// The first and the longest pause after a request to the servers, and after a failed write.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(16);

/// How long a server waits before a request, since its log usually brings what it lacks.
const LOG_DELAY: Duration = Duration::from_secs(3);

/// The members of a pool for each second over which their requests are spread.
const MEMBERS_PER_SECOND: u32 = 200;

/// The largest difference from the leader's clock that is not reported.
const CLOCK_GAP_MAX: Duration = Duration::from_secs(300);

/// The shortest time between two checks of the tokens.
const CHECK_GAP: Duration = Duration::from_secs(2);

/// The time between two checks of tokens that no request has found refused.
const SERVER_CHECK_INTERVAL: Duration = Duration::from_secs(10);
const CLIENT_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The most such checks that the client agents of a pool send in a second.
const CHECKS_PER_SECOND: u32 = 5;

/// The attempts at one kind of step, of which one runs at a time. Times are those of [`Observed::uptime`].
#[derive(Debug, Clone, Copy, Default)]
struct Attempts {
    is_running: bool,
    /// When the next may begin.
    next: Duration,
    /// The pause after the last one.
    pause: Duration,
}

impl Attempts {
    /// Begins an attempt if it is time for one.
    fn begin(&mut self, uptime: Duration) -> bool {
        let begins = !self.is_running && self.next <= uptime;
        self.is_running |= begins;
        begins
    }

    /// Ends an attempt, and returns a pause of twice the last one.
    fn end(&mut self) -> Duration {
        self.is_running = false;
        self.pause = (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        self.pause
    }

    fn retry_later(&mut self, uptime: Duration) {
        self.next = uptime + self.end();
    }
}

/// What is known of the agent's tokens.
#[derive(Debug, Default)]
struct TokenChecks {
    is_running: bool,
    /// When the last check ended.
    last: Option<Duration>,
    /// Whether something suggests that its result is outdated.
    is_in_doubt: bool,
    /// The tokens that it found unknown.
    unknown: Vec<TokenId>,
}

/// How far the credentials have got. Each number counts their changes.
#[derive(Debug, Default)]
struct ChangeCounts {
    current: u64,
    used: u64,
    saved: u64,
    /// The number and the roots of the credentials that are being saved.
    saving: (u64, RootsVersion),
    saved_roots: RootsVersion,
}

/// The state of an agent's renewals.
#[derive(Debug)]
pub struct Renewal {
    agent: Agent,
    credentials: Credentials,
    /// The start and the end of the certificate's validity, in seconds since 1970.
    validity: Option<(u64, u64)>,
    progress: ChangeCounts,
    saves: Attempts,
    foundings: Attempts,
    /// `None` while nothing is needed from the servers.
    requests: Option<Attempts>,
    /// Whether the servers don't know this node, so that the next request has the join token.
    joins_next: bool,
    checks: TokenChecks,
    /// The last [`Observed::random`], and that share of the time over which a pool spreads its requests.
    jitter: (f64, Duration),
    problem: Option<Problem>,
}

impl Renewal {
    /// Starts with the credentials that the agent has read from its disk, and uses.
    pub fn new(agent: Agent, credentials: Credentials) -> Self {
        let saved_roots = credentials.identity.roots.version();
        Self {
            agent,
            validity: validity(&credentials.chain),
            problem: credentials.identity.is_revoked.then_some(Problem::Revoked),
            credentials,
            progress: ChangeCounts { saved_roots, ..ChangeCounts::default() },
            saves: Attempts::default(),
            foundings: Attempts::default(),
            requests: None,
            joins_next: false,
            checks: TokenChecks::default(),
            jitter: (0.0, Duration::ZERO),
        }
    }

    /// Returns the newest credentials, which the disk may lack.
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Returns their identity.
    pub fn identity(&self) -> &Identity {
        &self.credentials.identity
    }

    /// Returns why the agent lacks something that it has asked for.
    pub fn problem(&self) -> Option<&Problem> {
        self.problem.as_ref()
    }

    /// Returns whether the disk has the newest credentials.
    pub fn is_saved(&self) -> bool {
        self.progress.saved == self.progress.current
    }

    /// Returns the version of the roots to announce.
    ///
    /// A server announces what it would have after a restart, because it may then be needed to elect a leader. Any
    /// leader helps a client agent.
    pub fn announced_roots(&self) -> RootsVersion {
        if self.agent.is_server {
            self.progress.saved_roots
        } else {
            self.identity().roots.version()
        }
    }

    /// Returns what to do now.
    pub fn tick(&mut self, seen: &Observed<'_>) -> Vec<Step> {
        let pool = Duration::from_secs(seen.members as u64);
        self.jitter = (seen.random, (pool / MEMBERS_PER_SECOND).mul_f64(seen.random));
        let mut asked = Vec::new();
        // A revoked server needs a certificate to ask for the generation of the others.
        self.follow(seen);
        if !self.identity().is_revoked {
            self.remember_servers(seen.servers);
            self.remember_addresses(seen);
            if self.identity().founding.is_some() {
                asked.extend(self.found(seen));
            } else if !self.agent.is_server || self.signs() {
                // Any other server has the operator's certificate.
                asked.extend(self.request(seen));
                asked.extend(self.check_tokens(seen));
            }
        }
        let mut steps = Vec::new();
        if self.progress.used != self.progress.current {
            self.progress.used = self.progress.current;
            steps.push(Step::Use);
        }
        if !self.is_saved() && self.saves.begin(seen.uptime) {
            self.progress.saving = (self.progress.current, self.identity().roots.version());
            steps.push(Step::Save(Box::new(self.credentials.clone())));
        }
        steps.extend(asked);
        steps
    }

    /// Takes the outcome of a step, at this [`Observed::uptime`].
    pub fn handle(&mut self, event: Event, uptime: Duration) {
        match event {
            Event::Saved(true) => {
                (self.progress.saved, self.progress.saved_roots) = self.progress.saving;
                self.saves = Attempts::default();
            }
            Event::Saved(false) => self.saves.retry_later(uptime),
            Event::Founded(true) => self.change().founding = None,
            Event::Founded(false) => self.foundings.retry_later(uptime),
            Event::Checked(unknown) => {
                self.checks.is_running = false;
                self.checks.last = Some(uptime);
                self.checks.is_in_doubt |= unknown.is_none();
                if let Some(unknown) = unknown {
                    self.checks.unknown = unknown;
                }
            }
            Event::Answered(answer) => self.take_answer(answer, uptime),
        }
    }

    /// Records whether the join token in this server's settings is a lasting one.
    pub fn record_token(&mut self, is_lasting: bool) {
        if self.identity().has_lasting_token != is_lasting {
            self.change().has_lasting_token = is_lasting;
        }
    }

    /// Returns the identity for a change, which is then used and saved.
    fn change(&mut self) -> &mut Identity {
        self.progress.current += 1;
        &mut self.credentials.identity
    }

    fn set_chain(&mut self, chain: String) {
        self.validity = validity(&chain);
        self.credentials.chain = chain;
        let names = self.agent.names.clone();
        self.change().names = names;
    }

    fn signs(&self) -> bool {
        self.identity().authority.is_some()
    }

    /// Returns whether a third of the certificate's life has passed, or it lacks a name.
    fn is_due(&self, now_ms: u64) -> bool {
        let is_fresh = self.validity.is_some_and(|(not_before, not_after)| {
            let issued = not_before + BACKDATING.as_secs();
            (not_before..issued + not_after.saturating_sub(issued).div_ceil(3))
                .contains(&(now_ms / 1000))
        });
        !is_fresh || self.identity().names != self.agent.names
    }

    /// Takes a newer authority from a server's state, and signs its certificate. Neither needs another agent.
    fn follow(&mut self, seen: &Observed<'_>) {
        let (stored, own) = (seen.state.and_then(|it| it.authority), &self.credentials.identity);
        let Some(member) = &own.membership else {
            if let Some(stored) = stored.filter(|it| it.roots != own.roots) {
                self.change().roots = stored.roots.clone();
            }
            return;
        };
        // A state that is being replayed may be older than the files.
        let newer = stored.filter(|it| {
            it.roots.version() > own.roots.version() && it.roots.all.starts_with(&own.roots.all)
        });
        let Some(signer) = newer.or(own.authority.as_ref().filter(|_| self.is_due(seen.now_ms)))
        else {
            return;
        };
        let subject = roots::Subject {
            is_server: true,
            datacenter: &member.cluster.datacenter,
            domain: &member.cluster.domain,
            names: &self.agent.names,
            public_key: &self.agent.public_key,
            spiffe_id: None,
        };
        match roots::issue(signer, subject, seen.now_ms, self.agent.certificate_ttl) {
            Ok(certificate) => {
                let signer = signer.clone();
                self.set_chain(roots::chain_pem(&certificate, &signer.roots));
                let identity = self.change();
                identity.roots = signer.roots.clone();
                identity.authority = Some(signer);
            }
            Err(error) => self.problem = Some(Problem::CannotSign(error)),
        }
    }

    /// Keeps the addresses of new servers. Those of failed ones stay until then, since a replacement may take one.
    fn remember_servers(&mut self, servers: &[Peer]) {
        let known = self.identity().membership.as_ref().map(|it| &it.cluster.servers);
        if known.is_some_and(|known| servers.iter().any(|it| !known.contains(&it.rpc_address)))
            && let Some(member) = &mut self.change().membership
        {
            (member.cluster.servers, member.cluster.lan) = servers
                .iter()
                .map(|it| (it.rpc_address.clone(), it.gossip_address.clone()))
                .unzip();
        }
    }

    /// Takes the addresses that the cluster gives out from a server's state.
    fn remember_addresses(&mut self, seen: &Observed<'_>) {
        let Some(stored) = seen.state.and_then(|state| state.cluster) else { return };
        let Some(member) = &self.identity().membership else { return };
        if member.cluster.addresses != stored.addresses
            && let Some(member) = &mut self.change().membership
        {
            member.cluster.addresses.clone_from(&stored.addresses);
        }
    }

    /// Returns whether the servers announce addresses, but none of them those of this client agent. One may lag.
    fn lacks_addresses(&self, seen: &Observed<'_>) -> bool {
        let Some(member) = &self.identity().membership else { return false };
        if self.agent.is_server || seen.servers.iter().all(|server| server.addresses.is_none()) {
            return false;
        }
        let own = addresses::tag(&member.cluster.addresses);
        own.is_none() || seen.servers.iter().all(|server| server.addresses != own)
    }

    /// Ends the founding of a datacenter when its log has this server's row.
    fn found(&mut self, seen: &Observed<'_>) -> Option<Step> {
        let row = seen.state?.enrollment?;
        (row.key_hash == hash(&self.agent.public_key) && self.foundings.begin(seen.uptime))
            .then_some(Step::Found)
    }

    /// Returns whether the servers are out of reach. Their addresses, keys or roots may have changed, or they have revoked this node.
    fn is_cut_off(&self, seen: &Observed<'_>) -> bool {
        let is_alone = self.identity().membership.is_some() && seen.servers.is_empty();
        !seen.state.is_some_and(|it| it.is_leader) && (is_alone || seen.is_unanswered)
    }

    /// Returns whether a server announces newer roots or gossip keys, or revocations that this client agent doesn't know.
    fn is_behind(&self, seen: &Observed<'_>) -> bool {
        let own = self.identity();
        seen.lacks_gossip_keys
            || seen.servers.iter().any(|it| {
                it.roots > Some(own.roots.version())
                    || (!self.agent.is_server && it.revoked_servers > own.revoked_servers.len())
            })
    }

    fn tokens(&self) -> impl Iterator<Item = &TokenId> {
        self.identity().node_token().into_iter().chain(self.identity().replication_token())
    }

    fn has_unknown_token(&self) -> bool {
        self.tokens().any(|it| self.checks.unknown.contains(it))
    }

    /// Returns whether a server's state has other tokens for it. Only the leader can say which are the newer ones.
    fn has_replaced_token(&self, seen: &Observed<'_>) -> bool {
        let Some(state) = seen.state else { return false };
        let pairs = [
            self.identity().node_token().zip(state.enrollment.map(|it| &it.token)),
            self.identity().replication_token().zip(state.cluster.map(|it| &it.management_token)),
        ];
        pairs.into_iter().flatten().any(|(own, stored)| own != stored)
    }

    fn request(&mut self, seen: &Observed<'_>) -> Option<Step> {
        if self.requests.is_some_and(|it| it.is_running) {
            return None;
        }
        let is_needed = self.joins_next
            || self.is_cut_off(seen)
            || self.is_behind(seen)
            || self.lacks_addresses(seen)
            || self.is_due(seen.now_ms)
            || self.has_unknown_token()
            || self.has_replaced_token(seen);
        if !is_needed {
            (self.requests, self.problem) = (None, None);
            return None;
        }
        // Gossip keys come only with a response, so the log is not worth waiting for.
        let delay =
            if self.signs() && !seen.lacks_gossip_keys { LOG_DELAY } else { Duration::ZERO };
        let first = Attempts { next: seen.uptime + self.jitter.1 + delay, ..Attempts::default() };
        self.requests.get_or_insert(first).begin(seen.uptime).then(|| {
            Step::Apply(match self.identity().node_token() {
                None => Proof::AutoEncrypt,
                Some(_) if self.joins_next => Proof::JoinToken,
                Some(_) => Proof::Key,
            })
        })
    }

    fn take_answer(&mut self, answer: Result<Box<Grant>, Denial>, uptime: Duration) {
        let has_tried_join = std::mem::take(&mut self.joins_next);
        let mut requests = self.requests.unwrap_or_default();
        let (random, spread) = self.jitter;
        requests.next = uptime + requests.end().mul_f64(0.5 + random / 2.0) + spread;
        let stage = |it: &Identity| {
            (it.roots.version(), it.membership.as_ref().map(model::trust::Membership::gossip_keys))
        };
        let before = stage(self.identity());
        match answer {
            Ok(grant) => {
                self.take_grant(*grant);
                self.problem = self.has_unknown_token().then_some(Problem::TokenUnknown);
                self.checks.is_in_doubt |= self.problem.is_some();
            }
            Err(Denial::Revoked) => {
                self.change().is_revoked = true;
                self.problem = Some(Problem::Revoked);
            }
            Err(Denial::UnknownNode) if !has_tried_join => {
                self.joins_next = true;
                requests.next = uptime;
            }
            Err(Denial::UnknownNode) => self.problem = Some(Problem::UnknownNode(None)),
            Err(Denial::Refused(cause)) if has_tried_join => {
                self.problem = Some(Problem::UnknownNode(Some(cause)));
            }
            Err(Denial::Refused(cause)) => self.problem = Some(Problem::Refused(cause)),
            Err(Denial::Untrusted(cause)) => self.problem = Some(Problem::Untrusted(cause)),
            Err(Denial::Unavailable(cause)) => self.problem = Some(Problem::Unavailable(cause)),
        }
        // The next step of a rotation, or of a new gossip key, may follow at once.
        self.requests = (stage(self.identity()) == before).then_some(requests);
    }

    fn take_grant(&mut self, grant: Grant) {
        self.change().take_revoked(&grant);
        self.set_chain(grant.chain);
        let identity = self.change();
        (identity.roots, identity.membership) = (grant.roots, grant.membership);
        identity.authority = grant.authority;
    }

    /// Asks about the tokens at the start, after a refusal, and now and then for those that no request uses.
    fn check_tokens(&mut self, seen: &Observed<'_>) -> Option<Step> {
        self.checks.is_in_doubt |= seen.has_refused_token;
        let interval = if self.checks.is_in_doubt {
            CHECK_GAP + self.jitter.1
        } else if self.agent.is_server {
            SERVER_CHECK_INTERVAL
        } else {
            CLIENT_CHECK_INTERVAL.max(Duration::from_secs(seen.members as u64) / CHECKS_PER_SECOND)
        };
        let is_time = self.checks.last.is_none_or(|last| last + interval <= seen.uptime);
        // An agent that is cut off applies anyway.
        if !is_time || self.checks.is_running || self.is_cut_off(seen) {
            return None;
        }
        self.identity().node_token()?;
        (self.checks.is_running, self.checks.is_in_doubt) = (true, false);
        Some(Step::CheckTokens(self.tokens().cloned().collect()))
    }

    /// Returns whether half of the certificate's life has passed, so that its renewal has failed for a while.
    pub fn is_overdue(&self, now_ms: u64) -> bool {
        self.validity.is_some_and(|(not_before, not_after)| {
            (not_before + BACKDATING.as_secs()).midpoint(not_after) < now_ms / 1000
        })
    }
}

/// Says that this machine's clock is far from that of a certificate's issuer. `own_ms` is what it showed at the issuance.
pub fn clock_problem(chain: &str, own_ms: u64) -> Option<String> {
    let (issued, own) = (validity(chain)?.0 + BACKDATING.as_secs(), own_ms / 1000);
    let side = if own > issued { "ahead of" } else { "behind" };
    (own.abs_diff(issued) > CLOCK_GAP_MAX.as_secs()).then(|| {
        format!("this machine's clock is more than {CLOCK_GAP_MAX:?} {side} that of the leader; synchronize both with NTP")
    })
}

/// Returns the start and the end of the validity of a chain's first certificate.
fn validity(chain: &str) -> Option<(u64, u64)> {
    let certificates = wire::pem::certificates(chain.as_bytes()).ok()?;
    tls::Certificate::read(certificates.first()?).map(|it| (it.not_before, it.not_after))
}
