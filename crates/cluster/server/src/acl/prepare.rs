//! Validates a change of a token, policy or role on the leader, and fills in its ids and times.

use std::time::Duration;

use acl::templates::Template;
use model::{
    AclOp, AclPolicy, AclRole, Command, Error, Privileges, Text, Token, TokenDetails, TokenId,
    Uuid, parse_uuid,
};

use super::{BOOTSTRAP_TOKEN_NAME, bootstrap, login};
use crate::access;
use crate::local::LocalServer;
use crate::proposer::Prepared;

/// The largest object in bytes. It must fit into a record of a snapshot.
const OBJECT_MAX: usize = 512 << 10;

/// The most links and identities of an object, and the most datacenters in a list.
const ITEMS_MAX: usize = 1024;

/// The longest name of a policy.
const POLICY_NAME_MAX: usize = 128;

/// The longest name of a role or identity.
const NAME_MAX: usize = 256;

/// The start of the year 10000, which RFC 3339 can't express, in milliseconds since 1970.
const TIME_END_MS: u64 = 253_402_300_800_000;

/// Prepares a client's command. `caller` is the token of the request.
pub(crate) async fn prepare(
    local: &LocalServer,
    mut op: Box<AclOp>,
    caller: &Text,
) -> Result<Prepared, Error> {
    let fits = wire::compact::to_vec(&op).is_ok_and(|bytes| bytes.len() <= OBJECT_MAX);
    ensure(fits, "a token, policy or role may have at most 512 KiB")?;
    match &mut *op {
        AclOp::Bootstrap { token, checked_at } => {
            *token = bootstrap_token(token.secret.clone());
            assign_identity(local, token)?;
            *checked_at = bootstrap::check(local).await?;
        }
        AclOp::TokenCreate { token, ttl } => prepare_new_token(local, token, ttl.take())?,
        AclOp::TokenUpdate(token) => {
            check_token(token)?;
            check_auth_method(local, &token.details)?;
        }
        AclOp::TokenClone { token, .. } => assign_identity(local, token)?,
        AclOp::TokenDelete(accessor) => check_deletion(local, *accessor, caller)?,
        AclOp::TokensExpire { .. } | AclOp::Login { .. } => {
            return Err(Error::invalid(
                "token expiry and login commands are internal to the leader",
            ));
        }
        AclOp::AuthMethodSet { method, is_update } => {
            login::prepare_method(local, method, *is_update).await?
        }
        AclOp::AuthMethodDelete(name) => login::check_own(
            local,
            local.state.view().acl_definitions().auth_method(name).map(|it| it.is_global),
        )?,
        AclOp::BindingRuleCreate(rule) => {
            assign_id(local, &mut rule.id)?;
            login::prepare_rule(local, rule, false).await?;
        }
        AclOp::BindingRuleUpdate(rule) => login::prepare_rule(local, rule, true).await?,
        AclOp::BindingRuleDelete(id) => login::check_own(
            local,
            local.state.view().acl_definitions().binding_rule(*id).map(|it| it.is_global),
        )?,
        AclOp::PolicyCreate(policy) => {
            assign_id(local, &mut policy.id)?;
            prepare_policy(local, policy).await?;
        }
        AclOp::PolicyUpdate(policy) => prepare_policy(local, policy).await?,
        AclOp::RoleCreate(role) => {
            assign_id(local, &mut role.id)?;
            check_role(role)?;
        }
        AclOp::RoleUpdate(role) => check_role(role)?,
        AclOp::PolicyDelete(_) | AclOp::RoleDelete(_) => {}
    }
    Ok(Prepared::Proposal(Command::Acl(op)))
}

fn ensure(condition: bool, error: &str) -> Result<(), Error> {
    if condition { Ok(()) } else { Err(Error::invalid(error)) }
}

fn bootstrap_token(secret: TokenId) -> Token {
    let details = TokenDetails { privileges: Privileges::management(), ..TokenDetails::default() };
    Token { secret, description: BOOTSTRAP_TOKEN_NAME.into(), details, ..Token::default() }
}

/// Refuses to delete the caller's own token.
fn check_deletion(local: &LocalServer, accessor: Uuid, caller: &Text) -> Result<(), Error> {
    let view = local.state.view();
    if let Some(token) = view.token_by_accessor(accessor) {
        let error = "Deletion of the request's authorization token is not permitted";
        ensure(token.id != *caller, error)?;
    }
    Ok(())
}

/// Callers can't choose ids, since links to a deleted object would come back to life.
fn assign_id(local: &LocalServer, id: &mut Uuid) -> Result<(), Error> {
    ensure(id.is_nil(), "Cannot specify the ID when creating a new policy or role")?;
    *id = local.ids.generate();
    Ok(())
}

/// Generates or validates the accessor and the secret, and sets the time of creation.
pub(super) fn assign_identity(local: &LocalServer, token: &mut Token) -> Result<(), Error> {
    if token.details.accessor.is_nil() {
        token.details.accessor = local.ids.generate();
    }
    if token.secret.0.is_empty() {
        token.secret = TokenId(local.ids.generate().to_string().into());
    }
    token.details.created_ms = Some(local.clock.now_ms());
    let secret = parse_uuid(&token.secret.0)
        .ok_or_else(|| Error::invalid("Invalid Token: SecretID is not a valid UUID"))?;
    ensure(
        secret.min(token.details.accessor).as_u128() > 0xff,
        "Invalid Token: UUIDs with the prefix \"00000000-0000-0000-0000-0000000000\" are reserved",
    )
}

fn prepare_new_token(
    local: &LocalServer,
    token: &mut Token,
    ttl: Option<Duration>,
) -> Result<(), Error> {
    check_token(token)?;
    assign_identity(local, token)?;
    ensure(
        token.legacy_rules.is_empty() && !token.legacy_type.is_legacy(),
        "Rules and Type cannot be specified for this token; put the rules into a policy",
    )?;
    let details = &mut token.details;
    ensure(details.auth_method.is_empty(), "AuthMethod field is disallowed outside of Login")?;
    ensure(
        local.config.is_acl_datacenter() || access::has_replica(local, &local.state.view()),
        "Local tokens are disabled: they need ACL replication; check `consul acl replication`",
    )?;
    let now_ms = details.created_ms.unwrap_or_default();
    if let Some(ttl) = ttl.filter(|ttl| !ttl.is_zero()) {
        let error = "Token Expiration TTL and Expiration Time cannot both be set";
        ensure(details.expires_ms.is_none(), error)?;
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        details.expires_ms = Some(now_ms.saturating_add(ttl_ms));
    }
    ensure(
        details.expires_ms.is_none_or(|at_ms| now_ms < at_ms && at_ms < TIME_END_MS),
        "ExpirationTime cannot be before CreateTime, or after the year 9999",
    )
}

fn check_token(token: &Token) -> Result<(), Error> {
    let TokenDetails { privileges, is_local, .. } = &token.details;
    let is_scoped = privileges.service_identities.iter().any(|it| !it.datacenters.is_empty());
    let error = "Service identities cannot specify a list of datacenters on a local token";
    ensure(!(*is_local && is_scoped), error)?;
    let is_scoped = privileges.templates.iter().any(|it| !it.datacenters.is_empty());
    ensure(
        !(*is_local && is_scoped),
        "Templated policies cannot specify a list of datacenters on a local token",
    )?;
    check_privileges(privileges)
}

/// Refuses an update that names another auth method than the token has.
fn check_auth_method(local: &LocalServer, given: &TokenDetails) -> Result<(), Error> {
    let view = local.state.view();
    let is_kept = view.token_by_accessor(given.accessor).is_none_or(|stored| {
        stored.details.as_ref().is_some_and(|it| it.auth_method == given.auth_method)
    });
    let error = format!("Cannot change AuthMethod of {}", given.accessor);
    ensure(is_kept || given.auth_method.is_empty(), &error)
}

pub(super) fn check_privileges(privileges: &Privileges) -> Result<(), Error> {
    ensure(privileges.len() <= ITEMS_MAX, "more than 1024 policies, roles and identities")?;
    for policy in &privileges.templates {
        Template::check(&policy.template, &policy.name).map_err(Error::Invalid)?;
        check_datacenters(&policy.datacenters)?;
    }
    for service in &privileges.service_identities {
        if !is_name(&service.name) || service.name.iter().any(u8::is_ascii_uppercase) {
            return Err(Error::Invalid(format!(
                "Service identity {:?} has an invalid name. Only lowercase alphanumeric characters, '-' and '_' are allowed",
                service.name
            )));
        }
        check_datacenters(&service.datacenters)?;
    }
    for node in &privileges.node_identities {
        let is_complete = (1..=NAME_MAX).contains(&node.name.len()) && !node.datacenter.is_empty();
        ensure(is_complete, "A node identity needs a Datacenter and a NodeName of 1 to 256 bytes")?;
        check_datacenters(std::slice::from_ref(&node.datacenter))?;
    }
    Ok(())
}

/// Rejects names that no datacenter can have. A `deny` with such a scope would never apply.
fn check_datacenters(names: &[Text]) -> Result<(), Error> {
    ensure(names.len() <= ITEMS_MAX, "more than 1024 datacenters")?;
    match names.iter().find(|name| !is_name(name) || name.to_lowercase() != **name) {
        Some(name) => Err(Error::Invalid(format!(
            "invalid datacenter {name:?}: use lowercase alphanumeric characters, '-' and '_'"
        ))),
        None => Ok(()),
    }
}

fn is_name(name: &[u8]) -> bool {
    (1..=NAME_MAX).contains(&name.len())
        && name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte))
}

fn check_role(role: &AclRole) -> Result<(), Error> {
    let error = "Invalid Role: invalid Name. Use 1 to 256 alphanumeric characters, '-' and '_'";
    ensure(is_name(&role.name), error)?;
    ensure(role.privileges.roles.is_empty(), "Invalid Role: a role cannot link other roles")?;
    check_privileges(&role.privileges)
}

async fn prepare_policy(local: &LocalServer, policy: &mut AclPolicy) -> Result<(), Error> {
    let stored = local.state.view().acl_definitions().policy(policy.id).cloned();
    // Stored rules are accepted as they are, so that their policy can be renamed.
    let has_new_rules = stored.is_none_or(|stored| stored.rules != policy.rules);
    if has_new_rules && let Err(cause) = wire::hcl::check_line_ends(&policy.rules) {
        return Err(Error::Invalid(format!("Failed to parse ACL rules: {cause}")));
    }
    check_policy(policy).await?;
    // The default isn't stored, so that equal policies have equal rows.
    if policy.is_enforced() && !is_unenforced(local, policy.id) {
        policy.enforce = None;
    }
    Ok(())
}

/// Returns whether this server has the policy, with `"Enforce": false`.
fn is_unenforced(local: &LocalServer, id: Uuid) -> bool {
    local.state.view().acl_definitions().policy(id).is_some_and(|policy| !policy.is_enforced())
}

async fn check_policy(policy: &AclPolicy) -> Result<(), Error> {
    let AclPolicy { id, name, rules, datacenters, .. } = policy.clone();
    ensure(
        name.len() <= POLICY_NAME_MAX && name.splitn(2, |byte| *byte == b'/').all(is_name),
        "Invalid Policy: invalid Name. Use 1 to 128 alphanumeric characters, '-', '_' and a single '/'",
    )?;
    // The state machine rejects any change of their rules.
    if AclPolicy::find_built_in(id).is_some() {
        return ensure(policy.is_enforced(), "Invalid Policy: a builtin policy is always enforced");
    }
    let error = "Invalid Policy: invalid Name. Names cannot be prefixed with 'builtin/'";
    ensure(!name.to_lowercase().starts_with(b"builtin/"), error)?;
    check_datacenters(&datacenters)?;
    let parse = move || acl::policy::parse(&rules).map_or_else(Some, |parsed| parsed.unknown);
    match access::parsing(policy.rules.len(), parse).await {
        Some(cause) => Err(Error::Invalid(format!("Failed to parse ACL rules: {cause}"))),
        None => Ok(()),
    }
}
