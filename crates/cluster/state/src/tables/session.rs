//! The table of sessions.

use std::sync::Arc;

use gocompat::go_quoted;
use imbl::{OrdMap, OrdSet};
use model::{
    ApplyResult, Behavior, CRITICAL, Check, CommandResponse, Error, LOCK_DELAY_MAX, PASSING,
    RestoreMode, Session, Text, Uuid,
};

use crate::apply::{Applier, Effect};
use crate::changes::ChangeKind;
use crate::digest::{RowSum, hash_row};
use crate::history::RowKey;
use crate::restore::deletes_missing;
use crate::size::rows::session_bytes;
use crate::tables::Table;
use crate::tables::lock_delay::Delay;

/// The sessions by id, by node and by check.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sessions {
    rows: OrdMap<Uuid, Arc<Session>>,
    /// The sessions by node, as (lower-case node name, session).
    by_node: OrdSet<(Text, Uuid)>,
    /// The sessions by check, as (lower-case node name, lower-case check id, session).
    by_check: OrdSet<(Text, Text, Uuid)>,
    /// The digest of the rows.
    pub(crate) sum: RowSum,
    /// The memory of the rows and their indexes.
    pub(crate) bytes: u64,
}

impl Sessions {
    /// Inserts or replaces a session.
    pub(crate) fn insert(&mut self, session: Session) {
        self.remove(session.id);
        let node = session.node.to_lowercase();
        for check in &session.checks {
            self.by_check.insert((node.clone(), check.to_lowercase(), session.id));
        }
        self.by_node.insert((node, session.id));
        self.sum.add(hash_row(&session));
        self.bytes += session_bytes(&session);
        self.rows.insert(session.id, Arc::new(session));
    }

    /// Gives the sessions of a snapshot, which has all checks in one list, the lists that they have in the replaced state.
    pub(crate) fn keep_lists(&mut self, live: &Self) {
        for before in live.iter().filter(|it| it.lists.is_some()) {
            if let Some(saved) = self.get(before.id).filter(|it| it.checks == before.checks) {
                let session = Session { lists: before.lists, ..Session::clone(saved) };
                self.insert(session);
            }
        }
    }

    /// Removes a session.
    pub(crate) fn remove(&mut self, id: Uuid) -> Option<Arc<Session>> {
        let session = self.rows.remove(&id)?;
        self.sum.subtract(hash_row(&*session));
        self.bytes -= session_bytes(&session);
        let node = session.node.to_lowercase();
        for check in &session.checks {
            self.by_check.remove(&(node.clone(), check.to_lowercase(), id));
        }
        self.by_node.remove(&(node, id));
        Some(session)
    }

    /// Returns the session with this id.
    pub(crate) fn get(&self, id: Uuid) -> Option<&Arc<Session>> {
        self.rows.get(&id)
    }

    /// Returns all sessions, sorted by id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.rows.values()
    }

    /// Returns the ids of a node's sessions, sorted.
    pub(crate) fn of_node(&self, node_lower: &Text) -> impl Iterator<Item = Uuid> {
        self.by_node
            .range((node_lower.clone(), Uuid::nil())..)
            .take_while(move |(node, _)| node == node_lower)
            .map(|(_, id)| *id)
    }

    /// Returns the ids of the sessions that are bound to a check, sorted.
    pub(crate) fn of_check(
        &self,
        node_lower: &Text,
        check_lower: &Text,
    ) -> impl Iterator<Item = Uuid> {
        self.by_check
            .range((node_lower.clone(), check_lower.clone(), Uuid::nil())..)
            .take_while(move |(node, check, _)| node == node_lower && check == check_lower)
            .map(|(_, _, id)| *id)
    }
}

impl Applier<'_> {
    /// Creates a session.
    pub(crate) fn create_session(&mut self, mut session: Session) -> ApplyResult {
        if session.id.is_nil() {
            return Err(Error::invalid("missing session id"));
        }
        if self.state.sessions.get(session.id).is_some() {
            return Err(Error::invalid(format!("session {} already exists", session.id)));
        }
        if session.node.is_empty() {
            return Err(Error::invalid("Must provide Node"));
        }
        let node = session.node.to_lowercase();
        if self.state.catalog.node(&node).is_none() {
            return Err(Error::invalid("Missing node registration"));
        }
        for id in &session.checks {
            let Some(check) = self.state.catalog.check(&node, &id.to_lowercase()) else {
                return Err(Error::invalid(format!("Missing check '{id}' registration")));
            };
            // Such a check is critical until its session exists.
            if check.is_critical() && check.session_name().is_none() {
                return Err(Error::invalid(format!("Check '{id}' is in critical state")));
            }
        }
        session.create_index = self.index;
        session.modify_index = self.index;
        let id = session.id;
        self.set_session_checks(&session, PASSING, "in force");
        self.will_write(RowKey::Session(id));
        self.state.sessions.insert(session);
        self.touch_table(Table::Sessions);
        self.notify(ChangeKind::Session, id.as_bytes());
        self.record_change(ChangeKind::NodeSessions, &node);
        self.push_effect(Effect::SessionCreated { id });
        Ok(CommandResponse::Id(Text::from(id.to_string())))
    }

    /// Destroys a session, and those that are bound to the checks which fail with it.
    pub(crate) fn destroy_session(&mut self, id: Uuid) {
        // Such a chain may be too long for recursion.
        let mut ending = vec![id];
        while let Some(id) = ending.pop() {
            self.will_write(RowKey::Session(id));
            let Some(session) = self.state.sessions.remove(id) else { continue };
            self.end_session(&session);
            let node = session.node.to_lowercase();
            for check in self.set_session_checks(&session, CRITICAL, "is invalid") {
                ending.extend(self.state.sessions.of_check(&node, &check.check_id.to_lowercase()));
            }
        }
    }

    /// Sets the status of the checks of its node that follow a session by its name, and returns them.
    fn set_session_checks(&mut self, session: &Session, status: &str, outcome: &str) -> Vec<Check> {
        if session.name.is_empty() {
            return Vec::new();
        }
        let node = session.node.to_lowercase();
        let checks: Vec<Check> = (self.state.catalog.checks_of(&node))
            .filter(|check| check.session_name() == Some(&session.name))
            .map(|check| Check {
                status: status.into(),
                output: format!("Session '{}' {outcome}", session.id).into(),
                ..Check::clone(check)
            })
            .collect();
        for check in &checks {
            self.store_check(&check.node, check);
        }
        checks
    }

    /// Releases or deletes the keys of a removed session, starts their lock-delay, and deletes its prepared queries.
    fn end_session(&mut self, session: &Session) {
        let id = session.id;
        self.touch_table(Table::Sessions);
        self.record_change(ChangeKind::Session, id.as_bytes());
        self.record_change(ChangeKind::NodeSessions, &session.node.to_lowercase());
        self.push_effect(Effect::SessionDestroyed { id });
        self.record_deletion();

        let first_key = |applier: &Self| applier.state.kv.locked_by(id).next().cloned();
        let delay = lock_delay_ms(session).map(|span_ms| Delay::Pending {
            log_index: self.state.log_index,
            duration_ms: span_ms,
        });
        if delay.is_some() && first_key(self).is_some() {
            self.push_effect(Effect::LockDelaysPending);
        }
        // Both behaviors end the lock of the key.
        while let Some(key) = first_key(self) {
            match session.behavior {
                Behavior::Release => self.release_key(&key),
                Behavior::Delete => self.delete_key(&key),
            }
            if let Some(delay) = delay {
                self.state.lock_delays.insert(&key, delay);
            }
        }

        let queries: Vec<Uuid> = self.state.queries.of_session(id).collect();
        for query in queries {
            self.remove_query(query);
        }
    }

    /// Creates the sessions of a snapshot. With [`RestoreMode::Replace`], destroys the others.
    ///
    /// The node and checks of a session must exist, as for a new session. Otherwise nothing would ever destroy it.
    pub(crate) fn restore_sessions(
        &mut self,
        loaded: &Sessions,
        mode: RestoreMode,
    ) -> Result<(), Error> {
        if deletes_missing(mode) {
            let rows = self.state.sessions.iter().map(|session| session.id);
            let removed: Vec<Uuid> = rows.filter(|id| loaded.get(*id).is_none()).collect();
            for id in removed {
                self.destroy_session(id);
            }
        }
        for session in loaded.iter() {
            let id = session.id;
            if let Some(before) = self.state.sessions.get(id) {
                let as_before = Session {
                    create_index: before.create_index,
                    modify_index: before.modify_index,
                    // Snapshots have all checks in one list.
                    lists: before.lists,
                    ..(**session).clone()
                };
                if as_before == **before {
                    continue;
                }
                // A session with other properties is a different one, so the current one is destroyed.
                self.destroy_session(id);
            }
            let created = self.create_session((**session).clone());
            created.map_err(|error| {
                Error::Invalid(format!(
                    "session {id} on node {} can't be restored: {error}; nothing was changed",
                    go_quoted(&session.node)
                ))
            })?;
        }
        self.state.catalog.update_instances();
        Ok(())
    }

    /// Destroys a session whose TTL has expired, unless a new term has started since.
    pub(crate) fn expire_session(&mut self, id: Uuid, term: u64) {
        if self.state.term == term {
            self.destroy_session(id);
        }
    }

    /// Destroys the sessions that are bound to a check.
    pub(crate) fn destroy_sessions_of_check(&mut self, node_lower: &Text, check_lower: &Text) {
        let bound: Vec<Uuid> = self.state.sessions.of_check(node_lower, check_lower).collect();
        for id in bound {
            self.destroy_session(id);
        }
    }

    /// Destroys the sessions of a node that is deregistered.
    pub(crate) fn destroy_sessions_of_node(&mut self, node_lower: &Text) {
        let bound: Vec<Uuid> = self.state.sessions.of_node(node_lower).collect();
        for id in bound {
            self.destroy_session(id);
        }
    }
}

/// Returns the effective lock-delay of a session, in milliseconds; `None` if it has none.
pub(crate) fn lock_delay_ms(session: &Session) -> Option<u64> {
    let delay = u64::try_from(session.lock_delay.min(LOCK_DELAY_MAX.0)).ok()?;
    (delay > 0).then(|| delay.div_ceil(1_000_000))
}
