//! A server's process. Each part repeats the steps of the file of the crate `formation` that its comment names.

use std::future::{pending, poll_fn};
use std::mem::discriminant;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use backup::Branch;
use backup::history::{Latest, Timelines, heads};
use bootstrap::{
    Attempt, Coordinator, Inspection, Lease, Participant, Promise, Reason, Renewal, Round, Stage,
};
use tokio::task::{spawn_local, yield_now};
use tokio::time::{Instant, sleep, timeout};

use super::log::Entry;
use super::safety::Rivals;
use super::stores::{self, url};
use super::surroundings::Host;
use super::world::{Disk, Machine, Process, Seed, State, World};

/// The times of the crate `formation`.
const HASTE: Duration = Duration::from_secs(10);
const GRACE: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(2);
const KEEP_MAX: Duration = Duration::from_mins(10);

/// Starts the process of a machine. It stands still during a pause, while its timers go on.
pub(super) fn start(world: &World, state: &mut State, machine: usize) {
    let id = state.new_id();
    state.machines[machine].process = Some(Process { id, ..Process::default() });
    let world = world.clone();
    let mut steps = Box::pin(Server { world: world.clone(), machine }.run());
    spawn_local(poll_fn(move |context| {
        let interruption = world.with(|state| match &mut state.machines[machine].process {
            Some(process) if process.id == id => {
                process.pause.as_mut()?.waker = Some(context.waker().clone());
                Some(Poll::Pending)
            }
            Some(_) | None => Some(Poll::Ready(())),
        });
        interruption.unwrap_or_else(|| steps.as_mut().poll(context))
    }));
}

struct Server {
    world: World,
    machine: usize,
}

/// The pauses between rounds. They are longer than in the product, and grow while the reason to wait stays.
struct Pace {
    reason: Option<Reason>,
    changed_at: Instant,
}

impl Pace {
    fn new() -> Self {
        Self { reason: None, changed_at: Instant::now() }
    }

    async fn wait(&mut self, server: &Server, reason: Option<Reason>) {
        let pause = server.world.with(|state| {
            if self.reason.as_ref().map(discriminant) != reason.as_ref().map(discriminant) {
                self.changed_at = Instant::now();
                if let Some(reason) = &reason {
                    state.record_at(server.machine, &format!("waits: {reason}"));
                }
            }
            if let Some(process) = &mut state.machines[server.machine].process {
                process.reason.clone_from(&reason);
            }
            let is_long =
                matches!(reason, Some(Reason::NotQuiet(_) | Reason::HeartbeatMoves { .. }));
            match self.changed_at.elapsed().as_secs() {
                ..5 if !is_long => state.seconds(1, 4),
                ..90 => state.seconds(6, 16),
                90.. => state.seconds(20, 45),
            }
        });
        self.reason = reason;
        sleep(pause).await;
    }
}

impl Server {
    async fn run(self) {
        self.resume().await;
        if self.on_machine(|machine| machine.disk.member.is_none()) {
            Box::pin(self.wait()).await;
            self.on_machine(|machine| machine.process.as_mut()?.listener.take());
            sleep(self.world.with(|state| state.millis(50, 500))).await;
        }
        Box::pin(self.serve()).await;
        self.on_machine(|machine| machine.process = None);
    }

    fn on_machine<T>(&self, access: impl FnOnce(&mut Machine) -> T) -> T {
        self.world.with(|state| access(&mut state.machines[self.machine]))
    }

    /// Lets a fault strike between two steps of an attempt.
    async fn after_step(&self, step: &str) {
        self.world.with(|state| state.strike(self.machine, step));
        yield_now().await;
    }

    /// Judges an attempt that has its claim, and lets faults follow. `base` is the log that it would continue.
    async fn after_claim(&self, attempt: &Attempt, base: Option<&Arc<Entry>>) {
        self.world.with(|state| {
            state.judge_attempt(attempt, base);
            state.revive_during_attempt(self.machine);
        });
        self.after_step("has its claim").await;
    }

    fn open_port(&self, is_member: bool) -> (Coordinator<Host>, Arc<Participant>) {
        let id = self.world.with(State::new_uuid);
        let host = Host { world: self.world.clone(), machine: self.machine, id, is_member };
        let participant = self.on_machine(|machine| {
            let promise = machine.disk.promise.clone();
            let participant = Arc::new(Participant::new(Arc::new(host.clone()), promise));
            if let Some(process) = &mut machine.process {
                process.listener = Some((id, Arc::clone(&participant)));
                (process.runs_raft, process.reason) = (is_member, None);
            }
            participant
        });
        (Coordinator::new(host, Arc::clone(&participant)), participant)
    }

    fn lease_of(&self, promise: &Promise) -> Option<Lease> {
        let claim = promise.claim.as_ref()?;
        let store = Arc::new(stores::open(&self.world, self.machine, &claim.store));
        Some(Lease::of(store, &promise.attempt, claim, !promise.stage.suspends_raft()))
    }

    /// Calls [`Coordinator::confirm`], and checks it against what the arbiter had.
    async fn confirm(
        &self,
        coordinator: &Coordinator<Host>,
        attempt: &Attempt,
        stage: Stage,
    ) -> bool {
        let rivals = self.world.with(|state| state.rivals(attempt));
        if coordinator.confirm(attempt, stage).await.is_err() {
            return false;
        }
        self.world.with(|state| state.check_going_on(attempt, rivals, false));
        self.after_step("has confirmed").await;
        true
    }

    /// `resume.rs`: completes, undoes or gives up the attempt that the last process has begun.
    async fn resume(&self) {
        let Some(promise) = self.on_machine(|machine| machine.disk.promise.clone()) else { return };
        if matches!(promise.stage, Stage::Given | Stage::Established) {
            return;
        }
        let lease = self.lease_of(&promise);
        if promise.stage == Stage::Begun || self.on_machine(|own| own.disk.member.is_none()) {
            if let Some(lease) = lease {
                let _ = lease.release().await;
            }
            return self.on_machine(|machine| machine.disk.promise = None);
        }

        let (attempt, has_served) = (&promise.attempt, promise.stage == Stage::Started);
        let mut is_superseded = false;
        while let Some(lease) = &lease {
            let rivals = self.world.with(|state| state.rivals(attempt));
            let Ok(renewal) = lease.renew().await else {
                sleep(RETRY).await;
                continue;
            };
            is_superseded = renewal == Renewal::Superseded;
            if !is_superseded {
                self.world.with(|state| state.check_going_on(attempt, rivals, has_served));
            }
            break;
        }
        self.world.with(|state| {
            state.record_at(self.machine, &format!("resumes, superseded: {is_superseded}"));
            if is_superseded && has_served {
                state.check_undoing(attempt);
            }
            let disk = &mut state.machines[self.machine].disk;
            match (has_served, is_superseded) {
                (false, true) => disk.promise = None,
                (false, false) => {
                    let base = disk.log.clone();
                    disk.seed =
                        Some(Seed { attempt: Some(attempt.id), base, is_from_store: false });
                    disk.promise = Some(Promise { stage: Stage::Started, ..promise.clone() });
                }
                (true, true) => *disk = Disk::default(),
                (true, false) => {}
            }
        });
    }

    /// `waiting.rs`: runs rounds until this empty server has its identity.
    async fn wait(&self) {
        let (mut coordinator, _) = self.open_port(false);
        let (mut pace, mut latest) = (Pace::new(), None);
        loop {
            let reason = match coordinator.round().await {
                Round::Join | Round::GiveUp | Round::Wait(Reason::Stranger(_))
                    if self.join().await =>
                {
                    return;
                }
                Round::Join | Round::GiveUp => None,
                Round::Wait(reason) => Some(reason),
                Round::Inspect(store) => {
                    let built = self.build_latest(&store).await;
                    latest = built.clone().ok();
                    coordinator.inspected(built.map(|entry| Inspection {
                        root_count: entry.settings.root_count,
                        accepts_token: true,
                        stores: entry.settings.stores.iter().copied().map(url).collect(),
                    }));
                    continue;
                }
                Round::Act(attempt) => {
                    let base = attempt.source.as_ref().and_then(|_| latest.take());
                    if self.carry_out(&mut coordinator, &attempt, base).await {
                        return;
                    }
                    sleep(HASTE).await;
                    None
                }
            };
            pace.wait(self, reason).await;
        }
    }

    /// Asks a server with a leader for an identity. Returns whether it has got one.
    async fn join(&self) -> bool {
        sleep(self.world.with(|state| state.millis(20, 800))).await;
        self.world.with(|state| {
            let own = &state.machines[self.machine];
            let is_caller = |peer| own.running().is_some_and(|own| own.callers.contains_key(&peer));
            let admits = |(position, peer): (usize, &Machine)| {
                peer.has_leader() && own.reaches(peer) && (peer.is_listed || is_caller(position))
            };
            if !state.machines.iter().enumerate().any(admits) {
                return false;
            }
            state.record_at(self.machine, "joins");
            let member = Some(state.new_id());
            state.machines[self.machine].disk = Disk { member, ..Disk::default() };
            true
        })
    }

    /// Returns the entry at the latest point of a store.
    async fn build_latest(&self, url: &str) -> Result<Arc<Entry>, String> {
        let store = stores::open(&self.world, self.machine, url);
        let timelines = Timelines::read_recent(&store).await.map_err(|error| error.to_string())?;
        sleep(self.world.with(|state| state.millis(200, 3000))).await;
        let Ok(Latest::Timeline(head)) = heads(&[&timelines]) else {
            return Err("it has no latest point".to_owned());
        };
        self.world.with(|state| {
            let entry = Arc::clone(state.entries.get(head.last.time_ms));
            state.record_at(self.machine, &format!("has built {} from {url}", entry.describe()));
            let datacenter = state.cluster(entry.settings.generation).datacenter;
            if datacenter != state.machines[self.machine].datacenter {
                return Err("it is of another datacenter".to_owned());
            }
            Ok(entry)
        })
    }

    /// Makes the cluster of an empty server's attempt. Returns `false` if it has given the attempt up.
    async fn carry_out(
        &self,
        coordinator: &mut Coordinator<Host>,
        attempt: &Attempt,
        base: Option<Arc<Entry>>,
    ) -> bool {
        self.after_claim(attempt, base.as_ref()).await;
        if let Some(lease) = coordinator.lease().filter(|_| base.is_some()) {
            let staging = self.world.with(|state| {
                if state.one_in(6) { state.seconds(10, 80) } else { state.millis(200, 3000) }
            });
            let renewals = async {
                lease.keep().await;
                pending::<()>().await;
            };
            let _ = timeout(staging, renewals).await;
        }
        if !self.confirm(coordinator, attempt, Stage::Started).await {
            coordinator.abandon(attempt).await;
            return false;
        }

        sleep(self.world.with(|state| state.millis(10, 300))).await;
        let member = Some(self.world.with(State::new_id));
        let seed = Seed { attempt: Some(attempt.id), is_from_store: base.is_some(), base };
        self.on_machine(|machine| (machine.disk.member, machine.disk.seed) = (member, Some(seed)));
        self.after_step("has its data").await;
        true
    }

    /// `recovery/rounds.rs`: runs as a member until the process has to restart.
    async fn serve(&self) {
        let is_first = self.world.with(|state| {
            let seed = state.machines[self.machine].disk.seed.take()?;
            let generation = state.begin_generation(self.machine, &seed);
            state.record_at(self.machine, &format!("begins generation {generation}"));
            state.check_beginning(seed.attempt?, generation);
            Some(())
        });
        let (coordinator, participant) = self.open_port(true);
        if is_first.is_some() {
            sleep(self.world.with(|state| state.millis(0, 3000))).await;
            self.after_step("has started").await;
        }
        let superseded = async {
            let promise = participant.promise().filter(|promise| !promise.stage.suspends_raft());
            match promise {
                Some(promise) if self.settle(&participant, &promise).await => {}
                Some(_) | None => pending().await,
            }
        };
        tokio::select! {
            biased;
            () = Box::pin(superseded) => {}
            () = Box::pin(self.run_rounds(coordinator)) => {}
        }
    }

    async fn run_rounds(&self, mut coordinator: Coordinator<Host>) {
        let (mut pace, mut led_at) = (Pace::new(), Instant::now());
        loop {
            let (has_leader, is_promised) =
                self.on_machine(|machine| (machine.has_leader(), machine.is_suspended()));
            if has_leader && !is_promised {
                led_at = Instant::now();
                coordinator.forget();
            }
            if led_at.elapsed() < GRACE && !is_promised {
                pace.wait(self, None).await;
                continue;
            }
            let reason = match coordinator.round().await {
                Round::Wait(reason) => Some(reason),
                Round::Join | Round::Inspect(_) => None,
                Round::GiveUp => return self.world.with(|state| state.fence(self.machine)),
                Round::Act(attempt) => {
                    let log = self.on_machine(|machine| machine.disk.log.clone());
                    self.after_claim(&attempt, log.as_ref()).await;
                    if self.confirm(&coordinator, &attempt, Stage::Restarting).await {
                        return;
                    }
                    coordinator.abandon(&attempt).await;
                    None
                }
            };
            pace.wait(self, reason).await;
        }
    }

    /// `recovery/settling.rs`: keeps the claim until the first heartbeat. Returns whether the cluster must be undone.
    async fn settle(&self, participant: &Participant, promise: &Promise) -> bool {
        let attempt = &promise.attempt;
        let keeping = async {
            let Some(lease) = self.lease_of(promise) else { return false };
            let renewal = tokio::select! {
                biased;
                renewal = lease.keep() => renewal,
                () = self.first_heartbeat(&lease) => self.finish(&lease, attempt).await,
            };
            let own = participant.promise().filter(|now| now.attempt.id == attempt.id);
            renewal == Renewal::Superseded && own.is_some_and(|now| now.stage == Stage::Started)
        };
        let ending = async {
            tokio::select! {
                biased;
                is_superseded = keeping => is_superseded,
                never = self.note_voters(participant, promise) => never,
            }
        };
        let is_superseded = timeout(KEEP_MAX, Box::pin(ending)).await.unwrap_or(false);
        if !is_superseded {
            let _ = participant.advance(attempt, None).await;
        }
        is_superseded
    }

    /// Calls [`Lease::finish`], and checks it against the claims that the arbiter had.
    async fn finish(&self, lease: &Lease, attempt: &Attempt) -> Renewal {
        let rivals = self.world.with(|state| state.rivals(attempt)).map(Rivals::of_claims);
        let renewal = lease.finish().await;
        if renewal != Renewal::Superseded {
            self.world.with(|state| state.check_going_on(attempt, rivals, true));
        }
        renewal
    }

    async fn first_heartbeat(&self, lease: &Lease) {
        loop {
            let log = self.on_machine(|machine| machine.disk.log.clone());
            let own = log.map(|log| Branch::Generation(log.settings.generation.id));
            if let Ok(beats) = lease.store().list_heartbeats().await
                && beats.iter().any(|beat| Some(beat.series.generation) == own)
            {
                return;
            }
            sleep(self.world.with(|state| state.seconds(2, 6))).await;
        }
    }

    async fn note_voters(&self, participant: &Participant, promise: &Promise) -> ! {
        let has_voters = |machine: &mut Machine| {
            machine.has_leader()
                && machine.disk.log.as_ref().is_some_and(|log| log.settings.voters.len() > 1)
        };
        while !self.on_machine(has_voters) {
            sleep(Duration::from_secs(1)).await;
        }
        let established = Promise { stage: Stage::Established, ..promise.clone() };
        let _ = participant.advance(&promise.attempt, Some(established)).await;
        pending().await
    }
}
