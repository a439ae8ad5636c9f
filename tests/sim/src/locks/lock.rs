//! Clients that acquire locks and then release or abandon them.

use model::KvVerb;
use model::Text;
use rand::RngExt;

use super::LOCKS;
use super::holder::{LockClient, WriteOutcome};
use crate::history::locks::{EventKind, FreeRead, Lock};
use crate::world::ServerHandle;

pub(super) fn key(lock: Lock) -> String {
    format!("lock/{lock}")
}

impl LockClient {
    /// Acquires and releases locks until the run ends.
    pub(super) async fn use_locks(mut self) {
        while !self.world.is_stopping() {
            self.pause(30, 500).await;
            let Some(handle) = self.handle() else { continue };
            if self.session.is_none() {
                let deletes = self.rng.random_bool(0.3);
                self.create_session(&handle, deletes).await;
                continue;
            }
            if !self.keep_alive(&handle).await {
                self.act(&handle).await;
            }
        }
        self.clean_up().await;
    }

    async fn act(&mut self, handle: &ServerHandle) {
        let Some(session) = self.session.clone() else {
            return;
        };
        let first = u32::from(session.deletes);
        let lock = self.rng.random_range(first..LOCKS);
        match self.rng.random_range(0..20) {
            0..=8 => self.acquire(handle, lock).await,
            9..=11 => self.release(handle, lock).await,
            12..=16 => self.read_holder(handle, lock).await,
            17 => {
                if let Some(session) = &mut self.session {
                    session.is_abandoned = true;
                }
            }
            18 => {
                self.destroy_session(handle).await;
            }
            _ => self.poll_session(handle, &session).await,
        }
    }

    async fn acquire(&mut self, handle: &ServerHandle, lock: Lock) {
        let Some(session) = self.session.clone() else {
            return;
        };
        let called = self.world.now();
        let verb = KvVerb::Lock(Text::from(session.id.to_string()));
        match self.change(handle, verb, &key(lock), "held").await {
            WriteOutcome::Applied => {
                self.record(session.number, EventKind::Acquired(lock), called, true)
            }
            WriteOutcome::NoSession => {
                self.record(session.number, EventKind::Gone, called, true);
                self.session = None;
            }
            WriteOutcome::ConditionFailed | WriteOutcome::Unknown | WriteOutcome::Refused => {}
        }
    }

    /// Releases a lock, held or not: a release by a non-holder must fail.
    async fn release(&mut self, handle: &ServerHandle, lock: Lock) {
        let Some(session) = self.session.clone() else {
            return;
        };
        let called = self.world.now();
        let verb = KvVerb::Unlock(Text::from(session.id.to_string()));
        let done = self.change(handle, verb, &key(lock), "free").await;
        let answered = match done {
            WriteOutcome::Applied | WriteOutcome::ConditionFailed => true,
            WriteOutcome::Unknown => false,
            WriteOutcome::NoSession | WriteOutcome::Refused => return,
        };
        self.record(session.number, EventKind::Released(lock), called, answered);
    }

    /// Reads a lock and records its holder.
    async fn read_holder(&mut self, handle: &ServerHandle, lock: Lock) {
        let called = self.world.now();
        let Some(found) = self.get(handle, &key(lock)).await else {
            return;
        };
        let holder = found.as_ref().and_then(model::KvEntry::session);
        match (found, holder) {
            (Some(entry), Some(id)) => {
                let known = self.world.with(|state| state.sessions.get(&id).copied());
                // An unknown session's creation was never acknowledged, so no client has locked
                // with it.
                if let Some(session) = known {
                    let kind = EventKind::Holds {
                        lock,
                        lock_index: entry.lock_index(),
                        modify: entry.modify_index(),
                    };
                    self.record(session, kind, called, true);
                }
            }
            (_, None) | (None, _) => {
                let free = FreeRead { lock, called, returned: self.world.now() };
                self.world.record("locks", || format!("{free:?}"));
                self.world.with(|state| state.locks.free_reads.push(free));
            }
        }
    }
}
