//! Policies with `"Enforce": false`: what their tokens may do, and what enforcing them would deny.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::acl::rules::Target;
use crate::{Access, Policy, Resource, Rule, Text, Uuid};

/// The rules of a token with unenforced policies. Clones share them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartlyEnforced {
    policy: Arc<Policy>,
    /// Sorted by rule.
    restrictions: Arc<[Restriction]>,
    /// The token's accessor, for the log; nil if it is confidential.
    pub accessor: Uuid,
    /// Whether the token has `global-management`, and no enforced rule limits it.
    pub is_unlimited: bool,
}

/// An unenforced rule that grants less than write access.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Restriction {
    /// The rule.
    pub rule: Rule,
    /// The name of its policy.
    pub policy: Text,
    /// The widest access among all rules of the token for the same name or prefix.
    widest: Access,
}

/// An access that a token is checked for.
#[derive(Debug, Clone, Copy)]
pub struct AclAction<'a> {
    /// The kind of resource.
    pub resource: Resource,
    /// The name or prefix.
    pub name: &'a [u8],
    /// Whether it concerns all names that start with `name`.
    pub is_prefix: bool,
    /// The access that it needs.
    pub access: Access,
}

impl Restriction {
    /// Returns whether it would deny this access where no more specific rule matches.
    fn denies(&self, wanted: Access) -> bool {
        self.rule.access == Access::Deny || self.widest < wanted
    }
}

impl PartlyEnforced {
    /// Returns an estimate of the memory that it takes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let names = self.restrictions.iter().map(|restriction| restriction.rule.name.heap_bytes());
        self.policy.memory_bytes() + size_of_val(&*self.restrictions) + names.sum::<usize>()
    }

    /// Merges enforced rules with unenforced ones, each of which comes with the name of its policy.
    ///
    /// A name gets the widest access that enforcing any subset of the unenforced policies would give it. So a policy's own
    /// restrictions limit its grants.
    pub fn new(enforced: &[Rule], unenforced: &[(Rule, Text)], default_access: Access) -> Self {
        let all = || enforced.iter().chain(unenforced.iter().map(|(rule, _)| rule));
        let widest = by_target(all(), Access::max);
        let sources = Sources::new(enforced, unenforced, default_access);
        let rules =
            all().map(|rule| Rule { access: sources.access(rule.target()), ..rule.clone() });
        let policy = Policy::merge(rules, default_access);
        let restrictions: BTreeSet<_> = (unenforced.iter())
            .filter(|(rule, _)| rule.access < Access::Write)
            .map(|(rule, policy)| Restriction {
                rule: rule.clone(),
                policy: policy.clone(),
                widest: widest[&rule.target()],
            })
            .collect();
        let restrictions = restrictions.into_iter().collect();
        Self { policy: Arc::new(policy), restrictions, accessor: Uuid::nil(), is_unlimited: false }
    }

    /// Returns the rules in effect.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Returns the rules that would deny an action that [`policy`](Self::policy) allows.
    ///
    /// They name each policy that would deny it if it were enforced, unless a rule of another policy overrides its rule.
    pub fn would_deny(&self, action: AclAction<'_>) -> Vec<&Restriction> {
        let AclAction { resource, name, is_prefix, access } = action;
        let mut found: Vec<&Restriction> = Vec::new();
        for target in self.policy.matching((resource, name, is_prefix)) {
            let mut is_granted = true;
            for it in self.starting_at(target).take_while(|it| it.rule.target() == target) {
                is_granted = it.widest >= access;
                if it.denies(access) && found.iter().all(|other| other.policy != it.policy) {
                    found.push(it);
                }
            }
            // A grant overrides all broader rules.
            if is_granted {
                break;
            }
        }
        if is_prefix {
            let below = (self.starting_at((resource, name, false)))
                .take_while(|it| it.rule.resource == resource && it.rule.name.starts_with(name));
            found.extend(
                below.filter(|it| it.rule.target() != (resource, name, true) && it.denies(access)),
            );
        }
        found
    }

    fn starting_at(&self, target: Target<'_>) -> std::slice::Iter<'_, Restriction> {
        self.restrictions[self.restrictions.partition_point(|it| it.rule.target() < target)..]
            .iter()
    }
}

/// A token's rules by their target and their policy.
struct Sources<'a> {
    /// All rules, in which those that match a target are found.
    merged: Policy,
    enforced: BTreeMap<Target<'a>, Access>,
    unenforced: BTreeMap<Target<'a>, BTreeMap<&'a Text, Access>>,
}

impl<'a> Sources<'a> {
    fn new(enforced: &'a [Rule], unenforced: &'a [(Rule, Text)], default_access: Access) -> Self {
        let mut by_policy: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for (rule, policy) in unenforced {
            let policies = by_policy.entry(rule.target()).or_default();
            let access = policies.entry(policy).or_insert(rule.access);
            *access = merge(*access, rule.access);
        }
        let all = enforced.iter().chain(unenforced.iter().map(|(rule, _)| rule));
        Self {
            merged: Policy::merge(all.cloned(), default_access),
            enforced: by_target(enforced.iter(), merge),
            unenforced: by_policy,
        }
    }

    /// Returns the widest access to a target under any subset of the unenforced policies.
    fn access(&self, target: Target<'_>) -> Access {
        let (resource, ..) = target;
        let mut covering = Vec::from_iter(self.merged.matching(target));
        if matches!(resource, Resource::Mesh | Resource::Peering) {
            covering.extend(self.merged.matching((Resource::Operator, b"", false)));
        }
        let mut widest = Access::Deny;
        // A broader rule decides only in subsets without the policies that have a more specific one.
        let mut decided = BTreeSet::new();
        for broader in covering {
            let enforced = self.enforced.get(&broader).copied();
            if enforced == Some(Access::Deny) {
                return widest;
            }
            for (policy, access) in self.unenforced.get(&broader).into_iter().flatten() {
                if decided.insert(*policy) {
                    widest = widest.max(*access);
                }
            }
            if let Some(access) = enforced {
                return widest.max(access);
            }
        }
        if resource == Resource::Acl { widest } else { widest.max(self.merged.default_access) }
    }
}

/// Returns the access of two rules with the same target, as in [`Policy::merge`].
fn merge(one: Access, other: Access) -> Access {
    if one.min(other) == Access::Deny { Access::Deny } else { one.max(other) }
}

/// Combines the access of rules with the same target.
fn by_target<'a>(
    rules: impl Iterator<Item = &'a Rule>,
    combine: fn(Access, Access) -> Access,
) -> BTreeMap<Target<'a>, Access> {
    let mut combined = BTreeMap::new();
    for rule in rules {
        let access = combined.entry(rule.target()).or_insert(rule.access);
        *access = combine(*access, rule.access);
    }
    combined
}

#[cfg(test)]
mod tests;
