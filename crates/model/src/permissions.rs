//! Permissions of ACL tokens: rules by kind of resource and by prefix of its name.
//!
//! Only the read and write pipelines of `server`, and an agent for requests that it answers itself, create and check
//! [`Permissions`].

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Error, Text};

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
}

impl Resource {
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
        }
    }

    /// Returns whether its rules are enforced only with `acl_enforce_version_8`.
    pub fn requires_version_8(self) -> bool {
        matches!(self, Self::Node | Self::Session | Self::Agent)
    }

    /// Returns whether its rules apply to names; the other rules have none.
    pub fn is_named(self) -> bool {
        !matches!(self, Self::Keyring | Self::Operator)
    }
}

/// The access that a rule grants. Each level includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Access {
    /// No access.
    Deny,
    /// Read access.
    Read,
    /// Read and write access.
    Write,
}

impl Access {
    /// Returns the keyword in ACL rules.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Deny => "deny",
            Self::Read => "read",
            Self::Write => "write",
        }
    }

    /// Parses the keyword in ACL rules.
    pub fn parse(text: &[u8]) -> Option<Self> {
        match text {
            b"deny" => Some(Self::Deny),
            b"read" => Some(Self::Read),
            b"write" => Some(Self::Write),
            _ => None,
        }
    }
}

/// The rules for one kind of resource, sorted by prefix.
///
/// The longest matching prefix decides. Each rule knows its parent, the rule with the longest prefix of its own prefix,
/// so a lookup is one binary search and then a walk from parent to parent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct PrefixRules(Vec<PrefixRule>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct PrefixRule {
    prefix: Text,
    access: Access,
    /// The index of the rule with the longest other prefix that `prefix` starts with.
    parent: Option<usize>,
}

impl PrefixRules {
    fn new(rules: BTreeMap<Text, Access>) -> Self {
        let mut sorted: Vec<PrefixRule> = Vec::with_capacity(rules.len());
        for (prefix, access) in rules {
            let mut enclosing = sorted.len().checked_sub(1);
            while let Some(at) = enclosing
                && !prefix.starts_with(&sorted[at].prefix)
            {
                enclosing = sorted[at].parent;
            }
            sorted.push(PrefixRule { prefix, access, parent: enclosing });
        }
        Self(sorted)
    }

    fn longest_match(&self, name: &[u8]) -> Option<Access> {
        self.longest_match_before(self.upper_bound(name), name)
    }

    /// Returns the index of the first rule whose prefix sorts after `name`.
    fn upper_bound(&self, name: &[u8]) -> usize {
        self.0.partition_point(|rule| *rule.prefix <= *name)
    }

    /// Returns whether `index` is the [`upper_bound`](Self::upper_bound) of `name`.
    fn is_upper_bound(&self, index: usize, name: &[u8]) -> bool {
        let before = index.checked_sub(1).and_then(|at| self.0.get(at));
        before.is_none_or(|rule| *rule.prefix <= *name)
            && (self.0.get(index)).is_none_or(|rule| *rule.prefix > *name)
    }

    fn longest_match_before(&self, behind: usize, name: &[u8]) -> Option<Access> {
        let mut at = behind.checked_sub(1)?;
        loop {
            let rule = &self.0[at];
            if name.starts_with(&rule.prefix) {
                return Some(rule.access);
            }
            at = rule.parent?;
        }
    }

    /// Returns the rules whose prefix starts with `prefix`.
    fn with_prefix(&self, prefix: &[u8]) -> impl Iterator<Item = &PrefixRule> {
        let from = self.0.partition_point(|rule| *rule.prefix < *prefix);
        self.0[from..].iter().take_while(move |rule| rule.prefix.starts_with(prefix))
    }
}

/// The rules of one token, and the default access where no rule matches.
///
/// It is serialized as the plain list of its rules. The receiver rebuilds the search index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "SerializedPolicy", into = "SerializedPolicy")]
pub struct Policy {
    rules: BTreeMap<Resource, PrefixRules>,
    default_access: Access,
}

/// The serialized form of a [`Policy`].
#[derive(Serialize, Deserialize)]
struct SerializedPolicy {
    rules: Vec<(Resource, Text, Access)>,
    default_access: Access,
}

impl From<SerializedPolicy> for Policy {
    fn from(serialized: SerializedPolicy) -> Self {
        Self::new(serialized.rules, serialized.default_access)
    }
}

impl From<Policy> for SerializedPolicy {
    fn from(policy: Policy) -> Self {
        let rules = policy.rules.into_iter().flat_map(|(resource, rules)| {
            let rules = rules.0.into_iter();
            rules.map(move |rule| (resource, rule.prefix, rule.access))
        });
        Self { rules: rules.collect(), default_access: policy.default_access }
    }
}

impl Policy {
    /// Creates a policy of rules with a kind, a name prefix (empty for kinds without names) and the access they grant.
    pub fn new(
        rules: impl IntoIterator<Item = (Resource, Text, Access)>,
        default_access: Access,
    ) -> Self {
        let mut sorted: BTreeMap<Resource, BTreeMap<Text, Access>> = BTreeMap::new();
        for (resource, prefix, access) in rules {
            // The last of several rules for the same prefix wins, as in the original.
            sorted.entry(resource).or_default().insert(prefix, access);
        }
        Self {
            rules: sorted
                .into_iter()
                .map(|(resource, rules)| (resource, PrefixRules::new(rules)))
                .collect(),
            default_access,
        }
    }

    /// Returns the access to the resource with this name.
    pub fn access(&self, resource: Resource, name: &[u8]) -> Access {
        let rules = self.rules.get(&resource);
        rules.and_then(|rules| rules.longest_match(name)).unwrap_or(self.default_access)
    }

    /// Returns whether it grants this access to all names with this prefix.
    pub fn allows_prefix(&self, resource: Resource, prefix: &[u8], access: Access) -> bool {
        let mut under =
            (self.rules.get(&resource).into_iter()).flat_map(|all| all.with_prefix(prefix));
        self.access(resource, prefix) >= access && under.all(|rule| rule.access >= access)
    }

    /// Returns the prefixes of the rules that start with `prefix`.
    pub(crate) fn rule_prefixes(
        &self,
        resource: Resource,
        prefix: &[u8],
    ) -> impl Iterator<Item = &Text> {
        let rules = self.rules.get(&resource).into_iter();
        rules.flat_map(move |all| all.with_prefix(prefix)).map(|rule| &rule.prefix)
    }
}

/// The permissions of the bearer of a token. Every operation carries them, so they are only a pointer wide.
#[derive(Clone, PartialEq, Eq)]
pub struct Permissions(Option<Arc<Limits>>);

#[derive(PartialEq, Eq)]
struct Limits {
    policy: Policy,
    version_8: bool,
    /// Why the token's own rules are unknown, if a down policy applies instead.
    unresolved: Option<String>,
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
        Self(Some(Arc::new(Limits { policy, version_8, unresolved: None })))
    }

    /// Grants the same access to everything, for a token that can't be resolved. Denials give `reason` instead of a rule.
    pub fn unresolved(access: Access, version_8: bool, reason: String) -> Self {
        let policy = Policy::new([], access);
        Self(Some(Arc::new(Limits { policy, version_8, unresolved: Some(reason) })))
    }

    /// Returns the error for a token that is denied everything because it can't be resolved.
    pub fn unresolved_denial(&self) -> Option<Error> {
        self.unresolved_error().filter(|_| self.denies_by_default())
    }

    fn unresolved_error(&self) -> Option<Error> {
        self.0.as_ref()?.unresolved.clone().map(Error::PermissionDeniedBecause)
    }

    /// Returns the policy; `None` if everything is allowed.
    pub fn policy(&self) -> Option<&Policy> {
        self.0.as_ref().map(|limits| &limits.policy)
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
        limits.is_some_and(|limits| limits.policy.default_access == Access::Deny)
    }

    /// Returns whether this access to the resource with this name is allowed.
    pub fn allows(&self, resource: Resource, name: &[u8], access: Access) -> bool {
        match &self.0 {
            None => true,
            Some(limits) if resource.requires_version_8() && !limits.version_8 => true,
            Some(limits) => limits.policy.access(resource, name) >= access,
        }
    }

    /// Returns a predicate like [`allows`](Self::allows) that is fast for names in sorted order: most of them fall between
    /// the same two rules as the previous name and need no search.
    pub fn allows_in_order(&self, resource: Resource, access: Access) -> impl FnMut(&[u8]) -> bool {
        let limits = self.0.as_deref();
        let limits = limits.filter(|limits| limits.version_8 || !resource.requires_version_8());
        let rules = limits.and_then(|limits| limits.policy.rules.get(&resource));
        let default_access = limits.map_or(Access::Write, |limits| limits.policy.default_access);
        let mut index = 0;
        move |name| {
            let found = rules.and_then(|rules| {
                if !rules.is_upper_bound(index, name) {
                    index = rules.upper_bound(name);
                }
                rules.longest_match_before(index, name)
            });
            found.unwrap_or(default_access) >= access
        }
    }

    /// Returns whether this access is allowed to all resources with this name prefix.
    pub fn allows_prefix(&self, resource: Resource, prefix: &[u8], access: Access) -> bool {
        match &self.0 {
            None => true,
            Some(limits) if resource.requires_version_8() && !limits.version_8 => true,
            Some(limits) => limits.policy.allows_prefix(resource, prefix, access),
        }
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

    /// Fails unless everything is allowed, as it is for a management token.
    ///
    /// # Errors
    /// [`Error::PermissionDeniedBecause`].
    pub fn require_management(&self) -> Result<(), Error> {
        if self.is_unlimited() {
            return Ok(());
        }
        let denial = || Error::PermissionDeniedBecause("requires a management token".to_owned());
        Err(self.unresolved_error().unwrap_or_else(denial))
    }
}

fn permission_denied(resource: Resource, name: &[u8], access: Access) -> Error {
    let (kind, access) = (resource.as_str(), access.as_str());
    Error::PermissionDeniedBecause(if resource.is_named() {
        let name = String::from_utf8_lossy(name);
        format!("requires {access} on {kind} {name:?}")
    } else {
        format!("requires {access} on the {kind}")
    })
}

/// A response from which data can be removed that the caller may not read.
///
/// The read pipeline filters every response. A read request whose response doesn't implement this trait doesn't compile.
pub trait Filter {
    /// Removes or redacts in place what `permissions` don't allow to read.
    fn filter(&mut self, permissions: &Permissions);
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
mod tests {
    use super::*;

    fn policy(rules: &[(&str, Access)], default_access: Access) -> Policy {
        let rules = rules.iter().map(|(name, access)| (Resource::Key, Text::from(*name), *access));
        Policy::new(rules, default_access)
    }

    #[test]
    fn longest_prefix_decides() {
        use Access::{Deny, Read, Write};
        let rules =
            [("", Read), ("a", Deny), ("a/b", Write), ("a/b/c", Deny), ("ab", Write), ("b", Write)];
        let policy = policy(&rules, Deny);
        for (name, expected) in [
            ("", Read),
            ("x", Read),
            ("a", Deny),
            ("a/", Deny),
            ("a/b", Write),
            ("a/b/", Write),
            ("a/b/c/d", Deny),
            ("a/b/d", Write),
            ("a/c", Deny),
            ("abc", Write),
            ("ac", Deny),
            ("b/x", Write),
            ("c", Read),
        ] {
            assert_eq!(policy.access(Resource::Key, name.as_bytes()), expected, "{name}");
        }
        // Names in any order give the same result.
        let permissions = Permissions::limited(policy.clone(), false);
        let names =
            ["", "a", "a/", "a/b", "a/b/c/d", "a/c", "ab", "abc", "b", "c", "a/b/d", "", "zz"];
        for access in [Deny, Read, Write] {
            let mut allows = permissions.allows_in_order(Resource::Key, access);
            for name in names.map(str::as_bytes) {
                assert_eq!(allows(name), permissions.allows(Resource::Key, name, access));
            }
            let mut allows = permissions.allows_in_order(Resource::Node, access);
            assert!(allows(b"n"), "nodes are unrestricted before version 8");
            let everything = Permissions::unlimited();
            assert!(everything.allows_in_order(Resource::Key, access)(b"a"));
        }
        assert_eq!(policy.access(Resource::Service, b"a/b"), Deny);
        for (prefix, expected) in
            [("", false), ("a/b", false), ("a/b/d", true), ("ab", true), ("b", true), ("a", false)]
        {
            assert_eq!(
                policy.allows_prefix(Resource::Key, prefix.as_bytes(), Write),
                expected,
                "{prefix}"
            );
        }
    }

    #[test]
    fn version_8_rules_are_ignored_before_version_8() {
        let deny = || Policy::new([], Access::Deny);
        let before = Permissions::limited(deny(), false);
        assert!(before.allows(Resource::Node, b"n", Access::Write));
        assert!(!before.allows(Resource::Key, b"k", Access::Read));
        let after = Permissions::limited(deny(), true);
        assert!(!after.allows(Resource::Node, b"n", Access::Write));
        let error = after.require(Resource::Key, b"a\"b", Access::Write).unwrap_err();
        assert_eq!(error.to_string(), "Permission denied: requires write on key \"a\\\"b\"");
        assert!(Permissions::unlimited().require_management().is_ok());
        assert!(after.require_management().is_err());
    }
}
