//! The methods of `ACL` for tokens, policies and roles.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::SystemTime;

use model::{
    AclLink, AclOp, AclPolicy, AclWritten, Command, CommandResponse, Error, Grant, LinkedObjects,
    PolicyGet, PolicyList, REDACTED_TOKEN, RoleGet, RoleList, Text, TokenGet, TokenId, TokenLinks,
    TokenList, TokenSelf, TypedRead, Uuid, operation, parse_uuid,
};
use rpc::{Meta, WithMeta};

use super::call::{Call, Reply, unexpected};
use crate::codec::acl::{
    BootstrapRequest, Policies, Policy, PolicyBatchRequest, PolicyRequest, PolicyResponse,
    PolicySetRequest, ReplicationStatus, Role, RoleBatchRequest, RoleListRequest, RoleRequest,
    RoleResponse, RoleSetRequest, Roles, Token, TokenBatchRequest, TokenListRequest, TokenRequest,
    TokenResponse, TokenSetRequest, Tokens,
};
use crate::codec::acl_login::{Method, Rule};
use crate::codec::{QueryOptions, WriteRequest, encode, non_empty};

/// Executes a change, and encodes the object that it has written.
pub(super) async fn write(call: Call<'_>, mut op: AclOp, options: WriteRequest) -> Reply {
    op.merge_identities();
    op.check_lifetime(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
        .map_err(Error::Invalid)?;
    let CommandResponse::Acl(written) = call.write(Command::Acl(Box::new(op)), options).await?
    else {
        return Err(unexpected());
    };
    Ok(match written {
        AclWritten::Token(it) => encode(&Token::from(&*it)),
        AclWritten::Policy(it) => encode(&Policy::from(&*it)),
        AclWritten::Role(it) => encode(&Role::from(&*it)),
        AclWritten::AuthMethod(it) => encode(&Method::from(&*it)),
        AclWritten::BindingRule(it) => encode(&Rule::from(&*it)),
    })
}

/// Executes a deletion. Callers ignore the response, but fail on another type than that of their method.
pub(super) async fn delete(call: Call<'_>, op: AclOp, options: QueryOptions) -> Reply {
    let is_bool = matches!(op, AclOp::AuthMethodDelete(_) | AclOp::BindingRuleDelete(_));
    match call.write(Command::Acl(Box::new(op)), options.into()).await {
        // Agents before 1.15 expect success for a missing object, and would turn this error into 403.
        Err(error) if !matches!(error.kind(), Error::NotFound(_)) => Err(error),
        _ if is_bool => Ok(encode(&true)),
        _ => Ok(encode(&Text::default())),
    }
}

/// Reads a list on the leader, even if the caller allows a stale one.
///
/// A secondary datacenter deletes what such a list lacks, and a follower may be far behind.
pub(super) async fn read_complete<Q: TypedRead>(
    call: Call<'_>,
    request: Q,
    options: QueryOptions,
) -> Result<WithMeta<Q::Response>, Error> {
    call.read(request, &QueryOptions { allow_stale: false, ..options }).await
}

/// Reads on the leader what a stale read has not found, since agents cache the absence.
async fn read_found<Q: TypedRead + Clone>(
    call: Call<'_>,
    request: Q,
    options: QueryOptions,
    is_found: impl Fn(&Q::Response) -> bool,
) -> Result<WithMeta<Q::Response>, Error> {
    let first = call.read(request.clone(), &options).await?;
    if is_found(&first.response) || !options.allow_stale || !first.meta.known_leader {
        return Ok(first);
    }
    drop(first);
    read_complete(call, request, QueryOptions { index: 0, ..options }).await
}

fn accessor(text: &Text) -> Result<Uuid, Error> {
    // Not quoted, since it may be a secret that was sent by mistake.
    parse_uuid(text).ok_or_else(|| Error::invalid("Invalid token ID: expected a UUID"))
}

fn is_redacted(token: &model::Token) -> bool {
    token.secret.0 == REDACTED_TOKEN
}

pub(super) async fn bootstrap(call: Call<'_>, request: BootstrapRequest) -> Reply {
    let token = model::Token { secret: TokenId(request.secret), ..model::Token::default() };
    write(call, AclOp::Bootstrap { token, checked_at: 0 }, request.options).await
}

pub(super) async fn set_token(call: Call<'_>, request: TokenSetRequest) -> Reply {
    let ttl = non_empty(request.token.ttl);
    let token = model::Token::from(request.token);
    // Releases before 1.5 don't send `Create`.
    let op = if request.create || token.details.accessor.is_nil() {
        AclOp::TokenCreate { token, ttl }
    } else if ttl.is_none() {
        AclOp::TokenUpdate(token)
    } else {
        return Err(Error::invalid("Cannot change expiration time: remove ExpirationTTL"));
    };
    write(call, op, request.options).await
}

pub(super) async fn clone_token(call: Call<'_>, request: TokenSetRequest) -> Reply {
    let model::Token { description, details, .. } = request.token.row;
    let token = model::Token { description, ..model::Token::default() };
    write(call, AclOp::TokenClone { source: details.accessor, token }, request.options).await
}

pub(super) async fn delete_token(call: Call<'_>, request: TokenRequest) -> Reply {
    delete(call, AclOp::TokenDelete(accessor(&request.id)?), request.options).await
}

pub(super) async fn token(call: Call<'_>, request: TokenRequest) -> Reply {
    let TokenRequest { id, id_type, expanded, mut options } = request;
    let WithMeta { response: found, meta } = if id_type == "accessor" {
        call.read(TokenGet(accessor(&id)?), &options).await?
    } else {
        options.token = id;
        by_secret(call, options.clone()).await?
    };
    let mut response = TokenResponse {
        token: found.as_deref().map(Token::from),
        redacted: found.as_deref().is_some_and(is_redacted),
        source_datacenter: call.datacenter(&options.datacenter),
        meta,
        ..TokenResponse::default()
    };
    if let Some(token) = found.filter(|_| expanded) {
        let options = QueryOptions { index: 0, ..options };
        Box::pin(expand(call, &token.details.privileges, &options, &mut response)).await?;
    }
    Ok(encode(&response))
}

/// Reads the token of the request; `None` if it is unknown, or not valid in the datacenter.
async fn by_secret(
    call: Call<'_>,
    options: QueryOptions,
) -> Result<WithMeta<Option<Arc<model::Token>>>, Error> {
    let (secret, datacenter) = (options.token.clone(), call.datacenter(&options.datacenter));
    let request = TokenSelf(TokenId(secret.clone()));
    let WithMeta { response, meta } =
        match read_found(call, request, options, Option::is_some).await {
            Err(error) if *error.kind() == Error::AclNotFound => WithMeta {
                response: None,
                meta: Meta { index: 1, known_leader: true, ..Meta::default() },
            },
            result => result?,
        };
    let mut response = response.map(|own| own.0);
    // A secondary datacenter passes the read on to the primary one, which also finds its own local tokens.
    if response.as_ref().is_some_and(|token| token.details.is_local)
        && datacenter == call.config().datacenter
        && datacenter != call.config().acl_datacenter
        && call.cluster().resolve_token(secret).await?.grant == Grant::Unknown
    {
        response = None;
    }
    Ok(WithMeta { response, meta })
}

/// Adds the roles and policies of a token, with the permissions of the caller.
async fn expand(
    call: Call<'_>,
    privileges: &model::Privileges,
    options: &QueryOptions,
    response: &mut TokenResponse,
) -> Result<(), Error> {
    let mut roles = Vec::new();
    for link in &privileges.roles {
        roles.extend(call.read(RoleGet(link.clone()), options).await?.response);
    }
    response.expanded_roles.extend(roles.iter().map(|role| Role::from(&**role)));
    for id in acl::linked_policies(privileges, &roles) {
        let policy = call.read(PolicyGet(AclLink::by_id(id)), options).await?.response;
        response.expanded_policies.extend(policy.as_deref().map(Policy::from));
    }
    Ok(())
}

pub(super) async fn tokens(call: Call<'_>, request: TokenListRequest) -> Reply {
    let WithMeta { response, meta } =
        read_complete(call, TokenList, request.options.clone()).await?;
    // Only a secondary datacenter leaves out the local tokens. It would delete those whose accessor is hidden.
    if !request.include_local && response.first().is_some_and(|token| is_redacted(token)) {
        return Err(Error::PermissionDeniedBecause(
            "the replication of tokens requires acl = \"write\"".to_owned(),
        ));
    }
    let selection = model::TokenSelection {
        includes_local: request.include_local,
        includes_global: request.include_global,
        policy: non_empty(request.policy),
        role: non_empty(request.role),
        service: non_empty(request.service),
        auth_method: non_empty(request.auth_method),
        accessor_prefix: None,
    };
    token_reply(call, response, meta, move |token| selection.matches(token)).await
}

pub(super) async fn token_batch(call: Call<'_>, request: TokenBatchRequest) -> Reply {
    let WithMeta { response, meta } = read_complete(call, TokenList, request.options).await?;
    let ids = BTreeSet::from_iter(request.ids);
    token_reply(call, response, meta, move |token| ids.contains(&token.details.accessor)).await
}

async fn token_reply(
    call: Call<'_>,
    mut rows: Vec<Arc<model::Token>>,
    meta: Meta,
    is_wanted: impl Fn(&model::Token) -> bool + Send + 'static,
) -> Reply {
    call.respond(rows.len(), move || {
        rows.retain(|row| is_wanted(row));
        let redacted = rows.iter().any(|row| is_redacted(row));
        Tokens { tokens: rows.iter().map(|row| Token::from(&**row)).collect(), redacted, meta }
    })
    .await
}

pub(super) async fn set_policy(call: Call<'_>, request: PolicySetRequest) -> Reply {
    let row = request.policy.row;
    let op = if row.id.is_nil() { AclOp::PolicyCreate(row) } else { AclOp::PolicyUpdate(row) };
    write(call, op, request.options).await
}

pub(super) async fn delete_policy(call: Call<'_>, request: PolicyRequest) -> Reply {
    delete(call, AclOp::PolicyDelete(request.id), request.options).await
}

pub(super) async fn policy(
    call: Call<'_>,
    PolicyRequest { id, name, options }: PolicyRequest,
) -> Reply {
    let WithMeta { response, meta } = call.read(PolicyGet(AclLink { id, name }), &options).await?;
    Ok(encode(&PolicyResponse { policy: response.as_deref().map(Policy::from), meta }))
}

pub(super) async fn policies(call: Call<'_>, options: QueryOptions) -> Reply {
    let WithMeta { response, meta } = read_complete(call, PolicyList, options).await?;
    let stub = |row: &Arc<AclPolicy>| {
        let mut policy = Policy::from(&**row);
        policy.row.rules = Text::default();
        // A secondary datacenter refuses other rules for its built-in policies, and with them the whole batch. It doesn't
        // fetch a policy that it has, if the index is 0.
        if AclPolicy::find_built_in(row.id).is_some() {
            policy.row.modify_index = 0;
        }
        policy
    };
    call.respond(policy_weight(&response), move || Policies {
        policies: response.iter().map(stub).collect(),
        meta,
    })
    .await
}

/// Returns how many rows these policies count for, whose rules are hashed.
fn policy_weight(rows: &[Arc<AclPolicy>]) -> usize {
    rows.iter().map(|row| 1 + row.rules.len() / 1024).sum()
}

async fn policy_reply(
    call: Call<'_>,
    mut rows: Vec<Arc<AclPolicy>>,
    ids: Vec<Uuid>,
    meta: Meta,
) -> Reply {
    let ids = BTreeSet::from_iter(ids);
    rows.retain(|row| ids.contains(&row.id));
    let weight = policy_weight(&rows);
    call.respond(weight, move || Policies {
        policies: rows.iter().map(|row| (&**row).into()).collect(),
        meta,
    })
    .await
}

pub(super) async fn policy_batch(call: Call<'_>, request: PolicyBatchRequest) -> Reply {
    let WithMeta { response, meta } = read_complete(call, PolicyList, request.options).await?;
    policy_reply(call, response, request.ids, meta).await
}

/// Reads what the token of the request links.
///
/// It is denied unless that includes all `wanted` ids, which makes an agent read the token again.
async fn linked(
    call: Call<'_>,
    options: QueryOptions,
    wanted: &[Uuid],
    ids: fn(&LinkedObjects) -> BTreeSet<Uuid>,
) -> Result<(LinkedObjects, Meta), Error> {
    let has_all = |found: &Option<LinkedObjects>| {
        found.as_ref().map(ids).is_some_and(|ids| wanted.iter().all(|id| ids.contains(id)))
    };
    let request = TokenLinks(TokenId(options.token.clone()));
    let WithMeta { response, meta } = read_found(call, request, options, has_all).await?;
    match (has_all(&response), response) {
        (_, None) => Err(Error::AclNotFound),
        (false, Some(_)) => Err(Error::PermissionDenied),
        (true, Some(found)) => Ok((found, meta)),
    }
}

pub(super) async fn resolve_policies(call: Call<'_>, request: PolicyBatchRequest) -> Reply {
    let ids = |found: &LinkedObjects| found.policies.iter().map(|it| it.id).collect();
    let (found, meta) = linked(call, request.options, &request.ids, ids).await?;
    policy_reply(call, found.policies, request.ids, meta).await
}

pub(super) async fn set_role(call: Call<'_>, request: RoleSetRequest) -> Reply {
    let row = request.role.row;
    let op = if row.id.is_nil() { AclOp::RoleCreate(row) } else { AclOp::RoleUpdate(row) };
    write(call, op, request.options).await
}

pub(super) async fn delete_role(call: Call<'_>, request: RoleRequest) -> Reply {
    delete(call, AclOp::RoleDelete(request.id), request.options).await
}

pub(super) async fn role(call: Call<'_>, RoleRequest { id, name, options }: RoleRequest) -> Reply {
    let WithMeta { response, meta } = call.read(RoleGet(AclLink { id, name }), &options).await?;
    Ok(encode(&RoleResponse { role: response.as_deref().map(Role::from), meta }))
}

async fn role_reply(
    call: Call<'_>,
    rows: Vec<Arc<model::AclRole>>,
    meta: Meta,
    is_wanted: impl Fn(&model::AclRole) -> bool + Send + 'static,
) -> Reply {
    call.respond(rows.len(), move || {
        let rows = rows.iter().filter(|row| is_wanted(row));
        Roles { roles: rows.map(|row| (&**row).into()).collect(), meta }
    })
    .await
}

pub(super) async fn roles(
    call: Call<'_>,
    RoleListRequest { policy, options }: RoleListRequest,
) -> Reply {
    let WithMeta { response, meta } = read_complete(call, RoleList, options).await?;
    let policy = non_empty(policy);
    role_reply(call, response, meta, move |role| model::has_link(&role.privileges.policies, policy))
        .await
}

pub(super) async fn role_batch(call: Call<'_>, request: RoleBatchRequest) -> Reply {
    let WithMeta { response, meta } = read_complete(call, RoleList, request.options).await?;
    let ids = BTreeSet::from_iter(request.ids);
    role_reply(call, response, meta, move |role| ids.contains(&role.id)).await
}

pub(super) async fn resolve_roles(call: Call<'_>, request: RoleBatchRequest) -> Reply {
    let ids = |found: &LinkedObjects| found.roles.iter().map(|it| it.id).collect();
    let (found, meta) = linked(call, request.options, &request.ids, ids).await?;
    let ids = BTreeSet::from_iter(request.ids);
    role_reply(call, found.roles, meta, move |role| ids.contains(&role.id)).await
}

pub(super) async fn replication_status(call: Call<'_>, options: WriteRequest) -> Reply {
    let status = call.operate(operation::AclReplication, &options).await?;
    Ok(encode(&ReplicationStatus::from(*status)))
}
