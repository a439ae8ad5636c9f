//! Concurrent clients that run a workload through all agents and record its history.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use locks::{Condvar, Mutex, MutexGuard};
use serde_json::{Value, json};
use simulation::archive::{KEYS, MARKS, archive, key_name, restored};
use simulation::check::{Violation, check};
use simulation::history::{
    Action, Canary, Generation, GlobalAction, GlobalOperation, History, Moment, Operation, Outcome,
    Row, SessionNumber, StateSample,
};

use crate::{Client as Connection, Cluster, Response, Rng, TIMEOUT, wait_until};

/// The request timeout. It exceeds the time that a server holds a request without a leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for saving or restoring a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);

/// The catalog node that owns the sessions.
const NODE: &str = "holder";

/// The mix and rate of requests.
#[derive(Debug, Clone, Copy)]
pub struct Workload {
    /// The number of KV clients that pick agents at random. Each agent also gets one pinned client.
    pub keys: usize,
    /// The number of clients that acquire and release locks.
    pub locks: usize,
    /// Whether a client restores snapshots periodically.
    pub restores: bool,
    /// Whether a client saves snapshots periodically.
    pub saves: bool,
    /// The longest pause between two requests of a client.
    pub max_pause: Duration,
}

impl Workload {
    /// Single keys and locks.
    pub const KEYS: Self = Self {
        keys: 4,
        locks: 2,
        restores: false,
        saves: false,
        max_pause: Duration::from_millis(20),
    };

    /// Single keys, locks, restores and saves.
    pub const ALL: Self = Self { restores: true, saves: true, ..Self::KEYS };
}

/// An unexpected error response.
#[derive(Debug, Clone)]
pub struct ErrorResponse {
    /// When the request was sent.
    pub called: Moment,
    /// When it was answered.
    pub returned: Moment,
    /// The index of the agent that responded.
    pub agent: usize,
    /// The request.
    pub request: String,
    /// The status and the text.
    pub response: String,
}

#[derive(Debug, Default)]
struct State {
    history: History,
    sessions: BTreeMap<String, SessionNumber>,
    generations: Generation,
    values: u64,
    answered: u64,
    written: u64,
    restores: u64,
    saves: u64,
    errors: Vec<ErrorResponse>,
    unknown: u64,
    violation: Option<Violation>,
    avoided: Option<usize>,
    restores_stopped: bool,
    is_stopping: bool,
}

#[derive(Debug)]
struct Shared {
    started: Instant,
    addresses: Vec<SocketAddr>,
    /// The agents that get the workload.
    entries: Range<usize>,
    token: Option<String>,
    state: Mutex<State>,
    stop_signal: Condvar,
    max_pause: Duration,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn now(&self) -> Moment {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    fn value(&self) -> u64 {
        let mut state = self.state();
        state.values += 1;
        state.values
    }

    fn is_stopping(&self) -> bool {
        self.state().is_stopping
    }
}

/// Running clients, one thread each. They stop on [`Self::verify`] or on drop.
#[derive(Debug)]
pub struct Clients {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Clients {
    /// Starts the clients. The first `servers` addresses are also sampled with stale reads.
    pub fn start(
        addresses: &[SocketAddr],
        servers: usize,
        workload: Workload,
        rng: &mut Rng,
    ) -> Self {
        Self::start_at(addresses, 0..addresses.len(), None, servers, workload, rng)
    }

    /// Starts clients that send their workload only to the client agents, with the cluster's token.
    pub fn start_at_client_agents(cluster: &Cluster, workload: Workload, rng: &mut Rng) -> Self {
        let entries = cluster.servers..cluster.agents.len();
        Self::start_at(
            &cluster.addresses(),
            entries,
            cluster.token(),
            cluster.servers,
            workload,
            rng,
        )
    }

    fn start_at(
        addresses: &[SocketAddr],
        entries: Range<usize>,
        token: Option<&str>,
        servers: usize,
        workload: Workload,
        rng: &mut Rng,
    ) -> Self {
        let shared = Arc::new(Shared {
            started: Instant::now(),
            addresses: addresses.to_vec(),
            entries: entries.clone(),
            token: token.map(str::to_owned),
            state: Mutex::default(),
            stop_signal: Condvar::new(),
            max_pause: workload.max_pause,
        });
        let mut clients = Self { shared: Arc::clone(&shared), threads: Vec::new() };
        for _ in 0..workload.keys {
            clients.spawn(rng, Client::use_keys);
        }
        for agent in entries {
            clients.spawn(rng, move |client| {
                client.pinned_agent = Some(agent);
                client.use_keys();
            });
        }
        for _ in 0..workload.locks {
            clients.spawn(rng, Client::use_locks);
        }
        clients.spawn(rng, Client::write_once_keys);
        for agent in 0..servers {
            clients.spawn(rng, move |client| client.sample_periodically(agent));
        }
        if workload.restores {
            clients.spawn(rng, Client::restore);
        }
        if workload.saves {
            clients.spawn(rng, Client::save);
        }
        clients
    }

    fn spawn(&mut self, rng: &mut Rng, work: impl FnOnce(&mut Client) + Send + 'static) {
        let mut client = self.client(rng.next_u64());
        client.number = u64::try_from(self.threads.len()).unwrap_or(0) + 1;
        self.threads.push(std::thread::spawn(move || work(&mut client)));
    }

    fn client(&self, seed: u64) -> Client {
        Client {
            number: 0,
            pinned_agent: None,
            shared: Arc::clone(&self.shared),
            rng: Rng::new(seed),
            connections: BTreeMap::new(),
            connected: 0,
            seen: BTreeMap::new(),
        }
    }

    /// How many writes have been acknowledged so far.
    pub fn written(&self) -> u64 {
        self.shared.state().written
    }

    /// The current time on the history's clock.
    pub fn now(&self) -> Moment {
        self.shared.now()
    }

    /// Waits for `additional` more acknowledged writes and returns the elapsed time.
    pub fn wait_for_writes(&self, additional: u64) -> Duration {
        let goal = self.written() + additional;
        let (_, elapsed) = wait_until(TIMEOUT, "writes are acknowledged", || {
            let state = self.shared.state();
            if state.written >= goal {
                Ok(())
            } else {
                let last: Vec<_> = state.errors.iter().rev().take(5).cloned().collect();
                Err(format!("{} of {goal}; errors: {last:?}", state.written))
            }
        });
        elapsed
    }

    /// Waits until a write sent after `moment` is acknowledged, and returns the time since
    /// `moment`.
    pub fn wait_for_write_after(&self, moment: Moment) -> Duration {
        let (first, _) = wait_until(TIMEOUT, "a write is acknowledged", || {
            let state = self.shared.state();
            let applied = state.history.operations.iter();
            let applied = applied
                .filter(|operation| {
                    matches!(operation.outcome, Outcome::Applied(_)) && operation.called >= moment
                })
                .map(|operation| operation.returned);
            let kept = state.history.canaries.iter();
            let kept = kept.filter(|write| write.called >= moment).map(|write| write.acknowledged);
            let first = applied.chain(kept).min();
            first.ok_or_else(|| format!("errors: {:?}", state.errors.last()))
        });
        Duration::from_nanos(first - moment)
    }

    /// Steers all but the pinned clients away from an agent, as a load balancer would.
    pub fn avoid(&self, agent: Option<usize>) {
        self.shared.state().avoided = agent;
    }

    /// Stops issuing restores.
    pub fn stop_restores(&self) {
        self.shared.state().restores_stopped = true;
    }

    /// The number of restores that may have been applied, and the number of saved snapshots.
    pub fn restores_and_saves(&self) -> (u64, u64) {
        let state = self.shared.state();
        (state.restores, state.saves)
    }

    /// The error responses, except those that report an unknown outcome.
    pub fn errors(&self) -> Vec<ErrorResponse> {
        self.shared.state().errors.clone()
    }

    /// The number of requests with an unknown outcome or no response.
    pub fn unknown(&self) -> u64 {
        self.shared.state().unknown
    }

    /// Stops the clients, waits for the servers to converge, reads the final state and checks the
    /// history. All faults must be healed first.
    ///
    /// # Panics
    /// If the history violates a property.
    #[allow(clippy::print_stdout, reason = "a failed test shows what it printed")]
    pub fn verify(mut self, cluster: &Cluster) {
        self.stop();
        cluster.wait_for_convergence();
        let running = cluster.running();
        let mut client = self.client(1);
        for key in 0..KEYS {
            wait_until(TIMEOUT, "every key can be read at the end", || {
                let agent = running[client.rng.index(running.len())];
                let before = client.shared.state().history.operations.len();
                client.get(agent, key, "?consistent");
                let state = client.shared.state();
                if state.history.operations.len() > before {
                    Ok(())
                } else {
                    Err(format!("{:?}", state.errors.last()))
                }
            });
        }
        for agent in running {
            wait_until(TIMEOUT, "every server can be read at the end", || {
                let kept = client.sample(agent).ok_or("no answer")?;
                client.shared.state().history.kept = kept.into_iter().collect();
                Ok::<(), &str>(())
            });
        }
        let mut state = client.shared.state();
        let mut history = std::mem::take(&mut state.history);
        history.restores_renew_indexes = true;
        history.restores_spare_living = true;
        println!(
            "{} answers ({} acknowledged writes, {} write-once keys), {} unknown, {} errors, {} samples, {} restores, {} snapshots",
            state.answered,
            state.written,
            history.canaries.len(),
            state.unknown,
            state.errors.len(),
            history.samples.len(),
            state.restores,
            state.saves
        );
        if let Some(violation) = state.violation.take() {
            panic!("{violation}");
        }
        if let Err(violation) = check(&history, restored) {
            panic!("{violation}");
        }
    }

    fn stop(&mut self) {
        self.shared.state().is_stopping = true;
        self.shared.stop_signal.notify_all();
        for thread in self.threads.drain(..) {
            if let Err(panic) = thread.join() {
                std::panic::resume_unwind(panic);
            }
        }
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.shared.state().is_stopping = true;
        self.shared.stop_signal.notify_all();
        for thread in self.threads.drain(..) {
            // A second panic would hide the one that is unwinding.
            let _ = thread.join();
        }
    }
}

/// The result of a request.
enum RequestResult {
    Answered(Response),
    /// The request had no effect.
    Refused(String),
    /// The request may or may not have taken effect.
    Unknown,
}

struct Client {
    number: u64,
    /// The agent that this client is pinned to.
    pinned_agent: Option<usize>,
    shared: Arc<Shared>,
    rng: Rng,
    connections: BTreeMap<usize, Connection>,
    /// The number of connections opened. It changes whenever the server restarts.
    connected: u64,
    /// The last row read for each key, used in check-and-set operations.
    seen: BTreeMap<u32, Option<Row>>,
}

impl Client {
    /// Sleeps for a random time, or until the clients are stopped.
    fn pause(&mut self, max_pause: Duration) {
        let longest = u64::try_from(max_pause.as_micros()).unwrap_or(u64::MAX);
        let time = Duration::from_micros(self.rng.between(0, longest));
        let state = self.shared.state();
        let _ = self.shared.stop_signal.wait_timeout_while(state, time, |state| !state.is_stopping);
    }

    fn pick_agent(&mut self) -> usize {
        let (first, count) = (self.shared.entries.start, self.shared.entries.len());
        let picked = self.rng.index(count);
        let avoided = self.shared.state().avoided;
        match self.pinned_agent {
            Some(pinned_agent) => pinned_agent,
            None if avoided == Some(first + picked) => first + (picked + 1) % count,
            None => first + picked,
        }
    }

    fn request(
        &mut self,
        agent: usize,
        method: &str,
        path: &str,
        body: &[u8],
        timeout: Duration,
    ) -> RequestResult {
        let called = self.shared.now();
        let mut connection = match self.connections.remove(&agent) {
            Some(connection) => connection,
            None => match Connection::connect(self.shared.addresses[agent]) {
                Ok(connection) => {
                    self.connected += 1;
                    connection.with_token(self.shared.token.as_deref())
                }
                Err(error) => return RequestResult::Refused(error.to_string()),
            },
        };
        let Ok(response) = connection.request(method, path, body, timeout) else {
            self.shared.state().unknown += 1;
            return RequestResult::Unknown;
        };
        self.connections.insert(agent, connection);
        let mut state = self.shared.state();
        if matches!(response.status, 200 | 404) {
            state.answered += 1;
            return RequestResult::Answered(response);
        }
        let text = response.text();
        let is_unknown =
            ["outcome of this write is unknown", "snapshot restored while", "or not at all"]
                .iter()
                .any(|fragment| text.contains(fragment));
        if is_unknown {
            state.unknown += 1;
            return RequestResult::Unknown;
        }
        if text.contains("invalid session") {
            return RequestResult::Refused(text);
        }
        let returned = self.shared.now();
        state.errors.push(ErrorResponse {
            called,
            returned,
            agent,
            request: format!("{method} {path}"),
            response: format!("{} {text}", response.status),
        });
        // Only these errors guarantee that the request reached no Raft log.
        if text.contains("No cluster leader") || text.contains("No known Consul servers") {
            RequestResult::Refused(text)
        } else {
            RequestResult::Unknown
        }
    }

    /// Runs random operations on single keys.
    fn use_keys(&mut self) {
        while !self.shared.is_stopping() {
            self.pause(self.shared.max_pause);
            let key = u32::try_from(self.rng.index(KEYS as usize - 2)).unwrap_or(0);
            let seen = self.seen.get(&key).copied().flatten();
            let action = match self.rng.between(0, 10) {
                0..=3 => Action::Get,
                4..=5 => Action::Put(self.shared.value()),
                6..=7 => Action::Cas {
                    expected: seen.map_or(0, |row| row.modify),
                    seen: seen.map(|row| row.value),
                    value: self.shared.value(),
                },
                8 => Action::Delete,
                _ => Action::DeleteCas { expected: seen.map_or(7, |row| row.modify) },
            };
            let agent = self.pick_agent();
            self.perform(agent, key, action, &BTreeMap::new());
        }
    }

    /// Creates sessions that acquire and release locks.
    fn use_locks(&mut self) {
        while !self.shared.is_stopping() {
            self.pause(self.shared.max_pause);
            let agent = self.pick_agent();
            let Some((session, id, deletes)) = self.begin_session(agent) else {
                continue;
            };
            let names = BTreeMap::from([(session, id.clone())]);
            for _ in 0..self.rng.between(20, 80) {
                if self.shared.is_stopping() {
                    return;
                }
                self.pause(self.shared.max_pause);
                let key = KEYS - 1 - u32::try_from(self.rng.index(3)).unwrap_or(0);
                let action = match self.rng.between(0, 8) {
                    0..=3 => Action::Lock { session, value: self.shared.value() },
                    4..=6 => Action::Unlock { session, value: self.shared.value() },
                    _ => Action::Get,
                };
                let agent = self.pick_agent();
                if self.perform(agent, key, action, &names) == Some(Outcome::NoSession) {
                    break;
                }
            }
            let agent = self.pick_agent();
            self.end_session(agent, session, &id, deletes);
        }
    }

    fn begin_session(&mut self, agent: usize) -> Option<(SessionNumber, String, bool)> {
        // The history checker supports a limited number of sessions per key.
        const SESSIONS_MAX: usize = 120;
        if self.shared.state().sessions.len() >= SESSIONS_MAX {
            self.pause(Duration::from_millis(200));
            return None;
        }
        let node = json!({"Node": NODE, "Address": "10.1.0.1"}).to_string();
        self.request(agent, "PUT", "/v1/catalog/register", node.as_bytes(), REQUEST_TIMEOUT);
        let deletes = self.rng.percent(30);
        let behavior = if deletes { "delete" } else { "release" };
        let session = json!({"Node": NODE, "Behavior": behavior, "LockDelay": "0s", "Checks": []})
            .to_string();
        let called = self.shared.now();
        let path = "/v1/session/create";
        let RequestResult::Answered(response) =
            self.request(agent, "PUT", path, session.as_bytes(), REQUEST_TIMEOUT)
        else {
            return None;
        };
        let returned = self.shared.now();
        let id = response.json()["ID"].as_str()?.to_owned();
        let mut state = self.shared.state();
        let number = SessionNumber::try_from(state.sessions.len()).unwrap_or(Row::UNKNOWN_SESSION);
        state.sessions.insert(id.clone(), number);
        state.history.global_operations.push(GlobalOperation {
            action: GlobalAction::Begin(number),
            called,
            returned,
            is_known: true,
        });
        Some((number, id, deletes))
    }

    fn end_session(&mut self, agent: usize, session: SessionNumber, id: &str, deletes: bool) {
        let called = self.shared.now();
        let path = format!("/v1/session/destroy/{id}");
        let result = self.request(agent, "PUT", &path, b"", REQUEST_TIMEOUT);
        if matches!(result, RequestResult::Refused(_)) {
            return;
        }
        let operation = GlobalOperation {
            action: GlobalAction::End { session, deletes },
            called,
            returned: self.shared.now(),
            is_known: matches!(result, RequestResult::Answered(_)),
        };
        self.shared.state().history.global_operations.push(operation);
    }

    /// Performs one operation on a key and records its outcome.
    fn perform(
        &mut self,
        agent: usize,
        key: u32,
        action: Action,
        sessions: &BTreeMap<SessionNumber, String>,
    ) -> Option<Outcome> {
        let name = format!("/v1/kv/{}", key_name(key));
        let session = |number: &SessionNumber| sessions.get(number).cloned().unwrap_or_default();
        let (method, path, value) = match &action {
            Action::Get => {
                let query = if self.rng.percent(40) { "?consistent" } else { "" };
                return self.get(agent, key, query);
            }
            Action::Put(value) => ("PUT", name, *value),
            Action::Cas { expected, value, .. } => {
                ("PUT", format!("{name}?cas={expected}"), *value)
            }
            Action::Delete => ("DELETE", name, 0),
            Action::DeleteCas { expected } => ("DELETE", format!("{name}?cas={expected}"), 0),
            Action::Lock { session: s, value } => {
                ("PUT", format!("{name}?acquire={}", session(s)), *value)
            }
            Action::Unlock { session: s, value } => {
                ("PUT", format!("{name}?release={}", session(s)), *value)
            }
        };
        let body = match method {
            "PUT" => value.to_string(),
            _ => String::new(),
        };
        let called = self.shared.now();
        let outcome = match self.request(agent, method, &path, body.as_bytes(), REQUEST_TIMEOUT) {
            RequestResult::Answered(response) => Outcome::Applied(response.text().trim() == "true"),
            RequestResult::Refused(text) if text.contains("invalid session") => Outcome::NoSession,
            RequestResult::Refused(_) => return None,
            RequestResult::Unknown => Outcome::Unknown,
        };
        let returned = self.shared.now();
        let mut state = self.shared.state();
        state.written += u64::from(matches!(outcome, Outcome::Applied(_)));
        state.history.operations.push(Operation {
            client: self.number,
            key,
            action,
            called,
            returned,
            outcome: outcome.clone(),
        });
        Some(outcome)
    }

    fn get(&mut self, agent: usize, key: u32, query: &str) -> Option<Outcome> {
        let called = self.shared.now();
        let path = format!("/v1/kv/{}{query}", key_name(key));
        let RequestResult::Answered(response) =
            self.request(agent, "GET", &path, b"", REQUEST_TIMEOUT)
        else {
            return None;
        };
        let returned = self.shared.now();
        let mut state = self.shared.state();
        let row = response.json().get(0).map(|row| row_of(&state, row));
        self.seen.insert(key, row);
        let outcome = Outcome::Found(row);
        state.history.operations.push(Operation {
            client: self.number,
            key,
            action: Action::Get,
            called,
            returned,
            outcome: outcome.clone(),
        });
        Some(outcome)
    }

    /// Writes keys that are never modified again, to detect lost writes.
    fn write_once_keys(&mut self) {
        for number in 0.. {
            self.pause(self.shared.max_pause * 2);
            if self.shared.is_stopping() {
                return;
            }
            let agent = self.pick_agent();
            let called = self.shared.now();
            let path = format!("/v1/kv/keep/{number}");
            if let RequestResult::Answered(_) =
                self.request(agent, "PUT", &path, b"x", REQUEST_TIMEOUT)
            {
                let acknowledged = self.shared.now();
                let mut state = self.shared.state();
                state.written += 1;
                state.history.canaries.push(Canary { number, called, acknowledged });
            }
        }
    }

    /// Samples the local state of one server periodically.
    fn sample_periodically(&mut self, agent: usize) {
        while !self.shared.is_stopping() {
            self.pause(self.shared.max_pause * 8);
            self.sample(agent);
        }
    }

    /// Records a server's local state with a stale read, and returns the write-once keys.
    ///
    /// The response's index is that of the latest change. It orders the states of one log as the
    /// applied index would.
    fn sample(&mut self, agent: usize) -> Option<Vec<u64>> {
        let response = self.request(agent, "GET", "/v1/kv/?recurse&stale", b"", REQUEST_TIMEOUT);
        let RequestResult::Answered(response) = response else {
            return None;
        };
        let mut sample = StateSample {
            server: agent,
            incarnation: self.connected,
            at: self.shared.now(),
            index: response.index(),
            generation: 0,
            rows: Vec::new(),
        };
        let mut marks: Vec<Generation> = Vec::new();
        let mut kept = Vec::new();
        let found = response.json();
        let mut state = self.shared.state();
        for row in found.as_array().into_iter().flatten() {
            let name = row["Key"].as_str().unwrap_or_default();
            if let Some(key) = name.strip_prefix("key/").and_then(|key| key.parse().ok()) {
                sample.rows.push((key, row_of(&state, row)));
            } else if let Some(number) = name.strip_prefix("keep/") {
                kept.extend(number.parse::<u64>());
            } else if name.starts_with("gen/") {
                let text = text_of(row);
                marks.push(text.trim_start_matches('0').parse().unwrap_or(0));
            }
        }
        sample.generation = marks.first().copied().unwrap_or(0);
        let is_complete = marks.is_empty() || marks.len() == MARKS;
        if !is_complete || marks.iter().any(|mark| *mark != sample.generation) {
            state.violation.get_or_insert(Violation {
                property: "a restore is all or nothing",
                what: format!(
                    "server {agent} has the generation markers {marks:?} at {}",
                    sample.index
                ),
            });
        }
        state.history.samples.push(sample);
        Some(kept)
    }

    /// Restores snapshots periodically.
    fn restore(&mut self) {
        loop {
            self.pause(self.shared.max_pause * 150);
            let generation = {
                let mut state = self.shared.state();
                if state.restores_stopped || state.is_stopping {
                    return;
                }
                state.generations += 1;
                state.generations
            };
            let agent = self.pick_agent();
            let called = self.shared.now();
            let result =
                self.request(agent, "PUT", "/v1/snapshot", &archive(generation), SNAPSHOT_TIMEOUT);
            if matches!(result, RequestResult::Refused(_)) {
                continue;
            }
            let operation = GlobalOperation {
                action: GlobalAction::Restore(generation),
                called,
                returned: self.shared.now(),
                is_known: matches!(result, RequestResult::Answered(_)),
            };
            let mut state = self.shared.state();
            state.restores += 1;
            state.history.global_operations.push(operation);
        }
    }

    /// Saves snapshots periodically.
    fn save(&mut self) {
        while !self.shared.is_stopping() {
            self.pause(self.shared.max_pause * 100);
            let agent = self.pick_agent();
            let path = if self.rng.percent(50) { "/v1/snapshot?stale" } else { "/v1/snapshot" };
            if let RequestResult::Answered(response) =
                self.request(agent, "GET", path, b"", SNAPSHOT_TIMEOUT)
            {
                let mut state = self.shared.state();
                state.saves += 1;
                // Check only the gzip magic bytes: other tests cover the contents.
                if !response.body.starts_with(&[0x1f, 0x8b]) {
                    state.violation.get_or_insert(Violation {
                        property: "a snapshot can be read",
                        what: format!("{} bytes from server {agent}", response.body.len()),
                    });
                }
            }
        }
    }
}

fn text_of(row: &Value) -> String {
    let encoded = row["Value"].as_str().unwrap_or_default();
    let bytes = base64_simd::STANDARD.decode_to_vec(encoded);
    String::from_utf8(bytes.unwrap_or_default()).unwrap_or_default()
}

fn row_of(state: &State, row: &Value) -> Row {
    let session = row["Session"].as_str().filter(|id| !id.is_empty());
    let session = session.map(|id| state.sessions.get(id).copied().unwrap_or(Row::UNKNOWN_SESSION));
    Row {
        value: text_of(row).parse().unwrap_or(u64::MAX),
        modify: row["ModifyIndex"].as_u64().unwrap_or(0),
        session,
        lock_index: row["LockIndex"].as_u64().unwrap_or(0),
    }
}
