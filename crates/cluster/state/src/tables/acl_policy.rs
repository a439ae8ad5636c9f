//! The tables of ACL policies and roles. They share the index of the token table.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use model::{
    AclLink, AclPolicy, AclRole, AclWritten, AuthMethod, BindingRule, Error, Index, Privileges,
    RestoreMode, Text, Uuid,
};
use serde::Serialize;

use crate::apply::Applier;
use crate::digest::{RowSum, hash_row};
use crate::history::RowKey;
use crate::restore::deletes_missing;
use crate::size::memory::Heap;
use crate::size::rows::definition_bytes;

/// The policies, roles, auth methods and binding rules. Each change allocates a new value, so its address identifies a version.
#[derive(Debug, Clone, Default)]
pub struct AclDefinitions {
    pub(crate) policies: Definitions<AclPolicy>,
    pub(crate) roles: Definitions<AclRole>,
    pub(crate) auth_methods: Definitions<AuthMethod>,
    pub(crate) binding_rules: Definitions<BindingRule>,
}

/// A policy, role, auth method or binding rule.
pub(crate) trait Definition: Clone + PartialEq + Serialize + Heap + 'static {
    /// The name of the kind in errors.
    const KIND: &str;
    fn id(&self) -> Uuid;
    fn row_key(&self) -> RowKey;
    /// Returns whether other datacenters replicate it.
    fn is_global(&self) -> bool;
    fn name(&self) -> &Text;
    fn create_index(&self) -> Index;
    fn with_indexes(&self, create_index: Index, modify_index: Index) -> Self;
    /// Returns the rows that exist without being stored. A stored row with the same id replaces one.
    fn built_in() -> &'static [Arc<Self>];
    fn table(all: &AclDefinitions) -> &Definitions<Self>;
    fn table_mut(all: &mut AclDefinitions) -> &mut Definitions<Self>;
}

macro_rules! definition {
    ($row:ty, $kind:literal, $table:ident, $built_in:expr,
     |$it:ident| { id: $id:expr, name: $name:expr, key: $key:expr, is_global: $is_global:expr }) => {
        impl Definition for $row {
            const KIND: &str = $kind;
            fn row_key(&$it) -> RowKey {
                $key
            }
            fn is_global(&$it) -> bool {
                $is_global
            }
            fn id(&$it) -> Uuid {
                $id
            }
            fn name(&$it) -> &Text {
                $name
            }
            fn create_index(&self) -> Index {
                self.create_index
            }
            fn with_indexes(&self, create_index: Index, modify_index: Index) -> Self {
                Self { create_index, modify_index, ..self.clone() }
            }
            fn built_in() -> &'static [Arc<Self>] {
                $built_in
            }
            fn table(all: &AclDefinitions) -> &Definitions<Self> {
                &all.$table
            }
            fn table_mut(all: &mut AclDefinitions) -> &mut Definitions<Self> {
                &mut all.$table
            }
        }
    };
}

pub(super) use definition;

definition!(AclPolicy, "Policy", policies, Self::built_in(), |self| {
    id: self.id,
    name: &self.name,
    key: RowKey::Policy(self.id),
    is_global: true
});
definition!(AclRole, "Role", roles, &[], |self| {
    id: self.id,
    name: &self.name,
    key: RowKey::Role(self.id),
    is_global: true
});

/// Policies or roles, by id and by name.
#[derive(Debug, Clone, Default)]
pub(crate) struct Definitions<T> {
    rows: OrdMap<Uuid, Arc<T>>,
    /// Lower-case names. A replica may have a name twice, while it catches up or retains rows.
    names: OrdSet<(Text, Uuid)>,
    /// The digest of the rows.
    pub(crate) sum: RowSum,
    /// The memory of the rows and their indexes.
    pub(crate) bytes: u64,
}

impl<T: Definition> Definitions<T> {
    fn insert(&mut self, row: T) {
        self.remove(row.id());
        self.sum.add(hash_row(&row));
        self.bytes += definition_bytes(&row);
        self.names.insert((row.name().to_lowercase(), row.id()));
        self.rows.insert(row.id(), Arc::new(row));
    }

    fn remove(&mut self, id: Uuid) {
        if let Some(row) = self.rows.remove(&id) {
            self.sum.subtract(hash_row(&*row));
            self.bytes -= definition_bytes(&*row);
            self.names.remove(&(row.name().to_lowercase(), id));
        }
    }

    /// Returns the stored rows, sorted by id.
    pub(crate) fn stored(&self) -> impl Iterator<Item = &Arc<T>> {
        self.rows.values()
    }

    /// Returns the stored row with this id.
    pub(crate) fn get_stored(&self, id: Uuid) -> Option<&Arc<T>> {
        self.rows.get(&id)
    }

    fn implicit(&self) -> impl Iterator<Item = &Arc<T>> {
        T::built_in().iter().filter(|row| !self.rows.contains_key(&row.id()))
    }

    /// Returns the built-in and the stored rows.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.implicit().chain(self.stored())
    }

    fn get(&self, id: Uuid) -> Option<&Arc<T>> {
        self.rows.get(&id).or_else(|| self.implicit().find(|row| row.id() == id))
    }

    pub(crate) fn named(&self, name: &Text) -> Vec<Uuid> {
        let name = name.to_lowercase();
        let stored = self.names.range((name.clone(), Uuid::nil())..=(name.clone(), Uuid::max()));
        let implicit = self.implicit().filter(|row| *row.name() == name).map(|row| row.id());
        stored.map(|(_, id)| *id).chain(implicit).collect()
    }

    /// Returns the row that a link refers to. An ambiguous name finds nothing.
    pub(crate) fn find(&self, link: &AclLink) -> Option<&Arc<T>> {
        if !link.id.is_nil() {
            return self.get(link.id);
        }
        match self.named(&link.name)[..] {
            [id] => self.get(id),
            _ => None,
        }
    }

    /// Returns links with current names, without duplicates and without those that refer to nothing.
    fn current_links(&self, links: &[AclLink]) -> Vec<AclLink> {
        let mut seen = BTreeSet::new();
        let rows = links.iter().filter_map(|link| self.find(link));
        let distinct = rows.filter(|row| seen.insert(row.id()));
        distinct.map(|row| AclLink { id: row.id(), name: row.name().clone() }).collect()
    }

    fn check_links(&self, links: &[AclLink]) -> Result<(), Error> {
        let Some(AclLink { id, name }) = links.iter().find(|link| self.find(link).is_none()) else {
            return Ok(());
        };
        let key = if id.is_nil() { format!("name {name:?}") } else { format!("ID \"{id}\"") };
        Err(Error::Invalid(format!("No such ACL {} with {key}", T::KIND.to_lowercase())))
    }

    /// Checks that no other row has the name of this one.
    pub(crate) fn check_name(&self, row: &T) -> Result<(), Error> {
        if self.named(row.name()).iter().all(|id| *id == row.id()) {
            return Ok(());
        }
        let (kind, name) = (T::KIND, row.name());
        Err(Error::Invalid(format!("Invalid {kind}: A {kind} with Name {name:?} already exists")))
    }

    /// Returns the row that a command refers to.
    pub(super) fn require(&self, id: Uuid) -> Result<&Arc<T>, Error> {
        self.get(id).ok_or_else(|| not_found(&T::KIND.to_lowercase(), id))
    }
}

/// Returns the error for a missing object. Clients look for its last words.
pub(super) fn not_found(kind: &str, id: Uuid) -> Error {
    Error::NotFound(format!("Cannot find {kind} \"{id}\": ACL not found"))
}

impl AclDefinitions {
    /// Returns the memory of the stored rows.
    pub(crate) fn bytes(&self) -> u64 {
        self.policies.bytes + self.roles.bytes + self.auth_methods.bytes + self.binding_rules.bytes
    }

    /// Returns the built-in and the stored policies.
    pub fn all_policies(&self) -> impl Iterator<Item = &AclPolicy> {
        self.policies.iter().map(Arc::as_ref)
    }

    /// Returns the auth methods.
    pub fn all_auth_methods(&self) -> impl Iterator<Item = &AuthMethod> {
        self.auth_methods.iter().map(Arc::as_ref)
    }

    /// Returns the binding rules.
    pub fn all_binding_rules(&self) -> impl Iterator<Item = &BindingRule> {
        self.binding_rules.iter().map(Arc::as_ref)
    }

    /// Returns privileges whose links have ids and current names, without links that refer to nothing.
    pub fn with_current_links(&self, privileges: &Privileges) -> Privileges {
        Privileges {
            policies: self.policies.current_links(&privileges.policies),
            roles: self.roles.current_links(&privileges.roles),
            ..privileges.clone()
        }
    }

    /// Returns the roles.
    pub fn all_roles(&self) -> impl Iterator<Item = &AclRole> {
        self.roles.iter().map(Arc::as_ref)
    }

    /// Returns the policy with this id, which may be built in.
    pub fn policy(&self, id: Uuid) -> Option<&Arc<AclPolicy>> {
        self.policies.get(id)
    }

    /// Returns the role with this id.
    pub fn role(&self, id: Uuid) -> Option<&Arc<AclRole>> {
        self.roles.get(id)
    }

    /// Inserts or replaces a policy or role.
    pub(crate) fn insert<T: Definition>(self: &mut Arc<Self>, row: T) {
        T::table_mut(Arc::make_mut(self)).insert(row);
    }

    /// Like [`Self::with_current_links`], but fails for a link that refers to nothing.
    pub(super) fn link(&self, privileges: &Privileges) -> Result<Privileges, Error> {
        self.policies.check_links(&privileges.policies)?;
        self.roles.check_links(&privileges.roles)?;
        Ok(self.with_current_links(privileges))
    }
}

impl Applier<'_> {
    /// Creates or replaces a policy.
    pub(super) fn set_policy(&mut self, policy: &AclPolicy) -> Result<AclWritten, Error> {
        let policies = &self.state.acl_definitions.policies;
        if let Some(built_in) = AclPolicy::find_built_in(policy.id)
            && (policy.rules != policies.require(policy.id)?.rules
                || !policy.datacenters.is_empty())
        {
            return Err(Error::Invalid(format!(
                "Changing the Rules or Datacenters of the builtin {} policy is not permitted",
                built_in.name
            )));
        }
        policies.check_name(policy)?;
        let enforce = policy.enforce.or_else(|| policies.get(policy.id)?.enforce);
        let policy = AclPolicy { enforce: enforce.filter(|it| !it), ..policy.clone() };
        Ok(AclWritten::Policy(Arc::new(self.put_definition(&policy))))
    }

    /// Creates or replaces a role.
    pub(super) fn set_role(&mut self, role: AclRole) -> Result<AclWritten, Error> {
        let definitions = &self.state.acl_definitions;
        definitions.roles.check_name(&role)?;
        let role = AclRole { privileges: definitions.link(&role.privileges)?, ..role };
        Ok(AclWritten::Role(Arc::new(self.put_definition(&role))))
    }

    /// Deletes a policy or role on request.
    pub(super) fn delete_definition<T: Definition>(&mut self, id: Uuid) -> Result<(), Error> {
        let name = T::table(&self.state.acl_definitions).require(id)?.name();
        if T::built_in().iter().any(|row| row.id() == id) {
            let text = format!("Delete operation not permitted on the builtin {name} policy");
            return Err(Error::Invalid(text));
        }
        self.remove_definition::<T>(id);
        Ok(())
    }

    pub(crate) fn put_definition<T: Definition>(&mut self, row: &T) -> T {
        let before = T::table(&self.state.acl_definitions).get(row.id());
        let row = row.with_indexes(before.map_or(self.index, |row| row.create_index()), self.index);
        self.will_write(row.row_key());
        self.state.acl_definitions.insert(row.clone());
        self.touch_acls(!row.is_global());
        row
    }

    pub(crate) fn remove_definition<T: Definition>(&mut self, id: Uuid) {
        let row = T::table(&self.state.acl_definitions).get_stored(id).cloned();
        if let Some(row) = &row {
            self.will_write(row.row_key());
        }
        T::table_mut(Arc::make_mut(&mut self.state.acl_definitions)).remove(id);
        self.touch_acls(row.is_some_and(|row| !row.is_global()));
    }

    /// Writes the policies or roles of a snapshot. With [`RestoreMode::Replace`], deletes the others.
    pub(crate) fn restore_definitions<T: Definition>(
        &mut self,
        loaded: &Definitions<T>,
        mode: RestoreMode,
    ) -> Result<(), Error> {
        let before = T::table(&self.state.acl_definitions).clone();
        for row in loaded.stored() {
            let present = before.rows.get(&row.id()).map(|row| row.with_indexes(0, 0));
            if present != Some(row.with_indexes(0, 0)) {
                self.put_definition(&**row);
            }
        }
        for row in before.stored().filter(|row| !loaded.rows.contains_key(&row.id())) {
            if deletes_missing(mode) {
                self.remove_definition::<T>(row.id());
            } else if !matches!(row.row_key(), RowKey::BindingRule(_)) {
                T::table(&self.state.acl_definitions).check_name(row)?;
            }
        }
        Ok(())
    }
}
