//! Compiles the rules of a token's policies and identities into permissions.

use model::{
    Access, AclPolicy, AclToken, DefaultPolicy, DryRun, Error, GLOBAL_MANAGEMENT_ID, Permissions,
    Policy, Resource, Rule,
};
use store::rules::RuleSources;

/// Merges all rules. Fails if a policy can't be parsed, since it may have been meant to deny something.
pub(super) fn compile(
    sources: &RuleSources,
    default_policy: DefaultPolicy,
    version_8: bool,
) -> Result<Permissions, Error> {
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
        let mut dry_run = DryRun::new(&rules, &unenforced, default_policy.access());
        dry_run.is_unlimited = is_unlimited(dry_run.policy());
        return Ok(Permissions::with_dry_run(dry_run, version_8));
    }
    let policy = Policy::merge(rules, default_policy.access());
    if is_unlimited(&policy) {
        return Ok(Permissions::unlimited());
    }
    Ok(Permissions::limited(policy, version_8))
}

fn parse(AclPolicy { name, rules, .. }: &AclPolicy) -> Result<Vec<Rule>, Error> {
    let parsed = super::parse_policy(rules).map_err(|cause| {
        let text = format!("the rules of policy {name:?} can't be compiled: {cause}");
        tracing::error!("{text}; its tokens are rejected until it is updated");
        // Agents would apply their down policy to an internal error.
        Error::Invalid(text)
    })?;
    if let Some(cause) = parsed.unknown {
        tracing::warn!("a rule of policy {name:?} has no effect: {cause}");
    }
    Ok(parsed.rules)
}

/// Adds the accessor for the log of unenforced policies, unless it could help to guess the secret.
pub(super) fn with_accessor(permissions: Permissions, token: &AclToken) -> Permissions {
    match (permissions.dry_run().cloned(), &token.details) {
        (Some(mut dry_run), Some(details)) if !token.has_chosen_secret() => {
            dry_run.accessor = details.accessor;
            Permissions::with_dry_run(dry_run, permissions.enforces_version_8())
        }
        _ => permissions,
    }
}
