//! What the crate `bootstrap` needs of a simulated server: its disk, the network and the stores.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use backup::Fingerprint;
use backup::history::Latest;
use backup::stores::Store;
use bootstrap::{Log, Participant, Policy, Promise, Question, Report, Surroundings, Survey};
use futures::future::{BoxFuture, LocalBoxFuture, join_all};
use tokio::task::spawn_local;
use tokio::time::sleep;
use uuid::Uuid;

use super::safety::Responder;
use super::stores::{self, url};
use super::world::{Machine, State, World};

/// The limits of `formation::meeting`.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const CALLER_TTL: Duration = Duration::from_secs(60);

/// How many of its last entries a survivor can't know to be committed.
const TAIL: usize = 4;

/// A server from the time at which it opens its port: as an empty one, or as a member.
#[derive(Debug, Clone)]
pub(super) struct Host {
    pub(super) world: World,
    pub(super) machine: usize,
    pub(super) id: Uuid,
    pub(super) is_member: bool,
}

/// Returns whether the listener with this id still has a machine's port.
fn is_listening(machine: &Machine, id: Uuid) -> bool {
    let listener = machine.process.as_ref().and_then(|process| process.listener.as_ref());
    listener.is_some_and(|(own, _)| *own == id)
}

impl bootstrap::Machine for Host {
    fn describe(&self) -> Report {
        self.world.with(|state| {
            let machine = &state.machines[self.machine];
            let log = machine.disk.log.as_ref().filter(|_| self.is_member);
            let led_at = machine.process.as_ref().and_then(|process| process.led_at);
            Report {
                id: self.id,
                node: machine.name.clone(),
                address: self.machine.to_string(),
                voters: Some(state.layout.voters),
                has_leader: machine.has_leader(),
                is_member: self.is_member,
                generation: log.map(|log| log.settings.generation),
                log: log.map(|log| Log {
                    term: log.term,
                    index: log.index,
                    is_voter: machine.is_voter(),
                    voter_count: log.settings.voters.len(),
                    leader_ago: led_at.map(|led_at| state.now() - led_at),
                    root_count: log.settings.root_count,
                    accepts_token: true,
                    stores: log.settings.stores.iter().copied().map(url).collect(),
                    comparison: None,
                }),
                ..Report::default()
            }
        })
    }

    fn save_promise(&self, promise: Option<Promise>) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            sleep(self.world.with(|state| state.millis(1, 30))).await;
            self.world.with(|state| {
                if !is_listening(&state.machines[self.machine], self.id) {
                    return Err(io::Error::other("the process has ended"));
                }
                let shown = promise.as_ref().map(|promise| (&promise.attempt.node, promise.stage));
                state.record_at(self.machine, &format!("saves the promise {shown:?}"));
                state.machines[self.machine].disk.promise = promise;
                Ok(())
            })
        })
    }
}

/// The connections of one question.
#[derive(Default)]
struct Calls {
    /// The machines that have greeted, with their listeners.
    accepted: Vec<(usize, Uuid, Arc<Participant>)>,
    strangers: Vec<String>,
    /// How long the others take to fail.
    timeout: Duration,
}

impl Host {
    /// Calls the servers behind the token's address, those that have called, and the members of the log.
    fn connect(&self, state: &mut State) -> Calls {
        let now = state.now();
        let own = &state.machines[self.machine];
        let mut calls = Calls::default();
        for (position, peer) in state.machines.iter().enumerate() {
            if position == self.machine || peer.datacenter != own.datacenter {
                continue;
            }
            let called_at = own.process.as_ref().and_then(|own| own.callers.get(&position));
            let member = peer.disk.member.zip(own.disk.log.as_ref());
            let is_known = peer.is_listed
                || called_at.is_some_and(|called_at| now - *called_at < CALLER_TTL)
                || member.is_some_and(|(id, log)| log.settings.members.contains(&id));
            if !is_known {
                continue;
            }
            let process = peer.process.as_ref().filter(|_| own.reaches(peer));
            match process.map(|process| (&process.listener, &process.pause)) {
                Some((Some((id, participant)), None)) => {
                    calls.accepted.push((position, *id, Arc::clone(participant)));
                }
                Some((Some(_), Some(pause))) if pause.accepts => {
                    calls.strangers.push(position.to_string());
                    calls.timeout = ANSWER_TIMEOUT;
                }
                Some(_) | None => calls.timeout = calls.timeout.max(CONNECT_TIMEOUT),
            }
        }
        for (peer, ..) in &calls.accepted {
            if let Some(process) = &mut state.machines[*peer].process {
                process.callers.insert(self.machine, now);
            }
        }
        calls
    }

    /// Asks for a promise, which the other server gives whatever becomes of this one. The error is its address.
    async fn ask_for_promise(
        &self,
        (peer, id, participant): (usize, Uuid, Arc<Participant>),
        question: Question,
        attempt: Uuid,
    ) -> Result<Report, String> {
        let world = self.world.clone();
        let answering = spawn_local(async move {
            sleep(world.with(|state| state.millis(1, 400))).await;
            let report = participant.answer(question).await;
            world.with(|state| {
                let is_lost = state.has_faults && state.one_in(30);
                let machine = &state.machines[peer];
                let responder = Responder::of(machine, peer, attempt);
                (is_listening(machine, id) && !is_lost).then_some((report, responder))
            })
        });
        let answer = answering.await.expect("no answer panics");
        let (report, responder) = answer.ok_or_else(|| peer.to_string())?;
        self.world.with(|state| state.add_responder(attempt, responder));
        Ok(report)
    }
}

impl Surroundings for Host {
    fn policy(&self) -> Policy {
        self.world.with(|state| {
            let datacenter = &state.datacenters[state.machines[self.machine].datacenter];
            let may_found = !self.is_member && state.now() < datacenter.founds_until;
            Policy { recovery_after: state.layout.recovery_after, may_found }
        })
    }

    fn cluster(&self) -> Option<Fingerprint> {
        self.world.with(|state| {
            Some(state.datacenters[state.machines[self.machine].datacenter].fingerprint)
        })
    }

    fn stores(&self) -> Vec<String> {
        self.world.with(|state| {
            state.machines[self.machine].configured.iter().copied().map(url).collect()
        })
    }

    fn open_store(&self, url: &str) -> Result<Store, String> {
        Ok(stores::open(&self.world, self.machine, url))
    }

    fn ask(&self, question: Question) -> LocalBoxFuture<'_, Survey> {
        Box::pin(async move {
            let Calls { accepted, strangers, timeout } =
                self.world.with(|state| self.connect(state));
            let mut survey = Survey::default();
            if let Question::Promise(attempt) = &question {
                self.world.with(|state| state.note_attempt(self.machine, attempt));
                let asking = accepted.into_iter();
                let asking =
                    asking.map(|peer| self.ask_for_promise(peer, question.clone(), attempt.id));
                survey = Survey::from_iter(join_all(asking).await);
                self.world.with(|state| state.strike(self.machine, "has its promises"));
            } else {
                for (_, _, participant) in accepted {
                    survey.reports.push(participant.answer(question.clone()).await);
                }
            }
            survey.strangers.extend(strangers);
            sleep(timeout.max(Duration::from_millis(2))).await;
            survey
        })
    }

    fn has_all<'a>(
        &'a self,
        latest: &'a Latest,
        index: u64,
    ) -> LocalBoxFuture<'a, Result<bool, String>> {
        let log = self.world.with(|state| state.machines[self.machine].disk.log.clone());
        let has_all = log.is_some_and(|log| match latest {
            Latest::Timeline(head) => {
                let timeline = &log.settings.timeline;
                let own = log.backwards().take_while(|entry| entry.index >= timeline.first_index);
                let mut tail = Vec::from_iter(own.take(TAIL).map(|entry| entry.record()));
                tail.reverse();
                head.is_reached_by(timeline, log.record(), &tail)
            }
            Latest::Snapshot { .. } => index <= log.index,
            Latest::Nothing => true,
        });
        Box::pin(std::future::ready(Ok(has_all)))
    }

    fn new_id(&self) -> Uuid {
        self.world.with(State::new_uuid)
    }
}
