//! Faults of one datacenter: of single servers, and of all at once.

use model::{Command, KvOp, KvVerb, Text};
use rpc::{RestoreOptions, SaveOptions, WriteOptions};

use super::federation::{Federation, write_options};
use super::tokens;
use crate::check::Violation;
use crate::clients::{chunks, download, stream};
use crate::cluster::Cluster;
use crate::faults::{Fault, Nemesis};
use crate::history::Moment;
use crate::history::datacenters::{ACL_DATACENTER, DATACENTERS, Datacenter, LOCAL_KEYS, Period};
use crate::site::SERVERS;
use crate::world::{TIMEOUT, answer, within};

/// The faults of single servers that change who leads or answers.
const SERVER_FAULTS: &[Fault] =
    &[Fault::Kill, Fault::LostDisk, Fault::Isolation, Fault::Transfer, Fault::ClockJump];

/// How long the operator repeats a request, in seconds. It outlasts the faults of the ACL datacenter.
const RETRY_SECONDS: u64 = 240;

/// Injects the faults of one datacenter, one after the other, and repairs it as an operator would.
pub(super) struct Operator<'a> {
    pub(super) federation: &'a Federation,
    pub(super) datacenter: Datacenter,
    pub(super) cluster: &'a mut Cluster,
}

/// A saved state.
struct Snapshot {
    archive: Vec<u8>,
    /// Whether the datacenter had already lost its first state.
    is_emptied: bool,
}

impl Operator<'_> {
    /// Starts the datacenter for the first time.
    pub(super) async fn bootstrap(mut self) -> Result<(), Violation> {
        self.recover().await?;
        self.write_local_keys().await
    }

    /// Injects faults until their end, and leaves a healthy datacenter.
    pub(super) async fn inject_faults(mut self) -> Result<(), Violation> {
        let loses_only_tokens = self.federation.loses_only_tokens;
        if loses_only_tokens && self.datacenter == ACL_DATACENTER {
            self.federation.pause(1_000..45_000).await;
            self.rebuild(false).await?;
        }
        while self.federation.pause(1_000..45_000).await {
            match self.federation.draw(8) {
                0..=2 => self.disturb_servers().await?,
                3..=4 => self.kill(false).await?,
                _ if loses_only_tokens => {}
                5..=6 => self.roll_back().await?,
                _ => self.rebuild(self.federation.happens(0.5)).await?,
            }
        }
        Ok(())
    }

    async fn disturb_servers(&mut self) -> Result<(), Violation> {
        let (from, end) = (self.federation.now(), self.federation.deadline(2_000..10_000));
        self.cluster.note_recoveries();
        Box::pin(Nemesis::default().run(self.cluster, SERVER_FAULTS, end)).await;
        self.recover().await?;
        self.federation.record_outage(self.datacenter, from);
        Ok(())
    }

    /// Kills all servers and starts them again later.
    async fn kill(&mut self, wipes: bool) -> Result<(), Violation> {
        let from = self.federation.now();
        for slot in 0..SERVERS {
            self.cluster.crash(slot, true).await;
            if wipes {
                self.cluster.wipe(slot);
            }
        }
        self.federation.pause(200..if wipes { 15_000 } else { 40_000 }).await;
        self.recover().await?;
        self.federation.record_outage(self.datacenter, from);
        Ok(())
    }

    /// Saves a snapshot and restores it later.
    async fn roll_back(&self) -> Result<(), Violation> {
        let Some(snapshot) = self.save().await else { return Ok(()) };
        self.federation.pause(3_000..25_000).await;
        self.restore(&snapshot).await
    }

    /// Replaces all servers by empty ones, which join the WAN before any snapshot is restored.
    async fn rebuild(&mut self, restores: bool) -> Result<(), Violation> {
        let snapshot = if restores { self.save().await } else { None };
        self.federation.pause(0..5_000).await;
        let replacement = self.begin_replacement();
        let emptied_at = &self.federation.emptied_at[self.datacenter];
        emptied_at.set(emptied_at.get().or(Some(self.federation.now())));
        self.kill(true).await?;
        self.write_local_keys().await?;
        self.end_replacement(replacement);
        let Some(snapshot) = snapshot else { return Ok(()) };
        self.federation.pause(1_000..15_000).await;
        self.restore(&snapshot).await
    }

    /// Starts all servers and waits until they vote and know their leader.
    async fn recover(&mut self) -> Result<(), Violation> {
        self.cluster.heal().await;
        within(90, "a datacenter recovers", async || {
            self.cluster.reconcile_members().await;
            let is_ready = self.cluster.is_complete() && self.cluster.converged_index().is_some();
            if is_ready { Ok(()) } else { Err(self.cluster.describe()) }
        })
        .await
    }

    /// Writes the keys that every datacenter has.
    async fn write_local_keys(&self) -> Result<(), Violation> {
        let keys = LOCAL_KEYS.map(Text::from).into_iter().chain(tokens::guarded_keys());
        let set = |key| KvOp { verb: KvVerb::Set, key, value: Text::from("0"), flags: 0 };
        let command = Command::Txn(keys.map(set).collect());
        within(RETRY_SECONDS, "a new datacenter accepts writes", async || {
            self.federation.write(self.datacenter, command.clone()).await?;
            // A transaction that the down policy denies is answered, too.
            let keys = self.federation.keys(self.datacenter).await?;
            keys.get(LOCAL_KEYS[0]).map(drop).ok_or_else(|| "the transaction failed".to_owned())
        })
        .await
    }

    /// Saves a snapshot through a server of any datacenter.
    async fn save(&self) -> Option<Snapshot> {
        let handle = self.federation.any_server(self.federation.draw(DATACENTERS))?;
        let WriteOptions { token, datacenter, .. } = write_options(self.datacenter);
        let call = download(
            &handle.cluster,
            SaveOptions { token, datacenter, stale: false, source: None },
        );
        let archive = answer(self.cluster.world.call(&handle, TIMEOUT, call).await).ok()?;
        self.cluster.world.record("saved", || format!("{} bytes", archive.len()));
        let is_emptied = self.federation.emptied_at[self.datacenter].get().is_some();
        Some(Snapshot { archive, is_emptied })
    }

    /// Restores a snapshot through servers of any datacenter, until one acknowledges it.
    async fn restore(&self, snapshot: &Snapshot) -> Result<(), Violation> {
        let (federation, world) = (self.federation, &self.cluster.world);
        let replacement = self.begin_replacement();
        within(RETRY_SECONDS, "a snapshot can be restored", async || {
            let handle = federation.any_server(federation.draw(DATACENTERS)).ok_or("no server")?;
            let WriteOptions { token, datacenter, .. } = write_options(self.datacenter);
            let options = RestoreOptions { token, datacenter, ..RestoreOptions::default() };
            let call = handle.cluster.restore(options, stream(chunks(&snapshot.archive)));
            let outcome = answer(world.call(&handle, TIMEOUT, call).await);
            world.record("restore", || format!("{outcome:?}"));
            outcome
        })
        .await?;
        self.end_replacement(replacement);
        if !snapshot.is_emptied
            && let Some(from) = federation.emptied_at[self.datacenter].take()
        {
            federation.record_outage(self.datacenter, from);
        }
        Ok(())
    }

    /// Records that the state is about to be replaced. Returns the position of the record.
    fn begin_replacement(&self) -> usize {
        let (datacenter, from) = (self.datacenter, self.federation.now());
        let replacements = &mut self.federation.history.borrow_mut().replacements;
        replacements.push(Period { datacenter, from, to: Moment::MAX });
        replacements.len() - 1
    }

    fn end_replacement(&self, position: usize) {
        self.federation.history.borrow_mut().replacements[position].to = self.federation.now();
    }
}
