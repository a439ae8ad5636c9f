//! Compiles the rules of a token's policies and identities into permissions.

use model::{
    Access, AclPolicy, AclToken, DefaultPolicy, GLOBAL_MANAGEMENT_ID, PartlyEnforced, Permissions,
    Policy, Resource, Rule, Text,
};
use wire::hcl::Malformed;

use crate::{RuleSources, policy};

/// A policy whose rules can't be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the rules of policy {name:?} can't be compiled: {cause}")]
pub struct InvalidPolicy {
    name: Text,
    cause: Malformed,
}

/// Merges all rules. `on_unknown` receives the name and the first unknown keyword of each policy that has one.
///
/// # Errors
/// If a policy can't be parsed, since it may have been meant to deny something.
pub fn compile(
    sources: &RuleSources,
    default_policy: DefaultPolicy,
    version_8: bool,
    on_unknown: impl Fn(&Text, &Malformed),
) -> Result<Permissions, InvalidPolicy> {
    let parse = |AclPolicy { name, rules, .. }: &AclPolicy| {
        let parsed =
            policy::parse(rules).map_err(|cause| InvalidPolicy { name: name.clone(), cause })?;
        if let Some(cause) = &parsed.unknown {
            on_unknown(name, cause);
        }
        Ok(parsed.rules)
    };
    let mut rules: Vec<Rule> = sources.identities.iter().cloned().collect();
    let mut unenforced = Vec::new();
    for policy in sources.policies.values() {
        if policy.is_enforced() {
            rules.extend(parse(policy)?);
        } else {
            unenforced.extend(parse(policy)?.into_iter().map(|rule| (rule, policy.name.clone())));
        }
    }
    let is_unlimited = |policy: &Policy| {
        let is_writable = |resource| policy.allows_prefix(resource, b"", Access::Write);
        sources.policies.contains_key(&GLOBAL_MANAGEMENT_ID)
            && Resource::ALL.into_iter().all(is_writable)
    };
    if !unenforced.is_empty() {
        let mut partial = PartlyEnforced::new(&rules, &unenforced, default_policy.access());
        partial.is_unlimited = is_unlimited(partial.policy());
        return Ok(Permissions::partly_enforced(partial, version_8));
    }
    let policy = Policy::merge(rules, default_policy.access());
    if is_unlimited(&policy) {
        return Ok(Permissions::unlimited());
    }
    Ok(Permissions::limited(policy, version_8))
}

/// Adds the accessor for the log of unenforced policies, unless it could help to guess the secret.
pub fn with_accessor(permissions: Permissions, token: &AclToken) -> Permissions {
    match (permissions.as_partly_enforced().cloned(), &token.details) {
        (Some(mut partial), Some(details)) if !token.has_chosen_secret() => {
            partial.accessor = details.accessor;
            Permissions::partly_enforced(partial, permissions.enforces_version_8())
        }
        _ => permissions,
    }
}
