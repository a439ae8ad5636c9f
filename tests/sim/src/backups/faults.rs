//! Faults around the snapshot agents: in the lock, the cluster's state, the stores and the network.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::{
    Client, DeleteCondition, KvPut, PutCondition, QueryOptions, RestoreOptions, WriteOptions,
};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep, timeout};

use super::LOCK_KEY;
use super::bucket::{Health, SimStore};
use super::machine::Host;
use super::recorder::Recorder;
use crate::archive;
use crate::check::Violation;
use crate::history::backups::{AcknowledgedWrite, Span};
use crate::world::World;

/// A kind of fault in the snapshot agents' environment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExternalFault {
    /// The lock key is deleted.
    KeyDeleted,
    /// The lock holder's session is destroyed.
    SessionEnded,
    /// The newest snapshot is restored, including the lock as it was then.
    Restored,
    /// An unrelated snapshot is restored, which has neither the lock nor its session.
    RestoredUnrelated,
    /// A store misbehaves.
    Store,
    /// A machine is partitioned from all servers.
    CutOff,
    /// All of the workload's keys are deleted.
    KeysDeleted,
}

pub(super) const EXTERNAL_FAULTS: &[ExternalFault] = &[
    ExternalFault::KeyDeleted,
    ExternalFault::SessionEnded,
    ExternalFault::Restored,
    ExternalFault::RestoredUnrelated,
    ExternalFault::Store,
    ExternalFault::CutOff,
    ExternalFault::KeysDeleted,
];

/// Timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(15);

/// How long an unanswered restore may still take effect.
const RESTORE_MAX: Duration = Duration::from_secs(60);

/// A client beside the snapshot agents, which injects faults, writes keys or inspects snapshots.
pub(super) struct ExternalClient {
    pub(super) hosts: Vec<Arc<Host>>,
    pub(super) stores: Vec<Arc<SimStore>>,
    pub(super) servers: usize,
    pub(super) world: World,
    pub(super) recorder: Recorder,
    pub(super) rng: ChaCha8Rng,
}

impl ExternalClient {
    /// Creates a client of a random machine's agent.
    fn client(&mut self) -> Result<Client, client::Error> {
        self.hosts[self.rng.random_range(0..self.hosts.len())].client()
    }

    /// Injects faults of these kinds until the fault-free period starts.
    pub(super) async fn inject_faults(mut self, kinds: Vec<ExternalFault>) {
        while !self.faults_are_over() {
            let pause = self.rng.random_range(1_000..40_000);
            self.idle(Duration::from_millis(pause)).await;
            if kinds.is_empty() || self.faults_are_over() {
                continue;
            }
            let kind = kinds[self.rng.random_range(0..kinds.len())];
            self.world.record("fault", || format!("{kind:?}"));
            let from = self.recorder.now();
            // The result does not matter: the history shows any effect.
            let _ = timeout(RESTORE_MAX, self.begin(kind)).await;
            self.recorder.record_fault(from);
        }
        for store in &self.stores {
            store.set_health(Health::Good);
        }
    }

    fn faults_are_over(&self) -> bool {
        self.world.with(|state| state.faults_are_over || state.is_stopping)
    }

    async fn idle(&self, length: Duration) {
        let end = Instant::now() + length;
        while Instant::now() < end && !self.faults_are_over() {
            let left = end - Instant::now();
            sleep(left.min(Duration::from_millis(500))).await;
        }
    }

    async fn begin(&mut self, kind: ExternalFault) -> Result<(), client::Error> {
        match kind {
            ExternalFault::KeyDeleted => {
                let options = WriteOptions::default();
                let client = self.client()?;
                let delete = client.kv_delete(LOCK_KEY, DeleteCondition::Always, &options);
                let _ = timeout(TIMEOUT, delete).await;
            }
            ExternalFault::KeysDeleted => {
                let from = self.recorder.now();
                // A deletion may take effect as late as a restore.
                let to = from + u64::try_from(RESTORE_MAX.as_nanos()).unwrap_or(u64::MAX);
                self.recorder.with(|history| history.deletions.push(Span { from, to }));
                let (client, options) = (self.client()?, WriteOptions::default());
                let _ = timeout(TIMEOUT, client.kv_delete_tree(super::KEY_PREFIX, &options)).await;
            }
            ExternalFault::SessionEnded => {
                let client = self.client()?;
                let end = async {
                    let found = client.kv_get(LOCK_KEY, &QueryOptions::default()).await?;
                    if let Some(pair) = found.value
                        && !pair.session.is_empty()
                    {
                        let options = WriteOptions::default();
                        client.session_destroy(&pair.session, &options).await?;
                    }
                    Ok::<_, client::Error>(())
                };
                let _ = timeout(TIMEOUT, end).await;
            }
            ExternalFault::Restored => {
                let store = &self.stores[self.rng.random_range(0..self.stores.len())];
                if let Some(archive) = store.newest() {
                    self.restore(archive).await?;
                }
            }
            ExternalFault::RestoredUnrelated => {
                let generation = self.world.with(|state| {
                    state.generations += 1;
                    state.generations
                });
                self.restore(archive::archive(generation).into()).await?;
            }
            ExternalFault::Store => {
                let health = match self.rng.random_range(0..9) {
                    0 => Health::Refuses,
                    1 => Health::Hangs,
                    2 | 3 => Health::Flaky,
                    4 => Health::Full(self.rng.random_range(0..4_000)),
                    5 => Health::Garbles,
                    _ => Health::Slow(self.rng.random_range(100..15_000)),
                };
                let slot = self.rng.random_range(0..self.stores.len());
                let store = Arc::clone(&self.stores[slot]);
                let length = self.rng.random_range(1_000..50_000);
                self.world.record("fault", || format!("store {slot}: {health:?} for {length} ms"));
                let from = self.recorder.now();
                store.set_health(health);
                self.idle(Duration::from_millis(length)).await;
                store.set_health(Health::Good);
                if health == Health::Garbles {
                    let to = self.recorder.now();
                    self.recorder.with(|history| history.garbled.push(Span { from, to }));
                }
            }
            ExternalFault::CutOff => {
                let number = self.rng.random_range(0..self.hosts.len());
                let slot = self.hosts[number].machine.slot;
                for server in 0..self.servers {
                    self.world.network.cut(slot, server);
                    self.world.network.cut(server, slot);
                }
                let length = self.rng.random_range(500..50_000);
                self.idle(Duration::from_millis(length)).await;
                self.world.network.heal();
            }
        }
        Ok(())
    }

    async fn restore(&mut self, archive: Bytes) -> Result<(), client::Error> {
        let client = self.client()?;
        let from = self.recorder.now();
        // Until it is acknowledged, the restore may take effect at any time.
        let number = self.recorder.with(|history| {
            let to = from + u64::try_from(RESTORE_MAX.as_nanos()).unwrap_or(u64::MAX);
            history.restores.push(Span { from, to });
            history.restores.len() - 1
        });
        let chunks = futures::stream::iter([Ok(archive)]);
        let options = RestoreOptions::default();
        let restored = timeout(TIMEOUT, client.snapshot_restore(chunks, &options)).await;
        if let Ok(Ok(_)) = restored {
            let to = self.recorder.now();
            self.recorder.with(|history| history.restores[number].to = to);
        }
        Ok(())
    }

    /// Writes numbered keys until the run ends.
    pub(super) async fn write(mut self) {
        let mut key = 0;
        while !self.world.is_stopping() {
            let pause = self.rng.random_range(200..4_000);
            sleep(Duration::from_millis(pause)).await;
            key += 1;
            let put = KvPut {
                key: format!("{}{key}", super::KEY_PREFIX),
                value: Bytes::from_static(b"written"),
                flags: 0,
                condition: PutCondition::Always,
            };
            let Ok(client) = self.client() else { continue };
            let called = self.recorder.now();
            let options = WriteOptions::default();
            if let Ok(Ok(true)) = timeout(TIMEOUT, client.kv_put(&put, &options)).await {
                let returned = self.recorder.now();
                let written = AcknowledgedWrite { key, called, returned };
                self.recorder.with(|history| history.writes.push(written));
            }
        }
    }

    /// Inspects every published snapshot and its note until the run ends.
    pub(super) async fn inspect(self) {
        loop {
            let is_stopping = self.world.is_stopping();
            for (number, store) in self.stores.iter().enumerate() {
                if let Err(violation) = store.check_notes().await {
                    self.world.report_violation(violation);
                }
                for (name, content) in store.take_fresh() {
                    let contents = super::content::inspect(number, name, &content);
                    self.recorder.with(|history| history.contents.push(contents));
                }
            }
            if is_stopping {
                return;
            }
            sleep(Duration::from_secs(5)).await;
        }
    }

    /// Starts every Consul agent.
    pub(super) async fn start_all(&mut self) -> Result<(), Violation> {
        for host in &self.hosts {
            host.start(&mut self.rng).await?;
        }
        Ok(())
    }
}
