//! Simulated servers and local agents behind the HTTP API, in the test's own task and time, with configurable faults.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::{Body, Client, Config, Pieces, Request, Response, Transport};
use fakes::kv::{Call, KvStore};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use locks::{Mutex, MutexGuard};
use model::KvParts;
use model::backup::Wanted;
use model::history::{Cursor, Origin};
use serde_json::{Value, json};
use state::archive::Record;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout_at};

use super::journal::{Exported, Journal};
use snapshots::fixtures::archive_at;

/// A check at a local agent.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Check {
    pub(crate) name: String,
    pub(crate) service: String,
    pub(crate) ttl: String,
    pub(crate) status: String,
    pub(crate) output: String,
    pub(crate) deregister_after: Value,
}

#[derive(Debug, Default)]
struct Node {
    services: BTreeMap<String, String>,
    checks: BTreeMap<String, Check>,
    /// Whether it is unreachable.
    is_away: bool,
    /// The number of registrations that are still to be rejected.
    refused: u32,
}

/// The response to a snapshot request.
#[derive(Debug, Clone)]
pub(crate) enum Sent {
    Whole(Vec<u8>),
    /// In a hundred pieces.
    Crumbs(Vec<u8>),
    /// An archive of the current keys.
    Keys,
    /// The transfer hangs halfway.
    Stuck(Vec<u8>),
    /// The connection is reset halfway.
    Broken(Vec<u8>),
}

#[derive(Debug)]
struct State {
    store: KvStore,
    nodes: BTreeMap<String, Node>,
    are_servers_away: bool,
    sent: Sent,
    /// The time between the chunks of a snapshot.
    pace: Duration,
    asked: Vec<String>,
    /// The keys that the token may not write.
    denied_keys: &'static [&'static str],
    /// While history is enabled, snapshots have its keys.
    history: Option<Journal>,
    /// The generation of the servers; without one they are HashiCorp's.
    generation: Option<u32>,
    has_authority: bool,
    /// The last report of any instance.
    report: Value,
    restore_index: u64,
    holders: Vec<String>,
    damaged: Option<&'static str>,
    wanted: Wanted,
    /// The keys of the servers' own backup; `None` while they fail to name them.
    recipients: Option<Vec<String>>,
}

/// The hash of the first root, if the cluster has an authority.
pub(super) const FIRST_ROOT: &str = "4813494d";

/// The simulated cluster.
#[derive(Debug, Clone)]
pub(crate) struct Cluster {
    state: Arc<Mutex<State>>,
    news: Arc<Notify>,
}

/// The connection to a local agent.
#[derive(Debug)]
struct Line {
    cluster: Cluster,
    node: String,
}

impl Cluster {
    pub(crate) fn new(snapshot: Vec<u8>) -> Self {
        let state = State {
            store: KvStore::with_timers(),
            nodes: BTreeMap::new(),
            are_servers_away: false,
            sent: Sent::Whole(snapshot),
            pace: Duration::from_secs(1),
            asked: Vec::new(),
            denied_keys: &[],
            history: None,
            generation: None,
            has_authority: false,
            report: Value::Null,
            restore_index: 0,
            holders: Vec::new(),
            damaged: None,
            wanted: Wanted::default(),
            recipients: Some(Vec::new()),
        };
        Self { state: Arc::new(Mutex::new(state)), news: Arc::default() }
    }

    pub(crate) fn client(&self, node: &str) -> Client {
        self.state().nodes.insert(node.to_owned(), Node::default());
        let line = Line { cluster: self.clone(), node: node.to_owned() };
        Client::with_transport(line, Config::default()).unwrap()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn node<T>(&self, node: &str, change: impl FnOnce(&mut Node) -> T) -> T {
        change(self.state().nodes.get_mut(node).unwrap())
    }

    pub(super) fn set_history(&self, history: Option<Journal>) {
        self.state().history = history;
    }

    pub(super) fn set_recipients(&self, recipients: Option<Vec<String>>) {
        self.state().recipients = recipients;
    }

    pub(super) fn create_authority(&self) {
        self.state().has_authority = true;
    }

    pub(super) fn set_generation(&self, generation: u32) {
        self.state().generation = Some(generation);
    }

    /// Reads or changes the history.
    pub(super) fn journal<T>(&self, change: impl FnOnce(&mut Journal) -> T) -> T {
        self.news.notify_waiters();
        change(self.state().history.as_mut().unwrap())
    }

    /// Sets the response to snapshot requests.
    pub(crate) fn sends(&self, sent: Sent) {
        self.state().sent = sent;
    }

    /// Sends snapshots without delays, for tests in real time.
    pub(crate) fn stop_throttling(&self) {
        self.state().pace = Duration::ZERO;
    }

    pub(crate) fn servers_away(&self, are_away: bool) {
        self.state().are_servers_away = are_away;
        self.news.notify_waiters();
    }

    pub(crate) fn agent_away(&self, node: &str, is_away: bool) {
        self.node(node, |node| node.is_away = is_away);
    }

    /// Restarts a local agent, which loses its state.
    pub(crate) fn restart_agent(&self, node: &str) {
        self.node(node, |node| *node = Node::default());
    }

    pub(crate) fn refuse_registrations(&self, node: &str, count: u32) {
        self.node(node, |node| node.refused = count);
    }

    /// Replaces the whole state, like a restore.
    pub(crate) fn restore(&self) {
        let mut state = self.state();
        state.store.keys.clear();
        state.store.sessions.clear();
        state.store.index += 10;
        self.news.notify_waiters();
    }

    /// Says that the current state comes from a restore, and which instances have reported since.
    pub(super) fn mark_restored(&self, holders: Vec<String>) {
        let mut state = self.state();
        state.store.index += 1;
        (state.restore_index, state.holders) = (state.store.index, holders);
    }

    /// Says in each receipt that a rehearsal from this store has failed.
    pub(super) fn mark_damaged(&self, store: &'static str) {
        self.state().damaged = Some(store);
    }

    pub(super) fn last_report(&self) -> Value {
        self.state().report.clone()
    }

    /// Begins a sync of all changes so far.
    pub(super) fn sync(&self) {
        let index = self.journal(|journal| journal.end().record.index);
        let mut state = self.state();
        state.wanted = Wanted { number: state.wanted.number + 2, index, snapshot: 0 };
    }

    /// Replaces the servers by empty ones, whose index starts again.
    pub(crate) fn rebuild(&self) {
        self.restore();
        self.state().store.index = 1;
    }

    pub(crate) fn deny_writes(&self, keys: &'static [&'static str]) {
        self.state().denied_keys = keys;
    }

    pub(crate) fn delete(&self, key: &str) {
        self.state().store.delete(key, None);
        self.news.notify_waiters();
    }

    /// Writes a key.
    pub(crate) fn set(&self, key: &str, value: &str) {
        self.state().store.set(key, value, 0, "");
    }

    /// Invalidates the session that holds a key, like a node failure.
    pub(crate) fn invalidate_holder(&self, key: &str) {
        let mut state = self.state();
        let session = state.store.keys[key].session.clone();
        assert!(!session.is_empty());
        state.store.invalidate(&session);
        self.news.notify_waiters();
    }

    pub(crate) fn holder(&self, key: &str) -> String {
        let mut state = self.state();
        state.store.expire();
        (state.store.keys.get(key)).map_or_else(String::new, |pair| pair.session.clone())
    }

    pub(crate) fn value(&self, key: &str) -> Option<String> {
        let state = self.state();
        let pair = state.store.keys.get(key)?;
        Some(String::from_utf8(pair.value.clone()).unwrap())
    }

    pub(crate) fn sessions(&self) -> usize {
        let mut state = self.state();
        state.store.expire();
        state.store.sessions.len()
    }

    pub(crate) fn services(&self, node: &str) -> Vec<String> {
        self.node(node, |node| node.services.values().cloned().collect())
    }

    /// Returns the check of a node whose name has this suffix.
    pub(crate) fn check(&self, node: &str, name: &str) -> Option<Check> {
        self.node(node, |node| {
            let mut checks = node.checks.values();
            checks.find(|check| check.name.ends_with(name)).cloned()
        })
    }

    /// Returns the number of requests whose line has this prefix.
    pub(crate) fn asked(&self, line: &str) -> usize {
        let state = self.state();
        (state.asked.iter()).filter(|asked| asked.starts_with(line)).count()
    }

    async fn answer(&self, node: &str, call: &Call<'_>) -> io::Result<(u16, u64, Answered)> {
        let Call { method, path, query, body, .. } = call;
        {
            let mut state = self.state();
            let line = format!("{method} {path}");
            state.asked.push(line);
            if state.nodes[node].is_away {
                return Err(io::Error::other("connection refused"));
            }
        }
        if let Some(generation) = self.state().generation.filter(|_| path == "/v1/agent/self") {
            let stats = json!({"consul": {"generation": format!("{generation:08x}")}});
            let own = json!({"Config": {"NodeName": node, "Datacenter": "dc1"}, "Stats": stats});
            return Ok((200, 0, Answered::Text(own.to_string())));
        }
        if let Some(path) = path.strip_prefix("/v1/agent/") {
            let mut state = self.state();
            let answer = state.nodes.get_mut(node).unwrap().answer(node, path, body);
            return Ok((answer.0, 0, Answered::Text(answer.1)));
        }
        let no_leader = || Ok((500, 0, Answered::Text("No cluster leader".to_owned())));
        let route = path.strip_prefix("/v1/history/");
        if self.state().are_servers_away && !(route.is_some() && query.contains_key("stale")) {
            return no_leader();
        }
        if path == "/v1/operator/authority" {
            let status = if self.state().has_authority { 200 } else { 400 };
            return Ok((status, 0, Answered::Text(json!({"FirstRoot": FIRST_ROOT}).to_string())));
        }
        if path == "/v1/operator/backup" {
            let Some(recipients) = self.state().recipients.clone() else { return no_leader() };
            let mut status = client::BackupStatus::default();
            status.settings.recipients = recipients;
            return Ok((200, 0, Answered::Text(json!(status).to_string())));
        }
        if let Some(route) = path.strip_prefix("/v1/operator/backup/") {
            return Ok((200, 0, Answered::Text(self.backups(route, call).await.to_string())));
        }
        if route == Some("export") {
            let exported = self.export(call).await;
            return Ok((exported.0, 0, Answered::Export(exported)));
        }
        if let Some(route) = route {
            if route == "config" {
                self.journal(|journal| journal.start_timeline(Origin::Diverged));
            }
            return Ok((200, 0, Answered::Text(Journal::status(self.state().history.as_ref()))));
        }
        if path == "/v1/snapshot" {
            let state = self.state();
            let sent = match (&state.history, &state.sent) {
                (Some(journal), _) => Sent::Whole(journal.archive()),
                (None, Sent::Keys) => Sent::Whole(state.archive()),
                (None, sent) => sent.clone(),
            };
            let place = state.history.as_ref().map(|journal| (journal.origin, journal.end()));
            return Ok((200, 0, Answered::Snapshot(sent, state.pace, place)));
        }
        match self.keys_and_sessions(call).await {
            Some((status, index, text)) => Ok((status, index, Answered::Text(text))),
            None => no_leader(),
        }
    }

    async fn backups(&self, route: &str, call: &Call<'_>) -> Value {
        if route == "report" {
            let mut state = self.state();
            state.report = serde_json::from_slice(call.body).unwrap();
            return json!({"RestoreIndex": state.restore_index, "Holders": state.holders, "Damaged": state.damaged});
        }
        let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
        loop {
            let (news, wanted) = (self.news.notified(), self.state().wanted);
            if Some(wanted.number) > call.number("index")
                || timeout_at(deadline, news).await.is_err()
            {
                return json!({"Number": wanted.number, "Index": wanted.index});
            }
        }
    }

    async fn export(&self, call: &Call<'_>) -> Exported {
        let Call { query, deadline, .. } = call;
        let upto = call.number("upto").unwrap_or(u64::MAX);
        if let Some(stored) = query.get("stored") {
            self.state().history.as_mut().unwrap().report(stored);
        }
        loop {
            let news = self.news.notified();
            let exported = self.state().history.as_ref().unwrap().export(&query["after"], upto);
            if !exported.3.is_empty() || timeout_at(*deadline, news).await.is_err() {
                return exported;
            }
        }
    }

    /// Returns the status, index and body of the response; `None` if the servers go away first.
    async fn keys_and_sessions(&self, call: &Call<'_>) -> Option<(u16, u64, String)> {
        let is_write = call.method != "GET";
        let key = call.path.strip_prefix("/v1/kv/");
        if is_write && key.is_some_and(|key| self.state().denied_keys.contains(&key)) {
            return Some((403, 0, "Permission denied".to_owned()));
        }
        loop {
            let news = self.news.notified();
            {
                let mut state = self.state();
                if state.are_servers_away {
                    return None;
                }
                if let Some((status, text)) = state.store.handle(call) {
                    if is_write {
                        self.news.notify_waiters();
                    }
                    return Some((status, state.store.index, text));
                }
            }
            tokio::select! {
                biased;
                () = news => {}
                // Sessions expire without a request.
                () = sleep(Duration::from_secs(2)) => {}
            }
        }
    }
}

impl State {
    fn archive(&self) -> Vec<u8> {
        let mut records = Vec::new();
        for (key, pair) in &self.store.keys {
            let entry = KvParts { key: key.as_bytes(), value: &pair.value, ..KvParts::default() };
            Record::Kv(entry).encode(&mut records);
        }
        archive_at(self.store.index, &records)
    }
}

impl Node {
    fn answer(&mut self, name: &str, path: &str, body: &[u8]) -> (u16, String) {
        let (what, id) = match path.rsplit_once('/') {
            Some((what, id)) if what.contains('/') => (what, id),
            _ => (path, ""),
        };
        let json = || serde_json::from_slice::<Value>(body).unwrap();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        match what {
            "self" => {
                let config = json!({"Config": {"NodeName": name, "Datacenter": "dc1"}});
                return (200, config.to_string());
            }
            "service/register" => {
                if self.refused > 0 {
                    self.refused -= 1;
                    return (403, "Permission denied".to_owned());
                }
                let service = json();
                let (id, name) = (text(&service["ID"]), text(&service["Name"]));
                self.services.insert(id, name);
            }
            "service/deregister" => {
                self.services.remove(id);
                self.checks.retain(|_, check| check.service != id);
            }
            "check/register" => {
                let check = json();
                let service = text(&check["ServiceID"]);
                if !self.services.contains_key(&service) {
                    return (500, format!("ServiceID {service:?} does not exist"));
                }
                let added = Check {
                    name: text(&check["Name"]),
                    service,
                    ttl: text(&check["TTL"]),
                    status: text(&check["Status"]),
                    output: String::new(),
                    deregister_after: check["DeregisterCriticalServiceAfter"].clone(),
                };
                self.checks.insert(text(&check["ID"]), added);
            }
            "check/deregister" => {
                self.checks.remove(id);
            }
            "check/update" => {
                let Some(check) = self.checks.get_mut(id) else {
                    return (500, format!("CheckID {id:?} does not have associated TTL"));
                };
                let update = json();
                check.status = text(&update["Status"]);
                check.output = text(&update["Output"]);
            }
            _ => panic!("{path}"),
        }
        (200, String::new())
    }
}

enum Answered {
    Text(String),
    Snapshot(Sent, Duration, Option<(Origin, Cursor)>),
    Export(Exported),
}

impl Transport for Line {
    fn send(&self, request: Request) -> BoxFuture<'_, io::Result<Response>> {
        Box::pin(async move {
            // A response takes at least a moment.
            sleep(Duration::from_millis(1)).await;
            let (parts, body) = request.into_parts();
            let Body::Whole(body) = body else {
                panic!("the agent never sends a streamed body");
            };
            let target = parts.uri.path_and_query().unwrap().as_str();
            let call = Call::new(parts.method.as_str(), target, &body);
            let (status, index, answered) = self.cluster.answer(&self.node, &call).await?;
            let mut response = http::Response::builder()
                .status(status)
                .header("X-Consul-Index", index.to_string());
            let pieces = match answered {
                Answered::Text(text) => Pieces::new(stream::iter([Ok(Bytes::from(text))])),
                Answered::Snapshot(sent, pace, place) => {
                    if let Some((origin, cursor)) = place {
                        response = response
                            .header("X-Consul-Timeline-Origin", origin.name())
                            .header("X-Consul-History-Cursor", cursor.to_string());
                    }
                    in_pieces(sent, pace)
                }
                Answered::Export((_, cursor, more, body)) => {
                    response = response
                        .header("X-Consul-History-Cursor", cursor.to_string())
                        .header("X-Consul-History-More", more.to_string());
                    Pieces::new(stream::iter([Ok(Bytes::from(body))]))
                }
            };
            Ok(response.body(pieces).unwrap())
        })
    }
}

fn in_pieces(sent: Sent, pace: Duration) -> Pieces {
    let parts = if matches!(sent, Sent::Crumbs(_)) { 100 } else { 4 };
    let (archive, end) = match sent {
        Sent::Whole(archive) | Sent::Crumbs(archive) => (archive, None),
        Sent::Keys => panic!("the archive was not built"),
        Sent::Stuck(archive) => (archive, Some(false)),
        Sent::Broken(archive) => (archive, Some(true)),
    };
    let count = if end.is_some() { 2 } else { parts };
    let length = archive.len().div_ceil(parts);
    let pieces: Vec<_> = (archive.chunks(length).take(count)).map(Bytes::copy_from_slice).collect();
    let pieces = stream::iter(pieces).then(move |piece| async move {
        sleep(pace).await;
        Ok(piece)
    });
    let end = stream::iter(end).then(|breaks| async move {
        if !breaks {
            std::future::pending::<()>().await;
        }
        Err(io::Error::other("connection reset by peer"))
    });
    Pieces::new(pieces.chain(end))
}
