//! The store as the Raft state machine.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use consensus::{
    ApplyFuture, ApplyResponse, Committed, MachineError, Payload, StateMachine, StateView,
};
use model::{Command, LogEntry, Uuid};
use store::{Effect, Store, View};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::leader::SessionTimers;
use crate::metrics;

/// Applies committed entries to the store and notifies the leader duties of their effects.
pub(crate) struct Machine {
    store: Store,
    /// Counts replacements of the whole state. Each one restarts the leader duties.
    replaced: Arc<watch::Sender<u64>>,
    timers: Arc<SessionTimers>,
    /// Notified when an invalidated session leaves lock-delays that have not started yet.
    lock_delays_pending: Arc<Notify>,
}

impl Machine {
    pub(crate) fn new(
        store: Store,
        replaced: Arc<watch::Sender<u64>>,
        timers: Arc<SessionTimers>,
        lock_delays_pending: Arc<Notify>,
    ) -> Self {
        Self { store, replaced, timers, lock_delays_pending }
    }

    fn notify_replaced(&self) {
        self.timers.state_replaced();
        self.lock_delays_pending.notify_waiters();
        self.replaced.send_modify(|count| *count += 1);
    }
}

/// Notifications to send once a batch is visible to readers.
#[derive(Default)]
struct BatchEffects {
    ended: Vec<Uuid>,
    lock_delays_pending: bool,
    replaced: bool,
}

/// Returns the TTL of the session that this command creates, if any.
fn lifetime(command: &Command) -> Option<Duration> {
    if let Command::SessionCreate(session) = command { session.lifetime() } else { None }
}

impl StateMachine for Machine {
    fn apply(&mut self, batch: Vec<Committed>) -> ApplyFuture<'_> {
        Box::pin(async move {
            let mut replies: Vec<ApplyResponse> = Vec::with_capacity(batch.len());
            let mut after = BatchEffects::default();
            for Committed { index, term, payload } in batch {
                let bytes = match payload {
                    Payload::Command(bytes) => bytes,
                    Payload::Blank | Payload::Membership => {
                        self.store.advance(index, term);
                        replies.push(Box::new(()));
                        continue;
                    }
                };
                let entry: LogEntry = wire::compact::from_slice(&bytes).map_err(|error| {
                    MachineError::new(format!("cannot decode log entry {index}: {error}"))
                })?;
                let (timing, started) = (metrics::apply_timer(&entry.command), Instant::now());
                let lifetime = lifetime(&entry.command);
                let applied = self.store.apply(index, term, entry);
                metrics::record(timing, started);
                for effect in applied.effects {
                    match effect {
                        // Start the timer before clients can see and renew the session.
                        Effect::SessionCreated { id } => self.timers.session_created(id, lifetime),
                        Effect::SessionDestroyed { id } => after.ended.push(id),
                        Effect::LockDelaysPending => after.lock_delays_pending = true,
                        Effect::StateReplaced => after.replaced = true,
                        _ => {}
                    }
                }
                replies.push(Box::new(applied.result));
            }
            let before = after.replaced.then(|| self.store.reader().view());
            self.store.publish();
            // Remove the timers only after the sessions have become invisible.
            self.timers.sessions_ended(&after.ended);
            if after.lock_delays_pending {
                self.lock_delays_pending.notify_waiters();
            }
            if let Some(before) = before {
                drop_in_background(before);
                self.notify_replaced();
            }
            Ok(replies)
        })
    }

    fn view(&mut self) -> Option<Box<dyn StateView>> {
        if self.store.has_open_restore() {
            return None;
        }
        Some(Box::new(Checkpoint(self.store.freeze())))
    }

    fn install(&mut self, source: &mut dyn io::Read) -> Result<(), MachineError> {
        self.store.install(source).map_err(|error| MachineError::new(error.to_string()))?;
        self.notify_replaced();
        Ok(())
    }
}

/// Drops a replaced state on its own thread: a million rows take a large fraction of a second.
///
/// The thread is detached, because it only frees memory.
fn drop_in_background(state: View) {
    let freed = std::thread::Builder::new().name("discard".to_owned()).spawn(move || drop(state));
    if let Err(error) = freed {
        tracing::debug!("cannot spawn a thread to free the old state: {error}");
    }
}

struct Checkpoint(View);

impl StateView for Checkpoint {
    fn write_to(self: Box<Self>, out: &mut dyn io::Write) -> io::Result<()> {
        store::checkpoint::write(&self.0, out)
    }
}
