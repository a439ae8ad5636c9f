//! Fits a snapshot to the sessions that live in the cluster, before it replaces the state or a part of it.
//!
//! Sessions and locks describe programs that run now, and no restore turns those back. A program whose session vanished
//! would give up its role. A key that returned without its holder would never end, and would block each later election.

use std::collections::{BTreeMap, BTreeSet};

use model::history::{LockRule, SessionKeys};
use model::{Behavior, KvEntry, KvParts, RestorePart, SERF_HEALTH, Section, Session, Text, Uuid};

use super::deletes_missing;
use crate::state::State;
use crate::view::View;

/// The key in the folder of a semaphore that lists the ids of its holders' sessions.
const SEMAPHORE_KEY: &[u8] = b".lock";

impl State {
    /// Changes a loaded snapshot so that its restore, or that of `part`, leaves the sessions of `live` alone.
    pub(crate) fn spare_living(
        &mut self,
        live: &Self,
        rule: LockRule,
        part: Option<&RestorePart>,
    ) -> SessionKeys {
        if live.is_blank() {
            return SessionKeys::default();
        }
        let includes = |section| part.is_none_or(|part| part.includes(section));
        let mut failed = BTreeSet::new();
        if includes(Section::Catalog) {
            failed = self.take_bound_rows(live);
        }

        let mut held = live.held_keys();
        let restores_locks = includes(Section::Sessions) && !rule.is_own_snapshot;
        let gets_lock_back = |key: &[u8], holder: Uuid| {
            restores_locks
                && !failed.contains(&holder)
                && live.sessions.get(holder).is_none()
                && !live.lock_delays.contains(key)
        };
        let mut counts = SessionKeys::default();
        let locked = Vec::from_iter(self.kv.locked_with_prefix(&Text::default()).cloned());
        for entry in locked {
            let Some(holder) = entry.session() else { continue };
            if !held.contains(entry.key()) && !gets_lock_back(entry.key(), holder) {
                let is_deleted = self.end_lock(&entry, holder);
                counts.ended += u64::from(is_deleted);
            }
        }
        if rule.writes_held_keys {
            // The value of a semaphore's key is its holders, who stay.
            held.retain(|key| live.kv.get(key).is_some_and(|entry| entry.session().is_none()));
        }
        counts.held = self.take_held_keys(live, &held, part);

        for id in failed {
            self.sessions.remove(id);
            for query in Vec::from_iter(self.queries.of_session(id)) {
                self.queries.remove(query);
            }
        }
        for session in live.sessions.iter() {
            self.sessions.insert(Session::clone(session));
        }
        counts
    }

    /// Takes the nodes of the living sessions from `live`, with the checks that depend on them or on which they depend.
    ///
    /// Their services with `EnableTagOverride` come too, with their checks. The agent would adopt the snapshot's tags instead
    /// of mending them, and Patroni's tag `primary` would stay on a replica.
    ///
    /// Returns the sessions of the snapshot that are bound to a check which has thereby failed or gone.
    fn take_bound_rows(&mut self, live: &Self) -> BTreeSet<Uuid> {
        let mut names_by_node = BTreeMap::<Text, BTreeSet<&Text>>::new();
        let mut checks = BTreeSet::new();
        for session in live.sessions.iter() {
            let node = session.node.to_lowercase();
            for id in &session.checks {
                checks.insert((node.clone(), id.to_lowercase()));
            }
            names_by_node.entry(node).or_default().insert(&session.name);
        }
        for (node, session_names) in &names_by_node {
            self.catalog.copy_node(&live.catalog, node);
            // The leader removes a node that has this check and is no member, and its sessions with it.
            checks.insert((node.clone(), Text::from(SERF_HEALTH).to_lowercase()));
            let mut services = BTreeSet::new();
            for (id, service) in live.catalog.services_of(node) {
                if service.enable_tag_override {
                    self.catalog.copy_service(&live.catalog, node, id);
                    services.insert(id);
                }
            }
            for check in live.catalog.checks_of(node) {
                let follows_session =
                    check.session_name().is_some_and(|name| session_names.contains(name));
                if follows_session || services.contains(&check.service_id.to_lowercase()) {
                    checks.insert((node.clone(), check.check_id.to_lowercase()));
                }
            }
        }
        let mut failed = BTreeSet::new();
        for (node, id) in &checks {
            self.catalog.copy_check(&live.catalog, node, id);
            if live.catalog.check(node, id).is_none_or(|check| check.is_critical()) {
                failed.extend(self.sessions.of_check(node, id));
            }
        }
        self.catalog.update_instances();
        failed.retain(|id| live.sessions.get(*id).is_none());
        failed
    }

    /// Returns the keys that its sessions have locked, and the key of each semaphore in which one of them has a slot.
    fn held_keys(&self) -> BTreeSet<Text> {
        let mut held = BTreeSet::new();
        for session in self.sessions.iter() {
            let id = session.id.to_string();
            for key in self.kv.locked_by(session.id) {
                held.insert(key.clone());
                // A contender locks a key of its own in the semaphore's folder. Libraries differ in the form of the list.
                let folder_length = memchr::memrchr(b'/', key).map_or(0, |slash| slash + 1);
                let semaphore = Text::from([&key[..folder_length], SEMAPHORE_KEY].concat());
                if !held.contains(&semaphore)
                    && let Some(holders) = self.kv.get(&semaphore)
                    && memchr::memmem::find(holders.value(), id.as_bytes()).is_some()
                {
                    held.insert(semaphore);
                }
            }
        }
        held
    }

    /// Deletes or releases a locked key, as the end of its holder would. Returns whether it is deleted.
    fn end_lock(&mut self, entry: &KvEntry, holder: Uuid) -> bool {
        let behavior = self.sessions.get(holder).map(|session| session.behavior);
        match behavior {
            Some(Behavior::Delete) => {
                self.kv.remove(entry.key());
                true
            }
            Some(Behavior::Release) | None => {
                self.kv.insert(KvEntry::new(&KvParts { session: None, ..entry.parts() }));
                false
            }
        }
    }

    /// Takes the held keys from `live` that the restore would write or delete. Returns their number.
    fn take_held_keys(
        &mut self,
        live: &Self,
        held: &BTreeSet<Text>,
        part: Option<&RestorePart>,
    ) -> u64 {
        let prefixes = part.map_or_else(|| vec![Text::default()], RestorePart::target_prefixes);
        let replaces = part.is_none_or(|part| deletes_missing(part.mode()));
        let mut count = 0;
        for entry in held.iter().filter_map(|key| live.kv.get(key)) {
            let is_in_part = prefixes.iter().any(|prefix| entry.key().starts_with(prefix));
            if is_in_part && (replaces || self.kv.get(entry.key()).is_some()) {
                self.kv.insert(entry.clone());
                count += 1;
            }
        }
        count
    }
}

impl View {
    /// Returns this loaded snapshot as its whole restore into `live` leaves sessions and locks.
    pub fn sparing_living(&self, live: &Self, rule: LockRule) -> (Self, SessionKeys) {
        let mut state = self.state().clone();
        let counts = state.spare_living(live.state(), rule, None);
        (Self::new(0, state), counts)
    }
}
