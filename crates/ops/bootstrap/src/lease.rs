//! An attempt's claim in its arbiter.
//!
//! The store's log of attempts gets each number once, so it orders all claims. The holder appends again just before its
//! cluster can serve. That fails if another server has taken over, however long the holder was paused.
//! A lost cluster that returns appends nothing, so a renewal also fails if a heartbeat has moved since the attempt began.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use backup::Heartbeat;
use backup::attempts::{Entry, Record};
use backup::stores::{Store, StoreError};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::facts::Attempt;

/// How long a claim lasts without a renewal, by the clock of the server that watches it.
pub(crate) const LEASE: Duration = Duration::from_secs(60);

/// How long a store has to answer all requests of one step.
pub(crate) const STORE_TIMEOUT: Duration = Duration::from_secs(30);

/// How often an append begins again, because another record has taken its number.
const APPEND_ATTEMPTS: u32 = 3;

/// The pause after the end of a claim has failed.
const RETRY: Duration = Duration::from_secs(2);

/// The record with which a server ends its promise to an attempt that has fallen silent.
pub(crate) const EXPIRY: Record = Record::Release { attempt: Uuid::nil() };

/// When a store has got the last heartbeat of each series.
pub(crate) type Heartbeats = BTreeMap<String, SystemTime>;

/// Where an attempt has made its claim.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The store.
    pub store: String,
    /// The number of its first record there.
    pub number: u64,
    /// The heartbeats of the store when the attempt began; `None` for a person's attempt, which none of them stops.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heartbeats: Option<Heartbeats>,
}

/// The result of a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// The attempt still has the claim.
    Held,
    /// The attempt or its cluster has ended the claim.
    Ended,
    /// Another server has ended it, or another cluster is running, so the attempt must not go on.
    Superseded,
}

/// The claim of an attempt that this server carries out.
#[derive(Debug, Clone)]
pub struct Lease {
    store: Arc<Store>,
    attempt: Uuid,
    node: String,
    first_number: u64,
    heartbeats: Option<Heartbeats>,
    /// Whether its cluster may have served, and so may have the only copy of some writes.
    has_served: bool,
}

impl Lease {
    /// The time between two renewals: a third of the time for which a claim lasts.
    pub const INTERVAL: Duration = Duration::from_secs(20);

    /// Returns the lease of a person's attempt whose first record has this number.
    pub fn new(store: Arc<Store>, attempt: Uuid, node: String, first_number: u64) -> Self {
        Self { store, attempt, node, first_number, heartbeats: None, has_served: false }
    }

    /// Returns the lease of an attempt with this claim. `has_served` says whether its cluster may have served.
    pub fn of(store: Arc<Store>, attempt: &Attempt, claim: &Claim, has_served: bool) -> Self {
        let lease = Self::new(store, attempt.id, attempt.node.clone(), claim.number);
        Self { heartbeats: claim.heartbeats.clone(), has_served, ..lease }
    }

    /// Returns its store.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Appends the first record. Returns `false` if any other was appended since the look that has chosen its number.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn claim(&self) -> Result<bool, String> {
        within(self.store.append_attempt(self.first_number, &self.record())).await
    }

    /// Extends the claim.
    ///
    /// # Errors
    /// If the store fails, so that the claim's fate is unknown.
    pub async fn renew(&self) -> Result<Renewal, String> {
        let renewal = within(self.append(self.record())).await?;
        if renewal == Renewal::Held && within(self.has_rival_heartbeat()).await? {
            return Ok(Renewal::Superseded);
        }
        Ok(renewal)
    }

    /// Ends the claim, so that the next attempt need not wait for it to expire.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn release(&self) -> Result<(), String> {
        within(self.append(Record::Release { attempt: self.attempt })).await.map(drop)
    }

    /// Ends the claim of a cluster that has its heartbeat, or finds it superseded. It waits for the store without a limit.
    pub async fn finish(&self) -> Renewal {
        loop {
            match within(self.append(Record::Release { attempt: self.attempt })).await {
                Ok(Renewal::Held | Renewal::Ended) => return Renewal::Ended,
                Ok(Renewal::Superseded) => return Renewal::Superseded,
                Err(_) => sleep(RETRY).await,
            }
        }
    }

    /// Renews the claim until it has ended or is superseded. A failure is left to the next renewal.
    pub async fn keep(&self) -> Renewal {
        // A server that has started may have been paused since its last renewal.
        if !self.has_served {
            sleep(Self::INTERVAL).await;
        }
        loop {
            if let Ok(end @ (Renewal::Ended | Renewal::Superseded)) = self.renew().await {
                return end;
            }
            sleep(Self::INTERVAL).await;
        }
    }

    fn record(&self) -> Record {
        Record::Claim { attempt: self.attempt, node: self.node.clone() }
    }

    async fn append(&self, record: Record) -> Result<Renewal, StoreError> {
        for _ in 0..APPEND_ATTEMPTS {
            let last = self.store.last_attempt().await?;
            // An earlier record is the last one if the store was set back.
            if let Some(last) = last.as_ref().filter(|last| last.number >= self.first_number) {
                let standing = self.standing(last).await?;
                if standing != Renewal::Held {
                    return Ok(standing);
                }
            }
            let number = last.map_or(1, |last| last.number + 1).max(self.first_number);
            if self.store.append_attempt(number, &record).await? {
                return Ok(Renewal::Held);
            }
        }
        Ok(Renewal::Superseded)
    }

    /// Returns what the last record of the log means for the claim.
    async fn standing(&self, last: &Entry) -> Result<Renewal, StoreError> {
        let if_unrivalled = match &last.record {
            Record::Claim { attempt, .. } if *attempt == self.attempt => return Ok(Renewal::Held),
            Record::Release { attempt } if *attempt == self.attempt => return Ok(Renewal::Ended),
            // The others have only stopped waiting, which is no reason to give up writes.
            record if *record == EXPIRY => Renewal::Held,
            Record::Claim { .. } | Record::Release { .. } => return Ok(Renewal::Superseded),
            // Any cluster may have written it.
            Record::Removed { .. } | Record::Added => Renewal::Ended,
        };
        let is_unrivalled = self.has_served
            && self.is_last_claimant_before(last.number).await?
            && !self.has_rival_heartbeat().await?;
        Ok(if is_unrivalled { if_unrivalled } else { Renewal::Superseded })
    }

    /// Returns whether only expiries lie between this attempt's last record and a number of the log.
    async fn is_last_claimant_before(&self, end: u64) -> Result<bool, StoreError> {
        let release = Record::Release { attempt: self.attempt };
        for number in (self.first_number..end).rev() {
            // Under a number that is taken, an append only compares.
            if !self.store.append_attempt(number, &EXPIRY).await? {
                return Ok(self.store.append_attempt(number, &self.record()).await?
                    || self.store.append_attempt(number, &release).await?);
            }
        }
        Ok(false)
    }

    /// Returns whether another cluster has written a heartbeat since the attempt began.
    async fn has_rival_heartbeat(&self) -> Result<bool, StoreError> {
        let Some(known) = &self.heartbeats else { return Ok(false) };
        for stored in self.store.list_heartbeats().await? {
            let is_rival = match known.get(&stored.series.to_string()) {
                Some(before) => stored.modified_at > *before,
                // Until its cluster has further voters, only this server leads it.
                None if self.has_served => {
                    let content = self.store.read_heartbeat(stored).await?;
                    Heartbeat::decode(&content).is_some_and(|beat| beat.node != self.node)
                }
                None => true,
            };
            if is_rival {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Lists the heartbeats that a claim records.
pub(crate) async fn read_heartbeats(store: &Store) -> Result<Heartbeats, String> {
    let all = within(store.list_heartbeats()).await?;
    Ok(all.iter().map(|stored| (stored.series.to_string(), stored.modified_at)).collect())
}

/// Bounds the time of some requests to a store.
pub(crate) async fn within<T>(
    requests: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, String> {
    match timeout(STORE_TIMEOUT, Box::pin(requests)).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("the store has not responded within {STORE_TIMEOUT:?}")),
    }
}
