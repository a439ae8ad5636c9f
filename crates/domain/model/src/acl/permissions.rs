//! Permissions of ACL tokens: rules by kind of resource and by its name.
//!
//! Only the read and write pipelines of `server`, and an agent for requests that it answers itself, create and check
//! [`Permissions`].

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::unenforced::DenialObserver;
use self::unenforced::Mode;
use crate::{AclAction, Error, PartlyEnforced, Policy};

mod unenforced;

/// A kind of resource that ACL rules control.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Resource {
    /// Keys, by key.
    Key,
    /// Services, by name.
    Service,
    /// User events, by name.
    Event,
    /// Prepared queries, by name.
    Query,
    /// Nodes, by name (version 8).
    Node,
    /// Sessions, by the name of their node (version 8).
    Session,
    /// Agents, by the name of their node (version 8).
    Agent,
    /// The gossip encryption keys; without a name.
    Keyring,
    /// Raft and its members; without a name.
    Operator,
    /// Tokens, policies, roles and snapshots; without a name. The default policy never grants it.
    Acl,
    /// The service mesh of later Consul releases; without a name. It protects nothing here.
    Mesh,
    /// Their cluster peering; without a name. It protects nothing here.
    Peering,
}

impl Resource {
    /// All kinds.
    pub const ALL: [Self; 12] = [
        Self::Key,
        Self::Service,
        Self::Event,
        Self::Query,
        Self::Node,
        Self::Session,
        Self::Agent,
        Self::Keyring,
        Self::Operator,
        Self::Acl,
        Self::Mesh,
        Self::Peering,
    ];

    /// Parses the keyword in ACL rules.
    pub fn parse(keyword: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|resource| resource.as_str() == keyword)
    }

    /// Returns the keyword in ACL rules.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Service => "service",
            Self::Event => "event",
            Self::Query => "query",
            Self::Node => "node",
            Self::Session => "session",
            Self::Agent => "agent",
            Self::Keyring => "keyring",
            Self::Operator => "operator",
            Self::Acl => "acl",
            Self::Mesh => "mesh",
            Self::Peering => "peering",
        }
    }

    /// Returns whether its rules are enforced only with `acl_enforce_version_8`.
    pub fn requires_version_8(self) -> bool {
        matches!(self, Self::Node | Self::Session | Self::Agent)
    }

    /// Returns whether its rules apply to names; the other rules have none.
    pub fn is_named(self) -> bool {
        !matches!(self, Self::Keyring | Self::Operator | Self::Acl | Self::Mesh | Self::Peering)
    }
}

/// The access that a rule grants. Each level includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Access {
    /// No access.
    Deny,
    /// Read access.
    Read,
    /// Read access, and recursive reads of keys under `enable_key_list_policy`.
    List,
    /// Read and write access.
    Write,
}

impl Access {
    /// Returns the keyword in ACL rules.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Deny => "deny",
            Self::Read => "read",
            Self::List => "list",
            Self::Write => "write",
        }
    }

    /// Parses the keyword in ACL rules.
    pub fn parse(text: &[u8]) -> Option<Self> {
        match text {
            b"deny" => Some(Self::Deny),
            b"read" => Some(Self::Read),
            b"list" => Some(Self::List),
            b"write" => Some(Self::Write),
            _ => None,
        }
    }
}

/// The permissions of the bearer of a token. Every operation carries them, so they are only a pointer wide.
#[derive(Clone, PartialEq, Eq)]
pub struct Permissions(Option<Arc<Limits>>);

#[derive(PartialEq, Eq)]
struct Limits {
    rules: Rules,
    version_8: bool,
    /// Why the token's own rules are unknown, if a down policy applies instead.
    unresolved: Option<String>,
}

#[derive(PartialEq, Eq)]
enum Rules {
    Enforced(Policy),
    PartlyEnforced(Box<PartlyEnforced>, Mode),
}

impl Limits {
    #[inline]
    fn policy(&self) -> &Policy {
        match &self.rules {
            Rules::Enforced(policy) => policy,
            Rules::PartlyEnforced(rules, _) => rules.policy(),
        }
    }

    #[inline]
    fn passes_unenforced(&self, action: AclAction<'_>) -> bool {
        match &self.rules {
            Rules::Enforced(_) => true,
            Rules::PartlyEnforced(rules, mode) => mode.allows(rules, action),
        }
    }
}

impl fmt::Debug for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_none() { "Unlimited" } else { "Limited" })
    }
}

impl Permissions {
    /// Allows everything: ACLs are disabled, or the token is a management token.
    pub fn unlimited() -> Self {
        Self(None)
    }

    /// Allows what a policy grants. Without `version_8`, access to nodes, sessions and agents is not restricted.
    pub fn limited(policy: Policy, version_8: bool) -> Self {
        Self(Some(Arc::new(Limits { rules: Rules::Enforced(policy), version_8, unresolved: None })))
    }

    /// Grants the same access to everything, for a token that can't be resolved. Denials give `reason` instead of a rule.
    pub fn unresolved(access: Access, version_8: bool, reason: String) -> Self {
        let policy = Policy::new([], access);
        Self(Some(Arc::new(Limits {
            rules: Rules::Enforced(policy),
            version_8,
            unresolved: Some(reason),
        })))
    }

    /// Returns an estimate of the memory that its rules take. Clones share it.
    pub fn memory_bytes(&self) -> usize {
        let Some(limits) = &self.0 else { return 0 };
        let rules = match &limits.rules {
            Rules::Enforced(policy) => policy.memory_bytes(),
            Rules::PartlyEnforced(rules, _) => rules.memory_bytes(),
        };
        size_of::<Limits>() + rules
    }

    /// Returns the error for a token that is denied everything because it can't be resolved.
    pub fn unresolved_denial(&self) -> Option<Error> {
        self.unresolved_error().filter(|_| self.denies_by_default())
    }

    /// Returns the denial that names the cause, if a down policy applies instead of the token's own rules.
    pub fn unresolved_error(&self) -> Option<Error> {
        self.0.as_ref()?.unresolved.clone().map(Error::PermissionDeniedBecause)
    }

    /// Returns the policy; `None` if everything is allowed.
    pub fn policy(&self) -> Option<&Policy> {
        self.0.as_ref().map(|limits| limits.policy())
    }

    /// Returns whether everything is allowed.
    pub fn is_unlimited(&self) -> bool {
        self.0.is_none()
    }

    /// Returns whether rules for nodes, sessions and agents are enforced.
    pub fn enforces_version_8(&self) -> bool {
        self.0.as_ref().is_some_and(|limits| limits.version_8)
    }

    /// Returns whether access is denied where no rule matches.
    pub fn denies_by_default(&self) -> bool {
        let limits = self.0.as_ref();
        limits.is_some_and(|limits| limits.policy().default_access == Access::Deny)
    }

    /// Returns whether this access to the resource with this name is allowed.
    pub fn allows(&self, resource: Resource, name: &[u8], access: Access) -> bool {
        match &self.0 {
            None => true,
            Some(limits) if resource.requires_version_8() && !limits.version_8 => true,
            Some(limits) => {
                limits.policy().access(resource, name) >= access
                    && limits.passes_unenforced(AclAction {
                        resource,
                        name,
                        is_prefix: false,
                        access,
                    })
            }
        }
    }

    /// Returns a predicate like [`allows`](Self::allows) that is fast for names in sorted order: most of them fall between
    /// the same two rules as the previous name and need no search.
    pub fn allows_in_order(&self, resource: Resource, access: Access) -> impl FnMut(&[u8]) -> bool {
        let limits = self.0.as_deref();
        let limits = limits.filter(|limits| limits.version_8 || !resource.requires_version_8());
        let mut granted = limits.map(|limits| (limits, limits.policy().access_in_order(resource)));
        move |name| {
            granted.as_mut().is_none_or(|(limits, granted)| {
                granted(name) >= access
                    && limits.passes_unenforced(AclAction {
                        resource,
                        name,
                        is_prefix: false,
                        access,
                    })
            })
        }
    }

    /// Returns whether this access is allowed to all resources with this name prefix.
    pub fn allows_prefix(&self, resource: Resource, prefix: &[u8], access: Access) -> bool {
        match &self.0 {
            None => true,
            Some(limits) if resource.requires_version_8() && !limits.version_8 => true,
            Some(limits) => {
                limits.policy().allows_prefix(resource, prefix, access)
                    && limits.passes_unenforced(AclAction {
                        resource,
                        name: prefix,
                        is_prefix: true,
                        access,
                    })
            }
        }
    }

    /// Returns the rules in effect for a kind of resource; `None` if all access to it is allowed.
    fn policy_for(&self, resource: Resource) -> Option<&Policy> {
        self.policy().filter(|_| self.enforces_version_8() || !resource.requires_version_8())
    }

    /// Returns whether this access is allowed to at least one name with this prefix. It authorizes nothing.
    pub fn allows_some(&self, resource: Resource, prefix: &[u8], access: Access) -> bool {
        self.policy_for(resource)
            .is_none_or(|it| it.rules_under(resource, prefix).any(|(_, granted)| granted >= access))
    }

    /// Returns whether the rules hide what a lookup of this name finds, which ignores case. It authorizes nothing.
    pub fn hides(&self, resource: Resource, name: &[u8]) -> bool {
        (self.policy_for(resource))
            .is_some_and(|it| it.access_ignoring_case(resource, name) < Access::Read)
    }

    /// Requires write access to a name that the request didn't give. Only a caller that may read it is told the name;
    /// others get the error of `hidden`.
    pub(crate) fn require_stored(
        &self,
        resource: Resource,
        name: &[u8],
        hidden: impl FnOnce() -> Error,
    ) -> Result<(), Error> {
        self.require(resource, name, Access::Write).map_err(|named| {
            if self.unobserved().allows(resource, name, Access::Read) {
                return named;
            }
            self.unresolved_error().unwrap_or_else(hidden)
        })
    }

    /// Fails unless [`allows`](Self::allows) returns true.
    ///
    /// # Errors
    /// [`Error::PermissionDeniedBecause`] with the missing rule.
    pub fn require(&self, resource: Resource, name: &[u8], access: Access) -> Result<(), Error> {
        if self.allows(resource, name, access) {
            return Ok(());
        }
        Err(self.unresolved_error().unwrap_or_else(|| permission_denied(resource, name, access)))
    }

    /// Fails unless [`allows_prefix`](Self::allows_prefix) returns true.
    ///
    /// # Errors
    /// [`Error::PermissionDeniedBecause`] with the missing rule.
    pub fn require_prefix(
        &self,
        resource: Resource,
        prefix: &[u8],
        access: Access,
    ) -> Result<(), Error> {
        if self.allows_prefix(resource, prefix, access) {
            return Ok(());
        }
        Err(self.unresolved_error().unwrap_or_else(|| permission_denied(resource, prefix, access)))
    }

    /// Returns whether tokens and snapshots may be managed, as with a management token or `acl = "write"`.
    pub fn is_management(&self) -> bool {
        self.allows(Resource::Acl, b"", Access::Write)
    }

    /// Fails unless [`is_management`](Self::is_management) returns true.
    ///
    /// # Errors
    /// [`Error::PermissionDeniedBecause`].
    pub fn require_management(&self) -> Result<(), Error> {
        if self.is_management() {
            return Ok(());
        }
        let denial = || Error::PermissionDeniedBecause("requires a management token".to_owned());
        Err(self.unresolved_error().unwrap_or_else(denial))
    }
}

pub(crate) fn permission_denied(resource: Resource, name: &[u8], access: Access) -> Error {
    let (kind, access) = (resource.as_str(), access.as_str());
    Error::PermissionDeniedBecause(if resource.is_named() {
        let name = String::from_utf8_lossy(name);
        format!("requires {access} on {kind} {name:?}")
    } else {
        format!("requires {access} on the {kind}")
    })
}

/// Creates the denial for an object that the request names by an id, and whose name the caller may not read.
pub(crate) fn denied_by_id(access: Access, what: &str, id: impl fmt::Display) -> Error {
    Error::PermissionDeniedBecause(format!("requires {} on {what} {id}", access.as_str()))
}

/// A response from which data can be removed that the caller may not read.
///
/// The read pipeline filters every response. A read request whose response doesn't implement this trait doesn't compile.
pub trait Filter {
    /// Removes or redacts in place what `permissions` don't allow to read.
    fn filter(&mut self, permissions: &Permissions);

    /// Returns the length of a list, to detect that filtering has shortened it. Other responses return 0.
    fn row_count(&self) -> usize {
        0
    }
}

/// An element of a response, which is shown or left out as a whole.
pub trait Row {
    /// Returns whether `permissions` allow to read it.
    fn is_visible(&self, permissions: &Permissions) -> bool;

    /// Hides fields that need more permissions than the row itself.
    fn redact(&mut self, _: &Permissions) {}

    /// Removes the rows that are not visible, and redacts the others.
    fn filter_all(rows: &mut Vec<Self>, permissions: &Permissions)
    where
        Self: Sized,
    {
        rows.retain_mut(|row| {
            let is_visible = row.is_visible(permissions);
            if is_visible {
                row.redact(permissions);
            }
            is_visible
        });
    }
}

impl<T: Row> Filter for Vec<T> {
    fn row_count(&self) -> usize {
        self.len()
    }

    fn filter(&mut self, permissions: &Permissions) {
        if permissions.is_unlimited() {
            return;
        }
        T::filter_all(self, permissions);
    }
}

impl<T: Row> Filter for Option<T> {
    fn filter(&mut self, permissions: &Permissions) {
        match self {
            Some(row) if row.is_visible(permissions) => row.redact(permissions),
            Some(_) => *self = None,
            None => {}
        }
    }
}

#[cfg(test)]
mod tests;
