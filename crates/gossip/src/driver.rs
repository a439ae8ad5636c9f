//! The task of a member. It owns the state of the pool, waits for input, and carries out the pool's outputs.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use crate::config::{Config, LABEL_LENGTH_MAX, StartError, Timing};
use crate::event::Event;
use crate::exchange::{Clocks, KeyResponse};
use crate::handle::{DriverRequest, JoinReport, KeyReport, SharedState};
use crate::item;
use crate::keyring::{KeyChange, KeyChangeResult};
use crate::member_file::{self, MemberFile, RejoinAfterLeave, WriteResult};
use crate::metrics::Metrics;
use crate::network::{Incoming, Network, NetworkFuture};
use crate::pool::{Output, Pool, Purpose, RequestAction, ResponseOutcome, SyncError};

/// Maximum number of outgoing requests in progress; further ones are queued.
const EXCHANGES_MAX: usize = 32;

/// Maximum number of queued outgoing requests. Further ones fail at once, as if the other member had not
/// responded.
const EXCHANGES_QUEUED_MAX: usize = 65_536;

/// Maximum number of packets that are handled before timers.
const INCOMING_BATCH_MAX: usize = 1024;

/// Creates the task of a member.
pub(crate) fn start(
    config: Config,
    network: Arc<dyn Network>,
    shared: Arc<SharedState>,
    requests: mpsc::Receiver<DriverRequest>,
) -> Result<NetworkFuture<'static, ()>, StartError> {
    if !item::is_valid_name(&config.name) {
        return Err(StartError::Name(config.name));
    }
    if config.label.len() > LABEL_LENGTH_MAX {
        return Err(StartError::Label(config.label.len()));
    }
    item::check_tags(&config.tags)?;

    let now = Instant::now();
    let mut address = config.advertise;
    if address.port() == 0 {
        address.set_port(network.local().port());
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
    let name = config.name.clone();
    let (timing, save_failed, metrics) =
        (config.timing, config.save_failed, Metrics::of(config.kind));
    let rejoin_until = now + config.reconnect_timeout;
    let mut pool = Pool::new(config, address, now);
    let clocks = Clocks {
        member: remembered.clocks.members,
        event: remembered.clocks.events,
        query: remembered.clocks.queries,
    };
    pool.restore(clocks, remembered.coordinate);
    network.set_request_filter(pool.request_filter());
    remembered.members.remove(&name);
    let mut driver = Driver {
        pool,
        network: Arc::clone(&network),
        shared,
        requests,
        timing,
        metrics,
        save_failed,
        name,
        member_file: file,
        rejoin: remembered.members.into_iter().collect(),
        rejoin_at: Some(now),
        rejoin_until,
        rejoin_attempts: 0,
        in_flight: FuturesUnordered::new(),
        queued: VecDeque::new(),
        writes: FuturesUnordered::new(),
        key_changes: VecDeque::new(),
        key_change: None,
        was_incoming: false,
        joins: BTreeMap::new(),
        key_reports: BTreeMap::new(),
        leave_replies: Vec::new(),
        last_caller_id: 0,
    };
    // The published state must exist before the first handle reads it.
    driver.apply_outputs();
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
    name: String,
    member_file: Option<MemberFile>,
    /// Members from the member file and their addresses. After a restart they are tried one after another until
    /// one responds. From then on, those that haven't been met are tried at intervals, since they may be on the
    /// other side of a partition.
    rejoin: VecDeque<(String, SocketAddr)>,
    /// Time of the next attempt; `None` while one is in progress.
    rejoin_at: Option<Instant>,
    /// When the attempts end.
    rejoin_until: Instant,
    /// Number of attempts in this round.
    rejoin_attempts: usize,
    in_flight: FuturesUnordered<NetworkFuture<'static, CompletedRequest>>,
    queued: VecDeque<(SocketAddr, Bytes, Purpose)>,
    writes: FuturesUnordered<NetworkFuture<'static, Option<WriteResult>>>,
    /// Keyring changes that wait for the current one.
    key_changes: VecDeque<(KeyChange, KeyChangeOrigin)>,
    key_change: Option<NetworkFuture<'static, (Option<KeyChangeResult>, KeyChangeOrigin)>>,
    /// Whether the last wakeup was a received packet.
    was_incoming: bool,
    joins: BTreeMap<u64, PendingJoin>,
    key_reports: BTreeMap<u64, PendingKeyOperation>,
    leave_replies: Vec<oneshot::Sender<()>>,
    last_caller_id: u64,
}

/// An outgoing request's address, purpose and result.
type CompletedRequest = (SocketAddr, Purpose, io::Result<Bytes>);

/// A join in progress. Without a reply channel it is a rejoin after a restart.
struct PendingJoin {
    joined: JoinReport,
    missing: usize,
    reply: Option<oneshot::Sender<JoinReport>>,
}

/// A key operation in progress on all members.
struct PendingKeyOperation {
    report: KeyReport,
    missing: usize,
    until: Instant,
    reply: oneshot::Sender<KeyReport>,
}

/// The origin of a keyring change, which gets its result.
enum KeyChangeOrigin {
    /// A local caller, by its id.
    Caller(u64),
    /// Another member's request.
    Member(oneshot::Sender<Bytes>),
}

/// The reason why the task woke up.
enum Wakeup {
    Incoming(Incoming),
    Response(CompletedRequest),
    Written(Option<WriteResult>),
    Changed(Option<KeyChangeResult>, KeyChangeOrigin),
    Request(DriverRequest),
    SettingsChanged,
    Timer,
    /// All handles were dropped.
    HandlesDropped,
}

impl Driver {
    async fn run(mut self) {
        self.try_rejoin(Instant::now());
        self.apply_outputs();
        loop {
            let cause = self.next_wakeup().await;
            let now = Instant::now();
            self.was_incoming = matches!(cause, Wakeup::Incoming(_));
            self.pool.on_wake(now);
            // Packets that arrived in the meantime are handled before an overdue timer raises a suspicion.
            for _ in 0..INCOMING_BATCH_MAX {
                let Some(arrival) = self.network.try_receive() else {
                    break;
                };
                self.handle_incoming(now, arrival);
            }
            match cause {
                Wakeup::Request(DriverRequest::Shutdown { reply }) => {
                    self.shut_down().await;
                    let _ = reply.send(());
                    return;
                }
                Wakeup::HandlesDropped => return self.shut_down().await,
                cause => self.apply(now, cause),
            }
            self.pool.tick(now);
            self.try_rejoin(now);
            self.send_due_key_reports(now);
            self.start_next_key_change();
            self.apply_outputs();
            self.write_member_file(now);
        }
    }

    async fn next_wakeup(&mut self) -> Wakeup {
        // Packets have priority. So that a flood of them blocks nothing else, every other wakeup goes to the
        // other sources.
        if std::mem::take(&mut self.was_incoming)
            && let Some(cause) = self.next_other_wakeup().now_or_never()
        {
            return cause;
        }
        let timer = [
            self.pool.next_deadline(),
            self.member_file.as_ref().and_then(MemberFile::next_write_at),
            self.key_reports.values().map(|keys| keys.until).min(),
            self.rejoin_at.filter(|_| !self.rejoin.is_empty()),
        ];
        let timer = timer.into_iter().flatten().min();
        let timer = async {
            match timer {
                Some(at) => sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            arrival = self.network.receive() => Wakeup::Incoming(arrival),
            cause = Self::other_wakeup(
                &mut self.in_flight,
                &mut self.requests,
                &self.shared,
                &mut self.writes,
                &mut self.key_change,
            ) => cause,
            () = timer => Wakeup::Timer,
        }
    }

    async fn next_other_wakeup(&mut self) -> Wakeup {
        Self::other_wakeup(
            &mut self.in_flight,
            &mut self.requests,
            &self.shared,
            &mut self.writes,
            &mut self.key_change,
        )
        .await
    }

    /// Waits for any wakeup except packets and timers.
    async fn other_wakeup(
        exchanges: &mut FuturesUnordered<NetworkFuture<'static, CompletedRequest>>,
        requests: &mut mpsc::Receiver<DriverRequest>,
        shared: &SharedState,
        writes: &mut FuturesUnordered<NetworkFuture<'static, Option<WriteResult>>>,
        change: &mut Option<NetworkFuture<'static, (Option<KeyChangeResult>, KeyChangeOrigin)>>,
    ) -> Wakeup {
        let changed = async {
            match change {
                Some(change) => change.await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            Some(answered) = exchanges.next() => Wakeup::Response(answered),
            request = requests.recv() => request.map_or(Wakeup::HandlesDropped, Wakeup::Request),
            () = shared.settings_changed.notified() => Wakeup::SettingsChanged,
            Some(written) = writes.next() => Wakeup::Written(written),
            (changed, changer) = changed => Wakeup::Changed(changed, changer),
        }
    }

    fn apply(&mut self, now: Instant, cause: Wakeup) {
        match cause {
            Wakeup::Incoming(arrival) => self.handle_incoming(now, arrival),
            Wakeup::Response(answered) => self.handle_response(now, answered),
            Wakeup::Request(request) => self.handle_request(now, request),
            Wakeup::SettingsChanged => {
                self.pool.set_join_filter(self.shared.roster().join_filter);
                let wanted = self.shared.roster().tags_wanted.take();
                if let Some(tags) = wanted {
                    self.pool.set_tags(tags);
                }
            }
            Wakeup::Written(Some(written)) => {
                if let Some(file) = &mut self.member_file
                    && let Some(error) = file.write_finished(written, now)
                {
                    tracing::warn!(%error, "failed to write the member file; retrying later");
                }
            }
            Wakeup::Changed(changed, changer) => {
                self.key_change = None;
                self.key_change_finished(changed, changer);
            }
            // No thread could be started, so the file is given up.
            Wakeup::Written(None) => self.member_file = None,
            Wakeup::Timer | Wakeup::HandlesDropped => {}
        }
    }

    fn handle_incoming(&mut self, now: Instant, arrival: Incoming) {
        match arrival {
            Incoming::Datagram { from, bytes } => self.pool.handle_datagram(now, from, &bytes),
            Incoming::Request { from, bytes, reply } => {
                match self.pool.handle_request(now, from, &bytes) {
                    RequestAction::Respond(bytes) => {
                        let _ = reply.send(bytes);
                    }
                    RequestAction::Ignore => {}
                    RequestAction::ChangeKeys(change) => {
                        self.key_changes.push_back((change, KeyChangeOrigin::Member(reply)));
                    }
                }
            }
        }
    }

    fn handle_response(&mut self, now: Instant, (to, purpose, result): CompletedRequest) {
        match self.pool.handle_response(now, to, purpose, result) {
            ResponseOutcome::Done => {}
            ResponseOutcome::Joined { caller, result } => {
                self.join_response(now, caller, to, result)
            }
            ResponseOutcome::Keys { caller, name, response: reply } => {
                self.key_response(caller, name, reply)
            }
        }
    }

    fn handle_request(&mut self, now: Instant, request: DriverRequest) {
        match request {
            DriverRequest::Join { addresses, replay_events, reply } => {
                self.join(now, &addresses, replay_events, reply)
            }
            DriverRequest::Leave { reply } => {
                self.rejoin.clear();
                if let Some(file) = &mut self.member_file {
                    file.leave();
                }
                self.pool.leave(now);
                if self.pool.has_left() {
                    let _ = reply.send(());
                } else {
                    self.leave_replies.push(reply);
                }
            }
            DriverRequest::ForceLeave { name, reply } => {
                self.pool.force_leave(now, &name);
                let _ = reply.send(());
            }
            DriverRequest::UserEvent { name, payload, coalesce, reply } => {
                let _ = reply.send(self.pool.user_event(name, payload, coalesce));
            }
            DriverRequest::Keys { operation, limit, reply } => {
                let caller = self.new_caller_id();
                let own = self.pool.handle_key_operation(&operation);
                let missing = self.pool.request_key_operation(&operation, caller);
                let mut keys = PendingKeyOperation {
                    report: KeyReport { members: missing + 1, ..KeyReport::default() },
                    missing: missing + 1,
                    until: now + limit,
                    reply,
                };
                match own {
                    Ok(own) => keys.count(self.name.clone(), Some(own)),
                    Err(change) => {
                        self.key_changes.push_back((change, KeyChangeOrigin::Caller(caller)))
                    }
                }
                self.key_reports.insert(caller, keys);
            }
            DriverRequest::Ping { id, reply } => self.pool.ping(id, reply),
            // Handled in `run`, where the loop can end.
            DriverRequest::Shutdown { .. } => {}
        }
    }

    const fn new_caller_id(&mut self) -> u64 {
        self.last_caller_id += 1;
        self.last_caller_id
    }

    fn join(
        &mut self,
        now: Instant,
        addresses: &[SocketAddr],
        replay_events: bool,
        reply: oneshot::Sender<JoinReport>,
    ) {
        if addresses.is_empty() {
            let _ = reply.send(JoinReport::default());
            return;
        }
        if self.pool.is_leaving() {
            let reason = || String::from("this member is leaving its pool");
            let failures = addresses.iter().map(|address| (*address, reason()));
            let _ = reply.send(JoinReport { reached: 0, failures: failures.collect() });
            return;
        }
        let caller = self.new_caller_id();
        let join = PendingJoin {
            joined: JoinReport::default(),
            missing: addresses.len(),
            reply: Some(reply),
        };
        self.joins.insert(caller, join);
        for address in addresses {
            self.pool.join(now, *address, caller, replay_events);
        }
    }

    fn join_response(
        &mut self,
        now: Instant,
        caller: u64,
        to: SocketAddr,
        result: Result<(), SyncError>,
    ) {
        let Some(join) = self.joins.get_mut(&caller) else {
            return;
        };
        join.missing -= 1;
        match result {
            Ok(()) => join.joined.reached += 1,
            Err(reason) => join.joined.failures.push((to, reason.to_string())),
        }
        if join.missing > 0 {
            return;
        }
        if let Some(join) = self.joins.remove(&caller) {
            match join.reply {
                Some(reply) => {
                    let _ = reply.send(join.joined);
                }
                None => self.rejoin_finished(now, join.joined.reached > 0),
            }
        }
    }

    /// Tries to rejoin the next member from the member file, if it is time.
    fn try_rejoin(&mut self, now: Instant) {
        if self.rejoin_at.is_none_or(|at| now < at) {
            return;
        }
        // The pool itself reconnects to members that it knows.
        let pool = &self.pool;
        self.rejoin.retain(|(name, _)| !pool.knows(name));
        if now >= self.rejoin_until {
            self.rejoin.clear();
        }
        let Some((name, address)) = self.rejoin.pop_front() else {
            self.rejoin_at = None;
            return;
        };
        self.rejoin.push_back((name, address));
        self.rejoin_attempts += 1;
        self.rejoin_at = None;
        let caller = self.new_caller_id();
        let join = PendingJoin { joined: JoinReport::default(), missing: 1, reply: None };
        self.joins.insert(caller, join);
        self.pool.join(now, address, caller, true);
    }

    /// Handles the result of an attempt to rejoin.
    fn rejoin_finished(&mut self, now: Instant, is_joined: bool) {
        // While this member is alone, the next one is tried at once until all were tried.
        let is_urgent =
            !is_joined && self.pool.is_alone() && self.rejoin_attempts < self.rejoin.len();
        if is_urgent {
            self.rejoin_at = Some(now);
        } else {
            if self.pool.is_alone() {
                self.rejoin_attempts = 0;
            }
            self.rejoin_at = Some(now + self.timing.reconnect_interval);
        }
    }

    /// Starts the next keyring change if none is in progress.
    fn start_next_key_change(&mut self) {
        if self.key_change.is_none()
            && let Some((change, changer)) = self.key_changes.pop_front()
        {
            let changed = self.network.change_keys(change);
            self.key_change = Some(Box::pin(async move { (changed.await, changer) }));
        }
    }

    fn key_change_finished(&mut self, changed: Option<KeyChangeResult>, changer: KeyChangeOrigin) {
        let error = match changed {
            Some(KeyChangeResult(Ok(()))) => String::new(),
            Some(KeyChangeResult(Err(error))) => error.to_string(),
            None => String::from("cannot start a thread to change the keyring"),
        };
        let reply = KeyResponse { error, ..KeyResponse::default() };
        match changer {
            KeyChangeOrigin::Caller(caller) => {
                self.key_response(caller, self.name.clone(), Some(reply))
            }
            KeyChangeOrigin::Member(asker) => {
                let _ = asker.send(self.pool.key_response(reply));
            }
        }
    }

    fn key_response(&mut self, caller: u64, name: String, reply: Option<KeyResponse>) {
        if let Some(keys) = self.key_reports.get_mut(&caller) {
            keys.count(name, reply);
        }
    }

    /// Sends the reports of key operations that are complete or timed out.
    fn send_due_key_reports(&mut self, now: Instant) {
        let due: Vec<_> = self
            .key_reports
            .iter()
            .filter(|(_, keys)| keys.missing == 0 || keys.until <= now)
            .map(|(caller, _)| *caller)
            .collect();
        for caller in due {
            if let Some(keys) = self.key_reports.remove(&caller) {
                let _ = keys.reply.send(keys.report);
            }
        }
    }

    /// Carries out the pool's outputs and publishes its state.
    fn apply_outputs(&mut self) {
        let outputs = self.pool.outputs();
        let shared = Arc::clone(&self.shared);
        for output in outputs {
            match output {
                Output::Send { to, bytes } => self.network.send(to, bytes),
                Output::Exchange { to, request, purpose } => self.exchange(to, request, purpose),
                Output::Emit(event) => {
                    self.save_event(&event);
                    shared.subscribers.publish(&event);
                }
                Output::PublishMember(id, shown) => {
                    shared.roster().members.insert(id, shown);
                }
                Output::RemoveMember(id) => {
                    let mut roster = shared.roster();
                    roster.members.remove(id);
                    roster.coordinates.remove(&id);
                }
                Output::PublishCoordinate(id, coordinate) => {
                    if let Some(file) = &mut self.member_file
                        && id == self.pool.local_id()
                    {
                        file.set_coordinate(&coordinate);
                    }
                    shared.roster().coordinates.insert(id, coordinate);
                }
                Output::NameConflict(conflict) => shared.roster().name_conflicts.record(conflict),
                Output::Left => {
                    for leaver in self.leave_replies.drain(..) {
                        let _ = leaver.send(());
                    }
                }
            }
        }
        while self.in_flight.len() < EXCHANGES_MAX {
            let Some((to, request, purpose)) = self.queued.pop_front() else {
                break;
            };
            self.start_exchange(to, request, purpose);
        }
        let mut stats = self.pool.stats();
        stats.query_queue = self.key_reports.len();
        shared.roster().stats = stats;
    }

    fn exchange(&mut self, to: SocketAddr, request: Bytes, purpose: Purpose) {
        // A queued probe would measure the queue, not the member.
        let is_urgent = matches!(purpose, Purpose::Ping { .. });
        if is_urgent && self.in_flight.len() < 2 * EXCHANGES_MAX
            || self.in_flight.len() < EXCHANGES_MAX
        {
            self.start_exchange(to, request, purpose);
        } else if self.queued.len() < EXCHANGES_QUEUED_MAX {
            self.queued.push_back((to, request, purpose));
        } else {
            let failed = async move {
                (to, purpose, Err(io::Error::other("too many requests in progress")))
            };
            self.in_flight.push(Box::pin(failed));
        }
    }

    fn start_exchange(&self, to: SocketAddr, request: Bytes, purpose: Purpose) {
        let exchange = self.network.exchange(to, request, self.timing.stream_timeout);
        let is_comparison = matches!(purpose, Purpose::Sync | Purpose::Join { .. });
        let metrics = self.metrics;
        self.in_flight.push(Box::pin(async move {
            let began = Instant::now();
            let reply = exchange.await;
            if is_comparison {
                metrics.record_sync(began.elapsed());
            }
            (to, purpose, reply)
        }));
    }

    /// Updates the member file after an event.
    fn save_event(&mut self, event: &Event) {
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
        let clocks = self.pool.clocks();
        file.set_clocks(member_file::Clocks {
            members: clocks.member,
            events: clocks.event,
            queries: clocks.query,
        });
    }

    fn write_member_file(&mut self, now: Instant) {
        if let Some(file) = &mut self.member_file
            && let Some(write) = file.take_write(now)
        {
            self.writes.push(self.network.write_member_file(write));
        }
    }

    async fn shut_down(mut self) {
        self.apply_outputs();
        let now = Instant::now();
        if let Some(file) = &mut self.member_file {
            if let Some(Some(written)) = self.writes.next().await {
                let _ = file.write_finished(written, now);
            }
            file.write_soon();
            if let Some(write) = file.take_write(now) {
                let _ = self.network.write_member_file(write).await;
            }
        }
        self.network.close().await;
        self.shared.subscribers.close();
    }
}

impl PendingKeyOperation {
    fn count(&mut self, name: String, reply: Option<KeyResponse>) {
        self.missing -= 1;
        let Some(reply) = reply else {
            return;
        };
        self.report.responded += 1;
        if !reply.error.is_empty() {
            self.report.errors.insert(name, reply.error);
        }
        if let Some(primary) = reply.keys.first() {
            *self.report.primary_keys.entry(primary.clone()).or_default() += 1;
        }
        for key in reply.keys {
            *self.report.keys.entry(key).or_default() += 1;
        }
    }
}
