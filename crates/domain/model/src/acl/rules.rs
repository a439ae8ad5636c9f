//! Compiled ACL rules, by kind of resource and by exact name or prefix.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;

use gocompat::go_quoted;
use serde::{Deserialize, Serialize};

use crate::{Access, Resource, Text, first_beyond};

/// What a rule applies to: the kind of resource, the name, and whether the name is a prefix. It sorts like [`Rule`].
pub(crate) type Target<'a> = (Resource, &'a [u8], bool);

/// One rule of a policy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rule {
    /// The kind of resource.
    pub resource: Resource,
    /// The name or prefix. Kinds without names have the empty prefix.
    pub name: Text,
    /// Whether it applies to all names that start with `name`.
    pub is_prefix: bool,
    /// The access that it grants.
    pub access: Access,
}

impl Rule {
    /// Creates a rule for one name.
    pub fn exact(resource: Resource, name: impl Into<Text>, access: Access) -> Self {
        Self { resource, name: name.into(), is_prefix: false, access }
    }

    /// Creates a rule for all names with a prefix.
    pub fn prefix(resource: Resource, prefix: impl Into<Text>, access: Access) -> Self {
        Self { is_prefix: true, ..Self::exact(resource, prefix, access) }
    }

    pub(crate) fn target(&self) -> Target<'_> {
        (self.resource, self.name.as_bytes(), self.is_prefix)
    }
}

/// Formats the rule as one line of HCL.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, access) = (self.resource.as_str(), self.access.as_str());
        if !self.resource.is_named() {
            return write!(f, "{kind} = \"{access}\"");
        }
        let suffix = if self.is_prefix { "_prefix" } else { "" };
        // In HCL, `${` suspends quotes and escapes.
        let name = go_quoted(&self.name).replace("${", "\\u0024{");
        write!(f, "{kind}{suffix} {name} {{ policy = \"{access}\" }}")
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

    /// Returns the prefixes that match a name, longest first.
    fn matching(&self, name: &[u8]) -> impl Iterator<Item = &[u8]> {
        std::iter::successors(self.upper_bound(name).checked_sub(1), |at| self.0[*at].parent)
            .map(|at| self.0[at].prefix.as_bytes())
            .filter(move |prefix| name.starts_with(prefix))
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
    /// The rules for exact names, which take precedence over prefixes.
    exact: RuleTable,
    pub(crate) default_access: Access,
    /// Whether the rules come from policies and identities, not from a legacy token.
    pub(crate) is_merged: bool,
}

type RuleTable = BTreeMap<Resource, BTreeMap<Text, Access>>;

/// The serialized form of a [`Policy`].
#[derive(Serialize, Deserialize)]
struct SerializedPolicy {
    rules: Vec<(Resource, Text, Access)>,
    default_access: Access,
    /// `None` for the rules of a legacy token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exact: Option<RuleTable>,
}

impl From<SerializedPolicy> for Policy {
    fn from(serialized: SerializedPolicy) -> Self {
        Self {
            is_merged: serialized.exact.is_some(),
            exact: serialized.exact.unwrap_or_default(),
            ..Self::new(serialized.rules, serialized.default_access)
        }
    }
}

impl From<Policy> for SerializedPolicy {
    fn from(policy: Policy) -> Self {
        let rules = policy.prefix_rules().collect();
        Self {
            rules,
            default_access: policy.default_access,
            exact: policy.is_merged.then_some(policy.exact),
        }
    }
}

impl Policy {
    /// Creates a policy of rules with a kind, a name prefix (empty for kinds without names) and the access they grant.
    pub fn new(
        rules: impl IntoIterator<Item = (Resource, Text, Access)>,
        default_access: Access,
    ) -> Self {
        let mut prefixes = RuleTable::new();
        for (resource, prefix, access) in rules {
            // The last of several rules for the same prefix wins, as in Consul 0.7.1.
            prefixes.entry(resource).or_default().insert(prefix, access);
        }
        Self::from_tables(prefixes, RuleTable::new(), default_access)
    }

    /// Merges the rules of policies. Among rules for the same name or prefix, `deny` wins, and otherwise the widest.
    pub fn merge(rules: impl IntoIterator<Item = Rule>, default_access: Access) -> Self {
        let (mut prefixes, mut exact) = (RuleTable::new(), RuleTable::new());
        for Rule { resource, name, is_prefix, access } in rules {
            let table = if is_prefix { &mut prefixes } else { &mut exact };
            let merged = table.entry(resource).or_default().entry(name).or_insert(access);
            let is_denied = access.min(*merged) == Access::Deny;
            *merged = if is_denied { Access::Deny } else { access.max(*merged) };
        }
        Self { is_merged: true, ..Self::from_tables(prefixes, exact, default_access) }
    }

    fn from_tables(prefixes: RuleTable, exact: RuleTable, default_access: Access) -> Self {
        let rules = prefixes.into_iter().map(|(kind, rules)| (kind, PrefixRules::new(rules)));
        Self { rules: rules.collect(), exact, default_access, is_merged: false }
    }

    /// Returns an estimate of the memory that it takes.
    pub(crate) fn memory_bytes(&self) -> usize {
        // A node of these B-trees has room for 11 entries of 25 bytes, and holds 6 after a split.
        let tree_bytes = |entries: usize| entries.div_ceil(6) * 320;
        let mut bytes = size_of::<Self>() + tree_bytes(self.rules.len());
        for rule in self.rules.values().flat_map(|rules| &rules.0) {
            bytes += size_of::<PrefixRule>() + rule.prefix.heap_bytes();
        }
        bytes += tree_bytes(self.exact.len());
        for names in self.exact.values() {
            bytes += tree_bytes(names.len()) + names.keys().map(Text::heap_bytes).sum::<usize>();
        }
        bytes
    }

    /// Returns the targets of the rules that cover all of `target`, the most specific first.
    pub(crate) fn matching<'a>(&'a self, target: Target<'a>) -> impl Iterator<Item = Target<'a>> {
        let (resource, name, is_prefix) = target;
        let is_exact =
            !is_prefix && self.exact.get(&resource).is_some_and(|it| it.contains_key(name));
        let prefixes = self.rules.get(&resource).into_iter().flat_map(move |it| it.matching(name));
        is_exact.then_some(target).into_iter().chain(prefixes.map(move |it| (resource, it, true)))
    }

    /// Returns the rules for prefixes, each with its kind and access.
    pub fn prefix_rules(&self) -> impl Iterator<Item = (Resource, Text, Access)> {
        self.rules.iter().flat_map(|(resource, rules)| {
            rules.0.iter().map(|rule| (*resource, rule.prefix.clone(), rule.access))
        })
    }

    /// Returns a policy that has only prefix rules, and that never grants more than this one.
    ///
    /// An exact rule becomes a prefix rule if it restricts access, and is dropped otherwise.
    #[must_use]
    pub fn as_prefixes(&self) -> Self {
        let exact = self.exact.iter().flat_map(|(resource, rules)| {
            rules.iter().map(|(name, access)| (*resource, name.clone(), *access))
        });
        let limits = exact.filter(|(kind, name, access)| *access < self.prefix_access(*kind, name));
        let rules = (self.prefix_rules().chain(limits))
            .filter(|(kind, ..)| {
                !matches!(kind, Resource::Acl | Resource::Mesh | Resource::Peering)
            })
            .map(|(kind, name, access)| {
                (kind, name, if access == Access::List { Access::Read } else { access })
            });
        Self::new(rules, self.default_access)
    }

    /// Returns the access that the default policy grants.
    pub fn default_access(&self) -> Access {
        self.default_access
    }

    /// Returns the access to the resource with this name.
    pub fn access(&self, resource: Resource, name: &[u8]) -> Access {
        let exact = self.exact.get(&resource).and_then(|rules| rules.get(name).copied());
        exact.unwrap_or_else(|| self.prefix_access(resource, name))
    }

    /// Returns a function like [`access`](Self::access) that is fast for names in sorted order.
    pub(crate) fn access_in_order(&self, resource: Resource) -> impl FnMut(&[u8]) -> Access {
        let (exact, rules) = (self.exact.get(&resource), self.rules.get(&resource));
        let fallback = self.fallback(resource);
        let mut index = 0;
        move |name| {
            let found = exact.and_then(|exact| exact.get(name).copied()).or_else(|| {
                let rules = rules?;
                if !rules.is_upper_bound(index, name) {
                    index = rules.upper_bound(name);
                }
                rules.longest_match_before(index, name)
            });
            found.unwrap_or(fallback)
        }
    }

    /// Returns the lowest name after this one about which another rule may decide; `None` if there is none.
    pub fn next_boundary(&self, resource: Resource, name: &[u8]) -> Option<Vec<u8>> {
        let (exact, rules) = (self.exact.get(&resource), self.rules.get(&resource));
        if exact.is_some_and(|it| it.contains_key(name)) {
            return Some([name, &[0]].concat());
        }
        let later = (Bound::Excluded(name), Bound::Unbounded);
        let next_exact = exact.and_then(|it| it.range::<[u8], _>(later).next());
        let next_prefix = rules.and_then(|it| it.0.get(it.upper_bound(name)));
        let boundaries = [
            next_exact.map(|(name, _)| name.to_vec()),
            next_prefix.map(|rule| rule.prefix.to_vec()),
            rules.and_then(|it| it.matching(name).next()).and_then(first_beyond),
        ];
        boundaries.into_iter().flatten().min()
    }

    /// Returns the access to a name without regard to exact rules.
    fn prefix_access(&self, resource: Resource, name: &[u8]) -> Access {
        let rules = self.rules.get(&resource);
        rules.and_then(|rules| rules.longest_match(name)).unwrap_or_else(|| self.fallback(resource))
    }

    /// Returns the access where no rule matches.
    fn fallback(&self, resource: Resource) -> Access {
        match resource {
            Resource::Acl => Access::Deny,
            Resource::Mesh | Resource::Peering => self.access(Resource::Operator, b""),
            _ => self.default_access,
        }
    }

    /// Returns whether it grants this access to all names with this prefix.
    pub fn allows_prefix(&self, resource: Resource, prefix: &[u8], access: Access) -> bool {
        self.rules_under(resource, prefix).all(|(_, granted)| granted >= access)
    }

    /// Returns prefixes that together cover all names with this prefix to which it grants this access.
    pub fn allowed_under<'a>(
        &'a self,
        resource: Resource,
        prefix: &'a [u8],
        access: Access,
    ) -> Vec<&'a [u8]> {
        if self.prefix_access(resource, prefix) >= access {
            return vec![prefix];
        }
        let rules = self.rules_under(resource, prefix);
        rules.filter(|(_, granted)| *granted >= access).map(|(name, _)| name).collect()
    }

    /// Returns the access by the most specific rules that match a name in any ASCII case. It visits all rules.
    pub(crate) fn access_ignoring_case(&self, resource: Resource, name: &[u8]) -> Access {
        let exact = self.exact.get(&resource).into_iter().flatten();
        let exact = exact.filter(|(it, _)| it.eq_ignore_ascii_case(name)).map(|(_, it)| *it);
        let prefixes = self.rules.get(&resource).into_iter().flat_map(|rules| &rules.0);
        let matching = prefixes.filter(|rule| {
            name.get(..rule.prefix.len()).is_some_and(|it| it.eq_ignore_ascii_case(&rule.prefix))
        });
        (exact.max())
            .or_else(|| Some(matching.map(|rule| (rule.prefix.len(), rule.access)).max()?.1))
            .unwrap_or_else(|| self.fallback(resource))
    }

    /// Returns the name and access of each rule that decides about some name with this prefix.
    pub(crate) fn rules_under<'a>(
        &'a self,
        resource: Resource,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (&'a [u8], Access)> {
        let longer = self.rules.get(&resource).into_iter().flat_map(|all| all.with_prefix(prefix));
        let exact = (self.exact.get(&resource).into_iter())
            .flat_map(move |all| all.range(Text::from(prefix)..))
            .take_while(|(name, _)| name.starts_with(prefix));
        std::iter::once((prefix, self.prefix_access(resource, prefix)))
            .chain(longer.map(|rule| (rule.prefix.as_bytes(), rule.access)))
            .chain(exact.map(|(name, access)| (name.as_bytes(), *access)))
    }
}

#[cfg(test)]
pub(crate) mod tests;
