//! Clients that acquire semaphore slots, following the recipe of Consul's Go client.
//!
//! Each client locks its own contender key, and one shared key lists the holders. To acquire a
//! slot, a client reads all of them, prunes holders whose contender key has no session, and adds
//! itself with a check-and-set if there is room.

use std::collections::BTreeSet;

use model::{KvEntry, KvList, KvVerb, Text};
use rand::RngExt;
use rpc::{Consistency, ReadOptions};

use super::holder::{LockClient, OwnSession, WriteOutcome};
use super::{LIMIT, TIMEOUT};
use crate::history::locks::{EventKind, Semaphore};
use crate::world::{CallOutcome, ServerHandle};

const SEMAPHORE: Semaphore = 0;

const PREFIX: &str = "semaphore/";

const LIST: &str = "semaphore/.lock";

impl LockClient {
    /// Acquires and releases the semaphore until the run ends.
    pub(super) async fn use_semaphore(mut self) {
        let mut is_contending = false;
        let mut is_inside = false;
        while !self.world.is_stopping() {
            self.pause(30, 500).await;
            let Some(handle) = self.handle() else { continue };
            let Some(session) = self.session.clone() else {
                (is_contending, is_inside) = (false, false);
                self.create_session(&handle, true).await;
                continue;
            };
            if self.keep_alive(&handle).await {
                continue;
            }
            if !is_contending {
                is_contending = self.contend(&handle, &session).await;
                continue;
            }
            match self.rng.random_range(0..12) {
                0..=8 if !is_inside => is_inside = self.enter(&handle, &session).await,
                0..=2 if is_inside => is_inside = !self.leave(&handle, &session).await,
                9 => {
                    if let Some(session) = &mut self.session {
                        session.is_abandoned = true;
                    }
                }
                10 => {
                    self.destroy_session(&handle).await;
                }
                _ => {}
            }
        }
        self.clean_up().await;
    }

    /// Creates and locks the contender key.
    async fn contend(&mut self, handle: &ServerHandle, session: &OwnSession) -> bool {
        let id = session.id.to_string();
        let called = self.world.now();
        let verb = KvVerb::Lock(Text::from(id.as_str()));
        match self.change(handle, verb, &format!("{PREFIX}{id}"), "").await {
            WriteOutcome::Applied => true,
            WriteOutcome::NoSession => {
                self.record(session.number, EventKind::Gone, called, true);
                self.session = None;
                false
            }
            WriteOutcome::ConditionFailed | WriteOutcome::Unknown | WriteOutcome::Refused => false,
        }
    }

    /// Returns the listed holders, the live contenders and the list's modify index.
    async fn read(
        &mut self,
        handle: &ServerHandle,
    ) -> Option<(BTreeSet<String>, BTreeSet<String>, u64)> {
        let options = ReadOptions {
            consistency: if self.rng.random_bool(0.5) {
                Consistency::Consistent
            } else {
                Consistency::Default
            },
            ..ReadOptions::default()
        };
        let query = KvList { prefix: Text::from(PREFIX) };
        let call = handle.cluster.read(query, options);
        let CallOutcome::Answer(found) = self.world.call(handle, TIMEOUT, call).await else {
            return None;
        };
        let is_list = |entry: &&KvEntry| entry.key() == LIST.as_bytes();
        let list = found.response.iter().find(is_list);
        let inside = list.map_or_else(BTreeSet::new, |entry| {
            let text = String::from_utf8_lossy(entry.value());
            text.split_whitespace().map(str::to_owned).collect()
        });
        let alive = (found.response.iter())
            .filter_map(|entry| Some(entry.session()?.to_string()))
            .collect();
        Some((inside, alive, list.map_or(0, KvEntry::modify_index)))
    }

    /// Tries to acquire a slot. Returns whether the client may hold one.
    async fn enter(&mut self, handle: &ServerHandle, session: &OwnSession) -> bool {
        let Some((mut inside, alive, index)) = self.read(handle).await else {
            return false;
        };
        let id = session.id.to_string();
        inside.retain(|other| alive.contains(other));
        if inside.contains(&id) {
            // An earlier, unanswered attempt succeeded.
            return true;
        }
        if inside.len() >= LIMIT || !alive.contains(&id) {
            return false;
        }
        inside.insert(id);
        let called = self.world.now();
        match self.write_list(handle, index, &inside).await {
            WriteOutcome::Applied => {
                self.record(session.number, EventKind::Entered(SEMAPHORE), called, true);
                true
            }
            WriteOutcome::ConditionFailed
            | WriteOutcome::NoSession
            | WriteOutcome::Unknown
            | WriteOutcome::Refused => false,
        }
    }

    /// Tries to release the slot. Returns whether it is certainly released.
    async fn leave(&mut self, handle: &ServerHandle, session: &OwnSession) -> bool {
        let Some((mut inside, _, index)) = self.read(handle).await else {
            return false;
        };
        if !inside.remove(&session.id.to_string()) {
            return true;
        }
        let called = self.world.now();
        match self.write_list(handle, index, &inside).await {
            WriteOutcome::Applied => {
                self.record(session.number, EventKind::Left(SEMAPHORE), called, true);
                true
            }
            WriteOutcome::Unknown => {
                self.record(session.number, EventKind::Left(SEMAPHORE), called, false);
                false
            }
            WriteOutcome::ConditionFailed | WriteOutcome::NoSession | WriteOutcome::Refused => {
                false
            }
        }
    }

    async fn write_list(
        &mut self,
        handle: &ServerHandle,
        index: u64,
        inside: &BTreeSet<String>,
    ) -> WriteOutcome {
        let text: Vec<&str> = inside.iter().map(String::as_str).collect();
        self.change(handle, KvVerb::Cas(index), LIST, &text.join(" ")).await
    }
}
