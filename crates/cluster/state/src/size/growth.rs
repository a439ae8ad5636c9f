//! Estimates of the bytes by which a command changes the size of the state.

use std::collections::BTreeMap;

use model::history::{HistoryOp, Image, Revert};
use model::trust::TrustChange;
use model::{
    AclChange, AclKey, AclObject, AclOp, AclRole, AclToken, Behavior, CatalogRow, CatalogVerb,
    Check, Command, DeregisterTarget, Health, KvOp, KvParts, KvReplicationOp, KvVerb, Node,
    NodeCoordinate, Registration, RegistrationMode, Service, Text, Token, TokenDetails, TokenId,
    TxnOp, Uuid,
};

use super::rows::{
    CHECK_LINK, NAME_ENTRY, REMOVED_TOKEN, change_bytes, check_bytes, coordinate_bytes, copy_bytes,
    definition_bytes, image_bytes, key_bytes, node_bytes, query_bytes, service_bytes,
    session_bytes, token_bytes, trust_bytes,
};
use crate::budget::RowBudget;
use crate::changes::{ChangeKey, ChangeKind};
use crate::history::RowKey;
use crate::state::State;
use crate::tables::acl_policy::Definition;
use crate::tables::kv_replication::join;
use crate::view::View;

/// The most rows that the estimate of a deletion visits beside those that the command names.
const VISITED_MAX: usize = 256;

impl View {
    /// Estimates by how many bytes a prepared command changes the total of [`View::size`], if its conditions hold.
    ///
    /// It is at most 0 if no row becomes larger, and negative for the deletion of something that exists. Of a large
    /// deletion it counts the first rows only. It is 0 for restores and their undos.
    pub fn growth(&self, command: &Command) -> i64 {
        let mut estimate = Estimate {
            state: self.state(),
            budget: RowBudget::new(VISITED_MAX),
            written: BTreeMap::new(),
            service_counts: BTreeMap::new(),
            added: 0,
            freed: 0,
        };
        estimate.command(command);
        estimate.added.cast_signed() - estimate.freed.cast_signed()
    }
}

struct Estimate<'a> {
    state: &'a State,
    budget: RowBudget,
    /// The sizes of the rows that the command has written so far; 0 after a deletion.
    written: BTreeMap<RowKey, u64>,
    /// The number of services on each node that gets a check of its own, by lower-case name.
    service_counts: BTreeMap<Text, usize>,
    added: u64,
    freed: u64,
}

/// The operations on rows of all tables.
impl Estimate<'_> {
    fn command(&mut self, command: &Command) {
        match command {
            Command::KeepUnchanged(command) => self.command(command),
            Command::Kv(op) => self.kv(op),
            Command::Txn(ops) => ops.iter().for_each(|op| self.kv(op)),
            Command::CatalogTxn(ops) => ops.iter().for_each(|op| self.txn_op(op)),
            Command::KvReplication(op) => self.kv_replication(op),
            Command::Register(registration) => self.register(registration),
            Command::Deregister(request) => self.deregister(&request.node, &request.target),
            Command::Coordinates(batch) => batch.iter().for_each(|row| self.coordinate(row)),
            Command::SessionCreate(session) => {
                self.put(RowKey::Session(session.id), session_bytes(session));
                self.note_change(ChangeKind::NodeSessions, &session.node);
            }
            Command::SessionDestroy(id) | Command::SessionExpire { id, .. } => {
                self.destroy_session(*id);
            }
            Command::QuerySet(set) => {
                self.put(RowKey::Query(set.query.id), query_bytes(&set.query));
            }
            Command::QueryDelete(id) => self.remove_by_id(RowKey::Query(*id)),
            Command::Acl(op) => self.acl(op),
            Command::AclSet(token) => {
                let stored = self.state.acls.get(&token.id);
                let details = stored.and_then(|stored| stored.details.clone());
                self.put_token(&AclToken { details, ..AclToken::clone(token) });
            }
            Command::AclDelete(id) => self.remove_token(&id.0),
            Command::AclReplicate(batch) => {
                batch.changes.iter().for_each(|change| self.acl_change(change));
            }
            Command::Trust(change) => self.trust(change),
            Command::History(op) => {
                if let HistoryOp::Revert(revert) = &**op {
                    self.revert(revert);
                }
            }
            Command::LockDelaysBegin(_)
            | Command::TombstoneReap(_)
            | Command::AutopilotSet(_)
            | Command::LimitsSet(_)
            | Command::Takeover(_)
            | Command::FinishUpgrade(_)
            | Command::BackupSet(_)
            | Command::BackupRows(_)
            | Command::RestoreBegin(_)
            | Command::RestoreChunk(_)
            | Command::RestoreCommit(_) => {}
        }
    }

    /// Replaces a row by one of this size. Returns the size of the replaced one; 0 if there was none.
    fn put(&mut self, key: RowKey, bytes: u64) -> u64 {
        let before = match self.written.get(&key) {
            Some(before) => *before,
            None => self.state.row(&key).as_ref().map_or(0, image_bytes),
        };
        self.written.insert(key, bytes);
        self.added += bytes;
        self.freed += before;
        before
    }

    /// Removes a row, whose deletion is remembered in `trace` bytes. Returns whether it existed.
    fn remove(&mut self, key: RowKey, trace: u64) -> bool {
        let before = self.put(key, 0);
        // The tombstone of a tiny key may be larger than the key, but only until it is reaped.
        self.added += trace.min(before.saturating_sub(1));
        before > 0
    }

    /// Removes a session or a query.
    fn remove_by_id(&mut self, key: RowKey) {
        self.remove(key, change_bytes(size_of::<Uuid>()));
    }

    /// Adds the index of a name's last change, unless it has one.
    fn note_change(&mut self, kind: ChangeKind, name: &Text) {
        if self.state.changes.get(&ChangeKey::new(kind, &name.to_lowercase())).is_none() {
            self.added += change_bytes(name.len());
        }
    }

    fn revert(&mut self, revert: &Revert) {
        for row in &revert.rows {
            match &row.image {
                Some(Image::Service(node, service)) => self.put_service(node, service),
                Some(image) => _ = self.put(RowKey::of(image), image_bytes(image)),
                None => match self.state.named_row(row.kind, &row.name) {
                    Some(Image::Kv(entry)) => self.delete_key(entry.key()),
                    Some(Image::Token(token)) => self.remove_token(&token.id),
                    Some(image) => _ = self.remove(RowKey::of(&image), 0),
                    None => {}
                },
            }
        }
    }
}

/// The operations on keys and sessions.
impl Estimate<'_> {
    fn kv(&mut self, op: &KvOp) {
        let state = self.state;
        let written =
            KvParts { key: &op.key, value: &op.value, flags: op.flags, ..KvParts::default() };
        let written = match op.verb {
            KvVerb::Set | KvVerb::Cas(_) => {
                let session = state.kv.get(&op.key).and_then(model::KvEntry::session);
                KvParts { session, ..written }
            }
            KvVerb::Lock(_) => KvParts { session: Some(Uuid::max()), ..written },
            KvVerb::Unlock(_) => KvParts { lock_index: 1, ..written },
            KvVerb::Delete | KvVerb::DeleteCas(_) => return self.delete_key(&op.key),
            KvVerb::DeleteTree => {
                for entry in state.kv.with_prefix(&op.key) {
                    self.delete_key(entry.key());
                    if !self.budget.spend(1) {
                        break;
                    }
                }
                return;
            }
            KvVerb::Get
            | KvVerb::GetTree
            | KvVerb::CheckIndex(_)
            | KvVerb::CheckSession(_)
            | KvVerb::GetOrEmpty
            | KvVerb::CheckNotExists => return,
        };
        self.put(RowKey::Kv(op.key.clone()), key_bytes(&written));
    }

    fn delete_key(&mut self, key: &[u8]) {
        let tombstone = self.state.tombstones.rows().growth(key);
        self.remove(RowKey::Kv(key.into()), tombstone);
    }

    fn kv_replication(&mut self, op: &KvReplicationOp) {
        let replicas = &self.state.kv_replicas.by_prefix;
        match op {
            KvReplicationOp::Apply(batch) => {
                let prefix = &batch.target_prefix;
                let replica = replicas.get(prefix);
                for (suffix, value, flags) in &batch.set {
                    let key = join(prefix, suffix);
                    self.kv(&KvOp { verb: KvVerb::Set, key, value: value.clone(), flags: *flags });
                    if replica.is_none_or(|replica| !replica.copies.contains_key(suffix)) {
                        self.added += copy_bytes(suffix);
                    }
                }
                batch.delete.iter().for_each(|suffix| self.delete_copy(prefix, suffix));
            }
            KvReplicationOp::AcceptDeletions(prefix) => {
                let held = replicas.get(prefix).into_iter().flat_map(|replica| &replica.held);
                held.take(VISITED_MAX).for_each(|suffix| self.delete_copy(prefix, suffix));
            }
            KvReplicationOp::Forget(prefix) => {
                self.freed += replicas.get(prefix).map_or(0, |replica| replica.bytes);
            }
        }
    }

    fn delete_copy(&mut self, prefix: &Text, suffix: &Text) {
        if let Some(entry) = self.state.intact_copy(prefix, suffix) {
            self.delete_key(entry.key());
            self.freed += copy_bytes(suffix);
        }
    }

    fn destroy_session(&mut self, id: Uuid) {
        let State { sessions, kv, queries, .. } = self.state;
        let Some(session) = sessions.get(id) else { return };
        self.remove_by_id(RowKey::Session(id));
        // The lock-delay of a key takes about as much as its lock.
        if session.behavior == Behavior::Delete {
            for key in self.visit(kv.locked_by(id)) {
                self.delete_key(key);
            }
        }
        for query in self.visit(queries.of_session(id)) {
            self.remove_by_id(RowKey::Query(query));
        }
    }

    /// Returns as many rows as the estimate may still visit.
    fn visit<I: Iterator>(&self, rows: I) -> Vec<I::Item> {
        self.budget.take(rows).collect()
    }
}

/// The operations on the catalog.
impl Estimate<'_> {
    fn txn_op(&mut self, op: &TxnOp) {
        let (verb, row) = match op {
            TxnOp::Kv(op) => return self.kv(op),
            TxnOp::Catalog(verb, row) => (verb, &**row),
        };
        match verb {
            CatalogVerb::Get => {}
            CatalogVerb::Set | CatalogVerb::Cas(_) => match row {
                CatalogRow::Node(node) => self.put_node(node),
                CatalogRow::Service(node, service) => self.put_service(node, service),
                CatalogRow::Check(check) => self.put_check(&check.node, check, None),
            },
            CatalogVerb::Delete | CatalogVerb::DeleteCas(_) => {
                let target = match row {
                    CatalogRow::Node(_) => DeregisterTarget::Node,
                    CatalogRow::Service(_, row) => DeregisterTarget::Service(row.id.clone()),
                    CatalogRow::Check(row) => DeregisterTarget::Check(row.check_id.clone()),
                };
                self.deregister(row.node(), &target);
            }
        }
    }

    fn register(&mut self, Registration { node, service, checks, mode, .. }: &Registration) {
        let exists = self.state.catalog.node(&node.name.to_lowercase()).is_some();
        if !exists || *mode != RegistrationMode::KeepNode {
            self.put_node(node);
        }
        if let Some(service) = service {
            self.put_service(&node.name, service);
        }
        for check in checks {
            let node = if check.node.is_empty() { &node.name } else { &check.node };
            self.put_check(node, check, service.as_ref());
        }
    }

    fn put_node(&mut self, node: &Node) {
        if self.put(RowKey::Node(node.name.to_lowercase()), node_bytes(node)) == 0 {
            self.note_change(ChangeKind::Node, &node.name);
        }
    }

    fn put_service(&mut self, node: &Text, service: &Service) {
        let catalog = &self.state.catalog;
        let node = node.to_lowercase();
        let id = service.id.to_lowercase();
        let key = RowKey::Service(node.clone(), id.clone());
        let is_new = self.put(key, service_bytes(&node, service)) == 0;
        if is_new {
            self.added += catalog.service_names().growth(service);
            self.note_change(ChangeKind::Instances, &service.name);
            let checks = catalog.checks_with_service_id(&node, &Text::default()).count();
            self.added += checks as u64 * CHECK_LINK;
            return;
        }
        let Some(stored) = catalog.service(&node, &id) else { return };
        if stored.name == service.name {
            // Only the number of tags counts, so that a failover may exchange them.
            let tags = |service: &Service| service.tags.as_ref().map_or(0, Vec::len) as u64;
            self.added += tags(service) * NAME_ENTRY;
            self.freed += tags(stored) * NAME_ENTRY;
        } else {
            self.added += catalog.service_names().growth(service);
            self.freed += catalog.service_names().shrinkage(stored);
            self.note_change(ChangeKind::Instances, &service.name);
        }
    }

    /// Writes a check. `registered` is the service that the same command writes.
    fn put_check(&mut self, node: &Text, check: &Check, registered: Option<&Service>) {
        let catalog = &self.state.catalog;
        let node_lower = node.to_lowercase();
        let service_id = check.service_id.to_lowercase();
        let service = match registered {
            Some(service) if service.id.to_lowercase() == service_id => Some(service),
            _ => catalog.service(&node_lower, &service_id).map(|service| &**service),
        };
        let service_name = service.map_or(&check.service_name, |service| &service.name).clone();
        let check = Check { node: node.clone(), service_name, ..check.clone() };
        let id = check.check_id.to_lowercase();
        let stored = catalog.check(&node_lower, &id);
        let is_new = self.put(RowKey::Check(node_lower.clone(), id), check_bytes(&check)) == 0;
        let is_custom = !check.status.is_empty() && Health::of(&check).is_none();
        // A status may be any text, and each has the index of its last change.
        if is_custom && stored.is_none_or(|stored| stored.status != check.status) {
            self.added += change_bytes(check.status.len());
        }
        let has_moved = stored.is_some_and(|stored| {
            stored.service_id.to_lowercase() != service_id
                || stored.service_name != check.service_name
        });
        if !is_new && !has_moved {
            return;
        }
        self.note_change(ChangeKind::NodeChecks, node);
        if service_id.is_empty() {
            let count = || catalog.services_of(&node_lower).count();
            let services = *self.service_counts.entry(node_lower.clone()).or_insert_with(count);
            self.added += services as u64 * CHECK_LINK;
        } else {
            self.added += CHECK_LINK;
            self.note_change(ChangeKind::ServiceChecks, &check.service_name);
        }
    }

    fn deregister(&mut self, node: &Text, target: &DeregisterTarget) {
        let State { catalog, sessions, .. } = self.state;
        let node = node.to_lowercase();
        match target {
            DeregisterTarget::Check(id) => self.remove_check(&node, &id.to_lowercase()),
            DeregisterTarget::Service(id) => {
                let id = id.to_lowercase();
                if self.remove_service(&node, &id) {
                    for (id, _) in self.visit(catalog.checks_with_service_id(&node, &id)) {
                        self.remove_check(&node, id);
                    }
                }
            }
            DeregisterTarget::Node => {
                self.remove(RowKey::Node(node.clone()), 0);
                for (id, _) in self.visit(catalog.services_of(&node)) {
                    self.remove_service(&node, id);
                }
                for check in self.visit(catalog.checks_of(&node)) {
                    self.remove_check(&node, &check.check_id.to_lowercase());
                }
                for id in self.visit(sessions.of_node(&node)) {
                    self.destroy_session(id);
                }
            }
        }
    }

    fn remove_service(&mut self, node_lower: &Text, id_lower: &Text) -> bool {
        let catalog = &self.state.catalog;
        let existed = self.remove(RowKey::Service(node_lower.clone(), id_lower.clone()), 0);
        if existed && let Some(service) = catalog.service(node_lower, id_lower) {
            self.freed += catalog.service_names().shrinkage(service);
        }
        existed
    }

    fn remove_check(&mut self, node_lower: &Text, id_lower: &Text) {
        self.remove(RowKey::Check(node_lower.clone(), id_lower.clone()), 0);
        for id in self.visit(self.state.sessions.of_check(node_lower, id_lower)) {
            self.destroy_session(id);
        }
    }

    fn coordinate(&mut self, row: &NodeCoordinate) {
        let node = row.node.to_lowercase();
        if self.state.catalog.node(&node).is_some() {
            self.added += coordinate_bytes(row);
            self.freed += self.state.coordinates.get(&node).map_or(0, coordinate_bytes);
        }
    }
}

/// The operations on tokens, their definitions, and the table of the authority.
impl Estimate<'_> {
    fn acl(&mut self, op: &AclOp) {
        let State { acls, acl_definitions, .. } = self.state;
        match op {
            AclOp::Bootstrap { token, .. }
            | AclOp::TokenCreate { token, .. }
            | AclOp::Login { token, .. } => self.create_token(token),
            AclOp::TokenUpdate(token) => self.update_token(token),
            AclOp::TokenClone { source, token } => {
                let Some(stored) = acls.by_accessor(*source) else { return };
                let mut row = stored.with_accessor(*source);
                row.id = token.secret.0.clone();
                if !token.description.is_empty() {
                    row.name = token.description.clone();
                }
                self.added += token_bytes(&row);
            }
            AclOp::TokenDelete(accessor) => {
                if let Some(token) = acls.by_accessor(*accessor) {
                    self.remove_token(&token.id);
                }
            }
            AclOp::TokensExpire { is_local, now_ms } => {
                let due = acls.expiring(*is_local).take_while(|(at_ms, _)| at_ms <= now_ms);
                for (_, token) in due.take(crate::tables::acl_token::EXPIRED_MAX) {
                    self.remove_token(&token.id);
                }
            }
            AclOp::PolicyCreate(row) | AclOp::PolicyUpdate(row) => self.put_definition(row),
            AclOp::RoleCreate(row) | AclOp::RoleUpdate(row) => {
                let privileges = acl_definitions.with_current_links(&row.privileges);
                self.put_definition(&AclRole { privileges, ..row.clone() });
            }
            AclOp::AuthMethodSet { method, .. } => self.put_definition(method),
            AclOp::BindingRuleCreate(row) | AclOp::BindingRuleUpdate(row) => {
                self.put_definition(row);
            }
            AclOp::PolicyDelete(id) => self.remove_acl(&AclKey::Policy(*id)),
            AclOp::RoleDelete(id) => self.remove_acl(&AclKey::Role(*id)),
            AclOp::AuthMethodDelete(name) => self.remove_acl(&AclKey::AuthMethod(name.clone())),
            AclOp::BindingRuleDelete(id) => self.remove_acl(&AclKey::BindingRule(*id)),
        }
    }

    fn create_token(&mut self, token: &Token) {
        let privileges = self.state.acl_definitions.with_current_links(&token.details.privileges);
        self.added += token_bytes(&AclToken {
            id: token.secret.0.clone(),
            name: token.description.clone(),
            details: Some(Box::new(TokenDetails { privileges, ..token.details.clone() })),
            ..AclToken::default()
        });
    }

    fn update_token(&mut self, token: &Token) {
        let State { acls, acl_definitions, .. } = self.state;
        let accessor = token.details.accessor;
        let Some(stored) = acls.by_accessor(accessor) else { return };
        let mut row = stored.with_accessor(accessor);
        row.name = token.description.clone();
        row.details.get_or_insert_default().privileges =
            acl_definitions.with_current_links(&token.details.privileges);
        self.put_token(&row);
    }

    fn put_token(&mut self, token: &AclToken) {
        self.put(RowKey::Token(TokenId(token.id.clone())), token_bytes(token));
    }

    fn remove_token(&mut self, id: &Text) {
        let record = if self.state.records_removals() { REMOVED_TOKEN } else { 0 };
        self.remove(RowKey::Token(TokenId(id.clone())), change_bytes(id.len()) + record);
    }

    fn put_definition<T: Definition>(&mut self, row: &T) {
        self.put(row.row_key(), definition_bytes(row));
    }

    /// Removes an object. The rules and tokens that go with an auth method are left out.
    fn remove_acl(&mut self, key: &AclKey) {
        let key = match key {
            AclKey::Token(id) => return self.remove_token(&id.0),
            AclKey::Policy(id) => RowKey::Policy(*id),
            AclKey::Role(id) => RowKey::Role(*id),
            AclKey::AuthMethod(name) => RowKey::AuthMethod(name.to_lowercase()),
            AclKey::BindingRule(id) => RowKey::BindingRule(*id),
        };
        self.remove(key, 0);
    }

    fn acl_change(&mut self, change: &AclChange) {
        match change {
            AclChange::Put(AclObject::Token(row)) => self.put_token(row),
            AclChange::Put(AclObject::Policy(row)) => self.put_definition(&**row),
            AclChange::Put(AclObject::Role(row)) => self.put_definition(&**row),
            AclChange::Put(AclObject::AuthMethod(row)) => self.put_definition(&**row),
            AclChange::Put(AclObject::BindingRule(row)) => self.put_definition(&**row),
            AclChange::Delete(key) => self.remove_acl(key),
            AclChange::DeleteRetained => {
                for key in self.visit(self.state.acl_replica.retained.keys()) {
                    self.remove_acl(key);
                }
            }
            AclChange::Retain(..) | AclChange::Suspend | AclChange::Complete(_) => {}
        }
    }

    fn trust(&mut self, change: &TrustChange) {
        for row in &change.rows {
            self.added += row.after.as_deref().map_or(0, trust_bytes);
            self.freed += row.before.as_deref().map_or(0, trust_bytes);
        }
        change.deleted_tokens.iter().for_each(|id| self.remove_token(&id.0));
        change.new_tokens.iter().for_each(|token| self.put_token(token));
    }
}
