//! Gathers the facts in rounds, keeps or ends this server's promise, and begins the attempt that the decision gives it.
//!
//! An attempt has these steps. Each may be the last, since a server can stop at any time.
//!
//! 1. This server and those in reach promise themselves to it. Their responses are new facts.
//! 2. It decides again, with the stores as they are now, and only with the servers that have promised.
//! 3. It claims the arbiter, under the number that follows the last one that it has seen there before step 1.
//! 4. Its caller prepares the cluster, and calls [`Coordinator::confirm`] before that can serve.

use std::sync::Arc;
use std::time::Duration;

use backup::Fingerprint;
use backup::history::Latest;
use backup::stores::Store;
use futures::future::LocalBoxFuture;
use tokio::time::Instant;
use uuid::Uuid;

use crate::decision::{Action, Decision, decide};
use crate::facts::{
    Attempt, Command, Comparison, Facts, Inspection, LatestPoint, Policy, Report, StoreFacts,
    StoreState, Witness,
};
use crate::lease::{Claim, EXPIRY, LEASE, Lease, Renewal, read_heartbeats, within};
use crate::participant::{Participant, Promise, Question, Stage};
use crate::reason::Reason;
use crate::stores::{Look, StoreWatch};

/// The time between two looks at the stores, whose requests cost money.
const LOOK_INTERVAL: Duration = Duration::from_secs(3);

/// The first and the longest time after which a backup that can't be used is built again.
const INSPECTION_PAUSE_MIN: Duration = Duration::from_secs(15);
const INSPECTION_PAUSE_MAX: Duration = Duration::from_mins(10);

/// The responses to one question.
#[derive(Debug, Clone, Default)]
pub struct Survey {
    /// The reports. A server may be among them twice, and so may the caller.
    pub reports: Vec<Report>,
    /// The addresses at which a server runs that gives none.
    pub strangers: Vec<String>,
}

impl FromIterator<Result<Report, String>> for Survey {
    /// Takes reports, and the addresses of strangers.
    fn from_iter<I: IntoIterator<Item = Result<Report, String>>>(answers: I) -> Self {
        let mut survey = Self::default();
        for answer in answers {
            match answer {
                Ok(report) => survey.reports.push(report),
                Err(address) => survey.strangers.push(address),
            }
        }
        survey
    }
}

/// What a coordinator needs beyond its own machine.
pub trait Surroundings {
    /// Returns what this server may do by itself now.
    fn policy(&self) -> Policy;

    /// Returns the cluster's name in heartbeats, if it has one.
    fn cluster(&self) -> Option<Fingerprint>;

    /// Returns the stores of the configuration.
    fn stores(&self) -> Vec<String>;

    /// Opens a store, without a request.
    ///
    /// # Errors
    /// If this server may not use it.
    fn open_store(&self, url: &str) -> Result<Store, String>;

    /// Asks all servers in reach.
    fn ask(&self, question: Question) -> LocalBoxFuture<'_, Survey>;

    /// Returns whether this survivor's log has all writes up to the stores' latest point, which has this index.
    fn has_all<'a>(
        &'a self,
        latest: &'a Latest,
        index: u64,
    ) -> LocalBoxFuture<'a, Result<bool, String>>;

    /// Returns the id for an attempt.
    fn new_id(&self) -> Uuid;
}

/// What a round asks its caller to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Round {
    /// Join the cluster, which has a leader.
    Join,
    /// Give up this survivor's history, since the attempt to which it is promised has made a cluster.
    GiveUp,
    /// Say why it waits.
    Wait(Reason),
    /// Build the latest state of this store, and call [`Coordinator::inspected`].
    Inspect(String),
    /// Carry out this attempt, which has its promises and its claim.
    Act(Attempt),
}

/// The result of building the stores' latest state.
#[derive(Debug)]
struct Inspected {
    /// The index of that state.
    index: u64,
    result: Result<Inspection, String>,
    /// When a refusal is checked again, since a key or a token may have been replaced.
    expires: Option<Instant>,
}

/// The stores in the settings of an inspected state. They stay known when one of them turns out to have a later state.
#[derive(Debug)]
struct Named {
    stores: Vec<String>,
    /// The point that names them.
    by: LatestPoint,
}

/// Leads one server without a leader to a cluster.
#[derive(Debug)]
pub struct Coordinator<S> {
    surroundings: S,
    participant: Arc<Participant>,
    stores: StoreWatch,
    /// The last look, with its time and the stores in which it has expected a backup.
    look: Option<(Look, Instant, Vec<String>)>,
    inspected: Option<Inspected>,
    named: Option<Named>,
    inspection_pause: Duration,
    lease: Option<Lease>,
}

impl<S: Surroundings> Coordinator<S> {
    /// Returns one that has gathered nothing.
    pub fn new(surroundings: S, participant: Arc<Participant>) -> Self {
        Self {
            surroundings,
            participant,
            stores: StoreWatch::default(),
            look: None,
            inspected: None,
            named: None,
            inspection_pause: INSPECTION_PAUSE_MIN,
            lease: None,
        }
    }

    /// Returns its surroundings.
    pub fn surroundings(&self) -> &S {
        &self.surroundings
    }

    /// Forgets what it has seen, because this server has a leader.
    pub fn forget(&mut self) {
        self.stores = StoreWatch::default();
        self.look = None;
    }

    /// Gathers the facts, and goes as far as it can without a person.
    pub async fn round(&mut self) -> Round {
        let mut facts = self.gather(None).await;
        let has_looked = self.look.is_some();
        if let Some(round) = self.keep_promise(&facts).await {
            return round;
        }
        // The end of a promise has changed the arbiter, and an attempt needs a look at that.
        if has_looked && self.look.is_none() {
            facts = self.gather(None).await;
        }
        let decision = decide(&facts);
        let obstacle = match &decision {
            // The others would wait for this server, which alone has read the backup.
            Decision::Wait(reason @ Reason::TokenRevoked) if facts.inspection.is_some() => {
                Some(reason.to_string())
            }
            Decision::Wait(reason) if reason.is_obstacle() => Some(reason.to_string()),
            Decision::Wait(_) | Decision::Join(_) | Decision::Inspect(_) | Decision::Act(_) => None,
        };
        self.participant.set_obstacle(obstacle);
        match decision {
            Decision::Join(_) => Round::Join,
            Decision::Wait(reason) => Round::Wait(reason),
            Decision::Inspect(store) => Round::Inspect(store),
            Decision::Act(action) if !action.is_own => Round::Wait(Reason::Claimed(action.node)),
            Decision::Act(action) => match self.begin(&action, None).await {
                Ok(attempt) => Round::Act(attempt),
                Err(reason) => Round::Wait(reason),
            },
        }
    }

    /// Gathers the facts. The stores are read only if no server has a leader.
    pub async fn gather(&mut self, command: Option<Command>) -> Facts {
        let survey = self.surroundings.ask(Question::Report).await;
        self.complete(command, survey).await
    }

    /// Takes what the latest state of the stores says.
    pub fn inspected(&mut self, result: Result<Inspection, String>) {
        let latest = self.look.as_ref().and_then(|(look, ..)| look.latest.as_ref());
        let index = latest.map_or(0, |(point, _)| point.index);
        if let (Some((point, _)), Ok(inspection)) = (latest, &result) {
            self.named = Some(Named { stores: inspection.stores.clone(), by: point.clone() });
        }
        let mut expires = None;
        if !result.as_ref().is_ok_and(|inspection| inspection.accepts_token) {
            expires = Some(Instant::now() + self.inspection_pause);
            self.inspection_pause = INSPECTION_PAUSE_MAX.min(self.inspection_pause * 2);
        }
        self.inspected = Some(Inspected { index, result, expires });
    }

    /// Gets the promises and the claim for an action of this server.
    ///
    /// # Errors
    /// Why it must wait after all.
    pub async fn begin(
        &mut self,
        action: &Action,
        command: Option<Command>,
    ) -> Result<Attempt, Reason> {
        let attempt = Attempt {
            id: self.surroundings.new_id(),
            node: action.node.clone(),
            source: action.source.clone(),
            arbiter: self.find_arbiter(action, command).await?,
            is_commanded: command.is_some(),
        };
        match self.participant.give_promise(attempt.clone(), Stage::Begun).await {
            Ok(true) => {}
            Ok(false) => return Err(given_up("another server has begun one")),
            Err(error) => return Err(given_up(format!("its promise can't be saved: {error}"))),
        }
        if let Err(reason) = self.secure(&attempt, action, command).await {
            self.abandon(&attempt).await;
            return Err(reason);
        }
        Ok(attempt)
    }

    /// Returns the claim of the attempt that has begun. The caller keeps it while it prepares the cluster.
    pub fn lease(&self) -> Option<Lease> {
        self.lease.clone()
    }

    /// Makes sure that the attempt still has its claim, and records its next stage.
    ///
    /// # Errors
    /// Why it must be [abandoned](Self::abandon).
    pub async fn confirm(&self, attempt: &Attempt, stage: Stage) -> Result<(), Reason> {
        if let Some(lease) = &self.lease
            && lease.renew().await.map_err(given_up)? != Renewal::Held
        {
            return Err(given_up("another server has taken over, or the cluster has returned"));
        }
        let next = self.participant.promise().map(|promise| Promise { stage, ..promise });
        let next = next.ok_or_else(|| given_up("its promise has ended"))?;
        self.participant.advance(attempt, Some(next)).await.map_err(given_up)
    }

    /// Ends an attempt of this server that has changed nothing. What fails here ends when the claim expires.
    pub async fn abandon(&mut self, attempt: &Attempt) {
        if let Some(lease) = self.lease.take() {
            let _ = lease.release().await;
        }
        let _ = self.participant.advance(attempt, None).await;
        self.look = None;
        self.inspected = None;
    }

    async fn complete(&mut self, command: Option<Command>, survey: Survey) -> Facts {
        let own = self.participant.report();
        let mut peers = survey.reports;
        peers.retain(|peer| peer.id != own.id);
        peers.sort_by_key(|peer| peer.id);
        peers.dedup_by_key(|peer| peer.id);
        let policy = self.surroundings.policy();
        let strangers = survey.strangers;
        let mut facts = Facts { command, policy, own, peers, strangers, ..Facts::default() };
        for peer in facts.peers.iter().filter(|peer| peer.has_leader) {
            // It may be out of reach in the next round, and its cluster still counts.
            self.participant.hear(Witness {
                node: peer.node.clone(),
                generation: peer.generation,
                root_count: peer.log.as_ref().map_or(0, |log| log.root_count),
                leader_ago: Some(Duration::ZERO),
            });
        }
        if facts.servers().any(|server| server.has_leader) {
            return facts;
        }

        let look = self.look_at_stores(&facts).await;
        let index = look.latest.as_ref().map(|(point, _)| point.index);
        self.inspected.take_if(|inspected| {
            Some(inspected.index) != index
                || inspected.expires.is_some_and(|at| at <= Instant::now())
        });
        // The cluster has gone on, and may have other stores by now.
        self.named.take_if(|named| look.has_moved_from(&named.by));
        facts.inspection = self.inspected.as_ref().map(|inspected| inspected.result.clone());
        facts.own = self.participant.report();
        facts.latest = look.latest.map(|(point, _)| point);
        facts.conflict = look.conflict;
        facts.stores = look.stores;
        for store in &mut facts.stores {
            store.is_optional = command.is_some();
        }
        facts
    }

    /// Returns a recent look, and compares this survivor's log with it.
    async fn look_at_stores(&mut self, facts: &Facts) -> Look {
        let mut expected =
            Vec::from_iter(facts.survivors().flat_map(|(_, log)| log.stores.clone()));
        if let Some(named) = &self.named {
            expected.extend(named.stores.iter().cloned());
        }
        expected.sort();
        expected.dedup();
        if let Some((look, at, known)) = &self.look
            && at.elapsed() < LOOK_INTERVAL
            && *known == expected
        {
            return look.clone();
        }

        let surroundings = &self.surroundings;
        let open = |url: &str| surroundings.open_store(url);
        let configured = surroundings.stores();
        let mut look =
            self.stores.look(&configured, &expected, surroundings.cluster(), &open).await;
        let mut comparison = None;
        if let Some(log) = &facts.own.log
            && let Some((point, latest)) = &look.latest
        {
            match surroundings.has_all(latest, point.index).await {
                Ok(has_all) => {
                    let compared = Comparison { index: point.index, has_all };
                    comparison = Some((compared, (log.term, log.index)));
                }
                Err(cause) => {
                    let state = StoreState::Unreadable(cause);
                    look.stores.push(StoreFacts::new("this server's log".to_owned(), state));
                }
            }
        }
        self.participant.set_comparison(comparison);
        self.participant.set_stores_quiet(look.quiet());
        self.look = Some((look.clone(), Instant::now(), expected));
        look
    }

    /// Ends a promise that binds this server no longer. Returns the result of the round if it still does.
    async fn keep_promise(&mut self, facts: &Facts) -> Option<Round> {
        let Promise { attempt, stage, .. } = self.participant.promise()?;
        match stage {
            Stage::Given => {}
            // Its end could not be saved before.
            Stage::Begun | Stage::Restarting => {
                self.abandon(&attempt).await;
                return None;
            }
            Stage::Started | Stage::Established => return None,
        }

        // Without an arbiter, only its promises keep a founded cluster single. So they last until their servers have joined it.
        let binds_until_joined =
            attempt.arbiter.is_none() && !attempt.is_commanded && !facts.own.is_member;
        let has_ended = if let Some(led) = facts.servers().find(|server| server.has_leader) {
            if binds_until_joined {
                return Some(Round::Join);
            }
            let is_replaced = match (led.generation, facts.own.generation) {
                (Some(theirs), Some(own)) => theirs.id != own.id && theirs.rank > own.rank,
                (Some(_), None) => led.node == attempt.node,
                (None, _) => return Some(Round::Wait(Reason::Claimed(attempt.node))),
            };
            if is_replaced && facts.own.log.is_some() {
                return Some(Round::GiveUp);
            }
            true
        } else if let Some(executor) = facts.peers.iter().find(|peer| peer.node == attempt.node) {
            // The report may be older than the promise.
            let survey = self.surroundings.ask(Question::Report).await;
            let reports =
                Vec::from_iter(survey.reports.iter().filter(|peer| peer.id == executor.id));
            let goes_on = |peer: &&Report| {
                peer.has_leader
                    || peer.promise.as_ref() == Some(&attempt)
                    || (binds_until_joined && peer.is_member)
            };
            !reports.is_empty() && !reports.iter().any(goes_on)
        } else {
            self.expire(&attempt, facts).await
        };
        if !has_ended {
            let is_silent = attempt.arbiter.is_none()
                && self.participant.promise_age() >= Some(LEASE)
                && facts.peers.iter().all(|peer| peer.node != attempt.node);
            let reason = if is_silent { Reason::Promised } else { Reason::Claimed };
            return Some(Round::Wait(reason(attempt.node)));
        }
        match self.participant.advance(&attempt, None).await {
            Ok(()) => None,
            Err(error) => {
                Some(Round::Wait(given_up(format!("its promise can't be removed: {error}"))))
            }
        }
    }

    /// Ends the attempt of a server that is out of reach, if it has shown no sign of life for the time of a lease.
    async fn expire(&mut self, attempt: &Attempt, facts: &Facts) -> bool {
        let Some((look, ..)) = &self.look else { return false };
        let Some(arbiter) = look.arbiter().filter(|_| attempt.arbiter.is_some()) else {
            return false;
        };
        let is_silent = self.participant.promise_age() >= Some(LEASE)
            && look.quiet().is_none_or(|quiet| quiet >= LEASE)
            && facts.stores.iter().all(|store| store.claim.is_none());
        let (Some(store), Some(next), true) =
            (self.stores.store(arbiter), look.next_claim(arbiter), is_silent)
        else {
            return false;
        };
        // That server may only be paused. This record makes its next one fail.
        let appended = within(store.append_attempt(next.number, &EXPIRY)).await;
        self.look = None;
        appended == Ok(true)
    }

    /// Returns the store in which an attempt makes its claim. Only a founding and a person's command can do without.
    async fn find_arbiter(
        &self,
        action: &Action,
        command: Option<Command>,
    ) -> Result<Option<String>, Reason> {
        let arbiter = self.look.as_ref().and_then(|(look, ..)| look.arbiter());
        let Some((url, store)) = arbiter.and_then(|url| Some((url, self.stores.store(url)?)))
        else {
            if command.is_none() && action.source.is_some() {
                let first = self.surroundings.stores().into_iter().next();
                return Err(first.map_or(Reason::NoHeartbeat, Reason::NoSuccessor));
            }
            return Ok(None);
        };
        if command.is_some() {
            // The claim would create a directory on a mount point.
            let looks = self.look.iter().flat_map(|(look, ..)| &look.stores);
            let has_backup = looks
                .filter(|facts| facts.url == url)
                .any(|facts| matches!(facts.state, StoreState::Backup(_)));
            let is_usable = has_backup && within(store.has_conditional_create()).await == Ok(true);
            return Ok(is_usable.then(|| url.to_owned()));
        }
        match within(store.has_conditional_create()).await {
            Ok(true) => Ok(Some(url.to_owned())),
            Ok(false) if action.source.is_none() => Ok(None),
            Ok(false) => Err(Reason::NoArbiter(url.to_owned())),
            Err(cause) => Err(given_up(format!("{url} can't be written: {cause}"))),
        }
    }

    /// Takes steps 1 to 3.
    async fn secure(
        &mut self,
        attempt: &Attempt,
        action: &Action,
        command: Option<Command>,
    ) -> Result<(), Reason> {
        // A promise that expires while this server is paused takes the number, so the claim fails.
        let mut claim = self.next_claim(attempt)?;
        if let Some((store, claim)) = claim.as_mut().filter(|_| command.is_none()) {
            claim.heartbeats = Some(read_heartbeats(store).await.map_err(given_up)?);
        }

        let mut survey = self.surroundings.ask(Question::Promise(attempt.clone())).await;
        for peer in &mut survey.reports {
            if peer.promise.as_ref() == Some(attempt) || peer.has_leader {
                continue;
            }
            if peer.log.is_some() {
                return Err(given_up(format!("{} is promised to another one", peer.node)));
            }
            peer.obstacle = Some("it is promised to another attempt".to_owned());
        }

        self.look = None;
        let facts = self.complete(command, survey).await;
        match decide(&facts) {
            Decision::Act(again) if again == *action => {}
            Decision::Wait(reason) => return Err(reason),
            Decision::Act(_) | Decision::Join(_) | Decision::Inspect(_) => {
                return Err(given_up("the servers or the stores have changed"));
            }
        }

        // A person overrules the claims of others.
        if command.is_some() {
            claim = self.next_claim(attempt)?;
        }
        let Some((store, claim)) = claim else { return Ok(()) };
        let url = claim.store.clone();
        let lease = Lease::of(store, attempt, &claim, false);
        let promise = Promise { attempt: attempt.clone(), stage: Stage::Begun, claim: Some(claim) };
        self.participant.advance(attempt, Some(promise)).await.map_err(given_up)?;
        if !lease.claim().await.map_err(given_up)? {
            return Err(given_up(format!("another server has claimed {url}")));
        }
        self.lease = Some(lease);
        Ok(())
    }

    /// Returns the arbiter of an attempt, and the claim that follows its records at the last look.
    fn next_claim(&self, attempt: &Attempt) -> Result<Option<(Arc<Store>, Claim)>, Reason> {
        let Some(url) = &attempt.arbiter else { return Ok(None) };
        let claim = self.look.as_ref().and_then(|(look, ..)| look.next_claim(url));
        match self.stores.store(url).zip(claim) {
            Some(found) => Ok(Some(found)),
            None => Err(given_up(format!("{url} can't be read"))),
        }
    }
}

fn given_up(cause: impl ToString) -> Reason {
    Reason::GivenUp(cause.to_string())
}
