//! The `-bootstrap-expect` protocol, which forms at most one cluster.
//!
//! Servers discover each other through gossip, and their views differ: one may know three servers
//! while another knows four. If each bootstrapped from its own view, two logs would start with
//! different configurations, and servers in both would vote in both. Instead:
//!
//! 1. A server that sees the expected number N, and is first by name, becomes the bootstrapper of
//!    the first N servers by name. The others wait to receive its log.
//! 2. The bootstrapper asks each future member, itself included, to promise not to support another
//!    bootstrapper. A server gives one promise at a time, for [`PROMISE_DURATION`].
//! 3. With *all* promises, it asks every server that it knows, future member or not, for its Raft
//!    peers. If one has peers, a cluster exists, and this server waits to be added to it.
//! 4. If none has peers and less than [`ATTEMPT_TIMEOUT`] has passed since step 2 began, it writes
//!    the configuration to its own log. The others receive it by replication.
//!
//! Safety: two bootstrappers whose configurations share a server both need its promise, and the
//! second gets it only long after the first attempt has timed out. By then the first has
//! bootstrapped, or has given up and must ask again. If it bootstrapped, the second learns that in
//! step 3: from the shared server if the log has reached it, otherwise from the first bootstrapper
//! if gossip knows it. Disjoint configurations need 2N servers in two halves that do not know each
//! other, which is indistinguishable from two intended clusters. A restarted server may have
//! forgotten a promise, so it gives none for [`STARTUP_DELAY`].
//!
//! One risk remains: a bootstrapper whose disk stalls for most of [`PROMISE_DURATION`] between its
//! last clock check and its first write, while gossip also loses it.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use consensus::{NodeId, Peer};
use futures::future::join_all;
use gossip::{Events, Gossip};
use locks::{Mutex, MutexGuard};
use model::{Error, Operation, OperationResponse};
use rpc::{CallError, Hop, OperateOptions, Request, Response};
use tokio::time::{Instant, sleep};

use crate::local::LocalServer;
use crate::local::config::BootstrapMode;
use crate::local::directory::{self, ServerInfo};

/// How long a promise binds a server to one bootstrapper.
const PROMISE_DURATION: Duration = Duration::from_secs(20);

/// How long after requesting promises a bootstrapper may still use them.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a server refuses promises after startup. Exceeds [`ATTEMPT_TIMEOUT`], so that promises
/// from before a restart can no longer be used.
const STARTUP_DELAY: Duration = Duration::from_millis(1_500);

/// The delay between attempts, unless a gossip event arrives first.
const RETRY: Duration = Duration::from_millis(500);

/// This server's promise to support only one bootstrapper, like a promise in Paxos.
#[derive(Debug)]
struct BootstrapPromise {
    started: Instant,
    /// The bootstrapper that holds the promise, and when the promise expires.
    given: Option<(NodeId, Instant)>,
}

/// Why a server gives no promise.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("this server has only just started")]
    Starting,
    #[error("this server is waiting for another server to bootstrap")]
    AlreadyPromised,
}

impl BootstrapPromise {
    fn new() -> Self {
        Self { started: Instant::now(), given: None }
    }

    /// Gives the promise to `bootstrapper`, or returns the reason for refusing.
    fn give(&mut self, bootstrapper: NodeId, now: Instant) -> Result<(), Refusal> {
        if now < self.started + STARTUP_DELAY {
            return Err(Refusal::Starting);
        }
        match self.given {
            Some((other, until)) if other != bootstrapper && now < until => {
                Err(Refusal::AlreadyPromised)
            }
            _ => {
                self.given = Some((bootstrapper, now + PROMISE_DURATION));
                Ok(())
            }
        }
    }

    /// Releases a promise that this server gave to itself. Other promises must expire, because this
    /// server cannot know that their holders gave up.
    fn release(&mut self) {
        self.given = None;
    }
}

/// This server's side of the protocol, as a bootstrapper and as a future member.
pub(crate) struct Bootstrapper {
    local: Arc<LocalServer>,
    promise: Mutex<BootstrapPromise>,
}

impl Bootstrapper {
    pub(crate) fn new(local: Arc<LocalServer>) -> Self {
        Self { local, promise: Mutex::new(BootstrapPromise::new()) }
    }

    fn lock_promise(&self) -> MutexGuard<'_, BootstrapPromise> {
        self.promise.lock()
    }

    /// Forms a cluster if the bootstrap mode asks for it. Never returns.
    pub(crate) async fn run(&self) {
        match (self.local.start, &self.local.gossip) {
            (BootstrapMode::Expect(expected), Some(gossip)) => {
                self.run_expecting(gossip, expected).await;
            }
            (BootstrapMode::BootstrapUnlessFound(wait_max), Some(gossip)) => {
                self.run_alone(gossip, wait_max).await;
            }
            (BootstrapMode::Join | BootstrapMode::Bootstrap, _) | (_, None) => {}
        }
        std::future::pending().await
    }

    /// Handles a bootstrapper's request for a promise.
    pub(crate) async fn promise(
        &self,
        bootstrapper: NodeId,
        promiser: NodeId,
    ) -> Result<(), Error> {
        let refused = |reason: &str| Err(Error::Unavailable(reason.to_owned()));
        if promiser != self.local.consensus.id() {
            return refused("this server's Raft id has changed");
        }
        if !matches!(self.local.start, BootstrapMode::Expect(_)) {
            return refused("this server was not started with -bootstrap-expect");
        }
        if self.local.consensus.initialized().await {
            return refused("this server already belongs to a cluster");
        }
        if let Err(reason) = self.check_certificate(bootstrapper).await {
            return refused(&format!("this server doesn't support the bootstrapper: {reason}"));
        }
        let given = self.lock_promise().give(bootstrapper, Instant::now());
        given.or_else(|refusal| refused(&refusal.to_string()))
    }

    /// Fails if a bootstrapper lacks the servers' name, and this server demands it.
    async fn check_certificate(&self, bootstrapper: NodeId) -> Result<(), String> {
        let (Some(check), Some(gossip)) = (self.local.rpc.server_name_check(), &self.local.gossip)
        else {
            return Ok(());
        };
        let servers = others(&self.local, gossip);
        let server = servers.iter().find(|server| server.id == Some(bootstrapper));
        let server = server.ok_or("gossip does not list it yet")?;
        check.verify(server.address).await.map_err(|error| error.to_string())
    }

    /// Returns the servers that may become first voters, and a note on each that lacks a server's certificate.
    async fn candidates(&self, gossip: &Gossip) -> (Vec<ServerInfo>, Vec<String>) {
        let servers = others(&self.local, gossip);
        let Some(check) = self.local.rpc.server_name_check() else { return (servers, Vec::new()) };
        let results = join_all(servers.iter().map(|server| check.verify(server.address))).await;
        let mut candidates = Vec::new();
        let mut notes = Vec::new();
        for (server, result) in servers.into_iter().zip(results) {
            match result {
                Ok(()) => candidates.push(server),
                Err(error) => notes.push(format!("; '{}' doesn't count: {error}", server.name)),
            }
        }
        (candidates, notes)
    }

    /// Waits for the expected servers and bootstraps with them. Returns once this server has a cluster
    /// or has found an existing one.
    async fn run_expecting(&self, gossip: &Gossip, expected: usize) {
        if self.local.consensus.initialized().await {
            tracing::info!("Raft data found, disabling bootstrap mode");
            let members = self.local.consensus.members().await;
            if members.is_ok_and(|(voters, others)| voters.is_empty() && others.is_empty()) {
                // The bootstrapper may have lost its disk before it replicated the configuration.
                tracing::warn!(
                    "this server has voted but has no Raft configuration; if no leader adds it, stop it and empty its data directory"
                );
            }
            return;
        }
        let mut events = gossip.subscribe();
        let mut last_reason = String::new();
        loop {
            if self.local.consensus.initialized().await {
                return;
            }
            let (candidates, notes) = self.candidates(gossip).await;
            let reason = match plan(&local_server(&self.local, expected), expected, candidates) {
                Plan::Wait(reason) => reason + &notes.concat(),
                Plan::Bootstrap(members) => match self.bootstrap(gossip, &members).await {
                    Attempt::Bootstrapped => return,
                    Attempt::NotNeeded(server) => {
                        tracing::info!(
                            "Existing Raft peers reported by {server}, disabling bootstrap mode"
                        );
                        return;
                    }
                    Attempt::Failed(reason) => reason,
                },
            };
            if reason != last_reason {
                tracing::info!("no cluster yet: {reason}");
                last_reason = reason;
            }
            wait(&mut events).await;
        }
    }

    /// Bootstraps a single-server cluster, unless another server already has a cluster.
    ///
    /// Waits up to `wait_max` to discover other servers. Every discovered server must respond before
    /// this one bootstraps, however long that takes.
    async fn run_alone(&self, gossip: &Gossip, wait_max: Duration) {
        let started = Instant::now();
        let mut events = gossip.subscribe();
        let mut last_reason = String::new();
        loop {
            if self.local.consensus.initialized().await {
                return;
            }
            let others = others(&self.local, gossip);
            let reason = if others.is_empty() && started.elapsed() < wait_max {
                "looking for other servers, one of which may have a cluster already".to_owned()
            } else {
                let responses =
                    join_all(others.iter().map(|server| ask_for_peers(&self.local, server))).await;
                match responses.into_iter().find_map(Result::err) {
                    None => {
                        let me = local_server(&self.local, 1).peer().into_iter().collect();
                        match self.local.consensus.bootstrap(me).await {
                            Ok(()) => return,
                            Err(error) => error.to_string(),
                        }
                    }
                    Some(Attempt::NotNeeded(server)) => {
                        tracing::info!(
                            "Existing Raft peers reported by {server}, disabling bootstrap mode"
                        );
                        return;
                    }
                    Some(Attempt::Failed(reason)) => reason,
                    Some(Attempt::Bootstrapped) => return,
                }
            };
            if reason != last_reason {
                tracing::info!("no cluster yet: {reason}");
                last_reason = reason;
            }
            wait(&mut events).await;
        }
    }

    async fn bootstrap(&self, gossip: &Gossip, members: &[ServerInfo]) -> Attempt {
        let me = self.local.consensus.id();
        if let Err(reason) = self.lock_promise().give(me, Instant::now()) {
            return Attempt::Failed(reason.to_string());
        }
        let attempt = self.try_bootstrap(gossip, members).await;
        if attempt != Attempt::Bootstrapped {
            self.lock_promise().release();
        }
        attempt
    }

    async fn try_bootstrap(&self, gossip: &Gossip, members: &[ServerInfo]) -> Attempt {
        let started = Instant::now();
        let me = self.local.consensus.id();
        let responses = async {
            let promises = members.iter().filter(|member| member.id != Some(me));
            let promises =
                join_all(promises.map(|member| ask_for_promise(&self.local, me, member))).await;
            promises.into_iter().collect::<Result<(), _>>()?;
            let others = others(&self.local, gossip);
            join_all(others.iter().map(|server| ask_for_peers(&self.local, server)))
                .await
                .into_iter()
                .collect::<Result<(), _>>()
        };
        match tokio::time::timeout(ATTEMPT_TIMEOUT, responses).await {
            Ok(Ok(())) => {}
            Ok(Err(attempt)) => return attempt,
            Err(_) => return Attempt::Failed("timed out waiting for the other servers".to_owned()),
        }
        if started.elapsed() >= ATTEMPT_TIMEOUT {
            return Attempt::Failed("the bootstrap attempt timed out".to_owned());
        }
        let voters: Vec<Peer> = members.iter().filter_map(ServerInfo::peer).collect();
        let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
        tracing::info!("bootstrapping a cluster with servers {}", names.join(", "));
        match self.local.consensus.bootstrap(voters).await {
            Ok(()) => Attempt::Bootstrapped,
            Err(error) => Attempt::Failed(error.to_string()),
        }
    }
}

/// The outcome of a bootstrap attempt.
#[derive(Debug, PartialEq, Eq)]
enum Attempt {
    Bootstrapped,
    /// The named server already has a cluster, which this server must join.
    NotNeeded(String),
    /// The attempt failed for this reason and can be retried.
    Failed(String),
}

/// Waits for a gossip event, or for [`RETRY`] at most.
async fn wait(events: &mut Events) {
    let mut later = pin!(sleep(RETRY));
    tokio::select! {
        biased;
        event = events.next() => if event.is_none() { later.await },
        () = &mut later => {}
    }
    while events.try_next().is_some() {}
}

fn local_server(local: &LocalServer, expected: usize) -> ServerInfo {
    ServerInfo {
        name: local.config.node_name.clone(),
        address: std::net::SocketAddr::new(
            local.config.advertise_address,
            local.config.server_port,
        ),
        datacenter: local.config.datacenter.clone(),
        id: Some(local.consensus.id()),
        bootstrap_mode: BootstrapMode::Expect(expected),
        status: gossip::Status::Alive,
    }
}

/// All other servers of the datacenter that are alive.
fn others(local: &LocalServer, gossip: &Gossip) -> Vec<ServerInfo> {
    let mut servers = directory::servers(gossip, &local.config.datacenter);
    servers.retain(|server| server.is_alive() && server.name != local.config.node_name);
    servers
}

/// The next action, given the known servers.
#[derive(Debug, PartialEq, Eq)]
enum Plan {
    Wait(String),
    /// Bootstrap a cluster of these servers.
    Bootstrap(Vec<ServerInfo>),
}

fn plan(local_server: &ServerInfo, expected: usize, others: Vec<ServerInfo>) -> Plan {
    for server in &others {
        match server.bootstrap_mode {
            BootstrapMode::Bootstrap | BootstrapMode::BootstrapUnlessFound(_) => {
                return Plan::Wait(format!(
                    "server '{}' has bootstrap mode. Expect disabled.",
                    server.name
                ));
            }
            BootstrapMode::Expect(other) if other != expected => {
                return Plan::Wait(format!(
                    "server '{}' has a conflicting expect value: {other} where this one has {expected}",
                    server.name
                ));
            }
            BootstrapMode::Expect(_) | BootstrapMode::Join => {}
        }
    }
    let mut members = others;
    members.retain(|server| {
        matches!(server.bootstrap_mode, BootstrapMode::Expect(_)) && server.id.is_some()
    });
    members.push(local_server.clone());
    members.sort_by(|one, other| one.name.cmp(&other.name));
    if members.len() < expected {
        return Plan::Wait(format!("{} of {expected} expected servers found", members.len()));
    }
    members.truncate(expected);
    if members[0].name != local_server.name {
        return Plan::Wait(format!("waiting for server '{}' to bootstrap", members[0].name));
    }
    Plan::Bootstrap(members)
}

async fn ask_for_promise(
    local: &LocalServer,
    me: NodeId,
    member: &ServerInfo,
) -> Result<(), Attempt> {
    let promise =
        Operation::BootstrapPromise { bootstrapper: me, server: member.id.unwrap_or_default() };
    match ask(local, member, promise).await {
        Ok(OperationResponse::Nothing) => Ok(()),
        Ok(_) => Err(call_failed(member, &"unexpected response type")),
        Err(error) => Err(call_failed(member, &error)),
    }
}

async fn ask_for_peers(local: &LocalServer, server: &ServerInfo) -> Result<(), Attempt> {
    match ask(local, server, Operation::Peers).await {
        Ok(OperationResponse::Peers(peers)) if peers.ids.is_empty() => Ok(()),
        Ok(OperationResponse::Peers(_)) => Err(Attempt::NotNeeded(server.name.clone())),
        Ok(_) => Err(call_failed(server, &"unexpected response type")),
        Err(error) => Err(call_failed(server, &error)),
    }
}

fn call_failed(server: &ServerInfo, reason: &dyn fmt::Display) -> Attempt {
    Attempt::Failed(format!("server '{}' at {}: {reason}", server.name, server.address))
}

async fn ask(
    local: &LocalServer,
    server: &ServerInfo,
    operation: Operation,
) -> Result<OperationResponse, CallError> {
    let request = Request::Operate(operation, OperateOptions::default());
    match local.rpc.call(&server.address(), Hop::First, request).await? {
        Response::Operate(outcome) => Ok(outcome),
        Response::Read(_) | Response::Write(_) | Response::Ping => {
            Err(CallError::outcome_unknown("unexpected response type"))
        }
    }
}

#[cfg(test)]
mod tests {
    use gossip::Status;

    use super::*;

    fn known(name: &str, start: BootstrapMode) -> ServerInfo {
        ServerInfo {
            name: name.to_owned(),
            address: "10.0.0.1:8300".parse().unwrap(),
            datacenter: "dc1".to_owned(),
            id: Some(1),
            bootstrap_mode: start,
            status: Status::Alive,
        }
    }

    #[test]
    fn the_first_server_by_name_bootstraps() {
        let three = |name: &str| known(name, BootstrapMode::Expect(3));
        let wait = |local_server: &str, others: &[ServerInfo]| match plan(
            &three(local_server),
            3,
            others.to_vec(),
        ) {
            Plan::Wait(reason) => reason,
            Plan::Bootstrap(members) => panic!("{members:?}"),
        };
        assert_eq!(wait("a", &[three("b")]), "2 of 3 expected servers found");
        assert_eq!(wait("b", &[three("c"), three("a")]), "waiting for server 'a' to bootstrap");
        let others = vec![three("d"), three("c"), three("b"), known("0", BootstrapMode::Join)];
        let members = vec![three("a"), three("b"), three("c")];
        assert_eq!(plan(&three("a"), 3, others), Plan::Bootstrap(members));
        let silent = ServerInfo { id: None, ..three("c") };
        assert_eq!(wait("a", &[three("b"), silent]), "2 of 3 expected servers found");
        let five = known("d", BootstrapMode::Expect(5));
        assert_eq!(
            wait("a", &[three("b"), three("c"), five]),
            "server 'd' has a conflicting expect value: 5 where this one has 3"
        );
        let bootstrap = known("d", BootstrapMode::Bootstrap);
        assert_eq!(
            wait("a", &[three("b"), three("c"), bootstrap]),
            "server 'd' has bootstrap mode. Expect disabled."
        );
    }

    #[test]
    fn a_promise_is_given_to_one_at_a_time() {
        let mut promise = BootstrapPromise::new();
        let started = promise.started;
        assert!(promise.give(1, started).is_err(), "it has only just started");
        let now = started + STARTUP_DELAY;
        assert!(promise.give(1, now).is_ok());
        assert!(promise.give(1, now + PROMISE_DURATION / 2).is_ok());
        assert!(promise.give(2, now + PROMISE_DURATION).is_err());
        assert!(promise.give(2, now + PROMISE_DURATION * 3 / 2).is_ok());
        promise.release();
        assert!(promise.give(1, now + PROMISE_DURATION * 3 / 2).is_ok());
    }
}
