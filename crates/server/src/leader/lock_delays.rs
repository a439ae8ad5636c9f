//! Starts lock-delays after the leader has applied the session invalidation.
//!
//! The entry that invalidates a session carries the time at which it was proposed. Committing it
//! can take seconds with a stalled disk or a slow quorum, and meanwhile the lock holder still reads
//! that it holds the lock. The delay therefore runs from a second entry, proposed after the first
//! is applied. If the leader fails in between, its successor proposes that entry. Until then the
//! keys cannot be locked.

use std::pin::pin;
use std::time::Duration;

use model::Command;

use crate::core::Core;
use crate::write::propose;

/// The delay before a failed proposal is retried.
const RETRY: Duration = Duration::from_secs(1);

/// Starts pending lock-delays. Never returns.
pub(super) async fn run(core: &Core) {
    loop {
        let mut notified = pin!(core.lock_delays_pending.notified());
        // Register before checking, so that no notification is lost.
        notified.as_mut().enable();
        let Some(upto) = core.state.view().newest_pending_lock_delay() else {
            notified.await;
            continue;
        };
        if let Err(error) = propose(core, Command::LockDelaysBegin(upto)).await {
            tracing::warn!("cannot start lock-delays: {error}; trying again in {RETRY:?}");
            tokio::time::sleep(RETRY).await;
        }
    }
}
