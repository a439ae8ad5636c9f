//! The faults of journals and stores, and the loss of a majority or of all servers.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use consensus::Disk;
use consensus::sim::DiskFault;
use futures::future::join_all;
use model::history::RecordId;
use rand::RngExt;
use rand::seq::IndexedRandom;
use storage::sim::Objects;
use tokio::time::{sleep, timeout};

use super::caller::Caller;
use super::copy;
use super::rereading::skip_a_month;
use super::stores::Contents;
use super::truth::Run;
use crate::backups::{Access, AgentControls, Health, Key, SimStore};
use crate::check::Violation;
use crate::cluster::Cluster;
use crate::world::within;

/// A fault that only this scenario has. The variant names are part of the trace hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disaster {
    /// All servers lose power, often just after a checkpoint.
    PowerFailure,
    /// The disk of one journal is full, or its syncs fail, while the log is unaffected.
    JournalDisk,
    /// A file of a journal gets a flipped bit, is cut short or is removed.
    DamagedJournal,
    /// The leader's wall clock jumps.
    LeaderClock,
    /// A copy of the cluster saves to one of its stores.
    SharedStore,
    /// A store is slow, silent, full or unreliable, or denies an operation.
    UnreliableStore,
    /// A bit of a stored object flips, sometimes in each store, and a month passes.
    RottenObject,
    /// An object of any kind vanishes from a store.
    VanishedObject,
    /// A store loses all that it has got since an earlier round.
    StoreSetBack,
    /// One server, which may be behind, continues alone with `peers.json`.
    PeersFile,
    /// All servers are lost, and the cluster is restored from a store.
    Rebuild,
}

/// The disasters with the probability that a run has them.
pub(super) const DISASTERS: [(Disaster, f64); 11] = [
    (Disaster::PowerFailure, 0.5),
    (Disaster::JournalDisk, 0.4),
    (Disaster::DamagedJournal, 0.4),
    (Disaster::LeaderClock, 0.3),
    (Disaster::SharedStore, 0.35),
    (Disaster::UnreliableStore, 0.7),
    (Disaster::RottenObject, 0.3),
    (Disaster::VanishedObject, 0.2),
    (Disaster::StoreSetBack, 0.15),
    (Disaster::PeersFile, 0.25),
    (Disaster::Rebuild, 0.15),
];

/// Causes disasters, and repairs what needs an operator.
pub(super) struct Saboteur<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) run: &'a Run,
    pub(super) stores: &'a [Arc<SimStore>],
    pub(super) agents: &'a [Arc<AgentControls>],
    pub(super) operator: &'a mut Caller,
    /// What each store had after each round, with its position.
    pub(super) earlier: Vec<(usize, Objects)>,
}

impl Saboteur<'_> {
    /// Causes a disaster. That of a disk or a store lasts until [`Self::relieve`].
    pub(super) async fn strike(&mut self, disaster: Disaster) -> Result<(), Violation> {
        let slot = self.cluster.rng.random_range(0..self.cluster.slots.len());
        self.run.world.record("disaster", || format!("{disaster:?} at server {slot}"));
        match disaster {
            Disaster::PowerFailure => self.cut_power().await,
            Disaster::JournalDisk => self.break_journal_disk(slot),
            Disaster::DamagedJournal => self.damage_journal(slot).await,
            Disaster::LeaderClock => {
                let slot = self.run.world.leader().map_or(slot, |leader| leader.slot);
                self.cluster.slots[slot].wall.jump(self.cluster.rng.random_range(-20_000..20_000));
            }
            Disaster::SharedStore => self.share_store().await?,
            Disaster::UnreliableStore => self.break_store(),
            Disaster::RottenObject => self.rot_object(),
            Disaster::VanishedObject => self.lose_object(),
            Disaster::StoreSetBack => self.set_store_back(),
            Disaster::PeersFile => self.recover_alone(slot).await?,
            Disaster::Rebuild => self.rebuild().await?,
        }
        self.run.count(&format!("{disaster:?}"));
        Ok(())
    }

    /// Ends the faults of journals' disks and of stores.
    pub(super) fn relieve(&mut self) {
        for (position, store) in self.stores.iter().enumerate() {
            store.set_health(Health::Good);
            self.earlier.push((position, store.remember()));
        }
        for host in &self.cluster.slots {
            host.journal.set_capacity(None);
            host.journal.set_fault(DiskFault::None);
        }
        self.run.truth(|truth| truth.servers.values_mut().for_each(|it| it.is_excused = false));
    }

    async fn pause(&mut self, range_ms: Range<u64>) {
        sleep(Duration::from_millis(self.cluster.rng.random_range(range_ms))).await;
    }

    /// Allows the journal of a server to lose what it has, and what it gets until the relief.
    fn excuse(&self, slot: usize) {
        self.run.truth(|truth| {
            let server = truth.servers.entry(slot).or_default();
            server.owed.clear();
            server.is_excused = true;
        });
    }

    async fn cut_power(&mut self) {
        if self.cluster.rng.random_bool(0.7) {
            let servers = self.run.world.with(|state| state.handles.clone());
            let checkpoints = servers.values().map(|it| it.server.consensus().checkpoint());
            // Without a checkpoint, the log recreates more.
            let _ = timeout(Duration::from_secs(1), join_all(checkpoints)).await;
        }
        for slot in 0..self.cluster.slots.len() {
            self.cluster.lose_power(slot).await;
        }
        self.pause(10..1_000).await;
        self.cluster.heal().await;
    }

    fn break_journal_disk(&mut self, slot: usize) {
        self.excuse(slot);
        let journal = &self.cluster.slots[slot].journal;
        match self.cluster.rng.random_range(0..4) {
            0 => journal.set_capacity(Some(journal.used_bytes())),
            1 => journal.set_fault(DiskFault::SyncFails),
            _ => journal.set_fault(DiskFault::Full),
        }
    }

    async fn damage_journal(&mut self, slot: usize) {
        let is_stopped = self.cluster.rng.random_bool(0.6);
        if is_stopped {
            self.cluster.crash(slot, true).await;
        }
        self.excuse(slot);
        self.run.truth(|it| it.servers.entry(slot).or_default().damaged_upto = Some(it.newest()));
        let (journal, rng) = (&self.cluster.slots[slot].journal, &mut self.cluster.rng);
        let names = journal.attach().list().unwrap_or_default();
        if let Some(name) = names.get(rng.random_range(0..names.len().max(1))) {
            let length = journal.read(name).map_or(0, |bytes| bytes.len());
            let (offset, how) = (rng.random_range(0..length.max(1)), rng.random_range(0..4));
            self.run.world.record("damage", || format!("{name} at {offset} of {length}: {how}"));
            match how {
                0 => journal.truncate(name, offset),
                1 if is_stopped => journal.remove_file(name),
                _ => journal.damage(name, offset, 1 << rng.random_range(0..8)),
            };
        }
        self.cluster.start(slot).await;
    }

    fn break_store(&mut self) {
        let rng = &mut self.cluster.rng;
        let store = &self.stores[rng.random_range(0..self.stores.len())];
        store.set_health(match rng.random_range(0..11) {
            8 => Health::Denies(Access::List),
            9 => Health::Denies(Access::Read),
            10 => Health::Denies(Access::Remove),
            0 => Health::Refuses,
            1 => Health::Hangs,
            2 => Health::Full(rng.random_range(0..4_000)),
            3 => Health::Garbles,
            4 => Health::Slow(rng.random_range(100..3_000)),
            _ => Health::Flaky,
        });
    }

    /// Returns a random store, and the key of a random object of a wanted kind.
    fn pick_object(&mut self, is_wanted: fn(Key) -> bool) -> Option<(usize, String)> {
        let position = self.cluster.rng.random_range(0..self.stores.len());
        let keys = self.stores[position].objects().into_keys();
        let keys = Vec::from_iter(keys.filter(|key| is_wanted(Key::parse(key))));
        let key = keys.choose(&mut self.cluster.rng)?;
        self.run.world.record("damage", || format!("{key} in store {position}"));
        Some((position, key.clone()))
    }

    fn rot_object(&mut self) {
        let is_data = |key| matches!(key, Key::Snapshot(_) | Key::Changes(_));
        let Some((position, key)) = self.pick_object(is_data) else { return };
        if self.cluster.rng.random_bool(0.3) {
            self.stores.iter().for_each(|store| store.flip_bit(&key));
        } else {
            self.stores[position].flip_bit(&key);
        }
        skip_a_month(self.agents);
    }

    fn lose_object(&mut self) {
        if let Some((position, key)) = self.pick_object(|key| key != Key::Foreign) {
            self.stores[position].lose(&key);
        }
    }

    fn set_store_back(&mut self) {
        if let Some((position, objects)) = self.earlier.choose(&mut self.cluster.rng) {
            self.stores[*position].set_back(objects.clone());
        }
    }

    /// Waits until all servers vote and have applied the same entries.
    pub(super) async fn converge(&mut self) -> Result<(), Violation> {
        self.cluster.heal().await;
        let commit = |cluster: &Cluster| {
            cluster.world.leader().map(|it| it.server.status().log.commit_index)
        };
        within(90, "all servers converge", async || {
            let committed = commit(self.cluster);
            sleep(Duration::from_millis(100)).await;
            self.cluster.note_recoveries();
            self.cluster.reconcile_members().await;
            let has_caught_up = self.cluster.slots.iter().all(|host| {
                let applied = host.handle.as_ref().map(|it| it.server.status().log.applied_index);
                committed.is_some() && applied >= committed && !host.is_degraded
            });
            if has_caught_up && self.cluster.is_complete() {
                Ok(())
            } else {
                Err(self.cluster.describe())
            }
        })
        .await
    }

    async fn recover_alone(&mut self, survivor: usize) -> Result<(), Violation> {
        self.converge().await?;
        let lost: Vec<_> = (0..self.cluster.slots.len()).filter(|slot| *slot != survivor).collect();
        for slot in &lost {
            self.cluster.network.cut(survivor, *slot);
            self.cluster.network.cut(*slot, survivor);
        }
        self.pause(0..4_000).await;
        for slot in 0..self.cluster.slots.len() {
            self.cluster.crash(slot, true).await;
        }
        lost.iter().for_each(|slot| self.cluster.wipe(*slot));
        self.cluster.network.heal();
        let applied = Box::pin(self.cluster.apply_peers_file(survivor, &[survivor])).await;
        applied.map_err(|error| Violation::new("peers.json is accepted", error.to_string()))?;
        self.cluster.start(survivor).await;
        self.pause(100..3_000).await;
        self.converge().await
    }

    /// Returns the last point of the cluster in a store, and the archive that restores it.
    async fn last_point(&self, store: &SimStore) -> Result<Option<(RecordId, Vec<u8>)>, Violation> {
        let contents = Contents::read(self.run, store).await?;
        let Some((timeline, _, last)) = contents.claims().pop() else { return Ok(None) };
        let Some(built) = contents.build(timeline, last).await? else { return Ok(None) };
        let (now_ms, mut archive) =
            (u64::try_from(store.now().as_millis()).unwrap_or(0), Vec::new());
        let written = built.write_for_restore(now_ms, &mut archive);
        written.map_err(|error| Violation::new("a point can be written", error.to_string()))?;
        Ok(Some((built.point, archive)))
    }

    async fn share_store(&mut self) -> Result<(), Violation> {
        let store = &self.stores[self.cluster.rng.random_range(0..self.stores.len())];
        let Some((point, archive)) = self.last_point(store).await? else { return Ok(()) };
        copy::save(store, archive.into(), point, self.cluster.rng.random()).await
    }

    async fn rebuild(&mut self) -> Result<(), Violation> {
        let Some((_, archive)) = self.last_point(&self.stores[0]).await? else { return Ok(()) };
        let property = "a lost cluster is restored from its store";
        for slot in 0..self.cluster.slots.len() {
            self.cluster.crash(slot, true).await;
            self.cluster.wipe(slot);
        }
        self.run.truth(super::truth::Truth::end_cluster);
        self.converge().await?;
        within(30, property, async || {
            self.operator.enable().await.ok_or("history can't be enabled")?;
            self.operator.restore(Some(&archive), None).await.ok_or_else(|| "no restore".to_owned())
        })
        .await
    }
}
