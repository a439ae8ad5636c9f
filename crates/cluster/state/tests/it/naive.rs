//! The naive reference model of the store.

use std::collections::{BTreeMap, BTreeSet};

use ::model::*;
use proptest::prelude::*;
use proptest::test_runner::TestCaseError;

use crate::model::unlimited_lookup;

mod part;

#[derive(Debug, Clone, PartialEq)]
struct Row {
    value: Vec<u8>,
    flags: u64,
    lock_index: u64,
    session: Option<Uuid>,
    create_index: Index,
    modify_index: Index,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Naive {
    clock_ms: u64,
    tables: BTreeMap<&'static str, Index>,
    reaped: bool,
    keys: BTreeMap<Vec<u8>, Row>,
    tombstones: BTreeMap<Vec<u8>, Index>,
    /// Lock-delays by key: `Ok(deadline)` if running, `Err((index, duration))` if pending.
    delays: BTreeMap<Vec<u8>, Result<u64, (Index, u64)>>,
    nodes: BTreeMap<Text, Node>,
    services: BTreeMap<(Text, Text), Service>,
    checks: BTreeMap<(Text, Text), Check>,
    sessions: BTreeMap<Uuid, Session>,
    tokens: BTreeMap<Text, AclToken>,
    coordinates: BTreeMap<Text, NodeCoordinate>,
    queries: BTreeMap<Uuid, PreparedQuery>,
    /// Every node there ever was.
    known: BTreeSet<Text>,
}

impl Naive {
    pub(crate) fn apply(&mut self, index: Index, entry: &LogEntry) -> Result<CommandResponse, ()> {
        self.clock_ms = self.clock_ms.max(entry.at_ms);
        let now = self.clock_ms;
        self.delays.retain(|_, delay| delay.is_err() || *delay > Ok(now));
        let kept = self.clone();
        let result = self.command(index, &entry.command);
        let is_failed_txn =
            matches!(&result, Ok(CommandResponse::Txn(outcome)) if !outcome.errors.is_empty());
        if result.is_err() || is_failed_txn {
            *self = kept;
        }
        result
    }

    fn command(&mut self, index: Index, command: &Command) -> Result<CommandResponse, ()> {
        match command {
            Command::Register(it) => self.register(index, it),
            Command::Deregister(it) => {
                let node = it.node.to_lowercase();
                match &it.target {
                    DeregisterTarget::Node => self.drop_node(index, &node),
                    DeregisterTarget::Service(id) => {
                        self.drop_service(index, &node, &id.to_lowercase())
                    }
                    DeregisterTarget::Check(id) => {
                        self.drop_check(index, &node, &id.to_lowercase())
                    }
                }
                Ok(CommandResponse::Nothing)
            }
            Command::Kv(op) => {
                let is_keyless = op.key.is_empty() && op.verb != KvVerb::DeleteTree;
                if is_keyless || !op.verb.is_write() {
                    return Err(());
                }
                if matches!(op.verb, KvVerb::Lock(_)) && self.delays.contains_key(&*op.key) {
                    return Ok(CommandResponse::Applied(false));
                }
                match self.op(index, op) {
                    Ok(_) => Ok(CommandResponse::Applied(true)),
                    Err(Failed::Condition) => Ok(CommandResponse::Applied(false)),
                    Err(Failed::Error) => Err(()),
                }
            }
            Command::Txn(ops) => Ok(CommandResponse::Txn(self.txn(index, ops))),
            Command::SessionCreate(it) => self.create_session(index, it),
            Command::SessionDestroy(id) => {
                self.end_session(index, *id);
                Ok(CommandResponse::Nothing)
            }
            Command::SessionExpire { id, term } => {
                // All of these entries are of the first term.
                if *term == 1 {
                    self.end_session(index, *id);
                }
                Ok(CommandResponse::Nothing)
            }
            Command::LockDelaysBegin(upto) => {
                for delay in self.delays.values_mut() {
                    if let Err((since, span)) = *delay
                        && since <= *upto
                    {
                        *delay = Ok(self.clock_ms + span);
                    }
                }
                Ok(CommandResponse::Nothing)
            }
            Command::AclSet(it) => {
                if it.id.is_empty() || !matches!(it.kind.name(), b"client" | b"management") {
                    return Err(());
                }
                let mut token = (**it).clone();
                let old = self.tokens.get(&token.id);
                token.create_index = old.map_or(index, |old| old.create_index);
                token.modify_index = index;
                self.tokens.insert(token.id.clone(), token);
                self.wrote("acls", index);
                Ok(CommandResponse::Id(it.id.clone()))
            }
            Command::AclDelete(TokenId(id)) => {
                if *id == "anonymous" {
                    return Err(());
                }
                if self.tokens.remove(id).is_some() {
                    self.wrote("acls", index);
                }
                Ok(CommandResponse::Nothing)
            }
            Command::QuerySet(it) => self.set_query(index, it),
            Command::QueryDelete(id) => {
                self.queries.remove(id).ok_or(())?;
                self.wrote("queries", index);
                Ok(CommandResponse::Nothing)
            }
            Command::Coordinates(batch) => {
                for row in batch {
                    if self.nodes.contains_key(&row.node.to_lowercase()) {
                        self.coordinates.insert(row.node.to_lowercase(), row.clone());
                    }
                }
                self.wrote("coordinates", index);
                Ok(CommandResponse::Nothing)
            }
            Command::TombstoneReap(upto) => {
                self.tombstones.retain(|_, at| *at > *upto);
                self.reaped = true;
                Ok(CommandResponse::Nothing)
            }
            Command::AclReplicate(_)
            | Command::Acl(_)
            | Command::CatalogTxn(_)
            | Command::RestoreBegin(_)
            | Command::KvReplication(_)
            | Command::AutopilotSet(_)
            | Command::Trust(_)
            | Command::LimitsSet(_)
            | Command::FinishUpgrade(_)
            | Command::Takeover(_)
            | Command::BackupSet(_)
            | Command::BackupRows(_)
            | Command::History(_)
            | Command::KeepUnchanged(_)
            | Command::RestoreChunk(_)
            | Command::RestoreCommit(_) => Err(()),
        }
    }

    fn wrote(&mut self, table: &'static str, index: Index) {
        self.tables.insert(table, index);
    }

    fn register(&mut self, index: Index, it: &Registration) -> Result<CommandResponse, ()> {
        let name = it.node.name.to_lowercase();
        let mut node = it.node.clone();
        node.create_index = self.nodes.get(&name).map_or(index, |old| old.create_index);
        node.modify_index = self.nodes.get(&name).map_or(index, |old| old.modify_index);
        if !it.keeps_unchanged_node || self.nodes.get(&name) != Some(&node) {
            self.nodes.insert(name.clone(), Node { modify_index: index, ..node });
            self.wrote("nodes", index);
        }
        self.known.insert(name.clone());
        if let Some(service) = &it.service {
            let place = (name.clone(), service.id.to_lowercase());
            let mut service = service.clone();
            service.create_index = self.services.get(&place).map_or(index, |old| old.create_index);
            service.modify_index = index;
            self.services.insert(place, service);
            self.wrote("services", index);
        }
        for check in &it.checks {
            let mut check = check.clone();
            if check.node.is_empty() {
                check.node = it.node.name.clone();
            }
            if check.status.is_empty() {
                check.status = Text::from("critical");
            }
            let node = check.node.to_lowercase();
            self.nodes.get(&node).ok_or(())?;
            if !check.service_id.is_empty() {
                let service = self.services.get(&(node.clone(), check.service_id.to_lowercase()));
                check.service_name = service.ok_or(())?.name.clone();
            }
            let place = (node.clone(), check.check_id.to_lowercase());
            check.create_index = self.checks.get(&place).map_or(index, |old| old.create_index);
            check.modify_index = index;
            let is_critical = check.status == "critical";
            self.checks.insert(place.clone(), check);
            self.wrote("checks", index);
            if is_critical {
                self.end_sessions_of(index, &place);
            }
        }
        Ok(CommandResponse::Nothing)
    }

    fn end_sessions_of(&mut self, index: Index, (node, check): &(Text, Text)) {
        let bound: Vec<Uuid> = self
            .sessions
            .values()
            .filter(|it| {
                it.node.to_lowercase() == *node
                    && it.checks.iter().any(|id| id.to_lowercase() == *check)
            })
            .map(|it| it.id)
            .collect();
        for id in bound {
            self.end_session(index, id);
        }
    }

    fn drop_check(&mut self, index: Index, node: &Text, id: &Text) {
        let place = (node.clone(), id.clone());
        if self.checks.remove(&place).is_some() {
            self.wrote("checks", index);
            self.end_sessions_of(index, &place);
        }
    }

    fn drop_service(&mut self, index: Index, node: &Text, id: &Text) {
        if self.services.remove(&(node.clone(), id.clone())).is_none() {
            return;
        }
        let checks: Vec<Text> = self
            .checks
            .iter()
            .filter(|((of, _), check)| of == node && check.service_id.to_lowercase() == *id)
            .map(|((_, check), _)| check.clone())
            .collect();
        for check in checks {
            self.drop_check(index, node, &check);
        }
        self.wrote("services", index);
        self.wrote("checks", index);
    }

    fn drop_node(&mut self, index: Index, node: &Text) {
        if self.nodes.remove(node).is_none() {
            return;
        }
        let services: Vec<Text> =
            self.services.keys().filter(|(of, _)| of == node).map(|(_, id)| id.clone()).collect();
        for id in services {
            self.drop_service(index, node, &id);
        }
        let checks: Vec<Text> =
            self.checks.keys().filter(|(of, _)| of == node).map(|(_, id)| id.clone()).collect();
        for id in checks {
            self.drop_check(index, node, &id);
        }
        let sessions: Vec<Uuid> = self
            .sessions
            .values()
            .filter(|it| it.node.to_lowercase() == *node)
            .map(|it| it.id)
            .collect();
        for id in sessions {
            self.end_session(index, id);
        }
        if self.coordinates.remove(node).is_some() {
            self.wrote("coordinates", index);
        }
        self.wrote("nodes", index);
    }

    fn create_session(&mut self, index: Index, it: &Session) -> Result<CommandResponse, ()> {
        let node = it.node.to_lowercase();
        if self.sessions.contains_key(&it.id) || !self.nodes.contains_key(&node) {
            return Err(());
        }
        for check in &it.checks {
            let check = self.checks.get(&(node.clone(), check.to_lowercase())).ok_or(())?;
            if check.status == "critical" {
                return Err(());
            }
        }
        let session = Session { create_index: index, modify_index: index, ..it.clone() };
        self.sessions.insert(it.id, session);
        self.wrote("sessions", index);
        Ok(CommandResponse::Id(Text::from(it.id.to_string())))
    }

    fn end_session(&mut self, index: Index, id: Uuid) {
        let Some(session) = self.sessions.remove(&id) else {
            return;
        };
        self.wrote("sessions", index);
        let held: Vec<Vec<u8>> = self
            .keys
            .iter()
            .filter(|(_, row)| row.session == Some(id))
            .map(|(key, _)| key.clone())
            .collect();
        for key in held {
            match session.behavior {
                Behavior::Release => {
                    let row = self.keys.get_mut(&key).unwrap();
                    row.session = None;
                    row.modify_index = index;
                    self.wrote("kvs", index);
                }
                Behavior::Delete => self.drop_key(index, &key),
            }
            if session.lock_delay > 0 {
                let nanos = session.lock_delay.min(60_000_000_000).unsigned_abs();
                self.delays.insert(key, Err((index, nanos.div_ceil(1_000_000))));
            }
        }
        let bound: Vec<Uuid> =
            self.queries.values().filter(|it| it.session == Some(id)).map(|it| it.id).collect();
        for id in bound {
            self.queries.remove(&id);
            self.wrote("queries", index);
        }
    }

    fn set_query(&mut self, index: Index, it: &QuerySet) -> Result<CommandResponse, ()> {
        let query = &it.query;
        let old = self.queries.get(&query.id);
        if old.is_none() && !it.create {
            return Err(());
        }
        let is_template = !query.template.kind.is_empty();
        if !query.name.is_empty() || is_template {
            let is_taken = self.queries.values().any(|other| {
                let is_found_by_name = !other.name.is_empty() || !other.template.kind.is_empty();
                other.id != query.id
                    && is_found_by_name
                    && other.name.to_lowercase() == query.name.to_lowercase()
            });
            if is_taken {
                return Err(());
            }
        }
        if query.session.is_some_and(|id| !self.sessions.contains_key(&id)) {
            return Err(());
        }
        if is_template && query.template.regexp == "(" {
            return Err(());
        }
        let stored = PreparedQuery {
            create_index: old.map_or(index, |old| old.create_index),
            modify_index: index,
            ..query.clone()
        };
        self.queries.insert(query.id, stored);
        self.wrote("queries", index);
        Ok(CommandResponse::Id(Text::from(query.id.to_string())))
    }

    fn drop_key(&mut self, index: Index, key: &[u8]) {
        if self.keys.remove(key).is_some() {
            self.tombstones.insert(key.to_vec(), index);
            self.wrote("kvs", index);
            self.wrote("tombstones", index);
        }
    }

    fn put(
        &mut self,
        index: Index,
        op: &KvOp,
        lock_index: u64,
        session: Option<Uuid>,
    ) -> Vec<TxnResult> {
        let create_index = self.keys.get(&*op.key).map_or(index, |row| row.create_index);
        let row = Row {
            value: op.value.to_vec(),
            flags: op.flags,
            lock_index,
            session,
            create_index,
            modify_index: index,
        };
        self.keys.insert(op.key.to_vec(), row);
        self.wrote("kvs", index);
        vec![self.result(&op.key, false)]
    }

    fn result(&self, key: &[u8], with_value: bool) -> TxnResult {
        TxnResult { entry: self.entry(key).unwrap(), with_value }
    }

    fn entry(&self, key: &[u8]) -> Option<KvEntry> {
        let row = self.keys.get(key)?;
        Some(KvEntry::new(&KvParts {
            key,
            value: &row.value,
            flags: row.flags,
            lock_index: row.lock_index,
            session: row.session,
            create_index: row.create_index,
            modify_index: row.modify_index,
        }))
    }

    fn op(&mut self, index: Index, op: &KvOp) -> Result<Vec<TxnResult>, Failed> {
        let row = self.keys.get(&*op.key).cloned();
        let condition = |holds: bool| {
            if holds { Ok(()) } else { Err(Failed::Condition) }
        };
        let holder = row.as_ref().and_then(|row| row.session);
        match &op.verb {
            KvVerb::Set => Ok(self.put(index, op, 0, holder)),
            KvVerb::Cas(at) => {
                condition(row.map_or(0, |row| row.modify_index) == *at)?;
                Ok(self.put(index, op, 0, holder))
            }
            KvVerb::Lock(typed) => {
                let id = parse_uuid(typed).ok_or(Failed::Error)?;
                self.sessions.get(&id).ok_or(Failed::Error)?;
                condition(holder.is_none_or(|holder| holder == id))?;
                let count = row.map_or(0, |row| row.lock_index);
                let count = if holder.is_none() { count + 1 } else { count };
                Ok(self.put(index, op, count, Some(id)))
            }
            KvVerb::Unlock(typed) => {
                if typed.is_empty() {
                    return Err(Failed::Error);
                }
                condition(holder.is_some() && holder == parse_uuid(typed))?;
                Ok(self.put(index, op, row.map_or(0, |row| row.lock_index), None))
            }
            KvVerb::Delete => {
                self.drop_key(index, &op.key);
                Ok(vec![])
            }
            KvVerb::DeleteCas(at) => {
                condition(row.is_none_or(|row| row.modify_index == *at))?;
                self.drop_key(index, &op.key);
                Ok(vec![])
            }
            KvVerb::DeleteTree => {
                for key in self.under(&op.key) {
                    self.drop_key(index, &key);
                }
                Ok(vec![])
            }
            KvVerb::Get => {
                condition(row.is_some())?;
                Ok(vec![self.result(&op.key, true)])
            }
            KvVerb::GetOrEmpty => {
                let empty = KvEntry::new(&KvParts { key: &op.key, ..KvParts::default() });
                Ok(vec![TxnResult {
                    entry: self.entry(&op.key).unwrap_or(empty),
                    with_value: true,
                }])
            }
            KvVerb::CheckNotExists => condition(row.is_none()).map(|()| vec![]),
            KvVerb::GetTree => {
                Ok(self.under(&op.key).iter().map(|key| self.result(key, true)).collect())
            }
            KvVerb::CheckIndex(at) => {
                condition(row.is_some_and(|row| row.modify_index == *at))?;
                Ok(vec![self.result(&op.key, false)])
            }
            KvVerb::CheckSession(typed) => {
                let held_by = holder.map(|id| id.to_string()).unwrap_or_default();
                condition(row.is_some() && **typed == *held_by.as_bytes())?;
                Ok(vec![self.result(&op.key, false)])
            }
        }
    }

    fn under(&self, prefix: &[u8]) -> Vec<Vec<u8>> {
        self.keys.keys().filter(|key| key.starts_with(prefix)).cloned().collect()
    }

    fn txn(&mut self, index: Index, ops: &[KvOp]) -> TxnOutcome {
        let mut outcome = TxnOutcome::default();
        let fail = |outcome: &mut TxnOutcome, op_index| {
            outcome.errors.push(TxnError { op_index, what: String::new() });
        };
        for (place, op) in ops.iter().enumerate() {
            let is_keyless = op.key.is_empty() && op.verb != KvVerb::DeleteTree;
            let is_delayed =
                matches!(op.verb, KvVerb::Lock(_)) && self.delays.contains_key(&*op.key);
            if is_keyless || is_delayed {
                fail(&mut outcome, place);
            }
        }
        if !outcome.errors.is_empty() {
            return outcome;
        }
        for (place, op) in ops.iter().enumerate() {
            match self.op(index, op) {
                Ok(results) => outcome.results.extend(results),
                Err(_) => fail(&mut outcome, place),
            }
        }
        if !outcome.errors.is_empty() {
            outcome.results.clear();
        }
        outcome
    }

    pub(crate) fn has_instance(&self, node: &Text, name: &Text) -> bool {
        self.services
            .iter()
            .any(|((of, _), service)| of == node && service.name.to_lowercase() == *name)
    }

    /// Compares every row with what the store answers.
    pub(crate) fn check_rows(
        &self,
        run_read: impl Fn(ReadRequest) -> ReadResponse,
    ) -> Result<(), TestCaseError> {
        let ReadResponse::KvList(keys) = run_read(KvList { prefix: Text::default() }.into()) else {
            unreachable!()
        };
        let expected: Vec<KvEntry> = self.keys.keys().map(|key| self.entry(key).unwrap()).collect();
        prop_assert_eq!(keys, expected);

        let ReadResponse::CatalogNodes(nodes) = run_read(CatalogNodes.into()) else {
            unreachable!()
        };
        prop_assert!(nodes.iter().map(|it| &**it).eq(self.nodes.values()), "{nodes:?}");
        for (name, node) in &self.nodes {
            let request = CatalogNode { node: name.clone() };
            let ReadResponse::CatalogNode(Some(found)) = run_read(request.into()) else {
                return Err(TestCaseError::fail("a node is missing"));
            };
            prop_assert_eq!(&*found.node, node);
            let services = self.services.iter().filter(|((of, _), _)| of == name).map(|(_, it)| it);
            prop_assert!(found.services.iter().map(|it| &**it).eq(services), "{found:?}");
            let ReadResponse::HealthNode(checks) =
                run_read(HealthNode { node: name.clone() }.into())
            else {
                unreachable!()
            };
            let expected = self.checks.iter().filter(|((of, _), _)| of == name).map(|(_, it)| it);
            prop_assert!(checks.iter().map(|it| &**it).eq(expected), "{checks:?}");
        }

        let mut tags: BTreeMap<Text, BTreeSet<Text>> = BTreeMap::new();
        for service in self.services.values() {
            tags.entry(service.name.clone())
                .or_default()
                .extend(service.tags.iter().flatten().cloned());
        }
        let expected: ServiceTags =
            tags.into_iter().map(|(name, tags)| (name, tags.into_iter().collect())).collect();
        let ReadResponse::CatalogServices(names) = run_read(CatalogServices.into()) else {
            unreachable!()
        };
        prop_assert_eq!(names, expected);

        for name in ["web", "db"] {
            let service = Text::from(name);
            for (tag, passing_only) in [(None, false), (Some("tag1"), false), (None, true)] {
                let request = HealthService {
                    service: service.clone(),
                    tag: tag.map(Text::from),
                    passing_only,
                };
                let ReadResponse::HealthService(found) = run_read(request.into()) else {
                    unreachable!()
                };
                let expected: Vec<(&Node, &Service, Vec<&Check>)> = self
                    .services
                    .iter()
                    .filter(|(_, it)| it.name.to_lowercase() == service)
                    .filter(|(_, it)| {
                        tag.is_none_or(|tag| it.tags.iter().flatten().any(|it| it == tag))
                    })
                    .map(|((node, id), it)| (&self.nodes[node], it, self.checks_for(node, id)))
                    .filter(|(_, _, checks)| {
                        !passing_only || checks.iter().all(|it| it.status == "passing")
                    })
                    .collect();
                let found: Vec<(&Node, &Service, Vec<&Check>)> = found
                    .iter()
                    .map(|it| (&*it.node, &*it.service, it.checks.iter().map(|it| &**it).collect()))
                    .collect();
                prop_assert_eq!(found, expected);
                self.check_lookup(&service, tag, passing_only, &run_read)?;
            }
            let ReadResponse::HealthChecks(checks) =
                run_read(HealthChecks { service: service.clone() }.into())
            else {
                unreachable!()
            };
            let expected =
                self.checks.values().filter(|it| it.service_name.to_lowercase() == service);
            prop_assert!(checks.iter().map(|it| &**it).eq(expected), "{checks:?}");
        }
        for state in ["passing", "warning", "critical"] {
            let ReadResponse::HealthState(checks) =
                run_read(HealthState { state: Text::from(state) }.into())
            else {
                unreachable!()
            };
            let expected = self.checks.values().filter(|it| it.status == state);
            prop_assert!(checks.iter().map(|it| &**it).eq(expected), "{checks:?}");
        }

        let ReadResponse::SessionList(sessions) = run_read(SessionList.into()) else {
            unreachable!()
        };
        prop_assert!(sessions.iter().map(|it| &**it).eq(self.sessions.values()), "{sessions:?}");
        let ReadResponse::AclList(tokens) = run_read(AclList.into()) else { unreachable!() };
        prop_assert!(tokens.iter().map(|it| &**it).eq(self.tokens.values()), "{tokens:?}");
        let ReadResponse::QueryList(queries) = run_read(QueryList.into()) else { unreachable!() };
        prop_assert!(queries.iter().map(|it| &**it).eq(self.queries.values()), "{queries:?}");
        let ReadResponse::CoordinateNodes(rows) = run_read(CoordinateNodes.into()) else {
            unreachable!()
        };
        prop_assert!(rows.iter().eq(self.coordinates.values()), "{rows:?}");
        Ok(())
    }

    /// Compares the instances of a service that may be shown.
    fn check_lookup(
        &self,
        service: &Text,
        tag: Option<&str>,
        only_passing: bool,
        run_read: impl Fn(ReadRequest) -> ReadResponse,
    ) -> Result<(), TestCaseError> {
        let request = unlimited_lookup(service, tag.map(Text::from), only_passing);
        let ReadResponse::ServiceLookup(found) = run_read(request.into()) else { unreachable!() };
        let expected: BTreeSet<(&Text, &Text, i64)> = self
            .services
            .iter()
            .filter(|(_, it)| it.name.to_lowercase() == *service)
            .filter(|(_, it)| tag.is_none_or(|tag| it.tags.iter().flatten().any(|it| it == tag)))
            .filter(|((node, id), _)| {
                let checks = self.checks_for(node, id);
                checks.iter().all(|it| it.status != "critical")
                    && (!only_passing || checks.iter().all(|it| it.status == "passing"))
            })
            .map(|((node, _), it)| (&self.nodes[node].name, &it.address, it.port))
            .collect();
        prop_assert_eq!(found.has_healthy, !expected.is_empty());
        let shown: Vec<(&Text, &Text, i64)> = found
            .endpoints
            .iter()
            .map(|it| (&it.node.name, &it.service.address, it.service.port))
            .collect();
        prop_assert_eq!(shown.len(), expected.len());
        prop_assert_eq!(shown.into_iter().collect::<BTreeSet<_>>(), expected);
        Ok(())
    }

    /// Returns the node's own checks and those of one service on it, ordered by id.
    fn checks_for(&self, node: &Text, service: &Text) -> Vec<&Check> {
        self.checks
            .iter()
            .filter(|((of, _), it)| {
                of == node && (it.service_id.is_empty() || it.service_id.to_lowercase() == *service)
            })
            .map(|(_, it)| it)
            .collect()
    }

    /// Compares a read's index with the specified one. It may be higher after tombstones are
    /// reaped.
    pub(crate) fn check_index(
        &self,
        request: &ReadRequest,
        found: Index,
    ) -> Result<(), TestCaseError> {
        let max = |tables: &[&str]| {
            tables.iter().map(|table| self.tables.get(table).copied().unwrap_or(0)).max().unwrap()
        };
        let kv_table = max(&["kvs", "tombstones"]).max(1);
        let under = |prefix: &Text| {
            if prefix.is_empty() {
                return kv_table;
            }
            let alive = self
                .keys
                .iter()
                .filter(|(key, _)| key.starts_with(prefix))
                .map(|(_, row)| row.modify_index);
            let gone = self
                .tombstones
                .iter()
                .filter(|(key, _)| key.starts_with(prefix))
                .map(|(_, at)| *at);
            alive.chain(gone).max().unwrap_or(kv_table)
        };
        let expected = match request {
            ReadRequest::KvGet(it) => {
                self.keys.get(&*it.key).map_or(kv_table, |row| row.modify_index)
            }
            ReadRequest::KvList(it) => under(&it.prefix),
            ReadRequest::KvKeys(it) => under(&it.prefix),
            ReadRequest::TxnRead(_)
            | ReadRequest::CatalogTxnRead(_)
            | ReadRequest::KvChanges(_)
            | ReadRequest::KvListPage(_)
            | ReadRequest::KvUsage(_)
            | ReadRequest::TokenGet(_)
            | ReadRequest::TokenSelf(_)
            | ReadRequest::TokenList(_)
            | ReadRequest::CatalogUsage(_)
            | ReadRequest::PolicyGet(_)
            | ReadRequest::PolicyList(_)
            | ReadRequest::RoleGet(_)
            | ReadRequest::AuthMethodGet(_)
            | ReadRequest::AuthMethodList(_)
            | ReadRequest::BindingRuleGet(_)
            | ReadRequest::BindingRuleList(_)
            | ReadRequest::TokenLinks(_)
            | ReadRequest::RoleList(_)
            | ReadRequest::AclObjects(_)
            | ReadRequest::ServiceSummaries(_)
            | ReadRequest::HealthServices(_)
            | ReadRequest::HealthRows(_)
            | ReadRequest::NodeSummaries(_)
            | ReadRequest::FailingChecks(_)
            | ReadRequest::MatchingServices(_)
            | ReadRequest::MatchingChecks(_)
            | ReadRequest::HistoryChanges(_)
            | ReadRequest::HistoryKeyCount(_)
            | ReadRequest::HistoryKv(_)
            | ReadRequest::HistoryStatus(_)
            | ReadRequest::HistoryExport(_)
            | ReadRequest::ListChanges(_)
            | ReadRequest::ListPage(_)
            | ReadRequest::KeySummaries(_) => return Ok(()),
            ReadRequest::CatalogNodes(_)
            | ReadRequest::NodeLookup(_)
            | ReadRequest::AddressLookup(_) => max(&["nodes"]),
            ReadRequest::CatalogServices(_) => max(&["services"]),
            ReadRequest::CatalogService(_) | ReadRequest::ReverseLookup(_) => {
                max(&["nodes", "services"])
            }
            ReadRequest::CatalogNode(it) => {
                let node = it.node.to_lowercase();
                if self.nodes.contains_key(&node) {
                    max(&["nodes", "services"])
                } else if self.known.contains(&node) {
                    // Consul 0.7.1 returns 0. We return the deletion index, so that clients can
                    // block on it.
                    return Ok(());
                } else {
                    0
                }
            }
            ReadRequest::HealthNode(_)
            | ReadRequest::HealthChecks(_)
            | ReadRequest::HealthState(_) => max(&["checks"]),
            ReadRequest::HealthService(_) | ReadRequest::ServiceLookup(_) => {
                max(&["nodes", "services", "checks"])
            }
            ReadRequest::SessionInfo(_)
            | ReadRequest::SessionList(_)
            | ReadRequest::SessionNode(_) => max(&["sessions"]),
            ReadRequest::AclInfo(_) | ReadRequest::AclList(_) => max(&["acls"]),
            ReadRequest::QueryGet(_) | ReadRequest::QueryList(_) | ReadRequest::QueryExplain(_) => {
                max(&["queries"])
            }
            ReadRequest::QueryExecute(_) | ReadRequest::QueryExecuteRemote(_) => {
                max(&["queries", "nodes", "services", "checks", "coordinates"])
            }
            ReadRequest::CoordinateNodes(_) | ReadRequest::CoordinateLookup(_) => {
                max(&["coordinates"])
            }
        };
        let is_right = if self.reaped { found >= expected } else { found == expected };
        prop_assert!(is_right, "{request:?} has index {found}, expected {expected}");
        Ok(())
    }
}

/// Why an operation was not done.
enum Failed {
    Condition,
    Error,
}
