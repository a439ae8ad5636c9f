//! The record that marks the ACL tables as a replica of another datacenter's.
//!
//! Snapshots contain the replicated tokens but not this record, so Consul 0.7.1 can restore them. Any write of a global
//! object other than by replication resets the record, because the tables may no longer match the source.

use std::sync::Arc;

use imbl::OrdMap;
use model::{
    AclChange, AclKey, AclObject, AclPolicy, AclReplicate, AclRole, AclToken, AclVersion,
    ApplyResult, BindingRule, CommandResponse, Error, Index, Retention,
};
use serde::{Deserialize, Serialize};

use crate::apply::Applier;
use crate::digest::{RowSum, hash_row};
use crate::size::memory::index_entry;
use crate::state::State;
use crate::tables::Table;
use crate::view::View;
use crate::watch::WatchSet;

/// The progress of ACL replication into this datacenter.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct AclReplica {
    /// The local index of the last batch; 0 if the tables are no replica.
    pub modify_index: Index,
    /// The last version of the source that was copied completely.
    pub version: Option<AclVersion>,
    /// Whether the replica must not be used.
    pub is_suspended: bool,
    /// Checkpoints have a separate record for each of these.
    #[serde(skip)]
    pub(crate) retained: OrdMap<AclKey, Retention>,
    /// The digest of `retained`.
    #[serde(skip)]
    pub(crate) retained_sum: RowSum,
}

impl AclReplica {
    /// Returns the memory of the records of retained objects.
    pub(crate) fn bytes(&self) -> u64 {
        self.retained.len() as u64 * index_entry::<(AclKey, Retention)>()
    }

    /// Records that an object is retained.
    pub(crate) fn retain(&mut self, key: AclKey, retention: Retention) {
        self.release(&key);
        self.retained_sum.add(hash_row(&(&key, &retention)));
        self.retained.insert(key, retention);
    }

    fn release(&mut self, key: &AclKey) {
        self.retained_sum.subtract(self.retained.remove(key).map(|old| hash_row(&(key, &old))));
    }

    /// Returns how an object is retained; `None` unless the source has lost it.
    pub fn retention(&self, key: &AclKey) -> Option<Retention> {
        self.retained.get(key).copied()
    }

    /// Returns the number of retained objects.
    pub fn retained_count(&self) -> usize {
        self.retained.len()
    }
}

/// The tables that are replicated.
const TABLES: [Table; 1] = [Table::Acls];

pub(super) fn acl_index(state: &State) -> Index {
    state.indexes.max(&TABLES).max(state.restore_index)
}

impl View {
    /// Returns the progress of ACL replication.
    pub fn acl_replica(&self) -> &AclReplica {
        &self.state().acl_replica
    }

    /// Returns the objects that are subject to replication.
    pub fn acl_objects(&self) -> impl Iterator<Item = AclObject> {
        let global = self.tokens().filter(|token| !token.is_local());
        let all = self.acl_definitions();
        let methods = all.auth_methods.stored().filter(|it| it.is_global).cloned();
        let rules = all.binding_rules.stored().filter(|it| it.is_global).cloned();
        self.stored_acl_definitions()
            .chain(methods.map(AclObject::AuthMethod))
            .chain(rules.map(AclObject::BindingRule))
            .chain(global.cloned().map(plain_token).map(AclObject::Token))
    }

    /// Returns the stored policies and roles.
    pub fn stored_acl_definitions(&self) -> impl Iterator<Item = AclObject> {
        let all = self.acl_definitions();
        let policies = all.policies.stored().cloned().map(AclObject::Policy);
        policies.chain(all.roles.stored().cloned().map(AclObject::Role))
    }

    /// Returns the index of the last change of those objects, and adds them to `watch`.
    pub fn acl_index(&self, watch: &mut WatchSet) -> Index {
        for table in TABLES {
            watch.table(table);
        }
        acl_index(self.state())
    }
}

impl Applier<'_> {
    /// Applies a batch of changes to the replica.
    pub(crate) fn replicate_acls(&mut self, batch: AclReplicate) -> ApplyResult {
        let follows_batch = self.state.acl_replica.modify_index > 0;
        if acl_index(self.state) > batch.compared_at && !follows_batch {
            return Err(Error::Unavailable("the local ACLs changed during replication".to_owned()));
        }
        // The record is set aside, since each write to a table resets it.
        let mut replica = std::mem::take(&mut self.state.acl_replica);
        for change in batch.changes {
            self.change_replica(&mut replica, change);
        }
        replica.modify_index = self.index;
        self.state.acl_replica = replica;
        Ok(CommandResponse::Nothing)
    }

    fn change_replica(&mut self, replica: &mut AclReplica, change: AclChange) {
        match change {
            AclChange::Put(object) => {
                replica.release(&object.key());
                self.put_acl_object(&object);
            }
            AclChange::Delete(key) => {
                replica.release(&key);
                self.delete_acl_object(&key);
            }
            AclChange::Retain(key, retention) => {
                if self.has_acl_object(&key) {
                    replica.retain(key, retention);
                }
            }
            AclChange::DeleteRetained => {
                replica.retained_sum = RowSum::default();
                for (key, _) in std::mem::take(&mut replica.retained) {
                    self.delete_acl_object(&key);
                }
            }
            AclChange::Suspend => replica.is_suspended = true,
            AclChange::Complete(version) => {
                replica.version = Some(version);
                replica.is_suspended = false;
            }
        }
    }

    fn has_acl_object(&self, key: &AclKey) -> bool {
        match key {
            AclKey::Token(id) => self.state.acls.get(&id.0).is_some(),
            AclKey::Policy(id) => self.state.acl_definitions.policy(*id).is_some(),
            AclKey::Role(id) => self.state.acl_definitions.role(*id).is_some(),
            AclKey::AuthMethod(name) => self.state.acl_definitions.auth_method(name).is_some(),
            AclKey::BindingRule(id) => self.state.acl_definitions.binding_rule(*id).is_some(),
        }
    }

    fn put_acl_object(&mut self, object: &AclObject) {
        match object {
            AclObject::Policy(policy) => drop(self.put_definition(&**policy)),
            AclObject::Role(role) => drop(self.put_definition(&**role)),
            AclObject::AuthMethod(method) if self.has_own_method(&method.name) => {}
            AclObject::AuthMethod(method) => drop(self.put_definition(&**method)),
            AclObject::BindingRule(rule) => drop(self.put_definition(&**rule)),
            AclObject::Token(token) => {
                let before = self.state.acls.get(&token.id);
                let create_index = before.map_or(self.index, |before| before.create_index);
                self.put_token(AclToken { create_index, ..(**token).clone() });
            }
        }
    }

    fn delete_acl_object(&mut self, key: &AclKey) {
        match key {
            AclKey::Token(id) => self.remove_token(&id.0),
            AclKey::Policy(id) => self.remove_definition::<AclPolicy>(*id),
            AclKey::Role(id) => self.remove_definition::<AclRole>(*id),
            AclKey::AuthMethod(name) if self.has_own_method(name) => {}
            AclKey::AuthMethod(name) => self.remove_auth_method(name),
            AclKey::BindingRule(id) => self.remove_definition::<BindingRule>(*id),
        }
    }

    /// Returns whether this datacenter has a method of its own in place of the replicated one.
    fn has_own_method(&self, name: &[u8]) -> bool {
        self.state.acl_definitions.auth_method(name).is_some_and(|method| !method.is_global)
    }
}

/// Returns a token as other datacenters get it: without the spelling of its accessor, and without the subject of its
/// login, which its description has too.
pub(crate) fn plain_token(mut token: Arc<AclToken>) -> Arc<AclToken> {
    if token.details.as_ref().is_some_and(|it| !it.subject.is_empty() || it.capitals != 0) {
        let details = Arc::make_mut(&mut token).details.get_or_insert_default();
        details.subject = model::Text::default();
        details.capitals = 0;
    }
    token
}
