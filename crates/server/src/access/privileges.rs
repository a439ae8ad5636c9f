//! Compiles the rules of a token's policies and identities into permissions.

use std::sync::Arc;

use model::{
    Access, AclPolicy, DefaultPolicy, Error, GLOBAL_MANAGEMENT_ID, Permissions, Policy, Resource,
    Rule,
};
use store::rules::RuleSources;

/// Merges all rules. Fails if a policy can't be parsed, since it may have been meant to deny something.
pub(super) fn compile(
    sources: &RuleSources,
    default_policy: DefaultPolicy,
    version_8: bool,
) -> Result<Permissions, Error> {
    let mut rules: Vec<Rule> = sources.identities.iter().cloned().collect();
    for AclPolicy { name, rules: text, .. } in sources.policies.values().map(Arc::as_ref) {
        let parsed = super::parse_policy(text).map_err(|cause| {
            let text = format!("the rules of policy {name:?} can't be compiled: {cause}");
            tracing::error!("{text}; its tokens are rejected until it is updated");
            // Agents would apply their down policy to an internal error.
            Error::Invalid(text)
        })?;
        if let Some(cause) = parsed.unknown {
            tracing::warn!("a rule of policy {name:?} has no effect: {cause}");
        }
        rules.extend(parsed.rules);
    }
    let policy = Policy::merge(rules, default_policy.access());
    let is_writable = |resource| policy.allows_prefix(resource, b"", Access::Write);
    if sources.policies.contains_key(&GLOBAL_MANAGEMENT_ID)
        && Resource::ALL.into_iter().all(is_writable)
    {
        return Ok(Permissions::unlimited());
    }
    Ok(Permissions::limited(policy, version_8))
}
