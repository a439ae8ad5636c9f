//! The state that all tasks of a run share, and the requests of its simulated operator.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::time::Duration;

use model::{Command, CommandResponse, DownPolicy, KvList, Text, TypedRead};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rpc::{ReadOptions, WriteOptions};
use tokio::time::{Instant, sleep_until};

use crate::history::Moment;
use crate::history::datacenters::{DATACENTERS, Datacenter, Keys, Period, WanHistory, name};
use crate::network::Network;
use crate::world::{ServerHandle, TIMEOUT, World, answer};

/// The management token.
pub(super) const MASTER_TOKEN: &str = "master";

/// The datacenters of a run.
pub(super) struct Federation {
    pub(super) worlds: Vec<World>,
    pub(super) wan: Network,
    /// The down policy of each datacenter; `None` disables ACLs.
    pub(super) down_policies: Option<[DownPolicy; DATACENTERS]>,
    /// The source of the replicated keys.
    pub(super) source: Datacenter,
    /// Their target.
    pub(super) target: Datacenter,
    /// Whether the ACL datacenter is rebuilt empty and nothing else is replaced. Only then must the
    /// replicas retain all tokens, and random faults rarely leave it at that.
    pub(super) loses_only_tokens: bool,
    pub(super) faults_end: Instant,
    pub(super) history: RefCell<WanHistory>,
    /// For each datacenter that was rebuilt and not restored: the time since which it has been so.
    pub(super) emptied_at: [Cell<Option<Moment>>; DATACENTERS],
    pub(super) rng: RefCell<ChaCha8Rng>,
}

impl Federation {
    pub(super) fn now(&self) -> Moment {
        self.worlds[0].now()
    }

    /// Returns the period from `from` until now.
    pub(super) fn since(&self, datacenter: Datacenter, from: Moment) -> Period {
        Period { datacenter, from, to: self.now() }
    }

    /// Draws a number below `count`.
    pub(super) fn draw(&self, count: usize) -> usize {
        self.rng.borrow_mut().random_range(0..count)
    }

    pub(super) fn happens(&self, probability: f64) -> bool {
        self.rng.borrow_mut().random_bool(probability)
    }

    pub(super) fn fork_rng(&self) -> ChaCha8Rng {
        ChaCha8Rng::seed_from_u64(self.rng.borrow_mut().random())
    }

    /// Draws a time that many milliseconds ahead, but not after the end of the faults.
    pub(super) fn deadline(&self, range_ms: Range<u64>) -> Instant {
        let length = Duration::from_millis(self.rng.borrow_mut().random_range(range_ms));
        self.faults_end.min(Instant::now() + length)
    }

    /// Waits until a [`Self::deadline`]. Returns whether the faults go on.
    pub(super) async fn pause(&self, range_ms: Range<u64>) -> bool {
        sleep_until(self.deadline(range_ms)).await;
        Instant::now() < self.faults_end
    }

    /// Records an outage from `from` until now.
    pub(super) fn record_outage(&self, datacenter: Datacenter, from: Moment) {
        self.history.borrow_mut().outages.push(self.since(datacenter, from));
    }

    /// Picks a running server of a datacenter.
    pub(super) fn any_server(&self, datacenter: Datacenter) -> Option<ServerHandle> {
        self.worlds[datacenter].any(self.rng.borrow_mut().random())
    }

    /// Returns the running servers of a datacenter.
    pub(super) fn servers(&self, datacenter: Datacenter) -> Vec<ServerHandle> {
        self.worlds[datacenter].with(|state| state.handles.values().cloned().collect())
    }

    /// Writes at a datacenter's leader, with the management token.
    pub(super) async fn write(
        &self,
        datacenter: Datacenter,
        command: Command,
    ) -> Result<CommandResponse, String> {
        let handle = self.worlds[datacenter].leader().ok_or("no leader")?;
        let call = handle.cluster.write(command, write_options(datacenter));
        answer(self.worlds[datacenter].call(&handle, TIMEOUT, call).await)
    }

    /// Reads at a datacenter's leader, with the management token.
    pub(super) async fn read<Q: TypedRead>(
        &self,
        datacenter: Datacenter,
        query: Q,
    ) -> Result<Q::Response, String> {
        let handle = self.worlds[datacenter].leader().ok_or("no leader")?;
        let call = handle.cluster.read(query, read_options(datacenter));
        Ok(answer(self.worlds[datacenter].call(&handle, TIMEOUT, call).await)?.response)
    }

    /// Reads all keys of a datacenter.
    pub(super) async fn keys(&self, datacenter: Datacenter) -> Result<Keys, String> {
        let entries = self.read(datacenter, KvList { prefix: Text::default() }).await?;
        let mut keys = Keys::new();
        for entry in &entries {
            let value = String::from_utf8_lossy(entry.value()).parse().unwrap_or(u64::MAX);
            keys.insert(String::from_utf8_lossy(entry.key()).into_owned(), value);
        }
        Ok(keys)
    }
}

pub(super) fn write_options(datacenter: Datacenter) -> WriteOptions {
    WriteOptions { token: Text::from(MASTER_TOKEN), datacenter: Text::from(name(datacenter)) }
}

pub(super) fn read_options(datacenter: Datacenter) -> ReadOptions {
    let WriteOptions { token, datacenter, .. } = write_options(datacenter);
    ReadOptions { token, datacenter, ..ReadOptions::default() }
}
