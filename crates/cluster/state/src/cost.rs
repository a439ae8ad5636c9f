//! Estimates of the work that applying a command takes, in the rows of a [`RowBudget`].
//!
//! An estimate only decides which thread applies the command. It never affects the result.

use std::collections::BTreeSet;

use model::history::HistoryOp;
use model::{
    AclChange, AclOp, Command, DeregisterTarget, KvOp, KvVerb, Registration, Service, Session,
    Text, TxnOp, Uuid,
};

use crate::budget::RowBudget;
use crate::state::State;
use crate::tables::acl_token::EXPIRED_MAX;

/// The cost of writing a key, relative to reading a row.
const KEY: usize = 2;

/// The cost of writing a row with secondary indexes, such as a service instance or a session.
const INDEXED_ROW: usize = 8;

/// The bytes of a deleted value that are hashed for the digest in the time of reading a row.
const HASHED_BYTES: usize = 8 << 10;

/// Charges a command to a budget. The estimate itself visits no more rows than the budget has.
pub(crate) fn charge(state: &State, command: &Command, budget: &RowBudget) {
    let estimate = Estimate { state, budget };
    match command {
        Command::KeepUnchanged(command) => charge(state, command, budget),
        Command::Kv(op) => estimate.kv(op),
        Command::KvReplication(op) => estimate.add(INDEXED_ROW * state.kv_replicas.rows_of(op)),
        Command::Txn(ops) => ops.iter().for_each(|op| estimate.kv(op)),
        Command::CatalogTxn(ops) => ops.iter().for_each(|op| estimate.txn_op(op)),
        Command::Register(registration) => estimate.register(registration),
        Command::Deregister(deregistration) => {
            estimate.deregister(&deregistration.node.to_lowercase(), &deregistration.target);
        }
        Command::SessionDestroy(id) | Command::SessionExpire { id, .. } => {
            estimate.destroy_sessions([*id].into_iter());
        }
        Command::LockDelaysBegin(_) => estimate.each(state.lock_delays.iter(), KEY),
        Command::Coordinates(batch) => estimate.each(batch.iter(), KEY),
        // The deletion visits all tokens.
        Command::Acl(op) if matches!(**op, AclOp::AuthMethodDelete(_)) => {
            estimate.each(state.acls.iter(), INDEXED_ROW)
        }
        Command::Trust(change) => estimate.each(change.rows.iter(), INDEXED_ROW),
        Command::Acl(op) => estimate.acl(op),
        Command::AclReplicate(batch) => {
            estimate.each(batch.changes.iter(), INDEXED_ROW);
            if batch
                .changes
                .iter()
                .any(|it| matches!(it, AclChange::Delete(model::AclKey::AuthMethod(_))))
            {
                estimate.each(state.acls.iter(), INDEXED_ROW);
            }
            if batch.changes.contains(&AclChange::DeleteRetained) {
                estimate.each(state.acl_replica.retained.iter(), INDEXED_ROW);
            }
        }
        Command::TombstoneReap(_) => {
            estimate.each(state.tombstones.rows().numbers(), 1);
            estimate.each(state.changes.iter(), KEY);
        }
        Command::SessionCreate(session) => {
            estimate.add(INDEXED_ROW + KEY * session.checks.len());
            estimate.session_checks(session);
        }
        // The size of a template doesn't bound the work of compiling it.
        Command::QuerySet(set) if !set.query.template.kind.is_empty() => estimate.add(usize::MAX),
        // A revert may complete earlier parts, or compile a template.
        Command::History(op) if matches!(**op, HistoryOp::Revert(_)) => estimate.add(usize::MAX),
        // It may load, search or free the states that restores have replaced.
        Command::History(_) if !state.restores.kept.is_empty() => estimate.add(usize::MAX),
        Command::AclSet(_)
        | Command::History(_)
        | Command::AutopilotSet(_)
        | Command::LimitsSet(_)
        | Command::Takeover(_)
        | Command::FinishUpgrade(_)
        | Command::BackupSet(_)
        | Command::BackupRows(_)
        | Command::AclDelete(_)
        | Command::QuerySet(_)
        | Command::QueryDelete(_) => estimate.add(INDEXED_ROW),
        // Even the first of these may free the rows of an abandoned restore.
        Command::RestoreBegin(_) | Command::RestoreChunk(_) | Command::RestoreCommit(_) => {
            estimate.add(usize::MAX);
        }
    }
}

fn tag_count(service: &Service) -> usize {
    service.tags.as_ref().map_or(0, Vec::len)
}

struct Estimate<'a> {
    state: &'a State,
    budget: &'a RowBudget,
}

impl Estimate<'_> {
    fn add(&self, rows: usize) {
        self.budget.spend(rows);
    }

    fn each(&self, mut rows: impl Iterator, cost: usize) {
        while rows.next().is_some() && self.budget.spend(cost) {}
    }

    fn acl(&self, op: &AclOp) {
        let rows = if matches!(op, AclOp::TokensExpire { .. }) { EXPIRED_MAX } else { 1 };
        self.add(INDEXED_ROW * rows);
    }

    fn kv(&self, op: &KvOp) {
        self.add(KEY);
        if matches!(op.verb, KvVerb::DeleteTree | KvVerb::GetTree) {
            let mut costs =
                self.state.kv.with_prefix(&op.key).map(|it| KEY + it.value().len() / HASHED_BYTES);
            while costs.next().is_some_and(|cost| self.budget.spend(cost)) {}
        }
    }

    fn txn_op(&self, op: &TxnOp) {
        match op {
            TxnOp::Kv(op) => self.kv(op),
            TxnOp::Catalog(_, row) if row.node().is_empty() => {
                self.each(self.state.catalog.nodes(), 1)
            }
            // No operation costs more than the removal of its node.
            TxnOp::Catalog(_, row) => {
                self.deregister(&row.node().to_lowercase(), &DeregisterTarget::Node)
            }
        }
    }

    fn register(&self, registration: &Registration) {
        let State { catalog, sessions, .. } = self.state;
        let Registration { node, service, checks, .. } = registration;
        let name = node.name.to_lowercase();
        self.add(INDEXED_ROW * (usize::from(service.is_some()) + checks.len()).max(1));
        // An instance is built once, however many of its rows the registration has.
        let mut charged = BTreeSet::new();
        let mut charge_once = |node: &Text, id: Text| {
            if charged.insert((node.clone(), id.clone())) {
                self.instances(node, &id);
            }
        };
        // All instances on a node contain the node and its own checks.
        if !registration.keeps_unchanged_node
            || !catalog.has_equal_node(node)
            || checks.iter().any(|check| check.service_id.is_empty())
        {
            charge_once(&name, Text::default());
        }
        if let Some(service) = service {
            self.add(KEY * tag_count(service));
            charge_once(&name, service.id.to_lowercase());
        }
        for check in checks.iter().take_while(|_| !self.budget.is_exceeded()) {
            let node = if check.node.is_empty() { name.clone() } else { check.node.to_lowercase() };
            charge_once(&node, check.service_id.to_lowercase());
            if let Some(stored) = catalog.check(&node, &check.check_id.to_lowercase()) {
                charge_once(&node, stored.service_id.to_lowercase());
            }
        }
        for check in checks.iter().filter(|check| check.is_critical()) {
            self.destroy_sessions(sessions.of_check(&name, &check.check_id.to_lowercase()));
        }
    }

    fn deregister(&self, node: &Text, target: &DeregisterTarget) {
        let State { catalog, sessions, .. } = self.state;
        self.add(INDEXED_ROW);
        match target {
            DeregisterTarget::Service(id) => {
                let id = id.to_lowercase();
                self.each(catalog.checks_with_service_id(node, &id), INDEXED_ROW);
                self.instances(node, &id);
            }
            DeregisterTarget::Check(id) => {
                if let Some(stored) = catalog.check(node, &id.to_lowercase()) {
                    self.instances(node, &stored.service_id.to_lowercase());
                }
            }
            DeregisterTarget::Node => {
                self.instances(node, &Text::default());
                self.each(catalog.checks_of(node), INDEXED_ROW);
            }
        }
        self.destroy_sessions(sessions.of_node(node));
    }

    /// Charges the instance of a service, or with an empty id all instances on the node.
    fn instances(&self, node: &Text, id: &Text) {
        let catalog = &self.state.catalog;
        let no_service = Text::default();
        if !id.is_empty() {
            if let Some(service) = catalog.service(node, id) {
                self.add(tag_count(service));
                self.each(catalog.checks_with_service_id(node, &no_service), 1);
                self.each(catalog.checks_with_service_id(node, id), 1);
            }
            return;
        }
        let mut services = catalog.services_of(node).peekable();
        if services.peek().is_none() {
            return;
        }
        self.each(catalog.checks_of(node), 1);
        let node_checks =
            self.budget.take(catalog.checks_with_service_id(node, &no_service)).count();
        for (_, service) in services {
            if !self.budget.spend(INDEXED_ROW + tag_count(service) + node_checks) {
                return;
            }
        }
    }

    fn destroy_sessions(&self, ids: impl Iterator<Item = Uuid>) {
        for id in ids.take_while(|_| self.budget.spend(INDEXED_ROW)) {
            self.each(self.state.kv.locked_by(id), INDEXED_ROW);
            if let Some(session) = self.state.sessions.get(id) {
                self.session_checks(session);
            }
        }
    }

    /// Charges the search for the checks that follow a session. Each of them may end further sessions.
    fn session_checks(&self, session: &Session) {
        if session.name.is_empty() {
            return;
        }
        let node = session.node.to_lowercase();
        let mut checks = self.budget.take(self.state.catalog.checks_of(&node));
        if checks.any(|check| check.session_name() == Some(&session.name)) {
            self.add(usize::MAX);
        }
    }
}
