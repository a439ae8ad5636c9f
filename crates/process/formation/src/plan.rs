//! Shows the decision about a person's `consul operator recover`, with the facts behind it.

use std::time::Duration;

use bodies::recovery::{RecoveryPlan, RecoveryServer, RecoveryStore};
use bootstrap::{
    Action, Command, Coordinator, Decision, Facts, Reason, Report, Source, StoreState,
    Surroundings, decide, warnings,
};
use data_encoding::HEXLOWER;
use tokio::time::{Instant, sleep};

/// How long a request waits for a heartbeat that is due, and the pause between its rounds.
const PATIENCE: Duration = Duration::from_secs(40);
const PAUSE: Duration = Duration::from_millis(500);

/// What a recovery would do now.
pub(crate) struct Proposal {
    pub(crate) facts: Facts,
    /// `None` if nothing can be done.
    pub(crate) action: Option<Action>,
    pub(crate) plan: RecoveryPlan,
}

impl Proposal {
    /// Gathers the facts, and waits out the reasons that pass by themselves.
    pub(crate) async fn gather(coordinator: &mut Coordinator<impl Surroundings>) -> Self {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let facts = Box::pin(coordinator.gather(Some(Command::Recover))).await;
            match decide(&facts) {
                Decision::Wait(reason) if reason.is_passing() && Instant::now() < deadline => {
                    sleep(PAUSE).await;
                }
                decision => return Self::of(facts, decision),
            }
        }
    }

    /// Turns it into a refusal.
    pub(crate) fn refuse(&mut self, cause: impl Into<String>) {
        self.action = None;
        self.plan.id.clear();
        self.plan.decision = cause.into();
    }

    /// Returns its store, if it recovers from one.
    pub(crate) fn store(&self) -> Option<&str> {
        match self.action.as_ref()?.source.as_ref()? {
            Source::Store(store) => Some(store),
            Source::Survivor => None,
        }
    }

    /// Returns whether that store needs a key.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.store().is_some() && self.facts.latest.as_ref().is_some_and(|point| point.is_encrypted)
    }

    /// Returns the action, if it is the one that the person has seen under this id.
    pub(crate) fn confirmed(&self, id: &str) -> Result<&Action, String> {
        match &self.action {
            None => Err(self.plan.decision.clone()),
            Some(_) if id != self.plan.id => {
                Err("the servers or the stores have changed; repeat the command".to_owned())
            }
            Some(action) => Ok(action),
        }
    }

    fn of(facts: Facts, decision: Decision) -> Self {
        let mut plan = RecoveryPlan {
            has_leader: matches!(decision, Decision::Join(_)),
            warnings: warnings(&facts).iter().map(ToString::to_string).collect(),
            ..RecoveryPlan::default()
        };
        let mut action = None;
        plan.decision = match decision {
            Decision::Join(address) => format!("the server at {address} has a leader"),
            Decision::Wait(reason) => reason.to_string(),
            Decision::Inspect(store) => format!("{store} has not been read"),
            Decision::Act(chosen) => {
                let chosen = action.insert(chosen);
                describe(&chosen.node, chosen.source.as_ref())
            }
        };

        let source =
            action.as_ref().and_then(|action| Some((&action.node, action.source.as_ref()?)));
        for server in facts.servers() {
            plan.servers
                .push(server_row(server, source == Some((&server.node, &Source::Survivor))));
        }
        plan.servers.sort_by(|one, other| one.node.cmp(&other.node));
        for store in &facts.stores {
            let mut row = RecoveryStore { store: store.url.clone(), ..RecoveryStore::default() };
            row.is_source = matches!(source, Some((_, Source::Store(url))) if *url == store.url);
            match &store.state {
                StoreState::Backup(backup) => row.index = backup.index,
                StoreState::Unreadable(cause) => row.error.clone_from(cause),
                StoreState::Empty => row.error = "it has no backup".to_owned(),
                StoreState::Removed(_) => row.error = "it was removed from the backup".to_owned(),
            }
            plan.stores.push(row);
        }
        if action.is_some() {
            // Empty servers come and go, and change nothing of what is recovered.
            let survivors = Vec::from_iter(plan.servers.iter().filter(|server| server.index > 0));
            let seen = format!("{} {survivors:?} {:?}", plan.decision, plan.stores);
            plan.id = HEXLOWER.encode(&authority::hash(seen.as_bytes())[..8]);
        }
        Self { facts, action, plan }
    }
}

/// Tells a person why their attempt has not begun. Commands at two servers may end each other's.
pub(crate) fn explain_failure(reason: &Reason) -> String {
    match reason {
        Reason::GivenUp(_) => format!("{reason}; repeat the command, at one server only"),
        _ => reason.to_string(),
    }
}

/// Returns what an action does, in one sentence.
pub(crate) fn describe(node: &str, source: Option<&Source>) -> String {
    match source {
        None => format!("{node} creates the cluster"),
        Some(Source::Survivor) => format!("{node} recovers the cluster from its own log"),
        Some(Source::Store(store)) => format!("{node} recovers the cluster from {store}"),
    }
}

fn server_row(server: &Report, is_source: bool) -> RecoveryServer {
    let (role, term, index) = match &server.log {
        Some(log) if log.is_voter => ("voter", log.term, log.index),
        Some(log) => ("standby", log.term, log.index),
        None => ("empty", 0, 0),
    };
    RecoveryServer {
        node: server.node.clone(),
        address: server.address.clone(),
        role: role.to_owned(),
        term,
        index,
        is_source,
    }
}
