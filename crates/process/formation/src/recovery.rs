//! A running server's part in a recovery: it answers other servers and a person, and acts when it has lost its quorum.
//!
//! The rounds run on a thread of their own, since they read stores, and may apply a copy of the log.

mod drill;
mod rounds;
mod settling;
mod survivor;

use std::sync::Arc;

use anyhow::Result;
use authority::directory::Identity;
use backup::Fingerprint;
use bodies::recovery::{RecoveryPlan, RecoveryRequest};
use bootstrap::{Coordinator, Participant};
use bytes::Bytes;
use config::Settings;
use consensus::Transport;
use futures::future::BoxFuture;
use gossip::Gossip;
use locks::watch;
use protocol::ServerCall;
use rpc::MeetingHandler;
use runtime::tasks::Tasks;
use server::Server;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use self::rounds::{Order, Rounds};
use self::survivor::{Survivor, SurvivorSurroundings};
use crate::meeting::{MESSAGE_MAX, Meetings};
use crate::promise_file::PromiseFile;
use crate::restart::Restart;

/// What a recovery works with.
pub struct RecoveryParts<'a> {
    /// The server.
    pub server: Arc<Server>,
    /// Its identity, if its cluster has an authority.
    pub identity: Option<&'a Identity>,
    /// Its LAN pool.
    pub lan: Gossip,
    /// Its connections for the log.
    pub transport: Arc<dyn Transport>,
    /// Its promise, whose gate the server's own transport has.
    pub promise: PromiseFile,
}

impl std::fmt::Debug for RecoveryParts<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecoveryParts").finish_non_exhaustive()
    }
}

/// The handle of a server's rounds. Clones share them.
#[derive(Debug, Clone)]
pub struct Recovery {
    participant: Arc<Participant>,
    meetings: Arc<Meetings>,
    promise: PromiseFile,
    orders: mpsc::Sender<Order>,
    problems: watch::Receiver<Vec<String>>,
    restart: watch::Receiver<Option<Restart>>,
    has_voters: bool,
}

impl Recovery {
    /// Starts the rounds, which end with the tasks.
    ///
    /// # Errors
    /// If their thread can't be started.
    pub fn start(settings: &Settings, parts: RecoveryParts<'_>, tasks: &Tasks) -> Result<Self> {
        let RecoveryParts { server, identity, lan, transport, promise } = parts;
        let settings = Arc::new(settings.clone());
        let cluster = identity
            .filter(|identity| identity.membership.is_some())
            .and_then(|identity| Fingerprint::of_roots(&identity.roots, &settings.node.datacenter));
        let survivor = Arc::new(Survivor::new(Arc::clone(&settings), server, promise.clone()));
        let participant = Arc::new(Participant::new(survivor.clone(), promise.found.clone()));
        let meetings =
            Arc::new(Meetings::new(Arc::clone(&settings), Arc::clone(&participant), false));
        let surroundings = SurvivorSurroundings {
            survivor,
            meetings: Arc::clone(&meetings),
            lan,
            transport,
            event_loop: Handle::current(),
            cluster,
        };

        let (order_sender, orders) = mpsc::channel(1);
        let (problem_sender, problems) = watch::channel(Vec::new());
        let (restart_sender, restart) = watch::channel(None);
        let coordinator = Coordinator::new(surroundings, Arc::clone(&participant));
        let rounds = Rounds::new(
            coordinator,
            Arc::clone(&participant),
            orders,
            problem_sender,
            restart_sender,
        );
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let stopped = tasks.stopped();
        let (ended_sender, ended) = oneshot::channel::<()>();
        let run = move || {
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    () = stopped => {}
                    () = Box::pin(rounds.run()) => {}
                }
            });
            runtime.shutdown_background();
            drop(ended_sender);
        };
        std::thread::Builder::new().name("recovery".to_owned()).spawn(run)?;
        tasks.add(tokio::spawn(async {
            let _ = ended.await;
        }));

        let has_voters = settings.server.voters.is_some();
        Ok(Self {
            participant,
            meetings,
            promise,
            orders: order_sender,
            problems,
            restart,
            has_voters,
        })
    }

    /// Shows or carries out a person's recovery.
    pub fn request(
        &self,
        request: RecoveryRequest,
    ) -> BoxFuture<'static, Result<RecoveryPlan, String>> {
        let (reply, response) = oneshot::channel();
        let is_sent = self.orders.try_send(Order { request, reply }).is_ok();
        Box::pin(async move {
            if !is_sent {
                return Err("another request for a recovery is waiting".to_owned());
            }
            response.await.unwrap_or_else(|_| Err("this server is stopping".to_owned()))
        })
    }

    /// Returns why this server waits without a leader, or why its setting `recovery` would fail.
    pub fn problems(&self) -> watch::Receiver<Vec<String>> {
        self.problems.clone()
    }

    /// Answers a message on the connection of the log, if it is a survivor's question or must not reach Raft.
    pub fn respond(&self, message: &[u8]) -> Option<BoxFuture<'static, Bytes>> {
        if self.promise.blocks(message) {
            return Some(Box::pin(std::future::ready(Bytes::new())));
        }
        let question = ServerCall::Recovery.decode(message, MESSAGE_MAX as usize)?;
        let participant = Arc::clone(&self.participant);
        Some(Box::pin(async move {
            ServerCall::Recovery.encode(&participant.answer(question).await).into()
        }))
    }

    /// Returns the handler for the connections of empty servers.
    pub fn meetings(&self) -> MeetingHandler {
        let meetings = Arc::clone(&self.meetings);
        Arc::new(move |stream| {
            let meetings = Arc::clone(&meetings);
            Box::pin(async move { meetings.serve(stream).await })
        })
    }

    /// Completes when this server must restart to go on with its attempt.
    pub async fn restart(&self) -> Restart {
        let mut wishes = self.restart.clone();
        let wish = wishes.wait_for(Option::is_some).await.ok().and_then(|wish| wish.clone());
        match wish {
            Some(restart) => restart,
            None => std::future::pending().await,
        }
    }

    /// Returns whether this server restarts by itself when it is fenced, since no person may be there to do that.
    pub fn restarts_when_fenced(&self) -> bool {
        self.has_voters || self.participant.promise().is_some()
    }
}
