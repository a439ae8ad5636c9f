//! The task of a member. It owns the state of the pool, waits for input, and carries out the pool's outputs.

mod joins;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use self::joins::Joins;
use crate::config::{Config, Gate, LABEL_LENGTH_MAX, StartError, Timing};
use crate::event::Event;
use crate::handle::{DriverRequest, KeyOperation, KeyReport, SharedState};
use crate::id::Id;
use crate::keyring::{KeyChange, KeyChangeResult, Keyring};
use crate::keys::{self, KeyResponse, PendingKeyOperation};
use crate::member::Status;
use crate::member_file::{self, MemberFile, RejoinAfterLeave, WriteResult};
use crate::metrics::Metrics;
use crate::network::{Incoming, Network, NetworkFuture};
use crate::output::{Output, Requester};
use crate::published::{PublishedMember, is_valid_name};
use crate::serf::{Pool, Purpose, Vetted};

/// Maximum number of outgoing requests in progress; further ones are queued.
const EXCHANGES_MAX: usize = 32;

/// Maximum number of queued outgoing requests. Further ones fail at once, as if the other member had not
/// responded.
const EXCHANGES_QUEUED_MAX: usize = 65_536;

/// Maximum number of packets that are handled before timers.
const INCOMING_BATCH_MAX: usize = 1024;

/// The interval at which members that have not responded to a key operation are asked directly, and how many of them.
const REPEAT_INTERVAL: Duration = Duration::from_millis(500);
const REPEATED_MAX: usize = 256;

/// Creates the task of a member.
pub(crate) fn start(
    mut config: Config,
    network: Arc<dyn Network>,
    shared: Arc<SharedState>,
    requests: mpsc::Receiver<DriverRequest>,
) -> Result<NetworkFuture<'static, ()>, StartError> {
    if !is_valid_name(&config.name) {
        return Err(StartError::Name(config.name));
    }
    if config.label.len() > LABEL_LENGTH_MAX {
        return Err(StartError::Label(config.label.len()));
    }
    shared.roster().tags.replace(config.tags.clone(), &config.label)?;

    let now = Instant::now();
    if config.advertise.port() == 0 {
        config.advertise.set_port(network.local().port());
    }
    let mut remembered = member_file::SavedState::default();
    let mut file = None;
    if let Some(storage) = &config.member_file {
        let after_leave =
            if config.rejoin_after_leave { RejoinAfterLeave::Yes } else { RejoinAfterLeave::No };
        let opened = MemberFile::open(Arc::clone(storage), after_leave, now);
        let (opened, known) = opened.map_err(StartError::MemberFile)?;
        remembered = known;
        file = Some(opened);
    }
    let mut pool = Pool::new(config.clone(), now);
    pool.restore(remembered.clocks, remembered.coordinate);
    remembered.members.remove(&config.name);
    let mut driver = Driver {
        pool,
        network: Arc::clone(&network),
        shared,
        requests,
        timing: config.timing,
        metrics: Metrics::of(config.kind),
        save_failed: config.save_failed,
        joins: Joins::new(remembered.members.into_iter().collect(), now, &config),
        id: Id::of(&config.name),
        name: config.name,
        label: config.label,
        keyring: config.keyring,
        gate: config.gate,
        member_file: file,
        exchanges: 0,
        running: FuturesUnordered::new(),
        queued: VecDeque::new(),
        key_changes: VecDeque::new(),
        is_changing_keys: false,
        writes: FuturesUnordered::new(),
        was_incoming: false,
        key_reports: BTreeMap::new(),
        leave_replies: Vec::new(),
        last_caller_id: 0,
    };
    // The published state must exist before the first handle reads it.
    driver.apply_outputs(now);
    Ok(network.run(Box::pin(driver.run())))
}

struct Driver {
    pool: Pool,
    network: Arc<dyn Network>,
    shared: Arc<SharedState>,
    requests: mpsc::Receiver<DriverRequest>,
    timing: Timing,
    metrics: &'static Metrics,
    /// Whether failed members stay in the member file.
    save_failed: bool,
    id: Id,
    name: String,
    label: String,
    keyring: Option<Keyring>,
    gate: Option<Gate>,
    member_file: Option<MemberFile>,
    joins: Joins,
    /// Outgoing requests, changes of the keyring and calls of the gate, and the number of the first.
    running: FuturesUnordered<NetworkFuture<'static, Wakeup>>,
    exchanges: usize,
    queued: VecDeque<(SocketAddr, Bytes, Purpose)>,
    writes: FuturesUnordered<NetworkFuture<'static, Option<WriteResult>>>,
    /// Keyring changes that wait for the current one.
    key_changes: VecDeque<(KeyChange, Requester)>,
    is_changing_keys: bool,
    /// Whether the last wakeup was a received packet.
    was_incoming: bool,
    key_reports: BTreeMap<u64, PendingKeyOperation>,
    leave_replies: Vec<oneshot::Sender<()>>,
    last_caller_id: u64,
}

/// The reason why the task woke up.
enum Wakeup {
    Incoming(Incoming),
    Response(SocketAddr, Purpose, io::Result<Bytes>),
    Verdict(Vetted, Result<(), String>),
    Written(Option<WriteResult>),
    Changed(Option<KeyChangeResult>, Requester),
    Request(DriverRequest),
    SettingsChanged,
    Timer,
    /// All handles were dropped.
    HandlesDropped,
}

impl Driver {
    async fn run(mut self) {
        let mut cause = Wakeup::Timer;
        loop {
            let now = Instant::now();
            self.was_incoming = matches!(cause, Wakeup::Incoming(_));
            self.pool.on_wake(now);
            match cause {
                Wakeup::Request(DriverRequest::Shutdown { reply }) => {
                    self.shut_down().await;
                    let _ = reply.send(());
                    return;
                }
                Wakeup::HandlesDropped => return self.shut_down().await,
                cause => self.apply(now, cause),
            }
            // Packets that arrived in the meantime are handled before an overdue timer raises a suspicion.
            for arrival in
                std::iter::from_fn(|| self.network.try_receive()).take(INCOMING_BATCH_MAX)
            {
                self.pool.handle_incoming(now, arrival);
            }
            self.pool.tick(now);
            self.repeat_key_operations(now);
            self.apply_outputs(now);
            while let Some(join) = self.joins.next_rejoin(now, &self.shared) {
                self.pool.join(now, join);
                self.apply_outputs(now);
            }
            self.send_due_key_reports(now);
            self.start_next_key_change();
            self.write_member_file(now);
            cause = self.next_wakeup().await;
        }
    }

    async fn next_wakeup(&mut self) -> Wakeup {
        let timer = [
            self.pool.next_deadline(),
            self.member_file.as_ref().and_then(MemberFile::next_write_at),
            self.key_reports.values().map(|keys| keys.until.min(keys.repeat_at)).min(),
            self.joins.next_deadline(),
        ];
        let timer = async {
            match timer.into_iter().flatten().min() {
                Some(at) => sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        let mut other = std::pin::pin!(async {
            tokio::select! {
                biased;
                Some(done) = self.running.next() => done,
                request = self.requests.recv() => request.map_or(Wakeup::HandlesDropped, Wakeup::Request),
                () = self.shared.settings_changed.notified() => Wakeup::SettingsChanged,
                Some(written) = self.writes.next() => Wakeup::Written(written),
            }
        });
        // Packets have priority. So that a flood of them blocks nothing else, every other wakeup goes to the other sources.
        if self.was_incoming
            && let Some(cause) = other.as_mut().now_or_never()
        {
            return cause;
        }
        tokio::select! {
            biased;
            arrival = self.network.receive() => Wakeup::Incoming(arrival),
            cause = other => cause,
            () = timer => Wakeup::Timer,
        }
    }

    fn apply(&mut self, now: Instant, cause: Wakeup) {
        match cause {
            Wakeup::Incoming(arrival) => self.pool.handle_incoming(now, arrival),
            Wakeup::Response(to, purpose, result) => {
                self.exchanges -= 1;
                self.pool.handle_response(now, to, purpose, result);
            }
            Wakeup::Verdict(vetted, verdict) => {
                // The gate may have set tags.
                self.apply_settings();
                self.pool.continue_vetted(now, vetted, verdict);
            }

            Wakeup::Request(request) => self.handle_request(now, request),
            Wakeup::SettingsChanged => self.apply_settings(),
            Wakeup::Written(Some(written)) => {
                if let Some(file) = &mut self.member_file
                    && let Some(error) = file.write_finished(written, now)
                {
                    tracing::warn!(%error, "failed to write the member file; retrying later");
                }
            }
            Wakeup::Changed(changed, requester) => {
                self.is_changing_keys = false;
                let response = KeyResponse::of_change(changed);
                match requester {
                    Requester::Caller(caller) => {
                        self.count_key_response(caller, self.name.clone(), response)
                    }
                    Requester::Query(query) => self.pool.respond_with_keys(query, &response),
                }
            }
            // No thread could be started, so the file is given up.
            Wakeup::Written(None) => self.member_file = None,
            Wakeup::Timer | Wakeup::HandlesDropped => {}
        }
    }

    fn apply_settings(&mut self) {
        let mut roster = self.shared.roster();
        self.pool.set_join_filter(roster.join_filter);
        let (bans, withdraws) = (Arc::clone(&roster.bans), roster.is_withdrawn);
        let tags = roster.tags.publish(&self.label);
        drop(roster);
        self.pool.set_bans(Instant::now(), &bans, withdraws);
        self.pool.set_tags(tags);
    }

    fn handle_request(&mut self, now: Instant, request: DriverRequest) {
        match request {
            DriverRequest::Join { addresses, replay_events, reply } => {
                // A join shows the tags that were set before it.
                self.apply_settings();
                for join in
                    self.joins.begin(&addresses, replay_events, self.pool.is_leaving(), reply)
                {
                    self.pool.join(now, join);
                }
            }
            DriverRequest::TryJoin { address, reply } => {
                for join in self.joins.begin(&[address], false, self.pool.is_leaving(), reply) {
                    self.pool.try_join(join);
                }
            }
            DriverRequest::Leave { reply } => {
                self.joins.end_rejoins();
                if let Some(file) = &mut self.member_file {
                    file.leave();
                }
                self.pool.leave(now);
                self.leave_replies.push(reply);
            }
            DriverRequest::ForceLeave { name, prune, reply } => {
                self.pool.force_leave(now, &name, prune);
                self.apply_outputs(now);
                let _ = reply.send(());
            }
            DriverRequest::UserEvent { name, payload, coalesce, reply } => {
                let _ = reply.send(self.pool.user_event(name, payload, coalesce));
            }
            DriverRequest::Keys { operation, limit, reply } => {
                // It respects the bans that were set before it.
                self.apply_settings();
                self.apply_outputs(now);
                self.begin_key_operation(now, &operation, limit, reply)
            }
            DriverRequest::Ping { id, reply } => self.pool.ping(now, id, reply),
            // Handled in `run`, where the loop can end.
            DriverRequest::Shutdown { .. } => {}
        }
    }

    fn begin_key_operation(
        &mut self,
        now: Instant,
        operation: &KeyOperation,
        limit: Duration,
        reply: oneshot::Sender<KeyReport>,
    ) {
        self.last_caller_id += 1;
        let caller = self.last_caller_id;
        let missing = BTreeSet::from_iter(self.shared.roster().members.up().chain([self.id]));
        self.pool.request_key_operation(operation, caller);
        let report = KeyReport { members: missing.len(), ..KeyReport::default() };
        self.key_reports.insert(
            caller,
            PendingKeyOperation { report, missing, until: now + limit, repeat_at: now, reply },
        );
        match keys::run(self.keyring.as_ref(), operation) {
            Ok(own) => self.count_key_response(caller, self.name.clone(), own),
            Err(change) => self.key_changes.push_back((change, Requester::Caller(caller))),
        }
    }

    fn repeat_key_operations(&mut self, now: Instant) {
        for (caller, keys) in self.key_reports.iter_mut().filter(|(_, keys)| keys.repeat_at <= now)
        {
            keys.repeat_at = now + REPEAT_INTERVAL;
            // With bans, nothing else brings the query to the members.
            let share = if self.pool.has_bans() { keys.report.members / 4 } else { 0 };
            keys.missing
                .iter()
                .take(REPEATED_MAX.max(share))
                .for_each(|id| self.pool.repeat_key_operation(*caller, *id));
        }
    }

    /// Starts the next keyring change if none is in progress.
    fn start_next_key_change(&mut self) {
        if !self.is_changing_keys
            && let Some((change, requester)) = self.key_changes.pop_front()
        {
            self.is_changing_keys = true;
            self.running.push(Box::pin(
                self.network.change_keys(change).map(|changed| Wakeup::Changed(changed, requester)),
            ));
        }
    }

    fn count_key_response(&mut self, caller: u64, name: String, reply: KeyResponse) {
        if let Some(keys) = self.key_reports.get_mut(&caller) {
            keys.count(name, reply);
        }
    }

    /// Sends the reports of key operations that are complete or timed out.
    fn send_due_key_reports(&mut self, now: Instant) {
        for (caller, keys) in
            self.key_reports.extract_if(.., |_, keys| keys.missing.is_empty() || keys.until <= now)
        {
            self.pool.end_key_operation(caller);
            let _ = keys.reply.send(keys.report);
        }
        self.shared.roster().stats.query_queue = self.key_reports.len();
    }

    /// Carries out the pool's outputs and publishes its state.
    fn apply_outputs(&mut self, now: Instant) {
        for output in self.pool.outputs() {
            match output {
                Output::Send { .. } if self.pool.is_withdrawn() => {}
                Output::Send { to, bytes } => self.network.send(to, bytes),
                Output::Exchange { to, request, purpose } => self.exchange(to, request, purpose),
                Output::Respond(reply, bytes) => drop(reply.send(bytes)),
                Output::Member(id, member) => self.publish(id, member),
                Output::Event(event) => self.emit(&Event::User(event)),
                Output::Coordinate(id, coordinate) => {
                    if let Some(file) = self.member_file.as_mut().filter(|_| id == self.id) {
                        file.set_coordinate(&coordinate);
                    }
                    self.shared.roster().coordinates.insert(id, coordinate);
                }
                Output::NameConflict(conflict) => {
                    self.shared.roster().name_conflicts.record(conflict)
                }
                Output::Namesake(address) => {
                    self.shared.roster().namesake = Some(address);
                    self.shared.namesake_heard.notify_one();
                }
                Output::RefutedDeparture => self.shared.refuted_departure.notify_one(),
                Output::Joined(join, result) => self.joins.finish(now, join, result, &self.shared),
                Output::Vet(encounter, vetted) => {
                    let verdict = self.gate.as_ref().map(|gate| gate(encounter));
                    self.running.extend(
                        verdict
                            .map(|it| it.map(|verdict| Wakeup::Verdict(vetted, verdict)).boxed()),
                    );
                }
                Output::ChangeKeys(change, requester) => {
                    self.key_changes.push_back((change, requester))
                }
                Output::KeyResponse { caller, name, response } => {
                    self.count_key_response(caller, name, response)
                }
            }
        }
        while self.exchanges < EXCHANGES_MAX
            && let Some((to, request, purpose)) = self.queued.pop_front()
        {
            self.start_exchange(to, request, purpose);
        }
        let mut roster = self.shared.roster();
        let (members, failed, left) = (
            roster.members.len(),
            roster.members.count(Status::Failed),
            roster.members.count(Status::Left),
        );
        roster.stats = crate::Stats {
            members,
            failed,
            left,
            query_queue: self.key_reports.len(),
            ..self.pool.stats()
        };
        drop(roster);
        if !self.pool.is_leaving() {
            self.leave_replies.drain(..).for_each(|reply| reply.send(()).unwrap_or_default());
        }
    }

    /// Publishes the state of a member, and the event that its change is.
    fn publish(&mut self, id: Id, member: Option<PublishedMember>) {
        let mut roster = self.shared.roster();
        let before = roster.members.published(id).cloned();
        let event = match member {
            Some(mut member) => {
                member.since = before
                    .as_ref()
                    .filter(|it| it.status == member.status)
                    .map_or(member.since, |it| it.since);
                let is_own_status =
                    id == self.id && before.as_ref().is_none_or(|it| it.status != member.status);
                let event = member.event_after(before.as_ref());
                if event.is_some() || before.is_some_and(|it| it.record != member.record) {
                    roster.members.insert(id, member);
                }
                event.filter(|_| !is_own_status)
            }
            None => {
                roster.members.remove(id);
                roster.coordinates.remove(&id);
                before.map(|it| Event::Reaped(it.member()))
            }
        };
        drop(roster);
        event.iter().for_each(|event| self.emit(event));
    }

    fn exchange(&mut self, to: SocketAddr, request: Bytes, purpose: Purpose) {
        // A queued probe would measure the queue, not the member.
        if self.exchanges < EXCHANGES_MAX * if purpose == Purpose::Ping { 2 } else { 1 } {
            self.start_exchange(to, request, purpose);
        } else if self.queued.len() < EXCHANGES_QUEUED_MAX {
            self.queued.push_back((to, request, purpose));
        } else {
            self.exchanges += 1;
            let failed = Wakeup::Response(
                to,
                purpose,
                Err(io::Error::other("too many requests in progress")),
            );
            self.running.push(Box::pin(std::future::ready(failed)));
        }
    }

    fn start_exchange(&mut self, to: SocketAddr, request: Bytes, purpose: Purpose) {
        self.exchanges += 1;
        if self.pool.is_withdrawn() {
            let error = io::Error::other("this member is revoked, and has withdrawn from the pool");
            let failed = Wakeup::Response(to, purpose, Err(error));
            return self.running.push(Box::pin(std::future::ready(failed)));
        }
        let (exchange, metrics) =
            (self.network.exchange(to, request, self.timing.stream_timeout), self.metrics);
        self.running.push(Box::pin(async move {
            let began = Instant::now();
            let reply = exchange.await;
            if purpose != Purpose::Ping {
                metrics.record_sync(began.elapsed());
            }
            Wakeup::Response(to, purpose, reply)
        }));
    }

    /// Passes an event to the subscribers, and updates the member file.
    fn emit(&mut self, event: &Event) {
        self.shared.subscribers.publish(event);
        let Some(file) = &mut self.member_file else {
            return;
        };
        match event {
            Event::Joined(member) | Event::Updated(member) if member.name != self.name => {
                file.alive(&member.name, member.address);
            }
            Event::Failed(member) if self.save_failed => file.alive(&member.name, member.address),
            Event::Left(member) | Event::Failed(member) | Event::Reaped(member) => {
                file.not_alive(&member.name);
            }
            _ => {}
        }
    }

    fn write_member_file(&mut self, now: Instant) {
        let Some(file) = &mut self.member_file else { return };
        file.set_clocks(self.pool.clocks());
        if let Some(write) = file.take_write(now) {
            self.writes.push(self.network.write_member_file(write));
        }
    }

    async fn shut_down(mut self) {
        let now = Instant::now();
        self.apply_outputs(now);
        if let Some(file) = &mut self.member_file {
            if let Some(Some(written)) = self.writes.next().await {
                let _ = file.write_finished(written, now);
            }
            file.set_clocks(self.pool.clocks());
            file.write_soon();
            if let Some(write) = file.take_write(now) {
                let _ = self.network.write_member_file(write).await;
            }
        }
        self.network.close().await;
        self.shared.subscribers.close();
    }
}
