//! The permission to publish a snapshot: the leader's lock.

use std::time::Duration;

use client::{Client, Consistency, HeldLock, Loss, QueryOptions};
use tokio::time::sleep;

use super::take::ask;

/// The timeout of a read of the lock.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of attempts to read the lock, and the delay between them, so that an election of the servers doesn't fail a snapshot.
const READ_ATTEMPTS: u32 = 3;
const READ_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The lock that permits saving snapshots.
pub(super) enum LeaderLock<'a> {
    /// A single snapshot needs no lock, and neither does the leader of the servers.
    NotRequired,
    /// This instance holds the lock.
    Held { client: &'a Client, key: &'a str, held: &'a HeldLock },
}

/// Why the lock couldn't be confirmed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NotConfirmed {
    /// Another instance may hold the lock.
    Lost(String),
    /// The lock can't be read.
    Unknown(String),
}

impl LeaderLock<'_> {
    /// Resolves when the lock is lost.
    pub(super) async fn lost(&self) -> Loss {
        match self {
            Self::NotRequired => std::future::pending().await,
            Self::Held { held, .. } => held.lost().await,
        }
    }

    /// Returns whether the lock is held, as far as this process knows.
    pub(super) fn is_held(&self) -> bool {
        match self {
            Self::NotRequired => true,
            Self::Held { held, .. } => held.is_held(),
        }
    }

    /// Confirms with a consistent read that the lock is still held.
    pub(super) async fn confirm(&self) -> Result<(), NotConfirmed> {
        let Self::Held { client, key, held } = self else {
            return Ok(());
        };
        let options =
            QueryOptions { consistency: Consistency::Consistent, ..QueryOptions::default() };
        let mut reason = String::new();
        for attempt in 0..READ_ATTEMPTS {
            if attempt > 0 {
                sleep(READ_RETRY_DELAY).await;
            }
            reason = match ask(READ_TIMEOUT, client.kv_get(key, &options)).await {
                Ok(seen) => {
                    let is_ours = (seen.value).is_some_and(|pair| pair.session == held.session());
                    // The session may have expired during the request.
                    return if is_ours && held.is_held() {
                        Ok(())
                    } else {
                        Err(NotConfirmed::Lost("the lock was lost".to_owned()))
                    };
                }
                Err(reason) => reason.to_string(),
            };
        }
        Err(NotConfirmed::Unknown(reason))
    }
}
