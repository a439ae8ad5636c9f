//! Reads and writes of tokens, policies, roles, auth methods and binding rules.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{
    ANONYMOUS, AclLink, AclOp, AclPolicy, AclRole, AclToken, AclWritten, BindingRule,
    CommandResponse, Error, Login, OwnToken, ReadResponse, Text, Uuid,
};
use rpc::{CallError, WithMeta};

use super::errors;
use super::replication::BATCH_MAX;
use super::server::{Read, ReadResult, Reading, Server};
use crate::codec::acl::{
    BootstrapRequest, Policies, Policy, PolicyBatchRequest, PolicyRequest, PolicyResponse,
    PolicySetRequest, Role, RoleRequest, RoleResponse, RoleSetRequest, Roles, Token,
    TokenListRequest, TokenRequest, TokenResponse, TokenSetRequest, Tokens,
};
use crate::codec::acl_legacy::{AclIdRequest, AclRequest, Acls};
use crate::codec::acl_login::{
    LoginParams, LoginRequest, Method, MethodRequest, MethodResponse, MethodSetRequest, Methods,
    Rule, RuleListRequest, RuleRequest, RuleResponse, RuleSetRequest, Rules,
};
use crate::codec::{QueryOptions, Value, WriteRequest};

fn shared<A, B: From<A>>(row: A) -> Arc<B> {
    Arc::new(row.into())
}

/// Returns the request for the token with this secret; an empty one stands for the anonymous token.
pub(super) fn by_secret(secret: &Text, options: QueryOptions) -> TokenRequest {
    let id = if secret.is_empty() { ANONYMOUS.into() } else { secret.clone() };
    TokenRequest { id, id_type: "secret".into(), expanded: false, options }
}

fn by_accessor(accessor: Uuid, options: QueryOptions) -> TokenRequest {
    let id = accessor.to_string().into();
    TokenRequest { id, id_type: "accessor".into(), expanded: false, options }
}

pub(super) fn legacy_token<'a>(read: &'a Read<'_>, id: Text) -> Reading<'a> {
    let request = |options| AclIdRequest { id, options, ..AclIdRequest::default() };
    read.call("ACL.Get", request, |mut it: Acls| (ReadResponse::AclInfo(it.tokens.pop()), it.meta))
}

pub(super) fn legacy_tokens<'a>(read: &'a Read<'_>) -> Reading<'a> {
    read.call("ACL.List", |options| options, |it: Acls| (ReadResponse::AclList(it.tokens), it.meta))
}

pub(super) fn token<'a>(read: &'a Read<'_>, accessor: Uuid) -> Reading<'a> {
    read.call(
        "ACL.TokenRead",
        |options| by_accessor(accessor, options),
        |it: TokenResponse| (ReadResponse::TokenGet(it.token.map(shared)), it.meta),
    )
}

pub(super) fn own_token<'a>(read: &'a Read<'_>, secret: &Text) -> Reading<'a> {
    read.call(
        "ACL.TokenRead",
        |options| by_secret(secret, options),
        |it: TokenResponse| (ReadResponse::TokenSelf(it.token.map(shared).map(OwnToken)), it.meta),
    )
}

pub(super) fn tokens<'a>(read: &'a Read<'_>) -> Reading<'a> {
    let request = |options| TokenListRequest {
        include_local: true,
        include_global: true,
        options,
        ..TokenListRequest::default()
    };
    read.call("ACL.TokenList", request, |it: Tokens| {
        (ReadResponse::TokenList(it.tokens.into_iter().map(shared).collect()), it.meta)
    })
}

pub(super) async fn policy(read: &Read<'_>, link: AclLink) -> ReadResult {
    let mut id = link.id;
    if id.is_nil() {
        // Servers before 1.7.3 find no policy by its name.
        let options = QueryOptions { index: 0, ..read.options.clone() };
        let listed: Policies = read.server.call("ACL.PolicyList", &options).await?;
        let mut rows = listed.policies.iter().map(|it| &it.row);
        let Some(row) = rows.find(|it| it.name.eq_ignore_ascii_case(&link.name)) else {
            return Ok(WithMeta { response: ReadResponse::PolicyGet(None), meta: listed.meta });
        };
        id = row.id;
    }
    let request = |options| PolicyRequest { id, options, ..PolicyRequest::default() };
    let call = read.call("ACL.PolicyRead", request, |it: PolicyResponse| {
        (ReadResponse::PolicyGet(it.policy.map(|it| Arc::new(it.row))), it.meta)
    });
    call.await
}

/// Their list has no rules, so the policies in it are then read in batches.
pub(super) async fn policies(read: &Read<'_>) -> ReadResult {
    let listed = read.fetch("ACL.PolicyList", |options| options, |it: Policies| it).await?;
    let mut rows = Vec::from_iter(listed.policies.into_iter().map(|it| it.row));
    for batch in rows.chunks_mut(BATCH_MAX) {
        let ids = batch.iter().map(|it| it.id).collect();
        let options = QueryOptions { index: 0, ..read.options.clone() };
        let request = PolicyBatchRequest { ids, options };
        let found: Policies = read.server.call("ACL.PolicyBatchRead", &request).await?;
        let mut found =
            BTreeMap::from_iter(found.policies.into_iter().map(|it| (it.row.id, it.row)));
        for row in batch {
            // One that was deleted meanwhile stays as it was listed.
            if let Some(whole) = found.remove(&row.id) {
                *row = whole;
            }
        }
    }
    let response = ReadResponse::PolicyList(rows.into_iter().map(Arc::new).collect());
    Ok(WithMeta { response, meta: listed.meta })
}

pub(super) fn role<'a>(read: &'a Read<'_>, AclLink { id, name }: AclLink) -> Reading<'a> {
    read.call(
        "ACL.RoleRead",
        |options| RoleRequest { id, name, options },
        |it: RoleResponse| (ReadResponse::RoleGet(it.role.map(|it| Arc::new(it.row))), it.meta),
    )
}

pub(super) fn roles<'a>(read: &'a Read<'_>) -> Reading<'a> {
    read.call(
        "ACL.RoleList",
        |options| options,
        |it: Roles| {
            (
                ReadResponse::RoleList(it.roles.into_iter().map(|it| Arc::new(it.row)).collect()),
                it.meta,
            )
        },
    )
}

pub(super) fn auth_method<'a>(read: &'a Read<'_>, name: Text) -> Reading<'a> {
    read.call(
        "ACL.AuthMethodRead",
        |options| MethodRequest { name, options },
        |it: MethodResponse| (ReadResponse::AuthMethodGet(it.method.map(shared)), it.meta),
    )
}

pub(super) fn auth_methods<'a>(read: &'a Read<'_>) -> Reading<'a> {
    read.call(
        "ACL.AuthMethodList",
        |options| options,
        |it: Methods| {
            (ReadResponse::AuthMethodList(it.methods.into_iter().map(shared).collect()), it.meta)
        },
    )
}

pub(super) fn binding_rule<'a>(read: &'a Read<'_>, id: Uuid) -> Reading<'a> {
    read.call(
        "ACL.BindingRuleRead",
        |options| RuleRequest { id, options },
        |it: RuleResponse| (ReadResponse::BindingRuleGet(it.rule.map(shared)), it.meta),
    )
}

pub(super) fn binding_rules<'a>(read: &'a Read<'_>, method: Text) -> Reading<'a> {
    read.call(
        "ACL.BindingRuleList",
        |options| RuleListRequest { method, options },
        |it: Rules| {
            (ReadResponse::BindingRuleList(it.rules.into_iter().map(shared).collect()), it.meta)
        },
    )
}

/// Sets or deletes a legacy token, and returns its id.
pub(super) async fn apply_legacy(
    server: &Server,
    verb: &str,
    token: AclToken,
    options: WriteRequest,
) -> Result<Text, CallError> {
    server.call("ACL.Apply", &AclRequest { verb: verb.into(), token, options }).await
}

pub(super) async fn write(
    server: &Server,
    op: AclOp,
    options: WriteRequest,
) -> Result<CommandResponse, CallError> {
    let WriteRequest { datacenter, token } = options.clone();
    let deleting = QueryOptions { datacenter, token, ..QueryOptions::default() };
    let written = match op {
        AclOp::Bootstrap { token, .. } => {
            let request = BootstrapRequest { secret: token.secret.0, options };
            AclWritten::Token(shared::<Token, _>(
                server.call("ACL.BootstrapTokens", &request).await?,
            ))
        }
        AclOp::TokenCreate { token, ttl } => {
            let token = Token { ttl: ttl.unwrap_or_default(), ..(&token).into() };
            set_token(server, "ACL.TokenSet", TokenSetRequest { token, create: true, options })
                .await?
        }
        AclOp::TokenUpdate(token) => {
            let request = TokenSetRequest { token: (&token).into(), create: false, options };
            set_token(server, "ACL.TokenSet", request).await?
        }
        AclOp::TokenClone { source, mut token } => {
            token.details.accessor = source;
            let request = TokenSetRequest { token: (&token).into(), create: false, options };
            set_token(server, "ACL.TokenClone", request).await?
        }
        // Their calls for a new object are those for an update, and would replace the one with this id.
        AclOp::PolicyCreate(AclPolicy { id, .. })
        | AclOp::RoleCreate(AclRole { id, .. })
        | AclOp::BindingRuleCreate(BindingRule { id, .. })
            if !id.is_nil() =>
        {
            let text = "Cannot specify the ID when creating a new policy or role";
            return Err(errors::failed(Error::invalid(text)));
        }
        AclOp::PolicyCreate(policy) | AclOp::PolicyUpdate(policy) => {
            if !policy.is_enforced() {
                return Err(server.unsupported("unenforced policies"));
            }
            let request = PolicySetRequest { policy: (&policy).into(), options };
            AclWritten::Policy(Arc::new(
                server.call::<Policy>("ACL.PolicySet", &request).await?.row,
            ))
        }
        AclOp::RoleCreate(role) | AclOp::RoleUpdate(role) => {
            let request = RoleSetRequest { role: (&role).into(), options };
            AclWritten::Role(Arc::new(server.call::<Role>("ACL.RoleSet", &request).await?.row))
        }
        AclOp::AuthMethodSet { method, .. } => {
            let request = MethodSetRequest { method: (&method).into(), options };
            AclWritten::AuthMethod(shared::<Method, _>(
                server.call("ACL.AuthMethodSet", &request).await?,
            ))
        }
        AclOp::BindingRuleCreate(rule) | AclOp::BindingRuleUpdate(rule) => {
            let request = RuleSetRequest { rule: (&rule).into(), options };
            AclWritten::BindingRule(shared::<Rule, _>(
                server.call("ACL.BindingRuleSet", &request).await?,
            ))
        }
        AclOp::TokenDelete(id) => {
            return delete(server, "ACL.TokenDelete", by_accessor(id, deleting)).await;
        }
        AclOp::PolicyDelete(id) => {
            let request = PolicyRequest { id, options: deleting, ..Default::default() };
            return delete(server, "ACL.PolicyDelete", request).await;
        }
        AclOp::RoleDelete(id) => {
            let request = RoleRequest { id, options: deleting, ..Default::default() };
            return delete(server, "ACL.RoleDelete", request).await;
        }
        AclOp::AuthMethodDelete(name) => {
            return delete(
                server,
                "ACL.AuthMethodDelete",
                MethodRequest { name, options: deleting },
            )
            .await;
        }
        AclOp::BindingRuleDelete(id) => {
            return delete(server, "ACL.BindingRuleDelete", RuleRequest { id, options: deleting })
                .await;
        }
        AclOp::TokensExpire { .. } | AclOp::Login { .. } => {
            return Err(server.unsupported("the commands of a leader"));
        }
    };
    Ok(CommandResponse::Acl(written))
}

async fn set_token(
    server: &Server,
    method: &'static str,
    request: TokenSetRequest,
) -> Result<AclWritten, CallError> {
    Ok(AclWritten::Token(shared::<Token, _>(server.call(method, &request).await?)))
}

async fn delete(
    server: &Server,
    method: &'static str,
    request: impl Value + Sync,
) -> Result<CommandResponse, CallError> {
    server.send(method, &request).await.map(|()| CommandResponse::Nothing)
}

pub(super) async fn login(
    server: &Server,
    Login { method, bearer, description }: Login,
    datacenter: Text,
) -> Result<Arc<model::Token>, CallError> {
    // The server writes the description itself, and ends it with this object too.
    let json = description.iter().position(|byte| *byte == b'{').map(|at| &description[at..]);
    let meta: Option<BTreeMap<String, String>> =
        json.and_then(|it| serde_json::from_slice(it).ok());
    let meta = meta.into_iter().flatten().map(|(key, value)| (key.into(), value.into())).collect();
    // It refuses a login that has a token.
    let options = WriteRequest { datacenter, token: Text::default() };
    let request = LoginRequest { auth: LoginParams { method, bearer, meta }, options };
    server.call::<Token>("ACL.Login", &request).await.map(shared)
}
