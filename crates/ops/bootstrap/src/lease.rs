//! An attempt's claim in its arbiter.
//!
//! The store's log of attempts gets each number once, so it orders all claims. The holder appends again just before its
//! cluster can serve. That fails if another server has taken over, however long the holder was paused.

use std::sync::Arc;
use std::time::Duration;

use backup::attempts::Record;
use backup::stores::{Store, StoreError};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

/// How long a claim lasts without a renewal, by the clock of the server that watches it.
pub(crate) const LEASE: Duration = Duration::from_secs(60);

/// How long a store has to answer all requests of one step.
pub(crate) const STORE_TIMEOUT: Duration = Duration::from_secs(30);

/// How often an append begins again, because another record has taken its number.
const APPEND_ATTEMPTS: u32 = 3;

/// Where an attempt has made its claim.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The store.
    pub store: String,
    /// The number of its first record there.
    pub number: u64,
}

/// The result of a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// The attempt still has the claim.
    Held,
    /// The attempt or its cluster has ended the claim.
    Ended,
    /// Another server has ended it, so the attempt must not go on.
    Superseded,
}

/// The claim of an attempt that this server carries out.
#[derive(Debug, Clone)]
pub struct Lease {
    store: Arc<Store>,
    attempt: Uuid,
    node: String,
    first_number: u64,
}

impl Lease {
    /// The time between two renewals: a third of the time for which a claim lasts.
    pub const INTERVAL: Duration = Duration::from_secs(20);

    /// Returns the lease of an attempt whose first record has this number.
    pub fn new(store: Arc<Store>, attempt: Uuid, node: String, first_number: u64) -> Self {
        Self { store, attempt, node, first_number }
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
        within(self.append(self.record())).await
    }

    /// Ends the claim, so that the next attempt need not wait for it to expire.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn release(&self) -> Result<(), String> {
        within(self.append(Record::Release { attempt: self.attempt })).await.map(drop)
    }

    /// Renews the claim until it has ended or is superseded. A failure is left to the next renewal.
    pub async fn keep(&self) -> Renewal {
        loop {
            sleep(Self::INTERVAL).await;
            if let Ok(end @ (Renewal::Ended | Renewal::Superseded)) = self.renew().await {
                return end;
            }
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
                match &last.record {
                    Record::Claim { attempt, .. } if *attempt == self.attempt => {}
                    Record::Release { attempt } if *attempt == self.attempt => {
                        return Ok(Renewal::Ended);
                    }
                    Record::Claim { .. } | Record::Release { .. } => {
                        return Ok(Renewal::Superseded);
                    }
                    Record::Removed { .. } | Record::Added => return Ok(Renewal::Ended),
                }
            }
            let number = last.map_or(1, |last| last.number + 1).max(self.first_number);
            if self.store.append_attempt(number, &record).await? {
                return Ok(Renewal::Held);
            }
        }
        Ok(Renewal::Superseded)
    }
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
