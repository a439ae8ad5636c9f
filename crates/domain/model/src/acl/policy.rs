//! ACL policies and roles, and the privileges that link tokens to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Access, Index, Permissions, Resource, Row, Text};

/// The id of the built-in policy `global-management`.
pub const GLOBAL_MANAGEMENT_ID: Uuid = Uuid::from_u128(1);

/// The id of the built-in policy `builtin/global-read-only`.
pub const GLOBAL_READ_ONLY_ID: Uuid = Uuid::from_u128(2);

/// A named set of rules.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AclPolicy {
    /// The id, which the leader generates.
    pub id: Uuid,
    /// The name; unique regardless of case.
    pub name: Text,
    /// A human-readable description.
    pub description: Text,
    /// The rules, in HCL or JSON. Names are exact unless the kind ends in `_prefix`.
    pub rules: Text,
    /// The datacenters in which it applies; empty for all.
    pub datacenters: Vec<Text>,
    /// The index at which it was created.
    pub create_index: Index,
    /// The index at which it was last modified.
    pub modify_index: Index,
    /// `Some(false)` if its denials are only reported. An update with `None` keeps the stored value, and `Some(true)` is
    /// stored as `None`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enforce: Option<bool>,
}

impl AclPolicy {
    /// Returns whether its rules may deny something.
    pub fn is_enforced(&self) -> bool {
        self.enforce != Some(false)
    }

    /// Returns the policies that exist without being stored.
    pub fn built_in() -> &'static [Arc<Self>] {
        static POLICIES: LazyLock<[Arc<AclPolicy>; 2]> = LazyLock::new(|| {
            let read_only = "read-only access to all components";
            [
                uniform(GLOBAL_MANAGEMENT_ID, "global-management", "access", Access::Write),
                uniform(GLOBAL_READ_ONLY_ID, "builtin/global-read-only", read_only, Access::Read),
            ]
        });
        &*POLICIES
    }

    /// Returns the built-in policy with this id.
    pub fn find_built_in(id: Uuid) -> Option<&'static Arc<Self>> {
        Self::built_in().iter().find(|policy| policy.id == id)
    }
}

fn uniform(id: Uuid, name: &str, grants: &str, access: Access) -> Arc<AclPolicy> {
    let rules = Resource::ALL.map(|resource| {
        let (kind, access) = (resource.as_str(), access.as_str());
        if resource.is_named() {
            format!("{kind}_prefix \"\" {{\n\tpolicy = \"{access}\"\n}}\n")
        } else {
            format!("{kind} = \"{access}\"\n")
        }
    });
    Arc::new(AclPolicy {
        id,
        name: name.into(),
        description: format!("Builtin Policy that grants unlimited {grants}").into(),
        rules: rules.concat().into(),
        datacenters: Vec::new(),
        create_index: 1,
        modify_index: 1,
        enforce: None,
    })
}

/// A named set of policies and identities.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AclRole {
    /// The id, which the leader generates.
    pub id: Uuid,
    /// The name; unique regardless of case.
    pub name: Text,
    /// A human-readable description.
    pub description: Text,
    /// What the role grants. It can't link other roles.
    pub privileges: Privileges,
    /// The index at which it was created.
    pub create_index: Index,
    /// The index at which it was last modified.
    pub modify_index: Index,
}

/// The sources of the rules of a token or role.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Privileges {
    /// The linked policies.
    pub policies: Vec<AclLink>,
    /// The linked roles.
    pub roles: Vec<AclLink>,
    /// The services that the bearer may act as.
    pub service_identities: Vec<ServiceIdentity>,
    /// The nodes that the bearer may act as.
    pub node_identities: Vec<NodeIdentity>,
    /// The templated policies.
    pub templates: Vec<TemplatedPolicy>,
}

impl Privileges {
    /// Returns the privileges of a management token.
    pub fn management() -> Self {
        Self { policies: vec![AclLink::by_id(GLOBAL_MANAGEMENT_ID)], ..Self::default() }
    }

    /// Returns the number of links, identities and templates.
    pub fn len(&self) -> usize {
        let identities = self.service_identities.len() + self.node_identities.len();
        self.policies.len() + self.roles.len() + identities + self.templates.len()
    }

    /// Returns whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether this policy is linked directly.
    pub fn has_policy(&self, id: Uuid) -> bool {
        self.policies.iter().any(|link| link.id == id)
    }

    /// Merges the identities of the same service or node into the first of them. The others keep their order.
    ///
    /// If only one of two identities names datacenters, a current Consul limits the result to those. With `may_narrow`
    /// this does too; otherwise both stay.
    pub fn merge_identities(&mut self, may_narrow: bool) {
        let mut positions = BTreeMap::new();
        for service in std::mem::take(&mut self.service_identities) {
            let key = (service.name.clone(), !may_narrow && service.datacenters.is_empty());
            let position = *positions.entry(key).or_insert(self.service_identities.len());
            match self.service_identities.get_mut(position) {
                Some(first) => first.datacenters.extend(service.datacenters),
                None => self.service_identities.push(service),
            }
        }
        for service in &mut self.service_identities {
            let mut seen = BTreeSet::new();
            service.datacenters.retain(|name| seen.insert(name.clone()));
        }
        let mut seen = BTreeSet::new();
        self.node_identities.retain(|it| seen.insert((it.name.clone(), it.datacenter.clone())));
    }
}

/// A reference to a policy or role. Responses have both fields.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AclLink {
    /// The id; nil in a request that refers to the name.
    pub id: Uuid,
    /// The name; ignored if there is an id.
    pub name: Text,
}

impl AclLink {
    /// Refers to an id.
    pub fn by_id(id: Uuid) -> Self {
        Self { id, name: Text::default() }
    }

    /// Refers to a name.
    pub fn by_name(name: impl Into<Text>) -> Self {
        Self { id: Uuid::nil(), name: name.into() }
    }
}

/// Write access to one service and its sidecar, and read access to all services and nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ServiceIdentity {
    /// The service's name.
    pub name: Text,
    /// The datacenters in which it applies; empty for all.
    pub datacenters: Vec<Text>,
}

/// Write access to one node, and read access to all services.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// The node's name.
    pub name: Text,
    /// The datacenter in which it applies.
    pub datacenter: Text,
}

/// An instance of one of Consul's policy templates.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TemplatedPolicy {
    /// The template's id.
    pub id: Text,
    /// The template's name. A snapshot may bring an unknown one, which grants nothing.
    pub template: Text,
    /// The value of the variable `Name`.
    pub name: Text,
    /// The datacenters in which it applies; empty for all.
    pub datacenters: Vec<Text>,
}

/// Reads one policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyGet(pub AclLink);

/// Lists all policies, the built-in ones first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyList;

/// Reads one role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleGet(pub AclLink);

/// Lists all roles, sorted by id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleList;

impl Row for Arc<AclPolicy> {
    fn is_visible(&self, permissions: &Permissions) -> bool {
        permissions.allows(Resource::Acl, b"", Access::Read)
    }
}

impl Row for Arc<AclRole> {
    fn is_visible(&self, permissions: &Permissions) -> bool {
        permissions.allows(Resource::Acl, b"", Access::Read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses identities such as `web web:dc1:dc2`.
    fn services(text: &str) -> Privileges {
        let identity = |text: &str| {
            let mut parts = text.split(':').map(Text::from);
            ServiceIdentity { name: parts.next().unwrap(), datacenters: parts.collect() }
        };
        Privileges {
            service_identities: text.split(' ').map(identity).collect(),
            ..Privileges::default()
        }
    }

    #[test]
    fn identities_of_one_service_are_merged_in_place() {
        for (given, may_narrow, expected) in [
            ("web:b:a db", true, "web:b:a db"),
            ("web db web", false, "web db"),
            ("web:b db web:a:b", false, "web:b:a db"),
            ("web web:a", false, "web web:a"),
            ("web web:a", true, "web:a"),
        ] {
            let mut privileges = services(given);
            privileges.merge_identities(may_narrow);
            assert_eq!(privileges, services(expected), "{given}");
        }
    }
}
