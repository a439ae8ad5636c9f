//! The writer, and the operator who saves, restores and undoes.

use std::time::Duration;

use model::history::{Configure, HistoryOp, UndoRequest, UndoScope};
use model::{
    Command, CommandResponse, Error, Index, KvVerb, Node, Registration, Session, Text, operation,
};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rpc::{Cluster, OperateOptions, RestoreOptions, SaveOptions, WriteOptions};
use tokio::time::sleep;

use super::witness::Witness;
use crate::clients::{chunks, download, kv, stream};
use crate::world::{World, answer};

/// Clients give up early, so that they keep meeting the faults.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The node of all sessions.
const NODE: &str = "node-0";

/// A client that calls random servers. The witness judges what happens, so an unknown outcome needs no care.
pub(super) struct Client {
    world: World,
    witness: Witness,
    rng: ChaCha8Rng,
}

fn register(name: &str, address: u8) -> Command {
    let node =
        Node { name: name.into(), address: format!("10.1.0.{address}").into(), ..Node::default() };
    Command::Register(Box::new(Registration { node, ..Registration::default() }))
}

impl Client {
    pub(super) fn new(world: &World, witness: &Witness, seed: u64) -> Self {
        Self {
            world: world.clone(),
            witness: witness.clone(),
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    async fn call<T, F: Future<Output = Result<T, Error>>>(
        &mut self,
        what: &str,
        request: impl FnOnce(Cluster) -> F,
    ) -> Result<T, String> {
        let server = self.world.any(self.rng.random()).ok_or("no server runs")?;
        let call = Box::pin(request(server.cluster.clone()));
        let outcome = answer(self.world.call(&server, TIMEOUT, call).await);
        self.world
            .record(what, || format!("at server {}: {:?}", server.slot, outcome.as_ref().err()));
        outcome
    }

    async fn write(&mut self, command: Command) -> Result<CommandResponse, String> {
        self.call("write", |cluster| async move {
            cluster.write(command, WriteOptions::default()).await
        })
        .await
    }

    /// Waits for a random time, and returns whether faults still go on.
    async fn pause(&mut self, max_ms: u64) -> bool {
        sleep(Duration::from_millis(self.rng.random_range(1..max_ms))).await;
        !self.world.with(|state| state.faults_are_over)
    }

    /// Gives the cluster history and data, so that each later restore has something to keep.
    pub(super) async fn prepare(&mut self) -> Result<(), String> {
        let enable = Configure { enabled: Some(true), ..Configure::default() };
        self.write(Command::History(Box::new(HistoryOp::Configure(enable)))).await?;
        self.write(register(NODE, 1)).await?;
        self.write(kv(KvVerb::Set, "first", "")).await.map(drop)
    }

    /// Changes keys, locks and nodes until the faults are over.
    pub(super) async fn write_all(mut self) {
        let mut session = Text::default();
        while self.pause(200).await {
            let (folder, number) = (self.rng.random_range(0..3), self.rng.random_range(0..8_u8));
            // Values repeat, so that a restore leaves some keys unchanged.
            let (key, value) =
                (format!("app/{folder}/{number}"), "v".repeat(self.rng.random_range(0..3) * 100));
            let command = match self.rng.random_range(0..20) {
                0 => kv(KvVerb::DeleteTree, &format!("app/{folder}/"), ""),
                1 | 2 => kv(KvVerb::Delete, &key, ""),
                3 => register(&format!("node-{folder}"), number),
                4 | 5 => {
                    let lock_delay = i64::from(number % 2) * 1_000_000_000;
                    Command::SessionCreate(Box::new(Session {
                        node: NODE.into(),
                        lock_delay,
                        ..Session::default()
                    }))
                }
                6..=9 => kv(KvVerb::Lock(session.clone()), &key, &value),
                10 => kv(KvVerb::Unlock(session.clone()), &key, &value),
                _ => kv(KvVerb::Set, &key, &value),
            };
            if let Ok(CommandResponse::Id(id)) = self.write(command).await {
                session = id;
            }
        }
    }

    /// Saves, restores and undoes until the faults are over.
    pub(super) async fn operate(mut self) {
        let mut archives: Vec<Vec<u8>> = Vec::new();
        while self.pause(1_500).await {
            let (choice, draw) = (self.rng.random_range(0..5), self.rng.random_range(0..1000));
            if choice == 0 || archives.is_empty() {
                let save =
                    |cluster| async move { download(&cluster, SaveOptions::default()).await };
                archives.extend(self.call("save", save).await);
            } else if let Some(index) = self.witness.recent(draw % 4).filter(|_| choice > 2) {
                // The witness checks it, if it happens.
                let _ = self.undo(index).await;
            } else {
                let archive = stream(chunks(&archives[draw % archives.len()]));
                let restore = |cluster: Cluster| async move {
                    cluster.restore(RestoreOptions::default(), archive).await
                };
                // As above.
                let _ = self.call("restore", restore).await;
            }
        }
    }

    async fn undo(&mut self, index: Index) -> Result<(), String> {
        let undo = operation::Undo(Box::new(UndoRequest::new(UndoScope::Record(index))));
        let outcome = self.call("undo", |cluster| async move {
            cluster.operate(undo, OperateOptions::default()).await
        });
        (*outcome.await?).map(drop).map_err(|refusal| format!("{refusal:?}"))
    }

    /// Undoes the newest restore, if there was one.
    pub(super) async fn undo_newest(&mut self) -> Result<(), String> {
        match self.witness.recent(0) {
            Some(index) => self.undo(index).await,
            None => Ok(()),
        }
    }
}
